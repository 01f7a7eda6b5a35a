//! The shards of the cluster, for commands that need the keys of all hash slots.

use super::SlotMigrations;
use dovetail_cluster::{ClusterView, NodeId, SlotSet};
use dovetail_command::CmdError;
use dovetail_command::module::shards::Shard;

const DOWN: CmdError = CmdError::fixed("CLUSTERDOWN The cluster is down");
const UNASSIGNED: CmdError = CmdError::fixed("CLUSTERDOWN Hash slot not served");

/// All shards, in the order of their names. Fails unless each slot has an owner that works.
pub(crate) fn list(view: Option<&ClusterView>) -> Result<Vec<Shard>, CmdError> {
    let view = view.filter(|view| view.is_ok).ok_or(DOWN)?;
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

/// The checksum of this node's slots, or 0 while the shards may not have all their keys, or this one serves only some.
pub(crate) fn own_slots(view: &ClusterView, migrations: &SlotMigrations) -> u64 {
    let is_shard = |id: &NodeId| view.owners().any(|(node, _)| node.id == *id);
    let serves_all = view.is_ok && !migrations.withholds_any(view.slots_of_shard());
    if serves_all && view.migrating.values().all(is_shard) {
        view.my_checksum()
    } else {
        0
    }
}

/// The slots whose keys this node shows.
pub(crate) fn served_slots(view: &ClusterView) -> SlotSet {
    let mut slots = view.slots_of_shard().clone();
    slots.extend(view.importing.keys().copied());
    slots
}
