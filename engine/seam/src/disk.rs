//! The seam between persistence and the file system.
//!
//! Calls block. A sync may take long, and while one runs, so may most other calls: the file system makes them
//! wait. A background thread can therefore do a sync ([`Disk::start_sync`]) or any other work
//! ([`Disk::start_job`]).
//!
//! Guarantees (the conformance suite tests them for every backend):
//! 1. *Order.* A file contains its bytes in the order in which they were written.
//! 2. *Visibility.* Every later call sees what was written, also after the process was killed. A caller can waive the
//!    second half with [`Disk::defer_writes`].
//! 3. *Durability.* Bytes survive a power failure if they were written before the start of a sync that has
//!    succeeded. A new, renamed or removed file name survives if its directory was synced afterwards. Of
//!    everything else, any part may be lost.
//! 4. *Failed syncs.* After a failed sync, the system may already have dropped the bytes. A later sync that
//!    succeeds does not bring them back, so callers must not retry.
//! 5. *No policy.* A disk does not retry or log. It reports a short write as such.

use super::error::{ErrorKind, SeamError};
use super::parameters::{self, Parameter, ParameterValues, Seam, Tunable};
use super::persistence::{Save, SharedDisk};
use super::poller::{SystemError, Wake};
use super::save_file::{BackgroundSave, Packer, Part, RawData};
use crate::counters::Counters;
use bytes::Bytes;
use dovetail_aof::FileChecksum;
use dovetail_base::Micros;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Identifies an open file. A disk never uses a number twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub u64);

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for appending and reading.
    Append,
    /// Create a file, or empty an existing one.
    Create,
    /// Create a file. It is an error if the file exists.
    CreateNew,
}

/// Who may read a new file or directory. The umask of the process restricts each of these further.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access<'a> {
    /// The owner and the group, which may be that of a backup job. Other users never get rights to a new file.
    Umask,
    /// Only the owner, as for a temporary file that only this server reads.
    Private,
    /// Only those who can read the file or directory at this path, of which the new one is a copy or the successor. The
    /// directories above the original count too. If there is no original, it is [`Self::Umask`].
    Like(&'a Path),
}

/// Whom a server tolerates in a directory that it has claimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// All servers whose claims are shared too.
    Shared,
    /// No other server.
    Exclusive,
    /// Like `Shared`, but no other server whose claim has the same key. See [`Self::of_aof`].
    Aof(u32),
    /// All servers but one whose claim has the same key. It is held beside any of the other claims. See [`Self::of_snapshot`].
    Snapshot(u32),
}

impl Claim {
    /// The claim of a server with this `appendfilename`. Servers with other names may share the directory.
    #[must_use]
    pub fn of_aof(name: &str) -> Self {
        Self::Aof(key_of(name))
    }

    /// The claim of a server that writes the snapshot with this `dbfilename`.
    #[must_use]
    pub fn of_snapshot(name: &str) -> Self {
        Self::Snapshot(key_of(name))
    }
}

fn key_of(name: &str) -> u32 {
    let [low, high, higher, highest, ..] = FileChecksum::of(name.as_bytes()).to_le_bytes();
    u32::from_le_bytes([low, high, higher, highest])
}

/// The parts of a file that a sync makes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sync {
    /// The bytes of the file, and the metadata that is necessary to read them (`fdatasync`).
    Data,
    /// All metadata as well (`fsync`).
    All,
}

/// The result of a sync in the background.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinishedSync {
    /// The file.
    pub file: FileId,
    /// The length of the file when the sync was requested. If it has succeeded, all these bytes are durable.
    pub len: u64,
    /// Whether the sync has succeeded. After an error, the bytes that were not synced before may be lost.
    pub result: Result<(), SystemError>,
}

/// The times of a file, since 1970. A new name, owner or mode changes neither.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileTimes {
    /// When the file was created. A copy has a later time, even if it preserves `modified`.
    pub created: Duration,
    /// When its data were last written.
    pub modified: Duration,
}

