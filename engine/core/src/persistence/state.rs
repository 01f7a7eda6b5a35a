//! The state of persistence: the running save, the next automatic save, and which commands persistence refuses.
//!
//! Shape: [`PersistenceState`] holds the configured [`dovetail_seam::persistence`] backend and at most one
//! running save. A hook (`aof`) passes it the changes of each iteration and asks which replies may be sent.
//! Commands start saves and check their results. `backend`, `schedule`, `load`, `checkpoint` and `erasure` each keep
//! their part of the state private.
//! Not here: loading (`load`), file formats (`dovetail_dataset::rdb`, `dovetail_aof`), file names and the order
//! of file operations (the backend).

use super::backend::BackendState;
use super::backup::PendingBackup;
use super::checkpoint::CheckpointState;
use super::copies::Copies;
use super::erasure::ErasureState;
use super::forkless::{Route, Slices};
use super::give_way::{Cancellations, Standing};
use super::history::HistoryState;
use super::load::LoadState;
use super::replay_cost::ReplayCost;
use super::schedule::SaveSchedule;
use super::set_aside::SetAsideState;
use super::store::Store;
use super::text_file::with_file;
use super::transfer_file::{CancelledFiles, TransferFile};
use super::{aof_position, backend};
use crate::replication::StreamPosition;
use dovetail_base::{Micros, Now};
use dovetail_config::{AppendFsync, Config};
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::keyspace::cold::ColdSnapshot;
use dovetail_dataset::rdb::{self, VerifyChecksum};
use dovetail_seam::counters::Counters;
use dovetail_seam::disk::{DiskError, Open};
use dovetail_seam::error::{ErrorKind, SeamError};
use dovetail_seam::host::ChildProgress;
use dovetail_seam::log_event::{self, LogEvent};
use dovetail_seam::persistence::{
    AofFailure, AofStart, FileRole, Fsync, PersistResult, PersistenceEntry, Progress, Save,
    SaveKind, Settings, SharedDisk, StoredFile, StoredFiles,
};
use std::path::PathBuf;
use std::rc::Rc;

/// How long the reply to a write waits for an append-only file that cannot be written. Long enough for a brief disk
/// problem to pass, and short enough that clients do not time out.
const UNLOGGED_REPLY_DELAY: Micros = Micros::from_secs(1);
/// With incremental fsync, a snapshot or base file is synced each time this many bytes were written.
pub(super) const SYNC_BYTES: u64 = 4 << 20;
/// How many bytes of changes may wait for the disk, if there is enough memory.
const AOF_BUFFER_BYTES: u64 = 256 << 20;

/// The commands that persistence refuses at the moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PersistenceRestriction {
    /// No command is refused.
    #[default]
    None,
    /// Commands that write are refused, because their changes could not be stored.
    ReadOnly,
    /// Commands that use the dataset are refused while it is being loaded.
    Loading,
    /// A new dataset is loading while the old one is served: commands whose effect it would overwrite are refused.
    AsyncLoading,
}

/// Whether the append-only file can be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AofHealth {
    Working,
    /// Replies to writes still wait for it.
    FailingSince(Micros),
    /// It has failed for [`UNLOGGED_REPLY_DELAY`]. Clients whose writes are not in the file get an error.
    GivenUp,
}

/// The results of all saves of one kind, for INFO and for retries.
#[derive(Clone, Debug, Default)]
pub(crate) struct SaveHistory {
    /// When the last successful save ended, in unix seconds.
    pub(super) last_good_unix_secs: u64,
    /// When the last save began.
    pub(super) last_try: Option<Micros>,
    /// The error of the last save. `None` if it succeeded.
    pub(super) failure: Option<SeamError>,
    /// Duration of the last save in seconds.
    pub(super) last_secs: Option<u64>,
    /// Number of successful saves.
    pub(super) count: u64,
    /// Number of failed saves since the last successful one.
    pub(super) failures_in_a_row: u32,
    /// Memory that copy-on-write took during the last save, in bytes.
    pub(super) cow_bytes: u64,
    /// The memory in use when the last successful save ended, in bytes. 0 if there has been none.
    pub(super) used_memory: u64,
}

