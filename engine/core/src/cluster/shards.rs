//! The shards of the cluster, for commands that need the keys of all hash slots.

use super::SlotMigrations;
use dovetail_cluster::{ClusterView, SlotSet};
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
    shards.sort_by_key(|shard| shard.id);
    Ok(shards)
}

/// The checksum of this node's slots, or 0 while it cannot answer for all their keys. That includes a slot that migrates key by
/// key: a key could leave this node before its answer, and arrive after that of the target.
pub(crate) fn own_slots(view: &ClusterView, migrations: &SlotMigrations) -> u64 {
    let has_all = view.migrating.is_empty() && !migrations.withholds_any(view.slots_of_shard());
    if view.is_ok && has_all {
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
