//! The screen of `pollers`: which poller to use, and which counter says why.

use super::ranking::{Intervals, Ranking, TOO_FEW_ROUNDS, bars, cost_ratio};
use super::{
    Advice, Screen, directives_of, figure, listed, name_cell, rounded, with_short_names, with_unit,
};
use crate::benchmarks::pollers::{CONNECTIONS, Load, P50, P99, PER_WAKEUP, SYSCALLS};
use crate::benchmarks::replay::{self, RECORDED_REQUESTS};
use crate::benchmarks::requests::CPU;
use crate::measure::{Ratio, Verdict};
use crate::null::THREADS;
use crate::record::{Row, Section, distinct};
use crate::report::bars::Group;
use crate::report::blocks::common_parameters;
use crate::report::{INVALID, Table};
use crate::server::Kind;

/// Two counters count as different from this factor on.
const NOTABLE: f64 = 1.2;
/// From about this many connections per request, checking them costs as much as the request. Lesson 1 measures it.
const LONG_SCAN: f64 = 100.0;

/// The large chart has this many loads.
const CHARTED_LOADS: usize = 2;

const THREAD_PER_CONNECTION: &str = "thread per connection";
const ABOUT_POLLERS: &str =
    "A poller is how the server's one thread finds out which connections have a request.";
const ABOUT_THREADS: &str = "A thread per connection needs no poller. It only answers here and runs no commands, so a real \
    server of that kind would cost more.";

/// The rows of one load.
struct Results {
    name: String,
    /// `None` for a recording.
    load: Option<&'static Load>,
    rows: Vec<Row>,
}

pub(super) fn screen(section: &Section) -> Option<Screen> {
    let mut rows = with_short_names(section, "poller");
    for row in &mut rows {
        if row.kind == Kind::Null(THREADS.to_owned()) {
            THREAD_PER_CONNECTION.clone_into(&mut row.system);
        }
    }
    let loads = by_load(section, &rows);
    let all_systems = distinct(rows.iter().map(|row| row.system.as_str()));
    let pollers = rows.iter().filter(|row| !row.kind.is_null());
    let pollers = distinct(pollers.map(|row| row.system.as_str()));

    let flaw = rows.iter().find_map(|row| row.invalid.as_ref());
    let mut advice = Advice::default();
    match (flaw, conclusion(&loads, &pollers)) {
        (Some(flaw), _) if replay::caption(section).is_some() => {
            advice = Advice::without_verdict(format!("No verdict, because {flaw}."));
        }
        (_, None) => advice = Advice::without_verdict(TOO_FEW_ROUNDS),
        (_, Some((best, text))) => {
            let row = rows.iter().find(|row| row.system == best)?;
            advice.recommend(best, text, directives_of(section, row, &["poller"]));
        }
    }

    let (caption, table, mut explanation) = match &loads[..] {
        [] => return None,
        [only] => (only.caption(section), only.table(), only.legend()),
        _ => (
            format!("{ABOUT_POLLERS} Lower figures are better."),
            summary(&loads, &all_systems),
            Vec::new(),
        ),
    };
    explanation.extend(reasons(&loads, &pollers));
    if all_systems.contains(&THREAD_PER_CONNECTION) {
        explanation.push(ABOUT_THREADS.to_owned());
    }

    let reference = &advice.reference(&rows)?.system;
    Some(Screen {
        intervals: Some(intervals(&loads, &all_systems, reference)),
        chart: loads
            .iter()
            .take(CHARTED_LOADS)
            .map(|results| results.bars(&advice))
            .collect(),
        advice,
        caption,
        course: "the first load",
        table,
        explanation,
        rows,
    })
}

fn by_load(section: &Section, rows: &[Row]) -> Vec<Results> {
    let common = common_parameters(section);
    let of_scenario = |scenario| {
        let load = Load::of(scenario);
        let varied = scenario.only(|param| param != "load" && common.given(param).is_none());
        let mut name = vec![load.map_or("the recording", |load| load.title).to_owned()];
        name.extend(
            load.map(|_| varied.short_name())
                .filter(|text| !text.is_empty()),
        );
        Results {
            name: name.join(", "),
            load,
            rows: rows
                .iter()
                .filter(|row| row.scenario == *scenario)
                .cloned()
                .collect(),
        }
    };
    distinct(rows.iter().map(|row| &row.scenario))
        .into_iter()
        .map(of_scenario)
        .collect()
}

