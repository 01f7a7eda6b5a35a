//! The `Machine` through which the event loop drives a sentinel: it joins the watcher and the clients.

use crate::clients::Clients;
use crate::config::Config;
use crate::host::SentinelHost;
use crate::watcher::Watcher;
use crate::world::{Network, World};
use dovetail_acl::Acl;
use dovetail_base::{ConnId, Micros, Now};
use dovetail_config::Security;
use dovetail_resp::ReplyBuf;
use dovetail_seam::host::ProcessInfo;
use dovetail_seam::log_event;
use dovetail_seam::machine::{ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Event, SystemError, WaitOptions};

/// Everything that a new sentinel needs.
#[derive(Debug)]
pub struct Parts {
    /// The process that runs the sentinel.
    pub host: Box<dyn SentinelHost>,
    /// The `sentinel` lines of the configuration file.
    pub config: Config,
    /// Seed of all random numbers.
    pub seed: u64,
    /// The port it listens on, and announces to other sentinels.
    pub port: u16,
    /// Whether the sentinel connects to servers and other sentinels with TLS.
    pub tls: bool,
    /// The users of this sentinel. Their rules name the commands of [`crate::catalog`].
    pub acl: Acl,
    /// The directives about users and passwords.
    pub security: Security,
    /// The largest number of connected clients.
    pub clients_max: usize,
    /// Whether clients of other machines are refused while there is no password.
    pub protected_mode: bool,
    /// Facts about the process that never change while it runs.
    pub identity: ProcessInfo,
    /// The Redis version that INFO and HELLO report.
    pub version: &'static str,
}

/// A running sentinel.
#[derive(Debug)]
pub struct Sentinel {
    pub(crate) watcher: Watcher,
    pub(crate) now: Now,
    pub(crate) started_at: Micros,
    pub(crate) identity: ProcessInfo,
    pub(crate) version: &'static str,
    pub(crate) acl: Acl,
    pub(crate) security: Security,
    pub(crate) clients: Clients,
}

impl Sentinel {
    /// Creates a sentinel from its configuration and writes its id to the file. If the file cannot be written, the
    /// sentinel watches and reports, but does not vote: a restart would forget the vote.
    #[must_use]
    pub fn new(parts: Parts, now: Now) -> Self {
        let network = Network {
            port: parts.port,
            uses_tls: parts.tls,
            password: parts.security.requirepass.expose().to_vec(),
        };
        let world = World::new(parts.host, &parts.config, network, parts.seed, now);
        Self {
            watcher: Watcher::new(&parts.config, world),
            now,
            started_at: now.monotonic,
            identity: parts.identity,
            version: parts.version,
            acl: parts.acl,
            security: parts.security,
            clients: Clients::new(parts.clients_max, parts.protected_mode),
        }
    }

    /// Passes on what the watcher has for subscribers and for the event loop.
    fn pass_on(&mut self, out: &mut Outbox) {
        let world = &mut self.watcher.world;
        for (channel, text) in world.take_messages() {
            self.clients.publish(channel.as_bytes(), text.as_bytes());
        }
        world.connections.move_actions(&mut out.actions);
        out.actions.append(&mut self.clients.actions);
    }
}

impl Machine for Sentinel {
    fn start(&mut self, _now: Now, _poller: &'static str, out: &mut Outbox) {
        self.watcher.introduce();
        self.pass_on(out);
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        self.now = now;
        self.watcher.world.set_time(now);
        match self.watcher.filter_event(event) {
            Some(Event::Accepted {
                conn, socket_info, ..
            }) => self.on_accepted(conn, *socket_info),
            Some(Event::Received { conn, bytes }) => self.on_client_bytes(conn, bytes),
            Some(Event::EndOfInput { conn }) => self.clients.close_after_replies(conn),
            Some(Event::Closed { conn, .. }) => self.clients.forget_client(conn),
            Some(Event::Stalled { conn, unsent }) => self.clients.note_unsent(conn, unsent),
            Some(Event::Drained { conn }) => self.clients.note_unsent(conn, 0),
            Some(Event::AcceptFailed { error, .. }) => {
                let line = format!("Accepting client connection: {error}");
                self.watcher.world.host.log(log_event::ACCEPT_FAILED, &line);
            }
            _ => {}
        }
        self.pass_on(out);
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        self.watcher
            .world
            .connections
            .on_connect_started(ticket, result);
    }

    fn end_turn(&mut self, now: Now, out: &mut Outbox) {
        self.watcher.world.set_time(now);
        self.watcher.finish_turn();
        self.pass_on(out);
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        self.watcher.world.connections.send_output(send);
        self.clients.flush(send);
    }

    fn wait_options(&mut self, now: Now) -> WaitOptions {
        WaitOptions {
            timeout: Some(self.watcher.next_tick_at().minus(now.monotonic)),
            min_events: 0,
            max_delay: Micros(0),
        }
    }

    fn is_finished(&self) -> bool {
        self.watcher.has_stopped()
    }

    fn check(&self) {
        self.watcher.check_invariants();
    }
}
