//! An AOF that is open for appending: decides when to write, sync and rewrite, and which replies may be sent.
//!
//! Shape: the event loop owns all state. [`OpenAof::work`] collects finished work and starts what is due. The event loop
//! writes changes itself; if the disk is busy, a disk thread does, except under `appendfsync always`. A disk thread also
//! creates, installs and removes the files. No changes are written while the AOF switches to a new file (a rotation).

mod backup;
mod history;

use super::super::files::Files;
use super::super::folder::{Folder, InstalledBase, KeptIncrement};
use super::super::jobs::Jobs;
use super::super::retention::Retention;
use super::begin::Opened;
use super::rewrite::{FolderChange, NextIncrement, Rotation};
use super::syncs::Syncs;
use super::writer::Writer;
use backup::Backup;
use dovetail_base::{Micros, Now};
use dovetail_seam::disk::{DiskError, Sync};
use dovetail_seam::persistence::{
    AofFailure, Backlog, BacklogFile, Format, Fsync, History, PersistError, PersistResult,
    Progress, Save, Settings, StoredFile,
};
use history::Archiver;
use std::collections::VecDeque;
use std::ops::Range;
use std::task::Poll;

/// Under `appendfsync always`, up to this many bytes of changes gather for the next fsync before they are written.
const GATHERED_BYTES_MAX: usize = 256 << 10;

/// Whether the manifest lists the current incremental file, so that a restart would load it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Listing {
    /// The manifest lists the file.
    Listed,
    /// The file is temporary until the first rewrite ends, because `appendonly` was switched on at run time.
    NewAof,
    /// The file is temporary until the next rewrite ends, because an fsync has failed. The listed files end at this
    /// offset, so replies to later changes wait for that rewrite.
    AfterFailedSync(u64),
}

/// The stage of a rewrite.
#[derive(Debug)]
enum Rewrite {
    None,
    /// The engine or its child process is writing the base.
    Writing,
    /// The base file is written, and waits for the job that adds it to the manifest.
    Written(Save),
    Installing,
    /// The rewrite has ended with this result, which the engine has not collected yet.
    Ended(PersistResult<()>),
}

/// Changes made since a rewrite began. They are held back until the switch to a new incremental file (the rotation)
/// has ended, because its result decides which file they go to.
#[derive(Debug, Default)]
struct HeldChanges {
    records: Vec<u8>,
    /// Each second gets a timestamp of its own, or a restore would include later changes.
    seconds: Vec<HeldSecond>,
}

/// The held changes of one second.
#[derive(Debug)]
struct HeldSecond {
    /// The time of the first change.
    since: Now,
    /// Where they are in [`HeldChanges::records`].
    range: Range<usize>,
    /// The offset where the last change ends.
    end: u64,
}

impl HeldChanges {
    fn push(&mut self, now: Now, records: &[u8], end: u64) {
        let range = self.records.len()..self.records.len() + records.len();
        self.records.extend_from_slice(records);
        match self.seconds.last_mut() {
            Some(last) if last.since.unix_secs() == now.unix_secs() => {
                last.range.end = range.end;
                last.end = end;
            }
            _ => self.seconds.push(HeldSecond {
                since: now,
                range,
                end,
            }),
        }
    }
}

/// An AOF that is open for appending.
#[derive(Debug)]
pub(super) struct OpenAof {
    settings: Settings,
    /// The time that the engine passed with its latest call.
    now: Now,
    /// The disk handle through which the current incremental file is open.
    files: Files,
    /// The memory that this handle has reported last. Asking it during a job would wait for that job.
    disk_memory: usize,
    writer: Writer,
    syncs: Syncs,
    listing: Listing,
    /// Set after `appendonly` was switched on at run time, until the first base file is durable. Meanwhile this
    /// offset, where the AOF began, is reported as the durable offset.
    durable_limit: Option<u64>,
    /// Replies to changes before this offset may be sent.
    released: u64,
    /// The total size of the AOF files that come before the current incremental file.
    earlier_bytes: u64,
    /// Size of the AOF after the last rewrite. After a start, it is that of the base file: a server that restarts often would
    /// never rewrite if growth counted from each start.
    size_after_rewrite: u64,
    /// Size of the base file.
    base_bytes: u64,
    running_snapshots: u32,
    folder: Folder,
    /// The jobs that change the directory. Each returns the new state of the directory.
    folder_jobs: Jobs<(Folder, FolderChange)>,
    rewrite: Rewrite,
    backup: Backup,
    /// `None` while no history is kept.
    archiver: Option<Box<Archiver>>,
    /// The offset at which the last appended change ends.
    appended: u64,
    /// The changes held back for each pending switch to a new incremental file. Several only after aborted rewrites.
    rotations: VecDeque<HeldChanges>,
    is_rotating: bool,
    /// The offset at which the current incremental file begins, or the error of the last switch to a new file.
    last_rotation: PersistResult<u64>,
    is_removal_due: bool,
    /// How many bytes of replaced files to keep for replicas. `None` until the engine has said so.
    backlog_bytes: Option<u64>,
    is_trim_due: bool,
}

