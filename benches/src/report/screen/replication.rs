//! The screen of `replication`: which mode keeps every write, what that costs, and what the faster modes lose.
//!
//! Invariant: a mode counts as safe only if its shard is linearizable. A few failures without a loss prove nothing.

use super::ranking::{Intervals, TOO_FEW_ROUNDS, bars, cost_ratio, is_ahead};
use super::{Advice, Screen, directives_of, figure, listed, name_cell, rounded, with_short_names};
use crate::benchmarks::replay::{self, WORKLOAD};
use crate::benchmarks::replication::ack;
use crate::benchmarks::replication::modes::{
    LAG, LATENCY, LINEARIZABLE, LOST, MEAN_LATENCY, READ_LATENCY, UNDELAYED,
};
use crate::measure::Verdict;
use crate::parameters::Scenario;
use crate::plugins::{LEASE, LOG, WAIT};
use crate::record::{Row, Section, distinct};
use crate::report::Table;
use crate::server::Kind;

const WRITE: (&str, &str) = ("write (ms)", LATENCY);
const READ: (&str, &str) = ("read (ms)", READ_LATENCY);
const BUILT_IN_COLUMNS: [(&str, &str); 3] = [WRITE, READ, ("replica lag (ms)", LAG)];
/// The lag comes from the benchmark's own writes, so a recording has none.
const RECORDED_COLUMNS: [(&str, &str); 3] = [WRITE, READ, ("average request (ms)", MEAN_LATENCY)];

/// The factor by which the average request must be faster, if that is not certain by itself.
const NOTABLE_GAIN: f64 = 1.15;

/// When each mode acknowledges a write.
const MODES: [(&str, &str); 6] = [
    ("async", "async replies before any replica has the write"),
    (
        "quorum",
        "quorum waits for a majority of the servers, also in reads",
    ),
    ("all", "all waits for every server, and stops if one fails"),
    (
        LEASE,
        "lease is quorum, but trusts the clocks so that most reads need not wait",
    ),
    (WAIT, "wait is async with the command WAIT after each write"),
    (
        LOG,
        "log is async through a message broker, for many or distant readers",
    ),
];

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

    let rows = with_short_names(section, "ack");
    let candidates = rows.iter().filter(|row| is_candidate(row));
    let choice = Choice {
        safe: best(candidates.clone().filter(|row| is_safe(row)), "quorum"),
        fast: best(candidates.filter(|row| !is_safe(row)), "async"),
    };
    let advice = advice(section, &rows, choice);

    let mut columns = match scenario.given(WORKLOAD.name) {
        Some(_) => RECORDED_COLUMNS.to_vec(),
        None => BUILT_IN_COLUMNS.to_vec(),
    };
    columns.retain(|(_, label)| {
        *label != READ_LATENCY || rows.iter().any(|row| row.metric(label).is_some())
    });
    let chart = match scenario.given(WORKLOAD.name) {
        Some(_) => vec![("Time of an average request (ms)", MEAN_LATENCY)],
        None => vec![
            ("Time of a write (ms)", LATENCY),
            ("Time of a read (ms)", READ_LATENCY),
        ],
    };
    Some(Screen {
        caption: caption(section, scenario),
        course: "the benchmark's own writes around the failure. It promotes a replica at once, without an election, and that server has no replicas to wait for",
        table: table(&rows, &columns),
        explanation: explanation(&rows),
        intervals: Intervals::of(&rows, &advice, &columns),
        chart: chart
            .iter()
            .map(|(title, label)| bars(title, &rows, (label, 1.0), &advice))
            .collect(),
        advice,
        rows,
    })
}

fn has_ack(row: &Row, ack: &str) -> bool {
    row.settings.contains(&format!("ack={ack}"))
}

/// Whether the mode has enough valid failures, on the same network as the others.
fn is_candidate(row: &Row) -> bool {
    row.kind != Kind::Peer && cost_ratio(row, row, LOST).is_some() && !row.has_note(UNDELAYED)
}

fn is_safe(row: &Row) -> bool {
    row.has_note(LINEARIZABLE) && mean_loss(row) == Some(0.0)
}

/// The median would hide a loss in a few of the failures.
fn mean_loss(row: &Row) -> Option<f64> {
    let losses = &row.metric(LOST)?.values;
    Some(losses.iter().sum::<f64>() / losses.len() as f64)
}

/// The figure in which `row` is certainly faster than `other`. For a recording, the mix of its reads and writes must gain too.
fn gain(row: &Row, other: &Row) -> Option<&'static str> {
    // A single stall can spoil the mean of a round, so the medians may supply the certainty.
    let labels: &[_] = match cost_ratio(other, row, MEAN_LATENCY) {
        Some(_) if is_ahead(row, other, MEAN_LATENCY) => return Some(MEAN_LATENCY),
        Some(mix) if mix.estimate < NOTABLE_GAIN => return None,
        _ => &[LATENCY, READ_LATENCY],
    };
    let loses = labels.iter().any(|label| is_ahead(other, row, label));
    labels
        .iter()
        .copied()
        .find(|label| !loses && is_ahead(row, other, label))
}

