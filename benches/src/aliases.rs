//! Former names of benchmarks, parameters and metrics. Command lines, suites and saved results may still use them.

use crate::record::Section;

/// Pairs of a former and a current name.
type Renames = &'static [(&'static str, &'static str)];

const BENCHMARKS: Renames = &[
    ("persist", "persistence"),
    ("replica", "replication"),
    ("policy", "miss-ratio"),
    ("growth", "stalls"),
    ("restart", "recovery"),
    ("writes", "fsync"),
    ("sync", "resync"),
    ("full-resync", "resync"),
    ("cuts", "resync"),
    ("reconnect", "resync"),
    ("steady", "write-loss"),
    ("replica-lag", "write-loss"),
    ("acknowledgement", "write-loss"),
    ("loss", "write-loss"),
    ("tls", "tls-handshakes"),
];

const PARAMETERS: Renames = &[
    ("links", "M"),
    ("part", "phase"),
    ("parts", "elements"),
    ("setting", "mode"),
    ("spread", "jitter"),
];

/// The renamed values of each parameter, under its current name.
const VALUES: &[(&str, Renames)] = &[
    ("cores", &[("apart", "separate")]),
    (
        "phase",
        &[
            ("copy", "resync"),
            ("walk", "scan"),
            ("word", "term"),
            ("two-words", "two-terms"),
        ],
    ),
];

/// Lines of the form `FORMER => CURRENT`, for metrics and for the titles of charts and axes.
const LABELS: &str = include_str!("aliases.txt");

fn current(renames: Renames, name: &str) -> &str {
    let rename = renames.iter().find(|(former, _)| *former == name);
    rename.map_or(name, |(_, current)| current)
}

/// The current name of a benchmark. Any other name is returned as it is.
pub(crate) fn benchmark(name: &str) -> &str {
    current(BENCHMARKS, name)
}

/// The current name of a parameter.
pub(crate) fn parameter(name: &str) -> &str {
    current(PARAMETERS, name)
}

/// The current form of a value of `parameter`.
pub(crate) fn value<'a>(parameter: &str, value: &'a str) -> &'a str {
    let renames = VALUES.iter().find(|(name, _)| *name == parameter);
    renames.map_or(value, |(_, renames)| current(renames, value))
}

fn labels() -> impl Iterator<Item = (&'static str, &'static str)> {
    LABELS.lines().filter_map(|line| line.split_once(" => "))
}

/// The current label of a metric, a chart or an axis. An axis may also have the name of a parameter.
fn label(text: &str) -> &str {
    let rename = labels().find(|(former, _)| *former == text);
    rename.map_or(parameter(text), |(_, current)| current)
}

/// Gives saved results the current names, so that they can share a table with new ones.
pub(crate) fn upgrade(section: &mut Section) {
    if section.name == section.benchmark {
        section.name = benchmark(&section.name).to_owned();
    }
    section.benchmark = benchmark(&section.benchmark).to_owned();
    for row in &mut section.rows {
        for (name, text) in &mut row.scenario.0 {
            *name = parameter(name).to_owned();
            *text = value(name, text).to_owned();
        }
        if let Some(at) = row.notes.iter().position(|it| it.starts_with("INVALID")) {
            row.invalid = Some(row.notes.remove(at));
        }
        for metric in &mut row.metrics {
            metric.label = label(&metric.label).to_owned();
        }
        for curve in &mut row.curves {
            let plot = &mut curve.plot;
            for text in [&mut plot.title, &mut plot.x, &mut plot.y, &mut plot.along] {
                *text = label(text).to_owned();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_results_get_the_current_names() {
        let saved = r#"{"name": "loss", "subject": "loss", "rivals": [["ack", ["all"]]], "rows": [{
            "load": ["links=1", "cores=apart"], "system": "redis", "kind": "peer",
            "figures": [{"what": "deaths", "shown": "less-is-better", "values": [3.0]}]}]}"#;
        let mut section: Section = serde_json::from_str(saved).unwrap();
        upgrade(&mut section);
        assert_eq!([&section.name, &section.benchmark], ["write-loss"; 2]);
        let row = &section.rows[0];
        assert_eq!(row.scenario.to_string(), "M=1 cores=separate");
        assert_eq!(row.value_of("kills"), Some(3.0));
    }

    #[test]
    fn current_names_are_never_renamed() {
        for (_, current) in labels() {
            assert_eq!(label(current), current);
        }
        for known in crate::benchmarks::all() {
            assert_eq!(benchmark(known.name), known.name);
            for param in known.params {
                assert_eq!(parameter(param.name), param.name);
            }
        }
    }
}
