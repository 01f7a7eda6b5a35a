//! The core of the engine: one thread that runs the commands of all connections.
//!
//! Shape: [`Engine`] is a [`Machine`], which the event loop drives in iterations. An iteration handles all events of one wakeup
//! (`events`), and then takes the steps of `before_sleep`. The replies are sent together when the iteration ends.
//! Invariant: a reply is sent only after its command was executed, propagated to the AOF and replicas,
//! and made as durable as the configuration asks for.

#![forbid(unsafe_code)]

mod acl;
mod admin;
mod alerts;
mod before_sleep;
mod blocking;
#[cfg_attr(not(feature = "cdc"), path = "cdc/left_out.rs")]
mod cdc;
mod check;
mod client;
mod cluster;
pub mod commands;
mod compression;
mod cron;
mod ctx;
mod dispatch;
pub mod embed;
mod events;
mod evict;
mod expire;
mod http;
mod memory;
mod migrate;
mod modules;
mod outbound;
pub mod parameters;
mod persistence;
mod prefix_table;
mod process;
mod pubsub;
mod readiness;
mod replication;
mod scripting;
mod server_state;
mod shutdown;
mod start_error;
mod stats;
mod testing;
#[cfg(test)]
mod tests;
mod tiering;
mod timers;
mod tracking;
mod transaction;

pub use crate::persistence::SnapshotCheck;
pub use alerts::render_alerts;
pub use ctx::{ServerCtx, ServerHandler, ServerSpec, Subsystems, server_spec};
pub use dovetail_command::ctx::MonotonicClock;
pub use http::endpoint::HttpEndpoint;
pub use http::status::HTTP_ENDPOINTS;
pub use pubsub::Publication;
pub use pubsub::subscriptions::Topic;
pub use start_error::StartError;
pub use stats::key_trace::{KeyAccess, KeyUse};
pub use testing::{Reset, TestEngine};

/// The replica's side of PSYNC, for a replication link that follows a primary.
pub mod psync {
    pub use crate::replication::{
        Ancestors, DataLossPolicy, DatasetSummary, Handshake, HandshakeEvent, ReceiveState,
        ReplicaInfo, ReplicationId, ServerReport, SnapshotEnd, SnapshotReceiver,
    };
}

use crate::cdc::Cdc;
use crate::client::{Awaited, Requests, send_all_replies};
use crate::cluster::Fanouts;
use crate::compression::CompressionJob;
use crate::http::HttpClients;
use crate::memory::{Defrag, Trimmer};
use crate::persistence::Loader;
use crate::pubsub::deliver;
use crate::replication::Links;
use crate::scripting::is_script_ready;
use crate::stats::log_slow_replies;
use crate::tiering::StoreDriver;
use check::check_server;
use cluster::Node;
use dovetail_base::{ConnId, Micros, Now};
use dovetail_cluster::ClusterBus;
use dovetail_command::{Module, Propagation, Spec};
use dovetail_config::{Config, ConfigError, Permission, Unsupported};
use dovetail_memory::PageSource;
use dovetail_resp::ReplyBuf;
use dovetail_seam::cdc::ChangeSink;
use dovetail_seam::cold::ColdStore;
use dovetail_seam::compression::CompressorEntry;
use dovetail_seam::error::SeamError;
use dovetail_seam::eviction::PolicyEntry;
use dovetail_seam::host::{Host, ProcessInfo};
use dovetail_seam::index::IndexType;
use dovetail_seam::machine::{ConnectTicket, Machine, Outbox};
use dovetail_seam::parameters::Tunable;
use dovetail_seam::persistence::{PersistenceEntry, SharedDisk};
use dovetail_seam::poller::{Event, SystemError};
use dovetail_seam::replication::{AckPolicyEntry, OpenLink};
use expire::Expiry;
use migrate::Migrator;
use replication::Replicator;
use server_state::{ServerState, Tables};
use std::rc::Rc;

/// A deadline that is never reached.
const NEVER: Micros = Micros::NEVER;
/// A deadline that has passed: the event loop does not sleep.
const AT_ONCE: Micros = Micros(0);

