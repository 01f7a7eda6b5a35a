//! Builds the directory of a hot backup from a list of files, and verifies its checksums.
//!
//! Cost: a build waits for the disk, so it runs in a background job. It reads the AOF files that have no checksum of their
//! own, and the files that it cannot link.
//!
//! Invariants (decision 0027):
//! - A backup links only files that no server writes to again, and copies the others.
//! - The manifest gets its name last, when everything else is durable. A directory that has a manifest is therefore a
//!   complete backup, even after a power failure.
//! - The manifest has a checksum of itself and of each AOF file.

use super::files::Files;
use dovetail_aof::names::{self, BaseFormat};
use dovetail_aof::{Manifest, ManifestEntry};
use dovetail_seam::backup::{BackupPart, BackupRequest, BackupSizes, Contents};
use dovetail_seam::disk::{Access, DiskError};
use dovetail_seam::error::SeamError;
use dovetail_seam::persistence::{PersistError, PersistResult};
use std::path::{Path, PathBuf};

/// The AOF's share of a backup.
#[derive(Debug)]
pub(super) struct AofFiles {
    /// The base file and the incremental files.
    pub(super) data: BackupPart,
    /// The list of those files, without checksums so far.
    pub(super) manifest: Manifest,
    /// The beginning of their names (`appendfilename`).
    pub(super) prefix: String,
}

/// Fails if the file at `path` does not match the checksum in its `entry`. Later bytes are not compared, because Redis
/// appends to a restored backup without changing the manifest.
pub(super) fn verify(files: &Files, path: &Path, entry: &ManifestEntry) -> PersistResult<()> {
    let len = entry.bytes.unwrap_or(0);
    let is_intact = match (entry.checksum, entry.trailer) {
        (Some(expected), _) => files.checksum(path, 0..len)? == Some(expected),
        // Only the trailer is read here, because the server and the checker verify the rest when they load the file.
        (None, Some(expected)) => trailer(files, path, len)? == Some(expected),
        (None, None) => true,
    };
    if is_intact {
        return Ok(());
    }
    Err(PersistError::DamagedBackup(path.to_path_buf()))
}

/// The checksum at the end of a snapshot or checkpoint of `len` bytes. `None` if the file is shorter, or was written with
/// `rdbchecksum no` and ends with zeros.
fn trailer(files: &Files, path: &Path, len: u64) -> Result<Option<u64>, DiskError> {
    let mut end = [0; size_of::<u64>()];
    let read = files.read_at(path, len.saturating_sub(end.len() as u64), &mut end)?;
    let trailer = u64::from_le_bytes(end);
    Ok((read == end.len() && trailer != 0).then_some(trailer))
}

/// Makes the backup. After a failure it removes its files and directories, so that the name can be used again.
/// The files stay if it was [cancelled](Files::cancel).
pub(super) fn build(
    files: &Files,
    request: &BackupRequest,
    aof: &AofFiles,
) -> Result<BackupSizes, SeamError> {
    let mut builder = Builder {
        files,
        root: request.parent.join(&request.name),
        created: Vec::new(),
        folders: Vec::new(),
        sizes: BackupSizes::default(),
    };
    let built = builder.fill(request, aof);

    if built.is_err() {
        // The manifest goes first, so that the rest never passes for a complete backup.
        for path in builder.created.iter().rev() {
            files.discard(path);
        }
        for folder in builder.folders.iter().rev() {
            // This fails if somebody else has put something there, and then the directory must stay.
            let _ignored = files.disk().remove_folder(folder);
        }
    }
    built.map(|()| builder.sizes)
}

/// A backup that is being built.
struct Builder<'f> {
    files: &'f Files,
    root: PathBuf,
    created: Vec<PathBuf>,
    /// The root and the subdirectories that it has tried to create.
    folders: Vec<PathBuf>,
    sizes: BackupSizes,
}

