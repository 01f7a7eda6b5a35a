//! jemalloc: its size classes and its statistics.

pub use super::defrag::movable_heap;

use super::{Figures, mallctl};
use dovetail_seam::host::{AllocatorRequest, AllocatorValue, HostError};
use std::alloc::{GlobalAlloc as _, Layout};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tikv_jemalloc_ctl::{background_thread, epoch, opt, raw, stats, stats_print};
use tikv_jemallocator::Jemalloc;

pub(super) const ALLOCATOR: Jemalloc = Jemalloc;

/// The options of jemalloc, which it reads before `main`. A variable of the build would not reach `cargo install --git`.
///
/// By default, jemalloc puts no block into freed pages that are 64 times as large. A list that is filled by long requests then
/// takes a fifth more memory for ten seconds, because its nodes cannot reuse the buffers of those requests.
// SAFETY: this replaces jemalloc's weak definition of the symbol, which is a pointer to a terminated string.
#[unsafe(export_name = "_rjem_malloc_conf")]
static OPTIONS: &[u8; 28] = b"lg_extent_max_active_fit:20\0";

/// Up to this size, the size classes of jemalloc do not depend on the page size for which it was built.
const SMALL_MAX: usize = 14 * 1024;
/// Blocks from this size on have their own arena (`oversize_threshold`). Smaller blocks never reuse their pages, which stay
/// resident for ten seconds after they are freed.
const HUGE_BYTES: usize = 8 << 20;
/// Blocks from this size on go back to the kernel when they are freed, as in glibc. Smaller ones stay, because page faults would
/// slow down a client that overwrites such a value again and again.
const RETURNED_BYTES_MIN: usize = 32 << 20;
/// Huge blocks are moved and returned in pieces of this size, which is a multiple of every page size.
const PIECE_BYTES: usize = 1 << 20;

static ARE_HUGE_BLOCKS_TEMPORARY: AtomicBool = AtomicBool::new(false);

/// While this is set, every huge block goes back to the kernel when it is freed.
pub fn set_huge_blocks_temporary(are_temporary: bool) {
    ARE_HUGE_BLOCKS_TEMPORARY.store(are_temporary, Ordering::Relaxed);
}

/// Whether the bytes that a block of this `size` gives up go back to the kernel at once.
#[inline]
fn is_returned(size: usize) -> bool {
    size >= HUGE_BYTES
        && (size >= RETURNED_BYTES_MIN || ARE_HUGE_BLOCKS_TEMPORARY.load(Ordering::Relaxed))
}

/// Frees a block.
///
/// # Safety
/// As for [`GlobalAlloc::dealloc`](std::alloc::GlobalAlloc::dealloc) of [`ALLOCATOR`].
#[inline]
pub(super) unsafe fn free(at: *mut u8, layout: Layout) {
    let size = layout.size();
    if is_returned(size) {
        // SAFETY: the caller has given up the block.
        unsafe { return_pieces(at, size) };
    }
    // SAFETY: the caller's promise.
    unsafe { ALLOCATOR.dealloc(at, layout) }
}

/// Changes the size of a block.
///
/// # Safety
/// As for [`GlobalAlloc::realloc`](std::alloc::GlobalAlloc::realloc) of [`ALLOCATOR`].
#[inline]
pub(super) unsafe fn resize(at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
    // A smaller block that doubles leaves little behind. One that grows in short steps leaves many times its size.
    let old = layout.size();
    if size > old && (old >= HUGE_BYTES || (old >= PIECE_BYTES && size < old + old / 4)) {
        // SAFETY: the caller's promise.
        return unsafe { grow_huge_block(at, layout, size) };
    }
    if size.next_multiple_of(PIECE_BYTES) < old && is_returned(old) {
        // SAFETY: the caller's promise.
        return unsafe { shrink_huge_block(at, layout, size) };
    }
    // SAFETY: the caller's promise.
    unsafe { ALLOCATOR.realloc(at, layout, size) }
}

/// Shrinks a block, and gives its end back to the kernel. Smaller blocks could not reuse those pages.
///
/// # Safety
/// As for [`resize`]. Rounded up to whole pieces, `size` is below that of `layout`.
#[cold]
unsafe fn shrink_huge_block(at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
    let kept = size.next_multiple_of(PIECE_BYTES);
    // SAFETY: the caller has given up the end of the block.
    unsafe { return_pieces(at.wrapping_add(kept), layout.size() - kept) };
    // SAFETY: the caller's promise.
    let shrunk = unsafe { ALLOCATOR.realloc(at, layout, size) };
    if shrunk.is_null() {
        // A failure would have to leave the block unchanged.
        std::process::abort();
    }
    shrunk
}

