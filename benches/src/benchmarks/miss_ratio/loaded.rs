//! Turns the parameters of a benchmark into the traces to load.

use anyhow::{Context as _, Result};

use crate::parameters::{number, rounded_down, values_of};
use crate::round::Round;
use crate::trace::synthetic::Synthetic;
use crate::trace::{Format, Sample, TextOptions, TraceSelection};

/// The traces that the round's parameters choose. `limit` is the most requests to take from a file, unless the parameter
/// `requests` allows fewer.
pub(crate) fn selection(round: &Round, limit: Option<u32>) -> Result<TraceSelection> {
    let scenario = round.scenarios().remove(0);
    let whole = |param| scenario.given(param).map(|_| scenario.u32_of(param));
    let columns = scenario.given("columns").map(str::parse).transpose();
    let default = Synthetic::default();
    let decimal = |param| scenario.given(param).and_then(number);

    Ok(TraceSelection {
        folder: scenario.given("traces").map(Into::into),
        names: values_of(&round.params, "trace").to_vec(),
        format: scenario.given("format").and_then(Format::named),
        text: TextOptions {
            columns: columns.context("columns")?,
            separator: scenario.given("separator").map(str::parse).transpose()?,
            has_header: scenario.given("header").map(|answer| answer == "yes"),
        },
        limit: whole("requests")
            .into_iter()
            .chain(limit)
            .min()
            .map(u64::from),
        sample: decimal("sample")
            .and_then(|percent| Sample::new(rounded_down((percent * 1e4).round()), round.seed)),
        synthetic: Synthetic {
            keys: whole("keys").unwrap_or(default.keys),
            requests: whole("requests").map_or(default.requests, |count| count as usize),
            skew: decimal("skew").unwrap_or(default.skew),
            seed: round.seed,
        },
    })
}
