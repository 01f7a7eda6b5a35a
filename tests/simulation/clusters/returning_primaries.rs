//! Primaries that crash and come back at once with old data, or without any. What a living server has must stay.

use super::group::{Group, SOON, Topology, replication_state};
use super::monitored_group::MonitoredGroup;
use super::slot_servers::SlotServers;
use super::{Writers, run_more};
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::SimDisk;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId, ServerProgram};
use std::path::Path;

const SECOND: Micros = Micros::from_secs(1);
const CRASHES: usize = 3;
/// Without the second line, a server that starts without data would accept writes before it hears of its replicas.
const RECOVERS: [&str; 2] = ["recover-from-replica yes", "min-replicas-to-write 1"];

/// Lets the primary save at some time, crash later, and come back soon. Returns the acknowledged writes that no living server
/// had when it crashed.
fn crash(
    cluster: &mut Cluster,
    writers: &Writers,
    servers: &[NodeId],
    disks: &[SimDisk],
) -> Result<Vec<String>, String> {
    let primaries = servers.iter().copied();
    let primaries: Vec<NodeId> = primaries
        .filter(|it| replication_state(cluster, *it).is_primary)
        .collect();
    let at = cluster.rng().below(primaries.len() as u64);
    let victim = primaries[usize::try_from(at).expect("a small number")];
    if cluster.rng().below(3) > 0 {
        cluster.ask(victim, &["BGSAVE"]);
    }
    let span = cluster.rng().below(4 * SECOND.0);
    cluster.run_for(Micros(span));
    cluster.kill(victim, CrashKind::Process);
    let others = servers.iter().copied().filter(|it| *it != victim);
    let others: Vec<NodeId> = others.collect();
    let lost = writers.lost_everywhere(cluster, &others)?;
    if cluster.rng().below(3) == 0 {
        cluster.log_event("its disk is empty");
        let at = servers.iter().position(|it| *it == victim);
        disks[at.expect("one of them")].delete_file(&Path::new(SimDisk::HOME).join("dump.rdb"));
    }
    let span = cluster.rng().below(SECOND.0);
    cluster.run_for(Micros(span));
    cluster.start(victim);
    Ok(lost)
}

/// Fails if a write is lost that was not in `allowed`.
fn ensure_kept(lost: &[String], allowed: &[String]) -> Result<(), String> {
    let lost: Vec<_> = lost.iter().filter(|it| !allowed.contains(it)).collect();
    if lost.is_empty() {
        Ok(())
    } else {
        Err(format!("living servers had these writes: {lost:#?}"))
    }
}

fn live_alone(cluster: &mut Cluster, replicas: usize) -> Result<(), String> {
    let lines = [&SOON[..], &RECOVERS].concat();
    let mut group = Group::new(cluster, 1 + replicas, Topology::Star, &lines);
    group.add_writers(cluster, 3, Micros::from_millis(by_depth(100, 20)));
    let mut allowed = Vec::new();
    for _ in 0..by_depth(1, CRASHES) {
        cluster.run_for(Micros::from_secs(6));
        allowed.extend(crash(
            cluster,
            &group.writers,
            &group.servers,
            &group.disks,
        )?);
    }
    ensure_kept(&group.settle(cluster)?, &allowed)
}

#[test]
fn a_primary_that_comes_back_with_old_data_gets_the_rest_from_its_replica() {
    run_more(2, 1200, &|cluster| live_alone(cluster, 1));
}