impl SaveHistory {
    fn check(&self) {
        assert_eq!(
            self.failure.is_some(),
            self.failures_in_a_row > 0,
            "whether the last save failed, by its error and by the count of failures"
        );
        assert!(
            self.failure.is_none() || self.last_try.is_some(),
            "the failed save would be tried again at once, because its time is not known"
        );
    }

    /// The error of the last save. `None` if it succeeded.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.as_ref().map(SeamError::message)
    }

    /// When the last successful save ended, in unix seconds.
    pub(crate) const fn last_good_unix_secs(&self) -> u64 {
        self.last_good_unix_secs
    }
}

/// The writer of a save in the background.
#[derive(Debug)]
pub(super) enum SavedBy {
    /// The child process with this id.
    Child(u32),
    /// The event loop.
    Slices(Box<Slices>),
}

/// A save in the background.
#[derive(Debug)]
pub(crate) struct RunningSave {
    /// The file that is written for the backend. `None` for a snapshot that only replicas get.
    pub(super) save: Option<Save>,
    pub(super) by: SavedBy,
    /// The file through which such a snapshot may go, if any.
    pub(super) transfer_file: Option<TransferFile>,
    /// When the save began.
    pub(super) since: Micros,
    /// The dataset's change counter when the save began.
    pub(super) changes: u64,
    /// The number of keys when the save began.
    pub(super) keys: u64,
    /// The last known progress.
    pub(super) facts: ChildProgress,
    pub(super) standing: Standing,
    /// When all data had been written; `None` until then. The save then only waits for its file to be put in place.
    pub(super) written_at: Option<Micros>,
    /// Keeps the cold values in their store until the save has ended.
    pub(super) _cold: Option<Rc<ColdSnapshot>>,
}

impl RunningSave {
    /// The purpose of the save. A snapshot for replicas counts as a snapshot.
    #[must_use]
    pub(crate) fn purpose(&self) -> SaveKind {
        let save = self.save.as_ref();
        save.map_or(SaveKind::Snapshot, |save| save.purpose)
    }

    /// The file from which replicas read this snapshot as it grows. `None` if they take it from memory.
    pub(crate) fn transfer_file(&self) -> Option<&Save> {
        let is_in_memory =
            matches!(&self.by, SavedBy::Slices(slices) if slices.route == Route::Memory);
        let file = self.transfer_file.as_ref().filter(|_| !is_in_memory);
        file.map(TransferFile::save)
    }

    /// Whether only replicas get the snapshot, and the backend does not store it.
    #[must_use]
    pub(crate) const fn is_for_replicas(&self) -> bool {
        self.save.is_none()
    }

    /// Whether the event loop writes the save itself, in slices.
    #[must_use]
    pub(crate) const fn is_in_slices(&self) -> bool {
        matches!(self.by, SavedBy::Slices(_))
    }
}

/// Progress of loading, for INFO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LoadProgress {
    /// When loading began, in unix seconds.
    pub(super) since_unix_secs: u64,
    /// When loading began, on the monotonic clock.
    pub(super) since: Micros,
    /// Size of all files in bytes.
    pub(super) total: u64,
    /// Bytes loaded so far.
    pub(super) loaded: u64,
}

impl LoadProgress {
    /// Bytes loaded so far.
    pub(crate) const fn loaded(&self) -> u64 {
        self.loaded
    }

    /// Size of all files in bytes.
    pub(crate) const fn total(&self) -> u64 {
        self.total
    }
}

