//! The keyspace: all databases, and everything that happens to a key regardless of its type.
//!
//! Invariants: an expired key is never visible; every change marks the clients that watch the key.
//! Not here: commands (`commands`), the storage of records (`dovetail-memory`).

pub mod access;
mod async_load;
mod capture;
mod changes;
mod check;
mod common;
mod contents;
mod db;
pub mod evict;
pub mod expire;
mod expire_elements;
mod flushed;
mod hidden;
mod key;
mod load;
mod own_deadlines;
mod slots;
mod waiters;
mod watch;

pub use capture::DatasetCapture;
pub use changes::{Change, EventClasses, KeyEvent, KeyName};
pub use check::Waiter;
use common::Common;
pub use common::SlowestRemovals;
pub use contents::Contents;
pub use db::{Db, Deadline, Edited, Entry, Stored};
pub use evict::Evicted;
use evict::Policy;
pub use expire_elements::{ElementUse, ExpiredElements};
use flushed::Flushed;
pub use key::{Key, KeyHasher};
pub use load::{Duplicate, Expired, LoadCounts};
pub use watch::Watched;

use ahash::RandomState;
use dovetail_base::map::Set;
use dovetail_base::{ConnId, DbIndex, Now};
use dovetail_memory::PageSource;
use dovetail_seam::eviction::{EvictionPolicy, PolicyEntry};
use std::rc::Rc;

/// Keyspace counters for INFO.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyspaceStats {
    /// Lookups by read commands that found their key.
    pub hits: u64,
    /// Lookups by read commands that did not find their key.
    pub misses: u64,
    /// Keys removed because their deadline had passed.
    pub expired: u64,
    /// Fields and members removed because their deadline had passed.
    pub expired_elements: u64,
    /// Keys evicted because of `maxmemory`.
    pub evicted: u64,
    /// Values that were destroyed later than their key was removed.
    pub lazily_freed: u64,
}

/// What [`Keyspace::walk`] does with a record after `visit` has seen it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterVisit {
    /// Keep the record.
    Keep,
    /// Free the record's memory at once. A forked child does so to avoid copying pages that it shares with
    /// its parent. Boxed values leak, so only a process that exits afterwards may use it.
    Free,
}

/// All databases.
pub struct Keyspace {
    dbs: Vec<Db>,
    /// The dataset that is being loaded while the old one is served; see [`Self::begin_async_load`].
    async_load: Vec<Db>,
    common: Rc<Common>,
    now: Now,
    hasher: KeyHasher,
    pages: Rc<dyn PageSource>,
    /// Whether `return_pages` left some work for the next call.
    has_pages_to_return: bool,
    /// Counters for INFO. Each [`Db`] counts its own lookups.
    pub stats: KeyspaceStats,
    /// See [`Self::set_notify`].
    notify: EventClasses,
    /// Expired keys are invisible but are not removed: on a replica, during a pause, and with `import-mode`.
    pub keeps_expired: bool,
    /// See [`Self::suspend_expiry`].
    is_expiry_suspended: bool,
    /// Whether keys also expire in the background. DEBUG SET-ACTIVE-EXPIRE 0 turns this off.
    pub active_expire: bool,
    /// The contents of flushed databases, destroyed in slices.
    discarded: Vec<Flushed>,
    /// Whether the append-only file, replicas, or clients with copies of keys need to know which keys and elements
    /// the server itself removes.
    pub records_removed: bool,
    /// The eviction policy in force.
    policy: Option<Policy>,
    /// All available eviction policies.
    policies: &'static [PolicyEntry],
    hidden_slots: Option<hidden::HiddenSlots>,
    /// Seed for the random choices of policies.
    policy_seed: u64,
    /// The key that was evicted last. The buffer is reused.
    evicted_key: Vec<u8>,
    /// Some existing keys are not registered with the eviction policy yet.
    has_unregistered_keys: bool,
    /// The database and the position in it where the next `refresh_clocks` begins.
    refresh_cursor: (usize, u32),
    /// The database that the next eviction asks first. `next_tidy_db` is the same for `tidy_policies`.
    next_evict_db: usize,
    next_tidy_db: usize,
    /// Large policies that were replaced, waiting to be destroyed.
    retired_policies: Vec<Box<dyn EvictionPolicy>>,
}

