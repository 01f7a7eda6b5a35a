//! Compares all systems in all scenarios by one metric, and makes the table that names the best system.

use super::look;
use super::style::{Legend, Style};
use super::{INVALID, Table, number};
use crate::measure::{Interval, MIN_ROUNDS, Stats, is_noise, ratio};
use crate::parameters::Scenario;
use crate::record::row::GENERATOR_BOUND;
use crate::record::{MetricKind, Row, Scale, Unit, distinct};
use crate::server::Kind;
use crate::server::variants::SERVER;

/// The values of one metric for all systems in all scenarios.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Comparison {
    /// The name of the metric, with its unit.
    pub(crate) label: String,
    pub(crate) kind: MetricKind,
    pub(crate) unit: Unit,
    pub(crate) scale: Scale,
    /// A line for each scenario.
    pub(crate) lines: Vec<Line>,
    pub(crate) gaps: Vec<Gap>,
}

/// A measurement that has failed or is invalid.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Gap {
    /// As [`Score::columns`].
    pub(crate) columns: Scenario,
    pub(crate) scenario: Scenario,
    pub(crate) reason: String,
}

/// One scenario and the results of all systems.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Line {
    /// The parameters in which this scenario differs from the other scenarios.
    pub(crate) scenario: Scenario,
    pub(crate) scores: Vec<Score>,
}

/// The results of one system in one scenario.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Score {
    pub(crate) system: String,
    pub(crate) kind: Kind,
    /// The server, and the compared parameters that apply to the system.
    pub(crate) columns: Scenario,
    /// The label in figures, if it does not follow from the columns.
    pub(crate) label: Option<String>,
    /// One value for each round.
    pub(crate) values: Vec<f64>,
    pub(crate) stats: Stats,
    /// The ends of the error bar: the confidence interval of the median.
    pub(crate) interval: Option<Interval>,
    /// An invalid score is not ranked or drawn.
    pub(crate) is_invalid: bool,
    /// Whether the server did not keep up with the offered load in half of the rounds or more.
    pub(crate) is_saturated: bool,
    /// Whether the value is a rate that the load generator has limited in some round.
    is_generator_bound: bool,
}

/// One comparison for each metric by which the systems are ranked; details get none.
pub(crate) fn comparisons(rows: &[Row]) -> Vec<Comparison> {
    comparisons_for(rows, &Style::default())
}

/// Like [`comparisons`], and also for the details that the user wants drawn.
pub(crate) fn comparisons_for(rows: &[Row], style: &Style) -> Vec<Comparison> {
    let metrics = rows.iter().flat_map(|row| &row.metrics);
    let ranked = metrics.filter(|one| one.kind.is_ranked() || style.asks_for(&one.label));
    let labels = distinct(ranked.map(|one| &one.label));
    let comparison = |label: &String| comparison_by(rows, label);
    labels.into_iter().filter_map(comparison).collect()
}

/// The comparison by one metric, which may be a detail; `None` if no row has it.
pub(crate) fn comparison_by(rows: &[Row], label: &str) -> Option<Comparison> {
    let score = |row: &Row| {
        let metric = row.metrics.iter().find(|one| one.label == label)?;
        let values = &metric.values;
        Some(Score {
            system: row.system.clone(),
            kind: row.kind.clone(),
            columns: row.system_columns(),
            label: None,
            values: values.clone(),
            stats: Stats::of(values.iter().copied()),
            interval: Interval::of_median(values),
            is_invalid: row.invalid.is_some(),
            is_saturated: row.is_saturated(),
            is_generator_bound: metric.kind == MetricKind::HigherIsBetter
                && row.notes.iter().any(|note| note == GENERATOR_BOUND),
        })
    };

    let line = |scenario: &Scenario| {
        let rows = rows.iter().filter(|row| row.scenario == *scenario);
        let scenario = scenario.clone();
        let scores = Vec::from_iter(rows.filter_map(score));
        (!scores.is_empty()).then_some(Line { scenario, scores })
    };

    let gap = |row: &Row| {
        Some(Gap {
            reason: row.invalid.clone()?,
            columns: row.system_columns(),
            scenario: row.scenario.clone(),
        })
    };

    let mut metrics = rows.iter().flat_map(|row| &row.metrics);
    let first = metrics.find(|one| one.label == label)?;
    let scenarios = distinct(rows.iter().map(|row| &row.scenario));
    Some(Comparison {
        label: label.to_owned(),
        kind: first.kind,
        unit: first.unit(),
        scale: first.scale(),
        gaps: rows.iter().filter_map(gap).collect(),
        lines: scenarios.into_iter().filter_map(line).collect(),
    })
}

impl Comparison {
    pub(crate) fn is_higher_better(&self) -> bool {
        self.kind == MetricKind::HigherIsBetter
    }

    pub(crate) fn all_scores(&self) -> impl Iterator<Item = &Score> + Clone {
        self.lines.iter().flat_map(|line| &line.scores)
    }

    /// The names of all systems, in the order of their first line.
    pub(crate) fn system_names(&self) -> Vec<&str> {
        distinct(self.all_scores().map(|score| score.system.as_str()))
    }

