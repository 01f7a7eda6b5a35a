//! Servers with sentinels and clients that ask the sentinels for the primary, under all kinds of faults.

use super::group::{SOON, replication_state};
use super::monitored_group::{MonitoredGroup, NAME};
use super::replicas::draw_lines;
use super::run_more;
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId, ServerProgram};

const SECOND: Micros = Micros::from_secs(1);

pub(super) fn any(cluster: &mut Cluster, nodes: &[NodeId]) -> NodeId {
    let at = cluster.rng().below(nodes.len() as u64);
    nodes[usize::try_from(at).expect("a small number")]
}

/// Splits all machines into two sides.
fn draw_sides(cluster: &mut Cluster) -> [Vec<NodeId>; 2] {
    let mut sides = [Vec::new(), Vec::new()];
    for node in cluster.nodes() {
        sides[usize::from(cluster.rng().below(3) == 0)].push(node);
    }
    sides
}

/// Causes a random network fault between two sides.
pub(super) fn split(cluster: &mut Cluster) {
    let [some, others] = draw_sides(cluster);
    match cluster.rng().below(5) {
        0 => cluster.set_traffic_between(&some, &others, Traffic::Held),
        1 => cluster.partition(&some, &others, Traffic::Held),
        2 => {
            cluster.partition(&some, &others, Traffic::Refused);
            for one in &some {
                for other in &others {
                    cluster.reset_connections(*one, *other);
                }
            }
        }
        3 => {
            cluster.log_event("everything is slow in one direction");
            for one in &some {
                for other in &others {
                    let delay = Micros::from_millis(100)..=Micros::from_millis(1500);
                    cluster.set_delay(*one, *other, delay);
                }
            }
        }
        _ => {
            for _ in 0..cluster.rng().below(12) {
                cluster.partition(&some, &others, Traffic::Held);
                let span = cluster.rng().below(SECOND.0);
                cluster.run_for(Micros(span));
                cluster.partition(&some, &others, Traffic::Flows);
                let span = cluster.rng().below(SECOND.0);
                cluster.run_for(Micros(span));
            }
        }
    }
}

/// Chooses how a server crashes. A power loss may remove unsynced writes. Acknowledged writes survive that
/// only if one copy at a time is affected, so it is allowed only while all other servers are in sync.
fn draw_crash(cluster: &mut Cluster, monitored: &MonitoredGroup) -> CrashKind {
    match cluster.rng().below(3) {
        0 if monitored.is_agreed(cluster, &mut String::new()) => CrashKind::Power,
        _ => CrashKind::Process,
    }
}

fn disturb(cluster: &mut Cluster, monitored: &MonitoredGroup) {
    let server = any(cluster, &monitored.group.servers);
    let sentinel = any(cluster, &monitored.sentinels);
    match cluster.rng().below(13) {
        0..=2 => {
            let crash = draw_crash(cluster, monitored);
            cluster.kill(server, crash);
            // Sometimes restart the server before the sentinels notice the crash.
            if cluster.rng().below(2) == 0 {
                let span = cluster.rng().below(2 * SECOND.0);
                cluster.run_for(Micros(span));
                cluster.start(server);
            }
        }
        3 | 4 => {
            cluster.freeze(server);
            let span = cluster.rng().below(10 * SECOND.0);
            cluster.run_for(Micros(span));
            cluster.unfreeze(server);
        }
        5 => cluster.kill(sentinel, CrashKind::Power),
        6 => {
            cluster.freeze(sentinel);
            let span = cluster.rng().below(4 * SECOND.0);
            cluster.run_for(Micros(span));
            cluster.unfreeze(sentinel);
        }
        7 => {
            let node = any(cluster, &[server, sentinel]);
            let ahead = cluster.rng().below(6_000_000);
            let fast = cluster.rng().below(2_000);
            let signed = |value: u64, middle: i64| i64::try_from(value).expect("small") - middle;
            cluster.set_clock(node, signed(ahead, 3_000_000), signed(fast, 1_000));
        }
        8 => monitored.plan_crash(cluster),
        _ => split(cluster),
    }
}

fn live(cluster: &mut Cluster) -> Result<(), String> {
    let lines = draw_lines(cluster);
    let monitored = MonitoredGroup::new(cluster, &lines);
    for _ in 0..by_depth(2, 6) {
        let span = cluster.rng().below(6 * SECOND.0);
        cluster.run_for(Micros(span));
        disturb(cluster, &monitored);
        let span = cluster.rng().below(12 * SECOND.0);
        cluster.run_for(Micros(span));
        if cluster.rng().below(3) > 0 {
            cluster.repair_all();
        }
    }
    // Asynchronous replication can lose acknowledged writes.
    monitored.settle(cluster).map(drop)
}

