//! Servers of NATS with JetStream, and a small client to look into them and to damage what they store.

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::deadline::{TIMEOUT, until};
use crate::process::{TempDir, free_port};

/// One server or a cluster. They are killed when this value is dropped.
#[derive(Debug)]
pub struct Cluster {
    servers: Vec<NatsServer>,
}

#[derive(Debug)]
struct NatsServer {
    port: u16,
    monitor_port: u16,
    words: Vec<String>,
    child: Option<Child>,
    dir: TempDir,
}

/// A command that runs `nats-server`. Debian puts it into a folder that the `PATH` of ordinary users lacks.
#[must_use]
pub fn server_command() -> Command {
    let of_debian = "/usr/sbin/nats-server";
    let is_only_there = crate::oracle::on_path("nats-server").is_none()
        && std::path::Path::new(of_debian).is_file();
    Command::new(if is_only_there {
        of_debian
    } else {
        "nats-server"
    })
}

impl NatsServer {
    fn start(&mut self) -> Result<()> {
        let mut command = server_command();
        command.args(&self.words).stdin(Stdio::null());
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        self.child = Some(child.context("starting nats-server: `cargo x setup` installs it")?);
        Ok(())
    }

    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap_or_default();
            child.wait().map(drop).unwrap_or_default();
        }
    }
}

impl Drop for NatsServer {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Cluster {
    /// Starts `count` servers and waits until JetStream can store messages.
    ///
    /// # Errors
    /// When they do not start.
    pub fn start(count: usize) -> Result<Self> {
        let ports = (0..2 * count)
            .map(|_| free_port())
            .collect::<Result<Vec<_>>>()?;
        let (ports, cluster_ports) = ports.split_at(count);
        let routes = cluster_ports
            .iter()
            .map(|port| format!("nats://127.0.0.1:{port}"));
        let routes: Vec<String> = routes.collect();
        let mut servers = Vec::new();
        for (index, port) in ports.iter().enumerate() {
            let dir = TempDir::new()?;
            let store = dir.path().display();
            let monitor_port = free_port()?;
            let mut line = format!(
                "-js -sd {store} -a 127.0.0.1 -p {port} -m {monitor_port} -n server-{index}"
            );
            if count > 1 {
                let cluster = &routes[index];
                let _infallible = write!(
                    line,
                    " --no_advertise --cluster_name tests --cluster {cluster} --routes {}",
                    routes.join(",")
                );
            }
            let mut server = NatsServer {
                port: *port,
                monitor_port,
                words: line.split(' ').map(str::to_owned).collect(),
                child: None,
                dir,
            };
            server.start()?;
            servers.push(server);
        }
        let all = Self { servers };
        all.await_ready()?;
        Ok(all)
    }

    /// The value of `replication-log`.
    #[must_use]
    pub fn addresses(&self) -> String {
        addresses(self.ports())
    }

    /// The ports for clients. The servers do not tell their clients about each other.
    pub fn ports(&self) -> impl Iterator<Item = u16> {
        self.servers.iter().map(|server| server.port)
    }

    /// Waits until the servers have elected a leader and answer.
    ///
    /// # Errors
    /// When that takes too long.
    pub fn await_ready(&self) -> Result<()> {
        until("JetStream", || {
            let answer = self.ask_soon("$JS.API.INFO");
            Ok(answer
                .is_ok_and(|text| text.contains("\"streams\""))
                .then_some(()))
        })
    }

    /// A connection to any server that runs.
    ///
    /// # Errors
    /// When there is none.
    pub fn client(&self) -> Result<NatsClient> {
        let running = self.servers.iter().filter(|server| server.child.is_some());
        let mut clients = running.map(|server| NatsClient::connect(server.port));
        clients
            .find(Result::is_ok)
            .context("no server of NATS runs")?
    }

    /// Sends a request that nobody answers while there is no leader.
    fn ask_soon(&self, subject: &str) -> Result<String> {
        let mut client = self.client()?;
        let stream = client.stream.get_ref();
        stream.set_read_timeout(Some(Duration::from_secs(1)))?;
        client.request(subject, "")
    }

    /// Kills the leader of a stream. Returns its index.
    ///
    /// # Errors
    /// When it has none.
    pub fn kill_leader(&mut self, stream: &str) -> Result<usize> {
        let leader = self.leader(stream)?;
        self.kill(leader);
        Ok(leader)
    }

    /// The index of the leader of a stream.
    ///
    /// # Errors
    /// When it has none.
    pub fn leader(&self, stream: &str) -> Result<usize> {
        until("a leader", || {
            let info = self.ask_soon(&format!("$JS.API.STREAM.INFO.{stream}"));
            let info = info.unwrap_or_default();
            let name = info.split("\"leader\":\"server-").nth(1);
            Ok(name.and_then(|name| name.split('"').next()?.parse::<usize>().ok()))
        })
    }

