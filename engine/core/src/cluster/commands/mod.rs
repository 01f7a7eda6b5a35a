//! CLUSTER, and the other commands that only nodes of a cluster need: CLUSTERSCAN, NODEAUTH, TRIMSLOTS, READONLY, READWRITE
//! and ASKING.
//!
//! Shape: the handlers parse the arguments and call the cluster bus, which makes the decisions and holds the state.
//! The state that they change or show is on disk before the client gets the reply.
//! Not here: the MOVED and ASK redirections (`dispatch::checks::slots`).

mod handover;
mod members;
mod migration;
mod proof;
mod replicas;
mod scan;
mod slot_stats;
mod slots;
mod topology;
mod trim;

pub(crate) use migration::NO_MIGRATION_WITH_REDIS;
pub(crate) use replicas::{SlotStates, follow_snapshot};

use crate::client::SessionFlags;
use crate::ctx::{Caller as _, ServerCtx, ServerHandler, ServerSpec, container, server_spec};
use dovetail_base::number::parse_i64;
use dovetail_cluster::{ClusterBus, NodeId, Refused, SLOTS, SlotSet};
use dovetail_command::rows::{ANY_STATE, FAST_ANY_STATE, SPECIAL, VARIES};
use dovetail_command::spec::{Categories, Databases, Traits};
use dovetail_command::{CmdError, Flags, Group, KeyFlags, Keys, Outcome};
use dovetail_resp::Args;

const OPERATORS: Flags = Flags::ADMIN
    .union(Flags::STALE)
    .union(Flags::NO_ASYNC_LOADING);
const READERS: Flags = Flags::ADMIN.union(ANY_STATE);

const N_SLOTS: &str = "O(N) where N is the number of slots";
const N_NODES: &str = "O(N) where N is the number of nodes";

/// The row of an administrative CLUSTER subcommand.
const fn admin(
    name: &'static str,
    arity: i16,
    since: &'static str,
    run: ServerHandler,
) -> ServerSpec {
    server_spec(name, arity, run)
        .of(Group::Cluster, since, "O(1)")
        .flags(OPERATORS)
}

/// The row of a CLUSTER subcommand that any client may use, also while the dataset is loaded.
const fn ask(
    name: &'static str,
    arity: i16,
    since: &'static str,
    run: ServerHandler,
) -> ServerSpec {
    server_spec(name, arity, run)
        .of(Group::Cluster, since, "O(1)")
        .flags(ANY_STATE)
}

pub(crate) const SPECS: &[ServerSpec] = &[
    server_spec("asking", 1, asking)
        .of(Group::Cluster, "3.0.0", "O(1)")
        .flags(Flags::FAST)
        .categories(Categories::CONNECTION)
        .doc(
            "",
            "Lets the next command use keys of a slot that is being moved to this node.",
        ),
    container("cluster", Group::Cluster, "3.0.0")
        .doc(
            "",
            "Shows and changes the cluster that this node belongs to.",
        )
        .subcommands(SUBCOMMANDS),
    server_spec("clusterscan", -2, scan::cluster_scan)
        .of(
            Group::Cluster,
            "9.1.0",
            "O(1) for a call, O(N) for a walk over all N keys of the cluster",
        )
        .flags(Flags::READONLY)
        .categories(Categories::KEYSPACE)
        .keys(&[Keys::first(KeyFlags::NOT_KEY)])
        .tips(SPECIAL)
        .doc(
            "cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot]",
            "Iterates over the keys of all nodes, a few at a time.",
        ),
    server_spec("nodeauth", 7, proof::nodeauth)
        .of(
            Group::Cluster,
            "8.0.0",
            "O(N) where N is the number of passwords of the user",
        )
        .flags(
            FAST_ANY_STATE
                .union(Flags::NOSCRIPT)
                .union(Flags::NO_AUTH)
                .union(Flags::ALLOW_BUSY),
        )
        .categories(Categories::CONNECTION)
        .doc(
            "username initiator-id responder-id address nonce proof",
            "Internal: proves to another node that this one knows the password of a user.",
        ),
    server_spec("readonly", 1, readonly)
        .of(Group::Cluster, "3.0.0", "O(1)")
        .flags(FAST_ANY_STATE)
        .categories(Categories::CONNECTION)
        .doc(
            "",
            "Lets the connection read keys from a replica, which may lack the newest changes.",
        ),
    server_spec("readwrite", 1, readwrite)
        .of(Group::Cluster, "3.0.0", "O(1)")
        .flags(FAST_ANY_STATE)
        .categories(Categories::CONNECTION)
        .doc("", "Ends the effect of READONLY."),
    server_spec("trimslots", -5, trim::trim_slots)
        .of(
            Group::Server,
            "8.4.0",
            "O(N) where N is the number of keys in the slots",
        )
        .flags(Flags::WRITE)
        .categories(Categories::KEYSPACE.union(Categories::DANGEROUS))
        .databases(Databases::All)
        .doc(
            "RANGES numranges start-slot end-slot [start-slot end-slot ...]",
            "Removes the keys of slots that this node does not serve.",
        ),
];

