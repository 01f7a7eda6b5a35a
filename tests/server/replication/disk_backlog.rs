//! After a crash or a long outage of either side, a replica resumes from the backlog on disk.

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::durable::{aof_folder, await_no_child, last_increment, stop};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::TempDir;
use dovetail_tests::replicas::{await_same_offset, ensure_same_data, ensure_same_digests};
use dovetail_tests::setup::Setup;
use dovetail_tests::{Launch, Server, one_poller, until};
use std::fs;
use std::path::{Path, PathBuf};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_crashed_replica_resumes_across_rewrites_and_restarts_of_its_primary,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_member_of_a_quorum_resumes_from_disk,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_tiered_replica_resumes_from_its_checkpoint,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_promoted_replica_serves_the_stream_of_its_former_primary,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_primary_that_has_lost_its_last_write_gets_it_back,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    the_writes_during_a_full_resync_come_from_the_aof,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    rewrites_do_not_wait_for_a_replica_forever,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    another_full_resync_does_not_let_rewrites_wait_longer,
    an_erasure_costs_an_absent_replica_a_full_resync,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    an_erasure_keeps_the_files_for_a_connected_replica_that_lags,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_shutdown_completes_an_erasure_that_waits,
    published_messages_stay_off_the_disk,
    a_damaged_file_leads_to_a_full_resync,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    an_edited_aof_leads_to_a_full_resync,
    a_failed_manual_snapshot_leaves_the_backlog_alone,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_record_that_was_added_to_a_torn_batch_leads_to_a_full_resync,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    kept_files_stay_within_their_limit,
    a_file_above_the_limit_is_kept_until_newer_writes_fill_the_backlog,
    a_replica_with_writes_of_its_own_does_not_resume_after_a_crash,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    replicas_do_not_resume_from_a_promoted_replica_with_writes_of_its_own,
    replicas_resume_from_a_promoted_replica_that_has_only_allowed_writes,
    a_server_without_replicas_keeps_and_describes_nothing,
    #[ignore = "needs Redis 7.0"]
    redis_resumes_from_disk_and_loads_the_same_folder,
}

const OK: &str = "+OK\r\n";
/// A request, and also its record in the AOF.
const INCR: &str = "*2\r\n$4\r\nINCR\r\n$6\r\nvisits\r\n";

/// A server with an AOF, whose backlog in memory is shorter than one call of [`write`].
fn with_aof(setup: &Setup) -> Launch {
    setup
        .launch()
        .option("appendonly", "yes")
        .option("repl-backlog-size", "16kb")
        .option("repl-diskless-sync-delay", "0")
        .option("repl-ping-replica-period", "3600")
}

fn replica_of(launch: &Launch, primary: &Server) -> Launch {
    let address = format!("127.0.0.1 {}", primary.port());
    launch.clone().option("replicaof", &address)
}

/// Starts a replica, and waits until a restart would load its data.
fn start_replica(launch: &Launch, primary: &Server) -> Result<Server> {
    let replica = replica_of(launch, primary).start()?;
    await_same_offset(&[primary, &replica])?;
    await_no_child(&mut replica.client()?)?;
    Ok(replica)
}

fn rewrite(server: &Server) -> Result<()> {
    let mut client = server.client()?;
    client.say("BGREWRITEAOF FAST")?;
    await_no_child(&mut client)
}

fn restart(launch: &Launch, dir: TempDir, port: u16) -> Result<Server> {
    let mut server = launch.spawn_in(dir, port)?;
    server.wait_ready()?;
    Ok(server)
}

/// Kills `server`. Returns a function that starts it again as a replica.
fn crash(server: Server) -> impl FnOnce(&Launch, &Server) -> Result<Server> {
    let port = server.port();
    let dir = server.into_dir();
    move |launch, primary| restart(&replica_of(launch, primary), dir, port)
}

/// Writes about 200 kB to two databases. A replica has other data if it skips or repeats any of the commands.
fn write(primary: &Server) -> Result<()> {
    let mut client = primary.client()?;
    // A value can look like the start of a batch.
    let padding = "\r\n#BATCH:cut\r\n".repeat(700);
    for round in 0..20 {
        client.expect(&format!("SELECT {}", round % 2), OK)?;
        client.call(&["SET", &format!("key:{round}"), &padding])?;
        for command in ["MULTI", "INCR count", "RPUSH list item", "EXEC"] {
            client.say(command)?;
        }
    }
    Ok(())
}

