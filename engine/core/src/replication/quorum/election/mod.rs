//! Lets a shard elect its own primary (decision 0038).
//!
//! Shape: this server exchanges heartbeats with every member (`peer`). From their statuses, `dovetail_quorum` decides which
//! member it wants as the primary. Once a majority agrees, this server becomes the nominee or its replica (`role`), and the
//! rest of `quorum` takes over. Clients find the primary with Sentinel's commands (`discovery`), also on a member that is
//! still loading (`startup`).
//! In a cluster, the bus lists the members and carries out the change of roles (`cluster`).
//! Invariant: the election only changes roles, as REPLICAOF would. No guarantee about data depends on it.

mod addresses;
mod cluster;
mod discovery;
mod disk_lag;
mod founding;
mod info;
mod lookup;
mod own_entry;
mod peer;
mod role;
mod rollback;
mod startup;

pub(crate) use discovery::{Discovery, SPECS as DISCOVERY_COMMANDS, knows_primary};
pub(super) use info::info;
pub(super) use peer::busy::BUSY_MAX;
pub(crate) use peer::busy::{is_busy_notice, on_busy_notice};
pub(in crate::replication) use peer::on_heartbeat;
pub(crate) use peer::on_member_event;
pub(crate) use startup::awaits_members;

use super::{Ballot, Quorum, lineage};
use crate::AT_ONCE;
use crate::ctx::ServerCtx;
use crate::persistence::PersistenceRestriction;
use crate::replication::reconnect_to_primary;
use crate::replication::state::Replication;
use crate::server_state::ServerState;
use cluster::{ClusterElectionState, ClusterIdentity};
use disk_lag::DiskLag;
use dovetail_base::{Endpoint, Micros};
use dovetail_config::{Changes, Config, MemberAddress, SetError};
use dovetail_quorum::{Health, ServerId, Status, VoteState};
use dovetail_seam::host::BusyNotice;
use own_entry::OwnEntry;
use peer::busy::{self, OwnLoad};
use peer::{Heartbeat, Listing, Peer};
use std::net::SocketAddr;

/// A member sends this many heartbeats within `quorum-election-timeout-ms`.
const HEARTBEATS_PER_TIMEOUT: u64 = 5;
/// A step of a requested failover is given up after this many timeouts.
const TIMEOUTS_PER_HANDOVER: u64 = 2;

/// A member needs one connection for heartbeats and one for replication. A third replaces one of them.
const PLACES_PER_MEMBER: usize = 3;

/// This server's part in the election of its shard.
#[derive(Debug)]
pub(crate) struct Election {
    /// All entries of `quorum-members`. This server finds its own by connecting to it. In a cluster, the other nodes of
    /// the shard.
    peers: Vec<Peer>,
    /// The last heartbeats of the members that were taken off the list. Replacing them can need their own votes.
    leaving: Vec<Heartbeat>,
    own_entry: OwnEntry,
    in_cluster: Option<ClusterElectionState>,
    /// The latest status of this server.
    own: Heartbeat,
    /// The elected member for which this server has taken its role.
    accepted_primary: Option<ServerId>,
    /// Until when this server asks the others to elect it in place of the present primary.
    claim_until: Micros,
    /// Since when this server has had a problem that would keep it from serving.
    degraded_since: Option<Micros>,
    load: OwnLoad,
    disk_lag: DiskLag,
    /// When this server began to take part.
    since: Micros,
    /// When [`Self::advance`] must run next.
    due: Micros,
}

impl Election {
    fn new(server: &mut ServerState) -> Option<Self> {
        let quorum = server.replication.quorum.as_deref()?;
        let status = Status {
            report: quorum.report(server.now.monotonic),
            members: None,
            reaches: Vec::new(),
            health: Health::Busy,
            priority: 0,
            has_keys: false,
            is_claiming: false,
            is_serving: false,
            vote: VoteState::default(),
            allows_replica_reads: false,
            discovery_port: 0,
        };

        Some(Self {
            peers: Vec::new(),
            leaving: Vec::new(),
            own_entry: OwnEntry::default(),
            in_cluster: server.cluster.is_some().then(ClusterElectionState::default),
            own: Heartbeat::first(busy::draw_run(server), ClusterIdentity::of(server), status),
            accepted_primary: None,
            claim_until: Micros(0),
            degraded_since: None,
            load: OwnLoad::default(),
            disk_lag: DiskLag::default(),
            since: server.now.monotonic,
            due: AT_ONCE,
        })
    }

