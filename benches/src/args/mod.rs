//! The command line.

mod compare;
mod expiry;
mod figures;
mod mix;
mod persist;
mod policy;
mod replica;
mod scale;
mod tls;
mod tracking;

use std::ffi::OsString;
use std::path::PathBuf;
use std::slice;
use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::{Args, Parser, Subcommand};

use crate::load::generator::Limit;
use crate::load::keys::Distribution;
use crate::load::workload::Workload;
use crate::matrix::{Axes, Combine};
use crate::measure::syscalls::SyscallCounter;
use crate::scenario::{Setup, engine, growth, memory, suite, wire};
use crate::server::pinning::{Cores, Pinning};
use crate::server::systems::{NullResponderUse, Selection};
use crate::server::variants::Variants;

pub(crate) use compare::CompareArgs;
pub(crate) use expiry::ExpiryArgs;
pub(crate) use figures::FiguresArgs;
pub(crate) use mix::MixArgs;
pub(crate) use persist::PersistArgs;
pub(crate) use policy::PolicyArgs;
pub(crate) use replica::ReplicaArgs;
pub(crate) use scale::ScaleArgs;
pub(crate) use tls::TlsArgs;
pub(crate) use tracking::TrackingArgs;

/// Starts servers, puts them under the same load, and compares their throughput, latency and cost.
///
/// Dovetail's server is expected next to this program. Other servers ("peers") are looked up in
/// PATH and in the subdirectories of the directory in DOVETAIL_PEERS.
#[derive(Debug, Parser)]
#[command(name = "dovetail-bench", version, max_term_width = 100)]
pub(crate) struct CommandLine {
    /// The benchmark to run.
    #[command(subcommand)]
    pub(crate) task: Task,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// Compare parts of Dovetail with each other and with other servers, and write a page of charts
    #[command(visible_alias = "report")]
    Compare(CompareArgs),
    /// Throughput, latency, CPU and system calls per request, over sockets
    Wire(WireArgs),
    /// Throughput by number of threads, and which part is the limit
    Scale(ScaleArgs),
    /// Memory per key
    Memory(MemoryArgs),
    /// Memory of the table for client-side caching
    Tracking(TrackingArgs),
    /// The default tests of redis-benchmark, run by redis-benchmark itself
    Suite(SuiteArgs),
    /// The cost of encryption: requests, handshakes, and idle connections
    Tls(TlsArgs),
    /// The longest pauses of a server while its dataset grows
    Growth(GrowthArgs),
    /// The cost of persistence: append-only files, snapshots, and restarts from them
    Persist(PersistArgs),
    /// Latency of clients while many keys expire, and how soon the keys are gone
    Expiry(ExpiryArgs),
    /// How long clients wait under a mix of writes, expiry, eviction, snapshots and rewrites
    Mix(MixArgs),
    /// Hit rates of eviction policies on traces of requests
    Policy(PolicyArgs),
    /// The cost of replication, reconnects after a cut link, and lost writes
    Replica(ReplicaArgs),
    /// The cost of a request in the engine alone, without a socket
    Engine(EngineArgs),
    /// Write the tables and charts of the documentation from recorded runs
    Figures(FiguresArgs),
    /// Run the null responder, which parses and answers requests but stores nothing
    Null(NullArgs),
    /// Run Dovetail's server with the parts that another crate has added to this program
    Serve(ServeArgs),
    /// List workloads, commands of a mix, shapes, pollers, and servers found
    List(SystemArgs),
}