/// The size of a file system, and how much of it is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The bytes that a process without privileges can still write.
    pub free_bytes: u64,
    /// The size of the file system.
    pub total_bytes: u64,
    /// Whether its files take memory instead, as on a tmpfs.
    pub is_in_memory: bool,
    /// Whether this process may write at the given path. Unlike an attempt, asking does not wait for a frozen file system.
    pub is_writable: bool,
}

/// Work for a background thread. It gets its own handle to the file system ([`Disk::new_handle`]).
pub type DiskJob = Box<dyn FnOnce() + Send>;

/// A failed call, with the file that it concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskError {
    /// The file or directory.
    pub path: PathBuf,
    /// The system call and its error number.
    pub cause: SystemError,
}

impl DiskError {
    /// The class of the error, by its number.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.cause.kind()
    }
}

impl fmt::Display for DiskError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.path.display(), self.cause)
    }
}

impl std::error::Error for DiskError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.cause)
    }
}

impl From<DiskError> for SeamError {
    fn from(error: DiskError) -> Self {
        Self::new(error.kind(), error.to_string()).with_source(error)
    }
}

/// The result of a call to a disk.
pub type DiskResult<T> = Result<T, DiskError>;

/// The part of a file system that persistence uses.
///
/// Replaces a file so that a power failure leaves the old or the new one:
///
/// ```
/// use dovetail_seam::disk::{Disk, DiskResult, NullDisk, Open, Sync, create_replacement};
/// use std::path::Path;
///
/// fn replace(disk: &mut dyn Disk, dir: &Path, name: &str, mut bytes: &[u8]) -> DiskResult<()> {
///     let temporary = dir.join("temp");
///     let file = create_replacement(disk, &temporary, Open::Create, &dir.join(name))?;
///     let mut write = || {
///         // A write may be short.
///         while !bytes.is_empty() {
///             bytes = &bytes[disk.write(file, bytes)?..];
///         }
///         disk.sync(file, Sync::Data)
///     };
///     let written = write();
///     disk.close(file);
///     written?;
///     disk.rename(&temporary, &dir.join(name))?;
///     // The new name is durable only when its directory is.
///     disk.sync_folder(dir)
/// }
///
/// let error = replace(&mut NullDisk, Path::new("data"), "a.txt", b"text").unwrap_err();
/// assert_eq!(error.path, Path::new("data/temp"));
/// ```
pub trait Disk: fmt::Debug {
    /// Opens the file at `path`. The owner can read and write new files; the group can read them if the umask
    /// of the process allows it.
    ///
    /// # Errors
    /// Those of the system. Also when `path` is a directory, a pipe or a device: a read could wait forever.
    fn open(&mut self, path: &Path, how: Open) -> DiskResult<FileId>;
    /// Like [`Self::open`], but a file that it creates has this `access` from the first moment. The default ignores `access`,
    /// which suits only a backend that has no other users.
    ///
    /// # Errors
    /// As for [`Self::open`].
    fn open_with(&mut self, path: &Path, how: Open, _access: Access<'_>) -> DiskResult<FileId> {
        self.open(path, how)
    }
    /// Gives the file `to` the mode and the group of the file `from`, as far as the system allows that. It does nothing if
    /// there is no such file, and neither does the default.
    fn copy_mode(&mut self, _from: &Path, _to: &Path) {}
    /// Closes a file. If a sync of it is still running, [`Self::take_finished_sync`] reports the result later.
    fn close(&mut self, file: FileId);
    /// The length of the file, in bytes.
    ///
    /// # Errors
    /// Those of the system.
    fn len(&mut self, file: FileId) -> DiskResult<u64>;
    /// Appends `bytes`, or only a prefix of them. Returns how many were written: at least one, unless `bytes` is
    /// empty.
    ///
    /// # Errors
    /// When nothing was written, for example because the disk is full.
    fn write(&mut self, file: FileId, bytes: &[u8]) -> DiskResult<usize>;
    /// Reads from offset `at` until `into` is full or the file ends. Returns how many bytes were read.
    ///
    /// # Errors
    /// Those of the system.
    fn read(&mut self, file: FileId, at: u64, into: &mut [u8]) -> DiskResult<usize>;
    /// Truncates the file to `len` bytes. The next write appends to them.
    ///
    /// # Errors
    /// Those of the system.
    fn truncate(&mut self, file: FileId, len: u64) -> DiskResult<()>;
    /// Makes all bytes written to the file durable, and blocks until they are.
    ///
    /// # Errors
    /// When the bytes may be lost. Do not retry: the system may have dropped them already.
    fn sync(&mut self, file: FileId, what: Sync) -> DiskResult<()>;
    /// Waits for the bytes of the previous call, and starts to write all later ones to the disk. That keeps the next
    /// sync short, and the disk works while the caller goes on. It promises no durability.
    ///
    /// # Errors
    /// As for [`Self::sync`]. A later sync may not report the failure again.
    fn write_back(&mut self, file: FileId) -> DiskResult<()> {
        self.sync(file, Sync::Data)
    }
    /// Says whether the caller relies on later writes to `file` only after their sync, as under `appendfsync always`. If so,
    /// the disk may defer them until that sync. All handles still read them, but a killed process may lose them, and no
    /// other handle may change or sync the file. The default defers nothing.
    ///
    /// # Errors
    /// As for [`Self::sync`], if the permission ends and the deferred bytes cannot be written.
    fn defer_writes(&mut self, _file: FileId, _is_allowed: bool) -> DiskResult<()> {
        Ok(())
    }
    /// Allows this handle to preallocate space in files with deferred writes, so that a crash leaves zeros and a footer behind
    /// their data (`dovetail_aof::footer`). Returns the key of these footers, which is `known_key` if there is one. The caller
    /// must store it durably before it relies on such a file, and sync only between records and transactions. The default preallocates nothing, and returns `None`.
    fn allow_footers(&mut self, _known_key: Option<u64>) -> Option<u64> {
        None
    }
    /// Makes durable what reads of the file at `path` show from the offset `from` on, even if a sync of an earlier process has
    /// failed. A cache may still have the bytes that the device has lost. The default does nothing.
    ///
    /// # Errors
    /// Those of the system.
    fn rewrite_lost_bytes(&mut self, _path: &Path, _from: u64) -> DiskResult<()> {
        Ok(())
    }
    /// The bytes of memory that this handle holds for deferred writes. They do not count towards `maxmemory`.
    fn buffer_memory(&self) -> usize {
        0
    }
    /// Starts a sync in the background. Each file has one running sync at a time: requests that come
    /// meanwhile are combined into one further sync.
    fn start_sync(&mut self, file: FileId, what: Sync);
    /// Takes the result of the next finished [`Self::start_sync`], in the order of completion. The disk wakes the
    /// event loop for each. Requests that were combined into one sync have one result. For a file that is not open,
    /// the sync fails at once.
    fn take_finished_sync(&mut self) -> Option<FinishedSync>;
    /// A handle to the same file system that another thread can use. Each handle has its own open files and
    /// its own syncs.
    fn new_handle(&self) -> Box<dyn Disk + Send>;
    /// Runs a job on a background thread and then wakes the event loop. Jobs run one after the other, in the
    /// order in which they were started. A job that hangs should not hold up those of other handles.
    fn start_job(&mut self, job: DiskJob);
    /// Waits until all started jobs have ended.
    fn finish_jobs(&mut self);
    /// Like [`Self::finish_jobs`], but gives up after the timeout. It only saves time, so the default does not wait at all.
    fn finish_jobs_within(&mut self, _timeout: Micros) {}
    /// Prepares to write the file of `save` on a background thread, for a save without a fork. `packer` compresses the data and
    /// adds the checksum. `JobSave` in `dovetail-backends` does this for any disk.
    ///
    /// # Errors
    /// The default always fails.
    fn write_in_background(
        &self,
        save: &Save,
        _packer: Box<dyn Packer>,
    ) -> DiskResult<Box<dyn BackgroundSave>> {
        Err(DiskError {
            path: save.temporary.clone(),
            cause: SystemError::unsupported("this disk cannot write in the background"),
        })
    }
    /// Renames `from` to `to` atomically, and replaces an existing file of that name.
    ///
    /// # Errors
    /// Those of the system.
    fn rename(&mut self, from: &Path, to: &Path) -> DiskResult<()>;
    /// Gives the file `from` the additional name `to` (a hard link).
    ///
    /// # Errors
    /// Those of the system, also when `to` exists or is on another file system. `EPERM` if more users could read the file
    /// under its new name. The default always fails.
    fn link(&mut self, from: &Path, _to: &Path) -> DiskResult<()> {
        NullDisk::unsupported(from)
    }
    /// Whether the file at `path` has other names, so that a write would also change the file that those refer to.
    fn is_linked(&mut self, _path: &Path) -> bool {
        false
    }
    /// A number that stays the same while nobody touches the file at `path`, and that no copy of the file has, even one
    /// that preserves its times. A backend whose files nobody can copy may always return 0.
    ///
    /// # Errors
    /// Those of the system.
    fn stamp(&mut self, _path: &Path) -> DiskResult<u64> {
        Ok(0)
    }
    /// The times of the file at `path`. `None` if there is no such file, or the file system does not keep both.
    fn times(&mut self, _path: &Path) -> Option<FileTimes> {
        None
    }
    /// The space of the file system that has `path`.
    ///
    /// # Errors
    /// Those of the system. The default always fails.
    fn space(&mut self, path: &Path) -> DiskResult<DiskSpace> {
        NullDisk::unsupported(path)
    }
    /// Removes a file.
    ///
    /// # Errors
    /// Those of the system, also when there is no such file.
    fn remove(&mut self, path: &Path) -> DiskResult<()>;
    /// Whether another process has opened the file with [`Open::Create`] and is still writing it. A backend
    /// that only one process uses may always return false.
    fn is_being_written(&mut self, _path: &Path) -> bool {
        false
    }
    /// Whether the process `pid`, which may own unfinished files, is running. A backend that only one process uses
    /// may always return false.
    fn is_running(&mut self, _pid: u32) -> bool {
        false
    }
    /// Removes a file, if possible, and frees its space on a background thread, because that takes long for
    /// a large file. The name is free at once.
    fn start_removal(&mut self, path: &Path);
    /// Makes all changes of file names in a directory durable.
    ///
    /// # Errors
    /// Those of the system.
    fn sync_folder(&mut self, path: &Path) -> DiskResult<()>;
    /// Creates a directory if it does not exist.
    ///
    /// # Errors
    /// Those of the system, also when a file has this name.
    fn make_folder(&mut self, path: &Path) -> DiskResult<()>;
    /// Like [`Self::make_folder`], but a new directory has this `access`. The default ignores it, as in [`Self::open_with`].
    ///
    /// # Errors
    /// As for [`Self::make_folder`].
    fn make_folder_with(&mut self, path: &Path, _access: Access<'_>) -> DiskResult<()> {
        self.make_folder(path)
    }
    /// Claims the directory of the AOF or of the snapshot for this disk and all its handles, until they are dropped or make another
    /// claim for the same purpose. A disk may make any claim of an AOF exclusive. The default, which suits a backend that only one
    /// process uses, does nothing.
    ///
    /// # Errors
    /// `EBUSY` if another server's claim conflicts with it, and `ENOENT` if there is no such directory. Where locks do not work, a
    /// shared claim succeeds, and one with a key fails with [`ErrorKind::Unsupported`].
    fn claim_folder(&mut self, _path: &Path, _claim: Claim) -> DiskResult<()> {
        Ok(())
    }
    /// Removes a directory if it is empty.
    ///
    /// # Errors
    /// Those of the system, also when it is not empty. The default always fails.
    fn remove_folder(&mut self, path: &Path) -> DiskResult<()> {
        NullDisk::unsupported(path)
    }
    /// The names of the files in a directory, in any order. Empty if there is no such directory.
    ///
    /// # Errors
    /// Other errors of the system.
    fn file_names(&mut self, path: &Path) -> DiskResult<Vec<String>>;
    /// Like [`Self::file_names`], for the directories in a directory. Only log lines depend on it, so the default finds none.
    ///
    /// # Errors
    /// As for [`Self::file_names`].
    fn folder_names(&mut self, _path: &Path) -> DiskResult<Vec<String>> {
        Ok(Vec::new())
    }
    /// Reports the disk's own counters. Only `INFO backends` calls it, and only on the first handle. To count the work of
    /// [other handles](Self::new_handle) too, share the numbers with them.
    fn report_counters(&self, _counters: &mut Counters) {}
}

