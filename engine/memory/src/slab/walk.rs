//! Iterates over all records of a slab in memory order.
//!
//! Pages are visited by number, and the cells of a page by address. To find out which cells are free, the iteration
//! first copies the free list of a page into a bitmap. Large records come last. The order does not depend on the
//! addresses of the pages.
//! Cost: memory is read forwards and prefetched, so that there are few cache misses. A page with free cells costs
//! one more pass over its free list.

use std::ptr::NonNull;

use super::{EntryId, LARGE, NO_CELL, Page, Slab, TIERS, UNIT, cell_bytes};
use crate::hash::{low_u16, low_u32};
use crate::pages::PageSource;
use crate::prefetch::line;

/// How far ahead of the present record memory is prefetched, in bytes.
const AHEAD: usize = 512;
const WORDS: usize = TIERS[2] / UNIT / 64;

/// A bitmap of the free cells of a page: one bit for every four bytes, set if a free cell begins there.
#[derive(Debug)]
struct Freed {
    bits: [u64; WORDS],
    is_clear: bool,
}

impl Freed {
    fn new() -> Self {
        Self {
            bits: [0; WORDS],
            is_clear: true,
        }
    }

    #[inline]
    fn contains(&self, unit: u16) -> bool {
        let unit = usize::from(unit);
        self.bits[unit / 64] >> (unit % 64) & 1 == 1
    }

    /// Reads the free list of `page`, whose address is `base`.
    ///
    /// # Safety
    ///
    /// The page belongs to a slab, and is not written meanwhile.
    unsafe fn fill(&mut self, page: &Page, base: NonNull<u8>) {
        if !self.is_clear {
            self.bits.fill(0);
        }
        self.is_clear = page.free == NO_CELL;
        let mut unit = page.free;
        while unit != NO_CELL {
            debug_assert!(unit < page.fresh, "a free cell was used before");
            let at = usize::from(unit);
            self.bits[at / 64] |= 1 << (at % 64);
            // SAFETY: units of a page's list lie inside the page.
            let cell = unsafe { base.add(at * UNIT) };
            // SAFETY: a freed cell holds the link to the next one, and cells are aligned to 4.
            unit = unsafe { cell.cast::<u16>().read() };
        }
    }
}

impl Slab {
    /// Asserts that each cell of this page is used, free, or was never used.
    pub(super) fn check_free_cells(&self, number: usize) {
        let page = &self.pages[number];
        let base = self.addresses[number];
        if page.class == LARGE {
            return;
        }

        let cells = usize::from(page.fresh) * UNIT / cell_bytes(usize::from(page.class));
        let mut free = 0;
        let mut unit = page.free;
        while unit != NO_CELL {
            free += 1;
            assert!(
                unit < page.fresh && free <= cells,
                "the list of free cells is damaged"
            );
            // SAFETY: the unit lies inside the page.
            let cell = unsafe { base.add(usize::from(unit) * UNIT) };
            // SAFETY: a freed cell holds the link to the next one, and cells are aligned to 4.
            unit = unsafe { cell.cast::<u16>().read() };
        }

        assert_eq!(
            free + usize::from(page.live),
            cells,
            "each cell is used or free"
        );
    }

    /// Calls `visit` with the id and address of every record. Stops at the first error.
    pub(crate) fn each<E>(
        &self,
        visit: &mut impl FnMut(EntryId, NonNull<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut freed = Freed::new();
        for number in self.small_pages() {
            // SAFETY: the number is that of a page with cells.
            unsafe { self.each_in_page(number, &mut freed, visit)? }
        }
        for number in self.large_pages() {
            visit(EntryId::new(number, 0), self.addresses[number as usize])?;
        }
        Ok(())
    }

    /// Like [`Self::each`], and lets `source` discard the memory of the records after their visit.
    ///
    /// # Safety
    ///
    /// No record is read after its visit.
    pub(crate) unsafe fn each_then_discard<E>(
        &self,
        source: &dyn PageSource,
        visit: &mut impl FnMut(EntryId, NonNull<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut freed = Freed::new();
        for number in self.small_pages() {
            // SAFETY: the number is that of a page with cells.
            unsafe { self.each_in_page(number, &mut freed, visit)? }
            let bytes = self.pages[number as usize].bytes();
            // SAFETY: the slab's page is memory of its source or the heap, and all its records were visited.
            unsafe { source.discard(self.addresses[number as usize], bytes) }
        }

        for number in self.large_pages() {
            let at = self.addresses[number as usize];
            visit(EntryId::new(number, 0), at)?;
            let bytes = self.pages[number as usize].block_bytes;
            // SAFETY: the block was visited and is no longer used.
            unsafe { source.discard(at, bytes) }
        }
        Ok(())
    }

    /// The numbers of the pages with used cells.
    fn small_pages(&self) -> impl Iterator<Item = u32> {
        let is_small = |page: &Page| page.live > 0 && page.class != LARGE;
        self.numbers(is_small)
    }

    /// The page numbers of the large records, each of which has a heap block of its own.
    fn large_pages(&self) -> impl Iterator<Item = u32> {
        self.numbers(|page: &Page| page.live > 0 && page.class == LARGE)
    }

    fn numbers(&self, is_one: impl Fn(&Page) -> bool) -> impl Iterator<Item = u32> {
        // Skip entry 0 of the page table: it is only a placeholder.
        let pages = self.pages.iter().enumerate().skip(1);
        pages
            .filter(move |(_, page)| is_one(page))
            .map(|(number, _)| low_u32(number as u64))
    }

    /// Calls `visit` for the records of one page.
    ///
    /// # Safety
    ///
    /// `number` is that of a page with cells.
    unsafe fn each_in_page<E>(
        &self,
        number: u32,
        freed: &mut Freed,
        visit: &mut impl FnMut(EntryId, NonNull<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        let page = &self.pages[number as usize];
        let base = self.addresses[number as usize];
        // Prefetch the page with the next number, which is usually visited next. An invalid address does no harm.
        let following = self.addresses.get(number as usize + 1);
        let following = following.map_or(base, |next| *next).as_ptr();

        // SAFETY: the page is one of this slab, which is borrowed.
        unsafe { freed.fill(page, base) }
        let cell = cell_bytes(usize::from(page.class));
        let step = low_u16(cell / UNIT);
        let used = usize::from(page.fresh) * UNIT;

        let mut unit = 0;
        while unit < page.fresh {
            let offset = usize::from(unit) * UNIT;
            line(match (offset + AHEAD).checked_sub(used) {
                None => base.as_ptr().wrapping_add(offset + AHEAD),
                Some(beyond) => following.wrapping_add(beyond),
            });
            if !freed.contains(unit) {
                // SAFETY: cells that were handed out lie inside the page.
                let at = unsafe { base.add(offset) };
                visit(EntryId::new(number, unit), at)?;
            }
            unit += step;
        }
        Ok(())
    }
}
