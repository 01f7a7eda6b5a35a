//! Busy polling (`busy-poll-us`): after an event, the event loop polls for a while before it sleeps again.
//!
//! Waking a sleeping thread takes longer than most requests do. Polling avoids that delay, and pays for it with CPU time.
//!
//! Shape: a *poll* is an ordinary iteration whose timeout is zero. So it works with every poller, and timers, signals and
//! other threads are served as usual. A *spin* is a series of polls that find nothing. It ends with an event (a hit), or
//! when the time is up (a miss).

use dovetail_base::Micros;

/// The benefit and the cost of busy polling.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BusyPollCounts {
    /// Spins that ended with an event. Each one saved a sleep and a wakeup.
    pub hits: u64,
    /// Spins that ended without an event, after which the event loop slept.
    pub misses: u64,
    /// The time spent in polls that found nothing.
    pub spent: Micros,
}

/// Decides whether the next wait of an event loop is a poll.
#[derive(Debug, Default)]
pub struct BusyPoll {
    /// How long to poll after an event. Zero disables polling.
    window: Micros,
    /// The monotonic time at which polling stops.
    until: Micros,
    /// The number of events that the loop had handled before its latest wait.
    events: u64,
    /// When the latest wait began, if it was a poll.
    poll_began: Option<Micros>,
    is_spinning: bool,
}

impl BusyPoll {
    /// Polls for `window` after each event.
    pub(crate) fn new(window: Micros) -> Self {
        Self {
            window,
            ..Self::default()
        }
    }

    pub(crate) const fn is_enabled(&self) -> bool {
        self.window.0 > 0
    }

    /// Whether the current iteration is a poll that has found nothing. `events` is the loop's total so far.
    #[inline]
    #[must_use]
    pub const fn is_empty_poll(&self, events: u64) -> bool {
        self.poll_began.is_some() && events == self.events
    }

    /// Returns the timeout of the wait that begins `now`: the one that the machine has `wanted`, or zero for a poll.
    /// `events` is the loop's total so far. Adds the outcome of the previous wait to `counts`.
    pub(crate) fn next_wait(
        &mut self,
        wanted: Option<Micros>,
        now: Micros,
        events: u64,
        counts: &mut BusyPollCounts,
    ) -> Option<Micros> {
        let poll_began = self.poll_began.take();
        if events != self.events {
            self.events = events;
            self.until = now.plus(self.window);
            counts.hits += u64::from(self.is_spinning);
            self.is_spinning = false;
        } else if let Some(began) = poll_began {
            counts.spent = counts.spent.plus(now.minus(began));
            self.is_spinning = true;
        }

        if now >= self.until {
            counts.misses += u64::from(self.is_spinning);
            self.is_spinning = false;
            return wanted;
        }

        // If the machine has work of its own, the loop would not sleep anyway, and polling costs nothing.
        if wanted != Some(Micros(0)) {
            self.poll_began = Some(now);
        }
        Some(Micros(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLEEP: Option<Micros> = Some(Micros(100_000));
    const POLL: Option<Micros> = Some(Micros(0));

    /// Runs waits with a window of 50 us. Each has its time, the events so far, the machine's timeout and the expected one.
    fn run(waits: &[(u64, u64, Option<Micros>, Option<Micros>)]) -> (u64, u64, Micros) {
        let mut busy_poll = BusyPoll::new(Micros(50));
        let mut counts = BusyPollCounts::default();
        for &(now, events, wanted, expected) in waits {
            let timeout = busy_poll.next_wait(wanted, Micros(now), events, &mut counts);
            assert_eq!(timeout, expected, "at {now} us");
        }
        (counts.hits, counts.misses, counts.spent)
    }

    #[test]
    fn the_loop_polls_after_an_event_and_sleeps_when_the_time_is_up() {
        let waits = [
            (0, 0, SLEEP, SLEEP),
            (100, 1, SLEEP, POLL),
            (149, 1, SLEEP, POLL),
            (150, 1, SLEEP, SLEEP),
            // A timer has ended the sleep, which is no reason to poll.
            (100_150, 1, SLEEP, SLEEP),
        ];
        assert_eq!(run(&waits), (0, 1, Micros(50)));
    }

    #[test]
    fn an_event_during_a_spin_is_a_hit_and_restarts_the_window() {
        let waits = [
            (100, 1, SLEEP, POLL),
            (130, 1, SLEEP, POLL),
            (140, 2, SLEEP, POLL),
            (180, 2, SLEEP, POLL),
        ];
        assert_eq!(run(&waits), (1, 0, Micros(70)));
    }

    #[test]
    fn a_loop_that_would_not_have_slept_counts_nothing() {
        let waits = [
            (100, 1, SLEEP, POLL),
            (110, 2, POLL, POLL),
            (140, 2, POLL, POLL),
            (170, 2, SLEEP, SLEEP),
        ];
        assert_eq!(run(&waits), (0, 0, Micros(0)));
    }
}
