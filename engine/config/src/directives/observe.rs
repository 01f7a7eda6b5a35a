//! Directives for the slow log, latency monitoring and keyspace notifications.

use super::{LONG, int};
use crate::directive::group;
use crate::events::EventClasses;
use crate::lists::Percentiles;
use crate::setting::Kind;

group! {
    /// The slow log, latency monitoring and keyspace notifications.
    Observe at observe {
        /// Commands that take longer than this many microseconds are recorded in the slow log. 0 records
        /// every command, and -1 disables the slow log.
        slowlog_log_slower_than_us: i64 = 10_000,
        "slowlog-log-slower-than" | "commandlog-execution-slower-than",
        int(-1, i64::MAX), Mutable, Live;

        /// Maximum number of entries in the slow log.
        slowlog_max_len: u64 = 128,
        "slowlog-max-len" | "commandlog-slow-execution-max-len", LONG, Mutable, Live;

        /// Maximum number of arguments stored per slow log entry.
        slowlog_entry_max_argc: u32 = 32,
        "slowlog-entry-max-argc", int(2, i32::MAX as i64), Mutable, Live;

        /// Maximum number of bytes stored per argument in the slow log.
        slowlog_entry_max_string_len: u64 = 128,
        "slowlog-entry-max-string-len", int(1, i64::MAX), Mutable, Live;

        /// LATENCY reports events that take at least this many milliseconds; 0 turns latency monitoring
        /// off.
        latency_monitor_threshold_ms: u64 = 0,
        "latency-monitor-threshold", LONG, Mutable, Live;

        /// Whether the server records the duration of every command, for LATENCY HISTOGRAM and INFO
        /// latencystats.
        latency_tracking: bool = true,
        "latency-tracking", Kind::Bool, Mutable, Live;

        /// The latency percentiles (such as p99) that INFO latencystats shows.
        latency_tracking_info_percentiles: Percentiles = Percentiles(vec![50.0, 99.0, 99.9]),
        "latency-tracking-info-percentiles", Kind::List { shape: "numbers from 0 to 100" },
        Mutable, Live;

        /// Which keyspace notifications to publish, as a string of letters. An empty string disables them.
        /// `K` publishes to `__keyspace@<db>__` channels and `E` to `__keyevent@<db>__` channels, and you
        /// need at least one of the two. The other letters select events: `g` generic commands such as DEL,
        /// `$` strings, `l` lists, `s` sets, `h` hashes, `z` sorted sets, `t` streams, `x` expired keys, `e`
        /// evicted keys, `d` modules, `m` key misses, `n` new keys, `o` overwritten values, and `c`
        /// overwrites that change the type. `A` selects all events except `m`, `n`, `o` and `c`. Combined
        /// with `h`, four more letters enable notifications for individual hash fields, and require neither
        /// `K` nor `E`: `S` for `__subkeyspace@<db>__`, `T` for `__subkeyevent@<db>__`, `I` for
        /// `__subkeyspaceitem@<db>__`, and `V` for `__subkeyspaceevent@<db>__`.
        notify_keyspace_events: EventClasses = EventClasses::empty(),
        "notify-keyspace-events", Kind::Letters, Mutable, Live;

        /// Whether INFO keysizes includes memory usage histograms for lists, sets, sorted sets and hashes. In
        /// a cluster, adding `mem` to `cluster-slot-stats-enabled` has the same effect.
        key_memory_histograms: bool = false,
        "key-memory-histograms", Kind::Bool, Mutable, Live;

        /// COMMANDLOG records requests larger than this many bytes. -1 disables this log.
        commandlog_request_larger_than: i64 = 1 << 20,
        "commandlog-request-larger-than", int(-1, i64::MAX), Mutable, Live;

        /// Number of large requests that COMMANDLOG keeps.
        commandlog_large_request_max_len: u64 = 128,
        "commandlog-large-request-max-len", LONG, Mutable, Live;

        /// COMMANDLOG records replies larger than this many bytes. -1 disables this log.
        commandlog_reply_larger_than: i64 = 1 << 20,
        "commandlog-reply-larger-than", int(-1, i64::MAX), Mutable, Live;

        /// Number of large replies that COMMANDLOG keeps.
        commandlog_large_reply_max_len: u64 = 128,
        "commandlog-large-reply-max-len", LONG, Mutable, Live;
    }
}
