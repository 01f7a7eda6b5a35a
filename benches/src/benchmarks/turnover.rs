//! Memory in the steady state: how many keys a full cache holds while new keys replace the old ones.
//!
//! Overhead that appears only with time, such as index entries of evicted keys, takes the place of keys. A
//! measurement of a fresh server does not show it.

use anyhow::{Context as _, Result, ensure};

use super::common::CORES;
use super::eviction::checked_policy;
use crate::load::{Client, Request, SET};
use crate::measure::Process;
use crate::parameters::{Only, Parameter, Role, Scenario, parameters};
use crate::record::{Metric, Plot, Row, Unit};
use crate::round::Benchmark;
use crate::server::Deployment;

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "turnover",
    title: "Keys that a full cache holds over time",
    text: "New keys are written to a cache until it is full, and then until they have replaced its contents several \
        times. The number of keys is read throughout. Every server may use the same memory beyond what it takes when empty.",
    examples: ["", "bytes=1,200 ttl=0,86400 policy=allkeys-lru"],
    params: parameters![BYTES, TTL, POLICY, MEMORY, TURNOVERS, CORES,],
    rounds: 1,
    measure: |round| {
        round.measure_each(|trial, row| {
            let mut target = trial.deploy()?;
            target.watched(|server| measure(trial.scenario, server, row))
        })
    },
    directives: &[
        ("maxmemory-policy", Only::Never),
        ("maxmemory", Only::Never),
    ],
    is_random: false,
    ..Benchmark::DEFAULT
};

const BYTES: Parameter<usize> = Parameter::new("bytes", "1,200", "value size in bytes")
    .within(0.0, 1e6)
    .with_role(Role::Data);
const TTL: Parameter<u32> = Parameter::new(
    "ttl",
    "0,86400",
    "the TTL of the keys in seconds, or 0 for none",
)
.within(0.0, 1e9);
const POLICY: Parameter<&str> =
    Parameter::new("policy", "allkeys-lru", "the value of maxmemory-policy")
        .checked_by(|text| checked_policy(text, ""));
const MEMORY: Parameter<u64> =
    Parameter::new("memory", "5M", "the memory for keys, in bytes").within(1e5, 1e11);
const TURNOVERS: Parameter<u32> = Parameter::new(
    "turnovers",
    "10",
    "how often the cache's contents are replaced",
)
.within(1.0, 1e3)
.with_role(Role::Setting);

const FEWEST_KEYS: Metric = Metric::higher_is_better("fewest keys", Unit::Number);
const FEWEST_AT_END: Metric =
    Metric::higher_is_better("fewest keys in the last turnover", Unit::Number);
const KEYS_WHEN_FULL: Metric = Metric::detail("keys when first full", Unit::Number);
const CPU: Metric = Metric::detail("CPU time per SET", Unit::Micros).labeled("CPU us/SET");
const RSS: Metric = Metric::detail("RSS", Unit::Megabytes);

/// The keys are counted after each batch. Redis counts a client's buffers towards `maxmemory`, so a batch is small.
const BATCH_BYTES: usize = 16 << 10;
/// What a SET takes on the wire beside its value, roughly.
const REQUEST_BYTES: usize = 64;
/// The chart has about this many points.
const CHART_POINTS: usize = 200;

/// Writes keys that the server has not seen before.
struct Writer {
    client: Client,
    set: Request,
    batch: u32,
    written: u32,
}

impl Writer {
    fn new(scenario: &Scenario, client: Client) -> Result<Self> {
        let bytes = scenario.get(BYTES);
        let command = match scenario.get(TTL) {
            0 => SET.to_owned(),
            seconds => format!("{SET} EX {seconds}"),
        };
        Ok(Self {
            client,
            set: Request::parse(&command, bytes)?,
            batch: u32::try_from(BATCH_BYTES.div_ceil(REQUEST_BYTES + bytes))?,
            written: 0,
        })
    }

    /// Writes the next batch, and returns the number of keys that the server then holds.
    fn write_batch(&mut self) -> Result<u32> {
        let first = self.written;
        let end = first.checked_add(self.batch);
        self.written = end.context("the run needs more than 2^32 keys")?;
        self.client.send_each(self.batch, |number, out| {
            self.set.write_numbered(first + number, out);
        })?;
        Ok(self.client.call_for_number(&["DBSIZE"])?.try_into()?)
    }
}

fn measure(scenario: &Scenario, server: &Deployment, row: &mut Row) -> Result<()> {
    let mut client = server.client()?;
    let empty = client.info("memory")?.integer("used_memory")?;
    let maxmemory = empty + scenario.get(MEMORY);
    client.configure("maxmemory-policy", scenario.get(POLICY))?;
    client.configure("maxmemory", &maxmemory.to_string())?;

    // The cache is full as soon as a key is missing.
    let mut writer = Writer::new(scenario, client)?;
    let mut when_full = 0;
    while when_full == writer.written {
        when_full = writer.write_batch()?;
    }
    ensure!(when_full > 0, "the cache holds no key");

    let filled = writer.written;
    let turnovers = f64::from(scenario.get(TURNOVERS));
    let mut held: Vec<(f64, f64)> = Vec::new();
    let ((), usage) = server.usage_during(|| {
        while held
            .last()
            .is_none_or(|(turnover, _)| *turnover < turnovers)
        {
            let keys = writer.write_batch()?;
            let turnover = f64::from(writer.written - filled) / f64::from(when_full);
            held.push((turnover, f64::from(keys)));
        }
        Ok(())
    })?;

    let fewest_after = |start: f64| {
        let later = held.iter().filter(|(turnover, _)| *turnover >= start);
        later.map(|(_, keys)| *keys).reduce(f64::min)
    };
    row.put(FEWEST_KEYS, fewest_after(0.0));
    row.put(FEWEST_AT_END, fewest_after(turnovers - 1.0));
    row.put(KEYS_WHEN_FULL, f64::from(when_full));
    let cpu_per_set = usage.cpu / f64::from(writer.written - filled);
    row.put(CPU, 1e6 * cpu_per_set);
    let resident = server.sum_of(Process::resident_bytes)?;
    row.put(RSS, resident.map(|bytes| bytes as f64 / 1e6));

    let step = held.len().div_ceil(CHART_POINTS);
    let points = held.into_iter().step_by(step).collect();
    row.draw_curve(&Plot::new("Keys held", "turnovers", "keys"), false, points);
    Ok(())
}
