//! A replica replaces its primary: because the primary has failed, or because an operator asks for it.
//!
//! Shape: each replica waits, so that the replica with the most data starts its election first. It asks all
//! primaries with slots for their votes, in a new epoch. A majority makes it the primary, with that epoch for its
//! slots.
//! Not here: the change of the role itself (`ownership`).

use crate::flags::{MessageFlags, NodeFlags};
use crate::message::{Body, Header, Heartbeat};
use crate::node::{ME, Node, NodeKey};
use crate::slots::slots_in;
use crate::world::World;
use dovetail_base::Micros;
use dovetail_seam::log_event;
use std::collections::BTreeSet;

/// The longest base delay before a replica starts an election. Redis always uses this value.
const DELAY_MAX: Micros = Micros::from_millis(500);
/// The shortest time before a replica retries an election, if some of the voting primaries run Redis.
const ELECTION_MIN: Micros = Micros::from_secs(4);
/// The shortest time before a replica retries an election, if none of the voting primaries runs Redis.
const ELECTION_MIN_QUICK: Micros = Micros::from_millis(500);
/// How long a primary waits for an answer from the replica that it has asked to take over. Redis and Valkey replicas
/// never answer.
const OFFER_MAX: Micros = Micros::from_secs(1);

/// An attempt to replace the primary.
#[derive(Clone, Debug)]
struct Election {
    /// When the replica asks for votes.
    stands_at: Micros,
    /// The number of other replicas that had more data at the last check.
    rank: u64,
    /// The epoch of the election, once the replica has asked for votes.
    epoch: Option<u64>,
    votes: BTreeSet<NodeKey>,
    /// When this attempt expires, and the replica may start another election.
    ends_at: Micros,
}

/// The state of a manual failover (CLUSTER FAILOVER).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ManualFailover {
    /// This primary pauses writes, so that the replica with this key can catch up.
    Serving(NodeKey),
    /// This replica waits until it has replicated up to this offset, which is `None` until the primary has sent it.
    Waiting(Option<u64>),
    /// This replica may start its election: it has all writes, or the failover is forced.
    Ready,
}

/// The election and the manual failover in which this node takes part. The `World` holds it, because each change of
/// this node's role ends both.
#[derive(Debug, Default)]
pub(crate) struct Failover {
    election: Option<Election>,
    /// The stage of the manual failover, and the time at which it is given up.
    manual: Option<(ManualFailover, Micros)>,
    /// The deadline for the answer of the replica that this primary has asked to take over.
    offered_until: Option<Micros>,
}

impl Failover {
    /// When this replica must ask for votes. `NEVER` if it has asked already, or has no election.
    pub(crate) fn election_due(&self) -> Micros {
        let waiting = self.election.as_ref().filter(|it| it.epoch.is_none());
        waiting.map_or(Micros::NEVER, |election| election.stands_at)
    }

    /// Whether this replica runs an election, or is about to start one.
    pub(crate) fn is_electing(&self) -> bool {
        self.election.is_some()
    }

    /// Whether a manual failover is running.
    pub(crate) fn is_manual(&self) -> bool {
        self.manual.is_some()
    }

    /// Whether clients must not write, because a replica is taking over from this primary.
    pub(crate) fn must_pause_writes(&self) -> bool {
        matches!(self.manual, Some((ManualFailover::Serving(_), _)))
    }

    /// Whether this primary is waiting for a replica to take over: it has just asked one to, or has paused writes
    /// for one.
    pub(crate) fn awaits_takeover(&self, now: Micros) -> bool {
        self.offered_until.is_some_and(|until| now < until) || self.must_pause_writes()
    }

    /// Ends the election and the manual failover, because this node gets another role.
    pub(crate) fn cancel(&mut self) {
        (self.election, self.manual) = (None, None);
    }

    /// Ends the election, because `nodes.conf` could not be saved and so the request for votes was never sent.
    pub(crate) fn cancel_election(&mut self) {
        self.election = None;
    }
}

