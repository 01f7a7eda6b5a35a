//! A server whose port and folder outlive its process, so that a test can kill it and start it again.
//!
//! ```no_run
//! use dovetail_testkit::{Launch, Node};
//!
//! let launch = Launch::new("target/debug/dovetail-server".as_ref());
//! let mut node = Node::start(&launch.option("appendonly", "yes"))?;
//! node.run("SET k v")?;
//! node.stop()?;
//! node.restart()?;
//! assert_eq!(node.run("GET k")?.text(), "v");
//! # anyhow::Ok(())
//! ```

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::client::{Address, Client};
use crate::deadline::{TIMEOUT, until};
use crate::info::Info;
use crate::process::{Launch, ReservedPort, Server, TempDir, log_in, tail};
use crate::value::Value;

/// A port, a folder, and the server that runs there from time to time. The server is killed when this value is dropped.
#[derive(Debug)]
pub struct Node {
    state: State,
    /// The latest process, until the node has seen its end.
    server: Option<Server>,
    launch: Launch,
    /// The options that belong to this node, whichever program runs on it.
    options: BTreeMap<String, String>,
    dir: TempDir,
    _port: ReservedPort,
    address: SocketAddr,
    bus_port: Option<ReservedPort>,
    public_address: SocketAddr,
}

/// What the test has last done to a node. A process that crashes is still `Running`, so no wait overlooks it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Down,
    Running,
    Paused,
}

impl Node {
    /// Reserves a port and an empty folder. No server runs yet.
    ///
    /// # Errors
    /// When the system has no port or folder to give.
    pub fn new(launch: &Launch) -> Result<Self> {
        Self::new_in(launch, TempDir::new()?)
    }

    /// Like [`Self::new`], with a folder that may already have files.
    ///
    /// # Errors
    /// When no port is free.
    pub fn new_in(launch: &Launch, dir: TempDir) -> Result<Self> {
        let port = ReservedPort::new()?;
        let address = (Ipv4Addr::LOCALHOST, port.number()).into();
        Ok(Self {
            state: State::Down,
            server: None,
            launch: launch.clone(),
            options: BTreeMap::new(),
            dir,
            _port: port,
            address,
            public_address: address,
            bus_port: None,
        })
    }

    /// Makes `count` nodes with [`Self::new`].
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn several(launch: &Launch, count: usize) -> Result<Vec<Self>> {
        (0..count).map(|_| Self::new(launch)).collect()
    }

    /// Starts a server on a new node, and waits until it answers.
    ///
    /// # Errors
    /// As [`Self::restart`].
    pub fn start(launch: &Launch) -> Result<Self> {
        let mut node = Self::new(launch)?;
        node.restart()?;
        Ok(node)
    }

    /// Chooses the program and the options for the next starts. Those of [`Self::set_option`] stay.
    pub fn set_launch(&mut self, launch: &Launch) {
        self.launch = launch.clone();
    }

    /// Sets an option for the next starts. It overrides the launch.
    pub fn set_option(&mut self, name: &str, value: &str) {
        self.options.insert(name.to_owned(), value.to_owned());
    }

    /// Gives a node that is down the address of another host, such as a network namespace that its launch enters.
    pub fn set_address(&mut self, address: SocketAddr) {
        self.address = address;
        self.public_address = address;
    }

    /// Tells groups to reach this node at another address: that of a proxy in front of it, or its port for TLS.
    pub fn set_public_address(&mut self, address: SocketAddr) {
        self.public_address = address;
    }

    /// Turns cluster mode on for the next starts, and reserves a port for the cluster bus.
    ///
    /// # Errors
    /// When no port is free.
    pub fn enable_cluster(&mut self) -> Result<()> {
        if self.bus_port.is_none() {
            self.bus_port = Some(ReservedPort::new()?);
        }
        self.set_option("cluster-enabled", "yes");
        self.set_option("cluster-port", &self.bus_port()?.to_string());
        Ok(())
    }

    /// Kills the server if one runs, starts another, and does not wait for it.
    ///
    /// # Errors
    /// When the program cannot be run.
    pub fn spawn(&mut self) -> Result<()> {
        self.kill()?;

        let mut launch = self.launch.clone();
        for (name, value) in &self.options {
            launch = launch.option(name, value);
        }
        self.server = Some(launch.spawn_in(self.dir.clone(), self.port())?);
        self.state = State::Running;

        // The file belongs to the server now. A sentinel keeps its state there.
        self.launch.keep_config_file();
        Ok(())
    }

