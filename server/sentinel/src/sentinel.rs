//! The state of a sentinel, and the `Machine` through which the event loop drives it.
//!
//! Shape: event handlers update the state and mark primaries in `to_review`. A timer sends what is due
//! to every node. `end_turn` reviews the marked primaries and saves the file; only then do commands and
//! replies leave.

use crate::address::{Address, HostCache};
use crate::clients::Clients;
use crate::config::{Config, ID_DIGITS, Options, PrimaryConfig, State, edit};
use crate::connections::NodeConnections;
use crate::host::SentinelHost;
use crate::node::{Node, NodeId, PeerId};
use crate::primary::{PeerView, Primary, PrimaryId, Replica, ReplicaId};
use crate::scripts::Scripts;
use crate::server_info::Role;
use crate::tilt::Tilt;
use crate::timers::Timers;
use dovetail_acl::Acl;
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, Micros, Now};
use dovetail_config::{Security, rewrite_users};
use dovetail_resp::ReplyBuf;
use dovetail_seam::host::{HostError, Lookup, ProcessInfo, StopSignal};
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::machine::{ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Event, SystemError, WaitOptions};
use std::collections::{BTreeMap, BTreeSet};

/// The timer ticks 10 to 19 times a second. The rate is random, so that sentinels that were started
/// together do not all act at the same moment.
const TICKS_PER_SECOND_MIN: u64 = 10;
/// How long the turns wait with the next attempt after the configuration file could not be written.
const SAVE_RETRY_PAUSE: Micros = Micros::from_secs(1);

/// Everything that a new sentinel needs.
#[derive(Debug)]
pub struct Parts {
    /// The process that runs the sentinel.
    pub host: Box<dyn SentinelHost>,
    /// The `sentinel` lines of the configuration file.
    pub config: Config,
    /// Seed of all random numbers.
    pub seed: u64,
    /// The port it listens on, and announces to other sentinels.
    pub port: u16,
    /// Whether the sentinel connects to servers and other sentinels with TLS.
    pub tls: bool,
    /// The users of this sentinel. Their rules name the commands of [`crate::catalog`].
    pub acl: Acl,
    /// The directives about users and passwords.
    pub security: Security,
    /// The largest number of connected clients.
    pub clients_max: usize,
    /// Whether clients of other machines are refused while there is no password.
    pub protected_mode: bool,
    /// Facts about the process that never change while it runs.
    pub identity: ProcessInfo,
    /// The Redis version that INFO and HELLO report.
    pub version: &'static str,
}

/// Another sentinel.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) run_id: String,
    pub(crate) node: Node,
}

/// Crashes that a client has requested with SENTINEL SIMULATE-FAILURE.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SimulatedFailures {
    pub(crate) crash_after_election: bool,
    pub(crate) crash_after_promotion: bool,
}

/// A running sentinel.
#[derive(Debug)]
pub struct Sentinel {
    pub(crate) host: Box<dyn SentinelHost>,
    pub(crate) rng: Rng,
    pub(crate) now: Now,
    pub(crate) started_at: Micros,
    pub(crate) id: String,
    pub(crate) epoch: u64,
    pub(crate) options: Options,
    pub(crate) port: u16,
    pub(crate) identity: ProcessInfo,
    pub(crate) version: &'static str,
    pub(crate) timers: Timers,
    pub(crate) primaries: BTreeMap<PrimaryId, Primary>,
    pub(crate) peers: BTreeMap<PeerId, Peer>,
    pub(crate) host_cache: HostCache,
    pub(crate) connections: NodeConnections,
    pub(crate) acl: Acl,
    pub(crate) security: Security,
    /// Whether a client has changed the users that the configuration file defines.
    pub(crate) has_new_users: bool,
    pub(crate) clients: Clients,
    pub(crate) scripts: Scripts,
    pub(crate) tilt: Tilt,
    pub(crate) simulated: SimulatedFailures,
    /// Primaries with news since the last turn: `end_turn` checks whether they are down.
    pub(crate) to_review: BTreeSet<PrimaryId>,
    /// The state has changed since the configuration file was written.
    pub(crate) is_unsaved: bool,
    /// Why the file could not be written the last time.
    save_error: Option<HostError>,
    /// After an error, not before this time a turn tries again.
    next_save_at: Micros,
    pub(crate) is_finished: bool,
    last_id: u64,
    next_tick_at: Micros,
}

