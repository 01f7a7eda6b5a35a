//! The servers of a round, with their settings, and what the kernel knows about them.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::durable::{await_field, await_no_child, children};
use dovetail_tests::preload::Library;
use dovetail_tests::process::{free_port, tail};
use dovetail_tests::proxy::Proxy;
use dovetail_tests::replicas::{
    await_cluster, await_replication, await_same_offset, replicate_from,
};
use dovetail_tests::setup::subject;
use dovetail_tests::{Client, Launch, Server, Value};

use crate::job::Job;
use crate::trouble::{DISK_RATE, Trouble};
use crate::{MB, data};

/// The documents and the live keys of any load fit, with more than 100 MB to spare.
pub(crate) const MAXMEMORY: u64 = 800 * MB;
/// The rule of `docs/operations/sizing.md`.
pub(crate) const MACHINE_MEMORY: u64 = MAXMEMORY * 3 / 2 + 750 * MB;
/// The file that `watched_aof.c` writes.
const AOF_FLAG: &str = "kernel-holds-aof";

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
    pub(crate) fn start(program: &Path, job: Job, trouble: Trouble) -> Result<Self> {
        let primary = if trouble == Trouble::SlowDisk {
            let rate = format!("BYTES_PER_SECOND={DISK_RATE}");
            let disk = Library::build(include_str!("slow_disk.c"), &rate)?;
            disk.preload(launch(program, job)?).start()?
        } else if job == Job::Rewrite {
            let flag = format!("FLAG={AOF_FLAG:?}");
            let watch = Library::build(include_str!("watched_aof.c"), &flag)?;
            watch.preload(launch(program, job)?).start()?
        } else {
            launch(program, job)?.start()?
        };
        let start_if =
            |is_needed: bool| is_needed.then(|| launch(program, job)?.start()).transpose();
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

        // Without the AOF, most jobs would never meet the disk.
        if job == Job::Rewrite || trouble == Trouble::SlowDisk {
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

    /// Whether the primary is in a system call that must end before it may acknowledge a write.
    pub(crate) fn is_aof_held_by_kernel(&self) -> bool {
        fs::read(self.primary.dir().join(AOF_FLAG)).is_ok_and(|flag| flag == b"1")
    }

    /// The end of the primary's log.
    pub(crate) fn log(&self) -> String {
        tail(&self.primary.log())
    }

    /// The most bytes that the primary has had resident, or, if that is more, what it and its children have now.
    pub(crate) fn peak_memory(&self) -> Result<u64> {
        let pid = self.primary.pid();
        let own = |name| kernel_bytes(pid, "status", name).context("the server has ended");

        let children = children(pid)?.into_iter();
        let copied =
            children.filter_map(|child| kernel_bytes(child, "smaps_rollup", "Private_Dirty:"));
        Ok(own("VmHWM:")?.max(own("VmRSS:")? + copied.sum::<u64>()))
    }
}

/// The program in `DOVETAIL_SERVER`, or else the release build.
pub(crate) fn release_program() -> Result<PathBuf> {
    let subject = subject()?;
    if env::var_os("DOVETAIL_SERVER").is_some() {
        return Ok(subject);
    }

    let target = subject.ancestors().nth(2).context("no target folder")?;
    let release = target.join("release/dovetail-server");
    ensure!(release.is_file(), "run `cargo build --release` first");
    Ok(release)
}

/// A cache that follows the sizing guide, and has the default settings otherwise.
fn launch(program: &Path, job: Job) -> Result<Launch> {
    // This is what `auto` chooses on a machine of that size.
    let client_memory = (MACHINE_MEMORY - MAXMEMORY) / 2;
    let launch = Launch::new(program)
        .without("save")
        .option("maxmemory", &MAXMEMORY.to_string())
        .option("maxmemory-policy", "allkeys-lru")
        .option("maxmemory-clients", &client_memory.to_string())
        // The default only adds five idle seconds to each sync.
        .option("repl-diskless-sync-delay", "0");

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
