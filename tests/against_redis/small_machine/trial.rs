//! One program in one cell on one machine: it is filled, does the operation, and must then still be of use.

use std::fs;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use dovetail_tests::Value;
use dovetail_tests::proxy::{Direction, ProxyConditions};

use crate::MB;
use crate::burst::Burst;
use crate::cell::{Cell, Disk, Operation, Topology};
use crate::clients::{BurstSender, Writer, load_in_bulk, stall_readers};
use crate::group::{self, BACKLOG_BYTES, Group, PRIMARY, RECEIVER, info, run_all};
use crate::machine::{Machine, Size};
use crate::shape::{Pipeline, command_with, key};

const SNAPSHOT_FILE: &str = "dump.rdb";
const SAVE_STATUS: &str = "rdb_last_bgsave_status";

/// The peak is the largest sample, so it can be too low. Only the kernel decides whether the memory was enough.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(3);

/// A throttled disk takes so long for a snapshot.
const THROTTLED_SECONDS: u64 = 4;
/// A pause is longer than the ten seconds after which a server might take its disk for broken.
const PAUSE: Duration = Duration::from_secs(12);

/// A slow link crawls for four seconds, which is longer than a primary lets its writers wait for a receiver.
const CRAWL_BYTES_PER_SECOND: u64 = MB / 4;
const CRAWL_BYTES: u64 = MB;

/// All that a trial needs, apart from the size of the machine.
#[derive(Clone, Copy)]
pub(crate) struct Trial<'a> {
    pub(crate) program: &'a Path,
    pub(crate) cell: Cell,
    pub(crate) filling: &'a [Pipeline],
    /// The size of a snapshot, from which the speed of a slow disk follows.
    pub(crate) snapshot_bytes: u64,
    /// The longest time for one step.
    pub(crate) patience: Duration,
}

pub(crate) struct Outcome {
    pub(crate) peak_memory: u64,
    pub(crate) ran_out_of_memory: bool,
    pub(crate) result: Result<Finished>,
}

pub(crate) struct Finished {
    /// Whether the operation has left a snapshot in the subject's folder, from which a restart would load.
    pub(crate) left_snapshot: bool,
    /// The longest time that a write has waited for its replies.
    pub(crate) longest_wait: Duration,
}

/// What a server takes when nothing happens.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AtRest {
    pub(crate) memory: u64,
    pub(crate) snapshot_bytes: u64,
}

impl Trial<'_> {
    /// Runs the cell with a subject of this `size`. An error is one of the suite, and not of the server.
    pub(crate) fn run(self, size: Size) -> Result<Outcome> {
        let (servers, subject) = group::layout(self.cell);
        let size_at = |position| {
            if position == subject {
                size
            } else {
                Size::ROOMY
            }
        };
        let machines = (0..servers).map(size_at).map(Machine::new);
        let machines = machines.collect::<Result<Vec<_>>>()?;
        let machine = &machines[subject];
        let mut scene = self.scene(&machines)?;

        let mut peak_memory = 0;
        let sample = || {
            peak_memory = peak_memory.max(machine.used_memory()?);
            Ok(())
        };
        let mut result = with_repeated(SAMPLE_INTERVAL, sample, || scene.play());

        let ran_out_of_memory = machine.has_run_out_of_memory()?;
        if ran_out_of_memory {
            let effect = result
                .err()
                .unwrap_or_else(|| anyhow!("it hit a child process"));
            result = Err(effect.context("killed for lack of memory"));
        }
        let with_log = |error| anyhow!("{error:#}{}", scene.group.log());
        Ok(Outcome {
            peak_memory,
            ran_out_of_memory,
            result: result.map_err(with_log),
        })
    }

    /// Fills a single server on a roomy machine, and measures it.
    pub(crate) fn at_rest(self) -> Result<AtRest> {
        let machines = [Machine::new(Size::ROOMY)?];
        let scene = self.scene(&machines)?;
        scene.group.await_primary()?;
        scene.fill()?;

        let mut client = scene.group.client(PRIMARY)?;
        client.run("MEMORY PURGE")?;
        let memory = machines[0].used_memory()?;

        client.run("SAVE")?;
        Ok(AtRest {
            memory,
            snapshot_bytes: fs::metadata(machines[0].dir().join(SNAPSHOT_FILE))?.len(),
        })
    }

    fn scene<'a>(&'a self, machines: &'a [Machine]) -> Result<Scene<'a>> {
        Ok(Scene {
            cell: self.cell,
            filling: self.filling,
            group: Group::spawn(self.program, self.cell, machines, self.patience)?,
            snapshot_bytes: self.snapshot_bytes,
            writer: Writer::new(self.cell),
        })
    }
}

