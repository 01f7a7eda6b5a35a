//! The screen of `replication`: which mode keeps every write, what that costs, and what the faster modes lose.
//!
//! Invariant: a mode counts as safe only if its shard is linearizable. A few failures without a loss prove nothing.

use super::ranking::{TOO_FEW_ROUNDS, cost_ratio, ratio_text};
use super::{Screen, figure, listed, with_short_name};
use crate::benchmarks::replay::{self, RECORDED_WRITES};
use crate::benchmarks::replication::ack;
use crate::benchmarks::replication::modes::{
    CPU, LAG, LATENCY, LINEARIZABLE, LOST, READ_LATENCY, UNDELAYED,
};
use crate::measure::Verdict;
use crate::parameters::Scenario;
use crate::plugins::{LEASE, LOG};
use crate::record::{Row, Section, distinct};
use crate::report::{INVALID, Table, number};
use crate::server::Kind;

const COLUMNS: [(&str, &str); 4] = [
    ("write ms", LATENCY),
    ("read ms", READ_LATENCY),
    ("lag ms", LAG),
    ("CPU us", CPU),
];

/// A lease trusts the clocks. That is worth the risk only if reads take at most this share of their time without one.
const LEASE_READ_RATIO_MAX: f64 = 0.5;

/// The modes for the two needs.
#[derive(Clone, Copy)]
struct Choice<'a> {
    safe: Option<&'a Row>,
    fast: Option<&'a Row>,
}

pub(super) fn screen(section: &Section) -> Option<Screen> {
    let [scenario] = distinct(section.rows.iter().map(|row| &row.scenario))[..] else {
        return None;
    };
    // In a closed loop, each mode runs at another load.
    if scenario.u32_of("rate") == 0 {
        return None;
    }

    let rows = Vec::from_iter(section.rows.iter().map(|row| with_short_name(row, "ack")));
    let candidates = rows.iter().filter(|row| is_candidate(row));
    let choice = Choice {
        safe: best(candidates.clone().filter(|row| is_safe(row)), "quorum"),
        fast: best(candidates.filter(|row| !is_safe(row)), "async"),
    };
    Some(Screen {
        conclusion: conclusion(&rows, choice),
        caption: caption(section, scenario, &rows),
        table: table(&rows, choice.fast.or(choice.safe)),
        reason: reason(&rows, choice, scenario),
    })
}

fn has_ack(row: &Row, ack: &str) -> bool {
    row.settings.contains(&format!("ack={ack}"))
}

fn has_note(row: &Row, note: &str) -> bool {
    row.notes.iter().any(|own| own == note)
}

/// Whether the mode has enough valid failures, on the same network as the others.
fn is_candidate(row: &Row) -> bool {
    row.kind != Kind::Peer && cost_ratio(row, row, LOST).is_some() && !has_note(row, UNDELAYED)
}

fn is_safe(row: &Row) -> bool {
    has_note(row, LINEARIZABLE) && mean_loss(row) == Some(0.0)
}

/// The median would hide a loss in a few of the failures.
fn mean_loss(row: &Row) -> Option<f64> {
    let losses = &row.metric(LOST)?.values;
    Some(losses.iter().sum::<f64>() / losses.len() as f64)
}

fn verdict(row: &Row, reference: &Row, label: &str) -> Option<Verdict> {
    Some(cost_ratio(row, reference, label)?.verdict())
}

/// The `usual` mode, unless another one is ahead of it in a latency, and behind in nothing.
fn best<'a>(rows: impl Iterator<Item = &'a Row>, usual: &str) -> Option<&'a Row> {
    let mut rows = Vec::from_iter(rows);
    rows.sort_by_key(|row| !has_ack(row, usual));
    rows.into_iter().reduce(|best, row| {
        let is = |wanted, label| verdict(row, best, label) == Some(wanted);
        let gains = if has_ack(row, LEASE) {
            cost_ratio(row, best, READ_LATENCY)
                .is_some_and(|ratio| ratio.high <= LEASE_READ_RATIO_MAX)
        } else {
            is(Verdict::Ahead, LATENCY) || is(Verdict::Ahead, READ_LATENCY)
        };
        let mut costs = [LATENCY, READ_LATENCY, LAG, LOST].into_iter();
        // `all` is behind in availability, which is not measured here.
        let loses = has_ack(row, "all") || costs.any(|label| is(Verdict::Behind, label));
        if gains && !loses { row } else { best }
    })
}

