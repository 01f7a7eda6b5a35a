//! Ranks the systems of one scenario by one metric, round by round.

use super::Advice;
use crate::measure::{EQUAL_RATIO, Ratio, Verdict};
use crate::record::{Metric, MetricKind, Row};
use crate::report::bars::{Bar, Group};
use crate::report::{Table, number};

pub(crate) const TOO_FEW_ROUNDS: &str =
    "No verdict: that takes at least two backends and five rounds.";

/// How many times worse `row` is than `reference` in `metric`. `None` if one has a flaw or too few rounds.
pub(crate) fn cost_ratio(row: &Row, reference: &Row, metric: Metric) -> Option<Ratio> {
    if row.flaw().is_some() || reference.flaw().is_some() {
        return None;
    }
    let (own, other) = (row.series(metric)?, reference.series(metric)?);
    match own.kind {
        MetricKind::HigherIsBetter => Ratio::of(&other.values, &own.values),
        _ => Ratio::of(&own.values, &other.values),
    }
}

/// Whether `row` is certainly better than `other` in `metric`, and by more than 5 %.
pub(crate) fn is_ahead(row: &Row, other: &Row, metric: Metric) -> bool {
    let is_notable =
        |ratio: Ratio| ratio.verdict() == Verdict::Ahead && ratio.estimate * EQUAL_RATIO < 1.0;
    cost_ratio(row, other, metric).is_some_and(is_notable)
}

/// The bars of the cost `metric`, multiplied by `factor`, from the lowest on. Those of the recommended systems have a colour.
pub(crate) fn bars(
    title: &str,
    rows: &[Row],
    (metric, factor): (Metric, f64),
    advice: &Advice,
) -> Group {
    let bar = |row: &Row| {
        let value = row.get(metric).filter(|_| row.flaw().is_none())?;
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
pub(crate) struct Intervals {
    pub(crate) caption: String,
    pub(crate) table: Table,
}

impl Intervals {
    /// A table with this `header`, whose cells come from [`Self::cell`].
    pub(crate) fn new(reference: &str, header: &[&str]) -> Self {
        Self {
            caption: format!(
                "Each figure divided by that of {reference} in the same round, with its confidence interval. A question mark \
                 means that the interval allows both no difference and one of more than 5 %."
            ),
            table: Table::new(header),
        }
    }

    /// A line for each row but the reference of the `advice`, and a column for each pair of a heading and a metric.
    pub(crate) fn of(rows: &[Row], advice: &Advice, columns: &[(&str, Metric)]) -> Option<Self> {
        let reference = advice.reference(rows)?;
        let columns = Vec::from_iter(
            columns
                .iter()
                .filter(|(_, metric)| reference.series(*metric).is_some()),
        );
        let header = Vec::from_iter(
            [""].into_iter()
                .chain(columns.iter().map(|(heading, _)| *heading)),
        );

        let mut intervals = Self::new(&reference.system, &header);
        for row in rows.iter().filter(|row| row.system != reference.system) {
            let cells = columns
                .iter()
                .map(|(_, metric)| Self::cell(cost_ratio(row, reference, *metric)));
            intervals
                .table
                .row([row.system.clone()].into_iter().chain(cells).collect());
        }
        Some(intervals)
    }

    pub(crate) fn cell(ratio: Option<Ratio>) -> String {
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
pub(crate) fn ratio_text(ratio: Ratio) -> String {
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
pub(crate) struct Ranking<'a> {
    pub(crate) best: &'a Row,
    /// From the second best to the worst.
    pub(crate) others: Vec<(&'a Row, Ratio)>,
}

impl<'a> Ranking<'a> {
    /// Leaves out rows with a flaw, and references. `None` unless two rows with enough rounds remain.
    pub(crate) fn by(rows: impl IntoIterator<Item = &'a Row>, metric: Metric) -> Option<Self> {
        let competes = |row: &&Row| !row.kind.is_null() && cost_ratio(row, row, metric).is_some();
        let rows = Vec::from_iter(rows.into_iter().filter(competes));
        let best = rows.iter().copied().reduce(|best, row| {
            let is_better = cost_ratio(row, best, metric).is_some_and(|ratio| ratio.estimate < 1.0);
            if is_better { row } else { best }
        })?;

        let others = rows.into_iter().filter(|row| row.system != best.system);
        let mut others =
            Vec::from_iter(others.filter_map(|row| Some((row, cost_ratio(row, best, metric)?))));
        others.sort_by(|(_, one), (_, other)| one.estimate.total_cmp(&other.estimate));
        (!others.is_empty()).then_some(Self { best, others })
    }

    /// `None` for the best system, and for one that is not ranked.
    pub(crate) fn ratio_of(&self, system: &str) -> Option<Ratio> {
        let found = self.others.iter().find(|(row, _)| row.system == system);
        found.map(|(_, ratio)| *ratio)
    }
}
