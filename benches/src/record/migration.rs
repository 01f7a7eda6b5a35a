//! Brings results of version 1 into today's form. Their rows have no server and no lines.
//!
//! This is the only place that takes the name of a row apart.

use std::collections::HashMap;

use serde::Deserialize;

use super::row::Line;
use super::{Record, Row, Run, Section};
use crate::measure::Machine;
use crate::server::Kind;

#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum StoredRun {
    Whole {
        id: String,
        machine: Box<Machine>,
    },
    /// The time at which it began.
    Version1(serde_json::Number),
}

impl From<StoredRun> for Run {
    fn from(stored: StoredRun) -> Self {
        match stored {
            StoredRun::Whole { id, machine } => Self {
                id,
                machine: *machine,
            },
            StoredRun::Version1(time) => Self {
                id: time.to_string(),
                machine: Machine::default(),
            },
        }
    }
}

pub(super) fn from_version_1(record: &mut Record) {
    if record.runs.is_empty() {
        let id = record.machine.unix_secs.to_string();
        record.runs.push(Run {
            id,
            ..Run::default()
        });
    }
    for run in &mut record.runs {
        run.machine.clone_from(&record.machine);
    }

    for section in &mut record.sections {
        section.coverage.is_unfinished = section.coverage.unfinished_traces > 0;
        for row in section.rows.iter_mut().chain(&mut section.failures) {
            row.server = server_of(row);
            restore_values(row);
        }
        add_lines(section);
        (section.facts().upgrade)(section);
        keep_apart(&mut section.rows);
    }
}

/// `redis-8.8.0` for `redis-8.8.0-aof-no quorum`.
fn server_of(row: &Row) -> String {
    let mut name = row.system.split(' ').next().unwrap_or_default();
    for (_, value) in row.settings.0.iter().rev() {
        name = name.trim_suffix(&format!("-{value}"));
    }
    if let Kind::Dovetail(poller) | Kind::Null(poller) = &row.kind {
        name = name.trim_suffix(&format!("-{poller}"));
    }
    name.to_owned()
}

/// Two settings had the words of the name in place of their values.
fn restore_values(row: &mut Row) {
    for (param, value) in &mut row.settings.0 {
        let restored = match (param.as_str(), value.as_str()) {
            ("tls", "tls") => "yes",
            ("tls", "plain") => "no",
            ("shards", "standalone") => "0",
            ("shards", name) => name.trim_prefix("cluster"),
            _ => continue,
        };
        *value = restored.to_owned();
    }
}

/// Each value counts as a round. Which rounds have lacked a metric is not known, so they are taken to be the last ones.
fn add_lines(section: &mut Section) {
    let has_all_loads = section.other_load.len() == section.runs as usize;
    let loads = if has_all_loads {
        &section.other_load[..]
    } else {
        &[]
    };
    for row in section.rows.iter_mut().chain(&mut section.failures) {
        let rounds = row.metrics.iter().map(|series| series.values.len()).max();
        let line = |(round, index): (u32, usize)| Line {
            round,
            other_load: loads.get(index).copied(),
            ..Line::default()
        };
        row.lines = (0..).zip(0..rounds.unwrap_or(1)).map(line).collect();
    }
}

/// If only their names tell some rows apart, those names become their servers.
fn keep_apart(rows: &mut [Row]) {
    let mut names = HashMap::new();
    let is_clear = rows
        .iter()
        .all(|row| *names.entry(row.key()).or_insert(&row.system) == &row.system);
    if !is_clear {
        for row in rows {
            row.server.clone_from(&row.system);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn migrated(
        benchmark: &str,
        scenario: &str,
        system: &str,
        kind: &serde_json::Value,
        settings: &str,
    ) -> Row {
        let words = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
        let row = json!({"scenario": words(scenario), "system": system, "kind": kind, "settings": words(settings),
            "metrics": [{"label": "us", "kind": "median", "values": [1, 2]}]});
        let section =
            json!({"benchmark": benchmark, "runs": 2, "other_load": [3, 40], "rows": [row]});
        let stored = json!({"machine": Machine::default(), "runs": [7], "systems": [], "sections": [section]});
        let mut record: Record = serde_json::from_value(stored).unwrap();
        from_version_1(&mut record);
        record.sections.remove(0).rows.remove(0)
    }

    #[test]
    fn names_become_servers_and_settings() {
        let (own, peer) = (json!({"dovetail": "epoll"}), json!("peer"));
        #[rustfmt::skip]
        let cases = [
            ("requests", "dovetail-epoll", &own, "", "server=dovetail"),
            ("requests", "dovetail-2-tls quorum", &own, "hz=2 tls=tls ack=quorum", "server=dovetail hz=2 tls=yes ack=quorum"),
            ("requests", "redis-8.8.0-cluster3", &peer, "shards=cluster3", "server=redis-8.8.0 shards=3"),
            ("miss-ratio", "2q kin=0.1", &own, "kin=0.1", "server=dovetail policy=2q kin=0.1"),
            ("vectors", "flat", &json!({"dovetail": "flat"}), "", "server=dovetail index=flat"),
        ];
        for (benchmark, system, kind, settings, expected) in cases {
            let row = migrated(benchmark, "keys=1", system, kind, settings);
            assert_eq!(row.system_columns().to_string(), expected);
            assert_eq!(
                row.lines[1],
                Line {
                    round: 1,
                    run: 0,
                    other_load: Some(40.0),
                    ..Line::default()
                }
            );
        }
    }

    #[test]
    fn cache_sizes_of_the_oldest_results_are_percentages() {
        for (saved, size) in [
            ("cache=50 cores=separate", "cache=50%"),
            ("cache=50", "cache=50"),
        ] {
            let row = migrated("miss-ratio", saved, "lru", &json!({"dovetail": "lru"}), "");
            assert_eq!(row.scenario.to_string(), size);
        }
    }
}