    /// Revises the choice of this server, adapts its role, and sends the heartbeats that are due.
    fn advance(&mut self, server: &mut ServerState) {
        // The votes of one shard mean nothing in another.
        if self.own.identity != ClusterIdentity::of(server)
            && let Some(fresh) = Self::new(server)
        {
            self.peers.iter_mut().for_each(|peer| peer.close(server));
            *self = fresh;
        }

        self.update_peers(server);
        if self.in_cluster.is_none() {
            addresses::remember(self, server);
        }
        for peer in &mut self.peers {
            peer.maintain_connection(server);
        }

        self.load.observe(server);
        self.compare_disks(server);
        self.schedule_notice(server);

        let Some(mut status) = self.observe(server) else {
            return;
        };
        if self.in_cluster.is_some() {
            cluster::prepare(self, server, &mut status);
        } else {
            founding::prepare(self, server, &mut status);
        }
        let peers: Vec<_> = self
            .answering(server.now.monotonic)
            .map(|(_, status)| status)
            .collect();
        let copies = server.config.replication.replication_copies as usize;
        status.vote = if cluster::has_foreign_primary(self, server) {
            // Abstain. Otherwise, a member that has not heard of that primary yet could be elected, and would depose it.
            VoteState::default()
        } else {
            status.decide(&peers, copies)
        };

        // While a primary is elected, positions change with every write and matter to nobody.
        let is_news = self.own.update(status, self.accepted_primary.is_none());
        self.own.kept = rollback::Kept::of(server);
        let own_entry = self.peer(self.own.status.id());
        self.own.entry = own_entry.map(|peer| peer.address().to_string());
        self.forget_replaced();
        if self.in_cluster.is_some() {
            cluster::apply_result(self, server);
        } else {
            role::apply_result(self, server);
        }

        self.end_obstructing_script(server);

        for peer in &mut self.peers {
            peer.send_if_due(server, &self.own, is_news);
        }
        let next_check = server.now.monotonic.plus(heartbeat_period(&server.config));
        let peers_due = self.peers.iter().map(|peer| peer.due(server));
        self.due = peers_due.fold(next_check, Micros::min);
    }

    /// Adds and removes peers after a change of `quorum-members`, or of the shard in a cluster.
    fn update_peers(&mut self, server: &mut ServerState) {
        let listings = if self.in_cluster.is_some() {
            cluster::listings(server)
        } else {
            let addresses = server.config.replication.quorum_members.0.iter().cloned();
            let listing = |address| Listing {
                address,
                node: None,
            };
            addresses.map(listing).collect()
        };
        if self.peers.iter().map(Peer::listing).eq(&listings) {
            return;
        }

        let mut former = std::mem::take(&mut self.peers);
        for listing in listings {
            let known = former.iter().position(|peer| *peer.listing() == listing);
            self.peers.push(match known {
                Some(index) => former.swap_remove(index),
                None => Peer::new(listing),
            });
        }
        former.iter_mut().for_each(|peer| peer.close(server));

        let removed = former.iter().filter_map(Peer::heartbeat);
        self.leaving.extend(removed.cloned());
    }

    /// Stops counting the servers that were taken off the list, once they are no longer members.
    fn forget_replaced(&mut self) {
        let members = self.own.status.members.as_ref();
        self.leaving
            .retain(|last| members.is_some_and(|members| members.contains(last.status.id())));
    }

