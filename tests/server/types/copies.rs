//! All copies of a dataset agree with it: replicas, snapshots, logs and migrated keys.
//!
//! Meanwhile clients send commands of all types, also in transactions and scripts, and keys expire, are evicted, and are
//! renamed, copied and moved.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{await_no_child, seed, start_in_dir};
use dovetail_tests::generate::Family::{BadArguments, ModuleExtras, Transactions};
use dovetail_tests::generate::words;
use dovetail_tests::process::TempDir;
use dovetail_tests::replicas::{await_replication, await_same_offset, replicate_from};
use dovetail_tests::setup::by_depth;
use dovetail_tests::{Replicated, Server, Setup, one_poller, until};

use crate::workload::{DATABASES, Digests, digests, ensure_has, launch, plan, rounds, run};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    copies_by_a_child_process_agree,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    copies_in_slices_agree,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_log_that_is_rewritten_as_commands_agrees,
    migrated_keys_agree,
    a_copied_filter_reaches_the_replica_without_copy,
}

/// Runs generated commands, with another seed each time.
fn work(server: &Server, seed: &mut u64) -> Result<()> {
    *seed += 1;
    run(
        server,
        &plan(*seed, 500, &[ModuleExtras, Transactions, BadArguments]),
    )
    .with_context(|| format!("seed {seed}"))
}

/// The digests after all keys with a short time to live have expired.
fn settled(server: &Server) -> Result<Digests> {
    let mut client = server.client()?;
    client.say("DEBUG SLEEP 0.004")?;
    digests(&mut client)
}

/// Gives every fifth key an expiry time, and evicts all keys that have one.
fn evict(server: &Server) -> Result<()> {
    let mut client = server.client()?;
    let before = client.info()?.number("evicted_keys")?;
    for (db, key) in settled(server)?.into_keys().step_by(5) {
        let expire = vec![b"EXPIRE".to_vec(), key, b"100000".to_vec()];
        client.pipeline(&[words(&format!("SELECT {db}")), expire])?;
    }
    client.expect(
        "CONFIG SET maxmemory-policy volatile-random maxmemory 1",
        "+OK\r\n",
    )?;
    until("all keys with an expiry time are evicted", || {
        client.say("SET refused value")?;
        let keyspace = client.info_of("keyspace")?;
        let mut volatile_keys = 0;
        for (db, _) in keyspace.fields() {
            volatile_keys += keyspace.record(db)?.number("expires")?;
        }
        Ok((volatile_keys == 0).then_some(()))
    })?;
    client.expect("CONFIG SET maxmemory 0", "+OK\r\n")?;
    ensure!(
        client.info()?.number("evicted_keys")? > before,
        "nothing was evicted"
    );
    Ok(())
}

/// A snapshot that is written while commands run has the dataset of the instant at which it began.
fn check_snapshot(setup: &Setup, server: &Server, seed: &mut u64) -> Result<()> {
    let expected = settled(server)?;
    let mut client = server.client()?;
    client.expect("BGSAVE", "+Background saving started\r\n")?;
    work(server, seed)?;
    await_no_child(&mut client)?;
    let dir = TempDir::new()?;
    fs::copy(server.dir().join("dump.rdb"), dir.path().join("dump.rdb"))?;
    ensure_has(&start_in_dir(&launch(setup), dir)?, &expected)
}

