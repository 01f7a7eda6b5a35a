//! A node of a cluster: the `Machine` that owns the parts of the bus and calls them.
//!
//! Shape: events update the state. A timer maintains the connections and sends the messages that are due. `end_iteration`
//! evaluates the changes. Then [`saves`](crate::saves) writes `nodes.conf`. Only after that are messages sent, and
//! the server gets the new view.

mod admin;
mod admission;
mod receive;
mod report;
mod shard_election;
mod slot_migration;

pub use admin::{FailoverMode, Refused};
pub use report::{ClusterStats, LinkStats, Shard, ShardNode};
pub use shard_election::{CheckedMates, Leadership, ShardMate};

use crate::availability::Availability;
use crate::describe;
use crate::failover;
use crate::flags::NodeFlags;
use crate::host::ClusterHost;
use crate::links::{FIRST_TICKET, Links};
use crate::members::Members;
use crate::message;
use crate::node::{ME, Node};
use crate::nodes_conf::{ClusterRecord, NodeAddress, NodeRecord};
use crate::ownership::Ownership;
use crate::pings::Pings;
use crate::replica_migration::ReplicaMigration;
use crate::saves::Saves;
use crate::settings::Settings;
use crate::state::{NodeState, ReplicationStatus};
use crate::table::NodeTable;
use crate::traffic::Traffic;
use crate::view::ClusterView;
use dovetail_base::node_id::NodeId;
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, Micros, Now};
use dovetail_config::Config;
use dovetail_resp::ReplyBuf;
use dovetail_seam::log_event;
use dovetail_seam::machine::{ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Event, SystemError};
use std::rc::Rc;

/// The arguments for creating the cluster bus of this node.
#[derive(Debug)]
pub struct BusOptions {
    /// Access to the server's log and to the file `nodes.conf`.
    pub host: Box<dyn ClusterHost>,
    /// The contents of `nodes.conf`; without nodes if there is no such file.
    pub record: ClusterRecord,
    /// The values of the `cluster-*` directives.
    pub settings: Settings,
    /// The ports of this node. Its IP address may be unknown.
    pub address: NodeAddress,
    /// The seed of all random numbers. Two new nodes with the same seed would get the same node ID.
    pub seed: u64,
    /// Whether the connections between nodes use TLS.
    pub tls: bool,
}

/// A Pub/Sub message from another node, for the subscribers of this server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishedText {
    /// The channel.
    pub channel: Vec<u8>,
    /// The payload.
    pub message: Vec<u8>,
    /// Whether the message was published with SPUBLISH.
    pub is_sharded: bool,
}

/// This server's end of the cluster bus: it talks to the other nodes, and holds this node's state of the cluster.
#[derive(Debug)]
pub struct ClusterBus {
    state: NodeState,
    members: Members,
    pings: Pings,
    availability: Availability,
    ownership: Ownership,
    replica_migration: ReplicaMigration,
    saves: Saves,
    received: Traffic,
    received_texts: Vec<PublishedText>,
    /// The earliest time at which another malformed message may be logged.
    next_bad_line_at: Micros,
}

impl ClusterBus {
    /// Creates a node from `nodes.conf`, and writes that file at once, so that a new node's ID is on disk before
    /// others learn it.
    #[must_use]
    pub fn new(parts: BusOptions, now: Now) -> Self {
        let mut rng = Rng::new(parts.seed);
        let table = build_table(&parts, &mut rng, now.monotonic);
        let record = parts.record;
        let links = Links::new(parts.tls);
        let mut bus = Self {
            state: NodeState::new(parts.host, rng, parts.settings, table, links, now),
            members: Members::default(),
            pings: Pings::new(now.monotonic),
            availability: Availability::new(now.monotonic),
            ownership: Ownership::from_record(&record),
            replica_migration: ReplicaMigration::default(),
            saves: Saves::after_vote(record.last_vote_epoch),
            received: Traffic::default(),
            received_texts: Vec::new(),
            next_bad_line_at: now.monotonic,
        };

        bus.state.current_epoch = record.current_epoch;
        bus.state.last_vote_epoch = record.last_vote_epoch;
        bus.state.has_foreign_data = record.has_foreign_data;

        bus.apply_own_settings();
        bus.saves.save(&mut bus.state, &bus.ownership);
        let view = describe::make_view(&bus.state, &bus.ownership);
        bus.saves.show_view(Rc::new(view));
        bus
    }

