//! The free memory of the process: how it is measured, who may take it, and who gives way first.
//!
//! No other code derives free memory from the figures of the host. A feature asks for its [`Claim`]:
//!
//! ```
//! use dovetail_seam::host::{Claim, Headroom, MemorySample};
//!
//! const MB: u64 = 1 << 20;
//! let sample = MemorySample { limit: 128 * MB, unused: Some(6 * MB), ..MemorySample::default() };
//! let headroom = Headroom::of(sample);
//!
//! // Writers wait for a save long before the save is cancelled, and that comes before they get errors.
//! assert_eq!(headroom.spare(Claim::SaveBuffers), 0);
//! assert_eq!(headroom.spare(Claim::Save), 2 * MB);
//! assert_eq!(headroom.spare(Claim::Write), 3 * MB);
//! ```

use super::Host;
use dovetail_base::Micros;
use std::fmt;

/// The reserve is the limit divided by this. A larger one would cancel saves that Redis finishes.
const RESERVE_SHARE: u64 = 32;
/// It must last from one measurement to the next, so a small container needs a larger share,
const RESERVE_BYTES_MIN: u64 = 4 << 20;
/// but no more than its limit divided by this.
const RESERVE_SHARE_MIN: u64 = 16;
const RESERVE_BYTES_MAX: u64 = 128 << 20;
/// The highest rate at which memory is taken: each page of 4 KB costs a page fault of about 2 microseconds.
const TAKEN_BYTES_PER_MICRO: u64 = 2048;
/// Asking the kernel takes about a tenth of this time.
const SAMPLE_LIFETIME_MIN: Micros = Micros(500);
/// Other processes take memory too.
const SAMPLE_LIFETIME_MAX: Micros = Micros::from_millis(100);

/// What the host knows about the memory of the process, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemorySample {
    /// The memory that the process may use: that of its container, or of the machine. 0 if it is not known.
    pub limit: u64,
    /// See [`super::AllocatorHost::used_memory`].
    pub allocated: u64,
    /// The resident set size, without the pages of the program that the kernel could drop.
    pub resident: u64,
    /// What the process and its children can still take, by the kernel's count. Caches that the kernel would drop are unused.
    pub unused: Option<u64>,
    /// False if the host has repeated an earlier sample, within its [lifetime](Headroom::lifetime).
    pub is_new: bool,
}

/// A use of free memory. As memory runs out, they give way in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// One request, reply or value that exceeds its usual share. It gets an error.
    LargeRequest,
    /// The changes that wait for a slow replica, which is disconnected, and what a replica needs beside its dataset.
    Replication,
    /// The buffers of a save in slices. Writers wait for the disk.
    SaveBuffers,
    /// The copies that a save needs for changes which do not wait. The save is cancelled, and begins again.
    Save,
    /// The writes of clients, under a hard limit without `maxmemory`. They get an error.
    Write,
    /// The same after deletions. The kernel still counts the gaps that these have left, and new data usually fills them.
    Refill,
    /// The buffers of clients, under a hard limit without `maxmemory`. The largest client is disconnected.
    ClientBuffers,
    /// What one command needs within its usual share: its reply, a value that it allocates, or the heap of a script. It comes
    /// last, so that workers can still drain a queue.
    Command,
}

/// The free memory at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Headroom(MemorySample);

impl Headroom {
    /// Interprets a sample of the host.
    #[must_use]
    pub const fn of(sample: MemorySample) -> Self {
        Self(sample)
    }

    /// The free memory now. It is cheap enough for each command. `None` if the host does not know its limit.
    #[must_use]
    pub fn measure(host: &mut dyn Host) -> Option<Self> {
        let sample = host.memory_sample();
        if sample.limit == 0 {
            return None;
        }

        // The allocator keeps freed pages for some seconds. The kernel counts them, and only similar blocks can reuse them.
        let headroom = Self(sample);
        if sample.is_new && headroom.idle() > headroom.free() / 2 {
            return Self::measure_purged(host);
        }
        Some(headroom)
    }

