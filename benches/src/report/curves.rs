//! Line charts: for comparisons whose scenarios differ in a numeric parameter, and for the curves that benchmarks
//! record.

use super::chart::{Axis, Chart, HALF, Series, WIDE, decades, micros, plain, short};
use super::comparison::{Comparison, Gap, Line, Score};
use super::look::{self, PROJECTED, SATURATED};
use super::title::without_paths;
use super::{INVALID, thousands};
use crate::measure::{Interval, Stats};
use crate::parameters::Scenario;
use crate::record::row::TRACE;
use crate::record::{Curve, Plot, Row, Scale, distinct};

/// A parameter needs at least this many values to become the horizontal axis of a line chart.
pub(crate) const POINTS: usize = 3;

/// The parameter with the offered load.
const RATE: &str = "rate";

/// An axis is logarithmic if its last value is at least this many times the first.
const WIDE_RANGE: f64 = 20.0;

/// Plots a comparison over the numeric parameter with the most values: a line for each system, and a chart for each
/// combination of the other parameters. `None` if no parameter has enough values.
pub(crate) fn of_comparison(comparison: &Comparison) -> Option<Vec<Chart>> {
    let params = comparison.lines.first()?.scenario.0.iter();
    let numbers = params.filter_map(|(param, _)| Some((param, numeric_values(comparison, param)?)));
    let most = numbers.max_by_key(|(_, values)| values.len());
    let (param, values) = most.filter(|(_, values)| values.len() >= POINTS)?;
    let x = match axis_through(axis_title(param), values) {
        x if param == RATE && !x.is_log => Axis::from_zero(&x.title, x.marked),
        x => x,
    };

    let others = distinct(
        comparison
            .lines
            .iter()
            .map(|line| line.scenario.only(|other| other != param)),
    );
    Some(
        others
            .iter()
            .map(|others| chart_over(comparison, param, &x, others))
            .collect(),
    )
}

/// The different values of a parameter, sorted. `None` unless it is a number in every scenario.
fn numeric_values(comparison: &Comparison, param: &str) -> Option<Vec<f64>> {
    let mut values: Vec<f64> = comparison
        .lines
        .iter()
        .map(|line| line.scenario.number(param))
        .collect::<Option<_>>()?;
    values.sort_by(f64::total_cmp);
    Some(distinct(values))
}

/// The chart over `param` for the scenarios that have these values of the `others`.
fn chart_over(comparison: &Comparison, param: &str, x: &Axis, others: &Scenario) -> Chart {
    let is_shown = |scenario: &Scenario| scenario.only(|other| other != param) == *others;
    let lines: Vec<_> = comparison
        .lines
        .iter()
        .filter(|line| is_shown(&line.scenario))
        .collect();
    let title = comparison
        .titled(lines[0])
        .only(|other| other != param)
        .short_name();

    let mut series = Vec::new();
    let mut notes = Vec::new();
    for (colour, system) in comparison.system_names().into_iter().enumerate() {
        let whole = line_of(system, colour, lines.iter().copied(), system, param);
        let gaps = comparison
            .gaps
            .iter()
            .filter(|gap| gap.system == system && is_shown(&gap.scenario));
        notes.extend(reason_for_end(&whole, param, gaps));

        let saturated: Vec<_> = lines
            .iter()
            .filter(|line| {
                line.score_of(system)
                    .is_some_and(|score| score.is_saturated)
            })
            .filter_map(|line| line.scenario.number(param))
            .collect();
        series.extend(dotted_where_saturated(whole, system, &saturated));
    }

    let size = match (param, title.as_str()) {
        (RATE, "") => (WIDE, 240.0),
        (RATE, _) => (HALF, 240.0),
        _ => (HALF, 210.0),
    };
    let y = axis_of(comparison, &series);
    Chart {
        title,
        notes,
        ..Chart::new(size, x.clone(), y, series)
    }
}

/// Says why a line ends early, if one of the `gaps` of its system follows its last point.
fn reason_for_end<'a>(
    line: &Series,
    param: &str,
    gaps: impl Iterator<Item = &'a Gap>,
) -> Option<String> {
    let last = line.points.iter().rfind(|point| !point.1.is_nan())?.0;
    let (_, gap) = gaps
        .filter_map(|gap| Some((gap.scenario.number(param)?, gap)))
        .filter(|&(x, _)| x > last)
        .min_by(|one, other| one.0.total_cmp(&other.0))?;
    let (value, reason) = (gap.scenario.given(param)?, gap.reason.lines().next()?);
    Some(format!(
        "{} has no result from {param}={value} on: {reason}",
        look::label(&gap.system)
    ))
}

