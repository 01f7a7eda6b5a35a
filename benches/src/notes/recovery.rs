//! Recovery: a snapshot, an AOF and a hybrid AOF with the same data, before and after a rewrite.

use anyhow::Result;

use super::demonstrations::aof;
use super::{Exercise, Figure, Lesson, Peers, Place, Results, Sizing, Verdict, server_name};
use crate::benchmarks::persistence::recovery::{CPU, RESTART, SIZE, TIME};
use crate::record::Row;

pub(super) static LESSON: Lesson = Lesson {
    name: "recovery",
    title: "Restarting from a snapshot or a log",
    question: "After a restart, which file brings the data back fastest?",
    explanation: &[
        "A snapshot (an **RDB** file) holds each key once, in a compact binary format. The append-only file holds \
         every write ever made, including those that were overwritten later, and the server has to run them all again.",
        "To keep the AOF from growing forever, the server **rewrites** it from time to time: it replaces the history \
         with the current data. It can write that data as commands, one per key, or in the snapshot format. The second \
         kind is called a **hybrid** AOF, and is the default in Redis. In both cases, new writes are appended as \
         commands.",
    ],
    diagram: include_str!("../../../docs/figures/lesson-recovery.svg"),
    listing: None,
    experiment: "We write {keys} keys five times each, restart the server from each kind of file, and measure the \
        time until it answers. All four files restore exactly the same data.",
    caption: "Shorter bars are better. The first and the last case load the same format, so expect only noise between \
        them.",
    why: &[
        "The full AOF is the slowest because it replays five commands for each key, and four of them are wasted. A \
         rewrite removes those four. The snapshot format is faster still, because the server inserts the keys directly \
         instead of parsing and running a command for each.",
        "A hybrid AOF is no faster than a snapshot: right after a rewrite, it is one. Its advantage is that it also \
         keeps the writes that come later. Before its first rewrite it holds the same commands as a plain AOF, so the \
         chart leaves that case out.",
        "Redis loads the same data more slowly than Dovetail. In a profile of its AOF replay, much of the time goes \
         into following the pointers of its hash table, and into allocating and freeing an object for each word of \
         each command. Dovetail spends hardly any time on allocation.",
        "Neither file protects you from a mistake. Suppose that someone runs `FLUSHALL` at 14:03. The replicas copy \
         it at once, and the only snapshot is replaced by an empty one. The AOF still has the earlier writes, so you \
         can cut off its end, but only until the next rewrite. The history that makes a log slow to load is also the \
         only way back.",
        "The remedy is to keep the files that a rewrite replaces, and to note the time in the log. An old snapshot \
         plus the log up to 14:02 gives the data of 14:02. This is called **point-in-time recovery**. Redis and \
         Valkey leave the archiving to you. Dovetail does it if you set `history-retention`, and `dovetail-check \
         --restore` then brings back any second.",
    ],
    demonstrations: &[&aof::WRITE_DURING_REWRITE, &aof::ON_REPLICA],
    exercise: Exercise {
        task: "Write each key ten times instead of once. Which of the two files grows, and which recovery gets \
            slower?",
        commands: &[
            "dovetail-bench recovery server=dovetail persistence=rdb,aof restart=before-rewrite keys=100k writes=1,10 \
             --rounds 1",
        ],
        answer: "Only the AOF. It is ten times as large, and takes several times as long to load. The size of a \
            snapshot depends on the data, and that of a log on the history.",
    },
    code: &[
        (
            "Loading the data at startup",
            "engine/core/src/persistence/load/mod.rs",
        ),
        (
            "The AOF and its hybrid form",
            "backends/src/persistence/aof/mod.rs",
        ),
        (
            "Rewriting the AOF",
            "backends/src/persistence/aof/rewrite.rs",
        ),
    ],
    method: "The time runs from the start of the process to its first reply to `PING`, with the files in the page \
        cache. Every key is checked afterwards. A fast machine gets more keys, so that loading takes much longer than \
        starting the process. The tables also have the two cases that repeat others: a hybrid AOF before its first \
        rewrite, and the snapshot a second time. They show how large the noise is.",
    command: "recovery server=dovetail keys=100k writes=5",
    sizing: Some(Sizing {
        case: "persistence=aof restart=before-rewrite",
        metric: CPU,
        // Otherwise the start of the process, some 30 ms, hides the differences between the files.
        least: 0.3,
    }),
    full_command: "recovery keys=2M writes=5",
    peers: Peers::One,
    seconds: 4.5,
    figure: Figure::Bars {
        metric: TIME,
        title: "Seconds until the server answers",
        place,
    },
    table: &[TIME, CPU, SIZE],
    verdict,
    peer_result,
};

