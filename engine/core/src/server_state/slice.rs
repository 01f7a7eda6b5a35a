//! Time slices: background jobs with work left get a share of the time that clients take.
//!
//! A job does one slice of its work at the end of each iteration of the event loop:
//!
//! ```text
//! pub(crate) fn tick(&mut self, server: &mut ServerState) {
//!     if self.queue.is_empty() {
//!         return;
//!     }
//!
//!     let mut slice = TimeSlice::begin(server, Job::Cleanup);
//!     while !self.queue.is_empty() {
//!         self.clean_some_keys(server);
//!         if !slice.goes_on() {
//!             break;
//!         }
//!     }
//!     slice.finish(server);
//! }
//!
//! pub(crate) fn due(&self) -> Micros {
//!     if self.queue.is_empty() { NEVER } else { AT_ONCE }
//! }
//! ```
//!
//! To add a job:
//! 1. Add a row to `jobs!` in `stats/jobs.rs`. `INFO debug` then shows its time, and the compiler asks for its [`Share`].
//! 2. Write `tick` and `due` as above, and keep their state in a field of `Engine`. A slice reads the clock, so begin it only
//!    if there is work. The work between two calls of `goes_on` should take some microseconds.
//! 3. In `before_sleep.rs`, call `tick` in `Engine::run_keyspace_jobs`, and list `due` in `Engine::keyspace_jobs_due`.
//!    Without the latter, the event loop sleeps although the job has work, and `Engine::check_deadlines` fails the tests.
//! 4. If a command starts the job, keep the state in `ServerState` instead, and lend it to handlers in `Subsystems` (`ctx.rs`). If
//!    a client waits for it, also list it in `Engine::is_busy`, or the embedded engine returns without the reply.
//! 5. Test it with the `Rig` of `tests.rs`. With `clock_ns = ticking`, each slice ends after one batch.
//!
//! The rule: on a quiet server, all slices of an iteration take about 0.2 ms. On a busy one, they take half as long as the
//! clients took in the last iteration, and the jobs that have used up their last slice divide that time. Only a job that must
//! keep up with writes gets more: twice the time of their commands. A job whose output leaves once per iteration also sizes its
//! buffer with [`Budget::batch_bytes`], or that buffer would limit its speed.
//!
//! A snapshot gets a part of its share early, between the turns of a long iteration (`persistence::feed_snapshot`).
//!
//! Invariant: each job does some work in each of its slices.
//! Not here: `expiry-cycle sampled`, which has its own time limit, as in Redis.

use super::ServerState;
use crate::stats::Job;
use dovetail_base::{Micros, Now};
use dovetail_command::ctx::MonotonicClock;
use dovetail_config::Config;

/// The length of a slice on a quiet server, in nanoseconds.
const QUIET_NANOS: u64 = 200_000;
/// Slow commands make an iteration count as this long at most. Only many fast ones earn longer slices.
const SLOW_ITERATION_NANOS_MAX: u64 = 50_000_000;
/// Commands extend a slice only up to this length. An expiry cycle of Redis has the same limit.
const EXTENDED_NANOS_MAX: u64 = 25_000_000;
/// In simulations the monotonic clock does not move, so each step counts as this many nanoseconds of a quiet slice.
const SIMULATED_STEP_NANOS: u64 = 200;
/// The steps that [`TimeSlice::goes_on`] counts.
const BATCH_STEPS: u64 = 16;
/// A job may pass on one byte for this many nanoseconds of the clients. In half of their time, that is 1 GB/s.
const CLIENT_NANOS_PER_BYTE: u64 = 2;
/// In each iteration, the remembered peak of the clients' time shrinks by one part in this many.
const PEAK_DECAY: u64 = 8;
/// A job with a [`Pace`] pauses when it has worked for this many nanoseconds.
const WORK_BEFORE_REST_NANOS: u64 = 400_000;
/// The length of that pause.
const REST: Micros = Micros(100);

/// How much time a job gets in an iteration: the larger of two amounts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Share {
    /// The slice on a quiet server.
    pub(crate) quiet_nanos: u64,
    /// The slice on a busy server, as a percentage of the clients' time.
    pub(crate) percent: u64,
    /// What that slice gets in addition, as a percentage of the time of this iteration's commands. The clients' time would not do
    /// for a large share: it includes the I/O that the job itself causes, so each slice would earn a longer one.
    pub(crate) command_percent: u64,
}

