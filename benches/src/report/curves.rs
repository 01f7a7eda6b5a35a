//! Line charts: for comparisons whose scenarios differ in a numeric parameter, and for the curves that benchmarks
//! record.

use super::chart::{Axis, Chart, HALF, Series, WIDE, decades, micros, plain, short};
use super::comparison::{Comparison, Line, Score};
use super::look::{GUIDE, Subject};
use super::panels::{self, Cell, Panel, PanelLine, panels};
use super::style::{Legend, Style, amount_of, byte_unit, is_meant};
use super::title::without_paths;
use super::{INVALID, thousands};
use crate::measure::{Interval, Stats};
use crate::parameters::{AmountKind, Scenario};
use crate::record::{Curve, Plot, Row, Scale, distinct};

/// A parameter needs at least this many values to become the horizontal axis of a line chart.
const POINTS: usize = 3;

/// The parameter with the offered load.
const RATE: &str = "rate";

/// An axis is logarithmic if its last value is at least this many times the first.
const WIDE_RANGE: f64 = 20.0;

/// Plots a comparison over the column that the user has chosen, or else over the numeric parameter of the scenarios with the
/// most values. `None` if bars suit it better.
pub(crate) fn of_scenarios(comparison: &Comparison, style: &Style) -> Option<Vec<Chart>> {
    let params = comparison
        .lines
        .first()?
        .scenario
        .pairs()
        .map(|(param, _)| param);
    if let Some(given) = &style.x {
        let column = params
            .chain(setting_names(comparison))
            .find(|column| is_meant(given, column));
        if let Some(column) = column {
            return over(comparison, column, 2, style);
        }
    }

    let values = |param: &str| {
        let amounts = comparison
            .lines
            .iter()
            .map(|line| amount_of(param, line.scenario.given(param)?));
        amounts
            .collect::<Option<Vec<_>>>()
            .map_or(0, |all| distinct(all).len())
    };
    let params = comparison
        .lines
        .first()?
        .scenario
        .pairs()
        .map(|(param, _)| param);
    let free = params.filter(|param| !style.places(param) && values(param) >= POINTS);
    over(
        comparison,
        free.max_by_key(|param| values(param))?,
        POINTS,
        style,
    )
}

/// Plots a comparison over each setting of the systems that has enough numbers, such as `kin` of the policy `2q`.
pub(crate) fn of_settings(comparison: &Comparison, style: &Style) -> Vec<Chart> {
    let mut all = Vec::new();
    for setting in
        setting_names(comparison).filter(|setting| style.x.is_none() && !style.places(setting))
    {
        for mut chart in over(comparison, setting, POINTS, style).unwrap_or_default() {
            chart.name = format!("{}, by {setting}", chart.name)
                .trim_prefix(", ")
                .to_owned();
            all.push(chart);
        }
    }
    all
}

fn setting_names(comparison: &Comparison) -> impl Iterator<Item = &str> {
    let pairs = comparison
        .all_scores()
        .flat_map(|score| score.columns.pairs());
    distinct(pairs.map(|(column, _)| column)).into_iter()
}

/// A horizontal axis that shows the amounts of one kind that a column has.
struct Across<'a> {
    column: &'a str,
    /// `None` if all its amounts belong together, as a size of 0 and sizes with a unit do.
    kind: Option<AmountKind>,
    /// The amount for which 1 stands.
    unit: f64,
    axis: Axis,
}

