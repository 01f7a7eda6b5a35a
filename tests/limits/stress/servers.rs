//! The servers of a round, with their settings, and what the kernel knows about them.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::durable::{await_no_child, children};
use dovetail_tests::preload::Library;
use dovetail_tests::process::tail;
use dovetail_tests::proxy::Proxy;
use dovetail_tests::{Cluster, Launch, Node};

use crate::job::Job;
use crate::trouble::{DISK_RATE, Trouble};
use crate::{MB, data};

/// The documents and the live keys of any load fit, with more than 100 MB to spare.
pub(crate) const MAXMEMORY: u64 = 800 * MB;
/// The rule of `docs/operations/sizing.md`.
pub(crate) const MACHINE_MEMORY: u64 = MAXMEMORY * 3 / 2 + 750 * MB;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Poller {
    /// The default, which is `io_uring` where the system allows it.
    Auto,
    /// What a server gets in most containers.
    Epoll,
}

pub(crate) const POLLERS: [(&str, Poller); 2] =
    [("auto-poller", Poller::Auto), ("epoll", Poller::Epoll)];

pub(crate) struct Servers {
    pub(crate) primary: Node,
    /// The way from replicas to the primary.
    pub(crate) link: Proxy,
    /// The replica that gets into trouble. It is up to date when the round begins.
    pub(crate) replica: Option<Node>,
    /// The empty server that gets the data in a full sync or a slot migration.
    receiver: Option<Node>,
}

impl Servers {
    /// Starts the servers, fills the primary, and waits until they are quiet.
    pub(crate) fn start(
        program: &Path,
        job: Job,
        trouble: Trouble,
        poller: Poller,
    ) -> Result<Self> {
        // The server derives `maxmemory-clients auto` from this limit as from a container's, which only root could set.
        let limit = format!("--data={MACHINE_MEMORY}:");
        let limited = launch(program, job, poller).through(["prlimit", &limit]);

        let mut primary = if trouble == Trouble::SlowDisk {
            let rate = format!("BYTES_PER_SECOND={DISK_RATE}");
            let disk = Library::build(include_str!("slow_disk.c"), &rate)?;
            start_and_lift_limit(&disk.preload(limited.clone()), job)?
        } else {
            start_and_lift_limit(&limited, job)?
        };
        let link = Proxy::to(primary.port())?;
        primary.set_public_address((Ipv4Addr::LOCALHOST, link.port()).into());
        let start_if = |is_needed: bool| {
            let node = is_needed.then(|| start_and_lift_limit(&limited, job));
            node.transpose()
        };
        let mut servers = Self {
            primary,
            link,
            replica: start_if(matches!(trouble, Trouble::Replica(_)))?,
            receiver: start_if(job.has_receiver())?,
        };

        if job == Job::SlotMigration {
            servers = servers.form_cluster()?;
        } else if let Some(replica) = &servers.replica {
            replica.follow(servers.primary.public_address())?;
            servers.primary.await_replicas(&[replica])?;
        }

        let mut client = servers.primary.client()?;
        data::add_documents(&mut client)?;
        job.prepare(&mut client)?;

        if has_aof(job, trouble) {
            client.run("CONFIG SET appendonly yes")?;
        }
        await_no_child(&mut client)?;
        if let Some(replica) = &servers.replica {
            servers.primary.await_replicas(&[replica])?;
        }
        Ok(servers)
    }

    /// Gives all slots to the primary.
    fn form_cluster(self) -> Result<Self> {
        // A primary that loses all its slots to an empty node becomes its replica, as in Redis. That resync is no part of the job.
        self.receiver()
            .run("CONFIG SET repl-diskless-sync-delay 3600")?;

        let mut nodes = vec![self.primary];
        nodes.extend(self.receiver.into_iter().chain(self.replica));
        let cluster = Cluster::of(nodes, &Cluster::even_slots(1))?;
        if cluster.nodes.len() == 3 {
            cluster.replicate(2, 0)?;
        }

        let mut nodes = cluster.nodes.into_iter();
        Ok(Self {
            primary: nodes.next().context("the cluster has a primary")?,
            link: self.link,
            receiver: nodes.next(),
            replica: nodes.next(),
        })
    }

