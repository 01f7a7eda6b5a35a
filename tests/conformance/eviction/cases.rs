//! The rules of the trait for eviction policies, one case each.

use super::model::PolicyFixture;
use super::traces;
use dovetail_seam::eviction::{Locator, PolicyEntry, PolicyMemory, Scope};
use dovetail_tests::setup::{by_depth, is_long};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::HashSet;

/// The allowed average number of steps per victim, and the number that each hit may add, because a policy
/// visits used keys again.
const LOOKS_PER_VICTIM: u64 = 16;
const LOOKS_PER_HIT: u64 = 4;
/// The allowed number of steps for one-time work.
const LOOKS_BESIDE: u64 = 4096;

fn filled(row: PolicyEntry, keys: u64) -> PolicyFixture {
    let mut fixture = PolicyFixture::new(row);
    fixture.set_capacity(keys);
    (0..keys).for_each(|id| fixture.insert(id));
    fixture
}

fn assert_few_steps(fixture: &PolicyFixture, victims: u64, hits: u64) {
    let most = victims * LOOKS_PER_VICTIM + hits * LOOKS_PER_HIT + LOOKS_BESIDE;
    assert!(
        fixture.steps_used <= most,
        "`pick` took {} steps for {victims} victims after {hits} hits. The limit is {most}: {LOOKS_PER_VICTIM} per \
         victim, {LOOKS_PER_HIT} per hit, and {LOOKS_BESIDE} once. Cap the hit counters, and continue each search \
         where the last one stopped.",
        fixture.steps_used
    );
}

/// Checks that two runs have evicted the same keys in the same order.
fn assert_same_victims(expected: &[u64], found: &[u64], cause: &str, remedy: &str) {
    let same = expected
        .iter()
        .zip(found)
        .take_while(|(one, other)| one == other)
        .count();
    assert!(
        expected == found,
        "{cause} must not change the victims, but victim {same} is key {:?} instead of {:?}. {remedy} Take random \
         numbers only from `PolicySettings::seed`, and do not iterate over a `HashMap`.",
        found.get(same),
        expected.get(same)
    );
}

pub fn no_victim_is_named_exactly_when_all_keys_are_gone(row: PolicyEntry) {
    let mut fixture = PolicyFixture::new(row);
    assert_eq!(fixture.evict(), None);
    (0..500).for_each(|id| fixture.insert(id));
    let gone: HashSet<u64> = fixture.drain().into_iter().collect();
    assert_eq!(gone.len(), 500);
    fixture.insert(7);
    assert_eq!(fixture.drain(), [7]);
}

pub fn a_named_victim_that_stays_must_be_added_again(row: PolicyEntry) {
    let mut fixture = filled(row, 300);
    if !fixture.row.enters {
        // The policy remembers nothing about named victims.
        return;
    }
    let named: HashSet<u64> = (0..300).filter_map(|_| fixture.pick()).collect();
    assert!(
        named.len() == 300,
        "300 calls of `pick` must return 300 different keys, but returned {}. Remove a victim from your lists \
         before you return it: the engine does not call `remove` for it.",
        named.len()
    );

    (0..20).for_each(|id| fixture.enter(id));
    let again: HashSet<u64> = (0..20).filter_map(|_| fixture.pick()).collect();
    assert!(
        again == (0..20).collect(),
        "The keys 0 to 19 entered again after they were picked, and must be the next victims, but those were \
         {again:?}. Track each key that enters, even if you remember it as a ghost."
    );
}

pub fn steps_per_eviction_are_limited_if_all_keys_are_hot(row: PolicyEntry) {
    const KEYS: u64 = 2000;
    let uses = by_depth(5, 20);
    let mut fixture = filled(row, KEYS);
    for _ in 0..uses {
        (0..KEYS).for_each(|id| assert!(fixture.hit(id)));
    }
    fixture.evict();
    assert_few_steps(&fixture, 1, KEYS);
    assert_eq!(fixture.drain().len() as u64, KEYS - 1);
    // Of many uses since the last visit only the first few count.
    assert_few_steps(&fixture, KEYS, KEYS);
}

