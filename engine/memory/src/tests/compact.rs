//! Compaction returns the memory that removed records have left.

use std::rc::Rc;

use super::{CountedPages, hash, key, mixed};
use crate::{Body, NewBody, NewKeys, Store};

const KEYS: usize = 60_000;

/// The length of the value of key `number`.
fn len(number: usize) -> usize {
    [20, 90, 400][number % 3]
}

/// A store in which one of six keys is left, spread over all pages.
fn sparse(pages: &Rc<CountedPages>) -> Store<()> {
    let mut store = filled(pages);
    thin_out(&mut store);
    store
}

fn filled(pages: &Rc<CountedPages>) -> Store<()> {
    let mut store = Store::new(Rc::<CountedPages>::clone(pages));
    for number in 0..KEYS {
        let key = key(number);
        let value = vec![b'v'; len(number)];
        store.insert_new(hash(&key), &key, 0, NewBody::Bytes(&value), None);
    }
    store
}

fn thin_out(store: &mut Store<()>) {
    for number in (0..KEYS).filter(|number| !is_left(*number)) {
        super::remove(store, number);
    }
}

fn is_left(number: usize) -> bool {
    mixed(number as u64).is_multiple_of(6)
}

fn check_values(store: &Store<()>) {
    for number in (0..KEYS).filter(|number| is_left(*number)) {
        let key = key(number);
        let entry = store.find(hash(&key), &key).expect("the key is left");
        let Body::Bytes(value) = entry.body() else {
            panic!("{:?} was a string", entry.body());
        };
        assert_eq!(value, vec![b'v'; len(number)]);
    }
}

#[test]
fn memory_of_removed_records_is_released() {
    let pages = Rc::new(CountedPages::default());
    let mut store = sparse(&pages);
    let before = pages.out();
    for _pass in 0..3 {
        store.compact(&mut u32::MAX.clone());
        assert!(!store.is_compacting(), "the steps were enough for a pass");
        store.check();
    }
    let stats = store.stats();
    assert!(stats.record_bytes * 8 > stats.page_bytes * 7, "{stats:?}");
    assert!(
        pages.out() * 3 < before,
        "{before} bytes became {}",
        pages.out()
    );
    check_values(&store);
}

#[test]
fn store_can_change_between_two_slices() {
    let pages = Rc::new(CountedPages::default());
    let mut store = sparse(&pages);
    let mut added = KEYS;
    loop {
        store.compact(&mut 2_000);
        for number in added..added + 50 {
            super::put(&mut store, number, None);
        }
        for number in added - 20..added {
            let key = key(number);
            store
                .find_mut(hash(&key), &key)
                .map(crate::EntryMut::remove);
        }
        added += 50;
        if !store.is_compacting() {
            break;
        }
    }
    store.check();
    assert!(added > KEYS + 500, "the pass took several slices");
    for number in (KEYS - 20..KEYS).filter(|number| is_left(*number)) {
        super::put(&mut store, number + 10 * KEYS, None);
        let key = key(number);
        assert!(store.find(hash(&key), &key).is_none(), "it was removed");
    }
}

#[test]
fn memory_of_merged_segments_is_released_and_marks_move_with_them() {
    let pages = Rc::new(CountedPages::default());
    let mut store = filled(&pages);
    store.set_marks(true, NewKeys::Unnamed);
    store.update_marks(&mut u32::MAX.clone(), &mut |_, _| {});
    thin_out(&mut store);
    let table_bytes = |store: &Store<()>| pages.out() - store.stats().record_chunk_bytes;
    let before = table_bytes(&store);

    store.compact(&mut u32::MAX.clone());

    store.check();
    check_values(&store);
    let after = table_bytes(&store);
    assert!(after * 2 < before, "{before} bytes became {after}");
}
