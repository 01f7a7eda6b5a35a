//! Statistics, slow logs and the latency monitor.

use super::counters::{CommandStats, Counter, Counters, ErrorCounts, Gauge, Gauges, Rates};
use super::event_loop::{IterationStats, LoopStats};
use super::hotkeys::tracker::HotKeys;
use super::jobs::{Job, JobTimes};
use super::key_trace::KeyTrace;
use super::latency::monitor::LatencyMonitor;
use super::slot_usage::{SlotUsage, SlotUsages};
use super::slow_replies::SlowReplies;
use super::slowlog::log::{LoggedRun, RequestTimes, RunCost, SlowEntry, SlowLog};
use crate::alerts::Alerts;
use crate::cdc::CdcStatus;
use crate::ctx::ServerCtx;
use crate::tiering::TieredRequests;
use dovetail_base::hash_slot::slot_of;
use dovetail_base::{ConnId, Micros, Now};
use dovetail_command::{CmdErrorKind, CommandId};
use dovetail_config::Config;

/// All statistics and logs.
#[derive(Debug)]
pub(crate) struct Stats {
    /// When the engine started.
    started: Now,
    pub(super) counters: Counters,
    gauges: Gauges,
    pub(super) rates: Rates,
    pub(super) errors: ErrorCounts,
    /// The kind of the last error reply, which its text does not show.
    pub(super) last_error_kind: Option<CmdErrorKind>,
    pub(super) event_loop: LoopStats,
    pub(super) iteration: IterationStats,
    /// Time spent on background work.
    jobs: JobTimes,
    /// Since when memory has exceeded `maxmemory`.
    pub(super) over_limit_since: Option<Micros>,
    /// Moving average of the share of expired keys among sampled keys with an expire time.
    pub(super) expire_stale_share: f64,
    /// Counters of each command, indexed like the command table.
    pub(super) commands: Vec<CommandStats>,
    /// Counters of the requests that need cold values.
    pub(super) tiered: TieredRequests,
    /// The state and the counters of change data capture.
    cdc: CdcStatus,
    /// The current problems that an operator should look at.
    alerts: Alerts,
    /// The slow log.
    pub(super) slowlog: SlowLog,
    /// The log of slow replies.
    pub(super) slow_replies: SlowReplies,
    /// The log of commands with large requests.
    pub(super) large_requests: SlowLog,
    /// The log of commands with large replies.
    pub(super) large_replies: SlowLog,
    /// The latency monitor.
    pub(super) latency: LatencyMonitor,
    /// The keys that are used most.
    pub(super) hot_keys: HotKeys,
    /// The running MEMORY TRACE.
    pub(super) key_trace: Option<KeyTrace>,
    /// The counters for CLUSTER SLOT-STATS. `None` unless `cluster-slot-stats-enabled` is on.
    pub(super) slot_usages: Option<SlotUsages>,
    /// The percentage of commands that are sampled to check whether a cluster would refuse them.
    compatibility_samples: u64,
    /// The duration, request size and reply size from which on a command is logged. Reaching one of them is enough.
    thresholds: RunCost,
    /// Minimum duration for the slow log in microseconds. `u64::MAX` turns it off.
    slowlog_micros: u64,
    /// Whether the durations of each command are recorded in a histogram.
    has_histograms: bool,
}

impl Stats {
    /// Empty statistics for a table of `commands` rows.
    #[must_use]
    pub(crate) fn new(commands: usize) -> Self {
        Self {
            started: Now::default(),
            counters: Counters::default(),
            gauges: Gauges::default(),
            rates: Rates::default(),
            errors: ErrorCounts::default(),
            last_error_kind: None,
            event_loop: LoopStats::default(),
            iteration: IterationStats::default(),
            jobs: JobTimes::default(),
            over_limit_since: None,
            expire_stale_share: 0.0,
            commands: (0..commands).map(|_| CommandStats::default()).collect(),
            tiered: TieredRequests::default(),
            cdc: CdcStatus::default(),
            alerts: Alerts::default(),
            slowlog: SlowLog::default(),
            slow_replies: SlowReplies::default(),
            large_requests: SlowLog::default(),
            large_replies: SlowLog::default(),
            latency: LatencyMonitor::default(),
            hot_keys: HotKeys::default(),
            key_trace: None,
            slot_usages: None,
            compatibility_samples: 0,
            // The maximum values turn the logs off until `apply` sets the configured thresholds.
            thresholds: RunCost {
                nanos: u64::MAX,
                request_bytes: usize::MAX,
                reply_bytes: usize::MAX,
            },
            slowlog_micros: u64::MAX,
            has_histograms: true,
        }
    }

