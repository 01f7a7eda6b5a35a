//! Iterates over all records of a slab in memory order.
//!
//! Pages are visited by number, and the cells of a page by address. Large records come last. The order does not depend on the
//! addresses of the pages.
//! Cost: memory is read forwards and prefetched, so that there are few cache misses.

use std::ptr::NonNull;

use super::{EntryId, LARGE, Page, Slab, UNIT, cell_bytes};
use crate::hash::{low_u16, low_u32};
use crate::pages::PageSource;
use crate::prefetch::line;

/// How far ahead of the present record memory is prefetched, in bytes.
const AHEAD: usize = 512;

impl Slab {
    /// Calls `visit` with the id and address of every record. Stops at the first error.
    pub(crate) fn each<E>(
        &self,
        visit: &mut impl FnMut(EntryId, NonNull<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        for number in self.small_pages() {
            // SAFETY: the number is that of a page with cells.
            unsafe { self.each_in_page(number, visit)? }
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
        for number in self.small_pages() {
            // SAFETY: the number is that of a page with cells.
            unsafe { self.each_in_page(number, visit)? }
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
        visit: &mut impl FnMut(EntryId, NonNull<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        let page = &self.pages[number as usize];
        let base = self.addresses[number as usize];
        // Prefetch the page with the next number, which is usually visited next. An invalid address does no harm.
        let following = self.addresses.get(number as usize + 1);
        let following = following.map_or(base, |next| *next).as_ptr();

        let cell = cell_bytes(usize::from(page.class));
        let end = usize::from(page.cells) * cell;
        page.used.iter().try_for_each(|used| {
            let offset = used * cell;
            line(match (offset + AHEAD).checked_sub(end) {
                None => base.as_ptr().wrapping_add(offset + AHEAD),
                Some(beyond) => following.wrapping_add(beyond),
            });
            // SAFETY: used cells lie inside the page.
            let at = unsafe { base.add(offset) };
            visit(EntryId::new(number, low_u16(offset / UNIT)), at)
        })
    }
}