/// Grows a block without having it in memory twice: if it must move, each piece goes back to the kernel once it is copied.
/// With jemalloc's own `realloc`, a growing bitmap would take the sum of all its earlier sizes.
///
/// # Safety
/// As for [`resize`]. `size` is larger than that of `layout`.
#[cold]
unsafe fn grow_huge_block(at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
    // SAFETY: the block is one of jemalloc. The call never moves it, so it keeps its alignment.
    if unsafe { xallocx(at.cast(), size, 0, 0) } >= size {
        return at;
    }

    // SAFETY: the caller has promised that this size is valid for the alignment.
    let grown = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
    // SAFETY: the size is not zero.
    let moved = unsafe { ALLOCATOR.alloc(grown) };
    if moved.is_null() {
        return moved;
    }

    for offset in (0..layout.size()).step_by(PIECE_BYTES) {
        let (from, to) = (at.wrapping_add(offset), moved.wrapping_add(offset));
        let len = PIECE_BYTES.min(layout.size() - offset);
        // SAFETY: the piece lies within both blocks, which do not overlap.
        unsafe { std::ptr::copy_nonoverlapping(from, to, len) };
        // SAFETY: this piece of the old block is not read again.
        unsafe { return_pieces(from, len) };
    }
    // SAFETY: the caller's promise.
    unsafe { ALLOCATOR.dealloc(at, layout) };
    moved
}

/// Gives the whole pieces among the `len` bytes at `at` back to the kernel.
///
/// # Safety
/// The bytes belong to a block of the caller, who no longer needs their contents.
#[cold]
unsafe fn return_pieces(at: *mut u8, len: usize) {
    let whole = len - len % PIECE_BYTES;
    // SAFETY: the caller's promise. A huge block begins with a page. If not, the kernel refuses, and the pages stay.
    unsafe { libc::madvise(at.cast(), whole, libc::MADV_DONTNEED) };
}

/// The usable size of a block: the size class of its size, rounded up to its alignment. That is faster than to ask jemalloc.
///
/// # Safety
/// `_at` is a block of [`ALLOCATOR`] with this `size` and alignment. Only the other allocator depends on that.
#[inline]
pub(super) unsafe fn usable_bytes(_at: *mut u8, size: usize, align: usize) -> usize {
    class_bytes((size + align - 1) & !(align - 1))
}

/// The size class for `size` bytes: multiples of 16 up to 128, then four classes per doubling up to 14 KiB,
/// then what jemalloc says.
#[must_use]
#[inline]
pub fn class_bytes(size: usize) -> usize {
    if size <= 128 {
        if size <= 8 {
            return 8;
        }
        return (size + 15) & !15;
    }
    if size > SMALL_MAX {
        return large_class_bytes(size);
    }
    let step = 1_usize << (usize::BITS - 3 - (size - 1).leading_zeros());
    (size + step - 1) & !(step - 1)
}

#[cold]
fn large_class_bytes(size: usize) -> usize {
    // SAFETY: the size is not zero, and 0 is a valid set of flags. The function allocates nothing.
    unsafe { nallocx(size, 0) }
}

/// Reads the allocator's statistics; zeros if it keeps no statistics.
#[must_use]
pub fn figures() -> Figures {
    if epoch::advance().is_err() {
        return Figures::default();
    }
    // SAFETY: the name is terminated and the figure is a `size_t`.
    let muzzy_pages = unsafe { raw::read::<usize>(b"stats.arenas.4096.pmuzzy\0") };
    Figures {
        allocated: stats::allocated::read().unwrap_or(0),
        active: stats::active::read().unwrap_or(0),
        resident: stats::resident::read().unwrap_or(0),
        muzzy: muzzy_pages.unwrap_or(0) * page_bytes(),
    }
}

unsafe extern "C" {
    #[link_name = "_rjem_nallocx"]
    fn nallocx(size: usize, flags: libc::c_int) -> usize;

    #[link_name = "_rjem_xallocx"]
    fn xallocx(at: *mut libc::c_void, size: usize, extra: usize, flags: libc::c_int) -> usize;

    #[link_name = "_rjem_mallctl"]
    pub(super) fn mallctl(
        name: *const libc::c_char,
        old: *mut libc::c_void,
        old_len: *mut usize,
        new: *mut libc::c_void,
        new_len: usize,
    ) -> libc::c_int;
}

/// Returns unused memory to the kernel.
pub fn purge() {
    const ATTEMPTS: u32 = 100;
    const PAUSE: Duration = Duration::from_millis(1);
    /// Other threads may free this much meanwhile.
    const TOLERATED_BYTES: usize = 4 << 20;

    // jemalloc silently skips an arena in which its background thread is returning a few pages just now. That is likely
    // after much was freed, which wakes the thread.
    for _ in 0..ATTEMPTS {
        try_to_purge();
        if dirty_bytes() <= TOLERATED_BYTES {
            return;
        }
        std::thread::sleep(PAUSE);
    }
}

/// The bytes in unused pages that are still resident; 0 if the allocator keeps no statistics.
fn dirty_bytes() -> usize {
    if epoch::advance().is_err() {
        return 0;
    }
    // SAFETY: the name is terminated and the figure is a `size_t`.
    let pages = unsafe { raw::read::<usize>(b"stats.arenas.4096.pdirty\0") };
    pages.unwrap_or(0) * page_bytes()
}