/// Everything that [`Engine::new`] needs.
pub struct EngineOptions {
    /// The commands that need the whole server: [`commands::SERVER_FAMILIES`].
    pub server_families: &'static [&'static [ServerSpec]],
    /// The data commands, grouped by family: `dovetail_commands::FAMILIES`.
    pub families: &'static [&'static [Spec]],
    /// The modules that add types of values and their commands: `dovetail_engine::MODULES`.
    pub modules: &'static [&'static Module],
    /// The indexes for search, besides the built-in ones.
    pub indexes: &'static [&'static IndexType],
    /// The endpoints that HTTP clients can request: `crate::http::HTTP_ENDPOINTS`.
    pub http_endpoints: &'static [HttpEndpoint],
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
    /// The compressors that `value-compression` can name.
    pub compressors: &'static [CompressorEntry],
    /// The store for values that do not fit into memory, not started yet. `None` keeps all values in memory.
    pub cold: Option<Box<dyn ColdStore>>,
    /// The acknowledgement policies that `replication-mode` can name, besides `async`.
    pub ack_policies: &'static [AckPolicyEntry],
    /// The link that carries changes to another system. Direct replicas need none.
    pub replication_link: Option<OpenLink>,
    /// Where change data capture publishes the changed keys. `None` turns it off. A sink needs the Cargo feature `cdc`.
    pub change_sink: Option<Box<dyn ChangeSink>>,
    /// The backends that the program around the engine opens itself, such as pollers, so that `backend-parameters` can
    /// name them.
    pub outside_backends: Vec<Tunable>,
    /// The bus, if this server is a node of a cluster.
    pub cluster: Option<Box<ClusterBus>>,
    /// The clock that measures how long commands take.
    pub clock_ns: MonotonicClock,
    /// Whether clients may use SCRIPT DEBUG, which holds a script until its client sends the next command.
    pub debugs_scripts: bool,
}

impl std::fmt::Debug for EngineOptions {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("EngineOptions")
            .field("seed", &self.seed)
            .finish_non_exhaustive()
    }
}

/// A whole server except for its sockets.
pub struct Engine {
    server: ServerState,
    requests: Requests,
    expiry: Expiry,
    defrag: Defrag,
    compression: CompressionJob,
    trimmer: Trimmer,
    store_driver: StoreDriver,
    loader: Loader,
    replicator: Replicator,
    links: Links,
    cdc: Cdc,
    node: Node,
    fanouts: Fanouts,
    migrator: Migrator,
    http_clients: HttpClients,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Engine")
            .field("clients", &self.server.clients.len())
            .finish_non_exhaustive()
    }
}

impl Engine {
    /// Creates an engine with an empty dataset.
    ///
    /// # Errors
    /// If the configuration cannot be used with these options; see [`StartError`]. For example, `appendonly` needs a
    /// persistence backend, and `maxmemory` a host that counts memory. CONFIG SET refuses the same values.
    ///
    /// Listeners, the log and the process are up to the caller. One that does not carry out their directives says so with
    /// [`Config::declare_missing`].
    pub fn new(options: EngineOptions) -> Result<Self, StartError> {
        if options.config.security.enable_test_commands != Permission::No {
            return Err(StartError::Unsupported(Unsupported {
                directive: "enable-test-commands",
                reason: ConfigError::Missing(
                    "Only a server with data has the test commands, not a sentinel or an embedded engine. Remove this \
                     setting, or use `TestServer`.",
                ),
            }));
        }
        Self::with_tables(options, None)
    }

