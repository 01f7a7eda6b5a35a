//! The report of `miss-ratio`: cache sizes as axes, summaries over the traces, and one table with all results.

use super::{
    AGAINST_FIFO, BYTE_MISS_RATIO, CACHE, CAPACITY, CacheSize, EVICTIONS, EXPIRED, HITS,
    MISS_RATIO, REFUSED_WRITES, TRACE, TRACES, UNKNOWN_TTLS, over_traces,
};
use crate::measure::Stats;
use crate::parameters::Scenario;
use crate::record::{Metric, Row, Section, distinct};
use crate::report::blocks::{self, Block, shortened};
use crate::report::comparison::Comparison;
use crate::report::{Table, curves, traces};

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
        block.boxes = over_traces::box_plots(&all);
        block.caption += "; each trace counts once";
        blocks.push(block);
    }

    if section.is_large_sweep() {
        let misses = over_traces::miss_ratio_table(&rows, &common);
        blocks.extend(misses.map(|(title, table)| Block::new(&title, Some(table))));
    } else {
        blocks.extend(blocks::of_rows(&rows, |comparison| {
            block_of(comparison, &common)
        }));
    }

    let summary = over_traces::summary_table(&rows);
    blocks.extend(summary.map(|table| Block::new("all traces and sizes", Some(table))));
    blocks
}

/// The block of one metric, with a chart over each kind of cache size.
fn block_of(comparison: &Comparison, common: &Scenario) -> Block {
    let parts = by_kind_of_size(comparison, curves::POINTS);
    let charts: Option<Vec<_>> = parts.iter().map(curves::of_comparison).collect();
    let mut block = Block::of_comparison(comparison, common, charts.map(|all| all.concat()));

    let title = |mut scenario: Scenario| {
        scenario
            .0
            .extend(common.only(|param| param == CACHE.name).0);
        over_traces::figure_title(&scenario)
    };
    block
        .charts
        .extend(curves::of_sweeps(comparison, common, title));
    block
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

/// Splits a comparison by the kind of its cache sizes, because percentages, objects and bytes cannot share an axis. If a
/// part has at least `points` sizes, they become numbers, and their parameter gets the title of the axis as its name.
fn by_kind_of_size(comparison: &Comparison, points: usize) -> Vec<Comparison> {
    let kind_of = |size: Option<CacheSize>| size.as_ref().map(std::mem::discriminant);
    let sizes = comparison
        .lines
        .iter()
        .map(|line| CacheSize::of(&line.scenario));
    let sizes = distinct(sizes);

    let mut parts = Vec::new();
    for kind in distinct(sizes.iter().copied().map(kind_of)) {
        let mut part = comparison.clone();
        part.lines
            .retain(|line| kind_of(CacheSize::of(&line.scenario)) == kind);

        let own = sizes
            .iter()
            .flatten()
            .filter(|&&size| kind_of(Some(size)) == kind);
        if let Some(&smallest) = own.clone().min()
            && own.count() >= points
        {
            let (title, unit) = axis_from(smallest);
            let pairs = part.lines.iter_mut().flat_map(|line| &mut line.scenario.0);
            for (param, value) in pairs.filter(|(param, _)| param == CACHE.name) {
                let amount = match CacheSize::parse(value) {
                    Ok(CacheSize::Millionths(share)) => share.into(),
                    Ok(CacheSize::Objects(amount) | CacheSize::Bytes(amount)) => amount,
                    Err(_) => continue,
                };
                title.clone_into(param);
                *value = (amount as f64 / unit as f64).to_string();
            }
        }
        parts.push(part);
    }
    parts
}

/// The title and the unit of an axis that begins at this size.
fn axis_from(smallest: CacheSize) -> (&'static str, u64) {
    match smallest {
        CacheSize::Millionths(_) => ("cache size, % of the working set", 10_000),
        CacheSize::Objects(_) => ("cache size, objects", 1),
        CacheSize::Bytes(bytes) if bytes >= 1 << 30 => ("cache size, GiB", 1 << 30),
        CacheSize::Bytes(bytes) if bytes >= 1 << 20 => ("cache size, MiB", 1 << 20),
        CacheSize::Bytes(_) => ("cache size, KiB", 1 << 10),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;
    use crate::report::comparison::comparisons;
    use crate::report::{bars, look};

    #[test]
    fn each_kind_of_cache_size_has_its_own_axis() {
        let sizes = [
            "1%", "0.3%", "10%", "100", "1k", "10k", "64mb", "512mb", "1gb",
        ];
        let rows = sizes.map(|size| row(&format!("cache={size}"), "lru", MISS_RATIO, &[1.0]));
        let charts_of = |rows| block_of(&comparisons(rows)[0], &Scenario::default()).charts;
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
                None => bars::of_metric("", &metric.bars, bars::DOCUMENT).file(),
            };
            let colour = look::of_policy("exact-lfu").unwrap().colour.hex();
            for svg in [boxes.boxes[0].figure().file(), picture] {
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
