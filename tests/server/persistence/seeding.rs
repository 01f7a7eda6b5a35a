//! Seeding a new replica with a checkpoint and the files of the cold store, and each fallback to an RDB snapshot.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use dovetail_tests::ballast::{ballast_keys, counter};
use dovetail_tests::certificates::Certificates;
use dovetail_tests::dataset::fill;
use dovetail_tests::durable::start_in_dir;
use dovetail_tests::process::{free_port, tail};
use dovetail_tests::proxy::{Direction, Proxy, ProxyConditions, ProxyFault};
use dovetail_tests::replicas::{
    await_replication, await_same_offset, ensure_same_digests, quick_replication, replicate_from,
};
use dovetail_tests::{Launch, Server, Setup, one_poller, until};

use crate::checkpoints::{checkpoint, kill, with_checkpoints};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    two_replicas_share_a_seed_and_one_seeds_a_third,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_seed_that_fails_is_followed_by_a_snapshot,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_seed_continues_after_cuts_under_writes,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_joins_a_seed_that_is_under_way,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_whose_seeds_never_end_gets_a_snapshot,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_killed_replica_has_its_old_dataset_or_the_new_one,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_seed_replaces_the_values_that_scripts_have_read_ahead,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_promoted_replica_confirms_writes_only_with_its_checkpoint,
    a_checkpoint_waits_until_the_seed_is_sent,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_damaged_value_does_not_keep_a_replica_from_the_others,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_new_member_of_a_quorum_is_seeded_over_tls,
}

const OK: &str = "+OK\r\n";
const SEEDED: &str = "Loading the keys of the seed";
const FELL_BACK: &str = "uses an RDB snapshot instead of a seed";
/// An offset in the middle of a seed.
const MIDDLE: u64 = 1 << 20;

/// Without compression, a seed is as large as the values.
fn seeding(setup: &Setup) -> Launch {
    quick_replication(with_checkpoints(setup)).option("tiered-compression", "none")
}

/// The number of keys that [`write_values`] sets. Their values are a little more than fits into memory.
fn keys() -> u64 {
    ballast_keys() / 3
}

/// Sets strings of 4,000 bytes that depend on `round`.
fn write_values(server: &Server, round: u64) -> Result<()> {
    let mut client = server.client()?;
    for at in 0..keys() {
        let value = format!("{round}{at:07}").repeat(500);
        let reply = client.call(&["SET", &format!("value:{at}"), &value])?;
        ensure!(!reply.is_error(), "{reply}");
    }
    Ok(())
}

fn start_filled(launch: &Launch) -> Result<Server> {
    let server = launch.start()?;
    write_values(&server, 0)?;
    Ok(server)
}

fn start_replica(launch: &Launch, port: u16) -> Result<Server> {
    let replica = launch.start()?;
    replicate_from(&replica, port)?;
    Ok(replica)
}

fn ensure_seeded(replica: &Server) -> Result<()> {
    await_replication(replica)?;
    let log = replica.log();
    ensure!(
        log.contains(SEEDED) && !log.contains(FELL_BACK),
        "{}",
        tail(&log)
    );
    Ok(())
}

/// The number of files in the store's directory whose names begin with `prefix`.
fn files_in_store(dir: &Path, prefix: &str) -> Result<usize> {
    let mut count = 0;
    for file in fs::read_dir(dir.join("tiered"))? {
        count += usize::from(file?.file_name().to_string_lossy().starts_with(prefix));
    }
    Ok(count)
}

