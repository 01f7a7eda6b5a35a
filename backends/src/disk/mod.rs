//! The disks. `system` is the file system of this machine, with background I/O threads (`bio` in Redis): for fsync, for
//! unlink, and for other jobs. [`DIRECT`] is a [`Layer`] on it.
//!
//! Shape: most calls run at once, on the caller's thread. [`Disk::start_sync`], [`Disk::start_job`] and the
//! closing of removed files can take long, so `worker::Worker` threads do them. A worker starts with its first
//! job and is joined when the disk is dropped. Jobs share the open file with the disk, so the engine
//! may close a file while an fsync of it runs.
//! Not here: what to do when a call fails; the caller decides.

mod claim;
mod direct;
mod layer;
mod lost_bytes;
mod watch;
mod worker;

pub use direct::DIRECT;
pub use layer::{Layer, Layered};
pub(crate) use watch::DiskWatch;
pub use watch::disk_call;
pub use worker::DiskWaker;

use crate::persistence::JobSave;
use crate::sys::{file, process, retry_interrupted, system_error};
use claim::ClaimedFolder;
use dovetail_base::Micros;
use dovetail_seam::disk::{
    Access, Claim, Disk, DiskEntry, DiskError, DiskJob, DiskResult, DiskSettings, DiskSpace,
    FileId, FileTimes, FinishedSync, Open, Sync,
};
use dovetail_seam::parameters::ParameterValues;
use dovetail_seam::persistence::{Save, SharedDisk};
use dovetail_seam::poller::{SystemError, Wake};
use dovetail_seam::save_file::{BackgroundSave, Packer};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{File, FileType};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use worker::{FinishedSyncs, Job, SyncRequest, Worker};

/// The default disk.
pub const SYSTEM: DiskEntry = DiskEntry::new("system", |settings| settings.system);

/// All disks.
pub static DISKS: &[DiskEntry] = &[SYSTEM, DIRECT];

/// A disk with the values of its parameters.
#[derive(Clone, Copy, Debug)]
pub struct ChosenDisk {
    /// The disk.
    pub entry: DiskEntry,
    /// The values of its parameters.
    pub parameters: ParameterValues,
}

impl ChosenDisk {
    /// The disk of `entry` with its default parameters.
    #[must_use]
    pub fn new(entry: DiskEntry) -> Self {
        let parameters = ParameterValues::defaults(entry.parameters);
        Self { entry, parameters }
    }

    /// Opens the disk on the file system of this machine. It calls `wake` when a sync or a job has ended.
    #[must_use]
    pub fn open(self, wake: Arc<dyn Wake>) -> SharedDisk {
        let system = SystemDisk::new();
        system.waker().set(Arc::clone(&wake));
        (self.entry.open)(DiskSettings {
            system: Rc::new(RefCell::new(system)),
            wake,
            parameters: self.parameters,
        })
    }
}

impl Default for ChosenDisk {
    fn default() -> Self {
        Self::new(SYSTEM)
    }
}

/// An open file, shared with the background jobs that use it.
#[derive(Debug)]
struct OpenFile {
    fd: File,
    path: PathBuf,
}

/// The file system of this machine. A forked child must create its own: the threads of its parent do
/// not exist there.
#[derive(Debug)]
pub struct SystemDisk {
    files: BTreeMap<FileId, Arc<OpenFile>>,
    last_id: u64,
    claimed: ClaimedFolder,
    finished_syncs: FinishedSyncs,
    sync_worker: Worker,
    removal_worker: Worker,
    job_worker: Worker,
}

impl Default for SystemDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl SystemDisk {
    /// Creates a handle to the file system, with no files open yet.
    #[must_use]
    pub fn new() -> Self {
        Self::sharing(DiskWaker::default(), ClaimedFolder::default())
    }

    fn sharing(waker: DiskWaker, claimed: ClaimedFolder) -> Self {
        let finished_syncs = FinishedSyncs::new(waker);
        Self {
            files: BTreeMap::new(),
            last_id: 0,
            claimed,
            sync_worker: Worker::new("disk-sync", finished_syncs.clone()),
            removal_worker: Worker::new("disk-remove", finished_syncs.clone()),
            job_worker: Worker::new("disk-job", finished_syncs.clone()),
            finished_syncs,
        }
    }

    /// Returns the handle for setting the waker that is called when an fsync or a job ends.
    #[must_use]
    pub fn waker(&self) -> DiskWaker {
        self.finished_syncs.waker.clone()
    }

    /// Runs `call` with the descriptor of file `id`. Repeats the call if a signal interrupts it.
    fn with<T>(
        &self,
        id: FileId,
        op: &'static str,
        mut call: impl FnMut(&File) -> Result<T, SystemError>,
    ) -> DiskResult<T> {
        let Some(open) = self.files.get(&id) else {
            let path = PathBuf::from(format!("(file {} is not open)", id.0));
            return Err(error_at(&path, SystemError::new(op, libc::EBADF)));
        };
        run_at(&open.path, || call(&open.fd))
    }
}

