//! The seam for persistence backends: RDB snapshots, an AOF, or both.
//!
//! At the start the engine loads the files of [`Persistence::find_files`] and then calls
//! [`Persistence::begin`]. After each iteration it appends the records of all changes ([`Persistence::append`])
//! and asks how many of them are stored ([`Persistence::advance`]).
//!
//! A snapshot, or the base file of an AOF, contains the whole dataset. [`Persistence::begin_save`] gives its
//! file name. The engine, or a child process, writes the file through a [`Disk`] and then calls
//! [`Persistence::finish_save`] or [`Persistence::abort_save`].
//!
//! Guarantees (the conformance suite tests them for every backend):
//! 1. *Order.* Records are stored in order, and each batch completely or not at all.
//! 2. *Durability.* What lies before [`Progress::released`] survives when the process is killed. With
//!    [`Fsync::Always`] it also survives a power failure.
//! 3. *No gap.* After each single call to the disk, the stored files give a dataset with at least all
//!    released changes.
//! 4. *No waiting.* While the AOF is open, no call waits for the disk, except [`Persistence::close`], and
//!    [`Persistence::abort_save`] for the removal of a name or for a pending [`Persistence::finish_save`]. A job of
//!    the disk does whatever may take long, and wakes the event loop at its end. Writes may wait with
//!    [`Fsync::Always`], because a job would delay their replies further, and when the disk is so slow that the memory
//!    would fill up.
//! 5. *Recovery from errors.* After a failed write, the batch is kept and written again later, before all
//!    newer ones. A failed sync is not repeated, because the system may have dropped the bytes. Instead,
//!    [`Progress::needs_base`] asks for a new base file. With [`Fsync::Always`], nothing more is released
//!    until that is finished.
//! 6. *No policy.* Persistence does not log, count commands or refuse clients.
//!
//! Offsets are positions in the engine's stream of records, in bytes.

use super::backup::{BackupRequest, BackupSizes, LastBackup};
use super::disk::{Disk, DiskError};
use super::save_file::{BackgroundSave, Packer};
use crate::error::{ErrorKind, SeamError};
use dovetail_base::{Micros, Now};
use dovetail_config::BackendName;
use std::cell::RefCell;
use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;
use std::task::Poll;

/// The most bytes of `dbfilename` that are used in the name of a snapshot's temporary file.
const STEM_BYTES_MAX: usize = 128;

/// A disk that the engine and its persistence share.
pub type SharedDisk = Rc<RefCell<dyn Disk>>;

/// Shortens `dbfilename` for use in the name of a snapshot's temporary file, which must not exceed the 255 bytes
/// that file systems allow.
#[must_use]
pub fn unfinished_stem(dbfilename: &str) -> &str {
    &dbfilename[..dbfilename.floor_char_boundary(STEM_BYTES_MAX)]
}

/// When the AOF is synced, so that it survives a power failure (`appendfsync`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fsync {
    /// Before the reply to a write is sent.
    Always,
    /// Once a second.
    EverySec,
    /// Never; the operating system decides when it writes the data to disk.
    No,
}

/// The format of a snapshot or base file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// RDB.
    Rdb,
    /// The commands that rebuild the dataset.
    Commands,
    /// Only for a base file: like RDB, but the cold values stay in their store, and the file says where they lie. The engine
    /// makes the store durable before it calls [`Persistence::finish_save`]. Without tiering, it writes RDB instead.
    Checkpoint,
}

/// The configuration of persistence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The absolute path of the working directory.
    pub dir: PathBuf,
    /// The process id, which is part of the names of unfinished files.
    pub pid: u32,
    /// The file name of the snapshot in `dir`.
    pub snapshot: String,
    /// The prefix of the names of the append-only files (`appendfilename`).
    pub log: String,
    /// The directory of the append-only files in `dir` (`appenddirname`).
    pub aof_folder: String,
    /// When the AOF is synced.
    pub fsync: Fsync,
    /// Suspends syncs of the AOF while a snapshot or base file is written (`no-appendfsync-on-rewrite`).
    pub no_fsync_on_rewrite: bool,
    /// The format of the AOF's base file.
    pub base_format: Format,
    /// Adds timestamp annotations to the AOF (`aof-timestamp-enabled`).
    pub timestamps: bool,
    /// Adds a checksum after each batch of changes in the AOF (`aof-checksum`).
    pub checksums: bool,
    /// Keeps the AOF files that a rewrite has replaced, instead of removing them (`aof-disable-auto-gc`).
    pub keeps_history: bool,
    /// Write a snapshot back to the disk each time this many bytes were written.
    pub snapshot_sync_bytes: Option<u64>,
    /// Write the base file of the AOF back to the disk each time this many bytes were written.
    pub base_sync_bytes: Option<u64>,
}

