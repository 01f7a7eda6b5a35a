//! A row of results: one system in one scenario, with a line for each round.
//!
//! A row is identified by its scenario, its server and its settings. Its name is only for people.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::metric::{Metric, MetricKind, Scale, Unit};
use super::over_time::{OverTime, one_or_several};
use super::{StoredHistogram, add_new, distinct};
use crate::measure::{CoreSet, DISTURBING_PERCENT, Percentiles, Recorder, Stats};
use crate::parameters::Scenario;
use crate::report::INVALID;
use crate::server::variants::SERVER;
use crate::server::{Kind, System};

/// The metric that counts the rounds in which a server did not keep up with the offered load.
pub(crate) const SATURATED_ROUNDS: Metric = Metric::total("saturated rounds", Unit::Number);

pub(crate) const MAX_LATENCY: Metric = Metric::highest("max", Unit::Millis);

/// The parameter that names the trace of a row.
pub(crate) const TRACE: &str = "trace";

/// The setting that names the eviction policy of a row.
pub(crate) const POLICY: &str = "policy";

/// The note of a row whose throughput is the limit of the load generator.
pub(crate) const GENERATOR_BOUND: &str = "generator-bound";

/// The note of a row in which no read found its key.
pub(crate) const ALL_MISSED: &str = "every GET missed";

/// The results of one system in one scenario, in all rounds so far.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Row {
    /// The parameters of the measurement, such as `clients=16`.
    pub(crate) scenario: Scenario,
    /// The name of the system, such as `dovetail-epoll`.
    pub(crate) system: String,
    /// The program that was measured, such as `dovetail` or `redis-8.8.0`.
    #[serde(default)]
    pub(crate) server: String,
    pub(crate) kind: Kind,
    /// The compared parameters that apply to the system, such as `hz=100`.
    #[serde(default, skip_serializing_if = "Scenario::is_empty")]
    pub(crate) settings: Scenario,
    /// The rounds that were measured. It is empty while a benchmark fills the row.
    #[serde(default)]
    pub(crate) lines: Vec<Line>,
    /// True if a round has failed or was interrupted. A resumed sweep measures such a row anew.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_partial: bool,
    pub(crate) metrics: Vec<Series>,
    /// The labels of the metrics that some round could not measure. A median of the other rounds would not fit the rest of the row.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) withheld: Vec<String>,
    /// The latencies of each command, in all rounds together.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) histograms: BTreeMap<String, StoredHistogram>,
    /// Why the values do not mean what their labels say. Such a row is not ranked or drawn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) invalid: Option<String>,
    /// Warnings, and results that are not numbers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) notes: Vec<String>,
    /// Results that are lines in a chart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) curves: Vec<Curve>,
    /// The shortest example of each anomaly.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) timelines: Vec<Timeline>,
    /// What happened when, for the timelines of the lessons. A round adds at most one episode.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) episodes: Vec<Vec<Span>>,
    /// The course of each round that has recorded one.
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "one_or_several"
    )]
    pub(crate) over_time: Vec<OverTime>,
}

/// One round of a row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Line {
    /// From 0.
    pub(crate) round: u32,
    /// The index of its run in [`super::Record::runs`].
    pub(crate) run: usize,
    /// The percentage of its cores that other programs used in that round.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) other_load: Option<f64>,
    /// The cores to which the servers and the load generator were pinned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) server_cores: Option<CoreSet>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) client_cores: Option<CoreSet>,
}

impl Line {
    pub(crate) fn is_disturbed(&self) -> bool {
        self.other_load
            .is_some_and(|load| load > DISTURBING_PERCENT)
    }
}

/// What tells a row from all others, whatever the order in which its parameters were given.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Key(String);

/// Operations that show an anomaly. The last one has the reply that no order explains.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Timeline {
    pub(crate) title: String,
    /// The number of earlier operations that belong to it, but are not kept.
    pub(crate) omitted: usize,
    pub(crate) spans: Vec<Span>,
}

