//! Lets a restarted primary take back data that it has lost, and that its replicas still have.
//!
//! A primary does this only with `recover-from-replica yes`, in a cluster, with a replication log, or if its replies
//! wait for replicas. Any other one serves at once.
//!
//! Shape: for some seconds, the server waits for its former replicas. A replica that has the lost data offers it
//! (`replica::lost_data`). In a cluster, that replica then takes over. Otherwise this server copies the data from
//! the replica, and becomes the primary again (`catch_up`). Meanwhile it refuses commands; if that takes long,
//! Sentinel promotes the replica. A replication log is such a replica, and one that is known to exist: the server serves
//! no data before the log has answered.
//! A server that has started empty reopens the check for a late offer, as long as no write command has run.
//! Not here: whom to wait for (`trust`), and the errors that clients get (`restriction`).

use super::catch_up::Goal;
use super::stall::sentinel_clients;
use crate::NEVER;
use crate::client::WritePause;
use crate::ctx::ServerCtx;
use crate::dispatch::update_recording;
use crate::replication::replica::origin::load_origin;
use crate::replication::roles::{self, Relation, Target};
use crate::replication::state::StreamPosition;
use crate::replication::stream::history::ReplicationId;
use crate::replication::trust::{DataLossPolicy, LogWait, Offer, REPLICA_WAIT, RestartCheck};
use crate::replication::{Replication, ReplicationRestriction};
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_cluster::ClusterBus;
use dovetail_config::{AppendFsync, Config, Text};
use dovetail_dataset::keyspace::Db;
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::replication::LinkStatus;

/// How long a restarted primary waits for Sentinel to promote the server that has its lost data, if it cannot copy
/// that data back.
const SENTINEL_WAIT: Micros = Micros::from_secs(60);

/// What a primary has loaded at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Storage {
    /// Nothing, a snapshot, or an AOF that is blank or damaged.
    Doubtful,
    /// An intact AOF, which may lack the last writes before a crash.
    IntactAof,
    /// An intact AOF under `appendfsync always`, which has every write that was answered.
    SyncedAof,
}

/// The primary that `replicaof` names. In a cluster, that of `nodes.conf`, if its address is known.
fn configured_primary(cluster: Option<&ClusterBus>, config: &Config) -> Option<(Text, u16)> {
    let Some(bus) = cluster else {
        return config.replication.replicaof.0.clone();
    };
    let node = bus.present_view().my_primary()?;
    let port = node.port(config.tls.tls_replication);
    Some((Text::from(node.address.host()?.as_str()), port))
}

/// The address of this node's primary in the cluster, if this node is a replica and knows the address.
pub(crate) fn primary_in_cluster(server: &ServerState) -> Option<(Text, u16)> {
    configured_primary(Some(server.cluster.as_deref()?), &server.config)
}

/// The primary that this server will follow once it has loaded its files at the start.
pub(in crate::replication) fn primary_after_loading(ctx: &ServerCtx<'_>) -> Option<(Text, u16)> {
    if ctx.server.replication.is_replica() || !ctx.server.persistence.is_loading() {
        return None;
    }
    configured_primary(ctx.server.cluster.as_deref(), ctx.config)
}

/// Whether this primary may have lost writes in its restart, and could take them back from its replicas.
fn expects_offers(ctx: &ServerCtx<'_>, storage: Storage, is_empty: bool) -> bool {
    let (replication, cluster) = (&ctx.server.replication, ctx.server.cluster.as_deref());
    // If none of these is true, nothing can be missing: the data was loaded from the AOF, or was never sent to a replica.
    let may_lack_data =
        is_empty || replication.last_change.is_some() || replication.waits_for_replicas();

    may_lack_data
        && storage != Storage::SyncedAof
        && replication.takes_data_back(ctx.config, cluster.is_some())
        && cluster.is_none_or(ClusterBus::has_replicas)
}

