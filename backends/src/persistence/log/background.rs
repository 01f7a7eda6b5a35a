//! Keeps the event loop from waiting for the disk, by lending the log to a background thread.
//!
//! Shape: either the event loop or a job of the disk ([`Disk::start_job`]) has the [`Log`]. While nothing
//! else keeps the disk busy, the loop calls the log itself, which is fastest. During a sync or a save the
//! file system may make any call wait: then the loop lends the log to a job, together with the next call.
//! Calls that come meanwhile wait for the jobs after it. Replies to writes wait until their changes are written;
//! everything else goes on. A base is taken over in several steps, so that changes can be written between them.

use super::super::background_save::JobSave;
use super::super::files::Files;
use super::super::rdb;
use super::{Log, folder};
use dovetail_base::{Micros, Now};
use dovetail_seam::disk::Disk;
use dovetail_seam::persistence::{
    Fsync, LogStart, PersistResult, Persistence, Progress, Save, SaveKind, Settings, StoredFile,
    StoredFiles,
};
use dovetail_seam::save_file::{BackgroundSave, Packer};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;

/// If more bytes than this wait for the disk, the event loop waits too: clients that do not read replies could
/// otherwise fill the memory.
const WAITING_BYTES_MAX: usize = 256 << 20;
/// A batch that waits so long to be written counts as delayed.
const LONG_DELAY: Micros = Micros::from_secs(2);

/// A call to the log that can be made later, on another thread.
#[derive(Debug)]
enum Call {
    Append(Now, Vec<u8>, u64),
    Retry(Now),
    Apply(Box<Settings>),
    BeginSnapshot,
    BeginBase(Now),
    EndSave(Now),
    /// With the number of the base.
    FinishBase(Now, Save, u64),
    /// The next step of taking over a base.
    ContinueBase(Now),
    AbortBase(Now),
}

impl Call {
    /// Whether the disk may make this call wait.
    fn may_wait(&self, log: &Log) -> bool {
        match self {
            Self::BeginSnapshot | Self::AbortBase(_) | Self::EndSave(_) => false,
            Self::Append(..) | Self::Retry(_) => log.is_disk_busy(),
            Self::Apply(_) | Self::BeginBase(_) | Self::FinishBase(..) | Self::ContinueBase(_) => {
                log.open_log.is_some()
            }
        }
    }

    /// Bytes of records that this call writes.
    fn record_bytes(&self) -> usize {
        match self {
            Self::Append(_, records, _) => records.len(),
            _ => 0,
        }
    }

    fn run(self, log: &mut Log) {
        match self {
            Self::Append(now, records, end) => log.append(now, &records, end),
            Self::Retry(now) => log.retry_write(now),
            Self::Apply(settings) => log.apply(&settings),
            Self::BeginSnapshot => log.begin_snapshot(),
            Self::BeginBase(now) => log.begin_base(now),
            Self::EndSave(now) => log.end_save(now),
            Self::FinishBase(now, save, number) => log.finish_base(now, &save, number),
            Self::ContinueBase(now) => log.continue_base(now),
            Self::AbortBase(now) => log.abort_base(now),
        }
    }
}

/// What a job returns.
#[derive(Debug)]
struct ReturnedLog {
    log: Box<Log>,
    progress: Progress,
}

/// A log that the event loop can use without waiting for the disk.
#[derive(Debug)]
pub(in super::super) struct BackgroundLog {
    /// For snapshots. Those of the log may be in use by a job.
    files: Files,
    settings: Settings,
    /// The folder in which the log began. A changed `dir` applies to the next log.
    dir: PathBuf,
    /// Runs the jobs.
    disk: Box<dyn Disk + Send>,
    /// The log, unless a job has it.
    log: Option<Box<Log>>,
    /// Here a job returns the log.
    returned: Arc<Mutex<Option<ReturnedLog>>>,
    /// The calls for the next jobs.
    calls: VecDeque<Call>,
    /// Bytes of records that the job writes.
    lent_bytes: usize,
    /// The number of the last base, so that the result of an aborted one is not taken for its own.
    base_number: u64,
    /// The number of a base that was taken over, and the result.
    finished_base: Option<(u64, PersistResult<()>)>,
    /// What the log has last reported.
    progress: Progress,
    /// The time of the last call.
    now: Now,
    /// Since when batches wait to be written.
    delayed_since: Option<Micros>,
    long_delays: u64,
    longest_delay: Micros,
}

