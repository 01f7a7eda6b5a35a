//! The `malloc` of the C library, for portable builds and those without the cargo feature `jemalloc` (`MALLOC=libc` in Redis).

use super::{Account, Figures};
use crate::sys::native::malloc_usable_size;
use dovetail_seam::host::{AllocatorRequest, AllocatorValue, Heap, HostError};
use std::alloc::{GlobalAlloc, Layout, System};

pub(super) const ALLOCATOR: System = System;

const NEEDS_JEMALLOC: &str = "this server uses the malloc of the C library: \
                              on Linux, build it with `cargo build --release --features jemalloc`";

/// The usable size of a block.
///
/// # Safety
/// `at` is a block of [`ALLOCATOR`] that is not freed.
#[inline]
pub(super) unsafe fn usable_bytes(at: *mut u8, _size: usize, _align: usize) -> usize {
    // SAFETY: the caller's promise. On Unix, `System` returns the pointers of `malloc` and its relatives as they are.
    unsafe { malloc_usable_size(at.cast()) }
}

/// About the usable size of a block of `size` bytes. The C library cannot tell it without the block, but adds little.
#[must_use]
pub const fn class_bytes(size: usize) -> usize {
    size
}

/// The bytes in use. The C library has no portable statistics, so its fragmentation shows only in the RSS of the process.
#[must_use]
pub fn figures() -> Figures {
    let used = Account::PROCESS.used();
    Figures {
        allocated: used,
        active: used,
        resident: used,
        muzzy: 0,
    }
}

/// Frees a block.
///
/// # Safety
/// As for [`GlobalAlloc::dealloc`] of [`ALLOCATOR`].
#[inline]
pub(super) unsafe fn free(at: *mut u8, layout: Layout) {
    // SAFETY: the caller's promise.
    unsafe { ALLOCATOR.dealloc(at, layout) }
}

/// Changes the size of a block. The C library remaps a huge one, and does not copy it.
///
/// # Safety
/// As for [`GlobalAlloc::realloc`] of [`ALLOCATOR`].
#[inline]
pub(super) unsafe fn resize(at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
    // SAFETY: the caller's promise.
    unsafe { ALLOCATOR.realloc(at, layout, size) }
}

/// Does nothing: the C library decides by itself when it unmaps huge blocks.
pub const fn purge_huge_blocks_at_once() {}

/// Does nothing: the C library has no such threads.
pub const fn resume_background_threads() {}

/// Does nothing, for the same reason as [`purge_huge_blocks_at_once`].
pub const fn set_huge_blocks_temporary(_are_temporary: bool) {}

/// `None`: the C library cannot tell how full the page of a block is.
#[must_use]
pub fn movable_heap() -> Option<&'static dyn Heap> {
    None
}

/// Returns unused memory to the kernel. Only glibc needs to be asked for that.
pub fn purge() {
    #[cfg(target_env = "gnu")]
    // SAFETY: the call has no preconditions.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Says why there is no statistics report.
#[must_use]
pub fn report() -> String {
    format!("No statistics, because {NEEDS_JEMALLOC}")
}

/// The allocator's name, as Redis reports it.
#[must_use]
pub fn name() -> String {
    "libc".to_owned()
}

/// Refuses DEBUG MALLCTL.
///
/// # Errors
/// Always: only jemalloc has controls.
pub fn control(_name: &str, _request: AllocatorRequest) -> Result<AllocatorValue, HostError> {
    Err(HostError::unsupported(NEEDS_JEMALLOC))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::alloc::Counting;

    #[test]
    fn each_block_counts_with_its_usable_size_until_it_is_freed() {
        let account = Account::open();
        let _entered = account.enter();
        for (size, align) in [(1, 1), (1000, 8), (10, 64), (5000, 4096), (40 << 20, 8)] {
            let layout = Layout::from_size_align(size, align).unwrap();
            // SAFETY: the size is not zero.
            let at = unsafe { Counting.alloc(layout) };
            assert!(account.used() >= size);
            // SAFETY: the pointer is of that layout.
            let at = unsafe { Counting.realloc(at, layout, 3 * size) };
            // SAFETY: the block has just been allocated.
            let usable = unsafe { malloc_usable_size(at.cast()) };
            assert_eq!(account.used(), usable, "{size} bytes at {align}");
            let layout = Layout::from_size_align(3 * size, align).unwrap();
            // SAFETY: it is given back with its new layout.
            unsafe { Counting.dealloc(at, layout) };
            assert_eq!(account.used(), 0);
        }
    }

    #[test]
    fn what_only_jemalloc_has_names_the_feature() {
        let refused = control("version", AllocatorRequest::Text).unwrap_err();
        assert_eq!(refused.kind(), dovetail_seam::error::ErrorKind::Unsupported);
        assert!(refused.message().contains("--features jemalloc"));
        assert!(report().contains("--features jemalloc"));
    }
}