impl Share {
    /// At saturation, a job takes three times as long as on a quiet server, and clients keep two thirds of their throughput.
    pub(crate) const USUAL: Self = Self {
        quiet_nanos: QUIET_NANOS,
        percent: 50,
        command_percent: 0,
    };

    /// For work that each write adds to. It can cost as much as the write, and a backlog must still shrink.
    const KEEPING_UP: Self = Self {
        command_percent: 200,
        ..Self::USUAL
    };

    /// The share of a job, unless a directive changes it.
    pub(crate) const fn of(job: Job) -> Self {
        match job {
            Job::Expiry => Self::KEEPING_UP.for_removals(),
            Job::Cdc | Job::WriteBack => Self::KEEPING_UP,
            Job::Eviction | Job::Spilling | Job::LazyFree | Job::SlotDeletion => {
                Self::USUAL.for_removals()
            }
            Job::BlockingRead
            | Job::Defrag
            | Job::Compression
            | Job::Snapshot
            | Job::Computation
            | Job::Modules
            | Job::SlotExport
            | Job::SlotImport => Self::USUAL,
        }
    }

    /// A cache removes keys all day, so these slices decide its tail latency. They gain little from being longer.
    const fn for_removals(mut self) -> Self {
        self.quiet_nanos /= 4;
        self
    }
}

/// The time that clients have taken, and the jobs that compete for a share of it.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    /// The jobs that used up a slice in the last iteration: a bit for each [`Job`].
    busy: u32,
    /// The jobs that have used up a slice so far in this iteration.
    busy_now: u32,
    /// The time of the slices so far in this iteration.
    job_nanos: u64,
    /// The rest of the last iteration, as far as it earns a share.
    client_nanos: u64,
    /// The part of `client_nanos` that was not spent in slices of long requests.
    short_request_nanos: u64,
    /// The time of such slices so far in this iteration.
    computation_nanos: u64,
    /// The longest time that clients have taken in recent iterations.
    peak_client_nanos: u64,
    /// When the last iteration ended, unless the poller was allowed to sleep then.
    awake_since: Option<Micros>,
    /// The last job that has done some work in a slice.
    last_worker: Option<Job>,
}

impl Budget {
    /// Starts the count for a new iteration: the jobs that used up their slice in this iteration share the time of the next.
    pub(crate) fn renew(&mut self) {
        self.busy = std::mem::take(&mut self.busy_now);
    }

    /// Measures the clients' time in the iteration from `woken` to `ended`, after which the poller waits for at most `sleep`.
    /// Slow commands took `slow_nanos` of it.
    #[inline]
    pub(crate) fn measure_iteration(
        &mut self,
        woken: Micros,
        ended: Micros,
        sleep: Micros,
        slow_nanos: u64,
    ) {
        // A wait without sleep is work: io_uring sends and receives in it.
        let begun = self.awake_since.unwrap_or(woken);
        self.awake_since = (sleep == Micros(0)).then_some(ended);
        let nanos = ended.minus(begun).0.saturating_mul(1000);
        let nanos = nanos.saturating_sub(std::mem::take(&mut self.job_nanos));

        // One slow command or a frozen process is no load, so a long iteration counts only after another one.
        let peak = self.peak_client_nanos;
        self.client_nanos = nanos.min(peak);
        let computed_nanos = std::mem::take(&mut self.computation_nanos);
        self.short_request_nanos = nanos.saturating_sub(computed_nanos).min(peak);

        let fast_nanos = nanos.saturating_sub(slow_nanos);
        let useful_nanos = nanos.min(SLOW_ITERATION_NANOS_MAX).max(fast_nanos);
        self.peak_client_nanos = useful_nanos.max(peak - peak / PEAK_DECAY);
    }

    /// The last job that has done some work since the previous call.
    pub(crate) const fn take_last_worker(&mut self) -> Option<Job> {
        self.last_worker.take()
    }

    /// How many bytes a job may pass to a thread or a socket in one iteration: `quiet`, and up to `most` on a busy server.
    pub(crate) fn batch_bytes(&self, quiet: usize, most: usize) -> usize {
        // The receiver must have work until the end of the next iteration, which may be as long as any recent one.
        let earned = usize::try_from(self.peak_client_nanos / CLIENT_NANOS_PER_BYTE);
        earned.unwrap_or(most).min(most).max(quiet)
    }
}

