//! Loads the resume file instead of the stored files, and falls back to those if it cannot be loaded.
//!
//! Invariant: however loading ends, each value in the store gets a record or is removed.

use super::end::reset_after_loading;
use super::snapshot::SnapshotPart;
use super::source::FileSource;
use super::{LoadReason, Loading, OpenPart, flush_all, new_loading};
use crate::persistence::resume::HEAD_BYTES;
use crate::server_state::ServerState;
use dovetail_dataset::keyspace::cold::CheckpointLoad;
use dovetail_seam::host::Host;
use dovetail_seam::log_event;
use dovetail_seam::persistence::{AofEnd, StoredFile};

/// The state of a load from the resume file.
pub(super) struct Resume {
    /// The stored files that have the same data, and the end of their AOF.
    stored: Vec<StoredFile>,
    aof_end: AofEnd,
}

/// Begins the load at the start: of the resume file if it can be used, and else of the files `stored`.
pub(super) fn begin_first_load(server: &mut ServerState, stored: Vec<StoredFile>) -> Box<Loading> {
    let found = match server.persistence.resuming.found.take() {
        Some(Ok(found)) => found,
        Some(Err(why)) => {
            log_refusal(&mut *server.host, &why);
            return new_loading(server, stored, LoadReason::Start);
        }
        None => return new_loading(server, stored, LoadReason::Start),
    };

    // The file is valid for one start only, so it is removed as soon as it is open.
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
    });
    loading.checkpoint = CheckpointLoad::begin(&server.keyspace);
    match source {
        Ok(source) => {
            let part = SnapshotPart::of_checkpoint(source.starting_at(HEAD_BYTES), server);
            loading.reading = Some(OpenPart::Snapshot(part));
            loading
        }
        Err(why) => fall_back(server, &mut loading, &why),
    }
}

/// Ends a load that has succeeded. If the resume file was loaded, sets `loading` as if it had read the stored files.
pub(super) fn finish_resuming(loading: &mut Loading) {
    if let Some(resume) = loading.resume.take() {
        loading.end = resume.aof_end;
        loading.parts = resume.stored;
        loading.index = loading.parts.len();
    }
}

/// Discards what `failed` has loaded of the resume file, and begins to load the stored files.
pub(super) fn fall_back(server: &mut ServerState, failed: &mut Loading, why: &str) -> Box<Loading> {
    log_refusal(&mut *server.host, why);
    let stored = failed.resume.take().map(|resume| resume.stored);
    if let Some(checkpoint) = failed.checkpoint.take() {
        checkpoint.end();
    }
    flush_all(server);
    reset_after_loading(server, failed);
    new_loading(server, stored.unwrap_or_default(), LoadReason::Start)
}

fn log_refusal(host: &mut dyn Host, why: &str) {
    let line = format!("The resume file is not used, so all values are loaded again: {why}");
    host.log(log_event::LOAD_NOTE, &line);
}
