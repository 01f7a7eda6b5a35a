//! All results as one CSV file in the long form: a line for each round of each row, and a column for each fact about it.
//!
//! The columns that number the lines of a row are `run`, `round` and `repeat_number`. A round that was recorded over time has
//! a further line for each interval. That fills only columns of its own, so the statistics of the metrics stay the same.

use std::collections::HashMap;
use std::io::Write;

use anyhow::Result;

use super::over_time;
use super::style::{OF_INTERVAL, amount_of, identifier};
use crate::compare::effect::used_columns;
use crate::escape::for_spreadsheet;
use crate::measure::Machine;
use crate::parameters::{AmountKind, Scenario};
use crate::record::join::{BUILD, MACHINE, THIS_PROGRAM};
use crate::record::over_time::OverTime;
use crate::record::row::{GENERATOR_BOUND, Line};
use crate::record::{MetricKind, Record, Row, Section, StoredHistogram, add_new};

pub(super) const FILE: &str = "results.csv";

/// The columns before the settings, those between the settings and the metrics, and those after the metrics.
const NAMES: [&str; 4] = ["section", "benchmark", "system", "server"];
#[rustfmt::skip]
const MARKS: [&str; 10] = [
    "run", "round", "repeat_number", "valid", "invalid_because", "saturated", "generator_bound", "disturbed", "other_load_percent", "notes",
];
#[rustfmt::skip]
const ORIGIN: [&str; 17] = [
    "server_version", "server_build", "optimized", "commit", "date", MACHINE, "cpu", "machine_cores", "machine_memory_bytes", "kernel",
    "huge_pages", "congestion_control", "governor", "turbo", "smt", "server_cores", "client_cores",
];

/// Writes the table of all sections.
pub(super) fn write(record: &Record, out: impl Write) -> Result<()> {
    let rows = || {
        let sections = record.sections.iter();
        sections.flat_map(|section| {
            section
                .rows
                .iter()
                .chain(&section.failures)
                .map(move |row| (section, row))
        })
    };
    let (mut settings, mut columns) = (RowSettings::default(), Columns::default());
    for (section, row) in rows() {
        columns.add(&settings.of(section, row), row);
    }

    let mut csv = csv::Writer::from_writer(out);
    csv.write_record(columns.header())?;
    let mut write_line = |parts: [&[String]; 5]| {
        let cells = parts.into_iter().flatten();
        csv.write_record(cells.map(|cell| for_spreadsheet(cell).into_owned()))
    };
    let no_metrics = vec![String::new(); columns.metrics.len()];
    let no_interval = vec![String::new(); columns.interval_names().len()];

    let machines = record.machines();
    for (section, row) in rows() {
        let mut start = [&section.name, &section.benchmark, &row.system, &row.server]
            .map(String::clone)
            .to_vec();
        start.extend(columns.setting_cells(&settings.of(section, row)));

        for (index, line) in row.lines.iter().enumerate() {
            let origin = origin(record, &machines, row, line);
            for (repeat, metrics) in columns.metric_cells(row, index).iter().enumerate() {
                let marks = marks(row, line, repeat);
                write_line([&start, &marks, metrics, &no_interval, &origin])?;
            }

            for course in row
                .over_time
                .iter()
                .filter(|course| course.round == line.round)
            {
                let marks = marks(row, line, 0);
                for interval in columns.interval_cells(course) {
                    write_line([&start, &marks, &no_metrics, &interval, &origin])?;
                }
            }
        }
    }
    Ok(csv.flush()?)
}

/// Finds the settings of rows. It remembers which parameters each scenario uses, which takes a while to find out.
#[derive(Default)]
struct RowSettings<'a>(HashMap<(&'a str, &'a Scenario), Scenario>);

impl<'a> RowSettings<'a> {
    /// The parameters of the scenario, the settings of the system, and the directives with which its server was started.
    fn of(&mut self, section: &'a Section, row: &'a Row) -> Scenario {
        let used = self.0.entry((&section.benchmark, &row.scenario));
        let mut all = used
            .or_insert_with(|| used_columns(section, &row.scenario))
            .and(&row.settings);
        for (name, value) in section.settings.of(&row.system).into_iter().flatten() {
            if all.given(name).is_none() {
                all.push(name, value);
            }
        }
        all.only(|column| column != MACHINE)
    }
}

#[derive(Default)]
struct Columns {
    settings: Vec<Setting>,
    /// The labels of the metrics.
    metrics: Vec<String>,
    /// Those of the quantities of intervals.
    over_time: Vec<String>,
}