/// A trial whose servers run.
struct Scene<'a> {
    cell: Cell,
    filling: &'a [Pipeline],
    snapshot_bytes: u64,
    group: Group<'a>,
    writer: Writer,
}

impl Scene<'_> {
    fn play(&mut self) -> Result<Finished> {
        let machine = self.group.machine;
        self.group.await_primary()?;
        self.fill().context("in the filling")?;
        // A cache has evicted some of its data.
        let samples = (!self.cell.is_cache()).then(|| self.check(PRIMARY));
        let samples = samples.transpose().context("after the filling")?;

        if self.cell.topology == Topology::Members {
            self.sync_each_write()?;
        }
        if self.cell.has_slow_disk() {
            machine.throttle_disk(Some(MB.max(self.snapshot_bytes / THROTTLED_SECONDS)))?;
        }
        self.operate().context("in the operation")?;
        if self.cell.has_slow_disk() {
            machine.throttle_disk(None)?;
        }
        self.group
            .await_idle(&mut self.group.client(self.group.subject)?)?;
        let left_snapshot = machine.dir().join(SNAPSHOT_FILE).exists();

        if let Some(samples) = samples {
            self.check_data(&samples).context("after the operation")?;
        }
        self.check_service().context("after the operation")?;
        Ok(Finished {
            left_snapshot,
            longest_wait: self.writer.longest_wait,
        })
    }

    fn fill(&self) -> Result<()> {
        let mut client = self.group.client(PRIMARY)?;
        let replicas = i64::try_from(self.group.len() - 1)?;
        for batch in self.filling {
            batch.run(&mut client)?;
            if replicas > 0 {
                // Otherwise, the primary's memory would depend on how far the replicas happen to lag.
                self.group.wait("the replicas have the batch", || {
                    let acknowledged = client.run(&format!("WAIT {replicas} 100"))?;
                    Ok(acknowledged.integer() == Some(replicas))
                })?;
            }
        }
        Ok(())
    }

    /// Makes Redis as durable as members are. The first sync takes the whole filling, so it comes before the operation.
    fn sync_each_write(&self) -> Result<()> {
        for node in &self.group.nodes {
            node.run("CONFIG SET appendfsync always")?;
        }
        self.request("SET synced yes")?;
        self.group.await_replicas()
    }

    fn operate(&mut self) -> Result<()> {
        match self.cell.operation {
            Operation::Fill => Ok(()),
            Operation::Refill => self.refill(),
            Operation::Save if self.cell.disk == Disk::Pausing => {
                self.while_writing(save_with_pause)
            }
            Operation::Save | Operation::ReplicaSave => self.while_writing(save),
            Operation::Rewrite => self.rewrite(),
            Operation::Serve | Operation::Follow => {
                self.let_receiver_fall_behind()?;
                self.resync()
            }
            Operation::PrimaryCrash => self.crash_primary(),
            Operation::Load => {
                self.request("SAVE")?;
                self.restart()
            }
            Operation::Replay => self.restart(),
            Operation::Dump => self.request(&format!("DUMP {}", key(0))),
            Operation::Sort => {
                self.request(&format!("SORT {} ALPHA STORE sorted", key(0)))?;
                self.request("DEL sorted")
            }
            Operation::BulkLoaders => self.while_writing(load_in_bulk),
            Operation::StalledReaders => self.while_writing(stall_readers),
        }
    }

    fn request(&self, line: &str) -> Result<()> {
        self.group.nodes[PRIMARY].run(line).map(drop)
    }

    fn refill(&self) -> Result<()> {
        self.request("FLUSHALL")?;
        self.fill()
    }

    fn rewrite(&mut self) -> Result<()> {
        if self.cell.disk == Disk::Small {
            // The disk is fullest with a snapshot, and with an AOF that has doubled.
            self.refill()?;
            save(&self.group)?;
        }

        let command = if self.cell.starts_with_aof() {
            "BGREWRITEAOF"
        } else {
            "CONFIG SET appendonly yes"
        };
        self.while_writing(|group| run_job(group, command, "aof_last_bgrewrite_status"))
    }

    fn restart(&mut self) -> Result<()> {
        self.group.nodes[PRIMARY].spawn()?;
        self.group.await_primary()
    }

    /// Freezes the receiver, and writes more than the backlog holds.
    fn let_receiver_fall_behind(&self) -> Result<()> {
        const VALUE_BYTES: u64 = 16 << 10;

        let mut client = self.group.client(PRIMARY)?;
        self.group.nodes[RECEIVER].server()?.signal("STOP")?;
        client.run("CLIENT KILL TYPE replica")?;
        self.group.await_primary_with(self.group.len() - 2)?;

        let write = command_with("SET missed", &"x".repeat(usize::try_from(VALUE_BYTES)?));
        for _ in 0..3 * BACKLOG_BYTES / VALUE_BYTES {
            run_all(&mut client, &write, 1)?;
        }
        client.run("DEL missed").map(drop)
    }

    fn crash_primary(&mut self) -> Result<()> {
        let mut client = self.group.client(PRIMARY)?;
        client.run("SAVE")?;
        client.run("SET lost yes")?;
        self.group.await_replicas()?;

        // The replica must not come back before its link is slow.
        self.group.nodes[RECEIVER].server()?.signal("STOP")?;
        self.group.nodes[PRIMARY].spawn()?;
        self.group.await_primary_with(0)?;
        self.resync()
    }

    /// Lets the frozen receiver go on, and waits for the end of its full resync.
    fn resync(&mut self) -> Result<()> {
        let mut primary = self.group.client(PRIMARY)?;
        let earlier_syncs = info(&mut primary)?.number("sync_full")?;

        self.while_writing(|group| {
            let Some(link) = &group.link else {
                group.nodes[RECEIVER].server()?.signal("CONT")?;
                return group.await_replicas();
            };

            let crawl = ProxyConditions {
                bytes_per_second: Some(CRAWL_BYTES_PER_SECOND),
                ..ProxyConditions::default()
            };
            let carried = || link.carried_by_all(Direction::FromServer);
            let end_of_crawl = carried() + CRAWL_BYTES;
            link.set(Direction::FromServer, crawl);
            group.nodes[RECEIVER].server()?.signal("CONT")?;
            group.wait(
                "the transfer is under way",
                || Ok(carried() >= end_of_crawl),
            )?;

            link.set(Direction::FromServer, ProxyConditions::default());
            group.await_replicas()
        })?;

        let syncs = info(&mut primary)?.number("sync_full")?;
        ensure!(syncs > earlier_syncs, "the replica needed no full resync");
        Ok(())
    }

    /// Runs `work` while the writer uses the primary. If the cell has a burst, it comes as soon as a snapshot has begun.
    fn while_writing(&mut self, work: impl FnOnce(&Group<'_>) -> Result<()>) -> Result<()> {
        let (cell, group, writer) = (self.cell, &self.group, &mut self.writer);
        let mut client = writer.connect(group)?;
        let prepare = |burst| BurstSender::prepare(cell, burst, group);
        let mut sender = cell.burst.map(prepare).transpose()?;

        let work_with_burst = || {
            let Some(sender) = &mut sender else {
                return work(group);
            };
            with_repeated(sender.interval(), || sender.step(), || work(group))?;
            sender.finish()
        };
        let interval = writer.interval();
        let write = || writer.write(&mut client);
        group.without_election(|| with_repeated(interval, write, work_with_burst))?;

        let wait_of_burst = sender.map(|sender| sender.longest_wait);
        writer.longest_wait = writer.longest_wait.max(wait_of_burst.unwrap_or_default());
        Ok(())
    }

    /// Checks the data that no burst hits on one server, and returns some of its elements.
    fn check(&self, position: usize) -> Result<Vec<Value>> {
        let (shape, burst) = (self.cell.shape, self.cell.burst);
        let is_hit = |number| burst.is_some_and(|it| number < it.other_keys() && it.hits(number));
        let other_keys = (0..shape.amount.other_keys).filter(|number| !is_hit(*number));

        let mut client = self.group.client(position)?;
        let (values, written) = (&self.writer.values, self.writer.written);
        let samples = shape.check(&mut client, values, other_keys.count(), written);
        samples.with_context(|| format!("on server {position}"))
    }

    /// All servers must have the data of the filling, and the small writes. They must lack what the burst has removed.
    fn check_data(&self, samples: &[Value]) -> Result<()> {
        self.group.await_replicas()?;
        for position in 0..self.group.len() {
            ensure!(
                self.check(position)? == samples,
                "server {position} has other elements"
            );
            if let Some(key) = self.cell.burst.and_then(Burst::removed_key) {
                let mut client = self.group.client(position)?;
                self.group.wait("the keys of the burst are gone", || {
                    Ok(client.call(&["EXISTS", &key])?.integer() == Some(0))
                })?;
            }
        }
        Ok(())
    }

    /// The subject must still be able to save, and to take writes. A plain replica is promoted for that.
    fn check_service(&self) -> Result<()> {
        let mut primary = PRIMARY;
        if self.cell.subject_is_replica() && self.cell.topology == Topology::Plain {
            primary = RECEIVER;
            self.group.nodes[primary].run("REPLICAOF NO ONE")?;
        }

        // A save after the filling is a cell of its own. A second save shows more only if it needs room beside the first.
        let is_covered = matches!(
            (self.cell.operation, self.cell.disk),
            (
                Operation::Fill | Operation::Save | Operation::ReplicaSave,
                Disk::Roomy
            )
        );
        if self.cell.has_usable_disk() && !is_covered {
            self.group.without_election(|| save(&self.group))?;
        }
        self.group.nodes[primary].run("SET last yes").map(drop)
    }
}

