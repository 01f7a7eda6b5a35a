//! A server under test, which keeps its port and its directory across restarts.

use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{fs, process, thread};

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_tests::process::{TempDir, exit_code, tail};
use dovetail_tests::{Address, Client, Launch, Server, Value};
use rand::Rng as _;
use rand::rngs::SmallRng;

use super::Settings;
use super::limits::Limits;

/// The time between two checks of the limits.
const TICK: Duration = Duration::from_millis(200);
/// The deadline of a reply, and of any other event.
const PATIENCE: Duration = Duration::from_secs(600);

/// Like the harness's `until`, but with enough time to copy a large dataset on a slow machine.
pub(super) fn wait_until(what: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    let deadline = Instant::now() + PATIENCE;
    while !is_done()? {
        ensure!(Instant::now() < deadline, "timed out: {what}");
        thread::sleep(TICK / 5);
    }
    Ok(())
}

pub(super) fn connect(address: &Address) -> Result<Client> {
    Client::connect_with_timeout(address, PATIENCE)
}

/// A field of a reply that is a map.
pub(super) fn field_of<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    let mut fields = map.elements().chunks(2);
    fields.find(|field| field[0].text() == name)?.get(1)
}

/// A free port below the range from which the system assigns ports, so that no other test takes it while its server is down.
pub(super) fn lasting_port() -> Result<u16> {
    const PORTS: u32 = 10_000;
    static TAKEN: AtomicU32 = AtomicU32::new(0);

    for _ in 0..PORTS {
        let offset = process::id() % PORTS * 16 + TAKEN.fetch_add(1, Ordering::Relaxed);
        let port = u16::try_from(20_000 + offset % PORTS)?;
        // Do not listen on it: a process that another thread is starting could hold a copy of that socket.
        if TcpStream::connect(("127.0.0.1", port)).is_err() {
            return Ok(port);
        }
    }
    bail!("no port is free")
}

/// How a process ends.
#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    /// SIGKILL.
    Kill,
    /// SIGTERM.
    Stop,
}

pub(super) struct Node {
    name: &'static str,
    launch: Launch,
    port: u16,
    /// The latest process, which may have ended. It owns the directory, and is `None` only during a restart.
    server: Option<Server>,
    limits: Limits,
}

impl Node {
    /// Starts an empty server.
    pub(super) fn start(name: &'static str, launch: Launch, settings: &Settings) -> Result<Self> {
        let port = lasting_port()?;
        let mut server = launch.spawn(port)?;
        server.wait_ready()?;
        Ok(Self {
            name,
            launch,
            port,
            limits: Limits::new(&server, settings)?,
            server: Some(server),
        })
    }

    fn server(&self) -> &Server {
        self.server.as_ref().expect("the node has a process")
    }

