//! A primary and its replicas: keeps contact with these servers, learns from their INFO, notices which of them are
//! down, and sends them the commands of a failover.

mod empty_servers;
mod selection;
mod unsupported_mode;

pub(crate) use selection::{Occasion, Selection};
pub(crate) use unsupported_mode::UNSUPPORTED_MODE;

use crate::address::Address;
use crate::config::{Dispensable, PrimaryConfig, Settings};
use crate::connections::PendingRequest;
use crate::hello::Announcement;
use crate::ids::{NodeId, PrimaryId, ReplicaId, ServerId};
use crate::node::{Node, Periods, note_sdown};
use crate::peers::Peer;
use crate::server_info::Role;
use crate::state::SentinelState;
use dovetail_base::Micros;
use dovetail_resp::Value;
use dovetail_seam::log_event::{self, LogEvent};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The state of a replica.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) node: Node,
    /// Whether this sentinel has seen the replica in sync with the primary, and with no other server since.
    has_been_in_sync: bool,
    /// Set when this sentinel has replaced the server as the primary; see [`Group::close_late_clients`].
    demotion: Option<Demotion>,
}

/// When a working primary was replaced, and which process it was.
#[derive(Debug)]
struct Demotion {
    at: Micros,
    run_id: String,
}

/// A primary and its replicas.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: PrimaryId,
    pub(crate) name: String,
    /// Each node of the group shares these settings.
    settings: Rc<Settings>,
    pub(crate) primary: Node,
    pub(crate) replicas: BTreeMap<ReplicaId, Replica>,
    /// The epoch of the failover that gave the primary its address. If sentinels disagree on the address, the newer
    /// epoch wins.
    pub(crate) config_epoch: u64,
    /// When a restart of the primary was noticed; cleared by its next PONG. Used for
    /// `master-reboot-down-after-period`.
    pub(crate) rebooted_at: Option<Micros>,
    has_unsupported_mode: bool,
}

impl Group {
    /// A group without replicas, as the configuration file or SENTINEL MONITOR describes it.
    pub(crate) fn new(id: PrimaryId, config: &PrimaryConfig, now: Micros) -> Self {
        let node_id = NodeId::Server(id, ServerId::Primary);
        let settings = Rc::new(config.settings.clone());
        Self {
            id,
            name: config.name.clone(),
            primary: Node::new(node_id, config.address.clone(), Some(settings.clone()), now),
            settings,
            replicas: BTreeMap::new(),
            config_epoch: config.config_epoch,
            rebooted_at: None,
            has_unsupported_mode: false,
        }
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(crate) fn set_settings(&mut self, settings: Settings) {
        self.settings = Rc::new(settings);
        for server in self.servers() {
            self.node_mut(server).settings = Some(self.settings.clone());
        }
    }

    /// The primary, then the replicas.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        let replicas = self.replicas.values().map(|replica| &replica.node);
        std::iter::once(&self.primary).chain(replicas)
    }

    /// The ids of the primary and the replicas.
    pub(crate) fn servers(&self) -> Vec<ServerId> {
        let replicas = self.replicas.keys().copied().map(ServerId::Replica);
        std::iter::once(ServerId::Primary).chain(replicas).collect()
    }

    /// The state of a server.
    ///
    /// # Panics
    /// When `server` is an id from before the last [`Self::restart_at`]. Only connections and failovers store ids of
    /// replicas, and both end when the group restarts.
    pub(crate) fn node(&self, server: ServerId) -> &Node {
        match server {
            ServerId::Primary => &self.primary,
            ServerId::Replica(id) => &self.replicas[&id].node,
        }
    }

    pub(crate) fn node_mut(&mut self, server: ServerId) -> &mut Node {
        match server {
            ServerId::Primary => &mut self.primary,
            ServerId::Replica(id) => {
                let replica = self.replicas.get_mut(&id);
                &mut replica.expect("replicas only go with `restart_at`").node
            }
        }
    }

    /// Whether a replica follows the primary.
    pub(crate) fn is_with_primary(&self, replica: &Replica, state: &SentinelState) -> bool {
        replica.node.server_info.role == Some(Role::Replica)
            && replica.node.follows(&self.primary.address, state)
    }

    fn new_node(&self, server: ServerId, address: Address, now: Micros) -> Node {
        let id = NodeId::Server(self.id, server);
        Node::new(id, address, Some(self.settings.clone()), now)
    }

