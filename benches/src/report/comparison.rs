//! Compares all systems in all scenarios by one metric, and makes the table that names the best system.

use super::{Table, number, optional};
use crate::measure::{MIN_ROUNDS, Stats, is_noise, ratio};
use crate::parameters::Scenario;
use crate::record::{MetricKind, Row, distinct};
use crate::server::Kind;

/// The values of one metric for all systems in all scenarios.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Comparison {
    /// The name of the metric, with its unit.
    pub(super) label: String,
    pub(super) is_higher_better: bool,
    /// A line for each scenario.
    pub(super) lines: Vec<Line>,
}

/// One scenario and the results of all systems.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Line {
    /// The parameters in which this scenario differs from the other scenarios.
    pub(super) scenario: Scenario,
    pub(super) scores: Vec<Score>,
}

/// The results of one system in one scenario.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Score {
    pub(super) system: String,
    pub(super) kind: Kind,
    /// One value for each round.
    pub(super) values: Vec<f64>,
    pub(super) stats: Stats,
}

/// One comparison for each metric by which the systems are ranked; details get none.
pub(super) fn comparisons(rows: &[Row]) -> Vec<Comparison> {
    let metrics = rows.iter().flat_map(|row| &row.metrics);
    let metrics = metrics.map(|one| (&one.label, one.kind));
    let scenarios = distinct(rows.iter().map(|row| &row.scenario));
    let comparison = |(label, kind): (&String, MetricKind)| {
        let score = |row: &Row| {
            let values = &row.metrics.iter().find(|one| one.label == *label)?.values;
            Some(Score {
                system: row.system.clone(),
                kind: row.kind.clone(),
                values: values.clone(),
                stats: Stats::of(values.iter().copied()),
            })
        };
        let line = |&scenario: &&Scenario| {
            let rows = rows.iter().filter(|row| row.scenario == *scenario);
            let scenario = scenario.clone();
            let scores = Vec::from_iter(rows.filter_map(score));
            (!scores.is_empty()).then_some(Line { scenario, scores })
        };
        Comparison {
            label: label.clone(),
            is_higher_better: kind == MetricKind::HigherIsBetter,
            lines: scenarios.iter().filter_map(line).collect(),
        }
    };
    let ranked = distinct(metrics.filter(|(_, kind)| kind.is_ranked()));
    ranked.into_iter().map(comparison).collect()
}

impl Comparison {
    pub(super) fn all_scores(&self) -> impl Iterator<Item = &Score> + Clone {
        self.lines.iter().flat_map(|line| &line.scores)
    }

    /// The names of all systems, in the order of their first line.
    pub(super) fn system_names(&self) -> Vec<&str> {
        distinct(self.all_scores().map(|score| score.system.as_str()))
    }

    /// How many times better the first score is than the second.
    fn times_better(&self, one: &Score, other: &Score) -> Option<f64> {
        if self.is_higher_better {
            ratio(one.stats.median, other.stats.median)
        } else {
            ratio(other.stats.median, one.stats.median)
        }
    }

