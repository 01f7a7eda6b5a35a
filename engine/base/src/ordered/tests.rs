//! Compares the ordered map and set with those of the standard library.

use super::{Entry, OrderedMap, OrderedSet};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Applies the same random change to both maps.
fn change(
    rng: &mut SmallRng,
    key: u32,
    map: &mut OrderedMap<u32, u32>,
    model: &mut BTreeMap<u32, u32>,
) {
    let value = rng.random_range(0..1000);
    match rng.random_range(0..100) {
        0..45 => assert_eq!(map.insert(key, value), model.insert(key, value)),
        45..55 => assert_eq!(
            map.entry(key).or_insert(value),
            model.entry(key).or_insert(value)
        ),
        55..80 => assert_eq!(map.remove(&key), model.remove(&key)),
        80..85 => match map.entry(key) {
            Entry::Occupied(entry) => assert_eq!(Some(entry.remove()), model.remove(&key)),
            Entry::Vacant(_) => assert!(!model.contains_key(&key)),
        },
        85..90 => assert_eq!(map.pop_first(), model.pop_first()),
        90..95 => assert_eq!(map.pop_last(), model.pop_last()),
        95..97 => assert!(map.iter_mut().eq(model.iter_mut())),
        97 => assert!(map.clone().into_iter().eq(model.clone())),
        98 => {
            let is_removed = |_: &u32, value: &mut u32| *value % 8 == 1;
            let expected: Vec<_> = model.extract_if(.., is_removed).collect();
            assert_eq!(map.remove_where(is_removed), expected);
        }
        _ => {
            let mut visited = Vec::new();
            map.retain(|key, value| {
                visited.push(*key);
                *value % 8 != 0
            });
            assert!(visited.iter().eq(model.keys()));
            model.retain(|_, value| *value % 8 != 0);
        }
    }
}

#[test]
fn random_changes_give_the_same_results_as_in_a_b_tree() {
    for keys in [2, 5, 40, 400] {
        let mut rng = SmallRng::seed_from_u64(keys.into());
        let (mut map, mut model) = (OrderedMap::new(), BTreeMap::new());
        for _ in 0..2000 {
            let key = rng.random_range(0..keys);
            change(&mut rng, key, &mut map, &mut model);

            map.tree.check();
            assert_eq!(map.get(&key), model.get(&key));
            assert_eq!(map.first_key_value(), model.first_key_value());
            assert_eq!(map.last_key_value(), model.last_key_value());
            assert_eq!(map.iter().len(), model.len());
            assert!(map.iter().eq(&model));
            assert!(map.values().rev().eq(model.values().rev()));
        }
    }
}

#[test]
fn a_range_has_the_keys_within_its_bounds() {
    let bounds = || {
        let bounded = (0..16).flat_map(|key| [Bound::Included(key), Bound::Excluded(key)]);
        bounded.chain([Bound::Unbounded])
    };
    for len in 0..8 {
        let set: OrderedSet<u32> = (0..len).map(|n| n * 3 % 7 * 2 + 1).collect();
        for range in bounds().flat_map(|start| bounds().map(move |end| (start, end))) {
            let is_within = |key: &&u32| std::ops::RangeBounds::contains(&range, *key);
            let expected = set.iter().filter(is_within);
            assert!(set.range(range).eq(expected.clone()), "{range:?}");
            assert!(set.range(range).rev().eq(expected.rev()), "{range:?}");
        }
    }
}

#[test]
fn the_two_ends_of_an_iterator_meet() {
    let map = OrderedMap::from([(2, ()), (3, ()), (1, ())]);
    let mut keys = map.range(1..).map(|(key, ())| *key);
    let taken = [keys.next(), keys.next_back(), keys.next(), keys.next_back()];
    assert_eq!(taken, [Some(1), Some(3), Some(2), None]);
}

#[test]
fn equality_and_debug_output_ignore_the_order_of_insertion() {
    let set = OrderedSet::from([3, 1, 2]);
    assert_eq!(set, OrderedSet::from([1, 2, 3]));
    assert_ne!(set, OrderedSet::from([1, 2, 4]));
    assert_eq!(
        format!("{set:?}"),
        format!("{:?}", BTreeSet::from([1, 2, 3]))
    );
}

#[test]
fn a_map_that_was_large_frees_its_memory() {
    let mut map: OrderedMap<u32, u32> = (0..10_000).map(|key| (key, key)).collect();
    map.tree.check();
    while map.len() > 1 {
        map.pop_first();
    }
    assert!(map.entries.capacity() <= 16);
}
