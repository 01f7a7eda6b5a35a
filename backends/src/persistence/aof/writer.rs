//! Appends changes to the last file of the AOF.
//!
//! Shape: changes gather in a batch, which is written as a whole: by the event loop, or by a job while the next batch
//! gathers. A batch that cannot be written is kept, and later changes are added to it.

use super::super::files::Files;
use super::super::jobs::Jobs;
use dovetail_aof::checksum::SECTOR_BYTES;
use dovetail_aof::{ChecksumWriter, write};
use dovetail_base::{Micros, Now};
use dovetail_seam::disk::{DiskError, DiskResult, FileId};
use dovetail_seam::persistence::{AofFailure, Progress, Settings};
use std::path::PathBuf;

/// Time until a failed write is retried.
const RETRY_AFTER: Micros = Micros::from_millis(100);
/// After this long without a write, a `#SYNCED:` line that is needed gets a batch of its own.
const IDLE_AFTER: Micros = Micros::from_millis(100);
/// A batch that waits this long to be written is counted in `delayed_fsyncs`.
const LONG_DELAY: Micros = Micros::from_secs(2);
/// The maximum capacity that the batch's buffer keeps after a write.
const BUFFER_KEPT_BYTES: usize = 1 << 20;
/// `memcpy` uses `rep movsb` for more than this. On some AMD processors, that takes several times as long if the target is a few
/// bytes further into its page than the source, as it is behind the line that announces a batch.
const COPIED_BYTES_MAX: usize = 2000;
/// The event loop waits for a write job for this share of the time since the previous write, up to a limit. A wait below the
/// minimum would not outlast the thread's wakeup.
const JOB_WAIT_SHARE: u64 = 8;
const JOB_WAIT_MIN: Micros = Micros(200);
const JOB_WAIT_MAX: Micros = Micros::from_millis(1);

/// An incremental AOF file that is open for appending.
#[derive(Debug)]
pub(super) struct Increment {
    pub(super) file: FileId,
    pub(super) path: PathBuf,
    /// Bytes of complete batches in the file.
    pub(super) len: u64,
    pub(super) checksum_writer: ChecksumWriter,
}

impl Increment {
    /// Wraps a newly created, empty incremental file.
    pub(super) fn empty(file: FileId, path: PathBuf) -> Self {
        Self {
            file,
            path,
            len: 0,
            checksum_writer: ChecksumWriter::new(),
        }
    }
}

/// Changes that are appended to the AOF together.
#[derive(Debug, Default)]
struct Batch {
    bytes: Vec<u8>,
    /// How many bytes of the batch are in the file already.
    in_file: usize,
    /// The offset where the last change ends.
    end: u64,
    /// The time at which the first change was added. `None` if the batch has no change.
    since: Option<Micros>,
}

impl Batch {
    /// Appends the batch to `file`, whose length before the batch is `len`. If a write fails in the middle, the
    /// written part is truncated again. If the truncation fails too, the next call continues after that part.
    fn write(&mut self, files: &Files, file: FileId, len: u64) -> DiskResult<()> {
        while self.in_file < self.bytes.len() {
            match files.write(file, &self.bytes[self.in_file..]) {
                Ok(taken) => self.in_file += taken,
                Err(error) => {
                    if self.in_file > 0 && files.truncate(file, len).is_ok() {
                        self.in_file = 0;
                    }
                    return Err(error);
                }
            }
        }
        Ok(())
    }
}

/// Decides when the file gets a `#SYNCED:` line. Only an announced batch needs one behind it, because a start takes no other
/// damage than a hole in such a batch for the work of a power failure.
#[derive(Debug, Default)]
struct SyncNotes {
    /// Whether a batch has been announced that no sync has begun to cover.
    has_announced: bool,
    /// The offset of the changes, and the length of the file, that the running sync covers.
    running: Option<(u64, u64)>,
    /// The length that the next batch reports as durable.
    due: Option<u64>,
    /// Whether the last batch follows an announced one that no line reports as durable.
    is_needed: bool,
}