pub fn steps_per_eviction_are_limited_if_hot_keys_stay_hot(row: PolicyEntry) {
    const KEYS: u64 = 1000;
    let mut fixture = filled(row, KEYS);
    let mut random = SmallRng::seed_from_u64(3);
    let mut hits = 0;
    for next in KEYS..4 * KEYS {
        for _ in 0..by_depth(3, 10) {
            hits += u64::from(fixture.hit(random.random_range(0..next)));
        }
        fixture.evict();
        fixture.insert(next);
    }
    assert_few_steps(&fixture, 3 * KEYS, hits);
}

pub fn the_step_limit_does_not_change_the_victims(row: PolicyEntry) {
    let trace = traces::skewed(4000, 11);
    let all = [1, 7, 1000].map(|steps| {
        let mut fixture = PolicyFixture::new(row);
        fixture.steps = steps;
        let mut gone = Vec::new();
        for &id in &trace {
            fixture.access(id, 60, &mut gone);
        }
        gone.extend(fixture.drain());
        gone
    });
    assert!(all[0].len() > 500);
    for (steps, victims) in [(1, &all[0]), (7, &all[1])] {
        let cause = format!("A budget of {steps} steps instead of 1000");
        let remedy = "Check the budget before you take a key from a list, and keep the state of the search in the policy.";
        assert_same_victims(&all[2], victims, &cause, remedy);
    }
}

/// Adds, uses, changes and deletes random keys. In the end the policy must name every key in scope exactly
/// once.
fn disordered(row: PolicyEntry, scope: Scope, sharers: u64, seed: u64) {
    const NAMES: u64 = 400;
    let mut fixture = PolicyFixture::with(row, scope);
    fixture.share_names(sharers);
    fixture.set_capacity(NAMES * 2000);
    let mut random = SmallRng::seed_from_u64(seed);
    for _ in 0..by_depth(1_500, 20_000) {
        let id = random.random_range(0..NAMES);
        let expire_time = random
            .random_bool(0.5)
            .then(|| random.random_range(1..1000));
        match random.random_range(0..10) {
            _ if !fixture.cache.holds(id) => {
                let bytes = random.random_range(1..5000);
                fixture.insert_with(id, bytes, expire_time);
            }
            0 => fixture.delete(id),
            1 => fixture.set_expire_time(id, expire_time),
            2 => fixture.enter(id),
            3 | 4 => {
                // The fixture asserts that every named victim exists and is in scope.
                fixture.evict();
            }
            _ => assert!(fixture.hit(id)),
        }
        fixture.advance_time(random.random_range(0..100));
    }
    let left: HashSet<u64> = (0..NAMES)
        .filter(|&id| fixture.cache.holds(id))
        .filter(|&id| scope == Scope::AllKeys || fixture.has_ttl(id))
        .collect();
    let gone: HashSet<u64> = fixture.drain().into_iter().collect();
    assert_eq!(gone, left);
}

pub fn deleted_and_changed_keys_do_no_harm(row: PolicyEntry) {
    for seed in 1..by_depth(2, 4) {
        disordered(row, Scope::Volatile, 1, seed);
        if !row.volatile_only {
            disordered(row, Scope::AllKeys, 1, seed);
        }
    }
}

pub fn keys_with_the_same_hash_are_all_evicted(row: PolicyEntry) {
    for seed in 1..by_depth(2, 4) {
        disordered(row, Scope::Volatile, 3, seed);
        if !row.volatile_only {
            disordered(row, Scope::AllKeys, 2, seed);
        }
    }
}

pub fn adding_a_key_twice_equals_adding_it_once(row: PolicyEntry) {
    let mut fixture = filled(row, 300);
    (0..300).step_by(2).for_each(|id| fixture.enter(id));
    (0..300).step_by(3).for_each(|id| fixture.enter(id));
    let gone = fixture.drain();
    assert_eq!(gone.len(), 300);
    assert_eq!(gone.into_iter().collect::<HashSet<_>>().len(), 300);
}

pub fn hits_of_keys_that_have_not_entered_are_ignored(row: PolicyEntry) {
    let all = [0, 5000].map(|strangers| {
        let mut fixture = filled(row, 300);
        for stranger in (1..=strangers).map(Locator::from_bits) {
            fixture.policy.hit(stranger);
            if row.removes {
                fixture.policy.remove(stranger);
            }
        }
        fixture.drain()
    });
    let remedy = "Return from `hit` and `remove` at once if you have no entry for the key.";
    assert_same_victims(&all[0], &all[1], "Calls for unknown keys", remedy);
}