/// Schedules an election, asks for votes when that is due, or ends the election if this node may not be a candidate.
pub(crate) fn advance_election(world: &mut World) {
    let is_manual = matches!(world.failover.manual, Some((ManualFailover::Ready, _)));
    if !may_stand(world, is_manual) {
        world.failover.election = None;
        return;
    }
    let now = world.time();
    match (world.failover.election.as_ref()).filter(|election| now < election.ends_at) {
        None => schedule_election(world, is_manual),
        Some(election) if election.epoch.is_some() => {}
        Some(_) => update_rank(world, is_manual),
    }
    if world.failover.election_due() <= now {
        request_votes(world, is_manual);
    }
}

fn schedule_election(world: &mut World, is_manual: bool) {
    let (now, rank, unit) = (world.time(), rank(world), delay_unit(world));
    let mut delay = Micros(0);
    if !is_manual {
        let random = Micros(world.rng.below(unit.0));
        delay = unit.plus(random).plus(Micros(unit.0 * 2 * rank));
    }
    world.failover.election = Some(Election {
        stands_at: now.plus(delay),
        rank,
        epoch: None,
        votes: BTreeSet::new(),
        ends_at: now.plus(delay).plus(election_duration(world)),
    });
    if !is_manual {
        let line = format!(
            "The primary of this node has failed. This node asks for votes within {} ms; {rank} replicas have more data",
            delay.as_millis()
        );
        world.host.log(log_event::CLUSTER_FAILOVER, &line);
        // Send this replica's replication offset to the other replicas of its primary.
        let primary = world.table.me().primary;
        for link in world.table.links_to(&|node| node.primary == primary) {
            world.send_heartbeat(link, Heartbeat::Pong);
        }
    }
}

/// Delays the election if another replica has more data. Starts it at once if all other replicas have reported,
/// and none has more.
fn update_rank(world: &mut World, is_manual: bool) {
    let (now, rank, unit) = (world.time(), rank(world), delay_unit(world));
    let has_told = |node: &Node| node.is_down() || node.has(NodeFlags::PRIMARY_FAILED);
    let is_first = is_manual || (rank == 0 && siblings(world).all(has_told));
    if let Some(election) = &mut world.failover.election {
        if is_first {
            election.stands_at = election.stands_at.min(now);
        } else if rank > election.rank {
            let longer = Micros(unit.0 * 2 * (rank - election.rank));
            election.stands_at = election.stands_at.plus(longer);
            election.ends_at = election.ends_at.plus(longer);
            election.rank = rank;
        }
    }
}

fn request_votes(world: &mut World, is_manual: bool) {
    world.current_epoch += 1;
    let epoch = world.current_epoch;
    // Record a vote for this node itself. Later, a config epoch equal to `last_vote_epoch` shows that this node
    // was elected.
    world.last_vote_epoch = epoch;
    // After a restart this node must not ask for votes in the same epoch again, so the request waits for `nodes.conf`.
    world.is_unsaved = true;
    if let Some(election) = &mut world.failover.election {
        election.epoch = Some(epoch);
    }
    let line = format!("This node asks for votes to replace its primary, in epoch {epoch}");
    world.host.log(log_event::CLUSTER_FAILOVER, &line);
    let flags = MessageFlags::FORCED_VOTE.only_if(is_manual);
    world.broadcast(&Body::VoteRequest, flags);
}

/// Counts the vote of a primary for this node. Returns whether this node has won the election, and must take over.
pub(crate) fn on_vote(world: &mut World, sender: NodeKey, header: &Header<'_>) -> bool {
    let epoch = header.current_epoch;
    let Some(election) = (world.failover.election.as_mut()).filter(|it| it.epoch == Some(epoch))
    else {
        return false;
    };
    if world.table.is(sender, Node::has_slots) {
        election.votes.insert(sender);
    }
    let has_won = election.votes.len() >= world.table.majority();
    if has_won {
        let line = format!("This node was elected to replace its primary, in epoch {epoch}");
        world.host.log(log_event::CLUSTER_FAILOVER, &line);
        world.table.me_mut().config_epoch = epoch;
    }
    has_won
}