impl<'a> Across<'a> {
    /// An axis for each kind of value among `texts`. `None` unless all are amounts, and each axis has so many `points`.
    fn all(column: &'a str, texts: &[&str], points: usize, style: &Style) -> Option<Vec<Self>> {
        let amounts = texts
            .iter()
            .map(|text| amount_of(column, text))
            .collect::<Option<Vec<_>>>()?;
        // A plain number counts bytes beside sizes, but objects in a cache.
        let kind_of = |kind| (column == "cache" || kind == AmountKind::Percent).then_some(kind);

        let axis_of = |kind: Option<AmountKind>| {
            let own = amounts.iter().filter(|amount| kind_of(amount.kind) == kind);
            let mut values = distinct(own.clone().map(|amount| amount.value));
            values.sort_by(f64::total_cmp);
            let (name, unit) = match own.map(|amount| amount.kind).max()? {
                AmountKind::Percent => (Some("%"), 1.0),
                AmountKind::Plain => (None, 1.0),
                AmountKind::Bytes => {
                    let (name, unit) = byte_unit(*values.iter().find(|&&bytes| bytes > 0.0)?);
                    (Some(name), unit)
                }
            };

            let values = Vec::from_iter(values.iter().map(|value| value / unit));
            let axis = match axis_through(&style.axis_title(column, name), values) {
                axis if column == RATE && !axis.is_log => Axis::from_zero(&axis.title, axis.marked),
                axis => axis,
            };
            let count =
                distinct(amounts.iter().filter(|amount| kind_of(amount.kind) == kind)).len();
            (count >= points).then_some(Self {
                column,
                kind,
                unit,
                axis,
            })
        };
        let kinds = distinct(amounts.iter().map(|amount| kind_of(amount.kind)));
        kinds.into_iter().map(axis_of).collect()
    }

    fn position(&self, text: &str) -> Option<f64> {
        let amount = amount_of(self.column, text)?;
        let is_own = self
            .kind
            .map_or(amount.kind != AmountKind::Percent, |kind| {
                kind == amount.kind
            });
        is_own.then_some(amount.value / self.unit)
    }
}

/// A chart over `column` for each panel. `None` unless the column has so many different amounts.
fn over(comparison: &Comparison, column: &str, points: usize, style: &Style) -> Option<Vec<Chart>> {
    let panels = panels(comparison, style, Some(column));
    let legend = Legend::new(style, panels::all_lines(&panels));
    let lines = distinct(panels::all_lines(&panels));
    let cells = panels
        .iter()
        .flat_map(|panel| &panel.lines)
        .flat_map(|line| &line.cells);
    let texts = distinct(cells.filter_map(|cell| cell.x.as_deref()));

    let mut charts = Vec::new();
    for x in Across::all(column, &texts, points, style).filter(|all| !all.is_empty())? {
        for panel in panels.iter().filter(|panel| has_position(panel, &x)) {
            let (mut series, mut notes) = (Vec::new(), Vec::new());
            for line in &panel.lines {
                let colour = lines
                    .iter()
                    .position(|columns| **columns == line.columns)
                    .unwrap_or(0);
                let label = legend.label(&line.columns);
                notes.extend(reason_for_end(comparison, line, &x, &label));
                series.extend(series_of(line, &x, &label, colour));
            }
            if series.iter().any(|line| line.is_dotted) {
                series.push(Series::new("saturated", GUIDE, Vec::new()));
            }

            let y = axis_of(comparison, &series, style);
            charts.push(Chart {
                title: style.describe(&panel.columns),
                name: panel.columns.short_name(),
                notes,
                ..Chart::new((HALF, 210.0), x.axis.clone(), y, series)
            });
        }
    }
    charts.retain(Chart::has_points);
    Some(charts)
}

fn has_position(panel: &Panel<'_>, x: &Across<'_>) -> bool {
    let mut cells = panel.lines.iter().flat_map(|line| &line.cells);
    cells.any(|cell| {
        cell.x
            .as_deref()
            .and_then(|text| x.position(text))
            .is_some()
    })
}

/// The line through the cells, which is dotted where they are saturated. A system that lacks the column gets a flat line.
fn series_of(line: &PanelLine<'_>, x: &Across<'_>, label: &str, colour: usize) -> Vec<Series> {
    let (mut points, mut flat) = (Vec::new(), Vec::new());
    for Cell { x: text, score, .. } in &line.cells {
        match text {
            Some(text) => points.extend(x.position(text).map(|at| Point::of(at, score))),
            None => flat.extend([x.axis.range.0, x.axis.range.1].map(|end| Point::of(end, score))),
        }
    }

    // Joined runs can have a system both with and without a setting.
    let flat_label = if points.is_empty() {
        label.to_owned()
    } else {
        format!("{label} (default)")
    };
    let mut all = Vec::new();
    for (label, mut points) in [(label, points), (flat_label.trim_start(), flat)] {
        points.sort_by(|one, other| one.x.total_cmp(&other.x));
        let is_dotted = Vec::from_iter(
            points
                .iter()
                .map(|point| point.is_saturated && !point.y.is_nan()),
        );
        if !points.is_empty() {
            let whole = Series {
                subject: Subject::of(&line.columns),
                ..through(label, colour, points)
            };
            all.extend(partly_dotted(whole, &is_dotted));
        }
    }
    all
}

