//! Directives for snapshots and the append-only file.

use super::{COUNT, LONG, MEMORY};
use crate::backend::{BackendName, Selector};
use crate::choice::{
    AppendFsync, RdbFormat, RdbVersionCheck, SanitizePayload, SnapshotMethod, choice,
};
use crate::directive::group;
use crate::error::ConfigError;
use crate::history::HistoryRetention;
use crate::lists::SavePoints;
use crate::setting::{Kind, Text};

const fn bare_name(check: fn(&[u8]) -> Result<(), ConfigError>) -> Kind {
    Kind::Checked {
        shape: "name without a directory",
        check,
    }
}

fn check_dbfilename(name: &[u8]) -> Result<(), ConfigError> {
    no_slash(name, "dbfilename can't be a path, just a filename")
}

fn check_appendfilename(name: &[u8]) -> Result<(), ConfigError> {
    ConfigError::unless(!name.is_empty(), "appendfilename can't be empty")?;
    no_slash(name, "appendfilename can't be a path, just a filename")
}

fn check_appenddirname(name: &[u8]) -> Result<(), ConfigError> {
    ConfigError::unless(!name.is_empty(), "appenddirname can't be empty")?;
    no_slash(name, "appenddirname can't be a path, just a dirname")
}

fn no_slash(name: &[u8], refusal: &'static str) -> Result<(), ConfigError> {
    ConfigError::unless(!name.contains(&b'/'), refusal)
}

const KEEPS_SYNC_FILES: &str = "Dovetail does not delete the snapshots that it writes for replication, so data would \
    stay on disk. Remove this setting. With repl-diskless-sync yes, a primary uses temporary files at most.";

