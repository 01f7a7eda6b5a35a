//! Tests of Bloom filters. The expected tables come from Redis, and from the library that Valkey uses.

use super::redis::{RedisBloom, packed_contains};
use super::valkey::{FIXED_SEED, Growth, ValkeyBloom};
use super::{REDIS_TYPE, Shape, VALKEY_TYPE};
use crate::filters::stored::{Filter, Open};
use crate::filters::tables::{Bounds, Refused, TABLES_MAX};
use crate::filters::testing::{damaged, damaged_bytes, hex, load, numbers, rebuild};
use crate::table::Limit;
use dovetail_seam::value_type::ModuleItem::{Double, Text, Unsigned};
use dovetail_seam::value_type::collect_items;

const SMALL: Bounds = Bounds {
    bytes: Limit(1 << 16),
    tables: TABLES_MAX,
};

fn shape(capacity: u64, expansion: u32) -> Shape {
    Shape {
        capacity,
        error: 0.01,
        expansion,
        is_scaling: true,
    }
}

/// A filter in the format of Redis with the numbers below `count`.
fn redis(capacity: u64, count: u32) -> RedisBloom {
    let mut filter = RedisBloom::new(shape(capacity, 2), Bounds::NONE).unwrap();
    for item in numbers(count) {
        filter.add(&item, Bounds::NONE).unwrap();
    }
    filter
}

/// A filter in the format of Valkey with two links, whose items have the lengths 1 to 10.
fn valkey() -> ValkeyBloom {
    let mut filter = ValkeyBloom::new(4, Growth::of(shape(4, 2), 0.5), FIXED_SEED, SMALL).unwrap();
    for number in 0..10 {
        let item = format!("{}{number}", "x".repeat(number));
        assert_eq!(filter.add(item.as_bytes(), SMALL), Ok(true));
    }
    filter
}

#[test]
fn a_filter_is_saved_as_redis_saves_it() {
    let mut filter = redis(10, 0);
    assert_eq!(
        [b"a", b"a"].map(|item| filter.add(item, SMALL)),
        [Ok(true), Ok(false)]
    );
    let table = 0x0204_0008_0010_0020_0040_0080_0000_0100_u128
        .to_be_bytes()
        .to_vec();
    let mut expected = [1, 1, 5, 2, 10].map(Unsigned).to_vec();
    expected.extend([Double(0.005), Unsigned(8), Double(11.027_753_418_256_411)]);
    expected.extend([Unsigned(128), Unsigned(0), Text(table), Unsigned(1)]);
    assert_eq!(collect_items(&filter, false).0, expected);
}

#[test]
fn a_filter_grows_as_in_redis() {
    let filter = redis(4, 30);
    let links: Vec<_> = filter
        .links
        .iter()
        .map(|link| (link.link.capacity, link.bits, link.link.hashes))
        .collect();
    assert_eq!(links, [(4, 64, 8), (8, 128, 9), (16, 256, 10)]);
    assert_eq!(
        (filter.items, &*hex(filter.tables())[0]),
        (27, "34e22930702571ae")
    );
    assert!(numbers(30).all(|item| filter.contains(&item)));
}

#[test]
fn filters_of_old_versions_keep_their_hash_and_grow_in_powers_of_two() {
    let check = |version, capacity, rest: &[_], expected: [&str; 2]| {
        let head = [
            Unsigned(0),
            Unsigned(1),
            Unsigned(capacity),
            Double(0.01),
            Unsigned(7),
            Double(9.585),
        ];
        let items = [&head, rest, &[Unsigned(0)]].concat();
        let mut filter: RedisBloom = load(&REDIS_TYPE, version, items).unwrap();
        for item in numbers(10) {
            filter.add(&item, SMALL).unwrap();
        }
        assert_eq!(hex(filter.tables()), expected);
        assert_eq!(
            load(&REDIS_TYPE, 4, collect_items(&filter, false).0),
            Ok(filter)
        );
    };
    check(
        0,
        4,
        &[Text(vec![0; 5])],
        ["6c6cffe622", "c94420102e0c204542a8c00210628caa"],
    );
    let second = "01400010000c00014000800200020800880020000200200002800000102004a0";
    check(
        1,
        6,
        &[Unsigned(64), Unsigned(6), Text(vec![0; 8])],
        ["dfac71133f6982c6", second],
    );
}

