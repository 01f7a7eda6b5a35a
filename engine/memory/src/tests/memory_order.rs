//! Tests of the iteration in memory order: it visits every record once, and can discard memory on the way.

use std::cell::Cell;
use std::convert::Infallible;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use dovetail_test_depth::by_depth;
use proptest::prelude::*;

use super::{Counted, CountedPages, hash, key, plain_tag, put, remove};
use crate::{Body, EntryRef, NewBody, Store};

/// Everything that is visible of an entry, except for its access clock.
type Seen = (Vec<u8>, u64, u8, Option<u64>, Vec<u8>);

fn seen(entry: EntryRef<'_, Counted>) -> Seen {
    let body = match entry.body() {
        Body::Int(int) => int.to_le_bytes().to_vec(),
        Body::Bytes(bytes) => bytes.to_vec(),
        Body::Object(object) => object.number.to_le_bytes().to_vec(),
    };
    let id = entry.id().get();
    let tag = entry.tag();
    (entry.key().to_vec(), id, tag, entry.expire_time(), body)
}

fn by_table(store: &Store<Counted>) -> Vec<Seen> {
    let mut all = Vec::new();
    let mut cursor = 0;
    loop {
        cursor = store.scan(cursor, &mut |entry| all.push(seen(entry)));
        if cursor == 0 {
            all.sort();
            return all;
        }
    }
}

fn in_order(store: &Store<Counted>) -> Vec<Seen> {
    let mut all = Vec::new();
    let done = store.each_in_memory_order::<Infallible>(&mut |entry| {
        assert_eq!(entry.access_clock(), 0);
        assert!(entry.record_bytes() > entry.key().len());
        all.push(seen(entry));
        Ok(())
    });
    assert!(done.is_ok());
    all
}

/// Asserts that the iteration in memory order visits the same entries as a scan.
pub(super) fn check_against_scan(store: &Store<Counted>) {
    let mut all = in_order(store);
    all.sort();
    assert_eq!(all, by_table(store));
}

/// A store in which record `n` has `bytes(n)` bytes, or is an object if that is `None`.
fn filled(
    pages: &Rc<CountedPages>,
    alive: &Rc<Cell<usize>>,
    keys: u32,
    bytes: impl Fn(u32) -> Option<usize>,
) -> Store<Counted> {
    let mut store = Store::new(pages.clone());
    for n in 0..keys {
        let name = key(n as usize);
        let fill = vec![n.to_le_bytes()[0]; bytes(n).unwrap_or(0)];
        let body = match bytes(n) {
            None => NewBody::Object(Counted::new(n, alive)),
            Some(_) => NewBody::Bytes(&fill),
        };
        let expire_time = n.is_multiple_of(3).then_some(u64::from(n));
        store.insert_new(
            hash(&name),
            &name,
            plain_tag(n.to_le_bytes()[0] & 15),
            body,
            expire_time,
        );
    }
    store
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_depth(3, 48)))]

    #[test]
    fn every_record_is_visited_once_after_removals(
        sizes in prop::collection::vec(
            prop_oneof![
                8 => (0_usize..200).prop_map(Some),
                2 => (200_usize..5000).prop_map(Some),
                1 => (5000_usize..40_000).prop_map(Some),
                1 => Just(None),
            ],
            1..12,
        ),
        keys in 0_u32..3000,
        removed in prop::collection::vec(any::<u16>(), 0..2000),
        added in 0_u32..500,
    ) {
        let pages = Rc::new(CountedPages::default());
        let alive = Rc::new(Cell::new(0));
        let mut store = filled(&pages, &alive, keys, |n| sizes[n as usize % sizes.len()]);
        for number in removed {
            let name = key(number as usize % 3000);
            if let Some(entry) = store.find_mut(hash(&name), &name) {
                entry.remove();
            }
        }
        check_against_scan(&store);
        (5000..5000 + added as usize).for_each(|n| put(&mut store, n, None));
        store.check();
        let expected = by_table(&store);
        let ordered = in_order(&store);
        let mut drained = Vec::new();
        let done = store.drain_in_memory_order::<Infallible>(&mut |entry| {
            drained.push(seen(entry));
            Ok(())
        });
        prop_assert!(done.is_ok() && drained == ordered);
        drained.sort();
        prop_assert_eq!(drained, expected);
        prop_assert_eq!((store.len(), store.memory(), pages.out()), (0, 0, 0));
        put(&mut store, 1, None);
        store.check();
    }
}

