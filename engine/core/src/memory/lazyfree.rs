//! Lazy freeing (lazyfree): frees deleted values in small steps, and returns empty pages to the system.
//!
//! This job need not keep up with the clients, because the keyspace bounds its queues where it fills them.

use crate::server_state::{ServerState, TimeSlice};
use crate::stats::Job;
use dovetail_dataset::keyspace::{FREED_ON_LOOP_PIECES_MAX, Keyspace};
use dovetail_seam::host::Host;

/// How many allocations of deleted values are freed between two readings of the monotonic clock.
const BATCH_PIECES: u32 = 512;
/// Bytes of empty pages that are returned to the system at a time.
const RETURNED_BYTES: usize = 128 << 10;
/// If [`free_all_now`] frees fewer bytes than this, the allocator keeps them.
const PURGED_BYTES_MIN: u64 = 8 << 20;

/// Frees some deleted values, and returns some empty pages to the system.
#[inline]
pub(crate) fn free_memory(server: &mut ServerState) {
    if has_memory_to_free(&server.keyspace) {
        run_slice(server);
    } else {
        // Only an attempt shows whether pages have become empty.
        server.keyspace.return_pages(RETURNED_BYTES);
    }
}

fn run_slice(server: &mut ServerState) {
    let mut slice = TimeSlice::begin(server, Job::LazyFree);
    let (keyspace, host) = (&mut server.keyspace, &mut *server.host);
    loop {
        if keyspace.pending_free() > 0 {
            free_discarded(keyspace, host, BATCH_PIECES);
        }
        keyspace.return_pages(RETURNED_BYTES);

        if !has_memory_to_free(keyspace) || !slice.goes_on_after(BATCH_PIECES.into()) {
            break;
        }
    }
    slice.finish(server);
}

/// Whether [`free_memory`] has work.
#[inline]
pub(crate) fn has_memory_to_free(keyspace: &Keyspace) -> bool {
    keyspace.pending_free() > 0 || keyspace.has_pages_to_return()
}

/// Frees up to `pieces` pieces of deleted values. Hands very large values to the host's thread, if it has
/// one.
pub(crate) fn free_discarded(keyspace: &mut Keyspace, host: &mut dyn Host, pieces: u32) {
    if host.has_lazy_free() {
        keyspace.offload_discarded(FREED_ON_LOOP_PIECES_MAX, &mut |value| host.lazy_free(value));
    }
    keyspace.free_some(pieces);
}

/// Whether a client that needs all garbage freed should wait for the host's thread, instead of [`free_all_now`].
pub(crate) fn is_worth_waiting_for(keyspace: &Keyspace, host: &dyn Host) -> bool {
    host.has_lazy_free() && (!keyspace.has_little_to_free() || host.lazy_free_pending() > 0)
}

/// Frees all deleted values and flushed databases, while all clients wait. They do not count as freed lazily.
pub(crate) fn free_all_now(keyspace: &mut Keyspace, host: &mut dyn Host) {
    let lazily_freed = keyspace.stats.lazily_freed;
    let used_bytes = host.used_memory();

    // Dropping a whole database is several times as fast as removing its records one by one.
    keyspace.offload_discarded(0, &mut drop);
    while keyspace.free_some(u32::MAX) {}

    keyspace.stats.lazily_freed = lazily_freed;

    // A refill may follow at once, and rarely fits into the pages that the allocator has kept.
    if used_bytes.saturating_sub(host.used_memory()) >= PURGED_BYTES_MIN {
        keyspace.return_pages(usize::MAX);
        host.purge_memory();
    }
}
