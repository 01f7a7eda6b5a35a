//! Builds the directory of a hot backup from a list of files. It waits for the disk, so it runs in a background job.
//!
//! Invariant: the manifest gets its name last, when everything else is durable. A directory that has a manifest is therefore
//! a complete backup, even after a power failure.

use super::files::Files;
use dovetail_seam::backup::{BackupFile, BackupPart, BackupRequest, BackupSizes, Contents};
use dovetail_seam::disk::DiskError;
use dovetail_seam::error::{ErrorKind, SeamError};
use std::path::{Path, PathBuf};

/// The AOF's share of a backup.
#[derive(Debug)]
pub(super) struct AofFiles {
    /// The base file and the incremental files.
    pub(super) data: BackupPart,
    /// The file that lists them, in the same directory.
    pub(super) manifest: BackupFile,
}

/// Makes the backup. After a failure it removes its files and directories, so that the name can be used again.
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

        self.make_folder(&request.parent)?;
        self.folders.push(self.root.clone());
        self.make_folder(&self.root)?;
        for part in parts() {
            let folder = self.root.join(&part.name);
            self.folders.push(folder.clone());
            self.make_folder(&folder)?;
            for file in &part.files {
                self.add(folder.join(&file.name), &file.contents)?;
            }
            self.files.sync_folder(&folder)?;
        }

        let folder = self.root.join(&aof.data.name);
        let temporary = folder.join(format!("temp-{}", aof.manifest.name));
        let manifest = folder.join(&aof.manifest.name);
        self.add(temporary.clone(), &aof.manifest.contents)?;
        self.files.rename(&temporary, &manifest)?;
        self.created.push(manifest);
        Ok(self.files.sync_folder(&folder)?)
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

    /// Creates a directory and its missing ancestors, and makes their names durable.
    fn make_folder(&self, path: &Path) -> Result<(), DiskError> {
        let made = self.files.disk().make_folder(path);
        match (made, path.parent()) {
            (Err(error), Some(parent)) if error.cause.errno == libc::ENOENT => {
                self.make_folder(parent)?;
                self.files.disk().make_folder(path)?;
            }
            (made, _) => made?,
        }
        self.files.sync_folder(path.parent().unwrap_or(path))
    }

    /// Creates the file at `path`. Its bytes are durable afterwards, but its name is not.
    fn add(&mut self, path: PathBuf, contents: &Contents) -> Result<(), SeamError> {
        self.created.push(path.clone());
        self.sizes.files += 1;

        match contents {
            Contents::Immutable(source) => {
                let linked = self.files.disk().link(source, &path);
                linked.map_err(|error| self.explain_failed_link(error))?;
                self.sizes.linked_bytes += self.files.len_of(&path)?.unwrap_or(0);
            }
            Contents::Prefix { path: source, len } => {
                if self.files.copy_start(source, &path, *len)? < *len {
                    let why = format!("{} has fewer than {len} bytes", source.display());
                    return Err(SeamError::damaged(why));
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

    fn explain_failed_link(&self, error: DiskError) -> SeamError {
        if error.cause.errno != libc::EXDEV {
            return error.into();
        }
        let why = format!(
            "{} and {} are on different file systems, which a hard link cannot span. Put dir, tiered-dir and \
             hotbackup-dir on one mount, or use BGSAVE",
            error.path.display(),
            self.root.display()
        );
        SeamError::new(ErrorKind::Unsupported, why).with_source(error)
    }
}
