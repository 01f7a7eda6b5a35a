//! The screen of `replication`: the mode for each failure that a write must survive, and what that costs.
//!
//! Invariant: a mode counts as safe only if its shard is linearizable. A few failures without a loss prove nothing.

use crate::benchmarks::replication::link::LINK_ACK;
use crate::benchmarks::replication::modes::{
    LAG, LATENCY, LOST, MEAN_LATENCY, RATE, READ_LATENCY, THROUGHPUT, has_other_load,
};
use crate::experiment::replay;
use crate::load::recorded::MEMBERS;
use crate::parameters::Scenario;
use crate::plugins::{DURABLE, LEASE, LOG, WAIT};
use crate::record::{Metric, Row, Section, distinct};
use crate::report::Table;
use crate::report::screen::baseline::{
    Baseline, WORTH_A_CHANGE_PERCENT, in_fixed_order, saves_enough,
};
use crate::report::screen::ranking::{Intervals, TOO_FEW_ROUNDS, bars, cost_ratio, is_ahead};
use crate::report::screen::{
    Advice, Screen, directives_of, figure, listed, name_cell, with_short_names,
};
use crate::server::replicas::{LINEARIZABLE, UNDELAYED};
use crate::server::{ACK, BROKER, DELAY, Kind, REPLICAS, ack};

const WRITE: (&str, Metric) = ("write (ms)", LATENCY);
const READ: (&str, Metric) = ("read (ms)", READ_LATENCY);
const BUILT_IN_COLUMNS: [(&str, Metric); 3] = [WRITE, READ, ("replica lag (ms)", LAG)];
/// The lag comes from the benchmark's own writes, so another load has none.
const OTHER_LOAD_COLUMNS: [(&str, Metric); 3] =
    [WRITE, READ, ("average request (ms)", MEAN_LATENCY)];
/// Only outside links have these.
const LINK_COLUMNS: [(&str, Metric); 2] = [("link ack (ms)", LINK_ACK), ("writes/s", THROUGHPUT)];

/// What a server does without a configuration, and the usual way to lose no write.
const DEFAULTS: [&str; 2] = ["async", "quorum"];

const ONLY_LINKS: &str = "No verdict: links are for experiments, and promise nothing about reads, restarts or failovers.";
const ABOUT_LINKS: &str = "A link alone does not delay replies. With LINK+MODE, the reply to a write waits until the link \
    has acknowledged it. The link ack is the median time until then, and writes/s is the throughput without a limit on the \
    rate. Both come from SETs, also with another load. Lost writes are measured only if a server can follow the link.";
const WITHOUT_DURABLE: &str = "These setups have no AOF, so a power failure of all servers loses acknowledged writes. \
    The mode durable prevents that, but this run has not measured it, or its disk was too slow.";
const ABOUT_HOSTS: &str = "A block replaces your present lines for replication, including replicaof and quorum-members. HOST1 and the \
    like stand for your servers. On separate machines, they also need a password: see docs/operations/failover.md.";

/// When each mode acknowledges a write.
const MODES: [(&str, &str); 7] = [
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
    (
        DURABLE,
        "durable is quorum with an fsync of each write and with elections. Only it has an AOF here",
    ),
    (WAIT, "wait is async with the command WAIT after each write"),
    (
        LOG,
        "log is async through a message broker, for many or distant readers",
    ),
];

pub(super) fn screen(section: &Section) -> Option<Screen> {
    let [scenario] = distinct(section.rows.iter().map(|row| &row.scenario))[..] else {
        return None;
    };
    // In a closed loop, each mode runs at another load.
    if scenario.get(RATE) == 0 {
        return None;
    }

    let rows = with_short_names(section, "ack");
    let baseline = Baseline::new(section, &rows, ACK.name, recorded_mode(section), &DEFAULTS);
    let advice = advice(
        section,
        &in_fixed_order(section, &rows, ACK.name),
        &baseline,
    );
    let advice = baseline.checked(advice, &rows);
    let mut explanation = explanation(&rows);
    explanation.push(baseline.rule("of the latency"));
    explanation.extend((!advice.choices.is_empty()).then(|| ABOUT_HOSTS.to_owned()));

    let mut columns = if has_other_load(scenario) {
        OTHER_LOAD_COLUMNS.to_vec()
    } else {
        BUILT_IN_COLUMNS.to_vec()
    };
    columns.extend(LINK_COLUMNS);
    columns.retain(|&(_, metric)| rows.iter().any(|row| row.series(metric).is_some()));
    let chart = if has_other_load(scenario) {
        vec![("Time of an average request (ms)", MEAN_LATENCY)]
    } else {
        vec![
            ("Time of a write (ms)", LATENCY),
            ("Time of a read (ms)", READ_LATENCY),
        ]
    };
    Some(Screen {
        caption: caption(section, scenario, &rows),
        course: "",
        table: table(&rows, &columns, &baseline),
        explanation,
        intervals: Intervals::of(&rows, &advice, &columns),
        chart: chart
            .iter()
            .map(|&(title, metric)| bars(title, &rows, (metric, 1.0), &advice))
            .collect(),
        advice,
        rows,
    })
}

