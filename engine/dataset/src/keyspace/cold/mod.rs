//! Tiering: values that do not fit into memory are kept in a [`ColdStore`], and their keys stay in the table.
//!
//! To *spill* a value is to move it to the store, which makes it *cold*. To *fetch* it is to make it *hot* again. A
//! fetched value keeps its *copy* in the store until it changes, so spilling it again writes nothing.
//! Shape: [`Tier`] owns the store. `spill` and `fetch` change the records, `snapshot` shows the cold values to a
//! snapshot, `retained` counts those that only a snapshot needs, and `bytes` is the form of a value in the store. A large collection moves in
//! `pages` instead, and a snapshot writes a `frozen` copy of it. A `checkpoint` saves handles instead of values, and the
//! `directory` of a paged one. `write_back` precedes it, and `claims` gives the handles back to their keys. Commands go through many
//! pages in `slices`, compute from them in `external` operations, and a `batch` reads values ahead. `strings` decides which strings
//! are split into pages. `frozen_bytes` and `samples` feed streamed replies, and `damage` finds the key of an unreadable value.
//! `erasure` removes what is left of deleted values.
//! Not here: when values are spilled, and which requests wait (`core::tiering`).
//!
//! Invariants (decision 0027):
//! - Spilling and fetching are not changes: no client, AOF or replica learns of them.
//! - Nothing reads the body of a cold record: callers fetch it first, or use [`Tier::with_value`].
//! - A large collection, or a long string that commands use in parts, stays hot and moves individual *pages* to the
//!   store instead (decision 0027). Each type has a `pages.rs` (for strings, `paged.rs`) next to its data structure.
//!   Each command family also has a `pages.rs`, which works out the pages that its commands need.
//! - A value that has labels or links to other keys is never spilled as a whole, only in pages. Its labels and links
//!   are therefore always in memory.
//! - A value stays in the store as long as a record holds its handle, a read is in flight, or a snapshot is running.
//!   Values that are retained only for a snapshot never cause an eviction.

mod batch;
mod bytes;
mod checkpoint;
mod claims;
mod damage;
mod directory;
mod erasure;
mod expired_elements;
pub mod external;
mod fetch;
mod frozen;
mod frozen_bytes;
mod list_search;
mod loading;
mod pages;
mod retained;
mod samples;
mod slices;
mod snapshot;
mod spill;
mod strings;
mod write_back;

pub use batch::ReadBatch;
pub use checkpoint::{
    CheckpointField, CheckpointLoad, CheckpointWriter, IndexReader, LoadedKeys, PagedKeyWriter,
};
pub use claims::Loss;
pub use damage::{DamageSearch, KeyNames};
pub use directory::pages_of_paged_key;
pub use erasure::{Erased, Erasure};
pub use fetch::Share;
pub use frozen::FrozenValue;
pub use frozen_bytes::FrozenBytes;
pub use list_search::{ListMatch, ListQuery, ListSearch};
pub use loading::{ColdKeyError, HandleSet, handles_of_cold_keys};
pub(crate) use pages::PageSpill;
pub use pages::{PageFetch, ReadMode, has_few_pages, has_more_pages, page_in_if_few, paged_value};
pub use samples::{DistinctSample, RepeatingSample};
pub(crate) use slices::PAGES_AHEAD_MAX;
pub use slices::{ElementSource, FrozenElements, Pause, Slices};
pub use snapshot::ColdSnapshot;
pub use spill::Spilled;
pub(super) use spill::may_spill;
pub use strings::{Built, FrozenString, FrozenStrings, Loaded, StringBuilder, UnreadableString};
pub use write_back::WriteBack;

use self::bytes::Decoded;
use super::{Entry, Keyspace};
use crate::value::ElementHasher;
use crate::value::Value;
use crate::value::restore::Limits;
use dovetail_base::Micros;
use dovetail_base::map::{Map, map};
use dovetail_config::Config;
use dovetail_memory::{Dropped, HeapPages, Lookup, Store, heap_bytes};
use dovetail_seam::cold::{ColdError, ColdResult, ColdSizes, ColdStore, Handle};
use dovetail_seam::counters::Counters;
use fetch::{Read, ReadQueue};
use pages::Paging;
use retained::Retained;
use std::cell::{Cell, RefCell, RefMut};
use std::rc::{Rc, Weak};

