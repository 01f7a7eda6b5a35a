//! What `replication` adds for an outside link: the time until it acknowledges a write, and the throughput.
//!
//! Both need a load of their own, so they come before the run that measures the latencies and the loss.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_testkit::value::request;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::modes::{PROBE_PAUSE_MAX, RATE, THROUGHPUT, TIMEOUT, median_ms};
use crate::benchmarks::common::{CLIENTS, SECONDS};
use crate::load::{Acknowledged, Client, Fields, Worker, Writers, wait_until};
use crate::measure::Latencies;
use crate::record::{Metric, Row, Unit};
use crate::round::Trial;
use crate::server::Deployment;
use crate::server::replicas::offset;

pub(crate) const LINK_ACK: Metric =
    Metric::lower_is_better("p50 time until the link acknowledges", Unit::Millis);

/// The pause between two looks at the link's offset.
const POLL_PAUSE: Duration = Duration::from_micros(20);

/// Adds the figures of the link of `primary` to the row. The link and its followers have caught up when this returns.
pub(super) fn measure(trial: Trial<'_>, primary: &Deployment, row: &mut Row) -> Result<()> {
    let scenario = trial.scenario;
    let (clients, rate) = (scenario.get(CLIENTS), scenario.get(RATE));
    let length = scenario.get(SECONDS) / 2;
    let writers_at = |rate| Writers::connect(primary, clients, Acknowledged::ByReply, rate);
    let mut probe = primary.client()?;

    let mut writers = writers_at(rate)?;
    let writing = Worker::start(move |stop| writers.write_until(&|| stop.load(Ordering::SeqCst)));
    let times = times_until_acknowledged(&mut probe, length, trial.seed);
    writing.finish()?;
    row.put(LINK_ACK, median_ms(&times?));

    // Without a rate, the main run measures the throughput.
    if rate > 0 {
        let mut writers = writers_at(0)?;
        let (begin, answered) = (Instant::now(), Arc::clone(&writers.answered));
        let is_over = || begin.elapsed() >= length && answered.load(Ordering::SeqCst) > 0;
        let written = writers.write_until(&is_over)?;
        if let Some(refusal) = &written.first_refusal {
            bail!("{} writes were refused: {refusal}", written.refused);
        }
        row.put(THROUGHPUT, written.recorder.per_second());
    }
    time_until_acknowledged(&mut probe)?;

    let end = offset(&mut probe)?;
    for follower in &primary.replicas()?.nodes {
        let mut client = Client::connect(follower)?;
        wait_until(TIMEOUT, "a follower has not caught up", || {
            Ok(offset(&mut client)? >= end)
        })?;
    }
    Ok(())
}

fn times_until_acknowledged(probe: &mut Client, length: Duration, seed: u64) -> Result<Latencies> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut times = Latencies::default();
    let begin = Instant::now();
    while times.count() == 0 || begin.elapsed() < length {
        times.record(time_until_acknowledged(probe)?, 1);
        thread::sleep(rng.random_range(Duration::ZERO..PROBE_PAUSE_MAX));
    }
    Ok(times)
}

/// The time from sending a write until INFO shows that the link has it.
fn time_until_acknowledged(probe: &mut Client) -> Result<Duration> {
    // The two run in one iteration, whose changes the link gets together. So any offset beyond this one has the write.
    let requests = [["INFO", "replication"], ["INCR", "link-probe"]].map(|args| request(&args));
    let begin = Instant::now();
    probe.send_requests(&requests.concat())?;
    let before = Fields(probe.answer()?.text()).integer("master_repl_offset")?;
    let reply = probe.answer()?;
    ensure!(!reply.is_error(), "INCR: {}", reply.text());

    loop {
        // Read the clock first, because the reply to INFO may itself wait for later writes.
        let elapsed = begin.elapsed();
        let info = probe.info("replication")?;
        let behind = info.integer("replication_log_behind_bytes");
        let behind = behind.context("the link has fallen behind, and the server has dropped it")?;
        if info.integer("master_repl_offset")? - behind > before {
            return Ok(elapsed);
        }
        ensure!(elapsed < TIMEOUT, "the link does not acknowledge a write");
        thread::sleep(POLL_PAUSE);
    }
}
