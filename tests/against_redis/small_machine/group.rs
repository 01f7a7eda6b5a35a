//! The servers of a trial: a primary and its replicas, each on a machine of its own.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_tests::process::{ReservedPort, is_dovetail};
use dovetail_tests::proxy::Proxy;
use dovetail_tests::{Address, Client, Launch, Server, Value};

use crate::MB;
use crate::cell::{Cell, Disk, Link, Operation, Topology};
use crate::machine::Machine;

/// A replica that misses more than this needs a full resync.
pub(crate) const BACKLOG_BYTES: u64 = MB;

/// The position of the primary in a group.
pub(crate) const PRIMARY: usize = 0;
/// The position of the replica that gets a full resync.
pub(crate) const RECEIVER: usize = 1;

/// The `maxmemory` of a cache, in percent of its machine. It is what `maxmemory auto` chooses.
const CACHE_PERCENT: u64 = 60;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How many lines of the subject's log a failure shows.
const LOG_LINES: usize = 10;

pub(crate) struct Group<'a> {
    nodes: Vec<Node>,
    /// The position of the server that has the small machine.
    pub(crate) subject: usize,
    /// The way from the replicas to the primary, if it is to be slow.
    pub(crate) link: Option<Proxy>,
    /// The subject's machine.
    pub(crate) machine: &'a Machine,
    patience: Duration,
}

struct Node {
    launch: Launch,
    port: ReservedPort,
    server: Server,
}

/// One reply to `INFO`.
pub(crate) struct Info(String);

/// The number of servers in a cell, and the position of its subject.
pub(crate) fn layout(cell: Cell) -> (usize, usize) {
    let servers = match cell.topology {
        Topology::Members => 3,
        Topology::Plain if cell.has_resync() => 2,
        Topology::Plain => 1,
    };
    let subject = if cell.subject_is_replica() {
        RECEIVER
    } else {
        PRIMARY
    };
    (servers, subject)
}