#[test]
fn records_of_every_size_class_are_visited_with_and_without_gaps() {
    let pages = Rc::new(CountedPages::default());
    let alive = Rc::new(Cell::new(0));
    let sizes: Vec<usize> = (0..130).chain((130..17_500).step_by(61)).collect();
    let kinds = u32::try_from(sizes.len()).unwrap();
    let size = |n: u32| Some(sizes[(n % kinds) as usize]);
    let mut store = filled(&pages, &alive, 8 * kinds, size);
    check_against_scan(&store);
    for n in (0..8 * kinds).filter(|n| n / kinds % 3 == 1) {
        remove(&mut store, n as usize);
    }
    check_against_scan(&store);
    store.check();
}

#[test]
fn records_are_visited_in_the_order_of_their_ids() {
    let pages = Rc::new(CountedPages::default());
    let alive = Rc::new(Cell::new(0));
    let store = filled(&pages, &alive, 20_000, |n| Some((n % 2) as usize * 100));
    let ids: Vec<u64> = in_order(&store).iter().map(|seen| seen.1).collect();
    assert!(ids.is_sorted(), "by page and place");
}

#[test]
fn drain_discards_pages_after_their_visit_and_leaks_objects() {
    let pages = Rc::new(CountedPages::default());
    let alive = Rc::new(Cell::new(0));
    let size = |n: u32| (!n.is_multiple_of(10)).then_some(if n % 500 == 1 { 50_000 } else { 90 });
    let mut store = filled(&pages, &alive, 20_000, size);
    let stats = store.stats();
    let table = store.table_memory();
    let mut visited = 0;
    let mut steps = 0;
    let mut last = 0;
    let done = store.drain_in_memory_order::<Infallible>(&mut |_| {
        assert!(pages.out() < stats.record_chunk_bytes + table, "no table");
        steps += usize::from(pages.discarded() > last);
        last = pages.discarded();
        visited += 1;
        Ok(())
    });
    assert!(
        done.is_ok() && visited == 20_000 && steps > 50,
        "{steps} steps"
    );
    assert!(pages.discarded() >= stats.page_bytes + stats.large_records * 50_000);
    assert_eq!((alive.get(), store.len(), pages.out()), (2000, 0, 0));
}

#[test]
fn iteration_stops_at_an_error_and_a_drained_store_is_empty() {
    let pages = Rc::new(CountedPages::default());
    let alive = Rc::new(Cell::new(0));
    let mut store = filled(&pages, &alive, 5000, |_| Some(40));
    let mut visited = 0;
    let mut visit = |_: EntryRef<'_, Counted>| {
        visited += 1;
        if visited % 3000 == 0 {
            Err(visited)
        } else {
            Ok(())
        }
    };
    assert_eq!(store.each_in_memory_order(&mut visit), Err(3000));
    assert_eq!(store.drain_in_memory_order(&mut visit), Err(6000));
    assert!(store.is_empty() && pages.out() == 0);
}

#[test]
fn store_is_empty_after_a_panic_during_drain() {
    let pages = Rc::new(CountedPages::default());
    let alive = Rc::new(Cell::new(0));
    let mut store = filled(&pages, &alive, 50, |n| n.is_multiple_of(2).then_some(5));
    let drained = catch_unwind(AssertUnwindSafe(|| {
        store.drain_in_memory_order::<Infallible>(&mut |_| panic!("in the middle"))
    }));
    assert!(drained.is_err() && store.is_empty());
    put(&mut store, 1, None);
    store.check();
    assert_eq!(alive.get(), 25);
}
