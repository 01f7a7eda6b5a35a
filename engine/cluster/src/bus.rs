//! The state of a node of a cluster, and the `Machine` through which the event loop drives it.
//!
//! Shape: events update the state. A timer keeps the connections and sends what is due. `end_turn` judges what has
//! changed. Then [`saves`](crate::saves) writes `nodes.conf`; only when that is done do messages leave, and does the server
//! get the new view.

use crate::availability::Availability;
use crate::failover::{Election, ManualFailover};
use crate::flags::NodeFlags;
use crate::host::{BusEvent, ClusterHost};
use crate::links::{FIRST_TICKET, LinkId, Links};
use crate::message::{BadFrame, GOSSIP_ENTRY_BYTES, Heartbeat};
use crate::node::{ME, Node, NodeKey};
use crate::node_id::NodeId;
use crate::nodes_conf::{ClusterRecord, NodeAddress, NodeRecord};
use crate::saves::Saves;
use crate::settings::Settings;
use crate::slots::SlotSet;
use crate::table::NodeTable;
use crate::traffic::Traffic;
use crate::view::{ClusterView, NodeView};
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, Micros, Now};
use dovetail_config::Config;
use dovetail_resp::ReplyBuf;
use dovetail_seam::host::HostError;
use dovetail_seam::machine::{ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Event, SystemError, WaitOptions};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The time between two ticks.
pub(crate) const TICK: Micros = Micros::from_millis(100);
/// The longest message on a connection whose node has not told its name yet, apart from what it says about the nodes that
/// are known here: a heartbeat of a cluster with thousands of nodes that this one has not joined.
const STRANGER_BYTES_MAX: usize = 64 * 1024;
/// The longest message of a member: the largest text that a client can publish, with its channel.
const MEMBER_BYTES_MAX: usize = 1024 * 1024 * 1024;
/// How long the file may lack what other nodes say about themselves. In a new cluster, each node hears that from all others, and
/// would write the file as many times. After a crash, they say it again.
pub(crate) const ANNOUNCED_SAVE_PAUSE: Micros = Micros::from_secs(1);

/// Everything that a new node needs.
#[derive(Debug)]
pub struct Parts {
    /// The process that runs the node.
    pub host: Box<dyn ClusterHost>,
    /// The contents of `nodes.conf`; without nodes if there is no such file.
    pub record: ClusterRecord,
    /// The directives.
    pub settings: Settings,
    /// The ports of this node. Its IP address may be unknown.
    pub address: NodeAddress,
    /// Seed of all random numbers. Two new nodes with one seed would have one name.
    pub seed: u64,
    /// Whether the connections between nodes use TLS.
    pub tls: bool,
}

/// What the server tells the bus about its data. The bus spreads it, and uses it in elections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicationStatus {
    /// How much of the replication stream this server has produced, or executed as a replica.
    pub offset: u64,
    /// When a replica has last heard of its primary. `None` if it has no data of a primary.
    pub last_contact: Option<Micros>,
    /// Whether a replica has keys, of whatever age.
    pub has_keys: bool,
    /// Whether this primary has restarted, and may lack data that its replicas have. Then it serves no clients.
    pub may_lack_data: bool,
    /// Whether no client can write now, because [`ClusterView::must_pause_writes`] asks for it.
    pub has_paused_writes: bool,
}

/// A text that another node has published, for the subscribers of this server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishedText {
    /// The channel.
    pub channel: Vec<u8>,
    /// The text.
    pub message: Vec<u8>,
    /// Whether it was published with SPUBLISH.
    pub is_sharded: bool,
}

