//! Directives for tests and debugging. CONFIG GET shows them by their exact name only.

use super::int;
use crate::directive::group;
use crate::setting::{Kind, Text};

const NO_DEFAULT_RESP: &str =
    "Every connection starts with RESP2. Remove this setting, and send HELLO 3 to switch to RESP3.";

group! {
    /// Directives for tests and debugging. CONFIG GET shows them by their exact name only.
    TestAids at test_aids {
        /// Microseconds to pause after each key when writing a snapshot. A negative number -n pauses one
        /// microsecond after every n keys.
        rdb_key_save_delay_us: i32 = 0,
        "rdb-key-save-delay", int(i32::MIN as i64, i32::MAX as i64), Mutable, Live, Hidden;

        /// Microseconds to pause after each key when loading data. A negative number -n pauses one
        /// microsecond after every n keys.
        key_load_delay_us: i32 = 0,
        "key-load-delay", int(i32::MIN as i64, i32::MAX as i64), Mutable, Live, Hidden;

        /// Milliseconds that a starting server waits for another one to give up its snapshot or its AOF.
        aof_lock_wait_ms: u32 = 30_000,
        "aof-lock-wait", int(0, i32::MAX as i64), StartOnly, Live, Hidden;

        /// While loading data, the server handles client requests each time it has read this many bytes.
        loading_process_events_interval_bytes: u32 = 2 << 20,
        "loading-process-events-interval-bytes", int(1024, i32::MAX as i64),
        Mutable, Live, Hidden;

        /// The server logs each command that blocks it for at least this many milliseconds; 0 logs none.
        watchdog_period_ms: u32 = 0,
        "watchdog-period", int(0, i32::MAX as i64), Mutable, Live, Hidden;

        /// Whether the I/O threads serve all clients even under light load.
        io_threads_always_active: bool = false,
        "io-threads-always-active", Kind::Bool, Mutable(SocketOptions), Live, Hidden;

        /// The protocol version of clients that do not send HELLO.
        client_default_resp: u32 = 2,
        "client-default-resp", int(2, 3), Mutable, Missing(NO_DEFAULT_RESP), Hidden;

        /// Whether the server checks expensive assertions.
        enable_debug_assert: bool = false,
        "enable-debug-assert", Kind::Bool, StartOnly,
        Ignored("the checks are part of debug builds"), Hidden;

        /// Whether the process exits normally after a panic, instead of aborting.
        use_exit_on_panic: bool = false,
        "use-exit-on-panic", Kind::Bool, Mutable,
        Ignored("a panic always ends the process with an error"), Hidden;

        /// Whether scripts have `getfenv` and `setfenv`. With them, a script can change what the scripts of other
        /// users do. Unlike in Redis, `newproxy` stays unavailable.
        lua_enable_deprecated_api: bool = false,
        "lua-enable-deprecated-api" | "lua-enable-insecure-api", Kind::Bool, StartOnly,
        Live, Hidden;

        /// Whether a replica receives the snapshot over a separate connection.
        repl_rdb_channel: bool = false,
        "repl-rdb-channel", Kind::Bool, Mutable, Ignored("one connection carries both"), Hidden;

        /// Maximum interval between pings to a cluster node, in milliseconds. With 0, it depends on the
        /// cluster size.
        cluster_ping_interval_ms: u32 = 0,
        "cluster-ping-interval", Kind::Clamped { low: 0, high: i32::MAX as i64 }, Mutable(ClusterBus),
        Live, Hidden;

        /// Percentage of the cluster's nodes included in the gossip section of each bus message.
        cluster_message_gossip_perc: u32 = 10,
        "cluster-message-gossip-perc", int(1, 100), Mutable(ClusterBus), Ignored("the server chooses that number"), Hidden;

        /// Text that tests add to crash reports.
        debug_context: Text = Text::default(),
        "debug-context", Kind::Text, Mutable, Ignored("crash reports do not include it"), Hidden;
    }
}