/// The line of `system`, and a dotted one that replaces it around the `saturated` positions, if it has any.
fn dotted_where_saturated(mut solid: Series, system: &str, saturated: &[f64]) -> Vec<Series> {
    let is_dotted = |point: &(f64, f64)| saturated.contains(&point.0) && !point.1.is_nan();
    if !solid.points.iter().any(is_dotted) {
        return vec![solid];
    }

    let mut dotted = Series {
        name: format!("{system}{SATURATED}"),
        ..solid.clone()
    };
    for (index, point) in dotted.points.iter_mut().enumerate() {
        // The dots begin at the neighbours of a saturated point.
        let mut around = solid
            .points
            .iter()
            .take(index + 2)
            .skip(index.saturating_sub(1));
        if !around.any(is_dotted) {
            point.1 = f64::NAN;
        }
    }
    for point in solid.points.iter_mut().filter(|point| is_dotted(point)) {
        point.1 = f64::NAN;
    }
    vec![solid, dotted]
}

/// The vertical axis. It is logarithmic if the metric asks for that, or is a time with a wide range.
fn axis_of(comparison: &Comparison, series: &[Series]) -> Axis {
    let values = drawn_values(series);
    let Stats { low, high, .. } = Stats::of(values.iter().copied());
    let is_wide = comparison.unit.is_time() && high >= WIDE_RANGE * low;
    match decades(values.iter().copied()) {
        Some(range) if low > 0.0 && (is_wide || comparison.scale == Scale::Logarithmic) => {
            logarithmic(&comparison.label, range)
        }
        _ => Axis::fitted(&comparison.label, values),
    }
}

/// A horizontal axis with a tick at each of the values, which must be sorted and not empty.
fn axis_through(title: &str, values: Vec<f64>) -> Axis {
    let first = values[0];
    let last = values[values.len() - 1];
    Axis {
        title: title.to_owned(),
        is_log: first > 0.0 && last / first >= WIDE_RANGE,
        range: (first, last),
        marked: values,
        label: |value| {
            if value < 1.0 {
                value.to_string()
            } else {
                short(value)
            }
        },
    }
}

/// Plots a comparison over each parameter of the systems that has enough values, such as `kin` of the policy `2q`: a
/// chart for each scenario. `common` has the parameters that all scenarios share. `title` names a scenario.
pub(crate) fn of_sweeps(
    comparison: &Comparison,
    common: &Scenario,
    title: impl Fn(Scenario) -> String,
) -> Vec<Chart> {
    let mut charts = Vec::new();
    for param in comparison.setting_names() {
        for line in &comparison.lines {
            let value = |score: &Score| score.numeric_settings().number(&param);
            let mut values = distinct(line.scores.iter().filter_map(value));
            if values.len() < POINTS {
                continue;
            }
            values.sort_by(f64::total_cmp);

            let mut scenario = without_paths(&common.only(|other| other == TRACE), [].iter());
            scenario.0.extend(comparison.titled(line).0);

            let x = axis_through(&format!("parameter {param}"), values);
            let series = lines_of_sweep(line, &param, x.range);
            let title = format!("{}, by {param}", title(scenario));
            let y = axis_of(comparison, &series);
            charts.push(Chart {
                title: title.trim_start_matches(", ").to_owned(),
                ..Chart::new((HALF, 210.0), x, y, series)
            });
        }
    }
    charts
}

/// Joins the systems that differ only in `param` into one line. A system without that parameter gets a flat line
/// across `range`, with its marker at both ends.
fn lines_of_sweep(line: &Line, param: &str, range: (f64, f64)) -> Vec<Series> {
    let setting = format!("{param}=");
    let name_of = |score: &Score| {
        let words = score
            .system
            .split(' ')
            .filter(|word| !word.starts_with(&setting));
        Vec::from_iter(words).join(" ")
    };

    let mut series = Vec::new();
    let mut references = Vec::new();
    for name in distinct(line.scores.iter().map(name_of)) {
        // Joined runs can have a policy both with and without the parameter.
        let mut points = Vec::new();
        for score in line.scores.iter().filter(|score| name_of(score) == name) {
            let at = |x| Point::new(x, score.stats.median, score.error_bar(), score.is_invalid);
            match score.numeric_settings().number(param) {
                Some(value) => points.push(at(value)),
                None => references.push((name.clone(), vec![at(range.0), at(range.1)])),
            }
        }
        if !points.is_empty() {
            series.push(through(&name, series.len(), points));
        }
    }

    for (name, ends) in references {
        series.push(through(&name, series.len(), ends));
    }
    series
}

