//! CLUSTER MIGRATESLOTS, CLUSTER MIGRATION and the other subcommands that move whole hash slots. The executor carries the
//! moves out; see `dovetail_slots`.

use super::{bus, replicas};
use dovetail_base::number::{parse_i64, parse_u64};
use dovetail_cluster::{ClusterView, NodeId, SLOTS, SlotSet};
use dovetail_connections::{PRIMARY, SessionFlags};
use dovetail_context::options::is;
use dovetail_context::{CmdError, Ctx, Outcome};
use dovetail_resp::Args;
use dovetail_slots::{Job, Operation, Stage};
use std::rc::Rc;

const NO_RANGES: CmdError = CmdError::fixed("ERR No slot ranges specified");
const OUT_OF_RANGE: CmdError = CmdError::fixed("ERR Invalid or out of range slot");
const OVERLAP: CmdError = CmdError::fixed("ERR Slot ranges in migrations overlap");
const BUSY: CmdError =
    CmdError::fixed("ERR Slot is already being imported on the target by a different migration");

/// The error for slots that CLUSTER SETSLOT has left migrating or importing: their keys may be split between two
/// nodes.
const HALF_MOVED: CmdError = CmdError::fixed(
    "ERR A move of these slots by SETSLOT was not finished. redis-cli --cluster fix finishes it",
);

/// Returns this node's current view of the cluster. Delays the client's reply until the changes made by slot moves
/// are saved in `nodes.conf`.
pub(super) fn view(ctx: &mut Ctx<'_>) -> Result<Rc<ClusterView>, CmdError> {
    Ok(bus(ctx)?.view())
}

/// Reads pairs of slots from word `at` on, up to the first word that is no number. Returns the slots and the index of that
/// word.
fn slot_ranges(args: &Args<'_>, mut at: usize) -> Result<(SlotSet, usize), CmdError> {
    let (mut slots, mut ranges) = (SlotSet::default(), Vec::new());
    let number = |at| args.try_get(at).and_then(parse_i64);
    while let Some(first) = number(at) {
        if args.try_get(at + 1).is_none() {
            return Err(CmdError::fixed("ERR No end slot for final slot range"));
        }
        let last = number(at + 1).ok_or(OUT_OF_RANGE)?;
        let slot = |number| u16::try_from(number).ok().filter(|slot| *slot < SLOTS);
        let (Some(from), Some(to)) = (slot(first), slot(last)) else {
            return Err(OUT_OF_RANGE);
        };
        if from > to {
            return Err(CmdError::text(format!(
                "ERR Start slot number {from} is greater than end slot number {to}."
            )));
        }
        if let Some((first, last)) = ranges
            .iter()
            .find(|(first, last)| from <= *last && *first <= to)
        {
            return Err(CmdError::text(format!(
                "ERR Slot range {from}-{to} overlaps with previous range {first}-{last}."
            )));
        }
        ranges.push((from, to));
        slots.extend(from..=to);
        at += 2;
    }
    match slots.is_empty() {
        true => Err(NO_RANGES),
        false => Ok((slots, at)),
    }
}

/// Whether word `at` is the option `wanted`. Accepts a trailing NUL byte, which valkey-cli 9.1 sends after
/// `SLOTSRANGE`.
pub(super) fn is_option(args: &Args<'_>, at: usize, wanted: &str) -> bool {
    let word = args.try_get(at);
    word.is_some_and(|word| is(word.strip_suffix(b"\0").unwrap_or(word), wanted))
}

