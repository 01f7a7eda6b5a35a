//! A pool of memory cells of equal size, taken from the large chunks of a page source.
//!
//! The pool allocates from the oldest chunk with a free cell, so that newer chunks can become empty and be
//! returned to the source. The first cell of a table comes from the heap, so that a small table needs no chunk.
//! Invariants: 1. a chunk is open exactly when it has a free cell and is not chosen to be emptied. 2. At most
//! one chunk is empty.
//! Cost: O(log chunks) for each operation. Cells are slab pages and segments, so there are few.
//! The order of allocation does not depend on addresses, so that simulations can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr::NonNull;
use std::rc::Rc;

use crate::heap_cells::HeapCells;
use crate::pages::{ChunkKind, FreeChunk, HeapPages, PAGE_BYTES, PageSource};

/// The alignment that segments need.
const CACHE_LINE_BYTES: usize = 64;
const CHUNK_BYTES_MIN: usize = 64 << 10;
const CHUNK_BYTES_MAX: usize = 2 << 20;
/// The maximum number of chunks that a compaction empties at a time.
const LEAVING_MAX: usize = 256;

#[derive(Debug)]
struct Chunk {
    base: NonNull<u8>,
    bytes: usize,
    /// The sequence number of the chunk in its pool. Allocation prefers the oldest chunk that has a free cell.
    age: u64,
    used: usize,
    /// The first cell that was never allocated.
    fresh: usize,
    free: Vec<usize>,
    /// Set while a compaction empties this chunk. Its cells are then allocated only if no other chunk has a free
    /// one.
    is_leaving: bool,
}

/// A chunk that belongs to no pool and no source. Dropping it frees the memory.
pub(crate) struct DetachedChunk {
    base: NonNull<u8>,
    bytes: usize,
    free: FreeChunk,
}

impl DetachedChunk {
    /// # Safety
    ///
    /// The result is the only owner of the memory, and `free` is the function that frees it.
    pub(crate) unsafe fn new(base: NonNull<u8>, bytes: usize, free: FreeChunk) -> Self {
        Self { base, bytes, free }
    }

