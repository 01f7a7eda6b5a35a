//! The results of the benchmark `spec`: a summary of hundreds of scenarios, in place of a chart for each.

use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::report::blocks::Block;
use crate::report::chart::{Axis, Chart, Series, WIDE, plain};
use crate::report::look::GUIDE;

use super::{
    CPU, DIVISOR, GROUP, HIT_RATIO, P99, REPLY_BYTES, REQUEST_COUNT, SUITES, TEST, THROUGHPUT,
};
use crate::measure::{MIN_ROUNDS, Stats, is_noise, ratio};
use crate::record::{Metric, Row, Section, distinct};
use crate::report::summary::Summary;
use crate::report::{INVALID, Table, capital, number};
use crate::server::Kind;

/// The number of the worst scenarios that get a table of their own.
const WORST: usize = 20;
/// If one server's replies are this many times larger than another's, the two have not done the same work.
const UNLIKE_REPLIES: f64 = 1.25;
/// Speedups within this factor of 1 are reported as level.
const LEVEL: f64 = 1.1;
const RESAMPLES: usize = 2000;
/// The fewest values from which a bootstrap interval is computed.
const MIN_VALUES: usize = 10;

/// The rows of all systems in one scenario.
#[derive(Debug)]
struct Line<'a> {
    name: &'a str,
    rows: Vec<&'a Row>,
    /// The first configuration of Dovetail, and the peer with its settings and the lowest CPU time, if both rows are valid.
    pair: Option<(&'a Row, &'a Row)>,
}

impl<'a> Line<'a> {
    /// `first` is any row of the first configuration of Dovetail.
    fn new(name: &'a str, rows: Vec<&'a Row>, first: Option<&Row>) -> Self {
        let valid = rows.iter().copied().filter(|row| row.invalid.is_none());
        let own = first.and_then(|first| valid.clone().find(|row| row.system == first.system));
        let pair = own.and_then(|own| {
            let peers = valid.filter(|row| is_comparable_peer(row, own));
            let best = peers.min_by(|one, other| cpu_time(one).total_cmp(&cpu_time(other)))?;
            Some((own, best))
        });
        Self { name, rows, pair }
    }

    fn group(&self) -> &str {
        self.rows[0].scenario.text(GROUP)
    }

    fn has_run(&self) -> bool {
        self.rows.iter().any(|row| row.invalid.is_none())
    }

    /// Whether other servers have a valid result, and Dovetail has none.
    fn has_only_peers(&self) -> bool {
        let mut valid = self.rows.iter().filter(|row| row.invalid.is_none());
        self.has_run() && valid.all(|row| row.kind == Kind::Peer)
    }

    /// The peer's value of a metric, divided by Dovetail's.
    fn ratio_of(&self, metric: Metric) -> Option<f64> {
        let (own, peer) = self.pair?;
        ratio(peer.get(metric)?, own.get(metric)?)
    }

    fn has_unlike_replies(&self) -> bool {
        let alike = UNLIKE_REPLIES.recip()..=UNLIKE_REPLIES;
        self.ratio_of(REPLY_BYTES)
            .is_some_and(|ratio| !alike.contains(&ratio))
    }

    /// `None` if the scenario does not count in the summary.
    fn speedup(&self) -> Option<f64> {
        if self.has_unlike_replies() {
            return None;
        }
        self.ratio_of(CPU)
    }

    fn is_significant(&self) -> bool {
        self.pair
            .is_some_and(|(own, peer)| !is_noise(own.rounds(CPU), peer.rounds(CPU)))
    }
}

/// Whether `row` is of another server, and has no setting that `own` lacks.
fn is_comparable_peer(row: &Row, own: &Row) -> bool {
    row.kind == Kind::Peer && row.settings.is_part_of(&own.settings)
}

fn cpu_time(row: &Row) -> f64 {
    row.get(CPU).unwrap_or(f64::INFINITY)
}

pub(super) fn of(section: &Section) -> Summary {
    let scenarios = Scenarios::of(section);
    let [open, folded] = scenarios.parts();
    Summary {
        statements: scenarios.statements(),
        open,
        folded,
        prints_all: scenarios.lines.len() <= WORST || scenarios.speedups().is_empty(),
    }
}

