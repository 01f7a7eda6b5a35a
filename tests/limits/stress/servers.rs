//! The servers of a round, with their settings, and what the kernel knows about them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::durable::{await_field, await_no_child, children, start_in_dir};
use dovetail_tests::preload::Library;
use dovetail_tests::process::{TempDir, free_port, tail};
use dovetail_tests::programs::write_script;
use dovetail_tests::proxy::Proxy;
use dovetail_tests::replicas::{
    await_cluster, await_replication, await_same_offset, replicate_from,
};
use dovetail_tests::{Client, Launch, Server, Value};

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
    pub(crate) primary: Server,
    /// The way from replicas to the primary.
    pub(crate) link: Proxy,
    /// The replica that gets into trouble. It is up to date when the round begins.
    pub(crate) replica: Option<Server>,
    /// The empty server that gets the data in a full sync or a slot migration.
    receiver: Option<Server>,
}

impl Servers {
    /// Starts the servers, fills the primary, and waits until they are quiet.
    pub(crate) fn start(
        program: &Path,
        job: Job,
        trouble: Trouble,
        poller: Poller,
    ) -> Result<Self> {
        let scripts = TempDir::new()?;
        let limited = with_memory_limit(program, &scripts)?;
        let launch_limited = || launch(&limited, job, poller);

        let primary = if trouble == Trouble::SlowDisk {
            let rate = format!("BYTES_PER_SECOND={DISK_RATE}");
            let disk = Library::build(include_str!("slow_disk.c"), &rate)?;
            start_and_lift_limit(&disk.preload(launch_limited()?))?
        } else {
            start_and_lift_limit(&launch_limited()?)?
        };
        let start_if = |is_needed: bool| {
            let server = is_needed.then(|| start_and_lift_limit(&launch_limited()?));
            server.transpose()
        };
        let servers = Self {
            link: Proxy::to(primary.port())?,
            primary,
            replica: start_if(matches!(trouble, Trouble::Replica(_)))?,
            receiver: start_if(job.has_receiver())?,
        };

        if job == Job::SlotMigration {
            servers.form_cluster()?;
        } else if let Some(replica) = &servers.replica {
            replicate_from(replica, servers.link.port())?;
        }
        if let Some(replica) = &servers.replica {
            await_replication(replica)?;
        }

        let mut client = servers.primary.client()?;
        data::add_documents(&mut client)?;
        job.prepare(&mut client)?;

        if has_aof(job, trouble) {
            run(&mut client, "CONFIG SET appendonly yes")?;
        }
        await_no_child(&mut client)?;
        if let Some(replica) = &servers.replica {
            await_same_offset(&[&servers.primary, replica])?;
        }
        Ok(servers)
    }

    /// Gives all slots to the primary.
    fn form_cluster(&self) -> Result<()> {
        let mut primary = self.primary.client()?;
        let port = self.link.port();
        run(
            &mut primary,
            &format!("CONFIG SET cluster-announce-port {port} cluster-allow-replica-migration no"),
        )?;
        run(&mut primary, "CLUSTER ADDSLOTSRANGE 0 16383")?;
        let bus_port = run(&mut primary, "CONFIG GET cluster-port")?.elements()[1].text();

        // A primary that loses all its slots to an empty node becomes its replica, as in Redis. That resync is no part of the job.
        run(
            &mut self.receiver().client()?,
            "CONFIG SET repl-diskless-sync-delay 3600",
        )?;

        for node in self.receiver.iter().chain(&self.replica) {
            let mut node = node.client()?;
            run(&mut node, "CONFIG SET cluster-allow-replica-migration no")?;
            run(
                &mut node,
                &format!("CLUSTER MEET 127.0.0.1 {port} {bus_port}"),
            )?;
            await_cluster(&mut node)?;
        }
        await_cluster(&mut primary)?;

        if let Some(replica) = &self.replica {
            let id = run(&mut primary, "CLUSTER MYID")?.text();
            run(&mut replica.client()?, &format!("CLUSTER REPLICATE {id}"))?;
            await_field(&mut primary, "connected_slaves", "1")?;
        }
        Ok(())
    }

    pub(crate) fn receiver(&self) -> &Server {
        self.receiver.as_ref().expect("the job has a receiver")
    }