impl Disk for SystemDisk {
    fn open(&mut self, path: &Path, how: Open) -> DiskResult<FileId> {
        self.open_with(path, how, Access::Umask)
    }

    fn open_with(&mut self, path: &Path, how: Open, access: Access<'_>) -> DiskResult<FileId> {
        let purpose = match how {
            Open::Read => file::Purpose::Read,
            Open::Append => file::Purpose::Append,
            Open::Create => file::Purpose::Create,
            Open::CreateNew => file::Purpose::CreateNew,
        };
        let fd = run_at(path, || file::open_with(path, purpose, access))?;

        if how == Open::Read {
            run_at(path, || file::expect_regular(&fd))?;
            file::expect_sequential(&fd);
        }
        if how == Open::Create {
            // The lock tells `is_being_written` that the file is in use. Some file systems have no locks: ignore
            // that.
            let _is_locked = disk_call(|| file::try_lock(&fd));
        }

        self.last_id += 1;
        let id = FileId(self.last_id);
        let path = path.to_path_buf();
        self.files.insert(id, Arc::new(OpenFile { fd, path }));
        Ok(id)
    }

    fn copy_mode(&mut self, from: &Path, to: &Path) {
        disk_call(|| file::copy_mode(from, to));
    }

    fn close(&mut self, file: FileId) {
        // If the file was removed, closing it frees its blocks, which can take long: let a worker thread close it. Any
        // other file is closed at once, because `remove` frees no space while the file is open.
        let is_removed = |open: &OpenFile| disk_call(|| file::is_removed(&open.fd));
        match self.files.remove(&file) {
            Some(open) if self.removal_worker.is_running() && is_removed(&open) => {
                self.removal_worker.submit(Job::Close(open));
            }
            open => disk_call(|| drop(open)),
        }
    }

    fn len(&mut self, file: FileId) -> DiskResult<u64> {
        self.with(file, "fstat", file::length)
    }

    fn write(&mut self, file: FileId, bytes: &[u8]) -> DiskResult<usize> {
        if bytes.is_empty() {
            return Ok(0);
        }
        let taken = self.with(file, "write", |fd| file::append(fd, bytes))?;
        if taken == 0 {
            // Treat a write of 0 bytes as an error: otherwise the caller would retry forever.
            let path = &self.files[&file].path;
            return Err(error_at(path, SystemError::new("write", libc::EIO)));
        }
        Ok(taken)
    }

    fn read(&mut self, file: FileId, from: u64, into: &mut [u8]) -> DiskResult<usize> {
        let mut got = 0;
        while got < into.len() {
            let next = from.saturating_add(got as u64);
            let rest = &mut into[got..];
            match self.with(file, "pread", |fd| file::read_at(fd, next, rest))? {
                0 => break,
                more => got += more,
            }
        }
        Ok(got)
    }

    fn truncate(&mut self, file: FileId, len: u64) -> DiskResult<()> {
        self.with(file, "ftruncate", |fd| file::truncate(fd, len))
    }

    fn sync(&mut self, file: FileId, what: Sync) -> DiskResult<()> {
        self.with(file, "fsync", |fd| sync_now(fd, what))
    }

    fn write_back(&mut self, file: FileId) -> DiskResult<()> {
        self.with(file, "sync_file_range", file::write_back)
    }

    fn rewrite_lost_bytes(&mut self, path: &Path, from: u64) -> DiskResult<()> {
        let rewritten = disk_call(|| lost_bytes::rewrite_lost_bytes(path, from));
        rewritten.map_err(|error| error_at(path, system_error("rewrite", &error)))
    }

    fn start_sync(&mut self, file: FileId, what: Sync) {
        match self.len(file) {
            Ok(len) => {
                let open = Arc::clone(&self.files[&file]);
                let request = SyncRequest {
                    file,
                    open,
                    what,
                    len,
                };
                self.sync_worker.submit(Job::Sync(request));
            }
            Err(error) => self.finished_syncs.push(FinishedSync {
                file,
                len: 0,
                result: Err(error.cause),
            }),
        }
    }

    fn take_finished_sync(&mut self) -> Option<FinishedSync> {
        self.finished_syncs.pop()
    }

    fn new_handle(&self) -> Box<dyn Disk + Send> {
        Box::new(Self::sharing(self.waker(), self.claimed.clone()))
    }

    fn start_job(&mut self, job: DiskJob) {
        self.job_worker.submit(Job::Other(job));
    }

    fn write_in_background(
        &self,
        save: &Save,
        packer: Box<dyn Packer>,
    ) -> DiskResult<Box<dyn BackgroundSave>> {
        Ok(Box::new(JobSave::new(self, save, packer)))
    }

    fn finish_jobs(&mut self) {
        // This is no `disk_call`: a job that copies a snapshot takes long on a healthy disk too.
        self.job_worker.finish();
    }

    fn finish_jobs_within(&mut self, timeout: Micros) {
        self.job_worker
            .finish_within(Duration::from_micros(timeout.0));
    }

