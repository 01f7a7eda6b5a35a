//! The keyspace: all databases, and everything that happens to a key regardless of its type.
//!
//! Not here: commands (`commands`), the storage of records (`dovetail-memory`).
//!
//! Invariants (decisions 0002, 0006 and 0008):
//! - A key never holds an empty collection, unless it is a stream. A value from an unknown module is saved exactly as
//!   it was loaded.
//! - Clients never see a key or an element after the millisecond of its expiry time. The exception is the primary of a
//!   linearizable shard, where expired data stays visible until it is removed (`expiry_by_removal`).
//! - A read changes nothing except the access clock.
//! - Every change marks the clients that watch the key.
//! - The removal of an expired element reaches the AOF and the replicas before any change that depends on it.

pub mod access;
mod capacity;
mod capture;
mod changes;
mod check;
pub mod cold;
mod common;
pub mod compression;
mod contents;
mod databases;
mod db;
mod discarded;
pub mod evict;
mod evictor;
pub mod expire;
mod expire_elements;
mod expiry_by_removal;
mod flushed;
mod formats;
mod idempotent_ids;
mod input_locks;
pub mod journal;
mod key;
mod labels;
mod large_values;
mod load;
mod memory;
mod modules;
mod name_table;
mod own_expire_times;
mod past;
mod policy_config;
mod slots;
mod usage;
mod waiters;
mod watch;

pub use capture::DatasetCapture;
pub use changes::{Change, EventClasses, KeyEvent, KeyFilter, KeyName};
pub use check::Waiter;
use cold::Tier;
use common::Common;
pub use common::SlowestRemovals;
pub use contents::Contents;
use databases::Databases;
pub use db::{Db, Edited, Entry, ExpireTime, Stored};
pub use discarded::FREED_ON_LOOP_PIECES_MAX;
pub use evict::Evicted;
use evict::Eviction;
pub use expire_elements::{ElementUse, ExpiredElements};
use flushed::FlushedStores;
pub use input_locks::{InputLock, InputLocks, Lane};
pub use key::{Key, KeyHasher};
pub use load::{Duplicate, Expired, LoadCounts};
pub use name_table::{Joined, NameTable};
pub use past::ReadTime;
pub use policy_config::{check_database_policies, policies_in_use};
pub use usage::UsageReader;
pub use watch::Watched;

use crate::rdb::Origin;
use crate::value::{ElementHasher, Value};
use dovetail_base::hash_slot::{SLOTS, slot_of};
use dovetail_base::map::Set;
use dovetail_base::{ConnId, DbIndex, Micros, Now};
use dovetail_memory::{ChangeHook, PageSource};
use std::rc::Rc;

/// Keyspace counters for INFO.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyspaceStats {
    /// Lookups by read commands that found their key.
    pub hits: u64,
    /// Lookups by read commands that did not find their key.
    pub misses: u64,
    /// Keys removed because their expire time had passed.
    pub expired: u64,
    /// The part of `expired` that active expiry has removed before a command found it.
    pub expired_actively: u64,
    /// Fields and members removed because their expire time had passed.
    pub expired_elements: u64,
    /// The part of `expired_elements` that active expiry has removed.
    pub elements_expired_actively: u64,
    /// Keys evicted because of `maxmemory`.
    pub evicted: u64,
    /// Values that were destroyed later than their key was removed.
    pub lazily_freed: u64,
}

/// Tells [`Keyspace::walk`] what to do with each record after visiting it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterVisit {
    /// Keep the record.
    Keep,
    /// Free the record's memory at once. A forked child does so to avoid copying pages that it shares with
    /// its parent. Boxed values leak, so only a process that exits afterwards may use it.
    Free,
}

/// Slot `s` is bit `s % 8` of byte `s / 8`.
type SlotBits = [u8; SLOTS as usize / 8];

