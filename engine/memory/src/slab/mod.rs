//! The slab allocator for records: pages with cells of equal size.
//!
//! A page has 4, 16 or 64 KiB and cells of one size class. A bitmap outside the page says which cells
//! are used. A table maps page numbers to addresses. A record id is a page number and an offset in
//! units of four bytes. A record that is too large for a size class has its own heap block with its own page
//! number, so that every id is resolved in the same way. The first records of a slab are on the heap too, each as a
//! page of one cell, so that a small database does not pay a whole page for each size class.
//! Invariants: 1. the two lists of a class contain exactly its pages that have both free and used cells: one has
//! those that a compaction empties, the other one the rest. 2. A page without used cells is freed at once, and
//! its number is in `free_pages`. 3. Freeing a record writes nothing to its page, which a forked child may share.
//! Cost: O(1) to allocate, free and resolve a record, except for a new page (O(log chunks)). Size classes:
//! steps of 4 bytes up to 128, then sixteen steps for each doubling up to 16 KiB.

mod compact;
mod detach;
mod used_cells;
mod walk;

pub(crate) use compact::Census;
pub(crate) use detach::DetachedRecords;

use std::alloc::Layout;
use std::any::Any;
use std::cell::Cell;
use std::ptr::NonNull;
use std::rc::Rc;

use crate::cell_pool::CellPool;
use crate::chunked_vec::heap_bytes;
use crate::hash::{index, low_byte, low_u16, low_u32};
use crate::heap_cells::HeapCells;
use crate::pages::{ChunkKind, PageSource};
use crate::templates::Templates;
use used_cells::UsedCells;

/// Identifies a record. The id is stable until the record is removed, changes its size, or is moved by a
/// compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EntryId(u64);

impl EntryId {
    /// The number of bits in a record id.
    pub const BITS: u32 = 38;

    /// The id as a number, less than 2^38 and never 0.
    #[inline]
    pub fn get(self) -> u64 {
        self.0
    }

    #[inline]
    pub(crate) fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    #[inline]
    fn new(page: u32, unit: u16) -> Self {
        debug_assert!(unit >> PAGE_SHIFT == 0, "a unit lies in its page");
        Self((u64::from(page) << PAGE_SHIFT) | u64::from(unit))
    }

    #[inline]
    fn page(self) -> usize {
        index(self.0 >> PAGE_SHIFT)
    }

    #[inline]
    fn unit(self) -> usize {
        index(self.0 & ((1 << PAGE_SHIFT) - 1))
    }
}

const UNIT: usize = 4;
const PAGE_SHIFT: u32 = 14;
const PAGES_MAX: usize = 1 << (EntryId::BITS - PAGE_SHIFT);
const CLASSES: usize = 32 + 7 * 16;
/// The largest record that fits into a slab page, in bytes.
pub(crate) const CELL_BYTES_MAX: usize = 16 << 10;
const LARGE: u8 = u8::MAX;
const LARGE_ALIGN: usize = 8;
/// The end of a list of pages. It is 0, so that a default `Page` or `Class` is not linked to any page.
const NO_PAGE: u32 = 0;
const TIERS: [usize; 3] = [4 << 10, 16 << 10, 64 << 10];
/// A size class uses pages of size `TIERS[i]` until its pages total `TIER_ENDS[i]` bytes; then it uses larger pages.
const TIER_ENDS: [usize; 2] = [16 << 10, 128 << 10];
/// A slab takes its first chunk when it has more records than this.
const HEAP_CELLS_MAX: usize = 64;

/// The size class for records of `bytes` bytes.
#[inline]
fn class_of(bytes: usize) -> usize {
    debug_assert!(
        (1..=CELL_BYTES_MAX).contains(&bytes),
        "the size fits a size class"
    );
    if bytes <= 128 {
        return (bytes - 1) / UNIT;
    }
    let doubling = (bytes - 1).ilog2() - 7;
    32 + index(u64::from(doubling)) * 16 + ((bytes - 1) >> (doubling + 3)) - 16
}

/// The size of a cell of `class`, in bytes.
#[inline]
fn cell_bytes(class: usize) -> usize {
    if class < 32 {
        return (class + 1) * UNIT;
    }
    let doubling = (class - 32) / 16;
    let step = (class - 32) % 16;
    (17 + step) << (doubling + 3)
}

