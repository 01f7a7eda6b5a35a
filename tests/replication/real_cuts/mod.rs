//! Real processes in network namespaces get cuts, pauses and kills, and the checker judges what their clients have seen.
//!
//! `DOVETAIL_CUT_SECONDS` sets how long each test goes on, and `DOVETAIL_SEED` its first seed. A seed repeats the choice
//! of faults, but not the timing.

mod deployment;
mod network;

use std::io::{self, Write as _};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_history::{Clients, Generator, Habits, Verdict, Workload, await_primaries, primaries};
use dovetail_tests::own_network;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};

use self::deployment::{Deployment, Topology, ask};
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
    /// The host is asked to take over, or a sentinel to fail over.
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

/// One history.
struct Round<'a> {
    deployment: Deployment<'a>,
    random: SmallRng,
    /// The faults with their times, for the message of a failure.
    faults: Vec<String>,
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
            (_, Topology::Sentinel) => (topology.servers().end, "SENTINEL FAILOVER db".to_owned()),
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

    /// Cuts off a primary until it is replaced, so that each history has a failover.
    fn depose_primary(&mut self, clients: &Clients, can_write: bool) -> Result<()> {
        await_writes(clients)?;
        let addrs = self.deployment.addrs();
        let before = primaries(&addrs);
        let host = before.first().copied().unwrap_or(0);
        self.maybe_stop_writes(host, clients);
        self.inject(Fault::Isolate, host, clients)?;
        wait("a failover", || {
            primaries(&addrs).iter().any(|it| !before.contains(it))
        })?;
        // In a cluster, the writes of other shards say nothing about this one.
        thread::sleep(Duration::from_millis(self.random.random_range(200..1000)));
        if can_write {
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
            await_writes(clients)?;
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

    /// Without `faults_for`, the failover is the only fault. Returns the verdict and the number of acknowledged writes.
    fn run(&mut self, directives: &str, faults_for: Option<Duration>) -> Result<(Verdict, usize)> {
        let shards = self.deployment.topology.shards();
        let generator = Generator::new(self.random.random(), &Workload::ALL.repeat(shards));
        let habits = Habits {
            pause: Duration::from_millis(3),
            waits: false,
        };
        let clients = Clients::start(&self.deployment.addrs(), generator, habits);
        self.depose_primary(&clients, directives != ALL)?;
        if let Some(span) = faults_for {
            let end = Instant::now() + span;
            while Instant::now() < end {
                self.random_faults(&clients)?;
            }
            if self.random.random_bool(0.3) {
                self.lose_data(&clients)?;
            }
        }
        await_writes(&clients)?;
        let writes = clients.writes_since(0);
        let history = clients.finish(shards)?;
        self.deployment.heal()?;
        Ok((history.check(TIMEOUT), writes))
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
    let fsync = if seed.is_multiple_of(2) {
        "no"
    } else {
        "always"
    };
    let config = format!("{directives}\nappendfsync {fsync}");
    let mut round = Round {
        deployment: Deployment::start(topology, network, &config)?,
        random: SmallRng::seed_from_u64(seed),
        faults: Vec::new(),
    };
    let judged = round
        .run(directives, faults_for)
        .and_then(|(verdict, writes)| {
            ensure!(is_expected(&verdict), "{verdict}");
            let faults = round.faults.iter().filter(|it| it.contains("host")).count();
            Ok(writeln!(
                io::stderr(),
                "{topology:?}, seed {seed}: {faults} faults, {writes} writes, {verdict}"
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
fn with_root_history_is_linearizable_under_quorum_with_sentinel() -> Result<()> {
    stays_linearizable(Topology::Sentinel, QUORUM)
}

#[test]
#[ignore = "needs root"]
fn with_root_history_is_linearizable_under_leases_with_sentinel() -> Result<()> {
    stays_linearizable(Topology::Sentinel, LEASE)
}

#[test]
#[ignore = "needs root"]
fn with_root_history_is_linearizable_under_all_with_sentinel() -> Result<()> {
    stays_linearizable(Topology::Sentinel, ALL)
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
