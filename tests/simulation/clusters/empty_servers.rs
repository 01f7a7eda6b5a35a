//! Sentinel's rule for empty servers: it protects data that may exist elsewhere, and blocks no group that has none.

use super::group::{Group, SOON};
use super::monitored_group::{MonitoredGroup, NAME};
use super::run_more;
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId, ServerProgram};

const SECOND: Micros = Micros::from_secs(1);
const MINUTE: Micros = Micros::from_secs(60);
const WITH_AOF: [&str; 4] = [SOON[0], SOON[1], SOON[2], "appendonly yes"];

/// Servers and sentinels after a failover from the first server. Each server restarts with its first configuration.
struct FailedOver {
    monitored: MonitoredGroup,
    first: NodeId,
    successor: NodeId,
}

impl FailedOver {
    fn new(cluster: &mut Cluster, count: usize) -> Result<Self, String> {
        Self::with(cluster, count, &SOON)
    }

    fn with(cluster: &mut Cluster, count: usize, lines: &[&str]) -> Result<Self, String> {
        let monitored = MonitoredGroup::without_clients(cluster, count, lines);
        let (path, disks) = (ServerProgram::config_file(), &monitored.group.disks);
        let first_configs: Vec<_> = disks.iter().filter_map(|disk| disk.peek(&path)).collect();

        let first = monitored.group.servers[0];
        cluster.kill(first, CrashKind::Process);
        monitored.await_primary(cluster, MINUTE, &|_| true)?;
        cluster.start(first);
        cluster.run_for(MINUTE);
        let successor = monitored.agreed_primary(cluster, &mut String::new());
        let successor = successor.ok_or("the first server has not rejoined")?;

        for (disk, config) in disks.iter().zip(&first_configs) {
            disk.put_file(&path, config);
        }
        Ok(Self {
            monitored,
            first,
            successor,
        })
    }

    /// The replica that has never been the primary.
    fn third(&self) -> NodeId {
        let mut servers = self.monitored.group.servers.iter().copied();
        let third = servers.find(|it| ![self.first, self.successor].contains(it));
        third.expect("there are three")
    }

    /// Restarts all servers and sentinels, except that the `late` ones stay down.
    fn reboot(&self, cluster: &mut Cluster, late: &[NodeId]) {
        let all = [&self.monitored.group.servers[..], &self.monitored.sentinels].concat();
        for node in &all {
            cluster.kill(*node, CrashKind::Process);
        }
        for node in all.iter().filter(|node| !late.contains(node)) {
            cluster.start(*node);
        }
    }
}

/// Repeats SENTINEL FAILOVER for half a minute, as the guides do. Returns whether the sentinel has accepted it.
fn insist_on_failover(cluster: &mut Cluster, monitored: &MonitoredGroup) -> bool {
    cluster.run_until(SECOND.times(30), SECOND, &mut |cluster| {
        cluster.ask(monitored.sentinels[0], &["SENTINEL", "FAILOVER", NAME]) == Some(Value::ok())
    })
}

fn is_named(cluster: &mut Cluster, monitored: &MonitoredGroup, server: NodeId) -> bool {
    let address = Some(cluster.address(server).to_string());
    let mut sentinels = monitored.sentinels.iter();
    sentinels.any(|sentinel| MonitoredGroup::named(cluster, *sentinel) == address)
}

#[test]
fn a_cache_recovers_when_everything_restarts_in_its_first_role() {
    for count in [2, 3] {
        run_more(1, 40, &|cluster| {
            let group = FailedOver::new(cluster, count)?;
            group.reboot(cluster, &[]);
            group.monitored.await_primary(cluster, MINUTE, &|_| true)
        });
    }
}

#[test]
fn two_empty_servers_that_follow_each_other_get_a_primary() {
    run_more(1, 40, &|cluster| {
        let group = FailedOver::new(cluster, 2)?;
        // It counts as down only after 21 seconds. By then, the first server is too stale.
        cluster.kill(group.successor, CrashKind::Process);
        cluster.start(group.successor);
        let monitored = &group.monitored;
        monitored.await_primary(cluster, MINUTE, &|server| server == group.first)
    });
}

#[test]
fn the_wait_ends_as_soon_as_the_last_server_answers_and_is_empty() {
    run_more(1, 40, &|cluster| {
        let group = FailedOver::new(cluster, 2)?;
        let monitored = &group.monitored;
        for sentinel in &monitored.sentinels {
            let slow_retries = ["SENTINEL", "SET", NAME, "failover-timeout", "180000"];
            assert_eq!(cluster.ask(*sentinel, &slow_retries), Some(Value::ok()));
        }
        group.reboot(cluster, &[group.successor]);
        cluster.run_for(MINUTE);
        assert!(!is_named(cluster, monitored, group.first));

        cluster.start(group.successor);
        monitored.await_primary(cluster, MINUTE, &|server| server == group.first)
    });
}

