//! The replication backlog: one that is too small turns a partial resync into a full one, or into several.

use anyhow::{Context as _, Result};

use super::results::{median_round, rounded};
use super::{Exercise, Figure, Lesson, Peers, Results, Verdict, server_name};
use crate::benchmarks::replication::resync::{
    BACKLOG_SIZE, CATCH_UP, FULL, MISSED_BYTES, OVERFLOWS, PARTIAL, SENT, WAS_ABORTED, WAS_FULL,
    WAS_PARTIAL, WAS_UNFINISHED,
};
use crate::record::Row;
use crate::record::row::Span;
use crate::report::timeline::{Lane, Lanes, Segment, TimeScale, Tone};

pub(super) static LESSON: Lesson = Lesson {
    name: "backlog",
    title: "Replication: catching up after a disconnect",
    question: "A replica loses its connection for a moment. How does it catch up, and can that fail?",
    explanation: &[
        "A single server has three limits: its data must fit into one machine's memory, it can answer only so many \
         requests, and when it fails, nobody is served. Copies on other servers can answer reads, and take over after \
         a failure. To hold more data or take more writes, you must split the keys among servers, as Redis Cluster \
         does.",
        "A **replica** is a second server that keeps a copy of the data. The main server, the **primary**, streams \
         every write to it. To make a server a replica, send it `REPLICAOF host port` with the address of the \
         primary. It then replaces its own data with the primary's. The primary lists its replicas, and how far each \
         has got, in the reply to `INFO replication`. It also keeps the most recent writes in a \
         buffer of fixed size, the **backlog**.",
        "When a replica reconnects, it says how far it got. If the backlog still holds everything after that point, \
         the primary sends just those writes: a **partial resync**. Otherwise it must send a snapshot of all the data: \
         a **full resync**.",
        "New writes keep arriving while the snapshot is on its way, and wait in an **output buffer**. If that buffer \
         exceeds its limit, the primary drops the connection, and the replica has to start over. The buffer can \
         always hold at least as much as the backlog, so a larger backlog also raises this limit.",
    ],
    diagram: include_str!("../../../docs/figures/lesson-backlog.svg"),
    listing: None,
    experiment: "A replica of a 5 MB dataset misses 1.5 MB of writes. It then reconnects over a link of 10 MB per \
        second, while clients write another 1 MB per second. We try three backlog sizes. The buffer limit is set to \
        only 0.1 MB, so in effect the backlog size is the limit.",
    caption: "Each block is one attempt to resync, in the median round. We stop waiting after three seconds.",
    why: &[
        "The 8 MB backlog still holds the missed writes, so a partial resync is enough. The 1 MB backlog does not, \
         so the whole dataset is sent. That takes about half a second, and the 0.5 MB of writes that arrive \
         meanwhile fit into the buffer.",
        "With the smallest backlog, the buffer overflows before the snapshot has arrived. Nothing has changed for the \
         next attempt, so it can fail in the same way, forever. This is the **endless resync**, and it catches Redis \
         7.0 and Valkey 9.1. The cure is a larger backlog or a higher buffer limit.",
        "Dovetail remembers that an attempt overflowed, and lets the next one exceed the limit. Redis 8 can send the \
         new writes over a second connection during the snapshot, so that the replica buffers them too. That adds \
         room, but does not remove the limit. Valkey has the same feature, but it is off by default.",
        "Valkey 9.1 needs about a second for a full resync, twice as long as the others. Its replica receives the \
         snapshot on a background thread, and checks only once a second whether that thread is done. (The wait \
         disappears with `repl-diskless-load swapdb`.) So it also makes only one attempt per second, fewer than Redis \
         7.0. With the 1 MB backlog, a second of writes can overflow the buffer, and the tables then show a partial \
         resync after the full one.",
    ],
    demonstrations: &[],
    exercise: Exercise {
        task: "Clients write 1 MB per second, and a replica is away for three seconds. Which of these backlogs is the \
            smallest that avoids a full resync? How large should it be for an outage of a minute?",
        commands: &[
            "dovetail-bench resync server=dovetail keys=5k bytes=1k missed=3M backlog=1M,2M,4M --rounds 1",
        ],
        answer: "4 MB, because the backlog must hold all 3 MB of missed writes. For a minute, it needs more than 60 \
            MB: the write rate times the length of the outage.",
    },
    code: &[
        (
            "The backlog",
            "engine/core/src/replication/stream/backlog.rs",
        ),
        (
            "Choosing between a partial and a full resync",
            "engine/core/src/replication/primary/resync.rs",
        ),
        (
            "Breaking out of the endless resync",
            "engine/core/src/replication/primary/overruns.rs",
        ),
    ],
    method: "A proxy limits the bandwidth and counts the bytes. The benchmark reads the primary's count of full \
        resyncs every 5 ms. The buffer limit (`client-output-buffer-limit`, 256 MB by default in Redis) is set very \
        low on both servers, to provoke the overflow with little data. The tables mark a replica that never caught up \
        as INVALID, because its values are only lower bounds.",
    command: "resync server=dovetail keys=5k bytes=1k missed=1500k backlog=8M,1M,100k rate=1k bandwidth=10M \
        buffer=100k timeout=3",
    sizing: None,
    full_command: "resync keys=200k bytes=1k missed=60M backlog=4M,40M,80M,320M rate=10k bandwidth=100M buffer=4M \
        timeout=20",
    peers: Peers::NewestAndOldest,
    seconds: 4.5,
    figure: Figure::Timeline(timeline),
    table: &[CATCH_UP, SENT, PARTIAL, FULL, OVERFLOWS],
    verdict,
    peer_result,
};

