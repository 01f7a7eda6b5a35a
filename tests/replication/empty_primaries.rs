//! A primary that keeps nothing on its disk, and loses everything when it restarts: its replica must not lose the
//! data as well. `docs/operations/diskless-primary.md` tells users to set it up like this.

use anyhow::{Result, ensure};
use dovetail_tests::durable::{await_field, field, start_in_dir, stop};
use dovetail_tests::load::Load;
use dovetail_tests::process::{Launch, TempDir};
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from,
};
use dovetail_tests::setup::Setup;
use dovetail_tests::{Server, one_poller, until};

one_poller! {
    a_primary_that_restarts_without_data_gets_them_back_from_its_replica,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_keeps_its_data_when_its_primary_restarts_without_any,
    traffic_on_a_primary_that_restarts_empty_does_not_replace_the_data_of_a_replica,
    a_blank_aof_does_not_replace_the_data_of_a_replica,
    a_replica_can_refuse_a_primary_that_has_dropped_a_damaged_tail,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    deleted_keys_do_not_return_after_a_rewrite_of_an_empty_dataset,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_primary_that_has_saved_its_flush_takes_no_late_offer,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_flush_after_the_backlog_was_freed_reaches_a_stale_replica,
    a_replica_takes_over_an_empty_dataset_if_its_primary_was_emptied_by_a_client,
}

const KEPT: &str = "This replica keeps its own data";
const DROPPED: &str = "it has dropped the damaged end of its AOF. This replica keeps its own data";

fn without_disk(setup: &Setup) -> Launch {
    quick_replication(setup.launch())
        .option("save", "")
        .option("appendonly", "no")
}

fn replica(setup: &Setup, load: &str) -> Launch {
    quick_replication(setup.launch())
        .option("appendonly", "yes")
        .option("repl-diskless-load", load)
}

/// Kills the server, and starts another with the same port and an empty folder.
fn restart_empty(launch: &Launch, server: Server) -> Result<Server> {
    let port = server.port();
    drop(server);
    let mut server = launch.spawn_in(TempDir::new()?, port)?;
    server.wait_ready()?;
    Ok(server)
}

/// Kills the server, and starts it again with its port and its files.
fn crash_and_restart(launch: &Launch, server: Server) -> Result<Server> {
    let port = server.port();
    let mut server = launch.spawn_in(server.into_dir(), port)?;
    server.wait_ready()?;
    Ok(server)
}

fn await_no_rewrite(server: &Server) -> Result<()> {
    let mut client = server.client()?;
    await_field(&mut client, "aof_rewrite_scheduled", "0")?;
    await_field(&mut client, "aof_rewrite_in_progress", "0")
}

fn a_primary_that_restarts_without_data_gets_them_back_from_its_replica(
    setup: &Setup,
) -> Result<()> {
    // As behind a load balancer, the replica cannot recognize its primary by the address.
    let launch = without_disk(setup)
        .option("min-replicas-to-write", "1")
        .option("replica-announce-port", "1");
    let primary = launch.start()?;
    let copies =
        replica(setup, "disabled").option("replicaof", &format!("127.0.0.1 {}", primary.port()));
    let replica = copies.start()?;
    await_replication(&replica)?;
    let mut client = primary.client()?;
    until("a write", || {
        Ok((client.say("MSET k v a 1 b 2")?.text() == "OK").then_some(()))
    })?;
    await_same_offset(&[&primary, &replica])?;
    let mut primary = restart_empty(&launch, primary)?;
    primary.wait_log("The lost data has been recovered")?;
    let mut client = primary.client()?;
    client.expect("GET k", "$1\r\nv\r\n")?;
    await_field(&mut client, "role", "master")?;
    await_replication(&replica)?;
    replica.client()?.expect("DBSIZE", ":3\r\n")
}

