//! Splits the results of a section into blocks, each with a title, a picture and a table. The terminal, the page and
//! the exported files all show these blocks.

use super::bars::{self, Group};
use super::boxes::BoxPlot;
use super::chart::Chart;
use super::comparison::{Comparison, comparisons};
use super::summary::Summary;
use super::{INVALID, Table, capital, curves, look, number, timeline, traces};
use crate::measure::Stats;
use crate::parameters::Scenario;
use crate::record::row::Timeline;
use crate::record::{Row, Section, distinct};
use crate::server::Kind;

/// One titled piece of a report section: its charts and its table.
#[derive(Debug, Default)]
pub(crate) struct Block {
    pub(crate) title: String,
    /// The title as the HTML page shows it, with hints for the reader.
    pub(crate) caption: String,
    pub(crate) bars: Vec<Group>,
    pub(crate) charts: Vec<Chart>,
    pub(crate) boxes: Vec<BoxPlot>,
    pub(crate) timeline: Option<Timeline>,
    /// The table that people see in the report.
    pub(crate) table: Option<Table>,
    /// The table for the CSV export, with unrounded numbers; `None` if `table` is exported as it is.
    pub(crate) exact: Option<Table>,
}

impl Block {
    pub(crate) fn new(title: &str, table: Option<Table>) -> Self {
        Self {
            title: title.to_owned(),
            caption: capital(title),
            table,
            ..Self::default()
        }
    }

    /// The block of one metric, with `charts` or else with bars. `common` has the parameters that all its rows share.
    pub(crate) fn of_comparison(
        comparison: &Comparison,
        common: &Scenario,
        charts: Option<Vec<Chart>>,
    ) -> Self {
        let mut block = Self::new(&comparison.label, Some(comparison.to_table()));
        block.caption = caption(comparison);
        block.exact = Some(exact_values(comparison, common));
        match charts {
            Some(charts) => block.charts = charts,
            None => block.bars = bars::with_readable_scales(bars::groups(comparison)),
        }
        block
    }
}

/// Shortens the rows of a section for display: the scenarios keep only the parameters in which they differ, and the
/// systems get short names. Also returns the parameters that all rows share.
pub(crate) fn shortened(section: &Section) -> (Vec<Row>, Scenario) {
    (shorten(&section.rows, section), common_parameters(section))
}

/// Shortens some rows in the way that suits all rows of `section`.
fn shorten<'a>(rows: impl IntoIterator<Item = &'a Row>, section: &Section) -> Vec<Row> {
    let common = common_parameters(section);
    let prefix = common_prefix(&section.rows);
    let short = |row: &Row| Row {
        scenario: row.scenario.only(|param| common.given(param).is_none()),
        system: row.system[prefix..].to_owned(),
        ..row.clone()
    };
    rows.into_iter().map(short).collect()
}

/// What [`shortened`] takes from the names of the systems, if that says more than which server they are: `tls` for `dovetail-tls-epoll`.
pub(super) fn common_variant(section: &Section) -> Option<&str> {
    let prefix = &section.rows.first()?.system[..common_prefix(&section.rows)];
    let (_server, variant) = prefix.trim_end_matches(['-', ' ']).split_once(['-', ' '])?;
    Some(variant)
}

/// The parameters that all rows of a section share.
pub(crate) fn common_parameters(section: &Section) -> Scenario {
    let rows = &section.rows;
    let first = rows
        .first()
        .map(|row| row.scenario.clone())
        .unwrap_or_default();
    let is_common = |param: &str| {
        rows.iter()
            .all(|row| row.scenario.given(param) == first.given(param))
    };
    let mut common = first.only(is_common);
    if common == first && !common.0.is_empty() {
        // There is only one scenario. Its rows keep the first parameter, so that the scenario has a name.
        common.0.remove(0);
    }
    common
}

/// The length of the common prefix of all system names, in whole words; 0 if a server other than Dovetail takes
/// part. The name of a policy stays whole, and so does that of a backend whose parameter is swept.
fn common_prefix(rows: &[Row]) -> usize {
    let names = distinct(rows.iter().map(|row| &row.system));
    if names.len() < 2 || rows.iter().any(|row| row.kind == Kind::Peer) {
        return 0;
    }
    let ends = names[0].match_indices(['-', ' ']).map(|(at, _)| at + 1);
    let is_common = |&end: &usize| names.iter().all(|name| name.starts_with(&names[0][..end]));
    let policies = names.iter().filter_map(|name| look::start_of_policy(name));
    let limit = policies.min().unwrap_or(usize::MAX);
    let end = ends
        .filter(|&end| end <= limit)
        .filter(is_common)
        .max()
        .unwrap_or(0);

    // In `direct-always ahead-kb=8`, the word before the first setting is the backend.
    let up_to_value = names[0].split_once('=').map(|(before, _)| before);
    match up_to_value.and_then(|text| text.rsplit_once(' ')) {
        Some((owner, _)) if end > owner.len() => owner.rfind(' ').map_or(0, |space| space + 1),
        _ => end,
    }
}