pub(super) fn migrate_slots(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let view = view(ctx)?;
    let mut moves: Vec<(SlotSet, NodeId)> = Vec::new();
    let mut at = 2;
    while at < args.len() {
        if !is_option(args, at, "slotsrange") {
            return Err(CmdError::Syntax);
        }
        let (slots, next) = slot_ranges(args, at + 1)?;
        let Some(name) = args
            .try_get(next + 1)
            .filter(|_| is_option(args, next, "node"))
        else {
            return Err(CmdError::Syntax);
        };
        let target = known_primary(&view, name)?;
        if target == view.me().id {
            return Err(CmdError::fixed("ERR Target node can not be this node."));
        }
        if !slots.iter().all(|slot| view.is_mine(slot)) {
            return Err(CmdError::fixed("ERR Slots are not served by this node."));
        }
        let is_twice = |(other, _): &(SlotSet, NodeId)| slots.iter().any(|slot| other.has(slot));
        if moves.iter().any(is_twice) {
            return Err(OVERLAP);
        }
        if slots.iter().any(|slot| view.migrating.contains_key(&slot)) {
            return Err(HALF_MOVED);
        }
        if ctx.migrations.overlapping(&slots).is_some() {
            let text = "ERR Slots are already being migrated. CLUSTER GETSLOTMIGRATIONS shows by which job";
            return Err(CmdError::fixed(text));
        }
        moves.push((slots, target));
        at = next + 2;
    }
    let most = ctx.config.cluster.cluster_slot_migration_log_max_len;
    for (slots, target) in moves {
        let name = NodeId::random(ctx.rng);
        let nodes = [view.me().id, target];
        let job = Job::new(name, Operation::Export, slots, nodes, ctx.now.unix_ms());
        ctx.migrations.add(job, most);
    }
    ctx.reply.ok();
    Ok(())
}

fn known_primary(view: &ClusterView, name: &[u8]) -> Result<NodeId, CmdError> {
    let id = NodeId::parse(name);
    let id = id.ok_or_else(|| CmdError::quoting("ERR Invalid node name: ", name, ""))?;
    let mut nodes = view.nodes.iter();
    match nodes.any(|node| node.id == id && node.primary.is_none()) {
        true => Ok(id),
        false => Err(CmdError::quoting("ERR Unknown node name: ", name, "")),
    }
}

pub(super) fn list_jobs(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    view(ctx)?;
    let reply = &mut ctx.reply;
    reply.array(ctx.migrations.iter().count());
    for job in ctx.migrations.iter() {
        let ranges = ranges_text(&job.slots, " ");
        let fields: [(&str, &[u8]); 3] = [
            ("name", &job.name.digits()),
            ("operation", job.operation.name().as_bytes()),
            ("slot_ranges", ranges.as_bytes()),
        ];
        reply.map(if job.is_inherited { 10 } else { 12 });
        for (name, value) in fields {
            reply.field(name).bulk(value);
        }
        if !job.is_inherited {
            for (name, node) in [("target_node", job.target), ("source_node", job.source)] {
                reply.field(name).bulk(&node.digits());
            }
        }
        let times = [
            ("create_time", job.created_ms),
            ("last_update_time", job.updated_ms),
            ("last_ack_time", job.acked_ms),
        ];
        for (name, at_ms) in times {
            reply.field(name).unsigned(at_ms / 1000);
        }
        reply
            .field("state")
            .bulk(job.stage.name(job.operation).as_bytes());
        reply.field("message").bulk(job.message.as_bytes());
        reply.field("cow_size").count(0);
        reply
            .field("remaining_repl_size")
            .unsigned(job.unsent_bytes);
    }
    Ok(())
}

fn ranges_text(slots: &SlotSet, between: &str) -> String {
    let ranges = slots.ranges().into_iter();
    let ranges: Vec<String> = ranges
        .map(|(first, last)| format!("{first}-{last}"))
        .collect();
    ranges.join(between)
}

pub(super) fn cancel_jobs(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    view(ctx)?;
    match cancel(ctx, None) {
        0 => Err(CmdError::fixed("ERR No migrations ongoing")),
        _ => {
            ctx.reply.ok();
            Ok(())
        }
    }
}

/// Cancels the move `id`, or all moves. Returns how many it cancelled. It skips a move whose target may already be
/// taking over the slots.
fn cancel(ctx: &mut Ctx<'_>, id: Option<NodeId>) -> usize {
    let is_wanted = |job: &&Job| id.is_none_or(|id| job.id == id) && !job.is_inherited;
    let running = ctx.migrations.running().filter(is_wanted);
    let may_take_over = |job: &Job| match job.operation {
        Operation::Export => job.stage == Stage::Granted,
        Operation::Import => matches!(job.stage, Stage::Paused | Stage::Granted),
    };
    let running = running.filter(|job| !may_take_over(job));
    let names: Vec<NodeId> = running.map(|job| job.name).collect();
    let unix_ms = ctx.now.unix_ms();
    for name in &names {
        let why = "a client has cancelled it";
        ctx.migrations.end(*name, Stage::Cancelled, why, unix_ms);
    }
    names.len()
}

