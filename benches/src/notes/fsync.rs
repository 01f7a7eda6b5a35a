//! The values of `appendfsync`: their cost, and the writes that they lose in a power failure.

use anyhow::Result;

use super::demonstrations::aof;
use super::results::rounded;
use super::{Exercise, Figure, Lesson, Peers, Place, Results, Verdict, server_name};
use crate::benchmarks::persistence::period::{SET_CPU, SET_THROUGHPUT};
use crate::benchmarks::persistence::power_failure::{LOST, LOST_MS};
use crate::measure::EQUAL_RATIO;
use crate::record::Row;
use crate::record::row::GENERATOR_BOUND;

pub(super) static LESSON: Lesson = Lesson {
    name: "fsync",
    title: "The append-only file and fsync",
    question: "The server has replied OK, and then the power fails. Is the write still there?",
    explanation: &[
        "A snapshot misses everything that was written after it. So Redis can also append every write command to a \
         log, the **append-only file** (AOF), and replay it after a restart. Dovetail keeps one by default. In \
         Redis, a crash loses every write since the last snapshot until you set `appendonly yes`.",
        "But writing to a file only puts the data into the kernel's **page cache**, which is in memory. The data is \
         safe once the system call `fsync` has forced it to the disk, and that is slow. The setting `appendfsync` \
         chooses when to call it: before each reply (`always`), once a second (`everysec`), or never, which leaves the \
         timing to the kernel (`no`).",
    ],
    diagram: include_str!("../../../docs/figures/lesson-fsync.svg"),
    listing: None,
    experiment: "For each setting, we measure how many writes per second 50 clients achieve. In a second run we \
        emulate a power failure during 10,000 writes per second, and count the writes that Dovetail had acknowledged \
        with OK but no longer has.",
    caption: "Longer bars are faster. Each heading says how many acknowledged writes Dovetail lost, as the median of \
        all rounds. Bars whose error bars overlap may differ only by noise. **Generator-bound** means that the \
        program that sends the writes was at its own limit, so the server might be faster than its bar.",
    why: &[
        "You might expect `no` to be clearly faster than `everysec`. It is not, because `everysec` calls `fsync` on a \
         background thread, and no client waits for it. It limits the loss to about a second at almost no cost, which \
         is why it is the default once the AOF is on.",
        "With `always`, every client waits for the disk. It is still much faster than one `fsync` per write would \
         be, because all writes that arrive together share one call. This is called **group commit**. The gap \
         depends heavily on the disk.",
        "A generator-bound bar is a lower bound. If it is the one for `no`, the true cost of `always` can only be \
         higher than measured, and the result says \"at least\". The same limit could also hide a small cost of \
         `everysec`.",
        "Here `no` loses every write since the start, because the power fails within two seconds. In a longer run, \
         Linux would write the data out by itself after about 30 seconds.",
        "The servers wait for the same disk, so where their bars differ, it is mostly because one needs less CPU time \
         per write (see the tables).",
    ],
    demonstrations: &[&aof::EXECUTE_THEN_LOG],
    exercise: Exercise {
        task: "Another machine might round floating-point numbers differently. What would you log for `INCRBYFLOAT`, \
            so that every replay gives the same value? Check your guess.",
        commands: &[
            "dovetail-server --port 7000 --daemonize yes --appendonly yes",
            "redis-cli -p 7000 SET price 10",
            "redis-cli -p 7000 INCRBYFLOAT price 0.5",
            "redis-cli -p 7000 SHUTDOWN",
            "cat appendonlydir/*.incr.aof",
        ],
        answer: "The result: `SET price 10.5 KEEPTTL`. The option keeps any time to live that the key has, as \
            `INCRBYFLOAT` does. In the file, `*4` announces a command of four words, and `$3` a word of three bytes.",
    },
    code: &[
        (
            "Handing each batch of writes to the AOF",
            "engine/core/src/persistence/aof.rs",
        ),
        (
            "When to write, sync and reply",
            "backends/src/persistence/aof/open_aof.rs",
        ),
        (
            "`fsync` with group commit",
            "backends/src/persistence/aof/syncs.rs",
        ),
    ],
    method: "To emulate the power failure, the benchmark kills the server, cuts its files back to what a completed \
        `fsync` has covered, and restarts it. This happens 1 to 2 seconds after the first write, at a different \
        moment in each round. It needs a record of the server's `fsync` calls, so it works only for Dovetail. If your \
        temporary directory is in memory, `fsync` costs nothing there: choose a directory on a disk with `--dir`.",
    // A whole second includes one fsync of `everysec`.
    command: "persistence server=dovetail persistence=aof-no,aof-everysec,aof-always keys=10k bytes=16 rate=10k seconds=1 period=1",
    sizing: None,
    full_command: "persistence persistence=aof-no,aof-everysec,aof-always keys=1M bytes=16 rate=10k seconds=5 uptime=20",
    peers: Peers::One,
    seconds: 7.8,
    figure: Figure::Bars {
        metric: SET_THROUGHPUT,
        title: "Thousand writes per second",
        place,
    },
    table: &[SET_THROUGHPUT, LOST, LOST_MS, SET_CPU],
    verdict,
    peer_result,
};

/// About a second: the interval of `everysec`, and time for the fsync itself.
const ABOUT_A_SECOND_MS: f64 = 1500.0;

