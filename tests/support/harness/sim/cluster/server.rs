//! A server as a program of a simulated cluster, with its engine, disk and configuration file.

use super::bus::{BUS_PORT, Process};
use super::{CrashKind, Program, SlotHistory, StartInfo};
use crate::sim::{ChildPace, SimBlocks, SimDisk, SimDns, SimLog, SimProcess, SimTopic};
use dovetail_backends::cold::value_log::{LogSizes, LogStore};
use dovetail_backends::eviction::POLICIES as EVICTION_POLICIES;
use dovetail_backends::persistence::PERSISTENCE_MODES;
use dovetail_backends::replication::ACK_POLICIES;
use dovetail_base::{ConnId, ListenerId, ListenerPurpose, Micros, Now};
use dovetail_cluster::Settings;
use dovetail_config::Config;
use dovetail_engine::{Engine, EngineOptions, options};
use dovetail_resp::ReplyBuf;
use dovetail_seam::cold::ColdStore;
use dovetail_seam::host::{BusyNotice, ProcessInfo};
use dovetail_seam::machine::{ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Event, SystemError};
use dovetail_seam::replication::{AckPolicyEntry, OpenLink};
use dovetail_simulator::parts::parse_config;
use std::cell::RefCell;
use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::LazyLock;

/// The maximum number of ticks until the disk runs a job.
const JOB_STEPS_MAX: u64 = 2;

/// The port of every server; each has a machine of its own.
const PORT: u16 = 6379;
/// The largest number of ticks until the end of a child is reported: sending a snapshot can take
/// this long.
const CHILD_STEPS_MAX: u64 = 400;

/// The built-in policies, and `one-replica`. With four copies or more, that is no majority: replies wait for a replica, but
/// failovers and slot migrations are those of `async`. So a test can demand that they lose nothing.
static POLICIES: LazyLock<Vec<AckPolicyEntry>> = LazyLock::new(|| {
    let one_replica = AckPolicyEntry::new("one-replica", |_, parameters| {
        let all = ACK_POLICIES.iter().find(|row| row.name == "all");
        (all.expect("it is built in").open)(2, parameters)
    });
    [ACK_POLICIES, &[one_replica]].concat()
});

struct LinkOpener(Box<dyn Fn() -> OpenLink>);

impl fmt::Debug for LinkOpener {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("LinkOpener")
    }
}

/// A program that runs a server.
#[derive(Debug)]
pub struct ServerProgram {
    disk: SimDisk,
    process: Option<SimProcess>,
    used_memory: u64,
    /// The settings and the process of the cluster bus, if the server is a node of a cluster.
    bus: Option<(Settings, Rc<RefCell<Process>>)>,
    /// The disk for cold values, if the server is tiered.
    cold: Option<SimBlocks>,
    link: Option<LinkOpener>,
    dns: SimDns,
    lives: u32,
}

impl ServerProgram {
    /// A server with these lines in its configuration file, and a disk with this seed.
    #[must_use]
    pub fn new(seed: u64, lines: &[&str]) -> Self {
        let disk = SimDisk::new(seed);
        disk.set_job_steps(0..=JOB_STEPS_MAX);
        let mut text = format!(
            "port {PORT}\nprotected-mode no\nenable-debug-command yes\ndir {}\n",
            SimDisk::HOME
        );
        for line in lines {
            text.push_str(line);
            text.push('\n');
        }
        disk.put_file(&Self::config_file(), text.as_bytes());
        Self {
            disk,
            process: None,
            used_memory: 0,
            bus: None,
            cold: None,
            link: None,
            dns: SimDns::default(),
            lives: 0,
        }
    }

    /// The same server in a process that always seems to use this many bytes, so that a lower `maxmemory` evicts all it may.
    #[must_use]
    pub fn with_used_memory(self, used_memory: u64) -> Self {
        Self {
            used_memory,
            ..self
        }
    }

    /// The same server as a node of a cluster. It reports to `history`.
    #[must_use]
    pub fn in_cluster(self, settings: Settings, history: &SlotHistory) -> Self {
        Self {
            bus: Some((settings, Process::new(history))),
            ..self
        }
    }

    /// The same server with its cold values on this disk. The test must advance the disk, and wake the server with requests.
    #[must_use]
    pub fn with_cold_disk(self, cold: Option<SimBlocks>) -> Self {
        Self { cold, ..self }
    }

    /// The same server with this replication log.
    #[must_use]
    pub fn with_log(self, log: &SimLog) -> Self {
        let log = log.clone();
        self.with_link(move || log.link())
    }

    /// The same server with a replication link. It calls `open` at each start.
    #[must_use]
    pub fn with_link(self, open: impl Fn() -> OpenLink + 'static) -> Self {
        Self {
            link: Some(LinkOpener(Box::new(open))),
            ..self
        }
    }

    /// The same server with this name server.
    #[must_use]
    pub fn with_dns(self, dns: &SimDns) -> Self {
        Self {
            dns: dns.clone(),
            ..self
        }
    }

    /// Its disk, to inject faults.
    #[must_use]
    pub fn disk(&self) -> SimDisk {
        self.disk.clone()
    }

    /// Removes all files but the configuration from the disk of a server that does not run.
    ///
    /// # Panics
    /// When it is not the disk of a server.
    pub fn wipe(disk: &SimDisk) {
        let config = disk.peek(&Self::config_file()).expect("a server's disk");
        disk.wipe();
        disk.put_file(&Self::config_file(), &config);
    }

    /// The path of the configuration file on a server's disk.
    #[must_use]
    pub fn config_file() -> PathBuf {
        [SimDisk::HOME, "dovetail.conf"].iter().collect()
    }
}

