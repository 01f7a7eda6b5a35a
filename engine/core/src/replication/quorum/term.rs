//! The primary of an epoch: it writes markers, lets a majority confirm its replies in rounds, and changes the members.
//!
//! Shape: a marker follows the writes of an iteration, and a request for acknowledgements follows the marker. That is a round.
//! An iteration with only reads has a round without a marker, so reads never touch a disk.
//! While a round is in flight, the next one gathers the requests of several iterations for a moment, as a group commit does.
//! Offsets are those of the propagated changes, not those of the replication stream.

use super::election::BUSY_MAX;
use super::nominee::Ballot;
use super::{MarkedState, Stage, acknowledges_from_disk};
use crate::ctx::ServerCtx;
use crate::replication::primary::replicas::{self, Replica};
use crate::replication::roles::replica_name;
use crate::replication::state::Replication;
use crate::server_state::ServerState;
use crate::{AT_ONCE, NEVER};
use dovetail_base::{DbIndex, Micros};
use dovetail_command::Propagation;
use dovetail_config::Config;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_quorum::{Epoch, Rule, ServerId};
use dovetail_seam::log_event;
use dovetail_seam::replication::Boundary;
use std::collections::VecDeque;

/// An idle primary begins a round this often, so that it notices when it has lost the majority.
const HEARTBEAT: Micros = Micros::from_secs(1);
/// A round waits for the confirmation of the previous one, but for no longer than this after that has begun. Each round costs
/// every server a wakeup, and perhaps an fsync.
const GATHERING_MAX: Micros = Micros::from_millis(2);
/// The same if the time of a round is that of the network, and not of busy servers or disks. Waiting for the previous round
/// would then add half a round trip to each request, and save little.
const GATHERING_MAX_IF_DISTANT: Micros = Micros(400);
/// How long the fastest round is remembered. The replicas may have moved.
const FASTEST_AGE_MAX: Micros = Micros::from_secs(10);
/// How often the primary checks whether the members must change.
const MEMBERS_PERIOD: Micros = Micros::from_millis(100);
/// A member that has sent nothing for this long may be replaced.
const SILENCE_MAX: Micros = Micros::from_secs(3);
/// How often the primary checks whether the replicas that a late round waits for are still working on it.
const PROGRESS_PERIOD: Micros = Micros::from_millis(50);
/// The primary uses this many tenths of a lease: its clock may be slower than those of the replicas.
const LEASE_TENTHS: u64 = 9;

/// A request for acknowledgements.
#[derive(Clone, Copy, Debug, Default)]
struct Round {
    /// The offset after the request.
    end: u64,
    /// The offset after the last record before it.
    records_end: u64,
    /// The database that is selected there.
    db: DbIndex,
    /// When the iteration began, and when the request was written, by the clock that is read in between.
    began: Micros,
    began_ns: u64,
    /// From this time on, the round counts towards `repl-ack-timeout-ms`.
    sent: Micros,
}

/// The round that a majority has confirmed fastest.
#[derive(Clone, Copy, Debug)]
struct FastestRound {
    took: Micros,
    confirmed_at: Micros,
}

/// The state of the primary of an epoch.
#[derive(Debug)]
pub(super) struct Term {
    lease_ms: u32,
    /// The rounds whose replies are not released yet, oldest first.
    pending: VecDeque<Round>,
    /// The last round that a majority has confirmed.
    confirmed: Option<Round>,
    fastest: Option<FastestRound>,
    /// Even the fastest round has taken long, and `confirmed` hardly longer: the replicas are far away, but not busy.
    is_network_bound: bool,
    /// The last round that has begun.
    last: Round,
    /// `last` has begun in this iteration, so it confirms the requests of this iteration.
    is_last_fresh: bool,
    /// The next round may begin at this time even if `last` is not confirmed.
    gathers_until: Micros,
    wants_round: bool,
    /// The offset after the last marker.
    marker_end: u64,
    /// The offset after the first marker of this epoch.
    first_marker_end: Option<u64>,
    /// The next marker must have all fields: they have changed, or a new replica may lack them.
    wants_full_marker: bool,
    /// The offset after the last marker that has named other members, or the first of this epoch.
    members_end: Option<u64>,
    /// When the members are checked next.
    next_members_check: Micros,
    /// The offset that a new member must have reached by that check. `None` before the first check,
    /// which admits no new member.
    new_member_offset: Option<u64>,
    /// The oldest pending round has waited for `repl-ack-timeout-ms`, and too few members are working on it.
    is_overdue: bool,
    /// When a late round that is not overdue is checked again.
    next_progress_check: Micros,
    /// No majority has confirmed yet that the shard can do without one of its founders. Replies wait for that.
    is_founding: bool,
}

