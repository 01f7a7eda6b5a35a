//! Hot backups of an open AOF.
//!
//! Shape: a backup links the files that are complete, and copies the current incremental file. If that file is long, the AOF
//! first continues in a new one. The work is a job on the directory. Those run one at a time, so no file is removed meanwhile.
//! Invariant: no base file is installed between the beginning of a backup and the end of its job. The files of the cold store
//! in the request therefore belong to the base file that the job finds.

use super::super::super::backup::{AofFiles, build};
use super::super::super::files::Files;
use super::super::rewrite::FolderChange;
use super::{HeldChanges, Listing, OpenAof, Rewrite, to_result};
use dovetail_aof::Manifest;
use dovetail_base::Now;
use dovetail_seam::backup::{
    BackupFile, BackupPart, BackupRequest, BackupSizes, Contents, LastBackup,
};
use dovetail_seam::error::SeamError;
use dovetail_seam::persistence::HotBackup;
use std::path::PathBuf;
use std::task::Poll;

/// An incremental file up to this length is copied. That is quicker than switching files, and keeps the manifest short.
const COPIED_BYTES_MAX: u64 = 256 << 10;

/// The stage of a backup.
#[derive(Debug, Default)]
pub(super) enum Backup {
    #[default]
    None,
    /// The backup waits until the changes before the offset `end` are written.
    Waiting {
        request: BackupRequest,
        end: u64,
        unix_secs: u64,
    },
    /// The job runs, with this handle to the disk.
    Linking(Files),
    /// The backup has ended with this result, which the engine has not collected yet.
    Ended(Result<BackupSizes, SeamError>),
}

impl HotBackup for OpenAof {
    fn begin_backup(&mut self, now: Now, request: BackupRequest) -> Result<(), SeamError> {
        self.expect_complete()?;
        let may_rotate = match self.rewrite {
            Rewrite::None => true,
            // A rewrite keeps only the last incremental file.
            Rewrite::Writing => false,
            Rewrite::Written(_) | Rewrite::Installing | Rewrite::Ended(_) => {
                return Err(SeamError::invalid("a new base file is being installed"));
            }
        };

        if may_rotate && self.writer.increment().len > COPIED_BYTES_MAX {
            self.rotations.push_back(HeldChanges::default());
        }
        self.backup = Backup::Waiting {
            request,
            end: self.appended,
            unix_secs: now.unix_secs(),
        };
        self.work(now);
        Ok(())
    }

    fn poll_backup(&mut self) -> Poll<Result<BackupSizes, SeamError>> {
        self.work(self.now);
        match std::mem::take(&mut self.backup) {
            Backup::Ended(result) => Poll::Ready(result),
            Backup::None => Poll::Ready(Err(SeamError::invalid(
                "the AOF was closed during the backup. Remove the backup's directory and try again",
            ))),
            stage => {
                self.backup = stage;
                Poll::Pending
            }
        }
    }

    fn last_backup(&self) -> Option<LastBackup> {
        self.folder.last_backup()
    }

    fn base_file(&self) -> Option<PathBuf> {
        self.folder.base_file()
    }
}

impl OpenAof {
    /// Gives up an unfinished backup. Its job ends soon, so the event loop can wait for it.
    pub(super) fn cancel_backup(&mut self) {
        match std::mem::take(&mut self.backup) {
            Backup::Linking(files) => files.cancel(),
            ended @ Backup::Ended(_) => self.backup = ended,
            Backup::None | Backup::Waiting { .. } => {}
        }
    }

    /// Whether the running job on the directory is that of a backup that has not been cancelled.
    pub(super) const fn is_linking(&self) -> bool {
        matches!(self.backup, Backup::Linking(_))
    }

    /// Starts the job of the waiting backup if its changes are written, or fails the backup. No rotation may be pending. Returns
    /// whether the backup has stopped waiting.
    pub(super) fn start_linking(&mut self) -> bool {
        let Backup::Waiting {
            request,
            end,
            unix_secs,
        } = &self.backup
        else {
            return false;
        };
        if let Err(error) = self.expect_complete() {
            self.backup = Backup::Ended(Err(error));
            return true;
        }
        if self.writer.written() < *end {
            return false;
        }

        let (request, unix_secs) = (request.clone(), *unix_secs);
        let aof = self.files_so_far();
        // The job has its own handle, so that its syncs never hold up a write to the AOF.
        let files = Files::new(self.folder_jobs.new_handle());
        self.backup = Backup::Linking(files.clone());
        self.change_folder(move |folder| {
            let built = build(&files, &request, &aof);
            if let Ok(sizes) = &built
                && request.is_recorded
            {
                let bytes = sizes.linked_bytes + sizes.copied_bytes;
                folder.record_backup(LastBackup { unix_secs, bytes });
            }
            FolderChange::BackedUp(built)
        });
        true
    }

    /// Fails unless the files in the manifest have all changes, or are about to get them.
    fn expect_complete(&self) -> Result<(), SeamError> {
        to_result(self.syncs.failure().or(self.writer.failure()))?;
        if self.listing == Listing::Listed {
            return Ok(());
        }
        Err(SeamError::invalid(
            "the AOF has no base file yet. Try again when its rewrite has finished",
        ))
    }

    /// The AOF as far as it is written.
    fn files_so_far(&self) -> AofFiles {
        let listed = self.folder.manifest();
        let manifest = Manifest {
            base: listed.base.clone(),
            incrs: listed.incrs.clone(),
            is_own: listed.is_own,
            ..Manifest::default()
        };

        let link = |name: &str| BackupFile {
            name: name.to_owned(),
            contents: Contents::Immutable(self.folder.at(name)),
        };
        let mut files: Vec<_> = manifest.loaded().map(|entry| link(&entry.name)).collect();
        // Both the running server and a restored one append to the last file.
        if let Some(current) = files.last_mut() {
            current.contents = Contents::Prefix {
                path: self.folder.at(&current.name),
                len: self.writer.increment().len,
            };
        }

        AofFiles {
            data: BackupPart {
                name: self.settings.aof_folder.clone(),
                files,
            },
            manifest,
            prefix: self.settings.log.clone(),
        }
    }
}