impl Drop for OpenAof {
    /// Waits for the running job: it must not change the AOF directory while the next AOF is opened.
    fn drop(&mut self) {
        self.cancel_backup();
        self.folder_jobs.wait();
    }
}

impl OpenAof {
    /// Starts appending to the AOF `opened`. The next change starts at `offset`.
    pub(super) fn new(opened: Opened, settings: &Settings, offset: u64) -> Self {
        // No change is durable until the manifest lists the AOF.
        let (listing, durable_limit) = if opened.is_listed {
            (Listing::Listed, None)
        } else {
            (Listing::NewAof, Some(offset))
        };

        Self {
            settings: settings.clone(),
            now: Now::default(),
            listing,
            durable_limit,
            released: offset,
            earlier_bytes: opened.earlier_bytes,
            size_after_rewrite: opened.base_bytes,
            base_bytes: opened.base_bytes,
            running_snapshots: 0,
            folder: opened.folder,
            folder_jobs: Jobs::new(opened.files.new_handle()),
            rewrite: Rewrite::None,
            backup: Backup::None,
            archiver: None,
            appended: offset,
            rotations: VecDeque::new(),
            is_rotating: false,
            last_rotation: Err(PersistError::NoPersistence),
            is_removal_due: false,
            backlog_bytes: None,
            is_trim_due: false,
            disk_memory: 0,
            syncs: Syncs::new(offset),
            writer: Writer::new(opened.files.clone(), opened.increment, offset),
            files: opened.files,
        }
    }

    pub(super) fn apply(&mut self, settings: &Settings) {
        self.settings = settings.clone();
        self.is_removal_due = !settings.keeps_replaced_files;
        if !self.folder_jobs.is_running() {
            self.start_folder_job();
        }
    }

    pub(super) fn append(&mut self, now: Now, records: &[u8], end: u64) {
        self.appended = end;
        match self.rotations.back_mut() {
            Some(held) => held.push(now, records, end),
            None => self.writer.push(now, records, end, &self.settings),
        }
        self.work(now);
        let waiting = self.writer.waiting_bytes() + self.held_bytes();
        if waiting as u64 > self.settings.waiting_bytes_max {
            self.finish_jobs();
        }
    }

    /// Continues writes, syncs and jobs, and reports how far the AOF has come.
    pub(super) fn advance(&mut self, now: Now) -> Progress {
        self.work(now);
        if !self.is_rotating && !self.writer.has_job() {
            self.disk_memory = self.files.disk().buffer_memory();
        }
        let is_always = self.settings.fsync == Fsync::Always;
        let slowest_sync = self.syncs.take_slowest();

        let mut progress = self.writer.progress();
        // Replies to the changes before the `released` offset may be sent. `durable_limit` is set
        // while a newly enabled AOF has no durable base file yet.
        progress.released = self.update_released();
        progress.durable_offset = self.durable_limit.unwrap_or(self.syncs.durable());
        // With `appendfsync always`, a read waits too if it could reveal a write that is not durable.
        progress.delays_reads = is_always;
        if let Some(error) = self.syncs.failure() {
            progress.failure = Some(AofFailure::Sync(error.clone()));
        }
        progress.needs_base = self.syncs.failure().is_some() || self.listing != Listing::Listed;

        let deadlines = [self.next_write(), self.next_sync(), self.next_sync_note()];
        let deadlines = deadlines.into_iter().flatten();
        // Set no deadline while writes wait for a job: the end of that job wakes the event loop.
        let waits_for_job = self.writer.has_job() || !self.rotations.is_empty();
        progress.next_deadline = if waits_for_job { None } else { deadlines.min() };

        progress.size = self.total_bytes();
        progress.base_size = match self.settings.base_format {
            // Changes appended during a checkpoint count as growth: they may take longer to load than the checkpoint itself.
            Format::Checkpoint => self.base_bytes,
            _ => self.size_after_rewrite,
        };
        progress.buffered += self.held_bytes();
        let waiting = self
            .rotations
            .iter()
            .map(|rotation| rotation.records.capacity());
        progress.buffer_memory += waiting.sum::<usize>() + self.disk_memory;
        progress.pending_syncs = u32::from(self.syncs.is_running());
        progress.slowest_sync = if is_always { slowest_sync } else { Micros(0) };
        progress
    }

