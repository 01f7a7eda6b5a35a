//! The parameter `phases`: a load that changes over time, such as `2 ; 1 rate=200k ; 3`.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};

use super::parameters::{ARRIVALS, DISTRIBUTION, RATE, SECONDS, WORKLOAD};
use crate::load::{Distribution, Load, Mix, Phase, Schedule, Workload};
use crate::parameters::{Parameter, Scenario, number, rounded_down};
use crate::record::add_new;
use crate::round::Trial;

pub(crate) const PHASES: Parameter<Option<&str>> = Parameter::new(
    "phases",
    "",
    "a load that changes, such as '2 ; 1 rate=200k ; 3': the seconds of each phase, and its own rate, workload, \
     distribution or hot-keys",
)
.checked_by(|text| parse(text).map(|_| text.to_owned()))
.instead_of(SECONDS);

/// Separates phases, and events.
pub(super) const SEPARATOR: &str = " ; ";

/// The rate of a closed loop.
const MAX_RATE: &str = "max";

/// A phase as the user has written it. What it leaves out comes from the parameters of the run.
#[derive(Debug, Default, PartialEq)]
struct Written {
    length: Duration,
    /// All but the length.
    text: String,
    /// It is infinite for a closed loop.
    rate: Option<f64>,
    workload: Option<String>,
    distribution: Option<Distribution>,
    /// The percentage of the ranking by which the hot keys move.
    hot_percent: f64,
}

fn parse(text: &str) -> Result<Vec<Written>> {
    let phase =
        |text: &str| Written::parse(text.trim()).with_context(|| format!("in the phase '{text}'"));
    text.split(SEPARATOR).map(phase).collect()
}

/// A time such as `2` or `0.5s` at the start of a phase or an event, and the text after it.
pub(super) fn split_seconds(text: &str) -> Result<(Duration, &str)> {
    let (first, rest) = text.split_once(' ').unwrap_or((text, ""));
    let seconds = first
        .trim_suffix('s')
        .parse()
        .ok()
        .filter(|seconds| (0.0..=1e6).contains(seconds));
    let seconds = seconds
        .with_context(|| format!("'{first}' is not a number of seconds, such as 2 or 0.5"))?;
    ensure!(
        rest.split(' ')
            .all(|word| !word.starts_with(';') && !word.ends_with(';'))
            || rest.contains(['"', '\'']),
        "write a space before and after each ';'"
    );
    Ok((Duration::from_secs_f64(seconds), rest.trim_start()))
}

impl Written {
    fn parse(text: &str) -> Result<Self> {
        let (length, rest) = split_seconds(text)?;
        ensure!(!length.is_zero(), "a phase needs a length above 0");
        let mut phase = Self {
            length,
            text: rest.to_owned(),
            ..Self::default()
        };

        for word in shlex::split(rest).context("a quote is not closed")? {
            match word.split_once('=') {
                Some((name, MAX_RATE)) if name == RATE.name => phase.rate = Some(f64::INFINITY),
                Some((name, rate)) if name == RATE.name => {
                    let rate = number(rate).filter(|rate| (0.0..=1e8).contains(rate));
                    phase.rate = Some(rate.context("a rate is a number from 0 to 100M, or max")?);
                }
                Some((name, workload)) if name == WORKLOAD.name => {
                    let is_mix = Workload::parse(workload, 1)?.is_plain_mix();
                    ensure!(is_mix, "the workload of a phase must be a command or a mix");
                    phase.workload = Some(workload.to_owned());
                }
                Some((name, text)) if name == DISTRIBUTION.name => {
                    phase.distribution = Some(text.parse()?)
                }
                Some(("hot-keys", share)) => {
                    let percent = share
                        .strip_suffix('%')
                        .and_then(number)
                        .filter(|percent| *percent < 100.0);
                    phase.hot_percent =
                        percent.context("hot-keys takes a percentage below 100, such as 50%")?;
                }
                _ => bail!("'{word}' is none of rate=, workload=, distribution= and hot-keys="),
            }
        }
        Ok(phase)
    }

