//! The checksums in the manifest of a hot backup: verifies them, and keeps them valid when a file is repaired.

use super::folder::{folder_of, manifests_in, read_manifest};
use super::repair::io_error;
use super::report::{Damage, FileReport, Unreadable, Verdict};
use super::salvage::replace_file;
use anyhow::{Result, anyhow};
use dovetail_aof::{FileChecksum, Manifest, ManifestEntry};
use dovetail_backends::disk::SystemDisk;
use dovetail_backends::persistence::verify_backup_file;
use dovetail_seam::persistence::PersistError;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const PIECE_BYTES: usize = 1 << 20;

/// Changes the verdict on `file` if it does not match the checksum in `entry`. A torn end is then damage too, because
/// no crash can have caused it.
pub(crate) fn verify(file: &mut FileReport, entry: &ManifestEntry) {
    // The checkpoint of another backup seems to have damaged values. A repair would give up intact ones.
    let is_cold = matches!(file.verdict, Verdict::Damaged(Damage::Cold(_)));
    let is_explained =
        !is_cold && matches!(file.verdict, Verdict::Damaged(_) | Verdict::Unreadable(_));
    if !entry.has_checksum() || is_explained {
        return;
    }

    file.verdict = match verify_backup_file(&SystemDisk::new(), &file.path, entry) {
        Ok(()) => return,
        Err(PersistError::DamagedBackup(_)) => Verdict::Damaged(Damage::Checksum),
        Err(why) => Verdict::Unreadable(Unreadable::Other(why.to_string().into())),
    };
    file.cold = None;
}

/// If the file at `path` is the last one of a hot backup, makes its checksum cover only `len` bytes. Call it before the
/// file is truncated: the last file may be longer than the manifest says, so a crash in between does no harm.
pub(crate) fn shorten_checksum(path: &Path, len: u64) -> Result<()> {
    let shorten = |last: &mut ManifestEntry| {
        if last.checksum.is_some() && last.bytes > Some(len) {
            last.checksum = Some(checksum_of(path, len)?);
            last.bytes = Some(len);
        }
        Ok(())
    };
    edit_entry(
        path,
        |listed| listed.incrs.last_mut().or(listed.base.as_mut()),
        &shorten,
    )
    .map(drop)
}

/// Calls `repair`, which replaces the checkpoint at `path`. If that belongs to a hot backup, the manifest gets its new
/// trailer. It has none in between, so that it accepts either file after a crash.
pub(crate) fn replace_checkpoint(path: &Path, repair: impl FnOnce() -> Result<()>) -> Result<()> {
    let forget = |base: &mut ManifestEntry| {
        base.trailer = None;
        Ok(())
    };
    let is_in_backup = edit_entry(path, |listed| listed.base.as_mut(), &forget)?;
    repair()?;

    let record = |base: &mut ManifestEntry| {
        let file = File::open(path)?;
        let len = file.metadata()?.len();
        let mut trailer = [0; size_of::<u64>()];
        let at = len.saturating_sub(trailer.len() as u64);
        file.read_exact_at(&mut trailer, at)?;
        base.bytes = Some(len);
        base.trailer = Some(u64::from_le_bytes(trailer));
        Ok(())
    };
    if is_in_backup {
        edit_entry(path, |listed| listed.base.as_mut(), &record)?;
    }
    Ok(())
}

/// Applies `edit` to the entry that `select` picks from each manifest beside `path`, if it names that file. Returns whether
/// a manifest has changed.
fn edit_entry(
    path: &Path,
    select: fn(&mut Manifest) -> Option<&mut ManifestEntry>,
    edit: &dyn Fn(&mut ManifestEntry) -> io::Result<()>,
) -> Result<bool> {
    let folder = folder_of(path);
    let failed = |why| anyhow!("{}: {why}", folder.display());
    let mut has_changed = false;
    for name in manifests_in(folder).map_err(failed)? {
        let manifest = folder.join(name);
        let text = read_manifest(&manifest).map_err(failed)?;
        let mut listed = Manifest::parse(&text).unwrap_or_default();
        let Some(entry) = select(&mut listed).filter(|entry| path.ends_with(&entry.name)) else {
            continue;
        };

        let old = entry.clone();
        edit(entry).map_err(|error| io_error("read", path, &error))?;
        if *entry == old {
            continue;
        }

        // A new checksum must not make damaged bytes look intact.
        verify_backup_file(&SystemDisk::new(), path, &old)?;
        let replaced = replace_file(&manifest, |file| file.write_all(&listed.to_bytes()));
        replaced.map_err(|error| io_error("rewrite", &manifest, &error))?;
        has_changed = true;
    }
    Ok(has_changed)
}

/// The checksum of the first `len` bytes of a file.
fn checksum_of(path: &Path, len: u64) -> io::Result<u64> {
    let mut file = File::open(path)?.take(len);
    let mut checksum = FileChecksum::default();
    let mut piece = vec![0; PIECE_BYTES];
    while let got @ 1.. = file.read(&mut piece)? {
        checksum.add(&piece[..got]);
    }
    Ok(checksum.value())
}
