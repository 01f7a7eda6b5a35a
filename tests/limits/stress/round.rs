//! One round: the load and the trouble begin, the job runs, all of them end, and the server must recover. If it has an
//! AOF, it is then killed, and must come back.
//!
//! The bounds are counts, or CPU time of the executor, so that a slow or busy machine does not fail a round. Elapsed time
//! only ends waits that would otherwise last forever.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::OnceLock;
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use dovetail_tests::replicas::await_same_offset;
use dovetail_tests::setup::{release_subject, subject};
use dovetail_tests::{Node, until};

use crate::job::{Job, RunningJob};
use crate::load::Load;
use crate::plan::Round;
use crate::servers::{
    MACHINE_MEMORY, MAXMEMORY, Poller, Servers, executor_time, has_aof, peak_memory,
};
use crate::trouble::{DISK_RATE, LINK_RATE, Pace, Trouble};
use crate::verdict::{Check, Outcome};
use crate::visitor::{Experience, Visitor};
use crate::{MB, data};

/// How often the clients with a fixed pace act.
pub(crate) const TICK: Duration = Duration::from_millis(10);
/// How often the round looks at the job and the memory.
const WATCH_PERIOD: Duration = Duration::from_millis(100);
/// The load and the trouble begin this long before the job.
const HEAD_START: Duration = Duration::from_secs(1);
/// Even if the job is quick, the stress lasts long enough for buffers to reach their limits.
const SHORTEST_STRESS: Duration = Duration::from_secs(5);
const LONGEST_STRESS: Duration = Duration::from_secs(180);

/// A job may take this many times as long as on a quiet server, plus [`JOB_SLACK`].
const JOB_SLOWDOWN: u32 = 5;
const JOB_SLACK: Duration = Duration::from_secs(3);
/// The longest wait of a healthy reader, in CPU time of the executor.
const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// The fewest writes that must succeed for each 100 reads.
const WRITES_PER_100_READS: u64 = 75;
/// While the kernel appends a large value to the AOF, only writers wait. With such values, it does so for half of the time.
const WRITES_PER_100_READS_BESIDE_LARGE_APPENDS: u64 = 38;
/// To bound its memory, the server makes writers wait for a slow disk (decision 0016).
const WRITES_PER_100_READS_ON_SLOW_DISK: u64 = 10;
/// A restart may take this much more memory than the run before it.
const RESTART_MEMORY_SLACK: u64 = 64 * MB;
/// What clients may still hold once the stress is over.
const IDLE_CLIENT_MEMORY: u64 = 8 * MB;

/// Whether a round judges how long things take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timing {
    /// It runs the release build, on idle cores. `quiet_time` is what its job takes without load and trouble.
    Checked { quiet_time: Duration },
    /// It runs the server that was built with the tests, whose debug assertions make times meaningless. All other checks apply.
    Ignored,
}

/// Tells the threads of a round to end.
#[derive(Default)]
pub(crate) struct Stop(OnceLock<()>);

impl Stop {
    fn request(&self) {
        self.0.get_or_init(|| ());
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.0.get().is_some()
    }

    pub(crate) fn wait(&self) {
        self.0.wait();
    }
}

/// How long a job takes on this machine, without load and trouble.
pub(crate) fn quiet_time(job: Job) -> Result<Duration> {
    let servers = Servers::start(&release_subject()?, job, Trouble::None, Poller::Auto)?;
    thread::sleep(HEAD_START);

    let start = Instant::now();
    await_job(&mut job.start(&servers, Trouble::None)?).with_context(|| servers.log())?;
    Ok(start.elapsed())
}

