//! Creates the parts of a server from its configuration, and runs them.

use crate::cluster::ClusterNode;
use crate::cold;
use crate::host::{ServerHost, ServerLoopHost, StopSource};
use crate::listeners::Listeners;
use crate::log::Log;
use crate::oom_score::OomScore;
use crate::replication_log;
use crate::resources::Resources;
use crate::restart::Invoked;
use crate::supervisor::{LoadingReports, Supervisor};
use crate::title::Title;
use crate::tls::{OutgoingFailures, ServerTls};
use crate::watchdog::{Heartbeat, Watchdog};
use anyhow::{Result, anyhow};
use dovetail_backends::child::Child;
use dovetail_backends::debug_children::DebugChildren;
use dovetail_backends::disk::SystemDisk;
use dovetail_backends::eviction::POLICIES;
use dovetail_backends::lazyfree::Lazyfree;
use dovetail_backends::persistence::PERSISTENCE_MODES;
use dovetail_backends::poller::choose::Chosen;
use dovetail_backends::poller::{POLLERS, PollerEntry, Sockets, choose, run_machine};
use dovetail_backends::replication::ACK_POLICIES;
use dovetail_backends::resolver::Resolver;
use dovetail_backends::sys::eventfd::Waker;
use dovetail_backends::sys::lua::open_for_debugger;
use dovetail_backends::sys::memory::MappedPages;
use dovetail_backends::sys::process as system;
use dovetail_backends::sys::{alloc, clock, entropy};
use dovetail_cluster::ClusterBus;
use dovetail_commands::{DOCUMENTS, FAMILIES};
use dovetail_config::Config;
use dovetail_context::module::{self, Module};
use dovetail_engine::MODULES;
use dovetail_executor::{Engine, Parts};
use dovetail_seam::cold::ColdStoreEntry;
use dovetail_seam::disk::Disk as _;
use dovetail_seam::host::{Host as _, ProcessInfo};
use dovetail_seam::log_event::LogEvent;
use dovetail_seam::persistence::PersistenceEntry;
use dovetail_seam::replication::{AckPolicyEntry, ReplicationLink};
use std::cell::RefCell;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

/// The maximum number of connections for which the poller reserves memory at the start. It grows when there are more.
const EXPECTED_CONNECTIONS_MAX: u32 = 1024;
/// The number of random bytes in a run id.
const RUN_ID_BYTES: usize = 20;

/// Everything that is needed to create a server.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) config: Config,
    /// The configuration file, if there is one.
    pub(crate) config_file: Option<PathBuf>,
    pub(crate) log: Rc<Log>,
    /// Where shutdown requests come from: signals, or the program that embeds the server.
    pub(crate) stop_source: StopSource,
    /// The supervisor to notify when the server accepts clients.
    pub(crate) supervisor: Option<Supervisor>,
    /// How this process was started, so that DEBUG RESTART can start it again.
    pub(crate) invoked: Option<Invoked>,
    /// Sets the process title that `ps` shows; `None` if the server may not change it.
    pub(crate) title: Option<Title>,
    /// The replaceable implementations: poller, persistence, policies for acknowledging writes, and replication
    /// link.
    pub(crate) backends: Backends,
}

/// Opens a replication link. A thread of the link uses the waker to wake the event loop.
pub type OpenLink = fn(Arc<Waker>) -> std::io::Result<Box<dyn ReplicationLink>>;

/// The implementations that a program embedding the server can replace. The default has the built-in ones.
#[derive(Clone, Copy, Debug)]
pub struct Backends {
    /// A poller that is used instead of the configured one.
    pub poller: Option<&'static PollerEntry>,
    /// The available persistence implementations. The configuration selects `rdb`, `aof` or `hybrid`.
    pub persistence: &'static [PersistenceEntry],
    /// The available policies for acknowledging writes. `replication-mode` selects one.
    pub ack_policies: &'static [AckPolicyEntry],
    /// Opens an additional replication link, which receives all writes just as the configured links do.
    pub link: Option<OpenLink>,
    /// The available stores for cold values. `tiered-store` selects one.
    pub cold_stores: &'static [ColdStoreEntry],
    /// The modules that add types of values and their commands. One replaces any earlier one with the same name.
    pub modules: &'static [&'static Module],
}

