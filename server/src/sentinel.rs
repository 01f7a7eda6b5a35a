//! Runs the program as a sentinel: reads its configuration file, and provides what it needs from the process.

use crate::assemble::{Settings, identity};
use crate::backends::Backends;
use crate::config_file::{self, Loaded, TakenLine};
use crate::container;
use crate::event_loop::EventLoop;
use crate::host::{resolve, signals};
use crate::invocation::Sources;
use crate::logging::Log;
use crate::tls::OutgoingFailures;
use anyhow::{Context as _, Result, anyhow};
use dovetail_backends::poller::PollerEntry;
use dovetail_backends::resolver::{Resolver, resolve_with_system};
use dovetail_backends::sys::process::CpuScope;
use dovetail_backends::sys::{clock, entropy, process as system};
use dovetail_base::Endpoint;
use dovetail_command::CommandTable;
use dovetail_commands::FAMILIES;
use dovetail_config::{Config, FATAL_HEADLINE, invisible, text};
use dovetail_core::commands::SERVER_FAMILIES;
use dovetail_seam::host::{HostError, Lookup, ProcessStats, StopSignal};
use dovetail_seam::log_event::{LogEvent, LogField};
use dovetail_sentinel::{
    Config as SentinelConfig, Included, LineError, ScriptEnd, Sentinel, SentinelHost,
    SentinelOptions, catalog,
};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const DEFAULT_PORT: u16 = 26379;
/// Exit code after SENTINEL SIMULATE-FAILURE.
const SIMULATED_FAILURE: i32 = 99;

/// What the `sentinel` lines of all files say.
#[derive(Debug)]
pub(crate) struct Directives {
    config: SentinelConfig,
    included: Included,
}

/// Reads the configuration of a sentinel: the `sentinel` directives, and the ordinary server directives.
///
/// # Errors
/// With the full text for standard error.
pub(crate) fn load(sources: &Sources, backends: &Backends) -> Result<(Loaded, Directives)> {
    let mut config = container::default_config();
    backends.register(&mut config)?;
    config.network.port = DEFAULT_PORT;
    // Clients and other sentinels connect from anywhere. Until the operator sets the directive, they cannot reconfigure it.
    config.network.protected_mode = false;
    config.set_derived("protected-mode", true);

    let commands = CommandTable::new(SERVER_FAMILIES, FAMILIES, &[]);
    let mut loaded = config_file::load_into(
        config,
        sources,
        catalog(),
        commands,
        SentinelConfig::is_ours,
    )?;
    backends.resolve_parameters(&mut loaded.config)?;
    let source = &mut loaded.config.network.bind_source_addr;
    source.resolve(resolve_with_system);

    // Parse these lines only now that `dir` is the working directory: the paths of scripts are relative to it.
    let main_file = loaded.file.as_ref().map(std::fs::read).transpose()?;
    let directives = read_directives(&loaded.taken, &main_file.unwrap_or_default())?;
    Ok((loaded, directives))
}

fn read_directives(lines: &[TakenLine], main_file: &[u8]) -> Result<Directives> {
    // After a failover, the main file has a `monitor` line with the new address. It replaces the included one.
    let monitored: BTreeSet<_> = lines
        .iter()
        .filter(|line| line.included_file.is_none())
        .filter_map(|line| SentinelConfig::monitored_by(&line.text))
        .collect();

    let mut included = Included::default();
    let mut texts: Vec<&[u8]> = Vec::new();
    for line in lines {
        let is_included = line.included_file.is_some();
        if is_included {
            included.add(&line.text);
        }
        let name = SentinelConfig::monitored_by(&line.text);
        let is_replaced = is_included && name.is_some_and(|name| monitored.contains(&name));
        texts.push(if is_replaced { b"" } else { &line.text });
    }
    let all = text::lines(main_file).map(|(_, line)| line);
    texts.extend(all.filter(|line| SentinelConfig::is_our_comment(line)));

    match SentinelConfig::read(&texts.join(&b'\n'), &mut is_executable) {
        Ok(config) => Ok(Directives { config, included }),
        Err(error) => Err(refusal(&lines[error.number - 1], error)),
    }
}

/// The full text for standard error about a refused `line`.
fn refusal(line: &TakenLine, mut error: LineError) -> anyhow::Error {
    error.number = line.number;
    let mut parts = vec![FATAL_HEADLINE.to_owned(), error.to_string()];
    parts.extend(invisible::advice(&line.text).map(|advice| advice + "."));
    if let Some(file) = &line.included_file {
        parts.push(format!("(in the file {file})"));
    }
    anyhow!(parts.join("\n"))
}

fn is_executable(path: &str) -> bool {
    let about = std::fs::metadata(path);
    about.is_ok_and(|about| about.is_file() && about.permissions().mode() & 0o111 != 0)
}

/// Fails if the sentinel cannot write `file`. It would never vote, and its container would still look healthy.
fn check_file(file: &Path) -> Result<()> {
    config_file::rewrite(file, &mut <[u8]>::to_vec).map_err(|error| {
        anyhow!(
            "A sentinel must be able to write its configuration file '{}': {error}. Mount it writable, or start \
             from a copy in /data",
            file.display()
        )
    })
}

