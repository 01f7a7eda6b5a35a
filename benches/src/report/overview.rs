//! The page of `compare`: all results with their tables and charts, and the commands that repeat them.

use super::bars::groups;
use super::chart::Chart;
use super::comparison::{comparison_table, comparison_text};
use super::curves::curves;
use super::page::{Columns, Page};
use super::traces::{distribution_table, facts_table, over_traces};
use super::{Table, capital, number};
use crate::measure::comparison::{Better, Comparison};
use crate::measure::stats::Stats;
use crate::scenario::compare::question::LoadWords;
use crate::scenario::compare::record::{Record, Section};
use crate::server::systems::Kind;

/// How the values were measured, and how to read them.
const METHOD: &str = "All systems were measured in turn, in an order that changes, on the same machine and under the \
    same load. Values are medians of all rounds; the percentage is half of their range, which lines over the bars and \
    points show. \"best\" names the best system, and how many times better it is than the next one. Several names, or \
    \"no difference\", mean that a difference is within the noise (Mann-Whitney test, 5 %). It takes four rounds to tell.";

/// The tables of what the user has compared, for the terminal.
pub(crate) fn text(record: &Record) -> String {
    let mut text = String::new();
    for section in record.sections.iter().filter(|one| one.asked.is_some()) {
        let (comparisons, common) = section.shortened();
        text.push_str(&format!("\n{}{}", section.title, in_all_rows(&common)));
        if !section.traces.is_empty() {
            text.push_str(&format!("\n{}", facts_table(&section.traces).print()));
        }
        for comparison in &comparisons {
            text.push_str(&format!("\n{}", comparison_text(comparison)));
        }
        if let Some(all) = over_traces(&comparisons, &common) {
            text.push_str(&format!(
                "\n\n{}{}",
                all.what,
                distribution_table(&all).print()
            ));
        }
        if let Some(error) = &section.error {
            text.push_str(&format!("\n\n{error}"));
        }
    }
    text
}

/// The words of the load that are the same in all rows.
fn in_all_rows(common: &LoadWords) -> String {
    let words = common.iter().map(|(word, value)| format!("{word}={value}"));
    let words = words.collect::<Vec<_>>().join(" ");
    if words.is_empty() {
        return words;
    }
    format!("; in all rows {words}")
}

/// The HTML page.
pub(crate) fn page(record: &Record) -> String {
    let machine = &record.machine;
    let title = match &record.sections[..] {
        [only] if only.asked.is_some() => only.title.as_str(),
        _ => "Dovetail beside other servers",
    };
    let mut page = Page::new(title);
    page.text(&format!(
        "{}: {}, {} cores, {:.0} GB of memory, Linux {}, commit {}.",
        machine.date(),
        machine.cpu,
        machine.cores,
        machine.memory as f64 / 1e9,
        machine.kernel,
        machine.short_commit(),
    ));
    let systems = record.systems.iter();
    let systems: Vec<String> = systems
        .map(|system| format!("{} ({})", system.name, system.version))
        .collect();
    page.text(&format!("Servers: {}.", systems.join(", ")));
    let is_asked = record.sections.iter().any(|one| one.asked.is_some());
    if !is_asked {
        page.text(METHOD);
    }
    let scores = record.sections.iter().flat_map(|one| &one.comparisons);
    let mut scores = scores.flat_map(|one| &one.rows).flat_map(|row| &row.scores);
    if scores.any(|score| score.kind == Kind::Peer) {
        page.text(
            "\"x peer\" says how many times better Dovetail is than the best other server; above 1 it is better. \
             If there are several servers of Dovetail, the first counts.",
        );
    }
    if cfg!(debug_assertions) {
        page.text("The lab was built without optimisation: these values only show that it works.");
    }
    if machine.load_average > 0.5 * machine.cores as f64 {
        page.text(&format!(
            "Other programs used the machine, too (load average {:.1}): compare ratios, not absolute values.",
            machine.load_average
        ));
    }
    let has_run = |section: &&Section| section.runs > 0 || section.error.is_some();
    let overview = overview(record.sections.iter().filter(has_run));
    if overview.rows.len() > 1 && record.sections.len() > 1 {
        page.heading("Overview");
        page.table(&overview);
    }
    for section in record.sections.iter().filter(has_run) {
        add_section(&mut page, section);
    }
    if is_asked {
        page.caption("How to read this page");
        page.text(METHOD);
    }
    let left_out: Vec<&Section> = record.sections.iter().filter(|one| !has_run(one)).collect();
    if !left_out.is_empty() {
        page.heading("Not measured");
        page.text("These benchmarks did not fit into the time. To run one of them alone:");
        for section in left_out {
            page.code(&section.command);
        }
    }
    page.render()
}

