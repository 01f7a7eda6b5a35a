//! The tables of `replica`.

use super::persist::{best_peer, error_note, unmeasured};
use super::{Table, number, optional};
use crate::measure::stats::{Stats, ratio};
use crate::scenario::SystemRounds;
use crate::scenario::replica::Plan;
use crate::scenario::replica::cuts::CutRecord;
use crate::scenario::replica::failover::FailoverRound;
use crate::scenario::replica::loss::LossRound;
use crate::scenario::replica::modes::{ByMode, Mode, ModeRound};
use crate::scenario::replica::steady::{SteadyResult, SteadyRound};
use crate::scenario::replica::sync::{SyncRecord, SyncRound};

const MEGABYTE: f64 = 1e6;

/// The table of full resyncs with one dataset size.
pub(crate) fn sync_table(record: &SyncRecord) -> String {
    let mut table = Table::new(&[
        "",
        "wall s",
        "+-%",
        "primary CPU s",
        "child CPU s",
        "replica CPU s",
        "x wall",
        "x primary",
        "x replica",
        "",
    ]);
    let given = |round: &SyncRound| round.primary_s + round.children_s;
    let wall_best = best_peer(record.entries.iter(), &|round| Some(round.wall_s));
    let given_best = best_peer(record.entries.iter(), &|round| Some(given(round)));
    let taken_best = best_peer(record.entries.iter(), &|round| Some(round.replica_s));
    for entry in measured(&record.entries) {
        let median = |of: &dyn Fn(&SyncRound) -> f64| entry.stats(of).median;
        let wall = entry.stats(|round| round.wall_s);
        let taken = median(&|round| round.replica_s);
        table.row(vec![
            entry.system.clone(),
            number(wall.median),
            percent(wall.spread()),
            number(median(&|round| round.primary_s)),
            number(median(&|round| round.children_s)),
            number(taken),
            optional(wall_best.and_then(|best| ratio(best, wall.median))),
            optional(given_best.and_then(|best| ratio(best, median(&given)))),
            optional(taken_best.and_then(|best| ratio(best, taken))),
            error_note(entry),
        ]);
    }
    format!(
        "\nfull resync of {} keys{}{}",
        record.keys,
        table.print(),
        unmeasured(record.entries.iter())
    )
}

/// The table of the costs of replicas and of the replica lag.
pub(crate) fn steady_table(results: &[SteadyResult], plan: &Plan) -> String {
    let mut table = Table::new(&[
        "",
        "replicas",
        "CPU us",
        "+-%",
        "feed us",
        "feed %",
        "behind ms",
        "worst",
        "behind KB",
        "worst",
        "krps",
        "then ms",
        "x feed",
        "",
    ]);
    let peers = results
        .iter()
        .filter(|result| result.entry.kind == super::Kind::Peer);
    let best = |replicas: usize| {
        let same = peers.clone().filter(|one| one.replicas == replicas);
        super::least(
            same.filter_map(|one| replica_cost(one, results).map(|replica_cost| replica_cost.us)),
        )
    };
    for result in results {
        let entry = &result.entry;
        if entry.rounds.is_empty() {
            continue;
        }
        let cpu = entry.stats(|round| round.cpu_us);
        let replica_cost = replica_cost(result, results);
        let lag = |of: &dyn Fn(&SteadyRound) -> Option<f64>| {
            entry.median_of(of).map_or("-".to_owned(), number)
        };
        table.row(vec![
            entry.system.clone(),
            result.replicas.to_string(),
            number(cpu.median),
            percent(cpu.spread()),
            replica_cost.map_or("-".to_owned(), |replica_cost| number(replica_cost.us)),
            replica_cost.map_or("-".to_owned(), |replica_cost| percent(replica_cost.share)),
            lag(&|round| Some(round.lag?.ms.median)),
            lag(&|round| Some(round.lag?.ms.high)),
            lag(&|round| Some(round.lag?.bytes.median / 1e3)),
            lag(&|round| Some(round.lag?.bytes.high / 1e3)),
            number(entry.stats(|round| round.rate).median / 1e3),
            lag(&|round| round.behind_ms),
            optional(
                best(result.replicas)
                    .zip(replica_cost)
                    .and_then(|(best, replica_cost)| ratio(best, replica_cost.us)),
            ),
            error_note(entry),
        ]);
    }
    format!(
        "\nSETs with replicas, c={} P={}, {} a second and then without a limit{}{}",
        plan.connections,
        plan.pipeline,
        plan.rate,
        table.print(),
        unmeasured(results.iter().map(|result| &result.entry))
    )
}

