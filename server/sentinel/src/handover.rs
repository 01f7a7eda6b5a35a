//! A primary that still works hands over to the replica that a requested failover has selected.
//!
//! `FAILOVER TO`, which servers have since Redis 6.2, pauses the writes of all clients, waits until the replica has
//! every one of them, and exchanges the roles. So no acknowledged write is lost.

use crate::connections::PendingRequest;
use crate::failover::{Cause, Failover, Stage};
use crate::node::NodeId;
use crate::primary::{NextFailover, Primary, PrimaryId, ReplicaId};
use crate::sentinel::Sentinel;
use crate::server_info::Role;
use dovetail_base::Micros;
use dovetail_resp::Value;
use dovetail_seam::log_event::{self, LogEvent};

/// For how long the primary pauses writes at most. Then it continues to serve as the primary.
const PAUSE_MAX: Micros = Micros::from_secs(5);
/// For how long the sentinel waits for a primary that could hand over, but does not answer now, and goes on asking one that
/// refuses.
const PATIENCE: Micros = Micros::from_secs(10);
/// The pause after a refusal.
const REFUSAL_PAUSE: Micros = Micros::from_millis(200);
/// The sentinel waits longer than the primary, so that it does not miss a handover that succeeds at the last moment.
const RESULT_WAIT: Micros = Micros::from_secs(10);
/// How often the sentinel asks both servers for their roles. Clients cannot write until it knows the new primary.
const ROLE_PERIOD: Micros = Micros::from_millis(50);
/// A primary that has not answered for this many ping periods cannot take part.
const SILENT_PINGS: u64 = 5;

/// A handover that the primary was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Handover {
    /// The replica that becomes the primary.
    pub(crate) to: ReplicaId,
    /// Whether the primary has begun.
    is_accepted: bool,
}

impl Sentinel {
    /// Whether the primary can hand over, because it is up. Primaries whose replicas are fenced do not need to.
    pub(crate) fn can_hand_over(&self, primary: &Primary) -> bool {
        let node = &primary.node;
        let silence = self.time().minus(node.last_valid_reply_at);
        let silence_max = Micros(self.timers.ping_period.0.saturating_mul(SILENT_PINGS));
        node.sdown_since.is_none()
            && silence <= silence_max
            && self.connections.is_open(node.command_connection)
            && !primary.uses_fencing()
    }

    /// Whether the primary has more time to take part.
    pub(crate) fn has_patience(&self, failover: &Failover) -> bool {
        self.time().minus(failover.started_at) <= PATIENCE
    }

    /// Whether to wait longer until the primary can hand over. If the replica were promoted without it, its latest writes would
    /// be lost. After another failover the connection to it is new; and a busy machine may be slow.
    pub(crate) fn awaits_primary(&self, id: PrimaryId, failover: &Failover) -> bool {
        let Some(primary) = self.primaries.get(&id) else {
            return false;
        };
        let now = self.time();
        let may_recover = primary.node.sdown_since.is_none()
            && !primary.uses_fencing()
            && self.has_patience(failover);
        let pauses = |refused_at| now.minus(refused_at) < REFUSAL_PAUSE;
        may_recover && (!self.can_hand_over(primary) || failover.refused_at.is_some_and(pauses))
    }

    /// Asks the primary to hand over to this replica. Returns `false` if the primary cannot be asked.
    pub(crate) fn request_handover(&mut self, id: PrimaryId, to: ReplicaId, epoch: u64) -> bool {
        let primary = self.primaries.get(&id);
        let Some(primary) = primary.filter(|primary| self.can_hand_over(primary)) else {
            return false;
        };
        let Some(replica) = primary.replicas.get(&to) else {
            return false;
        };
        let address = &replica.node.address;
        let (host, port) = (self.announced_host(address), address.port.to_string());
        // During the pause, Redis holds back the hellos of the sentinels, and everything that they send after them. So
        // the pause must be over before they see the primary as down.
        let pause = PAUSE_MAX.min(Micros(primary.settings.down_after.0 / 2));
        let millis = pause.as_millis().max(1).to_string();
        let words = ["TO", &host, &port, "TIMEOUT", &millis].map(str::as_bytes);
        let request = PendingRequest::Handover(epoch);
        let is_sent = self.send_command(NodeId::Primary(id), request, "FAILOVER", &words);
        if is_sent {
            let is_accepted = false;
            self.enter_stage(id, Stage::Handover(Handover { to, is_accepted }));
        }
        is_sent
    }