    /// The present status of this server, with its last vote state.
    fn observe(&mut self, server: &ServerState) -> Option<Status> {
        let now = server.now.monotonic;
        let quorum = server.replication.quorum.as_deref()?;
        let vote = self.own.status.vote.clone();
        if vote.is_elected {
            self.claim_until = Micros(0);
        }

        Some(Status {
            report: quorum.report(now),
            members: quorum.voter.marker().map(|marker| marker.members.clone()),
            reaches: self.answering(now).map(|(_, peer)| peer.id()).collect(),
            health: self.judge_health(server, quorum),
            priority: server.config.replication.replica_priority,
            has_keys: lineage::has_data(server),
            is_claiming: now < self.claim_until,
            is_serving: server.replication.is_confirmed_primary(),
            vote,
            allows_replica_reads: server.config.replication.quorum_replica_reads,
            discovery_port: server.config.replication.quorum_discovery_port,
        })
    }

    fn judge_health(&mut self, server: &ServerState, quorum: &Quorum) -> Health {
        let now = server.now.monotonic;
        let is_elected = self.own.status.vote.is_elected;
        let has_disk_failed =
            quorum.file.failure().is_some() || server.persistence.progress().failure.is_some();
        let has_problem = has_disk_failed
            || server.shutdown.pending().is_some()
            || server.persistence.restriction() == PersistenceRestriction::ReadOnly
            || (is_elected && server.replication.lacks_majority(now, &server.config));

        // A failover costs more than a problem that passes quickly.
        self.degraded_since = has_problem.then(|| self.degraded_since.unwrap_or(now));
        let has_lasted = |since| now.minus(since) >= timeout(&server.config);
        let is_degraded = self.degraded_since.is_some_and(has_lasted)
            || self.load.has_endless_script(server)
            || self.disk_lag.is_too_slow(self.own.status.id());
        let is_unresponsive = has_lasted(self.load.replies_held_since());

        if is_degraded && has_disk_failed {
            Health::DiskFailed
        } else if !is_elected && (is_unresponsive || !role::can_change(server)) {
            Health::Busy
        } else if is_degraded {
            Health::Degraded
        } else {
            Health::Good
        }
    }

    /// The random name of this process.
    pub(super) const fn run(&self) -> u64 {
        self.own.run
    }

    /// The name of the process that has last answered as the member `id`.
    pub(super) fn run_of(&self, id: ServerId) -> Option<u64> {
        Some(self.peer(id)?.heartbeat()?.run)
    }

    /// Whether `ballot` is from the process that has last answered with its ID at a listed address. A cluster has no
    /// such list.
    pub(super) fn has_met(&self, ballot: &Ballot) -> bool {
        let mut leaving = self.leaving.iter();
        let run = self.run_of(ballot.id()).or_else(|| {
            let last = leaving.rfind(|last| last.status.id() == ballot.id())?;
            Some(last.run)
        });
        self.in_cluster.is_some() || (run.is_some() && run == ballot.run)
    }

    /// Whether another listed server has the ID of this one. The two share one vote, and cannot elect each other.
    pub(super) fn has_twin(&self) -> bool {
        let mut problems = self.peers.iter().filter_map(Peer::problem);
        problems.any(|problem| problem == peer::SAME_ID)
    }

    /// The other members that have answered in time, with their statuses.
    fn answering(&self, now: Micros) -> impl Iterator<Item = (&Peer, &Status)> {
        let peers = self.peers.iter().filter(move |peer| peer.is_up(now));
        let peers = peers.filter_map(|peer| Some((peer, peer.status()?)));
        peers.filter(|(_, status)| status.id() != self.own.status.id())
    }

    /// The entry of the member `id`, which can be this server.
    fn peer(&self, id: ServerId) -> Option<&Peer> {
        let peers = self.peers.iter();
        let matches = peers.filter(|peer| peer.status().is_some_and(|status| status.id() == id));
        // After a server has moved, its former address can still have its last status.
        matches.max_by_key(|peer| peer.up_until())
    }

    /// The status of the member that this server has chosen, if a majority has elected that member.
    fn elected(&self) -> Option<&Status> {
        let own = &self.own.status;
        let choice = own.vote.choice?;
        let chosen = if choice == own.id() {
            own
        } else {
            self.peer(choice)?.status()?
        };
        chosen.vote.is_elected.then_some(chosen)
    }

    /// Whether the election decides who is the primary. In a cluster, there are times when the bus does.
    fn is_in_charge(&self) -> bool {
        self.in_cluster
            .as_ref()
            .is_none_or(ClusterElectionState::is_in_charge)
    }