/// Writes to the end of the AOF.
#[derive(Debug)]
pub(super) struct Writer {
    files: Files,
    increment: Increment,
    /// Whether the disk may defer writes to the file until their sync.
    may_defer: bool,
    /// The time in the last timestamp annotation (`aof-timestamp-enabled`) of this file, in unix seconds.
    second: Option<u64>,
    sync_notes: SyncNotes,
    batch: Batch,
    /// When `batch` is to be written. `None` if it has no change.
    write_at: Option<Micros>,
    /// When the last write began.
    last_write_at: Micros,
    jobs: Jobs<(Batch, DiskResult<()>)>,
    /// Size of the batch that a job is writing.
    job_bytes: usize,
    /// The memory of the batch that the job has.
    job_memory: usize,
    written: u64,
    failure: Option<DiskError>,
    long_delays: u64,
    longest_delay: Micros,
}

impl Drop for Writer {
    /// Waits for the running job: it must not write while the next AOF is opened.
    fn drop(&mut self) {
        self.jobs.wait();
        self.files.close(self.increment.file);
    }
}

impl Writer {
    /// Appends to `increment`, which is open in `files`. The next change starts at `offset`.
    pub(super) fn new(files: Files, increment: Increment, offset: u64) -> Self {
        Self {
            jobs: Jobs::new(files.new_handle()),
            files,
            // The start has synced the file.
            sync_notes: SyncNotes {
                due: Some(increment.len).filter(|len| *len >= SECTOR_BYTES as u64),
                ..SyncNotes::default()
            },
            increment,
            may_defer: false,
            second: None,
            batch: Batch::default(),
            write_at: None,
            last_write_at: Micros(0),
            job_bytes: 0,
            job_memory: 0,
            written: offset,
            failure: None,
            long_delays: 0,
            longest_delay: Micros(0),
        }
    }

    /// The current file.
    pub(super) const fn increment(&self) -> &Increment {
        &self.increment
    }

    /// All changes before this offset are in the file.
    pub(super) const fn written(&self) -> u64 {
        self.written
    }

    /// Whether a killed process could lose changes that are written but not synced.
    pub(super) const fn may_defer(&self) -> bool {
        self.may_defer
    }

    /// Allows or forbids the disk to defer writes until their sync. An error is like that of a sync. No job may be running.
    pub(super) fn defer_writes(&mut self, is_allowed: bool) -> DiskResult<()> {
        if std::mem::replace(&mut self.may_defer, is_allowed) == is_allowed {
            return Ok(());
        }
        let file = self.increment.file;
        self.files.disk().defer_writes(file, is_allowed)
    }

    /// The error of the last write, if it has failed.
    pub(super) const fn failure(&self) -> Option<&DiskError> {
        self.failure.as_ref()
    }

    /// Bytes that wait for the next write.
    pub(super) const fn waiting_bytes(&self) -> usize {
        self.batch.bytes.len() - self.batch.in_file
    }

    /// Whether a background job is writing a batch. Other calls to the disk would block until it ends.
    pub(super) const fn has_job(&self) -> bool {
        self.jobs.is_running()
    }

    /// Returns a `Progress` with only the fields about writing: failure and buffered bytes.
    pub(super) fn progress(&self) -> Progress {
        Progress {
            failure: self.failure.clone().map(AofFailure::Write),
            buffered: self.waiting_bytes() + self.job_bytes,
            buffer_memory: self.batch.bytes.capacity() + self.job_memory,
            delayed_fsyncs: self.long_delays,
            longest_write_delay: self.longest_delay,
            ..Progress::default()
        }
    }