fn timeline(results: &Results<'_>) -> Lanes {
    let title = |row: &Row| {
        let megabytes = |bytes: u32| f64::from(bytes) / 1e6;
        let (backlog, missed) = (
            megabytes(row.scenario.get(BACKLOG_SIZE).unwrap_or_default()),
            megabytes(row.scenario.get(MISSED_BYTES)),
        );
        format!("Backlog of {backlog} MB, and {missed} MB of missed writes")
    };
    Lanes {
        axis: "seconds since the replica reconnected",
        time_scale: TimeScale::Shared,
        legend: &[
            (Tone::Good, "partial resync"),
            (Tone::Normal, "full resync"),
            (Tone::Bad, "full resync that was aborted"),
            (Tone::Idle, "still running at the end"),
        ],
        groups: results.lanes_by(BACKLOG_SIZE, title, lane),
    }
}

/// The attempts to resync in the median round. The row is invalid if the replica never caught up, but that is just
/// what this lesson is about.
fn attempts(row: &Row) -> Option<&[Span]> {
    Some(row.episodes.get(median_round(row, CATCH_UP)?)?)
}

fn lane(row: &Row) -> Option<Lane> {
    let attempts = attempts(row)?;
    let segment = |span: &Span| {
        let tone = match span.text.as_str() {
            WAS_PARTIAL => Tone::Good,
            WAS_FULL => Tone::Normal,
            WAS_ABORTED => Tone::Bad,
            _ => Tone::Idle,
        };
        Segment::new(span.from / 1e3, span.to / 1e3, tone)
    };

    let last = attempts.last()?;
    let outcome = match (last.text.as_str(), attempts.len()) {
        (WAS_UNFINISHED, 1) => "not caught up".to_owned(),
        (WAS_UNFINISHED, count) => format!("{count} tries, not caught up"),
        _ => format!("caught up in {} s", rounded(last.to / 1e3)),
    };
    Some(Lane {
        name: server_name(row),
        outcome,
        segments: attempts.iter().map(segment).collect(),
        ..Lane::default()
    })
}