/// Aborts a manual failover that takes too long, and checks whether this replica has all writes of its primary.
pub(crate) fn advance_manual(world: &mut World) {
    match world.failover.manual {
        Some((_, until)) if world.time() >= until => {
            world.failover.manual = None;
            world.is_changed = true;
            let line = "The manual failover has taken too long, and was given up";
            world.host.log(log_event::CLUSTER_FAILOVER, line);
        }
        Some((ManualFailover::Waiting(Some(offset)), until))
            if world.replication.offset >= offset =>
        {
            world.failover.manual = Some((ManualFailover::Ready, until));
            world.failover.election = None;
        }
        _ => {}
    }
}

/// Begins a manual failover in `stage`, with the whole `cluster-manual-failover-timeout`.
fn enter_manual(world: &mut World, stage: ManualFailover) {
    let until = world.time().plus(world.settings.manual_failover_timeout);
    world.failover.manual = Some((stage, until));
    world.is_changed = true;
}

/// Begins a manual failover of this replica. If `waits` is true, it first gets all writes of its primary.
pub(crate) fn begin_manual_failover(world: &mut World, waits: bool) {
    world.failover.election = None;
    if !waits {
        return enter_manual(world, ManualFailover::Ready);
    }
    enter_manual(world, ManualFailover::Waiting(None));
    if let Some(primary) = world.table.primary_of(ME) {
        world.send_to(primary, &Body::StartManualFailover);
    }
}

/// Asks the replica with the most data to take over. Returns whether there is one that can.
pub(crate) fn ask_best_replica(world: &mut World) -> bool {
    let me = world.table.me();
    let is_serving = world.is_ok || world.replication.may_lack_data;
    if !is_serving || !me.has_slots() {
        return false;
    }
    let replicas = world.table.replicas_of(me.id);
    let replicas = replicas.filter(|(_, node)| !node.has(NodeFlags::NO_FAILOVER));
    // Consider every replica with an open connection in either direction: one that has just come back may still
    // be flagged as failed, and may only have connected to this node.
    let replicas = replicas.filter_map(|(key, node)| {
        let link = node.links().find(|link| world.links.is_open(*link))?;
        Some((!node.is_down(), node.offset, key, link))
    });
    let best = replicas.max_by_key(|(is_up, offset, ..)| (*is_up, *offset));
    let Some((_, _, replica, link)) = best else {
        return false;
    };
    world.failover.offered_until = Some(world.time().plus(OFFER_MAX));
    let line = "is asked to take over from this primary";
    world.log_node(log_event::CLUSTER_FAILOVER, replica, line);
    world.send_on(link, &Body::StartManualFailover, MessageFlags::none());
    true
}

/// Begins a manual failover. The sender is a replica that wants to take over from this node, or this node's
/// primary that asks it to take over.
pub(crate) fn on_manual_failover_request(world: &mut World, sender: NodeKey) {
    if world.table.primary_of(ME) == Some(sender) && !world.settings.never_fails_over {
        let line = "asks this replica to take over";
        world.log_node(log_event::CLUSTER_FAILOVER, sender, line);
        begin_manual_failover(world, true);
    } else if world.table.primary_of(sender) == Some(ME) {
        world.failover.offered_until = None;
        enter_manual(world, ManualFailover::Serving(sender));
        let line = "takes over: this primary holds back writes until then";
        world.log_node(log_event::CLUSTER_FAILOVER, sender, line);
    }
}

/// Sends the replica of a manual failover a PING with the replication offset that it must reach.
pub(crate) fn ping_manual_candidate(world: &mut World) {
    if let Some((ManualFailover::Serving(replica), _)) = world.failover.manual
        && world.replication.has_paused_writes
    {
        world.send_heartbeat_to(replica, Heartbeat::Ping);
    }
}

/// Notes the offset that this replica must reach in a manual failover, if the header shows that its primary has
/// paused writes.
pub(crate) fn on_paused_primary(world: &mut World, sender: NodeKey, header: &Header<'_>) {
    if let Some((ManualFailover::Waiting(offset), _)) = &mut world.failover.manual
        && header.message_flags.intersects(MessageFlags::WRITES_PAUSED)
        && world.table.primary_of(ME) == Some(sender)
    {
        *offset = Some(header.offset);
        world.is_changed = true;
    }
}

