//! All results of a run: as text for the terminal, and as a page with charts and the commands that repeat them.

use std::collections::HashSet;

use super::blocks::{Block, blocks, common_parameters, shortened};
use super::comparison::comparisons;
use super::page::{Page, SCREEN_STYLE};
use super::screen::Screen;
use super::summary::Summary;
use super::{INVALID, Table, changes, lessons, number, traces};
use crate::compare::effect;
use crate::measure::{Machine, Stats};
use crate::record::row::ALL_MISSED;
use crate::record::{Record, Section, distinct};
use crate::server::Kind;
use crate::trace::attribution;

/// The text that tells the reader how the values were measured, and how to read them.
pub(crate) const METHOD: &str = "In each round all systems ran once, in a changing order, on the same machine and with the same \
    workload. Values are medians of the rounds. Brackets and error bars are confidence intervals of the median, from \
    order statistics. \"best\" names the best system, with its lead over the second best, or all systems whose \
    difference from it is not significant (signed-rank test on the ratios within each round, at the 1 % level from \
    eight rounds on and at about 3 % before, not corrected for multiple comparisons). \
    Intervals and rankings need five rounds. A row that is INVALID is neither ranked nor drawn.";
const SPEEDUP: &str = "\"speedup\" is the ratio between Dovetail and the best other server (peer) in that metric; above 1, Dovetail \
    is better. If several configurations of Dovetail ran, the first one counts. \"n.s.\" means not significant. Values that are \
    marked saturated or generator-bound are only lower bounds, and their lines are not ranked.";

/// A description of the machine, and warnings about it and about the build.
pub(crate) fn about(record: &Record) -> Vec<String> {
    let describe = |machine: &Machine| {
        let Machine { cpu, cores, .. } = machine;
        let memory = machine.memory as f64 / 1e9;
        let (date, system, source) = (machine.date(), machine.operating_system(), machine.source());
        format!("{date}: {cpu}, {cores} cores, {memory:.0} GB of memory, {system}; {source}.")
    };
    let mut lines = match &record.machines()[..] {
        several @ [_, _, ..] => {
            let numbered = several
                .iter()
                .zip(1..)
                .map(|(machine, number)| format!("Machine {number}, {}", describe(machine)));
            let rule =
                "Timings from different machines are never ranked against each other.".to_owned();
            numbered.chain([rule]).collect()
        }
        _ => vec![describe(&record.machine)],
    };

    let (cores, average) = (record.machine.cores, record.machine.load_average);
    lines.extend(record.build_warning().map(str::to_owned));
    if average > 0.5 * cores as f64 {
        lines.push(format!(
            "Other programs used the machine, too (load average {average:.1}): compare ratios, not absolute values."
        ));
    }
    lines
}

pub(crate) fn versions(record: &Record) -> String {
    let systems = record.systems.iter();
    let builds = distinct(systems.map(|system| (&system.version, &system.build)));
    let describe = |(version, build): (&String, &String)| {
        let all = record.systems.iter();
        let same = all.filter(|system| system.version == *version && system.build == *build);
        match Vec::from_iter(same.map(|system| system.name.as_str()))[..] {
            [name] => format!("{name} ({version})"),
            _ => version.clone(),
        }
    };
    let described: Vec<String> = distinct(builds.into_iter().map(describe));
    format!("Servers: {}.", described.join(", "))
}

/// The remarks that a reader needs to understand the tables of a section.
pub(crate) fn remarks(section: &Section) -> Vec<String> {
    let scenarios = HashSet::<_>::from_iter(section.rows.iter().map(|row| &row.scenario));
    let used = Vec::from_iter(
        scenarios
            .into_iter()
            .map(|scenario| effect::used_columns(section, scenario)),
    );
    let common =
        common_parameters(section).only(|param| used.iter().any(|one| one.given(param).is_some()));
    let mut lines = Vec::new();
    if !common.0.is_empty() {
        lines.push(format!("Fixed parameters: {common}."));
    }
    lines.extend(section.settings.sentences());
    let traces = section.traces.iter();
    if section.is_large_sweep() {
        lines.extend(traces::readings(section));
    } else {
        lines.extend(traces.clone().filter_map(|stats| stats.reading()));
    }
    let notices = distinct(traces.filter_map(attribution));
    lines.extend(notices.into_iter().map(str::to_owned));
    lines.extend(section.load_warning());
    lines.extend(miss_warning(section));
    lines.extend(withheld_remark(section));
    lines.extend(caveats(section));
    lines.extend(section.interleaving_warning());
    lines.extend(changes::remark(section));
    lines.extend(section.coverage.warnings());
    lines
}

