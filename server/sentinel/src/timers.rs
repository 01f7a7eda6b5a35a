//! All periods and timeouts of a sentinel. SENTINEL DEBUG shows and sets them.

use dovetail_base::Micros;

/// Defines the struct of all periods, and the table of their names.
macro_rules! timers {
    ($($(#[$doc:meta])* $field:ident: $name:literal, $millis:literal;)*) => {
        /// The periods and timeouts.
        #[derive(Clone, Copy, Debug)]
        pub(crate) struct Timers {
            $($(#[$doc])* pub(crate) $field: Micros,)*
        }

        impl Default for Timers {
            fn default() -> Self {
                Self { $($field: Micros::from_millis($millis),)* }
            }
        }

        impl Timers {
            /// Names and values in the order in which SENTINEL DEBUG shows them.
            pub(crate) fn rows(&mut self) -> Vec<(&'static str, &mut Micros)> {
                vec![$(($name, &mut self.$field),)*]
            }
        }
    };
}

timers! {
    /// Time between two INFO commands to a node.
    info_period: "INFO-PERIOD", 10_000;
    /// Time between two PING commands to a node.
    ping_period: "PING-PERIOD", 1_000;
    /// Time between two IS-MASTER-DOWN-BY-ADDR to another sentinel.
    ask_period: "ASK-PERIOD", 1_000;
    /// Time between two hellos.
    publish_period: "PUBLISH-PERIOD", 2_000;
    /// `down-after-milliseconds` of a new primary.
    down_after: "DEFAULT-DOWN-AFTER", 30_000;
    /// `failover-timeout` of a new primary.
    failover_timeout: "DEFAULT-FAILOVER-TIMEOUT", 180_000;
    /// TILT begins when the clock jumps by more than this between two iterations.
    tilt_trigger: "TILT-TRIGGER", 2_000;
    /// Duration of TILT after the last jump.
    tilt_period: "TILT-PERIOD", 30_000;
    /// Time that a replica may take to follow its new primary.
    reconf_timeout: "SLAVE-RECONF-TIMEOUT", 10_000;
    /// A silent connection is closed and reopened only if it is at least this old.
    reconnect_min_age: "MIN-LINK-RECONNECT-PERIOD", 15_000;
    /// An election without a winner fails after this time.
    election_timeout: "ELECTION-TIMEOUT", 10_000;
    /// Time after which a running script is killed.
    script_runtime: "SCRIPT-MAX-RUNTIME", 60_000;
    /// Time before a failed script runs again; doubled after each failure.
    script_retry: "SCRIPT-RETRY-DELAY", 30_000;
}
