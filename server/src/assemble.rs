//! Creates the components of a server from its configuration, and runs them.

use crate::backends::Backends;
use crate::cluster::ClusterNode;
use crate::daemon::Launcher;
use crate::error::{Error, message};
use crate::event_loop::EventLoop;
use crate::host::{ServerHost, StopSource};
use crate::logging::Log;
use crate::oom_score::OomScore;
use crate::resources::Resources;
use crate::restart::Invoked;
use crate::supervisor::{LoadingReports, Supervisor};
use crate::test_server::{Launch, ReadyLine, empty_folder};
use crate::title::Title;
use crate::tls::{OutgoingFailures, ServerTls};
use crate::watchdog::Watchdog;
use crate::{cdc, cold, replication_log};
use anyhow::Result;
use dovetail_backends::announcer::Announcer;
use dovetail_backends::child::Child;
use dovetail_backends::debug_children::DebugChildren;
use dovetail_backends::disk::ChosenDisk;
use dovetail_backends::lazyfree::Lazyfree;
use dovetail_backends::memory_gauge::MemoryGauge;
use dovetail_backends::resolver::Resolver;
use dovetail_backends::sys::eventfd::Waker;
use dovetail_backends::sys::memory::MappedPages;
use dovetail_backends::sys::{alloc, entropy, process as system};
use dovetail_cluster::ClusterBus;
use dovetail_config::{BackendName, Config, Facility, Permission};
use dovetail_core::{Engine, EngineOptions, Reset, TestEngine};
use dovetail_seam::host::{Host, ProcessInfo};
use dovetail_seam::log_event::LogEvent;
use dovetail_seam::persistence::SharedDisk;
use dovetail_seam::replication::{LinkSettings, OpenLink};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

/// The maximum number of connections for which the poller reserves memory at the start. It grows when there are more.
const EXPECTED_CONNECTIONS_MAX: u32 = 1024;
const RUN_ID_BYTES: usize = 20;

/// The settings from which a server or a sentinel is created.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) config: Config,
    pub(crate) config_file: Option<PathBuf>,
    pub(crate) log: Log,
    pub(crate) supervisor: Supervisor,
    pub(crate) launcher: Launcher,
    /// The ports and the folder of a test server.
    pub(crate) test: Option<Arc<Launch>>,
}

/// The machine that the event loop runs.
#[derive(Debug)]
enum Program {
    Plain(Box<Engine>),
    WithTestCommands(Box<TestEngine>),
}

/// A server with open listeners that does not run yet.
#[derive(Debug)]
pub(crate) struct Assembly {
    program: Program,
    pub(crate) event_loop: EventLoop,
    /// The number of connections for which the poller reserves memory.
    expected: usize,
    resources: Resources,
}

