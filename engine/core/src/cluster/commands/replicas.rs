//! Handles the messages in which a primary tells its replicas about slot migrations. A replica needs them to continue the
//! migrations after a failover.

use super::migration::{Establishment, add_job, establishment, is_option, view};
use super::{bus, valid_slot};
use crate::cluster::slot_migration::state::{Job, Operation, Stage};
use crate::cluster::slot_migration::table::SlotEvent;
use crate::ctx::ServerCtx;
use dovetail_base::number::parse_u64;
use dovetail_cluster::{NodeId, OpenSlot, SlotSet};
use dovetail_command::options::is;
use dovetail_command::{CmdError, Outcome};
use dovetail_resp::Args;

/// Handles CLUSTER SYNCSLOTS from the primary. A primary of Redis or Valkey may send other steps; they are ignored.
pub(super) fn hear(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if is_option(args, 2, "establish") {
        begin_copy(ctx, args)?;
    } else if is_option(args, 2, "finish") {
        end_copy(ctx, args)?;
    } else if is_option(args, 2, "moves") {
        note_moves(ctx, args)?;
    }
    ctx.reply.ok();
    Ok(())
}

/// Records on this replica that its primary has begun to import slots.
fn begin_copy(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let Establishment {
        source,
        name,
        slots,
        ..
    } = establishment(args)?;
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

/// Records on this replica that its primary's import of slots has ended.
fn end_copy(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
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
    let view = view(ctx)?;
    if let Some(job) = ctx.server.migrations.find_running(name)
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
        .end(name, stage, &why, ctx.now.unix_ms());
    Ok(())
}

/// Replaces this replica's record of earlier slot migrations by the state that the primary sends to each new replica.
fn note_moves(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let mut open = Vec::new();
    let mut deleted = SlotSet::default();
    let mut copied = SlotSet::default();
    let slot = |at| {
        let number = args.try_get(at).and_then(parse_u64);
        number.and_then(valid_slot).ok_or(CmdError::Syntax)
    };
    for at in (3..args.len()).step_by(3) {
        let first = slot(at + 1)?;
        if is_option(args, at, "deleted") {
            deleted.extend(first..=slot(at + 2)?);
        } else if is_option(args, at, "copied") {
            copied.extend(first..=slot(at + 2)?);
        } else {
            let other = args.try_get(at + 2).and_then(NodeId::parse);
            open.push(OpenSlot {
                slot: first,
                other: other.ok_or(CmdError::Syntax)?,
                is_importing: is_option(args, at, "importing"),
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
