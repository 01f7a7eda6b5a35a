//! Paging: moves the pages of large values to the store and back (`dovetail_seam::value_type::Pageable`).
//!
//! Shape: the record of a paged value stays hot, and its value owns the pages. A read in the background only puts the bytes of a
//! page into a small cache. The value takes them from there when its command runs again, or else reads them at once. So no answer
//! depends on a read in the background, and a read needs to know nothing about keys. A page with a delta takes two
//! reads. Its bytes are put together here, so no value and no snapshot ever sees a delta.
//! Invariant: each page that no value has any longer is removed from the store exactly once.

use super::loading::HandleSet;
use super::{Spilled, Tier, TieredKeyspace};
use crate::keyspace::{Db, Entry, Key};
use crate::value::Value;
use dovetail_base::map::{Map, Set, map, set};
use dovetail_base::{ConnId, DbIndex, Micros};
use dovetail_config::Tiered;
use dovetail_memory::{Locator, Store, heap_bytes};
use dovetail_seam::cold::{ColdError, ColdResult, Handle, Refusal, VALUE_BYTES_MAX};
use dovetail_seam::error::ErrorKind;
use dovetail_seam::value_type::{Draft, Page, PageInfo, PageReader, PageWriter};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};

/// A value is large, and moves in pages, if it has at least this many.
pub(super) const PAGES_MIN: usize = 32;
/// A smaller collection moves in pages if it has at least this many pages and bytes. Below that, too much of it would stay in memory.
const MEDIUM_PAGES_MIN: usize = 4;
const MEDIUM_BYTES_MIN: usize = 16 << 10;
/// The size of pages with `tiered-spill-all`, at which the small values of tests have several.
const TEST_PAGE_BYTES: usize = 32;
/// One attempt of a request takes in, and starts to read, at most this many pages. That takes about
/// a millisecond.
const PAGES_PER_ATTEMPT: usize = 128;
/// A command that can go through its pages in slices does so if they have more bytes, however few they are.
const FEW_PAGES_BYTES_MAX: usize = 8 << 20;
/// The cache has room for the pages of a few attempts, however small `maxmemory` is.
const CACHE_BYTES_MIN: u64 = 4 << 20;
/// A page that no request takes stays in the cache for at least this long, unless that is full.
const CACHE_TIME: Micros = Micros::from_millis(500);
/// A value that is being gathered loses its protection if its request does not run for this long.
const GATHER_TIME: Micros = Micros::from_millis(200);

/// A reason for directories to grow. They never leave memory, so each is allowed only up to a share of `maxmemory`.
#[derive(Clone, Copy, Debug)]
pub(super) enum DirectoryUse {
    /// A string that no command has used in part, so that it may never need its pages.
    WholeString,
    MediumValue,
    /// Moving a large value as a whole costs most, so medium ones must leave room for it.
    LargeValue,
    Delta,
}

impl DirectoryUse {
    const fn eighths_of_maxmemory(self) -> u64 {
        match self {
            Self::WholeString => 2,
            Self::MediumValue => 4,
            Self::LargeValue => 5,
            Self::Delta => 6,
        }
    }
}

/// The approximate overhead of a paged collection, regardless of its size. `None` if only large values of its type have pages.
const fn fixed_bytes(value: &Value) -> Option<usize> {
    match value {
        Value::List(_) => Some(256),
        Value::Hash(_) | Value::Set(_) => Some(640),
        Value::Zset(_) => Some(1 << 10),
        // Its last node stays too.
        Value::Stream(_) => Some(4 << 10),
        _ => None,
    }
}

/// The tier's state for all pages.
#[derive(Debug)]
pub(super) struct Paging {
    /// `tiered-page-size`; 0 if values move only as a whole.
    page_bytes: usize,
    /// `tiered-page-size` as configured. Unlike `page_bytes`, `tiered-spill-all` does not lower it.
    configured_page_bytes: usize,
    /// The pages that values have, and their bytes. A delta and its base count separately.
    pub(super) handles: HandleSet,
    count: usize,
    bytes: u64,
    /// The pages from before the last erasure that may have deleted elements, and their number.
    suspects: HandleSet,
    suspect_count: usize,
    /// About the memory of all directories.
    kept_bytes: u64,
    released: (Arc<Sender<PageInfo>>, Receiver<PageInfo>),
    /// The pages that have been read: those of the present period, and those of the one before.
    cache: [Map<Handle, Vec<u8>>; 2],
    cache_bytes: usize,
    next_period: Micros,
    gathering: Option<Gathering>,
}

