//! Long values that are written in parts have the same bytes as in one piece.

use super::packer::pack;
use super::producers::remembered;
use super::{Content, file_in_format, limits, new_store, put, write_store};
use crate::rdb::dump::{FooterCheck, PartialDump, dump, restore};
use crate::rdb::read::Usage;
use crate::rdb::{Compression, Format, WriteChecksum, WriteOptions, Writer};
use crate::value::expiring::edit;
use crate::value::set::prepare_for_expire_times;
use crate::value::stream::StreamId;
use crate::value::write_position::PartStart;
use crate::value::{Kind, Value, kind_of};
use dovetail_memory::{Body, EntryRef, Store};
use dovetail_seam::save_file::{Packer, Pieces};
use std::collections::BTreeMap;

const ELEMENTS: u64 = 600;
/// Two thirds of the elements have a TTL: from 1 ms on, one in each millisecond.
const EXPIRE_TIMES: u64 = ELEMENTS / 3 * 2;

fn word(number: u64) -> Vec<u8> {
    format!("{:>90}", number).into_bytes()
}

fn words() -> impl Iterator<Item = Vec<u8>> {
    (0..ELEMENTS).map(word)
}

/// A stream with a group of three consumers, and with released entries.
fn stream() -> Content {
    let id = |number| StreamId {
        ms: 1 + number / 7,
        seq: number % 7,
    };
    let entries = (0..ELEMENTS).map(|number| (id(number), vec![b"field".to_vec(), word(number)]));
    let pending = (0..ELEMENTS).map(|number| {
        let consumer = match number % 5 {
            0 => String::new(),
            _ => format!("consumer{}", number % 3),
        };
        (id(number), consumer.into_bytes(), number % 9)
    });
    Content::Stream(entries.collect(), pending.collect())
}

/// Long values of all types.
fn store() -> Store<Value> {
    let mut store = new_store();
    let pairs = || words().zip(words()).collect::<BTreeMap<_, _>>();
    let scores = (0_u32..).map(|number| f64::from(number).to_bits());
    let random = (0..1_100_000_u32).map(|number| {
        let mixed = number.wrapping_mul(number ^ 0x9e37_79b9);
        mixed.to_le_bytes()[3]
    });
    for (key, content) in [
        ("string", Content::String(vec![b'x'; 1_100_000])),
        ("random", Content::String(random.collect())),
        ("list", Content::List(words().collect())),
        ("hash", Content::Hash(pairs())),
        ("set", Content::Set(words().collect())),
        ("zset", Content::Zset(scores.zip(words()).collect())),
        ("stream", stream()),
        ("expiring hash", Content::Hash(pairs())),
        ("expiring set", Content::Set(words().collect())),
        ("short", Content::String(b"text".to_vec())),
    ] {
        put(&mut store, key.as_bytes(), &content, &limits());
    }
    let stream = store.find_mut(limits().hash.hasher.hash_one(b"stream"), b"stream");
    if let Some(Value::Stream(stream)) = stream.unwrap().object_mut() {
        stream.set_producers(remembered());
    }
    for key in ["expiring hash", "expiring set"] {
        let limits = limits();
        let hash = limits.hash.hasher.hash_one(key.as_bytes());
        let mut entry = store.find_mut(hash, key.as_bytes()).unwrap();
        prepare_for_expire_times(&mut entry, &limits.set);
        for number in 0..EXPIRE_TIMES {
            edit(&mut entry, |editor| {
                editor.set_expire_time(&word(number), Some(number + 1), &limits.hash)
            });
        }
    }
    store
}

fn is_long(entry: EntryRef<'_, Value>) -> bool {
    matches!(entry.body(), Body::Object(value) if value.is_long())
}

/// Writes a key beside the others if it is long.
fn write_key(writer: &mut Writer<Pieces>, entry: EntryRef<'_, Value>, usage: Option<Usage>) {
    if !is_long(entry) {
        return writer.key(entry, usage).unwrap();
    }
    let mut long = writer.beside();
    let mut from = PartStart::BEGINNING;
    let mut parts = 1;
    while let Some(next) = long.key_part(entry, usage, from) {
        from = next;
        parts += 1;
    }
    assert!(parts > 1, "{} has one part", entry.key().escape_ascii());
    writer.append(long);
}

#[test]
fn a_file_is_the_same_if_long_values_are_written_in_parts() {
    let store = store();
    for (format, compression) in [
        (Format::Redis7, Compression::On),
        (Format::Redis812, Compression::Off),
        (Format::Valkey9, Compression::Off),
    ] {
        let expected = file_in_format(&store, compression, format);
        let options = WriteOptions {
            compression,
            checksum: WriteChecksum::On,
        };
        let (mut writer, mut packer) = Writer::in_two_steps(options);
        writer.begin_format(format).unwrap();
        write_store(&mut writer, &store, &mut write_key);
        let mut file = Vec::new();
        pack(&mut packer, writer.into_raw(), &mut file);
        file.extend_from_slice(packer.end());
        assert!(file == expected, "{format:?}");
    }
}

#[test]
fn a_part_has_one_long_element_however_many_share_its_bucket() {
    const MEMBERS: u8 = 7;
    let members = (0..MEMBERS).map(|byte| vec![b'a' + byte; 100_000]);
    let mut store = new_store();
    put(
        &mut store,
        b"set",
        &Content::Set(members.collect()),
        &limits(),
    );
    let entry = store.sample(0).unwrap();

    let mut partial = PartialDump::new(Compression::Off, crate::rdb::Target::DEFAULT);
    let mut parts = 1;
    while !partial.advance(entry) {
        parts += 1;
    }
    assert!(parts >= MEMBERS, "{parts} parts");
    assert!(partial.finish().concat() == dump(entry, Compression::Off));
}

/// Elements that expire while a value is written stay in it: the first part has said how many there are.
#[test]
fn a_payload_in_parts_is_the_same_although_time_passes() {
    let mut store = store();
    let clock = std::rc::Rc::new(std::cell::Cell::new(500));
    store.set_clock(std::rc::Rc::clone(&clock));
    let mut cursor = 0;
    loop {
        cursor = store.scan(cursor, &mut |entry| {
            clock.set(500);
            let whole = dump(entry, Compression::On);
            let mut partial = PartialDump::new(Compression::On, crate::rdb::Target::DEFAULT);
            while !partial.advance(entry) {
                clock.set(clock.get() + 100);
            }
            let parts = partial.finish().concat();
            if kind_of(entry) != Kind::String {
                assert!(parts == whole, "{}", entry.key().escape_ascii());
                return;
            }
            // A long string is not compressed, because that cannot be interrupted.
            let restored = restore(&parts, limits(), FooterCheck::STRICT).unwrap();
            let mut copy = new_store();
            restored.put(|tag, body| copy.insert_new(1, b"k", tag, body, None));
            assert!(dump(copy.sample(0).unwrap(), Compression::On) == whole);
        });
        if cursor == 0 {
            break;
        }
    }
}