/// Begins to wait for replicas and the log after a restart, unless none of them can have data that this server lacks.
fn begin_restart_check(ctx: &mut ServerCtx<'_>, storage: Storage) {
    let is_empty = ctx.keyspace.iter().all(Db::is_empty);
    let log = match storage {
        _ if !ctx.server.replication.has_confirming_link() => LogWait::Over,
        // The nodes of a cluster learn of a successor over the bus, and accept no REPLICAOF to end the wait.
        Storage::IntactAof | Storage::SyncedAof if ctx.server.cluster.is_some() => LogWait::Limited,
        // Even an intact AOF may be an old one, and writes on top of it would be lost when the log answers.
        _ => LogWait::Unlimited,
    };
    let needs_check = log != LogWait::Over || expects_offers(ctx, storage, is_empty);

    let replication = &mut *ctx.server.replication;
    let Some(leading) = replication.role.leading_mut() else {
        return;
    };
    // Scripts in the AOF have run commands too.
    leading.has_run_write = false;
    leading.is_complete = storage == Storage::SyncedAof;
    leading.must_compare = storage == Storage::Doubtful;

    // An intact AOF without keys shows that they were deleted.
    let may_have_lost_all = is_empty && storage == Storage::Doubtful;
    // Note a start with neither data nor a position. INFO reports it, so that replicas can tell that data were lost.
    if may_have_lost_all && replication.last_change.is_none() {
        replication.blank_id = Some(replication.history.id);
    }

    if !needs_check {
        return;
    }

    if log != LogWait::Over {
        let line = "Not serving clients until the replication log confirms that this server's data is current";
        ctx.host
            .log(log_event::REPLICATION_LOG.at(LogLevel::Notice), line);
    } else if !is_empty {
        let line = format!(
            "Writes wait for up to {} seconds, in case a replica has newer data than this server has loaded",
            REPLICA_WAIT.as_secs()
        );
        ctx.host.log(log_event::RESTART_WAITING, &line);
    }

    let changes = ctx.keyspace.change_count();
    // A log tells for itself what is missing.
    let takes_late_offers = may_have_lost_all && log == LogWait::Over;
    leading.changes_at_empty_start = takes_late_offers.then_some(changes);

    let mut check = RestartCheck::new(ctx.now.monotonic, changes, log);
    check.holds_writes = !is_empty || log != LogWait::Over;
    leading.check = Some(check);
}

/// Compares the dataset of a promoted server with the replication log that it has followed, which may hold changes that
/// it has not read. This is the same check as after a restart. Writes wait until it is over, unless the link gives no data back.
pub(in crate::replication) fn begin_check_against_log(ctx: &mut ServerCtx<'_>) {
    let (now, changes) = (ctx.now.monotonic, ctx.keyspace.change_count());
    let may_offer = ctx.server.replication.has_confirming_link();
    if let Some(leading) = ctx.server.replication.role.leading_mut() {
        leading.check = may_offer.then(|| RestartCheck::new(now, changes, LogWait::AfterPromotion));
        leading.must_compare = true;
    }
}

/// Lets the log, if there is one, judge the data of a primary that could not copy what it has lost.
pub(in crate::replication) fn on_recovery_failed(ctx: &mut ServerCtx<'_>) {
    if ctx.server.replication.has_confirming_link() {
        begin_restart_check(ctx, Storage::Doubtful);
    } else if let Some(leading) = ctx.server.replication.role.leading_mut() {
        leading.must_compare = true;
    }
}

/// Stops taking data back if a write command has run. Even one that changes nothing counts: after a reply to DEL, the
/// key must not return. Call it before an offer counts.
pub(in crate::replication) fn end_recovery_after_write(ctx: &mut ServerCtx<'_>) {
    let replication = &mut *ctx.server.replication;
    // Confirmed writes matter more than those after the restart, which nobody has confirmed.
    let has_confirmed_writes =
        replication.waits_for_replicas() || replication.has_confirming_link();
    let leading = replication.role.leading_mut();
    let Some(leading) = leading.filter(|it| it.has_run_write && !has_confirmed_writes) else {
        return;
    };

    leading.changes_at_empty_start = None;
    // In a cluster, a replica may take over during the check, as in any failover.
    if ctx.config.replication.recover_from_replica && ctx.server.cluster.is_none() {
        leading.check = None;
    }
}

/// Begins the check again for an offer that comes after its end, if this primary is still as empty as it has started.
pub(in crate::replication) fn reopen_check_if_empty(ctx: &mut ServerCtx<'_>) {
    let changes = ctx.keyspace.change_count();
    if let Some(leading) = ctx.server.replication.role.leading_mut()
        && leading.check.is_none()
        && leading.changes_at_empty_start == Some(changes)
        && ctx.keyspace.iter().all(Db::is_empty)
    {
        leading.check = Some(RestartCheck::new(ctx.now.monotonic, changes, LogWait::Over));
    }
}

