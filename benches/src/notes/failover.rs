//! Failover by Sentinel: where the time goes between the death of a primary and the next write.

use anyhow::Result;

use super::{Figure, Lesson, Results, Verdict};
use crate::benchmarks::replication::failover::{DETECTED, DOWNTIME, ELECTED, PROMOTED, SUSPECTED};

pub(super) static LESSON: Lesson = Lesson {
    name: "failover",
    title: "Failover by three sentinels",
    claim: "When a primary dies, the sentinels agree that it is down, elect a leader, and promote a replica, and clients \
        ask them for the new address. Most of the downtime is the wait for down-after-milliseconds.",
    method: "Three sentinels with a quorum of two watch a primary with two replicas. The primary is killed between two of \
        their PINGs, at another moment in each round. They count from its last reply, so they can agree sooner than \
        down-after-milliseconds after the kill. The steps are the first +odown, +elected-leader and +promoted-slave that \
        a sentinel publishes. A client tries to write every 5 ms. All run on one machine, with no network delay.",
    command: "failover server=dovetail down-after=500,1k,2k parallel=yes",
    full_command: "failover down-after=1k,5k,30k parallel=yes",
    figure: Figure::BarsPerRow {
        title: "milliseconds after the primary was killed",
        bars: &[
            (DETECTED, "two sentinels agree"),
            (ELECTED, "a leader is elected"),
            (PROMOTED, "a replica is promoted"),
            (DOWNTIME, "a client writes again"),
        ],
        heading: |row| {
            format!(
                "down-after-milliseconds {}, counted from the last PING reply before the kill",
                row.scenario.u32_of("down-after")
            )
        },
    },
    table: &[SUSPECTED, DETECTED, ELECTED, PROMOTED, DOWNTIME],
    verdict,
};

/// Checks that the detection of the failure takes most of the downtime.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let (short, long) = results.extremes("down-after")?;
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
        "With down-after-milliseconds {short}, the sentinels agreed after {quickly_detected} ms, and a client wrote to \
         the promoted replica after {quick} ms. With {long}, that took {detected} and {slow} ms."
    );
    Ok(Verdict::of(&checks, evidence))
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