impl Assembly {
    /// Opens the listeners and creates all components. `invoked` says how the process was started,
    /// for DEBUG RESTART, and `title` is its process title; an in-process server has neither.
    ///
    /// # Errors
    /// With the line for the log, for example when an address is in use, the poller is not available, or a
    /// command cannot be renamed.
    pub(crate) fn new(
        settings: Settings,
        stop_source: StopSource,
        invoked: Option<Invoked>,
        title: Option<Title>,
        backends: Backends,
    ) -> Result<Self> {
        let mut config = settings.config;
        let log = settings.log;
        backends.register(&mut config)?;
        if !alloc::is_counting() {
            config.declare_missing(Facility::MemoryCounter);
        }
        config.check()?;
        backends.resolve_parameters(&mut config)?;
        // With tiering, `maxmemory` may be only a few values. The freed copies of such values would then add a third to it.
        if config.tiered.store != BackendName::NONE {
            alloc::purge_huge_blocks_at_once();
        }

        let resources = Resources::now();
        // Compute `maxmemory` and `maxmemory-clients` where they are `auto`.
        resources.choose(&mut config);
        // The engine logs the TLS failures of its outgoing connections itself.
        let outgoing = OutgoingFailures::LoggedByMachine;
        let event_loop = EventLoop::new(&config, &log, backends.pollers(), outgoing)?;
        // Lock `nodes.conf` before opening the listeners: another process may run as this node, and own the unix
        // socket.
        let node = ClusterNode::open(&config, &log)?;
        // If the start fails, variables are dropped in reverse order: the socket must go before the lock.
        let mut event_loop = event_loop;
        let test = settings.test.as_deref();
        event_loop.listen(&config, test)?;
        let is_own_process = matches!(stop_source, StopSource::Signals { .. });
        let ready_line = (test.is_some() && is_own_process)
            .then(|| ReadyLine::new(&config, &event_loop.addresses()))
            .transpose()?;

        let identity = identity(settings.config_file.as_ref(), settings.supervisor.word())?;
        let sockets = event_loop.sockets;
        let chosen_disk = choose_disk(&config, &backends)?;
        let disk = chosen_disk.open(sockets.waker());
        let mut host = ServerHost {
            log,
            pollers: backends.pollers(),
            listeners: Rc::clone(&event_loop.host.listeners),
            pages: Rc::new(MappedPages::new()),
            account: alloc::Account::current(),
            memory_report: None,
            gauge: MemoryGauge::of_this_process(),
            stop_source,
            config_file: settings.config_file,
            applied: config.clone(),
            oom_score: OomScore::default(),
            is_replica: false,
            child: Child::new(sockets.waker(), chosen_disk),
            debug_children: DebugChildren::new(sockets.waker()),
            lazyfree: Lazyfree::new(sockets.waker()),
            resolver: Resolver::new(sockets.waker()),
            supervisor: settings.supervisor,
            launcher: settings.launcher,
            loading_reports: LoadingReports::default(),
            resources,
            invoked,
            title,
            watchdog: Watchdog::new(event_loop.host.heartbeat.clone(), sockets.waker()),
            announcer: Announcer::new(Arc::<ServerTls>::clone(&event_loop.host.tls)),
            tls: Arc::clone(&event_loop.host.tls),
            ready_line,
        };

        // Start the watchdog, if `watchdog-period` is set.
        host.watch(&config)?;
        host.show_title(&config);
        // A failure is logged and otherwise ignored: the server works with any out-of-memory score.
        let _ignored = host.apply_oom_score(&config);

        // The poller reserves memory for this many connections.
        let expected = config.limits.maxclients.min(EXPECTED_CONNECTIONS_MAX);
        event_loop.sockets = sockets.with_options(host.socket_options(&config));
        let resolver = Resolver::new(event_loop.sockets.waker());
        let cluster = node.map(|node| node.start(&config, resolver, disk.borrow().new_handle()));
        let parts = EngineParts {
            backends,
            disk: chosen_disk,
            waker: event_loop.sockets.waker(),
            pages: Rc::clone(&host.pages),
            identity,
        };
        let options = parts.options(config, Box::new(host), disk, cluster.transpose()?)?;

        let program = if options.config.security.enable_test_commands == Permission::No {
            Program::Plain(Box::new(Engine::new(options)?))
        } else {
            let reset = parts.into_reset(&options.config, test.and_then(Launch::folder));
            let mut engine = Box::new(TestEngine::new(options, reset)?);
            if let Some(unix_ms) = frozen_start()? {
                engine.start_frozen_at(unix_ms);
            }
            Program::WithTestCommands(engine)
        };
        Ok(Self {
            program,
            event_loop,
            expected: usize::try_from(expected).unwrap_or(0),
            resources,
        })
    }

    /// The configuration as the engine has completed it.
    pub(crate) fn config(&self) -> &Config {
        match &self.program {
            Program::Plain(engine) => engine.config(),
            Program::WithTestCommands(engine) => engine.config(),
        }
    }

    /// The startup lines for the server's log about the available memory and CPU time, and the disk for cold values.
    pub(crate) fn about_resources(&self) -> Vec<(LogEvent, String)> {
        let config = self.config();
        let mut lines = self.resources.report(config);
        lines.extend(cold::report(config));
        lines
    }

    /// Whether a new client has to log in before it can run commands.
    pub(crate) fn needs_login(&self) -> bool {
        match &self.program {
            Program::Plain(engine) => engine.needs_login(),
            Program::WithTestCommands(engine) => engine.needs_login(),
        }
    }

    /// Runs the server until it is stopped. Fails if the event loop fails, or if the dataset cannot be loaded.
    pub(crate) fn run(mut self) -> Result<()> {
        let failure = match &mut self.program {
            Program::Plain(engine) => {
                self.event_loop.run(&mut **engine, self.expected)?;
                engine.error()
            }
            Program::WithTestCommands(engine) => {
                self.event_loop.run(&mut **engine, self.expected)?;
                engine.error()
            }
        };
        match failure {
            Some(error) => Err(error.clone().into()),
            None => Ok(()),
        }
    }
}

/// The disk that the directive `disk` names. Fails if it does not work in the server's directory.
fn choose_disk(config: &Config, backends: &Backends) -> Result<ChosenDisk> {
    let name = &config.persistence.disk;
    let entry = backends.disks().iter().find(|entry| *name == entry.name);
    let entry = *entry.expect("the configuration has only registered names");

    let dir = Path::new(OsStr::from_bytes(config.process.dir.as_bytes()));
    (entry.probe)(dir).map_err(|why| Error::invalid(format!("Can't use `disk {name}`: {why}")))?;
    let parameters = entry.tunable().values(config);
    Ok(ChosenDisk { entry, parameters })
}

