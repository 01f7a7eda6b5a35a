//! The rows of an experiment, as a verdict reads them.

use std::fmt;

use anyhow::{Context as _, Result, bail, ensure};

use crate::measure::{MIN_ROUNDS, Ratio, Stats};
use crate::parameters::{Parameter, number};
use crate::record::{Metric, Row, distinct};
use crate::report::thousands;
use crate::report::timeline::{Lane, LaneGroup};

/// All rows of one experiment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Results<'a>(pub(crate) &'a [Row]);

/// The values of one metric in one row, one for each round. It is displayed as its median.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample<'a>(&'a [f64]);

impl<'a> Results<'a> {
    /// The rows that `selector` describes. A word such as `idle=5k` selects by a parameter, and any other word by the
    /// server or by the value of a setting: `poll` selects the rows with `poller=poll`.
    pub(crate) fn selected(self, selector: &str) -> impl Iterator<Item = &'a Row> {
        let is_selected = |row: &&Row| selector.split_whitespace().all(|word| selects(word, row));
        self.0.iter().filter(is_selected)
    }

    /// The metric of the first row that `selector` describes.
    ///
    /// Fails if there is no such row, if it is invalid or saturated, or if it has too few rounds for a verdict.
    pub(crate) fn sample(&self, selector: &str, metric: Metric) -> Result<Sample<'a>> {
        let row = self.selected(selector).next();
        let row = row.with_context(|| format!("'{selector}' was not measured"))?;
        if let Some(reason) = row.flaw() {
            bail!("'{selector}' is invalid: {reason}");
        }
        let found = row.series(metric);
        let found = found.with_context(|| format!("'{selector}' has no '{metric}'"))?;
        ensure!(
            found.values.len() >= MIN_ROUNDS,
            "it needs at least {MIN_ROUNDS} rounds"
        );
        Ok(Sample(&found.values))
    }

    /// The lanes of a timeline: a group for each value of `param`, whose `title` is made from its first row.
    pub(crate) fn lanes_by<T>(
        self,
        param: Parameter<T>,
        title: fn(&Row) -> String,
        lane: fn(&Row) -> Option<Lane>,
    ) -> Vec<LaneGroup> {
        let group = |value: &str| {
            let rows = || {
                self.0
                    .iter()
                    .filter(|row| row.scenario.text(param) == value)
            };
            Some(LaneGroup {
                title: title(rows().next()?),
                lanes: rows().filter_map(lane).collect(),
            })
        };
        let values = distinct(self.0.iter().map(|row| row.scenario.text(param)));
        values.into_iter().filter_map(group).collect()
    }

    /// The smallest and the largest value of a numeric parameter, as they are written in a selector.
    pub(crate) fn extremes<T>(&self, param: Parameter<T>) -> Result<(&'a str, &'a str)> {
        let texts = self.0.iter().map(|row| row.scenario.text(param));
        let values = texts.filter_map(|text| Some((number(text)?, text)));
        let order = |one: &(f64, &str), other: &(f64, &str)| one.0.total_cmp(&other.0);
        let ends = values.clone().min_by(order).zip(values.max_by(order));
        let (least, most) =
            ends.with_context(|| format!("no row has the parameter '{}'", param.name))?;
        Ok((least.1, most.1))
    }
}

/// The index of the round in which `metric` had its median. Timelines show that round.
pub(super) fn median_round(row: &Row, metric: Metric) -> Option<usize> {
    let values = row.rounds(metric);
    let mut order = Vec::from_iter(0..values.len());
    order.sort_by(|&one, &other| values[one].total_cmp(&values[other]));
    order.get(order.len() / 2).copied()
}

/// Formats a value for a sentence: with two significant digits, or as a whole number if it has more.
pub(super) fn rounded(value: f64) -> String {
    let decimals = match value.abs() {
        size if size == 0.0 || size >= 9.95 => 0,
        size if size >= 0.995 => 1,
        size if size >= 0.0995 => 2,
        _ => 3,
    };
    thousands(&format!("{value:.decimals$}"))
}

fn selects(word: &str, row: &Row) -> bool {
    match word.split_once('=') {
        Some((param, value)) => row.scenario.given(param) == Some(value),
        None => row.system_columns().pairs().any(|(_, value)| value == word),
    }
}

impl Sample<'_> {
    pub(crate) fn median(self) -> f64 {
        Stats::of(self.0.iter().copied()).median
    }

    /// The highest value of all rounds.
    pub(crate) fn max(self) -> f64 {
        Stats::of(self.0.iter().copied()).high
    }

    /// Whether the values are more than `factor` times those of `other` in the same rounds, and the difference is significant.
    pub(crate) fn exceeds(self, other: Self, factor: f64) -> bool {
        Ratio::of(self.0, other.0).is_some_and(|ratio| ratio.estimate > factor && ratio.low > 1.0)
    }
}

impl fmt::Display for Sample<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&rounded(self.median()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::steady_row;
    use crate::record::Unit;
    use crate::record::row::row;

    const US: Metric = Metric::lower_is_better("us", Unit::Number);

    #[test]
    fn selector_takes_whole_words_and_refuses_rows_that_prove_nothing() {
        let mut rows = [
            steady_row("idle=5k", "poller=epoll", US, 1.0),
            steady_row("idle=5k", "poller=poll", US, 2000.0),
            steady_row("idle=10", "poller=poll", US, 3.0),
            row("idle=10", "poller=select", US, &[1.0]),
        ];
        rows[2].invalidate("errors");
        let results = Results(&rows);
        let text = |selector| match results.sample(selector, US) {
            Ok(sample) => sample.to_string(),
            Err(error) => error.to_string(),
        };
        assert_eq!(text("poll idle=5k"), "2,000");
        assert_eq!(text("poll idle=10"), "'poll idle=10' is invalid: errors");
        assert_eq!(text("select"), "it needs at least 5 rounds");
        assert_eq!(text("kqueue"), "'kqueue' was not measured");
        assert_eq!(
            results
                .extremes(crate::experiment::parameters::IDLE)
                .unwrap(),
            ("10", "5k")
        );
    }

    #[test]
    fn difference_within_the_noise_exceeds_nothing() {
        let low = Sample(&[1.0, 1.0, 1.0, 9.0, 9.0]);
        assert!(!Sample(&[0.5, 0.5, 5.0, 5.0, 5.0]).exceeds(low, 2.0));
        assert!(Sample(&[10.0; 5]).exceeds(low, 2.0));
        assert!(!Sample(&[10.0; 5]).exceeds(low, 20.0));
    }
}
