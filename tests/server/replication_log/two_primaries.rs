//! Two primaries that use the same log.

use std::fs;

use anyhow::{Result, ensure};
use dovetail_tests::deadline::patiently;
use dovetail_tests::process::TempDir;
use dovetail_tests::replicas::{await_same_offset, ensure_same_digests};
use dovetail_tests::{Launch, Server, until};

use crate::group::{await_problem, await_state, await_stored, follower, launch, restart};
use crate::log::{Log, Part, each_log};

each_log! {
    on_kafka:
        the_second_primary_is_refused_until_an_operator_chooses_its_data,
        a_refused_primary_leaves_a_deleted_log_to_the_other,
        a_primary_that_comes_back_without_data_reads_the_log_first,
        a_primary_that_comes_back_with_old_data_reads_the_log_first,
        a_primary_that_restarts_twice_after_losing_its_aof_reads_the_log_first,
        a_primary_that_was_replaced_during_a_pause_is_fenced,
        a_replaced_primary_that_restarts_does_not_take_the_log_away,
        a_replaced_primary_that_restarts_after_its_successor_has_ended_is_refused,
        a_primary_with_an_old_aof_reads_the_log_first,
        a_primary_whose_aof_ends_in_a_torn_write_reads_the_log_first,
        a_primary_whose_aof_ends_at_an_unknown_position_waits_for_an_operator,
        a_primary_with_an_aof_goes_on_after_a_crash;
}

fn ensure_serves_no_data(server: &Server) -> Result<()> {
    for request in ["GET from", "SET from stale"] {
        let reply = server.client()?.say(request)?.text();
        ensure!(reply.starts_with("LOADING "), "{request}: {reply}");
    }
    Ok(())
}

/// Repeats a request from the first moment on, as a busy application does. Returns the first reply that is no error.
fn insist(server: &Server, request: &str) -> Result<String> {
    let mut client = server.client()?;
    patiently(|| {
        until(request, || {
            let reply = client.say(request)?.text();
            let is_refused = reply.starts_with("LOADING ") || reply.starts_with("NOREPLICAS ");
            Ok((!is_refused).then_some(reply))
        })
    })
}

fn the_second_primary_is_refused_until_an_operator_chooses_its_data(log: Log) -> Result<()> {
    let first = launch(&log)?.start()?;
    first.client()?.expect("SET from first", "+OK\r\n")?;
    let copy = follower(&log)?.start()?;
    await_same_offset(&[&first, &copy])?;
    let alone = launch(&log)?.without("replication-log").start()?;
    alone.client()?.expect("SET from second", "+OK\r\n")?;
    alone.client()?.expect("SAVE", "+OK\r\n")?;
    let second = restart(&launch(&log)?, alone)?;
    await_state(&second, "refused")?;
    ensure_serves_no_data(&second)?;
    let problem = second
        .client()?
        .info()?
        .text("replication_log_problem")?
        .to_owned();
    ensure!(
        problem.starts_with("Another primary writes to this log"),
        "{problem}"
    );
    ensure!(second.log().contains(&problem), "{}", second.log());
    first.client()?.expect("SET more 1", "+OK\r\n")?;
    ensure_same_digests(&[&first, &copy])?;
    drop(first);
    // The log and its follower still have the data of the first one.
    await_problem(&second, "The log has")?;
    copy.client()?.expect("GET more", "$1\r\n1\r\n")?;
    ensure_serves_no_data(&second)?;
    second.client()?.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    second.client()?.expect("GET from", "$6\r\nsecond\r\n")?;
    ensure_same_digests(&[&second, &copy])
}

fn a_refused_primary_leaves_a_deleted_log_to_the_other(log: Log) -> Result<()> {
    let first = launch(&log)?.start()?;
    first.client()?.expect("SET from first", "+OK\r\n")?;
    await_stored(&first)?;
    let second = launch(&log)?.start()?;
    await_problem(&second, "Another primary writes to this log")?;

    // The second one finds the log empty before the first one can.
    first.signal("STOP")?;
    Part::ALL.iter().try_for_each(|part| log.delete(*part))?;
    patiently(|| await_problem(&second, "Another primary has written to this log"))?;
    first.signal("CONT")?;

    let copy = follower(&log)?.start()?;
    patiently(|| ensure_same_digests(&[&first, &copy]))?;
    await_problem(&second, "Another primary writes to this log")
}

fn a_primary_that_comes_back_without_data_reads_the_log_first(log: Log) -> Result<()> {
    come_back(&log, false)
}

fn a_primary_that_comes_back_with_old_data_reads_the_log_first(log: Log) -> Result<()> {
    come_back(&log, true)
}

