//! Soak tests: a tiered dataset agrees with its models across crashes, resyncs, restores and migrations.
//!
//! Each client of the [`traffic`] owns some keys, and compares every reply with a model of them. A scenario injects one
//! fault after another while the clients run. [`replication`] has a primary and a replica, and [`migration`] has two cluster
//! nodes. A run lasts until its time is up and every kind of fault has had its intended effect ([`schedule`]).
//!
//! | variable | default | meaning |
//! | --- | --- | --- |
//! | `DOVETAIL_SOAK_SECONDS` | 0 | the minimum time from the end of the fill to the last comparison |
//! | `DOVETAIL_SOAK_MB` | 4, or 8 in a full run | `maxmemory`; if the run has a duration, the dataset is about 11 times as large |
//! | `DOVETAIL_SOAK_RATE` | 2000 | the requests per second of all clients together |
//! | `DOVETAIL_SERVER` | the one that cargo has built | the server, such as a release build |
//!
//! Each server gets `appendfsync always` or `everysec`: with both, an acknowledged write survives the end of the process.
//! `DOVETAIL_SEED` repeats the choices, but not the timing.

mod limits;
mod migration;
mod mixed;
mod node;
mod queues;
mod replication;
mod schedule;
mod tables;
mod traffic;
mod worker;

use std::env;
use std::io::{self, Write as _};
use std::time::Duration;

use anyhow::{Context as _, Result};
use dovetail_tests::Launch;
use dovetail_tests::durable::{seed, setup};
use dovetail_tests::setup::{ShortError, by_depth};

/// The size of a collection that has many pages, but is quick to read as a whole.
const SMALL_BYTES: u64 = 340 << 10;

/// The settings of one run.
struct Settings {
    /// The name of the run in its reports.
    name: &'static str,
    seed: u64,
    duration: Duration,
    /// The requests per second of all clients together.
    rate: u32,
    maxmemory: u64,
    /// The size in bytes of each of the models in [`queues`] and [`tables`].
    collection_bytes: u64,
    /// The size in bytes from which the workloads in [`mixed`] derive the sizes of their values.
    mixed_bytes: u64,
    backend: &'static str,
    /// A server without tiering or persistence.
    plain: Launch,
}

impl Settings {
    fn from_environment(name: &'static str, backend: &'static str) -> Result<Self> {
        let megabytes = number_in("DOVETAIL_SOAK_MB")?.unwrap_or(by_depth(4, 8));
        let maxmemory = u64::from(megabytes) << 20;
        let seconds = number_in("DOVETAIL_SOAK_SECONDS")?.unwrap_or(0);

        let (collection_bytes, mixed_bytes) = match seconds {
            0 => (by_depth(SMALL_BYTES, maxmemory / 3), SMALL_BYTES),
            _ => (maxmemory * 5 / 4, maxmemory * 5 / 4),
        };
        Ok(Self {
            name,
            seed: seed()?,
            duration: Duration::from_secs(seconds.into()),
            rate: number_in("DOVETAIL_SOAK_RATE")?.unwrap_or(2000),
            maxmemory,
            collection_bytes,
            mixed_bytes,
            backend,
            plain: setup(2)?.launch(),
        })
    }

    /// About the size of the whole dataset.
    fn data_bytes(&self) -> u64 {
        5 * self.collection_bytes + 4 * self.mixed_bytes
    }

    /// The limit of the replication backlog on disk.
    fn backlog_bytes(&self) -> u64 {
        16 * self.maxmemory
    }

    /// A server under test.
    fn tiered(&self) -> Launch {
        let maxmemory = self.maxmemory.to_string();
        (self.plain.clone())
            .option("tiering", "yes")
            // On a slow machine, the slow log would take much of a small `maxmemory`.
            .option("slowlog-max-len", "8")
            .option("latency-tracking", "no")
            .option("maxmemory", &maxmemory)
            .option("persistence-backend", self.backend)
            .option("appendonly", "yes")
            .option("auto-aof-rewrite-min-size", &maxmemory)
            .option("repl-backlog-disk-size", &self.backlog_bytes().to_string())
    }

    /// Prints a line, even if the test's output is captured.
    fn report(&self, line: &str) -> Result<()> {
        Ok(writeln!(io::stderr(), "soak {}: {line}", self.name)?)
    }

    fn run(&self, scenario: fn(&Self) -> Result<()>) -> Result<(), ShortError> {
        let seed = format!("seed {}", self.seed);
        self.report(&seed)?;
        Ok(scenario(self).context(seed)?)
    }
}

fn number_in(variable: &str) -> Result<Option<u32>> {
    let number = env::var(variable).ok().map(|text| text.parse());
    number.transpose().context(variable.to_owned())
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_primary_its_replicas_and_its_backups_agree_with_the_models() -> Result<(), ShortError> {
    Settings::from_environment("replication", "checkpoint")?.run(replication::soak)
}

#[test]
#[ignore = "needs a full run"]
fn without_checkpoints_they_agree_too() -> Result<(), ShortError> {
    Settings::from_environment("hybrid", "hybrid")?.run(replication::soak)
}

#[test]
#[ignore = "needs a full run"]
fn migrated_slots_agree_with_the_models() -> Result<(), ShortError> {
    Settings::from_environment("migration", "checkpoint")?.run(migration::soak)
}
