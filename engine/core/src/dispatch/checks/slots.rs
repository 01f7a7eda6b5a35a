//! MOVED, ASK and CROSSSLOT: whether this node serves the keys of a request, or which node does (`getNodeByQuery` in Redis).
//!
//! Clients see the first error, so the checks have the order of Redis.

use crate::client::SessionFlags;
use crate::cluster::client_side;
use crate::ctx::{Caller as _, ServerCtx};
use crate::dispatch::request_info::{
    commands_of_exec, each_arg_with_slot, each_key, request_flags, request_slots,
};
use dovetail_base::hash_slot::slot_of;
use dovetail_cluster::{ClusterView, NodeView};
use dovetail_command::keys::keys_of;
use dovetail_command::spec::{Flags, Traits};
use dovetail_command::{CmdError, CommandId, KeyFlags};
use dovetail_dataset::keyspace::Key;
use dovetail_resp::Args;
use std::cell::Cell;
use std::collections::BTreeSet;

const DOWN: CmdError = CmdError::fixed("CLUSTERDOWN The cluster is down");
const READS_ONLY: CmdError =
    CmdError::fixed("CLUSTERDOWN The cluster is down and only accepts read commands");
const UNASSIGNED: CmdError = CmdError::fixed("CLUSTERDOWN Hash slot not served");
const CROSSES_SLOTS: CmdError =
    CmdError::fixed("CROSSSLOT Keys in request don't hash to the same slot");
const TRY_AGAIN: CmdError =
    CmdError::fixed("TRYAGAIN Multiple keys request during rehashing of slot");
const HANDED_OVER: CmdError =
    CmdError::fixed("TRYAGAIN The hash slot is being handed over to another shard");

/// The hash slots that a script may use.
#[derive(Debug, Default)]
pub(crate) struct ScriptSlots {
    /// The script may use only one slot. Otherwise it may use any slot that this node serves.
    is_single: bool,
    /// That slot. `None` until the script uses a key.
    used: Cell<Option<u16>>,
    /// Outside a cluster: the script is counted in `cluster_incompatible_ops` already.
    is_counted: Cell<bool>,
}

impl ScriptSlots {
    /// Limits a script to one slot: that of its first declared key, or of the first key that it uses. `keys` is the
    /// number of declared keys.
    pub(crate) fn one_of(args: &Args<'_>, keys: usize) -> Self {
        let first = args.try_get(3).filter(|_| keys > 0);
        Self {
            is_single: true,
            used: Cell::new(first.map(slot_of)),
            ..Self::default()
        }
    }

    fn accept(&self, slot: u16) -> bool {
        if !self.is_single {
            return true;
        }
        let used = self.used.get().unwrap_or(slot);
        self.used.set(Some(used));
        used == slot
    }
}

/// Counts how many distinct keys of a request exist on this node, and how many are missing.
#[derive(Clone, Copy, Debug)]
struct Presence {
    here: usize,
    missing: usize,
}

/// A shortcut for the cluster checks: true if the request has one key, this node serves its slot, and ASKING is not
/// in effect. It reuses the slot that was computed when the key was prefetched.
#[inline]
pub(crate) fn serves_only_key(
    ctx: &ServerCtx<'_>,
    flags: SessionFlags,
    command: CommandId,
) -> bool {
    let (Some(bus), Some((_, hash))) = (ctx.server.cluster.as_deref(), ctx.first_key_hash) else {
        return false;
    };
    ctx.commands.row(command).only_key > 0
        && !flags.intersects(SessionFlags::ASKING_STATE)
        && bus.present_view().serves(Key::slot_in(hash))
        && !ctx.server.migrations.withholds(Key::slot_in(hash))
}

/// Checks that this node serves the keys of a client's request.
///
/// # Errors
/// A redirection to the node that serves them, or the reason why no node can.
pub(crate) fn check_slots(
    ctx: &mut ServerCtx<'_>,
    flags: SessionFlags,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    if ctx.server.cluster.is_none() || serves_only_key(ctx, flags, command) {
        return Ok(());
    }
    let is_asking = take_asking(ctx, flags);
    judge_slots(ctx, flags, is_asking, command, args)
}