/// The work of a job in one iteration. [`Self::finish`] counts its time.
#[derive(Debug)]
#[must_use]
pub(crate) struct TimeSlice {
    job: Job,
    clock_ns: MonotonicClock,
    /// The monotonic time when the slice began.
    begun: u64,
    /// The monotonic time at which the slice must end.
    ends: u64,
    /// The time of this iteration's slices when this one began.
    earlier_job_nanos: u64,
    /// The steps after which the slice ends if the clock does not move.
    steps_left: u64,
    has_worked: bool,
    is_used_up: bool,
}

impl TimeSlice {
    /// Begins the slice of `job` in this iteration.
    pub(crate) fn begin(server: &ServerState, job: Job) -> Self {
        Self::with_share(server, job, Share::of(job))
    }

    /// Like [`Self::begin`], for a job whose share the operator configures.
    pub(crate) fn with_share(server: &ServerState, job: Job, share: Share) -> Self {
        let budget = &server.budget;
        let jobs = u64::from((budget.busy | 1 << job as u32).count_ones());
        let quiet_nanos = share.quiet_nanos / jobs;

        // Long requests must not earn their own share, or each of their slices would make the next one longer.
        let client_nanos = match job {
            Job::Computation => budget.short_request_nanos,
            _ => budget.client_nanos,
        };
        let shared_nanos = client_nanos * share.percent / 100 / jobs;
        let command_nanos = server
            .stats
            .iteration_command_nanos()
            .min(budget.peak_client_nanos);
        let own_nanos = command_nanos * share.command_percent / 100;
        let earned_nanos = (shared_nanos + own_nanos)
            .min(EXTENDED_NANOS_MAX)
            .max(shared_nanos);

        let begun = (server.clock_ns)();
        Self {
            job,
            clock_ns: server.clock_ns,
            begun,
            ends: begun + quiet_nanos.max(earned_nanos),
            earlier_job_nanos: budget.job_nanos,
            steps_left: quiet_nanos / SIMULATED_STEP_NANOS,
            has_worked: false,
            is_used_up: false,
        }
    }

    /// Takes `nanos` off the slice, because the job has had them early.
    pub(crate) const fn shorten(&mut self, nanos: u64) {
        self.ends = self.ends.saturating_sub(nanos);
    }

    /// Returns whether more work may follow a small batch of it, such as 16 keys.
    pub(crate) fn goes_on(&mut self) -> bool {
        self.goes_on_after(BATCH_STEPS)
    }

    /// Like [`Self::goes_on`], after a much smaller or larger batch. A step is about one key or one bucket of a table.
    pub(crate) fn goes_on_after(&mut self, steps: u64) -> bool {
        self.has_worked = true;
        self.steps_left = self.steps_left.saturating_sub(steps);
        let reading = (self.clock_ns)();
        self.is_used_up = if reading == self.begun {
            self.steps_left == 0
        } else {
            reading >= self.ends
        };
        !self.is_used_up
    }

    /// The monotonic time when the slice began.
    pub(crate) const fn begun(&self) -> u64 {
        self.begun
    }

    /// Ends the slice, and adds its time to the statistics of its job. Returns that time in nanoseconds.
    pub(crate) fn finish(self, server: &mut ServerState) -> u64 {
        // A snapshot can have early slices inside a slice of long requests.
        let inner_nanos = server
            .budget
            .job_nanos
            .saturating_sub(self.earlier_job_nanos);
        let nanos = (self.clock_ns)().saturating_sub(self.begun + inner_nanos);
        server.stats.add_job_nanos(self.job, nanos);

        // Long requests are the clients' work, and so are the pipelines behind them. They earn the other jobs a share.
        match self.job {
            Job::Computation => server.budget.computation_nanos += nanos,
            _ => server.budget.job_nanos += nanos,
        }
        if self.has_worked {
            server.budget.last_worker = Some(self.job);
        }
        server.budget.busy_now |= u32::from(self.is_used_up) << self.job as u32;
        nanos
    }
}

