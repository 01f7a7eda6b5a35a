//! The trait through which the log reaches its files, so that a simulation can replace the disk.

use super::buffer::Buffer;
use dovetail_seam::cold::{ColdError, ColdResult, ImportedFile};
use dovetail_seam::poller::SystemError;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

/// The offsets and lengths of all writes are multiples of this number of bytes.
pub const BLOCK_BYTES: usize = crate::sys::aligned::ALIGNMENT;

/// Names a file of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub u16);

impl FileId {
    /// The empty file that exists while the log has the only copy of a checkpoint's values.
    pub const MARKER: Self = Self(u16::MAX);
    /// The file that occupies space, which compaction gets when the disk is full. All lower ids are data files.
    pub const RESERVE: Self = Self(u16::MAX - 1);
}

/// An operation on a file of the log.
#[derive(Debug)]
pub enum Operation {
    /// Creates the file, or empties it if it exists.
    Create,
    /// Creates the file if necessary, and makes it occupy exactly this number of bytes on the disk. After a failure
    /// the file does not exist. The log never reads or writes such a file.
    Allocate(u64),
    /// Writes the whole buffer at this offset, which may be beyond the end of the file. After a failure, any part of
    /// the buffer may have been written.
    Write(u64, Arc<Buffer>),
    /// Fills the whole buffer from this offset. Reading beyond the end of the file is a failure.
    Read(u64, Buffer),
    /// Makes the writes to the file durable that have ended. After a failure they may be lost, even if a later sync succeeds.
    Sync,
    /// Makes all creations and removals of files durable. The file of the request does not matter.
    SyncFolder,
    /// Removes the file. It is no failure if the file does not exist.
    Remove,
}

/// An operation, with its file and a number by which the log recognizes it.
#[derive(Debug)]
pub struct Request {
    /// Has a meaning only for the log. Several requests may have the same token.
    pub token: u64,
    /// The file to operate on.
    pub file: FileId,
    /// The operation to perform on the file.
    pub operation: Operation,
}

/// The result of an operation. The log treats `ENOSPC` and `EDQUOT` as a full disk.
pub type IoResult = Result<(), SystemError>;

/// A request that has ended.
#[derive(Debug)]
pub struct Completion {
    /// The request as it was started. The buffer of a successful read is filled.
    pub request: Request,
    /// Whether the operation has succeeded.
    pub result: IoResult,
}

/// Asynchronous block I/O on the files of one directory.
///
/// Requests may run and end in any order: the log starts a request only after those that it depends on have ended.
/// Each request ends exactly once, and the implementation then wakes the event loop.
///
/// ```
/// use dovetail_backends::cold::value_log::{BlockIo, FileId, Operation, ReadsBy, Request, SystemIo};
/// use dovetail_backends::sys::eventfd::Waker;
/// use dovetail_seam::cold::ColdSettings;
/// use std::sync::Arc;
///
/// let parent = tempfile::tempdir()?;
/// let folder = parent.path().join("tiered");
/// let settings = ColdSettings { folder, wake: Arc::new(Waker::new()?), descriptors: 100, parameters: Default::default() };
/// let mut io = SystemIo::new(settings, ReadsBy::Threads)?;
/// assert!(io.open()?.is_empty());
/// io.start(Request { token: 7, file: FileId(0), operation: Operation::Create });
/// let completion = io.wait();
/// assert_eq!((completion.request.token, completion.result), (7, Ok(())));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait BlockIo: fmt::Debug {
    /// Creates and locks the directory, and returns the files that an earlier log has left, with their lengths. It is the
    /// first call, and may wait for the disk. It is repeated if the start of the log has failed.
    ///
    /// # Errors
    /// When the directory is not writable, or another process uses it.
    fn open(&mut self) -> ColdResult<Vec<(FileId, u64)>>;

    /// Queues a request. It begins with the next [`Self::submit`] or [`Self::wait`] at the latest.
    fn start(&mut self, request: Request);

    /// Begins all queued requests, without waiting. It costs next to nothing if there are none.
    fn submit(&mut self) {}

    /// Returns a request that has ended, without waiting.
    fn poll(&mut self) -> Option<Completion>;

    /// Waits until a request has ended, and returns it. The log calls this only while a request is in flight.
    fn wait(&mut self) -> Completion;

    /// Like [`Operation::Read`], but waits for the disk. It also works in a forked child.
    ///
    /// # Errors
    /// When the disk fails, or the file is too short.
    fn read_now(&mut self, file: FileId, offset: u64, into: &mut Buffer) -> IoResult;

    /// The offsets and lengths of all reads are multiples of this power of two, which is [`BLOCK_BYTES`] at most.
    fn read_alignment(&self) -> usize {
        512
    }

    /// Makes an independent reader of the same files, with which a forked child can read ahead. It gets only reads,
    /// and wakes no event loop. Without one, the child uses [`Self::read_now`].
    fn reader_for_child(&self) -> Option<Box<dyn BlockIo>> {
        None
    }

    /// The absolute path of a file, for a hot backup. `None` if the files are not in the file system.
    fn path(&self, _file: FileId) -> Option<PathBuf> {
        None
    }

    /// Moves a file of another log into the directory, and waits for the disk. Returns its id, or `None` if it was removed
    /// because it is no data file. The next [`Self::open`] finds it.
    ///
    /// # Errors
    /// When the disk fails, or the files are not in the file system.
    fn adopt(&mut self, _file: &ImportedFile) -> ColdResult<Option<FileId>> {
        Err(ColdError::unsupported("the cold values are not in files"))
    }

    /// The name of a file in messages for operators.
    fn name(&self, file: FileId) -> String {
        format!("file {}", file.0)
    }
}
