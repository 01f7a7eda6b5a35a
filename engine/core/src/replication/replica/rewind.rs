//! Lets a replica resume although it is ahead of its primary, if it is ahead only by messages and heartbeats.
//!
//! Shape: those commands count in the offset, but a primary can lose them in a crash, and a promoted replica may never have
//! got them. They change no data, so the replica forgets them, and resumes where the two streams part.
//! Invariant: the data at the new end of the stream are the present data.

use super::disconnect::disconnect_replicas;
use super::primary_state::PrimaryConn;
use crate::server_state::ServerState;

/// Rewinds to where the primary has left this replica's stream, unless the data have changed after that offset. Call it
/// before PSYNC.
pub(super) fn rewind_to_primary(server: &mut ServerState) {
    let replication = &server.replication;
    // A linearizable shard judges by its markers. With a replication log, the primary reads the messages back from there.
    if replication.is_linearizable() || replication.has_confirming_link() {
        return;
    }

    if let Some(PrimaryConn::Handshaking(_, handshake)) = replication.primary_conn()
        && let Some(report) = &handshake.report
        && let Some(fork) = report.fork_from(replication.history.id)
        && replication.last_change.is_some_and(|last| last <= fork)
    {
        rewind(server, fork);
    }
}

/// Disconnects the replicas that have not sent PSYNC yet, because this server has got another replication ID. They may
/// have read its INFO already, and would not know where to rewind to.
pub(super) fn restart_handshakes(server: &mut ServerState) {
    // The members of a linearizable shard wait in the handshake while they vote.
    if !server.replication.is_linearizable() {
        for row in server.replication.replicas.in_handshake() {
            server.clients.close_now(row.conn);
        }
    }
}

/// Forgets the stream from offset `end` on. That part must not have changed any data.
pub(in crate::replication) fn rewind(server: &mut ServerState, end: u64) {
    let replication = &mut server.replication;
    let has_present_id = replication.history.previous.is_none_or(|(_, at)| at <= end);
    if end >= replication.backlog.end() || !has_present_id {
        return;
    }

    // They may have that part too, and rewind in their next handshake.
    disconnect_replicas(replication, &mut server.clients);
    replication.backlog.truncate(end);
    replication.aof_stream.rewind(end);
    replication.last_change = replication.last_change.min(Some(end));
    replication.final_offset = None;
}