/// Creates a sentinel and its event loop, and opens the listeners. An error is the line for the log.
pub(crate) fn assemble(
    settings: Settings,
    directives: Directives,
    pollers: &'static [PollerEntry],
) -> Result<(Sentinel, EventLoop)> {
    let config = settings.config;
    let log = settings.log;
    let no_file = "Sentinel needs config file on disk to save state. Exiting...";
    let file = settings.config_file.context(no_file)?;
    if container::is_inside() {
        check_file(&file)?;
    }

    let event_loop = EventLoop::new(&config, &log, pollers, OutgoingFailures::LoggedHere)?;
    event_loop.listen(&config, settings.test.as_deref())?;
    let identity = identity(Some(&file), settings.supervisor.word())?;
    let process = HostProcess {
        log,
        resolver: Resolver::new(event_loop.sockets.waker()),
        file,
        included: directives.included,
        config: config.clone(),
        has_new_level: false,
        scripts: Vec::new(),
        interrupted: false,
    };

    let parts = SentinelOptions {
        host: Box::new(process),
        config: directives.config,
        seed: entropy::seed()?,
        server: config,
        identity,
    };
    let sentinel = Sentinel::new(parts, clock::now()).map_err(|why| anyhow!(why))?;
    Ok((sentinel, event_loop))
}

/// Implements `SentinelHost`: the sentinel's access to the operating system and the process.
#[derive(Debug)]
struct HostProcess {
    log: Log,
    resolver: Resolver,
    file: PathBuf,
    included: Included,
    config: Config,
    /// Set once a client has changed the log level, so that saving the configuration file also writes `loglevel`.
    has_new_level: bool,
    scripts: Vec<Child>,
    /// Whether a SIGINT has arrived already.
    interrupted: bool,
}

impl SentinelHost for HostProcess {
    fn log(&mut self, event: LogEvent, line: &str) {
        self.log.line(event, line);
    }

    fn log_with(&mut self, event: LogEvent, line: &str, fields: &[LogField<'_>]) {
        self.log.line_with(event, line, fields);
    }

    fn take_signals(&mut self) -> Vec<StopSignal> {
        self.log.follow_rotation();
        system::reap_others(&|pid| self.scripts.iter().any(|script| script.id() == pid));
        signals(&self.log, &mut self.interrupted)
    }

    fn process_stats(&mut self) -> ProcessStats {
        ProcessStats {
            cpu: system::cpu_seconds(CpuScope::Process),
            cpu_children: system::cpu_seconds(CpuScope::Children),
            ..ProcessStats::default()
        }
    }

    fn resolve(&mut self, name: &str, port: u16) -> Lookup {
        match name.parse::<IpAddr>() {
            Ok(ip) => Lookup::Known(Endpoint::Ip(SocketAddr::new(ip, port))),
            Err(_) => resolve(&mut self.resolver, name, port),
        }
    }

    fn own_address(&mut self, peer: &Endpoint) -> Option<IpAddr> {
        let Endpoint::Ip(peer) = peer else {
            return None;
        };
        let any: IpAddr = match peer {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        // This sends nothing: the kernel only selects the local address for packets to this peer.
        let selected = |source: IpAddr| {
            let socket = UdpSocket::bind((source, 0)).ok()?;
            socket.connect(peer).ok()?;
            Some(socket.local_addr().ok()?.ip())
        };
        let source = self.config.network.bind_source_addr.ip;
        source.and_then(selected).or_else(|| selected(any))
    }

    fn log_level(&self) -> dovetail_config::LogLevel {
        self.config.logging.loglevel
    }

    fn set_log_level(&mut self, level: dovetail_config::LogLevel) {
        self.has_new_level |= level != self.config.logging.loglevel;
        self.config.logging.loglevel = level;
        self.log.apply(&self.config);
    }

    fn save(&mut self, edit: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Result<(), HostError> {
        let done = config_file::rewrite(&self.file, &mut |old| {
            let new = self.included.edit(old, edit);
            if self.has_new_level {
                self.config.rewrite_directive("loglevel", &new)
            } else {
                new
            }
        });
        done.map_err(config_file::host_error)
    }

    fn read_acl_file(&mut self, path: &[u8]) -> Result<Vec<u8>, HostError> {
        config_file::read_acl_file(path)
    }

    fn write_acl_file(&mut self, path: &[u8], text: &[u8]) -> Result<(), HostError> {
        config_file::write_acl_file(path, text)
    }

    fn secure_random(&mut self, bytes: &mut [u8]) -> Result<(), HostError> {
        entropy::fill(bytes).map_err(HostError::from)
    }

    fn is_script(&mut self, path: &str) -> bool {
        is_executable(path)
    }

    fn run_script(&mut self, path: &str, arguments: &[String]) -> Result<u32, HostError> {
        let mut command = Command::new(path);
        command.args(arguments).stdin(Stdio::null());
        let child = command.spawn().map_err(config_file::host_error)?;
        let pid = child.id();
        self.scripts.push(child);
        Ok(pid)
    }

    fn script_ends(&mut self) -> Vec<(u32, ScriptEnd)> {
        let mut ends = Vec::new();
        self.scripts.retain_mut(|child| {
            let end = match child.try_wait() {
                Ok(None) => return true,
                Ok(Some(status)) => match status.code() {
                    Some(code) => ScriptEnd::Exit(code),
                    None => ScriptEnd::Signal(status.signal().unwrap_or(0)),
                },
                Err(_) => ScriptEnd::Exit(0),
            };
            ends.push((child.id(), end));
            false
        });
        ends
    }

    fn kill_script(&mut self, pid: u32) {
        if let Some(child) = self.scripts.iter_mut().find(|child| child.id() == pid) {
            // An error means that the script has ended already.
            let _ignored = child.kill();
        }
    }

    fn crash(&mut self) {
        std::process::exit(SIMULATED_FAILURE);
    }
}
