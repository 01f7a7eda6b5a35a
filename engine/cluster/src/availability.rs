//! Who has failed, and whether the cluster can serve clients.
//!
//! A node that does not answer this one is suspected. It has failed when a majority of the primaries with slots suspects
//! it. The first node that finds this tells all others.

use crate::bus::ClusterBus;
use crate::flags::{MessageFlags, NodeFlags};
use crate::host::BusEvent;
use crate::links::LinkId;
use crate::message::{Body, Gossip, GossipEntry, Heartbeat};
use crate::node::{ME, Node, NodeKey};
use crate::node_id::NodeId;
use crate::slots::SLOTS;
use dovetail_base::Micros;

/// After its start, a primary refuses clients for so long: it may have been replaced.
const START_PAUSE: Micros = Micros::from_secs(2);
/// The bounds of the time for which a primary refuses clients after it was cut off from the majority.
const REJOIN_PAUSE: [Micros; 2] = [Micros::from_millis(500), Micros::from_secs(5)];
/// The clocks of two nodes may differ by so much before the times in gossip are ignored.
const CLOCK_TOLERANCE_MS: u64 = 500;

/// Whether this node serves clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Availability {
    pub(crate) is_ok: bool,
    /// A primary does not serve clients before this time.
    pause_until: Micros,
}

impl Availability {
    pub(crate) fn new(now: Micros) -> Self {
        Self {
            is_ok: false,
            pause_until: now.plus(START_PAUSE),
        }
    }
}

impl ClusterBus {
    /// Finds out whether all slots are served, and whether this node reaches a majority.
    pub(crate) fn judge_availability(&mut self) {
        let now = self.time();
        let needs_all = self.settings.requires_full_coverage;
        let mut is_covered = !needs_all || self.table.assigned() == SLOTS;
        let mut reachable = 0;
        for (_, node) in self.table.iter().filter(|(_, node)| !node.slots.is_empty()) {
            reachable += usize::from(!node.is_down());
            is_covered &= !(needs_all && node.has_failed());
        }
        let is_cut_off = reachable < self.table.majority();
        let pause = self.settings.node_timeout;
        if is_cut_off && self.table.voters() > 0 {
            let pause = pause.clamp(REJOIN_PAUSE[0], REJOIN_PAUSE[1]);
            let until = now.plus(pause);
            self.availability.pause_until = self.availability.pause_until.max(until);
        }
        let must_wait = now < self.availability.pause_until || self.replication.may_lack_data;
        let is_pausing = self.table.me().is_primary() && must_wait;
        let is_ok = is_covered && !is_cut_off && !is_pausing;
        if is_ok != self.availability.is_ok {
            self.availability.is_ok = is_ok;
            self.is_changed = true;
            let line = match (is_ok, is_cut_off, is_covered) {
                (true, ..) => "Cluster state changed: ok",
                (_, true, _) => {
                    "Cluster state changed: fail. This node cannot reach a majority of the primaries"
                }
                (_, _, false) => {
                    "Cluster state changed: fail. Some slots have no working primary; CLUSTER NODES shows which"
                }
                _ => "Cluster state changed: fail",
            };
            self.host.log(BusEvent::State, line);
        }
    }

    /// A node does not answer.
    pub(crate) fn suspect(&mut self, key: NodeKey) {
        let Some(node) = self.table.get(key) else {
            return;
        };
        if !node.is_member() || node.is_down() {
            return;
        }
        let id = node.id;
        self.table.set_suspected(key, true);
        self.is_changed = true;
        self.log_node(BusEvent::Reachable, key, "does not answer");
        self.fail_if_agreed(key);
        if !self.table.me().slots.is_empty() {
            // Its replicas must know soon that a majority agrees. A heartbeat tells about all suspected nodes.
            let replicas = self.table.replicas_of(id).filter_map(|(_, node)| node.link);
            for ticket in replicas.collect::<Vec<_>>() {
                self.send_heartbeat(LinkId::Outbound(ticket), Heartbeat::Pong);
            }
        }
    }

    /// A suspected node has failed if a majority of the primaries with slots agrees.
    fn fail_if_agreed(&mut self, key: NodeKey) {
        let (now, majority) = (self.time(), self.table.majority());
        let valid_for = Micros(self.settings.node_timeout.0.saturating_mul(2));
        let own_vote = usize::from(!self.table.me().slots.is_empty());
        let Some(node) = self.table.get_mut(key) else {
            return;
        };
        if !node.has(NodeFlags::SUSPECTED) {
            return;
        }
        node.reports.retain(|_, at| now.minus(*at) <= valid_for);
        if node.reports.len() + own_vote < majority {
            return;
        }
        let id = node.id;
        self.set_failed(key);
        self.broadcast(&Body::Fail(id), MessageFlags::default());
    }