/// Creates the file at `path`, which is going to take the place of the file `replaced`. It gets the mode and the group of that
/// file, and is at no moment more open.
///
/// # Errors
/// As for [`Disk::open`].
pub fn create_replacement(
    disk: &mut dyn Disk,
    path: &Path,
    how: Open,
    replaced: &Path,
) -> DiskResult<FileId> {
    let file = disk.open_with(path, how, Access::Like(replaced))?;
    disk.copy_mode(replaced, path);
    Ok(file)
}

/// Everything that a disk gets when it is opened.
#[derive(Debug)]
pub struct DiskSettings {
    /// The file system of this machine, for the calls that the disk leaves as they are. It wakes the event loop by itself.
    pub system: SharedDisk,
    /// Wakes the event loop.
    pub wake: Arc<dyn Wake>,
    /// The values of the parameters that the disk has declared with [`DiskEntry::with_parameters`].
    pub parameters: ParameterValues,
}

/// An entry in the table of disks.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct DiskEntry {
    /// The value of the directive `disk` that selects it.
    pub name: &'static str,
    /// Makes an instance, without touching any file. Each child that is forked for a save makes one too.
    pub open: fn(DiskSettings) -> SharedDisk,
    /// See [`Self::with_probe`].
    pub probe: fn(dir: &Path) -> DiskResult<()>,
    /// See [`Self::with_own_syncs`].
    pub has_own_syncs: bool,
    /// The numbers that tune the disk.
    pub parameters: &'static [Parameter],
}

