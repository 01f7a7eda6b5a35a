//! Lets the buffers of a snapshot in slices grow into the free memory when writers have waited for too long.
//!
//! Shape: short waits keep the buffers small while the disk keeps up. Once writers are [held](HeldWrites) for [`PATIENCE`], the
//! room doubles in each iteration in which they still wait.
//! Invariant: the room grows only into memory that was free when it first grew, and that the dataset has not taken since.

use super::held_writes::HeldWrites;
use super::save_method::{free_memory, purge_if_short};
use dovetail_base::Micros;
use dovetail_seam::host::Host;
use dovetail_seam::log_event;

/// Far below the timeouts of clients, and above the time that a healthy disk takes for one write.
const PATIENCE: Micros = Micros::from_millis(250);
/// About what the packer and the output of a replica take beside the buffers.
pub(super) const OTHER_BUFFER_BYTES: u64 = 8 << 20;
/// Memory that the dataset frees is returned to the kernel in steps of this size, if memory is short.
const PURGE_STEP_BYTES: u64 = 4 << 20;

/// The room that the buffers have beyond their limit.
#[derive(Debug, Default)]
pub(super) struct SpareRoom {
    bytes: usize,
    held_writes: HeldWrites,
    /// The used memory at which no memory is free. `None` until writers have waited.
    ceiling: Option<u64>,
    /// The most memory that was used outside the buffers since the last purge.
    others_peak: u64,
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
        self.purge_freed_memory(buffers, host);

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

    /// Values that expire or are deleted move into the buffers. The allocator would keep their pages for some seconds, and give
    /// the buffers new ones.
    fn purge_freed_memory(&mut self, buffers: Buffers, host: &mut dyn Host) {
        let others = host.used_memory().saturating_sub(buffers.bytes as u64);
        self.others_peak = self.others_peak.max(others);
        if self.others_peak - others >= PURGE_STEP_BYTES {
            self.others_peak = others;
            purge_if_short(host);
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_seam::host::{
        AllocatorHost, ConfigHost, ForkHost, LogHost, NetworkHost, ProcessHost, ProcessStats,
    };
    use dovetail_seam::log_event::LogEvent;

    const MB: u64 = 1 << 20;

    /// A process whose allocator returns pages only when it is purged.
    struct Process(ProcessStats);

    impl ProcessHost for Process {
        fn process_stats(&mut self) -> ProcessStats {
            self.0.clone()
        }
    }

    impl AllocatorHost for Process {
        fn used_memory(&mut self) -> u64 {
            self.0.used_memory
        }

        fn purge_memory(&mut self) {
            self.0.rss = self.0.used_memory;
        }
    }

    impl LogHost for Process {
        fn log(&mut self, _event: LogEvent, _line: &str) {}
    }

    impl ForkHost for Process {}
    impl NetworkHost for Process {}
    impl ConfigHost for Process {}

    /// The highest resident memory while 60 of 140 MB move from the dataset into the buffers.
    fn peak_with(available_memory: u64) -> u64 {
        let mut process = Process(ProcessStats {
            used_memory: 140 * MB,
            rss: 140 * MB,
            available_memory,
            ..ProcessStats::default()
        });
        let mut room = SpareRoom::default();
        let mut peak = 0;
        for moved in 0..60 {
            let buffers = Buffers {
                bytes: moved << 20,
                limit: 8 << 20,
                hold_writes: false,
            };
            room.update(Micros(0), buffers, &mut process);
            process.0.rss += MB;
            peak = peak.max(process.0.rss);
        }
        peak
    }

    #[test]
    fn pages_of_captured_values_are_returned_only_if_memory_is_short() {
        assert_eq!(peak_with(155 * MB), 144 * MB);
        assert_eq!(peak_with(1000 * MB), 200 * MB);
    }
}
