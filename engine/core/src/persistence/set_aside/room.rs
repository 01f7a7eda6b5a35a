//! Removes copies that were set aside before a save, a sync or the AOF would fail for lack of disk space.
//!
//! Shape: each writer names the amounts that it needs, from the comfortable to the least. The first one that is within reach
//! counts, as for the history (decision 0069).
//! Invariant: a copy is removed only if that frees such an amount.

use super::shelf::{CopyName, Shelf};
use crate::memory::snapshot_bytes;
use crate::persistence::state::{PersistenceState, folder};
use crate::persistence::transfer_file::HEADROOM_BYTES;
use crate::server_state::ServerState;
use dovetail_config::Config;
use dovetail_seam::disk::DiskSpace;
use dovetail_seam::error::ErrorKind;
use dovetail_seam::host::Host;
use dovetail_seam::log_event;
use dovetail_seam::persistence::{AofFailure, SaveKind};

/// On a small disk, the headroom for the AOF is only the size of the disk divided by this.
const HEADROOM_SHARE: u64 = 10;
/// An estimate from the last save may be wrong by its size divided by this.
const ESTIMATE_MARGIN_SHARE: u64 = 5;
/// Beyond this growth of the memory, most of the data are new, and may compress worse.
const TRUSTED_GROWTH_PERCENT: u64 = 200;
/// The room that a sync of unknown length asks for each time the disk is full.
const SYNC_STEP_BYTES: u64 = 1 << 20;

/// Keeps room for the growth of the AOF. It runs `hz` times a second, and reads the disk only while there are copies.
pub(crate) fn keep_room_for_aof(server: &mut ServerState) {
    if server.persistence.set_aside.newest.is_none() {
        return;
    }
    server.persistence.set_aside.snapshot_bytes = snapshot_bytes(server);

    let (persistence, config) = (&mut server.persistence, &server.config);
    let Some(space) = persistence.space_beside_copies(config) else {
        return;
    };
    let unwritten_bytes = match &persistence.progress.failure {
        Some(AofFailure::Write(_)) => persistence.progress.buffered as u64,
        Some(AofFailure::Sync(_)) | None => 0,
    };
    let needs = [persistence.aof_headroom(space), unwritten_bytes];
    persistence.make_room("the AOF", space, &needs, config, &mut *server.host);
}

impl PersistenceState {
    /// Makes room for a snapshot or a base file that is about to be written.
    pub(in crate::persistence) fn make_room_for_save(
        &mut self,
        purpose: SaveKind,
        config: &Config,
        host: &mut dyn Host,
    ) {
        let Some(space) = self.space_beside_copies(config) else {
            return;
        };

        let last_bytes = match purpose {
            SaveKind::Snapshot => self.snapshot_part(config).map_or(0, |files| files[0].len),
            SaveKind::Base => self.progress.base_size,
        };
        let (likely_bytes, least_bytes) = self.estimate_save(purpose, last_bytes, config, host);
        let with_headroom = likely_bytes + self.aof_headroom(space);
        let mut needs = [with_headroom, likely_bytes, least_bytes];
        // After a failure, the free space is known to be too little, whatever the estimates say.
        let failure = self.history_mut(purpose).failure.as_ref();
        if failure.is_some_and(|error| error.kind() == ErrorKind::NoSpace) {
            needs = needs.map(|need| need.max(space.free_bytes + 1));
        }
        self.make_room("a save", space, &needs, config, host);
    }

    /// The bytes that the next file will probably not exceed, and those that it needs at least. The last one has `last_bytes`.
    fn estimate_save(
        &mut self,
        purpose: SaveKind,
        last_bytes: u64,
        config: &Config,
        host: &mut dyn Host,
    ) -> (u64, u64) {
        // The file probably grows in step with the memory, however well the data compress.
        let memory_then = self.history_mut(purpose).used_memory;
        let growth_percent = (host.used_memory() * 100).checked_div(memory_then);
        let scaled = last_bytes * growth_percent.unwrap_or(0) / 100;
        let margin = scaled / ESTIMATE_MARGIN_SHARE;
        if scaled > 0 && growth_percent <= Some(TRUSTED_GROWTH_PERCENT) {
            return (scaled + margin, scaled - margin);
        }

        let generous = self.set_aside.snapshot_bytes;
        let least = last_bytes.max(scaled - margin).min(generous);
        // Data that are compressed in memory can take more on disk. But the last file says nothing about those of a resync.
        if self.is_resync_unsaved(config) {
            return (generous, least);
        }
        (generous.max(last_bytes), least)
    }

