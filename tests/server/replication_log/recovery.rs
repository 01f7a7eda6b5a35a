//! The log recovers by itself from what happens to the broker, and the guide's procedures lose nothing.

use std::io::{self, Write as _};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::deadline::patiently;
use dovetail_tests::durable::start_in_dir;
use dovetail_tests::nats::Cluster;
use dovetail_tests::process::tail;
use dovetail_tests::programs::run;
use dovetail_tests::replicas::{await_same_offset, ensure_same_digests};
use dovetail_tests::setup::installed;
use dovetail_tests::{Launch, Server, dataset, until};

use crate::cdc::{self, code_blocks};
use crate::group::{
    await_log, await_problem, await_state, await_stored, ensure_no_gap, follower, launch,
    start_follower,
};
use crate::journal::{Journal, ensure_complete};
use crate::kafka::Broker;
use crate::log::{Log, Part, copy_of, each_log};

each_log! {
    on_kafka:
        a_planned_promotion_loses_no_confirmed_write,
        a_backup_is_restored_after_the_log_was_deleted;
    on_own_kafka:
        running_servers_replicate_again_after_each_deletion,
        a_log_that_is_restored_from_a_backup_gets_the_missing_changes,
        a_buffer_that_overflows_during_an_outage_leads_to_a_snapshot,
        a_lost_snapshot_is_renewed_without_a_follower;
}

/// The beginnings of the lines with which a primary starts to renew its snapshot.
const RENEWS_IN_TIME: &str = "Writing a new snapshot to the log, before";
pub(crate) const RENEWS_AFTER_LOSS: &str = "The broker has deleted the last snapshot";

/// Makes Kafka apply its retention within a second.
const PROMPT_RETENTION: &str =
    "log.roll.ms=1000\nlog.retention.check.interval.ms=500\nlog.initial.task.delay.ms=0\n";

/// Only the first deletion meets topics whose leader epoch has grown, as after any restart of a broker. A client that
/// has seen that epoch ignores the lower one of a new topic.
fn running_servers_replicate_again_after_each_deletion(mut log: Log) -> Result<()> {
    let primary = launch(&log)?.start()?;
    dataset::fill(&mut primary.client()?)?;
    let copy = start_follower(&log)?;
    log.restart()?;
    primary.client()?.expect("SET after:restart 1", "+OK\r\n")?;
    patiently(|| ensure_same_digests(&[&primary, &copy]))?;

    let deletions: [&[Part]; 4] = [
        &Part::ALL,
        &[Part::Changes],
        &[Part::Snapshots],
        &[Part::Requests],
    ];
    for parts in deletions {
        parts.iter().try_for_each(|part| log.delete(*part))?;
        let deleted_at = Instant::now();
        primary.client()?.say("INCR deletions")?;
        ensure_same_digests(&[&primary, &copy]).with_context(|| format!("{parts:?}"))?;
        writeln!(
            io::stderr(),
            "without {parts:?}: {:?}",
            deleted_at.elapsed()
        )?;

        // The log is whole again, and its primary answers other servers.
        let late = follower(&log)?.start()?;
        ensure_same_digests(&[&primary, &late]).with_context(|| format!("{parts:?}"))?;
        let rival = launch(&log)?.start()?;
        await_problem(&rival, "Another primary writes to this log")?;
    }
    Ok(())
}

fn a_log_that_is_restored_from_a_backup_gets_the_missing_changes(mut log: Log) -> Result<()> {
    let primary = launch(&log)?.start()?;
    await_stored(&primary)?;
    let copy = start_follower(&log)?;
    let backup = log.back_up()?;
    for _ in 0..20 {
        primary.client()?.say("INCR counter")?;
        await_same_offset(&[&primary, &copy])?;
    }

    // The follower is the first to see the old log.
    primary.signal("STOP")?;
    log.restore(&backup)?;
    await_problem(&copy, "No changes from the log: The log ends before")?;
    copy.client()?.expect("GET counter", "$2\r\n20\r\n")?;

    primary.signal("CONT")?;
    primary.client()?.expect("INCR counter", ":21\r\n")?;
    patiently(|| ensure_same_digests(&[&primary, &copy]))
}

