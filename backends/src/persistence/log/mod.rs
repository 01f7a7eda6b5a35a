//! The modes `aof` and `hybrid`: a base file with the dataset, and an append-only log of the changes since then.
//!
//! | file | what it does |
//! | --- | --- |
//! | `folder` | the files of the log, and the manifest that lists them |
//! | `begin` | opens the log at startup, or starts one while the server runs |
//! | `writer` | appends batches to the last file, and retries after a failed write |
//! | `syncs` | tracks which part of the log survives a power loss |
//! | `saves` | starts a new increment, and replaces older files by a new base |
//! | `background` | lends the log to a background thread while the disk is busy |
//!
//! Every call of a [`Log`] may wait for the disk. The event loop uses it through a [`BackgroundLog`].

mod background;
mod begin;
mod folder;
mod saves;
mod syncs;
mod writer;

use super::files::Files;
use super::rdb;
pub(super) use background::BackgroundLog;
use dovetail_base::{Micros, Now};
use dovetail_seam::persistence::{
    Format, Fsync, LogFailure, LogStart, PersistError, PersistResult, Progress, Settings,
    StoredFile, StoredFiles,
};
pub(super) use folder::{Folder, base_save, manifest_of};
use saves::{BaseStep, PendingBase};
use writer::LogWriter;

/// The name of the mode whose base files have this format.
pub(super) const fn name(base_format: Format) -> &'static str {
    match base_format {
        Format::Commands => "aof",
        Format::Rdb => "hybrid",
    }
}

/// State of a log whose increment is useless until the next base is finished. This happens when the log
/// is switched on while the server runs, or after a failed sync, when the stored log may lack its end.
#[derive(Clone, Copy, Debug)]
struct AwaitingBase {
    /// The increment is still empty, so a base that starts now can use it.
    is_unused: bool,
    /// After a failed sync: the offset where the stored log ends. Later changes would be lost with the
    /// process, so replies to them wait for the base. `None` when the log was just switched on.
    release_limit: Option<u64>,
}

/// An increment of the log that is complete.
#[derive(Clone, Copy, Debug)]
struct Increment {
    seq: u64,
    len: u64,
}

/// A log that is open for appending.
#[derive(Debug)]
struct OpenLog {
    writer: LogWriter,
    awaiting_base: Option<AwaitingBase>,
    /// Changes after this offset are not durable until the manifest lists a new base.
    durable_until: Option<u64>,
    /// Sequence number of the current increment; without meaning while the log waits for a base.
    seq: u64,
    /// The increments before the current one.
    older: Vec<Increment>,
    base_len: u64,
    /// Size of the log at startup, or after the last rewrite.
    size_after_rewrite: u64,
    pending: Option<PendingBase>,
    released: u64,
}

impl OpenLog {
    fn new(writer: LogWriter, seq: u64) -> Self {
        Self {
            released: writer.end(),
            writer,
            awaiting_base: None,
            durable_until: None,
            seq,
            older: Vec::new(),
            base_len: 0,
            size_after_rewrite: 0,
            pending: None,
        }
    }

    fn size(&self) -> u64 {
        let older: u64 = self.older.iter().map(|increment| increment.len).sum();
        self.base_len + older + self.writer.len()
    }

    /// The offset up to which changes are as durable as `appendfsync` demands. It never falls.
    /// `effective` is the rule in force: `no-appendfsync-on-rewrite` can suspend the configured one.
    fn update_released(&mut self, configured: Fsync, effective: Fsync) -> u64 {
        let is_lost = self.writer.syncs.failure().is_some();
        let reached = match (configured, effective) {
            (Fsync::Always, Fsync::Always) => self.writer.syncs.synced(),
            (Fsync::Always, _) if is_lost => self.writer.syncs.synced(),
            _ => self.writer.written(),
        };
        let release_limit = self
            .awaiting_base
            .and_then(|awaiting_base| awaiting_base.release_limit);
        let reached = reached.min(release_limit.unwrap_or(u64::MAX));
        self.released = self.released.max(reached);
        self.released
    }
}

/// A log. Its methods do what those of [`Persistence`](dovetail_seam::persistence::Persistence) with the same
/// names do, but may wait for the disk.
#[derive(Debug)]
struct Log {
    files: Files,
    settings: Settings,
    folder: Folder,
    open_log: Option<OpenLog>,
    /// Snapshots and bases that are being written.
    running_saves: u32,
    /// Why the current base could not be prepared.
    begin_error: Option<PersistError>,
    /// How to go on with a base that is finished.
    next_step: Option<BaseStep>,
    /// The number of the last base that was taken over, and the result, until the event loop takes it.
    finished_base: Option<(u64, PersistResult<()>)>,
    /// The files that were loaded, to notice if they change before the log is opened.
    loaded_files: Option<Vec<StoredFile>>,
}

impl Log {
    fn new(files: Files, settings: Settings) -> Self {
        Self {
            folder: Folder::new(files.clone(), &settings),
            files,
            settings,
            open_log: None,
            running_saves: 0,
            begin_error: None,
            next_step: None,
            finished_base: None,
            loaded_files: None,
        }
    }

    /// The fsync rule in force now.
    fn fsync(&self) -> Fsync {
        if self.running_saves > 0 && self.settings.no_fsync_on_rewrite {
            Fsync::No
        } else {
            self.settings.fsync
        }
    }

    /// Whether a sync or a save runs, during which the file system may make any call wait. Under
    /// `appendfsync always` all replies wait for syncs anyway, and a change of threads would cost time.
    fn is_disk_busy(&self) -> bool {
        let open_log = self.open_log.as_ref();
        let is_syncing = open_log.is_some_and(|log| log.writer.syncs.running_since().is_some());
        self.settings.fsync != Fsync::Always && (is_syncing || self.running_saves > 0)
    }

