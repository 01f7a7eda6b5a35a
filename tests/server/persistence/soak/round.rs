//! One round of the soak: what it can choose, and the sizes and server options that follow from its choices.

use std::io::{self, Write as _};
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use dovetail_tests::setup::by_depth;
use dovetail_tests::{Launch, Setup};

use super::plan::{Choices, Dimension};
use super::schedule::Extent;
use super::{election, migration, replication};

pub(super) const MB: u64 = 1 << 20;
/// The size of the documents in all rounds but a large first one.
pub(super) const SMALL_ROUND_BYTES: u64 = 12 * MB;
/// The size of a collection that has many pages, but is quick to read as a whole.
const SMALL_COLLECTION_BYTES: u64 = 340 << 10;

/// Starts the servers of a topology, and injects its faults.
type Scenario = fn(&Round) -> Result<()>;

/// A new topology needs only a line here. The plan then combines it with all other choices.
const TOPOLOGIES: [(&str, Scenario); 5] = [
    ("failover", replication::with_failovers),
    ("replica", replication::with_a_replica),
    ("chain", replication::with_a_chain),
    ("election", election::soak),
    ("migration", migration::soak),
];

/// The choices that a server gets as they are, with their values.
const DIRECTIVES: [(&str, &str); 10] = [
    ("persistence-backend", "checkpoint hybrid aof"),
    ("appendfsync", "everysec always no"),
    ("aof-checksum", "no yes"),
    ("snapshot-method", "slices fork"),
    ("value-compression", "lz4 none zstd"),
    // With `yes`, the server trains without a pause, so a round sees as many dictionaries as hours of real use.
    ("value-compression-always", "no yes"),
    ("io-threads", "1 2"),
    ("repl-diskless-sync", "yes no"),
    ("repl-diskless-load", "disabled swapdb"),
    ("replication-mode", "async quorum"),
];

/// The choices that [`Round`] translates.
const FEATURES: [(&str, &str); 4] = [
    // All values but `no` are those of `tiered-compression`, which has no effect without tiering.
    ("tiering", "lz4 no none zstd"),
    ("disk-backlog", "large small no"),
    ("pubsub", "yes no"),
    ("collections", "small large"),
];

/// All that a round can choose. The first values switch on the features that have the most to do with each other.
pub(super) fn dimensions(pollers: &[&'static str], has_zstd: bool) -> Vec<Dimension> {
    let dimension = |name, values| Dimension { name, values };
    let mut dimensions = vec![
        dimension("topology", TOPOLOGIES.map(|(name, _)| name).into()),
        dimension("poller", pollers.into()),
    ];

    for (name, values) in FEATURES.into_iter().chain(DIRECTIVES) {
        let usable = values
            .split(' ')
            .filter(|&value| has_zstd || value != "zstd");
        dimensions.push(dimension(name, usable.collect()));
    }
    dimensions
}

/// Prints a line, even if the test's output is captured.
pub(super) fn report(line: &str) -> Result<()> {
    Ok(writeln!(io::stderr(), "soak: {line}")?)
}

pub(super) struct Round {
    /// Its position in the plan, from 1.
    pub(super) number: usize,
    pub(super) seed: u64,
    pub(super) choices: Choices,
    /// The size of all documents before compression.
    pub(super) document_bytes: u64,
    pub(super) extent: Extent,
    /// The folder for the logs of the servers.
    pub(super) logs: PathBuf,
}

impl Round {
    pub(super) fn run(&self) -> Result<()> {
        let chosen = self.choices.get("topology");
        let topology = TOPOLOGIES.iter().find(|(name, _)| *name == chosen);
        topology.expect("the plan has chosen from this table").1(self)
    }

    pub(super) fn report(&self, line: &str) -> Result<()> {
        report(&format!("round {}: {line}", self.number))
    }

    /// Whether a choice has another value than `no`.
    pub(super) fn has(&self, feature: &str) -> bool {
        self.choices.get(feature) != "no"
    }

    pub(super) fn has_checkpoints(&self) -> bool {
        self.has("tiering") && self.choices.get("persistence-backend") == "checkpoint"
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.choices.get("replication-mode") == "quorum"
    }

    pub(super) fn is_large(&self) -> bool {
        self.document_bytes > SMALL_ROUND_BYTES
    }

    /// The memory of a server with tiering.
    pub(super) fn maxmemory(&self) -> u64 {
        (self.document_bytes / 16).max(6 * MB)
    }

    /// The size of each of the models in [`queues`](super::queues) and [`tables`](super::tables).
    pub(super) fn collection_bytes(&self) -> u64 {
        match self.choices.get("collections") {
            "small" => self.mixed_bytes(),
            // Unless there are many documents, each of these exceeds `maxmemory`.
            _ if self.extent.is_long() => 7 * MB,
            _ => by_depth(SMALL_COLLECTION_BYTES, 2 * MB),
        }
    }

    /// The size from which the workloads in [`mixed`](super::mixed) derive the sizes of their values.
    pub(super) fn mixed_bytes(&self) -> u64 {
        if self.choices.get("collections") == "large" && self.extent.is_long() {
            return 2 * MB;
        }
        (self.document_bytes / 500).max(SMALL_COLLECTION_BYTES)
    }

    /// Whether the operands or the reply of one command can fill the memory, so that writes of other clients get OOM errors.
    pub(super) fn can_fill_memory(&self) -> bool {
        self.has("tiering") && 4 * self.collection_bytes() > self.maxmemory()
    }

    /// About the size of the whole dataset.
    pub(super) fn data_bytes(&self) -> u64 {
        self.document_bytes + 5 * self.collection_bytes() + 4 * self.mixed_bytes()
    }

    /// The bytes that the clients write at a stretch when they saturate the server.
    pub(super) fn burst_bytes(&self) -> u64 {
        self.maxmemory() / 3
    }

    /// The limit of the replication backlog on disk.
    pub(super) fn backlog_bytes(&self) -> u64 {
        match self.choices.get("disk-backlog") {
            "large" => 32 * self.burst_bytes(),
            "small" => 8 * self.burst_bytes(),
            _ => 0,
        }
    }

    /// A server without tiering or persistence.
    pub(super) fn plain(&self) -> Result<Launch> {
        let setup = Setup::new(self.choices.get("poller"))?;
        Ok(setup.context("the poller is not allowed")?.launch())
    }

    /// A server under test.
    pub(super) fn launch(&self) -> Result<Launch> {
        let maxmemory = self.maxmemory().to_string();
        let mut launch = (self.plain()?)
            .option("appendonly", "yes")
            .option("auto-aof-rewrite-min-size", &maxmemory)
            .option("repl-backlog-disk-size", &self.backlog_bytes().to_string())
            .option("io-threads-always-active", "yes")
            // These would take much of a small `maxmemory`.
            .option("slowlog-max-len", "8")
            .option("latency-tracking", "no")
            .option("value-compression-cache-size", "256kb")
            // A slow server must not count as failed.
            .option("repl-timeout", "600")
            .option("repl-ack-timeout-ms", "600000");

        for (name, _) in DIRECTIVES {
            launch = launch.option(name, self.choices.get(name));
        }
        if self.has("tiering") {
            launch = launch
                .option("tiering", "yes")
                .option("tiered-compression", self.choices.get("tiering"))
                .option("maxmemory", &maxmemory);
        }
        Ok(launch)
    }
}
