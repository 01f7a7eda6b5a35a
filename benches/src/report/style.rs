//! What the user can choose about figures, and how figures word the columns of the results.
//!
//! A column is a parameter of a scenario, the server, a setting of a system, or a metric.

use anyhow::{Context as _, Result, ensure};

use super::chart::plain;
use super::{look, over_time};
use crate::parameters::{Amount, AmountKind, Scenario};
use crate::record::join::{BUILD, MACHINE};
use crate::record::{Record, Section, distinct};
use crate::server::variants::SERVER;

/// The options that shape the figures.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Style {
    /// Put this column on the horizontal axis [default: each one with three or more numbers]
    #[arg(long, value_name = "COLUMN")]
    pub(crate) x: Option<String>,
    /// Also draw these metrics or counters, by their names in results.csv. A figure over time then shows only these
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',')]
    y: Vec<String>,
    /// Give each value of these columns a line or a bar in the same figure [default: the server and its settings]
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',')]
    lines: Vec<String>,
    /// Give each value of these columns a figure of its own [default: the other parameters]
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',')]
    panels: Vec<String>,
    /// Set the label of a column or a metric, or with COLUMN:VALUE=TEXT that of one value
    #[arg(long = "label", value_name = "COLUMN=TEXT", value_parser = parse_label)]
    labels: Vec<(String, String)>,
    /// It decides the unit of some parameters.
    #[arg(skip)]
    benchmark: String,
}

/// Parameters and directives, each with what figures call it and the unit of its numbers. The first that fits counts.
#[rustfmt::skip]
const TITLES: &[(&str, &str, &str)] = &[
    ("backlog", "backlog", "bytes"), ("bandwidth", "bandwidth", "bytes/s"), ("batch", "writes between reads", ""),
    ("buffer", "output buffer limit", "bytes"), ("bytes", "value size", "bytes"), ("cache", "cache size", "objects"),
    ("client-threads", "generator threads", ""), ("clients", "clients", ""), ("cold", "cold store", ""),
    ("compressibility", "compressibility", "%"), ("warm-up", "warm-up", "s"),
    ("delay", "one-way delay", "ms"), ("depth", "queue depth", ""),
    ("dimension", "dimensions", ""), ("distribution", "Zipf exponent", ""), ("down-after", "failure timeout", "ms"),
    ("duration", "duration", "s"), ("fields", "fields per hash", ""), ("handshakes", "handshakes", ""),
    ("hz", "timer frequency", "Hz"), ("idle", "idle connections", ""), ("io-threads", "I/O threads", ""),
    ("items", "items", ""), ("jitter", "TTL jitter", "s"), ("keys", "keys", ""), ("length", "elements", ""),
    ("latency-limit", "latency limit", "ms"),
    ("locks", "locks", ""), ("machine", "machine", ""), ("maxmemory", "memory limit", "bytes"), ("memory", "memory", "bytes"),
    ("missed", "missed writes", "bytes"), ("pause", "pause", "ms"), ("period", "save period", "s"),
    ("permanent", "permanent keys", "%"), ("pipeline", "pipeline depth", ""), ("quiet", "quiet time", "s"),
    ("rate", "offered load", "requests/s"), ("replicas", "replicas", ""), ("requests", "requests", ""),
    ("rtt", "round-trip time", "ms"), ("miss-ratio sample", "sample", "%"), ("sample", "sample", "s"),
    ("samples", "sampled keys", ""), ("seconds", "duration", "s"), ("shards", "shards", ""), ("share", "cache size", "%"),
    ("size", "dataset", "bytes"), ("speed", "replay speed", "x"), ("threads", "I/O threads", ""), ("timeout", "timeout", "s"),
    ("tracking", "tracking clients", ""), ("lock ttl", "TTL", "ms"), ("ttl", "TTL", "s"), ("uptime", "uptime", "s"),
    ("with-ttl", "keys with a TTL", "%"), ("work", "work", "ms"), ("writes", "writes per key", ""),
];

