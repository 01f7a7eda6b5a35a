//! A disk that changes how files are written, and leaves all other calls to the disk below it.

use crate::persistence::JobSave;
use dovetail_base::Micros;
use dovetail_seam::counters::Counters;
use dovetail_seam::disk::{
    Access, Claim, Disk, DiskJob, DiskResult, DiskSpace, FileId, FileTimes, FinishedSync, Open,
    Sync,
};
use dovetail_seam::persistence::{Save, SharedDisk};
use dovetail_seam::save_file::{BackgroundSave, Packer};
use std::cell::RefCell;
use std::fmt;
use std::path::Path;
use std::rc::Rc;

/// The calls of a [`Disk`] that concern open files. Each has the contract of its namesake there, and by default goes to the disk `below`.
///
/// This layer turns each `fdatasync` into an `fsync`:
///
/// ```
/// use dovetail_backends::disk::{Layer, Layered};
/// use dovetail_seam::disk::{Disk, DiskEntry, DiskResult, FileId, Sync};
///
/// #[derive(Debug)]
/// struct FullSyncs;
///
/// impl Layer for FullSyncs {
///     fn for_new_handle(&self) -> Self {
///         Self
///     }
///
///     fn sync(&mut self, below: &mut dyn Disk, file: FileId, _: Sync) -> DiskResult<()> {
///         below.sync(file, Sync::All)
///     }
///
///     fn start_sync(&mut self, below: &mut dyn Disk, file: FileId, _: Sync) {
///         below.start_sync(file, Sync::All);
///     }
/// }
///
/// const ENTRY: DiskEntry = DiskEntry::new("full-syncs", |settings| Layered::shared(FullSyncs, &settings.system));
/// ```
#[expect(
    clippy::missing_errors_doc,
    reason = "the methods of `Disk` list the errors"
)]
pub trait Layer: fmt::Debug + Send + 'static {
    /// The layer of [`Disk::new_handle`], which has no open files yet.
    #[must_use]
    fn for_new_handle(&self) -> Self;

    /// See [`Disk::open_with`]. [`Disk::open`] comes here too.
    fn open(
        &mut self,
        below: &mut dyn Disk,
        path: &Path,
        how: Open,
        access: Access<'_>,
    ) -> DiskResult<FileId> {
        below.open_with(path, how, access)
    }

    /// See [`Disk::close`].
    fn close(&mut self, below: &mut dyn Disk, file: FileId) {
        below.close(file);
    }

    /// See [`Disk::len`].
    fn len(&mut self, below: &mut dyn Disk, file: FileId) -> DiskResult<u64> {
        below.len(file)
    }

    /// See [`Disk::write`].
    fn write(&mut self, below: &mut dyn Disk, file: FileId, bytes: &[u8]) -> DiskResult<usize> {
        below.write(file, bytes)
    }

    /// See [`Disk::read`].
    fn read(
        &mut self,
        below: &mut dyn Disk,
        file: FileId,
        at: u64,
        into: &mut [u8],
    ) -> DiskResult<usize> {
        below.read(file, at, into)
    }

    /// See [`Disk::truncate`].
    fn truncate(&mut self, below: &mut dyn Disk, file: FileId, len: u64) -> DiskResult<()> {
        below.truncate(file, len)
    }

    /// See [`Disk::sync`].
    fn sync(&mut self, below: &mut dyn Disk, file: FileId, what: Sync) -> DiskResult<()> {
        below.sync(file, what)
    }

    /// See [`Disk::defer_writes`].
    fn defer_writes(
        &mut self,
        below: &mut dyn Disk,
        file: FileId,
        is_allowed: bool,
    ) -> DiskResult<()> {
        below.defer_writes(file, is_allowed)
    }

    /// See [`Disk::allow_footers`].
    fn allow_footers(&mut self, below: &mut dyn Disk, known_key: Option<u64>) -> Option<u64> {
        below.allow_footers(known_key)
    }

    /// See [`Disk::claim_folder`].
    fn claim_folder(&mut self, below: &mut dyn Disk, path: &Path, claim: Claim) -> DiskResult<()> {
        below.claim_folder(path, claim)
    }

    /// See [`Disk::buffer_memory`].
    fn buffer_memory(&self, below: &dyn Disk) -> usize {
        below.buffer_memory()
    }

    /// See [`Disk::start_sync`].
    fn start_sync(&mut self, below: &mut dyn Disk, file: FileId, what: Sync) {
        below.start_sync(file, what);
    }

    /// See [`Disk::take_finished_sync`].
    fn take_finished_sync(&mut self, below: &mut dyn Disk) -> Option<FinishedSync> {
        below.take_finished_sync()
    }

    /// See [`Disk::report_counters`].
    fn report_counters(&self, below: &dyn Disk, counters: &mut Counters) {
        below.report_counters(counters);
    }
}

/// A [`Layer`] on another disk.
#[derive(Debug)]
pub struct Layered<L> {
    layer: L,
    below: Box<dyn Disk + Send>,
}

impl<L: Layer> Layered<L> {
    /// Puts `layer` on a new handle to the disk `below`.
    pub fn shared(layer: L, below: &SharedDisk) -> SharedDisk {
        let below = below.borrow().new_handle();
        Rc::new(RefCell::new(Self { layer, below }))
    }
}

