//! The options of `replica`.

use std::slice;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;

use super::SystemArgs;
use crate::scenario::replica::modes::Mode;
use crate::scenario::replica::{Part, Plan};
use crate::server::pinning::Cores;

/// The longest `--cut` and `--delay`, in seconds.
const LONGEST_CUT: f64 = 60.0;
const LONGEST_DELAY: f64 = 1.0;

/// The options of `replica`.
#[derive(Debug, Args)]
pub(crate) struct ReplicaArgs {
    #[command(flatten)]
    systems: SystemArgs,
    /// Poller of Dovetail
    #[arg(long = "poller", default_value = "epoll")]
    poller: String,
    /// Parts to measure
    #[arg(
        long = "part",
        value_enum,
        value_delimiter = ',',
        default_value = "sync,steady,cuts,modes,loss,failover"
    )]
    parts: Vec<Part>,
    /// modes, loss: when a write counts as acknowledged: at once (async), after a WAIT 1 (wait), when two
    /// (quorum) or three (all) of three copies have it, or when a policy of another crate says so (its name)
    #[arg(
        long = "mode",
        value_parser = Mode::parse,
        value_delimiter = ',',
        default_value = "async,wait,quorum,all"
    )]
    modes: Vec<Mode>,
    /// sync: keys of the datasets
    #[arg(
        long = "sync-keys",
        value_delimiter = ',',
        default_value = "200000,2000000",
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    sizes: Vec<u32>,
    /// steady, cuts: keys to choose from; all exist before the load starts
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    keys: u32,
    /// Bytes of a value
    #[arg(short = 'd', long, default_value_t = 16)]
    value_size: usize,
    /// Connections of a load; modes are also measured with one connection
    #[arg(short, long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    connections: u16,
    /// steady: requests that a connection sends before it waits for the replies
    #[arg(short = 'P', long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pipeline: u16,
    /// steady: SETs per second while CPU time is compared; every server must be able to hold this
    /// rate
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// cuts: SETs per second; each value gets its own table
    #[arg(
        long = "cut-rate",
        value_delimiter = ',',
        default_value = "5000,50000",
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    cut_rates: Vec<u32>,
    /// cuts: how long the link is cut, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 1.0)]
    cut: f64,
    /// loss: delay of the link between a primary and its replicas, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 5.0)]
    delay: f64,
    /// steady, modes, loss: length of a load in seconds
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// Measurements of each server
    #[arg(long, default_value_t = 2)]
    rounds: usize,
}

impl ReplicaArgs {
    /// Turns the options into a plan.
    ///
    /// # Errors
    /// If a core cannot be used, or a duration is invalid or too long.
    pub(crate) fn plan(&self) -> Result<Plan> {
        let delay = self.delay / 1e3;
        ensure!(
            self.cut <= LONGEST_CUT,
            "--cut must be at most {LONGEST_CUT}"
        );
        ensure!(self.seconds > 0.0, "--seconds must be above 0");
        ensure!(
            delay <= LONGEST_DELAY,
            "--delay must be at most {}",
            LONGEST_DELAY * 1e3
        );
        Ok(Plan {
            setup: self
                .systems
                .setup(slice::from_ref(&self.poller), Cores::Apart, self.rounds)?,
            parts: self.parts.clone(),
            modes: self.modes.clone(),
            sizes: self.sizes.clone(),
            keys: self.keys,
            value_bytes: self.value_size,
            connections: usize::from(self.connections),
            pipeline: usize::from(self.pipeline),
            rate: self.rate,
            cut_rates: self.cut_rates.clone(),
            cut: Duration::try_from_secs_f64(self.cut)?,
            delay: Duration::try_from_secs_f64(delay)?,
            span: Duration::try_from_secs_f64(self.seconds)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::super::{CommandLine, Task};
    use super::*;

    fn plan(words: &[&str]) -> Result<Plan> {
        let line = ["bench", "replica"].iter().chain(words);
        let Task::Replica(args) = CommandLine::try_parse_from(line)?.task else {
            panic!("expected the replica subcommand");
        };
        args.plan()
    }

    #[test]
    fn all_parts_and_modes_are_measured_by_default() {
        let all = plan(&[]).unwrap();
        assert_eq!((all.parts.len(), all.modes.len()), (6, 4));
        assert_eq!(all.sizes, [200_000, 2_000_000]);
        let some = plan(&["--part", "cuts,loss", "--cut", "0.5", "--delay", "2"]).unwrap();
        assert_eq!(some.parts, [Part::Cuts, Part::Loss]);
        assert_eq!(some.cut, Duration::from_millis(500));
        assert_eq!(some.delay, Duration::from_millis(2));
    }

    #[test]
    fn invalid_values_are_rejected() {
        for words in [
            ["--part", "gossip"],
            ["--mode", "sometimes"],
            ["--sync-keys", "0"],
            ["--rate", "0"],
            ["--cut-rate", "0"],
            ["--connections", "0"],
            ["--cut", "61"],
            ["--cut", "nan"],
            ["--cut=-1", "--rounds=1"],
            ["--delay", "1001"],
            ["--seconds", "inf"],
            ["--seconds", "0"],
        ] {
            assert!(plan(&words).is_err(), "{words:?}");
        }
        assert_eq!(plan(&["--rounds", "0"]).unwrap().setup.rounds, 1);
    }
}
