//! The `Machine` through which the event loop drives a sentinel.
//!
//! Shape: the monitor owns the connections that the sentinel opens. The connections of clients belong to an
//! [`Engine`] without data, whose table has the commands of a sentinel.

use crate::commands::FAMILIES;
use crate::config::Config;
use crate::engine_host::{EngineHost, SharedMonitor};
use crate::host::SentinelHost;
use crate::monitor::Monitor;
use crate::state::{Network, SentinelState};
use dovetail_base::{ConnId, Micros, Now};
use dovetail_command::table::{CommandTable, RenameError};
use dovetail_config::Config as ServerConfig;
use dovetail_core::{Engine, EngineOptions, Publication, StartError, Topic};
use dovetail_resp::ReplyBuf;
use dovetail_seam::host::ProcessInfo;
use dovetail_seam::machine::{ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Event, SystemError};
use std::cell::RefCell;
use std::rc::Rc;

/// Everything that a new sentinel needs.
#[derive(Debug)]
pub struct SentinelOptions {
    /// The process that runs the sentinel.
    pub host: Box<dyn SentinelHost>,
    /// The `sentinel` lines of the configuration file.
    pub config: Config,
    /// The directives that do not begin with `sentinel`. Their ACL rules name the commands of [`crate::catalog`].
    pub server: ServerConfig,
    /// Seed of all random numbers.
    pub seed: u64,
    /// Facts about the process that never change while it runs.
    pub identity: ProcessInfo,
}

/// A running sentinel.
#[derive(Debug)]
pub struct Sentinel {
    monitor: SharedMonitor,
    engine: Engine,
}

impl Sentinel {
    /// Creates a sentinel from its configuration and writes its id to the file. If the file cannot be written, the
    /// sentinel watches and reports, but does not vote: a restart would forget the vote.
    ///
    /// # Errors
    /// When the ACL rules of a user are invalid, with the reason.
    pub fn new(options: SentinelOptions, now: Now) -> Result<Self, StartError> {
        let network = network(&options.server);
        let state = SentinelState::new(options.host, &options.config, network, options.seed, now);
        let monitor = Rc::new(RefCell::new(Monitor::new(&options.config, state)));
        let engine = Engine::new(EngineOptions {
            config: for_clients(options.server),
            host: Box::new(EngineHost(Rc::clone(&monitor))),
            identity: options.identity,
            server_families: FAMILIES,
            ..EngineOptions::bare(&[], options.seed)
        })?;
        monitor.borrow_mut().save_state();
        Ok(Self { monitor, engine })
    }

    /// Passes the monitor's actions to the event loop, and publishes its events to subscribers.
    fn pass_on(&mut self, out: &mut Outbox) {
        let mut monitor = self.monitor.borrow_mut();
        monitor.state.connections.move_actions(&mut out.actions);
        let messages = std::mem::take(&mut monitor.state.messages);
        // End the borrow: the engine needs the monitor to write log lines.
        drop(monitor);
        for (channel, text) in messages {
            let publication = Publication {
                topic: Topic::Channel,
                channel: channel.into(),
                message: text.into(),
            };
            self.engine.publish(&publication);
        }
    }
}

fn network(server: &ServerConfig) -> Network {
    let port = server.network.port;
    let tls = &server.tls;
    let prefers_tls = tls.tls_port != 0 && (tls.tls_replication || port == 0);
    Network {
        port: if prefers_tls { tls.tls_port } else { port },
        uses_tls: tls.tls_replication,
        password: server.security.requirepass.expose().to_vec(),
        protects_configuration: server.is_derived("protected-mode") && !server.is_in_container(),
    }
}

/// Keeps only the directives about client connections. Others, such as `replicaof` and `appendonly`, have no effect
/// on a sentinel.
fn for_clients(server: ServerConfig) -> ServerConfig {
    let mut config = server.defaults_with_origins();

    let io_threads = config.network.io_threads;
    config.network = server.network;
    config.tls = server.tls;
    config.limits = server.limits;
    config.security = server.security;
    config.network.io_threads = io_threads;

    // The file may also rename commands of a server, which a sentinel does not have.
    let mut commands = CommandTable::new(FAMILIES, &[], &[]);
    config.security.rename_command.0.retain(|rename| {
        commands.rename(&rename.from, &rename.to) != Err(RenameError::NoSuchCommand)
    });

    config.limits.databases = 1;
    config
}

impl Machine for Sentinel {
    fn start(&mut self, now: Now, poller: &'static str, out: &mut Outbox) {
        self.engine.start(now, poller, out);
        self.monitor.borrow_mut().introduce();
        self.pass_on(out);
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        self.monitor.borrow_mut().state.set_time(now);
        let of_client = self.monitor.borrow_mut().filter_event(event);
        if let Some(event) = of_client {
            self.engine.on_event(now, event, out);
        }
        self.pass_on(out);
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        let connections = &mut self.monitor.borrow_mut().state.connections;
        connections.outbound.on_connect_started(ticket, result);
    }

    fn end_iteration(&mut self, now: Now, out: &mut Outbox) {
        self.monitor.borrow_mut().state.set_time(now);
        // The engine goes first, because it may still run commands. The monitor then saves their changes before any
        // reply is sent.
        self.engine.end_iteration(now, out);
        self.monitor.borrow_mut().before_sleep();
        self.pass_on(out);
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        let mut monitor = self.monitor.borrow_mut();
        monitor.state.connections.outbound.send_output(send);
        drop(monitor);
        self.engine.drain_replies(send);
    }

    fn wait_timeout(&mut self, now: Now) -> Option<Micros> {
        let timeout = self.engine.wait_timeout(now);
        let tick = self.monitor.borrow().next_tick_at.minus(now.monotonic);
        Some(timeout.map_or(tick, |timeout| timeout.min(tick)))
    }

    fn is_finished(&self) -> bool {
        self.monitor.borrow().has_stopped
    }

    fn check(&self) {
        self.monitor.borrow().check_invariants();
        self.engine.check_without_data();
    }
}
