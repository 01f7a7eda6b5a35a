//! Lets the buffers of a snapshot in slices grow into the free memory when writers have waited for too long.
//!
//! Shape: short waits keep the buffers small while the disk keeps up. Once writers are [held](HeldWrites) for [`PATIENCE`], the
//! room doubles in each iteration in which they still wait.
//! Invariant: the room grows only into memory that was free when it first grew, and that the dataset has not taken since.

use super::held_writes::HeldWrites;
use super::save_method::free_memory;
use dovetail_base::Micros;
use dovetail_seam::host::Host;
use dovetail_seam::log_event;

/// Far below the timeouts of clients, and above the time that a healthy disk takes for one write.
const PATIENCE: Micros = Micros::from_millis(250);
/// About what the packer and the output of a replica take beside the buffers.
pub(super) const OTHER_BUFFER_BYTES: u64 = 8 << 20;

/// The room that the buffers have beyond their limit.
#[derive(Debug, Default)]
pub(super) struct SpareRoom {
    bytes: usize,
    held_writes: HeldWrites,
    /// The used memory at which no memory is free. `None` until writers have waited.
    ceiling: Option<u64>,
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
        if self.held_writes.have_waited(PATIENCE) {
            self.ceiling.get_or_insert_with(|| find_ceiling(host));
            self.bytes = self.bytes.saturating_mul(2).saturating_add(buffers.limit);
        }

        // The writes that fill the buffers may grow the dataset just as much, so the buffers get half of what is left.
        if let Some(ceiling) = self.ceiling {
            let free = ceiling.saturating_sub(host.used_memory());
            let room = buffers.bytes as u64 + free / 2;
            let spare = room.saturating_sub(buffers.limit as u64);
            let spare = if free == 0 { 0 } else { spare };
            self.bytes = self.bytes.min(usize::try_from(spare).unwrap_or(usize::MAX));
        }
        waited
    }
}

/// The used memory at which no memory is free. Logs how much is.
fn find_ceiling(host: &mut dyn Host) -> u64 {
    let stats = host.process_stats();
    let free = free_memory(&stats).unwrap_or(0);
    let free = free.min(host.unused_memory().unwrap_or(u64::MAX));
    let free = free.saturating_sub(OTHER_BUFFER_BYTES);

    let line = format!(
        "Writes wait for a save in slices, because its disk or its receiver is slow. Its buffers may use the {} MB of \
         memory that are free. Beyond that, writes keep waiting",
        free >> 20
    );
    host.log(log_event::SAVE_HOLDS_WRITES, &line);
    stats.used_memory + free
}
