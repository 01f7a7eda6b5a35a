//! Tests of the expiry index: it removes exactly the expired entries, and outdated items do not
//! accumulate.

use std::collections::BTreeMap;

use dovetail_test_depth::by_depth;
use proptest::prelude::*;

use super::{hash, key, mixed, new_store, put, remove};
use crate::{Among, Due, Store};

/// Removes all entries that have expired at `now`, in slices of `budget` steps. Returns the keys in order.
fn remove_expired(store: &mut Store<()>, now: u64, budget: u32) -> Vec<(Vec<u8>, u64)> {
    let mut removed = Vec::new();
    loop {
        let mut steps = budget;
        loop {
            let due = store.remove_due(now, &mut steps, &mut |entry| {
                removed.push((entry.key().to_vec(), entry.expire_time().unwrap()));
            });
            match due {
                Due::Removed(_) => {}
                Due::Nothing => return removed,
                Due::OutOfSteps => break,
            }
        }
    }
}

fn set(store: &mut Store<()>, n: usize, expire_time: Option<u64>) -> bool {
    let key = key(n);
    let entry = store.find_mut(hash(&key), &key);
    let found = entry.map(|mut entry| entry.set_expire_time(expire_time));
    found.is_some()
}

#[derive(Clone, Debug)]
enum Act {
    Put(usize, Option<u64>),
    Set(usize, Option<u64>),
    Remove(usize),
    RemoveExpired(u64),
    Nearest,
}

fn act() -> impl Strategy<Value = Act> {
    let moment = || prop_oneof![0_u64..100, 0_u64..1 << 20, 0_u64..1 << 45];
    let number = || 0_usize..60;
    prop_oneof![
        4 => (number(), prop::option::of(moment())).prop_map(|(n, at)| Act::Put(n, at)),
        6 => (number(), prop::option::of(moment())).prop_map(|(n, at)| Act::Set(n, at)),
        2 => number().prop_map(Act::Remove),
        2 => moment().prop_map(Act::RemoveExpired),
        1 => Just(Act::Nearest),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_depth(16, 256)))]

    #[test]
    fn exactly_the_expired_entries_are_removed(
        acts in prop::collection::vec(act(), 0..300),
        budget in 1_u32..200,
    ) {
        let mut store = new_store::<()>();
        let mut model: BTreeMap<usize, Option<u64>> = BTreeMap::new();
        for act in acts {
            match act {
                Act::Put(n, at) => {
                    if model.contains_key(&n) {
                        remove(&mut store, n);
                    }
                    put(&mut store, n, at);
                    model.insert(n, at);
                }
                Act::Set(n, at) => {
                    prop_assert_eq!(set(&mut store, n, at), model.contains_key(&n));
                    model.entry(n).and_modify(|expire_time| *expire_time = at);
                }
                Act::Remove(n) => {
                    if model.remove(&n).is_some() {
                        remove(&mut store, n);
                    }
                }
                Act::RemoveExpired(now) => {
                    let removed = remove_expired(&mut store, now, budget);
                    let is_due = |at: &Option<u64>| at.is_some_and(|at| at <= now);
                    let due = model.values().filter(|at| is_due(at)).count();
                    prop_assert_eq!(removed.len(), due);
                    prop_assert!(removed.iter().all(|(_, at)| *at <= now));
                    model.retain(|_, at| !is_due(at));
                }
                Act::Nearest => {
                    let nearest = store.nearest_expire_time(&mut 100_000);
                    let nearest = nearest.and_then(|entry| entry.expire_time());
                    prop_assert_eq!(nearest, model.values().flatten().min().copied());
                }
            }
            prop_assert!(store.expire_times_from() <= model.values().flatten().min().copied()
                || model.values().flatten().next().is_none());
            let with_ttl = model.values().flatten().count();
            prop_assert_eq!(store.with_ttl(), with_ttl);
            store.check();
        }
    }
}

