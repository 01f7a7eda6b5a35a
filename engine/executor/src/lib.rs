//! The engine itself: one thread that runs the commands of all connections.
//!
//! Shape: [`Engine`] is a [`Machine`], which the event loop drives in turns. A turn handles all events of one wakeup
//! (`events`), and then gives each part its time (`duties`). The replies are sent together when the turn ends.
//! Invariant: a reply is sent only after its command was executed, recorded for the log and replicas,
//! and made as durable as the configuration asks for.

#![forbid(unsafe_code)]

mod admission;
mod check;
mod cluster;
mod connections;
mod cron;
mod durability;
mod duties;
pub mod embed;
mod events;
mod load;
mod memory_keeping;
mod messages;
mod migrate;
mod modules;
mod monitoring;
mod outbound;
mod replication;
mod request_info;
mod run;
mod shutdown;
#[cfg(test)]
mod tests;
mod waiting;
mod world;

pub use dovetail_context::ctx::Stopwatch;
pub use load::SnapshotCheck;

use check::check_world;
use cluster::{Inquiries, Node};
use connections::{Acceptor, Requests, send_all_replies};
use cron::Cron;
use dovetail_base::{ConnId, Micros, Now};
use dovetail_cluster::ClusterBus;
use dovetail_config::Config;
use dovetail_context::ctx::Publication;
use dovetail_context::{Document, Module, Propagation, Spec};
use dovetail_memory::PageSource;
use dovetail_resp::ReplyBuf;
use dovetail_scripting::OpenLua;
use dovetail_seam::cold::ColdStore;
use dovetail_seam::eviction::PolicyEntry;
use dovetail_seam::host::{Host, ProcessInfo};
use dovetail_seam::index::IndexType;
use dovetail_seam::machine::{ConnectTicket, Machine, Outbox};
use dovetail_seam::persistence::{PersistenceEntry, SharedDisk};
use dovetail_seam::poller::{Event, SystemError, WaitOptions};
use dovetail_seam::replication::{AckPolicyEntry, ReplicationLink};
use load::Loader;
use memory_keeping::{Defrag, Expiry, StoreTurns};
use messages::deliver;
use migrate::Migrator;
use monitoring::{Visitors, log_late_replies};
use replication::{Links, Replicator};
use run::is_script_ready;
use shutdown::Signals;
use std::rc::Rc;
use world::{Shutdown, World};

/// A deadline that is never reached.
const NEVER: Micros = Micros::NEVER;
/// A deadline that has passed: the event loop does not sleep.
const AT_ONCE: Micros = Micros(0);

/// Everything that [`Engine::new`] needs.
pub struct Parts {
    /// The specifications of all commands, grouped by family: `dovetail_commands::FAMILIES`.
    pub families: &'static [&'static [Spec]],
    /// The modules that add types of values and their commands: `dovetail_engine::MODULES`.
    pub modules: &'static [&'static Module],
    /// The indexes for search, besides the built-in ones.
    pub indexes: &'static [&'static IndexType],
    /// The documents that visitors can request over HTTP: `dovetail_commands::DOCUMENTS`.
    pub documents: &'static [Document],
    /// The configuration to start with.
    pub config: Config,
    /// The seed of all random numbers.
    pub seed: u64,
    /// Where the keyspace's memory comes from.
    pub pages: Rc<dyn PageSource>,
    /// The interface to the process in which the engine runs.
    pub host: Box<dyn Host>,
    /// The facts about the process that never change.
    pub identity: ProcessInfo,
    /// The disk that the dataset is stored on.
    pub disk: SharedDisk,
    /// The backends that `persistence-backend` can name. Without any, nothing is stored.
    pub persistence: &'static [PersistenceEntry],
    /// The eviction policies that `maxmemory-policy` and `tiered-policy` can name.
    pub policies: &'static [PolicyEntry],
    /// The store for values that do not fit into memory, not started yet. `None` keeps all values in memory.
    pub cold: Option<Box<dyn ColdStore>>,
    /// The acknowledgement policies that `replication-mode` can name, besides `async`.
    pub ack_policies: &'static [AckPolicyEntry],
    /// The replication links: ways to send changes to other servers besides the stream to replicas.
    pub replication_links: Vec<Box<dyn ReplicationLink>>,
    /// The bus, if this server is a node of a cluster.
    pub cluster: Option<Box<ClusterBus>>,
    /// The clock that measures how long commands take.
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
    world: World,
    acceptor: Acceptor,
    requests: Requests,
    cron: Cron,
    expiry: Expiry,
    defrag: Defrag,
    store_turns: StoreTurns,
    loader: Loader,
    replicator: Replicator,
    links: Links,
    node: Node,
    inquiries: Inquiries,
    migrator: Migrator,
    visitors: Visitors,
    signals: Signals,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Engine")
            .field("clients", &self.world.clients.len())
            .finish_non_exhaustive()
    }
}

impl Engine {
    /// Creates an engine with an empty dataset.
    ///
    /// # Errors
    /// If a `rename-command` directive or the ACL rules of a user are invalid, or a directive names a backend that
    /// `parts` lack.
    pub fn new(mut parts: Parts) -> Result<Self, String> {
        parts
            .register_backends()
            .map_err(|error| error.to_string())?;
        Ok(Self {
            visitors: Visitors::new(parts.documents),
            world: World::new(parts)?,
            acceptor: Acceptor::default(),
            requests: Requests::default(),
            cron: Cron::default(),
            expiry: Expiry::default(),
            defrag: Defrag::default(),
            store_turns: StoreTurns::default(),
            loader: Loader::default(),
            replicator: Replicator::default(),
            links: Links::default(),
            node: Node::default(),
            inquiries: Inquiries::default(),
            migrator: Migrator::default(),
            signals: Signals::default(),
        })
    }

