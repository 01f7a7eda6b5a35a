//! Promotions, failovers and restarts must not cause a full resync.

use dovetail_tests::proxy::Proxy;
use std::{fs, thread};

use crate::empty_primaries::{copies, start_on_copy};
use anyhow::{Result, anyhow, ensure};
use dovetail_tests::dataset::fill;
use dovetail_tests::durable::{
    Findings, await_no_child, contents, ensure_same, last_increment, records, start_in_dir, stop,
};
use dovetail_tests::oracle::{launch_redis7, launch_redis88};
use dovetail_tests::process::{ReservedPort, TempDir};
use dovetail_tests::replicas::{
    await_replication, await_same_offset, ensure_same_data, quick_replication, replicate_from,
};
use dovetail_tests::setup::Setup;
use dovetail_tests::{Launch, Server, one_poller, until};

one_poller! {
    #[ignore = "needs Redis 7.0"]
    after_a_promotion_all_other_replicas_continue_with_a_partial_resync,
    #[ignore = "needs Redis 7.0"]
    failover_between_dovetail_and_redis_loses_no_acknowledged_write,
    #[ignore = "needs Redis 7.0"]
    a_restarted_replica_continues_with_a_partial_resync,
    #[ignore = "needs Redis 7.0"]
    replicas_continue_with_a_primary_that_restarted_from_its_snapshot,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_resumes_from_a_torn_aof_but_not_after_foreign_writes,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_that_has_missed_several_restarts_follows_its_primary,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_follows_a_durable_primary_that_has_deleted_its_keys,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_that_stops_before_its_resync_still_follows_its_primary,
    the_offset_in_a_snapshot_includes_the_writes_just_before_save,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    replicas_copy_everything_from_a_restarted_primary_whose_log_lacks_a_change,
    a_paused_replica_executes_what_it_has_received_when_it_is_promoted,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    the_log_of_a_replica_is_complete_after_a_full_resync_and_a_kill,
    a_promoted_replica_survives_a_kill_before_the_rewrite_after_its_resync,
    a_primary_that_waits_for_a_replica_before_it_ends_has_saved_already,
    an_old_primary_rejoins_after_a_failover,
    #[ignore = "needs Redis 8.8"]
    an_old_primary_rejoins_after_a_failover_to_redis,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    an_old_primary_rejoins_after_two_failovers_and_a_restart,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    an_old_primary_rejoins_a_replica_that_has_restarted_before_its_promotion,
    a_promoted_replica_sets_its_data_aside_if_it_restarts_with_its_old_configuration,
    a_primary_that_restarts_as_a_replica_with_older_data_has_lost_data,
    the_link_has_a_downtime_only_once_it_has_been_up,
}

fn with_synced_aof(setup: &Setup) -> Launch {
    without_pings(setup.launch())
        .option("appendonly", "yes")
        .option("appendfsync", "always")
}

/// Starts a primary with a few keys, and makes `replicas` follow it.
fn start_primary_of(launch: &Launch, replicas: &[&Server]) -> Result<Server> {
    let primary = launch.start()?;
    primary
        .client()?
        .expect("MSET key old a 1 b 2", "+OK\r\n")?;
    for replica in replicas {
        replicate_from(replica, primary.port())?;
        await_replication(replica)?;
        await_same_offset(&[&primary, replica])?;
        replica
            .client()?
            .await_field("aof_rewrite_scheduled", "0")?;
        await_no_child(&mut replica.client()?)?;
    }
    Ok(primary)
}

/// Promotes `new`. Both servers then get a write that the other one lacks.
fn promote_and_diverge(old: &Server, new: &Server) -> Result<()> {
    new.client()?.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    old.client()?.expect("SET late 1", "+OK\r\n")?;
    new.client()?.expect("SET key new", "+OK\r\n")
}

/// Kills `server`, and starts it again with `primary` in its configuration.
fn restart_as_replica(launch: &Launch, server: Server, primary: &Server) -> Result<Server> {
    let address = format!("127.0.0.1 {}", primary.port());
    let following = launch.clone().option("replicaof", &address);
    start_in_dir(&following, server.into_dir())
}

fn ensure_rejoins(launch: &Launch, server: Server, primary: &Server) -> Result<()> {
    let server = restart_as_replica(launch, server, primary)?;
    await_replication(&server)?;
    let mut client = server.client()?;
    ensure!(
        copies(&server)?.is_empty(),
        "the failover has given up `late`"
    );
    client.expect("MGET key late", "*2\r\n$3\r\nnew\r\n$-1\r\n")
}

