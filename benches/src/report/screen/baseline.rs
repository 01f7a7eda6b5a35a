//! The setup from which the advice starts: that of the recorded server, or else the default.
//!
//! Invariants: 1. there is advice only if that setup or the default was measured, and the run was not disturbed; 2. the
//! advice does not depend on the order of the rows.

use super::ranking::cost_ratio;
use super::{Advice, other_settings};
use crate::measure::Verdict;
use crate::record::{Metric, Row, Section};
use crate::server::{Kind, variants};

/// Among setups with the same guarantee, a change must save at least this percentage of some cost.
pub(crate) const WORTH_A_CHANGE_PERCENT: f64 = 10.0;

/// Whether `row` is certainly better than `other` in `metric`, and by enough to be worth a change.
pub(crate) fn saves_enough(row: &Row, other: &Row, metric: Metric) -> bool {
    cost_ratio(row, other, metric).is_some_and(|ratio| {
        ratio.verdict() == Verdict::Ahead
            && 100.0 * (1.0 - ratio.estimate) >= WORTH_A_CHANGE_PERCENT
    })
}

/// The `advice`, unless it chooses a setup from a disturbed run.
pub(crate) fn unless_disturbed(section: &Section, advice: Advice) -> Advice {
    if advice.choices.is_empty() || section.load_warning().is_none() {
        return advice;
    }
    Advice::without_verdict("No verdict, because other programs disturbed the run.")
}

/// The rows in an order that does not depend on the command line. Of rows that are equally good, the first is advised, so
/// those come first that change only the compared `parameter`.
pub(crate) fn in_fixed_order(section: &Section, rows: &[Row], parameter: &str) -> Vec<Row> {
    let mut rows = rows.to_vec();
    rows.sort_by_cached_key(|row| (!changes_nothing_else(section, row, parameter), row.key()));
    rows
}

/// Whether the settings in which the rows differ, apart from `parameter`, are the present or the default ones.
pub(crate) fn changes_nothing_else(section: &Section, row: &Row, parameter: &str) -> bool {
    let others = other_settings(section, row, parameter);
    others
        .pairs()
        .all(|(param, value)| variants::is_present(param, value, &section.recorded_directives))
}

#[derive(Debug)]
pub(crate) struct Baseline<'a> {
    section: &'a Section,
    /// The compared parameter, and the value that the baseline has.
    parameter: &'static str,
    value: String,
    is_recorded: bool,
    /// The values of the parameter that are defaults. The first is that of a server without a configuration.
    defaults: Vec<String>,
    /// The name of its row, if it was measured.
    name: Option<String>,
}

impl<'a> Baseline<'a> {
    /// `rows` are those of the section, with their names on the screen.
    pub(crate) fn new(
        section: &'a Section,
        rows: &[Row],
        parameter: &'static str,
        recorded: Option<String>,
        defaults: &[&str],
    ) -> Self {
        let mut baseline = Self {
            section,
            parameter,
            is_recorded: recorded.is_some(),
            value: recorded.unwrap_or_else(|| defaults[0].to_owned()),
            defaults: crate::parameters::owned(defaults),
            name: None,
        };
        baseline.name = rows
            .iter()
            .find(|row| baseline.is(row))
            .map(|row| row.system.clone());
        baseline
    }

    pub(crate) fn is(&self, row: &Row) -> bool {
        self.has_value(row, &self.value)
    }

    pub(crate) fn is_default(&self, row: &Row) -> bool {
        self.defaults.iter().any(|value| self.has_value(row, value))
    }

    /// Whether the row has this value of the compared parameter, and changes nothing else.
    fn has_value(&self, row: &Row, value: &str) -> bool {
        matches!(row.kind, Kind::Dovetail(_))
            && row.settings.given(self.parameter) == Some(value)
            && changes_nothing_else(self.section, row, self.parameter)
    }

    /// Whether the advice may start from this row.
    pub(crate) fn is_reference(&self, row: &Row) -> bool {
        row.flaw().is_none() && (self.is(row) || self.is_default(row))
    }

    /// The `advice`, or the reason why the `rows` allow none.
    pub(crate) fn checked(&self, advice: Advice, rows: &[Row]) -> Advice {
        if advice.choices.is_empty() || rows.iter().any(|row| self.is_reference(row)) {
            unless_disturbed(self.section, advice)
        } else {
            self.unmeasured()
        }
    }

    pub(crate) fn unmeasured(&self) -> Advice {
        let (parameter, default) = (self.parameter, &self.defaults[0]);
        Advice::without_verdict(format!(
            "No verdict, because the default has no valid result. Have {default} among the values of {parameter}=, and the \
             default among those of each other setting that you compare."
        ))
    }

    /// Such as "async, the default".
    pub(crate) fn description(&self) -> String {
        let role = if self.is_recorded {
            "your present setup"
        } else {
            "the default"
        };
        format!("{}, {role}", self.name.as_ref().unwrap_or(&self.value))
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
        match (self.name.as_deref() == Some(name), self.is_recorded) {
            (false, _) => name.to_owned(),
            (true, true) => format!("{name} (present)"),
            (true, false) => format!("{name} (default)"),
        }
    }

    /// The sentences that say when a change is advised, and what the table cannot mark. `costs` are those that count.
    pub(crate) fn rule(&self, costs: &str) -> String {
        let mut text = format!(
            "Among setups with the same guarantee, a change is advised only if it certainly saves {WORTH_A_CHANGE_PERCENT} % {costs}."
        );
        if self.is_recorded && self.name.is_none() {
            text += &format!(
                " The recorded server uses {}, which was not measured.",
                self.value
            );
        }
        text
    }
}
