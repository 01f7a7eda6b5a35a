//! Splits the results of a section into blocks, each with a title, a picture and a table. The terminal, the page and
//! the exported files all show these blocks.

use crate::compare::effect;
use crate::server::variants::SERVER;
use std::collections::{HashMap, HashSet};

use super::bars::{self, Group};
use super::boxes::BoxPlot;
use super::chart::Chart;
use super::comparison::{Comparison, comparisons_for};
use super::style::{Legend, Style};
use super::summary::Summary;
use super::{INVALID, Table, capital, changes, curves, number, over_time, timeline, traces};
use crate::measure::Stats;
use crate::parameters::{self, Scenario};
use crate::record::row::Timeline;
use crate::record::{Row, Section, distinct};
use crate::server::Kind;

/// One titled piece of a report section: its charts and its table.
#[derive(Debug, Default)]
pub(crate) struct Block {
    pub(crate) title: String,
    /// The title as the HTML page shows it, with hints for the reader.
    pub(crate) caption: String,
    /// The title of the axis of the bars.
    pub(crate) axis: String,
    pub(crate) bars: Vec<Group>,
    pub(crate) charts: Vec<Chart>,
    /// The plots of one figure over time.
    pub(crate) stack: Vec<Chart>,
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
            axis: title.to_owned(),
            table,
            ..Self::default()
        }
    }

    /// The block of one metric, with only its table.
    pub(crate) fn of_comparison(comparison: &Comparison) -> Self {
        Self {
            caption: caption(comparison),
            ..Self::new(&comparison.label, Some(comparison.to_table()))
        }
    }

    /// The block of one metric, with its charts or bars. `common` has the parameters that all rows of the section share.
    fn with_figures(comparison: &Comparison, section: &Section, common: &Scenario) -> Self {
        let style = section.style();
        let mut block = Self::of_comparison(comparison);
        block.exact = Some(exact_values(comparison, section, common));
        if let Some(label) = style.axis_label(&comparison.label) {
            block.axis = label;
        }
        match curves::of_scenarios(comparison, &style) {
            Some(charts) => block.charts = charts,
            None => block.bars = bars::with_readable_scales(bars::groups(comparison, &style)),
        }
        block.charts.extend(curves::of_settings(comparison, &style));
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
    let names = short_names(&section.rows);
    let short = |row: &Row| Row {
        scenario: row.scenario.only(|param| common.given(param).is_none()),
        system: names
            .get(&row.system_columns())
            .unwrap_or(&row.system)
            .clone(),
        ..row.clone()
    };
    rows.into_iter().map(short).collect()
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

/// The name of each system by the settings in which they differ. Empty if their whole names serve better: for a single
/// system, and beside peers, unless two systems have the same name.
fn short_names(rows: &[Row]) -> HashMap<Scenario, String> {
    let named = HashSet::<_>::from_iter(rows.iter().map(|row| (row.system_columns(), &row.system)));
    let systems = distinct(rows.iter().map(Row::system_columns));
    let names = HashSet::<_>::from_iter(named.iter().map(|(_, name)| name));
    let are_clear = names.len() == named.len() && systems.len() == named.len();
    if are_clear && (systems.len() < 2 || rows.iter().any(|row| row.kind == Kind::Peer)) {
        return HashMap::new();
    }

    let style = Style::default();
    let legend = Legend::new(&style, &systems);
    systems
        .iter()
        .map(|columns| (columns.clone(), legend.name(columns)))
        .collect()
}

/// All blocks of a section, in the order in which they are shown.
pub(crate) fn blocks(section: &Section) -> Vec<Block> {
    let mut all = changes::blocks(section);
    all.extend(match Summary::of(section) {
        Some(summary) => summary.into_blocks(),
        None => (section.facts().blocks)(section),
    });
    all
}

/// The blocks of a benchmark that has none of its own.
pub(crate) fn standard(section: &Section) -> Vec<Block> {
    let mut rows = shortened(section).0;
    // A failure explains why a line ends, so it matters only if its server has results.
    let has_results = |failure: &&Row| section.rows.iter().any(|row| row.server == failure.server);
    rows.extend(shorten(
        section.failures.iter().filter(has_results),
        section,
    ));

    of_traces(section)
        .into_iter()
        .chain(of_rows(section, &rows))
        .collect()
}

/// The statistics of the traces, unless there are none or too many.
pub(crate) fn of_traces(section: &Section) -> Option<Block> {
    let is_shown = !section.traces.is_empty() && !section.is_large_sweep();
    is_shown.then(|| Block::new("traces", Some(traces::stats_table(&section.traces))))
}

/// The figures over time, a block for each ranked metric, and then the curves, the timelines and the details of the shortened `rows`.
pub(crate) fn of_rows(section: &Section, rows: &[Row]) -> Vec<Block> {
    let (style, common) = (section.style(), common_parameters(section));
    let block_of = |comparison| Block::with_figures(comparison, section, &common);
    let mut blocks = Vec::new();
    // A screen has its own figures over time.
    if section.facts().screen.is_none() {
        for (title, stack) in over_time::figures(rows, &style, section.facts().over_time) {
            blocks.push(Block {
                stack,
                ..Block::new(&title, None)
            });
        }
    }
    blocks.extend(comparisons_for(rows, &style).iter().map(block_of));
    for (title, mut charts) in curves::of_benchmark(rows, &style) {
        charts.retain(Chart::has_points);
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
pub(super) fn caption(comparison: &Comparison) -> String {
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

/// A table with a line for each system in each scenario. It has the parameters that the scenario uses, the settings of the
/// system, and unrounded numbers.
fn exact_values(comparison: &Comparison, section: &Section, common: &Scenario) -> Table {
    let scenarios = comparison.lines.iter().map(|line| &line.scenario);
    let params = distinct(
        scenarios
            .chain([common])
            .flat_map(Scenario::pairs)
            .map(|(param, _)| param),
    );
    let pairs = comparison
        .all_scores()
        .flat_map(|score| score.columns.pairs());
    // Scripts rely on the places of the columns, so only numeric settings come before the figures.
    let is_numeric = |name: &&str| {
        pairs
            .clone()
            .any(|(column, value)| column == *name && parameters::number(value).is_some())
    };
    let names = distinct(pairs.clone().map(|(column, _)| column));
    let (numeric, others): (Vec<&str>, Vec<&str>) = names
        .into_iter()
        .partition(|name| *name != SERVER && is_numeric(name));

    let figures = [
        "median", "lowest", "highest", "rounds", "CI low", "CI high", "valid", "mark",
    ];
    let mut table = Table::new(
        &[
            &["row"],
            &params[..],
            &["system"],
            &numeric,
            &figures,
            &others,
        ]
        .concat(),
    );
    let cell = |columns: &Scenario, name: &str| {
        let text = columns.given(name).unwrap_or_default();
        parameters::number(text).map_or(text.to_owned(), |value| value.to_string())
    };

    for line in &comparison.lines {
        let used = effect::used_columns(section, &line.scenario.and(common));
        for score in &line.scores {
            let mut cells = vec![line.scenario.short_name()];
            cells.extend(params.iter().map(|param| cell(&used, param)));
            cells.push(score.system.clone());
            cells.extend(numeric.iter().map(|name| cell(&score.columns, name)));

            let Stats { median, low, high } = score.stats;
            cells.extend(
                [median, low, high, score.values.len() as f64].map(|value| value.to_string()),
            );
            let ends = score
                .interval
                .map(|interval| [interval.low, interval.high].map(|end| end.to_string()));
            cells.extend(ends.unwrap_or_default());
            cells.push((!score.is_invalid && !score.is_saturated).to_string());
            cells.push(
                score
                    .is_invalid
                    .then_some("invalid")
                    .or(score.limit())
                    .unwrap_or_default()
                    .to_owned(),
            );
            cells.extend(others.iter().map(|name| cell(&score.columns, name)));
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
    fn systems_are_named_by_their_differences_unless_peers_take_part() {
        let names = |systems: [&str; 2]| {
            let rows = systems.map(|system| row("w=get", system, "", &[]));
            let section = Section {
                rows: rows.into(),
                ..Section::default()
            };
            Vec::from_iter(shortened(&section).0.into_iter().map(|row| row.system))
        };
        assert_eq!(
            names(["tls=yes ack=all", "tls=yes ack=async"]),
            ["all", "async"]
        );
        assert_eq!(
            names(["poller=poll hz=1", "poller=poll hz=2"]),
            ["hz=1", "hz=2"]
        );
        assert_eq!(
            names(["dovetail hz=1", "redis hz=1"]),
            ["dovetail hz=1", "redis hz=1"]
        );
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
        let mut failure = row("clients=10k keys=5", "poller=select", "", &[]);
        failure.invalidate("the server takes only 1016 connections\nits log");
        let pairs = ["1", "100", "10k"]
            .into_iter()
            .flat_map(|clients| [(clients, "poller=epoll"), (clients, "poller=select")]);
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
