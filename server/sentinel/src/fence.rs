//! Fences replicas before one is promoted, so that no acknowledged write is lost. It is used where the
//! primary acknowledges a write only after replicas have it.
//!
//! The leader sends FAILOVER FENCE with its epoch to every reachable replica. The replica promises to
//! ignore older failovers and to acknowledge nothing more to its primary, and replies with its offset.
//! Once so many have promised that every acknowledged write must be on one of them, the one with the
//! highest offset has all acknowledged writes. Offsets of different replication histories cannot be
//! compared: see [`Promise`].

use crate::address::Address;
use crate::connections::PendingRequest;
use crate::failover::{Failover, Stage};
use crate::node::NodeId;
use crate::primary::{Primary, PrimaryId, Replica, ReplicaId};
use crate::sentinel::Sentinel;
use crate::server_info::{Copies, Role};
use dovetail_base::Micros;
use dovetail_resp::Value;
use dovetail_seam::log_event;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How long the leader waits for the remaining replicas once enough have promised. Requests without a
/// valid promise are repeated in the same interval.
const PROMISE_WAIT: Micros = Micros::from_secs(1);

/// The replies to FAILOVER FENCE so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fencing {
    /// The offset of each replica that has promised; `None` for an error reply.
    answers: BTreeMap<ReplicaId, Option<i64>>,
    /// The number of promises that are needed.
    needed: usize,
    /// When the replicas were last asked.
    asked_at: Micros,
}

/// A valid promise. Among servers of which none has all data of another, the greatest promise, in the order of
/// the fields, has all acknowledged writes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Promise {
    /// The number of known copies on its side. A side is a primary with the replicas that follow it. There
    /// are two sides when an earlier leader has promoted a replica and then failed. Only the larger side
    /// can have acknowledged writes since then.
    side: usize,
    is_primary: bool,
    offset: i64,
    name: Reverse<String>,
    replica: ReplicaId,
}

impl Primary {
    /// How many copies must have a write before it is acknowledged; `None` if writes do not wait.
    fn copies(&self) -> Option<Copies> {
        let replicas = self.replicas.values().map(|replica| &replica.node);
        let mut nodes = std::iter::once(&self.node).chain(replicas);
        nodes.find_map(|node| node.server_info.copies)
    }

    /// Whether the replicas of this primary are fenced before one is promoted.
    pub(crate) fn uses_fencing(&self) -> bool {
        self.copies().is_some()
    }

    /// The time from which the timeout of a stage before the promotion counts. With fencing, all stages
    /// together have one timeout: until it is over no other sentinel releases a fenced replica, and after
    /// it the leader must not act any more.
    pub(crate) fn pending_since(&self, failover: &Failover) -> Micros {
        match self.copies() {
            Some(_) => failover.started_at,
            None => failover.stage_since,
        }
    }

    /// Whether a replica has had the data of this primary. The replication id shows it even if that was before this
    /// sentinel started: a replica that was promoted since then reports the id of its former primary, too.
    fn has_been_followed_by(&self, replica: &Replica) -> bool {
        let own_id = &self.node.server_info.replication_ids[0];
        let known_ids = &replica.node.server_info.replication_ids;
        replica.has_been_in_sync() || known_ids.contains(own_id)
    }

    /// The number of replicas that must promise; `None` if writes do not wait for replicas.
    fn promises_needed(&self) -> Option<usize> {
        Some(match self.copies()? {
            // So many replicas overlap with every set of copies that can acknowledge a write.
            Copies::Majority(copies) => usize::try_from(copies.saturating_sub(1) / 2 + 1).ok()?,
            Copies::All => 1,
        })
    }
}

impl Sentinel {
    /// Sends FAILOVER FENCE to the replicas; `None` if this primary needs no fencing.
    pub(crate) fn begin_fence(&mut self, id: PrimaryId) -> Option<Fencing> {
        let primary = self.primaries.get(&id)?;
        let (needed, epoch) = (primary.promises_needed()?, primary.failover.as_ref()?.epoch);
        self.request_promises(id, epoch);
        Some(Fencing {
            answers: BTreeMap::new(),
            needed,
            asked_at: self.time(),
        })
    }

    /// Sends FAILOVER FENCE, and INFO to verify the promise, to every replica that is not fenced for `epoch`.
    fn request_promises(&mut self, id: PrimaryId, epoch: u64) {
        let text = epoch.to_string();
        for node_id in self.nodes_of(id) {
            let node = self
                .node(node_id)
                .filter(|node| node.server_info.fenced_epoch != Some(epoch));
            if node.is_some() && matches!(node_id, NodeId::Replica(..)) {
                self.send_command(
                    node_id,
                    PendingRequest::Fence(epoch),
                    "FAILOVER",
                    &[b"FENCE", text.as_bytes()],
                );
                self.request_info(node_id);
            }
        }
    }

