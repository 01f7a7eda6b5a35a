//! Handles a replica's loss of the connection to its primary.

use super::primary_state::{FailureKind, PrimaryConn, Receiving};
use crate::client::Clients;
use crate::ctx::ServerCtx;
use crate::memory::reason_to_stop_replica;
use crate::replication::Replication;
use crate::replication::primary::failover::on_failover_target_lost;
use crate::replication::stream::history::ReplicationId;
use crate::server_state::ServerState;
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::poller::Close;

const NO_ROOM: &str = "The primary's snapshot does not fit: memory is full, and the cold store accepts no more \
    values. Raise maxmemory or tiered-max-disk, or repair the disk. Retrying with increasing delays";

/// Why the connection to the primary was lost.
pub(in crate::replication) struct PrimaryLost {
    pub(in crate::replication) line: String,
    /// Whether the dataset still matches its replication offset, so that a partial resync is possible.
    pub(in crate::replication) keeps_history: bool,
    pub(in crate::replication) kind: FailureKind,
}

impl PrimaryLost {
    /// Describes a failure that may be temporary and allows a partial resync. `line` is the text for the server's
    /// log.
    pub(in crate::replication) fn new(line: impl Into<String>) -> Self {
        Self {
            line: line.into(),
            keeps_history: true,
            kind: FailureKind::Transient,
        }
    }

    /// Describes a failure that will probably happen again, so the pauses between the attempts grow long.
    pub(in crate::replication) fn unsupported(line: impl Into<String>) -> Self {
        Self {
            kind: FailureKind::Unsupported,
            ..Self::new(line)
        }
    }
}

/// Closes the connections of all replicas of this server.
pub(in crate::replication) fn disconnect_replicas(
    replication: &Replication,
    clients: &mut Clients,
) {
    for id in replication.replicas.conns(&|_| true) {
        clients.close_now(id);
    }
}

/// Handles the loss of the connection to the primary: logs why, and plans the next attempt.
pub(in crate::replication) fn on_primary_lost(server: &mut ServerState, lost: &PrimaryLost) {
    let now = server.now;
    let lacks_room = reason_to_stop_replica(&mut server.ctx()).is_some();
    let offset = server.replication.backlog.end();
    let Some(primary) = server.replication.primary_mut() else {
        return;
    };

    // Once the partly loaded snapshot is dropped, there is room again. But the next snapshot will not fit either.
    let lost = match primary.conn {
        PrimaryConn::Receiving(..) if lacks_room => &PrimaryLost::unsupported(NO_ROOM),
        _ => lost,
    };

    primary.note_progress(offset);
    let (connection, is_new_error) = primary.fail(now.monotonic, lost.kind, &lost.line);
    if let Some(receiving) = close_primary_conn(&mut server.ctx(), connection)
        && let Some(primary) = server.replication.primary_mut()
    {
        primary.seeds.keep(receiving);
    }
    if !lost.keeps_history {
        // This server's replication history ends here, so its own replicas need a full resync too.
        disconnect_replicas(&server.replication, &mut server.clients);
        let id = ReplicationId::draw(&mut server.rng);
        server.replication.end_stream(id);
    }

    // Repetitions of the same error would flood the log.
    let event = if is_new_error {
        log_event::PRIMARY_LOST
    } else {
        log_event::PRIMARY_LOST.at(LogLevel::Verbose)
    };
    server.host.log(event, &lost.line);
    server.update_restriction();
    on_failover_target_lost(server);
}

/// Closes the connection to a former primary. Returns the transfer that has ended, if there was one. Dropping that removes a
/// half-received snapshot.
pub(in crate::replication) fn close_primary_conn(
    ctx: &mut ServerCtx<'_>,
    left: PrimaryConn,
) -> Option<Receiving> {
    let server = &mut ctx.server;
    server.clients.on_primary_disconnected();
    if let Some(ticket) = left.ticket() {
        server
            .outbound
            .close(ticket, Close::Now, &mut server.out.actions);
    }
    match left {
        PrimaryConn::Receiving(_, receiving) => Some(*receiving),
        _ => None,
    }
}

/// Closes the connection to the primary. The server then connects again.
pub(crate) fn reconnect_to_primary(ctx: &mut ServerCtx<'_>) {
    let server = &mut ctx.server;
    let primary = server.replication.primary();
    if let Some(ticket) = primary.and_then(|primary| primary.conn.ticket()) {
        server.outbound.disconnect(ticket, &mut server.out.actions);
    }
}
