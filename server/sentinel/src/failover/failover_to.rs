//! Coordinated failover (`SENTINEL FAILOVER ... COORDINATED`): a working primary passes its role to the selected
//! replica.
//!
//! `FAILOVER TO`, which servers have since Redis 6.2, pauses the writes of all clients, waits until the replica has
//! every one of them, and exchanges the roles. So no acknowledged write is lost.

use crate::connections::PendingRequest;
use crate::group::Group;
use crate::ids::{ReplicaId, ServerId};
use crate::server_info::Role;
use crate::state::SentinelState;
use dovetail_base::Micros;
use dovetail_resp::Value;

/// The longest time that the primary pauses writes for FAILOVER TO. After it, the primary aborts and keeps its role.
const PAUSE_MAX: Micros = Micros::from_secs(5);
/// How long the sentinel waits for the result of FAILOVER TO. It exceeds the primary's pause, so a late success is
/// seen.
const RESULT_WAIT: Micros = Micros::from_secs(10);
/// How often the sentinel polls the primary and the replica for their roles. Clients cannot write until it sees the
/// swap.
const ROLE_PERIOD: Micros = Micros::from_millis(50);

/// Why FAILOVER TO has not made the selected replica the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailoverToError {
    /// The reason may be temporary: the replica has not connected to the primary yet, or was too slow to confirm the
    /// last writes.
    Refused,
    /// The primary is silent, does not know the command, or does not allow it to the user of this sentinel.
    Impossible,
    /// Neither the primary nor the replica has reported a new role in time.
    NoResult,
}

/// The state of a FAILOVER TO that was sent to the primary.
#[derive(Debug)]
pub(super) struct FailoverTo {
    /// Whether the primary has accepted FAILOVER TO.
    is_accepted: bool,
}

impl FailoverTo {
    /// Sends FAILOVER TO, so that the primary passes its role to the replica `to`; `None` if it cannot be sent.
    pub(super) fn request(
        to: ReplicaId,
        epoch: u64,
        group: &Group,
        state: &mut SentinelState,
    ) -> Option<Self> {
        let address = state.announced(&group.node(ServerId::Replica(to)).address);
        // While writes are paused, Redis postpones a sentinel's PUBLISH of a hello, and every PING behind it. So the
        // pause must end before the sentinels see the primary as down.
        let pause = PAUSE_MAX.min(Micros(group.settings().down_after.0 / 2));
        let port = address.port.to_string();
        let millis = pause.as_millis().max(1).to_string();
        let argv = ["FAILOVER", "TO", &address.host, &port, "TIMEOUT", &millis];
        let request = PendingRequest::FailoverTo(epoch);
        let is_sent = group.can_coordinate(state) && group.primary.send(request, &argv, state);
        is_sent.then_some(Self { is_accepted: false })
    }

    /// Handles the primary's reply to FAILOVER TO. Returns the reason if the primary has refused.
    pub(super) fn note_reply(&mut self, value: &Value) -> Option<FailoverToError> {
        let Value::Error(why) = value else {
            self.is_accepted = true;
            return None;
        };
        if why.starts_with(b"NOPERM") || why.starts_with(b"ERR unknown command") {
            Some(FailoverToError::Impossible)
        } else {
            Some(FailoverToError::Refused)
        }
    }

    /// Whether the primary accepted the handover, but then aborted it and serves clients again. That happens if the
    /// replica does not confirm all writes during the pause: replicas of Redis confirm only once a second.
    pub(super) fn is_given_up(&self, group: &Group) -> bool {
        let info = &group.primary.server_info;
        self.is_accepted && info.role == Some(Role::Primary) && !info.is_handing_over
    }

    /// Polls the roles of the replica and the primary during FAILOVER TO. Returns a `FailoverToError` once the wait has
    /// timed out.
    pub(super) fn poll_roles(
        &self,
        to: ReplicaId,
        waited: Micros,
        group: &mut Group,
        state: &mut SentinelState,
    ) -> Option<FailoverToError> {
        if !self.is_accepted && !group.can_coordinate(state) && waited > PAUSE_MAX {
            return Some(FailoverToError::Impossible);
        }
        if waited > RESULT_WAIT {
            return Some(FailoverToError::NoResult);
        }

        for server in [ServerId::Replica(to), ServerId::Primary] {
            if group.node(server).needs_info(ROLE_PERIOD, state) {
                group.node_mut(server).send_info(state);
            }
        }
        None
    }
}