/// A row for each comparison: how many times better Dovetail is than the best peer.
fn overview<'a>(sections: impl Iterator<Item = &'a Section>) -> Table {
    let mut table = Table::new(&["", "rows", "x peer: median", "worst", "best"]);
    for section in sections {
        for comparison in &section.comparisons {
            let rows = comparison.rows.iter();
            let ratios: Vec<f64> = rows
                .filter_map(|row| row.advantage(comparison.better))
                .collect();
            if ratios.is_empty() {
                continue;
            }
            let stats = Stats::of(ratios.iter().copied());
            table.row(vec![
                format!("{}: {}", section.title, comparison.what),
                ratios.len().to_string(),
                number(stats.median),
                number(stats.low),
                number(stats.high),
            ]);
        }
    }
    table
}

fn add_section(page: &mut Page, section: &Section) {
    let (comparisons, common) = section.shortened();
    if section.asked.is_none() {
        page.heading(&section.title);
    }
    page.text(&section.text);
    if section.asked.is_some() && !common.is_empty() {
        let common = in_all_rows(&common);
        let common = common.trim_start_matches("; in all rows ");
        page.text(&format!("The same in all rows: {common}."));
    }
    page.code(&section.command);
    if let Some(error) = &section.error {
        page.text(&format!("Not measured, or not comparable: {error}"));
    }
    add_traces(page, section, &comparisons, &common);
    let all: Vec<Option<Vec<Chart>>> = comparisons
        .iter()
        .map(|comparison| curves(comparison, &common))
        .collect();
    // Comparisons that have only one small chart stand beside each other.
    let is_single = |charts: &Option<Vec<Chart>>| charts.as_ref().is_some_and(|all| all.len() == 1);
    let columns = if all.iter().all(is_single) {
        Columns::Two
    } else {
        Columns::One
    };
    page.begin(columns);
    for (comparison, charts) in comparisons.iter().zip(all) {
        page.next_part();
        page.caption(&caption(comparison));
        match charts {
            Some(charts) => page.charts(&charts),
            None => page.bars(&groups(comparison)),
        }
        page.table(&comparison_table(comparison));
    }
    page.end();
    add_commands(page, section, &comparisons);
}

/// Appends what is known about all traces together.
fn add_traces(page: &mut Page, section: &Section, comparisons: &[Comparison], common: &LoadWords) {
    if !section.traces.is_empty() {
        page.caption("The traces");
        page.table(&facts_table(&section.traces));
    }
    if let Some(all) = over_traces(comparisons, common) {
        page.caption(&capital(&all.what));
        page.text("Each trace counts once. Charts show the median, and lines from the best to the worst trace.");
        match curves(&all, common) {
            Some(charts) => page.charts(&charts),
            None => page.bars(&groups(&all)),
        }
        page.table(&distribution_table(&all));
    }
}

/// Appends the command that repeats each row.
fn add_commands(page: &mut Page, section: &Section, comparisons: &[Comparison]) {
    let Some(rows) = comparisons.first().map(|comparison| &comparison.rows) else {
        return;
    };
    let commands = rows.iter().filter_map(|row| {
        let command = section.row_command(row)?;
        Some(format!("# {}\n{command}", row.name))
    });
    let commands: Vec<String> = commands.collect();
    if !commands.is_empty() {
        page.caption("To repeat a row");
        commands.iter().for_each(|command| page.code(command));
    }
}

/// What was measured, the number of measurements, and their range.
fn caption(comparison: &Comparison) -> String {
    let scores = comparison.rows.iter().flat_map(|row| &row.scores);
    let runs = scores.clone().map(|score| score.values.len()).max();
    let mut text = capital(&comparison.what);
    if comparison.better == Better::More {
        text.push_str(", more is better");
    }
    if let Some(runs) = runs.filter(|runs| *runs > 1) {
        let spread = Stats::of(scores.map(|score| score.stats().spread()));
        text.push_str(&format!(
            "; median of {runs}, whose range is typically {:.0} %",
            100.0 * spread.median
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn section(name: &str, runs: u32) -> Section {
        let mut comparison = Comparison::less("CPU time, us");
        if runs > 0 {
            let own = Kind::Dovetail("epoll".to_owned());
            comparison.add("get", "dovetail-epoll", &own, [2.0, 4.0]);
            comparison.add("get", "redis", &Kind::Peer, [6.0, 6.0]);
        }
        Section {
            name: name.to_owned(),
            title: name.to_uppercase(),
            text: String::new(),
            command: format!("dovetail-bench {name}"),
            seconds: 0.0,
            runs,
            comparisons: vec![comparison],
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
        assert!(text.contains("median of 2"), "{text}");
        let (_, missing) = text.split_once("Not measured").unwrap();
        assert!(missing.contains("dovetail-bench tls"));
    }
}
