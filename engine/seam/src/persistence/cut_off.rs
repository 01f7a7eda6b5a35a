//! Keeps the bytes that are about to be cut off a file of the AOF.

use crate::disk::{Access, Disk, DiskResult, FileId, Open, Sync};
use dovetail_aof::names;
use std::ops::Range;
use std::path::{Path, PathBuf};

const PIECE_BYTES: usize = 256 << 10;
/// An AOF keeps this many torn ends. A server that is killed again and again would otherwise fill its disk with them.
const TORN_ENDS_MAX: usize = 3;

/// Copies the `bytes` of the file at `path` durably into a new file beside it, which no more users can read. Returns its path.
/// Only an operator removes that file.
///
/// # Errors
/// Those of the disk. No incomplete copy stays.
pub fn keep_cut_off(disk: &mut dyn Disk, path: &Path, bytes: Range<u64>) -> DiskResult<PathBuf> {
    let original = path.file_name().unwrap_or_default().to_string_lossy();
    let used = disk.file_names(folder_of(path))?;
    let mut candidates = (1..).map(|number| names::cut_off(&original, number));
    let name = candidates.find(|name| !used.contains(name));
    keep_as(disk, path, bytes, &name.unwrap_or_default())
}

/// Like [`keep_cut_off`], for what a crash has left of the last writes. It removes the oldest such copies of the same AOF.
///
/// # Errors
/// Those of the disk. No incomplete copy stays.
pub fn keep_torn_end(disk: &mut dyn Disk, path: &Path, bytes: Range<u64>) -> DiskResult<PathBuf> {
    let original = path.file_name().unwrap_or_default().to_string_lossy();
    let used = disk.file_names(folder_of(path))?;
    let numbered = |name| Some((names::torn_end_number(&original, name)?, name));
    let mut earlier: Vec<_> = used
        .iter()
        .map(String::as_str)
        .filter_map(numbered)
        .collect();
    earlier.sort_unstable();

    for (_, name) in earlier.iter().rev().skip(TORN_ENDS_MAX - 1) {
        // One that stays is tried again with the next torn end.
        drop(disk.remove(&path.with_file_name(name)));
    }

    let last = earlier.last().map_or(0, |(number, _)| *number);
    let name = names::torn_end(&original, last.saturating_add(1));
    keep_as(disk, path, bytes, &name)
}

fn folder_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

fn keep_as(disk: &mut dyn Disk, path: &Path, bytes: Range<u64>, name: &str) -> DiskResult<PathBuf> {
    let kept = path.with_file_name(name);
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
    disk.sync_folder(folder_of(path))?;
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