/// Says why percentiles are missing.
fn withheld_remark(section: &Section) -> Option<String> {
    let labels = distinct(section.rows.iter().flat_map(|row| &row.withheld));
    let rows = section
        .rows
        .iter()
        .filter(|row| !row.withheld.is_empty())
        .count();
    (rows > 0).then(|| {
        let names = Vec::from_iter(labels.iter().map(|label| label.trim_suffix(", us"))).join(", ");
        format!(
            "Left out in {rows} of {} rows: {names}. A percentile needs ten requests beyond it in each round, so p99 needs \
             1,000 requests. Measure for longer to get more.",
            section.rows.len()
        )
    })
}

/// A warning if the reads of some rows have found no key at all.
fn miss_warning(section: &Section) -> Option<String> {
    let rows = section.rows.iter();
    let missed = rows.filter(|row| row.notes.iter().any(|note| note == ALL_MISSED));
    let (count, all) = (missed.count(), section.rows.len());
    (count > 0).then(|| {
        format!(
            "Warning: {ALL_MISSED} in {count} of {all} rows, so their results describe only misses. The details name \
             these rows. Write the keys first with preload= or rdb=, or give a cache more memory."
        )
    })
}

/// Says what the measurement leaves out, and which rows are missing or invalid.
pub(crate) fn caveats(section: &Section) -> Vec<String> {
    let as_missing = |text: &String| format!("Not measured, or not comparable: {text}");
    let limits = section.limits.iter().cloned();
    // A row of a sweep is invalid only if a replay has failed, which has its remark.
    if section.is_large_sweep() {
        let remarks = traces::first_remarks(&section.remarks);
        return limits.chain(remarks.iter().map(as_missing)).collect();
    }

    let missing = section.remarks.iter().map(as_missing);
    let invalid = shortened(section).0.into_iter().filter_map(|row| {
        let name = row.scenario.short_name();
        Some(format!(
            "{INVALID}: {}, {name}: {}",
            row.system, row.invalid?
        ))
    });
    limits.chain(missing).chain(invalid).collect()
}

/// Adds the machine and the versions of the servers.
pub(crate) fn add_conditions(page: &mut Page, record: &Record) {
    about(record).iter().for_each(|line| page.text(line));
    page.text(&versions(record));
}

/// The results of a run for the terminal. A warning about the build comes last, so that it does not scroll away.
pub(crate) fn text(record: &Record, is_verbose: bool) -> String {
    let mut results = match (lessons::experiments(record), only_screen(record)) {
        (Some(experiments), _) => lessons::text(&experiments),
        (None, Some(screen)) => screen.text(&warnings(&record.sections[0]), is_verbose),
        (None, None) => tables(record, is_verbose),
    };
    for text in record.sections.iter().flat_map(|one| &one.private_text) {
        results += &format!("\n\n{text}");
    }
    match record.build_warning() {
        Some(warning) => format!("{}\n\n{warning}", results.trim_end()),
        None => results,
    }
}

/// The screen of a run that consists of one of the four comparisons.
fn only_screen(record: &Record) -> Option<Screen> {
    match &record.sections[..] {
        [section] => Screen::of(section),
        _ => None,
    }
}

/// The remarks that even a screen must show, because they limit its conclusion.
fn warnings(section: &Section) -> Vec<String> {
    section
        .load_warning()
        .into_iter()
        .chain(caveats(section))
        .chain(section.interleaving_warning())
        .chain(section.coverage.warnings())
        .collect()
}

fn tables(record: &Record, is_verbose: bool) -> String {
    let mut text = versions(record);
    for section in record.sections.iter().filter(|one| one.runs > 0) {
        text += &format!("\n\n== {}", section.title);
        if let Some(summary) = Summary::of(section) {
            text += &summary.text();
            text.extend(
                section
                    .coverage
                    .warnings()
                    .iter()
                    .map(|warning| format!("\n\n{warning}")),
            );
            continue;
        }
        if let Some(screen) = Screen::of(section) {
            text += &format!("\n\n{}", screen.text(&[], is_verbose));
        } else {
            // The page also has the tables of each build.
            let changes = changes::blocks(section);
            let shown = if changes.is_empty() {
                blocks(section)
            } else {
                changes
            };
            for Block { title, table, .. } in shown {
                text.extend(table.map(|table| format!("\n\n{title}{}", table.print())));
            }
        }
        text += &format!("\n\n{}", remarks(section).join("\n"));
    }
    text
}

