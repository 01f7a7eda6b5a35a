//! Ranks the systems of one scenario by one metric, round by round.

use super::Advice;
use crate::measure::{EQUAL_RATIO, Ratio, Verdict};
use crate::record::{MetricKind, Row};
use crate::report::bars::{Bar, Group};
use crate::report::{Table, number};

pub(super) const TOO_FEW_ROUNDS: &str =
    "No verdict: that takes at least two backends and five rounds.";

/// How many times worse `row` is than `reference` in the metric `label`. `None` if one is invalid or has too few rounds.
pub(super) fn cost_ratio(row: &Row, reference: &Row, label: &str) -> Option<Ratio> {
    if row.invalid.is_some() || reference.invalid.is_some() {
        return None;
    }
    let (own, other) = (row.metric(label)?, reference.metric(label)?);
    match own.kind {
        MetricKind::HigherIsBetter => Ratio::of(&other.values, &own.values),
        _ => Ratio::of(&own.values, &other.values),
    }
}

/// Whether `row` is certainly better than `other` in the metric `label`, and by more than 5 %.
pub(super) fn is_ahead(row: &Row, other: &Row, label: &str) -> bool {
    let is_notable =
        |ratio: Ratio| ratio.verdict() == Verdict::Ahead && ratio.estimate * EQUAL_RATIO < 1.0;
    cost_ratio(row, other, label).is_some_and(is_notable)
}

/// The bars of the cost `label`, multiplied by `factor`, from the lowest on. Those of the recommended systems have a colour.
pub(super) fn bars(
    title: &str,
    rows: &[Row],
    (label, factor): (&str, f64),
    advice: &Advice,
) -> Group {
    let bar = |row: &Row| {
        let value = row.value_of(label).filter(|_| row.invalid.is_none())?;
        Some(Bar::plain(
            &row.system,
            factor * value,
            advice.is_choice(row),
        ))
    };
    let mut bars = Vec::from_iter(rows.iter().filter_map(bar));
    bars.sort_by(|one, other| one.value.total_cmp(&other.value));
    Group {
        title: title.to_owned(),
        note: "lower is better".to_owned(),
        scale: None,
        bars,
    }
}

/// The ratios of all systems to one reference, with their intervals.
pub(super) struct Intervals {
    pub(super) caption: String,
    pub(super) table: Table,
}

impl Intervals {
    /// A table with this `header`, whose cells come from [`Self::cell`].
    pub(super) fn new(reference: &str, header: &[&str]) -> Self {
        Self {
            caption: format!(
                "Each figure divided by that of {reference} in the same round, with its confidence interval. A question mark \
                 means that the interval allows both no difference and one of more than 5 %."
            ),
            table: Table::new(header),
        }
    }

    /// A line for each row but the reference of the `advice`, and a column for each pair of a heading and a label.
    pub(super) fn of(rows: &[Row], advice: &Advice, columns: &[(&str, &str)]) -> Option<Self> {
        let reference = advice.reference(rows)?;
        let columns = Vec::from_iter(
            columns
                .iter()
                .filter(|(_, label)| reference.metric(label).is_some()),
        );
        let header = Vec::from_iter(
            [""].into_iter()
                .chain(columns.iter().map(|(heading, _)| *heading)),
        );

        let mut intervals = Self::new(&reference.system, &header);
        for row in rows.iter().filter(|row| row.system != reference.system) {
            let cells = columns
                .iter()
                .map(|(_, label)| Self::cell(cost_ratio(row, reference, label)));
            intervals
                .table
                .row([row.system.clone()].into_iter().chain(cells).collect());
        }
        Some(intervals)
    }

    pub(super) fn cell(ratio: Option<Ratio>) -> String {
        match ratio {
            // The reference has none of this cost.
            Some(ratio) if ratio.high > 1e6 => "more".to_owned(),
            Some(ratio) if ratio.verdict() == Verdict::Undecided => {
                format!("{}?", ratio_text(ratio))
            }
            Some(ratio) => ratio_text(ratio),
            None => "-".to_owned(),
        }
    }
}

/// Formats a ratio with its interval: `1.12 (1.08-1.15)`.
fn ratio_text(ratio: Ratio) -> String {
    let [estimate, low, high] = [ratio.estimate, ratio.low, ratio.high].map(|value| {
        if value < 1.0 {
            format!("{value:.2}")
        } else {
            number(value)
        }
    });
    format!("{estimate} ({low}-{high})")
}

/// The system with the best estimate, and how the others compare with it.
pub(super) struct Ranking<'a> {
    pub(super) best: &'a Row,
    /// From the second best to the worst.
    pub(super) others: Vec<(&'a Row, Ratio)>,
}

impl<'a> Ranking<'a> {
    /// Leaves out invalid rows and references. `None` unless two rows with enough rounds remain.
    pub(super) fn by(rows: impl IntoIterator<Item = &'a Row>, label: &str) -> Option<Self> {
        let competes = |row: &&Row| !row.kind.is_null() && cost_ratio(row, row, label).is_some();
        let rows = Vec::from_iter(rows.into_iter().filter(competes));
        let best = rows.iter().copied().reduce(|best, row| {
            let is_better = cost_ratio(row, best, label).is_some_and(|ratio| ratio.estimate < 1.0);
            if is_better { row } else { best }
        })?;

        let others = rows.into_iter().filter(|row| row.system != best.system);
        let mut others =
            Vec::from_iter(others.filter_map(|row| Some((row, cost_ratio(row, best, label)?))));
        others.sort_by(|(_, one), (_, other)| one.estimate.total_cmp(&other.estimate));
        (!others.is_empty()).then_some(Self { best, others })
    }

    /// `None` for the best system, and for one that is not ranked.
    pub(super) fn ratio_of(&self, system: &str) -> Option<Ratio> {
        let found = self.others.iter().find(|(row, _)| row.system == system);
        found.map(|(_, ratio)| *ratio)
    }
}