fn two_replicas_share_a_seed_and_one_seeds_a_third(setup: &Setup) -> Result<()> {
    let launch = quick_replication(with_checkpoints(setup));
    let primary = launch.clone().option("value-compression", "lz4");
    let primary = primary
        .option("value-compression-max-size", "2kb")
        .start()?;
    let mut client = primary.client()?;
    client.expect("FT.CREATE docs PREFIX 1 doc: SCHEMA color TAG", OK)?;
    client.call(&[
        "HSET",
        "doc:1",
        "color",
        "red",
        "text",
        &"long ".repeat(100),
    ])?;
    client.call(&["SET", "compressed", &"again and ".repeat(90)])?;
    let fields = (0..2000).map(|at| {
        ["HSET", "paged", &at.to_string(), &"v".repeat(200)]
            .map(String::from)
            .to_vec()
    });
    client.pipeline(&fields.collect::<Vec<_>>())?;
    fill(&mut client)?;
    write_values(&primary, 0)?;
    client.expect("CONFIG SET tiered-spill-all yes", OK)?;
    until("the hash has pages", || {
        Ok((counter(&primary, "tiered_pages")? > 0).then_some(()))
    })?;
    client.expect("CONFIG SET tiered-spill-all no", OK)?;

    client.expect(
        "CONFIG SET repl-diskless-sync-delay 600 repl-diskless-sync-max-replicas 2",
        OK,
    )?;
    let first = start_replica(&launch, primary.port())?;
    let second = start_replica(&launch.clone().option("hash-seed", "other"), primary.port())?;
    // These changes fall before, into and after the transfer. None may be lost or repeated.
    until("both replicas are online", || {
        client.say("INCR count")?;
        client.say("APPEND value:7 !")?;
        Ok((client.info()?.online_replicas().count() == 2).then_some(()))
    })?;
    ensure_seeded(&first)?;
    ensure_seeded(&second)?;
    ensure!(counter(&second, "tiered_total_stashes")? < keys() / 4);

    let third = start_replica(&launch, second.port())?;
    ensure_seeded(&third)?;
    client.say("HSET paged 7 changed")?;
    ensure_same_digests(&[&primary, &first, &second, &third])?;
    let found = third
        .client()?
        .say("FT.SEARCH docs @color:{red} NOCONTENT")?;
    ensure!(found.to_string().contains("doc:1"), "{found}");
    ensure!(counter(&primary, "sync_full")? == 2);
    Ok(())
}

fn a_seed_that_fails_is_followed_by_a_snapshot(setup: &Setup) -> Result<()> {
    let launch = seeding(setup);
    let mut primary = start_filled(&launch)?;
    primary
        .client()?
        .expect("COPY value:0 copy DB 1", ":1\r\n")?;

    let proxy = Proxy::to(primary.port())?;
    let flip = ProxyConditions::with(ProxyFault::FlipBit, MIDDLE);
    proxy.set(Direction::FromServer, flip);
    let mut replica = start_replica(&launch, proxy.port())?;
    replica.wait_log("The seed from MASTER cannot be used")?;
    replica.wait_log(FELL_BACK)?;
    ensure_same_digests(&[&primary, &replica])?;
    ensure!(files_in_store(replica.dir(), "incoming.")? == 0);
    drop(replica);

    // These two replicas must free the space of the seed, even if their RDB snapshots fail too.
    for (directive, value, reason) in [
        ("tiered-max-disk", "1mb", "exceed tiered-max-disk"),
        ("databases", "1", "directive databases"),
    ] {
        let mut replica = start_replica(&launch.clone().option(directive, value), primary.port())?;
        replica.wait_log(reason)?;
        replica.wait_log(FELL_BACK)?;
        until("the replica is a primary", || {
            Ok((!replica.client()?.say("REPLICAOF NO ONE")?.is_error()).then_some(()))
        })?;
        replica.client()?.expect("FLUSHALL", OK)?;
        replica
            .client()?
            .await_field("tiered_entries_bytes", "0")
            .context(directive)?;
        ensure!(files_in_store(replica.dir(), "incoming.")? == 0);
    }

    primary
        .client()?
        .expect("CONFIG SET repl-seed-from-checkpoint no", OK)?;
    let _replica = start_replica(&launch, primary.port())?;
    primary.wait_log("gets an RDB snapshot instead of a seed: this server needs")
}

/// Lets `replica` connect through `proxy` once, and cuts that connection after `bytes`.
fn receive_until_cut(replica: &Server, proxy: &Proxy, bytes: u64) -> Result<()> {
    let silence = ProxyConditions::with(ProxyFault::Silence, bytes);
    proxy.set(Direction::FromServer, silence);
    proxy.refuse(false);
    until("the replica has received its share", || {
        // This ends the pause before the next attempt.
        replicate_from(replica, proxy.port())?;
        let has_begun = replica
            .client()?
            .info()?
            .number("master_sync_read_bytes")
            .is_ok_and(|read| read > 0);
        Ok((proxy.has_happened(Direction::FromServer) && has_begun).then_some(()))
    })?;

    proxy.refuse(true);
    proxy.cut();
    replica
        .client()?
        .await_field("master_sync_in_progress", "0")
}

