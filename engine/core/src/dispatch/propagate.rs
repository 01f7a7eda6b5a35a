//! Propagates the changes of a command to the AOF and the replicas.

use super::request_slots;
use crate::ctx::{Caller as _, ServerCtx};
use crate::persistence::PersistenceState;
use crate::replication::Replication;
use crate::server_state::ServerState;
use dovetail_base::{DbIndex, Now};
use dovetail_command::keys::keys_of;
use dovetail_command::spec::Flags;
use dovetail_command::{CommandId, KeyFlags, Propagation};
use dovetail_dataset::keyspace::ElementUse;
use dovetail_quorum::Rule;
use dovetail_resp::Args;
use dovetail_seam::replication::ChangeTargets;

/// Begins to propagate the changes of a command. Returns the number of changes before it, or `None` if
/// neither the AOF nor a replica wants changes.
#[inline]
pub(super) fn begin_record(ctx: &mut ServerCtx<'_>) -> Option<u64> {
    ctx.propagation.is_recording().then(|| {
        ctx.propagation.begin_unit();
        ctx.propagation.begin_command();
        ctx.keyspace.change_count()
    })
}

/// Propagates a command if it has changed something. `changes_before` is the keyspace's count of
/// changes before the command, and `db` the database that was selected then.
#[inline(never)]
pub(crate) fn end_record(
    ctx: &mut ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
    changes_before: u64,
    db: DbIndex,
) {
    let commands = ctx.commands;
    let row = commands.row(command);
    let writes = row.flags.intersects(Flags::WRITE);
    debug_assert!(
        !row.flags.intersects(Flags::READONLY)
            || ctx.propagation.is_forced()
            || ctx.keyspace.change_count() == changes_before,
        "{} has changed data, but neither the log nor a replica will know",
        row.full_name
    );

    let has_changed = writes && ctx.keyspace.change_count() != changes_before;
    let is_needed = has_changed || ctx.propagation.is_forced();
    // A replica or an older server would not understand a renamed or newer command as it was sent.
    if is_needed && (row.is_renamed || row.is_newer) && ctx.propagation.is_as_sent() {
        choose_record(ctx, command, args);
    }
    if has_changed && ctx.server.stats.slot_usages().is_some() {
        count_replicated_bytes(ctx, command, args);
    }
    if is_needed && is_only_for_replicas(ctx) && ctx.propagation.is_large_and_alone(args) {
        // Only the AOF needs the changes of an iteration in one piece. The backlog can copy a large value from the request.
        let replication = &mut *ctx.server.replication;
        ctx.propagation
            .flush_command(db, args, &mut |part| replication.send_changes(part));
    } else {
        ctx.propagation.end_command(db, args, is_needed);
    }

    if is_needed {
        let end = ctx.propagation.end_offset();
        ctx.session().note_write(end);
        if let Some(unsynced) = ctx.propagation.unsynced_mut()
            && Rule::ReadsWaitForTheirKeys.holds()
        {
            unsynced.note_command(row, args);
        }
    }

    // A unit is a group of records that is replayed atomically, inside MULTI and EXEC. A read
    // without keys, such as SCAN, can only have removed expired keys, and these removals need no
    // MULTI.
    if !writes && row.spec.keys.is_empty() {
        ctx.propagation.end_unit_of_removals();
    } else {
        ctx.propagation.end_unit();
    }
}

/// Whether changes go to the backlog, and to no AOF.
#[inline]
fn is_only_for_replicas(ctx: &ServerCtx<'_>) -> bool {
    let persistence = &*ctx.server.persistence;
    ctx.server.replication.streams() && !persistence.keeps_aof() && !persistence.is_loading()
}

/// Adds what the replicas get of a write to the output of its slot in CLUSTER SLOT-STATS.
#[cold]
fn count_replicated_bytes(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>) {
    if let Some(slot) = request_slots(ctx, command, args).first {
        let replicas = ctx.server.replication.replicas().servers().count();
        let bytes = replicas * ctx.propagation.command_bytes(args);
        ctx.server.stats.count_slot_output(slot, bytes);
    }
}

/// Chooses how to propagate a command that replicas or readers of the AOF may not know. For a command newer than Redis
/// 7.0, it propagates the values of its keys, unless the handler has propagated older commands in its place.
#[cold]
fn choose_record(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>) {
    let row = ctx.commands.row(command);
    if !row.is_newer {
        return ctx.propagation.rename_command(row.spec.name, args);
    }
    let keys = keys_of(row.spec, args).unwrap_or_default();
    for key_arg in keys
        .iter()
        .filter(|key_arg| !key_arg.flags.intersects(KeyFlags::RO))
    {
        let key = ctx.keyspace.key(args.get(key_arg.index));
        let entry = ctx.keyspace.peek_db(ctx.db).peek(&key);
        // A value that the command has changed is hot.
        if !entry.is_some_and(|entry| entry.is_cold()) {
            ctx.propagation.replace_with_value(key.bytes, entry);
        }
    }
}