#[derive(Debug, Default)]
struct Page {
    class: u8,
    tier: u8,
    cells: u16,
    /// The number of used cells.
    live: u16,
    /// No cell before this one is free.
    search_from: u16,
    used: UsedCells,
    /// Set while a compaction empties this page. It then gets new records only if its size class has no other room.
    is_leaving: bool,
    /// Whether this is a single cell on the heap, in place of a page of its tier.
    is_on_heap: bool,
    previous: u32,
    next: u32,
    /// For a large record: the size of its heap block, in bytes.
    block_bytes: usize,
}

impl Page {
    /// The size of a page with cells.
    fn bytes(&self) -> usize {
        if self.is_on_heap {
            cell_bytes(usize::from(self.class))
        } else {
            TIERS[usize::from(self.tier)]
        }
    }

    #[inline]
    fn is_full(&self) -> bool {
        self.live == self.cells
    }

    /// Asserts that the bitmap agrees with the counts.
    fn check(&self) {
        if self.class == LARGE {
            return;
        }

        let used_before = |end: u16| {
            let is_before = |cell: &usize| *cell < usize::from(end);
            self.used.iter().take_while(is_before).count()
        };
        assert_eq!(self.used.iter().count(), usize::from(self.live));
        assert_eq!(used_before(self.cells), usize::from(self.live));
        assert_eq!(
            used_before(self.search_from),
            usize::from(self.search_from),
            "the search skips no free cell"
        );
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Class {
    /// The first page with a free cell.
    head: u32,
    /// The head of the list of pages that a compaction is emptying.
    leaving: u32,
    /// The total size of the pages of this class, in units of 4 KiB.
    size_in_small_pages: u32,
}

/// Says how to allocate a large record: with its exact size, or with spare capacity because it is likely to grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Room {
    Exact,
    ToGrow,
}

/// The slabs of one store.
pub(crate) struct Slab {
    addresses: Vec<NonNull<u8>>,
    pages: Vec<Page>,
    free_pages: Vec<u32>,
    classes: [Class; CLASSES],
    pools: [CellPool; 3],
    heap: HeapCells<UNIT>,
    live: usize,
    live_bytes: usize,
    large: usize,
    large_bytes: usize,
    /// The current time in unix milliseconds. The owner of the store keeps it up to date.
    pub(crate) clock: Rc<Cell<u64>>,
    /// Whether a forked child shares the pages, so that a write to a record copies its page. The owner keeps it up to date.
    pub(crate) is_forked: Rc<Cell<bool>>,
    /// Data of the store's owner, which `EntryRef::dictionaries` returns.
    pub(crate) dictionaries: Rc<dyn Any>,
    /// Data of the store's owner, which `EntryRef::context` returns.
    pub(crate) context: Rc<dyn Any>,
    /// The lists of names that the records share. They are here because an `EntryRef` reaches only the slab.
    pub(crate) templates: Templates,
}

impl Slab {
    pub(crate) fn new(source: &Rc<dyn PageSource>) -> Self {
        Self {
            addresses: Vec::new(),
            pages: Vec::new(),
            free_pages: Vec::new(),
            classes: [Class::default(); CLASSES],
            pools: TIERS.map(|bytes| CellPool::new(source.clone(), ChunkKind::Records, bytes)),
            heap: HeapCells::default(),
            live: 0,
            live_bytes: 0,
            large: 0,
            large_bytes: 0,
            dictionaries: Rc::new(()),
            clock: Rc::default(),
            is_forked: Rc::default(),
            context: Rc::new(()),
            templates: Templates::default(),
        }
    }

    /// Number of records.
    pub(crate) fn live(&self) -> usize {
        self.live
    }

    /// Bytes of the cells and blocks of all records.
    pub(crate) fn live_bytes(&self) -> usize {
        self.live_bytes
    }

    /// The number of records that are too large for a page, and the total size of their heap blocks.
    pub(crate) fn large(&self) -> (usize, usize) {
        (self.large, self.large_bytes)
    }

    /// Bytes of slab pages in use.
    pub(crate) fn page_bytes(&self) -> usize {
        self.pools.iter().map(CellPool::used_bytes).sum::<usize>() + self.heap.bytes()
    }

    /// Bytes of the pages that are in no chunk.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.heap.bytes()
    }

    /// Bytes acquired from the page source.
    pub(crate) fn chunk_bytes(&self) -> usize {
        self.pools.iter().map(CellPool::chunk_bytes).sum()
    }

    /// The address of the record `id`.
    ///
    /// # Safety
    ///
    /// `id` is live in this slab.
    #[inline]
    pub(crate) unsafe fn address(&self, id: EntryId) -> NonNull<u8> {
        debug_assert!(
            self.pages[id.page()].live > 0,
            "the page of a live record is in use"
        );
        // SAFETY: the page of a live record is in the table.
        let page = unsafe { *self.addresses.get_unchecked(id.page()) };
        // SAFETY: a live record's offset lies inside its page.
        unsafe { page.add(id.unit() * UNIT) }
    }