/// The `usual` mode, unless another one is faster, and neither lags nor loses more.
fn best<'a>(rows: impl Iterator<Item = &'a Row>, usual: &str) -> Option<&'a Row> {
    let mut rows = Vec::from_iter(rows);
    rows.sort_by_key(|row| !has_ack(row, usual));
    rows.into_iter().reduce(|best, row| {
        let mut costs = [LAG, LOST].into_iter();
        // `all` is behind in availability, which is not measured here.
        let loses =
            has_ack(row, "all") || (!is_safe(row) && costs.any(|label| is_ahead(best, row, label)));
        if gain(row, best).is_some() && !loses {
            row
        } else {
            best
        }
    })
}

/// Such as "a read takes 0.1 ms instead of 2.3".
fn contrast(row: &Row, other: &Row, label: &str) -> String {
    let request = match label {
        MEAN_LATENCY => "an average request",
        READ_LATENCY => "a read",
        _ => "a write",
    };
    format!(
        "{request} takes {} ms instead of {}",
        figure(row, label),
        figure(other, label)
    )
}

fn advice(section: &Section, rows: &[Row], choice: Choice<'_>) -> Advice {
    // The invalid mode might have been the right one.
    if rows.iter().any(|row| row.invalid.is_some()) {
        return Advice::without_verdict(
            "No verdict: some results are invalid, for the reasons below.",
        );
    }
    let Some(safe) = choice.safe else {
        return Advice::without_verdict(match choice.fast {
            Some(_) => "None of these modes guarantees that an acknowledged write survives.",
            None => TOO_FEW_ROUNDS,
        });
    };

    let mut advice = Advice::default();
    let text = format!("Use {} if no acknowledged write may be lost.", safe.system);
    advice.recommend(&safe.system, text, directives(section, safe));
    if let Some(quorum) = rows.iter().find(|row| has_ack(row, "quorum"))
        && let Some(label) = gain(safe, quorum)
    {
        let mut text = format!(
            "It is faster than quorum: {}.",
            contrast(safe, quorum, label)
        );
        if has_ack(safe, LEASE) {
            text += " It needs clocks that run at a steady rate.";
        }
        advice.conclusion.push(text);
    }

    let Some(fast) = choice.fast else {
        return advice;
    };
    let name = &fast.system;
    let label = if fast.metric(MEAN_LATENCY).is_some() {
        MEAN_LATENCY
    } else {
        LATENCY
    };
    match cost_ratio(fast, safe, label).map(crate::measure::Ratio::verdict) {
        Some(Verdict::Ahead) => {
            let risk = match mean_loss(fast) {
                Some(0.0) => "nothing guarantees that a write survives a failure".to_owned(),
                _ => format!("a failure of the primary loses {}", loss(fast)),
            };
            let text = format!(
                "Use {name} if speed matters more: {}, but {risk}.",
                contrast(fast, safe, label)
            );
            advice.recommend(name, text, directives(section, fast));
        }
        _ => advice
            .conclusion
            .push(format!("This run did not show that {name} is any faster.")),
    }
    advice
}

fn directives(section: &Section, row: &Row) -> Vec<String> {
    let mode = row.settings.iter().find_map(|one| one.strip_prefix("ack="));
    let selecting = mode.map(|mode| ack::directives(mode, row.scenario.usize_of("replicas")));
    [
        selecting.unwrap_or_default(),
        directives_of(section, row, &[]),
    ]
    .concat()
}

fn caption(section: &Section, scenario: &Scenario) -> String {
    let [rate, replicas, delay] = ["rate", "replicas", "delay"].map(|name| scenario.text_of(name));
    let load = match replay::caption(section) {
        Some(replayed) => replayed.to_owned(),
        None => format!("Clients sent {rate} writes per second."),
    };
    format!(
        "{load} The primary had {replicas} replicas, each {delay} ms away (`delay` changes that). Then its machine failed, \
         and a replica took over."
    )
}

/// What a failure takes. For a recording it is a time, because the benchmark has found it with writes at another rate.
fn loss(row: &Row) -> String {
    let milliseconds = |writes| 1e3 * writes / row.scenario.number_of("rate");
    match mean_loss(row) {
        None => "-".to_owned(),
        Some(0.0) => "nothing".to_owned(),
        Some(writes) if row.scenario.given(WORKLOAD.name).is_some() => {
            format!("{} ms of writes", rounded(milliseconds(writes)))
        }
        Some(..1.5) => "about 1 write".to_owned(),
        Some(writes) => format!("about {writes:.0} writes"),
    }
}

