//! Replica migration: replicas move to orphaned primaries, which have none, so that these can be replaced if they fail.

use crate::flags::NodeFlags;
use crate::node::{Node, NodeKey};
use crate::state::NodeState;
use dovetail_base::Micros;
use dovetail_base::node_id::NodeId;
use std::collections::BTreeMap;

/// How long a primary must have had no working replica before another replica migrates to it.
const ORPHANED_FOR: Micros = Micros::from_secs(5);

/// The primaries without a working replica.
#[derive(Debug, Default)]
pub(crate) struct ReplicaMigration {
    /// For each primary without a working replica, the time when this node first noticed that.
    orphaned_since: BTreeMap<NodeKey, Micros>,
}

impl ReplicaMigration {
    /// Notes which primaries have no working replica. Returns one of them if this replica should move to it now.
    pub(crate) fn choose_orphan(&mut self, state: &NodeState) -> Option<NodeId> {
        let working = state.table.iter().filter(|(_, node)| !node.is_down());
        let mut replicas: BTreeMap<NodeId, Vec<NodeId>> = BTreeMap::new();
        for (_, node) in working {
            if let Some(primary) = node.primary {
                replicas.entry(primary).or_default().push(node.id);
            }
        }
        self.note_orphans(state, &replicas);

        let me = state.table.me();
        let own = replicas.get(&me.primary?)?;
        let barrier = usize::try_from(state.settings.migration_barrier).unwrap_or(usize::MAX);
        // The replicas of a linearizable shard are its voters, and must stay.
        let may_leave = state.settings.allows_migration && !state.replication.is_linearizable;
        if !may_leave || !state.is_ok || own.len() <= barrier {
            return None;
        }

        // One replica moves at a time: among the replicas of the largest shards, the one with the smallest name.
        let largest = replicas.values().map(Vec::len).max().unwrap_or(0);
        let candidates = replicas.values().filter(|shard| shard.len() == largest);
        if candidates.flatten().min() != Some(&me.id) {
            return None;
        }

        let mut orphans = self.orphaned_since.iter();
        let (key, _) = orphans.find(|(_, since)| state.time().minus(**since) >= ORPHANED_FOR)?;
        Some(state.table.get(*key)?.id)
    }

    fn note_orphans(&mut self, state: &NodeState, replicas: &BTreeMap<NodeId, Vec<NodeId>>) {
        let is_orphan = |(_, node): &(NodeKey, &Node)| {
            node.has_slots()
                && !node.is_down()
                && node.has(NodeFlags::TAKES_REPLICAS)
                && !replicas.contains_key(&node.id)
        };
        let before = std::mem::take(&mut self.orphaned_since);
        for (key, _) in state.table.others().filter(is_orphan) {
            let since = before.get(&key).copied().unwrap_or(state.time());
            self.orphaned_since.insert(key, since);
        }
    }
}
