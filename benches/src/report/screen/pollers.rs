//! The screen of `pollers`: which poller to use, and which counter says why.

use super::ranking::{Ranking, TOO_FEW_ROUNDS, cost_ratio, ratio_text};
use super::{Screen, figure, listed, with_short_name};
use crate::benchmarks::pollers::{
    CONNECTIONS, Load, P50, P99, PER_WAKEUP, READ_P50, READ_P99, SYSCALLS, WRITE_P50, WRITE_P99,
};
use crate::benchmarks::replay;
use crate::benchmarks::requests::CPU;
use crate::measure::{Ratio, Verdict};
use crate::record::{Row, Section, distinct};
use crate::report::blocks::common_parameters;
use crate::report::{INVALID, Table, number};
use crate::server::Kind;

/// Two counters count as different from this factor on.
const NOTABLE: f64 = 1.2;
/// From about this many connections per request, checking them costs as much as the request. Lesson 1 measures it.
const LONG_SCAN: f64 = 100.0;

const MANY_LOADS: &str = "Server CPU time per request (p99 latency for the loads marked *): the lowest, and the others' ratios to \
    it with their intervals. = is within 5 %, ? is undecided, and the rest is behind.";

/// The rows of one load.
struct Results {
    name: String,
    /// `None` for a recording.
    load: Option<&'static Load>,
    rows: Vec<Row>,
}

pub(super) fn screen(section: &Section) -> Option<Screen> {
    let common = common_parameters(section);
    let mut loads = Vec::new();
    for scenario in distinct(section.rows.iter().map(|row| &row.scenario)) {
        let shown = scenario.only(|param| param == "load" || common.given(param).is_none());
        let rows = section.rows.iter().filter(|row| row.scenario == *scenario);
        loads.push(Results {
            name: shown.short_name(),
            load: Load::of(scenario),
            rows: rows.map(|row| with_short_name(row, "poller")).collect(),
        });
    }

    let rows = loads.iter().flat_map(|results| &results.rows);
    let systems = distinct(
        rows.filter(|row| !row.kind.is_null())
            .map(|row| row.system.as_str()),
    );
    let (caption, table) = match &loads[..] {
        [] => return None,
        [only] => (only.caption(section), only.table()),
        _ => (MANY_LOADS.to_owned(), summary(&loads, &systems)),
    };

    let flaw = section.rows.iter().find_map(|row| row.invalid.as_ref());
    let conclusion = match flaw {
        Some(flaw) if replay::caption(section).is_some() => format!("No verdict, because {flaw}."),
        _ => conclusion(&loads, &systems),
    };
    Some(Screen {
        conclusion,
        caption,
        table,
        reason: reasons(&loads, &systems),
    })
}