impl DiskEntry {
    /// The disk that `disk NAME` selects.
    #[must_use]
    pub const fn new(name: &'static str, open: fn(DiskSettings) -> SharedDisk) -> Self {
        Self {
            name,
            open,
            probe: |_| Ok(()),
            has_own_syncs: false,
            parameters: &[],
        }
    }

    /// Sets the function that checks whether the disk works in the server's directory. If not, the server does not start.
    #[must_use]
    pub const fn with_probe(mut self, probe: fn(dir: &Path) -> DiskResult<()>) -> Self {
        self.probe = probe;
        self
    }

    /// Declares that the disk makes bytes durable without [`DiskSettings::system`]. An emulated power failure cannot
    /// observe that, so it trusts the syncs that the disk reports.
    #[must_use]
    pub const fn with_own_syncs(mut self) -> Self {
        self.has_own_syncs = true;
        self
    }

    /// Declares the numbers that tune the disk.
    ///
    /// # Panics
    /// If there are more than eight. In a constant, that is a compile error.
    #[must_use]
    pub const fn with_parameters(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters::declared(parameters);
        self
    }

    /// The disk with its parameters.
    #[must_use]
    pub const fn tunable(&self) -> Tunable {
        Tunable {
            seam: Seam::Disk,
            name: self.name,
            parameters: self.parameters,
        }
    }
}