/// Protects the pages of one key from spilling, while a client waits for more of them.
#[derive(Clone, Copy, Debug)]
struct Gathering {
    /// The hash of the key, and the client. If it is `None`, no key gets the protection before
    /// `until`.
    owner: Option<(u64, ConnId)>,
    until: Micros,
}

impl Paging {
    pub(super) fn new() -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "lazy freeing drops pages on another thread"
        )]
        let (sender, receiver) = mpsc::channel();
        Self {
            page_bytes: 0,
            configured_page_bytes: 0,
            handles: HandleSet::default(),
            count: 0,
            bytes: 0,
            suspects: HandleSet::default(),
            suspect_count: 0,
            kept_bytes: 0,
            released: (Arc::new(sender), receiver),
            cache: [map(0), map(0)],
            cache_bytes: 0,
            next_period: Micros(0),
            gathering: None,
        }
    }

    pub(super) fn configure(&mut self, config: &Tiered) {
        self.configured_page_bytes = usize::try_from(config.page_size).unwrap_or(usize::MAX);
        self.page_bytes = match self.configured_page_bytes {
            1.. if config.spill_all => TEST_PAGE_BYTES,
            size => size,
        };
    }

    pub(super) const fn count(&self) -> usize {
        self.count
    }

    /// Makes each present page a suspect, until it is dropped or cleared.
    pub(super) fn suspect_all(&mut self) {
        self.suspects = self.handles.clone();
        self.suspect_count = self.count;
    }

    pub(super) const fn suspects(&self) -> usize {
        self.suspect_count
    }

    pub(super) fn is_suspect(&self, handle: Handle) -> bool {
        self.suspects.contains(handle.0)
    }

    pub(super) fn clear_suspect(&mut self, handle: Handle) {
        self.suspect_count -= usize::from(self.suspects.remove(handle.0));
    }

    pub(super) const fn buffer_memory(&self) -> usize {
        self.cache_bytes
    }

    /// Keeps the bytes of a page that were read in the background. The cache takes about two shares of `maxmemory`.
    pub(super) fn on_read(&mut self, handle: Handle, bytes: &[u8], share: u64) {
        if self.cache_bytes as u64 > (2 * share).max(CACHE_BYTES_MIN) {
            self.begin_period();
        }
        self.take_cached(handle);
        // Allocate the whole size class, so that the counted bytes are right for any allocator.
        let mut cached = Vec::with_capacity(heap_bytes(bytes.len()));
        cached.extend_from_slice(bytes);
        self.cache_bytes += cached.capacity();
        self.cache[0].insert(handle, cached);
    }

    fn begin_period(&mut self) {
        let old = std::mem::replace(&mut self.cache[1], map(0));
        self.cache_bytes -= old.values().map(Vec::capacity).sum::<usize>();
        self.cache.swap(0, 1);
    }

    fn is_cached(&self, handle: Handle) -> bool {
        self.cache.iter().any(|period| period.contains_key(&handle))
    }

    fn take_cached(&mut self, handle: Handle) -> Option<Vec<u8>> {
        let bytes = self
            .cache
            .iter_mut()
            .find_map(|period| period.remove(&handle))?;
        self.cache_bytes -= bytes.capacity();
        Some(bytes)
    }

    /// Expires the protection of a gathered key, and old pages in the cache. Returns when to call
    /// it again.
    pub(super) fn tick(&mut self, now: Micros) -> Micros {
        self.gathering.take_if(|gathering| gathering.until <= now);
        if now >= self.next_period {
            self.next_period = now.plus(CACHE_TIME);
            self.begin_period();
        }
        match self.cache_bytes {
            0 => Micros::NEVER,
            _ => self.next_period,
        }
    }

    /// Makes a value of the store a page.
    pub(super) fn add(&mut self, info: PageInfo) -> Page {
        self.register(info);
        Page::new(info, Arc::clone(&self.released.0))
    }

    /// Makes a value of the store the delta that turns `base` into a page of `len` bytes.
    pub(super) fn add_delta(&mut self, info: PageInfo, base: &Page, len: u32) -> Page {
        self.register(info);
        base.with_delta(info, len)
    }

    fn register(&mut self, info: PageInfo) {
        // The read of a former page with this handle may have ended after that page was dropped.
        self.take_cached(info.handle);
        self.handles.insert(info.handle.0);
        self.count += 1;
        self.bytes += u64::from(info.bytes);
        self.kept_bytes += u64::from(info.kept_bytes);
    }

    /// Appends the handles of up to `limit` pages that values have dropped to `dropped`. Returns
    /// whether more may be left.
    pub(super) fn take_released(&mut self, dropped: &mut Vec<u32>, limit: usize) -> bool {
        for _ in 0..limit.min(self.count) {
            let Ok(PageInfo {
                handle,
                bytes,
                kept_bytes,
            }) = self.released.1.try_recv()
            else {
                return false;
            };
            self.take_cached(handle);
            self.handles.remove(handle.0);
            self.clear_suspect(handle);
            self.count -= 1;
            self.bytes -= u64::from(bytes);
            self.kept_bytes -= u64::from(kept_bytes);
            dropped.push(handle.0);
        }
        self.count > 0
    }

    pub(super) fn is_gathering(&self, hash: u64) -> bool {
        let owner = self.gathering.and_then(|gathering| gathering.owner);
        owner.is_some_and(|(key, _)| key == hash)
    }

    /// Ends the protection of a value, because its memory is needed. Returns whether there was one.
    pub(super) fn stop_gathering(&mut self) -> bool {
        let Some(gathering) = &mut self.gathering else {
            return false;
        };
        gathering.owner.take().is_some()
    }
}