impl Timeline {
    pub(crate) fn length(&self) -> usize {
        self.omitted + self.spans.len()
    }
}

/// One operation of a time line.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Span {
    /// The client and its server.
    pub(crate) lane: String,
    /// The request and its reply.
    pub(crate) text: String,
    /// The times of both, in milliseconds since the fault or the episode began.
    pub(crate) from: f64,
    pub(crate) to: f64,
}

/// One metric, with its value in each round.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Series {
    /// The name of the metric, with its unit.
    pub(crate) label: String,
    /// Decides whether the report ranks the systems by this metric or lists it as a detail.
    pub(crate) kind: MetricKind,
    /// Older results have the unit only in the label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unit: Option<Unit>,
    #[serde(default, skip_serializing_if = "Scale::is_linear")]
    scale: Scale,
    /// Usually one value for each round.
    pub(crate) values: Vec<f64>,
    /// The index of the line of each value. Empty if that is the index of the value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    lines: Vec<usize>,
}

impl Series {
    /// Each value, with the index of its line. A line may lack the metric, or have several values of it.
    pub(crate) fn by_line(&self) -> impl Iterator<Item = (usize, f64)> {
        let values = self.values.iter().enumerate();
        values.map(|(index, &value)| (self.lines.get(index).copied().unwrap_or(index), value))
    }

    fn set_values(&mut self, values: impl IntoIterator<Item = (usize, f64)>) {
        (self.lines, self.values) = values.into_iter().unzip();
        if self.lines.iter().copied().eq(0..self.lines.len()) {
            self.lines = Vec::new();
        }
    }

    /// Moves each value to the line that `new_line` gives for its present one.
    fn move_lines(&mut self, new_line: impl Fn(usize) -> usize) {
        let mut moved = Vec::from_iter(self.by_line().map(|(line, value)| (new_line(line), value)));
        moved.sort_by_key(|&(line, _)| line);
        self.set_values(moved);
    }

    pub(crate) fn unit(&self) -> Unit {
        self.unit.unwrap_or_else(|| Unit::in_label(&self.label))
    }

    pub(crate) fn scale(&self) -> Scale {
        match self.unit {
            None if self.label.ends_with("latency, us") => Scale::Logarithmic,
            _ => self.scale,
        }
    }

    /// One number for all values.
    fn summary(&self) -> f64 {
        let values = self.values.iter().copied();
        match self.kind {
            MetricKind::Sum => values.sum(),
            MetricKind::Highest => Stats::of(values).high,
            _ => Stats::of(values).median,
        }
    }
}

/// A line in a chart.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Curve {
    pub(crate) plot: Plot,
    /// True if the points are computed instead of measured. The line is then dotted.
    pub(crate) is_computed: bool,
    /// The points of each round.
    pub(crate) rounds: Vec<Vec<(f64, f64)>>,
}

/// A chart that a benchmark defines.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Plot {
    pub(crate) title: String,
    /// The title of the horizontal axis. If it names a parameter, rows that differ only in that parameter share a
    /// line.
    pub(crate) x: String,
    /// Another parameter whose rows share a line; usually empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) along: String,
    /// The title of the vertical axis.
    pub(crate) y: String,
    /// Whether the vertical axis is logarithmic.
    pub(crate) is_log: bool,
    /// If true, each system gets its own chart, because the lines would hide each other.
    pub(crate) is_apart: bool,
}

impl Plot {
    /// A linear chart with this title and these titles of its axes.
    pub(crate) fn new(title: &str, x: &str, y: &str) -> Self {
        Self {
            title: title.to_owned(),
            x: x.to_owned(),
            y: y.to_owned(),
            ..Self::default()
        }
    }
}

