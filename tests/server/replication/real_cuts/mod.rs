//! Real processes in network namespaces get cuts, pauses and kills, and the checker judges what their clients have seen.
//!
//! Outside a cluster, redis-py and ioredis work too. They reach both sides of a partition, and must find the primary while
//! the fault lasts. Each round reports their longest outage.
//!
//! `DOVETAIL_CUT_SECONDS` sets how long each test goes on, and `DOVETAIL_SEED` its first seed. A seed repeats the choice
//! of faults, but not the timing. A run with `DOVETAIL_CUT_SECONDS` expects a machine that has the time for it, and fails
//! if an outage exceeds `Topology::outage_max`.

mod deployment;
mod libraries;
mod network;

use std::io::{self, Write as _};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_history::{Clients, Generator, Habits, Verdict, Workload, await_primaries, primaries};
use dovetail_tests::own_network;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use self::deployment::{Deployment, NAME, Topology, ask};
use self::libraries::{Library, Process};
use self::network::Network;

/// The time with random faults, unless the environment says otherwise.
const DEFAULT_SECONDS: u64 = 10;
/// A longer test begins again with new servers after this time, which limits the size of a history.
const ROUND: Duration = Duration::from_secs(60);
/// How long a failover, and the search in one group of keys, may take.
const TIMEOUT: Duration = Duration::from_secs(120);
/// This many acknowledged writes show that the clients are served.
const WRITES: usize = 100;

const QUORUM: &str = "replication-mode quorum\nreplication-copies 3";
const LEASE: &str = "replication-mode quorum\nreplication-copies 3\nquorum-lease-ms 1500";
const ALL: &str = "replication-mode all\nreplication-copies 3";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Isolate,
    DropIncoming,
    DropOutgoing,
    /// The host and some others are cut off from the rest.
    Split,
    /// A third of all routes drop their packets, each in one direction.
    DropRandomRoutes,
    Pause,
    Kill,
    KillAllServers,
    /// The host is asked to take over.
    Failover,
    RewriteAof,
}

const FAULTS: [Fault; 10] = [
    Fault::Isolate,
    Fault::DropIncoming,
    Fault::DropOutgoing,
    Fault::Split,
    Fault::DropRandomRoutes,
    Fault::Pause,
    Fault::Kill,
    Fault::KillAllServers,
    Fault::Failover,
    Fault::RewriteAof,
];

/// The faults that leave a majority healthy and connected.
const TOLERATED_FAULTS: [Fault; 5] = [
    Fault::Isolate,
    Fault::DropIncoming,
    Fault::DropOutgoing,
    Fault::Pause,
    Fault::Kill,
];

/// One history.
struct Round<'a> {
    deployment: Deployment<'a>,
    random: SmallRng,
    /// The faults with their times, for the message of a failure.
    faults: Vec<String>,
    /// Whether the shard serves while one copy is missing.
    tolerates_loss: bool,
    libraries: Vec<LibraryClient>,
    outage_max: Duration,
}

/// A client library that takes part in a round.
struct LibraryClient {
    library: Library,
    /// Its number in the history.
    client: u32,
    longest_outage: Duration,
}

