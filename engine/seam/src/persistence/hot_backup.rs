//! Hot backups: an optional ability of an AOF.

use crate::backup::{BackupRequest, BackupSizes, LastBackup};
use crate::error::SeamError;
use dovetail_base::Now;
use std::path::PathBuf;
use std::task::Poll;

/// Shares the files of a running AOF: with a backup (`HOTBACKUP`), or with a new replica.
///
/// A log offers it through [`AppendLog::backups`](super::AppendLog::backups). [`crate::backup`] says which files may be linked.
pub trait HotBackup {
    /// Begins a hot backup with all changes that were appended so far. The AOF may continue in a new file. One backup runs at a
    /// time. It can begin during a rewrite, but not while the new base file is being installed.
    ///
    /// # Errors
    /// When the files lack some changes.
    fn begin_backup(&mut self, now: Now, request: BackupRequest) -> Result<(), SeamError>;

    /// The result of the backup, once it is durable or has failed. It is returned once. The backend wakes the event loop for it.
    ///
    /// # Errors
    /// Why there is no complete backup. Also if none is running: the backend that this one has replaced has begun it.
    fn poll_backup(&mut self) -> Poll<Result<BackupSizes, SeamError>>;

    /// The latest complete hot backup, which an earlier process may have made. It must not wait for the disk.
    fn last_backup(&self) -> Option<LastBackup>;

    /// The path of the base file, as of the last finished save. If it is a checkpoint, the engine seeds new replicas with it.
    fn base_file(&self) -> Option<PathBuf>;
}
