//! Runs every command and option together with the server's features: nothing may panic, and a replica and a restart from the
//! AOF must have the primary's data.
//!
//! A round starts servers with some [`Features`], and gives each command a [`Turn`] on keys of its own. The keys of earlier turns
//! stay, so that the restart at the end of the round checks them all.

mod coverage;
mod manner;
mod servers;
mod turn;
mod values;

use crate::requests::is_selected;
use anyhow::{Context, Result};
use coverage::Coverage;
use dovetail_engine::command::table::Row;
use dovetail_engine::command::{CommandTable, Group};
use dovetail_engine::commands::FAMILIES;
use dovetail_engine::core::commands::SERVER_FAMILIES;
use dovetail_tests::Node;
use dovetail_tests::durable::{Findings, seed};
use dovetail_tests::setup::is_long;
use dovetail_tests::value::shown;
use manner::Manner;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use servers::{Features, Servers, last_words};
use std::env;
use turn::Turn;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The rounds of a short run. [`Features::of_round`] puts each feature into one of them.
const SHORT_ROUNDS: u64 = 2;
/// A long run adds rounds until it has sent this many generated requests.
const LONG_REQUESTS: usize = 1_000_000;

/// Commands that close connections or change the role of a server. They run last, when the data have been compared.
const DISRUPTIVE: &str = "quit client|kill script|debug config|resetstat sync psync replconf replicaof slaveof failover nodeauth \
    trimslots cluster|addslots cluster|addslotsrange cluster|delslots cluster|delslotsrange cluster|flushslots cluster|setslot \
    cluster|failover cluster|forget cluster|meet cluster|replicate cluster|reset cluster|set-config-epoch cluster|migrateslots \
    cluster|migration";
/// The requests for each of the [`DISRUPTIVE`] commands, not counting the shortened ones.
const DISRUPTIVE_REQUESTS: usize = 8;

/// One run of all commands.
struct Round<'r> {
    table: &'r CommandTable,
    seed: u64,
    number: u64,
    features: Features,
}

impl Round<'_> {
    fn run(&self, coverage: &mut Coverage) -> Result<()> {
        let rows = self.table.rows().map(|(_, row)| row);
        let (disruptive, mut ordinary): (Vec<_>, Vec<_>) = rows
            .filter(|row| takes_part(row))
            .partition(|row| is_disruptive(row));
        // FLUSHALL, CLUSTER FLUSHSLOT and FT.DROP would delete the keys of earlier turns before the restart has checked them.
        ordinary.sort_by_key(|row| {
            !matches!(
                row.spec.group,
                Group::Server | Group::Cluster | Group::Search
            )
        });

        let mut findings = Findings::default();
        let mut servers = Servers::start(self.features)?;
        for row in ordinary {
            match Turn::new(self, row, &mut servers).and_then(Turn::run) {
                Ok(covered) => coverage.merge(covered),
                Err(error) => {
                    let report = format!("DOVETAIL_COMMANDS='{}'", row.full_name);
                    findings.row(&report, Err(servers.with_crash_reports(error)));
                    // Go on with new servers, so that one fault does not hide the others.
                    servers = Servers::start(self.features)?;
                }
            }
        }

        match servers.restart_and_compare() {
            Ok(server) => findings.row("disruptive commands", self.disrupt(&server, &disruptive)),
            Err(error) => findings.row("the end of the round", Err(error)),
        }
        findings.verdict()
    }

    /// Sends requests that the server only has to survive, each on a connection of its own.
    fn disrupt(&self, server: &Node, rows: &[&Row]) -> Result<()> {
        for row in rows {
            let mut rng = self.rng_for(row);
            for _ in 0..DISRUPTIVE_REQUESTS {
                let whole = values::plausible_request(row, "{last}", &mut rng)?;
                let whole = values::resolve(whole, &mut server.client()?)?;
                for len in 1..=whole.len() {
                    let (request, manner) = (&whole[..len], Manner::random(&mut rng));
                    manner
                        .send_and_close(server.server()?, request)
                        .with_context(|| {
                            format!("{} ({manner})\n{}", shown(request), last_words(server))
                        })?;
                }
            }
        }
        Ok(())
    }

    /// Each command has its own random numbers, so that it gets the same requests when it is repeated alone.
    fn rng_for(&self, row: &Row) -> SmallRng {
        let turn = format!("{} {}", self.number, row.full_name);
        SmallRng::seed_from_u64(xxh3_64_with_seed(turn.as_bytes(), self.seed))
    }

    fn how_to_repeat(&self) -> String {
        let depth = if is_long() { "long" } else { "quick" };
        format!(
            "with {:?}. Repeat this round as follows, and add DOVETAIL_COMMANDS to repeat one command:\n\
             DOVETAIL_DEPTH={depth} DOVETAIL_SEED={} DOVETAIL_ROUND={} cargo test --test fuzz features",
            self.features, self.seed, self.number
        )
    }
}

fn takes_part(row: &Row) -> bool {
    is_selected(row)
        && row.subcommands.is_empty()
        && row.spec.group != Group::Sentinel
        && &*row.full_name != "shutdown"
}

fn is_disruptive(row: &Row) -> bool {
    DISRUPTIVE.split(' ').any(|name| name == &*row.full_name)
}

#[test]
#[expect(clippy::print_stderr, reason = "the metrics of a run")]
fn no_command_panics_with_a_feature_or_differs_on_a_replica_or_after_a_restart() -> Result<()> {
    let table = &CommandTable::new(SERVER_FAMILIES, FAMILIES, dovetail_engine::MODULES);
    let seed = seed()?;
    let run_round = |number, coverage: &mut Coverage| {
        let features = Features::of_round(number);
        let round = Round {
            table,
            seed,
            number,
            features,
        };
        let outcome = round.run(coverage);
        eprintln!("seed {seed}, after round {number}: {coverage}");
        outcome.with_context(|| round.how_to_repeat())
    };

    let mut coverage = Coverage::default();
    if let Ok(number) = env::var("DOVETAIL_ROUND") {
        return run_round(number.parse()?, &mut coverage);
    }

    let mut number = 0;
    while number < SHORT_ROUNDS || (is_long() && coverage.requests() < LONG_REQUESTS) {
        run_round(number, &mut coverage)?;
        number += 1;
    }

    // The share of missed goals means little for a few commands.
    if env::var_os("DOVETAIL_COMMANDS").is_some() {
        return Ok(());
    }
    coverage.ensure_sufficient()
}
