//! The scenarios with a primary and replicas: servers crash or stop, links break, and servers are replaced or restored.
//!
//! Each fault says how many full resyncs it needs. Any other one fails the round, unless the guide names its cause.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_tests::process::TempDir;
use dovetail_tests::proxy::{Direction, ProxyConditions, ProxyFault};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::node::{End, Node, Rewrite, check_backup, connect, wait_until};
use super::round::{MB, Round};
use super::schedule::{Effect, Schedule};
use super::shard::{PRIMARY, REPLICA, Shard};
use super::traffic::{Traffic, await_writes, saturate};
use super::worker::{Signals, Worker};

/// All data are compared after this many faults. After the others, most values stay cold.
const COMPARED_EVERY: u32 = 8;
/// A replica misses at least this many bytes in an outage, which is far more than the backlog in memory holds.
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
    /// The primary is killed when its replicas have messages, but no writes, that came after the last write.
    KillAfterMessages,
    /// While the replica is cut off, the primary rewrites an AOF that is larger than the backlog on disk.
    RewriteInOutage,
    /// An empty server replaces the replica, and may crash before it has all the data.
    NewReplica,
    /// The link of a new replica is cut during its copy.
    CutCopy,
    /// During the copy for a new replica, the clients write more than its output buffer may hold.
    SlowCopy,
    /// The primary makes a hot backup, is destroyed, and is restored.
    Restore,
    /// The primary crashes with a write that no replica has. The replica is promoted, and the old primary must follow it.
    Failover,
}

const FAULTS: [Fault; 12] = [
    Fault::KillReplica,
    Fault::StopReplica,
    Fault::KillPrimary,
    Fault::StopPrimary,
    Fault::KillBoth,
    Fault::KillAfterMessages,
    Fault::RewriteInOutage,
    Fault::NewReplica,
    Fault::CutCopy,
    Fault::SlowCopy,
    Fault::Restore,
    Fault::Failover,
];

pub(super) fn fault_names() -> Vec<String> {
    FAULTS.map(|fault| format!("{fault:?}")).into()
}

pub(super) fn with_a_replica(round: &Round) -> Result<()> {
    soak(round, &[PRIMARY], Fault::KillPrimary)
}

/// The faults hit the replica in the middle.
pub(super) fn with_a_chain(round: &Round) -> Result<()> {
    soak(round, &[PRIMARY, REPLICA], Fault::KillReplica)
}

pub(super) fn with_failovers(round: &Round) -> Result<()> {
    soak(round, &[PRIMARY], Fault::Failover)
}

fn soak(round: &Round, upstreams: &[usize], essential: Fault) -> Result<()> {
    // A quorum needs a third member to serve while one is down.
    let mut upstreams = upstreams.to_vec();
    if round.has_quorum() {
        upstreams.push(PRIMARY);
    }

    let is_other = |&fault: &Fault| match fault {
        Fault::Failover => false,
        Fault::KillAfterMessages => round.has("pubsub"),
        Fault::RewriteInOutage | Fault::SlowCopy => round.has("disk-backlog"),
        _ => fault != essential,
    };
    let others = Vec::from_iter(FAULTS.into_iter().filter(is_other));
    let mut rng = SmallRng::seed_from_u64(round.seed);
    let schedule = Schedule::new(round, &[essential], &others, &mut rng);

    let mut scenario = Scenario {
        round,
        shard: Shard::start(round, &upstreams)?,
        rng,
        offset_at_fault: 0,
    };
    let outcome = scenario.run(schedule);
    outcome.with_context(|| String::from_iter(scenario.shard.nodes.iter().map(Node::diagnosis)))
}

/// What a fault has done.
struct Injected {
    effect: Effect,
    /// The most full resyncs that the shard needs to recover from it.
    copies: u64,
}

impl Injected {
    /// A fault after which all replicas must resume.
    const RESUMABLE: Self = Self::needing(0);

    const fn needing(copies: u64) -> Self {
        let effect = Effect::Intended;
        Self { effect, copies }
    }

    fn intended_if(self, has_had_effect: bool) -> Self {
        if has_had_effect {
            return self;
        }
        let effect = Effect::Missed;
        Self { effect, ..self }
    }
}

struct Scenario<'a> {
    round: &'a Round,
    shard: Shard<'a>,
    rng: SmallRng,
    /// The replication offset that all servers had reached when the current fault began.
    offset_at_fault: u64,
}

