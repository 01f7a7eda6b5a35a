//! Hashes and sets whose elements have TTLs.

use super::{
    Content, file_by_hand, file_in_format, hex, limits, load_into, new_store, put, random, text_of,
};
use crate::rdb::dump::{FooterCheck, dump, restore};
use crate::rdb::{Compression, Format, Omission};
use crate::value::expiring::{Expired, each, edit, is_expiring_tag};
use crate::value::restore::Limits;
use crate::value::set::prepare_for_expire_times;
use crate::value::{Value, kind_of};
use dovetail_memory::{EntryRef, Store};
use dovetail_test_depth::by_depth;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// The first expire time of the examples.
const FIRST: u64 = 33_177_117_420_000;

/// Elements with their values and expire times (0: none).
type Elements = BTreeMap<Vec<u8>, (Vec<u8>, u64)>;

fn elements_of(entry: EntryRef<'_, Value>) -> Elements {
    let mut all = Elements::new();
    each(entry, Expired::Included, |element, value, at| {
        all.insert(text_of(element), (text_of(value), at));
    });
    all
}

fn give_expire_time(store: &mut Store<Value>, element: &[u8], at: u64, limits: &Limits) {
    let hash = limits.hash.hasher.hash_one(b"k");
    let mut entry = store.find_mut(hash, b"k").unwrap();
    prepare_for_expire_times(&mut entry, &limits.set);
    edit(&mut entry, |editor| {
        editor.set_expire_time(element, Some(at), &limits.hash)
    });
}

/// The hash of the examples: a and c have TTLs, b has none.
fn example() -> Store<Value> {
    let mut store = new_store();
    let pairs = [("a", "1"), ("c", "xyz"), ("b", "2")];
    let pairs = pairs.map(|(field, value)| (field.into(), value.into()));
    put(&mut store, b"k", &Content::Hash(pairs.into()), &limits());
    give_expire_time(&mut store, b"a", FIRST, &limits());
    give_expire_time(&mut store, b"c", FIRST + 500, &limits());
    store
}

/// The bytes were written by Redis 8.0.6 and Valkey 9.1.2.
#[test]
fn the_files_of_redis_and_valkey_have_the_same_expire_times() {
    let ours = example();
    let entry = ours.sample(0).unwrap();
    let listpack = "19 01 6B E0694CA62C1E0000 2F 2F000000 0900 81 61 02 01 01 F4 E0694CA62C1E0000 09 \
        81 63 02 83 78797A 04 F4 D46B4CA62C1E0000 09 81 62 02 02 01 00 01 FF";
    let table = "18 01 6B E0694CA62C1E0000 03 01 01 61 C0 01 00 01 62 C0 02 41F5 01 63 03 78797A";
    let valkey = "16 01 6B 03 01 61 C0 01 E0694CA62C1E0000 01 62 C0 02 FFFFFFFFFFFFFFFF \
        01 63 03 78797A D46B4CA62C1E0000";
    for (magic, value) in [
        (b"REDIS0012", listpack),
        (b"REDIS0012", table),
        (b"VALKEY080", valkey),
    ] {
        let mut theirs = new_store();
        load_into(
            &mut theirs,
            file_by_hand(magic, &hex(value)).as_slice(),
            &limits(),
        );
        let read = theirs.sample(0).unwrap();
        assert_eq!(elements_of(read), elements_of(entry), "{value}");
    }
    for (format, value) in [(Format::Redis8, listpack), (Format::Valkey9, valkey)] {
        let file = file_in_format(&ours, Compression::Off, format);
        assert!(file.starts_with(format.magic().as_bytes()));
        let wanted = hex(value);
        let is_there = file.windows(wanted.len()).any(|part| part == wanted);
        assert!(is_there, "the same bytes as the server writes: {format:?}");
    }
}

#[test]
fn a_format_without_a_place_for_expire_times_says_what_it_leaves_out() {
    let store = example();
    let entry = store.sample(0).unwrap();
    let lost = Some((Omission::FieldExpireTimes, 2));
    assert_eq!(Format::Redis7.omission(entry), lost);
    for format in [Format::Redis8, Format::Redis812, Format::Valkey9] {
        assert_eq!(format.omission(entry), None, "{format:?}");
    }
    let mut read = new_store();
    let file = file_in_format(&store, Compression::Off, Format::Redis7);
    load_into(&mut read, &file, &limits());
    let read = read.sample(0).unwrap();
    assert!(!is_expiring_tag(read.tag()));
    assert_eq!(crate::value::elements_of(read), Some(3));
}

#[test]
fn the_version_of_a_payload_is_that_of_the_oldest_server_that_reads_it() {
    let version = |store: &Store<Value>| {
        let payload = dump(store.sample(0).unwrap(), Compression::Off);
        payload[payload.len() - 10]
    };
    assert_eq!(version(&example()), 12);
    let mut store = new_store();
    let members = Content::Set([b"1".to_vec(), b"2".to_vec()].into());
    put(&mut store, b"k", &members, &limits());
    assert_eq!(version(&store), 10);
    give_expire_time(&mut store, b"1", FIRST, &limits());
    assert_eq!(version(&store), 17);
}

/// Redis 8.0.6 accepts this payload, and its fields have no TTL.
#[test]
fn an_expire_time_of_0_stands_for_none() {
    let payload = hex("18000000000000000002010161013100016201320C00C7008C202E50129D");
    let restored = restore(&payload, limits(), FooterCheck::STRICT).unwrap();
    let mut store = new_store();
    restored.put(|tag, body| store.insert_new(3, b"k", tag, body, None));
    let entry = store.sample(0).unwrap();
    assert!(!is_expiring_tag(entry.tag()));
    assert_eq!(crate::value::elements_of(entry), Some(2));
    crate::value::check(entry);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_depth(8, 128)))]

    #[test]
    fn expire_times_are_the_same_after_writing_and_reading(
        content in random::content(),
        expire_times in proptest::collection::vec(prop::option::of(1_u64..1 << 46), 30),
        is_tight: bool,
    ) {
        let limits = if is_tight { random::tight() } else { limits() };
        let names: Vec<Vec<u8>> = match &content {
            Content::Hash(pairs) => pairs.keys().cloned().collect(),
            Content::Set(members) => members.iter().cloned().collect(),
            _ => return Ok(()),
        };
        let mut store = new_store();
        put(&mut store, b"k", &content, &limits);
        for (name, expire_time) in names.iter().zip(expire_times) {
            if let Some(at) = expire_time {
                give_expire_time(&mut store, name, at, &limits);
            }
        }
        let entry = store.sample(0).unwrap();
        if !is_expiring_tag(entry.tag()) {
            return Ok(());
        }
        for format in [Format::Redis8, Format::Redis812, Format::Valkey9] {
            if !format.has_ttls(kind_of(entry)) {
                continue;
            }
            let file = file_in_format(&store, Compression::On, format);
            let mut loaded = new_store();
            load_into(&mut loaded, file.as_slice(), &limits);
            let read = loaded.sample(0).unwrap();
            prop_assert_eq!(elements_of(read), elements_of(entry));
            crate::value::check(read);
        }
        let payload = dump(entry, Compression::On);
        let restored = restore(&payload, limits, FooterCheck::STRICT).unwrap();
        let mut other = new_store();
        restored.put(|tag, body| other.insert_new(3, b"k", tag, body, None));
        prop_assert_eq!(elements_of(other.sample(0).unwrap()), elements_of(entry));
    }
}