/// The name of the row for the recorded server's directives, if they are known.
fn recorded_mode(section: &Section) -> Option<String> {
    let value = |name| section.recorded_directives.get(name).map(String::as_str);
    let has_members = value(MEMBERS).is_some_and(|count| count != "0");
    let is_synced = value("appendonly") == Some("yes") && value("appendfsync") == Some("always");
    let has_lease = value("quorum-lease-ms").is_some_and(|length| length != "0");
    let mode = match value("replication-mode")? {
        "quorum" if has_members && is_synced => DURABLE,
        "quorum" if has_lease => LEASE,
        mode => mode,
    };
    Some(mode.to_owned())
}

fn has_ack(row: &Row, ack: &str) -> bool {
    row.settings.text(ACK) == ack
}

fn has_outside_link(row: &Row) -> bool {
    row.series(LINK_ACK).is_some()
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
    let losses = &row.series(LOST)?.values;
    Some(losses.iter().sum::<f64>() / losses.len() as f64)
}

/// The figure in which `row` is notably faster than `other`. For another load, the mix of its reads and writes must gain too.
fn gain(row: &Row, other: &Row) -> Option<Metric> {
    // A single stall can spoil the mean of a round, so the medians may supply the certainty.
    let metrics: &[_] = match cost_ratio(row, other, MEAN_LATENCY) {
        Some(_) if saves_enough(row, other, MEAN_LATENCY) => return Some(MEAN_LATENCY),
        Some(mix) if 100.0 * (1.0 - mix.estimate) < WORTH_A_CHANGE_PERCENT => return None,
        _ => &[LATENCY, READ_LATENCY],
    };
    let loses = metrics
        .iter()
        .any(|&metric| saves_enough(other, row, metric));
    metrics
        .iter()
        .copied()
        .find(|&metric| !loses && saves_enough(row, other, metric))
}

/// Of the rows that meet a need: the baseline or else the `usual` mode, unless another is faster, and neither lags nor loses more.
fn best<'a>(
    rows: &'a [Row],
    meets_need: impl Fn(&Row) -> bool,
    usual: &str,
    baseline: &Baseline<'_>,
) -> Option<&'a Row> {
    let mut rows = Vec::from_iter(
        rows.iter()
            .filter(|row| is_candidate(row) && meets_need(row)),
    );
    rows.sort_by_key(|row| (!baseline.is(row), !has_ack(row, usual)));
    rows.into_iter().reduce(|best, row| {
        let mut costs = [LAG, LOST].into_iter();
        // `all` is behind in availability, which is not measured here.
        let loses = has_ack(row, "all")
            || (!is_safe(row) && costs.any(|metric| is_ahead(best, row, metric)));
        if gain(row, best).is_some() && !loses {
            row
        } else {
            best
        }
    })
}

/// Such as "a read takes 0.1 ms instead of 2.3 ms".
fn contrast(row: &Row, other: &Row, metric: Metric) -> String {
    let request = match metric {
        MEAN_LATENCY => "an average request",
        READ_LATENCY => "a read",
        _ => "a write",
    };
    format!(
        "{request} takes {} ms instead of {} ms",
        figure(row, metric),
        figure(other, metric)
    )
}

