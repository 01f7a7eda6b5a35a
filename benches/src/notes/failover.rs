//! Failover by Sentinel: where the time goes between the death of a primary and the next write.

use anyhow::Result;

use super::demonstrations::failover;
use super::results::rounded;
use super::{Exercise, Figure, Lesson, Peers, Results, Verdict, server_name};
use crate::benchmarks::replication::failover::{
    AFTER_DETECTION, DETECTED, DOWNTIME, ELECTED, PROMOTED, SUSPECTED,
};
use crate::benchmarks::replication::sentinels::DOWN_AFTER;
use crate::measure::{Interval, Stats};
use crate::record::{Metric, Row};
use crate::report::timeline::{Lane, Lanes, Segment, TimeScale, Tone};

pub(super) static LESSON: Lesson = Lesson {
    name: "failover",
    title: "Failover with Sentinel",
    question: "The primary dies. How long until clients can write again?",
    explanation: &[
        "Replacing a dead primary with one of its replicas is called a **failover**. In Redis, separate processes \
         called **sentinels** do this. Each sends the primary a `PING` every second. When it has had no reply for a set \
         time, `down-after-milliseconds`, it suspects that the primary is down.",
        "One sentinel could be wrong, for example because its own network is broken. So several must agree. They then \
         elect a leader, which promotes one replica to be the new primary. The leader then points the other \
         replicas at it, with `REPLICAOF`. Clients ask the sentinels for the new address.",
    ],
    diagram: include_str!("../../../docs/figures/lesson-failover.svg"),
    listing: None,
    experiment: "Three sentinels watch a primary with two replicas. We kill the primary, and record each step until a \
        client has written to the new one. Each server runs with its own sentinels.",
    caption: "Each step has its median length. The error bar shows how much the total varies from round to round.",
    why: &[
        "Most of the downtime is deliberate. A dead server looks just like a slow one, so the sentinels have to wait. \
         A shorter timeout gives a faster failover, but also more false alarms.",
        "The servers differ in the steps after the agreement. The sentinels of Redis and Valkey advance on a timer, \
         about ten times a second, and learn that the promotion has worked from a status query that they send once a \
         second. Dovetail's sentinels take each step as soon as the reply to the previous one arrives.",
    ],
    demonstrations: &[
        &failover::PROMOTION,
        &failover::DISCOVERY,
        &failover::MAJORITY,
    ],
    exercise: Exercise {
        task: "Lower the timeout from two seconds to 200 ms. What do you gain? What would then happen to a healthy \
            primary that runs one command for half a second?",
        commands: &["dovetail-bench failover server=dovetail down-after=200,2k --rounds 1"],
        answer: "The downtime falls to a fraction of a second. But a primary cannot answer `PING` while it runs a \
            command, so the sentinels could replace a healthy one.",
    },
    code: &[
        (
            "Agreeing that the primary is down",
            "server/sentinel/src/election/down.rs",
        ),
        ("Electing the leader", "server/sentinel/src/election/mod.rs"),
        (
            "Choosing the replica",
            "server/sentinel/src/group/selection.rs",
        ),
        (
            "The steps of a failover",
            "server/sentinel/src/failover/attempt.rs",
        ),
    ],
    method: "Two of the three sentinels must agree. The primary is killed between two `PING`s, at a different moment \
        in each round. The steps end at the first `+odown` and `+elected-leader` events that a sentinel publishes, and \
        at the first write of a client that tries every 5 ms. All processes run on one machine, with no network delay.",
    command: "failover server=dovetail down-after=1k,3k parallel=yes",
    sizing: None,
    full_command: "failover down-after=1k,5k,30k parallel=yes",
    peers: Peers::Newest,
    seconds: 3.8,
    figure: Figure::Timeline(timeline),
    table: &[
        SUSPECTED,
        DETECTED,
        ELECTED,
        PROMOTED,
        DOWNTIME,
        AFTER_DETECTION,
    ],
    verdict,
    peer_result,
};

/// The metric at which each step ends, and the colour of the step.
const STEPS: [(Metric, Tone); 3] = [
    (DETECTED, Tone::Idle),
    (ELECTED, Tone::Warning),
    (DOWNTIME, Tone::Normal),
];

