//! Prepares the last file of an AOF for loading, after a crash of the server that wrote it.

use super::super::files::Files;
use super::super::folder::Folder;
use dovetail_aof::footer::{self, DataEnd};
use dovetail_seam::disk::{Disk, Open};
use dovetail_seam::persistence::{PersistError, PersistResult, Settings, keep_torn_end};
use std::path::Path;

/// A failed fsync stops the writes, so the bytes that it has lost are near the end. Reading more from the device would slow
/// down every restart.
const VERIFIED_BYTES: u64 = 16 << 20;

/// Leaves an ordinary file, all of which is on the device. Returns a note for the log if it had to trim the file.
pub(super) fn recover_last_file(
    files: &Files,
    folder: &Folder,
    settings: &Settings,
) -> PersistResult<Option<String>> {
    let Some(path) = folder.last_increment() else {
        return Ok(None);
    };
    let Some(size) = files.len_of(&path)? else {
        return Ok(None);
    };
    let read = |at, into: &mut [u8]| files.read_at(&path, at, into).map(drop);
    if let Some(version) = footer::later_version(size, read)? {
        return Err(PersistError::LaterFooter(path, version));
    }
    let Some(end) = folder.data_end(&path)? else {
        // If the server appended behind bytes that only the cache has, the next reboot would reveal a hole before confirmed writes.
        let from = size.saturating_sub(VERIFIED_BYTES);
        files.disk().rewrite_lost_bytes(&path, from)?;
        return Ok(None);
    };
    expect_trimmable(&mut **files.disk(), &path, end.clone(), settings)?;

    let len = end.later.start;
    let dropped = match end.later.end - len {
        0 => "no data".to_owned(),
        // The incomplete write was not confirmed, so a full disk need not stop the start.
        bytes => match keep_torn_end(&mut **files.disk(), &path, end.later) {
            Ok(kept) => format!(
                "{bytes} bytes of an incomplete write. They are kept in {}",
                kept.display()
            ),
            Err(error) => {
                format!("{bytes} bytes of an incomplete write. They cannot be kept: {error}")
            }
        },
    };

    let is_linked = files.disk().is_linked(&path);
    if is_linked {
        // Under its other name, the file may belong to a running server.
        let copy = folder.temporary_increment();
        files.copy_start(&path, &copy, len)?;
        files.rename(&copy, &path)?;
    } else {
        // This also waits for a write that the killed server has left in flight, which could otherwise land among later ones.
        files.cut(&path, len)?;
    }

    Ok(Some(format!(
        "{} ends with space that `disk direct` had preallocated: trimming it at byte {len}, which drops {dropped}",
        path.display()
    )))
}

/// Checks that a start may drop whatever follows the complete records of the file at `path`, whose footer has given this `end`.
/// It parses the whole file, because the footer is gone when the loader gets there.
///
/// # Errors
/// If confirmed writes follow, or a torn one that `settings` do not allow to drop. Also those of the disk.
pub fn expect_trimmable(
    disk: &mut dyn Disk,
    path: &Path,
    mut end: DataEnd,
    settings: &Settings,
) -> PersistResult<()> {
    let file = disk.open(path, Open::Read)?;
    let reader = footer::skip_records(end.later.start, |at, into| {
        disk.read(file, at, into).map(drop)
    });
    disk.close(file);
    if let Some(reader) = reader? {
        end.note_last_record(&reader);
    }

    if end.is_damaged {
        Err(PersistError::DamagedWrite(path.to_path_buf(), end.later))
    } else if end.later.is_empty() || settings.drops_torn_tail {
        Ok(())
    } else {
        Err(PersistError::TornWrite(path.to_path_buf(), end.later))
    }
}
