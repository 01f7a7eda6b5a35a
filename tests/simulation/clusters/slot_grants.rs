//! Shards with asynchronous replication move slots, and something fails or changes around the grant.

use super::run;
use super::slot_handovers::{await_reply, ensure, reply};
use super::slot_moves::{SAFE, states};
use super::slot_servers::{SlotServers, ask};
use dovetail_base::Micros;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

/// The slot of the key `b` and the next one. They belong to the source at first.
const SLOTS: &str = "3300 3301";
/// Long enough for the lease to expire, and for all nodes to agree that a silent one has failed.
const ALL_TIMEOUTS: Micros = Micros::from_secs(6);

/// A migration between the first two of three shards.
struct Migration {
    source: NodeId,
    target: NodeId,
    third: NodeId,
    /// The replicas of these three, in the same order, if there are any.
    replicas: Vec<NodeId>,
}

impl Migration {
    /// Begins the migration, with this delay from the source to the target.
    fn begin(cluster: &mut Cluster, replicas: usize, delay: Micros) -> Result<Self, String> {
        let nodes = SlotServers::new(cluster, 3, replicas, &SAFE).nodes;
        let migration = Self {
            source: nodes[0],
            target: nodes[1],
            third: nodes[2],
            replicas: nodes[3..].to_vec(),
        };
        await_reply(cluster, &[migration.source], "SET b old", "OK")?;

        cluster.set_delay(migration.source, migration.target, delay..=delay);
        let id = ask(cluster, migration.target, "MYID");
        let request = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {SLOTS} NODE {id}");
        let answer = reply(cluster, migration.source, &request);
        ensure(answer == "OK", &answer)?;
        Ok(migration)
    }

    /// Runs the migration until the grant is on its way to the target.
    fn until_grant(cluster: &mut Cluster, replicas: usize) -> Result<Self, String> {
        let migration = Self::begin(cluster, replicas, Micros::from_millis(100))?;
        migration.await_state(cluster, "failover-granted")?;
        Ok(migration)
    }

    /// Begins a planned failover of the source during the copy, and holds back the requests for votes.
    /// Checks that the target does not get the slots meanwhile.
    fn until_stalled_election(cluster: &mut Cluster) -> Result<Self, String> {
        let migration = Self::begin(cluster, 3, Micros::from_millis(40))?;
        let replica = migration.replicas[0];
        let voters = [migration.target, migration.third];
        cluster.set_traffic_between(&[replica], &voters, Traffic::Held);
        let answer = reply(cluster, replica, "CLUSTER FAILOVER");
        ensure(answer == "OK", &answer)?;

        // An undisturbed migration needs less than half of this time.
        cluster.run_for(Micros::from_millis(900));
        let found = reply(cluster, migration.target, "SET b lost");
        ensure(found.contains("MOVED"), &format!("the target says {found}"))?;
        Ok(migration)
    }

    fn await_state(&self, cluster: &mut Cluster, state: &str) -> Result<(), String> {
        let has_state = &mut |cluster: &mut Cluster| states(cluster, self.source) == [state];
        let is_reached =
            cluster.run_until(Micros::from_secs(10), Micros::from_millis(5), has_state);
        let found = states(cluster, self.source);
        ensure(is_reached, &format!("the job is {found:?}, not {state}"))
    }

    /// Lets the target take over and acknowledge a write, while no other shard hears from `shard`.
    fn take_over_unheard(&self, cluster: &mut Cluster, shard: &[NodeId]) -> Result<(), String> {
        let others: Vec<NodeId> = cluster
            .nodes()
            .filter(|node| !shard.contains(node))
            .collect();
        cluster.set_traffic_between(shard, &others, Traffic::Held);
        await_reply(cluster, &[self.target], "SET b new", "OK")
    }

    /// Checks that the source keeps the slot closed, although it could serve without the target.
    fn ensure_closed(&self, cluster: &mut Cluster) -> Result<(), String> {
        cluster.run_for(ALL_TIMEOUTS);
        let partial = "CONFIG SET cluster-require-full-coverage no";
        await_reply(cluster, &[self.source], partial, "OK")?;
        await_reply(cluster, &[self.source], "CLUSTER INFO", "cluster_state:ok")?;
        let found = reply(cluster, self.source, "SET b lost");
        ensure(found.contains("TRYAGAIN"), &found)
    }
}

#[test]
fn the_source_waits_for_a_target_that_has_taken_over_unheard() {
    run(1, &|cluster| {
        let migration = Migration::until_grant(cluster, 0)?;
        migration.take_over_unheard(cluster, &[migration.target])?;
        migration.ensure_closed(cluster)?;

        cluster.repair_all();
        migration.await_state(cluster, "success")?;
        await_reply(cluster, &[migration.target], "GET b", "new")
    });
}

