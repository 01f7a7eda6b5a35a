//! A simulated disk in memory. A crash loses unsynced bytes and tears writes, and calls can be made to fail.
//! All random choices follow from a seed.
//!
//! Shape: a [`SimDisk`] is a handle, and its clones are the same disk, so that a restarted server finds the
//! files of the previous one. A test keeps one handle and plans faults with it: failing calls, a capacity, a
//! call at which the machine crashes, the duration of background syncs. Time passes by [`SimDisk::tick`].

mod faults;
mod image;
mod names;
#[cfg(test)]
mod tests;

pub use faults::Call;
pub use image::TornWrite;

use super::meter::Unmeasured;
use dovetail_backends::persistence::JobSave;
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_seam::disk::{
    Disk, DiskError, DiskJob, DiskResult, DiskSpace, FileId, FinishedSync, Open, Sync,
};
use dovetail_seam::persistence::Save;
use dovetail_seam::poller::{SystemError, Wake};
use dovetail_seam::save_file::{BackgroundSave, Packer};
use faults::{CallOutcome, Faults};
use image::{FileImage, SyncSnapshot, below};
use names::{Names, Node};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// The step at which a job starts that never ends by itself.
const HANGING: u64 = u64::MAX;

/// The size that a disk without a capacity reports.
const UNLIMITED_BYTES: u64 = 1 << 40;

/// A background sync in progress.
#[derive(Debug)]
struct RunningSync {
    file: usize,
    len: u64,
    covered: SyncSnapshot,
    ends_at: u64,
    /// Another sync of the file was requested meanwhile, at this length.
    repeat_len: Option<u64>,
}

#[derive(Debug)]
struct OpenFile {
    path: PathBuf,
    file: usize,
    is_written: bool,
}

/// Counters, for tests that count calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskStats {
    /// All calls; see [`SimDisk::crash_at_call`].
    pub calls: u64,
    /// Successful writes.
    pub writes: u64,
    /// Successful file syncs, in the background or not.
    pub syncs: u64,
    /// Bytes written.
    pub bytes: u64,
    /// Failed syncs of files or folders: after one, data may be lost.
    pub failed_syncs: u64,
    /// Calls that were made to fail.
    pub faults: u64,
}

struct DiskState {
    rng: Rng,
    names: Names,
    images: Vec<FileImage>,
    open: BTreeMap<FileId, OpenFile>,
    last_id: u64,
    running_syncs: BTreeMap<FileId, RunningSync>,
    ended: VecDeque<FinishedSync>,
    wake: Option<Arc<dyn Wake>>,
    /// Started jobs, and when each may run.
    jobs: VecDeque<(u64, DiskJob)>,
    step: u64,
    sync_steps: RangeInclusive<u64>,
    job_steps: RangeInclusive<u64>,
    faults: Faults,
    torn_writes: Vec<TornWrite>,
    stats: DiskStats,
}

impl fmt::Debug for DiskState {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("DiskState")
            .field("names", &self.names)
            .field("open", &self.open)
            .field("running_syncs", &self.running_syncs)
            .field("step", &self.step)
            .field("stats", &self.stats)
            .finish_non_exhaustive()
    }
}

/// A simulated disk. Clones are handles to the same disk.
#[derive(Clone, Debug)]
pub struct SimDisk(Arc<Mutex<DiskState>>);

impl SimDisk {
    /// The folder that exists from the beginning.
    pub const HOME: &str = "/data";

