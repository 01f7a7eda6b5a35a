//! Hash field expiration: removes expired hash fields and set members.
//!
//! Expired elements are hidden from readers (`value::expiring`). Like expired keys, they are removed in small steps,
//! in the order of their expire times. But a replica, or a server that loads the AOF, replays commands without hiding
//! anything. So if an expired element would change the result of a command, the server removes it and records the
//! removal before the command runs.

use super::cold::{TieredKeyspace, paged_value};
use super::{Change, DbIndex, Entry, EventClasses, Key, Keyspace};
use crate::value::expiring::{
    self, earliest, hidden_len, is_expiring_tag, is_hollow, latest_due, note_stored,
};
use crate::value::{Kind, Value, kind_of};
use dovetail_memory::DueInside;

/// How many steps of the work budget the removal of one expired field or member uses.
const STEPS_PER_ELEMENT: u32 = 16;
/// If a hash or set has more elements than this and all have expired, the key is deleted without listing them.
const NAMED_MAX: usize = 64;
/// Before a command runs, all expired elements of its key are removed if there are at most this many. If there are
/// more, only those named in the request are removed, and a command that reads the whole value, such as SINTERSTORE,
/// is propagated as its result.
const REMOVED_BEFORE_MAX: usize = 256;
/// If expired elements cannot be read from the cold store, active expiry tries again after this many milliseconds.
const RETRY_MS: u64 = 1_000;

/// Expired elements that the server itself has removed from a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiredElements {
    /// The database.
    pub db: DbIndex,
    /// The key.
    pub key: Box<[u8]>,
    /// Whether the value is a hash or a set.
    pub kind: Kind,
    /// The elements. Empty if the whole key was removed at once.
    pub elements: Vec<Box<[u8]>>,
}

/// Which fields or members of a key a command uses. This decides which expired ones are removed before it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElementUse {
    /// The command uses only the fields or members that its arguments name.
    Named,
    /// The command may use any element, as SINTERSTORE does with its sources.
    Any,
}

/// Which expired elements of a value to remove.
enum Wanted<'w, 'a> {
    /// Up to this many expired elements, the earliest expire time first.
    Earliest(usize),
    /// The expired elements that these arguments of a request name.
    Named(&'w mut dyn Iterator<Item = &'a [u8]>),
}

/// Whether the value of `entry`, or a part of it, is only in the cold store.
fn is_on_disk(entry: Entry<'_>) -> bool {
    entry.is_cold() || paged_value(entry).is_some()
}

impl Keyspace {
    /// Whether any hash or set still stores an expired element. May return true when none does.
    #[must_use]
    #[inline]
    pub fn has_expired_elements(&self) -> bool {
        self.common.has_expired_elements.get()
    }

    /// Recomputes the flag that [`Self::has_expired_elements`] returns.
    pub(super) fn update_expired_elements(&self) {
        let now_ms = self.common.now_ms.get();
        let is_postponed = (1..self.expiry_postponed_until).contains(&now_ms);
        let has_expired = is_postponed || self.dbs.total().element_expire_times_from <= now_ms;
        self.common.has_expired_elements.set(has_expired);
    }

    /// Removes expired elements of database `index`, roughly in the order of their expire times, until `steps` are used
    /// up.
    pub fn expire_elements(&mut self, index: DbIndex, steps: &mut u32) {
        let before = self.stats.expired_elements;
        while *steps > 0 {
            let db = &mut self.dbs[index.index()];
            let now_ms = db.now_ms();
            let found = db.store_mut().due_inside(now_ms, steps, earliest);
            let DueInside::Found(entry) = found else {
                break;
            };
            let key: Box<[u8]> = entry.key().into();
            let most = (*steps / STEPS_PER_ELEMENT).max(1) as usize;
            // A hollow value, all of whose elements have expired, is deleted without a read.
            let needs_read = is_on_disk(entry.as_ref()) && !is_hollow(entry.as_ref());

            let mut removed = 0;
            if !needs_read || self.fetch_expired(index, &key) {
                removed = self.remove_elements(index, &key, Wanted::Earliest(most));
            }
            if needs_read {
                // A read may take as long as a whole slice, so let the caller look at the clock.
                *steps = 0;
            }
            let used = u32::try_from(removed).unwrap_or(u32::MAX);
            *steps = steps.saturating_sub(used.saturating_mul(STEPS_PER_ELEMENT));
            // `due_inside` has removed this key from the index of element expire times, so add it again.
            if let Some(mut entry) = self.db(index).stored_mut(&key) {
                note_stored(&mut entry);
            }
        }
        let removed = self.stats.expired_elements - before;
        self.stats.elements_expired_actively += removed;
        if removed > 0 {
            self.update_expired_elements();
        }
    }