/// The unix millisecond in `DOVETAIL_TEST_CLOCK`. TEST.CLOCK would come too late for the keys that a server loads at startup.
fn frozen_start() -> Result<Option<u64>> {
    let text = std::env::var("DOVETAIL_TEST_CLOCK").unwrap_or_default();
    if text.is_empty() {
        return Ok(None);
    }
    match text.parse() {
        Ok(unix_ms) if unix_ms <= TestEngine::UNIX_MS_MAX => Ok(Some(unix_ms)),
        _ => Err(Error::invalid(
            "DOVETAIL_TEST_CLOCK must be a unix time in milliseconds, before the year 10000",
        )
        .into()),
    }
}

/// What each engine of this server is made from. TEST.RESET makes more than one.
struct EngineParts {
    backends: Backends,
    disk: ChosenDisk,
    waker: Arc<Waker>,
    pages: Rc<MappedPages>,
    identity: ProcessInfo,
}

impl EngineParts {
    /// Opens the replication link, the change sink and the store for cold values, and collects all that an engine needs.
    fn options(
        &self,
        config: Config,
        host: Box<dyn Host>,
        disk: SharedDisk,
        cluster: Option<Box<ClusterBus>>,
    ) -> Result<EngineOptions> {
        let Self {
            backends, waker, ..
        } = self;
        let replication_link = self.open_link(&config)?;
        let change_sink = cdc::open(&config, backends.change_sinks(), waker)?;
        let descriptors = crate::process::descriptors_for_store(&config);
        let wake = Arc::<Waker>::clone(waker);
        let cold = cold::open(&config, backends.cold_stores(), wake, descriptors)?;

        Ok(EngineOptions {
            pages: Rc::<MappedPages>::clone(&self.pages),
            identity: self.identity.clone(),
            cold,
            replication_link,
            change_sink,
            cluster,
            ..backends.engine_options(config, host, disk)?
        })
    }

    /// Opens the link that `replication-link` or `replication-log` names.
    fn open_link(&self, config: &Config) -> Result<Option<OpenLink>> {
        let name = &config.replication.replication_link;
        let mut entries = self.backends.links().iter();
        let Some(entry) = entries.find(|entry| *name == entry.name) else {
            return replication_log::open(&config.replication, &self.waker);
        };
        anyhow::ensure!(
            config.replication.replication_log.is_empty(),
            "A server has one replication link: remove either replication-link or replication-log"
        );

        let settings = LinkSettings {
            dir: OsStr::from_bytes(config.process.dir.as_bytes()).into(),
            waker: Arc::<Waker>::clone(&self.waker),
            parameters: entry.tunable().values(config),
            texts: entry.tunable().texts(config),
        };
        let failed = |why| {
            Error::io(
                format!("Can't open the replication link {name}: {why}"),
                why,
            )
        };
        Ok(Some(entry.start(settings).map_err(failed)?))
    }

    /// Decides how the server answers TEST.RESET. That works only if all its state is in memory or in its private `folder`.
    fn into_reset(self, config: &Config, folder: Option<&Path>) -> Reset {
        let default = Config::default();
        let replication = &config.replication;
        let has_peers = config.cluster.cluster_enabled
            || config.has_members()
            || replication.replicaof.0.is_some()
            || replication.replication_log != default.replication.replication_log
            || replication.replication_link != default.replication.replication_link
            || config.cdc.url != default.cdc.url;
        if has_peers {
            return Reset::Refused(
                "ERR TEST.RESET does not work on a replica, in a cluster, or with a message broker. Start new servers",
            );
        }
        let Some(folder) = folder.map(PathBuf::from) else {
            return Reset::Refused(
                "ERR TEST.RESET removes the files of the server, so it needs --test-server without --dir",
            );
        };

        Reset::With(Box::new(move |config, host| {
            empty_folder(&folder).map_err(|why| format!("{}: {why}", folder.display()))?;
            let disk = self.disk.open(Arc::<Waker>::clone(&self.waker));
            let options = self.options(config, host, disk, None);
            options.map_err(|why| message(&why))
        }))
    }
}

/// The facts about this process that INFO shows, with a new random run id.
pub(crate) fn identity(config_file: Option<&PathBuf>, supervised: &str) -> Result<ProcessInfo> {
    let text = |path: &PathBuf| path.to_string_lossy().into_owned();
    let mut run_id = [0_u8; RUN_ID_BYTES];
    entropy::fill(&mut run_id)?;
    Ok(ProcessInfo {
        pid: std::process::id(),
        os: system::system_name(),
        executable: std::env::current_exe().map_or_else(|_| String::new(), |path| text(&path)),
        config_file: config_file.map_or_else(String::new, text),
        run_id: run_id.map(|byte| format!("{byte:02x}")).concat(),
        allocator: alloc::name(),
        supervised: supervised.to_owned(),
    })
}
