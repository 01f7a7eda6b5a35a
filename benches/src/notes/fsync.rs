//! The values of `appendfsync`: their cost, and the writes that they lose in a power failure.

use anyhow::Result;

use super::{Figure, Lesson, Results, Verdict};
use crate::benchmarks::persistence::fsync::{CPU, LOST, LOST_MS, THROUGHPUT};

pub(super) static LESSON: Lesson = Lesson {
    name: "fsync",
    title: "appendfsync: no, everysec and always",
    claim: "The mode 'always' syncs the AOF before it replies, so it is the slowest, and a power failure takes no \
        acknowledged write. 'everysec' loses up to about a second of writes, and 'no', which leaves the moment to the \
        kernel, is the fastest and loses the most.",
    method: "The power failure is emulated: during 10,000 SETs per second the server is killed, its files are cut to what \
        a completed fsync has covered, and it starts again. This happens 1 to 2 s after the first write, at another \
        moment in each round. So the bar of 'no' is the whole run; in a longer one, the kernel's own writeback limits it \
        to about 30 s. The throughput is measured apart, with 50 clients, and depends on the disk.",
    // With the warm-up, 0.9 s reach beyond the first second, so that they include one fsync of `everysec`.
    command: "fsync server=dovetail keys=10k seconds=0.9 uptime=1",
    full_command: "fsync keys=1M seconds=5 uptime=20",
    figure: Figure::Bars {
        metric: LOST_MS,
        heading: |_| {
            "The failure comes 1 to 2 s after the start, so 'no' loses all writes so far".to_owned()
        },
        remark: |row| Some(format!("{:.0}k SETs/s", row.value_of(THROUGHPUT)?)),
    },
    table: &[LOST, THROUGHPUT, CPU],
    verdict,
};

/// About a second: the interval of `everysec`, and time for the fsync itself.
const ABOUT_A_SECOND_MS: f64 = 1500.0;

/// Checks that a mode that syncs more often is slower, and loses fewer writes.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let of_modes = |metric| -> Result<_> {
        let [no, everysec, always] =
            ["no", "everysec", "always"].map(|mode| results.sample(mode, metric));
        Ok([no?, everysec?, always?])
    };
    let [no_ms, everysec_ms, _] = of_modes(LOST_MS)?;
    let [no_lost, everysec_lost, always_lost] = of_modes(LOST)?;
    let [no, everysec, always] = of_modes(THROUGHPUT)?;
    let longest_ms = everysec_ms.max();
    let most_lost = always_lost.max();

    let checks = [
        ("'always' loses nothing", most_lost == 0.0),
        (
            "'everysec' loses at most about a second",
            longest_ms <= ABOUT_A_SECOND_MS,
        ),
        ("'no' loses the most", no_ms.exceeds(everysec_ms, 1.0)),
        (
            "'always' is the slowest",
            everysec.exceeds(always, 1.0) && no.exceeds(always, 1.0),
        ),
        ("'no' is faster than 'everysec'", no.exceeds(everysec, 1.0)),
    ];

    let evidence = format!(
        "'no' loses {no_lost} acknowledged writes ({no_ms} ms), 'everysec' {everysec_lost} ({everysec_ms} ms; \
         {longest_ms:.0} ms in the worst round), and 'always' {most_lost:.0} in its worst round. They do {no}, {everysec} \
         and {always} thousand SETs per second."
    );
    Ok(Verdict::of(&checks, evidence))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::{Support, steady_row};

    /// The verdict for the lost milliseconds and the throughput of `no`, `everysec` and `always`.
    fn judged(lost_ms: [f64; 3], throughput: [f64; 3]) -> Verdict {
        let rows = [(0, "no"), (1, "everysec"), (2, "always")].map(|(at, mode)| {
            let mut row = steady_row("", mode, LOST_MS, lost_ms[at]);
            for (metric, value) in [(LOST, 10.0 * lost_ms[at]), (THROUGHPUT, throughput[at])] {
                row.metrics
                    .extend(steady_row("", mode, metric, value).metrics);
            }
            row
        });
        verdict(&Results(&rows)).unwrap()
    }

    #[test]
    fn verdict_follows_the_measurements() {
        let falling = [9.0, 7.0, 3.0];
        assert_eq!(
            judged([1500.0, 500.0, 0.0], falling).support,
            Support::Confirmed
        );
        assert_eq!(
            judged([1500.0, 500.0, 0.1], falling).unsupported,
            ["'always' loses nothing"]
        );
        assert_eq!(judged([2000.0; 3], [9.0; 3]).support, Support::NotConfirmed);
    }
}