/// Recommends the system whose largest certain loss is the smallest. A count of wins would hide one large loss.
fn conclusion(loads: &[Results], systems: &[&str]) -> String {
    let ratios = |one: &str, other: &str| {
        Vec::from_iter(loads.iter().filter_map(|results| results.ratio(one, other)))
    };
    let loss = |one: &str, other: &str| {
        let losses = ratios(one, other)
            .into_iter()
            .filter(|ratio| ratio.verdict() == Verdict::Behind);
        losses.max_by(|one, other| one.low.total_cmp(&other.low))
    };
    let worst_case = |one: &str| {
        let losses = systems.iter().filter_map(|other| loss(one, other));
        losses.map(|ratio| ratio.low).fold(1.0, f64::max)
    };

    // A system that has failed under some load cannot be recommended.
    let mut complete = systems.to_vec();
    complete.retain(|system| ratios(system, system).len() == loads.len());
    complete.sort_by(|one, other| worst_case(one).total_cmp(&worst_case(other)));
    let [first, _, ..] = complete[..] else {
        return TOO_FEW_ROUNDS.to_owned();
    };

    let (mut leaders, mut behind) = (vec![first], Vec::new());
    for &other in &complete[1..] {
        let own_loss = loss(first, other).map_or(1.0, |ratio| ratio.estimate);
        if loss(other, first).is_some_and(|ratio| ratio.low > own_loss) {
            behind.push(other);
        } else {
            leaders.push(other);
        }
    }

    let count = |other: &str, verdict| {
        ratios(first, other)
            .iter()
            .filter(|ratio| ratio.verdict() == verdict)
            .count()
    };
    let rest = match behind.len() {
        0 => String::new(),
        1 => format!(" {} is behind.", behind[0]),
        _ => format!(" {} are behind.", listed(&behind, "and")),
    };

    match leaders[1..] {
        [] if loads.len() == 1 => {
            format!("Use {first}: it is ahead of {}.", listed(&behind, "and"))
        }
        [] => format!(
            "Use {first}: it has the best worst case. It is ahead of the runner-up, {}, under {} of {} loads, and behind under {}.",
            behind[0],
            count(behind[0], Verdict::Ahead),
            loads.len(),
            count(behind[0], Verdict::Behind)
        ),
        ref others
            if others
                .iter()
                .all(|other| count(other, Verdict::Within) == loads.len()) =>
        {
            format!("Use {}: they are within 5 %.{rest}", listed(&leaders, "or"))
        }
        ref others if others.iter().any(|other| loss(first, other).is_some()) => {
            format!(
                "The choice between {} depends on the load, so record yours.{rest}",
                listed(&leaders, "and")
            )
        }
        _ => format!(
            "Undecided between {}: more --rounds or a quieter machine may decide.{rest}",
            listed(&leaders, "and")
        ),
    }
}

/// A line for each load, and a column for each system.
fn summary(loads: &[Results], systems: &[&str]) -> Table {
    let mut table = Table::new(&[&["load"], systems].concat());
    for results in loads {
        let ranking = results.ranking();
        let mark = if results.judged_by() == P99 { " *" } else { "" };
        let mut cells = vec![format!("{}{mark}", results.name)];
        for system in systems {
            let ratio = ranking.as_ref().and_then(|it| it.ratio_of(system));
            cells.push(results.summary_cell(system, ratio));
        }
        table.row(cells);
    }
    table
}

/// A sentence for each reason, with all systems to which it applies.
fn reasons(loads: &[Results], systems: &[&str]) -> String {
    let reason_of = |system: &&str| reason_for_largest_loss(loads, system);
    let mut sentences = Vec::new();
    for reason in distinct(systems.iter().filter_map(reason_of)) {
        let mut names = systems.to_vec();
        names.retain(|system| reason_of(system).as_ref() == Some(&reason));
        let verb = if names.len() == 1 { "is" } else { "are" };
        sentences.push(format!("{} {verb} {reason}.", listed(&names, "and")));
    }
    sentences.join(" ")
}

fn reason_for_largest_loss(loads: &[Results], system: &str) -> Option<String> {
    let losses = loads.iter().filter_map(|results| {
        let ratio = results.ranking()?.ratio_of(system)?;
        (ratio.verdict() == Verdict::Behind).then_some((results, ratio.low))
    });
    let (results, _) = losses.max_by(|(_, one), (_, other)| one.total_cmp(other))?;

    let reason = results.reason(system);
    let reason = reason.as_deref().unwrap_or("the counters do not show why");
    Some(match loads {
        [_] => format!("behind: {reason}"),
        _ => format!("furthest behind under {}: {reason}", results.name),
    })
}

