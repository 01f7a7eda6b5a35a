//! Counters for INFO.

use super::histogram::Histogram;
use super::jobs::JobTimes;
use dovetail_base::Micros;
use dovetail_seam::machine::LoopCounters;
use dovetail_seam::poller::ThreadLoad;

/// Counters of one command.
#[derive(Debug, Default)]
pub(crate) struct CommandStats {
    /// Number of calls.
    pub(crate) calls: u64,
    /// Total duration in nanoseconds.
    pub(crate) nanos: u64,
    /// Calls that were refused before they ran.
    pub(crate) rejected: u64,
    /// Calls that ran and failed.
    pub(crate) failed: u64,
    /// Histogram of the durations, if enabled.
    pub(crate) times: Option<Box<Histogram>>,
}

/// The rate of a counter, averaged over the last 16 samples.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rate {
    samples: [u64; 16],
    next: usize,
    /// The last sample: the counter's value, and the value that it is measured against (usually the time).
    last: Option<(u64, u64)>,
}

impl Rate {
    /// Samples a counter at time `now`, for a rate per second.
    pub(crate) fn sample(&mut self, count: u64, now: Micros) {
        self.sample_against(count, now.0, 1_000_000);
    }

    /// Samples a counter against another one. The rate is the increase of `count` per `unit` of `base`.
    pub(crate) fn sample_against(&mut self, count: u64, base: u64, unit: u64) {
        debug_assert!(unit > 0, "every rate would be 0");
        if let Some((last_count, last_base)) = self.last {
            // `base` never decreases. `count` may, because CONFIG RESETSTAT resets it.
            debug_assert!(
                last_base <= base,
                "the base of a rate has fallen from {last_base} to {base}"
            );
            let grown = count.saturating_sub(last_count);
            let span = base.saturating_sub(last_base);
            self.samples[self.next] = grown.saturating_mul(unit).checked_div(span).unwrap_or(0);
            self.next = (self.next + 1) % self.samples.len();
        }
        self.last = Some((count, base));
    }

    /// The average rate.
    #[must_use]
    pub(crate) fn mean(&self) -> u64 {
        self.samples.iter().sum::<u64>() / self.samples.len() as u64
    }
}

/// Counters of the server.
#[derive(Debug, Default)]
pub(crate) struct ServerCounters {
    /// When the engine started.
    pub(crate) started: Micros,
    /// When the engine started, in unix seconds.
    pub(crate) started_unix_secs: u64,
    /// Number of commands.
    pub(crate) commands: u64,
    /// Number of accepted connections.
    pub(crate) connections: u64,
    /// Number of rejected connections.
    pub(crate) rejected_connections: u64,
    /// Number of bytes received.
    pub(crate) bytes_in: u64,
    /// Number of bytes passed to the poller.
    pub(crate) bytes_out: u64,
    /// The part of `bytes_in` that came from the primary.
    pub(crate) repl_bytes_in: u64,
    /// The part of `bytes_out` that went to replicas.
    pub(crate) repl_bytes_out: u64,
    /// The number of reads from connections: `total_reads_processed` in INFO.
    pub(crate) reads: u64,
    /// How often a connection's output was passed to the poller: `total_writes_processed` in INFO.
    pub(crate) writes: u64,
    /// Number of error replies.
    pub(crate) errors: u64,
    /// Error replies by their first word, in the order of their first occurrence.
    pub(crate) errors_by_prefix: Vec<(Box<str>, u64)>,
    /// Whether new error prefixes are not counted any more, because there are too many.
    pub(super) errors_disabled: bool,
    /// The total microseconds that memory was over `maxmemory`, not counting the period that is still going on.
    pub(crate) over_limit_us: u64,
    /// Since when memory has exceeded `maxmemory`.
    pub(crate) over_limit_since: Option<Micros>,
    /// How many times the expiry cycle ran out of time.
    pub(crate) expire_cut_short: u64,
    /// Time spent on background work.
    pub(crate) jobs: JobTimes,
    /// Moving average of the share of expired keys among sampled keys with an expire time.
    pub(crate) expire_stale_share: f64,
    /// Connections closed because of their output limit.
    pub(crate) output_limit_closes: u64,
    /// Connections closed because of their input limit.
    pub(crate) query_limit_closes: u64,
    /// Connections closed because of `maxmemory-clients`.
    pub(crate) evicted_clients: u64,
    /// How often a client's writes got an error because too few replicas acknowledged them in time.
    pub(crate) ack_timeouts: u64,
    /// Commands of the primary that have failed on this replica.
    pub(crate) failed_changes: u64,
    /// Number of failed authentications.
    pub(crate) auth_failures: u64,
    /// Number of requests whose command is not allowed to the user.
    pub(crate) denied_commands: u64,
    /// Number of requests with a key that is not allowed to the user.
    pub(crate) denied_keys: u64,
    /// Number of requests with a channel that is not allowed to the user.
    pub(crate) denied_channels: u64,
    /// Number of TLS clients whose certificate names no user who may log in.
    pub(crate) denied_certificates: u64,
    /// Number of requests with a database that is not allowed to the user.
    pub(crate) denied_databases: u64,
    /// The number of sampled commands that a cluster would have refused; see `cluster-compatibility-sample-ratio`.
    pub(super) incompatible_commands: u64,
    /// Number of iterations of the event loop.
    pub(crate) iterations: u64,
    /// Time that the event loop was busy, not waiting for events, in microseconds.
    pub(crate) iteration_us: u64,
    /// Time spent in commands, in nanoseconds.
    pub(crate) command_nanos: u64,
    /// Time spent in periodic work, in nanoseconds.
    pub(crate) cron_nanos: u64,
    /// Time spent in writing the append-only file, in nanoseconds.
    pub(crate) log_nanos: u64,
    /// The longest iteration, in microseconds.
    pub(super) iteration_us_max: u64,
    /// The maximum number of commands in one iteration.
    pub(super) iteration_commands_max: u64,
    /// The value of `commands` at the end of the last iteration, to compute the number of commands per iteration.
    counted_commands: u64,
    /// The value of `command_nanos` at the end of the last iteration, to compute the command time per iteration.
    counted_nanos: u64,
    /// Connections that are open for MIGRATE, in use or idle.
    pub(crate) migration_connections: usize,
    /// Largest input buffer in recent time.
    pub(crate) recent_max_input: usize,
    /// Largest output buffer in recent time.
    pub(crate) recent_max_output: usize,
    /// Maximum memory use.
    pub(crate) peak_memory: u64,
    /// The share of the time that defragmentation takes now, in percent. 0: it is not running.
    pub(crate) defrag_running: u32,
    /// Number of records that defragmentation has moved: `active_defrag_hits` in INFO.
    pub(crate) defrag_moved: u64,