impl Row {
    pub(crate) fn new(scenario: &Scenario, system: &System) -> Self {
        Self {
            scenario: scenario.clone(),
            system: system.name.clone(),
            server: system.server.clone(),
            kind: system.kind.clone(),
            settings: system.settings.clone(),
            lines: Vec::new(),
            is_partial: false,
            metrics: Vec::new(),
            withheld: Vec::new(),
            histograms: BTreeMap::new(),
            invalid: None,
            notes: Vec::new(),
            curves: Vec::new(),
            timelines: Vec::new(),
            episodes: Vec::new(),
            over_time: Vec::new(),
        }
    }

    /// The columns that describe the system: the server, and then the settings.
    pub(crate) fn system_columns(&self) -> Scenario {
        Scenario(vec![(SERVER.to_owned(), self.server.clone())]).and(&self.settings)
    }

    pub(crate) fn key(&self) -> Key {
        let mut columns = Vec::from_iter(self.scenario.pairs().chain(self.settings.pairs()));
        columns.sort_unstable();
        let words = columns.into_iter().flat_map(<[&str; 2]>::from);
        Key(Vec::from_iter(words.chain([&*self.server])).join("\0"))
    }

    /// Declares all values that a benchmark has put into the row to be those of this round.
    pub(crate) fn set_round(&mut self, round: u32) {
        self.lines = vec![Line {
            round,
            ..Line::default()
        }];
        self.metrics
            .iter_mut()
            .for_each(|series| series.move_lines(|_| 0));
        self.over_time
            .iter_mut()
            .for_each(|course| course.round = round);
    }

    pub(crate) fn has_round(&self, round: u32) -> bool {
        self.lines.iter().any(|line| line.round == round)
    }

    /// Puts the rounds into their order, because rows are compared value by value.
    pub(super) fn sort_lines(&mut self) {
        if self.lines.is_sorted_by_key(|line| line.round) {
            return;
        }
        let mut order = Vec::from_iter(0..self.lines.len());
        order.sort_by_key(|&index| self.lines[index].round);
        self.lines.sort_by_key(|line| line.round);
        for series in &mut self.metrics {
            series.move_lines(|old| order.iter().position(|&index| index == old).unwrap_or(old));
        }
    }

    /// The row with only the metrics of one line.
    fn at_line(&self, index: usize) -> Self {
        let of_line = |series: &Series| {
            let own = series.by_line().filter(|&(line, _)| line == index);
            let values = Vec::from_iter(own.map(|(_, value)| value));
            (!values.is_empty()).then(|| Series {
                values,
                lines: Vec::new(),
                ..series.clone()
            })
        };
        Self {
            system: self.system.clone(),
            settings: self.settings.clone(),
            metrics: self.metrics.iter().filter_map(of_line).collect(),
            ..Self::new(
                &self.scenario,
                &System::new(&self.server, self.kind.clone(), []),
            )
        }
    }

    /// Adds a value of a metric. Ignores a value that is missing or not finite, such as a ratio to 0.
    pub(crate) fn put(&mut self, metric: Metric<impl AsRef<str>>, value: impl Into<Option<f64>>) {
        if let Some(value) = value.into().filter(|value| value.is_finite()) {
            self.add_series(Series {
                label: metric.label(),
                kind: metric.kind,
                unit: Some(metric.unit),
                scale: metric.scale,
                values: vec![value],
                lines: Vec::new(),
            });
        }
    }

    /// Notes that this round cannot measure a metric, so the row shows it for no round.
    pub(crate) fn withhold(&mut self, metric: &Metric<String>) {
        add_new(&mut self.withheld, [metric.label()]);
    }

    fn add_series(&mut self, series: Series) {
        match self
            .metrics
            .iter_mut()
            .find(|known| known.label == series.label)
        {
            Some(known) if self.lines.is_empty() => known.values.extend(series.values),
            Some(known) => {
                let all = Vec::from_iter(known.by_line().chain(series.by_line()));
                known.set_values(all);
            }
            None => self.metrics.push(series),
        }
    }