/// The cost of one replica for its primary.
#[derive(Clone, Copy, Debug, PartialEq)]
struct ReplicaCost {
    /// CPU time per SET, in microseconds.
    us: f64,
    /// The same as a share of the CPU time per SET without replicas.
    share: f64,
}

/// The cost of each replica, compared with the same server without replicas.
fn replica_cost(result: &SteadyResult, all: &[SteadyResult]) -> Option<ReplicaCost> {
    let cpu = |one: &SteadyResult| one.entry.median_of(|round| Some(round.cpu_us));
    let is_base =
        |one: &&SteadyResult| one.replicas == 0 && one.entry.system == result.entry.system;
    let base = all.iter().find(is_base).and_then(cpu)?;
    if result.replicas == 0 {
        return None;
    }
    let us = (cpu(result)? - base) / result.replicas as f64;
    let share = us / base;
    Some(ReplicaCost { us, share })
}

/// The table of cut links at one rate of writes.
pub(crate) fn cuts_table(record: &CutRecord, plan: &Plan) -> String {
    let mut table = Table::new(&[
        "",
        "partial",
        "caught up s",
        "worst",
        "missed MB",
        "backlog MB",
        "x caught up",
        "",
    ]);
    let best = best_peer(record.entries.iter(), &|round| Some(round.caught_up_s));
    for entry in measured(&record.entries) {
        let caught_up = entry.stats(|round| round.caught_up_s);
        let counted = entry.rounds.iter().filter_map(|round| round.was_partial);
        let counted: Vec<bool> = counted.collect();
        let partial = counted.iter().filter(|was_partial| **was_partial).count();
        let backlog = entry.median_of(|round| Some(round.backlog? as f64 / MEGABYTE));
        table.row(vec![
            entry.system.clone(),
            match counted.len() {
                0 => "-".to_owned(),
                all => format!("{partial}/{all}"),
            },
            number(caught_up.median),
            number(caught_up.high),
            number(entry.stats(|round| round.missed as f64).median / MEGABYTE),
            backlog.map_or("-".to_owned(), number),
            optional(best.and_then(|best| ratio(best, caught_up.median))),
            error_note(entry),
        ]);
    }
    format!(
        "\nlink cut for {} s under {} SET/s{}{}",
        plan.cut.as_secs_f64(),
        record.rate,
        table.print(),
        unmeasured(record.entries.iter())
    )
}

/// The table of latencies by mode.
pub(crate) fn modes_table(records: &[ByMode<ModeRound>], plan: &Plan) -> String {
    let mut table = Table::new(&[
        "", "p50 us", "p99", "krps", "x p50", "p50 us", "p99", "krps", "x p50", "",
    ]);
    for record in records.iter().filter(|one| !one.entry.rounds.is_empty()) {
        let entry = &record.entry;
        let mut cells = vec![entry.system.clone()];
        for of in [
            |round: &ModeRound| round.one,
            |round: &ModeRound| round.many,
        ] {
            let p50 = entry.stats(|round| of(round).latency_us.p50).median;
            let comparable = records
                .iter()
                .filter(|one| one.mode == comparable_mode(record.mode));
            let best = best_peer(comparable.map(|one| &one.entry), &|round| {
                Some(of(round).latency_us.p50)
            });
            cells.extend([
                number(p50),
                number(entry.stats(|round| of(round).latency_us.p99).median),
                number(entry.stats(|round| of(round).rate).median / 1e3),
                optional(best.and_then(|best| ratio(best, p50))),
            ]);
        }
        cells.push(error_note(entry));
        table.row(cells);
    }
    format!(
        "\nlatency of a write with two replicas, c=1 and then c={}{}{}",
        plan.connections,
        table.print(),
        unmeasured(records.iter().map(|record| &record.entry))
    )
}

