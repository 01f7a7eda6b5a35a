//! Snapshots: what fork and copy-on-write cost as the write rate grows.

use anyhow::Result;

use super::peers::backend_name;
use super::results::rounded;
use super::{Exercise, Figure, Lesson, Peers, Results, Sizing, Verdict};
use crate::benchmarks::common::RATE;
use crate::benchmarks::persistence::snapshots::{
    DURATION, EXTRA_MB, EXTRA_PERCENT, FORK_TIME, WRITTEN,
};

pub(super) static LESSON: Lesson = Lesson {
    name: "fork",
    title: "Snapshots: fork and copy-on-write",
    question: "How can a server save all its data to disk while clients keep changing it?",
    explanation: &[
        "Memory is lost when the server stops, so Redis saves **snapshots**: files with all the data as it was at one \
         instant. To take one without stopping, it calls `fork`, which creates a child process with the same memory. \
         The child writes the file, and the parent goes on serving clients.",
        "`fork` does not copy the data. Both processes share the same memory, in **pages** of 4 kB. Only when the \
         parent changes a page does the kernel copy it, so that the child still sees the old contents. This is called \
         **copy-on-write**.",
    ],
    diagram: include_str!("../../../docs/figures/lesson-fork.svg"),
    listing: None,
    experiment: "A server with {keys} keys takes a snapshot while a client overwrites random keys at a fixed rate. \
        We measure how much extra memory the server and its child need. Dovetail also runs with a second method, \
        `slices`, which does not fork.",
    caption: "Lower is better. Where the error bars of two lines overlap, the difference may be noise.",
    why: &[
        "Changing a value of 100 bytes copies a whole page, so a few thousand scattered writes copy megabytes. The \
         more writes arrive before the child finishes, the more pages exist twice. In the worst case the memory \
         doubles, which is why Redis servers need spare memory.",
        "With `slices`, the server writes the snapshot itself, a little at a time between requests. Before it changes \
         a key that it has not saved yet, it saves the old value. That takes a few megabytes of buffers even without \
         writes, but the cost hardly grows with the write rate.",
        "Under writes, a fork takes less memory on Dovetail than on Redis or Valkey, for two reasons. Its child \
         releases the pages that it has already saved, so later writes to them copy nothing. It also finishes sooner, \
         so fewer writes arrive meanwhile (see the tables). Without writes, a fork costs all three servers little.",
    ],
    demonstrations: &[],
    exercise: Exercise {
        task: "`fork` copies no data. So does it take the same time for any dataset? Compare the fork time with four \
            times as many keys.",
        commands: &[
            "dovetail-bench snapshots server=dovetail snapshot=fork keys=250k,1M rate=0 seconds=0.02 --rounds 1",
        ],
        answer: "No, it grows with the memory. The kernel must copy the page tables, which have an entry for each \
            page, and all clients wait meanwhile.",
    },
    code: &[
        (
            "Starting and finishing a snapshot",
            "engine/core/src/persistence/bgsave.rs",
        ),
        ("The forked child", "backends/src/child/mod.rs"),
        (
            "Snapshots in slices, without a fork",
            "engine/core/src/persistence/forkless.rs",
        ),
    ],
    method: "The command `BGSAVE` starts the snapshot. A fast machine gets more keys, so that the snapshot lasts long \
        enough. The chart shows the peak memory of the server and its child, minus the memory before the snapshot. \
        The fork time in the tables is how long all clients wait while the kernel copies the page tables.",
    command: "snapshots server=dovetail snapshot=fork,slices rate=0,10k,50k keys=250k seconds=0.02",
    sizing: Some(Sizing {
        case: "snapshot=fork rate=0",
        metric: DURATION,
        // Otherwise too few writes arrive before the child has finished.
        least: 0.12,
    }),
    full_command: "snapshots snapshot=fork,slices rate=0,5k,25k,50k,100k keys=5M",
    peers: Peers::Newest,
    seconds: 1.8,
    figure: Figure::Lines {
        metric: EXTRA_MB,
        x: ("rate", "writes per second during the snapshot"),
        y_title: "extra memory, MB",
        log_x: false,
        log_y: false,
        name: |row| backend_name(row, "snapshot"),
        marks: &[],
    },
    table: &[EXTRA_MB, EXTRA_PERCENT, FORK_TIME, WRITTEN, DURATION],
    verdict,
    peer_result,
};

