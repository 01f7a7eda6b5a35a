//! The counters of a poller, which `INFO` and the benchmarks show.

/// The work of a poller since it was opened.
#[derive(Clone, Copy, Debug, Default)]
pub struct PollerStats<'a> {
    /// The calls of all its threads.
    pub calls: CallCounts,
    /// The load of each thread, that of the event loop first. Empty if the poller starts no threads.
    pub threads: &'a [ThreadLoad],
}

impl From<CallCounts> for PollerStats<'_> {
    fn from(calls: CallCounts) -> Self {
        Self {
            calls,
            threads: &[],
        }
    }
}

/// The calls of a poller since it was opened. Counters that the poller does not use stay 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallCounts {
    /// System calls that wait, accept, receive, send or register interest.
    pub syscalls: u64,
    /// Submission queue entries of `io_uring`.
    pub sqes: u64,
    /// Completion queue entries of `io_uring`.
    pub cqes: u64,
    /// How many I/O threads currently receive and send for the event loop.
    pub io_threads: u32,
    /// Events with input that came from I/O threads.
    pub threaded_events: u64,
    /// Replies that were passed to I/O threads.
    pub threaded_replies: u64,
}

impl CallCounts {
    /// Returns the sum of these counters and `past`, the counters of the pollers that this one has replaced.
    #[must_use]
    pub const fn after(self, past: Self) -> Self {
        Self {
            syscalls: past.syscalls + self.syscalls,
            sqes: past.sqes + self.sqes,
            cqes: past.cqes + self.cqes,
            io_threads: self.io_threads,
            threaded_events: past.threaded_events + self.threaded_events,
            threaded_replies: past.threaded_replies + self.threaded_replies,
        }
    }
}

/// The load of one I/O thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThreadLoad {
    /// How many connections the thread serves.
    pub connections: usize,
    /// Events with input that came from this thread.
    pub reads: u64,
    /// How many replies were passed to this thread.
    pub writes: u64,
    /// The CPU use of the thread in the last second, in percent.
    pub busy_percent: u8,
}
