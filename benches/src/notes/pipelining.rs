//! Pipelining: what it saves as the round trip grows.

use anyhow::Result;

use super::{Figure, Lesson, Results, Verdict};
use crate::benchmarks::requests::{CPU, THROUGHPUT};

pub(super) static LESSON: Lesson = Lesson {
    name: "pipelining",
    title: "Pipelining",
    claim: "A client that waits for each reply gets one request through per round trip, however fast the server is. \
        A pipeline sends many requests per round trip, so it multiplies the throughput by up to its depth.",
    method: "One client sends GETs through a proxy that delays them, and their replies. The proxy's own time comes on top \
        of that delay. Both axes are logarithmic.",
    command: "requests server=dovetail rtt=0.1,1,10 pipeline=1,10,100 clients=1 keys=1k seconds=0.1",
    full_command: "requests server=dovetail rtt=0.1,0.3,1,3,10,30,100 pipeline=1,10,100,1k clients=1 seconds=2",
    figure: Figure::Lines {
        metric: THROUGHPUT,
        x: ("rtt", "added round-trip time, ms"),
        log_x: true,
        log_y: true,
        marks: |_| Vec::new(),
    },
    table: &[THROUGHPUT, CPU],
    verdict,
};

/// Checks that the round trip limits a client, and that a pipeline multiplies its throughput.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let (near, far) = results.extremes("rtt")?;
    let (_, deepest) = results.extremes("pipeline")?;
    let rate =
        |rtt: &str, depth: &str| results.sample(&format!("rtt={rtt} pipeline={depth}"), THROUGHPUT);
    let single = rate(far, "1")?;
    let pipelined = rate(far, deepest)?;
    let depth = crate::parameters::number(deepest).unwrap_or(1.0);

    let checks = [
        (
            "the round trip limits a client",
            rate(near, "1")?.exceeds(single, 2.0),
        ),
        (
            "a pipeline multiplies the throughput",
            pipelined.exceeds(single, depth / 2.0),
        ),
    ];

    let times = pipelined.median() / single.median();
    let per_second = 1e3 * single.median();
    let evidence = format!(
        "With a round trip of {far} ms, one request at a time gives {per_second:.0} requests per second, and a \
         pipeline of {deepest} gives {times:.0} times as many."
    );
    Ok(Verdict::of(&checks, evidence))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::{Support, steady_row};

    fn support(rate: fn(f64, f64) -> f64) -> Support {
        let rows = [(1.0, 1.0), (10.0, 1.0), (10.0, 100.0)].map(|(rtt, depth)| {
            let scenario = format!("rtt={rtt} pipeline={depth}");
            steady_row(&scenario, "dovetail", THROUGHPUT, rate(rtt, depth))
        });
        verdict(&Results(&rows)).unwrap().support
    }

    #[test]
    fn verdict_follows_the_measurements() {
        assert_eq!(support(|rtt, depth| depth / rtt), Support::Confirmed);
        assert_eq!(support(|_, _| 1.0), Support::NotConfirmed);
    }
}