    /// Brings the first expired element of `key` into memory. If that fails, it postpones the next attempt, so that
    /// other keys get their turn, and returns false.
    fn fetch_expired(&mut self, index: DbIndex, name: &[u8]) -> bool {
        let key = self.key(name);
        let Some(mut tiering) = TieredKeyspace::of(self) else {
            return true;
        };
        if tiering.fetch_first_expired(index, &key).is_ok() {
            return true;
        }

        let until_ms = self.peek_db(index).now_ms() + RETRY_MS;
        self.expiry_postponed_until = until_ms;
        if let Some(mut entry) = self.db(index).stored_mut(name) {
            expiring::postpone_expiry(&mut entry, until_ms);
        }
        false
    }

    /// Whether `key` still stores expired fields or members. If so, a command that stores what it reads from `key`
    /// must be propagated as its result: a replica that ran the command itself would also read the expired elements.
    #[must_use]
    pub fn hides_elements(&self, index: DbIndex, key: &Key<'_>) -> bool {
        self.has_expired_elements() && {
            let found = self.dbs[index.index()].store().find(key.hash, key.bytes);
            found.is_some_and(|entry| hidden_len(entry) > 0)
        }
    }

    /// Whether `key` stores fields or members whose time is over, even if expiry by removal still shows them to readers.
    #[must_use]
    pub fn has_due_elements(&self, index: DbIndex, key: &Key<'_>) -> bool {
        let found = self.dbs[index.index()].store().find(key.hash, key.bytes);
        let expiring = found.filter(|entry| is_expiring_tag(entry.tag()));
        expiring
            .and_then(earliest)
            .is_some_and(|at| at <= self.due_ms)
    }

    /// Before a command runs, removes the expired elements of `key` that could affect it. `argv` is the request.
    ///
    /// If very many have expired, pages are cold, or the server keeps expired keys (as a replica does), it removes less.
    /// With `ElementUse::Any` it removes nothing; see [`Self::hides_elements`]. With `ElementUse::Named` it removes only
    /// the elements in `argv`, or all elements if all have expired, so that the command finds no key.
    pub fn expire_elements_before(
        &mut self,
        index: DbIndex,
        key: &Key<'_>,
        used: ElementUse,
        argv: &mut dyn Iterator<Item = &[u8]>,
    ) {
        let store = self.dbs[index.index()].store();
        let Some(found) = store.find(key.hash, key.bytes) else {
            return;
        };
        // Hidden elements have expired but are still stored. A hollow value has no other elements.
        let hidden = hidden_len(found);
        // A value that is still cold is one that the command does not look at.
        if hidden == 0 || (found.is_cold() && !is_hollow(found)) {
            return;
        }

        let keeps_expired = self.keeps_expired && !self.expires_by_removal;
        let is_partial = hidden > REMOVED_BEFORE_MAX || keeps_expired || is_on_disk(found);
        let wanted = match used {
            ElementUse::Any if is_partial => return,
            ElementUse::Named if is_partial && !is_hollow(found) => Wanted::Named(argv),
            _ => Wanted::Earliest(hidden),
        };
        self.remove_elements(index, key.bytes, wanted);
    }

