//! Describes the state of a node: as a view for the server, and as a record for `nodes.conf`.

use crate::flags::NodeFlags;
use crate::node::{ME, Node, NodeKey};
use crate::nodes_conf::{ClusterRecord, NodeRecord};
use crate::ownership::Ownership;
use crate::state::NodeState;
use crate::view::{ClusterView, NodeView};
use dovetail_base::Micros;

/// Builds the view (the cluster state with which the server answers commands) from the current state of the bus.
pub(crate) fn make_view(state: &NodeState, ownership: &Ownership) -> ClusterView {
    // The view needs this node first. The table yields it first, because it has the smallest `NodeKey`.
    let members = state.table.members();
    let mut view = ClusterView::new(members.map(|(_, node)| (view_of(state, node), &node.slots)));
    view.is_ok = state.is_ok;
    ownership.show_open(&mut view);
    view.must_pause_writes = state.failover.must_pause_writes();
    view.note_served_slots();
    view
}

pub(crate) fn view_of(state: &NodeState, node: &Node) -> NodeView {
    NodeView {
        id: node.id,
        address: node.address,
        announced: node.announced.clone(),
        primary: node.primary,
        has_failed: node.has_failed(),
        has_tls_first: state.links.uses_tls,
    }
}

/// The present state, as `nodes.conf` stores it.
pub(crate) fn make_record(state: &NodeState, ownership: &Ownership) -> ClusterRecord {
    let members = state.table.members();
    let nodes = members.map(|(key, node)| record_of(state, ownership, key, node));
    ClusterRecord {
        current_epoch: state.current_epoch,
        last_vote_epoch: state.last_vote_epoch,
        copied_slots: ownership.slots_with_copies().clone(),
        granted_slots: ownership.granted_slots.clone(),
        linearizable_shard: ownership.evidence.shard(),
        doubtful_slots: ownership.evidence.slots().clone(),
        orphaned_slots: ownership.orphaned.clone(),
        has_foreign_data: state.has_foreign_data,
        nodes: nodes.collect(),
    }
}

/// Describes one node as its line in `nodes.conf` and CLUSTER NODES does.
pub(crate) fn record_of(
    state: &NodeState,
    ownership: &Ownership,
    key: NodeKey,
    node: &Node,
) -> NodeRecord {
    let flags = node.flags.with(NodeFlags::MYSELF, key == ME);
    let ms = |at: Option<Micros>| at.map_or(0, |at| state.unix_ms(at));
    let open_slots = if key == ME {
        ownership.list_open()
    } else {
        Vec::new()
    };

    NodeRecord {
        id: node.id,
        address: node.address,
        hostname: node.announced.hostname.clone(),
        shard: node.shard,
        flags,
        primary: node.primary,
        ping_sent_ms: ms(node.ping_sent_at),
        pong_received_ms: ms(node.pong_received_at),
        config_epoch: state.table.shard_epoch(key),
        is_connected: key == ME || node.link.is_some_and(|link| state.links.is_open(link)),
        slots: node.slots.clone(),
        open_slots,
    }
}
