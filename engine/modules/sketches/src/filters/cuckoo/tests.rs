//! Tests of cuckoo filters. The expected tables come from Redis.

use super::TYPE;
use super::buckets::Item;
use super::filter::{Compaction, Cuckoo, Shape, packed_count};
use crate::filters::stored::{Filter, Open};
use crate::filters::tables::{Bounds, Refused, TABLES_MAX};
use crate::filters::testing::{damaged, damaged_bytes, hex, load, numbers, rebuild};
use crate::table::Limit;
use dovetail_seam::value_type::ModuleItem::{Text, Unsigned};
use dovetail_seam::value_type::ValueType;
use dovetail_seam::value_type::collect_items;

const SMALL: Bounds = Bounds {
    bytes: Limit(1 << 16),
    tables: TABLES_MAX,
};

fn items(count: u32) -> impl Iterator<Item = Item> {
    numbers(count).map(|item| Item::of(&item))
}

/// A filter that begins with four buckets, with the numbers below `count`.
fn filter(expansion: u16, count: u32) -> Cuckoo {
    let shape = Shape {
        buckets: 4,
        bucket_size: 2,
        moves_max: 20,
        expansion,
    };
    let mut filter = Cuckoo::new(shape, SMALL.bytes).unwrap();
    for item in items(count) {
        filter.add(item, SMALL).unwrap();
    }
    filter
}

#[test]
fn a_filter_is_saved_as_redis_saves_it() {
    let mut filter = filter(1, 0);
    for item in [b"a", b"b", b"b"] {
        filter.add(Item::of(item), SMALL).unwrap();
    }
    let table = Text(vec![0, 0, 0xc4, 0, 0, 0, 0x10, 0x10]);
    let mut expected = [1, 4, 3, 0, 2, 20, 1, 4].map(Unsigned).to_vec();
    expected.push(table.clone());
    assert_eq!(collect_items(&filter, false).0, expected);
    let old = vec![Unsigned(1), Unsigned(4), Unsigned(3), table];
    assert_eq!(load(&TYPE, 3, old), Ok(filter));
}

#[test]
fn a_filter_grows_and_is_compacted_as_in_redis() {
    let mut filter = filter(1, 20);
    assert_eq!(
        hex(filter.tables()),
        ["dde36581e4d41300", "142161b26c0aadae", "22c66781d6000000"]
    );
    assert!(items(6).all(|item| filter.remove(item)));
    assert_eq!(
        hex(filter.tables()),
        ["22816781c6d6b2ad", "142161006c0a00ae"]
    );
    assert_eq!((filter.items, filter.deletes), (14, 0));
}

#[test]
fn no_item_is_lost_when_tables_of_different_sizes_are_compacted() {
    let mut filter = filter(2, 300);
    let tables = filter.tables().len();
    assert!(items(290).all(|item| filter.remove(item)));
    filter.compact(Compaction::AllTables);
    assert!(filter.tables().len() < tables);
    assert!(
        items(300)
            .skip(290)
            .all(|item| filter.counts(item).any(|count| count > 0))
    );
    assert!(
        !filter.compact(Compaction::AllTables),
        "nothing is left to do"
    );
}

#[test]
fn a_refused_item_changes_nothing() {
    let no_room = Bounds {
        bytes: Limit(15),
        ..SMALL
    };
    for (expansion, reason) in [(0, Refused::Full), (1, Refused::TooLarge)] {
        let mut full = filter(expansion, 7);
        assert_eq!(full.add(Item::of(b"7"), no_room), Err(reason));
        assert_eq!(full, filter(expansion, 7));
    }
}

#[test]
fn a_packed_filter_changes_like_a_boxed_one() {
    let mut boxed = filter(1, 7);
    let first = Item::of(b"0");
    let mut bytes = filter(1, 0).into_value().packed().unwrap().to_vec();
    let mut open = Open::<Cuckoo>::Packed(&mut bytes);
    assert!(items(7).all(|item| open.add(item, SMALL).is_ok()));
    assert!(open.remove(first) && boxed.remove(first));
    assert!(open.close().is_none(), "the filter was changed in place");
    assert_eq!(Cuckoo::unpack(&bytes), boxed);
    assert!(items(9).all(|item| packed_count(&bytes, item) == boxed.counts(item).sum()));
}

#[test]
fn a_filter_with_several_tables_is_saved_and_rebuilt_in_parts() {
    let filter = filter(4, 100);
    let (items, parts) = collect_items(&filter, true);
    assert_eq!((parts, &items), (3, &collect_items(&filter, false).0));
    assert_eq!(load(&TYPE, 4, items).as_ref(), Ok(&filter));
    assert_eq!(rebuild(&filter), (filter, 4));
}

#[test]
fn a_damaged_filter_is_refused_or_works() {
    let from_header = |header: Vec<u8>| {
        let (filter, sizes) = Cuckoo::from_header(&header).ok()?;
        filter.with_tables(&sizes, SMALL.bytes).ok()
    };
    for whole in [filter(2, 3), filter(2, 20)] {
        let loaded = damaged(&collect_items(&whole, false).0)
            .into_iter()
            .map(|items| load(&TYPE, 4, items).ok());
        let built = damaged_bytes(&whole.header()).into_iter().map(from_header);
        for mut filter in loaded.chain(built).flatten() {
            let added: Vec<_> = items(30)
                .filter(|item| filter.add(*item, SMALL).is_ok())
                .collect();
            assert!(added.into_iter().all(|item| filter.remove(item)));
            filter.compact(Compaction::AllTables);
            filter.check();
        }
    }
}
