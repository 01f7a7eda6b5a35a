//! Records which bytes of a server's files a completed fsync has covered, so that the others can be discarded.
//!
//! A killed process loses nothing that it has written, because the page cache survives. A power failure can take all
//! that was not synced. To emulate one, the persistence backend gets a [`Disk`] that passes on every call, and appends
//! `INODE LENGTH` to a journal before it reports a successful sync. Changes of file names are not rolled back.
//! Snapshots are written through another disk, and are synced before they get their names, so they stay whole.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::SystemTime;

use anyhow::{Context as _, Result};
use dovetail_base::Micros;
use dovetail_seam::disk::{Disk, DiskError, DiskJob, DiskResult, FileId, FinishedSync, Open, Sync};
use dovetail_seam::persistence::PersistenceEntry;
use dovetail_seam::poller::SystemError;
use dovetail_server::Backends;

/// The value of `persistence-backend` that selects the backend with the journal.
pub(super) const BACKEND: &str = "journaled";

/// The name of the journal in the server's directory.
const JOURNAL: &str = "syncs.journal";
/// The file to which the test kit sends a server's messages.
const SERVER_LOG: &str = "stdout.log";

/// Adds [`BACKEND`], which is the backend `name` on a disk with a journal.
pub(crate) fn add_to(backends: Backends, name: &str) -> Result<Backends> {
    static WRAPPED: OnceLock<&PersistenceEntry> = OnceLock::new();
    let found = backends.persistence().iter().find(|row| row.name == name);
    let found = found.with_context(|| format!("unknown persistence backend '{name}'"))?;
    WRAPPED.get_or_init(|| found);

    let mut entry = PersistenceEntry::new(BACKEND, |disk, settings| {
        let disk = JournaledDisk::new(disk.borrow().new_handle(), &settings.dir);
        (WRAPPED.wait().open)(Rc::new(RefCell::new(disk)), settings)
    });
    entry.writes_checkpoints = found.writes_checkpoints;
    Ok(backends.with_persistence(entry)?)
}

/// What an emulated power failure has done to the files of a dead server.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Damage {
    pub(super) discarded_bytes: u64,
    /// Whether some file was written around the journal, so that nobody knows how much of it would have survived.
    pub(super) has_unseen_writes: bool,
}

/// The length and the time of the last change of some files, by their paths.
#[derive(Debug, Default)]
pub(super) struct FileStates(BTreeMap<PathBuf, (u64, SystemTime)>);

impl FileStates {
    /// All files below `directory`, apart from the journal and the server's log.
    pub(super) fn of(directory: &Path) -> Result<Self> {
        let mut states = Self::default();
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            match fs::metadata(&path) {
                // A running server may have removed it meanwhile.
                Err(_) => {}
                Ok(file) if file.is_dir() => states.0.extend(Self::of(&path)?.0),
                Ok(_) if path.ends_with(JOURNAL) || path.ends_with(SERVER_LOG) => {}
                Ok(file) => drop(states.0.insert(path, (file.len(), file.modified()?))),
            }
        }
        Ok(states)
    }
}

/// Cuts each file that a dead server has written in `directory` to the length that was synced. `saved` has the files from
/// before the writes that can be lost.
pub(super) fn discard_unsynced(directory: &Path, saved: &FileStates) -> Result<Damage> {
    let journal = match fs::read_to_string(directory.join(JOURNAL)) {
        // The backend has written only snapshots.
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        journal => journal.context("reading the journal of fsyncs")?,
    };
    // The server may have died in the middle of the last line. It has not learned of that sync then.
    let complete = journal.rsplit_once('\n').unwrap_or_default().0;
    let mut synced = BTreeMap::<u64, u64>::new();
    for line in complete.lines() {
        let (inode, len) = line.split_once(' ').unwrap_or_default();
        synced.insert(inode.parse()?, len.parse()?);
    }

    let mut damage = Damage::default();
    for (path, state @ (len, _)) in FileStates::of(directory)?.0 {
        match synced.get(&fs::metadata(&path)?.ino()) {
            Some(&synced) if synced < len => {
                File::options().write(true).open(&path)?.set_len(synced)?;
                damage.discarded_bytes += len - synced;
            }
            Some(_) => {}
            None => damage.has_unseen_writes |= saved.0.get(&path) != Some(&state),
        }
    }
    Ok(damage)
}

#[derive(Debug)]
struct JournaledDisk {
    disk: Box<dyn Disk + Send>,
    directory: PathBuf,
    /// The inode of each file that this handle has opened. It stays after `close`, because a sync may end later.
    inodes: BTreeMap<FileId, u64>,
}

impl JournaledDisk {
    fn new(disk: Box<dyn Disk + Send>, directory: &Path) -> Self {
        Self {
            disk,
            directory: directory.to_owned(),
            inodes: BTreeMap::new(),
        }
    }

    /// Records that the first `len` bytes of `file` survive a power failure.
    fn record(&self, file: FileId, len: u64) -> DiskResult<()> {
        let line = format!("{} {len}\n", self.inodes[&file]);
        let path = self.directory.join(JOURNAL);
        let journal = File::options().create(true).append(true).open(&path);
        let written = journal.and_then(|mut journal| journal.write_all(line.as_bytes()));
        written.map_err(|error| disk_error("write", &path, &error))
    }
}

/// Keeps the file at `path` open for good. Otherwise a later snapshot could get its inode, and be cut to its length.
/// Returns whether the inode is new.
fn reserve_inode(path: &Path, inode: u64) -> DiskResult<bool> {
    static RESERVED: Mutex<BTreeMap<u64, File>> = Mutex::new(BTreeMap::new());
    let file = File::open(path).map_err(|error| disk_error("open", path, &error))?;
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    Ok(reserved.insert(inode, file).is_none())
}