fn check_copies(setup: &Setup, mut seed: u64, snapshot_method: &str, preamble: &str) -> Result<()> {
    let logging = launch(setup)
        .option("appendonly", "yes")
        .option("auto-aof-rewrite-percentage", "0")
        .option("aof-use-rdb-preamble", preamble)
        .option("snapshot-method", snapshot_method)
        .option("rdb-key-save-delay", "1000");
    let mut primary = logging.start()?;
    for _ in 0..by_depth(1, 2) * rounds() {
        let mut client = primary.client()?;
        work(&primary, &mut seed)?;
        check_snapshot(setup, &primary, &mut seed).context("the snapshot")?;
        let replica = launch(setup).start()?;
        replicate_from(&replica, primary.port())?;
        work(&primary, &mut seed)?;
        await_replication(&replica)?;
        let syncs = client.info()?.number("sync_full")?;
        await_no_child(&mut client)?;
        ensure!(!client.say("BGREWRITEAOF")?.is_error());
        work(&primary, &mut seed)?;
        await_no_child(&mut client)?;
        client.await_field("aof_last_bgrewrite_status", "ok")?;
        evict(&primary)?;
        work(&primary, &mut seed)?;
        let expected = settled(&primary)?;
        ensure_has(&primary, &expected)?;
        await_same_offset(&[&primary, &replica])?;
        ensure_has(&replica, &expected).with_context(|| format!("the replica, seed {seed}"))?;
        ensure!(
            client.info()?.number("sync_full")? == syncs,
            "the replica has lost its link: {}",
            replica.log()
        );
        // `into_dir` kills the process with SIGKILL.
        primary = start_in_dir(&logging, primary.into_dir())?;
        ensure_has(&primary, &expected).with_context(|| format!("the log, seed {seed}"))?;
    }
    Ok(())
}

fn copies_by_a_child_process_agree(setup: &Setup) -> Result<()> {
    check_copies(setup, seed()?, "fork", "yes")
}

fn copies_in_slices_agree(setup: &Setup) -> Result<()> {
    check_copies(setup, seed()? + 1_000, "slices", "yes")
}

fn a_log_that_is_rewritten_as_commands_agrees(setup: &Setup) -> Result<()> {
    check_copies(setup, seed()? + 2_000, "fork", "no")
}

fn migrated_keys_agree(setup: &Setup) -> Result<()> {
    let source = launch(setup).start()?;
    let target = launch(setup).start()?;
    let mut seed = seed()? + 3_000;
    let mut client = source.client()?;
    for _ in 0..by_depth(1, 3) * rounds() {
        work(&source, &mut seed)?;
        // MIGRATE sends the time that a key has left, so its expiry time would differ by some milliseconds.
        for (db, key) in settled(&source)?.into_keys() {
            client.pipeline(&[
                words(&format!("SELECT {db}")),
                vec![b"PERSIST".to_vec(), key],
            ])?;
        }
        let expected = settled(&source)?;
        target.client()?.expect("FLUSHALL", "+OK\r\n")?;
        for db in 0..DATABASES {
            let keys = expected
                .keys()
                .filter(|(it, _)| *it == db)
                .map(|(_, key)| key.clone());
            let head = words(&format!(
                "MIGRATE 127.0.0.1 {}  {db} 20000 COPY KEYS",
                target.port()
            ));
            let replies = client.pipeline(&[
                words(&format!("SELECT {db}")),
                [head, keys.collect()].concat(),
            ])?;
            ensure!(!replies[1].is_error(), "{}", replies[1]);
        }
        ensure_has(&target, &expected).with_context(|| format!("seed {seed}"))?;
    }
    Ok(())
}

/// Redis refuses COPY for a Bloom filter, so its replicas and its readers of the log would lose the copy.
fn a_copied_filter_reaches_the_replica_without_copy(setup: &Setup) -> Result<()> {
    let group = Replicated::start(&launch(setup), 1)?;
    let replica = &group.replicas[0];
    let mut client = group.primary.client()?;
    for command in [
        "BF.ADD a item",
        "EXPIRE a 100000",
        "COPY a b",
        "COPY a c DB 1",
        "BF.ADD b other",
    ] {
        client.expect(command, ":1\r\n")?;
    }
    group.await_ready()?;
    ensure_has(replica.server()?, &digests(&mut client)?)?;
    ensure!(replica.info()?.calls("copy")? == 0);
    Ok(())
}
