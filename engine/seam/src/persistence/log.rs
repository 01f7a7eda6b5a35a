//! The append-only file (AOF): an optional ability of a persistence backend.

use super::{Backlog, History, HotBackup, PersistError, PersistResult, StoredFile};
use crate::disk::DiskError;
use dovetail_base::{Micros, Now};
use std::fmt;
use std::path::Path;

/// Stores each change to the dataset before its client gets the reply.
///
/// # Contract
///
/// After loading, the engine calls [`begin`](Self::begin). At the end of each iteration of the event loop, it passes the
/// new *records* to [`append`](Self::append), and asks [`advance`](Self::advance) which replies it may send. Records are
/// commands in RESP. An *offset* is a position in the engine's stream of records, in bytes. It is not a position in a file.
///
/// 1. *Order.* The files of [`find_files`] have the records unchanged and in order. Only the end of the last file may be
///    incomplete after a crash.
/// 2. *Durability.* What lies before [`Progress::released`] survives when the process is killed, and what lies before
///    [`Progress::durable_offset`] survives a power failure. Both start at the offset of `begin`. They never decrease, and never
///    pass the last record.
/// 3. *Syncs.* With [`Fsync::Always`], only durable records are released, and [`Progress::delays_reads`] is set. The sync
///    may wait for more records (group commit). With `EverySec`, the first records are synced at once and later ones a second
///    after the last sync. With `No`, the log is synced only for a rewrite and by `close`. [`Progress::next_deadline`]
///    announces each sync that waits for the clock.
/// 4. *Rewrites.* The file of a [`SaveKind::Base`] has all changes from before its `begin_save`. Records keep coming while the
///    engine writes it. `finish_save` replaces the older files by that base file and these later records. They begin with a
///    `SELECT` where they need one, so `begin_save` may start a new file.
/// 5. *No gap.* After each single call to the disk, the stored files give a dataset with at least all released changes.
/// 6. *Live start.* After [`AofStart::Live`], the log sets [`Progress::needs_base`], and the engine starts a rewrite. Until that is
///    finished, the stored files stay as they are, and records are released although they are not durable.
/// 7. *Failures.* A failed write or sync is reported in [`Progress::failure`], and the engine then refuses writes. A failed
///    sync is never repeated, because the system may have dropped the bytes.
///
/// A log for production should keep two more rules, as the built-in ones do:
///
/// - *No waiting.* No call waits for the disk, except those that begin or close the log, and `abort_save` for the removal of a name
///   or for a pending `finish_save`. A job of the disk does whatever may take long, and wakes the event loop at its end. Writes may wait with
///   [`Fsync::Always`], because a job would delay their replies further, and when the disk is so slow that the memory would
///   fill up. A call may also give a job up to a millisecond to end.
/// - *Recovery.* After a failed write, the batch is kept and written again later, before all newer ones. After a failed sync,
///   [`Progress::needs_base`] asks for a new base file. With [`Fsync::Always`], nothing more is released until that is finished.
///
/// # A complete backend
///
/// This is `benches/plugins/src/persistence.rs`. Its `dovetail_bench::seam` and `dovetail_bench::base` are the crates
/// `dovetail_seam` and `dovetail_base`.
///
// Only for rustdoc, so that a change to the plugin does not rebuild the engine.
#[cfg_attr(any(doc, doctest), doc = concat!(
    "```\n",
    include_str!("../../../../benches/plugins/src/persistence.rs"),
    "# mod dovetail_bench { pub(crate) use {dovetail_base as base, dovetail_seam as seam}; }\n",
    "# fn main() {}\n```"
))]
///
/// Register it like any other [`Persistence`](super::Persistence), and test it with
/// `dovetail_conformance::persistence!(mine: ENTRY => snapshots, log);`.
///
/// [`find_files`]: super::Persistence::find_files
/// [`Fsync::Always`]: super::Fsync::Always
/// [`SaveKind::Base`]: super::SaveKind::Base
pub trait AppendLog {
    /// Truncates a stored file to `len` bytes and syncs it. The engine calls it while it loads, if the next record is incomplete.
    ///
    /// # Errors
    /// Those of the disk.
    fn truncate_file(&mut self, file: &StoredFile, len: u64) -> PersistResult<()>;

    /// Starts to store all changes from `offset` on. The engine calls it once. `empty_snapshot` is an RDB file without keys,
    /// for a log that needs a first base file.
    ///
    /// # Errors
    /// When the AOF cannot be opened. The stored files are still usable then.
    fn begin(&mut self, offset: u64, start: AofStart, empty_snapshot: &[u8]) -> PersistResult<()>;

