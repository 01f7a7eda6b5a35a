//! Splits the results of a section into blocks, each with a title, a picture and a table. The terminal, the page and
//! the exported files all show these blocks.

use super::bars::{self, Group};
use super::boxes::BoxPlot;
use super::chart::Chart;
use super::comparison::{Comparison, comparisons};
use super::spec::Summary;
use super::{INVALID, Table, capital, curves, look, number, timeline, traces};
use crate::measure::Stats;
use crate::parameters::Scenario;
use crate::record::row::Timeline;
use crate::record::{Row, Section, distinct};
use crate::server::Kind;

/// One titled piece of a report section: its charts and its table.
#[derive(Debug, Default)]
pub(super) struct Block {
    pub(super) title: String,
    /// The title as the HTML page shows it, with hints for the reader.
    pub(super) caption: String,
    pub(super) bars: Vec<Group>,
    pub(super) charts: Vec<Chart>,
    pub(super) boxes: Vec<BoxPlot>,
    pub(super) timeline: Option<Timeline>,
    /// The table that people see in the report.
    pub(super) table: Option<Table>,
    /// The table for the CSV export, with unrounded numbers; `None` if `table` is exported as it is.
    pub(super) exact: Option<Table>,
}

impl Block {
    pub(super) fn new(title: &str, table: Option<Table>) -> Self {
        Self {
            title: title.to_owned(),
            caption: capital(title),
            table,
            ..Self::default()
        }
    }

    /// A block with a picture: line charts if the scenarios differ in a numeric parameter, and otherwise bars.
    fn of_comparison(comparison: &Comparison, table: Table) -> Self {
        let mut block = Self::new(&comparison.label, Some(table));
        match curves::of_comparison(comparison) {
            Some(charts) => block.charts = charts,
            None => block.bars = bars::with_readable_scales(bars::groups(comparison)),
        }
        block
    }
}

/// Shortens the rows of a section for display: the scenarios keep only the parameters in which they differ, and the
/// systems get short names. Also returns the parameters that all rows share.
pub(super) fn shortened(section: &Section) -> (Vec<Row>, Scenario) {
    let common = common_parameters(section);
    let mut rows = section.rows.clone();
    let prefix = common_prefix(&rows);
    for row in &mut rows {
        row.scenario = row.scenario.only(|param| common.given(param).is_none());
        row.system.drain(..prefix);
    }
    (rows, common)
}

