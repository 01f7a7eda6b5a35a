//! `kill -9` at random moments while most values are cold: after the restart each value must be whole, and have all
//! acknowledged changes.

use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{seed, setup, start_in_dir, stop};
use dovetail_tests::process::TempDir;
use dovetail_tests::setup::{ShortError, by_depth, is_long};
use dovetail_tests::{Client, Server, until};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// The number of keys. Their values take twice as much memory as the server may use.
const KEYS: usize = 1_000;
/// A value is its version of eight digits, and then the number of its key this many times.
const REPEATS: usize = 1_000;
/// How many times the server is killed, and how many times in a long run.
const KILLS: u32 = 3;
const KILLS_LONG: u32 = 40;

/// The versions of one value.
#[derive(Clone, Copy, Debug, Default)]
struct Versions {
    acknowledged: u32,
    sent: u32,
}

fn value(key: usize, version: u32) -> String {
    format!("{version:08}{}", format!("{key:08}").repeat(REPEATS))
}

/// Changes random keys until the server is gone. Most changes need the old value. `first` is the number of the key of
/// `keys[0]`. Counts the acknowledged changes in `writes`.
fn write(
    mut client: Client,
    first: usize,
    keys: &mut [Versions],
    mut rng: SmallRng,
    writes: &AtomicU32,
) -> Result<()> {
    loop {
        let at = rng.random_range(0..keys.len());
        keys[at].sent += 1;
        let key = format!("k{}", first + at);
        let value = value(first + at, keys[at].sent);
        let reply = if rng.random_bool(0.8) {
            client.call(&["SETRANGE", &key, "0", &value[..8]])
        } else {
            client.call(&["SET", &key, &value])
        };
        let Ok(reply) = reply else { return Ok(()) };
        ensure!(!reply.is_error(), "{key}: {reply}");
        keys[at].acknowledged = keys[at].sent;
        writes.fetch_add(1, Ordering::Relaxed);
    }
}

/// Runs two writers, rewrites and snapshots, and kills the server.
fn run_until_killed(server: &Server, keys: &mut [Versions], rng: &mut SmallRng) -> Result<()> {
    let mut admin = server.client()?;
    let clients = [server.client()?, server.client()?];
    let writes = &AtomicU32::new(0);
    thread::scope(|scope| {
        let halves = (0..).step_by(KEYS / 2).zip(keys.chunks_mut(KEYS / 2));
        let writers = halves.zip(clients).map(|((first, keys), client)| {
            let rng = SmallRng::seed_from_u64(rng.random());
            scope.spawn(move || write(client, first, keys, rng, writes))
        });
        let writers: Vec<_> = writers.collect();
        let saved = (0..rng.random_range(1..40)).try_for_each(|_| {
            // The server refuses these while another save runs.
            let save = ["BGSAVE", "BGREWRITEAOF"][rng.random_range(0..2)];
            admin.say(save)?;
            let goal = writes.load(Ordering::Relaxed) + rng.random_range(0..60);
            until("more writes are acknowledged", || {
                Ok((writes.load(Ordering::Relaxed) >= goal).then_some(()))
            })
        });
        let killed = server.signal("KILL");
        for writer in writers {
            writer
                .join()
                .map_err(|_| anyhow::anyhow!("a writer panicked"))??;
        }
        saved.and(killed)
    })
}

fn check(server: &Server, keys: &mut [Versions]) -> Result<()> {
    let mut client = server.client()?;
    let gets: Vec<_> = (0..KEYS)
        .map(|key| vec!["GET".to_owned(), format!("k{key}")])
        .collect();
    for (key, (reply, versions)) in client.pipeline(&gets)?.iter().zip(keys).enumerate() {
        let text = reply.text();
        let mut allowed = versions.acknowledged..=versions.sent;
        let found = allowed.find(|version| text == value(key, *version));
        let found = found.with_context(|| format!("k{key} is '{text:.80}' after {versions:?}"))?;
        versions.acknowledged = found;
        versions.sent = found;
    }
    ensure!(client.info()?.number("tiered_entries")? > 0);
    Ok(())
}

fn kill_again_and_again() -> Result<()> {
    let seed = seed()?;
    let mut dir = TempDir::new()?;
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut keys = [Versions::default(); KEYS];
    let launch = (setup(0)?.launch())
        .option("tiered-store", "log")
        // Compressed, these values would not fill one file, and the store would never compact.
        .option("tiered-compression", "none")
        .option("maxmemory", "4mb")
        .option("appendonly", "yes")
        .option("appendfsync", "always");
    for life in 0..if is_long() {
        KILLS_LONG
    } else {
        by_depth(2, KILLS)
    } {
        let about = || format!("seed {seed}, life {life}");
        let way = ["fork", "slices"][usize::from(life % 2 == 1)];
        let server = start_in_dir(&launch.clone().option("snapshot-method", way), dir)
            .with_context(about)?;
        if life == 0 {
            let set = |key| vec!["SET".to_owned(), format!("k{key}"), value(key, 0)];
            server
                .client()?
                .pipeline(&(0..KEYS).map(set).collect::<Vec<_>>())?;
        }
        check(&server, &mut keys).with_context(about)?;
        run_until_killed(&server, &mut keys, &mut rng).with_context(about)?;
        dir = server.into_dir();
    }
    let server = start_in_dir(&launch, dir).context("the last start")?;
    check(&server, &mut keys).with_context(|| format!("seed {seed}, the last start"))?;
    stop(server).map(drop)
}

#[test]
fn no_acknowledged_write_to_a_cold_value_is_lost() -> Result<(), ShortError> {
    Ok(kill_again_and_again()?)
}