impl Default for Backends {
    fn default() -> Self {
        Self {
            poller: None,
            persistence: PERSISTENCE_MODES,
            ack_policies: ACK_POLICIES,
            link: None,
            cold_stores: &cold::STORES,
            modules: MODULES,
        }
    }
}

impl Backends {
    /// The modules that no later one replaces.
    pub(crate) fn modules_in_use(&self) -> &'static [&'static Module] {
        match module::last_of_each_name(self.modules) {
            kept if kept.len() < self.modules.len() => kept.leak(),
            _ => self.modules,
        }
    }

    /// Opens the configured replication links, and the additional one in `link`.
    fn links(&self, config: &Config, waker: Arc<Waker>) -> Result<Vec<Box<dyn ReplicationLink>>> {
        let mut links = replication_log::open(&config.replication, &waker)?;
        let added = self.link.map(|open| open(waker)).transpose();
        links.extend(added.map_err(|why| anyhow!("Can't open the replication link: {why}"))?);
        Ok(links)
    }
}

/// A server with open listeners that does not run yet.
#[derive(Debug)]
pub(crate) struct Assembly {
    engine: Engine,
    loop_host: ServerLoopHost,
    sockets: Sockets,
    chosen: Chosen,
    expected: usize,
    resources: Resources,
}

impl Assembly {
    /// Opens the listeners and creates all parts.
    ///
    /// # Errors
    /// With the line for the log, for example when an address is in use, the poller is not available, or a
    /// command cannot be renamed.
    pub(crate) fn new(settings: Settings) -> Result<Self> {
        let Settings {
            mut config,
            config_file,
            log,
            stop_source,
            supervisor,
            invoked,
            title,
            backends,
        } = settings;
        let resources = Resources::now();
        resources.choose(&mut config);
        let chosen = choose_poller(&config, backends.poller)?;
        let tls = ServerTls::start(&config.tls, &log, OutgoingFailures::LoggedByMachine)
            .map_err(|why| anyhow!("Can't set up TLS: {why}"))?;
        let sockets = Sockets::new()?.with_tls(Arc::<ServerTls>::clone(&tls));
        // Lock `nodes.conf` before opening the listeners: another process may run as this node, and own the unix
        // socket.
        let node = ClusterNode::open(&config, &log)?;
        let listeners = Rc::new(RefCell::new(Listeners::open(&config, &log)?));
        let supervised = supervisor.as_ref().map_or("no", Supervisor::word);
        let identity = identity(config_file.as_ref(), supervised)?;
        let disk = SystemDisk::new();
        disk.waker().set(sockets.waker());
        let heartbeat = Heartbeat::default();
        let mut host = ServerHost {
            log: Rc::clone(&log),
            listeners: Rc::clone(&listeners),
            pages: Rc::new(MappedPages::new()),
            account: alloc::Account::current(),
            stop_source,
            config_file,
            applied: config.clone(),
            oom_score: OomScore::default(),
            is_replica: false,
            child: Child::with_waker(sockets.waker()),
            debug_children: DebugChildren::new(sockets.waker()),
            lazyfree: Lazyfree::default(),
            resolver: Resolver::new(sockets.waker()),
            supervisor,
            loading_reports: LoadingReports::default(),
            resources,
            invoked,
            title,
            watchdog: Watchdog::new(heartbeat.clone(), sockets.waker()),
            tls: Arc::clone(&tls),
        };
        host.watch(&config).map_err(|error| anyhow!(error.0))?;
        host.show_title(&config);
        // A failure is logged and otherwise ignored: the server works with any out-of-memory score.
        let _ignored = host.apply_oom_score(&config);
        let expected = config.limits.maxclients.min(EXPECTED_CONNECTIONS_MAX);

        let sockets = sockets.with_options(host.socket_options(&config));
        let cluster = node.map(|node| node.start(&config, disk.new_handle()));
        let cluster = cluster.transpose()?;
        let members = (backends, sockets.waker());
        let engine = engine(config, host, identity, disk, members, cluster)?;
        Ok(Self {
            engine,
            loop_host: ServerLoopHost {
                heartbeat,
                log,
                listeners,
                tls,
            },
            sockets,
            chosen,
            expected: usize::try_from(expected).unwrap_or(0),
            resources,
        })
    }

