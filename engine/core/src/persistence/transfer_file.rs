//! The temporary file between a snapshot and its receivers, so that writers wait only for the disk and never for the network.
//!
//! Shape: each receiver opens the file as soon as it exists, and reads it as it grows. Its name goes when the snapshot ends, so
//! the system frees it when the last receiver closes it. After a crash, the next start removes it like any unfinished snapshot.
//! Invariants: 1. it leaves room for the AOF and the next save ([`check_transfer_room`]). 2. the backend does not know of it, and its failure
//! is not that of a save.
//! Not here: reading it (`replication::primary::transfer`).

use super::state::{PersistenceState, SYNC_BYTES, folder};
use dovetail_base::Now;
use dovetail_config::Config;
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
    /// Names the file for a snapshot of about `snapshot_bytes`. Its writer creates it, because that can wait for the disk.
    ///
    /// # Errors
    /// Why the disk is not usable for it.
    pub(super) fn new(
        persistence: &PersistenceState,
        config: &Config,
        now: Now,
        snapshot_bytes: u64,
    ) -> Result<Self, String> {
        // This file, and that of the next save.
        check_transfer_room(persistence, config, 2 * snapshot_bytes)?;

        let snapshot = config.persistence.dbfilename.to_text();
        let (stem, pid) = (unfinished_stem(&snapshot), persistence.pid);
        // The time keeps receivers from opening the leftover of an earlier snapshot.
        let time = now.unix_us;
        let path =
            |stage: &str| folder(config).join(format!("temp-{stem}.{stage}-{time}.{pid}.rdb"));
        let save = Save {
            purpose: SaveKind::Snapshot,
            format: Format::Rdb,
            temporary: path("sync"),
            target: path("synced"),
            // Otherwise the system would write gigabytes at once, while the AOF waits for its sync.
            sync_bytes: Some(SYNC_BYTES),
        };

        let disk = SharedDisk::clone(&persistence.disk);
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
    let free_bytes = usable_bytes(persistence, config)?;
    let needed_bytes = snapshot_bytes + HEADROOM_BYTES;
    if free_bytes < needed_bytes {
        return Err(format!(
            "dir needs {} MB to leave room for the next save, and {} MB are free",
            needed_bytes >> 20,
            free_bytes >> 20
        ));
    }
    Ok(())
}

/// Whether an ordinary save of about `snapshot_bytes` is likely to succeed. It needs less room than a transfer file, but its
/// failure would stop all writes.
pub(crate) fn has_room_to_save(
    persistence: &PersistenceState,
    config: &Config,
    snapshot_bytes: u64,
) -> bool {
    let snapshots = &persistence.snapshots;
    let has_saved = snapshots.count > 0 && snapshots.failure.is_none();
    usable_bytes(persistence, config)
        .is_ok_and(|free_bytes| has_saved || free_bytes >= snapshot_bytes)
}

/// The free bytes in `dir`, or why none of them can be used.
fn usable_bytes(persistence: &PersistenceState, config: &Config) -> Result<u64, String> {
    let space = persistence.disk.borrow_mut().space(&folder(config));
    let space = space.map_err(|error| error.to_string())?;
    if space.is_in_memory {
        return Err("dir is on a file system in memory".to_owned());
    }
    if !space.is_writable {
        return Err("dir is not writable".to_owned());
    }
    Ok(space.free_bytes)
}
