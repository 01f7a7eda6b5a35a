//! Whatever other nodes send, this one keeps its invariants, and answers the next PING.

mod shards;

use super::*;
use crate::failover;
use crate::flags::MessageFlags;
use crate::message::{
    self, Body, Extension, Extensions, FrameReader, Gossip, GossipEntry, Header, Heartbeat,
    Message, Published,
};
use crate::node::NodeKey;
use crate::saves::ANNOUNCED_SAVE_PAUSE;
use dovetail_base::slot_set::{SLOTS, SlotSet};
use dovetail_base::{Endpoint, ListenerId};
use dovetail_seam::error::ErrorKind;
use dovetail_seam::host::HostError;
use dovetail_seam::log_event::LogEvent;
use dovetail_seam::machine::Action;
use dovetail_seam::poller::SocketInfo;
use std::net::SocketAddr;

#[derive(Debug)]
struct MemoryHost;

impl ClusterHost for MemoryHost {
    fn log(&mut self, _event: LogEvent, _line: &str) {}

    fn save(&mut self, text: &str) -> Result<(), HostError> {
        let record = ClusterRecord::read(text.as_bytes());
        record
            .map(drop)
            .map_err(|why| HostError::invalid(why.to_string()))
    }
}

fn id(number: u64) -> NodeId {
    NodeId::parse(format!("{number:040x}").as_bytes()).expect("a name")
}

/// Three primaries and a replica. The first one is under test.
fn record() -> ClusterRecord {
    let line = |number: u64, role: &str, slots: &str| {
        let ip = format!("10.0.0.{number}:6379@16379");
        format!(
            "{} {ip} {role} 0 0 {number} connected {slots}\n",
            id(number)
        )
    };
    let text = [
        line(1, "myself,master -", "0-5000"),
        line(2, "master -", "5001-10000"),
        line(3, "master -", "10001-16383"),
        line(4, &format!("slave {}", id(1)), ""),
        "vars currentEpoch 4 lastVoteEpoch 0\n".to_owned(),
    ];
    ClusterRecord::read(text.concat().as_bytes()).expect("a whole file")
}

fn parts(seed: u64) -> BusOptions {
    BusOptions {
        host: Box::new(MemoryHost),
        record: record(),
        settings: Settings::default(),
        address: NodeAddress::default(),
        seed,
        tls: false,
    }
}

/// A node with connections that others have opened, and that it has opened itself.
struct Rig {
    bus: ClusterBus,
    rng: Rng,
    now: Now,
    conns: Vec<ConnId>,
    conns_opened: u32,
    output: Vec<(ConnId, Vec<u8>)>,
    /// The connections that the bus opens stay without an answer.
    is_cut: bool,
    /// Whom it wanted to connect to.
    attempts: Vec<Endpoint>,
}

impl Rig {
    /// Writes the file if it lacks something. Returns whether it has everything now.
    fn save(&mut self) -> bool {
        let bus = &mut self.bus;
        bus.saves.save(&mut bus.state, &bus.ownership)
    }

    fn apply_claim(&mut self, claimant: NodeKey, epoch: u64, slots: &SlotSet) {
        let bus = &mut self.bus;
        bus.ownership
            .apply_claim(&mut bus.state, claimant, epoch, slots.bits());
    }

    fn new(seed: u64) -> Self {
        let now = Now {
            monotonic: Micros::from_secs(1_000),
            unix_us: 1_700_000_000_000_000,
        };
        Self {
            bus: ClusterBus::new(parts(seed), now),
            rng: Rng::new(seed),
            now,
            conns: Vec::new(),
            conns_opened: 0,
            output: Vec::new(),
            is_cut: false,
            attempts: Vec::new(),
        }
    }

    fn next_conn(&mut self) -> ConnId {
        self.conns_opened += 1;
        let conn = ConnId {
            slot: self.conns_opened,
            generation: 0,
        };
        self.conns.push(conn);
        conn
    }