/// Says why a line ends early, if a measurement of its system has failed after its last point.
fn reason_for_end(
    comparison: &Comparison,
    line: &PanelLine<'_>,
    x: &Across<'_>,
    label: &str,
) -> Option<String> {
    let valid = line.cells.iter().filter(|cell| !cell.score.is_invalid);
    let (end, last) = valid
        .filter_map(|cell| Some((x.position(cell.x.as_deref()?)?, cell)))
        .max_by(|one, other| one.0.total_cmp(&other.0))?;

    let rest = |columns: &Scenario| columns.only(|column| column != x.column);
    let later = comparison.gaps.iter().filter_map(|gap| {
        let columns = gap.columns.and(&gap.scenario);
        let value = columns.given(x.column)?.to_owned();
        let at = x.position(&value).filter(|&at| at > end)?;
        (rest(&columns) == rest(&last.score.columns.and(last.scenario))).then_some((at, value, gap))
    });
    let (_, value, gap) = later.min_by(|one, other| one.0.total_cmp(&other.0))?;
    let subject = if label.is_empty() {
        "There is"
    } else {
        &format!("{label} has")
    };
    Some(format!(
        "{subject} no result from {}={value} on: {}",
        x.column,
        gap.reason.lines().next()?
    ))
}

/// The line, and a dotted one that replaces it around the points that `is_dotted` marks, if there are any.
fn partly_dotted(mut solid: Series, is_dotted: &[bool]) -> Vec<Series> {
    if !is_dotted.contains(&true) {
        return vec![solid];
    }

    let mut dotted = Series {
        name: String::new(),
        is_dotted: true,
        ..solid.clone()
    };
    for index in 0..is_dotted.len() {
        // The dots begin at the neighbours of such a point.
        if !is_dotted[index.saturating_sub(1)..is_dotted.len().min(index + 2)].contains(&true) {
            dotted.points[index].1 = f64::NAN;
        }
        if is_dotted[index] {
            solid.points[index].1 = f64::NAN;
        }
    }
    vec![solid, dotted]
}

/// The vertical axis. It is logarithmic if the metric asks for that, or is a time with a wide range.
fn axis_of(comparison: &Comparison, series: &[Series], style: &Style) -> Axis {
    let given = style.axis_label(&comparison.label);
    let title = given.as_ref().unwrap_or(&comparison.label);
    let values = drawn_values(series);
    let Stats { low, high, .. } = Stats::of(values.iter().copied());
    let is_wide = comparison.unit.is_time() && high >= WIDE_RANGE * low;
    match decades(values.iter().copied()) {
        Some(range) if low > 0.0 && (is_wide || comparison.scale == Scale::Logarithmic) => {
            logarithmic(title, range)
        }
        _ => Axis::fitted(title, values),
    }
}

