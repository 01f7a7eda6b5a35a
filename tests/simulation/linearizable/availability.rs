//! What clients and sentinels see of a primary that has lost its majority, and how the shard recovers.

use super::script::{await_reply, nominate, say, shard};
use crate::clusters::group::{Group, SOON};
use crate::clusters::monitored_group::{MonitoredGroup, NAME};
use dovetail_base::Micros;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};
use dovetail_tests::sim::{SimPeer, Traffic};
use dovetail_tests::value::request;

const MOMENT: Micros = Micros::from_millis(50);
/// An idle primary begins a round each second, and waits another second for it.
const DETECTION: Micros = Micros::from_millis(2200);
/// The longest time for a failover, with the sentinels' default timers.
const FAILOVER: Micros = Micros::from_secs(40);
const REFUSAL: &str = "-READONLY No majority";

/// A client that keeps its connection.
struct Connection(SimPeer);

impl Connection {
    /// Connects, sends these commands, and discards the replies that come at once.
    fn open(cluster: &mut Cluster, node: NodeId, commands: &str) -> Self {
        let mut connection = Self(cluster.post(node, &["PING"]).expect("it listens"));
        connection.say(cluster, commands);
        connection
    }

    /// Sends commands, which are separated by commas. Returns what [`Self::received`] does a moment later.
    fn say(&mut self, cluster: &mut Cluster, commands: &str) -> String {
        for command in commands.split(", ") {
            self.0.write(&request(&Vec::from_iter(command.split(' '))));
        }
        // The clock jumps to the next timer, so a single step would end before the server has replied.
        cluster.run_until(MOMENT, Micros::from_millis(1), &mut |_| false);
        self.received()
    }

