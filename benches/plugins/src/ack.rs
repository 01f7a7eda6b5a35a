//! An acknowledgement policy: which replicas must have a write before the client gets its reply.

use dovetail_bench::base::ConnId;
use dovetail_bench::seam::replication::{AckPolicy, AckPolicyEntry};

/// The value of `replication-mode`, and the name in `replication ack=first-replica`.
const NAME: &str = "first-replica";

pub(crate) const ENTRY: AckPolicyEntry = AckPolicyEntry::new(NAME, |_copies, _parameters| {
    Box::new(FirstReplica::default())
});

/// Delays the reply to a write until any one replica has it. Holds the offset that each replica has acknowledged.
#[derive(Debug, Default)]
struct FirstReplica(Vec<(ConnId, u64)>);

impl AckPolicy for FirstReplica {
    fn name(&self) -> &'static str {
        NAME
    }

    /// Returns true: replies wait for replicas, so the engine asks replicas to acknowledge each write at once.
    fn needs_acks(&self) -> bool {
        true
    }

    /// Notes that `replica` has acknowledged `offset`. The offsets of one connection never decrease.
    fn on_ack(&mut self, replica: ConnId, offset: u64) {
        self.on_replica_gone(replica);
        self.0.push((replica, offset));
    }

    /// Forgets a replica that has disconnected. It may come back as a new connection.
    fn on_replica_gone(&mut self, replica: ConnId) {
        self.0.retain(|(known, _)| *known != replica);
    }

    /// The highest offset that any replica has acknowledged. The engine replies to all writes before it.
    fn released_offset(&self) -> u64 {
        self.0.iter().map(|(_, offset)| *offset).max().unwrap_or(0)
    }
}
