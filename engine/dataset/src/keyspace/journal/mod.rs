//! The journal of changed keys, from which change data capture learns what to publish.
//!
//! Shape: a queue has each changed key once, in the order of their first changes. It has no values: the reader looks them up
//! later. For a large collection that would be too slow, so the reader can *follow* a key, and gets its [`Edits`] as well.
//! Invariant: after any change, either the key is in the queue or the journal reports a *gap*. A gap means that any key may
//! have changed, as after a flush or when the journal is full.
//!
//! Without the Cargo feature `cdc`, no journal can be started, and the compiler drops all code that would write to it.

mod edits;
mod positions;
mod queue;
#[cfg(feature = "cdc")]
mod scan;

pub use edits::{ChangedElements, EDITS_MAX, Edits, Element, ElementValue};
pub use positions::{GAPS_MAX, ListPositions};
#[cfg(feature = "cdc")]
pub use scan::{ReadPage, Scan, Slice};

use super::{Db, Entry, Key, KeyHasher, Keyspace};
use dovetail_base::DbIndex;
use queue::Queue;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// A journal that the databases write and another feature reads.
pub type SharedJournal = Rc<RefCell<Journal>>;

/// Why a key has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A command has changed or deleted it.
    Write,
    /// The key, or some of its fields or members, have expired.
    Expiry,
    /// The server has evicted it.
    Eviction,
}

/// A key in the journal, without its name.
#[derive(Clone, Copy, Debug)]
pub struct ChangedKey {
    /// The database.
    pub db: DbIndex,
    /// The hash of the name, for [`Key`].
    pub hash: u64,
    /// The reason for the latest change.
    pub reason: Reason,
    /// The time of the latest change, in unix milliseconds.
    pub unix_ms: u64,
}

/// The keys that have changed since the reader last took them.
#[derive(Debug)]
pub struct Journal {
    hasher: KeyHasher,
    queue: Queue,
    followed: BTreeMap<DbIndex, BTreeMap<Box<[u8]>, Edits>>,
    /// The bytes of the queued keys and of all edits.
    bytes: usize,
    edit_bytes: usize,
    limit: usize,
    has_gap: bool,
    dropped: u64,
}

impl Journal {
    /// Sets how many bytes the journal can use before it drops changes.
    pub const fn set_limit(&mut self, bytes: usize) {
        self.limit = bytes;
    }

    /// The number of queued keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Whether no key is queued.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The time of the oldest change that is still queued, in unix milliseconds.
    #[must_use]
    pub fn oldest_ms(&self) -> Option<u64> {
        self.queue.oldest_ms()
    }

    /// Whether keys may have changed that are not queued.
    #[must_use]
    pub const fn has_gap(&self) -> bool {
        self.has_gap
    }

    /// Like [`Self::has_gap`], and clears the flag.
    pub fn take_gap(&mut self) -> bool {
        std::mem::take(&mut self.has_gap)
    }

    /// The number of changes that did not fit since the last call.
    pub fn take_dropped(&mut self) -> u64 {
        std::mem::take(&mut self.dropped)
    }

    /// Whether `key` is queued.
    #[must_use]
    pub fn has(&self, db: DbIndex, key: &Key<'_>) -> bool {
        self.queue.find(db, key.hash, key.bytes).is_some()
    }

    /// The key that follows after `skipped` others, for prefetching.
    #[must_use]
    pub fn peek(&self, skipped: usize) -> Option<ChangedKey> {
        self.queue.get(skipped)
    }

    /// Takes the first key, and replaces the contents of `name` with its name.
    pub fn pop(&mut self, name: &mut Vec<u8>) -> Option<ChangedKey> {
        let key = self.queue.pop(name)?;
        self.bytes -= Queue::KEY_BYTES + name.len();
        Some(key)
    }

    /// Begins to collect the edits of a key, relative to its present value.
    pub fn follow(&mut self, db: DbIndex, name: &[u8]) {
        self.unfollow(db, name);
        self.followed
            .entry(db)
            .or_default()
            .insert(name.into(), Edits::default());
    }

    /// Stops collecting the edits of a key.
    pub fn unfollow(&mut self, db: DbIndex, name: &[u8]) {
        self.edit(db, name, Edits::give_up);
        if let Some(keys) = self.followed.get_mut(&db) {
            keys.remove(name);
        }
    }

    /// Stops collecting edits for any key.
    pub fn unfollow_all(&mut self) {
        self.followed.clear();
        self.bytes -= std::mem::take(&mut self.edit_bytes);
    }

