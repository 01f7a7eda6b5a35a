//! A simulated child process: the disk calls of its job, and how it ends.

use crate::parts::disk::SimDisk;
use crate::parts::meter::unmeasured;
use dovetail_base::rng::Rng;
use dovetail_seam::disk::{
    Disk, DiskError, DiskJob, DiskResult, FileId, FinishedSync, NullDisk, Open, Sync,
};
use dovetail_seam::error::SeamError;
use dovetail_seam::host::{ChildEnd, ChildProgress, Job, ProgressReporter};
use dovetail_seam::poller::SystemError;
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};

/// The signal that ends children here.
const KILL: i32 = libc::SIGKILL;

/// Counts the written keys and keeps the sent bytes.
#[derive(Default)]
struct ProgressCounter {
    keys: u64,
    sent: VecDeque<Vec<u8>>,
}

impl ProgressReporter for ProgressCounter {
    fn report_keys(&mut self, keys: u64) {
        self.keys = keys;
    }

    fn pause(&mut self, _micros: u64) {}

    fn send(&mut self, bytes: &[u8]) -> Result<(), SeamError> {
        let _unmeasured = unmeasured();
        self.sent.push_back(bytes.to_vec());
        Ok(())
    }
}

/// A recorded disk call.
#[derive(Debug)]
enum Call {
    Open(FileId, PathBuf, Open),
    Write(FileId, Vec<u8>),
    Sync(FileId, Sync),
    Close(FileId),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
    SyncFolder(PathBuf),
}

/// A simulated child process.
pub(super) struct Child {
    /// The remaining recorded calls, and how many of them each tick carries out at most.
    calls: VecDeque<Call>,
    pace: u64,
    /// The child is killed after this many further calls.
    left: Option<u64>,
    /// Its open files, by the ids that the job knows.
    open: BTreeMap<FileId, FileId>,
    /// Files that it has created and not renamed yet.
    unfinished: Vec<PathBuf>,
    /// How it has ended, and after how many ticks that is reported.
    end: Option<ChildEnd>,
    reported_after: u64,
    keys: u64,
    /// Output that the parent has not read yet.
    sent: VecDeque<Vec<u8>>,
}

impl Child {
    /// Runs a job directly on the disk.
    pub(super) fn at_once(
        disk: &mut SimDisk,
        left: Option<u64>,
        reported_after: u64,
        job: &mut Job<'_>,
    ) -> Self {
        let mut progress = ProgressCounter::default();
        let mut dying = DyingDisk {
            disk: disk.clone(),
            left,
        };
        let done = job(&mut dying, &mut progress);

        let end = match done {
            _ if dying.left == Some(0) => ChildEnd::Killed(KILL),
            Ok(()) => ChildEnd::Done,
            Err(why) => ChildEnd::Failed(why),
        };

        Self {
            calls: VecDeque::new(),
            pace: 0,
            left: None,
            open: BTreeMap::new(),
            unfinished: Vec::new(),
            end: Some(end),
            reported_after,
            keys: progress.keys,
            sent: progress.sent,
        }
    }

    /// Records the calls of a job, to carry out at most `pace` of them per tick.
    pub(super) fn step_by_step(left: Option<u64>, pace: u64, job: &mut Job<'_>) -> Self {
        let mut progress = ProgressCounter::default();
        let mut recorder = RecordingDisk::default();
        job(&mut recorder, &mut progress).expect("recording calls never fails");

        Self {
            calls: recorder.calls.into(),
            pace,
            left,
            open: BTreeMap::new(),
            unfinished: Vec::new(),
            end: None,
            reported_after: 0,
            keys: progress.keys,
            sent: progress.sent,
        }
    }

    pub(super) fn progress(&self) -> ChildProgress {
        ChildProgress {
            keys: self.keys,
            ..ChildProgress::default()
        }
    }

    /// The next piece of its output.
    pub(super) fn take_output(&mut self) -> Option<Vec<u8>> {
        self.sent.pop_front()
    }

    /// How it has ended, once that may be reported.
    pub(super) fn take_end(&mut self) -> Option<ChildEnd> {
        // A failure is reported although the parent has not read everything.
        let has_failed = !matches!(self.end, None | Some(ChildEnd::Done));
        if self.reported_after == 0 && (has_failed || self.sent.is_empty()) {
            self.end.take()
        } else {
            None
        }
    }