    /// An empty disk. By default writes are complete, no call fails, a power loss cuts unsynced data at any
    /// byte, background syncs take one to four ticks, and jobs run at once.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(DiskState {
            rng: Rng::new(seed),
            names: Names::with(Path::new(Self::HOME)),
            images: Vec::new(),
            open: BTreeMap::new(),
            last_id: 0,
            running_syncs: BTreeMap::new(),
            ended: VecDeque::new(),
            wake: None,
            jobs: VecDeque::new(),
            step: 0,
            sync_steps: 1..=4,
            job_steps: 0..=0,
            faults: Faults::default(),
            torn_writes: vec![TornWrite::Prefix],
            stats: DiskStats::default(),
        })))
    }

    /// Sets the waker to call when a background sync has ended.
    pub fn set_wake(&self, wake: Arc<dyn Wake>) {
        self.state().wake = Some(wake);
    }

    /// Sets what a power loss may leave after the synced bytes. One of the kinds is drawn for every file.
    ///
    /// # Panics
    /// When the list is empty.
    pub fn set_torn_writes(&self, torn_writes: &[TornWrite]) {
        assert!(!torn_writes.is_empty(), "something is left of every file");
        self.state().torn_writes = torn_writes.to_vec();
    }

    /// Limits the total size of all files; `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state().faults.capacity = bytes;
    }

    /// Makes the disk say that its files take memory, as those of a tmpfs do.
    pub fn set_in_memory(&self, is_in_memory: bool) {
        self.state().faults.is_in_memory = is_in_memory;
    }

    /// Of 256 writes, this many accept only a part of the bytes.
    pub fn set_short_writes(&self, of_256: u64) {
        self.state().faults.short_writes = of_256;
    }

    /// Makes the `nth` call of a kind from now on fail; 1 is the next.
    pub fn fail_nth(&self, call: Call, nth: u64, errno: i32) {
        self.state().faults.fail_nth(call, nth, errno);
    }

    /// Makes calls of a kind fail with a probability of `of_256` / 256.
    pub fn fail_often(&self, call: Call, of_256: u64, errno: i32) {
        self.state().faults.fail_often(call, of_256, errno);
    }

    /// Makes calls of a kind block the program for `span`, once in each iteration, until [`Self::clear_faults`].
    pub fn block_calls(&self, call: Call, span: Micros) {
        self.state().faults.blocking = Some((call, span));
    }

    /// For how long the program must be blocked for its latest calls.
    #[must_use]
    pub fn take_stall(&self) -> Option<Micros> {
        self.state().faults.stall.take()
    }

    /// Removes all planned failures and the capacity limit. Returns whether a planned `nth` failure had not
    /// happened yet.
    pub fn clear_faults(&self) -> bool {
        self.state().faults.clear_faults()
    }

    /// Makes the machine crash at call number `call` (see [`DiskStats::calls`]): a write happens in part,
    /// other calls happen or not at random, and all later calls fail until `crash_process` or `crash_power`.
    /// `None` cancels the plan.
    pub fn crash_at_call(&self, call: Option<u64>) {
        let mut state = self.state();
        state.faults.crash_call = call;
        state.faults.crash_nth = None;
    }

    /// Makes the machine crash at the `nth` call of a kind from now on; 1 is the next.
    pub fn crash_at_nth(&self, call: Call, nth: u64) {
        self.state().faults.crash_nth = Some((call, nth));
    }

    /// Whether the planned crash has happened.
    #[must_use]
    pub fn is_dead(&self) -> bool {
        self.state().faults.is_dead
    }

    /// Sets the range from which the duration of background syncs is drawn, in ticks.
    pub fn set_sync_steps(&self, steps: RangeInclusive<u64>) {
        self.state().sync_steps = steps;
    }

    /// Sets the range from which the ticks until a job runs are drawn. It runs as a whole, in one tick.
    pub fn set_job_steps(&self, steps: RangeInclusive<u64>) {
        self.state().job_steps = steps;
    }

    /// Lets one tick pass: ends background syncs whose time has come, and runs jobs.
    pub fn tick(&self) {
        let mut state = self.state();
        state.step += 1;
        state.end_syncs(When::Due);
        drop(state);
        self.run_jobs(When::Due);
    }

    /// Whether a background sync or job runs.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        let state = self.state();
        state.has_syncs() || !state.jobs.is_empty()
    }

    /// Ends all background syncs and jobs now.
    pub fn finish(&self) {
        self.run_jobs(When::Now);
        let mut state = self.state();
        while state.has_syncs() {
            state.end_syncs(When::Now);
        }
    }

    /// Makes the running jobs hang until somebody waits for them. Later jobs overtake them, as on the thread of another handle.
    pub fn hang_running_jobs(&self) {
        for (starts_at, _) in &mut self.state().jobs {
            *starts_at = HANGING;
        }
    }

    /// Runs jobs in the order in which they were started.
    fn run_jobs(&self, when: When) {
        loop {
            let mut state = self.state();
            let step = state.step;
            let mut starts = state.jobs.iter().map(|(at, _)| *at).enumerate();
            let next = starts.find(|&(_, at)| when == When::Now || at != HANGING);
            let Some((index, _)) = next.filter(|&(_, at)| when == When::Now || at <= step) else {
                return;
            };

            let job = state.jobs.remove(index);
            // The job uses the disk itself.
            drop(state);
            if let Some((_, job)) = job {
                job();
            }

            if let Some(wake) = &self.state().wake {
                wake.wake();
            }
        }
    }

    fn state(&self) -> Unmeasured<'_, DiskState> {
        Unmeasured::lock(&self.0)
    }

    /// The process has crashed: closes its files and drops its background syncs and jobs. All written bytes
    /// stay.
    pub fn crash_process(&self) {
        // What a job owns may use the disk when it is dropped.
        let jobs = std::mem::take(&mut self.state().jobs);
        drop(jobs);

        let mut state = self.state();
        state.open.clear();
        state.running_syncs.clear();
        state.ended.clear();
        state.wake = None;
        state.faults.is_dead = false;
        state.faults.crash_call = None;
        state.faults.crash_nth = None;
    }

    /// The power was lost and is back: synced data is there, unsynced data may be lost.
    pub fn crash_power(&self) {
        self.crash_process();

        let mut state = self.state();
        let DiskState {
            rng,
            names,
            images,
            torn_writes,
            ..
        } = &mut *state;

        names.lose_power(rng);
        for image in images {
            let tear = torn_writes[below(rng, torn_writes.len())];
            image.lose_power(tear, rng);
        }
    }

    /// Replaces the disk by an empty one. No program may use it.
    pub fn wipe(&self) {
        self.state().names = Names::with(Path::new(Self::HOME));
    }

    /// The total size of all files.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.state().used()
    }

    /// The counters so far.
    #[must_use]
    pub fn stats(&self) -> DiskStats {
        self.state().stats
    }

    /// The content of a file, without counting as a call.
    #[must_use]
    pub fn peek(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.state();
        match state.names.get(path)? {
            Node::File(file) => Some(state.images[file].live.clone()),
            Node::Folder => None,
        }
    }

    /// The synced content of a file, which survives any crash if its name does.
    #[must_use]
    pub fn durable_bytes(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.state();
        match state.names.get(path)? {
            Node::File(file) => Some(state.images[file].durable.clone()),
            Node::Folder => None,
        }
    }

    /// Creates or replaces a file, content and name synced, without counting as a call. For files that exist
    /// before the test.
    ///
    /// # Panics
    /// When its folder does not exist.
    pub fn put_file(&self, path: &Path, bytes: &[u8]) {
        let mut state = self.state();
        assert!(state.names.has_folder_of(path), "the folder exists");

        let mut image = FileImage::default();
        image.append(bytes);
        image.end_sync(image.begin_sync());
        state.images.push(image);

        let node = Node::File(state.images.len() - 1);
        state.names.make(path, node);
        let folder = path.parent().expect("a file is in a folder");
        state.names.sync_folder(folder);
    }

    /// Deletes a file, if there is one, without counting as a call. No program may use it.
    ///
    /// # Panics
    /// When the path has no folder.
    pub fn delete_file(&self, path: &Path) {
        let mut state = self.state();
        state.names.remove(path);
        let folder = path.parent().expect("a file is in a folder");
        state.names.sync_folder(folder);
    }
}

