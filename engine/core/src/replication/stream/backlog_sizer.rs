//! Computes the size of the backlog when `repl-backlog-size` is `auto`.
//!
//! Shape: a replica that reconnects should find all the changes that it missed in the backlog. So the size is the
//! write rate multiplied by a time: twice the duration of the last full resync, but at least a minute. The size is
//! capped at a share of the memory and at the size of the dataset, beyond which a full resync sends less.

use dovetail_base::Micros;

/// The minimum size of the backlog in bytes. It takes precedence over `MEMORY_SHARE`.
const BYTES_MIN: u64 = 1 << 20;
/// An `auto` backlog is capped at the server's memory divided by this number.
const MEMORY_SHARE: u64 = 100;
/// The backlog is capped at the size of the dataset, but never below this, so that a short disconnection during
/// heavy writes needs no full resync.
const DATASET_BYTES_MIN: u64 = 64 << 20;
const _: () = assert!(
    BYTES_MIN <= DATASET_BYTES_MIN,
    "the smallest backlog is larger than a small dataset"
);
/// The backlog is sized for a disconnection of at least this length.
const DISCONNECTED_MIN: Micros = Micros::from_secs(60);
/// The remembered peak rate falls by 1/128 per second: by half in a minute and a half.
const RATE_DECAY: u64 = 128;

/// The smallest `auto` backlog of a server with a replication log and `memory` bytes. After a restart or a failover the
/// log continues from the backlog, and the write rate does not tell how far it is behind.
pub(in crate::replication) fn bytes_for_log(memory: u64) -> u64 {
    DATASET_BYTES_MIN.min(memory / MEMORY_SHARE)
}

/// Measures the stream and computes the size of the backlog.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BacklogSizer {
    /// Length of the stream at the last sample, and the time of that sample.
    last_sample: (u64, Micros),
    /// Recent peak rate in bytes per second.
    peak_rate: u64,
    /// Duration of the last full resync.
    last_sync: Micros,
    /// Size of the dataset in bytes when it was last measured.
    dataset_bytes: u64,
}

impl BacklogSizer {
    /// Takes a sample, about once a second. `end` is the length of the stream, and `dataset_bytes` the size
    /// of the dataset in bytes.
    pub(in crate::replication) fn sample(&mut self, now: Micros, end: u64, dataset_bytes: u64) {
        debug_assert!(
            self.last_sample.1 <= now,
            "time has gone back: the rate would be far too high"
        );
        self.note_dataset(dataset_bytes);
        let (before, then) = std::mem::replace(&mut self.last_sample, (end, now));
        let elapsed = now.minus(then).0.max(1);
        // A stream that became shorter has been replaced by another: count no bytes.
        let bytes = u128::from(end.saturating_sub(before));
        let peak_rate = u64::try_from(bytes * 1_000_000 / u128::from(elapsed)).unwrap_or(u64::MAX);
        self.peak_rate = peak_rate.max(self.peak_rate - self.peak_rate.div_ceil(RATE_DECAY));
    }

    /// Whether a stream of length `end` has grown by more than the backlog may keep of it, unless the dataset has grown too.
    pub(in crate::replication) fn needs_dataset(&self, end: u64) -> bool {
        self.newest_bytes(end) > self.cap()
    }

    /// Records the size of the dataset in bytes.
    pub(in crate::replication) const fn note_dataset(&mut self, bytes: u64) {
        self.dataset_bytes = bytes;
    }

    fn cap(&self) -> u64 {
        self.dataset_bytes.max(DATASET_BYTES_MIN)
    }

    /// Records the duration of a full resync.
    pub(in crate::replication) fn note_sync(&mut self, took: Micros) {
        self.last_sync = took;
    }