impl<L: Layer> Disk for Layered<L> {
    fn open(&mut self, path: &Path, how: Open) -> DiskResult<FileId> {
        self.open_with(path, how, Access::Umask)
    }

    fn open_with(&mut self, path: &Path, how: Open, access: Access<'_>) -> DiskResult<FileId> {
        self.layer.open(&mut *self.below, path, how, access)
    }

    fn close(&mut self, file: FileId) {
        self.layer.close(&mut *self.below, file);
    }

    fn len(&mut self, file: FileId) -> DiskResult<u64> {
        self.layer.len(&mut *self.below, file)
    }

    fn write(&mut self, file: FileId, bytes: &[u8]) -> DiskResult<usize> {
        self.layer.write(&mut *self.below, file, bytes)
    }

    fn read(&mut self, file: FileId, at: u64, into: &mut [u8]) -> DiskResult<usize> {
        self.layer.read(&mut *self.below, file, at, into)
    }

    fn truncate(&mut self, file: FileId, len: u64) -> DiskResult<()> {
        self.layer.truncate(&mut *self.below, file, len)
    }

    fn sync(&mut self, file: FileId, what: Sync) -> DiskResult<()> {
        self.layer.sync(&mut *self.below, file, what)
    }

    fn defer_writes(&mut self, file: FileId, is_allowed: bool) -> DiskResult<()> {
        self.layer.defer_writes(&mut *self.below, file, is_allowed)
    }

    fn allow_footers(&mut self, known_key: Option<u64>) -> Option<u64> {
        self.layer.allow_footers(&mut *self.below, known_key)
    }

    fn claim_folder(&mut self, path: &Path, claim: Claim) -> DiskResult<()> {
        self.layer.claim_folder(&mut *self.below, path, claim)
    }

    fn buffer_memory(&self) -> usize {
        self.layer.buffer_memory(&*self.below)
    }

    fn start_sync(&mut self, file: FileId, what: Sync) {
        self.layer.start_sync(&mut *self.below, file, what);
    }

    fn take_finished_sync(&mut self) -> Option<FinishedSync> {
        self.layer.take_finished_sync(&mut *self.below)
    }

    fn new_handle(&self) -> Box<dyn Disk + Send> {
        Box::new(Self {
            layer: self.layer.for_new_handle(),
            below: self.below.new_handle(),
        })
    }

    fn write_in_background(
        &self,
        save: &Save,
        packer: Box<dyn Packer>,
    ) -> DiskResult<Box<dyn BackgroundSave>> {
        Ok(Box::new(JobSave::new(self, save, packer)))
    }

    fn write_back(&mut self, file: FileId) -> DiskResult<()> {
        self.below.write_back(file)
    }

    fn rewrite_lost_bytes(&mut self, path: &Path, from: u64) -> DiskResult<()> {
        self.below.rewrite_lost_bytes(path, from)
    }

    fn start_job(&mut self, job: DiskJob) {
        self.below.start_job(job);
    }

    fn finish_jobs(&mut self) {
        self.below.finish_jobs();
    }

    fn finish_jobs_within(&mut self, timeout: Micros) {
        self.below.finish_jobs_within(timeout);
    }

    fn rename(&mut self, from: &Path, to: &Path) -> DiskResult<()> {
        self.below.rename(from, to)
    }

    fn link(&mut self, from: &Path, to: &Path) -> DiskResult<()> {
        self.below.link(from, to)
    }

    fn is_linked(&mut self, path: &Path) -> bool {
        self.below.is_linked(path)
    }

    fn stamp(&mut self, path: &Path) -> DiskResult<u64> {
        self.below.stamp(path)
    }

    fn times(&mut self, path: &Path) -> Option<FileTimes> {
        self.below.times(path)
    }

    fn space(&mut self, path: &Path) -> DiskResult<DiskSpace> {
        self.below.space(path)
    }

    fn remove(&mut self, path: &Path) -> DiskResult<()> {
        self.below.remove(path)
    }

    fn is_being_written(&mut self, path: &Path) -> bool {
        self.below.is_being_written(path)
    }

    fn is_running(&mut self, pid: u32) -> bool {
        self.below.is_running(pid)
    }

    fn start_removal(&mut self, path: &Path) {
        self.below.start_removal(path);
    }

    fn sync_folder(&mut self, path: &Path) -> DiskResult<()> {
        self.below.sync_folder(path)
    }

    fn make_folder(&mut self, path: &Path) -> DiskResult<()> {
        self.below.make_folder(path)
    }

    fn copy_mode(&mut self, from: &Path, to: &Path) {
        self.below.copy_mode(from, to);
    }

    fn make_folder_with(&mut self, path: &Path, access: Access<'_>) -> DiskResult<()> {
        self.below.make_folder_with(path, access)
    }

    fn remove_folder(&mut self, path: &Path) -> DiskResult<()> {
        self.below.remove_folder(path)
    }

    fn file_names(&mut self, path: &Path) -> DiskResult<Vec<String>> {
        self.below.file_names(path)
    }

    fn folder_names(&mut self, path: &Path) -> DiskResult<Vec<String>> {
        self.below.folder_names(path)
    }

    fn report_counters(&self, counters: &mut Counters) {
        self.layer.report_counters(&*self.below, counters);
    }
}
