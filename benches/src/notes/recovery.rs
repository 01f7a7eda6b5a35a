//! Recovery: a snapshot, an AOF and a hybrid AOF with the same data, before and after a rewrite.

use anyhow::Result;

use super::{Figure, Lesson, Results, Verdict};
use crate::benchmarks::persistence::recovery::{CPU, SIZE, TIME};

pub(super) static LESSON: Lesson = Lesson {
    name: "recovery",
    title: "Recovery from RDB, AOF and hybrid",
    claim: "An AOF keeps every write, so it outgrows the data and loads more slowly than a snapshot, until a rewrite \
        reduces it to the present data. A hybrid AOF is rewritten as a snapshot, so it then loads faster than one that \
        is rewritten as commands.",
    method: "150,000 keys are written 5 times each, so all bars recover the same data; every key is checked. The server \
        restarts before the first AOF rewrite, when aof and hybrid hold the same commands, and right after it. A \
        snapshot has no rewrite, and is the same in both groups. The time runs from the start of the process to its \
        first PONG, with the files in the page cache.",
    command: "recovery server=dovetail keys=150k writes=5",
    full_command: "recovery keys=2M writes=5",
    figure: Figure::Bars {
        metric: TIME,
        heading: |scenario| match scenario.text_of("restart") {
            "before-rewrite" => "Before an AOF rewrite".to_owned(),
            _ => "After an AOF rewrite".to_owned(),
        },
        remark: |row| Some(format!("{:.0} MB", row.value_of(SIZE)?)),
    },
    table: &[TIME, CPU, SIZE],
    verdict,
};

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
    let [rdb_mb, aof_mb, rewritten_mb, hybrid_mb] = of_files(SIZE)?;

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
        "The snapshot has {rdb_mb} MB and loads in {rdb} s; the AOF has {aof_mb} MB and needs {aof} s. Rewritten as \
         commands it has {rewritten_mb} MB and needs {rewritten} s; as hybrid, {hybrid_mb} MB and {hybrid} s."
    );
    Ok(Verdict::of(&checks, evidence))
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