impl Sentinel {
    /// Creates a sentinel from its configuration and writes its id to the file. If the file cannot be written, the
    /// sentinel watches and reports, but does not vote: a restart would forget the vote.
    #[must_use]
    pub fn new(parts: Parts, now: Now) -> Self {
        let mut rng = Rng::new(parts.seed);
        let id = parts.config.id.unwrap_or_else(|| new_id(&mut rng));
        let mut sentinel = Self {
            host: parts.host,
            rng,
            now,
            started_at: now.monotonic,
            id,
            epoch: parts.config.epoch,
            options: parts.config.options,
            port: parts.port,
            identity: parts.identity,
            version: parts.version,
            timers: Timers::default(),
            primaries: BTreeMap::new(),
            peers: BTreeMap::new(),
            host_cache: HostCache::default(),
            connections: NodeConnections::new(parts.tls),
            acl: parts.acl,
            security: parts.security,
            has_new_users: false,
            clients: Clients::new(parts.clients_max, parts.protected_mode),
            scripts: Scripts::default(),
            tilt: Tilt::default(),
            simulated: SimulatedFailures::default(),
            to_review: BTreeSet::new(),
            is_unsaved: false,
            save_error: None,
            next_save_at: now.monotonic,
            is_finished: false,
            last_id: 0,
            next_tick_at: now.monotonic,
        };
        for watched in &parts.config.watched {
            sentinel.watch(watched);
        }
        sentinel.save();
        sentinel
    }

    /// A new id, unique in this process.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// The monotonic time of this turn.
    pub(crate) fn time(&self) -> Micros {
        self.now.monotonic
    }

    /// A random span below `bound`.
    pub(crate) fn random_below(&mut self, bound: Micros) -> Micros {
        Micros(self.rng.below(bound.0))
    }

    /// Starts watching a primary.
    pub(crate) fn watch(&mut self, watched: &PrimaryConfig) -> PrimaryId {
        let now = self.time();
        let id = PrimaryId(self.next_id());
        self.primaries.insert(id, Primary::new(watched, now));
        for address in &watched.replicas {
            self.add_replica(id, address.clone());
        }
        for (run_id, address) in &watched.peers {
            if *run_id != self.id {
                let peer = self.find_or_add_peer(run_id, address);
                self.add_peer_view(id, peer);
            }
        }
        id
    }

    /// Stops watching a primary: closes its connections and forgets its state.
    pub(crate) fn unwatch(&mut self, id: PrimaryId) {
        if let Some(mut primary) = self.primaries.remove(&id) {
            self.disconnect(&mut primary.node);
            for replica in primary.replicas.values_mut() {
                self.disconnect(&mut replica.node);
            }
            self.remove_idle_peers();
        }
        self.is_unsaved = true;
    }

    /// The primary called `name`.
    pub(crate) fn find(&self, name: &[u8]) -> Option<PrimaryId> {
        let mut all = self.primaries.iter();
        let found = all.find(|(_, primary)| primary.name.as_bytes() == name);
        found.map(|(id, _)| *id)
    }

    /// Adds a replica that this sentinel does not know yet.
    pub(crate) fn add_replica(&mut self, id: PrimaryId, address: Address) -> Option<ReplicaId> {
        let now = self.time();
        let replica = ReplicaId(self.next_id());
        let node = Node::new(address, Role::Replica, now);
        let primary = self.primaries.get_mut(&id)?;
        primary.replicas.insert(replica, Replica::new(node));
        Some(replica)
    }

    /// The sentinel with this run id; it is added if it is new.
    pub(crate) fn find_or_add_peer(&mut self, run_id: &str, address: &Address) -> PeerId {
        let mut known = self.peers.iter();
        if let Some((id, _)) = known.find(|(_, peer)| peer.run_id == run_id) {
            return *id;
        }
        let (id, now) = (PeerId(self.next_id()), self.time());
        let peer = Peer {
            run_id: run_id.to_owned(),
            node: Node::new(address.clone(), Role::Primary, now),
        };
        self.peers.insert(id, peer);
        id
    }

    /// Records that another sentinel watches this primary, too.
    pub(crate) fn add_peer_view(&mut self, id: PrimaryId, peer: PeerId) {
        let now = self.time();
        if let Some(primary) = self.primaries.get_mut(&id) {
            let view = PeerView {
                hello_received_at: now,
                ..PeerView::default()
            };
            primary.peer_views.entry(peer).or_insert(view);
        }
    }

    /// Forgets sentinels with which this one shares no primary any more.
    pub(crate) fn remove_idle_peers(&mut self) {
        let peer_views = self.primaries.values().flat_map(|it| it.peer_views.keys());
        let busy: BTreeSet<PeerId> = peer_views.copied().collect();
        let idle = self.peers.extract_if(.., |id, _| !busy.contains(id));
        for (_, mut peer) in idle.collect::<Vec<_>>() {
            self.disconnect(&mut peer.node);
        }
    }

    /// Closes both connections to a node.
    pub(crate) fn disconnect(&mut self, node: &mut Node) {
        self.connections
            .close_after_sending(node.command_connection.take());
        self.connections
            .close_after_sending(node.pubsub_connection.take());
    }

