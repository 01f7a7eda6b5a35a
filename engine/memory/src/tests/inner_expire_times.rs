//! Tests of the expiry index inside values.

use super::{hash, key, new_store, remove};
use crate::{Body, DueInside, EntryRef, INNER_TAGS, Lookup, NewBody, Store};

/// The objects of these tests are their expire times.
fn earliest(entry: EntryRef<'_, u64>) -> Option<u64> {
    match entry.body() {
        Body::Object(at) => Some(*at),
        _ => None,
    }
}

fn put(store: &mut Store<u64>, n: usize, at: u64) {
    let key = key(n);
    let tag = INNER_TAGS;
    let body = NewBody::Object(Box::new(at));
    let mut entry = match store.entry(hash(&key), &key) {
        Lookup::Vacant(vacant) => vacant.insert(tag, body, None),
        Lookup::Occupied(mut entry) => {
            entry.set(tag, body);
            entry
        }
    };
    entry.note_inner_expire_time(at, earliest);
}

/// Removes all values that are due, in slices. Returns their expire times.
fn take_due(store: &mut Store<u64>, now_ms: u64) -> Vec<u64> {
    let mut taken = Vec::new();
    loop {
        match store.due_inside(now_ms, &mut 100, earliest) {
            DueInside::Found(entry) => taken.extend(entry.remove().map(|at| *at)),
            DueInside::Nothing => return taken,
            DueInside::OutOfSteps => {}
        }
    }
}

#[test]
fn outdated_items_do_not_accumulate_and_no_value_is_lost() {
    let mut store = new_store::<u64>();
    for round in 0..100_000_u64 {
        let n = usize::try_from(round % 500).unwrap();
        // Each new value adds an item, and makes the one of the last value outdated.
        put(&mut store, n, 1_000_000 + round);
    }
    store.check_inside(earliest);
    let items = store.expire_times_memory() / 8;
    assert!(items < 20_000, "{items} items for 500 values");
    assert!(store.has_ttls_inside(earliest));
    assert_eq!(take_due(&mut store, 1_099_499), []);
    let taken = take_due(&mut store, 1_099_749);
    assert_eq!(taken.len(), 250, "those that are due and no others");
    assert!(taken.iter().all(|at| *at <= 1_099_749));
    store.check_inside(earliest);
    assert_eq!(take_due(&mut store, u64::MAX >> 1).len(), 250);
    assert!(!store.has_ttls_inside(earliest));
    store.check();
}

#[test]
fn the_index_takes_about_eight_bytes_for_each_value() {
    let mut store = new_store::<u64>();
    for n in 0..50_000_usize {
        put(&mut store, n, 1_000_000 + n as u64);
    }
    let bytes = store.expire_times_memory() / store.len();
    assert!(bytes < 12, "{bytes} bytes");
}

#[test]
fn items_of_removed_values_are_freed_without_a_further_write() {
    const KEYS: usize = 20_000;

    let mut store = new_store::<u64>();
    (0..KEYS).for_each(|n| put(&mut store, n, 1_000_000));
    let full = store.expire_times_memory();
    (1..KEYS).for_each(|n| remove(&mut store, n));

    for _ in 0..KEYS / 50 {
        assert_eq!(take_due(&mut store, 5), []);
    }
    assert!(store.expire_times_memory() < full / 4);
    assert_eq!(take_due(&mut store, 1_000_000), [1_000_000]);
}
