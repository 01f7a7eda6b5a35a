//! Memory for the keyspace, in large chunks directly from the kernel.
//!
//! Chunks of 2 MiB for the key table use huge pages: the table is read in random order, and huge pages cause
//! fewer misses of the address translation cache (TLB). Chunks for records use normal pages: clients change them
//! while a forked child runs. A kernel before version 5.8 then copies 2 MiB for each small write to a huge page. A newer
//! kernel splits the huge page, so huge pages would only make the first fork faster.
//!
//! The first access to a huge page is slow, because the kernel clears it: 0.1 ms, or 10 ms under some
//! hypervisors. So a thread prepares one huge page ahead. It starts when the table has
//! `CHUNKS_BEFORE_SUPPLY` chunks; earlier chunks, and a chunk that is needed before one is prepared, have
//! normal pages.
//!
//! Unmapping a full chunk takes half a millisecond or more. So released chunks are unmapped in small parts, or
//! reused before that happens.
//!
//! The size of a page is asked from the kernel, which rounds the length of a range up to whole pages. Where huge pages
//! are larger than a chunk, as with pages of 16 or 64 KiB, the table has normal pages.

use super::cpus::spawn_background;
use super::os;
use super::process::page_bytes;
use dovetail_memory::{ChunkKind, FreeChunk, PageSource};
use std::cell::{Cell, OnceCell, RefCell};
use std::ptr::NonNull;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

/// Size and alignment of the chunks that can be a huge page. It is a multiple of every page size.
const HUGE: usize = 2 << 20;
/// Once the key table has this many chunks, a thread keeps one huge page prepared. That reserve is then small
/// compared to the memory in use.
const CHUNKS_BEFORE_SUPPLY: usize = 8;

/// Maps chunks of memory from the kernel and counts them.
#[derive(Debug)]
pub struct MappedPages {
    /// Size of a normal page of this kernel.
    page: usize,
    bytes: Cell<usize>,
    /// Number of table chunks of [`HUGE`] bytes in use.
    huge_chunks: Cell<usize>,
    /// Released chunks that are still mapped.
    released: RefCell<Vec<Mapping>>,
    /// Unset until huge pages are needed; holds `None` if the thread that prepares them could not start.
    supply: OnceCell<Option<HugeChunkSupply>>,
}

impl MappedPages {
    /// Starts without any chunk.
    #[must_use]
    pub fn new() -> Self {
        Self {
            page: page_bytes(),
            bytes: Cell::default(),
            huge_chunks: Cell::default(),
            released: RefCell::default(),
            supply: OnceCell::new(),
        }
    }

    /// Bytes of all chunks in use.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Stops counting a chunk as in use.
    fn uncount(&self, bytes: usize, kind: ChunkKind) {
        self.bytes.set(self.bytes.get() - bytes);
        if is_huge(bytes, kind) {
            self.huge_chunks.set(self.huge_chunks.get() - 1);
        }
    }

    /// Returns a chunk whose size and alignment are [`HUGE`]. It is a huge page if one has been prepared.
    fn take_huge_chunk(&self) -> Option<NonNull<u8>> {
        let in_use = self.huge_chunks.get();
        let supply = (in_use >= CHUNKS_BEFORE_SUPPLY)
            .then(|| self.supply.get_or_init(HugeChunkSupply::start).as_ref())
            .flatten();
        match supply.and_then(HugeChunkSupply::take) {
            Some(ready) => Some(ready.into_inner()),
            None => map_aligned(HUGE),
        }
    }

    /// Reuses the most recently released chunk of this size and kind. It searches all released chunks: if sizes
    /// alternate, the last one would rarely fit, and the mapped memory would grow until the iteration ends. The kind
    /// must match because only chunks of the key table use huge pages.
    fn take_released(&self, bytes: usize, kind: ChunkKind) -> Option<NonNull<u8>> {
        let mut released = self.released.borrow_mut();
        let fits = |one: &Mapping| one.bytes == bytes && one.kind == kind;
        let nth = released.iter().rposition(fits)?;
        Some(released.swap_remove(nth).at)
    }
}

impl Default for MappedPages {
    fn default() -> Self {
        Self::new()
    }
}