impl Term {
    pub(super) fn new(now: Micros, config: &Config) -> Self {
        Self {
            lease_ms: config.replication.quorum_lease_ms,
            pending: VecDeque::new(),
            confirmed: None,
            fastest: None,
            is_network_bound: false,
            last: Round::default(),
            is_last_fresh: false,
            gathers_until: now,
            wants_round: false,
            marker_end: 0,
            first_marker_end: None,
            wants_full_marker: true,
            members_end: None,
            next_members_check: now,
            new_member_offset: None,
            is_overdue: false,
            next_progress_check: now,
            is_founding: false,
        }
    }

    pub(super) const fn lease_ms(&self) -> u32 {
        self.lease_ms
    }

    pub(super) const fn is_overdue(&self) -> bool {
        self.is_overdue
    }

    pub(super) const fn first_marker_end(&self) -> Option<u64> {
        self.first_marker_end
    }

    /// Asks for a round, unless the last one has reached `offset`.
    pub(super) const fn request_round_up_to(&mut self, offset: u64) {
        self.wants_round |= self.last.end < offset;
    }

    pub(super) fn oldest_round_end(&self) -> Option<u64> {
        self.pending.front().map(|round| round.end)
    }

    /// Whether it is the majority that is overdue, and not a further copy that `replication-mode all` needs.
    pub(super) fn has_lost_majority(&self) -> bool {
        let oldest = self.pending.front();
        self.is_overdue && oldest.is_some_and(|round| round.end > self.confirmed_end())
    }

    fn confirmed_end(&self) -> u64 {
        self.confirmed.map_or(0, |round| round.end)
    }

    /// Whether a majority has confirmed the present members in this epoch.
    fn has_confirmed_members(&self) -> bool {
        self.members_end
            .is_some_and(|at| at <= self.confirmed_end())
    }

    fn lease(&self) -> Micros {
        Micros(Micros::from_millis(self.lease_ms.into()).0 * LEASE_TENTHS / 10)
    }

    fn lacks_marker(&self, propagation: &Propagation) -> bool {
        self.wants_full_marker || propagation.last_record_end() > self.marker_end
    }

    fn note_confirmed(&mut self, round: Round, now: Micros) {
        self.confirmed = Some(round);

        let took = now.minus(round.began);
        let is_record = |fastest: &FastestRound| {
            fastest.took < took && now.minus(fastest.confirmed_at) <= FASTEST_AGE_MAX
        };
        let fastest = self.fastest.filter(is_record).unwrap_or(FastestRound {
            took,
            confirmed_at: now,
        });
        self.fastest = Some(fastest);

        let queued = took.minus(fastest.took);
        self.is_network_bound =
            fastest.took > GATHERING_MAX_IF_DISTANT && queued < GATHERING_MAX_IF_DISTANT;
    }

    /// How long a round that begins now makes the next one wait at most.
    const fn gathering_max(&self, needs_fsync: bool) -> Micros {
        if self.is_network_bound && !needs_fsync {
            GATHERING_MAX_IF_DISTANT
        } else {
            GATHERING_MAX
        }
    }

    /// The earliest time for the next round.
    fn next_round(&self) -> Micros {
        if self.last.end > self.confirmed_end() {
            self.gathers_until
        } else {
            AT_ONCE
        }
    }