/// The role of a stored file, which decides its possible contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileRole {
    /// A snapshot.
    Snapshot,
    /// The base of an AOF: a snapshot, commands, or a snapshot followed by commands. The first bytes tell
    /// whether it begins with a snapshot.
    Base,
    /// An incremental file of the AOF: the commands that follow the base file.
    Increment,
}

/// A stored file that the engine must load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredFile {
    /// The path of the file.
    pub path: PathBuf,
    /// The name of the file, for error messages.
    pub name: String,
    /// Snapshot, base or increment.
    pub role: FileRole,
    /// The length of the file in bytes.
    pub len: u64,
}

/// A file with the records of past changes, from which a replica can resume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BacklogFile {
    /// Later files have higher numbers. A file keeps its number when it is renamed.
    pub seq: u64,
    /// The present path of the file.
    pub path: PathBuf,
}

/// All stored files of the dataset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredFiles {
    /// The files in the order in which they must be loaded.
    pub files: Vec<StoredFile>,
    /// Messages for the server's log.
    pub notes: Vec<String>,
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

/// How the AOF starts: after loading the stored files at startup, or switched on while the server runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AofStart {
    /// The dataset was loaded from the stored files. New records are appended at this end of the last file.
    Loaded(AofEnd),
    /// The AOF is switched on at run time, so the stored files lack the present dataset. They stay unchanged until a
    /// new base file is finished.
    Live,
}

/// The purpose of a file with the whole dataset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaveKind {
    /// A snapshot.
    Snapshot,
    /// The base file of the AOF. It includes all changes that were appended to the AOF before.
    Base,
}

/// A snapshot or base file that is being written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Save {
    /// Snapshot or base file.
    pub purpose: SaveKind,
    /// The format of the file.
    pub format: Format,
    /// The path of the file while it is written.
    pub temporary: PathBuf,
    /// The path to which the writer renames the file when it is complete and synced.
    pub target: PathBuf,
    /// Write the file back to the disk each time this many bytes were written, so that its sync is short.
    pub sync_bytes: Option<u64>,
}

/// How much of the AOF is stored. The answer is valid until the next call to [`Persistence`].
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
    /// When to call [`Persistence::advance`] next, at the latest.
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

/// Why the dataset cannot be loaded or stored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PersistError {
    /// A call to the disk has failed.
    Disk(DiskError),
    /// The manifest at this path is invalid, for this reason.
    Manifest(PathBuf, String),
    /// The manifest names a file that does not exist, at this path.
    Missing(PathBuf),
    /// This directory has files of an AOF but no manifest. The string is the name of one file.
    NoManifest(PathBuf, String),
    /// The AOF file at this path is too short: the manifest says that it had this many bytes.
    Truncated(PathBuf, u64),
    /// The file at this path belongs to a hot backup, and lacks the length or the checksum that the manifest gives it.
    DamagedBackup(PathBuf),
    /// The file at this path has changed its length since it was loaded.
    Changed(PathBuf),
    /// The engine runs without persistence.
    NoPersistence,
}

impl PersistError {
    /// The class of the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Disk(error) => error.kind(),
            Self::Manifest(..)
            | Self::Missing(_)
            | Self::NoManifest(..)
            | Self::Truncated(..)
            | Self::DamagedBackup(_)
            | Self::Changed(_) => ErrorKind::Damaged,
            Self::NoPersistence => ErrorKind::Unsupported,
        }
    }
}

impl From<DiskError> for PersistError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

impl fmt::Display for PersistError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(error) => error.fmt(out),
            Self::Manifest(path, reason) => {
                write!(out, "the manifest {} is invalid: {reason}", path.display())
            }
            Self::Missing(path) => {
                let name = path.file_name().unwrap_or_default().display();
                let folder = path.parent().unwrap_or(path).display();
                write!(
                    out,
                    "{name} is in the manifest, but not in {folder}: No such file or directory"
                )
            }
            Self::NoManifest(folder, name) => write!(
                out,
                "{} has files of an append-only log ({name}) but no manifest; restore the manifest, \
                 or move these files away to start with an empty log",
                folder.display()
            ),
            Self::Truncated(path, bytes) => write!(
                out,
                "{} is truncated: it had {bytes} bytes, according to the manifest",
                path.display()
            ),
            Self::DamagedBackup(path) => write!(
                out,
                "{} does not match its checksum in the manifest, so this hot backup is damaged. Restore another copy",
                path.display()
            ),
            Self::Changed(path) => {
                write!(out, "{} has changed since it was loaded", path.display())
            }
            Self::NoPersistence => out.write_str("this server runs without persistence"),
        }
    }
}

impl std::error::Error for PersistError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Disk(error) => error.source(),
            _ => None,
        }
    }
}

impl From<PersistError> for SeamError {
    fn from(error: PersistError) -> Self {
        Self::new(error.kind(), error.to_string()).with_source(error)
    }
}

