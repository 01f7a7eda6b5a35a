//! The counters, gauges and rates of INFO.

use super::histogram::Histogram;
use dovetail_base::Micros;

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
    /// The calls that were slow enough for the slow log.
    pub(crate) slow: SlowCalls,
}

/// The totals of a command's calls in the slow log.
#[derive(Debug, Default)]
pub(crate) struct SlowCalls {
    pub(super) count: u64,
    pub(super) micros: u64,
    pub(super) micros_max: u64,
}

impl SlowCalls {
    pub(super) fn add(&mut self, micros: u64) {
        self.count += 1;
        self.micros += micros;
        self.micros_max = self.micros_max.max(micros);
    }
}

/// The rate of a counter, averaged over the last 16 samples.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rate {
    samples: [u64; 16],
    next: usize,
    last: Option<Reading>,
}

/// The value of a counter at one moment.
#[derive(Clone, Copy, Debug)]
struct Reading {
    count: u64,
    /// The value that the counter is measured against, usually the time.
    base: u64,
}

impl Rate {
    /// Samples a counter at time `now`, for a rate per second.
    pub(super) fn sample(&mut self, count: u64, now: Micros) {
        self.sample_against(count, now.0, 1_000_000);
    }

    /// Samples a counter against another one. The rate is the increase of `count` per `unit` of `base`.
    pub(super) fn sample_against(&mut self, count: u64, base: u64, unit: u64) {
        debug_assert!(unit > 0, "every rate would be 0");
        if let Some(last) = self.last {
            // `base` never decreases. `count` may, because CONFIG RESETSTAT resets it.
            debug_assert!(
                last.base <= base,
                "the base of a rate has fallen from {} to {base}",
                last.base
            );
            let grown = count.saturating_sub(last.count);
            let span = base.saturating_sub(last.base);
            self.samples[self.next] = grown.saturating_mul(unit).checked_div(span).unwrap_or(0);
            self.next = (self.next + 1) % self.samples.len();
        }
        self.last = Some(Reading { count, base });
    }

    /// The average rate.
    #[must_use]
    pub(super) fn mean(&self) -> u64 {
        self.samples.iter().sum::<u64>() / self.samples.len() as u64
    }
}

/// A number that only grows, until CONFIG RESETSTAT.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Counter {
    /// Number of commands.
    Commands,
    /// Number of accepted connections.
    Connections,
    /// Number of rejected connections.
    RejectedConnections,
    /// Number of bytes received.
    BytesIn,
    /// Number of bytes passed to the poller.
    BytesOut,
    /// The part of [`Self::BytesIn`] that came from the primary.
    ReplBytesIn,
    /// The part of [`Self::BytesOut`] that went to replicas.
    ReplBytesOut,
    /// The number of reads from connections: `total_reads_processed` in INFO.
    Reads,
    /// How often a connection's output was passed to the poller: `total_writes_processed` in INFO.
    Writes,
    /// The total microseconds that memory was over `maxmemory`, not counting the period that is still going on.
    OverLimitMicros,
    /// How many times the expiry cycle ran out of time.
    ExpireTimeCapReached,
    /// Connections closed because of their output limit.
    OutputLimitCloses,
    /// Connections closed because of their input limit.
    QueryLimitCloses,
    /// Connections closed because of `maxmemory-clients`.
    EvictedClients,
    /// How often a client's writes got an error because too few replicas acknowledged them in time.
    AckTimeouts,
    /// Commands of the primary that have failed on this replica.
    FailedChanges,
    /// Number of failed authentications.
    AuthFailures,
    /// Number of requests whose command is not allowed to the user.
    DeniedCommands,
    /// Number of requests with a key that is not allowed to the user.
    DeniedKeys,
    /// Number of requests with a channel that is not allowed to the user.
    DeniedChannels,
    /// Number of TLS clients whose certificate names no user who may log in.
    DeniedCertificates,
    /// Number of requests with a database that is not allowed to the user.
    DeniedDatabases,
    /// The number of sampled commands that a cluster would have refused; see `cluster-compatibility-sample-ratio`.
    IncompatibleCommands,
    /// Time that the event loop was busy, not waiting for events, in microseconds.
    IterationMicros,
    /// Time spent in commands, in nanoseconds.
    CommandNanos,
    /// Time spent in periodic work, in nanoseconds.
    CronNanos,
    /// Time spent in writing the append-only file, in nanoseconds.
    AofNanos,
    /// Number of records and heap blocks that defragmentation has moved: `active_defrag_hits` in INFO.
    DefragHits,
    /// How often requests of one client were parsed and run together: `avg_pipeline_length_cnt` in INFO.
    Pipelines,
    /// The number of requests in all [`Self::Pipelines`].
    PipelinedRequests,
    /// Number of commands that were slow enough for the slow log.
    SlowCommands,
    /// The time of all [`Self::SlowCommands`], in microseconds.
    SlowMicros,
    /// Number of error replies. It stays the last one, which gives the size of the table.
    Errors,
}

