//! Snapshots: what fork and copy-on-write cost as the write rate grows.

use anyhow::Result;

use super::{Figure, Lesson, Results, Verdict};
use crate::benchmarks::persistence::snapshots::{
    DURATION, EXTRA_MB, EXTRA_PERCENT, FORK_TIME, WRITTEN,
};

pub(super) static LESSON: Lesson = Lesson {
    name: "fork",
    title: "Snapshots: fork and copy-on-write",
    claim: "A forked child writes the snapshot and shares all pages with the server, so without writes it needs almost \
        no memory. The kernel copies each page that a client changes meanwhile (copy-on-write), so the extra memory \
        grows with the write rate.",
    method: "BGSAVE runs while SETs overwrite random keys at a fixed rate. The chart shows the peak memory of the server \
        and its child, above that before the snapshot. Dovetail's child frees the pages that it has saved, so the \
        memory does not double, as it can in Redis. With slices there is no fork: the server saves the old value of a \
        key before it changes it, and needs a few MB of buffers at any rate. The fork time is how long all clients \
        wait for the kernel to copy the page tables.",
    command: "snapshots server=dovetail snapshot=fork,slices rate=0,25k,50k,100k keys=250k seconds=0.02",
    full_command: "snapshots snapshot=fork,slices rate=0,5k,25k,50k,100k keys=5M",
    figure: Figure::Lines {
        metric: EXTRA_MB,
        x: (
            "rate",
            "offered SETs per second during a snapshot of 250,000 keys",
        ),
        log_x: false,
        log_y: false,
        marks: |_| Vec::new(),
    },
    table: &[EXTRA_MB, EXTRA_PERCENT, FORK_TIME, WRITTEN, DURATION],
    verdict,
};

/// Extra memory below this percentage of the RSS counts as almost none.
const LITTLE_PERCENT: f64 = 10.0;

/// Checks that the extra memory of a forked snapshot grows with the write rate.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let (_, most) = results.extremes("rate")?;
    let sample =
        |method: &str, rate: &str, metric| results.sample(&format!("{method} rate={rate}"), metric);
    let quiet = sample("fork", "0", EXTRA_PERCENT)?;
    let busy = sample("fork", most, EXTRA_PERCENT)?;
    let rates = results.selected("fork").map(|row| &row.scenario);
    let rates = rates.filter(|scenario| scenario.number_of("rate") > 0.0);
    let lowest = rates.min_by_key(|scenario| scenario.u32_of("rate"));
    let calm = sample(
        "fork",
        lowest.map_or(most, |scenario| scenario.text_of("rate")),
        EXTRA_PERCENT,
    )?;
    let slices = sample("slices", most, EXTRA_MB)?;
    let fork_time = sample("fork", "0", FORK_TIME)?;

    let checks = [
        (
            "the child shares the memory",
            quiet.median() < LITTLE_PERCENT,
        ),
        ("writes cost memory", busy.exceeds(quiet, 2.0)),
        ("more writes cost more memory", busy.exceeds(calm, 1.0)),
    ];

    let evidence = format!(
        "A forked snapshot needs {quiet} % more memory without writes, and {busy} % with {most} offered SETs per second; in \
         slices it needs {slices} MB at that rate. The fork stops the server for {fork_time} us."
    );
    Ok(Verdict::of(&checks, evidence))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::{Support, steady_row};

    fn support(quiet: f64, busy: f64) -> Support {
        let mut rows = [
            steady_row("rate=0", "fork", EXTRA_PERCENT, quiet),
            steady_row("rate=3k", "fork", EXTRA_PERCENT, f64::midpoint(quiet, busy)),
            steady_row("rate=9k", "fork", EXTRA_PERCENT, busy),
            steady_row("rate=9k", "slices", EXTRA_MB, 5.0),
        ];
        rows[0]
            .metrics
            .extend(steady_row("", "", FORK_TIME, 900.0).metrics);
        verdict(&Results(&rows)).unwrap().support
    }

    #[test]
    fn verdict_follows_the_measurements() {
        assert_eq!(support(3.0, 30.0), Support::Confirmed);
        assert_eq!(support(3.0, 3.0), Support::Partly);
        assert_eq!(support(100.0, 100.0), Support::NotConfirmed);
    }
}
