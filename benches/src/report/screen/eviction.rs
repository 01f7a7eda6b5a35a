//! The screen of `eviction`: the policy for a pure cache, and the one that also keeps the permanent keys.

use dovetail_seam::eviction::{NO_EVICTION, Scope};

use super::ranking::{Ranking, TOO_FEW_ROUNDS, cost_ratio};
use super::{Screen, figure, listed, with_short_name};
use crate::benchmarks::eviction::{CPU, LOST, MAXMEMORY, MISSES, PERMANENT_KEYS, REFUSED};
use crate::benchmarks::replay::WORKLOAD;
use crate::measure::{EQUAL_RATIO, Verdict};
use crate::record::{Row, Section};
use crate::report::{INVALID, Table, number};
use crate::server::Kind;

/// A conclusion names at most this many policies for one need.
const NAMES_MAX: usize = 3;

/// `None` for several scenarios or other servers, which need the full tables.
pub(super) fn screen(section: &Section) -> Option<Screen> {
    let first = section.rows.first()?;
    let fits = |row: &Row| row.scenario == first.scenario && row.kind != Kind::Peer;
    if !section.rows.iter().all(fits) {
        return None;
    }

    let rows = Vec::from_iter(
        section
            .rows
            .iter()
            .map(|row| with_short_name(row, "policy")),
    );
    let valid = Vec::from_iter(rows.iter().filter(|row| row.invalid.is_none()));
    let (conclusion, mut reasons) = match first.metric(MISSES) {
        Some(_) => advice_for_cache(&valid),
        None => advice_without_cache(&valid),
    };
    if let Some(row) = worst(&valid, REFUSED) {
        reasons.push(format!(
            "{} refuses {} % of the writes.",
            row.system,
            figure(row, REFUSED)
        ));
    }

    let caption = format!(
        "{} maxmemory is {} MB. CPU is the server's time per request, with refills.",
        first.notes.first()?,
        number(first.value_of(MAXMEMORY)? / 1e6)
    );
    Some(Screen {
        conclusion,
        caption,
        table: table(&rows),
        reason: reasons.join(" "),
    })
}

/// The word for the keys that cannot be recomputed. Those of a recording may have a TTL, so "permanent" would mislead.
fn adjective(row: &Row) -> &'static str {
    match row.scenario.given(WORKLOAD.name) {
        Some(_) => "irreplaceable",
        None => "permanent",
    }
}

/// Whether the row has refused writes or lost keys, depending on `label`.
fn has(row: &Row, label: &str) -> bool {
    row.value_of(label).is_some_and(|value| value > 0.0)
}

/// The row with the highest value, unless that is 0.
fn worst<'a>(rows: &[&'a Row], label: &str) -> Option<&'a Row> {
    let value = |row: &Row| row.value_of(label).unwrap_or(0.0);
    let affected = rows.iter().copied().filter(|row| has(row, label));
    affected
        .rev()
        .max_by(|one, other| value(one).total_cmp(&value(other)))
}

fn table(rows: &[Row]) -> Table {
    let ranking = Ranking::by(rows, MISSES);
    let mut table = Table::new(&[
        "",
        "misses %",
        "refused %",
        &format!("{} lost", adjective(&rows[0])),
        "CPU us",
        "ratio of misses",
    ]);
    for row in rows {
        let mut cells = vec![row.system.clone()];
        cells.extend([MISSES, REFUSED].map(|label| figure(row, label)));
        cells.push(
            row.value_of(LOST)
                .map_or("-".to_owned(), |keys| keys.to_string()),
        );
        cells.push(figure(row, CPU));
        cells.push(match &ranking {
            _ if row.invalid.is_some() => INVALID.to_owned(),
            Some(ranking) => ranking.cell(&row.system),
            None => "-".to_owned(),
        });
        table.row(cells);
    }
    table
}

/// The conclusion and its reasons, if the application recomputes nothing.
fn advice_without_cache(rows: &[&Row]) -> (String, Vec<String>) {
    let conclusion = format!(
        "Use {NO_EVICTION}, with enough memory: nothing shows that the application can recompute a lost key."
    );
    let loss = worst(rows, LOST).map(|row| {
        format!(
            "Short of memory, {} {} without an error.",
            row.system,
            loss(row)
        )
    });
    (conclusion, Vec::from_iter(loss))
}

fn loss(row: &Row) -> String {
    let count = |label| row.value_of(label).unwrap_or(0.0);
    format!(
        "loses {} of {} {} keys",
        count(LOST),
        count(PERMANENT_KEYS),
        adjective(row)
    )
}

