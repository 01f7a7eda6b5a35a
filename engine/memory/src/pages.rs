//! The interface that supplies the store with memory, in large aligned chunks.

use std::alloc::Layout;
use std::ptr::NonNull;

/// Alignment of every chunk, in bytes. The pages of the system can be larger; only a source knows their size.
pub(crate) const PAGE_BYTES: usize = 4096;

/// The purpose of a chunk. A source can treat the kinds differently, for example with huge pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkKind {
    /// Records. Nearly every command changes them, and while a forked child runs, the kernel copies or splits each
    /// changed page.
    Records,
    /// Segments of the hash table.
    Table,
}

/// Frees a chunk, given its address and its size in bytes. Any thread may call it.
pub type FreeChunk = unsafe fn(NonNull<u8>, usize);

/// Supplies chunks of memory.
///
/// # Safety
///
/// Memory returned by `acquire` is valid for reads and writes of `bytes` bytes, aligned to 4096,
/// and overlaps nothing else until it is given to `release`. Its contents may be anything.
/// The function that `disown` returns frees such memory on any thread, even after the source is dropped.
///
/// # Examples
///
/// ```
/// use dovetail_memory::{ChunkKind, HeapPages, PageSource};
///
/// let chunk = HeapPages.acquire(8192, ChunkKind::Records).expect("there is memory");
/// assert_eq!(chunk.addr().get() % 4096, 0);
/// // SAFETY: the chunk is from this source, with this size and kind, and is no longer used.
/// unsafe { HeapPages.release(chunk, 8192, ChunkKind::Records) };
/// ```
pub unsafe trait PageSource {
    /// Allocates `bytes` bytes (a multiple of 4096), or returns `None` if there is no memory.
    fn acquire(&self, bytes: usize, kind: ChunkKind) -> Option<NonNull<u8>>;

    /// Takes a chunk back. Returning memory to the system can take long, so a source may delay it until
    /// [`Self::return_pages`].
    ///
    /// # Safety
    ///
    /// `ptr`, `bytes` and `kind` are those of one earlier `acquire` of this source. The memory was not
    /// released since, and is no longer used.
    unsafe fn release(&self, ptr: NonNull<u8>, bytes: usize, kind: ChunkKind);

    /// Stops counting a chunk of this size and kind, because another thread will free it. Returns the function that the
    /// thread must call instead of [`Self::release`].
    fn disown(&self, bytes: usize, kind: ChunkKind) -> FreeChunk;

    /// Discards the content of a range, which can begin and end anywhere. The range stays allocated, but its content
    /// is undefined. A source can return the whole pages inside it to the system meanwhile, and must not change a byte
    /// outside it. By default nothing happens.
    ///
    /// # Safety
    ///
    /// The range is anonymous memory, from this source or the global allocator. Only the caller uses it, and reads
    /// only what it writes after this call.
    unsafe fn discard(&self, _ptr: NonNull<u8>, _bytes: usize) {}

    /// Returns about `bytes` bytes of released memory to the system, if `release` has delayed that. Returns whether
    /// more is left.
    fn return_pages(&self, _bytes: usize) -> bool {
        false
    }
}

/// Chunks from the global allocator.
#[derive(Clone, Copy, Debug, Default)]
pub struct HeapPages;

impl HeapPages {
    pub(crate) fn layout(bytes: usize) -> Layout {
        Layout::from_size_align(bytes, PAGE_BYTES).expect("chunks are a few MiB at most")
    }

    /// # Safety
    ///
    /// `ptr` and `bytes` are those of one earlier `acquire`, and the memory is no longer used.
    unsafe fn free(ptr: NonNull<u8>, bytes: usize) {
        // SAFETY: the caller gives back what `acquire` returned for the same number of bytes.
        unsafe { std::alloc::dealloc(ptr.as_ptr(), Self::layout(bytes)) }
    }
}

// SAFETY: the global allocator returns exclusive memory of the layout asked for.
unsafe impl PageSource for HeapPages {
    fn acquire(&self, bytes: usize, _kind: ChunkKind) -> Option<NonNull<u8>> {
        assert!(bytes > 0, "a chunk is not empty");
        debug_assert!(
            bytes.is_multiple_of(PAGE_BYTES),
            "a chunk consists of whole pages"
        );
        // SAFETY: the layout's size is not zero.
        NonNull::new(unsafe { std::alloc::alloc(Self::layout(bytes)) })
    }

    unsafe fn release(&self, ptr: NonNull<u8>, bytes: usize, _kind: ChunkKind) {
        // SAFETY: the caller's promise.
        unsafe { Self::free(ptr, bytes) }
    }

    fn disown(&self, _bytes: usize, _kind: ChunkKind) -> FreeChunk {
        Self::free
    }
}
