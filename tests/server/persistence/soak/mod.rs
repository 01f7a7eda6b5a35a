//! The soak test: under random combinations of features, servers agree with their models and recover from every fault.
//!
//! A run has [rounds](round), whose choices cover every pair of features, directives and topologies ([`plan`]). In a round,
//! each client of the [`traffic`] owns some keys, and compares every reply with a model of them. Meanwhile, the scenario of the
//! topology ([`replication`], [`election`] or [`migration`]) injects one fault after another ([`schedule`]), and checks the [`limits`].
//!
//! | variable | default | meaning |
//! | --- | --- | --- |
//! | `DOVETAIL_SOAK_SECONDS` | none | the duration of the whole run; without it, a run has few rounds and injects each fault once |
//! | `DOVETAIL_SOAK_MB` | 12 | the size of the documents in the first round |
//! | `DOVETAIL_SOAK_PINS` | none | words such as `tiering=lz4,no` that restrict choices; `faults=` selects faults, and `skip=` leaves some out |
//! | `DOVETAIL_SERVER` | the one that cargo has built | the server, such as a release build; `dovetail-check` must be beside it |
//!
//! `DOVETAIL_SEED` repeats the choices, but not the timing.

mod documents;
mod election;
mod limits;
mod migration;
mod mixed;
mod node;
mod plan;
mod queues;
mod replication;
mod round;
mod schedule;
mod shard;
mod tables;
mod traffic;
mod worker;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{env, mem};

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::Setup;
use dovetail_tests::durable::{seed, setup};
use dovetail_tests::process::TempDir;
use dovetail_tests::setup::{ShortError, usable_pollers};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;

use plan::{Choices, Dimension};
use round::{MB, Round, SMALL_ROUND_BYTES, report};
use schedule::{Extent, FaultPins, Length};

/// The later rounds of a short run have this many kinds of faults, besides those for which their topology exists.
const FEW_FAULTS: usize = 1;

struct Run {
    seed: u64,
    start: Instant,
    duration: Option<Duration>,
    /// The size of the documents in the first round.
    first_bytes: u64,
    faults: FaultPins,
    plan: Vec<Choices>,
}

impl Run {
    fn from_environment() -> Result<Self> {
        let start = Instant::now();
        let mut dimensions = usable_dimensions()?;
        let mut faults = FaultPins::default();

        let known = [
            replication::fault_names(),
            election::fault_names(),
            migration::fault_names(),
        ]
        .concat();
        for word in (env::var("DOVETAIL_SOAK_PINS").unwrap_or_default()).split_whitespace() {
            let pinned = match word.split_once('=') {
                Some(("faults", list)) => faults.select(list, &known),
                Some(("skip", list)) => faults.skip(list, &known),
                Some((name, list)) => plan::pin(&mut dimensions, name, list),
                None => Err(anyhow::anyhow!("it has no `=`")),
            };
            pinned.with_context(|| format!("`{word}` in DOVETAIL_SOAK_PINS"))?;
        }

        let seed = seed()?;
        let megabytes = number_in("DOVETAIL_SOAK_MB")?.unwrap_or(0);
        Ok(Self {
            seed,
            start,
            duration: number_in("DOVETAIL_SOAK_SECONDS")?.map(Duration::from_secs),
            first_bytes: (megabytes * MB).max(SMALL_ROUND_BYTES),
            faults,
            plan: plan::cover(&dimensions, &mut SmallRng::seed_from_u64(seed)),
        })
    }