/// Stores the pages that one value frees.
pub(crate) struct PageSpill<'t> {
    tier: &'t Tier,
    pages_left: usize,
    /// Whether all clients wait while the store is busy.
    waits: bool,
    /// Whether only dirty elements are freed.
    is_write_back: bool,
    /// Each page's part of the value's [`fixed_bytes`].
    fixed_share: usize,
    refusal: Option<Refusal>,
}

impl<'t> PageSpill<'t> {
    /// A writer for up to `pages` pages.
    pub(super) const fn new(tier: &'t Tier, pages: usize) -> Self {
        Self {
            tier,
            pages_left: pages,
            waits: false,
            is_write_back: false,
            fixed_share: 0,
            refusal: None,
        }
    }

    /// A writer for all pages of a value, which waits for the disk.
    pub(crate) const fn waiting(tier: &'t Tier) -> Self {
        let mut out = Self::new(tier, usize::MAX);
        out.waits = true;
        out
    }

    /// This writer, for only the elements that have no page.
    pub(super) const fn for_write_back(mut self) -> Self {
        self.is_write_back = true;
        self
    }

    /// Puts `parts` into the store. `None` if they are too long or the store refuses them.
    fn put(&mut self, parts: &[&[u8]], kept_bytes: usize) -> Option<PageInfo> {
        let bytes = parts.iter().map(|part| part.len()).sum();
        let len = page_len(bytes)?;
        if self.waits {
            self.tier.wait_until_ready();
        }
        let put = self
            .tier
            .make_room()
            .and_then(|()| self.tier.put(parts, bytes));

        match put {
            Ok(handle) => Some(PageInfo {
                handle,
                bytes: len,
                kept_bytes: u32::try_from(kept_bytes).unwrap_or(u32::MAX),
            }),
            Err(refusal) => {
                self.refusal = Some(refusal);
                None
            }
        }
    }
}

/// The length of a page of this many `bytes`, unless they are too many.
fn page_len(bytes: usize) -> Option<u32> {
    let len = u32::try_from(bytes).ok()?;
    (bytes <= VALUE_BYTES_MAX).then_some(len)
}

