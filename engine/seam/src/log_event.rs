//! What the lines of the log report. Each line has an event from this table.
//!
//! Programs that read the log find lines by the name of the event, so a name stays when the text changes. A line without
//! an event does not compile, and `docs/reference/log-events.md` is generated from the table.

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
    UNOPTIMIZED Warning "unoptimized" "The server was built without optimizations, so it is slow.";
    CONFIG_LOADED Notice "config-loaded" "The configuration was loaded.";
    CONFIG_MISSING Warning "config-missing" "No configuration file was given, so the defaults apply.";
    SETTING_IGNORED Notice "setting-ignored" "A setting has no effect.";
    SECRET_HAS_INVISIBLE_END Warning "secret-has-invisible-end" "A password begins or ends with an invisible character, such as a line break.";
    INITIALIZED Notice "initialized" "The server is initialized and ready to load its data.";
    RESOURCES Notice "resources" "Reports how much memory and CPU the server can use.";
    MEMORY_LIMIT_MISSING Warning "memory-limit-missing" "`maxmemory` is unset or too high for the container, so writes may get errors, or the kernel may kill the server or slow it down.";
    LOCAL_ONLY Notice "local-only" "Only local clients can connect.";
    NO_PASSWORD Warning "no-password" "Anyone who can reach the server over the network can use it without a password.";
    PASSWORD_CONFLICT Warning "password-conflict" "`requirepass` and the line of the default user disagree, or a rewrite cannot save a user.";
    PUBLIC_NODE_REFUSED Warning "public-node-refused" "The container image has no password, and has refused a connection to the cluster bus from a public address.";
    BACKLOG_LIMITED Warning "backlog-limited" "The operating system limit is lower than `tcp-backlog`.";
    OPEN_FILES_RAISED Notice "open-files-raised" "The open file limit was raised to accommodate `maxclients`.";
    OPEN_FILES_LIMITED Warning "open-files-limited" "The open file limit is too low for `maxclients`.";
    POLLER_CHOSEN Notice "poller-chosen" "Reports which I/O multiplexing backend is in use.";
    POLLER_FAILED Warning "poller-failed" "A poller could not be opened, so the server uses another one.";
    POLLER_LIMIT Warning "poller-limit" "The poller supports fewer clients than `maxclients`.";
    TOO_MANY_THREADS Warning "too-many-threads" "`io-threads` allows more threads than there are CPUs.";
    LISTEN_FAILED Warning "listen-failed" "The server cannot listen on an address.";
    READY Notice "ready" "The data is loaded and the server is ready to accept connections.";
    START_FAILED Warning "start-failed" "The process is exiting because of an error.";
    PID_FILE_FAILED Warning "pid-file-failed" "The PID file could not be written.";
    LOG_FILE_FAILED Warning "log-file-failed" "The log file could not be reopened.";
    SUPERVISOR_FAILED Warning "supervisor-failed" "The server could not notify systemd or upstart.";
    OOM_SCORE_FAILED Warning "oom-score-failed" "The OOM score could not be set.";
    CONFIG_REWRITTEN Notice "config-rewritten" "The configuration file was rewritten.";
    CONFIG_REWRITE_FAILED Warning "config-rewrite-failed" "The configuration file could not be rewritten.";
    CONFIG_RESTORE_FAILED Warning "config-restore-failed" "The previous settings could not be restored after a failed CONFIG SET.";
    CONDITION_BEGAN Warning "condition-began" "An alert started firing. The line uses the same alert name as the status page and `/metrics`.";
    CONDITION_ENDED Notice "condition-ended" "An alert was resolved.";
    SERVER_BLOCKED Warning "server-blocked" "The server was blocked for longer than `watchdog-period`.";
    SERVER_SUSPENDED Warning "server-suspended" "The process was suspended, and refuses writes until it confirms that it is still the primary.";
    STOP_REQUESTED Warning "stop-requested" "A signal or a client requested a shutdown.";
    STOP_WAITS Notice "stop-waits" "Shutdown is waiting, or has finished waiting, for replicas or for the new AOF.";
    STOP_ABORTED Warning "stop-aborted" "A client cancelled the shutdown.";
    STOP_REFUSED Warning "stop-refused" "The server refused to shut down because data would be lost.";
    STOP_FORCED Warning "stop-forced" "The server is exiting without having saved its data.";
    STOPPED Warning "stopped" "The process shut down cleanly.";
    RESTART_FAILED Warning "restart-failed" "DEBUG RESTART could not restart the server.";
    DEBUG_LOG Warning "debug-log" "A message written with DEBUG LOG.";

    // Clients and scripts.
    ACCEPT_FAILED Warning "accept-failed" "A connection could not be accepted.";
    CLIENTS_LIMIT Warning "clients-limit" "New clients are being refused because `maxclients` was reached.";
    CLIENTS_MEMORY_LIMIT Warning "clients-memory-limit" "Client memory still exceeds `maxmemory-clients` after all evictable clients were disconnected.";
    CLIENT_EVICTED Notice "client-evicted" "A client was disconnected to stay within `maxmemory-clients`.";
    CLIENT_CLOSED Verbose "client-closed" "A client disconnected.";
    CLIENT_IDLE Verbose "client-idle" "A client was disconnected after being idle for longer than `timeout`.";
    CLIENT_DROPPED Warning "client-dropped" "A client was disconnected for exceeding a limit. For unauthenticated clients, logged at most once a minute.";
    CLIENT_USES_TLS Warning "client-uses-tls" "A client tried to use TLS on a plaintext port. Logged at most once a minute.";
    HTTP_REFUSED Warning "http-refused" "An HTTP request arrived on the client port. Logged at most once a minute.";
    TLS_REFUSED Warning "tls-refused" "A TLS connection could not be established.";
    CERTIFICATE_WITHOUT_USER Verbose "certificate-without-user" "A client could not be logged in with its certificate.";
    OWN_CERTIFICATE_REFUSED Warning "own-certificate-refused" "The server would refuse a client that shows the server's own certificate.";
    CERTIFICATES_CHANGED Notice "certificates-changed" "New TLS certificates are in use.";
    CERTIFICATES_REFUSED Warning "certificates-refused" "The new TLS certificates are invalid, so the old ones remain in use.";
    SCRIPT_LINE Notice "script-line" "A message written by a script with `redis.log`. The script chooses the level.";
    SCRIPT_BLOCKS Warning "script-blocks" "A script is blocking all other clients.";
    SCRIPT_DEBUGGED Notice "script-debugged" "A client is debugging a script in a forked process.";
    MIGRATE_FAILED Notice "migrate-failed" "MIGRATE could not connect, or lost its connection.";
    SLOTS_MOVED Notice "slots-moved" "Hash slots and all their keys were migrated to or from this node.";
    SLOTS_NOT_MOVED Warning "slots-not-moved" "A slot migration failed. The slots remain with their original node.";
    MAXMEMORY_LOW Warning "maxmemory-low" "The new `maxmemory` is very low, or below current memory usage.";
    FLUSHED Notice "flushed" "FLUSHALL or FLUSHDB removed keys. The line names the client. A flush without keys has the level `verbose`.";
    COMPRESSION_NOTE Notice "compression-note" "The server has trained a dictionary for `value-compression`, and says whether it uses it.";
    TIERED_NOTE Notice "tiered-note" "The cold store was opened, was preserved for the next startup, or has recovered.";
    TIERED_DIR_UNSUITED Warning "tiered-dir-unsuited" "`tiered-dir` is on an in-memory or network file system rather than a local disk.";
    TIERED_WRITE_FAILED Warning "tiered-write-failed" "Cold values cannot be written. They stay in memory, and writes are refused while memory is full.";
    TIERED_READ_FAILED Warning "tiered-read-failed" "A cold value could not be read. Commands that need it return an error.";

    // The stored data.
    LOAD_NOTE Warning "load-note" "A notice about the data files that needs an operator's attention.";
    LOAD_PROGRESS Notice "load-progress" "Reports loading progress or snapshot metadata.";
    LOAD_PART_SKIPPED Warning "load-part-skipped" "Part of the stored data was unusable and was skipped.";
    LOAD_CARRIED Warning "load-carried" "A module's data was loaded as opaque values, which Dovetail's commands cannot use.";
    LOAD_COMMAND_FAILED Warning "load-command-failed" "Some commands in the append-only file failed during loading.";
    LOADED Notice "loaded" "Loading is complete.";
    SAVE_DUE Notice "save-due" "A setting triggered an automatic snapshot or AOF rewrite.";
    SAVE_STARTED Notice "save-started" "A snapshot or AOF rewrite started.";
    SAVE_ENDED Notice "save-ended" "A snapshot or AOF rewrite completed.";
    SAVE_FAILED Warning "save-failed" "A snapshot or AOF rewrite failed.";
    BACKUP_ENDED Notice "backup-ended" "`HOTBACKUP` completed a backup.";
    BACKUP_FAILED Warning "backup-failed" "`HOTBACKUP` failed. The running server's data is not affected.";
    SAVE_BEGUN_AGAIN Warning "save-begun-again" "A snapshot or AOF rewrite was cancelled because memory ran short, and begins again.";
    SAVE_HOLDS_WRITES Warning "save-holds-writes" "Writes wait for a snapshot or AOF rewrite that runs in slices.";
    SAVE_KILLED Notice "save-killed" "A snapshot or AOF rewrite was cancelled because it is no longer needed.";
    SNAPSHOT_FORMAT Notice "snapshot-format" "The snapshot uses a different format from the one set in `rdb-format`, or has data that other servers skip.";
    LISTPACK_FORM Warning "listpack-form" "A value can be saved for either old or new versions of Redis and Valkey, but not for both. `rdb-format` decides.";
    REWRITE_SCHEDULED Notice "rewrite-scheduled" "An AOF rewrite was postponed because another operation is in progress.";
    AOF_WRITE_FAILED Warning "aof-write-failed" "The append-only file cannot be written.";
    AOF_SYNC_FAILED Warning "aof-sync-failed" "An fsync of the append-only file failed.";
    AOF_RECOVERED Warning "aof-recovered" "The append-only file is writable again.";
    AOF_SWITCH_FAILED Warning "aof-switch-failed" "The append-only file could not be enabled or disabled.";
    AOF_CHANGES_LOST Warning "aof-changes-lost" "The append-only file was disabled before the latest changes were written to it.";
    AOF_TRUNCATED Warning "aof-truncated" "An incomplete tail was removed from the append-only file.";
    AOF_LOCK Warning "aof-lock" "Another server uses the snapshot or the append-only file, or the file system cannot keep one out.";
    AOF_FILE_REMOVED Notice "aof-file-removed" "A file left over from a failed rewrite was deleted.";
    AOF_CLOSING Notice "aof-closing" "The append-only file is being synced before shutdown.";
    AOF_CLOSE_FAILED Warning "aof-close-failed" "The final write to the append-only file failed.";

    // Replication.
    ROLE_CHANGED Notice "role-changed" "The server became a primary, or a replica of another server.";
    REPLICATION_ID_CHANGED Notice "replication-id-changed" "The primary has a new replication ID.";
    BACKLOG_FREED Notice "backlog-freed" "The replication backlog was freed because no replicas are connected.";
    REPLICA_CONNECTED Notice "replica-connected" "A replica requested synchronization.";
    REPLICA_REFUSED Warning "replica-refused" "A replica sent an invalid request.";
    REPLICA_FULL_RESYNC Notice "replica-full-resync" "A replica needs a full resync.";
    REPLICA_PARTIAL_RESYNC Notice "replica-partial-resync" "A replica is resuming from the backlog (partial resync).";
    REPLICA_SNAPSHOT_STARTED Notice "replica-snapshot-started" "A diskless full resync started.";
    REPLICA_SNAPSHOT_SENT Notice "replica-snapshot-sent" "The snapshot for a diskless full resync was sent.";
    REPLICA_SNAPSHOT_FAILED Warning "replica-snapshot-failed" "The snapshot could not be sent to replicas.";
    REPLICA_SYNCED Notice "replica-synced" "A replica finished synchronizing.";
    REPLICA_NEEDS_MODULE Warning "replica-needs-module" "A replica has skipped a command that it does not know, or might not support the module types of the dataset.";
    REPLICA_REPLIED Warning "replica-replied" "A replica was disconnected for sending a command that generated a reply.";
    REPLICA_DROPPED Warning "replica-dropped" "A replica was disconnected.";
    PRIMARY_CONNECTING Notice "primary-connecting" "This replica is connecting to its primary.";
    PRIMARY_CONNECTED Notice "primary-connected" "This replica connected to its primary.";
    PRIMARY_SYNC_STARTED Notice "primary-sync-started" "This replica requested a partial or full resync.";
    PRIMARY_SNAPSHOT Notice "primary-snapshot" "This replica is receiving or loading a snapshot from its primary.";
    PRIMARY_SYNCED Notice "primary-synced" "This replica finished synchronizing with its primary.";
    PRIMARY_LOST Warning "primary-lost" "This replica is disconnected from its primary. Logged at `verbose` if the reason has not changed.";
    REPLICATION_LOG Notice "replication-log" "Reports activity on this server's replication link. Logged at `warning` if an operator needs to intervene.";
    CDC Notice "cdc" "Reports when change data capture starts, stops or completes a snapshot. Logged at `warning` if publishing has failed.";
    DATA_SET_ASIDE Warning "data-set-aside" "This replica saved a copy of data that its primary has lost, failed to, or removed one for a newer copy or for lack of disk space.";
    PRIMARY_COMMAND_FAILED Warning "primary-command-failed" "A command from the primary failed on this replica.";
    FAILOVER_REQUESTED Notice "failover-requested" "A client or another server requested a failover.";
    FAILOVER_STARTED Notice "failover-started" "A replica is taking over.";
    FAILOVER_ABORTED Notice "failover-aborted" "The failover was aborted, and this server remains the primary.";
    QUORUM_CHANGED Notice "quorum-changed" "A majority confirmed this primary, or the shard's membership changed.";
    QUORUM_PROBLEM Warning "quorum-problem" "This server has lost its majority or its vote, its shard is not linearizable, or Sentinel tries to manage it.";
    RESTART_WAITING Notice "restart-waiting" "After a start, writes wait briefly for replicas that may have newer data.";
    RESTART_FENCED Warning "restart-fenced" "The server is refusing commands after a crash, because a replica or the replication log may have newer writes.";
    WRITES_MAY_BE_LOST Warning "writes-may-be-lost" "This server is the primary, but may be missing the latest writes after a crash.";

    // The cluster.
    CLUSTER_MEMBERS Notice "cluster-members" "A node joined, failed to join, or left the cluster.";
    CLUSTER_ADDRESS Notice "cluster-address" "A node's address changed.";
    CLUSTER_REACHABLE Verbose "cluster-reachable" "A node stopped responding to this node, or is responding again.";
    CLUSTER_NODE_FAILED Warning "cluster-node-failed" "A node is unreachable from a majority of primaries, or has recovered.";
    CLUSTER_STATE Warning "cluster-state" "The cluster went down, or can serve clients again.";
    CLUSTER_SLOTS Verbose "cluster-slots" "Hash slots changed owner.";
    FOREIGN_KEYS Warning "foreign-keys" "This node holds keys in hash slots owned by other nodes.";
    CLUSTER_HANDOVER_FAILED Warning "cluster-handover-failed" "A node received hash slots from this node, but not its search index definitions.";
    CLUSTER_ROLE Warning "cluster-role" "A node became a primary, or a replica of another node.";
    CLUSTER_VOTE Notice "cluster-vote" "A replica requested or received a vote to replace its primary.";
    CLUSTER_FAILOVER Warning "cluster-failover" "This replica is taking over from its primary, or is unable to.";
    CLUSTER_BAD_INPUT Verbose "cluster-bad-input" "A peer that is not a cluster node connected to the cluster bus.";
    CLUSTER_BUS_OPEN Warning "cluster-bus-open" "The cluster bus port is reachable from any host and has no password.";
    CLUSTER_IDENTITY Warning "cluster-identity" "Two nodes have the same name, because one is using a copy of the other's `nodes.conf`.";
    CLUSTER_FILE_FAILED Warning "cluster-file-failed" "The cluster state file, `nodes.conf`, could not be written.";

    // Sentinel. Events that begin with + or - are also messages on the channel of their name.
    SENTINEL_VOTE Notice "sentinel-vote" "Another sentinel cast a vote.";
    LATE_CLIENTS_CLOSED Notice "late-clients-closed" "After a failover, the clients that had reconnected to the former primary were disconnected.";
    INSTANCE_LINK_FAILED Warning "instance-link-failed" "A protocol error occurred on the connection to a monitored server.";
    INSTANCE_REFUSES Warning "instance-refuses" "A monitored server rejected a command, usually because of a wrong password.";
    HELLO_IGNORED Warning "hello-ignored" "A sentinel that has not logged in named another primary, and was ignored.";
    LOOKUP_FAILED Verbose "lookup-failed" "A host name could not be resolved.";
    PLUS_MONITOR Warning "+monitor" "The sentinel started monitoring a primary.";
    MINUS_MONITOR Warning "-monitor" "The sentinel stopped monitoring a primary.";
    PLUS_SET Warning "+set" "A setting for a monitored primary was changed.";
    PLUS_RESET_MASTER Warning "+reset-master" "The sentinel's state for a primary was reset.";
    PLUS_SLAVE Notice "+slave" "A replica was discovered.";
    PLUS_SENTINEL Notice "+sentinel" "Another sentinel was discovered.";
    PLUS_SENTINEL_ADDRESS_SWITCH Notice "+sentinel-address-switch" "Another sentinel has a new address.";
    PLUS_SENTINEL_INVALID_ADDR Notice "+sentinel-invalid-addr" "A sentinel's address now belongs to a different sentinel.";
    PLUS_REBOOT Notice "+reboot" "A server restarted.";
    PLUS_ROLE_CHANGE Verbose "+role-change" "A server is reporting its expected role again.";
    MINUS_ROLE_CHANGE Verbose "-role-change" "A server is reporting an unexpected role.";
    MINUS_CMD_LINK_RECONNECTION Notice "-cmd-link-reconnection" "The command connection is unresponsive and is being reestablished.";
    MINUS_PUBSUB_LINK_RECONNECTION Notice "-pubsub-link-reconnection" "The pub/sub connection has gone silent and is being reestablished.";
    PLUS_SDOWN Warning "+sdown" "This sentinel cannot reach a server (subjectively down).";
    MINUS_SDOWN Warning "-sdown" "This sentinel can reach a server again.";
    PLUS_ODOWN Warning "+odown" "Enough sentinels agree that a primary is down (objectively down).";
    MINUS_ODOWN Warning "-odown" "The sentinels no longer agree that a primary is down.";
    PLUS_UNSUPPORTED_MODE Warning "+unsupported-mode" "The monitored servers are a linearizable shard, which Sentinel does not fail over.";
    MINUS_UNSUPPORTED_MODE Warning "-unsupported-mode" "The monitored servers are no longer a linearizable shard, so failovers are possible again.";
    PLUS_TILT Warning "+tilt" "The clock jumped, so the sentinel entered TILT mode, in which it monitors but takes no action.";
    MINUS_TILT Warning "-tilt" "The clock is stable again, so the sentinel left TILT mode.";
    PLUS_NEW_EPOCH Warning "+new-epoch" "A new epoch started.";
    PLUS_VOTE_FOR_LEADER Warning "+vote-for-leader" "This sentinel voted for a leader.";
    PLUS_TRY_FAILOVER Warning "+try-failover" "This sentinel is attempting to lead a failover.";
    PLUS_ELECTED_LEADER Warning "+elected-leader" "This sentinel was elected to lead the failover.";
    PLUS_STATE_SELECT_SLAVE Warning "+failover-state-select-slave" "The leader is selecting the best replica.";
    PLUS_SELECTED_SLAVE Warning "+selected-slave" "The leader selected a replica.";
    PLUS_STATE_SEND_SLAVEOF_NOONE Notice "+failover-state-send-slaveof-noone" "The leader is telling the replica to become the primary.";
    PLUS_STATE_WAIT_PROMOTION Notice "+failover-state-wait-promotion" "The leader is waiting for the replica to become a primary.";
    PLUS_PROMOTED_SLAVE Warning "+promoted-slave" "The replica is the new primary.";
    PLUS_STATE_RECONF_SLAVES Warning "+failover-state-reconf-slaves" "The other replicas are being reconfigured to follow the new primary.";
    PLUS_SLAVE_RECONF_SENT Notice "+slave-reconf-sent" "A replica was told to follow the new primary.";
    PLUS_SLAVE_RECONF_SENT_BE Notice "+slave-reconf-sent-be" "After the failover timeout, a replica was told to follow the new primary.";
    PLUS_SLAVE_RECONF_INPROG Notice "+slave-reconf-inprog" "The replica is synchronizing with the new primary.";
    PLUS_SLAVE_RECONF_DONE Notice "+slave-reconf-done" "The replica is now following the new primary.";
    MINUS_SLAVE_RECONF_SENT_TIMEOUT Notice "-slave-reconf-sent-timeout" "The replica did not switch to the new primary in time.";
    PLUS_FAILOVER_END Warning "+failover-end" "The failover is complete.";
    PLUS_FAILOVER_END_FOR_TIMEOUT Warning "+failover-end-for-timeout" "The failover ended before all replicas had switched to the new primary.";
    PLUS_SWITCH_MASTER Warning "+switch-master" "The primary's address changed. Clients should now connect to the new address.";
    PLUS_CONFIG_UPDATE_FROM Warning "+config-update-from" "Another sentinel reported a newer address for the primary.";
    PLUS_CONVERT_TO_SLAVE Notice "+convert-to-slave" "A former primary was told to follow the new one.";
    PLUS_FIX_SLAVE_CONFIG Notice "+fix-slave-config" "A replica was following the wrong server and was told to follow the primary.";
    MINUS_ABORT_NOT_ELECTED Warning "-failover-abort-not-elected" "The sentinel was not elected to lead the failover.";
    MINUS_ABORT_UNSUPPORTED_MODE Warning "-failover-abort-unsupported-mode" "The failover was aborted because the servers are a linearizable shard.";
    MINUS_ABORT_NO_HANDOVER Warning "-failover-abort-no-handover" "The primary did not complete the coordinated failover in time, so it remains the primary.";
    MINUS_ABORT_NO_GOOD_SLAVE Warning "-failover-abort-no-good-slave" "No replica is eligible for promotion.";
    MINUS_ABORT_SLAVE_TIMEOUT Warning "-failover-abort-slave-timeout" "The selected replica did not become a primary in time.";
    PLUS_SCRIPT_CHILD Debug "+script-child" "A notification script started.";
    MINUS_SCRIPT_CHILD Debug "-script-child" "A notification script exited.";
    MINUS_SCRIPT_ERROR Warning "-script-error" "A notification script failed.";
    MINUS_SCRIPT_TIMEOUT Warning "-script-timeout" "A notification script timed out and was killed.";
}

/// The page `docs/reference/log-events.md`.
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