    pub(crate) fn legend<'a>(&self, style: &'a Style) -> Legend<'a> {
        Legend::new(style, self.all_scores().map(|score| &score.columns))
    }

    /// Makes figures show the names of the systems, for a caller that has chosen them for the reader.
    pub(crate) fn labeled_by_name(mut self) -> Self {
        let names = Vec::from_iter(self.all_scores().map(|score| score.system.as_str()));
        let labels = look::with_policy_names(&names);
        let scores = self.lines.iter_mut().flat_map(|line| &mut line.scores);
        scores
            .zip(labels)
            .for_each(|(score, label)| score.label = Some(label));
        self
    }

    /// How many times better the first score is than the second.
    fn times_better(&self, one: &Score, other: &Score) -> Option<f64> {
        if self.is_higher_better() {
            ratio(one.stats.median, other.stats.median)
        } else {
            ratio(other.stats.median, one.stats.median)
        }
    }

    /// Sorts the results for one scenario, the best first. Leaves out invalid rows, null responders and reference
    /// policies. Empty for a detail, if a system has too few rounds, and if a value is only a lower bound.
    pub(crate) fn ranking<'a>(&self, line: &'a Line) -> Vec<&'a Score> {
        let competes = |score: &&Score| !score.kind.is_null() && !score.is_invalid;
        let mut ranked = Vec::from_iter(line.scores.iter().filter(competes));
        let proves_nothing =
            |score: &&Score| score.values.len() < MIN_ROUNDS || score.limit().is_some();
        if !self.kind.is_ranked() || ranked.iter().any(proves_nothing) {
            return Vec::new();
        }

        let sign = if self.is_higher_better() { -1.0 } else { 1.0 };
        let cost = |score: &Score| sign * score.stats.median;
        ranked.sort_by(|one, other| cost(one).total_cmp(&cost(other)));
        ranked
    }

    /// Dovetail and the best other server. Of several Dovetail variants, the first is used, and only those variants of
    /// the peers that have no other settings than it. `None` if any of these is invalid, because it might be the best.
    fn rivals<'a>(&self, line: &'a Line) -> Option<(&'a Score, &'a Score)> {
        let mut scores = line.scores.iter();
        let own = scores.find(|score| matches!(score.kind, Kind::Dovetail(_)))?;
        let is_rival = |score: &&Score| {
            let settings = score.columns.only(|column| column != SERVER);
            score.kind == Kind::Peer && settings.is_part_of(&own.columns)
        };
        if own.is_invalid
            || line
                .scores
                .iter()
                .filter(is_rival)
                .any(|rival| rival.is_invalid)
        {
            return None;
        }
        Some((own, self.ranking(line).into_iter().find(is_rival)?))
    }

    /// How many times better Dovetail is than the best other server.
    pub(crate) fn speedup(&self, line: &Line) -> Option<f64> {
        let (own, peer) = self.rivals(line)?;
        self.times_better(own, peer)
    }

    /// The speedup as text, with "(n.s.)" if the difference is not significant.
    pub(crate) fn speedup_text(&self, line: &Line) -> Option<String> {
        let (own, peer) = self.rivals(line)?;
        let mark = if is_noise(&own.values, &peer.values) {
            " (n.s.)"
        } else {
            ""
        };
        Some(format!("{:.2}{mark}", self.times_better(own, peer)?))
    }

    /// Names the best system and its lead, or all systems that differ from the best only by noise. Empty if there
    /// are too few rounds, or there is nothing to compare.
    fn verdict(&self, line: &Line) -> String {
        let ranked = self.ranking(line);
        if ranked.len() < 2 {
            return String::new();
        }
        let is_equal = |score: &&&Score| is_noise(&ranked[0].values, &score.values);
        let equal = ranked.iter().filter(is_equal);
        let equal: Vec<&str> = equal.map(|score| score.system.as_str()).collect();
        match self.times_better(ranked[0], ranked[1]) {
            Some(times) if equal.len() < 2 => format!("{}, {times:.2} x", ranked[0].system),
            _ if equal.len() == ranked.len() => "not significant".to_owned(),
            _ => equal.join(" or "),
        }
    }

    /// A table with a line for each scenario and a column for each system. If there are enough rounds,
    /// the first columns name the best system, and compare Dovetail with the best peer (above 1, Dovetail is better).
    pub(crate) fn to_table(&self) -> Table {
        self.table(self.lines.iter().any(|line| self.speedup(line).is_some()))
    }

    /// Like [`Self::to_table`], for variants of Dovetail of which none stands for it, so that a speedup would mislead.
    pub(crate) fn to_table_without_speedup(&self) -> Table {
        self.table(false)
    }

    fn table(&self, has_speedup: bool) -> Table {
        let systems = self.system_names();
        let has_verdict = self.lines.iter().any(|line| !self.verdict(line).is_empty());
        let mut header = vec![""];
        header.extend(has_verdict.then_some("best"));
        header.extend(has_speedup.then_some("speedup"));
        header.extend(&systems);
        let mut table = Table::new(&header);
        for line in &self.lines {
            let mut cells = vec![line.scenario.short_name()];
            cells.extend(has_verdict.then(|| self.verdict(line)));
            cells.extend(has_speedup.then(|| self.speedup_text(line).unwrap_or("-".to_owned())));
            let scores = systems.iter().map(|system| line.score_of(system));
            cells.extend(scores.map(|score| score.map_or("-".to_owned(), median_text)));
            table.row(cells);
        }
        table
    }
}

