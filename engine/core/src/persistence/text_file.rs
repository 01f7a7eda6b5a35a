//! Reads and replaces small text files beside the dataset. The event loop waits for the disk meanwhile.

use dovetail_seam::disk::{Disk, DiskResult, FileId, Open, Sync, create_replacement};
use std::path::Path;

/// `ENOENT`.
const NO_SUCH_FILE: i32 = 2;

/// Opens a file, calls `work`, and closes the file.
pub(crate) fn with_file<T>(
    disk: &mut dyn Disk,
    path: &Path,
    how: Open,
    work: impl FnOnce(&mut dyn Disk, FileId) -> DiskResult<T>,
) -> DiskResult<T> {
    let file = disk.open(path, how)?;
    let result = work(disk, file);
    disk.close(file);
    result
}

/// Reads a whole file.
///
/// # Errors
/// Those of the disk.
pub(crate) fn read_text(disk: &mut dyn Disk, path: &Path) -> DiskResult<String> {
    with_file(disk, path, Open::Read, |disk, file| {
        let (mut bytes, mut block) = (Vec::new(), [0; 4096]);
        while let len @ 1.. = disk.read(file, bytes.len() as u64, &mut block)? {
            bytes.extend_from_slice(&block[..len]);
        }
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    })
}

/// Like [`read_text`], but `None` if there is no such file.
///
/// # Errors
/// Any other error of the disk.
pub(crate) fn read_text_if_present(disk: &mut dyn Disk, path: &Path) -> DiskResult<Option<String>> {
    match read_text(disk, path) {
        Err(error) if error.cause.errno == NO_SUCH_FILE => Ok(None),
        text => text.map(Some),
    }
}

/// The length of a file. `None` if there is no such file.
///
/// # Errors
/// Any other error of the disk.
pub(super) fn len_if_present(disk: &mut dyn Disk, path: &Path) -> DiskResult<Option<u64>> {
    match with_file(disk, path, Open::Read, |disk, file| disk.len(file)) {
        Err(error) if error.cause.errno == NO_SUCH_FILE => Ok(None),
        len => len.map(Some),
    }
}

/// Appends all of `text` to an open file, without a sync.
///
/// # Errors
/// Those of the disk. The file may have a part of the text.
pub(crate) fn append_text(disk: &mut dyn Disk, file: FileId, text: &str) -> DiskResult<()> {
    let mut rest = text.as_bytes();
    while !rest.is_empty() {
        rest = &rest[disk.write(file, rest)?..];
    }
    Ok(())
}

/// Replaces a file atomically and durably, and keeps its mode.
///
/// # Errors
/// Those of the disk. The file has either the old or the new text.
pub(crate) fn replace_text(disk: &mut dyn Disk, path: &Path, text: &str) -> DiskResult<()> {
    let temporary = path.with_added_extension("tmp");
    let file = create_replacement(disk, &temporary, Open::Create, path)?;
    let written = append_text(disk, file, text).and_then(|()| disk.sync(file, Sync::Data));
    disk.close(file);
    written?;

    disk.rename(&temporary, path)?;
    disk.sync_folder(path.parent().unwrap_or(path))
}

/// Removes a file durably, if it exists.
///
/// # Errors
/// Those of the disk.
pub(crate) fn remove_file(disk: &mut dyn Disk, path: &Path) -> DiskResult<()> {
    match disk.remove(path) {
        Ok(()) => disk.sync_folder(path.parent().unwrap_or(path)),
        Err(error) if error.cause.errno == NO_SUCH_FILE => Ok(()),
        Err(error) => Err(error),
    }
}