fn timeline(results: &Results<'_>) -> Lanes {
    let title = |row: &Row| {
        let seconds = f64::from(row.scenario.get(DOWN_AFTER)) / 1e3;
        format!("Timeout of {seconds} s")
    };
    Lanes {
        axis: "seconds since the primary was killed",
        time_scale: TimeScale::Shared,
        legend: &[
            (Tone::Idle, "waiting until two sentinels agree"),
            (Tone::Warning, "electing a leader"),
            (Tone::Normal, "promoting a replica, until the first write"),
        ],
        groups: results.lanes_by(DOWN_AFTER, title, lane),
    }
}

/// The median time from the metric `from` to the metric `to`. The difference of their medians would mostly show the
/// noise of the first step.
fn median_between(row: &Row, from: Metric, to: Metric) -> f64 {
    let pairs = row.rounds(from).iter().zip(row.rounds(to));
    Stats::of(pairs.map(|(from, to)| to - from)).median
}

fn lane(row: &Row) -> Option<Lane> {
    if row.invalid.is_some() {
        return None;
    }
    let mut end = row.get(DETECTED)? / 1e3;
    let mut segments = vec![Segment::new(0.0, end, STEPS[0].1)];
    for pair in STEPS.windows(2) {
        let ((from, _), (to, tone)) = (pair[0], pair[1]);
        let start = end;
        end += median_between(row, from, to) / 1e3;
        segments.push(Segment::new(start, end, tone));
    }

    let interval = Interval::of_median(row.rounds(DOWNTIME));
    Some(Lane {
        name: server_name(row),
        outcome: format!(
            "{} ms after agreeing",
            rounded(median_between(row, DETECTED, DOWNTIME))
        ),
        segments,
        end_range: interval.map(|interval| (interval.low / 1e3, interval.high / 1e3)),
        ..Lane::default()
    })
}

/// The downtime with the longest timeout, and how much of it came after the sentinels had agreed.
fn downtime(results: &Results<'_>) -> Result<String> {
    let (_, long) = results.extremes(DOWN_AFTER)?;
    let selector = format!("down-after={long}");
    let total = results.sample(&selector, DOWNTIME)?.median();
    let row = results.selected(&selector).next();
    let rest = row.map_or(0.0, |row| median_between(row, DETECTED, DOWNTIME));
    Ok(format!(
        "{} s, of which {} ms come after the sentinels agree",
        rounded(total / 1e3),
        rounded(rest)
    ))
}

/// Checks that the detection of the failure takes most of the downtime.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let (short, long) = results.extremes(DOWN_AFTER)?;
    let sample = |after: &str, metric| results.sample(&format!("down-after={after}"), metric);
    let (quick, slow) = (sample(short, DOWNTIME)?, sample(long, DOWNTIME)?);
    let (quickly_detected, detected) = (sample(short, DETECTED)?, sample(long, DETECTED)?);

    let checks = [
        (
            "the downtime grows with down-after-milliseconds",
            slow.exceeds(quick, 1.0),
        ),
        (
            "detection takes most of the downtime",
            2.0 * detected.median() > slow.median()
                && 2.0 * quickly_detected.median() > quick.median(),
        ),
    ];

    let evidence = format!(
        "With the longer timeout, clients cannot write for {}.",
        downtime(results)?
    );
    Ok(Verdict::of(&checks, evidence))
}

fn peer_result(results: &Results<'_>) -> Result<String> {
    Ok(format!("is down for {}", downtime(results)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::{Support, steady_metrics};

    /// The verdict if detection takes this share of `down-after`, and the rest takes `rest` milliseconds.
    fn support(share: f64, rest: f64) -> Support {
        let rows = [500.0, 2000.0].map(|after: f64| {
            let metrics = [(DETECTED, share * after), (DOWNTIME, share * after + rest)];
            steady_metrics(&format!("down-after={after}"), "x", &metrics)
        });
        verdict(&Results(&rows)).unwrap().support
    }

    #[test]
    fn verdict_follows_the_measurements() {
        assert_eq!(support(1.0, 20.0), Support::Confirmed);
        assert_eq!(support(1.0, 1500.0), Support::Partly);
        assert_eq!(support(0.0, 1500.0), Support::NotConfirmed);
    }
}