/// Runs a round. An error means that it could not be judged, for example because the server has crashed.
pub(crate) fn run(round: Round, timing: Timing) -> Result<Outcome> {
    let (program, job_budget) = match timing {
        Timing::Checked { quiet_time } => (
            release_subject()?,
            quiet_time * JOB_SLOWDOWN + JOB_SLACK + transfer_time(round),
        ),
        Timing::Ignored => (subject()?, LONGEST_STRESS),
    };
    let servers = Servers::start(&program, round.job, round.trouble, round.poller)?;
    round.load.prepare(&mut servers.primary.client()?)?;

    let mut run = Run {
        round,
        servers: &servers,
        timing,
        job_budget,
        peak_memory: 0,
        peak_of_followers: 0,
        outcome: Outcome::default(),
    };
    let visits = run.stress_and_judge().with_context(|| servers.log())?;
    let (mut outcome, memory_before) = (run.outcome, run.peak_memory);
    outcome.set_log(servers.log());

    // The source of a slot migration has become a replica, which would not start from its own files.
    if has_aof(round.job, round.trouble) && round.job != Job::SlotMigration {
        let restart = Restart {
            round,
            visits,
            memory_before,
        };
        let has_returned = restart.judge(servers, &program, &mut outcome);
        outcome.judge(Check::Recovers, has_returned.context("the restart"));
    }
    Ok(outcome)
}

/// What a restart after a round is compared with.
struct Restart {
    round: Round,
    visits: Option<u64>,
    memory_before: u64,
}

impl Restart {
    fn judge(&self, servers: Servers, program: &Path, outcome: &mut Outcome) -> Result<()> {
        let server = servers.restart(program, self.round.job, self.round.poller)?;

        let limit = MACHINE_MEMORY.min(self.memory_before + RESTART_MEMORY_SLACK);
        judge_memory(outcome, "in a restart", peak_memory(&server)?, limit);

        let documents = data::check_documents(&mut server.client()?, self.visits);
        outcome.judge(Check::KeepsKeys, documents.context("after a restart"));
        Ok(())
    }
}

fn judge_memory(outcome: &mut Outcome, place: &str, peak: u64, limit: u64) {
    let figure = format!("{} of {} MB {place}", peak / MB, limit / MB);
    outcome.measure(Check::FitsMemory, figure, peak <= limit);
}

/// The time for which the trouble would hold up the job on any server.
fn transfer_time(round: Round) -> Duration {
    let rate = match (round.job, round.trouble) {
        (Job::FullSync, Trouble::Replica(Pace::Slow)) => LINK_RATE,
        (Job::Snapshot | Job::Rewrite | Job::Spilling, Trouble::SlowDisk) => DISK_RATE,
        _ => return Duration::ZERO,
    };
    Duration::from_secs(MAXMEMORY / rate)
}

/// The bytes per second that the load may write. No server can finish a copy if the writes outrun its receiver or its disk.
fn write_rate(round: Round) -> u64 {
    if round.job.has_receiver() || round.trouble == Trouble::SlowDisk {
        3 * MB
    } else {
        100 * MB
    }
}

fn least_writes_per_100_reads(round: Round) -> u64 {
    match (round.load, round.job, round.trouble) {
        (_, _, Trouble::SlowDisk) => WRITES_PER_100_READS_ON_SLOW_DISK,
        (Load::LargeValues, Job::Rewrite, _) => WRITES_PER_100_READS_BESIDE_LARGE_APPENDS,
        _ => WRITES_PER_100_READS,
    }
}

struct Run<'a> {
    round: Round,
    servers: &'a Servers,
    timing: Timing,
    /// The job must be done before the executor has used this much CPU time.
    job_budget: Duration,
    peak_memory: u64,
    /// The most memory that a replica or the target of a migration has had.
    peak_of_followers: u64,
    outcome: Outcome,
}