fn save(group: &Group<'_>) -> Result<()> {
    run_job(group, "BGSAVE", SAVE_STATUS)
}

fn save_with_pause(group: &Group<'_>) -> Result<()> {
    start_job(group, "BGSAVE")?;
    group.machine.pause_disk(PAUSE)?;
    await_job(group, "BGSAVE", SAVE_STATUS)
}

fn run_job(group: &Group<'_>, command: &str, status: &str) -> Result<()> {
    start_job(group, command)?;
    await_job(group, command, status)
}

/// Starts a background job on the subject with `command`.
fn start_job(group: &Group<'_>, command: &str) -> Result<()> {
    let mut client = group.client(group.subject)?;
    // After a full resync, the server can begin a job of its own at any moment.
    group.wait("the job has begun", || {
        group.await_idle(&mut client)?;
        let reply = client.say(command)?;
        let is_busy = ["already in progress", "process is active"]
            .iter()
            .any(|words| reply.to_string().contains(words));
        ensure!(is_busy || !reply.is_error(), "{command}: {reply}");
        Ok(!is_busy)
    })
}

/// Waits until the field `status` reports the success of the job.
fn await_job(group: &Group<'_>, command: &str, status: &str) -> Result<()> {
    let info = group
        .await_idle(&mut group.client(group.subject)?)
        .with_context(|| command.to_owned())?;
    ensure!(info.text(status)? == "ok", "{command} has failed");
    Ok(())
}

/// Runs `work`, while another thread calls `step` after each `interval`. Fails if either does.
fn with_repeated<T>(
    interval: Duration,
    mut step: impl FnMut() -> Result<()> + Send,
    work: impl FnOnce() -> Result<T>,
) -> Result<T> {
    thread::scope(|scope| {
        let (is_working, end) = mpsc::channel::<()>();
        let repeater = scope.spawn(move || -> Result<()> {
            loop {
                step()?;
                if end.recv_timeout(interval) != Err(RecvTimeoutError::Timeout) {
                    return Ok(());
                }
            }
        });

        let result = work();
        drop(is_working);
        let repeated = repeater.join().expect("a thread has panicked");
        result.and_then(|value| repeated.map(|()| value))
    })
}
