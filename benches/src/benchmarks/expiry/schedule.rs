//! The expire times of the keys, and times relative to the first expire time.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::Result;

/// The expire times of all keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    /// The first expire time, in Unix milliseconds.
    pub(super) first_ms: u64,
    /// The time from the first to the last expire time, in milliseconds.
    pub(super) spread_ms: u64,
}

impl Schedule {
    /// The expire time of a key in Unix milliseconds. Expire times are spread evenly over the time; keys
    /// with neighbouring numbers expire at different times.
    pub(super) fn expire_time(&self, key: u32) -> u64 {
        let hash = u64::from(key.wrapping_mul(2_654_435_769));
        self.first_ms + ((hash * self.spread_ms) >> 32)
    }

    /// The share of keys that are not expired `at` seconds after the first expire time.
    pub(super) fn alive(&self, at: f64) -> f64 {
        if self.spread_ms == 0 {
            return 0.0;
        }
        (1.0 - at * 1e3 / self.spread_ms as f64).clamp(0.0, 1.0)
    }
}

/// Converts instants to seconds since the first expire time; negative before it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    pub(super) first: Instant,
}

impl Clock {
    pub(super) fn of(schedule: &Schedule) -> Result<Self> {
        let ahead = schedule.first_ms.saturating_sub(unix_ms()?);
        let first = Instant::now() + Duration::from_millis(ahead);
        Ok(Self { first })
    }

    pub(super) fn at(&self, instant: Instant) -> f64 {
        let since = instant.saturating_duration_since(self.first);
        let until = self.first.saturating_duration_since(instant);
        since.as_secs_f64() - until.as_secs_f64()
    }
}

/// The current time, in Unix milliseconds.
pub(super) fn unix_ms() -> Result<u64> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH)?;
    Ok(u64::try_from(since.as_millis())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expire_times_are_spread_evenly_over_keys_and_time() {
        let schedule = Schedule {
            first_ms: 1_000,
            spread_ms: 100,
        };
        let early = (0..10_000).filter(|&key| schedule.expire_time(key) < 1_025);
        assert!(early.count().abs_diff(2_500) < 5);
        assert!((0..10_000).all(|key| (1_000..1_100).contains(&schedule.expire_time(key))));
        assert_eq!(schedule.alive(0.025), 0.75);
        assert_eq!((schedule.alive(-1.0), schedule.alive(9.0)), (1.0, 0.0));
    }

    #[test]
    fn expire_times_without_a_spread_are_equal() {
        let schedule = Schedule {
            first_ms: 7,
            spread_ms: 0,
        };
        assert!((0..100).all(|key| schedule.expire_time(key) == 7));
        assert_eq!(schedule.alive(0.0), 0.0);
    }

    #[test]
    fn clock_counts_from_the_first_expire_time() {
        let first = Instant::now() + Duration::from_secs(5);
        let clock = Clock { first };
        assert_eq!(clock.at(first + Duration::from_secs(2)), 2.0);
        assert_eq!(clock.at(first - Duration::from_secs(3)), -3.0);
    }
}
