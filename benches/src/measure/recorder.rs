//! What the clients of one run have seen: a histogram for each command, the rates, and whether they were overloaded.
//!
//! The closed and the open loop, the replay, the verifying writers and the probes all fill a [`Recorder`].

use std::time::Duration;

use anyhow::Result;

use super::ThreadClock;
use super::latency::Latencies;
use crate::load::ReplyCounts;

/// A run is overloaded if it reaches less than this share of the offered rate.
const SUSTAINED: f64 = 0.95;

#[derive(Clone, Debug, Default)]
pub(crate) struct Recorder {
    commands: Vec<(String, Latencies)>,
    /// Requests answered, YCSB operations completed, or messages delivered.
    pub(crate) requests: u64,
    /// The requests that got no reply, because an event had cost them their connection.
    pub(crate) failed: u64,
    /// The requests that the server has answered meanwhile for clients that are not measured.
    pub(crate) unmeasured: u64,
    /// The time from the first request to the last reply.
    pub(crate) elapsed: Duration,
    /// Counts of all replies, including errors.
    pub(crate) counts: ReplyCounts,
    /// The time that the clients have spent on requests and replies, without waiting and polling.
    pub(crate) busy: Duration,
    /// The threads besides the first, among which that time is shared.
    pub(crate) further_threads: u32,
    /// The longest time that a thread of the clients was ready to run, but another thread had its core.
    pub(crate) preempted: Duration,
    /// `None` in a closed loop.
    pub(crate) offer: Option<Offer>,
}

/// The requests that a schedule has offered, and how well the clients have kept to it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Offer {
    /// The length of the schedule, and the requests that became due in it.
    pub(crate) length: Duration,
    pub(crate) requests: u64,
    /// Whether requests waited for a connection during all of the last quarter of the schedule.
    pub(crate) has_backlog: bool,
    /// For each batch, how long after its due time the clients turned to it. The latencies include this delay.
    pub(crate) lags: Latencies,
}

impl Recorder {
    /// A recorder for the commands with these names. [`Self::record`] takes their positions.
    pub(crate) fn of(commands: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let commands = commands
            .into_iter()
            .map(|name| (name.into(), Latencies::default()))
            .collect();
        Self {
            commands,
            ..Self::default()
        }
    }

    /// Runs clients in the calling thread, and notes how long that was preempted.
    pub(crate) fn with_preemption(run: impl FnOnce() -> Result<Self>) -> Result<Self> {
        let clock = ThreadClock::of_this_thread()?;
        let before = clock.times()?;
        let mut recorder = run()?;
        let waited = Duration::from_nanos(clock.times()?.since(before).wait_ns);
        recorder.preempted = recorder.preempted.max(waited);
        Ok(recorder)
    }

    /// Records that `count` requests with this command took `latency` each. It does not count them as answered.
    #[inline]
    pub(crate) fn record(&mut self, command: usize, latency: Duration, count: u64) {
        self.commands[command].1.record(latency, count);
    }

    /// The name and the latencies of each command that has any.
    pub(crate) fn commands(&self) -> impl Iterator<Item = (&str, &Latencies)> {
        self.commands
            .iter()
            .filter(|(_, latencies)| latencies.count() > 0)
            .map(|(name, latencies)| (name.as_str(), latencies))
    }

    /// The latencies of the commands whose names `is_wanted` accepts.
    pub(crate) fn latencies_of(&self, is_wanted: impl Fn(&str) -> bool) -> Latencies {
        let mut sum = Latencies::default();
        for (_, latencies) in self.commands().filter(|(name, _)| is_wanted(name)) {
            sum.add(latencies);
        }
        sum
    }

    /// The latencies of all commands together.
    pub(crate) fn latencies(&self) -> Latencies {
        self.latencies_of(|_| true)
    }

    /// Adds what other clients have seen at the same time. They have the same commands, and a schedule of the same length if any.
    pub(crate) fn add(&mut self, other: Self) {
        if self.commands.is_empty() {
            self.commands = other.commands;
        } else {
            for (own, other) in self.commands.iter_mut().zip(&other.commands) {
                own.1.add(&other.1);
            }
        }
        self.requests += other.requests;
        self.failed += other.failed;
        self.elapsed = self.elapsed.max(other.elapsed);
        self.counts.add(other.counts);
        self.busy += other.busy;
        self.preempted = self.preempted.max(other.preempted);
        if let Some((own, other)) = self.offer.as_mut().zip(other.offer) {
            own.requests += other.requests;
            own.has_backlog |= other.has_backlog;
            own.lags.add(&other.lags);
        }
    }

