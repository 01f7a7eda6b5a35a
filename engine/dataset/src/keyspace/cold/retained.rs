//! The space of the values that the store *retains*: no key has them any longer, but a running snapshot may need them.
//!
//! Shape: retained values do not make the store full, so no key is evicted and no write is refused for them. They use
//! the part of `tiered-max-disk` that a store keeps for removed values. When the files reach `tiered-max-disk` itself,
//! the store counts as busy until the snapshot ends.

use super::Tier;
use dovetail_seam::cold::{Handle, Refusal};

/// The values that the store retains for the running snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Retained {
    /// How many of the dropped values are counted, and their bytes.
    pub(super) values: usize,
    bytes: u64,
    /// Set if a database was flushed. The bytes of its values are not known until its records are freed.
    has_flushed: bool,
}

impl Tier {
    /// Counts up to `limit` more dropped values as retained. Returns whether more are left.
    pub(super) fn retain_dropped(&self, limit: usize) -> bool {
        let dropped = self.dropped.borrow();
        let mut retained = self.retained.get();
        for handle in dropped[retained.values..].iter().take(limit) {
            retained.values += 1;
            retained.bytes += self.store.borrow().value_bytes(Handle(*handle));
        }
        self.retained.set(retained);
        self.apply_limit();
        retained.values < dropped.len()
    }

    /// Notes that a database was flushed.
    pub(in crate::keyspace) fn note_flush(&self) {
        self.retained.update(|retained| Retained {
            has_flushed: self.is_scanning(),
            ..retained
        });
    }

    /// Gives the store a limit at which it is full when the values that are not retained have filled `tiered-max-disk`.
    pub(super) fn apply_limit(&self) {
        let max_disk = self.max_disk.get();
        let live = self.sizes().live_bytes;
        // Before half of the values are retained in a full store, its files have reached `tiered-max-disk`.
        let needed = live.saturating_sub(self.retained.get().bytes);
        let needed = needed.max(live.div_ceil(2));
        let raised = (u128::from(max_disk) * u128::from(live)).checked_div(needed.into());
        let raised = raised.and_then(|limit| u64::try_from(limit).ok());
        self.store().set_limit(raised.unwrap_or(max_disk));
    }

    /// The reason why the store takes no value now, if there is one.
    pub fn refusal(&self) -> Option<Refusal> {
        match self.store.borrow().refusal() {
            None | Some(Refusal::Full) if self.waits_for_snapshot() => Some(Refusal::Busy),
            refusal => refusal,
        }
    }

    /// Whether the store may lack space only because of retained values, so that it takes no more until the snapshot ends.
    pub fn waits_for_snapshot(&self) -> bool {
        let retained = self.retained.get();
        if retained.values == 0 && !retained.has_flushed {
            return false;
        }
        let sizes = self.sizes();
        let max_disk = self.max_disk.get();
        match self.store.borrow().refusal() {
            Some(Refusal::Failed(_)) => true,
            Some(Refusal::Full) if retained.has_flushed => true,
            _ => max_disk > 0 && sizes.disk_bytes.max(sizes.live_bytes) >= max_disk,
        }
    }

    /// Waits for the disk until the store is not busy. Returns false at once if the snapshot must end first.
    pub fn wait_until_ready(&self) -> bool {
        let can_wait = !self.waits_for_snapshot();
        if can_wait {
            self.store().wait_until_ready();
        }
        can_wait
    }
}