impl Program for ServerProgram {
    fn start(&mut self, start: StartInfo) -> Box<dyn Machine> {
        let seed = start.seed;
        let path = Self::config_file();
        let text = self.disk.peek(&path).expect("it is never removed");
        let config = read_config(&text);
        let process = SimProcess::new(self.disk.clone(), seed);
        process.set_used_memory(self.used_memory);
        process.set_config_file(&path);
        let dns = self.dns.clone();
        process.set_name_server(move |name, port| dns.resolve(name, port));
        process.set_pace(ChildPace::AtOnce {
            reported_after: seed % CHILD_STEPS_MAX,
        });
        self.lives += 1;
        let bus = self.bus.as_ref();
        let bus = bus.map(|(settings, bus)| Process::start_bus(bus, settings.clone(), start));
        let store =
            |io| Box::new(LogStore::new(Box::new(io), LogSizes::TINY)) as Box<dyn ColdStore>;
        let change_sink = (!config.cdc.url.is_empty()).then(|| SimTopic::current().sink());
        let options = EngineOptions {
            config,
            host: process.host(),
            identity: ProcessInfo {
                pid: 100 + self.lives,
                config_file: path.display().to_string(),
                run_id: format!("{seed:040x}"),
                ..ProcessInfo::default()
            },
            disk: Rc::new(RefCell::new(self.disk.clone())),
            persistence: PERSISTENCE_MODES,
            policies: EVICTION_POLICIES,
            ack_policies: &POLICIES,
            replication_link: self.link.as_ref().map(|open| open.0()),
            change_sink,
            cluster: bus.map(Box::new),
            cold: self.cold.clone().map(store),
            ..options(seed)
        };
        self.process = Some(process);
        let engine = Engine::new(crate::tiered::apply(options)).expect("nothing is renamed");
        let bus = self.bus.as_ref().map(|(_, process)| Rc::clone(process));
        Box::new(WatchedServer { engine, bus })
    }

    fn listeners(&self) -> Vec<(ListenerId, u16)> {
        let bus = ListenerId {
            purpose: ListenerPurpose::ClusterBus,
            number: 1,
        };
        let bus = self.bus.iter().map(|_| (bus, BUS_PORT));
        std::iter::once((ListenerId::clients(0), PORT))
            .chain(bus)
            .collect()
    }

    fn port(&self) -> Option<u16> {
        Some(PORT)
    }

    fn tick(&mut self) -> bool {
        self.disk.tick();
        let Some(process) = &self.process else {
            return false;
        };
        process.tick();
        let is_saving = self
            .bus
            .as_ref()
            .is_some_and(|(_, bus)| bus.borrow_mut().tick());
        is_saving || self.disk.is_busy() || process.has_child()
    }

    fn take_lines(&mut self) -> Vec<String> {
        let lines = self.process.as_ref().map(SimProcess::take_lines);
        let lines = lines.unwrap_or_default().into_iter();
        let mut lines: Vec<String> = lines.map(|(_, line)| line).collect();
        if let Some((_, bus)) = &self.bus {
            lines.extend(bus.borrow_mut().take_lines());
        }
        lines
    }

    fn take_stall(&mut self) -> Option<Micros> {
        self.process.as_ref()?.take_sleep()
    }

    fn take_disk_stall(&mut self) -> Option<Micros> {
        self.disk.take_stall()
    }

    fn take_notice(&mut self) -> Option<BusyNotice> {
        self.process.as_ref()?.take_notice()
    }

    fn on_end(&mut self, crash: CrashKind) {
        self.process = None;
        if let Some((_, bus)) = &self.bus {
            bus.borrow_mut().end();
        }
        match crash {
            CrashKind::Process => self.disk.crash_process(),
            CrashKind::Power => self.disk.crash_power(),
        }
    }
}

/// A running server. Its deadlines are checked, and in a cluster also the messages of its bus before they leave.
struct WatchedServer {
    engine: Engine,
    bus: Option<Rc<RefCell<Process>>>,
}

impl Machine for WatchedServer {
    fn start(&mut self, now: Now, poller: &'static str, out: &mut Outbox) {
        self.engine.start(now, poller, out);
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        self.engine.on_event(now, event, out);
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        self.engine.on_connect_started(ticket, result);
    }

    fn end_iteration(&mut self, now: Now, out: &mut Outbox) {
        self.engine.end_iteration(now, out);
        self.engine.check_deadlines();
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        let Some(bus) = &self.bus else {
            return self.engine.drain_replies(send);
        };
        let process = bus.borrow();
        self.engine.drain_replies(&mut |conn, output| {
            if output.to_vec().starts_with(b"RCmb") {
                process.send(conn, output, send)
            } else {
                send(conn, output)
            }
        });
    }

    fn wait_timeout(&mut self, now: Now) -> Option<Micros> {
        let timeout = self.engine.wait_timeout(now);
        let bus = self.bus.as_ref();
        bus.map_or(timeout, |bus| bus.borrow().limit_sleep(timeout))
    }

    fn is_finished(&self) -> bool {
        let bus = self.bus.as_ref();
        self.engine.is_finished() || bus.is_some_and(|bus| bus.borrow().has_crashed())
    }

    fn check(&self) {
        self.engine.check();
    }

    fn check_without_data(&self) {
        self.engine.check_without_data();
    }
}

/// The configuration that a file with this text gives.
///
/// # Panics
/// When the text is invalid.
#[must_use]
pub fn read_config(text: &[u8]) -> Config {
    parse_config(text).expect("the configuration is valid")
}