/// A server only estimates the capacity. The fixture checks that there is a victim as long as there is a key.
pub fn victims_are_found_whatever_the_capacity(row: PolicyEntry) {
    let mut fixture = PolicyFixture::new(row);
    let capacities = [1 << 50, 0, 1, 50, 1 << 50];
    for (capacity, seed) in capacities.into_iter().zip(1..) {
        fixture.set_capacity(capacity);
        for id in traces::skewed(500, seed) {
            if !fixture.hit(id) {
                fixture.insert(id);
            }
            if fixture.cache.len() > 50 {
                fixture.evict();
            }
        }
    }
    assert_eq!(fixture.drain().len(), 50);
}

pub fn a_refused_key_may_enter_later(row: PolicyEntry) {
    assert!(
        row.enters || !row.admits,
        "`admits` needs `enters`. Call `.admits()`, which sets both."
    );
    let mut fixture = filled(row, 300);
    for id in (300..600).filter(|_| row.admits) {
        fixture.hit(id - 300);
        if !fixture.offer(id) {
            fixture.insert(id);
        }
    }
    let keys = fixture.cache.len();
    assert_eq!(fixture.drain().len(), keys);
}

/// Each database has a policy of its own, and their memory counts towards `maxmemory`.
pub fn an_empty_database_costs_next_to_nothing(row: PolicyEntry) {
    let mut fixture = PolicyFixture::new(row);
    fixture.tidy(1000);
    let bytes = fixture.policy.memory().sum();
    assert!(
        bytes < 1024,
        "The policy of an empty database takes {bytes} bytes; the limit is 1024. Allocate when the first key enters, \
         not in the constructor or in `set_capacity`."
    );
}

/// The memory that a policy may use for a thousand keys, and for small tables that it never shrinks.
const FOR_A_THOUSAND: usize = 128 * 1024;

fn assert_small(fixture: &PolicyFixture) {
    let memory = fixture.policy.memory();
    assert!(
        memory.sum() < FOR_A_THOUSAND,
        "The policy takes {} bytes for 1000 keys that are often deleted; the limit is {FOR_A_THOUSAND} ({memory:?}). \
         Declare `.removes()` and free the key's entries in `remove`, or drop the entries of deleted keys in `tidy`. \
         Limit the ghost lists too.",
        memory.sum()
    );
}

pub fn memory_stays_limited_while_keys_come_and_go(row: PolicyEntry) {
    const ALIVE: u64 = 1000;
    let mut fixture = filled(row, ALIVE);
    // Even in a quick run, a policy that keeps one word for each deleted key exceeds the limit.
    let keys = if is_long() {
        1_000_000
    } else {
        by_depth(20_000, 200_000)
    };
    for id in ALIVE..keys {
        fixture.delete(id - ALIVE);
        fixture.insert(id);
        if id % 5000 == 0 {
            assert_small(&fixture);
        }
    }
    assert_small(&fixture);
    assert_eq!(fixture.drain().len() as u64, ALIVE);
}

pub fn memory_stays_limited_while_the_same_keys_return(row: PolicyEntry) {
    const ALIVE: u64 = 1000;
    let mut fixture = filled(row, ALIVE);
    let mut random = SmallRng::seed_from_u64(5);
    let iterations = if is_long() {
        300_000
    } else {
        by_depth(18_000, 100_000)
    };
    for iteration in 0..iterations {
        let id = random.random_range(0..ALIVE);
        // The policy visits some of the hot keys and keeps them.
        fixture.hit(random.random_range(0..ALIVE));
        fixture.delete(id);
        fixture.insert(id);
        if iteration % 100 == 0 {
            let gone = fixture.evict().unwrap();
            fixture.insert(gone);
        }
        if iteration % 5000 == 0 {
            assert_small(&fixture);
        }
    }
    assert_small(&fixture);
    assert_eq!(fixture.drain().len() as u64, ALIVE);
}

