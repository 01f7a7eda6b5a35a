//! Maintains the connections to all nodes, sends PING when it is due, and notices nodes that do not answer.

use crate::availability;
use crate::flags::NodeFlags;
use crate::host::ClusterHost;
use crate::links::LinkId;
use crate::members::Members;
use crate::message::Heartbeat;
use crate::node::{Node, NodeKey};
use crate::nodes_conf::NodeAddress;
use crate::state::NodeState;
use dovetail_base::{Endpoint, Micros};
use dovetail_seam::host::Lookup;
use std::net::{IpAddr, SocketAddr};

/// The period of the timer that maintains connections and sends PINGs.
const TICK: Micros = Micros::from_millis(100);
/// A random node gets an extra PING once in this many timer ticks.
const TICKS_PER_RANDOM_PING: u64 = 10;
/// How many random nodes are candidates for the random PING. The one with the oldest PONG gets it.
const RANDOM_CANDIDATES: usize = 5;
/// A large cluster spreads the check of its connections over several timer ticks: one extra tick per this many
/// nodes.
const NODES_PER_PART: usize = 200;
/// How long after its last answer a node gets the next PING, in a small cluster.
const PING_PAUSE_MIN: Micros = Micros::from_millis(500);
/// The pause between two PINGs to one node is this many microseconds for each node of a large cluster. So a node
/// sends at most 40 PINGs a second.
const PING_PAUSE_PER_NODE: u64 = 25_000;
/// The minimum timeout for a handshake.
const HANDSHAKE_MIN: Micros = Micros::from_secs(1);
/// The same if the node must be admitted. That takes more round trips, and a timeout on one side would leave the node half joined.
const ADMISSION_MIN: Micros = Micros::from_secs(15);
/// The time between two attempts to connect to a node that has failed.
const FAILED_RETRY: Micros = Micros::from_secs(1);

/// The timer that schedules PINGs and checks of the connections.
#[derive(Debug)]
pub(crate) struct Pings {
    ticks: u64,
    next_tick_at: Micros,
}

impl Pings {
    pub(crate) fn new(now: Micros) -> Self {
        Self {
            ticks: 0,
            next_tick_at: now,
        }
    }

    pub(crate) fn tick_due(&self) -> Micros {
        self.next_tick_at
    }

    /// Does one tick of maintenance on the connections. Returns true on every tenth tick, when the less frequent
    /// work is due.
    pub(crate) fn maintain_links(&mut self, state: &mut NodeState, members: &mut Members) -> bool {
        self.next_tick_at = state.time().plus(TICK);
        self.ticks += 1;

        // In a large cluster, each tick looks at only a part of the nodes.
        let now = state.time();
        let pause = ping_pause(state);
        let parts = tick_parts(state);
        let part = self.ticks % parts;
        let needs_care = |(key, node): &(NodeKey, &Node)| {
            u64::from(key.0) % parts == part && node.needs_care(now, pause)
        };
        let nodes = state.table.others().filter(needs_care);
        for key in nodes.map(|(key, _)| key).collect::<Vec<_>>() {
            maintain_link(state, members, key);
        }

        let is_slow_tick = self.ticks.is_multiple_of(TICKS_PER_RANDOM_PING);
        if is_slow_tick {
            ping_random_node(state);
            close_silent_links(state);
        }
        is_slow_tick
    }
}

/// Lets the node timeout count from `now` for the nodes that were pinged or heard at `began`.
pub(crate) fn restart_silences(state: &mut NodeState, began: Micros, now: Micros) {
    for key in state.table.keys() {
        if let Some(node) = state.table.get_mut(key)
            && (node.heard_at == began || node.ping_sent_at == Some(began))
            && let Some(sent_at) = &mut node.ping_sent_at
        {
            *sent_at = now;
        }
    }
}

/// Over how many timer ticks the check of all connections is spread: one in a small cluster, and at most a thirtieth
/// of the node timeout.
fn tick_parts(state: &NodeState) -> u64 {
    let parts = 1 + state.table.len() / NODES_PER_PART;
    let parts_max = state.settings.node_timeout.0 / 30 / TICK.0;
    (parts as u64).min(parts_max.max(1))
}

/// The time from the last answer of a node to the next PING. Noticing a failure takes this time plus the node
/// timeout.
fn ping_pause(state: &NodeState) -> Micros {
    let nodes = state.table.len() as u64;
    let suitable = Micros(nodes.saturating_mul(PING_PAUSE_PER_NODE)).max(PING_PAUSE_MIN);
    let pause = state.settings.ping_pause.unwrap_or(suitable);
    pause.min(Micros(state.settings.node_timeout.0 / 2))
}

/// Opens and replaces the connection to a node, sends PING if it is due, and notices that there is no answer.
fn maintain_link(state: &mut NodeState, members: &mut Members, key: NodeKey) {
    let now = state.time();
    let timeout = state.settings.node_timeout;
    let half = Micros(timeout.0 / 2);
    let Some(node) = state.table.get(key) else {
        return;
    };

    let handshake_min = if state.requires_admission {
        ADMISSION_MIN
    } else {
        HANDSHAKE_MIN
    };
    if !node.is_member() && now.minus(node.known_since) > timeout.max(handshake_min) {
        members.give_up_handshake(state, key);
        return;
    }
    let Some(link) = node.link else {
        connect(state, key);
        return;
    };

    let silence = node.silence(now);
    // Also replace a connection that is not established yet: after a partition, connecting may hang although the
    // node's messages arrive.
    let is_useless = silence > half || !state.links.is_open(link);
    if is_useless && now.minus(node.link_since) > half {
        state.close_link(link);
        connect(state, key);
    } else if node.needs_ping(now, ping_pause(state)) {
        state.send_heartbeat(link, Heartbeat::Ping);
    }

    if silence > timeout {
        availability::suspect(state, key);
    }
}