fn table(rows: &[Row], columns: &[(&str, &str)]) -> Table {
    let mut header = vec![""];
    header.extend(columns.iter().map(|(heading, _)| *heading));
    header.push("the failure lost");

    let mut table = Table::new(&header);
    for row in rows {
        let mut cells = vec![name_cell(row)];
        cells.extend(columns.iter().map(|(_, label)| figure(row, label)));
        cells.push(loss(row));
        table.row(cells);
    }
    table
}

fn explanation(rows: &[Row]) -> Vec<String> {
    let is_measured = |ack: &str| rows.iter().any(|row| has_ack(row, ack));
    let modes = MODES.iter().filter(|(ack, _)| is_measured(ack));
    let modes = Vec::from_iter(modes.map(|(_, text)| format!("{text}."))).join(" ");

    let mut columns =
        "The times of a write and of a read are medians, from sending it to its reply.".to_owned();
    if rows[0].scenario.given(WORKLOAD.name).is_none() {
        columns += " The lag is the time until a replica has a write.";
    }
    let mut remark = |applies: &dyn Fn(&Row) -> bool, text: &str| {
        let names = Vec::from_iter(
            rows.iter()
                .filter(|row| applies(row))
                .map(|row| row.system.as_str()),
        );
        if !names.is_empty() {
            columns += &format!(" {} {text}.", listed(&names, "and"));
        }
    };
    remark(
        &|row| !is_safe(row) && mean_loss(row) == Some(0.0),
        "lost nothing here, but without a guarantee",
    );
    remark(
        &|row| has_ack(row, LOG) && row.scenario.given("broker").is_none(),
        "ran with an emulated broker",
    );
    remark(
        &|row| row.has_note(UNDELAYED),
        "had no added delay, so its lag and loss do not compare",
    );
    remark(
        &|row| row.metric(LOST).is_none(),
        "had no replicas, because no server can follow that link",
    );
    vec![modes, columns]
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
            (("all", [1.8, 2.0, 1.0, 0.0]), "Use quorum", "a write takes 0.10 ms instead of 2.0, but a failure of the primary loses about 2 writes"),
            ((LEASE, [2.0, 2.0, 1.0, 0.0]), "Use quorum", "# For async instead: replication-mode async"),
            ((LEASE, [2.0, 0.1, 1.0, 0.0]), "Use lease", "replication-mode quorum replication-copies 3 quorum-lease-ms 500"),
            ((LEASE, [2.0, 0.1, 1.0, 0.0]), "Use lease", "a read takes 0.10 ms instead of 2.0. It needs clocks"),
            (("wait", [1.5, 0.1, 1.0, 0.0]), "Use quorum", "wait lost nothing here, but without a guarantee"),
            ((LOG, [0.05, 0.1, 5.0, 7.0]), "Use async", "log ran with an emulated broker"),
            (("mine", [0.05, 0.1, 1.0, 2.0]), "Use mine", "a write takes 0.050 ms"),
        ];
        for (third, advice, part) in cases {
            let text = text_of(screen, &rows(&[third, ASYNC, QUORUM]));
            assert!(text.contains(advice) && text.contains(part), "{text}");
        }
    }

    #[test]
    fn mix_of_a_recording_decides_on_the_lease() {
        for (mean, advice) in [(2.0, "Use quorum"), (0.5, "Use lease")] {
            let mut rows = rows(&[QUORUM, (LEASE, [2.0, 0.1, 1.0, 0.0])]);
            for (row, mean) in rows.iter_mut().zip([2.0, mean]) {
                (0..8).for_each(|_| row.lower_is_better(MEAN_LATENCY, mean));
            }
            assert!(text_of(screen, &rows).starts_with(advice));
        }
    }

    #[test]
    fn one_stall_does_not_hide_the_gain_of_a_lease() {
        let mut rows = rows(&[QUORUM, (LEASE, [2.0, 0.1, 1.0, 0.0])]);
        for lease in [1.3, 1.3, 1.3, 1.3, 1.3, 1.3, 1.3, 2.1] {
            rows[0].lower_is_better(MEAN_LATENCY, 2.0);
            rows[1].lower_is_better(MEAN_LATENCY, lease);
        }
        let text = text_of(screen, &rows);
        assert!(text.starts_with("Use lease"), "{text}");
        assert!(text.contains("a read takes 0.10 ms"), "{text}");
    }

    #[test]
    fn one_loss_noise_or_an_unfaithful_replay_prevent_the_advice() {
        let mut lossy = rows(&[ASYNC, QUORUM]);
        lossy[1].lower_is_better(LOST, 1.0);
        assert!(!text_of(screen, &lossy).contains("Use "));

        let mut noisy = rows(&[ASYNC, QUORUM]);
        noisy[0].metrics[0].values[..3].fill(9.0);
        assert!(text_of(screen, &noisy).contains("did not show that async is any faster"));

        noisy[0].invalidate("the replay is not faithful");
        assert!(text_of(screen, &noisy).starts_with("No verdict: some results are invalid"));
    }
}
