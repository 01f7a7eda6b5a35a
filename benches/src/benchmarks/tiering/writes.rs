//! The phases `fill` and `replace`: the memory that cold keys need, and the writes and the space that a store needs.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::REPLACEMENTS;
use super::dataset::{
    FOLDER, Fill, check, maxmemory, memory_without_buffers, peak_during, put_peak, tiered,
    write_set,
};
use crate::benchmarks::common::{BYTES, KEYS, growth_of_each};
use crate::load::{Client, Distribution, KeyStream, wait_until};
use crate::record::{Metric, Plot, Row, Unit};
use crate::round::Trial;
use crate::server::Server;

const FILL_SETS: Metric = Metric::detail("fill SETs/s", Unit::PerSecond);
const PER_COLD_KEY: Metric = Metric::lower_is_better("memory per cold key", Unit::Bytes);
const REPLACE_SETS: Metric = Metric::detail("replace SETs/s", Unit::PerSecond);
const WRITE_AMPLIFICATION: Metric = Metric::lower_is_better("write amplification", Unit::Number);
const WARM_UP_AMPLIFICATION: Metric =
    Metric::detail("write amplification in warm-up", Unit::Number);
const SPACE_AMPLIFICATION: Metric =
    Metric::lower_is_better("peak space amplification", Unit::Number);

/// How long a server may take to spill all its values.
const SPILL_TIMEOUT: Duration = Duration::from_secs(300);

/// The space on the disk is read this many times during as many SETs as there are keys.
const READINGS: u32 = 20;

/// Reports how the server was filled. Then makes all values cold, and measures the memory that is still in use.
pub(super) fn fill(trial: Trial<'_>, server: &Server, fill: Fill, row: &mut Row) -> Result<()> {
    let keys = trial.get(KEYS);
    let mut client = server.client()?;
    put_peak(trial, row, "while filling", fill.peak);
    row.put(FILL_SETS, f64::from(keys) / fill.took.as_secs_f64());
    client.configure("maxmemory", "1")?;
    wait_until(SPILL_TIMEOUT, "some values are still hot", || {
        // A few keys may stay hot: the eviction policy does not track a key that collides with another key, and
        // finds such keys only slowly.
        Ok(tiered(&mut client, "hot_entries")? <= u64::from(keys / 100_000))
    })?;
    let each = growth_of_each(fill.empty, memory_without_buffers(&mut client), keys);
    row.put(PER_COLD_KEY, each);
    client.configure("maxmemory", &maxmemory(trial))
}

/// Replaces random values. The first half of the SETs brings the store into a steady state, and the second is measured.
pub(super) fn replace(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let keys = trial.get(KEYS);
    let bytes = trial.get(BYTES);
    let half = trial.get(REPLACEMENTS) * READINGS / 2;
    let process = server.process;
    let mut client = server.client()?;
    let mut stream = KeyStream::new(Distribution::Uniform, keys, trial.seed);
    let mut space = Vec::new();

    // The bytes that the kernel has written, and those that were spilled.
    let totals = |client: &mut Client| {
        let written = process.fields_of("io")?.integer("write_bytes")?;
        anyhow::Ok([written, tiered(client, "total_stashed_bytes")?].map(|count| count as f64))
    };
    let per_byte = |from: [f64; 2], to: [f64; 2]| (to[0] - from[0]) / (to[1] - from[1]);

    let start = totals(&mut client)?;
    let mut run_half = |client: &mut Client| {
        for _ in 0..half {
            client.send_each(keys / READINGS, |_, out| {
                write_set(stream.draw_key(), 0, bytes, out)
            })?;
            let stored = tiered(client, "entries")? + tiered(client, "hot_entries_with_copy")?;
            let live = stored as f64 * bytes as f64;
            let done = (space.len() + 1) as f64 / f64::from(READINGS);
            space.push((done, server.space_of(FOLDER) as f64 / live.max(1.0)));
            // The kernel counts a page of its cache again only after it was written. With more data than memory
            // that would happen all the time.
            server.sync_files(FOLDER);
        }
        totals(client)
    };

    let before = run_half(&mut client)?;
    let begin = Instant::now();
    let (after, peak) = peak_during(process, || run_half(&mut client))?;
    let sets = f64::from(half) * f64::from(keys / READINGS);
    row.put(REPLACE_SETS, sets / begin.elapsed().as_secs_f64());
    put_peak(trial, row, "while replacing", peak);

    let steady = space[half as usize..].iter().map(|point| point.1);
    let peak_space = steady.fold(0.0, f64::max);
    if peak_space > 0.0 {
        let written = per_byte(before, after);
        row.put(WRITE_AMPLIFICATION, written);
        row.put(WARM_UP_AMPLIFICATION, per_byte(start, before));
        row.put(SPACE_AMPLIFICATION, peak_space);
        let x = "SETs per key";
        let y = "space amplification";
        let plot = Plot::new("space under random overwrites", x, y);
        row.draw_curve(&plot, false, space);
    }

    check(trial, server)
}