    pub(crate) fn receiver(&self) -> &Node {
        self.receiver.as_ref().expect("the job has a receiver")
    }

    /// The servers other than the primary.
    pub(crate) fn followers(&self) -> impl Iterator<Item = &Node> {
        self.replica.iter().chain(&self.receiver)
    }

    /// Kills all servers, and starts the primary again from its AOF.
    pub(crate) fn restart(mut self, program: &Path, job: Job, poller: Poller) -> Result<Node> {
        drop((self.replica, self.receiver));
        let launch = launch(program, job, poller).option("appendonly", "yes");
        self.primary.set_launch(&launch);
        self.primary.restart()?;
        Ok(self.primary)
    }

    /// The end of the primary's log.
    pub(crate) fn log(&self) -> String {
        tail(&self.primary.log())
    }
}

/// Whether the primary has an AOF. Without one, most jobs would never meet a slow disk.
pub(crate) fn has_aof(job: Job, trouble: Trouble) -> bool {
    job == Job::Rewrite || trouble == Trouble::SlowDisk
}

/// The most bytes that a server has had resident, or, if that is more, what it and its children have now.
pub(crate) fn peak_memory(node: &Node) -> Result<u64> {
    let pid = node.server()?.pid();
    let own = |name| kernel_bytes(pid, "status", name).context("the server has ended");

    let children = children(pid)?.into_iter();
    let copied = children.filter_map(|child| kernel_bytes(child, "smaps_rollup", "Private_Dirty:"));
    Ok(own("VmHWM:")?.max(own("VmRSS:")? + copied.sum::<u64>()))
}

/// The server reads its limit only at the start. The limit must not stay, because it also counts pages that are not resident.
fn start_and_lift_limit(launch: &Launch, job: Job) -> Result<Node> {
    let mut node = Node::new(launch)?;
    if job == Job::SlotMigration {
        node.enable_cluster()?;
    }
    node.restart()?;

    let pid = node.server()?.pid();
    let status = Command::new("prlimit")
        .args([&format!("--pid={pid}"), "--data=unlimited:"])
        .status()
        .context("running prlimit, of util-linux")?;
    ensure!(status.success(), "prlimit: {status}");
    Ok(node)
}

/// A cache that follows the sizing guide, and has the default settings otherwise.
fn launch(program: &Path, job: Job, poller: Poller) -> Launch {
    let mut launch = Launch::new(program)
        .without("save")
        .option("maxmemory", &MAXMEMORY.to_string())
        .option("maxmemory-policy", "allkeys-lru")
        // The default only adds five idle seconds to each sync.
        .option("repl-diskless-sync-delay", "0");
    if poller == Poller::Epoll {
        launch = launch.option("poller", "epoll");
    }

    match job {
        Job::SlotMigration => launch.option("cluster-allow-replica-migration", "no"),
        Job::Spilling => launch.option("tiering", "yes"),
        // The documents have no TTL, so the choice of victims cannot excuse their loss.
        Job::Eviction => launch.option("maxmemory-policy", "volatile-lru"),
        Job::Snapshot | Job::Rewrite | Job::FullSync | Job::Defragmentation | Job::Indexing => {
            launch
        }
    }
}

/// The CPU time of the main thread of a server.
pub(crate) fn executor_time(pid: u32) -> Result<Duration> {
    let text = fs::read_to_string(format!("/proc/{pid}/schedstat"))?;
    let nanos = text.split(' ').next().unwrap_or_default();
    Ok(Duration::from_nanos(nanos.parse()?))
}

/// A size in one of the kernel's files about a process. `None` if the process has ended.
fn kernel_bytes(pid: u32, file: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?;
    let mut from_field = text.split_whitespace().skip_while(|word| *word != name);
    Some(1024 * from_field.nth(1)?.parse::<u64>().ok()?)
}