    /// Makes room for the `missing_bytes` of the primary's snapshot, if their number is known. Returns whether a copy was removed.
    pub(crate) fn make_room_for_sync(
        &mut self,
        missing_bytes: Option<u64>,
        config: &Config,
        host: &mut dyn Host,
    ) -> bool {
        let Some(space) = self.space_beside_copies(config) else {
            return false;
        };
        let needs = [missing_bytes.unwrap_or(SYNC_STEP_BYTES)];
        self.make_room("a full resync", space, &needs, config, host)
    }

    /// The space in `dir`. `None` if there are no copies, or if the disk does not report it.
    fn space_beside_copies(&self, config: &Config) -> Option<DiskSpace> {
        self.set_aside.newest?;
        self.disk.borrow_mut().space(&folder(config)).ok()
    }

    fn aof_headroom(&self, space: DiskSpace) -> u64 {
        if self.keeps_aof() {
            HEADROOM_BYTES.min(space.total_bytes / HEADROOM_SHARE)
        } else {
            0
        }
    }

    /// Removes the copies that are in the way of `writer`. Returns whether one was removed.
    fn make_room(
        &mut self,
        writer: &str,
        space: DiskSpace,
        needs: &[u64],
        config: &Config,
        host: &mut dyn Host,
    ) -> bool {
        if needs.iter().all(|need| *need <= space.free_bytes) {
            return false;
        }

        let shelf = self.shelf(config);
        let mut has_removed = false;
        for name in copies_in_the_way(&sizes_of_copies(&shelf), space.free_bytes, needs) {
            let path = shelf.path_of(name);
            let path = path.display();
            let line = match shelf.remove_now(name) {
                Ok(()) => {
                    has_removed = true;
                    format!(
                        "Removed the data that were set aside in {path}, because {writer} needs their disk space"
                    )
                }
                Err(why) => format!("Can't remove {path} to make room for {writer}: {why}"),
            };
            host.log(log_event::DATA_SET_ASIDE, &line);
        }

        self.find_copies_set_aside(config);
        has_removed
    }
}

/// The copies that take space of their own, with those bytes. The one with the fewest keys is first.
fn sizes_of_copies(shelf: &Shelf) -> Vec<(CopyName, u64)> {
    let mut names = shelf.copies().unwrap_or_default();
    names.sort_by_key(|name| (name.keys, name.unix_ms));

    let with_size = |name| (name, shelf.own_bytes(name).unwrap_or(0));
    let sizes = names.into_iter().map(with_size);
    sizes.filter(|(_, bytes)| *bytes > 0).collect()
}

/// Chooses the `copies` to remove for the first of `needs` that is within reach: the first copy that suffices, or else all.
fn copies_in_the_way(copies: &[(CopyName, u64)], free_bytes: u64, needs: &[u64]) -> Vec<CopyName> {
    let removable_bytes: u64 = copies.iter().map(|(_, bytes)| bytes).sum();
    let mut shortfalls = needs.iter().map(|need| need.saturating_sub(free_bytes));
    let Some(shortfall @ 1..) = shortfalls.find(|shortfall| *shortfall <= removable_bytes) else {
        return Vec::new();
    };

    match copies.iter().find(|(_, bytes)| *bytes >= shortfall) {
        Some((name, _)) => vec![*name],
        None => copies.iter().map(|(name, _)| *name).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_copies_go_whose_removal_helps() {
        let [small, large] = [1, 2].map(|keys| CopyName { unix_ms: 0, keys });
        let removed = |needs: &[u64]| copies_in_the_way(&[(small, 10), (large, 30)], 5, needs);

        assert_eq!(removed(&[5]), []);
        assert_eq!(removed(&[15]), [small]);
        assert_eq!(removed(&[16]), [large]);
        assert_eq!(removed(&[45]), [small, large]);
        assert_eq!(removed(&[46]), []);
        assert_eq!(removed(&[46, 15]), [small]);
        assert_eq!(removed(&[46, 5]), []);
    }
}