/// Checks the hash slots of a command that a script calls. Its keys may be ones that the script has not declared.
pub(super) fn check_slots_in_script(
    ctx: &mut ServerCtx<'_>,
    slots: &ScriptSlots,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    let Some(bus) = ctx.server.cluster.as_deref() else {
        count_incompatible_script(ctx, slots, command, args);
        return Ok(());
    };

    let view = bus.present_view();
    let mut first_slot = None;
    let mut are_here = true;
    each_key(ctx, command, args, &mut |key| {
        let slot = slot_of(key);
        // All keys must be in one slot, which this shard owns or imports, and which no slot
        // migration keeps from clients.
        are_here &= *first_slot.get_or_insert(slot) == slot
            && !ctx.server.migrations.withholds(slot)
            && (view.is_in_my_shard(slot) || view.importing.contains_key(&slot));
    });

    let traits = ctx.commands.row(command).spec.traits;
    if !traits.intersects(Traits::MOVES_KEYS)
        && first_slot.is_some_and(|slot| view.migrating.contains_key(&slot))
    {
        // If the slot is migrating, a key that is missing here may be on the target node already.
        are_here &= presence(ctx, command, args).missing == 0;
    }

    match first_slot {
        _ if !are_here => Err(CmdError::fixed(
            "ERR Script attempted to access a non local key in a cluster node",
        )),
        Some(slot) if !slots.accept(slot) => Err(CmdError::fixed(
            "ERR Script attempted to access keys that do not hash to the same slot",
        )),
        _ => Ok(()),
    }
}

/// Outside a cluster: counts a script once if a cluster would refuse one of its sampled commands because of their slots.
fn count_incompatible_script(
    ctx: &mut ServerCtx<'_>,
    slots: &ScriptSlots,
    command: CommandId,
    args: &Args<'_>,
) {
    if !ctx.server.stats.samples_compatibility() || slots.is_counted.get() {
        return;
    }

    let used = request_slots(ctx, command, args);
    if used.is_cross_slot || used.first.is_some_and(|slot| !slots.accept(slot)) {
        slots.is_counted.set(true);
        ctx.server.stats.count_incompatible();
    }
}

/// Whether a request that has a slot names only shard channels, and no keys.
fn has_only_channels(ctx: &ServerCtx<'_>, command: CommandId) -> bool {
    let mut queue = commands_of_exec(ctx, command);
    if queue.len() == 0 {
        return ctx.commands.row(command).flags.intersects(Flags::PUBSUB);
    }

    queue.all(|queued| {
        let row = ctx.commands.row(queued.command);
        row.flags.intersects(Flags::PUBSUB)
            || keys_of(row.spec, &queued.args).is_ok_and(|keys| keys.is_empty())
    })
}

/// Consumes the client's ASKING flag. Returns whether the client sent ASKING just before this request, or before its
/// MULTI.
fn take_asking(ctx: &mut ServerCtx<'_>, flags: SessionFlags) -> bool {
    if !flags.intersects(SessionFlags::ASKING_STATE) {
        return false;
    }
    let session = ctx.session();
    let is_new = session.take_flags(SessionFlags::ASKING);
    let applies = is_new || flags.intersects(SessionFlags::MULTI);
    session.put_flags(SessionFlags::ASKED, applies);
    applies
}

/// Decides whether this node serves a request. `is_asking` says that the client has sent ASKING.
///
/// # Errors
/// The redirection (MOVED, ASK), or why no node serves it now (CROSSSLOT, TRYAGAIN, CLUSTERDOWN).
#[cold]
pub(crate) fn judge_slots(
    ctx: &ServerCtx<'_>,
    flags: SessionFlags,
    is_asking: bool,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    let Some(bus) = ctx.server.cluster.as_deref() else {
        return Ok(());
    };

    let view = bus.present_view();
    let slots = request_slots(ctx, command, args);
    let Some(slot) = slots.first else {
        return Ok(());
    };
    let owner = view.owner(slot).ok_or(UNASSIGNED)?;
    if slots.is_cross_slot {
        return Err(CROSSES_SLOTS);
    }

    let row = ctx.commands.row(command);
    let writes = request_flags(ctx, command, args)
        .any
        .intersects(Flags::WRITE);
    let is_for_channels = !writes && has_only_channels(ctx, command);
    if !view.is_ok {
        check_when_down(ctx, is_for_channels, writes)?;
    }

    if is_for_channels {
        // A slot's owner serves its shard channels until the whole slot has moved to another node.
        return if view.is_in_my_shard(slot) {
            Ok(())
        } else {
            Err(redirection(ctx, "MOVED", slot, owner))
        };
    }

    let may_read_replica = flags.intersects(SessionFlags::READS_REPLICA) && !writes;
    let is_replica_read = may_read_replica && view.me().primary == Some(owner.id);
    let moves_keys = row.spec.traits.intersects(Traits::MOVES_KEYS);
    if view.is_mine(slot) || is_replica_read {
        check_open(ctx, slot)?;
        return match migration_target(view, slot) {
            Some(target) if !moves_keys => check_migrating_keys(ctx, slot, target, command, args),
            _ => Ok(()),
        };
    }

    let is_importing = view.importing.contains_key(&slot);
    if is_importing && moves_keys {
        // Allow MIGRATE on an importing slot: `redis-cli --cluster fix` uses it to return keys to the owner.
        return Ok(());
    }
    if is_importing && (is_asking || row.flags.intersects(Flags::ASKING)) {
        return check_importing_keys(ctx, command, args);
    }

    Err(redirection(ctx, "MOVED", slot, owner))
}