/// Sends PING to a node ahead of time. Replaces the connection if it has not worked for `patience`, which is shorter than
/// the node timeout.
pub(crate) fn probe(state: &mut NodeState, key: NodeKey, patience: Micros) {
    let now = state.time();
    let Some(node) = state.table.get(key) else {
        return;
    };
    let open_link = node.link.filter(|link| state.links.is_open(*link));
    if let (Some(link), None) = (open_link, node.ping_sent_at) {
        state.send_heartbeat(link, Heartbeat::Ping);
        return;
    }

    let is_useless = open_link.is_none() || node.silence(now) > patience;
    if is_useless && now.minus(node.link_since) > patience {
        if let Some(link) = node.link {
            state.close_link(link);
        }
        connect(state, key);
    }
}

/// Connects to a node that has no connection, unless the last attempt is too recent.
fn connect(state: &mut NodeState, key: NodeKey) {
    let now = state.time();
    let Some(node) = state.table.get_mut(key) else {
        return;
    };
    let pause = if node.has_failed() {
        FAILED_RETRY
    } else {
        TICK
    };
    // Start the node timeout now, as for an unanswered PING, in case connecting fails at once.
    node.ping_sent_at.get_or_insert(now);
    // `link_since` is the time of the last attempt, or 0 if there was none.
    let is_too_early = node.link_since != Micros(0) && now.minus(node.link_since) < pause;
    let is_silent = node.silence(now) > state.settings.node_timeout;

    let address = node.address;
    if !is_too_early
        && !node.has(NodeFlags::NO_ADDRESS)
        && let Some(ip) = present_ip(&mut *state.host, &address)
    {
        node.address.ip = Some(ip);
        node.link_since = now;
        node.link = Some(
            state
                .links
                .connect(key, SocketAddr::new(ip, address.bus_port)),
        );
        if address.ip != Some(ip) {
            state.note_change();
        }
    }

    if is_silent {
        availability::suspect(state, key);
    }
}

/// The IP address to connect to. `None` if it is unknown, or while the name of the node is being resolved.
fn present_ip(host: &mut dyn ClusterHost, address: &NodeAddress) -> Option<IpAddr> {
    let Some(name) = &address.name else {
        return address.ip;
    };
    match host.resolve(name.as_str(), address.bus_port) {
        Lookup::Known(Endpoint::Ip(resolved)) => Some(resolved.ip()),
        Lookup::Pending => None,
        // A failure of the name server must not split the cluster.
        Lookup::Known(Endpoint::Unix(_)) | Lookup::Unknown(_) => address.ip,
    }
}

/// Sends a PING to a random node, preferably to one that has not answered for long.
fn ping_random_node(state: &mut NodeState) {
    let mut oldest: Option<(Option<Micros>, LinkId)> = None;
    for _ in 0..RANDOM_CANDIDATES {
        // A pick that is still in a handshake does not count.
        let first = state.random_key();
        if let Some((_, node)) = state.table.others_from(first).next()
            && node.is_member()
            && node.ping_sent_at.is_none()
            && let Some(link) = node.link.filter(|link| state.links.is_open(*link))
            && oldest.is_none_or(|(oldest, _)| node.pong_received_at < oldest)
        {
            oldest = Some((node.pong_received_at, link));
        }
    }
    if let Some((_, link)) = oldest {
        state.send_heartbeat(link, Heartbeat::Ping);
    }
}

/// Closes accepted connections that have been silent for too long.
fn close_silent_links(state: &mut NodeState) {
    let timeout = state.settings.node_timeout.max(HANDSHAKE_MIN);
    let limit = Micros(timeout.0.saturating_mul(4));
    let before = state.time().minus(limit);
    for link in state.links.silent_since(before) {
        state.close_link(link);
    }
}

impl Node {
    /// Whether the timer must check this node: it has no connection, is in a handshake, owes a PONG, or is due for a
    /// PING.
    fn needs_care(&self, now: Micros, pause: Micros) -> bool {
        let is_quiet = self.link.is_some() && self.ping_sent_at.is_none() && self.is_member();
        !is_quiet || self.needs_ping(now, pause)
    }

    /// Whether a PING is due: none is unanswered, and the node's last PONG is older than `pause`.
    fn needs_ping(&self, now: Micros, pause: Micros) -> bool {
        let answered_at = self.pong_received_at.unwrap_or(self.link_since);
        self.ping_sent_at.is_none() && now.minus(answered_at) > pause
    }

    /// How long a PING to the node has been unanswered, with no other message from the node.
    fn silence(&self, now: Micros) -> Micros {
        let heard_at = self.heard_at;
        let since = self.ping_sent_at.map(|sent| sent.max(heard_at));
        since.map_or(Micros(0), |since| now.minus(since))
    }
}
