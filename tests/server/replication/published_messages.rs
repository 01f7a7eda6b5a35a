//! A server that is ahead of its primary only by published messages and heartbeats resumes without a full resync.

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{await_no_child, last_increment, start_in_dir, stop};
use dovetail_tests::replicas::{
    await_same_offset, ensure_same_digests, quick_replication, replicate_from, start_chain,
};
use dovetail_tests::setup::Setup;
use dovetail_tests::{Launch, Server, one_poller, until};
use std::fs;

one_poller! {
    a_chain_resumes_after_its_primary_has_lost_messages,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_chain_resumes_after_its_primary_has_lost_messages_under_everysec,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_resumes_after_it_has_crashed_together_with_its_primary,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_that_is_ahead_by_a_write_between_messages_does_not_resume,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_resumes_from_files_that_it_has_closed_after_the_messages,
    servers_that_are_ahead_by_messages_resume_after_a_failover,
}

const OK: &str = "+OK\r\n";

fn with_aof(setup: &Setup, fsync: &str) -> Launch {
    quick_replication(setup.launch())
        .option("appendonly", "yes")
        .option("appendfsync", fsync)
}

fn following(launch: &Launch, primary: &Server) -> Launch {
    let address = format!("127.0.0.1 {}", primary.port());
    launch.clone().option("replicaof", &address)
}

/// Starts a chain of `count` servers, each of which would load a write after a restart.
fn start_with_write(launch: &Launch, count: usize) -> Result<Vec<Server>> {
    let chain = start_chain(&vec![launch.clone(); count])?;
    for server in &chain {
        server.client()?.await_field("aof_rewrite_scheduled", "0")?;
        await_no_child(&mut server.client()?)?;
    }

    // A replica gets the write and the message together.
    let mut client = chain[0].client()?;
    client.send_raw(b"SELECT 1\r\nINCR count\r\nPUBLISH news first\r\n")?;
    client.read_many(3)?;
    await_same_offset(&chain.iter().collect::<Vec<_>>())?;
    Ok(chain)
}

/// Sends the replicas each kind of command that changes no data.
fn publish(primary: &Server) -> Result<()> {
    let mut client = primary.client()?;
    client.call(&["EVAL", "redis.call('PUBLISH', 'news', 'script')", "0"])?;
    for command in [
        "SPUBLISH news shard",
        "MULTI",
        "PUBLISH news unit",
        "EXEC",
        "WAIT 9 1",
    ] {
        client.say(command)?;
    }
    Ok(())
}

/// Kills `primary`, and starts it again with an AOF that ends after the record of [`start_with_write`].
fn lose_tail(launch: &Launch, primary: Server) -> Result<Server> {
    let port = primary.port();
    let dir = primary.into_dir();
    let path = last_increment(dir.path())?;
    let text = fs::read_to_string(&path)?;
    let end = text.split_inclusive("count\r\n").next().map_or(0, str::len);
    fs::write(&path, &text[..end])?;

    let mut primary = launch.spawn_in(dir, port)?;
    primary.wait_ready()?;
    Ok(primary)
}

/// Checks that `servers` follow the first one, and how many full resyncs each has served.
fn ensure_in_sync(servers: &[&Server], full_resyncs: &[&str]) -> Result<()> {
    await_same_offset(servers)?;
    servers[0].client()?.say("INCR later")?;
    ensure_same_digests(servers)?;
    for (server, expected) in servers.iter().zip(full_resyncs) {
        server
            .client()?
            .info()?
            .expect("sync_full", expected)
            .with_context(|| server.log())?;
    }
    Ok(())
}

fn resume_chain(launch: &Launch) -> Result<()> {
    let mut chain = start_with_write(launch, 3)?;
    publish(&chain[0])?;
    await_same_offset(&[&chain[0], &chain[1], &chain[2]])?;

    let mut in_handshake = chain[1].client()?;
    in_handshake.expect("REPLCONF capa psync2", OK)?;

    let primary = lose_tail(launch, chain.remove(0))?;
    ensure_in_sync(&[&primary, &chain[0], &chain[1]], &["0", "1"])?;
    ensure!(in_handshake.say("PING").is_err(), "its INFO is outdated");
    ensure!(!primary.log().contains("Recovering"), "{}", primary.log());

    // The replica must not take the offsets of the forgotten messages for changes that are on its disk.
    let mut client = primary.client()?;
    client.say("INCR later")?;
    client.expect("WAITAOF 1 1 0", "*2\r\n:1\r\n:1\r\n")
}

