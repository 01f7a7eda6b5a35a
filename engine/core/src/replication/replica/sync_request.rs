//! Ends the handshake: a replica asks for a sync, unless it must first vote, or protect data that its primary has lost.
//!
//! Not here: the vote (`quorum`), and the protection (`lost_data`).

use super::disconnect::PrimaryLost;
use super::lost_data::{Protection, expect_keys, live_keys, protect_data};
use super::primary_state::PrimaryConn;
use super::rewind::rewind_to_primary;
use crate::outbound::send_bytes;
use crate::replication::primary::catch_up::lower_goal;
use crate::replication::quorum::repair::planned_fork;
use crate::replication::quorum::{
    SyncPermission, advance_vote, check_founder, leave_for_other_mode,
};
use crate::replication::stream::dropped_tail;
use crate::replication::trust::DatasetSummary;
use crate::server_state::ServerState;
use dovetail_cluster::NodeId;
use dovetail_seam::log_event;
use dovetail_seam::machine::ConnectTicket;

/// Ends the handshake: asks the primary for its changes, once the data that this server would lose are safe.
///
/// # Errors
/// Why this server does not follow the primary.
pub(in crate::replication) fn end_handshake(
    server: &mut ServerState,
    ticket: ConnectTicket,
) -> Result<(), PrimaryLost> {
    // In a cluster, another node may have taken over the address of the primary.
    let expected = server
        .cluster
        .as_deref()
        .and_then(|bus| bus.present_view().me().primary);
    if let Some(PrimaryConn::Handshaking(_, handshake)) = server.replication.primary_conn()
        && let Some(id) = &handshake.node_id
        && expected.is_some_and(|expected| NodeId::parse(id) != Some(expected))
    {
        let line =
            "The node at the address of MASTER is another one: this replica keeps its own data";
        return Err(PrimaryLost::new(line));
    }

    lower_goal(server)?;

    // `dataset_summary` describes what a full resync would discard. In a linearizable shard, the
    // replica votes before it syncs.
    let mut dataset_summary = dataset_summary(server);
    match check_founder(server) {
        Ok(true) => dataset_summary.keys = 0,
        // The usual refusal comes first, because it offers the data to a founder that has lost them in a restart.
        Err(lost) if !would_lose_data(server, &dataset_summary) => return Err(lost),
        Ok(false) | Err(_) => {}
    }
    let permission = if has_to_vote(server, &dataset_summary) {
        advance_vote(server)?
    } else {
        SyncPermission::UnlessDataLoss
    };
    match permission {
        SyncPermission::Pending => return Ok(()),
        // This replica has nothing that the shard needs and the other server lacks.
        SyncPermission::Granted => dataset_summary.keys = 0,
        SyncPermission::UnlessDataLoss => {}
    }

    if protect_data(server, ticket, &dataset_summary)? == Protection::Offered {
        return Ok(());
    }

    // This replica is about to follow: leave the linearizable shard if the primary is in none,
    // and adopt the primary's record of its losses.
    if permission == SyncPermission::UnlessDataLoss {
        leave_for_other_mode(server)?;
    }
    adopt_losses(server);
    rewind_to_primary(server);
    expect_keys(server, &dataset_summary);

    let fork = planned_fork(server);
    let end = server.replication.backlog.end();
    let (id, offset) = fork.unwrap_or((server.replication.history.id, end));
    let mut request = Vec::new();
    let Some(primary) = server.replication.primary_mut() else {
        return Ok(());
    };
    let is_partial = primary.ask_for_sync(&dataset_summary, id, offset, &mut request);
    if is_partial {
        let next = offset + 1;
        let line = format!("Trying a partial resynchronization (request {id}:{next}).");
        server.host.log(log_event::PRIMARY_SYNC_STARTED, &line);
    }
    send_bytes(server, ticket, &request);
    server.update_restriction();
    Ok(())
}

/// Takes over the primary's record of an empty start and a dropped AOF tail, because this replica is about to follow it. Its own
/// replicas then learn of them too.
fn adopt_losses(server: &mut ServerState) {
    if let Some(PrimaryConn::Handshaking(_, handshake)) = server.replication.primary_conn()
        && let Some(report) = &handshake.report
    {
        let dropped_at = report.tail_dropped_at;
        server.replication.blank_id = report.has_started_empty.then_some(report.history.id);
        dropped_tail::accept(server, dropped_at);
    }
}

/// Whether the rules of a linearizable shard decide if this replica may sync. They protect only data with a marker.
fn has_to_vote(server: &ServerState, dataset_summary: &DatasetSummary) -> bool {
    let replication = &server.replication;
    replication.is_linearizable()
        && (replication.marker().is_some() || !would_lose_data(server, dataset_summary))
}

fn would_lose_data(server: &ServerState, dataset_summary: &DatasetSummary) -> bool {
    let primary = server.replication.primary();
    primary.is_some_and(|primary| primary.loss(dataset_summary).is_some())
}

/// The data that this replica would lose in a full resync.
fn dataset_summary(server: &ServerState) -> DatasetSummary {
    let replication = &server.replication;
    let settings = &server.config.replication;
    let primary = replication.primary();

    DatasetSummary {
        source: primary.and_then(|primary| primary.run_id.clone()),
        position: replication
            .last_change
            .map(|end| (replication.history.id, end)),
        ancestors: replication.ancestors,
        tail_dropped_at: Some(replication.tail_dropped_at),
        keys: live_keys(server),
        keys_min_percent: u64::from(settings.replica_min_keys_percent),
        are_acknowledged: replication.would_wait_for_replicas()
            && primary.is_some_and(|primary| primary.was_online),
    }
}
