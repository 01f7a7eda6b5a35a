//! The parameters and the helpers that several benchmarks share.

use anyhow::{Context as _, Result};

pub(crate) use crate::experiment::parameters::{
    BYTES_OR_RANGE, CLIENTS, CORES, KEYS, PIPELINE, SECONDS, WORKLOAD,
};
use crate::load::{Client, Endpoint, Requests, SET};
use crate::parameters::{Parameter, Role};
use crate::record::{Metric, Row};
use crate::round::Trial;

pub(crate) const BYTES: Parameter<usize> = Parameter::new("bytes", "16", "value size in bytes")
    .within(0.0, 5e8)
    .with_role(Role::Data);
pub(crate) const RATE: Parameter<u32> = Parameter::new("rate", "60k", "SETs per second");

/// Writes `keys` strings whose lengths follow the parameter `bytes`. Returns the client that has written them.
pub(super) fn fill_strings(
    trial: Trial<'_>,
    server: impl Into<Endpoint>,
    keys: u32,
) -> Result<Client> {
    let mut client = Client::connect(server)?;
    client.repeat_command(keys, SET, trial.get(BYTES_OR_RANGE))?;
    Ok(client)
}

/// Makes SET requests that overwrite the keys of [`fill_strings`].
pub(super) fn sets(trial: Trial<'_>, keys: u32) -> Result<Requests> {
    Requests::of_command(SET, trial.get(BYTES_OR_RANGE), 1, keys, trial.seed)
}

pub(super) fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}

/// The row of `table` whose name is the value of the parameter `param`.
pub(super) fn chosen<T>(
    trial: Trial<'_>,
    param: Parameter<&str>,
    table: &'static [(&str, T)],
) -> Result<&'static T> {
    let name = trial.get(param);
    let row = table.iter().find(|row| row.0 == name);
    Ok(&row
        .with_context(|| format!("unknown {} '{name}'", param.name))?
        .1)
}

/// Returns the bytes per item: `after` minus `before`, divided by `count`. `None` if a reading is missing.
pub(super) fn growth_of_each(
    before: impl Into<Option<u64>>,
    after: impl Into<Option<u64>>,
    count: u32,
) -> Option<f64> {
    Some(after.into()?.saturating_sub(before.into()?) as f64 / f64::from(count))
}

/// The `metric` of each row that has the same load as `row` and that `is_wanted` accepts.
pub(super) fn values_beside<'a>(
    row: &'a Row,
    all: &'a [Row],
    metric: Metric,
    is_wanted: impl Fn(&Row) -> bool + 'a,
) -> impl Iterator<Item = f64> + 'a {
    let is_beside = move |other: &&Row| other.scenario == row.scenario && is_wanted(other);
    let others = all.iter().filter(is_beside);
    others.filter_map(move |other| other.get(metric))
}