impl Results {
    fn judged_by(&self) -> &'static str {
        self.load.map_or(CPU, |load| load.judged_by)
    }

    fn row(&self, system: &str) -> Option<&Row> {
        self.rows.iter().find(|row| row.system == system)
    }

    fn ratio(&self, system: &str, reference: &str) -> Option<Ratio> {
        cost_ratio(self.row(system)?, self.row(reference)?, self.judged_by())
    }

    fn ranking(&self) -> Option<Ranking<'_>> {
        Ranking::by(&self.rows, self.judged_by())
    }

    fn caption(&self, section: &Section) -> String {
        let load = match self.load {
            Some(load) => format!("{}: {}.", self.name, load.text),
            None => replay::caption(section).unwrap_or_default().to_owned(),
        };
        format!(
            "{load} Times are in microseconds. CPU time and system calls are the server's, per request, and a batch is the \
             requests of one wakeup."
        )
    }

    /// The marked `ratio` of a system to the best one, or else its own figure.
    fn summary_cell(&self, system: &str, ratio: Option<Ratio>) -> String {
        if let Some(ratio) = ratio {
            let mark = match ratio.verdict() {
                Verdict::Within => "=",
                Verdict::Undecided => "?",
                Verdict::Ahead | Verdict::Behind => "",
            };
            return format!("{mark}{}", ratio_text(ratio));
        }

        match self.row(system) {
            Some(row) if row.invalid.is_none() => format!("{} us", figure(row, self.judged_by())),
            _ => INVALID.to_owned(),
        }
    }

    /// A line for each system.
    fn table(&self) -> Table {
        let latencies: &[_] = match self.load {
            Some(_) => &[("p50", P50), ("p99", P99)],
            None => &[
                ("read p50", READ_P50),
                ("p99", READ_P99),
                ("write p50", WRITE_P50),
                ("p99", WRITE_P99),
            ],
        };
        let counters = [("syscalls", SYSCALLS), ("batch", PER_WAKEUP)];
        let columns = [&[("CPU", CPU)], latencies, &counters].concat();

        let mut header = vec![""];
        header.extend(columns.iter().map(|(heading, _)| *heading));
        header.push(if self.judged_by() == P99 {
            "p99 ratio"
        } else {
            "CPU ratio"
        });

        let ranking = self.ranking();
        let mut table = Table::new(&header);
        for row in &self.rows {
            let mut cells = vec![row.system.clone()];
            cells.extend(columns.iter().map(|(_, label)| figure(row, label)));
            cells.push(match &ranking {
                _ if row.invalid.is_some() => INVALID.to_owned(),
                Some(ranking) if !row.kind.is_null() => ranking.cell(&row.system),
                _ => "not ranked".to_owned(),
            });
            table.row(cells);
        }
        table
    }

    /// The counter that is most likely to explain why `system` is behind. It must set it apart from each system that is not behind.
    fn reason(&self, system: &str) -> Option<String> {
        let (row, ranking) = (self.row(system)?, self.ranking()?);
        let others = ranking
            .others
            .iter()
            .filter(|(_, ratio)| ratio.verdict() != Verdict::Behind);
        let leaders = Vec::from_iter(others.map(|(row, _)| *row).chain([ranking.best]));

        // Nor does a counter explain the gap if another system has the same count and a smaller gap.
        let is_better = |other: &&Row| {
            let ratio = self.ratio(system, &other.system);
            ratio.is_some_and(|ratio| ratio.verdict() == Verdict::Behind)
        };
        let better = ranking.others.iter().map(|(row, _)| *row).filter(is_better);
        let rivals = Vec::from_iter(better.chain(leaders.iter().copied()));

        let differs = |label, is_notable: fn(f64, f64) -> bool| {
            let own = row.value_of(label)?;
            let mut values = rivals.iter().map(|rival| rival.value_of(label));
            let stands_out = values.all(|value| value.is_some_and(|value| is_notable(own, value)));
            let best = ranking.best;
            let against = format!("against {} with {}", figure(best, label), best.system);
            stands_out.then(|| (number(own), against))
        };
        let is_higher = |own, other| own > NOTABLE * other;
        let is_lower = |own, other| other > NOTABLE * own;

        let of_load = self.load.map(|load| f64::from(load.connections));
        let connections = row.value_of(CONNECTIONS).or(of_load)?;
        let batch = row.value_of(PER_WAKEUP)?;
        if scans(row) && !leaders.iter().copied().any(scans) && connections / batch >= LONG_SCAN {
            return Some(format!(
                "the kernel checks all {connections} connections to find {batch:.1} requests"
            ));
        }

        if self.judged_by() == P99 {
            let (own, best) = differs(PER_WAKEUP, is_higher)?;
            return Some(format!(
                "a client waits behind {own} requests per wakeup, {best}"
            ));
        }

        if let Some((own, best)) = differs(SYSCALLS, is_higher) {
            return Some(format!(
                "the server makes {own} system calls per request, {best}"
            ));
        }
        let (own, best) = differs(PER_WAKEUP, is_lower)?;
        Some(format!(
            "the server handles {own} requests per wakeup, {best}"
        ))
    }
}

