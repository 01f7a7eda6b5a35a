//! CLUSTER MIGRATESLOTS, CLUSTER MIGRATION and the other subcommands of atomic slot migration.
//! The jobs run in `cluster::slot_migration`.

use super::topology::text_field;
use super::{bus, handover, replicas, slot_pairs, valid_slot};
use crate::client::SessionFlags;
use crate::cluster::SlotMigrations;
use crate::cluster::slot_migration::handover::OTHER_MODE;
use crate::cluster::slot_migration::state::{ESTABLISHED, Job, Operation, Stage};
use crate::ctx::{Caller as _, ServerCtx};
use dovetail_base::ids::PRIMARY;
use dovetail_base::number::parse_i64;
use dovetail_cluster::{ClusterView, NodeId, SlotSet};
use dovetail_command::options::is;
use dovetail_command::{CmdError, Outcome, refuse};
use dovetail_resp::{Args, Reply};
use dovetail_seam::machine::Action;
use dovetail_seam::poller::Share;
use std::rc::Rc;

const OUT_OF_RANGE: CmdError = CmdError::fixed("ERR Invalid or out of range slot");
const OVERLAP: CmdError = CmdError::fixed("ERR Slot ranges in migrations overlap");

/// The error for slots that CLUSTER SETSLOT has left migrating or importing: their keys may be split between two
/// nodes.
const HALF_MOVED: CmdError = CmdError::fixed(
    "ERR A move of these slots by SETSLOT was not finished. redis-cli --cluster fix finishes it",
);

/// Redis has its own protocol for atomic slot migration, which it has not published.
pub(crate) const NO_MIGRATION_WITH_REDIS: CmdError = CmdError::fixed(
    "ERR Dovetail does not support atomic slot migration with Redis. Move the slots key by key, for example with --cluster reshard in redis-cli 8.8 or older",
);

/// Returns this node's current view of the cluster. Like [`bus`], it delays the reply until `nodes.conf` is saved.
pub(super) fn view(ctx: &mut ServerCtx<'_>) -> Result<Rc<ClusterView>, CmdError> {
    Ok(bus(ctx)?.view())
}

/// Adds a migration to the list of migrations, which keeps only a limited number of those that have ended.
pub(super) fn add_job(ctx: &mut ServerCtx<'_>, job: Job) {
    let most = ctx.config.cluster.cluster_slot_migration_log_max_len;
    ctx.server.migrations.add(job, most);
}

/// Reads pairs of slots from argument `at` on, up to the first argument that is no number. Returns the slots and the index of
/// that argument.
fn slot_ranges(args: &Args<'_>, mut index: usize) -> Result<(SlotSet, usize), CmdError> {
    let mut slots = SlotSet::default();
    let mut ranges = Vec::new();
    let number = |index| args.try_get(index).and_then(parse_i64);
    while let Some(first) = number(index) {
        if args.try_get(index + 1).is_none() {
            return refuse("ERR No end slot for final slot range");
        }
        let last = number(index + 1).ok_or(OUT_OF_RANGE)?;
        let (Some(from), Some(to)) = (valid_slot(first), valid_slot(last)) else {
            return Err(OUT_OF_RANGE);
        };
        if from > to {
            return Err(CmdError::text(format!(
                "ERR Start slot number {from} is greater than end slot number {to}."
            )));
        }

        let overlaps = |(first, last): &&(u16, u16)| from <= *last && *first <= to;
        if let Some((first, last)) = ranges.iter().find(overlaps) {
            return Err(CmdError::text(format!(
                "ERR Slot range {from}-{to} overlaps with previous range {first}-{last}."
            )));
        }
        ranges.push((from, to));
        slots.extend(from..=to);
        index += 2;
    }

    if slots.is_empty() {
        refuse("ERR No slot ranges specified")
    } else {
        Ok((slots, index))
    }
}

/// Whether argument `at` is the option `wanted`. Accepts a trailing NUL byte, which valkey-cli 9.1 sends after
/// `SLOTSRANGE`.
pub(super) fn is_option(args: &Args<'_>, index: usize, wanted: &str) -> bool {
    let arg = args.try_get(index);
    arg.is_some_and(|arg| is(arg.strip_suffix(b"\0").unwrap_or(arg), wanted))
}

