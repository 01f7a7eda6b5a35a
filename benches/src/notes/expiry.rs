//! An expiry storm: the stall of sampled and of ordered expiry, with and without TTL jitter.

use anyhow::{Context as _, Result, ensure};

use super::demonstrations::expiry;
use super::peers::backend_name;
use super::results::{median_round, rounded};
use super::{Exercise, Figure, Lesson, Peers, Results, Sizing, Verdict};
use crate::benchmarks::expiry::{DELETED, JITTER, PREEMPTED, STALE, STALL};
use crate::record::over_time::MAX;
use crate::record::row::MAX_LATENCY;
use crate::record::{Metric, Row};
use crate::report::timeline::{Lane, Lanes, Segment, TimeScale, Tone};

pub(super) static LESSON: Lesson = Lesson {
    name: "expiry",
    title: "When many keys expire at once",
    question: "Why can expiring keys slow down clients that never touch them?",
    explanation: &[
        "Suppose that an application caches 50,000 pages at noon, each with a **time to live** (TTL) of one hour. At \
         one o'clock, they all expire at once. The server must find and delete them to get its memory back. The one \
         thread that runs commands also does this work, so every client waits meanwhile. A stall of 25 ms is enough to \
         make clients with a timeout of 10 ms give up and disconnect.",
        "Redis finds expired keys by **sampling**. Ten times a second, the server checks 20 keys that have a TTL, and \
         deletes the expired ones. If more than a tenth of them had expired, there are probably many more, so it \
         checks another 20. It keeps going for up to 25 ms. Before version 6, Redis chose the keys at random, and the \
         threshold was a quarter. Dovetail's sampling, which the diagram shows, follows that classic rule.",
        "There are two ways to shorten the wait. The application can add a random amount, called **jitter**, to each \
         TTL, so that keys written together do not expire together. Or the server can keep the keys **ordered** by \
         expiry time. It then knows which keys are due, and deletes a few at a time, serving clients in between. \
         Dovetail does this by default.",
    ],
    diagram: include_str!("../../../docs/figures/lesson-expiry.svg"),
    listing: None,
    experiment: "{keys} keys expire, first all in the same millisecond, and then spread over {jitter} seconds. \
        Meanwhile a client keeps reading another key, and we record how long it waits for each reply. Dovetail runs \
        once with sampling and once with ordered expiry.",
    caption: "Time runs from left to right, on a different scale in each half. The taller a spike, the longer the \
        client waited at that moment. On the right are the tallest spike, and the most CPU time that the server used \
        during any one wait.",
    why: &[
        "**Sampling without jitter** gives one tall spike. Every sample is full of expired keys, so the loop runs \
         until they are gone or its 25 ms are used up. The spike can come up to 0.1 s after the keys expire, because \
         the loop starts only ten times a second.",
        "**Sampling with jitter** gives many smaller spikes, but helps less than you might expect. At first only a \
         few keys have expired, so a sample finds few of them and the loop stops at once. Expired keys pile up for a \
         second or two, until they fill more than a quarter of a sample. Then the loop deletes them in bursts.",
        "**Ordered expiry** returns to the clients after about 0.2 ms of work, so it needs no jitter. If its row \
         still has a spike of several milliseconds, compare that with the server's CPU time on the right. If that \
         is much shorter, the server was not running, probably because the machine was busy with something else.",
        "**Redis** gains less from jitter, because it goes on down to a tenth, and its samples are not random. It \
         walks through its table of TTLs in order, and continues where it has stopped. The keys ahead are those that \
         it has not checked for the longest time, so one sample after the other has enough expired keys, and it \
         clears much of the pile in one burst. In return, fewer expired keys stay in memory (\"max stale keys\" in \
         the tables).",
    ],
    demonstrations: &[&expiry::LAZY],
    exercise: Exercise {
        task: "Sampling runs `hz` times a second, and may use a quarter of the time. Predict the longest stall with \
            `hz` at 100 instead of 10. Does the server have less work then?",
        commands: &[
            "dovetail-bench expiry server=dovetail expiry-cycle=sampled hz=10,100 jitter=0 keys=300k --rounds 1",
        ],
        answer: "The stall falls from about 25 ms to about 2.5 ms. The server still has to delete every key. The work \
            is only cut into smaller pieces, with clients served in between.",
    },
    code: &[
        (
            "Both methods: `expiry-cycle sampled` and `ordered`",
            "engine/core/src/expire.rs",
        ),
        (
            "The index of expiry times",
            "engine/memory/src/expire_times.rs",
        ),
    ],
    method: "The chart and the result show how long the client waited, including any moment in which the machine ran \
        something else. Each spike is the slowest reply within 10 ms. Both use the round with the median longest \
        wait; of six rounds, that is the fourth shortest. The stall in the tables counts only the CPU time that the \
        server used while one `GET` waited, and is the median of all rounds. A fast machine gets more keys, so that \
        deleting them takes about as long as the 25 ms that sampling may use.",
    command: "expiry server=dovetail expiry-cycle=sampled,ordered jitter=0,3 keys=50k seconds=0.05",
    sizing: Some(Sizing {
        case: "expiry-cycle=sampled jitter=0",
        // A busy machine cuts the CPU time of a cycle short, and would look like a fast one.
        metric: LONGEST_WAIT,
        // Enough work to use up the time limit of one cycle.
        least: 25.0,
    }),
    full_command: "expiry expiry-cycle=sampled,ordered jitter=0,30 keys=300k",
    peers: Peers::One,
    seconds: 3.9,
    figure: Figure::Timeline(timeline),
    table: &[STALL, DELETED, STALE],
    verdict,
    peer_result,
};