impl PageWriter for PageSpill<'_> {
    fn page_bytes(&self) -> usize {
        // A value that has pages keeps them after paging was turned off.
        match self.tier.paging.borrow().page_bytes {
            0 => Tiered::default().page_size as usize,
            bytes => bytes,
        }
    }

    fn wants_page(&mut self) -> bool {
        let is_wanted = self.pages_left > 0 && self.refusal != Some(Refusal::Busy);
        self.pages_left -= usize::from(is_wanted);
        is_wanted
    }

    fn wants_kind(&self, has_page: bool) -> bool {
        if has_page {
            return !self.is_write_back;
        }
        // With a busy store, `wants_page` ends the search for pages that need no write.
        matches!(self.refusal, None | Some(Refusal::Busy))
    }

    /// Stores `bytes` as a new page; `None` if they are too long or the store refuses them.
    /// `kept_bytes` is about the memory that the value keeps for the page while it is cold.
    fn write(&mut self, bytes: &[u8], kept_bytes: usize) -> Option<Page> {
        self.write_parts(&[bytes], kept_bytes)
    }

    fn write_parts(&mut self, parts: &[&[u8]], kept_bytes: usize) -> Option<Page> {
        let info = self.put(parts, kept_bytes + self.fixed_share)?;
        Some(self.tier.paging.borrow_mut().add(info))
    }

    fn write_changed(&mut self, draft: &Draft, bytes: &[u8], kept_bytes: usize) -> Option<Page> {
        let len = page_len(bytes.len())?;
        let has_room = self.tier.has_room_for(DirectoryUse::Delta);
        let Some(delta) = draft.delta(bytes).filter(|_| has_room) else {
            return self.write(bytes, kept_bytes);
        };

        // The base still accounts for the memory of its elements, so the delta adds only the growth.
        let base = draft.base();
        let grown = (kept_bytes + self.fixed_share).saturating_sub(base.info().kept_bytes as usize);
        let info = self.put(&[&delta], Page::MEMORY_BYTES + grown)?;
        self.tier.stats.borrow_mut().deltas += 1;
        Some(self.tier.paging.borrow_mut().add_delta(info, base, len))
    }
}

/// The part of its [`fixed_bytes`] that each new page of `value` counts, so that many medium values cannot fill the memory
/// unnoticed. In a large value, they do not matter.
fn fixed_share(value: &mut Value, page_bytes: usize) -> usize {
    let Some(fixed_bytes) = fixed_bytes(value) else {
        return 0;
    };
    let hot_pages = value.estimated_memory() / page_bytes;
    if hot_pages >= PAGES_MIN {
        return 0;
    }

    let mut all = PageCount {
        pages: hot_pages,
        ..PageCount::up_to(PAGES_MIN)
    };
    value.page_in(&mut all);
    if all.is_full() {
        return 0;
    }
    fixed_bytes / all.pages.max(1)
}

/// Frees the pages of the value at `locator` that `out` wants.
pub(super) fn page_out(db: &mut Db, locator: Locator, mut out: PageSpill<'_>) -> Spilled {
    let tier = out.tier;
    let wants_all = out.pages_left == usize::MAX;
    let mut value = db.store_mut().object_to_page(locator, None);
    if tier.maxmemory.get() > 0
        && let Some(value) = &mut value
    {
        out.fixed_share = fixed_share(value, out.page_bytes());
    }
    let mut value = value.and_then(Value::pageable_mut);

    let mut has_freed = false;
    while value.as_mut().is_some_and(|value| value.page_out(&mut out)) {
        has_freed = true;
        if !wants_all {
            break;
        }
    }

    match out.refusal {
        Some(refusal) if !has_freed || wants_all => tier.outcome_of(refusal),
        _ if has_freed => Spilled::Value,
        _ => Spilled::Nothing,
    }
}

/// How a command gets the pages that are not in the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// It only counts them.
    Measure,
    /// It starts to read them.
    Background,
    /// The same, for a command that runs later: only while the store has room for more reads.
    Ahead,
    /// It reads them while all clients wait.
    Blocking,
}

/// Reads the pages for one attempt of a command, and tells what came of it.
#[derive(Debug)]
pub struct PageFetch<'t> {
    tier: &'t Tier,
    mode: ReadMode,
    /// The pages that the value has got.
    pub taken: usize,
    /// The pages that it has asked for and not got, and their bytes.
    pub missing: usize,
    /// See `missing`.
    pub missing_bytes: u64,
    /// Their handles. A value asks for a page once for each element that it needs, but the page counts once.
    missing_handles: Set<Handle>,
    /// The reads that the value needs, including those that another request has begun.
    pub reads: Vec<Handle>,
    /// Whether this attempt has begun a read.
    pub has_started: bool,
    /// Why a page cannot be read.
    pub failure: Option<ColdError>,
}

