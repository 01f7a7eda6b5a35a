//! The phase `soak`: a long mix of reads, writes and deletions whose replies are all checked, beside a reader of hot keys.
//!
//! A second reader asks a null responder on the server's core, the *control*. It stores nothing, so its latency shows the
//! stalls of the machine itself.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use dovetail_testkit::Value;
use dovetail_testkit::value::write_request;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::dataset::{FOLDER, ensure_reply, of_maxmemory, value_reply, write_set};
use super::reads::{HOT_FRACTION, WATCHED_KEYS, make_hot, start_hot_reader};
use super::{RATE, SOAK_TIME};
use crate::benchmarks::common::{BYTES, KEYS};
use crate::load::{Client, Worker, key_name};
use crate::measure::Latencies;
use crate::plugins;
use crate::record::over_time::{Interval, MAX, OverTime};
use crate::record::{Metric, Row, Unit};
use crate::report::print_text;
use crate::round::Trial;
use crate::server::{Kind, Server, System};

const CHECKED_REPLIES: Metric = Metric::total("checked replies", Unit::Number);
const SOAK_REQUESTS: Metric = Metric::detail("soak requests/s", Unit::PerSecond);
const HOT_MAX: Metric = Metric::lower_is_better("max hot GET latency in the soak", Unit::Millis);
const CONTROL_MAX: Metric = Metric::highest("control max", Unit::Millis);
const PEAK_MEMORY: Metric =
    Metric::lower_is_better("peak memory in the soak / maxmemory", Unit::Number);
const PEAK_ON_DISK: Metric =
    Metric::highest("peak on disk", Unit::Gigabytes).labeled("peak GB on disk");

/// The connections of the mix, and the requests that each sends together.
const CONNECTIONS: u32 = 8;
const PIPELINE: u32 = 4;
/// The soak is divided into this many periods. Each is an interval of its course.
const PERIODS: u32 = 60;
/// Periods of at least this length are also printed when they end.
const PRINTED: Duration = Duration::from_secs(5);
/// GETs that wait this long are counted.
const SLOW: Duration = Duration::from_millis(20);

/// The quantities of the figure over time. The latencies of an interval are those of the hot GETs.
pub(super) const SHOWN: &[&str] = &[MAX, CONTROL, RESIDENT, SPACE];
const CONTROL: &str = "max of control, us";
const RESIDENT: &str = "RSS / maxmemory";
const SPACE: &str = "on disk, GB";

/// Runs the soak for the parameter `duration`. Fails at the first wrong reply.
pub(super) fn run(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    // The null responder is a control: its stalls are those of the machine.
    let lab = std::env::current_exe()?;
    let null = Kind::Null(plugins::default_poller().to_owned());
    let null = System::new("control", null, [&lab.to_string_lossy(), "null"]);
    let control = Server::start(
        &null,
        trial.testbed.scratch()?,
        trial.testbed.pinning.server,
    )?;

    make_hot(&mut server.client()?, WATCHED_KEYS)?;
    let mixes = (0..CONNECTIONS).map(|index| Mix::start(trial, server.addr, index));
    let mixes = mixes.collect::<Result<Vec<_>>>()?;
    let begin = Instant::now();
    let watched = watch(trial, server, &control, &mixes, row);

    mixes.iter().for_each(Worker::ask_to_stop);
    let checked = mixes.into_iter().map(Worker::finish).sum::<Result<u64>>()?;
    row.put(CHECKED_REPLIES, checked as f64);
    let seconds = begin.elapsed().as_secs_f64();
    row.put(SOAK_REQUESTS, checked as f64 / seconds);
    watched
}

