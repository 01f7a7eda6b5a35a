//! The state that all features of the engine share.
//!
//! A feature keeps its own state to itself, and gets the [`ServerState`] when it has an event or its hook runs. Commands see the
//! same state through a [`ServerCtx`].

mod slice;

pub(crate) use slice::{Budget, Pace, Share, TimeSlice, cron_period};

use crate::acl::load_users;
use crate::before_sleep::DormantSteps;
use crate::blocking::Blocked;
use crate::client::{Clients, NO_COMMAND, Outputs, SessionFlags, WritePause, set_write_pause};
use crate::cluster::{FanoutQueue, SlotMigrations};
use crate::cron::Cron;
use crate::ctx::{ServerCtx, Subsystems, subsystems_of};
use crate::dispatch::{Dispatcher, Effects};
use crate::evict::Eviction;
use crate::migrate::RequestedMigration;
use crate::outbound::Outgoing;
use crate::persistence::PersistenceState;
use crate::pubsub::Pubsub;
use crate::replication::{Replication, ReplicationId};
use crate::scripting::SuspendedScript;
use crate::shutdown::Shutdown;
use crate::stats::Stats;
use crate::tiering::Fetching;
use crate::tracking::Tracking;
use crate::{EngineOptions, StartError, compression};
use dovetail_acl::{Acl, Catalog};
use dovetail_base::crc64::checksum;
use dovetail_base::ids::PRIMARY;
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, Micros, Now};
use dovetail_cluster::ClusterBus;
use dovetail_command::ctx::MonotonicClock;
use dovetail_command::module::{self, ModuleStates};
use dovetail_command::table::RenameError;
use dovetail_command::{CommandTable, Propagation};
use dovetail_config::{Config, Permission};
use dovetail_dataset::keyspace::cold::Tier;
use dovetail_dataset::keyspace::{Keyspace, Lane};
use dovetail_lua::Scripts;
use dovetail_memory::PageSource;
use dovetail_resp::{Reply, ReplyBuf};
use dovetail_seam::cold::ColdStore;
use dovetail_seam::eviction::PolicyEntry;
use dovetail_seam::host::{Host, ProcessInfo};
use dovetail_seam::log_event::LogLevel;
use dovetail_seam::machine::Outbox;
use dovetail_seam::outbound::OutboundConnections;
use dovetail_seam::parameters::Tunable;
use std::rc::Rc;

/// The connection id under which the server acts without a client.
const INTERNAL: ConnId = ConnId {
    slot: u32::MAX,
    generation: u32::MAX,
};

/// The shared state of the engine: everything that a feature may use besides its own state.
pub(crate) struct ServerState {
    /// When the present iteration began.
    pub(crate) now: Now,
    pub(crate) clock_ns: MonotonicClock,
    pub(crate) budget: Budget,
    pub(crate) dormant_steps: DormantSteps,

    // The state of the features, and what they share.
    pub(crate) keyspace: Keyspace,
    pub(crate) clients: Clients,
    pub(crate) pubsub: Pubsub,
    pub(crate) tracking: Tracking,
    pub(crate) acl: Acl,
    pub(crate) scripts: Scripts,
    pub(crate) config: Config,
    /// The backends that `backend-parameters` can name.
    tunables: Vec<Tunable>,
    pub(crate) cluster: Option<Box<ClusterBus>>,
    pub(crate) migrations: SlotMigrations,
    pub(crate) commands: CommandTable,
    pub(crate) modules: ModuleStates,
    pub(crate) stats: Stats,
    pub(crate) rng: Rng,
    pub(crate) host: Box<dyn Host>,
    identity: ProcessInfo,
    pub(crate) effects: Effects,
    pub(crate) propagation: Propagation,
    pub(crate) persistence: PersistenceState,
    pub(crate) replication: Replication,
    pub(crate) blocked: Blocked,
    pub(crate) eviction: Eviction,
    pub(crate) fetching: Fetching,
    pub(crate) suspended_script: Option<Box<SuspendedScript>>,
    pub(crate) debug_children: Vec<ConnId>,
    pub(crate) outbound: OutboundConnections<Outgoing>,
    pub(crate) out: Outbox,
    pub(crate) shutdown: Shutdown,
    pub(crate) cron: Cron,
    pub(crate) migrate: RequestedMigration,
    pub(crate) fanouts: FanoutQueue,

