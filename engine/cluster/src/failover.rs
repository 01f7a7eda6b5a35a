//! A replica replaces its primary: because the primary has failed, or because an operator asks for it.
//!
//! Shape: the replica waits so that the one with the most data stands first. Then it asks all primaries with slots for
//! their votes, in a new epoch. A majority makes it the primary, with that epoch for its slots.

use crate::bus::ClusterBus;
use crate::flags::{MessageFlags, NodeFlags};
use crate::host::BusEvent;
use crate::links::LinkId;
use crate::message::{Body, Header, Heartbeat};
use crate::node::{ME, Node, NodeKey};
use dovetail_base::Micros;
use std::collections::BTreeSet;

/// The longest base delay before a replica stands, which Redis always uses.
const DELAY_MAX: Micros = Micros::from_millis(500);
/// The shortest time between two elections if Redis nodes vote.
const ELECTION_MIN: Micros = Micros::from_secs(4);
/// The same if none does.
const ELECTION_MIN_QUICK: Micros = Micros::from_millis(500);
/// How long a primary waits for the replica that it has asked to take over. Replicas of Redis and Valkey do
/// not answer.
const OFFER_MAX: Micros = Micros::from_secs(1);

/// An attempt to replace the primary.
#[derive(Clone, Debug)]
pub(crate) struct Election {
    /// When the replica asks for votes.
    stands_at: Micros,
    /// How many replicas had more data.
    rank: u64,
    /// The epoch, once it has asked.
    epoch: Option<u64>,
    votes: BTreeSet<NodeKey>,
    /// When it may try again.
    ends_at: Micros,
}

/// A failover that an operator has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ManualFailover {
    /// This primary holds back writes, until `until` at most, so that the replica can get the last ones.
    Serving { replica: NodeKey, until: Micros },
    /// This replica waits for the last writes of its primary, up to this offset as soon as the primary has told it.
    Waiting { until: Micros, offset: Option<u64> },
    /// This replica has all writes, or must not wait for them.
    Ready { until: Micros },
}

/// Elections.
impl ClusterBus {
    /// When the next step of an election is due.
    pub(crate) fn election_due(&self) -> Option<Micros> {
        let election = self.election.as_ref()?;
        election.epoch.is_none().then_some(election.stands_at)
    }

    /// Begins, continues or ends an attempt to replace the primary.
    pub(crate) fn maintain_failover(&mut self) {
        self.end_late_manual_failover();
        if let Some(ManualFailover::Waiting { until, offset }) = self.manual_failover
            && offset.is_some_and(|offset| self.replication.offset >= offset)
        {
            self.manual_failover = Some(ManualFailover::Ready { until });
            self.election = None;
        }
        self.follow_chain();
        let is_manual = matches!(self.manual_failover, Some(ManualFailover::Ready { .. }));
        if !self.may_stand(is_manual) {
            self.election = None;
            return;
        }
        let now = self.time();
        match &self.election {
            None => self.schedule_election(is_manual),
            Some(election) if now >= election.ends_at => self.schedule_election(is_manual),
            Some(election) if election.epoch.is_some() => {}
            Some(_) => self.update_rank(is_manual),
        }
        let is_due = self.election_due().is_some_and(|due| due <= now);
        if is_due {
            self.request_votes(is_manual);
        }
    }

    /// If the primary of this node has become a replica itself, follows its primary.
    fn follow_chain(&mut self) {
        let next = self
            .table
            .primary_of(ME)
            .and_then(|key| self.table.get(key)?.primary);
        let next = next.filter(|next| *next != self.table.me().id);
        let is_primary = |next: &crate::node_id::NodeId| {
            let next = self.table.find_member(*next);
            let next = next.and_then(|key| self.table.get(key));
            next.is_some_and(Node::is_primary)
        };
        // Two nodes can be replicas of each other, until both have been heard.
        if let Some(next) = next.filter(is_primary) {
            self.follow(next);
        }
    }