impl<'a> Run<'a> {
    /// Returns the number of acknowledged writes to documents, if it is known.
    fn stress_and_judge(&mut self) -> Result<Option<u64>> {
        let (mut job, visits) = self.stress()?;

        let recovery = self.await_recovery(&mut job);
        self.outcome.judge(Check::Recovers, recovery);

        for server in self.holders_of_documents(&mut job) {
            let documents = data::check_documents(&mut server.client()?, visits);
            self.outcome.judge(Check::KeepsKeys, documents);
        }

        self.sample_memory()?;
        judge_memory(
            &mut self.outcome,
            "resident",
            self.peak_memory,
            MACHINE_MEMORY,
        );
        if self.servers.followers().next().is_some() {
            judge_memory(
                &mut self.outcome,
                "on other servers",
                self.peak_of_followers,
                MACHINE_MEMORY,
            );
        }
        Ok(visits)
    }

    /// Runs the job under the load and the trouble. Returns it, and the number of acknowledged writes to documents.
    fn stress(&mut self) -> Result<(RunningJob, Option<u64>)> {
        let Self {
            round,
            servers,
            timing,
            ..
        } = *self;
        let clients = round
            .load
            .connect(&servers.primary.address(), round.clients)?;
        let stop = &Stop::default();

        thread::scope(|scope| {
            let load = scope.spawn(|| {
                let outcome = round.load.run(clients, write_rate(round), stop);
                outcome.map_err(name_reset).context("a client of the load")
            });
            let trouble = scope.spawn(|| round.trouble.run(servers, stop));
            thread::sleep(HEAD_START);
            let reader = scope.spawn(|| Visitor::Reader.run(servers, timing, stop));
            let writer = scope.spawn(|| Visitor::Writer.run(servers, timing, stop));

            let job = self.run_job();
            stop.request();

            self.join(load);
            self.join(trouble);
            let reader = self.join(reader).unwrap_or_default();
            let writer = self.join(writer);
            let visits = writer.map(|writer| writer.served);
            let writer = writer.unwrap_or_default();
            if timing != Timing::Ignored {
                self.judge_waits(reader, writer);
            }
            self.judge_replies(reader, writer)?;
            Ok((job?, visits))
        })
    }

    /// Waits for a thread with healthy clients. If it has failed, one of them was disconnected or got no reply.
    fn join<T>(&mut self, thread: ScopedJoinHandle<'_, Result<T>>) -> Option<T> {
        match thread.join().expect("a client does not panic") {
            Ok(result) => Some(result),
            Err(error) => {
                self.outcome.judge(Check::ServesClients, Err(error));
                None
            }
        }
    }

    /// Starts the job, and watches the server until the job is done or out of time.
    fn run_job(&mut self) -> Result<RunningJob> {
        let pid = self.servers.primary.server()?.pid();
        let start = Instant::now();
        let cpu_at_start = executor_time(pid)?;
        let mut job = self.round.job.start(self.servers, self.round.trouble)?;

        let mut used = Duration::ZERO;
        let mut state = Ok(false);
        while matches!(state, Ok(false))
            && used < self.job_budget
            && start.elapsed() < LONGEST_STRESS
        {
            thread::sleep(WATCH_PERIOD);
            self.sample_memory()?;
            state = job.is_done();
            used = executor_time(pid)? - cpu_at_start;
        }

        match state {
            Ok(is_done) => {
                let state = if is_done {
                    "done"
                } else if used >= self.job_budget {
                    "unfinished"
                } else {
                    "stuck on an idle executor"
                };
                let figure = format!("job {state} after {used:.1?} of {:.1?}", self.job_budget);
                self.outcome.measure(Check::FinishesJob, figure, is_done);
            }
            Err(error) => self.outcome.judge(Check::FinishesJob, Err(error)),
        }

        while start.elapsed() < SHORTEST_STRESS {
            thread::sleep(WATCH_PERIOD);
            self.sample_memory()?;
        }
        let busy = (executor_time(pid)? - cpu_at_start).div_duration_f64(start.elapsed());
        self.outcome.note(format!("{:.0}% busy", 100.0 * busy));
        Ok(job)
    }

    fn sample_memory(&mut self) -> Result<()> {
        self.peak_memory = self.peak_memory.max(peak_memory(&self.servers.primary)?);
        for follower in self.servers.followers() {
            self.peak_of_followers = self.peak_of_followers.max(peak_memory(follower)?);
        }
        Ok(())
    }

