//! The screen of `persistence`: the cheapest backend for each loss that an application can bear.

use super::ranking::{Ranking, TOO_FEW_ROUNDS, cost_ratio, ratio_text};
use super::{Screen, figure, listed, with_short_name};
use crate::benchmarks::persistence::NAME;
use crate::benchmarks::persistence::period::{
    CPU, LOGGED, P50, P99, READ_P99, RESTART, SAVE_MB, WRITE_RATE, WRITTEN, throughput_label,
};
use crate::benchmarks::persistence::power_failure::Loss;
use crate::benchmarks::replay;
use crate::measure::{Ratio, Verdict};
use crate::record::{Row, Section};
use crate::report::{INVALID, Table, thousands};

/// A metric by which backends are chosen, and how a reason names it.
struct Criterion {
    label: &'static str,
    name: &'static str,
}

/// Between two backends, the first of these with a certain difference decides.
#[rustfmt::skip]
static CRITERIA: [Criterion; 4] = [
    Criterion { label: P50, name: "p50" },
    Criterion { label: CPU, name: "CPU" },
    Criterion { label: RESTART, name: "restart" },
    Criterion { label: WRITTEN, name: "MB" },
];

/// The losses that an application may bear, from the strictest need on.
const NEEDS: [fn(Loss) -> bool; 3] = [
    |loss| loss == Loss::Nothing,
    |loss| matches!(loss, Loss::Nothing | Loss::SinceSync(_)),
    |loss| loss != Loss::Everything,
];

const NO_DISK: &str = "No verdict: the kernel counts no written bytes in this directory, so an fsync may cost nothing there. \
    Choose a disk with --dir.";

/// `None` for several scenarios, which need a table for each metric.
pub(super) fn screen(section: &Section) -> Option<Screen> {
    let rows = Vec::from_iter(section.rows.iter().map(|row| with_short_name(row, NAME)));
    let first = rows.first()?;
    if rows.iter().any(|row| row.scenario != first.scenario) {
        return None;
    }

    let (conclusion, reason) = match obstacle(&rows) {
        Some(obstacle) => (obstacle, String::new()),
        None => {
            let (conclusion, reason) = advice(&rows);
            (conclusion, format!("{reason} {}", directives(first)))
        }
    };
    Some(Screen {
        conclusion,
        caption: caption(section, first),
        table: table(&rows),
        reason,
    })
}

/// How to configure the built-in backends.
fn directives(row: &Row) -> String {
    let period = row.scenario.number_of("period").ceil();
    format!(
        "For aof-X, set `appendonly yes`, `appendfsync X` and `aof-use-rdb-preamble no` (`yes` for hybrid-X). For rdb, set \
         `save {period} 1`."
    )
}

/// Why the rows allow no verdict, if they do not.
fn obstacle(rows: &[Row]) -> Option<String> {
    if Ranking::by(rows, P50).is_none() {
        let invalid = rows.iter().find_map(|row| row.invalid.as_ref());
        return Some(invalid.map_or(TOO_FEW_ROUNDS.to_owned(), |why| {
            format!("No verdict: {why}.")
        }));
    }
    let is_in_memory = rows.iter().all(|row| row.value_of(SAVE_MB) == Some(0.0));
    is_in_memory.then(|| NO_DISK.to_owned())
}

/// The conclusion and its reason. A need is left out unless accepting its loss has a certain benefit.
fn advice(rows: &[Row]) -> (String, String) {
    let (mut choices, mut reasons) = (Vec::new(), Vec::new());
    let mut safer: Vec<&Row> = Vec::new();
    let mut over_rival = None;
    for bears in NEEDS {
        let suits = |row: &&Row| row.invalid.is_none() && Loss::of(row).is_some_and(bears);
        let mut rivals = Vec::from_iter(rows.iter().filter(suits));
        rivals.retain(|row| safer.iter().all(|other| lead(row, other).is_some()));
        let mut best = rivals.clone();
        best.retain(|row| rivals.iter().all(|other| lead(other, row).is_none()));
        let Some(&first) = best.first() else {
            continue;
        };

        choices.push(choice(&best));
        reasons.extend(safer.first().and_then(|other| reason(first, other)));
        // The same formats compete for each need, so one such reason is enough.
        over_rival = over_rival.or_else(|| rivals.iter().find_map(|other| reason(first, other)));
        safer = best;
    }
    reasons.extend(over_rival);

    if choices.is_empty() {
        choices.push("No verdict: no backend with a known loss is ahead.".to_owned());
    }
    (choices.join(" "), reasons.join(" "))
}

