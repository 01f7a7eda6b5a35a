//! Loads the resume file instead of the stored files, and falls back to those if it cannot be loaded.
//!
//! Invariant: however loading ends, each value in the store gets a record or is removed.

use super::end::reset_after_loading;
use super::snapshot::SnapshotPart;
use super::source::FileSource;
use super::{LoadReason, LoadResult, Loading, OpenPart, flush_all, new_loading, rules};
use crate::server_state::ServerState;
use dovetail_base::DbIndex;
use dovetail_dataset::keyspace::cold::{HandleSet, Tiering};
use dovetail_dataset::keyspace::{Expired, LoadCounts};
use dovetail_dataset::rdb::{ReadOptions, VerifyChecksum};
use dovetail_seam::host::Host;
use dovetail_seam::log_event;
use dovetail_seam::persistence::{AofEnd, StoredFile};

/// The state of a load from the resume file.
pub(super) struct Resume {
    /// The stored files that have the same data, and the end of their AOF.
    stored: Vec<StoredFile>,
    aof_end: AofEnd,
    /// The values in the store that no loaded key has named yet.
    unclaimed: HandleSet,
}

impl Resume {
    /// Stores the cold keys of an auxiliary field in the database `db`.
    pub(super) fn load_cold_keys(
        &mut self,
        server: &mut ServerState,
        db: DbIndex,
        packed: &[u8],
        expired: Expired,
    ) -> LoadResult<LoadCounts> {
        let usage = server.keyspace.usage_of_cold();
        let mut tiering = Tiering::of(&mut server.keyspace).ok_or("tiering is off")?;
        tiering
            .load_cold_keys(db, packed, &mut self.unclaimed, (expired, usage))
            .map_err(|error| error.to_string())
    }

    /// Removes the values that no key has named from the store. Returns the stored files.
    fn end(self, server: &ServerState) -> Vec<StoredFile> {
        if let Some(tier) = server.keyspace.tier() {
            tier.release(&self.unclaimed);
        }
        self.stored
    }
}

/// Begins the load at the start: of the resume file if it can be used, and else of the files `stored`.
pub(super) fn begin_first_load(server: &mut ServerState, stored: Vec<StoredFile>) -> Box<Loading> {
    let found = server.persistence.resuming.found.take();
    let found = found.and_then(|found| {
        found
            .map_err(|why| log_refusal(&mut *server.host, &why))
            .ok()
    });
    let Some(found) = found else {
        return new_loading(server, stored, LoadReason::Start);
    };
    let file = found.file;
    let source = FileSource::open(server.persistence.disk(), &file.path);
    server
        .persistence
        .disk()
        .borrow_mut()
        .start_removal(&file.path);
    let line = format!("Resuming from {}: the cold values stay on disk", file.name);
    server.host.log(log_event::TIERED_NOTE, &line);
    let mut loading = new_loading(server, vec![file], LoadReason::Start);
    loading.resume = Some(Resume {
        stored,
        aof_end: found.aof_end,
        unclaimed: found.handles,
    });
    let options = ReadOptions {
        verify: VerifyChecksum::Yes,
        ..rules(server)
    };
    match source {
        Ok(source) => {
            let part = SnapshotPart::new(
                source.starting_at(found.snapshot_at),
                options,
                &server.keyspace,
            );
            loading.reading = Some(OpenPart::Snapshot(part));
            loading
        }
        Err(why) => fall_back(server, &mut loading, &why),
    }
}

/// Ends a load that has succeeded. If the resume file was loaded, sets `loading` as if it had read the stored files.
pub(super) fn finish_resuming(server: &ServerState, loading: &mut Loading) {
    if let Some(resume) = loading.resume.take() {
        loading.end = resume.aof_end;
        loading.parts = resume.end(server);
        loading.index = loading.parts.len();
    }
}

/// Discards what `failed` has loaded of the resume file, and begins to load the stored files.
pub(super) fn fall_back(server: &mut ServerState, failed: &mut Loading, why: &str) -> Box<Loading> {
    log_refusal(&mut *server.host, why);
    let stored = failed.resume.take().map(|resume| resume.end(server));
    flush_all(server);
    reset_after_loading(server, failed);
    new_loading(server, stored.unwrap_or_default(), LoadReason::Start)
}

fn log_refusal(host: &mut dyn Host, why: &str) {
    let line = format!("The resume file is not used, so all values are loaded again: {why}");
    host.log(log_event::LOAD_NOTE, &line);
}