/// A disk on which every call fails, for an engine without persistence.
#[derive(Clone, Copy, Debug, Default)]
pub struct NullDisk;

impl NullDisk {
    fn unsupported<T>(path: &Path) -> DiskResult<T> {
        Err(DiskError {
            path: path.to_path_buf(),
            cause: SystemError::unsupported("this engine has no disk"),
        })
    }
}

/// Packs a snapshot for replicas, which needs no disk. It has no thread either, so the caller does the work.
#[derive(Debug)]
struct NullSave {
    packer: Box<dyn Packer>,
    packed: Vec<Bytes>,
    path: PathBuf,
    has_failed: bool,
}

impl BackgroundSave for NullSave {
    fn is_ready(&mut self) -> DiskResult<bool> {
        if self.has_failed {
            return NullDisk::unsupported(&self.path);
        }
        Ok(true)
    }

    fn write(&mut self, _raw: RawData, _part: Part) {
        self.has_failed = true;
    }

    fn pack(&mut self, raw: RawData, part: Part) {
        self.packed = raw.pack_with(&mut *self.packer, part);
    }

    fn take_packed(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.packed)
    }

    fn write_packed(&mut self, _packed: Vec<Bytes>, _part: Part) {
        self.has_failed = true;
    }

    fn memory(&self) -> usize {
        let packed_bytes: usize = self.packed.iter().map(Bytes::len).sum();
        packed_bytes + self.packer.memory_for(&RawData::default())
    }

    fn cancel(&mut self) {}
}