/// A wait of this many milliseconds counts as a stall. It is some hundred times that of a normal GET.
const STALL_MS: f64 = 5.0;

/// The metric with the longest time that a GET took in a round, by the client's clock.
const LONGEST_WAIT: Metric = MAX_LATENCY;

fn timeline(results: &Results<'_>) -> Lanes {
    let title = |row: &Row| match row.scenario.text(JITTER) {
        "0" => "No jitter: all keys expire at once".to_owned(),
        seconds => format!("Jitter: the keys expire over {seconds} s"),
    };
    Lanes {
        axis: "seconds since the first key expired",
        time_scale: TimeScale::PerGroup,
        legend: &[
            (Tone::Bad, "time that a client waits for a reply"),
            (Tone::Idle, "period in which the keys expire"),
        ],
        groups: results.lanes_by(JITTER, title, lane),
    }
}

fn lane(row: &Row) -> Option<Lane> {
    if row.invalid.is_some() {
        return None;
    }
    let round = median_round(row, LONGEST_WAIT)?;
    let intervals = row.over_time.get(round)?.intervals.iter();
    let stall = rounded(*row.rounds(STALL).get(round)?);
    let during_expiry = intervals.filter(|interval| interval.end_second >= 0.0);
    Some(Lane {
        name: backend_name(row, "expiry-cycle"),
        outcome: format!("longest wait: {} ms", longest_wait(row)?),
        remark: format!("server CPU: {stall} ms"),
        segments: vec![Segment::new(
            0.0,
            row.scenario.get(JITTER).as_secs_f64(),
            Tone::Idle,
        )],
        spikes: during_expiry
            .filter_map(|interval| Some((interval.end_second, interval.get(MAX)? / 1e3)))
            .collect(),
        end_range: None,
    })
}

/// The milliseconds of the tallest spike in the row's lane.
fn longest_wait(row: &Row) -> Option<String> {
    let round = median_round(row, LONGEST_WAIT)?;
    Some(rounded(row.rounds(LONGEST_WAIT)[round]))
}

/// The longest wait of the row that `selector` describes, as the chart shows it.
fn charted_wait(results: &Results<'_>, selector: &str) -> Result<String> {
    // This refuses a row that is invalid or has too few rounds.
    results.sample(selector, LONGEST_WAIT)?;
    let wait = results.selected(selector).find_map(longest_wait);
    wait.context("no wait was recorded")
}

