//! Lets a replica keep its data if its primary has lost that data.
//!
//! Shape: at the end of the handshake, the replica compares its data with what the primary reports. If it would lose
//! data, it does not send PSYNC: it offers its data to the primary, and tries again later. Meanwhile the primary can
//! copy the data, or an operator, Sentinel or the cluster can promote the replica.
//! Not here: the comparison (`trust`), and what the primary does with an offer
//! (`primary::restart`).

use super::disconnect::PrimaryLost;
use super::primary_state::PrimaryConn;
use super::rewind::rewind_to_primary;
use crate::outbound::send_bytes;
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

/// Ends the handshake: asks the primary for its changes, unless this server would lose data.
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

    // `dataset_summary` describes what a full resync would discard. In a linearizable shard, the
    // replica votes before it syncs.
    let mut dataset_summary = dataset_summary(server);
    match check_founder(server) {
        Ok(true) => dataset_summary.keys = 0,
        // The usual refusal comes first, because it offers the data to a founder that has lost them in a restart.
        Err(lost) if !would_refuse(server, &dataset_summary) => return Err(lost),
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

    // If this replica is about to follow: leave the linearizable shard if the primary is in none,
    // and adopt the primary's record of a truncated AOF.
    let is_refused = would_refuse(server, &dataset_summary);
    if permission == SyncPermission::UnlessDataLoss && !is_refused {
        leave_for_other_mode(server)?;
    }
    if !is_refused {
        accept_dropped_tail(server);
        rewind_to_primary(server);
    }

    let fork = planned_fork(server);
    let end = server.replication.backlog.end();
    let (id, offset) = fork.unwrap_or((server.replication.history.id, end));
    let mut request = Vec::new();
    let Some(primary) = server.replication.primary.as_deref_mut() else {
        return Ok(());
    };
    let is_partial = primary
        .end_handshake(&dataset_summary, id, offset, &mut request)
        .map_err(|reason| refusal(&reason, server.cluster.is_some()))?;
    if is_partial {
        let next = offset + 1;
        let line = format!("Trying a partial resynchronization (request {id}:{next}).");
        server.host.log(log_event::PRIMARY_SYNC_STARTED, &line);
    }
    send_bytes(server, ticket, &request);
    Ok(())
}

/// Takes over the primary's record of a dropped AOF tail, because this replica is about to follow it.
fn accept_dropped_tail(server: &mut ServerState) {
    if let Some(PrimaryConn::Handshaking(_, handshake)) = server.replication.primary_conn()
        && let Some(report) = &handshake.report
    {
        let dropped_at = report.tail_dropped_at;
        dropped_tail::accept(server, dropped_at);
    }
}

/// Whether the rules of a linearizable shard decide if this replica may sync. They protect only data with a marker.
fn has_to_vote(server: &ServerState, dataset_summary: &DatasetSummary) -> bool {
    let replication = &server.replication;
    replication.is_linearizable()
        && (replication.marker().is_some() || !would_refuse(server, dataset_summary))
}

fn would_refuse(server: &ServerState, dataset_summary: &DatasetSummary) -> bool {
    let primary = server.replication.primary();
    primary.is_some_and(|primary| primary.would_refuse(dataset_summary))
}

/// The data that this replica would lose in a full resync.
fn dataset_summary(server: &ServerState) -> DatasetSummary {
    let replication = &server.replication;
    let settings = &server.config.replication;
    let primary = replication.primary.as_deref();
    let keys: usize = server.keyspace.iter().map(|db| db.len()).sum();
    // Leave out expired keys: a replica still stores them, because it does not delete them itself.
    let expired = server.keyspace.overdue().keys;

    DatasetSummary {
        source: primary.and_then(|primary| primary.run_id.clone()),
        place: replication
            .last_change
            .map(|end| (replication.history.id, end)),
        ancestors: replication.ancestors,
        tail_dropped_at: Some(replication.tail_dropped_at),
        keys: keys.saturating_sub(expired) as u64,
        keys_min_percent: u64::from(settings.replica_min_keys_percent),
        are_acknowledged: replication.would_wait_for_acks()
            && primary.is_some_and(|primary| primary.was_online),
    }
}

/// Why this replica does not follow its primary, and what an operator can do.
pub(in crate::replication) fn refusal(reason: &str, is_in_cluster: bool) -> PrimaryLost {
    let ways = if is_in_cluster {
        "CLUSTER FAILOVER TAKEOVER makes it the primary"
    } else {
        "REPLICAOF NO ONE makes it the primary. To follow MASTER in spite of that, send it REPLICAOF HOST PORT \
             afterwards"
    };
    PrimaryLost::new(format!(
        "MASTER has lost data: {reason}. This replica keeps its own data. {ways}"
    ))
}