/// Records the latency, the memory and the space of each period, until the time is over or the mix has failed.
fn watch(
    trial: Trial<'_>,
    server: &Server,
    control: &Server,
    mixes: &[Worker<u64>],
    row: &mut Row,
) -> Result<()> {
    let process = server.process;
    let period = trial.get(SOAK_TIME) / PERIODS;

    let start_readers = || {
        let reader = start_hot_reader(server.addr, trial.seed)?;
        anyhow::Ok([reader, start_hot_reader(control.addr, trial.seed)?])
    };
    let mut readers = start_readers()?;
    let begin = Instant::now();
    let mut all = [Latencies::default(), Latencies::default()];
    let mut course = OverTime::default();
    for end in (1..=PERIODS).map(|number| period * number) {
        process.reset_peak()?;
        thread::sleep(end.saturating_sub(begin.elapsed()));

        // The next readers start first, so that no stall falls between two periods.
        let ended = std::mem::replace(&mut readers, start_readers()?).map(Worker::finish);
        let peak = of_maxmemory(trial, process.peak_resident_bytes()?);
        let space = server.space_of(FOLDER) as f64 / 1e9;
        let mut interval = Interval::ending_at(end.as_secs_f64());
        interval.put(RESIDENT, peak);
        interval.put(SPACE, space);

        let mut longest_us = [0.0; 2];
        for (index, samples) in ended.into_iter().enumerate() {
            let samples = samples?;
            samples.counts.ensure_found()?;
            let latencies = samples.latencies();
            if index == 0 {
                interval.put_replies(
                    latencies.histogram(),
                    latencies.count() as f64 / period.as_secs_f64(),
                );
            }
            longest_us[index] = latencies.percentiles().max;
            all[index].add(&latencies);
        }
        interval.put(CONTROL, longest_us[1]);

        if period >= PRINTED {
            let [latency, stall] = longest_us.map(|micros| micros / 1e3);
            print_text(&format!(
                "{} s: max latency {latency:.1} ms, of the control {stall:.1} ms; {peak:.2} of maxmemory; {space:.2} GB on disk",
                end.as_secs()
            ));
        }
        course.intervals.push(interval);
        if mixes.iter().any(Worker::is_finished) {
            break;
        }
    }

    for reader in readers {
        reader.finish()?;
    }
    report(course, &all, row);
    Ok(())
}

fn report(course: OverTime, [hot, control]: &[Latencies; 2], row: &mut Row) {
    row.put(HOT_MAX, course.highest(MAX) / 1e3);
    row.put(CONTROL_MAX, course.highest(CONTROL) / 1e3);
    row.put(PEAK_MEMORY, course.highest(RESIDENT));
    row.put(PEAK_ON_DISK, course.highest(SPACE));
    for (name, samples) in [("hot", hot), ("control", control)] {
        row.put(
            Metric::total(format!("{name} GETs >= 20 ms"), Unit::Number),
            samples.at_least(SLOW) as f64,
        );
    }
    row.over_time.push(course);
}

/// One connection of the mix. No other connection uses the same keys, so each reply can be predicted.
struct Mix {
    /// Its keys are this one and every [`CONNECTIONS`]th after it.
    first_key: u32,
    /// For each of its keys: the version that was written last, and whether the key exists.
    keys: Vec<(u32, bool)>,
    bytes: usize,
    rng: SmallRng,
}

impl Mix {
    /// Starts the connection with this index. Its result is the number of checked replies.
    fn start(trial: Trial<'_>, addr: SocketAddr, index: u32) -> Result<Worker<u64>> {
        let count = (trial.get(KEYS) - WATCHED_KEYS) / CONNECTIONS;
        let mix = Self {
            first_key: WATCHED_KEYS + index,
            keys: vec![(0, true); count as usize],
            bytes: trial.get(BYTES),
            rng: SmallRng::seed_from_u64(trial.seed ^ u64::from(index) << 32),
        };
        let interval = Duration::from_secs(1) * CONNECTIONS * PIPELINE / trial.get(RATE);
        let client = Client::connect(addr)?;
        Ok(Worker::start(move |stop| mix.run(client, interval, stop)))
    }

    fn run(mut self, mut client: Client, interval: Duration, stop: &AtomicBool) -> Result<u64> {
        let mut due = Instant::now();
        let mut checked = 0;
        let mut requests = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            requests.clear();
            let expected = (0..PIPELINE).map(|_| self.next_request(&mut requests));
            let expected = expected.collect::<Result<Vec<_>>>()?;
            client.send_requests(&requests)?;
            for (key, reply) in expected {
                ensure_reply(key, &client.answer()?, &reply)?;
                checked += 1;
            }
            due += interval;
            thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        Ok(checked)
    }

    /// Appends a request: 60 % are GETs, 35 % SETs and 5 % DELs. Half of them go to a fiftieth of the keys. Returns
    /// the key and the expected reply.
    fn next_request(&mut self, out: &mut Vec<u8>) -> Result<(u32, Value)> {
        let fraction = if self.rng.random() { HOT_FRACTION } else { 1 };
        let candidates = u32::try_from(self.keys.len())?.div_ceil(fraction);
        let index = self.rng.random_range(0..candidates);
        let key = self.first_key + index * CONNECTIONS;
        let (version, exists) = &mut self.keys[index as usize];

        let reply = match self.rng.random_range(0..100) {
            0..60 => {
                write_request(&["GET", &key_name(key)], out);
                if *exists {
                    value_reply(key, *version, self.bytes)
                } else {
                    Value::NullBulk
                }
            }
            60..95 => {
                *version = version.wrapping_add(1);
                *exists = true;
                write_set(key, *version, self.bytes, out);
                Value::ok()
            }
            _ => {
                write_request(&["DEL", &key_name(key)], out);
                Value::Integer(std::mem::take(exists).into())
            }
        };
        Ok((key, reply))
    }
}
