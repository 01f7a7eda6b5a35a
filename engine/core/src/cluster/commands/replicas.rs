//! Handles the messages in which a primary tells its replicas about slot migrations. A replica needs them to continue the
//! migrations after a failover.

use super::migration::{Establishment, add_job, establishment, is_option, view};
use super::{bus, slot_pairs, valid_slot};
use crate::cluster::slot_migration::state::{Job, Operation, Stage};
use crate::cluster::slot_migration::table::SlotEvent;
use crate::ctx::ServerCtx;
use crate::server_state::ServerState;
use dovetail_base::number::parse_u64;
use dovetail_cluster::{NodeId, OpenSlot, SlotSet};
use dovetail_command::options::is;
use dovetail_command::{CmdError, Outcome};
use dovetail_resp::Args;

/// The state of migrating slots in the snapshot of a primary. Dovetail sends it in the changes
/// after the snapshot.
#[derive(Debug, Default)]
pub(crate) struct SlotStates {
    /// From Valkey: the slots that migrate key by key.
    pub(crate) open: Vec<OpenSlot>,
    /// From Redis: its running migration, as in `ASM-TASK`.
    pub(crate) task: Vec<u8>,
}

/// Replaces what this replica knows about migrations, after a full resync.
pub(crate) fn follow_snapshot(server: &mut ServerState, states: &SlotStates) {
    if let Some(bus) = &mut server.cluster {
        bus.follow_open_slots(&states.open);
        server.migrations.forget_inherited(server.now.unix_ms());
        // Most snapshots name no task.
        let _ignored = follow_task(&mut server.ctx(), &states.task);
    }
}

/// Handles CLUSTER SYNCSLOTS from the primary. A primary of Redis or Valkey may send other steps; they are ignored.
pub(super) fn hear(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if is_option(args, 2, "establish") {
        let Establishment {
            source,
            name,
            slots,
            ..
        } = establishment(args)?;
        begin_copy(ctx, name, source, slots)?;
    } else if is_option(args, 2, "conf") && is_option(args, 3, "asm-task") {
        follow_task(ctx, args.try_get(4).ok_or(CmdError::Syntax)?)?;
    } else if is_option(args, 2, "finish") {
        follow_finish(ctx, args)?;
    } else if is_option(args, 2, "moves") {
        note_moves(ctx, args)?;
    }
    ctx.reply.ok();
    Ok(())
}

/// Follows the migration of a primary that runs Redis. `task` is `name:source:target:operation:state:0-99 200-299`.
fn follow_task(ctx: &mut ServerCtx<'_>, task: &[u8]) -> Outcome {
    let fields: Vec<&[u8]> = task.split(|byte| *byte == b':').collect();
    let [name, source, _target, operation, state, ranges, ..] = fields[..] else {
        return Err(CmdError::Syntax);
    };
    let (name, source) = NodeId::parse(name)
        .zip(NodeId::parse(source))
        .ok_or(CmdError::Syntax)?;
    let slots = slot_pairs(ranges.split(|byte| matches!(byte, b' ' | b'-')))?;

    // Redis runs one migration at a time.
    let former = ctx.server.migrations.running().find(|job| job.name != name);
    if let Some(former) = former.map(|job| job.name) {
        fail_copy(ctx, former);
    }

    match (operation, state) {
        (b"import", b"completed") => end_copy(ctx, name, Stage::Succeeded, ""),
        (b"import", b"failed" | b"canceled") => fail_copy(ctx, name),
        (b"import", _) => begin_copy(ctx, name, source, slots)?,
        // After an export, the bus shows the new owner, and TRIMSLOTS follows.
        _ => {}
    }
    Ok(())
}

