//! The cost of Dovetail's snapshot codec alone: one thread, no server, no disk.
//!
//! Keys are encoded from a keyspace into memory, decoded, and loaded into another keyspace. The
//! fastest round counts, because disturbances only add time.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use dovetail_base::{DbIndex, Micros, Now};
use dovetail_config::{Encodings, RdbVersionCheck};
use dovetail_dataset::keyspace::{Deadline, Expired, Keyspace};
use dovetail_dataset::rdb::{
    Batch, ChecksumStatus, Compression, Event, ReadOptions, Reader, VerifyChecksum, WriteChecksum,
    WriteOptions, Writer, value_types,
};
use dovetail_dataset::value::restore::Limits;
use dovetail_dataset::value::string::{TAG_STRING, body_of};
use dovetail_memory::HeapPages;
use serde::Serialize;

use super::Plan;
use crate::measure::cpu::thread_cpu_ns;
use crate::measure::stats::Stats;
use crate::report::persist::codec_table;
use crate::report::print_text;

const DB: DbIndex = DbIndex(0);

/// The number of databases for a snapshot file that the user gave.
const DATABASES: u32 = 64;

/// One type of value and its cost.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Case {
    /// The name of the type.
    pub(crate) name: &'static str,
    /// Size of the snapshot per key, in bytes.
    pub(crate) bytes_per_key: f64,
    /// CPU time to encode a key, in nanoseconds.
    pub(crate) write_ns: Stats,
    /// CPU time to decode a key and drop it, in nanoseconds.
    pub(crate) decode_ns: Stats,
    /// CPU time to decode a key and add it to a keyspace, in nanoseconds.
    pub(crate) load_ns: Stats,
}

type Value = fn(u32) -> Vec<u8>;

const CASES: &[(&str, Compression, Value)] = &[
    ("str16", Compression::On, |n| {
        format!("value:{n:010}").into_bytes()
    }),
    ("ints", Compression::On, |n| n.to_string().into_bytes()),
    ("str100 that compress", Compression::On, |n| {
        let words = "some words that say the same again and again, again and again, and so on";
        format!("{n:010} {words} and on, {n:08}").into_bytes()
    }),
    ("str100 that do not", Compression::On, incompressible),
    ("str100 uncompressed", Compression::Off, incompressible),
];

/// 100 bytes that do not compress, different for each number.
fn incompressible(n: u32) -> Vec<u8> {
    let mut state = u64::from(n) + 1;
    let mut bytes = Vec::new();
    while bytes.len() < 100 {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        bytes.extend_from_slice(&(state >> 20).to_le_bytes()[..4]);
    }
    bytes
}

/// Measures all types of values and prints the table.
pub(super) fn run(plan: &Plan) -> Result<Vec<Case>> {
    let mut cases = Vec::new();
    for &(name, compression, value) in CASES {
        let keyspace = filled(plan.keys, value);
        let rounds = (0..plan.setup.rounds).map(|_| measure(&keyspace, plan.keys, compression));
        let rounds = rounds.collect::<Result<Vec<_>>>()?;
        let stats = |of: fn(&Round) -> u64| {
            let each = |round: &Round| of(round) as f64 / f64::from(plan.keys);
            Stats::of(rounds.iter().map(each))
        };
        cases.push(Case {
            name,
            bytes_per_key: stats(|round| round.bytes).median,
            write_ns: stats(|round| round.write_ns),
            decode_ns: stats(|round| round.decode_ns),
            load_ns: stats(|round| round.load_ns),
        });
    }
    print_text(&codec_table(&cases, plan.keys));
    if let Some(path) = &plan.file {
        print_text(&described(path)?);
    }
    Ok(cases)
}

/// One measurement: totals over all keys.
struct Round {
    bytes: u64,
    write_ns: u64,
    decode_ns: u64,
    load_ns: u64,
}

fn measure(keyspace: &Keyspace, keys: u32, compression: Compression) -> Result<Round> {
    let (file, write_ns) = timed(|| write(keyspace, compression))?;
    let (decoded, decode_ns) = timed(|| decode(&file))?;
    let (loaded, load_ns) = timed(|| {
        let mut keyspace = new_keyspace(1);
        let loaded = load(&file, &mut keyspace, &mut |_| {})?;
        Ok((loaded, keyspace))
    })?;
    ensure!(
        decoded == u64::from(keys),
        "decoded {decoded} of {keys} keys"
    );
    ensure!(
        loaded.0 == u64::from(keys),
        "loaded {} of {keys} keys",
        loaded.0
    );
    Ok(Round {
        bytes: file.len() as u64,
        write_ns,
        decode_ns,
        load_ns,
    })
}

/// The result of `work`, and the CPU time that it used, in nanoseconds.
fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<(T, u64)> {
    let begin = cpu_time_ns();
    let result = work()?;
    Ok((result, cpu_time_ns().saturating_sub(begin)))
}

/// CPU time of this thread. The kernel updates it only when the thread sleeps, so sleep briefly
/// first.
fn cpu_time_ns() -> u64 {
    thread::sleep(Duration::from_micros(1));
    thread_cpu_ns()
}

