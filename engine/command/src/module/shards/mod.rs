//! Fanout: how a handler asks the other shards of a cluster, for a command that needs the keys of all slots.
//!
//! Shape: the handler calls [`ask`] and keeps its progress. The executor sends the requests to the ports for clients, and
//! runs the client's request again when it has all answers. An [`Exchange`] does that for a query, so that the answers cover each
//! slot once. The client's node is the *coordinator*.

mod caller;
mod exchange;
mod part;

pub use caller::{on_behalf, refuse_all_but_nodes, run_for_node};
pub use exchange::{Answers, BAD_ANSWER, Exchange, RETRY, aside, is_error, without_errors};
pub use part::{INTERNAL, Part};

use super::may_suspend;
use crate::{CmdError, Ctx, Wait, Waiting};
use dovetail_base::Micros;

pub use crate::continuation::Answer;
pub use dovetail_base::node_id::NodeId;
pub use dovetail_base::slot_set::SlotSet;

/// A primary that has slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    /// The name of the node.
    pub id: NodeId,
    /// Whether it is this node.
    pub is_myself: bool,
    /// The checksum of the slots that it has in this node's view.
    pub slots: u64,
}

/// The requests that a handler sends to other nodes.
#[derive(Debug)]
pub struct Fanout {
    /// The nodes, each with the arguments of its request.
    pub requests: Vec<(NodeId, Vec<Vec<u8>>)>,
    /// The client's request does not run again before this time.
    pub not_before: Micros,
}

/// All shards, in the order of their names.
///
/// # Errors
/// When the cluster is down, or a slot has no owner or one that has failed.
pub fn list(ctx: &Ctx<'_>) -> Result<Vec<Shard>, CmdError> {
    ctx.server.shards()
}

/// Like [`list`], for a request that is about to ask them.
///
/// # Errors
/// Also in a transaction or a script, which cannot wait for other nodes.
pub fn reachable(ctx: &mut Ctx<'_>) -> Result<Vec<Shard>, CmdError> {
    if !may_suspend(ctx) {
        return Err(CmdError::fixed(
            "ERR this command needs other nodes of the cluster, so it cannot run in a transaction or a script",
        ));
    }
    list(ctx)
}

/// Whether a request that needs the keys of all slots must ask other nodes.
#[must_use]
pub fn is_spread(ctx: &Ctx<'_>) -> bool {
    ctx.server.is_cluster_node()
        && !ctx.replays_records()
        && !matches!(list(ctx).as_deref(), Ok([only]) if only.slots == own_slots(ctx))
}

/// The checksum of this node's slots; see [`Server::own_slots`](crate::Server::own_slots).
#[must_use]
pub fn own_slots(ctx: &Ctx<'_>) -> u64 {
    ctx.server.own_slots()
}

/// The slots whose keys this node shows: its own or those of its primary, and those that it imports key by key.
#[must_use]
pub fn served_slots(ctx: &Ctx<'_>) -> SlotSet {
    ctx.server.served_slots()
}

/// Sends each node its request, in RESP2. The client's request runs again when all nodes have
/// answered or failed, and `delay` has passed. [`keep`](super::keep) saves its progress until then.
pub fn ask(ctx: &mut Ctx<'_>, requests: Vec<(NodeId, Vec<Vec<u8>>)>, delay: Micros) -> Waiting {
    debug_assert!(may_suspend(ctx), "the request would not run again");
    let not_before = ctx.now.monotonic.plus(delay);
    ctx.server.wait(Wait::Nodes(Box::new(Fanout {
        requests,
        not_before,
    })))
}

/// Takes the answers to the last [`ask`] of the running request, in the order of its requests.
pub fn take_answers(ctx: &mut Ctx<'_>) -> Vec<Answer> {
    let request = ctx.server.request_number(ctx.conn);
    ctx.server
        .continuations_mut()
        .take_answers(ctx.conn, request)
}
