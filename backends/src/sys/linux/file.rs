//! Control over the page cache.

use crate::sys::direct::IoMode;
use crate::sys::file::sync_data;
use crate::sys::{checked, failed, retry_interrupted};
use dovetail_seam::poller::SystemError;
use rustix::fs::{
    Advice, FallocateFlags, FsWord, OFlags, fadvise, fallocate, fcntl_getfl, fcntl_setfl, statfs,
};
use rustix::process::{Resource, getrlimit};
use std::fs::File;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::path::Path;

/// The access mode of a file that is only kept open.
pub(crate) const KEEP: OFlags = OFlags::PATH;

/// Whether `path` is on a tmpfs.
pub(crate) fn is_in_memory(path: &Path) -> bool {
    // The type of the constant in `libc` depends on the C library.
    const TMPFS_MAGIC: FsWord = 0x0102_1994;
    statfs(path).is_ok_and(|stats| stats.f_type == TMPFS_MAGIC)
}

/// Whether `path` is on a file system that other machines can mount too.
pub(crate) fn is_on_network(path: &Path) -> bool {
    // NFS, three versions of SMB, Ceph, 9P, two of AFS, Lustre, GFS2 and OCFS2.
    const MAGICS: [FsWord; 11] = [
        0x6969,
        0x517B,
        0xFF53_4D42,
        0xFE53_4D42,
        0x00C3_6400,
        0x0102_1997,
        0x5346_414F,
        0x6B41_4653,
        0x0BD0_0BD0,
        0x0116_1970,
        0x7461_636F,
    ];
    statfs(path).is_ok_and(|stats| MAGICS.contains(&stats.f_type))
}

/// Whether `path` is on XFS, or on ext4 or one of its predecessors.
#[must_use]
pub fn is_ext4_or_xfs(path: &Path) -> bool {
    const EXT4_MAGIC: FsWord = 0xEF53;
    const XFS_MAGIC: FsWord = 0x5846_5342;
    statfs(path).is_ok_and(|stats| [EXT4_MAGIC, XFS_MAGIC].contains(&stats.f_type))
}

/// Allocates the blocks for a `range` of bytes, without changing the length of the file.
///
/// # Errors
/// When the file system is full or cannot do that, or if the file may not grow so far.
pub fn reserve(file: &File, range: Range<u64>) -> Result<(), SystemError> {
    // The kernel would apply this limit only to the later write.
    if getrlimit(Resource::Fsize)
        .current
        .is_some_and(|limit| range.end > limit)
    {
        return Err(SystemError::new("fallocate", libc::EFBIG));
    }

    let (flags, len) = (FallocateFlags::KEEP_SIZE, range.end - range.start);
    retry_interrupted(|| fallocate(file, flags, range.start, len).map_err(failed("fallocate")))
}

/// Waits for the file's pages that are being written to the disk, and starts to write all other changed ones. Where
/// the system cannot or may not do that, this is [`sync_data`].
pub(crate) fn write_back(file: &File) -> Result<(), SystemError> {
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE;
    // SAFETY: takes no pointers.
    let done = unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) };
    match checked("sync_file_range", done) {
        Err(fault) if matches!(fault.errno, libc::ENOSYS | libc::EPERM) => sync_data(file),
        other => other.map(drop),
    }
}

/// Tells the system that the file will be read from start to end, so that it reads ahead.
pub(crate) fn expect_sequential(file: &File) {
    // Without the advice, reading is only slower.
    let _ignored = fadvise(file, 0, None, Advice::Sequential);
}

/// Prepares a file for reads and writes of whole blocks at offsets.
pub(crate) fn prepare_for_blocks(file: &File, mode: IoMode) -> Result<(), SystemError> {
    let flags = match mode {
        IoMode::Direct => OFlags::DIRECT,
        IoMode::Buffered => OFlags::empty(),
    };
    // Both calls also clear `O_APPEND` and `O_NONBLOCK`. Some file systems have no direct I/O.
    let set = fcntl_setfl(file, flags).or_else(|_| fcntl_setfl(file, OFlags::empty()));
    let flags = set
        .and_then(|()| fcntl_getfl(file))
        .map_err(failed("fcntl"))?;
    // Without this flag each read checks the time of the last access. Only the owner of a file may set it.
    let _ignored = fcntl_setfl(file, flags | OFlags::NOATIME);
    Ok(())
}

/// Turns on direct I/O for a file.
///
/// # Errors
/// When its file system has none.
pub fn bypass_cache(file: &File) -> Result<(), SystemError> {
    let flags = fcntl_getfl(file).map_err(failed("fcntl"))?;
    fcntl_setfl(file, flags | OFlags::DIRECT).map_err(failed("fcntl"))
}

/// Drops the unchanged pages of a file from the page cache.
///
/// # Errors
/// When the file is a pipe.
pub fn evict_from_cache(file: &File) -> Result<(), SystemError> {
    fadvise(file, 0, None, Advice::DontNeed).map_err(failed("fadvise"))
}