fn a_buffer_that_overflows_during_an_outage_leads_to_a_snapshot(mut log: Log) -> Result<()> {
    let small = launch(&log)?.option("repl-backlog-size", "16kb");
    let small = small.option("client-output-buffer-limit", "replica 1mb 0 0");
    let primary = small.start()?;
    await_stored(&primary)?;
    let copy = start_follower(&log)?;

    log.signal("KILL")?;
    let request = format!("APPEND key {}", "x".repeat(100_000));
    let mut client = primary.client()?;
    for _ in 0..200 {
        ensure!(!client.say(&request)?.is_error());
    }

    log.restart()?;
    patiently(|| ensure_same_digests(&[&primary, &copy]))?;
    await_log(&primary, "This server cannot continue the log")
}

/// Waits until the primary has logged `line` so many times.
fn await_renewals(primary: &Server, line: &str, count: usize) -> Result<()> {
    let logged = patiently(|| {
        until(line, || {
            Ok((primary.log().matches(line).count() >= count).then_some(()))
        })
    });
    logged.with_context(|| tail(&primary.log()))
}

/// Kills the primary, and checks that one without any files reads all data from the log.
fn ensure_recovers_from_the_log(launch: &Launch, primary: Server) -> Result<()> {
    let digest = primary.client()?.say("DEBUG DIGEST")?.text();
    await_stored(&primary)?;
    drop(primary);

    let primary = launch.start()?;
    await_state(&primary, "publishing")?;
    ensure!(
        primary.client()?.say("DEBUG DIGEST")?.text() == digest,
        "{}",
        tail(&primary.log())
    );
    Ok(())
}

fn a_lost_snapshot_is_renewed_without_a_follower(log: Log) -> Result<()> {
    let primary = launch(&log)?.start()?;
    dataset::fill(&mut primary.client()?)?;
    await_stored(&primary)?;

    log.delete_first_snapshot()?;
    await_log(&primary, RENEWS_AFTER_LOSS)?;
    until("a new snapshot", || {
        Ok((log.snapshot_bytes()? > 0).then_some(()))
    })?;
    // The announcement follows the upload within a heartbeat.
    let sequence = await_stored(&primary)?;
    until("more heartbeats", || {
        Ok((await_stored(&primary)? > sequence + 4).then_some(()))
    })?;
    ensure_recovers_from_the_log(&launch(&log)?, primary)
}

/// Starts NATS with a stream for the changes that has these `limits`, as fields of JSON.
fn jetstream_with(limits: &str) -> Result<Log> {
    let cluster = Cluster::start(1)?;
    let config = format!(
        r#"{{"name":"dovetail","subjects":["dovetail.changes","dovetail.snapshots"],"discard":"old",{limits}}}"#
    );
    let subject = "$JS.API.STREAM.CREATE.dovetail";
    cluster.client()?.command(subject, &config)?;
    Ok(Log::JetStream(cluster))
}

fn kafka_with(retention: &str) -> Result<Log> {
    let properties = format!("{PROMPT_RETENTION}{retention}");
    Broker::start_with(&[], &properties, &[]).map(Log::Kafka)
}

