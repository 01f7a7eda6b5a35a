//! Collects the results of a sweep, which arrive in any order, and puts them into the order of its parameters.
//!
//! The same entries come from the worker threads and from the journal, so a resumed sweep has the same rows as any other.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::relate_to_baselines;
use crate::measure::Machine;
use crate::record::{Row, SKIPPED, Section};
use crate::trace::{Source, Stamp, TraceStats};

/// Identifies a replay of a trace, by the indexes of its scenario and its policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Replay {
    pub(super) round: u32,
    pub(super) scenario: usize,
    pub(super) variant: usize,
}

/// What a sweep learns about a trace by reading it, before any replay.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Loaded {
    pub(super) stamp: Stamp,
    pub(super) stats: TraceStats,
    /// The number of results that make the trace finished.
    pub(super) replays: usize,
    /// Why scenarios are left out.
    pub(super) remarks: Vec<String>,
}

/// A step of a sweep.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Entry {
    /// The sweep has begun or resumed.
    Started(Machine),
    Loaded(Loaded),
    Replayed {
        trace: String,
        replay: Replay,
        row: Row,
    },
    Failed {
        trace: String,
        replay: Replay,
        error: String,
    },
    Skipped {
        trace: String,
        reason: String,
    },
}

impl Entry {
    /// Whether the entry stays out of the journal. A resumed sweep tries again, because a disk may have been full.
    pub(super) fn is_failure(&self) -> bool {
        matches!(self, Self::Failed { .. } | Self::Skipped { .. })
    }
}

/// The results of one trace.
#[derive(Clone, Debug)]
pub(super) struct TraceResults {
    pub(super) loaded: Loaded,
    /// The row or the error of each replay, until the trace is finished.
    pub(super) replays: BTreeMap<Replay, Result<Row, String>>,
    /// The rows with all their rounds, once the trace is finished.
    rows: Vec<Row>,
    pub(super) is_finished: bool,
}

impl TraceResults {
    /// Relates the policies of each round to each other, and merges the rounds.
    fn merge_rounds(&mut self) {
        let mut groups: BTreeMap<(usize, u32), (Vec<usize>, Vec<Row>)> = BTreeMap::new();
        let mut failures = BTreeMap::new();
        for (replay, result) in std::mem::take(&mut self.replays) {
            match result {
                Ok(row) => {
                    let (variants, rows) =
                        groups.entry((replay.scenario, replay.round)).or_default();
                    variants.push(replay.variant);
                    rows.push(row);
                }
                Err(error) => {
                    failures
                        .entry((replay.scenario, replay.variant))
                        .or_insert(error);
                }
            }
        }

        let mut merged: BTreeMap<(usize, usize), Row> = BTreeMap::new();
        for ((scenario, _), (variants, mut rows)) in groups {
            relate_to_baselines(&mut rows);
            for (variant, mut row) in variants.into_iter().zip(rows) {
                row.round_for_json();
                if let Some(earlier) = merged.get_mut(&(scenario, variant)) {
                    earlier.add_rounds(row);
                } else {
                    merged.insert((scenario, variant), row);
                }
            }
        }

        for (key, error) in failures {
            // The rounds that went well would be a biased sample.
            if let Some(row) = merged.get_mut(&key) {
                row.invalidate("a round has failed");
            }
            self.loaded.remarks.push(error);
        }
        self.rows = merged.into_values().collect();
    }
}

/// The results of all traces, by their names.
#[derive(Clone, Debug, Default)]
pub(super) struct Results {
    pub(super) traces: BTreeMap<String, TraceResults>,
    /// The reason for each trace that has no results.
    skipped: BTreeMap<String, String>,
    first_machine: Option<Machine>,
    has_several_machines: bool,
}

impl Results {
    pub(super) fn apply(&mut self, entry: Entry) {
        match entry {
            Entry::Started(machine) => match &self.first_machine {
                Some(first) if !self.traces.is_empty() => {
                    self.has_several_machines |= first.ensure_same(&machine).is_err();
                }
                _ => self.first_machine = Some(machine),
            },
            Entry::Loaded(loaded) => {
                let name = loaded.stats.trace.clone();
                let earlier = self.traces.remove(&name);
                let earlier = earlier.filter(|earlier| earlier.loaded.is_same_trace(&loaded));
                let results = earlier.unwrap_or(TraceResults {
                    loaded,
                    replays: BTreeMap::new(),
                    rows: Vec::new(),
                    is_finished: false,
                });
                self.traces.insert(name, results);
            }
            Entry::Replayed { trace, replay, row } => self.add(&trace, replay, Ok(row)),
            Entry::Failed {
                trace,
                replay,
                error,
            } => self.add(&trace, replay, Err(error)),
            Entry::Skipped { trace, reason } => {
                self.traces.remove(&trace);
                self.skipped.insert(trace, reason);
            }
        }
    }

    fn add(&mut self, trace: &str, replay: Replay, result: Result<Row, String>) {
        let Some(results) = self.traces.get_mut(trace) else {
            return;
        };
        results.replays.insert(replay, result);
        if results.replays.len() == results.loaded.replays {
            results.merge_rounds();
            results.is_finished = true;
        }
    }

    /// The results of `sources`, in their order.
    pub(super) fn into_section(mut self, sources: &[Source]) -> Section {
        let mut section = Section::default();
        for Source { name, .. } in sources {
            if let Some(reason) = self.skipped.get(name) {
                section.remarks.push(format!("{SKIPPED}{name}: {reason}"));
                continue;
            }
            let Some(mut results) = self.traces.remove(name) else {
                section.coverage.unfinished_traces += 1;
                continue;
            };
            if !results.is_finished {
                section.coverage.unfinished_traces += 1;
                results.merge_rounds();
            }
            section.traces.push(results.loaded.stats);
            section.remarks.extend(results.loaded.remarks);
            section.rows.extend(results.rows);
        }

        if self.has_several_machines {
            section.drop_cpu_times();
        }
        section
    }
}

impl Loaded {
    /// Whether the results of one are valid for the other.
    pub(super) fn is_same_trace(&self, other: &Self) -> bool {
        self.stamp == other.stamp && self.stats.has_same_requests(&other.stats)
    }
}
