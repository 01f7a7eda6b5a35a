//! Checks of the invariants that replication must satisfy between two iterations.
//! Only tests call these functions.

use super::primary::failover::FailoverPhase;
use super::primary::replicas::Stage;
use crate::client::{SessionFlags, WritePause};
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_base::ids::PRIMARY;

/// Asserts that replication agrees with itself and with the connections.
pub(crate) fn check(server: &ServerState) {
    let is_open = |conn| {
        server
            .clients
            .get(conn)
            .is_some_and(|conn| !conn.drops_output())
    };
    server.replication.check(&is_open);
    check_restriction(server);
    check_write_pause(server);
    check_primary_conn(server);
    check_replica_flags(server);
}

/// Asserts that no change of the state has left the stored restriction behind.
fn check_restriction(server: &ServerState) {
    let (replication, now) = (&server.replication, server.now.monotonic);
    // The lag of the replicas is judged only once a second.
    let current = [now, now.minus(Micros::from_secs(1))]
        .map(|time| replication.restriction_at(time, &server.config));
    assert!(
        current.contains(&replication.restriction()),
        "the stored restriction is {:?}, but the state calls for {:?}",
        replication.restriction(),
        current[0]
    );
}

/// Asserts that a failover resumes writes exactly once. Otherwise they would wait forever, or run on two primaries.
fn check_write_pause(server: &ServerState) {
    let replication = &server.replication;
    assert_eq!(
        server.clients.has_write_pause(WritePause::Failover),
        replication.failover() != FailoverPhase::None,
        "whether writes are paused for a failover"
    );
    assert!(
        replication.final_offset.is_none() || server.clients.are_writes_paused(),
        "writes run although the stream has its final offset"
    );
}

/// Asserts that the pseudo-client for the primary's changes exists only on a replica, and that its connection is open.
fn check_primary_conn(server: &ServerState) {
    assert_eq!(
        server.clients.get(PRIMARY).is_some(),
        server.replication.is_replica(),
        "whether there is a client for the changes of the primary"
    );
    let connection = server.replication.primary().map(|primary| &primary.conn);
    if let Some(ticket) = connection.and_then(|connection| connection.ticket()) {
        assert!(
            server.outbound.get(ticket).is_some(),
            "the connection to the primary is gone, and no other will be opened"
        );
    }
}

/// Asserts that a client has the replica flag if and only if it gets the replication stream.
fn check_replica_flags(server: &ServerState) {
    for conn in server.clients.all() {
        let mut rows = server.replication.replicas().iter();
        let row = rows.find(|row| row.conn == conn.id());
        let is_served = row.is_some_and(|row| row.stage != Stage::Handshaking);
        assert_eq!(
            conn.session().has(SessionFlags::REPLICA),
            is_served,
            "whether {:?} is a replica",
            conn.id()
        );
    }
}
