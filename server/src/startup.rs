//! The start and the end of the program: from the command line to the exit code.

use crate::assemble::{Assembly, Settings};
use crate::backends::Backends;
use crate::command_line::server::{help, help_on};
use crate::config_file::{self, Loaded, reason};
use crate::daemon::Launcher;
use crate::error::message;
use crate::files;
use crate::health;
use crate::host::StopSource;
use crate::invocation::{self, Invocation, Sources};
use crate::logging::{Log, Role};
use crate::panic;
use crate::process::{self, PidFile};
use crate::restart::{self, Invoked};
use crate::secrets;
use crate::sentinel;
use crate::supervisor::{self, Environment, Supervisor};
use crate::syslog::Syslog;
use crate::test_server::{Kind, Launch, Parent, ReadyLine};
use crate::title::Title;
use anyhow::{Context as _, Result, anyhow, bail};
use dovetail_backends::sys::signal;
use dovetail_config::{Config, FATAL_HEADLINE, Text, TlsAuthClients};
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::persistence::shell_word;
use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal as _, Write as _};
use std::net::IpAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The line that an unoptimized server logs when it starts. `dovetail-bench` looks for it in the log.
pub const UNOPTIMIZED_WARNING: &str = "WARNING: this is an unoptimized build, which is several times slower. For real work \
    and for measurements, build with `--release`";

/// Runs the program with these arguments. The exit code is 0 after an orderly shutdown, and 1 if the server
/// could not start or had to stop because of an error.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    main_with(arguments, Backends::default())
}

/// Like [`main`], but with the given `backends`. Another program can plug in its own poller or persistence this way.
pub fn main_with(arguments: impl IntoIterator<Item = OsString>, backends: Backends) -> ExitCode {
    let mut args: Vec<OsString> = arguments.into_iter().collect();
    secrets::restore_own_arguments(&mut args);
    // Keep the command line for DEBUG RESTART. After such a restart, wait for its delay.
    let invoked = Invoked::with(&args);
    restart::pause();

    let done = read_invocation(&args).and_then(|invocation| match invocation {
        Invocation::Version => print(&format!("{}\n", invocation::version_line())),
        Invocation::Help => print(&help(&backends)),
        Invocation::HelpOn(name) => print(&help_on(&name, &backends)?),
        Invocation::Check(question, server) => {
            health::check(question, *server, &backends).map(|()| ExitCode::SUCCESS)
        }
        Invocation::ListFiles(server) => print(&files::list(&server, &backends)?),
        Invocation::Server(mut sources) => {
            let test = TestProcess::prepare(&mut sources, Kind::Server)?;
            let loaded = config_file::load(&sources, &backends)?;
            // A test server would come back on another port.
            let invoked = invoked.filter(|_| test.is_none());
            serve(&sources, loaded, test.as_ref(), |settings| {
                run(settings, test.as_ref(), invoked, backends)
            })
        }
        Invocation::Sentinel(mut sources) => {
            let test = TestProcess::prepare(&mut sources, Kind::Sentinel)?;
            let (loaded, directives) = sentinel::load(&sources, &backends)?;
            serve(&sources, loaded, test.as_ref(), |settings| {
                run_sentinel(settings, test.as_ref(), directives, &backends)
            })
        }
    });

    done.unwrap_or_else(|error| {
        // If standard error is closed, there is no other place to report to.
        let _ignored = writeln!(io::stderr(), "{}", message(&error).trim_end());
        ExitCode::FAILURE
    })
}

/// Parses the arguments, keeps their passwords from other users, and adds the secrets of the environment.
fn read_invocation(args: &[OsString]) -> Result<Invocation> {
    let mut invocation = invocation::parse(args.iter().cloned())?;
    if let Err(error) = secrets::hide_arguments(args, &invocation) {
        let why = reason(&error);
        let warning = format!("WARNING: Can't hide the passwords in the command line: {why}");
        // If standard error is closed, there is no other place to report to.
        let _ignored = writeln!(io::stderr(), "{warning}");
    }

    if let Invocation::Server(sources) | Invocation::Sentinel(sources) = &mut invocation {
        secrets::add_from_environment(sources);
    }
    Ok(invocation)
}

