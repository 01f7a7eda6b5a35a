//! The modes `aof`, `hybrid` and `checkpoint`: a base file with the dataset, and an AOF of the changes since then.
//!
//! | file | what it does |
//! | --- | --- |
//! | `begin` | finds and opens the AOF at startup, or starts one while the server runs |
//! | `recover` | prepares the last file for loading |
//! | `open_aof` | decides when to write, sync and rewrite |
//! | `writer` | appends batches to the last file, and retries after a failed write |
//! | `syncs` | knows which part of the AOF survives a power loss |
//! | `rewrite` | the job that starts a new incremental file |
//!
//! The event loop owns the AOF, and gives single operations to background I/O threads (decision 0023).
//!
//! Invariant: the manifest lists only complete files. Only the last file of an AOF can end in a torn write.

mod begin;
mod open_aof;
mod recover;
mod rewrite;
mod syncs;
mod writer;

pub use recover::expect_trimmable;

use super::files::Files;
use super::folder::Folder;
use super::rdb;
use dovetail_base::Now;
use dovetail_seam::persistence::{
    AofStart, AppendLog, Backlog, History, HotBackup, PersistError, PersistResult, Persistence,
    Progress, Save, SaveKind, Settings, StoredFile, StoredFiles,
};
use open_aof::OpenAof;
use std::path::Path;
use std::task::Poll;

/// The persistence modes `aof`, `hybrid` and `checkpoint`: they write an AOF, and snapshots on request.
#[derive(Debug)]
pub(super) struct Log {
    /// The disk handle of the event loop. The jobs of the open AOF use other handles.
    files: Files,
    settings: Settings,
    /// The files that were loaded, to notice if they change before the AOF is opened.
    loaded_files: Option<Vec<StoredFile>>,
    /// Whether their manifest has the mark of this version.
    has_loaded_own_files: bool,
    open: Option<OpenAof>,
}

impl Log {
    pub(super) const fn new(files: Files, settings: Settings) -> Self {
        Self {
            files,
            settings,
            loaded_files: None,
            has_loaded_own_files: false,
            open: None,
        }
    }

    fn opener(&self) -> begin::Opener<'_> {
        let files = || Files::new(self.files.new_handle());
        begin::Opener {
            files: files(),
            folder: Folder::new(files(), &self.settings),
            settings: &self.settings,
        }
    }
}

impl Persistence for Log {
    fn apply(&mut self, settings: &Settings) {
        self.settings = settings.clone();
        if let Some(open) = &mut self.open {
            open.apply(settings);
        }
    }

    fn find_files(&mut self) -> PersistResult<StoredFiles> {
        if let Some(open) = &mut self.open {
            let files = open.stored_files()?;
            let notes = Vec::new();
            return Ok(StoredFiles { files, notes });
        }
        let mut opener = self.opener();
        let stored = opener.find_after_crash()?;
        opener.folder.verify_checksums()?;
        self.has_loaded_own_files = opener.folder.manifest().is_own;
        self.loaded_files = Some(stored.files.clone());
        Ok(stored)
    }

    fn find_ignored(&mut self) -> PersistResult<Vec<StoredFile>> {
        let snapshot = rdb::find(&self.files, &self.settings)?;
        let loaded = self.loaded_files.as_deref().unwrap_or_default();
        Ok(Vec::from_iter(
            snapshot.filter(|file| !loaded.contains(file)),
        ))
    }

    fn keep_ignored(&mut self, suffix: &str) -> PersistResult<()> {
        let Settings { dir, snapshot, .. } = &self.settings;
        let kept = dir.join(format!("{snapshot}{suffix}"));
        self.files.keep_as(&dir.join(snapshot), &kept)?;
        Ok(self.files.sync_folder(dir)?)
    }

    fn begin_save(&mut self, now: Now, purpose: SaveKind) -> PersistResult<Save> {
        match (purpose, &mut self.open) {
            (SaveKind::Snapshot, _) => {
                self.note_running_save();
                Ok(rdb::begin_save(&self.files, &self.settings))
            }
            (SaveKind::Base, Some(open)) => open.begin_rewrite(now),
            (SaveKind::Base, None) => Err(PersistError::NoPersistence),
        }
    }

    fn finish_save(&mut self, now: Now, save: Save) -> Poll<PersistResult<()>> {
        match (save.purpose, &mut self.open) {
            (SaveKind::Snapshot, Some(open)) => open.on_snapshot_ended(now),
            (SaveKind::Snapshot, None) => {}
            (SaveKind::Base, Some(open)) => {
                open.finish_rewrite(now, save);
                return open.poll_rewrite();
            }
            (SaveKind::Base, None) => return Poll::Ready(Err(PersistError::NoPersistence)),
        }
        Poll::Ready(Ok(()))
    }

    fn poll_save(&mut self) -> Poll<PersistResult<()>> {
        let open = self.open.as_mut();
        open.map_or(Poll::Pending, OpenAof::poll_rewrite)
    }

    fn abort_save(&mut self, now: Now, save: Save) {
        match (save.purpose, &mut self.open) {
            (SaveKind::Snapshot, Some(open)) => open.on_snapshot_ended(now),
            (SaveKind::Base, Some(open)) => open.abort_rewrite(now),
            (_, None) => {}
        }
        rdb::remove_aborted(&self.files, &save);
    }

    fn remove_leftovers(&mut self) {
        rdb::remove_leftovers(&self.files, &self.settings);
    }

    fn has_found_own_files(&self) -> bool {
        self.has_loaded_own_files
    }

    fn log(&mut self) -> Option<&mut dyn AppendLog> {
        Some(self)
    }
}

impl AppendLog for Log {
    fn truncate_file(&mut self, part: &StoredFile, len: u64) -> PersistResult<()> {
        Ok(self.files.cut(&part.path, len)?)
    }

    fn begin(&mut self, offset: u64, start: AofStart, empty_snapshot: &[u8]) -> PersistResult<()> {
        let loaded = self.loaded_files.take();
        let opened = match start {
            AofStart::Loaded(end) => {
                let opened = self.opener().open_loaded(loaded, end, empty_snapshot)?;
                opened.folder.remove_leftover_rewrites(self.settings.pid);
                opened
            }
            // Leave temporary files alone: a child of this process may be writing a snapshot.
            AofStart::Live => self.opener().start_live()?,
        };
        self.open = Some(OpenAof::new(opened, &self.settings, offset));
        Ok(())
    }

    fn begin_with_base(&mut self, offset: u64, snapshot: &Path) -> PersistResult<()> {
        let opened = self.opener().start_with_base(snapshot)?;
        self.open = Some(OpenAof::new(opened, &self.settings, offset));
        Ok(())
    }

    fn append(&mut self, now: Now, records: &[u8], end: u64) {
        if let Some(open) = &mut self.open {
            open.append(now, records, end);
        }
    }

    fn advance(&mut self, now: Now) -> Progress {
        let open = self.open.as_mut();
        open.map_or_else(Progress::without_aof, |open| open.advance(now))
    }

    fn close(&mut self, now: Now) -> PersistResult<()> {
        self.open.as_mut().map_or(Ok(()), |open| open.close(now))
    }

    fn note_running_save(&mut self) {
        if let Some(open) = &mut self.open {
            open.on_snapshot_begun();
        }
    }

    fn backlog(&mut self) -> Option<&mut dyn Backlog> {
        Some(self.open.as_mut()?)
    }

    fn history(&mut self) -> Option<&mut dyn History> {
        Some(self.open.as_mut()?)
    }

    fn backups(&mut self) -> Option<&mut dyn HotBackup> {
        Some(self.open.as_mut()?)
    }
}