impl Disk for NullDisk {
    fn open(&mut self, path: &Path, _how: Open) -> DiskResult<FileId> {
        Self::unsupported(path)
    }

    fn close(&mut self, _file: FileId) {}

    fn len(&mut self, _file: FileId) -> DiskResult<u64> {
        Self::unsupported(Path::new(""))
    }

    fn write(&mut self, _file: FileId, _bytes: &[u8]) -> DiskResult<usize> {
        Self::unsupported(Path::new(""))
    }

    fn read(&mut self, _file: FileId, _at: u64, _into: &mut [u8]) -> DiskResult<usize> {
        Self::unsupported(Path::new(""))
    }

    fn truncate(&mut self, _file: FileId, _len: u64) -> DiskResult<()> {
        Self::unsupported(Path::new(""))
    }

    fn sync(&mut self, _file: FileId, _what: Sync) -> DiskResult<()> {
        Self::unsupported(Path::new(""))
    }

    fn start_sync(&mut self, _file: FileId, _what: Sync) {}

    fn take_finished_sync(&mut self) -> Option<FinishedSync> {
        None
    }

    fn new_handle(&self) -> Box<dyn Disk + Send> {
        Box::new(Self)
    }

    fn start_job(&mut self, job: DiskJob) {
        job();
    }

    fn finish_jobs(&mut self) {}

    fn write_in_background(
        &self,
        save: &Save,
        packer: Box<dyn Packer>,
    ) -> DiskResult<Box<dyn BackgroundSave>> {
        Ok(Box::new(NullSave {
            packer,
            packed: Vec::new(),
            path: save.temporary.clone(),
            has_failed: false,
        }))
    }

    fn rename(&mut self, from: &Path, _to: &Path) -> DiskResult<()> {
        Self::unsupported(from)
    }

    fn remove(&mut self, path: &Path) -> DiskResult<()> {
        Self::unsupported(path)
    }

    fn start_removal(&mut self, _path: &Path) {}

    fn sync_folder(&mut self, path: &Path) -> DiskResult<()> {
        Self::unsupported(path)
    }

    fn make_folder(&mut self, path: &Path) -> DiskResult<()> {
        Self::unsupported(path)
    }

    fn file_names(&mut self, path: &Path) -> DiskResult<Vec<String>> {
        Self::unsupported(path)
    }
}