/// The criterion by which `row` is ahead of `other`. `None` if it is behind, or if nothing decides.
fn lead(row: &Row, other: &Row) -> Option<(&'static Criterion, Ratio)> {
    let mut ratios = CRITERIA
        .iter()
        .filter_map(|criterion| Some((criterion, cost_ratio(row, other, criterion.label)?)));
    let decisive =
        ratios.find(|(_, ratio)| matches!(ratio.verdict(), Verdict::Ahead | Verdict::Behind));
    decisive.filter(|(_, ratio)| ratio.verdict() == Verdict::Ahead)
}

/// The sentence for one need. None of `best` is ahead of another.
fn choice(best: &[&Row]) -> String {
    let windows = best.iter().filter_map(|row| Loss::of(row)?.seconds());
    let need = match windows.fold(0.0, f64::max) {
        0.0 => "To lose no write".to_owned(),
        seconds => format!("If you can lose about {:.0} s", seconds.max(1.0)),
    };

    let is_like_first = |row: &&Row| {
        let mut ratios = CRITERIA
            .iter()
            .filter_map(|criterion| cost_ratio(row, best[0], criterion.label));
        ratios.all(|ratio| ratio.verdict() == Verdict::Within)
    };
    let names = Vec::from_iter(best.iter().map(|row| row.system.as_str()));
    if best.iter().all(is_like_first) {
        format!("{need}, use {}.", listed(&names, "or"))
    } else {
        format!("{need}, it is undecided between {}.", listed(&names, "and"))
    }
}

fn reason(row: &Row, other: &Row) -> Option<String> {
    let (Criterion { label, name }, ratio) = lead(row, other)?;
    Some(format!(
        "{} is ahead of {} in {name}: {} against {}, ratio {}.",
        row.system,
        other.system,
        figure(row, label),
        figure(other, label),
        ratio_text(ratio)
    ))
}

fn caption(section: &Section, row: &Row) -> String {
    let [period, rate, bytes, keys] =
        ["period", "rate", "bytes", "keys"].map(|param| row.scenario.text_of(param));
    let load = match replay::caption(section) {
        Some(replayed) if row.metric(READ_P99).is_some() => {
            format!("{replayed} Reads show their p99.")
        }
        Some(replayed) => replayed.to_owned(),
        None => format!("{rate} SETs/s of {bytes} bytes on {keys} keys."),
    };
    let logged = count(row.value_of(LOGGED).unwrap_or_default());
    format!(
        "{load} CPU seconds, MB written and the most writes lost in an emulated power failure are scaled to \
         {period} s with one save. Write latency is in us, top speed in k/s, and a restart, {logged} writes after the save, in ms."
    )
}

fn table(rows: &[Row]) -> Table {
    let mut columns = vec![
        ("p50", P50),
        ("p99", P99),
        ("read", READ_P99),
        ("k/s", throughput_label(&rows[0].scenario)),
        ("CPU", CPU),
        ("MB", WRITTEN),
        ("restart", RESTART),
    ];
    columns.retain(|(_, label)| rows.iter().any(|row| row.metric(label).is_some()));
    let mut header = vec![""];
    header.extend(columns.iter().map(|(heading, _)| *heading));
    header.extend(["lost", "CPU ratio"]);

    let ranking = Ranking::by(rows, CPU);
    let mut table = Table::new(&header);
    for row in rows {
        let mut cells = vec![row.system.clone()];
        cells.extend(columns.iter().map(|(_, label)| figure(row, label)));
        cells.push(lost_writes(row).unwrap_or_else(|| "-".to_owned()));
        cells.push(match &ranking {
            _ if row.invalid.is_some() => INVALID.to_owned(),
            Some(ranking) => ranking.cell(&row.system),
            None => "not ranked".to_owned(),
        });
        table.row(cells);
    }
    table
}