fn has_slot(bits: &SlotBits, slot: u16) -> bool {
    bits[usize::from(slot / 8)] >> (slot % 8) & 1 == 1
}

/// All databases.
pub struct Keyspace {
    dbs: Databases,
    /// The dataset that is being loaded while the old one is served; see [`Self::begin_async_load`].
    async_load: Databases,
    common: Rc<Common>,
    now: Now,
    /// The time by which keys become idle, if a test controls it.
    idle_clock: Option<Micros>,
    hasher: KeyHasher,
    pages: Rc<dyn PageSource>,
    /// Set if the last call of `return_pages` left unused memory that is still to be returned to the system.
    has_pages_to_return: bool,
    /// Counters for INFO. Each [`Db`] counts its own lookups.
    pub stats: KeyspaceStats,
    /// The event classes that `notify-keyspace-events` enables.
    notify: EventClasses,
    /// Expired keys are invisible but are not removed: on a replica, during a pause, and with `import-mode`.
    pub keeps_expired: bool,
    /// Until this unix time in milliseconds, a value may have expired elements that the index of expire times does not
    /// show, because they could not be read from the cold store.
    expiry_postponed_until: u64,
    /// Set while no key may expire, as when the AOF is loaded; see [`Self::suspend_expiry`].
    is_expiry_suspended: bool,
    /// Nothing is hidden before it is removed; see `expiry_by_removal`.
    expires_by_removal: bool,
    /// The latest expire time that has passed, or 0 while expiry is suspended.
    due_ms: u64,
    /// See [`Self::skip_rest_of_ms`].
    skipped_ms: Option<u64>,
    /// Whether keys also expire in the background. DEBUG SET-ACTIVE-EXPIRE 0 turns this off.
    pub active_expire: bool,
    /// The contents of flushed databases, which are freed over several event loop iterations.
    flushed: FlushedStores,
    /// See [`Self::offloaded`].
    offloaded: u64,
    /// Set if keys and elements that expire or are evicted must be reported to the AOF, to replicas, or to clients
    /// that cache keys.
    pub records_removed: bool,
    /// What the last snapshot that was loaded has shown of its writer. `rdb-format auto` follows it.
    origin: Origin,
    /// Set once a value has had an element that the two forms of listpacks encode differently.
    pub depends_on_listpack_form: bool,
    eviction: Eviction,
    /// The store for cold values; `None` if all values stay in memory.
    tier: Option<Rc<Tier>>,
    /// A bit for each hash slot whose keys are hidden from commands that list or count keys. These keys are arriving
    /// from another node, or are being removed.
    hidden_slots: Option<Box<SlotBits>>,
}

impl std::fmt::Debug for Keyspace {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Keyspace")
            .field("dbs", &self.dbs.len())
            .finish_non_exhaustive()
    }
}

impl Keyspace {
    /// Creates `count` empty databases. `seed` seeds the hash function for keys.
    #[must_use]
    pub fn new(count: u32, seed: u64, pages: Rc<dyn PageSource>) -> Self {
        let knows_slots = false;
        Self::build(count, seed, knows_slots, pages)
    }

    /// Like [`Self::new`], for a cluster node: the databases also index their keys by hash slot.
    #[must_use]
    pub fn with_slots(count: u32, seed: u64, pages: Rc<dyn PageSource>) -> Self {
        let knows_slots = true;
        Self::build(count, seed, knows_slots, pages)
    }

