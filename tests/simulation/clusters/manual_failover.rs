//! Failing primaries that the test replaces, as a careful operator does: it promotes the replica with the
//! highest offset.

use super::group::{Group, Topology, replication_state};
use super::replicas::draw_lines;
use super::{ensure_nothing_lost, run, run_more};
use dovetail_base::Micros;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

const SECOND: Micros = Micros::from_secs(1);
/// The longest time until all servers follow a new primary.
const SYNC: Micros = Micros::from_secs(60);

/// Waits until all other servers replicate from `primary`.
fn await_followers(cluster: &mut Cluster, group: &Group, primary: NodeId) -> Result<(), String> {
    let mut last = Vec::new();
    let all_follow = cluster.run_until(SYNC, SECOND, &mut |cluster| {
        last = group
            .servers
            .iter()
            .map(|it| replication_state(cluster, *it))
            .collect();
        let id = &replication_state(cluster, primary).place.0;
        last.iter().all(|state| state.is_up && state.place.0 == *id)
    });
    if all_follow {
        Ok(())
    } else {
        Err(format!(
            "not all servers follow the new primary:\n{last:#?}"
        ))
    }
}

/// Lets the primary crash, freeze or lose its connections.
fn fail(cluster: &mut Cluster, primary: NodeId, others: &[NodeId]) {
    match cluster.rng().below(4) {
        0 => cluster.kill(primary, CrashKind::Process),
        1 => cluster.kill(primary, CrashKind::Power),
        2 => cluster.freeze(primary),
        _ => cluster.partition(&[primary], others, Traffic::Held),
    }
}

/// Lets the primary fail several times, and promotes the replica with the highest offset.
fn succeed(cluster: &mut Cluster, mode: Option<&str>) -> Result<(), String> {
    let mut lines = draw_lines(cluster);
    lines.extend(mode);
    let mut group = Group::new(cluster, 3, Topology::Star, &lines);
    group.add_writers(cluster, 3, Micros::from_millis(100));
    let mut primary = group.servers[0];
    for _ in 0..by_depth(1, 4) {
        await_followers(cluster, &group, primary)?;
        let span = cluster.rng().below(4 * SECOND.0);
        cluster.run_for(Micros(span));
        let others = group.servers.iter().copied();
        let others: Vec<NodeId> = others.filter(|server| *server != primary).collect();
        fail(cluster, primary, &others);
        // Wait until all packets have arrived.
        cluster.run_for(SECOND);
        let offset = |cluster: &mut Cluster, server| replication_state(cluster, server).place.1;
        let [one, other] = [others[0], others[1]];
        let (next, last) = if offset(cluster, one) >= offset(cluster, other) {
            (one, other)
        } else {
            (other, one)
        };
        Group::command(cluster, next, None);
        Group::command(cluster, last, Some(next));
        let span = cluster.rng().below(4 * SECOND.0);
        cluster.run_for(Micros(span));
        cluster.repair_all();
        let span = cluster.rng().below(SECOND.0);
        cluster.run_for(Micros(span));
        Group::command(cluster, primary, Some(next));
        primary = next;
    }
    await_followers(cluster, &group, primary)?;
    let lost = group.settle(cluster)?;
    match mode {
        Some(_) => ensure_nothing_lost(&lost),
        None => Ok(()),
    }
}

#[test]
fn after_manual_failovers_all_servers_are_equal_and_only_the_latest_writes_may_be_lost() {
    run_more(2, 1200, &|cluster| succeed(cluster, None));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn with_quorum_mode_manual_failovers_lose_no_acknowledged_write() {
    run_more(2, 1200, &|cluster| {
        succeed(cluster, Some("replication-mode quorum"))
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn with_all_mode_manual_failovers_lose_no_acknowledged_write() {
    run(5, &|cluster| succeed(cluster, Some("replication-mode all")));
}
