//! The findings of the benchmark `pollers`: which poller to use for each load, and which figure says why.
//!
//! A poller counts as behind only if the difference is significant, and a reason is given only if a counter shows it.

use super::advice::wrapped;
use super::blocks::common_parameters;
use super::comparison::comparison_by;
use super::page::Page;
use super::{INVALID, Table, number};
use crate::benchmarks::pollers::{BENCHMARK, KERNEL, Load, P50, P99, PER_WAKEUP, SYSCALLS, USER};
use crate::benchmarks::requests::CPU;
use crate::measure::{MIN_ROUNDS, Usage, is_noise};
use crate::record::{Row, Section, distinct};
use crate::server::Kind;

/// Two counters, or two worst cases, count as different from this factor on.
const NOTABLE: f64 = 1.2;
/// From about this many connections per request, checking them costs as much as the request. Lesson 1 measures it.
const LONG_SCAN: f64 = 100.0;

const LEGEND: &str = "Times are in microseconds, and are medians of the rounds. CPU time and system calls are the \
    server's, per request; only calls for sockets count. The kernel only samples the split into user and kernel time, so \
    both can be off by the amount under +/-. A wakeup is one iteration of the event loop. Latencies leave out a \
    neighbour's requests. null-threads is a reference with a thread per connection instead of a poller. It runs no \
    commands, so it has no fan-out and is not ranked.";
const SUMMARY: &str =
    "Cost relative to the best; * marks the best and those that are not significantly behind it";

/// The findings for all loads.
pub(super) struct Findings(Vec<Finding>);

struct Finding {
    name: String,
    load: &'static Load,
    rows: Vec<Row>,
    /// The best system, and then those that differ from it only by noise. Empty if nothing can be ranked.
    leaders: Vec<Row>,
    behind: Vec<Row>,
}

impl Findings {
    /// `None` for a section of another benchmark.
    pub(super) fn of(section: &Section) -> Option<Self> {
        if section.benchmark != BENCHMARK.name {
            return None;
        }

        let common = common_parameters(section);
        let mut findings = Vec::new();
        for scenario in distinct(section.rows.iter().map(|row| &row.scenario)) {
            let shown = scenario.only(|param| param == "load" || common.given(param).is_none());
            let rows = section.rows.iter().filter(|row| row.scenario == *scenario);
            let rows = rows.map(with_short_name).collect();
            findings.push(Finding::new(shown.short_name(), Load::of(scenario)?, rows)?);
        }
        Some(Self(findings))
    }

    /// The text for the terminal. The summary comes last, so that it does not scroll away.
    pub(super) fn text(&self) -> String {
        let mut paragraphs = vec![wrapped(LEGEND)];
        for finding in &self.0 {
            paragraphs.push(finding.heading() + &finding.table().print());
            let sentences = finding
                .verdict()
                .into_iter()
                .map(|sentence| wrapped(&sentence));
            paragraphs.push(Vec::from_iter(sentences).join("\n"));
        }
        if let Some(summary) = self.summary() {
            paragraphs.push(format!("{SUMMARY}{}", summary.print()));
            paragraphs.push(wrapped(&self.conclusion()));
        }
        paragraphs.join("\n\n")
    }

    pub(super) fn add_to(&self, page: &mut Page) {
        if let Some(summary) = self.summary() {
            page.caption(SUMMARY);
            page.table(&summary);
            page.text(&self.conclusion());
        }
        page.text(LEGEND);
        for finding in &self.0 {
            page.caption(&finding.heading());
            page.table(&finding.table());
            page.text(&finding.verdict().join(" "));
        }
    }

    fn systems(&self) -> Vec<&str> {
        let rows = self.0.iter().flat_map(|finding| &finding.rows);
        let competing = rows.filter(|row| !row.kind.is_null());
        distinct(competing.map(|row| row.system.as_str()))
    }

    fn ranked(&self) -> impl Iterator<Item = &Finding> {
        self.0.iter().filter(|finding| !finding.leaders.is_empty())
    }

    /// A line for each ranked load, and a column for each system. `None` if no load is ranked.
    fn summary(&self) -> Option<Table> {
        let systems = self.systems();
        let mut table = Table::new(&[&["load", "judged by"], &systems[..]].concat());
        for finding in self.ranked() {
            let mut cells = vec![finding.name.clone(), finding.criterion().to_owned()];
            for system in &systems {
                let row = finding.rows.iter().find(|row| row.system == *system);
                let mark = if finding.is_led_by(system) { "*" } else { "" };
                cells.push(match row.and_then(|row| finding.times_the_best(row)) {
                    Some(times) => format!("{mark}{times:.2}"),
                    None => "-".to_owned(),
                });
            }
            table.row(cells);
        }
        (table.rows.len() > 1).then_some(table)
    }

