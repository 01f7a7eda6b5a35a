//! The engine itself: one thread that runs the commands of all connections.
//!
//! Shape: [`Engine`] is a [`Machine`], which the event loop drives in turns. A turn handles all events
//! of one wakeup; the replies are collected and sent together when it ends.
//! Invariant: a reply is sent only after its command was executed, recorded for the log and replicas,
//! and made as durable as the configuration asks for.

#![forbid(unsafe_code)]

mod accept;
mod admission;
mod block;
mod call;
mod check;
mod cluster;
mod coalesce;
mod computation;
mod cron;
mod debugger;
mod deliver;
mod documents;
mod duties;
mod effects;
pub mod embed;
mod evict;
mod expired_elements;
mod hot_keys;
mod http;
mod idle_links;
mod late;
mod links;
mod load;
mod lost_slots;
mod memory_keeping;
mod migrate;
mod multi;
mod outbound;
mod persist;
mod redact;
mod refuse;
mod replication;
mod requests;
mod script;
mod slices;
mod slot_migration;
mod slots;
#[cfg(test)]
mod tests;
mod tracking;
mod turn;
mod wait_end;
mod world;

use block::Blocked;
use cron::Cron;
use dovetail_acl::Acl;
use dovetail_base::crc64::checksum;
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, ListenerPurpose, Micros, Now};
use dovetail_cluster::ClusterBus;
use dovetail_config::{Config, ShutdownOptions};
use dovetail_context::command::ctx::Reload;
use dovetail_context::command::{CommandTable, Ctx, Document, Effects, Propagation, Spec};
use dovetail_context::conn::{Clients, SessionFlags};
use dovetail_context::observe::Observed;
use dovetail_context::persist::Persist;
use dovetail_context::pubsub::Pubsub;
use dovetail_context::replication::{Replication, ReplicationId};
use dovetail_context::script::{OpenLua, Scripts};
use dovetail_context::slot_migration::SlotMigrations;
use dovetail_context::tracking::Tracking;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_memory::PageSource;
use dovetail_resp::{Parser, ReplyBuf};
use dovetail_seam::eviction::PolicyEntry;
use dovetail_seam::host::{Host, HostError, ProcessInfo};
use dovetail_seam::machine::{Action, ConnectTicket, Machine, Outbox};
use dovetail_seam::outbound::OutboundConnections;
use dovetail_seam::persistence::{PersistenceEntry, SharedDisk};
use dovetail_seam::poller::{Close, Event, SystemError, WaitOptions};
use dovetail_seam::replication::{AckPolicyEntry, ReplicationLink};
use memory_keeping::{ClientLimit, Defrag, Expiry};
use requests::Frame;
use std::rc::Rc;

/// Reads a monotonic counter of nanoseconds. Its readings are used for the slow log, latency and
/// statistics, and to notice slow scripts; nothing else. In simulations it always returns the same value.
pub type Stopwatch = fn() -> u64;

/// What [`Engine::new`] builds an engine from.
pub struct Parts {
    /// The rows of all commands, a slice per family: `dovetail_commands::FAMILIES`.
    pub families: &'static [&'static [Spec]],
    /// The documents that visitors can request over HTTP: `dovetail_commands::DOCUMENTS`.
    pub documents: &'static [Document],
    /// The configuration to start with.
    pub config: Config,
    /// The seed of all random numbers.
    pub seed: u64,
    /// Where the keyspace's memory comes from.
    pub pages: Rc<dyn PageSource>,
    /// The process around the engine.
    pub host: Box<dyn Host>,
    /// What never changes about that process.
    pub identity: ProcessInfo,
    /// The disk that the dataset is stored on.
    pub disk: SharedDisk,
    /// The available ways to store the dataset. If none matches the configuration, nothing is stored.
    pub persistence: &'static [PersistenceEntry],
    /// The available eviction policies. If none matches the configuration, no key is evicted.
    pub policies: &'static [PolicyEntry],
    /// The available rules for how many replicas must acknowledge a write before its reply is sent. If
    /// none matches the configuration, no replica must.
    pub ack_policies: &'static [AckPolicyEntry],
    /// Further ways by which changes travel to other servers, beside the stream to replicas.
    pub replication_links: Vec<Box<dyn ReplicationLink>>,
    /// The bus, if this server is a node of a cluster.
    pub cluster: Option<Box<ClusterBus>>,
    /// Measures commands.
    pub stopwatch: Stopwatch,
    /// Opens the Lua states of the script debugger. `None`: scripts cannot be debugged.
    pub open_debugger: Option<OpenLua>,
}