    /// Applies changed directives.
    pub fn set_settings(&mut self, settings: Settings) {
        if self.state.settings.announced_ip.is_some() && settings.announced_ip.is_none() {
            // This node learns its IP address again from the next node that connects.
            self.state.table.me_mut().address.ip = None;
        }
        self.state.settings = settings;
        self.apply_own_settings();
    }

    /// Applies `config` after a change: the cluster directives, and those that set the ports and TLS.
    pub fn configure(&mut self, config: &Config) {
        let address = NodeAddress::from_config(config);
        let me = self.state.table.me_mut();
        me.address = NodeAddress {
            ip: me.address.ip,
            ..address
        };
        self.state.links.uses_tls = config.tls.tls_cluster;
        self.set_settings(Settings::from_config(config));
    }

    fn apply_own_settings(&mut self) {
        let settings = &self.state.settings;
        let me = self.state.table.me_mut();
        me.address.ip = settings.announced_ip.or(me.address.ip);
        me.address.name = settings.announced_name;
        me.announced = settings.announced.clone();
        me.set(NodeFlags::NO_FAILOVER, settings.never_fails_over);
        self.state.note_change();
    }

    /// Tells the bus the server's replication state, such as its offset. Call it in each iteration in which that state
    /// changes.
    pub fn set_replication(&mut self, mut status: ReplicationStatus) {
        if self.state.has_foreign_data {
            let primary = self.state.table.me().primary;
            if primary.is_none() || primary == status.synced_with {
                self.state.has_foreign_data = false;
                self.state.note_change();
            } else {
                status.offset = 0;
            }
        }

        if self.state.replication == status {
            return;
        }
        let is_pause_new = status.has_paused_writes && !self.state.replication.has_paused_writes;
        let is_claim_final = self.state.replication.is_provisional && !status.is_provisional;
        self.state.is_changed |= status.may_lack_data != self.state.replication.may_lack_data
            || status.is_linearizable != self.state.replication.is_linearizable
            || status.leadership != self.state.replication.leadership;
        self.state.replication = status;
        self.state.table.me_mut().offset = status.offset;
        // Check a manual failover again: it may be waiting for the replication offset that was just set.
        self.state.is_changed |= self.state.failover.is_manual();
        if is_pause_new {
            failover::ping_manual_candidate(&mut self.state);
        }
        if is_claim_final {
            self.state.announce();
        }
    }

    /// The view with which the server answers commands. It changes only at the end of an iteration, and only when the
    /// state that it depends on is saved in `nodes.conf`.
    #[must_use]
    pub fn view(&self) -> Rc<ClusterView> {
        Rc::clone(self.saves.shown_view())
    }

    /// Like [`Self::view`], but borrows the view instead of cloning the `Rc`.
    #[must_use]
    #[inline]
    pub fn present_view(&self) -> &ClusterView {
        self.saves.shown_view()
    }

    /// Whether the bus, and not the engine, started the connection attempt that `ticket` identifies.
    #[must_use]
    pub fn has_issued(ticket: ConnectTicket) -> bool {
        ticket >= FIRST_TICKET
    }

    /// Whether the poller's connection `conn` belongs to the bus.
    #[must_use]
    pub fn has_connection(&self, conn: ConnId) -> bool {
        self.state.links.find(conn).is_some()
    }

    /// Notes that the iteration that began at `began` has lasted until `now`. Its PINGs leave only now, so the node timeout
    /// must not count the time in between.
    pub fn restart_silences(&mut self, began: Micros, now: Micros) {
        crate::pings::restart_silences(&mut self.state, began, now);
    }

    /// The time at which the bus needs its next iteration, if no event arrives earlier.
    #[must_use]
    pub fn next_tick(&self) -> Micros {
        // Ask for an iteration at once if a command has left a change to evaluate or save, or a message to send.
        let may_save = self.state.is_unsaved && self.saves.is_idle();
        let election_due = self.state.failover.election_due();
        if self.state.is_changed || may_save || self.state.held.has_new_messages() {
            Micros(0)
        } else {
            election_due.min(self.pings.tick_due())
        }
    }