/// A line for each need, from the strongest guarantee to the weakest.
fn advice(section: &Section, rows: &[Row], baseline: &Baseline<'_>) -> Advice {
    let is_durable = |row: &Row| has_ack(row, DURABLE);
    if rows.iter().all(has_outside_link) {
        return Advice::without_verdict(ONLY_LINKS);
    }
    // The invalid mode might have been the right one. A disk that is too slow for durable or a link says nothing about the others.
    if rows
        .iter()
        .any(|row| row.flaw().is_some() && !is_durable(row) && !has_outside_link(row))
    {
        return Advice::without_verdict(
            "No verdict: some results are invalid or overloaded, for the reasons below.",
        );
    }
    let durable = best(
        rows,
        |row| is_safe(row) && is_durable(row),
        DURABLE,
        baseline,
    );
    let safe = best(
        rows,
        |row| is_safe(row) && !is_durable(row),
        "quorum",
        baseline,
    );
    let fast = best(
        rows,
        |row| !is_safe(row) && !is_durable(row),
        "async",
        baseline,
    );
    let Some(safer) = safe.or(durable) else {
        return Advice::without_verdict(match fast {
            Some(_) => "None of these modes guarantees that an acknowledged write survives.",
            None => TOO_FEW_ROUNDS,
        });
    };

    let mut advice = Advice::default();
    let mut recommend = |row: &Row, need: &str, remarks: String| {
        let text = format!("{need}, {}.{remarks}", baseline.choose(row));
        advice.recommend(&row.system, text, directives(section, row));
    };
    if let Some(row) = durable {
        let need = "To lose no acknowledged write, even if all servers lose power";
        recommend(
            row,
            need,
            " The quorum-members replace a failed primary by themselves.".to_owned(),
        );
    }
    if let Some(row) = safe {
        let quorum = rows.iter().find(|row| has_ack(row, "quorum"));
        let mut remarks = durable.map_or_else(String::new, |durable| advantage(row, durable));
        remarks += &quorum.map_or_else(String::new, |quorum| advantage(row, quorum));
        if has_ack(row, LEASE) {
            remarks += " It needs clocks that run at a steady rate.";
        }
        remarks += " You must fail over by hand, because Sentinel does not manage this mode.";
        recommend(
            row,
            "To lose no acknowledged write if one server fails",
            remarks,
        );
    }
    if let Some(row) = fast {
        let risk = match mean_loss(row) {
            Some(0.0) => " Nothing guarantees that a write survives.".to_owned(),
            _ => format!(" The failure here lost {}.", loss(row)),
        };
        recommend(
            row,
            "If a failover may lose the latest writes",
            advantage(row, safer) + &risk,
        );
    }
    if durable.is_none() {
        advice.conclusion.push(WITHOUT_DURABLE.to_owned());
    }
    advice
}

/// A sentence on how much faster `row` is than `other`, after a space. Empty unless that is certain and notable.
fn advantage(row: &Row, other: &Row) -> String {
    gain(row, other).map_or_else(String::new, |metric| {
        format!(
            " Compared with {}, {}.",
            other.system,
            contrast(row, other, metric)
        )
    })
}

fn directives(section: &Section, row: &Row) -> Vec<String> {
    let mode = row.settings.find(ACK);
    let selecting =
        mode.map(|mode| ack::directives(mode, row.scenario.get(REPLICAS).unwrap_or(ack::REPLICAS)));
    [
        directives_of(section, row, &[]),
        selecting.unwrap_or_default(),
    ]
    .concat()
}

fn caption(section: &Section, scenario: &Scenario, rows: &[Row]) -> String {
    let [rate, replicas, delay] = [
        scenario.text(RATE),
        scenario.text(REPLICAS),
        scenario.text(DELAY),
    ];
    let load = match replay::caption(section) {
        Some(replayed) => replayed.to_owned(),
        None if has_other_load(scenario) => {
            format!("Clients sent {rate} requests of your load per second.")
        }
        None => format!("Clients sent {rate} writes per second."),
    };
    if rows.iter().all(has_outside_link) {
        return format!("{load} `delay` does not apply to a link.");
    }
    format!(
        "{load} The primary had {replicas} replicas, each {delay} ms away (`delay` changes that). Then its machine failed, \
         and a replica took over."
    )
}

/// What a failure takes. For another load it is a time, because the benchmark has found it with writes at another rate.
fn loss(row: &Row) -> String {
    let milliseconds = |writes| 1e3 * writes / f64::from(row.scenario.get(RATE));
    match mean_loss(row) {
        None => "not measured".to_owned(),
        Some(0.0) => "nothing".to_owned(),
        Some(writes) if has_other_load(&row.scenario) => {
            format!("the last {} ms", milliseconds(writes).ceil())
        }
        Some(..1.5) => "about 1 write".to_owned(),
        Some(writes) => format!("about {writes:.0} writes"),
    }
}

