//! Fences replicas before one is promoted, so that no acknowledged write is lost. It is used where the
//! primary acknowledges a write only after replicas have it.
//!
//! The leader sends FAILOVER FENCE with its epoch to every reachable replica. The replica promises to
//! ignore older failovers and to acknowledge nothing more to its primary, and replies with its offset.
//! Once so many have promised that every acknowledged write must be on one of them, the one with the
//! highest offset has all acknowledged writes. Offsets of different replication histories cannot be
//! compared: see [`Promise`].

use crate::connections::PendingRequest;
use crate::group::{Group, Replica};
use crate::ids::{ReplicaId, ServerId};
use crate::server_info::{Copies, Role};
use crate::state::SentinelState;
use dovetail_base::Micros;
use dovetail_resp::Value;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How long the leader waits for the remaining replicas once enough have accepted FAILOVER FENCE. It is also the
/// interval at which the command is sent again to replicas that have not accepted it.
const PROMISE_WAIT: Micros = Micros::from_secs(1);

/// The replies to FAILOVER FENCE so far.
#[derive(Debug)]
pub(super) struct Fencing {
    epoch: u64,
    /// The replication offset with which each replica answered FAILOVER FENCE; `None` for an error reply.
    answers: BTreeMap<ReplicaId, Option<i64>>,
    /// The number of replicas that must accept FAILOVER FENCE.
    needed: usize,
    /// When FAILOVER FENCE was last sent to the replicas.
    asked_at: Micros,
}

/// A valid reply to FAILOVER FENCE. The order of the fields ranks the replicas: among servers whose replication
/// histories have diverged, the highest-ranked one has all acknowledged writes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Promise {
    /// The number of known servers on this replica's side, where a side is a primary and its replicas. There are two
    /// sides if an earlier leader promoted a replica and then failed. Only the larger side can have acknowledged
    /// writes since then.
    side: usize,
    is_primary: bool,
    offset: i64,
    name: Reverse<String>,
    replica: ReplicaId,
}

impl Fencing {
    /// Starts fencing: sends FAILOVER FENCE to the replicas. `None` if the primary acknowledges writes without
    /// replicas.
    pub(super) fn ask(epoch: u64, group: &mut Group, state: &mut SentinelState) -> Option<Self> {
        let needed = match group.copies()? {
            // Any set of this many replicas overlaps with every majority that can have acknowledged a write.
            Copies::Majority(copies) => copies.saturating_sub(1) as usize / 2 + 1,
            Copies::All => 1,
            Copies::AtLeast { acks, copies } => copies.saturating_sub(acks).max(1) as usize,
        };
        let mut fencing = Self {
            epoch,
            answers: BTreeMap::new(),
            needed,
            asked_at: state.time(),
        };
        fencing.request_promises(group, state);
        Some(fencing)
    }

    /// Sends FAILOVER FENCE to every replica that is not yet fenced for this epoch, then INFO to verify that it is.
    fn request_promises(&mut self, group: &mut Group, state: &mut SentinelState) {
        self.asked_at = state.time();
        let argv = ["FAILOVER", "FENCE", &self.epoch.to_string()];
        for server in group.servers() {
            let node = group.node_mut(server);
            if server != ServerId::Primary && node.server_info.fenced_epoch != Some(self.epoch) {
                node.send(PendingRequest::Fence(self.epoch), &argv, state);
                node.send_info(state);
            }
        }
    }

    /// Stores a replica's reply to FAILOVER FENCE.
    pub(super) fn note_answer(&mut self, replica: ReplicaId, value: &Value) {
        let offset = match value {
            Value::Integer(offset) => Some(*offset),
            _ => None,
        };
        self.answers.insert(replica, offset);
    }