fn now() -> Now {
    let age = SystemTime::now().duration_since(UNIX_EPOCH);
    Now {
        monotonic: Micros(1),
        unix_us: u64::try_from(age.unwrap_or_default().as_micros()).unwrap_or(0),
    }
}

fn new_keyspace(databases: u32) -> Keyspace {
    let mut keyspace = Keyspace::new(databases, 8, Rc::new(HeapPages));
    keyspace.set_now(now());
    keyspace
}

fn filled(keys: u32, value: Value) -> Keyspace {
    let mut keyspace = new_keyspace(1);
    for n in 0..keys {
        let (key, value) = (format!("key:{n:012}"), value(n));
        let key = keyspace.key(key.as_bytes());
        let db = keyspace.db(DB);
        db.put(&key, TAG_STRING, body_of(&value), Deadline::Clear);
    }
    keyspace
}

fn read_options(keyspace: &Keyspace) -> ReadOptions {
    ReadOptions {
        limits: Limits::of(&Encodings::default(), keyspace.hasher()),
        verify: VerifyChecksum::Yes,
        versions: RdbVersionCheck::Strict,
        batch: 32,
    }
}

/// Encodes all databases as a snapshot.
fn write(keyspace: &Keyspace, compression: Compression) -> Result<Vec<u8>> {
    let options = WriteOptions {
        compression,
        checksum: WriteChecksum::On,
    };
    let mut writer = Writer::new(Vec::new(), options);
    writer.begin()?;
    writer.aux(b"redis-ver", b"7.0.15")?;
    for (index, db) in keyspace.iter().enumerate().filter(|(_, db)| !db.is_empty()) {
        writer.select(index as u64, db.len() as u64, db.with_deadline() as u64)?;
        db.store()
            .each_in_memory_order(&mut |entry| writer.key(entry, None))?;
    }
    Ok(writer.finish()?.0)
}

/// Decodes a snapshot and drops the keys. Returns their number.
fn decode(file: &[u8]) -> Result<u64> {
    let mut decoded = 0;
    let mut reader = Reader::new(file, read_options(&new_keyspace(1)));
    loop {
        match reader.next().map_err(|error| anyhow!("{error:?}"))? {
            Event::Keys(batch) => decoded += batch.len() as u64,
            Event::End(_) => return Ok(decoded),
            _ => {}
        }
    }
}

/// Loads a snapshot into a keyspace and shows each batch to `see`. Returns the number of keys
/// loaded.
fn load(file: &[u8], keyspace: &mut Keyspace, see: &mut dyn FnMut(&Batch)) -> Result<u64> {
    let mut reader = Reader::new(file, read_options(keyspace));
    let (mut db, mut loaded) = (DB, 0);
    loop {
        match reader.next().map_err(|error| anyhow!("{error:?}"))? {
            Event::Select(index) => {
                let index = u32::try_from(index).ok().filter(|&index| index < DATABASES);
                db = DbIndex(index.context("the snapshot has too many databases")?);
            }
            Event::Resize { keys, .. } => keyspace.reserve_keys(db, keys, file.len() as u64),
            Event::Keys(batch) => {
                see(batch);
                let taken = keyspace.load(db, batch, Expired::Kept);
                loaded += taken.map_err(|error| anyhow!("{error:?}"))?.loaded;
            }
            Event::End(ChecksumStatus::Unverified) => bail!("the checksum was not verified"),
            Event::End(_) => return Ok(loaded),
            _ => {}
        }
    }
}

/// Loads a snapshot file. Describes its contents and the CPU time.
fn described(path: &Path) -> Result<String> {
    let file = fs::read(path).with_context(|| format!("reading {}", path.display()))?;
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    let mut keyspace = new_keyspace(DATABASES);
    let (loaded, nanos) = timed(|| {
        load(&file, &mut keyspace, &mut |batch| {
            for index in 0..batch.len() {
                *counts
                    .entry(value_types::name(batch.kind(index)))
                    .or_default() += 1;
            }
        })
    })?;
    let mut text = format!(
        "\n{}: {loaded} keys, {} bytes, loaded in {:.3} s of CPU",
        path.display(),
        file.len(),
        nanos as f64 / 1e9
    );
    for (kind, count) in counts {
        text.push_str(&format!("\n{count:10} {kind}"));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_of_value_is_written_and_read() {
        for &(name, compression, value) in CASES {
            let round = measure(&filled(100, value), 100, compression).unwrap();
            assert!(round.bytes > 100, "{name}");
        }
    }

    #[test]
    fn description_of_a_file_counts_keys_by_type() {
        let directory = std::env::temp_dir().join(format!("codec-{}", std::process::id()));
        fs::write(
            &directory,
            write(&filled(3, incompressible), Compression::On).unwrap(),
        )
        .unwrap();
        let text = described(&directory).unwrap();
        fs::remove_file(&directory).unwrap();
        assert!(
            text.contains("3 keys") && text.contains("3 string"),
            "{text}"
        );
    }
}