fn disk_error(op: &'static str, path: &Path, error: &io::Error) -> DiskError {
    let errno = error.raw_os_error().unwrap_or(libc::EIO);
    DiskError {
        path: path.to_owned(),
        cause: SystemError { op, errno },
    }
}

impl Disk for JournaledDisk {
    fn open(&mut self, path: &Path, how: Open) -> DiskResult<FileId> {
        let file = self.disk.open(path, how)?;
        let metadata = fs::metadata(path).map_err(|error| disk_error("stat", path, &error))?;
        self.inodes.insert(file, metadata.ino());
        // A file that exists before it is first opened here is a finished snapshot, to which a backend may append.
        let is_new = reserve_inode(path, metadata.ino())?;
        if is_new || matches!(how, Open::Create | Open::CreateNew) {
            self.record(file, metadata.len())?;
        }
        Ok(file)
    }

    fn sync(&mut self, file: FileId, what: Sync) -> DiskResult<()> {
        let len = self.disk.len(file)?;
        self.disk.sync(file, what)?;
        self.record(file, len)
    }

    fn take_finished_sync(&mut self) -> Option<FinishedSync> {
        let mut sync = self.disk.take_finished_sync()?;
        if sync.result.is_ok() {
            let recorded = self.record(sync.file, sync.len);
            sync.result = recorded.map_err(|error| error.cause);
        }
        Some(sync)
    }

    fn new_handle(&self) -> Box<dyn Disk + Send> {
        Box::new(Self::new(self.disk.new_handle(), &self.directory))
    }

    fn close(&mut self, file: FileId) {
        self.disk.close(file);
    }

    fn len(&mut self, file: FileId) -> DiskResult<u64> {
        self.disk.len(file)
    }

    fn write(&mut self, file: FileId, bytes: &[u8]) -> DiskResult<usize> {
        self.disk.write(file, bytes)
    }

    fn read(&mut self, file: FileId, at: u64, into: &mut [u8]) -> DiskResult<usize> {
        self.disk.read(file, at, into)
    }

    fn truncate(&mut self, file: FileId, len: u64) -> DiskResult<()> {
        self.disk.truncate(file, len)
    }

    fn write_back(&mut self, file: FileId) -> DiskResult<()> {
        self.disk.write_back(file)
    }

    fn start_sync(&mut self, file: FileId, what: Sync) {
        self.disk.start_sync(file, what);
    }

    fn start_job(&mut self, job: DiskJob) {
        self.disk.start_job(job);
    }

    fn finish_jobs_within(&mut self, timeout: Micros) {
        self.disk.finish_jobs_within(timeout);
    }

    fn finish_jobs(&mut self) {
        self.disk.finish_jobs();
    }

    fn rename(&mut self, from: &Path, to: &Path) -> DiskResult<()> {
        self.disk.rename(from, to)
    }

    fn remove(&mut self, path: &Path) -> DiskResult<()> {
        self.disk.remove(path)
    }

    fn is_being_written(&mut self, path: &Path) -> bool {
        self.disk.is_being_written(path)
    }

    fn is_running(&mut self, pid: u32) -> bool {
        self.disk.is_running(pid)
    }

    fn start_removal(&mut self, path: &Path) {
        self.disk.start_removal(path);
    }

    fn sync_folder(&mut self, path: &Path) -> DiskResult<()> {
        self.disk.sync_folder(path)
    }

    fn make_folder(&mut self, path: &Path) -> DiskResult<()> {
        self.disk.make_folder(path)
    }

    fn file_names(&mut self, path: &Path) -> DiskResult<Vec<String>> {
        self.disk.file_names(path)
    }
}

#[cfg(test)]
mod tests {
    use dovetail_backends::disk::SystemDisk;
    use dovetail_testkit::process::TempDir;

    use super::*;

    #[test]
    fn only_bytes_written_before_a_completed_sync_survive() {
        let directory = TempDir::new().unwrap();
        let path = |name: &str| directory.path().join(name);
        let mut disk = JournaledDisk::new(SystemDisk::new().new_handle(), directory.path());
        disk.make_folder(&path("aof")).unwrap();
        fs::write(path("foreign"), "kept").unwrap();
        let saved = FileStates::of(directory.path()).unwrap();
        let [never, blocking, background] = ["never", "temporary", "aof/background"].map(|name| {
            let file = disk.open(&path(name), Open::CreateNew).unwrap();
            disk.write(file, b"early").unwrap();
            file
        });
        disk.sync(blocking, Sync::Data).unwrap();
        disk.rename(&path("temporary"), &path("renamed")).unwrap();
        disk.start_sync(background, Sync::Data);
        for file in [never, blocking, background] {
            disk.write(file, b" late").unwrap();
        }
        let timeout = std::time::Duration::from_secs(120);
        let has_ended = || Ok(disk.take_finished_sync().is_some());
        crate::load::wait_until(timeout, "the sync has not ended", has_ended).unwrap();

        let damage = discard_unsynced(directory.path(), &saved).unwrap();
        assert_eq!(
            (damage.discarded_bytes, damage.has_unseen_writes),
            (20, false)
        );
        let left = ["never", "renamed", "aof/background", "foreign"];
        let left = left.map(|name| fs::read_to_string(path(name)).unwrap());
        assert_eq!(left, ["", "early", "early", "kept"]);

        fs::write(path("foreign"), "never synced").unwrap();
        let damage = discard_unsynced(directory.path(), &saved).unwrap();
        assert!(damage.has_unseen_writes);
    }
}
