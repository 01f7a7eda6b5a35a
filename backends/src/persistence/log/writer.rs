//! Appends batches of changes to the last file of the log.
//!
//! Shape: batches gather in one buffer, which is written as a whole. If a write fails in the middle, the
//! written part is truncated again. If the truncation fails too, the next write continues after it.

use super::super::files::Files;
use super::syncs::{SyncTracker, Target};
use dovetail_aof::{Sealer, write};
use dovetail_base::{Micros, Now};
use dovetail_seam::disk::{DiskError, DiskResult, FileId};
use dovetail_seam::persistence::{Fsync, Settings};
use std::path::PathBuf;

/// Time until a failed write is retried.
const RETRY_AFTER: Micros = Micros::from_millis(100);
/// Shortest time between the starts of two syncs under `appendfsync everysec`.
const SYNC_EVERY: Micros = Micros::from_secs(1);
/// Under `appendfsync always` there is a pause between two syncs: a quarter of the time that the last
/// one took, 200 us at most. Clients that just got their replies send new writes meanwhile, and the
/// next sync covers them all.
const ALWAYS_PAUSE_DIVISOR: u64 = 4;
const ALWAYS_PAUSE_MAX: Micros = Micros(200);
/// Capacity that the buffer keeps after a write.
const BUFFER_KEPT_BYTES: usize = 1 << 20;

/// Writes to the end of the log.
#[derive(Debug)]
pub(super) struct LogWriter {
    files: Files,
    pub(super) target: Target,
    /// Bytes of complete batches in the file.
    len: u64,
    sealer: Sealer,
    /// The last timestamp annotation in this file, in unix seconds.
    second: Option<u64>,
    /// Batches that are not written yet.
    buffer: Vec<u8>,
    /// Bytes at the start of the buffer that a failed write left in the file, where truncating failed too.
    partly_written: usize,
    /// Offset where the last batch ends, and offset where the last written batch ends.
    end: u64,
    written: u64,
    /// The last failure to write, and when to retry.
    failed: Option<(DiskError, Micros)>,
    /// When the next sync may start under `appendfsync always`.
    next_always_sync: Micros,
    /// The longest sync that has ended since it was reported.
    pub(super) slowest_sync: Micros,
    pub(super) syncs: SyncTracker,
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        self.files.close(self.target.file);
    }
}

impl LogWriter {
    /// Appends to an open file of `len` bytes. The next batch starts at `offset`.
    pub(super) fn new(
        files: Files,
        file: FileId,
        path: PathBuf,
        len: u64,
        sealer: Sealer,
        offset: u64,
    ) -> Self {
        Self {
            files,
            target: Target {
                file,
                path,
                generation: 1,
            },
            len,
            sealer,
            second: None,
            buffer: Vec::new(),
            partly_written: 0,
            end: offset,
            written: offset,
            failed: None,
            next_always_sync: Micros(0),
            slowest_sync: Micros(0),
            syncs: SyncTracker::new(offset),
        }
    }

    /// Offset where the last batch ends, written or not.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// All batches before this offset are in the file.
    pub(super) fn written(&self) -> u64 {
        self.written
    }

    /// Length of the file in bytes.
    pub(super) fn len(&self) -> u64 {
        self.len + self.partly_written as u64
    }

    /// Bytes that wait to be written.
    pub(super) fn unwritten_bytes(&self) -> usize {
        self.buffer.len() - self.partly_written
    }

    /// Capacity of the buffer in bytes.
    pub(super) fn buffer_memory(&self) -> usize {
        self.buffer.capacity()
    }

    /// Why writing fails at the moment.
    pub(super) fn failed(&self) -> Option<&DiskError> {
        self.failed.as_ref().map(|(error, _)| error)
    }

    /// Adds a batch that ends at offset `end` to the buffer.
    pub(super) fn take(&mut self, now: Now, records: &[u8], end: u64, settings: &Settings) {
        self.end = end;
        if records.is_empty() {
            return;
        }
        let from = self.buffer.len();
        let second = now.unix_secs();
        if settings.timestamps && self.second != Some(second) {
            let time = i64::try_from(second).unwrap_or(i64::MAX);
            write::timestamp(&mut self.buffer, time);
            self.second = Some(second);
        }
        self.buffer.extend_from_slice(records);
        if settings.checksums {
            self.sealer.seal(&mut self.buffer, from);
        } else {
            self.sealer.skip();
        }
    }

    /// Writes the buffer.
    pub(super) fn write(&mut self, now: Now) {
        if self.end > self.written {
            // After a failure the batches stay in the buffer, and `retry_write` retries.
            drop(self.write_now(now));
        }
    }