/// Removes expired elements from the keys of a command that writes.
#[cold]
pub(super) fn expire_elements_before(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>) {
    // In this mode no reply may depend on an expiry that the replicas do not learn of, so remove
    // expired keys and elements for reads too.
    if ctx.keyspace.expires_by_removal() {
        crate::expire::expire_keys_of(ctx, command, args);
        return;
    }

    let row = ctx.commands.row(command);
    if !row.flags.intersects(Flags::WRITE) {
        return;
    }
    let Ok(keys) = keys_of(row.spec, args) else {
        return;
    };

    for key_arg in keys {
        // A write command may copy any element of a key that it only reads, so remove all expired elements of that
        // key.
        let used = if key_arg.flags.intersects(KeyFlags::RO) {
            ElementUse::Any
        } else {
            ElementUse::Named
        };
        let key = ctx.keyspace.key(args.get(key_arg.index));
        let named_elements = &mut args.iter_from(1);
        ctx.keyspace
            .expire_elements_before(ctx.db, &key, used, named_elements);
    }
}

/// Appends the changes propagated so far to the append-only file and the replication backlog.
pub(crate) fn flush_propagation(ctx: &mut ServerCtx<'_>) {
    flush_units(
        ctx.propagation,
        ctx.server.persistence,
        ctx.server.replication,
        ctx.now,
    );
}

/// Switches the propagation of changes on if the append-only file, replicas or other servers need them, and
/// otherwise off.
pub(crate) fn update_recording(ctx: &mut ServerCtx<'_>) {
    let is_wanted = ctx.server.persistence.keeps_aof() || ctx.server.replication.needs_changes();
    ctx.propagation.set_recording(is_wanted);
    ctx.keyspace.records_removed = is_wanted || ctx.server.tracking.is_on();
}

/// Passes the complete units (groups of records that are replayed atomically) to the AOF and to the
/// replication links, if these are in use. An open unit stays buffered until it is complete.
pub(crate) fn flush_units(
    propagation: &mut Propagation,
    persistence: &mut PersistenceState,
    replication: &mut Replication,
    now: Now,
) {
    let has_reader = persistence.keeps_aof() || replication.needs_changes();
    if propagation.complete_units().is_empty() || !has_reader {
        return;
    }
    debug_assert!(
        propagation.is_recording(),
        "changes were recorded before a reader could get all of them"
    );

    let follows_withheld = propagation.take_withheld();
    let batch = propagation.complete_batch(replication.db());
    if persistence.keeps_aof() {
        let mut records = match replication.describe_batch(propagation, persistence.progress()) {
            Some(described) => described.into(),
            None => propagation.for_aof(batch.bytes),
        };
        if follows_withheld {
            let mut note = Vec::new();
            dovetail_aof::write::annotation(&mut note, dovetail_aof::write::WITHHELD);
            records.to_mut().splice(..0, note);
        }
        persistence.append(now, &records, batch.end_offset);
    }

    replication.send_changes(batch);
    propagation.clear();
}

/// Tells the table of unsynced keys which changes the disk and the replicas have. The table exists only while it lets
/// some reads skip a wait.
#[inline]
pub(crate) fn track_unsynced_keys(server: &mut ServerState) {
    let (persistence, replication) = (&server.persistence, &server.replication);
    let progress = persistence.progress();
    let logged = (persistence.keeps_aof() && progress.delays_reads).then_some(progress.released);
    let replicated = replication.waits_for_acks().then(|| replication.released());

    match logged.into_iter().chain(replicated).min() {
        Some(durable) if !replication.needs_round_for_each_read() => {
            server.propagation.track_unsynced(durable);
        }
        _ => server.propagation.stop_tracking_unsynced(),
    }
}

/// Asserts that no effect is left over, and that every change is in the AOF and in the replication stream
/// before a reply can show it.
pub(crate) fn check(server: &ServerState) {
    server.effects.check();
    server.persistence.check(server.propagation.end_offset());
    if server.is_loading() || server.is_unit_suspended() {
        return;
    }

    server.propagation.check();
    assert_eq!(
        server.propagation.targets,
        ChangeTargets::ALL,
        "the log or the replicas would miss the next changes"
    );

    if server.replication.streams() {
        let end = server.propagation.end_offset();
        assert_eq!(
            server.replication.stream_offset(end),
            server.replication.backlog().end(),
            "replies would wait for the wrong offset of the replication stream"
        );
    }

    let has_reader = server.persistence.keeps_aof() || server.replication.needs_changes();
    assert!(
        !has_reader || (server.propagation.is_recording() && server.keyspace.records_removed),
        "changes are not recorded, but the log or replicas need them"
    );
    assert!(
        !has_reader || server.propagation.complete_units().is_empty(),
        "changes of this iteration are neither in the log nor in the replication stream"
    );
}
