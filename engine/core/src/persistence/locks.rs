//! Keeps two servers from writing the same snapshot or AOF, and warns if nothing can keep a second server out.
//!
//! A server locks the snapshot when it gets save points, or else before its first save, and keeps that lock. The backend
//! claims the AOF too, before it changes a file, because its directory may not exist yet.

use super::save::SaveContext;
use super::state::{PersistenceState, aof_folder, folder};
use crate::StartError;
use dovetail_config::{Changes, Config, SetError};
use dovetail_dataset::value::restore::Limits;
use dovetail_seam::disk::{Claim, DiskResult};
use dovetail_seam::error::ErrorKind;
use dovetail_seam::host::Host;
use dovetail_seam::log_event;
use dovetail_seam::persistence::{PersistError, PersistResult, Save, SaveKind};
use std::path::PathBuf;

const RETRY_AFTER_MS: u32 = 20;
/// Clients wait for the lock too, for about as long as a restart takes. Then they learn the reason instead of timing out.
const SILENT_WAIT_MS: u32 = 5000;
const STILL_WAITING: &[u8] =
    b"-ERR This server has not started, because another one uses its files. Its log says which\r\n";

/// What a lock protects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lock {
    Snapshot,
    Aof,
}

impl Lock {
    fn describe(self, config: &Config) -> String {
        match self {
            Self::Snapshot => format!("the snapshot {}", snapshot_path(config).display()),
            Self::Aof => format!("the AOF in {}", aof_folder(config).display()),
        }
    }
}

fn snapshot_path(config: &Config) -> PathBuf {
    folder(config).join(config.persistence.dbfilename.to_text())
}

impl PersistenceState {
    fn lock(&self, lock: Lock, config: &Config) -> DiskResult<()> {
        let names = &config.persistence;
        let (path, claim) = match lock {
            Lock::Snapshot => (
                folder(config),
                Claim::of_snapshot(&names.dbfilename.to_text()),
            ),
            Lock::Aof => (
                aof_folder(config),
                Claim::of_aof(&names.appendfilename.to_text()),
            ),
        };
        self.disk().borrow_mut().claim_folder(&path, claim)
    }

    /// Takes the lock, unless another server has it. Where locks do not work, no server has it.
    fn try_lock(&self, lock: Lock, config: &Config) -> bool {
        let locked = self.lock(lock, config);
        !locked.is_err_and(|error| error.kind() == ErrorKind::Locked)
    }

    /// At the start, waits until no other server has the files that this one is going to write, and chooses the directory of
    /// its AOF. A server keeps its locks while it saves for its shutdown, and while the kernel frees its memory.
    ///
    /// # Errors
    /// If the time is over, a signal asks this server to stop, or the owner of the AOF is in doubt.
    pub(crate) fn await_files(
        &mut self,
        host: &mut dyn Host,
        limits: Limits,
        config: &mut Config,
    ) -> Result<(), StartError> {
        if self.locks_snapshot_early(config) && !self.await_lock(Lock::Snapshot, host, config) {
            return Err(StartError::SnapshotInUse(snapshot_path(config)));
        }
        self.choose_aof_folder(host, limits, config)
            .map_err(StartError::Persistence)?;
        if self.keeps_aof() && !self.await_lock(Lock::Aof, host, config) {
            return Err(StartError::AofInUse(aof_folder(config)));
        }
        Ok(())
    }

    /// Whether the server saves by itself. Any number of servers can load a snapshot that none of them can replace.
    fn locks_snapshot_early(&self, config: &Config) -> bool {
        !self.save_points(config).is_empty() && self.is_folder_writable(config)
    }

    /// Whether the server may create files in `dir`, as far as the disk can tell.
    pub(super) fn is_folder_writable(&self, config: &Config) -> bool {
        let space = self.disk.borrow_mut().space(&folder(config));
        space.ok().is_none_or(|space| space.is_writable)
    }

