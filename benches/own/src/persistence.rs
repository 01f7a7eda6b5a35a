//! An example of the `Persistence` seam, which decides how the dataset is stored on disk.

use dovetail_bench::base::{Micros, Now};
use dovetail_bench::seam::disk::{DiskResult, FileId, Open, Sync};
use dovetail_bench::seam::persistence::{
    FileRole, Fsync, LogFailure, LogStart, PersistError, PersistResult, Persistence, Progress,
    Save, SaveKind, Settings, SharedDisk, StoredFile, StoredFiles,
};
use std::path::PathBuf;
use std::task::Poll;

/// The name that selects this persistence in `compare`, with a value of `appendfsync` as a suffix:
/// `one-file-always`.
pub(crate) const NAME: &str = "one-file";
const FILE: &str = "one-file.log";
const SECOND: u64 = 1_000_000;

/// The simplest append-only file: one file that only grows. Unlike Dovetail's own, it blocks clients during each
/// sync, makes no snapshots, and does not recover from a disk error.
#[derive(Debug)]
struct OneFile {
    disk: SharedDisk,
    folder: PathBuf,
    fsync: Fsync,
    file: Option<FileId>,
    /// The offset after the last record in the file.
    written: u64,
    next_sync: Micros,
    progress: Progress,
}

/// Creates an instance, without opening any file yet.
pub(crate) fn open(disk: SharedDisk, settings: &Settings) -> Box<dyn Persistence> {
    Box::new(OneFile {
        disk,
        folder: settings.dir.clone(),
        fsync: settings.fsync,
        file: None,
        written: 0,
        next_sync: Micros(0),
        progress: Progress::default(),
    })
}

impl OneFile {
    fn file(&mut self) -> DiskResult<FileId> {
        if let Some(file) = self.file {
            return Ok(file);
        }
        let mut disk = self.disk.borrow_mut();
        let exists = disk.file_names(&self.folder)?.contains(&FILE.to_owned());
        let how = if exists {
            Open::Append
        } else {
            Open::CreateNew
        };
        let file = disk.open(&self.folder.join(FILE), how)?;
        disk.sync_folder(&self.folder)?;
        Ok(*self.file.insert(file))
    }

    fn write(&mut self, mut records: &[u8]) -> DiskResult<()> {
        let file = self.file()?;
        while !records.is_empty() {
            records = &records[self.disk.borrow_mut().write(file, records)?..];
        }
        Ok(())
    }

    fn sync(&mut self) -> DiskResult<()> {
        let file = self.file()?;
        self.disk.borrow_mut().sync(file, Sync::Data)?;
        self.progress.durable_offset = self.written;
        Ok(())
    }
}

impl Persistence for OneFile {
    fn name(&self) -> &'static str {
        NAME
    }

    /// Returns true: this example has an append-only file, so the engine passes all writes to `append`.
    fn keeps_log(&self) -> bool {
        true
    }

    fn apply(&mut self, settings: &Settings) {
        self.fsync = settings.fsync;
    }

    /// The files that the engine must load at the start, in their order.
    fn find_files(&mut self) -> PersistResult<StoredFiles> {
        let file = self.file()?;
        let log = StoredFile {
            path: self.folder.join(FILE),
            name: FILE.to_owned(),
            role: FileRole::Increment,
            len: self.disk.borrow_mut().len(file)?,
        };
        Ok(StoredFiles {
            files: vec![log],
            notes: Vec::new(),
        })
    }

    /// Truncates the file to `len` bytes. A crash can leave an incomplete record at its end.
    fn truncate_file(&mut self, _part: &StoredFile, len: u64) -> PersistResult<()> {
        let file = self.file()?;
        self.disk.borrow_mut().truncate(file, len)?;
        Ok(self.sync()?)
    }

    /// Starts the log: it stores all changes from `offset` on.
    fn begin(&mut self, offset: u64, start: LogStart, _empty: &[u8]) -> PersistResult<()> {
        self.written = offset;
        // If the dataset was not loaded from the file, the log is incomplete without a snapshot.
        self.progress.needs_base = start == LogStart::Live;
        Ok(self.sync()?)
    }

    /// Appends the changes of one turn to the log.
    fn append(&mut self, _now: Now, records: &[u8], end: u64) {
        if self.progress.failure.is_none() {
            match self.write(records) {
                Ok(()) => self.written = end,
                Err(error) => self.progress.failure = Some(LogFailure::Write(error)),
            }
        }
    }

    /// Syncs the file if a sync is due. Returns the offsets up to which writes are on disk and may be answered.
    fn advance(&mut self, now: Now) -> Progress {
        let is_behind = self.progress.durable_offset < self.written;
        let wants_sync = is_behind && self.fsync != Fsync::No && self.progress.failure.is_none();
        let is_always = self.fsync == Fsync::Always;
        self.progress.next_deadline = None;
        if wants_sync && (is_always || now.monotonic >= self.next_sync) {
            self.next_sync = Micros(now.monotonic.0 + SECOND);
            self.progress.failure = self.sync().err().map(LogFailure::Sync);
        } else if wants_sync {
            self.progress.next_deadline = Some(self.next_sync);
        }
        self.progress.delays_reads = is_always;
        self.progress.released = match is_always {
            true => self.progress.durable_offset,
            false => self.written,
        };
        self.progress.clone()
    }

    /// Would prepare the file for `BGSAVE` or `BGREWRITEAOF`, but this example supports neither.
    fn begin_save(&mut self, _now: Now, _kind: SaveKind) -> PersistResult<Save> {
        Err(PersistError::NoPersistence)
    }

    fn finish_save(&mut self, _now: Now, _save: Save) -> Poll<PersistResult<()>> {
        Poll::Ready(Err(PersistError::NoPersistence))
    }

    fn abort_save(&mut self, _now: Now, _save: Save) {}

    /// Writes and syncs everything before the process ends.
    fn close(&mut self, _now: Now) -> PersistResult<()> {
        Ok(self.sync()?)
    }
}
