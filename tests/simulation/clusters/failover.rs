//! Failovers after a single fault: how soon they end, and when none may begin.

use super::group::SOON;
use super::monitored_group::{MonitoredGroup, NAME};
use super::run;
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

/// How far the wall clock jumps.
const HOUR_US: i64 = 3_600_000_000;

#[test]
fn a_killed_primary_is_replaced_and_returns_as_a_replica() {
    run(8, &|cluster| {
        let monitored = MonitoredGroup::without_clients(cluster, 3, &SOON);
        let old = monitored.group.servers[0];
        cluster.kill(old, CrashKind::Process);
        monitored.await_primary(cluster, Micros::from_secs(10), &|primary| primary != old)?;
        cluster.start(old);
        monitored.await_primary(cluster, Micros::from_secs(20), &|primary| primary != old)
    });
}

#[test]
fn a_sentinel_that_cannot_save_says_so_once_and_leaves_the_failover_to_others() {
    run(4, &|cluster| {
        let monitored = MonitoredGroup::without_clients(cluster, 3, &SOON);
        let old = monitored.group.servers[0];
        monitored.programs[0].protect_file();
        cluster.kill(old, CrashKind::Process);
        monitored.await_primary(cluster, Micros::from_secs(10), &|primary| primary != old)?;
        assert_eq!(monitored.programs[0].complaints(), 1);
        Ok(())
    });
}