/// Extra memory below this percentage of the RSS counts as almost none.
const LITTLE_PERCENT: f64 = 10.0;

/// Checks that the extra memory of a forked snapshot grows with the write rate.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let (_, most) = results.extremes(RATE)?;
    let sample =
        |method: &str, rate: &str, metric| results.sample(&format!("{method} rate={rate}"), metric);
    let quiet = sample("fork", "0", EXTRA_PERCENT)?;
    let busy = sample("fork", most, EXTRA_PERCENT)?;
    let rates = results.selected("fork").map(|row| &row.scenario);
    let rates = rates.filter(|scenario| scenario.get(RATE) > 0);
    let lowest = rates.min_by_key(|scenario| scenario.get(RATE));
    let calm = sample(
        "fork",
        lowest.map_or(most, |scenario| scenario.text(RATE)),
        EXTRA_PERCENT,
    )?;

    let checks = [
        (
            "the child shares the memory",
            quiet.median() < LITTLE_PERCENT,
        ),
        ("writes cost memory", busy.exceeds(quiet, 2.0)),
        ("more writes cost more memory", busy.exceeds(calm, 1.0)),
    ];

    let evidence = format!("A forked snapshot {}.", extra_memory(results, "fork")?);
    Ok(Verdict::of(&checks, evidence))
}

fn peer_result(results: &Results<'_>) -> Result<String> {
    extra_memory(results, "")
}

/// Describes the extra memory of the rows that `method` selects, in the chart's unit and as a share of the base.
fn extra_memory(results: &Results<'_>, method: &str) -> Result<String> {
    let (_, most) = results.extremes(RATE)?;
    let sample = |rate: &str, metric| results.sample(&format!("{method} rate={rate}"), metric);
    let (quiet_mb, quiet_percent) = (sample("0", EXTRA_MB)?, sample("0", EXTRA_PERCENT)?);
    let (busy_mb, busy_percent) = (sample(most, EXTRA_MB)?, sample(most, EXTRA_PERCENT)?);

    let base_mb = rounded(100.0 * busy_mb.median() / busy_percent.median());
    Ok(format!(
        "adds {quiet_mb} MB ({quiet_percent} %) to the server's {base_mb} MB when nobody writes, and {busy_mb} MB \
         ({busy_percent} %) at {most} writes per second"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::{Support, steady_metrics};

    /// The verdict on a server of 50 MB that needs these percentages of extra memory.
    fn judged(quiet: f64, busy: f64) -> Verdict {
        let row = |scenario, percent: f64| {
            let metrics = [(EXTRA_PERCENT, percent), (EXTRA_MB, percent / 2.0)];
            steady_metrics(scenario, "fork", &metrics)
        };
        let rows = [
            row("rate=0", quiet),
            row("rate=3k", f64::midpoint(quiet, busy)),
            row("rate=9k", busy),
        ];
        verdict(&Results(&rows)).unwrap()
    }

    #[test]
    fn verdict_follows_the_measurements() {
        assert_eq!(judged(3.0, 30.0).support, Support::Confirmed);
        assert_eq!(judged(3.0, 3.0).support, Support::Partly);
        assert_eq!(judged(100.0, 100.0).support, Support::NotConfirmed);
    }

    #[test]
    fn result_has_the_unit_of_the_chart_and_the_base() {
        let evidence = judged(3.0, 30.0).evidence;
        let expected = "1.5 MB (3.0 %) to the server's 50 MB when nobody writes, and 15 MB (30 %)";
        assert!(evidence.contains(expected), "{evidence}");
    }
}
