//! The variants of CLUSTER's slot subcommands for a linearizable shard, which has a slot record.

use super::bus;
use super::migration::{add_job, check_peer, view};
use crate::cluster::slot_migration::handover::OTHER_MODE;
use crate::cluster::slot_migration::inquiry::{DECLINED, TAKEN};
use crate::cluster::slot_migration::record::SlotRecord;
use crate::cluster::slot_migration::state::{Job, Operation, Stage};
use crate::ctx::ServerCtx;
use dovetail_cluster::{NodeId, SlotChange, SlotSet};
use dovetail_command::ctx::BlockedOn;
use dovetail_command::{CmdError, Outcome, Server as _, Wait, refuse};
use dovetail_resp::Args;

const UNCONFIRMED: CmdError = CmdError::fixed(
    "TRYAGAIN This node is not the confirmed primary of its shard. It needs as many nodes as replication-copies says",
);
const UNSETTLED: CmdError =
    CmdError::fixed("TRYAGAIN An earlier migration of these slots is not settled yet");

fn keeps_record(ctx: &ServerCtx<'_>) -> bool {
    ctx.server.migrations.keeps_record(ctx.server.replication)
}

fn fail_job(ctx: &mut ServerCtx<'_>, name: NodeId, why: &str) {
    let unix_ms = ctx.now.unix_ms();
    ctx.server.migrations.end(name, Stage::Failed, why, unix_ms);
}

/// Refuses a migration on a node of a linearizable shard, unless it is the confirmed primary.
pub(super) fn check_primary(ctx: &ServerCtx<'_>) -> Outcome {
    if ctx.server.replication.is_linearizable() && !keeps_record(ctx) {
        Err(UNCONFIRMED)
    } else {
        Ok(())
    }
}

/// Changes the slot record, and gives it an ID if it has none.
fn amend(ctx: &mut ServerCtx<'_>, change: impl FnOnce(&mut SlotRecord)) {
    let id = NodeId::random(ctx.rng);
    ctx.server
        .migrations
        .change_record(ctx.server.replication, |record| {
            record.id.get_or_insert(id);
            change(record);
        });
}

/// Checks that this shard may give `slots` away. Returns the ID of its record, if it is linearizable.
pub(super) fn prepare_export(
    ctx: &mut ServerCtx<'_>,
    slots: &SlotSet,
) -> Result<Option<NodeId>, CmdError> {
    if !ctx.server.replication.is_linearizable() {
        return Ok(None);
    }
    check_primary(ctx)?;
    if slots
        .iter()
        .any(|slot| ctx.server.migrations.is_closed(slot))
    {
        return Err(UNSETTLED);
    }
    if ctx.server.migrations.known.record.id.is_none() {
        amend(ctx, |_| {});
    }
    Ok(ctx.server.migrations.known.record.id)
}

/// Checks that this shard may receive `slots`. `source` is the ID of the source's slot record, which only a
/// linearizable shard has.
///
/// Both shards must be linearizable, or neither. Otherwise the import can never start, so this also fails the job
/// that has requested these slots, which would wait in vain.
pub(super) fn check_import(
    ctx: &mut ServerCtx<'_>,
    slots: &SlotSet,
    source: Option<NodeId>,
) -> Outcome {
    if ctx.server.replication.is_linearizable() != source.is_some() {
        let asked = ctx.server.migrations.overlapping(slots);
        let asked = asked.filter(|job| job.stage == Stage::Requested);
        if let Some(name) = asked.map(|job| job.name) {
            fail_job(ctx, name, OTHER_MODE);
        }
        return Err(CmdError::text(format!("ERR {OTHER_MODE}")));
    }

    check_primary(ctx)?;
    // Refuse slots that the record says this shard owns, or has offered without an answer yet.
    let record = &ctx.server.migrations.known.record;
    let offered = record.offered();
    let may_be_owned = |slot| record.owned().has(slot) || offered.has(slot);
    if slots.iter().any(may_be_owned) {
        Err(UNSETTLED)
    } else {
        check_old_keys(ctx, slots)
    }
}