/// Checks that only a backlog that holds the missed writes gives a partial resync.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let (small, large) = results.extremes(BACKLOG_SIZE)?;
    let sample = |backlog: &str, metric| results.sample(&format!("backlog={backlog}"), metric);
    let (full, overflows) = (sample(small, FULL)?, sample(small, OVERFLOWS)?);
    let (much, little) = (sample(small, SENT)?, sample(large, SENT)?);

    let mut is_enough = true;
    let mut is_needed = true;
    for row in results.0 {
        let full = sample(row.scenario.text(BACKLOG_SIZE), FULL)?;
        if row.scenario.get(BACKLOG_SIZE) > Some(row.scenario.get(MISSED_BYTES)) {
            is_enough &= full.median() == 0.0;
        } else {
            is_needed &= full.median() >= 1.0;
        }
    }

    let checks = [
        (
            "each backlog that holds the missed writes gives a partial resync",
            is_enough,
        ),
        (
            "each smaller one needs a full resync, which sends more",
            is_needed && much.exceeds(little, 1.5),
        ),
        (
            "an overflow makes the full resync begin again",
            overflows.median() >= 1.0 && full.median() >= 2.0,
        ),
    ];

    let evidence = format!(
        "With the largest backlog, the primary sends {little} MB to bring the replica up to date; with the smallest, it \
         sends {much} MB in {}.",
        full_resyncs(full.median())
    );
    Ok(Verdict::of(&checks, evidence))
}

fn full_resyncs(count: f64) -> String {
    let plural = if count == 1.0 { "" } else { "s" };
    format!("{count} full resync{plural}")
}

fn peer_result(results: &Results<'_>) -> Result<String> {
    let (small, _) = results.extremes(BACKLOG_SIZE)?;
    let attempts = results
        .selected(&format!("backlog={small}"))
        .find_map(attempts);
    let attempts = attempts.context("no resync was recorded")?;
    let last = attempts.last().context("no resync was recorded")?;

    let resyncs = full_resyncs(attempts.len() as f64);
    Ok(match last.text.as_str() {
        WAS_PARTIAL => "needs only a partial resync with the smallest backlog".to_owned(),
        WAS_FULL => format!("catches up after {resyncs} with the smallest backlog"),
        _ => format!(
            "starts {resyncs} in {:.0} seconds with the smallest backlog, and does not catch up",
            last.to / 1e3
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::{Support, steady_metrics};

    /// A row with this many full resyncs, all but the last of which have overflowed.
    fn row(backlog: &str, full: f64) -> Row {
        let metrics = [
            (SENT, 2.0 + 5.0 * full),
            (FULL, full),
            (OVERFLOWS, (full - 1.0).max(0.0)),
            (CATCH_UP, 4.0),
        ];
        steady_metrics(
            &format!("keys=5k bytes=1k missed=1500k backlog={backlog}"),
            "x",
            &metrics,
        )
    }

    #[test]
    fn verdict_follows_the_resyncs() {
        let support = |small, large| {
            let rows = [row("100k", small), row("8M", large)];
            verdict(&Results(&rows)).unwrap().support
        };
        assert_eq!(support(2.0, 0.0), Support::Confirmed);
        assert_eq!(support(1.0, 0.0), Support::Partly);
        assert_eq!(support(1.0, 1.0), Support::NotConfirmed);
    }

    #[test]
    fn endless_resync_is_shown_although_its_row_is_invalid() {
        let span = |text: &str, from, to| Span {
            lane: String::new(),
            text: text.to_owned(),
            from,
            to,
        };
        let attempts = vec![span(WAS_ABORTED, 0.0, 2e3), span(WAS_UNFINISHED, 2e3, 4e3)];
        let mut row = row("100k", 2.0);
        row.episodes = vec![attempts; 6];
        row.invalidate("the replica has not caught up");

        assert_eq!(lane(&row).unwrap().outcome, "2 tries, not caught up");
        let sentence = peer_result(&Results(&[row])).unwrap();
        assert!(sentence.starts_with("starts 2 full resyncs in 4 seconds"));
    }
}
