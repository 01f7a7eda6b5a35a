//! An example of the `Persistence` seam, which decides how the dataset is stored on disk.

use dovetail_bench::base::{Micros, Now};
use dovetail_bench::seam::disk::{DiskResult, FileId, Open, Sync};
use dovetail_bench::seam::persistence::{
    AofFailure, AofStart, AppendLog, FileRole, Format, Fsync, PersistError, PersistResult,
    Persistence, PersistenceEntry, Progress, Save, SaveKind, Settings, SharedDisk, StoredFile,
    StoredFiles,
};
use std::path::PathBuf;
use std::task::Poll;

/// The value of `persistence-backend`. A benchmark takes it with a value of `appendfsync` as a suffix: `one-file-always`.
const NAME: &str = "one-file";
const FILE: &str = "one-file.log";
const SECOND: u64 = 1_000_000;

pub(crate) const ENTRY: PersistenceEntry = PersistenceEntry::new(NAME, open);

/// The simplest AOF: one file, which a rewrite replaces by a snapshot and the later changes. Unlike
/// Dovetail's own, it blocks clients during each sync, and does not recover from a disk error.
#[derive(Debug)]
struct OneFile {
    disk: SharedDisk,
    settings: Settings,
    /// The directory of the log. Only snapshots follow `CONFIG SET dir`.
    dir: PathBuf,
    file: Option<FileId>,
    /// The offset after the last record in the file.
    written: u64,
    /// While a base file is written: the records that it lacks.
    since_base: Option<Vec<u8>>,
    next_sync: Micros,
    progress: Progress,
}

