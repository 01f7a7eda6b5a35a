//! Sentinel does not manage a linearizable shard, and both the sentinels and the servers say so.

use super::script::{await_reply, nominate, say, shard};
use crate::clusters::group::{Group, SOON, replication_state};
use crate::clusters::monitored_group::{MonitoredGroup, NAME};
use dovetail_base::Micros;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

const LOOK: Micros = Micros::from_millis(100);
/// A sentinel asks for INFO every ten seconds, and repeats a failover after twelve.
const PATIENCE: Micros = Micros::from_secs(30);
const REMEDY: &str = "Set quorum-members on its servers and remove it from the sentinels";

/// Two servers under `quorum` are enough, except for a failover.
fn monitored_shard(cluster: &mut Cluster) -> MonitoredGroup {
    let mode = ["replication-mode quorum", "replication-copies 2"];
    MonitoredGroup::without_clients(cluster, 2, &[&SOON[..], &mode].concat())
}

#[track_caller]
fn await_event(cluster: &mut Cluster, event: &str) {
    let comes = cluster.run_until(PATIENCE, LOOK, &mut |cluster| {
        cluster.event_log().contains(event)
    });
    assert!(comes, "no {event}\n{}", cluster.event_log());
}

fn set_mode(cluster: &mut Cluster, servers: &[NodeId], mode: &str) {
    for server in servers.iter().rev() {
        let set = format!("CONFIG SET replication-mode {mode}");
        assert_eq!(say(cluster, *server, &set), "+OK");
    }
}

#[test]
fn a_sentinel_explains_that_it_does_not_fail_over_a_linearizable_shard() {
    let cluster = &mut Cluster::new(0);
    let monitored = monitored_shard(cluster);
    let sentinel = monitored.sentinels[0];
    let assert_refusals = |cluster: &mut Cluster| {
        let flags = MonitoredGroup::field(cluster, sentinel, "flags");
        assert_eq!(flags.as_deref(), Some("master,unsupported_mode"));
        for subcommand in ["FAILOVER", "CKQUORUM"] {
            let reply = say(cluster, sentinel, &format!("SENTINEL {subcommand} {NAME}"));
            let is_explained = reply.starts_with("-ERR ") && reply.contains(REMEDY);
            assert!(is_explained, "{reply}");
        }
    };

    // The configuration file names the primary.
    await_event(cluster, "+unsupported-mode master db");
    assert_refusals(cluster);

    let ip = cluster.address(monitored.group.servers[0]).ip();
    let again = format!("SENTINEL REMOVE {NAME}, SENTINEL MONITOR {NAME} {ip} 6379 2");
    assert_eq!(say(cluster, sentinel, &again), "+OK +OK");
    cluster.run_until(Micros::from_secs(1), LOOK, &mut |_| false);
    assert_refusals(cluster);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn sentinels_leave_the_roles_that_an_operator_has_chosen() {
    let cluster = &mut Cluster::new(0);
    let monitored = monitored_shard(cluster);
    Group::command(cluster, monitored.group.servers[1], None);

    cluster.run_until(PATIENCE, LOOK, &mut |_| false);
    let log = cluster.event_log();
    assert!(!log.contains("+convert-to-slave"), "{log}");
}

#[test]
fn failovers_stop_as_soon_as_the_mode_changes_and_resume_under_async() {
    let cluster = &mut Cluster::new(0);
    let monitored = MonitoredGroup::without_clients(cluster, 3, &SOON);
    let servers = &monitored.group.servers;

    // The primary dies before the sentinels see its new mode.
    set_mode(cluster, servers, "quorum");
    cluster.kill(servers[0], CrashKind::Process);
    await_event(cluster, "-failover-abort-unsupported-mode");
    assert!(!cluster.event_log().contains("+selected-slave"));

    set_mode(cluster, &servers[1..], "async");
    let agreed = monitored.await_primary(cluster, PATIENCE, &|primary| primary != servers[0]);
    assert_eq!(agreed, Ok(()), "{}", cluster.event_log());
    assert!(cluster.event_log().contains("-unsupported-mode master db"));
}

#[test]
fn the_last_mode_of_a_dead_primary_counts_until_all_replicas_are_async() {
    let cluster = &mut Cluster::new(0);
    let monitored = MonitoredGroup::without_clients(cluster, 3, &SOON);
    let servers = &monitored.group.servers;

    // The primary dies after all sentinels have seen its new mode.
    set_mode(cluster, servers, "quorum");
    cluster.run_for(Micros::from_secs(12));
    cluster.kill(servers[0], CrashKind::Process);
    await_event(cluster, "-failover-abort-unsupported-mode");

    set_mode(cluster, &servers[1..], "async");
    let agreed = monitored.await_primary(cluster, PATIENCE, &|primary| primary != servers[0]);
    assert_eq!(agreed, Ok(()), "{}", cluster.event_log());
}

/// redis-sentinel does not know the mode, so only the servers can stop it.
#[test]
fn servers_refuse_role_changes_from_a_sentinel_but_not_from_an_operator() {
    let cluster = &mut Cluster::new(0);
    let [primary, replica, other] = shard(cluster, &[]);
    let as_sentinel = |cluster: &mut Cluster, server, commands: &str| {
        let commands = format!("CLIENT SETNAME sentinel-0123abcd-cmd, {commands}");
        say(cluster, server, &commands)
    };

    let pings = as_sentinel(cluster, primary, "PING, PING");
    assert_eq!(pings, "+OK +PONG +PONG");
    let warnings = cluster.event_log().matches("monitors this server").count();
    assert_eq!(warnings, 1);

    let demotion = format!("REPLICAOF {} 6379", cluster.address(replica).ip());
    for (server, commands) in [
        (replica, "MULTI, SLAVEOF NO ONE, EXEC"),
        (primary, &demotion),
        (primary, "FAILOVER"),
    ] {
        let reply = as_sentinel(cluster, server, commands);
        assert!(reply.contains(REMEDY), "{commands}: {reply}");
    }
    assert!(cluster.event_log().contains("Refused a role change"));
    assert!(!replication_state(cluster, replica).is_primary);
    await_reply(cluster, primary, "SET k v", "+OK");

    nominate(cluster, replica, &[other, primary]);
    await_reply(cluster, replica, "SET k w", "+OK");
}
