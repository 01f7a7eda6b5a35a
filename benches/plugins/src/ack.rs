//! Acknowledgement policies: who must have a write before the client gets its reply.

use dovetail_bench::base::ConnId;
use dovetail_bench::seam::replication::{AckPolicy, AckPolicyEntry};

/// The name is the value of `replication-mode`, and the one in `replication ack=first-replica`.
pub(crate) const FIRST_REPLICA: AckPolicyEntry =
    AckPolicyEntry::new("first-replica", |_, _| FirstAck::open(FIRST_REPLICA.name));

/// Waits for the server's link instead, as in `replication ack=to-file+link`.
pub(crate) const LINK: AckPolicyEntry =
    AckPolicyEntry::new("link", |_, _| FirstAck::open(LINK.name)).waiting_for_link();

/// Delays the reply to a write until any one replica has it.
#[derive(Debug)]
struct FirstAck {
    name: &'static str,
    /// The offset that each replica has acknowledged.
    offsets: Vec<(ConnId, u64)>,
}

impl FirstAck {
    fn open(name: &'static str) -> Box<dyn AckPolicy> {
        let offsets = Vec::new();
        Box::new(Self { name, offsets })
    }
}

impl AckPolicy for FirstAck {
    fn name(&self) -> &'static str {
        self.name
    }

    /// Returns true: replies wait for replicas, so the engine asks replicas to acknowledge each write at once.
    fn needs_acks(&self) -> bool {
        true
    }

    /// Notes that `replica` has acknowledged `offset`. The offsets of one connection never decrease.
    fn on_ack(&mut self, replica: ConnId, offset: u64) {
        self.on_replica_gone(replica);
        self.offsets.push((replica, offset));
    }

    /// Forgets a replica that has disconnected. It may come back as a new connection.
    fn on_replica_gone(&mut self, replica: ConnId) {
        self.offsets.retain(|(known, _)| *known != replica);
    }

    /// The highest offset that any replica has acknowledged. The engine replies to all writes before it.
    fn released_offset(&self) -> u64 {
        self.offsets
            .iter()
            .map(|(_, offset)| *offset)
            .max()
            .unwrap_or(0)
    }
}