fn lost_writes(row: &Row) -> Option<String> {
    Some(match Loss::of(row)?.seconds() {
        Some(seconds) => count((seconds * row.value_of(WRITE_RATE)?).ceil()),
        None => "all".to_owned(),
    })
}

fn count(value: f64) -> String {
    thousands(&format!("{value:.0}"))
}

#[cfg(test)]
mod tests {
    use super::super::testing::{drifting, text_of};
    use super::*;
    use crate::benchmarks::persistence::power_failure::{KEPT, LOST, LOST_MS};
    use crate::record::row::row;

    /// A backend on a drifting machine, whose latency has this relative `noise`.
    fn backend(name: &str, loss: Loss, p50: f64, noise: f64, restart: f64) -> Row {
        let latencies = drifting(8, p50, noise);
        let mut row = row("period=60", name, P50, &latencies);
        for _ in latencies {
            row.lower_is_better(RESTART, restart);
        }

        let lost_ms = 1e3 * loss.seconds().unwrap();
        row.detail(LOST, lost_ms);
        row.detail(LOST_MS, lost_ms);
        row.detail(KEPT, f64::from(matches!(loss, Loss::SinceSync(_))));
        row
    }

    #[test]
    fn a_larger_loss_is_recommended_only_for_a_certain_benefit() {
        let (second, minute) = (Loss::SinceSync(0.9), Loss::SinceSave(60.0));
        #[rustfmt::skip]
        let cases = [
            (second, 10.0, 0.0, 50.0, "use safe. If you can lose about 1 s, use other.", "in p50: 45.0 against 450"),
            (minute, 100.0, 0.0, 5.0, "use safe. If you can lose about 60 s, use other.", "in restart: 5.00 against 50.0"),
            (second, 90.0, 0.3, 50.0, "use safe.", ""),
            (Loss::Nothing, 90.0, 0.3, 50.0, "it is undecided between safe and other.", ""),
            (Loss::Nothing, 101.0, 0.0, 50.0, "use safe or other.", ""),
            (Loss::Nothing, 200.0, 0.0, 5.0, "use safe.", "safe is ahead of other in p50"),
        ];
        for (loss, p50, noise, restart, end, part) in cases {
            let safe = backend("safe", Loss::Nothing, 100.0, 0.0, 50.0);
            let (conclusion, reason) = advice(&[safe, backend("other", loss, p50, noise, restart)]);
            assert_eq!(conclusion, format!("To lose no write, {end}"));
            assert!(reason.contains(part), "{reason}");
        }
    }

    #[test]
    fn screen_has_the_directives_and_explains_only_its_own_columns() {
        let mut rows =
            ["aof-always", "hybrid-always"].map(|name| backend(name, Loss::Nothing, 1.0, 0.0, 1.0));
        rows[0].note("Replayed all.");
        let text = text_of(screen, &rows);
        assert!(
            text.contains("`save 60 1`") && !text.contains("Reads"),
            "{text}"
        );

        rows[0].detail(READ_P99, 1.0);
        assert!(text_of(screen, &rows).contains("Reads show their p99"));
    }

    #[test]
    fn a_directory_in_memory_or_an_unfaithful_replay_gives_no_verdict() {
        let mut rows = ["a", "b"].map(|name| backend(name, Loss::Nothing, 1.0, 0.0, 1.0));
        for row in &mut rows {
            row.detail(SAVE_MB, 0.0);
        }
        assert_eq!(obstacle(&rows).unwrap(), NO_DISK);

        rows[0].invalidate("the replay is not faithful");
        assert_eq!(
            obstacle(&rows).unwrap(),
            "No verdict: the replay is not faithful."
        );
    }
}
