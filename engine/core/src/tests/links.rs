//! Connections with replication links. The test plays a log between the servers.

use super::delayed_replies::{OneReplica, REFUSED};
use super::replication::{HISTORY, acknowledge, answers, attach_replica, info, rig_with};
use super::*;
use dovetail_base::DbIndex;
use dovetail_seam::replication::{
    AckPolicyEntry, Boundary, LINK_HOST, LinkConnection, LinkEvent, LinkRole, LinkStatus,
    LinkUpdate, OpenLink, ReplicationLink, Upstream,
};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

/// The events and bytes that a link and the engine have sent each other.
#[derive(Debug, Default)]
struct Wire {
    events: VecDeque<LinkEvent>,
    received: Vec<u8>,
    boundary: Option<Boundary>,
    unsent: usize,
    is_closed: bool,
}

#[derive(Debug, Default)]
struct FakeLog {
    /// Connections that the engine has not accepted yet.
    opened: Vec<Connection>,
    /// The one that the engine has opened last.
    followed: Option<Rc<RefCell<Wire>>>,
    roles: Vec<LinkRole>,
    state: Option<&'static str>,
}

#[derive(Debug)]
struct Connection(Rc<RefCell<Wire>>);

impl LinkConnection for Connection {
    fn next_event(&mut self) -> Option<LinkEvent> {
        self.0.borrow_mut().events.pop_front()
    }

    fn send(&mut self, output: &ReplyBuf, boundary: Option<Boundary>) {
        let mut wire = self.0.borrow_mut();
        wire.received.extend(output.to_vec());
        wire.boundary = boundary;
    }

    fn unsent(&self) -> usize {
        self.0.borrow().unsent
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.borrow_mut().is_closed = true;
    }
}

#[derive(Debug)]
struct FakeLink(Rc<RefCell<FakeLog>>);

impl FakeLink {
    fn open(log: &Rc<RefCell<FakeLog>>) -> OpenLink {
        OpenLink {
            link: Box::new(Self(Rc::clone(log))),
            confirms_primary: true,
        }
    }
}

impl Upstream for FakeLink {
    fn connect(&mut self) -> Box<dyn LinkConnection> {
        let wire = Rc::default();
        self.0.borrow_mut().followed = Some(Rc::clone(&wire));
        Box::new(Connection(wire))
    }
}

impl ReplicationLink for FakeLink {
    fn set_role(&mut self, role: LinkRole) {
        self.0.borrow_mut().roles.push(role);
    }

    fn next_update(&mut self, _now: Micros) -> Option<LinkUpdate> {
        let connection = self.0.borrow_mut().opened.pop()?;
        Some(LinkUpdate::Connected(Box::new(connection)))
    }

    fn status(&self) -> LinkStatus {
        LinkStatus {
            state: self.0.borrow().state.unwrap_or("testing"),
            sequence: 7,
            problem: String::new(),
        }
    }

    fn upstream(&mut self) -> Option<&mut dyn Upstream> {
        Some(self)
    }
}

/// An engine with a link, and a client.
fn rig_with_link() -> (Rig, usize, Rc<RefCell<FakeLog>>) {
    let (mut rig, client) = rig_with(&[(b"repl-diskless-sync-delay", b"0")]);
    let log = Rc::default();
    let link = FakeLink::open(&log);
    rig.engine.server.replication.set_link(Some(link));
    rig.end_iteration();
    (rig, client, log)
}

/// An engine that has started without files and with a link, and a client.
fn restarted_rig() -> (Rig, usize, Rc<RefCell<FakeLog>>) {
    let log = Rc::default();
    let mut options = parts_with(&[(b"repl-diskless-sync-delay", b"0")]);
    options.replication_link = Some(FakeLink::open(&log));

    let mut rig = Rig::with(options);
    let client = rig.connect();
    (rig, client, log)
}

/// The link reports that it has `HISTORY` up to offset 100. Returns the connection on which the engine then follows it.
fn offer(rig: &mut Rig, log: &Rc<RefCell<FakeLog>>) -> Rc<RefCell<Wire>> {
    let wire = Rc::default();
    log.borrow_mut().opened.push(Connection(Rc::clone(&wire)));
    rig.end_iteration();
    let position = format!("{HISTORY}:100");
    send(
        &wire,
        &super::wire(&[b"REPLCONF", b"keeps-data", position.as_bytes()]),
    );
    rig.end_iteration();
    assert_eq!(received(&wire), "+OK\r\n");

    rig.advance_ms(2_000);
    rig.end_iteration();
    log.borrow_mut().followed.take().unwrap()
}