struct Setting {
    name: String,
    has_only_numbers: bool,
    /// Whether some value is an amount. Unless all are plain numbers, a second column has the amounts.
    has_amounts: bool,
}

impl Columns {
    fn add(&mut self, settings: &Scenario, row: &Row) {
        for (name, value) in settings.pairs() {
            let amount = amount_of(name, value);
            let has_only_numbers = value.is_empty()
                || (name != "distribution"
                    && amount.is_some_and(|one| one.kind == AmountKind::Plain));
            match self.settings.iter_mut().find(|known| known.name == name) {
                Some(known) => {
                    known.has_only_numbers &= has_only_numbers;
                    known.has_amounts |= amount.is_some();
                }
                None => self.settings.push(Setting {
                    name: name.to_owned(),
                    has_only_numbers,
                    has_amounts: amount.is_some(),
                }),
            }
        }
        let labels = over_time::labels(row.over_time.iter());
        add_new(&mut self.over_time, labels.into_iter().map(str::to_owned));
        for series in &row.metrics {
            if !self.metrics.contains(&series.label) {
                self.metrics.push(series.label.clone());
            }
        }
    }

    /// The names of all columns, each of which is different.
    fn header(&self) -> Vec<String> {
        let mut taken = [&NAMES[..], &MARKS, &ORIGIN]
            .concat()
            .into_iter()
            .map(str::to_owned)
            .collect::<Vec<_>>();
        let mut unique = |name: &str, suffix: &str| {
            let mut name = identifier(name);
            while taken.contains(&name) {
                name += suffix;
            }
            taken.push_mut(name).clone()
        };

        let mut header = NAMES.map(str::to_owned).to_vec();
        for setting in &self.settings {
            header.push(unique(&setting.name, "_setting"));
            if setting.has_amounts && !setting.has_only_numbers {
                header.push(unique(&format!("{} amount", setting.name), "_setting"));
            }
        }
        header.extend(MARKS.map(str::to_owned));
        header.extend(self.metrics.iter().map(|label| unique(label, "_measured")));
        let of_intervals = self.interval_names().into_iter();
        header
            .extend(of_intervals.map(|name| unique(&format!("{OF_INTERVAL}{name}"), "_measured")));
        header.extend(ORIGIN.map(str::to_owned));
        header
    }

    /// The columns of intervals. There are none unless some row has a course.
    fn interval_names(&self) -> Vec<&str> {
        if self.over_time.is_empty() {
            return Vec::new();
        }
        let labels = Vec::from_iter(self.over_time.iter().map(String::as_str));
        [&["start_s", "end_s", "events"], &labels[..], &["histogram"]].concat()
    }

    /// The cells of [`Self::interval_names`] for each interval.
    fn interval_cells(&self, course: &OverTime) -> impl Iterator<Item = Vec<String>> {
        course
            .spans()
            .enumerate()
            .map(|(index, (start, interval))| {
                let events = course
                    .events
                    .iter()
                    .filter(|event| course.index_at(event.second) == index);
                let names = Vec::from_iter(events.map(|event| event.name.as_str()));
                let mut cells = vec![
                    start.to_string(),
                    interval.end_second.to_string(),
                    names.join("; "),
                ];
                cells.extend(
                    self.over_time
                        .iter()
                        .map(|label| optional(interval.get(label))),
                );
                cells.push(optional(
                    interval.histogram.as_ref().map(StoredHistogram::encoded),
                ));
                cells
            })
    }

    fn setting_cells(&self, settings: &Scenario) -> Vec<String> {
        let mut cells = Vec::new();
        for column in &self.settings {
            let text = settings.given(&column.name).unwrap_or_default();
            if !column.has_only_numbers {
                cells.push(text.to_owned());
            }
            if column.has_only_numbers || column.has_amounts {
                cells.push(optional(
                    amount_of(&column.name, text).map(|amount| amount.value),
                ));
            }
        }
        cells
    }

    /// The metrics in the line with this `index`. A benchmark that repeats its measurement within a round has several sets.
    fn metric_cells(&self, row: &Row, index: usize) -> Vec<Vec<String>> {
        let values_of = |label: &String| {
            let Some(series) = row.metrics.iter().find(|series| series.label == *label) else {
                return Vec::new();
            };
            let own = series.by_line().filter(|&(line, _)| line == index);
            match Vec::from_iter(own.map(|(_, value)| value)) {
                // A round records no count of what has not happened.
                none if none.is_empty() && series.kind == MetricKind::Sum => vec![0.0],
                values => values,
            }
        };
        let columns = Vec::from_iter(self.metrics.iter().map(values_of));
        let repeats = columns.iter().map(Vec::len).max().unwrap_or(0).max(1);
        let cells = |repeat: usize| {
            columns
                .iter()
                .map(|values| optional(values.get(repeat)))
                .collect()
        };
        (0..repeats).map(cells).collect()
    }
}

