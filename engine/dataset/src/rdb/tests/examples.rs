//! Tests with hand-written snapshots, byte by byte.

use super::{
    Content, Dataset, file_by_hand, file_of, hex, limits, load_bytes, new_store, options, plain,
    put,
};
use crate::rdb::dump::{FooterCheck, PayloadError, dump, restore};
use crate::rdb::error::RdbErrorKind;
use crate::rdb::{Compression, Event, ReadOptions, Reader, VerifyChecksum, value_types};
use crate::value::restore::{InvalidValue, Limits};
use crate::value::stream::StreamId;
use dovetail_config::RdbVersionCheck;
use std::collections::{BTreeMap, BTreeSet};

fn words(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

fn list(texts: &[&str]) -> Content {
    Content::List(words(texts))
}

fn set(texts: &[&str]) -> Content {
    Content::Set(words(texts).into_iter().collect())
}

fn hash(pairs: &[(&str, &str)]) -> Content {
    let pair =
        |(field, value): &(&str, &str)| (field.as_bytes().to_vec(), value.as_bytes().to_vec());
    Content::Hash(pairs.iter().map(pair).collect())
}

fn zset(pairs: &[(f64, &str)]) -> Content {
    let pair = |(score, member): &(f64, &str)| (score.to_bits(), member.as_bytes().to_vec());
    Content::Zset(pairs.iter().map(pair).collect())
}

/// Reads a value and returns its content and its encoding in memory.
fn read_as(magic: &[u8; 9], value: &str) -> Result<(Content, &'static str), RdbErrorKind> {
    let value = hex(value);
    let inner = [&value[..1], b"\x01k", &value[1..]].concat();
    let mut all = load_bytes(&file_by_hand(magic, &inner)).map_err(|error| {
        assert_eq!(error.key.as_deref(), Some(&b"k"[..]));
        assert_eq!(error.value_type, Some(value[0]));
        error.reason
    })?;
    let (content, encoding, expire_time) = all.remove(&b"k"[..]).expect("the key is there");
    assert_eq!(expire_time, None);
    Ok((content, encoding))
}

fn read(value: &str) -> Result<(Content, &'static str), RdbErrorKind> {
    read_as(b"REDIS0012", value)
}

#[test]
fn every_string_encoding_is_written_and_read() {
    for (text, bytes) in [
        ("-5", "C0FB"),
        ("1000", "C1E803"),
        ("100000", "C2A0860100"),
        ("123456789012", "0C313233343536373839303132"),
        ("007", "03303037"),
        ("-0", "022D30"),
        ("", "00"),
    ] {
        let (content, _) = read(&format!("00{bytes}")).unwrap();
        assert_eq!(content, Content::String(text.as_bytes().to_vec()), "{text}");
        let mut store = new_store();
        put(&mut store, b"k", &content, &limits());
        let file = file_of(&store, Compression::On);
        let expected = [b"\x00\x01k".as_slice(), &hex(bytes), b"\xff"].concat();
        let at = file.len() - 8 - expected.len();
        assert_eq!(file[at..file.len() - 8], expected, "{text}");
    }
    let hundred = Content::String(b"a".repeat(100));
    assert_eq!(
        read("00 C30940640161 61E057000161 61"),
        Ok((hundred, "raw"))
    );
}

#[test]
fn every_value_type_is_read() {
    let small_zset = zset(&[(-1.5, "a"), (2.0, "b"), (f64::INFINITY, "c")]);
    for (bytes, content, encoding) in [
        ("01 02 01 61 C0 05", list(&["a", "5"]), "listpack"),
        ("02 03 01 61 01 62 C0 01", set(&["a", "b", "1"]), "listpack"),
        ("02 02 C0 07 C1 E803", set(&["7", "1000"]), "intset"),
        ("04 01 01 66 01 76", hash(&[("f", "v")]), "listpack"),
        (
            "03 03 01 63 FE 01 61 04 2D312E35 01 62 01 32",
            small_zset.clone(),
            "listpack",
        ),
        (
            "05 03 01 63 000000000000F07F 01 62 0000000000000040 01 61 000000000000F8BF",
            small_zset,
            "listpack",
        ),
        (
            "10 12 12000000 0400 81 66 02 81 76 02 81 6E 02 0C 01 FF",
            hash(&[("f", "v"), ("n", "12")]),
            "listpack",
        ),
        (
            "0B 0E 02000000 03000000 0100 0200 2C01",
            set(&["1", "2", "300"]),
            "intset",
        ),
        (
            "14 0F 0F000000 0300 81 61 02 81 62 02 01 01 FF",
            set(&["a", "b", "1"]),
            "listpack",
        ),
        (
            "11 1A 1A000000 0200 87 50616C65726D6F 08 F4 2A7A0715395C0C00 09 FF",
            zset(&[(3_479_099_956_230_698.0, "Palermo")]),
            "listpack",
        ),
        (
            "12 02 02 0A 0A000000 0100 81 61 02 FF 01 01 62",
            list(&["a", "b"]),
            "listpack",
        ),
        (
            "09 0F 02 01 66 02 01 76 76 00 02 67 67 01 00 77 FF",
            hash(&[("f", "vv"), ("gg", "w")]),
            "listpack",
        ),
    ] {
        assert_eq!(read(bytes), Ok((content, encoding)), "{bytes}");
    }
}

const ZIPLIST: &str = "2C000000 26000000 0700 00 02 6869 04 F6 02 FE 0D 03 C0 2C01 04 F0 701101 \
    05 E0 00A22F4DFFFFFFFF 0A 03 656E64 FF";

#[test]
fn ziplists_are_read() {
    let elements = ["hi", "5", "13", "300", "70000", "-3000000000", "end"];
    let one = format!("0A 2C {ZIPLIST}");
    assert_eq!(read(&one), Ok((list(&elements), "listpack")));
    let two = format!("0E 02 2C {ZIPLIST} 2C {ZIPLIST}");
    let twice = [elements, elements].concat();
    assert_eq!(read(&two), Ok((list(&twice), "listpack")));
    let pairs = "15000000 12000000 0400 00 01 62 03 F3 02 01 61 03 F2 FF";
    assert_eq!(
        read(&format!("0C 15 {pairs}")),
        Ok((zset(&[(1.0, "a"), (2.0, "b")]), "listpack"))
    );
    assert_eq!(
        read(&format!("0D 15 {pairs}")),
        Ok((hash(&[("a", "1"), ("b", "2")]), "listpack"))
    );
}

#[test]
fn every_listpack_element_encoding_is_read() {
    let pack = "38000000 0C00 81 61 02 81 62 02 01 01 C1 2C 02 DF FF 02 F1 88 13 03 D0 00 02 \
        CF FF 02 F1 00 10 03 F2 A0 86 01 04 F3 80 96 98 00 05 F4 00 F2 05 2A 01 00 00 00 09 FF";
    let elements = [
        "a",
        "b",
        "1",
        "300",
        "-1",
        "5000",
        "-4096",
        "4095",
        "4096",
        "100000",
        "10000000",
        "5000000000",
    ];
    assert_eq!(
        read(&format!("12 01 02 38 {pack}")),
        Ok((list(&elements), "listpack"))
    );
}

#[test]
fn hashes_without_ttls_are_read_from_types_that_have_room_for_them() {
    let none = "FFFFFFFFFFFFFFFF";
    let plain = Ok((hash(&[("a", "1"), ("b", "2")]), "listpack"));
    let valkey = format!("16 02 0161 C001 {none} 0162 C002 {none}");
    assert_eq!(read_as(b"VALKEY080", &valkey), plain);
    assert!(matches!(read(&valkey), Err(RdbErrorKind::Foreign { .. })));
    assert_eq!(
        read(&format!("18 {none} 02 00 0161 C001 00 0162 C002")),
        plain
    );
    let pack = "15 15000000 0600 81 61 02 01 01 00 01 81 62 02 02 01 00 01 FF";
    assert_eq!(read(&format!("19 {none} {pack}")), plain);
    // The number of an expire time after the earliest one, and one that is too late.
    let late = Err(RdbErrorKind::InvalidValue(InvalidValue::ExpireTime));
    assert_eq!(
        read("18 E0694CA62C1E0000 01 81 FFFFFFFFFFFFFFFF 0161 C001"),
        late
    );
    assert_eq!(
        read_as(b"VALKEY080", "16 01 0161 C001 0000000000400000"),
        late
    );
}

#[test]
fn the_error_for_an_unsupported_type_names_the_key() {
    // "hellotype", version 0.
    let inner = hex("06 07 73 65 6E 73 6F 72 73 81 85E965A2DCA97800 00");
    let error = load_bytes(&file_by_hand(b"REDIS0008", &inner)).unwrap_err();
    assert_eq!(
        error.to_string(),
        "at byte 19, in key \"sensors\" (module value, type 6): this value of the module type 'hellotype' has \
         the format of Redis 4.0's release candidates; load the file with a server that has the module, and \
         save again"
    );
}

#[test]
fn empty_data_of_modules_are_skipped() {
    // As Redis Stack writes them: no dictionaries, no indexes, and after the keys no dictionaries again.
    let empty = "F7 81 B1C76DCA97B4D001 02 01 00  F7 81 7EDFE29DD7B1D017 02 01 02 00 00 \
                 FE 00 00 01 6B 01 76  F7 81 B1C76DCA97B4D001 02 02 02 00 00";
    let loaded = load_bytes(&file_by_hand(b"REDIS0012", &hex(empty))).unwrap();
    assert_eq!(loaded.len(), 1);
}

#[test]
fn a_block_of_a_module_with_an_unknown_place_is_refused() {
    let block = hex("F7 81 7EDFE29DD7B1D017 02 03 02 01 00");
    let error = load_bytes(&file_by_hand(b"REDIS0012", &block)).unwrap_err();
    assert_eq!(
        error.reason.to_string(),
        "the header of a block of the module type ft_index0 is damaged"
    );
}

/// Entries 1-1 {a 1, b 2}, 1-2 (deleted), 5-0 {z q} and 6-0 {a x, b y}. The group `group` has two of them pending,
/// `idle` is a group without pending entries.
const STREAM: &str = "15 01 \
    10 0000000000000001 0000000000000001 \
    40 4D 4D000000 1F00 03 01 01 01 02 01 81 61 02 81 62 02 00 01 \
    02 01 00 01 00 01 01 01 02 01 05 01 \
    03 01 00 01 01 01 03 01 04 01 05 01 \
    00 01 04 01 DF FF 02 01 01 81 7A 02 81 71 02 06 01 \
    02 01 05 01 DF FF 02 81 78 02 81 79 02 05 01 FF \
    03 06 00 01 01 01 02 04 02 \
    05 67 72 6F 75 70 06 00 04 \
    02 0000000000000001 0000000000000001 0500000000000000 01 \
       0000000000000006 0000000000000000 0500000000000000 03 \
    02 05 61 6C 69 63 65 0500000000000000 0500000000000000 01 0000000000000001 0000000000000001 \
       03 62 6F 62 0500000000000000 0500000000000000 01 0000000000000006 0000000000000000 \
    04 69 64 6C 65 06 00 81 FFFFFFFFFFFFFFFF 00 \
    01 01 78 0500000000000000 FFFFFFFFFFFFFFFF 00";

#[test]
fn a_stream_of_redis_is_read() {
    let id = |ms, seq| StreamId { ms, seq };
    let entries = vec![
        (id(1, 1), words(&["a", "1", "b", "2"])),
        (id(5, 0), words(&["z", "q"])),
        (id(6, 0), words(&["a", "x", "b", "y"])),
    ];
    let pending = vec![
        (id(1, 1), b"alice".to_vec(), 1),
        (id(6, 0), b"bob".to_vec(), 3),
    ];
    assert_eq!(
        read(STREAM),
        Ok((Content::Stream(entries, pending), "stream"))
    );
}

#[test]
fn a_damaged_stream_is_refused() {
    let refused = |from: &str, to: &str, error| {
        assert!(STREAM.contains(from), "{from}");
        let damaged = read(&STREAM.replacen(from, to, 1));
        assert_eq!(
            damaged,
            Err(RdbErrorKind::InvalidValue(error)),
            "{from} -> {to}"
        );
    };
    // The ids go backwards, the length is wrong, the last id is below the last entry.
    refused("02 01 05 01 DF", "02 01 04 01 DF", InvalidValue::StreamNode);
    refused("FF 03 06 00", "FF 04 06 00", InvalidValue::StreamNode);
    refused("FF 03 06 00", "FF 03 05 00", InvalidValue::StreamNode);
    // A consumer has an entry that is not pending, two groups or consumers have the same name.
    let bob = "62 6F 62 0500000000000000 0500000000000000 01 0000000000000006";
    refused(bob, &bob.replace("06", "07"), InvalidValue::StreamGroup);
    let alice = "05 61 6C 69 63 65";
    refused("03 62 6F 62", alice, InvalidValue::Duplicate);
    refused(
        "04 69 64 6C 65",
        "05 67 72 6F 75 70",
        InvalidValue::Duplicate,
    );
}

#[test]
fn invalid_values_are_refused() {
    let invalid = |invalid| Err(RdbErrorKind::InvalidValue(invalid));
    assert_eq!(read("02 02 01 61 01 61"), invalid(InvalidValue::Duplicate));
    assert_eq!(
        read("04 02 01 61 00 01 61 00"),
        invalid(InvalidValue::Duplicate)
    );
    assert_eq!(
        read("10 0F 10000000 0400 01 01 02 01 01 01 03 01 FF"),
        Err(RdbErrorKind::InvalidValue(InvalidValue::Listpack(
            crate::value::restore::Unreadable::Length
        )))
    );
    assert_eq!(
        read("10 0F 0F000000 0400 01 01 02 01 01 01 03 01 FF"),
        invalid(InvalidValue::Duplicate)
    );
    assert_eq!(
        read("10 09 09000000 0100 01 01 FF"),
        invalid(InvalidValue::Unpaired)
    );
    assert_eq!(
        read("05 01 01 61 000000000000F87F"),
        invalid(InvalidValue::Score),
        "NaN is not a valid score"
    );
    assert_eq!(read("03 01 01 61 FD"), invalid(InvalidValue::Score));
    assert_eq!(
        read("0B 0C 02000000 02000000 0200 0100"),
        invalid(InvalidValue::Intset)
    );
    assert_eq!(read("12 01 03 00"), Err(RdbErrorKind::Container(3)));
    assert_eq!(read("00 C5"), Err(RdbErrorKind::StringEncoding(5)));
    assert_eq!(read("00 82"), Err(RdbErrorKind::Length));
    assert_eq!(read("00 C3 02 05 01 61"), Err(RdbErrorKind::Compression));
    let inner = hex("08 01 61 00");
    let error = load_bytes(&file_by_hand(b"REDIS0010", &inner)).unwrap_err();
    assert_eq!(error.reason, RdbErrorKind::UnknownOpcode(8));
}

#[test]
fn sorted_sets_may_be_unsorted_and_have_scores_with_extra_digits() {
    // b 2, a 1: out of order; c with seventeen digits.
    let pack = "11 11000000 0400 81 62 02 02 01 81 61 02 01 01 FF";
    assert_eq!(
        read(&format!("11 {pack}")),
        Ok((zset(&[(1.0, "a"), (2.0, "b")]), "listpack"))
    );
    let text = "0.10000000000000001";
    let mut inner = hex("11 01 6B");
    let mut pack = vec![0, 0, 0, 0, 2, 0, 0x81, b'c', 2, 0x80 | 19];
    pack.extend_from_slice(text.as_bytes());
    pack.extend_from_slice(&[20, 0xff]);
    pack[0] = u8::try_from(pack.len()).unwrap();
    inner.push(pack[0]);
    inner.extend_from_slice(&pack);
    let all = load_bytes(&file_by_hand(b"REDIS0010", &inner)).unwrap();
    assert_eq!(all[&b"k"[..]].0, zset(&[(0.1, "c")]));
}

#[test]
fn keys_with_empty_collections_are_skipped() {
    let inner = hex("02 01 61 00 FC 0100000000000000 04 01 62 00 01 01 63 00 00 01 64 01 78");
    let file = file_by_hand(b"REDIS0010", &inner);
    let all = load_bytes(&file).unwrap();
    let keys: Vec<&[u8]> = all.keys().map(Vec::as_slice).collect();
    assert_eq!(keys, [b"d"]);
    assert_eq!(
        all[&b"d"[..]].2,
        None,
        "the deadline belongs to the skipped key"
    );
}

#[test]
fn elements_are_counted_in_every_encoding() {
    let inner = hex(
        "00 01 61 01 78  01 01 62 03 01 78 01 79 01 7A  02 01 63 02 C0 01 C0 02 \
         02 01 64 02 01 78 01 79  04 01 65 01 01 66 01 76 \
         05 01 66 02 01 78 000000000000F03F 01 79 0000000000000040",
    );
    let file = file_by_hand(b"REDIS0010", &inner);
    let mut small = options();
    small.batch = 10;
    let mut large = small.clone();
    let encodings = dovetail_config::Encodings {
        list_max_listpack_size: 1,
        hash_max_listpack_entries: 0,
        set_max_intset_entries: 0,
        set_max_listpack_entries: 0,
        zset_max_listpack_entries: 0,
        ..dovetail_config::Encodings::default()
    };
    large.limits = Limits::of(&encodings, &crate::value::ElementHasher::new(1));
    for options in [small, large] {
        let mut reader = Reader::new(file.as_slice(), options);
        let Ok(Event::Keys(batch)) = reader.next() else {
            panic!("keys come together");
        };
        let counts: Vec<_> = (0..batch.len())
            .map(|at| batch.take(at).elements())
            .collect();
        assert_eq!(counts, [None, Some(3), Some(2), Some(2), Some(1), Some(2)]);
    }
}

#[test]
fn events_are_returned_in_the_order_of_the_file() {
    let inner = [
        hex("FA 09 72656469732D766572 06 372E302E3135"),
        hex("F5 03 616263 FE 02 FB 03 01 F4 01 02 03"),
        hex("FD 01000000 F8 05 00 01 61 01 78 F9 07 00 01 62 01 79 F3"),
    ]
    .concat();
    let file = file_by_hand(b"REDIS0010", &inner);
    let mut reader = Reader::new(file.as_slice(), options());
    assert!(matches!(
        reader.next(),
        Ok(Event::Aux {
            name: b"redis-ver",
            value: b"7.0.15"
        })
    ));
    assert!(matches!(reader.next(), Ok(Event::Function(b"abc"))));
    assert!(matches!(reader.next(), Ok(Event::Select(2))));
    let sizes = reader.next();
    assert!(matches!(
        sizes,
        Ok(Event::Resize {
            keys: 3,
            with_ttl: 1
        })
    ));
    let Ok(Event::Keys(batch)) = reader.next() else {
        panic!("keys come together");
    };
    assert_eq!(batch.len(), 2);
    let first = batch.take(0);
    assert_eq!((first.key, first.expire_time), (&b"a"[..], Some(1000)));
    assert_eq!(first.usage, Some(crate::rdb::Usage::Idle(5)));
    assert_eq!((first.kind, first.file_bytes), (value_types::STRING, 12));
    let second = batch.take(1);
    assert_eq!(second.usage, Some(crate::rdb::Usage::Frequency(7)));
    assert!(reader.next().is_err(), "slot migrations are not supported");
}

#[test]
fn newer_versions_are_tried_if_that_is_allowed() {
    let relaxed = || ReadOptions {
        versions: RdbVersionCheck::Relaxed,
        ..options()
    };
    let load = |magic| {
        let file = file_by_hand(magic, &[]);
        let mut reader = Reader::new(file.as_slice(), relaxed());
        reader.next().map(drop).map_err(|error| error.to_string())
    };
    for magic in [b"REDIS0018", b"REDIS0079", b"VALKEY082", b"VALKEY999"] {
        assert_eq!(load(magic), Ok(()));
    }
    for magic in [b"REDIS0000", b"REDIS0080", b"VALKEY011"] {
        assert!(load(magic).unwrap_err().contains("is not supported"));
    }
}

#[test]
fn unknown_versions_are_refused() {
    for magic in [b"REDIS0001", b"REDIS0017", b"VALKEY080", b"VALKEY081"] {
        assert_eq!(load_bytes(&file_by_hand(magic, &[])), Ok(Dataset::new()));
    }
    for magic in [
        b"REDIS0000",
        b"REDIS0018",
        b"REDIS0080",
        b"VALKEY082",
        b"VALKEY011",
    ] {
        let error = load_bytes(&file_by_hand(magic, &[])).unwrap_err();
        assert!(matches!(error.reason, RdbErrorKind::Version(_)), "{error}");
    }
    for magic in [b"REDIX0010", b"REDIS+010", b"VALKEY 80"] {
        let error = load_bytes(&file_by_hand(magic, &[])).unwrap_err();
        assert_eq!(error.reason, RdbErrorKind::NotRdb);
    }
    assert_eq!(load_bytes(b"RED").unwrap_err().reason, RdbErrorKind::NotRdb);
    assert_eq!(load_bytes(b"REDIS0004\xff"), Ok(Dataset::new()));
    assert_eq!(
        load_bytes(b"REDIS0005\xff").unwrap_err().reason,
        RdbErrorKind::Truncated
    );
    assert_eq!(
        load_bytes(b"REDIS0005\xff\0\0\0\0\0\0\0\0"),
        Ok(Dataset::new())
    );
}

#[test]
fn dump_returns_the_same_bytes_as_redis() {
    let mut store = new_store();
    put(
        &mut store,
        b"k",
        &Content::String(b"bar".to_vec()),
        &limits(),
    );
    let payload = dump(store.sample(0).unwrap(), Compression::On);
    assert_eq!(payload, hex("00 03 626172 0A00 E6BE4960EE66FD17"));
    let restored = restore(&payload, limits(), FooterCheck::STRICT).unwrap();
    restored.put(|tag, body| store.insert_new(7, b"other", tag, body, None));
    assert_eq!(store.len(), 2);
}

#[test]
fn a_damaged_or_truncated_payload_is_refused() {
    let payload = hex("00 03 626172 0A00 E6BE4960EE66FD17");
    for at in 0..payload.len() {
        let mut damaged = payload.clone();
        damaged[at] ^= 1;
        let error = restore(&damaged, limits(), FooterCheck::STRICT).err();
        assert_eq!(error, Some(PayloadError::Footer), "byte {at}");
        let error = restore(&payload[..at], limits(), FooterCheck::STRICT).err();
        assert_eq!(error, Some(PayloadError::Footer), "cut at {at}");
    }
    let with_footer = |value: &str, version: u16| {
        let mut payload = hex(value);
        payload.extend_from_slice(&version.to_le_bytes());
        let checksum = dovetail_base::crc64::checksum(&payload);
        payload.extend_from_slice(&checksum.to_le_bytes());
        restore(&payload, limits(), FooterCheck::STRICT).map(drop)
    };
    assert_eq!(with_footer("00 01 61", 17), Ok(()));
    assert_eq!(with_footer("00 01 61", 80), Ok(()));
    assert_eq!(with_footer("00 01 61", 18), Err(PayloadError::Footer));
    for bad in [
        "",
        "00 01 61 00",
        "00 02 61",
        "02 00",
        "15 01",
        "FA 01 61 01 61",
    ] {
        let error = with_footer(bad, 10).unwrap_err();
        assert!(matches!(error, PayloadError::Value(_)), "{bad}");
    }
    let mut unsummed = payload;
    let len = unsummed.len();
    unsummed[len - 8..].fill(0);
    assert!(restore(&unsummed, limits(), FooterCheck::STRICT).is_ok());
    unsummed[len - 1] = 1;
    assert_eq!(
        restore(&unsummed, limits(), FooterCheck::STRICT).err(),
        Some(PayloadError::Footer)
    );
    assert!(
        restore(
            &unsummed,
            limits(),
            FooterCheck {
                checksum: VerifyChecksum::No,
                ..FooterCheck::STRICT
            }
        )
        .is_ok()
    );
}

#[test]
fn large_collections_are_written_element_by_element() {
    let mut store = new_store();
    let many: Vec<Vec<u8>> = (0..2000_u32)
        .map(|n| format!("m{n}").into_bytes())
        .collect();
    let contents = [
        (
            value_types::SET,
            Content::Set(many.iter().cloned().collect::<BTreeSet<_>>()),
        ),
        (
            value_types::HASH,
            Content::Hash(
                many.iter()
                    .map(|m| (m.clone(), m.clone()))
                    .collect::<BTreeMap<_, _>>(),
            ),
        ),
        (value_types::LIST_LISTPACKS, Content::List(many.clone())),
    ];
    for (kind, content) in &contents {
        put(&mut store, &[*kind], content, &limits());
    }
    let file = file_of(&store, Compression::On);
    let all = load_bytes(&file).unwrap();
    assert_eq!(all, super::dataset_of(&store));
    for kind in [
        value_types::SET,
        value_types::HASH,
        value_types::LIST_LISTPACKS,
    ] {
        let begins = file.windows(3).any(|window| window == [kind, 1, kind]);
        assert!(begins, "{}", value_types::name(kind));
        assert!(all.contains_key(&vec![kind]));
    }
    assert_eq!(plain(b"ab"), hex("80 00000002 6162"));
}