/// After a restart, ends the wait for replicas when it is over, and acts on their best offer.
pub(in crate::replication) fn continue_restart_check(server: &mut ServerState) {
    if server.replication.may_lack_data() {
        listen_to_log(server);
    }
    if let Some(check) = server.replication.restart_check() {
        match check.steps_down_since {
            Some(since) => await_takeover(server, since),
            None if has_heard_replicas(server, check) => match check.best_offer().cloned() {
                Some(offer) => accept_offer(server, offer),
                None => end_check(server),
            },
            None => {}
        }
    }
    hold_writes(server);
}

/// Whether a restarted primary can stop waiting: enough replicas have reported their data, or the time is up.
fn has_heard_replicas(server: &ServerState, check: &RestartCheck) -> bool {
    let replication = &server.replication;
    // A link that cannot give data back says nothing about what this server has lost.
    let rows = replication.replicas.iter();
    let heard = rows.filter(|row| !row.conn.is_link() || replication.has_confirming_link());

    let missing = reports_needed(replication, &server.config).saturating_sub(heard.count());
    check.has_heard_enough(server.now.monotonic, missing)
}

/// Tells the check what the replication log has said, and begins or ends to refuse requests because of it.
fn listen_to_log(server: &mut ServerState) {
    let replication = &mut server.replication;
    let has_asked = replication.replicas.iter().any(|row| row.conn.is_link());
    let status = replication.link.as_ref().map(|open| open.link.status());
    let is_refused = status.is_some_and(|status| status.state == LinkStatus::REFUSED);
    let Some(check) = replication.restart_check_mut() else {
        return;
    };
    check.note_log(has_asked, is_refused);

    let refuses = check.refuses_requests(server.now.monotonic);
    let has_refused = replication.restriction == ReplicationRestriction::AwaitsLog;
    if refuses == has_refused {
        return;
    }
    server.update_restriction();

    if server.replication.restriction == ReplicationRestriction::AwaitsLog {
        let line = "The replication log has not confirmed that this server's data is current, so clients get errors. \
            See replication_log_problem in INFO for the reason. To serve the data anyway, send REPLICAOF NO ONE";
        server.host.log(log_event::RESTART_FENCED, line);
        server.clients.note_end_of_pause();
    }
}

fn end_check(server: &mut ServerState) {
    let leading = server.replication.role.leading_mut();
    let check = leading.and_then(|leading| leading.check.take());
    if check.is_some_and(|check| check.holds_reads()) {
        let line = "The replication log has not answered: continuing as master with the data of the AOF. If another \
                    server has taken over meanwhile, new writes will not reach the log";
        server.host.log(log_event::WRITES_MAY_BE_LOST, line);
    }
    server.update_restriction();
}

/// Handles the offer of another server that has data which this server has lost.
fn accept_offer(server: &mut ServerState, offer: Offer) {
    // The replica repeats its offer. If each one counted, data that cannot be copied would keep clients out forever.
    server.replication.refuse_late_offers();
    // A script that was running when the offer came may have written since.
    end_recovery_after_write(&mut server.ctx());

    let Some(check) = server.replication.restart_check_mut() else {
        return;
    };
    let address = format!("{} {}", offer.host.to_text(), offer.port);
    let has_new_data = server.keyspace.change_count() != check.changes;
    // A log cannot take over.
    let line = if let Some(bus) = &mut server.cluster
        && !offer.is_of_log()
    {
        check.steps_down_since = Some(server.now.monotonic);
        bus.offer_takeover();
        server.update_restriction();
        format!("The replica {address} has data that this server has lost, and takes over")
    } else if has_new_data && !has_arbiter(server) {
        return end_check(server);
    } else {
        let Offer { id, offset, .. } = offer;
        let goal = Goal::LostData { id, offset };
        roles::change(server, Target::CatchUp((offer.host, offer.port), goal));
        format!("Recovering the data that this server has lost from {address}")
    };
    server.host.log(log_event::RESTART_FENCED, &line);

    if has_new_data {
        let line = "The writes that this server has accepted since it started are discarded in favor of the \
            recovered data. Set min-replicas-to-write 1 to refuse such writes";
        server.host.log(log_event::WRITES_MAY_BE_LOST, line);
    }
}

