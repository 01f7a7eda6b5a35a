//! Files and directories. Most functions are those of `std::fs`, with errors that name the system call.

pub use super::os::file::{bypass_cache, evict_from_cache, is_ext4_or_xfs, reserve};
pub(crate) use super::os::file::{expect_sequential, is_on_network, write_back};
pub(crate) use super::permissions::copy_mode;
pub use super::permissions::{close_to_others, create_replacement, create_secret_replacement};

use super::permissions::{Readers, would_link_expose};
use super::{checked, failed, os, retry_interrupted};
use dovetail_seam::disk::{Access, DiskSpace, FileTimes};
use dovetail_seam::poller::SystemError;
use rustix::fs::{Mode, OFlags};
use std::fs::{self, DirBuilder, File, Metadata, Permissions, TryLockError};
use std::io::Write as _;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::os::unix::fs::{
    DirBuilderExt as _, FileExt as _, FileTypeExt as _, MetadataExt as _, PermissionsExt as _,
};
use std::path::Path;
use std::time::UNIX_EPOCH;

/// The mode in which a file is opened. Writes always append to the end of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Reading.
    Read,
    /// Reading and writing. The file must exist.
    Append,
    /// Reading and writing. Creates the file, or empties it if it exists.
    Create,
    /// Reading and writing. Creates the file, and fails if it exists.
    CreateNew,
    /// Opens a directory, in order to sync it.
    Folder,
    /// No reading or writing: only keeps the file's blocks allocated after its name was removed.
    Keep,
}

/// Converts the result of a function of `std::fs`. An error without a number means an invalid argument, such as a path
/// with a zero byte.
fn converted<T>(op: &'static str, result: std::io::Result<T>) -> Result<T, SystemError> {
    result.map_err(|error| SystemError::new(op, error.raw_os_error().unwrap_or(libc::EINVAL)))
}

/// The space of the file system that has `path`.
pub(crate) fn space(path: &Path) -> Result<DiskSpace, SystemError> {
    let stats = rustix::fs::statvfs(path).map_err(failed("statvfs"))?;
    Ok(DiskSpace {
        free_bytes: stats.f_bavail.saturating_mul(stats.f_frsize),
        total_bytes: stats.f_blocks.saturating_mul(stats.f_frsize),
        is_in_memory: os::file::is_in_memory(path),
        is_writable: rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok(),
    })
}

/// Opens the file at `path` without blocking, even if it is a named pipe.
pub(crate) fn open(path: &Path, purpose: Purpose) -> Result<File, SystemError> {
    open_with(path, purpose, Access::Umask)
}

/// Like [`open`], but a new file gets this `access`.
pub(crate) fn open_with(
    path: &Path,
    purpose: Purpose,
    access: Access<'_>,
) -> Result<File, SystemError> {
    if purpose == Purpose::Create && access != Access::Umask {
        // An existing file would keep its mode, and whoever has it open could read the new bytes.
        unlink_if_present(path)?;
        return open_with(path, Purpose::CreateNew, access);
    }

    let writing = OFlags::RDWR | OFlags::APPEND;
    let flags = match purpose {
        Purpose::Read => OFlags::RDONLY,
        Purpose::Append => writing,
        Purpose::Create => writing | OFlags::CREATE | OFlags::TRUNC,
        Purpose::CreateNew => writing | OFlags::CREATE | OFlags::EXCL,
        Purpose::Folder => OFlags::RDONLY | OFlags::DIRECTORY,
        Purpose::Keep => os::file::KEEP | OFlags::NOFOLLOW,
    };
    let mode = Readers::of_new(path, access).file_mode();
    let fd = rustix::fs::open(path, flags | OFlags::CLOEXEC | OFlags::NONBLOCK, mode);
    fd.map(File::from).map_err(failed("open"))
}

/// Appends `bytes`, or as many of them as the system accepts, and returns how many.
pub(crate) fn append(mut file: &File, bytes: &[u8]) -> Result<usize, SystemError> {
    converted("write", file.write(bytes))
}

/// Like [`append`], for a pipe.
pub(crate) fn write(fd: BorrowedFd<'_>, bytes: &[u8]) -> Result<usize, SystemError> {
    rustix::io::write(fd, bytes).map_err(failed("write"))
}

/// Appends all `bytes`, even if signals interrupt the writes.
pub(crate) fn write_all(fd: BorrowedFd<'_>, mut bytes: &[u8]) -> Result<(), SystemError> {
    while !bytes.is_empty() {
        bytes = &bytes[retry_interrupted(|| write(fd, bytes))?..];
    }
    Ok(())
}

