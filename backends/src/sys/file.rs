//! Files and folders: open(2), read(2), write(2), fsync(2) and others.

use super::{Fd, checked, checked_len, last_error};
use dovetail_seam::poller::SystemError;
use std::ffi::CString;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Permissions of new files, before the umask.
const FILE_MODE: libc::c_uint = 0o644;
/// Permissions of new folders, before the umask.
const FOLDER_MODE: libc::mode_t = 0o755;

/// The mode in which a file is opened. Writes always append to the end of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Reading.
    Read,
    /// Reading and writing. The file must exist.
    Append,
    /// Reading and writing. Creates the file, or empties it if it exists.
    Create,
    /// Reading and writing. Creates the file, and fails if it exists.
    CreateNew,
    /// Opens a folder, in order to sync it.
    Folder,
    /// No reading or writing: only keeps the file's blocks allocated after its name was removed.
    Keep,
}

fn c_path(op: &'static str, path: &Path) -> Result<CString, SystemError> {
    CString::new(path.as_os_str().as_bytes()).map_err(|_| SystemError {
        op,
        errno: libc::EINVAL,
    })
}

/// Opens the file at `path` without blocking, even if it is a named pipe.
///
/// # Errors
/// See open(2).
pub fn open(path: &Path, purpose: Purpose) -> Result<Fd, SystemError> {
    let path = c_path("open", path)?;
    let writing = libc::O_RDWR | libc::O_APPEND;
    let flags = match purpose {
        Purpose::Read => libc::O_RDONLY,
        Purpose::Append => writing,
        Purpose::Create => writing | libc::O_CREAT | libc::O_TRUNC,
        Purpose::CreateNew => writing | libc::O_CREAT | libc::O_EXCL,
        Purpose::Folder => libc::O_RDONLY | libc::O_DIRECTORY,
        Purpose::Keep => libc::O_PATH | libc::O_NOFOLLOW,
    };
    let flags = flags | libc::O_CLOEXEC | libc::O_NONBLOCK;
    // SAFETY: the pointer refers to a terminated string that outlives the call.
    let fd = checked("open", unsafe {
        libc::open(path.as_ptr(), flags, FILE_MODE)
    })?;
    // SAFETY: the descriptor has just been created, and no other value owns it.
    Ok(unsafe { Fd::from_raw_fd(fd) })
}

/// Appends `bytes`, or as many of them as the system accepts, and returns how many.
///
/// # Errors
/// See write(2).
pub fn write(fd: BorrowedFd<'_>, bytes: &[u8]) -> Result<usize, SystemError> {
    let (at, len) = (bytes.as_ptr().cast(), bytes.len());
    // SAFETY: pointer and length describe `bytes`, which outlives the call.
    checked_len("write", unsafe { libc::write(fd.as_raw_fd(), at, len) })
}

/// Reads the next bytes, from a pipe.
///
/// # Errors
/// See read(2).
pub fn read(fd: BorrowedFd<'_>, into: &mut [u8]) -> Result<usize, SystemError> {
    let (at, len) = (into.as_mut_ptr().cast(), into.len());
    // SAFETY: pointer and length describe `into`, which outlives the call.
    checked_len("read", unsafe { libc::read(fd.as_raw_fd(), at, len) })
}

/// Reads from offset `from`, possibly less than `into` can hold; 0 is the end of the file.
///
/// # Errors
/// See pread(2).
pub fn read_at(fd: BorrowedFd<'_>, from: u64, into: &mut [u8]) -> Result<usize, SystemError> {
    let from = offset("pread", from)?;
    let (at, len) = (into.as_mut_ptr().cast(), into.len());
    // SAFETY: pointer and length describe `into`, which outlives the call.
    checked_len("pread", unsafe {
        libc::pread(fd.as_raw_fd(), at, len, from)
    })
}

pub(super) fn offset(op: &'static str, at: u64) -> Result<libc::off_t, SystemError> {
    libc::off_t::try_from(at).map_err(|_| SystemError {
        op,
        errno: libc::EINVAL,
    })
}

fn facts(fd: BorrowedFd<'_>) -> Result<libc::stat, SystemError> {
    // SAFETY: all-zero bytes are a valid value of this plain structure.
    let mut facts: libc::stat = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer refers to a writable structure that outlives the call.
    let done = unsafe { libc::fstat(fd.as_raw_fd(), &raw mut facts) };
    checked("fstat", done)?;
    Ok(facts)
}

/// The file's length in bytes.
///
/// # Errors
/// See fstat(2).
pub fn length(fd: BorrowedFd<'_>) -> Result<u64, SystemError> {
    Ok(u64::try_from(facts(fd)?.st_size).unwrap_or(0))
}

/// The time of the last change of the file's contents, in nanoseconds since 1970, modulo 2^64.
///
/// # Errors
/// See fstat(2).
pub fn modified(fd: BorrowedFd<'_>) -> Result<u64, SystemError> {
    let facts = facts(fd)?;
    let nanos = facts.st_mtime.wrapping_mul(1_000_000_000);
    Ok(nanos.wrapping_add(facts.st_mtime_nsec).cast_unsigned())
}

/// Checks that this is a regular file, and not a folder, a pipe or a device.
///
/// # Errors
/// When it is not, or as in fstat(2).
pub fn expect_regular(fd: BorrowedFd<'_>) -> Result<(), SystemError> {
    match facts(fd)?.st_mode & libc::S_IFMT {
        libc::S_IFREG => Ok(()),
        libc::S_IFDIR => Err(SystemError {
            op: "open",
            errno: libc::EISDIR,
        }),
        _ => Err(SystemError {
            op: "not a regular file",
            errno: libc::EINVAL,
        }),
    }
}

