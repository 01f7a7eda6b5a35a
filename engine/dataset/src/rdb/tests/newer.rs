//! Tests of values in the forms of Redis 8.8 and 8.10, whose servers have written the bytes here.

use super::{Content, content_of, file_by_hand, hex, limits, load_bytes, new_store};
use crate::rdb::dump::{FooterCheck, for_older_servers, restore};
use crate::rdb::error::RdbErrorKind;
use crate::value::restore::InvalidValue;
use crate::value::stream::StreamId;

/// The value in a payload.
fn restored(payload: &str) -> Content {
    let restored = restore(&hex(payload), limits(), FooterCheck::STRICT).unwrap();
    let mut store = new_store();
    restored.put(|tag, body| store.insert_new(3, b"k", tag, body, None));
    let entry = store.sample(0).unwrap();
    crate::value::check(entry);
    content_of(entry)
}

fn hash(pairs: &[(&str, &str)]) -> Content {
    let pairs = pairs.iter();
    Content::Hash(
        pairs
            .map(|(name, value)| ((*name).into(), (*value).into()))
            .collect(),
    )
}

/// A stream with the entries 1-1 to 1-3. The group has released the entries 1-2 and then 1-1, and a consumer has 1-3.
const STREAM: &str = "1b 01 10 0000000000000001 0000000000000001 30 300000001400 03 01 00 01 01 01 81 61 02 00 01 \
    02 01 00 01 00 01 01 01 04 01 02 01 00 01 01 01 01 01 04 01 02 01 00 01 02 01 01 01 04 01 ff \
    03 01 03 01 01 00 00 03 01 05 67726f7570 01 03 03 \
    03 0000000000000001 0000000000000001 0000000000000000 01 \
    0000000000000001 0000000000000002 0000000000000000 00 \
    0000000000000001 0000000000000003 4f32d296a2010000 01 \
    01 01 63 4f32d296a2010000 4f32d296a2010000 01 0000000000000001 0000000000000003 \
    02 0000000000000001 0000000000000002 0000000000000001 0000000000000001 \
    40 64 40 64 00 00 00 0f 00 28 2d 05 e8 8f 07 4f 51";

#[test]
fn released_entries_of_a_stream_stay_pending() {
    let id = |seq| StreamId { ms: 1, seq };
    let fields = || vec![b"a".to_vec(), b"1".to_vec()];
    let entries = (1..4).map(|seq| (id(seq), fields())).collect();
    let pending = vec![
        (id(1), Vec::new(), 1),
        (id(2), Vec::new(), 0),
        (id(3), b"c".to_vec(), 1),
    ];
    assert_eq!(restored(STREAM), Content::Stream(entries, pending));
}

#[test]
fn hashes_that_share_their_names_are_read_from_payloads() {
    let names = "00 13 13000000 0300 82663103 82663203 82663303 ff";
    let small =
        format!("1d {names} 11 11000000 0400 0001 816102 816202 0301 ff 0f00 f2a05bd4cb8abcb1");
    assert_eq!(
        restored(&small),
        hash(&[("f1", "a"), ("f2", "b"), ("f3", "3")])
    );
    let large = format!("1f {names} c309405001 7878e0430001 7878 0179 017a 0f00 f4788eb193cf76c8");
    let long = "x".repeat(80);
    assert_eq!(
        restored(&large),
        hash(&[("f1", &long), ("f2", "y"), ("f3", "z")])
    );
}

#[test]
fn hashes_that_share_their_names_are_read_from_files() {
    let names = "f2 01 04 026631 026632 026633 026639  f2 00 03 026631 026632 026633";
    let first = "1e 026831 13 13000000 0500 0101 816102 816202 0301 0901 ff";
    let second = "20 026832 00 0178 0179 017a";
    let file = |inner: &str| file_by_hand(b"REDIS0015", &hex(inner));
    let loaded = load_bytes(&file(&format!("{names} fe00 {first} {second}"))).unwrap();
    let contents: Vec<Content> = loaded.into_values().map(|(content, ..)| content).collect();
    assert_eq!(
        contents,
        [
            hash(&[("f1", "a"), ("f2", "b"), ("f3", "3"), ("f9", "9")]),
            hash(&[("f1", "x"), ("f2", "y"), ("f3", "z")]),
        ]
    );
    let missing = Err(RdbErrorKind::InvalidValue(InvalidValue::Template));
    assert_eq!(
        load_bytes(&file(second)).map_err(|error| error.reason),
        missing
    );
}

#[test]
fn types_that_only_other_servers_have_are_named_with_a_remedy() {
    let error = |magic, inner: &str| {
        let error = load_bytes(&file_by_hand(magic, &hex(inner))).unwrap_err();
        error.to_string()
    };
    assert_eq!(
        error(b"REDIS0017", "24 01 61 03"),
        "at byte 10, in key \"a\" (rate limiter, type 36): this server cannot load rate limiters; to load the other data, remove these keys on the \
         server that wrote the file, and save again"
    );
    assert!(error(b"VALKEY081", "17 01 61 00").contains("cannot load path hashes; to load"));
    assert!(
        error(b"REDIS0017", "f1 00").contains("cannot load keys that are never evicted; to load")
    );
    assert!(
        error(b"VALKEY081", "f3 00").contains("cannot load slots that are being migrated; to load")
    );
}

#[test]
fn a_damaged_array_is_refused() {
    let load = |value: &str| {
        load_bytes(&file_by_hand(
            b"REDIS0014",
            &hex(&format!("1c 01 61 {value}")),
        ))
    };
    let no_index = "81 ffffffffffffffff";
    for damaged in [
        "01 02 00 03 00",
        "01 00 00 04 00",
        "02 00 05 03 00 05 03 00",
        "01 00 00 02 000000000000f07f",
        &format!("01 00 {no_index} 03 00"),
        &format!("01 01 {no_index} 00 03 00"),
    ] {
        let error = load(damaged).unwrap_err().to_string();
        assert!(error.ends_with("of an array is damaged"), "{error}");
    }
}

#[test]
fn a_payload_of_redis_8_gets_the_footer_of_redis_7_if_that_knows_the_type() {
    let newer = hex("00 03626172 0c00 2dc87da0144c635e");
    let older = hex("00 03626172 0a00 e6be4960ee66fd17");
    assert_eq!(for_older_servers(&newer).as_deref(), Some(&*older));
    assert_eq!(for_older_servers(&older).as_deref(), Some(&*older));
    let set = hex("14 0d 0d000000 0200 817802 817902 ff 0c00 be39d2d8d04de04a");
    assert_eq!(for_older_servers(&set), None);
}
