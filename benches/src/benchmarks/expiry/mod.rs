//! Expiry of many keys at once: the latency of clients meanwhile, and how soon the keys and their
//! memory are gone.
//!
//! Every server is started for each measurement, and filled before the first expire time.

mod probes;
mod schedule;
mod watch;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use dovetail_testkit::value::write_request;

use self::schedule::{Clock, Schedule, unix_ms};
pub(crate) use self::watch::{DELETED, PREEMPTED, STALE, STALL};
use self::watch::{PERMANENT_KEY, Watch};
use super::common::{BYTES, CORES, KEYS, growth_of_each};
use crate::load::{Client, key_name, value};
use crate::parameters::{Parameter, Role, parameters};
use crate::record::over_time::{Interval, MAX, OverTime};
use crate::record::{Metric, Row, Section, Unit};
use crate::round::{Benchmark, Round, Trial};
use crate::server::Server;

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "expiry",
    title: "Mass expiry",
    text: "While the keys expire, one client sends GETs of a key without a TTL, in a closed loop. Times are seconds \
        after the last expire time; the figure over time shows the median round.",
    examples: ["", "expiry-cycle=ordered,sampled"],
    params: parameters![JITTER, KEYS, FIELDS, BYTES, SECONDS, CORES,],
    rounds: 5,
    measure: round,
    servers: "expiry-cycle=ordered,sampled",
    over_time: &[MAX, watch::LEFT],
    upgrade,
    ..Benchmark::DEFAULT
};

/// Earlier results have a curve with the slowest GET of each interval.
fn upgrade(section: &mut Section) {
    let interval = |(second, micros)| {
        let mut interval = Interval::ending_at(second);
        interval.put(MAX, micros);
        interval
    };
    for row in &mut section.rows {
        let curves = row
            .curves
            .extract_if(.., |curve| curve.plot.title == "max GET latency over time");
        for (round, points) in (0..).zip(curves.flat_map(|curve| curve.rounds)) {
            row.over_time.push(OverTime {
                round,
                start_second: points.first().map_or(0.0, |point| point.0),
                intervals: points.into_iter().map(interval).collect(),
                events: Vec::new(),
            });
        }
    }
}

pub(crate) const JITTER: Parameter<Duration> = Parameter::new(
    "jitter",
    "0,5",
    "TTL jitter in seconds; with 0, all keys expire in the same millisecond",
)
.within(0.0, 1e4);
const FIELDS: Parameter<Option<u32>> = Parameter::new(
    "fields",
    "",
    "let hash fields expire instead of keys; each hash has this many",
)
.with_role(Role::Data);
const SECONDS: Parameter<Duration> = Parameter::new(
    "seconds",
    "0.5",
    "how long GETs are measured before the first key expires, and after the last is gone",
)
.within(0.01, 1e3);

const PER_KEY: Metric = Metric::detail("memory per key", Unit::Bytes).labeled("B/key");
const PER_KEY_WITH_TTL: Metric =
    Metric::detail("memory per key with a TTL", Unit::Bytes).labeled("B/key with TTL");
const RSS_PER_KEY: Metric = Metric::detail("RSS per key", Unit::Bytes).labeled("RSS/key");
const RSS_WITH_TTL: Metric =
    Metric::detail("RSS per key with a TTL", Unit::Bytes).labeled("RSS/key with TTL");
const RSS_AFTERWARDS: Metric =
    Metric::detail("RSS per key afterwards", Unit::Bytes).labeled("RSS/key afterwards");

/// The time that the schedule allows for writing the keys, as a multiple of the time without TTLs. If it is too
/// short, the measurement begins again with the next factor.
const FILL_FACTORS: [u32; 4] = [2, 4, 16, 64];

/// Memory counts as free when at most this share of the keys' memory is still in use.
const MEMORY_LEFT: f64 = 0.1;

/// Measurements of the same keys without TTLs, for comparison.
#[derive(Clone, Copy, Debug)]
struct Baseline {
    /// How long it took to write the keys.
    fill: Duration,
    /// The growth of `used_memory`, and of the resident set, per key in bytes.
    used: Option<f64>,
    resident: Option<f64>,
}