/// Truncates the file to `len` bytes.
///
/// # Errors
/// See ftruncate(2).
pub fn truncate(fd: BorrowedFd<'_>, len: u64) -> Result<(), SystemError> {
    let len = offset("ftruncate", len)?;
    // SAFETY: takes no pointers.
    checked("ftruncate", unsafe { libc::ftruncate(fd.as_raw_fd(), len) }).map(drop)
}

/// Locks the file for this process, until it closes the file or ends. Returns false if another process has
/// locked it, and true on file systems that have no locks.
#[must_use]
pub fn try_lock(fd: BorrowedFd<'_>) -> bool {
    // SAFETY: takes no pointers.
    let locked = unsafe { libc::flock(fd.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) };
    checked("flock", locked).map_or_else(|fault| fault.errno != libc::EWOULDBLOCK, |_| true)
}

/// Waits until the file's data, and the metadata needed to read it, are on the disk.
///
/// # Errors
/// See fdatasync(2). After a failure, data that was not written yet may be lost.
pub fn sync_data(fd: BorrowedFd<'_>) -> Result<(), SystemError> {
    // SAFETY: takes no pointers.
    checked("fdatasync", unsafe { libc::fdatasync(fd.as_raw_fd()) }).map(drop)
}

/// Waits for the file's pages that are being written to the disk, and starts to write all other changed ones. Where
/// the system cannot or may not do that, this is [`sync_data`].
///
/// # Errors
/// See sync_file_range(2). After a failure, data that was not written yet may be lost.
pub fn write_back(fd: BorrowedFd<'_>) -> Result<(), SystemError> {
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE;
    // SAFETY: takes no pointers.
    let done = unsafe { libc::sync_file_range(fd.as_raw_fd(), 0, 0, flags) };
    match checked("sync_file_range", done) {
        Err(fault) if matches!(fault.errno, libc::ENOSYS | libc::EPERM) => sync_data(fd),
        other => other.map(drop),
    }
}

/// Waits until the file's data and all metadata are on the disk.
///
/// # Errors
/// See fsync(2). After a failure, data that was not written yet may be lost.
pub fn sync_all(fd: BorrowedFd<'_>) -> Result<(), SystemError> {
    // SAFETY: takes no pointers.
    checked("fsync", unsafe { libc::fsync(fd.as_raw_fd()) }).map(drop)
}

/// Tells the system that the file will be read from start to end, so that it reads ahead.
pub fn expect_sequential(fd: BorrowedFd<'_>) {
    // SAFETY: takes no pointers.
    unsafe { libc::posix_fadvise(fd.as_raw_fd(), 0, 0, libc::POSIX_FADV_SEQUENTIAL) };
}

/// Renames `from` to `to`, and replaces an existing file.
///
/// # Errors
/// See rename(2).
pub fn rename(from: &Path, to: &Path) -> Result<(), SystemError> {
    let (from, to) = (c_path("rename", from)?, c_path("rename", to)?);
    // SAFETY: the pointers refer to terminated strings that outlive the call.
    checked("rename", unsafe {
        libc::rename(from.as_ptr(), to.as_ptr())
    })
    .map(drop)
}

/// Removes a file's name.
///
/// # Errors
/// See unlink(2).
pub fn unlink(path: &Path) -> Result<(), SystemError> {
    let path = c_path("unlink", path)?;
    // SAFETY: the pointer refers to a terminated string that outlives the call.
    checked("unlink", unsafe { libc::unlink(path.as_ptr()) }).map(drop)
}

/// Creates a folder.
///
/// # Errors
/// See mkdir(2).
pub fn make_folder(path: &Path) -> Result<(), SystemError> {
    let path = c_path("mkdir", path)?;
    // SAFETY: the pointer refers to a terminated string that outlives the call.
    let done = unsafe { libc::mkdir(path.as_ptr(), FOLDER_MODE) };
    if done < 0 {
        return Err(last_error("mkdir"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsFd;

    #[test]
    fn written_bytes_are_read_back_and_errors_name_the_system_call() {
        let folder = std::env::temp_dir().join(format!("dovetail-file-{}", std::process::id()));
        make_folder(&folder).unwrap();
        assert_eq!(make_folder(&folder).unwrap_err().errno, libc::EEXIST);
        let (first, second) = (folder.join("a"), folder.join("b"));
        let fd = open(&first, Purpose::CreateNew).unwrap();
        assert_eq!(write(fd.as_fd(), b"hello").unwrap(), 5);
        truncate(fd.as_fd(), 2).unwrap();
        assert_eq!(write(fd.as_fd(), b"y").unwrap(), 1);
        assert_eq!(length(fd.as_fd()).unwrap(), 3);
        sync_data(fd.as_fd()).unwrap();
        sync_all(fd.as_fd()).unwrap();
        rename(&first, &second).unwrap();
        let fd = open(&second, Purpose::Read).unwrap();
        expect_sequential(fd.as_fd());
        let mut into = [0; 8];
        assert_eq!(read_at(fd.as_fd(), 1, &mut into).unwrap(), 2);
        assert_eq!(&into[..2], b"ey");
        assert_eq!(read_at(fd.as_fd(), 3, &mut into).unwrap(), 0);
        sync_all(open(&folder, Purpose::Folder).unwrap().as_fd()).unwrap();
        unlink(&second).unwrap();
        let fault = unlink(&second).unwrap_err();
        assert_eq!((fault.op, fault.errno), ("unlink", libc::ENOENT));
        let nul = Path::new("a\0b");
        assert_eq!(open(nul, Purpose::Read).unwrap_err().errno, libc::EINVAL);
        std::fs::remove_dir(&folder).unwrap();
    }
}