/// The slots for one target in CLUSTER MIGRATESLOTS.
struct ExportRequest {
    slots: SlotSet,
    target: NodeId,
    /// The id that the target has given to its client, if the target has asked for the slots.
    id: Option<NodeId>,
}

/// CLUSTER MIGRATESLOTS SLOTSRANGE first last [first last ...] NODE target [ID id] [SLOTSRANGE ...]
///
/// Adds one export for each target, or none if any of them is refused.
pub(super) fn migrate_slots(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let view = view(ctx)?;
    let mut requests: Vec<ExportRequest> = Vec::new();
    let mut index = 2;
    while index < args.len() {
        if !is_option(args, index, "slotsrange") {
            return Err(CmdError::Syntax);
        }
        let (slots, next) = slot_ranges(args, index + 1)?;
        if !is_option(args, next, "node") {
            return Err(CmdError::Syntax);
        }
        let name = args.try_get(next + 1).ok_or(CmdError::Syntax)?;

        let target = known_primary(&view, name)?;
        if target == view.me().id {
            return refuse("ERR Target node can not be this node.");
        }
        check_peer(ctx, target)?;
        check_export(&view, ctx.server.migrations, &slots)?;
        let overlaps = |other: &ExportRequest| slots.iter().any(|slot| other.slots.has(slot));
        if requests.iter().any(overlaps) {
            return Err(OVERLAP);
        }
        index = next + 2;

        let mut id = None;
        if is_option(args, index, "id") {
            let given = args.try_get(index + 1).and_then(NodeId::parse);
            id = Some(given.ok_or(CmdError::Syntax)?);
            index += 2;
        }
        requests.push(ExportRequest { slots, target, id });
    }

    let all = requests
        .iter()
        .flat_map(|request| request.slots.iter())
        .collect();
    let source_shard = handover::prepare_export(ctx, &all)?;
    for ExportRequest { slots, target, id } in requests {
        let name = NodeId::random(ctx.rng);
        let nodes = [view.me().id, target];
        let mut job = Job::new(name, Operation::Export, slots, nodes, ctx.now.unix_ms());
        job.id = id.unwrap_or(name);
        job.source_shard = source_shard;
        add_job(ctx, job);
    }
    ctx.reply.ok();
    Ok(())
}

/// Refuses a migration to or from `node` if that runs Redis.
pub(super) fn check_peer(ctx: &ServerCtx<'_>, node: NodeId) -> Outcome {
    let bus = ctx.server.cluster.as_deref();
    if !bus.is_some_and(|bus| bus.runs_redis(node)) {
        return Ok(());
    }

    // A linearizable shard cannot move slots key by key either, so it must not suggest that.
    if ctx.server.replication.is_linearizable() {
        return Err(CmdError::text(format!("ERR {OTHER_MODE}")));
    }
    Err(NO_MIGRATION_WITH_REDIS)
}

/// Checks that this node owns `slots`, and that no other migration moves them.
fn check_export(view: &ClusterView, migrations: &SlotMigrations, slots: &SlotSet) -> Outcome {
    if !slots.iter().all(|slot| view.is_mine(slot)) {
        return refuse("ERR Slots are not served by this node.");
    }
    if slots.iter().any(|slot| view.migrating.contains_key(&slot)) {
        return Err(HALF_MOVED);
    }
    if migrations.overlapping(slots).is_some() {
        return refuse(
            "ERR Slots are already being migrated. CLUSTER GETSLOTMIGRATIONS shows by which job",
        );
    }
    Ok(())
}

/// Checks that this node has no keys in `slots` that may exist nowhere else.
fn check_room(ctx: &ServerCtx<'_>, view: &ClusterView, slots: &SlotSet) -> Outcome {
    let has_keys = |slot| ctx.keyspace.iter().any(|db| db.count_in_slot(slot) > 0);
    let is_foreign = |slot| ctx.server.migrations.slots.is_foreign(slot);
    let is_half_moved =
        |slot| view.importing.contains_key(&slot) || (has_keys(slot) && !is_foreign(slot));
    if slots.iter().any(is_half_moved) {
        return Err(HALF_MOVED);
    }
    Ok(())
}