/// A node of a cluster.
#[derive(Debug)]
pub struct ClusterBus {
    pub(crate) host: Box<dyn ClusterHost>,
    pub(crate) rng: Rng,
    pub(crate) now: Now,
    pub(crate) settings: Settings,
    pub(crate) table: NodeTable,
    pub(crate) links: Links,
    pub(crate) current_epoch: u64,
    pub(crate) last_vote_epoch: u64,
    /// Slots that leave this node, and where they go.
    pub(crate) migrating: BTreeMap<u16, NodeId>,
    /// Slots that come to this node, and from where.
    pub(crate) importing: BTreeMap<u16, NodeId>,
    /// Slots that their owner does not claim any more. The next claim gets them, whatever its epoch.
    pub(crate) unclaimed: SlotSet,
    /// Slots of other nodes whose keys are only copies here.
    pub(crate) copied_slots: SlotSet,
    /// Nodes that were removed, and until when they must stay away.
    pub(crate) forgotten: BTreeMap<NodeId, Micros>,
    /// Nodes that members have named, but that have not answered this one, and when it gave up.
    pub(crate) unreached: BTreeMap<NodeId, Micros>,
    /// While it is set, heartbeats tell that this node must stay away for so long.
    pub(crate) news_of_removal: Option<(NodeId, Micros)>,
    pub(crate) availability: Availability,
    pub(crate) replication: ReplicationStatus,
    pub(crate) election: Option<Election>,
    pub(crate) manual_failover: Option<ManualFailover>,
    /// This primary ends soon. Until then it waits for the answer of the replica that it has asked to take over.
    pub(crate) offered_until: Option<Micros>,
    pub(crate) received_texts: Vec<PublishedText>,
    pub(crate) sent: Traffic,
    pub(crate) received: Traffic,
    /// How many connections were closed because too many bytes waited to be sent.
    pub(crate) overfull_links: u64,
    pub(crate) ticks: u64,
    /// The state has changed since the file was written.
    pub(crate) is_unsaved: bool,
    /// When the file must have what other nodes have said about themselves.
    pub(crate) save_announced_at: Option<Micros>,
    /// Something has changed that the view shows, or that may begin or end a failover.
    pub(crate) is_changed: bool,
    /// When the log may have the next line about a malformed message.
    pub(crate) next_bad_line_at: Micros,
    pub(crate) saves: Saves,
    /// The node must end, because its file cannot be written.
    pub(crate) is_finished: bool,
    next_tick_at: Micros,
    view: Rc<ClusterView>,
}

impl ClusterBus {
    /// Creates a node from its file, and writes the file, so that a new node has a name before others learn it.
    #[must_use]
    pub fn new(parts: Parts, now: Now) -> Self {
        let mut rng = Rng::new(parts.seed);
        let table = build_table(&parts, &mut rng, now.monotonic);
        let mut bus = Self {
            host: parts.host,
            rng,
            now,
            settings: parts.settings,
            table,
            links: Links::new(parts.tls),
            current_epoch: parts.record.current_epoch,
            last_vote_epoch: parts.record.last_vote_epoch,
            migrating: BTreeMap::new(),
            importing: BTreeMap::new(),
            unclaimed: SlotSet::default(),
            copied_slots: parts.record.copied_slots,
            forgotten: BTreeMap::new(),
            unreached: BTreeMap::new(),
            news_of_removal: None,
            availability: Availability::new(now.monotonic),
            replication: ReplicationStatus::default(),
            election: None,
            manual_failover: None,
            offered_until: None,
            received_texts: Vec::new(),
            sent: Traffic::default(),
            received: Traffic::default(),
            overfull_links: 0,
            ticks: 0,
            is_unsaved: true,
            save_announced_at: None,
            is_changed: true,
            next_bad_line_at: now.monotonic,
            saves: Saves::after_vote(parts.record.last_vote_epoch),
            is_finished: false,
            next_tick_at: now.monotonic,
            view: Rc::new(ClusterView::new(std::iter::empty())),
        };
        let own = parts.record.nodes.iter();
        let own = own.filter(|node| node.flags.intersects(NodeFlags::MYSELF));
        for open in own.flat_map(|node| &node.open_slots) {
            let list = match open.is_importing {
                true => &mut bus.importing,
                false => &mut bus.migrating,
            };
            list.insert(open.slot, open.other);
        }
        bus.apply_own_settings();
        bus.save();
        bus.show_view(Rc::new(bus.make_view()));
        bus
    }

    /// The monotonic time of this turn.
    pub(crate) fn time(&self) -> Micros {
        self.now.monotonic
    }

    /// The wall clock at an earlier point of the monotonic time, in milliseconds.
    pub(crate) fn unix_ms(&self, at: Micros) -> u64 {
        self.now
            .unix_ms()
            .saturating_sub(self.time().minus(at).as_millis())
    }

    /// Takes over changed directives.
    pub fn set_settings(&mut self, settings: Settings) {
        if self.settings.announced_ip.is_some() && settings.announced_ip.is_none() {
            // The next node that connects shows which one it is.
            self.table.me_mut().address.ip = None;
        }
        self.settings = settings;
        self.apply_own_settings();
    }