    /// The value of a metric, summarized over all rounds; `None` if the row does not have it.
    pub(crate) fn get(&self, metric: Metric<impl AsRef<str>>) -> Option<f64> {
        self.series(metric).map(Series::summary)
    }

    /// The value of a metric in each round; empty if the row does not have it.
    pub(crate) fn rounds(&self, metric: Metric) -> &[f64] {
        self.series(metric).map_or(&[], |series| &series.values)
    }

    pub(crate) fn series(&self, metric: Metric<impl AsRef<str>>) -> Option<&Series> {
        self.metrics
            .iter()
            .find(|known| metric.has_label(&known.label))
    }

    /// Adds the histogram of each command.
    pub(crate) fn keep_histograms(&mut self, recorder: &Recorder) {
        for (command, latencies) in recorder.commands() {
            self.add_histogram(
                command.to_owned(),
                StoredHistogram::of(latencies.histogram()),
            );
        }
    }

    /// A recorder that has only the histograms of the row.
    pub(crate) fn recorded_latencies(&self) -> Recorder {
        let mut recorder = Recorder::of(self.histograms.keys());
        for (command, stored) in self.histograms.values().enumerate() {
            for step in stored.decoded().iter_recorded() {
                let latency = Duration::from_nanos(step.value_iterated_to());
                recorder.record(command, latency, step.count_at_value());
            }
        }
        recorder
    }

    fn add_histogram(&mut self, command: String, histogram: StoredHistogram) {
        self.histograms
            .entry(command)
            .and_modify(|known| known.add(&histogram))
            .or_insert(histogram);
    }

    /// Whether the server did not keep up with the offered load in at least half of the rounds. The medians then come from such
    /// rounds, whereas a single stall does not affect them.
    pub(crate) fn is_saturated(&self) -> bool {
        let rounds = self.metrics.iter().map(|series| series.values.len()).max();
        self.get(SATURATED_ROUNDS)
            .is_some_and(|saturated| 2.0 * saturated >= rounds.unwrap_or(0) as f64)
    }

    /// Why no ranking and no verdict may use the row, if that is so.
    pub(crate) fn flaw(&self) -> Option<&str> {
        let overload = "the offered rate was not sustained: lower `rate`, or add `clients`";
        self.invalid
            .as_deref()
            .or(self.is_saturated().then_some(overload))
    }