    /// The state of a node, if it is still watched.
    pub(crate) fn node(&mut self, node_id: NodeId) -> Option<&mut Node> {
        match node_id {
            NodeId::Primary(id) => Some(&mut self.primaries.get_mut(&id)?.node),
            NodeId::Replica(id, replica) => {
                let primary = self.primaries.get_mut(&id)?;
                Some(&mut primary.replicas.get_mut(&replica)?.node)
            }
            NodeId::Peer(id) => Some(&mut self.peers.get_mut(&id)?.node),
        }
    }

    /// The ids of a primary and its replicas.
    pub(crate) fn nodes_of(&self, id: PrimaryId) -> Vec<NodeId> {
        let primary = self.primaries.get(&id);
        let replicas = primary.into_iter().flat_map(|it| it.replicas.keys());
        let replicas = replicas.map(|replica| NodeId::Replica(id, *replica));
        std::iter::once(NodeId::Primary(id))
            .chain(replicas)
            .collect()
    }

    /// Resolves the host of an address without blocking.
    pub(crate) fn look_up(&mut self, address: &Address) -> Lookup {
        let found = self.host.look_up(&address.host, address.port);
        match &found {
            Lookup::Known(endpoint) => {
                if let dovetail_seam::poller::Endpoint::Ip(at) = endpoint {
                    self.host_cache.remember(&address.host, Some(at.ip()));
                }
            }
            Lookup::Pending => {}
            Lookup::Unknown(why) => {
                self.host_cache.remember(&address.host, None);
                let line = format!("Failed to resolve hostname '{}': {why}", address.host);
                self.host.log(log_event::LOOKUP_FAILED, &line);
            }
        }
        found
    }

    /// A host as replies and hellos name it: the IP address, or the hostname if `announce-hostnames` is
    /// on or the address is unknown.
    pub(crate) fn announced_host(&self, address: &Address) -> String {
        match self.host_cache.ip(&address.host) {
            Some(ip) if !self.options.announce_hostnames => ip.to_string(),
            _ => address.host.clone(),
        }
    }

    /// The state that the configuration file must contain.
    pub(crate) fn state(&self) -> State {
        let primaries = self.primaries.values();
        State {
            options: self.options.clone(),
            id: Some(self.id.clone()),
            epoch: self.epoch,
            watched: primaries.map(|primary| self.config_of(primary)).collect(),
        }
    }

    /// The lines of one primary. After a promotion they already name the new address, so that a restart
    /// in the middle of the failover does not return to the old one.
    fn config_of(&self, primary: &Primary) -> PrimaryConfig {
        let address = primary.current_address();
        let others = primary
            .replicas
            .values()
            .map(|replica| &replica.node.address);
        let others = std::iter::once(&primary.node.address).chain(others);
        let peer_views = primary
            .peer_views
            .keys()
            .filter_map(|id| self.peers.get(id));
        let name = |peer: &Peer| (peer.run_id.clone(), peer.node.address.clone());
        PrimaryConfig {
            config_epoch: primary.config_epoch,
            leader_epoch: primary.leader_epoch,
            replicas: others.filter(|it| *it != address).cloned().collect(),
            peers: peer_views.map(name).collect(),
            ..PrimaryConfig::new(
                primary.name.clone(),
                address.clone(),
                primary.settings.clone(),
            )
        }
    }

    /// Writes the configuration file and syncs it to disk.
    fn write_file(&mut self) -> Result<(), HostError> {
        let state = self.state();
        let users = self.has_new_users;
        let users = users.then(|| self.acl.config_lines(&self.security));
        self.host.save(&mut |old| {
            let new = edit(old, &state);
            match &users {
                Some(users) => rewrite_users(&new, users),
                None => new,
            }
        })?;
        self.is_unsaved = false;
        Ok(())
    }

    /// Writes the file and logs the result; returns whether it succeeded. After a failure, later turns try again. The
    /// log has each reason once.
    pub(crate) fn save(&mut self) -> bool {
        let error = self.write_file().err();
        if let Some(why) = &error {
            self.is_unsaved = true;
            self.next_save_at = self.time().plus(SAVE_RETRY_PAUSE);
            if self.save_error != error {
                let line = format!(
                    "WARNING: Sentinel was not able to save the new configuration on disk!!!: {why}. It goes on, \
                     but does not vote in elections until its configuration file can be written"
                );
                self.host.log(log_event::CONFIG_REWRITE_FAILED, &line);
            }
        } else {
            let line = "Sentinel new configuration saved on disk";
            self.host.log(log_event::CONFIG_REWRITTEN, line);
        }
        self.save_error = error;
        !self.is_unsaved
    }

    /// Whether a turn must write the file.
    fn is_save_due(&self) -> bool {
        let may_try = self.save_error.is_none() || self.time() >= self.next_save_at;
        self.is_unsaved && !self.is_finished && may_try
    }

