//! Prefetching: loads cache lines before they are needed, so that several cache misses overlap.

/// Bytes of a cache line.
pub(crate) const LINE: usize = 64;

/// Prefetches the cache line of `at`, which need not be a valid address.
#[inline]
pub(crate) fn line(at: *const u8) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: a prefetch reads nothing and faults on nothing; SSE is part of x86-64.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(at.cast()) }
    }
    // The intrinsic for arm64 is not stable yet, and Miri runs no assembly.
    #[cfg(all(target_arch = "aarch64", not(miri)))]
    // SAFETY: PRFM is only a hint, which faults on no address and changes no register; it is part of the base architecture.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) at, options(nostack, readonly, preserves_flags));
    }
    #[cfg(not(any(target_arch = "x86_64", all(target_arch = "aarch64", not(miri)))))]
    let _ = at;
}

/// Prefetches all cache lines of the `len` bytes at `at`.
#[inline]
pub(crate) fn lines(at: *const u8, len: usize) {
    let end = at.addr() % LINE + len;
    for offset in (0..end).step_by(LINE) {
        line(at.wrapping_add(offset));
    }
}

/// Prefetches all cache lines of `value`.
#[inline]
pub fn prefetch_all<V: ?Sized>(value: &V) {
    lines(std::ptr::from_ref(value).cast(), size_of_val(value));
}

/// Prefetches the cache line in which `value` begins.
#[inline]
pub fn prefetch<V>(value: &V) {
    line(std::ptr::from_ref(value).cast());
}