/// Creates an instance, without opening any file yet.
fn open(disk: SharedDisk, settings: &Settings) -> Box<dyn Persistence> {
    Box::new(OneFile {
        disk,
        settings: settings.clone(),
        dir: settings.dir.clone(),
        file: None,
        written: 0,
        since_base: None,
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
        let exists = disk.file_names(&self.dir)?.contains(&FILE.to_owned());
        let how = if exists {
            Open::Append
        } else {
            Open::CreateNew
        };
        let file = disk.open(&self.dir.join(FILE), how)?;
        disk.sync_folder(&self.dir)?;
        Ok(*self.file.insert(file))
    }

    fn write(&self, file: FileId, mut records: &[u8]) -> DiskResult<()> {
        while !records.is_empty() {
            records = &records[self.disk.borrow_mut().write(file, records)?..];
        }
        Ok(())
    }

    /// Completes the base file of `save` with the later records, and puts it in the place of the log.
    fn replace_log(&mut self, save: &Save) -> DiskResult<()> {
        let records = self.since_base.take().unwrap_or_default();
        let file = self.disk.borrow_mut().open(&save.target, Open::Append)?;
        let written = self.write(file, &records);
        let mut disk = self.disk.borrow_mut();
        let synced = written.and_then(|()| disk.sync(file, Sync::Data));
        disk.close(file);
        synced?;
        disk.rename(&save.target, &self.dir.join(FILE))?;
        if let Some(replaced) = self.file.take() {
            disk.close(replaced);
        }
        disk.sync_folder(&self.dir)?;
        self.progress.needs_base = false;
        self.progress.durable_offset = self.written;
        Ok(())
    }

    fn sync(&mut self) -> DiskResult<()> {
        let file = self.file()?;
        self.disk.borrow_mut().sync(file, Sync::Data)?;
        if !self.progress.needs_base {
            self.progress.durable_offset = self.written;
        }
        Ok(())
    }
}

impl Persistence for OneFile {
    fn apply(&mut self, settings: &Settings) {
        self.settings = settings.clone();
    }

    /// The files that the engine must load at the start, in their order.
    fn find_files(&mut self) -> PersistResult<StoredFiles> {
        let file = self.file()?;
        let log = StoredFile {
            path: self.dir.join(FILE),
            name: FILE.to_owned(),
            role: FileRole::Base,
            len: self.disk.borrow_mut().len(file)?,
        };
        Ok(StoredFiles {
            files: vec![log],
            notes: Vec::new(),
        })
    }

    /// Names the file for `BGSAVE` or `BGREWRITEAOF`, which the engine then writes.
    fn begin_save(&mut self, _now: Now, purpose: SaveKind) -> PersistResult<Save> {
        let (dir, name) = match purpose {
            SaveKind::Snapshot => (&self.settings.dir, self.settings.snapshot.as_str()),
            SaveKind::Base => (&self.dir, "one-file.base"),
        };
        let pid = self.settings.pid;
        let temporary = dir.join(format!("temp-{pid}-{name}"));

        // Create the file now, so that the client gets the error if that is not possible.
        let mut disk = self.disk.borrow_mut();
        let file = disk.open(&temporary, Open::Create)?;
        disk.close(file);

        if purpose == SaveKind::Base {
            self.since_base = Some(Vec::new());
        }
        Ok(Save {
            purpose,
            format: Format::Rdb,
            temporary,
            target: dir.join(name),
            sync_bytes: None,
            is_private: false,
        })
    }

    fn finish_save(&mut self, _now: Now, save: Save) -> Poll<PersistResult<()>> {
        Poll::Ready(match save.purpose {
            SaveKind::Snapshot => Ok(()),
            SaveKind::Base => self.replace_log(&save).map_err(PersistError::Disk),
        })
    }

    fn abort_save(&mut self, _now: Now, save: Save) {
        self.since_base = None;
        self.disk.borrow_mut().start_removal(&save.temporary);
    }

    fn log(&mut self) -> Option<&mut dyn AppendLog> {
        Some(self)
    }
}

impl AppendLog for OneFile {
    /// Truncates the file to `len` bytes. A crash can leave an incomplete record at its end.
    fn truncate_file(&mut self, _part: &StoredFile, len: u64) -> PersistResult<()> {
        let file = self.file()?;
        self.disk.borrow_mut().truncate(file, len)?;
        Ok(self.sync()?)
    }

    /// Starts the log: it stores all changes from `offset` on.
    fn begin(&mut self, offset: u64, start: AofStart, _empty: &[u8]) -> PersistResult<()> {
        self.written = offset;
        self.progress.durable_offset = offset;
        // If the dataset was not loaded from the file, the log is incomplete without a snapshot.
        self.progress.needs_base = start == AofStart::Live;
        Ok(self.sync()?)
    }

    /// Appends the changes of one iteration to the log.
    fn append(&mut self, _now: Now, records: &[u8], end: u64) {
        if let Some(since_base) = &mut self.since_base {
            since_base.extend(records);
        }
        if self.progress.needs_base {
            // The file belongs to an older dataset. It stays as it is until the base file replaces it.
            self.written = end;
        } else if self.progress.failure.is_none() {
            match self.file().and_then(|file| self.write(file, records)) {
                Ok(()) => self.written = end,
                Err(error) => self.progress.failure = Some(AofFailure::Write(error)),
            }
        }
    }

    /// Syncs the file if a sync is due. Returns the offsets up to which writes are on disk and may be answered.
    fn advance(&mut self, now: Now) -> Progress {
        let is_behind = !self.progress.needs_base && self.progress.durable_offset < self.written;
        let wants_sync =
            is_behind && self.settings.fsync != Fsync::No && self.progress.failure.is_none();
        let is_always = self.settings.fsync == Fsync::Always && !self.progress.needs_base;

        self.progress.next_deadline = None;
        if wants_sync && (is_always || now.monotonic >= self.next_sync) {
            self.next_sync = Micros(now.monotonic.0 + SECOND);
            self.progress.failure = self.sync().err().map(AofFailure::Sync);
        } else if wants_sync {
            self.progress.next_deadline = Some(self.next_sync);
        }

        self.progress.delays_reads = is_always;
        self.progress.released = if is_always {
            self.progress.durable_offset
        } else {
            self.written
        };
        self.progress.clone()
    }

    /// Writes and syncs everything before the process ends.
    fn close(&mut self, _now: Now) -> PersistResult<()> {
        if let Some(failure) = &self.progress.failure {
            return Err(failure.error().clone().into());
        }
        Ok(self.sync()?)
    }
}
