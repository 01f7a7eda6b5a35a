//! Repairs a checkpoint: gives up its damaged cold values and pages, so that a server loads all others.
//!
//! The checkpoint gets the field `cold-lost`. Files of the store that are missing or too short are filled with zeros.
//! Invariant: no byte that the store has is changed. After a crash in between, another run completes the repair.

use super::backup::replace_checkpoint;
use super::checkpoint::ColdValues;
use super::folder::{create_private, folder_of};
use super::repair::{ask, io_error};
use super::report::{Checked, FileReport};
use super::text_report::plural;
use anyhow::{Result, anyhow, bail};
use dovetail_backends::cold::value_log::{DamagedFile, FileFault, lock_folder};
use dovetail_base::crc64::Crc64;
use dovetail_dataset::keyspace::cold::CheckpointField;
use dovetail_dataset::rdb::{Compression, WriteChecksum, WriteOptions, Writer};
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Read as _, Write};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

const MAGIC_BYTES: usize = 9;
const SUM_BYTES: usize = 8;
/// The number of handles in one field.
const FIELD_HANDLES: usize = 8192;

/// The checkpoint in `checked` whose cold values are damaged, if there is one.
pub(crate) fn damaged(checked: &Checked) -> Option<(&FileReport, &ColdValues)> {
    let mut files = checked.files.iter();
    files.find_map(|file| {
        Some((
            file,
            file.cold.as_ref().filter(|values| values.is_damaged())?,
        ))
    })
}

/// Repairs the checkpoint if the user agrees, as `repair::repair` does. An error says why it is not repaired.
pub(crate) fn salvage(
    file: &FileReport,
    values: &ColdValues,
    has_agreed: bool,
    talk: &mut dyn Write,
) -> Result<()> {
    let path = &file.path;
    let _lock = lock_folder(&values.folder).map_err(|why| anyhow!("{why}"))?;
    refuse_other_store(values, has_agreed)?;

    let failed = |error| io_error("ask about", path, &error);
    writeln!(talk, "{}: {}", path.display(), consequences(values)).map_err(failed)?;
    if !has_agreed && !ask(&mut io::stdin().lock(), talk).map_err(failed)? {
        bail!("the answer was not yes");
    }

    // New files get the checkpoint's owner and permissions. The checkpoint gets a list of the lost
    // values, and missing or short files of the store get the length that its index expects.
    let model = fs::metadata(path).map_err(|error| io_error("look at", path, &error))?;
    if !values.damaged.is_empty() {
        replace_checkpoint(path, || {
            declare_lost(file, values).map_err(|error| io_error("rewrite", path, &error))
        })?;
    }
    for file in values.files.iter().filter(|file| file.fault.is_some()) {
        lengthen(file, &model).map_err(|error| io_error("lengthen", &file.path, &error))?;
    }
    Ok(())
}

/// Fails if the directory seems to be that of another server: the values may then be intact elsewhere.
fn refuse_other_store(values: &ColdValues, has_agreed: bool) -> Result<()> {
    let mut files = values.files.iter();
    if let Some(file) = files.find(|file| file.fault == Some(FileFault::Foreign)) {
        bail!(
            "{} belongs to another checkpoint. Check --tiered-dir. If it is right, move that file away",
            file.path.display()
        );
    }
    if has_agreed && values.intact == 0 {
        bail!(
            "no value in {} is intact. Check --tiered-dir. If it is right, run without --yes",
            values.folder.display()
        );
    }
    Ok(())
}

fn consequences(values: &ColdValues) -> String {
    let keys = &values.damaged_keys;
    let paged = keys.iter().filter(|key| key.pages.is_some()).count();
    format!(
        "{} will be lost, and {} will lose the elements of the damaged pages.\n\
         The commands after the checkpoint then run without these data, so check the keys that they change or derive from them.\n\
         This cannot be undone. If a replica or a backup has the data, use that instead.",
        plural((keys.len() - paged) as u64, "key"),
        plural(paged as u64, "collection"),
    )
}

/// Gives a new file the owner and the permissions of `model`, so that the server can use it after a repair by root.
fn imitate(file: &File, model: &Metadata) -> io::Result<()> {
    let own = file.metadata()?;
    if own.uid() != model.uid() {
        fchown(file, Some(model.uid()), Some(model.gid()))?;
    } else if own.gid() != model.gid() && fchown(file, None, Some(model.gid())).is_err() {
        // The file stays private, because the permissions of `model` would open it to another group.
        return Ok(());
    }
    file.set_permissions(model.permissions())
}