/// Handles CLUSTER SYNCSLOTS ESTABLISH, which begins a slot move. The executor handles the later SYNCSLOTS messages.
/// On a replica, this also handles the SYNCSLOTS messages from its primary.
pub(super) fn sync_slots(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if ctx.conn == PRIMARY {
        return replicas::hear(ctx, args);
    }
    let view = view(ctx)?;
    if !is_option(args, 2, "establish") {
        return Err(outside_of_job(args.get(2)));
    }
    let (source, name, slots) = establishment(args)?;
    if !view.nodes.iter().any(|node| node.id == source) {
        return Err(CmdError::fixed(
            "ERR Target node does not know the source node",
        ));
    }
    if view.me().primary.is_some() {
        return Err(CmdError::fixed("ERR Target node is a replica"));
    }
    let is_owner = |slot| view.owner(slot).is_some_and(|owner| owner.id == source);
    if !slots.iter().all(is_owner) {
        let text = "ERR Target node does not agree about current slot ownership";
        return Err(CmdError::fixed(text));
    }
    let has_keys = |slot| ctx.keyspace.iter().any(|db| db.count_in_slot(slot) > 0);
    let is_foreign = |slot| ctx.migrations.slots.is_foreign(slot);
    let is_half_moved =
        |slot| view.importing.contains_key(&slot) || (has_keys(slot) && !is_foreign(slot));
    if slots.iter().any(is_half_moved) {
        return Err(HALF_MOVED);
    }
    let (unix_ms, conn) = (ctx.now.unix_ms(), ctx.conn);
    let is_asked = |job: &&mut Job| {
        job.stage == Stage::Requested && job.source == source && job.slots == slots
    };
    if let Some(job) = ctx.migrations.running_mut().find(is_asked) {
        job.name = name;
        job.conn = Some(conn);
        job.enter(Stage::Connecting, unix_ms);
    } else if ctx.migrations.overlapping(&slots).is_some() {
        return Err(BUSY);
    } else {
        let mut job = Job::new(
            name,
            Operation::Import,
            slots,
            [source, view.me().id],
            unix_ms,
        );
        job.conn = Some(conn);
        job.enter(Stage::Connecting, unix_ms);
        let most = ctx.config.cluster.cluster_slot_migration_log_max_len;
        ctx.migrations.add(job, most);
    }
    ctx.migrations.has_news = true;
    let flags = SessionFlags(SessionFlags::SLOT_SOURCE.0 | SessionFlags::NO_EVICT.0);
    ctx.session().flags.set(flags);
    ctx.clients.update_memory(conn);
    ctx.reply.ok();
    Ok(())
}

/// The error for a CLUSTER SYNCSLOTS subcommand (`step`) from a connection that is not part of a slot move.
fn outside_of_job(step: &[u8]) -> CmdError {
    let step = step.to_ascii_uppercase();
    let known: [&[u8]; 7] = [
        b"ACK",
        b"SNAPSHOT-EOF",
        b"REQUEST-PAUSE",
        b"PAUSED",
        b"REQUEST-FAILOVER",
        b"FAILOVER-GRANTED",
        b"FINISH",
    ];
    match known.contains(&&step[..]) {
        true => {
            let why = " should only be used by slot migration clients";
            CmdError::quoting("ERR CLUSTER SYNCSLOTS ", &step, why)
        }
        false => CmdError::Syntax,
    }
}