/// The mode of peers with which a mode is compared.
fn comparable_mode(mode: Mode) -> Mode {
    match mode {
        Mode::Async => Mode::Async,
        Mode::Wait | Mode::Quorum | Mode::All | Mode::Own(_) => Mode::Wait,
    }
}

/// The table of lost writes.
pub(crate) fn loss_table(records: &[ByMode<LossRound>], plan: &Plan) -> String {
    let mut table = Table::new(&["", "deaths", "with loss", "lost", "worst", "of k", ""]);
    for record in records.iter().filter(|one| !one.entry.rounds.is_empty()) {
        let entry = &record.entry;
        let lost = entry.stats(|round| round.lost as f64);
        let with_loss = entry.rounds.iter().filter(|round| round.lost > 0);
        table.row(vec![
            entry.system.clone(),
            entry.rounds.len().to_string(),
            with_loss.count().to_string(),
            format!("{:.0}", lost.median),
            format!("{:.0}", lost.high),
            number(entry.stats(|round| round.acknowledged as f64).median / 1e3),
            error_note(entry),
        ]);
    }
    format!(
        "\nacknowledged writes lost when a primary dies, c={}, {} ms delay to its replicas{}{}",
        plan.connections,
        plan.delay.as_secs_f64() * 1e3,
        table.print(),
        unmeasured(records.iter().map(|record| &record.entry))
    )
}

/// The table of failovers.
pub(crate) fn failover_table(entries: &[SystemRounds<FailoverRound>]) -> String {
    let mut table = Table::new(&["", "down s", "least", "worst", "x down", ""]);
    let best = best_peer(entries.iter(), &|round| Some(round.down_s));
    for entry in measured(entries) {
        let down: Stats = entry.stats(|round| round.down_s);
        table.row(vec![
            entry.system.clone(),
            number(down.median),
            number(down.low),
            number(down.high),
            optional(best.and_then(|best| ratio(best, down.median))),
            error_note(entry),
        ]);
    }
    format!(
        "\nfailover by three sentinels{}{}",
        table.print(),
        unmeasured(entries.iter())
    )
}

/// The servers that have at least one measurement.
fn measured<R>(entries: &[SystemRounds<R>]) -> impl Iterator<Item = &SystemRounds<R>> {
    entries.iter().filter(|entry| !entry.rounds.is_empty())
}

fn percent(part: f64) -> String {
    format!("{:.0}", part * 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::systems::Kind;

    fn entry<R>(system: &str, rounds: Vec<R>) -> SystemRounds<R> {
        SystemRounds {
            system: system.to_owned(),
            kind: Kind::Peer,
            rounds,
            error: None,
        }
    }

    fn result(system: &str, replicas: usize, cpu_us: f64) -> SteadyResult {
        let round = SteadyRound {
            cpu_us,
            paced_rate: 1e5,
            lag: None,
            rate: 1e6,
            behind_ms: None,
        };
        let entry = entry(system, vec![round]);
        SteadyResult { replicas, entry }
    }

    #[test]
    fn replica_cost_is_the_additional_cpu_time_of_the_primary() {
        let all = [
            result("old", 0, 1.0),
            result("other", 0, 9.0),
            result("old", 2, 1.5),
        ];
        let (us, share) = (0.25, 0.25);
        assert_eq!(replica_cost(&all[2], &all), Some(ReplicaCost { us, share }));
        assert_eq!(replica_cost(&all[0], &all), None);
        assert_eq!(replica_cost(&all[2], &all[1..]), None);
    }

    #[test]
    fn unsupported_system_is_listed_below_the_table() {
        let mut without = entry::<FailoverRound>("old", Vec::new());
        without.error = Some("unknown option".to_owned());
        let with = entry("new", vec![FailoverRound { down_s: 2.0 }]);
        let text = failover_table(&[without, with]);
        assert!(text.ends_with("\nold: unknown option"), "{text}");
        let rows = text.lines().filter(|line| line.starts_with("old"));
        assert_eq!(rows.count(), 1);
    }
}