/// The columns whose values say what they are.
const SELF_EXPLANATORY: &str = "ack build data during events index load persistence phase phases poller shape test trace workload";

/// The start of the columns of intervals in `results.csv`.
pub(super) const OF_INTERVAL: &str = "interval_";

/// A longer value, such as a script, loses its middle.
const LONGEST_VALUE: usize = 40;

fn parse_label(text: &str) -> Result<(String, String)> {
    let (key, label) = text
        .split_once('=')
        .context("write COLUMN=TEXT or COLUMN:VALUE=TEXT")?;
    Ok((key.to_owned(), label.to_owned()))
}

/// The name of a column in `results.csv`, which R and pandas take as it is: `p99_9_latency_us` for `p99.9 latency, us`.
pub(crate) fn identifier(name: &str) -> String {
    let spelled = name
        .replace("+/-", "margin")
        .replace('%', " percent ")
        .replace('/', " per ");
    let words = spelled.split(|letter: char| !letter.is_ascii_alphanumeric());
    let name = Vec::from_iter(words.filter(|word| !word.is_empty()))
        .join("_")
        .to_ascii_lowercase();
    if name.starts_with(|first: char| first.is_ascii_alphabetic()) {
        name
    } else {
        format!("x{name}")
    }
}

/// Whether the user means the column with this `name`, in any of its spellings.
pub(super) fn is_meant(given: &str, name: &str) -> bool {
    let (given, name) = (identifier(given), identifier(name));
    given == name || given.strip_prefix(OF_INTERVAL) == Some(&name)
}

/// The value of a column as a position on an axis.
pub(super) fn amount_of(column: &str, text: &str) -> Option<Amount> {
    match (column, text) {
        (MACHINE | BUILD | SERVER | "trace", _) => None,
        ("distribution", "uniform") => Amount::of("0"),
        ("distribution", "zipf") => Amount::of("0.99"),
        ("distribution", _) => Amount::of(text.strip_prefix("zipf:")?),
        _ => Amount::of(text),
    }
}

/// The unit for sizes from `bytes` on, and its bytes.
pub(super) fn byte_unit(bytes: f64) -> (&'static str, f64) {
    let units =
        [("GiB", 3), ("MiB", 2), ("KiB", 1)].map(|(unit, power)| (unit, 1024_f64.powi(power)));
    units
        .into_iter()
        .find(|&(_, size)| bytes >= size)
        .unwrap_or(("bytes", 1.0))
}

impl Section {
    pub(crate) fn style(&self) -> Style {
        Style {
            benchmark: self.benchmark.clone(),
            ..self.style.clone()
        }
    }
}

impl Style {
    /// Whether the user has rearranged the figures.
    pub(super) fn is_arranged(&self) -> bool {
        self.x.is_some() || !self.lines.is_empty() || !self.panels.is_empty()
    }

    /// Whether the user has given `column` to the lines or the panels.
    pub(super) fn places(&self, column: &str) -> bool {
        self.lines
            .iter()
            .chain(&self.panels)
            .any(|given| is_meant(given, column))
    }

    /// Whether each value of `column` has its own panel. Unless the user says otherwise, those of a scenario have.
    pub(super) fn is_panel(&self, column: &str, is_of_scenario: bool) -> bool {
        let is_among = |given: &[String]| given.iter().any(|one| is_meant(one, column));
        let shares_panel = is_among(&self.lines) || is_among(self.x.as_slice());
        column == MACHINE || is_among(&self.panels) || (is_of_scenario && !shares_panel)
    }

    pub(super) fn asks_for(&self, metric: &str) -> bool {
        self.y.iter().any(|given| is_meant(given, metric))
    }

