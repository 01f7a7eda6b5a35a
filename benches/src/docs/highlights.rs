//! The few results of the published run that open the page of results.

use anyhow::{Context as _, Result};

use super::conditions_of;
use super::published::Published;
use crate::benchmarks::expiry::STALL;
use crate::benchmarks::real_work;
use crate::experiment::metrics;
use crate::measure::is_noise;
use crate::notes::Results;
use crate::record::{Metric, Row, Section, Unit, distinct};
use crate::report::comparison::{Comparison, Line, Score, comparison_by};
use crate::report::{Table, number, thousands};
use crate::server::Kind;

/// One row of the table. Its metric must be one for which lower is better.
struct Highlight {
    /// The offered load replaces `{rate}`.
    title: &'static str,
    section: &'static str,
    /// The parameters of the scenario, such as `workload=get pipeline=16`. If several scenarios match, the table shows the
    /// last one that all servers sustained.
    selector: &'static str,
    metric: Metric,
}

const RSS: Metric = Metric::lower_is_better("RSS per key", Unit::Bytes);
const P50: Metric = Metric::lower_is_better("p50 latency", Unit::Micros);

#[rustfmt::skip]
const HIGHLIGHTS: &[Highlight] = &[
    Highlight { title: "BullMQ job (CPU time, &micro;s)", section: "real-work", selector: "workload=bullmq pipeline=1", metric: real_work::CPU },
    Highlight { title: "Script that edits 1 KB of JSON with `cjson` (CPU time, &micro;s)", section: "real-work", selector: "workload=lua-json pipeline=1", metric: real_work::CPU },
    Highlight { title: "Rate limiter in Lua (CPU time, &micro;s)", section: "real-work", selector: "workload=limit-lua pipeline=1", metric: real_work::CPU },
    Highlight { title: "Cache request, JSON of up to 4 KB (CPU time, &micro;s)", section: "real-work", selector: "workload=cache pipeline=1", metric: real_work::CPU },
    Highlight { title: "Transaction of five writes, pipelined (CPU time, &micro;s)", section: "real-work", selector: "workload=transaction pipeline=16", metric: real_work::CPU },
    Highlight { title: "One of 10,000 sorted sets, pipelined (CPU time, &micro;s)", section: "real-work", selector: "workload=feeds pipeline=16", metric: real_work::CPU },
    Highlight { title: "Session in a hash of 11 fields (memory, bytes)", section: "real-work", selector: "workload=session-hash pipeline=1", metric: real_work::MEMORY },
    Highlight { title: "GET, one client (CPU time, &micro;s)", section: "lone-client", selector: "workload=get", metric: metrics::CPU },
    Highlight { title: "SET, pipeline of 16 (CPU time, &micro;s)", section: "strings", selector: "workload=set pipeline=16", metric: metrics::CPU },
    Highlight { title: "{rate} pipelined SETs per second (median latency, &micro;s)", section: "latency", selector: "workload=set", metric: P50 },
    Highlight { title: "300,000 keys expire at once (longest stall, ms)", section: "expiry", selector: "jitter=0", metric: STALL },
    Highlight { title: "100-byte string (memory per key, bytes)", section: "memory", selector: "shape=str100", metric: RSS },
];

