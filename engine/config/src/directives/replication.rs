//! Directives for replication between a primary and its replicas.

use super::{COUNT, LONG, MEMORY, PORT, int, memory};
use crate::ConfigError;
use crate::backend::{BackendName, Selector};
use crate::choice::{DisklessLoad, PropagationError, choice};
use crate::directive::group;
use crate::lists::ReplicaOf;
use crate::members::MemberList;
use crate::setting::{Kind, OrAuto, Secret, Text};

const REPLICAS_CONTINUE: &str = "A Dovetail replica that cannot write to disk always logs the error and keeps \
    running. Remove this setting, and monitor rdb_last_bgsave_status and aof_last_write_status in INFO.";

pub(super) fn check_name(name: &[u8]) -> Result<(), ConfigError> {
    let fits = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_valid = (1..=64).contains(&name.len()) && name.iter().all(fits);
    ConfigError::unless(is_valid, "must be 1 to 64 letters, digits, - and _")
}

group! {
    /// Replication between a primary and its replicas.
    Replication at replication {
        /// Host and port of the primary to replicate from. If unset, this server is a primary.
        replicaof: ReplicaOf = ReplicaOf(None),
        "replicaof" | "slaveof", Kind::List { shape: "host and port" }, StartOnly, Live;

        /// User name that a replica uses to authenticate to its primary.
        masteruser: Text = Text::default(),
        "masteruser" | "primaryuser", Kind::Text, Mutable, Live;

        /// Password that a replica uses to authenticate to its primary.
        masterauth: Secret = Secret::default(),
        "masterauth" | "primaryauth", Kind::Secret, Mutable, Live;

        /// Whether a replica serves possibly stale reads while it is disconnected from its primary or still
        /// synchronizing. A replica that has never had its primary's data refuses reads in any case.
        replica_serve_stale_data: bool = true,
        "replica-serve-stale-data" | "slave-serve-stale-data", Kind::Bool, Mutable, Live;

        /// Whether a replica refuses writes from clients. With `no`, its data can diverge from the primary's,
        /// and it skips any replicated write that fails as a result.
        replica_read_only: bool = true,
        "replica-read-only" | "slave-read-only", Kind::Bool, Mutable, Live;

        /// Whether the primary sends a snapshot to replicas while it is being made (diskless replication), instead of saving
        /// `dbfilename` first. A snapshot in slices or with tiering may still pass through a temporary file in `dir` if there
        /// is room, so that writers do not wait for a slow replica.
        repl_diskless_sync: bool = true,
        "repl-diskless-sync", Kind::Bool, Mutable, Live;

        /// Number of seconds that a primary waits for more replicas to arrive before starting a diskless full
        /// resync. The default is 0 in a shard that elects its own primary.
        repl_diskless_sync_delay_secs: u32 = 5,
        "repl-diskless-sync-delay", COUNT, Mutable, Live;

        /// Start a diskless full resync as soon as this many replicas are waiting. With 0, the primary always
        /// waits for the full delay.
        repl_diskless_sync_max_replicas: u32 = 0,
        "repl-diskless-sync-max-replicas", COUNT, Mutable, Live;

        /// Whether a new replica is seeded with the checkpoint and the cold store's files of its primary, instead of an
        /// RDB snapshot. Both servers need this setting, `tiered-store log` and `persistence-backend checkpoint`.
        repl_seed_from_checkpoint: bool = true,
        "repl-seed-from-checkpoint", Kind::Bool, Mutable, Live;

        /// How a replica that already holds data loads a snapshot from its primary. `swapdb` loads it
        /// straight into memory and keeps serving the old data until loading finishes. `flushdb` and `flush-before-load`
        /// delete the old data first, and need neither a disk nor memory for two datasets. The other values write the snapshot to
        /// disk first, and so do these two if `replication-mode` waits for replicas or there is a replication log. An empty replica always loads the snapshot directly. With any value but `disabled`, a replica
        /// that loads directly asks for an uncompressed snapshot, which saves CPU time and takes more bandwidth.
        repl_diskless_load: DisklessLoad = DisklessLoad::Disabled,
        "repl-diskless-load", choice::<DisklessLoad>(), Mutable(Storage), Live;

        /// Whether a primary that has lost data in a restart copies them back from a replica that has followed it. It
        /// does so only until its first write command. If it has loaded data, writes wait up to five seconds for a replica.
        recover_from_replica: bool = false,
        "recover-from-replica", Kind::Bool, StartOnly, Live;

        /// A replica with persistence sets its data aside before it follows a primary that has lost data. If their
        /// histories cannot be compared, a primary with fewer than this percentage of the replica's keys counts as such.
        /// With 0, the replica never sets data aside, keeps them or gives them back.
        replica_min_keys_percent: u32 = 50,
        "replica-min-keys-percent", int(0, 100), Mutable, Live;

        /// Interval between PINGs from the primary to its replicas, in seconds.
        repl_ping_replica_period_secs: u32 = 10,
        "repl-ping-replica-period" | "repl-ping-slave-period", int(1, i32::MAX as i64),
        Mutable, Live;

        /// A primary or replica closes the replication link after receiving no data on it for this many
        /// seconds.
        repl_timeout_secs: u32 = 60,
        "repl-timeout", int(1, i32::MAX as i64), Mutable, Live;

        /// Whether to use Nagle's algorithm on replica connections, which saves bandwidth but adds latency.
        repl_disable_tcp_nodelay: bool = false,
        "repl-disable-tcp-nodelay", Kind::Bool, Mutable,
        Ignored("packets to replicas are never delayed");

        /// Size of the replication backlog, which holds recent writes so that a replica can catch up with a
        /// partial resync instead of a full one. `auto` derives the size from the write rate and the time
        /// that snapshots take. The result is at least 1mb and at most 1% of memory, and it exceeds 64mb only
        /// up to the size of the dataset. CONFIG GET shows the present size.
        repl_backlog_size: OrAuto<u64> = OrAuto(None),
        "repl-backlog-size", Kind::OrAuto(&memory(1)), Mutable(ReplicaBuffers), Live;

        /// How many of the newest bytes of the AOF survive a rewrite, so that a replica can resume from them. Files are kept
        /// whole, so the oldest one can exceed this size until enough new writes have arrived. It applies to a server with
        /// an AOF that has or is a replica. 0 turns the backlog on disk off: replicas then resume only from memory, and need
        /// a full resync after a crash. BGREWRITEAOF empties this backlog, unless it has the option FAST.
        repl_backlog_disk_size: u64 = 1 << 30,
        "repl-backlog-disk-size", memory(0), Mutable(ReplicaBuffers), Live;

        /// The primary frees the replication backlog after this many seconds without any replicas. 0 keeps it
        /// forever.
        repl_backlog_ttl_secs: u64 = 3600,
        "repl-backlog-ttl", LONG, Mutable, Live;

        /// Priority for promotion by Sentinel or the `quorum-members`. The replica with the lowest number is promoted first, but a
        /// replica with 0 is never promoted.
        replica_priority: u32 = 100,
        "replica-priority" | "slave-priority", COUNT, Mutable, Live;

        /// Whether Sentinel reports this replica to clients.
        replica_announced: bool = true,
        "replica-announced", Kind::Bool, Mutable, Live;

        /// IP address that a replica announces to its primary. If empty, its actual address is used.
        replica_announce_ip: Text = Text::default(),
        "replica-announce-ip" | "slave-announce-ip", Kind::Text, Mutable, Live;

        /// Port that a replica announces to its primary. With 0, its actual port is used.
        replica_announce_port: u16 = 0,
        "replica-announce-port" | "slave-announce-port", PORT, Mutable, Live;

        /// A primary refuses writes unless at least this many replicas have a lag within
        /// `min-replicas-max-lag`. 0 disables the check.
        min_replicas_to_write: u32 = 0,
        "min-replicas-to-write" | "min-slaves-to-write", COUNT, Mutable, Live;

        /// A replica counts toward `min-replicas-to-write` only if its last acknowledgement is at most this
        /// many seconds old.
        min_replicas_max_lag_secs: u32 = 10,
        "min-replicas-max-lag" | "min-slaves-max-lag", COUNT, Mutable, Live;

        /// Whether a replica ignores `maxmemory` and leaves eviction to its primary. With `no`, it skips any
        /// replicated write that fails because its data differs, for example because it has evicted the key.
        replica_ignore_maxmemory: bool = true,
        "replica-ignore-maxmemory" | "slave-ignore-maxmemory", Kind::Bool, Mutable, Live;

        /// In Redis, whether a replica frees its old data in the background before a full resync. Dovetail
        /// always does, regardless of this setting.
        replica_lazy_flush: bool = false,
        "replica-lazy-flush" | "slave-lazy-flush", Kind::Bool, Mutable, Live;

        /// Whether a replica keeps running, rather than exiting, when it cannot write to disk.
        replica_ignore_disk_write_errors: bool = true,
        "replica-ignore-disk-write-errors", Kind::Bool, Mutable, Missing(REPLICAS_CONTINUE);

        /// What a replica does when a command from its primary fails. With `ignore`, it keeps running, stops
        /// before that write, and requests a full resync. If `replica-read-only` or
        /// `replica-ignore-maxmemory` is `no`, it instead skips a write that fails because its data differs.
        /// `panic-on-replicas` shuts the replica down. `panic` does the same, and also refuses to start if any
        /// command in the append-only file fails, even one that another server has written.
        propagation_error_behavior: PropagationError = PropagationError::Ignore,
        "propagation-error-behavior", choice::<PropagationError>(), Mutable, Live;

        /// Which servers must have a write before the client gets a reply: only the primary (async), a
        /// majority of the copies (quorum), or every copy (all). In the quorum and all modes, the shard is
        /// linearizable, and all of its servers must use the same mode. See docs/consistency.md.
        replication_mode: BackendName = "async".into(),
        "replication-mode", Kind::Backend(Selector::AckPolicy), Mutable, Live;

        /// Number of copies of the dataset, including the primary, for the replication modes quorum and
        /// all.
        replication_copies: u32 = 3,
        "replication-copies", int(1, 1000), Mutable, Live;

        /// The servers that elect a primary among themselves, without Sentinel. Give all of them the same
        /// list. It changes these defaults: `replication-mode quorum`, `replication-copies` to the length of
        /// the list, `appendonly yes`, `appendfsync always` and `repl-diskless-sync-delay 0`. See
        /// docs/operations/failover.md.
        quorum_members: MemberList = MemberList::default(),
        "quorum-members", Kind::List { shape: "host:port of each member" }, Mutable, Live;

        /// The name under which clients ask the `quorum-members` for their primary with SENTINEL commands.
        quorum_name: Text = Text::from("mymaster"),
        "quorum-name", Kind::Checked { shape: "letters, digits, - and _", check: check_name }, Mutable, Live;

        /// TCP port on which one of the `quorum-members` identifies itself as a sentinel, for clients that
        /// check this; 0 disables it. The port serves no data. It uses `bind` and the server's users, and
        /// TLS if `tls-replication` is on. See docs/operations/failover-clients.md.
        quorum_discovery_port: u16 = 0,
        "quorum-discovery-port", PORT, StartOnly, Live;

        /// In an election, a member counts as down when it has not answered for this many milliseconds. A
        /// primary that is silent for longer is replaced, so the value must exceed three network round
        /// trips. A member that is only busy gets 30 seconds. A process that has exited is noticed at once.
        quorum_election_timeout_ms: u32 = 500,
        "quorum-election-timeout-ms", int(50, 3_600_000), Mutable, Live;

        /// Length of the primary's read lease in milliseconds, in the replication modes quorum and all; 0
        /// turns leases off. After a majority confirms the primary, it serves reads for this long without
        /// asking again. A failover takes at least as long as the lease. Leases are safe only if the servers'
        /// monotonic clocks run at about the same speed.
        quorum_lease_ms: u32 = 0,
        "quorum-lease-ms", int(0, 60_000), Mutable, Live;

        /// Whether a replica serves possibly stale reads to all clients, in the replication modes quorum and
        /// all. Otherwise, it serves reads only to clients that have sent READONLY.
        quorum_replica_reads: bool = false,
        "quorum-replica-reads", Kind::Bool, Mutable, Live;

        /// Whether a shard that elects its primary replies UNCERTAIN if the outcome of a write is unknown, and
        /// ends blocked commands with an error in a failover. Otherwise, it closes the connection, as a crash
        /// would. Celery and RQ stop on these errors, but a client that retries after a closed connection can
        /// write twice. See docs/retries.md.
        quorum_uncertain_errors: bool = false,
        "quorum-uncertain-errors", Kind::Bool, Mutable, Live;

        /// File in `dir` where the server stores its ID and its vote, in the replication modes quorum and
        /// all. Each server needs its own file. Do not edit it, copy it, or restore it from a backup.
        quorum_config_file: Text = Text::from("quorum.conf"),
        "quorum-config-file", Kind::PlainText, StartOnly, Live;

        /// How long to wait for enough copies to acknowledge a request before returning an error to the
        /// client, in milliseconds. In the replication modes quorum and all, the wait goes on while the
        /// replicas make progress or are known to be busy.
        repl_ack_timeout_ms: u32 = 1000,
        "repl-ack-timeout-ms", int(1, i32::MAX as i64), Mutable, Live;

        /// If a primary with replicas is suspended for more than this many milliseconds, another server may
        /// have been promoted in the meantime. The primary therefore refuses writes for up to one second,
        /// until it hears from a replica or Sentinel. 0 disables the guard. Under async, `auto` means
        /// `cluster-node-timeout` in a cluster, and otherwise 0. It means 0 under quorum and all, which never
        /// acknowledge such writes, and 2000 for a mode from another crate that waits for fewer than a majority
        /// of the copies.
        stall_guard_ms: OrAuto<u32> = OrAuto(None),
        "stall-guard-ms", Kind::OrAuto(&COUNT), Mutable, Live;

        /// Whether a replica receives the snapshot and new writes over two connections at the same time.
        dual_channel_replication_enabled: bool = false,
        "dual-channel-replication-enabled", Kind::Bool, Mutable,
        Ignored("one connection carries both");

        /// Maximum size in bytes of the new writes that a replica buffers while loading a snapshot. With 0,
        /// the replica output buffer limit applies.
        replica_full_sync_buffer_limit: u64 = 0,
        "replica-full-sync-buffer-limit", MEMORY, Mutable,
        Ignored("the primary keeps these writes, in its output buffer or its AOF");

        /// The NATS JetStream or Kafka brokers to replicate through, as a comma-separated list of
        /// `nats://host:port` or `kafka://host:port`. A primary publishes its changes there, and servers with
        /// `replicaof replication-log 0` read them. If you build with Cargo, add `--features jetstream` or
        /// `--features kafka`.
        replication_log: Secret = Secret::default(),
        "replication-log", Kind::Secret, StartOnly, Live;

        /// Name of this dataset in the replication log. Each primary needs its own.
        replication_log_name: Text = Text::from("dovetail"),
        "replication-log-name", Kind::Checked { shape: "letters, digits, - and _", check: check_name },
        StartOnly, Live;

        /// A replication link that receives a snapshot and all later changes. It cannot be combined with `replication-log`.
        /// Programs that embed the server can register such links.
        replication_link: BackendName = BackendName::NONE.into(),
        "replication-link", Kind::Backend(Selector::Link), StartOnly, Live;

        /// Enable this while importing data. The server then stops expiring and evicting keys, and refuses
        /// writes once it reaches `maxmemory`. Clients that have sent CLIENT IMPORT-SOURCE ON can also read
        /// and modify keys whose TTL has passed.
        import_mode: bool = false,
        "import-mode", Kind::Bool, Mutable, Live;
    }
}
