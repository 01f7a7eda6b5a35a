//! Bugs that random simulations have found, as tests without randomness.

use super::group::{Group, SOON, Topology, replication_state};
use super::monitored_group::{MonitoredGroup, NAME};
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

const SECOND: Micros = Micros::from_secs(1);

/// A group of replicating servers with this additional configuration line.
fn group(cluster: &mut Cluster, count: usize, shape: Topology, mode: &str) -> Group {
    let lines = [&SOON[..], &[mode]].concat();
    let group = Group::new(cluster, count, shape, &lines);
    cluster.run_for(Micros::from_secs(4));
    group
}

/// Runs a command in database 2.
fn in_two(cluster: &mut Cluster, server: NodeId, words: &[&str]) -> Value {
    let questions = [&["SELECT", "2"], words];
    let answers = cluster.ask_all(server, &questions);
    answers.and_then(|mut all| all.pop()).expect("an answer")
}

#[test]
fn a_new_replica_of_a_replica_continues_in_the_selected_database() {
    let mut cluster = Cluster::new(1);
    let group = group(&mut cluster, 3, Topology::Chain, "appendonly no");
    cluster.kill(group.servers[2], CrashKind::Power);
    in_two(&mut cluster, group.servers[0], &["SET", "before", "1"]);
    cluster.start(group.servers[2]);
    cluster.run_for(Micros::from_secs(4));
    // The primary does not send SELECT again, because the database has not changed.
    in_two(&mut cluster, group.servers[0], &["SET", "after", "1"]);
    cluster.run_for(SECOND);
    let found = in_two(&mut cluster, group.servers[2], &["GET", "after"]);
    assert_eq!(found, Value::bulk("1"));
}

