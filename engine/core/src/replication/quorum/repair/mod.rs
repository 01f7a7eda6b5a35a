//! Lets a server that is ahead of its new primary undo its tail key by key, without a full resync (decision 0038).
//!
//! Shape: in the handshake, the server finds the fork: the offset at which its stream and the primary's part. The keys that its
//! own stream has touched since then have *diverged* (`keys`). It resumes at the fork, and skips the changes of these keys
//! until the primary has *restated* their values in the stream (`restate`).
//! Invariants: 1. every key that has not diverged is as it is at the end of the backlog; 2. from the first step to the last, the
//! marker of the data is the old one and says that they have diverged, also in the AOF and in snapshots; 3. a server with such a
//! marker votes, but acknowledges nothing, serves no data, is not copied from and never leads.

mod keys;
mod restate;

pub(in crate::replication) use restate::{Grouping, on_restate_request, restate_keys};

use super::{Stage, follower};
use crate::ctx::ServerCtx;
use crate::dispatch::flush_propagation;
use crate::outbound::send_bytes;
use crate::replication::replica::disconnect::{PrimaryLost, disconnect_replicas, on_primary_lost};
use crate::replication::replica::handshake::Handshake;
use crate::replication::replica::primary_state::PrimaryConn;
use crate::replication::state::Replication;
use crate::replication::stream::history::{Ancestors, History, ReplicationId};
use crate::server_state::ServerState;
use dovetail_aof::{AofItem, Reader};
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_dataset::keyspace::Db;
use dovetail_quorum::{Marker, Report, Role};
use dovetail_resp::{Args, OwnedArgs};
use dovetail_seam::log_event;
use keys::{DivergedKeys, Effect};
use restate::Restatement;

/// In a primary's reply to a report, this precedes the replication IDs of its stream.
const FORKS: &str = " forks=";
/// This follows them once a majority has confirmed the epoch.
const CONFIRMED: &str = " confirmed";
/// How long a server waits for the others to confirm a new primary. After that, it assumes that they cannot do so without it.
const CONFIRMATION_WAIT: Micros = Micros::from_millis(250);
/// The time between two reports during that wait.
const REPORT_PERIOD: Micros = Micros::from_millis(5);

/// A repair that is running or planned.
#[derive(Clone, Debug)]
pub(crate) struct Repair {
    keys: DivergedKeys,
    /// The last marker of the primary. It becomes that of the data when no key has diverged any more.
    marker: Option<Marker>,
    /// Why only a full resync can help.
    failure: Option<String>,
}

/// The repair that begins if the primary accepts a partial resync from the fork.
#[derive(Debug)]
pub(crate) struct RepairPlan {
    /// The replication ID and the offset of the fork.
    pub(in crate::replication) fork: (ReplicationId, u64),
    repair: Repair,
}

impl Replication {
    /// Whether the data are those of no position, because a repair has begun and has not succeeded.
    #[inline]
    pub(crate) fn has_diverged_keys(&self) -> bool {
        self.repair().is_some() || self.marker().is_some_and(|marker| marker.is_diverged)
    }

    #[inline]
    pub(in crate::replication) fn repair(&self) -> Option<&Repair> {
        self.primary()?.repair.as_deref()
    }

    fn repair_mut(&mut self) -> Option<&mut Repair> {
        self.primary_mut()?.repair.as_deref_mut()
    }

    pub(in crate::replication) fn take_repair(&mut self) -> Option<Box<Repair>> {
        self.primary_mut()?.repair.take()
    }

    /// The end of this server's reply to a report, from which the other server plans a repair. Only a primary has one.
    pub(super) fn repair_offer(&self) -> String {
        if self.term().is_none() {
            return String::new();
        }

        let mut forks = self.backlog.earlier_ids();
        forks.add(self.history.id, self.backlog.end());
        let is_confirmed = self.confirmed_marker().is_some();
        let confirmed = if is_confirmed { CONFIRMED } else { "" };
        format!("{FORKS}{forks}{confirmed}")
    }