/// A released chunk that is still mapped.
#[derive(Debug)]
struct Mapping {
    at: NonNull<u8>,
    bytes: usize,
    kind: ChunkKind,
}

impl Drop for MappedPages {
    fn drop(&mut self) {
        self.return_pages(usize::MAX);
    }
}

/// A prepared, unused chunk of [`HUGE`] bytes. Dropping it unmaps it.
#[derive(Debug)]
struct PreparedChunk(NonNull<u8>);

// SAFETY: a mapping belongs to the process, and this is the only pointer to it.
unsafe impl Send for PreparedChunk {}

impl PreparedChunk {
    /// Maps a chunk, requests a huge page for it, and writes to every page so that the kernel allocates it.
    fn make() -> Option<Self> {
        let at = map_aligned(HUGE)?;
        os::process::request_huge_pages(at, HUGE);
        for offset in (0..HUGE).step_by(page_bytes()) {
            // SAFETY: the offset lies within the chunk.
            let page = unsafe { at.add(offset) };
            // SAFETY: the chunk is writable and there is no other pointer to it.
            unsafe { page.write_volatile(0) };
        }
        Some(Self(at))
    }

    fn into_inner(self) -> NonNull<u8> {
        let at = self.0;
        std::mem::forget(self);
        at
    }
}

impl Drop for PreparedChunk {
    fn drop(&mut self) {
        // SAFETY: a whole chunk of `map_aligned`, with no other pointer to it.
        unsafe { unmap(self.0, HUGE) };
    }
}

/// The thread that prepares huge chunks, one at a time.
#[derive(Debug)]
struct HugeChunkSupply {
    /// Prepared chunks; `None` if memory ran out.
    ready: Receiver<Option<PreparedChunk>>,
    wanted: SyncSender<()>,
}

impl HugeChunkSupply {
    /// Starts the thread and requests the first chunk. The thread ends when this value is dropped.
    fn start() -> Option<Self> {
        let (wanted, requests) = sync_channel(1);
        let (prepared, ready) = sync_channel(1);
        let work = move || {
            while requests.recv().is_ok() && prepared.send(PreparedChunk::make()).is_ok() {}
        };
        spawn_background("huge-pages", Box::new(work)).ok()?;
        let supply = Self { ready, wanted };
        supply.request_next();
        Some(supply)
    }

    /// Takes the prepared chunk, if there is one, and requests the next.
    fn take(&self) -> Option<PreparedChunk> {
        let answer = self.ready.try_recv().ok()?;
        self.request_next();
        answer
    }

    fn request_next(&self) {
        // At most one request is open at a time, so the channel has room.
        let _ignored = self.wanted.try_send(());
    }
}

/// Maps `bytes` of zeros that can be read and written. After a failure, `errno` has the reason.
pub(super) fn map(bytes: usize) -> Option<NonNull<u8>> {
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: a new mapping at an address of the kernel's choice touches no memory in use.
    let at = unsafe { libc::mmap(std::ptr::null_mut(), bytes, protection, flags, -1, 0) };
    NonNull::new(at.cast()).filter(|_| at != libc::MAP_FAILED)
}

/// Unmaps a part of a mapping.
///
/// # Safety
///
/// The range is page-aligned, was mapped by [`map`], and is not used any more.
unsafe fn unmap(at: NonNull<u8>, bytes: usize) {
    if bytes > 0 {
        // SAFETY: the caller's promise.
        let done = unsafe { libc::munmap(at.as_ptr().cast(), bytes) };
        assert_eq!(done, 0, "a mapped range can be unmapped");
    }
}

/// Maps `bytes` at a multiple of [`HUGE`], by mapping more and unmapping both ends.
fn map_aligned(bytes: usize) -> Option<NonNull<u8>> {
    let all = bytes.checked_add(HUGE)?;
    let base = map(all)?;
    let before = base.addr().get().next_multiple_of(HUGE) - base.addr().get();
    // SAFETY: `before` is less than `HUGE`, so the sum lies within the mapping.
    let at = unsafe { base.add(before) };
    // SAFETY: `before + bytes` is at most `all`, so the sum lies within the mapping or at its end.
    let end = unsafe { at.add(bytes) };
    // SAFETY: the head of the mapping, which is not used.
    unsafe { unmap(base, before) };
    // SAFETY: the tail of the mapping, which is not used.
    unsafe { unmap(end, HUGE - before) };
    Some(at)
}

