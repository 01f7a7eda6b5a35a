//! The report of `miss-ratio`: summaries over the traces, and one table with the medians of all rows.

use super::{
    AGAINST_FIFO, BYTE_MISS_RATIO, CACHE, CAPACITY, CacheSize, EVICTIONS, EXPIRED, HITS,
    MISS_RATIO, REFUSED_WRITES, TRACE, TRACES, UNKNOWN_TTLS, over_traces,
};
use crate::measure::Stats;
use crate::record::{Metric, Row, Section, distinct};
use crate::report::blocks::{self, Block, shortened};
use crate::report::{Table, traces};

/// The metrics in [`results_table`]. They depend only on the trace, the parameters and the seed.
const EXACT_METRICS: [Metric; 9] = [
    MISS_RATIO,
    BYTE_MISS_RATIO,
    AGAINST_FIFO,
    CAPACITY,
    HITS,
    EVICTIONS,
    EXPIRED,
    REFUSED_WRITES,
    UNKNOWN_TTLS,
];

pub(super) fn blocks(section: &Section) -> Vec<Block> {
    let (rows, common) = shortened(section);
    let mut blocks: Vec<_> = blocks::of_traces(section).into_iter().collect();
    if let Some(all) = over_traces::over_traces(&rows, &common) {
        let mut block = Block::new(&all.label, Some(over_traces::distribution_table(&all)));
        block.boxes = over_traces::box_plots(&all, &section.style());
        block.caption += "; each trace counts once";
        blocks.push(block);
    }

    if section.is_large_sweep() {
        let misses = over_traces::miss_ratio_table(&rows, &common);
        blocks.extend(misses.map(|(title, table)| Block::new(&title, Some(table))));
    } else {
        blocks.extend(blocks::of_rows(section, &rows));
    }

    let summary = over_traces::summary_table(&rows);
    blocks.extend(summary.map(|table| Block::new("all traces and sizes", Some(table))));
    blocks
}

pub(super) fn exported(section: &Section) -> Vec<(&'static str, Table)> {
    let mut tables = vec![("results", results_table(section))];
    if section.is_large_sweep() {
        tables.push(("traces", traces::stats_table(&section.traces)));
    }
    tables
}

/// A line for each trace, scenario and policy, sorted. It has no timings, so it is the same wherever the replays ran.
fn results_table(section: &Section) -> Table {
    let pairs = section.rows.iter().flat_map(|row| &row.scenario.0);
    let mut params = distinct(pairs.map(|(param, _)| param.as_str()));
    // Where the files were is no property of a result.
    params.retain(|&param| param != TRACES.name);
    params.sort_by_key(|&param| (param != TRACE.name, param != CACHE.name, param));

    let spread = [
        "lowest miss ratio, %",
        "highest miss ratio, %",
        "rounds",
        "valid",
    ];
    let labels = EXACT_METRICS.map(|metric| metric.label());
    let labels = labels.each_ref().map(String::as_str);
    let mut table = Table::new(&[&params[..], &["policy"], &labels, &spread].concat());

    let mut rows: Vec<&Row> = section.rows.iter().collect();
    rows.sort_by_cached_key(|&row| {
        let values = Vec::from_iter(
            params
                .iter()
                .map(|param| row.scenario.given(param).unwrap_or_default()),
        );
        let trace = row.trace();
        (trace, CacheSize::of(&row.scenario), values, &row.system)
    });

    // The median of an even number of rounds is a mean, whose last digits are noise.
    let cell = |value: f64| ((value * 1e6).round() / 1e6).to_string();
    for row in rows {
        let values = params
            .iter()
            .map(|param| row.scenario.given(param).unwrap_or_default());
        let mut cells = Vec::from_iter(values.map(str::to_owned));
        cells.push(row.system.clone());
        cells.extend(EXACT_METRICS.map(|metric| match row.get(metric) {
            Some(count) if count.fract() == 0.0 => count.to_string(),
            value => value.map(cell).unwrap_or_default(),
        }));

        let misses = row.rounds(MISS_RATIO);
        let Stats { low, high, .. } = Stats::of(misses.iter().copied());
        cells.extend([cell(low), cell(high), misses.len().to_string()]);
        cells.push(row.invalid.is_none().to_string());
        table.row(cells);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;
    use crate::report::comparison::comparisons;
    use crate::report::curves;
    use crate::report::style::Style;
    use crate::report::{bars, look};

    #[test]
    fn each_kind_of_cache_size_has_its_own_axis() {
        let sizes = [
            "1%", "0.3%", "10%", "100", "1k", "10k", "64mb", "512mb", "1gb",
        ];
        let rows = sizes.map(|size| row(&format!("cache={size}"), "lru", MISS_RATIO, &[1.0]));
        let charts_of = |rows| {
            curves::of_scenarios(&comparisons(rows)[0], &Style::default()).unwrap_or_default()
        };
        let charts = charts_of(&rows[..]);
        let axes = charts
            .iter()
            .map(|chart| format!("{} {:?}", chart.x.title, chart.x.marked));
        let expected = [
            "cache size, % of the working set [0.3, 1.0, 10.0]",
            "cache size, objects [100.0, 1000.0, 10000.0]",
            "cache size, MiB [64.0, 512.0, 1024.0]",
        ];
        assert_eq!(Vec::from_iter(axes), expected);

        // Bars can show all sizes, but curves would leave out the last one.
        assert!(charts_of(&rows[..4]).is_empty());
    }

    /// The block of miss ratios for systems such as `2q kin=0.1`. The first has 10 %, the second 11 %, and so on.
    fn swept(systems: &[&str]) -> Block {
        let row = |(misses, system): (u32, &&str)| {
            row(
                "trace=web12 cache=10%",
                &format!("policy={system}"),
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
        assert_eq!(chart.name, "web12, by kin");
        let lines = chart
            .series
            .iter()
            .map(|line| format!("{}: {:?}", line.name, line.points));
        let expected = [
            "2Q: [(0.1, 11.0), (0.25, 12.0), (0.5, 10.0)]",
            "FIFO: [(0.1, 13.0), (0.5, 13.0)]",
        ];
        assert_eq!(Vec::from_iter(lines), expected);
        assert!(chart.file().contains(">Parameter kin<"));
        // Each line has a marker at each of its points, and one in the legend.
        assert_eq!(chart.file().matches("<polygon").count(), 7);

        let table = block.exact.unwrap();
        let column = Vec::from_iter(table.rows.iter().map(|cells| cells[4].as_str()));
        assert_eq!(column, ["kin", "0.5", "0.1", "0.25", ""]);

        assert_eq!(swept(&systems[..3]).charts[0].series[0].name, "");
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
                        .extend(["policy=exact-lfu", "policy=exact-lru"].map(of_policy));
                }
            }

            let [boxes, metric] = &blocks(&section)[..] else {
                panic!("there are not two blocks");
            };
            let picture = match metric.charts.first() {
                Some(chart) => chart.file(),
                None => bars::of_metric("", &metric.bars, bars::DOCUMENT).file(),
            };
            let colour = look::Subject::policy("exact-lfu")
                .policy_look()
                .unwrap()
                .colour
                .hex();
            for svg in [boxes.boxes[0].figure(400.0).file(), picture] {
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
        assert_eq!(lines, [("kout 1", 3), ("kout 2", 3)]);
    }
}