    pub(super) fn tick(&mut self, disk: &mut SimDisk, rng: &mut Rng) {
        self.reported_after = self.reported_after.saturating_sub(1);
        if self.end.is_some() || disk.is_dead() {
            return;
        }

        for _ in 0..rng.below(self.pace + 1) {
            match self.step(disk) {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => {
                    self.clean_up(disk);
                    self.end = Some(ChildEnd::Failed(error.into()));
                    break;
                }
            }
        }
    }

    /// Carries out the next call; returns false when the child has ended.
    fn step(&mut self, disk: &mut SimDisk) -> DiskResult<bool> {
        if let Some(left) = &mut self.left {
            if *left == 0 {
                self.close_all(disk);
                self.end = Some(ChildEnd::Killed(KILL));
                return Ok(false);
            }
            *left -= 1;
        }

        let Some(call) = self.calls.pop_front() else {
            self.end = Some(ChildEnd::Done);
            return Ok(false);
        };

        match call {
            Call::Open(id, path, how) => {
                let file = disk.open(&path, how)?;
                self.open.insert(id, file);
                self.unfinished.push(path);
            }
            Call::Write(id, mut bytes) => {
                let taken = disk.write(self.open[&id], &bytes)?;
                if taken < bytes.len() {
                    bytes.drain(..taken);
                    self.calls.push_front(Call::Write(id, bytes));
                }
            }
            Call::Sync(id, what) => disk.sync(self.open[&id], what)?,
            Call::Close(id) => {
                if let Some(file) = self.open.remove(&id) {
                    disk.close(file);
                }
            }
            Call::Rename(from, to) => {
                disk.rename(&from, &to)?;
                self.unfinished.retain(|path| *path != from);
            }
            Call::Remove(path) => disk.remove(&path)?,
            Call::SyncFolder(path) => disk.sync_folder(&path)?,
        }
        Ok(true)
    }

    /// Closes all files, as the operating system does when a process ends.
    pub(super) fn close_all(&mut self, disk: &mut SimDisk) {
        for file in std::mem::take(&mut self.open).into_values() {
            disk.close(file);
        }
    }

    /// Removes unfinished files, as a job does when one of its calls fails.
    fn clean_up(&mut self, disk: &mut SimDisk) {
        self.close_all(disk);
        for path in self.unfinished.drain(..) {
            drop(disk.remove(&path));
        }
    }
}

fn refusal<T>(path: &Path, errno: i32) -> DiskResult<T> {
    Err(DiskError {
        path: path.to_path_buf(),
        cause: SystemError { op: "child", errno },
    })
}

/// A disk that records all calls and lets them succeed.
#[derive(Debug, Default)]
struct RecordingDisk {
    calls: Vec<Call>,
    files: u64,
}

impl Disk for RecordingDisk {
    fn open(&mut self, path: &Path, how: Open) -> DiskResult<FileId> {
        self.files += 1;
        let id = FileId(self.files);
        self.calls.push(Call::Open(id, path.to_path_buf(), how));
        Ok(id)
    }

    fn close(&mut self, file: FileId) {
        self.calls.push(Call::Close(file));
    }

    fn len(&mut self, _file: FileId) -> DiskResult<u64> {
        refusal(Path::new(""), libc::ENOSYS)
    }

    fn write(&mut self, file: FileId, bytes: &[u8]) -> DiskResult<usize> {
        // Write in two halves, so that the child can be killed in between.
        let (first, second) = bytes.split_at(bytes.len() / 2);
        for half in [first, second] {
            if !half.is_empty() {
                self.calls.push(Call::Write(file, half.to_vec()));
            }
        }
        Ok(bytes.len())
    }

    fn read(&mut self, _file: FileId, _at: u64, _into: &mut [u8]) -> DiskResult<usize> {
        refusal(Path::new(""), libc::ENOSYS)
    }

    fn truncate(&mut self, _file: FileId, _len: u64) -> DiskResult<()> {
        refusal(Path::new(""), libc::ENOSYS)
    }

    fn sync(&mut self, file: FileId, what: Sync) -> DiskResult<()> {
        self.calls.push(Call::Sync(file, what));
        Ok(())
    }

    fn start_sync(&mut self, _file: FileId, _what: Sync) {}

    fn take_finished_sync(&mut self) -> Option<FinishedSync> {
        None
    }