fn rejoin_after_failover(launch: &Launch, new: &Launch) -> Result<()> {
    let new = new.start()?;
    let ahead = launch.start()?;
    let old = start_primary_of(launch, &[&new, &ahead])?;
    promote_and_diverge(&old, &new)?;
    await_same_offset(&[&old, &ahead])?;

    ensure_rejoins(launch, old, &new)?;
    ensure_rejoins(launch, ahead, &new)
}

fn an_old_primary_rejoins_after_a_failover(setup: &Setup) -> Result<()> {
    let launch = with_synced_aof(setup);
    rejoin_after_failover(&launch, &launch)
}

fn an_old_primary_rejoins_after_a_failover_to_redis(setup: &Setup) -> Result<()> {
    rejoin_after_failover(&with_synced_aof(setup), &without_pings(launch_redis88()?))
}

fn an_old_primary_rejoins_after_two_failovers_and_a_restart(setup: &Setup) -> Result<()> {
    let launch = with_synced_aof(setup);
    let second = launch.start()?;
    let third = launch.start()?;
    let first = start_primary_of(&launch, &[&second, &third])?;

    // The third server learns of the first promotion in a partial resync.
    second.client()?.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    replicate_from(&third, second.port())?;
    await_replication(&third)?;
    ensure_counts(&second, "0", "1")?;
    first.client()?.expect("SET late 1", "+OK\r\n")?;

    promote_and_diverge(&second, &third)?;
    let third = start_in_dir(&launch, third.into_dir())?;
    ensure_rejoins(&launch, first, &third)?;
    ensure_rejoins(&launch, second, &third)
}

fn an_old_primary_rejoins_a_replica_that_has_restarted_before_its_promotion(
    setup: &Setup,
) -> Result<()> {
    let launch = with_synced_aof(setup);
    let cut_off = launch.clone().option("replicaof", "127.0.0.1 1");
    for rewrites in [false, true] {
        let new = launch.start()?;
        let old = start_primary_of(&launch, &[&new])?;
        let mut new = start_in_dir(&cut_off, new.into_dir())?;
        if rewrites {
            new.client()?.say("BGREWRITEAOF")?;
            await_no_child(&mut new.client()?)?;
            new = start_in_dir(&cut_off, stop(new)?)?;
        }

        promote_and_diverge(&old, &new)?;
        ensure_rejoins(&launch, old, &new)?;
    }
    Ok(())
}

fn a_promoted_replica_sets_its_data_aside_if_it_restarts_with_its_old_configuration(
    setup: &Setup,
) -> Result<()> {
    let launch = with_synced_aof(setup);
    let new = launch.start()?;
    let old = start_primary_of(&launch, &[&new])?;
    promote_and_diverge(&old, &new)?;

    let old = start_in_dir(&launch, old.into_dir())?;
    let new = restart_as_replica(&launch, new, &old)?;
    ensure_same_data(&[&old, &new])?;
    let copy = start_on_copy(&launch, &new)?;
    copy.client()?.expect("GET key", "$3\r\nnew\r\n")
}

fn a_primary_that_restarts_as_a_replica_with_older_data_has_lost_data(setup: &Setup) -> Result<()> {
    let launch = with_synced_aof(setup);
    let without_aof = without_pings(setup.launch());
    let replica = launch.start()?;
    let primary = start_primary_of(&without_aof, &[&replica])?;
    await_no_child(&mut primary.client()?)?;
    primary.client()?.expect("SAVE", "+OK\r\n")?;
    primary.client()?.expect("SET key new", "+OK\r\n")?;
    await_same_offset(&[&primary, &replica])?;

    // Some orchestrators start every server as a replica of nobody, and then promote one.
    let orphan = without_aof.option("replicaof", "127.0.0.1 1");
    let primary = start_in_dir(&orphan, primary.into_dir())?;
    primary.client()?.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    let replica = restart_as_replica(&launch, replica, &primary)?;
    ensure_same_data(&[&primary, &replica])?;
    let copy = start_on_copy(&launch, &replica)?;
    copy.client()?.expect("GET key", "$3\r\nnew\r\n")
}

/// Shuts a server down with a snapshot.
fn stop_with_snapshot(mut server: Server) -> Result<TempDir> {
    let mut client = server.client()?;
    // A server does not end while its log has no base.
    await_no_child(&mut client)?;
    client.send(&["SHUTDOWN", "SAVE"])?;
    client.read_to_close()?;
    let code = server.wait_exit()?;
    ensure!(code == 0, "exit code {code}:\n{}", server.log());
    Ok(server.into_dir())
}