    pub(crate) outputs: Outputs,
    /// The primary's snapshot is being loaded while the old dataset is still served.
    pub(crate) is_loading_beside: bool,
    /// The reply buffer for when the server acts without a client. It stays empty.
    no_replies: ReplyBuf,
}

/// The tables that describe the commands. No command changes them, and building them is most of the work of creating a server.
pub(crate) struct Tables {
    pub(crate) commands: CommandTable,
    pub(crate) catalog: Catalog,
}

impl Tables {
    fn new(options: &EngineOptions) -> Result<Self, RenameError> {
        let commands = command_table(options)?;
        let catalog = commands.catalog();
        Ok(Self { commands, catalog })
    }
}

impl ServerState {
    /// Creates a server with an empty dataset. The caller applies the configuration with `admin::config::follow_config`.
    pub(crate) fn new(options: EngineOptions, tables: Option<Tables>) -> Result<Self, StartError> {
        let Tables { commands, catalog } = match tables {
            Some(tables) => tables,
            None => Tables::new(&options).map_err(StartError::RenameCommand)?,
        };
        let tunables = options.tunables();
        let mut config = options.config;
        let mut host = options.host;
        let seed = options.seed;
        let acl = load_users(catalog, &config, &mut *host)?;

        let mut rng = Rng::new(seed);
        let tracking = Tracking::new(seed, Rc::clone(&options.pages));
        let is_node = options.cluster.is_some();
        let pages = options.pages;
        let mut keyspace = empty_keyspace(&config, is_node, rng.bits(), pages, options.policies);
        keyspace.set_module_types(module::types_of(options.modules).map_err(StartError::Modules)?);
        compression::start(&mut keyspace, options.compressors, &config)
            .map_err(StartError::Unsupported)?;

        let mut persistence = PersistenceState::new(
            options.persistence,
            options.disk,
            &mut config,
            options.identity.pid,
        )
        .map_err(StartError::Persistence)?;
        persistence.await_files(&mut *host, keyspace.limits(&config.encodings), &mut config)?;
        if let Some(store) = options.cold {
            attach_cold_store(store, &mut keyspace, &mut persistence, &config, rng.bits())?;
        }

        let stats = Stats::new(commands.len());
        let id = ReplicationId::draw(&mut rng);
        let mut replication = Replication::new(id, options.ack_policies, &config);
        replication.set_link(options.replication_link);

        Ok(Self {
            now: keyspace.now(),
            clock_ns: options.clock_ns,
            budget: Budget::default(),
            dormant_steps: DormantSteps::default(),
            keyspace,
            clients: Clients::new(rng.bits(), host.block_sizes()),
            pubsub: Pubsub::new(rng.bits()),
            tracking,
            acl,
            blocked: Blocked::new(rng.bits()),
            scripts: Scripts::new(rng.bits()).with_debugger(options.debugs_scripts),
            config,
            tunables,
            cluster: options.cluster,
            migrations: SlotMigrations::default(),
            commands,
            modules: ModuleStates::open(options.modules, options.indexes, !seed),
            stats,
            rng,
            host,
            identity: options.identity,
            effects: Effects::default(),
            propagation: Propagation::default(),
            persistence,
            replication,
            eviction: Eviction::default(),
            fetching: Fetching::default(),
            suspended_script: None,
            debug_children: Vec::new(),
            outbound: OutboundConnections::default(),
            out: Outbox::default(),
            shutdown: Shutdown::default(),
            cron: Cron::default(),
            migrate: RequestedMigration::default(),
            fanouts: FanoutQueue::default(),
            outputs: Outputs::default(),
            is_loading_beside: false,
            no_replies: ReplyBuf::new(),
        })
    }

