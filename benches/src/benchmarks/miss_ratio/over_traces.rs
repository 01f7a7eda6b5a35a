//! Summaries over all traces: how each policy compares with FIFO and Belady.

use super::{
    ABOVE_FIFO, AGAINST_FIFO, BELOW_BELADY, CACHE, CPU, CacheSize, GAP, MEMORY, MISS_RATIO,
    MOST_STEPS, TRACE, TRACES,
};
use crate::parameters::Scenario;
use crate::record::{Metric, Row, Section, Unit, distinct};
use crate::report::boxes::{BoxPlot, Distribution};
use crate::report::comparison::{Comparison, Line, Score, comparisons};
use crate::report::look::Subject;
use crate::report::style::Style;
use crate::report::{Table, optional};

/// Compares the misses of each policy with those of FIFO, for each cache size. Each trace contributes one value: the
/// median of its rounds. `None` unless several traces were measured.
pub(super) fn over_traces(rows: &[Row], common: &Scenario) -> Option<Comparison> {
    metric_over_traces(rows, common, AGAINST_FIFO)
}

/// The title and the table of the distribution of the miss ratios themselves, which needs no baseline.
pub(super) fn miss_ratio_table(rows: &[Row], common: &Scenario) -> Option<(String, Table)> {
    let all = metric_over_traces(rows, common, MISS_RATIO)?;
    let mut table = distribution_table(&all);
    for cells in &mut table.rows {
        // The last column compares with FIFO.
        cells.pop();
    }
    Some((all.label, table))
}

fn metric_over_traces(rows: &[Row], common: &Scenario, metric: Metric) -> Option<Comparison> {
    let over_all = Metric::lower_is_better(format!("{metric}, over all traces"), Unit::Number);
    let mut merged = Section::default();
    for row in rows {
        let mut one = Row {
            metrics: Vec::new(),
            ..row.clone()
        };
        one.scenario = row
            .scenario
            .only(|param| param != TRACE.name && param != TRACES.name);
        one.scenario
            .0
            .extend(common.only(|param| param == CACHE.name).0);
        one.put(over_all.clone(), row.get(metric));
        merged.add_row(one);
    }

    // Sort by cache size: the first trace may lack the small sizes, which would then come last.
    merged.rows.sort_by_key(|row| CacheSize::of(&row.scenario));
    let all = comparisons(&merged.rows).pop()?;
    let has_several = all.all_scores().any(|score| score.values.len() > 1);
    has_several.then_some(all)
}

/// A box plot of the results from [`over_traces`] for each cache size.
pub(super) fn box_plots(all: &Comparison, style: &Style) -> Vec<BoxPlot> {
    let legend = all.legend(style);
    let policy = |score: &Score| {
        let values = (!score.is_invalid).then(|| Distribution::of(&score.values));
        (
            legend.label(&score.columns),
            Subject::of(&score.columns),
            values,
        )
    };
    let plot = |line: &Line| {
        let traces = line.scores.iter().map(|score| score.values.len()).max();
        let traces = match traces.unwrap_or(0) {
            1 => "1 trace".to_owned(),
            count => format!("{count} traces"),
        };
        BoxPlot {
            name: line.scenario.short_name(),
            title: format!("{traces}, {}", style.describe(&line.scenario)),
            metric: AGAINST_FIFO.label(),
            baseline: 100.0,
            boxes: line.scores.iter().map(policy).collect(),
        }
    };
    all.lines.iter().map(plot).collect()
}

/// Makes a table with the mean and the percentiles of each policy's results from [`over_traces`].
pub(super) fn distribution_table(all: &Comparison) -> Table {
    let mut table = Table::new(&[
        "cache size",
        "policy",
        "traces",
        "mean",
        "best",
        "p10",
        "median",
        "p90",
        "worst",
        "worse than FIFO",
    ]);
    for line in &all.lines {
        for score in &line.scores {
            let values = &score.values;
            let spread = Distribution::of(values);
            let rank = |percent| spread.percentile(percent);
            let metrics = [
                spread.mean(),
                rank(0),
                rank(10),
                rank(50),
                rank(90),
                rank(100),
            ];

            let mut cells = vec![line.scenario.short_name(), score.system.clone()];
            cells.push(values.len().to_string());
            cells.extend(metrics.map(|value| optional(Some(value))));
            let worse = values.iter().filter(|&&value| value > 100.0);
            cells.push(worse.count().to_string());
            table.row(cells);
        }
    }
    table
}