    /// Sends FAILOVER FENCE before a role change, if this primary uses fencing. If the node has promised a
    /// newer epoch, the reply is an error and the transaction that follows fails: late commands of an
    /// outdated leader have no effect.
    pub(crate) fn send_fence_check(&mut self, node_id: NodeId) {
        let (NodeId::Primary(id) | NodeId::Replica(id, _)) = node_id else {
            return;
        };
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        let epoch = primary.failover.as_ref().map_or(self.epoch, |it| it.epoch);
        if primary.uses_fencing() {
            let epoch = epoch.to_string();
            let words = [&b"FENCE"[..], epoch.as_bytes()];
            self.send_command(node_id, PendingRequest::RoleChange, "FAILOVER", &words);
        }
    }

    /// A replica has replied to FAILOVER FENCE.
    pub(crate) fn on_fence_reply(&mut self, node_id: NodeId, epoch: u64, value: &Value) {
        let NodeId::Replica(id, replica) = node_id else {
            return;
        };
        let failover = self
            .primaries
            .get_mut(&id)
            .and_then(|it| it.failover.as_mut());
        let offset = match value {
            Value::Integer(offset) => Some(*offset),
            _ => None,
        };
        if let Some(failover) = failover.filter(|failover| failover.epoch == epoch)
            && let Stage::Fence(fencing) = &mut failover.stage
        {
            fencing.answers.insert(replica, offset);
            self.to_review.insert(id);
        }
        self.log_error_reply(node_id, value);
    }

    /// Whether a replica follows the primary, or followed it until it was fenced.
    pub(crate) fn is_with_primary(&self, primary: &Primary, replica: &Replica) -> bool {
        let is_there = |at: &Address| self.host_cache.are_same(at, &primary.node.address);
        let server_info = &replica.node.server_info;
        server_info.role == Some(Role::Replica)
            && server_info.primary_address.as_ref().is_some_and(is_there)
    }

    /// The primary that a replica follows, or itself if it was promoted; `None` for the watched primary.
    fn side(&self, primary: &Primary, replica: &Replica) -> Option<String> {
        let server_info = &replica.node.server_info;
        match (self.is_with_primary(primary, replica), server_info.role) {
            (true, _) => None,
            (false, Some(Role::Primary)) => Some(self.replica_name(&replica.node.address)),
            (false, _) => Some(
                server_info
                    .primary_address
                    .as_ref()
                    .map_or_else(String::new, |it| self.replica_name(it)),
            ),
        }
    }

    /// Whether a replica that follows another server may be redirected to the primary. If writes wait for a
    /// majority, a replica that has had the data of the primary may now be on a side with acknowledged writes that
    /// the primary lacks, unless a majority follows the primary. If writes wait for all copies, the primary lacks
    /// none.
    pub(crate) fn may_redirect(&self, primary: &Primary, replica: &Replica) -> bool {
        let others = primary.replicas.values();
        let with = others.filter(|it| {
            self.is_with_primary(primary, it) && it.node.server_info.is_primary_link_up
        });
        match primary.copies() {
            Some(Copies::Majority(copies)) if primary.has_been_followed_by(replica) => {
                u32::try_from(with.count() + 1).is_ok_and(|with| with > copies / 2)
            }
            _ => true,
        }
    }