/// A number that goes up and down. CONFIG RESETSTAT keeps those about the memory and the current state.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Gauge {
    /// Connections that are open for MIGRATE, in use or idle.
    MigrateConnections,
    /// Largest input buffer in recent time.
    RecentMaxInput,
    /// Largest output buffer in recent time.
    RecentMaxOutput,
    /// Maximum memory use.
    PeakMemory,
    /// When the memory use had its maximum, in unix seconds.
    PeakMemoryUnixSecs,
    /// The longest time of one of [`Counter::SlowCommands`], in microseconds.
    SlowestMicros,
    /// Memory use after the start.
    StartupMemory,
    /// The share of the time that defragmentation takes now, in percent. 0: it is not running.
    /// It stays the last one, which gives the size of the table.
    DefragCpuPercent,
}

/// The values of all counters.
#[derive(Debug)]
pub(super) struct Counters([u64; Counter::Errors as usize + 1]);

impl Default for Counters {
    fn default() -> Self {
        Self([0; _])
    }
}

impl Counters {
    #[inline]
    pub(super) const fn get(&self, counter: Counter) -> u64 {
        self.0[counter as usize]
    }

    #[inline]
    pub(super) const fn add(&mut self, counter: Counter, amount: u64) {
        self.0[counter as usize] += amount;
    }

    pub(super) const fn set(&mut self, counter: Counter, value: u64) {
        self.0[counter as usize] = value;
    }
}

/// The values of all gauges.
pub(super) type Gauges = [u64; Gauge::DefragCpuPercent as usize + 1];

/// The `instantaneous_*` fields of INFO.
#[derive(Debug, Default)]
pub(super) struct Rates {
    pub(super) commands: Rate,
    pub(super) bytes_in: Rate,
    pub(super) bytes_out: Rate,
    pub(super) repl_bytes_in: Rate,
    pub(super) repl_bytes_out: Rate,
    pub(super) iterations: Rate,
    /// The duration of an iteration in microseconds.
    pub(super) iteration_us: Rate,
}

impl Rates {
    /// Takes a sample of each counter.
    pub(super) fn sample(&mut self, counters: &Counters, iterations: u64, now: Micros) {
        self.commands.sample(counters.get(Counter::Commands), now);
        self.bytes_in.sample(counters.get(Counter::BytesIn), now);
        self.bytes_out.sample(counters.get(Counter::BytesOut), now);
        self.repl_bytes_in
            .sample(counters.get(Counter::ReplBytesIn), now);
        self.repl_bytes_out
            .sample(counters.get(Counter::ReplBytesOut), now);
        self.iterations.sample(iterations, now);
        let busy = counters.get(Counter::IterationMicros);
        self.iteration_us.sample_against(busy, iterations, 1);
    }
}

/// Maximum number of error prefixes that are counted separately.
const ERROR_PREFIXES_MAX: usize = 128;
/// A longer prefix is not counted separately. A script can make it as long as it likes.
const ERROR_PREFIX_BYTES_MAX: usize = 1024;

/// The error replies by their first word (`errorstats`), in the order of their first occurrence.
#[derive(Debug, Default)]
pub(super) struct ErrorCounts {
    pub(super) by_prefix: Vec<(Box<str>, u64)>,
    /// The errors whose prefix has found no room.
    others: u64,
}

impl ErrorCounts {
    /// Counts an error reply. `line` is its text without the leading `-`.
    pub(super) fn count(&mut self, line: &str) {
        // A line of only one word has no error prefix: that word is the message.
        let prefix = line.split_once([' ', '\r', '\n']);
        let prefix = prefix.map_or("ERR", |(prefix, _)| prefix);
        if let Some(known) = self
            .by_prefix
            .iter_mut()
            .find(|(known, _)| &**known == prefix)
        {
            known.1 += 1;
        } else if self.by_prefix.len() < ERROR_PREFIXES_MAX
            && prefix.len() <= ERROR_PREFIX_BYTES_MAX
        {
            self.by_prefix.push((prefix.into(), 1));
        } else {
            self.others += 1;
        }
    }

    /// Asserts that the counts add up to `total`.
    pub(super) fn check(&self, total: u64) {
        let by_prefix: u64 = self.by_prefix.iter().map(|(_, count)| count).sum();
        assert_eq!(
            by_prefix + self.others,
            total,
            "the error replies by prefix"
        );
        assert!(
            self.by_prefix.len() <= ERROR_PREFIXES_MAX,
            "clients can fill the memory with new error codes"
        );
    }
}