fn ensure_full_resyncs(primary: &Server, expected: &str) -> Result<()> {
    primary
        .client()?
        .info()?
        .expect("sync_full", expected)
        .with_context(|| primary.log())
}

/// Checks that `replica` catches up from disk, and that `primary` has served only `earlier` full resyncs.
fn ensure_resumed(primary: &Server, replica: &Server, earlier: &str) -> Result<()> {
    ensure_same_data(&[primary, replica])?;
    ensure_served_from_disk(primary, earlier)
}

fn ensure_served_from_disk(primary: &Server, earlier: &str) -> Result<()> {
    let log = primary.log();
    ensure!(log.contains("bytes of backlog on disk"), "{log}");
    ensure_full_resyncs(primary, earlier)
}

fn kept_files(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(aof_folder(dir))? {
        files.push(entry?.path());
    }
    files.retain(|path| path.extension().is_some_and(|suffix| suffix == "backlog"));
    files.sort();
    Ok(files)
}

fn await_kept_files(server: &Server, count: usize) -> Result<()> {
    until("the removal of old files", || {
        Ok((kept_files(server.dir())?.len() == count).then_some(()))
    })
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes
        .windows(text.len())
        .any(|part| part == text.as_bytes())
}

fn a_crashed_replica_resumes_across_rewrites_and_restarts_of_its_primary(
    setup: &Setup,
) -> Result<()> {
    // With this setting, a restarted primary does not wait for its replicas.
    let launch = with_aof(setup).option("appendfsync", "always");
    let mut primary = launch.start()?;
    let port = primary.port();
    let replica = start_replica(&launch, &primary)?;
    write(&primary)?;
    await_same_offset(&[&primary, &replica])?;
    let bring_back = crash(replica);

    write(&primary)?;
    rewrite(&primary)?;
    primary = restart(&launch, primary.into_dir(), port)?;
    write(&primary)?;
    primary = restart(&launch, stop(primary)?, port)?;
    write(&primary)?;
    rewrite(&primary)?;
    write(&primary)?;

    let replica = bring_back(&launch, &primary)?;
    write(&primary)?;
    ensure_resumed(&primary, &replica, "0")
}

fn a_member_of_a_quorum_resumes_from_disk(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup)
        .option("replication-mode", "quorum")
        .option("replication-copies", "3");
    let primary = launch.start()?;
    // A new shard begins only when all its members are there.
    let first = replica_of(&launch, &primary).start()?;
    let second = start_replica(&launch, &primary)?;
    until("a majority", || {
        Ok((primary.client()?.say("SET a 1")?.text() == "OK").then_some(()))
    })?;
    await_same_offset(&[&primary, &second])?;
    let bring_back = crash(second);

    write(&primary)?;
    rewrite(&primary)?;
    write(&primary)?;
    let earlier = primary.client()?.info()?.text("sync_full")?.to_owned();
    let second = bring_back(&launch, &primary)?;
    ensure_same_digests(&[&primary, &second])?;
    ensure_served_from_disk(&primary, &earlier)?;

    // Its votes count again.
    drop(first);
    write(&primary)
}

fn a_tiered_replica_resumes_from_its_checkpoint(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup)
        .option("tiered-store", "log")
        .option("tiered-spill-all", "yes")
        .option("persistence-backend", "checkpoint");
    let primary = launch.start()?;
    let replica = start_replica(&launch, &primary)?;
    write(&primary)?;
    await_same_offset(&[&primary, &replica])?;
    rewrite(&replica)?;
    let bring_back = crash(replica);

    write(&primary)?;
    rewrite(&primary)?;
    ensure_resumed(&primary, &bring_back(&launch, &primary)?, "1")
}

fn a_promoted_replica_serves_the_stream_of_its_former_primary(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup);
    let primary = launch.start()?;
    let successor = start_replica(&launch, &primary)?;
    let bring_back = crash(start_replica(&launch, &primary)?);

    primary.client()?.say("PUBLISH channel message")?;
    write(&primary)?;
    await_same_offset(&[&primary, &successor])?;
    drop(primary);
    successor.client()?.expect("REPLICAOF NO ONE", OK)?;
    write(&successor)?;
    ensure_resumed(&successor, &bring_back(&launch, &successor)?, "0")
}