impl std::fmt::Debug for Parts {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Parts")
            .field("seed", &self.seed)
            .finish_non_exhaustive()
    }
}

/// A whole server except for its sockets.
pub struct Engine {
    keyspace: Keyspace,
    clients: Clients,
    pubsub: Pubsub,
    tracking: Tracking,
    acl: Acl,
    scripts: Scripts,
    /// The slow script that keeps the server busy; it continues in every turn.
    suspended_script: Option<Box<script::SuspendedScript>>,
    /// The clients that debug a script in a copy of the server.
    debugged_copies: Vec<ConnId>,
    config: Config,
    commands: CommandTable,
    observed: Observed,
    rng: Rng,
    host: Box<dyn Host>,
    identity: ProcessInfo,
    stopwatch: Stopwatch,
    effects: Effects,
    propagation: Propagation,
    persist: Persist,
    replication: Replication,
    replication_tasks: replication::ReplicationTasks,
    /// The bus, if this server is a node of a cluster.
    cluster: Option<Box<ClusterBus>>,
    cluster_tasks: cluster::ClusterTasks,
    /// The hash slots that move between this node and others, and the executor's part of that.
    migrations: SlotMigrations,
    slot_moves: slot_migration::SlotMoves,
    expiry: Expiry,
    eviction: evict::EvictionState,
    defrag: Defrag,
    /// The dataset that is being loaded.
    loading: Option<Box<load::Loading>>,
    /// The reload that DEBUG RELOAD or LOADAOF asked for, and the client that waits for it.
    reload: Option<(Reload, ConnId)>,
    /// Connections whose replies must wait for the log or for replicas.
    delayed_conns: Vec<ConnId>,
    /// Parsed requests of the batch that is run; kept for its allocations.
    frames: Vec<Frame>,
    /// Small requests of several connections, which run together later in this turn.
    coalesced: coalesce::CoalescedRequests,
    /// A parser that is not inside a request; kept for its allocations.
    parser: Parser,
    /// Empty output buffers, for the next connections that get a reply.
    spare_buffers: Vec<ReplyBuf>,
    blocked: Blocked,
    /// Connections that the engine opened to other servers.
    outbound: OutboundConnections<outbound::Purpose>,
    /// The connections with replication links.
    link_connections: links::LinkConnections,
    /// The MIGRATE that is in progress.
    migrating: Option<Box<migrate::Migrating>>,
    idle_links: idle_links::IdleLinks,
    /// The documents that visitors can request over HTTP.
    documents: &'static [Document],
    /// The connections of these visitors.
    visitors: http::HttpServer,
    cron: Cron,
    /// How many connections were active lately.
    activity: cron::Activity,
    shutdown: turn::Shutdown,
    /// The shutdown that a signal asked for, delayed until the running script has ended.
    shutdown_after_script: Option<ShutdownOptions>,
    client_limit: ClientLimit,
    next_warnings: accept::NextWarnings,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Engine")
            .field("clients", &self.clients.len())
            .finish_non_exhaustive()
    }
}

/// All commands, with the names that the configuration gives them.
fn command_table(
    families: &'static [&'static [Spec]],
    config: &Config,
) -> Result<CommandTable, &'static str> {
    let mut commands = CommandTable::new(families);
    for rename in &config.security.rename_command.0 {
        commands.rename(&rename.from, &rename.to)?;
    }
    debug_assert!(
        commands.len() < usize::from(u16::MAX),
        "the last number stands for no command"
    );
    Ok(commands)
}

/// The users that the configuration or the ACL file defines.
fn users(commands: &CommandTable, config: &Config, host: &mut dyn Host) -> Result<Acl, String> {
    let security = &config.security;
    let mut acl = Acl::new(commands.catalog(), security)?;
    if !security.aclfile.is_empty() {
        let loaded = acl.load_file(security, |path| {
            let text = host.read_acl_file(path);
            text.map_err(|HostError(why)| why)
        });
        loaded.map_err(|why| format!("Aborting Redis startup because of ACL errors: {why}"))?;
    }
    Ok(acl)
}

