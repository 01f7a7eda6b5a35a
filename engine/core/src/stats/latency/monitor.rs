//! The latency monitor: records events that take at least `latency-monitor-threshold` milliseconds.

/// Number of samples kept for each event.
const SAMPLES: usize = 160;

/// The samples of one event.
#[derive(Clone, Debug, Default)]
pub(crate) struct EventTimes {
    /// The name: `command`, `fast-command`, `expire-cycle`, and so on.
    pub(crate) event: &'static str,
    /// Pairs of a unix second and the maximum in that second in ms, oldest first.
    pub(crate) samples: Vec<(u64, u32)>,
    /// All-time maximum in ms.
    pub(in crate::stats) max_ms: u32,
    /// Sum of all durations in ms.
    pub(in crate::stats) sum_ms: u64,
    /// Number of durations.
    pub(in crate::stats) count: u64,
}

/// All recorded events, sorted by name.
#[derive(Debug, Default)]
pub(crate) struct LatencyMonitor {
    events: Vec<EventTimes>,
    threshold_ms: u64,
}

impl LatencyMonitor {
    /// Sets the threshold. 0 turns the monitor off.
    pub(in crate::stats) fn set_threshold(&mut self, millis: u64) {
        self.threshold_ms = millis;
    }

    /// The threshold in milliseconds.
    #[must_use]
    pub(crate) fn threshold_ms(&self) -> u64 {
        self.threshold_ms
    }

    /// Records an event if it took at least the threshold.
    #[inline]
    pub(crate) fn note(&mut self, event: &'static str, micros: u64, unix_secs: u64) {
        // Compare in milliseconds: a huge threshold would overflow in microseconds.
        if self.threshold_ms > 0 && micros / 1000 >= self.threshold_ms {
            self.add(event, micros, unix_secs);
        }
    }

    /// Records an event that has reached the threshold. Each second keeps its longest sample.
    #[cold]
    fn add(&mut self, event: &'static str, micros: u64, unix_secs: u64) {
        debug_assert!(
            self.threshold_ms > 0,
            "the monitor is off, but records an event"
        );

        let millis = u32::try_from(micros / 1000).unwrap_or(u32::MAX);
        let index = match self.events.binary_search_by(|times| times.event.cmp(event)) {
            Ok(index) => index,
            Err(index) => {
                self.events.insert(
                    index,
                    EventTimes {
                        event,
                        ..EventTimes::default()
                    },
                );
                index
            }
        };

        let times = &mut self.events[index];
        times.max_ms = times.max_ms.max(millis);
        times.sum_ms += u64::from(millis);
        times.count += 1;

        match times.samples.last_mut() {
            Some((second, longest)) if *second == unix_secs => *longest = (*longest).max(millis),
            _ => {
                if times.samples.len() == SAMPLES {
                    times.samples.remove(0);
                }
                times.samples.push((unix_secs, millis));
            }
        }
    }

    /// Asserts that events can be found by their name, and that their samples are limited.
    pub(in crate::stats) fn check(&self) {
        let events = self.events.iter();
        assert!(
            events.is_sorted_by(|a, b| a.event < b.event),
            "an event would be listed twice, because the names are not sorted"
        );
        for times in &self.events {
            assert!(
                (1..=SAMPLES).contains(&times.samples.len()),
                "{} samples of the event {}",
                times.samples.len(),
                times.event
            );
            assert!(
                times.samples.iter().all(|(_, ms)| *ms <= times.max_ms),
                "the event {} took longer than its maximum",
                times.event
            );
        }
    }

    /// All recorded events.
    #[must_use]
    pub(crate) fn events(&self) -> &[EventTimes] {
        &self.events
    }

    /// The event with this name.
    #[must_use]
    pub(crate) fn event(&self, name: &[u8]) -> Option<&EventTimes> {
        self.events
            .iter()
            .find(|times| times.event.as_bytes() == name)
    }

    /// Removes the named events, or all if `names` is empty. Returns how many were removed.
    pub(crate) fn reset(&mut self, names: &[&[u8]]) -> usize {
        let before = self.events.len();
        self.events
            .retain(|times| !names.is_empty() && !names.contains(&times.event.as_bytes()));
        before - self.events.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_over_the_threshold_are_kept_as_one_sample_per_second() {
        let mut monitor = LatencyMonitor::default();
        monitor.note("command", 9_000, 1);
        assert!(monitor.events().is_empty(), "watches nothing by default");
        monitor.set_threshold(5);
        monitor.note("command", 4_999, 1);
        monitor.note("command", 6_000, 1);
        monitor.note("command", 9_000, 1);
        monitor.note("command", 7_000, 2);
        let times = monitor.event(b"command").unwrap();
        assert_eq!(times.samples, [(1, 9), (2, 7)]);
        assert_eq!((times.max_ms, times.count, times.sum_ms), (9, 3, 22));
        assert_eq!(monitor.reset(&[b"other"]), 0);
        assert_eq!(monitor.reset(&[]), 1);
    }

    #[test]
    fn no_event_reaches_the_highest_threshold() {
        let mut monitor = LatencyMonitor::default();
        for threshold in [i64::MAX.unsigned_abs(), u64::MAX / 1000 + 1] {
            monitor.set_threshold(threshold);
            monitor.note("command", 9_000_000, 1);
        }
        assert!(monitor.events().is_empty());
    }
}
