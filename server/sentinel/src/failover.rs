//! Runs a failover, from the election of a leader to the new address of the primary.
//!
//! Shape: a sequence of stages. Each stage waits for one thing and has a timeout. After a crash every
//! stage can be repeated safely, because the epoch distinguishes the attempts.

use crate::address::Address;
use crate::connections::PendingRequest;
use crate::fence::Fencing;
use crate::handover::Handover;
use crate::node::NodeId;
use crate::primary::{NextFailover, PrimaryId, Reconf, ReplicaId};
use crate::selection::ReplicaSelector;
use crate::sentinel::Sentinel;
use crate::vote::{ElectionState, RANDOM_DELAY_MAX};
use dovetail_base::Micros;
use dovetail_seam::log_event::{self, LogEvent};

/// How long the selection waits for replicas whose INFO is older than the failover.
const INFO_WAIT_MAX: Micros = Micros::from_secs(1);

/// The stages of a failover, named after what they wait for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Votes of the other sentinels.
    Election,
    /// Promises of enough replicas, if writes wait for replicas.
    Fence(Fencing),
    /// Recent INFO of the replicas, to select one.
    SelectReplica,
    /// The primary to hand over to the selected replica.
    Handover(Handover),
    /// A connection to the selected replica, to promote it.
    SendPromotion(ReplicaId),
    /// INFO of the selected replica that reports the role of a primary.
    AwaitPromotion(ReplicaId),
    /// The other replicas to follow the new primary.
    ReconfigureReplicas(ReplicaId),
    /// Nothing: the failover is complete.
    Done(ReplicaId),
}

/// What has started a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Enough sentinels see the primary as down.
    PrimaryDown,
    /// A client has sent SENTINEL FAILOVER.
    Request,
    /// A client has sent SENTINEL FAILOVER with COORDINATED: the primary must hand over itself.
    CoordinatedRequest,
}

/// The state of a failover attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failover {
    pub(crate) epoch: u64,
    pub(crate) cause: Cause,
    pub(crate) started_at: Micros,
    pub(crate) stage: Stage,
    /// When this stage began.
    pub(crate) stage_since: Micros,
    /// When the primary has last refused to hand over, for a reason that may pass.
    pub(crate) refused_at: Option<Micros>,
    /// The old primary was told to follow the new one.
    pub(crate) is_primary_told: bool,
}

impl Failover {
    /// Whether a client has requested it: it needs no votes.
    pub(crate) fn is_requested(&self) -> bool {
        self.cause != Cause::PrimaryDown
    }

    /// Whether the failover waits until this replica reports the role of a primary.
    pub(crate) fn awaits_promotion_of(&self, replica: ReplicaId) -> bool {
        match self.stage {
            Stage::Handover(handover) => handover.to == replica,
            Stage::AwaitPromotion(id) => id == replica,
            _ => false,
        }
    }

    /// The replica that was selected for promotion, if there is one yet.
    pub(crate) const fn chosen(&self) -> Option<ReplicaId> {
        match self.stage {
            Stage::Election | Stage::Fence(_) | Stage::SelectReplica => None,
            Stage::Handover(handover) => Some(handover.to),
            Stage::SendPromotion(id)
            | Stage::AwaitPromotion(id)
            | Stage::ReconfigureReplicas(id)
            | Stage::Done(id) => Some(id),
        }
    }

    /// The replica that has become the primary, if there is one yet.
    pub(crate) const fn promoted(&self) -> Option<ReplicaId> {
        match self.stage {
            Stage::ReconfigureReplicas(id) | Stage::Done(id) => Some(id),
            _ => None,
        }
    }
}