/// Which background syncs end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum When {
    Due,
    Now,
}

impl DiskState {
    /// The error of the system call `op`.
    fn fail<T>(&self, path: &Path, op: &'static str, errno: i32) -> DiskResult<T> {
        Err(DiskError {
            path: path.to_path_buf(),
            cause: SystemError { op, errno },
        })
    }

    /// Counts a call and decides its outcome; returns an error if it fails.
    fn begin(&mut self, call: Call, path: &Path) -> DiskResult<CallOutcome> {
        self.stats.calls += 1;
        match self.faults.decide(call, self.stats.calls, &mut self.rng) {
            CallOutcome::Fails(errno) => {
                self.stats.faults += 1;
                if matches!(call, Call::StartSync | Call::SyncFolder) {
                    self.stats.failed_syncs += 1;
                }
                self.fail(path, call.op(), errno)
            }
            other => Ok(other),
        }
    }

    /// The result of a call that has happened: an error if the machine has crashed in it.
    fn ended<T>(&self, call: Call, path: &Path, outcome: CallOutcome, value: T) -> DiskResult<T> {
        if outcome == CallOutcome::Crashes {
            return self.fail(path, call.op(), libc::EIO);
        }
        Ok(value)
    }

    /// The image and the path of an open file.
    fn locate(&self, id: FileId, call: Call) -> DiskResult<(usize, PathBuf)> {
        match self.open.get(&id) {
            Some(open) => Ok((open.file, open.path.clone())),
            None => self.fail(Path::new("(not open)"), call.op(), libc::EBADF),
        }
    }

