//! Samples the primaries at the end of each interval: their CPU time and memory, and the counters of their backends.
//!
//! The kernel and `INFO` are read by different threads, because a server that stalls does not answer.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::load::{Client, Destination, Fields};
use crate::measure::{Process, Usage};
use crate::record::over_time::{CPU, MEMORY, OverTime};
use crate::server::{Counters, usage_in};

/// The totals in the `INFO` of all servers that are shown beside the counters of backends.
const TOTALS: [(&str, &str); 2] = [
    ("evicted_keys", "evicted keys/s"),
    ("expired_keys", "expired keys/s"),
];

/// When to sample.
#[derive(Clone, Copy, Debug)]
pub(super) struct Beat {
    pub(super) begin: Instant,
    pub(super) interval: Duration,
}

/// Readings with their times in seconds.
pub(super) type Samples<T> = Vec<(f64, T)>;

/// What the primaries have used since their start.
#[derive(Debug)]
pub(super) struct Resources {
    /// It changes with a restart or a failover, after which the usage counts anew.
    processes: Vec<u32>,
    usage: Usage,
    bytes: f64,
}

impl Beat {
    /// Calls `read` now, at the end of each interval, and when the sender of `running` is dropped.
    fn sample<T>(self, running: &Receiver<()>, mut read: impl FnMut() -> Option<T>) -> Samples<T> {
        let mut samples = Vec::new();
        let mut next = self.begin;
        let mut has_ended = false;
        loop {
            samples.extend(read().map(|reading| (self.begin.elapsed().as_secs_f64(), reading)));
            if has_ended {
                return samples;
            }
            let now = Instant::now();
            while next <= now {
                next += self.interval;
            }
            has_ended = running.recv_timeout(next - now) != Err(RecvTimeoutError::Timeout);
        }
    }

    pub(super) fn resources(
        self,
        running: &Receiver<()>,
        processes: impl Fn() -> Vec<Process>,
    ) -> Samples<Resources> {
        self.sample(running, || Resources::of(&processes()))
    }

    pub(super) fn infos(
        self,
        running: &Receiver<()>,
        primary: &Destination,
    ) -> Samples<Vec<Fields>> {
        let mut connected = None;
        self.sample(running, || {
            let moves = primary.moves();
            let mut client = match connected.take() {
                Some((client, since)) if since == moves => client,
                _ => Client::connect(primary.endpoint()).ok()?,
            };
            let infos = client.info_of_each("everything").ok()?;
            connected = Some((client, moves));
            Some(infos.iter().map(needed_part).collect())
        })
    }

    /// Two samples belong to the interval that has just ended when the later one is taken.
    fn time_of(self, earlier: f64, later: f64) -> f64 {
        later - (later - earlier).min(self.interval.as_secs_f64()) / 2.0
    }

    /// The pairs of neighbouring samples that are far enough apart for a rate, each with its time and its length.
    fn steps<T>(self, samples: &[(f64, T)]) -> impl Iterator<Item = (f64, f64, &T, &T)> {
        let pairs = samples.array_windows();
        let steps = pairs.map(move |[(from, before), (to, after)]| {
            (self.time_of(*from, *to), to - from, before, after)
        });
        steps.filter(move |(_, seconds, ..)| *seconds > self.interval.as_secs_f64() / 4.0)
    }

    /// Adds the CPU time and the memory to the intervals, and returns the usage of the whole run.
    pub(super) fn put_resources(
        self,
        samples: &[(f64, Resources)],
        course: &mut OverTime,
    ) -> Usage {
        for (time, seconds, before, after) in self.steps(samples) {
            // A sample that races with a restart would show the memory of a process that has only just begun.
            if let Some(used) = after.since(before) {
                course.put(time, MEMORY, after.bytes / 1e6);
                course.put(time, CPU, 100.0 * used.cpu / seconds);
            }
        }
        let used = samples
            .array_windows()
            .filter_map(|[before, after]| after.1.since(&before.1));
        used.fold(Usage::default(), Usage::plus)
    }

