//! Gives this server the role that follows from the election: the nominee, or a replica of the elected member.
//!
//! Without an elected member, the server keeps its role. A former primary then refuses requests as soon as its replicas stop
//! acknowledging, and continues in the same epoch if it is elected again.

use super::{Election, timeout};
use crate::replication::primary::failover::{FailoverPhase, abort_failover};
use crate::replication::replica::disconnect::reconnect_to_primary;
use crate::replication::replica::primary_state::PrimaryConn;
use crate::replication::roles::{self, Relation, Target};
use crate::replication::trust::DataLossPolicy;
use crate::server_state::ServerState;
use dovetail_config::{MemberAddress, Text};
use dovetail_quorum::Status;
use dovetail_seam::log_event;

/// Whether this server can take another role now.
pub(super) fn can_change(server: &ServerState) -> bool {
    !server.is_loading_any() && !server.is_unit_suspended() && server.shutdown.pending().is_none()
}

/// Takes the role that the election gives this server, unless it has that role or cannot change it now.
pub(super) fn apply_result(election: &mut Election, server: &mut ServerState) {
    let Some(elected) = election.elected().map(Status::id) else {
        note_search(election, server);
        return;
    };
    let is_new = election.accepted_primary != Some(elected);

    let has_role = if elected == election.own.status.id() {
        lead(server, is_new)
    } else {
        let peer = election.peer(elected);
        peer.is_some_and(|peer| follow(server, peer.address(), is_new))
    };
    if has_role {
        election.accepted_primary = Some(elected);
    }
}

/// Notes that no member is elected.
pub(super) fn note_search(election: &mut Election, server: &mut ServerState) {
    if election.accepted_primary.take().is_some() {
        let line = "This server has no primary: it is looking for a majority to elect one";
        server.host.log(log_event::QUORUM_CHANGED, line);
    }
}

/// Makes this server the nominee. Returns false if that has to wait.
fn lead(server: &mut ServerState, is_new: bool) -> bool {
    if !can_change(server) {
        return false;
    }

    let now = server.now.monotonic;
    let replication = &mut server.replication;
    let primary = replication.lasting_primary();
    match primary.map(|primary| now.minus(primary.down_since)) {
        None if !is_new => return true,
        None => replication.restart_campaign(now),
        Some(waited) if replication.failover() == FailoverPhase::InProgress => {
            // The target of the FAILOVER would have claimed the election by now.
            if waited >= timeout(&server.config) {
                abort_failover(&mut server.ctx());
            }
            return true;
        }
        Some(_) => roles::change(server, Target::Primary),
    }

    let line = "A majority of the members has elected this server";
    server.host.log(log_event::ROLE_CHANGED, line);
    true
}

/// Makes this server a replica of the member at `address`. Returns false if that has to wait.
fn follow(server: &mut ServerState, address: &MemberAddress, is_new: bool) -> bool {
    let now = server.now.monotonic;
    let host = Text::from(address.host.as_str());
    let replication = &server.replication;

    // After a break, the old connection may be dead, or the next attempt may be seconds away.
    let is_following = replication.lasting_primary().is_some_and(|primary| {
        let is_connected = primary.is_online() || primary.is_syncing();
        let works = is_connected && now.minus(primary.last_heard()) < timeout(&server.config);
        primary.is_at(&host, address.port) && (works || !is_new)
    });
    if is_following {
        return true;
    }

    if !can_change(server) {
        // A snapshot that is loaded as it arrives would hold this server until `repl-timeout`.
        if matches!(replication.primary_conn(), Some(PrimaryConn::Receiving(..))) {
            reconnect_to_primary(&mut server.ctx());
        }
        return false;
    }

    let line = format!("The members have elected {address}: this server is its replica");
    server.host.log(log_event::ROLE_CHANGED, &line);
    let policy = DataLossPolicy::LastWrites;
    let target = Target::Replica((host, address.port), policy, Relation::Unknown);
    roles::change(server, target);
    true
}
