//! Pipelining: what it saves as the round trip grows.

use anyhow::Result;

use super::results::rounded;
use super::{Exercise, Figure, Lesson, Peers, Results, Verdict, server_name};
use crate::benchmarks::common::PIPELINE;
use crate::experiment::metrics::{CPU, THROUGHPUT};
use crate::experiment::parameters::RTT;

pub(super) static LESSON: Lesson = Lesson {
    name: "pipelining",
    title: "Pipelining",
    question: "The server needs only microseconds for a request. Why does my client get so few through?",
    explanation: &[
        "A request has to travel to the server, and its reply has to travel back. This **round trip** takes from a \
         fraction of a millisecond within a data centre to many milliseconds between cities. A client that waits for \
         each reply before it sends the next request spends nearly all its time waiting for the network.",
        "With **pipelining**, the client sends a batch of requests without waiting, and then reads all the replies, \
         which arrive in the same order. The whole batch costs one round trip.",
    ],
    diagram: include_str!("../../../docs/figures/lesson-pipelining.svg"),
    listing: None,
    experiment: "One client sends `GET` requests in pipelines of 1, 10 and 100, through a proxy that adds a delay to \
        the network.",
    caption: "Higher is better. Both axes are logarithmic. Another server also has a line for each pipeline, which \
        can cover Dovetail's.",
    why: &[
        "With a round trip of 10 ms, only 100 round trips fit into a second, however fast the server is. That is why \
         it hardly matters here which server runs. The only way to get more done on one connection is to put more \
         requests into each trip.",
        "Pipelining also saves the server work, because it reads and answers a whole batch with a few system calls. \
         What remains is the server's own cost per command, so the CPU times of different servers differ most with \
         long pipelines. Pipelining only helps when the requests do not depend on each other's replies.",
        "A pipeline is not a **transaction**, a group of commands that the server runs as one step. Commands of \
         other clients can run in the middle of a pipeline.",
        "For a transaction, send `MULTI`, the commands, and `EXEC`. Unlike in a SQL database, there is no \
         **rollback**. If one command fails while it runs, such as `INCR` on a value that is not a number, the \
         commands before and after it still take effect. Only an error that the server sees before `EXEC`, such as an \
         unknown command, cancels them all.",
    ],
    demonstrations: &[],
    exercise: Exercise {
        task: "With a round trip of 10 ms, which gets more requests through: one client with pipelines of 10, or ten \
            clients without pipelines? Which costs the server less CPU time per request?",
        commands: &[
            "dovetail-bench requests server=dovetail rtt=10 clients=1,10 pipeline=1,10 keys=1k --rounds 1",
        ],
        answer: "Both can get up to 1,000 per second, because both have ten requests on their way. The pipeline costs \
            less, because the server reads and answers ten requests at once.",
    },
    code: &[
        (
            "Finding all complete requests in the input",
            "engine/core/src/client/read.rs",
        ),
        ("Running them as a batch", "engine/core/src/client/batch.rs"),
        (
            "Sending the replies together",
            "engine/core/src/client/reply.rs",
        ),
    ],
    method: "The proxy delays both the requests and the replies. Its own time comes on top of that delay, which \
        matters most for the shortest round trip.",
    command: "requests server=dovetail rtt=0.1,1,10 pipeline=1,10,100 clients=1 keys=1k seconds=0.1",
    sizing: None,
    full_command: "requests server=dovetail rtt=0.1,0.3,1,3,10,30,100 pipeline=1,10,100,1k clients=1 seconds=2",
    peers: Peers::One,
    seconds: 1.9,
    figure: Figure::Lines {
        metric: THROUGHPUT,
        x: ("rtt", "round-trip time, ms"),
        y_title: "thousand requests per second",
        log_x: true,
        log_y: true,
        name: server_name,
        marks: &[],
    },
    table: &[THROUGHPUT, CPU],
    verdict,
    peer_result,
};

/// Checks that the round trip limits a client, and that a pipeline multiplies its throughput.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let (near, far) = results.extremes(RTT)?;
    let (_, deepest) = results.extremes(PIPELINE)?;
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
        "With a round trip of {far} ms, a client gets {per_second:.0} requests per second one at a time, and {times:.0} \
         times as many in pipelines of {deepest}."
    );
    Ok(Verdict::of(&checks, evidence))
}

fn peer_result(results: &Results<'_>) -> Result<String> {
    let (_, far) = results.extremes(RTT)?;
    let (_, deepest) = results.extremes(PIPELINE)?;
    let rate = |depth: &str| -> Result<String> {
        let thousands = results.sample(&format!("rtt={far} pipeline={depth}"), THROUGHPUT)?;
        Ok(rounded(1e3 * thousands.median()))
    };
    Ok(format!(
        "goes from {} to {} requests per second",
        rate("1")?,
        rate(deepest)?
    ))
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