    /// Removes expired elements from the value at `key`, and the key if none is left. Returns the number of removed
    /// elements.
    fn remove_elements(&mut self, index: DbIndex, key: &[u8], wanted: Wanted<'_, '_>) -> usize {
        let is_recorded = self.records_removed || self.journal().is_some();
        let names_fields = self.notify.names_fields(EventClasses::HASH);
        if names_fields {
            self.fetch_field_names(index, key);
        }

        let Some(mut entry) = self.dbs[index.index()].stored_mut(key) else {
            return 0;
        };
        debug_assert!(
            is_expiring_tag(entry.tag()),
            "elements without a deadline do not expire"
        );

        let kind = kind_of(entry.as_ref());
        let mut elements = Vec::new();
        let mut removed = 0;
        let hidden = hidden_len(entry.as_ref());
        let latest = latest_due(entry.as_ref()).unwrap_or(0);
        let notifies_fields = names_fields && kind == Kind::Hash;
        // Delete the key as a whole if all its elements have expired (it is hollow), and it is
        // either on disk, which saves a read, or large with no subscriber that needs the field
        // names.
        let deletes_key = is_hollow(entry.as_ref())
            && (is_on_disk(entry.as_ref()) || (hidden > NAMED_MAX && !notifies_fields));

        let is_emptied = if deletes_key {
            if notifies_fields && let Some(Value::Hash(table)) = paged_value(entry.as_ref()) {
                elements.extend(table.due_elements(u64::MAX).map(Box::from));
            }
            self.stats.expired_elements += hidden as u64;
            // Removing the whole key at once is as much work as removing one element.
            removed = 1;
            true
        } else {
            let mut on_removed = |element: &[u8]| {
                removed += 1;
                if is_recorded || notifies_fields {
                    elements.push(Box::from(element));
                }
            };
            let has_elements = match wanted {
                Wanted::Earliest(limit) => expiring::take_due(&mut entry, limit, &mut on_removed),
                Wanted::Named(argv) => expiring::take_due_among(&mut entry, argv, &mut on_removed),
            };
            self.stats.expired_elements += removed as u64;
            !has_elements
        };
        if is_emptied {
            let object = entry.remove();
            self.common.discard_expired(object);
        }

        if removed == 0 {
            return 0;
        }
        let db = self.peek_db(index);
        db.observers.elements_expired(key, latest);
        db.describe_change(&self.key(key), |edits, _| edits.removed(&elements));
        let expired = ExpiredElements {
            db: index,
            key: key.into(),
            kind,
            elements,
        };
        self.report_expired_elements(expired, notifies_fields);
        if is_emptied {
            self.notify(EventClasses::GENERIC, "del", index, key);
        }
        removed
    }

    /// Makes the hash at `name` hot if it is cold as a whole, because subscribers get the names of its expired fields.
    fn fetch_field_names(&mut self, index: DbIndex, name: &[u8]) {
        let is_cold_hash = |entry: Entry<'_>| entry.is_cold() && kind_of(entry) == Kind::Hash;
        let key = self.key(name);
        if self.peek_db(index).stored(name).is_some_and(is_cold_hash)
            && let Some(mut tiering) = TieredKeyspace::of(self)
        {
            // If that fails, the key goes all the same, and the notification has no names.
            let _unreadable = tiering.fetch_now(index, &key);
        }
    }

    /// Records a removal for the AOF and the replicas, and notifies subscribers: with the names if it `notifies_fields`.
    fn report_expired_elements(&mut self, expired: ExpiredElements, notifies_fields: bool) {
        let (class, event) = match expired.kind {
            Kind::Hash => (EventClasses::HASH, "hexpired"),
            _ => (EventClasses::SET, "sexpired"),
        };
        let (index, key) = (expired.db, expired.key.clone());
        let fields = if notifies_fields {
            expired.elements.clone()
        } else {
            Vec::new()
        };

        if self.records_removed {
            self.common.changes.add(Change::ElementsExpired(expired));
        }
        self.notify_elements(class, event, index, &key, fields.iter().map(AsRef::as_ref));
    }
}