impl BackgroundLog {
    pub(in super::super) fn new(disk: Box<dyn Disk + Send>, settings: &Settings) -> Self {
        let log = Log::new(Files::new(disk.new_handle()), settings.clone());
        Self {
            log: Some(Box::new(log)),
            files: Files::new(disk.new_handle()),
            settings: settings.clone(),
            dir: settings.dir.clone(),
            disk,
            returned: Arc::default(),
            calls: VecDeque::new(),
            lent_bytes: 0,
            base_number: 0,
            finished_base: None,
            progress: Progress::default(),
            now: Now::default(),
            delayed_since: None,
            long_delays: 0,
            longest_delay: Micros(0),
        }
    }

    /// Makes a call, now or in a job.
    fn call(&mut self, call: Call) {
        self.calls.push_back(call);
        self.make_calls();
    }

    /// Makes the waiting calls, if the log is here, up to one that may wait: a job does that one.
    fn make_calls(&mut self) {
        self.take_back();
        while !self.calls.is_empty()
            && let Some(mut log) = self.log.take()
            && let Some(next) = self.calls.pop_front()
        {
            if next.may_wait(&log) {
                self.lend(log, next);
                // Some disks do a job at once.
                self.take_back();
            } else {
                next.run(&mut log);
                self.log = Some(log);
            }
        }
    }

    /// Takes the log back if its job has ended.
    #[inline]
    fn take_back(&mut self) {
        if self.log.is_none() {
            self.check_returned();
        }
    }

    fn check_returned(&mut self) {
        let returned = self.returned.lock();
        let returned = returned.unwrap_or_else(PoisonError::into_inner).take();
        let Some(ReturnedLog { mut log, progress }) = returned else {
            return;
        };
        // The log may be lent again before anyone asks for these results.
        self.progress = progress;
        if self.progress.buffered == 0 {
            self.end_delay(self.now);
            self.delayed_since = self.calls.iter().find_map(|call| match call {
                Call::Append(now, ..) => Some(now.monotonic),
                _ => None,
            });
        }
        if let Some(finished) = log.finished_base.take() {
            self.finished_base = Some(finished);
        }
        let is_continued = |call: &Call| matches!(call, Call::ContinueBase(_));
        if log.next_step.is_some() && !self.calls.iter().any(is_continued) {
            self.calls.push_back(Call::ContinueBase(self.now));
        }
        self.log = Some(log);
    }

    /// Lends the log to a job that makes this call.
    fn lend(&mut self, mut log: Box<Log>, call: Call) {
        self.lent_bytes = call.record_bytes();
        let returned = Arc::clone(&self.returned);
        let now = self.now;
        self.disk.start_job(Box::new(move || {
            call.run(&mut log);
            let progress = log.advance(now);
            *returned.lock().unwrap_or_else(PoisonError::into_inner) =
                Some(ReturnedLog { log, progress });
        }));
    }

    /// Waits until all calls are made, and returns the log.
    fn finish_calls(&mut self) -> &mut Log {
        if self.log.is_none() {
            self.disk.finish_jobs();
            self.take_back();
        }
        let calls = std::mem::take(&mut self.calls);
        let log = self.log.as_mut().expect("a job returns the log");
        for call in calls {
            call.run(log);
        }
        while log.next_step.is_some() {
            log.continue_base(self.now);
        }
        log
    }

    /// Bytes of records in the calls for the next jobs.
    fn waiting_bytes(&self) -> usize {
        self.calls.iter().map(Call::record_bytes).sum()
    }

    /// Notes that all batches are written.
    fn end_delay(&mut self, now: Now) {
        if let Some(since) = self.delayed_since.take() {
            let delay = now.monotonic.minus(since);
            self.longest_delay = self.longest_delay.max(delay);
            self.long_delays += u64::from(delay >= LONG_DELAY);
        }
    }
}

impl Drop for BackgroundLog {
    /// Waits for the job that has the log: it could otherwise write while the next log begins.
    fn drop(&mut self) {
        if self.log.is_none() {
            self.disk.finish_jobs();
        }
    }
}