    fn may_stand(&self, is_manual: bool) -> bool {
        let primary = self
            .table
            .primary_of(ME)
            .and_then(|key| self.table.get(key));
        let Some(primary) = primary.filter(|primary| !primary.slots.is_empty()) else {
            return false;
        };
        if is_manual {
            return true;
        }
        let timeout = self.settings.node_timeout.0;
        let factor = u64::from(self.settings.validity_factor);
        // The time until the cluster has noticed the failure does not count.
        let age_max = Micros(timeout.saturating_mul(factor.saturating_add(1)));
        let is_fresh = match self.replication.last_contact {
            Some(at) => factor == 0 || self.time().minus(at) <= age_max,
            // It has not reached its primary since its start. Without keys it could only lose those of the primary.
            None => factor == 0 && self.replication.has_keys,
        };
        primary.has_failed() && !self.settings.never_fails_over && is_fresh
    }

    /// The other replicas of the same primary.
    fn siblings(&self) -> impl Iterator<Item = &Node> {
        let primary = self.table.me().primary;
        let siblings = self.table.others();
        let siblings =
            siblings.filter(move |(_, node)| node.primary.is_some() && node.primary == primary);
        siblings.map(|(_, node)| node)
    }

    /// How many working replicas have more data. The name decides between equal ones.
    fn rank(&self) -> u64 {
        let me = self.table.me();
        let is_ahead = |node: &&Node| {
            !node.is_down()
                && !node.has(NodeFlags::NO_FAILOVER)
                && (node.offset, me.id) > (me.offset, node.id)
        };
        self.siblings().filter(is_ahead).count() as u64
    }

    /// The delay unit. It is short if all other replicas use the short one, too; else one that waits longer could lose
    /// against this node although it has more data.
    fn delay_unit(&self) -> Micros {
        let are_quick = self
            .siblings()
            .all(|node| node.has(NodeFlags::LIGHT_PUBLISH));
        match are_quick {
            true => DELAY_MAX.min(Micros(self.settings.node_timeout.0 / 30)),
            false => DELAY_MAX,
        }
    }

    /// How long this node waits for votes before it stands again. The primaries of Redis vote for a replica of the same
    /// primary once in two node timeouts; others vote in each epoch, so a split vote costs little time.
    fn election_duration(&self) -> Micros {
        let timeout = self.settings.node_timeout.0;
        let mut voters = self
            .table
            .others()
            .filter(|(_, node)| !node.slots.is_empty());
        match voters.all(|(_, node)| node.is_down() || node.has(NodeFlags::LIGHT_PUBLISH)) {
            true => Micros(timeout / 2).max(ELECTION_MIN_QUICK),
            false => Micros(timeout.saturating_mul(4)).max(ELECTION_MIN),
        }
    }

    fn schedule_election(&mut self, is_manual: bool) {
        let (now, rank, unit) = (self.time(), self.rank(), self.delay_unit());
        let duration = self.election_duration();
        let mut delay = Micros(0);
        if !is_manual {
            let random = Micros(self.rng.below(unit.0));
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
            self.host.log(BusEvent::Failover, &line);
            self.tell_siblings();
        }
    }

    /// Tells the other replicas how much data this one has.
    fn tell_siblings(&mut self) {
        let primary = self.table.me().primary;
        for key in self.table.keys() {
            let node = self.table.get(key).filter(|node| node.primary == primary);
            if let Some(ticket) = node.and_then(|node| node.link) {
                self.send_heartbeat(LinkId::Outbound(ticket), Heartbeat::Pong);
            }
        }
    }