    /// The share of the run in which the average thread of the clients was busy.
    pub(crate) fn busy_share(&self) -> f64 {
        self.busy.as_secs_f64() / self.seconds() / f64::from(1 + self.further_threads)
    }

    /// All requests that the server has worked on.
    pub(crate) fn served(&self) -> f64 {
        (self.requests + self.unmeasured) as f64
    }

    /// The length of the run. With a schedule, that is its length, plus the time that a queue has taken to drain after it.
    pub(crate) fn seconds(&self) -> f64 {
        let Some(offer) = &self.offer else {
            return self.elapsed.as_secs_f64();
        };
        // The last reply takes its usual time even without a queue. If a queue has grown steadily, that is half of its delay.
        let medians = self
            .commands()
            .map(|(_, latencies)| latencies.micros_at(50.0) / 1e6);
        let drained = self.elapsed.as_secs_f64() - medians.fold(0.0, f64::max);
        drained.max(offer.length.as_secs_f64())
    }

    /// The rate that was reached, in requests per second.
    pub(crate) fn per_second(&self) -> f64 {
        self.requests as f64 / self.seconds()
    }

    /// The rate that was offered, in requests per second.
    pub(crate) fn offered(&self) -> Option<f64> {
        let offer = self.offer.as_ref()?;
        Some(offer.requests as f64 / offer.length.as_secs_f64())
    }

    /// The requests that became due, and were still waiting at the end.
    pub(crate) fn unanswered(&self) -> u64 {
        let due = self.offer.as_ref().map_or(0, |offer| offer.requests);
        due.saturating_sub(self.requests + self.failed)
    }

    /// Whether a queue has grown until the end. The latencies then depend on the length of the run.
    pub(crate) fn is_overloaded(&self) -> bool {
        let has_backlog = self.offer.as_ref().is_some_and(|offer| offer.has_backlog);
        let settled = (self.requests + self.failed) as f64 / self.seconds();
        let is_short = |offered| settled < SUSTAINED * offered;
        has_backlog || self.offered().is_some_and(is_short)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: fn(u64) -> Duration = Duration::from_millis;

    #[test]
    fn each_command_has_its_own_histogram() {
        let mut all = Recorder::default();
        for (command, latency) in [(0, 1), (2, 50), (2, 50)] {
            let mut client = Recorder::of(["get", "del", "set"]);
            client.record(command, MS(latency), 2);
            client.requests = 2;
            all.add(client);
        }

        let slow: Vec<_> = all
            .commands()
            .map(|(name, latencies)| (name, latencies.at_least(MS(10))))
            .collect();
        assert_eq!(slow, [("get", 0), ("set", 4)]);
        assert_eq!((all.requests, all.latencies().count()), (6, 6));
    }

    #[test]
    fn run_is_overloaded_by_a_lasting_backlog_or_a_rate_that_falls_short() {
        for (answered, elapsed, has_backlog, expected) in [
            (1_000, 1_001, false, false),
            (990, 900, false, false),
            (1_000, 1_001, true, true),
            (900, 1_000, false, true),
            (1_000, 1_100, false, true),
        ] {
            let mut run = Recorder {
                requests: answered,
                elapsed: MS(elapsed),
                ..Recorder::default()
            };
            assert!(!run.is_overloaded(), "a closed loop offers no rate");

            run.offer = Some(Offer {
                length: MS(1_000),
                requests: 1_000,
                has_backlog,
                ..Offer::default()
            });
            assert_eq!(run.is_overloaded(), expected, "{answered} in {elapsed} ms");
        }
    }

    #[test]
    fn long_round_trip_is_no_overload_but_a_growing_latency_is() {
        let run = |latency_of: fn(u64) -> u64| {
            let mut run = Recorder::of(["get", "set"]);
            run.record(0, MS(1), 900);
            for number in 1..=100 {
                run.record(1, MS(latency_of(number)), 1);
            }
            (run.requests, run.elapsed) = (1_000, MS(1_000 + latency_of(100)));
            run.offer = Some(Offer {
                length: MS(1_000),
                requests: 1_000,
                ..Offer::default()
            });
            run
        };
        assert_eq!(run(|_| 400).per_second(), 1_000.0);
        assert!(!run(|_| 400).is_overloaded());
        assert!(run(|number| 400 + 2 * number).is_overloaded());
    }
}