    fn used(&self) -> u64 {
        let mut files: Vec<usize> = self.names.files().collect();
        files.extend(self.open.values().map(|open| open.file));
        files.sort_unstable();
        files.dedup();
        files
            .into_iter()
            .map(|file| self.images[file].live.len() as u64)
            .sum()
    }

    fn open(&mut self, path: &Path, how: Open) -> DiskResult<FileId> {
        let outcome = self.begin(Call::Open, path)?;
        let file = match (self.names.get(path), how) {
            (Some(Node::Folder), _) => return self.fail(path, "open", libc::EISDIR),
            (Some(Node::File(_)), Open::CreateNew) => {
                return self.fail(path, "open", libc::EEXIST);
            }
            (Some(Node::File(file)), Open::Create) => {
                self.images[file].truncate(0);
                file
            }
            (Some(Node::File(file)), Open::Read | Open::Append) => file,
            (None, Open::Create | Open::CreateNew) if self.names.has_folder_of(path) => {
                self.images.push(FileImage::default());
                let file = self.images.len() - 1;
                self.names.make(path, Node::File(file));
                file
            }
            (None, _) => return self.fail(path, "open", libc::ENOENT),
        };

        self.last_id += 1;
        let id = FileId(self.last_id);
        let path = path.to_path_buf();
        let is_written = how != Open::Read;
        self.ended(Call::Open, &path, outcome, ())?;
        self.open.insert(
            id,
            OpenFile {
                path,
                file,
                is_written,
            },
        );
        Ok(id)
    }

    fn write(&mut self, id: FileId, bytes: &[u8]) -> DiskResult<usize> {
        let (file, path) = self.locate(id, Call::Write)?;
        if !self.open[&id].is_written {
            return self.fail(&path, "write", libc::EBADF);
        }
        let outcome = self.begin(Call::Write, &path)?;

        let mut len = bytes.len();
        if let Some(capacity) = self.faults.capacity {
            let room = capacity.saturating_sub(self.used());
            len = len.min(usize::try_from(room).unwrap_or(usize::MAX));
        }
        if len == 0 && !bytes.is_empty() {
            return self.fail(&path, "write", libc::ENOSPC);
        }

        if outcome == CallOutcome::Crashes {
            len = below(&mut self.rng, len + 1);
        } else if len > 1 && self.rng.below(256) < self.faults.short_writes {
            len = 1 + below(&mut self.rng, len);
        }

        self.images[file].append(&bytes[..len]);
        self.stats.writes += 1;
        self.stats.bytes += len as u64;
        self.ended(Call::Write, &path, outcome, len)
    }

