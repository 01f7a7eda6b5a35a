//! The clock that a test controls.
//!
//! It has three readings. The *wall time* is what TIME shows, and can go back. The *elapsed time* measures idle times. It stops
//! and jumps forward with the wall time, but never goes back. The *waited time* measures the timeouts of blocked clients. It is
//! the real time plus all that ADVANCE has skipped, so a timeout also ends while the clock is frozen.

use dovetail_base::{Micros, Now};

/// The limit of the elapsed time: 500,000 years. No single change can take it from there to the end of `Micros`.
const ELAPSED_MAX: Micros = Micros::from_secs(500_000 * 365 * 86_400);

/// A change of the clock, as TEST.CLOCK asks for it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Change {
    /// Stops the clock, at this wall time in unix microseconds or else where it is.
    Freeze(Option<u64>),
    /// Lets the clock run on from where it is.
    Resume,
    /// Skips this much time.
    Advance(Micros),
    /// Sets the wall time, in unix microseconds.
    Set(u64),
    /// Lets the clock run, and show the time of the machine.
    Reset,
}

/// A span of real time in which the clock was not changed.
#[derive(Clone, Copy, Debug, Default)]
struct Period {
    /// The real time at which the period began.
    began: Now,
    /// The readings of the clock at that moment: elapsed time and wall time.
    shown: Now,
    is_frozen: bool,
}

impl Period {
    fn elapsed_at(&self, monotonic: Micros) -> Micros {
        if self.is_frozen {
            return self.shown.monotonic;
        }
        let passed = monotonic.minus(self.began.monotonic);
        self.shown.monotonic.plus(passed)
    }

    fn unix_us_at(&self, real_unix_us: u64) -> u64 {
        if self.is_frozen {
            return self.shown.unix_us;
        }
        let ahead = real_unix_us.saturating_add(self.shown.unix_us);
        ahead.saturating_sub(self.began.unix_us)
    }
}

/// The test clock. Until its first change, it shows the real time.
#[derive(Debug, Default)]
pub(super) struct Clock {
    /// The last reading of the real clocks.
    real: Now,
    current: Period,
    /// The earlier periods, oldest first. They convert the real times that sessions store.
    past: Vec<Period>,
    /// The sum of all [`Change::Advance`].
    skipped: Micros,
    /// Set from a change until the keys and the timeouts have caught up with it.
    is_unsettled: bool,
}

impl Clock {
    /// Takes a reading of the real clocks, and returns the time for the engine. Its monotonic part stays real.
    pub(super) fn read(&mut self, real: Now) -> Now {
        // A request of this iteration may have taken a later reading already.
        self.real = self.real.max_of(real);
        Now {
            monotonic: real.monotonic,
            unix_us: self.unix_us(),
        }
    }

    /// The unix millisecond to which a test has last set the clock, if any.
    pub(super) fn set_to_ms(&self) -> Option<u64> {
        (!self.past.is_empty()).then(|| self.current.shown.unix_ms())
    }

    /// The wall time.
    pub(super) fn unix_us(&self) -> u64 {
        self.current.unix_us_at(self.real.unix_us)
    }

    /// The elapsed time.
    pub(super) fn elapsed(&self) -> Micros {
        self.current.elapsed_at(self.real.monotonic)
    }

    /// The waited time.
    pub(super) fn waited(&self) -> Micros {
        self.real.monotonic.plus(self.skipped)
    }

    /// The elapsed time after `wait`. It is never the present, so that a timer cannot spin on a frozen clock.
    pub(super) fn after(&self, wait: Micros) -> Micros {
        self.elapsed().plus(wait.max(Micros(1)))
    }

    /// The real time until the elapsed time reaches `at`.
    pub(super) fn real_wait_until(&self, at: Micros) -> Micros {
        let wait = at.minus(self.elapsed());
        if self.is_frozen() && wait > Micros(0) {
            Micros::NEVER
        } else {
            wait
        }
    }

    pub(super) const fn is_frozen(&self) -> bool {
        self.current.is_frozen
    }

    /// Whether the jumps forward have added up to so much that more of them could overflow the elapsed time.
    pub(super) fn is_used_up(&self) -> bool {
        self.elapsed() > ELAPSED_MAX
    }

    /// Begins a new period.
    pub(super) fn change(&mut self, change: Change) {
        let before = self.unix_us();
        let (unix_us, is_frozen) = match change {
            Change::Freeze(at) => (at.unwrap_or(before), true),
            Change::Resume => (before, false),
            Change::Advance(jump) => {
                self.skipped = self.skipped.plus(jump);
                (before + jump.0, self.is_frozen())
            }
            Change::Set(at) => (at, self.is_frozen()),
            Change::Reset => (self.real.unix_us, false),
        };

        let jump = Micros(unix_us.saturating_sub(before));
        let next = Period {
            began: self.real,
            shown: Now {
                monotonic: self.elapsed().plus(jump),
                unix_us,
            },
            is_frozen,
        };
        self.past.push(std::mem::replace(&mut self.current, next));
        self.is_unsettled = true;
    }

    /// Freezes the clock of an engine that has not loaded its data yet, so that nothing has to catch up.
    pub(super) fn start_frozen(&mut self, unix_us: u64) {
        self.change(Change::Freeze(Some(unix_us)));
        self.is_unsettled = false;
    }

    /// Whether the keys and the timeouts have caught up with the last change.
    pub(super) const fn is_settled(&self) -> bool {
        !self.is_unsettled
    }

    /// Returns true once after a change, when the caller must catch up with it. That is in a later iteration, so that the
    /// requests before and after the change have different real times.
    pub(super) fn settle(&mut self) -> bool {
        self.real.monotonic > self.current.began.monotonic && std::mem::take(&mut self.is_unsettled)
    }

    /// The elapsed time since the real time `then`.
    fn since(&self, then: Micros) -> Micros {
        let mut periods = self.past.iter().chain([&self.current]);
        let period = periods.rfind(|period| period.began.monotonic < then);
        let elapsed_then = period.map_or(then, |period| period.elapsed_at(then));
        self.elapsed().minus(elapsed_then)
    }
}

/// Measures the age and the idle time that clients see of a connection: by the test clock, if there is one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ages<'a> {
    clock: Option<&'a Clock>,
    now: Micros,
}

impl<'a> Ages<'a> {
    pub(crate) const fn by_real_clock(now: Now) -> Self {
        Self {
            clock: None,
            now: now.monotonic,
        }
    }

    pub(super) const fn by_test_clock(clock: &'a Clock, now: Now) -> Self {
        Self {
            clock: Some(clock),
            now: now.monotonic,
        }
    }

    /// The whole seconds since the monotonic time `then`.
    pub(crate) fn secs_since(self, then: Micros) -> u64 {
        match self.clock {
            Some(clock) => clock.since(then).as_secs(),
            None => self.now.minus(then).as_secs(),
        }
    }
}