    /// The bytes that have arrived since the last call, followed by `<closed>` if the connection has ended.
    fn received(&mut self) -> String {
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
fn assert_sent_away(received: &str, error: &str) {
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
    let mut hellos = Connection::open(cluster, primary, "SUBSCRIBE __sentinel__:hello");
    let mut switches = Connection::open(cluster, primary, "SUBSCRIBE +switch-master");
    cluster.partition(&[primary], &replicas, Traffic::Held);
    cluster.run_for(DETECTION);

    assert_sent_away(&writer.say(cluster, "SET k w"), REFUSAL);
    assert_sent_away(&publisher.say(cluster, "PUBLISH news 2"), REFUSAL);
    assert!(in_multi.say(cluster, "SET k w").ends_with("no data.\r\n"));
    assert_sent_away(&in_multi.say(cluster, "EXEC"), "-EXECABORT ");

    let chores = "CONFIG SET hz 20, REPLCONF listening-port 1, PUBLISH __sentinel__:hello hi";
    assert_eq!(operator.say(cluster, chores), "+OK\r\n+OK\r\n:1\r\n");
    cluster.run_for(DETECTION);
    assert!(hellos.received().ends_with("hi\r\n"));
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

/// A shard with three sentinels that have the default `failover-timeout` of three minutes.
fn monitored_shard(cluster: &mut Cluster, copies: usize) -> MonitoredGroup {
    let copies_line = format!("replication-copies {copies}");
    let durable = ["appendonly yes", "appendfsync always"];
    let lines = [
        &SOON[..],
        &durable,
        &["replication-mode quorum", &copies_line],
    ]
    .concat();
    let monitored = MonitoredGroup::without_clients(cluster, copies, &lines);
    for sentinel in &monitored.sentinels {
        let set = format!("SENTINEL SET {NAME} failover-timeout 180000");
        assert_eq!(say(cluster, *sentinel, &set), "+OK");
    }
    monitored
}

/// Waits until `sentinel` names one of `servers` as a healthy primary, and that server acknowledges a write.
#[track_caller]
fn await_service(cluster: &mut Cluster, sentinel: NodeId, servers: &[NodeId]) -> NodeId {
    let mut primary = None;
    cluster.run_until(FAILOVER, Micros::from_millis(200), &mut |cluster| {
        let named = MonitoredGroup::named_as_healthy(cluster, sentinel);
        let is_named = |node: &NodeId| Some(cluster.address(*node).to_string()) == named;
        let server = servers.iter().copied().find(is_named);
        primary = server.filter(|server| say(cluster, *server, "SET k v") == "+OK");
        primary.is_some()
    });
    primary.unwrap_or_else(|| panic!("no service\n{}", cluster.event_log()))
}

#[test]
fn a_sentinel_that_is_cut_off_with_the_primary_sends_clients_elsewhere() {
    let cluster = &mut Cluster::new(0);
    let monitored = monitored_shard(cluster, 3);
    let (servers, sentinels) = (&monitored.group.servers, &monitored.sentinels);
    let majority = [&servers[1..], &sentinels[1..]].concat();
    cluster.partition(&[servers[0], sentinels[0]], &majority, Traffic::Held);
    let primary = await_service(cluster, sentinels[1], &servers[1..]);

    cluster.run_for(Micros::from_secs(5));
    let flags = MonitoredGroup::field(cluster, sentinels[0], "flags");
    assert_eq!(flags.as_deref(), Some("s_down,master"));
    assert_eq!(MonitoredGroup::named(cluster, sentinels[0]), None);
    assert!(say(cluster, sentinels[0], "INFO").contains("status=sdown"));

    cluster.repair_all();
    await_service(cluster, sentinels[0], &[primary]);
}

#[test]
fn sentinels_do_not_alternate_between_two_servers_without_a_majority() {
    let cluster = &mut Cluster::new(0);
    let monitored = monitored_shard(cluster, 5);
    let (minority, majority) = monitored.group.servers.split_at(2);
    cluster.partition(minority, majority, Traffic::Held);
    // This unconfirmed write gives the minority the highest offsets.
    say(cluster, minority[0], "SET lost 1");
    await_service(cluster, monitored.sentinels[0], majority);
}

#[test]
fn the_crash_of_the_sentinel_that_leads_a_failover_does_not_stop_it_for_minutes() {
    let cluster = &mut Cluster::new(0);
    let monitored = monitored_shard(cluster, 3);
    let (servers, sentinels) = (&monitored.group.servers, &monitored.sentinels);
    // Without a majority of the servers, the leader waits before it selects a replica.
    cluster.kill(servers[0], CrashKind::Process);
    cluster.kill(servers[1], CrashKind::Process);
    let leader = await_failover_state(cluster, sentinels, "select_slave");

    cluster.kill(leader, CrashKind::Process);
    cluster.start(servers[1]);
    let survivor = sentinels.iter().find(|sentinel| **sentinel != leader);
    await_service(cluster, *survivor.expect("two are left"), &servers[1..]);
}

#[test]
fn a_failover_goes_on_when_the_selected_replica_is_lost() {
    let cluster = &mut Cluster::new(0);
    let monitored = monitored_shard(cluster, 5);
    let (servers, sentinels) = (&monitored.group.servers, &monitored.sentinels);
    say(cluster, servers[1], "CONFIG SET replica-priority 1");
    for sentinel in sentinels {
        // There is time for the crash before the leader knows that the promotion has succeeded.
        let delay = Micros::from_millis(200);
        cluster.set_delay(servers[1], *sentinel, delay..=delay);
    }
    cluster.kill(servers[0], CrashKind::Process);
    let leader = await_failover_state(cluster, sentinels, "wait_promotion");

    cluster.kill(servers[1], CrashKind::Power);
    await_service(cluster, leader, &servers[2..]);
}

/// Waits until a sentinel has a failover in this state, and returns that sentinel.
fn await_failover_state(cluster: &mut Cluster, sentinels: &[NodeId], state: &str) -> NodeId {
    let mut leader = None;
    cluster.run_until(FAILOVER, Micros::from_millis(20), &mut |cluster| {
        leader = sentinels.iter().copied().find(|sentinel| {
            MonitoredGroup::field(cluster, *sentinel, "failover-state").as_deref() == Some(state)
        });
        leader.is_some()
    });
    leader.unwrap_or_else(|| panic!("no failover\n{}", cluster.event_log()))
}

#[test]
fn sentinels_follow_an_operator_who_continues_without_a_majority() {
    for lost_sentinels in [0, 2] {
        let cluster = &mut Cluster::new(0);
        let monitored = monitored_shard(cluster, 3);
        let (servers, sentinels) = (&monitored.group.servers, &monitored.sentinels);
        let (survivor, sentinel) = (servers[2], sentinels[2]);
        for lost in servers[..2].iter().chain(&sentinels[..lost_sentinels]) {
            cluster.retire(*lost);
        }
        cluster.run_for(Micros::from_secs(5));

        // These are the steps of "Without a majority" in docs/consistency.md.
        Group::command(cluster, survivor, None);
        say(cluster, survivor, "CONFIG SET replication-mode async");
        if lost_sentinels > 0 {
            let failover = format!("SENTINEL FAILOVER {NAME}");
            assert_eq!(say(cluster, sentinel, &failover), "+OK");
        }
        await_service(cluster, sentinel, &[survivor]);
    }
}
