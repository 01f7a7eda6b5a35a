//! Expiry by removal: on the primary of a linearizable shard, a key or element is visible until it is removed.
//!
//! A removal reaches the replicas before the reply that shows it. A key that was only hidden would come back after a
//! failover to a server with a slower clock, or when the clock jumps back.
//! Shape: the clock by which readers hide keys and elements stays before the earliest expire time that is stored. It is
//! *behind* then. Only code that removes what has expired gets the wall clock.

use super::{ElementUse, Key, Keyspace};
use dovetail_base::DbIndex;

impl Keyspace {
    /// Turns expiry by removal on or off.
    pub fn set_expiry_by_removal(&mut self, is_on: bool) {
        if std::mem::replace(&mut self.expires_by_removal, is_on) != is_on {
            self.update_expiry_clock();
        }
    }

    /// Whether expiry by removal is on.
    #[must_use]
    pub const fn expires_by_removal(&self) -> bool {
        self.expires_by_removal
    }

    /// Whether a key or element may have expired that readers still see. [`Self::has_expired_elements`] is true then, too.
    #[must_use]
    pub fn is_expiry_behind(&self) -> bool {
        self.common.now_ms.get() < self.due_ms
    }

    /// Sets the clock of readers, after the time or the way of expiry has changed.
    pub(super) fn update_expiry_clock(&mut self) {
        self.common.unix_ms.set(self.now.unix_ms());
        self.due_ms = if self.is_expiry_suspended {
            0
        } else {
            self.last_past_ms()
        };
        self.begin_removing_expired();
        self.end_removing_expired();
    }

    /// Lets all that is due count as expired. No command may run before [`Self::end_removing_expired`].
    pub fn begin_removing_expired(&mut self) {
        self.common.set_now_ms(self.due_ms);
    }

    /// Makes expired keys that were not removed visible again, if expiry is by removal.
    pub fn end_removing_expired(&mut self) {
        if !self.expires_by_removal {
            self.update_expired_elements();
            return;
        }

        // Set the clock to just before the earliest expire time that is left.
        let last_ms = self.expire_times_from().saturating_sub(1);
        self.common.set_now_ms(self.due_ms.min(last_ms));
        let has_expired = self.is_expiry_behind() || self.due_ms < self.expiry_postponed_until;
        self.common.has_expired_elements.set(has_expired);
    }

    /// Removes `key` if it has expired, or else its expired elements as for a write. `argv` is the request.
    pub fn expire_before_command(
        &mut self,
        index: DbIndex,
        key: &Key<'_>,
        argv: &mut dyn Iterator<Item = &[u8]>,
    ) {
        if self.peek_db(index).holds_expired(key.bytes) {
            self.db(index).remove_expired(key.bytes);
            self.note_expired(index, key.bytes);
        } else {
            self.expire_elements_before(index, key, ElementUse::Named, argv);
        }
    }
}