/// The result of a call to [`Persistence`].
pub type PersistResult<T> = Result<T, PersistError>;

/// Stores the dataset.
///
/// The group commit at the end of an iteration. `benches/plugins/src/persistence.rs` implements a backend.
///
/// ```
/// use dovetail_base::Now;
/// use dovetail_seam::persistence::{AofEnd, AofStart, NullPersistence, Persistence};
///
/// /// Stores `records`, which end at offset `end`. Returns whether their clients may get the replies.
/// fn commit(backend: &mut dyn Persistence, now: Now, records: &[u8], end: u64) -> bool {
///     if backend.keeps_aof() {
///         backend.append(now, records, end);
///     }
///     backend.advance(now).released >= end
/// }
///
/// let mut backend = NullPersistence;
/// assert!(backend.find_files()?.files.is_empty());
/// backend.begin(0, AofStart::Loaded(AofEnd::default()), b"")?;
/// let records = b"*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n";
/// assert!(commit(&mut backend, Now::default(), records, records.len() as u64));
/// # Ok::<(), dovetail_seam::persistence::PersistError>(())
/// ```
pub trait Persistence: fmt::Debug {
    /// The name of this kind of persistence, as in its `PersistenceEntry`.
    fn name(&self) -> &'static str;
    /// Whether this backend writes an AOF. If so, it needs the records of every iteration.
    fn keeps_aof(&self) -> bool;
    /// Whether the base files of this backend have [`Format::Checkpoint`].
    fn writes_checkpoints(&self) -> bool {
        false
    }
    /// Applies a changed configuration. An AOF that has begun keeps its directory and file names.
    fn apply(&mut self, settings: &Settings);
    /// Finds the stored files. May move files from an older layout into the present one.
    ///
    /// # Errors
    /// When files are damaged or missing, or cannot be read.
    fn find_files(&mut self) -> PersistResult<StoredFiles>;
    /// Truncates a stored file to `len` bytes and syncs it, because the record after them is incomplete.
    ///
    /// # Errors
    /// Those of the disk.
    fn truncate_file(&mut self, part: &StoredFile, len: u64) -> PersistResult<()>;
    /// Starts to store all changes from `offset` on. Call it once. `empty_snapshot` is an RDB file without keys,
    /// for the first base file of a new AOF.
    ///
    /// # Errors
    /// When the AOF cannot be opened. The stored files are still usable then.
    fn begin(&mut self, offset: u64, start: AofStart, empty_snapshot: &[u8]) -> PersistResult<()>;
    /// Takes the records of an iteration, which end at offset `end`, and writes them: at once, or in the background
    /// while a sync or a save keeps the disk busy.
    fn append(&mut self, now: Now, records: &[u8], end: u64);
    /// Continues pending writes and syncs, and returns the progress. Cheap when there is nothing to do.
    fn advance(&mut self, now: Now) -> Progress;
    /// Prepares a snapshot or base file of the present dataset. For a base file, the AOF continues in a new
    /// increment file, so that the base and the increment do not overlap.
    ///
    /// # Errors
    /// When the files cannot be prepared. The AOF continues as before. If that becomes known only later,
    /// [`Self::finish_save`] reports it.
    fn begin_save(&mut self, now: Now, purpose: SaveKind) -> PersistResult<Save>;
    /// Prepares to write the file of `save` on a background thread, for an engine that does not fork. `packer`
    /// compresses the data and adds the checksum.
    ///
    /// # Errors
    /// When this kind of persistence cannot do that.
    fn write_in_background(
        &mut self,
        _save: &Save,
        _packer: Box<dyn Packer>,
    ) -> PersistResult<Box<dyn BackgroundSave>> {
        Err(PersistError::NoPersistence)
    }
    /// Finishes a save whose file is complete, synced, and renamed to its target. If this returns `Pending`, call
    /// [`Self::poll_save`] for the result when the event loop is woken.
    ///
    /// # Errors
    /// When the new file cannot be put to use. It is removed, and the older files stay valid.
    fn finish_save(&mut self, now: Now, save: Save) -> Poll<PersistResult<()>>;
    /// The result of the last [`Self::finish_save`], if that was pending. It is returned once.
    ///
    /// # Errors
    /// As [`Self::finish_save`].
    fn poll_save(&mut self) -> Poll<PersistResult<()>> {
        Poll::Ready(Ok(()))
    }
    /// Removes the incomplete file of a save that has not succeeded.
    fn abort_save(&mut self, now: Now, save: Save);
    /// Tells this instance that a save begun by another [`Persistence`] is still running. This instance will get the
    /// call that finishes or aborts it.
    fn note_running_save(&mut self) {}
    /// Begins a hot backup with all changes that were appended so far. The AOF may continue in a new file. One backup runs at a
    /// time. It can begin during a rewrite, but not while the new base file is being installed.
    ///
    /// # Errors
    /// When this backend makes no hot backups, or its files lack some changes.
    fn begin_backup(&mut self, _now: Now, _request: BackupRequest) -> Result<(), SeamError> {
        Err(SeamError::unsupported(format!(
            "persistence-backend {} makes no hot backups. Use BGSAVE",
            self.name()
        )))
    }
    /// The result of the backup, once it is durable or has failed. It is returned once. The backend wakes the event loop for it.
    ///
    /// # Errors
    /// Why there is no complete backup.
    fn poll_backup(&mut self) -> Poll<Result<BackupSizes, SeamError>> {
        // Only the backend that this one has replaced can have begun a backup.
        Poll::Ready(Err(SeamError::invalid(
            "persistence was reconfigured during the backup. Remove the backup's directory and try again",
        )))
    }
    /// The latest complete hot backup, which an earlier process may have made. It must not wait for the disk.
    fn last_backup(&self) -> Option<LastBackup> {
        None
    }
    /// The path of the base file of the open AOF, as of the last finished save. `None` if the backend has no such file.
    fn base_file(&self) -> Option<PathBuf> {
        None
    }
    /// Asks the backend to keep the newest incremental files that rewrites replace, up to `bytes` in all, and to remove
    /// older ones. One more file stays for as long as it has any of the newest `bytes`. Before the first call, the backend
    /// adds none, and keeps those that it finds until a rewrite ends. Cheap if `bytes` has not changed.
    fn keep_backlog(&mut self, _bytes: u64) {}
    /// The kept files and the incremental files of the AOF, oldest first. They have the appended records unchanged, and
    /// only the last one grows. `Pending` while a job renames files; its end wakes the event loop.
    fn backlog_files(&self) -> Poll<Vec<BacklogFile>> {
        Poll::Ready(Vec::new())
    }
    /// Writes and syncs everything, and waits for it. Called before the process ends or another kind of
    /// persistence takes over. It does not wait for the copies of a hot backup, which fails instead.
    ///
    /// # Errors
    /// When some changes may be lost.
    fn close(&mut self, now: Now) -> PersistResult<()>;
}