/// The HTML page of a run: its conditions, an overview, and each section.
pub(crate) fn page(record: &Record) -> String {
    if let Some(experiments) = lessons::experiments(record) {
        return lessons::page(record, &experiments);
    }

    if let Some(screen) = only_screen(record) {
        return page_of_screen(record, &screen);
    }

    let is_single = record.sections.len() == 1;
    let mut page = Page::new(match &record.sections[..] {
        [section] => &section.title,
        _ => "Dovetail compared with other servers",
    });
    add_conditions(&mut page, record);

    let (measured, left_out): (Vec<&Section>, Vec<&Section>) =
        record.sections.iter().partition(|one| one.runs > 0);
    let overview = overview(&measured);
    if overview.rows.len() > 1 && !is_single {
        page.heading("Overview");
        page.table(&overview);
    }

    for section in &measured {
        if !is_single {
            page.heading(&section.title);
        }
        if let Some(screen) = Screen::of(section) {
            screen.add_to(&mut page, &[]);
        }
        add_method(&mut page, section);
        add_results(&mut page, section);
    }
    if !left_out.is_empty() {
        page.heading("Not measured");
        page.text("These sections did not fit into the time. To run one of them alone:");
        for section in &left_out {
            page.code(&section.command);
        }
    }

    page.caption("How to read this page");
    page.text(METHOD);
    let mut rows = measured.iter().flat_map(|one| &one.rows);
    if rows.any(|row| row.kind == Kind::Peer) {
        page.text(SPEEDUP);
    }
    if measured.iter().any(|section| Screen::of(section).is_some()) {
        return page.render_with_style(SCREEN_STYLE);
    }
    page.render()
}

/// The page of one of the four comparisons. It opens with the conclusion, and folds away what few readers need.
fn page_of_screen(record: &Record, screen: &Screen) -> String {
    let section = &record.sections[0];
    let mut page = Page::new(&section.title);
    let mut warnings = warnings(section);
    warnings.extend(record.build_warning().map(str::to_owned));
    screen.add_to(&mut page, &warnings);

    page.folded("All measurements", |page| add_results(page, section));
    page.folded("Method, machine and settings", |page| {
        add_method(page, section);
        add_conditions(page, record);
        page.text(METHOD);
    });
    page.render_with_style(SCREEN_STYLE)
}

/// Makes the summary table: for each metric, how many times better Dovetail is than the best other
/// server.
fn overview(sections: &[&Section]) -> Table {
    let mut table = Table::new(&["", "rows", "median speedup", "worst", "best"]);
    for section in sections.iter().filter(|section| !section.is_sweep()) {
        for comparison in comparisons(&section.rows) {
            let lines = comparison.lines.iter();
            let ratios = Vec::from_iter(lines.filter_map(|line| comparison.speedup(line)));
            if !ratios.is_empty() {
                let title = format!("{}: {}", section.title, comparison.label);
                let mut cells = vec![title, ratios.len().to_string()];
                let Stats { median, low, high } = Stats::of(ratios);
                cells.extend([median, low, high].map(number));
                table.row(cells);
            }
        }
    }
    table
}

/// Appends the text, the command and the remarks of a section.
fn add_method(page: &mut Page, section: &Section) {
    page.text(&section.text);
    page.code(&section.command);
    if section.facts().summary.is_none() || !section.builds.is_empty() {
        remarks(section).iter().for_each(|line| page.text(line));
    }
}

/// Appends the blocks of a section, and the commands that repeat its rows.
fn add_results(page: &mut Page, section: &Section) {
    if let Some(summary) = Summary::of(section) {
        summary.add_to(page);
        return;
    }

    // Comparisons that have only one small chart are shown side by side.
    let is_small = |block: &Block| block.charts.len() == 1 && block.exact.is_some();
    for group in blocks(section).chunk_by(|one, other| is_small(one) == is_small(other)) {
        page.blocks(group, is_small(&group[0]));
    }

    if section.is_large_sweep() {
        return;
    }
    let scenarios = distinct(section.rows.iter().map(|row| &row.scenario));
    if scenarios.len() > 1 && !section.benchmark.is_empty() {
        page.caption("To reproduce a row");
        let commands = scenarios
            .iter()
            .map(|scenario| section.command_for_scenario(&effect::used_part(section, scenario)));
        page.code(&commands.collect::<Vec<_>>().join("\n"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;

    fn section(name: &str, runs: u32) -> Section {
        let rows = [("dovetail-epoll", [3.0; 5]), ("redis", [6.0; 5])];
        Section {
            title: name.to_uppercase(),
            command: format!("dovetail-bench {name}"),
            runs,
            rows: rows
                .map(|(system, values)| row("w=get", system, "CPU time, us", &values))
                .into(),
            ..Section::default()
        }
    }

    #[test]
    fn page_has_measured_benchmarks_and_names_the_others() {
        let record = Record {
            sections: vec![section("wire", 2), section("tls", 0)],
            ..Record::default()
        };
        let text = page(&record);
        assert!(text.contains("<h2>WIRE</h2>") && !text.contains("<h2>TLS</h2>"));
        assert!(
            text.contains("<td>WIRE: CPU time, us</td><td>1</td><td>2.00</td>"),
            "{text}"
        );
        assert!(text.contains("median of 5"), "{text}");
        let (_, missing) = text.split_once("Not measured").unwrap();
        assert!(missing.contains("dovetail-bench tls"));
    }
}