    fn start_sync(&mut self, id: FileId) {
        let Ok((file, path)) = self.locate(id, Call::Sync) else {
            return self.end(id, 0, Err(libc::EBADF));
        };

        let len = self.images[file].live.len() as u64;
        match self.begin(Call::StartSync, &path) {
            _ if self.faults.is_dead => return,
            Err(error) => return self.end(id, len, Err(error.cause.errno)),
            Ok(_) => {}
        }

        if let Some(sync) = self.running_syncs.get_mut(&id) {
            sync.repeat_len = Some(len);
            return;
        }
        self.launch(id, file, len);
    }

    fn launch(&mut self, id: FileId, file: usize, len: u64) {
        let least = *self.sync_steps.start();
        let most = *self.sync_steps.end();
        let spread = most.saturating_sub(least).saturating_add(1);
        let steps = least.saturating_add(self.rng.below(spread));

        let sync = RunningSync {
            file,
            len,
            covered: self.images[file].begin_sync(),
            ends_at: self.step.saturating_add(steps),
            repeat_len: None,
        };
        self.running_syncs.insert(id, sync);
    }

    fn end(&mut self, file: FileId, len: u64, result: Result<(), i32>) {
        let op = Call::Sync.op();
        self.ended.push_back(FinishedSync {
            file,
            len,
            result: result.map_err(|errno| SystemError { op, errno }),
        });
        if let Some(wake) = &self.wake {
            wake.wake();
        }
    }

    /// Whether a background sync runs. After a crash none does.
    fn has_syncs(&self) -> bool {
        !(self.faults.is_dead || self.running_syncs.is_empty())
    }

    fn end_syncs(&mut self, when: When) {
        if self.faults.is_dead {
            return;
        }

        let step = self.step;
        let is_due = |sync: &RunningSync| when == When::Now || sync.ends_at <= step;
        let mut due: Vec<_> = self
            .running_syncs
            .iter()
            .filter(|(_, sync)| is_due(sync))
            .map(|(id, sync)| (sync.ends_at, *id))
            .collect();
        due.sort_unstable();

        for (_, id) in due {
            let Some(done) = self.running_syncs.remove(&id) else {
                continue;
            };
            let result = self.finish_sync(done.file, done.covered);
            self.end(id, done.len, result);
            if let Some(len) = done.repeat_len {
                self.launch(id, done.file, len);
            }
        }
    }

    fn finish_sync(&mut self, file: usize, covered: SyncSnapshot) -> Result<(), i32> {
        if let Some(errno) = self.faults.sync_fails(&mut self.rng) {
            self.images[file].fail_sync(&covered);
            self.stats.faults += 1;
            self.stats.failed_syncs += 1;
            return Err(errno);
        }

        self.images[file].end_sync(covered);
        self.stats.syncs += 1;
        Ok(())
    }

    fn sync(&mut self, id: FileId) -> DiskResult<()> {
        let (file, path) = self.locate(id, Call::Sync)?;
        let outcome = self.begin(Call::StartSync, &path)?;
        let covered = self.images[file].begin_sync();

        if outcome == CallOutcome::Crashes {
            if below(&mut self.rng, 2) == 0 {
                self.images[file].end_sync(covered);
            }
            return self.fail(&path, Call::Sync.op(), libc::EIO);
        }

        match self.finish_sync(file, covered) {
            Ok(()) => Ok(()),
            Err(errno) => self.fail(&path, Call::Sync.op(), errno),
        }
    }