    fn accept(&mut self) -> ConnId {
        let conn = self.next_conn();
        let at = |ip: &str| Endpoint::Ip(SocketAddr::new(ip.parse().expect("an address"), 1));
        let event = Event::Accepted {
            conn,
            listener: ListenerId::clients(0),
            socket_info: Box::new(SocketInfo {
                peer: at("10.0.0.2"),
                local: at("10.0.0.1"),
                descriptor: 1,
            }),
            certificate_users: None,
        };
        self.event(event);
        conn
    }

    fn event(&mut self, event: Event<'_>) {
        let mut out = Outbox::default();
        self.bus.on_event(self.now, event, &mut out);
        self.carry_out(out);
    }

    fn send(&mut self, conn: ConnId, bytes: &mut [u8]) {
        self.event(Event::Received { conn, bytes });
    }

    /// Carries out what the bus asks the event loop for.
    fn carry_out(&mut self, out: Outbox) {
        for action in out.actions {
            match action {
                Action::Connect { ticket, peer, .. } => {
                    let conn = self.next_conn();
                    self.attempts.push(peer);
                    self.bus.on_connect_started(ticket, Ok(conn));
                    if !self.is_cut {
                        self.event(Event::Connected {
                            conn,
                            result: Ok(()),
                        });
                    }
                }
                Action::Close(conn, _) => self.conns.retain(|open| *open != conn),
                other => panic!("unexpected: {other:?}"),
            }
        }
    }

    fn end_iteration(&mut self) {
        let mut out = Outbox::default();
        self.bus.end_iteration(self.now, &mut out);
        let output = &mut self.output;
        output.clear();
        self.bus.drain_replies(&mut |conn, bytes| {
            output.push((conn, bytes.to_vec()));
            bytes.clear(0);
            0
        });
        self.carry_out(out);
        self.bus.check();
    }

    /// Opens the connections to all other nodes, and lets their first messages leave.
    fn connect(&mut self) {
        for _ in 0..2 {
            self.end_iteration();
        }
    }

    /// The kinds of the messages that have left in the last iteration.
    fn sent(&self) -> Vec<String> {
        let mut kinds = Vec::new();
        for (_, output) in &self.output {
            let mut reader = FrameReader::default();
            let mut rest = &output[..];
            while let Some(frame) = reader.next_frame(&mut rest, usize::MAX).expect("the bus") {
                if let Ok(Message::Full(_, body)) = message::decode(frame) {
                    let kind = format!("{body:?}");
                    let kind = kind.split(['(', ' ']).next();
                    kinds.push(kind.unwrap_or_default().to_owned());
                }
            }
        }
        kinds
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.rng.below(bound)
    }

    /// No slots, or one range of them.
    fn draw_slots(&mut self) -> SlotSet {
        if self.below(3) == 0 {
            return SlotSet::default();
        }
        let first = self.below(u64::from(SLOTS));
        let last = first + self.below(u64::from(SLOTS) - first);
        (first..=last)
            .filter_map(|slot| u16::try_from(slot).ok())
            .collect()
    }

    /// A message of a member or a stranger, with any contents that its type allows.
    fn draw_message(&mut self) -> Vec<u8> {
        let slots = self.draw_slots();
        let primary = self.below(12);
        let header = Header {
            address: NodeAddress {
                name: None,
                port: 6379,
                secondary_port: 0,
                bus_port: 16_379,
                ip: None,
            },
            current_epoch: self.below(12),
            config_epoch: self.below(12),
            offset: self.below(3),
            sender: id(1 + self.below(6)),
            slots: slots.bits(),
            primary: (primary < 6).then(|| id(primary)),
            flags: NodeFlags::from_bits_retain(self.rng.bits().to_le_bytes()[0].into()),
            is_cluster_ok: true,
            message_flags: MessageFlags::from_bits_retain(self.rng.bits().to_le_bytes()[0] | 4),
        };
        let mut entries = Vec::new();
        let mut facts = Vec::new();
        for _ in 0..self.below(4) {
            let entry = GossipEntry {
                node: id(self.below(9)),
                ping_sent_secs: 0,
                pong_received_secs: 1_700_000_000,
                address: NodeAddress {
                    ip: "10.0.0.7".parse().ok(),
                    name: None,
                    port: 1,
                    secondary_port: 0,
                    bus_port: 2,
                },
                flags: NodeFlags::from_bits_retain(self.rng.bits().to_le_bytes()[0].into()),
            };
            entry.write(&mut entries);
        }
        Extension::Forgotten(id(self.below(40)), 1).write(&mut facts);
        let heartbeat =
            |kind| Body::Heartbeat(kind, Gossip::new(&entries), Extensions::new(1, &facts));
        let body = match self.below(11) {
            0 | 1 => heartbeat(Heartbeat::Ping),
            2 | 3 => heartbeat(Heartbeat::Pong),
            4 => heartbeat(Heartbeat::Meet),
            5 => Body::Fail(id(self.below(6))),
            6 => Body::VoteRequest,
            7 => Body::Vote,
            8 => Body::Update {
                config_epoch: self.below(12),
                owner: id(self.below(6)),
                slots: slots.bits(),
            },
            9 => Body::StartManualFailover,
            _ => Body::Publish(Published {
                channel: b"a",
                message: b"b",
                is_sharded: false,
            }),
        };
        let mut bytes = Vec::new();
        message::write(&mut bytes, &header, &body);
        bytes
    }
}

