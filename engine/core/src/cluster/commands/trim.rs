//! TRIMSLOTS, which deletes the keys of slots that this node does not serve.
//!
//! A primary of Redis sends it to its replicas and its AOF after a slot migration, instead of a DEL for each key. The AOF and
//! the replicas of this server get those DELs.

use super::migration::view;
use super::slots::REMOVED_AT_ONCE;
use super::{replicas, slot_pairs};
use crate::acl::check_slot;
use crate::client::SessionFlags;
use crate::cluster::slot_migration::table::SlotEvent;
use crate::ctx::{Caller as _, ServerCtx};
use dovetail_base::DbIndex;
use dovetail_base::ids::{LOADER, PRIMARY};
use dovetail_cluster::SlotSet;
use dovetail_command::options::{integer, is};
use dovetail_command::{CmdError, Outcome, refuse};
use dovetail_resp::Args;

/// `TRIMSLOTS RANGES count first last ...`: replies with OK. If a client sends it, the keys are deleted
/// in the background.
pub(super) fn trim_slots(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if !is(args.get(1), "ranges") {
        return refuse("ERR missing ranges argument");
    }
    let ranges = usize::try_from(integer(args.get(2))?).ok();
    if ranges.and_then(|count| count.checked_mul(2)) != Some(args.len() - 3) {
        return refuse("ERR invalid number of ranges");
    }
    let slots = slot_pairs(args.iter_from(3))?;

    if [PRIMARY, LOADER].contains(&ctx.conn) {
        replay(ctx, &slots);
    } else {
        leave_to_cleanup(ctx, &slots)?;
    }
    ctx.propagation.leave_out();
    ctx.reply.ok();
    Ok(())
}

/// Hides the keys of `slots`, and lets `slot_cleanup` delete them.
fn leave_to_cleanup(ctx: &mut ServerCtx<'_>, slots: &SlotSet) -> Outcome {
    let view = view(ctx)?;
    if view.me().primary.is_some() {
        return refuse("ERR Only a master can trim slots");
    }
    if ctx.server.replication.is_linearizable() {
        return refuse(
            "ERR With replication-mode quorum or all, a shard deletes the keys of other shards by itself",
        );
    }

    let bus = ctx.server.cluster.as_deref();
    let is_served = |slot: &u16| {
        view.is_mine(*slot)
            || view.importing.contains_key(slot)
            || bus.is_some_and(|bus| bus.owns(*slot))
    };
    if let Some(slot) = slots.iter().find(is_served) {
        let text = format!("ERR the slot {slot} is served by this node");
        return Err(CmdError::text(text));
    }

    slots.iter().try_for_each(|slot| check_slot(ctx, slot))?;

    let migrations = &mut *ctx.server.migrations;
    if migrations.overlapping(slots).is_some() {
        return refuse("ERR Some of the slots are being migrated to this node");
    }
    migrations.has_news |= migrations.slots.apply(SlotEvent::Lost, slots.iter());
    Ok(())
}

/// Deletes the keys before any later change runs, because that may bring new keys of these slots. A replica deletes only
/// some, and runs the command again in the next iteration.
fn replay(ctx: &mut ServerCtx<'_>, slots: &SlotSet) {
    // `LONE_CHANGE` marks a command of the primary outside any transaction, which may run again.
    let may_continue = ctx
        .server
        .clients
        .has_flag(ctx.conn, SessionFlags::LONE_CHANGE);
    let mut budget = if may_continue {
        REMOVED_AT_ONCE
    } else {
        usize::MAX
    };

    if !ctx.config.cluster.cluster_enabled {
        scan_and_remove(ctx, slots, budget);
        return;
    }

    for db in (0..).map(DbIndex).take(ctx.keyspace.count()) {
        if ctx.keyspace.peek_db(db).is_empty() {
            continue;
        }
        for slot in slots.iter() {
            budget -= ctx.keyspace.remove_in_slot(db, slot, budget);
            if budget == 0 {
                ctx.session().set_flags(SessionFlags::UNFINISHED_CHANGE);
                return;
            }
        }
    }

    // A primary that has restarted during an import does not say that the import has failed.
    if let Some(name) = ctx.server.migrations.overlapping(slots).map(|job| job.name) {
        replicas::fail_copy(ctx, name);
    }
}

/// Outside a cluster, keys are not listed by slot. Looks at about `budget` more of them.
fn scan_and_remove(ctx: &mut ServerCtx<'_>, slots: &SlotSet, mut budget: usize) {
    let is_repeated = ctx
        .server
        .clients
        .has_flag(ctx.conn, SessionFlags::REPEATED_CHANGE);
    // A repeated command continues where the last one ran out of budget.
    let (first_db, mut cursor) = if is_repeated {
        ctx.server.migrations.trimmed_to
    } else {
        (0, 0)
    };

    for (index, db) in (0..)
        .map(DbIndex)
        .enumerate()
        .take(ctx.keyspace.count())
        .skip(first_db)
    {
        loop {
            if budget == 0 {
                ctx.server.migrations.trimmed_to = (index, cursor);
                ctx.session().set_flags(SessionFlags::UNFINISHED_CHANGE);
                return;
            }
            let (next, seen) = ctx
                .keyspace
                .remove_by_slot(db, cursor, |slot| slots.has(slot));
            cursor = next;
            budget = budget.saturating_sub(seen.max(1));
            if cursor == 0 {
                break;
            }
        }
    }
}