#[test]
fn after_a_manual_failover_the_old_primary_follows_its_only_replica_at_once() {
    run(4, &|cluster| {
        let monitored = MonitoredGroup::without_clients(cluster, 2, &SOON);
        let sentinel = monitored.sentinels[0];
        let new = monitored.group.servers[1];
        let reply = cluster.ask(sentinel, &["SENTINEL", "FAILOVER", NAME]);
        assert_eq!(reply, Some(Value::ok()));
        let address = Some(cluster.address(new).to_string());
        let limit = Micros::from_secs(5);
        let is_named = cluster.run_until(limit, Micros::from_millis(10), &mut |cluster| {
            MonitoredGroup::named(cluster, sentinel) == address
        });
        assert!(is_named, "the failover has not ended");
        // Without the failover's own REPLICAOF, the correction of wrong roles would take ten seconds.
        monitored.await_primary(cluster, limit, &|primary| primary == new)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_primary_that_only_a_minority_cannot_reach_stays() {
    run(4, &|cluster| {
        let monitored = MonitoredGroup::without_clients(cluster, 3, &SOON);
        let primary = monitored.group.servers[0];
        let cut_off = monitored.sentinels[0];
        let others = cluster.nodes().filter(|node| *node != cut_off);
        let others: Vec<NodeId> = others.collect();
        cluster.partition(&[cut_off], &others, Traffic::Held);
        cluster.run_for(Micros::from_secs(30));
        cluster.repair_all();
        cluster.run_for(Micros::from_secs(10));
        let agreed = monitored.agreed_primary(cluster, &mut String::new());
        assert_eq!((agreed, monitored.history.elections()), (Some(primary), 0));
        Ok(())
    });
}

/// Whether a sentinel is in TILT.
fn is_in_tilt(cluster: &mut Cluster, sentinel: NodeId) -> bool {
    cluster.field(sentinel, "sentinel", "sentinel_tilt") == "1"
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn after_a_clock_jump_no_failover_begins_until_tilt_is_over() {
    run(1, &|cluster| {
        let monitored = MonitoredGroup::without_clients(cluster, 3, &SOON);
        let old = monitored.group.servers[0];
        for sentinel in &monitored.sentinels {
            cluster.set_clock(*sentinel, HOUR_US, 0);
        }
        cluster.run_for(Micros::from_millis(500));
        for sentinel in &monitored.sentinels {
            assert!(is_in_tilt(cluster, *sentinel));
        }
        cluster.kill(old, CrashKind::Process);
        cluster.run_for(Micros::from_secs(20));
        assert_eq!(monitored.history.elections(), 0, "no failover in TILT");
        let named = MonitoredGroup::named(cluster, monitored.sentinels[0]);
        assert_eq!(named, Some(cluster.address(old).to_string()));
        monitored.await_primary(cluster, Micros::from_secs(20), &|primary| primary != old)
    });
}

/// Asks the first sentinel to vote. Returns the candidate and the epoch of its last vote; `None` if it crashes.
fn ask_for_vote(
    cluster: &mut Cluster,
    monitored: &MonitoredGroup,
    candidate: &str,
    epoch: u64,
) -> Option<(String, i64)> {
    let address = cluster.address(monitored.group.servers[0]);
    let ip = address.ip().to_string();
    let port = address.port().to_string();
    let epoch = epoch.to_string();
    let words = [
        "SENTINEL",
        "IS-MASTER-DOWN-BY-ADDR",
        &ip,
        &port,
        &epoch,
        candidate,
    ];
    let reply = cluster.ask(monitored.sentinels[0], &words)?;
    match &reply.items()?[..] {
        [_, candidate, epoch] => Some((candidate.text(), epoch.integer()?)),
        _ => panic!("an unexpected reply: {reply}"),
    }
}

/// A vote for `candidate` in `epoch`. After a restart, a sentinel does not know the candidate: `*`.
fn vote(candidate: &str, epoch: i64) -> Option<(String, i64)> {
    Some((candidate.to_owned(), epoch))
}

#[test]
fn a_restarted_sentinel_does_not_vote_twice_in_an_epoch() {
    let mut cluster = Cluster::new(3);
    let monitored = MonitoredGroup::without_clients(&mut cluster, 2, &SOON);
    let ask = |cluster: &mut Cluster, candidate, epoch| {
        ask_for_vote(cluster, &monitored, candidate, epoch)
    };
    for (crash, epoch) in [(CrashKind::Process, 5), (CrashKind::Power, 15)] {
        let last = i64::try_from(epoch).expect("a small number");
        assert_eq!(ask(&mut cluster, "a", epoch), vote("a", last));
        assert_eq!(ask(&mut cluster, "b", epoch), vote("a", last));
        cluster.kill(monitored.sentinels[0], crash);
        cluster.start(monitored.sentinels[0]);
        assert_eq!(ask(&mut cluster, "b", epoch), vote("*", last));
        assert_eq!(ask(&mut cluster, "b", epoch + 1), vote("b", last + 1));
    }
}

#[test]
fn a_sentinel_that_crashes_while_it_saves_a_vote_does_not_vote_twice() {
    for (is_written, next) in [(true, vote("*", 5)), (false, vote("b", 5))] {
        let mut cluster = Cluster::new(3);
        let monitored = MonitoredGroup::without_clients(&mut cluster, 2, &SOON);
        monitored.crash_at_next_save(0, is_written);
        let reply = ask_for_vote(&mut cluster, &monitored, "a", 5);
        assert_eq!(reply, None, "the vote left before it was on disk");
        assert!(!cluster.is_alive(monitored.sentinels[0]));
        cluster.start(monitored.sentinels[0]);
        assert_eq!(ask_for_vote(&mut cluster, &monitored, "b", 5), next);
    }
}

#[test]
fn a_primary_that_was_removed_and_added_again_gets_no_second_vote_in_an_epoch() {
    let mut cluster = Cluster::new(3);
    let monitored = MonitoredGroup::without_clients(&mut cluster, 2, &SOON);
    let sentinel = monitored.sentinels[0];
    let address = cluster.address(monitored.group.servers[0]);
    assert_eq!(ask_for_vote(&mut cluster, &monitored, "a", 5), vote("a", 5));
    let ip = address.ip().to_string();
    let port = address.port().to_string();
    let commands = [
        vec!["SENTINEL", "REMOVE", NAME],
        vec!["SENTINEL", "MONITOR", NAME, &ip, &port, "2"],
    ];
    let replies = cluster.ask_all(sentinel, &commands);
    assert_eq!(replies, Some(vec![Value::ok(), Value::ok()]));
    assert_eq!(ask_for_vote(&mut cluster, &monitored, "b", 5), vote("*", 5));
    assert_eq!(ask_for_vote(&mut cluster, &monitored, "b", 6), vote("b", 6));
}
