//! The replication backlog: one that is too small turns a partial resync into a full one, or into several.

use anyhow::Result;

use super::{Figure, Lesson, Results, Verdict};
use crate::benchmarks::replication::resync::{FULL, MISSED, OVERFLOWS, PARTIAL, SENT};
use crate::record::Row;

pub(super) static LESSON: Lesson = Lesson {
    name: "backlog",
    title: "The replication backlog: partial and full resyncs",
    claim: "A replica that reconnects gets only the writes that it has missed if the primary's backlog still holds them, \
        and otherwise the whole dataset. If the writes during that full resync overflow the primary's buffer too, the \
        resync begins again.",
    method: "A replica is disconnected, misses some writes, and reconnects over a link of limited bandwidth while the \
        writes go on. A proxy counts the bytes until it has caught up. The output buffer limit of replicas is set very \
        low, to provoke the overflow with little data; a larger backlog raises \
        that limit to its own size. The notes warn that the resync can begin again for ever. Dovetail \
        lets the second attempt exceed the limit; the command at full size shows what other servers do, if any are \
        installed.",
    command: "resync server=dovetail keys=5k bytes=1k missed=1500k backlog=100k,1M,2M,8M rate=1k bandwidth=10M \
        buffer=100k parallel=yes",
    full_command: "resync keys=200k bytes=1k missed=60M backlog=4M,40M,80M,320M rate=10k bandwidth=100M buffer=4M \
        timeout=20",
    figure: Figure::BarsPerRow {
        title: "MB that the primary sends until the replica has caught up",
        bars: &[(SENT, "MB sent")],
        heading,
    },
    table: &[SENT, PARTIAL, FULL, OVERFLOWS],
    verdict,
};

fn heading(row: &Row) -> String {
    let of = |param| row.scenario.number_of(param);
    let (backlog, missed) = (of("backlog") / 1e6, of("missed") / 1e6);
    let count = |label| row.value_of(label).unwrap_or(0.0);
    let full = count(FULL);
    let outcome = match full {
        0.0 => "partial resync".to_owned(),
        1.0 => "full resync".to_owned(),
        _ if count(OVERFLOWS) > 0.0 => {
            format!("new writes overflow it during the resync, {full} full resyncs")
        }
        _ => format!("{full} full resyncs"),
    };
    let data = of("keys") * of("bytes") / 1e6;
    format!("Backlog of {backlog} MB: {outcome} ({missed} MB missed, {data} MB of values)")
}

/// Checks that only a backlog that holds the missed writes gives a partial resync.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let (small, large) = results.extremes("backlog")?;
    let sample = |backlog: &str, metric| results.sample(&format!("backlog={backlog}"), metric);
    let (full, overflows) = (sample(small, FULL)?, sample(small, OVERFLOWS)?);
    let (much, little) = (sample(small, SENT)?, sample(large, SENT)?);
    let full_of_large = sample(large, FULL)?;

    let mut is_enough = true;
    let mut is_needed = true;
    for row in results.0 {
        let full = sample(row.scenario.text_of("backlog"), FULL)?;
        if row.scenario.number_of("backlog") > row.scenario.number_of("missed") {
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
        "The replica missed {} MB. With a backlog of {large}B the primary sent {little} MB (full resyncs: {}). With \
         {small}B it sent {much} MB (full resyncs: {}, buffer overflows: {}). In every round the replica caught up; \
         the most full resyncs for that were {}.",
        sample(small, MISSED)?,
        full_of_large.median(),
        full.median(),
        overflows.median(),
        full.max()
    );
    Ok(Verdict::of(&checks, evidence))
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
            (MISSED, 1.5),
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
    fn heading_names_the_resyncs_that_were_counted() {
        let expected = "Backlog of 8 MB: full resync (1.5 MB missed, 5 MB of values)";
        assert_eq!(heading(&row("8M", 1.0)), expected);
    }
}
