//! The scenario with three members that elect their primary: no load may depose it, and the shard recovers from each fault alone.

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::Members;
use dovetail_tests::value::request;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;

use super::node::{End, Node, connect, wait_for_progress, wait_until};
use super::round::Round;
use super::schedule::{Effect, Schedule};
use super::traffic::{Traffic, saturate};
use super::worker::{Signals, Worker, is_out_of_memory};

/// A bulk load overwrites this many keys in turn, so that the dataset does not grow.
const BULK_KEYS: u64 = 500;
const BULK_VALUE_BYTES: usize = 1000;
/// Computes for `ARGV[1]` seconds, and then writes.
const SLOW_SCRIPT: &str = "local stop = os.clock() + ARGV[1] while os.clock() < stop do end return redis.call('INCR', KEYS[1])";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// A client pipelines writes without waiting for any reply, as `redis-cli --pipe` does.
    BulkLoad,
    SlowScript,
    /// A command that cannot yield to the event loop.
    SlowCommand,
    KillReplica,
    KillPrimary,
    /// The primary is stopped until it has a successor, and then executes the requests that have waited for it.
    PausePrimary,
    PlannedFailover,
}

const ESSENTIAL: [Fault; 2] = [Fault::BulkLoad, Fault::KillPrimary];
const OTHERS: [Fault; 5] = [
    Fault::SlowScript,
    Fault::SlowCommand,
    Fault::KillReplica,
    Fault::PausePrimary,
    Fault::PlannedFailover,
];

pub(super) fn fault_names() -> Vec<String> {
    let faults = ESSENTIAL.iter().chain(&OTHERS);
    faults.map(|fault| format!("{fault:?}")).collect()
}

struct Scenario<'a> {
    round: &'a Round,
    /// The primary comes first.
    members: Vec<Node>,
    /// The epoch that the last intended failover has begun.
    epoch: u64,
    rng: SmallRng,
}

pub(super) fn soak(round: &Round) -> Result<()> {
    let mut launch = (round.launch()?)
        .option("replication-mode", "quorum")
        .option("quorum-replica-reads", "yes");
    // A short round runs unoptimized beside other tests, where a process may get no CPU for longer than the default timeout.
    if round.extent.is_timed() {
        launch = launch.without("repl-ack-timeout-ms");
    } else {
        launch = launch.option("quorum-election-timeout-ms", "10000");
    }

    let mut members = Vec::new();
    for (name, node) in ["A", "B", "C"]
        .into_iter()
        .zip(Members::start(&launch, 3)?.nodes)
    {
        let mut member = Node::adopt(name, node, round)?;
        // A majority sets the pace, so the third member can be far behind.
        member.limits().allow_waiting_writes(u64::MAX);
        members.push(member);
    }

    let mut scenario = Scenario {
        round,
        members,
        epoch: 0,
        rng: SmallRng::seed_from_u64(round.seed),
    };
    let outcome = scenario.run();
    outcome.with_context(|| String::from_iter(scenario.members.iter().map(Node::diagnosis)))
}

fn is_primary(member: &Node) -> Result<bool> {
    Ok(!member.ask("DEL probe")?.is_error())
}