    fn rename(&mut self, from: &Path, to: &Path) -> DiskResult<()> {
        let outcome = self.begin(Call::Rename, from)?;
        let Some(node) = self.names.get(from) else {
            return self.fail(from, "rename", libc::ENOENT);
        };
        if !self.names.has_folder_of(to) {
            return self.fail(from, "rename", libc::ENOENT);
        }
        if self.names.get(to) == Some(Node::Folder) {
            return self.fail(from, "rename", libc::EISDIR);
        }

        if self.happens(outcome) {
            self.names.rename(from, to, node);
        }
        self.ended(Call::Rename, from, outcome, ())
    }

    fn link(&mut self, from: &Path, to: &Path) -> DiskResult<()> {
        let outcome = self.begin(Call::Link, from)?;
        let node = match (self.names.get(from), self.names.get(to)) {
            (Some(Node::Folder), _) => return self.fail(from, "link", libc::EPERM),
            (Some(_), Some(_)) => return self.fail(from, "link", libc::EEXIST),
            (Some(node), None) if self.names.has_folder_of(to) => node,
            _ => return self.fail(from, "link", libc::ENOENT),
        };

        if self.happens(outcome) {
            self.names.make(to, node);
        }
        self.ended(Call::Link, from, outcome, ())
    }

    fn remove(&mut self, path: &Path) -> DiskResult<()> {
        let outcome = self.begin(Call::Remove, path)?;
        match self.names.get(path) {
            Some(Node::File(_)) => {}
            Some(Node::Folder) => return self.fail(path, "unlink", libc::EISDIR),
            None => return self.fail(path, "unlink", libc::ENOENT),
        }

        if self.happens(outcome) {
            self.names.remove(path);
        }
        self.ended(Call::Remove, path, outcome, ())
    }

    /// Whether a call takes effect. If the machine crashes in it, that is random.
    fn happens(&mut self, outcome: CallOutcome) -> bool {
        outcome != CallOutcome::Crashes || below(&mut self.rng, 2) == 0
    }

    fn sync_folder(&mut self, path: &Path) -> DiskResult<()> {
        let outcome = self.begin(Call::SyncFolder, path)?;
        match self.names.get(path) {
            Some(Node::Folder) => {}
            Some(Node::File(_)) => return self.fail(path, "open", libc::ENOTDIR),
            None => return self.fail(path, "open", libc::ENOENT),
        }

        if self.happens(outcome) {
            self.names.sync_folder(path);
        }
        self.ended(Call::SyncFolder, path, outcome, ())
    }

    fn make_folder(&mut self, path: &Path) -> DiskResult<()> {
        let outcome = self.begin(Call::MakeFolder, path)?;
        match self.names.get(path) {
            Some(Node::Folder) => {}
            Some(Node::File(_)) => return self.fail(path, "mkdir", libc::EEXIST),
            None if !self.names.has_folder_of(path) => {
                return self.fail(path, "mkdir", libc::ENOENT);
            }
            None => {
                if self.happens(outcome) {
                    self.names.make(path, Node::Folder);
                }
            }
        }
        self.ended(Call::MakeFolder, path, outcome, ())
    }
}

impl Disk for SimDisk {
    fn open(&mut self, path: &Path, how: Open) -> DiskResult<FileId> {
        self.state().open(path, how)
    }

    fn close(&mut self, file: FileId) {
        self.state().open.remove(&file);
    }

    fn len(&mut self, id: FileId) -> DiskResult<u64> {
        let mut state = self.state();
        let (file, path) = state.locate(id, Call::Length)?;
        state.begin(Call::Length, &path)?;
        Ok(state.images[file].live.len() as u64)
    }

    fn write(&mut self, file: FileId, bytes: &[u8]) -> DiskResult<usize> {
        self.state().write(file, bytes)
    }

    fn read(&mut self, id: FileId, at: u64, into: &mut [u8]) -> DiskResult<usize> {
        let mut state = self.state();
        let (file, path) = state.locate(id, Call::Read)?;
        state.begin(Call::Read, &path)?;

        let at = usize::try_from(at).unwrap_or(usize::MAX);
        let bytes = state.images[file].live.get(at..).unwrap_or_default();
        let got = bytes.len().min(into.len());
        into[..got].copy_from_slice(&bytes[..got]);
        Ok(got)
    }

