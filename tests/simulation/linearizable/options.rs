//! The configuration of the servers in a run.

use super::random::any;
use dovetail_base::rng::Rng;

/// What the servers promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Async,
    Quorum,
    All,
    /// `quorum`, with reads under leases.
    Leases,
}

/// What a server keeps when it crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Durability {
    /// All that it has acknowledged.
    Always,
    EverySecond,
    NoAof,
}

/// The choices that a seed makes before the first server starts.
#[derive(Clone, Debug)]
pub(super) struct Options {
    pub(super) mode: Mode,
    pub(super) durability: Durability,
    /// The first value of `replication-copies`, and the first number of servers in a shard.
    pub(super) copies: usize,
    pub(super) others: Vec<&'static str>,
}

impl Options {
    /// Options with one of the linearizable modes.
    pub(super) fn draw(rng: &mut Rng) -> Self {
        use Durability::{Always, EverySecond, NoAof};
        let choices: [&[&str]; 5] = [
            &["repl-diskless-sync yes", "repl-diskless-sync no"],
            &["repl-backlog-size 16kb", "repl-backlog-size 1mb"],
            &["repl-ack-timeout-ms 200", "repl-ack-timeout-ms 1000"],
            &["aof-use-rdb-preamble yes", "aof-use-rdb-preamble no"],
            // A new primary must not rely on the old one to notice its own pause.
            &["stall-guard-ms auto", "stall-guard-ms 0"],
        ];
        Self {
            mode: any(rng, &[Mode::Quorum, Mode::Quorum, Mode::All, Mode::Leases]),
            durability: any(rng, &[Always, Always, EverySecond, NoAof]),
            copies: any(rng, &[3, 3, 3, 3, 4, 5]),
            others: choices.iter().map(|lines| any(rng, lines)).collect(),
        }
    }

    /// Calls `create` with the lines of a configuration file.
    pub(super) fn with_lines<T>(&self, create: impl FnOnce(&[&str]) -> T) -> T {
        let copies = format!("replication-copies {}", self.copies);
        let always = [
            "save \"\"",
            "databases 1",
            "repl-timeout 3",
            "repl-ping-replica-period 1",
            "repl-diskless-sync-delay 0",
            &copies,
        ];
        let mode: &[&str] = match self.mode {
            Mode::Async => &[],
            Mode::Quorum => &["replication-mode quorum"],
            Mode::All => &["replication-mode all"],
            Mode::Leases => &["replication-mode quorum", "quorum-lease-ms 500"],
        };
        let durability: &[&str] = match self.durability {
            Durability::Always => &["appendonly yes", "appendfsync always"],
            Durability::EverySecond => &["appendonly yes", "appendfsync everysec"],
            Durability::NoAof => &[],
        };
        create(&[&always, mode, durability, &self.others].concat())
    }
}