    /// Adds a replica that this sentinel does not know yet.
    pub(crate) fn add_replica(&mut self, id: ReplicaId, address: Address, now: Micros) {
        let replica = Replica {
            node: self.new_node(ServerId::Replica(id), address, now),
            has_been_in_sync: false,
            demotion: None,
        };
        self.replicas.insert(id, replica);
    }

    /// Adds a replica, announces it, and connects to it.
    fn discover_replica(&mut self, address: Address, state: &mut SentinelState) -> ServerId {
        let id = ReplicaId(state.next_id());
        self.add_replica(id, address, state.time());
        self.emit(log_event::PLUS_SLAVE, ServerId::Replica(id), state);
        state.file.note_change();
        self.maintain(ServerId::Replica(id), false, state);
        ServerId::Replica(id)
    }

    /// Closes the connections to all servers.
    pub(crate) fn disconnect_all(&self, state: &mut SentinelState) {
        for node in self.nodes() {
            node.disconnect(state);
        }
    }

    /// Forgets all servers, and watches the primary at `address`.
    pub(crate) fn restart_at(&mut self, address: Address, state: &mut SentinelState) {
        self.disconnect_all(state);
        self.primary = self.new_node(ServerId::Primary, address, state.time());
        self.replicas.clear();
        self.rebooted_at = None;
        self.has_unsupported_mode = false;
        state.file.note_change();
    }

    /// Makes `to` the address of the primary. The old primary and all replicas become replicas of the new
    /// one, until their INFO says otherwise.
    pub(crate) fn switch_to(&mut self, to: &Address, state: &mut SentinelState) {
        let old = &self.primary.address;
        let from = state.announced(old);
        let new = state.announced(to);
        let text = format!("{} {from} {new}", self.name);
        self.emit_text(log_event::PLUS_SWITCH_MASTER, text, state);

        // The new primary serves without the servers that are down now.
        let others: Vec<_> = self
            .replicas
            .values()
            .map(|replica| &replica.node)
            .chain([&self.primary])
            .filter(|node| !state.is_same(&node.address, to))
            .map(|node| {
                let left_behind = (!node.is_up()).then_some(Dispensable::LeftBehind);
                (node.address.clone(), node.dispensable.or(left_behind))
            })
            .collect();

        self.restart_at(to.clone(), state);
        self.maintain(ServerId::Primary, false, state);
        for (address, dispensable) in others {
            let replica = self.discover_replica(address, state);
            self.node_mut(replica).dispensable = dispensable;
        }
    }
}

/// Events.
impl Group {
    /// Emits an event about a server.
    pub(crate) fn emit(&self, event: LogEvent, server: ServerId, state: &mut SentinelState) {
        self.emit_with(event, server, "", state);
    }

    /// Emits an event about a server, in the form that clients parse: `master NAME IP PORT`, or `slave IP:PORT IP
    /// PORT @ NAME IP PORT`. `more` is appended; it must be empty or begin with a space.
    pub(crate) fn emit_with(
        &self,
        event: LogEvent,
        server: ServerId,
        more: &str,
        state: &mut SentinelState,
    ) {
        let primary = self.name_and_address(state);
        let text = match server {
            ServerId::Primary => format!("master {primary}{more}"),
            ServerId::Replica(_) => {
                let address = &self.node(server).address;
                let name = state.host_and_port(address);
                let address = state.announced(address);
                format!("slave {name} {address} @ {primary}{more}")
            }
        };
        self.emit_text(event, text, state);
    }

    /// Emits an event about another sentinel that watches this group.
    pub(crate) fn emit_about_peer(&self, event: LogEvent, peer: &Peer, state: &mut SentinelState) {
        let address = &peer.node.address;
        let primary = self.name_and_address(state);
        let run_id = &peer.run_id;
        let address = state.announced(address);
        let text = format!("sentinel {run_id} {address} @ {primary}");
        self.emit_text(event, text, state);
    }

    pub(crate) fn emit_text(&self, event: LogEvent, text: String, state: &mut SentinelState) {
        state.announce_for(&self.name, &self.settings, event, text);
    }

    fn name_and_address(&self, state: &SentinelState) -> String {
        format!("{} {}", self.name, state.announced(&self.primary.address))
    }

    /// Queues the client-reconfig-script with the old and the new address. `part` is `leader` or `observer`.
    pub(crate) fn queue_reconfig_script(
        &self,
        part: &str,
        to: &Address,
        state: &mut SentinelState,
    ) {
        let Some(path) = &self.settings.reconfig_script else {
            return;
        };
        let mut arguments = vec![self.name.clone(), part.to_owned(), "start".to_owned()];
        for address in [&self.primary.address, to] {
            let Address { host, port } = state.announced(address);
            arguments.extend([host, port.to_string()]);
        }
        let now = state.time();
        state.scripts.queue(path, arguments, now);
    }
}

