//! Tests of the memory of the store, its growth and shrinking, and the stability of records.

use std::rc::Rc;

use super::{CountedPages, hash, key, new_store, put, remove};
use crate::{Body, Due, Lookup, NewBody, NewKeys, Store};

#[test]
fn empty_store_uses_no_memory() {
    let pages = Rc::new(CountedPages::default());
    let mut store: Store<()> = Store::new(pages.clone());
    assert!(store.find(1, b"x").is_none());
    assert!(store.find_mut(1, b"x").is_none());
    assert_eq!(store.scan(0, &mut |_| {}), 0);
    assert!(matches!(
        store.remove_due(9, &mut 9, &mut |_| {}),
        Due::Nothing
    ));
    assert!(store.nearest_expire_time(&mut 9).is_none());
    store.prefetch_bucket(1);
    store.prefetch_record(1);
    store.drain(&mut 1, &mut drop);
    store.check();
    assert_eq!((pages.out(), store.memory()), (0, 0));
}

#[test]
fn memory_per_key_is_within_limits() {
    let bytes = |body: NewBody<'_, ()>, expire_time| {
        let mut store = new_store();
        store.insert_new(7, b"0123456789abcdef", 1, body, expire_time);
        store.stats().record_bytes
    };
    assert_eq!(bytes(NewBody::Bytes(b"0123456789abcdef"), None), 36);
    assert_eq!(bytes(NewBody::Bytes(b"0123456789abcdef"), Some(1)), 44);
    assert_eq!(bytes(NewBody::Int(12_345_678), None), 24);
    assert_eq!(bytes(NewBody::Int(-1), None), 20);
}

#[test]
fn strings_of_16_bytes_take_at_most_57_bytes_a_key() {
    // The load of the segments does not depend on the size of the table, so this is valid for millions of
    // keys.
    let keys = 50_000;
    let mut store = new_store::<()>();
    for n in 0..keys {
        let name = format!("key:{n:012}");
        store.insert_new(
            hash(name.as_bytes()),
            name.as_bytes(),
            0,
            NewBody::Bytes(&[7; 16]),
            None,
        );
    }
    let stats = store.stats();
    let bytes = store.memory() + stats.directory_bytes;
    assert!(
        bytes <= 57 * keys,
        "{} bytes a key, {stats:?}",
        bytes / keys
    );
    store.check();
}

#[test]
fn no_operation_changes_more_than_two_segments() {
    let mut store = new_store::<()>();
    for n in 0..100_000 {
        put(&mut store, n, None);
    }
    let full = store.stats();
    for n in 0..100_000 {
        remove(&mut store, n);
    }
    let empty = store.stats();
    store.check();
    assert!(full.splits > 200 && empty.merges > 200);
    assert_eq!(empty.largest_step_segments, 2);
    assert!(empty.segments <= 4, "an emptied table is small: {empty:?}");
    assert!(empty.record_chunk_bytes + empty.table_chunk_bytes <= 5 << 20);
    assert_eq!(empty.page_bytes, 0);
}

#[test]
fn store_shrinks_when_it_is_nearly_empty() {
    let mut store = new_store::<()>();
    put(&mut store, 1, None);
    let stats = store.stats();
    assert!(store.memory() < 10 << 10, "{stats:?}");
    assert!(stats.record_chunk_bytes + stats.table_chunk_bytes <= 128 << 10);
}

#[test]
fn small_store_takes_no_page_for_each_size_of_record() {
    let pages = Rc::new(CountedPages::default());
    let mut store: Store<()> = Store::new(pages.clone());
    store.set_marks(true, NewKeys::Unnamed);

    // The limit is on the records that exist, not on those that ever did.
    for _ in 0..20 {
        for n in 0..10 {
            let name = key(n);
            let value = vec![b'x'; 20 + 30 * n];
            store.insert_new(hash(&name), &name, 0, NewBody::Bytes(&value), None);
        }
        store.check();
        assert_eq!((pages.out(), store.idle_memory()), (0, 0));
        assert!(store.total_memory() < 9 << 10, "{:?}", store.stats());
        (0..10).for_each(|n| remove(&mut store, n));
    }
}