    /// The servers other than the primary.
    pub(crate) fn followers(&self) -> impl Iterator<Item = &Server> {
        self.replica.iter().chain(&self.receiver)
    }

    /// Kills all servers, and starts the primary again from its AOF.
    pub(crate) fn restart(self, program: &Path, job: Job, poller: Poller) -> Result<Server> {
        drop((self.replica, self.receiver));
        let launch = launch(program, job, poller)?.option("appendonly", "yes");
        start_in_dir(&launch, self.primary.into_dir())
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
pub(crate) fn peak_memory(server: &Server) -> Result<u64> {
    let pid = server.pid();
    let own = |name| kernel_bytes(pid, "status", name).context("the server has ended");

    let children = children(pid)?.into_iter();
    let copied = children.filter_map(|child| kernel_bytes(child, "smaps_rollup", "Private_Dirty:"));
    Ok(own("VmHWM:")?.max(own("VmRSS:")? + copied.sum::<u64>()))
}

/// Writes a script that runs `program` with a limit of [`MACHINE_MEMORY`]. The server derives `maxmemory-clients auto` from
/// that limit as from a container's, which only root could set.
fn with_memory_limit(program: &Path, scripts: &TempDir) -> Result<PathBuf> {
    let name = program.file_name().context("the program has no name")?;
    let script = scripts.path().join(name);
    let (kilobytes, program) = (MACHINE_MEMORY / 1024, program.display());
    write_script(
        &script,
        &format!("ulimit -S -d {kilobytes} && exec '{program}' \"$@\""),
    )?;
    Ok(script)
}

/// The server reads its limit only at the start. The limit must not stay, because it also counts pages that are not resident.
fn start_and_lift_limit(launch: &Launch) -> Result<Server> {
    let server = launch.start()?;
    let status = Command::new("prlimit")
        .args([&format!("--pid={}", server.pid()), "--data=unlimited:"])
        .status()
        .context("running prlimit, of util-linux")?;
    ensure!(status.success(), "prlimit: {status}");
    Ok(server)
}

/// A cache that follows the sizing guide, and has the default settings otherwise.
fn launch(program: &Path, job: Job, poller: Poller) -> Result<Launch> {
    let mut launch = Launch::new(program)
        .without("save")
        .option("maxmemory", &MAXMEMORY.to_string())
        .option("maxmemory-policy", "allkeys-lru")
        // The default only adds five idle seconds to each sync.
        .option("repl-diskless-sync-delay", "0");
    if poller == Poller::Epoll {
        launch = launch.option("poller", "epoll");
    }

    Ok(match job {
        Job::SlotMigration => launch
            .option("cluster-enabled", "yes")
            .option("cluster-port", &free_port()?.to_string()),
        Job::Spilling => launch.option("tiering", "yes"),
        // The documents have no TTL, so the choice of victims cannot excuse their loss.
        Job::Eviction => launch.option("maxmemory-policy", "volatile-lru"),
        Job::Snapshot | Job::Rewrite | Job::FullSync | Job::Defragmentation | Job::Indexing => {
            launch
        }
    })
}

/// Runs a command that must succeed.
pub(crate) fn run(client: &mut Client, line: &str) -> Result<Value> {
    let reply = client.say(line)?;
    ensure!(!reply.is_error(), "{line}: {reply}");
    Ok(reply)
}

/// One reply to `INFO`. A missing field is an error, so that no check passes for lack of it.
pub(crate) struct Info(String);

impl Info {
    pub(crate) fn of(client: &mut Client) -> Result<Self> {
        Ok(Self(run(client, "INFO")?.text()))
    }

    pub(crate) fn text(&self, name: &str) -> Result<&str> {
        let mut lines = self.0.lines();
        let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.with_context(|| format!("INFO has no field {name}"))
    }

    pub(crate) fn number(&self, name: &str) -> Result<u64> {
        Ok(self.text(name)?.parse()?)
    }

    /// The error replies so far, such as `OOM:count=3`.
    pub(crate) fn errors(&self) -> impl Iterator<Item = &str> {
        self.0
            .lines()
            .filter_map(|line| line.strip_prefix("errorstat_"))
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
