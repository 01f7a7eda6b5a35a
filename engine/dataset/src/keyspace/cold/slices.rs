//! Goes through more cold pages than should be in memory together: each is read, used and dropped, a slice at a time.

use super::Tier;
use crate::value::pieces::{Content, Element, Piece};
use crate::value::with_text;
use dovetail_seam::cold::{ColdResult, Handle};
use dovetail_seam::value_type::Page;
use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

/// One slice uses about this many bytes. That takes less than a millisecond.
const SLICE_BYTES: usize = 256 << 10;
/// A page counts as at least this many bytes, because each read has a fixed cost.
const PAGE_BYTES_MIN: usize = 2 << 10;
/// Pages that are further ahead would leave the cache before they are used.
pub(crate) const PAGES_AHEAD_MAX: usize = 2 * SLICE_BYTES / PAGE_BYTES_MIN;

/// The event for which unfinished work waits before its next slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// None: it only yields to other clients.
    Turn,
    /// The end of this read.
    Read(Handle),
}

/// Gives pages to work that runs in slices, and counts the memory that the work keeps meanwhile as a buffer.
#[derive(Debug)]
pub struct Slices {
    tier: Rc<Tier>,
    /// The bytes that this slice may still use; `None` if the work cannot pause.
    left: Option<usize>,
    /// Whether the read of the next page was started before the last pause.
    has_asked: bool,
    memory: usize,
}

impl Slices {
    /// For new work.
    #[must_use]
    pub fn new(tier: &Rc<Tier>) -> Self {
        Self {
            tier: Rc::clone(tier),
            left: None,
            has_asked: false,
            memory: 0,
        }
    }

    /// Begins a slice. Unless the work `may_pause`, it runs to its end, and all clients wait for its reads. The same holds when
    /// all other paused work together keeps too much memory. Returns whether the slice may end before the work.
    pub fn begin(&mut self, may_pause: bool) -> bool {
        let of_others = self.tier.slices_memory.get() - self.memory;
        let has_room = of_others as u64 <= self.tier.whole_bytes_max();
        self.left = (may_pause && has_room).then_some(SLICE_BYTES);
        self.left.is_some()
    }

    /// Whether the present slice can end before the work.
    #[must_use]
    pub const fn may_pause(&self) -> bool {
        self.left.is_some()
    }

    /// Notes that the pages which were read ahead can leave the cache before the next slice. That slice then reads them in the
    /// background again.
    pub const fn note_long_pause(&mut self) {
        self.has_asked = false;
    }

    /// The largest reply that the work may build.
    #[must_use]
    pub fn reply_bytes_max(&self) -> usize {
        usize::try_from(self.tier.whole_bytes_max()).unwrap_or(usize::MAX)
    }

    /// Says how much memory the work keeps.
    pub fn set_memory(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.memory, bytes);
        self.tier.slices_memory.update(|all| all - before + bytes);
    }

    /// Counts work on `bytes`. Returns false if the slice was over already.
    pub(crate) fn spend(&mut self, bytes: usize) -> bool {
        let goes_on = self.left != Some(0);
        self.left = self.left.map(|left| left.saturating_sub(bytes));
        goes_on
    }

    /// The bytes of the next page; `None` if the slice ends before it.
    pub(crate) fn read(&mut self, page: &Page) -> ColdResult<Option<Vec<u8>>> {
        let tier = &self.tier;
        // If the read has failed, or another client has taken its bytes, only a blocking read makes sure that the work goes on.
        let is_overdue = std::mem::take(&mut self.has_asked) && tier.running_read(page).is_none();
        let is_ready = self.left.is_none() || is_overdue || tier.is_page_cached(page);
        if !is_ready || !self.spend(page.bytes().max(PAGE_BYTES_MIN)) {
            return Ok(None);
        }
        self.tier.stats.borrow_mut().fetched += 1;
        self.tier.read_page(page).map(Some)
    }

    /// Like [`Self::read`], for bytes that can also be in memory.
    pub(super) fn take<'c>(&mut self, content: &'c Content) -> ColdResult<Option<Cow<'c, [u8]>>> {
        Ok(match content {
            Content::Hot(bytes) => self.spend(bytes.len()).then_some(Cow::Borrowed(bytes)),
            Content::Cold(page) => self.read(page)?.map(Cow::Owned),
        })
    }

    /// Ends a slice, and starts to read the `next` pages, for two slices at most.
    pub(crate) fn pause<'p>(&mut self, next: impl Iterator<Item = &'p Page>) -> Pause {
        let (mut pause, mut bytes) = (Pause::Turn, 0);
        for page in next {
            self.tier.prefetch_page(page);
            if bytes < SLICE_BYTES
                && let Some(handle) = self.tier.running_read(page)
            {
                pause = Pause::Read(handle);
            }
            bytes += page.bytes().max(PAGE_BYTES_MIN);
            if bytes >= 2 * SLICE_BYTES {
                break;
            }
        }
        self.has_asked = true;
        pause
    }
}

impl Drop for Slices {
    fn drop(&mut self) {
        self.set_memory(0);
    }
}