    /// The size of the cell or block of `id`, in bytes.
    #[inline]
    pub(crate) fn capacity(&self, id: EntryId) -> usize {
        let page = &self.pages[id.page()];
        match page.class {
            LARGE => page.block_bytes,
            class => cell_bytes(usize::from(class)),
        }
    }

    /// The memory that the record `id` takes, in bytes: its heap block, or its share of its page.
    pub(crate) fn footprint(&self, id: EntryId) -> usize {
        let page = &self.pages[id.page()];
        match page.class {
            LARGE => heap_bytes(page.block_bytes) + size_of::<Page>() + size_of::<NonNull<u8>>(),
            class => {
                // A cell on the heap counts the same, so that the result does not depend on which key came first.
                let page_bytes = TIERS[usize::from(page.tier)];
                page_bytes / (page_bytes / cell_bytes(usize::from(class)))
            }
        }
    }

    /// Whether the record `id` can stay in its cell or block when its size changes from `old` to `new` bytes.
    #[inline]
    pub(crate) fn stays(&self, id: EntryId, old: usize, new: usize) -> bool {
        if old.max(new) <= CELL_BYTES_MAX {
            return class_of(old) == class_of(new);
        }
        let capacity = self.capacity(id);
        debug_assert!(old <= capacity, "a record fits into its cell or block");
        old.min(new) > CELL_BYTES_MAX && (capacity / 2..=capacity).contains(&new)
    }

    /// Allocates a record of `bytes` bytes (not 0), and returns its id and address. `room` matters
    /// only for a record that is too large for a cell.
    #[inline]
    pub(crate) fn allocate(&mut self, bytes: usize, room: Room) -> (EntryId, NonNull<u8>) {
        self.live += 1;
        if bytes > CELL_BYTES_MAX {
            return self.allocate_large(bytes, room);
        }

        let class = class_of(bytes);
        if self.classes[class].head == NO_PAGE {
            self.open_page(class);
        }
        let number = self.classes[class].head;
        let cell = cell_bytes(class);
        self.live_bytes += cell;

        let page = &mut self.pages[number as usize];
        let taken = page.used.take_first_free(usize::from(page.search_from));
        debug_assert!(
            taken < usize::from(page.cells),
            "a cell lies inside its page"
        );
        page.live += 1;
        page.search_from = low_u16(taken + 1);

        let offset = taken * cell;
        // SAFETY: the page exists, and it was not full, so its first free cell lies in it.
        let at = unsafe { self.addresses[number as usize].add(offset) };

        // The list of a size class has only pages with a free cell.
        if page.is_full() {
            page.search_from = page.cells;
            self.unlink(number);
        }
        (EntryId::new(number, low_u16(offset / UNIT)), at)
    }

    /// Frees the record `id`.
    ///
    /// # Safety
    ///
    /// `id` is live in this slab; it is no longer used after this.
    #[inline]
    pub(crate) unsafe fn free(&mut self, id: EntryId) {
        self.live -= 1;
        let page = &mut self.pages[id.page()];
        if page.class == LARGE {
            // SAFETY: as promised by the caller.
            return unsafe { self.free_large(id) };
        }

        let was_full = page.is_full();
        let cell = cell_bytes(usize::from(page.class));
        debug_assert!(
            (id.unit() * UNIT).is_multiple_of(cell),
            "the id is that of a cell"
        );
        // A division of 16 bits is much faster than one of 64 bits on older CPUs.
        let freed = low_u16(id.unit()) / low_u16(cell / UNIT);
        page.used.free(usize::from(freed));
        page.search_from = page.search_from.min(freed);
        page.live -= 1;
        self.live_bytes -= cell;

        // The list of a size class has only pages with a free cell, and an empty page is released.
        let number = low_u32(id.page() as u64);
        let is_empty = page.live == 0;
        if is_empty {
            if !was_full {
                self.unlink(number);
            }
            self.close_page(number);
        } else if was_full {
            self.link(number);
        }
    }

    /// The head of the list to which the page `number` belongs.
    fn first_of(&mut self, number: u32) -> &mut u32 {
        let page = &self.pages[number as usize];
        let class = &mut self.classes[usize::from(page.class)];
        if page.is_leaving {
            &mut class.leaving
        } else {
            &mut class.head
        }
    }