impl std::fmt::Debug for Keyspace {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Keyspace")
            .field("dbs", &self.dbs.len())
            .finish_non_exhaustive()
    }
}

impl Keyspace {
    /// Makes `count` empty databases. `seed` decides the hashing.
    #[must_use]
    pub fn new(count: u32, seed: u64, pages: Rc<dyn PageSource>) -> Self {
        Self::build(count, (seed, false), pages)
    }

    /// Like [`Self::new`], for a node of a cluster: it knows the keys of each hash slot.
    #[must_use]
    pub fn with_slots(count: u32, seed: u64, pages: Rc<dyn PageSource>) -> Self {
        Self::build(count, (seed, true), pages)
    }

    fn build(count: u32, (seed, knows_slots): (u64, bool), pages: Rc<dyn PageSource>) -> Self {
        debug_assert!(count > 0, "a server has at least one database");
        let hasher = KeyHasher::new(seed, knows_slots);
        let common = Rc::new(Common::new(seed));
        let db = |index| {
            let index = DbIndex(index);
            Db::new(index, Rc::clone(&pages), hasher.clone(), Rc::clone(&common))
        };
        let dbs = (0..count).map(db).collect();
        Self {
            dbs,
            async_load: Vec::new(),
            common,
            now: Now::default(),
            hasher,
            pages,
            has_pages_to_return: false,
            stats: KeyspaceStats::default(),
            notify: EventClasses::default(),
            keeps_expired: false,
            is_expiry_suspended: false,
            active_expire: true,
            discarded: Vec::new(),
            records_removed: false,
            policy: None,
            policies: &[],
            hidden_slots: None,
            policy_seed: seed.rotate_left(32),
            evicted_key: Vec::new(),
            has_unregistered_keys: false,
            refresh_cursor: (0, 0),
            next_evict_db: 0,
            next_tidy_db: 0,
            retired_policies: Vec::new(),
        }
    }

    /// The number of databases.
    #[must_use]
    pub fn count(&self) -> usize {
        self.dbs.len()
    }

    /// One database.
    ///
    /// # Panics
    /// When `index` is not below [`Self::count`].
    #[inline]
    pub fn db(&mut self, index: DbIndex) -> &mut Db {
        &mut self.dbs[index.index()]
    }

    /// One database, read-only.
    ///
    /// # Panics
    /// When `index` is not below [`Self::count`].
    #[inline]
    #[must_use]
    pub fn peek_db(&self, index: DbIndex) -> &Db {
        &self.dbs[index.index()]
    }

    /// All databases, in order.
    pub fn iter(&self) -> impl Iterator<Item = &Db> {
        self.dbs.iter()
    }

    /// Calls `visit` with every record of one database, expired ones included, until `visit` fails. The
    /// order is not defined, and the access clocks are 0.
    ///
    /// # Errors
    /// Those of `visit`.
    ///
    /// # Panics
    /// When `index` is not below [`Self::count`].
    pub fn walk<E>(
        &mut self,
        index: DbIndex,
        shown: AfterVisit,
        visit: &mut dyn FnMut(Entry<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let db = &mut self.dbs[index.index()];
        match shown {
            AfterVisit::Keep => db.store().each_in_memory_order(visit),
            AfterVisit::Free => db.store_mut().drain_in_memory_order(visit),
        }
    }

    /// Like [`Self::walk`], with the access clocks. It is slower.
    ///
    /// # Errors
    /// Those of `visit`.
    ///
    /// # Panics
    /// When `index` is not below [`Self::count`].
    pub fn walk_with_clocks<E>(
        &self,
        index: DbIndex,
        visit: &mut dyn FnMut(Entry<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.peek_db(index).store().each_in_table_order(visit)
    }

    /// `key` with its hash.
    #[inline]
    #[must_use]
    pub fn key<'a>(&self, bytes: &'a [u8]) -> Key<'a> {
        Key::new(bytes, &self.hasher)
    }