/// The earliest time for the next slice of a job that lets a quiet server sleep now and then. On a busy server, the pause
/// is over before the next iteration.
///
/// The system's scheduler delays a thread that never sleeps, and also the threads that share its CPU. Without
/// the pauses, clients would wait some milliseconds for their replies while hash slots migrate.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pace {
    next: Micros,
    /// The time of the slices since the last pause.
    worked_nanos: u64,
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

    /// Schedules a pause if the job has worked for long enough. `nanos` is how long this iteration's slice has taken.
    pub(crate) fn rest(&mut self, now: Now, nanos: u64) {
        self.worked_nanos += nanos;
        let is_simulated = nanos == 0;
        if self.worked_nanos >= WORK_BEFORE_REST_NANOS || is_simulated {
            self.worked_nanos = 0;
            self.next = now.monotonic.plus(Micros(nanos / 1_000)).plus(REST);
        }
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
    use crate::stats::Counter;

    fn server() -> ServerState {
        ServerState::new(EngineOptions::bare(&[], 1), None).unwrap()
    }

    /// Runs an iteration in which the clients take `client_us`, and `jobs` use up their slices. Returns the microseconds of each.
    fn iterate(server: &mut ServerState, client_us: u64, jobs: &[Job]) -> Vec<u64> {
        server.budget.renew();
        let mut lengths = Vec::new();
        for job in jobs {
            let mut slice = TimeSlice::begin(server, *job);
            lengths.push((slice.ends - slice.begun) / 1000);
            while slice.goes_on() {}
            slice.finish(server);
        }
        let slow_nanos = server.stats.take_slow_nanos();
        let budget = &mut server.budget;
        budget.measure_iteration(Micros(0), Micros(client_us), Micros(1), slow_nanos);
        lengths
    }

    /// The slices of `jobs` under a steady load.
    fn steady(client_us: u64, jobs: &[Job]) -> Vec<u64> {
        let mut server = server();
        iterate(&mut server, client_us, jobs);
        iterate(&mut server, client_us, jobs);
        iterate(&mut server, client_us, jobs)
    }

    #[test]
    fn slices_grow_with_the_time_of_clients() {
        assert_eq!(steady(10, &[Job::Snapshot]), [200]);
        assert_eq!(steady(10, &[Job::Expiry]), [50]);
        assert_eq!(steady(6000, &[Job::Snapshot]), [3000]);
    }

    /// The slice of a job if each iteration has so many commands of this length.
    fn beside_commands(commands: u64, command_us: u64) -> u64 {
        let mut server = server();
        let mut lengths = Vec::new();
        for _ in 0..3 {
            for _ in 0..commands {
                server.stats.count_command_nanos(command_us * 1000);
            }
            lengths = iterate(&mut server, commands * command_us, &[Job::Defrag]);
        }
        lengths[0]
    }

    #[test]
    fn the_share_does_not_shrink_with_the_number_of_clients() {
        for clients in [50, 500, 5000] {
            assert_eq!(beside_commands(clients, 600), clients * 300);
        }
    }

    #[test]
    fn slow_commands_earn_no_long_slices() {
        assert_eq!(beside_commands(1, 20_000), 10_000);
        assert_eq!(beside_commands(3, 600_000), 25_000);
    }

    #[test]
    fn long_requests_earn_a_share_only_for_other_jobs() {
        for (job, slice_us) in [(Job::Computation, 2000), (Job::Defrag, 3000)] {
            let mut server = server();
            for _ in 0..2 {
                server.budget.computation_nanos = 2_000_000;
                iterate(&mut server, 6000, &[]);
            }
            assert_eq!(iterate(&mut server, 6000, &[job]), [slice_us]);
        }
    }

    #[test]
    fn busy_jobs_divide_their_time_and_commands_earn_expiry_more() {
        let jobs = [Job::Snapshot, Job::Modules, Job::Expiry];
        assert_eq!(steady(10, &jobs[..2]), [100, 100]);
        assert_eq!(steady(6000, &jobs), [1000, 1000, 1000]);

        let mut server = server();
        server.stats.add(Counter::CommandNanos, 4_000_000);
        iterate(&mut server, 6000, &jobs);
        iterate(&mut server, 6000, &jobs);
        assert_eq!(iterate(&mut server, 6000, &jobs), [1000, 1000, 9000]);
    }

    #[test]
    fn one_long_iteration_earns_nothing() {
        let mut server = server();
        for client_us in [10, 9_000_000, 10, 10] {
            assert_eq!(iterate(&mut server, client_us, &[Job::Expiry]), [50]);
        }
    }

    #[test]
    fn a_wait_without_sleep_earns_time_but_slices_do_not() {
        for (sleep, client_nanos) in [(Micros(0), 700_000), (Micros(1), 100_000)] {
            let mut budget = Budget::default();
            for ended in [1000, 2000, 3000] {
                budget.job_nanos = 300_000;
                budget.measure_iteration(Micros(ended - 400), Micros(ended), sleep, 0);
            }
            assert_eq!(budget.client_nanos, client_nanos);
        }
    }
}