#[test]
fn a_source_that_restarts_remembers_its_grant() {
    run(1, &|cluster| {
        let migration = Migration::until_grant(cluster, 0)?;
        migration.take_over_unheard(cluster, &[migration.target])?;
        cluster.kill(migration.source, CrashKind::Power);
        cluster.start(migration.source);
        migration.ensure_closed(cluster)?;

        cluster.repair_all();
        await_reply(cluster, &[migration.source], "GET b", "MOVED")?;
        await_reply(cluster, &[migration.target], "GET b", "new")
    });
}

#[test]
fn the_source_keeps_the_slots_when_an_operator_forgets_the_target() {
    run(1, &|cluster| {
        let migration = Migration::until_grant(cluster, 0)?;
        let id = ask(cluster, migration.target, "MYID");
        cluster.kill(migration.target, CrashKind::Power);
        migration.ensure_closed(cluster)?;

        await_reply(
            cluster,
            &[migration.source],
            &format!("CLUSTER FORGET {id}"),
            "OK",
        )?;
        migration.await_state(cluster, "failed")?;
        await_reply(cluster, &[migration.source], "GET b", "old")
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_migration_fails_if_a_replica_replaces_the_source_after_the_grant() {
    run(1, &|cluster| {
        let migration = Migration::until_grant(cluster, 3)?;
        cluster.kill(migration.target, CrashKind::Power);
        await_reply(
            cluster,
            &migration.replicas[..1],
            "CLUSTER FAILOVER TAKEOVER",
            "OK",
        )?;
        migration.await_state(cluster, "failed")
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_migration_succeeds_if_the_promoted_replica_of_the_target_has_the_slots() {
    run(1, &|cluster| {
        let migration = Migration::until_grant(cluster, 3)?;
        let replica = migration.replicas[1];
        migration.take_over_unheard(cluster, &[migration.target, replica])?;
        cluster.run_for(Micros::from_millis(100));
        cluster.kill(migration.target, CrashKind::Power);
        await_reply(cluster, &[replica], "CLUSTER FAILOVER TAKEOVER", "OK")?;
        migration.ensure_closed(cluster)?;

        // Drop the heartbeats in which the replica still names the target as the owner.
        let others: Vec<NodeId> = cluster.nodes().filter(|node| *node != replica).collect();
        for other in &others {
            cluster.reset_connections(replica, *other);
        }
        cluster.set_traffic_between(&[replica], &others, Traffic::Flows);
        migration.await_state(cluster, "success")?;
        await_reply(cluster, &[replica], "GET b", "new")
    });
}

#[test]
fn the_other_slots_stay_closed_if_a_third_node_takes_one() {
    run(1, &|cluster| {
        let migration = Migration::until_grant(cluster, 0)?;
        cluster.kill(migration.target, CrashKind::Power);
        let source = ask(cluster, migration.source, "MYID");
        let third = ask(cluster, migration.third, "MYID");
        for change in [format!("IMPORTING {source}"), format!("NODE {third}")] {
            let request = format!("CLUSTER SETSLOT 3301 {change}");
            await_reply(cluster, &[migration.third], &request, "OK")?;
        }
        await_reply(cluster, &[migration.source], "CLUSTER NODES", " 0-3300 ")?;
        migration.ensure_closed(cluster)?;

        cluster.repair_all();
        migration.await_state(cluster, "failed")?;
        await_reply(cluster, &[migration.source], "GET b", "old")
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_planned_failover_during_the_copy_ends_the_migration() {
    run(1, &|cluster| {
        let migration = Migration::until_stalled_election(cluster)?;

        cluster.repair_all();
        migration.await_state(cluster, "failed")?;
        await_reply(cluster, &migration.replicas[..1], "GET b", "old")?;
        await_reply(cluster, &[migration.target], "GET b", "MOVED")
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_migration_continues_when_a_planned_failover_times_out() {
    run(1, &|cluster| {
        let migration = Migration::until_stalled_election(cluster)?;
        cluster.kill(migration.replicas[0], CrashKind::Power);

        cluster.run_for(ALL_TIMEOUTS);
        migration.await_state(cluster, "success")?;
        await_reply(cluster, &[migration.target], "GET b", "old")
    });
}

#[test]
fn the_source_cannot_become_linearizable_until_its_grant_is_decided() {
    run(1, &|cluster| {
        let migration = Migration::until_grant(cluster, 0)?;
        migration.take_over_unheard(cluster, &[migration.target])?;

        let switch = "CONFIG SET replication-copies 3 replication-mode quorum";
        let found = reply(cluster, migration.source, switch);
        migration.ensure_closed(cluster)?;
        ensure(found.contains("may still take over slots"), &found)?;
        let mode = cluster.ask(migration.source, &["CONFIG", "GET", "replication-mode"]);
        let mode = mode.and_then(|mode| mode.items()).unwrap_or_default();
        let is_unchanged = mode.last().is_some_and(|mode| mode.text() == "async");
        ensure(is_unchanged, &format!("{mode:?}"))?;

        cluster.repair_all();
        migration.await_state(cluster, "success")?;
        await_reply(cluster, &[migration.source], switch, "OK")?;
        await_reply(cluster, &[migration.target], "GET b", "new")
    });
}