impl<'t> PageFetch<'t> {
    /// Begins an attempt.
    pub fn new(tier: &'t Tier, mode: ReadMode) -> Self {
        Self {
            tier,
            mode,
            taken: 0,
            missing: 0,
            missing_bytes: 0,
            missing_handles: set(0),
            reads: Vec::new(),
            has_started: false,
            failure: None,
        }
    }
}

impl PageReader for PageFetch<'_> {
    fn read(&mut self, page: &Page) -> Option<Vec<u8>> {
        self.read_with_draft(page).map(|(bytes, _)| bytes)
    }

    /// Returns the bytes of `page` if the mode can get them now. Otherwise counts the page as
    /// missing, and starts to read it if the mode allows.
    fn read_with_draft(&mut self, page: &Page) -> Option<(Vec<u8>, Option<Draft>)> {
        let tier = self.tier;
        let opened = match self.mode {
            // A damaged page counts as missing, until a blocking read reports it.
            ReadMode::Background if tier.is_page_cached(page) => tier.open_page(page).ok(),
            ReadMode::Measure | ReadMode::Ahead | ReadMode::Background => None,
            ReadMode::Blocking => match tier.open_page(page) {
                Ok(opened) => Some(opened),
                Err(error) => {
                    self.failure = Some(error);
                    None
                }
            },
        };
        if let Some((bytes, draft)) = opened {
            self.taken += 1;
            tier.stats.borrow_mut().fetched += 1;
            return Some((bytes, Some(draft)));
        }

        if !self.missing_handles.insert(page.handle()) {
            return None;
        }
        self.missing += 1;
        self.missing_bytes += page.bytes() as u64;

        for handle in page.handles() {
            let may_start = match self.mode {
                ReadMode::Background => true,
                // A read ahead, for a command that runs later, needs spare capacity in the store.
                ReadMode::Ahead => tier.has_room_to_read(handle),
                ReadMode::Measure | ReadMode::Blocking => false,
            };
            if may_start && !tier.is_cached(handle) {
                self.has_started |= tier.start_page_read(handle);
                self.reads.push(handle);
            }
        }
        None
    }

    fn is_full(&self) -> bool {
        match self.mode {
            ReadMode::Measure => false,
            ReadMode::Background | ReadMode::Ahead => {
                self.missing >= PAGES_PER_ATTEMPT || self.missing_bytes >= self.tier.ahead_bytes()
            }
            ReadMode::Blocking => self.failure.is_some(),
        }
    }
}

impl Tier {
    /// The number of pages and deltas in the store, and their bytes.
    pub fn pages(&self) -> (usize, u64) {
        let paging = self.paging.borrow();
        (paging.count, paging.bytes)
    }

    /// Whether any value may have cold pages.
    #[inline]
    pub fn has_pages(&self) -> bool {
        self.paging.borrow().count > 0
    }

    /// Whether `value` leaves memory in pages, and not as a whole.
    pub fn moves_in_pages(&self, value: &Value) -> bool {
        let Some(pageable) = value.pageable() else {
            return false;
        };
        if pageable.has_cold_pages() || value.has_labels_or_links() {
            return true;
        }
        let page_bytes = self.paging.borrow().page_bytes;
        if page_bytes == 0 {
            return false;
        }

        if pageable.is_worth_paging(PAGES_MIN * page_bytes) {
            return self.has_room_for(DirectoryUse::LargeValue)
                || value.memory() >= VALUE_BYTES_MAX;
        }
        fixed_bytes(value).is_some()
            && self.has_room_for(DirectoryUse::MediumValue)
            && pageable.is_worth_paging(MEDIUM_BYTES_MIN.max(MEDIUM_PAGES_MIN * page_bytes))
    }

    pub(super) fn has_room_for(&self, purpose: DirectoryUse) -> bool {
        let limit = self.maxmemory.get();
        limit == 0 || self.paging.borrow().kept_bytes < limit / 8 * purpose.eighths_of_maxmemory()
    }

    /// `tiered-page-size`, regardless of `tiered-spill-all`. `None` if paging is off.
    pub fn configured_page_bytes(&self) -> Option<usize> {
        Some(self.paging.borrow().configured_page_bytes).filter(|bytes| *bytes > 0)
    }

