//! Sends damaged and random bytes: the server must survive, answer with valid replies or close the
//! connection, and serve other clients as before.

#![forbid(unsafe_code)]

mod budget;
mod data;
mod features;
mod requests;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dovetail_tests::generate::{Family, Plan, Step};
use dovetail_tests::setup::is_long;
use dovetail_tests::value::{Value, escape, request};
use dovetail_tests::{Client, Server, Setup, each_poller};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// The duration of the test per poller. The number of streams depends on the speed of the machine, their
/// content only on the seed.
const BUDGET: Duration = Duration::from_secs(6);
/// The duration in a long run.
const BUDGET_LONG: Duration = Duration::from_secs(300);
/// The minimum number of streams, even on a slow machine.
const LEAST: u64 = 50;

/// Commands that can stop or block the server if a mutation gives them certain arguments.
const FORBIDDEN: [&[u8]; 8] = [
    b"shutdown",
    b"debug",
    b"pause",
    b"failover",
    b"replicaof",
    b"slaveof",
    b"config",
    b"sync",
];

/// Generates encoded commands.
fn commands(seed: u64, rng: &mut SmallRng) -> Vec<u8> {
    use Family::{Connection, Keys, Pubsub, Scripts, Strings, Transactions};
    let plan = Plan {
        seed,
        families: vec![Strings, Keys, Transactions, Scripts, Pubsub, Connection],
        commands: 20,
        senders: 1,
        listeners: 1,
    };
    let mut bytes = Vec::new();
    for step in plan.stream() {
        let Step::Send { commands, .. } = step else {
            continue;
        };
        for command in commands {
            if rng.random_bool(0.2) {
                bytes.extend(command.join(&b' '));
                bytes.extend_from_slice(b"\r\n");
            } else {
                bytes.extend(request(&command));
            }
        }
    }
    bytes
}

/// Changes bytes and numbers, and repeats, removes or moves parts.
fn mutate(bytes: &mut Vec<u8>, rng: &mut SmallRng) {
    const BYTES: &[u8] = b"\r\n*$:+-_,#!=(%~>|0123456789 \"'\\\0\xff";
    const NUMBERS: [&str; 12] = [
        "0",
        "-1",
        "-2",
        "1",
        "65536",
        "1048577",
        "536870912",
        "536870913",
        "2147483647",
        "2147483648",
        "9223372036854775807",
        "99999999999999999999",
    ];
    if bytes.is_empty() {
        return;
    }
    let at = rng.random_range(0..bytes.len());
    let length = rng.random_range(1..64).min(bytes.len() - at);
    match rng.random_range(0..9) {
        0 => bytes[at] = *BYTES.choose(rng).expect("the list has entries"),
        1 => bytes[at] = rng.random(),
        2 => bytes.insert(at, *BYTES.choose(rng).expect("the list has entries")),
        3 => drop(bytes.drain(at..at + length)),
        4 => {
            let copy = bytes[at..at + length].to_vec();
            bytes.splice(at..at, copy);
        }
        5 => bytes.truncate(at),
        6 => {
            let noise: Vec<u8> = (0..length).map(|_| rng.random()).collect();
            bytes.splice(at..at, noise);
        }
        7 => {
            let filler = vec![*BYTES.choose(rng).expect("the list has entries"); 70_000];
            bytes.splice(at..at, filler);
        }
        _ => replace_number(
            bytes,
            at,
            NUMBERS.choose(rng).expect("the list has entries"),
        ),
    }
}

/// Replaces the next number after `from`.
fn replace_number(bytes: &mut Vec<u8>, from: usize, number: &str) {
    let Some(start) = bytes[from..]
        .iter()
        .position(u8::is_ascii_digit)
        .map(|at| from + at)
    else {
        return;
    };
    let digits = bytes[start..]
        .iter()
        .take_while(|b| b.is_ascii_digit())
        .count();
    bytes.splice(start..start + digits, number.bytes());
}

fn is_harmless(bytes: &[u8]) -> bool {
    let lower = bytes.to_ascii_lowercase();
    !FORBIDDEN
        .iter()
        .any(|word| lower.windows(word.len()).any(|part| part == *word))
}