    /// The offset from which the backlog keeps everything, beyond its configured size: a repair may have to undo it.
    pub(in crate::replication) fn undoable_from(&self) -> u64 {
        let is_following = self.primary().is_some_and(|primary| primary.is_online());
        if self.term().is_some() {
            self.stream_offset(self.confirmed_offset())
        } else if self.marker().is_some() && !is_following {
            // The fork is not known yet. The stream does not grow meanwhile.
            0
        } else {
            self.backlog.end()
        }
    }

    /// Ends a running repair without success. The data match no offset then, so the next resync is a full one.
    pub(in crate::replication) fn abandon_repair(&mut self, rng: &mut Rng) {
        if self.take_repair().is_some() {
            self.reset_history(ReplicationId::draw(rng));
            self.last_change = None;
        }
    }

    /// The last position that this stream shares with one whose replication IDs end at `forks`.
    fn last_fork(&self, forks: &Ancestors) -> Option<(ReplicationId, u64)> {
        let ids = forks.ids().filter(|id| !self.has_diverged_from(*id));
        let shared = ids.filter_map(|id| Some((id, self.shared_end(id)?.min(forks.end_of(id)?))));
        shared.max_by_key(|(_, offset)| *offset)
    }

    fn handshake_mut(&mut self) -> Option<&mut Handshake> {
        match self.primary_conn_mut()? {
            PrimaryConn::Handshaking(_, handshake) => Some(handshake),
            _ => None,
        }
    }
}

/// Gives up the position of diverged data, because no server that could repair them is ahead of it. That happens only if a
/// majority has lost its data. The shard could never have a primary again otherwise.
pub(in crate::replication) fn give_up_position(ctx: &mut ServerCtx<'_>) {
    ctx.server.replication.forget_marker();
    let line = "No server is ahead of this one, whose repair is incomplete. It has no vote until it is in sync again";
    ctx.host.log(log_event::QUORUM_PROBLEM, line);
}

/// Plans a repair if this server needs one to follow the `other`, whose `reply` to a report allows it to sync. Returns
/// false if it must report again first.
pub(super) fn plan(server: &mut ServerState, other: &Report, reply: &[u8]) -> bool {
    let reply = String::from_utf8_lossy(reply);
    let Some((_, offer)) = reply.split_once(FORKS) else {
        return true;
    };
    let forks = Ancestors::read(offer.trim_end_matches(CONFIRMED).as_bytes());
    if let Some(primary) = server.replication.primary_mut() {
        primary.forks = forks;
    }

    let replication = &server.replication;
    let is_running = replication.repair().is_some();
    let is_ahead = !forks.include(replication.history.id, replication.backlog.end());
    let is_needed = is_running || (is_ahead && replication.marker().is_some());
    if !is_needed || other.role != Role::Primary {
        return true;
    }
    let Some(fork) = replication.last_fork(&forks) else {
        return true;
    };

    // A repair makes these data useless as a copy. So a majority without this server must be ahead of them already.
    let planned = if is_running || offer.ends_with(CONFIRMED) {
        read_tail(server, fork.1)
    } else if await_confirmation(server) {
        return false;
    } else {
        Err("no majority has confirmed the primary yet".to_owned())
    };

    match planned {
        Ok(repair) => {
            if let Some(handshake) = server.replication.handshake_mut() {
                handshake.repair = Some(Box::new(RepairPlan { fork, repair }));
            }
        }
        Err(why) => server
            .host
            .log(log_event::PRIMARY_SYNC_STARTED, &needs_full_resync(&why)),
    }
    true
}

fn needs_full_resync(why: &str) -> String {
    format!("This server needs a full resync to undo the writes that MASTER lacks, because {why}")
}

/// Schedules another report, unless this handshake has waited long enough. Returns whether it has done so.
fn await_confirmation(server: &mut ServerState) -> bool {
    let now = server.now.monotonic;
    let Some(handshake) = server.replication.handshake_mut() else {
        return false;
    };
    let since = *handshake.unconfirmed_since.get_or_insert(now);

    let quorum = server.replication.quorum.as_deref_mut();
    if now.minus(since) < CONFIRMATION_WAIT
        && let Some(Stage::Following(next_report)) = quorum.map(|quorum| &mut quorum.stage)
    {
        *next_report = now.plus(REPORT_PERIOD);
        return true;
    }
    false
}