    /// Repeats FAILOVER FENCE where needed. Returns the replica to promote once enough have accepted the command,
    /// and each remaining replica has answered, is down, or has used up `PROMISE_WAIT`.
    pub(super) fn collect_promises(
        &mut self,
        waited: Micros,
        group: &mut Group,
        state: &mut SentinelState,
    ) -> Option<ReplicaId> {
        if state.since(self.asked_at) > PROMISE_WAIT {
            self.request_promises(group, state);
        }
        let mut up = group.replicas.iter().filter(|(_, it)| it.node.is_up());
        let has_all = up.all(|(id, _)| self.answers.contains_key(id));
        let promises = self.promises(group, state);
        let is_complete = promises.len() >= self.needed && (has_all || waited > PROMISE_WAIT);
        best_promise(group, &promises).filter(|_| is_complete)
    }

    /// The replies to FAILOVER FENCE that count: those of replicas that are still fenced and have been in sync with
    /// the primary. Another server, such as a former primary, may have a high offset and still lack acknowledged
    /// writes.
    fn promises(&self, group: &Group, state: &SentinelState) -> Vec<Promise> {
        let stands = |(id, offset): (&ReplicaId, &Option<i64>)| {
            let replica = group.replicas.get(id)?;
            let is_kept = replica.node.server_info.fenced_epoch == Some(self.epoch);
            Some((*id, replica, (*offset).filter(|_| is_kept)?))
        };
        let mut valid: Vec<_> = self.answers.iter().filter_map(stands).collect();
        // A replica of the primary accepts FAILOVER FENCE only if it has been in sync. So every server with the same
        // replication id has been in sync too, even if that was before this sentinel started.
        let mut synced_ids = Vec::new();
        for (_, replica, _) in &valid {
            if group.is_with_primary(replica, state) {
                synced_ids.push(replica.node.server_info.replication_ids[0].clone());
            }
        }
        valid.retain(|(_, replica, _)| {
            let ids = &replica.node.server_info.replication_ids;
            replica.has_been_in_sync() || synced_ids.iter().any(|id| ids.contains(id))
        });
        // The watched primary counts for its own side, which is `None`.
        let mut sides = vec![None];
        sides.extend(valid.iter().map(|(_, it, _)| side(group, it, state)));
        let promise = |(id, replica, offset): (ReplicaId, &Replica, i64)| {
            let own = side(group, replica, state);
            Promise {
                side: sides.iter().filter(|side| **side == own).count(),
                is_primary: replica.node.server_info.role == Some(Role::Primary),
                offset,
                name: Reverse(replica.node.server_info.run_id.clone()),
                replica: id,
            }
        };
        valid.into_iter().map(promise).collect()
    }

    /// Makes fenced replicas follow their primary again. A replica that another leader has promoted meanwhile stays
    /// as it is, because the next leader needs its data.
    pub(super) fn release_replicas(&self, group: &mut Group, state: &mut SentinelState) {
        for (id, offset) in &self.answers {
            if offset.is_some() && group.is_with_primary(&group.replicas[id], state) {
                let primary = Some(ServerId::Primary);
                group.send_replicaof(ServerId::Replica(*id), primary, self.epoch, state);
            }
        }
    }
}

/// Identifies the side of a split group that `replica` is on: the address of the primary that it follows, or its own
/// if it was promoted. `None` if it follows the watched primary.
fn side(group: &Group, replica: &Replica, state: &SentinelState) -> Option<String> {
    let info = &replica.node.server_info;
    let head = match info.role {
        _ if group.is_with_primary(replica, state) => return None,
        Some(Role::Primary) => Some(&replica.node.address),
        _ => info.primary_address.as_ref(),
    };
    Some(head.map_or_else(String::new, |address| state.host_and_port(address)))
}

/// Chooses the replica that has all acknowledged writes: the one with the highest `Promise`. Skips a server if
/// another one has all its data and more, because an earlier leader may have promoted that other server.
fn best_promise(group: &Group, promises: &[Promise]) -> Option<ReplicaId> {
    let info = |it: &Promise| &group.node(ServerId::Replica(it.replica)).server_info;
    let includes =
        |one: &Promise, other: &Promise| info(one).includes(one.offset, info(other), other.offset);
    let is_exceeded = |it: &Promise| {
        let mut others = promises.iter();
        others.any(|other| includes(other, it) && !includes(it, other))
    };
    let best = promises.iter().filter(|it| !is_exceeded(it)).max();
    best.map(|best| best.replica)
}
