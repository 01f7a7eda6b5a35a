//! Spaces out the snapshots that followers request, so that a broker which deletes each one cannot cause endless forks.
//!
//! Shape: requests with no quiet time between them form a series. The first snapshot of a series begins at once, and the
//! pause after each one doubles. A request during a pause is dropped, because its follower asks again.

use std::time::Duration;
use tokio::time::Instant;

/// The pause after the first snapshot of a series.
const PAUSE_MIN: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// A series ends after this long without a request, plus the time that a follower may need for the last snapshot.
const QUIET: Duration = Duration::from_secs(60);
/// That time is this multiple of the time that the primary has needed.
const FOLLOWER_SLOWDOWN: u32 = 4;
/// A series with this many snapshots is no coincidence.
const FUTILE_SNAPSHOTS: u32 = 3;

/// Decides when a request of a follower begins a snapshot.
#[derive(Debug, Default)]
pub(crate) struct Pacing(Option<Series>);

#[derive(Debug)]
struct Series {
    snapshots: u32,
    /// When the requested snapshot has begun. `None` once it has ended.
    running_since: Option<Instant>,
    pause_end: Instant,
    /// The time of the last request, or the end of the last snapshot if that is later.
    last_event: Instant,
    /// How long after `last_event` the series ends.
    quiet: Duration,
}

impl Pacing {
    /// Takes a request while no snapshot is running. Returns whether one begins now.
    pub(crate) fn admit(&mut self, now: Instant) -> bool {
        let series = self.0.get_or_insert(Series {
            snapshots: 0,
            running_since: None,
            pause_end: now,
            last_event: now,
            quiet: QUIET,
        });
        series.last_event = now;
        if now < series.pause_end {
            return false;
        }

        series.snapshots += 1;
        series.running_since = Some(now);
        true
    }

    /// Notes that a snapshot was announced or has failed. Only a requested one is followed by a pause.
    pub(crate) fn on_snapshot_ended(&mut self, now: Instant) {
        if let Some(series) = &mut self.0
            && let Some(since) = series.running_since.take()
        {
            let pause = PAUSE_MIN.saturating_mul(2_u32.saturating_pow(series.snapshots - 1));
            series.pause_end = now + pause.min(PAUSE_MAX);
            series.last_event = now;
            series.quiet = QUIET + (now - since) * FOLLOWER_SLOWDOWN;
        }
    }

    /// Whether followers keep asking, although they have got several snapshots.
    pub(crate) fn is_futile(&self) -> bool {
        let series = self.0.as_ref();
        series.is_some_and(|series| series.snapshots >= FUTILE_SNAPSHOTS)
    }

    /// Ends the series if the followers have stopped asking. Returns whether it has ended a futile one.
    pub(crate) fn end_quiet_series(&mut self, now: Instant) -> bool {
        let was_futile = self.is_futile();
        let is_quiet = |series: &mut Series| {
            series.running_since.is_none() && now >= series.last_event + series.quiet
        };
        self.0.take_if(is_quiet).is_some() && was_futile
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;

    /// Lets a follower ask once in each of these `seconds`. Returns those in which a snapshot is taken.
    fn ask(pacing: &mut Pacing, start: Instant, seconds: Range<u64>) -> Vec<u64> {
        let takes_snapshot = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            assert!(!pacing.end_quiet_series(now));
            let is_admitted = pacing.admit(now);
            pacing.on_snapshot_ended(now);
            is_admitted
        };
        seconds.filter(takes_snapshot).collect()
    }

    #[test]
    fn snapshots_that_the_broker_deletes_get_rarer_and_are_reported() {
        let (mut pacing, start) = (Pacing::default(), Instant::now());
        assert_eq!(ask(&mut pacing, start, 0..12), [0, 4]);
        assert!(!pacing.is_futile());

        let later = ask(&mut pacing, start, 12..1200);
        assert_eq!(later, [12, 28, 60, 124, 252, 508, 808, 1108]);
        assert!(pacing.is_futile());
    }

    #[test]
    fn a_request_after_a_quiet_time_is_served_at_once() {
        let (mut pacing, start) = (Pacing::default(), Instant::now());
        ask(&mut pacing, start, 0..300);
        assert!(pacing.end_quiet_series(start + Duration::from_secs(360)));
        assert!(!pacing.is_futile());
        assert_eq!(ask(&mut pacing, start, 360..370), [360, 364]);
    }

    #[test]
    fn a_series_outlasts_the_download_of_a_large_snapshot() {
        let (mut pacing, start) = (Pacing::default(), Instant::now());
        let minute = |number: u64| start + Duration::from_secs(60 * number);
        for begin in [0, 30, 60] {
            pacing.end_quiet_series(minute(begin));
            assert!(pacing.admit(minute(begin)));
            pacing.on_snapshot_ended(minute(begin + 10));
        }
        assert!(pacing.is_futile());
    }
}
