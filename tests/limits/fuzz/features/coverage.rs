//! Records which commands and options have succeeded. A fuzzer whose requests are all refused would pass without testing anything.

use super::manner::{Manner, Wrapper};
use anyhow::{Result, anyhow, ensure};
use dovetail_engine::command::Flags;
use dovetail_engine::command::docs::arguments_of;
use dovetail_engine::command::docs::syntax::Argument;
use dovetail_engine::command::table::Row;
use std::collections::BTreeMap;
use std::fmt;

/// The commands, or the options after their names, that the servers of this test always refuse.
const REFUSED: &[&str] = &[
    // These need a file, a setting or a running job that the servers do not have.
    "acl|load",
    "acl|save",
    "config|rewrite",
    "function|kill",
    "script|kill",
    "latency|graph",
    "cluster|cancelslotmigrations",
    "client|import-source ON",
    "migrate AUTH",
    "bf.load",
    "bf.info ERROR TIGHTENING MAXSCALEDCAPACITY",
    // Only other nodes send these.
    "cluster|syncslots",
    "presize",
    "ft._shard",
    "ft._shardadd",
    "ft._shardcopy",
    "ft._sharddel",
    "ts._shard",
    // These end the transaction that wraps them, so its own EXEC fails.
    "exec",
    "discard",
];

/// The write commands, or the options after their names, that need not change any data.
const UNCHANGING: &[&str] = &[
    "cluster|flushslot",
    "migrate COPY",
    "georadius WITHCOORD WITHDIST WITHHASH",
    "georadiusbymember WITHCOORD WITHDIST WITHHASH",
];

/// The percentage of goals that a run may miss. Some options take effect only with rare combinations of arguments and data.
const MISSED_PERCENT_MAX: usize = 3;

/// How far a request has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Refused,
    Accepted,
    /// The primary has sent a change to its replica.
    Propagated,
}

/// A way to use a command.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Use {
    /// With any arguments, RESP3 and tracking.
    Any,
    /// With this keyword, RESP3 and tracking.
    Keyword(String),
    InTransaction,
    InScript,
}

/// What the requests for one use of a command must reach, and have reached.
#[derive(Debug)]
struct Goal {
    wanted: Outcome,
    best: Outcome,
    last_error: String,
}

/// The goals of some commands, and counts of their requests.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    goals: BTreeMap<(Box<str>, Use), Goal>,
    refused: usize,
    accepted: usize,
    propagated: usize,
}

impl Coverage {
    /// The goals of one command: each use must be accepted, and must change data if the command is a write.
    pub(super) fn of(row: &Row) -> Result<Self> {
        let mut uses = vec![Use::Any];
        add_keywords(
            &arguments_of(row.spec).map_err(|why| anyhow!("{why}"))?,
            &mut uses,
        );
        if !row.spec.keys.is_empty() && !row.flags.intersects(Flags::NOSCRIPT) {
            uses.extend([Use::InTransaction, Use::InScript]);
        }

        let mut coverage = Self::default();
        for usage in uses {
            let wanted = if is_listed(REFUSED, row, &usage) {
                Outcome::Refused
            } else if row.flags.intersects(Flags::WRITE) && !is_listed(UNCHANGING, row, &usage) {
                Outcome::Propagated
            } else {
                Outcome::Accepted
            };
            let goal = Goal {
                wanted,
                best: Outcome::Refused,
                last_error: String::new(),
            };
            coverage.goals.insert((row.full_name.clone(), usage), goal);
        }
        Ok(coverage)
    }

    pub(super) fn record(
        &mut self,
        row: &Row,
        request: &[Vec<u8>],
        manner: Manner,
        outcome: Outcome,
        error: Option<&str>,
    ) {
        match outcome {
            Outcome::Refused => self.refused += 1,
            Outcome::Accepted => self.accepted += 1,
            Outcome::Propagated => self.propagated += 1,
        }

        for ((name, usage), goal) in &mut self.goals {
            let is_used = match usage {
                Use::Any => manner.has_resp3_and_tracking(),
                Use::Keyword(keyword) => {
                    manner.has_resp3_and_tracking()
                        && request.iter().any(|arg| arg == keyword.as_bytes())
                }
                Use::InTransaction => manner.wrapper == Wrapper::Transaction,
                Use::InScript => manner.wrapper == Wrapper::Script,
            };
            if is_used && *name == row.full_name {
                goal.best = goal.best.max(outcome);
                if let Some(error) = error {
                    error.clone_into(&mut goal.last_error);
                }
            }
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.refused += other.refused;
        self.accepted += other.accepted;
        self.propagated += other.propagated;
        for (name, goal) in other.goals {
            if self
                .goals
                .get(&name)
                .is_none_or(|known| known.best < goal.best)
            {
                self.goals.insert(name, goal);
            }
        }
    }

    pub(super) const fn requests(&self) -> usize {
        self.refused + self.accepted + self.propagated
    }

    pub(super) fn is_complete(&self) -> bool {
        self.goals.values().all(|goal| goal.best >= goal.wanted)
    }

    /// Whether `request` has a keyword whose goal is not reached yet.
    pub(super) fn lacks_keyword_of(&self, request: &[Vec<u8>]) -> bool {
        self.goals.iter().any(|((_, usage), goal)| {
            goal.best < goal.wanted && matches!(usage, Use::Keyword(keyword) if request.iter().any(|arg| arg == keyword.as_bytes()))
        })
    }

    /// Checks that every command has succeeded, and that nearly all goals are reached.
    pub(super) fn ensure_sufficient(&self) -> Result<()> {
        let mut lacks_command = false;
        let mut missed = Vec::new();
        for ((name, usage), goal) in &self.goals {
            if goal.best < goal.wanted {
                lacks_command |= *usage == Use::Any && goal.best == Outcome::Refused;
                missed.push(format!(
                    "{name} {usage:?}: never {:?}; {}",
                    goal.wanted, goal.last_error
                ));
            }
        }
        ensure!(
            !lacks_command && missed.len() * 100 <= self.goals.len() * MISSED_PERCENT_MAX,
            "add values with which these succeed to tests/limits/fuzz/features/values.txt:\n{}",
            missed.join("\n")
        );
        Ok(())
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let missed = self.goals.values().filter(|goal| goal.best < goal.wanted);
        write!(
            out,
            "{} requests, {} refused, {} propagated; {} of {} goals are not reached",
            self.requests(),
            self.refused,
            self.propagated,
            missed.count(),
            self.goals.len()
        )
    }
}

fn add_keywords(arguments: &[Argument], uses: &mut Vec<Use>) {
    for argument in arguments {
        uses.extend(argument.token.clone().map(Use::Keyword));
        add_keywords(&argument.arguments, uses);
    }
}

/// Whether `list` has the whole command, or this keyword of it.
fn is_listed(list: &[&str], row: &Row, usage: &Use) -> bool {
    list.iter().any(|line| match (line.split_once(' '), usage) {
        (None, _) => *line == &*row.full_name,
        (Some((name, keywords)), Use::Keyword(keyword)) => {
            name == &*row.full_name && keywords.split(' ').any(|listed| listed == keyword)
        }
        (Some(_), _) => false,
    })
}
