//! What clients see of a primary that has lost its majority.

use super::script::{await_reply, nominate, say, shard};
use dovetail_base::Micros;
use dovetail_tests::sim::cluster::{Cluster, NodeId};
use dovetail_tests::sim::{SimPeer, Traffic};
use dovetail_tests::value::request;

const MOMENT: Micros = Micros::from_millis(50);
/// An idle primary begins a round each second, and waits another second for it.
pub(super) const DETECTION: Micros = Micros::from_millis(2200);
const REFUSAL: &str = "-READONLY No majority";

/// A client that keeps its connection.
pub(super) struct Connection(SimPeer);

impl Connection {
    /// Connects, sends these commands, and discards the replies that come at once.
    pub(super) fn open(cluster: &mut Cluster, node: NodeId, commands: &str) -> Self {
        let mut connection = Self(cluster.post(node, &["PING"]).expect("it listens"));
        connection.say(cluster, commands);
        connection
    }

    /// Sends commands, which are separated by commas. Returns what [`Self::received`] does a moment later.
    pub(super) fn say(&mut self, cluster: &mut Cluster, commands: &str) -> String {
        for command in commands.split(", ") {
            self.0.write(&request(&Vec::from_iter(command.split(' '))));
        }
        // The clock jumps to the next timer, so a single step would end before the server has replied.
        cluster.run_until(MOMENT, Micros::from_millis(1), &mut |_| false);
        self.received()
    }

    /// The bytes that have arrived since the last call, followed by `<closed>` if the connection has ended.
    pub(super) fn received(&mut self) -> String {
        let mut bytes = Vec::new();
        loop {
            match self.0.read(&mut bytes) {
                Some(0) => break,
                Some(_) => {}
                None => break bytes.extend(b"<closed>"),
            }
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

#[track_caller]
pub(super) fn assert_sent_away(received: &str, error: &str) {
    let is_sent_away = received.starts_with(error) && received.ends_with("\r\n<closed>");
    assert!(is_sent_away, "{received:?}");
}

#[test]
fn a_cut_off_primary_ends_all_waits_and_subscriptions() {
    let cluster = &mut Cluster::new(0);
    let [primary, replicas @ ..] = shard(cluster, &[]);
    say(cluster, primary, "XGROUP CREATE stream g $ MKSTREAM");
    let waits = [
        ("BLPOP jobs 0", REFUSAL),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS stream >", REFUSAL),
        ("XREAD BLOCK 0 STREAMS stream $", REFUSAL),
        ("WAIT 3 0", "-UNCERTAIN "),
        ("WAITAOF 0 3 0", "-UNCERTAIN "),
    ];
    let mut blocked = waits.map(|(wait, _)| Connection::open(cluster, primary, wait));
    let mut listeners = [
        "SUBSCRIBE news",
        "PSUBSCRIBE *",
        "HELLO 3, CLIENT TRACKING ON",
    ]
    .map(|commands| Connection::open(cluster, primary, commands));
    cluster.run_for(DETECTION);
    for connection in blocked.iter_mut().chain(&mut listeners) {
        assert_eq!(connection.received(), "", "the primary still serves");
    }

    cluster.partition(&[primary], &replicas, Traffic::Held);
    cluster.run_for(DETECTION);
    for (connection, (_, error)) in blocked.iter_mut().zip(waits) {
        assert_sent_away(&connection.received(), error);
    }
    for connection in &mut listeners {
        assert_eq!(connection.received(), "<closed>");
    }

    // Latecomers are sent away too.
    for commands in ["SUBSCRIBE news", "WAIT 3 0"] {
        let mut late = Connection::open(cluster, primary, commands);
        cluster.run_for(DETECTION);
        assert!(late.received().ends_with("<closed>"), "{commands}");
    }
}

#[test]
fn a_cut_off_primary_disconnects_only_the_clients_that_it_refuses() {
    let cluster = &mut Cluster::new(0);
    let [primary, replicas @ ..] = shard(cluster, &[]);
    let [mut writer, mut publisher, mut in_multi, mut operator] =
        ["SET k v", "PUBLISH news 1", "MULTI", "INFO"]
            .map(|commands| Connection::open(cluster, primary, commands));
    let mut switches = Connection::open(cluster, primary, "SUBSCRIBE +switch-master");
    cluster.partition(&[primary], &replicas, Traffic::Held);
    cluster.run_for(DETECTION);

    assert_sent_away(&writer.say(cluster, "SET k w"), REFUSAL);
    assert_sent_away(&publisher.say(cluster, "PUBLISH news 2"), REFUSAL);
    assert!(in_multi.say(cluster, "SET k w").ends_with("no data.\r\n"));
    assert_sent_away(&in_multi.say(cluster, "EXEC"), "-EXECABORT ");

    let chores = "CONFIG SET hz 20, REPLCONF listening-port 1";
    assert_eq!(operator.say(cluster, chores), "+OK\r\n+OK\r\n");
    cluster.run_for(DETECTION);
    assert_eq!(switches.received(), "");
    assert_eq!(operator.say(cluster, "PING"), "+PONG\r\n");
}

#[test]
fn a_demoted_primary_disconnects_the_clients_that_took_it_for_the_primary() {
    let cluster = &mut Cluster::new(0);
    let [old, new, other] = shard(cluster, &[]);
    let [mut writer, mut publisher, mut subscriber, mut operator] =
        ["SET k v", "PUBLISH news 1", "SUBSCRIBE news", "INFO"]
            .map(|commands| Connection::open(cluster, old, commands));
    nominate(cluster, new, &[other, old]);
    await_reply(cluster, new, "SET k w", "+OK");

    assert_sent_away(&writer.say(cluster, "SET k x"), "-READONLY ");
    assert_sent_away(&publisher.say(cluster, "PUBLISH news 2"), "-READONLY ");
    assert_eq!(subscriber.received(), "<closed>");
    assert_eq!(operator.say(cluster, "PING"), "+PONG\r\n");

    // A client that has chosen a replica knows what it talks to.
    let mut reader = Connection::open(cluster, old, "GET k");
    let replies = reader.say(cluster, "READONLY, EXISTS k");
    assert_eq!(replies, "+OK\r\n:1\r\n");
}

#[test]
fn blocked_clients_stay_while_their_primary_begins_a_new_epoch() {
    let cluster = &mut Cluster::new(0);
    let [primary, ..] = shard(cluster, &[]);
    let mut worker = Connection::open(cluster, primary, "BLPOP jobs 0");
    say(cluster, primary, "CONFIG SET quorum-lease-ms 2000");
    await_reply(cluster, primary, "RPUSH jobs a", ":1");
    cluster.run_for(MOMENT);
    assert_eq!(worker.received(), "*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
}