fn ensure_counts(server: &Server, full: &str, partial: &str) -> Result<()> {
    let info = server.client()?.info()?;
    let got = (info.text("sync_full")?, info.text("sync_partial_ok")?);
    ensure!(
        got == (full, partial),
        "{got:?}: {:?}",
        info.get("last_full_sync_reason")
    );
    Ok(())
}

/// Turns the pings of the primary off. A ping between the last comparison and the promotion would be missing
/// on the new primary, and would cause a full resync.
fn without_pings(launch: Launch) -> Launch {
    quick_replication(launch).option("repl-ping-replica-period", "1000")
}

/// Promotes one of the replicas; the others must continue with a partial resync.
fn promote(old: &Launch, new: &Launch, other: &Launch) -> Result<()> {
    let old = old.start()?;
    let new = new.start()?;
    let other = other.start()?;
    fill(&mut old.client()?)?;
    for replica in [&new, &other] {
        replicate_from(replica, old.port())?;
        await_replication(replica)?;
    }
    old.client()?.expect("SET key old", "+OK\r\n")?;
    await_same_offset(&[&old, &new, &other])?;
    new.client()?.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    new.client()?.expect("SET key new", "+OK\r\n")?;
    replicate_from(&other, new.port())?;
    replicate_from(&old, new.port())?;
    ensure_same_data(&[&new, &other, &old])?;
    new.client()?.expect("SET key newer", "+OK\r\n")?;
    ensure_same_data(&[&new, &other, &old])?;
    ensure_counts(&new, "0", "2")
}

fn after_a_promotion_all_other_replicas_continue_with_a_partial_resync(
    setup: &Setup,
) -> Result<()> {
    let ours = without_pings(setup.launch());
    let theirs = without_pings(launch_redis7()?);
    let mut findings = Findings::default();
    findings.row("ours", promote(&ours, &ours, &ours));
    findings.row("ours takes over", promote(&theirs, &ours, &theirs));
    findings.row("theirs takes over", promote(&ours, &theirs, &ours));
    findings.verdict()
}

/// Runs FAILOVER while a client increments a counter.
fn fail_over(old: &Launch, new: &Launch) -> Result<()> {
    let old = old.start()?;
    let new = new.start()?;
    fill(&mut old.client()?)?;
    replicate_from(&new, old.port())?;
    await_replication(&new)?;
    let mut counting = old.client()?;
    counting.expect("INCR counted", ":1\r\n")?;
    let counter = thread::spawn(move || -> Result<i64> {
        let mut last = 1;
        loop {
            let reply = counting.say("INCR counted")?;
            match reply.integer() {
                Some(count) => last = count,
                None => {
                    ensure!(reply.is_error(), "{reply}");
                    return Ok(last);
                }
            }
        }
    });
    old.client()?.expect("FAILOVER", "+OK\r\n")?;
    let answered = counter.join().map_err(|_| anyhow!("a panic"))??;
    ensure_same_data(&[&new, &old])?;
    let found = new.client()?.say("GET counted")?.text();
    ensure!(found == answered.to_string(), "{found} of {answered}");
    new.client()?.expect("SET key value", "+OK\r\n")?;
    ensure_same_data(&[&new, &old])?;
    ensure_counts(&new, "0", "1")
}

fn failover_between_dovetail_and_redis_loses_no_acknowledged_write(setup: &Setup) -> Result<()> {
    let ours = without_pings(setup.launch());
    let theirs = without_pings(launch_redis7()?);
    let mut findings = Findings::default();
    findings.row("ours to ours", fail_over(&ours, &ours));
    findings.row("ours to theirs", fail_over(&ours, &theirs));
    findings.row("theirs to ours", fail_over(&theirs, &ours));
    findings.verdict()
}

fn restart_replica(primary: &Launch, replica: &Launch) -> Result<()> {
    let primary = primary.start()?;
    let first = replica.start()?;
    fill(&mut primary.client()?)?;
    replicate_from(&first, primary.port())?;
    await_same_offset(&[&primary, &first])?;
    let dir = stop_with_snapshot(first)?;
    primary.client()?.expect("SET meanwhile value", "+OK\r\n")?;
    let address = format!("127.0.0.1 {}", primary.port());
    let again = start_in_dir(&replica.clone().option("replicaof", &address), dir)?;
    ensure_same_data(&[&primary, &again])?;
    ensure_counts(&primary, "1", "1")
}

