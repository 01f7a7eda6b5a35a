//! An empty acknowledgement policy to copy: a write waits for one replica, whichever is first.
//!
//!     cargo run -p dovetail-backends --example ack_policy
//!
//! To add a policy, copy this file to `backends/src/replication/<name>.rs`, add a row to `ACK_POLICIES`, and
//! add the name to `ReplicationMode` in `engine/config/src/choice.rs`.

use dovetail_engine::base::ConnId;
use dovetail_engine::seam::replication::{AckPolicy, AckPolicyEntry};

/// The row for the table.
const FIRST_REPLICA: AckPolicyEntry = AckPolicyEntry {
    name: "first-replica",
    open: |_copies| Box::new(FirstReplica::default()),
};

/// The offsets that the replicas have acknowledged.
#[derive(Debug, Default)]
struct FirstReplica(Vec<(ConnId, u64)>);

impl AckPolicy for FirstReplica {
    fn name(&self) -> &'static str {
        FIRST_REPLICA.name
    }

    /// Required: whether replies wait for replicas at all.
    fn needs_acks(&self) -> bool {
        true
    }

    /// Required: remember the offset. It never falls for one connection.
    fn on_ack(&mut self, replica: ConnId, offset: u64) {
        self.on_replica_gone(replica);
        self.0.push((replica, offset));
    }

    /// Required: forget the replica. It may come back as a new connection.
    fn on_replica_gone(&mut self, replica: ConnId) {
        self.0.retain(|(known, _)| *known != replica);
    }

    /// Required: the engine sends the replies to all writes before this offset.
    fn released_offset(&self) -> u64 {
        self.0.iter().map(|(_, offset)| *offset).max().unwrap_or(0)
    }
}

fn released_after(acks: &[(u32, u64)]) -> u64 {
    let mut policy = (FIRST_REPLICA.open)(3);
    for (slot, offset) in acks {
        let replica = ConnId {
            slot: *slot,
            generation: 0,
        };
        policy.on_ack(replica, *offset);
    }
    policy.released_offset()
}

fn main() -> std::io::Result<()> {
    use std::io::Write as _;
    let released = released_after(&[(1, 100), (2, 250)]);
    writeln!(
        std::io::stdout(),
        "replies are sent for writes before offset {released}"
    )
}

#[test]
fn the_first_replica_releases_a_write() {
    assert_eq!(released_after(&[]), 0);
    assert_eq!(released_after(&[(1, 100), (2, 250)]), 250);
}
