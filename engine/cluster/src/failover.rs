//! A replica replaces its primary: because the primary has failed, or because an operator asks for it.
//!
//! Shape: each replica waits, so that the replica with the most data starts its election first. It asks all
//! primaries with slots for their votes, in a new epoch. A majority makes it the primary, with that epoch for its
//! slots.
//! Not here: the change of the role itself (`ownership`).

use crate::flags::{MessageFlags, NodeFlags};
use crate::host::BusEvent;
use crate::links::LinkId;
use crate::message::{Body, Header, Heartbeat};
use crate::node::{ME, Node, NodeKey};
use crate::slots::slots_in;
use crate::world::World;
use dovetail_base::Micros;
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
    /// This primary pauses writes, at the latest until `until`, so that `replica` can catch up.
    Serving { replica: NodeKey, until: Micros },
    /// This replica waits until it has replicated up to `offset`, which is `None` until the primary has sent it.
    Waiting { until: Micros, offset: Option<u64> },
    /// This replica may start its election: it has all writes, or the failover is forced.
    Ready { until: Micros },
}

/// The election and the manual failover in which this node takes part.
#[derive(Debug, Default)]
pub(crate) struct Failover {
    election: Option<Election>,
    manual_failover: Option<ManualFailover>,
    /// The deadline for the answer of the replica that this primary has asked to take over.
    offered_until: Option<Micros>,
}

impl Failover {
    /// When the next step of an election is due.
    pub(crate) fn election_due(&self) -> Option<Micros> {
        let election = self.election.as_ref()?;
        election.epoch.is_none().then_some(election.stands_at)
    }

    /// Whether this replica runs an election, or is about to start one.
    pub(crate) fn is_electing(&self) -> bool {
        self.election.is_some()
    }

    /// Ends the election and the manual failover, because this node gets another role.
    pub(crate) fn cancel(&mut self, world: &mut World) {
        self.election = None;
        self.set_manual(world, None);
    }

    /// Ends the election, because `nodes.conf` could not be saved and so the request for votes was never sent.
    pub(crate) fn cancel_election(&mut self) {
        self.election = None;
    }

    /// Schedules an election, asks for votes when that is due, or ends the election if this node may not be a
    /// candidate.
    pub(crate) fn advance_election(&mut self, world: &mut World) {
        let is_manual = matches!(self.manual_failover, Some(ManualFailover::Ready { .. }));
        if !may_stand(world, is_manual) {
            self.election = None;
            return;
        }
        let now = world.time();
        match &self.election {
            None => self.schedule_election(world, is_manual),
            Some(election) if now >= election.ends_at => self.schedule_election(world, is_manual),
            Some(election) if election.epoch.is_some() => {}
            Some(_) => self.update_rank(world, is_manual),
        }
        let is_due = self.election_due().is_some_and(|due| due <= now);
        if is_due {
            self.request_votes(world, is_manual);
        }
    }

    fn schedule_election(&mut self, world: &mut World, is_manual: bool) {
        let (now, rank, unit) = (world.time(), rank(world), delay_unit(world));
        let duration = election_duration(world);
        let mut delay = Micros(0);
        if !is_manual {
            let random = Micros(world.rng.below(unit.0));
            delay = unit.plus(random).plus(Micros(unit.0 * 2 * rank));
        }
        self.election = Some(Election {
            stands_at: now.plus(delay),
            rank,
            epoch: None,
            votes: BTreeSet::new(),
            ends_at: now.plus(delay).plus(duration),
        });
        if !is_manual {
            let line = format!(
                "The primary of this node has failed. This node asks for votes within {} ms; {rank} replicas have more data",
                delay.as_millis()
            );
            world.host.log(BusEvent::Failover, &line);
            tell_siblings(world);
        }
    }

