//! Replays the AOFs that earlier versions write for generated commands of every module, and lets the previous release replay ours.
//!
//! `DOVETAIL_OLD_SERVER` and `DOVETAIL_EARLY_SERVER` replace the servers that `cargo x setup --guides` builds.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{Findings, Start, name_author, seed, start_in, start_in_dir, stop};
use dovetail_tests::generate::{Family, Plan, Step, json_queries, words};
use dovetail_tests::oracle::NewerServer::Redis88;
use dovetail_tests::process::TempDir;
use dovetail_tests::setup::{ShortError, subject};
use dovetail_tests::{Launch, Server};

use crate::machine::installed_for_guides;

/// The databases that generated commands use.
const DATABASES: u32 = 3;

/// The server in the environment `variable`, or else the installed one.
fn old_server(variable: &str, folder: &str) -> Result<PathBuf> {
    match env::var_os(variable) {
        Some(path) => Ok(path.into()),
        None => Ok(installed_for_guides(folder)?.join("dovetail-server")),
    }
}

pub(crate) fn previous_release() -> Result<PathBuf> {
    old_server("DOVETAIL_OLD_SERVER", "previous-release")
}

#[test]
fn the_aofs_of_the_previous_release_replay_to_its_data() -> Result<(), ShortError> {
    Ok(replay_all(&previous_release()?, &subject()?, "later")?)
}

#[test]
fn the_aofs_of_86fe5feca_replay_to_its_data() -> Result<(), ShortError> {
    let early = old_server("DOVETAIL_EARLY_SERVER", "early-release")?;
    Ok(replay_all(&early, &subject()?, "86fe5feca")?)
}

#[test]
fn the_previous_release_replays_our_aofs() -> Result<(), ShortError> {
    Ok(replay_all(&subject()?, &previous_release()?, "nobody")?)
}

/// The server that begins the AOF.
#[derive(Clone, Copy, Debug)]
enum Base {
    Writer,
    Redis,
}

/// Tries each kind of AOF that `writer` can leave. If `reader` asks, the answer is `author`.
fn replay_all(writer: &Path, reader: &Path, author: &str) -> Result<()> {
    let mut findings = Findings::default();
    let mut seed = seed()?;
    for base in [Base::Writer, Base::Redis] {
        for (name, value) in [
            ("appendfsync", "everysec"),
            ("aof-checksum", "yes"),
            ("aof-checksum", "no"),
            ("aof-timestamp-enabled", "no"),
            ("aof-use-rdb-preamble", "no"),
        ] {
            seed += 1;
            let [writer, reader] =
                [writer, reader].map(|program| logging(Launch::new(program)).option(name, value));
            let row = format!("base of {base:?}, {name} {value}, seed {seed}");
            findings.row(&row, replay(&writer, &reader, base, seed, author));
        }
    }
    findings.verdict()
}

fn logging(launch: Launch) -> Launch {
    launch
        .option("appendonly", "yes")
        .option("auto-aof-rewrite-percentage", "0")
        .option("proto-max-bulk-len", "1mb")
}

fn replay(writer: &Launch, reader: &Launch, base: Base, seed: u64, author: &str) -> Result<()> {
    let dir = match base {
        Base::Writer => TempDir::new()?,
        Base::Redis => stop(logging(Redis88.launch()?).start()?)?,
    };
    let server = start_in_dir(writer, dir)?;
    work(&server, seed)?;

    // Digests differ between versions, so the reader computes them from a snapshot.
    let mut client = server.client()?;
    client.say("DEBUG SLEEP 0.01")?;
    client.expect("SAVE", "+OK\r\n")?;
    let (dir, copy) = (stop(server)?, TempDir::new()?);
    fs::rename(dir.path().join("dump.rdb"), copy.path().join("dump.rdb"))?;
    let expected = digests(&start_in_dir(&Launch::new(reader.program()), copy)?)?;
    ensure!(
        expected.len() > json_queries().len(),
        "there are too few keys"
    );

    let server = match start_in(reader, dir)? {
        Start::Up(server) => server,
        Start::Refused(refusal) => {
            name_author(&refusal, author)?;
            start_in_dir(reader, refusal.dir)?
        }
    };
    let found = digests(&server)?;
    let keys = expected.keys().chain(found.keys());
    let wrong: Vec<_> = keys
        .filter(|key| expected.get(*key) != found.get(*key))
        .take(20)
        .collect();
    ensure!(wrong.is_empty(), "these keys differ: {wrong:?}");
    Ok(())
}

fn work(server: &Server, seed: u64) -> Result<()> {
    let more = [
        Family::Arrays,
        Family::ModuleExtras,
        Family::Transactions,
        Family::BadArguments,
    ];
    let plan = Plan {
        seed,
        families: [&Family::MODULES[..], &more].concat(),
        commands: 5000,
        senders: 2,
        listeners: 0,
    };
    let mut clients = [server.client()?, server.client()?];
    for step in plan.stream() {
        if let Step::Send { conn, mut commands } = step {
            // That would leave few keys to compare.
            commands.retain(|command| !command[0].eq_ignore_ascii_case(b"FLUSHALL"));
            clients[conn].pipeline(&commands)?;
        }
    }

    let mut client = server.client()?;
    for batch in json_queries().chunks(20) {
        client.pipeline(batch.as_flattened())?;
    }
    Ok(())
}

/// The digest of each key, by database and name.
fn digests(server: &Server) -> Result<BTreeMap<(u32, String), String>> {
    let mut client = server.client()?;
    let mut all = BTreeMap::new();
    for db in 0..DATABASES {
        let replies = client.pipeline(&[words(&format!("SELECT {db}")), words("KEYS *")])?;
        for key in replies[1].elements() {
            let name = key.bytes().context("a key")?;
            let digest = client.call(&[b"DEBUG".as_slice(), b"DIGEST-VALUE", name])?;
            all.insert((db, key.text()), digest.to_string());
        }
    }
    Ok(all)
}