impl Sentinel {
    /// Begins a failover in a new epoch, and votes for this sentinel. Returns `false` if the vote cannot be
    /// written to disk.
    pub(crate) fn begin_failover(&mut self, id: PrimaryId, cause: Cause) -> bool {
        let (now, delay) = (self.time(), self.random_below(RANDOM_DELAY_MAX));
        let epoch = self.epoch + 1;
        let Some(primary) = self.primaries.get_mut(&id) else {
            return false;
        };
        primary.next_failover = NextFailover::AfterAttempt(now.plus(delay));
        primary.last_attempt_epoch = epoch;
        for view in primary.peer_views.values_mut() {
            view.vote = None;
        }
        primary.failover = Some(Failover {
            epoch,
            cause,
            started_at: now,
            stage: Stage::Election,
            stage_since: now,
            refused_at: None,
            is_primary_told: false,
        });
        self.adopt_epoch(epoch);
        self.emit_primary_event(log_event::PLUS_TRY_FAILOVER, id);
        for node_id in self.nodes_of(id) {
            // The selection needs INFO that is newer than the failover.
            self.request_info(node_id);
        }
        let own = self.id.clone();
        let vote = self.vote(id, &own, epoch);
        if vote != (Some(own), epoch) {
            self.abort_failover(id, log_event::MINUS_ABORT_NOT_ELECTED);
            return false;
        }
        true
    }

    /// Advances a failover as far as possible now.
    pub(crate) fn advance_failover(&mut self, id: PrimaryId) {
        while self.step(id) {}
    }

    /// Takes one step; returns `false` when the failover must wait.
    fn step(&mut self, id: PrimaryId) -> bool {
        let Some(primary) = self.primaries.get(&id) else {
            return false;
        };
        let Some(failover) = primary.failover.clone() else {
            return false;
        };
        let pending_since = primary.pending_since(&failover);
        match &failover.stage {
            Stage::Election => self.check_election(id, &failover),
            Stage::Fence(fencing) => self.check_fence(id, &failover, fencing),
            Stage::SelectReplica => self.select_replica(id, &failover),
            Stage::Handover(handover) => self.check_handover(id, &failover, *handover),
            Stage::SendPromotion(replica) => self.send_promotion(id, *replica, pending_since),
            Stage::AwaitPromotion(_) => {
                if self.has_timed_out(id, pending_since) {
                    self.abort_failover(id, log_event::MINUS_ABORT_SLAVE_TIMEOUT);
                }
                false
            }
            Stage::ReconfigureReplicas(replica) => {
                self.reconfigure_others(id, *replica, failover.stage_since)
            }
            Stage::Done(replica) => {
                self.finish_failover(id, *replica);
                false
            }
        }
    }

    /// Enters a stage.
    pub(crate) fn enter_stage(&mut self, id: PrimaryId, stage: Stage) {
        let now = self.time();
        let primary = self.primaries.get_mut(&id);
        if let Some(failover) = primary.and_then(|primary| primary.failover.as_mut()) {
            (failover.stage, failover.stage_since) = (stage, now);
        }
    }

    /// Whether more than the failover timeout has passed since `since`.
    pub(crate) fn has_timed_out(&self, id: PrimaryId, since: Micros) -> bool {
        let limit = self
            .primaries
            .get(&id)
            .map(|primary| primary.settings.failover_timeout);
        limit.is_none_or(|limit| self.time().minus(since) > limit)
    }

    fn check_election(&mut self, id: PrimaryId, failover: &Failover) -> bool {
        let Some(primary) = self.primaries.get(&id) else {
            return false;
        };
        let election_state = self.election_state(primary, failover.epoch);
        let is_elected =
            matches!(&election_state, ElectionState::Won(leader) if *leader == self.id);
        if is_elected || failover.is_requested() {
            self.emit_primary_event(log_event::PLUS_ELECTED_LEADER, id);
            if self.simulated.crash_after_election {
                self.host.crash();
            }
            self.begin_selection(id);
            return true;
        }
        let limit = self
            .timers
            .election_timeout
            .min(primary.settings.failover_timeout);
        let has_timed_out = self.time().minus(failover.started_at) > limit;
        let is_split = election_state == ElectionState::Split;
        let is_overtaken = self.epoch > failover.epoch;
        if has_timed_out
            || is_split
            || is_overtaken
            || matches!(election_state, ElectionState::Won(_))
        {
            // The votes were split, so no other sentinel leads: try again soon.
            let may_repeat = is_split && !is_overtaken && self.can_reach_majority(primary);
            let again_at = self.time().plus(self.random_below(RANDOM_DELAY_MAX));
            self.abort_failover(id, log_event::MINUS_ABORT_NOT_ELECTED);
            if let Some(primary) = self.primaries.get_mut(&id).filter(|_| may_repeat) {
                primary.next_failover = NextFailover::At(again_at);
            }
        }
        false
    }

