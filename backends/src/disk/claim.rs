//! Claims the directory of the AOF with flock(2).
//!
//! The lock is on the directory, so it needs no file of its own. It also ends with its process: forked children close the
//! descriptor, and no write that may outlive a killed server uses it.

use crate::lock;
use crate::sys::file::{self, Purpose};
use crate::sys::system_error;
use dovetail_seam::disk::Claim;
use dovetail_seam::poller::SystemError;
use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, Mutex};

/// The locked directory, which all handles of a disk share.
#[derive(Clone, Debug, Default)]
pub(super) struct ClaimedFolder(Arc<Mutex<Option<File>>>);

impl ClaimedFolder {
    /// Locks the directory at `path`, and releases any other one.
    pub(super) fn claim(&self, path: &Path, claim: Claim) -> Result<(), SystemError> {
        let folder = file::open(path, Purpose::Folder)?;
        let mut claimed = lock(&self.0);
        // A second descriptor of the same directory would conflict with the first.
        let folder = claimed
            .take_if(|old| identity(old) == identity(&folder))
            .unwrap_or(folder);

        let locked = match claim {
            Claim::Shared => folder.try_lock_shared(),
            Claim::Exclusive => folder.try_lock(),
        };
        match locked {
            Err(TryLockError::WouldBlock) => return Err(SystemError::new("flock", libc::EBUSY)),
            Err(TryLockError::Error(error)) if claim == Claim::Exclusive => {
                return Err(system_error("flock", &error));
            }
            // Where locks do not work, no server has an exclusive one.
            Ok(()) | Err(TryLockError::Error(_)) => {}
        }
        *claimed = Some(folder);
        Ok(())
    }
}

fn identity(folder: &File) -> Option<(u64, u64)> {
    let metadata = folder.metadata().ok()?;
    Some((metadata.dev(), metadata.ino()))
}
