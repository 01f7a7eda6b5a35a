//! CLUSTER subcommands about hash slots: their owners, and their keys.

use super::{bus, finish, handover, has_keys, node_id, refusal, require_cluster, slot, valid_slot};
use crate::acl::check_slot;
use crate::ctx::ServerCtx;
use dovetail_base::Micros;
use dovetail_base::hash_slot::slot_of;
use dovetail_base::number::Digits;
use dovetail_cluster::{OpenSlot, SLOTS, SlotChange, SlotSet};
use dovetail_command::ctx::BlockedOn;
use dovetail_command::options::{db_indexes, integer, is, is_flush_mode, timeout_millis};
use dovetail_command::{CmdError, Options, Outcome, Server as _, Wait, refuse};
use dovetail_dataset::keyspace::Db;
use dovetail_resp::Args;

pub(super) fn add(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let slots = listed(ctx, args)?;
    handover::reopen(ctx, &slots)?;
    let result = bus(ctx)?.add_slots(&slots);
    if result.is_ok() {
        handover::record_added(ctx, &slots);
    }
    finish(ctx, result)
}

pub(super) fn remove(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let slots = listed(ctx, args)?;
    ctx.server
        .migrations
        .refuse_if_granted(|slot| slots.has(slot))?;
    let released = handover::prepare_release(ctx, &slots)?;
    let open = bus(ctx)?.open_slots();
    let result = bus(ctx)?.remove_slots(&slots);
    if result.is_ok() {
        handover::release(ctx, &released);
        close_on_replicas(ctx, &open)?;
    }
    finish(ctx, result)
}

/// Tells the replicas which of the slots that were `open` are closed now. A promoted replica would otherwise resume their
/// migration.
fn close_on_replicas(ctx: &mut ServerCtx<'_>, open: &[OpenSlot]) -> Outcome {
    if ctx.server.replication.is_replica() || !replicas_follow_slot_changes(ctx) {
        return Ok(());
    }

    let still_open: SlotSet = bus(ctx)?
        .open_slots()
        .iter()
        .map(|open| open.slot)
        .collect();
    for closed in open.iter().filter(|open| !still_open.has(open.slot)) {
        let slot = Digits::of_u64(closed.slot.into());
        ctx.propagation
            .force_for_replicas(&[b"CLUSTER", b"SETSLOT", slot.as_bytes(), b"STABLE"]);
    }
    Ok(())
}

/// Whether all replicas understand a propagated CLUSTER SETSLOT.
fn replicas_follow_slot_changes(ctx: &ServerCtx<'_>) -> bool {
    let mut replicas = ctx.server.replication.replicas().servers();
    replicas.all(|replica| replica.follows_slot_changes())
}