/// A PING of a node that nobody knows.
fn stranger_ping() -> Vec<u8> {
    let slots = SlotSet::default();
    let header = Header {
        address: NodeAddress {
            name: None,
            port: 1,
            secondary_port: 0,
            bus_port: 2,
            ip: None,
        },
        current_epoch: 0,
        config_epoch: 0,
        offset: 0,
        sender: id(99),
        slots: slots.bits(),
        primary: None,
        flags: NodeFlags::PRIMARY,
        is_cluster_ok: true,
        message_flags: MessageFlags::default(),
    };
    let ping = Body::Heartbeat(Heartbeat::Ping, Gossip::default(), Extensions::default());
    let mut bytes = Vec::new();
    message::write(&mut bytes, &header, &ping);
    bytes
}

/// Whether the node answers the PING of a stranger.
fn answers(rig: &mut Rig) -> bool {
    let conn = rig.accept();
    rig.send(conn, &mut stranger_ping());
    rig.end_iteration();
    let answer = rig.output.iter().find(|(to, _)| *to == conn);
    let Some((_, answer)) = answer else {
        return false;
    };
    let mut reader = FrameReader::default();
    let frame = reader
        .next_frame(&mut &answer[..], usize::MAX)
        .expect("the bus")
        .expect("a message");
    matches!(
        message::decode(frame),
        Ok(Message::Full(_, Body::Heartbeat(Heartbeat::Pong, ..)))
    )
}

#[test]
fn no_messages_of_others_break_a_node() {
    for seed in 0..12 {
        let mut rig = Rig::new(seed);
        for _ in 0..300 {
            let index = rig.below(rig.conns.len() as u64 + 1);
            let conn = rig
                .conns
                .get(usize::try_from(index).expect("small"))
                .copied();
            let conn = conn.unwrap_or_else(|| rig.accept());
            let mut bytes = rig.draw_message();
            if rig.below(4) == 0 {
                let at = rig.below(bytes.len() as u64);
                bytes[usize::try_from(at).expect("small")] ^= 1 << rig.below(8);
            }
            rig.send(conn, &mut bytes);
            if rig.below(3) == 0 {
                let span = Micros(rig.below(1_000_000));
                rig.now.monotonic = rig.now.monotonic.plus(span);
                rig.now.unix_us += span.0;
                rig.end_iteration();
            }
        }
        assert!(answers(&mut rig), "seed {seed}");
    }
}

#[derive(Debug)]
struct FullDisk;

impl ClusterHost for FullDisk {
    fn log(&mut self, _event: LogEvent, _line: &str) {}

    fn save(&mut self, _text: &str) -> Result<(), HostError> {
        Err(HostError::new(
            ErrorKind::NoSpace,
            "No space left on device",
        ))
    }
}

