//! One database: finding, changing and removing keys of any type, with lazy expiry (`expireIfNeeded` in Redis).
//!
//! Invariants: 1. an expired key is never visible; 2. every change is counted and marks the clients that
//! watch the key; 3. reading changes nothing but the access clock.
//! Cost: a lookup is one search in the store. A change is two searches while any key has a TTL.

use super::access::{self, DbAccess};
use super::changes::Observers;
use super::cold::paged_value;
use super::common::Common;
use super::evictor::{Evictor, report_hit};
use super::idempotent_ids::IdempotentStreams;
use super::journal::Reason;
use super::key::{Key, KeyHasher};
use super::labels::LabelIndex;
use crate::rdb::Usage;
use crate::value::expiring::{self, hidden_len, is_expiring_tag, is_hollow, note_stored};
use crate::value::{self, TAG_MODULE, TAG_STREAM, Value};
use dovetail_base::hash_slot::slot_of;
use dovetail_base::{ConnId, DbIndex};
use dovetail_memory::{
    Body, EntryMut, EntryRef, Lookup, NewBody, PageSource, Prefetched, Store, VacantEntry,
};
use dovetail_seam::cold::Handle;
use dovetail_seam::eviction::Touch;
use dovetail_seam::value_type::{ModuleType, ModuleValue};
use std::cell::Cell;
use std::convert::Infallible;
use std::rc::Rc;

/// [`Db::check_data`] looks at every key of a database only up to this size: tests call it after each event loop
/// iteration.
const CHECKED_KEYS_MAX: usize = 256;

/// The assertion message for a new key that was hashed with the wrong hasher.
const LOST: &str = "no command would find the key again: its hash comes from another hasher";

/// A key's record, read-only.
pub type Entry<'a> = EntryRef<'a, Value>;
/// A key's record, for changes in place.
pub type Edited<'a> = EntryMut<'a, Value>;

/// How a write changes the key's expire time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpireTime {
    /// Removes the TTL, as SET does.
    Clear,
    /// Keeps the current expire time, as SET with KEEPTTL does.
    Keep,
    /// Sets the expire time to this time, in unix milliseconds.
    At(u64),
}

/// Whether a write created a key or replaced one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored {
    /// The key is new.
    Created,
    /// The key existed before.
    Replaced,
}

/// Creates an empty store that shares the keyspace's clock. In a cluster it has an index by hash slot.
fn new_store(pages: Rc<dyn PageSource>, hasher: &KeyHasher, common: &Common) -> Store<Value> {
    let mut store = Store::new(pages);
    if hasher.knows_slots() {
        store.index_groups(slot_of);
    }
    store.weigh_objects_by(super::large_values::weigh);
    store.set_clock(Rc::clone(&common.clock));
    store.set_forked_flag(Rc::clone(&common.is_forked));
    store.set_context(common.modules.borrow().types.as_context());
    common.compression.prepare(&mut store);
    if let Some(tier) = &*common.tier.borrow() {
        tier.prepare(&mut store);
    }
    store
}

/// Whether the expire time of the key of `entry` has passed.
#[inline]
fn has_expired(entry: Entry<'_>, now_ms: u64) -> bool {
    entry
        .expire_time()
        .is_some_and(|expire_time| expire_time <= now_ms)
}

/// Whether the key of `entry` exists for clients: neither the key nor all its elements have expired.
#[inline]
pub(super) fn is_alive(entry: Entry<'_>, now_ms: u64) -> bool {
    !has_expired(entry, now_ms) && !is_hollow(entry)
}

/// One database.
#[derive(Debug)]
pub struct Db {
    pub(super) store: Store<Value>,
    pub(super) hasher: KeyHasher,
    pub(super) common: Rc<Common>,
    pub(super) index: DbIndex,
    /// The clients that watch, are blocked on, or cache keys of this database.
    pub(super) observers: Observers,
    hits: Cell<u64>,
    misses: Cell<u64>,
    /// Moving average of the time to live of keys with a TTL, in milliseconds.
    pub(super) ttl_mean_ms: f64,
    /// The eviction policy of this database.
    pub(super) evictor: Option<Evictor>,
    /// How that policy wants a hit to be recorded. It is not in `evictor`, so that a lookup needs no test for `None`.
    pub(super) touch: Touch,
    labels: LabelIndex,
    pub(super) idempotent_streams: IdempotentStreams,
    /// Set if the database may have changed since `Databases` has summarized it.
    pub(super) is_stale: Cell<bool>,
}