fn come_back(log: &Log, has_snapshot: bool) -> Result<()> {
    let primary = launch(log)?.option("save", "").start()?;
    let copy = follower(log)?.start()?;
    await_same_offset(&[&primary, &copy])?;
    let mut client = primary.client()?;
    client.expect("SET before 1", "+OK\r\n")?;
    if has_snapshot {
        client.expect("SAVE", "+OK\r\n")?;
    }
    for number in 0..10 {
        client.expect(&format!("SET acknowledged:{number} 1"), "+OK\r\n")?;
    }
    await_same_offset(&[&primary, &copy])?;
    let primary = restart(&launch(log)?, primary)?;
    let mut writer = primary.client()?;
    writer.send(&["SET", "before", "2"])?;
    ensure!(insist(&primary, "GET acknowledged:9")? == "1");

    patiently(|| await_state(&primary, "publishing"))?;
    for server in [&primary, &copy] {
        server.client()?.expect("DBSIZE", ":11\r\n")?;
    }
    primary.client()?.expect("SET after 1", "+OK\r\n")?;
    ensure_same_digests(&[&primary, &copy])
}

fn a_primary_that_restarts_twice_after_losing_its_aof_reads_the_log_first(log: Log) -> Result<()> {
    let with_aof = launch(&log)?.option("appendonly", "yes");
    let primary = with_aof.start()?;
    ensure!(insist(&primary, "SET before one")? == "OK");
    await_stored(&primary)?;
    let port = primary.port();
    drop(primary);

    // This process creates a new AOF, and never reaches the log.
    let mut blank = with_aof
        .clone()
        .without("replication-log")
        .spawn_in(TempDir::new()?, port)?;
    blank.wait_ready()?;
    let primary = restart(&with_aof, blank)?;

    ensure!(insist(&primary, "SET early 1")? == "OK");
    primary.client()?.expect("GET before", "$3\r\none\r\n")?;
    patiently(|| await_state(&primary, "publishing"))
}

/// Stops a primary with an AOF by `signal`, and promotes a follower. Returns the former primary, the new one, and
/// another follower.
fn replace_primary(log: &Log, signal: &str) -> Result<[Server; 3]> {
    let former = launch(log)?.option("appendonly", "yes").start()?;
    replace(former, log, signal)
}

/// Like [`replace_primary`], for a primary that is running already.
fn replace(former: Server, log: &Log, signal: &str) -> Result<[Server; 3]> {
    let (new, copy) = (follower(log)?.start()?, follower(log)?.start()?);
    former.client()?.expect("SET from former", "+OK\r\n")?;
    await_same_offset(&[&former, &new, &copy])?;
    former.signal(signal)?;
    copy.client()?.expect("GET from", "$6\r\nformer\r\n")?;
    new.client()?.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    patiently(|| await_state(&new, "publishing"))?;
    new.client()?.expect("SET from new", "+OK\r\n")?;
    await_same_offset(&[&new, &copy])?;
    Ok([former, new, copy])
}

/// Checks that the former primary cannot write to the log, not even after the new one has ended.
fn ensure_stays_out([former, new, copy]: [Server; 3]) -> Result<()> {
    await_problem(&former, "Another primary writes to this log")?;
    new.client()?.expect("SET more 1", "+OK\r\n")?;
    ensure_same_digests(&[&new, &copy])?;
    ensure!(
        !new.log().contains("Changes wait"),
        "the new primary was disturbed:\n{}",
        new.log()
    );
    drop(new);
    await_problem(&former, "Another primary has written changes")?;
    copy.client()?.expect("GET from", "$3\r\nnew\r\n")?;
    former
        .client()?
        .expect("REPLICAOF replication-log 0", "+OK\r\n")?;
    ensure_same_digests(&[&copy, &former])
}

fn a_primary_that_was_replaced_during_a_pause_is_fenced(log: Log) -> Result<()> {
    let servers = replace_primary(&log, "STOP")?;
    servers[0].signal("CONT")?;
    servers[0].client()?.expect("SET from stale", "+OK\r\n")?;
    ensure_stays_out(servers)
}

/// The value takes many messages, so one of them expects the sequence at which the successor's messages end.
#[test]
fn jetstream_takes_no_part_of_a_long_change_from_a_replaced_primary() -> Result<()> {
    let log = Log::on_jetstream()?;
    // A refused heartbeat would stop the former primary before it gets the value.
    let quiet = launch(&log)?.option("repl-ping-replica-period", "1000");
    let [former, new, copy] = replace(quiet.start()?, &log, "STOP")?;

    former.signal("CONT")?;
    let request = format!("SET from {}", "x".repeat(4 << 20));
    former.client()?.expect(&request, "+OK\r\n")?;
    ensure_stays_out([former, new, copy])
}

fn a_replaced_primary_that_restarts_does_not_take_the_log_away(log: Log) -> Result<()> {
    let [former, new, copy] = replace_primary(&log, "KILL")?;
    let former = restart(&launch(&log)?.option("appendonly", "yes"), former)?;
    ensure_serves_no_data(&former)?;
    ensure_stays_out([former, new, copy])
}

