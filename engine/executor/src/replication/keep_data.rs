//! Lets a replica keep its data if its primary has lost that data.
//!
//! Shape: at the end of the handshake, the replica compares its data with what the primary reports. If it would lose
//! data, it does not send PSYNC: it offers its data to the primary, and tries again later. Meanwhile the primary can
//! copy the data, or an operator, Sentinel or the cluster can promote the replica.
//! Not here: the comparison (`dovetail_replication::keep_data`), and what the primary does with an offer
//! ([`super::restart`]).

use super::disconnect::PrimaryLost;
use crate::world::World;
use dovetail_cluster::NodeId;
use dovetail_config::ReplicationMode;
use dovetail_replication::{Holdings, PrimaryConn, Promotion, Sacrifice};
use dovetail_seam::log_event;
use dovetail_seam::machine::ConnectTicket;

fn send_psync(world: &mut World, ticket: ConnectTicket) {
    let (id, offset) = (
        world.replication.history.id,
        world.replication.backlog.end(),
    );
    let Some(primary) = world.replication.primary.as_deref_mut() else {
        return;
    };
    let promotes = primary.promotion != Promotion::NotNeeded;
    let place = (promotes || !primary.needs_snapshot).then_some((id, offset));
    if place.is_some() {
        let line = format!(
            "Trying a partial resynchronization (request {id}:{}).",
            offset + 1
        );
        world.host.log(log_event::PRIMARY_SYNC_STARTED, &line);
    }
    if primary.promotion == Promotion::Pending {
        primary.promotion = Promotion::Requested;
    }
    if let (PrimaryConn::Handshaking(_, handshake), Some(output)) =
        (&mut primary.conn, world.outbound.output(ticket))
    {
        handshake.send_psync(place, promotes, output.tail());
    }
}

/// Ends the handshake: asks the primary for its changes, unless this server would lose data.
///
/// # Errors
/// Why this server does not follow the primary.
pub(super) fn end_handshake(world: &mut World, ticket: ConnectTicket) -> Result<(), PrimaryLost> {
    let holdings = holdings(world);
    let (id, end) = (
        world.replication.history.id,
        world.replication.backlog.end(),
    );
    let expected = world
        .cluster
        .as_deref()
        .and_then(|bus| bus.present_view().me().primary);
    let Some(primary) = world.replication.primary.as_deref_mut() else {
        return Ok(());
    };
    let PrimaryConn::Handshaking(_, handshake) = &mut primary.conn else {
        return Ok(());
    };
    let is_same = |id: &Vec<u8>| expected.is_none() || NodeId::parse(id) == expected;
    if !handshake.node_id.as_ref().is_none_or(is_same) {
        let line =
            "The node at the address of MASTER is another one: this replica keeps its own data";
        return Err(PrimaryLost::new(line));
    }
    let report = handshake.report.as_ref();
    if !handshake.has_offered && primary.promotion == Promotion::NotNeeded {
        // If the primary has not reported what data it has, decide later, by the number of keys in its snapshot.
        let is_unknown = report.is_none() && primary.sacrifice != Sacrifice::Everything;
        primary.keys_min = if is_unknown { holdings.keys_min() } else { 0 };
        primary.objection = report.and_then(|report| holdings.objection(report, primary.sacrifice));
    }
    if handshake.is_complete {
        primary.objection = None;
    }
    match &primary.objection {
        None => {
            primary.run_id = report.map(|report| report.run_id.clone());
            let ancestors = report.map(|report| holdings.ancestors_of(report));
            primary.ancestors = ancestors.unwrap_or_default();
            send_psync(world, ticket);
            Ok(())
        }
        Some(objection) if objection.is_offer && !handshake.has_offered => {
            if let Some(output) = world.outbound.output(ticket) {
                handshake.send_offer(id, end, output.tail());
            }
            Ok(())
        }
        Some(objection) => Err(refusal(&objection.reason, world.cluster.is_some())),
    }
}

/// The data that this replica would lose in a full resync.
fn holdings(world: &World) -> Holdings {
    let (replication, settings) = (&world.replication, &world.config.replication);
    let primary = replication.primary.as_deref();
    let keys: usize = world.keyspace.iter().map(|db| db.len()).sum();
    // Leave out expired keys: a replica still stores them, because it does not delete them itself.
    let expired = world.keyspace.overdue().keys;
    Holdings {
        source: primary.and_then(|primary| primary.run_id.clone()),
        place: replication
            .last_change
            .map(|end| (replication.history.id, end)),
        ancestors: replication.ancestors,
        keys: keys.saturating_sub(expired) as u64,
        keys_min_percent: u64::from(settings.replica_min_keys_percent),
        are_acknowledged: settings.replication_mode != ReplicationMode::Async
            && primary.is_some_and(|primary| primary.was_online),
    }
}

/// Why this replica does not follow its primary, and what an operator can do.
pub(super) fn refusal(reason: &str, is_in_cluster: bool) -> PrimaryLost {
    let ways = match is_in_cluster {
        true => "CLUSTER FAILOVER TAKEOVER makes it the primary",
        false => {
            "REPLICAOF NO ONE makes it the primary. To follow MASTER in spite of that, send it REPLICAOF HOST PORT \
             afterwards"
        }
    };
    PrimaryLost::new(format!(
        "MASTER has lost data: {reason}. This replica keeps its own data. {ways}"
    ))
}