    /// Creates an engine. `tables` are those of a former engine with the same options, which saves building them.
    fn with_tables(mut options: EngineOptions, tables: Option<Tables>) -> Result<Self, StartError> {
        options.declare_missing_facilities();
        // The former engine has started with the same configuration, so it is valid.
        if tables.is_none() {
            options.config.check().map_err(StartError::Unsupported)?;
        }
        options
            .register_backends()
            .map_err(StartError::UnknownBackend)?;
        let tunables = options.tunables();
        admin::config::resolve_backends(&mut options.config, &tunables, options.policies)
            .map_err(StartError::Unsupported)?;

        let http_clients = HttpClients::new(options.http_endpoints);
        let change_sink = options.change_sink.take();
        if change_sink.is_some() && !cfg!(feature = "cdc") {
            return Err(StartError::Unsupported(Unsupported {
                directive: "cdc-url",
                reason: ConfigError::Missing(
                    "This build has no change data capture. Build it with the Cargo feature `cdc`.",
                ),
            }));
        }

        let mut server = ServerState::new(options, tables)?;
        let policy = server.replication.check_policy(&server.config);
        policy.map_err(StartError::Unsupported)?;
        admin::config::follow_config(&mut server.ctx());
        if server.replication.is_linearizable() {
            replication::check_requirements(&server.config).map_err(StartError::Unsupported)?;
        }

        Ok(Self {
            http_clients,
            cdc: Cdc::new(change_sink, &mut server),
            server,
            requests: Requests::default(),
            expiry: Expiry::default(),
            defrag: Defrag::default(),
            compression: CompressionJob::default(),
            trimmer: Trimmer::default(),
            store_driver: StoreDriver::default(),
            loader: Loader::default(),
            replicator: Replicator::default(),
            links: Links::default(),
            node: Node::default(),
            fanouts: Fanouts::default(),
            migrator: Migrator::default(),
        })
    }

    /// The current configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.server.config
    }

    /// Whether a new client has to log in before it can run commands.
    #[must_use]
    pub fn needs_login(&self) -> bool {
        self.server.acl.default_user().needs_login()
    }

    /// The databases, with the state of tiering.
    #[must_use]
    pub fn keyspace(&self) -> &dovetail_dataset::keyspace::Keyspace {
        &self.server.keyspace
    }

    /// Turns on or off the propagation of writes, in the form that the AOF and the replicas get.
    pub fn set_recording(&mut self, is_wanted: bool) {
        self.server.set_recording(is_wanted);
    }

    /// The propagated changes. The caller that turned propagation on reads and clears them between iterations.
    pub fn propagation(&mut self) -> &mut Propagation {
        &mut self.server.propagation
    }

    /// The interface to the process in which the engine runs.
    pub fn host(&mut self) -> &mut dyn Host {
        &mut *self.server.host
    }

    /// Sends a message to the subscribers of its channel, as PUBLISH does. Sentinel announces its events in this way.
    pub fn publish(&mut self, publication: &Publication) {
        deliver(&mut self.server.ctx(), publication);
    }

    /// The error that ended the engine, if there was one. Its kind is `Damaged` if the dataset could not be loaded.
    #[must_use]
    pub fn error(&self) -> Option<&SeamError> {
        self.server.shutdown.error()
    }

    /// The message of [`Self::error`].
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.server.shutdown.failure()
    }

    /// Whether the engine needs another iteration without new events: a client is ready, a script is suspended, a long result is being
    /// computed, a flush is being freed, a module has work to do, cold values are being read, MIGRATE must connect, or an attempt to connect has failed and must be reported.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        let server = &self.server;
        is_script_ready(server)
            || server.clients.has_ready()
            || server.blocked.has_flush_waits()
            || server.clients.next_end_of_pause() == AT_ONCE
            || server.clients.any_awaits(Awaited::Slice)
            || modules::next_module_work(server) == AT_ONCE
            || server
                .keyspace
                .tier()
                .is_some_and(|tier| tier.pending_reads() > 0)
            || server.clients.any_awaits(Awaited::Store)
            || server.migrate.is_requested()
            || server.outbound.has_work()
    }

    /// Adds the iteration that ends `now` to the statistics, and logs its slow replies.
    #[inline]
    fn measure_iteration(&mut self, now: Now) {
        let server = &mut self.server;
        if server.stats.iterations() == 0 {
            return;
        }

        let length = now.monotonic.minus(server.now.monotonic);
        server.stats.end_iteration(length);
        if server.stats.slow_replies().is_watching() {
            log_slow_replies(server, now);
        }
    }

    /// Passes the actions that the features have requested to the event loop, except those for replication links.
    #[inline]
    fn hand_over_actions(&mut self, out: &mut Outbox) {
        let actions = &mut self.server.out.actions;
        if !actions.is_empty() {
            self.links.keep_actions(actions);
            out.actions.append(actions);
        }
    }
}