    /// The hasher for the members of collections. Use [`Self::key`] for keys.
    #[must_use]
    pub fn hasher(&self) -> &RandomState {
        self.hasher.state()
    }

    /// Sets whether lookups update the access clock.
    pub fn set_touching(&self, touching: bool) {
        self.common.touching.set(touching);
    }

    /// The number of changes since the server started.
    #[must_use]
    pub fn change_count(&self) -> u64 {
        self.common.change_count.get()
    }

    /// Sets the current time. The executor calls this at the first event of a turn.
    ///
    /// DEBUG SLEEP may have moved the time forward within a turn; it is never moved back.
    pub fn set_now(&mut self, now: Now) {
        if now.monotonic >= self.now.monotonic {
            let before_ms = self.common.now_ms.get();
            self.now = now;
            self.common.set_now(now);
            if self.is_expiry_suspended {
                self.common.set_now_ms(0);
            }
            if self.common.now_ms.get() != before_ms {
                self.update_expired_elements();
            }
        }
    }

    /// Stops or resumes expiry. While an append-only file is loaded, no key expires, so that each command
    /// finds the keys that it found when it was recorded. Keys that have expired since are removed by the
    /// file itself or after loading.
    pub fn suspend_expiry(&mut self, is_suspended: bool) {
        self.is_expiry_suspended = is_suspended;
        self.set_now(self.now);
        self.update_expired_elements();
        debug_assert!(
            !is_suspended || self.common.now_ms.get() == 0,
            "keys still expire"
        );
    }

    /// Whether a deadline, in unix milliseconds, has passed.
    #[inline]
    #[must_use]
    pub fn is_past(&self, deadline: u64) -> bool {
        deadline <= self.common.now_ms.get()
    }

    /// The current time, as last set.
    #[must_use]
    pub fn now(&self) -> Now {
        self.now
    }

    /// Sets the event classes that `notify-keyspace-events` enables. Returns those before.
    pub fn set_notify(&mut self, classes: EventClasses) -> EventClasses {
        self.common.notify.set(classes);
        std::mem::replace(&mut self.notify, classes)
    }

    /// The event classes that are enabled.
    #[must_use]
    pub const fn notifies(&self) -> EventClasses {
        self.notify
    }

    /// Adds a keyspace notification if its class is enabled.
    #[inline]
    pub fn notify(&mut self, class: EventClasses, event: &'static str, db: DbIndex, key: &[u8]) {
        if self.notify.contains(class) {
            // Keys that lookups found expired were gone before this event, so their `expired` event comes
            // first.
            self.remove_expired_found();
            self.add_event(class, event, db, key);
        }
    }

    fn add_event(&self, class: EventClasses, event: &'static str, db: DbIndex, key: &[u8]) {
        debug_assert!(
            class.bits().is_power_of_two(),
            "the event {event} belongs to one class"
        );
        debug_assert!(
            db.index() < self.count(),
            "{event}: there is no database {db:?}"
        );
        let key = key.into();
        self.common.changes.add(Change::Event(KeyEvent {
            class,
            event,
            db,
            key,
        }));
    }

    /// Whether a reader wants to know the keys that the server itself removes, with an event of `class`.
    fn needs_removals(&self, class: EventClasses) -> bool {
        self.records_removed || self.notify.contains(class)
    }

    /// Notes that the server itself has removed a key.
    fn note_removal(&self, class: EventClasses, event: &'static str, db: DbIndex, key: &[u8]) {
        if self.needs_removals(class) {
            self.add_event(class, event, db, key);
        }
    }