/// Options of all benchmarks that start servers.
#[derive(Clone, Debug, Args)]
pub(crate) struct SystemArgs {
    /// Dovetail's server [default: dovetail-server next to this program]
    #[arg(long, value_name = "PATH")]
    server: Option<PathBuf>,
    /// Another server to compare with ("peer"); `--port N --save ''` and similar options are
    /// appended unless COMMAND contains {port}
    #[arg(long = "peer", value_name = "NAME=COMMAND")]
    peers: Vec<String>,
    /// Measure only systems whose names begin with one of these
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    only: Vec<String>,
    /// Measure Dovetail once with each of these values of a directive, such as snapshot-by=fork,slices;
    /// persistence=none,rdb,aof-no,aof-everysec,aof-always applies to other servers, too; link=none,NAME
    /// adds a replication link of another crate
    #[arg(long = "with", value_name = "DIRECTIVE=VALUES", value_parser = Variants::parse)]
    variants: Vec<Variants>,
    /// The core of the servers [default: 0, if there are at least two]
    #[arg(long, value_name = "CORE")]
    cpu_server: Option<usize>,
    /// The core of the generator [default: 1, if there are at least two]
    #[arg(long, value_name = "CORE")]
    cpu_client: Option<usize>,
    /// Seed of all random choices
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Directory for the data of the servers; it selects the disk [default: temporary files]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Write all measurements to this JSON file
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// The options of `wire`.
#[derive(Debug, Args)]
pub(crate) struct WireArgs {
    #[command(flatten)]
    systems: SystemArgs,
    /// Pollers for Dovetail and the null responder, or all
    #[arg(long = "poller", value_delimiter = ',', default_value = "all")]
    pollers: Vec<String>,
    /// Workloads, or mixes of commands such as get:80+set:20 (see `list`)
    #[arg(
        long = "workload",
        value_delimiter = ',',
        default_value = "ping,get,set,mixed80:20",
        default_value_if("commands", clap::builder::ArgPredicate::IsPresent, None)
    )]
    workloads: Vec<String>,
    /// A command as the workload, such as 'HSET key:__rand__ field __data__', instead of --workload
    /// unless that is given too; __rand__ is a key's number, __rand:N__ a number below N
    #[arg(long = "command", value_name = "COMMAND")]
    commands: Vec<String>,
    /// A command that is sent once for each of --keys, __key__ counting upwards, before --command
    #[arg(long = "preload", value_name = "COMMAND", requires = "commands")]
    preloads: Vec<String>,
    /// Connections; the first value is the default, the others are measured in addition
    #[arg(short, long, value_delimiter = ',', default_value = "50")]
    connections: Vec<usize>,
    /// Requests that a connection sends before it waits for the replies
    #[arg(short = 'P', long, value_delimiter = ',', default_value = "1,16,64")]
    pipeline: Vec<usize>,
    /// Bytes of a value
    #[arg(short = 'd', long, value_delimiter = ',', default_value = "16")]
    value_size: Vec<usize>,
    /// Measure all combinations of the three lists instead of varying one at a time
    #[arg(long)]
    cross: bool,
    /// Keys to choose from; all exist before the load starts
    #[arg(long, default_value_t = 1_000_000)]
    keys: u32,
    /// How keys are chosen: uniform, zipf, or zipf:THETA
    #[arg(long, default_value = "uniform")]
    distribution: Distribution,
    /// Length of a measurement
    #[arg(long, default_value_t = 1.0, conflicts_with = "requests")]
    seconds: f64,
    /// Length of a measurement in requests
    #[arg(long)]
    requests: Option<u64>,
    /// Measurements of each server in each cell
    #[arg(long, default_value_t = 6)]
    rounds: usize,
    /// Run the generator and the servers on one core (the saturated mode)
    #[arg(long)]
    same_core: bool,
    /// Do not measure the null responder
    #[arg(long)]
    no_null: bool,
    /// Do not count system calls
    #[arg(long)]
    no_syscalls: bool,
}

/// The options of `memory`.
#[derive(Debug, Args)]
pub(crate) struct MemoryArgs {
    #[command(flatten)]
    systems: SystemArgs,
    /// Poller of Dovetail
    #[arg(long = "poller", default_value = "epoll")]
    poller: String,
    /// Shapes of keys [default: all, see `list`]
    #[arg(long = "shape", value_delimiter = ',')]
    shapes: Vec<String>,
    /// Keys to write; fewer of a shape whose values are large
    #[arg(long, default_value_t = 1_000_000)]
    keys: u32,
}

/// The options of `suite`.
#[derive(Debug, Args)]
pub(crate) struct SuiteArgs {
    #[command(flatten)]
    systems: SystemArgs,
    /// Pollers of Dovetail, or all
    #[arg(long = "poller", value_delimiter = ',', default_value = "epoll")]
    pollers: Vec<String>,
    /// The redis-benchmark program
    #[arg(long, value_name = "PATH", default_value = "redis-benchmark")]
    program: PathBuf,
    /// Tests [default: the default tests of redis-benchmark]
    #[arg(short, long = "test", value_delimiter = ',')]
    tests: Vec<String>,
    /// Requests of a test
    #[arg(short = 'n', long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    requests: u32,
    /// Connections
    #[arg(short, long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    connections: u32,
    /// Requests that a connection sends before it waits for the replies
    #[arg(short = 'P', long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pipeline: u32,
    /// Measurements of each test on each server
    #[arg(long, default_value_t = 4)]
    rounds: usize,
}

