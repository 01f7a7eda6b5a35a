//! Runs servers as child processes: start them, wait until they answer, send signals, stop them, and keep
//! their logs.

use std::collections::VecDeque;
use std::env;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::net::{self, AddressFamily, SocketType};
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

use crate::client::{Address, Client};
use crate::deadline::{TIMEOUT, until};
use crate::value::Value;

/// The file in a server's folder that [`Launch::config`] writes.
pub const CONFIG_FILE: &str = "server.conf";
/// The file in a server's folder that collects the output of each start.
pub const LOG_FILE: &str = "stdout.log";

/// A temporary folder. It is removed when its last clone is dropped, unless the test has failed.
#[derive(Clone, Debug)]
pub struct TempDir(Arc<tempfile::TempDir>);

impl TempDir {
    /// Creates a new temporary folder.
    ///
    /// # Errors
    /// When it cannot be created.
    pub fn new() -> Result<Self> {
        Self::new_in(&env::temp_dir())
    }

    /// Creates a new temporary folder in `parent`, and so on its disk.
    ///
    /// # Errors
    /// When it cannot be created, or `parent` does not exist.
    pub fn new_in(parent: &Path) -> Result<Self> {
        let folder =
            tempfile::TempDir::with_prefix_in("dovetail-tmp-", std::path::absolute(parent)?)
                .context("making a temporary folder")?;
        Ok(Self(Arc::new(folder)))
    }

    /// Its path.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if let Some(folder) = Arc::get_mut(&mut self.0) {
            folder.disable_cleanup(std::thread::panicking());
        }
    }
}

/// A port on 127.0.0.1 that was free a moment ago, and that no other test of this process has got lately.
///
/// # Errors
/// When no port is free.
pub fn free_port() -> Result<u16> {
    Ok(ReservedPort::new()?.number())
}

/// A port on 127.0.0.1 on which a server can listen. Linux gives it to nobody else while this value lives, so the server
/// keeps its port while it is down.
#[derive(Debug)]
pub struct ReservedPort {
    number: u16,
    /// On other systems, the socket would keep the server out too.
    _socket: Option<OwnedFd>,
}

impl ReservedPort {
    /// Reserves a port that no other test of this process has got lately.
    ///
    /// # Errors
    /// When no port is free.
    pub fn new() -> Result<Self> {
        /// The number of ports that are remembered. The system has many more to choose from.
        const REMEMBERED: usize = 1024;
        // A port from `free_port` stays free until its server has started, so the system may offer it again meanwhile.
        static RECENT: Mutex<VecDeque<u16>> = Mutex::new(VecDeque::new());

        let mut recent = RECENT.lock().unwrap_or_else(PoisonError::into_inner);
        for _ in 0..REMEMBERED {
            let port = Self::bind().context("looking for a free port")?;
            if recent.contains(&port.number) {
                continue;
            }

            recent.truncate(REMEMBERED - 1);
            recent.push_front(port.number);
            return Ok(port);
        }
        bail!("the system offers only ports that other tests have got")
    }

    /// Asks the system for a port, with a socket that never listens.
    ///
    /// If another thread starts a process at this moment, the child keeps a copy of the socket until it calls `exec`. A
    /// listening copy would accept the first connection meant for the server, and then reset it.
    fn bind() -> Result<Self> {
        let socket = tcp_socket()?;
        // This lets the server bind the port while this socket or a copy exists.
        net::sockopt::set_socket_reuseaddr(&socket, true)?;
        net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0))?;
        Ok(Self {
            number: SocketAddrV4::try_from(net::getsockname(&socket)?)?.port(),
            _socket: cfg!(target_os = "linux").then_some(socket),
        })
    }

    /// The number of the port.
    #[must_use]
    pub fn number(&self) -> u16 {
        self.number
    }
}

/// A TCP socket that is close-on-exec.
#[cfg(target_os = "linux")]
fn tcp_socket() -> rustix::io::Result<OwnedFd> {
    let flags = net::SocketFlags::CLOEXEC;
    net::socket_with(AddressFamily::INET, SocketType::STREAM, flags, None)
}

/// A TCP socket that is close-on-exec. Only Linux sets that in the same call.
#[cfg(not(target_os = "linux"))]
fn tcp_socket() -> rustix::io::Result<OwnedFd> {
    let socket = net::socket(AddressFamily::INET, SocketType::STREAM, None)?;
    rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
    Ok(socket)
}

