//! A sentinel as a program of a simulated cluster. It can crash while it saves its configuration file.

use super::promises::{SavedState, SentinelHistory};
use super::{CrashKind, Program, StartInfo};
use crate::sim::SimDisk;
use dovetail_base::{ConnId, Endpoint, Micros, Now};
use dovetail_resp::ReplyBuf;
use dovetail_seam::error::ErrorKind;
use dovetail_seam::host::{HostError, Lookup, ProcessInfo, ProcessStats, StopSignal};
use dovetail_seam::log_event::{LogEvent, LogLevel};
use dovetail_seam::machine::{ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Event, SystemError};
use dovetail_sentinel::{Config, ScriptEnd, Sentinel, SentinelHost, SentinelOptions};
use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::rc::Rc;

/// The port of every sentinel; each has a machine of its own.
const PORT: u16 = 26379;

/// A crash while the process saves its configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrashAtSave {
    /// The number of saves that still succeed.
    pub saves_before: u64,
    /// Whether the last save reaches the disk.
    pub is_written: bool,
}

/// The process of a simulated sentinel.
#[derive(Debug)]
struct SentinelProcess {
    disk: SimDisk,
    history: SentinelHistory,
    /// What its configuration file contains.
    saved: SavedState,
    /// The epoch in which it has last voted for itself.
    candidate_epoch: u64,
    planned_crash: Option<CrashAtSave>,
    /// The file cannot be written.
    is_read_only: bool,
    /// How many times the sentinel has logged that it cannot save.
    complaints: u32,
    /// It has crashed in this iteration: nothing leaves any more.
    has_crashed: bool,
    ip: IpAddr,
    lines: Vec<String>,
}

impl SentinelProcess {
    fn file() -> PathBuf {
        [SimDisk::HOME, "sentinel.conf"].iter().collect()
    }

    fn read_file(&self) -> Vec<u8> {
        let file = self.disk.peek(&Self::file());
        file.expect("it is never removed")
    }

    /// Counts a save, and crashes if that is planned. Returns whether the save reaches the disk.
    fn count_save(&mut self) -> bool {
        match &mut self.planned_crash {
            _ if self.has_crashed => false,
            None => true,
            Some(crash) if crash.saves_before > 0 => {
                crash.saves_before -= 1;
                true
            }
            Some(crash) => {
                let is_written = crash.is_written;
                let when = if is_written { "after" } else { "before" };
                self.lines
                    .push(format!("crashes {when} its new configuration is on disk"));
                self.has_crashed = true;
                is_written
            }
        }
    }

    /// Learns from the log who is elected, and whether the file can be written.
    fn on_event_line(&mut self, line: &str) {
        self.complaints += u32::from(line.contains("not able to save"));
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["+vote-for-leader", candidate, epoch] if candidate == self.saved.id => {
                self.candidate_epoch = epoch.parse().expect("an epoch");
            }
            ["+elected-leader", ..] if !self.has_crashed => {
                self.history.record_leader(self.candidate_epoch, self.ip);
            }
            _ => {}
        }
    }
}

/// A program that runs a sentinel. Clones are handles to the same program.
#[derive(Clone, Debug)]
pub struct SentinelProgram(Rc<RefCell<SentinelProcess>>);

impl SentinelProgram {
    /// A sentinel with these lines in its configuration file. It reports to `history`.
    #[must_use]
    pub fn new(lines: &[&str], history: &SentinelHistory) -> Self {
        let disk = SimDisk::new(0);
        disk.put_file(&SentinelProcess::file(), lines.join("\n").as_bytes());
        Self(Rc::new(RefCell::new(SentinelProcess {
            disk,
            history: history.clone(),
            saved: SavedState::default(),
            candidate_epoch: 0,
            planned_crash: None,
            is_read_only: false,
            complaints: 0,
            has_crashed: false,
            ip: IpAddr::from([0, 0, 0, 0]),
            lines: Vec::new(),
        })))
    }

    /// Lets the process crash while it saves its configuration file, unless all faults end before.
    pub fn plan_crash(&self, crash: CrashAtSave) {
        self.0.borrow_mut().planned_crash = Some(crash);
    }

    /// Makes the configuration file read-only from now on.
    pub fn protect_file(&self) {
        self.0.borrow_mut().is_read_only = true;
    }

    /// How many times the sentinel has logged that it cannot save its configuration.
    #[must_use]
    pub fn complaints(&self) -> u32 {
        self.0.borrow().complaints
    }
}

impl Program for SentinelProgram {
    fn start(&mut self, start: StartInfo) -> Box<dyn Machine> {
        let mut process = self.0.borrow_mut();
        process.ip = start.ip;
        process.has_crashed = false;
        let file = process.read_file();
        drop(process);
        let mut server = dovetail_config::Config::default();
        server.network.port = PORT;
        server.network.protected_mode = false;
        let parts = SentinelOptions {
            host: Box::new(SimSentinelHost(Rc::clone(&self.0))),
            config: Config::read(&file, &mut |_| false)
                .expect("a sentinel reads what it has written"),
            seed: start.seed,
            server,
            identity: ProcessInfo::default(),
        };
        let sentinel = Sentinel::new(parts, start.now).expect("it has no rules for users");
        Box::new(WatchedSentinel {
            sentinel,
            process: Rc::clone(&self.0),
        })
    }

