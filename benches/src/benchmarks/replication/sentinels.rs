//! The sentinels of `failover` and `consistency`.

use std::time::Duration;

use anyhow::{Context as _, Result};
use dovetail_testkit::{Replicated, Sentinels};

use crate::parameters::{Parameter, Scenario};
use crate::round::Trial;

pub(crate) const DOWN_AFTER: Parameter<u32> =
    Parameter::new("down-after", "1k", "Sentinel's down-after-milliseconds");

/// How long a primary is down before it is replaced, by the sentinels or by the benchmark.
pub(super) fn down_after(scenario: &Scenario) -> Duration {
    Duration::from_millis(scenario.get(DOWN_AFTER).into())
}

pub(super) const SENTINELS: usize = 3;

/// The name of the primary in the sentinels' configuration.
pub(crate) const NAME: &str = "lab";

/// Starts `count` sentinels, and waits until they know the replicas of `group`.
pub(crate) fn start(trial: Trial<'_>, group: &Replicated, count: usize) -> Result<Sentinels> {
    let nodes = trial.testbed.sentinels(trial.system, count)?;
    let down_after = trial.get(DOWN_AFTER);
    let directives = format!("sentinel down-after-milliseconds {NAME} {down_after}\n");
    Sentinels::acquainted(nodes, group, NAME, &directives).context("starting the sentinels")
}