    /// Like [`Self::measure`], for a rare claim that may need all memory. The allocator first returns the pages that it keeps.
    #[must_use]
    pub fn measure_purged(host: &mut dyn Host) -> Option<Self> {
        host.purge_memory();
        let sample = host.memory_sample();
        (sample.limit > 0).then_some(Self(sample))
    }

    /// How many of the `wanted` bytes `claim` gets now. `None` if the host does not know its limit.
    #[must_use]
    pub fn grant(host: &mut dyn Host, claim: Claim, wanted: u64) -> Option<u64> {
        let mut headroom = Self::measure(host)?;
        let missing = wanted.saturating_sub(headroom.spare(claim));
        if (1..=headroom.idle()).contains(&missing) {
            headroom = Self::measure_purged(host)?;
        }
        Some(headroom.spare(claim).min(wanted))
    }

    /// The bytes that `claim` may still take.
    #[must_use]
    pub fn spare(self, claim: Claim) -> u64 {
        let reserve = self.reserve();
        let of_free = |left: u64| self.free().saturating_sub(left);
        // A child gives way to these claims, so its copies do not count against them.
        let without_child = self.unclaimed().saturating_sub(2 * reserve);

        match claim {
            Claim::LargeRequest | Claim::Replication => without_child,
            Claim::SaveBuffers => of_free(2 * reserve),
            Claim::Save => of_free(reserve),
            Claim::Write => of_free(reserve / 4 * 3),
            Claim::Refill | Claim::ClientBuffers => of_free(reserve / 2),
            Claim::Command => of_free(reserve / 4).max(without_child),
        }
    }

    /// What [`Claim::Write`] may take while a save has `save_bytes` in buffers that it cannot do without. They come out of the
    /// reserve, so that a dataset which fits gets no error because it is being saved.
    #[must_use]
    pub fn spare_for_writes(self, save_bytes: u64) -> u64 {
        let free = self
            .free()
            .saturating_add(save_bytes.min(self.reserve() / 2));
        Self(MemorySample {
            unused: Some(free),
            ..self.0
        })
        .spare(Claim::Write)
    }

    /// The memory that the process may use.
    #[must_use]
    pub const fn limit(self) -> u64 {
        self.0.limit
    }

    /// What can still be taken before the kernel steps in.
    #[must_use]
    pub fn free(self) -> u64 {
        self.0.unused.unwrap_or_else(|| self.unclaimed())
    }

    /// What the server's own process leaves of the limit, if it touches all that it has allocated. Unlike [`Self::free`], this
    /// ignores children, sockets, files on a tmpfs and other programs.
    #[must_use]
    pub fn unclaimed(self) -> u64 {
        let own = self.0.resident.max(self.0.allocated);
        self.0.limit.saturating_sub(own)
    }

    /// The margin for all that happens between two measurements.
    #[must_use]
    pub fn reserve(self) -> u64 {
        let least = RESERVE_BYTES_MIN.min(self.0.limit / RESERVE_SHARE_MIN);
        (self.0.limit / RESERVE_SHARE).clamp(least, RESERVE_BYTES_MAX)
    }

    /// For how long the host may repeat this measurement: until half of what a save can spare may be gone.
    #[must_use]
    pub fn lifetime(self) -> Micros {
        let lasts = Micros(self.spare(Claim::Save) / 2 / TAKEN_BYTES_PER_MICRO);
        lasts.clamp(SAMPLE_LIFETIME_MIN, SAMPLE_LIFETIME_MAX)
    }

    /// The most that the allocator could return to the kernel.
    const fn idle(self) -> u64 {
        self.0.resident.saturating_sub(self.0.allocated)
    }
}

