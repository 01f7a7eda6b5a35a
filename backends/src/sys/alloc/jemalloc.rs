//! jemalloc: its size classes and its statistics.

pub use super::defrag::movable_heap;

use super::{Figures, mallctl};
use dovetail_seam::host::{AllocatorRequest, AllocatorValue, HostError};
use tikv_jemalloc_ctl::{epoch, opt, raw, stats, stats_print};
use tikv_jemallocator::Jemalloc;

pub(super) const ALLOCATOR: Jemalloc = Jemalloc;

/// Up to this size, the size classes of jemalloc do not depend on the page size for which it was built.
const SMALL_MAX: usize = 14 * 1024;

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
    // SAFETY: as above. The allocator's pages can be larger than those of the kernel.
    let page = unsafe { raw::read::<usize>(b"arenas.page\0") };
    Figures {
        allocated: stats::allocated::read().unwrap_or(0),
        active: stats::active::read().unwrap_or(0),
        resident: stats::resident::read().unwrap_or(0),
        muzzy: muzzy_pages.unwrap_or(0) * page.unwrap_or(0),
    }
}

unsafe extern "C" {
    #[link_name = "_rjem_nallocx"]
    fn nallocx(size: usize, flags: libc::c_int) -> usize;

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
    let none = std::ptr::null_mut();
    let name = c"arena.4096.purge";
    // SAFETY: the name is terminated; this control has no input and no output. A failure does no harm.
    unsafe { mallctl(name.as_ptr(), none, std::ptr::null_mut(), none, 0) };
}

/// From now on, returns blocks of 8 MB or more to the kernel when they are freed, instead of keeping them for some seconds.
pub fn purge_huge_blocks_at_once() {
    /// The default of jemalloc's `oversize_threshold`.
    const HUGE_BYTES: usize = 8 << 20;

    // Such blocks have their own arena. It follows the ordinary ones, and is created for its first block.
    drop(std::hint::black_box(Vec::<u8>::with_capacity(HUGE_BYTES)));
    if let Ok(arena) = opt::narenas::read() {
        // The arena is missing if the operator has turned it off, or the program uses another allocator.
        let name = format!("arena.{arena}.dirty_decay_ms");
        drop(control(&name, AllocatorRequest::Set(0)));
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
    use std::alloc::{GlobalAlloc, Layout};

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
