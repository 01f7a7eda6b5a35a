//! Puts one file at a time into the history directory: first under a temporary name, because the final one has its checksum.
//!
//! Invariant: the temporary name is never opened for writing while it exists, because it may be a link to a file of the AOF.

use super::super::files::Files;
use dovetail_aof::FileChecksum;
use dovetail_aof::history::TEMPORARY;
use dovetail_seam::backup::Contents;
use dovetail_seam::disk::{Access, DiskError, DiskResult, FileId, Open, Sync};
use dovetail_seam::poller::SystemError;
use std::fmt::Display;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// A durable file that waits for its name.
pub(super) struct Staged {
    pub(super) len: u64,
    pub(super) checksum: u64,
}

/// The temporary file of a history directory.
pub(super) struct Staging<'a> {
    files: &'a Files,
    dir: &'a Path,
    path: PathBuf,
}

impl<'a> Staging<'a> {
    pub(super) fn new(files: &'a Files, dir: &'a Path) -> Self {
        let path = dir.join(TEMPORARY);
        Self { files, dir, path }
    }

    /// Stages a durable file that never changes again. It is copied if it cannot be linked.
    pub(super) fn link(&self, source: &Path) -> DiskResult<Staged> {
        let len = self.files.len(source)?;
        if !self.try_link(source)? {
            return self.copy(source, 0..len);
        }
        let checksum = self.files.checksum(&self.path, 0..len)?;
        let checksum = checksum.ok_or_else(|| too_short(source))?;
        Ok(Staged { len, checksum })
    }

    /// Stages a copy of the bytes `range` of `source`.
    pub(super) fn copy(&self, source: &Path, range: Range<u64>) -> DiskResult<Staged> {
        let mut checksum = FileChecksum::default();
        let len = self.create(Access::Like(source), |file| {
            let observe = |piece: &[u8]| checksum.add(piece);
            self.files.copy_into(source, range.clone(), file, observe)
        })?;
        if range.start + len != range.end {
            return Err(too_short(source));
        }
        let checksum = checksum.value();
        Ok(Staged { len, checksum })
    }

    /// Stages a file with these `bytes`.
    pub(super) fn write(&self, bytes: &[u8]) -> DiskResult<Staged> {
        self.create(Access::Umask, |file| self.files.write_whole(file, bytes))?;
        Ok(Staged {
            len: bytes.len() as u64,
            checksum: FileChecksum::of(bytes),
        })
    }

    /// Stages a file that has checksums of its own, so that a link need not be read. Returns its length.
    pub(super) fn add_unchecked(&self, contents: &Contents) -> DiskResult<u64> {
        let staged = match contents {
            Contents::Immutable(source) if self.try_link(source)? => return self.files.len(source),
            Contents::Immutable(source) => self.copy(source, 0..self.files.len(source)?),
            Contents::Prefix { path, len } => self.copy(path, 0..*len),
            Contents::Bytes(bytes) => self.write(bytes),
        };
        Ok(staged?.len)
    }

    /// Gives the staged file its `name`, which is durable after [`Self::sync_names`].
    pub(super) fn publish(&self, name: &impl Display) -> DiskResult<()> {
        self.files
            .rename(&self.path, &self.dir.join(name.to_string()))
    }

    pub(super) fn sync_names(&self) -> DiskResult<()> {
        self.files.sync_folder(self.dir)
    }

    fn try_link(&self, source: &Path) -> DiskResult<bool> {
        self.files.remove_if_present(&self.path)?;
        self.files.try_link(source, &self.path)
    }

    fn create<T>(
        &self,
        access: Access<'_>,
        fill: impl FnOnce(FileId) -> DiskResult<T>,
    ) -> DiskResult<T> {
        self.files.remove_if_present(&self.path)?;
        let created = self
            .files
            .with_access(&self.path, Open::CreateNew, access, |file| {
                let filled = fill(file)?;
                self.files.sync(file, Sync::All)?;
                Ok(filled)
            });
        created.inspect_err(|_| self.files.discard(&self.path))
    }
}

fn too_short(path: &Path) -> DiskError {
    DiskError {
        path: path.to_path_buf(),
        cause: SystemError::new("read", libc::EIO),
    }
}
