//! Logs with scripts: Redis 6 and older record the script itself instead of its changes.

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::durable::{Findings, Start, contents, ensure_same, start_in_dir, strings};
use dovetail_tests::value::request;
use dovetail_tests::{Setup, one_poller};

use super::{Folder, INCR, LONE, loads, logging, refuses_at};

/// SHA1 of [`INCREASE`].
const INCREASE_SHA: &str = "8cd00688c05c46bde4a2e60658ef20a2e5c0b248";
const INCREASE: &str = "return redis.call('INCRBY', KEYS[1], ARGV[1])";

/// The records of a log; each row has the words of a command.
fn log(rows: &[&[&str]]) -> Vec<u8> {
    rows.iter().flat_map(|words| request(words)).collect()
}

fn scripts_in_a_log_run_while_it_is_loaded(setup: &Setup) -> Result<()> {
    let two_keys = "redis.call('SET', KEYS[1], ARGV[1]) redis.call('SET', KEYS[2], ARGV[2])";
    let bytes = log(&[
        &["SELECT", "0"],
        &["EVAL", two_keys, "2", "a", "b", "1", "2"],
        &["SCRIPT", "LOAD", INCREASE],
        &["EVALSHA", INCREASE_SHA, "1", "a", "10"],
        &["MULTI"],
        &["EVALSHA", INCREASE_SHA, "1", "a", "100"],
        &["EVAL", INCREASE, "1", "b", "5"],
        &["EXEC"],
        // It had changed something when it failed, so it is in the log.
        &["EVAL", "redis.call('SET', 'c', '3') error('late')", "0"],
        // The database that a script selects is only its own.
        &[
            "EVAL",
            "redis.call('SELECT', 5) redis.call('SET', 'd', '4')",
            "0",
        ],
        &["SET", "e", "5"],
    ]);
    let dir = Folder::new(LONE).file(INCR, bytes).make()?;
    let server = start_in_dir(&logging(setup), dir)?;
    let mut client = server.client()?;
    let mut expected = strings(&[("a", "111"), ("b", "7"), ("c", "3"), ("e", "5")]);
    let other = strings(&[("d", "4")]);
    expected.extend(other.into_iter().map(|((_, key), value)| ((5, key), value)));
    ensure_same(&expected, &contents(&mut client)?)?;
    let told = server.log();
    let is_told = told
        .lines()
        .any(|line| line.contains(INCR) && line.contains("late"));
    ensure!(is_told, "the failed script is not in the log:\n{told}");
    // A rewrite must not lose what the scripts have made.
    client.call(&["BGREWRITEAOF"])?;
    dovetail_tests::durable::await_no_child(&mut client)?;
    let server = start_in_dir(&logging(setup), dovetail_tests::durable::stop(server)?)?;
    ensure_same(&expected, &contents(&mut server.client()?)?)
}

/// Redis 4 to 6 store the scripts that they know in the snapshot at the beginning of a log.
fn scripts_in_a_snapshot_can_be_called_by_the_log_behind_it(setup: &Setup) -> Result<()> {
    let text = |text: &str| [&[u8::try_from(text.len()).unwrap_or(0)], text.as_bytes()].concat();
    let snapshot = [
        &b"REDIS0009\xfa"[..],
        &text("lua"),
        &text(INCREASE),
        b"\xff",
        &[0; 8],
    ]
    .concat();
    let calls = log(&[&["EVALSHA", INCREASE_SHA, "1", "a", "1"]]);
    let dir = dovetail_tests::process::TempDir::new()?;
    std::fs::write(
        dir.path().join("appendonly.aof"),
        [snapshot, calls].concat(),
    )?;
    loads(&logging(setup), dir, &[("a", "1")]).map(drop)
}

/// A script that is recorded itself relies on sorted sets of replies, and on the same random numbers each time.
fn scripts_in_a_log_make_the_same_choices_as_when_they_were_recorded(setup: &Setup) -> Result<()> {
    let first = "redis.call('SET', KEYS[2], redis.call('SMEMBERS', KEYS[1])[1])";
    let draw = "redis.call('SET', KEYS[1], math.random(1000000))";
    let bytes = log(&[
        &["SADD", "colours", "red", "blue", "ochre", "tan"],
        &["EVAL", first, "2", "colours", "first"],
        &["DEL", "colours"],
        &["EVAL", draw, "1", "a"],
        &["EVAL", draw, "1", "b"],
    ]);
    let dir = Folder::new(LONE).file(INCR, bytes).make()?;
    let drawn = ("170829", "170829");
    let expected = [("first", "blue"), ("a", drawn.0), ("b", drawn.1)];
    loads(&logging(setup), dir, &expected).map(drop)
}

/// Scripts run to their end, and whatever the state of the server is.
fn scripts_in_a_log_run_whatever_the_configuration_says(setup: &Setup) -> Result<()> {
    let slow = "for i = 1, 2000000 do local x = i * i end redis.call('SET', 'slow', '1')";
    let bytes = log(&[
        &["EVAL", slow, "0"],
        &["EVAL", "redis.call('SET', 'a', '1')", "0"],
    ]);
    let dir = Folder::new(LONE).file(INCR, bytes).make()?;
    let launch = logging(setup)
        .option("busy-reply-threshold", "1")
        .option("maxmemory", "1")
        .option("maxmemory-policy", "noeviction")
        .option("min-replicas-to-write", "1");
    let server = start_in_dir(&launch, dir)?;
    let expected = strings(&[("slow", "1"), ("a", "1")]);
    let mut client = server.client()?;
    ensure_same(&expected, &contents(&mut client)?)?;
    // The same on a replica, which accepts no writes of clients.
    client.call(&["CONFIG", "SET", "maxmemory", "0"])?;
    client.expect("REPLICAOF 127.0.0.1 1", "+OK\r\n")?;
    client.expect("DEBUG LOADAOF", "+OK\r\n")?;
    ensure_same(&expected, &contents(&mut client)?).context("after DEBUG LOADAOF on a replica")
}