    fn set_failed(&mut self, key: NodeKey) {
        let now = self.time();
        self.table.set_suspected(key, false);
        if let Some(node) = self.table.get_mut(key) {
            node.set(NodeFlags::FAILED, true);
            node.failed_at = now;
            (self.is_unsaved, self.is_changed) = (true, true);
            self.log_node(BusEvent::Failed, key, "has failed");
        }
    }

    /// Another node has found out that one has failed.
    pub(crate) fn on_fail(&mut self, sender: NodeKey, id: NodeId) {
        let key = self.table.find_member(id);
        let Some(key) = key.filter(|key| *key != ME && *key != sender) else {
            return;
        };
        if !self.table.get(key).is_some_and(Node::has_failed) {
            self.set_failed(key);
        }
    }

    /// A node has answered this one.
    pub(crate) fn on_reachable(&mut self, key: NodeKey) {
        let now = self.time();
        let patience = Micros(self.settings.node_timeout.0.saturating_mul(2));
        let Some(node) = self.table.get_mut(key) else {
            return;
        };
        if node.has(NodeFlags::SUSPECTED) {
            self.table.set_suspected(key, false);
            self.is_changed = true;
            return self.log_node(BusEvent::Reachable, key, "answers again");
        }
        // A primary with slots waits: a replica may be about to take them over.
        let may_return = node.slots.is_empty() || now.minus(node.failed_at) > patience;
        if node.has_failed() && may_return {
            node.set(NodeFlags::FAILED, false);
            (self.is_unsaved, self.is_changed) = (true, true);
            self.log_node(BusEvent::Failed, key, "is back");
        }
    }

    /// The nodes that the sender of a heartbeat has told about.
    pub(crate) fn on_gossip(&mut self, sender: NodeKey, gossip: Gossip<'_>) {
        let is_voter = |node: &Node| !node.slots.is_empty();
        let is_voter = self.table.get(sender).is_some_and(is_voter);
        for entry in gossip.entries() {
            let key = self.table.find_member(entry.node);
            if key == Some(ME) {
                continue;
            }
            if let Some(key) = key {
                self.on_report(sender, is_voter, key, &entry);
            }
            self.on_told_address(key, &entry);
        }
    }

    /// Counts what a node thinks of another one. Only primaries with slots have a say.
    fn on_report(&mut self, sender: NodeKey, is_voter: bool, key: NodeKey, entry: &GossipEntry) {
        let (now, unix_ms) = (self.time(), self.now.unix_ms());
        let Some(node) = self.table.get_mut(key) else {
            return;
        };
        let down = NodeFlags::FAILED.union(NodeFlags::SUSPECTED);
        if entry.flags.intersects(down) {
            if node.has_failed() && !entry.flags.intersects(NodeFlags::FAILED) {
                // The sender has missed the message about it. A replica needs that to stand for election.
                self.send_to(sender, &Body::Fail(entry.node), MessageFlags::default());
                return;
            }
            if is_voter && sender != key {
                node.reports.insert(sender, now);
                self.fail_if_agreed(key);
            }
            return;
        }
        node.reports.remove(&sender);
        // Somebody else has got a newer answer: this node can ask later.
        let answered_ms = u64::from(entry.pong_received_secs) * 1_000;
        let is_plausible = answered_ms <= unix_ms + CLOCK_TOLERANCE_MS;
        if is_plausible && node.ping_sent_at.is_none() && node.reports.is_empty() && !node.is_down()
        {
            let age = Micros::from_millis(unix_ms.saturating_sub(answered_ms));
            let answered_at = now.minus(age);
            if node.pong_received_at.is_some_and(|at| at < answered_at) {
                node.pong_received_at = Some(answered_at);
            }
        }
    }

    /// How many primaries have reported that a node does not answer, without this one.
    #[must_use]
    pub fn count_failure_reports(&self, id: NodeId) -> Option<usize> {
        let valid_for = Micros(self.settings.node_timeout.0.saturating_mul(2));
        let node = self.table.get(self.table.find_member(id)?)?;
        let reports = node.reports.values();
        let valid = reports.filter(|at| self.time().minus(**at) <= valid_for);
        Some(valid.count())
    }
}
