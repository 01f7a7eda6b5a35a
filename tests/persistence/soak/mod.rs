//! A soak with kills: two queues, a leaderboard, a hash and strings, each larger than `maxmemory`, agree with their models.
//!
//! | variable | default | meaning |
//! | --- | --- | --- |
//! | `DOVETAIL_SOAK_SECONDS` | 3 | the time from the end of the fill to the last comparison |
//! | `DOVETAIL_SOAK_MB` | 2 | `maxmemory`, at least 2; each of the five models has one and a half times as much |
//! | `DOVETAIL_SOAK_RATE` | no limit | the requests per second of all clients together |
//! | `DOVETAIL_SOAK_BACKEND` | `hybrid` | `persistence-backend`; it must have an AOF |
//! | `DOVETAIL_SERVER` | the one that cargo has built | the server, such as a release build |
//!
//! Each server gets `appendfsync always` or `everysec`: with both, an acknowledged write survives the end of the process.
//! `DOVETAIL_SEED` repeats the choices, but not the timing.

mod limits;
mod queues;
mod tables;
mod worker;

use std::io::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};
use std::{env, fs, panic, thread};

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::durable::{field, seed, setup};
use dovetail_tests::process::{TempDir, free_port, tail};
use dovetail_tests::setup::ShortError;
use dovetail_tests::{Client, Launch, Server};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use self::limits::Limits;
use self::worker::{ELEMENT_BYTES, ELEMENTS_IN_STRING, Model, Worker};

/// The longest time between a start and the next kill.
const LIFE_MAX: Duration = Duration::from_secs(60);
/// The time between two checks of the limits.
const TICK: Duration = Duration::from_millis(200);
/// The deadline of a start and of a reply.
const PATIENCE: Duration = Duration::from_secs(300);
/// All data are compared after one start of this many. After the others, most values stay cold.
const COMPARED_EVERY: u32 = 8;

struct Soak {
    launch: Launch,
    workers: Vec<Worker>,
    /// The average time between two requests of one client.
    pause: Duration,
    limits: Limits,
    rng: SmallRng,
}

fn number_in(variable: &str) -> Result<Option<u32>> {
    let number = env::var(variable).ok().map(|text| text.parse());
    number.transpose().context(variable.to_owned())
}

fn connect(server: &Server) -> Result<Client> {
    Client::connect_with_timeout(&server.address(), PATIENCE)
}

/// Fails if the server has ended, unless another process had taken its port. Returns whether it still runs.
fn is_running(server: &mut Server) -> Result<bool> {
    match server.assert_alive() {
        Err(_) if server.log().contains("Failed listening on port") => Ok(false),
        alive => alive.map(|()| true),
    }
}

fn spawn(launch: &Launch, dir: TempDir) -> Result<Server> {
    fs::remove_file(dir.path().join("stdout.log")).unwrap_or_default();
    launch.spawn_in(dir, free_port()?)
}

/// Starts a server, and waits until it has loaded its data. That may take longer than the harness allows.
fn start(launch: &Launch, dir: TempDir) -> Result<Server> {
    let mut server = spawn(launch, dir)?;
    let deadline = Instant::now() + PATIENCE;
    while !server.log().contains("Ready to accept") {
        if !is_running(&mut server)? {
            server = spawn(launch, server.into_dir())?;
        }
        ensure!(
            Instant::now() < deadline,
            "no start:\n{}",
            tail(&server.log())
        );
        thread::sleep(TICK / 10);
    }
    Ok(server)
}

/// Waits for the end of a running rewrite, and then for a new one.
fn rewrite(server: &Server) -> Result<()> {
    let mut client = connect(server)?;
    let deadline = Instant::now() + PATIENCE;
    let mut has_begun = false;
    while !has_begun || field(&mut client, "aof_rewrite_in_progress")? != "0" {
        has_begun = has_begun || !client.say("BGREWRITEAOF")?.is_error();
        ensure!(Instant::now() < deadline, "a rewrite does not end");
        thread::sleep(TICK / 10);
    }
    Ok(())
}

fn join(threads: Vec<ScopedJoinHandle<'_, Result<()>>>) -> Result<()> {
    let mut ended = threads.into_iter().map(ScopedJoinHandle::join);
    ended.try_for_each(|it| it.unwrap_or_else(|cause| panic::resume_unwind(cause)))
}

impl Soak {
    /// Starts a server, and fills it.
    fn begin(seed: u64) -> Result<(Self, Server)> {
        let backend = env::var("DOVETAIL_SOAK_BACKEND").unwrap_or_else(|_| "hybrid".to_owned());
        let maxmemory = u64::from(number_in("DOVETAIL_SOAK_MB")?.unwrap_or(2)) << 20;
        let launch = (setup(2)?.launch())
            .option("tiered-store", "log")
            .option("maxmemory", &maxmemory.to_string())
            .option("persistence-backend", &backend)
            .option("appendonly", "yes")
            .option("auto-aof-rewrite-min-size", &maxmemory.to_string());
        let server = start(&launch, TempDir::new()?)?;
        let each = maxmemory * 3 / 2;
        let elements = u32::try_from(each / u64::from(ELEMENT_BYTES))?;
        let models: [Box<dyn Model>; 5] = [
            Box::new(queues::List::new(elements)),
            Box::new(queues::Stream::new(elements)),
            Box::new(tables::Leaderboard::new(elements)),
            Box::new(tables::Hash::new(elements)),
            Box::new(tables::Strings::new(elements / ELEMENTS_IN_STRING)),
        ];
        let count = models.len() as u64;
        let rate = number_in("DOVETAIL_SOAK_RATE")?;
        let pause = rate.and_then(|rate| Duration::from_secs(count).checked_div(rate));
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut soak = Self {
            launch,
            workers: models.map(|it| Worker::new(it, rng.random())).into(),
            pause: pause.unwrap_or_default(),
            limits: Limits::new(&server, &backend, maxmemory, count * each)?,
            rng,
        };
        soak.for_each_worker(&server, Worker::fill)?;
        // Otherwise each start would replay the fill, and a short run would have few kills.
        rewrite(&server)?;
        let pages = field(&mut connect(&server)?, "tiered_pages")?;
        ensure!(pages != "0", "no collection has cold pages");
        Ok((soak, server))
    }