    /// The entry of the elected member, once that answers clients.
    fn serving_primary(&self) -> Option<&Peer> {
        let elected = self.elected().filter(|elected| elected.is_serving)?;
        self.peer(elected.id())
    }
}

/// The interface of the election for the rest of replication.
impl Replication {
    /// Whether the shard elects its own primary.
    pub(crate) const fn has_election(&self) -> bool {
        self.election.is_some()
    }

    /// Whether this nominee may begin an epoch. Without a majority of pre-votes, it would only depose a working primary.
    pub(super) fn may_campaign(&self) -> bool {
        let election = self.election.as_deref();
        election
            .is_none_or(|election| election.own.status.vote.is_elected || !election.is_in_charge())
    }

    /// Whether the server `id` may become a member. One that takes no part in the election could not help to replace a primary.
    pub(in crate::replication) fn is_eligible(&self, id: ServerId) -> bool {
        let election = self.election.as_deref();
        election.is_none_or(|election| election.peer(id).is_some())
    }

    /// Whether this server is connected to a majority, but would not be with the members in `config`. The shard would
    /// stall: unlisted members elect nobody, and new ones confirm nothing until an elected primary has sent them the data.
    fn would_lose_majority(&self, config: &Config, now: Micros) -> bool {
        let (Some(election), Some(marker)) = (&self.election, self.marker()) else {
            return false;
        };
        let (own, voters) = (&election.own.status, &marker.members);

        let others = election.answering(now).map(|(_, status)| status);
        let mut working: Vec<_> = others
            .filter(|status| own.is_connected_to(status))
            .chain([own])
            .filter(|status| status.health != Health::DiskFailed)
            .map(Status::id)
            .collect();
        // There is nothing to lose, and the new list may have the addresses to which the voters have moved.
        if !voters.has_majority(|id| working.contains(&id)) {
            return false;
        }

        let settings = &config.replication;
        let stays = |peer: &Peer| settings.quorum_members.0.contains(peer.address());
        working.retain(|id| election.peer(*id).is_none_or(stays));
        let can_elect = voters.has_majority(|id| working.contains(&id));
        let can_confirm = working.len() > settings.replication_copies as usize / 2;
        !(can_elect && can_confirm)
    }

    /// Whether the server `id` has said that it does not want to be elected.
    pub(in crate::replication) fn declines_election(&self, id: ServerId) -> bool {
        let peer = self
            .election
            .as_ref()
            .and_then(|election| election.peer(id));
        peer.and_then(Peer::status)
            .is_some_and(|status| status.priority == 0)
    }

    /// How many connections beyond `maxclients` are reserved for the machine of `client`, because a member runs there.
    pub(crate) fn places_for_members(&self, client: &Endpoint) -> usize {
        match self.election.as_deref() {
            Some(election) if election.peers.iter().any(|peer| peer.runs_at(client)) => {
                election.peers.len() * PLACES_PER_MEMBER
            }
            _ => 0,
        }
    }

    /// The entry of the server `id` in `quorum-members`.
    pub(in crate::replication) fn member_address(&self, id: ServerId) -> Option<&MemberAddress> {
        self.election.as_ref()?.peer(id).map(Peer::address)
    }

    /// Whether `host:port` is an entry of `quorum-members`, or the address of one.
    pub(in crate::replication) fn is_listed(&self, host: &str, port: u16) -> bool {
        let endpoint = host
            .parse()
            .ok()
            .map(|ip| Endpoint::Ip(SocketAddr::new(ip, port)));
        let matches = |peer: &Peer| {
            let is_named =
                peer.address().host.eq_ignore_ascii_case(host) && peer.address().port == port;
            is_named || (endpoint.is_some() && peer.resolved() == endpoint.as_ref())
        };
        self.election
            .as_ref()
            .is_some_and(|election| election.peers.iter().any(matches))
    }

    /// Asks the members to elect this server in place of the present primary.
    pub(in crate::replication) fn claim_election(&mut self, now: Micros, config: &Config) {
        self.claim_election_until(now.plus(handover_timeout(config)));
    }