impl Round<'_> {
    fn inject(&mut self, fault: Fault, host: usize, clients: &Clients) -> Result<()> {
        self.faults.push(format!(
            "{} ms: {fault:?} at host {host}",
            clients.now() / 1000
        ));
        let topology = self.deployment.topology;
        let hosts = 0..topology.hosts();
        let side: Vec<_> = hosts
            .clone()
            .map(|it| it == host || self.random.random_bool(0.3))
            .collect();
        let mut routes: Vec<_> = hosts
            .clone()
            .flat_map(|from| hosts.clone().map(move |to| (from, to)))
            .collect();
        routes.retain(|(from, to)| from != to);
        match fault {
            Fault::Isolate => routes.retain(|&(from, to)| from == host || to == host),
            Fault::DropIncoming => routes.retain(|&(_, to)| to == host),
            Fault::DropOutgoing => routes.retain(|&(from, _)| from == host),
            Fault::Split => routes.retain(|&(from, to)| side[from] != side[to]),
            Fault::DropRandomRoutes => routes.retain(|_| self.random.random_bool(0.33)),
            Fault::Pause => return self.deployment.pause(host),
            Fault::Kill => return self.deployment.kill(host),
            Fault::KillAllServers => {
                return topology
                    .servers()
                    .try_for_each(|it| self.deployment.kill(it));
            }
            Fault::Failover | Fault::RewriteAof => {
                self.send_command(fault, host);
                return Ok(());
            }
        }
        self.deployment.network.cut(routes)
    }

    fn send_command(&mut self, fault: Fault, host: usize) {
        let topology = self.deployment.topology;
        let (host, words) = match (fault, topology) {
            (Fault::RewriteAof, _) => (host, "BGREWRITEAOF".to_owned()),
            (_, Topology::Sentinel | Topology::Members) => {
                (host, format!("SENTINEL FAILOVER {NAME}"))
            }
            (_, Topology::Cluster) => {
                let option = ["", " FORCE", " TAKEOVER"][self.random.random_range(0..3)];
                (
                    self.random.random_range(topology.servers()),
                    format!("CLUSTER FAILOVER{option}"),
                )
            }
        };
        if self.deployment.is_running(host) {
            // It may be refused, or a failover may close the connection.
            ask(host, &words).ok();
        }
    }

    fn heal(&mut self, clients: &Clients) -> Result<()> {
        self.faults
            .push(format!("{} ms: healed", clients.now() / 1000));
        clients.only_read_at(None);
        self.deployment.heal()
    }

    /// In half of all cases, the clients of the host stop writing a moment before its fault.
    fn maybe_stop_writes(&mut self, host: usize, clients: &Clients) {
        if self.random.random_bool(0.5) {
            clients.only_read_at(Some(host));
            thread::sleep(Duration::from_millis(self.random.random_range(50..150)));
        }
    }

    /// Waits until each library has written since this time of the history, and notes how long that took.
    fn await_libraries(&mut self, clients: &Clients, since: u64) -> Result<()> {
        for user in &mut self.libraries {
            let library = user.library;
            let first_write = || clients.first_write_since(user.client, since);
            wait(&format!("a write of {library}"), || first_write().is_some())?;

            let outage = Duration::from_micros(first_write().unwrap_or(since) - since);
            user.longest_outage = user.longest_outage.max(outage);
            self.faults
                .push(format!("{library} writes after {outage:.1?}"));
            ensure!(
                outage <= self.outage_max,
                "{library} could not write for {outage:.1?}, although a majority was healthy"
            );
        }
        Ok(())
    }

    /// Waits until all clients write again, after all faults have ended.
    fn await_recovery(&mut self, clients: &Clients) -> Result<()> {
        self.await_libraries(clients, clients.now())?;
        await_writes(clients)
    }

    /// One fault at a primary of a whole shard. It lasts until the libraries have found the next primary.
    fn lasting_fault(&mut self, clients: &Clients) -> Result<()> {
        self.deployment.await_whole()?;
        let primaries = primaries(&self.deployment.addrs());
        let host = primaries.first().copied().unwrap_or(0);
        let fault = TOLERATED_FAULTS[self.random.random_range(0..TOLERATED_FAULTS.len())];
        self.inject(fault, host, clients)?;
        self.await_libraries(clients, clients.now())?;
        self.heal(clients)
    }

    /// Cuts off a primary until it is replaced, so that each history has a failover.
    fn depose_primary(&mut self, clients: &Clients) -> Result<()> {
        self.await_recovery(clients)?;
        let addrs = self.deployment.addrs();
        let before = primaries(&addrs);
        let host = before.first().copied().unwrap_or(0);
        self.maybe_stop_writes(host, clients);
        self.inject(Fault::Isolate, host, clients)?;
        let cut_at = clients.now();
        wait("a failover", || {
            primaries(&addrs).iter().any(|it| !before.contains(it))
        })?;
        // In a cluster, the writes of other shards say nothing about this one.
        thread::sleep(Duration::from_millis(self.random.random_range(200..1000)));
        if self.tolerates_loss {
            self.await_libraries(clients, cut_at)?;
            await_writes(clients)?;
        }
        self.heal(clients)
    }

    /// One or two faults, mostly at a primary. The next ones may come before the servers have recovered.
    fn random_faults(&mut self, clients: &Clients) -> Result<()> {
        let primaries = primaries(&self.deployment.addrs());
        for _ in 0..self.random.random_range(1..=2) {
            let any = self
                .random
                .random_range(0..self.deployment.topology.hosts());
            let primary = primaries.choose(&mut self.random).copied();
            let host = primary
                .filter(|_| self.random.random_bool(0.7))
                .unwrap_or(any);
            let fault = FAULTS[self.random.random_range(0..FAULTS.len())];
            self.maybe_stop_writes(host, clients);
            self.inject(fault, host, clients)?;
            thread::sleep(Duration::from_millis(self.random.random_range(0..2500)));
        }
        self.heal(clients)?;
        if self.random.random_bool(0.6) {
            self.await_recovery(clients)?;
        }
        Ok(())
    }

    /// A primary restarts at once without its data. The others have them, because all are in sync before.
    fn lose_data(&mut self, clients: &Clients) -> Result<()> {
        let addrs = self.deployment.addrs();
        await_primaries(&addrs, self.deployment.topology.shards())?;
        await_writes(clients)?;
        let host = primaries(&addrs).first().copied().unwrap_or(0);
        self.inject(Fault::Kill, host, clients)?;
        self.faults.push("and its AOF is removed".to_owned());
        self.deployment.remove_data(host)?;
        self.heal(clients)
    }

    /// Without `faults_for`, the failover is the only fault, and no library works. Returns the verdict and the number of acknowledged writes.
    fn run(&mut self, faults_for: Option<Duration>) -> Result<(Verdict, usize)> {
        let shards = self.deployment.topology.shards();
        let generator = Generator::new(self.random.random(), &Workload::ALL.repeat(shards));
        let habits = Habits {
            pause: Duration::from_millis(3),
            waits: false,
        };
        let mut clients = Clients::start(&self.deployment.addrs(), generator, habits);
        if faults_for.is_some() {
            self.start_libraries(&mut clients)?;
        }

        self.depose_primary(&clients)?;
        if let Some(span) = faults_for {
            let end = Instant::now() + span;
            while Instant::now() < end {
                let can_outlast = self.tolerates_loss && !self.libraries.is_empty();
                if can_outlast && self.random.random_bool(0.3) {
                    self.lasting_fault(&clients)?;
                } else {
                    self.random_faults(&clients)?;
                }
            }
            if self.random.random_bool(0.3) {
                self.lose_data(&clients)?;
            }
        }

        self.await_recovery(&clients)?;
        let writes = clients.writes_since(0);
        let history = clients.finish(shards)?;
        self.deployment.heal()?;
        Ok((history.check(TIMEOUT), writes))
    }

    fn start_libraries(&mut self, clients: &mut Clients) -> Result<()> {
        let hosts = self.deployment.topology.discovery();
        if hosts.is_empty() {
            return Ok(());
        }
        for library in Library::ALL {
            let mut process = Process::start(library, hosts.clone())?;
            self.libraries.push(LibraryClient {
                library,
                client: clients.add_roaming(move |operation| process.run(operation)),
                longest_outage: Duration::ZERO,
            });
        }
        Ok(())
    }

    /// The longest outage of each library, for the report.
    fn outages(&self) -> String {
        let describe = |user: &LibraryClient| {
            let (library, outage) = (user.library, user.longest_outage);
            format!(", {library} waited at most {outage:.1?}")
        };
        String::from_iter(self.libraries.iter().map(describe))
    }
}

