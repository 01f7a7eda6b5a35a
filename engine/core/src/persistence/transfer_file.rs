//! The temporary file between a snapshot and its receivers, so that writers wait only for the disk and never for the network.
//!
//! Shape: each receiver opens the file as soon as it exists, and reads it as it grows. Its name goes when the snapshot ends, so
//! the system frees it when the last receiver closes it. After a crash, the next start removes it like any unfinished snapshot.
//! Invariants: 1. it leaves room for the AOF and the next save ([`check_transfer_room`]). 2. the backend does not know of it, and its failure
//! is not that of a save.
//! Not here: reading it (`replication::primary::transfer`).

use super::state::{PersistenceState, SYNC_BYTES, folder};
use dovetail_config::Config;
use dovetail_seam::disk::Open;
use dovetail_seam::persistence::{Format, Save, SaveKind, SharedDisk, unfinished_stem};

/// The room for what the AOF and other files gain between two checks of the free space.
const HEADROOM_BYTES: u64 = 128 << 20;

/// A transfer file that is being written. Dropping it removes its name.
#[derive(Debug)]
pub(super) struct TransferFile {
    disk: SharedDisk,
    save: Save,
}

impl TransferFile {
    /// Creates an empty file for a snapshot of about `snapshot_bytes`.
    ///
    /// # Errors
    /// Why the disk is not usable for it.
    pub(super) fn create(
        persistence: &PersistenceState,
        config: &Config,
        snapshot_bytes: u64,
    ) -> Result<Self, String> {
        // This file, and that of the next save.
        check_transfer_room(persistence, config, 2 * snapshot_bytes)?;

        let snapshot = config.persistence.dbfilename.to_text();
        let (stem, pid) = (unfinished_stem(&snapshot), persistence.pid);
        let path = |stage: &str| folder(config).join(format!("temp-{stem}.{stage}.{pid}.rdb"));
        let save = Save {
            purpose: SaveKind::Snapshot,
            format: Format::Rdb,
            temporary: path("sync"),
            target: path("synced"),
            // Otherwise the system would write gigabytes at once, while the AOF waits for its sync.
            sync_bytes: Some(SYNC_BYTES),
        };

        let disk = SharedDisk::clone(&persistence.disk);
        let created = disk.borrow_mut().open(&save.temporary, Open::Create);
        let file = created.map_err(|error| error.to_string())?;
        disk.borrow_mut().close(file);
        Ok(Self { disk, save })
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

/// Checks that the disk has room for `snapshot_bytes` more, and for the growth of the AOF.
///
/// # Errors
/// Why no transfer file may be on this disk.
pub(crate) fn check_transfer_room(
    persistence: &PersistenceState,
    config: &Config,
    snapshot_bytes: u64,
) -> Result<(), String> {
    let space = persistence.disk.borrow_mut().space(&folder(config));
    let space = space.map_err(|error| error.to_string())?;
    if space.is_in_memory {
        return Err("dir is on a file system in memory".to_owned());
    }

    let needed_bytes = snapshot_bytes + HEADROOM_BYTES;
    if space.free_bytes < needed_bytes {
        return Err(format!(
            "dir needs {} MB to leave room for the next save, and {} MB are free",
            needed_bytes >> 20,
            space.free_bytes >> 20
        ));
    }
    Ok(())
}
