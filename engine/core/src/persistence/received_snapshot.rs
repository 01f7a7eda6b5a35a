//! The file into which a replica writes the snapshot of a full resync. It becomes the base of the replica's new AOF.

use super::state::{SYNC_BYTES, folder};
use crate::server_state::ServerState;
use dovetail_seam::disk::{Access, DiskResult, FileId, Open, Sync};
use dovetail_seam::error::ErrorKind;
use dovetail_seam::persistence::{SharedDisk, unfinished_stem};
use std::path::{Path, PathBuf};

/// A temporary file with the primary's snapshot. Dropping it removes the file, unless the AOF has taken it.
#[derive(Debug)]
pub(crate) struct ReceivedSnapshot {
    disk: SharedDisk,
    file: FileId,
    path: PathBuf,
    /// The bytes that the disk has not been asked to write yet. `None` if the file will not be synced.
    dirty_bytes: Option<u64>,
}

impl ReceivedSnapshot {
    /// Whether the snapshot of a full resync should become the base of the AOF. A member of a linearizable shard needs none,
    /// because it does not count as durable before its own rewrite.
    pub(super) fn is_wanted_as_base(server: &ServerState) -> bool {
        server.persistence.keeps_aof() && !server.replication.is_linearizable()
    }

    /// Creates an empty file.
    ///
    /// # Errors
    /// Those of the disk.
    pub(crate) fn create(server: &ServerState) -> DiskResult<Self> {
        let snapshot = server.config.persistence.dbfilename.to_text();
        let stem = unfinished_stem(&snapshot);
        let (secs, pid) = (server.now.unix_secs(), server.persistence.pid);
        let path = folder(&server.config).join(format!("temp-{stem}.{secs}.{pid}.rdb"));

        let disk = server.persistence.disk();
        let file = (disk.borrow_mut()).open_with(&path, Open::Create, Access::Private)?;
        Ok(Self {
            disk,
            file,
            path,
            dirty_bytes: Self::is_wanted_as_base(server).then_some(0),
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Appends `part`. If the disk is full, it goes on as long as `make_room` returns true.
    ///
    /// # Errors
    /// Those of the disk. The file is useless then.
    pub(crate) fn append(
        &mut self,
        part: &[u8],
        make_room: &mut dyn FnMut() -> bool,
    ) -> DiskResult<()> {
        let mut rest = part;
        while !rest.is_empty() {
            let written = self.disk.borrow_mut().write(self.file, rest);
            let taken = match written {
                Err(error) if error.kind() == ErrorKind::NoSpace && make_room() => continue,
                written => written?,
            };
            debug_assert!(taken > 0, "the disk takes nothing: this loop would not end");
            rest = &rest[taken..];
        }

        // The event loop waits for the sync, so little must be left for it.
        if let Some(dirty_bytes) = &mut self.dirty_bytes {
            *dirty_bytes += part.len() as u64;
            if *dirty_bytes >= SYNC_BYTES {
                *dirty_bytes = 0;
                self.disk.borrow_mut().write_back(self.file)?;
            }
        }
        Ok(())
    }

    /// Makes the file durable.
    pub(super) fn sync(&self) -> DiskResult<()> {
        self.disk.borrow_mut().sync(self.file, Sync::All)
    }
}

impl Drop for ReceivedSnapshot {
    fn drop(&mut self) {
        let mut disk = self.disk.borrow_mut();
        disk.close(self.file);
        disk.start_removal(&self.path);
    }
}
