//! The result of one of the four comparisons, on one screen: the conclusion, one table, and the reason.
//!
//! Invariants: 1. an undecided result is never a recommendation; 2. a reason quotes the measured figures from which it follows;
//! 3. an invalid row is not ranked.
//! Not here: charts and all other metrics, which follow the screen on the HTML page.

mod eviction;
mod persistence;
mod pollers;
mod ranking;
mod replication;

use super::advice::wrapped;
use super::page::Page;
use super::{Table, number};
use crate::benchmarks;
use crate::record::{Row, Section};
use crate::server::Kind;

pub(super) struct Screen {
    conclusion: String,
    /// The text above the table, which describes the load and gives the units.
    caption: String,
    pub(super) table: Table,
    reason: String,
}

impl Screen {
    /// `None` for a section of another benchmark, or one that does not fit this form.
    pub(super) fn of(section: &Section) -> Option<Self> {
        match section.benchmark.as_str() {
            benchmarks::persistence::NAME => persistence::screen(section),
            benchmarks::eviction::NAME => eviction::screen(section),
            benchmarks::pollers::NAME => pollers::screen(section),
            benchmarks::replication::modes::NAME => replication::screen(section),
            _ => None,
        }
    }

    /// The text for the terminal, which ends with the `warnings`.
    pub(super) fn text(&self, warnings: &[String]) -> String {
        let remarks = [&self.reason].into_iter().chain(warnings);
        let remarks = Vec::from_iter(remarks.map(|remark| wrapped(remark))).join("\n");
        let mut paragraphs = vec![
            wrapped(&self.conclusion),
            wrapped(&self.caption) + &self.table.print(),
            remarks.trim_start().to_owned(),
        ];
        paragraphs.retain(|paragraph| !paragraph.is_empty());
        paragraphs.join("\n\n")
    }

    pub(super) fn add_to(&self, page: &mut Page) {
        page.statement("Conclusion.", &self.conclusion);
        page.text(&self.caption);
        page.table(&self.table);
        page.text(&self.reason);
    }
}

/// Names a variant of Dovetail by its settings, without the name of the compared `parameter`: `io_uring io-uring-multishot=no`.
fn with_short_name(row: &Row, parameter: &str) -> Row {
    let mut row = row.clone();
    if matches!(row.kind, Kind::Dovetail(_)) && !row.settings.is_empty() {
        let prefix = format!("{parameter}=");
        let settings = row
            .settings
            .iter()
            .map(|one| one.strip_prefix(&prefix).unwrap_or(one));
        row.system = Vec::from_iter(settings).join(" ");
    }
    row
}

/// The value of the metric `label`, or a dash if the row has none.
fn figure(row: &Row, label: &str) -> String {
    row.value_of(label).map_or("-".to_owned(), number)
}

/// Joins `names` as in "a, b and c", with `conjunction` before the last.
fn listed(names: &[&str], conjunction: &str) -> String {
    match names {
        [others @ .., last] if !others.is_empty() => {
            format!("{} {conjunction} {last}", others.join(", "))
        }
        _ => names.concat(),
    }
}

#[cfg(test)]
mod testing {
    use super::{Row, Screen, Section};

    /// A `cost` in each round, with this relative `noise`, on a machine that keeps slowing down.
    pub(super) fn drifting(rounds: u32, cost: f64, noise: f64) -> Vec<f64> {
        let rounds = (1..=rounds).zip([1.0 + noise, 1.0 - noise].into_iter().cycle());
        Vec::from_iter(rounds.map(|(drift, noise)| cost * noise * f64::from(drift)))
    }

    /// The `screen` of these rows, on one line.
    pub(super) fn text_of(screen: fn(&Section) -> Option<Screen>, rows: &[Row]) -> String {
        let section = Section {
            rows: rows.to_vec(),
            ..Section::default()
        };
        screen(&section).unwrap().text(&[]).replace('\n', " ")
    }
}