    pub(super) const fn on_snapshot_begun(&mut self) {
        self.running_snapshots += 1;
    }

    pub(super) fn on_snapshot_ended(&mut self, now: Now) {
        self.running_snapshots = self.running_snapshots.saturating_sub(1);
        self.work(now);
    }

    /// Begins an AOF rewrite, whose base file will have all changes so far. Returns the file names to write it to.
    pub(super) fn begin_rewrite(&mut self, now: Now) -> PersistResult<Save> {
        self.rewrite = Rewrite::Writing;
        self.rotations.push_back(HeldChanges::default());
        self.writer.end_retry_pause();
        self.work(now);
        if self.rotations.is_empty()
            && let Err(error) = &self.last_rotation
        {
            self.rewrite = Rewrite::None;
            return Err(error.clone());
        }
        Ok(self.folder.base_save(&self.settings))
    }

    /// Starts installing the finished base file of a rewrite. [`Self::poll_rewrite`] returns the result.
    pub(super) fn finish_rewrite(&mut self, now: Now, base: Save) {
        self.rewrite = Rewrite::Written(base);
        self.work(now);
    }

    pub(super) fn poll_rewrite(&mut self) -> Poll<PersistResult<()>> {
        self.work(self.now);
        match std::mem::replace(&mut self.rewrite, Rewrite::None) {
            Rewrite::Ended(result) => Poll::Ready(result),
            stage => {
                self.rewrite = stage;
                Poll::Pending
            }
        }
    }

    /// Aborts the rewrite. The AOF continues in the incremental file that the rewrite has created.
    pub(super) fn abort_rewrite(&mut self, now: Now) {
        if matches!(self.rewrite, Rewrite::Installing) {
            // Wait for the install job, or it could pick up the next rewrite's base file, which has the same name.
            self.finish_jobs();
        }
        self.rewrite = Rewrite::None;
        self.work(now);
    }

    /// Writes all changes, and returns the files that a restart would load.
    pub(super) fn stored_files(&mut self) -> PersistResult<Vec<StoredFile>> {
        self.finish_jobs();
        if self.listing != Listing::Listed {
            return Err(PersistError::NoPersistence);
        }
        self.write_rest()?;
        self.folder.stored_files()
    }

    /// Writes and syncs all changes. An AOF that was just switched on and has no base yet is removed. An unfinished
    /// backup fails, because its copies can take minutes.
    pub(super) fn close(&mut self, now: Now) -> PersistResult<()> {
        self.now = now;
        self.cancel_backup();
        self.finish_history_job();
        self.finish_jobs();
        if self.listing == Listing::NewAof {
            self.files.discard(&self.folder.temporary_increment());
            return Ok(());
        }
        self.poll_sync();
        self.write_rest()?;
        self.sync_for_close();
        if self.syncs.failure().is_none() && self.writer.write_last_sync_note(&self.settings) {
            self.sync_for_close();
        }
        self.close_history();
        to_result(self.syncs.failure())
    }

    fn sync_for_close(&mut self) {
        if !self.syncs.is_file_lost() {
            let result = self.files.sync(self.writer.increment().file, Sync::All);
            self.syncs.on_blocking_sync(result, self.writer.written());
        }
        self.poll_sync();
    }