fn table(rows: &[Row], columns: &[(&str, Metric)], baseline: &Baseline<'_>) -> Table {
    let mut header = vec!["", "the failure lost"];
    header.extend(columns.iter().map(|(heading, _)| *heading));

    let mut table = Table::new(&header);
    for row in rows {
        let mut cells = vec![baseline.marked(&name_cell(row)), loss(row)];
        cells.extend(columns.iter().map(|&(_, metric)| figure(row, metric)));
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
    let has_lag = rows.iter().any(|row| row.series(LAG).is_some());
    if has_lag && !has_other_load(&rows[0].scenario) {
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
        &|row| has_ack(row, LOG) && row.scenario.get(BROKER).is_none(),
        "ran with an emulated broker",
    );
    remark(
        &|row| row.has_note(UNDELAYED) && !rows.iter().all(has_outside_link),
        "ran without `delay`, so those figures do not compare with the others",
    );

    let mut paragraphs = vec![modes, columns];
    paragraphs.extend(
        rows.iter()
            .any(has_outside_link)
            .then(|| ABOUT_LINKS.to_owned()),
    );
    paragraphs.retain(|paragraph| !paragraph.is_empty());
    paragraphs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::{SATURATED_ROUNDS, row};
    use crate::report::screen::testing::{disturbed, recorded, text_in, text_of};

    /// A mode, with its write latency, read latency, lag and loss.
    type Measured = (&'static str, [f64; 4]);

    const ASYNC: Measured = ("async", [0.1, 0.1, 1.0, 2.0]);
    const QUORUM: Measured = ("quorum", [2.0, 2.0, 1.0, 0.0]);

    fn rows(measured: &[Measured]) -> Vec<Row> {
        let rows = measured.iter().map(|&(ack, values)| {
            let mut row = row("rate=2k replicas=2 delay=1", ack, "", &[]);
            row.settings.push("ack", ack);
            for (metric, value) in [LATENCY, READ_LATENCY, LAG, LOST].into_iter().zip(values) {
                (0..8).for_each(|_| row.put(metric, value));
            }
            if ["quorum", "all", LEASE, DURABLE].contains(&ack) {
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
            (("all", [1.5, 2.0, 1.0, 0.0]), "use quorum", "keep async, the default. Compared with quorum, a write takes 0.10 ms instead of 2.0 ms. \
                The failure here lost about 2 writes."),
            ((LEASE, [2.0, 1.85, 1.0, 0.0]), "use quorum", "These setups have no AOF"),
            ((LEASE, [2.0, 0.1, 1.0, 0.0]), "use lease", "replication-mode quorum replication-copies 3 quorum-lease-ms 500"),
            ((LEASE, [2.0, 0.1, 1.0, 0.0]), "use lease", "a read takes 0.10 ms instead of 2.0 ms. It needs clocks"),
            ((DURABLE, [3.0, 2.0, 1.0, 0.0]), "lose power, use durable", "HOST3:6379 appendonly yes appendfsync always # quorum"),
            (("wait", [1.5, 0.1, 1.0, 0.0]), "use quorum", "wait lost nothing here, but without a guarantee"),
            ((LOG, [0.05, 0.1, 5.0, 7.0]), "keep async", "log ran with an emulated broker"),
            (("mine", [0.05, 0.1, 1.0, 2.0]), "use mine", "a write takes 0.050 ms"),
        ];
        for (third, advice, part) in cases {
            let text = text_of(screen, &rows(&[third, ASYNC, QUORUM]));
            assert!(text.contains(advice) && text.contains(part), "{text}");
        }
    }

    #[test]
    fn the_present_mode_stays_among_equals_and_a_disturbed_run_has_no_verdict() {
        let section = recorded(&[("replication-mode", "quorum"), ("quorum-lease-ms", "500")]);
        let text = text_in(section, screen, &rows(&[QUORUM, (LEASE, QUORUM.1)]));
        assert!(text.contains("keep lease, your present setup"), "{text}");

        for (members, advice) in [("0", "use durable"), ("3", "keep durable")] {
            let section = recorded(&[
                ("replication-mode", "quorum"),
                ("appendonly", "yes"),
                ("appendfsync", "always"),
                (MEMBERS, members),
            ]);
            let text = text_in(section, screen, &rows(&[QUORUM, (DURABLE, QUORUM.1)]));
            assert!(text.contains(advice), "{text}");
        }

        let text = text_in(
            disturbed(),
            screen,
            &rows(&[QUORUM, (LEASE, [2.0, 0.1, 1.0, 0.0])]),
        );
        assert!(
            text.starts_with("No verdict, because other programs"),
            "{text}"
        );
    }

    #[test]
    fn a_link_is_never_advised_and_does_not_spoil_the_verdict() {
        let mut rows = rows(&[("mine+link", [0.01, 0.01, 0.01, 0.0]), ASYNC, QUORUM]);
        rows[0].put(LINK_ACK, 0.01);
        rows[0].note(UNDELAYED);
        let text = text_of(screen, &rows);
        assert!(
            text.contains("use quorum") && !text.contains("use mine"),
            "{text}"
        );
        assert!(text.contains("mine+link ran without `delay`"), "{text}");
        assert!(text_of(screen, &rows[..1]).starts_with(ONLY_LINKS));

        rows[0].invalidate("the offered load was not sustained");
        assert!(text_of(screen, &rows).contains("use quorum"));
    }

    #[test]
    fn the_block_for_wait_says_what_the_application_must_do() {
        let text = text_of(screen, &rows(&[(WAIT, [1.5, 0.1, 1.0, 0.0]), QUORUM]));
        assert!(
            text.contains("# wait # The application must send WAIT 1"),
            "{text}"
        );
    }

    #[test]
    fn an_overloaded_mode_prevents_the_verdict() {
        let mut rows = rows(&[ASYNC, QUORUM]);
        rows[1].put(SATURATED_ROUNDS, 4.0);
        assert!(text_of(screen, &rows).starts_with("No verdict"));
    }

    #[test]
    fn a_slow_disk_withholds_only_the_durable_shard() {
        let mut rows = rows(&[(DURABLE, QUORUM.1), QUORUM]);
        rows[0].invalidate("the offered load was not sustained");
        let text = text_of(screen, &rows);
        assert!(
            text.starts_with("To lose no acknowledged write if one server fails")
                && text.contains("no AOF"),
            "{text}"
        );
    }

    #[test]
    fn mix_of_a_recording_decides_on_the_lease() {
        for (mean, advice) in [(2.0, "use quorum"), (0.5, "use lease")] {
            let mut rows = rows(&[QUORUM, (LEASE, [2.0, 0.1, 1.0, 0.0])]);
            for (row, mean) in rows.iter_mut().zip([2.0, mean]) {
                (0..8).for_each(|_| row.put(MEAN_LATENCY, mean));
            }
            assert!(text_of(screen, &rows).contains(advice));
        }
    }

    #[test]
    fn one_stall_does_not_hide_the_gain_of_a_lease() {
        let mut rows = rows(&[QUORUM, (LEASE, [2.0, 0.1, 1.0, 0.0])]);
        for lease in [1.3, 1.3, 1.3, 1.3, 1.3, 1.3, 1.3, 2.1] {
            rows[0].put(MEAN_LATENCY, 2.0);
            rows[1].put(MEAN_LATENCY, lease);
        }
        let text = text_of(screen, &rows);
        assert!(text.contains("use lease"), "{text}");
        assert!(text.contains("a read takes 0.10 ms"), "{text}");
    }

    #[test]
    fn one_loss_noise_or_an_unfaithful_replay_prevent_the_advice() {
        let mut lossy = rows(&[ASYNC, QUORUM]);
        lossy[1].put(LOST, 1.0);
        assert!(!text_of(screen, &lossy).contains("use quorum"));

        let mut noisy = rows(&[ASYNC, QUORUM]);
        noisy[0].metrics[0].values[..3].fill(9.0);
        assert!(!text_of(screen, &noisy).contains("a write takes"));

        noisy[0].invalidate("the replay is not faithful");
        assert!(text_of(screen, &noisy).starts_with("No verdict: some results are invalid"));
    }

    #[test]
    fn no_order_of_equal_modes_changes_the_advice() {
        use crate::report::screen::testing::advice_in_any_order;

        let rows = rows(&[
            ASYNC,
            (WAIT, ASYNC.1),
            QUORUM,
            (LEASE, QUORUM.1),
            ("all", QUORUM.1),
        ]);
        let advice = advice_in_any_order(screen, &rows);
        assert!(
            advice.contains("use quorum.") && advice.contains("keep async"),
            "{advice}"
        );
        assert!(
            advice_in_any_order(screen, &rows[3..]).contains("the default has no valid result")
        );
    }
}
