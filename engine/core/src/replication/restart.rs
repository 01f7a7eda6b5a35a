//! Protects a restarted primary, which may have lost data that its replicas still have.
//!
//! Shape: for some seconds, the server waits for its former replicas. A replica that has the lost data offers it
//! ([`super::sync_refusal`]). In a cluster, that replica then takes over. Otherwise this server copies the data from
//! the replica, and becomes the primary again ([`Loan`]). Meanwhile it refuses commands; if that takes long,
//! Sentinel promotes the replica.
//! Not here: the errors that clients get, which are in `state`.

use super::apply::execute_received;
use super::data_loss::DataLossPolicy;
use super::history::ReplicationId;
use super::primary_state::Loan;
use super::restart_check::{Offer, REPLICA_WAIT, RestartCheck};
use super::roles;
use super::stall::sentinel_clients;
use super::state::StreamPosition;
use crate::NEVER;
use crate::client::WritePause;
use crate::dispatch::{flush_propagation, update_recording};
use crate::replication::Replication;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_config::{AppendFsync, Config, Text};
use dovetail_dataset::keyspace::Db;
use dovetail_seam::log_event;
use dovetail_seam::replication::{LINK_HOST, LinkStatus};

/// How long a restarted primary waits for Sentinel to promote the server that has its lost data, if it cannot copy
/// that data back.
const SENTINEL_WAIT: Micros = Micros::from_secs(60);

/// The address of this node's primary in the cluster, if this node is a replica and knows the address.
pub(crate) fn primary_in_cluster(server: &ServerState) -> Option<(Text, u16)> {
    let view = server.cluster.as_deref()?.present_view();
    let node = view.my_primary()?;
    let port = node.port(server.config.tls.tls_replication);
    Some((Text::from(node.address.host()?.as_str()), port))
}

/// Begins to wait for replicas after a restart, unless this server has all its data, or has never had replicas.
fn begin_restart_check(server: &mut ServerState) {
    let is_empty = server.keyspace.iter().all(Db::is_empty);
    // If none of these is true, nothing can be missing: the data was loaded from the AOF, or was never sent to a replica.
    let may_lack_data =
        is_empty || server.replication.last_change.is_some() || server.replication.waits_for_acks();
    let bus = server.cluster.as_deref();
    if server.replication.is_complete
        || !may_lack_data
        || bus.is_some_and(|bus| !bus.has_replicas())
    {
        return;
    }
    let changes = server.keyspace.change_count();
    let check = RestartCheck::new(server.now.monotonic, changes, !is_empty);
    server.replication.restart_check = Some(check);
    hold_writes(server);
}

/// After a restart, ends the wait for replicas when it is over, and recovers from them the data that this server has
/// lost.
pub(super) fn continue_restart_check(server: &mut ServerState) {
    continue_loan(server);
    if let Some(check) = &server.replication.restart_check {
        match check.gives_way_since {
            Some(since) => continue_giving_way(server, since),
            None if has_heard_replicas(server, check) => match check.best_offer().cloned() {
                Some(offer) => accept_offer(server, offer),
                None => end_restart_check(server),
            },
            None => {}
        }
    }
    hold_writes(server);
}

/// Whether a restarted primary can stop waiting: enough replicas have reported their data, or the time is up.
fn has_heard_replicas(server: &ServerState, check: &RestartCheck) -> bool {
    let missing = witnesses(&server.replication, &server.config)
        .saturating_sub(server.replication.replicas.iter().count());
    check.has_heard_enough(server.now.monotonic, missing, awaits_log(server, check))
}

/// Whether a restarted primary still waits for the log between the servers (a link) to report which changes it has.
fn awaits_log(server: &ServerState, check: &RestartCheck) -> bool {
    let links = server.replication.added_links.iter();
    let mut states = links.filter_map(|link| Some(link.status()?.state));
    let has_asked = server
        .replication
        .replicas
        .iter()
        .any(|row| row.conn.is_link());
    server.replication.must_compare
        && !has_asked
        && !check.has_offer_of(LINK_HOST)
        && states.any(|state| state != LinkStatus::REFUSED)
}

