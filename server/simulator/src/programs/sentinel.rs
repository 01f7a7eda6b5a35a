//! A sentinel on a simulated machine.

use super::{Report, Reporter};
use crate::parts::{CrashKind, Program, StartInfo};
use dovetail_base::Endpoint;
use dovetail_seam::host::{HostError, Lookup, ProcessInfo, ProcessStats, StopSignal};
use dovetail_seam::log_event::LogEvent;
use dovetail_seam::machine::Machine;
use dovetail_sentinel::{Config, ScriptEnd, Sentinel, SentinelHost, SentinelOptions};
use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

/// A program that runs a sentinel.
#[derive(Debug)]
pub(crate) struct SentinelProgram {
    /// The configuration file. A sentinel syncs it at each change, so no crash damages it.
    file: Rc<RefCell<Vec<u8>>>,
    reporter: Reporter,
}

impl SentinelProgram {
    pub(crate) const PORT: u16 = 26379;

    pub(crate) fn new(lines: &[String], reporter: Reporter) -> Self {
        let file = Rc::new(RefCell::new(lines.join("\n").into_bytes()));
        Self { file, reporter }
    }

    /// Checks the lines of a configuration file.
    pub(crate) fn check(lines: &[String]) -> Result<(), String> {
        read(lines.join("\n").as_bytes()).map(drop)
    }

    fn sentinel(&self, start: StartInfo) -> Result<Sentinel, String> {
        let config = read(&self.file.borrow())?;
        let mut server = dovetail_config::Config::default();
        server.network.port = Self::PORT;
        server.network.protected_mode = false;

        let host = Host {
            file: Rc::clone(&self.file),
            reporter: self.reporter.clone(),
            ip: start.ip,
            signals: Vec::new(),
        };
        let options = SentinelOptions {
            host: Box::new(host),
            config,
            server,
            seed: start.seed,
            identity: ProcessInfo::default(),
        };
        Sentinel::new(options, start.now).map_err(|error| error.to_string())
    }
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

/// The process around a sentinel.
#[derive(Debug)]
struct Host {
    file: Rc<RefCell<Vec<u8>>>,
    reporter: Reporter,
    ip: IpAddr,
    signals: Vec<StopSignal>,
}

impl SentinelHost for Host {
    fn log(&mut self, event: LogEvent, line: &str) {
        self.reporter.log(event, line);
    }

    fn save(&mut self, edit: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Result<(), HostError> {
        self.file.replace_with(|old| edit(old));
        Ok(())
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
        std::mem::take(&mut self.signals)
    }

    /// SENTINEL SIMULATE-FAILURE ends the process at its next timer.
    fn crash(&mut self) {
        self.signals.push(StopSignal::Terminate);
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