#[test]
fn a_vote_that_is_not_on_disk_is_not_given() {
    let mut rig = Rig::new(1);
    rig.bus.state.host = Box::new(FullDisk);
    rig.bus.state.settings.ends_without_file = false;
    assert!(rig.bus.save_now().is_err());
    let former = rig.bus.state.last_vote_epoch;
    let key = rig.bus.state.table.find(id(4)).expect("a member");
    let slots: SlotSet = (0..=5_000).collect();
    let header = Header {
        current_epoch: 5,
        config_epoch: 1,
        sender: id(4),
        slots: slots.bits(),
        primary: Some(id(1)),
        message_flags: MessageFlags::FORCED_VOTE,
        address: NodeAddress {
            name: None,
            port: 0,
            secondary_port: 0,
            bus_port: 0,
            ip: None,
        },
        offset: 0,
        flags: NodeFlags::REPLICA,
        is_cluster_ok: true,
    };
    rig.connect();
    rig.bus.state.learn_epoch(5);
    let has_voted = |rig: &mut Rig| {
        failover::on_vote_request(&mut rig.bus.state, key, &header);
        rig.end_iteration();
        rig.sent().iter().any(|body| body.as_str() == "Vote")
    };
    assert!(!has_voted(&mut rig));
    assert_eq!(rig.bus.state.last_vote_epoch, former);
    rig.bus.state.host = Box::new(MemoryHost);
    assert!(has_voted(&mut rig));
    assert_eq!(rig.bus.state.last_vote_epoch, 5);
}

/// A host whose thread writes the file when the test says so.
#[derive(Clone, Debug, Default)]
struct SlowHost(Rc<std::cell::RefCell<SlowDisk>>);

#[derive(Debug, Default)]
struct SlowDisk {
    begun: u32,
    is_busy: bool,
    finished: Option<Result<(), HostError>>,
}

impl SlowHost {
    fn end(&self, result: Result<(), HostError>) {
        let mut disk = self.0.borrow_mut();
        assert!(std::mem::take(&mut disk.is_busy), "nothing is written");
        disk.finished = Some(result);
    }
}

impl ClusterHost for SlowHost {
    fn log(&mut self, _event: LogEvent, _line: &str) {}

    fn save(&mut self, _text: &str) -> Result<(), HostError> {
        *self.0.borrow_mut() = SlowDisk::default();
        Ok(())
    }

    fn start_save(&mut self, _text: &str) -> Option<Result<(), HostError>> {
        let mut disk = self.0.borrow_mut();
        assert!(!std::mem::replace(&mut disk.is_busy, true));
        disk.begun += 1;
        None
    }

    fn finished_save(&mut self) -> Option<Result<(), HostError>> {
        self.0.borrow_mut().finished.take()
    }
}

/// A node with open connections to all others, and a slow disk.
fn slow_rig() -> (Rig, SlowHost) {
    let mut rig = Rig::new(1);
    rig.connect();
    let host = SlowHost::default();
    rig.bus.state.host = Box::new(host.clone());
    (rig, host)
}

#[test]
fn nothing_shows_a_change_before_it_is_on_disk() {
    let (mut rig, host) = slow_rig();
    let change = |rig: &mut Rig, slot: u16| {
        let slots: SlotSet = std::iter::once(slot).collect();
        rig.bus.adopt_slots(&slots).expect("a primary");
        let version = rig.bus.next_version();
        rig.end_iteration();
        version
    };
    let first = change(&mut rig, 6_000);
    assert!(rig.sent().is_empty() && !rig.bus.view().is_mine(6_000));
    assert!(rig.bus.saved_version() < first);
    // These come while the file is written, and are in one further version.
    let later = [7_000, 8_000].map(|slot| change(&mut rig, slot));
    assert_eq!(host.0.borrow().begun, 1);
    host.end(Ok(()));
    rig.end_iteration();
    let view = rig.bus.view();
    assert!(view.is_mine(6_000) && !view.is_mine(7_000));
    assert_eq!(rig.sent(), ["Heartbeat"; 3], "to each node");
    assert_eq!(host.0.borrow().begun, 2);
    assert!((first..later[0]).contains(&rig.bus.saved_version()));
    host.end(Ok(()));
    rig.end_iteration();
    assert!([7_000, 8_000].map(|slot| rig.bus.view().is_mine(slot)) == [true; 2]);
    assert_eq!(rig.sent(), ["Heartbeat"; 6]);
    assert!(rig.bus.is_settled() && rig.bus.saved_version() >= later[1]);
}

