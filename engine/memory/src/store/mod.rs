//! The records of one database: a hash table, and the parts that must learn of its changes.
//!
//! The store joins the [`Table`] with the indexes (`expire_times`, `inner_expire_times`, `groups`), with `large_objects` and with
//! `capture`. Each of these parts has its own state and sees only the table. The store tells them of each insertion, change and removal.
//! Units: bytes; expire times in unix milliseconds.

mod change;
mod cold;
mod entry;
mod indexes;

use std::any::Any;
use std::cell::Cell;
use std::fmt;
use std::mem::ManuallyDrop;
use std::ops::Deref;
use std::ptr::NonNull;
use std::rc::Rc;

use crate::capture::{Capture, Captures, ChangeHook};
use crate::compressed::COMPRESSED_TAG;
use crate::entry_ref::EntryRef;
use crate::expire_times::ExpireTimes;
use crate::groups::Groups;
use crate::hash::Probe;
use crate::inner_expire_times::InnerExpireTimes;
use crate::large_objects::{LargeObjects, Weigh};
use crate::mover::Mover;
use crate::pages::PageSource;
use crate::radix_queue::Locator;
use crate::record::NewBody;
use crate::segment::{Segment, SlotPos};
use crate::table::{Among, NewKeys, ObjectWalk, Position, Table};
use crate::templates::{Templates, template_in};
pub use change::{Lookup, VacantEntry};
pub use entry::EntryMut;
pub use indexes::{Draw, Due, DueInside};

/// The records of one database. The methods that only read, such as [`Table::find`], are those of its [`Table`].
pub struct Store<T> {
    table: Table<T>,
    expire_times: ExpireTimes,
    inner_expire_times: InnerExpireTimes,
    /// The index of keys by group, such as their hash slot in a cluster; `None` unless it was enabled.
    groups: Option<Groups>,
    large_objects: LargeObjects<T>,
    captures: Captures<T>,
}

impl<T> Deref for Store<T> {
    type Target = Table<T>;

    #[inline]
    fn deref(&self) -> &Table<T> {
        &self.table
    }
}

impl<T> Store<T> {
    /// An empty store, which will take its memory from `pages`.
    pub fn new(pages: Rc<dyn PageSource>) -> Self {
        Self {
            table: Table::new(pages),
            expire_times: ExpireTimes::default(),
            inner_expire_times: InnerExpireTimes::default(),
            groups: None,
            large_objects: LargeObjects::new(|_| 0),
            captures: Captures::new(),
        }
    }

    /// Sets the clock that [`EntryRef::now_ms`] reads. Without a clock, that method returns 0.
    pub fn set_clock(&mut self, clock: Rc<Cell<u64>>) {
        self.table.slab.clock = clock;
    }

    /// Sets the flag that says whether a forked child shares the memory. While it does, the store postpones work that would
    /// write to records which do not change.
    pub fn set_forked_flag(&mut self, is_forked: Rc<Cell<bool>>) {
        self.table.slab.is_forked = is_forked;
    }

    /// Sets the data that [`EntryRef::context`] returns for all entries.
    pub fn set_context(&mut self, context: Rc<dyn Any>) {
        self.table.slab.context = context;
    }

    /// Sets the data that [`EntryRef::dictionaries`] returns for all entries.
    pub fn set_dictionaries(&mut self, dictionaries: Rc<dyn Any>) {
        self.table.slab.dictionaries = dictionaries;
    }

    /// Says which objects [`Self::large_object_bytes`] counts. Call it while the store is empty.
    pub fn weigh_objects_by(&mut self, weigh: Weigh<T>) {
        self.large_objects = LargeObjects::new(weigh);
    }

    /// The bytes of all large objects. Cost: O(1).
    pub fn large_object_bytes(&mut self) -> usize {
        if self.is_empty() {
            return 0;
        }
        self.large_objects.total(&self.table)
    }

    /// The lists of names that the records share.
    pub fn templates(&self) -> &Templates {
        &self.table.slab.templates
    }

    /// The templates, to find one for a record that is about to be stored.
    #[inline]
    pub fn templates_mut(&mut self) -> &mut Templates {
        &mut self.table.slab.templates
    }

