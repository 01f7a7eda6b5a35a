//! Keeps the bytes that are about to be cut off a file of the AOF.

use crate::disk::{Access, Disk, DiskResult, FileId, Open, Sync};
use dovetail_aof::names;
use std::ops::Range;
use std::path::{Path, PathBuf};

const PIECE_BYTES: usize = 256 << 10;

/// Copies the `bytes` of the file at `path` durably into a new file beside it, which no more users can read. Returns its path.
///
/// # Errors
/// Those of the disk. No incomplete copy stays.
pub fn keep_cut_off(disk: &mut dyn Disk, path: &Path, bytes: Range<u64>) -> DiskResult<PathBuf> {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    let folder = parent.unwrap_or(Path::new("."));
    let original = path.file_name().unwrap_or_default().to_string_lossy();
    let used = disk.file_names(folder)?;
    let mut candidates = (1..).map(|number| names::cut_off(&original, number));
    let name = candidates.find(|name| !used.contains(name));
    let kept = path.with_file_name(name.unwrap_or_default());

    let from = disk.open(path, Open::Read)?;
    let copied = disk
        .open_with(&kept, Open::CreateNew, Access::Like(path))
        .and_then(|to| {
            let copied = copy(disk, from, bytes, to);
            disk.close(to);
            copied.inspect_err(|_| drop(disk.remove(&kept)))
        });
    disk.close(from);

    copied?;
    disk.sync_folder(folder)?;
    Ok(kept)
}

fn copy(disk: &mut dyn Disk, from: FileId, mut bytes: Range<u64>, to: FileId) -> DiskResult<()> {
    let mut piece = vec![0; PIECE_BYTES];
    while !bytes.is_empty() {
        piece.truncate(usize::try_from(bytes.end - bytes.start).unwrap_or(usize::MAX));
        let read = disk.read(from, bytes.start, &mut piece)?;
        if read == 0 {
            break;
        }
        let mut rest = &piece[..read];
        while !rest.is_empty() {
            rest = &rest[disk.write(to, rest)?..];
        }
        bytes.start += read as u64;
    }
    disk.sync(to, Sync::All)
}