    /// Its mix. The data that this needs becomes part of the `load`.
    fn mix(&self, load: &mut Load) -> Result<Mix> {
        let changes_mix =
            self.workload.is_some() || self.distribution.is_some() || self.hot_percent > 0.0;
        ensure!(
            !changes_mix || load.workload.is_plain_mix(),
            "with YCSB and pubsub, a phase can change only the rate"
        );

        let mut mix = Mix::of(&load.workload, load.distribution);
        if let Some(text) = &self.workload {
            let workload = Workload::parse(text, load.sizes)?;
            mix = Mix::of(&workload, load.distribution);
            add_new(&mut load.workload.preloads, workload.preloads);
        }
        mix.distribution = self.distribution.unwrap_or(mix.distribution);
        mix.hot_rank = rounded_down(f64::from(load.keys) * self.hot_percent / 100.0);
        ensure!(
            self.hot_percent == 0.0 || mix.distribution != Distribution::Uniform,
            "uniform keys have no hot ones to move: add distribution=zipf"
        );
        Ok(mix)
    }
}

fn written_in(scenario: &Scenario) -> Result<Vec<Written>> {
    let only = || Written {
        length: scenario.get(SECONDS),
        ..Written::default()
    };
    scenario.get(PHASES).map_or_else(|| Ok(vec![only()]), parse)
}

/// Whether each phase has a rate of its own.
pub(crate) fn have_rates(scenario: &Scenario) -> bool {
    written_in(scenario).is_ok_and(|all| all.iter().all(|phase| phase.rate.is_some()))
}

/// Whether some phase has a workload of its own.
pub(super) fn have_workloads(scenario: &Scenario) -> bool {
    written_in(scenario).is_ok_and(|all| all.iter().any(|phase| phase.workload.is_some()))
}

/// Gives the load the phases of the scenario, or else a single one.
pub(super) fn add_to(load: &mut Load, trial: Trial<'_>) -> Result<()> {
    let mut start = Duration::ZERO;
    for (written, number) in written_in(trial.scenario)?.into_iter().zip(0_u64..) {
        let rate = written.rate.or(trial.get(RATE).map(f64::from));
        // Rounds and threads vary the lower bits of the seed.
        let seed = trial.seed ^ (number << 44);
        let schedule = |rate| Schedule::new(rate, trial.get(ARRIVALS), written.length, seed);
        let phase = Phase {
            name: match written.text.as_str() {
                "" => format!("phase {}", number + 1),
                text => text.to_owned(),
            },
            time: start..start + written.length,
            schedule: rate.filter(|rate| rate.is_finite()).map(schedule),
            mix: written.mix(load)?,
        };
        start = phase.time.end;
        load.phases.push(phase);
    }
    load.pace = load.phases[0].pace();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phase_has_a_length_and_what_it_changes() {
        let phases =
            parse("2 ; 0.5s rate=20k hot-keys=50% 'workload=GET a' ; 1 rate=max distribution=zipf")
                .unwrap();
        let lengths = Vec::from_iter(phases.iter().map(|phase| phase.length.as_millis()));
        assert_eq!(lengths, [2_000, 500, 1_000]);
        let rates = Vec::from_iter(phases.iter().map(|phase| phase.rate));
        assert_eq!(rates, [None, Some(2e4), Some(f64::INFINITY)]);
        assert_eq!(
            (phases[1].workload.as_deref(), phases[1].hot_percent),
            (Some("GET a"), 50.0)
        );
    }

    #[test]
    fn mistakes_are_named() {
        for (text, part) in [
            ("rate=5", "not a number of seconds"),
            ("0", "above 0"),
            ("1 rate=5; 2", "space before"),
            ("1 clients=5", "none of"),
            ("1 rate=fast", "or max"),
            ("1 hot-keys=5", "50%"),
            ("1 workload=ycsb-a", "a command or a mix"),
        ] {
            let error = format!("{:#}", parse(text).unwrap_err());
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