    /// Takes the place of [`Self::begin`] after a full resync. The synced RDB file `snapshot` in the data directory has the present
    /// dataset, and replaces the stored files at once. The log may move or remove it.
    ///
    /// # Errors
    /// When that is not possible. The engine then opens the backend again, for [`AofStart::Live`]. The default always fails.
    fn begin_with_base(&mut self, _offset: u64, _snapshot: &Path) -> PersistResult<()> {
        Err(PersistError::NoPersistence)
    }

    /// Takes the records of an iteration, which end at offset `end`, and writes them: at once, or in the background
    /// while a sync or a save keeps the disk busy.
    fn append(&mut self, now: Now, records: &[u8], end: u64);

    /// Continues pending writes and syncs, and returns the progress. Cheap when there is nothing to do.
    fn advance(&mut self, now: Now) -> Progress;

    /// Writes and syncs everything, and waits for it, before the process ends or another backend takes over. The log stays
    /// usable, because either can be cancelled. It waits for a pending `finish_save`, but a running hot backup fails.
    ///
    /// # Errors
    /// When some changes may be lost.
    fn close(&mut self, now: Now) -> PersistResult<()>;

    /// Says that a snapshot which another backend has begun keeps the disk busy, until this one finishes or aborts it.
    fn note_running_save(&mut self) {}

    /// The log's files for replicas. Without them, a replica can resume only from the backlog in memory.
    fn backlog(&mut self) -> Option<&mut dyn Backlog> {
        None
    }

    /// The log's hot backups. Without them, `HOTBACKUP` replies with an error.
    fn backups(&mut self) -> Option<&mut dyn HotBackup> {
        None
    }

    /// The log's history. Without it, `history-retention` raises an alert.
    fn history(&mut self) -> Option<&mut dyn History> {
        None
    }
}

/// How the AOF starts: after loading the stored files at startup, or switched on while the server runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AofStart {
    /// The dataset was loaded from the stored files. New records are appended at this end of the last file.
    Loaded(AofEnd),
    /// The AOF is switched on at run time, so the stored files lack the present dataset. They stay unchanged until a
    /// new base file is finished.
    Live,
}

/// The end of the last loaded AOF file, where new records are appended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AofEnd {
    /// The length of the file, in bytes.
    pub len: u64,
    /// The checksum in the last checksum line of the file; zero if there is none.
    pub checksum: u64,
    /// Whether the file ends with a checksum line.
    pub ends_with_checksum: bool,
}

/// How much of the AOF is stored. The answer is valid until the next call to the backend.
///
/// The two sizes trigger automatic rewrites, and the fields after them are statistics. A simple log may leave them all at zero.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Clients may get the replies to all writes before this offset.
    pub released: u64,
    /// Everything before this offset survives a power failure.
    pub durable_offset: u64,
    /// Set if replies to reads must also wait for `released`, because a read could reveal a write that is not
    /// durable yet. The engine exempts the reads that it knows to show no such write.
    pub delays_reads: bool,
    /// Why the AOF cannot be written now. The server refuses writes with this reason.
    pub failure: Option<AofFailure>,
    /// The AOF needs a new base file, because a sync has failed or the stored files are unusable.
    pub needs_base: bool,
    /// When to call [`AppendLog::advance`] next, at the latest.
    pub next_deadline: Option<Micros>,
    /// The size of all files of the AOF, in bytes.
    pub size: u64,
    /// The size from which growth is measured: usually `size` after the last rewrite, or that of the base file after a start.
    pub base_size: u64,
    /// Bytes that are not written yet.
    pub buffered: usize,
    /// Memory of the write buffer, in bytes.
    pub buffer_memory: usize,
    /// Syncs that run in the background now.
    pub pending_syncs: u32,
    /// How many times a batch has waited for two seconds or longer to be written.
    pub delayed_fsyncs: u64,
    /// The longest time that a batch has waited to be written.
    pub longest_write_delay: Micros,
    /// The duration of the longest sync that has delayed replies since the last call of `advance`.
    pub slowest_sync: Micros,
}

impl Progress {
    /// The progress while no AOF is open: no reply waits.
    #[must_use]
    pub fn without_aof() -> Self {
        Self {
            released: u64::MAX,
            durable_offset: u64::MAX,
            ..Self::default()
        }
    }
}

/// Why the AOF cannot be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AofFailure {
    /// A write has failed. It will be tried again.
    Write(DiskError),
    /// A sync has failed. The AOF needs a new base file.
    Sync(DiskError),
}

impl AofFailure {
    /// The error of the disk.
    #[must_use]
    pub const fn error(&self) -> &DiskError {
        match self {
            Self::Write(error) | Self::Sync(error) => error,
        }
    }
}

impl fmt::Display for AofFailure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error().fmt(out)
    }
}