impl SuiteArgs {
    /// Turns the options into a plan.
    ///
    /// # Errors
    /// If a core cannot be used.
    pub(crate) fn plan(&self) -> Result<suite::Plan> {
        Ok(suite::Plan {
            setup: self
                .systems
                .setup(&self.pollers, Cores::Apart, self.rounds)?,
            program: self.program.clone(),
            tests: self.tests.clone(),
            requests: self.requests,
            connections: self.connections,
            pipeline: self.pipeline,
        })
    }
}

/// The options of `growth`.
#[derive(Debug, Args)]
pub(crate) struct GrowthArgs {
    #[command(flatten)]
    systems: SystemArgs,
    /// Poller of Dovetail
    #[arg(long = "poller", default_value = "epoll")]
    poller: String,
    /// Keys to grow to
    #[arg(long, default_value_t = 8_000_000)]
    keys: u32,
    /// Writes between two measured GETs
    #[arg(long, default_value_t = 16)]
    batch: u32,
    /// Bytes of a value
    #[arg(short = 'd', long, default_value_t = 16)]
    value_size: usize,
}

/// The options of `engine`.
#[derive(Debug, Args)]
pub(crate) struct EngineArgs {
    /// Workloads, or mixes of commands such as get:80+set:20 (see `list`)
    #[arg(
        long = "workload",
        value_delimiter = ',',
        default_value = "ping,get,set,incr,mset10,mget10,mixed80:20"
    )]
    workloads: Vec<String>,
    /// Connections; each sends requests in every turn
    #[arg(short, long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    connections: u32,
    /// Requests that arrive together on a connection
    #[arg(short = 'P', long, value_delimiter = ',', default_value = "1,16,64")]
    pipeline: Vec<usize>,
    /// Bytes of a value
    #[arg(short = 'd', long, default_value_t = 16)]
    value_size: usize,
    /// Keys to choose from; all exist before the load starts
    #[arg(long, default_value_t = 1_000_000)]
    keys: u32,
    /// Measurements of each workload
    #[arg(long, default_value_t = 20)]
    rounds: usize,
    /// Seed of all random choices
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

impl EngineArgs {
    /// Turns the options into a plan.
    ///
    /// # Errors
    /// If a workload is unknown.
    pub(crate) fn plan(&self) -> Result<engine::Plan> {
        Ok(engine::Plan {
            workloads: parse_workloads(&self.workloads)?,
            depths: self.pipeline.iter().map(|&depth| depth.max(1)).collect(),
            connections: self.connections,
            value_bytes: self.value_size,
            keys: self.keys,
            rounds: self.rounds,
            seed: self.seed,
        })
    }
}

/// The options of `serve`.
#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    /// The options of the server, and --poller, --own-persistence, --own-ack or --own-link with the name of a part
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) options: Vec<OsString>,
}

/// The options of `null`.
#[derive(Debug, Args)]
pub(crate) struct NullArgs {
    /// The poller
    #[arg(long, default_value = "epoll")]
    pub(crate) poller: String,
    /// The port on 127.0.0.1
    #[arg(long)]
    pub(crate) port: u16,
}

fn parse_workloads(texts: &[String]) -> Result<Vec<Workload>> {
    let workloads = texts.iter().map(|text| Workload::parse(text));
    let workloads: Result<_, String> = workloads.collect();
    workloads.map_err(|text| anyhow!(text))
}

impl SystemArgs {
    /// The user's selection of servers, with the given pollers.
    pub(crate) fn selection(
        &self,
        pollers: &[String],
        null_responder: NullResponderUse,
    ) -> Selection {
        Selection {
            server: self.server.clone(),
            pollers: pollers.to_vec(),
            variants: self.variants.clone(),
            peers: self.peers.clone(),
            only: self.only.clone(),
            null_responder,
        }
    }

