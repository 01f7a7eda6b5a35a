//! The longest pauses of a growing server: how much CPU time it uses between two replies.
//!
//! One connection fills the server in batches. With each batch another connection sends a GET (a
//! "probe"). Generator and server share a core, so the server sleeps whenever its CPU time is read,
//! and the value is exact and free of other processes. The cost of a probe is the CPU time of the
//! server's busiest thread since the probe before: the batch, the GET, and background work. Another
//! client would have waited that long.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::common::{BYTES, CORES, KEYS, fill_strings};
use crate::load::client::SET;
use crate::load::replies::ReplyCounts;
use crate::load::request::Request;
use crate::measure::latency::Latencies;
use crate::record::row::{Row, Shown};
use crate::round::{Subject, Trial};
use crate::server::process::Server;
use crate::words::Word;

pub(super) static SUBJECT: Subject = Subject {
    name: "growth",
    title: "Pauses while the dataset grows",
    text: "One client writes keys in batches, another one sends a GET with each batch.",
    words: &[
        KEYS.usually("8M"),
        Word::whole("batch", "16", "writes between two measured GETs"),
        BYTES,
        CORES.usually("shared").one_of(|| vec!["shared"]),
    ],
    has_servers: true,
    rounds: 1,
    measure: |round| {
        round.measure_each(|trial, row| {
            trial
                .start_server(&[])?
                .watched(|server| measure(trial, server, row))
        })
    },
};

/// How many of the longest pauses are recorded.
const LONGEST: usize = 5;

/// How many keys are written before the measurement, so that the server's busiest thread can be identified.
const BEFORE: u32 = 10_000;

const PROBE: &[u8] = b"*2\r\n$3\r\nGET\r\n$16\r\nkey:000000000007\r\n";

fn measure(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let (all_keys, batch) = (trial.load.whole_of("keys"), trial.load.whole_of("batch"));
    ensure!(all_keys > BEFORE, "the probes begin after {BEFORE} keys");
    let set = Request::parse(SET, trial.load.size_of("bytes"))?;
    let (mut loader, mut prober) = (fill_strings(trial, server, BEFORE)?, server.client()?);
    let clock = server.process().busiest_thread()?;
    let (mut cpu, mut wall) = (Latencies::new(), Latencies::new());
    let (mut counts, mut requests) = (ReplyCounts::default(), Vec::new());
    // The longest pauses: the CPU time of each, and the number of keys at that moment.
    let mut longest: Vec<(u64, u32)> = Vec::new();
    let begin = clock.times()?.run_ns;
    let (mut last, mut keys) = (begin, BEFORE);
    while keys < all_keys {
        let batch = batch.min(all_keys - keys);
        requests.clear();
        (keys..keys + batch).for_each(|key| set.write_numbered(key, &mut requests));
        keys += batch;
        let sent = Instant::now();
        loader.send_requests(&requests)?;
        prober.send_requests(PROBE)?;
        prober.count_replies(1, &mut counts)?;
        wall.record(sent.elapsed(), 1);
        loader.count_replies(batch.into(), &mut counts)?;
        let now = clock.times()?.run_ns;
        let used = now - std::mem::replace(&mut last, now);
        cpu.record(Duration::from_nanos(used), 1);
        longest.insert(
            longest.partition_point(|&(longer, _)| longer >= used),
            (used, keys),
        );
        longest.truncate(LONGEST);
    }
    counts.ensure_accepted()?;
    ensure!(
        counts.nils == 0,
        "{} GETs of existing keys found nothing",
        counts.nils
    );
    let cpu = cpu.percentiles();
    row.less("longest server CPU time between two replies, us", cpu.max);
    row.less(
        "99.9th percentile of the server CPU time between two replies, us",
        cpu.p999,
    );
    row.detail("CPU p99 us", cpu.p99);
    row.detail("CPU p50 us", cpu.p50);
    row.detail(
        "CPU us/key",
        (last - begin) as f64 / 1e3 / f64::from(keys - BEFORE),
    );
    row.put(Shown::Highest, "wall max us", wall.percentiles().max);
    let longest = longest
        .iter()
        .map(|(nanos, keys)| format!("{} us at {keys} keys", nanos / 1000));
    if trial.is_first {
        row.note(longest.collect::<Vec<_>>().join(", "));
    }
    Ok(())
}
