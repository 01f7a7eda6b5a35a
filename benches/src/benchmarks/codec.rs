//! The cost of Dovetail's snapshot codec alone: one thread, no server, no disk.
//!
//! Keys are encoded from a keyspace into memory, decoded, and loaded into another keyspace.

use std::collections::BTreeMap;
use std::fs;
use std::rc::Rc;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use dovetail_base::DbIndex;
use dovetail_config::{Encodings, RdbVersionCheck};
use dovetail_dataset::keyspace::{ExpireTime, Expired, Keyspace};
use dovetail_dataset::rdb::{
    Batch, ChecksumStatus, Compression, Event, ReadOptions, Reader, VerifyChecksum, WriteChecksum,
    WriteOptions, Writer, value_types,
};
use dovetail_dataset::value::restore::Limits;
use dovetail_dataset::value::string::{TAG_STRING, body_of};
use dovetail_memory::HeapPages;

use super::common::KEYS;
use crate::load::key_name;
use crate::measure::timed;
use crate::parameters::{Load, Word};
use crate::record::Row;
use crate::round::Subject;

pub(super) static SUBJECT: Subject = Subject {
    name: "codec",
    title: "The codec of snapshots alone",
    text: "Snapshots are encoded and decoded in memory, in the process of the lab.",
    words: &[
        Word::text("values", "all", "the strings in the snapshot")
            .one_of(|| CASES.iter().map(|case| case.0).collect()),
        Word::text(
            "file",
            "",
            "load this snapshot instead, and list its contents",
        )
        .instead_of("values"),
        KEYS,
    ],
    has_servers: false,
    rounds: 4,
    measure: |round| round.measure_each(|trial, row| measure(trial.load, row)),
};

const DB: DbIndex = DbIndex(0);

/// The number of databases in the keyspace into which the user's snapshot file is loaded.
const DATABASES: u32 = 64;

type Value = fn(u32) -> Vec<u8>;

#[rustfmt::skip]
const CASES: &[(&str, Compression, Value)] = &[
    ("str16", Compression::On, |n| format!("value:{n:010}").into_bytes()),
    ("ints", Compression::On, |n| n.to_string().into_bytes()),
    ("str100-text", Compression::On, |n| format!("{n:010} {TEXT} and on, {n:08}").into_bytes()),
    ("str100-random", Compression::On, incompressible),
    ("str100-uncompressed", Compression::Off, incompressible),
];
const TEXT: &str = "some words that say the same again and again, again and again, and so on";

/// 100 bytes that do not compress, different for each number.
fn incompressible(n: u32) -> Vec<u8> {
    let mut state = u64::from(n) + 1;
    let mut bytes = Vec::new();
    while bytes.len() < 100 {
        let product = state.wrapping_mul(6_364_136_223_846_793_005);
        state = product.wrapping_add(1);
        bytes.extend_from_slice(&(state >> 20).to_le_bytes()[..4]);
    }
    bytes
}

fn measure(words: &Load, row: &mut Row) -> Result<()> {
    let case = CASES.iter().find(|case| case.0 == words.text_of("values"));
    let Some(&(_, compression, value)) = case else {
        let path = words.text_of("file");
        let file = fs::read(path).with_context(|| format!("reading {path}"))?;
        return read_file(&file, row);
    };
    let keys = words.whole_of("keys");
    let keyspace = filled(keys, value);
    let (file, write_ns) = timed(|| write(&keyspace, compression));
    let file = file?;
    row.less("CPU time to encode a key, ns", write_ns / f64::from(keys));
    row.detail("encode GB/s", file.len() as f64 / write_ns);
    read_file(&file, row)?;
    ensure!(
        row.value_of("keys") == Some(keys.into()),
        "the snapshot does not have all {keys} keys"
    );
    Ok(())
}

/// Decodes a snapshot, loads it, and notes the types of its values.
fn read_file(file: &[u8], row: &mut Row) -> Result<()> {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    decode(file, &mut |batch| {
        for index in 0..batch.len() {
            let kind = value_types::name(batch.kind(index));
            *counts.entry(kind).or_default() += 1;
        }
    })?;
    let (decoded, decode_ns) = timed(|| decode(file, &mut |_| {}));
    decoded?;
    let mut keyspace = new_keyspace(DATABASES);
    let (keys, load_ns) = timed(|| load(file, &mut keyspace));
    let keys = keys?;
    let decoded = counts.values().sum::<u64>();
    ensure!(keys == decoded, "loaded {keys} of {decoded} keys");
    let keys = keys as f64;
    let bytes = file.len() as f64;
    row.less(
        "CPU time to decode a key and add it to a keyspace, ns",
        load_ns / keys,
    );
    row.detail("load GB/s", bytes / load_ns);
    row.detail("only decode ns", decode_ns / keys);
    row.detail("keys", keys);
    row.detail("B/key", bytes / keys);
    for (kind, count) in counts {
        row.note(format!("{count} {kind}"));
    }
    Ok(())
}

fn new_keyspace(databases: u32) -> Keyspace {
    let mut keyspace = Keyspace::new(databases, 8, Rc::new(HeapPages));
    keyspace.set_now(dovetail_backends::sys::clock::now());
    keyspace
}

fn filled(keys: u32, value: Value) -> Keyspace {
    let mut keyspace = new_keyspace(1);
    for n in 0..keys {
        let key = key_name(n);
        let value = value(n);
        let key = keyspace.key(key.as_bytes());
        let db = keyspace.db(DB);
        db.put(&key, TAG_STRING, body_of(&value), ExpireTime::Clear);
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
        writer.select(index as u64, db.len() as u64, db.with_ttl() as u64)?;
        db.store()
            .each_in_memory_order(&mut |entry| writer.key(entry, None))?;
    }
    Ok(writer.finish()?.0)
}

/// Decodes a snapshot and passes each batch of keys to `see`, without storing the keys.
fn decode(file: &[u8], see: &mut dyn FnMut(&Batch)) -> Result<()> {
    let mut reader = Reader::new(file, read_options(&new_keyspace(1)));
    loop {
        match reader.next().map_err(|error| anyhow!("{error:?}"))? {
            Event::Keys(batch) => see(batch),
            Event::End(_) => return Ok(()),
            _ => {}
        }
    }
}

/// Loads a snapshot into a keyspace. Returns the number of keys loaded.
fn load(file: &[u8], keyspace: &mut Keyspace) -> Result<u64> {
    let mut reader = Reader::new(file, read_options(keyspace));
    let mut db = DB;
    let mut loaded = 0;
    loop {
        match reader.next().map_err(|error| anyhow!("{error:?}"))? {
            Event::Select(index) => {
                let index = u32::try_from(index).ok().filter(|&index| index < DATABASES);
                db = DbIndex(index.context("the snapshot has too many databases")?);
            }
            Event::Resize { keys, .. } => keyspace.reserve_keys(db, keys, file.len() as u64),
            Event::Keys(batch) => {
                let taken = keyspace.load(db, batch, Expired::Kept);
                loaded += taken.map_err(|error| anyhow!("{error:?}"))?.loaded;
            }
            Event::End(ChecksumStatus::Unverified) => bail!("the checksum was not verified"),
            Event::End(_) => return Ok(loaded),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_of_value_is_written_read_and_counted() {
        for (name, ..) in CASES {
            let mut row = crate::record::row::row(&format!("values={name} keys=100"), "", "", &[]);
            measure(&row.load.clone(), &mut row).unwrap();
            assert_eq!(row.notes, ["100 string"], "{name}");
        }
    }
}
