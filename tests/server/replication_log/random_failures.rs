//! Servers of the log, followers, the primary and the networks between them fail in a random order, while clients write.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use dovetail_base::rng::Rng;
use dovetail_tests::deadline::patiently;
use dovetail_tests::durable::seed;
use dovetail_tests::nats::Cluster;
use dovetail_tests::replicas::{await_same_offset, ensure_same_digests};
use dovetail_tests::setup::is_long;
use dovetail_tests::{Launch, Node, Server, load::Load};

use crate::group::{Network, await_state, follower, launch};
use crate::journal::{Journal, ensure_complete};

const FOLLOWERS: usize = 5;
const LOG_SERVERS: usize = 3;
/// How many failures there are at least: each kind once.
const FAILURES: usize = 6;
/// Failures go on for so long in a long run, unless `DOVETAIL_MINUTES` says otherwise.
const MINUTES_LONG: u64 = 10;

/// What fails.
#[derive(Clone, Copy, Debug)]
enum Failure {
    LogLeaderKilled,
    FollowerKilled(usize),
    /// It keeps its connections but is silent, as a machine that hangs.
    LogServerSilent(usize),
    /// The follower and the log get nothing from each other.
    FollowerCutOff(usize),
    PrimaryKilled,
    /// The primary and the log get nothing from each other.
    PrimaryCutOff,
}

impl Failure {
    fn draw(rng: &mut Rng, round: usize) -> Self {
        let mut below = |count: usize| usize::try_from(rng.below(count as u64)).unwrap_or(0);
        // Each kind once in the first rounds.
        let kind = if round < FAILURES {
            round
        } else {
            below(FAILURES)
        };
        match kind {
            0 => Self::LogLeaderKilled,
            1 => Self::FollowerKilled(below(FOLLOWERS)),
            2 => Self::LogServerSilent(below(LOG_SERVERS)),
            3 => Self::FollowerCutOff(below(FOLLOWERS)),
            4 => Self::PrimaryKilled,
            _ => Self::PrimaryCutOff,
        }
    }
}

/// A server, and its network to the log.
struct Member {
    node: Node,
    network: Network,
}

/// Clients that write to the primary: some with all kinds of commands, others with entries that can be counted.
struct Clients {
    load: Load,
    journal: Journal,
}

impl Clients {
    fn begin(primary: &Server) -> Result<Self> {
        Ok(Self {
            load: Load::on(primary),
            journal: Journal::begin(primary)?,
        })
    }

    /// Returns the confirmed entries of the journal.
    fn stop(self) -> Result<Vec<u64>> {
        self.load.stop()?;
        self.journal.stop()
    }
}

/// The servers, of which the first one is the primary.
struct Group {
    log: Cluster,
    members: Vec<Member>,
}

impl Group {
    fn start() -> Result<Self> {
        let log = Cluster::start(LOG_SERVERS)?;
        let mut members = Vec::new();
        for index in 0..=FOLLOWERS {
            let network = Network::to(&log)?;
            let node = Node::start(&launch_of(index, &log, &network)?)?;
            members.push(Member { node, network });
        }
        let group = Self { log, members };
        await_same_offset(&group.all()?)?;
        Ok(group)
    }

    fn all(&self) -> Result<Vec<&Server>> {
        self.members
            .iter()
            .map(|member| member.node.server())
            .collect()
    }

    fn primary(&self) -> Result<&Server> {
        self.members[0].node.server()
    }

    /// Lets something fail while clients write, and mends it. Returns the confirmed entries of the journal.
    fn fail(&mut self, failure: Failure) -> Result<Vec<u64>> {
        let clients = Clients::begin(self.primary()?)?;
        match failure {
            Failure::LogLeaderKilled => {
                let killed = self.log.kill_leader("dovetail")?;
                patiently(|| await_state(self.primary()?, "publishing"))?;
                self.log.restart(killed)?;
                clients.stop()
            }
            Failure::FollowerKilled(follower) => {
                self.members[1 + follower].node.restart()?;
                clients.stop()
            }
            Failure::LogServerSilent(index) => {
                self.log.signal(index, "STOP")?;
                let confirmed = clients.stop()?;
                // All changes pass through the other two servers.
                let passed = patiently(|| ensure_same_digests(&self.all()?));
                self.log.signal(index, "CONT")?;
                passed.map(|()| confirmed)
            }
            Failure::FollowerCutOff(follower) => {
                let network = &self.members[1 + follower].network;
                network.set_silent(true);
                let confirmed = clients.stop()?;
                let mut others = self.all()?;
                others.remove(1 + follower);
                let passed = patiently(|| ensure_same_digests(&others));
                network.set_silent(false);
                passed.map(|()| confirmed)
            }
            Failure::PrimaryKilled => {
                // The other clients need each reply.
                clients.load.stop()?;
                self.members[0].node.restart()?;
                Ok(clients.journal.stop_after_crash())
            }
            Failure::PrimaryCutOff => {
                let network = &self.members[0].network;
                network.set_silent(true);
                let noticed = await_state(self.primary()?, "waiting");
                network.set_silent(false);
                noticed?;
                clients.stop()
            }
        }
    }
}

/// The primary keeps each write before it answers. The others follow.
fn launch_of(index: usize, log: &Cluster, network: &Network) -> Result<Launch> {
    let launch = match index {
        0 => {
            let launch = launch(log)?.option("appendonly", "yes");
            launch.option("appendfsync", "always")
        }
        _ => follower(log)?,
    };
    let launch = launch.without("replication-log");
    Ok(launch.option("replication-log", &network.addresses()))
}

/// How long failures go on, after each kind has happened once.
pub(crate) fn span() -> Result<Duration> {
    let minutes = std::env::var("DOVETAIL_MINUTES").ok();
    let minutes = minutes.map_or(Ok(MINUTES_LONG), |text| text.parse())?;
    Ok(Duration::from_secs(if is_long() {
        60 * minutes
    } else {
        0
    }))
}

/// The data also have counters and other lists, which differ if a change is lost or doubled.
#[test]
fn no_change_is_lost_doubled_or_reordered_by_random_failures() -> Result<()> {
    let mut group = Group::start()?;
    let begun = Instant::now();
    let seed = seed()?;
    let span = span()?;
    let mut rng = Rng::new(seed);
    let mut round = 0;
    while round < FAILURES || begun.elapsed() < span {
        let failure = Failure::draw(&mut rng, round);
        let context = || format!("seed {seed}, failure {round}: {failure:?}");
        let confirmed = group.fail(failure).with_context(context)?;
        patiently(|| ensure_same_digests(&group.all()?)).with_context(context)?;
        for server in group.all()? {
            ensure_complete(server, &confirmed).with_context(context)?;
        }
        round += 1;
    }
    Ok(())
}