/// Never a part of the data without a word.
fn commands_in_a_log_that_cannot_have_their_effect_stop_the_start(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    let before = log(&[&["SET", "a", "1"]]);
    let after = log(&[&["SET", "b", "2"]]);
    let unknown = "redis.pcall('NOSUCH', 'x')";
    let rows: &[(&str, &[&str], &str)] = &[
        (
            "a missing script",
            &["EVALSHA", INCREASE_SHA, "1", "a", "1"],
            "'EVALSHA'",
        ),
        (
            "a script that is no Lua",
            &["EVAL", "return (", "0"],
            "'EVAL'",
        ),
        (
            "an unknown command in a script",
            &["EVAL", unknown, "0"],
            "'NOSUCH'",
        ),
        ("an unknown option", &["SET", "a", "1", "NOSUCH"], "'SET'"),
        ("no such database", &["SELECT", "99"], "'SELECT'"),
    ];
    for (name, words, told) in rows {
        let record = log(&[words]);
        let at = before.len()..before.len() + 1;
        for (place, bytes) in [
            ("alone", [&before[..], &record, &after].concat()),
            (
                "in a transaction",
                [
                    &before[..],
                    &log(&[&["MULTI"]]),
                    &record,
                    &log(&[&["EXEC"]]),
                    &after,
                ]
                .concat(),
            ),
        ] {
            let at = match place {
                "alone" => at.clone(),
                _ => {
                    let start = before.len() + log(&[&["MULTI"]]).len();
                    start..start + 1
                }
            };
            let dir = Folder::new(LONE).file(INCR, bytes).make()?;
            let verdict = refuses_at(&logging(setup), dir, &[told], INCR, at);
            findings.row(&format!("{name}, {place}"), verdict);
        }
    }
    findings.verdict()
}

/// A script may keep a change out of the log on which a later command builds.
fn commands_that_build_on_an_unlogged_change_do_not_stop_the_start(setup: &Setup) -> Result<()> {
    let dir = dovetail_tests::process::TempDir::new()?;
    let server = start_in_dir(&logging(setup), dir)?;
    let mut client = server.client()?;
    let hidden = "redis.set_repl(redis.REPL_REPLICA) redis.call('RPUSH', 'l', 'x') redis.call('SET', 'a', 'x')";
    for words in [
        &["SET", "a", "1"][..],
        &["EVAL", hidden, "0"],
        &["LSET", "l", "0", "y"],
        &["MULTI"],
        &["SET", "b", "2"],
        &["LSET", "l", "0", "z"],
        &["SET", "c", "3"],
        &["EXEC"],
    ] {
        let reply = client.call(words)?;
        ensure!(!reply.is_error(), "{words:?}: {reply}");
    }
    let dir = dovetail_tests::durable::stop(server)?;
    let server = start_in_dir(&logging(setup), dir)?;
    let expected = strings(&[("a", "1"), ("b", "2"), ("c", "3")]);
    ensure_same(&expected, &contents(&mut server.client()?)?)?;
    let told = server.log();
    for part in ["'LSET' at byte ", "no such key", "2 of "] {
        ensure!(told.contains(part), "{part} is not in the log:\n{told}");
    }
    // An operator may prefer not to start.
    let dir = dovetail_tests::durable::stop(server)?;
    let strict = logging(setup).option("propagation-error-behavior", "panic");
    match dovetail_tests::durable::start_in(&strict, dir)? {
        Start::Up(_) => bail!("the server has started"),
        Start::Refused(refusal) => {
            refusal.ensure_clean_exit()?;
            ensure!(refusal.log.contains("'LSET'"), "{}", refusal.log);
            Ok(())
        }
    }
}

/// The limit for clients may have been higher when the log was written.
fn a_log_may_have_longer_strings_than_clients_may_make(setup: &Setup) -> Result<()> {
    let long = "x".repeat(1 << 20);
    let bytes = log(&[
        &["SET", "a", &long],
        &["APPEND", "a", "yy"],
        &["SETRANGE", "b", "2000000", "z"],
        &["SETRANGE", "a", "1100000", "z"],
    ]);
    let dir = Folder::new(LONE).file(INCR, bytes).make()?;
    let launch = logging(setup).option("proto-max-bulk-len", "1mb");
    let server = start_in_dir(&launch, dir)?;
    let mut client = server.client()?;
    client.expect("STRLEN a", ":1100001\r\n")?;
    client.expect("STRLEN b", ":2000001\r\n")?;
    // A length that no memory can hold ends the start, not the process.
    let damaged = log(&[&["SETRANGE", "b", "4611686018427387904", "z"]]);
    let dir = Folder::new(LONE).file(INCR, damaged).make()?;
    refuses_at(&launch, dir, &["'SETRANGE'"], INCR, 0..1)
}

one_poller!(
    commands_that_build_on_an_unlogged_change_do_not_stop_the_start,
    a_log_may_have_longer_strings_than_clients_may_make,
    scripts_in_a_log_run_while_it_is_loaded,
    scripts_in_a_snapshot_can_be_called_by_the_log_behind_it,
    scripts_in_a_log_make_the_same_choices_as_when_they_were_recorded,
    scripts_in_a_log_run_whatever_the_configuration_says,
    commands_in_a_log_that_cannot_have_their_effect_stop_the_start,
);