/// Parses the arguments of CLUSTER SYNCSLOTS ESTABLISH: the source node, the name of the move, and the slots.
pub(super) fn establishment(args: &Args<'_>) -> Result<(NodeId, NodeId, SlotSet), CmdError> {
    let (mut source, mut name, mut slots) = (None, None, None);
    let mut at = 3;
    while at < args.len() {
        if is_option(args, at, "slotsrange") {
            let (found, next) = slot_ranges(args, at + 1)?;
            (slots, at) = (Some(found), next);
            continue;
        }
        let id = args.try_get(at + 1).and_then(NodeId::parse);
        match id {
            Some(_) if is_option(args, at, "source") => source = id,
            Some(_) if is_option(args, at, "name") => name = id,
            _ => return Err(CmdError::Syntax),
        }
        at += 2;
    }
    match (source, name, slots) {
        (Some(source), Some(name), Some(slots)) => Ok((source, name, slots)),
        _ => Err(CmdError::Syntax),
    }
}

pub(super) fn migration(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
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
    // Replace a malformed id by a random one, which matches no move.
    let id = id.map(|id| NodeId::parse(id).unwrap_or_else(|| NodeId::random(ctx.rng)));
    if is_option(args, 2, "cancel") {
        let cancelled = cancel(ctx, id);
        ctx.reply.count(cancelled);
        return Ok(());
    }
    if !is_option(args, 2, "status") {
        return Err(CmdError::Syntax);
    }
    let jobs = ctx.migrations.iter();
    let jobs: Vec<&Job> = jobs
        .filter(|job| id.is_none_or(|id| job.id == id))
        .collect();
    ctx.reply.array(jobs.len());
    for job in jobs {
        let fields = status_fields(job);
        ctx.reply.map(fields.len());
        for (name, value) in fields {
            ctx.reply.bulk(name.as_bytes());
            match parse_u64(value.as_bytes())
                .filter(|_| name.ends_with("time") || name.ends_with("ms"))
            {
                Some(number) => ctx.reply.unsigned(number),
                None => ctx.reply.bulk(value.as_bytes()),
            }
        }
    }
    Ok(())
}

/// The fields of a job in the reply of CLUSTER MIGRATION STATUS.
fn status_fields(job: &Job) -> Vec<(&'static str, String)> {
    let operation = match job.operation {
        Operation::Export => "migrate",
        Operation::Import => "import",
    };
    let state = match job.stage {
        Stage::Succeeded => "completed",
        stage => stage.name(job.operation),
    };
    let ended_ms = if job.stage.is_over() {
        job.updated_ms
    } else {
        0
    };
    vec![
        ("id", job.id.to_string()),
        ("slots", ranges_text(&job.slots, " ")),
        ("source", job.source.to_string()),
        ("dest", job.target.to_string()),
        ("operation", operation.to_owned()),
        ("state", state.to_owned()),
        ("last_error", job.message.clone()),
        ("retries", "0".to_owned()),
        ("create_time", job.created_ms.to_string()),
        ("start_time", job.created_ms.to_string()),
        ("end_time", ended_ms.to_string()),
        ("write_pause_ms", job.pause.as_millis().to_string()),
    ]
}

fn import(ctx: &mut Ctx<'_>, view: &ClusterView, args: &Args<'_>) -> Outcome {
    let (slots, end) = slot_ranges(args, 3)?;
    if end < args.len() {
        return Err(OUT_OF_RANGE);
    }
    let me = view.me();
    if me.primary.is_some() {
        return Err(CmdError::fixed("ERR Only a master can import slots"));
    }
    let owner = |slot| view.owner(slot).map(|owner| owner.id);
    let source = slots.iter().next().and_then(owner);
    let Some(source) =
        source.filter(|source| slots.iter().all(|slot| owner(slot) == Some(*source)))
    else {
        let text = "ERR All slots must belong to the same node";
        return Err(CmdError::fixed(text));
    };
    if source == me.id {
        return Err(CmdError::fixed("ERR This node already owns the slots"));
    }
    if ctx.migrations.overlapping(&slots).is_some() {
        return Err(OVERLAP);
    }
    let id = NodeId::random(ctx.rng);
    let job = Job::new(
        id,
        Operation::Import,
        slots,
        [source, me.id],
        ctx.now.unix_ms(),
    );
    let most = ctx.config.cluster.cluster_slot_migration_log_max_len;
    ctx.migrations.add(job, most);
    ctx.reply.bulk(&id.digits());
    Ok(())
}
