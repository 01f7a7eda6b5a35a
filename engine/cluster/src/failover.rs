//! Failover and its election: a replica replaces its primary, because that has failed or because an operator asks for it.
//!
//! Shape: each replica waits, so that the replica with the most data starts its election first. It asks all
//! primaries with slots for their votes, in a new epoch. A majority makes it the primary, with that epoch for its
//! slots.
//! A linearizable shard elects its primary itself. There, a manual failover ends in a claim to that election.
//! Not here: the change of the role itself (`ownership`).

use crate::bus::Leadership;
use crate::flags::{MessageFlags, NodeFlags};
use crate::links::LinkId;
use crate::message::{Body, Header, Heartbeat};
use crate::node::{ME, Node, NodeKey};
use crate::state::NodeState;
use dovetail_base::Micros;
use dovetail_base::slot_set::slots_in;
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
    /// This replica waits for its first sync. Its primary does not pause writes for that.
    Syncing,
    /// This replica waits until it has replicated up to this offset, which is `None` until the primary has sent it.
    Waiting(Option<u64>),
    /// This replica may start its election: it has all writes, or the failover is forced.
    Ready,
}

/// The election and the manual failover in which this node takes part. The `NodeState` holds it, because each change of
/// this node's role ends both.
#[derive(Debug, Default)]
pub(crate) struct Failover {
    election: Option<Election>,
    /// The stage of the manual failover, and the time at which it is given up.
    manual: Option<(ManualFailover, Micros)>,
    /// The deadline for the answer of the replica that this primary has asked to take over.
    offered_until: Option<Micros>,
    /// A manual failover wants the linearizable shard to elect this node before this time. The server takes the request.
    claim_until: Option<Micros>,
    /// The reason that this replica has logged for not replacing its failed primary, so that it is logged only once.
    logged_obstacle: Option<&'static str>,
}

impl Failover {
    /// When this replica must ask for votes. `NEVER` if it has asked already, or has no election.
    pub(crate) fn election_due(&self) -> Micros {
        let waiting = self
            .election
            .as_ref()
            .filter(|election| election.epoch.is_none());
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
        self.election = None;
        self.manual = None;
    }

    pub(crate) const fn take_claim(&mut self) -> Option<Micros> {
        self.claim_until.take()
    }

    /// Ends the election, because `nodes.conf` could not be saved and so the request for votes was never sent.
    pub(crate) fn cancel_election(&mut self) {
        self.election = None;
    }
}

/// Schedules an election, asks for votes when that is due, or ends the election if this node may not be a candidate.
pub(crate) fn advance_election(state: &mut NodeState) {
    let is_manual = matches!(state.failover.manual, Some((ManualFailover::Ready, _)));
    if state.replication.leadership != Leadership::ByPrimaries {
        state.failover.election = None;
        if is_manual {
            state.failover.manual = None;
            claim_shard(state);
        }
        return;
    }
    if !may_stand(state, is_manual) {
        state.failover.election = None;
        state.failover.logged_obstacle = None;
        return;
    }
    if !is_manual && let Some(obstacle) = why_data_are_unfit(state) {
        state.failover.election = None;
        log_obstacle(state, obstacle);
        return;
    }

    let now = state.time();
    match state
        .failover
        .election
        .as_ref()
        .filter(|election| now < election.ends_at)
    {
        None => schedule_election(state, is_manual),
        Some(election) if election.epoch.is_some() => {}
        Some(_) => update_rank(state, is_manual),
    }

    if state.failover.election_due() <= now {
        request_votes(state, is_manual);
    }
}

/// Asks the election of a linearizable shard to choose this node, for `cluster-manual-failover-timeout`.
pub(crate) fn claim_shard(state: &mut NodeState) {
    let until = state.time().plus(state.settings.manual_failover_timeout);
    state.failover.claim_until = Some(until);
}

