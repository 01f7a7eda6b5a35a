//! The AOF fsync (`appendfsync`), with group commit: fsyncs the AOF, and knows which part of it survives a power loss.
//!
//! Shape: one fsync runs in the background at a time. After a failed fsync nothing more becomes durable, until a new
//! base replaces the file that may have lost data.

use super::super::files::Files;
use dovetail_base::Micros;
use dovetail_seam::disk::{DiskError, DiskResult, FileId, Sync};
use dovetail_seam::persistence::Fsync;
use std::path::{Path, PathBuf};

/// Shortest time between the starts of two syncs under `appendfsync everysec`.
const SYNC_EVERY: Micros = Micros::from_secs(1);
/// Under `appendfsync always` there is a pause between two syncs: a quarter of the time that the last
/// one took, 200 us at most. Clients that just got their replies send new writes meanwhile, and the
/// next fsync covers them all.
const ALWAYS_PAUSE_DIVISOR: u64 = 4;
const ALWAYS_PAUSE_MAX: Micros = Micros(200);

/// An fsync that a background I/O thread is doing.
#[derive(Debug)]
struct RunningSync {
    file: FileId,
    /// The path of the file being synced. Set only if the AOF has since continued in another file.
    earlier_path: Option<PathBuf>,
    since: Micros,
    /// If the fsync succeeds, all changes before this offset are synced.
    offset: u64,
}

#[derive(Debug)]
struct Failure {
    error: DiskError,
    /// The durable offset at the time of the failed fsync. Later syncs do not advance it, even if they succeed.
    durable: u64,
}

/// Tracks the fsyncs of the AOF, and the offset up to which it is durable.
#[derive(Debug, Default)]
pub(super) struct Syncs {
    /// The offset up to which the last successful sync has covered the changes.
    synced: u64,
    running: Option<RunningSync>,
    failure: Option<Failure>,
    /// An fsync of the current file has failed. The file may have lost data, so it is not synced again.
    is_file_lost: bool,
    /// The earliest start of the next fsync under `appendfsync everysec`.
    next_everysec: Micros,
    /// The earliest start of the next fsync under `appendfsync always`.
    next_always: Micros,
    /// The duration of the slowest sync since the last call of [`Self::take_slowest`].
    slowest: Micros,
}

impl Syncs {
    /// Starts with everything before `offset` durable.
    pub(super) fn new(offset: u64) -> Self {
        Self {
            synced: offset,
            ..Self::default()
        }
    }

    /// All changes before this offset are durable.
    pub(super) fn durable(&self) -> u64 {
        let failure = self.failure.as_ref();
        failure.map_or(self.synced, |failure| failure.durable)
    }

    /// The error of the failed fsync, if any. No later change counts as durable until a rewrite succeeds.
    pub(super) fn failure(&self) -> Option<&DiskError> {
        self.failure.as_ref().map(|failure| &failure.error)
    }

    pub(super) const fn is_file_lost(&self) -> bool {
        self.is_file_lost
    }

    pub(super) const fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn take_slowest(&mut self) -> Micros {
        std::mem::take(&mut self.slowest)
    }

    /// The earliest start of the next fsync under `appendfsync always`. `None` while one runs.
    pub(super) fn end_of_pause(&self) -> Option<Micros> {
        (!self.is_running()).then_some(self.next_always)
    }

    /// When to sync the changes before the offset `written`. `None` while an fsync runs, or if none is needed.
    pub(super) fn next_start(&self, fsync: Fsync, written: u64) -> Option<Micros> {
        if written <= self.synced || self.is_file_lost || self.is_running() {
            return None;
        }
        match fsync {
            Fsync::Always => Some(self.next_always),
            Fsync::EverySec => Some(self.next_everysec),
            Fsync::No => None,
        }
    }

    /// Starts an fsync of the current file, which has all changes before `offset`.
    pub(super) fn start(&mut self, now: Micros, files: &Files, file: FileId, offset: u64) {
        files.disk().start_sync(file, Sync::Data);
        self.next_everysec = now.plus(SYNC_EVERY);
        self.running = Some(RunningSync {
            file,
            earlier_path: None,
            since: now,
            offset,
        });
    }

    /// Takes the result of the running fsync, if it has ended. `path` is the path of the current file.
    pub(super) fn poll(&mut self, now: Micros, files: &Files, path: &Path) {
        while self.is_running()
            && let Some(end) = files.take_finished_sync()
        {
            // Skip the results for other files: a rewrite has replaced those files.
            let Some(sync) = self.running.take_if(|sync| sync.file == end.file) else {
                continue;
            };

            let duration = now.minus(sync.since);
            self.slowest = self.slowest.max(duration);
            let pause = Micros(duration.0 / ALWAYS_PAUSE_DIVISOR).min(ALWAYS_PAUSE_MAX);
            self.next_always = now.plus(pause);

            match end.result {
                Ok(()) => self.synced = self.synced.max(sync.offset),
                Err(cause) => {
                    self.is_file_lost |= sync.earlier_path.is_none();
                    let path = sync.earlier_path.unwrap_or_else(|| path.to_path_buf());
                    self.fail(DiskError { path, cause });
                }
            }
        }
    }

    /// Notes the result of a blocking fsync of the current file, which has all changes before `offset`.
    pub(super) fn on_blocking_sync(&mut self, result: DiskResult<()>, offset: u64) {
        match (result, &mut self.running) {
            // Count `offset` as synced only if the background sync succeeds too: the kernel reports lost data to
            // only one of two simultaneous syncs.
            (Ok(()), Some(sync)) => sync.offset = offset,
            (Ok(()), None) => self.synced = offset,
            (Err(error), _) => {
                self.is_file_lost = true;
                self.fail(error);
            }
        }
    }

    /// Notes that the fsync of a file or of the manifest has failed.
    pub(super) fn fail(&mut self, error: DiskError) {
        let durable = self.synced;
        self.failure.get_or_insert(Failure { error, durable });
    }

    /// Notes that the AOF continues in a new file. `earlier_path` is the path of the previous file.
    pub(super) fn on_new_file(&mut self, earlier_path: PathBuf) {
        if let Some(sync) = &mut self.running {
            sync.earlier_path.get_or_insert(earlier_path);
        }
        self.is_file_lost = false;
        self.next_everysec = Micros(0);
    }

    /// Notes that a base with all changes before `offset` has replaced all files except the current one.
    pub(super) fn on_new_base(&mut self, offset: u64) {
        self.running.take_if(|sync| sync.earlier_path.is_some());
        self.synced = self.synced.max(offset);
        match &mut self.failure {
            Some(failure) if self.is_file_lost => failure.durable = failure.durable.max(offset),
            _ => self.failure = None,
        }
    }
}
