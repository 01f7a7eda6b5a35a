//! The report of `miss-ratio`: cache sizes as axes, one table with all results, and summaries for many traces.

use std::collections::BTreeMap;

use super::Table;
use super::comparison::Comparison;
use crate::benchmarks::miss_ratio::{
    AGAINST_FIFO, BYTE_MISS_RATIO, CACHE, CacheSize, MISS_RATIO, SKIPPED,
};
use crate::measure::Stats;
use crate::record::{Row, Section, distinct};

/// The report of a large sweep shows at most this many remarks.
const MAX_REMARKS: usize = 20;

/// The metrics in [`results_table`]. They depend only on the trace, the parameters and the seed.
const EXACT_METRICS: [&str; 9] = [
    MISS_RATIO,
    BYTE_MISS_RATIO,
    AGAINST_FIFO,
    "capacity",
    "hits",
    "evictions",
    "expired",
    "refused writes",
    "fills of unknown TTL, %",
];

/// A line for each trace, scenario and policy, sorted. It has no timings, so it is the same wherever the replays ran.
pub(super) fn results_table(section: &Section) -> Table {
    let pairs = section.rows.iter().flat_map(|row| &row.scenario.0);
    let mut params = distinct(pairs.map(|(param, _)| param.as_str()));
    // Where the files were is no property of a result.
    params.retain(|&param| param != "traces");
    params.sort_by_key(|&param| (param != "trace", param != CACHE, param));

    let spread = [
        "lowest miss ratio, %",
        "highest miss ratio, %",
        "rounds",
        "valid",
    ];
    let mut table = Table::new(&[&params[..], &["policy"], &EXACT_METRICS, &spread].concat());

    let mut rows: Vec<&Row> = section.rows.iter().collect();
    rows.sort_by_cached_key(|&row| {
        let values = Vec::from_iter(params.iter().map(|param| row.scenario.text_of(param)));
        let trace = row.scenario.text_of("trace");
        (trace, CacheSize::of(&row.scenario), values, &row.system)
    });

    // The median of an even number of rounds is a mean, whose last digits are noise.
    let cell = |value: f64| ((value * 1e6).round() / 1e6).to_string();
    for row in rows {
        let values = params.iter().map(|param| row.scenario.text_of(param));
        let mut cells = Vec::from_iter(values.map(str::to_owned));
        cells.push(row.system.clone());
        cells.extend(EXACT_METRICS.map(|label| match row.value_of(label) {
            Some(count) if count.fract() == 0.0 => count.to_string(),
            value => value.map(cell).unwrap_or_default(),
        }));

        let misses = row.metrics.iter().find(|metric| metric.label == MISS_RATIO);
        let misses = misses.map_or(&[][..], |metric| &metric.values);
        let Stats { low, high, .. } = Stats::of(misses.iter().copied());
        cells.extend([cell(low), cell(high), misses.len().to_string()]);
        cells.push(row.invalid.is_none().to_string());
        table.row(cells);
    }
    table
}

/// Says how the traces of a large sweep were read, and where their results are.
pub(super) fn readings(section: &Section) -> Vec<String> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for stats in section
        .traces
        .iter()
        .filter(|stats| !stats.read_as.is_empty())
    {
        // The number of skipped requests differs from trace to trace.
        let format = stats.read_as.split(", skipping ").next();
        *counts.entry(format.unwrap_or_default()).or_default() += 1;
    }

    let reading = |(format, count)| format!("Read {count} of the traces as {format}.");
    let mut lines = Vec::from_iter(counts.into_iter().take(MAX_REMARKS).map(reading));
    lines.push(format!(
        "The results of each of the {} traces are in the file {}-results.csv, which --export writes.",
        section.traces.len(),
        section.name
    ));
    lines
}

/// The first remarks of a large sweep, beginning with those on skipped traces.
pub(super) fn first_remarks(remarks: &[String]) -> Vec<String> {
    let mut first = remarks.to_vec();
    first.sort_by_key(|remark| !remark.starts_with(SKIPPED));
    if first.len() > MAX_REMARKS {
        let rest = first.split_off(MAX_REMARKS);
        let skipped = rest.iter().filter(|remark| remark.starts_with(SKIPPED));
        first.push(format!(
            "{} more remarks are in the file of --json, {} of them on skipped traces",
            rest.len(),
            skipped.count()
        ));
    }
    first
}

/// Splits a comparison by the kind of its cache sizes, because percentages, objects and bytes cannot share an axis. If a
/// part has at least `points` sizes, they become numbers, and their parameter gets the title of the axis as its name.
pub(super) fn by_kind_of_size(comparison: &Comparison, points: usize) -> Vec<Comparison> {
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
            for (param, value) in pairs.filter(|(param, _)| param == CACHE) {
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
    use crate::report::curves::of_comparison;

    #[test]
    fn each_kind_of_cache_size_has_its_own_axis() {
        let sizes = [
            "1%", "0.3%", "10%", "100", "1k", "10k", "64mb", "512mb", "1gb",
        ];
        let rows = sizes.map(|size| row(&format!("cache={size}"), "lru", MISS_RATIO, &[1.0]));
        let charts = of_comparison(&comparisons(&rows)[0]).unwrap();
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
        assert!(of_comparison(&comparisons(&rows[..4])[0]).is_none());
    }

    #[test]
    fn skipped_traces_are_not_lost_among_other_remarks() {
        let mut remarks = vec!["too small".to_owned(); 30];
        remarks.push(format!("{SKIPPED}a"));
        let first = first_remarks(&remarks);
        assert_eq!(first[0], "skipped a");
        assert!(
            first[MAX_REMARKS].starts_with("11 more remarks"),
            "{first:?}"
        );
    }
}