    fn port(&self) -> Option<u16> {
        Some(PORT)
    }

    fn take_lines(&mut self) -> Vec<String> {
        std::mem::take(&mut self.0.borrow_mut().lines)
    }

    fn on_repair(&mut self) {
        self.0.borrow_mut().planned_crash = None;
    }

    fn on_end(&mut self, crash: CrashKind) {
        let mut process = self.0.borrow_mut();
        process.planned_crash = None;
        match crash {
            CrashKind::Process => process.disk.crash_process(),
            CrashKind::Power => process.disk.crash_power(),
        }
    }
}

/// A sentinel whose messages are checked before they leave. Nothing leaves after it has crashed.
struct WatchedSentinel {
    sentinel: Sentinel,
    process: Rc<RefCell<SentinelProcess>>,
}

impl WatchedSentinel {
    fn has_crashed(&self) -> bool {
        self.process.borrow().has_crashed
    }
}

impl Machine for WatchedSentinel {
    fn start(&mut self, now: Now, poller: &'static str, out: &mut Outbox) {
        self.sentinel.start(now, poller, out);
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        self.sentinel.on_event(now, event, out);
        if self.has_crashed() {
            out.actions.clear();
        }
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        self.sentinel.on_connect_started(ticket, result);
    }

    fn end_iteration(&mut self, now: Now, out: &mut Outbox) {
        self.sentinel.end_iteration(now, out);
        if self.has_crashed() {
            out.actions.clear();
        }
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        let process = self.process.borrow();
        self.sentinel.drain_replies(&mut |conn, message| {
            if process.has_crashed {
                message.clear(usize::MAX);
                return 0;
            }
            let history = &process.history;
            let saved = &process.saved;
            history.check_message(saved, &message.to_vec());
            send(conn, message)
        });
    }

    fn wait_timeout(&mut self, now: Now) -> Option<Micros> {
        self.sentinel.wait_timeout(now)
    }

    fn is_finished(&self) -> bool {
        self.sentinel.is_finished() || self.has_crashed()
    }

    fn check(&self) {
        self.sentinel.check();
    }
}

/// The `SentinelHost` that the sentinel uses.
#[derive(Debug)]
struct SimSentinelHost(Rc<RefCell<SentinelProcess>>);

/// The error of calls that the simulation does not support.
const NOT_HERE: &str = "not available in the simulation";

impl SentinelHost for SimSentinelHost {
    fn log(&mut self, event: LogEvent, line: &str) {
        let mut process = self.0.borrow_mut();
        process.on_event_line(line);
        if event.level >= LogLevel::Notice {
            process.lines.push(line.to_owned());
        }
    }

    fn take_signals(&mut self) -> Vec<StopSignal> {
        Vec::new()
    }

    fn process_stats(&mut self) -> ProcessStats {
        ProcessStats::default()
    }

    fn resolve(&mut self, name: &str, port: u16) -> Lookup {
        match name.parse() {
            Ok(ip) => Lookup::Known(Endpoint::Ip(SocketAddr::new(ip, port))),
            Err(_) => Lookup::Unknown(HostError::unsupported(NOT_HERE)),
        }
    }

    fn own_address(&mut self, _peer: &Endpoint) -> Option<IpAddr> {
        Some(self.0.borrow().ip)
    }

    fn save(&mut self, edit: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Result<(), HostError> {
        let mut process = self.0.borrow_mut();
        if process.is_read_only {
            // It may tell others about epochs that are not in its file, but it must not vote.
            process.saved.epoch = u64::MAX;
            process.saved.config_epoch = u64::MAX;
            return Err(HostError::new(ErrorKind::Io, "Read-only file system"));
        }
        if process.count_save() {
            let new = edit(&process.read_file());
            process.disk.put_file(&SentinelProcess::file(), &new);
            process.saved = SavedState::read(&new);
            let SavedState {
                config_epoch,
                address,
                ..
            } = &process.saved;
            if !address.is_empty() {
                process.history.record_address(*config_epoch, address);
            }
        }
        Ok(())
    }

    fn is_script(&mut self, _path: &str) -> bool {
        false
    }

    fn run_script(&mut self, _path: &str, _arguments: &[String]) -> Result<u32, HostError> {
        Err(HostError::unsupported(NOT_HERE))
    }

    fn script_ends(&mut self) -> Vec<(u32, ScriptEnd)> {
        Vec::new()
    }

    fn kill_script(&mut self, _pid: u32) {}

    fn crash(&mut self) {
        self.0.borrow_mut().has_crashed = true;
    }
}
