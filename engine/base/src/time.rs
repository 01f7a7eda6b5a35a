//! Types for time. The event loop reads the clocks and passes the time to the engine, which never reads a
//! clock.
//!
//! Units: microseconds for monotonic time, unix milliseconds for times that users see, such as expire times of
//! keys.

/// A duration or a point in monotonic time, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Micros(pub u64);

impl Micros {
    /// A point in time that is never reached.
    pub const NEVER: Self = Self(u64::MAX);

    /// A duration in milliseconds.
    #[must_use]
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis.saturating_mul(1_000))
    }

    /// A duration in seconds.
    #[must_use]
    pub const fn from_secs(secs: u64) -> Self {
        Self(secs.saturating_mul(1_000_000))
    }

    /// Whole milliseconds, rounded down.
    #[must_use]
    pub const fn as_millis(self) -> u64 {
        self.0 / 1_000
    }

    /// Whole seconds, rounded down.
    #[must_use]
    pub const fn as_secs(self) -> u64 {
        self.0 / 1_000_000
    }

    /// The sum; the largest value if it overflows.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }

    /// The product; the largest value if it overflows.
    #[must_use]
    pub const fn times(self, factor: u64) -> Self {
        Self(self.0.saturating_mul(factor))
    }

    /// The difference; zero if `other` is larger.
    #[must_use]
    pub const fn minus(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
}

/// A reading of both clocks.
///
/// The event loop takes one whenever it wakes up. A command, a transaction or a script sees one time from start to end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// The monotonic clock: time since some fixed point.
    pub monotonic: Micros,
    /// Wall-clock time in microseconds since the unix epoch.
    pub unix_us: u64,
}

impl Now {
    /// The later of two times.
    #[must_use]
    pub fn max_of(self, other: Self) -> Self {
        if self.monotonic > other.monotonic {
            self
        } else {
            other
        }
    }

    /// The wall clock in milliseconds, the unit of expire times.
    #[must_use]
    pub const fn unix_ms(self) -> u64 {
        self.unix_us / 1_000
    }

    /// The last unix millisecond that is completely over. Expire times up to this one have passed.
    ///
    /// A TTL counts from a time that was rounded down, so it may end anywhere within the millisecond of its expire time.
    #[must_use]
    pub const fn last_past_ms(self) -> u64 {
        self.unix_ms().saturating_sub(1)
    }

    /// The wall clock in whole seconds.
    #[must_use]
    pub const fn unix_secs(self) -> u64 {
        self.unix_us / 1_000_000
    }
}