impl Db {
    #[must_use]
    pub(super) fn new(
        index: DbIndex,
        pages: Rc<dyn PageSource>,
        hasher: KeyHasher,
        common: Rc<Common>,
    ) -> Self {
        Self {
            store: new_store(pages, &hasher, &common),
            observers: Observers::new(index, hasher.state(), Rc::clone(&common)),
            hasher,
            common,
            index,
            hits: Cell::default(),
            misses: Cell::default(),
            ttl_mean_ms: 0.0,
            evictor: None,
            touch: Touch::Clock,
            labels: LabelIndex::default(),
            idempotent_streams: IdempotentStreams::default(),
            is_stale: Cell::default(),
        }
    }

    /// The latest expire time that has passed for readers, in unix milliseconds.
    #[must_use]
    #[inline]
    pub fn now_ms(&self) -> u64 {
        self.common.now_ms.get()
    }

    /// The number of keys. Expired keys that were not removed yet count.
    #[must_use]
    pub fn len(&self) -> usize {
        self.store.len()
    }

    /// Whether there are no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.store.is_empty()
    }

    /// The number of keys with a TTL.
    #[must_use]
    pub fn with_ttl(&self) -> usize {
        self.store.with_ttl()
    }

    /// Average time to live of keys with a TTL, in milliseconds, as sampled by the expiry cycle.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a mean of u64"
    )]
    pub fn mean_ttl_ms(&self) -> u64 {
        self.ttl_mean_ms as u64
    }

    /// The store of the records, for statistics and iteration.
    #[must_use]
    pub fn store(&self) -> &Store<Value> {
        &self.store
    }

    pub(super) fn store_mut(&mut self) -> &mut Store<Value> {
        &mut self.store
    }

    /// Updates and reads the eviction data of keys, as the policy of this database requires.
    #[inline(always)]
    pub(super) fn access(&self) -> DbAccess<'_> {
        self.common.access.tracker(self.touch)
    }

    /// Prefetches the bucket that a lookup of `hash` reads first.
    #[inline]
    pub fn prefetch_bucket(&self, hash: u64) {
        self.store.prefetch_bucket(hash);
    }

    /// Prefetches the record that `hash` probably refers to.
    #[inline]
    pub fn prefetch_record(&self, hash: u64) -> Option<Prefetched<'_, Value>> {
        self.store.prefetch_record(hash)
    }

    /// Whether so many values are stored outside their records that they probably exceed the CPU's caches.
    #[must_use]
    #[inline]
    pub fn has_many_large_values(&self) -> bool {
        self.store.has_many_objects()
    }

    /// The value of `key` if it is stored outside its record. It counts no hit or miss, does
    /// not update the access clock, and ignores the expire time.
    #[must_use]
    #[inline]
    pub fn large(&self, key: &Key<'_>) -> Option<&Value> {
        let entry = self.store.find(key.hash, key.bytes);
        match entry.filter(|entry| !entry.is_cold())?.body() {
            Body::Object(value) => Some(value),
            _ => None,
        }
    }

    /// The handle of the value of `key` if that is cold. `None` also if the key has expired: no command will read it.
    pub fn cold_handle(&self, key: &Key<'_>) -> Option<Handle> {
        let entry = self.store.find(key.hash, key.bytes)?;
        let stub = entry.stub()?;
        is_alive(entry, self.now_ms()).then_some(Handle(stub.handle))
    }

    /// Whether the value of `key` has cold pages. False if the key has expired: no command will read it.
    pub fn has_cold_pages(&self, key: &Key<'_>) -> bool {
        let entry = self.store.find(key.hash, key.bytes);
        entry.is_some_and(|entry| paged_value(entry).is_some() && is_alive(entry, self.now_ms()))
    }

    /// Prefetches the buckets and records of several keys.
    pub fn prefetch(&self, keys: &[Key<'_>]) {
        for key in keys {
            self.store.prefetch_bucket(key.hash);
        }
        for key in keys {
            self.store.prefetch_record(key.hash);
        }
    }

    /// Looks a key up for a read command: updates the access clock and counts a hit or a miss.
    pub fn read(&self, key: &Key<'_>) -> Option<Entry<'_>> {
        self.read_inline(key)
    }

    /// Like [`Self::read`], without the cost of a call. Each use adds a copy of the lookup, so it is only for the most
    /// frequent commands.
    #[inline(always)]
    pub fn read_inline(&self, key: &Key<'_>) -> Option<Entry<'_>> {
        let found = self.find_inline(key);
        self.count_lookup(found.is_some());
        found
    }

    /// Looks a key up for a command that needs its metadata only: counts a hit or a miss, but does not
    /// update the access clock.
    pub fn inspect(&self, key: &Key<'_>) -> Option<Entry<'_>> {
        let found = self.peek(key);
        self.count_lookup(found.is_some());
        found
    }

    /// Counts a hit or a miss.
    #[inline]
    pub fn count_lookup(&self, found: bool) {
        let counter = if found { &self.hits } else { &self.misses };
        counter.set(counter.get() + 1);
    }

    /// Undoes the hit or miss that [`Self::read`] has counted, for a command that will read the key again.
    pub fn uncount_lookup(&self, found: bool) {
        let counter = if found { &self.hits } else { &self.misses };
        counter.set(counter.get().saturating_sub(1));
    }

    /// Looks a key up and updates the access clock.
    pub fn find(&self, key: &Key<'_>) -> Option<Entry<'_>> {
        self.find_inline(key)
    }

    /// Each public lookup has one copy of this code. Its callers have none, because there are hundreds of them.
    #[inline(always)]
    fn find_inline(&self, key: &Key<'_>) -> Option<Entry<'_>> {
        let entry = self.peek_inline(key)?;
        if self.common.touching_on_reads.get() {
            self.access()
                .touch(&entry, || report_hit(self.evictor.as_ref(), key.hash));
        }
        Some(entry)
    }

    /// Looks a key up without updating the access clock.
    pub fn peek(&self, key: &Key<'_>) -> Option<Entry<'_>> {
        self.peek_inline(key)
    }

    #[inline(always)]
    fn peek_inline(&self, key: &Key<'_>) -> Option<Entry<'_>> {
        let entry = self.store.find(key.hash, key.bytes)?;
        if has_expired(entry, self.now_ms()) {
            self.observers.expired_found(key.bytes);
            return None;
        }
        // If all fields or members have expired, the key counts as missing. Active expiry removes it soon.
        (!is_hollow(entry)).then_some(entry)
    }

    /// Updates the key's access clock even if the client uses CLIENT NO-TOUCH. Counts a hit or a miss.
    pub fn touch(&self, key: &Key<'_>) -> bool {
        let entry = self.inspect(key);
        let report = || report_hit(self.evictor.as_ref(), key.hash);
        let Some(entry) = entry else {
            return false;
        };
        if !self.common.is_forked.get() {
            self.access().touch(&entry, report);
        }
        true
    }

    /// Whether OBJECT IDLETIME works: under some eviction policies, keys store their creation time, not their last
    /// use.
    #[must_use]
    pub fn tracks_idle_time(&self) -> bool {
        self.access().tracks_idle_time()
    }

    /// Whether OBJECT FREQ works: keys have LFU counters only if the policy in force needs them.
    #[must_use]
    pub fn counts_frequency(&self) -> bool {
        self.access().counts_frequency()
    }

    /// The idle time of a key in seconds. Only meaningful if [`Self::tracks_idle_time`] is true.
    #[must_use]
    pub fn idle_secs(&self, entry: Entry<'_>) -> u64 {
        access::idle_secs(entry.access_clock(), self.common.access.now_secs())
    }

    /// The LFU counter for OBJECT FREQ, reduced by `lfu-decay-time`. Only meaningful under an LFU policy.
    #[must_use]
    pub fn frequency(&self, entry: Entry<'_>) -> u16 {
        self.common.access.frequency(&entry)
    }

    /// Sets the idle time or access frequency of a key; the idle time is capped at some years. Does nothing if the
    /// current policy does not track this kind of usage.
    pub fn set_usage(&self, key: &Key<'_>, usage: Usage) {
        if let Some(entry) = self.peek(key) {
            self.access().restore_access(&entry, usage);
        }
    }

    /// The record of the key `name`, even if the key has expired.
    pub(super) fn stored(&self, name: &[u8]) -> Option<Entry<'_>> {
        self.store.find(self.hasher.hash(name), name)
    }

    /// Like [`Self::stored`], for changes in place.
    pub(super) fn stored_mut(&mut self, name: &[u8]) -> Option<Edited<'_>> {
        self.store.find_mut(self.hasher.hash(name), name)
    }

    /// Whether the key `name` exists for clients.
    fn has_alive(&self, name: &[u8]) -> bool {
        let found = self.stored(name);
        found.is_some_and(|entry| is_alive(entry, self.now_ms()))
    }

    /// Removes `key` if it has expired, so that a write treats it as a new key.
    #[inline]
    pub(super) fn clear_expired(&mut self, key: &Key<'_>) {
        if self.store.with_ttl() == 0 {
            return;
        }
        let found = self.store.find(key.hash, key.bytes);
        if found.is_some_and(|entry| has_expired(entry, self.now_ms())) {
            self.observers.expired_found(key.bytes);
            // Remove the expired key before the write. `take_changes` adds its `expired` event later.
            let object = self.remove_uncounted(key);
            self.common.discard_expired(object);
        }
    }

    /// Removes a key without counting a change. Returns its value if that is boxed, not stored in the record.
    fn remove_uncounted(&mut self, key: &Key<'_>) -> Option<Box<Value>> {
        let object = self.store.find_mut(key.hash, key.bytes)?.remove();
        self.observers.key_removed(key.bytes);
        object
    }

    /// Looks a key up for a change in place. If the caller changes it, it must call [`Self::changed`].
    pub fn edit(&mut self, key: &Key<'_>) -> Option<Edited<'_>> {
        let now_ms = self.now_ms();
        let entry = self.store.find_mut(key.hash, key.bytes)?;
        if has_expired(entry.as_ref(), now_ms) {
            let object = entry.remove();
            self.common.discard_expired(object);
            // The key has expired. `take_changes` adds its `expired` event later.
            self.observers.expired_found(key.bytes);
            self.observers.key_removed(key.bytes);
            return None;
        }
        if self.common.touching.get() {
            self.common
                .access
                .tracker(self.touch)
                .touch_written(&entry.as_ref(), || {
                    report_hit(self.evictor.as_ref(), key.hash)
                });
        }
        Some(entry)
    }

    /// Looks a key up in order to change or create it. If the caller does either, it must call [`Self::changed`].
    #[inline]
    pub fn entry<'a>(&'a mut self, key: &Key<'a>) -> Lookup<'a, Value> {
        self.clear_expired(key);

        let access = &self.common.access;
        match self.store.entry(key.hash, key.bytes) {
            Lookup::Occupied(entry) => {
                debug_assert!(
                    !has_expired(entry.as_ref(), self.common.now_ms.get()),
                    "a write finds an expired key"
                );
                if self.common.touching.get() {
                    access
                        .tracker(self.touch)
                        .touch_written(&entry.as_ref(), || {
                            report_hit(self.evictor.as_ref(), key.hash)
                        });
                }
                Lookup::Occupied(entry)
            }
            // Creating a key counts as its first use.
            Lookup::Vacant(vacant) => {
                debug_assert_eq!(key.hash, self.hasher.hash(key.bytes), "{LOST}");
                Lookup::Vacant(vacant.with_access(access.tracker(self.touch).initial_bits()))
            }
        }
    }

    /// If `key` does not exist, calls `create` to insert it. Returns false if the key exists already. The caller
    /// reports a change with [`Self::changed`].
    pub fn create(&mut self, key: &Key<'_>, create: impl FnOnce(VacantEntry<'_, Value>)) -> bool {
        let Lookup::Vacant(vacant) = self.entry(key) else {
            return false;
        };
        create(vacant);
        true
    }

    /// Counts a change of `key`, and notes it for clients that watch or wait for the key.
    #[inline]
    pub fn changed(&mut self, key: &[u8]) {
        self.common.count_changes(1);
        self.observers.key_changed(key);
    }

    /// Like [`Self::changed`], and counts one change for each of `count` elements, as the save points of Redis do. With
    /// 0, transactions that watch the key are aborted, but the command is not propagated.
    #[inline]
    pub fn changed_elements(&mut self, key: &[u8], count: usize) {
        self.common.count_changes(count as u64);
        self.observers.key_changed(key);
    }

    /// Counts a change that does not affect clients which watch or wait for the key, such as an acknowledgement in a
    /// consumer group. The change is still noted for client-side caching.
    pub fn count_change(&mut self, key: &[u8]) {
        self.common.count_changes(1);
        self.observers.cached_key_changed(key);
    }

    /// Marks `key` as ready, so that the clients blocked on it are tried again.
    pub fn wake_waiters(&self, key: &[u8]) {
        self.observers.wake_waiters(key);
    }

    /// Writes a value, whether the key exists or not, and returns whether that created the key.
    /// `tag` names the type and encoding of `body`.
    #[inline]
    pub fn put(
        &mut self,
        key: &Key<'_>,
        tag: u8,
        body: NewBody<'_, Value>,
        expire_time: ExpireTime,
    ) -> Stored {
        debug_assert!(
            value::tag_fits(tag, &body),
            "the tag {tag} names another type than the value has"
        );

        let now_ms = self.now_ms();
        let mut stored = Stored::Replaced;
        let may_have_labels = tag == TAG_MODULE && self.note_module_value(&body);
        match self.store.entry(key.hash, key.bytes) {
            Lookup::Occupied(mut entry) => {
                let old = entry.expire_time();
                // An expired key counts as absent: this write creates the key, and `take_changes`
                // reports the old one as expired.
                if old.is_some_and(|old| old <= now_ms) {
                    stored = Stored::Created;
                }
                if stored == Stored::Replaced && !self.common.notify.get().is_empty() {
                    self.observers.overwritten(entry.as_ref(), tag, &body);
                }

                self.common.discard(entry.replace(tag, body));
                match expire_time {
                    ExpireTime::At(time) => entry.set_expire_time(Some(time)),
                    ExpireTime::Keep if stored == Stored::Replaced => {}
                    _ if old.is_none() => {}
                    _ => entry.set_expire_time(None),
                }

                // CLIENT NO-TOUCH turns `touching` off, but a created key still needs an access
                // time.
                if self.common.touching.get() || stored == Stored::Created {
                    self.common
                        .access
                        .tracker(self.touch)
                        .touch_written(&entry.as_ref(), || {
                            report_hit(self.evictor.as_ref(), key.hash)
                        });
                }
                // With its first TTL, the key enters a volatile eviction policy as a new key, so
                // its earlier hits must not count.
                if old.is_none()
                    && matches!(expire_time, ExpireTime::At(_))
                    && self.evictor.as_ref().is_some_and(Evictor::is_volatile)
                {
                    self.common
                        .access
                        .tracker(self.touch)
                        .clear_policy_hits(&entry.as_ref());
                }
                if stored == Stored::Created {
                    self.note_expired_overwritten(key);
                }
            }
            Lookup::Vacant(vacant) => {
                debug_assert_eq!(key.hash, self.hasher.hash(key.bytes), "{LOST}");
                let time = match expire_time {
                    ExpireTime::At(time) => Some(time),
                    ExpireTime::Clear | ExpireTime::Keep => None,
                };
                let access_bits = self.common.access.tracker(self.touch).initial_bits();
                vacant.with_access(access_bits).insert(tag, body, time);
                stored = Stored::Created;
            }
        }

        // Update the secondary indexes: of the TTLs of fields and members, of a module's labels, or of idempotent ids.
        if is_expiring_tag(tag) {
            self.note_elements(key);
        } else if may_have_labels {
            self.index_labels(key);
        } else if tag == TAG_STREAM {
            self.note_idempotent_ids(key);
        }
        if let ExpireTime::At(time) = expire_time {
            self.common.note_expire_time(self.index, key.bytes, time);
        }
        self.changed(key.bytes);
        stored
    }

    /// Notes that a write has reused the record of an expired key.
    #[cold]
    fn note_expired_overwritten(&mut self, key: &Key<'_>) {
        self.observers.expired_found(key.bytes);
        self.renew_in_policy(key);
    }

    /// Writes a module value, whether the key exists or not. A small value is packed into the record.
    pub fn put_module(
        &mut self,
        key: &Key<'_>,
        value: Box<dyn ModuleValue>,
        expire_time: ExpireTime,
    ) -> Stored {
        let types = self.common.modules.borrow().types.clone();
        types.with_body(value, |body| self.put(key, TAG_MODULE, body, expire_time))
    }

    /// Like [`Self::put_module`], for a value of the type `of` that the caller has packed as `bytes`.
    pub fn put_packed(
        &mut self,
        key: &Key<'_>,
        of: &ModuleType,
        bytes: &[u8],
        expire_time: ExpireTime,
    ) -> Stored {
        let number = self.common.modules.borrow().types.number(of.name, bytes);
        let parts = [&[number], bytes];
        self.put(key, TAG_MODULE, NewBody::Parts(&parts), expire_time)
    }

    /// Frees `part`, which a command has cut out of a module value. A large part is freed over several event loop
    /// iterations.
    pub fn discard_module(&self, part: Box<dyn ModuleValue>) {
        self.common.discard(Some(Box::new(Value::Module(part))));
    }

    /// Adds the labels of the module value at `key` to the index. Call it after changing labels in place.
    pub fn index_labels(&mut self, key: &Key<'_>) {
        self.labels.add(key, &self.store, &self.hasher);
    }

    /// All keys whose value has the label `name` with `value`, in the order of their bytes. The caller must check
    /// each one: there may be keys that are gone or lack the label, and a key may be repeated.
    pub fn label_candidates<'d>(
        &'d self,
        name: &[u8],
        value: &[u8],
    ) -> impl Iterator<Item = &'d [u8]> + use<'d> {
        self.labels.candidates((name, value), &self.hasher)
    }

    /// Like [`Self::label_candidates`] for any label, in no order.
    pub fn labelled_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.labels.keys()
    }

    /// Removes entries of keys that are gone from the index of labels, in about `steps` steps.
    pub(super) fn sweep_labels(&mut self, steps: u32) {
        self.labels.sweep(steps, &self.store, &self.hasher);
    }

    /// Notes the type of a module value that is about to be stored. Returns whether the value may have labels: a packed
    /// one has none.
    #[cold]
    fn note_module_value(&self, body: &NewBody<'_, Value>) -> bool {
        let mut modules = self.common.modules.borrow_mut();
        modules.note_value(TAG_MODULE, body);
        matches!(body, NewBody::Object(_))
    }

    /// Registers `key` for the active expiry of fields and members. Call it after storing a whole hash or set whose
    /// elements have TTLs.
    #[cold]
    pub(super) fn note_elements(&mut self, key: &Key<'_>) {
        if let Some(mut entry) = self.store.find_mut(key.hash, key.bytes) {
            note_stored(&mut entry);
            if hidden_len(entry.as_ref()) > 0 {
                self.common.has_expired_elements.set(true);
            }
        }
    }

    /// Sets or removes the TTL of a key. Returns false if the key does not exist.
    pub fn set_expire_time(&mut self, key: &Key<'_>, expire_time: Option<u64>) -> bool {
        let Some(mut entry) = self.edit(key) else {
            return false;
        };
        let had_ttl = entry.expire_time().is_some();
        entry.set_expire_time(expire_time);
        if let Some(at) = expire_time {
            if !had_ttl
                && self.evictor.as_ref().is_some_and(Evictor::is_volatile)
                && let Some(entry) = self.store.find(key.hash, key.bytes)
            {
                self.access().clear_policy_hits(&entry);
            }
            self.common.note_expire_time(self.index, key.bytes, at);
        }
        self.changed(key.bytes);
        // No element has changed.
        self.describe_change(key, |_, _| {});
        true
    }

    /// Removes a key. Returns false if the key does not exist.
    pub fn remove(&mut self, key: &Key<'_>) -> bool {
        let now_ms = self.now_ms();
        let Some(entry) = self.store.find_mut(key.hash, key.bytes) else {
            return false;
        };
        let was_expired = has_expired(entry.as_ref(), now_ms);
        let object = entry.remove();
        self.common.discard(object);
        if was_expired {
            // `take_changes` adds the `expired` event.
            self.observers.expired_found(key.bytes);
            self.observers.key_removed(key.bytes);
            return false;
        }
        self.changed(key.bytes);
        self.common.count_deletion();
        true
    }

    /// Removes an empty collection. The removal of its last element was already counted as the change.
    pub fn remove_emptied(&mut self, key: &Key<'_>) {
        let object = self.remove_uncounted(key);
        self.common.discard(object);
        self.observers.note_in_journal(key.bytes, Reason::Write);
    }

    /// Whether the key named `bytes` has expired but is still stored.
    pub(super) fn holds_expired(&self, bytes: &[u8]) -> bool {
        let found = self.stored(bytes);
        found.is_some_and(|entry| has_expired(entry, self.now_ms()))
    }

    /// Removes the key named `bytes` if it is still expired: a write may have replaced it since a lookup found it.
    pub(super) fn remove_expired(&mut self, bytes: &[u8]) {
        if self.holds_expired(bytes) {
            let object = self.remove_uncounted(&Key::new(bytes, &self.hasher));
            self.common.discard_expired(object);
        }
    }

    /// A uniformly random key. `None` only if there are no keys.
    #[must_use]
    pub fn sample(&self, random: u64) -> Option<Entry<'_>> {
        self.store.sample(random)
    }

    /// Performs one step of SCAN; see `Store::scan`. Expired keys are skipped.
    pub fn scan(&self, cursor: u64, visit: &mut (impl FnMut(Entry<'_>) + ?Sized)) -> u64 {
        let now_ms = self.now_ms();
        self.store.scan(cursor, &mut |entry| {
            if is_alive(entry, now_ms) {
                visit(entry);
            }
        })
    }

    /// Visits all keys that have not expired. It is faster than a scan, which reads most buckets several times.
    pub fn each_key(&self, mut visit: impl FnMut(Entry<'_>)) {
        let now_ms = self.now_ms();
        let Ok(()) = self.store.each_in_table_order(&mut |entry| {
            if is_alive(entry, now_ms) {
                visit(entry);
            }
            Ok::<(), Infallible>(())
        });
    }

    /// Makes `conn` watch `key`. Returns whether the key exists, or `None` if `conn` already watches it.
    pub(super) fn watch(&mut self, key: &Key<'_>, conn: ConnId) -> Option<bool> {
        let now_ms = self.now_ms();
        let was_there = self.peek(key).is_some();
        let is_new = self.observers.watch.add(key.bytes, conn, now_ms, was_there);
        self.observers.note_clients();
        debug_assert!(self.observers.has_any(), "changes would not be noted");
        is_new.then_some(was_there)
    }

    /// Ends the watch of `conn` on `key`.
    pub fn unwatch(&mut self, key: &[u8], conn: ConnId) {
        self.observers.watch.remove(key, conn);
        self.observers.note_clients();
    }

    /// The number of watched keys.
    #[must_use]
    pub fn watched_keys(&self) -> usize {
        self.observers.watch.len()
    }

    /// Adds the blocked client `conn` to the queue of `key`. The client with the lowest ticket is served first.
    /// `group` identifies its consumer group, if it has one. Deleting the key also unblocks such a client.
    pub fn wait_for(&mut self, key: &[u8], ticket: u64, conn: ConnId, group: Option<u64>) {
        let waiters = &mut self.observers.waiters;
        waiters.add(key, ticket, conn, group);
        self.observers.note_clients();
    }

    /// Removes the blocked client with this ticket from the queue of `key`.
    pub fn stop_waiting_for(&mut self, key: &[u8], ticket: u64) {
        self.observers.waiters.remove(key, ticket);
        self.observers.note_clients();
    }

    /// The first client blocked on `key` whose ticket (its position in the queue) is at least `from`, with that
    /// ticket.
    #[must_use]
    pub fn next_waiter(&self, key: &[u8], from: u64) -> Option<(u64, ConnId)> {
        self.observers.waiters.next(key, from)
    }

    /// Whether a consumer group waits for `key`.
    #[must_use]
    pub fn has_waiting_group(&self, key: &[u8]) -> bool {
        self.observers.waiters.has_group(key)
    }

    /// The number of consumer groups that wait for `key`; `None` if a client without a group waits too.
    #[must_use]
    pub fn only_waiting_groups(&self, key: &[u8]) -> Option<usize> {
        self.observers.waiters.only_groups(key)
    }

    /// The number of keys that blocked clients wait for.
    #[must_use]
    pub fn blocking_keys(&self) -> usize {
        self.observers.waiters.len()
    }

    /// The number of keys whose deletion would unblock a client.
    #[must_use]
    pub fn keys_watched_for_removal(&self) -> usize {
        self.observers.waiters.watching_removal()
    }

    /// Asserts that the queues of clients and the statistics are consistent.
    pub(super) fn check_state(&self) {
        self.observers.check();
        assert!(
            self.ttl_mean_ms.is_finite() && self.ttl_mean_ms >= 0.0,
            "the average time to live is {}",
            self.ttl_mean_ms
        );
        assert!(
            self.with_ttl() <= self.len(),
            "more keys have a deadline than there are keys"
        );
    }

    /// Asserts that all keys and values are consistent. Skips large databases.
    pub(super) fn check_data(&self) {
        if self.len() <= CHECKED_KEYS_MAX {
            self.store.check();
            self.store.check_inside(expiring::earliest);
            let Ok(()) = self.store.each_in_memory_order(&mut |entry| {
                value::check(entry);
                Ok::<(), Infallible>(())
            });
        }
    }

    /// Returns the numbers of keyspace hits and misses, and resets them.
    pub fn take_lookups(&mut self) -> (u64, u64) {
        (self.hits.take(), self.misses.take())
    }

    /// Swaps the contents with those of `other` (SWAPDB), and signals clients that watch a key that exists in
    /// either.
    pub(super) fn swap_contents(&mut self, other: &mut Self) {
        debug_assert!(
            Rc::ptr_eq(&self.common, &other.common),
            "changes would go to another keyspace"
        );
        let has_changed = |name: &[u8]| self.has_alive(name) || other.has_alive(name);
        self.observers.keys_changed(&has_changed);
        other.observers.keys_changed(&has_changed);
        self.observers.all_replaced();
        other.observers.all_replaced();
        self.store.set_change_hook(None);
        other.store.set_change_hook(None);
        std::mem::swap(&mut self.store, &mut other.store);
        std::mem::swap(&mut self.hasher, &mut other.hasher);
        std::mem::swap(&mut self.ttl_mean_ms, &mut other.ttl_mean_ms);
        std::mem::swap(&mut self.evictor, &mut other.evictor);
        std::mem::swap(&mut self.touch, &mut other.touch);
        std::mem::swap(&mut self.labels, &mut other.labels);
        std::mem::swap(&mut self.idempotent_streams, &mut other.idempotent_streams);
    }

    /// Whether the index of labels has entries. They can outlive their keys.
    pub(super) fn has_labels(&self) -> bool {
        !self.labels.is_empty()
    }

    /// Empties the index of labels, before [`Self::take_contents`]. Returns the former one.
    pub(super) fn take_labels(&mut self) -> LabelIndex {
        std::mem::take(&mut self.labels)
    }

    /// Empties the database, and signals the change to clients that watch its keys. Returns the store with the former
    /// keys, if there were any.
    pub(super) fn take_contents(&mut self, pages: Rc<dyn PageSource>) -> Option<Store<Value>> {
        self.observers.all_replaced();
        if self.store.is_empty() {
            return None;
        }
        self.observers.keys_changed(&|name| self.has_alive(name));
        self.ttl_mean_ms = 0.0;
        let empty = new_store(pages, &self.hasher, &self.common);
        Some(std::mem::replace(&mut self.store, empty))
    }
}