/// The variable with the number of threads that serve the clients.
const IO_THREADS: &str = "DOVETAIL_IO_THREADS";
/// The variable with the poller of all servers.
const POLLER: &str = "DOVETAIL_POLLER";
/// The variable with the cold store to which all servers spill all their values.
pub const TIERED: &str = "DOVETAIL_TIERED";
/// The variable with the compressor with which all servers compress all their strings.
const COMPRESSED: &str = "DOVETAIL_COMPRESSED";
/// The variable that names the disk of all servers.
const DISK: &str = "DOVETAIL_DISK";

/// Whether this program is Dovetail, and not a redis-server.
#[must_use]
pub fn is_dovetail(program: &Path) -> bool {
    program
        .file_name()
        .is_some_and(|name| name.to_string_lossy().starts_with("dovetail"))
}

/// The options that make a server program spill all values; none without [`TIERED`]. The files of the store are
/// in the folder of the server.
fn tiered_options() -> Vec<(&'static str, String)> {
    let Ok(store) = env::var(TIERED) else {
        return Vec::new();
    };
    vec![
        ("tiered-store", store),
        ("tiered-spill-all", "yes".to_owned()),
        // With tiering, `auto` would avoid a fork in tests that set `maxmemory`.
        ("snapshot-method", "fork".to_owned()),
        ("tiered-min-value-size", "0".to_owned()),
    ]
}

/// Whether several threads serve the clients of each server.
#[must_use]
pub fn has_io_threads() -> bool {
    env::var_os(IO_THREADS).is_some()
}

/// Whether each server uses a disk that the run has chosen.
#[must_use]
pub fn has_other_disk() -> bool {
    env::var_os(DISK).is_some()
}

/// Whether each server compresses all its strings.
#[must_use]
pub fn compresses_all_strings() -> bool {
    env::var_os(COMPRESSED).is_some()
}

/// The program, options and configuration of a server to start.
#[derive(Clone, Debug)]
pub struct Launch {
    wrapper: Vec<String>,
    program: PathBuf,
    args: Vec<String>,
    options: Vec<(String, Vec<String>)>,
    file: Option<String>,
    text: Option<String>,
    stdin: Option<Vec<u8>>,
    environment: Vec<(String, String)>,
    timeout: Duration,
}

impl Launch {
    /// A server on 127.0.0.1 that saves nothing and allows DEBUG. If `DOVETAIL_IO_THREADS` is set, so many threads of
    /// Dovetail serve the clients, all the time. `DOVETAIL_POLLER` names its poller, and `DOVETAIL_TIERED` the store to
    /// which it spills all values. `DOVETAIL_COMPRESSED` names the compressor for all its strings. `DOVETAIL_DISK` names its
    /// disk, and makes `appendfsync always` the default, under which disks differ most.
    #[must_use]
    pub fn new(program: &Path) -> Self {
        let mut launch = Self::bare(program)
            .option("bind", "127.0.0.1")
            .option("save", "")
            .option("enable-debug-command", "yes")
            .option("enable-protected-configs", "yes");
        if !is_dovetail(program) {
            return launch;
        }
        if let Ok(poller) = env::var(POLLER) {
            launch = launch.option("poller", &poller);
        }
        if let Ok(threads) = env::var(IO_THREADS) {
            launch = launch
                .option("io-threads", &threads)
                .option("io-threads-always-active", "yes");
        }
        if let Ok(disk) = env::var(DISK) {
            launch = launch.option("disk", &disk).option("appendfsync", "always");
        }
        if let Ok(compressor) = env::var(COMPRESSED) {
            launch = launch
                .option("value-compression", &compressor)
                .option("value-compression-always", "yes");
        }
        for (name, value) in tiered_options() {
            launch = launch.option(name, &value);
        }
        launch
    }

    /// A server without options, except for the port and the folder, which the test always sets.
    #[must_use]
    pub fn bare(program: &Path) -> Self {
        Self {
            wrapper: Vec::new(),
            program: program.to_owned(),
            args: Vec::new(),
            options: Vec::new(),
            file: None,
            text: None,
            stdin: None,
            environment: Vec::new(),
            timeout: TIMEOUT,
        }
    }

