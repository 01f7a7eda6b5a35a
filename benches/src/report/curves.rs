//! Curves of a comparison whose rows differ in a number, such as the size of the data or the number of clients.

use std::collections::BTreeSet;

use super::chart::{Axis, Chart, HALF, Legend, Scale, Series, plain, short};
use crate::measure::comparison::{Comparison, Row};
use crate::scenario::compare::question::{LoadWords, number};

/// The fewest points of a curve.
const POINTS: usize = 3;
/// The horizontal axis is logarithmic if its last value is at least this many times the first.
const WIDE_RANGE: f64 = 20.0;

/// A chart for each combination of the other words, with a line for each system; `None` if no word has enough
/// numbers. `common` has the words that are the same in all rows.
pub(super) fn curves(comparison: &Comparison, common: &LoadWords) -> Option<Vec<Chart>> {
    let rows = || comparison.rows.iter();
    let words: BTreeSet<&String> = rows().flat_map(|row| row.load.keys()).collect();
    let varying = || {
        words
            .iter()
            .copied()
            .filter(|word| !common.contains_key(*word))
    };
    let values = |word: &String| -> Option<Vec<f64>> {
        let mut values: Vec<f64> = rows()
            .map(|row| number(row.load.get(word)?))
            .collect::<Option<_>>()?;
        values.sort_by(f64::total_cmp);
        values.dedup();
        Some(values)
    };
    let numbers = varying().filter_map(|word| Some((word, values(word)?)));
    let (word, values) = numbers.max_by_key(|(_, values)| values.len())?;
    if values.len() < POINTS {
        return None;
    }
    let title = |row: &Row| {
        let others = varying().filter(|other| *other != word);
        let others = others.filter_map(|other| Some(format!("{other} {}", row.load.get(other)?)));
        others.collect::<Vec<_>>().join(", ")
    };
    let mut titles: Vec<String> = Vec::new();
    for title in rows().map(title) {
        if !titles.contains(&title) {
            titles.push(title);
        }
    }
    let height = vertical(comparison);
    let chart = |name: &String| Chart {
        title: name.clone(),
        width: HALF,
        height: 210.0,
        x: horizontal(word, &values),
        y: height.clone(),
        series: lines(comparison, word, &|row| title(row) == *name),
        marks: Vec::new(),
        legend: Legend::Shown,
    };
    Some(titles.iter().map(chart).collect())
}

fn lines(comparison: &Comparison, word: &str, is_shown: &dyn Fn(&Row) -> bool) -> Vec<Series> {
    let line = |(colour, system): (usize, &str)| {
        let mut points: Vec<(f64, [f64; 3])> = comparison
            .rows
            .iter()
            .filter(|row| is_shown(row))
            .filter_map(|row| {
                let stats = row.score(system)?.stats();
                let x = number(row.load.get(word)?)?;
                Some((x, [stats.median, stats.low, stats.high]))
            })
            .collect();
        points.sort_by(|one, other| one.0.total_cmp(&other.0));
        Series {
            name: system.to_owned(),
            colour,
            points: points
                .iter()
                .map(|(x, [median, ..])| (*x, *median))
                .collect(),
            ranges: points
                .iter()
                .map(|(_, [_, low, high])| (*low, *high))
                .collect(),
        }
    };
    comparison
        .systems()
        .into_iter()
        .enumerate()
        .map(line)
        .collect()
}

fn horizontal(word: &str, values: &[f64]) -> Axis {
    let (first, last) = (values[0], values[values.len() - 1]);
    let is_wide = first > 0.0 && last / first >= WIDE_RANGE;
    Axis {
        title: match word {
            "cache" => "cache, % of the size of all keys".to_owned(),
            other => other.to_owned(),
        },
        scale: if is_wide { Scale::Log } else { Scale::Linear },
        range: (first, last),
        marked: values.to_vec(),
        label: short,
    }
}

/// From zero to the largest measurement, so that a small difference does not look large.
fn vertical(comparison: &Comparison) -> Axis {
    let scores = comparison.rows.iter().flat_map(|row| &row.scores);
    let most = scores.map(|score| score.stats().high).fold(0.0, f64::max);
    Axis {
        title: String::new(),
        scale: Scale::Linear,
        range: (0.0, if most > 0.0 { 1.05 * most } else { 1.0 }),
        marked: Vec::new(),
        label: if most >= 1e4 { short } else { plain },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::systems::Kind;

    fn comparison(clients: &[&str]) -> Comparison {
        let own = Kind::Dovetail("epoll".to_owned());
        let mut comparison = Comparison::less("us");
        for workload in ["get", "set"] {
            for clients in clients {
                let row = format!("{workload} {clients}");
                comparison.add(&row, "epoll", &own, [1.0, 3.0]);
                let load = [
                    ("workload", workload.to_owned()),
                    ("clients", (*clients).to_owned()),
                ];
                comparison.describe(&row, load);
            }
        }
        comparison
    }

    #[test]
    fn each_other_word_has_its_own_chart() {
        let charts = curves(&comparison(&["64", "1", "16"]), &LoadWords::new()).unwrap();
        let titles: Vec<&str> = charts.iter().map(|chart| chart.title.as_str()).collect();
        assert_eq!(titles, ["workload get", "workload set"]);
        let line = &charts[0].series[0];
        assert_eq!(line.points, [(1.0, 2.0), (16.0, 2.0), (64.0, 2.0)]);
        assert_eq!(line.ranges[0], (1.0, 3.0));
        assert_eq!(charts[0].x.marked, [1.0, 16.0, 64.0]);
    }

    #[test]
    fn two_values_are_no_curve() {
        assert!(curves(&comparison(&["1", "16"]), &LoadWords::new()).is_none());
        assert!(curves(&Comparison::less("us"), &LoadWords::new()).is_none());
    }
}