    /// The options that select servers, cores and disk, for another command line.
    fn words(&self) -> Vec<String> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let core = |core: Option<usize>| core.map(|core| core.to_string());
        let only = (!self.only.is_empty()).then(|| self.only.join(","));
        let mut options = vec![
            ("--server", path(&self.server)),
            ("--only", only),
            ("--cpu-server", core(self.cpu_server)),
            ("--cpu-client", core(self.cpu_client)),
            ("--dir", path(&self.dir)),
        ];
        options.extend(self.peers.iter().map(|peer| ("--peer", Some(peer.clone()))));
        let variants = self.variants.iter();
        options.extend(variants.map(|one| ("--with", Some(one.text.clone()))));
        let given = options
            .into_iter()
            .filter_map(|(name, value)| Some([name.to_owned(), value?]));
        given.flatten().collect()
    }

    /// The options that every benchmark has. The null responder is not measured.
    fn setup(&self, pollers: &[String], cores: Cores, rounds: usize) -> Result<Setup> {
        Ok(Setup {
            selection: self.selection(pollers, NullResponderUse::Omitted),
            pinning: Pinning::choose(self.cpu_server, self.cpu_client, cores)?,
            rounds: rounds.max(1),
            seed: self.seed,
            directory: self.dir.clone(),
            json: self.json.clone(),
        })
    }
}

impl WireArgs {
    fn workloads(&self) -> Result<Vec<Workload>> {
        let mut workloads = parse_workloads(&self.workloads)?;
        for command in &self.commands {
            let workload = Workload::of_command(command, &self.preloads);
            workloads.push(workload.map_err(|text| anyhow!(text))?);
        }
        Ok(workloads)
    }

    /// Turns the options into a plan.
    ///
    /// # Errors
    /// If a workload is unknown or a core cannot be used.
    pub(crate) fn plan(&self) -> Result<wire::Plan> {
        let cores = if self.same_core {
            Cores::Shared
        } else {
            Cores::Apart
        };
        let null_responder = if self.no_null {
            NullResponderUse::Omitted
        } else {
            NullResponderUse::Measured
        };
        let mut setup = self.systems.setup(&self.pollers, cores, self.rounds)?;
        setup.selection.null_responder = null_responder;
        Ok(wire::Plan {
            setup,
            workloads: self.workloads()?,
            axes: Axes {
                connections: self.connections.clone(),
                pipeline: self.pipeline.clone(),
                value_bytes: self.value_size.clone(),
            },
            combine: if self.cross {
                Combine::Cross
            } else {
                Combine::OneAtATime
            },
            keys: self.keys.max(1),
            distribution: self.distribution,
            limit: match self.requests {
                Some(requests) => Limit::Requests(requests),
                None => Limit::Time(Duration::try_from_secs_f64(self.seconds)?),
            },
            counter: if self.no_syscalls {
                None
            } else {
                SyscallCounter::available()
            },
        })
    }
}

impl MemoryArgs {
    /// Turns the options into a plan.
    ///
    /// # Errors
    /// If a core cannot be used.
    pub(crate) fn plan(&self) -> Result<memory::Plan> {
        Ok(memory::Plan {
            setup: self
                .systems
                .setup(slice::from_ref(&self.poller), Cores::Apart, 1)?,
            shapes: self.shapes.clone(),
            keys: self.keys.max(1),
        })
    }
}

impl GrowthArgs {
    /// Turns the options into a plan.
    ///
    /// # Errors
    /// If a core cannot be used.
    pub(crate) fn plan(&self) -> Result<growth::Plan> {
        Ok(growth::Plan {
            setup: self
                .systems
                .setup(slice::from_ref(&self.poller), Cores::Shared, 1)?,
            keys: self.keys.max(1),
            batch: self.batch.max(1),
            value_bytes: self.value_size,
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn command_line_is_well_formed() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn lists_are_separated_by_commas() {
        let line = [
            "bench",
            "wire",
            "-c",
            "50,1",
            "-P",
            "64",
            "--workload",
            "get,get:1+set:1",
        ];
        let Task::Wire(args) = CommandLine::try_parse_from(line).unwrap().task else {
            panic!("expected the wire subcommand");
        };
        let plan = args.plan().unwrap();
        assert_eq!(plan.axes.connections, [50, 1]);
        assert_eq!(plan.workloads.len(), 2);
    }

    #[test]
    fn unknown_workload_is_refused() {
        let line = ["bench", "wire", "--workload", "frobnicate"];
        let Task::Wire(args) = CommandLine::try_parse_from(line).unwrap().task else {
            panic!("expected the wire subcommand");
        };
        assert!(args.plan().is_err());
    }
}