/// The ID in `name`, if it is that of a primary in `view`.
fn known_primary(view: &ClusterView, name: &[u8]) -> Result<NodeId, CmdError> {
    let id = NodeId::parse(name);
    let id = id.ok_or_else(|| CmdError::quoting("ERR Invalid node name: ", name, ""))?;
    let mut nodes = view.nodes.iter();
    if nodes.any(|node| node.id == id && node.primary.is_none()) {
        Ok(id)
    } else {
        Err(CmdError::quoting("ERR Unknown node name: ", name, ""))
    }
}

/// CLUSTER GETSLOTMIGRATIONS: lists all jobs with the fields of Valkey, the latest first.
pub(super) fn list_jobs(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    view(ctx)?;
    let reply = &mut ctx.reply;
    reply.array(ctx.server.migrations.iter().count());
    for job in ctx.server.migrations.iter() {
        // A replica only copies (inherits) its primary's job, and omits the two node fields.
        reply.map(if job.is_inherited { 10 } else { 12 });
        text_field(reply, "name", job.name);
        text_field(reply, "operation", job.operation.name());
        text_field(reply, "slot_ranges", ranges_text(&job.slots));
        if !job.is_inherited {
            text_field(reply, "target_node", job.target);
            text_field(reply, "source_node", job.source);
        }

        let times = [
            ("create_time", job.created_ms),
            ("last_update_time", job.updated_ms),
            ("last_ack_time", job.acked_ms),
        ];
        for (name, at_ms) in times {
            reply.field(name).unsigned(at_ms / 1000);
        }

        text_field(reply, "state", job.stage.name(job.operation));
        text_field(reply, "message", &job.message);
        reply.field("cow_size").count(0);
        reply
            .field("remaining_repl_size")
            .unsigned(job.unsent_bytes);
    }
    Ok(())
}

/// The slots as a text such as `0-99 200-299`.
fn ranges_text(slots: &SlotSet) -> String {
    let text = |(first, last)| format!("{first}-{last}");
    let ranges: Vec<String> = slots.ranges().into_iter().map(text).collect();
    ranges.join(" ")
}

/// CLUSTER CANCELSLOTMIGRATIONS
pub(super) fn cancel_jobs(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    view(ctx)?;
    if cancel(ctx, None) == 0 {
        return refuse("ERR No migrations ongoing");
    }
    ctx.reply.ok();
    Ok(())
}

/// Cancels the migration `id`, or all migrations. Returns how many it cancelled. A migration cannot be cancelled once its
/// target may have begun to take over the slots.
fn cancel(ctx: &mut ServerCtx<'_>, id: Option<NodeId>) -> usize {
    let is_wanted = |job: &&Job| id.is_none_or(|id| job.id == id) && !job.is_inherited;
    let running = ctx.server.migrations.running().filter(is_wanted);
    let running = running.filter(|job| job.stage.may_cancel(job.operation));
    let names: Vec<NodeId> = running.map(|job| job.name).collect();

    let unix_ms = ctx.now.unix_ms();
    for name in &names {
        let why = "a client has cancelled it";
        ctx.server
            .migrations
            .end(*name, Stage::Cancelled, why, unix_ms);
    }
    names.len()
}