/// The parameters that all rows of a section share.
pub(super) fn common_parameters(section: &Section) -> Scenario {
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
/// part. The name of a policy stays whole.
fn common_prefix(rows: &[Row]) -> usize {
    let names = distinct(rows.iter().map(|row| &row.system));
    if names.len() < 2 || rows.iter().any(|row| row.kind == Kind::Peer) {
        return 0;
    }
    let ends = names[0].match_indices(['-', ' ']).map(|(at, _)| at + 1);
    let is_common = |&end: &usize| names.iter().all(|name| name.starts_with(&names[0][..end]));
    let policies = names.iter().filter_map(|name| look::start_of_policy(name));
    let limit = policies.min().unwrap_or(usize::MAX);
    ends.filter(|&end| end <= limit)
        .filter(is_common)
        .max()
        .unwrap_or(0)
}

/// All blocks of a section, in the order in which they are shown.
pub(super) fn blocks(section: &Section) -> Vec<Block> {
    if let Some(summary) = Summary::of(section) {
        return summary.blocks();
    }

    let (rows, common) = shortened(section);
    let mut blocks = Vec::new();
    if !section.traces.is_empty() && !section.is_large_sweep() {
        let table = traces::stats_table(&section.traces);
        blocks.push(Block::new("traces", Some(table)));
    }
    if let Some(all) = traces::over_traces(&rows, &common) {
        let mut block = Block::new(&all.label, Some(traces::distribution_table(&all)));
        block.boxes = traces::box_plots(&all);
        block.caption += "; each trace counts once";
        blocks.push(block);
    }

    let summary = traces::summary_table(&rows);
    let summary = summary.map(|table| Block::new("all traces and sizes", Some(table)));
    if section.is_large_sweep() {
        let misses = traces::miss_ratio_table(&rows, &common);
        blocks.extend(misses.map(|(title, table)| Block::new(&title, Some(table))));
        blocks.extend(summary);
        return blocks;
    }

    for comparison in comparisons(&rows) {
        let mut block = block_of(&comparison, &common);
        block.charts.extend(curves::of_sweeps(&comparison, &common));
        blocks.push(block);
    }
    for (title, charts) in curves::of_benchmark(&rows) {
        blocks.push(Block {
            charts,
            ..Block::new(&title, None)
        });
    }
    for (title, timeline) in timeline::of_rows(&rows) {
        blocks.push(Block {
            timeline: Some(timeline),
            ..Block::new(&title, None)
        });
    }

    blocks.extend(details(&rows).map(|table| Block::new("details", Some(table))));
    blocks.extend(summary);
    blocks
}

/// The block of one metric. `common` has the parameters that all its rows share.
pub(super) fn block_of(comparison: &Comparison, common: &Scenario) -> Block {
    Block {
        caption: caption(comparison),
        exact: Some(exact_values(comparison, common)),
        ..Block::of_comparison(comparison, comparison.to_table())
    }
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
                let text = line.scenario.given(param).unwrap_or(common.text_of(param));
                let value = crate::parameters::number(text);
                cells.push(value.map_or(text.to_owned(), |value| value.to_string()));
            }
            cells.push(score.system.clone());
            let own = score.numeric_settings();
            for name in &settings {
                let value = crate::parameters::number(own.text_of(name));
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

    for row in rows {
        let mut cells = vec![row.scenario.short_name(), row.system.clone()];
        if row.invalid.is_some() {
            cells[1] += &format!(" ({INVALID})");
        }
        cells.extend(labels.iter().map(|label| cell(row.value_of(label))));
        cells.extend(has_notes.then(|| row.notes.join("; ")));
        table.row(cells);
    }
    (header.len() > 2).then_some(table)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::benchmarks::miss_ratio::{AGAINST_FIFO, MISS_RATIO};
    use crate::record::row::row;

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
        rows[0].detail("p50", 1.2345);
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

    /// The block of miss ratios for systems such as `2q kin=0.1`. The first has 10 %, the second 11 %, and so on.
    fn swept(systems: &[&str]) -> Block {
        let row = |(misses, system): (u32, &&str)| Row {
            settings: system.split(' ').skip(1).map(str::to_owned).collect(),
            ..row(
                "trace=web12 cache=10%",
                system,
                MISS_RATIO,
                &[f64::from(misses)],
            )
        };
        let section = Section {
            rows: (10..).zip(systems).map(row).collect(),
            ..Section::default()
        };
        blocks(&section).remove(0)
    }

    #[test]
    fn swept_parameter_becomes_an_axis_and_a_column() {
        let systems = ["2q kin=0.5", "2q kin=0.1", "2q kin=0.25", "fifo"];
        let block = swept(&systems);
        let [chart] = &block.charts[..] else {
            panic!("{:?}", block.charts);
        };
        assert_eq!(chart.title, "web12, cache size 10 %, by kin");
        let lines = chart
            .series
            .iter()
            .map(|line| format!("{}: {:?}", line.name, line.points));
        let expected = [
            "2q: [(0.1, 11.0), (0.25, 12.0), (0.5, 10.0)]",
            "fifo: [(0.1, 13.0), (0.5, 13.0)]",
        ];
        assert_eq!(Vec::from_iter(lines), expected);
        assert!(chart.file().contains(">Parameter kin<"));
        // Each line has a marker at each of its points, and one in the legend.
        assert_eq!(chart.file().matches("<polygon").count(), 7);

        let table = block.exact.unwrap();
        let column = Vec::from_iter(table.rows.iter().map(|cells| cells[4].as_str()));
        assert_eq!(column, ["kin", "0.5", "0.1", "0.25", ""]);

        assert_eq!(swept(&systems[..3]).charts[0].series[0].name, "2q");
        assert!(swept(&systems[1..]).charts.is_empty());
    }

    #[test]
    fn every_figure_has_the_name_and_colour_of_a_policy_and_no_path() {
        for sizes in [&[10][..], &[1, 3, 10]] {
            let mut section = Section::default();
            for trace in ["/data/a.csv", "/data/b.csv"] {
                for size in sizes {
                    let scenario = format!("trace={trace} cache={size}%");
                    let of_policy = |policy| row(&scenario, policy, AGAINST_FIFO, &[90.0]);
                    section
                        .rows
                        .extend(["exact-lfu", "exact-lru"].map(of_policy));
                }
            }

            let [boxes, metric] = &blocks(&section)[..] else {
                panic!("there are not two blocks");
            };
            let picture = match metric.charts.first() {
                Some(chart) => chart.file(),
                None => bars::wide_file("", &metric.bars),
            };
            let colour = look::of_policy("exact-lfu").unwrap().colour.hex();
            for svg in [boxes.boxes[0].file(), picture] {
                assert!(svg.contains(">LFU<") && svg.contains(&colour), "{svg}");
                assert!(!svg.contains("/data") && !svg.contains(".csv"), "{svg}");
            }

            let table = metric.table.as_ref().unwrap();
            assert_eq!(table.with_policy_names().rows[0], ["", "LFU", "LRU"]);
            assert!(metric.exact.as_ref().unwrap().rows[1].contains(&"exact-lfu".to_owned()));
        }
    }

    #[test]
    fn each_value_of_another_swept_parameter_has_its_own_line() {
        let pair = |kin| [1, 2].map(|kout| format!("2q kin={kin} kout={kout}"));
        let systems = [1, 2, 3].map(pair).concat();
        let charts = swept(&Vec::from_iter(systems.iter().map(String::as_str))).charts;
        let lines = charts.iter().flat_map(|chart| &chart.series);
        let lines = Vec::from_iter(lines.map(|line| (line.name.as_str(), line.points.len())));
        assert_eq!(lines, [("2q kout=1", 3), ("2q kout=2", 3)]);
    }
}
