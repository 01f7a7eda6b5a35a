//! Tells active defrag which blocks to move, from jemalloc's statistics of its slabs.
//!
//! jemalloc serves each size class from its oldest slab with a free block. So moving the blocks of all other partly used
//! slabs fills the old slabs and empties the young ones, and no block ever moves back.

use super::{figures, is_counting};
use dovetail_memory::{Heap, HeapBlock};
use std::hint::black_box;
use std::sync::OnceLock;
use tikv_jemalloc_ctl::raw;

/// A slab is left alone if at most one in this many of its blocks is free.
const TOLERATED_SHARE: usize = 32;

/// jemalloc as the global allocator.
#[derive(Debug)]
struct Slabs {
    /// The numeric name of the control that returns a [`Utilization`].
    query: [usize; 3],
}

/// How full the slab of a block is, in the layout of jemalloc.
#[derive(Debug, Default)]
#[repr(C)]
struct Utilization {
    free: usize,
    blocks: usize,
    slab_bytes: usize,
}

unsafe extern "C" {
    #[link_name = "_rjem_mallctlbymib"]
    fn mallctlbymib(
        name: *const usize,
        name_len: usize,
        old: *mut libc::c_void,
        old_len: *mut usize,
        new: *mut libc::c_void,
        new_len: usize,
    ) -> libc::c_int;
}

/// The allocator for active defrag; `None` if the program has another global allocator.
#[must_use]
pub fn movable_heap() -> Option<&'static dyn Heap> {
    static SLABS: OnceLock<Option<Slabs>> = OnceLock::new();

    let slabs = SLABS.get_or_init(|| {
        let mut query = [0; 3];
        raw::name_to_mib(b"experimental.utilization.batch_query\0", &mut query).ok()?;
        is_counting().then_some(Slabs { query })
    });
    Some(slabs.as_ref()?)
}

impl Slabs {
    /// All zeros if jemalloc refuses the query.
    fn utilization(&self, block: HeapBlock<'_>) -> Utilization {
        let mut address = block.address();
        let mut answer = Utilization::default();
        let mut answer_len = size_of::<Utilization>();
        // SAFETY: the address is in a live block of the global allocator, which is jemalloc. The lengths are those of
        // the buffers, and jemalloc checks that they are what it expects.
        unsafe {
            mallctlbymib(
                self.query.as_ptr(),
                self.query.len(),
                (&raw mut answer).cast(),
                &raw mut answer_len,
                (&raw mut address).cast(),
                size_of::<*const u8>(),
            )
        };
        answer
    }
}

impl Heap for Slabs {
    fn idle_memory(&self) -> u64 {
        let figures = figures();
        figures.active.saturating_sub(figures.allocated) as u64
    }

    fn should_move(&self, block: HeapBlock<'_>) -> bool {
        let slab = self.utilization(block);
        if slab.free <= slab.blocks / TOLERATED_SHARE {
            return false;
        }

        // jemalloc does not say which slab serves the next allocation. A trial shows whether it is this one.
        let _trial = black_box(Vec::<u8>::with_capacity(slab.slab_bytes / slab.blocks));
        self.utilization(block).free >= slab.free
    }

    fn begin_moving(&self) {
        enable_thread_cache(false);
    }

    fn end_moving(&self) {
        // SAFETY: the name is terminated, and the option is a `bool`.
        let is_configured = unsafe { raw::read::<bool>(b"opt.tcache\0") };
        enable_thread_cache(is_configured.unwrap_or(true));
    }
}

fn enable_thread_cache(is_enabled: bool) {
    // SAFETY: the name is terminated, and the setting is a `bool`.
    let written = unsafe { raw::write(b"thread.tcache.enabled\0", is_enabled) };
    debug_assert!(written.is_ok(), "jemalloc has this setting");
}
