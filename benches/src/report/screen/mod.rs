//! The result of one of the four comparisons, for somebody who has not read the guide: the conclusion, the directives to
//! paste, one table, and what its columns mean.
//!
//! Invariants: 1. a difference that is not certain is never claimed; 2. the table has the figure that has decided;
//! 3. an invalid or saturated row is not ranked; 4. each block of directives is a row of the table, and is complete.
//! Not here: the other metrics, which the HTML page folds away.

pub(crate) mod baseline;
mod page;
pub(crate) mod ranking;

use super::advice::wrapped;
use super::bars::Group;
use super::{Table, thousands};
use crate::parameters::Scenario;

use crate::record::{Metric, Row, Section};
use crate::server::Kind;
use crate::sweep;

pub(crate) struct Screen {
    pub(crate) advice: Advice,
    /// The text above the table, which describes the load.
    pub(crate) caption: String,
    pub(crate) table: Table,
    /// The paragraphs below the table, which explain its columns and its differences.
    pub(crate) explanation: Vec<String>,
    /// The ratios with their intervals, for `--verbose` and the page.
    pub(crate) intervals: Option<ranking::Intervals>,
    /// The figures that have decided, for the large chart of the page.
    pub(crate) chart: Vec<Group>,
    /// What the charts over time show, as the end of a sentence.
    pub(crate) course: &'static str,
    /// The rows, with the names that the screen gives them.
    pub(crate) rows: Vec<Row>,
}

#[derive(Debug, Default)]
pub(crate) struct Advice {
    /// Each sentence or two about one choice begins a new line.
    pub(crate) conclusion: Vec<String>,
    /// A block of lines for a configuration file for each choice. A comment with the name of its row comes first.
    pub(crate) directives: Vec<String>,
    /// The systems that it recommends, beginning with the first choice.
    pub(crate) choices: Vec<String>,
}

impl Advice {
    pub(crate) fn without_verdict(text: impl Into<String>) -> Self {
        Self {
            conclusion: vec![text.into()],
            ..Self::default()
        }
    }

    /// Adds a choice with all its `directives`, so that its block can be pasted without the others.
    pub(crate) fn recommend(&mut self, name: &str, text: String, directives: Vec<String>) {
        self.conclusion.push(text);
        if self.choices.iter().any(|choice| choice == name) {
            return;
        }
        if !self.directives.is_empty() {
            self.directives.push(String::new());
        }
        self.directives.push(format!("# {name}"));
        self.directives.extend(directives);
        self.choices.push(name.to_owned());
    }

    /// Says what would happen if the directives were pasted into Redis.
    pub(crate) fn warn_about_redis(&mut self) {
        if self.directives.is_empty() {
            return;
        }
        let mut text = "These figures and directives are for Dovetail. Redis and Valkey know only some of the directives.".to_owned();
        if self.directives.iter().any(|line| line == "appendonly yes") {
            text += " They restart empty if `appendonly yes` is new in their file, so first set it with CONFIG SET, and wait \
                for the rewrite.";
        }
        self.conclusion.push(text);
    }

    pub(crate) fn is_choice(&self, row: &Row) -> bool {
        self.choices.contains(&row.system)
    }

    /// The row with which the others are compared: that of the first choice, or else the first.
    pub(crate) fn reference<'a>(&self, rows: &'a [Row]) -> Option<&'a Row> {
        let chosen = rows
            .iter()
            .find(|row| Some(&row.system) == self.choices.first());
        chosen.or(rows.first())
    }
}

impl Screen {
    /// `None` for a section of another benchmark, or one that does not fit this form.
    pub(crate) fn of(section: &Section) -> Option<Self> {
        // The advice is about the backends of one build.
        section
            .facts()
            .screen
            .filter(|_| section.builds.is_empty())?(section)
    }

    /// The text for the terminal, which ends with the `warnings`.
    pub(crate) fn text(&self, warnings: &[String], is_verbose: bool) -> String {
        let lines =
            |texts: &[String]| Vec::from_iter(texts.iter().map(|text| wrapped(text))).join("\n");
        let directives = self
            .advice
            .directives
            .iter()
            .map(|line| format!("    {line}").trim_end().to_owned());
        let mut paragraphs = vec![
            lines(&self.advice.conclusion),
            Vec::from_iter(directives).join("\n"),
            wrapped(&self.caption),
            self.table.print_figures(),
            lines(&self.explanation),
        ];

        if let Some(intervals) = self.intervals.as_ref().filter(|_| is_verbose) {
            paragraphs.extend([wrapped(&intervals.caption), intervals.table.print_figures()]);
        }
        paragraphs.push(lines(warnings));
        paragraphs.retain(|paragraph| !paragraph.is_empty());
        paragraphs.join("\n\n")
    }
}

/// The settings of a variant of Dovetail that not all variants share, apart from the compared `parameter`.
pub(crate) fn other_settings(section: &Section, row: &Row, parameter: &str) -> Scenario {
    let variants = section.rows.iter().filter(|row| is_variant(row));
    row.settings.only(|param| {
        param != parameter
            && variants
                .clone()
                .any(|other| other.settings.given(param) != row.settings.given(param))
    })
}