    /// Counts an expired key, and notes its removal.
    fn note_expired(&mut self, db: DbIndex, key: &[u8]) {
        debug_assert!(
            !self.peek_db(db).holds_expired(key),
            "the log and the replicas learn that a key is gone, but it is still stored"
        );
        self.stats.expired += 1;
        self.note_removal(EventClasses::EXPIRED, "expired", db, key);
    }

    /// Removes the expired keys that lookups found.
    fn remove_expired_found(&mut self) {
        if !self.common.changes.has_expired_found() {
            return;
        }
        let keys = self.common.changes.take_expired_found();
        // A command may have found the same expired key several times.
        let mut seen: Set<&KeyName> = Set::with_hasher(self.hasher.state().clone());
        for name in &keys {
            let (index, key) = name;
            let db = &mut self.dbs[index.index()];
            let is_kept = self.keeps_expired && db.holds_expired(key);
            if !is_kept && (keys.len() == 1 || seen.insert(name)) {
                db.remove_expired(key);
                self.note_expired(*index, key);
            }
        }
        debug_assert!(
            !self.common.changes.has_expired_found(),
            "the removal of expired keys has found others, which stay until the next command"
        );
    }

    /// Makes `conn` watch `key`. Returns whether the key exists, or `None` if `conn` already watches it.
    pub fn watch(&mut self, db: DbIndex, key: &Key<'_>, conn: ConnId) -> Option<bool> {
        let keeps_expired = self.keeps_expired;
        let db = self.db(db);
        if !keeps_expired {
            // Remove an expired key before the watch begins: its removal must not abort the transaction.
            db.clear_expired(key);
        }
        db.watch(key, conn)
    }

    /// Whether something has happened to a key that must be passed on: [`Self::take_changes`] or
    /// [`Self::take_ready`] has an element, or a reader waits for the end of the turn. The executor tests this after
    /// each command.
    #[inline]
    #[must_use]
    pub fn has_changes(&self) -> bool {
        self.common.changes.is_unread()
    }

    /// Removes the expired keys that lookups found. Returns what has happened to keys since the last call,
    /// in order.
    pub fn take_changes(&mut self) -> Vec<Change> {
        self.remove_expired_found();
        self.common.changes.take_list()
    }

    /// Sets whether clients keep copies of keys: then every change of a key is noted.
    pub fn note_all_changes(&mut self, is_on: bool) {
        for db in &mut self.dbs {
            db.observers.set_copies(is_on);
        }
    }

    /// Lets [`Self::has_changes`] return true until this is called with false. A reader that collects changes has its
    /// turn again when the event loop's turn ends.
    pub fn collect_until_end_of_turn(&self, is_collecting: bool) {
        self.common.changes.set_collecting(is_collecting);
    }

    /// Whether a key that blocked clients wait for has changed.
    #[must_use]
    pub fn has_ready(&self) -> bool {
        self.common.changes.has_ready()
    }

    /// The changed keys that blocked clients wait for, in the order of the changes.
    pub fn take_ready(&mut self) -> Vec<KeyName> {
        self.common.changes.take_ready()
    }

    /// Resets the counts of hits and misses.
    pub fn reset_lookup_counts(&mut self) {
        for db in &mut self.dbs {
            let _counts = db.take_lookups();
        }
        (self.stats.hits, self.stats.misses) = (0, 0);
    }

    /// Counts a change of the dataset that is not one of a key, such as a new library of functions.
    pub fn count_change(&self) {
        self.common.count_changes(1);
    }

    /// Swaps the contents of two databases.
    pub fn swap(&mut self, a: DbIndex, b: DbIndex) {
        if a == b {
            return;
        }
        let (low, high) = (a.index().min(b.index()), a.index().max(b.index()));
        let (left, right) = self.dbs.split_at_mut(high);
        left[low].swap_contents(&mut right[0]);
        self.common.count_changes(1);
    }