    /// Creates `count` empty databases. With `knows_slots`, they also index their keys by hash
    /// slot.
    fn build(count: u32, seed: u64, knows_slots: bool, pages: Rc<dyn PageSource>) -> Self {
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
            async_load: Databases::default(),
            eviction: Eviction::new(seed.rotate_left(32), Rc::clone(&common)),
            common,
            now: Now::default(),
            idle_clock: None,
            hasher,
            pages,
            has_pages_to_return: false,
            stats: KeyspaceStats::default(),
            notify: EventClasses::default(),
            keeps_expired: false,
            expiry_postponed_until: 0,
            is_expiry_suspended: false,
            expires_by_removal: false,
            due_ms: 0,
            skipped_ms: None,
            active_expire: true,
            flushed: FlushedStores::default(),
            offloaded: 0,
            records_removed: false,
            origin: Origin::default(),
            depends_on_listpack_form: false,
            tier: None,
            hidden_slots: None,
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

    /// The databases that have keys, in order. The others are not visited.
    pub fn filled(&self) -> impl Iterator<Item = &Db> {
        self.dbs.filled()
    }

    /// Calls `visit` with every record of one database, expired ones included, until `visit` fails. The order is not
    /// defined. The records come without their time of last use: their access clocks read as 0.
    ///
    /// # Errors
    /// The first error of `visit`.
    ///
    /// # Panics
    /// When `index` is not below [`Self::count`].
    pub fn walk<E>(
        &mut self,
        index: DbIndex,
        after: AfterVisit,
        visit: &mut dyn FnMut(Entry<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let db = &mut self.dbs[index.index()];
        match after {
            AfterVisit::Keep => db.store().each_in_memory_order(visit),
            AfterVisit::Free => db.store_mut().drain_in_memory_order(visit),
        }
    }

    /// Like [`Self::walk`], but slower, because the records come with their access clocks.
    ///
    /// # Errors
    /// The first error of `visit`.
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

    /// Hashes `bytes` and returns them as a key for lookups.
    #[inline]
    #[must_use]
    pub fn key<'a>(&self, bytes: &'a [u8]) -> Key<'a> {
        Key::new(bytes, &self.hasher)
    }

    /// The hash that [`Self::key`] computes, without the cost of a call. Each use adds a copy of the hash functions, so
    /// it is only for code that runs for every request.
    #[inline(always)]
    #[must_use]
    pub fn hash_inline(&self, key: &[u8]) -> u64 {
        self.hasher.hash_inline(key)
    }

    /// The hasher for the members of collections. Use [`Self::key`] for keys.
    #[must_use]
    pub fn hasher(&self) -> &ElementHasher {
        self.hasher.for_elements()
    }

    /// Sets whether lookups update the idle time and LFU counter of keys. CLIENT NO-TOUCH turns this off.
    pub fn set_touching(&self, touching: bool) {
        let common = &*self.common;
        common.touching.set(touching);
        common
            .touching_on_reads
            .set(touching && !common.is_forked.get());
    }

    /// Sets whether a forked child shares the memory. While it does, reads leave the idle time and LFU counter of keys alone, as
    /// in Redis. Otherwise reading a few percent of the keys would copy all pages of the table. The rebuild of an expiry
    /// queue waits too.
    pub fn set_forked(&self, is_forked: bool) {
        self.common.is_forked.set(is_forked);
        self.set_touching(self.common.touching.get());
    }

    /// The number of changes since the server started.
    #[must_use]
    pub fn change_count(&self) -> u64 {
        self.common.change_count.get()
    }

    /// Sets the current time. The executor calls this between commands.
    ///
    /// An earlier time than the current one is ignored: the time may have moved on since the event loop iteration began.
    pub fn set_now(&mut self, now: Now) {
        if now != self.now && now.monotonic >= self.now.monotonic {
            self.now = now;
            let idle_now = self.idle_clock.unwrap_or(now.monotonic);
            self.common.access.set_now(idle_now.0);
            if now.unix_ms() != self.common.unix_ms.get() && !self.is_expiry_suspended {
                self.update_expiry_clock();
            }
        }
    }

    /// Lets the millisecond `unix_ms` count as over while the clock still shows it.
    ///
    /// A test that moves its clock forward by exactly a TTL expects the key to be gone, also if that clock is frozen.
    pub fn skip_rest_of_ms(&mut self, unix_ms: u64) {
        if self.skipped_ms.replace(unix_ms) != Some(unix_ms) {
            self.update_expiry_clock();
        }
    }