/// The figures for the log.
impl fmt::Display for Headroom {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [free, limit, own, reserve] = [
            self.free(),
            self.limit(),
            self.limit() - self.unclaimed(),
            self.reserve(),
        ]
        .map(|bytes| bytes as f64 / f64::from(1 << 20));
        write!(
            out,
            "{free:.1} of {limit:.0} MB are free, the server itself has {own:.1} MB, and the reserve is {reserve:.0} MB"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::{AllocatorHost, ConfigHost, ForkHost, LogHost, NetworkHost, ProcessHost};
    use crate::log_event::LogEvent;

    const MB: u64 = 1 << 20;

    /// A process whose allocator returns pages only when it is purged.
    struct Process(MemorySample);

    impl Process {
        /// With 100 MB of data in a container of 256 MB.
        fn keeping(idle: u64) -> Self {
            Self(MemorySample {
                limit: 256 * MB,
                allocated: 100 * MB,
                resident: (100 + idle) * MB,
                unused: None,
                is_new: true,
            })
        }
    }

    impl ProcessHost for Process {
        fn memory_sample(&mut self) -> MemorySample {
            self.0
        }
    }

    impl AllocatorHost for Process {
        fn purge_memory(&mut self) {
            self.0.resident = self.0.allocated;
        }
    }

    impl LogHost for Process {
        fn log(&mut self, _event: LogEvent, _line: &str) {}
    }

    impl ForkHost for Process {}
    impl NetworkHost for Process {}
    impl ConfigHost for Process {}

    #[test]
    fn claims_give_way_in_their_order_on_machines_of_any_size() {
        use Claim::{
            ClientBuffers, Command, LargeRequest, Refill, Replication, Save, SaveBuffers, Write,
        };
        #[rustfmt::skip]
        let claims = [LargeRequest, Replication, SaveBuffers, Save, Write, Refill, ClientBuffers, Command];

        for limit in (24..40).map(|bits| 1 << bits) {
            for allocated in (0..=256).map(|part| limit / 256 * part) {
                let headroom = Headroom(MemorySample {
                    limit,
                    allocated,
                    ..MemorySample::default()
                });
                let spare = claims.map(|claim| headroom.spare(claim));
                assert!(spare.is_sorted(), "{headroom}: {spare:?}");
                assert!(headroom.spare(Command) <= limit - allocated, "{headroom}");
            }
        }
    }

    #[test]
    fn the_copies_of_a_child_count_only_against_saves_and_writes() {
        let mut process = Process::keeping(0);
        process.0.unused = Some(8 * MB);
        let headroom = Headroom::measure(&mut process).unwrap();

        assert_eq!(headroom.spare(Claim::Save), 0);
        assert_eq!(headroom.spare(Claim::Write), 2 * MB);
        assert_eq!(headroom.spare(Claim::LargeRequest), 140 * MB);
    }

    #[test]
    fn the_buffers_of_a_save_may_take_half_of_the_reserve_from_writes() {
        let mut process = Process::keeping(0);
        process.0.unused = Some(4 * MB);
        let headroom = Headroom::measure(&mut process).unwrap();

        let spare = [0, 3, 50].map(|save| headroom.spare_for_writes(save * MB));
        assert_eq!(spare, [0, MB, 2 * MB]);
    }

    #[test]
    fn the_allocator_keeps_its_pages_unless_memory_is_short() {
        for (idle, free) in [(20, 136), (60, 156)] {
            let headroom = Headroom::measure(&mut Process::keeping(idle)).unwrap();
            assert_eq!(headroom.free(), free * MB);
        }
    }

    #[test]
    fn the_allocator_is_purged_for_a_claim_only_if_that_can_help() {
        for (wanted, granted, resident) in [(50, 50, 120), (130, 130, 100), (900, 120, 120)] {
            let mut process = Process::keeping(20);
            let grant = Headroom::grant(&mut process, Claim::LargeRequest, wanted * MB);
            assert_eq!(grant, Some(granted * MB));
            assert_eq!(process.0.resident, resident * MB);
        }
    }
}