/// What a process with `--test-server` has in addition.
struct TestProcess {
    launch: Arc<Launch>,
    parent: Parent,
}

impl TestProcess {
    /// Adds the options of a test server to `sources`. `None` without `--test-server`.
    fn prepare(sources: &mut Sources, kind: Kind) -> Result<Option<Self>> {
        if !sources.is_test_server {
            return Ok(None);
        }
        Ok(Some(Self {
            parent: Parent::find(sources.reads_stdin),
            launch: Arc::new(Launch::prepare(sources, kind)?),
        }))
    }

    fn watch_parent(&self, config: &Config) -> io::Result<()> {
        self.parent.watch(self.launch.folder(), config)
    }
}

fn print(text: &str) -> Result<ExitCode> {
    io::stdout().write_all(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

/// Runs the server or the sentinel. Once the log is open, a failure is logged instead of being returned.
fn serve(
    sources: &Sources,
    mut loaded: Loaded,
    test: Option<&TestProcess>,
    run: impl FnOnce(Settings) -> Result<()>,
) -> Result<ExitCode> {
    let test = test.map(|test| Arc::clone(&test.launch));
    if let Some(launch) = &test {
        launch.complete(&mut loaded)?;
    }

    let settings = prepare(loaded, test)?;
    let (log, launcher) = (settings.log.clone(), settings.launcher.clone());
    log_start(sources, &settings.config, &log);
    let Err(error) = run(settings) else {
        return Ok(ExitCode::SUCCESS);
    };
    let line = with_checker_path(message(&error));
    log.line(log_event::START_FAILED, &line);
    launcher.report_failure(&line);
    Ok(ExitCode::FAILURE)
}

/// Makes the command in `line` name the checker beside this program. `PATH` may have none, or one of another version.
fn with_checker_path(line: String) -> String {
    let checker = std::env::current_exe().map(|server| server.with_file_name("dovetail-check"));
    match checker {
        Ok(path) if path.is_file() => line.replace(
            "run: dovetail-check ",
            &format!("run: {} ", shell_word(&path)),
        ),
        _ => line,
    }
}

/// Opens the log, finds the supervisor, becomes a daemon if configured, and installs the panic hook.
fn prepare(loaded: Loaded, test: Option<Arc<Launch>>) -> Result<Settings> {
    let Loaded {
        config,
        file,
        dropped,
        ..
    } = loaded;
    let mut log = Log::open(&config).map_err(|error| {
        let name = &config.logging.logfile;
        let why = reason(&error);
        anyhow!(
            "{FATAL_HEADLINE}\nCan't open the log file: {why}\n\
             Create the folder of '{name}' and let the server write there, or change logfile"
        )
    })?;
    if test.is_some() {
        log.use_stderr();
    }
    if !dropped.is_empty() {
        let names = dropped.join(", ");
        let line = format!(
            "A test server takes only harmless directives from a file, and has dropped these: {names}. Pass those that the test \
             needs as options"
        );
        log.line(log_event::SETTING_IGNORED.at(LogLevel::Warning), &line);
    }

    let supervisor = Supervisor::find(config.process.supervised, Environment::here());
    let supervisor = supervisor.unwrap_or_else(|why| {
        log.line(log_event::SUPERVISOR_FAILED, why);
        Supervisor::Unsupervised
    });
    let launcher = if config.process.daemonize && supervisor == Supervisor::Unsupervised {
        Launcher::daemonize().context("Can't continue in the background")?
    } else {
        Launcher::default()
    };

    // If syslog cannot be opened, the report of a crash is in the server's log only.
    let syslog = Syslog::open(&config).unwrap_or_default();
    panic::install(log.path().map(PathBuf::from), syslog, test.is_some())?;
    Ok(Settings {
        config,
        config_file: file,
        log,
        supervisor,
        launcher,
        test,
    })
}

/// Logs the first lines: the version, and whether a configuration was given.
fn log_start(sources: &Sources, config: &Config, log: &Log) {
    let pid = std::process::id();
    let redis_version = config.process.redis_version;
    let line = "oO0OoO0OoO0Oo Dovetail is starting oO0OoO0OoO0Oo";
    log.line(log_event::STARTING, line);
    let line = format!(
        "Dovetail version={VERSION}, compatible with Redis version={redis_version}, bits={}, \
         pid={pid}, just started",
        usize::BITS
    );
    log.line(log_event::STARTING, &line);

    if *sources == Sources::default() {
        log.line(
            log_event::CONFIG_MISSING,
            "Warning: no config file specified, using the default config. In order to specify a \
             config file use dovetail-server /path/to/dovetail.conf",
        );
    } else {
        log.line(log_event::CONFIG_LOADED, "Configuration loaded");
    }
}

/// Sets up the process, creates the server, and runs it until it shuts down.
fn run(
    mut settings: Settings,
    test: Option<&TestProcess>,
    invoked: Option<Invoked>,
    backends: Backends,
) -> Result<()> {
    settings.log.set_role(Role::Primary);
    // This takes over the memory of the command line, and must come before any other thread.
    let title = Title::take_over(&settings.config, &settings.log);
    process::reserve_descriptors(&mut settings.config, &settings.log)?;

    let config = &settings.config;
    let log = &settings.log;
    let line = format!("The data directory is {}", config.process.dir);
    log.line(log_event::STARTING, &line);
    let can_save = process::check_folder(config, log)?;
    process::apply_kernel_settings(config);
    process::assign_cpus(config, log);

    let stop_source = StopSource::Signals { interrupted: false };
    let assembly = Assembly::new(settings.clone(), stop_source, invoked, title, backends)?;
    if can_save {
        log.line(log_event::STARTING, &what_is_kept(assembly.config()));
    }
    if assembly.event_loop.host.listeners.borrow().is_empty() {
        bail!("Configured to not listen anywhere, exiting. Set port or unixsocket.");
    }
    signal::install(&assembly.event_loop.sockets.waker())?;
    if let Some(test) = test {
        test.watch_parent(config)?;
    }
    let _pid_file = PidFile::write(config, log);

    let mode = if config.cluster.cluster_enabled {
        "cluster"
    } else {
        "standalone"
    };
    introduce(config, mode, log);
    warn_if_open(config, assembly.needs_login(), log);
    log.line(log_event::INITIALIZED, "Server initialized");
    let line = format!("Poller: {}", assembly.event_loop.poller);
    log.line(log_event::POLLER_CHOSEN, &line);
    for (event, line) in assembly.about_resources() {
        log.line(event, &line);
    }

    let ended = assembly.run();
    supervisor::log_failure(log, settings.supervisor.notify_stopping());
    ended
}

/// Says which files have the data, and what a crash loses.
fn what_is_kept(config: &Config) -> String {
    let names = &config.persistence;
    let dir = Path::new(OsStr::from_bytes(config.process.dir.as_bytes()));
    let snapshot = dir.join(names.dbfilename.to_text());
    let snapshots = format!("Snapshots are saved in {}", snapshot.display());
    if !names.appendonly {
        return if names.save.0.is_empty() {
            "There is no AOF and no save point, so a restart loses the writes since the last SAVE or BGSAVE".to_owned()
        } else {
            format!("{snapshots}. There is no AOF, so a crash loses the writes since the last one")
        };
    }

    let mut line = format!(
        "Every write is kept in the AOF in {} (appendfsync {})",
        dir.join(names.appenddirname.to_text()).display(),
        names.appendfsync.keyword()
    );
    if !names.save.0.is_empty() {
        line = format!("{line}. {snapshots}");
    }
    if config.has_default_aof() {
        line.push_str(". To run without an AOF, pass --appendonly no");
    }
    line
}

/// Sets up the process, creates the sentinel, and runs it until it shuts down.
fn run_sentinel(
    mut settings: Settings,
    test: Option<&TestProcess>,
    directives: sentinel::Directives,
    backends: &Backends,
) -> Result<()> {
    let config = &mut settings.config;
    let log = &settings.log;
    log.set_role(Role::Sentinel);
    if let Some(mut title) = Title::take_over(config, log) {
        title.show(config, settings.config_file.as_deref(), "[sentinel]");
    }

    if config.network.metrics_port != 0 {
        config.network.metrics_port = 0;
        let line = "metrics-port has no effect on a sentinel: only servers with data have metrics";
        log.line(log_event::SETTING_IGNORED.at(LogLevel::Warning), line);
    }

    process::reserve_descriptors(config, log)?;
    let config = &settings.config;
    let (mut sentinel, event_loop) =
        sentinel::assemble(settings.clone(), directives, backends.pollers())?;
    signal::install(&event_loop.sockets.waker())?;
    let _pid_file = PidFile::write(config, log);
    introduce(config, "sentinel", log);

    // A supervisor may send signals and look for the pid file from now on.
    supervisor::log_failure(log, settings.supervisor.notify_ready());
    settings.launcher.report_started();
    if let Some(test) = test {
        test.watch_parent(config)?;
        ReadyLine::new(config, &event_loop.addresses())?.print();
    }

    // 0: the poller reserves no memory for connections in advance.
    let ended = event_loop.run(&mut sentinel, 0);
    drop(sentinel);
    supervisor::log_failure(log, settings.supervisor.notify_stopping());
    ended
}

/// Logs the version, the process id and the port, and warnings about the configuration.
fn introduce(config: &Config, mode: &str, log: &Log) {
    let pid = std::process::id();
    let port = config.network.port;
    let is_watched = log.path().is_none() && io::stdout().is_terminal();
    if log.is_classic() && (is_watched || config.logging.always_show_logo) {
        log.raw(&logo(mode, port, pid));
    } else {
        let line = format!("Running mode={mode}, port={port}.");
        log.line(log_event::STARTING, &line);
        let line = format!("Dovetail {VERSION}, PID: {pid}");
        log.line(log_event::STARTING, &line);
    }

    if dovetail_backends::IS_UNOPTIMIZED {
        log.line(log_event::UNOPTIMIZED, UNOPTIMIZED_WARNING);
    }
    if let Some(remedy) = remedy_for_others(config) {
        let line = format!(
            "Only programs on this machine can connect. To accept remote connections, set {remedy}"
        );
        log.line(log_event::LOCAL_ONLY, &line);
    }
    if let Some(port) = open_bus_port(config) {
        let line = format!(
            "WARNING: the cluster bus has no password, so anyone who can reach port {port} can reconfigure the \
             cluster. Restrict that port to the other nodes, or set tls-cluster yes"
        );
        log.line(log_event::CLUSTER_BUS_OPEN, &line);
    }
    if let Some(warning) = process::backlog_warning(config) {
        log.line(log_event::BACKLOG_LIMITED, &warning);
    }
    secrets::warn_of_invisible_ends(config, log);
    log_ignored_settings(config, log);
}

/// Warns if anyone on the network can use the server. After a swap, this may be the only sign that a password was left behind.
fn warn_if_open(config: &Config, needs_login: bool, log: &Log) {
    if needs_login || !admits_other_machines(config) {
        return;
    }
    let who = if config.is_derived("protected-mode") {
        "from a private address or through a proxy"
    } else {
        "over the network"
    };
    let line = format!(
        "WARNING: the server does not require authentication, so anyone who can reach it {who} can read and change all \
         data. Set a password with requirepass, or restrict the addresses with bind"
    );
    log.line(log_event::NO_PASSWORD, &line);
}

/// Whether a client on another machine can connect without a password or a certificate, if the default user needs none.
fn admits_other_machines(config: &Config) -> bool {
    let has_open_tls_port =
        config.tls.tls_port != 0 && config.tls.tls_auth_clients != TlsAuthClients::Yes;
    let is_loopback = |address: &Text| {
        let address = address.to_text();
        let host = address.trim_start_matches('-');
        host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    };
    !config.network.protected_mode
        && (config.network.port != 0 || has_open_tls_port)
        && !config.network.bind.0.iter().all(is_loopback)
}

/// Names the settings that are accepted, but have no effect here.
pub(crate) fn log_ignored_settings(config: &Config, log: &Log) {
    let mut idle: Vec<&str> = config.ignored_directives();
    for module in config.skipped_modules() {
        idle.push(module);
    }
    if !idle.is_empty() {
        let names = idle.join(", ");
        let line =
            format!("These settings are accepted and have no effect in this version: {names}");
        log.line(log_event::SETTING_IGNORED, &line);
    }
}

/// If only local clients can connect, returns the setting that would admit remote ones, for a hint in the log.
fn remedy_for_others(config: &Config) -> Option<&'static str> {
    let this_machine = Config::default().network.bind;
    if config.network.port == 0 {
        None
    } else if config.default_bind() == this_machine {
        Some("a password with requirepass, or protected-mode no")
    } else {
        (config.network.bind == this_machine).then_some("the directive bind")
    }
}

/// Returns the cluster bus port if it needs a security warning: it listens on all addresses without `tls-cluster`.
fn open_bus_port(config: &Config) -> Option<u16> {
    let mut addresses = config.network.bind.0.iter();
    let is_everywhere = addresses.any(|address| {
        let address = address.as_bytes();
        let address = address.strip_prefix(b"-").unwrap_or(address);
        matches!(address, b"*" | b"0.0.0.0" | b"::" | b"::*")
    });
    let is_open = config.cluster.cluster_enabled && !config.tls.tls_cluster && is_everywhere;
    config.bus_port().ok().filter(|_| is_open)
}

/// The logo: a dovetail joint.
fn logo(mode: &str, port: u16, pid: u32) -> String {
    format!(
        "\n  ________        ________\n  \
         \\      /________\\      /     Dovetail {VERSION}, {} bit\n   \
         \\    /          \\    /      Running in {mode} mode\n   \
         /    \\__________/    \\      Port: {port}\n  \
         /______\\        /______\\     PID: {pid}\n\n",
        usize::BITS
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The configuration of a server that was started like this.
    fn configured<'w>(args: impl Iterator<Item = &'w &'w str>) -> Config {
        match invocation::parse(args.map(OsString::from)) {
            Ok(Invocation::Server(sources)) => {
                config_file::load(&sources, &Backends::default())
                    .unwrap()
                    .config
            }
            _ => panic!("these options start no server"),
        }
    }

    #[test]
    fn the_log_names_what_keeps_other_machines_out() {
        let remedy = |options: &[&str]| {
            let args = ["dovetail-server"].iter().chain(options);
            remedy_for_others(&configured(args))
        };
        let password = Some("a password with requirepass, or protected-mode no");
        assert_eq!(remedy(&[]), password);
        assert_eq!(remedy(&["--bind", "*"]), password);
        assert_eq!(remedy(&["--protected-mode", "no"]), None);
        assert_eq!(remedy(&["--requirepass", "x"]), None);
        let closed = ["--requirepass", "x", "--bind", "127.0.0.1", "-::1"];
        assert_eq!(remedy(&closed), Some("the directive bind"));
        assert_eq!(remedy(&["--port", "0"]), None);
    }

    #[test]
    fn the_log_warns_of_a_cluster_bus_that_is_open_to_all() {
        let port = |options: &[&str]| {
            let cluster = ["dovetail-server", "--cluster-enabled", "yes"];
            open_bus_port(&configured(cluster.iter().chain(options)))
        };
        assert_eq!(port(&[]), None, "only this machine can connect");
        assert_eq!(port(&["--requirepass", "x"]), Some(16379));
        assert_eq!(port(&["--bind", "10.0.0.1", "0.0.0.0"]), Some(16379));
        assert_eq!(port(&["--bind", "10.0.0.1"]), None);
        let with_tls = ["--tls-cluster", "yes", "--tls-port", "7000"];
        let with_tls = ["--requirepass", "x"].iter().chain(&with_tls);
        assert_eq!(port(&with_tls.copied().collect::<Vec<_>>()), None);
        let alone = configured(["dovetail-server", "--requirepass", "x"].iter());
        assert_eq!(open_bus_port(&alone), None);
    }

    #[test]
    fn logo_shows_port_and_pid_in_the_format_that_tools_read() {
        let logo = logo("standalone", 7000, 4711);
        assert!(logo.contains(" Port: 7000\n"), "{logo}");
        assert!(logo.contains(" PID: 4711\n"), "{logo}");
    }
}
