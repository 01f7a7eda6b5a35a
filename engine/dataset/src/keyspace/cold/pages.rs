//! Paging: moves the pages of large values to the store and back (`dovetail_seam::value_type::Pageable`).
//!
//! Shape: the record of a paged value stays hot, and its value owns the pages. A read in the background only puts the bytes of a
//! page into a small cache. The value takes them from there when its command runs again, or else reads them at once. So no answer
//! depends on a read in the background, and a read needs to know nothing about keys.
//! Invariant: each page that no value has any longer is removed from the store exactly once.

use super::loading::HandleSet;
use super::{Spilled, Tier, TieredKeyspace};
use crate::keyspace::{Db, Entry, Key};
use crate::value::Value;
use dovetail_base::map::{Map, map};
use dovetail_base::{ConnId, DbIndex, Micros};
use dovetail_config::Tiered;
use dovetail_memory::{Locator, Store, heap_bytes};
use dovetail_seam::cold::{ColdError, ColdResult, Handle, Refusal, VALUE_BYTES_MAX};
use dovetail_seam::error::ErrorKind;
use dovetail_seam::value_type::{Page, PageInfo, PageReader, PageWriter};
use std::sync::mpsc::{self, Receiver, Sender};

/// A value moves in pages if it has at least this many.
const PAGES_MIN: usize = 32;
/// The size of pages with `tiered-spill-all`, at which the small values of tests have several.
const TEST_PAGE_BYTES: usize = 32;
/// One attempt of a request takes in, and starts to read, at most this many pages. That takes about
/// a millisecond.
const PAGES_PER_ATTEMPT: usize = 128;
/// The cache has room for the pages of a few attempts, however small `maxmemory` is.
const CACHE_BYTES_MIN: u64 = 4 << 20;
/// A page that no request takes stays in the cache for at least this long, unless that is full.
const CACHE_TIME: Micros = Micros::from_millis(500);
/// A value that is being gathered loses its protection if its request does not run for this long.
const GATHER_TIME: Micros = Micros::from_millis(200);

/// The tier's state for all pages.
#[derive(Debug)]
pub(super) struct Paging {
    /// `tiered-page-size`; 0 if values move only as a whole.
    page_bytes: usize,
    /// The pages that values have, and their bytes.
    pub(super) handles: HandleSet,
    count: usize,
    bytes: u64,
    /// About the memory of all directories.
    kept_bytes: u64,
    released: (Sender<PageInfo>, Receiver<PageInfo>),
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
        Self {
            page_bytes: 0,
            handles: HandleSet::default(),
            count: 0,
            bytes: 0,
            kept_bytes: 0,
            #[expect(
                clippy::disallowed_methods,
                reason = "lazy freeing drops pages on another thread"
            )]
            released: mpsc::channel(),
            cache: [map(0), map(0)],
            cache_bytes: 0,
            next_period: Micros(0),
            gathering: None,
        }
    }

    pub(super) fn configure(&mut self, config: &Tiered) {
        self.page_bytes = match config.page_size {
            1.. if config.spill_all => TEST_PAGE_BYTES,
            size => usize::try_from(size).unwrap_or(usize::MAX),
        };
    }

    pub(super) const fn count(&self) -> usize {
        self.count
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
        // The read of a former page with this handle may have ended after that page was dropped.
        self.take_cached(info.handle);
        self.handles.insert(info.handle.0);
        self.count += 1;
        self.bytes += u64::from(info.bytes);
        self.kept_bytes += u64::from(info.kept_bytes);
        Page::new(info, self.released.0.clone())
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
            self.handles.take(handle.0);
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
        let len = u32::try_from(bytes.len()).ok()?;
        if bytes.len() > VALUE_BYTES_MAX {
            return None;
        }

        if self.waits {
            self.tier.wait_until_ready();
        }
        let put = self
            .tier
            .make_room()
            .and_then(|()| self.tier.put(&[bytes], bytes.len()));
        let handle = match put {
            Ok(handle) => handle,
            Err(refusal) => {
                self.refusal = Some(refusal);
                return None;
            }
        };

        Some(self.tier.paging.borrow_mut().add(PageInfo {
            handle,
            bytes: len,
            kept_bytes: u32::try_from(kept_bytes).unwrap_or(u32::MAX),
        }))
    }
}

/// Frees the pages of the value at `locator` that `out` wants.
pub(super) fn page_out(db: &mut Db, locator: Locator, mut out: PageSpill<'_>) -> Spilled {
    let tier = out.tier;
    let wants_all = out.pages_left == usize::MAX;
    let value = db.store_mut().object_to_page(locator, None);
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
    /// The last of them. A value may ask for a page several times in a row, which counts once.
    last_missing: Option<Handle>,
    /// The reads that the value needs, including those that another request has begun.
    pub reads: Vec<Handle>,
    /// Whether this attempt has begun a read.
    pub has_started: bool,
    /// Why a page cannot be read.
    pub failure: Option<ColdError>,
}

impl<'t> PageFetch<'t> {
    /// Begins an attempt.
    pub const fn new(tier: &'t Tier, mode: ReadMode) -> Self {
        Self {
            tier,
            mode,
            taken: 0,
            missing: 0,
            missing_bytes: 0,
            last_missing: None,
            reads: Vec::new(),
            has_started: false,
            failure: None,
        }
    }
}

