//! The directory of the log: its lock, the names of its files, and the operations on them, which wait for the disk.

use super::super::buffer::Pool;
use super::super::device::is_out_of_space;
use super::super::io::{BLOCK_BYTES, FileId, IoResult, Operation, Request};

use crate::sys::direct::{self, DirectFile, IoMode};
use crate::sys::file::{self, Purpose};
use dovetail_seam::cold::{ColdError, ColdResult, ImportedFile};
use dovetail_seam::error::ErrorKind;
use dovetail_seam::poller::SystemError;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The size of a sector of most disks.
const SECTOR_BYTES: usize = 512;

/// The error for an operation on a file that is not open.
pub(super) const NOT_OPEN: SystemError = SystemError::described("the file is not open");

/// The name of a file in the directory.
pub(super) fn name_of(file: FileId) -> String {
    match file {
        FileId::MARKER => "cold-log.checkpoint".to_owned(),
        FileId::RESERVE => "cold-log.reserve".to_owned(),
        FileId(number) => format!("cold-log.{number:05}"),
    }
}

/// The file that has exactly this name, if the log uses that name.
pub(super) fn file_named(name: &str) -> Option<FileId> {
    let number = name.strip_prefix("cold-log.")?.parse().map(FileId);
    let mut files = number.into_iter().chain([FileId::MARKER, FileId::RESERVE]);
    files.find(|&file| name_of(file) == name)
}

/// The error for a system call that has failed on `path`.
pub(super) fn error_at(path: &Path, fault: SystemError) -> ColdError {
    ColdError::system(format!("{}: {fault}", path.display()), fault)
}

/// Like [`error_at`], for an error of the standard library.
pub(super) fn io_error_at(path: &Path, error: std::io::Error) -> ColdError {
    ColdError::io(format!("{}: {error}", path.display()), error)
}

/// The error for a directory that another process has locked.
pub(super) fn locked(path: &Path, advice: &str) -> ColdError {
    ColdError::new(ErrorKind::Locked, format!("{}: {advice}", path.display()))
}

/// A directory that this process has locked.
#[derive(Debug)]
pub(super) struct Folder {
    /// It is absolute, because the server may change its working directory.
    path: PathBuf,
    /// The open directory, which holds the lock. A forked child closes its copy at once, so it holds no lock.
    fd: File,
    /// Whether this process has created the directory.
    is_new: bool,
    io_mode: IoMode,
}

impl Folder {
    /// Creates the directory if it does not exist, and locks it.
    pub(super) fn lock(path: &Path) -> ColdResult<Self> {
        let missing = path
            .ancestors()
            .take_while(|ancestor| !ancestor.exists())
            .count();
        std::fs::create_dir_all(path).map_err(|error| io_error_at(path, error))?;
        let path = path
            .canonicalize()
            .map_err(|error| io_error_at(path, error))?;

        let fd = file::open(&path, Purpose::Folder).map_err(|fault| error_at(&path, fault))?;
        if !file::try_lock(&fd) {
            let why =
                "another process keeps its cold values here; give each server its own tiered-dir";
            return Err(locked(&path, why));
        }

        // A power failure must not take the directory from a checkpoint. A parent that may not be read cannot be synced.
        for parent in path.ancestors().skip(1).take(missing.max(1)) {
            let synced =
                file::open(parent, Purpose::Folder).and_then(|folder| file::sync_all(&folder));
            if let Err(fault) = synced
                && fault.errno == libc::EIO
            {
                return Err(error_at(parent, fault));
            }
        }

        Ok(Self {
            path,
            fd,
            is_new: missing > 0,
            io_mode: IoMode::Direct,
        })
    }

    pub(super) fn path_of(&self, file: FileId) -> PathBuf {
        self.path.join(name_of(file))
    }

    pub(super) fn open(&self, file: FileId) -> Result<DirectFile, SystemError> {
        DirectFile::open(&self.path_of(file), self.io_mode)
    }

    /// Opens each file of an earlier log, and gives it to `take` with its length.
    pub(super) fn open_files(
        &self,
        take: &mut dyn FnMut(FileId, DirectFile, u64),
    ) -> ColdResult<()> {
        for entry in
            std::fs::read_dir(&self.path).map_err(|error| io_error_at(&self.path, error))?
        {
            let entry = entry.map_err(|error| io_error_at(&self.path, error))?;
            if let Some(id) = entry.file_name().to_str().and_then(file_named) {
                let failed = |fault| error_at(&entry.path(), fault);
                let file = self.open(id).map_err(failed)?;
                let len = file::length(file.file()).map_err(failed)?;
                take(id, file, len);
            }
        }
        Ok(())
    }