const SUBCOMMANDS: &[ServerSpec] = &[
    admin("addslots", -3, "3.0.0", slots::add)
        .cost(N_SLOTS)
        .doc("slot [slot ...]", "Gives slots without an owner to this node."),
    admin("addslotsrange", -4, "7.0.0", slots::add)
        .cost(N_SLOTS)
        .doc(
            "start-slot end-slot [start-slot end-slot ...]",
            "Gives ranges of slots without an owner to this node.",
        ),
    admin("bumpepoch", 2, "3.0.0", members::bump_epoch)
        .tips(VARIES)
        .doc("", "Gives the slots of this node the highest epoch."),
    admin("cancelslotmigrations", 2, "9.0.0", migration::cancel_jobs)
        .doc("", "Cancels all moves of slots that this node takes part in."),
    ask("count-failure-reports", 3, "3.0.0", members::count_failure_reports)
        .cost("O(N) where N is the number of reports")
        .flags(READERS)
        .tips(VARIES)
        .doc("node-id", "Counts the primaries that cannot reach a node."),
    ask("countkeysinslot", 3, "3.0.0", slots::count_keys)
        .flags(Flags::STALE)
        .databases(Databases::SelectedAlways)
        .doc("slot", "Counts the keys of a slot in the selected database."),
    admin("delslots", -3, "3.0.0", slots::remove)
        .cost(N_SLOTS)
        .doc("slot [slot ...]", "Makes this node forget who owns slots."),
    admin("delslotsrange", -4, "7.0.0", slots::remove)
        .cost(N_SLOTS)
        .doc(
            "start-slot end-slot [start-slot end-slot ...]",
            "Makes this node forget who owns ranges of slots.",
        ),
    admin("failover", -2, "3.0.0", members::failover).doc(
        "[FORCE | TAKEOVER]",
        "Makes this replica the primary of its shard.",
    ),
    admin("flushslot", -3, "9.0.0", slots::flush_keys)
        .cost("O(N) where N is the number of keys in the slot")
        .flags(Flags::ADMIN.union(Flags::WRITE).union(Flags::NO_ASYNC_LOADING))
        .categories(Categories::KEYSPACE)
        .databases(Databases::All)
        .doc("slot [ASYNC | SYNC]", "Removes all keys of a slot."),
    admin("flushslots", 2, "3.0.0", slots::flush)
        .doc("", "Makes this node forget its own slots."),
    admin("forget", 3, "3.0.0", members::forget)
        .doc("node-id", "Removes a node from the cluster."),
    ask("getkeysinslot", 4, "3.0.0", slots::get_keys)
        .cost("O(N) where N is the number of returned keys")
        .flags(Flags::STALE)
        .databases(Databases::SelectedAlways)
        .tips(VARIES)
        .doc("slot count", "Returns keys of a slot in the selected database."),
    admin("getslotmigrations", 2, "9.0.0", migration::list_jobs)
        .doc("", "Lists the moves of slots that this node takes part in."),
    ask("help", 2, "5.0.0", help)
        .doc("", "Explains the subcommands."),
    ask("info", 2, "3.0.0", topology::info)
        .tips(VARIES)
        .doc("", "Returns figures about the cluster."),
    ask("keyslot", 3, "3.0.0", slots::of_key)
        .cost("O(N) where N is the length of the key")
        .doc("key", "Returns the slot of a key."),
    ask("links", 2, "7.0.0", topology::links)
        .cost(N_NODES)
        .tips(VARIES)
        .doc("", "Lists the connections between this node and the others."),
    admin("meet", -4, "3.0.0", members::meet)
        .history(&[("4.0.0", "`cluster-bus-port`.")])
        .doc(
            "ip port [cluster-bus-port]",
            "Takes another node into the cluster.",
        ),
    admin("migrateslots", -4, "9.0.0", migration::migrate_slots)
        .cost(N_SLOTS)
        .doc(
            "SLOTSRANGE start-slot end-slot [start-slot end-slot ...] NODE node-id [ID task-id]",
            "Gives slots of this node to another one, with all keys and while clients write.",
        ),
    admin("migration", -4, "8.4.0", migration::migration)
        .cost(N_SLOTS)
        .doc(
            "<IMPORT start-slot end-slot [start-slot end-slot ...] | CANCEL <ID task-id | ALL> | STATUS <ID task-id | ALL>>",
            "Gets slots from another node, with all keys and while clients write.",
        ),
    ask("myid", 2, "3.0.0", topology::my_id).doc("", "Returns the name of this node."),
    ask("myshardid", 2, "7.2.0", topology::my_shard_id)
        .tips(VARIES)
        .doc("", "Returns the name of the shard of this node."),
    ask("nodes", 2, "3.0.0", topology::nodes)
        .cost(N_NODES)
        .tips(VARIES)
        .doc("", "Describes all nodes, one per line."),
    ask("replicas", 3, "5.0.0", topology::replicas)
        .cost(N_NODES)
        .flags(READERS)
        .tips(VARIES)
        .doc("node-id", "Describes the replicas of a primary."),
    admin("replicate", -3, "3.0.0", members::replicate)
        .history(&[("9.0.0", "`NO ONE`.")])
        .doc(
            "<node-id | NO ONE>",
            "Makes this node a replica of a primary, or an empty primary.",
        ),
    ask("reset", -2, "3.0.0", members::reset)
        .cost(N_NODES)
        .flags(Flags::ADMIN.union(Flags::STALE).union(Flags::NOSCRIPT))
        .doc("[HARD | SOFT]", "Makes this node leave the cluster."),
    admin("saveconfig", 2, "3.0.0", members::save_config)
        .doc("", "Writes the state of the cluster to the disk."),
    admin("set-config-epoch", 3, "3.0.0", members::set_config_epoch)
        .doc("config-epoch", "Sets the epoch of the slots of a new node."),
    admin("setslot", -4, "3.0.0", slots::set)
        .flags(OPERATORS.union(Flags::MAY_REPLICATE))
        .history(&[("8.0.0", "`TIMEOUT`.")])
        .doc(
            "slot <IMPORTING node-id | MIGRATING node-id | NODE node-id | STABLE> [TIMEOUT timeout]",
            "Begins or ends the move of a slot, or gives it to a node.",
        ),
    ask("shards", 2, "7.0.0", topology::shards)
        .cost(N_NODES)
        .tips(VARIES)
        .doc("", "Lists the shards with their slots and nodes."),
    ask("slaves", 3, "3.0.0", topology::replicas)
        .cost(N_NODES)
        .flags(READERS)
        .tips(VARIES)
        .deprecated("5.0.0", "`CLUSTER REPLICAS`")
        .doc("node-id", "Describes the replicas of a primary."),
    ask("slot-stats", -4, "8.0.0", slot_stats::slot_stats)
        .cost("O(N*log(N)) where N is the number of slots")
        .tips(&["nondeterministic_output", "request_policy:all_shards"])
        .doc(
            "<SLOTSRANGE start-slot end-slot | ORDERBY metric [LIMIT limit] [ASC | DESC]>",
            "Returns figures about the slots of this node.",
        ),
    ask("slots", 2, "3.0.0", topology::slots)
        .cost(N_SLOTS)
        .tips(VARIES)
        .history(&[
            ("4.0.0", "The names of the nodes."),
            ("7.0.0", "Further addresses of each node."),
        ])
        .doc("", "Lists the ranges of slots with their nodes."),
    admin("syncslots", -3, "9.0.0", migration::sync_slots)
        .cost(N_SLOTS)
        .internal()
        .traits(Traits::CONCERNS_REPLICAS)
        .doc("arg [arg ...]", "Nodes send it to each other while slots move."),
];