fn is_variant(row: &Row) -> bool {
    matches!(row.kind, Kind::Dovetail(_))
}

/// The rows of a section. A variant of Dovetail is named by its value of the compared `parameter`, and then by its
/// [`other_settings`]: `io_uring io-uring-multishot=no`.
pub(crate) fn with_short_names(section: &Section, parameter: &str) -> Vec<Row> {
    let mut rows = section.rows.clone();
    for row in rows.iter_mut().filter(|row| is_variant(row)) {
        let mut words = Vec::from(other_settings(section, row, parameter));
        words.splice(..0, row.settings.given(parameter).map(str::to_owned));
        if !words.is_empty() {
            row.system = words.join(" ");
        }
    }
    rows
}

/// The lines with which the system of `row` was started, for the directives `names` and those that the user has varied.
pub(crate) fn directives_of(section: &Section, row: &Row, names: &[&str]) -> Vec<String> {
    let is_same = |other: &&Row| other.system_columns() == row.system_columns();
    let Some(original) = section.rows.iter().find(is_same) else {
        return Vec::new();
    };

    let varied = row.settings.pairs().map(|(param, _)| param);
    let names = crate::record::distinct(
        names
            .iter()
            .copied()
            .chain(varied)
            .chain([sweep::DIRECTIVE]),
    );
    let lines = names
        .into_iter()
        .filter_map(|name| section.settings.line(&original.system, name));
    lines.collect()
}

/// The first cell of a row's line.
pub(crate) fn name_cell(row: &Row) -> String {
    match row.mark() {
        Some(mark) => format!("{} ({mark})", row.system),
        None => row.system.clone(),
    }
}

/// Formats a measured value with two digits, or as a whole number. Further digits would differ in the next run.
pub(crate) fn rounded(value: f64) -> String {
    let decimals = match value.abs() {
        0.0 | 9.95.. => 0,
        0.995.. => 1,
        0.0995.. => 2,
        _ => 3,
    };
    thousands(&format!("{value:.decimals$}"))
}

/// A value with its unit, or a dash if there is none.
pub(crate) fn with_unit(value: Option<f64>, unit: &str) -> String {
    let text = |value| format!("{} {unit}", rounded(value)).trim_end().to_owned();
    value.map_or("-".to_owned(), text)
}

/// The value of a metric, or a dash if the row has none.
pub(crate) fn figure(row: &Row, metric: Metric) -> String {
    with_unit(row.get(metric), "")
}

/// Joins `names` as in "a, b and c", with `conjunction` before the last.
pub(crate) fn listed(names: &[&str], conjunction: &str) -> String {
    match names {
        [others @ .., last] if !others.is_empty() => {
            format!("{} {conjunction} {last}", others.join(", "))
        }
        _ => names.concat(),
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use super::{Row, Screen, Section};

    /// A `cost` in each round, with this relative `noise`, on a machine that keeps slowing down.
    pub(crate) fn drifting(rounds: u32, cost: f64, noise: f64) -> Vec<f64> {
        let rounds = (1..=rounds).zip([1.0 + noise, 1.0 - noise].into_iter().cycle());
        Vec::from_iter(rounds.map(|(drift, noise)| cost * noise * f64::from(drift)))
    }

    /// The `screen` of these rows, with single spaces between its words.
    pub(crate) fn text_of(screen: fn(&Section) -> Option<Screen>, rows: &[Row]) -> String {
        text_in(Section::default(), screen, rows)
    }

    /// Checks that the advice of `screen` is the same for many orders of the rows, and returns it.
    pub(crate) fn advice_in_any_order(
        screen: fn(&Section) -> Option<Screen>,
        rows: &[Row],
    ) -> String {
        use rand::SeedableRng as _;
        use rand::seq::SliceRandom as _;

        let mut section = Section {
            rows: rows.to_vec(),
            ..Section::default()
        };
        let advice = |section: &Section| format!("{:?}", screen(section).unwrap().advice);
        let expected = advice(&section);
        for seed in 0..8 {
            section
                .rows
                .shuffle(&mut rand::rngs::SmallRng::seed_from_u64(seed));
            assert_eq!(advice(&section), expected, "order {seed}");
        }
        expected
    }

    /// A section whose recorded server has these `directives`.
    pub(crate) fn recorded(directives: &[(&str, &str)]) -> Section {
        let owned = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
        Section {
            recorded_directives: directives.iter().map(owned).collect(),
            ..Section::default()
        }
    }

    /// A section during which other programs have used the machine.
    pub(crate) fn disturbed() -> Section {
        Section {
            other_load: vec![0.0, 90.0],
            ..Section::default()
        }
    }

    /// Like [`text_of`], with the other fields of `section`.
    pub(crate) fn text_in(
        mut section: Section,
        screen: fn(&Section) -> Option<Screen>,
        rows: &[Row],
    ) -> String {
        section.rows = rows.to_vec();
        let text = screen(&section).unwrap().text(&[], false);
        Vec::from_iter(text.split_whitespace()).join(" ")
    }
}