fn end_restart_check(server: &mut ServerState) {
    server.replication.restart_check = None;
    server.update_restriction();
}

/// Handles the offer of another server that has data which this server has lost.
fn accept_offer(server: &mut ServerState, offer: Offer) {
    let Some(check) = &mut server.replication.restart_check else {
        return;
    };
    let address = format!("{} {}", offer.host.to_text(), offer.port);
    let has_new_data = server.keyspace.change_count() != check.changes;
    let line = if let Some(bus) = &mut server.cluster {
        check.gives_way_since = Some(server.now.monotonic);
        bus.offer_takeover();
        format!("The replica {address} has data that this server has lost, and takes over")
    } else if has_new_data && !has_arbiter(server) {
        server.replication.restart_check = None;
        format!(
            "{address} has data that this server has lost. But clients have already written to this server, so both keep \
                 what they have. REPLICAOF {address} takes over the other data, if that is a primary"
        )
    } else {
        borrow_data(server, &offer);
        format!("{address} has data that this server has lost: getting them back")
    };
    server.host.log(log_event::RESTART_FENCED, &line);
    server.update_restriction();
}

/// Whether writes accepted since the restart may be discarded. They may if they were never guaranteed: their replies
/// wait for replicas, or Sentinel may replace this primary.
fn has_arbiter(server: &ServerState) -> bool {
    server.replication.waits_for_acks() || sentinel_clients(server).next().is_some()
}

/// Makes this server a replica of the offering server, until it has copied the lost data.
fn borrow_data(server: &mut ServerState, offer: &Offer) {
    flush_propagation(&mut server.ctx());
    server.replication.return_to_previous_id();
    roles::become_replica_of(
        &mut server.ctx(),
        offer.host.clone(),
        offer.port,
        DataLossPolicy::Everything,
    );
    if let Some(primary) = server.replication.primary.as_deref_mut() {
        primary.loan = Some(Loan {
            id: offer.id,
            offset: offer.offset,
            since: server.now.monotonic,
        });
    }
}

/// Makes this server the primary again once it has copied its lost data back from a replica, or cannot do so.
fn continue_loan(server: &mut ServerState) {
    let Some(primary) = server.replication.primary.as_deref_mut() else {
        return;
    };
    let Some(loan) = primary.loan else {
        return;
    };
    let is_online = primary.is_online();
    let is_replica = primary.host.as_bytes() != LINK_HOST.as_bytes();
    let has_id = server.replication.history.id == loan.id;
    if is_online && is_replica && !has_id {
        // Give up copying the data back: the other server has become a primary meanwhile, so stay its replica.
        primary.loan = None;
        return server.update_restriction();
    }
    let has_all = is_online && has_id && server.replication.backlog.end() >= loan.offset;
    let is_stuck = !is_online && !primary.is_syncing();
    let (event, line) = if has_all {
        let line = "This server has the data again that it had lost: continuing as master";
        (log_event::ROLE_CHANGED, line)
    } else if is_stuck && server.now.monotonic.minus(loan.since) >= replacement_wait(server) {
        let line = "The lost data could not be copied: continuing as master without them. The other server keeps them";
        (log_event::WRITES_MAY_BE_LOST, line)
    } else {
        return;
    };
    server.host.log(event, line);
    execute_received(server);
    roles::become_primary(&mut server.ctx());
    server.replication.must_compare = !has_all;
}

/// For a cluster primary that has lost data: keeps asking a replica to take over, until one does or the time is up.
fn continue_giving_way(server: &mut ServerState, since: Micros) {
    if server.now.monotonic.minus(since) < replacement_wait(server) {
        if let Some(bus) = &mut server.cluster {
            bus.offer_takeover();
        }
        return;
    }
    let line = "No replica has taken over in time: continuing as master without the data that this server has lost. The \
                    replica keeps them";
    server.host.log(log_event::WRITES_MAY_BE_LOST, line);
    end_restart_check(server);
}

