//! Failovers that a client requests while the primary works. Links and replicas are slow: no acknowledged write may be
//! lost for that reason.

use super::group::SOON;
use super::monitored_group::{MonitoredGroup, NAME};
use super::{ensure_nothing_lost, run_more};
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::setup::cases_by_depth;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

const LOOK: Micros = Micros::from_millis(20);

/// Delays the packets between two machines, or not.
fn slow_down(cluster: &mut Cluster, one: NodeId, other: NodeId) {
    let delay = if cluster.rng().below(2) == 0 {
        Micros::from_millis(900)
    } else {
        Micros(300)
    };
    cluster.set_delay(one, other, delay..=delay);
    cluster.set_delay(other, one, delay..=delay);
}

/// As soon as the sentinel reports the primary `old`, asks it for a failover until it reports another one. It gives up a
/// failover if no replica has all writes, for example because another sentinel has just changed where they replicate from.
/// Returns the new primary.
fn fail_over(
    cluster: &mut Cluster,
    sentinel: NodeId,
    old: Option<String>,
) -> Result<Option<String>, String> {
    let limit = Micros::from_secs(60);
    let is_known = cluster.run_until(limit, LOOK, &mut |cluster| {
        MonitoredGroup::named(cluster, sentinel) == old
    });
    let mut new = None;
    let mut has_begun = false;
    let ends = cluster.run_until(limit, LOOK, &mut |cluster| {
        let flags = MonitoredGroup::field(cluster, sentinel, "flags").unwrap_or_default();
        // After the flags: a failover that has ended has named the new primary by now.
        new = MonitoredGroup::named(cluster, sentinel);
        if has_begun && new != old {
            return true;
        }
        if flags.contains("failover_in_progress") {
            return false;
        }
        let answer = cluster.ask(sentinel, &["SENTINEL", "FAILOVER", NAME]);
        has_begun |= answer == Some(Value::ok());
        false
    });
    if is_known && ends {
        Ok(new)
    } else {
        Err(format!(
            "the primary {old:?} is known: {is_known}, begins {has_begun}, ends {ends}"
        ))
    }
}

#[test]
fn a_pool_that_reconnects_before_it_hears_of_the_new_primary_is_disconnected_again() {
    run_more(1, 20, &|cluster| {
        let monitored = MonitoredGroup::without_clients(cluster, 3, &SOON);
        let old = monitored.group.servers[0];
        let sentinel = monitored.sentinels[0];
        let mut news = cluster.post(sentinel, &["SUBSCRIBE", "+switch-master"]);
        let news = news.as_mut().expect("it listens");
        let mut pooled = cluster.post(old, &["PING"]).expect("it listens");
        let answer = cluster.ask(sentinel, &["SENTINEL", "FAILOVER", NAME]);
        assert_eq!(answer, Some(Value::ok()));

        // Until the message arrives, the pool replaces a closed connection with another one to the old address.
        let mut heard = Vec::new();
        let limit = Micros::from_secs(15);
        let is_announced = cluster.run_until(limit, Micros(100), &mut |cluster| {
            if pooled.read(&mut Vec::new()).is_none() {
                pooled = cluster.post(old, &["PING"]).expect("it listens");
            }
            news.read(&mut heard);
            String::from_utf8_lossy(&heard).contains("message")
        });
        assert!(is_announced, "the failover has not ended");

        let is_closed =
            cluster.run_until(limit, LOOK, &mut |_| pooled.read(&mut Vec::new()).is_none());
        assert!(is_closed, "the pool keeps a connection to the old primary");
        Ok(())
    });
}

#[test]
fn a_former_primary_that_has_restarted_keeps_its_clients() {
    // It returns before or after the time for the second CLIENT KILL.
    for downtime in [Micros::from_millis(100), Micros::from_secs(4)] {
        run_more(1, 20, &|cluster| {
            let monitored = MonitoredGroup::without_clients(cluster, 3, &SOON);
            let old = monitored.group.servers[0];
            let sentinel = monitored.sentinels[0];
            let mut news = cluster
                .post(sentinel, &["SUBSCRIBE", "+switch-master"])
                .expect("it listens");
            cluster.ask(sentinel, &["SENTINEL", "FAILOVER", NAME]);

            let mut heard = Vec::new();
            let is_announced = cluster.run_until(Micros::from_secs(15), LOOK, &mut |_| {
                news.read(&mut heard);
                String::from_utf8_lossy(&heard).contains("message")
            });
            assert!(is_announced, "the failover has not ended");

            cluster.run_for(Micros::from_millis(200));
            cluster.kill(old, CrashKind::Process);
            cluster.run_for(downtime);
            cluster.start(old);
            cluster.run_for(Micros::from_secs(4));

            let stats = cluster.info(old, "commandstats").unwrap();
            assert_eq!(stats.calls("client|kill").unwrap(), 0);
            Ok(())
        });
    }
}

#[test]
fn requested_failovers_on_slow_links_lose_no_acknowledged_write() {
    run_more(1, 1440, &|cluster| {
        let monitored = MonitoredGroup::new(cluster, &SOON);
        let servers = monitored.group.servers.clone();
        for sentinel in &monitored.sentinels {
            // The links are slow, but no server is down.
            let patience = ["SENTINEL", "SET", NAME, "down-after-milliseconds", "60000"];
            assert_eq!(cluster.ask(*sentinel, &patience), Some(Value::ok()));
            for server in &servers {
                slow_down(cluster, *sentinel, *server);
            }
        }
        let mut primary = Some(cluster.address(servers[0]).to_string());
        for sentinel in cases_by_depth(1, &monitored.sentinels) {
            primary = fail_over(cluster, *sentinel, primary)?;
        }
        ensure_nothing_lost(&monitored.settle(cluster)?)
    });
}