    /// The number of messages that one server has in its own copies of all streams.
    ///
    /// # Errors
    /// When it does not answer.
    pub fn stored_messages(&self, index: usize) -> Result<u64> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.servers[index].monitor_port))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(b"GET /jsz HTTP/1.0\r\n\r\n")?;
        number_in(&std::io::read_to_string(stream)?, "messages")
    }

    /// Shuts a server down in order, and waits for its end.
    ///
    /// # Errors
    /// When it does not run, or does not end.
    pub fn stop(&mut self, index: usize) -> Result<()> {
        self.signal(index, "TERM")?;
        let server = &mut self.servers[index];
        let child = server.child.as_mut().context("the server does not run")?;
        until("the end of NATS", || Ok(child.try_wait()?))?;
        server.child = None;
        Ok(())
    }

    /// The folder in which a server stores its streams.
    #[must_use]
    pub fn dir(&self, index: usize) -> &std::path::Path {
        self.servers[index].dir.path()
    }

    /// Kills a server.
    pub fn kill(&mut self, index: usize) {
        self.servers[index].kill();
    }

    /// Sends a running server a signal, such as `STOP`.
    ///
    /// # Errors
    /// When it does not run.
    pub fn signal(&self, index: usize, name: &str) -> Result<()> {
        let child = self.servers[index].child.as_ref();
        let pid = child.context("the server does not run")?.id();
        let mut command = Command::new("kill");
        let status = command
            .arg(format!("-{name}"))
            .arg(pid.to_string())
            .status();
        ensure!(status?.success(), "kill -{name} {pid} failed");
        Ok(())
    }

    /// Starts a server again that was killed.
    ///
    /// # Errors
    /// When it cannot start.
    pub fn restart(&mut self, index: usize) -> Result<()> {
        self.servers[index].start()
    }
}

/// The value of `replication-log` for servers of NATS at these ports.
#[must_use]
pub fn addresses(ports: impl Iterator<Item = u16>) -> String {
    let addresses = ports.map(|port| format!("nats://127.0.0.1:{port}"));
    addresses.collect::<Vec<_>>().join(",")
}

/// The number in the first field with this `name` in an answer of NATS.
///
/// # Errors
/// When there is none.
pub fn number_in(json: &str, name: &str) -> Result<u64> {
    let rest = json.split(&format!("\"{name}\":")).nth(1);
    let number = rest.and_then(|rest| rest.split([',', '}']).next()?.trim().parse().ok());
    number.with_context(|| format!("no {name} in {json}"))
}

/// A connection in the text protocol of NATS.
#[derive(Debug)]
pub struct NatsClient {
    stream: BufReader<TcpStream>,
    requests: u32,
}

impl NatsClient {
    fn connect(port: u16) -> Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut client = Self {
            stream: BufReader::new(stream),
            requests: 0,
        };
        ensure!(
            client.line()?.starts_with("INFO "),
            "this is no server of NATS"
        );
        client.write(
            b"CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true}\r\nPING\r\n",
        )?;
        ensure!(
            client.line()? == "PONG",
            "the server of NATS refuses the connection"
        );
        Ok(client)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(self.stream.get_mut().write_all(bytes)?)
    }

    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        ensure!(
            self.stream.read_line(&mut line)? > 0,
            "the connection is closed"
        );
        Ok(line.trim_end().to_owned())
    }

    /// Sends a request and returns the answer.
    ///
    /// # Errors
    /// When nobody answers.
    pub fn request(&mut self, subject: &str, payload: &str) -> Result<String> {
        self.requests += 1;
        let id = self.requests;
        let len = payload.len();
        let inbox = format!(
            "_INBOX.{}.{}.{id}",
            std::process::id(),
            self.stream.get_ref().local_addr()?.port()
        );
        let text = format!(
            "SUB {inbox} {id}\r\nUNSUB {id} 1\r\nPUB {subject} {inbox} {len}\r\n{payload}\r\n"
        );
        self.write(text.as_bytes())?;
        loop {
            let line = self.line()?;
            let words: Vec<&str> = line.split(' ').collect();
            match words[0] {
                "PING" => self.write(b"PONG\r\n")?,
                "MSG" | "HMSG" => {
                    let len: usize = words.last().unwrap_or(&"").parse()?;
                    let mut bytes = vec![0; len + 2];
                    self.stream.read_exact(&mut bytes)?;
                    ensure!(
                        !bytes.starts_with(b"NATS/1.0 503"),
                        "nobody answers {subject}"
                    );
                    return Ok(String::from_utf8_lossy(&bytes[..len]).into_owned());
                }
                "-ERR" => bail!("{line}"),
                _ => {}
            }
        }
    }

    /// Sends a request to JetStream that must succeed.
    ///
    /// # Errors
    /// With its answer, if it does not.
    pub fn command(&mut self, subject: &str, payload: &str) -> Result<String> {
        let answer = self.request(subject, payload)?;
        ensure!(!answer.contains("\"error\""), "{subject}: {answer}");
        Ok(answer)
    }
}