    /// `tiered-page-size`. `None` if no further value should be split, because paging is off or directories fill their share.
    pub fn size_of_new_pages(&self) -> Option<usize> {
        let page_bytes = self.paging.borrow().page_bytes;
        (page_bytes > 0 && self.has_room_for(DirectoryUse::LargeValue)).then_some(page_bytes)
    }

    /// A value that is being loaded is paged out whenever it has grown by this many bytes. `None`
    /// if it never is.
    pub(crate) fn run_bytes(&self) -> Option<usize> {
        let limit = usize::try_from(self.maxmemory.get() / 4).ok()?;
        let min_bytes = PAGES_MIN * self.paging.borrow().page_bytes;
        (limit > 0 && min_bytes > 0).then(|| limit.max(min_bytes))
    }

    /// How many bytes of pages a command should work on in memory, if it can also run as an external operation.
    pub fn work_bytes(&self) -> u64 {
        let min_bytes = (PAGES_MIN * TEST_PAGE_BYTES) as u64;
        match self.maxmemory.get() {
            _ if self.paging.borrow().page_bytes == TEST_PAGE_BYTES => min_bytes,
            0 => u64::MAX,
            limit => min_bytes.max(limit / 8),
        }
    }

    /// The bytes of `page`: from the cache, or else from the disk while all clients wait.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn read_page(&self, page: &Page) -> ColdResult<Vec<u8>> {
        self.open_page(page).map(|(bytes, _)| bytes)
    }

    /// Like [`Self::read_page`], and also returns a draft for the changes of the page.
    fn open_page(&self, page: &Page) -> ColdResult<(Vec<u8>, Draft)> {
        let Some(base) = page.base() else {
            return Ok((self.read_stored(page.handle())?, Draft::of(page)));
        };
        let base_bytes = self.read_stored(base.handle())?;
        let delta = self.read_stored(page.handle())?;
        Draft::apply(page, &base_bytes, &delta)
            .ok_or_else(|| ColdError::damaged("the delta of a page does not fit its base"))
    }

    /// A page or a delta as the store has it.
    fn read_stored(&self, handle: Handle) -> ColdResult<Vec<u8>> {
        let cached = self.paging.borrow_mut().take_cached(handle);
        match cached {
            Some(bytes) => Ok(bytes),
            None => self.read_bytes_now(handle, |bytes| Ok(bytes.to_vec())),
        }
    }

    /// One reader asks for no further page once it waits for this many bytes. More would leave the cache before they are used.
    pub(super) fn ahead_bytes(&self) -> u64 {
        self.share_bytes().max(CACHE_BYTES_MIN)
    }

    /// Whether the page or delta with `handle` is in the cache.
    pub(super) fn is_cached(&self, handle: Handle) -> bool {
        self.paging.borrow().is_cached(handle)
    }

    /// Whether [`Self::read_page`] can return `page` without waiting for the disk.
    pub fn is_page_cached(&self, page: &Page) -> bool {
        page.handles().all(|handle| self.is_cached(handle))
    }

    /// The last running read that `page` needs.
    pub fn running_read(&self, page: &Page) -> Option<Handle> {
        page.handles()
            .filter(|handle| self.is_reading(*handle))
            .last()
    }

    /// Starts to read `page` unless it is in the cache.
    pub fn prefetch_page(&self, page: &Page) {
        for handle in page.handles().filter(|handle| !self.is_cached(*handle)) {
            self.start_page_read(handle);
        }
    }

    /// Keeps the pages of the key with `hash` in memory for a moment, because its request waits for more of them. Returns false if
    /// another key has that protection, or memory was needed: the request must then read the rest at once.
    pub fn gather(&self, hash: u64, conn: ConnId, now: Micros) -> bool {
        let paging = &mut *self.paging.borrow_mut();
        let is_free = paging.gathering.is_none() || paging.is_gathering(hash);
        if is_free {
            paging.gathering = Some(Gathering {
                owner: Some((hash, conn)),
                until: now.plus(GATHER_TIME),
            });
        }
        is_free
    }

    /// Ends [`Self::gather`], because the request runs now.
    pub fn end_gathering(&self, conn: ConnId) {
        let paging = &mut *self.paging.borrow_mut();
        paging
            .gathering
            .take_if(|gathering| gathering.owner.is_some_and(|(_, client)| client == conn));
    }

    /// A copy of the paged `value` with all its elements. All clients wait for the disk.
    pub(super) fn whole_copy(&self, value: &Value) -> ColdResult<Value> {
        if let Value::PagedString(text) = value {
            self.ensure_fits(text.len() as u64)?;
            return self
                .read_string(text)
                .map(|whole| Value::String(whole.into()));
        }

        let mut copy = value.exact_copy();
        self.page_in_now(&mut copy)?;
        Ok(copy)
    }

    pub(super) fn page_in_now(&self, value: &mut Value) -> ColdResult<()> {
        let mut measure = PageFetch::new(self, ReadMode::Measure);
        value.page_in(&mut measure);
        self.ensure_fits(measure.missing_bytes)?;
        let mut fetch = PageFetch::new(self, ReadMode::Blocking);
        value.page_in(&mut fetch);
        fetch.failure.map_or(Ok(()), Err)
    }

    /// Checks that cold pages of this many `bytes` may be in memory together.
    ///
    /// # Errors
    /// When they exceed `maxmemory`, and are more than a value that moves as a whole may have.
    pub fn ensure_fits(&self, bytes: u64) -> ColdResult<()> {
        if bytes <= self.whole_bytes_max() {
            return Ok(());
        }
        let message = format!("its {} MB do not fit into maxmemory at once", bytes >> 20);
        Err(ColdError::new(ErrorKind::Exhausted, message))
    }

    /// How many bytes of pages a command may have in memory together, or in its reply.
    pub fn whole_bytes_max(&self) -> u64 {
        match self.maxmemory.get() {
            0 => u64::MAX,
            limit => limit.max(VALUE_BYTES_MAX as u64),
        }
    }
}

