//! Handles a replica's loss of the connection to its primary.

use super::failover::on_failover_target_lost;
use crate::run::as_server;
use crate::world::World;
use dovetail_replication::{FailureKind, PrimaryConn, ReplicationId};
use dovetail_seam::log_event::{self, LogLevel};

const NO_ROOM: &str = "The snapshot of the primary does not fit: memory is full, and the store takes no cold values. Raise \
                       maxmemory or tiered-max-disk, or repair the disk. The pauses between attempts grow";

/// Why the connection to the primary was lost.
pub(super) struct PrimaryLost {
    pub(super) line: String,
    /// Whether the dataset still matches its replication offset, so that a partial resync is possible.
    pub(super) keeps_place: bool,
    pub(super) kind: FailureKind,
}

impl PrimaryLost {
    /// Describes a failure that may be temporary and allows a partial resync. `line` is the text for the server's
    /// log.
    pub(super) fn new(line: impl Into<String>) -> Self {
        Self {
            line: line.into(),
            keeps_place: true,
            kind: FailureKind::Transient,
        }
    }

    /// Describes a failure that will probably happen again, so the pauses between the attempts grow long.
    pub(super) fn unsupported(line: impl Into<String>) -> Self {
        Self {
            kind: FailureKind::Unsupported,
            ..Self::new(line)
        }
    }
}

/// Closes the connections of all replicas of this server.
pub(super) fn disconnect_replicas(world: &mut World) {
    for id in world.replication.replicas.conns(&|_| true) {
        world.clients.close_now(id);
    }
}

/// Handles the loss of the connection to the primary: logs why, and plans the next attempt.
pub(super) fn on_primary_lost(world: &mut World, lost: &PrimaryLost) {
    let (now, lacks_room) = (world.now, world.ctx().reason_to_stop_replica().is_some());
    let Some(primary) = world.replication.primary.as_deref_mut() else {
        return;
    };
    // Once the partly loaded snapshot is dropped, there is room again. But the next snapshot will not fit either.
    let lost = match primary.conn {
        PrimaryConn::Receiving(..) if lacks_room => &PrimaryLost::unsupported(NO_ROOM),
        _ => lost,
    };
    let (connection, is_news) = primary.fail(now.monotonic, lost.kind, &lost.line);
    as_server(world, |ctx| ctx.effects().close_primaries.push(connection));
    if !lost.keeps_place {
        // This server's replication history ends here, so its own replicas need a full resync too.
        disconnect_replicas(world);
        let id = ReplicationId::draw(&mut world.rng);
        world.replication.end_stream(id);
    }
    let event = match is_news {
        true => log_event::PRIMARY_LOST,
        false => log_event::PRIMARY_LOST.at(LogLevel::Verbose),
    };
    world.host.log(event, &lost.line);
    world.update_restriction();
    on_failover_target_lost(world);
}
