//! A screen on the HTML page: the conclusion, one large chart that shows why, the table, and the course over time.

use super::Screen;
use crate::record::over_time::{P50, P99, THROUGHPUT};
use crate::report::over_time;
use crate::report::page::Page;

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
        let mut rows = Vec::from_iter(&self.rows);
        rows.sort_by_key(|row| !self.advice.is_choice(row));
        let mut figures = over_time::apart(&rows, &[P50, P99, THROUGHPUT]);
        figures.retain(|(_, plots)| !plots.is_empty());
        if figures.is_empty() {
            return;
        }

        page.folded("Latency and throughput over time", |page| {
            page.text(&format!("These charts show {}. They are from one short run, and each point stands for the replies of one interval.", self.course));
            page.stacks(figures.iter().map(|(row, plots)| (row.system.as_str(), &plots[..])));
        });
    }
}