/// Answers the engine's request for changes with a snapshot at the offered position, in which `a` is 1.
fn give_back(rig: &mut Rig, wire: &Rc<RefCell<Wire>>) {
    send(wire, answers(&received(wire), "").as_bytes());
    rig.end_iteration();

    let snapshot = snapshot_loading::snapshot(&["SET a 1"]);
    let reply = format!("+FULLRESYNC {HISTORY} 100\r\n${}\r\n", snapshot.len());
    send(wire, &[reply.as_bytes(), &snapshot].concat());
    for _ in 0..5 {
        rig.end_iteration();
    }
}

fn assert_serves_no_data(rig: &mut Rig, client: usize) {
    for request in ["GET a", "DBSIZE", "SET a 2", "EVAL return(1) 0"] {
        let reply = rig.run(client, &[request]);
        assert!(
            reply.starts_with("-LOADING The replication log"),
            "{request}: {reply}"
        );
    }
    assert_eq!(rig.run(client, &["PING"]), "+PONG\r\n");
}

fn send(wire: &Rc<RefCell<Wire>>, bytes: &[u8]) {
    let event = LinkEvent::Received(bytes.to_vec());
    wire.borrow_mut().events.push_back(event);
}

fn received(wire: &Rc<RefCell<Wire>>) -> String {
    let bytes = std::mem::take(&mut wire.borrow_mut().received);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The link asks for the changes behind the present position, as a replica.
fn subscribe(rig: &mut Rig, log: &Rc<RefCell<FakeLog>>) -> Rc<RefCell<Wire>> {
    let wire = Rc::default();
    log.borrow_mut().opened.push(Connection(Rc::clone(&wire)));
    let id = rig.engine.server.replication.id();
    let next = (rig.engine.server.replication.backlog().end() + 1).to_string();
    send(
        &wire,
        &super::wire(&[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"]),
    );
    send(
        &wire,
        &super::wire(&[b"PSYNC", id.as_bytes(), next.as_bytes()]),
    );
    rig.end_iteration();
    wire
}

#[test]
fn a_link_gets_the_stream_as_a_replica_but_does_not_count_as_one() {
    let (mut rig, client, log) = rig_with_link();
    assert_eq!(log.borrow().roles, [LinkRole::ReturnedPrimary]);
    let wire = subscribe(&mut rig, &log);
    let id = rig.engine.server.replication.id();
    assert_eq!(received(&wire), format!("+OK\r\n+CONTINUE {id}\r\n"));
    assert_eq!(rig.run(client, &["SET a 1"]), "+OK\r\n");
    let changes = received(&wire);
    assert!(
        changes.ends_with("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n"),
        "{changes}"
    );
    let offset = rig.engine.server.replication.backlog().end();
    let db = DbIndex(0);
    assert_eq!(wire.borrow().boundary, Some(Boundary { offset, db }));
    assert_eq!(info(&mut rig, client, "connected_slaves"), "0");
    assert_eq!(info(&mut rig, client, "replication_log_state"), "testing");
    assert_eq!(rig.run(client, &["WAIT 1 1"]), "");
    rig.advance_ms(2);
    assert_eq!(rig.received(client), ":0\r\n");
}

#[test]
fn changes_stay_in_the_backlog_until_the_link_needs_them_no_more() {
    let (mut rig, client, log) = rig_with_link();
    assert_eq!(
        rig.run(client, &["CONFIG SET repl-backlog-size 1"]),
        "+OK\r\n"
    );
    let wire = subscribe(&mut rig, &log);
    let value = "v".repeat(50_000);
    for _ in 0..10 {
        rig.run(client, &[&format!("SET a {value}")]);
        let mut wire = wire.borrow_mut();
        wire.unsent += std::mem::take(&mut wire.received).len();
    }
    assert!(rig.engine.server.replication.backlog().len() >= 500_000);
    wire.borrow_mut().unsent = 0;
    rig.end_iteration();
    rig.run(client, &["SET a 1"]);
    assert!(rig.engine.server.replication.backlog().len() < 100_000);
}

#[test]
fn a_link_that_closes_is_forgotten_and_one_that_the_engine_closes_learns_it() {
    let (mut rig, client, log) = rig_with_link();
    let wire = subscribe(&mut rig, &log);
    wire.borrow_mut().events.push_back(LinkEvent::Closed);
    rig.end_iteration();
    rig.end_iteration();
    assert!(wire.borrow().is_closed && rig.engine.server.replication.replicas().is_empty());
    let wire = subscribe(&mut rig, &log);
    assert_eq!(rig.run(client, &["REPLICAOF 127.0.0.1 7000"]), "+OK\r\n");
    rig.end_iteration();
    rig.end_iteration();
    assert!(wire.borrow().is_closed && rig.engine.server.replication.replicas().is_empty());
    assert_eq!(log.borrow().roles.last(), Some(&LinkRole::Replica));
}

#[test]
fn a_server_without_a_link_refuses_to_follow_one() {
    let (mut rig, client) = rig_with(&[]);
    let reply = rig.run(client, &[&format!("REPLICAOF {LINK_HOST} 0")]);
    assert!(reply.starts_with("-ERR This server has no"), "{reply}");
    assert_eq!(info(&mut rig, client, "role"), "master");
}

#[test]
fn a_server_follows_a_link_like_a_primary() {
    let (mut rig, client, log) = rig_with_link();
    let line = format!("REPLICAOF {LINK_HOST} 0");
    assert_eq!(rig.run(client, &[&line]), "+OK\r\n");
    rig.end_iteration();
    let wire = log.borrow().followed.clone().unwrap();
    let greetings = received(&wire);
    send(&wire, answers(&greetings, "").as_bytes());
    rig.end_iteration();
    assert!(received(&wire).contains("PSYNC"));
    send(&wire, format!("+CONTINUE {HISTORY}\r\n").as_bytes());
    send(&wire, &super::wire(&[b"SET", b"a", b"1"]));
    rig.end_iteration();
    assert_eq!(info(&mut rig, client, "master_link_status"), "up");
    assert_eq!(rig.run(client, &["GET a"]), "$1\r\n1\r\n");
    // A command that arrives together with the end of the connection is executed.
    send(&wire, &super::wire(&[b"SET", b"a", b"2"]));
    wire.borrow_mut().events.push_back(LinkEvent::Closed);
    rig.end_iteration();
    assert_eq!(rig.run(client, &["GET a"]), "$1\r\n2\r\n");
    assert!(wire.borrow().is_closed);
    // The log may have more than this server has read, so the write waits.
    assert_eq!(rig.run(client, &["REPLICAOF NO ONE", "SET a 3"]), "+OK\r\n");
    assert_eq!(log.borrow().roles.last(), Some(&LinkRole::ReturnedPrimary));
}

#[test]
fn a_promoted_follower_writes_at_once_if_its_link_gives_no_data_back() {
    let mut rig = Rig::with(parts_with_link(&[], &Rc::default()));
    let client = rig.connect();
    let line = format!("REPLICAOF {LINK_HOST} 0");
    assert_eq!(rig.run(client, &[&line]), "+OK\r\n");
    rig.end_iteration();

    let replies = rig.run(client, &["REPLICAOF NO ONE", "SET a 1"]);
    assert_eq!(replies, "+OK\r\n+OK\r\n");
}

#[test]
fn a_follower_catches_up_until_it_has_executed_what_its_link_has_sent() {
    let log = Rc::default();
    let mut rig = Rig::with(parts_with_link(&[], &log));
    let client = rig.connect();
    rig.run(client, &[&format!("REPLICAOF {LINK_HOST} 0")]);
    rig.end_iteration();
    log.borrow_mut().state = Some(LinkStatus::FOLLOWING);
    let state = |rig: &mut Rig| info(rig, client, "replication_log_state");
    assert_eq!(state(&mut rig), "catching-up");

    let wire = log.borrow().followed.clone().unwrap();
    give_back(&mut rig, &wire);
    assert_eq!(state(&mut rig), "following");

    rig.run(client, &["CLIENT PAUSE 100000 WRITE"]);
    send(&wire, &super::wire(&[b"SET", b"a", b"2"]));
    rig.end_iteration();
    assert_eq!(state(&mut rig), "catching-up");

    rig.run(client, &["CLIENT UNPAUSE"]);
    rig.end_iteration();
    assert_eq!(state(&mut rig), "following");
    assert_eq!(rig.run(client, &["GET a"]), "$1\r\n2\r\n");
}

#[test]
fn a_server_without_data_reads_the_log_before_it_writes_to_it() {
    let (mut rig, client, log) = restarted_rig();
    let wire = Rc::default();
    log.borrow_mut().opened.push(Connection(Rc::clone(&wire)));
    rig.end_iteration();
    let position = format!("{HISTORY}:100");
    send(
        &wire,
        &super::wire(&[b"REPLCONF", b"keeps-data", position.as_bytes()]),
    );
    rig.end_iteration();
    assert_eq!(received(&wire), "+OK\r\n");
    rig.advance_ms(2_000);
    rig.end_iteration();
    let wire = log.borrow().followed.clone().unwrap();
    let refusal = rig.run(client, &["GET a"]);
    assert!(refusal.starts_with("-NOREPLICAS "), "{refusal}");
    send(&wire, answers(&received(&wire), "").as_bytes());
    rig.end_iteration();
    let changes = super::wire(&[b"SET", b"a", b"1"]);
    let begin = 100 - changes.len();
    let snapshot = snapshot_loading::snapshot(&["SET b 2"]);
    let reply = format!("+FULLRESYNC {HISTORY} {begin}\r\n${}\r\n", snapshot.len());
    send(&wire, &[reply.as_bytes(), &snapshot].concat());
    rig.end_iteration();
    rig.end_iteration();
    assert_eq!(info(&mut rig, client, "role"), "slave");
    send(&wire, &changes);
    rig.end_iteration();
    rig.end_iteration();
    assert_eq!(info(&mut rig, client, "role"), "master");
    assert_eq!(
        rig.run(client, &["MGET a b"]),
        "*2\r\n$1\r\n1\r\n$1\r\n2\r\n"
    );
    assert_eq!(log.borrow().roles.last(), Some(&LinkRole::Primary));
}

#[test]
fn requests_after_a_restart_wait_for_the_data_of_the_log() {
    let (mut rig, writer, log) = restarted_rig();
    let reader = rig.connect();
    assert_eq!(rig.run(writer, &["SET early 1"]), "");
    assert_eq!(rig.run(reader, &["GET a"]), "");

    let wire = offer(&mut rig, &log);
    give_back(&mut rig, &wire);

    assert_eq!(rig.received(writer), "+OK\r\n");
    assert_eq!(rig.received(reader), "$1\r\n1\r\n");
    assert_eq!(log.borrow().roles.last(), Some(&LinkRole::Primary));
}

#[test]
fn requests_after_a_first_start_run_when_the_log_asks_for_changes() {
    let (mut rig, client, log) = restarted_rig();
    assert_eq!(rig.run(client, &["SET a 1"]), "");

    subscribe(&mut rig, &log);
    rig.end_iteration();
    assert_eq!(rig.received(client), "+OK\r\n");
}

#[test]
fn a_restarted_primary_serves_no_data_however_long_its_log_is_away() {
    let (mut rig, client, log) = restarted_rig();
    assert_eq!(rig.run(client, &["SET early 1"]), "");
    rig.advance_ms(3_600_000);
    rig.end_iteration();
    assert!(rig.received(client).starts_with("-LOADING "));
    assert_serves_no_data(&mut rig, client);

    let wire = offer(&mut rig, &log);
    give_back(&mut rig, &wire);
    assert_eq!(rig.run(client, &["GET a"]), "$1\r\n1\r\n");
}

#[test]
fn a_restarted_primary_that_its_log_refuses_waits_for_an_operator() {
    let (mut rig, client, log) = restarted_rig();
    log.borrow_mut().state = Some(LinkStatus::REFUSED);
    rig.end_iteration();
    assert_serves_no_data(&mut rig, client);
    rig.advance_ms(3_600_000);
    assert_serves_no_data(&mut rig, client);

    assert_eq!(rig.run(client, &["REPLICAOF NO ONE"]), "+OK\r\n");
    assert_eq!(rig.run(client, &["SET a 1"]), "+OK\r\n");
}

#[test]
fn a_restarted_primary_that_cannot_read_its_log_compares_again() {
    let (mut rig, client, log) = restarted_rig();
    let wire = offer(&mut rig, &log);
    rig.advance_ms(6_000);
    wire.borrow_mut().events.push_back(LinkEvent::Closed);
    for _ in 0..3 {
        rig.end_iteration();
    }
    assert_eq!(log.borrow().roles.last(), Some(&LinkRole::ReturnedPrimary));
    assert_eq!(rig.run(client, &["GET a"]), "");

    let wire = offer(&mut rig, &log);
    give_back(&mut rig, &wire);
    assert_eq!(rig.received(client), "$1\r\n1\r\n");
}

/// It has the name that its policy reports, but does not make the shard linearizable.
static AFTER_LINK: &[AckPolicyEntry] =
    &[AckPolicyEntry::new("quorum", |_, _| Box::new(OneReplica::default())).waiting_for_link()];

/// The options of an engine that has the policy [`AFTER_LINK`], and a link that cannot give data back.
fn parts_with_link(settings: &[(&[u8], &[u8])], log: &Rc<RefCell<FakeLog>>) -> EngineOptions {
    let mut options = parts_with(settings);
    options.ack_policies = AFTER_LINK;
    options.replication_link = Some(OpenLink {
        confirms_primary: false,
        ..FakeLink::open(log)
    });
    options
}

/// An engine whose replies wait for its link, a client, and the link's connection.
fn rig_waiting_for_link() -> (Rig, usize, Rc<RefCell<Wire>>) {
    let log = Rc::default();
    let mut rig = Rig::with(parts_with_link(&[(b"replication-mode", b"quorum")], &log));
    let client = rig.connect();
    rig.end_iteration();
    let wire = subscribe(&mut rig, &log);
    (rig, client, wire)
}

fn acknowledge_as_link(rig: &mut Rig, wire: &Rc<RefCell<Wire>>, offset: u64) {
    let offset = offset.to_string();
    send(
        wire,
        &super::wire(&[b"REPLCONF", b"ACK", offset.as_bytes()]),
    );
    rig.end_iteration();
}

#[test]
fn reply_leaves_when_the_link_has_acknowledged_its_write() {
    let (mut rig, client, wire) = rig_waiting_for_link();
    let other = rig.connect();
    assert_eq!(rig.run(client, &["SET a 1"]), "");
    let first = rig.engine.server.replication.backlog().end();
    assert_eq!(rig.run(other, &["SET b 1"]), "");

    acknowledge_as_link(&mut rig, &wire, first);
    assert_eq!(rig.received(client), "+OK\r\n");
    assert_eq!(rig.received(other), "");
}

#[test]
fn stalled_link_holds_replies_until_they_are_uncertain_whatever_replicas_have() {
    let (mut rig, client, _wire) = rig_waiting_for_link();
    let replica = attach_replica(&mut rig, 7001);
    assert_eq!(rig.run(client, &["SET a 1"]), "");
    let end = rig.engine.server.replication.backlog().end();
    acknowledge(&mut rig, replica, end);

    let timeout = rig.engine.config().replication.repl_ack_timeout_ms;
    rig.advance_ms(u64::from(timeout) - 1);
    assert_eq!(rig.received(client), "");
    rig.advance_ms(2);
    assert_eq!(rig.received(client), REFUSED);
}

#[test]
fn waiting_for_a_link_is_asynchronous_replication_in_all_else() {
    let (mut rig, client, wire) = rig_waiting_for_link();
    assert!(!rig.engine.server.replication.is_linearizable());
    assert_eq!(info(&mut rig, client, "replication_min_acks"), "0");
    let section = rig.run(client, &["INFO replication"]);
    assert!(!section.contains("master_takes_data_back"), "{section}");

    rig.run(client, &["SET a 1", "WAIT 1 1"]);
    let end = rig.engine.server.replication.backlog().end();
    acknowledge_as_link(&mut rig, &wire, end);
    rig.advance_ms(2);
    assert_eq!(rig.received(client), "+OK\r\n:0\r\n");
}

#[test]
fn policy_that_is_selected_later_knows_what_the_link_has() {
    let log = Rc::default();
    let mut rig = Rig::with(parts_with_link(&[], &log));
    let client = rig.connect();
    rig.end_iteration();
    let wire = subscribe(&mut rig, &log);
    assert_eq!(rig.run(client, &["SET a 1"]), "+OK\r\n");
    let end = rig.engine.server.replication.backlog().end();
    acknowledge_as_link(&mut rig, &wire, end);

    let lines = ["CONFIG SET replication-mode quorum", "GET a"];
    assert_eq!(rig.run(client, &lines), "+OK\r\n$1\r\n1\r\n");
    assert_eq!(rig.run(client, &["SET a 2"]), "");
}

#[test]
fn waiting_for_the_replication_log_is_refused() {
    let mut options = parts_with_link(&[], &Rc::default());
    options.config.replication.replication_log = b"nats://log".to_vec().into();
    let mut rig = Rig::with(options);
    let client = rig.connect();

    let reply = rig.run(client, &["CONFIG SET replication-mode quorum"]);
    assert!(reply.contains("combined with replication-log"), "{reply}");
    assert_eq!(rig.run(client, &["SET a 1"]), "+OK\r\n");
}

#[test]
fn neither_a_sync_nor_a_demotion_confirms_a_write_that_waits_for_the_link() {
    let (mut rig, client, _wire) = rig_waiting_for_link();
    assert_eq!(rig.run(client, &["SET a 1", "SYNC"]), "");

    let (writer, operator) = (rig.connect(), rig.connect());
    assert_eq!(rig.run(writer, &["SET b 1"]), "");
    assert_eq!(rig.run(operator, &["REPLICAOF 10.0.0.1 6379"]), "+OK\r\n");
    rig.end_iteration();
    assert_eq!(rig.received(writer), "");
    assert!(rig.peers[writer].closed.is_some());
}