    /// The last unix millisecond that is over. Expire times are compared with this, never with the clock itself.
    #[must_use]
    pub fn last_past_ms(&self) -> u64 {
        if self.skipped_ms == Some(self.now.unix_ms()) {
            self.now.unix_ms()
        } else {
            self.now.last_past_ms()
        }
    }

    /// Sets the time by which keys become idle. From the first call on, it replaces the monotonic clock, and must never go
    /// back. It may jump forward. Visits all keys if a new hour has begun.
    pub fn set_idle_clock(&mut self, now: Micros) {
        let before_secs = self.common.access.now_secs();
        self.idle_clock = Some(now);
        self.common.access.set_now(now.0);

        // The access clocks would wrap around, because `refresh_clocks` takes an hour of real time to visit them.
        let now_secs = self.common.access.now_secs();
        if now_secs / access::SECS_PER_HOUR > before_secs / access::SECS_PER_HOUR {
            let aged = |clock| access::clock_after_jump(clock, before_secs, now_secs);
            for db in &self.dbs {
                let mut steps = u32::MAX;
                db.store.age(0, &mut steps, &aged);
            }
        }
    }

    /// Stops or resumes expiry. While the AOF is loaded, no key expires, so that each command finds the same keys as
    /// when it first ran. Keys that have expired since are removed by later commands in the AOF, or after loading.
    pub fn suspend_expiry(&mut self, is_suspended: bool) {
        self.is_expiry_suspended = is_suspended;
        self.update_expiry_clock();
        debug_assert!(
            !is_suspended || self.common.now_ms.get() == 0,
            "keys still expire"
        );
    }

    /// Whether a stored expire time, in unix milliseconds, has passed.
    #[inline]
    #[must_use]
    pub const fn is_due(&self, expire_time: u64) -> bool {
        expire_time <= self.due_ms
    }

    /// Whether a command that sets this expire time deletes the key or element instead. Unlike [`Self::is_due`], that
    /// includes the present millisecond, so that a TTL of 0 deletes at once.
    #[inline]
    #[must_use]
    pub const fn is_past(&self, expire_time: u64) -> bool {
        self.is_due(expire_time) || (expire_time == self.now.unix_ms() && !self.is_expiry_suspended)
    }

    /// The current time, as last set.
    #[must_use]
    pub fn now(&self) -> Now {
        self.now
    }