/// Whether writes accepted since the restart may be discarded. They may if they were never guaranteed: their replies
/// wait for replicas, or Sentinel may replace this primary.
fn has_arbiter(server: &ServerState) -> bool {
    server.replication.waits_for_replicas() || sentinel_clients(server).next().is_some()
}

/// For a cluster primary that has lost data: keeps asking a replica to take over, until one does or the time is up.
fn await_takeover(server: &mut ServerState, since: Micros) {
    if server.now.monotonic.minus(since) < replacement_wait(server) {
        if let Some(bus) = &mut server.cluster {
            bus.offer_takeover();
        }
        return;
    }

    let check = server.replication.restart_check();
    if let Some(offer) = check.and_then(RestartCheck::offer_of_log).cloned() {
        accept_offer(server, offer);
        return;
    }

    let line = "No replica has taken over in time: continuing as master without the data that this server has lost";
    server.host.log(log_event::WRITES_MAY_BE_LOST, line);
    end_check(server);
}

/// How long a primary that has lost data waits for another server to replace it, or to return the data.
pub(super) fn replacement_wait(server: &ServerState) -> Micros {
    match server.cluster.is_some() {
        true => {
            Micros::from_millis(server.config.cluster.cluster_node_timeout_ms).plus(REPLICA_WAIT)
        }
        false if sentinel_clients(server).next().is_some() => SENTINEL_WAIT,
        false => REPLICA_WAIT,
    }
}

/// When the check for data lost in a restart must run next, unless an event comes first.
pub(in crate::replication) fn next_restart_check(server: &ServerState) -> Micros {
    let check = server.replication.restart_check();
    check.map_or(NEVER, |check| check.next_deadline(server.now.monotonic))
}

/// How many servers must report their data to be sure that at least one of them has every acknowledged write.
fn reports_needed(replication: &Replication, config: &Config) -> usize {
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

/// Starts as a primary or a replica, as configured, once the stored dataset is loaded. `position` is the dataset's
/// replication id and offset, if known. `has_intact_aof` says that it was loaded from an AOF that is neither blank nor damaged, and
/// `has_marker` that it is that of a linearizable shard.
pub(in crate::replication) fn begin_role(
    server: &mut ServerState,
    position: Option<StreamPosition>,
    has_intact_aof: bool,
    has_marker: bool,
) {
    debug_assert!(
        !server.is_loading_any() && !server.replication.is_replica(),
        "the role at the start is chosen once, when the stored dataset is loaded"
    );

    let replicaof = configured_primary(server.cluster.as_deref(), &server.config);

    if let Some(position) = position {
        server.replication.resume(position);
        if replicaof.is_none() {
            // Replicas that are at this offset can resync partially. New changes get a new replication id, because
            // the former primary may have made different changes after this offset.
            let id = ReplicationId::draw(&mut server.rng);
            server.replication.change_id(id, false);
        }
    }
    load_origin(&mut server.ctx());
    if replicaof.is_none() {
        server.replication.adopt_own_changes();
    }
    if has_intact_aof && position.is_none() {
        server.replication.ancestors.add_unknown();
    }

    // In a linearizable shard, the election compares the data by their markers (quorum positions),
    // so no restart check is needed.
    if replicaof.is_none() && !(has_marker && server.replication.is_linearizable()) {
        let storage = match server.config.persistence.appendfsync {
            _ if !has_intact_aof => Storage::Doubtful,
            AppendFsync::Always => Storage::SyncedAof,
            _ => Storage::IntactAof,
        };
        begin_restart_check(&mut server.ctx(), storage);
        hold_writes(server);
    }

    update_recording(&mut server.ctx());
    // Map the offset of the next propagated change to the end of the replication stream.
    let end = server.propagation.end_offset();
    server.replication.align(end);

    if let Some(address) = replicaof {
        let target = Target::Replica(address, DataLossPolicy::Nothing, Relation::Unknown);
        roles::change(server, target);
        let line = "Before turning into a replica, using my own master parameters to synthesize \
                            a cached master: I may be able to synchronize with the new master with just \
                            a partial transfer.";
        server.host.log(log_event::ROLE_CHANGED, line);
    } else if server.replication.waits_for_acks() {
        roles::start_streaming(&mut server.ctx());
    }
}

/// Pauses writes while this restarted primary may be missing data.
fn hold_writes(server: &mut ServerState) {
    let is_wanted = server.replication.awaits_lost_data();
    server.set_write_pause(WritePause::RestartCheck, is_wanted);
}