/// The results of a section of `spec`.
#[derive(Debug)]
struct Scenarios<'a> {
    section: &'a Section,
    systems: Vec<&'a str>,
    /// All scenarios with rows. Those with a speedup come first, from the lowest to the highest.
    lines: Vec<Line<'a>>,
}

impl<'a> Scenarios<'a> {
    fn of(section: &'a Section) -> Self {
        let mut by_name: BTreeMap<&str, Vec<&Row>> = BTreeMap::new();
        for row in &section.rows {
            by_name
                .entry(row.scenario.text(TEST))
                .or_default()
                .push(row);
        }

        let fullest = by_name.values().max_by_key(|rows| rows.len());
        let all = fullest.into_iter().flatten().copied().chain(&section.rows);
        let systems = distinct(all.clone().map(|row| row.system.as_str()));
        let first = all
            .clone()
            .find(|row| matches!(row.kind, Kind::Dovetail(_)));

        let lines = by_name
            .into_iter()
            .map(|(name, rows)| Line::new(name, rows, first));
        let mut lines = Vec::from_iter(lines);
        let key = |line: &Line<'_>| line.speedup().unwrap_or(f64::INFINITY);
        lines.sort_by(|one, other| key(one).total_cmp(&key(other)));
        Self {
            section,
            systems,
            lines,
        }
    }

    fn speedups(&self) -> Vec<f64> {
        self.lines.iter().filter_map(Line::speedup).collect()
    }

    /// Each scenario that has not run on some server, with the reasons.
    fn omissions(&self) -> BTreeMap<&str, Vec<String>> {
        let mut all: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (name, reason) in self
            .section
            .remarks
            .iter()
            .filter_map(|remark| remark.split_once(": "))
        {
            all.entry(name).or_default().push(brief(reason));
        }

        for row in &self.section.rows {
            if let Some(reason) = &row.invalid {
                let reason = brief(reason);
                let reasons = all.entry(row.scenario.text(TEST)).or_default();
                reasons.push(format!("{}: {INVALID}, {reason}", row.system));
            }
        }
        all
    }

    /// The main results, each with a lead and a few sentences.
    fn statements(&self) -> Vec<(&'static str, String)> {
        let names = self.lines.iter().map(|line| line.name);
        let all = distinct(names.chain(self.omissions().into_keys())).len();
        let ran = || self.lines.iter().filter(|line| line.has_run());
        let is_scaled = |line: &&Line<'_>| line.rows[0].get(DIVISOR) > Some(1.0);
        let scaled = ran().filter(is_scaled).count();
        let unlike = ran().filter(|line| line.has_unlike_replies()).count();
        let speedups = self.speedups();
        let (ran, count) = (ran().count(), speedups.len());

        let mut text = format!(
            "{ran} of {all} ran on at least one server, {scaled} of them with a dataset that is scaled down."
        );
        if count > 0 {
            text += &format!(
                " {count} are compared. In {unlike} the servers' replies differ in size, so their work differs. {} have no \
                 valid result of Dovetail, or of any other server.",
                ran - count - unlike
            );
        }
        let mut statements = vec![("Scenarios", text)];
        if count > 0 {
            statements.push(("Result", self.result(&speedups)));
        }

        let general = self
            .section
            .remarks
            .iter()
            .filter(|remark| !remark.contains(": "));
        statements.extend(general.map(|remark| ("Remark", format!("{remark}."))));
        let mut conditions = self.section.settings.sentences();
        conditions.extend_from_slice(&self.section.limits);
        conditions.extend(self.section.load_warning());
        if !conditions.is_empty() {
            statements.push(("Conditions", conditions.join(" ")));
        }
        if let Some(row) = self.section.rows.first() {
            let fixed = row
                .scenario
                .only(|param| ![TEST.name, GROUP.name, SUITES.name].contains(&param));
            statements.push((
                "Fixed parameters",
                format!("{fixed}. To repeat a scenario, add test=NAME to the command."),
            ));
        }
        statements
    }