    /// Continues with the selection of a replica, or first with fencing if it is needed.
    fn begin_selection(&mut self, id: PrimaryId) {
        let fencing = self.begin_fence(id);
        self.enter_stage(id, fencing.map_or(Stage::SelectReplica, Stage::Fence));
        self.emit_primary_event(log_event::PLUS_STATE_SELECT_SLAVE, id);
    }

    /// The best replica to promote now. If a client requests the failover while the primary works, replicas without
    /// a connection to it lack its latest writes.
    pub(crate) fn best_replica(&self, id: PrimaryId, is_requested: bool) -> Option<ReplicaId> {
        let primary = self.primaries.get(&id)?;
        let selector = ReplicaSelector {
            now: self.time(),
            timers: &self.timers,
            is_primary_serving: is_requested && self.can_hand_over(primary),
        };
        selector.select(primary, |replica| {
            let follows = self.is_with_primary(primary, replica);
            self.connections.is_open(replica.node.command_connection)
                && primary.has_copy_on(replica, follows)
        })
    }

    /// Whether to wait longer for a connected replica whose INFO is older than the failover.
    fn awaits_replica_info(&mut self, id: PrimaryId, started_at: Micros, since: Micros) -> bool {
        let now = self.time();
        now.minus(since) <= INFO_WAIT_MAX
            && self.nodes_of(id).into_iter().any(|node_id| {
                let is_connected = self.is_connected(node_id);
                let node = self
                    .node(node_id)
                    .filter(|node| is_connected && node.sdown_since.is_none());
                node.is_some_and(|node| node.info_received_at.is_none_or(|at| at < started_at))
            })
    }

    fn select_replica(&mut self, id: PrimaryId, failover: &Failover) -> bool {
        let needed_since = failover.refused_at.unwrap_or(failover.started_at);
        if self.awaits_replica_info(id, needed_since, failover.stage_since)
            || (failover.is_requested() && self.awaits_primary(id, failover))
        {
            return false;
        }
        match self.best_replica(id, failover.is_requested()) {
            Some(replica) => {
                self.promote(id, replica);
                if failover.is_requested() && !self.request_handover(id, replica, failover.epoch) {
                    self.go_on_without_primary(id, replica, failover.cause);
                }
            }
            // Its connection to the primary is perhaps the reason for the refusal.
            None if failover.refused_at.is_some() && self.has_patience(failover) => {
                self.select_again(id);
                return false;
            }
            None => self.abort_selection(id, failover.cause),
        }
        true
    }

    /// Continues with the promotion of this replica.
    pub(crate) fn promote(&mut self, id: PrimaryId, replica: ReplicaId) {
        let node_id = NodeId::Replica(id, replica);
        self.emit_node_event(log_event::PLUS_SELECTED_SLAVE, id, node_id, "");
        self.enter_stage(id, Stage::SendPromotion(replica));
        let event = log_event::PLUS_STATE_SEND_SLAVEOF_NOONE;
        self.emit_node_event(event, id, node_id, "");
    }

    fn send_promotion(&mut self, id: PrimaryId, replica: ReplicaId, since: Micros) -> bool {
        let node_id = NodeId::Replica(id, replica);
        if self.send_replicaof(node_id, None) {
            self.enter_stage(id, Stage::AwaitPromotion(replica));
            let event = log_event::PLUS_STATE_WAIT_PROMOTION;
            self.emit_node_event(event, id, node_id, "");
        } else if self.has_timed_out(id, since) {
            self.abort_failover(id, log_event::MINUS_ABORT_SLAVE_TIMEOUT);
        }
        false
    }

