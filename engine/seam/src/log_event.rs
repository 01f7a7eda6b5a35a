//! What the lines of the log report. Each line has an event from this table.
//!
//! Programs that read the log find lines by the name of the event, so a name stays when the text changes. A line without
//! an event does not compile, and `docs/operations/log-events.md` is generated from the table.

use dovetail_config as config;
use std::fmt::Write as _;

/// How important a log line is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// `.`
    Debug,
    /// `-`
    Verbose,
    /// `*`
    Notice,
    /// `#`
    Warning,
}

impl LogLevel {
    /// Whether lines of this level appear in the log when the directive `loglevel` is `least`.
    #[must_use]
    pub fn is_logged_at(self, least: config::LogLevel) -> bool {
        let least = match least {
            config::LogLevel::Debug => Self::Debug,
            config::LogLevel::Verbose => Self::Verbose,
            config::LogLevel::Notice => Self::Notice,
            config::LogLevel::Warning => Self::Warning,
            config::LogLevel::Nothing => return false,
        };
        self >= least
    }

    /// The name in structured formats.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Verbose => "verbose",
            Self::Notice => "notice",
            Self::Warning => "warning",
        }
    }
}

/// What a line of the log reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEvent {
    /// The name, which never changes.
    pub name: &'static str,
    /// How important the line is.
    pub level: LogLevel,
    /// What has happened.
    meaning: &'static str,
}

impl LogEvent {
    /// The same event with another level.
    #[must_use]
    pub const fn at(self, level: LogLevel) -> Self {
        Self { level, ..self }
    }
}

/// A value that a line has as a field of its own in structured formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogValue<'a> {
    /// A number.
    Number(u64),
    /// Anything else.
    Text(&'a str),
}

/// The name of a value, and the value.
pub type LogField<'a> = (&'static str, LogValue<'a>);

macro_rules! log_events {
    ($($constant:ident $level:ident $name:literal $meaning:literal;)*) => {
        $(
            #[doc = $meaning]
            pub const $constant: LogEvent = LogEvent {
                name: $name,
                level: LogLevel::$level,
                meaning: $meaning,
            };
        )*

        /// All events.
        const ALL: &[LogEvent] = &[$($constant),*];
    };
}

