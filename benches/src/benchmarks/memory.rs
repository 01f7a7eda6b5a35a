//! Memory per key: how much a server grows when it is filled with keys of one type, and when clients track its keys.
//!
//! Two values are measured: the growth of the resident set, which is the memory that the machine
//! needs, and the growth of `used_memory`, which is compared with `maxmemory`.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::value::write_request;

use super::common::{CORES, KEYS, growth_of_each};
use crate::load::documents::{array, flat, nested, numbered};
use crate::load::{Client, key_name, value};
use crate::measure::Process;
use crate::parameters::{Only, Parameter, parameters};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Trial};
use crate::server::Deployment;

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "memory",
    title: "Memory per key",
    text: "Each server is filled with keys of one type and size (shape). Key names have 16 bytes. Collections and JSON \
        documents get fewer keys, so that the dataset is about as large as with strings. With `tracking`, clients then read all \
        keys with CLIENT TRACKING ON, and the further growth is shown per tracked key.",
    examples: ["", "shape=str16,hash10x16,zset1000 keys=1M"],
    params: parameters![SHAPE, KEYS, TRACKING, CORES,],
    rounds: 1,
    measure: |round| {
        round.measure_each(|trial, row| trial.deploy()?.watched(|server| keys(trial, server, row)))
    },
    directives: &[("tracking-table-max-keys", Only::Without(TRACKING.name))],
    is_random: false,
    ..Benchmark::DEFAULT
};

const SHAPE: Parameter<&str> = Parameter::new("shape", "all", "the type and size of the values")
    .one_of(|| SHAPES.iter().map(|shape| shape.0).collect());
const TRACKING: Parameter<Option<u32>> = Parameter::new(
    "tracking",
    "",
    "clients that track all keys (client-side caching)",
)
.within(0.0, 1e3);

const STORED_KEYS: Metric = Metric::detail("keys", Unit::Number);
const PEAK_PER_KEY: Metric =
    Metric::detail("peak memory per key", Unit::Bytes).labeled("peak B/key");
const PER_ELEMENT: Metric = Metric::detail("memory per element", Unit::Bytes).labeled("B/element");
const CPU_PER_KEY: Metric = Metric::detail("CPU time per key", Unit::Micros).labeled("CPU us/key");

/// How long the resident set must stay the same before it is read, and how long to wait for that.
const STABLE_FOR: Duration = Duration::from_millis(500);
const STABLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The shorter wait for an empty server, which has no background work.
const EMPTY_STABLE_FOR: Duration = Duration::from_millis(100);

/// Changes of the resident set up to this size count as no change, in bytes.
const STABLE_TOLERANCE_BYTES: u64 = 256 * 1024;

/// How many keys are written and deleted before the measurement. Fewer are used for large values: the allocator
/// keeps their memory, which would hide part of the measured growth.
const WARM_KEYS: u32 = 1_000;

/// A kind of key to measure: its name, the command that writes it, the number of elements, and the arguments for
/// element n (for a string or a document, n is the key's number). `#` stands for a value of 16 bytes, and `##` for one of 100.
type Shape = (&'static str, &'static str, u32, fn(u32) -> String);