    fn link(&mut self, number: u32) {
        debug_assert!(
            !self.pages[number as usize].is_full(),
            "a listed page has a free cell"
        );
        let next = std::mem::replace(self.first_of(number), number);
        if next != NO_PAGE {
            self.pages[next as usize].previous = number;
        }
        let page = &mut self.pages[number as usize];
        page.previous = NO_PAGE;
        page.next = next;
    }

    fn unlink(&mut self, number: u32) {
        let Page { previous, next, .. } = self.pages[number as usize];
        if previous == NO_PAGE {
            let first = self.first_of(number);
            debug_assert_eq!(*first, number, "the page is in the list of its class");
            *first = next;
        } else {
            self.pages[previous as usize].next = next;
        }
        if next != NO_PAGE {
            let next = &mut self.pages[next as usize];
            debug_assert_eq!(next.previous, number, "lists are linked both ways");
            next.previous = previous;
        }
    }

    /// Provides a page with free cells for `class`: reuses a page that a compaction is emptying, or allocates a new
    /// one.
    #[cold]
    fn open_page(&mut self, class: usize) {
        if self.classes[class].leaving != NO_PAGE {
            self.cancel_leaving(self.classes[class].leaving);
            return;
        }

        // A class with many pages, or with large cells, gets larger pages. `TIERS` has the three
        // page sizes, and a page should hold at least four cells.
        let cell = cell_bytes(class);
        let class_bytes = self.classes[class].size_in_small_pages as usize * TIERS[0];
        let by_class = TIER_ENDS.iter().filter(|&&end| class_bytes >= end).count();
        let by_cell = TIERS.iter().filter(|&&bytes| bytes < 4 * cell).count();
        let tier = by_class.max(by_cell).min(TIERS.len() - 1);

        let mut page = Page {
            class: low_byte(class as u64),
            tier: low_byte(tier as u64),
            is_on_heap: self.chunk_bytes() == 0 && self.heap.count() < HEAP_CELLS_MAX,
            ..Page::default()
        };
        page.cells = low_u16(page.bytes() / cell);
        page.used = UsedCells::new(usize::from(page.cells));

        let address = if page.is_on_heap {
            self.heap.allocate(cell)
        } else {
            self.classes[class].size_in_small_pages += low_u32((TIERS[tier] / TIERS[0]) as u64);
            self.pools[tier].allocate()
        };
        let number = self.number(address, page);
        self.link(number);
    }

    fn close_page(&mut self, number: u32) {
        let page = std::mem::take(&mut self.pages[number as usize]);
        debug_assert_eq!(page.live, 0, "a freed page has no records");
        let address = std::mem::replace(&mut self.addresses[number as usize], NonNull::dangling());
        self.free_pages.push(number);
        if page.is_on_heap {
            return self.heap.give(address);
        }

        let tier = usize::from(page.tier);
        self.classes[usize::from(page.class)].size_in_small_pages -=
            low_u32((TIERS[tier] / TIERS[0]) as u64);
        // SAFETY: the page came from this pool and has no live cell.
        unsafe { self.pools[tier].give(address) }
    }

    /// Adds a page to the table and returns its number, which may have belonged to a freed page.
    fn number(&mut self, address: NonNull<u8>, page: Page) -> u32 {
        debug_assert_eq!(
            self.addresses.len(),
            self.pages.len(),
            "each page has an address"
        );

        if let Some(number) = self.free_pages.pop() {
            debug_assert_eq!(
                self.pages[number as usize].live, 0,
                "the number belongs to no page"
            );
            self.addresses[number as usize] = address;
            self.pages[number as usize] = page;
            return number;
        }

        if self.pages.is_empty() {
            // No page has the number 0, so that no record id is 0.
            self.addresses.push(NonNull::dangling());
            self.pages.push(Page::default());
        }

        assert!(
            self.pages.len() < PAGES_MAX,
            "record ids can address 1 TiB only"
        );
        self.addresses.push(address);
        self.pages.push(page);
        low_u32(self.pages.len() as u64 - 1)
    }