#[test]
fn messages_do_not_wait_for_a_change_that_was_none() {
    let (mut rig, host) = slow_rig();
    rig.bus.state.take_new_epoch();
    rig.end_iteration();
    rig.bus.state.is_unsaved = true;
    rig.bus.state.announce();
    rig.end_iteration();
    assert!(rig.sent().is_empty() && rig.bus.links_memory() > 0);
    host.end(Ok(()));
    rig.end_iteration();
    assert_eq!(host.0.borrow().begun, 1);
    assert_eq!(rig.sent(), ["Heartbeat"; 3]);
}

#[test]
fn lost_slots_are_not_served_while_the_file_is_written() {
    let (mut rig, host) = slow_rig();
    let key = rig.bus.state.table.find(id(2)).expect("a member");
    let lost: SlotSet = (4_000..=10_000).collect();
    rig.apply_claim(key, 50, &lost);
    rig.end_iteration();
    assert!(host.0.borrow().is_busy);
    assert!(rig.bus.view().is_mine(3_999) && !rig.bus.view().is_mine(4_000));
}

#[test]
fn lost_slots_are_not_served_while_a_new_one_waits_for_the_file() {
    let (mut rig, host) = slow_rig();
    let new: SlotSet = std::iter::once(6_000).collect();
    rig.bus.adopt_slots(&new).expect("a primary");
    rig.end_iteration();
    let key = rig.bus.state.table.find(id(3)).expect("a member");
    let lost: SlotSet = (4_000..=5_000).collect();
    rig.apply_claim(key, 50, &lost);
    rig.end_iteration();
    let is_mine = |rig: &Rig, slot| rig.bus.view().is_mine(slot);
    assert!(is_mine(&rig, 3_999) && !is_mine(&rig, 4_000) && !is_mine(&rig, 6_000));
    assert_eq!(
        rig.bus.view().owner(4_000).map(|owner| owner.id),
        Some(id(3))
    );
    for _ in 0..2 {
        host.end(Ok(()));
        rig.end_iteration();
        assert!(!is_mine(&rig, 4_000));
    }
    assert!(is_mine(&rig, 6_000));
}

#[test]
fn a_node_whose_file_cannot_be_written_at_the_start_knows_its_last_vote() {
    let mut parts = parts(1);
    parts.record.last_vote_epoch = 3;
    parts.host = Box::new(FullDisk);
    parts.settings.ends_without_file = false;
    let node = ClusterBus::new(parts, Now::default());
    assert_eq!(node.state.last_vote_epoch, 3);
}

#[test]
fn slots_that_others_have_taken_are_not_served_while_the_file_is_written() {
    let (mut rig, host) = slow_rig();
    let mine: SlotSet = std::iter::once(6_000).collect();
    rig.bus.adopt_slots(&mine).expect("a primary");
    rig.end_iteration();
    let key = rig.bus.state.table.find(id(2)).expect("a member");
    let lost: SlotSet = (4_000..=10_000).collect();
    rig.apply_claim(key, 50, &lost);
    rig.end_iteration();
    let view = rig.bus.view();
    assert!(view.is_mine(3_999) && !view.is_mine(4_000) && !view.is_mine(6_000));
    host.end(Ok(()));
    rig.end_iteration();
    assert!(!rig.bus.view().is_mine(6_000), "an older view comes back");
}

#[test]
fn a_node_that_cannot_write_its_file_ends_in_silence_or_goes_on_without_votes() {
    for ends in [true, false] {
        let (mut rig, host) = slow_rig();
        rig.bus.state.settings.ends_without_file = ends;
        rig.bus.state.take_new_epoch();
        rig.bus.state.announce();
        rig.bus
            .state
            .broadcast(&Body::VoteRequest, MessageFlags::default());
        rig.end_iteration();
        assert!(rig.sent().is_empty());
        host.end(Err(HostError::new(
            ErrorKind::NoSpace,
            "No space left on device",
        )));
        rig.end_iteration();
        assert_eq!(rig.bus.is_finished(), ends);
        assert_eq!(rig.bus.failure().is_some(), ends);
        let heartbeats = if ends { 0 } else { 3 };
        assert_eq!(rig.sent(), vec!["Heartbeat"; heartbeats]);
    }
}