/// At most this many dropped values are removed from the store in one event loop iteration.
const REMOVALS_PER_ITERATION: usize = 4096;
/// A buffer keeps at most this many bytes between two uses.
const BUFFER_BYTES_KEPT: usize = 64 << 10;
/// Why a process that was forked for SCRIPT DEBUG reads no cold values.
const NO_READS_IN_CHILD: &str = "a forked debugging session has only the values that were in memory when it began. \
                                 Pass the key to the script in KEYS, or use SCRIPT DEBUG SYNC";

/// The counters of tiering.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TierStats {
    /// Values and pages that were written to the store.
    pub written: u64,
    /// The bytes of these values.
    pub written_bytes: u64,
    /// How many of them were deltas of pages.
    pub deltas: u64,
    /// Values that were spilled without a write, because the store still had their copy.
    pub unchanged: u64,
    /// Values that were made hot.
    pub fetched: u64,
    /// Reads for which all clients had to wait.
    pub blocking_reads: u64,
    /// Reads that have failed.
    pub read_errors: u64,
    /// Values that were removed from the store.
    pub removed: u64,
    /// The steps of all searches for values to spill.
    pub search_steps: u64,
}

/// The store for cold values, and the state that all databases share about it.
pub struct Tier {
    store: RefCell<Box<dyn ColdStore>>,
    /// `tiered-min-value-size`.
    min_bytes: usize,
    /// The handles that records have lost. Their values are still in the store.
    dropped: Dropped,
    /// `maxmemory` and `tiered-max-disk`.
    maxmemory: Cell<u64>,
    max_disk: Cell<u64>,
    retained: Cell<Retained>,
    /// The reads that have begun and have not been taken.
    reads: RefCell<Map<Handle, Read>>,
    read_queue: RefCell<ReadQueue>,
    paging: RefCell<Paging>,
    batch_cache: RefCell<Weak<RefCell<batch::BatchCache>>>,
    /// The memory that all [`Slices`] count.
    slices_memory: Cell<usize>,
    has_split_strings: Cell<bool>,
    /// Set while a [`ColdSnapshot`] scans the store.
    is_scanning: Cell<bool>,
    /// Set while a [`CheckpointWriter`] exists.
    is_checkpointing: Cell<bool>,
    /// Set in a process that was forked for SCRIPT DEBUG; see [`Self::become_debug_child`].
    is_debug_child: Cell<bool>,
    /// Set if the last attempt to spill has failed, so that fetched values are noted in `fetched_while_stuck`.
    is_stuck: Cell<bool>,
    /// The values that were fetched while no other value could be spilled. They still have their copy in the store, so
    /// they can be spilled again even if the store refuses writes.
    fetched_while_stuck: RefCell<spill::FetchedValues>,
    /// How many steps the policy has searched without finding a value that can be spilled. Each value that it finds
    /// lowers the number by the steps of one search.
    wasted_steps: Cell<usize>,
    /// Set while `wasted_steps` is at its limit. The policy then gets fewer steps, and a scan of the table finds values.
    has_given_up: Cell<bool>,
    /// The hashes of keys whose values must not be spilled; see [`Self::pin`].
    pins: RefCell<Vec<u64>>,
    /// The rules for decoding values.
    limits: RefCell<Limits>,
    /// Holds the one record that [`Self::with_value`] shows.
    scratch: RefCell<Store<Value>>,
    /// The time by which the record in `scratch` hides expired elements.
    scratch_clock: Rc<Cell<u64>>,
    buffer: Cell<Vec<u8>>,
    stats: RefCell<TierStats>,
    /// The counters of the store at the last [`Self::reset_stats`].
    sizes_at_reset: Cell<ColdSizes>,
}

impl std::fmt::Debug for Tier {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut out = out.debug_struct("Tier");
        out.field("store", &self.store).finish_non_exhaustive()
    }
}