fn asking(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    set_flag(ctx, SessionFlags::ASKING, true)
}

fn readonly(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    set_flag(ctx, SessionFlags::READS_REPLICA, true)
}

fn readwrite(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    set_flag(ctx, SessionFlags::READS_REPLICA, false)
}

fn set_flag(ctx: &mut ServerCtx<'_>, flag: SessionFlags, is_on: bool) -> Outcome {
    // Also without a cluster, replicas answer reads only after READONLY in a linearizable shard, and for clients that
    // follow redirections.
    let needs_readonly =
        ctx.server.replication.is_linearizable() || ctx.session().has(SessionFlags::CAPA_REDIRECT);
    if flag != SessionFlags::READS_REPLICA || !needs_readonly {
        require_cluster(ctx)?;
    }
    ctx.session().put_flags(flag, is_on);
    ctx.reply.ok();
    Ok(())
}

fn help(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    require_cluster(ctx)?;
    dovetail_command::docs::help(ctx, "cluster");
    Ok(())
}

const DISABLED: CmdError = CmdError::fixed("ERR This instance has cluster support disabled");

/// Returns the cluster bus of this node. Delays the client's reply until the state of the bus is saved in
/// `nodes.conf`.
fn bus<'b>(ctx: &'b mut ServerCtx<'_>) -> Result<&'b mut ClusterBus, CmdError> {
    cluster_state(ctx).ok_or(DISABLED)
}