/// Counts how often the file is written.
#[derive(Debug)]
struct CountingHost(Rc<std::cell::Cell<u32>>);

impl ClusterHost for CountingHost {
    fn log(&mut self, _event: LogEvent, _line: &str) {}

    fn save(&mut self, _text: &str) -> Result<(), HostError> {
        self.0.set(self.0.get() + 1);
        Ok(())
    }
}

#[test]
fn file_is_written_only_if_a_restart_would_lose_something() {
    let mut rig = Rig::new(1);
    let saves = Rc::new(std::cell::Cell::new(0));
    rig.bus.state.host = Box::new(CountingHost(Rc::clone(&saves)));
    assert!(rig.save());
    assert_eq!(saves.get(), 0, "the rig has written it");
    rig.bus.state.take_new_epoch();
    assert!(rig.save() && rig.save());
    assert_eq!(saves.get(), 1);
    let node = rig
        .bus
        .state
        .table
        .keys()
        .into_iter()
        .max()
        .expect("a node");
    let node = rig.bus.state.table.get_mut(node).expect("a node");
    node.pong_received_at = Some(Micros(1));
    assert!(rig.save());
    assert_eq!(saves.get(), 1);
}

/// A PING of the second node, which calls itself `hostname`.
fn ping(hostname: &[u8]) -> Vec<u8> {
    let slots: SlotSet = (5001..=10_000).collect();
    let header = Header {
        address: NodeAddress {
            name: None,
            port: 6379,
            secondary_port: 0,
            bus_port: 16_379,
            ip: None,
        },
        current_epoch: 4,
        config_epoch: 2,
        offset: 0,
        sender: id(2),
        slots: slots.bits(),
        primary: None,
        flags: NodeFlags::PRIMARY,
        is_cluster_ok: true,
        message_flags: MessageFlags::EXTENSIONS,
    };
    let mut facts = Vec::new();
    Extension::Hostname(hostname).write(&mut facts);
    let extensions = Extensions::new(1, &facts);
    let ping = Body::Heartbeat(Heartbeat::Ping, Gossip::default(), extensions);
    let mut bytes = Vec::new();
    message::write(&mut bytes, &header, &ping);
    bytes
}

#[test]
fn what_other_nodes_announce_is_written_once_a_second() {
    let mut rig = Rig::new(1);
    let conn = rig.accept();
    let announce = |rig: &mut Rig, name: &[u8]| {
        rig.send(conn, &mut ping(name));
        rig.end_iteration();
    };
    announce(&mut rig, b"first");
    assert!(rig.save());
    let saves = Rc::new(std::cell::Cell::new(0));
    rig.bus.state.host = Box::new(CountingHost(Rc::clone(&saves)));
    for name in [b"second", b"third-"] {
        announce(&mut rig, name);
    }
    assert_eq!(saves.get(), 0);
    rig.now.monotonic = rig.now.monotonic.plus(ANNOUNCED_SAVE_PAUSE);
    rig.end_iteration();
    assert_eq!(saves.get(), 1);
    let saved = rig.bus.saves.last_written();
    assert!(saved.contains("third-"), "{saved}");
}

#[test]
fn a_connection_that_never_opens_is_replaced_although_its_node_is_heard() {
    let mut rig = Rig::new(1);
    rig.is_cut = true;
    let conn = rig.accept();
    for _ in 0..30 {
        rig.now.monotonic = rig.now.monotonic.plus(Micros::from_secs(1));
        rig.send(conn, &mut ping(b""));
        rig.end_iteration();
    }
    let node = Endpoint::Ip("10.0.0.2:16379".parse().expect("an address"));
    let attempts = rig.attempts.iter().filter(|peer| **peer == node);
    // The first one, and one in each half of the node timeout.
    assert_eq!(attempts.count(), 4);
}