/// Refuses to import a released slot that still has keys here. They may exist nowhere else, and must not mix with new ones.
pub(super) fn check_old_keys(ctx: &ServerCtx<'_>, slots: &SlotSet) -> Outcome {
    let released = slots.common(ctx.server.migrations.known.record.released());
    let has_keys = |slot: &u16| ctx.keyspace.iter().any(|db| db.count_in_slot(*slot) > 0);
    if let Some(slot) = released.iter().find(has_keys) {
        return Err(CmdError::text(format!(
            "ERR The target still has old keys in slot {slot}, which was removed from it. Delete them with CLUSTER FLUSHSLOT"
        )));
    }
    Ok(())
}

/// Records that the keys which arrive in `slots` are only copies.
pub(super) fn expect_copies(ctx: &mut ServerCtx<'_>, slots: &SlotSet) {
    if ctx.server.replication.is_linearizable() {
        amend(ctx, |record| record.expect(slots));
    }
}

/// CLUSTER SYNCSLOTS OUTCOME source target name: tells the source whether this shard has taken its offer.
pub(super) fn outcome(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let id = |index| args.try_get(index).and_then(NodeId::parse);
    let (Some(source), Some(target), Some(name), 6) = (id(3), id(4), id(5), args.len()) else {
        return Err(CmdError::Syntax);
    };

    check_primary(ctx)?;
    if ctx.server.migrations.known.record.id != Some(target) {
        return refuse("ERR The slots were offered to another shard");
    }

    // The answer must stay true, so the slots cannot be taken later.
    fail_job(ctx, name, "the source does not wait any longer");
    let is_taken = ctx.server.migrations.known.record.has_taken(source, name);
    let answer = if is_taken { TAKEN } else { DECLINED };
    // A new marker makes the reply wait for a majority, even under a lease.
    amend(ctx, |_| {});
    ctx.reply.bulk(answer.as_bytes());
    Ok(())
}

/// Whether CLUSTER SETSLOT is handled by [`set_slot`]. A key-by-key migration that was open before the shard became
/// linearizable is finished in the usual way.
pub(super) fn replaces_setslot(ctx: &ServerCtx<'_>, slot: u16) -> bool {
    let view = ctx.server.cluster.as_deref().map(|bus| bus.present_view());
    let is_open = view.is_some_and(|view| {
        view.migrating.contains_key(&slot) || view.importing.contains_key(&slot)
    });
    ctx.server.replication.is_linearizable() && !is_open
}

/// CLUSTER SETSLOT. Keys cannot move one by one between linearizable shards. So `IMPORTING`, the first step of
/// `redis-cli --cluster reshard`, migrates the whole slot atomically, and the other steps only check the result.
pub(super) fn set_slot(ctx: &mut ServerCtx<'_>, slot: u16, change: SlotChange) -> Outcome {
    let me = view(ctx)?.me().id;
    let owns_slot = bus(ctx)?.owns(slot) && !ctx.server.migrations.is_closed(slot);

    match change {
        SlotChange::Importing(_) if owns_slot => {
            let text = format!("ERR I'm already the owner of hash slot {slot}");
            return Err(CmdError::text(text));
        }
        SlotChange::Importing(source) => return import_slot(ctx, slot, source),
        // The import has done the work of these steps already.
        SlotChange::Migrating(_) if ctx.server.migrations.is_closed(slot) => {}
        SlotChange::Owner(owner) if owns_slot == (owner == me) => {}
        SlotChange::Stable => {}
        SlotChange::Migrating(_) | SlotChange::Owner(_) => {
            return refuse(
                "ERR With replication-mode quorum or all, slots move only as a whole, and only between nodes in \
                 these modes. Use CLUSTER MIGRATESLOTS, or begin with SETSLOT IMPORTING on the target",
            );
        }
    }

    ctx.reply.ok();
    Ok(())
}