    /// The reason why the process must exit: `nodes.conf` cannot be written. `None` while it may run.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        let why = self.saves.fatal_error()?.message();
        Some(format!(
            "This node of the cluster cannot keep its state: {why}. Make room on the disk, or let the server write \
             there. With cluster-config-save-behavior best-effort, it would go on without voting"
        ))
    }

    /// Takes the Pub/Sub messages that have arrived from other nodes since the last call.
    pub fn take_texts(&mut self) -> Vec<PublishedText> {
        std::mem::take(&mut self.received_texts)
    }

    /// Sends a Pub/Sub message to all nodes, or for SPUBLISH to the nodes of this shard.
    pub fn publish(&mut self, published: &message::Published<'_>) {
        self.state.send_published(published);
    }

    /// Whether this node owns slots and knows of at least one replica of its own.
    #[must_use]
    pub fn has_replicas(&self) -> bool {
        let me = self.state.table.me();
        me.has_slots() && self.state.table.replicas_of(me.id).next().is_some()
    }

    /// Whether this node is known to have the shard ID of its primary. Until then, a replica of a linearizable shard
    /// cannot be promoted.
    #[must_use]
    pub fn shares_shard_id(&self) -> bool {
        failover::shares_shard_id(&self.state)
    }

    /// Whether the node `id` has last named another shard than that of this node.
    #[must_use]
    pub fn is_in_other_shard(&self, id: NodeId) -> bool {
        let shard = self.state.table.member(id).and_then(|node| node.shard);
        shard.is_some_and(|shard| shard != self.my_shard())
    }

    /// Asks the replica with the most data to take over, because this primary is shutting down or has lost data.
    /// Returns whether a replica can do so.
    pub fn offer_takeover(&mut self) -> bool {
        self.is_handing_over() || failover::ask_best_replica(&mut self.state)
    }

    /// Whether a manual failover from this primary to a replica is still in progress.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        if self.state.table.me().is_primary() {
            self.state.failover.awaits_takeover(self.state.time())
        } else {
            // A replica has taken over, but the view of the server does not show it yet.
            self.present_view().me().primary.is_none()
        }
    }

    /// The present state, as `nodes.conf` stores it.
    #[must_use]
    pub fn record(&self) -> ClusterRecord {
        describe::make_record(&self.state, &self.ownership)
    }

    /// The version of `nodes.conf` that will contain all changes up to the end of this iteration.
    #[must_use]
    pub const fn next_version(&self) -> u64 {
        self.saves.upcoming_version()
    }

    /// The latest version of `nodes.conf` that is on disk. `u64::MAX` if there are no unsaved changes.
    #[must_use]
    pub const fn saved_version(&self) -> u64 {
        self.saves.version_on_disk(&self.state)
    }

    /// Whether no reply or message has to wait for a save: `nodes.conf` is up to date, or saving has failed and this
    /// node goes on without it.
    #[must_use]
    pub const fn is_settled(&self) -> bool {
        self.saves.has_everything(&self.state)
    }

    /// Waits until `nodes.conf` is up to date, because the process ends after this iteration. Then the last replies can
    /// be sent, and another server can start with the file.
    pub fn finish(&mut self, now: Now) {
        self.state.now = now;
        self.saves.save_last(&mut self.state, &self.ownership);
    }

    /// Does the periodic work, ten times a second: PINGs, replica migration and failovers.
    fn tick(&mut self) {
        let is_slow_tick = self
            .pings
            .maintain_links(&mut self.state, &mut self.members);
        if is_slow_tick {
            self.members.expire_notes(&self.state);
            if let Some(orphan) = self.replica_migration.choose_orphan(&self.state) {
                self.ownership.follow(&mut self.state, orphan);
            }
        }
        failover::ping_manual_candidate(&mut self.state);
        if !self.state.is_ok {
            // Check whether this node can serve clients again: its pause may be over. A serving node needs no
            // periodic check, because every change triggers a check.
            self.availability.judge(&mut self.state);
        }
        self.maintain_failover();
    }

    /// Begins, continues or ends an attempt to replace the primary.
    fn maintain_failover(&mut self) {
        failover::advance_manual(&mut self.state);
        self.ownership.evidence.note_shard(&mut self.state);
        self.ownership.follow_chain(&mut self.state);
        self.ownership.follow_newest(&mut self.state);
        self.ownership.drop_disowned_of_mates(&mut self.state);
        failover::advance_election(&mut self.state);
    }
}