/// Counts pages and their bytes, until there are more pages than `limit`.
struct PageCount {
    pages: usize,
    bytes: usize,
    limit: usize,
}

impl PageCount {
    const fn up_to(limit: usize) -> Self {
        Self {
            pages: 0,
            bytes: 0,
            limit,
        }
    }
}

impl PageReader for PageCount {
    fn read(&mut self, page: &Page) -> Option<Vec<u8>> {
        self.pages += 1;
        self.bytes += page.bytes();
        None
    }

    fn is_full(&self) -> bool {
        self.pages > self.limit
    }
}

/// Whether `plan` asks for more than `limit` pages. Nothing is read.
pub fn has_more_pages(limit: usize, plan: impl FnOnce(&mut dyn PageReader)) -> bool {
    let mut count = PageCount::up_to(limit);
    plan(&mut count);
    count.is_full()
}

/// Whether `plan` asks for so few pages that they are paged in, although the command could go through them in slices.
pub fn has_few_pages(plan: impl FnOnce(&mut dyn PageReader)) -> bool {
    let mut count = PageCount::up_to(PAGES_PER_ATTEMPT);
    plan(&mut count);
    !count.is_full() && count.bytes <= FEW_PAGES_BYTES_MAX
}

/// The plan of a command whose handler can go through cold pages in [`Slices`](super::Slices). A few pages are paged in all the
/// same, so that a small collection stays in memory while it is used.
pub fn page_in_if_few(from: &mut dyn PageReader, mut plan: impl FnMut(&mut dyn PageReader)) {
    if has_few_pages(&mut plan) {
        plan(from);
    }
}

/// The value of `entry` if it has cold pages.
#[inline]
#[must_use]
pub fn paged_value(entry: Entry<'_>) -> Option<&Value> {
    crate::value::object_in_memory(entry).filter(|value| value.has_cold_pages())
}

impl TieredKeyspace<'_> {
    /// The value of `key` if it has cold pages, to page some of them in. That does not count as a change.
    pub fn paged_value(&mut self, db: DbIndex, key: &Key<'_>) -> Option<&mut Value> {
        let store = self.keyspace.db(db).store_mut();
        paged_value(store.find(key.hash, key.bytes)?)?;
        store.object_to_page(
            Store::<Value>::locator(key.hash),
            Some((key.hash, key.bytes)),
        )
    }
}