/// The conclusion and its reasons, if the application has cache entries.
fn advice_for_cache(rows: &[&Row]) -> (String, Vec<String>) {
    if Ranking::by(rows.iter().copied(), MISSES).is_none() {
        return (TOO_FEW_ROUNDS.to_owned(), Vec::new());
    }
    let writable = Vec::from_iter(rows.iter().copied().filter(|row| !has(row, REFUSED)));
    let Some((best, for_cache)) = choice(&writable) else {
        return (
            "No verdict: each of these policies refuses writes.".to_owned(),
            Vec::new(),
        );
    };

    let mut reason = format!("{} misses {} %", best.system, figure(best, MISSES));
    let is_usual = |row: &&&Row| row.system == "allkeys-lru" && row.system != best.system;
    if let Some(usual) = rows.iter().find(is_usual) {
        reason += &format!(" ({}: {} %)", usual.system, figure(usual, MISSES));
    }
    if !has(best, PERMANENT_KEYS) {
        return (
            format!("For the fewest misses, {for_cache}."),
            vec![reason + "."],
        );
    }
    let mut reasons = vec![format!("{reason} and {}.", loss(best))];

    // An `allkeys` policy that has kept them was lucky: it would evict them once they lie unused.
    let is_safe = |row: &&Row| !has(row, LOST) && !row.system.contains(Scope::AllKeys.prefix());
    let safe = Vec::from_iter(writable.iter().copied().filter(is_safe));
    let for_permanent = if let Some((keeper, advice)) = choice(&safe) {
        reasons.push(format!(
            "{} spares keys without a TTL, loses none, and misses {} %.",
            keeper.system,
            figure(keeper, MISSES)
        ));
        advice
    } else {
        reasons.push("No policy here both protects them and takes every write.".to_owned());
        format!("give them a database with {NO_EVICTION} (maxmemory-policy-db)")
    };
    let conclusion = format!(
        "If any key may be lost, {for_cache}. To keep the {} keys, {for_permanent}.",
        adjective(best)
    );
    (conclusion, reasons)
}

/// The best of the `rows`, and a clause that recommends it as far as the intervals allow.
fn choice<'a>(rows: &[&'a Row]) -> Option<(&'a Row, String)> {
    let Some(ranking) = Ranking::by(rows.iter().copied(), MISSES) else {
        return rows
            .first()
            .map(|&only| (only, format!("use {}", only.system)));
    };

    let mut open = ranking.with_verdict(Verdict::Undecided);
    if !open.is_empty() {
        open.insert(0, &ranking.best.system);
        if open.len() > NAMES_MAX {
            open.truncate(NAMES_MAX - 1);
            open.push("others");
        }
        return Some((
            ranking.best,
            format!("it is undecided between {}", listed(&open, "and")),
        ));
    }

    // Among policies with about the same misses, the CPU time decides if it is certainly 5 % lower.
    let is_cheaper =
        |row| cost_ratio(row, ranking.best, CPU).is_some_and(|cpu| cpu.high * EQUAL_RATIO < 1.0);
    let mut others = ranking.others.iter();
    let cheaper =
        others.find(|(row, misses)| misses.verdict() == Verdict::Within && is_cheaper(row));
    let mut advice = format!("use {}", ranking.best.system);
    advice.extend(cheaper.map(|(row, _)| format!(" ({} for less CPU time)", row.system)));
    Some((ranking.best, advice))
}

#[cfg(test)]
mod tests {
    use super::super::testing::text_of;
    use super::*;
    use crate::record::row::row;

    /// A policy, its misses, the noise of those, its refused writes, and its lost keys.
    type Measured = (&'static str, f64, f64, f64, f64);

    fn text(measured: &[Measured]) -> String {
        let rows = measured
            .iter()
            .map(|&(policy, misses, noise, refused, lost)| {
                let mut row = row(
                    "share=10",
                    policy,
                    MISSES,
                    &[misses + noise, misses - noise].repeat(4),
                );
                row.detail(REFUSED, refused);
                row.highest(LOST, lost);
                row.detail(PERMANENT_KEYS, 9.0);
                row.detail(MAXMEMORY, 1e6);
                row.note("A trace.");
                row
            });
        text_of(screen, &Vec::from_iter(rows))
    }

    #[test]
    fn policy_is_recommended_only_for_a_need_that_it_meets() {
        #[rustfmt::skip]
        let cases = [
            (("volatile-lru", 25.0, 0.0, 0.0, 0.0), "use allkeys-lru. To keep the permanent keys, use volatile-lru."),
            (("volatile-lru", 25.0, 0.0, 0.0, 1.0), "give them a database"),
            (("volatile-lru", 10.0, 0.0, 5.0, 0.0), "use allkeys-lru. To keep the permanent keys, give them a database"),
            (("allkeys-lfu", 10.0, 0.0, 0.0, 0.0), "use allkeys-lfu. To keep the permanent keys, give them a database"),
            (("allkeys-lfu", 19.0, 4.0, 0.0, 9.0), "undecided between allkeys-lfu and allkeys-lru"),
        ];
        for (other, part) in cases {
            let text = text(&[("allkeys-lru", 20.0, 0.0, 0.0, 9.0), other]);
            assert!(text.contains(part), "{text}");
        }
    }
}