    /// Whether the writer must write again now, after a failure.
    pub(super) fn is_retry_due(&self, now: Now) -> bool {
        let failed = self.failed.as_ref();
        failed.is_some_and(|(_, again)| now.monotonic >= *again)
    }

    /// Writes again after a failure, if it is time.
    pub(super) fn retry_write(&mut self, now: Now) {
        if self.is_retry_due(now) {
            self.write(now);
        }
    }

    /// Writes the buffer now.
    pub(super) fn write_now(&mut self, now: Now) -> DiskResult<()> {
        self.write_buffer().inspect_err(|error| {
            let again = now.monotonic.plus(RETRY_AFTER);
            self.failed = Some((error.clone(), again));
        })
    }

    /// Writes the buffer, without scheduling a retry after a failure.
    pub(super) fn write_buffer(&mut self) -> DiskResult<()> {
        let mut at = self.partly_written;
        while at < self.buffer.len() {
            match self.files.write(self.target.file, &self.buffer[at..]) {
                Ok(taken) => at += taken,
                Err(mut error) => {
                    self.truncate_partial_write(at);
                    // The file may have been renamed since it was opened: report its present path.
                    error.path.clone_from(&self.target.path);
                    return Err(error);
                }
            }
        }
        self.len += self.buffer.len() as u64;
        self.partly_written = 0;
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_KEPT_BYTES);
        self.written = self.end;
        self.failed = None;
        Ok(())
    }

    /// Truncates the first `got` bytes of the buffer from the file, where a failed write left them.
    fn truncate_partial_write(&mut self, got: usize) {
        self.partly_written = got;
        if got > 0 && self.files.truncate(self.target.file, self.len).is_ok() {
            self.partly_written = 0;
        }
    }

    /// Whether a sync of the file has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.syncs.has_failed(self.target.generation)
    }

    /// Starts a sync if it is time for one.
    pub(super) fn sync(&mut self, now: Now, fsync: Fsync) {
        let is_due = match fsync {
            Fsync::No => false,
            Fsync::Always | Fsync::EverySec => {
                let next = self.next_sync(fsync);
                next.is_some_and(|next| now.monotonic >= next)
            }
        };
        if is_due {
            self.syncs
                .start_sync(&self.files, &self.target, self.len, self.written, now);
        }
    }

    /// Whether written batches are not yet part of any sync.
    fn is_unsynced(&self) -> bool {
        self.written > self.syncs.requested() && !self.has_failed()
    }

    /// When the next sync starts; `None` while one runs or none is needed.
    fn next_sync(&self, fsync: Fsync) -> Option<Micros> {
        if !self.is_unsynced() || self.syncs.running_since().is_some() {
            return None;
        }
        if fsync == Fsync::Always {
            return Some(self.next_always_sync);
        }
        let last = self.syncs.last_requested();
        Some(last.map_or(Micros(0), |last| last.plus(SYNC_EVERY)))
    }

    /// When this writer must be called again, for a retry or a sync.
    pub(super) fn due(&self, fsync: Fsync) -> Option<Micros> {
        let again = self.failed.as_ref().map(|(_, again)| *again);
        let sync = match fsync {
            Fsync::EverySec | Fsync::Always => self.next_sync(fsync),
            Fsync::No => None,
        };
        [again, sync].into_iter().flatten().min()
    }

    /// Syncs the file and waits for the result.
    pub(super) fn sync_now(&mut self) {
        self.syncs
            .sync_and_wait(&self.files, &self.target, self.len, self.written);
    }

    /// Processes the results of finished syncs.
    pub(super) fn process_finished_syncs(&mut self, now: Now) {
        let since = self.syncs.running_since();
        self.syncs.process_finished_syncs(&self.files, &self.target);
        if let (Some(since), None) = (since, self.syncs.running_since()) {
            let taken = now.monotonic.minus(since);
            self.slowest_sync = self.slowest_sync.max(taken);
            let rest = Micros(taken.0 / ALWAYS_PAUSE_DIVISOR).min(ALWAYS_PAUSE_MAX);
            self.next_always_sync = now.monotonic.plus(rest);
        }
    }

    /// Continues in another, empty file. The buffer must be empty.
    pub(super) fn switch_file(&mut self, file: FileId, path: PathBuf) {
        let generation = self.target.generation + 1;
        let next = Target {
            file,
            path,
            generation,
        };
        let last = std::mem::replace(&mut self.target, next);
        self.files.close(last.file);
        self.syncs.retire(last);
        self.len = 0;
        self.sealer = Sealer::new();
        self.second = None;
    }
}