    /// Sorts the results for one scenario, the best first. Leaves out null responders and reference policies.
    fn ranking<'a>(&self, line: &'a Line) -> Vec<&'a Score> {
        let mut ranked = Vec::from_iter(line.scores.iter().filter(|it| !it.kind.is_null()));
        let sign = if self.is_higher_better { -1.0 } else { 1.0 };
        let cost = |score: &Score| sign * score.stats.median;
        ranked.sort_by(|one, other| cost(one).total_cmp(&cost(other)));
        ranked
    }

    /// How many times better Dovetail is than the best other server. Of several Dovetail variants, the first is
    /// used.
    pub(super) fn speedup(&self, line: &Line) -> Option<f64> {
        let mut scores = line.scores.iter();
        let ranking = self.ranking(line);
        let own = scores.find(|score| matches!(score.kind, Kind::Dovetail(_)))?;
        let peer = ranking.iter().find(|score| score.kind == Kind::Peer)?;
        self.times_better(own, peer)
    }

    /// Names the best system and its lead, or all systems that differ from the best only by noise. Empty if there
    /// are too few rounds, or there is nothing to compare.
    fn verdict(&self, line: &Line) -> String {
        let ranked = self.ranking(line);
        if ranked.len() < 2 || ranked.iter().any(|score| score.values.len() < MIN_ROUNDS) {
            return String::new();
        }
        let is_equal = |score: &&&Score| is_noise(&ranked[0].values, &score.values);
        let equal = ranked.iter().take_while(is_equal);
        let equal: Vec<&str> = equal.map(|score| score.system.as_str()).collect();
        match self.times_better(ranked[0], ranked[1]) {
            Some(times) if equal.len() < 2 => format!("{}, {times:.2} x", ranked[0].system),
            _ if equal.len() == line.scores.len() => "no difference".to_owned(),
            _ => equal.join(" or "),
        }
    }

    /// A table with a line for each scenario and a column for each system. If there are other servers and enough rounds,
    /// further columns compare Dovetail with the best of them (above 1, Dovetail is better) and name the best
    /// system.
    pub(super) fn to_table(&self) -> Table {
        let systems = self.system_names();
        let has_verdict = self.lines.iter().any(|line| !self.verdict(line).is_empty());
        let has_peers = self.lines.iter().any(|line| self.speedup(line).is_some());
        let mut header = vec![""];
        header.extend(&systems);
        header.extend(has_peers.then_some("speedup"));
        header.extend(has_verdict.then_some("best"));
        let mut table = Table::new(&header);
        for line in &self.lines {
            let mut cells = vec![line.scenario.short_name()];
            let scores = systems.iter().map(|system| line.score_of(system));
            cells.extend(scores.map(|score| score.map_or("-".to_owned(), median_text)));
            cells.extend(has_peers.then(|| optional(self.speedup(line))));
            cells.extend(has_verdict.then(|| self.verdict(line)));
            table.row(cells);
        }
        table
    }
}

impl Line {
    pub(super) fn score_of(&self, system: &str) -> Option<&Score> {
        self.scores.iter().find(|score| score.system == system)
    }
}

/// Formats the median, plus or minus half the range of all rounds as a percentage of the median.
fn median_text(score: &Score) -> String {
    let median = number(score.stats.median);
    if score.values.len() < 2 {
        return median;
    }
    format!("{median} \u{b1}{:.0}%", 50.0 * score.stats.spread())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;

    fn lines(comparison: &Comparison) -> Vec<String> {
        let rows = comparison.to_table().rows;
        rows.iter().map(|cells| cells.join("|")).collect()
    }

    #[test]
    fn dovetail_is_compared_with_the_best_peer_and_missing_results_are_dashes() {
        let rows = [
            ("w=get", "dovetail", 2.0),
            ("w=get", "redis", 5.0),
            ("w=get", "redis-8", 3.0),
            ("w=hsetex", "dovetail", 3.0),
        ];
        let mut comparison = comparisons(
            &rows.map(|(scenario, system, value)| row(scenario, system, "us", &[value])),
        )
        .remove(0);
        let expected = [
            "|dovetail|redis|redis-8|speedup",
            "get|2.00|5.00|3.00|1.50",
            "hsetex|3.00|-|-|-",
        ];
        assert_eq!(lines(&comparison), expected);
        comparison.is_higher_better = true;
        assert_eq!(comparison.speedup(&comparison.lines[0]), Some(0.4));
    }

    #[test]
    fn best_system_is_named_only_if_it_is_not_noise() {
        let two = [2.0, 2.1, 1.9, 2.0];
        let four = [4.0; 4];
        let verdict = |all: &[&[f64]]| {
            let rows = all
                .iter()
                .zip(["a", "b", "c"])
                .map(|(values, system)| row("w=get", system, "us", values));
            lines(&comparisons(&rows.collect::<Vec<_>>())[0]).remove(1)
        };
        assert_eq!(
            verdict(&[&two, &four]),
            "get|2.00 \u{b1}5%|4.00 \u{b1}0%|a, 2.00 x"
        );
        assert!(verdict(&[&two, &two]).ends_with("|no difference"));
        assert!(verdict(&[&two, &two, &four]).ends_with("|a or b"));
        assert!(verdict(&[&two, &four[1..]]).ends_with("|4.00 \u{b1}0%"));
    }
}
