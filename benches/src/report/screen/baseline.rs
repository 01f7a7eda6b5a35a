//! The setup from which the advice starts: that of the recorded server, or else the default.

use super::ranking::cost_ratio;
use crate::measure::Verdict;
use crate::record::{Metric, Row, Section};

/// Among setups with the same guarantee, a change must save at least this percentage of some cost.
pub(crate) const WORTH_A_CHANGE_PERCENT: f64 = 10.0;

/// Whether `row` is certainly better than `other` in `metric`, and by enough to be worth a change.
pub(crate) fn saves_enough(row: &Row, other: &Row, metric: Metric) -> bool {
    cost_ratio(row, other, metric).is_some_and(|ratio| {
        ratio.verdict() == Verdict::Ahead
            && 100.0 * (1.0 - ratio.estimate) >= WORTH_A_CHANGE_PERCENT
    })
}

#[derive(Debug)]
pub(crate) struct Baseline {
    /// The name of its row.
    system: String,
    is_recorded: bool,
    /// Whether the timings may overrule it, or the usual choice for another need. They may not if the run was disturbed.
    pub(crate) allows_change: bool,
}

impl Baseline {
    pub(crate) fn new(section: &Section, recorded: Option<String>, default: &str) -> Self {
        Self {
            is_recorded: recorded.is_some(),
            system: recorded.unwrap_or_else(|| default.to_owned()),
            allows_change: section.load_warning().is_none(),
        }
    }

    pub(crate) fn is(&self, row: &Row) -> bool {
        row.system == self.system
    }

    /// Such as "rdb, the default".
    pub(crate) fn description(&self) -> String {
        let role = if self.is_recorded {
            "your present setup"
        } else {
            "the default"
        };
        format!("{}, {role}", self.system)
    }

    /// Such as "use quorum", or "keep async, the default".
    pub(crate) fn choose(&self, row: &Row) -> String {
        if self.is(row) {
            format!("keep {}", self.description())
        } else {
            format!("use {}", row.system)
        }
    }

    /// The `name` of a system for a table, with a mark if it is this one.
    pub(crate) fn marked(&self, name: &str) -> String {
        match (name == self.system, self.is_recorded) {
            (false, _) => name.to_owned(),
            (true, true) => format!("{name} (present)"),
            (true, false) => format!("{name} (default)"),
        }
    }

    /// The sentences that say when a change is advised, and what the table cannot mark. `costs` are those that count.
    pub(crate) fn rule(&self, rows: &[Row], costs: &str) -> String {
        let mut text = format!(
            "Among setups with the same guarantee, a change is advised only if it certainly saves {WORTH_A_CHANGE_PERCENT} % {costs}."
        );
        if !self.allows_change {
            text += " This run was disturbed, so its timings have not chosen among them.";
        }
        if self.is_recorded && !rows.iter().any(|row| self.is(row)) {
            text += &format!(
                " The recorded server uses {}, which was not measured.",
                self.system
            );
        }
        text
    }
}