#[rustfmt::skip]
const SHAPES: &[Shape] = &[
    ("str16", "SET", 1, |_| "#".to_owned()),
    ("str100", "SET", 1, |_| "##".to_owned()),
    ("int8", "SET", 1, |n| (10_000_000 + n % 80_000_000).to_string()),
    // No key expires during the measurement.
    ("str16-ttl", "SET", 1, |n| format!("# EX {}", 40_000 + n % 50_000)),
    ("hash10x16", "HSET", 10, |n| format!("fld{n:03} #")),
    ("hash1000", "HSET", 1_000, |n| format!("fld{n:03} #")),
    ("list100", "RPUSH", 100, |_| "#".to_owned()),
    ("list10000", "RPUSH", 10_000, |_| "#".to_owned()),
    ("set100ints", "SADD", 100, |n| (1_000_000 + 7 * n).to_string()),
    ("set100short", "SADD", 100, |n| format!("m{n:03}")),
    ("set1000", "SADD", 1_000, |n| format!("member:{n:06}")),
    ("zset100", "ZADD", 100, |n| format!("{} member:{n:06}", 1_000 + n)),
    ("zset100ints", "ZADD", 100, |n| format!("{n} {n}")),
    ("zset1000", "ZADD", 1_000, |n| format!("{} member:{n:06}", 1_000 + n)),
    ("array1000", "ARINSERT", 1_000, |_| "#".to_owned()),
    ("array1000ints", "ARINSERT", 1_000, |n| (1_000_000 + 7 * n).to_string()),
    ("array1000sparse", "ARMSET", 1_000, |n| format!("{} m{n:03}", 500 * n)),
    ("json-tiny", "JSON.SET", 1, |n| format!(r#"$ {{"id":{n},"active":true}}"#)),
    ("json-flat", "JSON.SET", 1, |n| format!("$ {}", numbered(flat!(), n))),
    ("json-nested", "JSON.SET", 1, |n| format!("$ {}", numbered(nested!(), n))),
    ("json-ints1000", "JSON.SET", 1, |_| format!("$ {}", array(1_000, |n| (n * 618_033 % 1_000_000).to_string()))),
    ("json-floats1000", "JSON.SET", 1, |_| format!("$ {}", array(1_000, |n| f64::from(n + 1).sin().to_string()))),
];

/// Fills the server with keys of the scenario's shape, and reports how much it grows per key.
fn keys(trial: Trial<'_>, server: &Deployment, row: &mut Row) -> Result<()> {
    let mut shapes = SHAPES.iter();
    let shape = shapes.find(|shape| shape.0 == trial.get(SHAPE));
    let &(_, command, elements, element) = shape.context("the shape is unknown")?;

    // Large keys are fewer, which limits the size of the dataset.
    let divisor = match elements {
        1 => u32::try_from(element(0).len() / 16)?.max(1),
        2..=10 => elements,
        _ => elements / 2,
    };
    let keys = (trial.get(KEYS) / divisor).max(1);

    let long_value = value(100);
    let write = |key: u32, out: &mut Vec<u8>| {
        let arguments = match elements {
            1 => element(key),
            _ => (0..elements).map(element).collect::<Vec<_>>().join(" "),
        };
        let name = key_name(key);
        let mut args = vec![command, &name];
        args.extend(arguments.split(' ').map(|arg| match arg {
            "#" => &long_value[..16],
            "##" => &long_value,
            other => other,
        }));
        write_request(&args, out);
    };

    let mut client = server.client()?;
    // Warm up: the first keys also allocate buffers and tables, which must not count as memory per key.
    client.send_each((WARM_KEYS / divisor).max(1), write)?;
    client.call(&["FLUSHALL"])?;

    let empty = Memory::read_after(EMPTY_STABLE_FOR, server, &mut client)?;
    let ((), usage) = server.usage_during(|| client.send_each(keys, write))?;
    let per_key = Memory::read(server, &mut client)?.put_growth(empty, keys, "key", row);
    let peak = server.sum_of(Process::peak_resident_bytes)?;
    if let count @ 1.. = trial.get(TRACKING).unwrap_or_default() {
        track(server, keys, count, row)?;
    }

    row.put(STORED_KEYS, f64::from(keys));
    row.put(PEAK_PER_KEY, growth_of_each(empty.resident, peak, keys));
    row.put(
        PER_ELEMENT,
        per_key.map(|bytes| bytes / f64::from(elements)),
    );
    row.put(CPU_PER_KEY, 1e6 * usage.cpu / f64::from(keys));
    let reply = client.ask(&["OBJECT", "ENCODING", &key_name(0)])?;
    if !reply.is_error() && !reply.is_null() {
        row.note(reply.text());
    }
    client.ensure_keys(keys)
}

/// Lets `count` clients read all keys with `CLIENT TRACKING ON`. Each first reads them without tracking, so that its
/// buffers do not count.
fn track(server: &Deployment, keys: u32, count: u32, row: &mut Row) -> Result<()> {
    let mut control = server.client()?;
    let mut receiver = server.client()?;
    // By default, servers track at most a million keys.
    control.configure("tracking-table-max-keys", "0")?;
    let redirect = receiver.call_for_number(&["CLIENT", "ID"])?.to_string();
    receiver.call(&["SUBSCRIBE", "__redis__:invalidate"])?;

    // TYPE reads a key of any shape.
    let read_all = |client: &mut Client| client.repeat_command(keys, "TYPE key:__key__", 0);
    let clients = (0..count).map(|_| server.client());
    let mut clients = clients.collect::<Result<Vec<_>>>()?;
    clients.iter_mut().try_for_each(read_all)?;

    let before = Memory::read(server, &mut control)?;
    for client in &mut clients {
        client.call(&["CLIENT", "TRACKING", "ON", "REDIRECT", &redirect])?;
        read_all(client)?;
    }

    let items = control.info("stats")?.integer("tracking_total_items")?;
    let expected = u64::from(keys) * u64::from(count);
    ensure!(
        items == expected,
        "the server tracks {items} reads instead of {expected}"
    );
    Memory::read(server, &mut control)?.put_growth(before, keys, "tracked key", row);
    Ok(())
}

/// The resident set and `used_memory` of a server, in bytes. A remote server has only the second.
#[derive(Clone, Copy)]
struct Memory {
    resident: Option<u64>,
    used: Option<u64>,
}

impl Memory {
    fn read(server: &Deployment, client: &mut Client) -> Result<Self> {
        Self::read_after(STABLE_FOR, server, client)
    }

    fn read_after(stable_for: Duration, server: &Deployment, client: &mut Client) -> Result<Self> {
        let resident = || server.sum_of(Process::resident_bytes);
        await_stable(stable_for, || match resident()? {
            Some(bytes) => Ok(bytes),
            None => Ok(client.used_memory()?.unwrap_or(0)),
        })?;
        Ok(Self {
            resident: resident()?,
            used: client.used_memory()?,
        })
    }

    /// Adds the growth per key since `before` to the row. Returns that of the resident set.
    fn put_growth(self, before: Self, keys: u32, unit: &str, row: &mut Row) -> Option<f64> {
        let resident = growth_of_each(before.resident, self.resident, keys);
        let each = |name| Metric::lower_is_better(format!("{name} per {unit}"), Unit::Bytes);
        row.put(each("RSS"), resident);
        let used = growth_of_each(before.used, self.used, keys);
        row.put(each("used_memory"), used);
        resident
    }
}

/// Waits until a number of bytes stops changing, because a server may free or allocate memory after a load.
fn await_stable(stable_for: Duration, mut bytes: impl FnMut() -> Result<u64>) -> Result<()> {
    let begin = Instant::now();
    let mut last = bytes()?;
    let mut since = begin;
    while since.elapsed() < stable_for && begin.elapsed() < STABLE_TIMEOUT {
        thread::sleep(Duration::from_millis(20));
        let now = bytes()?;
        if now.abs_diff(last) > STABLE_TOLERANCE_BYTES {
            last = now;
            since = Instant::now();
        }
    }
    Ok(())
}