    fn server_mut(&mut self) -> &mut Server {
        self.server.as_mut().expect("the node has a process")
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    pub(super) fn address(&self) -> Address {
        Address::local(self.port)
    }

    pub(super) fn dir(&self) -> &Path {
        self.server().dir()
    }

    /// The log of the latest process.
    pub(super) fn log(&self) -> String {
        self.server.as_ref().map(Server::log).unwrap_or_default()
    }

    /// The end of the log and the state of the memory, for the report of a failure.
    pub(super) fn diagnosis(&self) -> String {
        let info = self.ask("INFO memory tiered").map(|info| info.text());
        let info = info.unwrap_or_default().replace("\r\n", " ");
        format!("\n{}:\n{}\n{info}\n", self.name, tail(&self.log()))
    }

    pub(super) fn peaks(&self) -> String {
        format!("peaks of {}: {}", self.name, self.limits)
    }

    /// Sends a command. The reply can be an error.
    pub(super) fn ask(&self, line: &str) -> Result<Value> {
        let reply = connect(&self.address()).and_then(|mut client| client.say(line));
        reply.with_context(|| format!("`{line}` on {}", self.name))
    }

    /// Sends a command that must succeed.
    pub(super) fn run(&self, line: &str) -> Result<Value> {
        let reply = self.ask(line)?;
        ensure!(!reply.is_error(), "`{line}` on {}: {reply}", self.name);
        Ok(reply)
    }

    pub(super) fn info(&self, section: &str, name: &str) -> Result<String> {
        let info = self.run(&format!("INFO {section}"))?.text();
        let mut lines = info.lines();
        let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        Ok(value.context(format!("INFO has no {name}"))?.to_owned())
    }

    pub(super) fn counter(&self, section: &str, name: &str) -> Result<u64> {
        Ok(self.info(section, name)?.parse()?)
    }

    /// Fails if the server has ended, has exceeded a limit, or could not rewrite its AOF.
    pub(super) fn check(&mut self) -> Result<()> {
        let server = self.server.as_mut().expect("the node has a process");
        server.assert_alive()?;
        self.limits.check(server).context(self.name)?;

        let status = self.info("persistence", "aof_last_bgrewrite_status")?;
        ensure!(status == "ok", "a rewrite has failed on {}", self.name);
        Ok(())
    }

    /// Lets `span` pass. Meanwhile, it checks the server and starts a rewrite now and then.
    pub(super) fn watch(&mut self, span: Duration, rng: &mut SmallRng) -> Result<()> {
        let end = Instant::now() + span;
        while Instant::now() < end {
            self.check()?;
            if rng.random_bool(0.01) {
                // The server refuses this while another rewrite runs.
                self.ask("BGREWRITEAOF")?;
            }
            thread::sleep(TICK.min(end.saturating_duration_since(Instant::now())));
        }
        Ok(())
    }

    /// Half of the time, starts a rewrite, and returns during it or soon after it.
    pub(super) fn maybe_start_rewrite(&self, rng: &mut SmallRng) -> Result<()> {
        if rng.random() {
            self.ask("BGREWRITEAOF")?;
            thread::sleep(TICK.mul_f64(2.0 * rng.random::<f64>().powi(3)));
        }
        Ok(())
    }

    pub(super) fn await_no_rewrite(&self) -> Result<()> {
        wait_until("the end of a rewrite", || {
            let info = self.run("INFO persistence")?.text();
            let idle = ["aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0"];
            Ok(idle.iter().all(|line| info.contains(line)))
        })
    }

    /// Waits for a rewrite that starts after this call.
    pub(super) fn rewrite(&self) -> Result<()> {
        wait_until("the start of a rewrite", || {
            Ok(!self.ask("BGREWRITEAOF")?.is_error())
        })?;
        self.await_no_rewrite()
    }

    /// Ends the process, and waits for its exit.
    pub(super) fn end(&mut self, end: End) -> Result<()> {
        let server = self.server_mut();
        let expected = match end {
            End::Kill => server.send_kill().map(|()| 128 + 9)?,
            End::Stop => server.signal("TERM").map(|()| 0)?,
        };

        wait_until("the exit", || Ok(server.poll_exit()?.is_some()))?;
        let code = server.poll_exit()?.map(exit_code);
        ensure!(code == Some(expected), "exit code {code:?} after {end:?}");
        Ok(())
    }

    /// Starts the server again with its files. One time in four, it is first killed while it loads them.
    pub(super) fn restart(&mut self, rng: &mut SmallRng) -> Result<()> {
        if rng.random_bool(0.25) {
            self.respawn(rng)?;
            thread::sleep(TICK.mul_f64(rng.random::<f64>().powi(2)));
            self.end(End::Kill)?;
        }

        self.respawn(rng)?;
        let server = self.server_mut();
        wait_until("the start", || {
            server.assert_alive()?;
            Ok(server.log().contains("Ready to accept"))
        })
    }

    fn respawn(&mut self, rng: &mut SmallRng) -> Result<()> {
        let dir: TempDir = self.server.take().context("a process")?.into_dir();
        fs::remove_file(dir.path().join("stdout.log")).unwrap_or_default();

        let fsync = ["always", "everysec"][rng.random_range(0..2)];
        let launch = self.launch.clone().option("appendfsync", fsync);
        self.server = Some(launch.spawn_in(dir, self.port)?);
        Ok(())
    }

    /// Kills the server, and deletes all its files.
    pub(super) fn destroy(&mut self) -> Result<()> {
        self.end(End::Kill)?;
        fs::remove_dir_all(self.dir())?;
        Ok(fs::create_dir(self.dir())?)
    }
}