impl Persistence for BackgroundLog {
    fn name(&self) -> &'static str {
        super::name(self.settings.base_format)
    }

    fn keeps_log(&self) -> bool {
        true
    }

    fn apply(&mut self, settings: &Settings) {
        self.settings = settings.clone();
        self.call(Call::Apply(Box::new(settings.clone())));
    }

    fn find_files(&mut self) -> PersistResult<StoredFiles> {
        self.finish_calls().find_files()
    }

    fn truncate_file(&mut self, part: &StoredFile, len: u64) -> PersistResult<()> {
        self.finish_calls().truncate_file(part, len)
    }

    fn begin(&mut self, offset: u64, start: LogStart, empty_snapshot: &[u8]) -> PersistResult<()> {
        self.dir.clone_from(&self.settings.dir);
        (self.progress.released, self.progress.durable_offset) = (offset, offset);
        self.finish_calls().begin(offset, start, empty_snapshot)
    }

    fn append(&mut self, now: Now, records: &[u8], end: u64) {
        self.now = now;
        self.make_calls();
        if let Some(log) = &mut self.log
            && !log.is_disk_busy()
        {
            return log.append(now, records, end);
        }
        self.delayed_since.get_or_insert(now.monotonic);
        if let Some(Call::Append(_, waiting, waiting_end)) = self.calls.back_mut() {
            waiting.extend_from_slice(records);
            *waiting_end = end;
            if waiting.len() > WAITING_BYTES_MAX {
                self.finish_calls();
            }
        } else {
            self.call(Call::Append(now, records.to_vec(), end));
        }
    }

    fn advance(&mut self, now: Now) -> Progress {
        self.now = now;
        self.make_calls();
        if let Some(log) = &mut self.log {
            if log.is_retry_due(now) && log.is_disk_busy() {
                self.call(Call::Retry(now));
            } else {
                self.progress = log.advance(now);
            }
        }
        let mut progress = self.progress.clone();
        self.progress.slowest_sync = Micros(0);
        if self.log.is_none() {
            let waiting = self.lent_bytes + self.waiting_bytes();
            progress.buffered += waiting;
            progress.buffer_memory += waiting;
            progress.delays_reads = self.settings.fsync == Fsync::Always;
            // The end of the job wakes the event loop.
            progress.next_deadline = None;
        } else if progress.buffered > 0 {
            self.delayed_since.get_or_insert(now.monotonic);
        } else {
            self.end_delay(now);
        }
        progress.delayed_fsyncs = self.long_delays;
        progress.longest_write_delay = self.longest_delay;
        progress
    }

    fn begin_save(&mut self, now: Now, purpose: SaveKind) -> PersistResult<Save> {
        match purpose {
            SaveKind::Snapshot => {
                self.call(Call::BeginSnapshot);
                Ok(rdb::begin_save(&self.files, &self.settings))
            }
            SaveKind::Base => {
                self.base_number += 1;
                self.call(Call::BeginBase(now));
                let log = self.log.as_mut();
                if let Some(error) = log.and_then(|log| log.begin_error.take()) {
                    self.call(Call::EndSave(now));
                    return Err(error);
                }
                Ok(folder::base_save(&self.dir, &self.settings))
            }
        }
    }

    fn write_in_background(
        &mut self,
        save: &Save,
        packer: Box<dyn Packer>,
    ) -> PersistResult<Box<dyn BackgroundSave>> {
        Ok(Box::new(JobSave::new(self.disk.new_handle(), save, packer)))
    }

    fn finish_save(&mut self, now: Now, save: Save) -> Poll<PersistResult<()>> {
        match save.purpose {
            SaveKind::Snapshot => {
                self.call(Call::EndSave(now));
                Poll::Ready(Ok(()))
            }
            SaveKind::Base => {
                self.call(Call::FinishBase(now, save, self.base_number));
                self.poll_save()
            }
        }
    }

    fn poll_save(&mut self) -> Poll<PersistResult<()>> {
        self.make_calls();
        let log = self.log.as_mut();
        let newest = log.and_then(|log| log.finished_base.take());
        match newest.or_else(|| self.finished_base.take()) {
            Some((number, result)) if number == self.base_number => Poll::Ready(result),
            _ => Poll::Pending,
        }
    }

    fn abort_save(&mut self, now: Now, save: Save) {
        // Remove the files at once: the next save may use the same names.
        self.files.start_removal(&save.temporary);
        match save.purpose {
            SaveKind::Snapshot => self.call(Call::EndSave(now)),
            SaveKind::Base => {
                self.files.start_removal(&save.target);
                self.call(Call::AbortBase(now));
            }
        }
    }

    fn note_running_save(&mut self) {
        self.call(Call::BeginSnapshot);
    }

    fn close(&mut self, now: Now) -> PersistResult<()> {
        self.finish_calls().close(now)
    }
}
