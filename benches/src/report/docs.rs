//! The tables and charts of the documentation, written from recorded runs, so that they cannot differ.
//!
//! `docs/tables/earlier.json` has the tables of earlier measurements, and the choice of rows for charts
//! and summaries. `docs/tables/run.json` is the record of a run of `compare`, and so are the files
//! that [`SIDE_BY_SIDE`] names. In the documents, comments mark where the tables go:
//!
//! ```text
//! <!-- figure: memory -->
//! <!-- end of figure -->
//! ```

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use serde::Deserialize;

use super::bars::{self, Bar, Group};
use super::blocks::shortened;
use super::comparison::comparisons;
use super::{Table, capital, print_text, read_json, read_text, side_by_side, write_text};
use crate::measure::ratio;
use crate::record::Record;

/// The documents that have markers for generated tables.
const DOCUMENTS: [&str; 3] = ["README.md", "docs/results.md", "docs/operations/cluster.md"];
const BEGIN: &str = "<!-- figure: ";
const END: &str = "<!-- end of figure -->";
/// The name of the marker in a document where all tables of the last run are inserted.
const RUN: &str = "run";
/// The runs that are shown as one table with charts. Each name is that of a marker, and of `docs/tables/NAME.json`.
const SIDE_BY_SIDE: [&str; 4] = ["tiering", "tiering-stores", "tiering-hour", "indexes"];

/// The contents of `docs/tables/earlier.json`: the tables of earlier measurements.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Earlier {
    tables: Vec<RecordedTable>,
    #[serde(default)]
    selections: Vec<Selection>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordedTable {
    name: String,
    date: String,
    machine: String,
    columns: Vec<String>,
    rows: Vec<Vec<String>>,
}

/// Rows chosen from several tables for one chart or summary. All have values for the same servers.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Selection {
    name: String,
    title: String,
    about: String,
    /// Whether the selection is also drawn as a chart.
    #[serde(default)]
    is_chart: bool,
    /// The names of the servers. The first is Dovetail, and the others are compared with it.
    systems: Vec<String>,
    /// True if all systems are Dovetail, such as clusters of different sizes. No speedup is computed then.
    #[serde(default)]
    is_dovetail: bool,
    rows: Vec<Pick>,
}

/// A reference to one row of a recorded table, for use in a chart or summary.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Pick {
    title: String,
    /// The name of the table to read from; `row` and `columns` select the values of the servers in it.
    table: String,
    row: String,
    columns: Vec<String>,
}

/// All recorded measurements from which the documents are generated.
struct Recorded {
    earlier: Earlier,
    run: Record,
    /// The name and the text of each run of [`SIDE_BY_SIDE`].
    side_by_side: Vec<(&'static str, String)>,
}

/// Writes the documents and charts, or fails if `only_compare` is set and one is not up to date.
pub(crate) fn run(root: &Path, only_compare: bool) -> Result<()> {
    let mut stale = Vec::new();
    for (name, text) in generated(root)? {
        let path = root.join(&name);
        if fs::read_to_string(&path).is_ok_and(|old| old == text) {
            continue;
        }
        if !only_compare {
            write_text(&path, &text)?;
            print_text(&format!("{name} written"));
        }
        stale.push(name);
    }
    if only_compare && !stale.is_empty() {
        let stale = stale.join(", ");
        bail!("not up to date, run `cargo run -p dovetail-bench -- docs`: {stale}");
    }
    Ok(())
}

/// The names and texts of all files that depend on recorded runs.
fn generated(root: &Path) -> Result<Vec<(String, String)>> {
    let mut files = Vec::new();
    let mut side_by_side = Vec::new();
    for name in SIDE_BY_SIDE {
        let path = root.join(format!("docs/figures/{name}.json"));
        if !path.exists() {
            side_by_side.push((name, "No run is recorded.".to_owned()));
            continue;
        }
        let record = Record::read_from(&path)?;
        let mut text = measured_on(&record);
        for section in &record.sections {
            let table = side_by_side::table(section).markdown();
            let charts = side_by_side::charts(name, section, &mut files);
            let scenario = shortened(section).1;
            text += &format!("\n`{scenario}`:\n\n{table}\n{charts}");
        }
        side_by_side.push((name, text));
    }
    let recorded = Recorded {
        side_by_side,
        earlier: read_json(&root.join("docs/figures/earlier.json"))?,
        run: Record::read_from(&root.join("docs/figures/run.json"))?,
    };
    for name in DOCUMENTS {
        let new = recorded.fill(&read_text(&root.join(name))?);
        files.push((name.to_owned(), new.context(name)?));
    }
    for one in recorded.earlier.selections.iter().filter(|it| it.is_chart) {
        let groups = recorded.groups(one)?;
        files.extend(bars::files(&one.name, &one.title, &one.about, &groups));
    }
    Ok(files)
}

impl Recorded {
    /// Replaces the text between each pair of markers in `document` by the table that the marker names.
    fn fill(&self, document: &str) -> Result<String> {
        let mut out = String::with_capacity(document.len());
        let mut rest = document;
        while let Some((before, marked)) = rest.split_once(BEGIN) {
            let (name, tail) = marked.split_once(" -->").context("a marker has no end")?;
            let Some((_, after)) = tail.split_once(END) else {
                bail!("the marker '{name}' has no end");
            };
            let text = self.text(name)?;
            let text = text.trim_end();
            out.push_str(&format!("{before}{BEGIN}{name} -->\n{text}\n{END}"));
            rest = after;
        }
        out.push_str(rest);
        Ok(out)
    }

