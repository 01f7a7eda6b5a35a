//! The few results of the published run that the README shows.

use anyhow::{Context as _, Result};

use crate::benchmarks::expiry::STALL;
use crate::benchmarks::requests::CPU;
use crate::measure::is_noise;
use crate::notes::Results;
use crate::record::{Record, Row};
use crate::report::comparison::{Score, comparison_by};
use crate::report::{Table, number, thousands};

/// One row of the table. Its metric must be one for which lower is better.
struct Highlight {
    title: &'static str,
    section: &'static str,
    /// The parameters of the scenario, such as `workload=get pipeline=16`.
    selector: &'static str,
    metric: &'static str,
}

const RSS: &str = "RSS per key, bytes";

#[rustfmt::skip]
const HIGHLIGHTS: &[Highlight] = &[
    Highlight { title: "GET, one client (CPU time, &micro;s)", section: "lone-client", selector: "workload=get", metric: CPU },
    Highlight { title: "GET (CPU time, &micro;s)", section: "strings", selector: "workload=get pipeline=1", metric: CPU },
    Highlight { title: "SET, pipeline of 16 (CPU time, &micro;s)", section: "strings", selector: "workload=set pipeline=16", metric: CPU },
    Highlight { title: "ZADD, pipeline of 16 (CPU time, &micro;s)", section: "collections", selector: "workload=zadd", metric: CPU },
    Highlight { title: "SET of 64 KiB, pipeline of 4 (CPU time, &micro;s)", section: "large-values", selector: "workload=set", metric: CPU },
    Highlight { title: "290,000 pipelined SETs per second (median latency, &micro;s)", section: "latency", selector: "rate=290k", metric: "p50 latency, us" },
    Highlight { title: "300,000 keys expire at once (longest stall, ms)", section: "expiry", selector: "jitter=0", metric: STALL },
    Highlight { title: "100-byte string (memory per key, bytes)", section: "memory", selector: "shape=str100", metric: RSS },
];

/// The heading of each column, and how the name of its system begins. Of Dovetail's variants, the first one is shown.
const COLUMNS: [(&str, &str); 3] = [
    ("Dovetail", "dovetail"),
    ("Redis 8.8", "redis-8.8"),
    ("Valkey 9.1", "valkey-9.1"),
];

/// The table in Markdown. The lowest value of a row is bold if it differs significantly from both others.
pub(super) fn table(record: &Record) -> Result<String> {
    let mut header = vec![""];
    header.extend(COLUMNS.map(|(heading, _)| heading));
    let mut table = Table::new(&header);

    for highlight in HIGHLIGHTS {
        let scores = scores(record, highlight)
            .with_context(|| format!("the run has no valid result for '{}'", highlight.title))?;

        let mut cells = vec![highlight.title.to_owned()];
        for score in &scores {
            let median = thousands(&number(score.stats.median));
            if is_winner(score, &scores) {
                cells.push(format!("**{median}**"));
            } else {
                cells.push(median);
            }
        }
        table.row(cells);
    }
    Ok(table.markdown())
}

/// The score of each column; `None` if one is missing or invalid, or is only a bound.
fn scores(record: &Record, highlight: &Highlight) -> Option<Vec<Score>> {
    let mut sections = record.sections.iter();
    let section = sections.find(|section| section.name == highlight.section)?;
    let rows = Results(&section.rows).selected(highlight.selector);
    let rows: Vec<Row> = rows.cloned().collect();
    let comparison = comparison_by(&rows, highlight.metric)?;

    let score_of = |&(_, prefix): &(&str, &str)| {
        let mut scores = comparison.all_scores();
        let score = scores.find(|score| score.system.starts_with(prefix))?;
        let is_exact = !score.is_invalid && score.limit().is_none();
        is_exact.then(|| score.clone())
    };
    COLUMNS.iter().map(score_of).collect()
}

fn is_winner(score: &Score, all: &[Score]) -> bool {
    let mut others = all.iter().filter(|other| other.system != score.system);
    others.all(|other| {
        score.stats.median < other.stats.median && !is_noise(&score.values, &other.values)
    })
}
