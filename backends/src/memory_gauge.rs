//! Takes the samples from which the engine derives its free memory (`seam::host::Headroom`).
//!
//! Asking the kernel takes several file reads, and the engine asks as often as once for each command. So a sample is repeated
//! for as long as little can have changed.

use crate::container::{UnusedMemory, needed_resident_bytes};
use crate::sys::{alloc, clock, process};
use dovetail_base::Micros;
use dovetail_seam::host::{Claim, Headroom, MemorySample};

/// A sample is repeated while the allocated memory differs from it by at most this many bytes,
const DRIFT_BYTES_MIN: u64 = 256 << 10;
/// or by what a save can spare, divided by this.
const DRIFT_SHARE: u64 = 8;

/// Measures the memory of this process.
#[derive(Clone, Debug)]
pub struct MemoryGauge {
    unused: UnusedMemory,
    /// The limit of `ulimit -v` or `ulimit -d`, which counts memory as soon as it is allocated.
    address_space: Option<u64>,
    latest: Option<Latest>,
}

#[derive(Clone, Copy, Debug)]
struct Latest {
    sample: MemorySample,
    valid_until: Micros,
    drift_bytes_max: u64,
}

impl MemoryGauge {
    /// Finds the control groups of this process.
    #[must_use]
    pub fn of_this_process() -> Self {
        Self {
            unused: UnusedMemory::of_this_process(),
            address_space: process::address_space_limit(),
            latest: None,
        }
    }

    /// A gauge that finds no free memory.
    #[cfg(test)]
    pub(crate) fn exhausted() -> Self {
        Self {
            address_space: Some(0),
            ..Self::of_this_process()
        }
    }

    /// A recent sample, for a process that may use `limit` bytes and has `allocated` some.
    pub fn sample(&mut self, limit: u64, allocated: u64) -> MemorySample {
        let now = clock::monotonic();
        if let Some(latest) = &self.latest
            && now < latest.valid_until
            && allocated.abs_diff(latest.sample.allocated) <= latest.drift_bytes_max
        {
            let growth = allocated.saturating_sub(latest.sample.allocated);
            return MemorySample {
                limit,
                allocated,
                resident: latest.sample.resident + growth,
                unused: latest.sample.unused.map(|it| it.saturating_sub(growth)),
                is_new: false,
            };
        }

        let unmapped = self.address_space.map(|it| it.saturating_sub(allocated));
        let sample = MemorySample {
            limit,
            allocated,
            resident: needed_resident_bytes(limit),
            unused: self.unused.bytes().into_iter().chain(unmapped).min(),
            is_new: true,
        };
        let headroom = Headroom::of(sample);
        self.latest = Some(Latest {
            sample,
            valid_until: now.plus(headroom.lifetime()),
            drift_bytes_max: (headroom.spare(Claim::Save) / DRIFT_SHARE).max(DRIFT_BYTES_MIN),
        });
        sample
    }

    /// Makes the next sample a new one, because memory has been returned to the kernel.
    pub const fn forget(&mut self) {
        self.latest = None;
    }

    /// Measures now, from any thread, whether a child can go on in a process that may use `limit` bytes.
    pub(crate) fn for_child(&mut self, limit: u64) -> Headroom {
        self.forget();
        let headroom = Headroom::of(self.sample(limit, 0));
        if headroom.spare(Claim::Save) > 0 {
            return headroom;
        }

        alloc::purge();
        self.forget();
        Headroom::of(self.sample(limit, 0))
    }
}