    /// Like [`Self::claim_election`], but gives up at the time `until`.
    pub(crate) fn claim_election_until(&mut self, until: Micros) {
        if let Some(election) = &mut self.election {
            election.claim_until = until;
            election.due = AT_ONCE;
        }
    }
}

/// Does the work of the election in this iteration, and starts or ends the election as the directives say.
#[inline]
pub(super) fn tick(server: &mut ServerState) {
    startup::release_questions(server);

    let has_peers = server.config.has_members() || server.cluster.is_some();
    let is_wanted = has_peers && server.replication.quorum.is_some();
    if is_wanted == server.replication.has_election() && server.now.monotonic < due(server) {
        return;
    }

    let election = server.replication.election.take();
    if election.is_none() && server.cluster.is_none() {
        // A new election has a new name for this process. Until the primary learns it, this server looks like a copy of itself.
        reconnect_to_primary(&mut server.ctx());
    }
    let Some(mut election) = election.or_else(|| Election::new(server).map(Box::new)) else {
        return;
    };
    if is_wanted {
        election.advance(server);
        server.replication.election = Some(election);
        if server.cluster.is_none() {
            discovery::announce_primary(&mut server.ctx());
        }
    } else {
        election
            .peers
            .iter_mut()
            .for_each(|peer| peer.close(server));
        server.host.schedule_notice(BusyNotice::default());
    }
    server.replication.identify_replicas();
}

/// When [`tick`] must run next, if no event comes before.
#[inline]
pub(crate) fn due(server: &ServerState) -> Micros {
    let next_step = match server.replication.election.as_deref() {
        None => Micros::NEVER,
        // Clients of the other members wait for this news.
        Some(election)
            if election.own.status.is_serving != server.replication.is_confirmed_primary() =>
        {
            AT_ONCE
        }
        Some(election) => election.due,
    };
    next_step.min(startup::next_release(server))
}

/// Checks the `changes` of CONFIG SET against the election.
///
/// # Errors
/// When they contradict `quorum-members`, set it on a server that has started without it, or leave too few voters in it.
pub(in crate::replication) fn check_member_changes(
    ctx: &mut ServerCtx<'_>,
    changes: &Changes,
) -> Result<(), SetError> {
    if !ctx.config.has_members() {
        return Ok(());
    }

    if !changes.before().has_members() && ctx.commands.find(b"sentinel").is_none() {
        let why = "Add this directive to the configuration file, and restart the server";
        return Err(SetError::refused("quorum-members", why.to_owned()));
    }

    // The number of copies follows the list, unless the operator has chosen to have spare members.
    let before = &changes.before().replication;
    let had_spares = before.replication_copies < before.quorum_members.copies();
    let settings = &mut ctx.config.replication;
    if !had_spares && !changes.is_given("replication-copies") {
        settings.replication_copies = settings.quorum_members.copies();
    }

    if let Some((directive, why)) = ctx.config.member_conflict() {
        return Err(SetError::refused(directive, why.to_owned()));
    }

    let replication = &mut *ctx.server.replication;
    let is_new_list = ctx.config.replication.quorum_members != before.quorum_members;
    if is_new_list && replication.would_lose_majority(ctx.config, ctx.now.monotonic) {
        let why = "The members that stay and are up must be a majority before and after the change. Change one \
            member at a time, begin with those that are down, and wait until each new one has a vote";
        return Err(SetError::refused("quorum-members", why.to_owned()));
    }

    // The file must have a new list before the operator gets the reply.
    if let Some(election) = &mut replication.election {
        election.due = AT_ONCE;
    }
    Ok(())
}

fn timeout(config: &Config) -> Micros {
    Micros::from_millis(config.replication.quorum_election_timeout_ms.into())
}

/// How long each step of a requested failover can take: waiting for the target to catch up, and electing it.
pub(in crate::replication) fn handover_timeout(config: &Config) -> Micros {
    Micros(timeout(config).0 * TIMEOUTS_PER_HANDOVER)
}

fn heartbeat_period(config: &Config) -> Micros {
    Micros(timeout(config).0 / HEARTBEATS_PER_TIMEOUT)
}