fn is_huge(bytes: usize, kind: ChunkKind) -> bool {
    kind == ChunkKind::Table && bytes == HUGE
}

// SAFETY: each chunk is a mapping of its own: page-aligned, readable, writable, exclusive.
unsafe impl PageSource for MappedPages {
    fn acquire(&self, bytes: usize, kind: ChunkKind) -> Option<NonNull<u8>> {
        assert!(bytes > 0, "a chunk has a size");
        let at = match self.take_released(bytes, kind) {
            Some(at) => at,
            None if is_huge(bytes, kind) => self.take_huge_chunk()?,
            None => map(bytes)?,
        };
        if is_huge(bytes, kind) {
            self.huge_chunks.set(self.huge_chunks.get() + 1);
        }
        self.bytes.set(self.bytes.get() + bytes);
        Some(at)
    }

    unsafe fn release(&self, ptr: NonNull<u8>, bytes: usize, kind: ChunkKind) {
        self.uncount(bytes, kind);
        let at = ptr;
        let mapping = Mapping { at, bytes, kind };
        self.released.borrow_mut().push(mapping);
    }

    fn disown(&self, bytes: usize, kind: ChunkKind) -> FreeChunk {
        self.uncount(bytes, kind);
        unmap
    }

    unsafe fn discard(&self, ptr: NonNull<u8>, bytes: usize) {
        // The first and the last page may hold other data, too.
        let before = ptr.addr().get().next_multiple_of(self.page) - ptr.addr().get();
        let whole = bytes.saturating_sub(before) / self.page * self.page;
        if whole > 0 {
            let first = ptr.as_ptr().wrapping_add(before);
            // SAFETY: the caller does not need the contents of these pages any more. If the kernel refuses, they stay.
            unsafe { libc::madvise(first.cast(), whole, libc::MADV_DONTNEED) };
        }
    }