    /// Follows the directives of `config` after a change: its own, and those that set the ports and TLS.
    pub fn configure(&mut self, config: &Config) {
        let address = NodeAddress::from_config(config);
        let me = self.table.me_mut();
        me.address = NodeAddress {
            ip: me.address.ip,
            ..address
        };
        self.links.use_tls(config.tls.tls_cluster);
        self.set_settings(Settings::from_config(config));
    }

    fn apply_own_settings(&mut self) {
        let (ip, announced) = (self.settings.announced_ip, self.settings.announced.clone());
        let never_fails_over = self.settings.never_fails_over;
        let me = self.table.me_mut();
        me.address.ip = ip.or(me.address.ip);
        me.announced = announced;
        me.set(NodeFlags::NO_FAILOVER, never_fails_over);
        (self.is_unsaved, self.is_changed) = (true, true);
    }

    /// Takes over what the server says about its data. Call it in each turn in which this changes.
    pub fn set_replication(&mut self, status: ReplicationStatus) {
        if self.replication == status {
            return;
        }
        let is_pause_new = status.has_paused_writes && !self.replication.has_paused_writes;
        self.is_changed |= status.may_lack_data != self.replication.may_lack_data;
        self.replication = status;
        self.table.me_mut().offset = status.offset;
        // A manual failover may wait for this offset.
        self.is_changed |= self.manual_failover.is_some();
        if is_pause_new {
            self.ping_manual_candidate();
        }
    }

    /// What the server needs to answer commands. It changes at the end of a turn only, when `nodes.conf` has everything that
    /// this node has promised in it.
    #[must_use]
    pub fn view(&self) -> Rc<ClusterView> {
        Rc::clone(&self.view)
    }

    /// The same, for a look at it only.
    #[must_use]
    #[inline]
    pub fn present_view(&self) -> &ClusterView {
        &self.view
    }

    /// Whether a ticket is for a connection of the bus.
    #[must_use]
    pub fn has_issued(ticket: ConnectTicket) -> bool {
        ticket >= FIRST_TICKET
    }

    /// Whether the poller's connection `conn` belongs to the bus.
    #[must_use]
    pub fn has_connection(&self, conn: ConnId) -> bool {
        self.links.find(conn).is_some()
    }

    /// When the next turn is due if there is no event before.
    #[must_use]
    pub fn next_turn(&self) -> Micros {
        // The server may have changed something since the last turn of the bus.
        let may_save = self.is_unsaved && !self.saves.is_running_or_failed();
        match self.is_changed || may_save || self.saves.has_new_messages() {
            true => Micros(0),
            false => (self.election_due().unwrap_or(Micros::NEVER)).min(self.next_tick_at),
        }
    }

