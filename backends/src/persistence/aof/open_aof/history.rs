//! Decides when an open AOF is archived in the history directory.
//!
//! Shape: each call of the engine leaves a [`Mark`]. A later call, which finds the changes before the mark written, may start a
//! job that archives them. These jobs have a thread of their own, so neither writes nor rotations wait for them.
//! Invariant: no base file is installed while a job archives the present one.

use super::super::super::files::Files;
use super::super::super::history::{Archive, BaseFiles, LiveData, Summary, Update};
use super::super::super::jobs::Jobs;
use super::{Listing, OpenAof};
use dovetail_base::{Micros, Now};
use dovetail_seam::persistence::{ColdFiles, History, HistoryRequest, HistoryStatus};
use std::ops::Range;
use std::task::Poll;

/// The longest time between two jobs. With an upload every 5 seconds, the loss of the machine costs under 15 seconds of writes.
const PERIOD: Micros = Micros::from_secs(4);

/// A moment in the AOF.
#[derive(Clone, Debug)]
struct Mark {
    request: HistoryRequest,
    unix_secs: u64,
    /// The earlier changes end at this offset, in the incremental file `seq`.
    end: u64,
    seq: u64,
}

/// The event loop's side of the history.
#[derive(Debug)]
pub(super) struct Archiver {
    jobs: Jobs<(Archive, Summary)>,
    /// Empty while a job has it.
    archive: Archive,
    summary: Summary,
    /// The disk handle of the running job, if that archives a base.
    base_job: Option<Files>,
    mark: Option<Mark>,
    next_job: Micros,
    /// The offset at which the AOF ended when the last periodic job began.
    last_end: Option<u64>,
    /// The incremental file that followed the base when this archiver began, unless the base had all data.
    stale_base_seq: Option<u64>,
}

impl Drop for Archiver {
    /// Waits for the running job: it must not write to the directory while the next archiver reads it.
    fn drop(&mut self) {
        self.finish_job();
    }
}

impl Archiver {
    fn new(jobs: Jobs<(Archive, Summary)>, stale_base_seq: Option<u64>) -> Self {
        Self {
            jobs,
            archive: Archive::default(),
            summary: Summary::default(),
            base_job: None,
            mark: None,
            next_job: Micros(0),
            last_end: None,
            stale_base_seq,
        }
    }

    pub(super) const fn is_running(&self) -> bool {
        self.jobs.is_running()
    }

    /// Whether the base file and its cold files must stay in place.
    pub(super) const fn holds_base(&self) -> bool {
        self.base_job.is_some()
    }

    /// The first incremental file that must outlive a rewrite. A failing history holds none, because they would fill the disk.
    pub(super) fn first_needed_seq(&self) -> Option<u64> {
        self.summary
            .next_seq
            .filter(|_| self.summary.status.failure.is_none())
    }

    /// Whether the next job should get the base that the incremental file `base_seq` follows.
    fn wants_base(&self, base_seq: u64) -> bool {
        match self.summary.wants_base_after {
            Some(seq) => seq < base_seq,
            None => !self.summary.has_base,
        }
    }

    fn start_job(&mut self, mut update: Update) {
        update.is_base_stale = self.stale_base_seq == Some(update.base_seq);
        self.base_job = update.base.as_ref().map(|_| update.files.clone());
        let mut archive = std::mem::take(&mut self.archive);
        self.jobs.start(move || {
            let summary = archive.update(&update);
            (archive, summary)
        });
    }

    /// Waits for the running job. One that archives a base is cancelled, because it can take minutes.
    fn finish_job(&mut self) {
        if let Some(files) = &self.base_job {
            files.cancel();
        }
        self.jobs.wait();
    }
}

impl History for OpenAof {
    fn keep_history(
        &mut self,
        now: Now,
        request: HistoryRequest,
        cold_files: &ColdFiles<'_>,
    ) -> HistoryStatus {
        self.work(now);
        if self.listing != Listing::Listed {
            return HistoryStatus::default();
        }
        if self.has_clock_gone_back() {
            // The next archiver finds out whether the timeline can continue, as after a restart.
            self.stop_history();
        }
        let mut archiver = self.archiver.take().unwrap_or_else(|| {
            let jobs = Jobs::new(self.folder_jobs.new_handle());
            let has_log = self.total_bytes() > self.base_bytes;
            Box::new(Archiver::new(jobs, has_log.then(|| self.base_seq())))
        });

        // During a rotation, it is not known which file the latest changes go to. After a failed fsync, the file may
        // have lost some.
        if self.rotations.is_empty()
            && self.syncs.failure().is_none()
            && self
                .use_mark(&mut archiver, &request, cold_files)
                .is_ready()
        {
            if archiver.mark.is_none() {
                // This tells a restore that all earlier changes are in the past, even if a wrong clock has stamped them.
                self.writer
                    .push_timestamp(now, self.appended, &self.settings);
            }
            archiver.mark = Some(self.mark(request));
        }

        let mut status = archiver.summary.status.clone();
        // No rewrite is needed while the AOF has a base that the history has yet to try.
        status.needs_rewrite &= match status.failure {
            Some(_) => archiver.summary.base_seq == self.base_seq(),
            None => !archiver.wants_base(self.base_seq()),
        };
        self.archiver = Some(archiver);
        status
    }

    fn stop_history(&mut self) {
        self.is_trim_due |= self.archiver.take().is_some();
    }
}