fn a_restarted_replica_continues_with_a_partial_resync(setup: &Setup) -> Result<()> {
    let ours = quick_replication(setup.launch());
    let theirs = quick_replication(launch_redis7()?);
    let mut findings = Findings::default();
    findings.row("ours of ours", restart_replica(&ours, &ours));
    findings.row("ours of theirs", restart_replica(&theirs, &ours));
    findings.row("theirs of ours", restart_replica(&ours, &theirs));
    let with_log = ours.clone().option("appendonly", "yes");
    findings.row("with a log", restart_replica(&theirs, &with_log));
    findings.verdict()
}

fn a_replica_resumes_from_a_torn_aof_but_not_after_foreign_writes(setup: &Setup) -> Result<()> {
    let primary = quick_replication(setup.launch()).start()?;
    let address = format!("127.0.0.1 {}", primary.port());
    let launch = setup.launch().option("appendonly", "yes");
    let launch = launch.option("replicaof", &address);
    fill(&mut primary.client()?)?;
    let mut replica = launch.start()?;
    for (is_longer, resumed) in [(true, "0"), (false, "1")] {
        await_same_offset(&[&primary, &replica])?;
        await_no_child(&mut replica.client()?)?;
        primary.client()?.say("INCR counter")?;
        await_same_offset(&[&primary, &replica])?;
        let dir = stop_with_snapshot(replica)?;
        let path = last_increment(dir.path())?;
        let mut log = fs::read(&path)?;
        if is_longer {
            log.extend(records(&["SET foreign value"]))
        } else {
            // As after a power failure: the start cuts this end off.
            log.last_chunk_mut::<5>()
                .into_iter()
                .for_each(|end| end.fill(0))
        }
        fs::write(path, log)?;
        replica = start_in_dir(&launch, dir)?;
        ensure_same_data(&[&primary, &replica])?;
        ensure_counts(&primary, "2", resumed)?;
    }
    Ok(())
}

fn replicas_copy_everything_from_a_restarted_primary_whose_log_lacks_a_change(
    setup: &Setup,
) -> Result<()> {
    let launch = quick_replication(setup.launch()).option("appendonly", "yes");
    let primary = launch.start()?;
    let replica = launch.start()?;
    fill(&mut primary.client()?)?;
    replicate_from(&replica, primary.port())?;
    await_same_offset(&[&primary, &replica])?;
    let script = "redis.set_repl(redis.REPL_REPLICA) redis.call('SET', 'unlogged', 1)";
    primary.client()?.call(&["EVAL", script, "0"])?;
    await_same_offset(&[&primary, &replica])?;
    let primary = start_in_dir(&launch, stop_with_snapshot(primary)?)?;
    replicate_from(&replica, primary.port())?;
    ensure_same_data(&[&primary, &replica])
}

/// Each start gives the primary another replication ID.
fn a_replica_that_has_missed_several_restarts_follows_its_primary(setup: &Setup) -> Result<()> {
    for (has_aof, crashes) in [("no", false), ("yes", false), ("yes", true)] {
        let launch = quick_replication(setup.launch()).option("appendonly", has_aof);
        let mut primary = launch.start()?;
        let replica = launch.start()?;
        fill(&mut primary.client()?)?;
        replicate_from(&replica, primary.port())?;
        await_same_offset(&[&primary, &replica])?;
        let dir = stop_with_snapshot(replica)?;
        if crashes {
            primary.signal("KILL")?;
            primary = start_in_dir(&launch, primary.into_dir())?;
            let other = launch.start()?;
            replicate_from(&other, primary.port())?;
            await_replication(&other)?;
        }
        for _ in 0..2 {
            primary = start_in_dir(&launch, stop_with_snapshot(primary)?)?;
        }
        let launch = launch.option("replicaof", &format!("127.0.0.1 {}", primary.port()));
        ensure_same_data(&[&primary, &start_in_dir(&launch, dir)?])?;
    }
    Ok(())
}

