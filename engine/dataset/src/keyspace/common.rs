//! State that all databases share: the time, unprocessed changes of keys, and values that wait to be freed.

use super::access::SharedAccess;
use super::capacity::MemoryUse;
use super::changes::{Change, Changes, EventClasses, KeyEvent};
use super::cold::Tier;
use super::compression::Compression;
use super::discarded::Discarded;
use super::input_locks::InputLocks;
use super::labels::LabelIndex;
use super::modules::Modules;
use super::own_expire_times::OwnExpireTimes;
use crate::value::Value;
use dovetail_base::DbIndex;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// A value with more allocations than this is freed over several event loop iterations, not at once.
const ALLOCATIONS_AT_ONCE: usize = 64;

/// The longest time that freeing one value has taken, for expired and for evicted keys, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlowestRemovals {
    /// The longest time for the value of an expired key.
    pub expired_ns: u64,
    /// The longest time for the value of an evicted key.
    pub evicted_ns: u64,
}

/// State that all databases share.
#[derive(Debug, Default)]
pub(super) struct Common {
    /// The time of readers: expire times up to and including this one have passed. See `Keyspace::last_past_ms`.
    pub(super) now_ms: Cell<u64>,
    /// The wall clock in unix milliseconds. Unlike `now_ms`, it does not depend on how keys expire.
    pub(super) unix_ms: Cell<u64>,
    /// The current time, shared with the stores: code that reads a value needs it to hide expired elements.
    pub(super) clock: Rc<Cell<u64>>,
    /// Set if a hash or set may still store an expired field or member.
    pub(super) has_expired_elements: Cell<bool>,
    /// The time and the settings with which an access updates the eviction data of a key.
    pub(super) access: SharedAccess,
    /// The memory from which the capacities of the eviction policies are estimated.
    pub(super) memory_use: Cell<MemoryUse>,
    /// The changes that the databases have noted, and that the executor has not read yet.
    pub(super) changes: Changes,
    /// The number of changes to the dataset since the server started.
    pub(super) change_count: Cell<u64>,
    /// How many of those changes were deletions of a key, which take no memory.
    deletion_count: Cell<u64>,
    /// How many values the running capture must take before their writers can go on.
    pub(super) awaited_values: Cell<usize>,
    /// Whether lookups update the access clock. CLIENT NO-TOUCH turns it off.
    pub(super) touching: Cell<bool>,
    /// Whether a forked child shares the memory, so that updating an access clock would copy its page.
    pub(super) is_forked: Rc<Cell<bool>>,
    /// `touching` and not `is_forked`, so that a read needs only one test.
    pub(super) touching_on_reads: Cell<bool>,
    /// The classes that `notify-keyspace-events` enables, for events that a database raises by itself.
    pub(super) notify: Cell<EventClasses>,
    /// Large values that were deleted or overwritten, and wait to be freed.
    discarded: RefCell<Discarded>,
    /// The label indexes of flushed databases, which wait to be freed. None of them is empty.
    discarded_labels: RefCell<Vec<LabelIndex>>,
    /// The clock (in nanoseconds) that times the freeing of expired and evicted values; `None` if timing is off.
    pub(super) clock_ns: Cell<Option<fn() -> u64>>,
    pub(super) slowest_removals: Cell<SlowestRemovals>,
    /// On a writable replica, the expire times that its own clients have set; `None` on other servers.
    pub(super) own_expire_times: RefCell<Option<OwnExpireTimes>>,
    /// The types of modules, and their data beside the keys.
    pub(super) modules: RefCell<Modules>,
    /// The compression of strings in memory.
    pub(super) compression: Compression,
    /// The store for cold values, with which a database prepares its next table after a flush.
    pub(super) tier: RefCell<Option<Rc<Tier>>>,
    /// The locks of long commands, to which the databases report changes.
    pub(super) input_locks: InputLocks,
}

