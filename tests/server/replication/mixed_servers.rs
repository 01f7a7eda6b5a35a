//! Replication between Dovetail and all reference servers, in both directions.

use anyhow::{Context, Result};
use dovetail_tests::dataset::{change, ensure_released, fill, reference_servers, release_entries};
use dovetail_tests::durable::Findings;
use dovetail_tests::oracle::NewerServer;
use dovetail_tests::replicas::{
    await_replication, ensure_same_data, quick_replication, replicate_from, start_chain,
};
use dovetail_tests::setup::{self, Setup, ShortError};
use dovetail_tests::{Launch, Server, one_poller};

one_poller! {
    #[ignore = "needs Redis 7.0"]
    dovetail_and_redis_replicate_all_types_and_changes_from_dovetail,
    #[ignore = "needs Redis 7.0"]
    dovetail_replicates_all_types_and_changes_from_redis,
    #[ignore = "needs Redis 7.0"]
    chains_of_three_mixed_servers_have_the_same_dataset,
    #[ignore = "needs Redis 7.0"]
    a_redis_replica_gets_a_snapshot_that_it_can_read_whatever_rdb_format_says,
    #[ignore = "needs Redis 7.0"]
    entries_that_xnack_has_released_can_be_taken_over_on_replicas_of_all_versions,
    #[ignore = "needs Valkey 9.1"]
    data_migrates_from_valkey_and_back,
}

/// Starts a replica of a primary with data, makes all kinds of changes, and compares the datasets.
fn try_pair(primary: &Launch, replica: &Launch) -> Result<()> {
    for diskless in ["yes", "no"] {
        let primary = quick_replication(primary.clone()).option("repl-diskless-sync", diskless);
        let primary = primary.start()?;
        fill(&mut primary.client()?)?;
        let replica = quick_replication(replica.clone()).start()?;
        replica.client()?.expect("SET own x", "+OK\r\n")?;
        replicate_from(&replica, primary.port())?;
        await_replication(&replica)?;
        ensure_same_data(&[&primary, &replica]).with_context(|| format!("snapshot, {diskless}"))?;
        change(&primary)?;
        ensure_same_data(&[&primary, &replica]).with_context(|| format!("changes, {diskless}"))?;
    }
    Ok(())
}

fn dovetail_and_redis_replicate_all_types_and_changes_from_dovetail(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    findings.row("ours", try_pair(&setup.launch(), &setup.launch()));
    for (name, elder) in reference_servers()? {
        findings.row(name, try_pair(&setup.launch(), &elder));
    }
    findings.verdict()
}

fn dovetail_replicates_all_types_and_changes_from_redis(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    for (name, elder) in reference_servers()? {
        findings.row(name, try_pair(&elder, &setup.launch()));
    }
    findings.verdict()
}

fn a_redis_replica_gets_a_snapshot_that_it_can_read_whatever_rdb_format_says(
    setup: &Setup,
) -> Result<()> {
    let theirs = dovetail_tests::oracle::launch_redis7()?;
    for format in ["redis8", "valkey9"] {
        let ours = setup.launch().option("rdb-format", format);
        try_pair(&ours, &theirs).with_context(|| format!("{format} to Redis"))?;
        try_pair(&ours, &setup.launch()).with_context(|| format!("{format} to itself"))?;
    }
    Ok(())
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_redis_8_8_and_dovetail_replicate_each_other() -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        let redis = NewerServer::Redis88.launch()?;
        let ours = setup.launch().option("rdb-format", "redis88");
        for (primary, replica) in [(&redis, &ours), (&ours, &redis)] {
            try_pair(primary, replica)?;
            let primary = quick_replication(primary.clone()).start()?;
            release_entries(&mut primary.client()?)?;
            let replica = quick_replication(replica.clone()).start()?;
            replicate_from(&replica, primary.port())?;
            await_replication(&replica)?;
            ensure_released(&mut replica.client()?)?;
            // Now they come by the replication stream.
            primary.client()?.expect("DEL s", ":1\r\n")?;
            release_entries(&mut primary.client()?)?;
            ensure_same_data(&[&primary, &replica])?;
            ensure_released(&mut replica.client()?)?;
            let consumers = replica.client()?.say("XINFO CONSUMERS s g")?.items();
            anyhow::ensure!(consumers.map(|it| it.len()) == Some(1), "only `c` exists");
        }
        Ok(())
    })
}

fn chains_of_three_mixed_servers_have_the_same_dataset(setup: &Setup) -> Result<()> {
    let ours = quick_replication(setup.launch());
    let theirs = quick_replication(dovetail_tests::oracle::launch_redis7()?);
    for launches in [
        [&ours, &theirs, &ours],
        [&theirs, &ours, &theirs],
        [&ours, &ours, &theirs],
    ] {
        let servers = start_chain(&launches.map(Clone::clone))?;
        let all: Vec<&Server> = servers.iter().collect();
        fill(&mut servers[0].client()?)?;
        change(&servers[0])?;
        ensure_same_data(&all)?;
    }
    Ok(())
}

fn entries_that_xnack_has_released_can_be_taken_over_on_replicas_of_all_versions(
    setup: &Setup,
) -> Result<()> {
    let ours = quick_replication(setup.launch());
    let theirs = quick_replication(dovetail_tests::oracle::launch_redis7()?);
    let servers = start_chain(&[ours.clone(), theirs, ours])?;
    release_entries(&mut servers[0].client()?)?;
    ensure_same_data(&servers.iter().collect::<Vec<_>>())?;
    for server in [&servers[0], &servers[2]] {
        ensure_released(&mut server.client()?)?;
    }
    let mut elder = servers[1].client()?;
    elder.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    let reply = "*2\r\n$3\r\n1-3\r\n$3\r\n1-1\r\n";
    elder.expect("XCLAIM s g d 100000000 1-3 1-2 1-1 JUSTID", reply)
}

/// Each server takes over as a replica of the one before it. Only the first has written the dataset.
fn data_migrates_from_valkey_and_back(setup: &Setup) -> Result<()> {
    let valkey = quick_replication(dovetail_tests::oracle::launch_valkey91()?);
    let ours = quick_replication(setup.launch().option("rdb-format", "valkey9"));
    let mut primary = valkey.start()?;
    fill(&mut primary.client()?)?;

    for next in [&ours, &valkey] {
        let successor = next.start()?;
        replicate_from(&successor, primary.port())?;
        await_replication(&successor)?;
        primary.client()?.say("INCR migrations")?;
        ensure_same_data(&[&primary, &successor])?;
        successor.client()?.expect("REPLICAOF NO ONE", "+OK\r\n")?;
        primary = successor;
    }
    primary.client()?.expect("INCR migrations", ":3\r\n")
}