    pub(super) fn due(&self, server: &ServerState) -> Micros {
        if self.lacks_marker(&server.propagation) {
            return AT_ONCE;
        }
        if self.wants_round {
            return self.next_round();
        }
        match self.pending.front() {
            None => self.last.began.plus(HEARTBEAT),
            Some(_) if self.is_overdue => NEVER,
            Some(oldest) => oldest
                .sent
                .plus(ack_timeout(server))
                .max(self.next_progress_check),
        }
    }
}

fn ack_timeout(server: &ServerState) -> Micros {
    Micros::from_millis(server.config.replication.repl_ack_timeout_ms.into())
}

/// The interface of the primary for other features.
impl Replication {
    /// The offset that [`Self::released`] reaches when a majority has all changes so far, and has confirmed this primary
    /// after the requests of this iteration have arrived.
    pub(crate) fn confirm(&mut self, propagation: &Propagation) -> u64 {
        let next = propagation
            .last_record_end()
            .max(propagation.start_offset())
            + 1;
        let Some(term) = self.term_mut() else {
            return u64::MAX;
        };
        if term.is_last_fresh && !term.lacks_marker(propagation) {
            return term.last.end;
        }
        term.wants_round = true;
        next
    }

    /// Whether the shard is linearizable, and this server does not lead it with leases.
    #[inline]
    pub(crate) fn needs_round_for_each_read(&self) -> bool {
        self.is_linearizable() && self.term().is_none_or(|term| term.lease_ms == 0)
    }

    /// Whether this server is a primary, and the offset from [`Self::confirm`] is confirmed.
    pub(crate) fn has_confirmed(&self, offset: u64) -> bool {
        self.term().is_some() && self.released() >= offset
    }

    /// The state that the shard has agreed on besides its data, or is about to agree on.
    pub(crate) fn shard_state(&self) -> Option<&str> {
        self.marker().map(|marker| marker.state.as_str())
    }

    /// Replaces [`Self::shard_state`] by ASCII text without spaces. Returns false if this server is not the primary of an epoch.
    pub(crate) fn set_shard_state(&mut self, state: String) -> bool {
        if let Some(quorum) = self.quorum.as_deref_mut()
            && let Stage::Leading(term) = &mut quorum.stage
            && let Some(marker) = quorum.voter.next_marker()
        {
            marker.state = state;
            term.wants_full_marker = true;
            return true;
        }
        false
    }

    /// Notes that the round of the iteration that `began` then was sent only `now`.
    pub(crate) fn start_round_timeout(&mut self, began: Micros, now: Micros) {
        let round = self.term_mut().and_then(|term| term.pending.back_mut());
        if let Some(round) = round.filter(|round| round.sent == began) {
            round.sent = now;
        }
    }

    /// Keeps the replicas from being blamed for the long iteration from `began` to `now`, in which this primary has sent
    /// them nothing.
    pub(crate) fn excuse_replicas(&mut self, began: Micros, now: Micros, config: &Config) {
        let Some(term) = self.term_mut().filter(|term| !term.is_overdue) else {
            return;
        };

        // A part of each iteration counts. Otherwise a primary that is always busy would never notice a failure.
        let timeout = Micros::from_millis(config.replication.repl_ack_timeout_ms.into());
        let excused = now.minus(began).minus(Micros(timeout.0 / 10));
        for round in &mut term.pending {
            round.sent = round.sent.plus(excused).min(now);
        }
        for row in self.replicas.iter_mut() {
            row.progress.advanced_at = row.progress.advanced_at.plus(excused).min(now);
        }
    }

    /// The offset up to which a majority has confirmed rounds of the present epoch.
    pub(in crate::replication) fn confirmed_offset(&self) -> u64 {
        let term = self.term().filter(|term| !term.is_founding);
        term.map_or(0, Term::confirmed_end)
    }

    /// Where the last confirmed marker of this epoch ends in the replication stream. Every later primary has the stream
    /// up to there.
    pub(in crate::replication) fn confirmed_marker(&self) -> Option<Boundary> {
        let round = self.term().filter(|term| !term.is_founding)?.confirmed?;
        Some(Boundary {
            offset: self.stream_offset(round.records_end),
            db: round.db,
        })
    }

