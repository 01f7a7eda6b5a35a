//! [`BlockIo`] that never changes the directory, for `dovetail-check`. What the log writes stays in memory.

use super::super::buffer::Buffer;
use super::super::io::{BlockIo, Completion, FileId, IoResult, Operation, Request};
use super::folder::{error_at, file_named, io_error_at, locked, name_of};
use crate::sys::file::{self, Purpose};
use dovetail_seam::cold::ColdResult;
use dovetail_seam::poller::SystemError;
use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// Keeps servers from using the directory of a log until the result is dropped. `None` if there is no such directory.
///
/// # Errors
/// When it cannot be opened, or a server uses it.
pub fn lock_folder(path: &Path) -> ColdResult<Option<File>> {
    match file::open(path, Purpose::Folder) {
        Ok(folder) if file::try_lock(&folder) => Ok(Some(folder)),
        Ok(_) => Err(locked(path, "a server uses this directory; stop it first")),
        Err(fault) if fault.errno == libc::ENOENT => Ok(None),
        Err(fault) => Err(error_at(path, fault)),
    }
}

/// The files of a log. Each request ends at once. Bytes that a file lacks are read as zeros.
#[derive(Debug, Default)]
pub(in super::super) struct ReadOnlyIo {
    folder: PathBuf,
    _lock: Option<File>,
    /// The file that was read last.
    open: Option<(FileId, File)>,
    /// The contents of the files that the log has created or written.
    changed: BTreeMap<FileId, Vec<u8>>,
    ended: VecDeque<Completion>,
}

fn failed(error: &io::Error) -> SystemError {
    SystemError::new("read", error.raw_os_error().unwrap_or(libc::EIO))
}

impl ReadOnlyIo {
    pub(in super::super) fn new(folder: &Path) -> ColdResult<Self> {
        Ok(Self {
            folder: folder.to_owned(),
            _lock: lock_folder(folder)?,
            ..Self::default()
        })
    }

    pub(in super::super) fn path_of(folder: &Path, file: FileId) -> PathBuf {
        folder.join(name_of(file))
    }

    /// Fills `into` from `offset` of a file, or of its copy in memory if the log has changed it.
    /// Bytes that do not exist read as zeros.
    fn read(&mut self, id: FileId, offset: u64, into: &mut [u8]) -> io::Result<()> {
        into.fill(0);
        if let Some(bytes) = self.changed.get(&id) {
            let rest = usize::try_from(offset)
                .ok()
                .and_then(|start| bytes.get(start..));
            return io::Read::read(&mut rest.unwrap_or_default(), into).map(drop);
        }

        let file = match &mut self.open {
            Some((open, file)) if *open == id => file,
            open => match File::open(Self::path_of(&self.folder, id)) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
                file => &mut open.insert((id, file?)).1,
            },
        };

        let mut filled = 0;
        while filled < into.len() {
            match file.read_at(&mut into[filled..], offset + filled as u64)? {
                0 => break,
                read => filled += read,
            }
        }
        Ok(())
    }

    fn write(&mut self, id: FileId, offset: u64, buffer: &[u8]) -> io::Result<()> {
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        if !self.changed.contains_key(&id) {
            let mut before = vec![0; start];
            self.read(id, 0, &mut before)?;
            self.changed.insert(id, before);
        }
        let bytes = self.changed.entry(id).or_default();
        bytes.resize(bytes.len().max(start + buffer.len()), 0);
        bytes[start..][..buffer.len()].copy_from_slice(buffer);
        Ok(())
    }
}

impl BlockIo for ReadOnlyIo {
    fn open(&mut self) -> ColdResult<Vec<(FileId, u64)>> {
        let entries = match fs::read_dir(&self.folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| io_error_at(&self.folder, error))?,
        };
        let mut found = Vec::new();
        for entry in entries {
            let entry = entry.map_err(|error| io_error_at(&self.folder, error))?;
            if let Some(id) = entry.file_name().to_str().and_then(file_named) {
                // The file is opened, because a missing permission must not look like damage later.
                let path = entry.path();
                let data = File::open(&path).and_then(|file| file.metadata());
                found.push((id, data.map_err(|error| io_error_at(&path, error))?.len()));
            }
        }
        Ok(found)
    }

    fn start(&mut self, mut request: Request) {
        let mut result = Ok(());
        match &mut request.operation {
            Operation::Read(offset, buffer) => result = self.read(request.file, *offset, buffer),
            Operation::Write(offset, buffer) => result = self.write(request.file, *offset, buffer),
            Operation::Create | Operation::Remove => {
                self.changed.insert(request.file, Vec::new());
            }
            Operation::Allocate(_) | Operation::Sync | Operation::SyncFolder => {}
        }
        let result = result.map_err(|error| failed(&error));
        self.ended.push_back(Completion { request, result });
    }

    fn poll(&mut self) -> Option<Completion> {
        self.ended.pop_front()
    }

    fn wait(&mut self) -> Completion {
        self.poll().expect("the log waits only for a request")
    }

    fn read_now(&mut self, file: FileId, offset: u64, into: &mut Buffer) -> IoResult {
        let read = self.read(file, offset, into);
        read.map_err(|error| failed(&error))
    }

    fn name(&self, file: FileId) -> String {
        Self::path_of(&self.folder, file).display().to_string()
    }
}
