//! The reports and alerts of a module, for INFO, `/metrics` and the status page.
//!
//! Shape: a report is a table. Its columns are metrics, and its rows are the items that the state keeps, such as indexes.
//! Invariant: a report and an alert quote no keys and no values. HTTP clients see them without a password.

use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hasher as _};

/// A longer name is cut, and ends with a hash of all its bytes.
const NAME_BYTES_MAX: usize = 100;

/// Says which items a report may list. The totals always cover all items.
#[derive(Clone, Copy)]
pub struct Audience<'a> {
    /// The most items. If there are more, the state lists those that need attention, and then the largest.
    pub items_max: usize,
    /// Whether the reader may read all keys that have one of these prefixes.
    pub may_read: &'a dyn Fn(&[Vec<u8>]) -> bool,
}

impl std::fmt::Debug for Audience<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "Audience({})", self.items_max)
    }
}

/// The type and unit of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A gauge: a number of things.
    Things,
    /// A gauge: a size.
    Bytes,
    /// A gauge from 0 to 100.
    Percent,
    /// A counter: a number of events.
    Events,
    /// A counter: a time in microseconds.
    Micros,
}

/// A column of a report.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// The name in lower case with underscores, without the unit. It never changes, because dashboards use it.
    pub name: &'static str,
    /// The type and unit of its values.
    pub unit: Unit,
    /// One sentence that describes it.
    pub help: &'static str,
}

/// A row of a report.
#[derive(Clone, Debug)]
pub struct Item {
    name: String,
    /// A value for each metric.
    pub values: Vec<u64>,
    /// The last error that the module has met. It has no comma and no `=`, because INFO separates its fields with them.
    pub last_error: Option<String>,
}

impl Item {
    /// An item whose `name` may be any bytes.
    #[must_use]
    pub fn new(name: &[u8], values: Vec<u64>, last_error: Option<String>) -> Self {
        let mut text = String::new();
        for &byte in name.iter().take(NAME_BYTES_MAX) {
            if byte.is_ascii_graphic() && !b"%,=".contains(&byte) {
                text.push(byte.into());
            } else {
                // Writing to a string cannot fail.
                let _ = write!(text, "%{byte:02X}");
            }
        }

        if name.len() > NAME_BYTES_MAX {
            let mut hasher = DefaultHasher::new();
            hasher.write(name);
            let _ = write!(text, "...{:016x}", hasher.finish());
        }

        Self {
            name: text,
            values,
            last_error,
        }
    }

    /// The name, with percent-encoding for the bytes that a line of INFO cannot have. Different names stay different.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

/// The metrics of a state.
#[derive(Clone, Debug)]
pub struct Report {
    /// The name of the section of INFO, such as `search`. The names of its fields and metrics begin with it.
    pub name: &'static str,
    /// The singular and plural noun for an item, such as `index` and `indexes`.
    pub item_words: [&'static str; 2],
    /// The number of all items, listed or not.
    pub count: usize,
    /// The columns.
    pub metrics: &'static [Metric],
    /// For each metric, the value for all items together. A counter does not fall when an item goes.
    pub totals: Vec<u64>,
    /// The items that the [`Audience`] gets.
    pub items: Vec<Item>,
    /// The fields of INFO, before the lines of the items. They have the names that tools expect, without the prefix.
    pub info_fields: Vec<(&'static str, u64)>,
}

/// The fixed texts of an alert. The log, INFO, the status page and the guide all take them from here.
#[derive(Clone, Copy, Debug)]
pub struct AlertType {
    /// The name, such as `index-failures`. It never changes, because alerting rules use it.
    pub name: &'static str,
    /// When the alert fires, in Markdown. Only the guide shows this, so it may link to pages in `docs/reference`.
    pub meaning: &'static str,
    /// What the operator should do, in whole sentences. The only markup is backticks around commands and directives.
    pub remedy: &'static str,
}

/// A condition at which an operator should look.
#[derive(Clone, Debug)]
pub struct Condition {
    /// The alert that it raises.
    pub alert: &'static AlertType,
    /// While the condition holds: what has happened, with the numbers that show it.
    pub text: Option<String>,
}