fn conclusion(rows: &[Row], choice: Choice<'_>) -> String {
    // The invalid mode might have been the right one.
    if rows.iter().any(|row| row.invalid.is_some()) {
        return "No verdict: some results are invalid, for the reasons below.".to_owned();
    }

    let for_safety = |safe: &Row| {
        format!(
            "Use {} if no acknowledged write may be lost.",
            with_directives(safe)
        )
    };
    match (choice.safe, choice.fast) {
        (Some(safe), Some(fast)) => {
            let name = &fast.system;
            let for_speed = match verdict(fast, safe, LATENCY) {
                Some(Verdict::Ahead) => {
                    format!("Use {} if latency matters more.", with_directives(fast))
                }
                Some(Verdict::Within | Verdict::Behind) => format!("{name} writes no faster."),
                Some(Verdict::Undecided) | None => {
                    format!("Whether {name} writes faster is undecided.")
                }
            };
            format!("{} {for_speed}", for_safety(safe))
        }
        (Some(safe), None) => for_safety(safe),
        (None, Some(_)) => {
            "None of these modes guarantees that an acknowledged write survives.".to_owned()
        }
        (None, None) => TOO_FEW_ROUNDS.to_owned(),
    }
}

/// The name of a mode, and how to configure it.
fn with_directives(row: &Row) -> String {
    let replicas = row.scenario.usize_of("replicas");
    match row.settings.iter().find_map(|one| one.strip_prefix("ack=")) {
        Some(mode) => format!("{} ({})", row.system, ack::directives(mode, replicas)),
        None => row.system.clone(),
    }
}

fn caption(section: &Section, scenario: &Scenario, rows: &[Row]) -> String {
    let [rate, replicas, delay] = ["rate", "replicas", "delay"].map(|name| scenario.text_of(name));
    let mut text = match replay::caption(section) {
        Some(replayed) => {
            format!("{replayed} Lag and loss are for {rate} SETs per second afterwards.")
        }
        None => format!("{rate} SETs per second until the primary's machine fails."),
    };
    text += &format!(
        " {replicas} replicas, {delay} ms per hop. Times are medians, CPU is the primary's per request, and lost is \
         acknowledged writes per failure."
    );
    if rows.iter().any(|row| has_note(row, UNDELAYED)) {
        text += " * has no added delay, so its lag and loss do not compare.";
    }
    if rows.iter().any(|row| row.metric(LOST).is_none()) {
        text += " A link without a lag has no replicas: no server can follow it.";
    }
    text
}

fn name(row: &Row) -> String {
    let broker = match row.scenario.given("broker") {
        _ if !has_ack(row, LOG) => "",
        Some(_) => " (real broker)",
        None => " (emulated broker)",
    };
    let mark = if has_note(row, UNDELAYED) { " *" } else { "" };
    format!("{}{broker}{mark}", row.system)
}

fn loss(row: &Row) -> String {
    mean_loss(row).map_or("-".to_owned(), number)
}

fn table(rows: &[Row], reference: Option<&Row>) -> Table {
    let headings = COLUMNS.map(|(heading, _)| heading);
    let mut table = Table::new(&[&["ack"][..], &headings, &["lost", "write ratio"]].concat());
    for row in rows {
        let mut cells = vec![name(row)];
        cells.extend(COLUMNS.map(|(_, label)| figure(row, label)));
        cells.push(loss(row));

        let ratio = reference.and_then(|reference| cost_ratio(row, reference, LATENCY));
        cells.push(match ratio {
            _ if row.invalid.is_some() => INVALID.to_owned(),
            _ if reference == Some(row) => "1.00 reference".to_owned(),
            Some(ratio) => format!("{} {}", ratio_text(ratio), ratio.verdict().text()),
            None => "-".to_owned(),
        });
        table.row(cells);
    }
    table
}