    fn rename(&mut self, from: &Path, to: &Path) -> DiskResult<()> {
        run_at(to, || file::protect_device(to))?;
        run_at(from, || file::rename(from, to))
    }

    fn link(&mut self, from: &Path, to: &Path) -> DiskResult<()> {
        run_at(from, || file::link(from, to))
    }

    fn is_linked(&mut self, path: &Path) -> bool {
        disk_call(|| file::is_linked(path))
    }

    fn stamp(&mut self, path: &Path) -> DiskResult<u64> {
        run_at(path, || file::status_changed(path))
    }

    fn times(&mut self, path: &Path) -> Option<FileTimes> {
        disk_call(|| file::times(path))
    }

    fn space(&mut self, path: &Path) -> DiskResult<DiskSpace> {
        run_at(path, || file::space(path))
    }

    fn remove(&mut self, path: &Path) -> DiskResult<()> {
        run_at(path, || file::unlink(path))
    }

    fn is_being_written(&mut self, path: &Path) -> bool {
        let found = run_at(path, || file::open(path, file::Purpose::Read));
        found.is_ok_and(|fd| !disk_call(|| file::try_lock(&fd)))
    }

    fn is_running(&mut self, pid: u32) -> bool {
        process::is_running(pid)
    }

    fn start_removal(&mut self, path: &Path) {
        // Open the file first, so `remove` only unlinks it. A worker thread closes it, which frees the blocks.
        let kept = run_at(path, || file::open(path, file::Purpose::Keep));
        if self.remove(path).is_ok()
            && let Ok(fd) = kept
        {
            let path = path.to_path_buf();
            self.removal_worker
                .submit(Job::Close(Arc::new(OpenFile { fd, path })));
        }
    }

    fn sync_folder(&mut self, path: &Path) -> DiskResult<()> {
        let folder = run_at(path, || file::open(path, file::Purpose::Folder))?;
        match run_at(path, || file::sync_all(&folder)) {
            // Some file systems cannot sync directories and answer EINVAL.
            Err(error) if error.cause.errno == libc::EINVAL => Ok(()),
            other => other,
        }
    }

    fn make_folder(&mut self, path: &Path) -> DiskResult<()> {
        self.make_folder_with(path, Access::Umask)
    }

    fn make_folder_with(&mut self, path: &Path, access: Access<'_>) -> DiskResult<()> {
        match run_at(path, || file::make_folder(path, access)) {
            Err(error) if error.cause.errno == libc::EEXIST && path.is_dir() => Ok(()),
            other => other,
        }
    }

    fn claim_folder(&mut self, path: &Path, claim: Claim) -> DiskResult<()> {
        run_at(path, || self.claimed.claim(path, claim))
    }

    fn remove_folder(&mut self, path: &Path) -> DiskResult<()> {
        run_at(path, || file::remove_folder(path))
    }

    fn file_names(&mut self, path: &Path) -> DiskResult<Vec<String>> {
        names_in(path, |kind| !kind.is_dir())
    }

    fn folder_names(&mut self, path: &Path) -> DiskResult<Vec<String>> {
        names_in(path, |kind| kind.is_dir())
    }
}

/// The names of the `wanted` entries of a directory. Skips names that are not UTF-8: this server creates none.
fn names_in(path: &Path, wanted: fn(FileType) -> bool) -> DiskResult<Vec<String>> {
    let read = || -> std::io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            if wanted(entry.file_type()?)
                && let Ok(name) = entry.file_name().into_string()
            {
                names.push(name);
            }
        }
        Ok(names)
    };

    match disk_call(read) {
        Ok(names) => Ok(names),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error_at(path, system_error("readdir", &error))),
    }
}

fn sync_now(fd: &File, what: Sync) -> Result<(), SystemError> {
    match what {
        Sync::Data => file::sync_data(fd),
        Sync::All => file::sync_all(fd),
    }
}

/// Repeats `call` while signals interrupt it, and adds `path` to its error.
fn run_at<T>(path: &Path, call: impl FnMut() -> Result<T, SystemError>) -> DiskResult<T> {
    disk_call(|| retry_interrupted(call)).map_err(|fault| error_at(path, fault))
}

fn error_at(path: &Path, cause: SystemError) -> DiskError {
    let path = path.to_path_buf();
    DiskError { path, cause }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn a_file_with_a_name_is_closed_while_the_worker_frees_another() {
        let folder = tempfile::tempdir().unwrap();
        let mut disk = SystemDisk::new();
        let (release, released) = mpsc::channel::<()>();
        let slow_job = Box::new(move || assert!(released.recv().is_err()));
        disk.removal_worker.submit(Job::Other(slow_job));

        let file = disk
            .open(&folder.path().join("copy"), Open::Create)
            .unwrap();
        let open = Arc::downgrade(&disk.files[&file]);
        disk.close(file);
        let is_closed = open.upgrade().is_none();
        drop(release);
        assert!(is_closed, "removing the file would not free its space");
    }
}