#[test]
fn a_quiet_log_outlives_its_retention_on_jetstream() -> Result<()> {
    outlive_retention(&jetstream_with(r#""max_age":40000000000"#)?)
}

#[test]
fn a_quiet_log_outlives_its_retention_on_own_kafka() -> Result<()> {
    outlive_retention(&kafka_with("log.retention.ms=40000")?)
}

/// Without heartbeats, the log ends up with nothing but announcements.
fn outlive_retention(log: &Log) -> Result<()> {
    let quiet = launch(log)?.without("repl-ping-replica-period");
    let quiet = quiet.option("repl-ping-replica-period", "3600");
    let primary = quiet.start()?;
    primary.client()?.expect("SET name Ann", "+OK\r\n")?;

    await_renewals(&primary, RENEWS_IN_TIME, 3)?;
    let output = primary.log();
    let has_failed = output.contains(RENEWS_AFTER_LOSS) || output.contains("no new snapshot");
    ensure!(!has_failed, "{output}");
    ensure_recovers_from_the_log(&quiet, primary)
}

#[test]
fn a_snapshot_is_renewed_before_the_size_limit_on_jetstream() -> Result<()> {
    approach_size_limit(&jetstream_with(r#""max_bytes":4000000"#)?)
}

#[test]
fn a_snapshot_is_renewed_before_the_size_limit_on_own_kafka() -> Result<()> {
    approach_size_limit(&kafka_with("log.retention.bytes=4000000")?)
}

fn approach_size_limit(log: &Log) -> Result<()> {
    let primary = launch(log)?.start()?;
    await_stored(&primary)?;
    let request = format!("SET key {}", "x".repeat(2_500_000));
    primary.client()?.expect(&request, "+OK\r\n")?;
    await_log(&primary, RENEWS_IN_TIME)
}

#[test]
fn a_renewal_that_fails_raises_the_alert_on_jetstream() -> Result<()> {
    let cluster = Cluster::start(1)?;
    let primary = launch(&cluster)?.start()?;
    await_stored(&primary)?;

    // The store drops the snapshot that it has, and accepts no other.
    let limit_store = |bytes: i64| {
        let config = format!(
            r#"{{"name":"OBJ_dovetail-snapshots","subjects":["$O.dovetail-snapshots.C.>","$O.dovetail-snapshots.M.>"],
                "discard":"new","allow_rollup_hdrs":true,"allow_direct":true,"max_bytes":{bytes}}}"#
        );
        let subject = "$JS.API.STREAM.UPDATE.OBJ_dovetail-snapshots";
        cluster.client()?.command(subject, &config)
    };
    limit_store(1)?;
    await_problem(&primary, "There is no new snapshot in the log")?;
    await_log(&primary, "Alert (replication-log)")?;

    limit_store(-1)?;
    await_log(&primary, "Over (replication-log)")
}

#[test]
fn a_store_that_cannot_be_created_again_raises_the_alert_on_jetstream() -> Result<()> {
    let cluster = Cluster::start(1)?;
    let primary = launch(&cluster)?.start()?;
    await_stored(&primary)?;

    // Another stream takes the subjects of the store. The primary may be faster, and create the store first.
    let mut nats = cluster.client()?;
    let other = r#"{"name":"other","subjects":["$O.dovetail-snapshots.C.>"]}"#;
    until("a stream in place of the store", || {
        nats.command("$JS.API.STREAM.DELETE.OBJ_dovetail-snapshots", "")?;
        Ok(nats.command("$JS.API.STREAM.CREATE.other", other).ok())
    })?;
    await_problem(&primary, "The snapshot in the log cannot be checked")?;
    await_log(&primary, "Alert (replication-log)")?;

    let mut nats = cluster.client()?;
    nats.command("$JS.API.STREAM.DELETE.other", "")?;
    await_log(&primary, "Over (replication-log)")?;
    await_log(&primary, RENEWS_AFTER_LOSS)
}

fn a_planned_promotion_loses_no_confirmed_write(log: Log) -> Result<()> {
    let former = launch(&log)?.start()?;
    await_stored(&former)?;
    let (new, copy) = (start_follower(&log)?, start_follower(&log)?);

    let blocks = code_blocks("replication-log.md", "sh")?;
    let script = blocks.iter().find(|it| it.contains("REPLICAOF NO ONE"));
    let script = script.context("the guide has no promotion")?;
    let cli = installed()?.join("redis/bin/redis-cli");
    let with_port = |server: &Server| format!("{} -p {}", cli.display(), server.port());
    let script = script
        .replace("redis-cli -p 7001", &with_port(&former))
        .replace("redis-cli -p 7002", &with_port(&new));

    // The clients write until the former primary refuses them.
    let journal = Journal::begin(&former)?;
    run(Command::new("sh").args(["-ec", &script]), b"")?;
    let confirmed = journal.stop_after_crash();

    patiently(|| await_state(&new, "publishing"))?;
    ensure_complete(&new, &confirmed)?;
    patiently(|| ensure_same_digests(&[&new, &copy, &former]))?;
    ensure_no_gap(&copy)
}

fn a_backup_is_restored_after_the_log_was_deleted(log: Log) -> Result<()> {
    let durable = launch(&log)?.option("appendonly", "yes");
    let durable = durable.option("appendfsync", "always");
    let primary = durable.start()?;
    primary.client()?.expect("SET from backup", "+OK\r\n")?;
    let backup = copy_of(primary.dir())?;
    primary.client()?.expect("SET from newer", "+OK\r\n")?;
    await_stored(&primary)?;
    drop(primary);

    Part::ALL.iter().try_for_each(|part| log.delete(*part))?;
    let primary = start_in_dir(&durable, backup)?;
    await_stored(&primary)?;
    let copy = start_follower(&log)?;
    copy.client()?.expect("GET from", "$6\r\nbackup\r\n")
}

#[test]
fn topics_get_three_copies_while_a_broker_is_away_and_survive_a_failure_on_own_kafka() -> Result<()>
{
    let (first, mut others) = Broker::start_three()?;
    let log = Log::Kafka(first);
    others[1].process()?.signal("TERM")?;
    others[1].await_exit()?;

    let primary = launch(&log)?.start()?;
    let capturing = cdc::launch(&log)?.start()?;
    let topics = ["", ".writers", ".changes", ".snapshots", ".requests"];
    let await_copies = |broker: &Broker| {
        let data = broker.process()?.dir().join("data");
        let has_copy = |ending: &&str| data.join(format!("dovetail{ending}-0")).is_dir();
        until("a copy of each topic", || {
            Ok(topics.iter().all(has_copy).then_some(()))
        })
    };
    await_copies(&others[0])?;
    others[1].restart()?;
    await_copies(&others[1])?;

    patiently(|| await_stored(&primary))?;
    let copy = start_follower(&log)?;
    for broker in &mut others {
        let journal = Journal::begin(&primary)?;
        broker.process()?.signal("KILL")?;
        let confirmed = journal.stop()?;
        patiently(|| ensure_same_digests(&[&primary, &copy]))?;
        ensure_complete(&copy, &confirmed)?;

        capturing.client()?.say("INCR failures")?;
        patiently(|| capturing.client()?.await_field("cdc_caught_up", "1"))?;
        broker.restart()?;
    }
    Ok(())
}

#[test]
fn a_broker_that_cannot_run_transactions_is_named_on_own_kafka() -> Result<()> {
    let defaults = "transaction.state.log.replication.factor=3\ntransaction.state.log.min.isr=2";
    let log = Log::Kafka(Broker::start_with(&[], defaults, &[])?);
    for server in [launch(&log)?.start()?, cdc::launch(&log)?.start()?] {
        await_log(&server, "transaction.state.log.replication.factor and")?;
    }
    Ok(())
}

#[test]
fn a_first_start_and_a_killed_broker_are_not_blamed_on_settings_on_own_kafka() -> Result<()> {
    let log = Log::on_own_kafka()?;
    let primary = launch(&log)?.start()?;
    await_stored(&primary)?;
    ensure!(!primary.log().contains("Unknown"), "{}", primary.log());

    log.signal("KILL")?;
    await_problem(&primary, "Changes wait for the log: cannot reach the log")?;
    ensure!(!primary.log().contains("probably"), "{}", primary.log());
    Ok(())
}