/// Databases without keys, with the configured notifications and eviction policy. `is_node`: whether the server is a
/// node of a cluster. `seed` decides the hashing, unless `hash-seed` does.
fn empty_keyspace(
    config: &Config,
    is_node: bool,
    seed: u64,
    pages: Rc<dyn PageSource>,
    policies: &'static [PolicyEntry],
) -> Keyspace {
    let databases = config.databases();
    let chosen = &config.memory.hash_seed;
    let seed = match chosen.is_empty() {
        true => seed,
        false => checksum(chosen.expose()),
    };
    let mut keyspace = match is_node {
        true => Keyspace::with_slots(databases, seed, pages),
        false => Keyspace::new(databases, seed, pages),
    };
    keyspace.set_notify(config.observe.notify_keyspace_events);
    keyspace.set_available_policies(policies);
    keyspace.configure_policy(&config.memory);
    keyspace
}

impl Engine {
    /// An engine with an empty dataset.
    ///
    /// # Errors
    /// The reason why a `rename-command` directive is not possible, or the rules of a user.
    pub fn new(parts: Parts) -> Result<Self, String> {
        let Parts {
            config,
            seed,
            pages,
            mut host,
            identity,
            ..
        } = parts;
        let commands = command_table(parts.families, &config)?;
        let acl = users(&commands, &config, &mut *host)?;
        let mut rng = Rng::new(seed);
        let tracking = Tracking::new(seed, Rc::clone(&pages));
        let is_node = parts.cluster.is_some();
        let keyspace = empty_keyspace(&config, is_node, rng.bits(), pages, parts.policies);
        let mut observed = Observed::new(commands.len());
        observed.apply(&config);
        let id = ReplicationId::draw(&mut rng);
        let mut replication = Replication::new(id, parts.ack_policies, &config);
        replication.added_links = parts.replication_links;
        let persist = Persist::new(parts.persistence, parts.disk, &config, identity.pid);
        Ok(Self {
            keyspace,
            clients: Clients::new(rng.bits()),
            pubsub: Pubsub::new(rng.bits()),
            tracking,
            acl,
            blocked: Blocked::new(rng.bits()),
            scripts: Scripts::new(rng.bits()).with_debugger(parts.open_debugger),
            suspended_script: None,
            debugged_copies: Vec::new(),
            observed,
            commands,
            config,
            rng,
            host,
            identity,
            stopwatch: parts.stopwatch,
            effects: Effects::default(),
            propagation: Propagation::default(),
            persist,
            replication,
            replication_tasks: replication::ReplicationTasks::default(),
            cluster: parts.cluster,
            cluster_tasks: cluster::ClusterTasks::default(),
            migrations: SlotMigrations::default(),
            slot_moves: slot_migration::SlotMoves::default(),
            expiry: Expiry::default(),
            eviction: evict::EvictionState::default(),
            defrag: Defrag::default(),
            loading: None,
            reload: None,
            delayed_conns: Vec::new(),
            frames: Vec::new(),
            coalesced: coalesce::CoalescedRequests::default(),
            parser: Parser::default(),
            spare_buffers: Vec::new(),
            outbound: OutboundConnections::default(),
            link_connections: links::LinkConnections::default(),
            migrating: None,
            idle_links: idle_links::IdleLinks::default(),
            documents: parts.documents,
            visitors: http::HttpServer::default(),
            cron: Cron::default(),
            activity: cron::Activity::default(),
            shutdown: turn::Shutdown::Running,
            shutdown_after_script: None,
            client_limit: ClientLimit::NONE,
            next_warnings: accept::NextWarnings::default(),
        })
    }

    /// The current configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Turns the recording of changes on or off. Loading a dataset turns it off, because the changes are
    /// recorded already.
    pub fn record(&mut self, is_wanted: bool) {
        self.propagation.set_recording(is_wanted);
        self.keyspace.records_removed = is_wanted || self.tracking.is_on();
    }

    /// The recorded changes. The caller that turned recording on reads and clears them between turns.
    pub fn propagation(&mut self) -> &mut Propagation {
        &mut self.propagation
    }

