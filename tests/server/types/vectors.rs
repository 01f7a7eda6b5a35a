//! Vector sets: payloads of Redis, random elements, and large sets that cross between the two servers.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{last_increment, records};
use dovetail_tests::generate::{Command, words};
use dovetail_tests::oracle::NewerServer;
use dovetail_tests::{Client, Setup, Value, one_poller};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

one_poller! {
    payloads_of_redis_hold_what_the_same_commands_build,
    random_elements_are_distinct_and_any_can_come_first,
    a_filter_that_needs_too_much_work_is_refused,
    the_log_gets_no_option_that_is_about_threads,
}

/// The commands after which Redis has written the payloads below.
const COMMANDS: [&str; 5] = [
    "VADD built REDUCE 2 VALUES 3 1 2 -1 a SETATTR {\"year\":1950}",
    "VADD built REDUCE 2 VALUES 3 2 2 -4 b",
    "VADD built REDUCE 2 VALUES 3 3 2 -9 c SETATTR x",
    "VADD built REDUCE 2 VALUES 3 4 2 -16 d",
    "VREM built c",
];
/// The reply of Redis 8.2.3 to DUMP.
const OF_REDIS_8_2: &[u8] = b"\
    \x07\x81\xbd\xe7\x2d\xa2\xbb\x1e\xb4\x00\x02\x02\x02\x03\x02\x50\x01\x02\x03\x02\x03\x05\xc3\x0f\x18\x04\x3a\xcd\
    \x13\x3f\x3a\xe0\x05\x03\x00\xbf\x20\x0f\x00\x3f\x05\x01\x64\x05\x00\x05\x02\xa5\x81\x02\x08\x02\x04\x02\x80\x01\
    \x00\x00\x00\x02\x02\x02\x20\x02\x02\x02\x01\x02\x81\x3f\x56\x3e\xc8\x00\x00\x00\x01\x02\x81\x3f\x50\x50\xd7\x41\
    \x1e\xee\x04\x05\x01\x62\x05\x00\x05\x02\x00\x81\x02\x0b\x02\x02\x02\x80\x01\x00\x00\x01\x02\x02\x02\x20\x02\x01\
    \x02\x04\x02\x81\x3e\x95\xf6\x1a\x00\x00\x00\x00\x02\x00\x02\x10\x02\x00\x02\x81\x3f\x80\x00\x00\x40\x13\xcd\x3a\
    \x05\x01\x61\x05\x0d\x7b\x22\x79\x65\x61\x72\x22\x3a\x31\x39\x35\x30\x7d\x05\x02\x7f\x81\x02\x08\x02\x01\x02\x80\
    \x01\x00\x00\x00\x02\x02\x02\x20\x02\x02\x02\x04\x02\x81\x3f\x56\x3e\xc8\x00\x00\x00\x01\x02\x81\x3f\x35\x04\xf3\
    \x3f\xd1\x05\xeb\x00\x0c\x00\xd0\x6e\x70\xdf\x13\x7a\x64\x1c";
/// The reply of Redis 8.6.2 to DUMP.
const OF_REDIS_8_6: &[u8] = b"\
    \x07\x81\xbd\xe7\x2d\xa2\xbb\x1e\xb4\x00\x02\x02\x02\x03\x02\x50\x01\x02\x03\x02\x03\x05\xc3\x0f\x18\x04\x3a\xcd\
    \x13\x3f\x3a\xe0\x05\x03\x00\xbf\x20\x0f\x00\x3f\x05\x01\x64\x05\x00\x05\x02\xa5\x81\x02\x08\x02\x04\x02\x80\x01\
    \x00\x00\x00\x02\x02\x02\x20\x02\x02\x02\x01\x02\x81\x3f\x56\x3e\xc8\x00\x00\x00\x01\x02\x81\x3f\x50\x50\xd7\x41\
    \x1e\xee\x04\x05\x01\x62\x05\x00\x05\x02\x00\x81\x02\x08\x02\x02\x02\x80\x01\x00\x00\x00\x02\x02\x02\x20\x02\x01\
    \x02\x04\x02\x81\x3e\x95\xf6\x1a\x00\x00\x00\x00\x02\x81\x3f\x80\x00\x00\x40\x13\xcd\x3a\x05\x01\x61\x05\x0d\x7b\
    \x22\x79\x65\x61\x72\x22\x3a\x31\x39\x35\x30\x7d\x05\x02\x7f\x81\x02\x08\x02\x01\x02\x80\x01\x00\x00\x00\x02\x02\
    \x02\x20\x02\x02\x02\x04\x02\x81\x3f\x56\x3e\xc8\x00\x00\x00\x01\x02\x81\x3f\x35\x04\xf3\x3f\xd1\x05\xeb\x00\x0d\
    \x00\x08\x19\xee\x8d\xc9\x76\x2e\xf7";