log_events! {
    // The process.
    STARTING Notice "starting" "The process has started.";
    CONFIG_LOADED Notice "config-loaded" "The configuration was read.";
    CONFIG_MISSING Warning "config-missing" "There is no configuration file, so the defaults apply.";
    SETTING_IGNORED Notice "setting-ignored" "A setting has no effect.";
    INITIALIZED Notice "initialized" "The server can begin to load its data.";
    RESOURCES Notice "resources" "How much memory and CPU time the server may use.";
    MEMORY_LIMIT_MISSING Warning "memory-limit-missing" "The kernel may kill the server, because `maxmemory` does not protect it.";
    LOCAL_ONLY Notice "local-only" "Only programs on this machine can connect.";
    BACKLOG_LIMITED Warning "backlog-limited" "The system limits `tcp-backlog`.";
    OPEN_FILES_RAISED Notice "open-files-raised" "The limit of open files was raised for `maxclients`.";
    OPEN_FILES_LIMITED Warning "open-files-limited" "The system allows too few open files for `maxclients`.";
    POLLER_CHOSEN Notice "poller-chosen" "How the server waits for sockets.";
    POLLER_LIMIT Warning "poller-limit" "The poller supports fewer clients than `maxclients`.";
    TOO_MANY_THREADS Warning "too-many-threads" "`io-threads` allows more threads than there are CPUs.";
    LISTEN_FAILED Warning "listen-failed" "The server cannot listen on an address.";
    READY Notice "ready" "Clients can connect, and the data are loaded.";
    START_FAILED Warning "start-failed" "The process ends because of an error.";
    PID_FILE_FAILED Warning "pid-file-failed" "The pid file cannot be written.";
    LOG_FILE_FAILED Warning "log-file-failed" "The log file cannot be opened again.";
    SUPERVISOR_FAILED Warning "supervisor-failed" "systemd or upstart cannot be notified.";
    OOM_SCORE_FAILED Warning "oom-score-failed" "The out-of-memory score cannot be set.";
    CONFIG_REWRITTEN Notice "config-rewritten" "The configuration file was written.";
    CONFIG_REWRITE_FAILED Warning "config-rewrite-failed" "The configuration file cannot be written.";
    CONFIG_RESTORE_FAILED Warning "config-restore-failed" "After a refused CONFIG SET, the old settings cannot be applied again.";
    CONDITION_BEGAN Warning "condition-began" "An alert has begun. The line has its name, as the status page and `/metrics` do.";
    CONDITION_ENDED Notice "condition-ended" "An alert has ended.";
    SERVER_BLOCKED Warning "server-blocked" "Something has blocked the server for longer than `watchdog-period`.";
    SERVER_SUSPENDED Warning "server-suspended" "The process was suspended, so writes are refused until it knows that it is still the primary.";
    STOP_REQUESTED Warning "stop-requested" "A signal or a client asks the process to end.";
    STOP_WAITS Notice "stop-waits" "Before it ends, the server waits for replicas or for the new AOF, or it has waited for them.";
    STOP_ABORTED Warning "stop-aborted" "A client has cancelled the shutdown.";
    STOP_REFUSED Warning "stop-refused" "The server does not stop, because data would be lost.";
    STOP_FORCED Warning "stop-forced" "The server ends although its data are not saved.";
    STOPPED Warning "stopped" "The process has shut down cleanly.";
    RESTART_FAILED Warning "restart-failed" "DEBUG RESTART cannot start the program again.";
    CRASHED Warning "crashed" "DEBUG SEGFAULT ends the process.";
    DEBUG_LOG Warning "debug-log" "The text of DEBUG LOG.";

    // Clients and scripts.
    ACCEPT_FAILED Warning "accept-failed" "A connection cannot be accepted.";
    CLIENTS_LIMIT Warning "clients-limit" "New clients are refused, because there are `maxclients`.";
    CLIENTS_MEMORY_LIMIT Warning "clients-memory-limit" "Clients that may not be evicted need more than `maxmemory-clients`.";
    CLIENT_EVICTED Notice "client-evicted" "A client was disconnected because of `maxmemory-clients`.";
    CLIENT_CLOSED Verbose "client-closed" "A client has disconnected.";
    CLIENT_IDLE Verbose "client-idle" "A client was disconnected because of `timeout`.";
    CLIENT_DROPPED Warning "client-dropped" "A client was disconnected because of a limit.";
    CLIENT_USES_TLS Warning "client-uses-tls" "A client uses TLS on a port without it.";
    HTTP_REFUSED Warning "http-refused" "An HTTP request has arrived on the port for clients.";
    TLS_REFUSED Warning "tls-refused" "A TLS connection cannot be made.";
    CERTIFICATE_WITHOUT_USER Verbose "certificate-without-user" "The certificate of a client does not log it in.";
    CERTIFICATES_CHANGED Notice "certificates-changed" "New TLS certificates are in use.";
    CERTIFICATES_REFUSED Warning "certificates-refused" "New TLS certificates are wrong, and the old ones stay in use.";
    SCRIPT_LINE Notice "script-line" "A line that a script has written with `redis.log`, which chooses the level.";
    SCRIPT_BLOCKS Warning "script-blocks" "A script keeps all other clients waiting.";
    SCRIPT_DEBUGGED Notice "script-debugged" "A client debugs a script in a forked process.";
    MIGRATE_FAILED Notice "migrate-failed" "MIGRATE has lost its connection.";
    SLOTS_MOVED Notice "slots-moved" "Hash slots have migrated between this node and another one, with all their keys.";
    SLOTS_NOT_MOVED Warning "slots-not-moved" "A slot migration has failed. They stay with the node that had them.";
    MAXMEMORY_LOW Warning "maxmemory-low" "The new `maxmemory` is very small, or smaller than the used memory.";
    TIERED_NOTE Notice "tiered-note" "The store for cold values has started, was kept for the next start, or works again.";
    TIERED_DIR_UNSUITED Warning "tiered-dir-unsuited" "`tiered-dir` is in memory or on a network file system, instead of on a local disk.";
    TIERED_WRITE_FAILED Warning "tiered-write-failed" "Cold values cannot be written. They stay in memory, and writes are refused while memory is full.";
    TIERED_READ_FAILED Warning "tiered-read-failed" "A cold value cannot be read. Commands that need it get an error.";

    // The stored data.
    LOAD_NOTE Warning "load-note" "Something about the stored files that an operator should know.";
    LOAD_PROGRESS Notice "load-progress" "A part of the stored data was loaded, or what a snapshot says about itself.";
    LOAD_PART_SKIPPED Warning "load-part-skipped" "Something in the stored data is of no use and was left out.";
    LOAD_CARRIED Warning "load-carried" "Stored data of a module are kept as opaque values: no command of this server can use them.";
    LOAD_COMMAND_FAILED Warning "load-command-failed" "Commands of the append-only file have failed.";
    LOADED Notice "loaded" "All data are loaded.";
    SAVE_DUE Notice "save-due" "A snapshot or a rewrite begins because of a setting.";
    SAVE_STARTED Notice "save-started" "A snapshot or a rewrite of the append-only file has begun.";
    SAVE_ENDED Notice "save-ended" "A snapshot or a rewrite of the append-only file is complete.";
    SAVE_FAILED Warning "save-failed" "A snapshot or a rewrite of the append-only file has failed.";
    SAVE_KILLED Notice "save-killed" "A snapshot or a rewrite was ended, because it is no longer needed.";
    SNAPSHOT_FORMAT Notice "snapshot-format" "The snapshot has another format than `rdb-format` says.";
    REWRITE_SCHEDULED Notice "rewrite-scheduled" "The append-only file is rewritten later, because something else is running.";
    AOF_WRITE_FAILED Warning "aof-write-failed" "The append-only file cannot be written.";
    AOF_SYNC_FAILED Warning "aof-sync-failed" "An fsync of the append-only file has failed.";
    AOF_RECOVERED Warning "aof-recovered" "The append-only file can be written again.";
    AOF_SWITCH_FAILED Warning "aof-switch-failed" "The append-only file cannot be turned on or off.";
    AOF_CHANGES_LOST Warning "aof-changes-lost" "The last changes are missing in the append-only file that was turned off.";
    AOF_TRUNCATED Warning "aof-truncated" "The incomplete end of the append-only file was removed.";
    AOF_FILE_REMOVED Notice "aof-file-removed" "A file of a failed rewrite was deleted.";
    AOF_CLOSING Notice "aof-closing" "The append-only file is synced before the server ends.";
    AOF_CLOSE_FAILED Warning "aof-close-failed" "The end of the append-only file cannot be written.";

    // Replication.
    ROLE_CHANGED Notice "role-changed" "The server has become a primary, or a replica of another server.";
    REPLICATION_ID_CHANGED Notice "replication-id-changed" "The primary has a new replication id.";
    BACKLOG_FREED Notice "backlog-freed" "The replication backlog was deleted, because there are no replicas.";
    REPLICA_CONNECTED Notice "replica-connected" "A replica asks to synchronize.";
    REPLICA_REFUSED Warning "replica-refused" "A replica has sent a wrong request.";
    REPLICA_FULL_RESYNC Notice "replica-full-resync" "A replica needs a full resync.";
    REPLICA_PARTIAL_RESYNC Notice "replica-partial-resync" "A replica continues from the backlog (partial resync).";
    REPLICA_SNAPSHOT_STARTED Notice "replica-snapshot-started" "A diskless full resync has begun.";
    REPLICA_SNAPSHOT_SENT Notice "replica-snapshot-sent" "The snapshot of a diskless full resync was sent.";
    REPLICA_SNAPSHOT_FAILED Warning "replica-snapshot-failed" "The snapshot cannot be sent to replicas.";
    REPLICA_SYNCED Notice "replica-synced" "A replica has all data.";
    REPLICA_NEEDS_MODULE Warning "replica-needs-module" "The data have types of modules that a replica lacks, or may lack.";
    REPLICA_REPLIED Warning "replica-replied" "A replica has sent a command with a reply, and was disconnected.";
    REPLICA_DROPPED Warning "replica-dropped" "A replica was disconnected.";
    PRIMARY_CONNECTING Notice "primary-connecting" "This replica connects to its primary.";
    PRIMARY_CONNECTED Notice "primary-connected" "This replica has a connection to its primary.";
    PRIMARY_SYNC_STARTED Notice "primary-sync-started" "This replica asks for a partial or a full resync.";
    PRIMARY_SNAPSHOT Notice "primary-snapshot" "This replica receives or loads the snapshot of its primary.";
    PRIMARY_SYNCED Notice "primary-synced" "This replica has all data of its primary.";
    PRIMARY_LOST Warning "primary-lost" "This replica has no connection to its primary. The level is `verbose` if the reason is the same as before.";
    REPLICATION_LOG Notice "replication-log" "What happens between this server and its replication link. The level is `warning` if the server needs help.";
    PRIMARY_COMMAND_FAILED Warning "primary-command-failed" "A command of the primary fails on this replica.";
    FAILOVER_REQUESTED Notice "failover-requested" "A client or a server asks for a failover.";
    FAILOVER_STARTED Notice "failover-started" "A replica takes over.";
    FAILOVER_ABORTED Notice "failover-aborted" "The failover was cancelled, and this server stays the primary.";
    QUORUM_CHANGED Notice "quorum-changed" "A majority has confirmed this primary, or the members of its shard have changed.";
    QUORUM_PROBLEM Warning "quorum-problem" "This server has lost its majority or its vote, or its shard is not linearizable.";
    RESTART_FENCED Warning "restart-fenced" "After a crash, commands are refused, because a replica or the replication log may have newer writes.";
    WRITES_MAY_BE_LOST Warning "writes-may-be-lost" "This server is the primary, and may lack the newest writes after a crash.";

    // The cluster.
    CLUSTER_MEMBERS Notice "cluster-members" "A node has joined the cluster, has failed to join it, or has left it.";
    CLUSTER_ADDRESS Notice "cluster-address" "A node has another address than before.";
    CLUSTER_REACHABLE Verbose "cluster-reachable" "A node does not answer this one, or answers again.";
    CLUSTER_NODE_FAILED Warning "cluster-node-failed" "A majority of the primaries cannot reach a node, or it is back.";
    CLUSTER_STATE Warning "cluster-state" "The cluster cannot serve clients any more, or it can again.";
    CLUSTER_SLOTS Verbose "cluster-slots" "Hash slots have another owner.";
    FOREIGN_KEYS Warning "foreign-keys" "This node has keys in hash slots of other nodes.";
    CLUSTER_HANDOVER_FAILED Warning "cluster-handover-failed" "A node that has got hash slots from this one has not taken its search indexes.";
    CLUSTER_ROLE Warning "cluster-role" "A node has become a primary, or a replica of another one.";
    CLUSTER_VOTE Notice "cluster-vote" "A replica wants to replace its primary, and asks for votes or gets one.";
    CLUSTER_FAILOVER Warning "cluster-failover" "This replica replaces its primary, or cannot.";
    CLUSTER_BAD_INPUT Verbose "cluster-bad-input" "A peer that is no node of the cluster has connected to the cluster bus.";
    CLUSTER_BUS_OPEN Warning "cluster-bus-open" "The port of the cluster bus is open to all machines, and the bus has no password.";
    CLUSTER_IDENTITY Warning "cluster-identity" "Two nodes have the same name. One of them has a copy of the other's `nodes.conf`.";
    CLUSTER_FILE_FAILED Warning "cluster-file-failed" "The file with the state of the cluster, `nodes.conf`, cannot be written.";

    // Sentinel. Events that begin with + or - are also messages on the channel of their name.
    SENTINEL_VOTE Notice "sentinel-vote" "Another sentinel has voted.";
    INSTANCE_LINK_FAILED Warning "instance-link-failed" "The connection to a monitored server has a protocol error.";
    INSTANCE_REFUSES Warning "instance-refuses" "A monitored server refuses a command, mostly because of a wrong password.";
    LOOKUP_FAILED Verbose "lookup-failed" "A host name cannot be resolved.";
    PLUS_MONITOR Warning "+monitor" "The sentinel monitors a primary.";
    MINUS_MONITOR Warning "-monitor" "The sentinel has stopped monitoring a primary.";
    PLUS_SET Warning "+set" "A setting of a primary was changed.";
    PLUS_RESET_MASTER Warning "+reset-master" "All that is known about a primary was reset.";
    PLUS_SLAVE Notice "+slave" "A replica was found.";
    PLUS_SENTINEL Notice "+sentinel" "Another sentinel was found.";
    PLUS_SENTINEL_ADDRESS_SWITCH Notice "+sentinel-address-switch" "Another sentinel has a new address.";
    PLUS_SENTINEL_INVALID_ADDR Notice "+sentinel-invalid-addr" "The address of a sentinel belongs to another one now.";
    PLUS_REBOOT Notice "+reboot" "A server has restarted.";
    PLUS_ROLE_CHANGE Verbose "+role-change" "A server has the expected role again.";
    MINUS_ROLE_CHANGE Verbose "-role-change" "A server has an unexpected role.";
    MINUS_CMD_LINK_RECONNECTION Notice "-cmd-link-reconnection" "The connection for commands does not respond, and is made again.";
    MINUS_PUBSUB_LINK_RECONNECTION Notice "-pubsub-link-reconnection" "The pub/sub connection is silent, and is made again.";
    PLUS_SDOWN Warning "+sdown" "This sentinel cannot reach a server (subjectively down).";
    MINUS_SDOWN Warning "-sdown" "This sentinel reaches a server again.";
    PLUS_ODOWN Warning "+odown" "Enough sentinels agree that a primary is down (objectively down).";
    MINUS_ODOWN Warning "-odown" "The sentinels do not agree any more that a primary is down.";
    PLUS_TILT Warning "+tilt" "The clock has jumped, so the sentinel enters TILT mode and only monitors.";
    MINUS_TILT Warning "-tilt" "The clock is steady again, so the sentinel acts again.";
    PLUS_NEW_EPOCH Warning "+new-epoch" "A new epoch has begun.";
    PLUS_VOTE_FOR_LEADER Warning "+vote-for-leader" "This sentinel has voted.";
    PLUS_TRY_FAILOVER Warning "+try-failover" "This sentinel wants to lead a failover.";
    PLUS_ELECTED_LEADER Warning "+elected-leader" "This sentinel leads the failover.";
    PLUS_STATE_SELECT_SLAVE Warning "+failover-state-select-slave" "The leader looks for the best replica.";
    PLUS_SELECTED_SLAVE Warning "+selected-slave" "The leader has chosen a replica.";
    PLUS_STATE_SEND_SLAVEOF_NOONE Notice "+failover-state-send-slaveof-noone" "The leader tells the replica to become the primary.";
    PLUS_STATE_WAIT_PROMOTION Notice "+failover-state-wait-promotion" "The leader waits until the replica is a primary.";
    PLUS_PROMOTED_SLAVE Warning "+promoted-slave" "The replica is the new primary.";
    PLUS_STATE_RECONF_SLAVES Warning "+failover-state-reconf-slaves" "The other replicas are told to follow the new primary.";
    PLUS_SLAVE_RECONF_SENT Notice "+slave-reconf-sent" "A replica was told to follow the new primary.";
    PLUS_SLAVE_RECONF_SENT_BE Notice "+slave-reconf-sent-be" "After the failover timeout, a replica was told to follow the new primary.";
    PLUS_SLAVE_RECONF_INPROG Notice "+slave-reconf-inprog" "The replica synchronizes with the new primary.";
    PLUS_SLAVE_RECONF_DONE Notice "+slave-reconf-done" "The replica follows the new primary.";
    MINUS_SLAVE_RECONF_SENT_TIMEOUT Notice "-slave-reconf-sent-timeout" "The replica does not follow the new primary in time.";
    PLUS_FAILOVER_END Warning "+failover-end" "The failover is complete.";
    PLUS_FAILOVER_END_FOR_TIMEOUT Warning "+failover-end-for-timeout" "The failover ends, although some replicas do not follow the new primary yet.";
    PLUS_SWITCH_MASTER Warning "+switch-master" "The primary has a new address. Clients connect to it from now on.";
    PLUS_CONFIG_UPDATE_FROM Warning "+config-update-from" "Another sentinel knows a newer address of the primary.";
    PLUS_CONVERT_TO_SLAVE Notice "+convert-to-slave" "An old primary is told to follow the new one.";
    PLUS_FIX_SLAVE_CONFIG Notice "+fix-slave-config" "A replica follows the wrong server, and is told to follow the primary.";
    MINUS_ABORT_NOT_ELECTED Warning "-failover-abort-not-elected" "The sentinel was not elected to lead the failover.";
    MINUS_ABORT_NO_MAJORITY Warning "-failover-abort-no-majority" "The failover of a linearizable shard has waited in vain for a majority of its servers.";
    MINUS_ABORT_NO_HANDOVER Warning "-failover-abort-no-handover" "The primary has not completed the coordinated failover in time, so it stays the primary.";
    MINUS_ABORT_NO_GOOD_SLAVE Warning "-failover-abort-no-good-slave" "No replica can be promoted.";
    MINUS_ABORT_SLAVE_TIMEOUT Warning "-failover-abort-slave-timeout" "The chosen replica has not become a primary in time.";
    PLUS_SCRIPT_CHILD Debug "+script-child" "A notification script has started.";
    MINUS_SCRIPT_CHILD Debug "-script-child" "A notification script has ended.";
    MINUS_SCRIPT_ERROR Warning "-script-error" "A notification script has failed.";
    MINUS_SCRIPT_TIMEOUT Warning "-script-timeout" "A notification script took too long, and was killed.";
}

/// The page `docs/operations/log-events.md`.
#[must_use]
pub fn render_markdown() -> String {
    let mut page = "# Log events\n\n\
        <!-- Generated by `cargo x docs` from engine/seam/src/log_event.rs. -->\n\n\
        With `log-format json` or `log-format logfmt`, each log line includes an event name. Use these names in alerts, because\n\
        they stay the same when the wording changes. For remedies, see [Errors, alerts and log messages](messages.md).\n\n\
        | event | level | meaning |\n| --- | --- | --- |\n"
        .to_owned();
    for event in ALL {
        let LogEvent {
            name,
            level,
            meaning,
        } = event;
        // Writing to a string cannot fail.
        let _ = writeln!(page, "| `{name}` | {} | {meaning} |", level.name());
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_unique_and_can_be_a_word_of_logfmt() {
        for (at, event) in ALL.iter().enumerate() {
            let letters = event.name.trim_start_matches(['+', '-']).bytes();
            let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte == b'-';
            assert!(letters.into_iter().all(is_plain), "{}", event.name);
            let others = &ALL[at + 1..];
            assert!(
                others.iter().all(|other| other.name != event.name),
                "two events are called {}",
                event.name
            );
        }
    }
}