#[test]
fn a_primary_that_comes_back_with_old_data_gets_the_rest_from_the_replica_that_has_most() {
    run_more(2, 1200, &|cluster| live_alone(cluster, 2));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn with_sentinels_a_primary_that_comes_back_with_old_data_does_not_erase_those_of_its_replicas() {
    run_more(2, 1200, &|cluster| {
        let lines = [&SOON[..], &RECOVERS].concat();
        let monitored = MonitoredGroup::new(cluster, &lines);
        let group = &monitored.group;
        let mut allowed = Vec::new();
        for _ in 0..by_depth(1, CRASHES) {
            cluster.run_for(Micros::from_secs(6));
            allowed.extend(crash(
                cluster,
                &group.writers,
                &group.servers,
                &group.disks,
            )?);
        }
        ensure_kept(&monitored.settle(cluster)?, &allowed)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn in_a_cluster_a_replica_takes_over_from_a_primary_that_comes_back_with_old_data() {
    run_more(1, 1200, &|cluster| {
        let mut group = SlotServers::new(cluster, 3, 3, &[]);
        group.add_writers(cluster, 5);
        let mut allowed = Vec::new();
        for _ in 0..by_depth(1, CRASHES) {
            cluster.run_for(Micros::from_secs(6));
            allowed.extend(crash(cluster, &group.writers, &group.nodes, &group.disks)?);
        }
        ensure_kept(&group.settle(cluster)?, &allowed)
    });
}

/// Writes three keys, and crashes the primary, and then the replica in the middle of the recovery. `saves` says after how many
/// keys each of them saves a snapshot. Returns the number of keys with which both continue.
fn crash_replica_in_recovery(saves: [Option<usize>; 2], has_aof: bool) -> Option<Value> {
    let cluster = &mut Cluster::new(1);
    let aof: &[&str] = if has_aof { &["appendonly yes"] } else { &[] };
    let lines = [&SOON[..], &RECOVERS, &["save 3600 1"], aof].concat();
    let group = Group::new(cluster, 2, Topology::Star, &lines);
    let [primary, replica] = [0, 1].map(|at| group.servers[at]);
    cluster.run_for(SECOND.times(10));
    for count in 1..=3 {
        cluster.ask(primary, &["SET", &count.to_string(), "v"]);
        cluster.run_for(SECOND.times(2));
        for (server, save) in group.servers.iter().zip(saves) {
            if save == Some(count) {
                cluster.ask(*server, &["SAVE"]);
            }
        }
    }

    // Until the replica restarts, this password keeps the primary from copying.
    cluster.ask(replica, &["CONFIG", "SET", "requirepass", "unknown"]);
    cluster.kill(primary, CrashKind::Process);
    if saves[0].is_none() {
        ServerProgram::wipe(&group.disks[0]);
    }
    cluster.start(primary);
    let is_copying = &mut |cluster: &mut Cluster| !replication_state(cluster, primary).is_primary;
    assert!(cluster.run_until(SECOND.times(10), Micros::from_millis(100), is_copying));
    cluster.kill(replica, CrashKind::Process);
    cluster.start(replica);

    let is_over = cluster.run_until(SECOND.times(30), SECOND, &mut |cluster| {
        replication_state(cluster, primary).is_primary && replication_state(cluster, replica).is_up
    });
    assert!(is_over, "{}", cluster.event_log());
    let keys = cluster.ask(primary, &["DBSIZE"]);
    assert_eq!(cluster.ask(replica, &["DBSIZE"]), keys);
    keys
}

#[test]
fn a_recovery_continues_after_a_restart_of_the_replica() {
    let keys = crash_replica_in_recovery([None, None], true);
    assert_eq!(keys, Some(Value::Integer(3)));
}

#[test]
fn the_newer_snapshot_wins_if_the_replica_restarts_with_less_than_it_has_offered() {
    for saves in [[None, Some(2)], [Some(1), Some(2)], [Some(2), Some(1)]] {
        let keys = crash_replica_in_recovery(saves, false);
        assert_eq!(keys, Some(Value::Integer(2)), "{saves:?}");
    }
}

#[test]
fn a_script_in_the_aof_is_no_write_since_the_restart() {
    let mut cluster = Cluster::new(0);
    let program = ServerProgram::new(0, &["appendonly yes", "recover-from-replica yes"]);
    let script = "redis.call('DEL', 'k')";
    let aof = format!(
        "*3\r\n$4\r\nEVAL\r\n${}\r\n{script}\r\n$1\r\n0\r\n",
        script.len()
    );
    let path = Path::new(SimDisk::HOME).join("appendonly.aof");
    program.disk().put_file(&path, aof.as_bytes());
    let primary = cluster.add("s0", Box::new(program));
    cluster.run_for(Micros::from_secs(1));

    let position = format!("{}:100", "a".repeat(40));
    let reply = cluster.ask(primary, &["REPLCONF", "keeps-data", &position]);
    assert_eq!(reply.expect("a reply").text(), "OK");
}