    /// The word that marks a row with a [flaw](Self::flaw).
    pub(crate) fn mark(&self) -> Option<&'static str> {
        match self.invalid {
            Some(_) => Some(INVALID),
            None => self.is_saturated().then_some("saturated"),
        }
    }

    /// Adds latencies as details.
    pub(crate) fn latency_details(&mut self, us: Percentiles) {
        for (name, value) in [("p50", us.p50), ("p99", us.p99), ("p99.9", us.p999)] {
            self.put(Metric::detail(name, Unit::Micros), value);
        }
        self.put(MAX_LATENCY, us.max / 1e3);
    }

    /// The name of the trace that was replayed; empty if there was none.
    pub(crate) fn trace(&self) -> &str {
        self.scenario.given(TRACE).unwrap_or_default()
    }

    /// Adds a note, unless the row has it already.
    pub(crate) fn note(&mut self, text: impl Into<String>) {
        add_new(&mut self.notes, [text.into()]);
    }

    pub(crate) fn has_note(&self, text: &str) -> bool {
        self.notes.iter().any(|note| note == text)
    }

    /// Marks the row as invalid, with all its rounds. The first reason is kept.
    pub(crate) fn invalidate(&mut self, reason: impl Into<String>) {
        self.invalid.get_or_insert_with(|| reason.into());
    }

    /// Adds a line to a chart.
    pub(crate) fn draw_curve(&mut self, plot: &Plot, is_computed: bool, points: Vec<(f64, f64)>) {
        let is_same = |known: &&mut Curve| known.plot == *plot && known.is_computed == is_computed;
        match self.curves.iter_mut().find(is_same) {
            Some(known) => known.rounds.push(points),
            None => self.curves.push(Curve {
                plot: plot.clone(),
                is_computed,
                rounds: vec![points],
            }),
        }
    }

    /// Adds a time line, unless the row has a shorter one with the same title.
    pub(crate) fn draw_timeline(&mut self, timeline: Timeline) {
        match self
            .timelines
            .iter_mut()
            .find(|other| other.title == timeline.title)
        {
            Some(earlier) if timeline.length() < earlier.length() => *earlier = timeline,
            Some(_) => {}
            None => self.timelines.push(timeline),
        }
    }

    /// Like [`Self::get`], for a label that comes from the results.
    pub(crate) fn value_labeled(&self, label: &str) -> Option<f64> {
        let found = self.metrics.iter().find(|known| known.label == label);
        found.map(Series::summary)
    }

    /// Turns the values of several short turns into those of one round.
    pub(crate) fn summarize_turns(&mut self) {
        for metric in &mut self.metrics {
            metric.values = vec![metric.summary()];
        }
    }

    /// Rounds the values to so few digits that they come back from JSON unchanged. With all 17, the parser can be off by
    /// one bit, and results would depend on whether they have been saved.
    pub(crate) fn round_for_json(&mut self) {
        let values = self
            .metrics
            .iter_mut()
            .flat_map(|metric| &mut metric.values);
        for value in values.filter(|value| value.fract() != 0.0) {
            let scale = if value.abs() < 1e5 { 1e10 } else { 1e2 };
            *value = (*value * scale).round() / scale;
        }
    }

    /// Adds the results of further rounds.
    pub(crate) fn add_rounds(&mut self, again: Self) {
        let earlier = self.lines.len();
        for mut series in again.metrics {
            series.move_lines(|line| earlier + line);
            self.add_series(series);
        }
        self.lines.extend(again.lines);
        self.is_partial |= again.is_partial;
        add_new(&mut self.withheld, again.withheld);
        self.metrics
            .retain(|series| !self.withheld.contains(&series.label));

        for (command, histogram) in again.histograms {
            self.add_histogram(command, histogram);
        }
        for curve in again.curves {
            for points in curve.rounds {
                self.draw_curve(&curve.plot, curve.is_computed, points);
            }
        }
        for timeline in again.timelines {
            self.draw_timeline(timeline);
        }
        self.episodes.extend(again.episodes);
        self.over_time.extend(again.over_time);
        self.over_time.sort_by_key(|course| course.round);
        self.invalid = self.invalid.take().or(again.invalid);
        add_new(&mut self.notes, again.notes);
    }
}

/// Computes the `metrics` that relate the rows of one scenario to each other, and replaces their earlier values.
///
/// `relate` gets the rows as they were in one round, and puts the metrics into them.
pub(super) fn derive(rows: &mut [Row], metrics: &[Metric], relate: &impl Fn(&mut [Row])) {
    let is_derived = |series: &Series| metrics.iter().any(|one| one.has_label(&series.label));
    for row in &mut *rows {
        row.metrics.retain(|series| !is_derived(series));
    }

    for round in distinct(
        rows.iter()
            .flat_map(|row| &row.lines)
            .map(|line| line.round),
    ) {
        let (mut places, mut views) = (Vec::new(), Vec::new());
        for (index, row) in rows.iter().enumerate() {
            for line in (0..row.lines.len()).filter(|&line| row.lines[line].round == round) {
                let mut view = row.at_line(line);
                view.metrics.retain(|series| !is_derived(series));
                places.push((index, line));
                views.push(view);
            }
        }

        relate(&mut views);
        for ((index, line), view) in places.into_iter().zip(views) {
            for mut series in view.metrics.into_iter().filter(is_derived) {
                series.move_lines(|_| line);
                rows[index].add_series(series);
            }
        }
    }

    // A ranked metric is shown right after the first one.
    for others in rows.iter_mut().filter_map(|row| row.metrics.get_mut(1..)) {
        others.sort_by_key(|series| !(series.kind.is_ranked() && is_derived(series)));
    }
}