fn a_seed_continues_after_cuts_under_writes(setup: &Setup) -> Result<()> {
    let launch = seeding(setup).option("repl-backlog-size", "16kb");
    let primary = start_filled(&launch.clone().option("repl-timeout", "3600"))?;
    let mut client = primary.client()?;
    client.call(&[
        "CONFIG",
        "SET",
        "client-output-buffer-limit",
        "replica 100kb 0 0",
    ])?;
    let (replica, proxy) = (launch.start()?, Proxy::to(primary.port())?);

    // The checkpoint that each round asks for would replace both the seed and the changes.
    for round in 0..4 {
        receive_until_cut(&replica, &proxy, MIDDLE / 4 + round)?;
        for at in 0..50 {
            client.call(&["APPEND", &format!("value:{at}"), &"more".repeat(1000)])?;
        }
        client.say("BGREWRITEAOF")?;
    }
    proxy.refuse(false);
    replicate_from(&replica, proxy.port())?;

    ensure_seeded(&replica)?;
    ensure_same_digests(&[&primary, &replica])?;
    ensure!(replica.log().matches("continuing the seed").count() == 4);
    ensure!(counter(&primary, "sync_full")? == 1);
    let needed = keys() * 4000 + counter(&primary, "master_repl_offset")?;
    let sent = proxy.carried_by_all(Direction::FromServer);
    ensure!(sent < needed * 6 / 5, "{sent} bytes instead of {needed}");
    client.await_field("aof_rewrite_scheduled", "0")
}

fn a_replica_joins_a_seed_that_is_under_way(setup: &Setup) -> Result<()> {
    let launch = seeding(setup).option("repl-backlog-size", "16kb");
    let primary = start_filled(&launch.clone().option("repl-timeout", "3600"))?;
    let (first, proxy) = (launch.start()?, Proxy::to(primary.port())?);
    receive_until_cut(&first, &proxy, MIDDLE)?;
    let rewrites = counter(&primary, "aof_rewrites")?;
    write_values(&primary, 1)?;

    // Without a new checkpoint, the changes can only come from the AOF.
    let mut client = primary.client()?;
    client.expect("CONFIG SET repl-diskless-sync-delay 3600", OK)?;
    ensure!(counter(&primary, "aof_rewrites")? == rewrites);
    let second = start_replica(&launch, primary.port())?;
    ensure_seeded(&second)?;
    ensure_same_digests(&[&primary, &second])?;

    // After the next checkpoint, the part that the first replica has is of no use.
    checkpoint(&primary)?;
    client.expect("CONFIG SET repl-diskless-sync-delay 0", OK)?;
    proxy.refuse(false);
    ensure_seeded(&first)?;
    ensure_same_digests(&[&primary, &first])?;
    ensure!(!first.log().contains("continuing the seed"));
    ensure!(files_in_store(first.dir(), "incoming.")? == 0);
    Ok(())
}

fn a_replica_whose_seeds_never_end_gets_a_snapshot(setup: &Setup) -> Result<()> {
    let launch = seeding(setup);
    let primary = start_filled(&launch)?;
    let (replica, proxy) = (launch.start()?, Proxy::to(primary.port())?);
    for _ in 0..4 {
        receive_until_cut(&replica, &proxy, MIDDLE)?;
        primary.client()?.expect("DEBUG CHANGE-REPL-ID", OK)?;
    }

    proxy.refuse(false);
    replicate_from(&replica, proxy.port())?;
    ensure_same_digests(&[&primary, &replica])?;
    ensure!(replica.log().contains(FELL_BACK));
    ensure!(files_in_store(replica.dir(), "incoming.")? == 0);
    Ok(())
}