    /// Where the last marker of this epoch ends in the replication stream.
    pub(in crate::replication) fn marker_end(&self) -> Option<u64> {
        Some(self.stream_offset(self.term()?.marker_end))
    }

    /// Where the last round ends in the replication stream, if replicas get the rest only with the next one.
    pub(in crate::replication) fn gathered_from(&self, now: Micros) -> Option<u64> {
        let term = self.term()?;
        let is_gathering = term.wants_round && now < term.next_round();
        is_gathering.then(|| self.stream_offset(term.last.end))
    }

    /// Whether this server leads an epoch, and a majority acknowledges its rounds in time.
    pub(in crate::replication) fn has_majority(&self) -> bool {
        self.confirmed_offset() > 0 && self.term().is_some_and(|term| !term.has_lost_majority())
    }

    /// Whether this server leads an epoch, and a majority without it has stored the changes up to `offset`.
    pub(super) fn is_stored_by_others(&self, offset: u64) -> bool {
        let (Some(marker), Some(term)) = (self.marker(), self.term()) else {
            return false;
        };
        // Changes from before this epoch are stored along with its first marker.
        let Some(start) = term.first_marker_end else {
            return false;
        };

        let end = self.stream_offset(offset.max(start));
        marker.members.has_majority(|id| {
            let rows = self.replicas.iter().filter(|row| row.is_identified());
            let mut votes = rows.filter_map(|row| vote_of(row, marker.position.epoch));
            votes.any(|(voter, stored)| voter == id && stored >= end)
        })
    }

    /// Makes the next marker one with all fields, for a replica that begins to follow.
    pub(in crate::replication) fn repeat_marker(&mut self) {
        if let Some(term) = self.term_mut() {
            term.wants_full_marker = true;
        }
    }
}

/// Whether a lease covers the reads of this iteration. Ask only after they have run.
pub(crate) fn has_lease(server: &ServerState) -> bool {
    let term = server.replication.term().filter(|term| term.lease_ms > 0);
    term.is_some_and(|term| {
        // The process may have been paused since the iteration began, so the clock is read again.
        term.confirmed.is_some_and(|round| {
            let age_ns = (server.clock_ns)().saturating_sub(round.began_ns);
            let age = server.now.monotonic.minus(round.began);
            age.max(Micros(age_ns / 1000)) < term.lease() || !Rule::ReadsCheckLease.holds()
        })
    })
}

/// Appends a marker to the changes of this iteration, if there are any. Call it before they go to the AOF.
#[inline]
pub(crate) fn write_marker(server: &mut ServerState) {
    let replication = &mut server.replication;
    mark(replication, &mut server.propagation, &server.keyspace);
}

/// Writes the marker that is due, because this primary steps down before the iteration ends. Its position may have moved on, and a
/// nominee that copies its stream must get there too.
pub(in crate::replication) fn write_last_marker(ctx: &mut ServerCtx<'_>) {
    mark(ctx.server.replication, ctx.propagation, ctx.keyspace);
}

/// Appends a marker to the stream if this server leads and the stream lacks one, and asks for a
/// round that confirms it.
///
/// A marker is a PING whose argument is the quorum position of the data. A round is a request for
/// acknowledgements that a majority must answer.
#[inline]
fn mark(replication: &mut Replication, propagation: &mut Propagation, keyspace: &Keyspace) {
    let Some(quorum) = replication.quorum.as_deref_mut() else {
        return;
    };
    let Stage::Leading(term) = &mut quorum.stage else {
        return;
    };

    term.is_last_fresh = false;
    if !term.lacks_marker(propagation) {
        return;
    }
    let Some(marker) = quorum.voter.next_marker() else {
        return;
    };

    let text = if std::mem::take(&mut term.wants_full_marker) {
        marker.to_string()
    } else {
        marker.short_text()
    };
    propagation.record_between_units(&[b"PING", text.as_bytes()]);
    if term.first_marker_end.is_none() {
        // Any key may have a change of an earlier epoch, which only this marker confirms.
        propagation.note_all_keys_unsynced();
    }

    let end = propagation.last_record_end();
    quorum.synced.add(marker, end);
    term.marker_end = end;
    term.first_marker_end.get_or_insert(end);
    term.members_end.get_or_insert(end);
    term.wants_round = true;

    // A suspended script may have changed the data after the marker.
    let is_last = !propagation.has_open_records();
    let marked = MarkedState {
        offset: replication.stream_offset(end),
        changes: keyspace.change_count(),
    };
    if let Some(quorum) = &mut replication.quorum {
        quorum.marked = is_last.then_some(marked);
    }
}

