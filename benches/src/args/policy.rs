//! The options of `policy`.

use std::path::PathBuf;
use std::slice;

use anyhow::{Result, ensure};
use clap::Args;
use dovetail_backends::eviction::POLICIES;

use super::SystemArgs;
use crate::scenario::Setup;
use crate::scenario::policy::Plan;
use crate::scenario::policy::replay::Settings;
use crate::scenario::policy::wire;
use crate::scenario::policy::wire::session::{Flush, Target};
use crate::server::pinning::Cores;
use crate::trace::TraceSelection;
use crate::trace::foreign::Columns;
use crate::trace::synthetic::Synthetic;

/// The options of `policy`.
#[derive(Debug, Args)]
pub(crate) struct PolicyArgs {
    #[command(flatten)]
    systems: SystemArgs,
    /// A directory with traces: NAME.csv, NAME.oracleGeneral or NAME.dvt, each also with .zst
    #[arg(long, value_name = "DIR")]
    traces: Option<PathBuf>,
    /// Files, traces of the directory, built-in ones (web12, orm-busy) or generated ones (zipf, scan,
    /// shift) [default: all of the directory; without one, all others]
    #[arg(long = "trace", value_name = "NAME", value_delimiter = ',')]
    names: Vec<String>,
    /// The numbers of the columns with keys and sizes in CSV files, from 1 [default: as the first line says]
    #[arg(long, value_name = "KEY[:SIZE]")]
    columns: Option<Columns>,
    /// Policies, in addition to fifo and belady [default: all except those that need deadlines]
    #[arg(long = "policy", value_name = "NAME", value_delimiter = ',')]
    policies: Vec<String>,
    /// Cache sizes, in percent of the size of all keys; sizes that hold fewer than 40 objects are
    /// skipped
    #[arg(
        long = "size",
        value_name = "PERCENT",
        value_delimiter = ',',
        default_value = "0.1,0.3,1,3,10,30",
        value_parser = millionths
    )]
    sizes: Vec<u32>,
    /// Compare the hits with known counts, and fail if they differ
    #[arg(long)]
    check: bool,
    /// Replays of each policy, each with another seed [default: 5, over sockets 1]
    #[arg(long)]
    rounds: Option<usize>,
    /// Requests per second, which decides how fast time passes for access clocks and LFU counters;
    /// above 65,536 the clocks cannot distinguish neighbouring requests
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Keys that sampling policies compare (maxmemory-samples)
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=64))]
    samples: u32,
    /// How slowly LFU counters grow (lfu-log-factor)
    #[arg(long, default_value_t = 10)]
    lfu_log_factor: u32,
    /// Minutes after which LFU counters decrease by one; 0 for never (lfu-decay-time)
    #[arg(long, default_value_t = 1)]
    lfu_decay_time: u32,
    /// Keys of generated traces
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=100_000_000))]
    keys: u32,
    /// Requests of generated traces
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000_000))]
    requests: u32,
    /// Measure over sockets instead: send GETs, and SETs of missing keys, to Dovetail and other
    /// servers
    #[arg(long, conflicts_with = "check")]
    wire: bool,
    /// Measure a running server over sockets; its data are deleted, and its settings are restored
    /// at the end
    #[arg(long, value_name = "[NAME=]HOST:PORT", conflicts_with = "check", value_parser = target)]
    live: Vec<Target>,
    /// Allow deleting the keys of a running server
    #[arg(long)]
    flush: bool,
    /// Poller of Dovetail
    #[arg(long = "poller", default_value = "epoll")]
    poller: String,
    /// over sockets: values of maxmemory-policy [default: allkeys- with each of the policies]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    maxmemory_policies: Vec<String>,
    /// over sockets: maxmemory in bytes
    #[arg(long, value_name = "BYTES", conflicts_with = "share")]
    maxmemory: Option<u64>,
    /// over sockets: maxmemory in percent of the memory that all keys take in the peer that needs
    /// the least, plus the memory of that peer when it is empty
    #[arg(long, value_name = "PERCENT", default_value_t = 10.0)]
    share: f64,
    /// over sockets: bytes of a value
    #[arg(short = 'd', long, default_value_t = 200)]
    value_size: usize,
    /// over sockets: most GETs that are sent together
    #[arg(short = 'P', long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pipeline: u16,
    /// over sockets: GETs per second [default: nine tenths of what the slowest server reaches]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    wire_rate: Option<u32>,
    /// over sockets: most GETs of each trace
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    wire_requests: usize,
    /// over sockets: write an HTML page with charts to this file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

fn target(text: &str) -> Result<Target, String> {
    Target::live(text).map_err(|error| format!("{error:#}"))
}

/// Parses a percentage into millionths.
fn millionths(text: &str) -> Result<u32, String> {
    let percent: f64 = text.parse().map_err(|_| "is not a number".to_owned())?;
    if !(0.0001..=100.0).contains(&percent) {
        return Err("is not between 0.0001 and 100".to_owned());
    }
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "between 1 and a million"
    )]
    let millionths = (percent * 1e4).round() as u32;
    Ok(millionths)
}

impl PolicyArgs {
    /// Whether `--check` was given.
    pub(crate) fn is_check(&self) -> bool {
        self.check
    }