fn a_killed_replica_has_its_old_dataset_or_the_new_one(setup: &Setup) -> Result<()> {
    let launch = seeding(setup);
    let primary = start_filled(&launch)?;
    let start_empty = |dir| -> Result<Server> {
        let server = start_in_dir(&launch, dir)?;
        server.client()?.expect("DBSIZE", ":0\r\n")?;
        ensure!(files_in_store(server.dir(), "")? == 0, "files are left");
        Ok(server)
    };

    // During the transfer.
    let proxy = Proxy::to(primary.port())?;
    let silence = ProxyConditions::with(ProxyFault::Silence, MIDDLE);
    proxy.set(Direction::FromServer, silence);
    let replica = start_replica(&launch, proxy.port())?;
    until("a file arrives", || {
        Ok((files_in_store(replica.dir(), "incoming.")? > 0).then_some(()))
    })?;
    let replica = start_empty(kill(replica)?)?;
    drop(proxy);

    // After loading, while the replica writes its own checkpoint.
    replica
        .client()?
        .expect("CONFIG SET rdb-key-save-delay 100000000", OK)?;
    replicate_from(&replica, primary.port())?;
    ensure_seeded(&replica)?;
    let replica = start_empty(kill(replica)?)?;

    // After that checkpoint. The primary replaces all values and its own checkpoint meanwhile.
    replicate_from(&replica, primary.port())?;
    write_values(&primary, 1)?;
    checkpoint(&primary)?;
    ensure_seeded(&replica)?;
    checkpoint(&replica)?;
    let dir = kill(replica)?;
    let full_resyncs = counter(&primary, "sync_full")?;
    let address = format!("127.0.0.1 {}", primary.port());
    let replica = start_in_dir(&launch.clone().option("replicaof", &address), dir)?;
    ensure_same_digests(&[&primary, &replica])?;
    ensure!(counter(&primary, "sync_full")? == full_resyncs);
    Ok(())
}

fn a_promoted_replica_confirms_writes_only_with_its_checkpoint(setup: &Setup) -> Result<()> {
    let launch = seeding(setup);
    let primary = start_filled(&launch)?;
    let slow = launch.clone().option("rdb-key-save-delay", "1000");
    let replica = start_replica(&slow, primary.port())?;
    ensure_seeded(&replica)?;
    replica.client()?.expect("REPLICAOF NO ONE", OK)?;
    replica.client()?.expect("SET confirmed 1", OK)?;

    let restarted = start_in_dir(&launch, kill(replica)?)?;
    let size = format!(":{}\r\n", keys() + 1);
    restarted.client()?.expect("DBSIZE", &size)
}

fn a_seed_replaces_the_values_that_scripts_have_read_ahead(setup: &Setup) -> Result<()> {
    const JOBS: usize = 100;
    const TAKE_JOB: &str = "return redis.call('GET', 'job:' .. redis.call('LPOP', KEYS[1]))";

    let launch = seeding(setup);
    let start_with_jobs = |text: &str| -> Result<Server> {
        let server = launch.clone().option("tiered-spill-all", "yes").start()?;
        let mut client = server.client()?;
        for job in 0..JOBS {
            client.call(&["SET", &format!("job:{job}"), text])?;
            client.say(&format!("RPUSH queue {job}"))?;
        }
        until("the jobs are cold", || {
            Ok((counter(&server, "tiered_entries")? >= JOBS as u64).then_some(()))
        })?;
        Ok(server)
    };
    let (old, new) = ("old".repeat(70), "new".repeat(70));
    let primary = start_with_jobs(&new)?;

    // After a restart no file is open for appends, so a checkpoint can remove them all.
    let replica = start_with_jobs(&old)?;
    checkpoint(&replica)?;
    let replica = start_in_dir(&launch, kill(replica)?)?;
    let mut client = replica.client()?;
    for _ in 0..JOBS / 3 {
        client.call(&["EVAL", TAKE_JOB, "1", "queue"])?;
    }
    client.expect("FLUSHALL", OK)?;
    until("the store has no data files", || {
        checkpoint(&replica)?;
        Ok((files_in_store(replica.dir(), "cold-log.0")? == 0).then_some(()))
    })?;

    // The values of the seed have the same handles as the old ones.
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    for job in 0..JOBS {
        let script = format!("return redis.call('GET', 'job:{job}')");
        let text = client.call(&["EVAL_RO", &script, "0"])?.text();
        ensure!(text == new, "job {job}: {text}");
    }
    Ok(())
}

