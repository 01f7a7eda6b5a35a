//! Tests of large sets, hashes and sorted sets, which the reader builds in bulk.

use super::{Content, dataset_of, file_by_hand, load_bytes, new_store, options, plain, read_into};
use crate::rdb::error::RdbErrorKind;
use crate::rdb::value_types::{HASH, SET, ZSET};
use crate::value::check;
use crate::value::restore::InvalidValue;
use dovetail_base::rng::Rng;
use dovetail_test_depth::{by_depth, is_long};
use std::collections::BTreeSet;

/// A member or field, and the number that its score or value is made of.
type Element = (Vec<u8>, f64);

/// Elements in descending order. Some have equal scores, and some are too long for a block.
fn elements(count: u32) -> Vec<Element> {
    let element = |n: u32| {
        let repeats = if n.is_multiple_of(50) { 80 } else { 1 };
        (
            format!("m{n:05}").repeat(repeats).into_bytes(),
            f64::from(n / 3),
        )
    };
    (0..count).rev().map(element).collect()
}

fn file_with(kind: u8, announced: usize, elements: &[Element]) -> Vec<u8> {
    let mut inner = vec![kind, 1, b'k', 0x81];
    inner.extend((announced as u64).to_be_bytes());
    for (member, number) in elements {
        inner.extend(plain(member));
        match kind {
            HASH => inner.extend(plain(&number.to_le_bytes())),
            ZSET => inner.extend(number.to_le_bytes()),
            _ => {}
        }
    }
    file_by_hand(b"REDIS0010", &inner)
}

fn assert_is_loaded(kind: u8, mut elements: Vec<Element>) {
    let mut store = new_store();
    let file = file_with(kind, elements.len(), &elements);
    read_into(&mut store, file.as_slice(), options()).unwrap();
    let hash = options().limits.hash.hasher.hash_one(b"k".as_slice());
    check(store.find(hash, b"k").unwrap());

    elements.sort_by(|a, b| a.1.total_cmp(&b.1).then_with(|| a.0.cmp(&b.0)));
    let sorted = elements.into_iter();
    let expected = match kind {
        SET => Content::Set(sorted.map(|(member, _)| member).collect()),
        HASH => Content::Hash(
            sorted
                .map(|(field, n)| (field, n.to_le_bytes().into()))
                .collect(),
        ),
        _ => Content::Zset(sorted.map(|(member, n)| (n.to_bits(), member)).collect()),
    };
    assert!(
        dataset_of(&store)[b"k".as_slice()].0 == expected,
        "type {kind}"
    );
}

fn assert_is_refused(kind: u8, elements: &[Element], why: InvalidValue) {
    let file = file_with(kind, elements.len(), elements);
    let error = load_bytes(&file).unwrap_err();
    assert_eq!(error.reason, RdbErrorKind::InvalidValue(why));
    assert_eq!(error.key.as_deref(), Some(b"k".as_slice()));
    assert!((1..file.len() as u64).contains(&error.offset), "{error}");
}

#[test]
fn members_that_repeat_are_refused_before_they_pile_up() {
    for different in [1, 300] {
        let members = Vec::from_iter(elements(different).into_iter().cycle().take(20_000));
        let file = file_with(SET, members.len(), &members);
        let error = load_bytes(&file).unwrap_err();
        assert!(error.offset < file.len() as u64 / 10, "{error}");
    }
}

#[test]
fn a_large_collection_has_all_its_elements() {
    for kind in [SET, HASH, ZSET] {
        for count in [513, 1024, 4200] {
            assert_is_loaded(kind, elements(count));
        }
    }
}

#[test]
fn a_sorted_set_may_leave_its_order_anywhere() {
    for at in [0, 63, 1023, 4198] {
        let mut elements = elements(4200);
        elements.swap(at, at + 1);
        assert_is_loaded(ZSET, elements);
    }
    assert_is_loaded(ZSET, elements(1100).into_iter().rev().collect());
}

#[test]
fn a_duplicate_is_found_wherever_it_is() {
    for kind in [SET, HASH, ZSET] {
        for (from, to) in [(0, 1), (0, 3), (0, 1099), (50, 702), (1098, 1099)] {
            let mut elements = elements(1101);
            elements[to].0 = elements[from].0.clone();
            assert_is_refused(kind, &elements, InvalidValue::Duplicate);
        }
    }
}

#[test]
fn a_score_must_be_a_number() {
    let mut elements = elements(300);
    elements[200].1 = f64::NAN;
    assert_is_refused(ZSET, &elements, InvalidValue::Score);
}

#[test]
fn a_false_count_is_an_error() {
    for kind in [SET, HASH, ZSET] {
        for announced in [1099, 1101, usize::MAX] {
            assert!(load_bytes(&file_with(kind, announced, &elements(1100))).is_err());
        }
    }
}

#[test]
fn randomly_changed_elements_are_loaded_unless_one_repeats() {
    let mut rng = Rng::new(13);
    let mut below = |end: usize| usize::try_from(rng.bits()).unwrap() % end;
    let rounds = if is_long() { 1500 } else { by_depth(3, 30) };

    for kind in [SET, HASH, ZSET].into_iter().cycle().take(rounds) {
        let count = 513 + below(9000);
        let mut elements = elements(count.try_into().unwrap());
        for _ in 0..below(4) {
            let (from, to) = (below(count), below(count));
            match below(4) {
                0 => elements[to].0 = elements[from].0.clone(),
                1 => elements[to].1 = elements[from].1,
                2 => elements[to].0.resize(1 << below(20), b'x'),
                _ => elements.swap(from, to),
            }
        }

        let members: BTreeSet<_> = elements.iter().map(|(member, _)| member).collect();
        if members.len() == count {
            assert_is_loaded(kind, elements);
        } else {
            assert_is_refused(kind, &elements, InvalidValue::Duplicate);
        }
    }
}