    /// Allocates a record that is too large for a cell on the heap. It gets a page number of its own.
    #[cold]
    fn allocate_large(&mut self, bytes: usize, room: Room) -> (EntryId, NonNull<u8>) {
        let block_bytes = match room {
            Room::Exact => bytes.next_multiple_of(LARGE_ALIGN),
            Room::ToGrow => (bytes + bytes.min(1 << 20)).next_multiple_of(LARGE_ALIGN),
        };

        let layout = large_layout(block_bytes);
        // SAFETY: the layout's size is not zero.
        let block = unsafe { std::alloc::alloc(layout) };
        let address = NonNull::new(block).unwrap_or_else(|| std::alloc::handle_alloc_error(layout));

        self.large += 1;
        self.large_bytes += block_bytes;
        self.live_bytes += block_bytes;
        let page = Page {
            class: LARGE,
            live: 1,
            block_bytes,
            ..Page::default()
        };
        (EntryId::new(self.number(address, page), 0), address)
    }

    /// # Safety
    ///
    /// `id` is a live large record.
    #[cold]
    unsafe fn free_large(&mut self, id: EntryId) {
        let page = &mut self.pages[id.page()];
        let block_bytes = page.block_bytes;
        debug_assert_eq!(page.live, 1, "the record was freed before");
        page.live = 0;
        let address = std::mem::replace(&mut self.addresses[id.page()], NonNull::dangling());
        self.large -= 1;
        self.large_bytes -= block_bytes;
        self.live_bytes -= block_bytes;
        self.free_pages.push(low_u32(id.page() as u64));
        // SAFETY: the block was allocated with this layout and its only user is gone.
        unsafe { std::alloc::dealloc(address.as_ptr(), large_layout(block_bytes)) }
    }

    /// Frees all pages at once.
    ///
    /// # Safety
    ///
    /// No record is used any longer, and all large records were freed before.
    pub(crate) unsafe fn clear(&mut self) {
        debug_assert_eq!(self.large, 0, "large records are freed one by one");
        // SAFETY: the caller's promise.
        unsafe { self.leak() }
    }

    /// Frees all pages at once, and leaks the blocks of large records.
    ///
    /// # Safety
    ///
    /// No record is used any longer.
    pub(crate) unsafe fn leak(&mut self) {
        self.addresses = Vec::new();
        self.pages = Vec::new();
        self.free_pages = Vec::new();
        self.classes = [Class::default(); CLASSES];
        self.templates = Templates::default();
        self.heap = HeapCells::default();
        for pool in &mut self.pools {
            // SAFETY: the caller promises that no record is used any longer.
            unsafe { pool.clear() }
        }
        self.live = 0;
        self.live_bytes = 0;
        self.large = 0;
        self.large_bytes = 0;
    }

    fn check_list(&self, class: usize, first: u32, is_leaving: bool) {
        let mut number = first;
        let mut previous = NO_PAGE;
        while number != NO_PAGE {
            let page = &self.pages[number as usize];
            assert_eq!(
                (usize::from(page.class), page.is_leaving),
                (class, is_leaving),
                "a page is in the list of its class"
            );
            assert_eq!(page.previous, previous, "lists are linked both ways");
            assert!(
                !page.is_full() && page.live > 0,
                "a listed page has used and free cells"
            );
            previous = number;
            number = page.next;
        }
    }

    /// Asserts the invariants.
    pub(crate) fn check(&self) {
        self.pools.iter().for_each(CellPool::check);
        for (class, state) in self.classes.iter().enumerate() {
            for (first, is_leaving) in [(state.head, false), (state.leaving, true)] {
                self.check_list(class, first, is_leaving);
            }
        }

        let mut free = vec![false; self.pages.len()];
        for &number in &self.free_pages {
            free[number as usize] = true;
        }
        let mut live = 0;
        let mut bytes = 0;
        for (number, page) in self.pages.iter().enumerate().skip(1) {
            let is_free = free[number];
            assert_eq!(is_free, page.live == 0, "a page without records is free");
            if is_free {
                continue;
            }
            page.check();
            let cells = usize::from(page.live);
            live += cells;
            bytes += match page.class {
                LARGE => page.block_bytes,
                class => cells * cell_bytes(usize::from(class)),
            };
        }

        assert_eq!(
            (live, bytes),
            (self.live, self.live_bytes),
            "the number and bytes of records"
        );
    }
}

fn large_layout(bytes: usize) -> Layout {
    Layout::from_size_align(bytes, LARGE_ALIGN).expect("a record is smaller than the address space")
}

#[cfg(test)]
mod tests {
    use super::{CELL_BYTES_MAX, CLASSES, cell_bytes, class_of};

    #[test]
    fn every_size_has_the_smallest_class_that_holds_it() {
        for bytes in 1..=CELL_BYTES_MAX {
            let class = class_of(bytes);
            assert!(class < CLASSES && cell_bytes(class) >= bytes);
            assert!(class == 0 || cell_bytes(class - 1) < bytes);
        }
    }
}
