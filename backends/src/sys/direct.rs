//! Files for direct I/O, which bypasses the page cache: open(2) with `O_DIRECT`, pwrite(2) and fallocate(2).

use super::file::{self, Purpose};
use super::inherited::{DESCRIPTORS_MAX, Inherited};
use super::{checked, process};
use dovetail_seam::poller::SystemError;
use std::fs::File;
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Once;

/// The number of descriptors that [`make_room_for_descriptors`] adds to the limit.
const FILES_MAX: u64 = 1 << 16;

/// Whether a file bypasses the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IoMode {
    /// It does, if its file system has direct I/O.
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
        let flags = match mode {
            IoMode::Direct => libc::O_DIRECT,
            IoMode::Buffered => 0,
        };
        // Both calls also clear `O_APPEND` and `O_NONBLOCK`. Some file systems have no direct I/O.
        fcntl(&fd, libc::F_SETFL, flags).or_else(|_| fcntl(&fd, libc::F_SETFL, 0))?;
        // Without this flag each read checks the time of the last access. Only the owner of a file may set it.
        let flags = fcntl(&fd, libc::F_GETFL, 0)?;
        let _ignored = fcntl(&fd, libc::F_SETFL, flags | libc::O_NOATIME);
        // select(2) can only watch low descriptors. Leave those to sockets: move the file to a high one, if there is one.
        let lowest = libc::c_int::try_from(libc::FD_SETSIZE).unwrap_or(0);
        let fd = match fcntl(&fd, libc::F_DUPFD_CLOEXEC, lowest) {
            // SAFETY: the descriptor has just been created, and no other value owns it.
            Ok(high) => unsafe { File::from_raw_fd(high) },
            Err(_) => fd,
        };
        Inherited::new(fd).map(Self)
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

fn fcntl(
    fd: &File,
    command: libc::c_int,
    argument: libc::c_int,
) -> Result<libc::c_int, SystemError> {
    // SAFETY: the commands of this file take no pointers.
    checked("fcntl", unsafe {
        libc::fcntl(fd.as_raw_fd(), command, argument)
    })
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
    // `truncate` has refused a length that does not fit.
    let len = bytes.cast_signed();
    // SAFETY: takes no pointers.
    match checked("fallocate", unsafe {
        libc::fallocate(fd.as_raw_fd(), 0, 0, len)
    }) {
        Err(fault) if !matches!(fault.errno, libc::EOPNOTSUPP | libc::ENOSYS) => Err(fault),
        _ => Ok(()),
    }
}

/// Raises the soft limit of descriptors once, as far as the hard limit allows, so that the open files of cold values do
/// not use up the descriptors for clients.
pub(crate) fn make_room_for_descriptors() {
    static RAISED: Once = Once::new();
    RAISED.call_once(|| {
        if let Ok((now, most)) = process::descriptor_limit() {
            let wanted = now
                .saturating_add(FILES_MAX)
                .min(most)
                .min(DESCRIPTORS_MAX as u64);
            // Without the higher limit, a file may fail to open, and the store then reports that.
            let _ignored = process::set_descriptor_limit(wanted.max(now), most);
        }
    });
}
