//! Reads and writes of files through io_uring(7). Where [`FileRing::open`] fails, the callers use threads.

pub use super::os::file_ring::FileRing;

use std::os::fd::BorrowedFd;

/// The direction and the memory of a transfer.
#[derive(Debug)]
pub enum Transfer<'m> {
    /// Fills the memory from the file.
    Read(&'m mut [u8]),
    /// Writes the memory to the file. A thread of the kernel does that, because it may have to allocate blocks.
    Write(&'m [u8]),
    /// Writes the memory over blocks that the file has already. With direct I/O, that usually needs no thread.
    Overwrite(&'m [u8]),
}

/// A job that may be a read or a write.
///
/// ```
/// use dovetail_backends::sys::file_ring::{Transfer, Transferable};
/// use std::fs::File;
/// use std::os::fd::{AsFd, BorrowedFd};
///
/// /// Reads the first block of a file.
/// struct FirstBlock(File, Vec<u8>);
///
/// impl Transferable for FirstBlock {
///     fn transfer(&mut self) -> Option<(BorrowedFd<'_>, u64, Transfer<'_>)> {
///         Some((self.0.as_fd(), 0, Transfer::Read(&mut self.1)))
///     }
/// }
///
/// let mut job = FirstBlock(File::open("/dev/zero")?, vec![0; 4096]);
/// assert!(matches!(job.transfer(), Some((_, 0, Transfer::Read(_)))));
/// # Ok::<(), std::io::Error>(())
/// ```
pub trait Transferable: 'static {
    /// The file, the offset and the memory, or `None` if the job is no transfer.
    fn transfer(&mut self) -> Option<(BorrowedFd<'_>, u64, Transfer<'_>)>;
}