/// The primary cannot tell after a crash where the replica's data come from, but it knows that it has lost no write.
fn a_replica_follows_a_durable_primary_that_has_deleted_its_keys(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch()).option("appendonly", "yes");
    let launch = launch.option("appendfsync", "always");
    let (primary, replica, other) = (launch.start()?, launch.start()?, launch.start()?);
    fill(&mut primary.client()?)?;
    replicate_from(&replica, primary.port())?;
    await_same_offset(&[&primary, &replica])?;
    let dir = stop_with_snapshot(replica)?;

    primary.signal("KILL")?;
    let primary = start_in_dir(&launch, primary.into_dir())?;
    replicate_from(&other, primary.port())?;
    await_replication(&other)?;
    primary.client()?.expect("FLUSHALL", "+OK\r\n")?;
    primary.client()?.expect("SET last 1", "+OK\r\n")?;

    let primary = start_in_dir(&launch, stop_with_snapshot(primary)?)?;
    let launch = launch.option("replicaof", &format!("127.0.0.1 {}", primary.port()));
    ensure_same_data(&[&primary, &start_in_dir(&launch, dir)?])
}

/// After a crash, its AOF tells the replica no replication ID. It must not save the random one that it has instead.
fn a_replica_that_stops_before_its_resync_still_follows_its_primary(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch()).option("appendonly", "yes");
    let primary = launch.start()?;
    let replica = launch.start()?;
    fill(&mut primary.client()?)?;
    replicate_from(&replica, primary.port())?;
    ensure_same_data(&[&primary, &replica])?;
    await_no_child(&mut replica.client()?)?;
    replica.signal("KILL")?;
    // The restart gives the primary a previous replication ID, which the replica compares with its own.
    let primary = start_in_dir(&launch, stop_with_snapshot(primary)?)?;
    let proxy = Proxy::to(primary.port())?;
    proxy.refuse(true);
    let launch = launch.option("replicaof", &format!("127.0.0.1 {}", proxy.port()));
    let dir = stop_with_snapshot(start_in_dir(&launch, replica.into_dir())?)?;
    proxy.refuse(false);
    ensure_same_data(&[&primary, &start_in_dir(&launch, dir)?])
}

fn restart_primary(primary: &Launch, replica: &Launch) -> Result<()> {
    let first = primary.start()?;
    let replica = replica.start()?;
    fill(&mut first.client()?)?;
    replicate_from(&replica, first.port())?;
    await_same_offset(&[&first, &replica])?;
    let again = start_in_dir(primary, stop_with_snapshot(first)?)?;
    again.client()?.expect("SET after restart", "+OK\r\n")?;
    replicate_from(&replica, again.port())?;
    ensure_same_data(&[&again, &replica])?;
    ensure_counts(&again, "0", "1")
}

fn replicas_continue_with_a_primary_that_restarted_from_its_snapshot(setup: &Setup) -> Result<()> {
    let ours = quick_replication(setup.launch());
    let theirs = quick_replication(launch_redis7()?);
    let mut findings = Findings::default();
    findings.row("ours of ours", restart_primary(&ours, &ours));
    findings.row("ours of theirs", restart_primary(&theirs, &ours));
    findings.row("theirs of ours", restart_primary(&ours, &theirs));
    let with_log = ours.clone().option("appendonly", "yes");
    findings.row("with a log", restart_primary(&with_log, &ours));
    findings.verdict()
}

/// After a full resync the replica begins a new log. What it reports as durable must survive a kill.
fn the_log_of_a_replica_is_complete_after_a_full_resync_and_a_kill(setup: &Setup) -> Result<()> {
    let logs = setup.launch().option("appendonly", "yes");
    for pause in ["0", "2000"] {
        let primary = quick_replication(setup.launch()).start()?;
        fill(&mut primary.client()?)?;
        let replica = logs.clone().option("rdb-key-save-delay", pause).start()?;
        replica.client()?.expect("SET old value", "+OK\r\n")?;
        replicate_from(&replica, primary.port())?;
        await_replication(&replica)?;
        let mut client = primary.client()?;
        client.expect("SET new value", "+OK\r\n")?;
        client.expect("WAITAOF 0 1 10000", "*2\r\n:0\r\n:1\r\n")?;
        replica.signal("KILL")?;
        let again = start_in_dir(&logs, replica.into_dir())?;
        ensure_same(&contents(&mut client)?, &contents(&mut again.client()?)?)?;
    }
    Ok(())
}