fn a_replaced_primary_that_restarts_after_its_successor_has_ended_is_refused(
    log: Log,
) -> Result<()> {
    let [former, new, copy] = replace_primary(&log, "KILL")?;
    drop(new);
    let former = restart(&launch(&log)?.option("appendonly", "yes"), former)?;
    await_problem(&former, "Another primary has written changes")?;
    ensure_serves_no_data(&former)?;
    copy.client()?.expect("GET from", "$3\r\nnew\r\n")
}

/// Restarts a primary with an AOF that is cut off after the text `last`, and then has `appended`. Also returns a follower.
fn restart_with_old_aof(log: &Log, last: &str, appended: &str) -> Result<[Server; 2]> {
    let durable = durable(log)?;
    let (primary, copy) = (durable.start()?, follower(log)?.start()?);
    await_same_offset(&[&primary, &copy])?;
    let mut client = primary.client()?;
    client.expect("SET from backup", "+OK\r\n")?;
    client.expect("SET from newer", "+OK\r\n")?;
    await_same_offset(&[&primary, &copy])?;

    let port = primary.port();
    let dir = primary.into_dir();
    for file in fs::read_dir(dir.path().join("appendonlydir"))? {
        let path = file?.path();
        if let Ok(text) = fs::read_to_string(&path)
            && let Some((before, _)) = text.split_once(last)
        {
            fs::write(path, format!("{before}{last}{appended}"))?;
        }
    }

    let mut primary = durable.spawn_in(dir, port)?;
    primary.wait_ready()?;
    Ok([primary, copy])
}

fn durable(log: &Log) -> Result<Launch> {
    let launch = launch(log)?.option("appendonly", "yes");
    Ok(launch
        .option("appendfsync", "always")
        .option("aof-checksum", "no"))
}

fn a_primary_with_an_old_aof_reads_the_log_first(log: Log) -> Result<()> {
    ensure_reads_the_log_first(&log, "backup\r\n")
}

fn a_primary_whose_aof_ends_in_a_torn_write_reads_the_log_first(log: Log) -> Result<()> {
    ensure_reads_the_log_first(&log, "from\r\n$5\r\nnew")
}

fn ensure_reads_the_log_first(log: &Log, last: &str) -> Result<()> {
    let [primary, copy] = restart_with_old_aof(log, last, "")?;
    ensure!(insist(&primary, "SET early 1")? == "OK");
    primary.client()?.expect("GET from", "$5\r\nnewer\r\n")?;
    patiently(|| await_state(&primary, "publishing"))?;
    ensure_same_digests(&[&primary, &copy])?;

    // The AOF is current again.
    let primary = restart(&durable(log)?, primary)?;
    primary.client()?.expect("GET from", "$5\r\nnewer\r\n")?;
    patiently(|| await_state(&primary, "publishing"))
}

fn a_primary_whose_aof_ends_at_an_unknown_position_waits_for_an_operator(log: Log) -> Result<()> {
    // Another program has appended a command.
    let [primary, copy] =
        restart_with_old_aof(&log, "backup\r\n", "*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n")?;
    await_problem(&primary, "The log has changes that the AOF")?;
    ensure_serves_no_data(&primary)?;
    copy.client()?.expect("GET from", "$5\r\nnewer\r\n")?;

    let mut client = primary.client()?;
    client.expect("REPLICAOF replication-log 0", "+OK\r\n")?;
    ensure_same_digests(&[&copy, &primary])?;
    client.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    ensure!(insist(&primary, "SET from promoted")? == "OK");
    ensure_same_digests(&[&primary, &copy])
}

fn a_primary_with_an_aof_goes_on_after_a_crash(log: Log) -> Result<()> {
    let with_aof = launch(&log)?.option("appendonly", "yes");
    let (mut primary, copy) = (with_aof.start()?, follower(&log)?.start()?);
    primary.client()?.expect("SET before 1", "+OK\r\n")?;

    for last_request in ["INCR counter", "BGREWRITEAOF", "PING"] {
        let mut client = primary.client()?;
        ensure!(!client.say(last_request)?.is_error(), "{last_request}");
        for name in ["aof_rewrite_scheduled", "aof_rewrite_in_progress"] {
            client.await_field(name, "0")?;
        }

        // The log ends with a heartbeat, which is no record of the AOF.
        let sequence = await_stored(&primary)?;
        until("a heartbeat", || {
            Ok((await_stored(&primary)? > sequence).then_some(()))
        })?;

        primary = restart(&with_aof, primary)?;
        primary.client()?.expect("GET before", "$1\r\n1\r\n")?;
        patiently(|| await_state(&primary, "publishing"))?;
        ensure!(!primary.log().contains("have a gap"), "{}", primary.log());
    }

    primary.client()?.expect("SET after 1", "+OK\r\n")?;
    ensure_same_digests(&[&primary, &copy])
}
