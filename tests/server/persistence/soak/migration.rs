//! The scenario with two cluster nodes: all keys migrate back and forth under traffic, and either node is killed on the way.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{slice, thread};

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::{Cluster, Value};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::node::{End, Node, check_backup, field_of, wait_until};
use super::round::Round;
use super::schedule::{Effect, Schedule};
use super::traffic::{Traffic, saturate};
use super::worker::Worker;

/// The slots with all keys. Each node keeps one other slot, because it would become a replica if it lost them all.
const SLOTS: &str = "1 16382";
/// A write that changes nothing. Only the node that serves the slots accepts it.
const PROBE: &str = "DEL probe";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The slots must reach the target.
    Migrate,
    /// The kill must come early enough that the slots stay on the source.
    KillSource,
    KillTarget,
    /// The target is killed once it owns the slots, so it has to load what it has imported.
    KillNewOwner,
}

const FAULTS: [Fault; 4] = [
    Fault::Migrate,
    Fault::KillSource,
    Fault::KillTarget,
    Fault::KillNewOwner,
];

pub(super) fn fault_names() -> Vec<String> {
    FAULTS.map(|fault| format!("{fault:?}")).into()
}

struct Scenario<'a> {
    round: &'a Round,
    /// The node that has all keys, and is the source of the next migration.
    owner: Node,
    other: Node,
    rng: SmallRng,
    /// The duration of the last complete migration.
    migration_time: Duration,
}

pub(super) fn soak(round: &Round) -> Result<()> {
    // A slow node must not count as failed.
    let launch = (round.launch()?)
        .option("cluster-node-timeout", "60000")
        .option("replication-copies", "1");
    let mut nodes = Cluster::start(&launch, &[0..=16382, 16383..=16383])?.nodes;
    let mut scenario = Scenario {
        round,
        owner: Node::adopt("A", nodes.remove(0), round)?,
        other: Node::adopt("B", nodes.remove(0), round)?,
        rng: SmallRng::seed_from_u64(round.seed),
        migration_time: Duration::ZERO,
    };

    let outcome = scenario.run();
    outcome.with_context(|| scenario.owner.diagnosis() + &scenario.other.diagnosis())
}

impl Scenario<'_> {
    fn run(&mut self) -> Result<()> {
        self.await_one_owner()?;
        let mut traffic = Traffic::fill(self.round, &mut self.owner, &mut self.rng)?;

        let mut schedule = Schedule::new(self.round, &FAULTS, &[], &mut self.rng);
        while let Some(fault) = schedule.next(&mut self.rng) {
            let outcome = self.inject(fault, &mut traffic);
            schedule.record(fault, outcome)?;
        }

        let backup = self.owner.run("HOTBACKUP soak")?.text();
        check_backup(Path::new(&backup))?;
        traffic.report_end(self.round, &schedule, [&self.owner, &self.other])
    }

    /// Starts a migration under traffic, injects the fault, and checks the node that has the slots in the end.
    fn inject(&mut self, fault: Fault, traffic: &mut Traffic) -> Result<Effect> {
        let source_port = self.owner.port();
        traffic.during(&self.owner.address(), |signals| {
            saturate(
                self.round,
                slice::from_mut(&mut self.owner),
                signals,
                &mut self.rng,
            )?;
            self.start_migration()?;
            let start = Instant::now();

            if matches!(fault, Fault::Migrate | Fault::KillNewOwner) {
                self.await_no_migration()?;
                self.migration_time = start.elapsed();
                return Ok(());
            }

            // In a long round, some kills come during the handover or after it. Most are early, so that they have their effect.
            let may_be_late = self.round.extent.is_timed() && self.rng.random_bool(0.4);
            let share = if may_be_late { 1.1 } else { 0.1 } * self.rng.random::<f64>();
            thread::sleep(self.migration_time.mul_f64(share));
            let victim = if fault == Fault::KillSource {
                signals.expect_disconnect();
                &mut self.owner
            } else {
                &mut self.other
            };
            victim.end(End::Kill)?;
            victim.restart(&mut self.rng)
        })?;

        self.await_one_owner()?;
        let has_moved = self.owner.port() != source_port;
        if fault == Fault::KillNewOwner && has_moved {
            self.owner.end(End::Kill)?;
            self.owner.restart(&mut self.rng)?;
            self.await_one_owner()?;
            ensure!(
                self.owner.port() != source_port,
                "the slots have moved back"
            );
        }

        traffic.on_all(&mut self.owner, Worker::recover)?;
        traffic.on_all(&mut self.owner, Worker::compare_all)?;

        let should_move = matches!(fault, Fault::Migrate | Fault::KillNewOwner);
        if has_moved == should_move {
            return Ok(Effect::Intended);
        }
        if should_move {
            // On a slow machine, the handover can time out.
            let jobs = self.owner.run("CLUSTER GETSLOTMIGRATIONS")?;
            let reason = field_of(&jobs.elements()[0], "message").map(Value::text);
            self.round
                .report(&format!("a migration has failed: {reason:?}"))?;
        }
        Ok(Effect::Missed)
    }

    fn start_migration(&self) -> Result<()> {
        let target = self.other.run("CLUSTER MYID")?.text();
        wait_until("the source knows the target", || {
            Ok(self.owner.run("CLUSTER NODES")?.text().contains(&target))
        })?;

        let command = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {SLOTS} NODE {target}");
        self.owner.run(&command).map(drop)
    }

    fn await_no_migration(&mut self) -> Result<()> {
        let has_ended = |job: &Value| {
            let state = field_of(job, "state").map(Value::text).unwrap_or_default();
            ["success", "failed", "cancelled"].contains(&state.as_str())
        };

        for node in [&mut self.owner, &mut self.other] {
            wait_until("the end of the migration", || {
                node.check()?;
                let jobs = node.run("CLUSTER GETSLOTMIGRATIONS")?;
                Ok(jobs.elements().iter().all(has_ended))
            })?;
        }
        Ok(())
    }

    /// Waits until one node serves the slots, and the other redirects to it and has deleted its keys. Updates `owner`.
    fn await_one_owner(&mut self) -> Result<()> {
        self.await_no_migration()?;

        wait_until("one node serves the slots", || {
            if !self.other.ask(PROBE)?.is_error() {
                std::mem::swap(&mut self.owner, &mut self.other);
                let reply = self.other.ask(PROBE)?;
                ensure!(reply.is_error(), "both nodes accept writes");
            }
            let is_served = !self.owner.ask(PROBE)?.is_error();
            Ok(is_served && self.other.ask(PROBE)?.text().starts_with("MOVED"))
        })?;

        wait_until("the other node has no values", || {
            let has_keys = self.other.run("DBSIZE")? != Value::Integer(0);
            let has_pages =
                self.round.has("tiering") && self.other.info("tiered")?.number("tiered_pages")? > 0;
            Ok(!has_keys && !has_pages)
        })
    }
}