    /// The overall result: in how many scenarios Dovetail is ahead, and by how much.
    fn result(&self, speedups: &[f64]) -> String {
        let ahead = speedups.iter().filter(|&&speedup| speedup > 1.0).count();
        let share = 100.0 * ahead as f64 / speedups.len() as f64;
        let mean = number(geometric_mean(speedups));
        let interval = interval(speedups)
            .map(|range| format!(" (95 % bootstrap interval over scenarios: {range})"));

        let count =
            |wanted: fn(f64) -> bool| speedups.iter().filter(|&&speedup| wanted(speedup)).count();
        let clearly_ahead = count(|speedup| speedup > LEVEL);
        let behind = count(|speedup| speedup < LEVEL.recip());
        let level = speedups.len() - clearly_ahead - behind;
        let failed = self
            .lines
            .iter()
            .filter(|line| line.has_only_peers())
            .count();
        let of_all = 100.0 * ahead as f64 / (speedups.len() + failed) as f64;

        let text = format!(
            "Dovetail needs less CPU time per request than the best other server of the scenario in {ahead} of {} \
             ({share:.1} %; {of_all:.1} % if the {failed} that only other servers could run count as losses). It is ahead \
             by more than 10 % in {clearly_ahead}, within 10 % in {level}, and further behind in {behind}. The geometric \
             mean of the speedups is {mean}{}.",
            speedups.len(),
            interval.unwrap_or_default()
        );

        let compared = self.lines.iter().filter(|line| line.speedup().is_some());
        let samples =
            Vec::from_iter(compared.filter_map(|line| Some(line.pair?.0.rounds(CPU).len())));
        let most = samples.iter().copied().max().unwrap_or(0);
        if most < MIN_ROUNDS {
            return format!(
                "{text} With fewer than {MIN_ROUNDS} rounds, the speedup of a single scenario is an estimate, not a ranking."
            );
        }
        let significant = self.lines.iter().filter(|line| line.is_significant());
        let (above, below): (Vec<f64>, Vec<f64>) = significant
            .filter_map(Line::speedup)
            .partition(|&speedup| speedup > 1.0);
        let complete = samples.iter().filter(|&&count| count == most).count();
        format!(
            "{text} It is significantly ahead in {}, and significantly behind in {}, each at the 5 % level \
             without correction for the number of tests. {complete} of the {} scenarios were measured {most} times.",
            above.len(),
            below.len(),
            samples.len()
        )
    }

    /// A table with the statistics of the speedups in each command group.
    fn by_group(&self) -> Table {
        let mut groups: BTreeMap<&str, Vec<f64>> = BTreeMap::new();
        for line in &self.lines {
            if let Some(speedup) = line.speedup() {
                groups.entry(line.group()).or_default().push(speedup);
            }
        }

        let header = [
            "",
            "count",
            "ahead",
            "lowest",
            "median",
            "highest",
            "geometric mean",
            "95 % interval",
        ];
        let mut table = Table::new(&header);

        let mut add = |name: &str, values: &[f64]| {
            let ahead = values.iter().filter(|&&speedup| speedup > 1.0).count();
            let mut cells = vec![name.to_owned(), values.len().to_string(), ahead.to_string()];
            let Stats { median, low, high } = Stats::of(values.iter().copied());
            cells.extend([low, median, high, geometric_mean(values)].map(number));
            cells.push(interval(values).unwrap_or_else(|| "-".to_owned()));
            table.row(cells);
        };

        if groups.len() > 1 {
            add("all scenarios", &self.speedups());
            let means = Vec::from_iter(groups.values().map(|speedups| geometric_mean(speedups)));
            add("all groups, each counted once", &means);
        }
        for (name, values) in &groups {
            add(name, values);
        }
        table
    }