/// Recommends the system whose largest certain loss is the smallest. A count of wins would hide one large loss.
/// Among equals, the first one is the server's default.
fn conclusion<'a>(loads: &[Results], systems: &[&'a str]) -> Option<(&'a str, String)> {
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
        return None;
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

    let against = |other: &str| ratios(first, other);
    let text = match leaders[1..] {
        [] => win(first, behind[0], &against(behind[0])),
        ref others if others.iter().any(|other| loss(first, other).is_some()) => format!(
            "Use {first} or {}, depending on your load: `dovetail-bench record` lets you compare them on it.",
            listed(others, "or")
        ),
        ref others => {
            let mut ratios = others.iter().flat_map(|other| against(other));
            let others = listed(others, "or");
            if ratios.all(|ratio| ratio.verdict() == Verdict::Within) {
                format!(
                    "Use {first}, although {others} would do as well: the difference is below 5 %."
                )
            } else {
                format!(
                    "Use {first}: no other poller was certainly better. This run could not tell it from {others}."
                )
            }
        }
    };
    Some((first, text))
}

/// The conclusion if `best` is ahead of all others. It has these `ratios` to the runner-up.
fn win(best: &str, runner_up: &str, ratios: &[Ratio]) -> String {
    if let [only] = ratios {
        let percent = rounded(100.0 * (1.0 - only.estimate));
        return format!("Use {best}. It did {percent} % better than the runner-up, {runner_up}.");
    }

    let count = |verdict| {
        ratios
            .iter()
            .filter(|ratio| ratio.verdict() == verdict)
            .count()
    };
    let [won, lost] = [Verdict::Ahead, Verdict::Behind].map(|verdict| match count(verdict) {
        0 => "none".to_owned(),
        some => some.to_string(),
    });
    let wins = ratios
        .iter()
        .filter(|ratio| ratio.verdict() == Verdict::Ahead);
    let best_ratio = wins.map(|ratio| ratio.estimate).fold(1.0, f64::min);
    let percent = rounded(100.0 * (1.0 - best_ratio));
    format!(
        "Use {best}. It beat the runner-up, {runner_up}, under {won} of {} loads, by up to {percent} %, and lost under {lost}. \
         Any other difference between the two may be noise.",
        ratios.len()
    )
}

/// A line for each load, and a column for each system. The loads of each deciding metric have a heading.
fn summary(loads: &[Results], systems: &[&str]) -> Table {
    let mut table = Table { rows: Vec::new() };
    for label in distinct(loads.iter().map(Results::judged_by)) {
        if !table.rows.is_empty() {
            table.row(Vec::new());
        }
        table.row(crate::parameters::owned(
            &[&[heading(label)], systems].concat(),
        ));

        for results in loads.iter().filter(|results| results.judged_by() == label) {
            let cell = |system: &&str| match results.row(system) {
                Some(row) if row.invalid.is_some() => INVALID.to_owned(),
                row => with_unit(row.and_then(|row| row.value_of(label)), "us"),
            };
            table.row(
                [results.name.clone()]
                    .into_iter()
                    .chain(systems.iter().map(cell))
                    .collect(),
            );
        }
    }
    table
}

fn heading(label: &str) -> &'static str {
    match label {
        P99 => "wait of the slowest 1 % of reads",
        _ => "server CPU time per request",
    }
}

fn intervals(loads: &[Results], systems: &[&str], reference: &str) -> Intervals {
    let mut header = vec![""];
    header.extend(systems.iter().filter(|system| **system != reference));

    let mut intervals = Intervals::new(reference, &header);
    for results in loads {
        let cells = header[1..]
            .iter()
            .map(|system| Intervals::cell(results.ratio(system, reference)));
        intervals
            .table
            .row([results.name.clone()].into_iter().chain(cells).collect());
    }
    intervals
}

/// A sentence for each reason, with all systems to which it applies.
fn reasons(loads: &[Results], systems: &[&str]) -> Vec<String> {
    let reason_of = |system: &&str| reason_for_largest_loss(loads, system);
    let sentence = |reason: String| {
        let mut names = systems.to_vec();
        names.retain(|system| reason_of(system).as_ref() == Some(&reason));
        format!("With {}, {reason}.", listed(&names, "and"))
    };
    distinct(systems.iter().filter_map(reason_of))
        .into_iter()
        .map(sentence)
        .collect()
}