fn wait(what: &str, mut has_happened: impl FnMut() -> bool) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    while !has_happened() {
        ensure!(Instant::now() < deadline, "timed out: {what}");
        thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

fn await_writes(clients: &Clients) -> Result<()> {
    let begin = clients.now();
    wait("acknowledged writes", || {
        clients.writes_since(begin) >= WRITES
    })
}

/// Runs a round with new servers, and fails unless its verdict `is_expected`.
fn judge(
    (topology, network): (Topology, &mut Network),
    directives: &str,
    seed: u64,
    faults_for: Option<Duration>,
    is_expected: fn(&Verdict) -> bool,
) -> Result<()> {
    // With `everysec`, a server may hold a write back while the disk is busy, and a kill of all servers would lose it.
    let fsync = if seed.is_multiple_of(2) && topology != Topology::Members {
        "no"
    } else {
        "always"
    };
    let config = format!("{directives}\nappendfsync {fsync}");
    let outage_max = match number_in("DOVETAIL_CUT_SECONDS")? {
        Some(_) => topology.outage_max(),
        None => TIMEOUT,
    };
    let mut round = Round {
        deployment: Deployment::start(topology, network, &config)?,
        random: SmallRng::seed_from_u64(seed),
        faults: Vec::new(),
        tolerates_loss: directives != ALL,
        libraries: Vec::new(),
        outage_max,
    };
    let judged = round.run(faults_for).and_then(|(verdict, writes)| {
        ensure!(is_expected(&verdict), "{verdict}");
        let faults = round.faults.iter().filter(|it| it.contains("host")).count();
        let outages = round.outages();
        Ok(writeln!(
            io::stderr(),
            "{topology:?}, seed {seed}: {faults} faults, {writes} writes, {verdict}{outages}"
        )?)
    });
    judged.with_context(|| {
        let (faults, logs) = (round.faults.join("\n"), round.deployment.keep_logs());
        format!("DOVETAIL_SEED={seed}, appendfsync {fsync}; {logs}\n{faults}")
    })
}

fn number_in(variable: &str) -> Result<Option<u64>> {
    let text = std::env::var(variable).ok();
    text.map(|text| text.parse())
        .transpose()
        .context(variable.to_owned())
}

fn stays_linearizable(topology: Topology, directives: &str) -> Result<()> {
    if !own_network::enter_without_timeout()? {
        return Ok(());
    }
    let mut network = Network::new(topology.hosts())?;
    let mut left =
        Duration::from_secs(number_in("DOVETAIL_CUT_SECONDS")?.unwrap_or(DEFAULT_SECONDS));
    let mut seed = number_in("DOVETAIL_SEED")?.unwrap_or(0);
    while !left.is_zero() {
        let span = left.min(ROUND);
        let is_linearizable = |verdict: &Verdict| *verdict == Verdict::Linearizable;
        judge(
            (topology, &mut network),
            directives,
            seed,
            Some(span),
            is_linearizable,
        )?;
        (left, seed) = (left - span, seed + 1);
    }
    Ok(())
}

#[test]
#[ignore = "needs root"]
fn with_root_checker_refuses_async_replication_after_a_cut() -> Result<()> {
    if !own_network::enter_without_timeout()? {
        return Ok(());
    }
    let mut network = Network::new(Topology::Sentinel.hosts())?;
    let is_refused = |verdict: &Verdict| matches!(verdict, Verdict::Refused(_));
    judge(
        (Topology::Sentinel, &mut network),
        "replication-mode async",
        0,
        None,
        is_refused,
    )
}

#[test]
#[ignore = "needs root"]
fn with_root_history_is_linearizable_under_leases_with_members() -> Result<()> {
    stays_linearizable(Topology::Members, LEASE)
}

#[test]
#[ignore = "needs root"]
fn with_root_history_is_linearizable_under_all_with_members() -> Result<()> {
    stays_linearizable(Topology::Members, ALL)
}

#[test]
#[ignore = "needs root"]
fn with_root_history_is_linearizable_with_members_that_elect_their_primary() -> Result<()> {
    stays_linearizable(Topology::Members, "")
}

#[test]
#[ignore = "needs root"]
fn with_root_history_is_linearizable_under_quorum_in_a_cluster() -> Result<()> {
    stays_linearizable(Topology::Cluster, QUORUM)
}

#[test]
#[ignore = "needs root"]
fn with_root_history_is_linearizable_under_leases_in_a_cluster() -> Result<()> {
    stays_linearizable(Topology::Cluster, LEASE)
}