    fn text(&self, name: &str) -> Result<String> {
        if name == RUN {
            return Ok(run_text(&self.run));
        }
        if let Some((_, text)) = self.side_by_side.iter().find(|(known, _)| *known == name) {
            return Ok(text.clone());
        }
        let mut selections = self.earlier.selections.iter();
        if let Some(selection) = selections.find(|one| one.name == name) {
            return self.summary(selection);
        }
        let recorded_table = self.recorded_table(name)?;
        let rows = [
            std::slice::from_ref(&recorded_table.columns),
            &recorded_table.rows,
        ]
        .concat();
        let table = Table { rows }.markdown();
        let RecordedTable { date, machine, .. } = recorded_table;
        Ok(format!("{table}\nMeasured on {date}: {machine}."))
    }

    fn recorded_table(&self, name: &str) -> Result<&RecordedTable> {
        let mut tables = self.earlier.tables.iter();
        let recorded_table = tables.find(|recorded_table| recorded_table.name == name);
        recorded_table.with_context(|| format!("there is no recorded table '{name}'"))
    }

    /// The values of one row of a selection, as they are written in its table.
    fn cells(&self, pick: &Pick) -> Result<Vec<&str>> {
        let recorded_table = self.recorded_table(&pick.table)?;
        let row = recorded_table.rows.iter().find(|row| row[0] == pick.row);
        let row = row.with_context(|| format!("'{}' has no row '{}'", pick.table, pick.row))?;
        let cell = |name: &String| {
            let column = recorded_table
                .columns
                .iter()
                .position(|column| column == name);
            let cell = column.and_then(|column| row.get(column));
            cell.map(String::as_str)
                .with_context(|| format!("'{}' has no column '{name}'", pick.table))
        };
        pick.columns.iter().map(cell).collect()
    }

    fn summary(&self, selection: &Selection) -> Result<String> {
        let mut header = vec![""];
        header.extend(selection.systems.iter().map(String::as_str));
        header.push("speedup");
        let mut table = Table::new(&header);
        let mut dates = Vec::new();
        for pick in &selection.rows {
            let cells = self.cells(pick)?;
            let mut row = vec![pick.title.clone()];
            row.extend(cells.iter().map(|&cell| cell.to_owned()));
            let times = speedup(&values(&cells)?);
            row.push(times.map_or_else(String::new, |times| format!("{times:.1}")));
            table.row(row);
            dates.push(self.recorded_table(&pick.table)?.date.as_str());
        }
        dates.sort_unstable();
        dates.dedup();
        let table = table.markdown();
        let dates = dates.join(", ");
        Ok(format!("{table}\nMeasured on {dates}."))
    }