    /// Runs the program through a command that replaces itself with it, such as `taskset -c 1`.
    #[must_use]
    pub fn through(mut self, wrapper: impl IntoIterator<Item: Into<String>>) -> Self {
        self.wrapper.extend(wrapper.into_iter().map(Into::into));
        self
    }

    /// Adds arguments that come first, such as a subcommand. In them, `{port}` stands for the port. A program that gets its
    /// port in this way gets neither `--port` nor `--dir`.
    #[must_use]
    pub fn args(mut self, args: impl IntoIterator<Item: Into<String>>) -> Self {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }

    /// Sets how long a [`Node`](crate::Node) waits for a reply or a state of this server. Large datasets need more than
    /// [`TIMEOUT`].
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The first argument of an option.
    pub(crate) fn value_of(&self, name: &str) -> Option<&str> {
        let (_, args) = self.options.iter().find(|(known, _)| known == name)?;
        args.first().map(String::as_str)
    }

    /// Makes later starts use the configuration file as they find it.
    pub(crate) fn keep_config_file(&mut self) {
        self.text = None;
    }

    /// Sets a variable in the environment of the server.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// The server's program.
    #[must_use]
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// The command-line client that belongs to this server, if it is installed beside it.
    #[must_use]
    pub fn command_line_client(&self) -> Option<PathBuf> {
        let name = self.program.file_name()?.to_str()?;
        let name = name.strip_suffix("-server")?;
        let client = self.program.with_file_name(format!("{name}-cli"));
        client.is_file().then_some(client)
    }

    /// Adds `--name value`. A value with spaces becomes several arguments.
    #[must_use]
    pub fn option(mut self, name: &str, value: &str) -> Self {
        let args = value.split(' ').map(str::to_owned).collect();
        self.options.retain(|(known, _)| known != name);
        self.options.push((name.to_owned(), args));
        self
    }

    /// Adds `--name` without a value.
    #[must_use]
    pub fn flag(mut self, name: &str) -> Self {
        self.options.push((name.to_owned(), Vec::new()));
        self
    }

    /// Removes an option.
    #[must_use]
    pub fn without(mut self, name: &str) -> Self {
        self.options.retain(|(known, _)| known != name);
        self
    }

    /// Writes this text to a configuration file, `server.conf` in the server's folder.
    #[must_use]
    pub fn config(mut self, text: &str) -> Self {
        self.file = Some(CONFIG_FILE.to_owned());
        self.text = Some(text.to_owned());
        self
    }

    /// Uses a configuration file that exists in the server's folder.
    #[must_use]
    pub fn reuse(mut self, file: &str) -> Self {
        self.file = Some(file.to_owned());
        self.text = None;
        self
    }

    /// Sends these bytes to standard input, as configuration: the first argument is then `-`.
    #[must_use]
    pub fn stdin(mut self, bytes: &[u8]) -> Self {
        self.stdin = Some(bytes.to_vec());
        self
    }

    /// Starts the server on a free port and waits until it answers PING.
    ///
    /// # Errors
    /// When it ends or does not answer; the error shows its log.
    pub fn start(&self) -> Result<Server> {
        for _ in 0..5 {
            let mut server = self.spawn(free_port()?)?;
            match server.wait_ready() {
                Ok(()) => return Ok(server),
                Err(_) if server.log().contains("Failed listening on port") => {}
                Err(error) => return Err(error),
            }
        }
        bail!("another process took the free port, five times in a row")
    }

    /// Starts the server on `port` and does not wait.
    ///
    /// # Errors
    /// When the program cannot be run.
    pub fn spawn(&self, port: u16) -> Result<Server> {
        self.spawn_in(TempDir::new()?, port)
    }

    /// Starts the server in an existing folder.
    ///
    /// # Errors
    /// When the program cannot be run.
    pub fn spawn_in(&self, dir: TempDir, port: u16) -> Result<Server> {
        let mut command = self.command(&dir, port)?;
        command.stdin(if self.stdin.is_some() {
            Stdio::piped()
        } else {
            Stdio::null()
        });
        let mut server = Server::spawn(command, dir, port)?;
        if let (Some(bytes), Some(mut pipe)) = (&self.stdin, server.child.stdin.take()) {
            pipe.write_all(bytes)
                .context("feeding the server's standard input")?;
        }
        Ok(server)
    }