    pub(crate) fn base(&self) -> NonNull<u8> {
        self.base
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

// SAFETY: this is the only owner of the memory, and a `FreeChunk` may be called on any thread.
unsafe impl Send for DetachedChunk {}

impl Drop for DetachedChunk {
    fn drop(&mut self) {
        // SAFETY: the promise of the caller of `new`.
        unsafe { (self.free)(self.base, self.bytes) }
    }
}

/// A pool of cells of one size.
pub(crate) struct CellPool {
    source: Rc<dyn PageSource>,
    kind: ChunkKind,
    cell_bytes: usize,
    chunks: BTreeMap<usize, Chunk>,
    /// The chunks that have a free cell, as (age, address), so that the oldest comes first.
    open: BTreeSet<(u64, usize)>,
    /// Age and address of the chunks that a compaction is emptying.
    leaving: BTreeSet<(u64, usize)>,
    /// The address of the one empty chunk that is kept, so that alternating allocations and frees do not acquire and
    /// release a chunk each time.
    spare: Option<usize>,
    acquired: u64,
    chunk_bytes: usize,
    /// The number of cells in all chunks.
    cells: usize,
    /// The number of those that are allocated.
    used: usize,
    heap: HeapCells<CACHE_LINE_BYTES>,
}

impl CellPool {
    pub(crate) fn new(source: Rc<dyn PageSource>, kind: ChunkKind, cell_bytes: usize) -> Self {
        debug_assert!(
            (1..=CHUNK_BYTES_MIN).contains(&cell_bytes),
            "each chunk has room for a cell"
        );
        Self {
            source,
            kind,
            cell_bytes,
            chunks: BTreeMap::new(),
            open: BTreeSet::new(),
            leaving: BTreeSet::new(),
            spare: None,
            acquired: 0,
            chunk_bytes: 0,
            cells: 0,
            used: 0,
            heap: HeapCells::default(),
        }
    }

    /// The source of the chunks.
    pub(crate) fn source(&self) -> &Rc<dyn PageSource> {
        &self.source
    }

    /// Bytes of all chunks that the pool has acquired from its source.
    pub(crate) fn chunk_bytes(&self) -> usize {
        self.chunk_bytes
    }

    /// Bytes of the allocated cells.
    pub(crate) fn used_bytes(&self) -> usize {
        self.used * self.cell_bytes + self.heap.bytes()
    }

    /// Bytes of the cells that are in no chunk.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.heap.bytes()
    }

    /// Allocates a cell: `cell_bytes` bytes with undefined content.
    pub(crate) fn allocate(&mut self) -> NonNull<u8> {
        if self.kind == ChunkKind::Table && self.chunks.is_empty() && self.heap.count() == 0 {
            return self.heap.allocate(self.cell_bytes);
        }

        // `open` has the chunks with a free cell, the oldest first.
        let (age, address) = match self.open.first() {
            Some(&open) => open,
            None => self.acquire(),
        };

        let chunk = self.chunks.get_mut(&address).expect("an open chunk exists");
        // Take a freed cell if there is one, and else the next that was never used.
        let cell = chunk.free.pop().unwrap_or_else(|| {
            chunk.fresh += 1;
            chunk.fresh - 1
        });
        chunk.used += 1;
        self.used += 1;

        if chunk.used * self.cell_bytes + self.cell_bytes > chunk.bytes {
            self.open.remove(&(age, address));
        }
        if self.spare == Some(address) {
            self.spare = None;
        }

        debug_assert!(
            (cell + 1) * self.cell_bytes <= chunk.bytes,
            "a cell lies inside its chunk"
        );
        // SAFETY: an open chunk has a cell of this number, wholly inside its bytes.
        unsafe { chunk.base.add(cell * self.cell_bytes) }
    }

    /// Opens a chunk when none has a free cell, and returns its age and address. It prefers a chunk that a
    /// compaction is emptying to new memory.
    fn acquire(&mut self) -> (u64, usize) {
        if let Some(kept) = self.leaving.pop_first() {
            let chunk = self.chunks.get_mut(&kept.1);
            chunk.expect("a chunk to be emptied exists").is_leaving = false;
            self.open.insert(kept);
            return kept;
        }

        // Chunks grow with the pool, so that a small pool wastes little.
        let wanted = (self.chunk_bytes / 4).next_power_of_two();
        let bytes = wanted.clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
        let base = self
            .source
            .acquire(bytes, self.kind)
            .unwrap_or_else(|| std::alloc::handle_alloc_error(HeapPages::layout(bytes)));
        let age = self.acquired;
        let address = base.addr().get();
        debug_assert!(
            address.is_multiple_of(PAGE_BYTES),
            "a chunk starts at a page"
        );

        self.acquired += 1;
        self.chunk_bytes += bytes;
        self.cells += bytes / self.cell_bytes;
        let chunk = Chunk {
            base,
            bytes,
            age,
            used: 0,
            fresh: 0,
            free: Vec::new(),
            is_leaving: false,
        };
        self.chunks.insert(address, chunk);
        self.open.insert((age, address));
        (age, address)
    }

    /// Frees a cell.
    ///
    /// # Safety
    ///
    /// `cell` came from `allocate` of this pool, was not freed since, and is no longer used.
    pub(crate) unsafe fn give(&mut self, cell: NonNull<u8>) {
        if self.heap.contains(cell) {
            return self.heap.give(cell);
        }

        let at = cell.addr().get();
        let found = self.chunks.range_mut(..=at).next_back();
        let (&address, chunk) = found.expect("the cell belongs to a chunk of this pool");
        debug_assert!(
            at < address + chunk.bytes,
            "the cell belongs to a chunk of this pool"
        );

        let number = (at - address) / self.cell_bytes;
        debug_assert_eq!(
            number * self.cell_bytes,
            at - address,
            "the address is that of a cell"
        );
        debug_assert!(number < chunk.fresh, "the cell was allocated before");
        debug_assert_ne!(
            chunk.free.last(),
            Some(&number),
            "the cell was freed before"
        );

        chunk.free.push(number);
        chunk.used -= 1;
        self.used -= 1;
        // A leaving chunk is being emptied by a compaction, so it is not offered for allocations.
        let is_leaving = chunk.is_leaving;
        let is_empty = chunk.used == 0;
        if !is_leaving {
            self.open.insert((chunk.age, address));
        }

        // One empty chunk is kept as a spare, so that a pool at the border does not acquire and release all the time.
        match self.spare {
            _ if !is_empty => {}
            // SAFETY: no cell of the chunk is handed out.
            _ if is_leaving => unsafe { self.release(address) },
            // SAFETY: no cell of the chunk is handed out.
            Some(_) => unsafe { self.release(address) },
            None => self.spare = Some(address),
        }
    }

    /// Chooses the chunks that a compaction should empty: the newest chunks, as long as their cells fit into the
    /// remaining chunks. Returns whether any is chosen. The spare chunk is released at once.
    pub(crate) fn choose_chunks(&mut self) -> bool {
        if let Some(spare) = self.spare.take() {
            // SAFETY: no cell of the spare chunk is handed out.
            unsafe { self.release(spare) }
        }

        let mut free = self.cells - self.used;
        let newest: Vec<_> = self.open.iter().rev().take(LEAVING_MAX).copied().collect();
        let mut has_some = false;

        for (age, address) in newest {
            let chunk = self.chunks.get_mut(&address).expect("an open chunk exists");
            let cells = chunk.bytes / self.cell_bytes;
            if free < cells {
                break;
            }

            free -= cells;
            chunk.is_leaving = true;
            self.open.remove(&(age, address));
            self.leaving.insert((age, address));
            has_some = true;
        }

        has_some
    }

    /// Whether `cell` is in a chunk that a compaction is emptying, so that its content should be moved.
    pub(crate) fn is_leaving(&self, cell: NonNull<u8>) -> bool {
        let chunk = self.chunks.range(..=cell.addr().get()).next_back();
        chunk.is_some_and(|(_, chunk)| chunk.is_leaving) && !self.heap.contains(cell)
    }

    /// Moves the content of `cell` to a new cell, and returns that.
    ///
    /// # Safety
    ///
    /// As for [`Self::give`]: the caller uses the new cell instead.
    pub(crate) unsafe fn move_cell(&mut self, cell: NonNull<u8>) -> NonNull<u8> {
        let new = self.allocate();
        debug_assert!(
            !self.is_leaving(new),
            "the cell moves to a chunk that stays"
        );
        // SAFETY: both are live cells of this pool, and the new one is ours.
        unsafe { new.copy_from_nonoverlapping(cell, self.cell_bytes) }
        // SAFETY: the caller's promise.
        unsafe { self.give(cell) }
        new
    }

    /// Returns a chunk to the source.
    ///
    /// # Safety
    ///
    /// The cells of the chunk are no longer used.
    unsafe fn release(&mut self, address: usize) {
        let chunk = self.chunks.remove(&address).expect("the chunk exists");
        self.open.remove(&(chunk.age, address));
        self.leaving.remove(&(chunk.age, address));
        self.chunk_bytes -= chunk.bytes;
        self.cells -= chunk.bytes / self.cell_bytes;
        // SAFETY: the chunk was acquired with these bytes and this kind; its cells are unused.
        unsafe { self.source.release(chunk.base, chunk.bytes, self.kind) }
    }

    /// Returns all chunks to the source.
    ///
    /// # Safety
    ///
    /// No cell of the pool is used any longer.
    pub(crate) unsafe fn clear(&mut self) {
        let addresses: Vec<usize> = self.chunks.keys().copied().collect();
        for address in addresses {
            // SAFETY: the caller promises that all cells are unused.
            unsafe { self.release(address) }
        }
        debug_assert_eq!(self.chunk_bytes, 0, "all bytes are returned");
        debug_assert!(
            self.open.is_empty() && self.leaving.is_empty(),
            "only existing chunks are listed"
        );
        self.spare = None;
        self.used = 0;
        self.heap = HeapCells::default();
    }

    /// Moves all chunks to `detached`, and leaves the pool empty.
    ///
    /// # Safety
    ///
    /// No cell is given back to the pool, or used after its chunk is dropped.
    pub(crate) unsafe fn detach(&mut self, detached: &mut Vec<DetachedChunk>) {
        for chunk in std::mem::take(&mut self.chunks).into_values() {
            let free = self.source.disown(chunk.bytes, self.kind);
            // SAFETY: the pool has forgotten the chunk, and the source has returned this function for it.
            detached.push(unsafe { DetachedChunk::new(chunk.base, chunk.bytes, free) });
        }
        self.heap.detach(detached);

        self.open.clear();
        self.leaving.clear();
        self.spare = None;
        self.chunk_bytes = 0;
        self.cells = 0;
        self.used = 0;
    }

    /// Asserts the invariants.
    pub(crate) fn check(&self) {
        let cells = |chunk: &Chunk| chunk.bytes / self.cell_bytes;
        for (&address, chunk) in &self.chunks {
            let open = self.open.contains(&(chunk.age, address));
            assert_eq!(
                open,
                chunk.used < cells(chunk) && !chunk.is_leaving,
                "a chunk is open if it has a free cell"
            );
            assert_eq!(
                self.leaving.contains(&(chunk.age, address)),
                chunk.is_leaving,
                "chunks to be emptied are listed"
            );
            assert_eq!(
                chunk.used + chunk.free.len(),
                chunk.fresh,
                "cells are used or free"
            );
            assert_eq!(
                chunk.used == 0,
                self.spare == Some(address),
                "only the spare chunk is empty"
            );
        }

        assert!(self.open.len() <= self.chunks.len(), "open chunks exist");
        assert_eq!(self.cells, self.chunks.values().map(cells).sum::<usize>());
        assert_eq!(
            self.used,
            self.chunks.values().map(|chunk| chunk.used).sum::<usize>()
        );
        assert_eq!(
            self.chunk_bytes,
            self.chunks.values().map(|chunk| chunk.bytes).sum::<usize>()
        );
    }
}

impl Drop for CellPool {
    fn drop(&mut self) {
        // SAFETY: the pool's owner uses no cell after dropping the pool.
        unsafe { self.clear() }
    }
}