fn may_stand(world: &World, is_manual: bool) -> bool {
    let primary = world.table.my_primary();
    let Some(primary) = primary.filter(|primary| primary.has_slots()) else {
        return false;
    };
    if is_manual {
        return true;
    }
    let factor = u64::from(world.settings.validity_factor);
    // Allow one extra node timeout: the time that the cluster needs to notice the failure.
    let age_max = world.settings.node_timeouts(factor + 1);
    let is_fresh = match world.replication.last_contact {
        Some(at) => factor == 0 || world.time().minus(at) <= age_max,
        // This replica has not reached its primary since it started. It may take over only if any age of data is
        // allowed and it has keys.
        None => factor == 0 && world.replication.has_keys,
    };
    primary.has_failed() && !world.settings.never_fails_over && is_fresh
}

/// The other replicas of the same primary.
fn siblings(world: &World) -> impl Iterator<Item = &Node> {
    let primary = world.table.me().primary;
    let siblings = world.table.others();
    let siblings =
        siblings.filter(move |(_, node)| node.primary.is_some() && node.primary == primary);
    siblings.map(|(_, node)| node)
}

/// How many working replicas have more data than this one. The node name breaks ties.
fn rank(world: &World) -> u64 {
    let me = world.table.me();
    let is_ahead = |node: &&Node| {
        !node.is_down()
            && !node.has(NodeFlags::NO_FAILOVER)
            && (node.offset, me.id) > (me.offset, node.id)
    };
    siblings(world).filter(is_ahead).count() as u64
}

/// The base delay before an election. It is short only if all other replicas use the short delay, too. Otherwise a
/// replica with more data could start later than this node, and lose.
fn delay_unit(world: &World) -> Micros {
    let are_quick = siblings(world).all(|node| node.has(NodeFlags::LIGHT_PUBLISH));
    match are_quick {
        true => DELAY_MAX.min(Micros(world.settings.node_timeout.0 / 30)),
        false => DELAY_MAX,
    }
}

/// How long this node waits for votes before it starts a new election. A Redis primary votes only once in two node
/// timeouts for the replicas of one primary. Other servers vote in every epoch, so a retry can come sooner.
fn election_duration(world: &World) -> Micros {
    let timeout = world.settings.node_timeout.0;
    let mut voters = world.table.others().filter(|(_, node)| node.has_slots());
    match voters.all(|(_, node)| node.is_down() || node.has(NodeFlags::LIGHT_PUBLISH)) {
        true => Micros(timeout / 2).max(ELECTION_MIN_QUICK),
        false => Micros(timeout.saturating_mul(4)).max(ELECTION_MIN),
    }
}

/// Handles a replica's request for a vote: votes for the replica, or logs why not.
pub(crate) fn on_vote_request(world: &mut World, sender: NodeKey, header: &Header<'_>) {
    if world.table.me().slots.is_empty() {
        return;
    }
    let epoch = header.current_epoch;
    if let Some(why) = why_no_vote(world, sender, header) {
        let line = format!("does not get the vote of epoch {epoch}: {why}");
        return world.log_node(log_event::CLUSTER_VOTE, sender, &line);
    }
    world.last_vote_epoch = epoch;
    world.is_unsaved = true;
    let line = format!("gets the vote of epoch {epoch}");
    world.log_node(log_event::CLUSTER_VOTE, sender, &line);
    world.send_to(sender, &Body::Vote);
}

fn why_no_vote(world: &World, sender: NodeKey, header: &Header<'_>) -> Option<&'static str> {
    let primary = (world.table.primary_of(sender)).and_then(|key| world.table.get(key));
    let is_forced = header.message_flags.intersects(MessageFlags::FORCED_VOTE);
    let is_outdated = |slot| {
        let owner = world.table.owner(slot).and_then(|key| world.table.get(key));
        owner.is_some_and(|owner| owner.config_epoch > header.config_epoch)
    };
    Some(match primary {
        _ if header.current_epoch < world.current_epoch => "this node knows a newer epoch",
        _ if header.current_epoch <= world.last_vote_epoch => "this node has voted in it",
        None => "it is no replica of a known primary",
        Some(primary) if !primary.has_failed() && !is_forced => "its primary works",
        Some(_) if slots_in(header.slots).any(is_outdated) => {
            "some of its slots have a newer owner"
        }
        Some(_) => return None,
    })
}
