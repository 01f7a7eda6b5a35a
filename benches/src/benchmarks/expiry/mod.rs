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
pub(crate) use self::watch::{DELETED, LATENCY_CURVE, PREEMPTED, STALE, STALL};
use self::watch::{PERMANENT_KEY, Watch};
use super::common::{BYTES, CORES, KEYS, growth_of_each};
use crate::load::{Client, key_name, value};
use crate::parameters::{Parameter, Role};
use crate::record::Row;
use crate::round::{Benchmark, Round, Trial};
use crate::server::Server;

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "expiry",
    title: "Mass expiry",
    text: "While the keys expire, one client sends GETs of a key without a TTL, in a closed loop. Times are seconds \
        after the last expire time; curves show the median round.",
    params: &[
        Parameter::text(
            "jitter",
            "0,5",
            "TTL jitter in seconds; with 0, all keys expire in the same millisecond",
        )
        .within(0.0, 1e4),
        KEYS,
        Parameter::integer(
            "fields",
            "",
            "let hash fields expire instead of keys; each hash has this many",
        )
        .with_role(Role::Data),
        BYTES,
        Parameter::text(
            "seconds",
            "0.5",
            "how long GETs are measured before the first key expires, and after the last is gone",
        )
        .within(0.01, 1e3),
        CORES,
    ],
    has_servers: true,
    rounds: 5,
    measure: round,
};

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
    round.measure_reusing(baseline, |trial, baseline, row| {
        for factor in FILL_FACTORS {
            let mut server = trial.start_server(&[])?;
            let fill = factor * baseline.fill;
            if server.watched(|server| measure(trial, server, *baseline, fill, row))? {
                return Ok(());
            }
        }
        bail!("writing the keys took too long: the first expire time has passed")
    })
}

fn baseline(trial: Trial<'_>) -> Result<Baseline> {
    let server = trial.start_server(&[])?;
    let keys = trial.scenario.u32_of("keys");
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
    let data = value(trial.scenario.usize_of("bytes"));
    let fields = trial.scenario.u32_of("fields");
    client.send_each(trial.scenario.u32_of("keys"), |number, out| {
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
    let keys = trial.scenario.u32_of("keys");
    let process = server.process;
    let mut monitor = server.client()?;
    let prober = server.client()?;
    monitor.call(&[
        "SET",
        PERMANENT_KEY,
        &value(trial.scenario.usize_of("bytes")),
    ])?;
    let used = monitor.used_memory()?;
    let resident = process.resident_bytes()?;

    let baseline_time = trial.scenario.duration_of("seconds");
    let lead = fill + baseline_time;
    let schedule = Schedule {
        first_ms: unix_ms()? + u64::try_from(lead.as_millis())?,
        spread_ms: u64::try_from(trial.scenario.duration_of("jitter").as_millis())?,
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

    row.detail("B/key", baseline.used);
    row.detail("B/key with TTL", growth_of_each(used, full_used, keys));
    row.detail("RSS/key", baseline.resident);
    let per_key = |after| growth_of_each(resident, after, keys);
    row.detail("RSS/key with TTL", per_key(full_resident));
    row.detail("RSS/key afterwards", per_key(process.resident_bytes()?));
    Ok(true)
}