    fn command(&self, dir: &TempDir, port: u16) -> Result<Command> {
        let mut command = match self.wrapper.split_first() {
            None => Command::new(&self.program),
            Some((wrapper, args)) => {
                let mut command = Command::new(wrapper);
                command.args(args).arg(&self.program);
                command
            }
        };
        let port = port.to_string();
        command.args(self.args.iter().map(|arg| arg.replace("{port}", &port)));
        command.envs(self.environment.iter().cloned());
        if let Some(file) = &self.file {
            if let Some(text) = &self.text {
                fs::write(dir.path().join(file), text).context("writing the configuration")?;
            }
            command.arg(file);
        }
        if self.stdin.is_some() {
            command.arg("-");
        }
        if !self.args.iter().any(|arg| arg.contains("{port}")) {
            command.arg("--port").arg(port).arg("--dir").arg(dir.path());
        }
        for (name, args) in &self.options {
            command.arg(format!("--{name}")).args(args);
        }
        Ok(command)
    }
}

fn append(path: &Path) -> Result<File> {
    OpenOptions::new()
        .append(true)
        .create(true)
        .open(path)
        .with_context(|| format!("opening {}", path.display()))
}

/// A running server. It is killed when this value is dropped.
#[derive(Debug)]
pub struct Server {
    child: Child,
    port: u16,
    log: PathBuf,
    dir: TempDir,
    ended: Option<ExitStatus>,
}

impl Server {
    /// Runs any command in `dir` as the server that will listen on `port`, and does not wait. Its output goes to the log.
    ///
    /// # Errors
    /// When the program cannot be run.
    pub fn spawn(mut command: Command, dir: TempDir, port: u16) -> Result<Self> {
        let log = dir.path().join(LOG_FILE);
        let out = append(&log)?;
        command.current_dir(dir.path());
        let child = command.stdout(out.try_clone()?).stderr(out).spawn();
        let program = command.get_program().display();
        Ok(Self {
            child: child.with_context(|| format!("starting the server {program}"))?,
            port,
            log,
            dir,
            ended: None,
        })
    }

    /// Waits until the server has loaded its data and answers PING.
    ///
    /// # Errors
    /// When the server ends first, or that takes too long.
    pub fn wait_ready(&mut self) -> Result<()> {
        self.wait_log("Ready to accept")?;
        let address = self.address();
        until("an answer to PING", || {
            let Ok(mut client) = Client::connect(&address) else {
                return Ok(None);
            };
            // The socket of a killed process may accept connections for a moment, and then resets them.
            if client.send_raw(b"PING\r\n\n").is_err() {
                return Ok(None);
            }
            // After a restart, the log has the line of the first start while the server still loads its data.
            let is_loading = |reply: &Value| reply.to_string().contains("LOADING");
            Ok(client.read().ok().filter(|reply| !is_loading(reply)))
        })?;
        Ok(())
    }