    /// The context of the server itself, without a client.
    pub(crate) fn ctx(&mut self) -> ServerCtx<'_> {
        self.ctx_of(INTERNAL)
    }

    /// The context of `conn`, for work outside of its commands. Replies are dropped.
    #[inline(never)]
    pub(crate) fn ctx_of(&mut self, conn: ConnId) -> ServerCtx<'_> {
        self.dormant_steps.wake();
        // No command is timed, so the clock need not be read.
        self.borrow_as_dispatcher(conn, None, 0).ctx
    }

    /// A dispatcher for the server itself, without a client.
    #[inline(never)]
    pub(crate) fn own_dispatcher(&mut self) -> Dispatcher<'_> {
        self.dormant_steps.wake();
        self.borrow_as_dispatcher(INTERNAL, None, (self.clock_ns)())
    }

    /// A dispatcher for the commands of `conn`, which writes their replies to `replies`.
    pub(crate) fn dispatcher<'a>(
        &'a mut self,
        conn: ConnId,
        replies: &'a mut ReplyBuf,
    ) -> Dispatcher<'a> {
        self.borrow_as_dispatcher(conn, Some(replies), (self.clock_ns)())
    }

    /// Calls `run` with a dispatcher for a client. The replies are sent to the client.
    pub(crate) fn as_client<T>(
        &mut self,
        id: ConnId,
        run: impl FnOnce(&mut Dispatcher<'_>) -> T,
    ) -> T {
        let mut output = self.take_output(id);
        let result = run(&mut self.dispatcher(id, &mut output));
        self.return_output(id, output);
        result
    }

    /// Borrows all features as a [`Dispatcher`] that runs commands for `conn`. Replies go to `replies`, or
    /// nowhere. `measured_ns` is a reading of the monotonic clock that the caller has just taken.
    #[inline]
    pub(crate) fn borrow_as_dispatcher<'a>(
        &'a mut self,
        conn: ConnId,
        replies: Option<&'a mut ReplyBuf>,
        measured_ns: u64,
    ) -> Dispatcher<'a> {
        let (db, protocol, touching) = match self.clients.get(conn) {
            Some(client) => {
                let no_touch = client.session().has(SessionFlags::NO_TOUCH);
                (
                    client.session().db(),
                    client.session().protocol(),
                    !no_touch,
                )
            }
            None => Default::default(),
        };

        debug_assert!(
            db.index() < self.keyspace.count(),
            "{conn:?} has selected a database that does not exist"
        );
        self.keyspace.set_touching(touching);
        let now = self.latest_time();
        let buf = replies.unwrap_or(&mut self.no_replies);

        Dispatcher {
            ctx: ServerCtx {
                reply: Reply { buf, protocol },
                db,
                conn,
                now,
                keyspace: &mut self.keyspace,
                acl: &mut self.acl,
                config: &mut self.config,
                rng: &mut self.rng,
                propagation: &mut self.propagation,
                commands: &self.commands,
                modules: &self.modules,
                host: &mut *self.host,
                command: NO_COMMAND,
                first_key_hash: None,
                clock_ns: self.clock_ns,
                measured_ns,
                server: subsystems_of!(self),
            },
            eviction: &mut self.eviction,
            fetching: &mut self.fetching,
            suspended_script: &mut self.suspended_script,
            debug_children: &mut self.debug_children,
            fanouts: &mut self.fanouts,
        }
    }

    /// The time of the last request of this iteration, or else the time at which the iteration began.
    #[inline]
    pub(crate) fn latest_time(&self) -> Now {
        self.keyspace.now().max_of(self.now)
    }

    /// Turns on or off the propagation of writes to the AOF and the replicas.
    pub(crate) fn set_recording(&mut self, is_wanted: bool) {
        self.propagation.set_recording(is_wanted);
        self.keyspace.records_removed = is_wanted || self.tracking.is_on();
    }

    /// Like [`set_write_pause`], and cheap enough for every iteration.
    #[inline]
    pub(crate) fn set_write_pause(&mut self, by: WritePause, is_wanted: bool) {
        if self.clients.has_write_pause(by) != is_wanted {
            set_write_pause(&mut self.ctx(), by, is_wanted);
        }
    }

    /// Recomputes which commands are refused because of the state of replication.
    pub(crate) fn update_restriction(&mut self) {
        self.replication
            .update_restriction(self.now.monotonic, &self.config);
    }

    /// The memory in use: the bytes that the process has allocated, minus the free space in the keyspace's pages.
    pub(crate) fn used_memory(&mut self) -> u64 {
        let held = self.host.used_memory();
        held.saturating_sub(self.keyspace.idle_memory())
    }

    /// Whether there is no dataset to serve, because it is being loaded.
    pub(crate) const fn is_loading(&self) -> bool {
        self.persistence.is_loading()
    }

    /// Whether a dataset is being loaded, perhaps beside one that is served.
    pub(crate) const fn is_loading_any(&self) -> bool {
        self.is_loading() || self.is_loading_beside
    }

    /// The value of `repl-timeout`, as a duration.
    pub(crate) fn repl_timeout(&self) -> Micros {
        Micros::from_secs(u64::from(self.config.replication.repl_timeout_secs))
    }

    /// Whether a script or a transaction has yielded to the event loop in the middle of its work. Until it ends, nothing may
    /// change, save or show the dataset, and the clock of the keyspace stands still. Background work need not ask: the
    /// executor runs only the steps of `before_sleep::suspended` meanwhile. Apart from the code that runs requests, only a
    /// shutdown, an election and the reports of the server's state depend on it.
    #[inline]
    pub(crate) const fn is_unit_suspended(&self) -> bool {
        self.scripts.busy.is_some()
    }

    /// Whether changes from the primary or from a slot migration must wait: for a slow script, a pause, a snapshot in slices,
    /// or a long computation. If they have waited for an iteration, they run before the next computation begins.
    #[inline]
    pub(crate) fn must_stream_wait(&self) -> bool {
        let awaits_computation = match self.keyspace.input_locks().holder(Lane::Strings) {
            Some(PRIMARY) => self.clients.has_flag(PRIMARY, SessionFlags::POSTPONED),
            Some(_) => true,
            None => false,
        };
        self.is_unit_suspended()
            || self.is_stream_paused()
            || self.persistence.is_save_full()
            || self.keyspace.is_capture_awaited()
            || awaits_computation
    }

    /// Whether a pause holds back those changes.
    pub(crate) fn is_stream_paused(&self) -> bool {
        // The write pause after a restart does not count: it holds back only clients, while the server gets its lost changes
        // back.
        (self.clients.pause().is_some() && self.replication.is_replica())
            || self.clients.has_other_write_pause(WritePause::RestartCheck)
    }

    /// Whether lines of this level are logged.
    pub(crate) fn is_level_logged(&self, level: LogLevel) -> bool {
        level.is_logged_at(self.config.logging.loglevel)
    }

    /// Whether `nodes.conf` is up to date with the state of the cluster.
    #[inline]
    pub(crate) fn is_cluster_settled(&self) -> bool {
        let bus = self.cluster.as_deref();
        bus.is_none_or(ClusterBus::is_settled)
    }

    /// The version of `nodes.conf` that is on disk.
    pub(crate) fn saved_cluster_version(&self) -> u64 {
        let bus = self.cluster.as_deref();
        bus.map_or(u64::MAX, ClusterBus::saved_version)
    }

    /// Whether a hash slot has keys here.
    pub(crate) fn has_keys_in(&self, slot: u16) -> bool {
        self.keyspace.filled().any(|db| db.count_in_slot(slot) > 0)
    }
}

