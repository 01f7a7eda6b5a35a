//! The figure over time: a plot for each quantity above a common time axis, with the events marked.

use super::INVALID;
use super::chart::{Axis, Chart, HALF, Series, decades, micros};
use super::look::Subject;
use super::style::{Legend, Style, abbreviated};
use super::title::without_paths;
use crate::parameters::Scenario;
use crate::record::over_time::{ERRORS, Interval, MAX, OverTime};
use crate::record::{Row, distinct};

/// The height that the plots of a figure share, and the least height of each, in pixels.
const HEIGHT: f64 = 190.0;
const LEAST_HEIGHT: f64 = 105.0;

/// Events of the same name share a mark if they are within this share of the time axis.
const CLOSE: f64 = 0.03;

/// The course of one row.
struct Line<'a> {
    name: String,
    subject: Subject,
    colour: usize,
    course: &'a OverTime,
}

/// The plots of each figure, with its title. Unless the user chooses others, they show those of the `usual` quantities that occur.
pub(super) fn figures(rows: &[Row], style: &Style, usual: &[&str]) -> Vec<(String, Vec<Chart>)> {
    let mut placed = Vec::new();
    for row in rows {
        let scenario = without_paths(&row.scenario, rows.iter().map(|row| &row.scenario));
        let all = row.system_columns().and(&scenario);
        let is_panel = |column: &str| style.is_panel(column, scenario.given(column).is_some());
        let (panel, columns) = (all.only(is_panel), all.only(|column| !is_panel(column)));
        placed.extend(typical(row).map(|course| (panel, columns, row, course)));
    }

    let systems = distinct(placed.iter().map(|(_, columns, ..)| columns));
    let legend = Legend::new(style, systems.iter().copied());
    let panels = distinct(placed.iter().map(|(panel, ..)| panel));
    let figure = |panel: &&Scenario| {
        let own = placed.iter().filter(|(own, ..)| own == *panel);
        let lines = Vec::from_iter(own.map(|(_, columns, row, course)| {
            Line {
                name: match row.invalid {
                    Some(_) => format!("{} ({INVALID})", legend.label(columns)),
                    None => legend.label(columns),
                },
                subject: Subject::of(columns),
                colour: systems
                    .iter()
                    .position(|other| *other == columns)
                    .unwrap_or(0),
                course,
            }
        }));
        let title = match panels.len() {
            1 => "over time".to_owned(),
            _ => format!("over time, {}", panel.short_name()),
        };
        (title, plots(&lines, style, usual))
    };

    let mut figures = Vec::from_iter(panels.iter().map(figure));
    figures.retain(|(_, plots)| !plots.is_empty());
    figures
}

/// The plots of a figure for each row, all with the same axes. It suits rows whose events have their own times.
pub(super) fn apart<'a>(rows: &[&'a Row], labels: &[&str]) -> Vec<(&'a Row, Vec<Chart>)> {
    let courses = Vec::from_iter(rows.iter().filter_map(|row| Some((*row, typical(row)?))));
    let line = |course| Line {
        name: String::new(),
        subject: Subject::default(),
        colour: 0,
        course,
    };
    let lines = Vec::from_iter(courses.iter().map(|&(_, course)| line(course)));
    let together = plots(&lines, &Style::default(), labels);

    let alone = |(index, &(row, _)): (usize, &(&'a Row, &OverTime))| {
        let own = |plot: &Chart| Chart {
            series: vec![plot.series[index].clone()],
            marks: marks(&lines[index..=index], &plot.x),
            ..plot.clone()
        };
        (row, together.iter().map(own).collect())
    };
    courses.iter().enumerate().map(alone).collect()
}

/// The round whose highest latency is the median. An average of the rounds would blur their stalls.
fn typical(row: &Row) -> Option<&OverTime> {
    let mut courses = Vec::from_iter(
        row.over_time
            .iter()
            .map(|course| (course.highest(MAX), course)),
    );
    courses.sort_by(|one, other| one.0.total_cmp(&other.0));
    Some(courses.get(courses.len().saturating_sub(1) / 2)?.1)
}

/// The labels of all quantities in the courses.
pub(super) fn labels<'a>(courses: impl Iterator<Item = &'a OverTime>) -> Vec<&'a str> {
    let values = courses
        .flat_map(|course| &course.intervals)
        .flat_map(Interval::values);
    distinct(values.map(|(label, _)| label))
}