/// A known number of elements that are visited in slices.
pub trait ElementSource {
    /// The number of elements that have not been visited.
    fn left(&self) -> usize;

    /// The bytes of memory that it takes.
    fn memory(&self) -> usize;

    /// The bytes of the pages that were written only for this source, and have not been visited.
    fn temporary_bytes(&self) -> u64 {
        0
    }

    /// Does the work for about one page, and visits the elements that this yields. If the slice ends first, returns the reason
    /// for the pause.
    ///
    /// # Errors
    /// When a page cannot be read.
    fn visit_some(
        &mut self,
        slices: &mut Slices,
        visit: &mut dyn FnMut(Element<'_>),
    ) -> ColdResult<Option<Pause>>;
}

impl ElementSource for FrozenElements {
    fn left(&self) -> usize {
        self.len
    }

    fn memory(&self) -> usize {
        self.memory
    }

    fn temporary_bytes(&self) -> u64 {
        self.temporary_bytes
    }

    fn visit_some(
        &mut self,
        slices: &mut Slices,
        visit: &mut dyn FnMut(Element<'_>),
    ) -> ColdResult<Option<Pause>> {
        self.visit_piece(slices, visit)
    }
}

/// Some elements of a paged collection as they were at one moment. The collection may go on changing.
#[derive(Debug)]
pub struct FrozenElements {
    pieces: VecDeque<Piece>,
    /// The elements in the pieces that had expired at that moment.
    expired: BTreeSet<Box<[u8]>>,
    len: usize,
    memory: usize,
    /// The size of the pages if no key has them, and otherwise 0.
    temporary_bytes: u64,
}

impl FrozenElements {
    /// Takes the pieces of a collection.
    pub fn new(pieces: impl Iterator<Item = Piece>) -> Self {
        let pieces: VecDeque<Piece> = pieces.collect();
        let copied: usize = pieces.iter().map(Piece::memory).sum();
        Self {
            len: pieces.iter().map(Piece::len).sum(),
            memory: copied + pieces.capacity() * size_of::<Piece>(),
            pieces,
            expired: BTreeSet::new(),
            temporary_bytes: 0,
        }
    }

    /// Takes the pieces of a result, which are in temporary pages.
    pub(super) fn of_result(pieces: Vec<Piece>) -> Self {
        let pages = pieces.iter().filter_map(Piece::page);
        Self {
            temporary_bytes: pages.map(|page| page.bytes() as u64).sum(),
            ..Self::new(pieces.into_iter())
        }
    }

    /// Leaves out the `expired` elements, all of which are in the pieces.
    pub fn hide<'a>(&mut self, expired: impl Iterator<Item = &'a [u8]>) {
        for element in expired {
            self.expired.insert(element.into());
            self.len -= 1;
            self.memory += element.len() + size_of::<Box<[u8]>>();
        }
    }

    /// Whether [`Self::hide`] has left out any elements.
    pub(super) fn has_hidden(&self) -> bool {
        !self.expired.is_empty()
    }

    /// Keeps the pieces for whose number of elements `keep` returns true. No element may be hidden.
    pub(super) fn retain_pieces(&mut self, mut keep: impl FnMut(usize) -> bool) {
        let pieces = std::mem::take(&mut self.pieces).into_iter();
        *self = Self::new(pieces.filter(|piece| keep(piece.len())));
    }

    /// The pieces, and the hidden elements in them.
    pub(super) fn into_pieces(self) -> (VecDeque<Piece>, BTreeSet<Box<[u8]>>) {
        (self.pieces, self.expired)
    }

    /// The number of elements that have not been visited.
    #[must_use]
    pub const fn left(&self) -> usize {
        self.len
    }

    /// The bytes of memory that it takes.
    #[must_use]
    pub const fn memory(&self) -> usize {
        self.memory
    }

    /// Visits the unexpired elements of the next piece (a cold page, or a copy of hot elements),
    /// and drops it. If the time slice ends first, returns the reason for the pause and keeps the
    /// piece.
    ///
    /// # Errors
    /// When its page cannot be read.
    pub fn visit_piece(
        &mut self,
        slices: &mut Slices,
        visit: &mut dyn FnMut(Element<'_>),
    ) -> ColdResult<Option<Pause>> {
        let Some(piece) = self.pieces.front() else {
            return Ok(None);
        };

        let mut visible = 0;
        let visit = &mut |element: Element<'_>| {
            let is_expired = |name: &[u8]| self.expired.contains(name);
            if self.expired.is_empty() || !with_text(element.name, is_expired) {
                visible += 1;
                visit(element);
            }
        };
        let Some(bytes) = slices.take(&piece.content)? else {
            let near = self.pieces.iter().take(PAGES_AHEAD_MAX);
            return Ok(Some(slices.pause(near.filter_map(Piece::page))));
        };
        piece.visit(&bytes, visit);

        self.len -= visible;
        self.memory -= piece.memory();
        let page_bytes = piece.page().map_or(0, Page::bytes);
        self.temporary_bytes = self.temporary_bytes.saturating_sub(page_bytes as u64);
        self.pieces.pop_front();
        Ok(None)
    }
}