/// Builds the table of nodes from `nodes.conf`, including this node.
fn build_table(parts: &BusOptions, rng: &mut Rng, now: Micros) -> NodeTable {
    let own = |record: &&NodeRecord| record.flags.intersects(NodeFlags::MYSELF);
    let own = parts.record.nodes.iter().find(own);
    let id = own.map_or_else(|| NodeId::random(rng), |own| own.id);

    // Ignore the address in the file: the machine may have a new one. This node learns it from the other nodes.
    let mut me = Node::new(id, parts.address, NodeFlags::PRIMARY, now);
    me.shard = own.and_then(|own| own.shard);
    me.shard = me.shard.or_else(|| Some(NodeId::random(rng)));
    if let Some(own) = own {
        me.set_role(own.primary);
        me.config_epoch = own.config_epoch;
    }

    let mut table = NodeTable::new(me);
    for record in &parts.record.nodes {
        let key = if record.flags.intersects(NodeFlags::MYSELF) {
            ME
        } else {
            table.insert(restore_node(record, now))
        };
        if record.primary.is_none() {
            for slot in record.slots.iter() {
                table.set_owner(slot, Some(key));
            }
        }
    }
    table
}

/// Creates another node from its line in `nodes.conf`, without its slots.
fn restore_node(record: &NodeRecord, now: Micros) -> Node {
    let lasting_flags = NodeFlags::FAILED | NodeFlags::NO_ADDRESS | NodeFlags::NO_FAILOVER;
    let flags = record.flags.intersection(lasting_flags);
    let mut node = Node::new(record.id, record.address, flags, now);
    node.set_role(record.primary);
    // Allow replica migration to every primary: its former replicas may have gone while this node
    // was down.
    node.set(NodeFlags::TAKES_REPLICAS, record.primary.is_none());
    node.config_epoch = record.config_epoch;
    node.shard = record.shard;
    node.announced.hostname.clone_from(&record.hostname);
    node.failed_at = now;
    node
}

impl Machine for ClusterBus {
    fn start(&mut self, now: Now, _poller: &'static str, _out: &mut Outbox) {
        self.state.now = now;
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        self.state.now = now;
        match event {
            Event::Accepted {
                conn, socket_info, ..
            } => {
                let links = &mut self.state.links;
                let nodes = self.state.table.len();
                links.accept(conn, &socket_info, now.monotonic, nodes);
            }
            Event::Connected { conn, result } => match result {
                Ok(()) => self.state.on_connection_open(conn),
                Err(_) => self.state.on_connection_closed(conn),
            },
            Event::Received { conn, bytes } => {
                if let Some(link) = self.state.links.find(conn) {
                    self.on_bytes(link, bytes);
                }
            }
            Event::EndOfInput { conn } => {
                if let Some(link) = self.state.links.find(conn) {
                    self.state.close_link(link);
                }
            }
            Event::Closed { conn, .. } => self.state.on_connection_closed(conn),
            Event::Stalled { conn, unsent } => self.state.links.on_unsent(conn, unsent),
            Event::Drained { conn } => self.state.links.on_unsent(conn, 0),
            Event::AcceptFailed { error, .. } => {
                let line = format!("Accepting a connection of another node: {error}");
                self.state.host.log(log_event::CLUSTER_BAD_INPUT, &line);
            }
            Event::Filling { .. }
            | Event::Filled { .. }
            | Event::OutputLost { .. }
            | Event::Woken => {}
        }

        self.state.links.move_actions(&mut out.actions);
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        self.state.links.on_connect_started(ticket, result);
    }

    /// Runs the timers and elections that are due, saves `nodes.conf`, and passes on the messages that may
    /// be sent.
    fn end_iteration(&mut self, now: Now, out: &mut Outbox) {
        self.state.now = now;
        self.saves.take_finished_save(&mut self.state);

        while let Some(key) = self.state.links.next_failed() {
            if let Some(node) = self.state.table.get_mut(key) {
                node.link = None;
            }
        }

        if self.state.time() >= self.pings.tick_due() {
            self.tick();
        }
        let is_election_due = self.state.failover.election_due() <= self.state.time();
        let has_news = std::mem::take(&mut self.state.is_changed) || is_election_due;
        if has_news {
            self.availability.judge(&mut self.state);
            self.maintain_failover();
        }

        self.saves
            .end_iteration(&mut self.state, &self.ownership, has_news);
        self.state.links.move_actions(&mut out.actions);
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        // A node that exits because it cannot write `nodes.conf` must not send messages that depend on that file.
        if !self.saves.must_end() {
            self.state.links.send_output(send);
        }
    }

    fn wait_timeout(&mut self, now: Now) -> Option<Micros> {
        Some(self.next_tick().minus(now.monotonic))
    }

    fn is_finished(&self) -> bool {
        self.saves.must_end()
    }

    fn check(&self) {
        // The simulation checks the invariants that concern several nodes, such as one owner for a slot in each epoch.
        self.state.check();
        self.ownership.check(&self.state);
    }
}

#[cfg(test)]
mod tests;