#[test]
fn after_a_partial_resync_with_a_new_primary_replicas_use_its_selected_database() {
    let mut cluster = Cluster::new(1);
    let group = group(&mut cluster, 3, Topology::Star, "appendonly yes");
    let [old, new, other] = [0, 1, 2].map(|at| group.servers[at]);
    in_two(&mut cluster, old, &["SET", "before", "1"]);
    cluster.run_for(SECOND);
    Group::command(&mut cluster, new, None);
    Group::command(&mut cluster, other, Some(new));
    Group::command(&mut cluster, old, Some(new));
    cluster.run_for(Micros::from_secs(4));
    cluster.ask(new, &["SET", "after", "1"]);
    cluster.run_for(SECOND);
    for server in [old, other] {
        assert_eq!(
            cluster.ask(server, &["GET", "after"]),
            Some(Value::bulk("1"))
        );
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_demoted_primary_does_not_acknowledge_writes_that_only_it_has() {
    let mut cluster = Cluster::new(1);
    let mut group = group(&mut cluster, 3, Topology::Star, "replication-mode quorum");
    group.add_writers(&mut cluster, 3, Micros::from_millis(10));
    cluster.run_for(SECOND);
    let old = group.servers[0];
    let others = &group.servers[1..];
    cluster.partition(&[old], others, Traffic::Held);
    let before = group.writers.acknowledged();
    assert!(before > 0, "writes are acknowledged");
    cluster.run_for(Micros::from_millis(500));
    Group::command(&mut cluster, old, Some(others[0]));
    cluster.run_for(SECOND);
    // Replies to one request per client may have been on their way.
    assert!(group.writers.acknowledged() <= before + 3 * 12);
    let alone = replication_state(&mut cluster, old).place.1
        - replication_state(&mut cluster, others[0]).place.1;
    assert!(alone > 0, "the old primary has writes that no replica has");
    cluster.repair_all();
    Group::command(&mut cluster, others[0], None);
    Group::command(&mut cluster, others[1], Some(others[0]));
    assert_eq!(group.settle(&mut cluster), Ok(Vec::new()));
}

#[test]
fn in_quorum_mode_a_primary_that_never_had_replicas_refuses_writes() {
    for log in ["appendonly no", "appendonly yes"] {
        let mut cluster = Cluster::new(1);
        let lines = ["save \"\"", log, "replication-mode quorum"];
        let group = Group::new(&mut cluster, 1, Topology::Star, &lines);
        let answer = cluster.ask(group.servers[0], &["SET", "key", "1"]);
        let answer = answer.expect("an answer").text();
        assert!(answer.starts_with("READONLY No majority"), "{answer}");
    }
}

#[test]
fn a_write_that_a_dead_replica_lacks_does_not_cause_repeated_requests() {
    let mut cluster = Cluster::new(1);
    let group = group(&mut cluster, 3, Topology::Star, "replication-mode all");
    let primary = group.servers[0];
    cluster.kill(group.servers[2], CrashKind::Process);
    let before = replication_state(&mut cluster, primary).place.1;
    cluster.ask(primary, &["SET", "key", "1"]);
    let streamed = replication_state(&mut cluster, primary).place.1 - before;
    assert!(
        streamed < 300,
        "{streamed} bytes for one write and the pings"
    );
}

#[test]
fn without_sentinels_a_restarted_primary_gets_its_data_back() {
    for mode in ["replication-mode quorum", "recover-from-replica yes"] {
        let mut cluster = Cluster::new(1);
        let group = group(&mut cluster, 3, Topology::Star, mode);
        let primary = group.servers[0];
        let set = cluster.ask(primary, &["SET", "key", "1"]);
        assert_eq!(set, Some(Value::ok()));
        cluster.run_for(SECOND);
        cluster.kill(primary, CrashKind::Process);
        cluster.start(primary);
        let is_back = cluster.run_until(Micros::from_secs(20), SECOND, &mut |cluster| {
            let is_primary = replication_state(cluster, primary).is_primary;
            is_primary && cluster.ask(primary, &["GET", "key"]) == Some(Value::bulk("1"))
        });
        assert!(is_back, "{mode}\n{}", cluster.event_log());
    }
}

#[test]
fn an_operator_can_let_a_primary_without_its_data_go_on() {
    let mut cluster = Cluster::new(1);
    let group = group(&mut cluster, 2, Topology::Star, "recover-from-replica yes");
    let [primary, replica] = [0, 1].map(|at| group.servers[at]);
    cluster.ask(primary, &["SET", "key", "1"]);
    cluster.run_for(SECOND);
    cluster.kill(primary, CrashKind::Process);
    cluster.start(primary);
    Group::command(&mut cluster, primary, None);
    cluster.run_for(Micros::from_secs(4));
    let get = |cluster: &mut Cluster, server| cluster.ask(server, &["GET", "key"]);
    assert_eq!(get(&mut cluster, primary), Some(Value::NullBulk));
    assert_eq!(get(&mut cluster, replica), Some(Value::NullBulk));
}

#[test]
fn sentinels_that_were_told_a_replica_watch_its_primary() {
    let mut cluster = Cluster::new(1);
    let monitored = MonitoredGroup::without_clients(&mut cluster, 3, &SOON);
    let servers = &monitored.group.servers;
    for (sentinel, server) in monitored.sentinels.iter().zip(servers) {
        let address = cluster.address(*server);
        let ip = address.ip().to_string();
        let port = address.port().to_string();
        cluster.ask(*sentinel, &["SENTINEL", "REMOVE", NAME]);
        cluster.ask(*sentinel, &["SENTINEL", "MONITOR", NAME, &ip, &port, "2"]);
    }
    let agreed =
        monitored.await_primary(&mut cluster, Micros::from_secs(8), &|it| it == servers[0]);
    assert_eq!(agreed, Ok(()));
}

#[test]
fn a_sentinel_gives_up_an_attempt_to_connect_to_a_silent_address() {
    let mut cluster = Cluster::new(1);
    let monitored = MonitoredGroup::without_clients(&mut cluster, 2, &SOON);
    let sentinel = monitored.sentinels[0];
    let replica = monitored.group.servers[1];
    cluster.kill(replica, CrashKind::Process);
    cluster.run_for(SECOND);
    cluster.set_traffic(sentinel, replica, Traffic::Held);
    cluster.run_for(Micros::from_secs(18));
    assert!(cluster.event_log().contains("-cmd-link-reconnection"));
}

#[test]
fn a_failover_ends_when_its_new_primary_is_down_too() {
    let mut cluster = Cluster::new(1);
    let monitored = MonitoredGroup::without_clients(&mut cluster, 3, &SOON);
    let servers = &monitored.group.servers;
    // The other replica never reaches the new primary.
    cluster.partition(&servers[1..2], &servers[2..], Traffic::Held);
    cluster.kill(servers[0], CrashKind::Power);
    let mut leader = None;
    let is_waiting = |cluster: &mut Cluster, sentinel| {
        MonitoredGroup::field(cluster, sentinel, "failover-state")
            .is_some_and(|it| it == "reconf_slaves")
    };
    cluster.run_until(
        Micros::from_secs(60),
        Micros::from_millis(50),
        &mut |cluster| {
            let mut sentinels = monitored.sentinels.iter().copied();
            leader = sentinels.find(|it| is_waiting(cluster, *it));
            leader.is_some()
        },
    );
    let leader = leader.expect("a failover");
    let named = MonitoredGroup::named(&mut cluster, leader);
    let promoted = servers
        .iter()
        .find(|it| Some(cluster.address(**it).to_string()) == named);
    cluster.kill(*promoted.expect("a server"), CrashKind::Power);
    cluster.run_for(Micros::from_secs(3));
    assert!(!is_waiting(&mut cluster, leader));
}