    /// Collects the results of finished jobs and syncs, and starts the ones that are due.
    fn work(&mut self, now: Now) {
        self.now = now;
        self.poll_history();
        loop {
            if let Some((folder, change)) = self.folder_jobs.take_result() {
                self.folder = folder;
                self.on_folder_change(change);
            }
            if !self.is_rotating {
                self.write_and_sync();
            }
            // Repeat after starting a job, because some disks run a job at once.
            if self.folder_jobs.is_running() || !self.start_folder_job() {
                return;
            }
        }
    }

    /// Writes the due batch, and starts the due fsync. If the disk is busy, a background job does the
    /// write, so that the event loop does not wait.
    fn write_and_sync(&mut self) {
        let now = self.now.monotonic;
        self.writer.poll_job(now);
        while !self.writer.has_job() {
            self.poll_sync();
            if let Err(error) = self.writer.defer_writes(self.fsync() == Fsync::Always) {
                self.syncs
                    .on_blocking_sync(Err(error), self.writer.written());
            }
            if self.next_sync_note().is_some_and(|at| at <= now) {
                self.writer.push_sync_note(self.now, &self.settings);
            }
            if self.is_write_due() && !self.is_disk_busy() {
                self.writer.write_now(now);
            }
            if self.next_sync().is_some_and(|start| start <= now) {
                let file = self.writer.increment().file;
                let offset = self.writer.written();
                self.syncs.start(now, &self.files, file, offset);
                self.writer.on_sync_begun();
            }

            if !self.is_write_due() {
                return;
            }
            self.writer.start_job(now);
            self.writer.poll_job(now);
        }
    }

    fn poll_sync(&mut self) {
        let path = &self.writer.increment().path;
        self.syncs.poll(self.now.monotonic, &self.files, path);
        self.writer.on_durable(self.syncs.durable());
    }

    /// The time of the next write. Under `appendfsync always` it is that of the next fsync, because no reply gains from an
    /// earlier one. `None` if there is nothing to write, or until the running fsync ends.
    fn next_write(&self) -> Option<Micros> {
        let due = self.writer.write_at()?;
        let gathers = self.fsync() == Fsync::Always
            && self.rotations.is_empty()
            && self.writer.waiting_bytes() < GATHERED_BYTES_MAX;
        if !gathers {
            return Some(due);
        }
        Some(due.max(self.syncs.end_of_pause()?))
    }

    fn is_write_due(&self) -> bool {
        self.next_write().is_some_and(|at| at <= self.now.monotonic)
    }

    /// The time of the next fsync. `None` while a switch to a new incremental file is pending, because that switch
    /// syncs the file itself.
    fn next_sync(&self) -> Option<Micros> {
        let start = self.syncs.next_start(self.fsync(), self.writer.written());
        start.filter(|_| self.rotations.is_empty())
    }

    /// When an idle server notes in the file what has been synced. A file that is being replaced needs no note.
    fn next_sync_note(&self) -> Option<Micros> {
        let at = self.writer.sync_note_at(&self.settings);
        at.filter(|_| self.rotations.is_empty() && self.syncs.failure().is_none())
    }

    /// Starts the next job on the directory. Returns false if none is due.
    fn start_folder_job(&mut self) -> bool {
        if !self.rotations.is_empty() {
            return self.start_rotation();
        }
        if matches!(self.backup, Backup::Waiting { .. }) {
            return self.start_linking();
        }
        if let Rewrite::Written(base) = &self.rewrite
            && !self.archiver.as_deref().is_some_and(Archiver::holds_base)
        {
            self.start_installation(base.clone());
            return true;
        }

        if std::mem::take(&mut self.is_trim_due) && self.folder.has_kept_files() {
            self.change_folder(|folder| {
                folder.trim_kept_files();
                FolderChange::RemovedFiles
            });
            return true;
        }

        let aof_bytes = self.total_bytes().saturating_sub(self.base_bytes);
        if self.folder.has_spare_backlog(aof_bytes) {
            self.change_folder(|folder| {
                folder.remove_spare_backlog();
                FolderChange::RemovedFiles
            });
            return true;
        }

        // Keep the replaced files after a failed fsync: a power loss may bring back a manifest that lists them.
        let is_due = std::mem::take(&mut self.is_removal_due)
            && !self.folder.manifest().history.is_empty()
            && self.syncs.failure().is_none();
        if is_due {
            self.change_folder(|folder| {
                folder.remove_replaced_files();
                folder.trim_kept_files();
                FolderChange::RemovedFiles
            });
        }
        is_due
    }