/// Parses the slots of CLUSTER ADDSLOTS or DELSLOTS, or the ranges of slots of ADDSLOTSRANGE or DELSLOTSRANGE.
fn listed(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Result<SlotSet, CmdError> {
    // Fails if cluster mode is off.
    bus(ctx)?;
    let has_ranges = ctx.command_name().ends_with("range");
    if has_ranges && !args.len().is_multiple_of(2) {
        return Err(ctx.arity_error());
    }

    let mut slots = SlotSet::default();
    // A single slot is read as a range whose first and last slot are the same argument.
    let args_per_range = if has_ranges { 2 } else { 1 };
    for index in (2..args.len()).step_by(args_per_range) {
        let first = slot(args.get(index))?;
        let last = slot(args.get(index + args_per_range - 1))?;
        if first > last {
            return Err(CmdError::text(format!(
                "ERR start slot number {first} is greater than end slot number {last}"
            )));
        }
        for slot in first..=last {
            if !slots.insert(slot) {
                let text = format!("ERR Slot {slot} specified multiple times");
                return Err(CmdError::text(text));
            }
        }
    }

    Ok(slots)
}

pub(super) fn count_keys(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    require_cluster(ctx)?;
    let slot = valid_slot(integer(args.get(2))?).ok_or("ERR Invalid slot")?;
    let count = ctx.keyspace.peek_db(ctx.db).count_in_slot(slot);
    ctx.reply.count(count);
    Ok(())
}

/// CLUSTER FLUSHSLOT empties a slot with up to this many keys at once. A larger slot is emptied over several iterations.
pub(super) const REMOVED_AT_ONCE: usize = 1000;

/// `CLUSTER FLUSHSLOT slot [ASYNC|SYNC]`: replies with OK when the keys are gone from all databases.
/// Each key gets a `del` notification.
pub(super) fn flush_keys(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    require_cluster(ctx)?;
    if args.len() > 4 {
        return Err(ctx.usage_error(args));
    }
    // ASYNC and SYNC make no difference: large values are always freed in the background.
    if args.try_get(3).is_some_and(|arg| !is_flush_mode(arg)) {
        return Err(CmdError::Syntax);
    }

    let slot = slot(args.get(2))?;
    check_slot(ctx, slot)?;
    ctx.server
        .migrations
        .refuse_if_granted(|granted| granted == slot)?;
    let counts = ctx.keyspace.iter().map(|db| db.count_in_slot(slot));
    let is_large = counts.sum::<usize>() > REMOVED_AT_ONCE;
    // Many keys are deleted in slices, while only this client waits.
    if is_large && ctx.may_block() && !ctx.server.replication.is_replica() {
        ctx.server.migrations.flushes.push_back(slot);
        let wait = Wait::Event(BlockedOn::SlotFlush { slot }, None);
        return Err(ctx.server.wait(wait).into());
    }

    for index in db_indexes(ctx.keyspace) {
        while ctx.keyspace.remove_in_slot(index, slot, REMOVED_AT_ONCE) > 0 {}
    }
    // Do not propagate FLUSHSLOT, which not all servers know. The AOF and the replicas get the removal of each key.
    ctx.propagation.leave_out();
    ctx.reply.ok();
    Ok(())
}

pub(super) fn flush(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.server.migrations.refuse_if_granted(|_| true)?;
    let released = handover::prepare_release(ctx, &(0..SLOTS).collect())?;
    let has_keys = has_keys(ctx);
    let bus = bus(ctx)?;
    if has_keys {
        return refuse("ERR DB must be empty to perform CLUSTER FLUSHSLOTS.");
    }
    let open = bus.open_slots();
    bus.remove_own_slots();
    handover::release(ctx, &released);
    close_on_replicas(ctx, &open)?;
    ctx.reply.ok();
    Ok(())
}

pub(super) fn get_keys(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    require_cluster(ctx)?;
    let slot = integer(args.get(2))?;
    let most = integer(args.get(3))?;
    let (Some(slot), Ok(most)) = (valid_slot(slot), usize::try_from(most)) else {
        return refuse("ERR Invalid slot or number of keys");
    };
    // Tools would send these keys with MIGRATE, but the target has newer ones.
    let most = if ctx.server.migrations.is_closed(slot) {
        0
    } else {
        most
    };
    let scope = ctx.key_scope();
    let searched = if scope.shows_all() { most } else { usize::MAX };
    let mut keys = ctx.keyspace.peek_db(ctx.db).keys_in_slot(slot, searched);
    keys.retain(|key| scope.shows_name(ctx.db, key));
    keys.truncate(most);
    ctx.reply.bulks(keys);
    Ok(())
}

pub(super) fn of_key(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    require_cluster(ctx)?;
    ctx.reply.integer(slot_of(args.get(2)).into());
    Ok(())
}

const WRONG_ACTION: CmdError =
    CmdError::fixed("ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP");

fn read_change(options: &mut Options<'_>) -> Result<SlotChange, CmdError> {
    if options.take("stable") {
        return Ok(SlotChange::Stable);
    }
    let action = options.next().unwrap_or_default();
    let id = options.next().ok_or(WRONG_ACTION)?;
    let unknown = |_| CmdError::quoting("ERR I don't know about node ", id, "");
    if is(action, "migrating") {
        Ok(SlotChange::Migrating(node_id(id).map_err(unknown)?))
    } else if is(action, "importing") {
        Ok(SlotChange::Importing(node_id(id).map_err(unknown)?))
    } else if is(action, "node") {
        Ok(SlotChange::Owner(node_id(id)?))
    } else {
        Err(WRONG_ACTION)
    }
}

/// `CLUSTER SETSLOT slot IMPORTING node|MIGRATING node|NODE node|STABLE [TIMEOUT ms]`. If all replicas
/// understand it, it is propagated to them, and the reply waits until they have it.
pub(super) fn set(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    // Fails if cluster mode is off.
    bus(ctx)?;
    let slot = slot(args.get(2))?;
    let mut options = Options::from(args, 3);
    let change = read_change(&mut options)?;
    let args_before_timeout = options.position();
    let deadline = read_timeout(ctx, &mut options)?;
    let is_here = |db: &Db| db.count_in_slot(slot) > 0;
    let has_keys = matches!(change, SlotChange::Owner(_)) && ctx.keyspace.iter().any(is_here);

    if ctx.replays_records() {
        // A replica records its primary's change, so that it can continue the migration if it is promoted.
        bus(ctx)?.follow_slot_change(slot, change, has_keys);
        if matches!(change, SlotChange::Importing(_)) {
            ctx.server.migrations.expect_keys(slot);
        }
        ctx.reply.ok();
        return Ok(());
    }

    // Refuse while the target of an atomic migration has the permission (grant) to take the slot.
    ctx.server
        .migrations
        .refuse_if_granted(|granted| granted == slot)?;
    if handover::replaces_setslot(ctx, slot) {
        return handover::set_slot(ctx, slot, change);
    }

    let can_follow = replicas_follow_slot_changes(ctx);
    let waits = can_follow && ctx.server.replication.has_followers() && ctx.may_block();
    // Complete an import only after the replicas know of it. Otherwise a failure of this node could leave the slot
    // without an owner.
    let is_deferred = waits && bus(ctx)?.completes_import(slot, change);
    if !is_deferred {
        let result = bus(ctx)?.set_slot(slot, change, has_keys);
        result.map_err(refusal)?;
    }

    if can_follow && !ctx.server.replication.is_replica() {
        let argv: Vec<&[u8]> = (0..args_before_timeout)
            .map(|index| args.get(index))
            .collect();
        ctx.propagation.force_for_replicas(&argv);
        if waits {
            ctx.server.replication.request_acks();
            let arrived = is_deferred.then_some(slot);
            // The offset 0 is a placeholder: blocking replaces it by that of this client's last
            // write.
            let on = BlockedOn::SlotChange { offset: 0, arrived };
            return Err(ctx.server.wait(Wait::Event(on, deadline)).into());
        }
    }

    ctx.reply.ok();
    Ok(())
}

/// How long SETSLOT waits for the replicas.
const REPLICA_WAIT: Micros = Micros::from_secs(2);

/// Reads the option TIMEOUT of SETSLOT, and returns the deadline. The option says how many milliseconds to wait
/// until the replicas know of the change; 0 means no limit.
fn read_timeout(
    ctx: &ServerCtx<'_>,
    options: &mut Options<'_>,
) -> Result<Option<Micros>, CmdError> {
    let mut wait = REPLICA_WAIT;
    if options.left() > 0 {
        if !options.take("timeout") {
            return Err(WRONG_ACTION);
        }
        let millis = timeout_millis(options.next().ok_or("ERR Missing timeout value")?)?;
        if options.left() > 0 {
            return Err(WRONG_ACTION);
        }
        wait = Micros(millis.saturating_mul(1_000));
    }
    Ok((wait.0 > 0).then(|| Micros(ctx.now.monotonic.0.saturating_add(wait.0))))
}
