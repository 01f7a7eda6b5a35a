//! Claims the directory of the AOF with locks on the directory itself.
//!
//! So a claim needs no file of its own, works on a full or read-only disk, and does not extend to a copy of hard links. It also ends
//! with its process: forked children close the descriptor, and no write that may outlive a killed server uses it.

use crate::lock;
use crate::sys::file::{self, Purpose};
use crate::sys::system_error;
use dovetail_seam::disk::Claim;
use dovetail_seam::poller::SystemError;
use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, Mutex};

const BUSY: SystemError = SystemError::new("lock", libc::EBUSY);

/// The locked directory with its claim, which all handles of a disk share.
#[derive(Clone, Debug, Default)]
pub(super) struct ClaimedFolder(Arc<Mutex<Option<(File, Claim)>>>);

impl ClaimedFolder {
    /// Locks the directory at `path`, and releases any other lock.
    pub(super) fn claim(&self, path: &Path, claim: Claim) -> Result<(), SystemError> {
        let folder = file::open(path, Purpose::Folder)?;
        let mut claimed = lock(&self.0);
        if let Some((old, old_claim)) = &*claimed
            && identity(old) == identity(&folder)
        {
            if *old_claim == claim {
                return Ok(());
            }
            // The old descriptor could conflict with the new one.
            *claimed = None;
        }

        let locked = match claim {
            Claim::Exclusive => folder.try_lock(),
            Claim::Shared | Claim::Aof(_) => folder.try_lock_shared(),
        };
        match locked {
            Err(TryLockError::WouldBlock) => return Err(BUSY),
            Err(TryLockError::Error(error)) if claim == Claim::Exclusive => {
                return Err(system_error("flock", &error));
            }
            // Where locks do not work, no server has an exclusive one.
            Ok(()) | Err(TryLockError::Error(_)) => {}
        }
        if let Claim::Aof(key) = claim {
            lock_key(path, &folder, key)?;
        }
        *claimed = Some((folder, claim));
        Ok(())
    }
}

/// Locks the byte of `folder` whose offset is `key`.
fn lock_key(path: &Path, folder: &File, key: u32) -> Result<(), SystemError> {
    if file::is_on_network(path) {
        return Err(SystemError::unsupported(
            "on a network file system, other machines would not see the lock",
        ));
    }

    // A directory takes only shared locks, so each server takes one, and then looks for others. The first look keeps a waiting
    // server from getting in the way of a third one.
    let is_taken = || file::is_byte_locked(folder, key);
    let taken = match is_taken() {
        Ok(false) => file::share_byte(folder, key).and_then(|()| is_taken()),
        other => other,
    };
    match taken {
        Ok(false) => Ok(()),
        Ok(true) => Err(BUSY),
        Err(_) => Err(SystemError::unsupported("the file system has no locks")),
    }
}

fn identity(folder: &File) -> Option<(u64, u64)> {
    let metadata = folder.metadata().ok()?;
    Some((metadata.dev(), metadata.ino()))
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
}