    /// Sets the event classes that `notify-keyspace-events` enables. Returns the previous classes.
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
            debug_assert!(
                db.index() < self.count(),
                "{event}: there is no database {db:?}"
            );
            self.common.add_event(class, event, db, key);
        }
    }

    /// Like [`Self::notify`], for an event that concerns these elements of a hash or a set.
    #[inline]
    pub fn notify_elements<'e>(
        &mut self,
        class: EventClasses,
        event: &'static str,
        db: DbIndex,
        key: &[u8],
        elements: impl Iterator<Item = &'e [u8]>,
    ) {
        if !self.notify.names_fields(class) {
            return self.notify(class, event, db, key);
        }
        self.remove_expired_found();
        self.common.changes.add(Change::Event(KeyEvent {
            class,
            event,
            db,
            key: key.into(),
            fields: elements.map(Box::from).collect(),
        }));
    }

    /// Whether expired or evicted keys must be reported by name: to the AOF, to replicas, to clients that cache
    /// keys, or as keyspace notifications of `class`.
    fn needs_removals(&self, class: EventClasses) -> bool {
        self.records_removed || self.notify.contains(class)
    }

    /// Counts an expired key, and notes its removal.
    fn note_expired(&mut self, db: DbIndex, key: &[u8]) {
        debug_assert!(
            !self.peek_db(db).holds_expired(key),
            "the log and the replicas learn that a key is gone, but it is still stored"
        );
        self.stats.expired += 1;
        if self.needs_removals(EventClasses::EXPIRED) {
            self.common
                .add_event(EventClasses::EXPIRED, "expired", db, key);
        }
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

    /// Whether the executor has changes to process: [`Self::take_changes`] or [`Self::take_ready`] would return
    /// something. Always true while [`Self::collect_until_end_of_iteration`] is on. Tested after each command.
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

    /// Sets whether clients cache keys (client-side caching). If they do, every change of a key is noted.
    pub fn note_all_changes(&mut self, is_on: bool) {
        if self.dbs[0].observers.is_cached == is_on {
            return;
        }
        for db in &mut self.dbs {
            db.observers.is_cached = is_on;
            db.observers.note_clients();
        }
    }

    /// Sets the keys of database 0 that the states of modules follow. Every change of one is noted.
    pub fn set_followed(&mut self, keys: Option<KeyFilter>) {
        let observers = &mut self.dbs[0].observers;
        observers.followed = keys;
        observers.note_clients();
    }

    /// Sets the function that sees each record of database 0 before it is changed or removed, for whatever reason. The
    /// record may be cold. The hook ends when all keys are replaced, as by a flush or SWAPDB.
    pub fn set_key_hook(&mut self, hook: Option<ChangeHook<Value>>) {
        self.dbs[0].store.set_change_hook(hook);
    }

    /// Whether the state of a module follows the keys of database 0.
    #[must_use]
    pub fn is_followed(&self) -> bool {
        self.dbs[0].observers.followed.is_some()
    }

    /// While `is_collecting` is set, [`Self::has_changes`] always returns true. Client-side caching sets it while it
    /// collects invalidations, so that the executor calls it again when the event loop iteration ends.
    pub fn collect_until_end_of_iteration(&self, is_collecting: bool) {
        self.common.changes.set_collecting(is_collecting);
    }

    /// Whether a key that blocked clients wait for has changed.
    #[must_use]
    pub fn has_ready(&self) -> bool {
        self.common.changes.has_ready()
    }

    /// The changed keys that blocked clients wait for, in the order of the changes.
    #[inline]
    pub fn take_ready(&mut self) -> Vec<KeyName> {
        self.common.changes.take_ready()
    }

    /// Resets the counts of hits and misses.
    pub fn reset_lookup_counts(&mut self) {
        for db in &mut self.dbs {
            let _counts = db.take_lookups();
        }
        self.stats.hits = 0;
        self.stats.misses = 0;
    }

    /// Counts a change of the dataset that affects no key, such as a new library of functions.
    pub fn count_change(&self) {
        self.common.count_changes(1);
    }

    /// Swaps the contents of two databases. Each number keeps its eviction policy.
    pub fn swap(&mut self, a: DbIndex, b: DbIndex) {
        if a == b {
            return;
        }
        let low = a.index().min(b.index());
        let high = a.index().max(b.index());
        let [left, right] = self.dbs.pair_mut([low, high]);
        left.swap_contents(right);
        self.eviction.apply(left);
        self.eviction.apply(right);
        self.common.compression.note_swap();
        self.flushed.note_swap(a, b);
        self.common.count_changes(1);
    }

    /// Empties one database and returns how many keys it had. [`Self::free_some`] frees them over several event loop
    /// iterations, unless the last flush of this database still waits for that.
    pub fn flush(&mut self, index: DbIndex) -> usize {
        let db = &mut self.dbs[index.index()];
        let removed = db.len();
        // A replay or a script can fill and flush a database thousands of times in one iteration. All that it has now
        // was written since the flush that still waits, so freeing it takes less time than those writes did.
        let is_lazy = db.store.is_capturing() || !self.flushed.has_unneeded_of(index);

        let labels = db.take_labels();
        if is_lazy {
            self.common.discard_labels(labels);
        }
        if let Some(mut store) = db.take_contents(Rc::clone(&self.pages)) {
            self.tier.iter().for_each(|tier| tier.note_flush());
            let policy = self.eviction.policy_of(index);
            if is_lazy {
                self.flushed.add(Some(index), store);
                self.eviction.install(policy, db);
            } else {
                while !store.is_empty() {
                    store.drain(&mut { u32::MAX }, &mut drop);
                }
                drop(db.set_policy(policy));
            }
        }
        self.common.count_changes(removed as u64);
        debug_assert!(db.is_empty(), "keys are left");
        removed
    }

    /// Empties all databases, and drops the data of modules beside the keys, as the search module drops its indexes.
    pub fn flush_all(&mut self) {
        for index in (0..).map(DbIndex).take(self.count()) {
            // Most databases are empty. If they were borrowed mutably, each would have to be summarized again.
            let db = &self.dbs[index.index()];
            if db.is_empty() && !db.has_labels() {
                db.observers.all_replaced();
            } else {
                self.flush(index);
            }
        }
        let mut modules = self.common.modules.borrow_mut();
        self.common.count_changes(modules.blocks.len() as u64);
        modules.blocks = Rc::default();
        modules.stored.clear();
    }

    /// Sets the hash slots whose keys are hidden from commands that list or count keys; `None` hides none. Slot `s`
    /// is bit `s % 8` of byte `s / 8`.
    pub fn hide_slots(&mut self, slots: Option<&[u8; SLOTS as usize / 8]>) {
        self.hidden_slots = slots.map(|bits| Box::new(*bits));
    }

    /// Whether `key` is in a hash slot that is hidden from commands that list or count keys.
    #[must_use]
    #[inline]
    pub fn is_hidden(&self, key: &[u8]) -> bool {
        let hidden = self.hidden_slots.as_ref();
        hidden.is_some_and(|bits| has_slot(bits, slot_of(key)))
    }

    /// The number of keys of a database in hash slots that are hidden from commands that list or count keys.
    #[must_use]
    pub fn hidden_keys(&self, db: DbIndex) -> usize {
        let Some(bits) = &self.hidden_slots else {
            return 0;
        };
        let slots = (0..SLOTS).filter(|slot| has_slot(bits, *slot));
        slots.map(|slot| self.peek_db(db).count_in_slot(slot)).sum()
    }

    /// Removes up to `most` keys of a hash slot that this node no longer owns, or that a command empties. Returns
    /// how many it removed: 0 once the slot is empty. The AOF and the replicas get a DEL for each key.
    pub fn remove_in_slot(&mut self, index: DbIndex, slot: u16, most: usize) -> usize {
        let names = self.peek_db(index).keys_in_slot(slot, most);
        let count = names.len();
        self.drop_keys(index, names);
        count
    }

    /// Removes keys of some hash slots from a server outside a cluster, which must look at each key for that. Does one step of
    /// a scan. Returns the next cursor, 0 at the end, and the number of keys that it has seen.
    pub fn remove_by_slot(
        &mut self,
        index: DbIndex,
        cursor: u64,
        is_removed: impl Fn(u16) -> bool,
    ) -> (u64, usize) {
        let (mut names, mut seen) = (Vec::new(), 0);
        let cursor = self.peek_db(index).store().scan(cursor, &mut |entry| {
            seen += 1;
            if is_removed(slot_of(entry.key())) {
                names.push(entry.key().to_vec());
            }
        });
        self.drop_keys(index, names);
        (cursor, seen)
    }

    fn drop_keys(&mut self, index: DbIndex, names: Vec<Vec<u8>>) {
        for name in names {
            let key = self.key(&name);
            // A key that had already expired is reported as expired, not as `Change::Dropped`.
            if self.db(index).remove(&key) {
                self.notify(EventClasses::GENERIC, "del", index, &name);
                if self.records_removed {
                    let name = (index, name.into_boxed_slice());
                    self.common.changes.add(Change::Dropped(name));
                }
            }
        }
    }
}
