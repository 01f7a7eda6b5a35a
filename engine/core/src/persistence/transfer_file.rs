//! The temporary file between a snapshot and its receivers, so that writers wait only for the disk and never for the network.
//!
//! Shape: a snapshot in slices creates it only when its receivers fall behind, so it has the bytes that they have not taken. A child
//! process writes all of the snapshot to it. Each receiver opens the file as soon as it exists, and reads it as it grows. Its name goes
//! when the snapshot ends, so the system frees it when the last receiver closes it. After a crash, the next start removes it like
//! any unfinished snapshot.
//! Invariants: 1. it leaves room for the AOF and for saves ([`Attempt::reserve`]). 2. the backend does not know of it, and its failure
//! is not that of a save.
//! Not here: reading it (`replication::primary::transfer`).

use super::save::SaveContext;
use super::state::{PersistenceState, SYNC_BYTES, folder};
use dovetail_base::{Micros, Now};
use dovetail_config::Config;
use dovetail_seam::disk::DiskSpace;
use dovetail_seam::persistence::{Format, Save, SaveKind, SharedDisk, unfinished_stem};
use dovetail_seam::save_file::BackgroundSave;

/// The room for what the AOF and other files gain between two checks of the free space.
pub(super) const HEADROOM_BYTES: u64 = 128 << 20;
/// A large file that was removed or replaced is freed in the background, within about this time.
pub(crate) const REMOVAL_TIME: Micros = Micros::from_secs(5);
/// If the last write to a cancelled file takes this long, the disk counts as stalled.
const LAST_WRITE_MAX: Micros = Micros::from_millis(500);

/// A transfer file that is being written. Dropping it removes its name.
#[derive(Debug)]
pub(super) struct TransferFile {
    disk: SharedDisk,
    save: Save,
}

/// How the last diskless snapshot has failed to reach its receivers, which decides the way of the next one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Attempt {
    /// Nothing has failed. A transfer file must leave room for the next save.
    #[default]
    First,
    /// The last one may have failed because of its file, so this one has none.
    WithoutFile,
    /// The last one was streamed, and has held up writers. This one has a file if that fits at all, and else a child process.
    WithSmallReserve,
    /// That file has failed too, which leaves the child process.
    Forked,
}

impl Attempt {
    /// The attempt that follows when this one has failed, perhaps because of its file.
    pub(crate) const fn after_failure(self) -> Self {
        match self {
            Self::First | Self::WithoutFile => Self::WithoutFile,
            Self::WithSmallReserve | Self::Forked => Self::Forked,
        }
    }

    pub(crate) const fn follows_held_writes(self) -> bool {
        matches!(self, Self::WithSmallReserve | Self::Forked)
    }

    /// The bytes that a transfer file must leave free, if it keeps `save_bytes` for a save.
    pub(crate) fn reserve(self, persistence: &PersistenceState, save_bytes: u64) -> u64 {
        if self == Self::WithSmallReserve && !persistence.keeps_aof() {
            return save_bytes;
        }
        save_bytes + HEADROOM_BYTES
    }
}

/// Names the file of a snapshot for replicas. Its writer creates it when it is needed, because that can wait for the disk.
pub(super) fn transfer_save(persistence: &PersistenceState, config: &Config, now: Now) -> Save {
    let snapshot = config.persistence.dbfilename.to_text();
    let (stem, pid) = (unfinished_stem(&snapshot), persistence.pid);
    // The time keeps receivers from opening the leftover of an earlier snapshot.
    let time = now.unix_us;
    let path = |stage: &str| folder(config).join(format!("temp-{stem}.{stage}-{time}.{pid}.rdb"));
    Save {
        purpose: SaveKind::Snapshot,
        format: Format::Rdb,
        temporary: path("sync"),
        target: path("synced"),
        // Otherwise the system would write gigabytes at once, while the AOF waits for its sync.
        sync_bytes: Some(SYNC_BYTES),
        is_private: true,
    }
}

