//! Tests of the index by group, against a map.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use dovetail_test_depth::by_depth;
use proptest::prelude::*;

use super::{CountedPages, hash};
use crate::{Among, Due, NewBody, Store, hash_with_group};

/// The group of a key is the number before its colon.
fn group_of(name: &[u8]) -> u16 {
    let digits = name.iter().take_while(|byte| **byte != b':');
    digits.fold(0, |group, digit| 10 * group + u16::from(digit - b'0'))
}

fn good_hash(name: &[u8]) -> u64 {
    hash_with_group(hash(name), group_of(name))
}

/// With this hash, several keys have the same place in the table.
fn poor_hash(name: &[u8]) -> u64 {
    hash_with_group(hash(name) & 0xff00_f000_0000_f000, group_of(name))
}

#[derive(Clone, Copy, Debug)]
enum Act {
    /// Adds keys to a group.
    Grow(u16, usize),
    /// Removes the oldest keys of a group by their names.
    Remove(u16, usize),
    /// Removes keys of any group because they have expired.
    Expire(usize),
    /// Evicts keys of any group.
    Evict(u64, usize),
    /// Continues the scan.
    Scan(usize),
}

fn act(groups: u16) -> impl Strategy<Value = Act> {
    prop_oneof![
        3 => (0..groups, 0_usize..1000).prop_map(|(group, count)| Act::Grow(group, count)),
        2 => (0..groups, 0_usize..1000).prop_map(|(group, count)| Act::Remove(group, count)),
        1 => (0_usize..200).prop_map(Act::Expire),
        1 => (any::<u64>(), 0_usize..200).prop_map(|(random, count)| Act::Evict(random, count)),
        2 => (1_usize..200).prop_map(Act::Scan),
    ]
}

/// A store, and the names of its keys by group.
struct Pair {
    store: Store<()>,
    model: BTreeMap<u16, BTreeSet<Vec<u8>>>,
    hash: fn(&[u8]) -> u64,
    next: usize,
}

impl Pair {
    fn forget(&mut self, name: &[u8]) {
        let names = self.model.get_mut(&group_of(name));
        assert!(names.is_some_and(|names| names.remove(name)));
    }

    fn run(&mut self, act: Act) {
        match act {
            Act::Grow(group, count) => {
                for number in self.next..self.next + count {
                    let name = format!("{group}:{number:09}").into_bytes();
                    let expire_time = (number % 3 == 0).then_some(number as u64);
                    let hash = (self.hash)(&name);
                    self.store
                        .insert_new(hash, &name, 0, NewBody::Int(1), expire_time);
                    self.model.entry(group).or_default().insert(name);
                }
                self.next += count;
            }
            Act::Remove(group, count) => {
                for _ in 0..count {
                    let names = self.model.get_mut(&group);
                    let Some(name) = names.and_then(BTreeSet::pop_first) else {
                        break;
                    };
                    let hash = (self.hash)(&name);
                    self.store.find_mut(hash, &name).unwrap().remove();
                }
            }
            Act::Expire(count) => {
                for _ in 0..count {
                    let mut name = Vec::new();
                    let seen = &mut |entry: crate::EntryRef<'_, ()>| name = entry.key().to_vec();
                    let due = self
                        .store
                        .remove_due(u64::MAX >> 1, &mut u32::MAX.clone(), seen);
                    let Due::Removed(_) = due else { break };
                    self.forget(&name);
                }
            }
            Act::Evict(random, count) => {
                for draw in 0..count as u64 {
                    let Some(drawn) = self.store.sample(super::mixed(random ^ draw)) else {
                        break;
                    };
                    let locator = Store::<()>::locator((self.hash)(drawn.key()));
                    let mut name = Vec::new();
                    let seen = &mut |entry: crate::EntryRef<'_, ()>| name = entry.key().to_vec();
                    assert!(self.store.evict_at(locator, Among::All, seen).is_some());
                    self.forget(&name);
                }
            }
            Act::Scan(_) => {}
        }
    }

    fn compare(&self) {
        self.store.check();
        let mut len = 0;
        for (group, names) in &self.model {
            assert_eq!(self.store.group_len(*group), names.len());
            let mut seen = Vec::new();
            let mut cursor = 0;
            loop {
                cursor = self.store.scan_group(*group, cursor, 50, &mut |entry| {
                    seen.push(entry.key().to_vec());
                });
                if cursor == 0 {
                    break;
                }
            }
            seen.sort_unstable();
            assert!(seen.iter().eq(names), "each key of the group once");
            len += names.len();
        }
        assert_eq!(self.store.len(), len);
    }
}

/// Runs `acts`, and scans the first group meanwhile: keys that exist from the beginning to the end of the scan must be
/// seen exactly once.
fn agree(hash: fn(&[u8]) -> u64, first: usize, acts: Vec<Act>) {
    let mut pair = Pair {
        store: Store::new(Rc::new(CountedPages::default())),
        model: BTreeMap::new(),
        hash,
        next: 0,
    };
    pair.store.index_groups(group_of);
    pair.run(Act::Grow(0, first));
    let mut stable = pair.model.get(&0).cloned().unwrap_or_default();
    let mut seen = Vec::new();
    let mut cursor = 0;
    let mut is_done = false;
    let every = acts.len() / 3 + 1;
    for (number, act) in acts.into_iter().chain([Act::Scan(usize::MAX)]).enumerate() {
        pair.run(act);
        if let Act::Scan(most) = act
            && !is_done
        {
            loop {
                cursor = pair.store.scan_group(0, cursor, most, &mut |entry| {
                    seen.push(entry.key().to_vec());
                });
                is_done = cursor == 0;
                if is_done || most < usize::MAX {
                    break;
                }
            }
        }
        if !is_done {
            stable.retain(|name| pair.model[&0].contains(name));
        }
        if number % every == 0 {
            pair.compare();
        }
    }
    let mut times = BTreeMap::new();
    for name in seen {
        *times.entry(name).or_insert(0) += 1;
    }
    assert!(stable.iter().all(|name| times.get(name) == Some(&1)));
    pair.compare();
    let is_empty = (0..1000).any(|_| {
        pair.store.drain(&mut 100, &mut drop);
        pair.store.memory() == 0
    });
    assert!(is_empty, "draining frees the index too");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_depth(2, 24)))]

    #[test]
    fn few_groups_agree_with_a_map(first in 0_usize..2000, acts in prop::collection::vec(act(3), 0..25)) {
        agree(good_hash, first, acts);
    }

    #[test]
    fn many_groups_agree_with_a_map(
        first in 0_usize..200,
        acts in prop::collection::vec(act(16_384), 0..25),
    ) {
        agree(good_hash, first, acts);
    }

    #[test]
    fn groups_with_a_poor_hash_agree_with_a_map(
        first in 0_usize..300,
        acts in prop::collection::vec(act(2), 0..8),
    ) {
        agree(poor_hash, first, acts);
    }
}

#[test]
fn the_index_takes_few_bytes_for_a_key_in_large_and_small_groups() {
    for groups in [1, 1000] {
        let mut store: Store<()> = Store::new(Rc::new(CountedPages::default()));
        store.index_groups(group_of);
        let keys = 60_000;
        for number in 0..keys {
            let name = format!("{}:{number}", number % groups).into_bytes();
            store.insert_new(good_hash(&name), &name, 0, NewBody::Int(1), None);
        }
        let bytes = store.groups_memory();
        assert!(bytes <= 6 * keys, "{} bytes for {keys} keys", bytes);
    }
}