/// The title of an axis that shows a parameter, with its unit.
fn axis_title(param: &str) -> &str {
    match param {
        RATE => "offered load, requests/s",
        "idle" => "idle connections",
        "pipeline" => "pipeline depth, requests",
        "bytes" => "value size, bytes",
        other => other,
    }
}

/// Plots a comparison over `param` in a single chart: a line for each system in each combination of the other
/// parameters. `None` if `param` has fewer than two values.
pub(crate) fn all_in_one(
    comparison: &Comparison,
    param: &str,
    log_x: bool,
    log_y: bool,
) -> Option<Chart> {
    let lines = || comparison.lines.iter();
    let mut values = distinct(lines().filter_map(|line| line.scenario.number(param)));
    values.sort_by(f64::total_cmp);
    let [first, .., last] = values[..] else {
        return None;
    };

    let rest = |line: &Line| line.scenario.only(|other| other != param).short_name();
    let systems = comparison.system_names();
    let mut series = Vec::new();
    for others in distinct(lines().map(rest)) {
        for system in &systems {
            let name = match (others.as_str(), systems.len()) {
                ("", _) => (*system).to_owned(),
                (_, 1) => others.clone(),
                _ => format!("{system}, {others}"),
            };
            let selected = lines().filter(|line| rest(line) == others);
            series.push(line_of(&name, series.len(), selected, system, param));
        }
    }

    let mut y = Axis::fitted(&comparison.label, drawn_values(&series));
    if log_y {
        y = logarithmic(&comparison.label, decades(drawn_values(&series))?);
    }
    let x = Axis {
        title: axis_title(param).to_owned(),
        is_log: log_x,
        range: (first, last),
        marked: values,
        label: short,
    };
    Some(Chart {
        title: comparison.label.clone(),
        ..Chart::new((WIDE, 300.0), x, y, series)
    })
}

/// The heights of all points of the lines, and of the ends of their error bars.
fn drawn_values(lines: &[Series]) -> Vec<f64> {
    let mut values = Vec::new();
    for line in lines {
        for (index, &(_, y)) in line.points.iter().enumerate() {
            if !y.is_nan() {
                let (low, high) = line.ranges.get(index).copied().unwrap_or((y, y));
                values.extend([y, low, high]);
            }
        }
    }
    values
}

fn logarithmic(title: &str, range: (f64, f64)) -> Axis {
    Axis::logarithmic(title, range, |value| thousands(&plain(value)))
}

/// The line of one system through `lines`, along the parameter `param`.
fn line_of<'a>(
    name: &str,
    colour: usize,
    lines: impl Iterator<Item = &'a Line>,
    system: &str,
    param: &str,
) -> Series {
    let point = |line: &'a Line| {
        let score = line.score_of(system)?;
        let x = line.scenario.number(param)?;
        Some(Point::new(
            x,
            score.stats.median,
            score.error_bar(),
            score.is_invalid,
        ))
    };
    through(name, colour, lines.filter_map(point).collect())
}

/// A median with its error bar.
#[derive(Clone, Copy, Debug)]
struct Point {
    x: f64,
    /// Not a number if the measurement is invalid. The line then has a gap.
    y: f64,
    error_bar: (f64, f64),
}

impl Point {
    fn new(x: f64, y: f64, error_bar: (f64, f64), is_invalid: bool) -> Self {
        let y = if is_invalid { f64::NAN } else { y };
        Self { x, y, error_bar }
    }
}

/// Makes a chart line. Its name says if invalid points are left out.
fn through(name: &str, colour: usize, mut points: Vec<Point>) -> Series {
    points.sort_by(|one, other| one.x.total_cmp(&other.x));
    let name = match points.iter().filter(|point| point.y.is_nan()).count() {
        0 => name.to_owned(),
        invalid if invalid == points.len() => format!("{name} ({INVALID})"),
        invalid => format!("{name} ({invalid} {INVALID})"),
    };
    Series {
        name,
        colour,
        points: points.iter().map(|point| (point.x, point.y)).collect(),
        ranges: points.iter().map(|point| point.error_bar).collect(),
    }
}