    /// Those quantities of intervals that the user has asked for, in the user's order.
    pub(super) fn asked_among<'a>(&self, labels: &[&'a str]) -> Vec<&'a str> {
        let named = |given: &String| labels.iter().copied().find(|label| is_meant(given, label));
        self.y.iter().filter_map(named).collect()
    }

    /// The label that the user has given to a column or a metric.
    fn label_of(&self, column: &str) -> Option<&str> {
        let mut labels = self.labels.iter();
        let found = labels.rfind(|(key, _)| !key.contains(':') && is_meant(key, column));
        found.map(|(_, label)| label.as_str())
    }

    /// That label as the title of an axis, which must show it exactly as the user has written it.
    pub(super) fn axis_label(&self, column: &str) -> Option<String> {
        self.label_of(column).map(|label| format!("\"{label}\""))
    }

    fn title_and_unit(&self, column: &str) -> Option<(&'static str, &'static str)> {
        let qualified = format!("{} {column}", self.benchmark);
        let found = TITLES
            .iter()
            .find(|(name, ..)| *name == column || *name == qualified);
        found.map(|&(_, title, unit)| (title, unit))
    }

    /// The title of an axis that shows `column`. `unit` is that of its values, if they have been written with one.
    pub(super) fn axis_title(&self, column: &str, unit: Option<&str>) -> String {
        if let Some(label) = self.axis_label(column) {
            return label;
        }
        let (title, usual) = match self.title_and_unit(column) {
            Some((title, usual)) => (title.to_owned(), usual),
            None => (format!("parameter {column}"), ""),
        };
        match (column, unit.unwrap_or(usual)) {
            (_, "") => title,
            ("cache", "%") => format!("{title}, % of the working set"),
            (_, unit) => format!("{title}, {unit}"),
        }
    }

    /// The values of some columns for a reader, such as "Redis 8.8, one-way delay 5 ms".
    pub(crate) fn describe(&self, columns: &Scenario) -> String {
        self.describe_with(columns, false)
    }

    fn describe_with(&self, columns: &Scenario, names_scope: bool) -> String {
        let texts = columns
            .pairs()
            .map(|(column, value)| self.setting(column, value, names_scope));
        Vec::from_iter(texts.filter(|text| !text.is_empty())).join(", ")
    }

    fn setting(&self, column: &str, value: &str, names_scope: bool) -> String {
        let is_for_value = |key: &str| {
            key.split_once(':')
                .is_some_and(|(name, text)| is_meant(name, column) && text == value)
        };
        if let Some((_, label)) = self.labels.iter().rfind(|(key, _)| is_for_value(key)) {
            return label.clone();
        }

        let amount = amount_of(column, value);
        let (title, unit) = self.title_and_unit(column).unwrap_or((column, ""));
        let given = self.label_of(column);
        let title = given.unwrap_or(title);
        let text = match (column, value, amount) {
            (SERVER, ..) => look::server_label(value),
            _ if look::POLICY_COLUMNS.contains(&column) => look::policy_label(value, names_scope),
            ("tls", "yes", _) => "TLS".to_owned(),
            ("tls", "no", _) => "no TLS".to_owned(),
            ("persistence" | "link", "none", _) => format!("no {column}"),
            ("maxmemory", "0", _) => "no memory limit".to_owned(),
            ("cold", "none", _) => "no cold store".to_owned(),
            ("distribution", "uniform", _) => "uniform keys".to_owned(),
            ("distribution", _, Some(exponent)) => format!("{title} {}", exponent.value),
            (
                ..,
                Some(Amount {
                    kind: AmountKind::Percent,
                    value,
                }),
            ) => format!("{title} {value} %"),
            (
                ..,
                Some(Amount {
                    kind: AmountKind::Bytes,
                    value,
                }),
            ) => {
                let (unit, size) = byte_unit(value);
                format!("{title} {} {unit}", plain(value / size))
            }
            (.., None) if given.is_none() && is_self_explanatory(column) => abbreviated(value),
            // A label of the user has its own unit.
            _ if given.is_some() => format!("{title} {}", abbreviated(value)),
            _ => format!(
                "{title} {} {unit}",
                abbreviated(&value.replace("..", " to "))
            ),
        };
        text.trim_end().to_owned()
    }

    /// Fails if an option names a column that no figure of the `record` could use.
    pub(crate) fn ensure_applies(&self, record: &Record) -> Result<()> {
        let labeled = self
            .labels
            .iter()
            .map(|(key, _)| key.split(':').next().unwrap_or_default());
        let settings = Vec::from_iter(
            self.x
                .iter()
                .chain(&self.lines)
                .chain(&self.panels)
                .map(String::as_str),
        );
        if settings.is_empty() && self.y.is_empty() && self.labels.is_empty() {
            return Ok(());
        }

        let rows = || record.sections.iter().flat_map(|section| &section.rows);
        let pairs = rows().flat_map(|row| row.scenario.pairs().chain(row.settings.pairs()));
        let columns = distinct(pairs.map(|(column, _)| column).chain([SERVER]));
        let metrics = distinct(
            rows()
                .flat_map(|row| &row.metrics)
                .map(|one| one.label.as_str())
                .chain(over_time::labels(rows().flat_map(|row| &row.over_time))),
        );
        let both = [&columns[..], &metrics].concat();

        let measured = self.y.iter().map(|given| (given.as_str(), &metrics));
        let all = settings
            .into_iter()
            .map(|given| (given, &columns))
            .chain(measured);
        for (given, known) in all.chain(labeled.map(|given| (given, &both))) {
            ensure!(
                known.iter().any(|name| is_meant(given, name)),
                "the figures were drawn without '{given}', which is none of these columns: {}",
                Vec::from_iter(known.iter().copied().map(identifier)).join(", ")
            );
        }
        Ok(())
    }
}