/// Leaves out the two cases that load the same file as another one, because they would differ only by noise.
fn place(_: &Results<'_>, row: &Row) -> Option<Place> {
    let group = match (
        row.settings.given("persistence")?,
        row.scenario.text(RESTART),
    ) {
        ("rdb", "before-rewrite") => "Snapshot (RDB)",
        ("aof", "before-rewrite") => "AOF with every write",
        ("aof", "after-rewrite") => "AOF rewritten as commands",
        ("hybrid", "after-rewrite") => "AOF rewritten as a snapshot (hybrid)",
        _ => return None,
    };
    Some(Place {
        group: group.to_owned(),
        bar: server_name(row),
    })
}

/// Compares the sizes and the load times of the four kinds of files.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let of_files = |metric| -> Result<_> {
        Ok([
            results.sample("rdb restart=before-rewrite", metric)?,
            results.sample("aof restart=before-rewrite", metric)?,
            results.sample("aof restart=after-rewrite", metric)?,
            results.sample("hybrid restart=after-rewrite", metric)?,
        ])
    };
    let [rdb, aof, rewritten, hybrid] = of_files(TIME)?;
    let [_, aof_mb, rewritten_mb, _] = of_files(SIZE)?;

    let checks = [
        (
            "an AOF outgrows the data",
            aof_mb.exceeds(rewritten_mb, 1.5),
        ),
        (
            "an AOF loads more slowly than a snapshot",
            aof.exceeds(rdb, 1.5),
        ),
        (
            "a rewrite shortens the recovery",
            aof.exceeds(rewritten, 1.5),
        ),
        (
            "hybrid loads faster than rewritten commands",
            rewritten.exceeds(hybrid, 1.1),
        ),
    ];

    let evidence = format!(
        "The full AOF takes {:.1} times as long to load as a snapshot ({aof} s against {rdb} s), and a hybrid rewrite \
         brings it down to {hybrid} s.",
        aof.median() / rdb.median()
    );
    Ok(Verdict::of(&checks, evidence))
}

fn peer_result(results: &Results<'_>) -> Result<String> {
    Ok(format!(
        "needs {} s for the full AOF and {} s for the snapshot",
        results.sample("aof restart=before-rewrite", TIME)?,
        results.sample("rdb restart=before-rewrite", TIME)?
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::{Support, steady_row};

    /// The verdict if sizes and times of the AOF are these multiples of the snapshot's.
    fn support(aof: f64, rewritten: f64) -> Support {
        let rows = [
            ("restart=before-rewrite", "rdb", 1.0),
            ("restart=before-rewrite", "aof", aof),
            ("restart=after-rewrite", "aof", rewritten),
            ("restart=after-rewrite", "hybrid", 1.0),
        ];
        let rows = rows.map(|(scenario, system, value)| {
            let mut row = steady_row(scenario, system, TIME, value);
            row.metrics.extend(steady_row("", "", SIZE, value).metrics);
            row
        });
        verdict(&Results(&rows)).unwrap().support
    }

    #[test]
    fn verdict_follows_the_measurements() {
        assert_eq!(support(8.0, 2.0), Support::Confirmed);
        assert_eq!(support(8.0, 1.0), Support::Partly);
        assert_eq!(support(1.0, 1.0), Support::NotConfirmed);
    }
}