    /// Adds the counters to the intervals. Returns those of the whole run, if one server has counted them all.
    pub(super) fn put_counters(
        self,
        samples: &[(f64, Vec<Fields>)],
        course: &mut OverTime,
    ) -> Counters {
        for (time, seconds, before, after) in self.steps(samples) {
            if !are_same_servers(before, after) {
                continue;
            }
            for (label, value) in Counters::between(before, after).per_second(seconds) {
                course.put(time, &label, value);
            }
            for (field, label) in TOTALS {
                course.put(
                    time,
                    label,
                    (sum(after, field) - sum(before, field)) / seconds,
                );
            }
            course.put(time, "used memory, MB", sum(after, "used_memory") / 1e6);
        }
        match samples {
            [(_, first), .., (_, last)] if are_same_servers(first, last) => {
                Counters::between(first, last)
            }
            _ => Counters::default(),
        }
    }
}

impl Resources {
    fn of(processes: &[Process]) -> Option<Self> {
        let mut all = Self {
            processes: Vec::new(),
            usage: Usage::default(),
            bytes: 0.0,
        };
        for process in processes {
            all.processes.push(process.0);
            all.usage = all.usage.plus(process.usage().ok()?);
            all.bytes += process
                .bytes_with_children()
                .or_else(|_| process.resident_bytes())
                .ok()? as f64;
        }
        (!processes.is_empty()).then_some(all)
    }

    /// What remote servers say about themselves.
    pub(super) fn in_infos(infos: &[Fields]) -> Self {
        Self {
            processes: Vec::new(),
            usage: infos
                .iter()
                .map(usage_in)
                .fold(Usage::default(), Usage::plus),
            bytes: sum(infos, "used_memory_rss"),
        }
    }

    fn since(&self, earlier: &Self) -> Option<Usage> {
        (self.processes == earlier.processes).then(|| self.usage.since(earlier.usage))
    }
}

/// The lines that are used later. All of `INFO` would take megabytes in a long run.
fn needed_part(info: &Fields) -> Fields {
    const PREFIXES: [&str; 7] = [
        "backend_",
        "poller_",
        "run_id",
        "used_cpu",
        "used_memory",
        "evicted_keys",
        "expired_keys",
    ];
    let lines = info.0.split_inclusive('\n');
    Fields(
        lines
            .filter(|line| PREFIXES.iter().any(|prefix| line.starts_with(prefix)))
            .collect(),
    )
}

fn are_same_servers(before: &[Fields], after: &[Fields]) -> bool {
    before
        .iter()
        .zip(after)
        .all(|(one, other)| one.field("run_id") == other.field("run_id"))
}

/// The sum of a field over the servers. It is not a number if one lacks the field.
fn sum(infos: &[Fields], field: &str) -> f64 {
    let values = infos
        .iter()
        .map(|info| info.integer(field).map_or(f64::NAN, |value| value as f64));
    values.sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::over_time::Interval;

    #[test]
    fn counters_belong_to_the_interval_before_their_sample_and_begin_anew_after_a_restart() {
        let beat = Beat {
            begin: Instant::now(),
            interval: Duration::from_secs(2),
        };
        let sample = |(second, server, syncs): (f64, &str, u32)| {
            let info = format!(
                "run_id:{server}\r\nos:any\r\nbackend_total_disk_syncs:{syncs}\r\nbackend_level_disk_files:3\r\n"
            );
            (second, vec![needed_part(&Fields(info))])
        };
        let samples = [(0.0, "a", 10), (2.0, "a", 30), (4.0, "b", 1), (6.0, "b", 9)].map(sample);
        let mut course = OverTime {
            intervals: [2.0, 4.0, 6.0].map(Interval::ending_at).into(),
            ..OverTime::default()
        };

        assert_eq!(
            beat.put_counters(&samples, &mut course),
            Counters::default()
        );
        let column = |label| Vec::from_iter(course.intervals.iter().map(|one| one.get(label)));
        assert_eq!(column("disk syncs/s"), [Some(10.0), None, Some(4.0)]);
        assert_eq!(column("disk files"), [Some(3.0), None, Some(3.0)]);
    }
}
