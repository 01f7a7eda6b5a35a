//! Describes the state of a node: as a view for the server, and as a record for `nodes.conf`.

use crate::flags::NodeFlags;
use crate::node::{ME, Node, NodeKey};
use crate::nodes_conf::{ClusterRecord, NodeRecord};
use crate::ownership::Ownership;
use crate::view::{ClusterView, NodeView};
use crate::world::World;
use dovetail_base::Micros;

/// Builds the view (the cluster state with which the server answers commands) from the current state of the bus.
pub(crate) fn make_view(world: &World, ownership: &Ownership) -> ClusterView {
    // The view needs this node first. The table yields it first, because it has the smallest `NodeKey`.
    let members = world.table.members();
    let mut view = ClusterView::new(members.map(|(_, node)| (view_of(world, node), &node.slots)));
    view.is_ok = world.is_ok;
    ownership.show_open(&mut view);
    view.must_pause_writes = world.failover.must_pause_writes();
    view.note_served_slots();
    view
}

pub(crate) fn view_of(world: &World, node: &Node) -> NodeView {
    NodeView {
        id: node.id,
        address: node.address,
        announced: node.announced.clone(),
        primary: node.primary,
        has_failed: node.has_failed(),
        has_tls_first: world.links.uses_tls,
    }
}

/// The present state, as `nodes.conf` stores it.
pub(crate) fn make_record(world: &World, ownership: &Ownership) -> ClusterRecord {
    let members = world.table.members();
    let nodes = members.map(|(key, node)| record_of(world, ownership, key, node));
    ClusterRecord {
        current_epoch: world.current_epoch,
        last_vote_epoch: world.last_vote_epoch,
        copied_slots: ownership.slots_with_copies().clone(),
        nodes: nodes.collect(),
    }
}

pub(crate) fn record_of(
    world: &World,
    ownership: &Ownership,
    key: NodeKey,
    node: &Node,
) -> NodeRecord {
    let flags = node.flags.with(NodeFlags::MYSELF, key == ME);
    let ms = |at: Option<Micros>| at.map_or(0, |at| world.unix_ms(at));
    let open_slots = match key == ME {
        true => ownership.list_open(),
        false => Vec::new(),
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
        config_epoch: world.table.shard_epoch(key),
        is_connected: key == ME || node.link.is_some_and(|link| world.links.is_open(link)),
        slots: node.slots.clone(),
        open_slots,
    }
}