/// Reads the next bytes, from a pipe.
pub(crate) fn read(fd: BorrowedFd<'_>, into: &mut [u8]) -> Result<usize, SystemError> {
    rustix::io::read(fd, into).map_err(failed("read"))
}

/// Reads from offset `from`, possibly less than `into` can hold; 0 is the end of the file.
pub(crate) fn read_at(file: &File, from: u64, into: &mut [u8]) -> Result<usize, SystemError> {
    converted("pread", file.read_at(into, from))
}

fn metadata(file: &File) -> Result<Metadata, SystemError> {
    converted("fstat", file.metadata())
}

/// The file's length in bytes.
pub(crate) fn length(file: &File) -> Result<u64, SystemError> {
    Ok(metadata(file)?.len())
}

/// Whether the file has no name any more.
pub(crate) fn is_removed(file: &File) -> bool {
    metadata(file).is_ok_and(|metadata| metadata.nlink() == 0)
}

/// Checks that this is a regular file, and not a directory, a pipe or a device.
pub(crate) fn expect_regular(file: &File) -> Result<(), SystemError> {
    match metadata(file)?.file_type() {
        kind if kind.is_file() => Ok(()),
        kind if kind.is_dir() => Err(SystemError::new("open", libc::EISDIR)),
        _ => Err(SystemError::new("not a regular file", libc::EINVAL)),
    }
}

/// Creates a hard link, unless more users could read the file through it.
pub(crate) fn link(from: &Path, to: &Path) -> Result<(), SystemError> {
    if would_link_expose(from, to) {
        return Err(SystemError::new("link", libc::EPERM));
    }
    converted("link", fs::hard_link(from, to))
}

/// Whether the file at `path` has more than one name.
pub(crate) fn is_linked(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.nlink() > 1)
}

/// The `ctime` of the file at `path`, in nanoseconds since 1970, modulo 2^64. Unlike the `mtime`, no program can set it.
pub(crate) fn status_changed(path: &Path) -> Result<u64, SystemError> {
    let metadata = converted("stat", fs::metadata(path))?;
    let nanos = metadata.ctime().wrapping_mul(1_000_000_000);
    Ok(nanos.wrapping_add(metadata.ctime_nsec()).cast_unsigned())
}

/// The birth time and the `mtime` of the file at `path`.
pub(crate) fn times(path: &Path) -> Option<FileTimes> {
    let metadata = fs::metadata(path).ok()?;
    let created = metadata.created().ok()?.duration_since(UNIX_EPOCH).ok()?;
    let modified = metadata.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
    // Some file systems report 0 instead of no birth time.
    (!created.is_zero()).then_some(FileTimes { created, modified })
}

pub(crate) fn truncate(file: &File, len: u64) -> Result<(), SystemError> {
    converted("ftruncate", file.set_len(len))
}

/// Locks the file for this process, until it closes the file or ends. Returns false if another process has
/// locked it, and true on file systems that have no locks.
#[must_use]
pub fn try_lock(file: &File) -> bool {
    !matches!(file.try_lock(), Err(TryLockError::WouldBlock))
}

/// Takes a shared lock on the byte at `offset`, until this descriptor is closed. Closing other descriptors does not affect it.
pub(crate) fn share_byte(file: &File, offset: u32) -> Result<(), SystemError> {
    byte_lock(file, libc::F_OFD_SETLK, libc::F_RDLCK.into(), offset).map(drop)
}

/// Whether another descriptor, of any process, has a lock on the byte at `offset`.
pub(crate) fn is_byte_locked(file: &File, offset: u32) -> Result<bool, SystemError> {
    let found = byte_lock(file, libc::F_OFD_GETLK, libc::F_WRLCK.into(), offset)?;
    Ok(found != i64::from(libc::F_UNLCK))
}

/// Runs a `command` of fcntl(2) with a lock of this `kind` on one byte. Returns the kind that the system has answered with. The
/// type of these constants depends on the system.
fn byte_lock(file: &File, command: i32, kind: i64, offset: u32) -> Result<i64, SystemError> {
    let mut lock = libc::flock {
        l_type: kind.try_into().unwrap_or_default(),
        l_whence: 0,
        l_start: offset.into(),
        l_len: 1,
        l_pid: 0,
    };
    // SAFETY: both commands take a pointer to a `flock`, which outlives the call.
    let done = unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) };
    checked("fcntl", done).map(|_| lock.l_type.into())
}