fn is_self_explanatory(column: &str) -> bool {
    SELF_EXPLANATORY.split(' ').any(|name| name == column)
}

pub(super) fn abbreviated(value: &str) -> String {
    let letters = Vec::from_iter(value.chars());
    if letters.len() <= LONGEST_VALUE {
        return value.to_owned();
    }
    let (start, end) = (
        &letters[..LONGEST_VALUE / 2],
        &letters[letters.len() - LONGEST_VALUE / 2 + 3..],
    );
    format!("{}...{}", String::from_iter(start), String::from_iter(end))
}

/// Names each of several systems, or of the lines of a chart, by the columns in which they differ.
#[derive(Debug)]
pub(crate) struct Legend<'a> {
    style: &'a Style,
    differing: Vec<String>,
    /// The scope `allkeys` is named only beside `volatile`.
    names_scope: bool,
}

impl<'a> Legend<'a> {
    pub(crate) fn new<'b>(style: &'a Style, all: impl IntoIterator<Item = &'b Scenario>) -> Self {
        let all = distinct(all);
        // That a peer lacks a setting of Dovetail is no difference of its own.
        let differs = |column: &&str| {
            let differ =
                |one: &Scenario, other: &Scenario| match (one.given(column), other.given(column)) {
                    (Some(own), Some(their)) => own != their,
                    (own, their) => own != their && one.given(SERVER) == other.given(SERVER),
                };
            all.iter()
                .any(|one| all.iter().any(|other| differ(one, other)))
        };
        let pairs = all.iter().flat_map(|columns| columns.pairs());
        let columns = distinct(pairs.clone().map(|(column, _)| column));
        let mut policies = pairs.filter(|(column, _)| look::POLICY_COLUMNS.contains(column));
        Self {
            style,
            differing: columns
                .into_iter()
                .filter(differs)
                .map(str::to_owned)
                .collect(),
            names_scope: policies.any(|(_, policy)| look::is_volatile(policy)),
        }
    }

    /// The columns that tell `one` from the others.
    pub(crate) fn differences(&self, one: &Scenario) -> Scenario {
        one.only(|column| self.differing.iter().any(|known| known == column))
    }

    /// For a figure, such as "epoll, I/O threads 2". Empty if there is nothing to tell `one` from.
    pub(crate) fn label(&self, one: &Scenario) -> String {
        match self.differences(one) {
            own if own.is_empty() && !self.differing.is_empty() => "default".to_owned(),
            own => self.style.describe_with(&own, self.names_scope),
        }
    }

    /// For a table, in the words of the command line: "epoll io-threads=2".
    pub(crate) fn name(&self, one: &Scenario) -> String {
        let settings = self.differing.iter().filter(|column| *column != SERVER);
        let is_sole_setting = settings.count() == 1;
        let word = |(column, value): (&str, &str)| {
            let is_plain_word = Amount::of(value).is_none()
                && !["yes", "no"].contains(&value)
                && !value.contains(' ');
            let says_enough = look::POLICY_COLUMNS.contains(&column)
                || (is_self_explanatory(column) && value != "none");
            if column == SERVER || (is_plain_word && (is_sole_setting || says_enough)) {
                value.to_owned()
            } else {
                format!("{column}={value}")
            }
        };
        match Vec::from_iter(self.differences(one).pairs().map(word)) {
            words if words.is_empty() => one.given(SERVER).unwrap_or_default().to_owned(),
            words => words.join(" "),
        }
    }
}

