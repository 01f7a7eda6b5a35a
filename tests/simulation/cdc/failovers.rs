//! Several servers share the topic, through crashes, failovers and slot migrations.

use super::consumer::{ensure_mirrored, envelope};
use crate::clusters::group::{Group, SOON, Topology};
use crate::clusters::run_more;
use crate::clusters::slot_servers::{SlotServers, ask};
use dovetail_base::Micros;
use dovetail_base::hash_slot::slot_of;
use dovetail_tests::Value;
use dovetail_tests::mirror::Mirror;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};
use dovetail_tests::sim::{SimTopic, Traffic};
use std::collections::BTreeMap;

const SECOND: Micros = Micros::from_secs(1);
const PACE: Micros = Micros::from_millis(200);
const PATIENCE: Micros = Micros::from_secs(60);
const CDC: [&str; 2] = ["cdc-url sim://", "cdc-interval-ms 10"];
const QUORUM: [&str; 4] = [
    "replication-mode quorum",
    "replication-copies 3",
    "appendonly yes",
    "appendfsync always",
];

fn say(cluster: &mut Cluster, node: NodeId, line: &str) -> Option<Value> {
    cluster.ask(node, &line.split(' ').collect::<Vec<_>>())
}

fn has_info(cluster: &mut Cluster, node: NodeId, text: &str) -> bool {
    say(cluster, node, "INFO replication cdc").is_some_and(|info| info.text().contains(text))
}

fn await_info(cluster: &mut Cluster, node: NodeId, text: &str) -> Result<(), String> {
    if cluster.run_until(PATIENCE, PACE, &mut |cluster| has_info(cluster, node, text)) {
        return Ok(());
    }
    let info = say(cluster, node, "INFO replication cdc").map(|info| info.text());
    Err(format!(
        "{} does not report {text}: {info:?}",
        cluster.name(node)
    ))
}

/// Waits until the `primaries` have caught up, and compares the topic with their keys.
fn verify(cluster: &mut Cluster, topic: &SimTopic, primaries: &[NodeId]) -> Result<(), String> {
    let mut dataset = Mirror::default();
    for node in primaries {
        await_info(cluster, *node, "cdc_caught_up:1")?;
    }
    for node in primaries {
        let read = dataset.read_server(&mut |db, args| {
            let db = db.to_string();
            let replies = cluster.ask_all(*node, &[&[&b"SELECT"[..], db.as_bytes()][..], args]);
            Ok(replies
                .and_then(|mut replies| replies.pop())
                .unwrap_or(Value::Null))
        });
        read.map_err(|error| error.to_string())?;
    }
    ensure_mirrored(topic, &dataset)
}

/// Fails if a key was ever deleted, or if its number has ever gone down.
fn ensure_counters_only_grow(topic: &SimTopic) -> Result<(), String> {
    let mut last = BTreeMap::new();
    for record in topic.records() {
        let number = envelope(&record)
            .and_then(|envelope| envelope["after"]["value"].as_str()?.parse::<u64>().ok());
        if number.is_none() || last.insert(record.key.clone(), number).flatten() > number {
            return Err(format!(
                "{} has gone back to {number:?}",
                record.key.name.escape_ascii()
            ));
        }
    }
    Ok(())
}

#[test]
fn writes_that_an_asynchronous_failover_loses_leave_the_topic() {
    run_more(4, 50, &|cluster| {
        let topic = SimTopic::install(cluster.rng().bits());
        let group = Group::new(cluster, 2, Topology::Star, &[&SOON[..], &CDC].concat());
        let [old, new] = [group.servers[0], group.servers[1]];
        say(cluster, old, "MSET kept 1 changed 1 deleted 1");
        await_info(cluster, new, "master_link_status:up")?;

        cluster.partition(&[old], &[new], Traffic::Held);
        say(cluster, old, "MSET changed 2 added 2");
        say(cluster, old, "DEL deleted");
        verify(cluster, &topic, &[old])?;

        // The old primary still runs and reaches the broker, but cannot take the topic back.
        Group::command(cluster, new, None);
        verify(cluster, &topic, &[new])?;
        say(cluster, old, "SET late 1");
        await_info(cluster, old, "another server is writing")?;
        verify(cluster, &topic, &[new])?;

        // Once the new primary is gone, it can.
        cluster.kill(new, CrashKind::Power);
        verify(cluster, &topic, &[old])
    });
}

