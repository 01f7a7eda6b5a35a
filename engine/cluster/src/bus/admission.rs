//! What the server needs to admit new nodes. The bus has no password, so the server decides who joins.

use super::ClusterBus;
use crate::members::{Admission, Candidate};
use crate::message::Heartbeat;
use crate::node::NodeKey;
use dovetail_seam::log_event::{self, LogLevel};

impl ClusterBus {
    /// Sets whether a new node joins only after [`Self::admit`]. Members stay in any case.
    pub const fn require_admission(&mut self, is_required: bool) {
        self.state.requires_admission = is_required;
    }

    /// Takes the nodes that have answered a PING since the last call, and wait to be admitted.
    pub fn take_candidates(&mut self) -> Vec<Candidate> {
        self.members.take_candidates()
    }

    /// Whether the handshake with `candidate` still runs.
    #[must_use]
    pub fn awaits(&self, candidate: &Candidate) -> bool {
        self.handshake_of(candidate).is_some()
    }

    /// Lets `candidate` join with its next answer.
    pub fn admit(&mut self, candidate: &Candidate) {
        if let Some(key) = self.handshake_of(candidate) {
            self.set_admission(key, Admission::Granted(candidate.node.id));
            self.state.send_heartbeat_to(key, Heartbeat::Ping);
        }
    }

    /// Logs why `candidate` may not join, once in a handshake. `cause` is empty or begins with a colon. The node stays a
    /// candidate until the handshake times out, because its password may just be changing.
    pub fn refuse(&mut self, candidate: &Candidate, cause: &str) {
        let Some(key) = self.handshake_of(candidate) else {
            return;
        };
        let is_new = self
            .state
            .table
            .is(key, |node| node.admission == Admission::Requested);
        if !is_new || !self.may_log_bad_input() {
            return;
        }

        self.set_admission(key, Admission::Refused);
        let (node, cause) = (&candidate.node, cause.trim_end_matches('.'));
        let ip = node.address.ip.map(|ip| ip.to_string()).unwrap_or_default();
        let line = format!(
            "Node {} at {ip} has not joined, because it has not proved that it knows the password{cause}. Give it the \
             requirepass, masteruser and masterauth of this node, check that the last two log in to both nodes, and open \
             its port for clients. Or add {ip} to cluster-trusted-networks on each Dovetail node. Then repeat CLUSTER MEET",
            node.id
        );
        let event = log_event::CLUSTER_MEMBERS.at(LogLevel::Warning);
        self.state.host.log(event, &line);
    }

    fn handshake_of(&self, candidate: &Candidate) -> Option<NodeKey> {
        let mut others = self.state.table.others();
        let found = others.find(|(_, node)| node.id == candidate.handshake && !node.is_member());
        found.map(|(key, _)| key)
    }

    fn set_admission(&mut self, key: NodeKey, admission: Admission) {
        if let Some(node) = self.state.table.get_mut(key) {
            node.admission = admission;
        }
    }
}