    /// Adds changes that end at the offset `end` to the batch.
    pub(super) fn push(&mut self, now: Now, records: &[u8], end: u64, settings: &Settings) {
        self.batch.end = end;
        self.batch.since.get_or_insert(now.monotonic);
        self.end_retry_pause();
        if !records.is_empty() {
            self.push_annotated(now, records, settings);
        }
    }

    /// Adds a timestamp without a change, unless the file has one for this second. The last change ends at `end`.
    pub(super) fn push_timestamp(&mut self, now: Now, end: u64, settings: &Settings) {
        if self.second != Some(now.unix_secs()) {
            self.push(now, &[], end, settings);
            self.push_annotated(now, &[], settings);
        }
    }

    fn push_annotated(&mut self, now: Now, records: &[u8], settings: &Settings) {
        let bytes = &mut self.batch.bytes;
        let checksums = &mut self.increment.checksum_writer;
        if settings.checksums {
            let notes = &mut self.sync_notes;
            notes.is_needed = notes.has_announced || notes.running.is_some();
            notes.has_announced |= checksums.begin_batch(bytes, records.len());
        }

        let from = bytes.len();
        if let Some(len) = self.sync_notes.due.take_if(|_| settings.checksums) {
            write::synced(bytes, len);
        }
        let second = now.unix_secs();
        if settings.timestamps && self.second != Some(second) {
            write::timestamp(bytes, i64::try_from(second).unwrap_or(i64::MAX));
            self.second = Some(second);
        }
        bytes.reserve(records.len());
        for piece in records.chunks(COPIED_BYTES_MAX) {
            bytes.extend_from_slice(piece);
        }

        if settings.checksums {
            checksums.append_line(bytes, from);
        } else {
            checksums.skip();
        }
    }

    /// Notes that a sync of all written changes has begun.
    pub(super) fn on_sync_begun(&mut self) {
        if self.sync_notes.has_announced {
            self.sync_notes.running = Some((self.written, self.increment.len));
            self.sync_notes.has_announced = self.waiting_bytes() > 0;
        }
    }

    /// Notes that all changes before the offset `durable` survive a power failure.
    pub(super) fn on_durable(&mut self, durable: u64) {
        let notes = &mut self.sync_notes;
        if let Some((_, len)) = notes.running.take_if(|(end, _)| *end <= durable) {
            notes.due = Some(len);
        }
    }

    /// When to call [`Self::push_sync_note`], unless a change comes first and takes the line with it.
    pub(super) fn sync_note_at(&self, settings: &Settings) -> Option<Micros> {
        let notes = &self.sync_notes;
        let waits = settings.checksums && notes.is_needed && notes.due.is_some();
        (waits && self.batch.since.is_none()).then(|| self.last_write_at.plus(IDLE_AFTER))
    }

    /// Adds the `#SYNCED:` line that is due, without a change. No job may be running.
    pub(super) fn push_sync_note(&mut self, now: Now, settings: &Settings) {
        self.push(now, &[], self.written, settings);
        self.push_annotated(now, &[], settings);
    }

    /// Reports the whole file as durable, if a start could otherwise take later damage for a power failure, and cut off intact
    /// writes. All changes must be synced. The line is only a precaution, so a full disk is no error. Returns whether it was written.
    pub(super) fn write_last_sync_note(&mut self, settings: &Settings) -> bool {
        if !self.sync_notes.is_needed || !settings.checksums {
            return false;
        }

        let mut batch = Batch::default();
        let mut checksums = self.increment.checksum_writer;
        write::synced(&mut batch.bytes, self.increment.len);
        checksums.append_line(&mut batch.bytes, 0);

        let (file, len) = (self.increment.file, self.increment.len);
        if batch.write(&self.files, file, len).is_err() {
            return false;
        }
        self.increment.len += batch.bytes.len() as u64;
        self.increment.checksum_writer = checksums;
        self.sync_notes = SyncNotes::default();
        true
    }

    /// Makes the batch due at once, even if the last write has only just failed.
    pub(super) fn end_retry_pause(&mut self) {
        self.write_at = self.batch.since.and(Some(Micros(0)));
    }