impl PageReader for PageFetch<'_> {
    /// Returns the bytes of `page` if the mode can get them now. Otherwise counts the page as
    /// missing, and starts to read it if the mode allows.
    fn read(&mut self, page: &Page) -> Option<Vec<u8>> {
        let (tier, handle) = (self.tier, page.handle());
        let bytes = match self.mode {
            ReadMode::Measure | ReadMode::Ahead => None,
            ReadMode::Background => tier.paging.borrow_mut().take_cached(handle),
            ReadMode::Blocking => match tier.read_page(page) {
                Ok(bytes) => Some(bytes),
                Err(error) => {
                    self.failure = Some(error);
                    None
                }
            },
        };
        if bytes.is_some() {
            self.taken += 1;
            tier.stats.borrow_mut().fetched += 1;
            return bytes;
        }

        // A value may ask for the same page several times in a row. Count it only once.
        if self.last_missing.replace(handle) == Some(handle) {
            return None;
        }
        self.missing += 1;
        self.missing_bytes += page.bytes() as u64;

        let may_start = match self.mode {
            ReadMode::Background => true,
            // A read ahead, for a command that runs later, needs spare capacity in the store.
            ReadMode::Ahead => {
                tier.has_room_to_read(handle) && !tier.paging.borrow().is_cached(handle)
            }
            ReadMode::Measure | ReadMode::Blocking => false,
        };
        if may_start {
            self.has_started |= tier.start_page_read(handle);
            self.reads.push(handle);
        }
        None
    }

    fn is_full(&self) -> bool {
        match self.mode {
            ReadMode::Measure => false,
            ReadMode::Background | ReadMode::Ahead => self.missing >= PAGES_PER_ATTEMPT,
            ReadMode::Blocking => self.failure.is_some(),
        }
    }
}

impl Tier {
    /// The number of pages in the store, and their bytes.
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
        if value.has_labels_or_links() {
            return true;
        }

        let paging = self.paging.borrow();
        let is_large =
            paging.page_bytes > 0 && pageable.is_worth_paging(PAGES_MIN * paging.page_bytes);
        // Directories never leave memory, so they must not fill it.
        let limit = self.maxmemory.get();
        let has_room = limit == 0 || paging.kept_bytes < limit / 2;
        pageable.has_cold_pages() || (is_large && (has_room || value.memory() >= VALUE_BYTES_MAX))
    }

    /// `tiered-page-size`. `None` if no further value should be split, because paging is off or directories fill their share.
    pub(super) fn size_of_new_pages(&self) -> Option<usize> {
        let paging = self.paging.borrow();
        let limit = self.maxmemory.get();
        let has_room = limit == 0 || paging.kept_bytes < limit / 2;
        (paging.page_bytes > 0 && has_room).then_some(paging.page_bytes)
    }

    /// A value that is being loaded is paged out whenever it has grown by this many bytes. `None`
    /// if it never is.
    pub(crate) fn run_bytes(&self) -> Option<usize> {
        let limit = usize::try_from(self.maxmemory.get() / 4).ok()?;
        let min_bytes = PAGES_MIN * self.paging.borrow().page_bytes;
        (limit > 0 && min_bytes > 0).then(|| limit.max(min_bytes))
    }

    /// The bytes of `page`: from the cache, or else from the disk while all clients wait.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn read_page(&self, page: &Page) -> ColdResult<Vec<u8>> {
        let cached = self.paging.borrow_mut().take_cached(page.handle());
        match cached {
            Some(bytes) => Ok(bytes),
            None => self.read_bytes_now(page.handle(), |bytes| Ok(bytes.to_vec())),
        }
    }

    /// Whether [`Self::read_page`] can return this page without waiting for the disk.
    pub fn is_cached(&self, handle: Handle) -> bool {
        self.paging.borrow().is_cached(handle)
    }

    /// Starts to read `page` unless it is in the cache.
    pub fn prefetch_page(&self, page: &Page) {
        if !self.paging.borrow().is_cached(page.handle()) {
            self.start_page_read(page.handle());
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

/// Counts pages, until there are more than `limit`.
struct PageCount {
    pages: usize,
    limit: usize,
}

impl PageReader for PageCount {
    fn read(&mut self, _: &Page) -> Option<Vec<u8>> {
        self.pages += 1;
        None
    }

    fn is_full(&self) -> bool {
        self.pages > self.limit
    }
}

/// Whether `plan` asks for more than `limit` pages. Nothing is read.
pub fn has_more_pages(limit: usize, plan: impl FnOnce(&mut dyn PageReader)) -> bool {
    let mut count = PageCount { pages: 0, limit };
    plan(&mut count);
    count.is_full()
}

/// The plan of a command whose handler can go through cold pages in [`Slices`](super::Slices). A few pages are paged in all the
/// same, so that a small collection stays in memory while it is used.
pub fn page_in_if_few(from: &mut dyn PageReader, mut plan: impl FnMut(&mut dyn PageReader)) {
    if !has_more_pages(PAGES_PER_ATTEMPT, &mut plan) {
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
