//! A primary that lacks data replicates from a server that has them, and then becomes the primary again.
//!
//! Shape: `restart` begins that for data that were lost in a restart, and `quorum` for a nominee whose replica is ahead.
//! Meanwhile the server refuses commands, and its shard still counts it as the primary.

use super::restart::replacement_wait;
use crate::replication::Replication;
use crate::replication::replica::disconnect::PrimaryLost;
use crate::replication::replica::lost_data::confirms_writes;
use crate::replication::replica::primary_state::{PrimaryConn, Upstream};
use crate::replication::roles::{self, Purpose, Target};
use crate::replication::stream::history::ReplicationId;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_cluster::NodeId;
use dovetail_dataset::keyspace::Db;
use dovetail_quorum::Position;
use dovetail_seam::log_event;

/// A nominee gives up when its replica is silent for this long.
const SILENCE_MAX: Micros = Micros::from_secs(3);

/// What a primary must have before it leads again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// The stream `id` up to `offset`, which it has lost in its restart.
    LostData { id: ReplicationId, offset: u64 },
    /// The position of a nominee's replica, which is this `node` of the cluster.
    Position {
        position: Option<Position>,
        node: Option<NodeId>,
    },
}

impl Replication {
    /// The goal of a primary that is a replica only until it has caught up.
    pub(crate) fn catch_up_goal(&self) -> Option<Goal> {
        match self.primary()?.purpose {
            Purpose::CatchUp(goal) => Some(goal),
            Purpose::Follow | Purpose::HandOver(_) => None,
        }
    }

    /// The primary of this server, unless it only catches up from that one.
    pub(crate) fn lasting_primary(&self) -> Option<&Upstream> {
        self.primary().filter(|_| self.catch_up_goal().is_none())
    }

    /// Whether this primary copies the data that it has lost in a restart.
    pub(crate) fn is_copying_lost_data(&self) -> bool {
        matches!(self.catch_up_goal(), Some(Goal::LostData { .. }))
    }

    /// Whether this nominee copies the data of a replica that is ahead.
    pub(crate) fn is_copying_as_nominee(&self) -> bool {
        matches!(self.catch_up_goal(), Some(Goal::Position { .. }))
    }
}

/// Lowers the goal of a recovery if the replica has restarted, and has less than it has offered.
///
/// # Errors
/// If a copy of that replica could be older than the data of this server, or lack confirmed writes.
pub(in crate::replication) fn lower_goal(server: &mut ServerState) -> Result<(), PrimaryLost> {
    let (own_id, own_offset) = (server.replication.id(), server.replication.backlog.end());
    let is_empty = server.keyspace.iter().all(Db::is_empty);
    let needs_all = confirms_writes(&server.replication);
    if let Some(source) = server.replication.primary_mut()
        && let Purpose::CatchUp(Goal::LostData { id, offset }) = source.purpose
        && let Some(report) = source.handshake().and_then(|it| it.report.as_ref())
        // After a failover, this server follows instead.
        && !(source.is_log() || report.is_primary || report.fork_from(id).is_some())
        && !report.has_reached(id, offset)
    {
        if needs_all || !(is_empty || report.has_reached(own_id, own_offset)) {
            return Err(PrimaryLost::new("The replica has lost the offered data"));
        }
        let (id, offset) = (report.history.id, report.offset);
        source.purpose = Purpose::CatchUp(Goal::LostData { id, offset });
        let line = "The replica has restarted, and may have less data than it has offered: copying what it has";
        server.host.log(log_event::WRITES_MAY_BE_LOST, line);
    }
    Ok(())
}

/// Makes this server the primary again once it has caught up, or cannot.
#[inline]
pub(in crate::replication) fn continue_catching_up(server: &mut ServerState) {
    let replication = &server.replication;
    let (Some(goal), Some(source)) = (replication.catch_up_goal(), replication.primary()) else {
        return;
    };
    if server.is_loading() || matches!(source.conn, PrimaryConn::Loading(..)) {
        return;
    }

    let now = server.now.monotonic;
    let (has_all, has_failed) = match goal {
        Goal::Position { position, .. } => (
            replication.marker().map(|marker| marker.position) >= position,
            source.has_failed() || now.minus(source.last_heard) > SILENCE_MAX,
        ),
        Goal::LostData { id, offset } => {
            let has_id = replication.id() == id;
            if source.is_online() && !source.is_log() && !has_id {
                // The replica was promoted meanwhile.
                return roles::keep_following(&mut server.ctx());
            }
            // Only `repl-timeout` ends the wait for a source that is connected, because it may be saving.
            let is_down = matches!(
                source.conn,
                PrimaryConn::Down(_) | PrimaryConn::Connecting(_)
            );
            let has_failed = is_down && now.minus(source.last_busy) >= replacement_wait(server);
            (has_id && replication.backlog.end() >= offset, has_failed)
        }
    };
    let has_all = has_all && source.is_online();
    if !has_all && !has_failed {
        return;
    }

    if replication.is_copying_lost_data() {
        let (event, line) = if has_all {
            let line = "The lost data has been recovered: continuing as master";
            (log_event::ROLE_CHANGED, line)
        } else if source.is_log() {
            let line =
                "The lost data could not be read from the replication log: comparing with it again";
            (log_event::RESTART_FENCED, line)
        } else {
            let line = "The lost data could not be copied: continuing as master without it";
            (log_event::WRITES_MAY_BE_LOST, line)
        };
        server.host.log(event, line);
    }
    let target = if has_all {
        Target::Primary
    } else {
        Target::PrimaryAfterFailedCatchUp
    };
    roles::change(server, target);
}