fn a_chain_resumes_after_its_primary_has_lost_messages(setup: &Setup) -> Result<()> {
    resume_chain(&with_aof(setup, "always"))
}

fn a_chain_resumes_after_its_primary_has_lost_messages_under_everysec(setup: &Setup) -> Result<()> {
    resume_chain(&with_aof(setup, "everysec"))
}

/// Publishes a message, and waits until the AOF of `replica` describes one after the text `after`.
fn publish_to_disk(primary: &Server, replica: &Server, after: &str) -> Result<()> {
    publish(primary)?;
    until("a message in the AOF", || {
        let text = fs::read_to_string(last_increment(replica.dir())?)?;
        let tail = text.rsplit_once(after).map_or("", |(_, tail)| tail);
        Ok(tail.contains("#MESSAGE:").then_some(()))
    })
}

/// Kills both servers. The primary loses the end of its AOF, and the replica does not.
fn crash_both(launch: &Launch, primary: Server, replica: Server) -> Result<[Server; 2]> {
    let dir = replica.into_dir();
    let primary = lose_tail(launch, primary)?;
    let replica = start_in_dir(&following(launch, &primary), dir)?;
    Ok([primary, replica])
}

fn a_replica_resumes_after_it_has_crashed_together_with_its_primary(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup, "always");
    let mut chain = start_with_write(&launch, 2)?;
    publish_to_disk(&chain[0], &chain[1], "count")?;
    let [primary, replica] = crash_both(&launch, chain.remove(0), chain.remove(0))?;
    ensure_in_sync(&[&primary, &replica], &["0"])?;

    // The AOF of the replica still has the forgotten messages, and must lead past them.
    let replica = start_in_dir(&following(&launch, &primary), replica.into_dir())?;
    ensure_in_sync(&[&primary, &replica], &["0"])
}

fn a_replica_resumes_from_files_that_it_has_closed_after_the_messages(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup, "always");
    for appendonly in ["yes", "no"] {
        let mut chain = start_with_write(&launch, 2)?;
        publish(&chain[0])?;
        await_same_offset(&[&chain[0], &chain[1]])?;
        chain[1].client()?.expect("SAVE", OK)?;
        let dir = stop(chain.remove(1))?;

        let primary = lose_tail(&launch, chain.remove(0))?;
        let restarted = following(&launch, &primary).option("appendonly", appendonly);
        ensure_in_sync(&[&primary, &start_in_dir(&restarted, dir)?], &["0"])?;
    }
    Ok(())
}

fn a_replica_that_is_ahead_by_a_write_between_messages_does_not_resume(
    setup: &Setup,
) -> Result<()> {
    let library = "#!lua name=lost\nredis.register_function('f', function() end)";
    let writes: [&[&str]; 3] = [
        &["SET", "lost", "1"],
        &[
            "EVAL",
            "redis.call('SET', 'lost', 1) redis.call('INCR', 'lost')",
            "0",
        ],
        &["FUNCTION", "LOAD", library],
    ];

    let launch = with_aof(setup, "always");
    for (write, crashes) in writes.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut chain = start_with_write(&launch, 2)?;
        chain[0].client()?.call(write)?;
        publish_to_disk(&chain[0], &chain[1], "lost")?;

        let (primary, replica) = (chain.remove(0), chain.remove(0));
        let [primary, replica] = if crashes {
            crash_both(&launch, primary, replica)?
        } else {
            [lose_tail(&launch, primary)?, replica]
        };
        ensure_in_sync(&[&primary, &replica], &["1"])?;
    }
    Ok(())
}

fn servers_that_are_ahead_by_messages_resume_after_a_failover(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch());
    let (old, new, other) = (launch.start()?, launch.start()?, launch.start()?);
    replicate_from(&new, old.port())?;
    replicate_from(&other, old.port())?;
    await_same_offset(&[&old, &new, &other])?;
    old.client()?.say("INCR count")?;
    await_same_offset(&[&old, &new, &other])?;

    // Sentinel publishes on the old primary until it has reconfigured it.
    new.client()?.expect("REPLICAOF NO ONE", OK)?;
    publish(&old)?;
    await_same_offset(&[&old, &other])?;

    replicate_from(&other, new.port())?;
    replicate_from(&old, new.port())?;
    ensure_in_sync(&[&new, &old, &other], &["0"])
}