    /// Delays the election if another replica has more data. Starts it at once if all other replicas have reported,
    /// and none has more.
    fn update_rank(&mut self, world: &mut World, is_manual: bool) {
        let (now, rank, unit) = (world.time(), rank(world), delay_unit(world));
        let has_told = |node: &Node| node.is_down() || node.has(NodeFlags::PRIMARY_FAILED);
        let is_first = is_manual || (rank == 0 && siblings(world).all(has_told));
        if let Some(election) = &mut self.election {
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

    fn request_votes(&mut self, world: &mut World, is_manual: bool) {
        world.current_epoch += 1;
        let epoch = world.current_epoch;
        // Record a vote for this node itself. Later, a config epoch equal to `last_vote_epoch` shows that this node
        // was elected.
        world.last_vote_epoch = epoch;
        // After a restart this node must not ask for votes in the same epoch again, so the request waits for
        // `nodes.conf`.
        world.is_unsaved = true;
        if let Some(election) = &mut self.election {
            election.epoch = Some(epoch);
        }
        let line = format!("This node asks for votes to replace its primary, in epoch {epoch}");
        world.host.log(BusEvent::Failover, &line);
        let flags = MessageFlags::default().with(MessageFlags::FORCED_VOTE, is_manual);
        world.broadcast(&Body::VoteRequest, flags);
    }

    /// Counts the vote of a primary for this node. Returns whether this node has won the election: then it must take
    /// over.
    pub(crate) fn on_vote(
        &mut self,
        world: &mut World,
        sender: NodeKey,
        header: &Header<'_>,
    ) -> bool {
        let majority = world.table.majority();
        let is_voter = world
            .table
            .get(sender)
            .is_some_and(|node| !node.slots.is_empty());
        let Some(election) = &mut self.election else {
            return false;
        };
        let Some(epoch) = election
            .epoch
            .filter(|epoch| *epoch == header.current_epoch)
        else {
            return false;
        };
        if is_voter {
            election.votes.insert(sender);
        }
        let has_won = election.votes.len() >= majority;
        if has_won {
            let line = format!("This node was elected to replace its primary, in epoch {epoch}");
            world.host.log(BusEvent::Failover, &line);
            world.table.me_mut().config_epoch = epoch;
        }
        has_won
    }

    /// Whether a manual failover is running.
    pub(crate) fn is_manual(&self) -> bool {
        self.manual_failover.is_some()
    }

    fn set_manual(&mut self, world: &mut World, stage: Option<ManualFailover>) {
        self.manual_failover = stage;
        world.must_pause_writes = matches!(stage, Some(ManualFailover::Serving { .. }));
    }

    /// Aborts a manual failover that takes too long, and checks whether this replica has all writes of its primary.
    pub(crate) fn advance_manual(&mut self, world: &mut World) {
        self.end_late_manual_failover(world);
        if let Some(ManualFailover::Waiting { until, offset }) = self.manual_failover
            && offset.is_some_and(|offset| world.replication.offset >= offset)
        {
            self.set_manual(world, Some(ManualFailover::Ready { until }));
            self.election = None;
        }
    }

    fn end_late_manual_failover(&mut self, world: &mut World) {
        let until = match self.manual_failover {
            None => return,
            Some(
                ManualFailover::Serving { until, .. }
                | ManualFailover::Waiting { until, .. }
                | ManualFailover::Ready { until },
            ) => until,
        };
        if world.time() >= until {
            self.set_manual(world, None);
            world.is_changed = true;
            let line = "The manual failover has taken too long, and was given up";
            world.host.log(BusEvent::Failover, line);
        }
    }

    /// Begins a manual failover of this replica. If `waits` is true, it first gets all writes of its primary.
    pub(crate) fn begin_manual_failover(&mut self, world: &mut World, waits: bool) {
        let until = world.time().plus(world.settings.manual_failover_timeout);
        self.election = None;
        world.is_changed = true;
        if waits {
            let offset = None;
            self.set_manual(world, Some(ManualFailover::Waiting { until, offset }));
            if let Some(primary) = world.table.primary_of(ME) {
                let flags = MessageFlags::default();
                world.send_to(primary, &Body::StartManualFailover, flags);
            }
        } else {
            self.set_manual(world, Some(ManualFailover::Ready { until }));
        }
    }

    /// Asks the replica with the most data to take over. Returns whether there is one that can.
    pub(crate) fn ask_best_replica(&mut self, world: &mut World) -> bool {
        let me = world.table.me();
        let is_serving = world.is_ok || world.replication.may_lack_data;
        if !is_serving || me.slots.is_empty() {
            return false;
        }
        let replicas = world
            .table
            .others()
            .filter(|(_, node)| node.primary == Some(me.id) && !node.has(NodeFlags::NO_FAILOVER));
        // Consider every replica with an open connection in either direction: one that has just come back may still
        // be flagged as failed, and may only have connected to this node.
        let replicas = replicas.filter_map(|(key, node)| {
            let own = node.link.map(LinkId::Outbound);
            let accepted = node.inbound.map(LinkId::Inbound);
            let mut links = own.into_iter().chain(accepted);
            let link = links.find(|link| world.links.is_open(*link))?;
            Some((!node.is_down(), node.offset, key, link))
        });
        let best = replicas.max_by_key(|(is_up, offset, ..)| (*is_up, *offset));
        let Some((_, _, replica, link)) = best else {
            return false;
        };
        self.offered_until = Some(world.time().plus(OFFER_MAX));
        let line = "is asked to take over from this primary";
        world.log_node(BusEvent::Failover, replica, line);
        let flags = MessageFlags::default();
        world.send_on(link, &Body::StartManualFailover, flags);
        true
    }

    /// Whether this primary is waiting for a replica to take over: it has just asked one to, or has paused writes
    /// for one.
    pub(crate) fn awaits_takeover(&self, world: &World) -> bool {
        self.offered_until.is_some_and(|until| world.time() < until) || world.must_pause_writes
    }

    /// Begins a manual failover. The sender is a replica that wants to take over from this node, or this node's
    /// primary that asks it to take over.
    pub(crate) fn on_manual_failover_request(&mut self, world: &mut World, sender: NodeKey) {
        if world.table.primary_of(ME) == Some(sender) && !world.settings.never_fails_over {
            world.log_node(BusEvent::Failover, sender, "asks this replica to take over");
            return self.begin_manual_failover(world, true);
        }
        if world.table.primary_of(sender) != Some(ME) {
            return;
        }
        self.offered_until = None;
        let until = world.time().plus(world.settings.manual_failover_timeout);
        self.set_manual(
            world,
            Some(ManualFailover::Serving {
                replica: sender,
                until,
            }),
        );
        world.is_changed = true;
        let line = "takes over: this primary holds back writes until then";
        world.log_node(BusEvent::Failover, sender, line);
    }

    /// Sends the replica of a manual failover a PING with the replication offset that it must reach.
    pub(crate) fn ping_manual_candidate(&mut self, world: &mut World) {
        if let Some(ManualFailover::Serving { replica, .. }) = self.manual_failover
            && world.replication.has_paused_writes
        {
            world.send_heartbeat_to(replica, Heartbeat::Ping);
        }
    }

    /// Notes the offset that this replica must reach in a manual failover, if the header shows that its primary has
    /// paused writes.
    pub(crate) fn on_paused_primary(
        &mut self,
        world: &mut World,
        sender: NodeKey,
        header: &Header<'_>,
    ) {
        let is_final = header.message_flags.intersects(MessageFlags::WRITES_PAUSED);
        if let Some(ManualFailover::Waiting { until, .. }) = self.manual_failover
            && is_final
            && world.table.primary_of(ME) == Some(sender)
        {
            let offset = Some(header.offset);
            self.set_manual(world, Some(ManualFailover::Waiting { until, offset }));
            world.is_changed = true;
        }
    }
}

fn may_stand(world: &World, is_manual: bool) -> bool {
    let primary = world.table.my_primary();
    let Some(primary) = primary.filter(|primary| !primary.slots.is_empty()) else {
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
    let mut voters = world
        .table
        .others()
        .filter(|(_, node)| !node.slots.is_empty());
    match voters.all(|(_, node)| node.is_down() || node.has(NodeFlags::LIGHT_PUBLISH)) {
        true => Micros(timeout / 2).max(ELECTION_MIN_QUICK),
        false => Micros(timeout.saturating_mul(4)).max(ELECTION_MIN),
    }
}

/// Sends this replica's replication offset to the other replicas of its primary.
fn tell_siblings(world: &mut World) {
    let primary = world.table.me().primary;
    for key in world.table.keys() {
        if world
            .table
            .get(key)
            .is_some_and(|node| node.primary == primary)
        {
            world.send_heartbeat_to(key, Heartbeat::Pong);
        }
    }
}

/// Handles a replica's request for a vote: votes for the replica, or logs why not.
pub(crate) fn on_vote_request(world: &mut World, sender: NodeKey, header: &Header<'_>) {
    if world.table.me().slots.is_empty() {
        return;
    }
    if let Some(why) = why_no_vote(world, sender, header) {
        let line = format!(
            "does not get the vote of epoch {}: {why}",
            header.current_epoch
        );
        return world.log_node(BusEvent::Vote, sender, &line);
    }
    world.last_vote_epoch = header.current_epoch;
    world.is_unsaved = true;
    let line = format!("gets the vote of epoch {}", header.current_epoch);
    world.log_node(BusEvent::Vote, sender, &line);
    world.send_to(sender, &Body::Vote, MessageFlags::default());
}

fn why_no_vote(world: &World, sender: NodeKey, header: &Header<'_>) -> Option<&'static str> {
    let primary = world
        .table
        .primary_of(sender)
        .and_then(|key| world.table.get(key));
    let is_forced = header.message_flags.intersects(MessageFlags::FORCED_VOTE);
    let is_outdated = |slot| {
        let owner = world.table.owner(slot).and_then(|key| world.table.get(key));
        owner.is_some_and(|owner| owner.config_epoch > header.config_epoch)
    };
    if header.current_epoch < world.current_epoch {
        Some("this node knows a newer epoch")
    } else if header.current_epoch <= world.last_vote_epoch {
        Some("this node has voted in it")
    } else if let Some(primary) = primary {
        if !primary.has_failed() && !is_forced {
            Some("its primary works")
        } else if slots_in(header.slots).any(is_outdated) {
            Some("some of its slots have a newer owner")
        } else {
            None
        }
    } else {
        Some("it is no replica of a known primary")
    }
}
