//! Replicas move to primaries that have none, so that the next failure finds a replica, too.

use crate::bus::ClusterBus;
use crate::flags::NodeFlags;
use crate::node::{ME, Node};
use crate::node_id::NodeId;
use dovetail_base::Micros;
use std::collections::BTreeMap;

/// How long a primary must have been without a working replica.
const ORPHANED_FOR: Micros = Micros::from_secs(5);

impl ClusterBus {
    /// Notes which primaries have no working replica, and moves this replica to one of them if it is its turn.
    pub(crate) fn maintain_replica_migration(&mut self) {
        let working = self.table.iter().filter(|(_, node)| !node.is_down());
        let mut replicas: BTreeMap<NodeId, Vec<NodeId>> = BTreeMap::new();
        for (_, node) in working {
            if let Some(primary) = node.primary {
                replicas.entry(primary).or_default().push(node.id);
            }
        }
        self.note_orphans(&replicas);
        let me = self.table.me();
        let Some(own) = me.primary.and_then(|primary| replicas.get(&primary)) else {
            return;
        };
        let barrier = usize::try_from(self.settings.migration_barrier).unwrap_or(usize::MAX);
        if !self.settings.allows_migration || !self.availability.is_ok || own.len() <= barrier {
            return;
        }
        // One replica moves at a time: of the largest shards, the one with the smallest name.
        let largest = replicas.values().map(Vec::len).max().unwrap_or(0);
        let candidates = replicas.values().filter(|shard| shard.len() == largest);
        if candidates.flatten().min() != Some(&me.id) {
            return;
        }
        let now = self.time();
        let is_orphan = |node: &Node| {
            let since = node.orphaned_since;
            since.is_some_and(|since| now.minus(since) >= ORPHANED_FOR)
        };
        let orphan = self.table.others().find(|(_, node)| is_orphan(node));
        if let Some(id) = orphan.map(|(_, node)| node.id) {
            self.follow(id);
        }
    }

    fn note_orphans(&mut self, replicas: &BTreeMap<NodeId, Vec<NodeId>>) {
        let now = self.time();
        for (key, node) in self.table.iter_mut() {
            let is_orphan = key != ME
                && !node.slots.is_empty()
                && !node.is_down()
                && node.has(NodeFlags::TAKES_REPLICAS)
                && !replicas.contains_key(&node.id);
            match is_orphan {
                true => {
                    node.orphaned_since.get_or_insert(now);
                }
                false => node.orphaned_since = None,
            }
        }
    }
}
