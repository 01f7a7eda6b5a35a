//! Reads a stored file from its beginning to its end.

use dovetail_aof::names::BaseFormat;
use dovetail_dataset::rdb::Source;
use dovetail_seam::disk::{DiskError, FileId, Open};
use dovetail_seam::persistence::SharedDisk;
use std::path::Path;

/// The first bytes of a file, which show whether it is a snapshot or a list of commands.
const MAGIC_BYTES: usize = 9;

/// A file that is being read.
pub(in crate::persistence) struct FileSource {
    disk: SharedDisk,
    file: FileId,
    at: u64,
}

impl FileSource {
    /// Opens a file.
    ///
    /// # Errors
    /// The error of the disk, as a sentence.
    pub(in crate::persistence) fn open(disk: SharedDisk, path: &Path) -> Result<Self, String> {
        let file = disk.borrow_mut().open(path, Open::Read);
        let file = file.map_err(|error| error.to_string())?;
        Ok(Self { disk, file, at: 0 })
    }

    /// Makes the next read begin at `offset`.
    pub(in crate::persistence) const fn seek(&mut self, offset: u64) {
        self.at = offset;
    }

    /// The format with which the file begins.
    ///
    /// # Errors
    /// The error of the disk, as a sentence.
    pub(in crate::persistence) fn format(&mut self) -> Result<BaseFormat, String> {
        let mut magic = [0; MAGIC_BYTES];
        let read = self.disk.borrow_mut().read(self.file, 0, &mut magic);
        let read = read.map_err(|error| error.to_string())?;
        Ok(BaseFormat::of(&magic[..read]))
    }
}

impl Source for FileSource {
    type Error = DiskError;

    fn fill(&mut self, into: &mut [u8]) -> Result<usize, DiskError> {
        let read = self.disk.borrow_mut().read(self.file, self.at, into)?;
        debug_assert!(
            read <= into.len(),
            "the disk has read more than there is room for"
        );
        self.at += read as u64;
        Ok(read)
    }
}

impl Drop for FileSource {
    fn drop(&mut self) {
        self.disk.borrow_mut().close(self.file);
    }
}