    fn clients(&self, server: &Server) -> Result<Vec<Client>> {
        self.workers.iter().map(|_| connect(server)).collect()
    }

    /// Runs `work` for all workers at the same time.
    fn for_each_worker(
        &mut self,
        server: &Server,
        work: fn(&mut Worker, &mut Client) -> Result<()>,
    ) -> Result<()> {
        let clients = self.clients(server)?;
        let worked = thread::scope(|scope| {
            let start = |(worker, mut client)| scope.spawn(move || work(worker, &mut client));
            join(self.workers.iter_mut().zip(clients).map(start).collect())
        });
        worked.with_context(|| tail(&server.log()))?;
        self.limits.check(server)
    }

    /// Runs the load for `span`, and then sends the server a signal.
    fn load(&mut self, server: &Server, span: Duration, signal: &str) -> Result<()> {
        let is_ending = &AtomicBool::new(false);
        let pause = self.pause;
        let clients = self.clients(server)?;
        thread::scope(|scope| {
            let threads = Vec::from_iter(self.workers.iter_mut().zip(clients).map(
                |(worker, mut client)| {
                    scope.spawn(move || worker.run(&mut client, pause, is_ending))
                },
            ));
            let end = Instant::now() + span;
            let goes_on = || Instant::now() < end && !threads.iter().any(|it| it.is_finished());
            let watched = watch(server, &mut self.limits, &mut self.rng, goes_on);
            is_ending.store(true, Ordering::SeqCst);
            let sent = server.signal(if watched.is_ok() { signal } else { "KILL" });
            watched.and(join(threads)).and(sent)
        })
    }

    /// Runs the load, ends the server, starts it again, and checks what it has kept.
    fn live(&mut self, mut server: Server, span: Duration) -> Result<Server> {
        let (signal, code) = match self.rng.random_range(0..6) {
            0 => ("TERM", 0),
            _ => ("KILL", 128 + 9),
        };
        let fsync = ["always", "everysec"][self.rng.random_range(0..2)];
        connect(&server)?.expect(&format!("CONFIG SET appendfsync {fsync}"), "+OK\r\n")?;
        let loaded = self.load(&server, span, signal);
        loaded.with_context(|| tail(&server.log()))?;
        let exit = server.wait_exit()?;
        ensure!(exit == code, "exit code {exit}:\n{}", tail(&server.log()));
        let mut dir = server.into_dir();
        if self.rng.random_bool(0.25) {
            // This server is killed while it loads, or soon afterwards.
            let mut server = spawn(&self.launch, dir)?;
            thread::sleep(TICK.mul_f64(self.rng.random_range(0.0..3.0)));
            is_running(&mut server)?;
            dir = server.into_dir();
        }
        let server = start(&self.launch, dir)?;
        let recovered = self.for_each_worker(&server, Worker::recover);
        recovered.with_context(|| format!("after SIG{signal} with appendfsync {fsync}"))?;
        Ok(server)
    }
}

/// Checks the limits and starts rewrites while `goes_on` is true. Half of the time, it returns during a rewrite or soon
/// after one.
fn watch(
    server: &Server,
    limits: &mut Limits,
    rng: &mut SmallRng,
    goes_on: impl Fn() -> bool,
) -> Result<()> {
    let mut admin = connect(server)?;
    while goes_on() {
        limits.check(server)?;
        let status = field(&mut admin, "aof_last_bgrewrite_status")?;
        ensure!(status == "ok", "a rewrite has failed");
        if rng.random_bool(0.01) {
            // The server refuses this while another rewrite runs.
            admin.say("BGREWRITEAOF")?;
        }
        thread::sleep(TICK);
    }
    if rng.random() {
        admin.say("BGREWRITEAOF")?;
        thread::sleep(TICK.mul_f64(2.0 * rng.random::<f64>().powi(3)));
    }
    Ok(())
}

fn soak(seed: u64) -> Result<()> {
    let seconds = number_in("DOVETAIL_SOAK_SECONDS")?.unwrap_or(3);
    let total = Duration::from_secs(seconds.into());
    let (mut soak, mut server) = Soak::begin(seed)?;
    let begin = Instant::now();
    for life in 1.. {
        let about = || format!("life {life}");
        let span = LIFE_MAX.min(total / 4).mul_f64(soak.rng.random());
        server = soak.live(server, span).with_context(about)?;
        let is_last = begin.elapsed() >= total;
        if is_last || life % COMPARED_EVERY == 0 {
            let compared = soak.for_each_worker(&server, Worker::compare_all);
            compared.with_context(about)?;
            let replies: u64 = soak.workers.iter().map(|it| it.replies).sum();
            let (seconds, limits) = (begin.elapsed().as_secs(), &soak.limits);
            writeln!(
                io::stderr(),
                "soak: all data agree after {seconds} s, {life} restarts and {replies} replies; peaks: {limits}"
            )?;
        }
        if is_last {
            break;
        }
    }
    Ok(())
}

#[test]
fn collections_larger_than_memory_agree_with_their_models_across_kills() -> Result<(), ShortError> {
    let seed = seed()?;
    Ok(soak(seed).with_context(|| format!("seed {seed}"))?)
}
