//! Lets the buffers of a snapshot in slices grow into the free memory when writers have waited for too long.
//!
//! Shape: short waits keep the buffers small while the disk keeps up. Once writers are [held](HeldWrites) for [`PATIENCE`], the
//! room doubles in each iteration in which they still wait.

use super::held_writes::HeldWrites;
use dovetail_base::Micros;
use dovetail_seam::host::{Claim, Headroom, Host};
use dovetail_seam::log_event;

/// Far below the timeouts of clients, and above the time that a healthy disk takes for one write.
const PATIENCE: Micros = Micros::from_millis(250);

/// The room that the buffers have beyond their limit.
#[derive(Debug, Default)]
pub(super) struct SpareRoom {
    bytes: usize,
    held_writes: HeldWrites,
    is_reported: bool,
}

/// The state of the buffers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Buffers {
    pub(super) bytes: usize,
    pub(super) limit: usize,
    pub(super) hold_writes: bool,
}

impl SpareRoom {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adapts the room to the `buffers`. Returns for how long writers have waited since the last call.
    pub(super) fn update(&mut self, now: Micros, buffers: Buffers, host: &mut dyn Host) -> Micros {
        let waited = self.held_writes.update(now, buffers.hold_writes);
        let free = Headroom::measure(host).map_or(0, |it| it.spare(Claim::SaveBuffers));

        if self.held_writes.have_waited(PATIENCE) {
            self.report_once(free, host);
            self.bytes = self.bytes.saturating_mul(2).saturating_add(buffers.limit);
        }

        // The writes that fill the buffers may grow the dataset just as much, so the buffers get half of what is left.
        let room = buffers.bytes as u64 + free / 2;
        let spare = room.saturating_sub(buffers.limit as u64);
        let spare = if free == 0 { 0 } else { spare };
        self.bytes = self.bytes.min(usize::try_from(spare).unwrap_or(usize::MAX));
        waited
    }

    fn report_once(&mut self, free: u64, host: &mut dyn Host) {
        if std::mem::replace(&mut self.is_reported, true) {
            return;
        }
        let line = format!(
            "Writes wait for a save in slices, because its disk or its receiver is slow. Its buffers may use the {} MB of \
             memory that are free. Beyond that, writes keep waiting",
            free >> 20
        );
        host.log(log_event::SAVE_HOLDS_WRITES, &line);
    }
}