impl<'a> Group<'a> {
    /// Starts a server on each machine, and does not wait.
    pub(crate) fn spawn(
        program: &Path,
        cell: Cell,
        machines: &'a [Machine],
        patience: Duration,
    ) -> Result<Self> {
        let ports = machines.iter().map(|_| ReservedPort::new());
        let ports = ports.collect::<Result<Vec<_>>>()?;
        let link = (cell.link == Link::Slow).then(|| Proxy::to(ports[PRIMARY].number()));
        let link = link.transpose()?;

        let mut public_ports = Vec::from_iter(ports.iter().map(ReservedPort::number));
        if let Some(link) = &link {
            public_ports[PRIMARY] = link.port();
        }

        let mut nodes = Vec::new();
        for (position, (machine, port)) in machines.iter().zip(ports).enumerate() {
            let launch = configure(&machine.install(program)?, cell, machine);
            let launch = join(launch, cell, position, &public_ports);
            let server = launch.spawn(port.number())?;
            nodes.push(Node {
                launch,
                port,
                server,
            });
        }

        let (_, subject) = layout(cell);
        Ok(Self {
            nodes,
            subject,
            link,
            machine: &machines[subject],
            patience,
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn server(&self, position: usize) -> &Server {
        &self.nodes[position].server
    }

    pub(crate) fn client(&self, position: usize) -> Result<Client> {
        let port = self.nodes[position].port.number();
        Client::connect_with_timeout(&Address::local(port), self.patience)
    }

    /// Kills a server, and starts it again with the same files and port.
    pub(crate) fn restart(&mut self, position: usize) -> Result<()> {
        let Node {
            launch,
            port,
            server,
        } = self.nodes.remove(position);
        let folder = server.into_dir();

        // With io_uring, the listening socket outlives the process for a moment.
        let address = Address::local(port.number());
        self.wait("the port is closed", || {
            Ok(Client::connect(&address).is_err())
        })?;

        let server = launch.spawn_in(folder, port.number())?;
        self.nodes.insert(
            position,
            Node {
                launch,
                port,
                server,
            },
        );
        Ok(())
    }

    /// Waits for an event, but gives up as soon as the subject's machine has run out of memory.
    pub(crate) fn wait(
        &self,
        event: &str,
        mut has_come: impl FnMut() -> Result<bool>,
    ) -> Result<()> {
        let deadline = Instant::now() + self.patience;
        while !has_come().with_context(|| format!("waiting until {event}"))? {
            if self.machine.has_run_out_of_memory()? || Instant::now() > deadline {
                bail!("waited in vain until {event}");
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Waits until the primary has loaded its data, has all its replicas, and takes writes.
    pub(crate) fn await_primary(&self) -> Result<()> {
        self.await_primary_with(self.len() - 1)
    }

    /// Like [`Self::await_primary`], while only so many `replicas` run.
    pub(crate) fn await_primary_with(&self, replicas: usize) -> Result<()> {
        let is_ready = || -> Result<bool> {
            let mut client = self.client(PRIMARY)?;
            let online = Info::of(&mut client)?.0.matches("state=online").count();
            Ok(online >= replicas && !client.say("DEL nothing")?.is_error())
        };
        // It refuses connections while it starts, and a member closes them until it is elected.
        self.wait("the primary serves", || Ok(is_ready().unwrap_or(false)))
    }

    /// Waits until each replica has applied all that the primary has now.
    pub(crate) fn await_replicas(&self) -> Result<()> {
        let mut primary = self.client(PRIMARY)?;
        let goal = Info::of(&mut primary)?.number("master_repl_offset")?;

        for position in RECEIVER..self.len() {
            let mut replica = self.client(position)?;
            self.wait("the replicas have caught up", || {
                let (ours, theirs) = (Info::of(&mut replica)?, Info::of(&mut primary)?);
                Ok(ours.text("master_link_status")? == "up"
                    && ours.text("master_replid")? == theirs.text("master_replid")?
                    && ours.number("master_repl_offset")? >= goal)
            })?;
        }
        Ok(())
    }

    /// Waits until a server neither saves nor rewrites, and returns its state.
    pub(crate) fn await_idle(&self, client: &mut Client) -> Result<Info> {
        const JOBS: [&str; 3] = [
            "rdb_bgsave_in_progress",
            "aof_rewrite_in_progress",
            "aof_rewrite_scheduled",
        ];
        self.wait("no save or rewrite runs", || {
            let info = Info::of(client)?;
            Ok(JOBS
                .iter()
                .all(|job| info.text(job).is_ok_and(|flag| flag == "0")))
        })?;
        Info::of(client)
    }

    /// The end of the subject's log.
    pub(crate) fn log(&self) -> String {
        let log = self.nodes.get(self.subject).map(|node| node.server.log());
        let lines = Vec::from_iter(log.iter().flat_map(|log| log.lines()));
        lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
    }
}

/// The settings of each server. Those that the cell does not need keep their defaults, except that nothing starts by itself.
fn configure(program: &Path, cell: Cell, machine: &Machine) -> Launch {
    let mut launch = Launch::new(program)
        .option("dir", &machine.dir().to_string_lossy())
        .option("repl-diskless-sync-delay", "0")
        .option("repl-backlog-size", &BACKLOG_BYTES.to_string())
        .option("auto-aof-rewrite-percentage", "0");

    if cell.starts_with_aof() {
        // With `everysec`, the filling would pile up in memory whenever the disk is slow. With `always`, Redis would
        // take many times as long.
        launch = launch
            .option("appendonly", "yes")
            .option("appendfsync", "no");
    }
    if cell.operation == Operation::PrimaryCrash && cell.has_usable_disk() {
        // Only a server with persistence protects its data from such a primary. No trial takes an hour.
        launch = launch.option("save", "3600 1");
    }
    if cell.disk == Disk::ReadOnly {
        launch = launch.option("repl-diskless-load", "flushdb");
    }
    if cell.is_cache() {
        let maxmemory = machine.memory * CACHE_PERCENT / 100;
        launch = launch
            .option("maxmemory", &maxmemory.to_string())
            .option("maxmemory-policy", "allkeys-lru");
    }
    launch
}

/// Gives the server at `position` its role in the group that has these `ports`.
fn join(launch: Launch, cell: Cell, position: usize, ports: &[u16]) -> Launch {
    if cell.topology == Topology::Members && is_dovetail(launch.program()) {
        let members = Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{port}")));
        let priority = if position == PRIMARY { "100" } else { "0" };
        return launch
            .option("quorum-members", &members.join(" "))
            .without("appendfsync")
            .option("replica-priority", priority)
            .option("replica-announce-ip", "127.0.0.1")
            .option("replica-announce-port", &ports[position].to_string())
            .option("quorum-replica-reads", "yes")
            // Otherwise, a member would continue from the primary's AOF, and need no full resync.
            .option("repl-backlog-disk-size", "0");
    }

    if position == PRIMARY {
        launch
    } else {
        launch.option("replicaof", &format!("127.0.0.1 {}", ports[PRIMARY]))
    }
}

/// Runs a command that must succeed.
pub(crate) fn run(client: &mut Client, line: &str) -> Result<Value> {
    let reply = client.say(line).with_context(|| line.to_owned())?;
    ensure!(!reply.is_error(), "{line}: {reply}");
    Ok(reply)
}

/// Sends `count` encoded requests, which must all succeed.
pub(crate) fn run_all(client: &mut Client, requests: &[u8], count: usize) -> Result<Vec<Value>> {
    client.send_raw(requests)?;
    let replies = client.read_many(count)?;
    for reply in &replies {
        // `EXEC` and `TS.MADD` have their errors in an array.
        let has_failed = reply.is_error() || reply.elements().iter().any(Value::is_error);
        ensure!(!has_failed, "a request fails: {reply}");
    }
    Ok(replies)
}

impl Info {
    pub(crate) fn of(client: &mut Client) -> Result<Self> {
        Ok(Self(
            run(client, "INFO persistence replication stats")?.text(),
        ))
    }

    /// A missing field is an error, so that no check passes for lack of it.
    pub(crate) fn text(&self, name: &str) -> Result<&str> {
        let value = self.0.split_once(&format!("\n{name}:"));
        let value = value.and_then(|(_, rest)| rest.lines().next());
        value.with_context(|| format!("INFO has no field {name}"))
    }

    pub(crate) fn number(&self, name: &str) -> Result<u64> {
        Ok(self.text(name)?.parse()?)
    }
}
