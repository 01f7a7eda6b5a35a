//! An open persistence backend with its entry, and what the engine does if there is no backend or it lacks an ability.

use super::backend::{base_format, entry_after};
use super::copies::{MARK_FIELD, Mark};
use super::state::settings;
use dovetail_base::Now;
use dovetail_config::Config;
use dovetail_dataset::rdb;
use dovetail_seam::counters::Counters;
use dovetail_seam::persistence::{
    AofStart, AppendLog, Backlog, History, HotBackup, PersistError, PersistResult, Persistence,
    PersistenceEntry, Progress, Save, SaveKind, SharedDisk, StoredFile, StoredFiles,
};
use std::cell::RefCell;
use std::task::Poll;

/// The backend that stores the dataset. An engine without a disk has none.
#[derive(Debug)]
pub(super) struct Store(Option<OpenBackend>);

#[derive(Debug)]
struct OpenBackend {
    entry: &'static PersistenceEntry,
    /// In a cell, because a backend offers its abilities through `&mut self`, and readers such as INFO need them too.
    backend: RefCell<Box<dyn Persistence>>,
    /// Whether `backend` has a log. The path of each write asks for it.
    keeps_aof: bool,
}

/// The name of a backend, or of the lack of one.
pub(super) fn name_of(entry: Option<&PersistenceEntry>) -> &'static str {
    entry.map_or("none", |entry| entry.name)
}

impl Store {
    pub(super) fn open(
        entry: Option<&'static PersistenceEntry>,
        disk: &SharedDisk,
        config: &Config,
        pid: u32,
    ) -> Self {
        Self(entry.map(|entry| {
            let mut backend = (entry.open)(disk.clone(), &settings(entry, config, pid));
            OpenBackend {
                entry,
                keeps_aof: backend.log().is_some(),
                backend: RefCell::new(backend),
            }
        }))
    }

    fn entry(&self) -> Option<&'static PersistenceEntry> {
        self.0.as_ref().map(|open| open.entry)
    }

    fn backend(&mut self) -> Option<&mut dyn Persistence> {
        Some(self.0.as_mut()?.backend.get_mut().as_mut())
    }

    pub(super) fn name(&self) -> &'static str {
        name_of(self.entry())
    }

    #[inline]
    pub(super) fn keeps_aof(&self) -> bool {
        self.0.as_ref().is_some_and(|open| open.keeps_aof)
    }

    pub(super) fn writes_checkpoints(&self) -> bool {
        self.entry().is_some_and(|entry| entry.writes_checkpoints)
    }

    pub(super) fn log(&mut self) -> Option<&mut dyn AppendLog> {
        self.backend()?.log()
    }

    /// Collects the counters of the backend.
    pub(super) fn report_counters(&self, counters: &mut Counters) {
        if let Some(open) = &self.0 {
            open.backend.borrow().report_counters(counters);
        }
    }

    /// Calls `work` with the backend's backlog, if it keeps one.
    pub(super) fn with_backlog<T>(&self, work: impl FnOnce(&mut dyn Backlog) -> T) -> Option<T> {
        let mut backend = self.0.as_ref()?.backend.borrow_mut();
        Some(work(backend.log()?.backlog()?))
    }

    /// Calls `work` with the backend's hot backups, if it makes any.
    pub(super) fn with_backups<T>(&self, work: impl FnOnce(&mut dyn HotBackup) -> T) -> Option<T> {
        let mut backend = self.0.as_ref()?.backend.borrow_mut();
        Some(work(backend.log()?.backups()?))
    }

    /// Calls `work` with the backend's history, if it can keep one.
    pub(super) fn with_history<T>(&self, work: impl FnOnce(&mut dyn History) -> T) -> Option<T> {
        let mut backend = self.0.as_ref()?.backend.borrow_mut();
        Some(work(backend.log()?.history()?))
    }

    /// Applies `config`, which may turn the backend into another one of `backends`.
    pub(super) fn apply(
        &mut self,
        backends: &'static [PersistenceEntry],
        config: &Config,
        pid: u32,
    ) {
        if let Some(open) = &mut self.0 {
            open.entry = entry_after(backends, open.entry, base_format(config));
            open.backend
                .get_mut()
                .apply(&settings(open.entry, config, pid));
        }
    }

    pub(super) fn find_files(&mut self) -> PersistResult<StoredFiles> {
        match self.backend() {
            Some(backend) => backend.find_files(),
            None => Ok(StoredFiles::default()),
        }
    }

    pub(super) fn find_ignored(&mut self) -> PersistResult<Vec<StoredFile>> {
        self.backend()
            .map_or(Ok(Vec::new()), Persistence::find_ignored)
    }

    pub(super) fn keep_ignored(&mut self, suffix: &str) -> PersistResult<()> {
        let backend = self.backend().ok_or(PersistError::NoPersistence)?;
        backend.keep_ignored(suffix)
    }

    /// Whether this version has begun or rewritten the AOF that was found at the start.
    pub(super) fn has_found_own_aof(&mut self) -> bool {
        self.backend().is_some_and(|it| it.has_found_own_files())
    }

    pub(super) fn discard_ignored(&mut self) -> PersistResult<()> {
        let backend = self.backend().ok_or(PersistError::NoPersistence)?;
        backend.discard_ignored()
    }

    /// Puts the backend to use, for all changes from `offset` on. If it begins with an empty base file, that file has `seed`.
    pub(super) fn begin(
        &mut self,
        now: Now,
        offset: u64,
        start: AofStart,
        seed: Option<u64>,
    ) -> PersistResult<()> {
        if let Some(log) = self.log() {
            let mark = Mark::of_empty_base(now).to_string();
            let base = rdb::empty_snapshot(now, (MARK_FIELD, &mark), seed);
            log.begin(offset, start, &base)?;
        }

        // While the server runs, a temporary file may belong to its own child.
        if start != AofStart::Live
            && let Some(backend) = self.backend()
        {
            backend.remove_leftovers();
        }
        Ok(())
    }

    pub(super) fn append(&mut self, now: Now, records: &[u8], end: u64) {
        if let Some(log) = self.log() {
            log.append(now, records, end);
        }
    }

    pub(super) fn advance(&mut self, now: Now) -> Progress {
        self.log()
            .map_or_else(Progress::without_aof, |log| log.advance(now))
    }

    pub(super) fn close(&mut self, now: Now) -> PersistResult<()> {
        self.log().map_or(Ok(()), |log| log.close(now))
    }

    pub(super) fn begin_save(&mut self, now: Now, purpose: SaveKind) -> PersistResult<Save> {
        let backend = self.backend().ok_or(PersistError::NoPersistence)?;
        backend.begin_save(now, purpose)
    }

    pub(super) fn finish_save(&mut self, now: Now, save: Save) -> Poll<PersistResult<()>> {
        let backend = self.backend().ok_or(PersistError::NoPersistence)?;
        backend.finish_save(now, save)
    }

    pub(super) fn poll_save(&mut self) -> Poll<PersistResult<()>> {
        let backend = self.backend().ok_or(PersistError::NoPersistence)?;
        backend.poll_save()
    }

    pub(super) fn abort_save(&mut self, now: Now, save: Save) {
        if let Some(backend) = self.backend() {
            backend.abort_save(now, save);
        }
    }
}