#[test]
fn silent_strangers_keep_no_node_out() {
    let mut rig = Rig::new(1);
    for _ in 0..500 {
        rig.accept();
    }
    let nodes = rig.bus.state.table.len();
    assert_eq!(rig.conns.len(), 100 + nodes);
    assert!(answers(&mut rig));
}

#[test]
fn a_stranger_cannot_make_a_node_keep_more_than_a_heartbeat() {
    let mut rig = Rig::new(1);
    let most = rig.bus.state.stranger_bytes_max();
    for (announced, is_open) in [(most, true), (most + 1, false)] {
        let conn = rig.accept();
        let mut message = ping(b"");
        let length = u32::try_from(announced).unwrap();
        message[4..8].copy_from_slice(&length.to_be_bytes());
        rig.send(conn, &mut message);
        assert_eq!(rig.bus.has_connection(conn), is_open, "{announced} bytes");
    }
    // A stranger that asks again and again, and reads no answer.
    let conn = rig.accept();
    for _ in 0..100 {
        rig.send(conn, &mut stranger_ping());
    }
    assert!(!rig.bus.has_connection(conn));
}

#[test]
fn a_node_that_had_failed_before_this_one_joined_can_be_forgotten() {
    let mut rig = Rig::new(1);
    let refused = rig.bus.forget(id(7));
    assert_eq!(refused, Err(Refused(format!("Unknown node {}", id(7)))));
    let entry = GossipEntry {
        node: id(7),
        ping_sent_secs: 0,
        pong_received_secs: 0,
        address: NodeAddress {
            ip: "10.0.0.7".parse().ok(),
            name: None,
            port: 1,
            secondary_port: 0,
            bus_port: 2,
        },
        flags: NodeFlags::PRIMARY.union(NodeFlags::FAILED),
    };
    rig.bus
        .members
        .on_told_address(&mut rig.bus.state, None, &entry);
    // Its connection opens in this rig, but it never answers.
    for _ in 0..3 {
        let span = rig.bus.state.settings.node_timeout;
        rig.now.monotonic = rig.now.monotonic.plus(span);
        rig.end_iteration();
    }
    assert_eq!(rig.bus.forget(id(7)), Ok(()));
    let nodes = rig.bus.state.table.len();
    rig.bus
        .members
        .on_told_address(&mut rig.bus.state, None, &entry);
    assert_eq!(rig.bus.state.table.len(), nodes, "it must stay away");
}

#[test]
fn the_node_timeout_counts_from_when_the_ping_has_left() {
    for iteration_secs in [0, 20] {
        let mut rig = Rig::new(1);
        rig.connect();
        let began = rig.now.monotonic;
        let ended = began.plus(Micros::from_secs(iteration_secs));
        rig.bus.restart_silences(began, ended);

        rig.now.monotonic = ended.plus(rig.bus.state.settings.node_timeout);
        rig.end_iteration();
        assert_eq!(rig.bus.state.table.suspected().count(), 0);

        rig.now.monotonic = rig.bus.pings.tick_due();
        rig.end_iteration();
        assert_eq!(rig.bus.state.table.suspected().count(), 3);
    }
}

#[test]
fn only_a_node_that_has_started_as_a_primary_pauses_after_its_start() {
    let mut primary = Rig::new(1);
    primary.connect();
    assert!(!primary.bus.state.is_ok);

    let text = record().write().replace("myself,", "");
    let text = text.replace(" slave ", " myself,slave ");
    let options = BusOptions {
        record: ClusterRecord::read(text.as_bytes()).expect("a whole file"),
        ..parts(1)
    };
    let mut replica = Rig::new(1);
    replica.bus = ClusterBus::new(options, replica.now);
    replica.connect();
    assert!(replica.bus.state.is_ok);

    let bus = &mut replica.bus;
    bus.state.take_new_epoch();
    bus.ownership.take_over(&mut bus.state);
    replica.end_iteration();
    assert!(replica.bus.state.table.me().has_slots());
    assert!(replica.bus.state.is_ok);
}