    fn begin_snapshot(&mut self) {
        self.running_saves += 1;
    }

    /// Notes that a snapshot or base file is no longer being written.
    fn end_save(&mut self, now: Now) {
        self.running_saves = self.running_saves.saturating_sub(1);
        let fsync = self.fsync();
        if let Some(open_log) = &mut self.open_log {
            open_log.writer.sync(now, fsync);
        }
    }

    fn is_retry_due(&self, now: Now) -> bool {
        let open_log = self.open_log.as_ref();
        open_log.is_some_and(|log| log.writer.is_retry_due(now))
    }

    fn retry_write(&mut self, now: Now) {
        if let Some(open_log) = &mut self.open_log {
            open_log.writer.retry_write(now);
        }
    }

    fn apply(&mut self, settings: &Settings) {
        self.settings = settings.clone();
        if self.open_log.is_none() {
            self.folder = Folder::new(self.files.clone(), settings);
        } else {
            self.folder.remove_replaced_files(settings.keeps_history);
        }
    }

    fn find_files(&mut self) -> PersistResult<StoredFiles> {
        match &mut self.open_log {
            None => {
                let stored = self.find_stored()?;
                self.loaded_files = Some(stored.files.clone());
                Ok(stored)
            }
            // Only tests ask while the log is open: write the buffer, so that the files are complete.
            Some(open_log) if open_log.awaiting_base.is_none() => {
                open_log.writer.write_buffer()?;
                let parts = self.folder.parts()?;
                Ok(StoredFiles {
                    files: parts,
                    notes: Vec::new(),
                })
            }
            Some(_) => Err(PersistError::NoPersistence),
        }
    }

    fn truncate_file(&mut self, part: &StoredFile, len: u64) -> PersistResult<()> {
        Ok(self.files.cut(&part.path, len)?)
    }

    fn begin(&mut self, offset: u64, start: LogStart, empty_snapshot: &[u8]) -> PersistResult<()> {
        let open_log = match start {
            LogStart::Loaded(end) => {
                let open_log = self.open_loaded(offset, end, empty_snapshot)?;
                rdb::remove_leftovers(&self.files, &self.settings);
                self.folder.remove_leftover_rewrites(self.settings.pid);
                open_log
            }
            // Leave temporary files alone: a child of this process may be writing a snapshot.
            LogStart::Live => self.start_live(offset)?,
        };
        self.open_log = Some(open_log);
        Ok(())
    }

    fn append(&mut self, now: Now, records: &[u8], end: u64) {
        let fsync = self.fsync();
        let Some(open_log) = &mut self.open_log else {
            return;
        };
        if let Some(awaiting_base) = &mut open_log.awaiting_base {
            awaiting_base.is_unused = false;
        }
        let writer = &mut open_log.writer;
        writer.take(now, records, end, &self.settings);
        writer.write(now);
        writer.sync(now, fsync);
    }

    fn advance(&mut self, now: Now) -> Progress {
        let fsync = self.fsync();
        let Some(open_log) = &mut self.open_log else {
            // No log is open, so no reply waits for one.
            return Progress {
                released: u64::MAX,
                durable_offset: u64::MAX,
                ..Progress::default()
            };
        };
        open_log.writer.process_finished_syncs(now);
        open_log.writer.retry_write(now);
        open_log.writer.sync(now, fsync);
        let released = open_log.update_released(self.settings.fsync, fsync);
        let slowest_sync = std::mem::take(&mut open_log.writer.slowest_sync);
        let writer = &open_log.writer;
        let failure = writer.syncs.failure();
        Progress {
            released,
            durable_offset: open_log.durable_until.unwrap_or(writer.syncs.synced()),
            delays_reads: self.settings.fsync == Fsync::Always,
            failure: failure
                .cloned()
                .map(LogFailure::Sync)
                .or_else(|| writer.failed().cloned().map(LogFailure::Write)),
            needs_base: failure.is_some() || open_log.awaiting_base.is_some(),
            next_deadline: writer.due(fsync),
            size: open_log.size(),
            base_size: open_log.size_after_rewrite,
            buffered: writer.unwritten_bytes(),
            buffer_memory: writer.buffer_memory(),
            pending_syncs: u32::from(writer.syncs.running_since().is_some()),
            slowest_sync: match self.settings.fsync {
                Fsync::Always => slowest_sync,
                Fsync::EverySec | Fsync::No => Micros(0),
            },
            ..Progress::default()
        }
    }

    /// Notes that the base which was begun will not be finished.
    fn abort_base(&mut self, now: Now) {
        self.begin_error = None;
        self.skip_steps();
        if let Some(open_log) = &mut self.open_log {
            open_log.pending = None;
        }
        self.end_save(now);
    }

    /// Writes and syncs the log. A log that was just switched on and has no base yet is removed.
    fn close(&mut self, now: Now) -> PersistResult<()> {
        let Some(open_log) = &mut self.open_log else {
            return Ok(());
        };
        if let Some(awaiting_base) = &mut open_log.awaiting_base
            && awaiting_base.release_limit.is_none()
        {
            awaiting_base.is_unused = false;
            self.files.discard(&self.folder.temporary_increment());
            return Ok(());
        }
        let writer = &mut open_log.writer;
        writer.process_finished_syncs(now);
        writer.write_now(now)?;
        writer.sync_now();
        writer.process_finished_syncs(now);
        match writer.syncs.failure() {
            Some(error) => Err(PersistError::Disk(error.clone())),
            None => Ok(()),
        }
    }
}