    fn change_folder(&mut self, job: impl FnOnce(&mut Folder) -> FolderChange + Send + 'static) {
        let mut folder = self.folder.clone();
        // The files of an earlier AOF do not lead up to a new one, so no replica could resume from them.
        let is_continued = self.listing != Listing::NewAof;
        folder.set_retention(Retention {
            keeps_all: self.settings.keeps_replaced_files,
            backlog_bytes: self.backlog_bytes.filter(|_| is_continued).unwrap_or(0),
            unarchived_seq: self
                .archiver
                .as_deref()
                .and_then(Archiver::first_needed_seq),
        });
        self.folder_jobs.start(move || {
            let change = job(&mut folder);
            (folder, change)
        });
    }

    /// Starts the oldest pending switch to a new incremental file, or fails it after a write error. Returns false if
    /// it must wait because earlier changes are still being written.
    fn start_rotation(&mut self) -> bool {
        if self.writer.has_job() {
            return false;
        }
        if let Err(error) = to_result(self.writer.failure()) {
            self.end_rotation(Err(error));
            return true;
        }
        let rotation = Rotation {
            files: self.files.clone(),
            file: self.writer.increment().file,
            len: self.writer.increment().len,
            is_intact: self.listing == Listing::Listed && !self.syncs.is_file_lost(),
        };
        self.is_rotating = true;
        self.change_folder(|folder| rotation.run(folder));
        true
    }

    fn start_installation(&mut self, base: Save) {
        self.rewrite = Rewrite::Installing;
        let kept = match self.listing {
            Listing::Listed => KeptIncrement::Last,
            Listing::NewAof | Listing::AfterFailedSync(_) => KeptIncrement::Temporary,
        };
        let rotation = self.last_rotation.clone();
        self.change_folder(move |folder| {
            let rotation = rotation.inspect_err(|_| folder.discard_base(&base));
            let installed = rotation.and_then(|_| folder.install_base(&base, kept));
            FolderChange::Installed(installed)
        });
    }

    fn on_folder_change(&mut self, change: FolderChange) {
        match change {
            FolderChange::Rotated { synced, next } => {
                let offset = self.writer.written();
                if let Some(result) = synced {
                    self.syncs.on_blocking_sync(result, offset);
                }
                let result = next.map(|next| self.switch_file(next, offset));
                self.end_rotation(result.map(|()| offset).map_err(PersistError::Disk));
            }
            FolderChange::Installed(base) => {
                self.rewrite = Rewrite::Ended(base.and_then(|base| self.on_base_installed(base)));
            }
            FolderChange::BackedUp(result) if self.is_linking() => {
                self.backup = Backup::Ended(result)
            }
            FolderChange::BackedUp(_) | FolderChange::RemovedFiles => {}
        }
    }

    /// Makes `next` the current incremental file. Its first change starts at `offset`.
    fn switch_file(&mut self, next: NextIncrement, offset: u64) {
        let earlier = self.writer.switch_file(next.increment);
        self.syncs.on_new_file(earlier.path);
        if self.listing == Listing::Listed {
            self.earlier_bytes += earlier.len;
            match next.manifest.map(|manifest| manifest.synced) {
                None => {
                    self.listing = Listing::AfterFailedSync(offset);
                    // The listed files may have lost changes, so their timeline ends.
                    self.stop_history();
                }
                // The manifest was not synced: a power loss may bring back the old one, without the new file.
                Some(Err(error)) => self.syncs.fail(error),
                Some(Ok(())) => {}
            }
        }
    }

    /// Records the result of the oldest switch to a new file, and gives the changes held back for it to the writer.
    fn end_rotation(&mut self, result: PersistResult<u64>) {
        self.is_rotating = false;
        self.last_rotation = result;
        let held = self.rotations.pop_front().unwrap_or_default();
        for HeldSecond { since, range, end } in held.seconds {
            self.writer
                .push(since, &held.records[range], end, &self.settings);
        }
    }