    /// Bytes in use: slab pages, segments and the indexes. Without the blocks of large records,
    /// which come from the global allocator.
    pub fn memory(&self) -> usize {
        let indexes = self.expire_times_memory() + self.groups_memory();
        self.table.slab.page_bytes() + self.table_memory() + indexes
    }

    /// All memory that the store has allocated, used or not, in bytes. Boxed objects do not count. Cost: O(1).
    pub fn total_memory(&self) -> usize {
        let indexes = self.expire_times_memory() + self.groups_memory();
        let cells = self.table.chunk_bytes() + self.table.heap_cell_bytes();
        cells + self.table.slab.large().1 + indexes + self.templates().memory()
    }

    /// Looks up `key`, whose hash is `hash`, to change it.
    #[inline]
    pub fn find_mut(&mut self, hash: u64, key: &[u8]) -> Option<EntryMut<'_, T>> {
        let probe = Probe::new(hash);
        let (segment, pos) = self.table.search(probe, key)?;
        if self.captures.is_active() {
            self.before_edit(hash, key);
        }
        // SAFETY: the search just found the item there.
        Some(unsafe { EntryMut::new(self, segment, pos) })
    }

    /// Looks up `key`, whose hash is `hash`, to change or to insert it.
    #[inline(always)]
    pub fn entry<'a>(&'a mut self, hash: u64, key: &'a [u8]) -> Lookup<'a, T> {
        let probe = Probe::new(hash);
        let Some((segment, pos)) = self.table.search(probe, key) else {
            return Lookup::Vacant(VacantEntry::new(self, probe, key));
        };
        if self.captures.is_active() {
            self.before_edit(hash, key);
        }
        // SAFETY: the search just found the item there.
        Lookup::Occupied(unsafe { EntryMut::new(self, segment, pos) })
    }

    /// Inserts `key`, which must not exist yet, with the low four bits of `tag`.
    #[inline]
    pub fn insert_new(
        &mut self,
        hash: u64,
        key: &[u8],
        tag: u8,
        body: NewBody<'_, T>,
        expire_time: Option<u64>,
    ) {
        debug_assert!(self.find(hash, key).is_none(), "the key must not exist");
        self.insert(Probe::new(hash), key, tag, body, expire_time);
    }

    /// Inserts a key that does not exist yet.
    #[inline]
    fn insert(
        &mut self,
        probe: Probe,
        key: &[u8],
        tag: u8,
        body: NewBody<'_, T>,
        expire_time: Option<u64>,
    ) -> Position {
        self.captures.before_change(&self.table, probe);
        if matches!(body, NewBody::Object(_)) {
            self.large_objects.note(&self.table, probe.locator());
        }
        let word = expire_time.map(|expire_time| self.expire_times.word(expire_time));
        if tag >= COMPRESSED_TAG {
            self.count_body(0, tag, &body);
            self.templates_mut().count(None, template_in(tag, &body));
        }
        let position = self.table.insert(probe, key, tag, body, word);

        if let Some(groups) = &mut self.groups {
            groups.insert(probe, key);
        }
        if expire_time.is_some() {
            self.expire_times
                .note_change(&mut self.table, probe.locator(), None, expire_time);
        }
        position
    }

    /// Updates the counts by tag for a record that gets `tag` and `body`. `old_tag` is 0 for a new record.
    #[inline]
    fn count_body(&mut self, old_tag: u8, tag: u8, body: &NewBody<'_, T>) {
        self.inner_expire_times.count(old_tag, tag);
        if let (COMPRESSED_TAG, NewBody::Bytes(bytes)) = (tag, body) {
            self.table.compressed.count_body(bytes);
        }
    }

    /// Passes the record of `key` to the capture and the hook before it changes.
    #[cold]
    fn before_edit(&self, hash: u64, key: &[u8]) {
        if let Some(entry) = self.table.find(hash, key) {
            self.captures
                .before_edit(&self.table, Probe::new(hash), entry);
        }
    }

    /// Like [`Self::before_edit`], for the record at `pos`.
    #[inline]
    fn before_change_at(&self, segment: &Segment, pos: SlotPos) {
        if self.captures.is_active() {
            let probe = Probe::of_locator(segment.locator(pos));
            let entry = self.table.entry_ref(segment, pos);
            self.captures.before_edit(&self.table, probe, entry);
        }
    }

    /// Sets the function that sees each record before it is opened for a change, or removed. It does not see records
    /// that become cold or hot, nor those that [`Self::drain`] frees.
    pub fn set_change_hook(&mut self, hook: Option<ChangeHook<T>>) {
        self.captures.set_hook(hook);
    }

    /// Removes the entry at `pos`, and returns its object. If a capture is running, it must already have the
    /// entry.
    ///
    /// # Safety
    ///
    /// `segment` is in the directory, and there is an item at `pos`. The segment may be freed by this call.
    #[inline]
    unsafe fn remove_at(&mut self, segment: NonNull<Segment>, pos: SlotPos) -> Option<Box<T>> {
        // SAFETY: by the caller's promise; the reference is not used after the slot is removed.
        let found = unsafe { segment.as_ref() };
        let locator = found.locator(pos);
        if let Some(groups) = &mut self.groups {
            groups.remove(&self.table, found, pos);
        }
        self.table.note_removal(found.slot(pos).id(), locator);
        let freed = self.table.free_record(found.slot(pos).id());
        self.expire_times.forget(freed.had_ttl);
        self.inner_expire_times.count(freed.tag, 0);
        let before_merge =
            |table: &Table<T>, merged: &Segment| self.captures.before_merge(table, merged);
        // SAFETY: by the caller's promise; the record was just freed.
        unsafe { self.table.remove_slot(segment, pos, before_merge) }
        self.table.requeue_at(locator);
        self.expire_times.limit_outdated(&mut self.table);
        if freed.object.is_some() {
            self.large_objects.note(&self.table, locator);
        }
        freed.object
    }

    /// Removes the entry at a position that was just found, after calling `seen` with it.
    fn visit_and_remove(
        &mut self,
        (segment, pos): Position,
        seen: &mut dyn FnMut(EntryRef<'_, T>),
    ) -> Option<Box<T>> {
        // SAFETY: the directory named this segment, and nothing has changed since.
        let found = unsafe { segment.as_ref() };
        self.before_change_at(found, pos);
        seen(self.table.entry_ref(found, pos));
        // SAFETY: as above; a capture only reads records.
        unsafe { self.remove_at(segment, pos) }
    }

    /// The locator of the key with this hash.
    pub fn locator(hash: u64) -> Locator {
        Probe::new(hash).locator()
    }

    /// Removes the entry that [`Table::find_at`] returns, after calling `seen` with it. Returns `None` if
    /// there is no entry, else the object of the entry, if it had one.
    pub fn evict_at(
        &mut self,
        locator: Locator,
        among: Among,
        seen: &mut dyn FnMut(EntryRef<'_, T>),
    ) -> Option<Option<Box<T>>> {
        let (segment, pos) = self.table.find_pos(locator, among)?;
        let object = self.visit_and_remove((NonNull::from(segment), pos), seen);
        self.expire_times.drop_sample_if_outdated(&self.table);
        Some(object)
    }

    /// Configures the store for an eviction policy: `wanted` enables the 16-bit mark of each entry, and `new_keys`
    /// says which new entries are queued. [`Self::update_marks`] then adds or removes the marks step by step.
    pub fn set_marks(&mut self, wanted: bool, new_keys: NewKeys) {
        self.table.set_marks(wanted, new_keys);
    }

    /// Continues to add or remove eviction marks, segment by segment, for about `steps` entries, and calls `visit`
    /// for these entries. Over all calls, it visits every entry that has existed since the first call. Returns
    /// whether all segments are done.
    pub fn update_marks(
        &mut self,
        steps: &mut u32,
        visit: &mut dyn FnMut(Locator, EntryRef<'_, T>),
    ) -> bool {
        self.table.update_marks(steps, visit)
    }

    /// Until the next [`Self::set_marks`], also queues each entry that departs: it was of the kind that is queued as new,
    /// and is removed, loses its expire time, or stops being movable.
    pub fn queue_departures(&mut self) {
        self.table.queue_departures();
    }

    /// Takes the oldest locator from the queue of departures. Take all of them before any new entry: a key that was
    /// removed and inserted again is in both queues.
    #[inline]
    pub fn take_departure(&mut self) -> Option<Locator> {
        self.table.take_departure()
    }

    /// Queues the entry at `locator` as if it had been removed and inserted again.
    pub fn renew_at(&mut self, locator: Locator) {
        self.table.renew_at(locator);
    }

    /// Takes the oldest locator from the queue of new entries. Its entry may have been removed from the store
    /// meanwhile.
    pub fn take_new_key(&mut self) -> Option<Locator> {
        self.table.take_new_key()
    }

    /// Begins to capture the records as they are now; `to` receives them. Ends any unfinished capture.
    pub fn begin_capture(&mut self, to: Rc<dyn Capture<T>>) {
        self.captures.begin(&self.table, to);
    }

    /// Passes the record of the key with `hash` to the running capture now, unless that has it already.
    pub fn capture_now(&self, hash: u64) {
        self.captures.before_change(&self.table, Probe::new(hash));
    }

    /// Whether a change of `key`, whose hash is `hash`, should wait: its record is huge, and the running capture does not have
    /// all of it yet. The record is *awaited* then, and the capture takes it before the others.
    #[inline]
    pub fn await_capture(&self, hash: u64, key: &[u8]) -> bool {
        if !self.is_capturing() || self.objects() == 0 {
            return false;
        }
        let (table, probe) = (&self.table, Probe::new(hash));
        self.find(hash, key)
            .is_some_and(|entry| self.captures.await_if_huge(table, probe, entry))
    }

    /// The record of `key`, whose hash is `hash`, if the running capture does not have all of it yet.
    #[inline]
    pub fn uncaptured(&self, hash: u64, key: &[u8]) -> Option<EntryRef<'_, T>> {
        if !self.captures.needs(&self.table, Probe::new(hash)) {
            return None;
        }
        self.find(hash, key)
    }

    /// Like [`Self::await_capture`], for an [uncaptured](Self::uncaptured) record that need not be huge.
    pub fn await_uncaptured(&self, hash: u64) -> bool {
        self.captures.await_any(&self.table, Probe::new(hash))
    }

    /// The number of records that [`Self::await_capture`] has asked for, and that are not captured yet.
    #[must_use]
    pub fn awaited_records(&self) -> usize {
        self.captures.awaited()
    }

    /// Like [`Self::capture_some`], but passes only the record that is partly captured, and the awaited ones. Returns whether
    /// some of them remain.
    pub fn capture_urgent(&self, goes_on: &mut dyn FnMut() -> bool) -> bool {
        self.captures.capture_urgent(&self.table, goes_on)
    }

    /// Whether a running capture still has records to pass to its receiver.
    #[inline]
    pub fn is_capturing(&self) -> bool {
        self.captures.is_running()
    }

    /// Whether the running capture has passed only part of a long record. Until that record is complete, its
    /// receiver must not get a part of another record.
    pub fn is_capturing_record(&self) -> bool {
        self.captures.has_begun_record()
    }

    /// About the bytes of memory with which the running capture keeps track of its records.
    #[must_use]
    pub fn capture_memory(&self) -> usize {
        self.captures.memory()
    }

    /// Ends the capture, whether it is complete or not.
    pub fn end_capture(&mut self) {
        self.captures.end();
    }

    /// Passes the next records to the receiver of the capture, as long as `goes_on` returns true. Each step is one
    /// home bucket or one part of a long record. The capture ends after the last record.
    pub fn capture_some(&mut self, goes_on: &mut dyn FnMut() -> bool) {
        self.captures.capture_some(&self.table, goes_on);
    }

    /// Continues or begins a compaction pass, does about `steps` steps of work, and subtracts them from `steps`.
    /// Returns the number of moved records. Call it until [`Table::is_compacting`] is false.
    pub fn compact(&mut self, steps: &mut u32) -> usize {
        self.table.compact(steps)
    }

    /// Continues `walk` for about `steps` steps, and subtracts them. `show` shows the heap blocks of an object to the
    /// mover. That is no change, so a capture does not learn of it. Returns the number of moved blocks.
    pub fn move_objects(
        &mut self,
        walk: &mut ObjectWalk,
        steps: &mut u32,
        show: fn(&mut T, &mut Mover),
    ) -> usize {
        if !walk.has_passed_indexes {
            walk.has_passed_indexes = walk.mover.run(steps, |mover| {
                self.expire_times.queues.defragment(mover);
                self.inner_expire_times.queues.defragment(mover);
                if let Some(groups) = &mut self.groups {
                    groups.defragment(mover);
                }
            });
            return walk.mover.take_moved();
        }
        self.table.move_objects(walk, steps, show)
    }

    /// Prepares an empty store for `keys` keys, so that it need not grow while it is filled. Does nothing if
    /// the store has keys already.
    ///
    /// `keys`: limited to 2^27, so that a wrong number in a file cannot use up the memory.
    pub fn reserve(&mut self, keys: usize) {
        self.table.reserve(keys);
    }

    /// Like [`Table::each_in_memory_order`], and empties the store: it discards the table at once, and the memory of
    /// records after their visit. The store is empty even if `visit` fails. Objects and the blocks of large records
    /// are leaked.
    ///
    /// For a forked child process only: when the parent writes to a page that the child has discarded, the
    /// kernel need not copy it. To free a store, use [`Self::drain`].
    ///
    /// # Errors
    /// The first error of `visit`.
    pub fn drain_in_memory_order<E>(
        &mut self,
        visit: &mut dyn FnMut(EntryRef<'_, T>) -> Result<(), E>,
    ) -> Result<(), E> {
        let empty = Self::new(self.table.page_source());
        // If `visit` panics, the rest is leaked: dropping the store would free memory that is already
        // discarded.
        let mut old = ManuallyDrop::new(std::mem::replace(self, empty));
        // SAFETY: the old store is neither used again nor dropped.
        unsafe { old.table.discard_in_memory_order(visit) }
    }

    /// Frees up to `budget` records, and subtracts their number from `budget`. Gives their objects to `discard`.
    /// When no record with an object or its own heap block is left, frees all the rest at once.
    ///
    /// This frees a large store in slices: call it until the store is empty.
    pub fn drain(&mut self, budget: &mut u32, discard: &mut dyn FnMut(Box<T>)) {
        debug_assert!(!self.is_capturing(), "a capture would miss these records");

        self.large_objects.clear();

        // Free the indexes first. Each `drain` returns false if the budget ends before it is done.
        if !self.expire_times.queues.drain(budget) {
            return;
        }
        if !self.inner_expire_times.queues.drain(budget) {
            return;
        }
        if let Some(groups) = &mut self.groups
            && !groups.drain(budget)
        {
            return;
        }

        let is_empty = self.table.drain(budget, |freed| {
            self.expire_times.forget(freed.had_ttl);
            // The new tag 0 stands for an entry that no longer exists.
            self.inner_expire_times.count(freed.tag, 0);
            if let Some(object) = freed.object {
                discard(object);
            }
        });
        if is_empty {
            self.expire_times = ExpireTimes::default();
            self.inner_expire_times = InnerExpireTimes::default();
        }
    }

    /// Turns the store into garbage that any thread can free by dropping it. Cost: a few steps for each chunk of memory;
    /// no record is read.
    ///
    /// # Panics
    /// If a record has a handle or a capture is running: the owner would not learn of these records. Use [`Self::drain`] then.
    pub fn into_garbage(mut self) -> Box<dyn Send>
    where
        T: Send + 'static,
    {
        assert_eq!(self.handles(), 0, "handles would never be dropped");
        assert!(!self.is_capturing(), "a capture would miss these records");

        let indexes = (
            std::mem::take(&mut self.expire_times),
            std::mem::take(&mut self.inner_expire_times),
            self.groups.take(),
            std::mem::take(self.templates_mut()),
        );
        Box::new((self.table.detach(), indexes))
    }

    /// Asserts all invariants except that keys are unique. Cost: a pass over all entries.
    ///
    /// # Panics
    /// When an invariant is broken.
    pub fn check(&self) {
        self.table.check();
        self.expire_times.check(&self.table);
        if let Some(groups) = &self.groups {
            groups.check(&self.table);
        }
    }
}

impl<T> Drop for Store<T> {
    fn drop(&mut self) {
        self.end_capture();
        self.drain(&mut u32::MAX.clone(), &mut drop);
        while !self.is_empty() {
            self.drain(&mut u32::MAX.clone(), &mut drop);
        }
    }
}

impl<T> fmt::Debug for Store<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("table", &self.table)
            .field("deadlines", &self.expire_times)
            .finish_non_exhaustive()
    }
}
