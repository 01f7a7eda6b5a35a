//! Cancels the child of `snapshot-method auto` before its copy-on-write exhausts the memory, and saves in slices instead.
//!
//! Shape: asking the host takes system calls, so the next check is due only when the spare memory could be gone.
//! A host that does not know its free memory leaves the child alone, as Redis does.

use super::bgsave::begin_save_again;
use crate::ctx::ServerCtx;
use crate::server_state::ServerState;
use crate::timers::refresh_time;
use dovetail_base::Micros;
use dovetail_seam::host::Host;
use dovetail_seam::log_event;

/// The reserve is the available memory divided by this. A larger one would cancel children that Redis lets finish.
const RESERVE_SHARE: u64 = 32;
/// It must last for one turn of a client, whatever the size of the machine is.
const RESERVE_BYTES_MIN: u64 = 4 << 20;
const RESERVE_BYTES_MAX: u64 = 128 << 20;
/// The highest rate of copy-on-write: each page of 4 KB takes a page fault of about 2 microseconds.
const COPIED_BYTES_PER_MICRO: u64 = 2048;
const CHECK_PERIOD_MIN: Micros = Micros::from_millis(1);
/// Other processes take memory too.
const CHECK_PERIOD_MAX: Micros = Micros::from_millis(100);

/// The bytes that copy-on-write may still take. `None` if the host does not know.
pub(super) fn spare_memory(host: &mut dyn Host) -> Option<u64> {
    let share = host.available_memory() / RESERVE_SHARE;
    let reserve = share.clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX);
    Some(host.unused_memory()?.saturating_sub(reserve))
}

/// Checks the memory of a running child, if that is due. Call it between the turns of clients.
#[inline]
pub(crate) fn watch_child(server: &mut ServerState) {
    let running = server.persistence.running_save();
    let due = running.and_then(|save| save.next_memory_check);
    if due.is_some_and(|due| due <= server.latest_time().monotonic) {
        check_memory(server);
    }
}

/// Whether [`watch_child`] must run before the next change from the primary. Those changes come in no turns.
#[inline]
pub(crate) fn is_child_check_due(ctx: &mut ServerCtx<'_>) -> bool {
    let running = ctx.server.persistence.running_save();
    let Some(due) = running.and_then(|save| save.next_memory_check) else {
        return false;
    };
    refresh_time(ctx);
    due <= ctx.now.monotonic
}

#[cold]
fn check_memory(server: &mut ServerState) {
    let now = server.latest_time().monotonic;
    let Some(running) = &mut server.persistence.running else {
        return;
    };
    // A child that has written everything has ended, and its file is being installed.
    let spare = spare_memory(&mut *server.host).filter(|_| running.written_at.is_none());

    running.next_memory_check = spare.map(|bytes| {
        let lasts = Micros(bytes / COPIED_BYTES_PER_MICRO);
        now.plus(lasts.clamp(CHECK_PERIOD_MIN, CHECK_PERIOD_MAX))
    });
    if spare == Some(0) {
        let line = "Cancelling the child process of the save, because its copy-on-write is about to exhaust the memory. \
                    For the next hour, saves run in slices, so writes may wait for the disk. More memory avoids that";
        server.host.log(log_event::SAVE_BEGUN_AGAIN, line);
        server.persistence.child_cancelled_at = Some(now);
        begin_save_again(server);
    }
}