    /// The cost of `system` relative to the best, under the load that suits it least.
    fn worst_case(&self, system: &str) -> f64 {
        let costs = self.ranked().map(|finding| {
            let row = finding.rows.iter().find(|row| row.system == system);
            row.and_then(|row| finding.times_the_best(row))
                .unwrap_or(f64::INFINITY)
        });
        costs.fold(1.0, f64::max)
    }

    /// Names the systems with about the best worst case. A count of wins would hide one large loss.
    fn conclusion(&self) -> String {
        let mut systems = self.systems();
        let worst_case = |system: &&str| self.worst_case(system);
        let lowest = systems.iter().map(worst_case).fold(f64::INFINITY, f64::min);
        if lowest.is_infinite() {
            return "No advice for a mix: no system has a result for every load.".to_owned();
        }

        systems.retain(|system| worst_case(system) <= NOTABLE * lowest);
        let highest = systems.iter().map(worst_case).fold(1.0, f64::max);
        format!(
            "For a mix of these loads, use {}: at most {highest:.2} times the best under each. To resolve smaller \
             differences, add --rounds 15.",
            systems.join(" or ")
        )
    }
}

impl Finding {
    fn new(name: String, load: &'static Load, rows: Vec<Row>) -> Option<Self> {
        let comparison = comparison_by(&rows, load.judged_by)?;
        let ranking = comparison.ranking(comparison.lines.first()?);

        let mut leaders = Vec::new();
        let mut behind = Vec::new();
        if let [best, _, ..] = ranking[..] {
            for score in &ranking {
                let row = rows.iter().find(|row| row.system == score.system)?.clone();
                if is_noise(&best.values, &score.values) {
                    leaders.push(row);
                } else {
                    behind.push(row);
                }
            }
        }
        Some(Self {
            name,
            load,
            rows,
            leaders,
            behind,
        })
    }

    fn heading(&self) -> String {
        format!("{}: {}", self.name, self.load.text)
    }

    fn criterion(&self) -> &'static str {
        if self.load.judged_by == CPU {
            "CPU time"
        } else {
            "p99 latency"
        }
    }

    fn is_led_by(&self, system: &str) -> bool {
        self.leaders.iter().any(|row| row.system == system)
    }

    fn times_the_best(&self, row: &Row) -> Option<f64> {
        let best = self.leaders.first()?.value_of(self.load.judged_by)?;
        let own = row.value_of(self.load.judged_by)?;
        row.invalid.is_none().then_some(own / best)
    }

    fn table(&self) -> Table {
        let mut table = Table::new(&[
            "",
            "CPU",
            "user",
            "kernel",
            "+/-",
            "p50",
            "p99",
            "syscalls",
            "requests/wakeup",
        ]);
        for row in &self.rows {
            let mut values = vec![row.value_of(CPU)];
            values.extend(cpu_by_mode(row).map_or([None; 3], |parts| parts.map(Some)));
            values.extend([P50, P99, SYSCALLS, PER_WAKEUP].map(|label| row.value_of(label)));

            let mut cells = vec![row.system.clone()];
            if row.invalid.is_some() {
                cells.push(INVALID.to_owned());
            } else {
                cells.extend(
                    values
                        .iter()
                        .map(|value| value.map_or("-".to_owned(), number)),
                );
            }
            table.row(cells);
        }
        table
    }

    /// The advice, and a sentence for each system that is behind.
    fn verdict(&self) -> Vec<String> {
        let Some(best) = self.leaders.first() else {
            return vec![format!(
                "No advice: a ranking needs two systems with {MIN_ROUNDS} valid rounds."
            )];
        };

        let criterion = self.criterion();
        let names = Vec::from_iter(self.leaders.iter().map(|row| row.system.as_str())).join(" or ");
        let mut sentences = vec![match (self.leaders.len(), self.behind.len()) {
            (_, 0) => format!("Use any: the differences in {criterion} are not significant."),
            (1, _) => format!("Use {names}: it has the lowest {criterion}."),
            _ => format!("Use {names}: the difference in their {criterion} is not significant."),
        }];
        sentences.extend(self.saving_without_effect());

        for row in &self.behind {
            let Some(times) = self.times_the_best(row) else {
                continue;
            };
            let reason = self.reason(row, best);
            let reason = reason.as_deref().unwrap_or("the counters do not show why");
            sentences.push(format!(
                "{} has {times:.2} times the {criterion} of {}: {reason}.",
                row.system, best.system
            ));
        }
        sentences
    }

    /// Says so if the leaders differ in their system calls, because the reader then expects a winner.
    fn saving_without_effect(&self) -> Option<String> {
        let leaders = self.leaders.iter();
        let calls = leaders.filter_map(|row| Some((row.value_of(SYSCALLS)?, &row.system)));
        let (most, _) = calls
            .clone()
            .max_by(|one, other| one.0.total_cmp(&other.0))?;
        let (fewest, system) = calls.min_by(|one, other| one.0.total_cmp(&other.0))?;
        (most > NOTABLE * fewest).then(|| {
            let saved = number(most - fewest);
            format!("{system} saves up to {saved} system calls per request, but the gain is within the noise.")
        })
    }

    /// The counter that is most likely to explain why `row` is behind `best`.
    fn reason(&self, row: &Row, best: &Row) -> Option<String> {
        let (calls, best_calls) = (row.value_of(SYSCALLS)?, best.value_of(SYSCALLS)?);
        let (batch, best_batch) = (row.value_of(PER_WAKEUP)?, best.value_of(PER_WAKEUP)?);
        let scanned = f64::from(self.load.connections) / batch;
        let batches = format!(
            "{} requests per wakeup, not {}",
            number(batch),
            number(best_batch)
        );

        if scans(row) && !scans(best) && scanned >= LONG_SCAN {
            Some(format!(
                "at each wakeup, the kernel checks all {} connections to find {batch:.1} requests",
                self.load.connections
            ))
        } else if self.load.judged_by == P99 && batch > NOTABLE * best_batch {
            Some(format!("a client waits behind {batches}"))
        } else if calls > NOTABLE * best_calls {
            Some(format!(
                "it makes {} system calls per request, not {}",
                number(calls),
                number(best_calls)
            ))
        } else if self.load.judged_by == CPU && best_batch > NOTABLE * batch {
            Some(format!("it serves {batches}"))
        } else {
            None
        }
    }
}

