//! Strong, weak and eventual consistency: what the client waits for, when a replica has a write, and what is lost.

use anyhow::Result;

use super::peers::variant;
use super::{Figure, Lesson, Peers, Results, Verdict, server_name};
use crate::benchmarks::replication::write_loss::{LAG, LATENCY, LOST};
use crate::record::Row;
use crate::report::timeline::{Lane, LaneGroup, Lanes, Segment, TimeScale, Tone};

pub(super) static LESSON: Lesson = Lesson {
    name: "consistency",
    title: "Strong, weak and eventual consistency",
    question: "Should the primary reply before or after its replicas have the write?",
    explanation: &[
        "A write takes time to reach a replica. If the primary replies at once, the client does not wait, but the \
         write is lost if the primary dies before it gets through. This is **weak** consistency, or asynchronous \
         replication, and it is how Redis works by default.",
        "For **strong** consistency, the primary replies only when a majority of the servers, a **quorum**, has the \
         write. Redis has no such mode, but a client can send `WAIT` after a write to wait for replicas itself.",
        "In the third design, the primary replies at once and hands the write to a separate log service, such as \
         Kafka. The replicas read the log at their own pace. This gives **eventual** consistency: a write that has \
         reached the log will reach every replica in the end, even if the primary dies.",
        "Eventual consistency thus adds one promise to weak consistency: the copies will agree in the end. It does \
         not say when. With both, a replica can return an old value, and a write that has not left the primary can \
         be lost. Redis's replicas also catch up as long as their primary lives, so the two differ little in \
         practice.",
    ],
    diagram: include_str!("../../../docs/figures/lesson-consistency.svg"),
    listing: None,
    experiment: "Clients send 1,000 writes per second to a primary with two replicas. Every network hop between \
        servers takes 10 ms. Then the primary's machine fails, a replica takes over, and we count the acknowledged \
        writes that it does not have.",
    caption: "The life of one write, from the medians of all writes. On the right: acknowledged writes that were lost \
        in the failure.",
    why: &[
        "Waiting for a replica takes one round trip: 10 ms there and 10 ms back. Replying at once saves that time, \
         but the last 10 ms of writes are always still on their way. At 1,000 writes per second, that is about ten \
         writes.",
        "The log doubles the delay to the replicas, because a write makes two hops. It does not prevent the loss, \
         because the primary does not wait for the log either. Its benefit is that the primary sends each write only \
         once, however many replicas there are.",
        "`WAIT` loses nothing here because the experiment promotes the most up-to-date replica to be the new \
         primary. It is still weaker than a quorum: other clients can read the write before any replica has it, and \
         in a real failure, a replica that missed the write can be promoted.",
        "With a quorum, promoting that replica does no harm. Before it serves clients, a new primary must hear from \
         a majority of the servers, and copy any writes that it is missing. Every acknowledged write is on two of \
         the three servers, so any two servers include one that has it.",
    ],
    code: &[
        (
            "Holding back replies until replicas confirm",
            "engine/core/src/client/delayed_replies.rs",
        ),
        (
            "Counting the confirmations",
            "backends/src/replication/ack_count.rs",
        ),
        ("The `WAIT` command", "engine/core/src/replication/wait.rs"),
        (
            "The log that stands in for Kafka",
            "benches/src/benchmarks/replication/log.rs",
        ),
    ],
    method: "A proxy delays all data between the servers, and drops the data in flight when the primary fails. The \
        clients have no delay. The quorum is Dovetail's `replication-mode quorum`, and the log is kept in the memory \
        of the benchmark. Redis and Valkey have neither, so they run only the other two cases.",
    command: "write-loss server=dovetail ack=quorum,wait,async,log delay=10 rate=1k clients=100 seconds=0.4",
    full_command: "write-loss ack=quorum,all,wait,async,log delay=1,5,20 rate=10k clients=1k seconds=3",
    peers: Peers::One,
    seconds: 3.5,
    figure: Figure::Timeline(timeline),
    table: &[LATENCY, LAG, LOST],
    verdict,
    peer_result,
};

/// The values of the parameter `ack`, with their headings.
const MODES: [(&str, &str); 4] = [
    ("async", "Weak: the primary replies at once"),
    ("quorum", "Strong: the primary waits for a majority"),
    ("wait", "WAIT: the client waits for one replica"),
    ("log", "Eventual: the write travels through a log"),
];

fn timeline(results: &Results<'_>) -> Lanes {
    let group = |(ack, title): (&str, &str)| {
        let rows = results.0.iter().filter(|row| variant(row) == ack);
        LaneGroup {
            title: title.to_owned(),
            lanes: rows.filter_map(lane).collect(),
        }
    };
    Lanes {
        axis: "milliseconds since the client sent the write",
        time_scale: TimeScale::Shared,
        legend: &[
            (Tone::Normal, "the client waits for OK"),
            (
                Tone::Bad,
                "the client has its OK, but no replica has the write",
            ),
        ],
        groups: MODES.map(group).into(),
    }
}

fn lane(row: &Row) -> Option<Lane> {
    if row.invalid.is_some() {
        return None;
    }
    let (replied, replicated) = (row.value_of(LATENCY)?, row.value_of(LAG)?);
    let mut segments = Vec::new();
    if replicated > replied {
        segments.push(Segment::new(replied, replicated, Tone::Bad).labelled("not replicated yet"));
    }
    segments.push(Segment::new(0.0, replied, Tone::Normal).labelled("waiting"));
    Some(Lane {
        name: server_name(row),
        outcome: format!("{:.0} writes lost", row.value_of(LOST)?),
        segments,
        ..Lane::default()
    })
}

/// Compares the latency, the replica lag and the lost writes of the three kinds of consistency.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let samples = |ack| -> Result<_> {
        let sample = |metric| results.sample(ack, metric);
        Ok((sample(LATENCY)?, sample(LAG)?, sample(LOST)?))
    };
    let (strong, _, strong_lost) = samples("quorum")?;
    let (weak, weak_lag, weak_lost) = samples("async")?;
    let (eventual, eventual_lag, _) = samples("log")?;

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
        "Waiting for a majority makes a write take {strong} ms instead of {weak} ms, and a failure then loses {:.0} \
         acknowledged writes instead of {:.0}.",
        strong_lost.median(),
        weak_lost.median()
    );
    Ok(Verdict::of(&checks, evidence))
}

fn peer_result(results: &Results<'_>) -> Result<String> {
    Ok(format!(
        "replies in {} ms and loses {:.0} writes; with `WAIT` it takes {} ms and loses {:.0}",
        results.sample("async", LATENCY)?,
        results.sample("async", LOST)?.median(),
        results.sample("wait", LATENCY)?,
        results.sample("wait", LOST)?.median()
    ))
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
