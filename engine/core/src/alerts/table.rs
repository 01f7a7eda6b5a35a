//! The table of the server's own alerts: for each, how it is detected, what it means, and what to do.
//!
//! To add an alert, write its check in `checks`, add a row here, and run `cargo x docs`.

use super::{CheckInput, checks, tiering};
use crate::cdc;
use dovetail_command::module::report::AlertType;

/// A row of the table.
pub(super) struct Row {
    /// While the condition holds, says what has happened, with the numbers that show it. It gives no advice.
    pub(super) check: fn(&CheckInput<'_, '_>) -> Option<String>,
    pub(super) alert: AlertType,
}

/// The most severe first.
pub(super) static ALERTS: &[Row] = &[
    Row {
        check: checks::clients_refused,
        alert: AlertType {
            name: "clients-refused",
            meaning: "The server is not allowed to serve its data, so clients get [`MASTERDOWN`](messages.md#masterdown), \
                [`READONLY No majority`](messages.md#readonly), [`NOREPLICAS`](messages.md#noreplicas) or \
                [`LOADING`](messages.md#loading).",
            remedy: "Start the servers or the broker that this server waits for, or repair the network. `INFO \
                replication` shows which are missing.",
        },
    },
    Row {
        check: checks::writes_refused,
        alert: AlertType {
            name: "writes-refused",
            meaning: "Writes get [`MISCONF`](messages.md#misconf), [`NOREPLICAS`](messages.md#noreplicas) or \
                [`UNCERTAIN`](messages.md#uncertain).",
            remedy: "If the disk is the cause, free up space or repair it, and run `BGSAVE`. Otherwise, find the missing \
                or slow replicas in `INFO replication`, and check their machines.",
        },
    },
    Row {
        check: checks::script_blocks,
        alert: AlertType {
            name: "script-blocks",
            meaning: "A script has run for longer than `busy-reply-threshold`, so other commands get \
                [`BUSY`](messages.md#busy).",
            remedy: "Stop it with `SCRIPT KILL`, or with `FUNCTION KILL` if it is a function. If it has already written, \
                wait for it, or run `SHUTDOWN NOSAVE` and lose what is not on disk.",
        },
    },
    Row {
        check: checks::not_linearizable,
        alert: AlertType {
            name: "not-linearizable",
            meaning: "`replication-mode` is `quorum` or `all`, but a failover [could lose acknowledged \
                writes](../consistency.md#what-is-not-promised). A replica uses another mode or is not Dovetail, or \
                a key-by-key slot migration is unfinished.",
            remedy: "Set the same `replication-mode` on each replica, or prevent its promotion. Finish an open migration \
                with `redis-cli --cluster fix`.",
        },
    },
    Row {
        check: checks::slots_undecided,
        alert: AlertType {
            name: "slots-undecided",
            meaning: "The target of a slot migration has not confirmed whether it took over the slots, so clients get \
                `TRYAGAIN`. See [The last step](../operations/moving-slots.md#the-last-step) and [Linearizable \
                shards](../operations/cluster.md#linearizable-shards).",
            remedy: "Start the target, or a majority of its shard. If a single target is lost for good, make sure that it \
                stays down, and remove it with `CLUSTER FORGET`.",
        },
    },
    Row {
        check: checks::members_down,
        alert: AlertType {
            name: "members-down",
            meaning: "A server in `quorum-members` does not answer, cannot connect to this server, has a failed disk, or \
                has [data that do not fit](../operations/members.md#which-data-a-new-shard-starts-from). The shard tolerates one \
                failure fewer. See also [Change the members](../operations/failover.md#change-the-members).",
            remedy: "Start the member, or fix the cause that the alert names. If the member is lost for good, replace it.",
        },
    },
    Row {
        check: checks::members_chained,
        alert: AlertType {
            name: "members-chained",
            meaning: "A member of a linearizable shard is replicating from this replica, for example after `FAILOVER`. Its \
                acknowledgements do not count.",
            remedy: "Point it at the primary with `REPLICAOF`.",
        },
    },
    Row {
        check: checks::replica_stopped,
        alert: AlertType {
            name: "replica-stopped",
            meaning: "This replica cannot apply a write from its primary. Its data is stale until a full resync completes. \
                See [Replicas](messages.md#replicas).",
            remedy: "Find the command under `replica_stop_reason` in `INFO replication`. If this version does not support \
                it, upgrade the replica.",
        },
    },
    Row {
        check: tiering::replica_stopped,
        alert: AlertType {
            name: "tiered-replica-stopped",
            meaning: "This replica has stopped replicating because its memory is full and its store cannot accept values. \
                See [At the limits](../operations/tiering-operation.md#at-the-limits).",
            remedy: "Raise `tiered-max-disk` or `maxmemory`, free up space in `tiered-dir`, or repair its disk. The \
                replica then resumes by itself.",
        },
    },
    Row {
        check: tiering::failed,
        alert: AlertType {
            name: "tiered-failed",
            meaning: "Writing cold values has failed within the last minute. See [At the \
                limits](../operations/tiering-operation.md#at-the-limits).",
            remedy: "Free up space in `tiered-dir`, or repair its disk.",
        },
    },
    Row {
        check: tiering::read_errors,
        alert: AlertType {
            name: "tiered-read-errors",
            meaning: "Some cold values could not be read. See [If a value cannot be \
                read](../operations/tiering-operation.md#if-a-value-cannot-be-read).",
            remedy: "Check the disk of `tiered-dir`. Switch to a replica, or delete the keys that get `IOERR`, because \
                snapshots fail while they exist.",
        },
    },
    Row {
        check: tiering::full,
        alert: AlertType {
            name: "tiered-full",
            meaning: "The cold values are at or near `tiered-max-disk`, and no keys can be evicted.",
            remedy: "Raise `tiered-max-disk`, delete keys, or choose another `maxmemory-policy`.",
        },
    },
    Row {
        check: checks::unreadable_data,
        alert: AlertType {
            name: "unreadable-data",
            meaning: "Keys or search indexes of a built-in module are in [a format that this version cannot \
                read](../operations/moving.md#data-that-dovetail-cannot-read). They are kept, but clients cannot use them. After \
                you delete such keys, the alert stays until the next restart.",
            remedy: "Run `dovetail-check` on a snapshot to list them. Then remove them, and create them again.",
        },
    },
    Row {
        check: checks::memory_full,
        alert: AlertType {
            name: "memory-full",
            meaning: "The data is at or near `maxmemory`, and nothing can be [evicted](../operations/eviction.md). At the limit, writes \
                get [`OOM`](messages.md#oom). Without `maxmemory`, they do when the container is full.",
            remedy: "Delete data, or raise `maxmemory` and the limit of the container. If the server is a cache, set \
                `maxmemory` and a `maxmemory-policy` that evicts, such as `allkeys-lru`.",
        },
    },
    Row {
        check: checks::memory_exceeded,
        alert: AlertType {
            name: "memory-exceeded",
            meaning: "Memory use, excluding buffers, has been more than 1% above `maxmemory` for several seconds. There \
                are too few keys to evict or values to spill.",
            remedy: "Raise `maxmemory`, delete data, or choose another `maxmemory-policy`.",
        },
    },
    Row {
        check: checks::cluster_incomplete,
        alert: AlertType {
            name: "cluster-incomplete",
            meaning: "Some hash slots have no working primary, or some nodes are not responding. The \
                [log](messages.md#cluster) has the details.",
            remedy: "Start the nodes that `CLUSTER NODES` marks as failing, or repair the network. Assign slots that have \
                no owner with `redis-cli --cluster fix`.",
        },
    },
    Row {
        check: checks::replication_log,
        alert: AlertType {
            name: "replication-log",
            meaning: "The replication log does not advance, for example because NATS JetStream or Kafka is unreachable, \
                or it has too few replicas. See [Monitor the log](../operations/replication-log.md#monitor-the-log).",
            remedy: "Fix the cause that the alert names. Check that the broker is running, and that this server can reach \
                it.",
        },
    },
    Row {
        check: |view| cdc::lagging(view.ctx),
        alert: AlertType {
            name: "cdc-behind",
            meaning: "Change data capture cannot publish, is at least 10 seconds behind, or has filled its buffer in the \
                last minute. See [When the broker is slow or down](../operations/cdc.md#when-the-broker-is-slow-or-down).",
            remedy: "Check the broker and the network, and raise `cdc-buffer-size` if bursts of writes fill it. The topic \
                then catches up by itself.",
        },
    },
    Row {
        check: |view| cdc::at_risk(view.ctx),
        alert: AlertType {
            name: "cdc-at-risk",
            meaning: "Change data capture works, but the broker keeps too few replicas or would refuse a large record. See \
                [Replicas and message sizes](../operations/brokers.md#replicas-and-message-sizes).",
            remedy: "Change the setting that the alert names.",
        },
    },
    Row {
        check: |view| cdc::omitting(view.ctx),
        alert: AlertType {
            name: "cdc-omitted",
            meaning: "Change data capture has left out a key or an element in the last minute. See [Size \
                limits](../operations/cdc.md#size-limits).",
            remedy: "Use shorter keys, raise `cdc-max-record-size`, or check the disk of `tiered-dir`.",
        },
    },
    Row {
        check: checks::primary_login_failed,
        alert: AlertType {
            name: "primary-login-failed",
            meaning: "In the last minute, this server could not log in to its primary, or to the replica that was to take \
                over in a `FAILOVER`. A primary needs `masterauth` too, because a failover makes it a replica.",
            remedy: "Set `masterauth` to the other server's password, or clear it if that server has none. With ACLs, also \
                set `masteruser` to a user who may run `PING`, `REPLCONF` and `PSYNC`. A replica retries by itself, but \
                `FAILOVER` must be sent again.",
        },
    },
    Row {
        check: checks::primary_lost,
        alert: AlertType {
            name: "primary-lost",
            meaning: "This replica is disconnected from its primary, or cannot use the primary's data. See \
                [Replicas](messages.md#replicas).",
            remedy: "Look for the reason in this replica's log. Start the primary or repair the network, and the replica \
                reconnects by itself. If the primary is lost for good, fail over to a replica.",
        },
    },
    Row {
        check: checks::primary_silent,
        alert: AlertType {
            name: "primary-silent",
            meaning: "The connection to the primary is open, but its regular `PING` is more than 5 seconds late. The \
                replica disconnects after `repl-timeout`.",
            remedy: "Check whether the primary is frozen or overloaded, and check the network. If it is healthy, give \
                both servers the same `repl-ping-replica-period`.",
        },
    },
    Row {
        check: checks::data_set_aside,
        alert: AlertType {
            name: "data-set-aside",
            meaning: "A primary has lost data, and this server has kept its own copy before following it. See [Restore a \
                copy](../operations/lost-data.md#restore-a-copy).",
            remedy: "To restore the copy, follow the steps in `docs/operations/lost-data.md`. If you do not need the data, \
                run `rm -r set-aside` in this server's `dir`.",
        },
    },
    Row {
        check: checks::log_failed,
        alert: AlertType {
            name: "log-failed",
            meaning: "The AOF could not be written. See [Disk](messages.md#disk).",
            remedy: "Free up disk space in `dir`, or repair the disk. The server retries by itself.",
        },
    },
    Row {
        check: checks::save_failed,
        alert: AlertType {
            name: "save-failed",
            meaning: "The last snapshot could not be written, and the previous one is intact. See \
                [Disk](messages.md#disk).",
            remedy: "Check that `dir` exists, is writable and has free space, or fix the other cause that the alert \
                names. Then run `BGSAVE`.",
        },
    },
    Row {
        check: checks::saves_lack_memory,
        alert: AlertType {
            name: "saves-lack-memory",
            meaning: "Snapshots or AOF rewrites are cancelled again and again, because writes make them copy more than is \
                free. No data is lost, but [writes wait](../operations/sizing.md#memory-during-a-save) for the third attempt.",
            remedy: "Give the server more memory, or lower `maxmemory`. Split scripts and transactions that change much of \
                the data at once.",
        },
    },
    Row {
        check: checks::history_failed,
        alert: AlertType {
            name: "history-failed",
            meaning: "`history-retention` is set, but new writes do not reach the [history](../operations/history.md). Clients are not \
                affected.",
            remedy: "Fix the cause that the alert names, such as a full disk in `history-dir`. The server tries again \
                every four seconds.",
        },
    },
    Row {
        check: checks::history_damaged,
        alert: AlertType {
            name: "history-damaged",
            meaning: "A segment is missing from `history-dir`, so the seconds from there to the next base cannot be \
                restored. The server takes a new base by itself, and the alert ends when the gap expires.",
            remedy: "Find out what removes files from `history-dir`, and stop it.",
        },
    },
    Row {
        check: checks::history_short,
        alert: AlertType {
            name: "history-short",
            meaning: "The history does not fit into its size or on the disk, so it is [thinned \
                out](../operations/history.md#what-stays-when-room-is-short).",
            remedy: "Raise the size in `history-retention`, lower the age, or free up disk space.",
        },
    },
    Row {
        check: checks::disk_slow,
        alert: AlertType {
            name: "disk-slow",
            meaning: "AOF writes or fsyncs have taken two seconds or longer.",
            remedy: "Find out what else is writing to the disk, or use a faster one.",
        },
    },
    Row {
        check: tiering::keys_fill_memory,
        alert: AlertType {
            name: "tiered-keys-fill-memory",
            meaning: "The keys leave less than a fifth of `maxmemory` for values. See [How much memory and \
                disk](../operations/tiering.md#how-much-memory-and-disk).",
            remedy: "Raise `maxmemory`, or store fewer keys.",
        },
    },
    Row {
        check: tiering::slow,
        alert: AlertType {
            name: "tiered-slow",
            meaning: "Clients are waiting 50 ms or more for the cold store on average. Very large values can also cause \
                this.",
            remedy: "Find out what else is using the disk of `tiered-dir`, or raise `maxmemory`.",
        },
    },
    Row {
        check: tiering::blocking,
        alert: AlertType {
            name: "tiered-blocking",
            meaning: "Reads of cold values are blocking all clients at least 10% of the time.",
            remedy: "Declare all of a script's keys in `KEYS`, request fewer or smaller values at a time, or raise \
                `maxmemory`.",
        },
    },
    Row {
        check: checks::cpu_starvation,
        alert: AlertType {
            name: "no-processor",
            meaning: "Other processes are starving the server of CPU time. This also inflates the times in the slow log.",
            remedy: "Give the server its own core, or raise the container's CPU limit.",
        },
    },
    Row {
        check: checks::busy,
        alert: AlertType {
            name: "busy",
            meaning: "The event loop is saturated.",
            remedy: "Find the expensive commands in `INFO commandstats` or on the status page. Spread the load with \
                `io-threads`, read replicas or a cluster.",
        },
    },
    Row {
        check: checks::connections_refused,
        alert: AlertType {
            name: "connections-refused",
            meaning: "The server is at or near `maxclients`.",
            remedy: "Use `CLIENT LIST` to see where the connections come from. Then fix the application that leaves them \
                open, or raise `maxclients`.",
        },
    },
    Row {
        check: checks::clients_ended,
        alert: AlertType {
            name: "clients-ended",
            meaning: "Clients were disconnected because together they use more memory than `maxmemory-clients` allows.",
            remedy: "Find the largest by `tot-mem` in `CLIENT LIST`. Let them request less data at a time, or raise \
                `maxmemory-clients`.",
        },
    },
    Row {
        check: checks::replica_behind,
        alert: AlertType {
            name: "replica-behind",
            meaning: "A replica is in a full resync, is catching up from disk, or is not responding.",
            remedy: "Wait for a resync to finish. If the replica is silent, check its process and the network.",
        },
    },
    Row {
        check: tiering::without_maxmemory,
        alert: AlertType {
            name: "tiered-without-maxmemory",
            meaning: "`tiered-store` is set, but without a memory limit no value ever moves to disk.",
            remedy: "Set `maxmemory`.",
        },
    },
    Row {
        check: tiering::unsaved,
        alert: AlertType {
            name: "tiered-unsaved",
            meaning: "The server uses tiering and `noeviction`, but has no persistence and no replica. A restart would \
                lose everything, including the cold values.",
            remedy: "Set `appendonly yes`, configure `save`, or add a replica.",
        },
    },
    Row {
        check: checks::certificates_refused,
        alert: AlertType {
            name: "certificates-refused",
            meaning: "A certificate or key file has changed, and the server [cannot use it](../operations/tls.md#renew-a-certificate). \
                It keeps the old certificates, but would not start again.",
            remedy: "Correct the file that the log names, or put the old one back.",
        },
    },
    Row {
        check: checks::certificate_expires,
        alert: AlertType {
            name: "certificate-expires",
            meaning: "A TLS certificate expires within 14 days.",
            remedy: "Replace the certificate files. The server reloads them by itself.",
        },
    },
    Row {
        check: checks::slow_commands,
        alert: AlertType {
            name: "slow-commands",
            meaning: "Some commands took longer than `slowlog-log-slower-than`.",
            remedy: "List them with `SLOWLOG GET`, and split them into smaller commands.",
        },
    },
];