/// Whether this iteration must begin a round.
#[inline]
pub(crate) fn needs_round(server: &ServerState) -> bool {
    let Some(term) = server.replication.term() else {
        return false;
    };
    if term.lacks_marker(&server.propagation) || server.now.monotonic < term.next_round() {
        return false;
    }
    let age = server.now.monotonic.minus(term.last.began);
    // Renew a lease when half of it is over, so that reads never wait.
    let reads_need_one = || age.0 >= term.lease().0 / 2 || !has_lease(server);
    term.wants_round
        || (term.pending.is_empty() && age >= HEARTBEAT)
        || (server.clients.has_read_replies() && reads_need_one())
}

/// Notes the round whose request was just appended to the stream.
pub(crate) fn begin_round(server: &mut ServerState) {
    let round = Round {
        end: server.propagation.start_offset(),
        records_end: server.propagation.last_record_end(),
        db: server.replication.db,
        began: server.now.monotonic,
        began_ns: (server.clock_ns)(),
        sent: server.now.monotonic,
    };
    let needs_fsync = acknowledges_from_disk(server);

    if let Some(term) = server.replication.term_mut() {
        term.gathers_until = round.began.plus(term.gathering_max(needs_fsync));
        term.pending.push_back(round);
        term.last = round;
        term.is_last_fresh = true;
        term.wants_round = false;
    }
}

/// The report and the confirmed offset of a replica that has promised `epoch`.
fn vote_of(row: &Replica, epoch: Epoch) -> Option<(ServerId, u64)> {
    let ballot = row.ballot.filter(|ballot| ballot.report.promise == epoch)?;
    (row.stage == replicas::Stage::Online).then_some((ballot.report.id, ballot.offset))
}

/// Confirms the rounds that a majority has acknowledged, and notices when that takes too long.
pub(super) fn count_acknowledgements(server: &mut ServerState) {
    let replication = &server.replication;
    let (Some(marker), Some(term)) = (replication.marker(), replication.term()) else {
        return;
    };

    let epoch = marker.position.epoch;
    // Up to which offset this primary's own vote counts: what is on its disk, if that is required.
    // `None` while its AOF is unusable.
    let stored = if acknowledges_from_disk(server) {
        let progress = server.persistence.progress();
        (!progress.needs_base).then_some(progress.durable_offset)
    } else {
        Some(u64::MAX)
    };

    let is_confirmed = |round: &&Round| {
        let end = replication.stream_offset(round.end);
        marker.members.has_majority(|id| {
            let mut votes = replication
                .replicas
                .iter()
                .filter(|row| row.is_identified())
                .filter_map(|row| vote_of(row, epoch));
            (id == epoch.primary && stored >= Some(round.records_end))
                || votes.any(|(voter, offset)| voter == id && offset >= end)
        })
    };
    let open = term.pending.iter();
    let open = open.skip_while(|round| round.end <= term.confirmed_end());
    let confirmed = open.take_while(is_confirmed).last().copied();

    let are_founders = marker.members.are_founders();
    if let Some(term) = server.replication.term_mut() {
        if let Some(round) = confirmed {
            term.note_confirmed(round, server.now.monotonic);
        }
        term.is_founding = are_founders || (term.is_founding && !term.has_confirmed_members());
    }
    check_overdue_rounds(server, stored);
}