fn sync_folder_of(path: &Path) -> io::Result<()> {
    File::open(folder_of(path))?.sync_all()
}

/// Replaces a file that has other hard links by a copy, so that a repair changes neither a backup nor the data of its server.
pub(crate) fn unshare(path: &Path) -> io::Result<()> {
    if fs::metadata(path)?.nlink() == 1 {
        return Ok(());
    }
    replace_file(path, |copy| {
        io::copy(&mut File::open(path)?, copy).map(drop)
    })
}

/// Replaces a file atomically by one that `fill` writes. A backup or a server that shares the old file keeps it.
pub(crate) fn replace_file(
    path: &Path,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let temporary = path.with_added_extension("repairing");
    let replace = || {
        // An interrupted repair may have left this file. If it cannot be removed, creating it reports that.
        let _ignored = fs::remove_file(&temporary);
        let mut file = create_private(&temporary)?;
        imitate(&file, &fs::metadata(path)?)?;
        fill(&mut file)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        sync_folder_of(path)
    };
    replace().inspect_err(|_| drop(fs::remove_file(&temporary)))
}

fn lengthen(damaged: &DamagedFile, model: &Metadata) -> io::Result<()> {
    let file = if damaged.fault == Some(FileFault::Missing) {
        let file = create_private(&damaged.path)?;
        imitate(&file, model)?;
        file
    } else {
        unshare(&damaged.path)?;
        OpenOptions::new().write(true).open(&damaged.path)?
    };
    file.set_len(damaged.len.max(file.metadata()?.len()))?;
    file.sync_all()?;
    sync_folder_of(&damaged.path)
}

/// The magic of a checkpoint, and the fields that give up the damaged values.
fn head_with_losses(values: &ColdValues) -> Vec<u8> {
    let options = WriteOptions {
        compression: Compression::Off,
        checksum: WriteChecksum::On,
    };
    let mut writer = Writer::new(Vec::new(), options);
    let Ok(()) = writer.begin_checkpoint();
    let handles: Vec<_> = values
        .damaged
        .iter()
        .map(|handle| handle.0.to_le_bytes())
        .collect();
    for handles in handles.chunks(FIELD_HANDLES) {
        let Ok(()) = writer.aux(CheckpointField::Lost.name(), handles.as_flattened());
    }

    let Ok((mut head, _)) = writer.finish();
    // The end mark and the checksum.
    head.truncate(head.len() - 1 - SUM_BYTES);
    head
}

/// Replaces the checkpoint by a copy that has the field `cold-lost`.
fn declare_lost(file: &FileReport, values: &ColdValues) -> io::Result<()> {
    let end = file.snapshot.as_ref().map_or(0, |snapshot| snapshot.end);
    let head = head_with_losses(values);
    replace_file(&file.path, |copy| {
        copy_with_head(File::open(&file.path)?, end, &head, copy)
    })
}

/// Copies a file whose checkpoint ends at `end`, with `head` instead of its magic, and a new checksum.
fn copy_with_head(mut from: File, end: u64, head: &[u8], to: &mut File) -> io::Result<()> {
    let mut old = Crc64::new();
    let mut new = Crc64::new();
    let mut buffer = vec![0; 1 << 20];
    from.read_exact(&mut buffer[..MAGIC_BYTES])?;
    old.update(&buffer[..MAGIC_BYTES]);
    new.update(head);
    to.write_all(head)?;

    let mut body = from.take(end.saturating_sub((MAGIC_BYTES + SUM_BYTES) as u64));
    while let len @ 1.. = body.read(&mut buffer)? {
        old.update(&buffer[..len]);
        new.update(&buffer[..len]);
        to.write_all(&buffer[..len])?;
    }

    let mut from = body.into_inner();
    let mut sum = [0; SUM_BYTES];
    from.read_exact(&mut sum)?;
    if sum != old.value().to_le_bytes() {
        return Err(io::Error::other("it has changed since it was checked"));
    }
    to.write_all(&new.value().to_le_bytes())?;
    io::copy(&mut from, to).map(drop)
}