/// `everysec` counts as cheap unless `no` is significantly faster by this factor.
const CHEAP: f64 = 1.25;

/// The value of `persistence` for a mode of `appendfsync`.
fn aof(mode: &str) -> String {
    format!("aof-{mode}")
}

fn place(results: &Results<'_>, row: &Row) -> Option<Place> {
    let mode = row.settings.given("persistence")?.trim_prefix("aof-");
    let group = match results.selected(&aof(mode)).find_map(|row| row.get(LOST)) {
        Some(lost) => format!("{mode}: {} writes lost", rounded(lost)),
        None => mode.to_owned(),
    };
    row.get(SET_THROUGHPUT)?;
    let bar = server_name(row);
    Some(Place { group, bar })
}

/// Compares the speed of `always` and `everysec` with `no`, without presenting noise as a difference.
fn speeds(results: &Results<'_>) -> Result<[String; 2]> {
    let no = results.sample(&aof("no"), SET_THROUGHPUT)?;
    let is_bound = |mode| {
        let backend = aof(mode);
        let mut notes = results.selected(&backend).flat_map(|row| &row.notes);
        notes.any(|note| note == GENERATOR_BOUND)
    };
    let speed = |mode| -> Result<String> {
        let sample = results.sample(&aof(mode), SET_THROUGHPUT)?;
        let is_lower_bound = is_bound("no") && !is_bound(mode);
        let at_least = if is_lower_bound { "at least " } else { "" };
        Ok(if no.exceeds(sample, EQUAL_RATIO) {
            format!(
                "{at_least}{:.0} % slower than `no`",
                100.0 * (1.0 - sample.median() / no.median())
            )
        } else {
            "not measurably slower than `no`".to_owned()
        })
    };
    Ok([speed("always")?, speed("everysec")?])
}

/// Checks that a mode that syncs more often is slower, and loses fewer writes.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let of_modes = |metric| -> Result<_> {
        let [no, everysec, always] =
            ["no", "everysec", "always"].map(|mode| results.sample(&aof(mode), metric));
        Ok([no?, everysec?, always?])
    };
    let [no_ms, everysec_ms, _] = of_modes(LOST_MS)?;
    let [_, everysec_lost, always_lost] = of_modes(LOST)?;
    let [no, everysec, always] = of_modes(SET_THROUGHPUT)?;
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
        ("'everysec' costs little", !no.exceeds(everysec, CHEAP)),
    ];

    let [always_speed, everysec_speed] = speeds(results)?;
    let evidence = format!(
        "`always` loses {most_lost:.0} writes and is {always_speed}. `everysec` is {everysec_speed}, and loses a \
         median of {everysec_lost} writes, or the last {everysec_ms} ms ({longest_ms:.0} ms in the worst round)."
    );
    Ok(Verdict::of(&checks, evidence))
}

fn peer_result(results: &Results<'_>) -> Result<String> {
    let [always, everysec] = speeds(results)?;
    Ok(format!(
        "with `always` is {always}, and with `everysec` it is {everysec}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::{Support, steady_row};

    /// Rows with the lost milliseconds and the throughput of `no`, `everysec` and `always`.
    fn rows(lost_ms: [f64; 3], throughput: [f64; 3]) -> [Row; 3] {
        [(0, "no"), (1, "everysec"), (2, "always")].map(|(at, mode)| {
            let mut row = steady_row("", &aof(mode), LOST_MS, lost_ms[at]);
            for (metric, value) in [(LOST, 10.0 * lost_ms[at]), (SET_THROUGHPUT, throughput[at])] {
                row.metrics
                    .extend(steady_row("", &aof(mode), metric, value).metrics);
            }
            row
        })
    }

    fn judged(lost_ms: [f64; 3], throughput: [f64; 3]) -> Verdict {
        verdict(&Results(&rows(lost_ms, throughput))).unwrap()
    }

    #[test]
    fn cost_is_a_lower_bound_if_the_generator_limits_no() {
        let mut rows = rows([1500.0, 500.0, 0.0], [10.0, 10.0, 4.0]);
        let always = |rows: &[Row]| speeds(&Results(rows)).unwrap()[0].clone();
        assert_eq!(always(&rows), "60 % slower than `no`");
        rows[0].note(GENERATOR_BOUND);
        assert_eq!(always(&rows), "at least 60 % slower than `no`");
    }

    #[test]
    fn verdict_follows_the_measurements() {
        let falling = [9.0, 8.0, 3.0];
        assert_eq!(
            judged([1500.0, 500.0, 0.0], falling).support,
            Support::Confirmed
        );
        assert_eq!(
            judged([1500.0, 500.0, 0.1], falling).unsupported,
            ["'always' loses nothing"]
        );
        let costly = [9.0, 3.0, 3.0];
        assert_eq!(judged([2000.0; 3], costly).support, Support::NotConfirmed);
    }

    #[test]
    fn noise_between_no_and_everysec_is_no_difference() {
        let mut rows = rows([1500.0, 500.0, 0.0], [9.0, 8.9, 3.0]);
        // Each of the two is faster in some rounds.
        rows[1].metrics.last_mut().unwrap().values.reverse();
        let verdict = verdict(&Results(&rows)).unwrap();
        assert_eq!(verdict.support, Support::Confirmed);
        assert!(
            verdict
                .evidence
                .contains("`everysec` is not measurably slower than `no`")
        );
    }
}