fn a_primary_that_has_lost_its_last_write_gets_it_back(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup).option("appendfsync", "always");
    let primary = launch.start()?;
    let replica = start_replica(&launch, &primary)?;
    write(&primary)?;
    primary.client()?.expect("SET last write", OK)?;
    await_same_offset(&[&primary, &replica])?;

    // A power failure under `appendfsync everysec` leaves such a file.
    let recovering = with_aof(setup).option("recover-from-replica", "yes");
    let port = primary.port();
    let dir = primary.into_dir();
    let path = last_increment(dir.path())?;
    let bytes = fs::read(&path)?;
    fs::write(&path, &bytes[..bytes.len() - 3])?;

    let primary = restart(&recovering, dir, port)?;
    ensure_same_data(&[&primary, &replica])?;
    replica.client()?.expect("GET last", "$5\r\nwrite\r\n")?;
    ensure_full_resyncs(&replica, "0")?;
    ensure_full_resyncs(&primary, "0")
}

/// Starts a replica that does not read its snapshot until it gets SIGCONT, and writes more than its output limit meanwhile.
fn outgrow_full_resync(launch: &Launch, primary: &mut Server) -> Result<Server> {
    let mut client = primary.client()?;
    client.call(&[
        "CONFIG",
        "SET",
        "client-output-buffer-limit",
        "replica 100kb 0 0",
    ])?;
    client.expect(
        "CONFIG SET repl-diskless-sync-delay 3600 repl-timeout 3600",
        OK,
    )?;
    let replica = replica_of(launch, primary).start()?;
    primary.wait_log("Full resync requested")?;
    replica.signal("STOP")?;

    client.expect("CONFIG SET repl-diskless-sync-delay 0", OK)?;
    primary.wait_log("done reading from pipe")?;
    write(primary)?;
    primary.wait_log("so it will get them from the AOF")?;
    Ok(replica)
}

fn the_writes_during_a_full_resync_come_from_the_aof(setup: &Setup) -> Result<()> {
    // The backlog on disk alone would not be enough after a rewrite.
    let launch = with_aof(setup).option("repl-backlog-disk-size", "1kb");
    let mut primary = launch.start()?;
    let replica = outgrow_full_resync(&launch, &mut primary)?;
    let mut client = primary.client()?;
    client.say("BGREWRITEAOF")?;
    write(&primary)?;
    ensure!(client.info()?.number("aof_rewrite_scheduled")? == 1);
    ensure!(client.info()?.number("repl_backlog_histlen")? < 100_000);

    replica.signal("CONT")?;
    ensure_same_digests(&[&primary, &replica])?;
    ensure!(client.info()?.number("sync_full")? == 1);
    client.await_field("aof_rewrite_scheduled", "0")
}

fn rewrites_do_not_wait_for_a_replica_forever(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup).option("repl-backlog-disk-size", "1kb");
    let mut primary = launch.start()?;
    let replica = outgrow_full_resync(&launch, &mut primary)?;
    let mut client = primary.client()?;
    client.say("BGREWRITEAOF")?;
    until("the writes are larger than the dataset", || {
        write(&primary)?;
        Ok((client.info()?.number("aof_rewrite_scheduled")? == 0).then_some(()))
    })?;
    await_no_child(&mut client)?;

    // The replaced file stays in the backlog until newer writes fill it, and the rewrite may have begun after the last one.
    write(&primary)?;
    await_kept_files(&primary, 0)?;

    replica.signal("CONT")?;
    ensure_same_digests(&[&primary, &replica])?;
    ensure_full_resyncs(&primary, "2")
}

fn another_full_resync_does_not_let_rewrites_wait_longer(setup: &Setup) -> Result<()> {
    let primary = with_aof(setup)
        .option("repl-backlog-disk-size", "6mb")
        .option("repl-timeout", "3600")
        .option("client-output-buffer-limit", "replica 100kb 0 0")
        .start()?;
    let mut client = primary.client()?;
    let await_lines = |text: &str, count: usize| {
        until(text, || {
            Ok((primary.log().matches(text).count() >= count).then_some(()))
        })
    };

    // Each attempt has less than the limit in writes, and both together have more.
    for attempt in 1..=2 {
        let mut replica = primary.client()?;
        replica.expect("REPLCONF capa eof", OK)?;
        replica.send(&["PSYNC", "?", "-1"])?;
        await_lines("done reading from pipe", attempt)?;
        write(&primary)?;
        await_lines("so it will get them from the AOF", attempt)?;

        client.say("BGREWRITEAOF FAST")?;
        ensure!(client.info()?.number("aof_rewrite_scheduled")? == 1);
        for _ in 0..19 {
            write(&primary)?;
        }
    }
    client.await_field("aof_rewrite_scheduled", "0")
}

