//! An expiry storm: the stall of sampled and of ordered expiry, with and without TTL jitter.

use anyhow::{Result, ensure};

use super::{Figure, Lesson, Results, Verdict};
use crate::benchmarks::expiry::{DELETED, PREEMPTED, STALE, STALL};

pub(super) static LESSON: Lesson = Lesson {
    name: "expiry",
    title: "An expiry storm, with and without TTL jitter",
    claim: "Ten times a second, sampled expiry checks 20 random keys, and repeats while over a quarter of them had \
        expired, for up to 25 ms: so clients stall when many keys expire together. Jitter on the TTLs shortens the \
        stall, and expiry in the order of the TTLs, in short slices, avoids it.",
    method: "50,000 keys expire in the same millisecond (jitter 0), or evenly over 1.2 seconds (jitter 1.2). Meanwhile a \
        client reads a key without a TTL. The chart shows the longest CPU time of the server that one GET waited for. \
        sampled is the algorithm of the claim; ordered, Dovetail's default, keeps an index by expire time.",
    command: "expiry server=dovetail expiry-cycle=sampled,ordered jitter=0,1.2 keys=50k seconds=0.05",
    full_command: "expiry expiry-cycle=sampled,ordered jitter=0,30 keys=300k",
    figure: Figure::Bars {
        metric: STALL,
        heading: |scenario| match scenario.text_of("jitter") {
            "0" => "No jitter: all keys expire in the same millisecond".to_owned(),
            seconds => format!("Jitter: the same keys expire over {seconds} s"),
        },
        remark: |_| None,
    },
    table: &[STALL, DELETED, STALE],
    verdict,
};

/// A wait of this many milliseconds counts as a stall. It is some hundred times that of a normal GET.
const STALL_MS: f64 = 5.0;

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
        "With sampling, a GET waits up to {storm} ms when all keys expire together, and {jittered} ms when they are \
         spread over {jitter} s. With ordered expiry it waits up to {ordered} ms, without any jitter."
    );
    Ok(Verdict::of(&checks, evidence))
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
