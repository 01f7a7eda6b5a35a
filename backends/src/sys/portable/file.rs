//! Files without control over the page cache.

use crate::sys::direct::IoMode;
use crate::sys::{NEEDS_LINUX, failed};
use dovetail_seam::poller::SystemError;
use rustix::fs::{OFlags, fcntl_setfl, fsync};
use std::fs::File;
use std::ops::Range;
use std::path::Path;

/// The access mode of a file that is only kept open.
pub(crate) const KEEP: OFlags = OFlags::RDONLY;

/// There is no portable way to recognize a file system in memory.
pub(crate) fn is_in_memory(_path: &Path) -> bool {
    false
}

/// There is no portable way to recognize a network file system.
pub(crate) fn is_on_network(_path: &Path) -> bool {
    false
}

/// Only Linux has these file systems.
#[must_use]
pub fn is_ext4_or_xfs(_path: &Path) -> bool {
    false
}

/// Refuses to allocate blocks in advance.
///
/// # Errors
/// Always.
pub fn reserve(_file: &File, _range: Range<u64>) -> Result<(), SystemError> {
    Err(NEEDS_LINUX)
}

/// Writes the file's changed pages. On macOS this does not flush the drive's cache, unlike the slower `File::sync_data`.
pub(crate) fn write_back(file: &File) -> Result<(), SystemError> {
    fsync(file).map_err(failed("fsync"))
}

/// The system decides by itself when to read ahead.
pub(crate) fn expect_sequential(_file: &File) {}

/// Prepares a file for reads and writes at offsets: clears `O_APPEND` and `O_NONBLOCK`. They always use the page cache.
pub(crate) fn prepare_for_blocks(file: &File, _mode: IoMode) -> Result<(), SystemError> {
    fcntl_setfl(file, OFlags::empty()).map_err(failed("fcntl"))
}

/// Refuses direct I/O.
///
/// # Errors
/// Always.
pub fn bypass_cache(_file: &File) -> Result<(), SystemError> {
    Err(NEEDS_LINUX)
}

/// Refuses to drop a file from the page cache.
///
/// # Errors
/// Always.
pub fn evict_from_cache(_file: &File) -> Result<(), SystemError> {
    Err(NEEDS_LINUX)
}
