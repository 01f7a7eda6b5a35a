//! What a replica does if its primary has lost data: it sets its own copy aside, and follows (decision 0022).
//!
//! Shape: the replica notices the loss in the handshake. It closes the connection, lets `persistence::set_aside` work, and
//! connects again. If the primary takes data back, the replica first offers them, and follows only after a refusal.
//! Not here: the comparison (`trust`), and what the primary does with an offer (`primary::restart`).
//!
//! Invariants:
//! - A replica with persistence replaces such data only when a durable copy of them exists, or one attempt to make it has
//!   failed.
//! - A replica never replaces them if they may be confirmed writes: see [`confirms_writes`].

use super::disconnect::PrimaryLost;
use super::handshake::OfferReply;
use super::primary_state::{PrimaryConn, SetAside, Upstream};
use crate::outbound::send_bytes;
use crate::persistence::{begin_set_aside, continue_set_aside};
use crate::replication::Replication;
use crate::replication::trust::{DataLoss, DataLossPolicy, DatasetSummary};
use crate::server_state::ServerState;
use dovetail_seam::log_event;
use dovetail_seam::machine::ConnectTicket;

/// How a handshake goes on after [`protect_data`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protection {
    /// A sync may replace the data.
    Over,
    /// The replica has offered its data. The reply completes the handshake again.
    Offered,
}

/// Checks whether the primary lacks some of the data in `dataset_summary`, and takes the next step to save them.
///
/// # Errors
/// Why this replica does not follow yet.
pub(super) fn protect_data(
    server: &mut ServerState,
    ticket: ConnectTicket,
    dataset_summary: &DatasetSummary,
) -> Result<Protection, PrimaryLost> {
    let primary = server.replication.primary();
    let loss = primary.and_then(|primary| primary.loss(dataset_summary));
    let loss = loss.filter(|loss| !loss.is_given_up || confirms_writes(&server.replication));
    let Some(loss) = loss else {
        await_copy_if_unreported(server, dataset_summary)?;
        stop_setting_aside(server);
        return Ok(Protection::Over);
    };

    let handshake = primary.and_then(|primary| primary.handshake());
    let offer_reply = handshake.and_then(|handshake| handshake.offer_reply);
    if may_offer(server, &loss) && offer_reply.is_none() {
        refuse_sync(server, &loss.reason);
        send_offer(server, ticket);
        return Ok(Protection::Offered);
    }

    if confirms_writes(&server.replication) {
        refuse_sync(server, &loss.reason);
        return Err(keeps_data(server, &loss.reason));
    }
    if offer_reply == Some(OfferReply::Wait) {
        let reason = loss.reason;
        let line = format!("MASTER has lost data: {reason}. This replica offers its own data");
        return Err(PrimaryLost::new(line));
    }
    // Such a server may yet get the data from its own primary. Until then, a copy would be a save that nothing calls for.
    let report = handshake.and_then(|handshake| handshake.report.as_ref());
    if report.is_some_and(|report| report.is_cut_off) {
        let line = "MASTER cannot serve a sync yet, because it is a replica without a link to its own master. If it \
                    follows this replica, make this one the primary, because MASTER lacks some of its data";
        return Err(PrimaryLost::new(line));
    }
    if needs_copy(server) {
        return Err(set_data_aside(server, &loss.reason));
    }

    let line = format!(
        "MASTER has lost data: {}. This replica follows it",
        loss.reason
    );
    server.host.log(log_event::PRIMARY_SYNC_STARTED, &line);
    stop_setting_aside(server);
    Ok(Protection::Over)
}

/// Prepares to judge the primary by the number of keys in its snapshot, if it has not said what data it has.
pub(super) fn expect_keys(server: &mut ServerState, dataset_summary: &DatasetSummary) {
    let is_protected = confirms_writes(&server.replication) || needs_copy(server);
    let Some(primary) = server.replication.primary_mut() else {
        return;
    };

    let has_report = primary
        .handshake()
        .is_some_and(|handshake| handshake.report.is_some());
    let is_expected =
        primary.data_loss_policy == DataLossPolicy::Everything || primary.promotion().is_some();
    primary.keys_min = if is_protected && !has_report && !is_expected {
        dataset_summary.keys_min()
    } else {
        0
    };
}

/// Lets the next sync replace the data whatever its number of keys, unless this replica must keep them. A disk that cannot
/// take the snapshot could not take a copy either.
pub(super) fn stop_counting_keys(server: &mut ServerState) {
    if let Some(primary) = server.replication.primary_mut()
        && primary.keys_min > 0
        && primary.set_aside == SetAside::NotBegun
    {
        primary.set_aside = SetAside::Done;
    }
}

/// Handles a snapshot with fewer `keys` than [`expect_keys`] has asked for. Returns why it is not loaded.
pub(super) fn on_small_snapshot(server: &mut ServerState, keys: u64) -> PrimaryLost {
    let reason = format!("it has only {keys} keys");
    if confirms_writes(&server.replication) {
        keeps_data(server, &reason)
    } else {
        set_data_aside(server, &reason)
    }
}