/// Commands to the servers.
impl Group {
    /// The timing for monitoring a server. It is asked for INFO every second while `is_urgent`, and so is a replica that
    /// is disconnected from its primary.
    pub(crate) fn periods(
        &self,
        server: ServerId,
        is_urgent: bool,
        state: &SentinelState,
    ) -> Periods {
        let usual = state.timers.info_period;
        let is_cut_off = self.node(server).server_info.primary_link_down_secs;
        let info = if is_urgent || (server != ServerId::Primary && is_cut_off.is_some()) {
            usual.min(Micros::from_secs(1))
        } else {
            usual
        };
        Periods {
            down_after: self.settings.down_after,
            info: Some(info),
        }
    }

    /// Reconnects to a server if needed, and sends PING and INFO when due. `is_urgent`: the primary is down, or a
    /// failover runs.
    pub(crate) fn maintain(
        &mut self,
        server: ServerId,
        is_urgent: bool,
        state: &mut SentinelState,
    ) {
        let periods = self.periods(server, is_urgent, state);
        self.primary.has_given_name = self.config_epoch == 0;
        for event in self.node_mut(server).keep_contact(periods, state) {
            self.emit(event, server, state);
        }
    }

    /// Builds the part of a hello message that describes this group, with the address of `primary` as its primary.
    pub(crate) fn announcement(
        &self,
        primary: ServerId,
        state: &SentinelState,
    ) -> Announcement<'_> {
        Announcement {
            name: &self.name,
            address: state.announced(&self.node(primary).address),
            config_epoch: self.config_epoch,
        }
    }

    /// Publishes a hello on a server if it is due. The hello names `primary` as the primary.
    pub(crate) fn send_hello(
        &mut self,
        to: ServerId,
        primary: ServerId,
        state: &mut SentinelState,
    ) {
        let node = self.node(to);
        let period = state.timers.publish_period;
        if node.hello_sent_at.is_none_or(|at| state.since(at) > period) {
            let about = self.announcement(primary, state);
            if node.publish_hello(&about, state) {
                self.node_mut(to).hello_sent_at = Some(state.time());
            }
        }
    }

    /// Publishes a hello on all servers without waiting for the next period.
    pub(crate) fn send_hellos_now(&mut self, primary: ServerId, state: &mut SentinelState) {
        for server in self.servers() {
            self.node_mut(server).hello_sent_at = None;
            self.send_hello(server, primary, state);
        }
    }

    pub(crate) fn request_all_infos(&mut self, state: &mut SentinelState) {
        for server in self.servers() {
            self.node_mut(server).send_info(state);
        }
    }

    /// Makes a server a replica of `target`, or a primary if `target` is `None`. The server also rewrites its
    /// configuration file and closes its clients, so that they ask a sentinel for the new primary. Returns
    /// whether the commands were sent; the INFO that follows them shows the result.
    pub(crate) fn send_replicaof(
        &mut self,
        server: ServerId,
        target: Option<ServerId>,
        state: &mut SentinelState,
    ) -> bool {
        let (host, port) = match target {
            Some(target) => {
                let Address { host, port } = state.announced(&self.node(target).address);
                (host, port.to_string())
            }
            None => ("NO".to_owned(), "ONE".to_owned()),
        };

        let mut send = |request, argv: &[&str]| self.node(server).send(request, argv, state);
        let ignored = PendingRequest::ReplyIgnored;
        let is_sent = send(ignored, &["MULTI"])
            && send(ignored, &["SLAVEOF", &host, &port])
            && send(ignored, &["CONFIG", "REWRITE"])
            && send(ignored, &["CLIENT", "KILL", "TYPE", "normal"])
            && send(ignored, &["CLIENT", "KILL", "TYPE", "pubsub"])
            && send(PendingRequest::RoleChange, &["EXEC"]);
        self.node_mut(server).send_info(state);
        is_sent
    }

    /// Notes that this sentinel has just announced a successor for the working server at `address`.
    pub(crate) fn note_demotion(&mut self, address: &Address, run_id: &str, state: &SentinelState) {
        for replica in self.replicas.values_mut() {
            if replica.node.address == *address {
                replica.demotion = Some(Demotion {
                    at: state.time(),
                    run_id: run_id.to_owned(),
                });
            }
        }
    }

    /// Closes the clients of a former primary again, once all sentinels have had the time to publish `+switch-master`.
    ///
    /// The demotion has closed them before that message. A connection pool then reconnects to the old address at once, and
    /// keeps those connections although they only get READONLY.
    pub(crate) fn close_late_clients(&mut self, state: &mut SentinelState) {
        for Replica { node, demotion, .. } in self.replicas.values_mut() {
            let Some(Demotion { at, run_id }) = demotion else {
                continue;
            };
            // A restart has closed those connections already.
            if !node.is_process(run_id) || state.since(*at) <= state.timers.publish_period {
                continue;
            }

            let argv = ["CLIENT", "KILL", "TYPE", "normal"];
            if node.send(PendingRequest::ReplyIgnored, &argv, state) {
                *demotion = None;
                let name = state.host_and_port(&node.address);
                let line = format!(
                    "Closing the clients of the former primary {name} again, so that they find the new one"
                );
                state.host.log(log_event::LATE_CLIENTS_CLOSED, &line);
            }
        }
    }
}

