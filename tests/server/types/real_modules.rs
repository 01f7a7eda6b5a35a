//! Compares Dovetail with the modules and the arrays of Redis, and passes data between the two in both directions.
//!
//! `dovetail_tests::module_differences` lists the replies that differ on purpose.

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{Findings, await_no_child, copy_with, seed, start_in_dir};
use dovetail_tests::generate::{Command, Family, Plan, words};
use dovetail_tests::oracle::NewerServer::{self, Redis88, RedisStack, RedisWithModules};
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from,
};
use dovetail_tests::server_pair::{ClientPair, ServerPair};
use dovetail_tests::setup::{self, ShortError};
use dovetail_tests::{Launch, Server, Setup};

use crate::workload::{is_one_of, plan, rounds, run};

/// Declares tests that need Redis with its modules.
macro_rules! with_real_modules {
    ($($name:ident: $case:expr;)*) => { $(
        #[test]
        #[ignore = "needs the servers of `cargo x peers`"]
        fn $name() -> Result<(), ShortError> {
            $case
        }
    )* };
}

with_real_modules! {
    with_peers_documents_answer_as_in_redis: compare(RedisWithModules, &[Family::Json], 0);
    with_peers_filters_answer_as_in_redis: compare(RedisWithModules, &[Family::Filters], 0);
    with_peers_counters_answer_as_in_redis: compare(RedisWithModules, &[Family::Counters], 0);
    with_peers_series_answer_as_in_redis: compare(RedisWithModules, &[Family::Series], 0);
    with_peers_vector_sets_answer_as_in_redis: compare(RedisWithModules, &[Family::Vectors], 0);
    with_peers_suggestions_answer_as_in_redis: compare(RedisWithModules, &[Family::Suggestions], 0);
    with_peers_all_types_answer_as_in_redis_stack: compare(RedisStack, &families_of(RedisStack), 0);
    with_peers_arrays_and_their_events_are_as_in_redis: compare(Redis88, &[Family::Arrays], 2);
    with_peers_redis_loads_arrays_that_were_rewritten_as_commands: setup::run("epoll", |setup| load_commands(setup, Redis88));
    with_peers_events_of_documents_and_series_equal_those_of_redis: compare(RedisWithModules, &[Family::Json, Family::Series], 2);
    with_peers_payloads_cross_in_both_directions: cross(by_payloads);
    with_peers_snapshots_cross_in_both_directions: cross(by_snapshot);
    with_peers_logs_cross_in_both_directions_after_a_kill: cross(by_log);
    with_peers_redis_searches_a_large_set_of_dovetail_and_the_other_way: setup::run("epoll", crate::vectors::cross_large_sets);
    with_peers_redis_loads_a_log_that_was_rewritten_as_commands: setup::run("epoll", |setup| load_commands(setup, RedisWithModules));
    with_peers_replicas_follow_in_both_directions: cross(by_replication);
}

/// The families that are compared with `real`.
fn families_of(real: NewerServer) -> Vec<Family> {
    if real == Redis88 {
        return vec![Family::Arrays];
    }
    let is_known = |family: &Family| real != RedisStack || *family != Family::Vectors;
    Family::MODULES.into_iter().filter(is_known).collect()
}

/// A plan with this number, and with the commands that `real` knows.
fn plan_for(real: NewerServer, number: u64, commands: usize) -> Result<Plan> {
    Ok(Plan {
        families: families_of(real),
        ..plan(seed()? + number, commands, &[])
    })
}

/// Compares the replies to generated commands in both protocols, and the events if there are `listeners`.
fn compare(oracle: NewerServer, families: &[Family], listeners: usize) -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        let options = [("notify-keyspace-events", "KEA")];
        let mut servers = ServerPair::start_with(setup, oracle.launch()?, &options)?;
        for round in 0..rounds() {
            servers.run_plan(&Plan {
                families: families.to_vec(),
                listeners,
                ..plan(seed()? + round, 6_000, &[])
            })?;
        }
        Ok(())
    })
}

/// Starts a writer with generated data, and a reader that gets these data from it. Returns both, in this order.
/// One of them is the server `real`.
type Transfer = fn(real: NewerServer, writer: &Launch, reader: &Launch) -> Result<[Server; 2]>;

/// Passes data from Dovetail to each real server, and the other way.
fn cross(transfer: Transfer) -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        let mut findings = Findings::default();
        for real in [RedisWithModules, RedisStack, Redis88] {
            let ours = quick_replication(setup.launch());
            let theirs = quick_replication(real.launch()?);
            let to = transfer(real, &ours, &theirs)
                .and_then(|[ours, theirs]| ensure_alike(real, &ours, &theirs));
            findings.row(&format!("to {real:?}"), to);
            let from = transfer(real, &theirs, &ours)
                .and_then(|[theirs, ours]| ensure_alike(real, &ours, &theirs));
            findings.row(&format!("from {real:?}"), from);
        }
        findings.verdict()
    })
}

