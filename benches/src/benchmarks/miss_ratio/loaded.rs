//! Turns the parameters of a benchmark into the traces to load.

use anyhow::{Context as _, Result};

use super::{
    COLUMNS, FORMAT, HEADER, SAMPLE, SEPARATOR, SKEW, TIME_UNIT, TRACE, TRACE_KEYS, TRACE_REQUESTS,
    TRACES,
};
use crate::parameters::{rounded_down, values_of};
use crate::round::Round;
use crate::trace::synthetic::Synthetic;
use crate::trace::{Sample, TextOptions, TraceSelection};

/// The traces that the round's parameters choose. `limit` is the most requests to take from a file, unless the parameter
/// `requests` allows fewer.
pub(crate) fn selection(round: &Round, limit: Option<u32>) -> Result<TraceSelection> {
    let scenario = round.scenarios().remove(0);

    let columns = scenario.get(COLUMNS).map(str::parse).transpose();
    let default = Synthetic::default();
    let requests = scenario.get(TRACE_REQUESTS);

    Ok(TraceSelection {
        folder: scenario.get(TRACES).map(Into::into),
        names: values_of(&round.params, TRACE.name).to_vec(),
        format: scenario.get(FORMAT),
        text: TextOptions {
            columns: columns.context("columns")?,
            separator: scenario.get(SEPARATOR),
            has_header: scenario.get(HEADER),
            time_unit: scenario.get(TIME_UNIT),
        },
        limit: requests.into_iter().chain(limit).min().map(u64::from),
        sample: scenario
            .get(SAMPLE)
            .and_then(|percent| Sample::new(rounded_down((percent * 1e4).round()), round.seed)),
        synthetic: Synthetic {
            keys: scenario.get(TRACE_KEYS).unwrap_or(default.keys),
            requests: requests.map_or(default.requests, |count| count as usize),
            skew: scenario.get(SKEW).unwrap_or(default.skew),
            seed: round.seed,
        },
    })
}