group! {
    /// Snapshots and the append-only file.
    Persistence at persistence {
        /// When to save a snapshot automatically. For example, `save 300 100` saves after 300 seconds if
        /// there have been at least 100 changes. You can give several pairs, on one line or on separate
        /// lines. One `save` line replaces all three defaults, so repeat those that you want to keep.
        /// `save ""` disables automatic snapshots.
        save: SavePoints = SavePoints::standard(),
        "save", Kind::List { shape: "pairs of seconds and changes" }, Mutable, Live;

        /// How the server writes snapshots in the background. `fork` uses a child process with a
        /// copy-on-write view of memory. `slices` writes from the server process, in short time slices
        /// between requests. Slices need little memory and work where forking is not allowed, but they take
        /// CPU time away from clients, and a write copies its whole value. `auto` forks if the data have large
        /// values or memory is tight. Otherwise it uses slices above 512 MB (128 MB with one CPU). It also does
        /// with tiering once half of `maxmemory` is in use, and if the pause could depose an elected primary. A
        /// save that is about to exhaust the memory begins again, under `auto` with the other method.
        /// The setting also applies to full resyncs, and to AOF rewrites with
        /// `aof-use-rdb-preamble yes`.
        snapshot_method: SnapshotMethod = SnapshotMethod::Auto,
        "snapshot-method", choice::<SnapshotMethod>(), Mutable, Live;

        /// Name of the snapshot file, which is stored in `dir`.
        dbfilename: Text = Text::from("dump.rdb"),
        "dbfilename", bare_name(check_dbfilename), Protected, Live;

        /// The format of snapshots and DUMP payloads: redis7 for Redis 7.0 and Valkey 7.2, redis8 for
        /// Redis 7.4 to 8.6, redis88 for Redis 8.8, or valkey9 for Valkey 9. `auto` writes Valkey's format
        /// after loading a snapshot in that format. After loading one of Redis 8.6 or later, it writes that
        /// server's format if streams have idempotent IDs. Otherwise it writes that of Redis 7.0.
        /// redis88 always preserves the idempotent IDs and released entries of streams for Redis, and it also
        /// applies to Redis replicas. redis7 and redis8 write listpacks in the form of servers before Redis 8.8,
        /// and `auto` does so after loading that form.
        /// If the data includes arrays, or TTLs on hash fields or set members, that this format cannot store,
        /// the server uses the oldest Redis format that can and logs the change. To convert files for other
        /// servers, use `dovetail-check --convert`.
        rdb_format: RdbFormat = RdbFormat::Auto,
        "rdb-format", choice::<RdbFormat>(), Mutable, Live;

        /// Whether snapshots, full resyncs and AOF rewrites include module data that is not stored in keys:
        /// search index definitions, and anything that `INFO modules` lists as `carried`. Redis and Valkey
        /// can load such a snapshot only if they have the modules. With `no`, indexes are lost on a restart
        /// or full resync.
        rdb_save_module_data: bool = true,
        "rdb-save-module-data", Kind::Bool, Mutable, Live;

        /// Whether to compress strings in snapshots and DUMP payloads. In a configuration file, Valkey's
        /// `lzf`, `lz4` and `zstd` mean `yes`.
        rdbcompression: bool = true,
        "rdbcompression", Kind::Bool, Mutable, Live;

        /// Whether to write a checksum at the end of each snapshot and verify it on load. The replication
        /// modes `quorum` and `all` require it.
        rdbchecksum: bool = true,
        "rdbchecksum", Kind::Bool, StartOnly, Live;

        /// Whether to delete snapshot files created only for replication once they have been used.
        rdb_del_sync_files: bool = false,
        "rdb-del-sync-files", Kind::Bool, Mutable, Missing(KEEPS_SYNC_FILES);

        /// Whether the server flushes a snapshot to disk incrementally while writing it, so that the fsync at
        /// the end is short.
        rdb_save_incremental_fsync: bool = true,
        "rdb-save-incremental-fsync", Kind::Bool, Mutable, Live;

        /// Whether to reject snapshots and RESTORE payloads with a newer RDB version (strict) or try to read
        /// them anyway (relaxed).
        rdb_version_check: RdbVersionCheck = RdbVersionCheck::Strict,
        "rdb-version-check", choice::<RdbVersionCheck>(), Mutable, Live;

        /// Whether the server refuses writes after an automatic snapshot has failed.
        stop_writes_on_bgsave_error: bool = true,
        "stop-writes-on-bgsave-error", Kind::Bool, Mutable, Live;

        /// In Redis, whether RESTORE fully validates its payload. Dovetail always does, regardless of this
        /// setting.
        sanitize_dump_payload: SanitizePayload = SanitizePayload::No,
        "sanitize-dump-payload", choice::<SanitizePayload>(), Mutable, Live;

        /// Whether the server writes every change to the append-only file (AOF). If none of `appendonly`, `save`
        /// and `persistence-backend` is given, it does, unless `maxmemory-policy` begins with `allkeys-`.
        appendonly: bool = false,
        "appendonly", Kind::Bool, Mutable(PersistenceBackend), Live;

        /// The persistence backend. `auto` means `rdb` with `appendonly no`, and otherwise `hybrid` or `aof`,
        /// depending on `aof-use-rdb-preamble`. Any other value sets those two directives to match.
        /// `checkpoint` is for tiering: the AOF's base file refers to the cold values in `tiered-dir`, so
        /// they are stored only once and are not read at startup. A copy of the AOF alone is then not a
        /// backup. When CONFIG SET switches between AOF backends, the server writes to both until the new one
        /// is complete.
        backend: BackendName = BackendName::AUTO.into(),
        "persistence-backend", Kind::Backend(Selector::Persistence), Mutable(Storage, PersistenceBackend), Live;

        /// How files reach the disk. `system` uses the page cache and `fdatasync`, as Redis does. `direct` needs
        /// Linux with `io_uring`, and ext4 or XFS. It changes only the AOF under `appendfsync always`: it zeroes space
        /// ahead and overwrites it with direct I/O, which takes less CPU time and writes far fewer bytes.
        /// After a crash, Redis loads that AOF only after `dovetail-check --fix`.
        disk: BackendName = "system".into(),
        "disk", Kind::Backend(Selector::Disk), StartOnly, Live;

        /// Base name for the files that make up the AOF.
        appendfilename: Text = Text::from("appendonly.aof"),
        "appendfilename", bare_name(check_appendfilename), StartOnly, Live;

        /// Subdirectory of `dir` that holds the AOF files. Unless it is given, a server with the default AOF and
        /// another `dbfilename` uses `DBFILENAME.appendonlydir`, and so does a server that finds the AOF of another.
        appenddirname: Text = Text::from("appendonlydir"),
        "appenddirname", bare_name(check_appenddirname), StartOnly, Live;

        /// Directory in which HOTBACKUP creates its backups; a relative path is resolved against `dir`. Files on the same file
        /// system are linked, and all others are copied. With tiering, choose the file system of `tiered-dir`.
        hotbackup_dir: Text = Text::from("backups"),
        "hotbackup-dir", Kind::PlainText, StartOnly, Live;

        /// How much history to keep, so that `dovetail-check --restore` can bring back the dataset of any second: an age in
        /// s, m, h or d, and the most disk space with its unit, such as `7d 20gb`. It needs `appendonly yes`. With `off`, the server
        /// neither adds nor removes files. CONFIG SET can lower a limit or set `off` only if `enable-protected-configs` allows it.
        history_retention: HistoryRetention = HistoryRetention(None),
        "history-retention", Kind::List { shape: "an age and a size, or off" }, Mutable, Live;

        /// Directory of the history; a relative path is resolved against `dir`. Each server needs its own. Complete files on the
        /// same file system are linked, and all others are copied. With tiering, choose the file system of `tiered-dir`.
        history_dir: Text = Text::from("history"),
        "history-dir", Kind::PlainText, StartOnly, Live;

        /// When to fsync the append-only file: once per second (everysec), before any reply confirms or
        /// shows a change (always), or never, leaving it to the operating system (no).
        appendfsync: AppendFsync = AppendFsync::EverySec,
        "appendfsync", choice::<AppendFsync>(), Mutable, Live;

        /// Whether to skip fsyncs of the append-only file while a child process is saving a snapshot or
        /// rewriting the AOF.
        no_appendfsync_on_rewrite: bool = false,
        "no-appendfsync-on-rewrite", Kind::Bool, Mutable, Live;

        /// The server rewrites the append-only file when it has grown by this percentage since the last
        /// rewrite; 0 turns automatic rewrites off.
        auto_aof_rewrite_percentage: u32 = 100,
        "auto-aof-rewrite-percentage", COUNT, Mutable, Live;

        /// The append-only file must be at least this large before the server rewrites it automatically.
        auto_aof_rewrite_min_size: u64 = 64 << 20,
        "auto-aof-rewrite-min-size", MEMORY, Mutable, Live;

        /// What to do at startup if the append-only file ends with an incomplete record. With `yes`, the
        /// server moves the record into a file of its own. With `no`, it refuses to start.
        aof_load_truncated: bool = true,
        "aof-load-truncated", Kind::Bool, Mutable, Live;

        /// Maximum number of bytes that the server can discard from a damaged append-only file at startup,
        /// counted from the first malformed record to the end. It never discards data that fails a checksum,
        /// and it discards nothing in the replication modes quorum and all.
        aof_load_corrupt_tail_max_size: u64 = 0,
        "aof-load-corrupt-tail-max-size", LONG, Mutable, Live;

        /// Whether a rewritten append-only file begins with an RDB preamble, which loads faster than commands.
        aof_use_rdb_preamble: bool = true,
        "aof-use-rdb-preamble", Kind::Bool, Mutable, Live;

        /// Whether the append-only file contains timestamps, so that `dovetail-check` can restore the
        /// dataset as of a given time (point-in-time recovery). With `history-retention`, it always does.
        aof_timestamp_enabled: bool = true,
        "aof-timestamp-enabled", Kind::Bool, Mutable, Live;

        /// Whether to write a checksum after each batch of records in the append-only file. Dovetail verifies
        /// these checksums on load, while Redis and Valkey ignore them. The replication modes `quorum` and
        /// `all` enable them automatically.
        aof_checksum: bool = true,
        "aof-checksum", Kind::Bool, Mutable, Live;

        /// Whether the server flushes an AOF rewrite to disk incrementally, so that the fsync
        /// at the end is short.
        aof_rewrite_incremental_fsync: bool = true,
        "aof-rewrite-incremental-fsync", Kind::Bool, Mutable, Live;

        /// Whether to keep old AOF files after a rewrite has replaced them.
        aof_disable_auto_gc: bool = false,
        "aof-disable-auto-gc", Kind::Bool, Mutable, Live;
    }
}
