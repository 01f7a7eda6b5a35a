//! The state of a watched primary, of its replicas, and of the other sentinels that watch it.

use crate::address::Address;
use crate::config::{PrimaryConfig, Settings};
use crate::failover::Failover;
use crate::node::{Node, PeerId};
use crate::server_info::Role;
use dovetail_base::Micros;
use std::collections::BTreeMap;

/// Names a primary. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PrimaryId(pub(crate) u64);

/// Names a replica. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReplicaId(pub(crate) u64);

/// How far a replica has moved over to the new primary of a failover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Reconf {
    /// REPLICAOF has not been sent.
    #[default]
    NotSent,
    /// REPLICAOF was sent at this time.
    Sent(Micros),
    /// The replica follows the new primary but is not in sync yet; REPLICAOF was sent at this time.
    InProgress(Micros),
    Done,
}

/// The state of a replica.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) node: Node,
    pub(crate) reconf: Reconf,
    /// The run id with which this sentinel has last seen it in sync with the primary; `None` if never.
    pub(crate) synced_run_id: Option<String>,
}

impl Replica {
    pub(crate) const fn new(node: Node) -> Self {
        Self {
            node,
            reconf: Reconf::NotSent,
            synced_run_id: None,
        }
    }

    /// Whether this sentinel has seen it in sync with the primary, so that its data is not from before.
    pub(crate) const fn has_been_in_sync(&self) -> bool {
        self.synced_run_id.is_some()
    }
}

/// What another sentinel reports about one primary.
#[derive(Debug, Default)]
pub(crate) struct PeerView {
    /// When the last hello of that sentinel about this primary arrived.
    pub(crate) hello_received_at: Micros,
    /// Since when the other sentinel is down, measured by this primary's `down-after-milliseconds`.
    pub(crate) sdown_since: Option<Micros>,
    /// When this sentinel last sent it a hello about this primary.
    pub(crate) hello_sent_at: Option<Micros>,
    /// When this sentinel last asked it whether the primary is down.
    pub(crate) asked_at: Option<Micros>,
    /// The last answer of that sentinel to the question whether the primary is down.
    pub(crate) down_report: Option<DownReport>,
    /// The last vote of that sentinel.
    pub(crate) vote: Option<Vote>,
}

/// Whether another sentinel sees a primary as down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DownReport {
    /// When the answer arrived.
    pub(crate) received_at: Micros,
    pub(crate) is_down: bool,
}

/// The vote of another sentinel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Vote {
    /// The run id of the sentinel that it has voted for.
    pub(crate) candidate: String,
    pub(crate) epoch: u64,
}

/// The earliest time of the next automatic failover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum NextFailover {
    /// A failover may begin at once.
    #[default]
    Now,
    /// A failover may begin two failover timeouts after this time, at which this or another sentinel made an attempt.
    AfterAttempt(Micros),
    /// A failover may begin at this time.
    At(Micros),
}

/// The state of a watched primary.
#[derive(Debug)]
pub(crate) struct Primary {
    pub(crate) name: String,
    pub(crate) settings: Settings,
    pub(crate) node: Node,
    pub(crate) replicas: BTreeMap<ReplicaId, Replica>,
    pub(crate) peer_views: BTreeMap<PeerId, PeerView>,
    /// The epoch of the failover that gave it its address: of two addresses the newer one wins.
    pub(crate) config_epoch: u64,
    /// The candidate of this sentinel's last vote (`None` after a restart), and the epoch of that vote.
    pub(crate) leader: Option<String>,
    pub(crate) leader_epoch: u64,
    /// Since when the primary is objectively down (`+odown`): enough sentinels see it as down.
    pub(crate) odown_since: Option<Micros>,
    /// When the primary has restarted, if `master-reboot-down-after-period` is set.
    pub(crate) rebooted_at: Option<Micros>,
    pub(crate) failover: Option<Failover>,
    /// The epoch of this sentinel's last failover attempt.
    pub(crate) last_attempt_epoch: u64,
    pub(crate) next_failover: NextFailover,
}

impl Primary {
    /// A primary as the configuration file or SENTINEL MONITOR describes it.
    pub(crate) fn new(watched: &PrimaryConfig, now: Micros) -> Self {
        Self {
            name: watched.name.clone(),
            settings: watched.settings.clone(),
            node: Node::new(watched.address.clone(), Role::Primary, now),
            replicas: BTreeMap::new(),
            peer_views: BTreeMap::new(),
            config_epoch: watched.config_epoch,
            leader: None,
            leader_epoch: watched.leader_epoch,
            odown_since: None,
            rebooted_at: None,
            failover: None,
            last_attempt_epoch: 0,
            next_failover: NextFailover::Now,
        }
    }

    /// The replica that has become the primary, while the failover is not over.
    pub(crate) fn promoted_replica(&self) -> Option<&Replica> {
        let promoted = self.failover.as_ref().and_then(Failover::promoted);
        promoted.and_then(|id| self.replicas.get(&id))
    }

    /// The address for clients: that of the promoted replica, once there is one.
    pub(crate) fn current_address(&self) -> &Address {
        let replica = self.promoted_replica();
        replica.map_or(&self.node.address, |replica| &replica.node.address)
    }

    /// Whether an automatic failover may begin now.
    pub(crate) fn may_begin_failover(&self, now: Micros) -> bool {
        match self.next_failover {
            NextFailover::Now => true,
            NextFailover::At(then) => now >= then,
            NextFailover::AfterAttempt(then) => {
                now.minus(then) > twice(self.settings.failover_timeout)
            }
        }
    }

    /// The votes that a leader needs: a majority of all known sentinels, and at least the quorum.
    pub(crate) fn votes_needed(&self) -> usize {
        let majority = self.voters() / 2 + 1;
        majority.max(usize::try_from(self.settings.quorum).unwrap_or(usize::MAX))
    }

    /// The number of sentinels that watch it, including this one.
    pub(crate) fn voters(&self) -> usize {
        self.peer_views.len() + 1
    }
}

fn twice(span: Micros) -> Micros {
    span.plus(span)
}
