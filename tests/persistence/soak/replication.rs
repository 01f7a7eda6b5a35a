//! The scenario with a primary and a replica: either one crashes or stops, is replaced, or is restored from a backup.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::process::TempDir;
use dovetail_tests::programs::run;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use super::Settings;
use super::node::{End, Node, wait_until};
use super::schedule::{Effect, Schedule};
use super::traffic::Traffic;
use super::worker::Worker;

/// All data are compared after this many faults. After the others, most values stay cold.
const COMPARED_EVERY: u32 = 8;
/// A killed replica misses at least this many bytes, which is far more than the backlog in memory holds.
const OUTAGE_BYTES: u64 = 128 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The replica must then resume from the backlog on disk.
    KillReplica,
    StopReplica,
    KillPrimary,
    StopPrimary,
    /// The primary is killed while the replica is down.
    KillBoth,
    /// An empty server replaces the replica.
    NewReplica,
    /// The primary makes a hot backup, is destroyed, and is restored.
    Restore,
}

const FAULTS: [Fault; 7] = [
    Fault::KillReplica,
    Fault::StopReplica,
    Fault::KillPrimary,
    Fault::StopPrimary,
    Fault::KillBoth,
    Fault::NewReplica,
    Fault::Restore,
];

struct Scenario<'a> {
    settings: &'a Settings,
    primary: Node,
    replica: Node,
    rng: SmallRng,
    /// The faults after which the replica should have resumed, but has copied everything.
    full_resyncs: u32,
}

pub(super) fn soak(settings: &Settings) -> Result<()> {
    let launch = (settings.tiered())
        .option("repl-backlog-size", "16kb")
        .option("repl-diskless-sync-delay", "0")
        .option("repl-timeout", "600");
    let primary = Node::start("the primary", launch.clone(), settings)?;
    let launch = launch.option("replicaof", &format!("127.0.0.1 {}", primary.port()));
    let mut scenario = Scenario {
        settings,
        primary,
        replica: Node::start("the replica", launch, settings)?,
        rng: SmallRng::seed_from_u64(settings.seed),
        full_resyncs: 0,
    };

    let outcome = scenario.run();
    outcome.with_context(|| scenario.primary.diagnosis() + &scenario.replica.diagnosis())
}