    /// The process around the engine.
    pub fn host(&mut self) -> &mut dyn Host {
        &mut *self.host
    }

    /// A runner for commands of connection `conn`, which writes their replies to `buf`.
    fn runner_for<'a>(
        &'a mut self,
        now: Now,
        conn: ConnId,
        buf: &'a mut ReplyBuf,
    ) -> CommandRunner<'a> {
        let measured_ns = (self.stopwatch)();
        self.runner_at(now, conn, buf, measured_ns)
    }

    /// Like [`Self::runner_for`], for a caller that has just read the stopwatch.
    fn runner_at<'a>(
        &'a mut self,
        now: Now,
        conn: ConnId,
        buf: &'a mut ReplyBuf,
        measured_ns: u64,
    ) -> CommandRunner<'a> {
        let now = self.keyspace.now().max_of(now);
        let (db, protocol, touching) = match self.clients.get(conn) {
            Some(row) => {
                let no_touch = row.session.flags.intersects(SessionFlags::NO_TOUCH);
                (row.session.db, row.session.protocol, !no_touch)
            }
            None => Default::default(),
        };
        debug_assert!(
            db.index() < self.keyspace.count(),
            "{conn:?} has selected a database that does not exist"
        );
        self.keyspace.set_touching(touching);
        CommandRunner {
            ctx: Ctx {
                reply: dovetail_resp::Reply { buf, protocol },
                keyspace: &mut self.keyspace,
                db,
                now,
                conn,
                clients: &mut self.clients,
                pubsub: &mut self.pubsub,
                tracking: &mut self.tracking,
                acl: &mut self.acl,
                scripts: &mut self.scripts,
                config: &mut self.config,
                cluster: &mut self.cluster,
                migrations: &mut self.migrations,
                commands: &self.commands,
                observed: &mut self.observed,
                rng: &mut self.rng,
                host: &mut *self.host,
                identity: &self.identity,
                effects: &mut self.effects,
                propagation: &mut self.propagation,
                persist: &mut self.persist,
                replication: &mut self.replication,
                command: u16::MAX,
                first_key_hash: None,
            },
            suspended_script: &mut self.suspended_script,
            debugged_copies: &mut self.debugged_copies,
            blocked: &mut self.blocked,
            outbound: &mut self.outbound,
            migrating: &mut self.migrating,
            idle_links: &mut self.idle_links,
            eviction: &mut self.eviction,
            is_out_of_memory: false,
            shutdown: &mut self.shutdown,
            reload: &mut self.reload,
            cron_paused: &mut self.cron.paused,
            stopwatch: self.stopwatch,
            measured_ns,
            own_messages: ReplyBuf::new(),
        }
    }
}

/// Runs commands in the name of one connection. Borrows from the engine all that commands may use.
struct CommandRunner<'a> {
    ctx: Ctx<'a>,
    suspended_script: &'a mut Option<Box<script::SuspendedScript>>,
    debugged_copies: &'a mut Vec<ConnId>,
    blocked: &'a mut Blocked,
    outbound: &'a mut OutboundConnections<outbound::Purpose>,
    migrating: &'a mut Option<Box<migrate::Migrating>>,
    idle_links: &'a mut idle_links::IdleLinks,
    eviction: &'a mut evict::EvictionState,
    /// When the current request began, memory was over the limit and no key could be evicted.
    is_out_of_memory: bool,
    shutdown: &'a mut turn::Shutdown,
    reload: &'a mut Option<(Reload, ConnId)>,
    cron_paused: &'a mut bool,
    stopwatch: Stopwatch,
    /// The stopwatch when the last command ended: the next one starts from here, so each command costs
    /// one reading.
    measured_ns: u64,
    /// Pub/sub and MONITOR messages for the running connection itself. They are sent after its reply,
    /// and after the whole reply of EXEC in a transaction.
    own_messages: ReplyBuf,
}

impl Machine for Engine {
    fn start(&mut self, now: Now, poller: &'static str, out: &mut Outbox) {
        self.on_start(now, poller, out);
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        self.handle_event(now, event, out);
        if self.has_links() {
            self.keep_link_actions(out);
        }
    }