/// Asks `source` for a slot. The reply waits until the migration has ended.
fn import_slot(ctx: &mut ServerCtx<'_>, slot: u16, source: NodeId) -> Outcome {
    check_primary(ctx)?;
    let view = view(ctx)?;
    if view.owner(slot).is_none_or(|owner| owner.id != source) {
        let text = format!("ERR Node {source} is not the owner of hash slot {slot}");
        return Err(CmdError::text(text));
    }
    check_peer(ctx, source)?;

    let slots: SlotSet = [slot].into_iter().collect();
    if ctx.server.migrations.overlapping(&slots).is_some() {
        return Err(UNSETTLED);
    }
    check_old_keys(ctx, &slots)?;
    if !ctx.may_block() {
        return refuse("ERR A transaction cannot wait for a slot. Use CLUSTER MIGRATION IMPORT");
    }

    let name = NodeId::random(ctx.rng);
    let nodes = [source, view.me().id];
    let job = Job::new(name, Operation::Import, slots, nodes, ctx.now.unix_ms());
    add_job(ctx, job);
    let wait = Wait::Event(BlockedOn::SlotImport { slot }, None);
    Err(ctx.server.wait(wait).into())
}

/// CLUSTER ADDSLOTS overrules the record: the operator knows that the owner of the slots is gone for good.
pub(super) fn reopen(ctx: &mut ServerCtx<'_>, slots: &SlotSet) -> Outcome {
    let migrations = &ctx.server.migrations;
    let bus = ctx.server.cluster.as_deref();
    let is_busy = |slot| bus.is_some_and(|bus| bus.owns(slot) || bus.has_other_owner(slot));
    if !slots.iter().any(|slot| migrations.is_closed(slot)) || slots.iter().any(is_busy) {
        return Ok(());
    }

    check_primary(ctx)?;
    let is_emptying = |slot| migrations.slots.is_foreign(slot);
    let is_import = |job: &Job| job.operation == Operation::Import;
    if slots.iter().any(is_emptying) || migrations.overlapping(slots).is_some_and(is_import) {
        return Err(UNSETTLED);
    }

    // An export waits for the outcome of its offer without a limit.
    while let Some(name) = ctx.server.migrations.overlapping(slots).map(|job| job.name) {
        fail_job(ctx, name, "an operator has taken the slots back");
    }
    amend(ctx, |record| record.reopen(slots));
    Ok(())
}

/// Records the slots of CLUSTER ADDSLOTS, so that a successor of this primary learns of them together with their keys.
pub(super) fn record_added(ctx: &mut ServerCtx<'_>, slots: &SlotSet) {
    if keeps_record(ctx) {
        amend(ctx, |record| record.add(slots));
    }
}

/// Returns the subset of `slots` that CLUSTER DELSLOTS or FLUSHSLOTS would take from this shard, for [`release`]. A primary
/// that cannot change the record refuses, because the shard would claim the slots again.
pub(super) fn prepare_release(
    ctx: &mut ServerCtx<'_>,
    slots: &SlotSet,
) -> Result<SlotSet, CmdError> {
    let bus = bus(ctx)?;
    let mut held: SlotSet = slots.iter().filter(|slot| bus.owns(*slot)).collect();

    if keeps_record(ctx) {
        held.extend(
            ctx.server
                .migrations
                .known
                .record
                .claimed()
                .common(slots)
                .iter(),
        );
        return Ok(held);
    }
    if !held.is_empty() && !ctx.server.replication.is_without_shard() {
        check_primary(ctx)?;
    }
    Ok(SlotSet::default())
}

/// Records that this shard no longer has `slots`, so that no later primary serves their old keys.
pub(super) fn release(ctx: &mut ServerCtx<'_>, slots: &SlotSet) {
    if !slots.is_empty() {
        amend(ctx, |record| record.release(slots));
    }
}