/// Whether the late `round` will be confirmed after all: enough members have it or are working on it. `stored` is the offset
/// up to which this primary's own vote counts.
#[cold]
fn is_worth_waiting_for(server: &ServerState, round: Round, stored: Option<u64>) -> bool {
    let (now, replication) = (server.now.monotonic, &server.replication);
    let Some(marker) = replication.marker() else {
        return false;
    };
    let epoch = marker.position.epoch;
    let is_busy =
        |id, since: Micros| now.minus(since) < BUSY_MAX && replication.is_member_busy(id, now);

    let mut expected = Vec::new();
    let mut is_any_working = false;
    let rows = replication.replicas.iter();
    for row in rows.filter(|row| row.is_identified()) {
        let Some((id, offset)) = vote_of(row, epoch) else {
            continue;
        };
        let advanced_at = row.progress.advanced_at.max(round.sent);
        if offset >= replication.stream_offset(round.end) {
            expected.push(id);
        } else if now.minus(advanced_at) < ack_timeout(server) || is_busy(id, advanced_at) {
            expected.push(id);
            is_any_working = true;
        }
    }
    // `replication-mode all` needs more than a majority.
    let has_enough_replicas = expected.len() >= replication.ack_policy.min_acks() as usize;

    if stored >= Some(round.records_end) {
        expected.push(epoch.primary);
    } else if is_busy(epoch.primary, round.sent) {
        expected.push(epoch.primary);
        is_any_working = true;
    }
    is_any_working
        && has_enough_replicas
        && marker.members.has_majority(|id| expected.contains(&id))
}

/// Forgets the rounds whose replies were released. While the oldest remaining one is overdue, this
/// primary refuses commands.
fn check_overdue_rounds(server: &mut ServerState, stored: Option<u64>) {
    let now = server.now.monotonic;
    let released = server.replication.released();
    let overdue = now.minus(ack_timeout(server));
    let Some(term) = server.replication.term_mut() else {
        return;
    };
    while term
        .pending
        .pop_front_if(|round| round.end <= released)
        .is_some()
    {}

    let was_overdue = term.is_overdue;
    let late = term
        .pending
        .front()
        .filter(|round| round.sent <= overdue)
        .copied();
    if late.is_some() {
        term.next_progress_check = now.plus(PROGRESS_PERIOD);
    }
    let is_overdue =
        late.is_some_and(|round| was_overdue || !is_worth_waiting_for(server, round, stored));
    if was_overdue == is_overdue {
        return;
    }
    if let Some(term) = server.replication.term_mut() {
        term.is_overdue = is_overdue;
    }

    if is_overdue {
        let line = "Too few replicas are responding: this primary is refusing reads and writes";
        server.host.log(log_event::QUORUM_PROBLEM, line);
    } else {
        let line = "Enough replicas acknowledge again";
        server.host.log(log_event::QUORUM_CHANGED, line);
    }
    server.update_restriction();
}

/// Does the work of a primary in an iteration.
pub(super) fn lead(server: &mut ServerState) {
    let now = server.now.monotonic;
    let replication = &mut server.replication;
    let Some(quorum) = replication.quorum.as_deref() else {
        return;
    };
    let Some(term) = quorum.term() else {
        return;
    };

    // A shard that still has its founding members checks them in every iteration.
    let is_new = quorum
        .voter
        .marker()
        .is_some_and(|marker| marker.members.are_founders());
    let is_check_due = is_new || now >= term.next_members_check;
    // Outbid: a replica cannot follow this primary unless that begins a higher epoch.
    let is_outbid = |ballot: Ballot| {
        quorum.voter.is_outbid_by(&ballot.report)
            && replication.counts_report(&ballot.report, &server.config)
    };
    let is_outbid = replication
        .replicas
        .in_handshake()
        .any(|row| row.ballot.is_some_and(is_outbid));

    // Replicas learn the lease when they vote.
    if term.lease_ms != server.config.replication.quorum_lease_ms || is_outbid {
        replication.enter_quorum_stage(now);
        let line = "This primary asks its replicas to confirm it in a new epoch";
        server.host.log(log_event::QUORUM_CHANGED, line);
        server.update_restriction();
        return;
    }

    count_acknowledgements(server);
    if is_check_due {
        disconnect_copies(server);
        check_members(server);
    }
}