/// All blocks of a section, in the order in which they are shown.
pub(crate) fn blocks(section: &Section) -> Vec<Block> {
    match Summary::of(section) {
        Some(summary) => summary.into_blocks(),
        None => (section.facts().blocks)(section),
    }
}

/// The blocks of a benchmark that has none of its own.
pub(crate) fn standard(section: &Section) -> Vec<Block> {
    let (mut rows, common) = shortened(section);
    // A failure explains why a line ends, so it matters only if its system has results.
    let has_results = |failure: &&Row| section.rows.iter().any(|row| row.system == failure.system);
    rows.extend(shorten(
        section.failures.iter().filter(has_results),
        section,
    ));

    let block_of = |comparison: &Comparison| {
        let mut block =
            Block::of_comparison(comparison, &common, curves::of_comparison(comparison));
        block
            .charts
            .extend(curves::of_sweeps(comparison, &common, |scenario| {
                scenario.short_name()
            }));
        block
    };
    of_traces(section)
        .into_iter()
        .chain(of_rows(&rows, block_of))
        .collect()
}

/// The statistics of the traces, unless there are none or too many.
pub(crate) fn of_traces(section: &Section) -> Option<Block> {
    let is_shown = !section.traces.is_empty() && !section.is_large_sweep();
    is_shown.then(|| Block::new("traces", Some(traces::stats_table(&section.traces))))
}

/// A block for each ranked metric, and then the curves, the timelines and the details of the rows.
pub(crate) fn of_rows(rows: &[Row], block_of: impl Fn(&Comparison) -> Block) -> Vec<Block> {
    let mut blocks: Vec<_> = comparisons(rows).iter().map(block_of).collect();
    for (title, charts) in curves::of_benchmark(rows) {
        blocks.push(Block {
            charts,
            ..Block::new(&title, None)
        });
    }
    for (title, timeline) in timeline::of_rows(rows) {
        blocks.push(Block {
            timeline: Some(timeline),
            ..Block::new(&title, None)
        });
    }

    blocks.extend(details(rows).map(|table| Block::new("details", Some(table))));
    blocks
}

/// The caption of a comparison: the metric, the number of rounds, and the level of the confidence intervals.
fn caption(comparison: &Comparison) -> String {
    let mut text = capital(&comparison.label);
    if comparison.is_higher_better() {
        text.push_str(", higher is better");
    }

    let Some(fewest) = comparison
        .all_scores()
        .min_by_key(|score| score.values.len())
    else {
        return text;
    };
    text + &match (fewest.values.len(), fewest.interval) {
        (1, _) => "; one round, too few to rank".to_owned(),
        (rounds, None) => format!("; median of {rounds} rounds, too few to rank"),
        (rounds, Some(interval)) => {
            let level = (100.0 * interval.level).min(95.0);
            format!("; median of {rounds} rounds [{level:.0} % confidence interval]")
        }
    }
}

/// A table with a line for each system in each scenario. It has all parameters of the scenario, the numeric ones of the
/// system, and unrounded numbers.
fn exact_values(comparison: &Comparison, common: &Scenario) -> Table {
    let scenarios = comparison.lines.iter().map(|line| &line.scenario);
    let pairs = scenarios.chain([common]).flat_map(|scenario| &scenario.0);
    let params = distinct(pairs.map(|(param, _)| param.as_str()));
    let settings = comparison.setting_names();
    // A policy can have a parameter with the same name as one of the benchmark.
    let heading = |name: &String| {
        if params.contains(&name.as_str()) {
            format!("{name} of system")
        } else {
            name.clone()
        }
    };
    let headings = Vec::from_iter(settings.iter().map(heading));

    let mut header = [&["row"], &params[..], &["system"]].concat();
    header.extend(headings.iter().map(String::as_str));
    header.extend([
        "median", "lowest", "highest", "rounds", "CI low", "CI high", "valid",
    ]);
    let mut table = Table::new(&header);

    for line in &comparison.lines {
        for score in &line.scores {
            let mut cells = vec![line.scenario.short_name()];
            for param in &params {
                let text = line
                    .scenario
                    .given(param)
                    .or(common.given(param))
                    .unwrap_or_default();
                let value = crate::parameters::number(text);
                cells.push(value.map_or(text.to_owned(), |value| value.to_string()));
            }
            cells.push(score.system.clone());
            let own = score.numeric_settings();
            for name in &settings {
                let value = own.number(name);
                cells.push(value.map(|value| value.to_string()).unwrap_or_default());
            }
            let Stats { median, low, high } = score.stats;
            let values = [median, low, high, score.values.len() as f64];
            cells.extend(values.map(|value| value.to_string()));
            let ends = score
                .interval
                .map(|interval| [interval.low, interval.high].map(|end| end.to_string()));
            cells.extend(ends.unwrap_or_default());
            cells.push((!score.is_invalid).to_string());
            table.row(cells);
        }
    }
    table
}