/// The state of persistence.
#[derive(Debug)]
pub(crate) struct PersistenceState {
    pub(super) backends: &'static [PersistenceEntry],
    pub(super) disk: SharedDisk,
    pub(super) pid: u32,
    pub(super) store: Store,
    pub(super) backend: BackendState,
    pub(super) progress: Progress,
    restriction: PersistenceRestriction,
    aof_health: AofHealth,
    /// Whether this process was forked for SCRIPT DEBUG; see [`Self::become_debug_child`].
    pub(super) is_debug_child: bool,
    pub(super) running: Option<RunningSave>,
    pub(super) cancelled_files: CancelledFiles,
    pub(super) schedule: SaveSchedule,
    pub(super) erasure: ErasureState,
    /// Results of snapshots.
    pub(super) snapshots: SaveHistory,
    /// Results of rewrites of the append-only file.
    pub(super) rewrites: SaveHistory,
    pub(super) load: LoadState,
    /// How long the last fork blocked the process, in microseconds.
    pub(super) last_fork_us: u64,
    /// Number of forks since the start or CONFIG RESETSTAT.
    pub(super) forks: u64,
    pub(super) cancellations: Cancellations,
    /// For how long saves have held back writes, since the start.
    pub(super) writes_held_for: Micros,
    /// Number of background saves that have begun. It also serves as the id of the latest one.
    pub(super) saves_begun: u64,
    /// The RDB format of the last snapshot, so that the server's log reports a format only once.
    pub(super) reported_format: Option<rdb::Format>,
    /// Whether the server's log has said that the form of listpacks matters.
    pub(super) has_reported_listpack_form: bool,
    /// Whether the log has said that Redis cannot read the idempotent ids in the snapshots.
    pub(super) has_reported_idempotent_ids: bool,
    /// Whether the checksums of snapshots and of RESTORE payloads are verified.
    pub(super) verify_checksums: VerifyChecksum,
    /// How long to sleep before changes are written to the append-only file: DEBUG AOF-FLUSH-SLEEP.
    pub(super) flush_delay_us: u64,
    /// The longest fsync of the append-only file that has delayed replies, since the latency monitor last read this
    /// value.
    pub(super) slowest_sync: Micros,
    /// Set by a shutdown that has closed a complete AOF: the counters of changes and of keys, and the replication offset.
    pub(super) aof_closed_at: Option<[u64; 3]>,
    pub(super) checkpoint: CheckpointState,
    pub(super) copies: Copies,
    pub(super) replay_cost: ReplayCost,
    pub(super) backup: Option<PendingBackup>,
    pub(super) set_aside: SetAsideState,
    pub(super) history: Option<HistoryState>,
    /// The unix second of the last flush that has removed keys.
    pub(super) flushed_at: Option<u64>,
    /// Set while the AOF goes on with another dataset than the one in memory, which lasts until the next rewrite.
    pub(super) aof_mismatch: Option<AofMismatch>,
    pub(super) missing_base: Option<MissingBase>,
}

/// A full resync has replaced the dataset, and the AOF gets the new one only with the next rewrite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MissingBase {
    /// The server is a replica, so its primary has the data too.
    OnReplica,
    /// The server has become a primary at this offset. Replies to later writes wait, unless the rewrite fails.
    AwaitedFrom(u64),
}

/// Why the AOF has another dataset than the one in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AofMismatch {
    /// A full resync has failed halfway. The AOF may have the last copy of the old data.
    FailedResync,
    /// The dataset in memory is the valid one, but no new AOF could begin. The old one needs a new base file.
    Outdated,
}