/// The size of the allocator's pages, which can be larger than those of the kernel.
fn page_bytes() -> usize {
    // SAFETY: the name is terminated and the figure is a `size_t`.
    unsafe { raw::read::<usize>(b"arenas.page\0") }.unwrap_or(0)
}

fn try_to_purge() {
    let none = std::ptr::null_mut();
    let name = c"arena.4096.purge";
    // SAFETY: the name is terminated; this control has no input and no output. A failure does no harm.
    unsafe { mallctl(name.as_ptr(), none, std::ptr::null_mut(), none, 0) };
}

/// From now on, returns blocks of 8 MB or more to the kernel when they are freed, instead of keeping them for some seconds.
pub fn purge_huge_blocks_at_once() {
    // The arena of such blocks follows the ordinary ones, and is created for its first block.
    drop(std::hint::black_box(Vec::<u8>::with_capacity(HUGE_BYTES)));
    if let Ok(arena) = opt::narenas::read() {
        // The arena is missing if the operator has turned it off, or the program uses another allocator.
        let name = format!("arena.{arena}.dirty_decay_ms");
        drop(control(&name, AllocatorRequest::Set(0)));
    }
}

/// Starts the threads that return freed pages, which jemalloc does not have in the child of a fork.
pub fn resume_background_threads() {
    if opt::background_thread::read().is_ok_and(|is_wanted| is_wanted) {
        // Without them, pages are returned only while the process allocates.
        let _ignored = background_thread::write(true);
    }
}

/// The statistics report of the allocator, as text.
#[must_use]
pub fn report() -> String {
    let mut text = Vec::new();
    match stats_print::stats_print(&mut text, stats_print::Options::default()) {
        Ok(()) => String::from_utf8_lossy(&text).into_owned(),
        Err(error) => error.to_string(),
    }
}

/// The allocator's name and version.
#[must_use]
pub fn name() -> String {
    let version = tikv_jemalloc_ctl::version::read().unwrap_or("unknown");
    format!("jemalloc-{}", version.split('-').next().unwrap_or(version))
}

/// Reads, sets or runs the control `name`, for DEBUG MALLCTL.
///
/// # Errors
/// When there is no such name, or it does not allow the request.
pub fn control(name: &str, request: AllocatorRequest) -> Result<AllocatorValue, HostError> {
    mallctl::ask(name, request)
        .map_err(|error| HostError::invalid(error.reason()).with_source(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_in_the_code_are_in_force() {
        let fit = mallctl::ask("opt.lg_extent_max_active_fit", AllocatorRequest::Number);
        assert_eq!(fit, Ok(AllocatorValue::Number(20)));
    }

    #[test]
    fn a_huge_block_keeps_its_contents_whether_it_grows_moves_or_shrinks() {
        let layout = |size| Layout::from_size_align(size, 1).unwrap();
        let mut size = HUGE_BYTES + 5;
        let contents = b"0123456".repeat(size.div_ceil(7));
        // SAFETY: the size is not zero.
        let mut at = unsafe { ALLOCATOR.alloc(layout(size)) };
        // SAFETY: both have at least that many bytes.
        unsafe { std::ptr::copy_nonoverlapping(contents.as_ptr(), at, size) };

        for next in [
            HUGE_BYTES + 6,
            2 * HUGE_BYTES,
            9 * HUGE_BYTES,
            HUGE_BYTES + 5,
        ] {
            // SAFETY: the block has this layout.
            at = unsafe { resize(at, layout(size), next) };
            size = next;
            // SAFETY: these bytes were written above.
            let kept = unsafe { std::slice::from_raw_parts(at, HUGE_BYTES + 5) };
            assert!(contents.starts_with(kept), "{size}");
            // SAFETY: the block has just been allocated.
            let usable = unsafe { tikv_jemallocator::usable_size(at) };
            assert_eq!(usable, class_bytes(size));
        }
        // SAFETY: the block has this layout.
        unsafe { free(at, layout(size)) };
    }

    #[test]
    fn size_classes_are_those_of_the_allocator() {
        for size in (1..=70_000).step_by(7).chain([
            14_336,
            14_337,
            100_000,
            1 << 20,
            (1 << 20) + 1,
            40 << 20,
            (40 << 20) + 1,
            (1 << 30) + 1,
        ]) {
            let layout = Layout::from_size_align(size, 1).unwrap();
            // SAFETY: the size is not zero.
            let at = unsafe { Jemalloc.alloc(layout) };
            // SAFETY: the pointer has just been allocated by it.
            let usable = unsafe { tikv_jemallocator::usable_size(at) };
            assert_eq!(usable, class_bytes(size), "of {size} bytes");
            // SAFETY: it is given back as it was taken.
            unsafe { Jemalloc.dealloc(at, layout) };
        }
    }

    #[test]
    fn allocator_returns_figures_and_a_report() {
        purge();
        assert!(figures().resident > 0);
        assert!(report().contains("jemalloc"));
        assert!(name().starts_with("jemalloc-5"));
    }
}
