//! A sentinel on a simulated machine.

use super::{Report, Reporter};
use crate::parts::{CrashKind, Program, SimDisk, StartInfo};
use dovetail_base::{ConnId, Endpoint, Micros, Now};
use dovetail_config::LogLevel;
use dovetail_resp::ReplyBuf;
use dovetail_seam::host::{HostError, Lookup, ProcessInfo, ProcessStats, StopSignal};
use dovetail_seam::log_event::LogEvent;
use dovetail_seam::machine::{ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Event, SystemError};
use dovetail_sentinel::{Config, ScriptEnd, Sentinel, SentinelHost, SentinelOptions};
use std::cell::Cell;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// A program that runs a sentinel.
#[derive(Debug)]
pub(crate) struct SentinelProgram {
    /// The disk with the configuration file. A sentinel syncs that at each change, so no crash damages it.
    disk: SimDisk,
    reporter: Reporter,
}

impl SentinelProgram {
    pub(crate) const PORT: u16 = 26379;
    /// The name of the configuration file.
    pub(crate) const FILE: &str = "sentinel.conf";

    pub(crate) fn new(disk: SimDisk, lines: &[String], reporter: Reporter) -> Self {
        disk.put_file(&config_path(), lines.join("\n").as_bytes());
        Self { disk, reporter }
    }

    /// Checks the lines of a configuration file.
    pub(crate) fn check(lines: &[String]) -> Result<(), String> {
        read(lines.join("\n").as_bytes()).map(drop)
    }

    fn sentinel(&self, start: StartInfo) -> Result<Running, String> {
        let config = read(&self.disk.peek(&config_path()).unwrap_or_default())?;
        let mut server = dovetail_config::Config::default();
        server.network.port = Self::PORT;
        server.network.protected_mode = false;

        let has_crashed = Rc::default();
        let host = Host {
            disk: self.disk.clone(),
            reporter: self.reporter.clone(),
            ip: start.ip,
            has_crashed: Rc::clone(&has_crashed),
        };
        let options = SentinelOptions {
            host: Box::new(host),
            config,
            server,
            seed: start.seed,
            identity: ProcessInfo::default(),
        };
        let sentinel = Sentinel::new(options, start.now).map_err(|error| error.to_string())?;
        Ok(Running {
            sentinel,
            has_crashed,
        })
    }
}

fn config_path() -> PathBuf {
    Path::new(SimDisk::HOME).join(SentinelProgram::FILE)
}

/// Reads a configuration file. A simulated machine has no scripts.
fn read(file: &[u8]) -> Result<Config, String> {
    Config::read(file, &mut |_| false).map_err(|error| error.to_string())
}

impl Program for SentinelProgram {
    fn start(&mut self, start: StartInfo) -> Box<dyn Machine> {
        self.reporter.started(self.sentinel(start))
    }

    fn port(&self) -> Option<u16> {
        Some(Self::PORT)
    }

    fn on_end(&mut self, _crash: CrashKind) {
        self.reporter.send(Report::Ended);
    }
}

/// A running sentinel.
struct Running {
    sentinel: Sentinel,
    /// SENTINEL SIMULATE-FAILURE has ended the process in this iteration, so nothing leaves it any more.
    has_crashed: Rc<Cell<bool>>,
}

impl Machine for Running {
    fn start(&mut self, now: Now, poller: &'static str, out: &mut Outbox) {
        self.sentinel.start(now, poller, out);
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        self.sentinel.on_event(now, event, out);
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        self.sentinel.on_connect_started(ticket, result);
    }

    fn end_iteration(&mut self, now: Now, out: &mut Outbox) {
        self.sentinel.end_iteration(now, out);
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        if !self.has_crashed.get() {
            self.sentinel.drain_replies(send);
        }
    }

    fn wait_timeout(&mut self, now: Now) -> Option<Micros> {
        self.sentinel.wait_timeout(now)
    }

    fn is_finished(&self) -> bool {
        self.sentinel.is_finished() || self.has_crashed.get()
    }
}

/// The process around a sentinel.
#[derive(Debug)]
struct Host {
    disk: SimDisk,
    reporter: Reporter,
    ip: IpAddr,
    has_crashed: Rc<Cell<bool>>,
}

impl SentinelHost for Host {
    fn log(&mut self, event: LogEvent, line: &str) {
        self.reporter.log(event, line);
    }

    fn save(&mut self, edit: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Result<(), HostError> {
        let old = self.disk.peek(&config_path()).unwrap_or_default();
        self.disk.put_file(&config_path(), &edit(&old));
        Ok(())
    }

    fn log_level(&self) -> LogLevel {
        self.reporter.level.get()
    }

    fn set_log_level(&mut self, level: LogLevel) {
        self.reporter.level.set(level);
    }

    fn own_address(&mut self, _peer: &Endpoint) -> Option<IpAddr> {
        Some(self.ip)
    }

    fn resolve(&mut self, name: &str, port: u16) -> Lookup {
        let Ok(ip) = name.parse() else {
            return Lookup::Unknown(HostError::unsupported("the simulator has no host names"));
        };
        Lookup::Known(Endpoint::Ip(SocketAddr::new(ip, port)))
    }

    fn process_stats(&mut self) -> ProcessStats {
        ProcessStats::default()
    }

    fn take_signals(&mut self) -> Vec<StopSignal> {
        Vec::new()
    }

    fn crash(&mut self) {
        self.has_crashed.set(true);
    }

    fn is_script(&mut self, _path: &str) -> bool {
        false
    }

    fn run_script(&mut self, _path: &str, _arguments: &[String]) -> Result<u32, HostError> {
        Err(HostError::unsupported("the simulator runs no programs"))
    }

    fn kill_script(&mut self, _pid: u32) {}

    fn script_ends(&mut self) -> Vec<(u32, ScriptEnd)> {
        Vec::new()
    }
}