    /// Notes the time and the memory in use when the engine starts.
    pub(crate) const fn start(&mut self, now: Now, used_memory: u64) {
        self.started = now;
        self.set(Gauge::StartupMemory, used_memory);
    }

    /// When the engine started.
    pub(crate) const fn started(&self) -> Now {
        self.started
    }

    /// The value of a counter.
    #[inline]
    pub(crate) const fn counter(&self, counter: Counter) -> u64 {
        self.counters.get(counter)
    }

    /// Adds `amount` to a counter.
    #[inline]
    pub(crate) const fn add(&mut self, counter: Counter, amount: u64) {
        self.counters.add(counter, amount);
    }

    /// Sets a counter back to an earlier `value`.
    pub(crate) const fn restore(&mut self, counter: Counter, value: u64) {
        self.counters.set(counter, value);
    }

    /// The value of a gauge.
    pub(crate) const fn gauge(&self, gauge: Gauge) -> u64 {
        self.gauges[gauge as usize]
    }

    /// Sets a gauge.
    pub(crate) const fn set(&mut self, gauge: Gauge, value: u64) {
        self.gauges[gauge as usize] = value;
    }

    /// Sets a gauge that holds a maximum, if `value` is greater.
    #[inline]
    pub(crate) fn raise(&mut self, gauge: Gauge, value: u64) {
        self.set(gauge, self.gauge(gauge).max(value));
    }

    /// Notes that `bytes` of memory are in use, which may be a new peak.
    pub(crate) fn note_memory(&mut self, bytes: u64, now: Now) {
        if bytes > self.gauge(Gauge::PeakMemory) {
            self.set(Gauge::PeakMemory, bytes);
            self.set(Gauge::PeakMemoryUnixSecs, now.unix_secs());
        }
    }

    /// Counts the requests that one client has sent without waiting for a reply.
    #[inline]
    pub(crate) fn count_pipeline(&mut self, requests: usize) {
        self.add(Counter::Pipelines, u64::from(requests > 0));
        self.add(Counter::PipelinedRequests, requests as u64);
    }

    /// Counts an error reply. `line` is its text without the leading `-`.
    #[cold]
    pub(crate) fn count_error(&mut self, line: &str) {
        self.add(Counter::Errors, 1);
        self.errors.count(line);
    }

    /// The number of error replies with each prefix, such as `ERR`.
    pub(crate) fn errors_by_prefix(&self) -> &[(Box<str>, u64)] {
        &self.errors.by_prefix
    }

    /// The counters of each command, indexed like the command table.
    pub(crate) fn commands(&self) -> &[CommandStats] {
        &self.commands
    }

    /// Counts a call that was refused before it ran.
    pub(crate) fn count_rejected(&mut self, command: CommandId) {
        self.commands[usize::from(command)].rejected += 1;
    }

    /// The kind of the last error reply, if there was one since the previous call.
    pub(crate) const fn take_error_kind(&mut self) -> Option<CmdErrorKind> {
        self.last_error_kind.take()
    }

    /// Counts `failures` of a command that has run.
    pub(crate) fn count_failed(&mut self, command: CommandId, failures: u64) {
        self.commands[usize::from(command)].failed += failures;
    }

    /// The nanoseconds of all slices of a job.
    pub(crate) const fn job_nanos(&self, job: Job) -> u64 {
        self.jobs.nanos(job)
    }

    /// Adds the nanoseconds of a slice of a job.
    pub(crate) const fn add_job_nanos(&mut self, job: Job, nanos: u64) {
        self.jobs.add(job, nanos);
    }

    /// Notes that memory has been over `maxmemory` since `since`.
    pub(crate) const fn note_over_limit(&mut self, since: Micros) {
        self.over_limit_since = Some(since);
    }

    /// Notes that memory is below `maxmemory` again, after it was over it for `duration`.
    pub(crate) const fn note_below_limit(&mut self, duration: Micros) {
        self.add(Counter::OverLimitMicros, duration.0);
        self.over_limit_since = None;
    }

    /// Notes the share of expired keys among those that a cycle of active expiry has sampled.
    pub(crate) fn note_stale_share(&mut self, share: f64) {
        self.expire_stale_share = self.expire_stale_share * 0.95 + share * 0.05;
    }

