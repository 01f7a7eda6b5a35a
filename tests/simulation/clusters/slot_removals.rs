//! An operator removes a slot from a linearizable shard, or gives it to another shard, while a member is down.

use super::shard_elections::{
    Shard, await_redirection, await_service, await_votes, decline_election, with_shards,
};
use super::slot_handovers::{await_reply, ensure, reply};
use super::slot_servers::ask;
use dovetail_base::Micros;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

const SECOND: Micros = Micros::from_secs(1);
/// These commands name the slot of the key `b`, which belongs to the first shard at first.
const DELSLOTS: &str = "CLUSTER DELSLOTS 3300";
const ADDSLOTS: &str = "CLUSTER ADDSLOTS 3300";
/// A key of another slot of the first shard.
const OTHER_KEY: &str = "f";

/// Gives `primary` the highest config epoch, so that its claims beat those of the other shard, and writes [`OTHER_KEY`].
fn prepare(cluster: &mut Cluster, primary: NodeId) -> Result<(), String> {
    reply(cluster, primary, "CLUSTER BUMPEPOCH");
    await_reply(cluster, &[primary], &format!("SET {OTHER_KEY} first"), "OK")?;
    cluster.run_for(SECOND);
    Ok(())
}

/// Removes the slot on the `former` primary, adds it on the primary of `target`, and writes a new value there.
fn reassign(cluster: &mut Cluster, former: NodeId, target: Shard) -> Result<(), String> {
    await_reply(cluster, &[former], DELSLOTS, "OK")?;
    cluster.run_for(SECOND);
    await_reply(cluster, &target[..1], DELSLOTS, "OK")?;
    await_reply(cluster, &target[..1], ADDSLOTS, "OK")?;
    await_reply(cluster, &target[..1], "SET b new", "OK")?;
    cluster.run_for(SECOND);
    Ok(())
}

/// Kills the primary, and starts the member that was down as the only candidate.
fn elect_absent(cluster: &mut Cluster, [primary, voter, absent]: Shard) -> Result<(), String> {
    decline_election(cluster, &[voter])?;
    cluster.kill(primary, CrashKind::Power);
    cluster.start(absent);
    Ok(())
}

/// Checks for three seconds that every reply of `node` to `GET b` contains one of the `allowed` texts.
fn watch(cluster: &mut Cluster, node: NodeId, allowed: &[&str]) -> Result<(), String> {
    for _ in 0..150 {
        let found = reply(cluster, node, "GET b");
        ensure(allowed.iter().any(|text| found.contains(text)), &found)?;
        cluster.run_for(Micros::from_millis(20));
    }
    Ok(())
}

