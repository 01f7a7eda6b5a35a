//! The tables and charts of the documentation, written from recorded runs, so that they cannot differ.
//!
//! The records are in `docs/figures`. In the documents, comments mark where the tables go:
//!
//! ```text
//! <!-- figure: notes -->
//! <!-- end of figure -->
//! ```

mod headline;
mod highlights;
mod published;
mod side_by_side;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};

use self::published::Published;
use super::blocks::{blocks, shortened};
use super::chart::{Chart, WIDE};
use super::page::chart_file;
use super::spec::Summary;
use super::{export, lessons, overview, print_text, read_text, write_text};
use crate::measure::Machine;
use crate::record::{Record, distinct};

/// The documents that have markers for generated tables.
const DOCUMENTS: [&str; 6] = [
    "README.md",
    "docs/notes.md",
    "docs/results.md",
    "docs/benchmarks/replication.md",
    "docs/benchmarks/tiering.md",
    "docs/benchmarks/vectors.md",
];
const BEGIN: &str = "<!-- figure: ";
const END: &str = "<!-- end of figure -->";
/// Runs that are shown as one table with charts. Each name is that of a marker, and of a record.
/// Without the record, the marker stays empty.
const SIDE_BY_SIDE: [&str; 3] = ["tiering", "indexes", "consistency"];
/// The sections and metrics of the published run whose charts are shown beside their tables.
const WITH_CHARTS: [(&str, &str); 2] = [
    ("latency", headline::METRIC),
    ("latency", "p99 latency, us"),
];

/// Pairs of a name and a text: of markers, or of files.
type Texts = Vec<(String, String)>;