fn traffic_on_a_primary_that_restarts_empty_does_not_replace_the_data_of_a_replica(
    setup: &Setup,
) -> Result<()> {
    let launch = without_disk(setup);
    let primary = launch.start()?;
    let mut copy = launch.start()?;
    replicate_from(&copy, primary.port())?;
    primary.client()?.expect("MSET k v a 1", "+OK\r\n")?;
    await_same_offset(&[&primary, &copy])?;

    // When the replica connects, the primary has more keys than before.
    copy.signal("STOP")?;
    let mut primary = restart_empty(&launch, primary)?;
    let mut client = primary.client()?;
    client.expect("MSET k new x 1 y 2 z 3", "+OK\r\n")?;
    let load = Load::on(&primary);
    copy.signal("CONT")?;

    // Both report the conflict, and keep what they have.
    copy.wait_log(KEPT)?;
    primary.wait_log("so both keep their own data")?;
    load.stop()?;
    let mut other = copy.client()?;
    await_field(
        &mut other,
        "master_lost_data",
        "it has restarted without data",
    )?;
    other.expect("GET k", "$1\r\nv\r\n")?;
    client.expect("GET k", "$3\r\nnew\r\n")?;
    other.expect("HELLO READY", "+diverged\r\n")?;
    client.expect("HELLO READY", "+ready\r\n")?;

    // The next restart does not make the new keys pass for the old ones.
    client.expect("SAVE", "+OK\r\n")?;
    let port = primary.port();
    let mut primary = launch.spawn_in(primary.into_dir(), port)?;
    primary.wait_ready()?;
    await_field(&mut other, "master_lost_data", "it has other data")?;
    other.expect("GET k", "$1\r\nv\r\n")
}

fn a_blank_aof_does_not_replace_the_data_of_a_replica(setup: &Setup) -> Result<()> {
    let launch = replica(setup, "disabled").option("appendfsync", "always");
    let primary = launch.start()?;
    let mut copy = launch.start()?;
    replicate_from(&copy, primary.port())?;
    primary.client()?.expect("MSET k v a 1 b 2", "+OK\r\n")?;
    await_same_offset(&[&primary, &copy])?;

    // The primary loses its disk, creates a new AOF, and is killed before the replica has reached it.
    copy.signal("STOP")?;
    let primary = restart_empty(&launch, primary)?;
    for name in ["aof_rewrite_scheduled", "aof_rewrite_in_progress"] {
        await_field(&mut primary.client()?, name, "0")?;
    }
    let port = primary.port();
    let mut primary = launch.spawn_in(primary.into_dir(), port)?;
    primary.wait_ready()?;
    copy.signal("CONT")?;

    // On a slow machine the offer comes too late for the primary, but the replica keeps its data all the same.
    copy.wait_log(KEPT)?;
    copy.client()?.expect("GET k", "$1\r\nv\r\n")
}

fn a_replica_can_refuse_a_primary_that_has_dropped_a_damaged_tail(setup: &Setup) -> Result<()> {
    let launch = replica(setup, "disabled")
        .option("appendfsync", "always")
        .option("aof-load-corrupt-tail-max-size", "1000");
    let primary = launch.start()?;
    let following = launch
        .clone()
        .option("replicaof", &format!("127.0.0.1 {}", primary.port()));
    let mut copy = following.start()?;
    await_replication(&copy)?;
    await_no_rewrite(&copy)?;
    primary.client()?.expect("SET first v", "+OK\r\n")?;
    primary.client()?.expect("SET damaged v", "+OK\r\n")?;
    await_same_offset(&[&primary, &copy])?;

    let port = primary.port();
    let dir = primary.into_dir();
    for file in std::fs::read_dir(dir.path().join("appendonlydir"))? {
        let path = file?.path();
        if let Ok(text) = std::fs::read_to_string(&path) {
            std::fs::write(path, text.replace("$7\r\ndamaged", "%7\r\ndamaged"))?;
        }
    }
    let mut primary = launch.spawn_in(dir, port)?;
    primary.wait_log("corrupt AOF file tail")?;
    copy.wait_log(DROPPED)?;
    copy.client()?.expect("GET damaged", "$1\r\nv\r\n")?;

    // Now the AOF of the primary looks intact, and neither server knows a replication offset.
    let primary = crash_and_restart(&launch, primary)?;
    let mut copy = crash_and_restart(&following, copy)?;
    copy.wait_log(DROPPED)?;
    let mut client = copy.client()?;
    client.expect("GET damaged", "$1\r\nv\r\n")?;

    // An operator gives up the write.
    client.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    replicate_from(&copy, port)?;
    await_replication(&copy)?;
    client.expect("EXISTS damaged", ":0\r\n")?;
    await_no_rewrite(&copy)?;

    // That decision outlives restarts, too.
    let _primary = crash_and_restart(&launch, primary)?;
    let copy = crash_and_restart(&following, copy)?;
    await_replication(&copy)?;
    copy.client()?.expect("DBSIZE", ":1\r\n")
}