impl Machine for Engine {
    fn start(&mut self, now: Now, poller: &'static str, out: &mut Outbox) {
        self.server.now = now;
        self.on_start(poller);
        self.hand_over_actions(out);
    }

    fn begin_iteration(&mut self, out: &mut Outbox) {
        self.server.stats.begin_iteration(out);
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        self.server.now = now;
        self.handle_event(event);
        self.hand_over_actions(out);
    }

    fn expect(&self, conn: ConnId) {
        self.server.clients.prefetch(conn);
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        self.server.dormant_steps.wake();
        match &mut self.server.cluster {
            Some(bus) if ClusterBus::has_issued(ticket) => bus.on_connect_started(ticket, result),
            _ => self.server.outbound.on_connect_started(ticket, result),
        }
    }

    fn end_iteration(&mut self, now: Now, out: &mut Outbox) {
        self.server.now = now;
        self.before_sleep(out);
        self.hand_over_actions(out);
        out.switch_to = self.server.out.switch_to.take();
        out.listeners_changed |= std::mem::take(&mut self.server.out.listeners_changed);
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        let server = &mut self.server;
        if server.cluster.as_ref().is_some_and(|bus| bus.is_finished()) {
            // Send nothing: the replies may show cluster state that is not saved in `nodes.conf`.
            return;
        }
        self.http_clients.send_responses(server, send);
        if server.replication.has_link() {
            self.links.send_all_replies(server, send)
        } else {
            send_all_replies(server, send)
        }
        self.make_steps_dormant();
    }

    /// Ends the statistics of an iteration, and tells the poller how long it may sleep: until the next
    /// step of `before_sleep` is due, or not at all if a script or a shutdown is ready to continue.
    fn wait_timeout(&mut self, now: Now) -> Option<Micros> {
        let is_suspended = self.server.is_unit_suspended();
        if is_suspended {
            // The slices of a slow script are work too. Otherwise a blocked server would look idle.
            let length = now.monotonic.minus(self.server.now.monotonic);
            self.server
                .stats
                .add(stats::Counter::IterationMicros, length.0);
        } else {
            self.measure_iteration(now);
        }
        timers::restart_after_long_iteration(&mut self.server, now.monotonic);

        let due = if self.server.shutdown.is_requested() {
            AT_ONCE
        } else if is_suspended {
            self.next_suspended_step_due()
        } else {
            self.next_step_due()
        };
        let sleep = due.minus(now.monotonic);
        let woken = self.server.now.monotonic;
        let slow_nanos = self.server.stats.take_slow_nanos();
        self.server
            .budget
            .measure_iteration(woken, now.monotonic, sleep, slow_nanos);

        // If the next iteration begins much later than this, the process must have been frozen.
        self.replicator
            .expect_wakeup_at(&self.server, now.monotonic.plus(sleep));
        Some(sleep)
    }

    fn is_finished(&self) -> bool {
        let bus = self.server.cluster.as_deref();
        self.server.shutdown.is_finished() || bus.is_some_and(ClusterBus::is_finished)
    }

    fn check(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        self.check_without_data();
        let server = &self.server;
        server.keyspace.check_data();
        if server.shutdown.is_running() && !server.is_loading() {
            for state in server.modules.iter() {
                state.borrow().check(&server.keyspace);
            }
        }
        if let Some(bus) = &self.server.cluster {
            bus.check();
        }
    }

    fn check_without_data(&self) {
        // The last iteration before the process ends may leave work undone.
        if cfg!(debug_assertions) && self.server.shutdown.is_running() {
            check_server(&self.server);
            self.requests.check();
            self.loader.check(&self.server);
            self.migrator.check(&self.server);
            self.fanouts.check(&self.server);
            self.http_clients.check();
        }
    }
}
