//! Claims the snapshot and the AOF with two locks each: one on their directory, and one on an empty file in it.
//!
//! The first works on a full or read-only disk, and the second reaches the other machines of a network file system. A claim ends
//! with its process: forked children close the descriptors, and no write that may outlive a killed server uses them.

use crate::lock;
use crate::sys::file::{self, Purpose};
use crate::sys::system_error;
use dovetail_seam::disk::Claim;
use dovetail_seam::poller::SystemError;
use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

const BUSY: SystemError = SystemError::new("lock", libc::EBUSY);

/// A claim with the descriptors that hold its locks.
#[derive(Debug)]
struct Held {
    claim: Claim,
    /// Comes first, so that its name is gone when the directory is free.
    _lock_file: Option<LockFile>,
    folder: File,
}

/// An empty file that this process has locked.
#[derive(Debug)]
struct LockFile {
    file: File,
    path: PathBuf,
    /// The process that has created the file, unless it was left by a killed server. A forked child must not remove it.
    creator: Option<u32>,
}

impl LockFile {
    /// `None` if the file cannot be opened, or the file system has no locks.
    fn lock(path: PathBuf) -> Result<Option<Self>, SystemError> {
        let created = file::open(&path, Purpose::CreateNew);
        let creator = created.is_ok().then(std::process::id);
        // NFS locks only a file that is open for writing, which that of another user cannot be.
        let opened = created
            .or_else(|_| file::open(&path, Purpose::Append))
            .or_else(|_| file::open(&path, Purpose::Read));
        let Ok(file) = opened else {
            return Ok(None);
        };

        match file.try_lock() {
            // Its last holder may have removed the file since it was opened.
            Ok(()) if !is_at(&file, &path) => Err(BUSY),
            Ok(()) => Ok(Some(Self {
                file,
                path,
                creator,
            })),
            Err(TryLockError::WouldBlock) => Err(BUSY),
            Err(TryLockError::Error(_)) => Ok(None),
        }
    }
}

impl Drop for LockFile {
    fn drop(&mut self) {
        if self.creator == Some(std::process::id()) && is_at(&self.file, &self.path) {
            // A file that stays does no harm.
            let _ignored = file::unlink(&self.path);
        }
    }
}

#[derive(Debug, Default)]
struct Claims {
    snapshot: Option<Held>,
    aof: Option<Held>,
}

/// The claims of a disk, which all its handles share.
#[derive(Clone, Debug, Default)]
pub(super) struct ClaimedFolder(Arc<Mutex<Claims>>);

impl ClaimedFolder {
    /// Locks the directory at `path`, and releases any other lock for the same purpose.
    pub(super) fn claim(&self, path: &Path, claim: Claim) -> Result<(), SystemError> {
        let folder = file::open(path, Purpose::Folder)?;
        let claims = &mut *lock(&self.0);
        let held = match claim {
            Claim::Snapshot(_) => &mut claims.snapshot,
            Claim::Shared | Claim::Exclusive | Claim::Aof(_) => &mut claims.aof,
        };
        if let Some(old) = held
            && identity(&old.folder) == identity(&folder)
        {
            if old.claim == claim {
                return Ok(());
            }
            // The old descriptor could conflict with the new one, unless both are for snapshots.
            if !matches!(claim, Claim::Snapshot(_)) {
                *held = None;
            }
        }

        let locked = match claim {
            Claim::Exclusive => folder.try_lock(),
            Claim::Shared | Claim::Aof(_) => folder.try_lock_shared(),
            // The store for cold values may have `dir` for itself.
            Claim::Snapshot(_) => Ok(()),
        };
        match locked {
            Err(TryLockError::WouldBlock) => return Err(BUSY),
            Err(TryLockError::Error(error)) if claim == Claim::Exclusive => {
                return Err(system_error("flock", &error));
            }
            // Where locks do not work, no server has an exclusive one.
            Ok(()) | Err(TryLockError::Error(_)) => {}
        }

        let lock_file = match claim {
            Claim::Aof(key) | Claim::Snapshot(key) => lock_key(path, &folder, key)?,
            Claim::Shared | Claim::Exclusive => None,
        };
        *held = Some(Held {
            claim,
            _lock_file: lock_file,
            folder,
        });
        Ok(())
    }
}

/// Takes both locks for `key`, of which one is enough if the other cannot be had. Returns the locked file.
fn lock_key(path: &Path, folder: &File, key: u32) -> Result<Option<LockFile>, SystemError> {
    let has_folder = !file::is_on_network(path) && lock_byte(folder, key)?;

    let name = path.join(format!(".dovetail-{key:08x}.lock"));
    if has_folder && file::is_linked(&name) {
        // This directory or another one is a copy made of hard links, and each needs a lock of its own.
        let _ignored = file::unlink(&name);
    }

    match LockFile::lock(name)? {
        None if !has_folder => Err(SystemError::unsupported(
            "the file system has no locks, or no lock file can be created",
        )),
        locked => Ok(locked),
    }
}

/// Locks the byte of `folder` whose offset is `key`. Returns false if the file system has no such locks.
fn lock_byte(folder: &File, key: u32) -> Result<bool, SystemError> {
    // A directory takes only shared locks, so each server takes one, and then looks for others. The first look keeps a waiting
    // server from getting in the way of a third one.
    let is_taken = || file::is_byte_locked(folder, key);
    let taken = match is_taken() {
        Ok(false) => file::share_byte(folder, key).and_then(|()| is_taken()),
        other => other,
    };
    match taken {
        Ok(false) => Ok(true),
        Ok(true) => Err(BUSY),
        Err(_) => Ok(false),
    }
}

fn identity(file: &File) -> Option<(u64, u64)> {
    let metadata = file.metadata().ok()?;
    Some((metadata.dev(), metadata.ino()))
}

fn is_at(file: &File, path: &Path) -> bool {
    let named = path.metadata().ok();
    named.map(|metadata| (metadata.dev(), metadata.ino())) == identity(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_aof_conflicts_until_its_claim_ends() {
        let folder = tempfile::tempdir().unwrap();
        let [first, second, third] = [(); 3].map(|()| ClaimedFolder::default());
        let claim = |disk: &ClaimedFolder, name| disk.claim(folder.path(), Claim::of_aof(name));

        assert_eq!(claim(&first, "a.aof"), Ok(()));
        assert_eq!(claim(&second, "a.aof"), Err(BUSY));
        assert_eq!(claim(&first, "a.aof"), Ok(()));
        assert_eq!(claim(&third, "b.aof"), Ok(()));

        assert_eq!(first.claim(folder.path(), Claim::Shared), Ok(()));
        assert_eq!(claim(&second, "a.aof"), Ok(()));
        assert_eq!(claim(&first, "b.aof"), Err(BUSY));
    }

    #[test]
    fn a_snapshot_stays_claimed_beside_an_aof_and_after_a_refused_claim() {
        let folder = tempfile::tempdir().unwrap();
        let [first, second] = [(); 2].map(|()| ClaimedFolder::default());
        let claim =
            |disk: &ClaimedFolder, name| disk.claim(folder.path(), Claim::of_snapshot(name));

        assert_eq!(claim(&first, "a.rdb"), Ok(()));
        assert_eq!(first.claim(folder.path(), Claim::of_aof("a.aof")), Ok(()));
        assert_eq!(claim(&second, "b.rdb"), Ok(()));
        assert_eq!(claim(&second, "a.rdb"), Err(BUSY));
        assert_eq!(claim(&first, "b.rdb"), Err(BUSY));

        drop((first, second));
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    }
}
