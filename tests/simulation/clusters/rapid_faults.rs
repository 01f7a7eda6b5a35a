//! Faults in quick succession, so that elections and failovers meet crashes, pauses and cuts.

use super::group::SOON;
use super::monitored_group::MonitoredGroup;
use super::run_more;
use dovetail_base::Micros;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};
use std::collections::BTreeMap;

/// The number of faults and repairs.
const FAULTS: usize = 40;
/// After this many of them, all faults end for a moment.
const FAULTS_PER_REPAIR: usize = 7;
/// How many times the test looks after the sentinels.
const LOOK: Micros = Micros::from_millis(20);
/// The longest time until all agree on a primary. Sentinels that were frozen are in TILT for 30 seconds.
const AGREEMENT: Micros = Micros::from_secs(90);

/// Sentinels that are frozen, and when they continue.
type Frozen = BTreeMap<NodeId, Micros>;

/// Lets time pass. Sentinels that have crashed start again at once, while the election still runs in which they
/// have voted.
fn run_with_restarts(
    cluster: &mut Cluster,
    sentinels: &[NodeId],
    frozen: &mut Frozen,
    span: Micros,
) {
    cluster.run_until(span, LOOK, &mut |cluster| {
        let now = cluster.now();
        for (sentinel, _) in frozen.extract_if(.., |_, until| *until <= now) {
            cluster.unfreeze(sentinel);
        }
        for sentinel in sentinels {
            if !cluster.is_alive(*sentinel) {
                cluster.start(*sentinel);
            }
        }
        false
    });
}

fn any(cluster: &mut Cluster, nodes: &[NodeId]) -> NodeId {
    let at = cluster.rng().below(nodes.len() as u64);
    nodes[usize::try_from(at).expect("a small number")]
}

/// Causes one random fault, or repairs one.
fn disturb(cluster: &mut Cluster, monitored: &MonitoredGroup, frozen: &mut Frozen) {
    let servers = &monitored.group.servers;
    let sentinel = any(cluster, &monitored.sentinels);
    let machines = [&servers[..], &monitored.sentinels].concat();
    match cluster.rng().below(9) {
        0 | 1 => {
            let server = any(cluster, servers);
            cluster.kill(server, CrashKind::Process);
        }
        2 | 3 => {
            for server in servers {
                if !cluster.is_alive(*server) {
                    cluster.start(*server);
                }
            }
        }
        4 => {
            let cut_off = any(cluster, &machines);
            let others: Vec<NodeId> = cluster.nodes().filter(|it| *it != cut_off).collect();
            cluster.partition(&[cut_off], &others, Traffic::Held);
        }
        5 => {
            let all: Vec<NodeId> = cluster.nodes().collect();
            cluster.set_traffic_between(&all, &all, Traffic::Flows);
        }
        6 => cluster.kill(sentinel, CrashKind::Process),
        7 => {
            let span = Micros(cluster.rng().below(4_000_000));
            cluster.freeze(sentinel);
            frozen.insert(sentinel, cluster.now().plus(span));
        }
        _ => monitored.plan_crash(cluster),
    }
}

fn disturb_often(cluster: &mut Cluster, monitored: &MonitoredGroup) {
    let mut frozen = Frozen::new();
    for number in 1..=by_depth(FAULTS_PER_REPAIR, FAULTS) {
        disturb(cluster, monitored, &mut frozen);
        let span = Micros::from_millis(200 + cluster.rng().below(3_000));
        run_with_restarts(cluster, &monitored.sentinels, &mut frozen, span);
        if number.is_multiple_of(FAULTS_PER_REPAIR) {
            cluster.repair_all();
        }
    }
    cluster.repair_all();
}

#[test]
fn an_epoch_has_one_leader_and_one_primary_address_under_rapid_faults() {
    run_more(2, 1200, &|cluster| {
        let monitored = MonitoredGroup::without_clients(cluster, 3, &SOON);
        disturb_often(cluster, &monitored);
        monitored.await_primary(cluster, AGREEMENT, &|_| true)
    });
}
