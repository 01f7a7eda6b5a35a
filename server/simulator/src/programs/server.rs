//! A server on a simulated machine: the engine with the backends of the real server, on a simulated disk.

use super::{Report, Reporter, unsupported};
use crate::parts::{
    ChildPace, CrashKind, Meter, Program, SimDisk, SimProcess, StartInfo, parse_config, unmeasured,
};
use dovetail_backends::compression::COMPRESSORS;
use dovetail_backends::eviction::POLICIES;
use dovetail_backends::persistence::PERSISTENCE_MODES;
use dovetail_backends::replication::ACK_POLICIES;
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, ListenerId, ListenerPurpose, Micros, Now};
use dovetail_cluster::{BusOptions, ClusterBus, ClusterHost, ClusterRecord, NodeAddress, Settings};
use dovetail_config::Config;
use dovetail_engine::{Engine, EngineOptions};
use dovetail_resp::ReplyBuf;
use dovetail_seam::host::{BusyNotice, HostError, ProcessInfo};
use dovetail_seam::log_event::{self, LogEvent};
use dovetail_seam::machine::{ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Event, SystemError};
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;

const BUS_PORT: u16 = 16379;
/// The time between two steps of the disk and of a forked child.
const DISK_STEP: Micros = Micros::from_millis(1);
/// A job of the disk, or a forked child, takes at most this many steps.
const JOB_STEPS_MAX: u64 = 2;
/// The time between two slices of a script that has exceeded `busy-reply-threshold`. A slice costs real time, so without
/// this pause an endless script would all but stop the simulated clock.
const SLOW_SCRIPT_PAUSE: Micros = Micros::from_millis(100);
/// A server allocates each database at its start, in the memory of the test.
const DATABASES_MAX: u32 = 65_536;

/// A program that runs a server.
#[derive(Debug)]
pub(crate) struct ServerProgram {
    disk: SimDisk,
    reporter: Reporter,
    process: Option<SimProcess>,
    meter: Option<Rc<Meter>>,
    is_in_cluster: bool,
}

impl ServerProgram {
    pub(crate) const PORT: u16 = 6379;
    /// The default of `cluster-config-file`.
    pub(crate) const NODES_FILE: &str = "nodes.conf";
    /// The default of `quorum-config-file`.
    pub(crate) const QUORUM_FILE: &str = "quorum.conf";

    pub(crate) fn new(disk: SimDisk, directives: &[String], reporter: Reporter) -> Self {
        disk.set_job_steps(0..=JOB_STEPS_MAX);
        disk.put_file(&config_path(), config_text(directives).as_bytes());
        Self {
            disk,
            reporter,
            process: None,
            meter: None,
            is_in_cluster: false,
        }
    }

    /// The configuration that these directives give, or why a simulated server cannot have it.
    pub(crate) fn check(directives: &[String]) -> Result<Config, String> {
        for line in directives.iter().flat_map(|directive| directive.lines()) {
            unsupported::check_line(line)?;
        }
        read_config(config_text(directives).as_bytes())
    }

    fn server(&mut self, start: StartInfo) -> Result<Server, String> {
        let config = read_config(&self.disk.peek(&config_path()).unwrap_or_default())?;
        self.is_in_cluster = config.cluster.cluster_enabled;
        self.reporter.level.set(config.logging.loglevel);
        let mut rng = Rng::new(start.seed);

        let process = SimProcess::new(self.disk.clone(), rng.bits());
        process.set_config_file(&config_path());
        process.set_config_check(|config| {
            check_limits(config).and_then(|()| unsupported::check_values(config))
        });
        process.allow_crashes();
        process.set_pace(ChildPace::AtOnce {
            reported_after: 1 + rng.below(JOB_STEPS_MAX),
        });
        self.meter = Meter::open().map(Rc::new);
        match &self.meter {
            Some(meter) => process.set_meter(Rc::clone(meter)),
            None => process.ignore_memory(),
        }
        self.process = Some(process.clone());

        let _measuring = self.meter.as_ref().map(|meter| meter.enter());
        let cluster = self
            .is_in_cluster
            .then(|| self.bus(&config, rng.bits(), start.now));
        let mut run_id = [0_u8; 20];
        rng.fill(&mut run_id);
        let options = EngineOptions {
            config,
            host: process.host(),
            identity: ProcessInfo {
                pid: 1,
                config_file: config_path().display().to_string(),
                run_id: run_id.map(|byte| format!("{byte:02x}")).concat(),
                ..ProcessInfo::default()
            },
            disk: Rc::new(RefCell::new(self.disk.clone())),
            persistence: PERSISTENCE_MODES,
            policies: POLICIES,
            compressors: COMPRESSORS,
            ack_policies: ACK_POLICIES,
            cluster: cluster.transpose()?,
            ..dovetail_engine::options(rng.bits())
        };

        Ok(Server {
            engine: Engine::new(options).map_err(|error| error.to_string())?,
            process,
            disk: self.disk.clone(),
            reporter: self.reporter.clone(),
            has_slow_script: false,
        })
    }

    fn bus(&self, config: &Config, seed: u64, now: Now) -> Result<Box<ClusterBus>, String> {
        let path = Path::new(SimDisk::HOME).join(Self::NODES_FILE);
        let file = self.disk.peek(&path).unwrap_or_default();
        let options = BusOptions {
            record: ClusterRecord::read(&file).map_err(|error| error.to_string())?,
            host: Box::new(BusHost {
                disk: self.disk.clone(),
                path,
                reporter: self.reporter.clone(),
            }),
            settings: Settings::from_config(config),
            address: NodeAddress::from_config(config),
            seed,
            tls: false,
        };
        Ok(Box::new(ClusterBus::new(options, now)))
    }
}

