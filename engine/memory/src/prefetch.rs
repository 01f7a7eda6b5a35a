//! Prefetching: loads cache lines before they are needed, so that several cache misses overlap.

/// Prefetches the cache line of `at`, which need not be a valid address.
#[inline]
pub(crate) fn line(at: *const u8) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: a prefetch reads nothing and faults on nothing; SSE is part of x86-64.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(at.cast()) }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = at;
}

/// Prefetches the cache line in which `value` begins.
#[inline]
pub fn prefetch<V>(value: &V) {
    line(std::ptr::from_ref(value).cast());
}