    /// The sorted speedups on a logarithmic axis; `None` if there are too few for a line.
    fn chart(&self) -> Option<Chart> {
        let speedups = self.speedups();
        let [lowest, .., highest] = speedups[..] else {
            return None;
        };
        let from = lowest.min(0.5).log2().floor().exp2();
        let to = highest.max(2.0).log2().ceil().exp2();
        let powers = std::iter::successors(Some(from), |power| Some(2.0 * power));
        let count = speedups.len() as f64;

        let axis = |title: &str, is_log, range, marked| Axis {
            title: title.to_owned(),
            is_log,
            range,
            marked,
            label: plain,
        };

        // Each scenario is a step of the same width.
        let step = |(rank, speedup): (u32, f64)| [rank, rank + 1].map(|x| (f64::from(x), speedup));
        Some(Chart {
            title: "Speedup in each scenario".to_owned(),
            name: String::new(),
            width: WIDE,
            height: 280.0,
            x: axis(
                "scenarios, sorted by speedup",
                false,
                (0.0, count),
                Vec::new(),
            ),
            y: axis(
                "speedup (log scale)",
                true,
                (from, to),
                powers.take_while(|&power| power <= to).collect(),
            ),
            series: vec![
                Series::new("equal CPU time", GUIDE, vec![(0.0, 1.0), (count, 1.0)]),
                Series::new(
                    "best other server's CPU time / Dovetail's",
                    0,
                    (0..).zip(speedups).flat_map(step).collect(),
                ),
            ],
            marks: Vec::new(),
            notes: Vec::new(),
        })
    }

    /// A line for each scenario, with the value of a metric for each system.
    fn table<'b>(&'b self, lines: impl IntoIterator<Item = &'b Line<'a>>, metric: Metric) -> Table {
        let last = ["speedup", &DIVISOR.label()];
        let mut table = Table::new(&[&[""], &self.systems[..], &last].concat());
        for line in lines {
            let cell = |system: &&str| match line.rows.iter().find(|row| row.system == *system) {
                Some(row) if row.invalid.is_some() => INVALID.to_owned(),
                row => shown(row.and_then(|row| row.get(metric))),
            };
            let mut cells = vec![line.name.to_owned()];
            cells.extend(self.systems.iter().map(cell));
            cells.push(match (line.speedup(), line.ratio_of(CPU)) {
                (None, Some(uncounted)) => format!("({})", number(uncounted)),
                (speedup, _) => shown(speedup),
            });
            cells.push(shown(line.rows[0].get(DIVISOR)));
            table.row(cells);
        }
        table
    }

    /// A line for each row of results.
    fn details(&self) -> Table {
        let metrics = [CPU, THROUGHPUT, P99, REQUEST_COUNT, REPLY_BYTES, HIT_RATIO];
        let mut table = Table::new(&["", "system"]);
        table.rows[0].extend(metrics.map(|metric| metric.label()));
        table.rows[0].push("notes".to_owned());
        for row in &self.section.rows {
            let mut cells = vec![row.scenario.text(TEST).to_owned(), row.system.clone()];
            cells.extend(metrics.map(|metric| shown(row.get(metric))));
            let invalid = row
                .invalid
                .iter()
                .map(|reason| format!("{INVALID}: {}", brief(reason)));
            cells.push(Vec::from_iter(invalid.chain(row.notes.clone())).join("; "));
            table.row(cells);
        }
        table
    }

    /// The blocks that the page shows at once, and the long tables that it folds. No table is empty.
    fn parts(&self) -> [Vec<Block>; 2] {
        let block = |title: &str, table: Table| {
            (table.rows.len() > 1).then(|| Block {
                title: title.to_owned(),
                caption: capital(title),
                table: Some(table),
                ..Block::default()
            })
        };
        let chart = self.chart().map(|chart| Block {
            title: "sorted".to_owned(),
            caption: capital(&chart.title),
            charts: vec![chart],
            ..Block::default()
        });

        let compared = self.lines.iter().filter(|line| line.speedup().is_some());
        let worst = self.table(compared.take(WORST), CPU);
        let unlike = self.lines.iter().filter(|line| line.has_unlike_replies());
        let mut omissions = Table::new(&["", "reason"]);
        for (name, reasons) in self.omissions() {
            for (index, reason) in reasons.into_iter().enumerate() {
                let name = if index == 0 { name } else { "" };
                omissions.row(vec![name.to_owned(), reason]);
            }
        }

        let open = [
            chart,
            block("speedup by command group", self.by_group()),
            block(&format!("the lowest speedups: {CPU}"), worst),
            block(
                "not compared: bytes per reply",
                self.table(unlike, REPLY_BYTES),
            ),
            block("not run, or invalid", omissions),
        ];
        let folded = [
            block(
                &format!("all scenarios: {CPU}"),
                self.table(&self.lines, CPU),
            ),
            block("details", self.details()),
        ];
        [
            open.into_iter().flatten().collect(),
            folded.into_iter().flatten().collect(),
        ]
    }
}