    fn judge_waits(&mut self, reader: Experience, writer: Experience) {
        let wait = format!("longest wait {} ms", reader.longest_wait.as_millis());
        self.outcome.measure(
            Check::ServesClients,
            wait,
            reader.longest_wait <= LONGEST_WAIT,
        );

        let writes = 100 * writer.served / reader.served.max(1);
        self.outcome.measure(
            Check::ServesClients,
            format!("{writes} writes per 100 reads"),
            writes >= least_writes_per_100_reads(self.round),
        );
    }

    fn judge_replies(&mut self, reader: Experience, writer: Experience) -> Result<()> {
        let served = format!("{} reads and {} writes", reader.served, writer.served);
        let are_both_served = reader.served > 0 && writer.served > 0;
        self.outcome
            .measure(Check::ServesClients, served, are_both_served);

        // All requests are valid. Redirections begin when a slot migration is done, and abort transactions.
        let info = self.servers.primary.client()?.info_of("default")?;
        let is_redirection =
            |error: &str| error.starts_with("MOVED") || error.starts_with("EXECABORT");
        let errors = info.with_prefix("errorstat_");
        for (error, count) in errors.filter(|(error, _)| !is_redirection(error)) {
            self.outcome.measure(
                Check::ServesClients,
                format!("error replies {error}:{count}"),
                false,
            );
        }
        Ok(())
    }

    /// Waits until the server is as it would be without the stress. Nobody helps it.
    fn await_recovery(&self, job: &mut RunningJob) -> Result<()> {
        await_job(job)?;

        let mut primary = self.servers.primary.client()?;
        until("the release of buffers", || {
            thread::sleep(WATCH_PERIOD);
            let info = primary.info_of("default")?;
            let is_released = info.number("mem_clients_normal")? <= IDLE_CLIENT_MEMORY
                && info.number("used_memory")? <= MAXMEMORY + MAXMEMORY / 10;
            Ok(is_released.then_some(()))
        })?;

        let owner = self.holders_of_documents(job)[0];
        owner.run("SET recovered yes")?;
        let mut group = self.primary_and_replicas();
        if self.round.job == Job::SlotMigration {
            // The source and its replica follow the target now. The suite has delayed their resync until here.
            owner.run("CONFIG SET repl-diskless-sync-delay 0")?;
            group.insert(0, owner);
        }
        let group: Vec<_> = group.into_iter().map(Node::server).collect::<Result<_>>()?;
        await_same_offset(&group)?;

        let info = primary.info_of("default")?;
        for status in ["rdb_last_bgsave_status", "aof_last_write_status"] {
            info.expect(status, "ok")?;
        }
        Ok(())
    }

    fn primary_and_replicas(&self) -> Vec<&'a Node> {
        let mut all = vec![&self.servers.primary];
        all.extend(&self.servers.replica);
        if self.round.job == Job::FullSync {
            all.push(self.servers.receiver());
        }
        all
    }

    /// The servers that must have all documents in the end. The first one accepts writes.
    fn holders_of_documents(&self, job: &mut RunningJob) -> Vec<&'a Node> {
        match (self.round.job, job.is_done()) {
            (Job::SlotMigration, Ok(true)) => vec![self.servers.receiver()],
            (Job::SlotMigration, _) => vec![&self.servers.primary],
            _ => self.primary_and_replicas(),
        }
    }
}

fn await_job(job: &mut RunningJob) -> Result<()> {
    until("the end of the job", || {
        thread::sleep(TICK);
        Ok(job.is_done()?.then_some(()))
    })
}

/// A connection that the server closes with unread input is reset. This gives both endings the same message.
fn name_reset(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref().map(io::Error::kind) {
        Some(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => {
            error.context("the server closed the connection")
        }
        _ => error,
    }
}
