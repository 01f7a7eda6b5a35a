//! How a handler asks the other nodes of a cluster, for a command that needs the keys of all slots.
//!
//! Shape: the handler calls [`ask`] and keeps its progress. The executor sends the requests to the ports for clients, and
//! runs the client's request again when it has all answers.

use super::may_suspend;
use crate::{CmdError, Ctx, Wait};
use dovetail_base::Micros;
use dovetail_cluster::{ClusterBus, ClusterView};

pub use dovetail_cluster::{NodeId, SlotSet};
pub use dovetail_connections::unfinished::Answer;

const DOWN: CmdError = CmdError::fixed("CLUSTERDOWN The cluster is down");
const UNASSIGNED: CmdError = CmdError::fixed("CLUSTERDOWN Hash slot not served");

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

/// What a handler wants to know from other nodes.
#[derive(Debug)]
pub struct Inquiry {
    /// The nodes, each with the words of its request.
    pub requests: Vec<(NodeId, Vec<Vec<u8>>)>,
    /// The client's request does not run again before this time.
    pub not_before: Micros,
}

fn view<'a>(ctx: &'a Ctx<'_>) -> Option<&'a ClusterView> {
    ctx.cluster.as_deref().map(ClusterBus::present_view)
}

/// All shards, in the order of their names.
///
/// # Errors
/// When the cluster is down, or a slot has no owner or one that has failed.
pub fn list(ctx: &Ctx<'_>) -> Result<Vec<Shard>, CmdError> {
    let view = view(ctx).filter(|view| view.is_ok).ok_or(DOWN)?;
    if !view.has_all_owners() || view.owners().any(|(node, _)| node.has_failed) {
        return Err(UNASSIGNED);
    }
    let shards = view.owners().map(|(node, slots)| Shard {
        id: node.id,
        is_myself: node.id == view.me().id,
        slots,
    });
    let mut shards: Vec<Shard> = shards.collect();
    shards.sort_unstable_by_key(|shard| shard.id);
    Ok(shards)
}

/// The checksum of this node's slots. It is 0, as that of a node without slots, while the shards may not have all their keys:
/// when the cluster is down for this node, and when it sends a slot key by key to a node that is no shard yet.
#[must_use]
pub fn own_slots(ctx: &Ctx<'_>) -> u64 {
    let is_whole = |view: &&ClusterView| {
        let is_shard = |id: &NodeId| view.owners().any(|(node, _)| node.id == *id);
        view.is_ok && view.migrating.values().all(is_shard)
    };
    let view = view(ctx).filter(is_whole);
    view.map_or(0, ClusterView::my_checksum)
}

/// The slots whose keys this node shows: its own or those of its primary, and those that it imports key by key.
#[must_use]
pub fn served_slots(ctx: &Ctx<'_>) -> SlotSet {
    view(ctx).map_or_else(SlotSet::default, |view| {
        let mut slots = view.slots_of_shard().clone();
        slots.extend(view.importing.keys().copied());
        slots
    })
}

/// Sends each node its request, in RESP2. The handler must then call [`keep`](super::keep) and return `Ok` without a reply.
/// Its request runs again when all nodes have answered or failed, and `delay` has passed.
pub fn ask(ctx: &mut Ctx<'_>, requests: Vec<(NodeId, Vec<Vec<u8>>)>, delay: Micros) {
    debug_assert!(may_suspend(ctx), "the request would not run again");
    let not_before = ctx.now.monotonic.plus(delay);
    ctx.wait(Wait::Nodes(Box::new(Inquiry {
        requests,
        not_before,
    })));
}

/// Takes the answers to the last [`ask`] of the running request, in the order of its requests.
pub fn take_answers(ctx: &mut Ctx<'_>) -> Vec<Answer> {
    let request = ctx.session().commands;
    ctx.clients.unfinished.take_answers(ctx.conn, request)
}