    fn groups(&self, selection: &Selection) -> Result<Vec<Group>> {
        let bar = |(index, (name, value)): (usize, (&String, f64))| Bar {
            name: name.clone(),
            value,
            range: None,
            is_invalid: false,
            is_dovetail: index == 0 || selection.is_dovetail,
        };
        let group = |pick: &Pick| {
            let values = values(&self.cells(pick)?)?;
            let times = speedup(&values).filter(|_| !selection.is_dovetail);
            let bars = selection.systems.iter().zip(values);
            Ok(Group {
                title: pick.title.clone(),
                note: times.map_or_else(String::new, |times| format!("{times:.1}x lower")),
                scale: None,
                bars: bars.enumerate().map(bar).collect(),
            })
        };
        selection.rows.iter().map(group).collect()
    }
}

/// Parses table cells as numbers, ignoring the commas between thousands.
fn values(cells: &[&str]) -> Result<Vec<f64>> {
    let value = |cell: &&str| {
        let number = cell.replace(',', "").parse::<f64>();
        number.with_context(|| format!("'{cell}' is not a number"))
    };
    cells.iter().map(value).collect()
}

/// Divides the smallest value of the other servers by the first value, which is Dovetail's.
fn speedup(values: &[f64]) -> Option<f64> {
    let (own, others) = values.split_first()?;
    ratio(others.iter().copied().min_by(f64::total_cmp)?, *own)
}

/// A line that names the date, the machine and the servers of a run.
fn measured_on(record: &Record) -> String {
    let machine = &record.machine;
    let systems = record.systems.iter().map(|system| system.version.as_str());
    let mut versions: Vec<&str> = systems.collect();
    versions.dedup();
    format!(
        "Measured on {}: {}, {} cores, Linux {}, load average {:.1}; {}.\n",
        machine.date(),
        machine.cpu,
        machine.cores,
        machine.kernel,
        machine.load_average,
        versions.join(", ")
    )
}

/// All tables of a run of `compare`.
fn run_text(record: &Record) -> String {
    let mut text = measured_on(record);
    for section in record.sections.iter().filter(|section| section.runs > 0) {
        let title = &section.title;
        let about = &section.text;
        let command = &section.command;
        text += &format!("\n### {title}\n\n{about}\n\n    {command}\n");
        for comparison in comparisons(&shortened(section).0) {
            let table = comparison.to_table().markdown();
            text.push_str(&format!("\n{}:\n\n{table}", capital(&comparison.label)));
        }
    }
    text.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recorded() -> Recorded {
        let earlier = r#"{
            "tables": [{"name": "memory", "date": "2026-11-22", "machine": "two cores",
                "columns": ["shape", "Dovetail", "Redis"], "rows": [["str16", "50", "1,000"]]}],
            "selections": [{"name": "short", "title": "t", "about": "a", "systems": ["Dovetail", "Redis"],
                "rows": [{"title": "a string", "table": "memory", "row": "str16",
                    "columns": ["Dovetail", "Redis"]}]}]
        }"#;
        Recorded {
            earlier: serde_json::from_str(earlier).unwrap(),
            run: Record::default(),
            side_by_side: Vec::new(),
        }
    }

    #[test]
    fn documents_and_charts_are_those_of_the_recorded_runs() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        run(root, true).unwrap();
    }

    #[test]
    fn markers_get_their_tables_and_other_text_stays() {
        let old = "a\n<!-- figure: memory -->\nold\n<!-- end of figure -->\nb\n";
        let new = "a\n<!-- figure: memory -->\n| shape | Dovetail | Redis |\n| --- | --- | --- |\n\
            | str16 | 50 | 1,000 |\n\nMeasured on 2026-11-22: two cores.\n<!-- end of figure -->\nb\n";
        assert_eq!(recorded().fill(old).unwrap(), new);
        assert_eq!(recorded().fill(new).unwrap(), new);
        let error = recorded().fill("<!-- figure: speed -->").unwrap_err();
        assert!(error.to_string().contains("speed"), "{error}");
    }

    #[test]
    fn summary_compares_with_the_best_other_server() {
        let text = recorded().text("short").unwrap();
        let row = "| a string | 50 | 1,000 | 20.0 |\n\nMeasured on 2026-11-22.";
        assert!(text.ends_with(row), "{text}");
    }
}