    /// Runs the rounds of the plan in the time that is given. A round that takes too long shortens the later ones.
    fn all_rounds(&self, duration: Duration) -> Result<()> {
        let mut done = 0;
        while done < self.plan.len() && self.start.elapsed() < duration {
            let left = duration.saturating_sub(self.start.elapsed());
            let rounds_left = u32::try_from(self.plan.len() - done)?;

            let is_large = done == 0 && self.first_bytes > SMALL_ROUND_BYTES;
            let (share, overtime) = if is_large && rounds_left > 1 {
                (left / 2, left / 5)
            } else {
                (left / rounds_left, Duration::ZERO)
            };
            self.round(done, Length::Timed { share, overtime })?;
            done += 1;
        }

        let covered = plan::count_pairs(&self.plan[..done]);
        report(&format!(
            "passed {done} of {} rounds in {} s, with {covered} of {} pairs of choices",
            self.plan.len(),
            self.start.elapsed().as_secs(),
            plan::count_pairs(&self.plan)
        ))
    }

    /// Runs one round of each topology that the first round does not have.
    fn other_topologies(&self) -> Result<()> {
        let mut seen = BTreeSet::from([self.plan[0].get("topology")]);
        for (index, choices) in self.plan.iter().enumerate() {
            // Training without a pause takes several times as long as all else.
            let is_slow = choices.get("value-compression-always") == "yes"
                && choices.get("value-compression") != "none";
            if !is_slow && seen.insert(choices.get("topology")) {
                self.round(index, Length::Faults(FEW_FAULTS))?;
            }
        }
        Ok(())
    }

    /// Runs a round. If it fails, its logs are kept, and the error says how to repeat it.
    fn round(&self, index: usize, length: Length) -> Result<()> {
        let logs = TempDir::new()?;
        let round = Round {
            number: index + 1,
            // A round that is repeated alone is the first of its run, and so gets this seed again.
            seed: self.seed.wrapping_add(index as u64),
            choices: self.plan[index].clone(),
            document_bytes: match index {
                0 => self.first_bytes,
                _ => SMALL_ROUND_BYTES,
            },
            extent: Extent::starting_now(length, self.faults.clone()),
            logs: logs.path().to_owned(),
        };

        let mut variables = format!(
            "DOVETAIL_SEED={} DOVETAIL_SOAK_MB={} DOVETAIL_SOAK_PINS='{}{}'",
            round.seed,
            round.document_bytes / MB,
            round.choices,
            self.faults
        );
        if let Length::Timed { share, overtime } = length {
            variables += &format!(
                " DOVETAIL_SOAK_SECONDS={}",
                (share + overtime).as_secs() + 1
            );
        }
        round.report(&variables)?;

        let outcome = round.run();
        if outcome.is_err() {
            // This keeps the folder.
            mem::forget(logs);
        }
        outcome.with_context(|| {
            let (number, logs) = (round.number, round.logs.display());
            format!("round {number} has failed. Its logs are in {logs}. To repeat it, run `soak::everything` with\n{variables}\n")
        })
    }
}

/// The choices that this machine and this build of the server have.
fn usable_dimensions() -> Result<Vec<Dimension>> {
    let mut pollers = Vec::new();
    for poller in usable_pollers() {
        if Setup::new(poller)?.is_some() {
            pollers.push(poller);
        }
    }
    ensure!(!pollers.is_empty(), "DOVETAIL_POLLERS allows no poller");
    pollers.sort_by_key(|&poller| poller != "epoll");

    let server = setup(0)?.start()?;
    let reply = server.client()?.say("CONFIG SET value-compression zstd")?;
    Ok(round::dimensions(&pollers, !reply.is_error()))
}

fn number_in(variable: &str) -> Result<Option<u64>> {
    let number = env::var(variable).ok().map(|text| text.parse());
    number.transpose().context(variable.to_owned())
}

/// The first round with every fault, or with `DOVETAIL_SOAK_SECONDS`, the whole run.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn everything_switched_on_survives_every_fault() -> Result<(), ShortError> {
    let run = Run::from_environment()?;
    match run.duration {
        Some(duration) => Ok(run.all_rounds(duration)?),
        None => Ok(run.round(0, Length::Faults(usize::MAX))?),
    }
}

#[test]
#[ignore = "needs a full run"]
fn other_topologies_survive_faults_with_random_features() -> Result<(), ShortError> {
    Ok(Run::from_environment()?.other_topologies()?)
}