fn restore(client: &mut Client, payload: &[u8]) -> Result<()> {
    let reply = client.call(&[b"RESTORE".as_slice(), b"k", b"0", payload, b"REPLACE"])?;
    ensure!(reply == Value::ok(), "{reply}");
    Ok(())
}

fn payloads_of_redis_hold_what_the_same_commands_build(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.pipeline(&COMMANDS.map(words))?;
    for payload in [OF_REDIS_8_2, OF_REDIS_8_6] {
        restore(&mut client, payload)?;
        ensure!(client.say("DEBUG DIGEST-VALUE k")? == client.say("DEBUG DIGEST-VALUE built")?);
        let found = client.say("VSIM k VALUES 3 1 2 3 WITHSCORES")?;
        let expected = words("a 0.7244871258735657 b 0.3431311249732971 d 0.09577667713165283");
        ensure!(found == Value::bulks(&expected), "{found}");
    }
    Ok(())
}

fn the_log_gets_no_option_that_is_about_threads(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "yes");
    let server = launch.option("appendfsync", "always").start()?;
    let add = "VADD k VALUES 1 1 cas CAS SETATTR cas";
    server.client()?.expect(add, ":1\r\n")?;
    let log = std::fs::read(last_increment(server.dir())?)?;
    let record = records(&["VADD k VALUES 1 1 cas SETATTR cas"]);
    ensure!(log.windows(record.len()).any(|bytes| bytes == record));
    Ok(())
}

fn random_elements_are_distinct_and_any_can_come_first(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let mut first = BTreeSet::new();
    client.pipeline(&[0, 1, 2, 3, 4].map(|it| words(&format!("VADD k VALUES 1 1 {it}"))))?;
    for reply in client.pipeline(&vec![words("VRANDMEMBER k 4"); 200])? {
        let names = reply.items().context("names")?;
        ensure!(BTreeSet::from_iter(&names).len() == 4, "{reply}");
        first.insert(names[0].clone());
    }
    ensure!(first.len() == 5, "{first:?}");
    Ok(())
}

fn a_filter_that_needs_too_much_work_is_refused(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("command-max-steps", "2500000")
        .start()?;
    let mut client = server.client()?;
    client.say(&format!(
        "VADD k VALUES 1 1 a SETATTR {{\"s\":\"{}\"}}",
        "x".repeat(100_000)
    ))?;
    client.expect(
        &format!("VSIM k ELE a FILTER {}0", ".s=='y'||".repeat(2000)),
        "-ERR the command needs more steps than command-max-steps allows; ask for less in one command\r\n",
    )
}

/// The words for a random vector.
fn any_vector(rng: &mut SmallRng) -> String {
    let components = (0..12).map(|_| format!(" {}", rng.random_range(-1.0..1.0_f32)));
    format!("VALUES 12{}", components.collect::<String>())
}

/// Adds, replaces and removes elements of the set `k`.
fn change(client: &mut Client, rng: &mut SmallRng, options: &str) -> Result<()> {
    let command = |_| match (rng.random_range(0..3), rng.random_range(0..2_000)) {
        (0, name) => words(&format!("VREM k {name}")),
        (_, name) => words(&format!(
            "VADD k {} {name} EF 40 {options}",
            any_vector(rng)
        )),
    };
    let commands: Vec<Command> = (0..2_500).map(command).collect();
    ensure!(!client.pipeline(&commands)?.iter().any(Value::is_error));
    Ok(())
}

/// Fails unless walks along the links of the set `k` find nearly all that comparing all its elements finds.
fn ensure_searchable(client: &mut Client, rng: &mut SmallRng) -> Result<()> {
    let mut found = 0;
    for _ in 0..50 {
        let query = format!("VSIM k {}", any_vector(rng));
        let exact = client
            .say(&format!("{query} TRUTH"))?
            .items()
            .context("names")?;
        let walked = client.say(&query)?.items().context("names")?;
        found += walked.iter().filter(|it| exact.contains(it)).count();
    }
    ensure!(found >= 450, "{found} of 500 were found");
    Ok(())
}

/// Passes a set with several levels back and forth. Each server searches and changes the graph that the other one has left.
pub(crate) fn cross_large_sets(setup: &Setup) -> Result<()> {
    let servers = [
        setup.start()?,
        NewerServer::RedisWithModules.launch()?.start()?,
    ];
    let rng = &mut SmallRng::seed_from_u64(1);
    for options in ["Q8", "NOQUANT M 6", "M 200"] {
        let mut from = servers[0].client()?;
        let mut to = servers[1].client()?;
        from.say("DEL k")?;
        for round in 0..3 {
            change(&mut from, rng, options)?;
            restore(&mut to, from.say("DUMP k")?.bytes().context("a payload")?)?;
            ensure!(from.say("VCARD k")? == to.say("VCARD k")?);
            ensure_searchable(&mut to, rng).with_context(|| format!("{options}, round {round}"))?;
            std::mem::swap(&mut from, &mut to);
        }
    }
    Ok(())
}
