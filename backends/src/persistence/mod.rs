//! The persistence modes: snapshots only, or snapshots and an append-only log (AOF).
//!
//! | mode | writes | base file of the AOF |
//! | --- | --- | --- |
//! | `rdb` | snapshots | |
//! | `aof` | snapshots on request, and the AOF | commands |
//! | `hybrid` | the same | an RDB snapshot |
//! | `checkpoint` | the same | a checkpoint: the cold values stay in their store |
//!
//! Shape: all file access goes through handles of the engine's [`Disk`](dovetail_seam::disk::Disk), which
//! tests replace. Names and contents of the files: `aof`, `docs/internals/formats/aof.md`.

mod aof;
mod background_save;
mod backup;
mod files;
mod folder;
mod history;
mod jobs;
mod rdb;
mod retention;

pub use aof::expect_trimmable;
pub use background_save::JobSave;

use dovetail_aof::ManifestEntry;
use dovetail_seam::disk::Disk;
use dovetail_seam::persistence::{
    Format, PersistResult, PersistenceEntry, Settings, SharedDisk, StoredFile,
};
use files::Files;
use folder::Folder;
use std::path::Path;

/// All persistence modes.
pub static PERSISTENCE_MODES: &[PersistenceEntry] = &[
    PersistenceEntry::new("rdb", |disk, settings| {
        let files = Files::new(disk.borrow().new_handle());
        Box::new(rdb::Rdb::new(files, settings))
    }),
    PersistenceEntry::new("aof", |disk, settings| {
        open_aof(&disk, settings, Format::Commands)
    }),
    PersistenceEntry::new("hybrid", |disk, settings| {
        open_aof(&disk, settings, Format::Rdb)
    }),
    PersistenceEntry::new("checkpoint", |disk, settings| {
        open_aof(&disk, settings, Format::Checkpoint)
    })
    .with_checkpoints(),
];

/// The files that a starting server loads for the `manifest` at this path. Nothing on the disk is changed.
///
/// # Errors
/// When the server refuses the manifest, or a file is missing, too short, or a damaged part of a hot backup.
pub fn files_in_manifest(
    disk: &SharedDisk,
    settings: &Settings,
    manifest: &Path,
) -> PersistResult<Vec<StoredFile>> {
    let files = Files::new(disk.borrow().new_handle());
    let folder = Folder::of_manifest(files, settings, manifest)?;
    let stored = folder.stored_files()?;
    folder.verify_checksums()?;
    Ok(stored)
}

/// Compares the file at `path` with the checksum that a hot backup has in its `entry`, as a starting server does.
///
/// # Errors
/// When they differ, or the file cannot be read.
pub fn verify_backup_file(
    disk: &dyn Disk,
    path: &Path,
    entry: &ManifestEntry,
) -> PersistResult<()> {
    backup::verify(&Files::new(disk.new_handle()), path, entry)
}

/// Opens an AOF mode. Its base files have `base_format` until the settings change.
fn open_aof(
    disk: &SharedDisk,
    settings: &Settings,
    base_format: Format,
) -> Box<dyn dovetail_seam::persistence::Persistence> {
    let settings = Settings {
        base_format,
        ..settings.clone()
    };
    let files = Files::new(disk.borrow().new_handle());
    Box::new(aof::Log::new(files, settings))
}