/// Checks that an expiry storm stalls clients, and that jitter and ordered expiry help.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let (_, jitter) = results.extremes(JITTER)?;
    let stall =
        |cycle: &str, jitter: &str| results.sample(&format!("{cycle} jitter={jitter}"), STALL);
    let storm = stall("sampled", "0")?;
    let jittered = stall("sampled", jitter)?;
    let ordered = stall("ordered", "0")?;

    // The limit of 25 ms is wall time, so a server that shares its core does less in a cycle.
    let preempted = results.sample("sampled jitter=0", PREEMPTED)?;
    ensure!(
        preempted.median() < storm.median() / 2.0,
        "other programs took the server's core for {preempted} ms of the storm's longest cycle: use a quiet machine"
    );

    let checks = [
        ("a storm stalls clients", storm.median() >= STALL_MS),
        ("jitter shortens the stall", storm.exceeds(jittered, 1.25)),
        (
            "ordered expiry avoids the stall",
            ordered.median() < STALL_MS && storm.exceeds(ordered, 3.0),
        ),
    ];

    let evidence = format!(
        "In the median round, sampling makes a client wait up to {} ms when all keys expire at once, and up to {} ms \
         with {jitter} s of jitter. With ordered expiry and no jitter, the client waits up to {} ms.",
        charted_wait(results, "sampled jitter=0")?,
        charted_wait(results, &format!("sampled jitter={jitter}"))?,
        charted_wait(results, "ordered jitter=0")?
    );
    Ok(Verdict::of(&checks, evidence))
}

fn peer_result(results: &Results<'_>) -> Result<String> {
    let (_, jitter) = results.extremes(JITTER)?;
    Ok(format!(
        "makes a client wait up to {} ms without jitter, and up to {} ms with it",
        charted_wait(results, "jitter=0")?,
        charted_wait(results, &format!("jitter={jitter}"))?
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::{Support, steady_metrics, steady_row};
    use crate::record::over_time::{Interval, OverTime};

    fn support(storm: f64, jittered: f64, ordered: f64, preempted: f64) -> Option<Support> {
        let row = |scenario, cycle, ms: f64| {
            steady_metrics(scenario, cycle, &[(STALL, ms), (LONGEST_WAIT, ms)])
        };
        let mut rows = [
            row("jitter=0", "sampled", storm),
            row("jitter=1", "sampled", jittered),
            row("jitter=0", "ordered", ordered),
        ];
        rows[0]
            .metrics
            .extend(steady_row("", "", PREEMPTED, preempted).metrics);
        verdict(&Results(&rows)).ok().map(|verdict| verdict.support)
    }

    #[test]
    fn verdict_follows_the_measurements() {
        assert_eq!(support(25.0, 6.0, 0.3, 0.0), Some(Support::Confirmed));
        assert_eq!(support(25.0, 25.0, 0.3, 0.0), Some(Support::Partly));
        assert_eq!(support(0.3, 0.3, 0.3, 0.0), Some(Support::NotConfirmed));
        assert_eq!(support(8.0, 8.0, 0.3, 17.0), None);
    }

    #[test]
    fn label_is_the_height_of_the_tallest_spike() {
        let waits = [100.0, 4.0, 5.0, 1.0, 101.0, 6.0];
        let mut row = crate::record::row::row("jitter=4", "ordered", LONGEST_WAIT, &waits);
        row.metrics.extend(steady_row("", "", STALL, 0.4).metrics);
        for ms in waits {
            let mut interval = Interval::ending_at(1.0);
            interval.put(MAX, 1e3 * ms);
            row.over_time.push(OverTime {
                intervals: vec![interval],
                ..OverTime::default()
            });
        }

        let lane = lane(&row).unwrap();
        assert_eq!(lane.spikes, [(1.0, 6.0)]);
        assert_eq!(lane.outcome, "longest wait: 6.0 ms");
        assert_eq!(lane.remark, "server CPU: 0.42 ms");
    }
}