#[test]
fn sentinels_and_servers_agree_again_after_any_faults() {
    run_more(2, 1200, &live);
}

#[test]
fn a_killed_primary_is_down_only_after_the_whole_timeout() {
    run_more(2, 20, &|cluster| {
        let monitored = MonitoredGroup::without_clients(cluster, 2, &SOON);
        // The kill comes at any time between two PINGs.
        let wait = cluster.rng().below(1000);
        cluster.run_for(Micros::from_millis(wait));
        let sentinel = monitored.sentinels[0];
        let old = MonitoredGroup::named(cluster, sentinel);
        cluster.kill(monitored.group.servers[0], CrashKind::Process);

        // `down-after-milliseconds` is 1000.
        cluster.run_for(Micros::from_millis(950));
        let flags = MonitoredGroup::field(cluster, sentinel, "flags");
        assert!(flags.is_some_and(|flags| !flags.contains("s_down")));
        assert_eq!(MonitoredGroup::named(cluster, sentinel), old);
        monitored.await_primary(cluster, SECOND.times(30), &|_| true)
    });
}

#[test]
fn a_replica_that_has_restarted_empty_is_not_promoted() {
    run_more(2, 20, &|cluster| {
        let lines = [&SOON[..], &["appendonly yes", "appendfsync always"]].concat();
        let monitored = MonitoredGroup::without_clients(cluster, 2, &lines);
        let [primary, replica] = [0, 1].map(|index| monitored.group.servers[index]);
        cluster.ask(primary, &["SET", "order", "paid"]);

        cluster.kill(primary, CrashKind::Process);
        cluster.kill(replica, CrashKind::Process);
        ServerProgram::wipe(&monitored.group.disks[1]);
        cluster.start(replica);
        // The sentinels make several attempts in this time.
        cluster.run_for(SECOND.times(30));
        assert!(!replication_state(cluster, replica).is_primary);

        cluster.start(primary);
        monitored.await_primary(cluster, SECOND.times(60), &|_| true)?;
        for server in [primary, replica] {
            let order = cluster.ask(server, &["GET", "order"]);
            assert_eq!(order, Some(Value::bulk("paid")));
        }
        Ok(())
    });
}

#[test]
fn a_replica_that_has_restarted_with_keys_is_promoted_however_old_they_are() {
    run_more(2, 20, &|cluster| {
        let lines = [&SOON[..], &["appendonly yes", "appendfsync always"]].concat();
        let monitored = MonitoredGroup::without_clients(cluster, 2, &lines);
        let [primary, replica] = [0, 1].map(|index| monitored.group.servers[index]);
        cluster.ask(primary, &["SET", "order", "paid"]);
        cluster.run_for(SECOND);

        cluster.kill(replica, CrashKind::Process);
        cluster.partition(&[primary], &[replica], Traffic::Held);
        cluster.start(replica);
        // A replica that had not restarted would be too stale after 10 seconds.
        cluster.run_for(SECOND.times(30));
        let listed = cluster.ask(monitored.sentinels[0], &["SENTINEL", "REPLICAS", NAME]);
        let listed = listed.expect("a reply");
        let down_time = ["master-link-down-time", "-1000"].map(Value::bulk);
        let mut fields = listed.elements()[0].elements().chunks(2);
        assert!(fields.any(|field| field == down_time), "{listed}");

        cluster.kill(primary, CrashKind::Process);
        monitored.await_primary(cluster, SECOND.times(60), &|server| server == replica)
    });
}

#[test]
fn a_primary_without_keys_is_replaced() {
    run_more(2, 20, &|cluster| {
        let monitored = MonitoredGroup::without_clients(cluster, 2, &SOON);
        let [primary, replica] = [0, 1].map(|index| monitored.group.servers[index]);
        cluster.kill(primary, CrashKind::Process);

        // After a restart, the sentinels know neither the primary's replication ID, nor that the replica was in sync.
        for sentinel in &monitored.sentinels {
            cluster.kill(*sentinel, CrashKind::Process);
            cluster.start(*sentinel);
        }
        monitored.await_primary(cluster, SECOND.times(60), &|server| server == replica)
    });
}