/// Makes a row with values where lower is better. `system` is a server, which is a peer if it begins with `redis`, and
/// settings such as `hz=10`. Without a server, it is Dovetail.
#[cfg(test)]
pub(crate) fn row(scenario: &str, system: &str, label: impl ToString, values: &[f64]) -> Row {
    let kind = if system.starts_with("redis") {
        Kind::Peer
    } else {
        Kind::Dovetail(system.to_owned())
    };
    let mut row = Row::new(
        &crate::parameters::scenario(scenario),
        &System::new(system, kind, []),
    );
    row.settings = crate::parameters::scenario(system);
    if !row.settings.is_empty() {
        let server = system.split(' ').find(|word| !word.contains('='));
        server.unwrap_or("dovetail").clone_into(&mut row.server);
    }
    row.metrics.extend((!values.is_empty()).then(|| Series {
        label: label.to_string(),
        kind: MetricKind::LowerIsBetter,
        unit: None,
        scale: Scale::Linear,
        values: values.to_vec(),
        lines: Vec::new(),
    }));
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_become_one_number_as_the_metric_says() {
        let mut all = row("a=1", "x", "", &[]);
        for value in [1.0, 2.0, 9.0, f64::NAN] {
            let mut one = row("a=1", "x", "", &[]);
            one.put(Metric::lower_is_better("median", Unit::Number), value);
            one.put(Metric::highest("highest", Unit::Number), value);
            one.put(Metric::total("sum", Unit::Number), value);
            one.note("once");
            all.add_rounds(one);
        }
        let values = ["median", "highest", "sum", "none"].map(|label| all.value_labeled(label));
        assert_eq!(values, [Some(2.0), Some(9.0), Some(12.0), None]);
        assert_eq!(all.notes, ["once"]);
    }

    #[test]
    fn series_keeps_its_unit_and_scale_and_an_older_one_has_them_in_its_label() {
        let mut new = row("a=1", "x", "", &[]);
        new.put(
            Metric::lower_is_better("wait", Unit::Micros).logarithmic(),
            1.0,
        );
        let old = r#"{"label": "p99 latency, us", "kind": "lower-is-better", "values": [1.0]}"#;
        for json in [&serde_json::to_string(&new.metrics[0]).unwrap(), old] {
            let series: Series = serde_json::from_str(json).unwrap();
            assert_eq!(
                (series.unit(), series.scale()),
                (Unit::Micros, Scale::Logarithmic)
            );
        }
    }

    #[test]
    fn each_value_stays_with_its_round_whatever_the_order_of_arrival() {
        const RARE: Metric = Metric::total("rare", Unit::Number);
        let mut all = row("a=1", "x", "", &[]);
        for (round, values) in [(2, &[5.0, 6.0][..]), (0, &[1.0]), (1, &[3.0])] {
            let mut one = row("a=1", "x", "us", values);
            one.put(RARE, (round == 1).then_some(9.0));
            one.set_round(round);
            all.add_rounds(one);
        }
        all.sort_lines();

        let lines = |index: usize| Vec::from_iter(all.metrics[index].by_line());
        assert_eq!(lines(0), [(0, 1.0), (1, 3.0), (2, 5.0), (2, 6.0)]);
        assert_eq!(lines(1), [(1, 9.0)]);
    }

    #[test]
    fn key_depends_on_the_settings_but_not_on_their_order_or_the_name() {
        let key = |system| row("a=1", system, "", &[]).key();
        assert_eq!(key("hz=1 tls=yes"), key("tls=yes hz=1"));
        assert_ne!(key("hz=1"), key("threads=1"));
        assert_ne!(key("hz=1"), key("redis hz=1"));
    }
}