    /// Like [`Self::spawn`], but waits until the server has loaded its data and answers.
    ///
    /// # Errors
    /// When the server ends first, or that takes too long. The error shows its log.
    pub fn restart(&mut self) -> Result<()> {
        self.spawn()?;
        self.await_ready()
    }

    /// Waits until the server has loaded its data and answers `PING`.
    ///
    /// # Errors
    /// As [`eventually`].
    pub fn await_ready(&self) -> Result<()> {
        eventually([self], || {
            let reply = self.client()?.say("PING")?;
            ensure!(!reply.text().starts_with("LOADING"), "PING: {reply}");
            Ok(())
        })
    }

    /// Ends the server with SIGKILL if one runs, and waits until its port is closed.
    ///
    /// # Errors
    /// When the port stays open.
    pub fn kill(&mut self) -> Result<()> {
        self.state = State::Down;
        let Some(server) = self.server.take() else {
            return Ok(());
        };
        drop(server);

        // With io_uring, the listening socket outlives the process for a moment.
        until("the port is closed", || {
            Ok(Client::connect(&self.address()).err().map(drop))
        })
    }

    /// Like [`Self::kill`], for a server that must have lived until now.
    ///
    /// # Errors
    /// When the server has already ended, or its port stays open.
    pub fn crash(&mut self) -> Result<()> {
        self.send_kill()?;
        self.kill()
    }

    /// Sends SIGKILL and returns at once, for a caller that measures what happens next.
    ///
    /// # Errors
    /// When the server has already ended.
    pub fn send_kill(&mut self) -> Result<()> {
        self.server_mut()?.send_kill()?;
        self.state = State::Down;
        Ok(())
    }

    /// Shuts the server down with SIGTERM.
    ///
    /// # Errors
    /// As [`Self::await_stop`].
    pub fn stop(&mut self) -> Result<()> {
        self.server()?.signal("TERM")?;
        self.await_stop()
    }

    /// Waits for the end of a server that has been told to shut down.
    ///
    /// # Errors
    /// When that takes too long, or the exit code is not 0.
    pub fn await_stop(&mut self) -> Result<()> {
        let code = self.server_mut()?.wait_exit()?;
        ensure!(code == 0, "the exit code is {code}{}", logs([&*self]));
        self.kill()
    }

    /// Makes the process stand still, as in a paused virtual machine.
    ///
    /// # Errors
    /// When the node is down.
    pub fn pause(&mut self) -> Result<()> {
        self.server()?.signal("STOP")?;
        self.state = State::Paused;
        Ok(())
    }

    /// Lets a paused process go on.
    ///
    /// # Errors
    /// When the node is down.
    pub fn resume(&mut self) -> Result<()> {
        self.server()?.signal("CONT")?;
        self.state = State::Running;
        Ok(())
    }

    /// Whether it should answer: it has been started, and not ended or paused since.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.state == State::Running
    }

    /// Its process.
    ///
    /// # Errors
    /// When the node is down.
    pub fn server(&self) -> Result<&Server> {
        self.server.as_ref().context("the node is down")
    }

    /// Its process.
    ///
    /// # Errors
    /// When the node is down.
    pub fn server_mut(&mut self) -> Result<&mut Server> {
        self.server.as_mut().context("the node is down")
    }

    /// What it starts next, without the options of [`Self::set_option`].
    #[must_use]
    pub fn launch(&self) -> &Launch {
        &self.launch
    }

    /// Its port, which is on 127.0.0.1 unless [`Self::set_address`] has moved it.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// The port of its cluster bus.
    ///
    /// # Errors
    /// Before [`Self::enable_cluster`].
    pub fn bus_port(&self) -> Result<u16> {
        let port = self.bus_port.as_ref().context("cluster mode is off")?;
        Ok(port.number())
    }

    /// Its address for the test's own clients.
    #[must_use]
    pub fn address(&self) -> Address {
        Address::Tcp(self.address)
    }

    /// Its address for other servers.
    #[must_use]
    pub fn public_address(&self) -> SocketAddr {
        self.public_address
    }

    /// Its folder.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Kills the server if one runs, and returns the folder.
    #[must_use]
    pub fn into_dir(self) -> TempDir {
        self.dir
    }

    /// The output of all servers that have run on it.
    #[must_use]
    pub fn log(&self) -> String {
        log_in(self.dir())
    }

    /// A new connection. It has logged in if the launch has the option `requirepass`.
    ///
    /// # Errors
    /// When it is refused.
    pub fn client(&self) -> Result<Client> {
        let mut client = Client::connect_with_timeout(&self.address(), self.launch.timeout())?;
        if let Some(password) = self.launch.value_of("requirepass") {
            client.run(&format!("AUTH {password}"))?;
        }
        Ok(client)
    }

    /// Runs a command on a new connection, because a server closes its connections in some changes of its role.
    ///
    /// # Errors
    /// As [`Client::run`].
    pub fn run(&self, line: &str) -> Result<Value> {
        self.client()?.run(line)
    }

    /// All sections of `INFO`.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub fn info(&self) -> Result<Info> {
        self.client()?.info()
    }

    /// Waits until `INFO` has this field with this value.
    ///
    /// # Errors
    /// As [`eventually`].
    pub fn await_field(&self, name: &str, wanted: &str) -> Result<()> {
        eventually([self], || self.info()?.expect(name, wanted))
    }

    /// Waits until its log contains `text`.
    ///
    /// # Errors
    /// As [`eventually`].
    pub fn await_log(&self, text: &str) -> Result<()> {
        eventually([self], || {
            ensure!(self.log().contains(text), "the log lacks {text:?}");
            Ok(())
        })
    }

    fn has_crashed(&self) -> bool {
        self.is_running() && self.server.as_ref().is_some_and(Server::has_ended)
    }
}