/// Draws the curves that the rows contain. Returns groups of charts, each with its title.
pub(crate) fn of_benchmark(rows: &[Row]) -> Vec<(String, Vec<Chart>)> {
    // Each curve with its row, and with the plot and the scenario that select its group of charts.
    let mut curves = Vec::new();
    for row in rows {
        for curve in &row.curves {
            let plot = &curve.plot;
            let scenario = row
                .scenario
                .only(|param| param != plot.x && param != plot.along);
            curves.push((row, curve, (plot, scenario)));
        }
    }

    let systems = distinct(rows.iter().map(|row| &row.system));
    let group = |key: &(&Plot, Scenario)| {
        let mut all = Vec::new();
        for (colour, &system) in systems.iter().enumerate() {
            for is_computed in [true, false] {
                let own = curves.iter().filter(|(row, curve, group_key)| {
                    row.system == *system && group_key == key && curve.is_computed == is_computed
                });
                let parts: Vec<_> = own.collect();
                let points = parts
                    .iter()
                    .flat_map(|(row, curve, _)| points_of(curve, row.invalid.is_some()));
                let mut line = through(system, colour, points.collect());
                if is_computed {
                    line.name += PROJECTED;
                }
                if is_computed || line.points.len() > parts.len() {
                    line.ranges.clear();
                }
                if !line.points.is_empty() {
                    all.push(line);
                }
            }
        }

        let (plot, scenario) = key;
        let scenario = without_paths(scenario, rows.iter().map(|row| &row.scenario));
        let title = format!("{}, {}", plot.title, scenario.short_name());
        (title.trim_end_matches(", ").to_owned(), charts(plot, all))
    };

    let group_keys = distinct(curves.iter().map(|(_, _, key)| key));
    group_keys.into_iter().map(group).collect()
}

/// The points of a curve: medians with their intervals if all rounds have the same x values. Otherwise the points of the round
/// whose last x value is the median.
fn points_of(curve: &Curve, is_invalid: bool) -> Vec<Point> {
    let mut rounds: Vec<&Vec<(f64, f64)>> = curve.rounds.iter().collect();
    let end = |points: &[(f64, f64)]| points.last().map_or(0.0, |point| point.0);
    rounds.sort_by(|one, other| end(one).total_cmp(&end(other)));
    let Some(&middle) = rounds.get(rounds.len().saturating_sub(1) / 2) else {
        return Vec::new();
    };

    let x_values = |points: &[(f64, f64)]| Vec::from_iter(points.iter().map(|point| point.0));
    rounds.retain(|points| x_values(points) == x_values(middle));
    let point = |index: usize| {
        let values: Vec<f64> = rounds.iter().map(|points| points[index].1).collect();
        let median = Stats::of(values.iter().copied()).median;
        let error_bar = Interval::of_median(&values)
            .map_or((median, median), |interval| (interval.low, interval.high));
        Point::new(middle[index].0, median, error_bar, is_invalid)
    };
    (0..middle.len()).map(point).collect()
}

