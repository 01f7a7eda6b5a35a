//! AOF rewrite: the jobs that change the directory of an open AOF. They wait for the disk, and change no state of the
//! AOF.
//!
//! A rewrite has two jobs. [`Rotation`] lets the AOF continue in a new incremental file, so that the new base and that
//! incremental file do not overlap. When the base is written, [`Folder::install_base`] lists it instead of the older
//! files.

use super::super::files::Files;
use super::super::folder::{Committed, Folder, InstalledBase};
use super::writer::Increment;
use dovetail_seam::backup::BackupSizes;
use dovetail_seam::disk::{DiskResult, FileId, Sync};
use dovetail_seam::error::SeamError;
use dovetail_seam::persistence::PersistResult;

/// The result of a job on the directory.
#[derive(Debug)]
pub(super) enum FolderChange {
    Rotated {
        /// The result of syncing the old incremental file. `None` if it was not synced.
        synced: Option<DiskResult<()>>,
        /// The new incremental file. After an error, the AOF continues in the old one.
        next: DiskResult<NextIncrement>,
    },
    Installed(PersistResult<InstalledBase>),
    RemovedFiles,
    BackedUp(Result<BackupSizes, SeamError>),
}

/// The job that closes the current incremental AOF file and creates the next one.
#[derive(Debug)]
pub(super) struct Rotation {
    /// The disk handle through which the incremental files are open.
    pub(super) files: Files,
    /// The current incremental file. `len` is its length.
    pub(super) file: FileId,
    pub(super) len: u64,
    /// Set if the manifest lists the current file and none of its syncs has failed. Only then is it synced.
    pub(super) is_intact: bool,
}

/// The new incremental file in which the AOF continues.
#[derive(Debug)]
pub(super) struct NextIncrement {
    pub(super) increment: Increment,
    /// The result of writing the manifest that lists the file. `None` if the file is temporary.
    pub(super) manifest: Option<Committed>,
}

impl Rotation {
    /// Syncs the current incremental file, and opens the next one. If that fails, the current file stays open.
    pub(super) fn run(self, folder: &mut Folder) -> FolderChange {
        // Sync first: only the last file of an AOF may have a torn tail.
        let synced = if self.is_intact {
            Some(self.files.sync(self.file, Sync::All))
        } else {
            None
        };
        let next = match synced {
            Some(Ok(())) => self.list_next(folder),
            // The old file may have lost its end. Leave the new file unlisted: no restart may load past a gap.
            Some(Err(_)) | None => {
                create_temporary_increment(&self.files, folder).map(|increment| NextIncrement {
                    increment,
                    manifest: None,
                })
            }
        };

        if next.is_ok() {
            self.files.close(self.file);
        }
        FolderChange::Rotated { synced, next }
    }

    /// Creates the next incremental file, and lists it in the manifest.
    fn list_next(&self, folder: &mut Folder) -> DiskResult<NextIncrement> {
        let entry = folder.next_incr()?;
        let path = folder.at(&entry.name);
        let file = folder.create_increment(&self.files, folder.manifest(), &path)?;

        let mut manifest = folder.manifest().clone();
        if let Some(last) = manifest.incrs.last_mut() {
            // With the length in the manifest, the next start notices if a power loss has shortened this file.
            last.bytes = Some(self.len);
        }
        manifest.incrs.push(entry);

        let committed = folder.sync_names().and_then(|()| folder.commit(manifest));
        let committed = committed.inspect_err(|_| {
            self.files.close(file);
            self.files.discard(&path);
        })?;
        Ok(NextIncrement {
            increment: Increment::empty(file, path),
            manifest: Some(committed),
        })
    }
}

/// Creates an incremental file that no manifest lists until the next base file is installed. It replaces an earlier
/// temporary file, whose changes will be in that base file.
pub(super) fn create_temporary_increment(files: &Files, folder: &Folder) -> DiskResult<Increment> {
    let path = folder.temporary_increment();
    files.discard(&path);
    let file = folder.create_increment(files, folder.manifest(), &path)?;
    Ok(Increment::empty(file, path))
}