/// Waits until the file's data, and the metadata needed to read it, are on the disk. After a failure of this function,
/// of [`write_back`] or of [`sync_all`], data that was not written yet may be lost.
pub(crate) fn sync_data(file: &File) -> Result<(), SystemError> {
    converted("fdatasync", file.sync_data())
}

/// Waits until the file's data and all metadata are on the disk.
pub(crate) fn sync_all(file: &File) -> Result<(), SystemError> {
    converted("fsync", file.sync_all())
}

/// Whether `path` names a device or a pipe, directly or through symbolic links. Such a name belongs to the system or to
/// another program, so it must never be replaced or removed.
#[must_use]
pub fn is_device_or_pipe(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| {
        let kind = metadata.file_type();
        kind.is_char_device() || kind.is_block_device() || kind.is_fifo()
    })
}

/// Writes `bytes` to a device or a pipe. It never waits for the reader of a pipe.
///
/// # Errors
/// Those of the system, also if the pipe has no reader or is full.
pub fn write_to_device(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOCTTY;
    File::from(rustix::fs::open(path, flags, Mode::empty())?).write_all(bytes)
}

/// Fails if `path` names a device or a pipe.
pub(crate) fn protect_device(path: &Path) -> Result<(), SystemError> {
    if is_device_or_pipe(path) {
        return Err(SystemError::new("not a regular file", libc::EINVAL));
    }
    Ok(())
}

/// Renames `from` to `to`, and replaces an existing file.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), SystemError> {
    converted("rename", fs::rename(from, to))
}

/// Removes the name of a file, but not that of a device or a pipe.
pub(crate) fn unlink(path: &Path) -> Result<(), SystemError> {
    protect_device(path)?;
    converted("unlink", fs::remove_file(path))
}

/// Removes a file's name, if it exists.
pub(crate) fn unlink_if_present(path: &Path) -> Result<(), SystemError> {
    match unlink(path) {
        Err(fault) if fault.errno == libc::ENOENT => Ok(()),
        other => other,
    }
}

/// Sets the permissions of a file.
pub(super) fn chmod(path: &Path, mode: u32) -> Result<(), SystemError> {
    let permissions = Permissions::from_mode(mode);
    converted("chmod", fs::set_permissions(path, permissions))
}

/// Creates a directory.
pub(crate) fn make_folder(path: &Path, access: Access<'_>) -> Result<(), SystemError> {
    let mode = Readers::of_new(path, access).folder_mode();
    converted("mkdir", DirBuilder::new().mode(mode).create(path))
}

/// Removes an empty directory.
pub(crate) fn remove_folder(path: &Path) -> Result<(), SystemError> {
    converted("rmdir", fs::remove_dir(path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsFd;

    #[test]
    fn written_bytes_are_read_back_and_errors_name_the_system_call() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("new");
        make_folder(&folder, Access::Umask).unwrap();
        assert_eq!(
            make_folder(&folder, Access::Umask).unwrap_err().errno,
            libc::EEXIST
        );
        let first = folder.join("a");
        let second = folder.join("b");
        let fd = open(&first, Purpose::CreateNew).unwrap();
        assert_eq!(write(fd.as_fd(), b"hello").unwrap(), 5);
        truncate(&fd, 2).unwrap();
        assert_eq!(write(fd.as_fd(), b"y").unwrap(), 1);
        assert_eq!(length(&fd).unwrap(), 3);
        sync_data(&fd).unwrap();
        sync_all(&fd).unwrap();
        rename(&first, &second).unwrap();
        let fd = open(&second, Purpose::Read).unwrap();
        expect_sequential(&fd);
        let mut into = [0; 8];
        assert_eq!(read_at(&fd, 1, &mut into).unwrap(), 2);
        assert_eq!(&into[..2], b"ey");
        assert_eq!(read_at(&fd, 3, &mut into).unwrap(), 0);
        sync_all(&open(&folder, Purpose::Folder).unwrap()).unwrap();
        unlink(&second).unwrap();
        let fault = unlink(&second).unwrap_err();
        assert_eq!((fault.op, fault.errno), ("unlink", libc::ENOENT));
        let nul = Path::new("a\0b");
        assert_eq!(open(nul, Purpose::Read).unwrap_err().errno, libc::EINVAL);
    }
}