/// Sends `bytes` in pieces, and checks that the server answers with valid replies only.
fn probe(server: &Server, bytes: &[u8], rng: &mut SmallRng) -> Result<()> {
    let mut client = server.client()?;
    let mut rest = bytes;
    while !rest.is_empty() {
        let length = rng.random_range(1..=20_000).min(rest.len());
        if client.send_raw(&rest[..length]).is_err() {
            break;
        }
        rest = &rest[length..];
    }
    if rng.random_bool(0.1) {
        return Ok(());
    }
    client.finish_sending().unwrap_or_default();
    let got = client.read_to_close()?;
    // If the server closes while the test still sends, the connection is reset, and the last reply may be
    // lost.
    if let Err(bad) = Value::decode_all(&got) {
        ensure!(
            bad.what == "cut off",
            "{} at {} of {}",
            bad.what,
            bad.at,
            escape(&got)
        );
    }
    Ok(())
}

/// Another client, whose state must not change.
struct Witness {
    client: Client,
    number: i64,
}

impl Witness {
    fn new(server: &Server) -> Result<Self> {
        let mut client = server.client()?;
        client.expect("CLIENT SETNAME witness", "+OK\r\n")?;
        client.expect("SELECT 9", "+OK\r\n")?;
        Ok(Self { client, number: 0 })
    }

    fn check(&mut self) -> Result<()> {
        self.number += 1;
        let token = format!("still here {}", self.number);
        ensure!(
            self.client.call(&["ECHO", &token])?.text() == token,
            "a reply to its own command"
        );
        ensure!(
            self.client.say("CLIENT GETNAME")?.text() == "witness",
            "its name"
        );
        Ok(())
    }
}

fn damaged_requests_do_not_affect_other_clients(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut witness = Witness::new(&server)?;
    let budget = if is_long() { BUDGET_LONG } else { BUDGET };
    let base = setup
        .name()
        .bytes()
        .fold(3_u64, |sum, byte| sum * 131 + u64::from(byte));
    let start = Instant::now();
    let mut round = 0;
    while round < LEAST || start.elapsed() < budget {
        let seed = base.wrapping_add(round);
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut bytes = commands(seed, &mut rng);
        for _ in 0..rng.random_range(1..8) {
            mutate(&mut bytes, &mut rng);
        }
        if is_harmless(&bytes) {
            let report = || format!("seed {seed}: {}", escape(&bytes));
            probe(&server, &bytes, &mut rng).with_context(report)?;
            witness.check().with_context(report)?;
            server.assert_alive().with_context(report)?;
        }
        round += 1;
    }
    Ok(())
}

/// Sends random bytes.
fn random_bytes_do_not_affect_other_clients(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut witness = Witness::new(&server)?;
    for seed in 0..200 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let length = rng.random_range(1..5_000);
        let bytes: Vec<u8> = (0..length).map(|_| rng.random()).collect();
        let report = || format!("seed {seed}");
        probe(&server, &bytes, &mut rng).with_context(report)?;
        witness.check().with_context(report)?;
        server.assert_alive().with_context(report)?;
    }
    Ok(())
}

/// The server must allocate memory only for bytes that have arrived, not for announced lengths.
fn announced_lengths_allocate_no_memory(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut watcher = server.client()?;
    let mut used = || -> Result<u64> {
        // Otherwise, INFO may repeat its last sample of the resident memory.
        watcher.expect("MEMORY PURGE", "+OK\r\n")?;
        watcher.info_of("memory")?.parse("used_memory_rss")
    };
    let before = used()?;
    let mut clients = Vec::new();
    for promise in [
        "*1048576\r\n",
        "*2147483647\r\n",
        "*2\r\n$4\r\nECHO\r\n$500000000\r\nx",
    ] {
        for _ in 0..20 {
            let mut client = server.client()?;
            client.send_raw(promise.as_bytes())?;
            clients.push(client);
        }
    }
    server.client()?.expect("PING", "+PONG\r\n")?;
    let after = used()?;
    ensure!(
        after < before + 100_000_000,
        "{} MB for promises",
        (after - before) / 1_000_000
    );
    drop(clients);
    Ok(())
}

each_poller!(
    damaged_requests_do_not_affect_other_clients,
    random_bytes_do_not_affect_other_clients,
    announced_lengths_allocate_no_memory
);
