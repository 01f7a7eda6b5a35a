//! Tracks which part of the log survives a power loss.
//!
//! Shape: a mark pairs a file length with an offset: once the file is synced up to that length, all
//! changes before the offset are durable. Marks count in their order. Each file has a generation, one
//! higher than the file before. After a failed sync nothing more becomes durable until a new base
//! replaces the files up to the failed generation.

use super::super::files::Files;
use dovetail_base::{Micros, Now};
use dovetail_seam::disk::{DiskError, FileId, FinishedSync, Sync};
use std::collections::VecDeque;
use std::path::PathBuf;

/// A file of the log: the current one or an earlier one.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) file: FileId,
    pub(super) path: PathBuf,
    pub(super) generation: u64,
}

#[derive(Debug)]
struct SyncMark {
    generation: u64,
    len: u64,
    offset: u64,
    is_reached: bool,
}

/// A sync of the current file that the disk's thread is doing.
#[derive(Clone, Copy, Debug)]
struct RunningSync {
    since: Micros,
    /// Length of the file at the last request.
    len: u64,
}

#[derive(Debug)]
struct Failure {
    /// Latest generation that may be lost.
    generation: u64,
    /// Latest generation whose sync failed. `None` if only the manifest may be lost.
    file: Option<u64>,
    error: DiskError,
}

/// The syncs of the log.
#[derive(Debug)]
pub(super) struct SyncTracker {
    marks: VecDeque<SyncMark>,
    /// Offset of the last mark: a sync of everything before it has ended or runs.
    requested: u64,
    /// All changes before this offset are durable.
    synced: u64,
    running_sync: Option<RunningSync>,
    last_requested: Option<Micros>,
    /// Earlier files, whose syncs may still run.
    retired: Vec<Target>,
    failure: Option<Failure>,
}

impl SyncTracker {
    /// Starts with everything before `offset` durable.
    pub(super) fn new(offset: u64) -> Self {
        Self {
            marks: VecDeque::new(),
            requested: offset,
            synced: offset,
            running_sync: None,
            last_requested: None,
            retired: Vec::new(),
            failure: None,
        }
    }

    pub(super) fn synced(&self) -> u64 {
        self.synced
    }

    pub(super) fn requested(&self) -> u64 {
        self.requested
    }

    /// The failure that stops progress, if there is one.
    pub(super) fn failure(&self) -> Option<&DiskError> {
        self.failure.as_ref().map(|failure| &failure.error)
    }

    /// Whether a sync of this generation failed. The file may have lost data, so it is not synced again.
    pub(super) fn has_failed(&self, generation: u64) -> bool {
        let failed = self.failure.as_ref().and_then(|failure| failure.file);
        failed.is_some_and(|failed| failed >= generation)
    }

    /// When the running sync of the current file started.
    pub(super) fn running_since(&self) -> Option<Micros> {
        self.running_sync.map(|running_sync| running_sync.since)
    }

    /// When the last sync of the current file was requested.
    pub(super) fn last_requested(&self) -> Option<Micros> {
        self.last_requested
    }

    /// Starts a sync of a file of `len` bytes, which contains all changes before `offset`.
    pub(super) fn start_sync(
        &mut self,
        files: &Files,
        target: &Target,
        len: u64,
        offset: u64,
        now: Now,
    ) {
        files.start_sync(target.file, Sync::Data);
        let since = self
            .running_sync
            .map_or(now.monotonic, |running_sync| running_sync.since);
        self.running_sync = Some(RunningSync { since, len });
        self.last_requested = Some(now.monotonic);
        self.mark(target.generation, len, offset);
    }

    fn mark(&mut self, generation: u64, len: u64, offset: u64) {
        self.requested = offset;
        self.marks.push_back(SyncMark {
            generation,
            len,
            offset,
            is_reached: false,
        });
    }

    /// Syncs a file and waits for the result.
    pub(super) fn sync_and_wait(&mut self, files: &Files, target: &Target, len: u64, offset: u64) {
        if self.has_failed(target.generation) {
            return;
        }
        if let Err(error) = files.sync(target.file, Sync::All) {
            self.fail(target.generation, error);
            return;
        }
        self.mark(target.generation, len, offset);
        // If another sync of this file still runs, wait for its result too: the kernel reports lost data
        // to only one of two simultaneous syncs.
        let requested_len = self.running_sync.map_or(0, |running_sync| running_sync.len);
        for mark in &mut self.marks {
            if mark.generation == target.generation {
                mark.len = mark.len.min(requested_len);
                mark.is_reached |= self.running_sync.is_none();
            }
        }
        self.advance_synced();
    }

    /// The log continues in another file; `target` was the last one.
    pub(super) fn retire(&mut self, target: Target) {
        self.running_sync = None;
        self.last_requested = None;
        self.retired.push(target);
    }

    /// Records that the sync of this generation's file failed.
    fn fail(&mut self, generation: u64, error: DiskError) {
        self.mark_not_durable(generation, error);
        if let Some(failure) = &mut self.failure {
            failure.file = failure.file.max(Some(generation));
        }
    }

    /// Records that the manifest is not durable: a power loss may drop files up to this generation.
    pub(super) fn mark_not_durable(&mut self, generation: u64, error: DiskError) {
        let failure = self.failure.get_or_insert(Failure {
            generation,
            file: None,
            error,
        });
        failure.generation = failure.generation.max(generation);
    }

    /// Processes the results of finished syncs.
    pub(super) fn process_finished_syncs(&mut self, files: &Files, present: &Target) {
        while let Some(end) = files.synced() {
            self.take(end, present);
        }
    }

    fn take(&mut self, end: FinishedSync, present: &Target) {
        let retired = self.retired.iter().find(|past| past.file == end.file);
        let target = retired.unwrap_or(present);
        if target.file != end.file {
            return;
        }
        let generation = target.generation;
        let path = &target.path;
        let failure = end.result.err().map(|fault| DiskError {
            path: path.clone(),
            cause: fault,
        });
        if present.file == end.file
            && (failure.is_some()
                || self
                    .running_sync
                    .is_some_and(|running_sync| running_sync.len <= end.len))
        {
            self.running_sync = None;
        }
        if let Some(error) = failure {
            self.fail(generation, error);
            return;
        }
        for mark in &mut self.marks {
            mark.is_reached |= mark.generation == generation && mark.len <= end.len;
        }
        self.advance_synced();
    }

    /// Records that a new base contains everything before `offset` and replaces earlier generations.
    pub(super) fn on_new_base(&mut self, offset: u64, generation: u64) {
        self.marks.retain(|mark| mark.generation >= generation);
        self.retired.retain(|file| file.generation >= generation);
        self.synced = self.synced.max(offset);
        self.requested = self.requested.max(offset);
        self.failure
            .take_if(|failure| failure.generation < generation);
        self.advance_synced();
    }

    fn advance_synced(&mut self) {
        if self.failure.is_some() {
            return;
        }
        while let Some(mark) = self.marks.pop_front_if(|mark| mark.is_reached) {
            self.synced = self.synced.max(mark.offset);
        }
    }
}