    /// Takes over the time of this call and checks whether a clock has jumped.
    fn set_time(&mut self, now: Now) {
        self.now = now;
        self.check_clock();
    }

    /// The periodic work, several times a second.
    fn tick(&mut self) {
        let rate = TICKS_PER_SECOND_MIN + self.rng.below(TICKS_PER_SECOND_MIN);
        self.next_tick_at = self.time().plus(Micros(1_000_000 / rate));
        self.handle_signals();
        self.update_scripts();
        for peer in self.peers.keys().copied().collect::<Vec<_>>() {
            self.maintain(NodeId::Peer(peer));
        }
        for id in self.primaries.keys().copied().collect::<Vec<_>>() {
            for node_id in self.nodes_of(id) {
                self.maintain(node_id);
            }
            self.send_hellos_to_peers(id);
            self.to_review.insert(id);
        }
    }

    fn handle_signals(&mut self) {
        let notices = self.host.notices();
        if notices
            .iter()
            .any(|it| matches!(it, StopSignal::Terminate | StopSignal::Interrupt))
        {
            self.shut_down();
        }
    }

    /// Saves the state and ends the process after this turn.
    pub(crate) fn shut_down(&mut self) {
        if self.is_finished {
            return;
        }
        self.host
            .log(log_event::STOP_REQUESTED, "User requested shutdown...");
        if self.is_unsaved {
            self.save();
        }
        let line = "Sentinel is now ready to exit, bye bye...";
        self.host.log(log_event::STOPPED, line);
        self.is_finished = true;
    }
}

/// A random id of 40 hexadecimal digits.
fn new_id(rng: &mut Rng) -> String {
    let mut id = String::with_capacity(ID_DIGITS);
    while id.len() < ID_DIGITS {
        id.push_str(&format!("{:08x}", rng.below(1 << 32)));
    }
    id
}

impl Machine for Sentinel {
    fn start(&mut self, now: Now, _poller: &'static str, _out: &mut Outbox) {
        self.now = now;
        let line = format!("Sentinel ID is {}", self.id);
        self.host
            .log(log_event::STARTING.at(LogLevel::Warning), &line);
        for id in self.primaries.keys().copied().collect::<Vec<_>>() {
            self.announce_monitored(id);
        }
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        self.set_time(now);
        match event {
            Event::Accepted {
                conn, socket_info, ..
            } => self.on_accepted(conn, *socket_info),
            Event::Connected { conn, result } => match result {
                Ok(()) => self.on_connected(conn),
                Err(_) => self.on_disconnected(conn),
            },
            Event::Received { conn, bytes } => match self.connections.outbound.ticket_of(conn) {
                Some(ticket) => self.on_reply_bytes(ticket, bytes),
                None => self.on_client_bytes(conn, bytes),
            },
            Event::EndOfInput { conn } => match self.connections.outbound.ticket_of(conn) {
                Some(ticket) => self.close_connection(ticket),
                None => self.clients.close_after_replies(conn),
            },
            Event::Closed { conn, .. } => {
                self.on_disconnected(conn);
                self.clients.remove(conn);
            }
            // For nodes, the limit of commands without a reply also limits the unsent bytes.
            Event::Stalled { conn, unsent } => self.clients.note_unsent(conn, unsent),
            Event::Drained { conn } => self.clients.note_unsent(conn, 0),
            Event::AcceptFailed { error, .. } => {
                let line = format!("Accepting client connection: {error}");
                self.host.log(log_event::ACCEPT_FAILED, &line);
            }
            Event::Filled { .. } | Event::Woken => {}
        }
        self.connections.move_actions(&mut out.actions);
        out.actions.append(&mut self.clients.actions);
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        self.connections.outbound.on_connect_started(ticket, result);
    }

    fn end_turn(&mut self, now: Now, out: &mut Outbox) {
        self.set_time(now);
        while let Some((_, failed, _)) = self.connections.outbound.next_failed() {
            self.clear_connection(&failed);
        }
        if self.time() >= self.next_tick_at {
            self.tick();
        }
        for id in std::mem::take(&mut self.to_review) {
            if !self.tilt.is_on() {
                self.review(id);
            }
        }
        if self.is_save_due() {
            self.save();
        }
        self.connections.move_actions(&mut out.actions);
        out.actions.append(&mut self.clients.actions);
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        self.connections.outbound.send_output(send);
        self.clients.flush(send);
    }

    fn wait_options(&mut self, now: Now) -> WaitOptions {
        WaitOptions {
            timeout: Some(self.next_tick_at.minus(now.monotonic)),
            min_events: 0,
            max_delay: Micros(0),
        }
    }

    fn is_finished(&self) -> bool {
        self.is_finished
    }

    fn check(&self) {
        self.check_all();
    }
}