    fn new_handle(&self) -> Box<dyn Disk + Send> {
        Box::new(NullDisk)
    }

    fn start_job(&mut self, job: DiskJob) {
        job();
    }

    fn finish_jobs(&mut self) {}

    fn rename(&mut self, from: &Path, to: &Path) -> DiskResult<()> {
        let call = Call::Rename(from.to_path_buf(), to.to_path_buf());
        self.calls.push(call);
        Ok(())
    }

    fn remove(&mut self, path: &Path) -> DiskResult<()> {
        self.calls.push(Call::Remove(path.to_path_buf()));
        Ok(())
    }

    fn start_removal(&mut self, _path: &Path) {}

    fn sync_folder(&mut self, path: &Path) -> DiskResult<()> {
        self.calls.push(Call::SyncFolder(path.to_path_buf()));
        Ok(())
    }

    fn make_folder(&mut self, path: &Path) -> DiskResult<()> {
        refusal(path, libc::ENOSYS)
    }

    fn file_names(&mut self, path: &Path) -> DiskResult<Vec<String>> {
        refusal(path, libc::ENOSYS)
    }
}

/// A disk that stops working after a number of calls, as if the child had been killed.
#[derive(Debug)]
struct DyingDisk {
    disk: SimDisk,
    /// The remaining calls; `None` means no limit.
    left: Option<u64>,
}

impl DyingDisk {
    /// Counts a call; returns whether the child was killed before it.
    fn is_killed(&mut self) -> bool {
        match &mut self.left {
            Some(0) => true,
            Some(left) => {
                *left -= 1;
                false
            }
            None => false,
        }
    }

    fn call<T>(
        &mut self,
        path: &Path,
        work: impl FnOnce(&mut SimDisk) -> DiskResult<T>,
    ) -> DiskResult<T> {
        if self.is_killed() {
            return refusal(path, libc::EIO);
        }
        work(&mut self.disk)
    }
}

impl Disk for DyingDisk {
    fn open(&mut self, path: &Path, how: Open) -> DiskResult<FileId> {
        self.call(path, |disk| disk.open(path, how))
    }

    fn close(&mut self, file: FileId) {
        self.disk.close(file);
    }

    fn len(&mut self, file: FileId) -> DiskResult<u64> {
        self.call(Path::new(""), |disk| disk.len(file))
    }

    fn write(&mut self, file: FileId, bytes: &[u8]) -> DiskResult<usize> {
        self.call(Path::new(""), |disk| disk.write(file, bytes))
    }

    fn read(&mut self, file: FileId, at: u64, into: &mut [u8]) -> DiskResult<usize> {
        self.call(Path::new(""), |disk| disk.read(file, at, into))
    }

    fn truncate(&mut self, file: FileId, len: u64) -> DiskResult<()> {
        self.call(Path::new(""), |disk| disk.truncate(file, len))
    }

    fn sync(&mut self, file: FileId, what: Sync) -> DiskResult<()> {
        self.call(Path::new(""), |disk| disk.sync(file, what))
    }

    fn start_sync(&mut self, file: FileId, what: Sync) {
        if !self.is_killed() {
            self.disk.start_sync(file, what);
        }
    }

    fn take_finished_sync(&mut self) -> Option<FinishedSync> {
        None
    }

    fn new_handle(&self) -> Box<dyn Disk + Send> {
        self.disk.new_handle()
    }

    fn start_job(&mut self, job: DiskJob) {
        job();
    }

    fn finish_jobs(&mut self) {}

    fn rename(&mut self, from: &Path, to: &Path) -> DiskResult<()> {
        self.call(from, |disk| disk.rename(from, to))
    }

    fn remove(&mut self, path: &Path) -> DiskResult<()> {
        self.call(path, |disk| disk.remove(path))
    }

    fn start_removal(&mut self, path: &Path) {
        if !self.is_killed() {
            self.disk.start_removal(path);
        }
    }

    fn sync_folder(&mut self, path: &Path) -> DiskResult<()> {
        self.call(path, |disk| disk.sync_folder(path))
    }

    fn make_folder(&mut self, path: &Path) -> DiskResult<()> {
        self.call(path, |disk| disk.make_folder(path))
    }

    fn file_names(&mut self, path: &Path) -> DiskResult<Vec<String>> {
        self.call(path, |disk| disk.file_names(path))
    }
}