    /// Gives a data file of another log its name, and returns its id. Removes any other file.
    pub(super) fn adopt(&self, imported: &ImportedFile) -> ColdResult<Option<FileId>> {
        let id = file_named(&imported.name).filter(|&id| id < FileId::RESERVE);
        let done = match id {
            Some(id) => file::rename(&imported.path, &self.path_of(id)),
            None => file::unlink(&imported.path),
        };
        done.map_err(|fault| error_at(&imported.path, fault))?;
        Ok(id)
    }

    /// Checks that files can be written here, and returns the smallest unit in which they can be read. It removes the
    /// reserve file of an earlier log. Call it before files are opened: it decides whether they use direct I/O.
    pub(super) fn probe(&mut self) -> ColdResult<usize> {
        let path = self.path_of(FileId::RESERVE);
        let mut block = Pool::new(BLOCK_BYTES).of_len(BLOCK_BYTES);
        let reads_sectors = DirectFile::create(&path, self.io_mode).and_then(|file| {
            file.write_all_at(0, &block)?;
            let sector = &mut block[..SECTOR_BYTES];
            Ok(file.read_all_at(SECTOR_BYTES as u64, sector).is_ok())
        });
        let removed = file::unlink_if_present(&path);

        match reads_sectors.and_then(|answer| removed.map(|()| answer)) {
            Ok(true) => Ok(SECTOR_BYTES),
            // The blocks of this device are larger than those of the log.
            Err(fault) if fault.errno == libc::EINVAL && self.io_mode == IoMode::Direct => {
                self.io_mode = IoMode::Buffered;
                self.probe()
            }
            // A full disk is no error here: the files of a killed server may fill it, and the store removes them next.
            Err(fault) if !is_out_of_space(fault) => Err(error_at(&path, fault)),
            _ => Ok(BLOCK_BYTES),
        }
    }

    /// Creates the file `id` with the mode of the other data files, whose values compaction will move into it.
    fn create(&self, id: FileId) -> Result<DirectFile, SystemError> {
        let path = self.path_of(id);
        let entries = std::fs::read_dir(&self.path)
            .into_iter()
            .flatten()
            .flatten();
        let model = entries
            .filter_map(|entry| file_named(entry.file_name().to_str()?))
            .find(|other| *other < FileId::RESERVE && *other != id);
        if let Some(model) = model {
            // After a failure, the call below reports the cause.
            drop(file::create_replacement(&path, &self.path_of(model)));
        }
        DirectFile::create(&path, self.io_mode)
    }

    /// Runs a request. `file` is its open file, if there is one; the request may open or close it.
    pub(super) fn run(
        &self,
        request: &mut Request,
        file: &mut Option<Arc<DirectFile>>,
    ) -> IoResult {
        let is_kept = file.is_some();
        let open = || match file.clone() {
            Some(open) => Ok(open),
            None => self.open(request.file).map(Arc::new),
        };

        match &mut request.operation {
            Operation::Read(offset, buffer) => open()?.read_all_at(*offset, buffer),
            Operation::Write(offset, buffer) if is_kept => open()?.write_all_at(*offset, buffer),
            Operation::Write(offset, buffer) => {
                // The system may forget that it has failed to write a file that no process has open.
                let open = open()?;
                open.write_all_at(*offset, buffer)?;
                file::sync_data(open.file())
            }
            Operation::Sync => file::sync_data(open()?.file()),
            Operation::SyncFolder => file::sync_all(&self.fd),
            Operation::Create => {
                *file = Some(Arc::new(self.create(request.file)?));
                Ok(())
            }
            Operation::Allocate(bytes) => {
                let path = self.path_of(request.file);
                let allocated = direct::allocate(&path, *bytes);
                allocated.or_else(|fault| file::unlink_if_present(&path).and(Err(fault)))
            }
            Operation::Remove => {
                // Freeing the blocks takes long. It happens here, when the name and the descriptor are both gone.
                *file = None;
                file::unlink_if_present(&self.path_of(request.file))
            }
        }
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.is_new {
            // This fails if files are left, and then the directory must stay.
            let _ignored = std::fs::remove_dir(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_names_belong_to_the_log() {
        for file in [FileId(0), FileId(65_533), FileId::MARKER, FileId::RESERVE] {
            assert_eq!(file_named(&name_of(file)), Some(file));
        }
        for name in [
            "cold-log.7",
            "cold-log.+0007",
            "cold-log.65535",
            "cold-log.00007.bak",
            "dump.rdb",
        ] {
            assert_eq!(file_named(name), None);
        }
    }
}
