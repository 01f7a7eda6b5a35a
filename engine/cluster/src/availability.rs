//! Failure detection (PFAIL, FAIL): decides which nodes have failed, and whether the cluster can serve clients.
//!
//! A node that does not answer this node is suspected (PFAIL). It has failed (FAIL) when a majority of the primaries
//! with slots suspects it. The first node that sees this majority tells all others.

use crate::bus::Leadership;
use crate::flags::{MessageFlags, NodeFlags};
use crate::message::{Body, GossipEntry, Heartbeat};
use crate::node::{ME, Node, NodeKey};
use crate::state::NodeState;
use dovetail_base::Micros;
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::SLOTS;
use dovetail_seam::log_event;

/// How long a primary refuses clients after it starts, because a replica may have replaced it.
const START_PAUSE: Micros = Micros::from_secs(2);
/// The minimum and maximum time for which a primary refuses clients after it was cut off from the majority.
const REJOIN_PAUSE_MIN: Micros = Micros::from_millis(500);
const REJOIN_PAUSE_MAX: Micros = Micros::from_secs(5);
/// The largest tolerated clock difference between two nodes. Gossip times further in the future are ignored.
const CLOCK_TOLERANCE_MS: u64 = 500;

/// The state for deciding between `cluster_state:ok` and `cluster_state:fail` on this node.
#[derive(Debug)]
pub(crate) struct Availability {
    /// A primary does not serve clients before this time.
    pause_until: Micros,
}

impl Availability {
    pub(crate) fn new(now: Micros) -> Self {
        Self {
            pause_until: now.plus(START_PAUSE),
        }
    }

    /// Updates the cluster state (`ok` or `fail`). It checks slot coverage, that this node reaches a majority of the
    /// primaries with slots, and that its pause after a start or a partition is over. A node whose shard elects its own
    /// primary needs only the coverage and the majority of that shard.
    pub(crate) fn judge(&mut self, state: &mut NodeState) {
        let now = state.time();
        let needs_all = state.settings.requires_full_coverage;
        let mut is_covered = !needs_all || state.table.assigned() == SLOTS;
        let mut reachable = 0;
        for (_, node) in state.table.iter().filter(|(_, node)| node.has_slots()) {
            if !node.is_down() {
                reachable += 1;
            }
            if needs_all && node.has_failed() {
                is_covered = false;
            }
        }

        let leadership = state.replication.leadership;
        let needs_primaries = leadership == Leadership::ByPrimaries;
        let is_cut_off = needs_primaries && reachable < state.table.majority();
        // While this node is cut off, keep extending the pause that follows its return.
        if is_cut_off && state.table.voters() > 0 {
            let pause = state
                .settings
                .node_timeout
                .clamp(REJOIN_PAUSE_MIN, REJOIN_PAUSE_MAX);
            self.pause_until = self.pause_until.max(now.plus(pause));
        }

        let is_too_early = needs_primaries && now < self.pause_until;
        let must_wait = is_too_early || state.replication.may_lack_data;
        let is_pausing = state.table.me().is_primary() && must_wait;
        let is_ok = is_covered && !is_cut_off && !is_pausing && leadership != Leadership::CutOff;

        // A replica gets slots only in a failover, so its claim will not be outdated. In a rolling restart, that failover
        // can come within the pause.
        if is_ok && !state.table.me().is_primary() {
            self.pause_until = self.pause_until.min(now);
        }

        if is_ok != state.is_ok {
            state.is_ok = is_ok;
            state.is_changed = true;
            let line = if is_ok {
                "Cluster state changed: ok"
            } else if is_cut_off {
                "Cluster state changed: fail. This node cannot reach a majority of the primaries"
            } else if leadership == Leadership::CutOff {
                "Cluster state changed: fail. This node cannot reach a primary that a majority of its shard has elected"
            } else if !is_covered {
                "Cluster state changed: fail. Some slots have no working primary; CLUSTER NODES shows which"
            } else {
                "Cluster state changed: fail"
            };
            state.host.log(log_event::CLUSTER_STATE, line);
        }
    }
}

/// Marks the node `key` as suspected (PFAIL), because it does not answer.
pub(crate) fn suspect(state: &mut NodeState, key: NodeKey) {
    let Some(node) = state
        .table
        .get(key)
        .filter(|node| node.is_member() && !node.is_down())
    else {
        return;
    };

    let id = node.id;
    state.table.set_suspected(key, true);
    state.is_changed = true;
    state.log_node(log_event::CLUSTER_REACHABLE, key, "does not answer");
    fail_if_agreed(state, key);

    if state.table.me().has_slots() {
        // Send a heartbeat, which lists all suspected nodes, to the node's replicas: they must learn soon that a
        // majority agrees.
        for link in state.table.links_to(&|node| node.primary == Some(id)) {
            state.send_heartbeat(link, Heartbeat::Pong);
        }
    }
}