fn published_messages_stay_off_the_disk(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup);
    let primary = launch.start()?;
    let bring_back = crash(start_replica(&launch, &primary)?);

    let mut client = primary.client()?;
    for len in 0..120 {
        client.say(&format!("PUBLISH channel secret{}", "x".repeat(len)))?;
    }
    // The backlog in memory cannot hold this one until the next write.
    client.call(&["PUBLISH", "channel", &"secret".repeat(50_000)])?;
    write(&primary)?;
    ensure_resumed(&primary, &bring_back(&launch, &primary)?, "1")?;

    let aof = fs::read(last_increment(primary.dir())?)?;
    ensure!(contains(&aof, "#MESSAGE:") && !contains(&aof, "secret"));
    Ok(())
}

fn a_damaged_file_leads_to_a_full_resync(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup);
    let primary = launch.start()?;
    let bring_back = crash(start_replica(&launch, &primary)?);
    write(&primary)?;
    primary.client()?.expect("SET balance 1000-coins", OK)?;
    write(&primary)?;
    rewrite(&primary)?;

    let path = &kept_files(primary.dir())?[0];
    let mut bytes = fs::read(path)?;
    let at = bytes.windows(6).position(|part| part == b"-coins");
    bytes[at.expect("the file has the value") - 1] ^= 1;
    fs::write(path, bytes)?;

    ensure_same_data(&[&primary, &bring_back(&launch, &primary)?])?;
    ensure_full_resyncs(&primary, "2")
}

fn an_erasure_costs_an_absent_replica_a_full_resync(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup);
    let primary = launch.start()?;
    let bring_back = crash(start_replica(&launch, &primary)?);
    let mut client = primary.client()?;
    client.await_field("connected_slaves", "0")?;
    write(&primary)?;
    rewrite(&primary)?;
    await_kept_files(&primary, 1)?;

    client.say("BGREWRITEAOF")?;
    await_no_child(&mut client)?;
    await_kept_files(&primary, 0)?;

    ensure_same_data(&[&primary, &bring_back(&launch, &primary)?])?;
    ensure_full_resyncs(&primary, "2")
}

/// A primary whose erasure waits, and its stopped replica.
fn with_waiting_erasure(setup: &Setup) -> Result<(Server, Server)> {
    let launch = with_aof(setup).option("auto-aof-rewrite-percentage", "0");
    let primary = launch.start()?;
    let replica = start_replica(&launch, &primary)?;
    let mut client = primary.client()?;

    // The buffers of the sockets cannot take all of this.
    replica.signal("STOP")?;
    let value = "v".repeat(1 << 20);
    for _ in 0..64 {
        client.call(&["SET", "key", &value])?;
    }
    client.say("BGREWRITEAOF")?;
    client.await_field("aof_last_erasure_status", "waiting")?;
    ensure!(kept_files(primary.dir())?.len() == 1);
    Ok((primary, replica))
}

fn a_shutdown_completes_an_erasure_that_waits(setup: &Setup) -> Result<()> {
    let (primary, _replica) = with_waiting_erasure(setup)?;
    primary.client()?.say("CONFIG SET shutdown-timeout 0")?;
    let dir = stop(primary)?;
    ensure!(kept_files(dir.path())?.is_empty());
    Ok(())
}

fn an_erasure_keeps_the_files_for_a_connected_replica_that_lags(setup: &Setup) -> Result<()> {
    let (primary, replica) = with_waiting_erasure(setup)?;
    replica.signal("CONT")?;
    await_kept_files(&primary, 0)?;
    ensure_same_digests(&[&primary, &replica])?;
    ensure_full_resyncs(&primary, "1")
}

fn kept_files_stay_within_their_limit(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup).option("repl-backlog-disk-size", "500kb");
    let primary = launch.start()?;
    let bring_back = crash(start_replica(&launch, &primary)?);
    for _ in 0..4 {
        write(&primary)?;
        rewrite(&primary)?;
    }
    // The newest 500 kB begin in the third file from the end, and after more writes in the second.
    await_kept_files(&primary, 3)?;
    write(&primary)?;
    await_kept_files(&primary, 2)?;

    ensure_same_data(&[&primary, &bring_back(&launch, &primary)?])?;
    ensure_full_resyncs(&primary, "2")?;

    primary
        .client()?
        .expect("CONFIG SET repl-backlog-disk-size 0", OK)?;
    await_kept_files(&primary, 0)
}

