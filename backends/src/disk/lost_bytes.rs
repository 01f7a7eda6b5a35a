//! Repairs a file after a failed fsync of an earlier process.
//!
//! Linux keeps the pages that it could not write, and marks them as clean. Reads show them, and later syncs succeed without
//! them. Dropping those pages instead would leave a hole that stops the start, or that ext4 cannot even read.

use crate::sys::aligned::{ALIGNMENT, AlignedBytes};
use crate::sys::file::bypass_cache;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const PIECE_BYTES: usize = 1 << 20;

/// Compares the page cache with the device from the offset `from` on, and writes again what differs. It does nothing on a file
/// system without direct I/O.
pub(super) fn rewrite_lost_bytes(path: &Path, from: u64) -> io::Result<()> {
    let (cache, device) = (File::open(path)?, File::open(path)?);
    if bypass_cache(&device).is_err() {
        return Ok(());
    }

    // If the killed process has not synced its last writes, they can still fail now, wherever they are.
    let from = cache.sync_data().map_or(0, |()| from);
    let end = cache.metadata()?.len();
    let mut cached = vec![0; PIECE_BYTES];
    let mut stored = AlignedBytes::zeroed(PIECE_BYTES);

    for at in (from - from % ALIGNMENT as u64..end).step_by(PIECE_BYTES) {
        let len = cache.read_at(&mut cached, at)?;
        let is_lost = match device.read_at(&mut stored, at) {
            Ok(stored_len) => stored[..stored_len.min(len)] != cached[..len],
            Err(error) => error.raw_os_error() == Some(libc::EIO),
        };
        if is_lost {
            let file = File::options().write(true).open(path)?;
            file.write_all_at(&cached[..len], at)?;
            file.sync_data()?;
        }
    }
    Ok(())
}