#[test]
fn a_packed_filter_changes_like_a_boxed_one() {
    let mut bytes = redis(10, 0).into_value().packed().unwrap().to_vec();
    let mut open = Open::<RedisBloom>::Packed(&mut bytes);
    for item in numbers(10).chain(numbers(10)) {
        open.add(&item, SMALL).unwrap();
    }
    assert!(open.close().is_none(), "the filter was changed in place");
    assert_eq!(RedisBloom::unpack(&bytes), redis(10, 10));
    assert!(packed_contains(&bytes, b"9") && !packed_contains(&bytes, b"10"));
    let mut open = Open::<RedisBloom>::Packed(&mut bytes);
    open.add(b"10", SMALL).unwrap();
    assert_eq!(*open.whole(), redis(10, 11));
}

#[test]
fn a_long_filter_is_saved_and_rebuilt_in_parts() {
    let mut filter = RedisBloom::new(shape(10, 40_000), SMALL).unwrap();
    for item in numbers(1000) {
        filter.add(&item, Bounds::NONE).unwrap();
    }
    let (items, parts) = collect_items(&filter, true);
    assert!(parts == 4 && items == collect_items(&filter, false).0);
    assert!(load(&REDIS_TYPE, 4, items).as_ref() == Ok(&filter));
    assert!(rebuild(&filter) == (filter, 5));
}

#[test]
fn growth_beyond_a_limit_is_refused_and_changes_nothing() {
    let mut filter = redis(10, 10);
    // The two tables have 16 and 32 bytes.
    let bounds = |bytes, tables| Bounds {
        bytes: Limit(bytes),
        tables,
    };
    assert_eq!(filter.add(b"new", bounds(47, 2)), Err(Refused::TooLarge));
    assert_eq!(
        filter.add(b"new", bounds(48, 1)),
        Err(Refused::TooManyTables)
    );
    assert_eq!(filter, redis(10, 10));
    assert_eq!(filter.add(b"new", bounds(48, 2)), Ok(true));
}

#[test]
fn a_filter_of_valkey_has_the_tables_of_its_library() {
    let filter = valkey();
    let seed = "590ff522ea7811daa714d8093b3e7bd91d898a733e988887307f97cd28073383";
    let expected = [
        format!("01050000000000000007000000{seed}9696ac83eb"),
        format!("010c0000000000000008000000{seed}5e798136b482c98a2c03581a"),
    ];
    assert_eq!(hex(&filter.tables), expected);
    let table = |index: usize| Text(filter.tables[index].to_vec());
    let head = [
        Unsigned(2),
        Unsigned(2),
        Double(0.01),
        Double(0.5),
        Unsigned(0),
    ];
    let items = [
        head,
        [table(0), Unsigned(4), table(1), Unsigned(8), Unsigned(6)],
    ]
    .concat();
    assert_eq!(collect_items(&filter, true), (items.clone(), 2));
    assert_eq!(load(&VALKEY_TYPE, 1, items), Ok(filter));
}

#[test]
fn a_filter_of_valkey_reaches_exactly_the_predicted_capacity() {
    let growth = Growth::of(shape(100, 2), 0.5);
    let mut filter = ValkeyBloom::new(100, growth, FIXED_SEED, SMALL).unwrap();
    let refused = numbers(u32::MAX).find_map(|item| filter.add(&item, SMALL).err());
    let items = filter.links.iter().map(|link| link.items).sum();
    assert_eq!(growth.capacity_max(100, SMALL), (items, refused.unwrap()));
}

#[test]
fn a_damaged_filter_of_redis_is_refused_or_works() {
    let from_header = |header: Vec<u8>| {
        let (filter, sizes) = RedisBloom::from_header(&header).ok()?;
        filter.with_tables(&sizes, SMALL.bytes).ok()
    };
    let filter = redis(4, 10);
    let loaded = damaged(&collect_items(&filter, false).0)
        .into_iter()
        .map(|items| load(&REDIS_TYPE, 4, items).ok());
    let built = damaged_bytes(&filter.header()).into_iter().map(from_header);
    for mut filter in loaded.chain(built).flatten() {
        for item in numbers(40) {
            assert!(filter.add(&item, SMALL).is_err() || filter.contains(&item));
        }
    }
}

#[test]
fn a_damaged_filter_of_valkey_is_refused_or_works() {
    let loaded = damaged(&collect_items(&valkey(), false).0)
        .into_iter()
        .map(|items| load(&VALKEY_TYPE, 1, items));
    let decoded = damaged_bytes(&valkey().encode())
        .into_iter()
        .map(|data| ValkeyBloom::decode(&data));
    for mut filter in loaded.chain(decoded).flatten() {
        filter.growth.capacity_max(filter.links[0].capacity, SMALL);
        for item in numbers(40) {
            assert!(filter.add(&item, SMALL).is_err() || filter.contains(&item));
        }
    }
}