/// Whether the poller passes all its connections to the kernel at each wait.
fn scans(row: &Row) -> bool {
    matches!(&row.kind, Kind::Dovetail(poller) if poller == "poll" || poller == "select")
}

#[cfg(test)]
mod tests {
    use super::super::testing::{drifting, text_of};
    use super::*;
    use crate::record::row::row;

    /// A load, a poller, its relative CPU time, the noise of that, and its system calls.
    type Measured = (&'static str, &'static str, f64, f64, f64);

    const EPOLL: Measured = ("busy", "epoll", 1.0, 0.0, 3.0);

    /// The screen on one line, for a machine whose speed drifts.
    fn text(rounds: u32, measured: &[Measured]) -> String {
        let rows = measured.iter().map(|&(load, poller, cost, noise, calls)| {
            let values = drifting(rounds, cost, noise);
            let mut row = row(&format!("load={load}"), poller, CPU, &values);
            row.detail(SYSCALLS, calls);
            row.detail(PER_WAKEUP, 1.0);
            row
        });
        text_of(screen, &Vec::from_iter(rows))
    }

    #[test]
    fn conclusion_and_reason_follow_the_figures() {
        let idle = ("idle", "epoll", 1.0, 0.0, 3.0);
        #[rustfmt::skip]
        let cases: [(&[Measured], _, _); 8] = [
            (&[("busy", "ring", 0.9, 0.0, 1.0), ("busy", "poll", 1.2, 0.0, 3.0), ("busy", "select", 1.3, 0.0, 3.0)],
                "Use ring:", "1.00 with ring. poll and select are behind: the counters do not show why."),
            (&[("busy", "select", 1.2, 0.02, 3.0)], "Use epoll:", "the counters do not show why"),
            (&[("busy", "ring", 0.9, 0.02, 1.0)], "Use ring:", "3.00 system calls per request, against 1.00"),
            (&[("busy", "ring", 0.99, 0.02, 1.0)], "Use epoll or ring:", "within 5 %"),
            (&[("busy", "ring", 0.9, 0.3, 1.0)], "Undecided between", "undecided"),
            (&[("busy", "ring", 0.99, 0.0, 1.0), ("busy", "select", 1.5, 0.0, 2.9)], "Use epoll or", "do not show why"),
            (&[("busy", "poll", 0.9, 0.0, 3.0), idle, ("idle", "poll", 9.0, 0.0, 3.0)], "Use epoll:", "all 901 connections"),
            (&[("busy", "ring", 0.8, 0.05, 3.0), idle, ("idle", "ring", 1.25, 0.05, 3.0)], "The choice", "depends"),
        ];
        for (others, start, part) in cases {
            let text = text(10, &[&[EPOLL], others].concat());
            assert!(text.starts_with(start) && text.contains(part), "{text}");
        }
    }

    #[test]
    fn few_rounds_or_one_poller_give_no_verdict() {
        for text in [
            text(4, &[EPOLL, ("busy", "poll", 9.0, 0.0, 3.0)]),
            text(5, &[EPOLL]),
        ] {
            assert!(text.starts_with(TOO_FEW_ROUNDS), "{text}");
        }
    }
}