#[test]
fn entries_expire_in_the_order_of_their_expire_times() {
    let mut store = new_store::<()>();
    for n in 0..5000 {
        put(&mut store, n, Some(mixed(n as u64) >> 40));
    }
    let moments: Vec<u64> = (0..1 << 24).step_by(1 << 18).collect();
    for now in moments {
        let removed = remove_expired(&mut store, now, 64);
        assert!(removed.iter().all(|(_, at)| *at + (1 << 18) > now));
    }
}

#[test]
fn later_expire_times_add_no_items() {
    let mut store = new_store::<()>();
    (0..1000).for_each(|n| put(&mut store, n, Some(1_000_000)));
    let before = store.expire_times_memory();
    for round in 0..1000 {
        (0..1000).for_each(|n| assert!(set(&mut store, n, Some(1_000_000 + round))));
    }
    assert_eq!(store.expire_times_memory(), before);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn outdated_items_do_not_accumulate() {
    let mut store = new_store::<()>();
    (0..10_000).for_each(|n| put(&mut store, n, Some(1_000_000_000)));
    let before = store.expire_times_memory();
    for round in 0..60 {
        // Each change to an earlier expire time adds an item.
        for n in 0..10_000 {
            assert!(set(&mut store, n, Some(2_000_000_000)));
            assert!(set(&mut store, n, Some(1_000_000_000 - round)));
        }
    }
    assert!(store.expire_times_memory() < 5 * before);
    (0..10_000).for_each(|n| remove(&mut store, n));
    assert!(remove_expired(&mut store, 0, 1000).is_empty());
    assert!(store.expire_times_memory() < before);
    store.check();
}

#[test]
fn samples_find_all_entries_with_an_expire_time() {
    let mut store = new_store::<()>();
    for n in 0..10_000 {
        put(&mut store, n, (n % 100 == 0).then_some(77 + n as u64));
    }
    let mut seen = BTreeMap::new();
    for random in 0..20_000 {
        let entry = store.sample_with_ttl(mixed(random)).unwrap();
        assert!(entry.expire_time().is_some());
        *seen.entry(entry.key().to_vec()).or_insert(0) += 1;
    }
    assert_eq!(seen.len(), 100);
    assert!(seen.values().all(|&times| times > 20));
}

#[test]
fn runs_sample_keys_with_a_ttl_evenly_however_few_they_are() {
    const WITH_TTL: usize = 400;
    const RUNS: usize = 12_000;
    const SAMPLES: usize = 5;

    // The first three take runs of the table, and the last one items of the queue.
    for keys_per_ttl in [1, 2, 8, 30] {
        let mut store = new_store::<()>();
        for n in 0..2 * WITH_TTL * keys_per_ttl {
            put(&mut store, n, (n % keys_per_ttl == 0).then_some(1000));
        }
        // This leaves outdated items in the queue.
        (WITH_TTL * keys_per_ttl..store.len()).for_each(|n| remove(&mut store, n));

        let mut seen = BTreeMap::new();
        for random in (0..RUNS as u64).map(mixed) {
            store.prefetch_runs_with_ttl(random, random, SAMPLES);
            store.sample_run_with_ttl(random, SAMPLES, &mut |locator, entry| {
                assert_eq!(locator, Store::<()>::locator(hash(entry.key())));
                assert!(entry.expire_time().is_some());
                *seen.entry(locator).or_insert(0_usize) += 1;
            });
        }

        let expected = RUNS * SAMPLES / WITH_TTL;
        let is_usual = |times: &&usize| (expected / 2..2 * expected).contains(*times);
        let usual = seen.values().filter(is_usual).count();
        let total: usize = seen.values().sum();
        assert_eq!(seen.len(), WITH_TTL, "{keys_per_ttl}");
        assert!(usual >= WITH_TTL * 98 / 100, "{keys_per_ttl}: {usual}");
        assert!(
            total.abs_diff(RUNS * SAMPLES) < RUNS / 2,
            "{keys_per_ttl}: {total}"
        );
    }
}

#[test]
fn a_key_that_was_often_evicted_is_sampled_like_any_other() {
    const WITH_TTL: usize = 100;
    const POPULAR: usize = 0;

    // Without other keys, the samples come from the table; among many, from the queue.
    for without_ttl in [0, 1000] {
        let mut store = new_store::<()>();
        (0..WITH_TTL).for_each(|n| put(&mut store, n, Some(1000)));
        (0..without_ttl).for_each(|n| put(&mut store, WITH_TTL + n, None));
        let mut randoms = (0..).map(mixed);
        let mut draws_popular = |store: &Store<()>| {
            let entry = store.sample_with_ttl(randoms.next().unwrap());
            entry.unwrap().key() == key(POPULAR)
        };

        for _ in 0..50 {
            while !draws_popular(&store) {}
            let locator = Store::<()>::locator(hash(&key(POPULAR)));
            store
                .evict_at(locator, Among::WithTtl, &mut |_| {})
                .unwrap();
            put(&mut store, POPULAR, Some(1000));
        }

        let times = (0..100 * WITH_TTL)
            .filter(|_| draws_popular(&store))
            .count();
        assert!((50..200).contains(&times), "{without_ttl}: {times}");
        store.check();
    }
}

#[test]
fn number_of_removed_entries_is_limited_by_the_steps() {
    let mut store = new_store::<()>();
    (0..10_000).for_each(|n| put(&mut store, n, Some(5)));
    let mut steps = 100;
    let mut removed = 0;
    while let Due::Removed(_) = store.remove_due(9, &mut steps, &mut |_| {}) {
        removed += 1;
    }
    assert!((1..=100).contains(&removed), "{removed} removed");
}

#[test]
fn an_entry_with_a_later_expire_time_expires_after_two_rebuilds() {
    let mut store = new_store::<()>();
    // The item of this key comes at 10, long before its expire time.
    put(&mut store, 0, Some(10));
    assert!(set(&mut store, 0, Some(1 << 30)));
    put(&mut store, 1, Some(1 << 40));
    // Each change of the other key to an earlier expire time adds an item. After about 2000 items, a rebuild begins.
    let mut expire_time = 1 << 40;
    for _ in 0..3 {
        for _ in 0..4500 {
            expire_time -= 1;
            assert!(set(&mut store, 1, Some(expire_time)));
        }
        assert!(remove_expired(&mut store, 20, 1000).is_empty());
        store.check();
    }
    assert_eq!(remove_expired(&mut store, 1 << 31, 1000).len(), 1);
}

#[test]
fn an_entry_with_ttl_0_stays_in_the_index_until_it_is_removed() {
    let mut store = new_store::<()>();
    (0..2).for_each(|n| put(&mut store, n, Some(0)));
    // This prefetches both entries and removes one of them.
    let due = store.remove_due(5, &mut 1000, &mut |_| {});
    assert!(matches!(due, Due::Removed(None)));
    let nearest = store.nearest_expire_time(&mut 1000);
    assert_eq!(nearest.and_then(|entry| entry.expire_time()), Some(0));
    store.check();
    assert_eq!(remove_expired(&mut store, 5, 1000).len(), 1);
}

#[test]
fn outdated_items_take_little_memory_however_keys_are_replaced() {
    const KEYS: usize = 20_000;

    // New names leave the items of keys that are gone, and the same names leave duplicates.
    for names in [3 * KEYS, KEYS] {
        let mut store = new_store::<()>();
        (0..KEYS).for_each(|n| put(&mut store, n, Some(1000 + n as u64)));
        let fresh = store.expire_times_memory();

        let mut most = 0;
        for n in KEYS..3 * KEYS {
            remove(&mut store, (n - KEYS) % names);
            put(&mut store, n % names, Some(1000 + n as u64));
            most = most.max(store.expire_times_memory());
        }
        store.check();
        assert!(most * 3 <= fresh * 5, "{fresh} bytes became {most}");
        assert_eq!(remove_expired(&mut store, u64::MAX >> 1, 1000).len(), KEYS);
    }
}

#[test]
fn items_of_keys_that_have_lost_their_ttl_are_freed() {
    const KEYS: usize = 20_000;

    let mut store = new_store::<()>();
    (0..KEYS).for_each(|n| put(&mut store, n, Some(1000)));
    let full = store.expire_times_memory();
    (0..KEYS).for_each(|n| assert!(set(&mut store, n, None)));
    assert!(store.expire_times_memory() < full / 4);
    store.check();
}
