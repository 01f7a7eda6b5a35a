//! Which part of a recording is replayed, and how fast. It depends only on the recording, so all backends get the same requests.

use std::ops::Range;
use std::time::Duration;

use super::{Action, Recording};

/// A part stands for its recording if its reads and its writes per second are within this factor of the average.
const TYPICAL: f64 = 1.5;
/// Fewer reads or writes than this in a part differ by chance.
const COUNT_MIN: f64 = 10.0;
/// A sample ends after this many times its length, even if the server has not answered all its requests.
const SLOWEST: u32 = 2;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    /// The first measured step, and the one after the last. Earlier steps only prepare the server.
    pub(super) first: usize,
    pub(super) end: usize,
    /// How many times faster than recorded; `None` for as fast as the server answers.
    pub(super) speed: Option<f64>,
    /// The recorded time that a sample covers.
    pub(super) length: Option<Duration>,
    pub(super) is_typical: bool,
    pub(super) clients: Clients,
}

/// When a client sends a request that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Clients {
    /// After the reply to its last request, unless it has sent them in one pipeline.
    AsRecorded,
    /// As soon as it has fewer than this many requests in flight.
    Pipelined(usize),
    /// At once. Latencies count from the time at which a request was due, and the replay never sleeps.
    OpenLoop,
}

impl Plan {
    /// The whole recording, as fast as the server answers `depth` requests per connection.
    pub(crate) fn full_speed(recording: &Recording, depth: usize) -> Self {
        Self {
            first: recording.start,
            end: recording.steps.len(),
            speed: None,
            length: None,
            is_typical: true,
            clients: Clients::Pipelined(depth),
        }
    }

    /// The same part in an open loop: each request is due at its recorded time divided by `speed`.
    pub(crate) fn in_open_loop(self, speed: f64) -> Self {
        Self {
            speed: Some(speed),
            clients: Clients::OpenLoop,
            ..self
        }
    }

    /// A part of this `length` at the recorded pace: the first typical one, or else the one that comes closest.
    pub(crate) fn sample(recording: &Recording, length: Duration) -> Self {
        let length = length.min(recording.length);
        let last_start = recording.length - length;
        // Messages reach all their subscribers only after these have reconnected.
        let first_start = recording.subscribed_at.min(last_start / 2);
        let starts = std::iter::successors(Some(first_start), |start| Some(*start + length));

        let mut best = (f64::INFINITY, 0..0);
        for start in starts.take_while(|start| *start <= last_start) {
            let steps = recording.steps_between(start, start + length);
            let deviation = recording.deviation_of(steps.clone(), length);
            if deviation < best.0 {
                best = (deviation, steps);
            }
            if deviation <= TYPICAL {
                break;
            }
        }

        let (deviation, steps) = best;
        Self {
            first: steps.start,
            end: steps.end,
            speed: Some(1.0),
            length: Some(length),
            is_typical: deviation <= TYPICAL,
            clients: Clients::AsRecorded,
        }
    }

    /// The recorded time that the plan covers, if it is a sample.
    pub(crate) const fn length(self) -> Option<Duration> {
        self.length
    }

    pub(super) fn time_limit(self) -> Duration {
        // Even a tiny sample survives a pause of the machine.
        let limit = |length: Duration| (length * SLOWEST).max(Duration::from_secs(1));
        match (self.clients, self.length) {
            (Clients::AsRecorded, Some(length)) => limit(length),
            _ => Duration::MAX,
        }
    }
}

impl Recording {
    /// The measured steps with times from `start` to `end`, both included.
    fn steps_between(&self, start: Duration, end: Duration) -> Range<usize> {
        let measured = &self.steps[self.start..];
        let first = measured.partition_point(|step| step.time < start);
        self.start + first..self.start + measured.partition_point(|step| step.time <= end)
    }

    /// The factor by which the reads or the writes in these steps differ from those of an average part of this `length`.
    fn deviation_of(&self, steps: Range<usize>, length: Duration) -> f64 {
        let steps = &self.steps[steps];
        let count = |action| steps.iter().filter(|step| step.action == action).count();
        let deviation = |count: usize, total: u64| {
            let average = total as f64 * length.div_duration_f64(self.length);
            let ratio = (count as f64).max(COUNT_MIN) / average.max(COUNT_MIN);
            ratio.max(ratio.recip())
        };

        // A part without the application's writes, or without any request, is the last choice.
        let (reads, writes) = (count(Action::Read), count(Action::Write));
        if writes == 0 && (self.writes > 0 || reads == 0) {
            return f64::MAX;
        }
        deviation(reads, self.reads).max(deviation(writes, self.writes))
    }
}