fn optional(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// The cells of [`MARKS`]. What the screen says about a row holds for all its lines.
fn marks(row: &Row, line: &Line, repeat: usize) -> [String; MARKS.len()] {
    let reason = row
        .invalid
        .as_deref()
        .and_then(|reason| reason.lines().next());
    [
        (line.run + 1).to_string(),
        (line.round + 1).to_string(),
        (repeat + 1).to_string(),
        row.flaw().is_none().to_string(),
        optional(reason),
        row.is_saturated().to_string(),
        row.has_note(GENERATOR_BOUND).to_string(),
        line.is_disturbed().to_string(),
        optional(line.other_load),
        row.notes.join("; "),
    ]
}

/// The cells of [`ORIGIN`].
fn origin(
    record: &Record,
    machines: &[&Machine],
    row: &Row,
    line: &Line,
) -> [String; ORIGIN.len()] {
    let machine = record
        .runs
        .get(line.run)
        .map_or(&record.machine, |run| &run.machine);
    let named = |name: &str| record.systems.iter().find(|system| system.name == name);
    let this_program = row
        .settings
        .given(BUILD)
        .map_or(THIS_PROGRAM.to_owned(), |build| {
            format!("{THIS_PROGRAM} {build}")
        });
    let version = named(&row.system).or_else(|| named(&this_program));
    [
        optional(version.map(|one| &one.version)),
        // Without the prefix, a checksum that happens to have only digits would be read as a number.
        optional(
            version
                .filter(|one| !one.build.is_empty())
                .map(|one| format!("xxh3:{}", one.build)),
        ),
        (!machine.is_unoptimized && version.is_none_or(|one| !one.is_unoptimized)).to_string(),
        optional(machine.commit.as_ref()),
        machine.date(),
        (machines
            .iter()
            .position(|known| known.is_same(machine))
            .unwrap_or(0)
            + 1)
        .to_string(),
        machine.cpu.clone(),
        machine.cores.to_string(),
        machine.memory.to_string(),
        machine.operating_system(),
        machine.huge_pages.clone(),
        machine.congestion_control.clone(),
        machine.governor.clone(),
        machine.turbo.clone(),
        machine.smt.clone(),
        optional(line.server_cores),
        optional(line.client_cores),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::{SATURATED_ROUNDS, row};
    use crate::record::{Metric, Unit};

    #[test]
    fn line_has_one_round_with_each_setting_mark_and_metric_in_a_column() {
        let mut all = row(
            "workload=hget keys=1M distribution=zipf requests=2k",
            "tls=yes maxmemory=1mb",
            "",
            &[],
        );
        for (round, latency) in [(0, 1.5), (1, 90.0)] {
            let mut one = Row {
                lines: Vec::new(),
                metrics: Vec::new(),
                ..all.clone()
            };
            one.put(
                Metric::lower_is_better("p99 latency", Unit::Micros),
                latency,
            );
            one.put(Metric::detail("requests", Unit::Number), 7.0);
            one.put(SATURATED_ROUNDS, (round == 1).then_some(1.0));
            one.set_round(round);
            all.add_rounds(one);
        }
        let section = Section {
            benchmark: "latency".to_owned(),
            rows: vec![all],
            ..Section::default()
        };
        let mut bytes = Vec::new();
        write(
            &Record {
                sections: vec![section],
                ..Record::default()
            },
            &mut bytes,
        )
        .unwrap();

        let lines: Vec<HashMap<String, String>> = csv::Reader::from_reader(&bytes[..])
            .deserialize()
            .flatten()
            .collect();
        for (column, expected) in [
            ("round", ["1", "2"]),
            ("p99_latency_us", ["1.5", "90"]),
            ("saturated_rounds", ["0", "1"]),
            ("valid", ["false"; 2]),
            ("tls", ["yes"; 2]),
            ("maxmemory_amount", ["1048576"; 2]),
            ("requests", ["2000"; 2]),
            ("requests_measured", ["7"; 2]),
        ] {
            assert_eq!(
                Vec::from_iter(lines.iter().map(|line| &line[column])),
                expected,
                "{column}"
            );
        }
        assert!(!lines[0].contains_key("keys"), "hget has keys of its own");
    }
}