/// An entry in the table of the kinds of persistence.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct PersistenceEntry {
    /// The value of `persistence-backend` that selects it.
    pub name: &'static str,
    /// Makes an instance, without touching the disk. Its AOF has not begun yet. During a switch two AOFs are open, so each
    /// backend needs files of its own.
    pub open: fn(SharedDisk, &Settings) -> Box<dyn Persistence>,
}

impl PersistenceEntry {
    /// The backend that `persistence-backend NAME` selects.
    #[must_use]
    pub const fn new(
        name: &'static str,
        open: fn(SharedDisk, &Settings) -> Box<dyn Persistence>,
    ) -> Self {
        Self { name, open }
    }
}

/// The values of `persistence-backend` that select one of `backends`.
#[must_use]
pub fn backend_names(backends: &[PersistenceEntry]) -> Vec<String> {
    let names = backends.iter().map(|row| row.name);
    [BackendName::AUTO]
        .into_iter()
        .chain(names)
        .map(String::from)
        .collect()
}

/// Stores nothing, for an engine without a disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct NullPersistence;

/// The entry of [`NullPersistence`].
pub const NULL: PersistenceEntry = PersistenceEntry::new("none", |_, _| Box::new(NullPersistence));

impl Persistence for NullPersistence {
    fn name(&self) -> &'static str {
        NULL.name
    }

    fn keeps_aof(&self) -> bool {
        false
    }

    fn apply(&mut self, _settings: &Settings) {}

    fn find_files(&mut self) -> PersistResult<StoredFiles> {
        Ok(StoredFiles::default())
    }

    fn truncate_file(&mut self, _part: &StoredFile, _len: u64) -> PersistResult<()> {
        Err(PersistError::NoPersistence)
    }

    fn begin(&mut self, _: u64, _: AofStart, _: &[u8]) -> PersistResult<()> {
        Ok(())
    }

    fn append(&mut self, _now: Now, records: &[u8], _end: u64) {
        debug_assert!(
            records.is_empty(),
            "the engine relies on a log that does not exist"
        );
    }

    fn advance(&mut self, _now: Now) -> Progress {
        Progress::without_aof()
    }

    fn begin_save(&mut self, _now: Now, _purpose: SaveKind) -> PersistResult<Save> {
        Err(PersistError::NoPersistence)
    }

    fn finish_save(&mut self, _now: Now, _save: Save) -> Poll<PersistResult<()>> {
        Poll::Ready(Err(PersistError::NoPersistence))
    }

    fn abort_save(&mut self, _now: Now, _save: Save) {}

    fn close(&mut self, _now: Now) -> PersistResult<()> {
        Ok(())
    }
}