#[test]
fn record_keeps_its_id_within_a_size_class() {
    let mut store = new_store::<()>();
    store.insert_new(5, b"a", 0, NewBody::Bytes(&[1; 40]), Some(3));
    let Lookup::Occupied(mut entry) = store.entry(5, b"a") else {
        panic!("it was inserted");
    };
    let id = entry.id();
    entry.set(2, NewBody::Bytes(&[2; 43]));
    assert_eq!(
        (entry.id(), entry.tag(), entry.expire_time()),
        (id, 2, Some(3))
    );
    entry.set_expire_time(None);
    assert_ne!(entry.id(), id);
    assert_eq!((entry.expire_time(), entry.tag()), (None, 2));
    assert!(matches!(entry.as_ref().body(), Body::Bytes(bytes) if bytes == [2; 43]));
    entry.touch(77);
    assert_eq!(
        (entry.access_clock(), entry.as_ref().access_clock()),
        (77, 77)
    );
}

#[test]
fn access_clock_survives_growth_and_shrinking() {
    let mut store = new_store::<()>();
    let access_clock = |n: usize| u16::try_from(n % 60_000 + 1).unwrap();
    for n in 0..20_000 {
        put(&mut store, n, None);
        let name = key(n);
        store
            .find(hash(&name), &name)
            .unwrap()
            .touch(access_clock(n));
    }
    for n in 0..19_000 {
        remove(&mut store, n);
    }
    for n in 19_000..20_000 {
        let name = key(n);
        assert_eq!(
            store.find(hash(&name), &name).unwrap().access_clock(),
            access_clock(n)
        );
    }
}

#[test]
fn reserved_table_does_not_split_while_it_is_filled() {
    let mut store = new_store::<()>();
    store.reserve(60_000);
    let before = store.stats();
    store.check();
    for n in 0..60_000 {
        put(&mut store, n, None);
    }
    let after = store.stats();
    assert_eq!(after.segments, before.segments, "{before:?}");
    assert!(after.segments * 448 < 60_000 * 2, "{after:?}");
    store.check();
}

#[test]
fn large_body_rarely_moves_when_it_grows() {
    let mut store = new_store::<()>();
    store.insert_new(1, b"log", 0, NewBody::Bytes(b""), None);
    let mut moves = 0;
    for len in (0..400_000).step_by(100) {
        let mut entry = store.find_mut(1, b"log").unwrap();
        let before = entry.record_bytes();
        let bytes = entry.resize_bytes(len).unwrap();
        if let Some(last) = bytes.last_mut() {
            *last = 1;
        }
        moves += usize::from(len > 20_000 && entry.record_bytes() != before);
    }
    assert!(moves < 10, "{moves} moves");
    store.check();
}

#[test]
fn idle_memory_is_what_is_acquired_and_not_in_use() {
    let pages = Rc::new(CountedPages::default());
    let mut store: Store<()> = Store::new(pages.clone());
    store.set_marks(true, NewKeys::Unnamed);
    let used = |store: &Store<()>| {
        let stats = store.stats();
        stats.record_bytes - stats.large_bytes + store.table_memory() - store.heap_cell_bytes()
    };
    (0..50_000).for_each(|n| put(&mut store, n, None));
    assert_eq!(store.idle_memory(), pages.out() - used(&store));
    (100..50_000).for_each(|n| remove(&mut store, n));
    assert_eq!(store.idle_memory(), pages.out() - used(&store));
    store.set_marks(false, NewKeys::Unnamed);
    assert!(store.update_marks(&mut 1_000_000, &mut |_, _| {}));
    assert_eq!(store.idle_memory(), pages.out() - used(&store));
}

#[test]
fn newcomers_are_taken_in_the_order_of_insertion() {
    let mut store = new_store::<()>();
    store.set_marks(true, NewKeys::Inserted);
    (0..5000).for_each(|n| put(&mut store, n, None));
    for n in 0..5000 {
        assert_eq!(store.new_keys(), 5000 - n);
        let locator = Store::<()>::locator(hash(&key(n)));
        assert_eq!(store.take_new_key(), Some(locator));
    }
    assert_eq!(store.take_new_key(), None);
}

#[test]
fn table_does_not_grow_while_new_keys_replace_old_ones() {
    const KEYS: usize = 12_000;

    let mut store = new_store::<()>();
    (0..KEYS).for_each(|n| put(&mut store, n, None));
    let fresh = store.segments();

    let mut most = 0;
    for n in 0..10 * KEYS {
        remove(&mut store, n);
        put(&mut store, KEYS + n, None);
        most = most.max(store.segments());
    }
    store.check();
    assert!(most * 5 <= fresh * 6, "{fresh} segments became {most}");
}