    /// Waits longer if another replica has more data, and no longer if all others have said that they have not.
    fn update_rank(&mut self, is_manual: bool) {
        let (now, rank, unit) = (self.time(), self.rank(), self.delay_unit());
        let has_told = |node: &Node| node.is_down() || node.has(NodeFlags::PRIMARY_FAILED);
        let is_first = is_manual || (rank == 0 && self.siblings().all(has_told));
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

    fn request_votes(&mut self, is_manual: bool) {
        self.current_epoch += 1;
        let epoch = self.current_epoch;
        // Its own vote. If it wins, its config epoch shows that it was elected.
        self.last_vote_epoch = epoch;
        // After a restart this node must not stand in the same epoch again, so the request waits for the file.
        self.is_unsaved = true;
        if let Some(election) = &mut self.election {
            election.epoch = Some(epoch);
        }
        let line = format!("This node asks for votes to replace its primary, in epoch {epoch}");
        self.host.log(BusEvent::Failover, &line);
        let flags = MessageFlags::default().with(MessageFlags::FORCED_VOTE, is_manual);
        self.broadcast(&Body::VoteRequest, flags);
    }

    /// A primary has voted for this node.
    pub(crate) fn on_vote(&mut self, sender: NodeKey, header: &Header<'_>) {
        let majority = self.table.majority();
        let is_voter = self
            .table
            .get(sender)
            .is_some_and(|node| !node.slots.is_empty());
        let Some(election) = &mut self.election else {
            return;
        };
        let Some(epoch) = election
            .epoch
            .filter(|epoch| *epoch == header.current_epoch)
        else {
            return;
        };
        if is_voter {
            election.votes.insert(sender);
        }
        if election.votes.len() >= majority {
            let line = format!("This node was elected to replace its primary, in epoch {epoch}");
            self.host.log(BusEvent::Failover, &line);
            self.table.me_mut().config_epoch = epoch;
            self.take_over();
        }
    }

    /// A replica asks for the vote of this node.
    pub(crate) fn on_vote_request(&mut self, sender: NodeKey, header: &Header<'_>) {
        if self.table.me().slots.is_empty() {
            return;
        }
        if let Some(why) = self.why_no_vote(sender, header) {
            let line = format!(
                "does not get the vote of epoch {}: {why}",
                header.current_epoch
            );
            return self.log_node(BusEvent::Vote, sender, &line);
        }
        self.last_vote_epoch = header.current_epoch;
        self.is_unsaved = true;
        let line = format!("gets the vote of epoch {}", header.current_epoch);
        self.log_node(BusEvent::Vote, sender, &line);
        self.send_to(sender, &Body::Vote, MessageFlags::default());
    }

    fn why_no_vote(&self, sender: NodeKey, header: &Header<'_>) -> Option<&'static str> {
        let primary = self
            .table
            .primary_of(sender)
            .and_then(|key| self.table.get(key));
        let is_forced = header.message_flags.intersects(MessageFlags::FORCED_VOTE);
        let is_outdated = |slot| {
            let owner = self.table.owner(slot).and_then(|key| self.table.get(key));
            owner.is_some_and(|owner| owner.config_epoch > header.config_epoch)
        };
        if header.current_epoch < self.current_epoch {
            Some("this node knows a newer epoch")
        } else if header.current_epoch <= self.last_vote_epoch {
            Some("this node has voted in it")
        } else if let Some(primary) = primary {
            if !primary.has_failed() && !is_forced {
                Some("its primary works")
            } else if crate::slots::slots_in(header.slots).any(is_outdated) {
                Some("some of its slots have a newer owner")
            } else {
                None
            }
        } else {
            Some("it is no replica of a known primary")
        }
    }
}

/// Failovers that an operator asks for.
impl ClusterBus {
    fn end_late_manual_failover(&mut self) {
        let until = match self.manual_failover {
            None => return,
            Some(
                ManualFailover::Serving { until, .. }
                | ManualFailover::Waiting { until, .. }
                | ManualFailover::Ready { until },
            ) => until,
        };
        if self.time() >= until {
            self.manual_failover = None;
            self.is_changed = true;
            let line = "The manual failover has taken too long, and was given up";
            self.host.log(BusEvent::Failover, line);
        }
    }

    /// Whether clients must not write, because a replica is taking over.
    pub(crate) fn is_serving_manual_failover(&self) -> bool {
        matches!(self.manual_failover, Some(ManualFailover::Serving { .. }))
    }

    /// Whether the replica that takes over can rely on the offset of this primary.
    pub(crate) fn has_paused_for_failover(&self) -> bool {
        self.is_serving_manual_failover() && self.replication.has_paused_writes
    }

    /// Begins a manual failover of this replica. If it `waits`, it first gets all writes of its primary.
    pub(crate) fn begin_manual_failover(&mut self, waits: bool) {
        let until = self.time().plus(self.settings.manual_failover_timeout);
        self.election = None;
        self.is_changed = true;
        if waits {
            let offset = None;
            self.manual_failover = Some(ManualFailover::Waiting { until, offset });
            if let Some(primary) = self.table.primary_of(ME) {
                let flags = MessageFlags::default();
                self.send_to(primary, &Body::StartManualFailover, flags);
            }
        } else {
            self.manual_failover = Some(ManualFailover::Ready { until });
        }
    }

    /// Whether this node has slots, and replicas as far as it knows.
    #[must_use]
    pub fn has_replicas(&self) -> bool {
        let me = self.table.me();
        !me.slots.is_empty() && self.table.replicas_of(me.id).next().is_some()
    }

    /// This primary ends soon, or has lost data: asks the replica with the most data to take over. Returns whether there is
    /// one that can.
    pub fn offer_takeover(&mut self) -> bool {
        if self.is_handing_over() {
            return true;
        }
        let me = self.table.me();
        let is_serving = self.availability.is_ok || self.replication.may_lack_data;
        if !is_serving || me.slots.is_empty() {
            return false;
        }
        let replicas = self
            .table
            .others()
            .filter(|(_, node)| node.primary == Some(me.id) && !node.has(NodeFlags::NO_FAILOVER));
        // One that has just come back may still count as failed, and have no other connection than its own.
        let replicas = replicas.filter_map(|(key, node)| {
            let own = node.link.map(LinkId::Outbound);
            let accepted = node.inbound.map(LinkId::Inbound);
            let mut links = own.into_iter().chain(accepted);
            let link = links.find(|link| self.links.is_open(*link))?;
            Some((!node.is_down(), node.offset, key, link))
        });
        let best = replicas.max_by_key(|(is_up, offset, ..)| (*is_up, *offset));
        let Some((_, _, replica, link)) = best else {
            return false;
        };
        self.offered_until = Some(self.time().plus(OFFER_MAX));
        let line = "is asked to take over from this primary";
        self.log_node(BusEvent::Failover, replica, line);
        let flags = MessageFlags::default();
        self.send_on(link, &Body::StartManualFailover, flags);
        true
    }

    /// Whether a replica may still take over from this primary.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        let is_offered = self.offered_until.is_some_and(|until| self.time() < until);
        match self.table.me().is_primary() {
            true => is_offered || self.is_serving_manual_failover(),
            // It has, but the server does not know it yet.
            false => self.present_view().me().primary.is_none(),
        }
    }

    /// A replica of this primary wants to take over, or the primary of this replica ends and asks it to.
    pub(crate) fn on_manual_failover_request(&mut self, sender: NodeKey) {
        if self.table.primary_of(ME) == Some(sender) && !self.settings.never_fails_over {
            self.log_node(BusEvent::Failover, sender, "asks this replica to take over");
            return self.begin_manual_failover(true);
        }
        if self.table.primary_of(sender) != Some(ME) {
            return;
        }
        self.offered_until = None;
        let until = self.time().plus(self.settings.manual_failover_timeout);
        self.manual_failover = Some(ManualFailover::Serving {
            replica: sender,
            until,
        });
        self.is_changed = true;
        let line = "takes over: this primary holds back writes until then";
        self.log_node(BusEvent::Failover, sender, line);
    }

    /// Tells the replica that takes over how much data it needs.
    pub(crate) fn ping_manual_candidate(&mut self) {
        if let Some(ManualFailover::Serving { replica, .. }) = self.manual_failover
            && self.replication.has_paused_writes
            && let Some(ticket) = self.table.get(replica).and_then(|node| node.link)
        {
            self.send_heartbeat(LinkId::Outbound(ticket), Heartbeat::Ping);
        }
    }

    /// The primary of this node may have told how much data there is in the end.
    pub(crate) fn on_paused_primary(&mut self, sender: NodeKey, header: &Header<'_>) {
        let is_final = header.message_flags.intersects(MessageFlags::WRITES_PAUSED);
        if let Some(ManualFailover::Waiting { until, .. }) = self.manual_failover
            && is_final
            && self.table.primary_of(ME) == Some(sender)
        {
            let offset = Some(header.offset);
            self.manual_failover = Some(ManualFailover::Waiting { until, offset });
            self.is_changed = true;
        }
    }
}