#[test]
fn the_topic_follows_a_primary_that_restarts_with_older_data() {
    run_more(4, 50, &|cluster| {
        let topic = SimTopic::install(cluster.rng().bits());
        let server = Group::new(cluster, 1, Topology::Star, &CDC).servers[0];
        say(cluster, server, "MSET kept 1 changed 1");
        say(cluster, server, "SAVE");
        say(cluster, server, "MSET changed 2 added 2");
        verify(cluster, &topic, &[server])?;

        cluster.kill(server, CrashKind::Power);
        cluster.start(server);
        verify(cluster, &topic, &[server])
    });
}

#[test]
fn a_quorum_publishes_only_confirmed_writes_and_in_order() {
    run_more(8, 50, &|cluster| {
        let topic = SimTopic::install(cluster.rng().bits());
        let group = Group::new(
            cluster,
            3,
            Topology::Star,
            &[&SOON[..], &CDC, &QUORUM].concat(),
        );
        let [old, new, third] = [0, 1, 2].map(|index| group.servers[index]);
        let increment = |cluster: &mut Cluster, node| {
            let mut is_done = |cluster: &mut Cluster| {
                say(cluster, node, "INCR n").is_some_and(|reply| !reply.is_error())
            };
            assert!(
                cluster.run_until(PATIENCE, PACE, &mut is_done),
                "the shard takes no writes"
            );
        };
        increment(cluster, old);
        verify(cluster, &topic, &[old])?;

        // A confirmed batch is still on its way to the broker when the primary is cut off.
        topic.set_stalled(true);
        increment(cluster, old);
        cluster.run_for(PACE);
        cluster.partition(&[old], &[new, third], Traffic::Held);
        let _unconfirmed = cluster.post(old, &["MSET", "n", "1000", "never", "happened"]);
        if cluster.rng().below(2) == 0 {
            topic.set_stalled(false);
        }
        cluster.run_for(PACE);

        Group::command(cluster, new, None);
        Group::command(cluster, third, Some(new));
        increment(cluster, new);
        topic.set_stalled(false);
        verify(cluster, &topic, &[new])?;

        cluster.run_for(SECOND.times(3));
        increment(cluster, new);
        verify(cluster, &topic, &[new])?;
        ensure_counters_only_grow(&topic)
    });
}

/// Increments some counters on each node. Most requests are redirected, and so do nothing.
fn count(cluster: &mut Cluster, nodes: &[NodeId]) {
    let commands: Vec<_> = (0..12)
        .map(|number| ["INCR".to_owned(), format!("n{number}")])
        .collect();
    for node in nodes {
        cluster.ask_all(*node, &commands);
    }
}

fn primaries(cluster: &mut Cluster, nodes: &[NodeId]) -> Vec<NodeId> {
    nodes
        .iter()
        .copied()
        .filter(|node| has_info(cluster, *node, "role:master"))
        .collect()
}

/// Moves the slot of `key` as `redis-cli --cluster reshard` does.
fn move_key_by_key(cluster: &mut Cluster, key: &str, [from, to]: [NodeId; 2]) {
    let slot = slot_of(key.as_bytes());
    let [source, target] = [from, to].map(|node| ask(cluster, node, "MYID"));
    let address = cluster.address(to);
    for (node, line) in [
        (to, format!("CLUSTER SETSLOT {slot} IMPORTING {source}")),
        (from, format!("CLUSTER SETSLOT {slot} MIGRATING {target}")),
        (from, format!("INCR {key}")),
        (
            from,
            format!("MIGRATE {} {} {key} 0 2000", address.ip(), address.port()),
        ),
        (to, format!("CLUSTER SETSLOT {slot} NODE {target}")),
        (from, format!("CLUSTER SETSLOT {slot} NODE {target}")),
    ] {
        let reply = say(cluster, node, &line);
        assert!(
            reply.as_ref().is_some_and(|reply| !reply.is_error()),
            "{line}: {reply:?}"
        );
        cluster.run_for(PACE);
    }
}

