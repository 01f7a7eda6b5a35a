//! TILT mode: after a clock has jumped, a sentinel goes on watching but starts no failover for a while, because the
//! nodes may seem silent only because the sentinel itself was stalled.
//!
//! All periods use the monotonic clock. The wall clock is compared as well, because the monotonic one stands still
//! while the machine is suspended.

use crate::timers::Timers;
use dovetail_base::{Micros, Now};
use dovetail_seam::log_event::{self, LogEvent};

/// Detects clock jumps between iterations, and tracks TILT mode, in which the sentinel starts no failover.
#[derive(Debug, Default)]
pub(crate) struct Tilt {
    last_time: Option<Now>,
    since: Option<Micros>,
}

impl Tilt {
    /// Whether TILT is on.
    pub(crate) const fn is_on(&self) -> bool {
        self.since.is_some()
    }

    /// How long the sentinel has been in TILT mode; `None` if it is not in that mode.
    pub(crate) fn duration(&self, now: Micros) -> Option<Micros> {
        self.since.map(|since| now.minus(since))
    }

    /// Compares the clocks with those of the last call. Returns the event and its text if TILT begins or ends.
    pub(crate) fn compare_clocks(
        &mut self,
        now: Now,
        timers: &Timers,
    ) -> Option<(LogEvent, &'static str)> {
        let before = self.last_time.replace(now).unwrap_or(now);
        if has_clock_jumped(before, now, timers.tilt_trigger) {
            self.since = Some(now.monotonic);
            Some((log_event::PLUS_TILT, "#tilt mode entered"))
        } else if self.duration(now.monotonic) > Some(timers.tilt_period) {
            self.since = None;
            Some((log_event::MINUS_TILT, "#tilt mode exited"))
        } else {
            None
        }
    }
}

/// Whether either clock has advanced by more than `trigger`, or the wall clock has gone back by that much.
fn has_clock_jumped(before: Now, now: Now, trigger: Micros) -> bool {
    let by_wall = now.unix_us.abs_diff(before.unix_us);
    now.monotonic.minus(before.monotonic).max(Micros(by_wall)) > trigger
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_of_either_clock_is_noticed() {
        let at = |monotonic, wall| Now {
            monotonic: Micros(monotonic),
            unix_us: wall,
        };
        let jumped = |now| has_clock_jumped(at(100, 1_000), now, Micros(50));
        assert!(!jumped(at(150, 1_050)));
        assert!(jumped(at(151, 1_051)));
        assert!(jumped(at(101, 1_051)), "a machine that was suspended");
        assert!(jumped(at(101, 949)), "a clock that was set back");
        assert!(!jumped(at(101, 999)), "a clock that is being adjusted");
    }
}
