//! The servers of a trial: a primary and its replicas, each on a machine of its own.

use std::net::Ipv4Addr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_tests::node::logs;
use dovetail_tests::process::is_dovetail;
use dovetail_tests::proxy::Proxy;
use dovetail_tests::{Client, Info, Launch, Members, Node, Value};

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

pub(crate) struct Group<'a> {
    pub(crate) nodes: Vec<Node>,
    /// The position of the server that has the small machine.
    pub(crate) subject: usize,
    /// The way from the replicas to the primary, if it is to be slow.
    pub(crate) link: Option<Proxy>,
    /// The subject's machine.
    pub(crate) machine: &'a Machine,
    patience: Duration,
}

/// The number of servers in a cell, and the position of its subject.
pub(crate) fn layout(cell: Cell) -> (usize, usize) {
    let servers = match cell.topology {
        Topology::Members => 3,
        Topology::Plain if cell.has_resync() || cell.subject_is_replica() => 2,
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
        let mut nodes = Vec::new();
        for machine in machines {
            let launch = configure(&machine.install(program)?, cell, machine);
            nodes.push(Node::new(&launch.with_timeout(patience))?);
        }

        let link = (cell.link == Link::Slow).then(|| Proxy::to(nodes[PRIMARY].port()));
        let link = link.transpose()?;
        if let Some(link) = &link {
            nodes[PRIMARY].set_public_address((Ipv4Addr::LOCALHOST, link.port()).into());
        }

        if cell.topology == Topology::Members && is_dovetail(program) {
            join_as_members(&mut nodes);
        } else {
            let primary = format!("127.0.0.1 {}", nodes[PRIMARY].public_address().port());
            for replica in &mut nodes[RECEIVER..] {
                replica.set_option("replicaof", &primary);
            }
        }
        nodes.iter_mut().try_for_each(Node::spawn)?;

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

    pub(crate) fn client(&self, position: usize) -> Result<Client> {
        self.nodes[position].client()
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
            let online = info(&mut client)?.online_replicas().count();
            Ok(online >= replicas && !client.say("DEL nothing")?.is_error())
        };
        // It refuses connections while it starts, and a member closes them until it is elected.
        self.wait("the primary serves", || Ok(is_ready().unwrap_or(false)))
    }

    /// Waits until each replica has applied all that the primary has now.
    pub(crate) fn await_replicas(&self) -> Result<()> {
        let mut primary = self.client(PRIMARY)?;
        let goal = info(&mut primary)?.number("master_repl_offset")?;

        for position in RECEIVER..self.len() {
            let mut replica = self.client(position)?;
            self.wait("the replicas have caught up", || {
                let (ours, theirs) = (info(&mut replica)?, info(&mut primary)?);
                Ok(ours.text("master_link_status")? == "up"
                    && ours.text("master_replid")? == theirs.text("master_replid")?
                    && ours.number("master_repl_offset")? >= goal)
            })?;
        }
        Ok(())
    }

    /// Waits until a server neither saves nor rewrites, and returns its state.
    pub(crate) fn await_idle(&self, client: &mut Client) -> Result<Info> {
        self.wait("no save or rewrite runs", || {
            let info = info(client)?;
            Ok(!has_job(&info)? && info.number("aof_rewrite_scheduled")? == 0)
        })?;
        info(client)
    }

    /// Runs `work`, and fails if the members hold an election meanwhile. No cell gives them a reason.
    pub(crate) fn without_election(&self, work: impl FnOnce() -> Result<()>) -> Result<()> {
        const EPOCH: &str = "quorum_epoch";

        let before = info(&mut self.client(PRIMARY)?)?;
        work()?;
        let after = info(&mut self.client(PRIMARY)?)?;
        ensure!(
            before.get(EPOCH) == after.get(EPOCH),
            "the members have held an election; the primary's last fork took {} microseconds",
            after.number("latest_fork_usec")?
        );
        Ok(())
    }

    /// The end of the subject's log.
    pub(crate) fn log(&self) -> String {
        logs([&self.nodes[self.subject]])
    }
}

/// The settings of each server. Those that the cell does not need keep their defaults, except that nothing starts by itself.
fn configure(program: &Path, cell: Cell, machine: &Machine) -> Launch {
    let mut launch = Launch::new(program)
        .option("dir", &machine.dir().to_string_lossy())
        .option("save", "")
        .option("appendonly", "no")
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

/// Only the first member can be elected.
fn join_as_members(nodes: &mut [Node]) {
    Members::configure(nodes);
    for (position, node) in nodes.iter_mut().enumerate() {
        let priority = if position == PRIMARY { "100" } else { "0" };
        let launch = node
            .launch()
            .clone()
            .without("appendfsync")
            .option("replica-priority", priority)
            .option("quorum-replica-reads", "yes")
            // Otherwise, a member would continue from the primary's AOF, and need no full resync.
            .option("repl-backlog-disk-size", "0");
        node.set_launch(&launch);
    }
}

/// The sections of `INFO` that the suite needs.
pub(crate) fn info(client: &mut Client) -> Result<Info> {
    client.info_of("persistence replication stats")
}

/// Whether a server is writing a snapshot, for a file or for a replica.
pub(crate) fn has_job(info: &Info) -> Result<bool> {
    Ok(info.number("rdb_bgsave_in_progress")? + info.number("aof_rewrite_in_progress")? > 0)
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