    /// Memory use after the start.
    pub(crate) startup_memory: u64,
    /// Counters of the event loop.
    pub(crate) counters: LoopCounters,
    /// The load of each I/O thread, for INFO. Empty with `io-threads 1`.
    pub(crate) thread_loads: Vec<ThreadLoad>,
    /// Name of the poller.
    pub(crate) poller: &'static str,
    /// Commands per second.
    pub(crate) ops_rate: Rate,
    /// Received bytes per second.
    pub(crate) in_rate: Rate,
    /// Sent bytes per second.
    pub(crate) out_rate: Rate,
    /// Bytes received from the primary per second.
    pub(crate) repl_in_rate: Rate,
    /// Bytes sent to replicas per second.
    pub(crate) repl_out_rate: Rate,
    /// Iterations per second.
    pub(crate) iteration_rate: Rate,
    /// Duration of an iteration in microseconds.
    pub(crate) iteration_time_rate: Rate,
}

/// Maximum number of error prefixes that are counted separately.
const ERROR_PREFIXES_MAX: usize = 128;

impl ServerCounters {
    /// Counts an error reply. `line` is its text without the leading `-`.
    #[cold]
    pub(crate) fn count_error(&mut self, line: &str) {
        self.errors += 1;
        // A line of only one word has no error prefix: that word is the message.
        let prefix = line.split_once([' ', '\r', '\n']);
        let prefix = prefix.map_or("ERR", |(prefix, _)| prefix);
        if let Some(known) = self
            .errors_by_prefix
            .iter_mut()
            .find(|(known, _)| &**known == prefix)
        {
            known.1 += 1;
        } else if self.errors_by_prefix.len() < ERROR_PREFIXES_MAX {
            self.errors_by_prefix.push((prefix.into(), 1));
        } else {
            self.errors_disabled = true;
        }
    }

    /// Asserts that the error counts by prefix add up to the total number of errors.
    pub(super) fn check(&self) {
        let by_prefix: u64 = self.errors_by_prefix.iter().map(|(_, count)| count).sum();
        assert!(
            by_prefix == self.errors || (self.errors_disabled && by_prefix < self.errors),
            "{} error replies were counted, but {by_prefix} by their first word",
            self.errors
        );
        assert!(
            self.errors_by_prefix.len() <= ERROR_PREFIXES_MAX,
            "clients can fill the memory with new error codes"
        );
    }

    /// Counts the time and the commands of an iteration that has ended.
    #[inline]
    pub(crate) fn end_iteration(&mut self, taken: Micros) {
        self.iteration_us += taken.0;
        self.iteration_us_max = self.iteration_us_max.max(taken.0);
        let commands = self.commands - self.counted_commands;
        self.iteration_commands_max = self.iteration_commands_max.max(commands);
        self.counted_commands = self.commands;
        self.counted_nanos = self.command_nanos;
    }

    /// Excludes `nanos` from the command time of this iteration, because that part of a command was computed in earlier
    /// iterations.
    pub(crate) const fn count_earlier(&mut self, nanos: u64) {
        self.counted_nanos += nanos;
    }

    /// How long the commands of this iteration have taken so far, in nanoseconds.
    #[must_use]
    pub(crate) const fn iteration_command_nanos(&self) -> u64 {
        self.command_nanos.saturating_sub(self.counted_nanos)
    }

    /// Resets what CONFIG RESETSTAT resets.
    pub(crate) fn reset(&mut self) {
        let kept = std::mem::take(self);
        *self = Self {
            started: kept.started,
            started_unix_secs: kept.started_unix_secs,
            poller: kept.poller,
            // Connections store the iteration of their last activity, so this counter must not restart.
            iterations: kept.iterations,
            counters: kept.counters,
            peak_memory: kept.peak_memory,
            defrag_running: kept.defrag_running,
            migration_connections: kept.migration_connections,
            startup_memory: kept.startup_memory,
            ..Self::default()
        };
    }
}