fn config_path() -> PathBuf {
    Path::new(SimDisk::HOME).join("dovetail.conf")
}

fn config_text(directives: &[String]) -> String {
    let directives = directives.join("\n");
    format!("protected-mode no\ndir {}\n{directives}\n", SimDisk::HOME)
}

fn read_config(text: &[u8]) -> Result<Config, String> {
    let config = parse_config(text).map_err(|error| error.to_string())?;
    check_limits(&config)?;
    Ok(config)
}

/// Refuses the values that a simulated server cannot run with, at its start and in CONFIG SET.
fn check_limits(config: &Config) -> Result<(), &'static str> {
    if config.network.io_threads.0 != Some(1) {
        return Err("a simulated server has one thread, so io-threads must be 1");
    }
    if config.memory.maxmemory.is_auto {
        return Err("a simulated machine has no memory size, so maxmemory cannot be auto");
    }
    if config.process.dir.to_text() != SimDisk::HOME {
        return Err("a simulated server cannot change its directory");
    }
    if config
        .limits
        .databases
        .max(config.cluster.cluster_databases)
        > DATABASES_MAX
    {
        return Err("a simulated server has at most 65536 databases");
    }
    // Simulated time stands still while a script runs, so only this limit interrupts an endless one.
    if !(1..=60_000).contains(&config.limits.busy_reply_threshold_ms) {
        return Err("on a simulated server, busy-reply-threshold must be between 1 and 60000");
    }
    Ok(())
}

impl Program for ServerProgram {
    fn start(&mut self, start: StartInfo) -> Box<dyn Machine> {
        let server = self.server(start);
        self.reporter.started(server)
    }

    fn port(&self) -> Option<u16> {
        Some(Self::PORT)
    }

    fn listeners(&self) -> Vec<(ListenerId, u16)> {
        let mut listeners = vec![(ListenerId::clients(0), Self::PORT)];
        if self.is_in_cluster {
            let purpose = ListenerPurpose::ClusterBus;
            listeners.push((ListenerId { purpose, number: 1 }, BUS_PORT));
        }
        listeners
    }

    fn meter(&self) -> Option<Rc<Meter>> {
        self.meter.clone()
    }

    fn tick(&mut self) -> bool {
        self.disk.tick();
        if let Some(process) = &self.process {
            process.tick();
        }
        // `Server::wait_timeout` asks for the next step. It also knows the jobs that this iteration starts.
        false
    }

    fn take_stall(&mut self) -> Option<Micros> {
        self.process.as_ref()?.take_sleep()
    }

    fn take_notice(&mut self) -> Option<BusyNotice> {
        self.process.as_ref()?.take_notice()
    }

    fn on_end(&mut self, crash: CrashKind) {
        self.process = None;
        self.meter = None;
        match crash {
            CrashKind::Process => self.disk.crash_process(),
            CrashKind::Power => self.disk.crash_power(),
        }
        self.reporter.send(Report::Ended);
    }
}

/// A running server.
struct Server {
    engine: Engine,
    process: SimProcess,
    disk: SimDisk,
    reporter: Reporter,
    /// Set from the report of a slow script until that script ends.
    has_slow_script: bool,
}

impl Machine for Server {
    fn start(&mut self, now: Now, poller: &'static str, out: &mut Outbox) {
        self.engine.start(now, poller, out);
    }

    fn begin_iteration(&mut self, out: &mut Outbox) {
        self.engine.begin_iteration(out);
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        self.engine.on_event(now, event, out);
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        self.engine.on_connect_started(ticket, result);
    }

    fn end_iteration(&mut self, now: Now, out: &mut Outbox) {
        if !self.process.has_crashed() {
            self.engine.end_iteration(now, out);
        }

        let _unmeasured = unmeasured();
        self.reporter
            .level
            .set(self.engine.config().logging.loglevel);
        for (event, line) in self.process.take_lines() {
            if event.name == log_event::SCRIPT_BLOCKS.name {
                self.has_slow_script = true;
            }
            self.reporter.log(event, &line);
        }
        if let Some(why) = self.engine.failure() {
            self.reporter.send(Report::Failed(why.to_owned()));
        }
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        // After DEBUG SLEEP, the replies leave when the process wakes up.
        if !self.process.has_crashed() && !self.process.is_asleep() {
            self.engine.drain_replies(send);
        }
    }

    fn wait_timeout(&mut self, now: Now) -> Option<Micros> {
        let mut timeout = self.engine.wait_timeout(now);
        if !self.engine.is_busy() {
            self.has_slow_script = false;
        }

        if self.has_slow_script {
            timeout = Some(SLOW_SCRIPT_PAUSE);
        } else if self.disk.is_busy() || self.process.has_child() {
            timeout = Some(timeout.unwrap_or(DISK_STEP).min(DISK_STEP));
        }
        timeout
    }

    fn is_finished(&self) -> bool {
        self.engine.is_finished() || self.process.has_crashed()
    }
}

/// Gives the cluster bus its log and `nodes.conf`.
#[derive(Debug)]
struct BusHost {
    disk: SimDisk,
    path: PathBuf,
    reporter: Reporter,
}

impl ClusterHost for BusHost {
    fn log(&mut self, event: LogEvent, line: &str) {
        self.reporter.log(event, line);
    }

    fn save(&mut self, text: &str) -> Result<(), HostError> {
        self.disk.put_file(&self.path, text.as_bytes());
        Ok(())
    }
}