/// One chart with all lines or, if the plot asks for it, one chart per line, all with the same axes.
fn charts(plot: &Plot, lines: Vec<Series>) -> Vec<Chart> {
    let points = || lines.iter().flat_map(|line| &line.points);
    let across = Stats::of(points().map(|point| point.0));
    let x = Axis {
        range: (
            across.low,
            if across.high > across.low {
                across.high
            } else {
                across.low + 1.0
            },
        ),
        ..Axis::from_zero(&plot.x, [across.high])
    };

    let mut y = Axis::fitted(&plot.y, drawn_values(&lines));
    if plot.is_log {
        let range = decades(points().map(|point| point.1.max(1.0)));
        y = logarithmic(&plot.y, range.unwrap_or((1.0, 10.0)));
    }
    if let Some(title) = plot.y.strip_suffix(", us") {
        y.title = title.to_owned();
        y.label = micros;
    }

    let chart = |title: &str, height, series: &[Series]| Chart {
        title: title.to_owned(),
        ..Chart::new((WIDE, height), x.clone(), y.clone(), series.to_vec())
    };
    if plot.is_apart {
        let alone =
            |line: &Series| chart(&look::label(&line.name), 110.0, std::slice::from_ref(line));
        return lines.iter().map(alone).collect();
    }
    if lines.is_empty() {
        return Vec::new();
    }
    vec![chart("", 280.0, &lines)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;
    use crate::report::comparison::comparisons;

    fn charts(clients: &[u32]) -> Option<Vec<Chart>> {
        let scenarios = ["get", "set"].iter().flat_map(|name| {
            clients
                .iter()
                .map(move |count| format!("workload={name} clients={count}"))
        });
        let rows: Vec<Row> = scenarios
            .map(|scenario| row(&scenario, "epoll", "us", &[1.0, 2.0, 2.0, 2.0, 3.0]))
            .collect();
        of_comparison(&comparisons(&rows)[0])
    }

    #[test]
    fn each_other_parameter_has_its_own_chart() {
        let charts = charts(&[64, 1, 16]).unwrap();
        let titles: Vec<&str> = charts.iter().map(|chart| chart.title.as_str()).collect();
        assert_eq!(titles, ["get", "set"]);
        let line = &charts[0].series[0];
        assert_eq!(line.points, [(1.0, 2.0), (16.0, 2.0), (64.0, 2.0)]);
        assert_eq!(line.ranges[0], (1.0, 3.0));
        assert_eq!(charts[0].x.marked, [1.0, 16.0, 64.0]);
    }

    #[test]
    fn invalid_point_leaves_a_gap_and_is_named_in_the_legend() {
        let mut rows = ["n=1", "n=2", "n=3"].map(|scenario| row(scenario, "a", "us", &[1.0]));
        rows[1] = row("n=2", "a", "us", &[500.0]);
        rows[1].invalidate("errors");
        let chart = all_in_one(&comparisons(&rows)[0], "n", false, false).unwrap();
        assert_eq!(chart.series[0].name, "a (1 INVALID)");
        // The legend has a marker, too.
        assert_eq!(chart.svg().matches("<circle").count(), 3);
        assert!(chart.y.range.1 < 2.0);
    }

    #[test]
    fn latency_against_load_is_logarithmic_and_dotted_where_saturated() {
        let points = [("rate=1k", 20.0), ("rate=2k", 50.0), ("rate=3k", 9e4)];
        let mut rows = points.map(|(rate, us)| row(rate, "a", "p99 latency, us", &[us]));
        rows[2].put(crate::record::row::SATURATED_ROUNDS, 1.0);
        let chart = of_comparison(&comparisons(&rows)[0]).unwrap().remove(0);
        assert_eq!((chart.y.is_log, chart.y.range), (true, (10.0, 1e5)));
        let drawn = |line: &Series| format!("{}: {:?}", line.name, line.points);
        let expected = [
            "a: [(1000.0, 20.0), (2000.0, 50.0), (3000.0, NaN)]",
            "a, saturated: [(1000.0, NaN), (2000.0, 50.0), (3000.0, 90000.0)]",
        ];
        assert_eq!(Vec::from_iter(chart.series.iter().map(drawn)), expected);
    }

    #[test]
    fn each_trace_has_an_axis_that_fits_its_values() {
        let mut rows = Vec::new();
        for (trace, least) in [("a", 20.0), ("b", 80.0)] {
            for size in [1.0, 2.0, 3.0] {
                let scenario = format!("trace={trace} cache={size}");
                rows.push(row(&scenario, "lru", "hit ratio, %", &[least + size]));
            }
        }
        let charts = of_comparison(&comparisons(&rows)[0]).unwrap();
        let ranges = charts
            .iter()
            .map(|chart| (chart.y.range.0.round(), chart.y.range.1.round()));
        assert_eq!(Vec::from_iter(ranges), [(21.0, 23.0), (81.0, 83.0)]);
    }

    #[test]
    fn only_a_time_with_a_wide_range_gets_a_logarithmic_axis() {
        for (label, last, is_log) in [
            ("CPU time, us", 300.0, true),
            ("CPU time, us", 9.0, false),
            ("misses, %", 90.0, false),
        ] {
            let rows = [("n=1", 2.0), ("n=2", 3.0), ("n=3", last)]
                .map(|(scenario, value)| row(scenario, "a", label, &[value]));
            let charts = of_comparison(&comparisons(&rows)[0]).unwrap();
            assert_eq!(charts[0].y.is_log, is_log, "{label} {last}");
        }
    }

    #[test]
    fn two_values_are_no_curve() {
        assert!(charts(&[1, 16]).is_none());
    }

    #[test]
    fn rows_along_the_axis_share_a_line_and_uneven_rounds_show_the_middle_one() {
        let plot = Plot {
            x: "threads".to_owned(),
            ..Plot::default()
        };
        let mut rows = ["threads=1", "threads=2"].map(|scenario| row(scenario, "a", "", &[]));
        for value in [7.0, 9.0, 8.0, 8.5, 7.5] {
            rows[0].draw_curve(&plot, false, vec![(1.0, value)]);
            rows[1].draw_curve(&plot, false, vec![(value, value)]);
        }
        let line = &of_benchmark(&rows)[0].1[0].series[0];
        assert_eq!(line.points, [(1.0, 8.0), (8.0, 8.0)]);
        assert_eq!(line.ranges, [(7.0, 9.0), (8.0, 8.0)]);
    }
}