/// Handles the replies of the servers, and detects servers that do not reply.
impl Group {
    /// Handles a server's reply to PING.
    pub(crate) fn apply_pong(
        &mut self,
        server: ServerId,
        value: &Value,
        state: &mut SentinelState,
    ) {
        if self.node_mut(server).on_pong(value, state) && server == ServerId::Primary {
            self.rebooted_at = None;
        }
    }

    /// Applies a server's reply to INFO: notes restarts, changed roles and new replicas. Returns `false` if the
    /// reply is an error.
    pub(crate) fn apply_info(
        &mut self,
        server: ServerId,
        value: Value,
        state: &mut SentinelState,
    ) -> bool {
        let node = self.node_mut(server);
        let Some(changes) = node.store_info(value, state.time()) else {
            return false;
        };
        let role = node.role;
        let is_primary = server == ServerId::Primary;

        if changes.has_rebooted {
            self.emit(log_event::PLUS_REBOOT, server, state);
            if is_primary && self.settings.reboot_down_after > Micros(0) {
                self.rebooted_at = Some(state.time());
            }
        }
        if changes.has_new_role {
            // `+role-change` if the new role is the expected one, and `-role-change` otherwise.
            let event = if (role == Role::Primary) == is_primary {
                log_event::PLUS_ROLE_CHANGE
            } else {
                log_event::MINUS_ROLE_CHANGE
            };
            let more = format!(" new reported role is {}", role.as_str());
            self.emit_with(event, server, &more, state);
        }

        match server {
            ServerId::Primary if role == Role::Primary => self.add_reported_replicas(state),
            ServerId::Primary => {}
            ServerId::Replica(id) => self.note_sync(id, state),
        }
        self.note_dispensable(server, state);
        self.check_mode(state);
        true
    }

    /// Starts watching the replicas that the primary lists in its INFO.
    fn add_reported_replicas(&mut self, state: &mut SentinelState) {
        for address in self.primary.server_info.replicas.clone() {
            let is_known = self
                .nodes()
                .any(|node| state.is_same(&node.address, &address));
            if !is_known && state.may_watch(&address) {
                self.discover_replica(address, state);
            }
        }
    }

    fn note_sync(&mut self, id: ReplicaId, state: &SentinelState) {
        if let Some(replica) = self.replicas.get_mut(&id)
            && replica.node.server_info.is_primary_link_up
        {
            replica.has_been_in_sync = replica.node.follows(&self.primary.address, state);
        }
    }

    /// Updates which servers this sentinel sees as down (`+sdown`).
    pub(crate) fn check_servers_down(&mut self, state: &mut SentinelState) {
        let settings = &self.settings;
        let primary = &self.primary;
        let down_after = settings.down_after;
        let infos = state.timers.info_period.times(2);
        let is_demoted = primary.role == Role::Replica
            && state.since(primary.role_since) > down_after.plus(infos);
        let is_late = |at| state.since(at) > settings.reboot_down_after;
        let is_primary_unfit = is_demoted || self.rebooted_at.is_some_and(is_late);
        for server in self.servers() {
            let node = self.node_mut(server);
            let is_down = node.unanswered_for(state) > down_after
                || (server == ServerId::Primary && is_primary_unfit);
            if let Some(event) = note_sdown(&mut node.sdown_since, is_down, state.time()) {
                node.is_script_kill_sent = false;
                self.emit(event, server, state);
                // The reply shows whether the primary serves without this replica.
                if is_down && server != ServerId::Primary {
                    self.primary.send_info(state);
                }
            }
        }
    }
}