fn a_checkpoint_waits_until_the_seed_is_sent(setup: &Setup) -> Result<()> {
    let launch = seeding(setup);
    let mut primary = launch.start()?;
    let mut client = primary.client()?;
    // More than the buffers of the connection can hold.
    for at in 0..150 {
        client.call(&[
            "SET",
            &format!("large:{at}"),
            &format!("{at:010}").repeat(10_000),
        ])?;
    }

    let replica = launch.start()?;
    client.expect("CONFIG SET repl-diskless-sync-delay 600", OK)?;
    replicate_from(&replica, primary.port())?;
    primary.wait_log("Full resync requested")?;
    replica.signal("STOP")?;
    client.expect("CONFIG SET repl-diskless-sync-delay 0", OK)?;
    primary.wait_log("Seeding replica")?;

    // The next checkpoint removes all files of the seed.
    let rewrites = counter(&primary, "aof_rewrites")?;
    client.expect("FLUSHALL", OK)?;
    client.say("BGREWRITEAOF FAST")?;
    client.await_field("tiered_entries_bytes", "0")?;
    ensure!(client.info()?.number("aof_rewrite_scheduled")? == 1);
    ensure!(counter(&primary, "aof_rewrites")? == rewrites);

    replica.signal("CONT")?;
    ensure_seeded(&replica)?;
    ensure_same_digests(&[&primary, &replica])?;
    client.await_field("tiered_checkpoint_bytes", "0")
}

fn a_damaged_value_does_not_keep_a_replica_from_the_others(setup: &Setup) -> Result<()> {
    let launch = seeding(setup);
    let primary = launch.start()?;
    let victim = "the victim's value ".repeat(100);
    primary.client()?.call(&["SET", "victim", &victim])?;
    write_values(&primary, 0)?;
    checkpoint(&primary)?;

    // After a restart, the store has the only copy of the value.
    let dir = kill(primary)?;
    for file in fs::read_dir(dir.path().join("tiered"))? {
        let path = file?.path();
        let mut bytes = fs::read(&path)?;
        if let Some(at) = bytes.windows(10).position(|text| text == b"the victim") {
            bytes[at] ^= 1;
            fs::write(path, bytes)?;
        }
    }
    let mut primary = start_in_dir(&launch, dir)?;

    let plain = start_replica(&setup.launch(), primary.port())?;
    primary.wait_log("cannot be read: the key 'victim' in database 0")?;
    drop(plain);

    let replica = start_replica(&launch, primary.port())?;
    ensure_seeded(&replica)?;
    let error = replica.client()?.say("GET victim")?.text();
    ensure!(
        error.contains("IOERR the value of the key 'victim'"),
        "{error}"
    );
    primary.client()?.expect("DEL victim", ":1\r\n")?;
    ensure_same_digests(&[&primary, &replica])
}

fn a_new_member_of_a_quorum_is_seeded_over_tls(setup: &Setup) -> Result<()> {
    let certificates = Certificates::new()?;
    let member = |port| {
        certificates
            .serve(quick_replication(with_checkpoints(setup)), port)
            .option("tls-replication", "yes")
            .option("replication-mode", "quorum")
            .option("replication-copies", "3")
            // On a busy machine, a replica can take more than a second to confirm a write.
            .option("repl-ack-timeout-ms", "1000000")
    };
    let port = free_port()?;
    let primary = member(port).start()?;
    let address = format!("127.0.0.1 {port}");
    let join = || member(free_port()?).option("replicaof", &address).start();
    let await_majority = || {
        until("a majority", || {
            Ok((primary.client()?.say("SET a 1")?.text() == "OK").then_some(()))
        })
    };

    // A new shard accepts writes only after all its members have connected.
    let (first, lost) = (join()?, join()?);
    await_majority()?;
    await_same_offset(&[&primary, &first, &lost])?;
    drop(lost);
    write_values(&primary, 0)?;

    let second = join()?;
    ensure_seeded(&second)?;
    ensure_same_digests(&[&primary, &second])?;

    // The seeded member counts towards the majority.
    drop(first);
    await_majority()
}