/// The system that a column shows.
#[derive(Clone, Copy)]
enum Column {
    /// Dovetail with this poller.
    Dovetail(&'static str),
    /// The peer whose name begins like this.
    Peer(&'static str),
}

const COLUMNS: [(&str, Column); 4] = [
    ("Dovetail, `io_uring`", Column::Dovetail("io_uring")),
    ("Dovetail, `epoll`", Column::Dovetail("epoll")),
    ("Redis 8.8", Column::Peer("redis-8.8")),
    ("Valkey 9.1", Column::Peer("valkey-9.1")),
];

/// The table in Markdown. A poller that a section has not measured gets a dash.
pub(super) fn table(report: &[Published]) -> Result<String> {
    let mut header = vec![""];
    header.extend(COLUMNS.map(|(heading, _)| heading));
    let mut table = Table::new(&header);

    for (highlight, published) in shown(report) {
        let (rate, scores) = measurement(published.section(), highlight)
            .with_context(|| format!("the run has no valid result for '{}'", highlight.title))?;

        let rate = thousands(&rate.to_string());
        let mut cells = vec![highlight.title.replace("{rate}", &rate)];
        for score in &scores {
            let Some(score) = score else {
                cells.push("-".to_owned());
                continue;
            };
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

/// The dates, machines, servers and commits of the rows: one line for each combination.
pub(super) fn conditions(report: &[Published]) -> String {
    distinct(shown(report).map(|(_, published)| conditions_of(published))).concat()
}

/// The highlights whose sections have been published.
fn shown(report: &[Published]) -> impl Iterator<Item = (&'static Highlight, &Published)> {
    HIGHLIGHTS.iter().filter_map(|highlight| {
        let is_its_section = |published: &&Published| published.section().name == highlight.section;
        Some((highlight, report.iter().find(is_its_section)?))
    })
}

/// The offered load of a highlight's scenario, or 0 in a closed loop, and the score of each column.
fn measurement(section: &Section, highlight: &Highlight) -> Option<(f64, Vec<Option<Score>>)> {
    let rows = Results(&section.rows).selected(highlight.selector);
    let rows: Vec<Row> = rows.cloned().collect();
    let comparison = comparison_by(&rows, &highlight.metric.label())?;

    let mut lines = comparison.lines.iter().rev();
    lines.find_map(|line| {
        Some((
            line.scenario.number("rate").unwrap_or_default(),
            exact_scores(&comparison, line)?,
        ))
    })
}

/// The score of each column that the section has measured; `None` if one is missing or invalid, or is only a bound.
fn exact_scores(comparison: &Comparison, line: &Line) -> Option<Vec<Option<Score>>> {
    let mut scores = Vec::new();
    for (_, column) in COLUMNS {
        let is_shown = |score: &&Score| match (column, &score.kind) {
            (Column::Dovetail(poller), Kind::Dovetail(own)) => own == poller,
            (Column::Peer(prefix), Kind::Peer) => score.server().starts_with(prefix),
            _ => false,
        };
        if matches!(column, Column::Dovetail(_))
            && !comparison.all_scores().any(|score| is_shown(&score))
        {
            scores.push(None);
            continue;
        }

        let score = line.scores.iter().find(is_shown)?;
        if score.is_invalid || score.limit().is_some() {
            return None;
        }
        scores.push(Some(score.clone()));
    }
    Some(scores)
}

/// Whether a score is significantly lower than those of the other servers. Dovetail does not compete with itself.
fn is_winner(score: &Score, all: &[Option<Score>]) -> bool {
    let is_rival = |other: &&Score| {
        other.system != score.system && (score.kind == Kind::Peer || other.kind == Kind::Peer)
    };
    let mut others = all.iter().flatten().filter(is_rival);
    others.all(|other| {
        score.stats.median < other.stats.median && !is_noise(&score.values, &other.values)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::suite::{self, REPORT};
    use crate::parameters::{Parameters, values_of};

    #[test]
    fn report_measures_every_highlight() {
        let entries = suite::named(REPORT).unwrap();
        let sections = suite::invocations(entries, &Parameters::new()).unwrap();
        for highlight in HIGHLIGHTS {
            let mut sections = sections.iter();
            let section = sections.find(|section| section.section_name() == highlight.section);
            let params = &section.expect(highlight.title).params;
            if highlight.metric != RSS {
                assert_eq!(
                    values_of(params, "poller"),
                    ["io_uring", "epoll"],
                    "{}",
                    highlight.title
                );
            }
            for word in highlight.selector.split(' ') {
                let (param, value) = word.split_once('=').unwrap();
                let is_measured = values_of(params, param).iter().any(|known| known == value);
                assert!(is_measured, "{}: {word}", highlight.title);
            }
        }
    }
}