    fn expect(&self, conn: ConnId) {
        self.clients.prefetch(conn);
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        match &mut self.cluster {
            Some(bus) if ClusterBus::has_issued(ticket) => bus.on_connect_started(ticket, result),
            _ => self.outbound.on_connect_started(ticket, result),
        }
    }

    fn end_turn(&mut self, now: Now, out: &mut Outbox) {
        if !self.has_links() {
            return self.finish_turn(now, out);
        }
        self.serve_links(now, out);
        self.finish_turn(now, out);
        self.keep_link_actions(out);
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        match self.has_links() {
            true => self.send_replies_and_serve_links(send),
            false => self.send_all_replies(send),
        }
    }

    fn wait_options(&mut self, now: Now) -> WaitOptions {
        self.next_wait_options(now)
    }

    fn is_finished(&self) -> bool {
        matches!(
            self.shutdown,
            turn::Shutdown::Done | turn::Shutdown::Failed(_)
        ) || self.cluster.as_ref().is_some_and(|bus| bus.is_finished())
    }

    fn check(&self) {
        self.check_state();
        self.keyspace.check_data();
        if let Some(bus) = &self.cluster {
            bus.check();
        }
    }

    fn check_without_data(&self) {
        self.check_state();
    }
}

impl Engine {
    /// Handles an event of the poller or of a link.
    fn handle_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        if self.is_for_bus(&event) {
            if let Some(bus) = &mut self.cluster {
                bus.on_event(now, event, out);
            }
            return;
        }
        self.detect_stall(now);
        if self.suspended_script.is_none() {
            self.keyspace.set_now(now);
        }
        if !matches!(event, Event::Received { .. }) {
            self.run_coalesced(now, out);
        }
        match event {
            Event::Received { conn, bytes } => self.on_received(now, conn, bytes, out),
            Event::Filled { conn, buffer } => self.on_filled(now, conn, buffer, out),
            Event::Accepted {
                conn,
                listener,
                socket_info,
                certificate_users,
            } => match listener.purpose {
                ListenerPurpose::Clients | ListenerPurpose::TlsClients => {
                    self.on_accepted(now, conn, *socket_info, certificate_users.as_deref());
                    if let Some(row) = self.clients.get_mut(conn) {
                        let is_encrypted = listener.purpose == ListenerPurpose::TlsClients;
                        row.session.flags.put(SessionFlags::ENCRYPTED, is_encrypted);
                        row.session
                            .flags
                            .put(SessionFlags::IN_CLUSTER, self.cluster.is_some());
                    }
                }
                ListenerPurpose::Monitoring => {
                    let is_local = socket_info.peer.is_local();
                    self.visitors
                        .on_accepted(now.monotonic, conn, is_local, &mut out.actions);
                }
                // There is no bus any more: see `is_for_bus`.
                ListenerPurpose::ClusterBus | ListenerPurpose::TlsClusterBus => {
                    out.actions.push(Action::Close(conn, Close::Now));
                }
            },
            Event::AcceptFailed { listener: _, error } => self.on_accept_failed(error),
            Event::EndOfInput { conn } => {
                self.clients.half_close(conn);
                self.on_outbound_finished(conn, out);
                self.visitors
                    .on_finished(now.monotonic, conn, &mut out.actions);
            }
            Event::Stalled { conn, unsent } => {
                self.on_stalled(now, conn, unsent);
                self.on_outbound_unsent(now, conn, unsent, out);
                self.visitors.on_unsent(now.monotonic, conn, unsent);
            }
            Event::Drained { conn } => {
                self.on_drained(now, conn);
                self.on_outbound_unsent(now, conn, 0, out);
                self.visitors.on_unsent(now.monotonic, conn, 0);
            }
            Event::Closed { conn, result } => {
                self.on_closed(now, conn);
                self.on_outbound_closed(now, conn, result, out);
                self.visitors.on_closed(conn);
            }
            Event::Connected { conn, result } => {
                self.on_outbound_connected(now, conn, result, out);
            }
            Event::Woken => self.on_woken(now),
        }
    }
}

/// Whether the next request of the same connection may run now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    /// The next request may run.
    Continue,
    /// The next request may not run: the connection is blocked or is being closed.
    Halt,
    /// The next request may not run, and this request runs again later: its result is computed first.
    Postponed,
}

/// A deadline that is never reached.
const NEVER: Micros = Micros::NEVER;