/// Handles CLUSTER SYNCSLOTS ESTABLISH, which begins a slot migration. `slot_migration` handles the later SYNCSLOTS
/// messages. On a replica, this also handles the SYNCSLOTS messages from its primary.
pub(super) fn sync_slots(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if ctx.conn == PRIMARY {
        return replicas::hear(ctx, args);
    }
    let view = view(ctx)?;
    if is_option(args, 2, "outcome") {
        return handover::outcome(ctx, args);
    }
    if !is_option(args, 2, "establish") {
        return Err(outside_of_job(args.get(2)));
    }

    let Establishment {
        source,
        name,
        slots,
        shard,
    } = establishment(args)?;
    if !view.nodes.iter().any(|node| node.id == source) {
        return refuse("ERR Target node does not know the source node");
    }
    if view.me().primary.is_some() {
        return refuse("ERR Target node is a replica");
    }
    let is_owner = |slot| view.owner(slot).is_some_and(|owner| owner.id == source);
    if !slots.iter().all(is_owner) {
        return refuse("ERR Target node does not agree about current slot ownership");
    }
    handover::check_import(ctx, &slots, shard)?;
    check_room(ctx, &view, &slots)?;

    // If this node has asked for the slots, its job exists already, and takes the source's name.
    let unix_ms = ctx.now.unix_ms();
    let conn = ctx.conn;
    let is_asked = |job: &&mut Job| {
        job.stage == Stage::Requested && job.source == source && job.slots == slots
    };
    if let Some(job) = ctx.server.migrations.running_mut().find(is_asked) {
        job.name = name;
    } else if ctx.server.migrations.overlapping(&slots).is_some() {
        return refuse("ERR Slot is already being imported on the target by a different migration");
    } else {
        let nodes = [source, view.me().id];
        add_job(
            ctx,
            Job::new(name, Operation::Import, slots.clone(), nodes, unix_ms),
        );
    }
    if let Some(job) = ctx.server.migrations.find_running(name) {
        job.conn = Some(conn);
        job.source_shard = shard;
        job.enter(Stage::Connecting, unix_ms);
    }

    handover::expect_copies(ctx, &slots);
    ctx.server.migrations.has_news = true;
    let flags = SessionFlags::SLOT_PEER | SessionFlags::NO_EVICT;
    ctx.session().set_flags(flags);
    ctx.server.clients.update_memory(conn);
    // The source sends the writes of all its clients.
    ctx.server
        .out
        .actions
        .push(Action::SetShare(conn, Share::Server));
    ctx.reply.simple(ESTABLISHED);
    Ok(())
}

/// The error for a CLUSTER SYNCSLOTS subcommand (`step`) from a connection that is not part of a slot migration.
fn outside_of_job(step: &[u8]) -> CmdError {
    let step = step.to_ascii_uppercase();
    if is(&step, "SYNC") || is(&step, "RDBCHANNEL") {
        return NO_MIGRATION_WITH_REDIS;
    }

    let steps = [
        "ACK",
        "SNAPSHOT-EOF",
        "REQUEST-PAUSE",
        "PAUSED",
        "REQUEST-FAILOVER",
        "FAILOVER-GRANTED",
        "FINISH",
    ];
    if !steps.iter().any(|name| is(&step, name)) {
        return CmdError::Syntax;
    }
    let why = " should only be used by slot migration clients";
    CmdError::quoting("ERR CLUSTER SYNCSLOTS ", &step, why)
}

/// The arguments of CLUSTER SYNCSLOTS ESTABLISH.
#[derive(Debug)]
pub(super) struct Establishment {
    pub(super) source: NodeId,
    /// The name of the migration.
    pub(super) name: NodeId,
    pub(super) slots: SlotSet,
    /// The ID of the source's slot record, if its shard is linearizable.
    shard: Option<NodeId>,
}

/// Parses `CLUSTER SYNCSLOTS ESTABLISH SOURCE id NAME name [SHARD id] SLOTSRANGE first last ...`.
pub(super) fn establishment(args: &Args<'_>) -> Result<Establishment, CmdError> {
    let mut shard = None;
    let mut source = None;
    let mut name = None;
    let mut slots = None;
    let mut index = 3;
    while index < args.len() {
        if is_option(args, index, "slotsrange") {
            let (found, next) = slot_ranges(args, index + 1)?;
            slots = Some(found);
            index = next;
            continue;
        }
        let id = args.try_get(index + 1).and_then(NodeId::parse);
        match id {
            Some(_) if is_option(args, index, "source") => source = id,
            Some(_) if is_option(args, index, "name") => name = id,
            Some(_) if is_option(args, index, "shard") => shard = id,
            _ => return Err(CmdError::Syntax),
        }
        index += 2;
    }

    match (source, name, slots) {
        (Some(source), Some(name), Some(slots)) => Ok(Establishment {
            source,
            name,
            slots,
            shard,
        }),
        _ => Err(CmdError::Syntax),
    }
}