impl Tier {
    /// Gives `keyspace` a store for values of at least `min_bytes`. The keyspace must be empty, and have its module
    /// types. `limits` are those of [`Keyspace::limits`].
    pub fn attach(
        keyspace: &mut Keyspace,
        store: Box<dyn ColdStore>,
        min_bytes: usize,
        limits: Limits,
    ) {
        let scratch_clock = Rc::default();
        let mut scratch = new_scratch(&limits, Rc::clone(&scratch_clock));
        keyspace.common.compression.prepare(&mut scratch);
        let tier = Rc::new(Self {
            store: RefCell::new(store),
            min_bytes,
            dropped: Dropped::default(),
            maxmemory: Cell::default(),
            max_disk: Cell::default(),
            retained: Cell::default(),
            reads: RefCell::new(map(0)),
            read_queue: RefCell::default(),
            paging: RefCell::new(Paging::new()),
            batch_cache: RefCell::default(),
            slices_memory: Cell::default(),
            has_split_strings: Cell::default(),
            is_scanning: Cell::default(),
            is_checkpointing: Cell::default(),
            is_debug_child: Cell::default(),
            is_stuck: Cell::default(),
            fetched_while_stuck: RefCell::default(),
            wasted_steps: Cell::default(),
            has_given_up: Cell::default(),
            pins: RefCell::default(),
            limits: RefCell::new(bytes::keeping_large(limits)),
            scratch: RefCell::new(scratch),
            scratch_clock,
            buffer: Cell::default(),
            stats: RefCell::default(),
            sizes_at_reset: Cell::default(),
        });

        for db in &mut keyspace.dbs {
            tier.prepare(db.store_mut());
        }
        keyspace.tier = Some(Rc::clone(&tier));
        *keyspace.common.tier.borrow_mut() = Some(tier);
    }

    /// Lets the records of a new, empty database become cold.
    pub(super) fn prepare(&self, store: &mut Store<Value>) {
        store.allow_cold(self.min_bytes, Rc::clone(&self.dropped));
    }

    /// Applies the configuration: the rules for encodings, `maxmemory` and `tiered-max-disk`.
    pub(super) fn configure(&self, limits: Limits, config: &Config) {
        *self.limits.borrow_mut() = bytes::keeping_large(limits);
        self.maxmemory.set(config.memory.maxmemory.bytes);
        self.max_disk.set(config.tiered.max_disk);
        self.paging.borrow_mut().configure(&config.tiered);
        self.apply_limit();
    }

    /// Sets the hasher of the collections that are read back from the store.
    pub(super) fn set_hasher(&self, hasher: &ElementHasher) {
        self.limits.borrow_mut().set_hasher(hasher);
    }