    /// Whether to measure servers over sockets.
    pub(crate) fn is_wire(&self) -> bool {
        self.wire || !self.live.is_empty()
    }

    fn setup(&self, default_rounds: usize) -> Result<Setup> {
        let rounds = self.rounds.unwrap_or(default_rounds);
        let pollers = slice::from_ref(&self.poller);
        self.systems.setup(pollers, Cores::Apart, rounds)
    }

    fn trace_selection(&self) -> Result<TraceSelection> {
        Ok(TraceSelection {
            folder: self.traces.clone(),
            names: self.names.clone(),
            columns: self.columns,
            synthetic: Synthetic {
                keys: self.keys,
                requests: usize::try_from(self.requests)?,
                seed: self.systems.seed,
            },
        })
    }

    fn settings(&self) -> Settings {
        Settings {
            rate: self.rate,
            samples: self.samples,
            log_factor: self.lfu_log_factor,
            decay_minutes: self.lfu_decay_time,
        }
    }

    /// Turns the options into a plan for servers.
    ///
    /// # Errors
    /// If a core cannot be used, or the share is not valid.
    pub(crate) fn wire_plan(&self) -> Result<wire::Plan> {
        let share = self.share / 100.0;
        ensure!(share.is_finite() && share > 0.0, "--share must be above 0");
        let mut policies = self.maxmemory_policies.clone();
        if policies.is_empty() {
            let rows = POLICIES.iter().filter(|row| !row.volatile_only);
            policies.extend(rows.map(|row| format!("allkeys-{}", row.name)));
        }
        Ok(wire::Plan {
            setup: self.setup(1)?,
            traces: self.trace_selection()?,
            starts_servers: self.wire,
            live: self.live.clone(),
            flush: if self.flush {
                Flush::Allow
            } else {
                Flush::Refuse
            },
            policies,
            maxmemory: self.maxmemory,
            share,
            value_bytes: self.value_size,
            depth: usize::from(self.pipeline),
            rate: self.wire_rate,
            requests: self.wire_requests.max(1),
            settings: self.settings(),
            html: self.html.clone(),
        })
    }

    /// Turns the options into a plan for replays in this process.
    ///
    /// # Errors
    /// If a core cannot be used, or a page is wanted.
    pub(crate) fn plan(&self) -> Result<Plan> {
        ensure!(
            self.html.is_none(),
            "--html needs --wire; for charts of replays, use compare policy=NAME,NAME"
        );
        let mut sizes = self.sizes.clone();
        sizes.sort_unstable();
        sizes.dedup();
        Ok(Plan {
            setup: self.setup(5)?,
            traces: self.trace_selection()?,
            policies: self.policies.clone(),
            sizes,
            settings: self.settings(),
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::super::{CommandLine, Task};
    use super::*;

    fn plan(words: &[&str]) -> Result<Plan> {
        let line = ["bench", "policy"].iter().chain(words);
        let Task::Policy(args) = CommandLine::try_parse_from(line)?.task else {
            panic!("expected the policy subcommand");
        };
        args.plan()
    }

    #[test]
    fn sizes_are_sorted_percentages_without_duplicates() {
        let sizes = plan(&["--size", "10,0.1,1,1"]).unwrap().sizes;
        assert_eq!(sizes, [1_000, 10_000, 100_000]);
        assert_eq!(plan(&[]).unwrap().sizes.len(), 6);
        for none in ["0", "101", "nan", "x", "-1"] {
            assert!(plan(&["--size", none]).is_err(), "{none}");
        }
    }

    #[test]
    fn wire_and_live_options_select_measurement_over_sockets() {
        let args = |words: &[&str]| {
            let line = ["bench", "policy"].iter().chain(words);
            match CommandLine::try_parse_from(line).map(|line| line.task) {
                Ok(Task::Policy(args)) => Ok(args),
                Ok(_) => panic!("expected the policy subcommand"),
                Err(error) => Err(error),
            }
        };
        assert!(!args(&[]).unwrap().is_wire());
        let live = args(&["--live", "a=127.0.0.1:7", "--live", "127.0.0.1:8"]).unwrap();
        let wire = live.wire_plan().unwrap();
        assert!(live.is_wire() && !wire.starts_servers && wire.flush == Flush::Refuse);
        assert_eq!(wire.live.len(), 2);
        assert!(wire.policies.contains(&"allkeys-s3fifo".to_owned()));
        let all = args(&["--wire", "--maxmemory-policies", "allkeys-lru"]).unwrap();
        let all = all.wire_plan().unwrap();
        assert!(all.starts_servers && all.policies == ["allkeys-lru"]);
        assert!(args(&["--live", "nowhere"]).is_err());
        assert!(args(&["--check", "--wire"]).is_err());
        assert!(
            args(&["--wire", "--share", "0"])
                .unwrap()
                .wire_plan()
                .is_err()
        );
    }

    #[test]
    fn zero_is_rejected_where_it_is_invalid() {
        for words in [
            ["--rate", "0"],
            ["--samples", "0"],
            ["--keys", "0"],
            ["--requests", "0"],
        ] {
            assert!(plan(&words).is_err(), "{words:?}");
        }
        assert_eq!(plan(&["--rounds", "0"]).unwrap().setup.rounds, 1);
    }
}
