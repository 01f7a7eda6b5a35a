//! The few results of the published run that the README shows.

use anyhow::{Context as _, Result};

use super::Texts;
use crate::benchmarks::requests::{CPU, THROUGHPUT};
use crate::notes::Results;
use crate::record::{Record, Row, distinct};
use crate::report::bars::{self, Group};
use crate::report::comparison::{Comparison, comparison_by};
use crate::report::{INVALID, Table, number, thousands};

/// One result of all systems: its title, its section, its parameters, and its metric.
type Pick = (&'static str, &'static str, &'static str, &'static str);

const RSS: &str = "RSS per key, bytes";

/// The charts: the name of the files, a title, a line about the values, and the groups of bars.
#[rustfmt::skip]
const CHARTS: &[(&str, &str, &str, &[Pick])] = &[
    ("speed", "CPU time per request", "microseconds, with a pipeline of 16; lower is better", &[
        ("GET", "strings", "workload=get pipeline=16", CPU),
        ("SET", "strings", "workload=set pipeline=16", CPU),
        ("HSET", "collections", "workload=hset", CPU),
        ("ZADD", "collections", "workload=zadd", CPU),
    ]),
    ("size", "Memory per key", "bytes of RSS; lower is better", &[
        ("String of 16 bytes", "memory", "shape=str16", RSS),
        ("The same with a TTL", "memory", "shape=str16-ttl", RSS),
        ("String of 100 bytes", "memory", "shape=str100", RSS),
        ("Hash of 10 fields", "memory", "shape=hash10x16", RSS),
    ]),
];

/// The rows of the table `requests`.
#[rustfmt::skip]
const REQUESTS: &[Pick] = &[
    ("GET, no pipeline: CPU time, us", "strings", "workload=get pipeline=1", CPU),
    ("GET, no pipeline: k requests/s", "strings", "workload=get pipeline=1", THROUGHPUT),
    ("GET, 30,000 per second in an open loop: p99, us", "fixed-rate", "workload=get", "p99 latency, us"),
    ("GET, pipeline of 16: CPU time, us", "strings", "workload=get pipeline=16", CPU),
    ("GET, pipeline of 16: k requests/s", "strings", "workload=get pipeline=16", THROUGHPUT),
    ("YCSB A: CPU time, us", "ycsb", "workload=ycsb-a", CPU),
    ("YCSB A: k operations/s", "ycsb", "workload=ycsb-a", THROUGHPUT),
];

/// Returns the tables by the names of their markers, and adds the charts to `files`.
pub(super) fn tables(record: &Record, files: &mut Texts) -> Result<Texts> {
    for (name, title, about, picks) in CHARTS {
        let group = |pick: &Pick| {
            Ok(Group {
                title: pick.0.to_owned(),
                note: String::new(),
                ..bars::groups(&picked(record, pick)?).remove(0)
            })
        };
        let mut groups = picks.iter().map(group).collect::<Result<Vec<_>>>()?;
        bars::share_scale(&mut groups);
        files.extend(bars::files(name, title, about, &groups));
    }

    let all = REQUESTS.iter().map(|pick| picked(record, pick));
    let all = all.collect::<Result<Vec<_>>>()?;
    let systems = distinct(all.iter().flat_map(Comparison::system_names));
    let mut table = Table::new(&[&[""], &systems[..]].concat());
    for (pick, comparison) in REQUESTS.iter().zip(&all) {
        let cell = |system: &&str| match comparison.lines[0].score_of(system) {
            None => "-".to_owned(),
            Some(score) if score.is_invalid => INVALID.to_owned(),
            Some(score) => {
                let bound = if score.limit().is_some() {
                    "at least "
                } else {
                    ""
                };
                format!("{bound}{}", thousands(&number(score.stats.median)))
            }
        };
        table.row(
            [pick.0.to_owned()]
                .into_iter()
                .chain(systems.iter().map(cell))
                .collect(),
        );
    }
    Ok(vec![("requests".to_owned(), table.markdown())])
}

fn picked(record: &Record, &(title, name, selector, metric): &Pick) -> Result<Comparison> {
    let section = record.sections.iter().find(|section| section.name == name);
    let rows = section.map_or(&[][..], |section| &section.rows);
    let rows: Vec<Row> = Results(rows).selected(selector).cloned().collect();
    comparison_by(&rows, metric).with_context(|| format!("the run has no result for '{title}'"))
}