/// Sets the time at which this replica asks for votes. Replicas with more data ask first, and a random
/// part keeps them from asking together. A manual failover does not wait.
fn schedule_election(state: &mut NodeState, is_manual: bool) {
    let now = state.time();
    let rank = rank(state);
    let unit = delay_unit(state);
    let mut delay = Micros(0);
    if !is_manual {
        // Each rank adds two units, more than the random part, so a better replica always asks
        // first.
        let random = Micros(state.rng.below(unit.0));
        delay = unit.plus(random).plus(Micros(unit.0 * 2 * rank));
    }

    state.failover.election = Some(Election {
        stands_at: now.plus(delay),
        rank,
        epoch: None,
        votes: BTreeSet::new(),
        ends_at: now.plus(delay).plus(election_duration(state)),
    });

    if !is_manual {
        let line = format!(
            "This node's primary has failed. Starting an election within {} ms; {rank} replicas have more data",
            delay.as_millis()
        );
        state.host.log(log_event::CLUSTER_FAILOVER, &line);
        // Send this replica's replication offset to the other replicas of its primary.
        let primary = state.table.me().primary;
        for link in state.table.links_to(&|node| node.primary == primary) {
            state.send_heartbeat(link, Heartbeat::Pong);
        }
    }
}

/// Delays the election if another replica has more data. Starts it at once if all other replicas have reported,
/// and none has more.
fn update_rank(state: &mut NodeState, is_manual: bool) {
    let now = state.time();
    let rank = rank(state);
    let unit = delay_unit(state);
    let has_told = |node: &Node| node.is_down() || node.has(NodeFlags::PRIMARY_FAILED);
    let is_first = is_manual || (rank == 0 && siblings(state).all(has_told));
    if let Some(election) = &mut state.failover.election {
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

fn request_votes(state: &mut NodeState, is_manual: bool) {
    state.current_epoch += 1;
    let epoch = state.current_epoch;
    // Record a vote for this node itself. Later, a config epoch equal to `last_vote_epoch` shows that this node
    // was elected.
    state.last_vote_epoch = epoch;
    // After a restart this node must not ask for votes in the same epoch again, so the request waits for `nodes.conf`.
    state.is_unsaved = true;
    if let Some(election) = &mut state.failover.election {
        election.epoch = Some(epoch);
    }
    let line = format!("Requesting votes to replace the primary, in epoch {epoch}");
    state.host.log(log_event::CLUSTER_FAILOVER, &line);
    let flags = MessageFlags::FORCED_VOTE.only_if(is_manual);
    state.broadcast(&Body::VoteRequest, flags);
}

/// Counts the vote of a primary for this node. Returns whether this node has won the election, and must take over.
pub(crate) fn on_vote(state: &mut NodeState, sender: NodeKey, header: &Header<'_>) -> bool {
    let epoch = header.current_epoch;
    let Some(election) = state
        .failover
        .election
        .as_mut()
        .filter(|election| election.epoch == Some(epoch))
    else {
        return false;
    };

    if state.table.is(sender, Node::has_slots) {
        election.votes.insert(sender);
    }

    let has_won = election.votes.len() >= state.table.majority();
    if has_won {
        let line = format!("This node was elected to replace its primary, in epoch {epoch}");
        state.host.log(log_event::CLUSTER_FAILOVER, &line);
        state.table.me_mut().config_epoch = epoch;
    }
    has_won
}

/// Aborts a manual failover that takes too long, and checks whether this replica has all writes of its primary.
pub(crate) fn advance_manual(state: &mut NodeState) {
    match state.failover.manual {
        Some((_, until)) if state.time() >= until => {
            state.failover.manual = None;
            state.is_changed = true;
            let line = "The manual failover timed out and was abandoned";
            state.host.log(log_event::CLUSTER_FAILOVER, line);
        }
        Some((ManualFailover::Syncing, _)) if state.replication.last_contact.is_some() => {
            begin_manual_failover(state);
        }
        Some((ManualFailover::Waiting(Some(offset)), until)) if has_reached(state, offset) => {
            state.failover.manual = Some((ManualFailover::Ready, until));
            state.failover.election = None;
        }
        _ => {}
    }
}

/// Whether this replica has all writes of its primary up to `offset`. Until it has synced, its own offset may be one of
/// another shard.
fn has_reached(state: &NodeState, offset: u64) -> bool {
    let has_synced = state.replication.last_contact.is_some();
    offset == 0 || (has_synced && state.replication.offset >= offset)
}

/// Begins a manual failover in `stage`, with the whole `cluster-manual-failover-timeout`.
fn enter_manual(state: &mut NodeState, stage: ManualFailover) {
    let until = state.time().plus(state.settings.manual_failover_timeout);
    state.failover.manual = Some((stage, until));
    state.is_changed = true;
}

/// Begins a forced failover of this replica, which does not wait for the writes of its primary.
pub(crate) fn begin_forced_failover(state: &mut NodeState) {
    state.failover.election = None;
    enter_manual(state, ManualFailover::Ready);
}

/// Begins a manual failover of this replica as soon as it has a copy of its primary's data.
pub(crate) fn begin_failover_after_sync(state: &mut NodeState) {
    enter_manual(state, ManualFailover::Syncing);
    advance_manual(state);
}

/// Begins a manual failover of this replica, which first gets all writes of its primary.
fn begin_manual_failover(state: &mut NodeState) {
    state.failover.election = None;
    enter_manual(state, ManualFailover::Waiting(None));
    if let Some(primary) = state.table.primary_of(ME) {
        state.send_to(primary, &Body::StartManualFailover);
    }
}

/// The replica with the most data, among those that answer a request to take over, and a link to it.
pub(crate) fn best_replica(state: &NodeState) -> Option<(NodeKey, LinkId)> {
    let replicas = state.table.replicas_of(state.table.me().id);
    let replicas = replicas.filter(|(_, node)| !node.has(NodeFlags::NO_FAILOVER));
    // Consider every replica with an open connection in either direction: one that has just come back may still
    // be flagged as failed, and may only have connected to this node.
    let replicas = replicas.filter_map(|(key, node)| {
        let link = node.links().find(|link| state.links.is_open(*link))?;
        Some((key, node, link))
    });
    // Redis and Valkey ignore the request. Only Dovetail reads provisional claims, which tells them apart.
    let answers = |node: &Node| node.links().any(|link| state.links.reads_provisional(link));
    let best = replicas.max_by_key(|(_, node, _)| (!node.is_down(), answers(node), node.offset));
    best.map(|(replica, _, link)| (replica, link))
}

/// Asks the best replica to take over. Returns whether there is one that can.
pub(crate) fn ask_best_replica(state: &mut NodeState) -> bool {
    let me = state.table.me();
    let is_serving = state.is_ok || state.replication.may_lack_data;
    if !is_serving || !me.has_slots() {
        return false;
    }

    let Some((replica, link)) = best_replica(state) else {
        return false;
    };

    state.failover.offered_until = Some(state.time().plus(OFFER_MAX));
    let line = "is asked to take over from this primary";
    state.log_node(log_event::CLUSTER_FAILOVER, replica, line);
    state.send_on(link, &Body::StartManualFailover, MessageFlags::empty());
    true
}

/// Begins a manual failover. The sender is a replica that wants to take over from this node, or this node's
/// primary that asks it to take over.
pub(crate) fn on_manual_failover_request(state: &mut NodeState, sender: NodeKey) {
    if state.table.primary_of(ME) == Some(sender) && !state.settings.never_fails_over {
        let line = "asks this replica to take over";
        state.log_node(log_event::CLUSTER_FAILOVER, sender, line);
        begin_manual_failover(state);
    } else if state.table.primary_of(sender) == Some(ME) && state.table.me().is_primary() {
        state.failover.offered_until = None;
        enter_manual(state, ManualFailover::Serving(sender));
        let line = "is taking over: writes are paused until the failover ends";
        state.log_node(log_event::CLUSTER_FAILOVER, sender, line);
    }
}

/// Sends the replica of a manual failover a PING with the replication offset that it must reach.
pub(crate) fn ping_manual_candidate(state: &mut NodeState) {
    if let Some((ManualFailover::Serving(replica), _)) = state.failover.manual
        && state.replication.has_paused_writes
    {
        state.send_heartbeat_to(replica, Heartbeat::Ping);
    }
}

/// Notes the offset that this replica must reach in a manual failover, if the header shows that its primary has
/// paused writes.
pub(crate) fn on_paused_primary(state: &mut NodeState, sender: NodeKey, header: &Header<'_>) {
    if let Some((ManualFailover::Waiting(offset), _)) = &mut state.failover.manual
        && header.message_flags.intersects(MessageFlags::WRITES_PAUSED)
        && state.table.primary_of(ME) == Some(sender)
    {
        *offset = Some(header.offset);
        state.is_changed = true;
    }
}

/// Whether this node is known to have the shard ID of its primary, if its shard is linearizable. A replica that was promoted with
/// another ID would split its shard, or serve the slots of another one.
pub(crate) fn shares_shard_id(state: &NodeState) -> bool {
    let is_in_doubt = |primary: &Node| primary.moved_to.is_some() || primary.owes_shard_id();
    !state.replication.is_linearizable || !state.table.my_primary().is_some_and(is_in_doubt)
}

/// Whether this replica may be a candidate: its primary has slots, and either an operator has asked for the
/// failover, or the primary has failed.
fn may_stand(state: &NodeState, is_manual: bool) -> bool {
    let Some(primary) = state.table.my_primary() else {
        return false;
    };
    // A linearizable shard may have taken slots that its primary has not claimed yet.
    let is_linearizable = state.replication.is_linearizable;
    let may_have_slots = primary.has_slots() || (is_linearizable && primary.is_primary());
    if !may_have_slots || !shares_shard_id(state) {
        return false;
    }

    is_manual || (primary.has_failed() && !state.settings.never_fails_over)
}

/// Why this replica's data rule out an automatic failover, for the log. `None` if they are recent enough.
fn why_data_are_unfit(state: &NodeState) -> Option<&'static str> {
    // A nominee with old data first copies what it lacks.
    if state.replication.is_linearizable {
        return None;
    }

    let factor = u64::from(state.settings.validity_factor);
    let allows_any_age = factor == 0;
    // Allow one extra node timeout: the time that the cluster needs to notice the failure.
    let age_max = state.settings.node_timeouts(factor + 1);
    match state.replication.last_contact {
        Some(at) if allows_any_age || state.time().minus(at) <= age_max => None,
        Some(_) => Some("its data are older than cluster-replica-validity-factor allows"),
        // Redis takes over here if any age is allowed. A primary that returns then copies the empty replica.
        None if !state.replication.has_keys => {
            Some("it has no keys, and has not synced with the primary")
        }
        None if allows_any_age => None,
        None => Some("it has not synced with the primary, so the age of its data is unknown"),
    }
}

/// Tells the operator why the slots of the failed primary stay down, and what to do.
fn log_obstacle(state: &mut NodeState, obstacle: &'static str) {
    // The obstacle may end with the load.
    if state.replication.is_loading || state.failover.logged_obstacle == Some(obstacle) {
        return;
    }
    state.failover.logged_obstacle = Some(obstacle);

    let line = format!(
        "This replica does not replace its failed primary, because {obstacle}. If no other replica takes over, start the \
         primary again. To give up the primary's data and serve what this replica has, send it CLUSTER FAILOVER FORCE"
    );
    state.host.log(log_event::CLUSTER_FAILOVER, &line);
}

/// The other replicas of the same primary.
fn siblings(state: &NodeState) -> impl Iterator<Item = &Node> {
    let primary = state.table.me().primary;
    let siblings = state.table.others();
    let siblings =
        siblings.filter(move |(_, node)| node.primary.is_some() && node.primary == primary);
    siblings.map(|(_, node)| node)
}

/// How many working replicas have more data than this one. The node name breaks ties.
fn rank(state: &NodeState) -> u64 {
    let me = state.table.me();
    let is_ahead = |node: &&Node| {
        !node.is_down()
            && !node.has(NodeFlags::NO_FAILOVER)
            && (node.offset, me.id) > (me.offset, node.id)
    };
    siblings(state).filter(is_ahead).count() as u64
}

/// The base delay before an election. It is short only if all other replicas use the short delay, too. Otherwise a
/// replica with more data could start later than this node, and lose.
fn delay_unit(state: &NodeState) -> Micros {
    let are_quick = siblings(state).all(|node| node.has(NodeFlags::LIGHT_PUBLISH));
    if are_quick {
        DELAY_MAX.min(Micros(state.settings.node_timeout.0 / 30))
    } else {
        DELAY_MAX
    }
}

/// How long this node waits for votes before it starts a new election. A Redis primary votes only once in two node
/// timeouts for the replicas of one primary. Other servers vote in every epoch, so a retry can come sooner.
fn election_duration(state: &NodeState) -> Micros {
    let timeout = state.settings.node_timeout.0;
    let mut voters = state.table.others().filter(|(_, node)| node.has_slots());
    if voters.all(|(_, node)| node.is_down() || node.has(NodeFlags::LIGHT_PUBLISH)) {
        Micros(timeout / 2).max(ELECTION_MIN_QUICK)
    } else {
        Micros(timeout.saturating_mul(4)).max(ELECTION_MIN)
    }
}

/// Handles a replica's request for a vote: votes for the replica, or logs why not.
pub(crate) fn on_vote_request(state: &mut NodeState, sender: NodeKey, header: &Header<'_>) {
    if state.table.me().slots.is_empty() {
        return;
    }
    let epoch = header.current_epoch;
    if let Some(why) = why_no_vote(state, sender, header) {
        let line = format!("was denied the vote for epoch {epoch}: {why}");
        return state.log_node(log_event::CLUSTER_VOTE, sender, &line);
    }
    state.last_vote_epoch = epoch;
    state.is_unsaved = true;
    let line = format!("was granted the vote for epoch {epoch}");
    state.log_node(log_event::CLUSTER_VOTE, sender, &line);
    state.send_to(sender, &Body::Vote);
}

/// Why this primary refuses its vote to `sender`, for the log. `None` if it grants the vote.
fn why_no_vote(state: &NodeState, sender: NodeKey, header: &Header<'_>) -> Option<&'static str> {
    let primary = state
        .table
        .primary_of(sender)
        .and_then(|key| state.table.get(key));

    let is_forced = header.message_flags.intersects(MessageFlags::FORCED_VOTE);
    let is_outdated = |slot| {
        let owner = state.table.owner(slot).and_then(|key| state.table.get(key));
        owner.is_some_and(|owner| owner.config_epoch > header.config_epoch)
    };

    let shard = state.table.get(sender).and_then(|node| node.shard);
    let has_left = |primary: &Node| {
        let shards = primary.shard.zip(shard);
        state.replication.is_linearizable && shards.is_some_and(|(one, other)| one != other)
    };

    Some(match primary {
        _ if header.current_epoch < state.current_epoch => "this node knows a newer epoch",
        _ if header.current_epoch <= state.last_vote_epoch => "this node has voted in it",
        None => "it is no replica of a known primary",
        Some(primary) if has_left(primary) => "its primary is in another shard",
        Some(primary) if !primary.has_failed() && !is_forced => "its primary works",
        Some(_) if slots_in(header.slots).any(is_outdated) => {
            "some of its slots have a newer owner"
        }
        Some(_) => return None,
    })
}
