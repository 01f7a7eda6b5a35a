//! Reads and replaces small text files beside the dataset. The event loop waits for the disk meanwhile.

use dovetail_seam::disk::{Disk, DiskResult, FileId, Open, Sync};
use std::path::Path;

/// Reads a whole file.
///
/// # Errors
/// Those of the disk.
pub(crate) fn read_text(disk: &mut dyn Disk, path: &Path) -> DiskResult<String> {
    let file = disk.open(path, Open::Read)?;
    let (mut bytes, mut block) = (Vec::new(), [0; 4096]);
    let read = loop {
        match disk.read(file, bytes.len() as u64, &mut block) {
            Ok(len @ 1..) => bytes.extend_from_slice(&block[..len]),
            end => break end,
        }
    };
    disk.close(file);

    read.map(|_| String::from_utf8_lossy(&bytes).into_owned())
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

/// Replaces a file atomically and durably.
///
/// # Errors
/// Those of the disk. The file has either the old or the new text.
pub(crate) fn replace_text(disk: &mut dyn Disk, path: &Path, text: &str) -> DiskResult<()> {
    let temporary = path.with_added_extension("tmp");
    let file = disk.open(&temporary, Open::Create)?;
    let written = append_text(disk, file, text).and_then(|()| disk.sync(file, Sync::Data));
    disk.close(file);
    written?;

    disk.rename(&temporary, path)?;
    disk.sync_folder(path.parent().unwrap_or(path))
}
