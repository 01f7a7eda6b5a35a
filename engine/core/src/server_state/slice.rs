//! Time slices: shares an iteration's time budget for background work among the jobs.
//!
//! Shape: a job runs one slice per iteration, and states how long its slice may be if no other job runs. If `n` jobs used
//! up their slices in the last iteration, each gets `1/n` of its slice. So clients wait no longer for all jobs together
//! than for the longest one alone. Only `expiry-cycle sampled` has its own time limit, as in Redis.
//! Invariant: each job does at least one step in its slice.

use super::ServerState;
use crate::stats::Job;
use dovetail_base::{Micros, Now};
use dovetail_command::ctx::MonotonicClock;
use dovetail_config::Config;

/// How long a job with a [`Pace`] pauses between two of its slices.
const REST: Micros = Micros(100);

/// The jobs that compete for time: a bit for each [`Job`].
#[derive(Debug, Default)]
pub(crate) struct Budget {
    /// The jobs that used up a slice in the last iteration.
    busy: u32,
    /// The jobs that have used up a slice so far in this iteration.
    busy_now: u32,
}

impl Budget {
    /// Starts the count for a new iteration: the jobs that used up their slice in this iteration share the time of the next.
    pub(crate) fn renew(&mut self) {
        self.busy = std::mem::take(&mut self.busy_now);
    }

    /// The number of jobs that share the budget, including `job`.
    const fn shares(&self, job: Job) -> u32 {
        (self.busy | 1 << job as u32).count_ones()
    }
}

/// The work of a job in one iteration. [`Self::finish`] counts its time.
#[derive(Debug)]
#[must_use]
pub(crate) struct TimeSlice {
    job: Job,
    clock_ns: MonotonicClock,
    shares: u32,
    /// The monotonic time when the slice began.
    begun: u64,
    /// The monotonic time after the last step.
    reading: u64,
    /// The monotonic time at which the slice must end.
    ends: u64,
    steps_left: u32,
    is_used_up: bool,
}

impl TimeSlice {
    /// Begins a slice without limits.
    pub(crate) fn begin(server: &ServerState, job: Job) -> Self {
        let begun = (server.clock_ns)();
        Self {
            job,
            clock_ns: server.clock_ns,
            shares: server.budget.shares(job),
            begun,
            reading: begun,
            ends: u64::MAX,
            steps_left: u32::MAX,
            is_used_up: false,
        }
    }

    /// Limits the slice to this job's share of `nanos` and of `steps`. The limit on steps ends the slice in
    /// simulations, where the monotonic clock does not move.
    pub(crate) fn limited(mut self, nanos: u64, steps: u32) -> Self {
        self.ends = self.begun + nanos / u64::from(self.shares);
        self.steps_left = self.share_of(steps);
        self
    }

    /// The part of `steps` that this job may use, for a job that counts its steps itself.
    pub(crate) const fn share_of(&self, steps: u32) -> u32 {
        steps.div_ceil(self.shares)
    }

    /// Counts a step. Returns whether another one may follow.
    pub(crate) fn goes_on(&mut self) -> bool {
        self.steps_left = self.steps_left.saturating_sub(1);
        self.reading = (self.clock_ns)();
        self.is_used_up = self.steps_left == 0 || self.reading >= self.ends;
        !self.is_used_up
    }

    /// Notes that a job which counts its steps itself has used all of them.
    pub(crate) const fn use_up(&mut self) {
        self.is_used_up = true;
    }

    /// The monotonic time after the last step, or at the beginning of the slice if there was no step yet.
    pub(crate) const fn reading(&self) -> u64 {
        self.reading
    }

    /// Ends the slice, and adds its time to the statistics of its job. Returns that time in nanoseconds.
    pub(crate) fn finish(self, server: &mut ServerState) -> u64 {
        let nanos = (self.clock_ns)().saturating_sub(self.begun);
        server.stats.add_job_nanos(self.job, nanos);
        server.budget.busy_now |= u32::from(self.is_used_up) << self.job as u32;
        nanos
    }
}

/// The earliest time for the next slice of a job that pauses between its slices.
///
/// The system's scheduler delays a thread that never sleeps, and also the threads that share its CPU. Without
/// the pauses, clients would wait some milliseconds for their replies while hash slots migrate.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pace {
    next: Micros,
}

impl Pace {
    /// When the next slice may begin.
    pub(crate) const fn next(self) -> Micros {
        self.next
    }

    /// Whether the next slice may begin now.
    pub(crate) fn is_due(self, now: Now) -> bool {
        now.monotonic >= self.next
    }

    /// Schedules the next slice after a pause. `nanos` is how long this iteration's slice has taken.
    pub(crate) fn rest(&mut self, now: Now, nanos: u64) {
        self.next = now.monotonic.plus(Micros(nanos / 1_000)).plus(REST);
    }
}

/// The time between two cycles of periodic work.
pub(crate) fn cron_period(config: &Config) -> Micros {
    Micros(1_000_000 / u64::from(config.network.hz.clamp(1, 500)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EngineOptions;

    /// The steps that a job gets which has no end of work.
    fn steps(server: &mut ServerState, job: Job) -> u32 {
        let mut slice = TimeSlice::begin(server, job).limited(1000, 12);
        let mut steps = 1;
        while slice.goes_on() {
            steps += 1;
        }
        slice.finish(server);
        steps
    }

    #[test]
    fn busy_jobs_share_one_budget() {
        let mut server = ServerState::new(EngineOptions::bare(&[], 1), None).unwrap();
        let mut tick = |jobs: &[Job]| {
            server.budget.renew();
            jobs.iter()
                .map(|job| steps(&mut server, *job))
                .collect::<Vec<_>>()
        };
        let all = [Job::Expiry, Job::Snapshot, Job::Defrag];
        assert_eq!(tick(&all[..1]), [12]);
        assert_eq!(tick(&all), [12, 6, 6]);
        assert_eq!(tick(&all), [4, 4, 4]);
        assert_eq!(tick(&all[..1]), [4]);
        assert_eq!(tick(&all[..1]), [12]);
    }
}