    /// Calls `with` with the edits of a key, if it is followed.
    pub fn edit<R>(
        &mut self,
        db: DbIndex,
        name: &[u8],
        with: impl FnOnce(&mut Edits) -> R,
    ) -> Option<R> {
        let edits = self.followed.get_mut(&db)?.get_mut(name)?;
        let before = edits.bytes();
        let result = with(edits);
        if edits.bytes() > before && self.bytes + edits.bytes() - before > self.limit {
            edits.give_up();
        }

        self.bytes = self.bytes + edits.bytes() - before;
        self.edit_bytes = self.edit_bytes + edits.bytes() - before;
        Some(result)
    }

    /// Frees the memory that an earlier burst of changes has needed.
    pub fn shrink(&mut self) {
        self.queue.shrink();
    }

    /// The bytes of allocated memory.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.queue.memory() + self.edit_bytes
    }

    /// Notes a change of the key `name`.
    pub(super) fn note(&mut self, db: DbIndex, name: &[u8], reason: Reason, unix_ms: u64) {
        self.edit(db, name, Edits::begin_change);
        let key = Key::new(name, &self.hasher);
        let changed = ChangedKey {
            db,
            hash: key.hash,
            reason,
            unix_ms,
        };
        if let Some(position) = self.queue.find(db, key.hash, name) {
            self.queue.update(position, changed);
            return;
        }

        if self.bytes + Queue::KEY_BYTES + name.len() > self.limit {
            // The publisher takes edits only for queued keys, so the edits of any other key would pile up.
            self.edit(db, name, Edits::give_up);
            self.has_gap = true;
            self.dropped += 1;
            return;
        }

        self.queue.push(changed, name);
        self.bytes += Queue::KEY_BYTES + name.len();
    }

    /// Notes that any key of `db` may have changed.
    pub(super) fn note_replaced(&mut self, db: DbIndex) {
        self.has_gap = true;
        let followed = self.followed.remove(&db).unwrap_or_default();
        let freed: usize = followed.values().map(Edits::bytes).sum();
        self.bytes -= freed;
        self.edit_bytes -= freed;
    }
}

impl Keyspace {
    /// Starts a journal of all changes from now on, which can use `limit` bytes.
    #[cfg(feature = "cdc")]
    pub fn start_journal(&mut self, limit: usize) -> SharedJournal {
        let journal = Rc::new(RefCell::new(Journal {
            hasher: self.hasher.clone(),
            queue: Queue::default(),
            followed: BTreeMap::new(),
            bytes: 0,
            edit_bytes: 0,
            limit,
            has_gap: false,
            dropped: 0,
        }));
        self.set_journal(Some(&journal));
        journal
    }

    /// Stops noting changes in the journal.
    #[cfg(feature = "cdc")]
    pub fn stop_journal(&mut self) {
        self.set_journal(None);
    }

    /// The journal, while there is one.
    #[must_use]
    #[inline]
    pub fn journal(&self) -> Option<&SharedJournal> {
        self.dbs.first()?.observers.journal()
    }

    #[cfg(feature = "cdc")]
    fn set_journal(&mut self, journal: Option<&SharedJournal>) {
        for db in &mut self.dbs {
            db.observers.journal = journal.cloned();
            db.observers.note_clients();
        }
    }
}

impl Db {
    /// Says which elements of a collection have changed, so that change data capture need not publish all of them.
    ///
    /// Call it once, right after [`Self::changed`], and never without that call. `describe` runs only if the key is followed.
    #[inline]
    pub fn describe_change(&self, key: &Key<'_>, describe: impl FnOnce(&mut Edits, Entry<'_>)) {
        if let Some(journal) = self.observers.journal() {
            let mut describe = Some(describe);
            self.describe_in(journal, key, &mut |edits, entry| {
                if let Some(describe) = describe.take() {
                    describe(edits, entry);
                }
            });
        }
    }

    /// Takes a trait object, so that all commands share one copy of the lookups.
    #[inline(never)]
    fn describe_in(
        &self,
        journal: &SharedJournal,
        key: &Key<'_>,
        describe: &mut dyn FnMut(&mut Edits, Entry<'_>),
    ) {
        journal.borrow_mut().edit(self.index, key.bytes, |edits| {
            if let Some(entry) = self.store.find(key.hash, key.bytes)
                && edits.accept_description()
            {
                describe(edits, entry);
            }
        });
    }

    /// Whether [`Self::describe_change`] would want a description for `key`. For a command that must prepare one before its change.
    #[must_use]
    #[inline]
    pub fn wants_description(&self, key: &Key<'_>) -> bool {
        let journal = self.observers.journal();
        journal.is_some_and(|journal| {
            journal
                .borrow_mut()
                .edit(self.index, key.bytes, |_| ())
                .is_some()
        })
    }
}