    /// The current configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.world.config
    }

    /// The databases, with the state of tiering.
    #[must_use]
    pub fn keyspace(&self) -> &dovetail_dataset::keyspace::Keyspace {
        &self.world.keyspace
    }

    /// Turns on or off the recording of writes, in the form that the log and the replicas get.
    pub fn set_recording(&mut self, is_wanted: bool) {
        self.world.set_recording(is_wanted);
    }

    /// The recorded changes. The caller that turned recording on reads and clears them between turns.
    pub fn propagation(&mut self) -> &mut Propagation {
        &mut self.world.propagation
    }

    /// The interface to the process in which the engine runs.
    pub fn host(&mut self) -> &mut dyn Host {
        &mut *self.world.host
    }

    /// Sends a message to the subscribers of its channel, as PUBLISH does. Sentinel announces its events in this way.
    pub fn publish(&mut self, publication: &Publication) {
        deliver(&mut self.world.ctx(), publication);
    }

    /// The error that ended the engine, if there was one.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        match &self.world.orders.shutdown {
            Shutdown::Failed(why) => Some(why),
            _ => None,
        }
    }

    /// Whether the engine needs another turn without new events: a script is suspended, a long result is being
    /// computed, a module has work to do, cold values are being read, MIGRATE must connect, or an attempt to connect has failed and must be reported.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        let world = &self.world;
        is_script_ready(world)
            || world.clients.computation().is_some()
            || world.clients.postponed.is_woken()
            || world.clients.postponed.wants_slice()
            || modules::next_module_work(world) == AT_ONCE
            || world
                .keyspace
                .tier()
                .is_some_and(|tier| tier.pending_reads() > 0)
            || world.clients.awaiting_store > 0
            || world.orders.migration.is_some()
            || world.outbound.has_work()
    }

    /// Passes the actions that the parts have requested to the event loop, except those for replication links.
    #[inline]
    fn hand_over_actions(&mut self, out: &mut Outbox) {
        let actions = &mut self.world.out.actions;
        if !actions.is_empty() {
            self.links.keep_actions(actions);
            out.actions.append(actions);
        }
    }
}

impl Machine for Engine {
    fn start(&mut self, now: Now, poller: &'static str, out: &mut Outbox) {
        self.world.now = now;
        self.on_start(poller);
        self.hand_over_actions(out);
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        self.world.now = now;
        self.handle_event(event);
        self.hand_over_actions(out);
    }

    fn expect(&self, conn: ConnId) {
        self.world.clients.prefetch(conn);
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        match &mut self.world.cluster {
            Some(bus) if ClusterBus::has_issued(ticket) => bus.on_connect_started(ticket, result),
            _ => self.world.outbound.on_connect_started(ticket, result),
        }
    }

    fn end_turn(&mut self, now: Now, out: &mut Outbox) {
        self.world.now = now;
        self.finish_turn(out);
        self.hand_over_actions(out);
        out.switch_to = self.world.out.switch_to.take();
        out.listeners_changed |= std::mem::take(&mut self.world.out.listeners_changed);
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        let world = &mut self.world;
        if world.cluster.as_ref().is_some_and(|bus| bus.is_finished()) {
            // Send nothing: the replies may show cluster state that is not saved in `nodes.conf`.
            return;
        }
        self.visitors.send_responses(world, send);
        match world.replication.added_links.is_empty() {
            true => send_all_replies(world, send),
            false => self.links.send_all_replies(world, send),
        }
    }

    fn wait_options(&mut self, now: Now) -> WaitOptions {
        let world = &mut self.world;
        if world.observed.stats.turns > 0 && world.scripts.busy.is_none() {
            world
                .observed
                .stats
                .end_turn(now.monotonic.minus(world.now.monotonic));
            if world.observed.late.is_watching() {
                log_late_replies(world, now);
            }
        }
        let sleep = match is_script_ready(world) || world.is_shutting_down() {
            true => Micros(0),
            false => self.next_duty().minus(now.monotonic),
        };
        self.replicator
            .expect_wakeup_at(&self.world, now.monotonic.plus(sleep));
        let (min_events, max_delay) = self.requests.gather_options(&self.world.config);
        WaitOptions {
            timeout: Some(sleep),
            min_events,
            max_delay,
        }
    }

    fn is_finished(&self) -> bool {
        let bus = self.world.cluster.as_deref();
        matches!(
            self.world.orders.shutdown,
            Shutdown::Done | Shutdown::Failed(_)
        ) || bus.is_some_and(ClusterBus::is_finished)
    }

    fn check(&self) {
        self.check_without_data();
        let world = &self.world;
        world.keyspace.check_data();
        if world.orders.shutdown == Shutdown::Running && !world.is_loading() {
            for state in world.modules.iter() {
                state.borrow().check(&world.keyspace);
            }
        }
        if let Some(bus) = &self.world.cluster {
            bus.check();
        }
    }

    fn check_without_data(&self) {
        // The last turn before the process ends may leave work undone.
        if self.world.orders.shutdown == Shutdown::Running {
            check_world(&self.world);
            self.requests.check();
            self.loader.check(&self.world);
            self.migrator.check(&self.world);
            self.inquiries.check(&self.world);
            self.visitors.check();
            self.signals.check(&self.world);
        }
    }
}