/// Repeats `check` until it succeeds. Its errors only mean "not yet", so it may simply `ensure!` the expected state.
///
/// # Errors
/// When the longest timeout of the `nodes` passes, or at once when the server of one has ended by itself. The error has the
/// last failure of `check`, and the end of each log.
pub fn eventually<'a, T>(
    nodes: impl IntoIterator<Item = &'a Node>,
    mut check: impl FnMut() -> Result<T>,
) -> Result<T> {
    const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
    const LONGEST_PAUSE: Duration = Duration::from_millis(100);

    let nodes: Vec<&Node> = nodes.into_iter().collect();
    let timeout = nodes.iter().map(|node| node.launch.timeout()).max();
    let timeout = timeout.unwrap_or(TIMEOUT);
    let start = Instant::now();
    loop {
        let failure = match check() {
            Ok(found) => return Ok(found),
            Err(failure) => failure,
        };

        if let Some(node) = nodes.iter().find(|node| node.has_crashed()) {
            let port = node.port();
            bail!(
                "the server on port {port} has ended: {failure:#}{}",
                logs(nodes)
            );
        }
        if start.elapsed() > timeout {
            let seconds = timeout.as_secs();
            bail!("timed out after {seconds} s: {failure:#}{}", logs(nodes));
        }
        // A long wait leaves the CPU to the servers.
        thread::sleep((start.elapsed() / 20).clamp(SHORTEST_PAUSE, LONGEST_PAUSE));
    }
}

/// The end of each node's log, for the report of a failure.
pub fn logs<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> String {
    let end_of_log = |node: &Node| {
        let (port, log) = (node.port(), tail(&node.log()));
        format!("\nthe log of the server on port {port} ends with:\n{log}")
    };
    nodes.into_iter().map(end_of_log).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn shell(script: &str) -> Launch {
        Launch::bare("sh".as_ref()).args(["-c", script])
    }

    #[test]
    fn a_wait_ends_with_the_server_and_shows_its_log() {
        let error = Node::start(&shell("echo no such luck; exit 3")).unwrap_err();
        let error = error.to_string();
        assert!(
            error.contains("has ended") && error.contains("no such luck"),
            "{error}"
        );
    }

    #[test]
    fn a_timeout_shows_the_last_failure_and_all_logs() {
        let launch = shell("echo port {port}").with_timeout(Duration::ZERO);
        let mut nodes = Node::several(&launch, 2).unwrap();
        for node in &mut nodes {
            node.spawn().unwrap();
            node.await_stop().unwrap();
        }

        let error = eventually(&nodes, || Info::new("").number("awaited")).unwrap_err();
        let error = error.to_string();
        assert!(error.contains("no field awaited"), "{error}");
        for node in &nodes {
            assert!(error.contains(&format!("\nport {}", node.port())));
        }
    }

    #[test]
    fn the_configuration_file_is_written_only_for_the_first_start() {
        let launch = shell("echo again >> server.conf").config("first\n");
        let mut node = Node::new(&launch).unwrap();
        for _ in 0..2 {
            node.spawn().unwrap();
            node.await_stop().unwrap();
        }
        let file = fs::read_to_string(node.dir().join("server.conf")).unwrap();
        assert_eq!(file, "first\nagain\nagain\n");
    }
}