impl PersistenceState {
    /// Creates the persistence state, with the backend that `config` selects from the list `backends`. Makes
    /// `appendonly` and `aof-use-rdb-preamble` agree with `persistence-backend`.
    ///
    /// # Errors
    /// When `appendonly yes` asks for an AOF that the backend does not keep.
    pub(crate) fn new(
        backends: &'static [PersistenceEntry],
        disk: SharedDisk,
        config: &mut Config,
        pid: u32,
    ) -> Result<Self, String> {
        // `appendonly no` may be there only because it is the default.
        let wants_aof = config.persistence.appendonly;
        let is_given = |directive: &str| wants_aof && directive == "appendonly";
        backend::follow_backend(backends, &disk, config, &is_given).map_err(|(_, why)| why)?;

        let store = Store::open(backend::selected(backends, config), &disk, config, pid);
        Ok(Self {
            backends,
            disk,
            pid,
            store,
            backend: BackendState::new(config),
            progress: Progress::without_aof(),
            restriction: PersistenceRestriction::None,
            aof_health: AofHealth::Working,
            is_debug_child: false,
            running: None,
            cancelled_files: CancelledFiles::default(),
            schedule: SaveSchedule::default(),
            erasure: ErasureState::default(),
            snapshots: SaveHistory::default(),
            rewrites: SaveHistory::default(),
            load: LoadState::default(),
            last_fork_us: 0,
            forks: 0,
            cancellations: Cancellations::default(),
            writes_held_for: Micros(0),
            saves_begun: 0,
            reported_format: None,
            has_reported_listpack_form: false,
            has_reported_idempotent_ids: false,
            verify_checksums: VerifyChecksum::Yes,
            flush_delay_us: 0,
            slowest_sync: Micros(0),
            aof_closed_at: None,
            checkpoint: CheckpointState::default(),
            copies: Copies::default(),
            replay_cost: ReplayCost::default(),
            backup: None,
            set_aside: SetAsideState::default(),
            history: None,
            flushed_at: None,
            aof_mismatch: None,
            missing_base: None,
        })
    }

    /// Collects the counters of the backend.
    pub(crate) fn report_counters(&self, counters: &mut Counters) {
        self.store.report_counters(counters);
    }