/// The node to which `slot` is migrating key by key, if any.
fn migration_target(view: &ClusterView, slot: u16) -> Option<&NodeView> {
    let target_id = view.migrating.get(&slot)?;
    view.nodes.iter().find(|node| node.id == *target_id)
}

/// Checks a request for a migrating slot. Keys that are missing here may be on `target` already.
fn check_migrating_keys(
    ctx: &ServerCtx<'_>,
    slot: u16,
    target: &NodeView,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    match presence(ctx, command, args) {
        Presence { missing: 0, .. } => Ok(()),
        Presence { here: 0, .. } => Err(redirection(ctx, "ASK", slot, target)),
        _ => Err(TRY_AGAIN),
    }
}

/// Checks a request for an importing slot. A request for several keys needs all of them here: the
/// others may be on the source node.
fn check_importing_keys(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    let Presence { here, missing } = presence(ctx, command, args);
    if here + missing > 1 && missing > 0 {
        return Err(TRY_AGAIN);
    }
    Ok(())
}

/// Refuses a slot that the bus still gives to this shard, although it is closed or undecided. During the short pause of a
/// handover, the request is postponed instead.
fn check_open(ctx: &ServerCtx<'_>, slot: u16) -> Result<(), CmdError> {
    let held = ctx.server.clients.held_slots();
    if ctx.server.migrations.withholds(slot) && !held.is_some_and(|held| held.with_reads.has(slot))
    {
        Err(HANDED_OVER)
    } else {
        Ok(())
    }
}

/// Refuses the command of a blocked client if its slot is closed or undecided. The bus may tell of that much later.
pub(super) fn check_slot_of_blocked(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    if ctx.server.cluster.is_none() {
        return Ok(());
    }
    match request_slots(ctx, command, args).first {
        Some(slot) if ctx.server.migrations.withholds(slot) => Err(HANDED_OVER),
        _ => Ok(()),
    }
}

fn check_when_down(
    ctx: &ServerCtx<'_>,
    is_for_channels: bool,
    writes: bool,
) -> Result<(), CmdError> {
    let config = &ctx.config.cluster;
    if is_for_channels {
        return if config.cluster_allow_pubsubshard_when_down {
            Ok(())
        } else {
            Err(DOWN)
        };
    }
    match (config.cluster_allow_reads_when_down, writes) {
        (false, _) => Err(DOWN),
        (true, true) => Err(READS_ONLY),
        (true, false) => Ok(()),
    }
}

/// Counts the distinct keys of a request that exist on this node, and those that do not.
fn presence(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> Presence {
    let mut here = BTreeSet::new();
    let mut missing = BTreeSet::new();
    let db = ctx.keyspace.peek_db(ctx.db);
    each_arg_with_slot(ctx, command, args, &mut |arg, flags| {
        let key = ctx.keyspace.key(arg);
        let keys = if db.peek(&key).is_some() {
            &mut here
        } else {
            &mut missing
        };
        if !flags.intersects(KeyFlags::NOT_KEY) {
            keys.insert(arg.to_vec());
        }
    });

    Presence {
        here: here.len(),
        missing: missing.len(),
    }
}

/// The error that sends a client to another node.
fn redirection(ctx: &ServerCtx<'_>, kind: &str, slot: u16, node: &NodeView) -> CmdError {
    let client = client_side(ctx);
    let host = node.client_host(client).unwrap_or_default();
    CmdError::text(format!("{kind} {slot} {host}:{}", node.client_port(client)))
}

/// Whether an error redirects the client to another node, or says that no node can serve its keys. Cluster clients
/// recognize such an error by its first word.
pub(crate) fn is_redirection(error: &CmdError) -> bool {
    let line = error.line();
    let codes = ["MOVED ", "ASK ", "CROSSSLOT ", "TRYAGAIN ", "CLUSTERDOWN "];
    codes.iter().any(|code| line.starts_with(code.as_bytes()))
}