    /// Empties one database. [`Self::free_some`] destroys the contents in slices. Returns the number of
    /// keys.
    pub fn flush(&mut self, index: DbIndex) -> usize {
        let (removed, store) = self.dbs[index.index()].take_contents(Rc::clone(&self.pages));
        self.common.count_changes(removed as u64);
        if let Some(store) = store {
            debug_assert_eq!(store.len(), removed, "the number of removed keys");
            self.discarded.push(Flushed::new(store));
            self.open_policy(index.index());
        }
        debug_assert!(self.peek_db(index).is_empty(), "keys are left");
        removed
    }

    /// Frees up to `budget` discarded records and allocations of large values. Returns whether any are left that can be
    /// freed now: those of a running capture stay until they are captured.
    pub fn free_some(&mut self, mut budget: u32) -> bool {
        if self.retired_policies.pop().is_some() {
            return true;
        }
        self.stats.lazily_freed += self.common.free_objects(&mut budget);
        while let Some(index) = self.discarded.iter().rposition(|it| !it.is_needed()) {
            let store = &mut self.discarded[index].store;
            let before = store.len();
            let common = &self.common;
            store.drain(&mut budget, &mut |object| common.discard(Some(object)));
            self.stats.lazily_freed += (before - store.len()) as u64;
            if !store.is_empty() {
                return true;
            }
            self.discarded.swap_remove(index);
        }
        self.common.discarded_len() > 0
    }

    /// Hands discarded values of more than `allocations` allocations, and replaced policies, to `take`:
    /// another thread destroys them.
    pub fn offload_discarded(&mut self, allocations: usize, take: &mut dyn FnMut(Box<dyn Send>)) {
        for policy in self.retired_policies.drain(..) {
            take(Box::new(policy));
        }
        let given = self
            .common
            .offload_objects(allocations, &mut |value| take(value));
        self.stats.lazily_freed += given;
    }

    /// Measures with `stopwatch`, which counts nanoseconds, how long it takes to destroy the values of expired
    /// and evicted keys; with `None` nothing is measured. Returns the longest times since the last call.
    pub fn time_removals(&self, stopwatch: Option<fn() -> u64>) -> SlowestRemovals {
        self.common.stopwatch.set(stopwatch);
        self.common.slowest_removals.take()
    }

    /// Returns up to `bytes` bytes of unused memory to the system; see [`PageSource::return_pages`].
    pub fn return_pages(&mut self, bytes: usize) {
        self.has_pages_to_return = self.pages.return_pages(bytes);
    }

    /// Compacts the memory of one database for about `steps` steps. Returns the number of records that were
    /// moved, and whether the pass is finished; see [`Store::compact`].
    ///
    /// # Panics
    /// When `index` is not below [`Self::count`].
    pub fn compact(&mut self, index: DbIndex, steps: &mut u32) -> (usize, bool) {
        let store = self.dbs[index.index()].store_mut();
        let keys = (store.len(), store.with_deadline());
        let moved = store.compact(steps);
        debug_assert_eq!(
            (store.len(), store.with_deadline()),
            keys,
            "moving records must not lose keys or deadlines"
        );
        (moved, !store.is_compacting())
    }

    /// Whether the last [`Self::return_pages`] left memory to return.
    #[must_use]
    pub fn has_pages_to_return(&self) -> bool {
        self.has_pages_to_return
    }

    /// The number of values that wait to be destroyed, and that no capture needs any longer.
    #[must_use]
    pub fn pending_free(&self) -> usize {
        let unneeded = self.discarded.iter().filter(|flushed| !flushed.is_needed());
        let stored: usize = unneeded.map(|flushed| flushed.store.len()).sum();
        stored + self.common.discarded_len() + self.retired_policies.len()
    }
}