/// A horizontal axis with a tick at each of the values, which must be sorted and not empty.
fn axis_through(title: &str, values: Vec<f64>) -> Axis {
    let first = values[0];
    let last = values[values.len() - 1];
    let least_positive = values.iter().find(|&&value| value > 0.0);
    Axis {
        title: title.to_owned(),
        is_log: first >= 0.0 && least_positive.is_some_and(|least| last / least >= WIDE_RANGE),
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
            let first = comparison
                .all_scores()
                .find(|score| score.system == *system)?;
            let label = first.label.as_deref().unwrap_or(system);
            let name = match (others.as_str(), systems.len()) {
                ("", _) => label.to_owned(),
                (_, 1) => others.clone(),
                _ => format!("{label}, {others}"),
            };
            let selected = lines().filter(|line| rest(line) == others);
            let point = |line: &Line| {
                Some(Point::of(
                    line.scenario.number(param)?,
                    line.score_of(system)?,
                ))
            };
            let whole = through(&name, series.len(), selected.filter_map(point).collect());
            series.push(Series {
                subject: Subject::of(&first.columns),
                ..whole
            });
        }
    }

    let mut y = Axis::fitted(&comparison.label, drawn_values(&series));
    if log_y {
        y = logarithmic(&comparison.label, decades(drawn_values(&series))?);
    }
    let x = Axis {
        title: Style::default().axis_title(param, None),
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

/// A median with its error bar.
#[derive(Clone, Copy, Debug)]
struct Point {
    x: f64,
    /// Not a number if the measurement is invalid. The line then has a gap.
    y: f64,
    error_bar: (f64, f64),
    is_saturated: bool,
}

impl Point {
    fn new(x: f64, y: f64, error_bar: (f64, f64), is_invalid: bool) -> Self {
        let y = if is_invalid { f64::NAN } else { y };
        Self {
            x,
            y,
            error_bar,
            is_saturated: false,
        }
    }

    fn of(x: f64, score: &Score) -> Self {
        Self {
            is_saturated: score.is_saturated,
            ..Self::new(x, score.stats.median, score.error_bar(), score.is_invalid)
        }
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
        ranges: points.iter().map(|point| point.error_bar).collect(),
        ..Series::new(
            name.trim_start(),
            colour,
            points.iter().map(|point| (point.x, point.y)).collect(),
        )
    }
}

/// Draws the curves that the rows contain. Returns groups of charts, each with its title.
pub(crate) fn of_benchmark(rows: &[Row], style: &Style) -> Vec<(String, Vec<Chart>)> {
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

    let systems = distinct(rows.iter().map(Row::system_columns));
    let legend = Legend::new(style, &systems);
    let group = |key: &(&Plot, Scenario)| {
        let mut all = Vec::new();
        for (colour, system) in systems.iter().enumerate() {
            for is_computed in [true, false] {
                let own = curves.iter().filter(|(row, curve, group_key)| {
                    group_key == key
                        && curve.is_computed == is_computed
                        && row.system_columns() == *system
                });
                let parts: Vec<_> = own.collect();
                let points = parts
                    .iter()
                    .flat_map(|(row, curve, _)| points_of(curve, row.invalid.is_some()));
                let mut line = through(&legend.label(system), colour, points.collect());
                (line.subject, line.is_dotted) = (Subject::of(system), is_computed);
                if is_computed {
                    line.name = format!("{}, projected", line.name)
                        .trim_prefix(", ")
                        .to_owned();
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
        name: title.to_owned(),
        ..Chart::new((WIDE, height), x.clone(), y.clone(), series.to_vec())
    };
    if plot.is_apart {
        let alone = |line: &Series| chart(&line.name, 110.0, std::slice::from_ref(line));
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
    use crate::report::style::style;

    fn charts(clients: &[u32]) -> Option<Vec<Chart>> {
        let scenarios = ["get", "set"].iter().flat_map(|name| {
            clients
                .iter()
                .map(move |count| format!("workload={name} clients={count}"))
        });
        let rows: Vec<Row> = scenarios
            .map(|scenario| row(&scenario, "epoll", "us", &[1.0, 2.0, 2.0, 2.0, 3.0]))
            .collect();
        of_scenarios(&comparisons(&rows)[0], &Style::default())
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
        let chart = of_scenarios(&comparisons(&rows)[0], &Style::default())
            .unwrap()
            .remove(0);
        assert_eq!((chart.y.is_log, chart.y.range), (true, (10.0, 1e5)));
        let drawn = |line: &Series| format!("{}: {:?}", line.name, line.points);
        let expected = [
            ": [(1000.0, 20.0), (2000.0, 50.0), (3000.0, NaN)]",
            ": [(1000.0, NaN), (2000.0, 50.0), (3000.0, 90000.0)]",
            "saturated: []",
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
        let charts = of_scenarios(&comparisons(&rows)[0], &Style::default()).unwrap();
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
            let charts = of_scenarios(&comparisons(&rows)[0], &Style::default()).unwrap();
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
        let line = &of_benchmark(&rows, &Style::default())[0].1[0].series[0];
        assert_eq!(line.points, [(1.0, 8.0), (8.0, 8.0)]);
        assert_eq!(line.ranges, [(7.0, 9.0), (8.0, 8.0)]);
    }

    /// Each chart as its name, the title of its axis, and its lines.
    fn outline(options: &str, rows: &[Row]) -> Vec<String> {
        let (comparison, style) = (&comparisons(rows)[0], style(options));
        let charts = of_scenarios(comparison, &style)
            .unwrap_or_default()
            .into_iter();
        let text = |chart: Chart| {
            let lines = chart
                .series
                .iter()
                .map(|line| format!("{} ({})", line.name, line.points.len()));
            format!(
                "{} | {} | {}",
                chart.name,
                chart.x.title,
                Vec::from_iter(lines).join("; ")
            )
        };
        charts
            .chain(of_settings(comparison, &style))
            .map(text)
            .collect()
    }

    #[test]
    fn user_chooses_the_axis_the_lines_and_the_panels() {
        let mut rows = Vec::new();
        for (delay, tls) in [(0, "no"), (0, "yes"), (5, "no"), (5, "yes")] {
            rows.extend([1, 2, 4].map(|count| {
                row(
                    &format!("delay={delay}"),
                    &format!("io-threads={count} tls={tls}"),
                    "us",
                    &[1.0],
                )
            }));
        }
        #[rustfmt::skip]
        let cases: [(&str, &[&str]); 3] = [
            ("", &["delay 0, by io-threads | I/O threads | no TLS (3); TLS (3)", "delay 5, by io-threads | I/O threads | no TLS (3); TLS (3)"]),
            ("--x io_threads --lines delay --panels tls --label io-threads=Threads", &[
                "no | \"Threads\" | one-way delay 0 ms (3); one-way delay 5 ms (3)",
                "yes | \"Threads\" | one-way delay 0 ms (3); one-way delay 5 ms (3)"]),
            ("--x delay --panels io-threads", &[
                "io-threads 1 | one-way delay, ms | no TLS (2); TLS (2)", "io-threads 2 | one-way delay, ms | no TLS (2); TLS (2)",
                "io-threads 4 | one-way delay, ms | no TLS (2); TLS (2)"]),
        ];
        for (options, expected) in cases {
            assert_eq!(outline(options, &rows), expected);
        }
    }

    #[test]
    fn exponents_sizes_and_a_wide_range_from_zero_get_fitting_axes() {
        for (column, values, title, is_log, middle) in [
            (
                "distribution",
                ["uniform", "zipf:0.5", "zipf:1"],
                "Zipf exponent",
                false,
                0.5,
            ),
            (
                "maxmemory",
                ["0", "512mb", "1gb"],
                "memory limit, MiB",
                false,
                512.0,
            ),
            ("idle", ["0", "100", "2k"], "idle connections", true, 100.0),
        ] {
            let rows = values.map(|value| row(&format!("{column}={value}"), "a", "us", &[1.0]));
            let x = of_scenarios(&comparisons(&rows)[0], &Style::default())
                .unwrap()
                .remove(0)
                .x;
            assert_eq!(
                (x.title.as_str(), x.is_log, x.fraction(0.0)),
                (title, is_log, Some(0.0))
            );
            assert!(x.fraction(middle) > Some(0.3), "{x:?}");
        }
    }

    #[test]
    fn invalid_rows_alone_give_no_chart() {
        let mut rows = ["n=1", "n=2", "n=3"].map(|scenario| row(scenario, "a", "us", &[1.0]));
        rows.iter_mut().for_each(|row| row.invalidate("errors"));
        assert!(outline("", &rows).is_empty());
    }
}