    /// The name of the backend.
    #[must_use]
    pub(crate) fn name(&self) -> &'static str {
        self.store.name()
    }

    /// Whether there is an append-only file, so that the changes of each iteration must be passed to
    /// [`Self::append`].
    #[must_use]
    #[inline]
    pub(crate) fn keeps_aof(&self) -> bool {
        self.store.keeps_aof()
    }

    /// Whether an append-only file is open, so that replies to writes may have to wait for it.
    #[must_use]
    #[inline]
    pub(crate) const fn has_aof(&self) -> bool {
        self.progress.released != u64::MAX
    }

    /// Whether writing the append-only file has failed for so long that replies no longer wait for it. Clients whose
    /// writes are not in the file get [`Self::error_for_unlogged_writes`] instead of `OK`.
    #[must_use]
    pub(crate) const fn has_aof_given_up(&self) -> bool {
        matches!(self.aof_health, AofHealth::GivenUp)
    }

    /// The error line for writes that were executed but cannot be written to the append-only file, once it has
    /// failed for a while.
    #[must_use]
    pub(crate) fn error_for_unlogged_writes(&self) -> Option<String> {
        debug_assert!(
            !self.has_aof_given_up() || self.progress.failure.is_some(),
            "the error would blame snapshots for a failure of the log"
        );
        let reason = self.has_aof_given_up().then(|| self.restriction_error())?;
        Some(format!(
            "-{reason}. This change is in memory, but not in the AOF yet: it is lost if the server ends \
             before the AOF can be written again\r\n"
        ))
    }

    /// The disk, for reading stored files.
    #[must_use]
    pub(crate) fn disk(&self) -> SharedDisk {
        self.disk.clone()
    }

    /// How much of the append-only file is written and synced.
    #[must_use]
    pub(crate) const fn progress(&self) -> &Progress {
        &self.progress
    }

    /// The background save that is running, if any.
    #[must_use]
    pub(crate) const fn running_save(&self) -> Option<&RunningSave> {
        self.running.as_ref()
    }

    /// Whether a snapshot is being written in the background.
    #[must_use]
    pub(super) fn is_saving_snapshot(&self) -> bool {
        self.running_save()
            .is_some_and(|running| running.purpose() == SaveKind::Snapshot)
    }

    /// Whether the append-only file is being rewritten.
    #[must_use]
    pub(crate) fn is_rewriting(&self) -> bool {
        self.running.is_some() && !self.is_saving_snapshot()
    }

    /// Whether a save has written its file, and only waits for the backend to install it.
    #[must_use]
    pub(crate) fn is_installing_save(&self) -> bool {
        self.running_save()
            .is_some_and(|running| running.written_at.is_some())
    }

    /// Whether a restart would find the changes up to `offset` in the AOF.
    #[must_use]
    pub(crate) fn is_in_aof(&self, offset: u64) -> bool {
        self.has_complete_aof() && self.progress().durable_offset >= offset
    }

    /// Whether a restart would load this dataset from the AOF. Otherwise its durable offset promises nothing.
    #[must_use]
    pub(crate) fn has_complete_aof(&self) -> bool {
        let has_base = if self.backend.is_in_transition() {
            self.backend.writes_old_aof()
        } else {
            !self.progress().needs_base
        };
        self.keeps_aof() && has_base && self.aof_mismatch.is_none()
    }

    /// Whether the changes go on in an AOF that begins with the dataset from before a full resync.
    #[must_use]
    pub(crate) fn has_outdated_aof(&self) -> bool {
        self.aof_mismatch == Some(AofMismatch::Outdated) && self.keeps_aof()
    }

    /// The commands that persistence refuses now, because of a disk error or because the dataset is loading.
    #[must_use]
    #[inline]
    pub(crate) const fn restriction(&self) -> PersistenceRestriction {
        self.restriction
    }

    /// The stored files to load.
    ///
    /// # Errors
    /// When the files are damaged or incomplete, or cannot be read.
    pub(super) fn stored(&mut self) -> PersistResult<StoredFiles> {
        self.store.find_files()
    }

    /// The files that make up the AOF, for DEBUG LOADAOF. Finds them even if `appendonly` is off.
    ///
    /// # Errors
    /// As [`Self::stored`].
    pub(super) fn stored_aof(&mut self, config: &Config) -> PersistResult<StoredFiles> {
        if self.keeps_aof() {
            return self.store.find_files();
        }
        self.open_built_in_aof(config).find_files()
    }

    /// The backend that owns the files of the AOF while `appendonly` is off.
    fn open_built_in_aof(&self, config: &Config) -> Store {
        let entry = backend::built_in_aof(self.backends, config);
        Store::open(entry, &self.disk, config, self.pid)
    }

    /// The snapshot file, as the only file to load.
    ///
    /// # Errors
    /// When the file does not exist or cannot be opened.
    pub(super) fn snapshot_part(&mut self, config: &Config) -> Result<Vec<StoredFile>, String> {
        let path = folder(config).join(config.persistence.dbfilename.to_text());
        let len = with_file(
            &mut *self.disk.borrow_mut(),
            &path,
            Open::Read,
            |disk, file| disk.len(file),
        );
        let len = len.map_err(|error| error.to_string())?;
        Ok(vec![snapshot_file(path, len)])
    }

    /// Whether [`Self::cut`] changes the file.
    pub(super) fn can_cut(&mut self, config: &Config) -> bool {
        self.keeps_aof() || self.open_built_in_aof(config).keeps_aof()
    }

    /// Truncates a damaged file of the AOF to `len` bytes. An engine that has no backend with a log leaves the file as it is.
    ///
    /// # Errors
    /// Those of the disk.
    pub(crate) fn cut(
        &mut self,
        part: &StoredFile,
        len: u64,
        config: &Config,
    ) -> PersistResult<()> {
        if let Some(log) = self.store.log() {
            return log.truncate_file(part, len);
        }
        let mut owner = self.open_built_in_aof(config);
        owner
            .log()
            .map_or(Ok(()), |log| log.truncate_file(part, len))
    }

    /// Starts persistence after loading. `offset` is the current offset of the propagated changes, and
    /// `changes` the change counter: what was loaded counts as saved.
    ///
    /// # Errors
    /// When the files cannot be created or opened.
    pub(crate) fn begin(
        &mut self,
        now: Now,
        offset: u64,
        begin: AofStart,
        keyspace: &Keyspace,
        config: &Config,
    ) -> PersistResult<()> {
        debug_assert!(
            !self.is_loading(),
            "the log would begin before the dataset is complete"
        );
        self.store
            .begin(now, offset, begin, keyspace.seed_to_store(config))?;
        self.backend.on_loaded();
        self.mark_saved(keyspace.change_count());
        self.snapshots.last_good_unix_secs = now.unix_secs();
        self.update_progress(now);
        Ok(())
    }

    /// Appends the changes of an iteration, which end at offset `end`.
    pub(crate) fn append(&mut self, now: Now, records: &[u8], end: u64) {
        self.store.append(now, records, end);
        if let Some(old) = self.old_backend() {
            old.append(now, records, end);
        }
    }

    /// Continues to write and sync the append-only file. Returns a line for the server's log when writing starts to
    /// fail or recovers.
    pub(crate) fn advance(&mut self, now: Now, config: &Config) -> Option<(LogEvent, String)> {
        let before = self.update_progress(now);
        debug_assert!(
            self.progress.released >= before.released,
            "replies up to offset {} were sent, but only {} is stored",
            before.released,
            self.progress.released
        );
        let before = before.failure;
        self.update_restriction(config);
        if before.is_none() && self.progress.failure.is_none() {
            return None;
        }
        self.describe_trouble(before.as_ref())
    }

    /// Lets the append-only file write and sync, stores its progress, and tracks since when writes fail. Returns the
    /// old progress.
    pub(super) fn update_progress(&mut self, now: Now) -> Progress {
        let mut next = self.store.advance(now);
        if self.backend.is_in_transition() {
            self.advance_transition(now, &mut next);
        }
        next.needs_base |= self.has_outdated_aof();
        // After repeated failures, the next attempt is minutes away, and no reply can wait for that.
        if !next.needs_base || self.delay_after_failures().is_some() {
            self.missing_base = None;
        } else if let Some(MissingBase::AwaitedFrom(offset)) = self.missing_base {
            next.released = next.released.min(offset);
        }

        let has_waited = |since| now.monotonic.minus(since) >= UNLOGGED_REPLY_DELAY;
        self.aof_health = match self.aof_health {
            _ if next.failure.is_none() => AofHealth::Working,
            AofHealth::Working => AofHealth::FailingSince(now.monotonic),
            AofHealth::FailingSince(since) if has_waited(since) => AofHealth::GivenUp,
            AofHealth::FailingSince(_) | AofHealth::GivenUp => self.aof_health,
        };
        self.slowest_sync = self.slowest_sync.max(next.slowest_sync);
        std::mem::replace(&mut self.progress, next)
    }

    /// The log line for a change in the AOF's failure since `before`. `None` if nothing has
    /// changed.
    #[cold]
    fn describe_trouble(&self, before: Option<&AofFailure>) -> Option<(LogEvent, String)> {
        match &self.progress.failure {
            now if now.as_ref() == before => None,
            Some(AofFailure::Write(error)) => {
                let line = format!("Error writing to the AOF file: {error}");
                Some((log_event::AOF_WRITE_FAILED, line))
            }
            Some(AofFailure::Sync(error)) => {
                let line = format!(
                    "Error syncing the AOF file: {error}. Its data may not survive a power failure, so the \
                     AOF is rewritten to a new file"
                );
                Some((log_event::AOF_SYNC_FAILED, line))
            }
            None => {
                let line = "AOF write error looks solved. The server can write again.".to_owned();
                Some((log_event::AOF_RECOVERED, line))
            }
        }
    }

    pub(super) fn update_restriction(&mut self, config: &Config) {
        self.restriction = if self.is_loading() {
            PersistenceRestriction::Loading
        } else if self.is_async_loading() {
            PersistenceRestriction::AsyncLoading
        } else if self.progress.failure.is_some() || self.refuses_for_snapshot(config) {
            PersistenceRestriction::ReadOnly
        } else {
            PersistenceRestriction::None
        };
    }

    pub(super) fn refuses_for_snapshot(&self, config: &Config) -> bool {
        config.persistence.stop_writes_on_bgsave_error
            && !self.save_points(config).is_empty()
            && self.snapshots.failure.is_some()
    }

    /// Whether keys may be deleted in spite of [`PersistenceRestriction::ReadOnly`]. They may if writes are refused only
    /// because the last snapshot could not read a cold value: no snapshot succeeds until the key of that value is deleted.
    #[must_use]
    pub(crate) fn allows_deletions(&self) -> bool {
        let failure = self.snapshots.failure.as_ref();
        self.progress.failure.is_none()
            && failure.is_some_and(|error| error.kind() == ErrorKind::UnreadableValue)
    }

    /// The MISCONF error for writes that are refused because the append-only file or the last snapshot has failed.
    #[must_use]
    pub(crate) fn restriction_error(&self) -> String {
        let text = |error: &DiskError, more: &str| {
            let reason = error.cause.reason();
            let op = error.cause.op;
            let path = error.path.display();
            format!("MISCONF Errors writing to the AOF file: {reason} ({op} of {path}{more})")
        };
        match &self.progress.failure {
            Some(AofFailure::Write(error)) => text(error, ""),
            Some(AofFailure::Sync(error)) => text(error, "; the AOF is being rewritten"),
            None => format!(
                "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to \
                 disk. Commands that may modify the data set are disabled, because this instance is configured \
                 to report errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error \
                 option). Please check the Redis logs for details about the RDB error: {}",
                self.snapshots.failure().unwrap_or("unknown")
            ),
        }
    }

    /// Decides whether replies must wait for the append-only file. `end` is the offset of the last change
    /// that they can show, and `last_write` the end of the connection's own last change. Returns the offset
    /// to wait for, or `None` if the replies may be sent now.
    #[must_use]
    #[inline]
    pub(crate) fn delays_until(&self, end: u64, last_write: u64) -> Option<u64> {
        let progress = &self.progress;
        let until = if progress.delays_reads && progress.failure.is_none() {
            end
        } else {
            last_write
        };
        (until > progress.released).then_some(until)
    }

    /// Asserts that the offsets reported as stored do not exceed `end`, the end of the propagated changes.
    ///
    /// # Panics
    /// When replies could be sent although their changes are not stored.
    pub(crate) fn check(&self, end: u64) {
        let progress = &self.progress;
        if self.keeps_aof() && !self.is_loading() {
            assert!(
                progress.released <= end,
                "replies are released up to offset {}, but the changes end at {end}",
                progress.released
            );
            assert!(
                progress.durable_offset <= end,
                "changes up to offset {} are on disk, but they end at {end}",
                progress.durable_offset
            );
        }

        assert!(
            progress.failure.is_none() || self.restriction != PersistenceRestriction::None,
            "writes are accepted although the log cannot be written"
        );
        assert!(
            self.keeps_aof() || !self.has_aof(),
            "replies wait for a log that is switched off"
        );
        assert!(
            self.keeps_aof() || (progress.failure.is_none() && !progress.needs_base),
            "a log that is switched off has failed, or asks for a base file"
        );
        assert_eq!(
            progress.failure.is_some(),
            self.aof_health != AofHealth::Working,
            "whether the log fails, and whether that has been noted"
        );

        assert_eq!(
            self.is_loading(),
            self.restriction == PersistenceRestriction::Loading,
            "whether a dataset is loaded, and whether commands are refused because of it"
        );
        assert_eq!(
            !self.is_loading() && self.is_async_loading(),
            self.restriction == PersistenceRestriction::AsyncLoading,
            "whether another dataset is loaded, and whether commands are refused because of it"
        );

        self.snapshots.check();
        self.rewrites.check();
        if let Some(running) = &self.running {
            assert!(
                self.saves_begun > 0,
                "replicas could not tell this snapshot from none"
            );
            assert!(
                running.written_at.is_none() || running.save.is_some(),
                "the store is taking over a file that does not exist"
            );
        }
    }

    /// Stores that the closed AOF ends at the replication `position`.
    ///
    /// # Errors
    /// Those of the disk.
    pub(super) fn write_aof_position(
        &mut self,
        position: StreamPosition,
        config: &Config,
    ) -> PersistResult<()> {
        if self.progress.needs_base || self.progress.failure.is_some() {
            // The AOF lacks some changes, so it does not end at `position`.
            return Ok(());
        }
        let log = self.store.find_files()?.files;
        aof_position::write(&mut *self.disk.borrow_mut(), &log, position, config)
    }

    /// The replication position at which `log` ends, if that was stored. It is returned once.
    pub(super) fn take_aof_position(
        &mut self,
        log: &[StoredFile],
        config: &Config,
    ) -> Option<StreamPosition> {
        aof_position::take(&mut *self.disk.borrow_mut(), log, config)
    }

    /// Writes and syncs everything before the process exits.
    ///
    /// # Errors
    /// When changes may be lost.
    pub(crate) fn close(&mut self, now: Now) -> PersistResult<()> {
        if let Some(old) = self.old_backend() {
            old.close(now)?;
        }
        self.store.close(now)?;
        self.update_progress(now);
        Ok(())
    }
}