/// All commands, with the names that the configuration gives them.
fn command_table(options: &EngineOptions) -> Result<CommandTable, RenameError> {
    let config = &options.config;
    let mut server_families = options.server_families.to_vec();
    if config.has_members() {
        server_families.push(crate::commands::DISCOVERY);
    }
    if config.security.enable_test_commands != Permission::No {
        server_families.push(crate::commands::TEST);
    }

    let mut commands = CommandTable::new(&server_families, options.families, options.modules);
    for rename in &config.security.rename_command.0 {
        commands.rename(&rename.from, &rename.to)?;
    }
    debug_assert!(
        commands.len() < usize::from(u16::MAX),
        "the last number stands for no command"
    );
    Ok(commands)
}

/// Starts the store for cold values, and lets the databases spill to it.
fn attach_cold_store(
    mut store: Box<dyn ColdStore>,
    keyspace: &mut Keyspace,
    persistence: &mut PersistenceState,
    config: &Config,
    nonce: u64,
) -> Result<(), StartError> {
    let limits = keyspace.limits(&config.encodings);
    let hash_seed = persistence
        .start_cold_store(&mut *store, config, &limits, nonce)
        .map_err(|why| StartError::ColdStore(why.to_string()))?;
    persistence.remove_unfinished_seed(&mut *store);
    if let Some(seed) = hash_seed
        && config.memory.hash_seed.is_empty()
    {
        keyspace.adopt_seed(seed);
    }
    let limits = keyspace.limits(&config.encodings);
    let min_bytes = config.tiered.min_value_size as usize;
    Tier::attach(keyspace, store, min_bytes, limits);
    Ok(())
}

/// Databases without keys. `is_node`: whether the server is a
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
    let seed = if chosen.is_empty() {
        seed
    } else {
        checksum(chosen.expose())
    };
    let mut keyspace = if is_node {
        Keyspace::with_slots(databases, seed, pages)
    } else {
        Keyspace::new(databases, seed, pages)
    };
    keyspace.set_available_policies(policies);

    keyspace
}