/// `CLUSTER MIGRATION IMPORT first last ... | CANCEL (ID id | ALL) | STATUS [ID id | ALL]`
pub(super) fn migration(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let view = view(ctx)?;
    if is_option(args, 2, "import") {
        return import(ctx, &view, args);
    }

    let id = match args.len() {
        3 if is_option(args, 2, "status") => None,
        4 if is_option(args, 3, "all") => None,
        5 if is_option(args, 3, "id") => Some(args.get(4)),
        _ => return Err(CmdError::Syntax),
    };
    // Replace a malformed id by a random one, which matches no migration.
    let id = id.map(|id| NodeId::parse(id).unwrap_or_else(|| NodeId::random(ctx.rng)));

    if is_option(args, 2, "cancel") {
        let cancelled = cancel(ctx, id);
        ctx.reply.count(cancelled);
        return Ok(());
    }
    if !is_option(args, 2, "status") {
        return Err(CmdError::Syntax);
    }

    let is_wanted = |job: &&Job| id.is_none_or(|id| job.id == id);
    let jobs: Vec<&Job> = ctx.server.migrations.iter().filter(is_wanted).collect();
    ctx.reply.array(jobs.len());
    for job in jobs {
        write_status(&mut ctx.reply, job);
    }
    Ok(())
}

/// Writes a migration for the reply of CLUSTER MIGRATION STATUS.
fn write_status(reply: &mut Reply<'_>, job: &Job) {
    let operation = match job.operation {
        Operation::Export => "migrate",
        Operation::Import => "import",
    };
    let state = match job.stage {
        Stage::Succeeded => "completed",
        Stage::Cancelled => "canceled",
        stage => stage.name(job.operation),
    };
    let ended_ms = job.stage.is_over().then_some(job.updated_ms);

    reply.map(12);
    text_field(reply, "id", job.id);
    text_field(reply, "slots", ranges_text(&job.slots));
    text_field(reply, "source", job.source);
    text_field(reply, "dest", job.target);
    text_field(reply, "operation", operation);
    text_field(reply, "state", state);
    text_field(reply, "last_error", &job.message);
    reply.field("retries").count(0);
    reply.field("create_time").unsigned(job.created_ms);
    reply.field("start_time").unsigned(job.created_ms);
    reply.field("end_time").unsigned(ended_ms.unwrap_or(0));
    reply
        .field("write_pause_ms")
        .unsigned(job.pause.as_millis());
}

/// `CLUSTER MIGRATION IMPORT first last [first last ...]`: asks the owner of the slots for them, and
/// replies with the id of the new job.
fn import(ctx: &mut ServerCtx<'_>, view: &ClusterView, args: &Args<'_>) -> Outcome {
    // `CLUSTER MIGRATION IMPORT` and pairs of slots make an odd number of arguments.
    if args.len().is_multiple_of(2) {
        return Err(CmdError::Arity("cluster|migration".into()));
    }
    let slots = slot_pairs(args.iter_from(3))?;
    let me = view.me();
    if me.primary.is_some() {
        return refuse("ERR Only a master can import slots");
    }
    handover::check_primary(ctx)?;

    let owner = |slot| view.owner(slot).map(|owner| owner.id);
    let source = slots.iter().next().and_then(owner);
    let source = source.filter(|source| slots.iter().all(|slot| owner(slot) == Some(*source)));
    let source = source.ok_or("ERR slots belong to different source nodes")?;
    if source == me.id {
        return refuse("ERR this node is already the owner of the slot range");
    }
    if ctx.server.migrations.overlapping(&slots).is_some() {
        return Err(OVERLAP);
    }

    check_peer(ctx, source)?;
    handover::check_old_keys(ctx, &slots)?;

    let id = NodeId::random(ctx.rng);
    let nodes = [source, me.id];
    let unix_ms = ctx.now.unix_ms();
    let job = Job::new(id, Operation::Import, slots, nodes, unix_ms);
    add_job(ctx, job);
    ctx.reply.bulk(&id.digits());
    Ok(())
}