/// The repair that undoes the stream from offset `fork` on. It includes the keys of a running one.
///
/// # Errors
/// Why there is none.
fn read_tail(server: &mut ServerState, fork: u64) -> Result<Repair, String> {
    let replication = &server.replication;
    let differs_from_stream = replication.last_change.is_none()
        || replication.has_own_changes(&server.keyspace)
        || server.propagation.has_diverged();
    if differs_from_stream {
        return Err("it has changes that are not in its stream".to_owned());
    }
    if replication.has_confirming_link() {
        return Err("the replication log needs an AOF without a gap".to_owned());
    }
    if !replication.backlog.covers(fork) {
        return Err("its backlog no longer has them".to_owned());
    }

    let mut keys = match replication.repair() {
        Some(running) => running.keys.clone(),
        None => DivergedKeys::new(
            server.keyspace.iter().map(Db::len).sum(),
            server.used_memory(),
        ),
    };
    keys.forget_requests();

    let ctx = server.ctx();
    let mut reader = Reader::for_stream(fork).with_arg_limit(u64::MAX);
    let unreadable = |_| "its backlog cannot be parsed".to_owned();
    for block in ctx.server.replication.backlog.blocks_from(fork) {
        reader.push(&block);
        while let Some(item) = reader.next_item().map_err(unreadable)? {
            if let AofItem::Command { args, .. } = item {
                keys.undo(&Effect::of(&ctx, &args)?, &args)?;
            }
        }
    }

    Ok(Repair {
        keys,
        marker: None,
        failure: None,
    })
}

/// The fork from which this server asks for a partial resync, if it has planned a repair. Call it before PSYNC.
pub(in crate::replication) fn planned_fork(
    server: &mut ServerState,
) -> Option<(ReplicationId, u64)> {
    let plan = server.replication.handshake_mut()?.repair.as_ref();
    let fork = plan.map(|plan| plan.fork);
    if fork.is_none() {
        server.replication.abandon_repair(&mut server.rng);
    }
    fork
}

/// Begins the planned repair, if there is one, because the primary has accepted the partial resync.
pub(in crate::replication) fn begin_repair(server: &mut ServerState) {
    let replication = &mut server.replication;
    let handshake = replication.handshake_mut();
    let Some(plan) = handshake.and_then(|handshake| handshake.repair.take()) else {
        return;
    };

    let (id, fork) = plan.fork;
    let line = format!(
        "Undoing {} bytes of changes that MASTER lacks, by repairing {} keys",
        replication.backlog.end() - fork,
        plan.repair.keys.len()
    );
    server.host.log(log_event::PRIMARY_SYNC_STARTED, &line);

    // From now on, the backlog has the stream of the primary.
    disconnect_replicas(replication, &mut server.clients);
    replication.backlog.truncate(fork);
    replication.backlog.end_id(replication.history.id, fork);
    replication.ancestors.limit_to(fork);
    replication.history = History::new(id);
    replication.aof_stream.rewind(fork);
    replication.last_change = Some(fork);
    replication.final_offset = None;
    if let Some(primary) = replication.primary_mut() {
        primary.repair = Some(Box::new(plan.repair));
    }

    // The AOF must say that the data have diverged before it has the first change of the repair.
    replication.detect_own_records(&server.propagation);
    if let Some(quorum) = &mut replication.quorum
        && let Some(marker) = quorum.voter.diverge()
    {
        let text = marker.to_string();
        server
            .propagation
            .record_between_units(&[b"PING", text.as_bytes()]);
        quorum.marked = None;
    }
    replication
        .aof_stream
        .on_execution_ended(&server.propagation);
}

/// Holds back a marker of the primary during a repair. Returns false if none is running.
pub(super) fn hold_marker(replication: &mut Replication, text: &[u8]) -> bool {
    let Some(repair) = replication.repair_mut() else {
        return false;
    };
    repair.marker = Marker::read(text, repair.marker.take());
    true
}

