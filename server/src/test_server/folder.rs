//! The private folder of a test server.
//!
//! A killed server cannot remove its folder. Each server therefore locks its own, and removes those that nobody has locked.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

const PREFIX: &str = "dovetail-test-server-";
/// The number of random letters and digits behind the prefix.
const RANDOM_CHARS: usize = 12;
/// Without it, a word that somebody has chosen could pass for the random part.
const SUFFIX: &str = ".tmp";
/// A younger folder may belong to a server that is about to lock it.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);
/// How often the removal is tried. It fails if another thread creates a file at the same moment.
const REMOVAL_ATTEMPTS: usize = 10;

/// A temporary folder that only this user can enter. Dropping the value removes it.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    _lock: Option<File>,
}

impl Folder {
    pub(super) fn create() -> io::Result<Self> {
        let folder = tempfile::Builder::new()
            .prefix(PREFIX)
            .rand_bytes(RANDOM_CHARS)
            .suffix(SUFFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(fs::canonicalize(std::env::temp_dir())?)?;

        // `TempDir` would try the removal only once.
        let path = folder.keep();
        let lock = protect(&path);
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

/// Keeps other servers from removing a private folder while the result is open. `None` for other folders, and on a file system
/// without locks, where no server removes any.
pub(super) fn protect(folder: &Path) -> Option<File> {
    let lock = has_private_name(folder).then(|| File::open(folder))?.ok()?;
    lock.try_lock_shared().is_ok().then_some(lock)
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

/// Removes the folders that killed test servers of this user have left beside `own`, the folder of the caller.
pub(super) fn remove_abandoned(own: &Path) {
    let (Ok(about_own), Some(Ok(entries))) = (own.metadata(), own.parent().map(fs::read_dir))
    else {
        return;
    };
    for path in entries.flatten().map(|entry| entry.path()) {
        if has_private_name(&path)
            && is_old_folder_of(about_own.uid(), &path).unwrap_or(false)
            && let Ok(folder) = File::open(&path)
            && folder.try_lock().is_ok()
        {
            remove(&path);
        }
    }
}

/// Whether [`Folder::create`] could have chosen this name. A name that only begins with the prefix is somebody's own.
fn has_private_name(path: &Path) -> bool {
    let name = path.file_name().and_then(OsStr::to_str);
    let random = name.and_then(|name| name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX));
    random.is_some_and(|random| {
        random.len() == RANDOM_CHARS && random.bytes().all(|byte| byte.is_ascii_alphanumeric())
    })
}

/// Whether `path` is a folder of `user`, and not a link to one, that has not changed for a while.
fn is_old_folder_of(user: u32, path: &Path) -> io::Result<bool> {
    let about = path.symlink_metadata()?;
    let age = about.modified()?.elapsed().unwrap_or_default();
    Ok(about.is_dir() && about.uid() == user && age > ABANDONED_AFTER)
}
