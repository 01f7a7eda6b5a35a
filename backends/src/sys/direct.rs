//! Files for direct I/O, which bypasses the page cache: open(2) with `O_DIRECT`, pwrite(2) and fallocate(2).

use super::file::{self, Purpose};
use super::inherited::{DESCRIPTORS_MAX, Inherited};
use super::{failed, os, process};
use dovetail_seam::poller::SystemError;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::{Errno, fcntl_dupfd_cloexec};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Once;

/// The number of descriptors that [`make_room_for_descriptors`] adds to the limit.
const FILES_MAX: u64 = 1 << 16;

/// Whether a file bypasses the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IoMode {
    /// It does, on Linux, if its file system has direct I/O.
    Direct,
    /// It does not. This works with any alignment.
    Buffered,
}

/// A file that is read and written at offsets, with aligned memory. It stays open in forked children.
#[derive(Debug)]
pub(crate) struct DirectFile(Inherited);

impl DirectFile {
    /// Opens an existing file.
    pub(crate) fn open(path: &Path, mode: IoMode) -> Result<Self, SystemError> {
        Self::of(file::open(path, Purpose::Append)?, mode)
    }

    /// Creates a file, or empties it if it exists.
    pub(crate) fn create(path: &Path, mode: IoMode) -> Result<Self, SystemError> {
        Self::of(file::open(path, Purpose::Create)?, mode)
    }

    fn of(fd: File, mode: IoMode) -> Result<Self, SystemError> {
        file::expect_regular(&fd)?;
        os::file::prepare_for_blocks(&fd, mode)?;
        // select(2) can only watch low descriptors. Leave those to sockets: move the file to a high one, if there is one.
        let lowest = i32::try_from(super::select::LIMIT).unwrap_or(0);
        Inherited::new(fcntl_dupfd_cloexec(&fd, lowest).map_or(fd, File::from)).map(Self)
    }

    pub(crate) const fn file(&self) -> &File {
        self.0.file()
    }

    /// Fills `into` from `offset`.
    pub(crate) fn read_all_at(&self, offset: u64, into: &mut [u8]) -> Result<(), SystemError> {
        let read = self.file().read_exact_at(into, offset);
        read.map_err(|error| transfer_error("pread", &error, "the file is shorter than expected"))
    }

    /// Writes all `bytes` at `offset`.
    pub(crate) fn write_all_at(&self, offset: u64, bytes: &[u8]) -> Result<(), SystemError> {
        let written = self.file().write_all_at(bytes, offset);
        written.map_err(|error| transfer_error("pwrite", &error, "the disk takes no more bytes"))
    }
}

/// Converts the error of a read or write. It has no number if a call has transferred 0 bytes: the text is then `if_stuck`.
fn transfer_error(op: &'static str, error: &std::io::Error, if_stuck: &'static str) -> SystemError {
    let errno = error.raw_os_error();
    errno.map_or(SystemError::described(if_stuck), |errno| {
        SystemError::new(op, errno)
    })
}

/// Creates a file if necessary, and makes it occupy `bytes` on the disk, if the file system can allocate in advance.
pub(crate) fn allocate(path: &Path, bytes: u64) -> Result<(), SystemError> {
    let fd = file::open(path, Purpose::Append).or_else(|_| file::open(path, Purpose::Create))?;
    file::truncate(&fd, bytes)?;
    match fallocate(&fd, FallocateFlags::empty(), 0, bytes) {
        // The first two are the same number only on Linux.
        Err(errno) if [Errno::OPNOTSUPP, Errno::NOTSUP, Errno::NOSYS].contains(&errno) => Ok(()),
        other => other.map_err(failed("fallocate")),
    }
}

/// Raises the soft limit of descriptors once, as far as the hard limit allows, so that the open files of cold values do
/// not use up the descriptors for clients.
pub(crate) fn make_room_for_descriptors() {
    static RAISED: Once = Once::new();
    RAISED.call_once(|| {
        let (now, most) = process::descriptor_limit();
        let wanted = now
            .saturating_add(FILES_MAX)
            .min(most)
            .min(DESCRIPTORS_MAX as u64);
        // Without the higher limit, a file may fail to open, and the store then reports that.
        let _ignored = process::set_descriptor_limit(wanted.max(now), most);
    });
}