    /// Reports to the latency monitor that `event` has taken `micros`.
    pub(crate) fn note_latency(&mut self, event: &'static str, micros: u64, now: Now) {
        self.latency.note(event, micros, now.unix_secs());
    }

    /// The latency monitor.
    pub(crate) const fn latency(&self) -> &LatencyMonitor {
        &self.latency
    }

    /// The slow log.
    pub(crate) const fn slowlog(&self) -> &SlowLog {
        &self.slowlog
    }

    /// The timing of replies that wait.
    pub(crate) const fn slow_replies(&mut self) -> &mut SlowReplies {
        &mut self.slow_replies
    }

    /// The keys that are used most.
    pub(crate) const fn hot_keys(&self) -> &HotKeys {
        &self.hot_keys
    }

    /// Like [`Self::hot_keys`], to pause the counting.
    pub(crate) const fn hot_keys_mut(&mut self) -> &mut HotKeys {
        &mut self.hot_keys
    }

    /// Starts, replaces or ends MEMORY TRACE.
    pub(super) fn set_key_trace(&mut self, trace: Option<KeyTrace>) {
        self.hot_keys.set_traced(trace.is_some());
        self.key_trace = trace;
    }

    /// Ends the MEMORY TRACE of a client, if it has one.
    pub(crate) fn end_key_trace(&mut self, client: ConnId) {
        if self
            .key_trace
            .as_ref()
            .is_some_and(|trace| trace.is_of(client))
        {
            self.set_key_trace(None);
        }
    }

    /// The bytes that MEMORY TRACE holds for its client. They must not evict the keys that it observes.
    pub(crate) fn key_trace_memory(&self) -> usize {
        self.key_trace.as_ref().map_or(0, KeyTrace::memory)
    }

    /// The counters for CLUSTER SLOT-STATS. `None` unless `cluster-slot-stats-enabled` is on.
    pub(crate) const fn slot_usages(&self) -> Option<&SlotUsages> {
        self.slot_usages.as_ref()
    }

    /// Resets the counters for CLUSTER SLOT-STATS of the slots for which `has_moved` is true.
    pub(crate) fn reset_slot_usages(&mut self, has_moved: &dyn Fn(u16) -> bool) {
        if let Some(usages) = &mut self.slot_usages {
            usages.reset(has_moved);
        }
    }

    /// Counts the bytes that the subscribers of the shard channel `channel` have got.
    pub(crate) fn count_shard_message(&mut self, channel: &[u8], bytes: usize) {
        if self.slot_usages.is_some() {
            self.count_slot_output(slot_of(channel), bytes);
        }
    }

    /// Counts bytes that were sent for `slot`, other than replies.
    pub(crate) fn count_slot_output(&mut self, slot: u16, bytes: usize) {
        if let Some(usages) = &mut self.slot_usages {
            let usage = SlotUsage {
                bytes_out: bytes as u64,
                ..SlotUsage::default()
            };
            usages.add(slot, usage);
        }
    }

    /// The counters of the requests that need cold values.
    pub(crate) const fn tiered(&self) -> &TieredRequests {
        &self.tiered
    }

    /// Like [`Self::tiered`], to count.
    #[inline]
    pub(crate) const fn tiered_mut(&mut self) -> &mut TieredRequests {
        &mut self.tiered
    }

    /// The state and the counters of change data capture.
    pub(crate) const fn cdc(&self) -> &CdcStatus {
        &self.cdc
    }

    /// Like [`Self::cdc`], to update them.
    pub(crate) const fn cdc_mut(&mut self) -> &mut CdcStatus {
        &mut self.cdc
    }

    /// The current problems that an operator should look at.
    pub(crate) const fn alerts(&self) -> &Alerts {
        &self.alerts
    }

    /// Like [`Self::alerts`], for their check.
    pub(crate) const fn alerts_mut(&mut self) -> &mut Alerts {
        &mut self.alerts
    }