fn deleted_keys_do_not_return_after_a_rewrite_of_an_empty_dataset(setup: &Setup) -> Result<()> {
    for preamble in ["yes", "no"] {
        let launch = replica(setup, "disabled")
            .option("appendfsync", "always")
            .option("aof-use-rdb-preamble", preamble);
        ensure_deleted_keys_stay_deleted(&launch)?;
    }
    Ok(())
}

fn ensure_deleted_keys_stay_deleted(launch: &Launch) -> Result<()> {
    let mut primary = launch.start()?;
    let copy = launch.start()?;
    replicate_from(&copy, primary.port())?;
    let mut client = primary.client()?;
    client.expect("SET k v", "+OK\r\n")?;
    await_same_offset(&[&primary, &copy])?;

    // The replica misses the deletion.
    copy.signal("STOP")?;
    client.say("CLIENT KILL TYPE replica")?;
    client.expect("DEL k", ":1\r\n")?;

    // The second rewrite is that of a process which has seen neither a change nor a replica.
    for _ in 0..2 {
        primary.client()?.say("BGREWRITEAOF")?;
        await_no_rewrite(&primary)?;
        primary = crash_and_restart(launch, primary)?;
    }
    copy.signal("CONT")?;

    let mut client = primary.client()?;
    await_field(&mut client, "connected_slaves", "1")?;
    client.expect("DBSIZE", ":0\r\n")
}

fn a_primary_that_has_saved_its_flush_takes_no_late_offer(setup: &Setup) -> Result<()> {
    let launch = without_disk(setup);
    let primary = launch.start()?;
    let mut client = primary.client()?;
    for request in ["SET k v", "FLUSHALL", "SAVE"] {
        client.expect(request, "+OK\r\n")?;
    }

    let primary = crash_and_restart(&launch, primary)?;
    let mut replica = primary.client()?;
    until("the time for offers to end", || {
        let uptime: u64 = field(&mut replica, "uptime_in_seconds")?.parse()?;
        Ok((uptime > 10).then_some(()))
    })?;

    replica.expect("REPLCONF listening-port 1", "+OK\r\n")?;
    let reply = replica.say(&format!("REPLCONF keeps-data {}:100", "a".repeat(40)))?;
    ensure!(reply.text().starts_with("ERR"), "{reply:?}");
    Ok(())
}