fn round(round: &mut Round) -> Result<()> {
    round.measure_reusing(
        baseline,
        |_| true,
        |trial, baseline, row| {
            for factor in FILL_FACTORS {
                let mut server = trial.start_server(&[])?;
                let fill = factor * baseline.fill;
                if server.watched(|server| measure(trial, server, *baseline, fill, row))? {
                    return Ok(());
                }
            }
            bail!("writing the keys took too long: the first expire time has passed")
        },
    )
}

fn baseline(trial: Trial<'_>) -> Result<Baseline> {
    let server = trial.start_server(&[])?;
    let keys = trial.get(KEYS);
    let mut client = server.client()?;
    let used = client.used_memory()?;
    let resident = server.process.resident_bytes()?;
    let begin = Instant::now();
    write_items(trial, &mut client, None)?;
    Ok(Baseline {
        fill: begin.elapsed(),
        used: growth_of_each(used, client.used_memory()?, keys),
        resident: growth_of_each(resident, server.process.resident_bytes()?, keys),
    })
}

/// Writes all keys or fields, with the expire times of a schedule if there is one.
fn write_items(trial: Trial<'_>, client: &mut Client, schedule: Option<Schedule>) -> Result<()> {
    let data = value(trial.get(BYTES));
    let fields = trial.get(FIELDS).unwrap_or_default();
    client.send_each(trial.get(KEYS), |number, out| {
        let key = key_name(number / fields.max(1));
        let field = number
            .checked_rem(fields)
            .map(|field| format!("{field:012}"));
        let expire_time = schedule.map(|schedule| schedule.expire_time(number).to_string());
        let args: &[&str] = match (&field, &expire_time) {
            (None, None) => &["SET", &key, &data],
            (None, Some(time)) => &["SET", &key, &data, "PXAT", time],
            (Some(field), None) => &["HSET", &key, field, &data],
            (Some(field), Some(time)) => {
                &["HSETEX", &key, "PXAT", time, "FIELDS", "1", field, &data]
            }
        };
        write_request(args, out);
    })
}

/// Returns false, and measures nothing, if writing the keys takes longer than `fill`.
fn measure(
    trial: Trial<'_>,
    server: &Server,
    baseline: Baseline,
    fill: Duration,
    row: &mut Row,
) -> Result<bool> {
    let keys = trial.get(KEYS);
    let process = server.process;
    let mut monitor = server.client()?;
    let prober = server.client()?;
    monitor.call(&["SET", PERMANENT_KEY, &value(trial.get(BYTES))])?;
    let used = monitor.used_memory()?;
    let resident = process.resident_bytes()?;

    let baseline_time = trial.get(SECONDS);
    let lead = fill + baseline_time;
    let schedule = Schedule {
        first_ms: unix_ms()? + u64::try_from(lead.as_millis())?,
        spread_ms: u64::try_from(trial.get(JITTER).as_millis())?,
    };
    let clock = Clock::of(&schedule)?;

    write_items(trial, &mut monitor, Some(schedule))?;
    let full_used = monitor.used_memory()?;
    let full_resident = process.resident_bytes()?;

    // The watch begins this long before the first key expires, to measure a baseline.
    let ahead = clock.first.saturating_duration_since(Instant::now());
    let Some(ahead) = ahead.checked_sub(baseline_time) else {
        return Ok(false);
    };
    thread::sleep(ahead);

    let watch = Watch::new(trial.scenario, process, prober, monitor, schedule, clock)?;
    let when_free =
        |(empty, full): (u64, u64)| empty as f64 + MEMORY_LEFT * full.saturating_sub(empty) as f64;
    let when_free = used.zip(full_used).map(when_free);
    watch.until_all_are_gone(when_free, row)?;

    row.put(PER_KEY, baseline.used);
    row.put(PER_KEY_WITH_TTL, growth_of_each(used, full_used, keys));
    row.put(RSS_PER_KEY, baseline.resident);
    let per_key = |after| growth_of_each(resident, after, keys);
    row.put(RSS_WITH_TTL, per_key(full_resident));
    row.put(RSS_AFTERWARDS, per_key(process.resident_bytes()?));
    Ok(true)
}