/// Checks that cluster mode is enabled, for commands that do not need the cluster bus.
fn require_cluster(ctx: &ServerCtx<'_>) -> Outcome {
    ctx.server.cluster.as_ref().map(|_| ()).ok_or(DISABLED)
}

fn refusal(refused: Refused) -> CmdError {
    CmdError::text(format!("ERR {refused}"))
}

/// Replies OK, or returns the error for a request that the cluster bus has refused.
fn finish(ctx: &mut ServerCtx<'_>, result: Result<(), Refused>) -> Outcome {
    result.map_err(refusal)?;
    ctx.reply.ok();
    Ok(())
}

fn node_id(arg: &[u8]) -> Result<NodeId, CmdError> {
    let id = NodeId::parse(arg);
    id.ok_or_else(|| CmdError::quoting("ERR Unknown node ", arg, ""))
}

fn slot(arg: &[u8]) -> Result<u16, CmdError> {
    let slot = parse_i64(arg).and_then(valid_slot);
    Ok(slot.ok_or("ERR Invalid or out of range slot")?)
}

/// `number` as a hash slot; `None` if there is no such slot.
fn valid_slot(number: impl TryInto<u16>) -> Option<u16> {
    number.try_into().ok().filter(|slot| *slot < SLOTS)
}

/// Reads pairs of a first and a last slot, with the errors of Redis.
fn slot_pairs<'w>(args: impl IntoIterator<Item = &'w [u8]>) -> Result<SlotSet, CmdError> {
    let mut slots = SlotSet::default();
    let mut args = args.into_iter();
    while let Some(first) = args.next() {
        let (first, last) = (slot(first)?, slot(args.next().ok_or(CmdError::Syntax)?)?);
        if first > last {
            return Err(CmdError::text(format!(
                "ERR start slot number {first} is greater than end slot number {last}"
            )));
        }

        if let Some(twice) = (first..=last).find(|slot| slots.has(*slot)) {
            let text = format!("ERR Slot {twice} specified multiple times");
            return Err(CmdError::text(text));
        }
        slots.extend(first..=last);
    }
    Ok(slots)
}

fn has_keys(ctx: &ServerCtx<'_>) -> bool {
    ctx.keyspace.iter().any(|db| !db.is_empty())
}

/// The cluster bus, for a command that shows or changes its state; `None` outside a cluster. Also delays the
/// reply until that state is saved in `nodes.conf`.
pub(crate) fn cluster_state<'c>(ctx: &'c mut ServerCtx<'_>) -> Option<&'c mut ClusterBus> {
    await_cluster(ctx);
    ctx.server.cluster.as_deref_mut()
}

/// Delays the reply until `nodes.conf` holds the state that the cluster bus has at the end of this iteration.
pub(crate) fn await_cluster(ctx: &mut ServerCtx<'_>) {
    if let Some(bus) = ctx.server.cluster.as_deref()
        && let Some(conn) = ctx.server.clients.get_mut(ctx.conn)
    {
        conn.delayed_mut().await_cluster(bus.next_version());
    }
}