fn a_flush_after_the_backlog_was_freed_reaches_a_stale_replica(setup: &Setup) -> Result<()> {
    for (appendonly, save) in [("no", "SAVE"), ("yes", "BGREWRITEAOF")] {
        let launch = without_disk(setup).option("appendonly", appendonly);
        let mut primary = launch.start()?;
        let copy = without_disk(setup).start()?;
        replicate_from(&copy, primary.port())?;
        let mut client = primary.client()?;
        client.expect("SET k v", "+OK\r\n")?;
        await_same_offset(&[&primary, &copy])?;

        copy.signal("STOP")?;
        client.expect("CONFIG SET repl-backlog-ttl 1", "+OK\r\n")?;
        until("the end of the backlog", || {
            client.say("CLIENT KILL TYPE replica")?;
            Ok((field(&mut client, "repl_backlog_active")? == "0").then_some(()))
        })?;
        client.expect("FLUSHALL", "+OK\r\n")?;

        // The second file is that of a process which has never had a replica.
        for _ in 0..2 {
            primary.client()?.say(save)?;
            await_no_rewrite(&primary)?;
            primary = crash_and_restart(&launch, primary)?;
        }
        copy.signal("CONT")?;

        let mut other = copy.client()?;
        until("the flush on the replica", || {
            Ok((other.say("DBSIZE")?.integer() == Some(0)).then_some(()))
        })?;
        primary.client()?.expect("DBSIZE", ":0\r\n")?;
    }
    Ok(())
}

fn a_replica_keeps_its_data_when_its_primary_restarts_without_any(setup: &Setup) -> Result<()> {
    for load in ["disabled", "swapdb"] {
        let launch = without_disk(setup);
        let primary = launch.start()?;
        let copies =
            replica(setup, load).option("replicaof", &format!("127.0.0.1 {}", primary.port()));
        let mut replica = copies.start()?;
        primary
            .client()?
            .expect("MSET k v a 1 b 2 c 3", "+OK\r\n")?;
        await_same_offset(&[&primary, &replica])?;

        // The replica refuses to shut down until it has written the AOF for its first sync.
        await_replication(&replica)?;
        for name in ["aof_rewrite_scheduled", "aof_rewrite_in_progress"] {
            await_field(&mut replica.client()?, name, "0")?;
        }

        // Its clients write before the replica has offered its data.
        replica.signal("STOP")?;
        let primary = restart_empty(&launch, primary)?;
        primary.client()?.expect("SET k new", "+OK\r\n")?;
        replica.signal("CONT")?;
        replica.wait_log(KEPT)?;
        replica.client()?.expect("GET k", "$1\r\nv\r\n")?;

        // The machine of the replica restarts, too.
        let mut replica = start_in_dir(&copies, stop(replica)?)?;
        replica.wait_log(KEPT)?;
        replica.client()?.expect("GET k", "$1\r\nv\r\n")?;

        // The way back that the document describes.
        let mut client = replica.client()?;
        client.expect("REPLICAOF NO ONE", "+OK\r\n")?;
        replicate_from(&primary, replica.port())?;
        await_replication(&primary)?;
        let target = format!("FAILOVER TO 127.0.0.1 {}", primary.port());
        client.expect(&target, "+OK\r\n")?;
        let mut other = primary.client()?;
        await_field(&mut other, "role", "master")?;
        other.expect("GET k", "$1\r\nv\r\n")?;
        await_replication(&replica)?;
        client.expect("GET k", "$1\r\nv\r\n")?;
    }
    Ok(())
}

fn a_replica_takes_over_an_empty_dataset_if_its_primary_was_emptied_by_a_client(
    setup: &Setup,
) -> Result<()> {
    // The backlog is too small for what the replica misses, so it needs a snapshot.
    let primary = without_disk(setup)
        .option("repl-backlog-size", "16384")
        .start()?;
    let replica = replica(setup, "disabled").start()?;
    let mut client = primary.client()?;
    client.expect("SET k v", "+OK\r\n")?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    let mut other = replica.client()?;
    ensure!(field(&mut other, "role")? == "slave");
    replica.signal("STOP")?;
    client.expect("CLIENT KILL TYPE replica", ":1\r\n")?;
    for _ in 0..20 {
        client.expect(&format!("SET k {}", "x".repeat(2000)), "+OK\r\n")?;
    }
    client.expect("FLUSHALL", "+OK\r\n")?;
    replica.signal("CONT")?;
    await_field(&mut other, "master_link_status", "up")?;
    await_field(
        &mut other,
        "master_repl_offset",
        &field(&mut client, "master_repl_offset")?,
    )?;
    other.expect("DBSIZE", ":0\r\n")
}