    /// The primary has replied to FAILOVER TO.
    pub(crate) fn on_handover_reply(&mut self, node_id: NodeId, epoch: u64, value: &Value) {
        self.log_error_reply(node_id, value);
        let NodeId::Primary(id) = node_id else {
            return;
        };
        let primary = self.primaries.get_mut(&id);
        let failover = primary.and_then(|primary| primary.failover.as_mut());
        let Some(failover) = failover.filter(|failover| failover.epoch == epoch) else {
            return;
        };
        if let Stage::Handover(handover) = &mut failover.stage {
            let (to, cause) = (handover.to, failover.cause);
            match value {
                Value::Error(why) if is_final(why) => self.go_on_without_primary(id, to, cause),
                Value::Error(_) => self.on_refusal(id, to),
                _ => handover.is_accepted = true,
            }
        }
    }

    /// The primary has reported its state. If it has accepted the handover and serves again, the replica did not
    /// confirm all writes during the pause: replicas of Redis confirm them only once a second.
    pub(crate) fn check_refusal(&mut self, id: PrimaryId) {
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        let info = &primary.node.server_info;
        if let Some(failover) = &primary.failover
            && let Stage::Handover(handover) = failover.stage
            && handover.is_accepted
            && info.role == Some(Role::Primary)
            && !info.is_handing_over
        {
            self.on_refusal(id, handover.to);
        }
    }

    /// The primary has not handed over, for a reason that may pass: the replica has not connected to it yet, or was too slow to
    /// confirm the last writes. Selects a replica again after a pause, for some time.
    fn on_refusal(&mut self, id: PrimaryId, to: ReplicaId) {
        let primary = self.primaries.get(&id);
        match primary.and_then(|primary| primary.failover.as_ref()) {
            Some(failover) if self.has_patience(failover) => self.select_again(id),
            Some(failover) => self.go_on_without_primary(id, to, failover.cause),
            None => {}
        }
    }

    /// Selects a replica after a pause, with new INFO.
    pub(crate) fn select_again(&mut self, id: PrimaryId) {
        let now = self.time();
        let primary = self.primaries.get_mut(&id);
        if let Some(failover) = primary.and_then(|primary| primary.failover.as_mut()) {
            failover.refused_at = Some(now);
        }
        for node_id in self.nodes_of(id) {
            self.request_info(node_id);
        }
        self.enter_stage(id, Stage::SelectReplica);
    }

    /// Asks the replica and the primary for their roles; the replies end this stage. Gives up when the primary has had
    /// enough time. Returns whether the failover has moved on.
    pub(crate) fn check_handover(
        &mut self,
        id: PrimaryId,
        failover: &Failover,
        handover: Handover,
    ) -> bool {
        let now = self.time();
        let waited = now.minus(failover.stage_since);
        let is_silent = self
            .primaries
            .get(&id)
            .is_none_or(|primary| !self.can_hand_over(primary));
        if !handover.is_accepted && is_silent && waited > PAUSE_MAX {
            self.go_on_without_primary(id, handover.to, failover.cause);
            return true;
        }
        if waited > RESULT_WAIT {
            self.abort_request(id, log_event::MINUS_ABORT_SLAVE_TIMEOUT);
            return false;
        }
        for node_id in [NodeId::Replica(id, handover.to), NodeId::Primary(id)] {
            let is_due = self.node(node_id).is_some_and(|node| {
                let age = node.info_received_at.map(|at| now.minus(at));
                node.info_requested_at.is_none() && age.is_none_or(|age| age >= ROLE_PERIOD)
            });
            if is_due {
                self.request_info(node_id);
            }
        }
        false
    }

    /// The primary does not hand over: an older version does not know the command, the user of this sentinel may not
    /// send it, or it has refused for too long. Promotes the replica anyway, unless the client has excluded that.
    pub(crate) fn go_on_without_primary(&mut self, id: PrimaryId, to: ReplicaId, cause: Cause) {
        match cause {
            Cause::CoordinatedRequest => self.abort_request(id, log_event::MINUS_ABORT_NO_HANDOVER),
            Cause::PrimaryDown | Cause::Request => self.enter_stage(id, Stage::SendPromotion(to)),
        }
    }

    /// Ends the attempt, because no replica can be promoted.
    pub(crate) fn abort_selection(&mut self, id: PrimaryId, cause: Cause) {
        let event = log_event::MINUS_ABORT_NO_GOOD_SLAVE;
        match cause {
            Cause::PrimaryDown => self.abort_failover(id, event),
            Cause::Request | Cause::CoordinatedRequest => self.abort_request(id, event),
        }
    }

    /// Ends an attempt that a client has requested. If the primary fails soon, the next failover need not wait.
    fn abort_request(&mut self, id: PrimaryId, event: LogEvent) {
        self.abort_failover(id, event);
        if let Some(primary) = self.primaries.get_mut(&id) {
            primary.next_failover = NextFailover::Now;
        }
    }
}

/// Whether the primary will refuse FAILOVER again, because it does not know the command, or this user may not send it.
fn is_final(why: &[u8]) -> bool {
    [&b"NOPERM"[..], b"ERR unknown command"]
        .iter()
        .any(|start| why.starts_with(start))
}