/// The table of details: a line for each row, with its details and notes. `None` if no row has any.
fn details(rows: &[Row]) -> Option<Table> {
    let metrics = rows.iter().flat_map(|row| &row.metrics);
    let metrics = metrics.filter(|one| !one.kind.is_ranked());
    let labels = distinct(metrics.map(|one| one.label.as_str()));

    let has_notes = rows.iter().any(|row| !row.notes.is_empty());
    let mut header = vec!["", "system"];
    header.extend(&labels);
    header.extend(has_notes.then_some("notes"));
    let mut table = Table::new(&header);

    let cell = |value: Option<f64>| match value {
        None => "-".to_owned(),
        Some(whole) if whole.fract() == 0.0 => whole.to_string(),
        Some(value) => number(value),
    };

    for row in rows
        .iter()
        .filter(|row| !row.metrics.is_empty() || !row.notes.is_empty())
    {
        let mut cells = vec![row.scenario.short_name(), row.system.clone()];
        if row.invalid.is_some() {
            cells[1] += &format!(" ({INVALID})");
        }
        cells.extend(labels.iter().map(|label| cell(row.value_labeled(label))));
        cells.extend(has_notes.then(|| row.notes.join("; ")));
        table.row(cells);
    }
    (header.len() > 2).then_some(table)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;
    use crate::record::{Metric, Unit};

    #[test]
    fn common_beginning_of_names_is_left_out_unless_peers_take_part() {
        for (names, prefix) in [
            (
                ["dovetail-epoll all", "dovetail-epoll async"],
                "dovetail-epoll ",
            ),
            (["dovetail-epoll", "dovetail-poll"], "dovetail-"),
            (["dovetail-epoll", "dovetail-epoll"], ""),
            (["redis-8.0.6", "redis-8.2.3"], ""),
            (["lru", "lfu"], ""),
            (["exact-lru", "exact-lfu"], ""),
            (["2q kin=1", "2q kin=2"], ""),
            (
                ["dovetail-direct ahead-kb=8", "dovetail-direct ahead-kb=64"],
                "",
            ),
            (
                [
                    "dovetail-epoll far trip-us=0",
                    "dovetail-epoll far trip-us=9",
                ],
                "dovetail-epoll ",
            ),
            (
                ["dovetail-volatile-lru", "dovetail-volatile-lfu"],
                "dovetail-",
            ),
        ] {
            assert_eq!(
                common_prefix(&names.map(|name| row("", name, "", &[]))),
                prefix.len(),
                "{names:?}"
            );
        }
    }

    #[test]
    fn details_have_the_parameters_that_differ_and_the_notes() {
        let mut rows = ["w=get clients=1 keys=5", "w=set clients=2 keys=5"]
            .map(|scenario| row(scenario, "a", "us", &[1.0]));
        rows[0].put(Metric::detail("p50", Unit::Number), 1.2345);
        rows[1].note("generator-bound");
        rows[1].invalidate("errors");
        let section = Section {
            rows: rows.into(),
            ..Section::default()
        };
        assert_eq!(shortened(&section).1.to_string(), "keys=5");
        let table = blocks(&section).remove(1).table.unwrap();
        let lines: Vec<String> = table.rows.iter().map(|cells| cells.join("|")).collect();
        assert_eq!(
            lines,
            [
                "|system|p50|notes",
                "get, clients 1|a|1.23|",
                "set, clients 2|a (INVALID)|-|generator-bound"
            ]
        );
    }

    #[test]
    fn line_that_ends_in_a_failure_says_why() {
        let measured =
            |(clients, system)| row(&format!("clients={clients} keys=5"), system, "us", &[1.0]);
        let mut failure = row("clients=10k keys=5", "dovetail-select", "", &[]);
        failure.invalidate("the server takes only 1016 connections\nits log");
        let pairs = ["1", "100", "10k"]
            .into_iter()
            .flat_map(|clients| [(clients, "dovetail-epoll"), (clients, "dovetail-select")]);
        let section = Section {
            rows: pairs.take(5).map(measured).collect(),
            failures: vec![failure],
            ..Section::default()
        };
        let chart = blocks(&section).remove(0).charts.remove(0);
        assert_eq!(chart.series[1].points.len(), 2);
        assert_eq!(
            chart.notes,
            ["select has no result from clients=10k on: the server takes only 1016 connections"]
        );
        assert!(chart.x.is_log && chart.file().contains("1016"));
    }
}