/// How long a primary that has lost data waits for another server to replace it, or to return the data.
fn replacement_wait(server: &ServerState) -> Micros {
    match server.cluster.is_some() {
        true => {
            Micros::from_millis(server.config.cluster.cluster_node_timeout_ms).plus(REPLICA_WAIT)
        }
        false if sentinel_clients(server).next().is_some() => SENTINEL_WAIT,
        false => REPLICA_WAIT,
    }
}

/// When the check for data lost in a restart must run next, unless an event comes first.
pub(super) fn next_restart_check(server: &ServerState) -> Micros {
    let now = server.now.monotonic;
    let check = server.replication.restart_check.as_ref();
    let loan = server.replication.primary.as_deref().and_then(|it| it.loan);
    let loan_end = loan.map(|loan| loan.since.plus(replacement_wait(server)));
    let loan_end = loan_end.filter(|end| *end > now).unwrap_or(NEVER);
    loan_end.min(check.map_or(NEVER, |check| check.next_deadline(now)))
}

/// How many servers must report their data to be sure that at least one of them has every acknowledged write.
fn witnesses(replication: &Replication, config: &Config) -> usize {
    match replication.min_acks() {
        0 => 1,
        // One more than the replicas that may lack a write.
        acks => config
            .replication
            .replication_copies
            .saturating_sub(acks)
            .max(1) as usize,
    }
}

/// Starts as a primary or a replica, as configured, once the stored dataset is loaded. `place` is the dataset's
/// replication id and offset, if known. `has_aof` says that it was loaded from the AOF, and `has_marker` that it is that of
/// a linearizable shard.
pub(super) fn begin_role(
    server: &mut ServerState,
    place: Option<StreamPosition>,
    has_aof: bool,
    has_marker: bool,
) {
    debug_assert!(
        !server.is_loading_any() && !server.replication.is_replica(),
        "the role at the start is chosen once, when the stored dataset is loaded"
    );
    let replicaof = if server.cluster.is_some() {
        primary_in_cluster(server)
    } else {
        server.config.replication.replicaof.0.clone()
    };
    if let Some(place) = place {
        server.replication.resume(place);
        server.replication.no_replicas_since = Some(server.now.monotonic);
        if replicaof.is_none() {
            // Replicas that are at this offset can resync partially. New changes get a new replication id, because
            // the former primary may have made different changes after this offset.
            let id = ReplicationId::draw(&mut server.rng);
            server.replication.change_id(id);
        }
    }
    if has_aof && place.is_none() {
        server.replication.ancestors.add_unknown();
    }
    // A nominee compares its data with those of its replicas by their markers.
    if replicaof.is_none() && !(has_marker && server.replication.is_linearizable()) {
        // With `appendfsync always` each write is on disk before its reply is sent.
        let is_synced = server.config.persistence.appendfsync == AppendFsync::Always;
        server.replication.is_complete = has_aof && is_synced;
        server.replication.must_compare = !has_aof;
        begin_restart_check(server);
    }
    update_recording(&mut server.ctx());
    let end = server.propagation.end_offset();
    server.replication.align(end);
    if let Some((host, port)) = replicaof {
        roles::become_replica_of(&mut server.ctx(), host, port, DataLossPolicy::Nothing);
        let line = "Before turning into a replica, using my own master parameters to synthesize \
                            a cached master: I may be able to synchronize with the new master with just \
                            a partial transfer.";
        server.host.log(log_event::ROLE_CHANGED, line);
    } else if server.replication.waits_for_acks() {
        roles::start_streaming(&mut server.ctx());
    }
    server.update_restriction();
}

/// Pauses writes while this restarted primary may be missing data.
fn hold_writes(server: &mut ServerState) {
    let check = server.replication.restart_check.as_ref();
    let primary = server.replication.primary.as_deref();
    let is_wanted = check.is_some_and(|check| check.holds_writes)
        || primary.is_some_and(|primary| primary.loan.is_some());
    server.set_write_pause(WritePause::RestartCheck, is_wanted);
}