impl Score {
    pub(crate) fn server(&self) -> &str {
        self.columns.given(SERVER).unwrap_or_default()
    }

    /// Why the value is only a lower bound.
    pub(crate) fn limit(&self) -> Option<&'static str> {
        let saturated = self.is_saturated.then_some("saturated");
        saturated.or(self.is_generator_bound.then_some(GENERATOR_BOUND))
    }

    /// The ends of the error bar; both are the median if there is no interval.
    pub(crate) fn error_bar(&self) -> (f64, f64) {
        let median = self.stats.median;
        self.interval
            .map_or((median, median), |interval| (interval.low, interval.high))
    }
}

impl Line {
    pub(crate) fn score_of(&self, system: &str) -> Option<&Score> {
        self.scores.iter().find(|score| score.system == system)
    }
}

/// Formats the median with its confidence interval.
pub(super) fn median_text(score: &Score) -> String {
    if score.is_invalid {
        return INVALID.to_owned();
    }
    let median = number(score.stats.median);
    let mark = score
        .limit()
        .map_or_else(String::new, |limit| format!(" {limit}"));
    match score.interval {
        Some(Interval { low, high, .. }) if low < high => {
            format!("{median} [{}, {}]{mark}", number(low), number(high))
        }
        _ => median + &mark,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;

    fn lines(rows: &[Row]) -> Vec<String> {
        let rows = comparisons(rows)[0].to_table().rows;
        rows.iter().map(|cells| cells.join("|")).collect()
    }

    fn servers(rounds: usize) -> [Row; 4] {
        let rows = [
            ("w=get", "dovetail", 2.0),
            ("w=get", "redis", 5.0),
            ("w=get", "redis-8", 3.0),
            ("w=hsetex", "dovetail", 3.0),
        ];
        rows.map(|(scenario, system, value)| row(scenario, system, "us", &vec![value; rounds]))
    }

    #[test]
    fn speedup_compares_variants_with_the_same_settings() {
        let variants = [
            ("dovetail", "tls", 2.0),
            ("redis", "plain", 1.0),
            ("redis", "tls", 6.0),
        ];
        let rows = variants.map(|(name, tls, us)| {
            row(
                "w=get",
                &format!("{name} tls={tls}"),
                "us",
                &[us; MIN_ROUNDS],
            )
        });
        let comparison = &comparisons(&rows)[0];
        assert_eq!(comparison.speedup(&comparison.lines[0]), Some(3.0));
    }

    #[test]
    fn dovetail_is_compared_with_the_best_peer_and_missing_results_are_dashes() {
        let expected = [
            "|best|speedup|dovetail|redis|redis-8",
            "get|dovetail, 1.50 x|1.50|2.00|5.00|3.00",
            "hsetex||-|3.00|-|-",
        ];
        assert_eq!(lines(&servers(5)), expected);
        let mut comparison = comparisons(&servers(5)).remove(0);
        comparison.kind = MetricKind::HigherIsBetter;
        assert_eq!(comparison.speedup(&comparison.lines[0]), Some(0.4));
    }

    #[test]
    fn few_rounds_and_invalid_rows_are_not_ranked() {
        assert_eq!(lines(&servers(4))[1], "get|2.00|5.00|3.00");
        let mut rows = servers(5);
        rows[0].invalidate("errors");
        assert_eq!(lines(&rows)[1], "get|redis-8, 1.67 x|INVALID|5.00|3.00");
    }

    #[test]
    fn there_is_no_speedup_over_an_invalid_peer_or_a_lower_bound() {
        let mut rows = servers(5);
        rows[2].invalidate("errors");
        assert_eq!(lines(&rows)[0], "|best|dovetail|redis|redis-8");
        let mut rows = servers(5);
        rows[1].put(crate::record::row::SATURATED_ROUNDS, 5.0);
        assert_eq!(lines(&rows)[1], "get|2.00|5.00 saturated|3.00");
    }

    #[test]
    fn best_system_is_named_only_if_it_is_not_noise() {
        let two = [2.0, 2.1, 1.9, 2.0, 2.0];
        let four = [4.0; 5];
        let line = |all: &[&[f64]]| {
            let named = all.iter().zip(["a", "b", "c"]);
            let rows = named.map(|(values, system)| row("w=get", system, "us", values));
            lines(&rows.collect::<Vec<_>>()).remove(1)
        };
        assert_eq!(line(&[&two, &four]), "get|a, 2.00 x|2.00 [1.90, 2.10]|4.00");
        assert!(line(&[&two, &two]).starts_with("get|not significant|"));
        assert!(line(&[&two, &two, &four]).starts_with("get|a or b|"));
    }
}
