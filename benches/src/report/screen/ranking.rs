//! Ranks the systems of one scenario by one metric, round by round.

use crate::measure::{Ratio, Verdict};
use crate::record::{MetricKind, Row};
use crate::report::number;

pub(super) const TOO_FEW_ROUNDS: &str =
    "No verdict: that needs two backends with five valid rounds.";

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

/// Formats a ratio with its interval: `1.12 (1.08-1.15)`.
pub(super) fn ratio_text(ratio: Ratio) -> String {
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

    /// The other systems that have this `verdict`.
    pub(super) fn with_verdict(&self, verdict: Verdict) -> Vec<&'a str> {
        let found = self
            .others
            .iter()
            .filter(|(_, ratio)| ratio.verdict() == verdict);
        found.map(|(row, _)| row.system.as_str()).collect()
    }

    /// The ratio and the verdict of `system`, for a table.
    pub(super) fn cell(&self, system: &str) -> String {
        match self.ratio_of(system) {
            Some(ratio) => format!("{} {}", ratio_text(ratio), ratio.verdict().text()),
            None if system != self.best.system => "-".to_owned(),
            None if self.with_verdict(Verdict::Behind).len() == self.others.len() => {
                "1.00 ahead".to_owned()
            }
            None => "1.00 reference".to_owned(),
        }
    }
}