    /// Makes a node a replica of `target`, or a primary if `target` is `None`. The node also rewrites its
    /// configuration file and closes its clients, so that they ask a sentinel for the new primary. Returns
    /// whether the commands were sent; the INFO that follows them shows the result.
    pub(crate) fn send_replicaof(&mut self, node_id: NodeId, target: Option<&Address>) -> bool {
        if !self.is_connected(node_id) {
            return false;
        }
        let (host, port) = match target {
            Some(address) => (self.announced_host(address), address.port.to_string()),
            None => ("NO".to_owned(), "ONE".to_owned()),
        };
        self.send_fence_check(node_id);
        let told = self.send_command(node_id, PendingRequest::ReplyIgnored, "MULTI", &[])
            && self.send_command(
                node_id,
                PendingRequest::ReplyIgnored,
                "SLAVEOF",
                &[host.as_bytes(), port.as_bytes()],
            )
            && self.send_command(
                node_id,
                PendingRequest::ReplyIgnored,
                "CONFIG",
                &[b"REWRITE"],
            )
            && self.send_command(
                node_id,
                PendingRequest::ReplyIgnored,
                "CLIENT",
                &[b"KILL", b"TYPE", b"normal"],
            )
            && self.send_command(
                node_id,
                PendingRequest::ReplyIgnored,
                "CLIENT",
                &[b"KILL", b"TYPE", b"pubsub"],
            )
            && self.send_command(node_id, PendingRequest::RoleChange, "EXEC", &[]);
        self.request_info(node_id);
        told
    }

    /// The selected replica reports the role of a primary: saves and announces its address.
    pub(crate) fn on_promoted(&mut self, id: PrimaryId, replica: ReplicaId) {
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        let Some(failover) = &primary.failover else {
            return;
        };
        let (epoch, stage) = (failover.epoch, failover.stage.clone());
        let pending_since = primary.pending_since(failover);
        if self.has_timed_out(id, pending_since) {
            return self.abort_failover(id, log_event::MINUS_ABORT_SLAVE_TIMEOUT);
        }
        let Some(primary) = self.primaries.get_mut(&id) else {
            return;
        };
        primary.config_epoch = epoch;
        let has_taken_over = matches!(stage, Stage::Handover(_));
        self.enter_stage(id, Stage::ReconfigureReplicas(replica));
        self.save();
        let node_id = NodeId::Replica(id, replica);
        self.emit_node_event(log_event::PLUS_PROMOTED_SLAVE, id, node_id, "");
        if self.simulated.crash_after_promotion {
            self.host.crash();
        }
        self.emit_primary_event(log_event::PLUS_STATE_RECONF_SLAVES, id);
        if has_taken_over {
            // It is a primary already, but its configuration file and its clients do not know it.
            self.send_replicaof(node_id, None);
        }
        let address = self.node(node_id).map(|node| node.address.clone());
        if let Some(address) = address {
            self.queue_reconfig_script(id, "leader", &address);
            self.tell_old_primary(id, &address);
        }
        self.send_hellos_now(id);
    }

    /// Makes the old primary follow the new one. If it is still alive, it must not accept more writes: they would be lost.
    fn tell_old_primary(&mut self, id: PrimaryId, new: &Address) {
        let is_told = self.send_replicaof(NodeId::Primary(id), Some(new));
        let primary = self.primaries.get_mut(&id);
        if let Some(failover) = primary.and_then(|primary| primary.failover.as_mut()) {
            failover.is_primary_told |= is_told;
        }
    }