    /// The valid promises: from replicas that are still fenced and have been in sync with the primary.
    /// Others do not count: an earlier primary that has come back, for example, may have a high offset and
    /// still lack acknowledged writes.
    fn promises(&self, primary: &Primary, epoch: u64, fencing: &Fencing) -> Vec<Promise> {
        let stands = |(id, offset): (&ReplicaId, &Option<i64>)| {
            let replica = primary.replicas.get(id)?;
            let is_kept = replica.node.server_info.fenced_epoch == Some(epoch);
            Some((*id, replica, (*offset).filter(|_| is_kept)?))
        };
        let mut valid: Vec<_> = fencing.answers.iter().filter_map(stands).collect();
        // A replica that follows the primary promises only if it has been in sync. Others that share its
        // replication id have been in sync, too, even if that was before this sentinel started.
        let followers = valid
            .iter()
            .filter(|(_, replica, _)| self.is_with_primary(primary, replica));
        let known: Vec<String> = followers
            .map(|(_, replica, _)| replica.node.server_info.replication_ids[0].clone())
            .collect();
        valid.retain(|(_, replica, _)| {
            let replication_ids = &replica.node.server_info.replication_ids;
            replica.has_been_in_sync() || known.iter().any(|id| replication_ids.contains(id))
        });
        let sides = valid
            .iter()
            .map(|(_, replica, _)| self.side(primary, replica));
        let sides: Vec<Option<String>> = sides.chain([None]).collect();
        let promise = |(id, replica, offset): (ReplicaId, &Replica, i64)| {
            let own = self.side(primary, replica);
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

    /// The promise of the server that has all acknowledged writes. A server whose data another one has, too, is
    /// never better than that, whichever side it is on: an earlier leader may have promoted the other because
    /// it has more.
    fn best_promise(primary: &Primary, promises: &[Promise]) -> Option<ReplicaId> {
        let includes = |one: &Promise, other: &Promise| {
            let [one_info, other_info] =
                [one, other].map(|it| Some(&primary.replicas.get(&it.replica)?.node.server_info));
            one_info
                .zip(other_info)
                .is_some_and(|(one_info, other_info)| {
                    one_info.includes(one.offset, other_info, other.offset)
                })
        };
        let is_exceeded = |it: &Promise| {
            let mut others = promises.iter();
            others.any(|other| includes(other, it) && !includes(it, other))
        };
        let best = promises.iter().filter(|it| !is_exceeded(it)).max();
        best.map(|best| best.replica)
    }

    /// Promotes the best replica once enough have promised and the others have answered or timed out.
    /// Returns whether the failover has moved on.
    pub(crate) fn check_fence(
        &mut self,
        id: PrimaryId,
        failover: &Failover,
        fencing: &Fencing,
    ) -> bool {
        let (now, epoch) = (self.time(), failover.epoch);
        let Some(primary) = self.primaries.get_mut(&id) else {
            return false;
        };
        if now.minus(fencing.asked_at) > PROMISE_WAIT
            && let Some(failover) = &mut primary.failover
            && let Stage::Fence(fencing) = &mut failover.stage
        {
            fencing.asked_at = now;
            self.request_promises(id, epoch);
        }
        let Some(primary) = self.primaries.get(&id) else {
            return false;
        };
        let up = primary
            .replicas
            .iter()
            .filter(|(_, it)| it.node.sdown_since.is_none());
        let has_all = up
            .map(|(id, _)| id)
            .all(|id| fencing.answers.contains_key(id));
        let has_waited = now.minus(failover.stage_since) > PROMISE_WAIT;
        let promises = self.promises(primary, epoch, fencing);
        if promises.len() >= fencing.needed
            && (has_all || has_waited)
            && let Some(best) = Self::best_promise(primary, &promises)
        {
            self.promote(id, best);
            return true;
        }
        // If another sentinel leads in a newer epoch, the replicas are fenced for that one: leave them.
        let is_overtaken = self.epoch > epoch;
        if is_overtaken || self.has_timed_out(id, failover.stage_since) {
            self.abort_failover(id, log_event::MINUS_ABORT_NO_MAJORITY);
        }
        if !is_overtaken
            && self
                .primaries
                .get(&id)
                .is_some_and(|it| it.failover.is_none())
        {
            self.release_replicas(id, fencing);
        }
        false
    }

    /// Sends fenced replicas back to their primary. A replica that another leader has promoted meanwhile
    /// stays as it is, because the next leader needs its data.
    fn release_replicas(&mut self, id: PrimaryId, fencing: &Fencing) {
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        let address = primary.node.address.clone();
        let has_promised =
            |replica: &ReplicaId| matches!(fencing.answers.get(replica), Some(Some(_)));
        let theirs = primary
            .replicas
            .iter()
            .filter(|(replica, it)| has_promised(replica) && self.is_with_primary(primary, it));
        for replica in theirs.map(|(replica, _)| *replica).collect::<Vec<_>>() {
            self.send_replicaof(NodeId::Replica(id, replica), Some(&address));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{PrimaryConfig, Settings};
    use crate::node::Node;
    use crate::timers::Timers;

    #[test]
    fn a_restarted_sentinel_knows_by_the_ids_who_has_had_the_data_of_the_primary() {
        let address = Address {
            host: "10.0.0.1".to_owned(),
            port: 1,
        };
        let settings = Settings::new(2, &Timers::default());
        let watched = PrimaryConfig::new("db".to_owned(), address.clone(), settings);
        let mut primary = Primary::new(&watched, Micros(0));
        let ids = |ids: [&str; 2]| ids.map(str::to_owned);
        primary.node.server_info.replication_ids = ids(["now", "before"]);
        let mut replica = Replica::new(Node::new(address, Role::Replica, Micros(0)));
        for (reported, is_known) in [
            (["now", "before"], true),
            // An earlier leader has promoted it, or the server that it follows.
            (["next", "now"], true),
            // The primary before this one has come back.
            (["before", ""], false),
        ] {
            replica.node.server_info.replication_ids = ids(reported);
            assert_eq!(
                primary.has_been_followed_by(&replica),
                is_known,
                "{reported:?}"
            );
        }
        replica.synced_run_id = Some(String::new());
        assert!(primary.has_been_followed_by(&replica));
    }
}
