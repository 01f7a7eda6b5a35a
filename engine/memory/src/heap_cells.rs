//! The first few cells of a store, which come from the global allocator.
//!
//! A chunk takes at least one page of the system, and so does each size class of records. With thousands of small
//! databases, those pages would be nearly empty. On the heap, the databases share them.
//! Cost: freeing a cell searches all cells, so the owner keeps them few.

use std::alloc::Layout;
use std::ptr::NonNull;

use crate::cell_pool::DetachedChunk;

/// Owns heap blocks that are aligned to `ALIGN` bytes. Their addresses are valid until they are freed.
#[derive(Default)]
pub(crate) struct HeapCells<const ALIGN: usize> {
    cells: Vec<DetachedChunk>,
    bytes: usize,
}

impl<const ALIGN: usize> HeapCells<ALIGN> {
    pub(crate) fn count(&self) -> usize {
        self.cells.len()
    }

    /// Bytes of all cells.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn contains(&self, cell: NonNull<u8>) -> bool {
        self.cells.iter().any(|own| own.base() == cell)
    }

    /// Allocates a cell with undefined content.
    pub(crate) fn allocate(&mut self, bytes: usize) -> NonNull<u8> {
        assert!(bytes > 0, "a cell is not empty");
        let layout = Self::layout(bytes);
        // SAFETY: the layout's size is not zero.
        let block = unsafe { std::alloc::alloc(layout) };
        let base = NonNull::new(block).unwrap_or_else(|| std::alloc::handle_alloc_error(layout));

        // SAFETY: the block is new, and `free` uses the same layout.
        let cell = unsafe { DetachedChunk::new(base, bytes, Self::free) };
        self.cells.push(cell);
        self.bytes += bytes;
        base
    }

    /// Frees a cell that came from `allocate`.
    pub(crate) fn give(&mut self, cell: NonNull<u8>) {
        let position = self.cells.iter().rposition(|own| own.base() == cell);
        let position = position.expect("the cell was allocated here");
        self.bytes -= self.cells.swap_remove(position).bytes();
    }

    /// Moves all cells to `detached`.
    pub(crate) fn detach(&mut self, detached: &mut Vec<DetachedChunk>) {
        detached.extend(std::mem::take(self).cells);
    }

    fn layout(bytes: usize) -> Layout {
        Layout::from_size_align(bytes, ALIGN).expect("a cell has a few KiB at most")
    }

    /// # Safety
    ///
    /// `base` and `bytes` are those of one earlier `allocate`, and the cell is no longer used.
    unsafe fn free(base: NonNull<u8>, bytes: usize) {
        // SAFETY: the caller's promise.
        unsafe { std::alloc::dealloc(base.as_ptr(), Self::layout(bytes)) }
    }
}
