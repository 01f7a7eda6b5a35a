//! Statistics of the event loop and its poller.

use super::counters::{Counter, Gauge};
use super::hotkeys::sample::age_hot_keys;
use super::state::Stats;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_seam::counters::Counters;
use dovetail_seam::machine::{LoopCounters, Outbox};
use dovetail_seam::poller::ThreadLoad;

/// A command counts as slow beyond this time, which is about two turns.
const FAST_COMMAND_NANOS: u64 = 2_000_000;
/// The time between two samples of the rates, such as operations per second.
const SAMPLE_PERIOD: Micros = Micros::from_millis(100);
/// After this many samples, the largest recent buffers of clients are forgotten.
const SAMPLES_OF_RECENT: u32 = 64;

/// The statistics of the event loop since the start. CONFIG RESETSTAT keeps them.
#[derive(Debug, Default)]
pub(super) struct LoopStats {
    poller: &'static str,
    iterations: u64,
    /// The number of iterations at the last CONFIG RESETSTAT.
    pub(super) iterations_at_reset: u64,
    counters: LoopCounters,
    /// Whether the current iteration is a busy poll that has found nothing.
    is_empty_poll: bool,
    thread_loads: Vec<ThreadLoad>,
    poller_counters: Counters,
    samples: u32,
    next_sample: Micros,
    /// By how much the commands of this iteration have exceeded [`FAST_COMMAND_NANOS`].
    slow_nanos: u64,
}

/// The longest and the fullest iteration, and where the present one began.
#[derive(Debug, Default)]
pub(super) struct IterationStats {
    pub(super) micros_max: u64,
    pub(super) commands_max: u64,
    /// [`Counter::Commands`] at the end of the last iteration.
    commands_before: u64,
    /// [`Counter::CommandNanos`] at the end of the last iteration.
    nanos_before: u64,
}

impl Stats {
    /// The name of the poller. Empty until the event loop starts.
    pub(crate) const fn poller(&self) -> &'static str {
        self.event_loop.poller
    }

    /// Notes that an event loop with this poller starts.
    pub(crate) const fn set_poller(&mut self, poller: &'static str) {
        self.event_loop.poller = poller;
    }

    /// The number of iterations since the start.
    pub(crate) const fn iterations(&self) -> u64 {
        self.event_loop.iterations
    }

    /// The waits, events and system calls of the poller.
    pub(crate) const fn loop_counters(&self) -> &LoopCounters {
        &self.event_loop.counters
    }

    /// The load of each I/O thread. Empty with `io-threads 1`.
    pub(crate) fn thread_loads(&self) -> &[ThreadLoad] {
        &self.event_loop.thread_loads
    }

    /// The counters that the poller has reported itself.
    pub(crate) const fn poller_counters(&self) -> &Counters {
        &self.event_loop.poller_counters
    }

    /// Takes the counters of the event loop before any command of the iteration runs, so that INFO includes the I/O of all
    /// requests that were answered before it.
    #[inline]
    pub(crate) fn begin_iteration(&mut self, out: &mut Outbox) {
        let event_loop = &mut self.event_loop;
        event_loop.counters = out.counters;
        std::mem::swap(&mut event_loop.poller_counters, &mut out.poller_counters);
        if out.wants_threads {
            event_loop.thread_loads.clone_from(&out.thread_loads);
        }
    }

    /// Counts an iteration, with what the event loop reports in `out`.
    #[inline]
    pub(crate) fn count_iteration(&mut self, out: &Outbox) {
        self.event_loop.iterations += 1;
        self.event_loop.is_empty_poll = out.busy_poll.is_empty_poll(out.counters.events);
    }

    /// Counts the time and the commands of an iteration that has ended.
    #[inline]
    pub(crate) fn end_iteration(&mut self, taken: Micros) {
        // Busy polling is idle time, and must not make the server look overloaded.
        if !self.event_loop.is_empty_poll {
            self.add(Counter::IterationMicros, taken.0);
        }
        let commands = self.counter(Counter::Commands);
        let before = &self.iteration;
        self.iteration = IterationStats {
            micros_max: before.micros_max.max(taken.0),
            commands_max: before.commands_max.max(commands - before.commands_before),
            commands_before: commands,
            nanos_before: self.counter(Counter::CommandNanos),
        };
    }

    /// Counts the time of one command.
    #[inline]
    pub(crate) fn count_command_nanos(&mut self, nanos: u64) {
        self.add(Counter::CommandNanos, nanos);
        self.event_loop.slow_nanos += nanos.saturating_sub(FAST_COMMAND_NANOS);
    }

    /// How much longer slow commands have taken since the last call than fast ones would have, in nanoseconds.
    #[inline]
    pub(crate) fn take_slow_nanos(&mut self) -> u64 {
        std::mem::take(&mut self.event_loop.slow_nanos)
    }

    /// Excludes `nanos` from the command time of this iteration, because that part of a command was computed in earlier
    /// iterations.
    pub(crate) const fn count_earlier(&mut self, nanos: u64) {
        self.iteration.nanos_before += nanos;
    }

    /// How long the commands of this iteration have taken so far, in nanoseconds.
    pub(crate) const fn iteration_command_nanos(&self) -> u64 {
        self.counter(Counter::CommandNanos)
            .saturating_sub(self.iteration.nanos_before)
    }
}

/// The periodic work of statistics: samples the rates and ages the hot keys.
pub(crate) fn on_cron(server: &mut ServerState) {
    let now = server.now.monotonic;
    if now < server.stats.event_loop.next_sample {
        return;
    }
    age_hot_keys(server);
    let stats = &mut server.stats;
    stats.event_loop.next_sample = now.plus(SAMPLE_PERIOD);
    stats
        .rates
        .sample(&stats.counters, stats.event_loop.iterations, now);
    if stats.event_loop.samples == 0 {
        stats.set(Gauge::RecentMaxInput, 0);
        stats.set(Gauge::RecentMaxOutput, 0);
    }
    stats.event_loop.samples = (stats.event_loop.samples + 1) % SAMPLES_OF_RECENT;
}