fn a_file_above_the_limit_is_kept_until_newer_writes_fill_the_backlog(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup).option("repl-backlog-disk-size", "150kb");
    let primary = launch.start()?;
    let replica = start_replica(&launch, &primary)?;
    write(&primary)?;
    await_same_offset(&[&primary, &replica])?;
    let bring_back = crash(replica);

    let missed = "v".repeat(100_000);
    primary.client()?.call(&["SET", "missed", &missed])?;
    rewrite(&primary)?;
    ensure_resumed(&primary, &bring_back(&launch, &primary)?, "1")?;

    write(&primary)?;
    await_kept_files(&primary, 0)
}

fn a_failed_manual_snapshot_leaves_the_backlog_alone(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup);
    let primary = launch.start()?;
    let bring_back = crash(start_replica(&launch, &primary)?);

    // A snapshot cannot replace a directory.
    fs::create_dir(primary.dir().join("blocked.rdb"))?;
    let mut client = primary.client()?;
    // BGSAVE is refused until the primary has noticed the end of the replica's snapshot.
    await_no_child(&mut client)?;
    client.expect("CONFIG SET dbfilename blocked.rdb", OK)?;
    client.say("BGSAVE")?;
    client.await_field("rdb_last_bgsave_status", "err")?;

    write(&primary)?;
    rewrite(&primary)?;
    ensure_resumed(&primary, &bring_back(&launch, &primary)?, "1")
}

fn an_edited_aof_leads_to_a_full_resync(setup: &Setup) -> Result<()> {
    // The record is removed, repeated after its batch, or changed so that the file keeps its length.
    for edited in [String::new(), INCR.repeat(2), INCR.replace("INCR", "DECR")] {
        // With checksums, the replica would refuse to start.
        let launch = with_aof(setup).option("aof-checksum", "no");
        let primary = launch.start()?;
        let replica = start_replica(&launch, &primary)?;
        for command in ["INCR visits", "SET later write"] {
            primary.client()?.say(command)?;
            await_same_offset(&[&primary, &replica])?;
        }

        let port = replica.port();
        let dir = stop(replica)?;
        let path = last_increment(dir.path())?;
        let text = fs::read_to_string(&path)?;
        ensure!(text.contains(INCR), "{text}");
        fs::write(path, text.replace(INCR, &edited))?;

        let replica = restart(&replica_of(&launch, &primary), dir, port)?;
        ensure_same_data(&[&primary, &replica])?;
        ensure_full_resyncs(&primary, "2")?;
    }
    Ok(())
}

fn a_record_that_was_added_to_a_torn_batch_leads_to_a_full_resync(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup).option("appendfsync", "always");
    let primary = launch.start()?;
    let replica = start_replica(&launch, &primary)?;
    let requests = format!("{INCR}{INCR}{INCR}");
    let mut client = primary.client()?;
    client.send_raw(requests.as_bytes())?;
    client.read_many(3)?;
    await_same_offset(&[&primary, &replica])?;

    // The three records are one batch. An operator has put another one in place of the last two.
    let port = primary.port();
    let dir = primary.into_dir();
    let path = last_increment(dir.path())?;
    let text = fs::read_to_string(&path)?;
    let (before, _) = text.split_once(&requests).context("no batch")?;
    let mut text = format!("{before}{INCR}{}", INCR.replace("INCR", "DECR"));
    // If the file ended at a disk sector, the server would assume that a crash had cut it.
    if text.len().is_multiple_of(512) {
        text.push_str("#\r\n");
    }
    fs::write(path, text)?;

    // Under `appendfsync everysec`, a primary that trusts its position would take the rest of the batch from its replica.
    let primary = restart(&with_aof(setup), dir, port)?;
    ensure_same_data(&[&primary, &replica])?;

    // The next batches describe the data again.
    write(&primary)?;
    await_same_offset(&[&primary, &replica])?;
    let primary = restart(&launch, stop(primary)?, port)?;
    ensure_same_data(&[&primary, &replica])?;
    ensure_full_resyncs(&primary, "0")
}