impl Scenario<'_> {
    fn run(&mut self) -> Result<()> {
        self.await_recovery()?;
        self.epoch = self.present_epoch()?;
        let mut traffic = Traffic::fill(self.round, &mut self.members[0], &mut self.rng)?;
        traffic.run_large_commands(&mut self.members[0])?;

        let mut schedule = Schedule::new(self.round, &ESSENTIAL, &OTHERS, &mut self.rng);
        while let Some(fault) = schedule.next(&mut self.rng) {
            let outcome = self.survive(fault, &mut traffic);
            schedule.record(fault, outcome)?;
        }

        for member in &mut self.members {
            traffic.on_all(member, Worker::compare_all)?;
        }
        self.ensure_no_failover()?;
        traffic.report_end(self.round, &schedule, &self.members)
    }

    /// Injects a fault under load, and checks all members once they have recovered.
    fn survive(&mut self, fault: Fault, traffic: &mut Traffic) -> Result<Effect> {
        self.await_recovery()?;
        let earlier_copies = self.full_resyncs()?;
        let earlier_primary = self.members[0].port();

        traffic.during(&self.members[0].address(), |signals| {
            saturate(self.round, &mut self.members, signals, &mut self.rng)?;
            self.ensure_no_failover()?;
            self.inject(fault, signals)
        })?;

        self.await_recovery()?;
        traffic.on_all(&mut self.members[0], Worker::recover)?;
        for replica in &mut self.members[1..] {
            traffic.on_all(replica, Worker::compare_recent)?;
        }

        let deposes = matches!(
            fault,
            Fault::KillPrimary | Fault::PausePrimary | Fault::PlannedFailover
        );
        if deposes {
            self.epoch = self.present_epoch()?;
        }
        self.ensure_no_failover()?;

        // A copy can be the cheaper way back, for example in a small round. But a fault that always needs one fails the round.
        let copies = self.full_resyncs()? - earlier_copies;
        if copies > 0 {
            self.round.report(&format!("{copies} full resyncs"))?;
        }
        let could_resume = self.round.choices.get("disk-backlog") == "large";
        let has_stayed = self.members[0].port() == earlier_primary;
        if (copies > 0 && could_resume) || (deposes && has_stayed) {
            return Ok(Effect::Missed);
        }
        Ok(Effect::Intended)
    }

    fn inject(&mut self, fault: Fault, signals: &Signals) -> Result<()> {
        let slow_seconds = if self.round.extent.is_timed() {
            "5"
        } else {
            "0.1"
        };

        match fault {
            Fault::BulkLoad => self.bulk_load(),
            Fault::SlowScript => {
                signals.expect_busy();
                let mut client = connect(&self.members[0].address())?;
                let reply = client.call(&["EVAL", SLOW_SCRIPT, "1", "scripts", slow_seconds])?;
                ensure!(!reply.is_error(), "the slow script: {reply}");
                Ok(())
            }
            Fault::SlowCommand => {
                let command = format!("DEBUG SLEEP {slow_seconds}");
                self.members[0].run(&command).map(drop)
            }
            Fault::KillReplica => {
                self.members[1].end(End::Kill)?;
                let span = self.round.extent.span(&mut self.rng);
                self.members[0].watch(span, &mut self.rng)?;
                self.members[1].start_again()
            }
            Fault::KillPrimary => {
                signals.expect_disconnect();
                self.members[0].maybe_start_rewrite(&mut self.rng)?;
                self.members[0].end(End::Kill)?;
                self.await_successor()?;
                self.members[0].start_again()
            }
            Fault::PausePrimary => {
                signals.expect_disconnect();
                self.members[0].signal("STOP")?;
                let replaced = self.await_successor();
                self.members[0].signal("CONT").and(replaced)
            }
            Fault::PlannedFailover => {
                signals.expect_disconnect();
                self.members[0].run("FAILOVER TIMEOUT 600000")?;
                wait_until("the end of the failover", || {
                    let state: String = self.members[0]
                        .info("replication")?
                        .parse("master_failover_state")?;
                    Ok(state == "no-failover")
                })
            }
        }
    }

    fn bulk_load(&self) -> Result<()> {
        let value = "x".repeat(BULK_VALUE_BYTES);
        let set = |key| request(&["SET", &format!("bulk{key}"), &value]);
        let batch = Vec::from_iter((0..BULK_KEYS).map(set)).concat();
        let batches = 4 * self.round.burst_bytes() / batch.len() as u64;

        let mut client = connect(&self.members[0].address())?;
        for _ in 0..batches {
            client.send_raw(&batch)?;
        }
        for _ in 0..batches * BULK_KEYS {
            let reply = client.read()?;
            let is_excused = is_out_of_memory(&reply) && self.round.can_fill_memory();
            ensure!(!reply.is_error() || is_excused, "the bulk load: {reply}");
        }
        Ok(())
    }

    fn present_epoch(&self) -> Result<u64> {
        self.members[0].info("replication")?.number("quorum_epoch")
    }

    fn ensure_no_failover(&self) -> Result<()> {
        let failovers = self.present_epoch()? - self.epoch;
        ensure!(failovers == 0, "the load has caused {failovers} failovers");
        Ok(())
    }

    fn full_resyncs(&self) -> Result<u64> {
        self.members.iter().map(Node::full_resyncs).sum()
    }

    fn await_successor(&self) -> Result<()> {
        wait_until("a successor", || {
            Ok(is_primary(&self.members[1])? || is_primary(&self.members[2])?)
        })
    }

    /// Waits until all members have their votes and all writes, and moves the primary to the front. No client may be running.
    fn await_recovery(&mut self) -> Result<()> {
        wait_for_progress("all members have their votes and all writes", || {
            let mut positions = Vec::new();
            let mut progress = 0;
            for at in 0..self.members.len() {
                let member = &mut self.members[at];
                member.check()?;
                progress += member.offset()? >> 16;

                // The field is absent while the member is loading.
                let info = member.info("replication")?;
                if info.get("quorum_has_vote") == Some("1") && !member.is_rewriting()? {
                    positions.push(info.text("quorum_position")?.to_owned());
                }
                if is_primary(member)? {
                    self.members.swap(0, at);
                }
            }

            let all_agree = positions.iter().all(|position| *position == positions[0]);
            let are_all_here = positions.len() == self.members.len();
            let has_recovered = are_all_here && all_agree && is_primary(&self.members[0])?;
            Ok((!has_recovered).then_some(progress))
        })
    }
}
