//! Refuses the writes of clients just before the kernel would kill a server that has no `maxmemory`.
//!
//! Shape: the kernel's count decides, because only that says whether a dataset fits. Saves have given way by then, since they
//! leave more memory free than writes do (`seam::host::Claim`).
//! Not here: loading, the changes of a primary and imported slots, which are never refused.

use super::lazyfree::free_all_now;
use crate::ctx::{Caller as _, ServerCtx};
use crate::dispatch::runs_queue;
use dovetail_base::Micros;
use dovetail_command::{CommandId, Group};
use dovetail_resp::Args;
use dovetail_seam::host::{Claim, Headroom};

/// A change is copied this often on its way to the AOF or to replicas.
const COPIES_OF_PROPAGATION: u64 = 2;
/// Up to this size, a request fits into the reserve.
const SMALL_REQUEST_BYTES: u64 = 64 << 10;
/// Deletions count once they have freed this much. The used memory also moves by some kilobytes without them.
const DELETED_BYTES_MIN: u64 = 64 << 10;

/// The results of earlier checks, so that not every write has to measure the memory.
#[derive(Debug, Default)]
pub(crate) struct HardLimit {
    /// When a write last found room. The requests of the same few microseconds share that measurement.
    had_room_at: Option<Micros>,
    /// The largest dataset that has filled the memory. `None` once the whole reserve is free again.
    full_at: Option<u64>,
}

impl HardLimit {
    /// Whether there is memory for a request that may add data.
    #[inline]
    pub(crate) fn admits(
        &mut self,
        ctx: &mut ServerCtx<'_>,
        command: CommandId,
        args: &Args<'_>,
    ) -> bool {
        let needed = copied_bytes(ctx, command, args);
        (needed == 0 && self.had_room_at == Some(ctx.now.monotonic)) || self.has_room(ctx, needed)
    }

    /// The figures, if a small write would be refused now.
    pub(crate) fn shortage(&mut self, ctx: &mut ServerCtx<'_>) -> Option<Headroom> {
        if !ctx.config.depends_on_hard_limit() || self.spare(ctx) > 0 {
            return None;
        }
        Headroom::measure(ctx.host)
    }

    #[inline(never)]
    fn has_room(&mut self, ctx: &mut ServerCtx<'_>, needed: u64) -> bool {
        // A long computation runs again for each slice. It has been admitted, and has taken a part of its memory since.
        if ctx.keyspace.input_locks().is_held_by(ctx.conn) {
            return true;
        }

        let mut has_room = self.spare(ctx) > needed;
        if !has_room && (needed > 0 || super::has_memory_to_free(ctx.keyspace)) {
            free_all_now(ctx.keyspace, ctx.host);
            ctx.keyspace.return_pages(usize::MAX);
            ctx.host.purge_memory();
            has_room = self.spare(ctx) > needed;
        }

        self.had_room_at = has_room.then_some(ctx.now.monotonic);
        has_room
    }

    /// The bytes that writes may still take.
    fn spare(&mut self, ctx: &mut ServerCtx<'_>) -> u64 {
        let Some(headroom) = Headroom::measure(ctx.host) else {
            return u64::MAX;
        };
        if headroom.spare(Claim::Save) > 0 {
            self.full_at = None;
        }
        let save_bytes = ctx.server.persistence.save_memory() as u64;
        if let spare @ 1.. = headroom.spare_for_writes(save_bytes) {
            return spare;
        }

        let data = ctx
            .dataset_input()
            .saturating_sub(ctx.keyspace.idle_memory());
        let full_at = *self.full_at.insert(self.full_at.unwrap_or(0).max(data));
        let has_shrunk = data + DELETED_BYTES_MIN < full_at;
        if has_shrunk || ctx.host.lazy_free_pending() > 0 {
            return headroom.spare(Claim::Refill);
        }
        0
    }
}

/// The memory that a large request needs beyond its own buffer. 0 for a small one.
#[inline]
fn copied_bytes(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> u64 {
    let bytes = match ctx.multi() {
        Some(multi) if runs_queue(ctx, command) => multi.write_bytes() as u64,
        _ => args.extent() as u64,
    };
    if bytes <= SMALL_REQUEST_BYTES {
        return 0;
    }

    // A long string keeps the buffer in which it has arrived.
    let stored = u64::from(ctx.commands.row(command).spec.group != Group::String);
    let propagated = COPIES_OF_PROPAGATION * u64::from(ctx.propagation.is_recording());
    bytes * (stored + propagated)
}
