//! A screen on the HTML page: the conclusion, one large chart that shows why, the table, and the course over time.

use super::Screen;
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

    /// Appends the course of each system over time, beginning with the recommended ones.
    fn add_courses(&self, page: &mut Page) {
        let rows = self.rows.iter();
        let mut courses =
            Vec::from_iter(rows.filter_map(|row| Some((row, row.over_time.as_ref()?))));
        if courses.is_empty() {
            return;
        }
        courses.sort_by_key(|(row, _)| !self.advice.is_choice(row));

        // All systems share their axes, so that their charts can be compared.
        let axes = Axes::of(&Vec::from_iter(courses.iter().map(|(_, course)| *course)));
        page.folded("Latency and throughput over time", |page| {
            page.text(&format!("These charts show {}. They are from one short run, and each point stands for the replies of one interval.", self.course));
            for (row, course) in courses {
                page.caption(&row.system);
                page.charts(&axes.charts(course));
            }
        });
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
            latency: Axis::logarithmic(
                "latency",
                decades(latencies).unwrap_or((1.0, 10.0)),
                micros,
            ),
            throughput: Axis::from_zero("requests per second", rates),
        }
    }

    fn charts(&self, course: &OverTime) -> [Chart; 2] {
        let line = |name: &str, colour, value: fn(&Interval) -> Option<f64>| {
            let point = |one: &Interval| (one.end_second, value(one).unwrap_or(f64::NAN));
            Series::new(name, colour, course.intervals.iter().map(point).collect())
        };
        let marks = course
            .events
            .iter()
            .map(|event| (event.second, event.name.clone()));
        let marks = Vec::from_iter(marks);
        let ends = course.intervals.iter().map(|one| one.end_second);
        let x = Axis::from_zero("time, s", ends.chain(marks.iter().map(|mark| mark.0)));
        let chart = |y: &Axis, series| Chart {
            marks: marks.clone(),
            ..Chart::new((HALF, HEIGHT), x.clone(), y.clone(), series)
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