fn reason_for_largest_loss(loads: &[Results], system: &str) -> Option<String> {
    let losses = loads.iter().filter_map(|results| {
        let ratio = results.ranking()?.ratio_of(system)?;
        (ratio.verdict() == Verdict::Behind).then_some((results, ratio.low))
    });
    let (results, _) = losses.max_by(|(_, one), (_, other)| one.total_cmp(other))?;

    let reason = results.reason(system)?;
    Some(match loads {
        [_] => reason,
        _ => format!("{reason} ({})", results.name),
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
            Some(load) => format!("In this load, {}.", load.text),
            None => replay::caption(section).unwrap_or_default().to_owned(),
        };
        format!("{ABOUT_POLLERS} {load}")
    }

    /// A line for each system.
    fn table(&self) -> Table {
        let share_of_core =
            |row: &Row| Some(row.value_of(CPU)? * row.value_of(RECORDED_REQUESTS)? / 1e4);
        let second = if self.load.is_some() {
            "slowest 1 %"
        } else {
            "share of a core"
        };

        let mut table = Table::new(&[
            "",
            "CPU time per request",
            second,
            "median latency",
            "system calls",
        ]);
        for row in &self.rows {
            table.row(vec![
                name_cell(row),
                with_unit(row.value_of(CPU), "us"),
                match self.load {
                    Some(_) => with_unit(row.value_of(P99), "us"),
                    None => with_unit(share_of_core(row), "%"),
                },
                with_unit(row.value_of(P50), "us"),
                figure(row, SYSCALLS),
            ]);
        }
        table
    }

    fn legend(&self) -> Vec<String> {
        let decides = match self.judged_by() {
            P99 => "The latency of the slowest 1 % of the requests decides.",
            _ => "The server's CPU time decides.",
        };
        vec![format!(
            "{decides} Latency is the time from sending a request to its reply. System calls are the server's, per request."
        )]
    }

    fn bars(&self, advice: &Advice) -> Group {
        let title = format!(
            "{}: {} (us)",
            crate::report::capital(&self.name),
            heading(self.judged_by())
        );
        bars(&title, &self.rows, (self.judged_by(), 1.0), advice)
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
            stands_out.then(|| (rounded(own), against))
        };
        let is_higher = |own, other| own > NOTABLE * other;
        let is_lower = |own, other| other > NOTABLE * own;

        let of_load = self.load.map(|load| f64::from(load.connections));
        let connections = row.value_of(CONNECTIONS).or(of_load)?;
        let batch = row.value_of(PER_WAKEUP)?;
        if scans(row) && !leaders.iter().copied().any(scans) && connections / batch >= LONG_SCAN {
            return Some(format!(
                "the kernel checks all {connections} connections each time that the server waits"
            ));
        }

        if self.judged_by() == P99 {
            let (own, best) = differs(PER_WAKEUP, is_higher)?;
            return Some(format!(
                "a client waits behind {own} other requests, {best}"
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
        let cases: [(&[Measured], _, _); 9] = [
            (&[("busy", "ring", 0.9, 0.0, 1.0), ("busy", "poll", 1.2, 0.0, 3.0), ("busy", "select", 1.3, 0.0, 3.0)],
                "Use ring. It did 10 % better than the runner-up, epoll.", "With epoll, the server makes"),
            (&[("busy", "select", 1.2, 0.02, 3.0)], "Use epoll.", "CPU time decides"),
            (&[("busy", "ring", 0.9, 0.02, 1.0)], "Use ring.", "3.0 system calls per request, against 1.0"),
            (&[("busy", "ring", 0.99, 0.02, 1.0)], "Use epoll, although ring", "below 5 %"),
            (&[("busy", "ring", 0.9, 0.3, 1.0)], "Use epoll: no other poller was certainly better", "could not tell it from ring"),
            (&[("busy", "ring", 0.99, 0.0, 1.0), ("busy", "select", 1.5, 0.0, 2.9)], "Use epoll, although ring", "select"),
            (&[("busy", "poll", 0.9, 0.0, 3.0), idle, ("idle", "poll", 9.0, 0.0, 3.0)], "Use epoll.", "all 901 connections"),
            (&[("busy", "poll", 1.5, 0.0, 3.0), idle, ("idle", "poll", 1.0, 0.0, 3.0)], "Use epoll.", "%, and lost under none"),
            (&[("busy", "ring", 0.8, 0.05, 3.0), idle, ("idle", "ring", 1.25, 0.05, 3.0)], "Use ", "depending on your load"),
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