#[test]
fn a_silent_replica_without_persistence_is_awaited_only_for_the_failover_timeout() {
    run_more(1, 40, &|cluster| {
        let group = FailedOver::new(cluster, 3)?;
        let monitored = &group.monitored;
        for sentinel in &monitored.sentinels {
            let timeout = ["SENTINEL", "SET", NAME, "failover-timeout", "70000"];
            assert_eq!(cluster.ask(*sentinel, &timeout), Some(Value::ok()));
        }
        group.reboot(cluster, &[group.third()]);
        cluster.run_for(MINUTE);
        assert!(!is_named(cluster, monitored, group.first));

        monitored.await_primary(cluster, SECOND.times(30), &|server| server == group.first)
    });
}

#[test]
fn a_silent_replica_with_persistence_is_awaited_unless_a_primary_has_served_without_it() {
    run_more(1, 40, &|cluster| {
        let group = FailedOver::with(cluster, 3, &WITH_AOF)?;
        let (monitored, third) = (&group.monitored, group.third());
        cluster.kill(third, CrashKind::Process);
        cluster.run_for(SECOND.times(3));
        group.reboot(cluster, &[third]);
        monitored.await_primary(cluster, MINUTE, &|server| server == group.first)
    });

    run_more(1, 40, &|cluster| {
        let group = FailedOver::with(cluster, 3, &WITH_AOF)?;
        let (monitored, third) = (&group.monitored, group.third());
        // It has been left behind once, but has caught up since.
        cluster.kill(third, CrashKind::Process);
        cluster.run_for(SECOND.times(3));
        cluster.start(third);
        cluster.run_for(SECOND.times(3));

        group.reboot(cluster, &[third]);
        cluster.run_for(MINUTE);
        assert!(is_named(cluster, monitored, group.successor));
        assert!(!is_named(cluster, monitored, group.first));
        Ok(())
    });
}

#[test]
fn an_operator_needs_both_commands_for_a_server_that_has_started_as_a_primary() {
    run_more(1, 40, &|cluster| {
        let group = FailedOver::new(cluster, 2)?;
        let monitored = &group.monitored;
        group.reboot(cluster, &[group.successor]);
        assert!(!insist_on_failover(cluster, monitored));

        Group::command(cluster, group.first, None);
        cluster.run_for(MINUTE);
        assert!(!is_named(cluster, monitored, group.first));

        assert!(insist_on_failover(cluster, monitored));
        monitored.await_primary(cluster, MINUTE, &|server| server == group.first)
    });
}

#[test]
fn a_sync_with_an_empty_server_does_not_make_a_replica_eligible() {
    run_more(1, 40, &|cluster| {
        let group = FailedOver::new(cluster, 3)?;
        let monitored = &group.monitored;
        let servers = &monitored.group.servers;
        let third = group.third();
        cluster.ask(group.successor, &["SET", "order", "paid"]);

        // The third server copies the first, and is then told to follow a primary from which it gets nothing.
        for server in servers {
            cluster.kill(*server, CrashKind::Process);
        }
        cluster.start(group.first);
        cluster.start(third);
        cluster.run_for(SECOND.times(15));
        Group::command(cluster, third, Some(group.successor));
        cluster.run_for(MINUTE);

        assert!(is_named(cluster, monitored, group.successor));
        assert!(!is_named(cluster, monitored, third));
        Ok(())
    });
}

#[test]
fn a_primary_that_hangs_has_not_answered_although_it_was_empty() {
    run_more(1, 40, &|cluster| {
        let monitored = MonitoredGroup::without_clients(cluster, 2, &SOON);
        let [primary, replica] = [0, 1].map(|index| monitored.group.servers[index]);
        cluster.kill(replica, CrashKind::Process);
        cluster.partition(&[primary], &[replica], Traffic::Held);
        cluster.start(replica);
        let wait = cluster.rng().below(10);
        cluster.run_for(SECOND.times(3 + wait));

        cluster.ask(primary, &["SET", "order", "paid"]);
        cluster.freeze(primary);
        assert!(!insist_on_failover(cluster, &monitored));
        assert!(!is_named(cluster, &monitored, replica));
        Ok(())
    });
}