    /// Waits until the log contains `text`.
    ///
    /// # Errors
    /// When the server ends first, or that takes too long.
    pub fn wait_log(&mut self, text: &str) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let ended = self.poll_exit()?;
            if self.log().contains(text) {
                return Ok(());
            }
            if ended.is_some() || Instant::now() > deadline {
                let state = ended.map_or("still running".to_owned(), |status| status.to_string());
                bail!(
                    "the server ({state}) has not logged {text:?}; its log:\n{}",
                    self.log()
                );
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Its output on standard output and standard error.
    #[must_use]
    pub fn log(&self) -> String {
        log_in(self.dir())
    }

    /// The file with its output.
    #[must_use]
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// Its TCP address.
    #[must_use]
    pub fn address(&self) -> Address {
        Address::local(self.port)
    }

    /// Its TCP port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Its process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Its folder.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// A new connection over TCP.
    ///
    /// # Errors
    /// When it is refused.
    pub fn client(&self) -> Result<Client> {
        Client::connect(&self.address())
            .with_context(|| format!("the server's log ends with:\n{}", tail(&self.log())))
    }

    /// A new connection over TCP that speaks RESP3.
    ///
    /// # Errors
    /// When it is refused.
    pub fn client_resp3(&self) -> Result<Client> {
        Client::connect_resp3(&self.address())
    }

    /// Sends a signal by name, such as `TERM`.
    ///
    /// # Errors
    /// When the process has ended.
    pub fn signal(&self, name: &str) -> Result<()> {
        let status = Command::new("sh")
            .arg("-c")
            .arg(format!("kill -{name} {}", self.pid()))
            .status()
            .context("running kill")?;
        if !status.success() {
            bail!("kill -{name} {} failed", self.pid());
        }
        Ok(())
    }

    /// Sends SIGKILL, and does not wait for the end.
    ///
    /// # Errors
    /// When the server has already ended.
    pub fn send_kill(&mut self) -> Result<()> {
        self.assert_alive()?;
        Ok(self.child.kill()?)
    }

    /// Its exit status, if it has ended.
    ///
    /// # Errors
    /// When the status cannot be read.
    pub fn poll_exit(&mut self) -> Result<Option<ExitStatus>> {
        if self.ended.is_none() {
            self.ended = self
                .child
                .try_wait()
                .context("asking for the exit status")?;
        }
        Ok(self.ended)
    }

    /// Whether it has ended. This leaves the exit status for [`Self::poll_exit`].
    #[must_use]
    pub fn has_ended(&self) -> bool {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let process = WaitId::Pid(Pid::from_child(&self.child));
        self.ended.is_some() || matches!(waitid(process, options), Ok(Some(_)))
    }

    /// Waits until the server has ended. Returns the exit code, or 128 plus the signal.
    ///
    /// # Errors
    /// When that takes too long.
    pub fn wait_exit(&mut self) -> Result<i32> {
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            if let Some(status) = self.poll_exit()? {
                return Ok(exit_code(status));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        bail!("the server doesn't end; its log:\n{}", tail(&self.log()))
    }

    /// Fails when the server has ended.
    ///
    /// # Errors
    /// With its exit status and the end of its log.
    pub fn assert_alive(&mut self) -> Result<()> {
        if let Some(status) = self.poll_exit()? {
            bail!(
                "the server ended ({status}); its log ends with:\n{}",
                tail(&self.log())
            );
        }
        Ok(())
    }

    /// Kills the server if it still runs, and returns its folder for another start.
    #[must_use]
    pub fn into_dir(self) -> TempDir {
        self.dir.clone()
    }

    /// The CPU time it has used so far, user and system, in microseconds.
    ///
    /// # Errors
    /// When the process is gone, or the system has no /proc.
    pub fn cpu_micros(&self) -> Result<u64> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid()))?;
        let after = stat.rsplit(')').next().unwrap_or_default();
        let fields: Vec<&str> = after.split_whitespace().collect();
        let ticks = |at: usize| {
            fields
                .get(at)
                .and_then(|f| f.parse::<u64>().ok())
                .unwrap_or(0)
        };
        Ok((ticks(11) + ticks(12)) * 10_000)
    }

    fn kill(&mut self) {
        if !matches!(self.poll_exit(), Ok(Some(_))) {
            self.child.kill().unwrap_or_default();
            self.ended = self.child.wait().ok();
        }
    }
}

/// The results of [`exit_code`] for a panic, SIGABRT and SIGSEGV.
const CRASH_CODES: [i32; 3] = [101, 134, 139];

impl Drop for Server {
    #[expect(clippy::print_stderr, reason = "a failed test shows this output")]
    fn drop(&mut self) {
        // The test itself has seen only a closed connection, and the log goes with the folder.
        if self.ended.is_none()
            && let Ok(Some(status)) = self.poll_exit()
            && CRASH_CODES.contains(&exit_code(status))
        {
            let (port, log) = (self.port, tail(&self.log()));
            eprintln!("the server on port {port} has crashed, and its log ends with:\n{log}");
        }
        self.kill();
    }
}

/// The exit code, or 128 plus the number of the signal.
#[must_use]
pub fn exit_code(status: ExitStatus) -> i32 {
    status
        .code()
        .or_else(|| status.signal().map(|signal| 128 + signal))
        .unwrap_or(-1)
}

/// The output of the servers that have run in a folder.
pub(crate) fn log_in(dir: &Path) -> String {
    String::from_utf8_lossy(&fs::read(dir.join(LOG_FILE)).unwrap_or_default()).into_owned()
}

/// The last lines of a log.
#[must_use]
pub fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(30)..].join("\n")
}
