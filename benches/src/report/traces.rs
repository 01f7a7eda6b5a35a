//! What the report says about the traces of a section.

use std::collections::BTreeMap;

use super::Table;
use crate::record::{SKIPPED, Section};
use crate::trace::TraceStats;

/// The report of a large sweep shows at most this many remarks.
const MAX_REMARKS: usize = 20;

/// A table with the statistics of each trace.
pub(crate) fn stats_table(all: &[TraceStats]) -> Table {
    let mut head = vec![
        "trace",
        "requests",
        "unique keys",
        "compulsory misses, %",
        "one-hit wonders, %",
        "requests to the top 10 % of keys, %",
        "working set, bytes",
    ];
    if all.iter().any(|stats| stats.operations.is_some()) {
        head.extend(["writes, %", "deletes, %", "writes with a TTL, %", "seconds"]);
    }
    let mut table = Table::new(&head);

    let percent =
        |part: u64, whole: u64| format!("{:.1}", 100.0 * part as f64 / whole.max(1) as f64);
    for stats in all {
        let [requests, keys] = [stats.requests, stats.keys].map(|count| count as u64);
        let (cold_reads, reads) = stats.operations.map_or((keys, requests), |operations| {
            (operations.cold_reads, operations.reads)
        });
        let bytes = stats.bytes.map(|bytes| bytes.to_string());
        let mut cells = vec![
            stats.trace.clone(),
            requests.to_string(),
            keys.to_string(),
            percent(cold_reads, reads),
            percent(stats.one_hit_wonders as u64, keys),
            percent(stats.hot_requests as u64, requests),
            bytes.unwrap_or("-".to_owned()),
        ];

        if let Some(operations) = stats.operations {
            cells.extend([
                percent(operations.writes, requests),
                percent(operations.deletes, requests),
                percent(operations.writes_with_ttl, operations.writes),
            ]);
            cells.extend((operations.seconds > 0).then(|| operations.seconds.to_string()));
        }
        cells.resize(head.len(), "-".to_owned());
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

#[cfg(test)]
mod tests {
    use super::*;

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
