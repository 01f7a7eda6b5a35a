//! The checksums in the manifest of a hot backup: verifies them, and keeps them valid when a file is truncated.

use super::folder::{folder_of, manifests_in, read_manifest};
use super::repair::io_error;
use super::report::{Damage, FileReport, Unreadable, Verdict};
use super::salvage::{imitate, sync_folder_of};
use anyhow::{Result, anyhow};
use dovetail_aof::{FileChecksum, Manifest, ManifestEntry};
use dovetail_backends::disk::SystemDisk;
use dovetail_backends::persistence::verify_backup_file;
use dovetail_seam::persistence::PersistError;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::Path;

const PIECE_BYTES: usize = 1 << 20;

/// Changes the verdict on `file` if it does not match the checksum in `entry`. A torn end is then damage too, because
/// no crash can have caused it.
pub(crate) fn verify(file: &mut FileReport, entry: &ManifestEntry) {
    let is_explained = matches!(file.verdict, Verdict::Damaged(_) | Verdict::Unreadable(_));
    if entry.checksum.is_none() || is_explained {
        return;
    }
    file.verdict = match verify_backup_file(&SystemDisk::new(), &file.path, entry) {
        Ok(()) => return,
        Err(PersistError::DamagedBackup(_)) => Verdict::Damaged(Damage::Checksum),
        Err(why) => Verdict::Unreadable(Unreadable::Other(why.to_string().into())),
    };
}

/// If the file at `path` is the last one of a hot backup, makes its checksum cover only `len` bytes. Call it before the
/// file is truncated: the last file may be longer than the manifest says, so a crash in between does no harm.
pub(crate) fn shorten_checksum(path: &Path, len: u64) -> Result<()> {
    let folder = folder_of(path);
    let failed = |why| anyhow!("{}: {why}", folder.display());
    for name in manifests_in(folder).map_err(failed)? {
        let manifest = folder.join(name);
        let text = read_manifest(&manifest).map_err(failed)?;
        let mut listed = Manifest::parse(&text).unwrap_or_default();
        let Some(last) = listed.incrs.last_mut() else {
            continue;
        };
        let is_affected = last.checksum.is_some() && last.bytes > Some(len);
        if !is_affected || !path.ends_with(&last.name) {
            continue;
        }

        // A new checksum must not make damaged bytes look intact.
        verify_backup_file(&SystemDisk::new(), path, last)?;
        let checksum = checksum_of(path, len).map_err(|error| io_error("read", path, &error))?;
        last.checksum = Some(checksum);
        last.bytes = Some(len);
        let replaced = replace(&manifest, &listed.to_bytes());
        replaced.map_err(|error| io_error("rewrite", &manifest, &error))?;
    }
    Ok(())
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

/// Replaces a file atomically. A clone of the backup that shares the old file keeps it.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_added_extension("repairing");
    let write = || {
        let mut file = File::create(&temporary)?;
        imitate(&file, &fs::metadata(path)?)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        sync_folder_of(path)
    };
    write().inspect_err(|_| drop(fs::remove_file(&temporary)))
}