    /// The store, for the calls that concern no single value. It must not be kept across another call of the tier.
    pub fn store(&self) -> RefMut<'_, Box<dyn ColdStore>> {
        self.store.borrow_mut()
    }

    /// The counters.
    pub fn stats(&self) -> TierStats {
        *self.stats.borrow()
    }

    /// The bytes that the store has written since [`Self::reset_stats`], and how many of them it has copied to reclaim
    /// space.
    pub fn disk_traffic(&self) -> (u64, u64) {
        let now = self.sizes();
        let before = self.sizes_at_reset.get();
        (
            now.written_bytes.saturating_sub(before.written_bytes),
            now.copied_bytes.saturating_sub(before.copied_bytes),
        )
    }

    /// Resets what CONFIG RESETSTAT resets.
    pub fn reset_stats(&self) {
        self.stats.take();
        self.sizes_at_reset.set(self.sizes());
    }

    /// Collects the counters of the store.
    pub fn report_counters(&self, counters: &mut Counters) {
        self.store.borrow().report_counters(counters);
    }

    /// The sizes of the store.
    pub fn sizes(&self) -> ColdSizes {
        self.store.borrow().sizes()
    }

    /// About the bytes that the value with `handle` has when it is read. It may take fewer in the store.
    pub fn value_bytes(&self, handle: Handle) -> u64 {
        self.store.borrow().raw_bytes(handle)
    }

    /// The bytes in the buffers of the store and of the tier, which do not count towards `maxmemory`.
    pub fn buffer_memory(&self) -> usize {
        let scratch = self
            .scratch
            .try_borrow()
            .map_or(0, |scratch| scratch.total_memory());
        let pages = self.paging.borrow().buffer_memory() + self.slices_memory.get();
        let batches = self
            .batch_cache()
            .map_or(0, |cache| cache.borrow().memory());

        let buffer = self.buffer.take();
        let blocking_reads = heap_bytes(buffer.capacity());
        self.buffer.set(buffer);
        self.store.borrow().buffer_memory() + scratch + pages + batches + blocking_reads
    }

    /// Whether a snapshot scans the store. Removed values free no space in it until then.
    pub(super) fn is_scanning(&self) -> bool {
        self.is_scanning.get()
    }

    /// Marks this process as a child that was forked for SCRIPT DEBUG. It neither spills nor reads values: the store's
    /// files and threads belong to the parent, which goes on changing them.
    pub fn become_debug_child(&self) {
        self.is_debug_child.set(true);
    }

    /// Keeps the values of keys with this hash hot until [`Self::unpin`]. For work that reads a value over several
    /// event loop iterations: a value that is spilled and fetched is equal, but its elements may be in another order.
    pub fn pin(&self, hash: u64) {
        self.pins.borrow_mut().push(hash);
    }

    /// Whether the values of keys with this hash must stay in memory.
    pub fn is_pinned(&self, hash: u64) -> bool {
        self.pins.borrow().contains(&hash) || self.paging.borrow().is_gathering(hash)
    }

    /// Undoes one call of [`Self::pin`].
    pub fn unpin(&self, hash: u64) {
        let mut pins = self.pins.borrow_mut();
        if let Some(index) = pins.iter().position(|pinned| *pinned == hash) {
            pins.swap_remove(index);
        }
    }

    /// Removes dropped values from the store, and lets the store do its periodic work. Returns when
    /// it is due again.
    pub fn tick(&self, now: Micros) -> Micros {
        let has_more = self.remove_dropped(REMOVALS_PER_ITERATION);
        let due = self.store().tick(now);
        let due = due.min(self.paging.borrow_mut().tick(now));
        if has_more { now } else { due }
    }

    /// Removes up to `limit` values that no record needs from the store, or retains them while a
    /// snapshot runs. Returns whether more are left.
    fn remove_dropped(&self, limit: usize) -> bool {
        let dropped = &self.dropped;
        let has_more_pages = self
            .paging
            .borrow_mut()
            .take_released(&mut dropped.borrow_mut(), limit);
        self.remove_listed(limit) || has_more_pages
    }

    /// Removes up to `limit` values from the store whose handles are in `dropped`, because no
    /// record has them any longer. Returns whether more are left. A value that is being read is
    /// removed after that read.
    fn remove_listed(&self, limit: usize) -> bool {
        // While a snapshot scans the store, the values stay there and are only counted.
        if self.is_scanning() {
            return self.retain_dropped(limit);
        }
        let dropped = &mut *self.dropped.borrow_mut();
        if dropped.is_empty() {
            return false;
        }

        let mut reads = self.reads.borrow_mut();
        let mut store = self.store();
        let kept = dropped.len().saturating_sub(limit);
        self.stats.borrow_mut().removed += (dropped.len() - kept) as u64;
        for handle in dropped.drain(kept..).map(Handle) {
            match reads.get_mut(&handle) {
                Some(read) => read.is_dropped = true,
                None => store.remove(handle),
            }
        }

        if kept == 0 {
            dropped.shrink_to(REMOVALS_PER_ITERATION);
        }
        kept > 0
    }

    /// Asserts that each value in the store belongs to one of `handles` records, or is about to be removed.
    pub(super) fn check(&self, handles: usize) {
        let reads = self.reads.borrow();
        let dropped =
            self.dropped.borrow().len() + reads.values().filter(|read| read.is_dropped).count();
        assert_eq!(
            self.sizes().values,
            (handles + dropped + self.paging.borrow().count()) as u64,
            "the values in the store, against the handles of records, the pages and the dropped ones"
        );
    }

    /// Calls `with` with a record that has the key, the expire time and the value of `entry`. A cold value is read for
    /// this call and stays cold; all clients wait for the disk. Its access clock reads as 0.
    ///
    /// # Errors
    /// When the value is cold and cannot be read.
    pub fn with_value<R>(
        &self,
        entry: Entry<'_>,
        with: impl FnOnce(Entry<'_>) -> R,
    ) -> ColdResult<R> {
        if let Some(value) = paged_value(entry) {
            let whole = Decoded::plain(
                entry.key(),
                entry.tag(),
                self.whole_copy(value)?.into_body(),
            );
            return Ok(self.with_record(whole, entry.expire_time(), entry.now_ms(), with));
        }

        let Some(stub) = entry.stub() else {
            return Ok(with(entry));
        };
        self.read_now(Handle(stub.handle), |value| {
            self.with_record(value, entry.expire_time(), entry.now_ms(), with)
        })
    }

    /// Like [`Self::with_value`], for a caller that looks at no element but these `fields` of a hash. Of a paged value, only
    /// their pages are read.
    ///
    /// # Errors
    /// When the value or a page cannot be read.
    pub fn with_fields<R>(
        &self,
        entry: Entry<'_>,
        fields: &[impl AsRef<[u8]>],
        with: impl FnOnce(Entry<'_>) -> R,
    ) -> ColdResult<R> {
        let table = match paged_value(entry) {
            Some(Value::Hash(table)) => table,
            Some(Value::PagedString(_)) | None => return self.with_value(entry, with),
            Some(_) => return Ok(with(entry)),
        };

        let mut fetch = PageFetch::new(self, ReadMode::Blocking);
        let Some(excerpt) = table.excerpt(fields, &mut fetch) else {
            return Err(fetch
                .failure
                .unwrap_or_else(|| unreachable!("a blocking read fails with a reason")));
        };
        let excerpt = Decoded::plain(entry.key(), entry.tag(), Value::Hash(excerpt).into_body());
        Ok(self.with_record(excerpt, entry.expire_time(), entry.now_ms(), with))
    }

    /// Reads and decodes a value while all clients wait, unless a batch has read it, and calls `with` with it.
    fn read_now<R>(&self, handle: Handle, with: impl FnOnce(Decoded<'_>) -> R) -> ColdResult<R> {
        match self.batched_bytes(handle) {
            Some(stored) => self.decode(&stored).map(with),
            None => self.read_bytes_now(handle, |stored| self.decode(stored).map(with)),
        }
    }

    /// Reads the stored bytes of `handle` while all clients wait, and calls `with` with them.
    fn read_bytes_now<R>(
        &self,
        handle: Handle,
        with: impl FnOnce(&[u8]) -> ColdResult<R>,
    ) -> ColdResult<R> {
        if self.is_debug_child.get() {
            return Err(ColdError::unsupported(NO_READS_IN_CHILD));
        }
        let mut buffer = self.buffer.take();
        let read = self.store().read_now(handle, &mut buffer);
        let result = read.and_then(|()| with(&buffer));

        let stats = &mut *self.stats.borrow_mut();
        stats.blocking_reads += 1;
        stats.read_errors += u64::from(result.is_err());

        buffer.clear();
        buffer.shrink_to(BUFFER_BYTES_KEPT);
        self.buffer.set(buffer);
        result
    }

    fn decode<'b>(&self, stored: &'b [u8]) -> ColdResult<Decoded<'b>> {
        bytes::decode(stored, &self.limits.borrow())
    }

    /// Puts `value` into a record that belongs to no database, and calls `with` with that record. It hides the elements that
    /// have expired at `now_ms`.
    fn with_record<R>(
        &self,
        value: Decoded<'_>,
        expire_time: Option<u64>,
        now_ms: u64,
        with: impl FnOnce(Entry<'_>) -> R,
    ) -> R {
        self.scratch_clock.set(now_ms);
        let mut scratch = self.scratch.borrow_mut();
        let key = value.key;
        let Lookup::Vacant(vacant) = scratch.entry(0, key) else {
            unreachable!("each record is removed after its use");
        };

        let entry = value.put(|tag, body| vacant.insert(tag, body, expire_time));
        let result = with(entry.as_ref());
        drop(entry.remove());
        result
    }
}

/// A table for records that belong to no database.
fn new_scratch(limits: &Limits, clock: Rc<Cell<u64>>) -> Store<Value> {
    let mut scratch = Store::new(Rc::new(HeapPages));
    scratch.set_clock(clock);
    scratch.set_context(limits.modules.as_context());
    scratch
}

/// A keyspace that has a [`Tier`], borrowed for spilling and fetching values.
#[derive(Debug)]
pub struct TieredKeyspace<'k> {
    keyspace: &'k mut Keyspace,
    tier: Rc<Tier>,
}

impl<'k> TieredKeyspace<'k> {
    /// `None` if the keyspace has no tier.
    pub fn of(keyspace: &'k mut Keyspace) -> Option<Self> {
        let tier = keyspace.tier.clone()?;
        Some(Self { keyspace, tier })
    }
}