/// Disconnects the replicas whose votes have not counted for a while, because another process has their ID.
fn disconnect_copies(server: &mut ServerState) {
    let oldest = server.now.monotonic.minus(SILENCE_MAX);
    for row in server.replication.replicas.iter() {
        let has_lasted = row.ballot.is_some_and(|it| it.received_at < oldest);
        if has_lasted && server.replication.is_copy(row) {
            let why =
                "it is not the member whose ID it has. It may have a copy of that member's files";
            let name = replica_name(row, &server.clients);
            let line = format!("Disconnecting the replica {name}, because {why}");
            server.host.log(log_event::QUORUM_PROBLEM, &line);
            server.clients.close_now(row.conn);
        }
    }
}

/// Takes the next step towards `replication-copies` working members.
fn check_members(server: &mut ServerState) {
    let now = server.now.monotonic;
    let replication = &mut server.replication;
    let stream_end = replication.backlog.end();
    let ids = replication
        .replicas
        .iter()
        .filter(|row| row.is_identified())
        .filter_map(|row| Some(row.ballot?.id()));
    let ids: Vec<_> = ids.collect();
    let (mut listed, mut busy) = (ids.clone(), ids);
    listed.retain(|id| replication.is_eligible(*id));
    busy.retain(|id| replication.is_member_busy(*id, now));
    let Some(quorum) = replication.quorum.as_deref_mut() else {
        return;
    };
    let (Stage::Leading(term), Some(marker)) = (&mut quorum.stage, quorum.voter.marker()) else {
        return;
    };

    term.next_members_check = now.plus(MEMBERS_PERIOD);
    let required_offset = term.new_member_offset.replace(stream_end);

    // A replica is working if it has voted in this epoch and is not silent. A new member must also
    // have caught up with the end of the stream at the previous check. A server that has left the
    // election does not count, so that a listed one replaces it.
    let epoch = marker.position.epoch;
    let mut working = vec![epoch.primary];
    for row in replication.replicas.iter() {
        if row
            .ballot
            .is_some_and(|ballot| ballot.report.promise != epoch)
        {
            // This replica has voted for an earlier epoch, and would never count.
            server.clients.close_now(row.conn);
            continue;
        }
        let Some((id, offset)) = vote_of(row, epoch) else {
            continue;
        };
        let is_alive = now.minus(row.last_heard) <= SILENCE_MAX || busy.contains(&id);
        let has_caught_up = required_offset.is_some_and(|required| offset >= required);
        let is_wanted = listed.contains(&id) && (marker.members.contains(id) || has_caught_up);
        if is_alive && is_wanted && !working.contains(&id) {
            working.push(id);
        }
    }

    let copies = server.config.replication.replication_copies as usize;
    if term.has_confirmed_members()
        && let Some(members) = marker.members.changed(copies, &working)
        && let Some(marker) = quorum.voter.next_marker()
    {
        let line = format!("The members of this shard are now {members}");
        server.host.log(log_event::QUORUM_CHANGED, &line);
        marker.members = members;
        term.members_end = None;
        term.wants_full_marker = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_overlap_only_if_they_wait_for_nothing_but_a_slow_network() {
        let mut term = Term::new(Micros(0), &Config::default());
        let mut confirm = |began: Micros, took: u64| {
            let round = Round {
                began,
                ..Round::default()
            };
            term.note_confirmed(round, began.plus(Micros(took)));
            [false, true].map(|needs_fsync| term.gathering_max(needs_fsync))
        };
        let (shared, overlapping) = (
            [GATHERING_MAX; 2],
            [GATHERING_MAX_IF_DISTANT, GATHERING_MAX],
        );

        assert_eq!(confirm(Micros::from_secs(1), 2000), overlapping);
        assert_eq!(confirm(Micros::from_secs(1), 3000), shared);
        assert_eq!(confirm(Micros::from_secs(1), 2200), overlapping);
        assert_eq!(confirm(Micros::from_secs(2), 100), shared);
        // Load makes rounds slow too, but hardly all of them for ten seconds.
        assert_eq!(confirm(Micros::from_secs(3), 2000), shared);
        assert_eq!(confirm(Micros::from_secs(13), 2000), overlapping);
    }
}