/// A table with a line for each eviction policy, over all traces and sizes; `None` if the rows are not of that
/// benchmark, or `belady` has not run on all traces.
pub(super) fn summary_table(rows: &[Row]) -> Option<Table> {
    if rows.is_empty() || rows.iter().any(|row| row.get(BELOW_BELADY).is_none()) {
        return None;
    }
    let mut table = Table::new(&[
        "policy",
        &BELOW_BELADY.label(),
        "worst",
        &GAP.label(),
        "worst",
        "B/key",
        "CPU ns",
        &MOST_STEPS.label(),
        "worst at",
    ]);

    for policy in distinct(rows.iter().map(|row| &row.system)) {
        let own = Vec::from_iter(rows.iter().filter(|row| row.system == *policy));
        let worst = own
            .iter()
            .max_by(|one, other| below_belady(one).total_cmp(&below_belady(other)))?;
        let gained = mean_of(&own, ABOVE_FIFO)?;
        let gap = gained + mean_of(&own, BELOW_BELADY)?;

        let metrics = [
            mean_of(&own, BELOW_BELADY),
            Some(below_belady(worst)),
            (gap > 0.0).then(|| 100.0 * gained / gap),
            values_of(&own, GAP).reduce(f64::min),
            mean_of(&own, MEMORY),
            mean_of(&own, CPU),
            values_of(&own, MOST_STEPS).reduce(f64::max),
        ];

        let mut cells = vec![policy.clone()];
        cells.extend(metrics.map(optional));
        let worst_at = (below_belady(worst) > 0.0).then(|| worst.scenario.short_name());
        cells.push(worst_at.unwrap_or("-".to_owned()));
        table.row(cells);
    }
    Some(table)
}

/// The values of a metric in those `rows` that have it.
fn values_of(rows: &[&Row], metric: Metric) -> impl Iterator<Item = f64> {
    rows.iter().filter_map(move |row| row.get(metric))
}

fn mean_of(rows: &[&Row], metric: Metric) -> Option<f64> {
    let sum = values_of(rows, metric).reduce(|sum, value| sum + value)?;
    Some(sum / values_of(rows, metric).count() as f64)
}

fn below_belady(row: &Row) -> f64 {
    row.get(BELOW_BELADY).unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;

    fn misses(medians: impl Iterator<Item = u32>) -> Option<Comparison> {
        let row = |median| {
            row(
                &format!("trace=t{median}"),
                "lru",
                AGAINST_FIFO,
                &[0.0, f64::from(median), 500.0],
            )
        };
        over_traces(
            &medians.map(row).collect::<Vec<_>>(),
            &crate::parameters::scenario("cache=10%"),
        )
    }

    #[test]
    fn each_trace_counts_once_with_its_median() {
        assert_eq!(misses(90..91), None);
        let all = misses((83..102).chain([152]).rev()).unwrap();
        let expected = "cache 10%|lru|20|95.00|83.00|84.50|92.50|100.50|152.00|2";
        assert_eq!(distribution_table(&all).rows[1].join("|"), expected);
        assert_eq!(
            box_plots(&all, &Style::default())[0].title,
            "20 traces, cache size 10 %"
        );
    }

    #[test]
    fn summary_has_mean_and_worst_values() {
        let rows =
            [("trace=a", 10.0, 10.0), ("trace=b", 30.0, 0.0)].map(|(scenario, below, above)| {
                let mut row = row(scenario, "lru", BELOW_BELADY, &[below]);
                row.put(ABOVE_FIFO, above);
                row
            });
        assert_eq!(
            summary_table(&rows).unwrap().rows[1].join("|"),
            "lru|20.00|30.00|20.00|-|-|-|-|b"
        );
    }
}