    fn on_base_installed(&mut self, base: InstalledBase) -> PersistResult<()> {
        if let Some(path) = base.renamed_increment {
            self.writer.set_path(path);
        }
        self.listing = Listing::Listed;
        self.earlier_bytes = base.len;
        self.base_bytes = base.len;
        self.size_after_rewrite = self.total_bytes();
        // If this sync has failed, a power loss may leave the old or the new manifest. The files of both still
        // exist.
        let synced = base.manifest.synced;
        synced.inspect_err(|error| self.syncs.fail(error.clone()))?;
        self.syncs.on_new_base(self.last_rotation.clone()?);
        self.durable_limit = None;
        Ok(())
    }

    /// Waits until all jobs have ended, including follow-up jobs that start meanwhile. A backup goes on, unless changes
    /// wait for a switch to a new file, whose job comes after it.
    fn finish_jobs(&mut self) {
        loop {
            let is_in_the_way = !self.is_linking() || !self.rotations.is_empty();
            let have_results = if self.writer.has_job() {
                self.writer.wait_for_job()
            } else if self.folder_jobs.is_running() && is_in_the_way {
                self.folder_jobs.wait()
            } else {
                return;
            };
            assert!(have_results, "a job of the append-only log has panicked");
            self.work(self.now);
        }
    }

    /// Writes the changes that are not written yet, and waits for the disk.
    fn write_rest(&mut self) -> PersistResult<()> {
        self.writer.write_now(self.now.monotonic);
        to_result(self.writer.failure())
    }

    /// Whether a snapshot or an AOF rewrite is in progress.
    fn is_saving(&self) -> bool {
        self.running_snapshots > 0 || !matches!(self.rewrite, Rewrite::None | Rewrite::Ended(_))
    }

    /// Whether a write might block because the disk is busy. Never true under `appendfsync always`: the writers
    /// wait for the disk anyway, and handing the write to a thread would delay them further.
    fn is_disk_busy(&self) -> bool {
        self.settings.fsync != Fsync::Always
            && (self.syncs.is_running()
                || self.is_saving()
                || self.folder_jobs.is_running()
                || self.archiver.as_deref().is_some_and(Archiver::is_running))
    }

    /// The `appendfsync` rule that applies now: `no-appendfsync-on-rewrite` can suspend the configured one.
    fn fsync(&self) -> Fsync {
        if self.settings.no_fsync_on_rewrite && self.is_saving() {
            Fsync::No
        } else {
            self.settings.fsync
        }
    }

    /// Updates and returns the offset up to which changes are as durable as `appendfsync` demands. It never
    /// decreases.
    fn update_released(&mut self) -> u64 {
        let waits_for_syncs = self.settings.fsync == Fsync::Always
            && (self.fsync() == Fsync::Always || self.syncs.failure().is_some());
        let reached = match self.listing {
            _ if waits_for_syncs || self.writer.may_defer() => self.syncs.durable(),
            Listing::AfterFailedSync(stored_end) => stored_end,
            Listing::Listed | Listing::NewAof => self.writer.written(),
        };
        self.released = self.released.max(reached);
        self.released
    }

    fn total_bytes(&self) -> u64 {
        self.earlier_bytes + self.writer.increment().len
    }

    fn held_bytes(&self) -> usize {
        self.rotations.iter().map(|held| held.records.len()).sum()
    }
}

fn to_result(failure: Option<&DiskError>) -> PersistResult<()> {
    failure.map_or(Ok(()), |error| Err(error.clone().into()))
}

impl Backlog for OpenAof {
    fn keep_backlog(&mut self, bytes: u64) {
        if self.backlog_bytes.replace(bytes) == Some(bytes) {
            return;
        }
        // A running job may be about to keep a file.
        self.is_trim_due = self.folder.has_kept_files() || self.folder_jobs.is_running();
        if self.is_trim_due {
            self.work(self.now);
        }
    }

    fn backlog_files(&self) -> Poll<Vec<BacklogFile>> {
        if self.folder_jobs.is_running() {
            return Poll::Pending;
        }
        Poll::Ready(self.folder.backlog_files())
    }
}