/// Replaces sections of the published results with those in `files`.
pub(crate) fn publish(root: &Path, files: &[PathBuf]) -> Result<()> {
    files
        .iter()
        .try_for_each(|file| published::replace(root, file))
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

/// The paths and texts of all files that depend on recorded runs.
fn generated(root: &Path) -> Result<Texts> {
    let path = |name: &str| root.join(format!("docs/figures/{name}.json"));
    let record = |name: &str| Record::read_from(&path(name));
    let report = Published::read_report(root)?;
    let notes = record("notes")?;
    let spec = Published::read(root, "spec")?.context("the results of `spec` are missing")?;

    let mut files = Texts::new();
    let mut markers = vec![("highlights".to_owned(), highlights::table(&report)?)];
    markers.push(("conditions".to_owned(), highlights::conditions(&report)));
    markers.push(("run".to_owned(), all_tables(&report, &mut files)?));
    markers.push(("notes".to_owned(), all_lessons(&notes, &mut files)?));
    markers.push(("spec".to_owned(), specification(&spec, &mut files)?));

    for name in SIDE_BY_SIDE {
        if !path(name).exists() {
            markers.push((name.to_owned(), String::new()));
            continue;
        }
        let record = record(name)?;
        let mut text = measured_on(&record);
        for section in &record.sections {
            let table = side_by_side::table(section).markdown();
            let charts = side_by_side::charts(name, section, &mut files);
            let scenario = shortened(section).1;
            text += &format!("\n`{scenario}`:\n\n{table}\n{charts}");
        }
        markers.push((name.to_owned(), text));
    }

    for name in DOCUMENTS {
        let new = fill(&read_text(&root.join(name))?, &markers);
        files.push((name.to_owned(), new.context(name)?));
    }
    Ok(files)
}

/// Replaces the text between each pair of markers in `document` by the text that the marker names.
fn fill(document: &str, markers: &Texts) -> Result<String> {
    let mut out = String::with_capacity(document.len());
    let mut rest = document;
    while let Some((before, marked)) = rest.split_once(BEGIN) {
        let (name, tail) = marked.split_once(" -->").context("a marker has no end")?;
        let Some((_, after)) = tail.split_once(END) else {
            bail!("the marker '{name}' has no end");
        };
        let found = markers.iter().find(|(known, _)| known == name);
        let (_, text) = found.with_context(|| format!("there is no figure '{name}'"))?;
        let text = text.trim_end();
        out.push_str(&format!("{before}{BEGIN}{name} -->\n{text}\n{END}"));
        rest = after;
    }
    out.push_str(rest);
    Ok(out)
}

/// A line that names the date, the machine and the servers of a run.
fn measured_on(record: &Record) -> String {
    let load = record.machine.load_average;
    format!(
        "{}, load average {load:.1}; {}.\n",
        date_and_machine(record),
        versions(record)
    )
}

/// The same for a published section, with the commit. Its load average says little, because the sections are measured
/// back to back. A section warns if other programs disturbed it.
fn conditions_of(Published(record): &Published) -> String {
    let commit = match &record.machine.commit {
        Some(_) => format!(" Source: {}.", record.machine.source()),
        None => String::new(),
    };
    format!(
        "{}; {}.{commit}\n",
        date_and_machine(record),
        versions(record)
    )
}

fn date_and_machine(record: &Record) -> String {
    let Machine { cpu, cores, .. } = &record.machine;
    let date = record.machine.date();
    let system = record.machine.operating_system();
    format!("Measured on {date}: {cpu}, {cores} cores, {system}")
}

fn versions(record: &Record) -> String {
    distinct(record.systems.iter().map(|system| system.version.as_str())).join(", ")
}

/// The tables of all published sections. Adds the charts to `files`.
fn all_tables(report: &[Published], files: &mut Texts) -> Result<String> {
    let mut text = String::new();
    for published in report {
        let section = published.section();
        let title = &section.title;
        let about = &section.text;
        let command = &section.command;
        text += &format!("\n## {title}\n\n{about}\n\n    {command}\n");
        text += &format!("\n{}", conditions_of(published));
        for line in overview::remarks(section) {
            text += &format!("\n{line}\n");
        }

        for block in blocks(section) {
            if WITH_CHARTS.contains(&(&section.name, &block.title)) {
                for chart in &block.charts {
                    let title = format!("{} {}", block.title, chart.title);
                    let mut chart = Chart {
                        width: WIDE,
                        height: 280.0,
                        ..chart.clone()
                    };
                    chart.y.title.clone_from(&block.title);
                    let name = export::file_name(&format!("{} {title}", section.name));
                    let alt = title.trim_end();
                    text += &format!(
                        "\n<img src=\"figures/{name}.svg\" width=\"800\" alt=\"{alt}\">\n"
                    );
                    let svg = if block.title == headline::METRIC {
                        headline::file(section)?
                    } else {
                        chart_file(&chart)
                    };
                    files.push((format!("docs/figures/{name}.svg"), svg));
                }
            }
            if let (Some(table), Some(_)) = (&block.table, &block.exact) {
                text += &format!("\n{}:\n\n{}", block.caption, table.markdown());
            }
        }
    }
    Ok(text)
}

/// The summary of a run of `spec`. Adds its chart to `files`.
fn specification(published: &Published, files: &mut Texts) -> Result<String> {
    let section = published.section();
    let summary = Summary::of(section).context("spec.json is no run of `spec`")?;
    let mut text = format!("    {}\n\n{}", section.command, conditions_of(published));
    if let Some(chart) = summary
        .blocks()
        .iter()
        .find_map(|block| block.charts.first())
    {
        files.push(("docs/figures/spec.svg".to_owned(), chart_file(chart)));
        text += "\n<img src=\"figures/spec.svg\" width=\"800\" alt=\"The speedups of all scenarios, sorted\">\n";
    }
    Ok(text + &summary.markdown())
}

/// The lessons of a run of `notes`. Adds their charts and their page to `files`.
fn all_lessons(record: &Record, files: &mut Texts) -> Result<String> {
    let experiments = lessons::experiments(record).context("notes.json is no run of `notes`")?;
    let page = lessons::published_page(record, &experiments);
    files.push(("docs/notes.html".to_owned(), page));
    let mut text = lessons::conditions(record).join(" ");
    text += &format!("\n\n{}\n", lessons::servers(&experiments));
    for experiment in &experiments {
        text += &experiment.markdown();
        let chart = experiment.chart_file();
        files.extend(chart.map(|(name, svg)| (format!("docs/figures/{name}"), svg)));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_and_charts_are_those_of_the_recorded_runs() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        run(root, true).unwrap();
    }

    #[test]
    fn markers_get_their_tables_and_other_text_stays() {
        let markers = vec![("memory".to_owned(), "new\n".to_owned())];
        let old = "a\n<!-- figure: memory -->\nold\n<!-- end of figure -->\nb\n";
        assert_eq!(fill(old, &markers).unwrap(), old.replace("old", "new"));
        let error = fill(&old.replace("memory", "speed"), &markers).unwrap_err();
        assert_eq!(error.to_string(), "there is no figure 'speed'");
    }
}