pub fn memory_is_released_even_if_no_key_is_added(row: PolicyEntry) {
    const ALIVE: u64 = 1000;
    let keys = by_depth(36, 100) * ALIVE;
    let inserts = keys + by_depth(ALIVE, keys);
    let mut fixture = filled(row, keys);
    for id in keys..inserts {
        fixture.evict();
        fixture.insert(id);
    }
    let left: Vec<u64> = (0..inserts).filter(|&id| fixture.cache.holds(id)).collect();
    let (gone, alive) = left.split_at((keys - ALIVE).try_into().unwrap());
    gone.iter().for_each(|&id| fixture.delete(id));
    for _ in 0..by_depth(300, 1000) {
        fixture.tidy(1000);
    }
    // A table shrinks only when it is several times too large.
    let held = fixture.policy.memory().sum();
    let most = 2 * FOR_A_THOUSAND;
    assert!(
        held < most,
        "The policy still takes {held} bytes after all but {ALIVE} of {keys} keys were deleted; the limit is {most}. \
         In `tidy`, shorten the ghost lists to the number of keys that are left, and call `shrink_to_fit` on \
         collections that are less than a quarter full. The collections of `kit` shrink by themselves."
    );
    assert_eq!(fixture.drain().len(), alive.len());
}

pub fn ghosts_of_tiny_keys_do_not_displace_large_values(row: PolicyEntry) {
    const LARGE_KEYS: u64 = 50;
    const LARGE_BYTES: u32 = 10_000;
    const TINY_BYTES: u32 = 32;
    const CAPACITY: u64 = 510_000;
    let bytes_of = |id| {
        if id < LARGE_KEYS {
            LARGE_BYTES
        } else {
            TINY_BYTES
        }
    };
    let mut fixture = PolicyFixture::new(row);
    fixture.set_capacity(CAPACITY);

    // The large values are hot, and each tiny key is used once.
    let mut held = 0;
    for id in (LARGE_KEYS..16_000).flat_map(|tiny| [tiny % LARGE_KEYS, tiny]) {
        if !fixture.hit(id) {
            let expire_time = row.volatile_only.then_some(u64::MAX - id);
            fixture.insert_with(id, bytes_of(id), expire_time);
            held += u64::from(bytes_of(id));
        }
        while held > CAPACITY {
            held -= u64::from(bytes_of(fixture.evict().unwrap()));
        }
    }

    let ghosts = fixture.policy.memory().ghosts as u64;
    let most = CAPACITY / 8 + (fixture.cache.len() * BYTES_PER_KEY) as u64;
    assert!(
        ghosts <= most,
        "Ghost entries take {ghosts} bytes in a cache of {CAPACITY} bytes; the limit is {most}. Limit their number \
         as well as the sizes of their keys: call `Lists::limit_ghost_memory` or `Ghosts::limit_memory`."
    );
}

/// The size of the cache in [`memory_of_full_cache`].
pub(super) const FULL_CACHE_KEYS: usize = 20_000;
/// The bytes that a policy may use per cached key, and again for ghost entries and counters. That is enough for a
/// `HashMap` and a `BTreeMap`.
const BYTES_PER_KEY: usize = 128;

/// The memory of a policy after many evictions.
pub(super) fn memory_of_full_cache(row: PolicyEntry) -> PolicyMemory {
    const KEYS: usize = FULL_CACHE_KEYS;
    let mut fixture = PolicyFixture::new(row);
    let trace = traces::zipf(200_000, by_depth(80_000, 400_000), 2);
    let mut gone = Vec::new();
    for &id in &trace {
        fixture.access(id, KEYS, &mut gone);
    }
    assert!(
        gone.len() > by_depth(KEYS / 10, 2 * KEYS),
        "{} went",
        gone.len()
    );
    fixture.policy.memory()
}

pub fn memory_per_key_and_per_remembered_key_is_limited(row: PolicyEntry) {
    assert_memory_per_key(memory_of_full_cache(row), BYTES_PER_KEY, BYTES_PER_KEY);
}

/// Checks the result of [`memory_of_full_cache`] against limits in bytes per cached key.
pub(super) fn assert_memory_per_key(
    memory: PolicyMemory,
    for_residents: usize,
    for_history: usize,
) {
    let per_key = memory.residents.div_ceil(FULL_CACHE_KEYS);
    assert!(
        per_key <= for_residents,
        "The policy takes {per_key} bytes per cached key; the limit is {for_residents}. Store less for each key, or \
         use `kit::Queues` (8 bytes) or `kit::Lists` (28 bytes)."
    );

    let per_key = (memory.ghosts + memory.sketch).div_ceil(FULL_CACHE_KEYS);
    assert!(
        per_key <= for_history,
        "Ghost entries and sketches take {per_key} bytes per cached key; the limit is {for_history}. Remember fewer \
         evicted keys, or use `kit::Ghosts` (7 bytes)."
    );
}