impl Scenario<'_> {
    fn run(&mut self) -> Result<()> {
        self.await_replica()?;
        let mut traffic = Traffic::fill(self.settings, &mut self.primary, &mut self.rng)?;
        traffic.run_large_commands(&mut self.primary)?;
        self.await_replica()?;

        let mut schedule = Schedule::new(&FAULTS, self.settings.duration);
        while let Some(fault) = schedule.next(&mut self.rng) {
            let number = schedule.attempts() + 1;
            let about = || format!("fault {number}, {fault:?}");
            let effect = self.inject(fault, &mut traffic, &schedule);
            schedule.record(fault, effect.with_context(about)?)?;

            // A few full resyncs are expected, for example if the primary is killed just after a heartbeat.
            let copies = self.full_resyncs;
            ensure!(
                copies <= 2 + number / 20,
                "{copies} full resyncs: {schedule}"
            );

            if number.is_multiple_of(COMPARED_EVERY) {
                let toured = traffic.run_large_commands(&mut self.primary);
                toured.with_context(about)?;
                self.compare_all(&mut traffic, &schedule)
                    .with_context(about)?;
            }
        }

        self.compare_all(&mut traffic, &schedule)?;
        self.settings.report(&self.primary.peaks())?;
        self.settings.report(&self.replica.peaks())
    }

    fn compare_all(&mut self, traffic: &mut Traffic, schedule: &Schedule<Fault>) -> Result<()> {
        self.await_replica()?;
        let on_primary = traffic.on_all(&mut self.primary, Worker::compare_all);
        on_primary.context("on the primary")?;
        let on_replica = traffic.on_all(&mut self.replica, Worker::compare_all);
        on_replica.context("on the replica")?;

        let summary = traffic.summary()?;
        let line = format!("all data agree after {summary}, {schedule}");
        self.settings.report(&line)
    }

    /// Injects a fault under traffic, and checks both servers once they have recovered.
    fn inject(
        &mut self,
        fault: Fault,
        traffic: &mut Traffic,
        schedule: &Schedule<Fault>,
    ) -> Result<Effect> {
        let mut earlier_copies = self.primary.counter("stats", "sync_full")?;
        let earlier_log = self.primary.log().len();

        traffic.during(&self.primary.address(), |signals| {
            self.watch(schedule)?;
            let end = match fault {
                Fault::KillReplica => return self.interrupt_replica(End::Kill, schedule),
                Fault::StopReplica => return self.interrupt_replica(End::Stop, schedule),
                Fault::NewReplica => return self.replace_replica(schedule),
                Fault::Restore => return Ok(()),
                Fault::KillPrimary => End::Kill,
                Fault::StopPrimary => End::Stop,
                Fault::KillBoth => {
                    self.replica.end(End::Kill)?;
                    self.primary
                        .watch(schedule.span(&mut self.rng), &mut self.rng)?;
                    End::Kill
                }
            };

            self.primary.maybe_start_rewrite(&mut self.rng)?;
            signals.expect_disconnect();
            self.primary.end(end)?;
            self.primary.restart(&mut self.rng)?;
            earlier_copies = 0;
            Ok(())
        })?;
        match fault {
            Fault::KillBoth => self.replica.restart(&mut self.rng)?,
            Fault::Restore => self.back_up_and_restore(traffic)?,
            _ => {}
        }

        // The replica comes first, because it can give back writes that the primary has lost.
        self.await_replica()?;
        traffic.on_all(&mut self.primary, Worker::recover)?;
        let on_replica = traffic.on_all(&mut self.replica, Worker::compare_recent);
        on_replica.context("on the replica")?;

        if fault == Fault::Restore {
            let restored = traffic.on_all(&mut self.primary, Worker::compare_all);
            restored.context("on the restored primary")?;
            return Ok(Effect::Intended);
        }
        let has_copied = self.primary.counter("stats", "sync_full")? > earlier_copies;
        if fault == Fault::NewReplica {
            ensure!(has_copied, "an empty replica has needed no full resync");
            let seeded = traffic.on_all(&mut self.replica, Worker::compare_all);
            seeded.context("on the new replica")?;
            let has_loaded_seed = self.replica.log().contains("Loading the keys of the seed");
            if self.settings.backend == "checkpoint" && !has_loaded_seed {
                return Ok(Effect::Missed);
            }
            return Ok(Effect::Intended);
        }

        let log = self.primary.log();
        if has_copied {
            self.full_resyncs += 1;
            let reason = log.lines().rfind(|line| line.contains("Full resync"));
            self.settings
                .report(&format!("after {fault:?}: {reason:?}"))?;
            return Ok(Effect::Missed);
        }
        if fault == Fault::KillReplica && !log[earlier_log..].contains("backlog on disk") {
            return Ok(Effect::Missed);
        }
        Ok(Effect::Intended)
    }

    /// Lets the clients run for a while.
    fn watch(&mut self, schedule: &Schedule<Fault>) -> Result<()> {
        for node in [&mut self.primary, &mut self.replica] {
            node.watch(schedule.span(&mut self.rng) / 2, &mut self.rng)?;
        }
        Ok(())
    }

    fn interrupt_replica(&mut self, end: End, schedule: &Schedule<Fault>) -> Result<()> {
        self.replica.maybe_start_rewrite(&mut self.rng)?;
        self.replica.end(end)?;

        let offset = |primary: &Node| primary.counter("replication", "master_repl_offset");
        let enough = offset(&self.primary)? + OUTAGE_BYTES;
        self.primary
            .watch(schedule.span(&mut self.rng), &mut self.rng)?;
        if matches!(end, End::Kill) {
            wait_until("more writes", || Ok(offset(&self.primary)? >= enough))?;
        }
        self.primary.maybe_start_rewrite(&mut self.rng)?;

        self.replica.restart(&mut self.rng)?;
        self.await_link()
    }

    fn replace_replica(&mut self, schedule: &Schedule<Fault>) -> Result<()> {
        self.replica.destroy()?;
        self.replica.restart(&mut self.rng)?;

        // Sometimes the new replica crashes, often before it has all the data.
        if self.rng.random_bool(0.3) {
            let span = schedule.span(&mut self.rng) / 10;
            self.primary.watch(span, &mut self.rng)?;
            self.replica.end(End::Kill)?;
            self.replica.restart(&mut self.rng)?;
        }
        self.await_link()
    }

    /// Follows the operations guide. The models stay at the time of the backup, while the server moves on.
    fn back_up_and_restore(&mut self, traffic: &mut Traffic) -> Result<()> {
        self.primary.maybe_start_rewrite(&mut self.rng)?;
        let connections = traffic.leave_in_flight(&self.primary)?;
        let backup = self.primary.run("HOTBACKUP soak")?.text();
        drop(connections);

        // The backup shares its files with the server, which now changes and deletes the values in them.
        traffic.on_all(&mut self.primary, Worker::repeat_recent_writes)?;
        self.replica.run("REPLICAOF NO ONE")?;
        self.primary.run("FLUSHALL")?;
        self.primary.rewrite()?;

        let elsewhere = TempDir::new()?;
        copy_files(Path::new(&backup), elsewhere.path())?;
        self.primary.destroy()?;
        copy_files(elsewhere.path(), self.primary.dir())?;
        self.primary.restart(&mut self.rng)?;

        let attach = format!("REPLICAOF 127.0.0.1 {}", self.primary.port());
        self.replica.run(&attach).map(drop)
    }

    fn await_link(&mut self) -> Result<()> {
        wait_until("the replica's link", || {
            self.primary.check()?;
            Ok(self.replica.info("replication", "master_link_status")? == "up")
        })
    }

    /// Waits until the replica has all writes, and has finished the rewrite that follows a full resync.
    fn await_replica(&mut self) -> Result<()> {
        let position = |node: &Node| -> Result<_> {
            let id = node.info("replication", "master_replid")?;
            Ok((id, node.counter("replication", "master_repl_offset")?))
        };

        wait_until("the replica has all writes", || {
            self.await_link()?;
            Ok(position(&self.replica)? == position(&self.primary)?)
        })?;
        self.replica.await_no_rewrite()
    }
}

fn copy_files(from: &Path, to: &Path) -> Result<()> {
    let mut copy = Command::new("cp");
    run(copy.arg("-a").arg(from.join(".")).arg(to), b"").map(drop)
}