    /// The earliest time to write the batch. `None` if it has no change.
    pub(super) const fn write_at(&self) -> Option<Micros> {
        self.write_at
    }

    /// Writes the batch, and waits for the disk. No job may be running.
    pub(super) fn write_now(&mut self, now: Micros) {
        debug_assert!(!self.has_job(), "the batches would change their order");
        if self.write_at.take().is_some() {
            self.last_write_at = now;
            let mut batch = std::mem::take(&mut self.batch);
            let result = batch.write(&self.files, self.increment.file, self.increment.len);
            self.end_write(now, batch, result);
        }
    }

    /// Starts a background job that writes the batch.
    pub(super) fn start_job(&mut self, now: Micros) {
        (self.write_at, self.job_bytes) = (None, self.waiting_bytes());
        self.job_memory = self.batch.bytes.capacity();
        let mut batch = std::mem::take(&mut self.batch);
        let files = self.files.clone();
        let file = self.increment.file;
        let len = self.increment.len;
        self.jobs.start(move || {
            let result = batch.write(&files, file, len);
            (batch, result)
        });

        // Most writes are quick even on a busy disk. Without this wait, their replies would leave one iteration later, which
        // halves the throughput of a writer when iterations are long.
        let wait = Micros(now.minus(self.last_write_at).0 / JOB_WAIT_SHARE);
        self.last_write_at = now;
        if wait >= JOB_WAIT_MIN {
            self.jobs.wait_briefly(wait.min(JOB_WAIT_MAX));
        }
    }

    /// Takes the result of the job, if it has ended.
    pub(super) fn poll_job(&mut self, now: Micros) {
        if let Some((batch, result)) = self.jobs.take_result() {
            self.job_bytes = 0;
            self.job_memory = 0;
            self.end_write(now, batch, result);
        }
    }

    /// Waits until the background write has ended. Returns false if it has panicked; see [`Jobs::wait`].
    pub(super) fn wait_for_job(&mut self) -> bool {
        self.jobs.wait()
    }

    /// Takes the result of writing `batch`. After an error the batch is put back, before the changes
    /// that have arrived meanwhile, and is tried again later.
    fn end_write(&mut self, now: Micros, mut batch: Batch, result: DiskResult<()>) {
        if let Err(error) = result {
            // The file may have been renamed since it was opened: report its present path.
            let path = self.increment.path.clone();
            self.failure = Some(DiskError { path, ..error });
            self.write_at.get_or_insert(now.plus(RETRY_AFTER));
            batch.bytes.append(&mut self.batch.bytes);
            batch.end = batch.end.max(self.batch.end);
            self.batch = batch;
            return;
        }

        self.increment.len += batch.bytes.len() as u64;
        self.written = batch.end;
        self.failure = None;
        let delay = batch.since.map_or(Micros(0), |since| now.minus(since));
        self.longest_delay = self.longest_delay.max(delay);
        if delay >= LONG_DELAY {
            self.long_delays += 1;
        }

        if self.batch.bytes.is_empty() {
            // The next batch uses the same memory.
            batch.bytes.clear();
            batch.bytes.shrink_to(BUFFER_KEPT_BYTES);
            self.batch.bytes = batch.bytes;
        }
    }

    /// Switches to the empty file `next`. Returns the previous incremental file, which the caller has closed
    /// already.
    pub(super) fn switch_file(&mut self, next: Increment) -> Increment {
        debug_assert!(
            self.batch.since.is_none() && !self.has_job(),
            "changes with the checksums of one file would go to another"
        );
        self.second = None;
        self.sync_notes = SyncNotes::default();
        self.may_defer = false;
        std::mem::replace(&mut self.increment, next)
    }

    /// Notes that the current file has been renamed.
    pub(super) fn set_path(&mut self, path: PathBuf) {
        self.increment.path = path;
    }
}