    /// Applies the thresholds in `config`.
    pub(crate) fn apply(&mut self, config: &Config) {
        let observe = &config.observe;
        // A negative threshold turns its log off: it becomes the maximum value.
        self.slowlog_micros = u64::try_from(observe.slowlog_log_slower_than_us).unwrap_or(u64::MAX);
        let slow_max = usize::try_from(observe.slowlog_max_len).unwrap_or(usize::MAX);
        self.slowlog.set_len_max(slow_max);
        self.slow_replies.configure(self.slowlog_micros, slow_max);
        let requests_max = observe.commandlog_large_request_max_len;
        self.large_requests
            .set_len_max(usize::try_from(requests_max).unwrap_or(usize::MAX));
        let replies_max = observe.commandlog_large_reply_max_len;
        self.large_replies
            .set_len_max(usize::try_from(replies_max).unwrap_or(usize::MAX));

        self.latency
            .set_threshold(observe.latency_monitor_threshold_ms);
        self.has_histograms = observe.latency_tracking;

        self.apply_cluster_settings(config);
        self.thresholds = self.lowest_thresholds(config);
        debug_assert!(
            self.thresholds.nanos / 1000 <= self.slowlog_micros,
            "some slow commands would never be compared with the limit of the slow log"
        );
    }

    /// Turns the slot statistics and the sampling for cluster compatibility on or off.
    fn apply_cluster_settings(&mut self, config: &Config) {
        let cluster = &config.cluster;
        if cluster.cluster_enabled && cluster.cluster_slot_stats_enabled.is_on() {
            self.slot_usages.get_or_insert_default();
        } else {
            self.slot_usages = None;
        }
        self.compatibility_samples = if cluster.cluster_enabled {
            0
        } else {
            cluster.cluster_compatibility_sample_ratio.into()
        };

        // Slot statistics and compatibility samples use the hook for hot keys, which must then see
        // every command.
        let shows_all = self.slot_usages.is_some() || self.compatibility_samples > 0;
        self.hot_keys.show_all(shows_all);
    }

    /// The costs from which a command is reported. A command is compared with only one duration: the
    /// lowest threshold of the slow log, the latency monitor and the watchdog.
    fn lowest_thresholds(&self, config: &Config) -> RunCost {
        let observe = &config.observe;
        // A threshold that is turned off becomes the maximum value, which no command reaches.
        let latency_micros = match observe.latency_monitor_threshold_ms {
            0 => u64::MAX,
            millis => millis.saturating_mul(1000),
        };
        let watchdog_micros = match config.test_aids.watchdog_period_ms {
            0 => u64::MAX,
            millis => u64::from(millis) * 1000,
        };
        let lowest_micros = self.slowlog_micros.min(latency_micros).min(watchdog_micros);
        let bytes = |limit: i64| usize::try_from(limit).unwrap_or(usize::MAX);
        RunCost {
            nanos: lowest_micros.saturating_mul(1000),
            request_bytes: bytes(observe.commandlog_request_larger_than),
            reply_bytes: bytes(observe.commandlog_reply_larger_than),
        }
    }

    /// Whether the current command is among those that `cluster-compatibility-sample-ratio` selects for a check.
    #[must_use]
    pub(crate) const fn samples_compatibility(&self) -> bool {
        // 61 and 100 have no common divisor, so the samples are spread evenly.
        self.counter(Counter::Commands).wrapping_mul(61) % 100 < self.compatibility_samples
    }

    /// Counts the current command as one that a cluster would refuse, if the command is sampled.
    pub(crate) const fn count_incompatible(&mut self) {
        self.add(
            Counter::IncompatibleCommands,
            self.samples_compatibility() as u64,
        );
    }

    /// How many sampled commands a cluster would have refused; `None` if sampling is off.
    #[must_use]
    pub(super) fn incompatible_commands(&self) -> Option<u64> {
        (self.compatibility_samples > 0).then_some(self.counter(Counter::IncompatibleCommands))
    }

    /// Asserts that the counters agree with each other, and that the logs are in order.
    ///
    /// # Panics
    /// When an invariant is broken.
    pub(crate) fn check(&self) {
        let calls = self.commands.iter().map(|command| command.calls);
        assert_eq!(
            calls.sum::<u64>(),
            self.counter(Counter::Commands),
            "the calls of all commands together"
        );

        for command in &self.commands {
            let timed = command.times.as_ref().map_or(0, |times| times.total());
            assert!(
                timed <= command.calls,
                "{timed} durations were recorded for {} calls",
                command.calls
            );
        }

        self.errors.check(self.counter(Counter::Errors));
        self.latency.check();
        self.hot_keys.check();
        let logs = [
            &self.slowlog,
            &self.slow_replies.log,
            &self.large_requests,
            &self.large_replies,
        ];
        for log in logs {
            log.check();
        }
    }