fn a_promoted_replica_survives_a_kill_before_the_rewrite_after_its_resync(
    setup: &Setup,
) -> Result<()> {
    let primary = quick_replication(setup.launch()).start()?;
    primary.client()?.run("MSET a 1 b 2")?;
    let default_aof = Launch::bare(&setup.program).option("bind", "127.0.0.1");
    let commands = with_synced_aof(setup).option("aof-use-rdb-preamble", "no");

    // An empty replica loads the snapshot while it arrives, and so do those with `swapdb` and `flushdb`.
    for (launch, old_data, load) in [
        (&default_aof, &[][..], "disabled"),
        (&default_aof, &["SET old 1", "SAVE"], "disabled"),
        (&commands, &["SET old 1"], "swapdb"),
        (&commands, &["SET old 1"], "flushdb"),
    ] {
        let mut replica = launch.clone().option("repl-diskless-load", load).start()?;
        let mut client = replica.client()?;
        for command in old_data {
            client.run(command)?;
        }
        // The rewrite takes longer than this test may wait.
        client.run("CONFIG SET rdb-key-save-delay 1000000000")?;
        replicate_from(&replica, primary.port())?;
        await_replication(&replica)?;
        primary.client()?.run("INCR a")?;
        await_same_offset(&[&primary, &replica])?;
        client.await_field("aof_rewrite_in_progress", "1")?;

        client.run("REPLICAOF NO ONE")?;
        client.run("SET confirmed 1")?;
        let expected = contents(&mut client)?;
        replica.signal("KILL")?;
        replica.wait_exit()?;
        let restarted = start_in_dir(launch, replica.into_dir())?;
        ensure_same(&expected, &contents(&mut restarted.client()?)?)?;
    }
    Ok(())
}

fn a_paused_replica_executes_what_it_has_received_when_it_is_promoted(setup: &Setup) -> Result<()> {
    let launch = without_pings(setup.launch());
    let primary = launch.start()?;
    let replica = launch.start()?;
    replicate_from(&replica, primary.port())?;
    await_same_offset(&[&primary, &replica])?;
    let mut client = replica.client()?;
    client.expect("CLIENT PAUSE 600000 WRITE", "+OK\r\n")?;
    let received = client.info()?.number("total_net_repl_input_bytes")?;
    primary.client()?.call(&["SET", "k", &"v".repeat(1000)])?;
    until("the replica has received the change", || {
        let now = client.info()?.number("total_net_repl_input_bytes")?;
        Ok((now > received + 1000).then_some(()))
    })?;
    client.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    client.expect("STRLEN k", ":1000\r\n")
}

/// Containers are killed ten seconds after SIGTERM, and a replica that stands still can take all of that time.
fn a_primary_that_waits_for_a_replica_before_it_ends_has_saved_already(
    setup: &Setup,
) -> Result<()> {
    let launch = without_pings(setup.launch()).option("save", "3600 1");
    let launch = launch.option("shutdown-timeout", "100000");
    let mut primary = launch.start()?;
    let replica = launch.start()?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    replica.signal("STOP")?;
    primary.client()?.expect("SET key value", "+OK\r\n")?;
    primary.signal("TERM")?;
    primary.wait_log("DB saved on disk")?;
    let primary = start_in_dir(&launch, primary.into_dir())?;
    primary.client()?.expect("GET key", "$5\r\nvalue\r\n")
}

fn the_offset_in_a_snapshot_includes_the_writes_just_before_save(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch());
    let primary = launch.start()?;
    let replica = launch.start()?;
    replicate_from(&replica, primary.port())?;
    let client = &mut primary.client()?;
    await_replication(&replica)?;
    until("the child of the full resync has ended", || {
        let replies = client.pipeline(&[vec!["RPUSH", "list", "once"], vec!["SAVE"]])?;
        Ok((!replies[1].is_error()).then_some(()))
    })?;
    // With a stale offset, a replica that starts from this snapshot gets the RPUSH again.
    let dir = TempDir::new()?;
    fs::copy(primary.dir().join("dump.rdb"), dir.path().join("dump.rdb"))?;
    let launch = launch.option("replicaof", &format!("127.0.0.1 {}", primary.port()));
    ensure_same_data(&[&primary, &start_in_dir(&launch, dir)?])
}

/// Redis 8.8 and Valkey 9.1 report the same.
fn the_link_has_a_downtime_only_once_it_has_been_up(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch());
    let server = launch.start()?;
    let downtime_after_following_nobody = || -> Result<i64> {
        let nobody = ReservedPort::new()?;
        replicate_from(&server, nobody.number())?;
        server
            .client()?
            .info()?
            .parse("master_link_down_since_seconds")
    };
    assert_eq!(downtime_after_following_nobody()?, -1);

    let _primary = start_primary_of(&launch, &[&server])?;
    assert!(downtime_after_following_nobody()? >= 0);

    server.client()?.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    assert_eq!(downtime_after_following_nobody()?, -1);
    Ok(())
}