/// Checks that `primary` serves its other slots, and that the slot of `b` has no owner there.
fn ensure_unassigned(cluster: &mut Cluster, primary: NodeId) -> Result<(), String> {
    await_service(cluster, &[primary], OTHER_KEY, Micros::from_secs(5))?;
    watch(cluster, primary, &["CLUSTERDOWN", "TRYAGAIN"])?;
    await_reply(
        cluster,
        &[primary],
        "GET b",
        "CLUSTERDOWN Hash slot not served",
    )
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_winner_that_missed_the_change_never_displaces_the_new_owner() {
    with_shards(|cluster, [shard @ [primary, voter, absent], target, _]| {
        prepare(cluster, primary)?;
        cluster.kill(absent, CrashKind::Power);
        reassign(cluster, primary, target)?;

        elect_absent(cluster, shard)?;
        watch(cluster, target[0], &["new"])?;
        await_service(cluster, &[absent], OTHER_KEY, Micros::from_secs(5))?;
        await_redirection(cluster, absent, target[0])?;
        await_redirection(cluster, voter, target[0])
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_former_primary_that_missed_the_change_rejoins_and_gives_its_vote() {
    with_shards(|cluster, [[former, replicas @ ..], target, _]| {
        prepare(cluster, former)?;
        cluster.kill(former, CrashKind::Power);
        let successor = await_service(cluster, &replicas, "b", Micros::from_secs(5))?;
        reassign(cluster, successor, target)?;

        // The shard needs the former primary for its majority.
        for node in replicas.into_iter().filter(|node| *node != successor) {
            cluster.kill(node, CrashKind::Power);
        }
        cluster.start(former);
        watch(cluster, target[0], &["new"])?;
        await_service(
            cluster,
            &[successor, former],
            OTHER_KEY,
            Micros::from_secs(5),
        )?;
        await_redirection(cluster, former, target[0])
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_removed_slot_stays_unassigned_after_a_failover_until_it_is_added_again() {
    with_shards(|cluster, [shard @ [primary, _, absent]]| {
        prepare(cluster, primary)?;
        cluster.kill(absent, CrashKind::Power);
        await_reply(cluster, &[primary], DELSLOTS, "OK")?;

        elect_absent(cluster, shard)?;
        ensure_unassigned(cluster, absent)?;
        await_reply(cluster, &[absent], ADDSLOTS, "OK")?;
        await_reply(cluster, &[absent], "GET b", "first")
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn flushed_slots_stay_unassigned_after_a_failover() {
    with_shards(|cluster, [shard @ [primary, voter, absent]]| {
        cluster.kill(absent, CrashKind::Power);
        for request in ["FLUSHALL", "CLUSTER FLUSHSLOTS"] {
            await_reply(cluster, &[primary], request, "OK")?;
        }

        elect_absent(cluster, shard)?;
        await_reply(
            cluster,
            &[absent],
            "INFO replication",
            "quorum_state:primary",
        )?;
        await_votes(cluster, &[voter, absent])?;
        watch(cluster, absent, &["CLUSTERDOWN"])
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_slot_that_another_shard_has_won_stays_closed_when_that_shard_is_forgotten() {
    with_shards(|cluster, [shard @ [primary, voter, absent], target, _]| {
        prepare(cluster, primary)?;

        // Only the other shard gets the commands. The partition keeps the old claim from reaching it in between.
        cluster.partition(&shard, &target, Traffic::Held);
        for request in [DELSLOTS, ADDSLOTS, "CLUSTER BUMPEPOCH", "SET b new"] {
            reply(cluster, target[0], request);
        }
        cluster.repair_all();
        cluster.kill(absent, CrashKind::Power);
        await_redirection(cluster, primary, target[0])?;
        cluster.run_for(SECOND);

        let forget = format!("CLUSTER FORGET {}", ask(cluster, target[0], "MYID"));
        for node in target {
            cluster.kill(node, CrashKind::Power);
        }
        await_reply(cluster, &[primary], &forget, "OK")?;
        reply(cluster, voter, &forget);
        ensure_unassigned(cluster, primary)?;

        elect_absent(cluster, shard)?;
        ensure_unassigned(cluster, absent)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_slot_stays_closed_when_its_new_owner_is_forgotten_before_the_shard_could_ask_it() {
    with_shards(|cluster, [shard @ [primary, replicas @ ..], target, _]| {
        prepare(cluster, primary)?;
        cluster.partition(&shard, &target, Traffic::Held);
        for request in [DELSLOTS, ADDSLOTS, "CLUSTER BUMPEPOCH", "SET b new"] {
            reply(cluster, target[0], request);
        }

        // Without a majority, the members hear the claim but cannot record it.
        cluster.partition(&[primary], &replicas, Traffic::Held);
        cluster.partition(&replicas[..1], &replicas[1..], Traffic::Held);
        await_reply(cluster, &[primary], "GET b", "CLUSTERDOWN")?;
        cluster.partition(&shard, &target, Traffic::Flows);
        for member in shard {
            await_reply(cluster, &[member], "CLUSTER NODES", "0-3299 3301-")?;
        }

        let ids = target.map(|node| ask(cluster, node, "MYID"));
        cluster.partition(&shard, &target, Traffic::Held);
        for member in shard {
            for id in &ids {
                await_reply(cluster, &[member], &format!("CLUSTER FORGET {id}"), "OK")?;
            }
            cluster.kill(member, CrashKind::Power);
            cluster.start(member);
        }

        cluster.partition(&[primary], &replicas, Traffic::Flows);
        cluster.partition(&replicas[..1], &replicas[1..], Traffic::Flows);
        let elected = await_service(cluster, &shard, OTHER_KEY, Micros::from_secs(10))?;
        ensure_unassigned(cluster, elected)?;

        await_reply(cluster, &[elected], ADDSLOTS, "OK")?;
        await_reply(cluster, &[elected], "GET b", "first")
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_winner_takes_an_added_slot_once_the_former_owner_has_denied_it() {
    with_shards(|cluster, [source, shard @ [_, _, absent], _]| {
        cluster.kill(absent, CrashKind::Power);
        reassign(cluster, source[0], shard)?;

        // The winner's table still gives the slot to the source.
        cluster.partition(&[absent], &source, Traffic::Held);
        elect_absent(cluster, shard)?;
        await_service(cluster, &[absent], "c", Micros::from_secs(5))?;
        cluster.run_for(SECOND);
        cluster.repair_all();
        await_reply(cluster, &[absent], "GET b", "new")
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_removed_slot_comes_back_in_a_migration_without_its_old_keys() {
    with_shards(|cluster, [[primary, ..], target, _]| {
        await_reply(cluster, &[primary], "SET {b}old value", "OK")?;
        reassign(cluster, primary, target)?;

        let import = format!(
            "CLUSTER SETSLOT 3300 IMPORTING {}",
            ask(cluster, target[0], "MYID")
        );
        let migrate = "CLUSTER MIGRATION IMPORT 3300 3300";
        await_reply(cluster, &[primary], migrate, "CLUSTER FLUSHSLOT")?;
        await_reply(cluster, &[primary], "CLUSTER FLUSHSLOT 3300", "OK")?;
        await_reply(cluster, &[primary], &import, "OK")?;
        await_reply(cluster, &[primary], "GET b", "new")?;
        let found = reply(cluster, primary, "GET {b}old");
        ensure(!found.contains("value"), &found)
    });
}

#[test]
fn a_primary_without_a_majority_refuses_to_remove_its_slots() {
    with_shards(|cluster, [[primary, replicas @ ..]]| {
        cluster.partition(&[primary], &replicas, Traffic::Held);
        await_reply(cluster, &[primary], "GET b", "CLUSTERDOWN")?;
        let found = reply(cluster, primary, DELSLOTS);
        ensure(found.contains("TRYAGAIN"), &found)
    });
}