#[cfg(test)]
pub(crate) fn style(options: &str) -> Style {
    use clap::{Args as _, FromArgMatches as _};

    let command = Style::augment_args(clap::Command::new("x").no_binary_name(true));
    Style::from_arg_matches(&command.get_matches_from(options.split_whitespace())).expect(options)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::scenario;

    /// The label and the name of each system.
    fn legend(options: &str, systems: &[&str]) -> Vec<String> {
        let (style, all) = (
            style(options),
            Vec::from_iter(systems.iter().copied().map(scenario)),
        );
        let legend = Legend::new(&style, &all);
        Vec::from_iter(
            all.iter()
                .map(|one| format!("{} | {}", legend.label(one), legend.name(one))),
        )
    }

    #[test]
    fn legend_has_only_the_settings_that_differ_with_their_units() {
        #[rustfmt::skip]
        let cases: [(&[&str], &[&str]); 6] = [
            (&["server=dovetail tls=yes delay=0", "server=dovetail tls=yes delay=5"],
                &["one-way delay 0 ms | delay=0", "one-way delay 5 ms | delay=5"]),
            (&["server=dovetail poller=epoll", "server=redis-8.8.0"], &["Dovetail | dovetail", "Redis 8.8 | redis-8.8.0"]),
            (&["link=none persistence=none", "link=own persistence=rdb"],
                &["no link, no persistence | link=none persistence=none", "link own, rdb | link=own rdb"]),
            (&["policy=2q kin=0.1", "policy=exact-lru"], &["2Q, kin 0.1 | 2q kin=0.1", "LRU | exact-lru"]),
            (&["policy=allkeys-sieve", "policy=volatile-sieve"], &["SIEVE, allkeys | allkeys-sieve", "SIEVE, volatile | volatile-sieve"]),
            (&["server=dovetail hz=10"], &[" | dovetail"]),
        ];
        for (systems, expected) in cases {
            assert_eq!(legend("", systems), expected);
        }
    }

    #[test]
    fn user_can_label_a_column_or_one_of_its_values() {
        let labels = legend(
            "--label io_threads=T --label io-threads:1=alone",
            &["io-threads=1", "io-threads=2"],
        );
        assert_eq!(labels, ["alone | io-threads=1", "T 2 | io-threads=2"]);
    }

    #[test]
    fn identifiers_need_no_cleaning() {
        let names = [
            "p99.9 latency, us",
            "miss ratio, % of FIFO",
            "ops/wakeup",
            "2q.kin",
        ]
        .map(identifier);
        assert_eq!(
            names,
            [
                "p99_9_latency_us",
                "miss_ratio_percent_of_fifo",
                "ops_per_wakeup",
                "x2q_kin"
            ]
        );
    }
}