/// Continues to set the data aside. When that has succeeded or failed, the replica connects again at once.
#[inline]
pub(super) fn continue_setting_aside(server: &mut ServerState) {
    let primary = server.replication.primary();
    let is_running = primary.is_some_and(|primary| primary.set_aside == SetAside::Running);
    if is_running
        && continue_set_aside(server).is_ready()
        && let Some(primary) = server.replication.primary_mut()
    {
        primary.set_aside = SetAside::Done;
        if let PrimaryConn::Down(next_attempt) = &mut primary.conn {
            *next_attempt = server.now.monotonic;
        }
    }
}

/// The number of keys, without the expired ones that a replica stores until its primary deletes them.
pub(super) fn live_keys(server: &ServerState) -> u64 {
    let keys: usize = server.keyspace.iter().map(|db| db.len()).sum();
    keys.saturating_sub(server.keyspace.overdue().keys) as u64
}

/// Whether clients are told that a write is safe because it has reached replicas or a replication log. Then only an
/// operator may give up the data.
pub(in crate::replication) fn confirms_writes(replication: &Replication) -> bool {
    let follows_log = replication.primary().is_some_and(Upstream::is_log);
    replication.would_wait_for_replicas() || replication.has_confirming_link() || follows_log
}

/// Whether the primary may copy the data of this replica. That does not depend on an offer, which a restart would forget.
pub(in crate::replication) fn may_give_data_back(replication: &Replication) -> bool {
    let is_origin = |primary| replication.origin.is_from(primary);
    confirms_writes(replication) || replication.primary().is_some_and(is_origin)
}

fn may_offer(server: &ServerState, loss: &DataLoss) -> bool {
    let Some(primary) = server.replication.primary() else {
        return false;
    };
    let report = primary.handshake().and_then(|it| it.report.as_ref());
    let is_wanted = report.is_some_and(|report| report.takes_data_back);
    // In a cluster, the handshake has checked the node ID.
    let is_own_primary = server.cluster.is_some() || server.replication.origin.is_from(primary);

    loss.can_be_offered && (confirms_writes(&server.replication) || (is_wanted && is_own_primary))
}

fn send_offer(server: &mut ServerState, ticket: ConnectTicket) {
    let (id, offset) = (server.replication.id(), server.replication.backlog.end());
    let mut request = Vec::new();
    if let Some(PrimaryConn::Handshaking(_, handshake)) = server.replication.primary_conn_mut() {
        handshake.send_offer(id, offset, &mut request);
    }
    send_bytes(server, ticket, &request);
}

/// Whether the data must be set aside before a sync may replace them.
fn needs_copy(server: &ServerState) -> bool {
    let primary = server.replication.primary();
    let is_done = primary.is_some_and(|primary| primary.set_aside == SetAside::Done);
    server.persistence.stores_dataset(&server.config) && !is_done
}

/// Begins to set the data aside, unless that is under way. Returns why the connection ends meanwhile.
fn set_data_aside(server: &mut ServerState, reason: &str) -> PrimaryLost {
    refuse_sync(server, reason);

    if let Some(primary) = server.replication.primary_mut()
        && primary.set_aside != SetAside::Running
    {
        primary.set_aside = SetAside::Running;
        let host = primary.host.to_text();
        let why = format!(
            "The primary {host}:{} had lost data: {reason}",
            primary.port
        );
        let keys = live_keys(server);
        begin_set_aside(server, keys, why);
    }
    PrimaryLost::new(format!(
        "MASTER has lost data: {reason}. This replica sets its own data aside before it follows"
    ))
}

/// Fails while the data are being set aside for a primary that does not say what data it has. Asking for another snapshot
/// would only show the same loss.
fn await_copy_if_unreported(
    server: &ServerState,
    dataset_summary: &DatasetSummary,
) -> Result<(), PrimaryLost> {
    let is_waiting = server.replication.primary().is_some_and(|primary| {
        let is_unreported = primary.handshake().is_none_or(|it| it.report.is_none());
        is_unreported && primary.set_aside == SetAside::Running
    });
    if is_waiting && needs_copy(server) && dataset_summary.keys_min() > 0 {
        return Err(PrimaryLost::new(
            "This replica is still setting its own data aside",
        ));
    }
    Ok(())
}

/// Gives up an unfinished copy, because the primary has its data again, or they need no protection any more.
fn stop_setting_aside(server: &mut ServerState) {
    if let Some(primary) = server.replication.primary_mut()
        && primary.set_aside == SetAside::Running
    {
        primary.set_aside = SetAside::NotBegun;
        server.persistence.cancel_set_aside(&server.config);
    }
}

fn refuse_sync(server: &mut ServerState, reason: &str) {
    if let Some(primary) = server.replication.primary_mut() {
        primary.refusal = Some(reason.to_owned());
    }
}

/// Why this replica does not follow its primary, and what an operator can do.
fn keeps_data(server: &ServerState, reason: &str) -> PrimaryLost {
    let ways = if server.cluster.is_some() {
        "CLUSTER FAILOVER TAKEOVER makes it the primary"
    } else {
        "REPLICAOF NO ONE makes it the primary. To follow MASTER in spite of that, send it REPLICAOF HOST PORT \
         afterwards"
    };
    PrimaryLost::new(format!(
        "MASTER has lost data: {reason}. This replica keeps its own data. {ways}"
    ))
}