    /// The size of the backlog in bytes, for a stream of length `end` and a limit of `memory` bytes.
    pub(in crate::replication) fn backlog_bytes(&self, end: u64, memory: u64) -> u64 {
        let time = Micros(self.last_sync.0.saturating_mul(2)).max(DISCONNECTED_MIN);
        let wanted = self.peak_rate.saturating_mul(time.as_secs());
        // The bytes written since the last sample may be a burst that the rate does not show yet.
        let wanted = wanted.max(self.newest_bytes(end)).min(self.cap());
        wanted.min(memory / MEMORY_SHARE).max(BYTES_MIN)
    }

    /// The bytes that were written since the last sample, to a stream of length `end`.
    #[must_use]
    pub(in crate::replication) fn newest_bytes(&self, end: u64) -> u64 {
        end.saturating_sub(self.last_sample.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// A sizer after seconds with the given rates, in bytes per second.
    fn at_rates(rates: &[u64]) -> BacklogSizer {
        let mut sizer = BacklogSizer::default();
        let mut end = 0;
        sizer.sample(Micros::from_secs(1), 0, u64::MAX);
        for (secs, peak_rate) in (2..).zip(rates) {
            end += peak_rate;
            sizer.sample(Micros::from_secs(secs), end, u64::MAX);
        }
        sizer
    }

    #[test]
    fn size_covers_a_minute_or_twice_the_last_full_resync() {
        let mut sizer = at_rates(&[100_000]);
        assert_eq!(sizer.backlog_bytes(0, 10 * GIB), 6_000_000);
        sizer.note_sync(Micros::from_secs(10));
        assert_eq!(sizer.backlog_bytes(0, 10 * GIB), 6_000_000);
        sizer.note_sync(Micros::from_secs(100));
        assert_eq!(sizer.backlog_bytes(0, 10 * GIB), 20_000_000);
    }

    #[test]
    fn size_stays_within_its_limits() {
        assert_eq!(at_rates(&[]).backlog_bytes(0, 10 * GIB), BYTES_MIN);
        assert_eq!(at_rates(&[GIB]).backlog_bytes(0, 10 * GIB), 10 * GIB / 100);
        assert_eq!(at_rates(&[GIB]).backlog_bytes(0, 1 << 20), BYTES_MIN);
    }

    #[test]
    fn size_does_not_exceed_the_dataset() {
        let mut sizer = at_rates(&[GIB]);
        sizer.sample(Micros::from_secs(3), 2 * GIB, 80 << 20);
        assert_eq!(sizer.backlog_bytes(2 * GIB, 10 * GIB), 80 << 20);
        sizer.sample(Micros::from_secs(4), 3 * GIB, 1000);
        assert_eq!(sizer.backlog_bytes(3 * GIB, 10 * GIB), DATASET_BYTES_MIN);
    }

    #[test]
    fn burst_is_kept_only_as_far_as_the_dataset_grows() {
        let mut sizer = BacklogSizer::default();
        assert!(!sizer.needs_dataset(DATASET_BYTES_MIN) && sizer.needs_dataset(90 << 20));
        assert_eq!(sizer.backlog_bytes(90 << 20, 10 * GIB), DATASET_BYTES_MIN);

        sizer.note_dataset(95 << 20);
        assert_eq!(sizer.backlog_bytes(90 << 20, 10 * GIB), 90 << 20);
    }

    #[test]
    fn peak_rate_decays_slowly() {
        let after = |secs| {
            at_rates(&[&[1_000_000][..], &vec![0; secs]].concat()).backlog_bytes(0, 100 * GIB)
        };
        assert!(after(60) > 30_000_000);
        assert!(after(300) < 7_000_000);
        assert_eq!(after(3000), BYTES_MIN);
    }

    #[test]
    fn bytes_since_the_last_sample_are_kept_within_the_share_of_memory() {
        let sizer = at_rates(&[1000]);
        assert_eq!(sizer.backlog_bytes(50_001_000, 10 * GIB), 50_000_000);
        assert_eq!(sizer.backlog_bytes(50_001_000, GIB), GIB / 100);
    }
}