/// The reason without the arguments that an error reply may quote: they can be long and binary.
fn brief(reason: &str) -> String {
    let start = reason.split(", with args").next().unwrap_or_default();
    start.replace(char::is_control, " ")
}

fn shown(value: Option<f64>) -> String {
    match value {
        None => "-".to_owned(),
        Some(whole) if whole.fract() == 0.0 => whole.to_string(),
        Some(value) => number(value),
    }
}

fn geometric_mean(values: &[f64]) -> f64 {
    (values.iter().map(|value| value.ln()).sum::<f64>() / values.len() as f64).exp()
}

/// The 95 % percentile bootstrap interval of the geometric mean, as a text.
fn interval(values: &[f64]) -> Option<String> {
    if values.len() < MIN_VALUES {
        return None;
    }
    let mut rng = SmallRng::seed_from_u64(1);
    let mut draw = |_| values[rng.random_range(0..values.len())];
    let resample = |_| geometric_mean(&Vec::from_iter((0..values.len()).map(&mut draw)));
    let mut means = Vec::from_iter((0..RESAMPLES).map(resample));
    means.sort_by(f64::total_cmp);
    let tail = RESAMPLES / 40;
    let [low, high] = [means[tail], means[RESAMPLES - 1 - tail]].map(number);
    Some(format!("{low} to {high}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;

    /// Dovetail needs 1 us in each scenario.
    fn section() -> Section {
        let mut rows = Vec::new();
        for (test, group, peers) in [
            ("a", "string", [8.0, 9.0]),
            ("b", "string", [9.0, 2.0]),
            ("c", "hash", [0.25, 9.0]),
            ("errors", "hash", [9.0, 9.0]),
            ("unlike", "hash", [9.0, 9.0]),
        ] {
            for (system, us) in [
                ("dovetail", 1.0),
                ("redis-a", peers[0]),
                ("redis-b", peers[1]),
            ] {
                let mut row = row(&format!("test={test} group={group}"), system, CPU, &[us]);
                row.put(REPLY_BYTES, if test == "unlike" { us } else { 5.0 });
                if (test, system) == ("errors", "dovetail") {
                    row.invalidate("ERR no");
                }
                rows.push(row);
            }
        }
        Section {
            benchmark: "spec".to_owned(),
            runs: 1,
            rows,
            remarks: vec!["other: it needs replicas".to_owned()],
            ..Section::default()
        }
    }

    #[test]
    fn only_valid_rows_with_like_replies_are_compared_with_the_best_peer() {
        let section = section();
        assert_eq!(Scenarios::of(&section).speedups(), [0.25, 2.0, 8.0]);
        let text = of(&section).text();
        for part in [
            "5 of 6 ran",
            "3 are compared. In 1 ",
            "in 2 of 3 (66.7 %; 50.0 % if the 1 that only other servers could run",
            "speedups is 1.59.",
            "not a ranking",
            "it needs replicas",
            "dovetail: INVALID, ERR no",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }

    #[test]
    fn each_group_counts_once_in_the_mean_of_groups() {
        let table = Scenarios::of(&section()).by_group();
        let line = "all groups, each counted once|2|1|0.250|2.12|4.00|1.00|-";
        assert_eq!(table.rows[2].join("|"), line);
    }

    #[test]
    fn bootstrap_interval_is_near_that_of_the_normal_distribution() {
        // The logarithms are -1 and 1, so their mean has a standard error of 0.1.
        let values = [1.0_f64, -1.0].map(f64::exp).repeat(50);
        let text = interval(&values).unwrap();
        let (low, high) = text.split_once(" to ").unwrap();
        for (end, expected) in [(low, -0.196), (high, 0.196)] {
            assert!(
                (end.parse::<f64>().unwrap().ln() - expected).abs() < 0.03,
                "{text}"
            );
        }
        assert_eq!(interval(&values[..9]), None);
    }
}