/// Marks a suspected node as failed and tells all nodes, if a majority of the primaries with slots agrees.
fn fail_if_agreed(state: &mut NodeState, key: NodeKey) {
    let now = state.time();
    let majority = state.table.majority();
    let valid_for = state.settings.report_lifetime();
    let own_vote = usize::from(state.table.me().has_slots());

    let Some(node) = state
        .table
        .get_mut(key)
        .filter(|node| node.has(NodeFlags::SUSPECTED))
    else {
        return;
    };

    node.reports.retain(|_, at| now.minus(*at) <= valid_for);
    if node.reports.len() + own_vote < majority {
        return;
    }

    let id = node.id;
    set_failed(state, key);
    state.broadcast(&Body::Fail(id), MessageFlags::empty());
}

fn set_failed(state: &mut NodeState, key: NodeKey) {
    let now = state.time();
    state.table.set_suspected(key, false);
    if let Some(node) = state.table.get_mut(key) {
        node.set(NodeFlags::FAILED, true);
        node.failed_at = now;
        state.note_change();
        state.log_node(log_event::CLUSTER_NODE_FAILED, key, "has failed");
    }
}

/// Handles a FAIL message from `sender`: marks the node `id` as failed.
pub(crate) fn on_fail(state: &mut NodeState, sender: NodeKey, id: NodeId) {
    if let Some(key) = state.table.find_member(id)
        && key != ME
        && key != sender
        && !state.table.is(key, Node::has_failed)
    {
        set_failed(state, key);
    }
}

/// Clears the PFAIL or FAIL flag of a node that has answered. A primary with slots keeps FAIL for two node timeouts.
pub(crate) fn on_reachable(state: &mut NodeState, key: NodeKey) {
    let now = state.time();
    let patience = state.settings.node_timeouts(2);
    let Some(node) = state.table.get_mut(key) else {
        return;
    };
    if node.has(NodeFlags::SUSPECTED) {
        state.table.set_suspected(key, false);
        state.is_changed = true;
        return state.log_node(log_event::CLUSTER_REACHABLE, key, "answers again");
    }
    // A primary with slots stays marked as failed for a while: a replica may be about to take its slots over.
    let may_return = node.slots.is_empty() || now.minus(node.failed_at) > patience;
    if node.has_failed() && may_return {
        node.set(NodeFlags::FAILED, false);
        state.note_change();
        state.log_node(log_event::CLUSTER_NODE_FAILED, key, "is back");
    }
}

/// Handles a gossip entry in which `sender` says whether it can reach the node `key`. Only primaries with slots
/// count as reporters of a failure.
pub(crate) fn on_report(
    state: &mut NodeState,
    sender: NodeKey,
    is_voter: bool,
    key: NodeKey,
    entry: &GossipEntry,
) {
    let now = state.time();
    let unix_ms = state.now.unix_ms();

    let Some(node) = state.table.get_mut(key) else {
        return;
    };
    if entry.flags.intersects(NodeFlags::DOWN) {
        if node.has_failed() && !entry.flags.intersects(NodeFlags::FAILED) {
            // The sender has missed the FAIL message. A replica needs that message to start an election.
            state.send_to(sender, &Body::Fail(entry.node));
            return;
        }
        if is_voter && sender != key {
            node.reports.insert(sender, now);
            fail_if_agreed(state, key);
        }
        return;
    }

    node.reports.remove(&sender);
    // If the gossip entry has a more recent PONG time for the node than this node has, adopt it. That postpones this
    // node's next PING.
    let answered_ms = u64::from(entry.pong_received_secs) * 1_000;
    let is_plausible = answered_ms <= unix_ms + CLOCK_TOLERANCE_MS;
    let is_healthy = node.ping_sent_at.is_none() && node.reports.is_empty() && !node.is_down();
    if is_plausible && is_healthy {
        let age = Micros::from_millis(unix_ms.saturating_sub(answered_ms));
        let answered_at = now.minus(age);
        if node.pong_received_at.is_some_and(|at| at < answered_at) {
            node.pong_received_at = Some(answered_at);
        }
    }
}