/// Describes the snapshot file at `path`, which has `len` bytes.
#[must_use]
pub(crate) fn snapshot_file(path: PathBuf, len: u64) -> StoredFile {
    StoredFile {
        name: path.file_name().unwrap_or_default().display().to_string(),
        path,
        role: FileRole::Snapshot,
        len,
    }
}

/// The settings that the backend of `entry` needs.
pub(super) fn settings(entry: &PersistenceEntry, config: &Config, pid: u32) -> Settings {
    let directives = &config.persistence;
    let sync_bytes = |is_incremental: bool| is_incremental.then_some(SYNC_BYTES);
    Settings {
        dir: folder(config),
        pid,
        snapshot: directives.dbfilename.to_text(),
        log: directives.appendfilename.to_text(),
        aof_folder: directives.appenddirname.to_text(),
        fsync: match directives.appendfsync {
            AppendFsync::Always => Fsync::Always,
            AppendFsync::EverySec => Fsync::EverySec,
            AppendFsync::No => Fsync::No,
        },
        no_fsync_on_rewrite: directives.no_appendfsync_on_rewrite,
        base_format: backend::base_format(config),
        timestamps: directives.aof_timestamp_enabled || directives.history_retention.0.is_some(),
        checksums: directives.aof_checksum,
        keeps_replaced_files: directives.aof_disable_auto_gc,
        drops_torn_tail: directives.aof_load_truncated,
        snapshot_sync_bytes: sync_bytes(directives.rdb_save_incremental_fsync),
        base_sync_bytes: sync_bytes(directives.aof_rewrite_incremental_fsync),
        waiting_bytes_max: config.fit_buffer(AOF_BUFFER_BYTES),
        parameters: entry.tunable().values(config),
    }
}

/// The path of the directive `dir`. If it is not UTF-8, returns ".", which is the same directory.
pub(crate) fn folder(config: &Config) -> PathBuf {
    let name = str::from_utf8(config.process.dir.as_bytes());
    PathBuf::from(name.unwrap_or("."))
}

/// The path of the directive `appenddirname`.
pub(super) fn aof_folder(config: &Config) -> PathBuf {
    folder(config).join(config.persistence.appenddirname.to_text())
}