fn reason(rows: &[Row], choice: Choice<'_>, scenario: &Scenario) -> String {
    let with_ack = |ack| {
        rows.iter()
            .find(|row| has_ack(row, ack) && is_candidate(row))
    };
    let mut sentences = Vec::new();

    if let Some(safe) = choice.safe {
        let (name, write) = (&safe.system, figure(safe, LATENCY));
        sentences.push(format!(
            "{name} waits {write} ms for replicas, and loses nothing."
        ));
        if has_ack(safe, LEASE)
            && let Some(quorum) = with_ack("quorum")
        {
            let [own, other] = [safe, quorum].map(|row| figure(row, READ_LATENCY));
            sentences.push(format!(
                "It reads in {own} ms and quorum in {other}, but it needs steady clocks."
            ));
        }
    }

    if let Some(fast) = choice.fast {
        let (name, write, lost) = (&fast.system, figure(fast, LATENCY), loss(fast));
        let recorded = fast.value_of(RECORDED_WRITES).zip(mean_loss(fast));
        let scaled = recorded.map_or(String::new(), |(rate, lost)| {
            let expected = number(lost * rate / scenario.number_of("rate"));
            format!(" (about {expected} at the recorded rate)")
        });
        sentences.push(format!(
            "{name} replies in {write} ms, and loses {lost} writes{scaled}."
        ));

        if let Some(log) = with_ack(LOG)
            && verdict(log, fast, LAG) == Some(Verdict::Behind)
        {
            let [own, other] = [log, fast].map(|row| figure(row, LAG));
            sentences.push(format!(
                "The log is for many or distant readers: its batches and second hop raise the lag from {other} to {own} ms."
            ));
        }
    }

    let is_lucky = |row: &&Row| is_candidate(row) && !is_safe(row) && mean_loss(row) == Some(0.0);
    let lucky = Vec::from_iter(rows.iter().filter(is_lucky).map(|row| row.system.as_str()));
    if !lucky.is_empty() {
        let names = listed(&lucky, "and");
        sentences.push(format!(
            "{names} lost nothing here, but without a guarantee."
        ));
    }
    if with_ack("all").is_some() {
        sentences.push("all stops if any server fails.".to_owned());
    }
    sentences.join(" ")
}

#[cfg(test)]
mod tests {
    use super::super::testing::text_of;
    use super::*;
    use crate::record::row::row;

    /// A mode, with its write latency, read latency, lag and loss.
    type Measured = (&'static str, [f64; 4]);

    const ASYNC: Measured = ("async", [0.1, 0.1, 1.0, 2.0]);
    const QUORUM: Measured = ("quorum", [2.0, 2.0, 1.0, 0.0]);

    fn rows(measured: &[Measured]) -> Vec<Row> {
        let rows = measured.iter().map(|&(ack, values)| {
            let mut row = row("rate=2k replicas=2 delay=1", ack, "", &[]);
            row.settings.push(format!("ack={ack}"));
            for (label, value) in [LATENCY, READ_LATENCY, LAG, LOST].into_iter().zip(values) {
                (0..8).for_each(|_| row.lower_is_better(label, value));
            }
            if ["quorum", "all", LEASE].contains(&ack) {
                row.note(LINEARIZABLE);
            }
            row
        });
        rows.collect()
    }

    #[test]
    fn conclusion_and_reason_follow_the_figures() {
        #[rustfmt::skip]
        let cases = [
            (("all", [1.8, 2.0, 1.0, 0.0]), "Use quorum", "async replies in 0.100 ms, and loses 2.00 writes"),
            ((LEASE, [2.0, 1.8, 1.0, 0.0]), "Use quorum", "Use async (`replication-mode async`)"),
            ((LEASE, [2.0, 0.1, 1.0, 0.0]), "Use lease", "(`replication-mode quorum`, `replication-copies 3`, `quorum-lease-ms 500`)"),
            ((LEASE, [2.0, 0.1, 1.0, 0.0]), "Use lease", "reads in 0.100 ms and quorum in 2.00"),
            (("wait", [1.5, 0.1, 1.0, 0.0]), "Use quorum", "wait lost nothing here, but without a guarantee"),
            ((LOG, [0.05, 0.1, 5.0, 7.0]), "Use async", "log (emulated broker)"),
            (("mine", [0.05, 0.1, 1.0, 2.0]), "Use mine", "mine replies in 0.050 ms"),
        ];
        for (third, advice, part) in cases {
            let text = text_of(screen, &rows(&[third, ASYNC, QUORUM]));
            assert!(text.contains(advice) && text.contains(part), "{text}");
        }
    }

    #[test]
    fn one_loss_noise_or_an_unfaithful_replay_prevent_the_advice() {
        let mut lossy = rows(&[ASYNC, QUORUM]);
        lossy[1].lower_is_better(LOST, 1.0);
        assert!(!text_of(screen, &lossy).contains("Use "));

        let mut noisy = rows(&[ASYNC, QUORUM]);
        noisy[0].metrics[0].values[..3].fill(9.0);
        assert!(text_of(screen, &noisy).contains("Whether async writes faster is undecided"));

        noisy[0].invalidate("the replay is not faithful");
        assert!(text_of(screen, &noisy).starts_with("No verdict: some results are invalid"));
    }
}
