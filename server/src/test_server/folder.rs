//! The private folder of a test server.
//!
//! A killed server cannot remove its folder. Each server therefore locks its own, and removes those that nobody has locked.

use dovetail_backends::sys::entropy;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

const PREFIX: &str = "dovetail-test-server-";
/// A younger folder may belong to a server that is about to lock it.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);
/// How often the removal is tried. It fails if another thread creates a file at the same moment.
const REMOVAL_ATTEMPTS: usize = 10;

/// A temporary folder that only this user can enter. Dropping the value removes it.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    _lock: File,
}

impl Folder {
    pub(super) fn create() -> anyhow::Result<Self> {
        let name = format!("{PREFIX}{:016x}", entropy::seed()?);
        let path = fs::canonicalize(std::env::temp_dir())?.join(name);
        DirBuilder::new().mode(0o700).create(&path)?;

        let lock = File::open(&path)?;
        // On a file system without locks, no other server can get the lock either.
        let _ignored = lock.try_lock();
        Ok(Self { path, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        remove(&self.path);
    }
}

/// Removes a folder with all its files, if that is possible.
pub(super) fn remove(folder: &Path) {
    for _ in 0..REMOVAL_ATTEMPTS {
        if fs::remove_dir_all(folder).is_ok() {
            return;
        }
    }
}

/// Removes everything in a folder.
pub(crate) fn empty(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Removes the folders of test servers that were killed.
pub(super) fn remove_abandoned() {
    let Ok(entries) = fs::read_dir(std::env::temp_dir()) else {
        return;
    };
    for entry in entries.flatten() {
        let is_ours = entry.file_name().to_string_lossy().starts_with(PREFIX);
        if is_ours && is_abandoned(&entry).unwrap_or(false) {
            remove(&entry.path());
        }
    }
}

fn is_abandoned(entry: &fs::DirEntry) -> io::Result<bool> {
    let about = entry.metadata()?;
    let age = about.modified()?.elapsed().unwrap_or_default();
    Ok(about.is_dir() && age > ABANDONED_AFTER && File::open(entry.path())?.try_lock().is_ok())
}