    /// Why the node must end: its file cannot be written. `None` while it may run.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        let HostError(why) = self.saves.error().filter(|_| self.is_finished)?;
        Some(format!(
            "This node of the cluster cannot keep its state: {why}. Make room on the disk, or let the server write \
             there. With cluster-config-save-behavior best-effort, it would go on without voting"
        ))
    }

    /// The texts that other nodes have published since the last call.
    pub fn take_texts(&mut self) -> Vec<PublishedText> {
        std::mem::take(&mut self.received_texts)
    }

    pub(crate) fn view_of(&self, node: &Node) -> NodeView {
        NodeView {
            id: node.id,
            address: node.address,
            announced: node.announced.clone(),
            primary: node.primary,
            has_failed: node.has_failed(),
            has_tls_first: self.links.uses_tls(),
        }
    }

    /// The view as it would be if the turn ended now.
    pub(crate) fn make_view(&self) -> ClusterView {
        // This node has the smallest key, so it comes first.
        let members = self.table.iter().filter(|(_, node)| node.is_member());
        let mut view = ClusterView::new(members.map(|(_, node)| (self.view_of(node), &node.slots)));
        view.is_ok = self.availability.is_ok;
        view.migrating.clone_from(&self.migrating);
        view.importing.clone_from(&self.importing);
        view.must_pause_writes = self.is_serving_manual_failover();
        view.note_served_slots();
        view
    }

    /// Gives the server this view, if it is another one.
    pub(crate) fn show_view(&mut self, view: Rc<ClusterView>) {
        if self.view != view {
            self.view = view;
        }
    }

    /// What the file must contain.
    #[must_use]
    pub fn record(&self) -> ClusterRecord {
        let members = self.table.iter().filter(|(_, node)| node.is_member());
        ClusterRecord {
            current_epoch: self.current_epoch,
            last_vote_epoch: self.last_vote_epoch,
            copied_slots: self.copied_slots.clone(),
            nodes: members
                .map(|(key, node)| self.record_of(key, node))
                .collect(),
        }
    }

    /// Processes bytes that have arrived.
    fn on_bytes(&mut self, link: LinkId, mut bytes: &[u8]) {
        let now = self.time();
        let Some(mut reader) = self.links.take_reader(link, now) else {
            return;
        };
        loop {
            let is_member = self.links.node_of(link).is_some();
            let limit = match is_member {
                true => MEMBER_BYTES_MAX,
                false => self.stranger_bytes_max(),
            };
            match reader.next_frame(&mut bytes, limit) {
                Ok(Some(frame)) => {
                    self.received.note(frame);
                    self.on_frame(link, frame);
                }
                Ok(None) => break,
                Err(bad) => {
                    let why = match bad {
                        BadFrame::NotTheBus => {
                            "it sent something else than messages of the bus".to_owned()
                        }
                        BadFrame::TooLong(bytes) => {
                            format!("it announced a message of {bytes} bytes")
                        }
                    };
                    self.close_bad_link(link, &why);
                }
            }
            if !self.links.is_open(link) {
                return;
            }
        }
        self.links.put_reader(link, reader);
    }

    /// How many bytes a node that has not told its name yet may make this one keep, in each direction. After a partition,
    /// heartbeats are about all nodes that could not be reached.
    pub(crate) fn stranger_bytes_max(&self) -> usize {
        STRANGER_BYTES_MAX + self.table.len() * GOSSIP_ENTRY_BYTES
    }

    pub(crate) fn close_bad_link(&mut self, link: LinkId, why: &str) {
        let node = self.links.node_of(link).and_then(|key| self.table.get(key));
        let name = match (node, self.links.addresses(link).0) {
            (Some(node), _) => format!("node {}", node.id),
            (None, Some(ip)) => format!("an unknown node at {ip}"),
            (None, None) => "an unknown node".to_owned(),
        };
        let line = format!("The bus connection of {name} was closed, because {why}");
        self.host.log(BusEvent::BadInput, &line);
        self.close_link(link);
    }

    /// Closes a connection, and forgets it in its node.
    pub(crate) fn close_link(&mut self, link: LinkId) {
        let node = self.links.node_of(link);
        self.links.close(link);
        self.saves.forget_link(link);
        if let Some(node) = node.and_then(|key| self.table.get_mut(key)) {
            match link {
                LinkId::Outbound(ticket) if node.link == Some(ticket) => node.link = None,
                LinkId::Inbound(conn) if node.inbound == Some(conn) => node.inbound = None,
                _ => {}
            }
        }
    }

    fn on_closed(&mut self, conn: ConnId) {
        if let Some(link) = self.links.find(conn) {
            self.saves.forget_link(link);
        }
        if let Some((key, is_own)) = self.links.on_closed(conn)
            && let Some(node) = self.table.get_mut(key)
        {
            match is_own {
                true => node.link = None,
                false if node.inbound == Some(conn) => node.inbound = None,
                false => {}
            }
        }
    }

    /// A connection that this node has opened is ready: greets the other node.
    fn on_open(&mut self, conn: ConnId) {
        let Some((link, key)) = self.links.on_open(conn) else {
            return;
        };
        let needs_meet = self.table.get(key).is_some_and(|node| node.needs_meet);
        let kind = match needs_meet {
            true => Heartbeat::Meet,
            false => Heartbeat::Ping,
        };
        self.saves.expect_greeting(link);
        self.send_heartbeat(link, kind);
    }

    pub(crate) fn record_of(&self, key: NodeKey, node: &Node) -> NodeRecord {
        let flags = node.flags.with(NodeFlags::MYSELF, key == ME);
        let ms = |at: Option<Micros>| at.map_or(0, |at| self.unix_ms(at));
        let open_slots = match key == ME {
            true => self.open_slots(),
            false => Vec::new(),
        };
        let link = node.link.map(LinkId::Outbound);
        NodeRecord {
            id: node.id,
            address: node.address,
            hostname: node.announced.hostname.clone(),
            shard: node.shard,
            flags,
            primary: node.primary,
            ping_sent_ms: ms(node.ping_sent_at),
            pong_received_ms: ms(node.pong_received_at),
            config_epoch: self.shard_epoch(key),
            is_connected: key == ME || link.is_some_and(|link| self.links.is_open(link)),
            slots: node.slots.clone(),
            open_slots,
        }
    }
}

