//! Active defrag of the slab allocator. Empties sparsely used memory: first pages with few records, then chunks with
//! few pages.
//!
//! Shape: a page or chunk that is chosen gets no new records or pages. Its records are moved one by one into
//! the free cells of other pages ([`Slab::move_record`]); a page is moved as a whole, so that the ids of its
//! records stay valid ([`Slab::move_page`]).
//! Cost: choosing looks at a limited number of pages in a call, so that the work can be done in slices.

use super::{CLASSES, EntryId, LARGE, NO_PAGE, Slab, TIERS};
use crate::hash::low_u32;

/// A page is emptied only if at most this many eighths of its cells are used. Emptying a fuller page costs more than
/// it saves.
const USED_EIGHTHS_MAX: usize = 7;

/// How many cells the pages of a size class have, and how many are used.
#[derive(Clone, Copy, Debug, Default)]
struct Cells {
    all: usize,
    used: usize,
}

/// The numbers of total and of used cells for each size class.
#[derive(Debug)]
pub(crate) struct Census([Cells; CLASSES]);

impl Census {
    pub(crate) const fn new() -> Self {
        Self([Cells { all: 0, used: 0 }; CLASSES])
    }
}

impl Slab {
    /// Adds the cells of `count` pages, starting at page `first`, to `census`. Returns the next page number, or
    /// `None` after the last page.
    pub(crate) fn count_cells(
        &self,
        first: usize,
        count: usize,
        census: &mut Census,
    ) -> Option<usize> {
        let end = (first + count).min(self.pages.len());
        for page in self.pages.get(first..end).unwrap_or_default() {
            if page.class != LARGE && page.live > 0 {
                let class = &mut census.0[usize::from(page.class)];
                class.all += usize::from(page.cells);
                class.used += usize::from(page.live);
                debug_assert!(class.used <= class.all, "more records than cells");
            }
        }
        (end < self.pages.len()).then_some(end)
    }

    /// Checks `count` pages, starting at page `first`, and chooses those to be emptied. Their records must fit into
    /// the other pages of their size class. Returns the next page number, or `None` after the last page.
    pub(crate) fn choose_pages(
        &mut self,
        first: usize,
        count: usize,
        census: &mut Census,
    ) -> Option<usize> {
        let end = (first + count).min(self.pages.len());
        for number in first..end {
            let page = &self.pages[number];
            if page.class == LARGE || page.live == 0 || page.is_full() || page.is_leaving {
                continue;
            }

            let all = usize::from(page.cells);
            let used = usize::from(page.live);
            let class = &mut census.0[usize::from(page.class)];
            let is_mostly_empty = used * 8 <= all * USED_EIGHTHS_MAX;
            let is_at_most_average = used * class.all <= all * class.used;
            let has_room_elsewhere = class.all.saturating_sub(class.used) >= all;
            if is_mostly_empty && is_at_most_average && has_room_elsewhere {
                class.all -= all;
                self.begin_leaving(low_u32(number as u64));
            }
        }

        (end < self.pages.len()).then_some(end)
    }

    /// Chooses a page with free cells to be emptied.
    fn begin_leaving(&mut self, number: u32) {
        self.set_leaving(number, true);
    }

    /// Offers a page that was being emptied for allocations again.
    pub(super) fn cancel_leaving(&mut self, number: u32) {
        self.set_leaving(number, false);
    }

    /// Sets whether a page with free cells is being emptied, and moves it to the matching list of its class.
    fn set_leaving(&mut self, number: u32, is_leaving: bool) {
        debug_assert_ne!(
            self.pages[number as usize].is_leaving, is_leaving,
            "the page is in the other list"
        );
        self.unlink(number);
        self.pages[number as usize].is_leaving = is_leaving;
        self.link(number);
    }

    /// Whether a compaction still has records to move out of the pages that it has chosen to empty.
    pub(crate) fn has_leaving_pages(&self) -> bool {
        self.classes.iter().any(|class| class.leaving != NO_PAGE)
    }

    /// Whether the record `id` is in a page that a compaction is emptying, so that it should be moved.
    #[inline]
    pub(crate) fn is_leaving(&self, id: EntryId) -> bool {
        self.pages[id.page()].is_leaving
    }

    /// Moves a record of `bytes` bytes to another page. Returns its new id; the old one is no longer valid.
    ///
    /// # Safety
    ///
    /// `id` is live in this slab and has `bytes` bytes. Nothing refers to the memory of the record.
    pub(crate) unsafe fn move_record(&mut self, id: EntryId, bytes: usize) -> EntryId {
        // SAFETY: the caller's promise.
        let old = unsafe { self.address(id) };
        debug_assert!(bytes <= self.capacity(id), "the record has this many bytes");
        let (new_id, new) = self.allocate(self.capacity(id), super::Room::Exact);
        debug_assert!(
            !self.is_leaving(new_id),
            "the record moves to a page that stays"
        );
        // SAFETY: both cells have at least `bytes` bytes and are distinct, because both are live. Copying
        // without type keeps the provenance of an object's pointer.
        unsafe { new.copy_from_nonoverlapping(old, bytes) }
        // SAFETY: the caller's promise.
        unsafe { self.free(id) }
        new_id
    }

    /// Chooses chunks to be emptied. Returns whether there are any.
    pub(crate) fn choose_chunks(&mut self) -> bool {
        // Every pool must choose its chunks, so do not use `any`, which stops at the first true.
        let chosen = self.pools.iter_mut().map(|pool| pool.choose_chunks());
        chosen.fold(false, |any, has_some| any | has_some)
    }

    /// Moves pages out of the chunks that are being emptied, starting at page `first`, until `bytes` bytes were
    /// moved or `count` pages were checked. Returns the moved bytes, and the next page number or `None` after the
    /// last page.
    pub(crate) fn move_pages(
        &mut self,
        first: usize,
        count: usize,
        bytes: usize,
    ) -> (usize, Option<usize>) {
        let end = (first + count).min(self.pages.len());
        let mut number = first;
        let mut moved = 0;

        while number < end && moved < bytes {
            let page = &self.pages[number];
            let tier = usize::from(page.tier);
            let is_in_chunk = page.class != LARGE && !page.is_on_heap && page.live > 0;
            if is_in_chunk && self.pools[tier].is_leaving(self.addresses[number]) {
                self.move_page(number);
                moved += TIERS[tier];
            }
            number += 1;
        }

        (moved, (number < self.pages.len()).then_some(number))
    }

    fn move_page(&mut self, number: usize) {
        let tier = usize::from(self.pages[number].tier);
        let old = self.addresses[number];
        // SAFETY: the page came from this pool, and its records are found at the new address from now on.
        self.addresses[number] = unsafe { self.pools[tier].move_cell(old) };
    }
}
