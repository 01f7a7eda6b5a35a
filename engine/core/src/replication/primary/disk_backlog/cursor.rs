//! Finds a replica's offset in the incremental files of the AOF, and reads the stream from there in slices.
//!
//! Shape: the first lines of each file say where it begins in the stream, which selects the file. That file is then parsed
//! from its start. A binary search would be faster, but a value can contain text that looks like the start of a batch.

use crate::persistence::PersistenceState;
use crate::replication::Replication;
use crate::replication::stream::aof_stream::{FileStart, StreamDecoder};
use dovetail_aof::Reader;
use dovetail_seam::disk::{FileId, Open};
use dovetail_seam::persistence::{BacklogFile, SharedDisk};
use std::task::Poll;

/// The bytes of a file that are read at a time.
pub(super) const SLICE_BYTES: usize = 256 << 10;
/// Enough for the annotations before the first batch of a file, including both lists of earlier replication IDs.
const HEAD_BYTES: usize = 4 << 10;

/// The result of reading one slice.
#[derive(Debug)]
pub(super) enum Slice {
    /// The next bytes of the stream. Empty if the slice has not completed a batch that the replica needs.
    Read(Vec<u8>),
    /// The AOF is writing or renaming the files. It wakes the event loop when it is done.
    Pending,
}

/// A replica's position in the files.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    /// `None` until the first file is chosen.
    file: Option<OpenFile>,
    decoder: StreamDecoder,
}

impl Cursor {
    /// Reads the next slice for a replica that has the stream up to `offset`.
    ///
    /// # Errors
    /// Why the files do not have the stream after `offset`, as the end of a sentence for the server's log.
    pub(super) fn read(
        &mut self,
        persistence: &PersistenceState,
        replication: &Replication,
        offset: u64,
    ) -> Result<Slice, String> {
        let Poll::Ready(files) = persistence.backlog_files() else {
            return Ok(Slice::Pending);
        };
        let disk = persistence.disk();
        let Some(file) = &mut self.file else {
            self.file = Some(open_file_with(&disk, &files, replication, offset)?);
            return Ok(Slice::Read(Vec::new()));
        };

        let mut stream = Vec::new();
        let decoded = self
            .decoder
            .decode(&mut file.reader, replication, offset, &mut stream);
        // Send what came before an error. The decoder reports it again in the next call.
        if !stream.is_empty() {
            return Ok(Slice::Read(stream));
        }
        decoded?;
        if file.fill()? > 0 {
            return Ok(Slice::Read(stream));
        }

        // A file is complete once the list has a later one.
        if let Some(next) = files.iter().find(|next| next.seq > file.seq) {
            *file = OpenFile::open(&disk, next)?;
            return Ok(Slice::Read(stream));
        }
        let progress = persistence.progress();
        if progress.buffered > 0 && progress.failure.is_none() {
            return Ok(Slice::Pending);
        }
        Err("the AOF ends before them".to_owned())
    }
}

/// Opens the only one of `files` in which the stream after `offset` can begin.
fn open_file_with(
    disk: &SharedDisk,
    files: &[BacklogFile],
    replication: &Replication,
    offset: u64,
) -> Result<OpenFile, String> {
    for file in files.iter().rev() {
        let file = OpenFile::open(disk, file)?;
        let mut head = [0; HEAD_BYTES];
        let len = disk.borrow_mut().read(file.id, 0, &mut head);
        let len = len.map_err(|error| unreadable(&error))?;

        match FileStart::of(&head[..len], replication) {
            FileStart::At(begin) if begin <= offset => return Ok(file),
            // The stream may begin later in this file. It cannot continue from an earlier one.
            FileStart::Outside => return Ok(file),
            FileStart::At(_) | FileStart::Empty => {}
        }
    }
    Err("the backlog no longer has them".to_owned())
}

fn unreadable(error: &dyn std::error::Error) -> String {
    format!("the backlog on disk cannot be read: {error}")
}

/// A file that is being parsed. It stays readable when a rewrite renames it.
#[derive(Debug)]
struct OpenFile {
    disk: SharedDisk,
    id: FileId,
    seq: u64,
    /// The bytes of the file that `reader` has been given.
    read_bytes: u64,
    reader: Reader,
}

impl OpenFile {
    fn open(disk: &SharedDisk, file: &BacklogFile) -> Result<Self, String> {
        let id = disk.borrow_mut().open(&file.path, Open::Read);
        Ok(Self {
            disk: disk.clone(),
            id: id.map_err(|error| unreadable(&error))?,
            seq: file.seq,
            read_bytes: 0,
            // `proto-max-bulk-len` may have been larger when the file was written.
            reader: Reader::new(0).with_arg_limit(u64::MAX),
        })
    }

    /// Gives the reader the next slice. Returns its length, which is 0 at the end of the file.
    fn fill(&mut self) -> Result<usize, String> {
        let room = self.reader.room();
        let wanted = room.len().min(SLICE_BYTES);
        let len = self
            .disk
            .borrow_mut()
            .read(self.id, self.read_bytes, &mut room[..wanted]);
        let len = len.map_err(|error| unreadable(&error))?;

        self.reader.mark_filled(len);
        self.read_bytes += len as u64;
        Ok(len)
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        self.disk.borrow_mut().close(self.id);
    }
}