/// The nodes of the file, and this one.
fn build_table(parts: &Parts, rng: &mut Rng, now: Micros) -> NodeTable {
    const KEPT: NodeFlags = NodeFlags(
        NodeFlags::PRIMARY.0
            | NodeFlags::REPLICA.0
            | NodeFlags::FAILED.0
            | NodeFlags::NO_ADDRESS.0
            | NodeFlags::NO_FAILOVER.0,
    );
    let own = |record: &&NodeRecord| record.flags.intersects(NodeFlags::MYSELF);
    let own = parts.record.nodes.iter().find(own);
    let id = own.map_or_else(|| NodeId::random(rng), |own| own.id);
    // Without the address in the file: the machine may have another one now. The others show it.
    let mut me = Node::new(id, parts.address, NodeFlags::PRIMARY, now);
    me.shard = own.and_then(|own| own.shard);
    me.shard = me.shard.or_else(|| Some(NodeId::random(rng)));
    if let Some(own) = own {
        me.set_role(own.primary);
        me.config_epoch = own.config_epoch;
    }
    let mut table = NodeTable::new(me);
    for record in &parts.record.nodes {
        let key = match record.flags.intersects(NodeFlags::MYSELF) {
            true => ME,
            false => {
                let flags = NodeFlags(record.flags.0 & KEPT.0);
                let mut node = Node::new(record.id, record.address, flags, now);
                node.set_role(record.primary);
                // Its former replicas may be gone: others may move to it.
                node.set(NodeFlags::TAKES_REPLICAS, record.primary.is_none());
                node.config_epoch = record.config_epoch;
                node.shard = record.shard;
                node.announced.hostname.clone_from(&record.hostname);
                node.failed_at = now;
                table.insert(node)
            }
        };
        if record.primary.is_none() {
            for slot in record.slots.iter() {
                table.set_owner(slot, Some(key));
            }
        }
    }
    table
}

impl Machine for ClusterBus {
    fn start(&mut self, now: Now, _poller: &'static str, _out: &mut Outbox) {
        self.now = now;
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        self.now = now;
        match event {
            Event::Accepted {
                conn, socket_info, ..
            } => {
                let nodes = self.table.len();
                self.links.accept(conn, &socket_info, now.monotonic, nodes);
            }
            Event::Connected { conn, result } => match result {
                Ok(()) => self.on_open(conn),
                Err(_) => self.on_closed(conn),
            },
            Event::Received { conn, bytes } => {
                if let Some(link) = self.links.find(conn) {
                    self.on_bytes(link, bytes);
                }
            }
            Event::EndOfInput { conn } => {
                if let Some(link) = self.links.find(conn) {
                    self.close_link(link);
                }
            }
            Event::Closed { conn, .. } => self.on_closed(conn),
            Event::Stalled { conn, unsent } => self.links.on_unsent(conn, unsent),
            Event::Drained { conn } => self.links.on_unsent(conn, 0),
            Event::AcceptFailed { error, .. } => {
                let line = format!("Accepting a connection of another node: {error}");
                self.host.log(BusEvent::BadInput, &line);
            }
            Event::Filled { .. } | Event::Woken => {}
        }
        self.links.move_actions(&mut out.actions);
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        self.links.on_connect_started(ticket, result);
    }

    fn end_turn(&mut self, now: Now, out: &mut Outbox) {
        self.now = now;
        self.take_finished_save();
        while let Some(key) = self.links.next_failed() {
            if let Some(node) = self.table.get_mut(key) {
                node.link = None;
            }
        }
        if self.time() >= self.next_tick_at {
            self.next_tick_at = self.time().plus(TICK);
            self.tick();
        }
        let is_election_due = self.election_due().is_some_and(|due| due <= self.time());
        let has_news = std::mem::take(&mut self.is_changed) || is_election_due;
        if has_news {
            self.judge_availability();
            self.maintain_failover();
        }
        self.is_unsaved |= self.save_announced_at.is_some_and(|due| due <= self.time());
        self.end_turn_of_saves(has_news);
        self.links.move_actions(&mut out.actions);
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        // What is not on disk must not leave if the node ends because of that.
        if !self.is_finished {
            self.links.send_output(send);
        }
    }

    fn wait_options(&mut self, now: Now) -> WaitOptions {
        WaitOptions {
            timeout: Some(self.next_turn().minus(now.monotonic)),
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

#[cfg(test)]
mod tests;