    fn truncate(&mut self, id: FileId, len: u64) -> DiskResult<()> {
        let mut state = self.state();
        let (file, path) = state.locate(id, Call::Truncate)?;
        let outcome = state.begin(Call::Truncate, &path)?;
        if !state.open[&id].is_written {
            return state.fail(&path, "ftruncate", libc::EINVAL);
        }
        let Ok(len) = usize::try_from(len) else {
            return state.fail(&path, "ftruncate", libc::EFBIG);
        };

        if state.happens(outcome) {
            state.images[file].truncate(len);
        }
        state.ended(Call::Truncate, &path, outcome, ())
    }

    fn sync(&mut self, file: FileId, _: Sync) -> DiskResult<()> {
        self.state().sync(file)
    }

    fn start_sync(&mut self, file: FileId, _: Sync) {
        self.state().start_sync(file);
    }

    fn take_finished_sync(&mut self) -> Option<FinishedSync> {
        let mut state = self.state();
        if state.faults.is_dead {
            return None;
        }
        state.ended.pop_front()
    }

    fn new_handle(&self) -> Box<dyn Disk + Send> {
        Box::new(self.clone())
    }

    fn start_job(&mut self, job: DiskJob) {
        let mut state = self.state();
        let least = *state.job_steps.start();
        let most = *state.job_steps.end();
        let spread = most.saturating_sub(least);
        let steps = match spread {
            0 => least,
            _ => least + state.rng.below(spread + 1),
        };

        let starts_at = state.step + steps;
        state.jobs.push_back((starts_at, job));
        drop(state);
        self.run_jobs(When::Due);
    }

    fn write_in_background(
        &self,
        save: &Save,
        packer: Box<dyn Packer>,
    ) -> DiskResult<Box<dyn BackgroundSave>> {
        Ok(Box::new(JobSave::new(self, save, packer)))
    }

    fn finish_jobs(&mut self) {
        self.run_jobs(When::Now);
    }

    fn rename(&mut self, from: &Path, to: &Path) -> DiskResult<()> {
        self.state().rename(from, to)
    }

    fn link(&mut self, from: &Path, to: &Path) -> DiskResult<()> {
        self.state().link(from, to)
    }

    fn space(&mut self, _path: &Path) -> DiskResult<DiskSpace> {
        let state = self.state();
        let total_bytes = state.faults.capacity.unwrap_or(UNLIMITED_BYTES);
        Ok(DiskSpace {
            free_bytes: total_bytes.saturating_sub(state.used()),
            total_bytes,
            is_in_memory: state.faults.is_in_memory,
            is_writable: true,
        })
    }

    fn is_linked(&mut self, path: &Path) -> bool {
        let state = self.state();
        let Some(Node::File(file)) = state.names.get(path) else {
            return false;
        };
        state.names.files().filter(|other| *other == file).count() > 1
    }

    fn remove(&mut self, path: &Path) -> DiskResult<()> {
        self.state().remove(path)
    }

    fn start_removal(&mut self, path: &Path) {
        // Failed removals are not reported.
        drop(self.state().remove(path));
    }

    fn sync_folder(&mut self, path: &Path) -> DiskResult<()> {
        self.state().sync_folder(path)
    }

    fn make_folder(&mut self, path: &Path) -> DiskResult<()> {
        self.state().make_folder(path)
    }

    fn file_names(&mut self, path: &Path) -> DiskResult<Vec<String>> {
        let mut state = self.state();
        state.begin(Call::Names, path)?;
        if let Some(Node::File(_)) = state.names.get(path) {
            return state.fail(path, "readdir", libc::ENOTDIR);
        }

        let files = state.names.inside(path);
        let name = |(path, node): (&Path, Node)| match node {
            Node::File(_) => path.file_name()?.to_str().map(str::to_owned),
            Node::Folder => None,
        };
        Ok(files.filter_map(name).collect())
    }
}