/// Checks that a snapshot of about `snapshot_bytes` may have a transfer file.
///
/// # Errors
/// Why the disk is not usable for it.
pub(super) fn check_room_for_transfer(
    persistence: &PersistenceState,
    context: &SaveContext<'_>,
    attempt: Attempt,
    snapshot_bytes: u64,
) -> Result<(), String> {
    let save_bytes = match attempt {
        Attempt::First => snapshot_bytes,
        Attempt::WithSmallReserve => 0,
        Attempt::WithoutFile | Attempt::Forked => {
            return Err("the last one has just failed".to_owned());
        }
    };
    if persistence
        .cancelled_files
        .has_stalled(context.now.monotonic)
    {
        return Err("the disk has not finished a write to the last one".to_owned());
    }
    let needed_bytes = snapshot_bytes + attempt.reserve(persistence, save_bytes);
    check_transfer_room(persistence, context.config, needed_bytes)
}

impl TransferFile {
    pub(super) fn new(persistence: &PersistenceState, save: Save) -> Self {
        let disk = SharedDisk::clone(&persistence.disk);
        Self { disk, save }
    }

    pub(super) const fn save(&self) -> &Save {
        &self.save
    }
}

impl Drop for TransferFile {
    fn drop(&mut self) {
        let mut disk = self.disk.borrow_mut();
        disk.start_removal(&self.save.temporary);
        disk.start_removal(&self.save.target);
    }
}

/// The transfer files of cancelled snapshots whose last write has not returned. A server that needs no disk otherwise must not wait
/// for one that stalls.
#[derive(Debug, Default)]
pub(super) struct CancelledFiles(Vec<CancelledFile>);

#[derive(Debug)]
struct CancelledFile {
    writer: Box<dyn BackgroundSave>,
    _file: TransferFile,
    since: Micros,
}

impl CancelledFiles {
    pub(super) fn add(&mut self, writer: Box<dyn BackgroundSave>, file: TransferFile, now: Micros) {
        self.0.push(CancelledFile {
            writer,
            _file: file,
            since: now,
        });
        self.remove_written();
    }

    pub(super) fn remove_written(&mut self) {
        self.0
            .retain_mut(|file| file.writer.is_ready() == Ok(false));
    }

    /// Waits for the disk, and removes all files.
    pub(super) fn remove_all(&mut self) {
        for mut file in self.0.drain(..) {
            file.writer.cancel();
        }
    }

    /// The bytes of the data that are being written.
    pub(super) fn memory(&self) -> usize {
        self.0.iter().map(|file| file.writer.memory()).sum()
    }

    fn has_stalled(&self, now: Micros) -> bool {
        self.0
            .iter()
            .any(|file| now.minus(file.since) >= LAST_WRITE_MAX)
    }
}

/// Checks that `dir` is on a real disk with `needed_bytes` free.
///
/// # Errors
/// Why no transfer file may be on this disk.
pub(crate) fn check_transfer_room(
    persistence: &PersistenceState,
    config: &Config,
    needed_bytes: u64,
) -> Result<(), String> {
    let space = writable_space(persistence, config)?;
    if space.is_in_memory {
        return Err("dir is on a file system in memory".to_owned());
    }
    if space.free_bytes < needed_bytes {
        return Err(format!(
            "dir needs {} MB to leave room for the next save, and {} MB are free",
            needed_bytes >> 20,
            space.free_bytes >> 20
        ));
    }
    Ok(())
}

/// The space in `dir`, or why none of it can be used.
fn writable_space(persistence: &PersistenceState, config: &Config) -> Result<DiskSpace, String> {
    let space = persistence.disk.borrow_mut().space(&folder(config));
    let space = space.map_err(|error| error.to_string())?;
    if !space.is_writable {
        return Err("dir is not writable".to_owned());
    }
    Ok(space)
}
