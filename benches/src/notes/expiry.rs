//! An expiry storm: the stall of sampled and of ordered expiry, with and without TTL jitter.

use anyhow::{Result, ensure};

use super::peers::backend_name;
use super::results::{median_round, rounded};
use super::{Figure, Lesson, Peers, Results, Verdict};
use crate::benchmarks::expiry::{DELETED, LATENCY_CURVE, PREEMPTED, STALE, STALL};
use crate::record::Row;
use crate::report::timeline::{Lane, Lanes, Segment, Tone};

pub(super) static LESSON: Lesson = Lesson {
    name: "expiry",
    title: "When many keys expire at once",
    question: "Why can expiring keys slow down clients that never touch them?",
    explanation: &[
        "A key can have a **time to live** (TTL), after which it expires. The server deletes an expired key when a \
         client asks for it, but it must also find the ones that nobody asks for.",
        "The classic method is **sampling**. Ten times a second, the server checks 20 random keys that have a TTL, \
         and deletes the expired ones. If more than a quarter had expired, it checks another 20, and so on for up to 25 \
         ms. The one thread that runs commands does this work, so every client waits.",
        "There are two remedies. The application can add a random amount, called **jitter**, to each TTL, so that \
         keys written together do not expire together. Or the server can keep the keys **ordered** by expiry time, and \
         delete them in very short slices, as Dovetail does by default.",
    ],
    diagram: include_str!("../../../docs/figures/lesson-expiry.svg"),
    listing: None,
    experiment: "50,000 keys expire, either in the same millisecond or spread over four seconds. Meanwhile a client \
        keeps reading another key, and we record how long it waits for each reply.",
    caption: "Each spike is the slowest reply within 10 ms, in the median round. On the right: the longest stall, as \
        the median of all rounds.",
    why: &[
        "Without jitter, every sample is full of expired keys, so the loop runs until they are gone or its 25 ms are \
         used up. With jitter, few keys expire between two cycles, and the same work is done in many small pieces.",
        "Jitter does not remove the spikes, and it has to be long to help. Sampling lets expired keys pile up until \
         they are a large share of all keys with a TTL, and then deletes them in bursts. With only about a second of \
         jitter, these bursts are still about half as long as the stall without any.",
        "Ordered expiry never has to search, and returns to the clients after at most 0.2 ms of work, so it needs no \
         jitter. Current versions of Redis and Valkey use a refined form of sampling, with the same limit of 25 ms.",
    ],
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
    method: "The spikes are wall-clock times, so they include any moment in which the operating system ran something \
        else. The stall in the result and the tables counts only the CPU time that the server used while one `GET` \
        waited.",
    command: "expiry server=dovetail expiry-cycle=sampled,ordered jitter=0,4 keys=50k seconds=0.05",
    full_command: "expiry expiry-cycle=sampled,ordered jitter=0,30 keys=300k",
    peers: Peers::One,
    seconds: 4.9,
    figure: Figure::Timeline(timeline),
    table: &[STALL, DELETED, STALE],
    verdict,
    peer_result,
};

/// A wait of this many milliseconds counts as a stall. It is some hundred times that of a normal GET.
const STALL_MS: f64 = 5.0;

fn timeline(results: &Results<'_>) -> Lanes {
    let title = |row: &Row| match row.scenario.text_of("jitter") {
        "0" => "No jitter: all keys expire at once".to_owned(),
        seconds => format!("Jitter: the keys expire over {seconds} s"),
    };
    Lanes {
        axis: "seconds since the first key expired",
        legend: &[
            (Tone::Bad, "time that a client waits for a reply"),
            (Tone::Idle, "period in which the keys expire"),
        ],
        groups: results.lanes_by("jitter", title, lane),
    }
}

fn lane(row: &Row) -> Option<Lane> {
    if row.invalid.is_some() {
        return None;
    }
    let curve = row
        .curves
        .iter()
        .find(|curve| curve.plot.title == LATENCY_CURVE)?;
    let points = curve.rounds.get(median_round(row, STALL)?)?;
    let during_expiry = points.iter().filter(|&&(seconds, _)| seconds >= 0.0);
    Some(Lane {
        name: backend_name(row),
        outcome: format!("stalls up to {} ms", rounded(row.value_of(STALL)?)),
        segments: vec![Segment::new(
            0.0,
            row.scenario.number_of("jitter"),
            Tone::Idle,
        )],
        spikes: during_expiry
            .map(|&(seconds, micros)| (seconds, micros / 1e3))
            .collect(),
        end_range: None,
    })
}

/// Checks that an expiry storm stalls clients, and that jitter and ordered expiry help.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let (_, jitter) = results.extremes("jitter")?;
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
        "Sampling stalls a client for {storm} ms when all keys expire at once and for {jittered} ms with {jitter} s of \
         jitter, while ordered expiry stalls it for {ordered} ms without any jitter."
    );
    Ok(Verdict::of(&checks, evidence))
}

fn peer_result(results: &Results<'_>) -> Result<String> {
    let (_, jitter) = results.extremes("jitter")?;
    Ok(format!(
        "stalls for {} ms without jitter and for {} ms with it",
        results.sample("jitter=0", STALL)?,
        results.sample(&format!("jitter={jitter}"), STALL)?
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::{Support, steady_row};

    fn support(storm: f64, jittered: f64, ordered: f64, preempted: f64) -> Option<Support> {
        let mut rows = [
            steady_row("jitter=0", "sampled", STALL, storm),
            steady_row("jitter=1", "sampled", STALL, jittered),
            steady_row("jitter=0", "ordered", STALL, ordered),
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
}
