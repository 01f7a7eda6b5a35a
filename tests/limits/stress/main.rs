//! The stress suite: does a saturated server stay useful while it has a background job and a troubled peer?
//!
//! ```text
//! cargo x test --long --only stress
//! DOVETAIL_STRESS='snapshot slow-disk' cargo test --test stress     # the rounds of the plan that have these names
//! cargo x test --only stress                                        # the few rounds that CI runs
//! ```
//!
//! A [`round`] combines a [`load`], a background [`job`] and a [`trouble`], on a release build with more than 512 MB of
//! [`data`]. The number of clients and the poller vary too, and the [`plan`] covers every pair of choices. No round has checks
//! of its own: all are judged by the same five [`Check`](verdict::Check)s, so the suite finds faults for which nobody has
//! written a test.
//!
//! A round takes one choice from each row. A failed round prints the command that repeats it.
//!
//! | Row | Choices |
//! | --- | --- |
//! | load | `deep-pipelines`, `slow-commands`, `large-values`, `large-replies`, `short-ttls`, `fan-out`, `workers` |
//! | job | `snapshot`, `rewrite`, `full-sync`, `eviction`, `defragmentation`, `slot-migration`, `indexing`, `spilling` |
//! | trouble | `frozen-reader`, `slow-reader`, `frozen-subscriber`, `slow-subscriber`, `frozen-replica`, `slow-replica`, `slow-disk` |
//! | clients | `50-clients`, `1000-clients` |
//! | poller | `auto-poller`, `epoll` |
//!
//! The `workers` block on a queue, run scripts and transactions, and create collections that they soon delete or overwrite.
//! Fifty clients send the load, and any further ones read documents. To see whether a failure needs its trouble, select
//! `no-trouble` in its place.
//!
//! The server is a cache with 560 MB of documents and `maxmemory 800mb`. It starts with the memory limit of the sizing guide
//! (`docs/operations/sizing.md`), from which it derives `maxmemory-clients auto`. Its settings are the defaults, apart from
//! what the job needs. With `rewrite` or `slow-disk`, it has an AOF. Such a round ends by killing and restarting it, unless it
//! has given its slots away. These are the five checks:
//!
//! | Check | Bound |
//! | --- | --- |
//! | The job finishes. | Meanwhile, the executor's CPU time stays below 5 times the job's duration on a quiet server, plus 3 s, plus what a slow disk or link needs. |
//! | Healthy clients are served. | None is disconnected or gets an error. A reader waits for at most 1 s of CPU time. A writer gets 75% of the reader's throughput. With large values during a rewrite, it gets 38%, because only writers wait for appends to the AOF. With a slow disk, it gets 10%. |
//! | No live key is lost. | All documents are on the primary and on its replicas, also after a restart. Their counters add up to exactly the acknowledged writes. |
//! | Memory stays within the rule. | Each server has at most 1.5 x `maxmemory` + 750 MB resident, including child processes. A restart takes at most 64 MB more than the run before it. |
//! | The server recovers by itself. | After the stress, it releases its buffers and accepts writes, and its replicas catch up. |

mod data;
mod job;
mod load;
mod plan;
mod round;
mod servers;
mod trouble;
mod verdict;
mod visitor;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::env;
use std::io::{self, Write as _};

use anyhow::{Context as _, Result};
use dovetail_tests::setup::ShortError;

use round::Timing;
use verdict::Verdict;

const MB: u64 = 1 << 20;

/// The rounds of every CI run. Their jobs are supported features, and each has a different kind of troubled peer.
const SHORT_PLAN: [&str; 3] = [
    "deep-pipelines snapshot frozen-reader 50-clients auto-poller",
    "fan-out full-sync slow-subscriber 50-clients auto-poller",
    "short-ttls eviction frozen-replica 50-clients epoll",
];

/// Prints a line, even if the test's output is captured.
fn report(line: &str) -> Result<()> {
    Ok(writeln!(io::stderr(), "stress: {line}")?)
}

#[test]
fn the_server_stays_useful() -> Result<(), ShortError> {
    let selection = env::var("DOVETAIL_STRESS").unwrap_or_default();
    let rounds = plan::select(&selection)?;
    let mut quiet_times = BTreeMap::new();
    let mut verdict = Verdict::of(rounds.len());

    for round in rounds {
        let quiet_time = match quiet_times.entry(round.job) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => {
                let time = round::quiet_time(round.job);
                *new.insert(time.with_context(|| format!("{:?} on a quiet server", round.job))?)
            }
        };
        verdict.add(round, round::run(round, Timing::Checked { quiet_time }))?;
    }

    Ok(verdict.conclude()?)
}

#[test]
#[ignore = "needs the optimized build"]
fn a_few_rounds_keep_clients_and_keys_and_recover() -> Result<(), ShortError> {
    let mut verdict = Verdict::of(SHORT_PLAN.len());
    for selection in SHORT_PLAN {
        for round in plan::select(selection)? {
            verdict.add(round, round::run(round, Timing::Ignored))?;
        }
    }
    Ok(verdict.conclude()?)
}
