//! A screen on the HTML page: the conclusion, one large chart that shows why, the table, and the course over time.

use super::Screen;
use crate::record::Row;
use crate::record::over_time::{Interval, OverTime};
use crate::report::chart::{Axis, Chart, HALF, Series, decades, micros};
use crate::report::page::Page;

/// The height of a plot over time, in pixels.
const HEIGHT: f64 = 150.0;

impl Screen {
    /// Appends all that a reader needs to follow the conclusion. The `warnings` limit it.
    pub(in crate::report) fn add_to(&self, page: &mut Page, warnings: &[String]) {
        page.conclusion(&self.advice.conclusion, &self.advice.directives);
        warnings.iter().for_each(|warning| page.warning(warning));
        page.large_bars(&self.chart);
        page.text(&self.caption);
        page.table_of_figures(&self.table, &self.advice.choices);
        self.explanation.iter().for_each(|text| page.text(text));

        self.add_courses(page);
        if let Some(intervals) = &self.intervals {
            page.folded("How certain the differences are", |page| {
                page.text(&intervals.caption);
                page.table_of_figures(&intervals.table, &[]);
            });
        }
    }

    /// Appends the course of each system over time. Only those of the recommended systems are open.
    fn add_courses(&self, page: &mut Page) {
        let rows = self.rows.iter().filter(|row| row.over_time.is_some());
        let (chosen, others): (Vec<&Row>, Vec<&Row>) =
            rows.partition(|row| self.advice.is_choice(row));
        if chosen.is_empty() && others.is_empty() {
            return;
        }

        // All systems share their axes, so that their charts can be compared.
        let courses = Vec::from_iter(self.rows.iter().filter_map(|row| row.over_time.as_ref()));
        let axes = Axes::of(&courses);
        let add = |page: &mut Page, rows: &[&Row]| {
            for row in rows {
                if let Some(course) = &row.over_time {
                    page.caption(&row.system);
                    page.charts(&axes.charts(course));
                }
            }
        };

        page.heading("Over time");
        page.text(&format!("These charts show {}. They are from one run, and each point stands for the replies of one interval.", self.course));
        add(page, &chosen);
        if !others.is_empty() {
            page.folded("The other backends over time", |page| add(page, &others));
        }
    }
}

struct Axes {
    latency: Axis,
    throughput: Axis,
}

impl Axes {
    fn of(courses: &[&OverTime]) -> Self {
        let intervals = || courses.iter().flat_map(|course| &course.intervals);
        let latencies = intervals()
            .flat_map(|one| [one.p50_us, one.p99_us])
            .flatten();
        let rates = intervals().map(|one| one.requests_per_second);
        Self {
            latency: Axis {
                is_log: true,
                range: decades(latencies).unwrap_or((1.0, 10.0)),
                label: micros,
                ..Axis::from_zero("latency", [])
            },
            throughput: Axis::from_zero("requests per second", rates),
        }
    }

    fn charts(&self, course: &OverTime) -> [Chart; 2] {
        let line = |name: &str, colour, value: fn(&Interval) -> Option<f64>| {
            let point = |one: &Interval| (one.end_second, value(one).unwrap_or(f64::NAN));
            Series {
                name: name.to_owned(),
                colour,
                points: course.intervals.iter().map(point).collect(),
                ranges: Vec::new(),
            }
        };
        let marks = course
            .events
            .iter()
            .map(|event| (event.second, event.name.clone()));
        let marks = Vec::from_iter(marks);
        let ends = course.intervals.iter().map(|one| one.end_second);
        let x = Axis::from_zero("time, s", ends.chain(marks.iter().map(|mark| mark.0)));
        let chart = |y: &Axis, series| Chart {
            title: String::new(),
            width: HALF,
            height: HEIGHT,
            x: x.clone(),
            y: y.clone(),
            series,
            marks: marks.clone(),
        };

        let latencies = vec![
            line("median", 0, |one| one.p50_us),
            line("99th percentile", 1, |one| one.p99_us),
        ];
        let throughput = vec![line("throughput", 0, |one| Some(one.requests_per_second))];
        [
            chart(&self.latency, latencies),
            chart(&self.throughput, throughput),
        ]
    }
}