impl OpenAof {
    /// Takes the result of the history's job, if it has ended.
    pub(super) fn poll_history(&mut self) {
        if let Some(archiver) = &mut self.archiver
            && let Some((archive, summary)) = archiver.jobs.take_result()
        {
            let needed = archiver.first_needed_seq();
            (archiver.archive, archiver.summary) = (archive, summary);
            archiver.base_job = None;
            self.is_trim_due |= archiver.first_needed_seq() != needed;
        }
    }

    /// Waits for the history's job, and starts the work that has waited for it.
    pub(super) fn finish_history_job(&mut self) {
        if let Some(archiver) = &mut self.archiver {
            archiver.finish_job();
            self.work(self.now);
        }
    }

    /// Archives the rest of an AOF whose changes are all written, and waits for the disk.
    pub(super) fn close_history(&mut self) {
        if self.syncs.failure().is_some() || self.has_clock_gone_back() {
            return;
        }
        let is_ready =
            |archiver: &mut Box<Archiver>| !archiver.is_running() && archiver.summary.has_base;
        let Some(mut archiver) = self.archiver.take_if(is_ready) else {
            return;
        };

        if let Some(Mark {
            mut request,
            unix_secs,
            ..
        }) = archiver.mark.clone()
        {
            // The present second is not complete: the next process may add changes to it.
            if !request.is_replica && request.covers.end == unix_secs {
                request.covers.end = self.now.unix_secs().min(unix_secs + 1);
            }
            let update = self.history_update(&self.mark(request), true, None);
            archiver.start_job(update);
        }
        self.archiver = Some(archiver);
        self.finish_history_job();
        self.finish_jobs();
    }

    fn has_clock_gone_back(&self) -> bool {
        let mark = self.archiver.as_ref().and_then(|it| it.mark.as_ref());
        mark.is_some_and(|mark| self.now.unix_secs() < mark.unix_secs)
    }

    /// Starts a job for the last mark if one is due. `Pending` if the job has to wait, so that the mark must stay.
    fn use_mark(
        &self,
        archiver: &mut Archiver,
        next: &HistoryRequest,
        cold_files: &ColdFiles<'_>,
    ) -> Poll<()> {
        let Some(mark) = &archiver.mark else {
            return Poll::Ready(());
        };
        let span = |request: &HistoryRequest| (request.covers.start, request.is_replica);
        let ends_span = span(&mark.request) != span(next) && !mark.request.covers.is_empty();
        // A job that ends with a complete file leaves the next one untouched, which can then be linked if it is complete in time.
        let ends_file = mark.seq < self.current_seq();
        let takes_base = archiver.wants_base(self.base_seq()) && mark.seq >= self.base_seq();
        let is_time = self.now.monotonic >= archiver.next_job;
        let is_due = is_time || (takes_base && archiver.summary.status.failure.is_none());

        if !(ends_span || ends_file || (is_due && !archiver.is_running())) {
            return Poll::Ready(());
        }
        if archiver.is_running() || self.writer.written() < mark.end {
            return Poll::Pending;
        }

        let mut base = None;
        if takes_base {
            match std::task::ready!(cold_files()) {
                Ok(cold) => {
                    let path = self.folder.base_file();
                    base = Some(BaseFiles { path, cold });
                }
                Err(why) => {
                    archiver.summary.status.failure = Some(why);
                    return Poll::Ready(());
                }
            }
        }

        let mut mark = mark.clone();
        let new_bytes = archiver
            .last_end
            .map_or(0, |end| self.appended.saturating_sub(end));
        if is_time || ends_span || ends_file || !archiver.summary.has_base {
            archiver.next_job = self.now.monotonic.plus(PERIOD);
            archiver.last_end = Some(self.appended);
        } else {
            // Only the base is due. Copying a part of the open file would keep the rest from being linked.
            mark.seq -= 1;
            mark.request.covers = Range::default();
        }
        let mut update = self.history_update(&mark, ends_span, base);
        update.live.new_bytes = new_bytes;
        archiver.start_job(update);
        Poll::Ready(())
    }

    fn mark(&self, request: HistoryRequest) -> Mark {
        Mark {
            request,
            unix_secs: self.now.unix_secs(),
            end: self.appended,
            seq: self.current_seq(),
        }
    }

    fn history_update(&self, mark: &Mark, ends_span: bool, base: Option<BaseFiles>) -> Update {
        let mut increments = self.folder.backlog_files();
        increments.retain(|file| file.seq <= mark.seq);
        Update {
            files: Files::new(self.folder_jobs.new_handle()),
            request: mark.request.clone(),
            unix_secs: mark.unix_secs,
            ends_span,
            prefix: self.settings.log.clone(),
            increments,
            last_seq: mark.seq,
            open_len: (mark.seq == self.current_seq()).then_some(self.writer.increment().len),
            base_seq: self.base_seq(),
            is_base_stale: false,
            base,
            live: LiveData {
                dir: self.settings.dir.clone(),
                aof_folder: self.settings.dir.join(&self.settings.aof_folder),
                snapshot: self.settings.snapshot.clone(),
                aof_bytes: self.total_bytes(),
                base_bytes: self.base_bytes,
                new_bytes: 0,
                is_saving: self.is_saving(),
            },
        }
    }

    /// The number of the incremental file that follows the base.
    fn base_seq(&self) -> u64 {
        self.folder
            .manifest()
            .incrs
            .first()
            .map_or(0, |file| file.seq)
    }

    fn current_seq(&self) -> u64 {
        self.folder
            .manifest()
            .incrs
            .last()
            .map_or(0, |file| file.seq)
    }
}
