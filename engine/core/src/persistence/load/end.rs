//! The end of loading: the new dataset is served, or the process ends.

use super::author::Evidence;
use super::failures::expect_no_lost_writes;
use super::opaque::install_blocks;
use super::{LoadReason, Loaded, Loading, cancel_obsolete_save, flush_all, seconds};
use crate::dispatch::update_recording;
use crate::persistence::copies::begin_storing;
use crate::persistence::save_context;
use crate::persistence::state::AofMismatch;
use crate::replication::StreamPosition;
use crate::server_state::ServerState;
use crate::shutdown::Shutdown;
use dovetail_base::DbIndex;
use dovetail_base::ids::LOADER;
use dovetail_command::Propagation;
use dovetail_command::propagation::RemovalCommand;
use dovetail_config::Config;
use dovetail_dataset::keyspace::Db;
use dovetail_dataset::keyspace::{KeyName, LoadCounts};
use dovetail_seam::error::SeamError;
use dovetail_seam::log_event;
use dovetail_seam::persistence::FileRole;

/// Ends loading and puts the new dataset into service. Returns `None` if the process must end instead.
pub(super) fn finish_loading(server: &mut ServerState, mut loading: Loading) -> Option<Loaded> {
    if loading.reason == LoadReason::Start
        && let Err(why) = expect_no_lost_writes(server, &loading)
    {
        fail_loading(&mut server.shutdown, &why);
        return None;
    }

    end_loading(server, &loading);
    if loading.reason == LoadReason::Start {
        return continue_storing(server, loading);
    }

    if loading.reason == LoadReason::ResyncBeside {
        cancel_obsolete_save(server);
        server.keyspace.finish_async_load();
        install_blocks(server, &mut loading);
        if let Some(functions) = loading.functions {
            server.scripts.functions = functions;
        }
        end_loading_beside(server);
    }

    if loading.position.has_own_changes {
        loading.stream.note_own_changes();
    }
    Some(Loaded::Snapshot {
        db: DbIndex(loading.position.db.unwrap_or(0)),
        slot_states: loading.slot_states,
        marker: loading.marker,
        stream: Box::new(loading.stream),
        base: loading.base,
    })
}

/// After loading at startup, prepares the AOF so that new changes are appended after the loaded data.
fn continue_storing(server: &mut ServerState, loading: Loading) -> Option<Loaded> {
    if let Err(why) = keep_ignored_copy(server) {
        fail_loading(&mut server.shutdown, &why);
        return None;
    }

    let position_in_aof = position_in_aof(server, &loading);
    if let Err(error) = begin_storing(server, loading.end) {
        fail_loading(&mut server.shutdown, &error.to_string());
        return None;
    }
    server
        .persistence
        .check_locks(&mut *server.host, &server.config);
    adopt_copies(server);
    if let Some(note) = loading.stream.closing_note()
        && server.persistence.keeps_aof()
    {
        let end = server.propagation.end_offset();
        server.persistence.append(server.now, &note, end);
    }

    // A snapshot's replication id and offset are valid only if no AOF is loaded after it: the AOF's changes are not
    // counted in that offset.
    let is_snapshot_only =
        matches!(loading.parts.as_slice(), [part] if part.role == FileRole::Snapshot);
    let position_in_snapshot = if is_snapshot_only {
        loading.position.in_stream()
    } else {
        None
    };

    let position = position_in_snapshot.or(position_in_aof);
    let (stream, replication) = (loading.stream, &mut server.replication);
    match position {
        Some(position) => stream.restore_backlog(replication, position.id, position.offset),
        None => stream.restore_ancestors(replication, loading.position.ancestors),
    }

    // A file that was written after changes is empty because clients have deleted the keys. One of another server
    // can show that only by its replication offset.
    let is_emptied = loading.is_emptied || loading.position.offset.is_some_and(|offset| offset > 0);
    let is_blank = !is_emptied && loading.commands == 0 && server.keyspace.iter().all(Db::is_empty);
    server.persistence.load.has_loaded_history = !is_blank;

    // A replica's snapshots and base files name its stream, but the AOFs of other servers do not.
    let is_conclusive = is_snapshot_only || server.persistence.store.has_found_own_aof();
    let may_have_followed = !is_blank && (loading.position.id.is_some() || !is_conclusive);

    Some(Loaded::Stored {
        may_have_followed,
        position: position.map(Box::new),
        has_aof: !is_snapshot_only && !loading.parts.is_empty(),
        may_lack_writes: is_blank || loading.has_dropped_tail,
        expired: loading.expired_names,
        // After a failed command or a repair, the data may not be those that the marker describes.
        marker: if loading.failures.count() == 0 && !loading.has_losses {
            loading.marker
        } else {
            None
        },
    })
}

fn keep_ignored_copy(server: &mut ServerState) -> Result<(), String> {
    let mut ctx = server.ctx();
    let (persistence, mut context) = save_context(&mut ctx);
    persistence.keep_ignored(&mut context)
}

fn adopt_copies(server: &mut ServerState) {
    let mut ctx = server.ctx();
    let (persistence, context) = save_context(&mut ctx);
    persistence.adopt_copies(&context);
}