    /// Counts a call of `command` that took `nanos`.
    #[inline]
    pub(crate) fn record(&mut self, command: u16, nanos: u64) {
        self.add(Counter::Commands, 1);
        self.count_command_nanos(nanos);
        let stats = &mut self.commands[usize::from(command)];
        stats.calls += 1;
        stats.nanos += nanos;
        if self.has_histograms {
            stats.times.get_or_insert_default().record(nanos);
        }
    }

    /// Whether a call reaches a threshold for logging, and so must be passed to [`Self::note`].
    #[inline]
    #[must_use]
    pub(super) fn exceeds_threshold(&self, cost: RunCost) -> bool {
        cost.nanos >= self.thresholds.nanos
            || cost.request_bytes >= self.thresholds.request_bytes
            || cost.reply_bytes >= self.thresholds.reply_bytes
    }

    /// Whether the slow log needs an entry for work of `micros` that no other entry shows. With a threshold of 0, each
    /// command has an entry already.
    pub(super) const fn is_missing_from_slowlog(&self, micros: u64) -> bool {
        self.slowlog_micros > 0 && micros >= self.slowlog_micros
    }

    /// Adds a call to every log whose threshold it reaches. If `client` is given, the call is also timed until its
    /// reply is sent.
    pub(crate) fn note(
        &mut self,
        command: CommandId,
        request: &LoggedRun<'_>,
        client: Option<ConnId>,
    ) {
        let cost = request.cost;
        let micros = cost.nanos / 1000;
        if micros >= self.slowlog_micros {
            let entry = SlowEntry::new(request, micros);
            if let Some(client) = client {
                let read_micros = (self.tiered.blocking_nanos() / 1000).min(micros);
                let times = RequestTimes {
                    queue: self.queue_micros(request),
                    execution: micros - read_micros,
                    disk: self.slow_replies.for_store + read_micros,
                    ..RequestTimes::default()
                };
                self.slow_replies.watch(client, Some(entry.clone()), times);
            }
            self.slowlog.add(entry);
            self.add(Counter::SlowCommands, 1);
            self.add(Counter::SlowMicros, micros);
            self.raise(Gauge::SlowestMicros, micros);
            self.commands[usize::from(command)].slow.add(micros);
        }

        if cost.request_bytes >= self.thresholds.request_bytes {
            let entry = SlowEntry::new(request, cost.request_bytes as u64);
            self.large_requests.add(entry);
        }
        if cost.reply_bytes >= self.thresholds.reply_bytes {
            let entry = SlowEntry::new(request, cost.reply_bytes as u64);
            self.large_replies.add(entry);
        }

        let event = if request.is_fast {
            "fast-command"
        } else {
            "command"
        };
        let stalled = request.stalled_ns / 1000;
        self.latency.note(event, stalled, request.unix_secs);
    }

    /// How many microseconds a finished request had waited before it ran: for the end of a pause, and for earlier
    /// commands of this iteration.
    fn queue_micros(&self, request: &LoggedRun<'_>) -> u64 {
        let in_slices = request.cost.nanos.saturating_sub(request.stalled_ns);
        let paused = self.slow_replies.paused.saturating_sub(in_slices / 1000);
        let others = self
            .iteration_command_nanos()
            .saturating_sub(request.stalled_ns);
        paused + others / 1000
    }

    /// Resets what CONFIG RESETSTAT resets.
    pub(crate) fn reset(&mut self, now: Micros) {
        self.counters = Counters::default();
        self.rates = Rates::default();
        self.errors = ErrorCounts::default();
        self.iteration = IterationStats::default();
        self.event_loop.iterations_at_reset = self.iterations();
        self.jobs = JobTimes::default();
        self.over_limit_since = None;
        self.expire_stale_share = 0.0;
        self.set(Gauge::RecentMaxInput, 0);
        self.set(Gauge::RecentMaxOutput, 0);
        self.set(Gauge::SlowestMicros, 0);
        self.tiered.reset(now);
        self.hot_keys.restart_count();
        self.slot_usages = self.slot_usages.take().map(|_| SlotUsages::default());
        for command in &mut self.commands {
            *command = CommandStats::default();
        }
    }
}

/// Applies the configuration to the statistics and logs of commands.
pub(crate) fn follow_config(ctx: &mut ServerCtx<'_>) {
    ctx.server.stats.apply(ctx.config);
}