/// Records on this replica that its primary has begun to import slots.
fn begin_copy(ctx: &mut ServerCtx<'_>, name: NodeId, source: NodeId, slots: SlotSet) -> Outcome {
    if ctx.server.migrations.find_running(name).is_some() {
        // This migration is already known: the primary has repeated the message for another replica.
        return Ok(());
    }
    let target = view(ctx)?.me().id;
    // The keys of these slots now belong to the import: the primary has deleted all that an earlier migration left behind.
    for slot in slots.iter() {
        ctx.server.migrations.expect_keys(slot);
    }
    let nodes = [source, target];
    let unix_ms = ctx.now.unix_ms();
    let mut job = Job::new(name, Operation::Import, slots, nodes, unix_ms);
    job.is_inherited = true;
    job.enter(Stage::Copying, unix_ms);
    add_job(ctx, job);
    Ok(())
}

/// Follows `FINISH`, by which Dovetail and Valkey end an import.
fn follow_finish(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let after = |wanted| {
        let at = (3..args.len()).find(|at| is_option(args, *at, wanted));
        at.and_then(|at| args.try_get(at + 1))
    };
    let name = after("name").and_then(NodeId::parse);
    let name = name.ok_or(CmdError::Syntax)?;
    let stage = match after("state") {
        Some(state) if is(state, "success") => Stage::Succeeded,
        Some(state) if is(state, "cancelled") => Stage::Cancelled,
        _ => Stage::Failed,
    };
    let why = String::from_utf8_lossy(after("message").unwrap_or_default()).into_owned();
    end_copy(ctx, name, stage, &why);
    Ok(())
}

/// Ends an import of a primary that gives no reason.
pub(super) fn fail_copy(ctx: &mut ServerCtx<'_>, name: NodeId) {
    end_copy(ctx, name, Stage::Failed, "the primary has given it up");
}

/// Records on this replica that its primary's import of slots has ended.
fn end_copy(ctx: &mut ServerCtx<'_>, name: NodeId, stage: Stage, why: &str) {
    if let Ok(view) = view(ctx)
        && let Some(job) = ctx.server.migrations.find_running(name)
        && stage != Stage::Succeeded
    {
        // The primary now deletes the imported keys. If this node is promoted meanwhile, it finishes the deletion.
        // Slots that the primary owns are excluded: that may be why the migration failed, and their keys must stay.
        let foreign = job.slots.without(view.slots_of_shard());
        ctx.server
            .migrations
            .slots
            .apply(SlotEvent::Lost, foreign.iter());
    }
    ctx.server
        .migrations
        .end(name, stage, why, ctx.now.unix_ms());
}

/// Replaces this replica's record of earlier slot migrations by the state that the primary sends to each new replica.
fn note_moves(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let mut open = Vec::new();
    let mut deleted = SlotSet::default();
    let mut copied = SlotSet::default();
    let slot = |index| {
        let number = args.try_get(index).and_then(parse_u64);
        number.and_then(valid_slot).ok_or(CmdError::Syntax)
    };

    // The arguments are triples: DELETED or COPIED with a range of slots, or IMPORTING or MIGRATING
    // with a slot and the other node.
    for index in (3..args.len()).step_by(3) {
        let first = slot(index + 1)?;
        if is_option(args, index, "deleted") {
            deleted.extend(first..=slot(index + 2)?);
        } else if is_option(args, index, "copied") {
            copied.extend(first..=slot(index + 2)?);
        } else {
            let other = args.try_get(index + 2).and_then(NodeId::parse);
            open.push(OpenSlot {
                slot: first,
                other: other.ok_or(CmdError::Syntax)?,
                is_importing: is_option(args, index, "importing"),
            });
        }
    }

    let view = view(ctx)?;
    bus(ctx)?.follow_open_slots(&open);
    // Skip the slots that this shard seems to own. If the primary has lost some of them, this node learns that later
    // from their new owner.
    let own = view.slots_of_shard();

    let slots = &mut ctx.server.migrations.slots;
    slots.forget_foreign();
    slots.apply(SlotEvent::Interrupted, copied.without(own).iter());
    slots.apply(SlotEvent::Lost, deleted.without(own).iter());
    ctx.server.migrations.has_news = true;
    Ok(())
}