/// Both servers have the same keys, and answer further commands alike.
fn ensure_alike(real: NewerServer, ours: &Server, theirs: &Server) -> Result<()> {
    let mut pair = ClientPair::connect(ours, theirs)?;
    ensure!(
        pair.expect_same(&words("DBSIZE"))?.integer() > Some(10),
        "there are too few keys"
    );
    pair.ensure_same_keys()
        .with_context(|| format!("seed {:?}", seed()))?;
    for command in later_commands(real, 9)? {
        pair.expect_same(&command).context("a later command")?;
    }
    pair.ensure_same_keys().context("after more commands")
}

/// Sends the generated commands with this number.
fn work(real: NewerServer, server: &Server, number: u64) -> Result<()> {
    run(server, &plan_for(real, number, 2_000)?)
}

/// Generated commands for data that were loaded. They add nothing to top-k sketches: after Redis has loaded one, its
/// counts differ from those of the original, even with the decay 1.
fn later_commands(real: NewerServer, number: u64) -> Result<Vec<Command>> {
    let mut commands = plan_for(real, number, 1_500)?.commands();
    commands.retain(|command| !is_one_of(command, &["TOPK.ADD", "TOPK.INCRBY"]));
    Ok(commands)
}

fn work_later(real: NewerServer, server: &Server, number: u64) -> Result<()> {
    let mut client = server.client()?;
    let commands = later_commands(real, number)?.into_iter();
    let commands = commands.flat_map(|it| [removal_before(&it), Some(it)]);
    (commands.flatten().collect::<Vec<_>>())
        .chunks(20)
        .try_for_each(|batch| client.pipeline(batch).map(drop))
}

/// Removes the element that `command` may add to a vector set: Redis does not propagate a VADD that replaces a vector.
fn removal_before(command: &Command) -> Option<Command> {
    let is_vadd = |word: &&Vec<u8>| word.eq_ignore_ascii_case(b"VADD");
    let mut rest = command.iter().skip_while(|it| !is_vadd(it));
    let key = rest.nth(1)?;
    let element = rest.find(|it| matches!(it[..], [b'e', b'0'..=b'9']))?;
    Some(vec![b"VREM".to_vec(), key.clone(), element.clone()])
}

fn by_payloads(real: NewerServer, writer: &Launch, reader: &Launch) -> Result<[Server; 2]> {
    let servers = [writer.start()?, reader.start()?];
    work(real, &servers[0], 0)?;
    let mut from = servers[0].client()?;
    let mut to = servers[1].client()?;
    // A payload has no rules of time series.
    from.say("TS.DELETERULE {a}source {a}rollup")?;
    for key in from.say("KEYS *")?.items().context("keys")? {
        let key = key.bytes().context("a key")?;
        let payload = from.call(&[b"DUMP", key])?;
        let deadline = from
            .call(&[b"PEXPIRETIME", key])?
            .integer()
            .context("a time")?
            .max(0)
            .to_string();
        let payload = payload.bytes().context("a payload")?;
        let reply = to.call(&[b"RESTORE", key, deadline.as_bytes(), payload, b"ABSTTL"])?;
        ensure!(!reply.is_error(), "{}: {reply}", key.escape_ascii());
    }
    Ok(servers)
}

fn by_snapshot(real: NewerServer, writer: &Launch, reader: &Launch) -> Result<[Server; 2]> {
    let writer = writer.start()?;
    work(real, &writer, 1)?;
    writer.client()?.expect("SAVE", "+OK\r\n")?;
    let reader = start_in_dir(reader, copy_with(writer.dir(), "stdout.log", b"")?)?;
    Ok([writer, reader])
}

/// The log has a rewritten base and later commands. Its writer is killed, and both servers then start from it.
fn by_log(real: NewerServer, writer: &Launch, reader: &Launch) -> Result<[Server; 2]> {
    let logging = |launch: &Launch| {
        launch
            .clone()
            .option("appendonly", "yes")
            .option("appendfsync", "always")
    };
    let killed = logging(writer).start()?;
    work(real, &killed, 2)?;
    let mut client = killed.client()?;
    ensure!(!client.say("BGREWRITEAOF")?.is_error());
    await_no_child(&mut client)?;
    work_later(real, &killed, 3)?;
    let files = killed.into_dir();
    let copy = copy_with(files.path(), "stdout.log", b"")?;
    Ok([
        start_in_dir(&logging(writer), files)?,
        start_in_dir(&logging(reader), copy)?,
    ])
}

/// There is no other direction: Redis with these modules refuses to start unless its log has a preamble.
fn load_commands(setup: &Setup, real: NewerServer) -> Result<()> {
    let ours = setup.launch().option("aof-use-rdb-preamble", "no");
    let [ours, theirs] = by_log(real, &ours, &real.launch()?)?;
    ensure_alike(real, &ours, &theirs)
}

/// The replica gets a snapshot and later commands, and then becomes a primary.
fn by_replication(real: NewerServer, writer: &Launch, reader: &Launch) -> Result<[Server; 2]> {
    let primary = writer.start()?;
    let replica = reader.start()?;
    work(real, &primary, 4)?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    work_later(real, &primary, 5)?;
    await_same_offset(&[&primary, &replica])?;
    primary.client()?.info()?.expect("sync_full", "1")?;
    replica.client()?.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    Ok([primary, replica])
}