    /// Returns whether this server has got the lock in time.
    fn await_lock(&self, lock: Lock, host: &mut dyn Host, config: &Config) -> bool {
        if self.try_lock(lock, config) {
            return true;
        }

        let wait_ms = config.test_aids.aof_lock_wait_ms;
        let line = format!(
            "Another server has locked {}. To run both, give this one its own directory with --dir. Waiting up to {} seconds \
             for it to end",
            lock.describe(config),
            wait_ms.div_ceil(1000)
        );
        host.log(log_event::AOF_LOCK, &line);

        for waited_ms in (0..wait_ms).step_by(RETRY_AFTER_MS as usize) {
            host.sleep(u64::from(RETRY_AFTER_MS) * 1000);
            if !host.take_signals().is_empty() {
                return false;
            }
            if self.try_lock(lock, config) {
                return true;
            }
            if waited_ms >= SILENT_WAIT_MS {
                host.turn_away_clients(STILL_WAITING);
            }
        }
        false
    }

    /// Warns if the server is going to write files where locks do not work.
    pub(super) fn check_locks(&self, host: &mut dyn Host, config: &Config) {
        let (lock, name) = if self.keeps_aof() {
            (Lock::Aof, "AOF")
        } else if self.locks_snapshot_early(config) {
            (Lock::Snapshot, "snapshot")
        } else {
            return;
        };

        if let Err(error) = self.lock(lock, config)
            && error.kind() == ErrorKind::Unsupported
        {
            let line = format!(
                "The {name} cannot be locked: {error}. Make sure that no other server uses it, or both will lose writes"
            );
            host.log(log_event::AOF_LOCK, &line);
        }
    }

    /// Asks the backend for the file of a save that begins now.
    ///
    /// # Errors
    /// Those of the backend, or if another server has the snapshot.
    pub(super) fn begin_file(
        &mut self,
        purpose: SaveKind,
        context: &SaveContext<'_>,
    ) -> PersistResult<Save> {
        if purpose == SaveKind::Snapshot {
            if !self.try_lock(Lock::Snapshot, context.config) {
                self.copies.disown_snapshot();
                return Err(PersistError::SnapshotInUse(snapshot_path(context.config)));
            }
            self.prepare_record(context.config);
        }
        self.store.begin_save(context.now, purpose)
    }

    /// For CONFIG SET: moves the lock to the snapshot that `config` names.
    ///
    /// # Errors
    /// If the AOF would stay behind in the old `dir`, or automatic saves would replace the snapshot of another server.
    pub(super) fn follow_file_names(
        &mut self,
        changes: &Changes,
        config: &Config,
    ) -> Result<(), SetError> {
        let before = changes.before();
        if self.keeps_aof() && config.process.dir != before.process.dir {
            let why = format!(
                "the AOF would stay in {}, where a restart would not find it. To move it, run CONFIG SET appendonly no, \
                 change dir, and run CONFIG SET appendonly yes",
                aof_folder(before).display()
            );
            return Err(SetError::refused("dir", why));
        }

        let mut names = ["dir", "dbfilename", "save"].into_iter();
        let Some(name) = names.find(|name| changes.is_given(name)) else {
            return Ok(());
        };
        if self.locks_snapshot_early(config) && !self.try_lock(Lock::Snapshot, config) {
            let in_use = PersistError::SnapshotInUse(snapshot_path(config));
            return Err(SetError::refused(name, in_use.to_string()));
        }
        self.record_dbfilename(config);
        Ok(())
    }

    /// Whether another server is writing the AOF, which this one has turned off.
    pub(super) fn is_aof_in_use(&self, config: &Config) -> bool {
        let is_free = self.try_lock(Lock::Aof, config);
        self.release_aof_lock(config);
        !is_free
    }

    /// Lets another server have the AOF, which has been turned off.
    pub(super) fn release_aof_lock(&self, config: &Config) {
        let disk = self.disk();
        // If the directory is gone, so is the AOF.
        drop(
            disk.borrow_mut()
                .claim_folder(&aof_folder(config), Claim::Shared),
        );
    }
}