    /// The handle with which signals and threads wake the event loop.
    pub(crate) fn waker(&self) -> Arc<Waker> {
        self.sockets.waker()
    }

    /// The startup lines for the server's log about the available memory and processor time, and the disk for cold values.
    pub(crate) fn about_resources(&self) -> Vec<(LogEvent, String)> {
        let mut lines = self.resources.report(self.engine.config());
        lines.extend(cold::report(&self.engine.config().tiered));
        lines
    }

    /// The startup line for the server's log that names the poller in use.
    pub(crate) fn poller_line(&self) -> String {
        format!("Poller: {}", self.chosen)
    }

    /// The addresses of the server's TCP listeners.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.loop_host.listeners.borrow().addresses()
    }

    /// Whether there is no listener, so that no client can connect.
    pub(crate) fn has_no_listener(&self) -> bool {
        self.loop_host.listeners.borrow().is_empty()
    }

    /// Runs the server until it is stopped, and removes the file of the unix socket.
    ///
    /// # Errors
    /// When the poller fails, the sockets are lost while switching to another poller, or the dataset cannot be
    /// loaded.
    pub(crate) fn run(self) -> Result<()> {
        let Self {
            mut engine,
            mut loop_host,
            sockets,
            chosen,
            expected,
            resources: _,
        } = self;
        let ended = run_machine(chosen.entry, sockets, expected, &mut engine, &mut loop_host);
        loop_host.listeners.borrow_mut().remove_files();
        ended?;
        match engine.failure() {
            Some(why) => Err(anyhow!("{why}")),
            None => Ok(()),
        }
    }
}

/// The poller that the embedding program has given, or else the configured one.
fn choose_poller(config: &Config, given: Option<&'static PollerEntry>) -> Result<Chosen> {
    let configured = || choose(config.network.poller.word());
    let given = given.map(|entry| Chosen {
        entry,
        unavailable: None,
    });
    let chosen = given.map_or_else(configured, Ok);
    chosen.map_err(|why| anyhow!("Can't start the poller: {why}"))
}

/// Creates the engine and connects it to the host, the disk, the replication links, the store for cold values and the
/// cluster bus.
fn engine(
    config: Config,
    host: ServerHost,
    identity: ProcessInfo,
    disk: SystemDisk,
    (backends, waker): (Backends, Arc<Waker>),
    cluster: Option<Box<ClusterBus>>,
) -> Result<Engine> {
    let replication_links = backends.links(&config, Arc::clone(&waker))?;
    let cold = cold::open(&config.tiered, backends.cold_stores, waker)?;
    let parts = Parts {
        families: FAMILIES,
        modules: backends.modules_in_use(),
        documents: DOCUMENTS,
        config,
        seed: entropy::seed()?,
        pages: Rc::<MappedPages>::clone(&host.pages),
        host: Box::new(host),
        identity,
        disk: Rc::new(RefCell::new(disk)),
        persistence: backends.persistence,
        policies: POLICIES,
        cold,
        ack_policies: backends.ack_policies,
        replication_links,
        cluster,
        stopwatch: clock::stopwatch,
        open_debugger: Some(open_for_debugger),
    };
    Engine::new(parts).map_err(|reason| anyhow!(reason))
}

pub(crate) fn identity(config_file: Option<&PathBuf>, supervised: &str) -> Result<ProcessInfo> {
    let text = |path: &PathBuf| path.to_string_lossy().into_owned();
    Ok(ProcessInfo {
        pid: system::pid(),
        os: system::system_name(),
        executable: std::env::current_exe().map_or_else(|_| String::new(), |path| text(&path)),
        config_file: config_file.map_or_else(String::new, text),
        run_id: run_id()?,
        allocator: alloc::name(),
        pollers: POLLERS.iter().map(|entry| entry.name).collect(),
        supervised: supervised.to_owned(),
    })
}

fn run_id() -> Result<String> {
    let mut bytes = [0; RUN_ID_BYTES];
    entropy::fill(&mut bytes)?;
    let mut id = String::with_capacity(2 * RUN_ID_BYTES);
    for byte in bytes {
        let _infallible = write!(id, "{byte:02x}");
    }
    Ok(id)
}
