//! Keeps traces from round to round, with the results that another round would only repeat.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, Result};

use super::replay::Outcome;
use crate::parameters::{Scenario, number, rounded_down, values_of};
use crate::round::Round;
use crate::trace::synthetic::{Synthetic, ensure_effect};
use crate::trace::{Format, Sample, TextOptions, Trace, TraceSelection};

/// The traces of one selection.
#[derive(Debug)]
pub(crate) struct Loaded {
    selection: TraceSelection,
    pub(crate) traces: Vec<Trace>,
    /// By the name of the system and the scenario.
    repeatable: Mutex<HashMap<(String, String), Outcome>>,
}

/// All selections that this process has loaded. Their requests are in temporary files, so they take little memory.
static LOADED: Mutex<Vec<Arc<Loaded>>> = Mutex::new(Vec::new());

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Loaded {
    /// The traces that the round's parameters choose. Only the first round reads them. Sets the parameter `trace` to
    /// their names. `limit` is the most requests to take from a file, unless the parameter `requests` allows fewer.
    pub(crate) fn for_round(round: &mut Round, limit: Option<u32>) -> Result<Arc<Self>> {
        let selection = selection(round, limit)?;
        let mut all = locked(&LOADED);
        let loaded = match all.iter().find(|loaded| loaded.selection == selection) {
            Some(loaded) => Arc::clone(loaded),
            None => {
                let loaded = Arc::new(Self {
                    traces: selection.load()?,
                    selection,
                    repeatable: Mutex::default(),
                });
                all.push(Arc::clone(&loaded));
                loaded
            }
        };

        let names = loaded.traces.iter().map(|trace| trace.name().to_owned());
        round.set_values("trace", names.collect());
        Ok(loaded)
    }

    /// The outcome that [`Self::remember`] has got for this system and scenario.
    pub(super) fn remembered(&self, system: &str, scenario: &Scenario) -> Option<Outcome> {
        let key = (system.to_owned(), scenario.to_string());
        locked(&self.repeatable).get(&key).copied()
    }

    pub(super) fn remember(&self, system: &str, scenario: &Scenario, outcome: Outcome) {
        let key = (system.to_owned(), scenario.to_string());
        locked(&self.repeatable).insert(key, outcome);
    }
}

fn selection(round: &Round, limit: Option<u32>) -> Result<TraceSelection> {
    let scenario = round.scenarios().remove(0);
    let whole = |param| scenario.given(param).map(|_| scenario.u32_of(param));
    let columns = scenario.given("columns").map(str::parse).transpose();
    let default = Synthetic::default();
    let decimal = |param| scenario.given(param).and_then(number);
    for param in ["keys", "skew"] {
        if scenario.given(param).is_some() {
            ensure_effect(param, values_of(&round.params, "trace"))?;
        }
    }

    Ok(TraceSelection {
        folder: scenario.given("traces").map(Into::into),
        names: values_of(&round.params, "trace").to_vec(),
        format: scenario.given("format").and_then(Format::named),
        text: TextOptions {
            columns: columns.context("columns")?,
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
