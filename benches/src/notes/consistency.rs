//! Strong, weak and eventual consistency: what the client waits for, when a replica has a write, and what is lost.

use anyhow::Result;

use super::{Figure, Lesson, Results, Verdict};
use crate::benchmarks::replication::write_loss::{LAG, LATENCY, LOST};
use crate::record::Row;

pub(super) static LESSON: Lesson = Lesson {
    name: "consistency",
    title: "Strong, weak and eventual consistency",
    claim: "With strong consistency a write waits for replicas, so it is slow but survives the primary; with weak \
        consistency it is acknowledged at once and can be lost. With eventual consistency the primary hands it to a log \
        such as Kafka and replies at once, and the replicas get it later.",
    method: "Clients write at a fixed rate to a primary with two replicas. Each hop between servers, or to the log, \
        has the same delay. Then the primary's machine fails: data in flight are lost, and the most advanced replica is \
        promoted. Strong means acknowledged by a majority (replication-mode quorum). An \
        append-only log in the memory of the benchmark stands in for Kafka. The primary does not wait for that log, \
        so writes on their way to it are lost too. The bars are medians.",
    command: "write-loss server=dovetail ack=quorum,async,log delay=10 rate=1k clients=100 seconds=0.4",
    full_command: "write-loss ack=quorum,all,wait,async,log delay=1,5,20 rate=10k clients=1k seconds=3",
    figure: Figure::BarsPerRow {
        title: "milliseconds after a client has sent a write",
        bars: &[(LATENCY, "acknowledged"), (LAG, "visible on a replica")],
        heading,
    },
    table: &[LATENCY, LAG, LOST],
    verdict,
};

fn heading(row: &Row) -> String {
    let name = match row.system.rsplit(' ').next().unwrap_or_default() {
        "quorum" => "strong (majority)",
        "async" => "weak (async)",
        "log" => "eventual (log)",
        other => other,
    };
    let delay = row.scenario.text_of("delay");
    let lost = row.value_of(LOST).unwrap_or(f64::NAN);
    let rate = row.scenario.u32_of("rate");
    format!(
        "{name}: a failure loses {lost} acknowledged writes ({rate} per second, {delay} ms per hop)"
    )
}

/// Compares the latency, the replica lag and the lost writes of the three kinds of consistency.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let samples = |ack| -> Result<_> {
        let sample = |metric| results.sample(ack, metric);
        Ok((sample(LATENCY)?, sample(LAG)?, sample(LOST)?))
    };
    let (strong, _, strong_lost) = samples("quorum")?;
    let (weak, weak_lag, weak_lost) = samples("async")?;
    let (eventual, eventual_lag, eventual_lost) = samples("log")?;

    let checks = [
        ("strong is slower than weak", strong.exceeds(weak, 2.0)),
        ("strong loses nothing", strong_lost.max() == 0.0),
        ("weak loses acknowledged writes", weak_lost.max() > 0.0),
        (
            "eventual replies sooner than strong",
            strong.exceeds(eventual, 2.0),
        ),
        (
            "the log adds to the lag",
            eventual_lag.exceeds(weak_lag, 1.0),
        ),
    ];

    let evidence = format!(
        "A write took {strong} ms with strong, {weak} ms with weak and {eventual} ms with eventual consistency. It was \
         visible on a replica after {weak_lag} ms directly, and after {eventual_lag} ms through the log. Acknowledged \
         writes lost in a failure: strong at most {}, weak {}, eventual {}.",
        strong_lost.max(),
        weak_lost.median(),
        eventual_lost.median()
    );
    Ok(Verdict::of(&checks, evidence))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::{Support, steady_metrics};

    /// The verdict for the latency, the lag and the lost writes of quorum, async and log.
    fn support(values: [[f64; 3]; 3]) -> Support {
        let row = |(ack, [latency, lag, lost]): (&str, [f64; 3])| {
            let metrics = [(LATENCY, latency), (LAG, lag), (LOST, lost)];
            steady_metrics("delay=5", ack, &metrics)
        };
        let acks = ["quorum", "async", "log"].into_iter();
        let rows: Vec<Row> = acks.zip(values).map(row).collect();
        verdict(&Results(&rows)).unwrap().support
    }

    #[test]
    fn verdict_follows_the_measurements() {
        let (weak, eventual) = ([0.1, 5.0, 10.0], [0.1, 10.0, 10.0]);
        assert_eq!(
            support([[10.0, 5.0, 0.0], weak, eventual]),
            Support::Confirmed
        );
        assert_eq!(support([[10.0, 5.0, 1.0], weak, eventual]), Support::Partly);
        let lossless = [0.1, 5.0, 0.0];
        assert_eq!(support([weak, lossless, lossless]), Support::NotConfirmed);
    }
}