/// Whether a running repair skips this command of the primary. Call it once for each command, in their order.
#[inline]
pub(in crate::replication) fn skips(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> bool {
    ctx.server.replication.repair().is_some() && skips_during_repair(ctx, args)
}

#[cold]
fn skips_during_repair(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> bool {
    let effect = Effect::of(ctx, args);
    let Some(repair) = ctx.server.replication.repair_mut() else {
        return false;
    };
    if repair.failure.is_some() {
        return true;
    }

    let is_skipped = effect.and_then(|effect| repair.keys.skips(&effect, args));
    is_skipped.unwrap_or_else(|why| {
        repair.failure = Some(why);
        true
    })
}

/// If the command `args` of the primary restates a key, returns the commands that this server must run in its place.
#[inline]
pub(in crate::replication) fn take_restatement(
    ctx: &mut ServerCtx<'_>,
    args: &Args<'_>,
) -> Option<Vec<OwnedArgs>> {
    let text = Restatement::text_of(args)?;
    let Some(repair) = ctx.server.replication.repair_mut() else {
        return Some(Vec::new());
    };

    let restated =
        Restatement::parse(text).filter(|restated| repair.keys.restate(&restated.name, text.len()));
    match restated.map(|restated| restated.commands(ctx.keyspace)) {
        Some(Ok(commands)) if repair.failure.is_none() => return Some(commands),
        Some(Err(why)) => repair.failure = Some(why),
        _ => {}
    }
    Some(Vec::new())
}

/// Takes the next step of a running repair, after changes of the primary were executed: asks for values, or ends it.
#[cold]
pub(in crate::replication) fn continue_repair(server: &mut ServerState) {
    let replication = &mut server.replication;
    let old_position = replication.marker().map(|marker| marker.position);
    let Some(primary) = replication.primary_mut() else {
        return;
    };
    // A change that runs in slices is not complete yet.
    let is_between_changes = primary
        .stream()
        .is_none_or(|stream| stream.postponed().is_none());
    let Some(repair) = &mut primary.repair else {
        return;
    };

    // A position never falls.
    let is_ahead = |marker: &&Marker| Some(marker.position) > old_position;
    if repair.failure.is_none()
        && repair.keys.is_empty()
        && is_between_changes
        && let Some(marker) = repair.marker.as_ref().filter(is_ahead)
    {
        let marker = marker.to_string();
        return finish(server, &marker);
    }

    let request = match repair.failure.take() {
        Some(why) => Err(why),
        None => repair.keys.next_request(),
    };
    match (request, primary.conn.ticket()) {
        (Ok(request), Some(ticket)) if !request.is_empty() => send_bytes(server, ticket, &request),
        (Ok(_), _) => {}
        (Err(why), _) => {
            on_primary_lost(server, &PrimaryLost::new(needs_full_resync(&why)));
            server.replication.abandon_repair(&mut server.rng);
            if let Some(primary) = server.replication.primary_mut() {
                primary.leftover = None;
            }
        }
    }
}

/// Ends the repair, because the data are those at the end of the backlog. `marker` is the last one before that.
fn finish(server: &mut ServerState, marker: &str) {
    // The records of the repair stand for no part of the stream, so the AOF describes it only from the marker on.
    flush_propagation(&mut server.ctx());
    let replication = &mut server.replication;
    let end = replication.backlog.end();
    replication.take_repair();
    replication.last_change = Some(end);
    replication.describe_from_here();
    follower::read_marker(&mut server.ctx(), marker.as_bytes(), end);

    let replication = &mut server.replication;
    replication
        .aof_stream
        .on_execution_ended(&server.propagation);
    replication.resyncs.repairs += 1;
    if let Some(primary) = replication.primary_mut() {
        // Replies may be waiting for this server.
        primary.next_ack = server.now.monotonic;
    }

    let line = "MASTER <-> REPLICA sync: All diverged keys are repaired";
    server.host.log(log_event::PRIMARY_SYNCED, line);
    server.update_restriction();
}
