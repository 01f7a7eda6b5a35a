//! The longest stalls of a growing server, as in rehashing: how much CPU time it uses between two replies.
//!
//! One connection fills the server in batches. With each batch another connection sends a GET (a
//! "probe"). Generator and server share a core, so the server sleeps whenever its CPU time is read,
//! and the value is exact and free of other processes. The cost of a probe is the CPU time of the
//! server's busiest thread since the probe before: the batch, the GET, and background work. Another
//! client would have waited that long.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::common::{BYTES, CORES, KEYS, fill_strings};
use crate::load::{ReplyCounts, Request, SET};
use crate::measure::Latencies;
use crate::parameters::Parameter;
use crate::record::Row;
use crate::round::{Benchmark, Trial};
use crate::server::Server;

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "growth",
    title: "Stalls while the dataset grows (rehashing)",
    text: "One client inserts keys in batches, and another sends a GET with each batch. A stall is the server's CPU \
        time between two of these GETs.",
    params: &[
        KEYS.with_default("8M"),
        Parameter::integer("batch", "16", "SETs between two measured GETs"),
        BYTES,
        CORES.with_default("shared").one_of(|| vec!["shared"]),
    ],
    has_servers: true,
    rounds: 1,
    measure: |round| round.measure_on_new_servers(measure),
};

/// How many of the longest pauses are recorded.
const LONGEST: usize = 5;

/// How many keys are written before the measurement, so that the server's busiest thread can be identified.
const BEFORE: u32 = 10_000;

const PROBE: &[u8] = b"*2\r\n$3\r\nGET\r\n$16\r\nkey:000000000007\r\n";

fn measure(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let all_keys = trial.scenario.u32_of("keys");
    let batch = trial.scenario.u32_of("batch");
    ensure!(all_keys > BEFORE, "the probes begin after {BEFORE} keys");
    let set = Request::parse(SET, trial.scenario.usize_of("bytes"))?;
    let mut loader = fill_strings(trial, server, BEFORE)?;
    let mut prober = server.client()?;
    let clock = server.process.busiest_thread()?;
    let mut cpu = Latencies::default();
    let mut wall = Latencies::default();
    let mut counts = ReplyCounts::default();
    let mut requests = Vec::new();
    // The longest pauses: the CPU time of each, and the number of keys at that moment.
    let mut longest: Vec<(u64, u32)> = Vec::new();
    let begin = clock.times()?.run_ns;
    let mut last = begin;
    let mut keys = BEFORE;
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
        let rank = longest.partition_point(|&(longer, _)| longer >= used);
        longest.insert(rank, (used, keys));
        longest.truncate(LONGEST);
    }
    counts.ensure_found()?;
    let cpu = cpu.percentiles();
    row.lower_is_better("max stall in server CPU time, us", cpu.max);
    row.lower_is_better("p99.9 stall in server CPU time, us", cpu.p999);
    row.detail("CPU p99 us", cpu.p99);
    row.detail("CPU p50 us", cpu.p50);
    let cpu_us = (last - begin) as f64 / 1e3;
    row.detail("CPU us/key", cpu_us / f64::from(keys - BEFORE));
    row.highest("max latency us", wall.percentiles().max);
    if trial.is_first {
        let text = |(nanos, keys): (u64, u32)| format!("{} us at {keys} keys", nanos / 1000);
        row.note(Vec::from_iter(longest.into_iter().map(text)).join(", "));
    }
    Ok(())
}
