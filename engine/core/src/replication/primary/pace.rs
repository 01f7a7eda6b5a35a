//! Decides when the receivers of a streamed snapshot are so slow that it should continue in a file.

use dovetail_base::Micros;

/// 100 MB/s, which is about what a modest cloud volume writes. A file would only slow down receivers that are faster.
const BYTES_PER_MICROSECOND: u64 = 100;
/// A receiver may pause for this long, for example to sync its own file.
const LAG_MAX: Micros = Micros::from_secs(1);
/// Updates are rarely this far apart, unless a slow command has blocked the event loop. That is not the receivers' fault.
const WAIT_MAX: Micros = Micros::from_millis(250);

/// How much longer the snapshot has lately waited for its receivers than it would have waited for a disk.
#[derive(Debug, Default)]
pub(super) struct Pace {
    lag: Micros,
    waiting_since: Option<Micros>,
}

impl Pace {
    /// Notes that the receivers have taken `sent_bytes`, and whether the snapshot waits for them from `now` on.
    pub(super) fn update(&mut self, now: Micros, sent_bytes: u64, is_waiting: bool) {
        let waited = now.minus(self.waiting_since.unwrap_or(now)).min(WAIT_MAX);
        let disk_time = Micros(sent_bytes / BYTES_PER_MICROSECOND);
        self.lag = self.lag.plus(waited).minus(disk_time);
        self.waiting_since = is_waiting.then_some(now);
    }

    pub(super) fn is_too_slow(&self) -> bool {
        self.lag >= LAG_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns after how many milliseconds the receivers are too slow, if that happens within a minute.
    fn millis_until_too_slow(bytes_in: impl Fn(u64) -> u64, is_waiting: bool) -> Option<u64> {
        let mut pace = Pace::default();
        (0..60_000).find(|&millis| {
            pace.update(Micros(millis * 1000), bytes_in(millis), is_waiting);
            pace.is_too_slow()
        })
    }

    #[test]
    fn receivers_are_too_slow_once_a_disk_would_be_a_second_ahead() {
        assert_eq!(millis_until_too_slow(|_| 0, true), Some(1000));
        assert_eq!(millis_until_too_slow(|_| 50_000, true), Some(2000));
        assert_eq!(millis_until_too_slow(|_| 100_000, true), None);
    }

    #[test]
    fn a_fast_start_does_not_excuse_a_stall() {
        let stalls = |millis| if millis <= 30_000 { 1_000_000 } else { 0 };
        assert_eq!(millis_until_too_slow(stalls, true), Some(31_000));
    }

    #[test]
    fn receivers_are_not_blamed_for_a_slow_snapshot_or_command() {
        assert_eq!(millis_until_too_slow(|_| 1000, false), None);

        let mut pace = Pace::default();
        pace.update(Micros(0), 0, true);
        pace.update(Micros::from_secs(5), 0, true);
        assert!(!pace.is_too_slow());
    }
}