impl Builder<'_> {
    fn fill(&mut self, request: &BackupRequest, aof: &AofFiles) -> Result<(), SeamError> {
        // The AOF comes first, because a server refuses to start from AOF files that have no manifest.
        let parts = || [&aof.data].into_iter().chain(&request.cold);
        self.expect_empty(&self.root)?;
        for part in parts() {
            self.expect_empty(&self.root.join(&part.name))?;
        }

        self.files.make_folders(&request.parent, Access::Umask)?;
        self.folders.push(self.root.clone());
        self.files.make_folders(&self.root, Access::Umask)?;
        for part in parts() {
            let folder = self.root.join(&part.name);
            self.folders.push(folder.clone());
            let access = source_folder(part).map_or(Access::Umask, Access::Like);
            self.files.make_folders(&folder, access)?;
            for file in &part.files {
                self.add(folder.join(&file.name), &file.contents)?;
            }
            self.files.sync_folder(&folder)?;
        }

        let folder = self.root.join(&aof.data.name);
        let mut listed = aof.manifest.clone();
        for entry in listed.base.iter_mut().chain(&mut listed.incrs) {
            self.add_checksum(&folder.join(&entry.name), entry, &aof.prefix)?;
        }

        let temporary = folder.join(names::manifest_temporary(&aof.prefix));
        let manifest = folder.join(names::manifest(&aof.prefix));
        self.add(temporary.clone(), &Contents::Bytes(listed.to_bytes()))?;
        self.files.rename(&temporary, &manifest)?;
        self.created.push(manifest);
        Ok(self.files.sync_folder(&folder)?)
    }

    /// Gives `entry` the length of the file at `path`, and its checksum. A snapshot that ends with one is not read.
    fn add_checksum(
        &self,
        path: &Path,
        entry: &mut ManifestEntry,
        prefix: &str,
    ) -> Result<(), SeamError> {
        // A file that has become shorter than the manifest says must not pass for complete.
        let len = entry.bytes.max(self.files.len_of(path)?).unwrap_or(0);
        entry.bytes = Some(len);

        let is_snapshot = [BaseFormat::Rdb, BaseFormat::Checkpoint]
            .into_iter()
            .any(|format| entry.name == names::base(prefix, entry.seq, format));
        if is_snapshot {
            entry.trailer = trailer(self.files, path, len)?;
        }
        if entry.trailer.is_none() {
            let checksum = self.files.checksum(path, 0..len)?;
            entry.checksum = Some(checksum.ok_or_else(|| too_short(path, len))?);
        }
        Ok(())
    }

    /// Fails if `folder` has files. Writing to one of them could change the live file that it is linked to.
    fn expect_empty(&self, folder: &Path) -> Result<(), SeamError> {
        if self.files.names(folder)?.is_empty() {
            return Ok(());
        }
        let root = self.root.display();
        Err(SeamError::invalid(format!(
            "{root} already exists. Choose another name, or remove that directory"
        )))
    }

    /// Creates the file at `path`. Its bytes are durable afterwards, but its name is not.
    fn add(&mut self, path: PathBuf, contents: &Contents) -> Result<(), SeamError> {
        self.files.expect_not_cancelled(&path)?;
        self.created.push(path.clone());
        self.sizes.files += 1;

        match contents {
            Contents::Immutable(source) => self.link_or_copy(source, &path)?,
            Contents::Prefix { path: source, len } => {
                if self.files.copy_start(source, &path, *len)? < *len {
                    return Err(too_short(source, *len));
                }
                self.sizes.copied_bytes += len;
            }
            Contents::Bytes(bytes) => {
                self.files.make(&path, bytes)?;
                self.sizes.copied_bytes += bytes.len() as u64;
            }
        }
        Ok(())
    }

    fn link_or_copy(&mut self, source: &Path, path: &Path) -> Result<(), DiskError> {
        if self.files.try_link(source, path)? {
            self.sizes.linked_bytes += self.files.len(path)?;
        } else {
            self.sizes.copied_bytes += self.files.copy(source, path)?;
        }
        Ok(())
    }
}

/// The directory from which the files of `part` come. `None` if it has only new files.
fn source_folder(part: &BackupPart) -> Option<&Path> {
    part.files.iter().find_map(|file| match &file.contents {
        Contents::Immutable(path) | Contents::Prefix { path, .. } => path.parent(),
        Contents::Bytes(_) => None,
    })
}

fn too_short(path: &Path, len: u64) -> SeamError {
    SeamError::damaged(format!("{} has fewer than {len} bytes", path.display()))
}