fn plots(lines: &[Line<'_>], style: &Style, usual: &[&str]) -> Vec<Chart> {
    let courses = || lines.iter().map(|line| line.course);
    let present = labels(courses());
    let mut shown = style.asked_among(&present);
    if shown.is_empty() {
        let has_errors = courses().any(|course| course.highest(ERRORS) > 0.0);
        shown.extend(
            usual
                .iter()
                .filter(|&&label| present.contains(&label) && (label != ERRORS || has_errors)),
        );
    }

    let ends = courses().filter_map(|course| Some(course.intervals.last()?.end_second));
    let mut x = Axis::from_zero("time, s", ends.clone());
    let start = courses()
        .map(|course| course.start_second)
        .fold(0.0, f64::min);
    x.range = (start, ends.fold(start + 1e-3, f64::max));
    let marks = marks(lines, &x);

    let height = LEAST_HEIGHT.max(HEIGHT / shown.len() as f64);
    let plot = |label: &str| {
        let series = Vec::from_iter(lines.iter().map(|line| line.series(label)));
        let y = axis_of(label, &series, style);
        Chart {
            marks: marks.clone(),
            ..Chart::new((HALF, height), x.clone(), y, series)
        }
    };
    shown.into_iter().map(plot).collect()
}

impl Line<'_> {
    /// A point in the middle of each interval. The line has a gap where there is no value.
    fn series(&self, label: &str) -> Series {
        let point = |(start, interval): (f64, &Interval)| {
            (
                f64::midpoint(start, interval.end_second),
                interval.get(label).unwrap_or(f64::NAN),
            )
        };
        Series {
            subject: self.subject.clone(),
            ..Series::new(
                self.name.trim_start(),
                self.colour,
                self.course.spans().map(point).collect(),
            )
        }
    }
}

fn axis_of(label: &str, series: &[Series], style: &Style) -> Axis {
    let values = series
        .iter()
        .flat_map(|line| &line.points)
        .map(|point| point.1);
    let values = values.filter(|value| !value.is_nan());
    let given = style.axis_label(label);
    let given = given.as_deref();
    match label.strip_suffix(", us") {
        Some(title) => Axis::logarithmic(
            given.unwrap_or(title),
            decades(values).unwrap_or((1.0, 10.0)),
            micros,
        ),
        None if label.ends_with("ratio, %") => Axis::fitted(given.unwrap_or(label), values),
        None => Axis::from_zero(given.unwrap_or(label), values),
    }
}

fn marks(lines: &[Line<'_>], x: &Axis) -> Vec<(f64, String)> {
    let close = CLOSE * (x.range.1 - x.range.0);
    let mut marks: Vec<(f64, String)> = Vec::new();
    for line in lines {
        let of_others = marks.len();
        for event in &line.course.events {
            let name = abbreviated(&event.name);
            let is_same =
                |mark: &(f64, String)| mark.1 == name && (mark.0 - event.second).abs() < close;
            if !marks[..of_others].iter().any(is_same) {
                marks.push((event.second, name));
            }
        }
    }
    marks
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::over_time::{Event, MEMORY};
    use crate::record::row::row;
    use crate::report::style::style;

    fn course(max: f64, killed_at: f64) -> OverTime {
        let mut interval = Interval::ending_at(10.0);
        for (label, value) in [(MAX, max), (MEMORY, 5.0), (ERRORS, 0.0)] {
            interval.put(label, value);
        }
        OverTime {
            intervals: vec![interval],
            events: vec![Event::new(killed_at, "kill")],
            ..OverTime::default()
        }
    }

    #[test]
    fn figure_has_the_typical_round_of_each_system_and_each_event_once() {
        let mut rows = ["hz=1", "hz=2"].map(|system| row("rate=1", system, "", &[]));
        rows[0].over_time = vec![course(900.0, 3.0), course(10.0, 4.0), course(20.0, 2.0)];
        rows[1].over_time = vec![course(30.0, 2.01)];
        let plots = |options| figures(&rows, &style(options), &[MAX, ERRORS]).remove(0).1;

        let [only] = &plots("")[..] else {
            panic!("there are no errors to show")
        };
        assert_eq!(only.series[0].points, [(5.0, 20.0)]);
        assert_eq!(only.marks, [(2.0, "kill".to_owned())]);

        let chosen = plots("--y interval_memory_mb,max_latency_us");
        assert_eq!(
            Vec::from_iter(chosen.iter().map(|plot| &plot.y.title)),
            [MEMORY, "max latency"]
        );
        crate::report::pdf::from_svg(&Chart::stacked(&chosen, HALF).file()).unwrap();
    }
}