/// Moves slots between two shards in both ways, while clients write and the broker stalls.
fn reshard(cluster: &mut Cluster, replicas: usize, lines: &[&str]) -> Result<(), String> {
    let topic = SimTopic::install(cluster.rng().bits());
    let nodes = SlotServers::new(cluster, 2, replicas, &[&CDC, lines].concat()).nodes;
    let shards = [nodes[0], nodes[1]];
    count(cluster, &shards);
    verify(cluster, &topic, &shards)?;

    for [from, to] in [[0, 1], [1, 0], [0, 1], [1, 0]]
        .into_iter()
        .take(by_depth(2, 4))
    {
        topic.set_stalled(cluster.rng().below(2) == 0);
        let target = ask(cluster, shards[to], "MYID");
        let request = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 1 8000 NODE {target}");
        assert_eq!(say(cluster, shards[from], &request), Some(Value::ok()));
        for _ in 0..8 {
            count(cluster, &shards);
            cluster.run_for(PACE);
        }
        topic.set_stalled(false);
        verify(cluster, &topic, &shards)?;
    }

    if lines.is_empty() {
        let key = (0..12)
            .map(|number| format!("n{number}"))
            .find(|key| slot_of(key.as_bytes()) < 8000);
        move_key_by_key(
            cluster,
            &key.expect("keys are spread over the slots"),
            shards,
        );
    }
    count(cluster, &shards);
    verify(cluster, &topic, &shards)?;

    // A planned failover loses no write.
    say(cluster, nodes[2], "CLUSTER FAILOVER");
    await_info(cluster, nodes[2], "role:master")?;
    await_info(cluster, nodes[0], "role:slave")?;
    let shards = primaries(cluster, &nodes);
    count(cluster, &shards);
    verify(cluster, &topic, &shards)?;
    ensure_counters_only_grow(&topic)
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_key_that_moves_is_not_deleted_and_keeps_its_order() {
    run_more(4, 50, &|cluster| reshard(cluster, 2, &[]));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn keys_move_between_linearizable_shards() {
    run_more(2, 50, &|cluster| reshard(cluster, 4, &QUORUM));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_topic_recovers_from_any_faults_of_a_cluster() {
    run_more(4, 100, &|cluster| {
        let topic = SimTopic::install(cluster.rng().bits());
        let nodes = SlotServers::new(cluster, 3, 3, &CDC).nodes;
        for round in 0..by_depth(2, 5) {
            count(cluster, &nodes);
            let target = ask(cluster, nodes[(round + 1) % 3], "MYID");
            let first = round % 3 * 5462 + 1;
            say(
                cluster,
                nodes[round % 3],
                &format!(
                    "CLUSTER MIGRATESLOTS SLOTSRANGE {first} {} NODE {target}",
                    first + 4000
                ),
            );

            let delay = Micros(cluster.rng().below(20_000));
            cluster.run_for(delay);
            let victim = nodes[usize::try_from(cluster.rng().below(3)).expect("small")];
            match cluster.rng().below(3) {
                0 => cluster.kill(victim, CrashKind::Power),
                1 => cluster.freeze(victim),
                _ => topic.fail_sessions(),
            }
            let outage = Micros(cluster.rng().below(4 * SECOND.0));
            cluster.run_for(outage);
            cluster.repair_all();
            cluster.run_for(SECOND);
        }

        cluster.run_for(SECOND.times(8));
        let shards = primaries(cluster, &nodes);
        count(cluster, &shards);
        verify(cluster, &topic, &shards)
    });
}
