//! The data of the measurement, a server that is filled with them, and the readings that several phases take.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dovetail_testkit::Value;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use super::MAXMEMORY;
use crate::benchmarks::common::{BYTES, KEYS};
use crate::load::{Client, Worker, key_name};
use crate::measure::Process;
use crate::record::{Metric, Row, Unit};
use crate::round::Trial;
use crate::server::{Server, System};

/// The folder of the store, in the directory of the server.
pub(super) const FOLDER: &str = "tiered";

/// The number of keys whose values are checked after a restart or a copy.
const CHECKED_KEYS: u32 = 1000;

/// The time between two readings of the memory of a server with its children.
const SAMPLE: Duration = Duration::from_millis(100);

/// A server with all keys.
#[derive(Debug)]
pub(super) struct Filled {
    /// `None` during a restart.
    pub(super) server: Option<Server>,
    /// Whether the server was started with a `tiered-store`.
    pub(super) has_store: bool,
    /// The metrics that the benchmark took while it filled the server, because one fill serves all phases.
    pub(super) fill: Fill,
    /// The number of phases that have run, each pass counted.
    pub(super) phases: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Fill {
    pub(super) took: Duration,
    /// The most resident bytes.
    pub(super) peak: u64,
    /// The result of [`memory_without_buffers`] before the first key.
    pub(super) empty: Option<u64>,
}

impl Filled {
    /// Starts a server, and writes version 0 of each key.
    pub(super) fn start(trial: Trial<'_>) -> Result<Self> {
        let mut server = trial.testbed.start_empty(&system(trial))?;
        let keys = trial.get(KEYS);
        let bytes = trial.get(BYTES);

        let fill = server.watched(|server| {
            let mut client = server.client()?;
            let empty = memory_without_buffers(&mut client);
            let begin = Instant::now();
            client.send_each(keys, |key, out| write_set(key, 0, bytes, out))?;
            let took = begin.elapsed();
            let peak = server.process.peak_resident_bytes()?;
            Ok(Fill { took, peak, empty })
        })?;

        server.sync_files(FOLDER);
        Ok(Self {
            server: Some(server),
            has_store: has_store(trial.system),
            fill,
            phases: 0,
        })
    }
}

fn has_store(system: &System) -> bool {
    let args = system.command_line();
    let option = args.windows(2).rfind(|pair| pair[0] == "--tiered-store");
    option.is_some_and(|pair| pair[1] != "none")
}

/// The system to measure, with `maxmemory` if it has a store.
pub(super) fn system(trial: Trial<'_>) -> System {
    let limit = maxmemory(trial);
    let options = ["--repl-diskless-sync-delay", "0", "--maxmemory", &limit];
    if has_store(trial.system) {
        trial.system.with_options(options)
    } else {
        trial.system.clone()
    }
}

/// The parameter `maxmemory`, as the value of the directive.
pub(super) fn maxmemory(trial: Trial<'_>) -> String {
    (trial.get(MAXMEMORY) as f64).to_string()
}

/// Divides `bytes` by the parameter `maxmemory`.
pub(super) fn of_maxmemory(trial: Trial<'_>, bytes: u64) -> f64 {
    bytes as f64 / trial.get(MAXMEMORY) as f64
}

/// Adds the metric `peak memory WHEN / maxmemory` for a peak of `bytes`.
pub(super) fn put_peak(trial: Trial<'_>, row: &mut Row, when: &str, bytes: u64) {
    let peak = Metric::lower_is_better(format!("peak memory {when} / maxmemory"), Unit::Number);
    row.put(peak, of_maxmemory(trial, bytes));
}

/// The bytes of all values.
pub(super) fn value_bytes(trial: Trial<'_>) -> f64 {
    f64::from(trial.get(KEYS)) * trial.get(BYTES) as f64
}

/// Reads the field `tiered_NAME` of INFO.
pub(super) fn tiered(client: &mut Client, name: &str) -> Result<u64> {
    client.info("tiered")?.integer(&format!("tiered_{name}"))
}

/// `used_memory` without the buffers of the store. They have a fixed size, which would distort the bytes for each key
/// of a small dataset. `None` if the server has no store.
pub(super) fn memory_without_buffers(client: &mut Client) -> Option<u64> {
    let info = client.info("everything").ok()?;
    let buffers = info.integer("tiered_buffer_memory").ok()?;
    info.integer("used_memory").ok()?.checked_sub(buffers)
}

/// Appends a value: random bytes that depend only on the key and the version.
fn write_value(key: u32, version: u32, bytes: usize, out: &mut Vec<u8>) {
    let start = out.len();
    out.resize(start + bytes, 0);
    let seed = u64::from(key) << 32 | u64::from(version);
    SmallRng::seed_from_u64(seed).fill_bytes(&mut out[start..]);
}

/// Appends the request that gives a key this version of its value.
pub(super) fn write_set(key: u32, version: u32, bytes: usize, out: &mut Vec<u8>) {
    let head = format!("*3\r\n$3\r\nSET\r\n$16\r\nkey:{key:012}\r\n${bytes}\r\n");
    out.extend_from_slice(head.as_bytes());
    write_value(key, version, bytes, out);
    out.extend_from_slice(b"\r\n");
}

/// The reply to a GET of a key that has this version of its value.
pub(super) fn value_reply(key: u32, version: u32, bytes: usize) -> Value {
    let mut value = Vec::new();
    write_value(key, version, bytes, &mut value);
    Value::Bulk(value)
}

/// Fails unless a reply about `key` is the expected one.
pub(super) fn ensure_reply(key: u32, reply: &Value, expected: &Value) -> Result<()> {
    let short = |reply: &Value| match reply {
        Value::Bulk(bytes) => {
            let start = bytes[..bytes.len().min(8)].escape_ascii();
            format!("{} bytes that begin with \"{start}\"", bytes.len())
        }
        other => format!("{other:?}"),
    };
    ensure!(
        reply == expected,
        "WRONG DATA: the reply for {} is {}, and should be {}",
        key_name(key),
        short(reply),
        short(expected)
    );
    Ok(())
}

/// Checks the number of keys, and the values of some of them.
pub(super) fn check(trial: Trial<'_>, server: &Server) -> Result<()> {
    let keys = trial.get(KEYS);
    let bytes = trial.get(BYTES);
    let mut client = server.client()?;
    client.ensure_keys(keys)?;
    for key in (0..keys).step_by(keys.div_ceil(CHECKED_KEYS) as usize) {
        let reply = client.ask(&["GET", &key_name(key)])?;
        ensure_reply(key, &reply, &value_reply(key, 0, bytes))?;
    }
    Ok(())
}

/// Runs `work`. Returns its result, and the most memory that the process and its children have had meanwhile.
pub(super) fn peak_during<T>(
    process: Process,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, u64)> {
    process.reset_peak()?;
    let sampler = Worker::start(move |stop| {
        let mut peak = 0;
        while !stop.load(Ordering::Relaxed) {
            peak = process.bytes_with_children()?.max(peak);
            thread::sleep(SAMPLE);
        }
        Ok(process.peak_resident_bytes()?.max(peak))
    });
    let result = work();
    let peak = sampler.finish();
    Ok((result?, peak?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_of_another_key_or_version_is_wrong() {
        let expected = value_reply(1, 2, 64);
        assert!(ensure_reply(1, &value_reply(1, 2, 64), &expected).is_ok());
        for reply in [
            value_reply(2, 2, 64),
            value_reply(1, 1, 64),
            Value::NullBulk,
        ] {
            let error = ensure_reply(1, &reply, &expected).unwrap_err();
            assert!(error.to_string().contains("key:000000000001"), "{error}");
        }
    }
}