fn replicas_do_not_resume_from_a_promoted_replica_with_writes_of_its_own(
    setup: &Setup,
) -> Result<()> {
    for (appendonly, restarts) in [("no", false), ("no", true), ("yes", false), ("yes", true)] {
        let launch = with_aof(setup).option("appendonly", appendonly);
        let primary = launch.start()?;
        let mut promoted = start_replica(&launch, &primary)?;
        primary.client()?.expect("SET shared write", OK)?;
        await_same_offset(&[&primary, &promoted])?;

        let mut client = promoted.client()?;
        client.expect("CONFIG SET replica-read-only no", OK)?;
        client.expect("SET own write", OK)?;
        if restarts {
            // `stop` saves no snapshot, so a server without an AOF would restart empty.
            client.expect("SAVE", OK)?;
            let port = promoted.port();
            promoted = restart(&launch, stop(promoted)?, port)?;
        } else {
            client.expect("REPLICAOF NO ONE", OK)?;
        }

        let follow = format!("REPLICAOF 127.0.0.1 {}", promoted.port());
        primary.client()?.expect(&follow, OK)?;
        primary.client()?.await_field("master_link_status", "up")?;
        ensure_same_data(&[&promoted, &primary])?;
        ensure_full_resyncs(&promoted, "1")?;
    }
    Ok(())
}

fn replicas_resume_from_a_promoted_replica_that_has_only_allowed_writes(
    setup: &Setup,
) -> Result<()> {
    let launch = with_aof(setup).option("replica-read-only", "no");
    let primary = launch.start()?;
    primary.client()?.expect("SET before resync", OK)?;
    let promoted = start_replica(&launch, &primary)?;
    primary.client()?.expect("SET after resync", OK)?;
    await_same_offset(&[&primary, &promoted])?;

    promoted.client()?.expect("REPLICAOF NO ONE", OK)?;
    let follow = format!("REPLICAOF 127.0.0.1 {}", promoted.port());
    primary.client()?.expect(&follow, OK)?;
    primary.client()?.await_field("master_link_status", "up")?;
    ensure_same_data(&[&promoted, &primary])?;
    ensure_full_resyncs(&promoted, "0")
}

fn a_replica_with_writes_of_its_own_does_not_resume_after_a_crash(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup);
    let primary = launch.start()?;
    write(&primary)?;
    let replica = start_replica(&launch.clone().option("appendonly", "no"), &primary)?;

    let mut client = replica.client()?;
    client.expect("CONFIG SET replica-read-only no", OK)?;
    client.expect("SET own write", OK)?;
    client.expect("CONFIG SET replica-read-only yes", OK)?;
    client.expect("CONFIG SET appendonly yes", OK)?;
    await_no_child(&mut client)?;
    write(&primary)?;
    await_same_offset(&[&primary, &replica])?;

    ensure_same_data(&[&primary, &crash(replica)(&launch, &primary)?])?;
    ensure_full_resyncs(&primary, "2")
}

fn a_server_without_replicas_keeps_and_describes_nothing(setup: &Setup) -> Result<()> {
    let server = with_aof(setup).option("appendfsync", "always").start()?;
    server.client()?.expect("SET a 1", OK)?;
    ensure!(!contains(
        &fs::read(last_increment(server.dir())?)?,
        "#BATCH"
    ));

    rewrite(&server)?;
    ensure!(kept_files(server.dir())?.is_empty());
    Ok(())
}

fn redis_resumes_from_disk_and_loads_the_same_folder(setup: &Setup) -> Result<()> {
    let primary = with_aof(setup).start()?;
    write(&primary)?;
    let redis = launch_redis7()?.option("save", "3600 1");
    let replica = start_replica(&redis, &primary)?;
    let port = replica.port();
    replica.client()?.expect("SAVE", OK)?;
    let dir = replica.into_dir();

    for len in 0..120 {
        primary
            .client()?
            .say(&format!("PUBLISH channel x{}", "x".repeat(len)))?;
    }
    write(&primary)?;
    rewrite(&primary)?;
    write(&primary)?;
    let replica = restart(&replica_of(&redis, &primary), dir, port)?;
    ensure_resumed(&primary, &replica, "1")?;

    let port = primary.port();
    let loaded = restart(&redis.option("appendonly", "yes"), stop(primary)?, port)?;
    loaded.client()?.expect("GET count", "$2\r\n30\r\n")
}