    fn return_pages(&self, bytes: usize) -> bool {
        let mut released = self.released.borrow_mut();
        if released.is_empty() {
            return false;
        }

        let mut bytes = (bytes / self.page).max(1) * self.page;
        while bytes > 0
            && let Some(last) = released.last_mut()
        {
            let mapped = last.bytes.next_multiple_of(self.page);
            let part = mapped.min(bytes);
            last.bytes = mapped - part;
            bytes -= part;

            // SAFETY: `last.bytes` is now the length without this part, so the sum lies in the mapping.
            let start = unsafe { last.at.add(last.bytes) };
            if last.bytes == 0 {
                released.pop();
            }
            // SAFETY: the end of a released mapping, which is not counted as a part of it any more.
            unsafe { unmap(start, part) };
        }
        !released.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The largest page size of common kernels.
    const PAGE: usize = 64 << 10;

    #[test]
    fn released_chunk_is_reused_or_unmapped_in_parts() {
        let pages = MappedPages::new();
        let at = pages.acquire(16 * PAGE, ChunkKind::Records).unwrap();
        // SAFETY: just acquired so, and not used.
        unsafe { pages.release(at, 16 * PAGE, ChunkKind::Records) };
        assert_eq!(pages.bytes(), 0, "a released chunk is not counted");
        assert_eq!(pages.acquire(16 * PAGE, ChunkKind::Records), Some(at));
        // SAFETY: as before.
        unsafe { pages.release(at, 16 * PAGE, ChunkKind::Records) };
        assert!(pages.return_pages(6 * PAGE + 9), "ten pages are left");
        let other = pages.acquire(16 * PAGE, ChunkKind::Records).unwrap();
        assert!(pages.return_pages(9 * PAGE));
        assert!(!pages.return_pages(PAGE), "that was the last");
        // SAFETY: as before.
        unsafe { pages.release(other, 16 * PAGE, ChunkKind::Records) };
        assert!(!pages.return_pages(usize::MAX));
    }

    #[test]
    fn released_chunks_are_reused_by_size_and_kind_in_any_order() {
        let pages = MappedPages::new();
        let wanted = [
            (16 * PAGE, ChunkKind::Records),
            (HUGE, ChunkKind::Records),
            (HUGE, ChunkKind::Table),
        ];
        let first = wanted.map(|(bytes, kind)| pages.acquire(bytes, kind).unwrap());
        for _ in 0..3 {
            for (at, (bytes, kind)) in first.into_iter().zip(wanted) {
                // SAFETY: just acquired so, and not used.
                unsafe { pages.release(at, bytes, kind) };
            }
            let again = wanted.map(|(bytes, kind)| pages.acquire(bytes, kind).unwrap());
            assert_eq!(again, first);
            assert!(!pages.return_pages(PAGE), "nothing else is mapped");
        }
        for (at, (bytes, kind)) in first.into_iter().zip(wanted) {
            // SAFETY: as before.
            unsafe { pages.release(at, bytes, kind) };
        }
        assert!(!pages.return_pages(usize::MAX));
    }

    #[test]
    fn next_huge_chunk_is_prepared_once_the_table_is_large() {
        let pages = MappedPages::new();
        let take = || pages.acquire(HUGE, ChunkKind::Table).unwrap();
        let mut taken: Vec<_> = (0..CHUNKS_BEFORE_SUPPLY).map(|_| take()).collect();
        assert!(pages.supply.get().is_none());
        taken.push(take());
        let supply = pages.supply.get().unwrap().as_ref().unwrap();
        let ready = supply.ready.recv().unwrap().unwrap();
        assert!(ready.0.addr().get().is_multiple_of(HUGE));
        assert!(!taken.contains(&ready.0));
        drop(ready);
        for at in taken {
            // SAFETY: it is given back as it was taken.
            unsafe { pages.release(at, HUGE, ChunkKind::Table) };
        }
        assert_eq!(pages.huge_chunks.get(), 0);
    }

    // Other systems take the advice only as a hint.
    #[test]
    #[cfg(target_os = "linux")]
    fn discard_clears_only_whole_pages_inside_its_range_with_every_page_size() {
        let sizes = [4 << 10, 16 << 10, 64 << 10].into_iter();
        for page in sizes.filter(|page| *page >= page_bytes()) {
            let mut pages = MappedPages::new();
            pages.page = page;
            let at = pages.acquire(HUGE, ChunkKind::Table).unwrap();
            for (range, cleared) in [
                (page..2 * page, page..2 * page),
                (page..2 * page - 1, 0..0),
                (page + 1..2 * page, 0..0),
                (page / 4..3 * page + page / 4, page..3 * page),
            ] {
                // SAFETY: the chunk is writable to its last byte.
                unsafe { at.write_bytes(7, 4 * page) };
                // SAFETY: the range lies within the chunk.
                let start = unsafe { at.add(range.start) };
                // SAFETY: it is memory of this source, of which nothing is expected any more.
                unsafe { pages.discard(start, range.len()) };
                let mut expected = vec![7; 4 * page];
                expected[cleared].fill(0);
                // SAFETY: the chunk can be read to its last byte.
                let bytes = unsafe { std::slice::from_raw_parts(at.as_ptr(), 4 * page) };
                assert!(bytes == expected, "{range:?} with pages of {page}");
            }
            // SAFETY: it is given back as it was taken.
            unsafe { pages.release(at, HUGE, ChunkKind::Table) };
        }
    }

    #[test]
    fn chunks_are_aligned_writable_and_counted() {
        let pages = MappedPages::new();
        for (bytes, kind, align) in [
            (64 << 10, ChunkKind::Records, 4096),
            (HUGE, ChunkKind::Table, HUGE),
        ] {
            let at = pages.acquire(bytes, kind).unwrap();
            assert!(at.addr().get().is_multiple_of(align));
            assert_eq!(pages.bytes(), bytes);
            // SAFETY: the chunk is writable to its last byte.
            unsafe { at.as_ptr().write_bytes(7, bytes) };
            // SAFETY: it is given back as it was taken.
            unsafe { pages.release(at, bytes, kind) };
            assert_eq!(pages.bytes(), 0);
        }
    }
}