impl Common {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            access: SharedAccess::new(seed),
            compression: Compression::new(seed),
            ..Self::default()
        }
    }

    #[inline]
    pub(super) fn count_changes(&self, count: u64) {
        self.change_count.set(self.change_count.get() + count);
    }

    /// Notes that the last change was the deletion of a key.
    #[inline]
    pub(super) fn count_deletion(&self) {
        self.deletion_count.set(self.deletion_count.get() + 1);
    }

    /// Sets the time against which expire times are compared. With 0, nothing counts as expired.
    pub(super) fn set_now_ms(&self, now_ms: u64) {
        self.now_ms.set(now_ms);
        self.clock.set(now_ms);
    }

    pub(super) fn add_event(
        &self,
        class: EventClasses,
        event: &'static str,
        db: DbIndex,
        key: &[u8],
    ) {
        debug_assert!(
            class.bits().is_power_of_two(),
            "the event {event} belongs to one class"
        );

        let key = key.into();
        self.changes.add(Change::Event(KeyEvent {
            class,
            event,
            db,
            key,
            fields: Vec::new(),
        }));
    }

    /// On a writable replica, records that a command has given `key` an expire time. Does nothing on other servers.
    #[inline]
    pub(super) fn note_expire_time(&self, db: DbIndex, key: &[u8], at: u64) {
        if let Some(noted) = &mut *self.own_expire_times.borrow_mut()
            && self.now_ms.get() > 0
        {
            noted.note(db, key, at);
        }
    }

    /// Frees a value that was deleted or overwritten. A large one is queued and freed over several event loop
    /// iterations, unless the queue is full.
    #[inline]
    pub(super) fn discard(&self, object: Option<Box<Value>>) {
        if let Some(object) = object
            && object.free_effort() > ALLOCATIONS_AT_ONCE
        {
            let writes = self.change_count.get() - self.deletion_count.get();
            self.discarded.borrow_mut().add_or_free(*object, writes);
        }
    }

    /// Like [`Self::discard`], for a value of a flushed database. That is garbage already, so the queue always takes it.
    pub(super) fn discard_flushed(&self, object: Value) {
        if object.free_effort() > ALLOCATIONS_AT_ONCE {
            self.discarded.borrow_mut().add(object);
        }
    }

    /// Like [`Self::discard`], for the value of a key that has expired.
    pub(super) fn discard_expired(&self, object: Option<Box<Value>>) {
        self.discard_timed(object, |slowest| &mut slowest.expired_ns);
    }

    /// Like [`Self::discard`], for the value of a key that was evicted.
    pub(super) fn discard_evicted(&self, object: Option<Box<Value>>) {
        self.discard_timed(object, |slowest| &mut slowest.evicted_ns);
    }

    #[inline]
    fn discard_timed(
        &self,
        object: Option<Box<Value>>,
        longest: fn(&mut SlowestRemovals) -> &mut u64,
    ) {
        let clock_ns = self.clock_ns.get().filter(|_| object.is_some());
        let Some(clock_ns) = clock_ns else {
            self.discard(object);
            return;
        };
        let begun = clock_ns();
        self.discard(object);
        let taken = clock_ns().saturating_sub(begun);
        let mut slowest = self.slowest_removals.get();
        let longest = longest(&mut slowest);
        *longest = taken.max(*longest);
        self.slowest_removals.set(slowest);
    }

    /// Frees up to `budget` allocations of the large values that wait to be freed. Returns how many values it
    /// finished.
    pub(super) fn free_objects(&self, budget: &mut u32) -> u64 {
        self.discarded.borrow_mut().free_some(budget)
    }

    /// Queues the label index of a flushed database, so that it is freed over several event loop iterations.
    pub(super) fn discard_labels(&self, labels: LabelIndex) {
        if !labels.is_empty() {
            self.discarded_labels.borrow_mut().push(labels);
        }
    }

    /// Frees up to `budget` entries of the label indexes that wait to be freed.
    pub(super) fn free_labels(&self, budget: &mut u32) {
        self.discarded_labels.borrow_mut().retain_mut(|labels| {
            labels.drain(budget);
            !labels.is_empty()
        });
    }

    /// Hands each discarded value with more than `allocations` allocations to `take`, which frees it. Returns their
    /// number.
    pub(super) fn offload_objects(
        &self,
        allocations: usize,
        take: &mut dyn FnMut(Box<Value>),
    ) -> u64 {
        self.discarded.borrow_mut().offload(allocations, take)
    }

    /// The number of large values and label indexes that wait to be destroyed.
    #[inline]
    pub(super) fn discarded_len(&self) -> usize {
        self.discarded.borrow().len() + self.discarded_labels.borrow().len()
    }
}