    /// Makes the other replicas follow the new primary, at most `parallel-syncs` at a time. Returns whether
    /// the failover has moved on.
    fn reconfigure_others(&mut self, id: PrimaryId, promoted: ReplicaId, since: Micros) -> bool {
        self.skip_stuck_replicas(id);
        let has_timed_out = self.has_timed_out(id, since);
        let Some(primary) = self.primaries.get(&id) else {
            return false;
        };
        let others = primary
            .replicas
            .iter()
            .filter(|(other, _)| **other != promoted);
        let under_way = |reconf| matches!(reconf, Reconf::Sent(_) | Reconf::InProgress(_));
        let busy = others
            .clone()
            .filter(|(_, it)| under_way(it.reconf))
            .count();
        let left = others.clone().filter(|(_, replica)| {
            replica.reconf != Reconf::Done && replica.node.sdown_since.is_none()
        });
        let has_told = |failover: &Failover| failover.is_primary_told;
        let is_primary_left =
            primary.node.sdown_since.is_none() && !primary.failover.as_ref().is_some_and(has_told);
        // If the new primary is down, too, this sentinel must be free to vote for the next failover.
        let is_lost = primary
            .promoted_replica()
            .is_some_and(|it| it.node.sdown_since.is_some());
        let is_over = (left.count() == 0 && !is_primary_left) || is_lost;
        let not_reconfigured = others.filter(|(_, replica)| replica.reconf == Reconf::NotSent);
        let not_reconfigured: Vec<ReplicaId> = not_reconfigured.map(|(other, _)| *other).collect();
        let at_a_time = usize::try_from(primary.settings.parallel_syncs).unwrap_or(usize::MAX);
        let Some(address) = primary
            .replicas
            .get(&promoted)
            .map(|it| it.node.address.clone())
        else {
            return false;
        };
        if is_primary_left {
            self.tell_old_primary(id, &address);
        }
        if has_timed_out {
            self.emit_primary_event(log_event::PLUS_FAILOVER_END_FOR_TIMEOUT, id);
        }
        if has_timed_out || is_over {
            self.emit_primary_event(log_event::PLUS_FAILOVER_END, id);
            self.enter_stage(id, Stage::Done(promoted));
        }
        let (room, event) = match has_timed_out {
            true => (usize::MAX, log_event::PLUS_SLAVE_RECONF_SENT_BE),
            false => (
                at_a_time.saturating_sub(busy),
                log_event::PLUS_SLAVE_RECONF_SENT,
            ),
        };
        self.reconfigure_replicas(id, &not_reconfigured, &address, (room, event));
        has_timed_out || is_over
    }

    fn reconfigure_replicas(
        &mut self,
        id: PrimaryId,
        replicas: &[ReplicaId],
        address: &Address,
        (mut room, event): (usize, LogEvent),
    ) {
        let now = self.time();
        for replica in replicas {
            let node_id = NodeId::Replica(id, *replica);
            if room > 0 && self.send_replicaof(node_id, Some(address)) {
                room -= 1;
                self.set_reconf(id, *replica, Reconf::Sent(now));
                self.emit_node_event(event, id, node_id, "");
            }
        }
    }

    /// Stops waiting for replicas that do not follow the new primary in time, so that the next ones can
    /// start.
    fn skip_stuck_replicas(&mut self, id: PrimaryId) {
        let (now, limit) = (self.time(), self.timers.reconf_timeout);
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        let is_stuck = |reconf| matches!(reconf, Reconf::Sent(at) if now.minus(at) > limit);
        let stuck = primary
            .replicas
            .iter()
            .filter(|(_, replica)| is_stuck(replica.reconf));
        for replica in stuck.map(|(replica, _)| *replica).collect::<Vec<_>>() {
            self.set_reconf(id, replica, Reconf::Done);
            let event = log_event::MINUS_SLAVE_RECONF_SENT_TIMEOUT;
            self.emit_node_event(event, id, NodeId::Replica(id, replica), "");
        }
    }

    /// Sets how far a replica has moved over.
    pub(crate) fn set_reconf(&mut self, id: PrimaryId, replica: ReplicaId, reconf: Reconf) {
        let primary = self.primaries.get_mut(&id);
        if let Some(replica) = primary.and_then(|primary| primary.replicas.get_mut(&replica)) {
            replica.reconf = reconf;
        }
    }

    /// Ends a failover attempt with this event.
    pub(crate) fn abort_failover(&mut self, id: PrimaryId, event: LogEvent) {
        self.emit_primary_event(event, id);
        if let Some(primary) = self.primaries.get_mut(&id) {
            primary.failover = None;
        }
    }

    fn finish_failover(&mut self, id: PrimaryId, promoted: ReplicaId) {
        let address = self
            .node(NodeId::Replica(id, promoted))
            .map(|node| node.address.clone());
        if let Some(address) = address {
            self.switch_primary(id, address);
        }
    }
}
