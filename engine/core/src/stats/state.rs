//! Statistics, slow logs and the latency monitor.

use super::counters::{CommandStats, ServerCounters};
use super::hotkeys::tracker::HotKeys;
use super::latency::monitor::LatencyMonitor;
use super::slot_usage::SlotUsages;
use super::slow_replies::SlowReplies;
use super::slowlog::log::{LoggedRun, RequestTimes, RunCost, SlowEntry, SlowLog};
use crate::alerts::Conditions;
use crate::tiering::TieredRequests;
use dovetail_base::ConnId;
use dovetail_config::Config;

/// All statistics and logs.
#[derive(Debug)]
pub(crate) struct Stats {
    /// Counters of the server.
    pub(crate) counters: ServerCounters,
    /// Counters of each command, indexed like the command table.
    pub(crate) commands: Vec<CommandStats>,
    /// Counters of the requests that need cold values.
    pub(crate) tiered: TieredRequests,
    /// The current problems that an operator should look at.
    pub(crate) conditions: Conditions,
    /// The slow log.
    pub(crate) slowlog: SlowLog,
    /// The log of slow replies.
    pub(crate) late: SlowReplies,
    /// The log of commands with large requests.
    pub(super) large_requests: SlowLog,
    /// The log of commands with large replies.
    pub(super) large_replies: SlowLog,
    /// The latency monitor.
    pub(crate) latency: LatencyMonitor,
    /// The keys that are used most.
    pub(crate) hot_keys: HotKeys,
    /// The counters for CLUSTER SLOT-STATS. `None` unless `cluster-slot-stats-enabled` is on.
    pub(crate) slot_usages: Option<SlotUsages>,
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
            counters: ServerCounters::default(),
            commands: (0..commands).map(|_| CommandStats::default()).collect(),
            tiered: TieredRequests::default(),
            conditions: Conditions::default(),
            slowlog: SlowLog::default(),
            late: SlowReplies::default(),
            large_requests: SlowLog::default(),
            large_replies: SlowLog::default(),
            latency: LatencyMonitor::default(),
            hot_keys: HotKeys::default(),
            slot_usages: None,
            compatibility_samples: 0,
            thresholds: RunCost {
                nanos: u64::MAX,
                request_bytes: usize::MAX,
                reply_bytes: usize::MAX,
            },
            slowlog_micros: u64::MAX,
            has_histograms: true,
        }
    }

    /// Applies the thresholds in `config`.
    pub(crate) fn apply(&mut self, config: &Config) {
        let observe = &config.observe;
        self.slowlog_micros = u64::try_from(observe.slowlog_log_slower_than_us).unwrap_or(u64::MAX);
        let slow_max = usize::try_from(observe.slowlog_max_len).unwrap_or(usize::MAX);
        self.slowlog.set_len_max(slow_max);
        self.late.configure(self.slowlog_micros, slow_max);
        let requests_max = observe.commandlog_large_request_max_len;
        self.large_requests
            .set_len_max(usize::try_from(requests_max).unwrap_or(usize::MAX));
        let replies_max = observe.commandlog_large_reply_max_len;
        self.large_replies
            .set_len_max(usize::try_from(replies_max).unwrap_or(usize::MAX));
        self.latency
            .set_threshold(observe.latency_monitor_threshold_ms);
        self.has_histograms = observe.latency_tracking;
        let cluster = &config.cluster;
        let is_counted = cluster.cluster_enabled && cluster.cluster_slot_stats_enabled.is_on();
        let usages = self.slot_usages.take();
        self.slot_usages = is_counted.then(|| usages.unwrap_or_default());
        self.compatibility_samples = if cluster.cluster_enabled {
            0
        } else {
            cluster.cluster_compatibility_sample_ratio.into()
        };
        let shows_all = self.slot_usages.is_some() || self.compatibility_samples > 0;
        self.hot_keys.show_all(shows_all);
        let latency_micros = match observe.latency_monitor_threshold_ms {
            0 => u64::MAX,
            millis => millis.saturating_mul(1000),
        };
        let watchdog_micros = match config.test_aids.watchdog_period_ms {
            0 => u64::MAX,
            millis => u64::from(millis) * 1000,
        };
        let slowest_micros = self.slowlog_micros.min(latency_micros).min(watchdog_micros);
        let bytes = |limit: i64| usize::try_from(limit).unwrap_or(usize::MAX);
        self.thresholds = RunCost {
            nanos: slowest_micros.saturating_mul(1000),
            request_bytes: bytes(observe.commandlog_request_larger_than),
            reply_bytes: bytes(observe.commandlog_reply_larger_than),
        };
        debug_assert!(
            self.thresholds.nanos / 1000 <= self.slowlog_micros,
            "some slow commands would never be compared with the limit of the slow log"
        );
    }

    /// Whether the current command is among those that `cluster-compatibility-sample-ratio` selects for a check.
    #[must_use]
    pub(crate) const fn samples_compatibility(&self) -> bool {
        // 61 and 100 have no common divisor, so the samples are spread evenly.
        self.counters.commands.wrapping_mul(61) % 100 < self.compatibility_samples
    }

    /// Counts the current command as one that a cluster would refuse, if the command is sampled.
    pub(crate) const fn count_incompatible(&mut self) {
        self.counters.incompatible_commands += self.samples_compatibility() as u64;
    }

    /// How many sampled commands a cluster would have refused; `None` if sampling is off.
    #[must_use]
    pub(crate) fn incompatible_commands(&self) -> Option<u64> {
        (self.compatibility_samples > 0).then_some(self.counters.incompatible_commands)
    }

    /// Asserts that the counters agree with each other, and that the logs are in order.
    ///
    /// # Panics
    /// When an invariant is broken.
    pub(crate) fn check(&self) {
        let calls = self.commands.iter().map(|command| command.calls);
        assert_eq!(
            calls.sum::<u64>(),
            self.counters.commands,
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
        self.counters.check();
        self.latency.check();
        self.hot_keys.check();
        let logs = [
            &self.slowlog,
            &self.late.log,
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
        self.counters.command_nanos += nanos;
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
    pub(crate) fn exceeds_threshold(&self, cost: RunCost) -> bool {
        cost.nanos >= self.thresholds.nanos
            || cost.request_bytes >= self.thresholds.request_bytes
            || cost.reply_bytes >= self.thresholds.reply_bytes
    }

    /// Adds a call to every log whose threshold it reaches. If `client` is given, the call is also timed until its
    /// reply is sent.
    pub(crate) fn note(&mut self, request: &LoggedRun<'_>, client: Option<ConnId>) {
        let cost = request.cost;
        let micros = cost.nanos / 1000;
        if micros >= self.slowlog_micros {
            let entry = SlowEntry::new(request, micros);
            if let Some(client) = client {
                let reading = (self.tiered.blocking_nanos() / 1000).min(micros);
                let times = RequestTimes {
                    queue: self.queue_micros(request),
                    execution: micros - reading,
                    disk: self.late.for_store + reading,
                    ..RequestTimes::default()
                };
                self.late.watch(client, Some(entry.clone()), times);
            }
            self.slowlog.add(entry);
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
        let paused = self.late.paused.saturating_sub(in_slices / 1000);
        let others = self
            .counters
            .iteration_command_nanos()
            .saturating_sub(request.stalled_ns);
        paused + others / 1000
    }

    /// Resets what CONFIG RESETSTAT resets.
    pub(crate) fn reset(&mut self) {
        self.counters.reset();
        self.hot_keys.restart_count();
        self.slot_usages = self.slot_usages.take().map(|_| SlotUsages::default());
        for command in &mut self.commands {
            *command = CommandStats::default();
        }
    }
}