/// Whether the poller passes all its connections to the kernel at each wait.
fn scans(row: &Row) -> bool {
    matches!(&row.kind, Kind::Dovetail(poller) if poller == "poll" || poller == "select")
}

/// The user and the kernel time per request, and their margin of error. `None` if the run was too short.
fn cpu_by_mode(row: &Row) -> Option<[f64; 3]> {
    let usage = Usage {
        cpu: row.value_of(CPU)?,
        user: row.value_of(USER)?,
        system: row.value_of(KERNEL)?,
        ..Usage::default()
    };
    let split = usage.split()?;
    Some([split.user, split.system, split.margin])
}

/// Names a variant of Dovetail by its settings, such as `io_uring io-uring-multishot=no`.
fn with_short_name(row: &Row) -> Row {
    let mut row = row.clone();
    if matches!(row.kind, Kind::Dovetail(_)) && !row.settings.is_empty() {
        row.system = row.settings.join(" ").replace("poller=", "");
    }
    row
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;

    /// The report on one line. Each poller has a name, a CPU time, and a number of system calls.
    fn report(load: &str, rounds: u32, pollers: &[(&str, f64, f64)]) -> String {
        let rows = pollers.iter().map(|&(poller, us, calls)| {
            let values = Vec::from_iter((0..rounds).map(|round| us - 2.0 + f64::from(round)));
            let mut row = row(&format!("load={load}"), poller, CPU, &values);
            row.detail(SYSCALLS, calls);
            row.detail(PER_WAKEUP, 1.0);
            row
        });
        let section = Section {
            benchmark: BENCHMARK.name.to_owned(),
            rows: rows.collect(),
            ..Section::default()
        };
        Findings::of(&section).unwrap().text().replace('\n', " ")
    }

    #[test]
    fn advice_and_reason_follow_the_figures() {
        for (load, other, expected) in [
            ("busy", ("io_uring", 10.0, 1.0), "Use io_uring: it has"),
            (
                "busy",
                ("io_uring", 10.0, 1.0),
                "3.00 system calls per request, not 1.00",
            ),
            (
                "busy",
                ("io_uring", 40.0, 1.0),
                "use epoll: at most 1.00 times the best",
            ),
            ("busy", ("io_uring", 19.5, 1.0), "Use any"),
            ("busy", ("io_uring", 19.5, 1.0), "io_uring saves up to 2.00"),
            ("busy", ("poll", 40.0, 3.0), "the counters do not show why"),
            ("idle", ("poll", 200.0, 3.0), "checks all 901 connections"),
        ] {
            let text = report(load, 5, &[("epoll", 20.0, 3.0), other]);
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }

    #[test]
    fn few_rounds_or_one_poller_give_no_advice() {
        let pollers = [("epoll", 20.0, 3.0), ("poll", 200.0, 3.0)];
        for text in [
            report("idle", 4, &pollers),
            report("idle", 5, &pollers[..1]),
        ] {
            assert!(
                text.contains("No advice") && !text.contains(SUMMARY),
                "{text}"
            );
        }
    }
}
