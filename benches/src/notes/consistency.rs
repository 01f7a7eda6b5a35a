//! Strong, weak and eventual consistency: what the client waits for, when a replica has a write, and what is lost.

use anyhow::Result;

use super::demonstrations::partition;
use super::{Exercise, Figure, Lesson, Peers, Results, Verdict, server_name};
use crate::benchmarks::replication::modes::{LAG, LATENCY, LOST};
use crate::record::Row;
use crate::report::timeline::{Lane, LaneGroup, Lanes, Segment, TimeScale, Tone};

pub(super) static LESSON: Lesson = Lesson {
    name: "consistency",
    title: "Strong, weak and eventual consistency",
    question: "Should the primary reply before or after its replicas have the write?",
    explanation: &[
        "A client sends `SET balance 100`, and the primary replies `OK`. A moment later the primary dies, and a \
         replica takes over. Is the balance still 100? That depends on when the primary replied, because a write \
         takes time to reach a replica. There are three designs.",
        "**Weak consistency: reply first.** The primary replies at once, and copies the write to the replicas \
         afterwards. The client does not wait, but the write is lost if the primary dies in between. This is also \
         called asynchronous replication, and it is how Redis works by default.",
        "**Strong consistency: copy first.** The primary replies only when a majority of the servers, a **quorum**, \
         has the write. With one primary and two replicas, that means the primary and one replica. The client waits \
         longer, but the write survives the failure of any one server.",
        "**Eventual consistency: reply first, and copy through a log.** The primary replies at once, and hands the \
         write to a separate log service, such as Kafka. The replicas read the log at their own pace. Once a write \
         is in the log, it will eventually reach every replica, even if the primary dies. Until then, it can still \
         be lost.",
        "Redis has no quorum mode. Its closest substitute is the `WAIT` command: a client can send it after a write, \
         to wait until a given number of replicas have that write.",
    ],
    diagram: include_str!("../../../docs/figures/lesson-consistency.svg"),
    listing: None,
    experiment: "Clients send 1,000 writes per second to a primary with two replicas. Every network hop between \
        servers takes 10 ms. Then the primary's machine fails, and a replica takes over. We count the lost writes: \
        those that were **acknowledged** with `OK`, but that the new primary does not have.",
    caption: "Each bar follows a typical (median) write from the moment that the client sends it. On the right is \
        the number of acknowledged writes that the failure lost.",
    why: &[
        "**Weak** is fast, but the last 10 ms of writes are always still on their way to the replicas. At 1,000 \
         writes per second, that is about ten writes, and they are lost with the primary.",
        "**Strong** costs one round trip: 10 ms to a replica, and 10 ms for its confirmation. In return, every \
         acknowledged write is on two of the three servers. A new primary must hear from two servers before it \
         serves clients, and copies any writes that it is missing. At least one of those two has the write, so it \
         cannot be lost.",
        "`WAIT` costs the same round trip, and loses nothing here, but only because the experiment promotes the most \
         up-to-date replica. In a real failure, the other replica can be promoted, and nothing makes it fetch the \
         writes that it missed. Other clients can also read a write before any replica has it.",
        "**Eventual** takes over twice as long as weak to reach the replicas: a write waits a few milliseconds for \
         its batch, and then makes two hops. It loses only the writes that have not reached the log, and none on the \
         second hop. So the log does not prevent the loss. Its benefit is that the primary sends each write only \
         once, however many replicas there are.",
    ],
    demonstrations: &[
        &partition::ASYNC,
        &partition::WAIT,
        &partition::QUORUM,
        &partition::ALL,
    ],
    exercise: Exercise {
        task: "Move the replicas further away, from 10 ms to 30 ms. Predict the write latency and the lost writes of \
            both modes, at 1,000 writes per second.",
        commands: &[
            "dovetail-bench replication server=dovetail ack=async,quorum delay=30 rate=1k clients=100 --rounds 1",
        ],
        answer: "`async` still replies at once, but loses about 30 writes. `quorum` still loses none, but a write \
            takes about 60 ms. Distance costs either data or time.",
    },
    code: &[
        (
            "Holding back replies until replicas confirm",
            "engine/core/src/client/delayed_replies.rs",
        ),
        (
            "Counting the confirmations",
            "backends/src/replication/ack_count.rs",
        ),
        (
            "The `WAIT` command",
            "engine/core/src/replication/primary/wait.rs",
        ),
        (
            "Writing changes to the log",
            "backends/log/src/publisher.rs",
        ),
    ],
    method: "A proxy delays all data between the servers, and drops the data in flight when the primary fails. The \
        clients have no delay. The quorum is Dovetail's `replication-mode quorum`, and the log is its replication \
        log, over an emulated broker. Redis and Valkey have neither, so they run only the other two cases.",
    command: "replication server=dovetail ack=quorum,wait,async,log delay=10 rate=1k clients=100 seconds=0.4",
    sizing: None,
    full_command: "replication ack=quorum,all,wait,async,log delay=1,5,20 rate=10k clients=1k seconds=3",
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
        let rows = results
            .0
            .iter()
            .filter(|row| row.settings.given("ack") == Some(ack));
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
    if row.flaw().is_some() {
        return None;
    }
    let (replied, replicated) = (row.get(LATENCY)?, row.get(LAG)?);
    let mut segments = Vec::new();
    if replicated > replied {
        segments.push(Segment::new(replied, replicated, Tone::Bad).labelled("not replicated yet"));
    }
    segments.push(Segment::new(0.0, replied, Tone::Normal).labelled("waiting"));
    Some(Lane {
        name: server_name(row),
        outcome: format!("{:.0} writes lost", row.get(LOST)?),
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