/// The replication position at which the loaded AOF ends. It comes from the annotations in the AOF, or from the file that
/// a clean shutdown has left. After a failed command, a repair or an edit, the data are not those of that position.
fn position_in_aof(server: &mut ServerState, loading: &Loading) -> Option<StreamPosition> {
    let mut at_shutdown = server
        .persistence
        .take_aof_position(&loading.parts, &server.config);
    let databases = server.config.limits.databases;
    let described = loading.stream.position();
    let described = described.filter(|position| position.db.0 < databases);
    // Only the annotations show where the last change is.
    if let Some((stored, described)) = at_shutdown.as_mut().zip(described)
        && (stored.id, stored.offset) == (described.id, described.offset)
    {
        stored.last_change = described.last_change;
    }

    let replication = &mut server.replication;
    if at_shutdown.is_none() && described.is_some() {
        replication.note_crash();
    }
    // A writable replica resumes after a clean shutdown, but only annotations show that it has no changes of its own.
    if described.is_none() && !loading.parts.is_empty() {
        replication.suspect_own_changes();
    }

    if loading.failures.count() > 0 || loading.has_losses || loading.stream.is_edited() {
        None
    } else if replication.is_linearizable() {
        // The replication log ends at a marker, like the AOF. Only heartbeats have followed it.
        described.or(at_shutdown)
    } else {
        at_shutdown.or(described)
    }
}

/// Drops what was loaded of the primary's snapshot, because the rest will not follow.
pub(super) fn abandon_resync(server: &mut ServerState, loading: &mut Loading) {
    if loading.reason == LoadReason::ResyncBeside {
        drop_second_dataset(server);
        return;
    }

    // The store must not keep the values of a seed whose keys were not loaded.
    if let Some(checkpoint) = loading.checkpoint.take() {
        checkpoint.end();
    }
    reset_after_loading(server, loading);
    flush_all(server);
    server.replication.set_lacks_data(true);
    server.update_restriction();

    // The files may have the last copy of the old data. As in Redis, the empty dataset is no reason to replace them.
    let persistence = &mut server.persistence;
    persistence.mark_saved(server.keyspace.change_count());
    if persistence.keeps_aof() {
        persistence.end_timeline(AofMismatch::FailedResync);
        server.replication.stop_describing();
    }
}

/// Drops a half-loaded snapshot of the primary. The old dataset stays.
pub(super) fn drop_second_dataset(server: &mut ServerState) {
    server.keyspace.abort_async_load();
    end_loading_beside(server);
}

fn end_loading_beside(server: &mut ServerState) {
    server.is_loading_beside = false;
    server.persistence.set_async_loading(false, &server.config);
}

/// Ends the process, because its dataset cannot be loaded.
pub(super) fn fail_loading(shutdown: &mut Shutdown, why: &str) {
    let message = format!("Fatal error loading the DB, exiting: {why}");
    shutdown.fail_with(SeamError::damaged(message));
}

/// Logs what was loaded, and returns to normal operation.
pub(super) fn end_loading(server: &mut ServerState, loading: &Loading) {
    debug_assert_eq!(
        loading.index,
        loading.parts.len(),
        "a part of the dataset was not loaded"
    );

    if let Some(line) = loading.failures.summary(loading.commands) {
        server.host.log(log_event::LOAD_COMMAND_FAILED, &line);
    }
    if loading.skipped > 0 {
        let line = format!("empty keys skipped: {}", loading.skipped);
        server.host.log(log_event::LOAD_PART_SKIPPED, &line);
    }

    if let Some(first) = loading.parts.first()
        && loading.reason != LoadReason::ResyncBeside
    {
        let from = match first.role {
            FileRole::Snapshot => "disk",
            FileRole::Base | FileRole::Increment => "append only file",
        };
        let secs = seconds(server, loading);
        let line = format!("DB loaded from {from}: {secs} seconds");
        server.host.log(log_event::LOADED, &line);
    }

    server.persistence.load.last_load = LoadCounts {
        loaded: loading.keys,
        expired: loading.expired,
        ..LoadCounts::default()
    };
    reset_after_loading(server, loading);
}

/// Undoes the settings for loading: keys expire again, their events are reported again, and clients are served.
fn reset_after_loading(server: &mut ServerState, loading: &Loading) {
    if loading.reason == LoadReason::ResyncBeside {
        return;
    }
    drop(server.clients.remove(LOADER));
    server.persistence.load.evidence = Evidence::default();
    server.keyspace.reset_lookup_counts();
    server.keyspace.set_notify(loading.notify);
    server.keyspace.suspend_expiry(false);
    server.persistence.set_loading(None, &server.config);
    if loading.reason == LoadReason::ResyncInPlace {
        update_recording(&mut server.ctx());
    }
}

/// Propagates a DEL for each expired key that loading has skipped. This could not be done earlier, because no changes
/// are propagated while loading.
pub(crate) fn record_expired(propagation: &mut Propagation, config: &Config, keys: &[KeyName]) {
    if propagation.is_recording() {
        let by = RemovalCommand::of(config.memory.lazyfree_lazy_expire);
        for (db, key) in keys {
            propagation.record_removal(*db, key, by);
        }
    }
}