impl Scenario<'_> {
    fn run(&mut self, mut schedule: Schedule<'_, Fault>) -> Result<()> {
        self.shard.await_recovery()?;
        let mut traffic = self.fill()?;
        traffic.run_large_commands(self.shard.primary())?;
        self.shard.await_recovery()?;

        while let Some(fault) = schedule.next(&mut self.rng) {
            let outcome = self.survive(fault, &mut traffic);
            schedule.record(fault, outcome)?;

            if schedule.attempts().is_multiple_of(COMPARED_EVERY) {
                traffic.run_large_commands(self.shard.primary())?;
                self.compare_all(&mut traffic)?;
            }
        }

        self.compare_all(&mut traffic)?;
        traffic.report_end(self.round, &schedule, &self.shard.nodes)
    }

    fn fill(&mut self) -> Result<Traffic> {
        // A replica could fall behind a large fill without a limit, so it gets the data afterwards.
        let is_large = self.round.is_large();
        if is_large {
            self.shard.replica().destroy()?;
        }
        let traffic = Traffic::fill(self.round, self.shard.primary(), &mut self.rng)?;
        if is_large {
            self.shard.replica().start_again()?;
        }
        Ok(traffic)
    }

    fn compare_all(&mut self, traffic: &mut Traffic) -> Result<()> {
        self.shard.await_recovery()?;
        for node in &mut self.shard.nodes {
            traffic.on_all(node, Worker::compare_all)?;
        }
        Ok(())
    }

    /// Injects a fault, and checks all servers once they have recovered.
    fn survive(&mut self, fault: Fault, traffic: &mut Traffic) -> Result<Effect> {
        let interrupted_starts =
            |shard: &Shard<'_>| -> u32 { shard.nodes.iter().map(Node::interrupted_starts).sum() };
        let earlier_interruptions = interrupted_starts(&self.shard);
        let earlier_copies = self.shard.full_resyncs()?;
        self.offset_at_fault = self.shard.lowest_offset()?;

        let injected = self.inject(fault, traffic)?;

        // The replicas come first, because they can give back writes that the primary has lost.
        self.shard.await_recovery()?;
        traffic.on_all(self.shard.primary(), Worker::recover)?;
        for replica in self.shard.replicas() {
            traffic.on_all(replica, Worker::compare_recent)?;
        }
        if fault == Fault::Restore {
            traffic.on_all(self.shard.primary(), Worker::compare_all)?;
        } else if injected.copies > 0 {
            traffic.on_all(self.shard.replica(), Worker::compare_all)?;
        }

        let copies = self.shard.full_resyncs()? - earlier_copies;
        if copies <= injected.copies || !self.round.has("disk-backlog") {
            return Ok(injected.effect);
        }

        // The AOF needs more bytes than the stream, and the backlog is deleted file by file.
        let missed = (self.shard.primary().offset()?).saturating_sub(self.offset_at_fault);
        let excuse = if missed > self.round.backlog_bytes() / 2 {
            "the backlog on disk may be too small for the outage"
        } else if interrupted_starts(&self.shard) > earlier_interruptions {
            "a server was killed again while it loaded its AOF"
        } else {
            let needed = injected.copies;
            bail!(
                "{copies} full resyncs instead of {needed}, with {missed} bytes written since the fault"
            );
        };
        (self.round).report(&format!("{copies} full resyncs, but {excuse}"))?;
        Ok(Effect::Missed)
    }

    fn inject(&mut self, fault: Fault, traffic: &mut Traffic) -> Result<Injected> {
        let injected = traffic.during(&self.shard.primary().address(), |signals| {
            self.load(signals)?;
            match fault {
                Fault::KillReplica => self.interrupt_replica(End::Kill, signals),
                Fault::StopReplica => self.interrupt_replica(End::Stop, signals),
                Fault::KillPrimary => self.interrupt_primary(End::Kill, signals),
                Fault::StopPrimary => self.interrupt_primary(End::Stop, signals),
                Fault::KillBoth => self.kill_both(signals),
                Fault::NewReplica => self.replace_replica(),
                Fault::CutCopy => self.cut_copy(),
                Fault::SlowCopy => self.slow_copy(signals),
                _ => Ok(Injected::RESUMABLE),
            }
        })?;

        // These faults need a moment without clients.
        match fault {
            Fault::KillAfterMessages => self.kill_after_messages(),
            Fault::RewriteInOutage => self.rewrite_in_outage(traffic),
            Fault::Restore => self.back_up_and_restore(traffic),
            Fault::Failover => self.fail_over(traffic),
            _ => Ok(injected),
        }
    }

    /// Saturates the primary for a while. The last burst of writes is usually still running when this returns.
    fn load(&mut self, signals: &Signals) -> Result<()> {
        saturate(self.round, &mut self.shard.nodes, signals, &mut self.rng)?;
        self.offset_at_fault = self.shard.lowest_offset()?;
        Ok(())
    }

    /// Lets the clients run for a while, and checks the primary.
    fn watch_primary(&mut self) -> Result<()> {
        let span = self.round.extent.span(&mut self.rng);
        self.shard.primary().watch(span, &mut self.rng)
    }

    fn interrupt_replica(&mut self, end: End, signals: &Signals) -> Result<Injected> {
        let earlier_log = self.shard.primary().log().len();
        self.shard.replica().maybe_start_rewrite(&mut self.rng)?;
        self.shard.replica().end(end)?;

        await_writes(self.shard.primary(), OUTAGE_BYTES, signals)?;
        self.watch_primary()?;
        self.shard.primary().maybe_start_rewrite(&mut self.rng)?;

        self.shard.replica().restart(&mut self.rng)?;
        self.shard.await_link(REPLICA)?;
        let has_read_disk = self.shard.primary().log()[earlier_log..].contains("backlog on disk");
        Ok(Injected::RESUMABLE.intended_if(has_read_disk || !self.round.has("disk-backlog")))
    }

    fn interrupt_primary(&mut self, end: End, signals: &Signals) -> Result<Injected> {
        let primary = self.shard.primary();
        let id = primary
            .info("replication")?
            .text("master_replid")?
            .to_owned();
        primary.maybe_start_rewrite(&mut self.rng)?;
        signals.expect_disconnect();
        primary.end(end)?;

        let received = self.shard.offset_after_loss_of_primary()?;
        self.shard.primary().restart(&mut self.rng)?;

        // While the disk is busy, replicas get writes before the AOF does. A quorum may discard those that it has not
        // confirmed. A replica repairs its keys only if the others have confirmed the primary, but here all can be ahead.
        if self.round.has_quorum() && self.shard.primary().end_of_history(&id)? < received {
            self.round
                .report("a replica is ahead of the AOF of the restarted primary")?;
            return Ok(Injected::needing(self.shard.replicas().len() as u64));
        }
        Ok(Injected::RESUMABLE)
    }

    fn kill_both(&mut self, signals: &Signals) -> Result<Injected> {
        self.shard.replica().end(End::Kill)?;
        self.watch_primary()?;
        // The reply shows that the AOF has all that the replica has got. A replica that starts late could not give it back.
        self.shard.primary().run("INCR barrier")?;

        let injected = self.interrupt_primary(End::Kill, signals)?;
        self.shard.replica().restart(&mut self.rng)?;
        Ok(injected)
    }

    fn kill_after_messages(&mut self) -> Result<Injected> {
        self.shard.await_recovery()?;
        let earlier = self.shard.primary().offset()?;

        // The messages go on until the kill, because the AOF learns about each of them after a moment.
        let mut publisher = connect(&self.shard.primary().address())?;
        wait_until("the replica has a message", || {
            publisher.say("PUBLISH news first")?;
            Ok(self.shard.replica().offset()? > earlier)
        })?;
        for _ in 0..10 {
            publisher.say("PUBLISH news last")?;
        }

        self.shard.primary().end(End::Kill)?;
        self.shard.primary().start_again()?;
        Ok(Injected::RESUMABLE)
    }

    fn rewrite_in_outage(&mut self, traffic: &mut Traffic) -> Result<Injected> {
        const BACKLOG_BYTES: u64 = 4 * MB;
        let address = self.shard.primary().address();

        // The limit is lowered only while the replicas keep up, which they do if each burst waits for them.
        self.shard.await_recovery()?;
        let primary = self.shard.primary();
        let percentage = primary.configure("auto-aof-rewrite-percentage", "0")?;
        primary.await_no_rewrite()?;
        let size = primary.configure("repl-backlog-disk-size", &BACKLOG_BYTES.to_string())?;
        for _ in 0..5 {
            let primary = self.shard.primary();
            traffic.during(&address, |signals| await_writes(primary, MB, signals))?;
            self.shard.await_recovery()?;
        }

        self.shard.isolate(REPLICA);
        self.offset_at_fault = self.shard.lowest_offset()?;
        let primary = self.shard.primary();
        traffic.write_documents(primary, OUTAGE_BYTES)?;
        primary.rewrite(Rewrite::Fast)?;

        self.shard.heal(REPLICA);
        self.shard.await_recovery()?;
        let primary = self.shard.primary();
        primary.configure("repl-backlog-disk-size", &size)?;
        primary.configure("auto-aof-rewrite-percentage", &percentage)?;
        Ok(Injected::RESUMABLE)
    }

    /// Whether the replica got its data in the way that the choices of the round are meant to test.
    fn has_intended_copy(&mut self) -> bool {
        !self.round.has_checkpoints() || self.is_seeded()
    }

    fn is_seeded(&mut self) -> bool {
        self.shard.replica().log().contains("receiving a seed")
    }

    fn replace_replica(&mut self) -> Result<Injected> {
        self.shard.replica().destroy()?;
        self.shard.replica().start_again()?;
        let mut attempts = 1;

        // Sometimes the new replica crashes, often before it has all the data.
        if self.rng.random_bool(0.3) {
            let span = self.round.extent.span(&mut self.rng) / 10;
            self.shard.primary().watch(span, &mut self.rng)?;
            self.shard.replica().end(End::Kill)?;
            self.shard.replica().start_again()?;
            attempts += 1;
        }

        self.shard.await_link(REPLICA)?;
        let injected = Injected::needing(attempts * self.shard.copies_per_replacement());
        Ok(injected.intended_if(self.has_intended_copy()))
    }

    /// A seed must continue where it was cut. An RDB snapshot starts again.
    fn cut_copy(&mut self) -> Result<Injected> {
        let planned_cuts = if self.round.extent.is_timed() { 3 } else { 1 };
        let has_checkpoints = self.round.has_checkpoints();
        let primary = self.shard.primary();
        let between_cuts = if has_checkpoints {
            primary.info("tiered")?.number("tiered_entries_bytes")? / 4
        } else {
            MB
        };
        let cut = ProxyConditions::with(ProxyFault::Cut, between_cuts);

        self.shard.replica().destroy()?;
        self.shard.proxy(REPLICA).cut();
        self.shard.proxy(REPLICA).set(Direction::FromServer, cut);
        let carried =
            |shard: &Shard<'_>| shard.proxy(REPLICA).carried_by_all(Direction::FromServer);
        let earlier_bytes = carried(&self.shard);
        self.shard.replica().start_again()?;

        // The seed is a checkpoint that is yet to be written, so its size is only known to be below the peak.
        let mut seed_bytes = 0;
        let mut armed_cuts = 1;
        self.shard.await_link_with(REPLICA, |shard| {
            if has_checkpoints {
                seed_bytes = seed_bytes.max(shard.nodes[PRIMARY].checkpoint_bytes()?);
            }
            let proxy = shard.proxy(REPLICA);
            if armed_cuts < planned_cuts && proxy.has_happened(Direction::FromServer) {
                proxy.set(Direction::FromServer, cut);
                armed_cuts += 1;
            }
            Ok(())
        })?;
        let proxy = self.shard.proxy(REPLICA);
        let was_cut = armed_cuts > 1 || proxy.has_happened(Direction::FromServer);
        proxy.set(Direction::FromServer, ProxyConditions::default());

        let copies = self.shard.copies_per_replacement();
        if !self.is_seeded() {
            let injected = Injected::needing(copies + armed_cuts);
            return Ok(injected.intended_if(was_cut && !has_checkpoints));
        }

        let sent = carried(&self.shard) - earlier_bytes;
        let primary = self.shard.primary();
        let written = primary.offset()? - self.offset_at_fault;
        let needed = seed_bytes.max(primary.checkpoint_bytes()?) + written;
        let line = format!("sent {sent} bytes for a cut seed and writes of at most {needed}");
        let must_resume = written < self.round.backlog_bytes() / 2;
        ensure!(!must_resume || sent <= needed / 5 * 6 + MB, "{line}");
        self.round.report(&line)?;
        Ok(Injected::needing(copies).intended_if(was_cut))
    }

    fn slow_copy(&mut self, signals: &Signals) -> Result<Injected> {
        const LIMIT: &str = "client-output-buffer-limit";
        const LIMIT_BYTES: u64 = MB;
        let slow = ProxyConditions {
            bytes_per_second: Some(64 << 10),
            ..ProxyConditions::default()
        };

        // A replica that is online may exceed the limit too, and must then resume.
        self.shard.replica().destroy()?;
        let limits =
            (self.shard.primary()).configure(LIMIT, &format!("replica {LIMIT_BYTES} 0 0"))?;
        self.shard.proxy(REPLICA).cut();
        self.shard.proxy(REPLICA).set(Direction::FromServer, slow);
        self.shard.replica().start_again()?;

        wait_until("the start of the copy", || {
            let info = self.shard.replica().info("replication")?;
            Ok(info.number("master_sync_in_progress")? == 1
                || info.text("master_link_status")? == "up")
        })?;
        await_writes(self.shard.primary(), 2 * LIMIT_BYTES, signals)?;
        let is_copying = self
            .shard
            .replica()
            .info("replication")?
            .text("master_link_status")?
            != "up";

        let fast = ProxyConditions::default();
        self.shard.proxy(REPLICA).set(Direction::FromServer, fast);
        self.shard.await_link(REPLICA)?;
        self.shard.primary().configure(LIMIT, &limits)?;

        let injected = Injected::needing(self.shard.copies_per_replacement());
        Ok(injected.intended_if(is_copying && self.has_intended_copy()))
    }

    /// Follows the operations guide. The models stay at the time of the backup, while the server moves on.
    fn back_up_and_restore(&mut self, traffic: &mut Traffic) -> Result<Injected> {
        let primary = self.shard.primary();
        primary.maybe_start_rewrite(&mut self.rng)?;
        let connections = traffic.leave_in_flight(primary)?;
        let backup = primary.run("HOTBACKUP soak")?.text();
        drop(connections);

        // The backup shares its files with the server, which now changes and deletes the values in them.
        traffic.on_all(primary, Worker::repeat_recent_writes)?;
        let has_quorum = self.round.has_quorum();
        if !has_quorum {
            for replica in self.shard.replicas() {
                replica.run("REPLICAOF NO ONE")?;
            }
        }
        self.shard.primary().run("FLUSHALL")?;
        self.shard.primary().rewrite(Rewrite::Erasing)?;

        let elsewhere = TempDir::new()?;
        copy_files(Path::new(&backup), elsewhere.path())?;
        check_backup(elsewhere.path())?;

        // The members of a quorum would elect their newer data, so they start without their files.
        if has_quorum {
            self.shard
                .replicas()
                .iter_mut()
                .try_for_each(Node::destroy)?;
        }
        let primary = self.shard.primary();
        primary.destroy()?;
        for entry in fs::read_dir(elsewhere.path())? {
            let entry = entry?;
            fs::rename(entry.path(), primary.dir().join(entry.file_name()))?;
        }
        primary.restart(&mut self.rng)?;

        let replicas = REPLICA..self.shard.nodes.len();
        for replica in replicas.clone() {
            if has_quorum {
                self.shard.nodes[replica].start_again()?;
            } else {
                self.shard.attach(replica)?;
            }
        }
        Ok(Injected::needing(replicas.len() as u64))
    }

    fn fail_over(&mut self, traffic: &mut Traffic) -> Result<Injected> {
        const LAST_WRITE: [&str; 3] = ["SET", "unreplicated", "No replica ever gets this write."];
        self.shard.await_recovery()?;
        // The links stay open for now, because the primary of a quorum may postpone writes once its replicas are gone.
        let replicas = REPLICA..self.shard.nodes.len();
        let silent = ProxyConditions {
            silent: true,
            ..ProxyConditions::default()
        };
        for replica in replicas.clone() {
            self.shard.proxy(replica).set(Direction::FromServer, silent);
        }

        let old = self.shard.primary();
        let executed = old.offset()? + LAST_WRITE.concat().len() as u64;
        let mut client = connect(&old.address())?;
        client.send(&LAST_WRITE)?;
        if self.round.has_quorum() {
            // No reply will come, so the offset has to show that the write was executed.
            wait_until("the last write", || Ok(old.offset()? >= executed))?;
        } else {
            client.read()?;
        }
        old.end(End::Kill)?;
        for replica in replicas {
            self.shard.isolate(replica);
        }

        self.shard.promote_replica()?;
        traffic.during(&self.shard.primary().address(), |signals| {
            await_writes(self.shard.primary(), OUTAGE_BYTES, signals)?;
            self.shard.replica().restart(&mut self.rng)?;
            self.shard.await_link(REPLICA)
        })?;

        self.shard.await_recovery()?;
        let kept = self.shard.replica().run("GET unreplicated")?;
        ensure!(kept.is_null(), "the old primary has kept its last write");
        Ok(Injected::needing(1))
    }
}

fn copy_files(from: &Path, to: &Path) -> Result<()> {
    let mut copy = Command::new("cp");
    let status = copy.arg("-a").arg(from.join(".")).arg(to).status()?;
    ensure!(status.success(), "{copy:?} has failed");
    Ok(())
}
