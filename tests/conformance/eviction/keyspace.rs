//! Tests of every eviction policy with the real keyspace.

use super::textbook::{arc, lirs};
use super::traces::skewed;
use dovetail_backends::eviction::POLICIES;
use dovetail_base::{DbIndex, Micros, Now};
use dovetail_dataset::keyspace::evict::{Evicted, Policy};
use dovetail_dataset::keyspace::{Db, ExpireTime, Keyspace};
use dovetail_memory::{HeapPages, NewBody, Store};
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory,
    PolicySettings, Scope, Touch, Victim,
};
use dovetail_tests::setup::{by_depth, cases_by_depth};
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;

const KEYS: u64 = 3000;
/// An expiry time after the end of all tests.
const FAR_MS: u64 = 1 << 42;

fn policy(entry: &'static PolicyEntry, scope: Scope) -> Policy {
    Policy {
        spills: false,
        entry,
        scope,
        settings: PolicySettings::new(entry, 1),
        log_factor: 10,
    }
}

fn keyspace() -> Keyspace {
    let mut keyspace = Keyspace::new(2, 5, Rc::new(HeapPages));
    keyspace.set_touching(true);
    tick(&mut keyspace, 0);
    keyspace
}

fn tick(keyspace: &mut Keyspace, millis: u64) {
    let micros = (1_000_000 + millis) * 1000;
    keyspace.set_now(Now {
        monotonic: Micros(micros),
        unix_us: micros,
    });
}

fn name(nth: u64) -> String {
    format!("key:{nth}")
}

/// Adds a key. Every third one has an expiry time.
fn put(keyspace: &mut Keyspace, nth: u64) {
    let name = name(nth);
    let key = keyspace.key(name.as_bytes());
    let expire_time = if nth.is_multiple_of(3) {
        ExpireTime::At(FAR_MS + nth)
    } else {
        ExpireTime::Clear
    };
    let db = keyspace.db(DbIndex(u32::from(nth.is_multiple_of(5))));
    db.put(&key, 0, NewBody::Bytes(b"something"), expire_time);
}

fn hit(keyspace: &mut Keyspace, nth: u64) -> bool {
    let name = name(nth);
    let key = keyspace.key(name.as_bytes());
    let db = keyspace.db(DbIndex(u32::from(nth.is_multiple_of(5))));
    db.read(&key).is_some()
}

fn len(keyspace: &Keyspace) -> usize {
    keyspace.iter().map(Db::len).sum()
}

fn with_ttl(keyspace: &Keyspace) -> usize {
    let dbs = keyspace.iter();
    dbs.map(Db::with_ttl).sum()
}

/// Evicts at most this many keys; returns how many were evicted.
fn evict(keyspace: &mut Keyspace, most: usize) -> usize {
    let mut gone = 0;
    let mut calls = 0;
    while gone < most {
        match keyspace.evict(&mut 64) {
            Evicted::Key(_) => gone += 1,
            Evicted::OutOfSteps => {}
            Evicted::Nothing => break,
        }
        calls += 1;
        assert!(calls < 200_000, "eviction gets nowhere");
    }
    gone
}

fn all() -> impl Iterator<Item = Policy> {
    POLICIES.iter().flat_map(|entry| {
        let scopes = [Scope::AllKeys, Scope::Volatile];
        let scopes = scopes
            .into_iter()
            .filter(|scope| !entry.volatile_only || *scope == Scope::Volatile);
        scopes.map(|scope| policy(entry, scope))
    })
}

/// Checks that the policy evicts all keys in its scope and no others.
fn assert_drains(keyspace: &mut Keyspace, policy: Policy) {
    let before = len(keyspace);
    let volatile = with_ttl(keyspace);
    let expected = match policy.scope {
        Scope::AllKeys => before,
        Scope::Volatile => volatile,
    };
    let gone = evict(keyspace, usize::MAX);
    assert_eq!(gone, expected, "{} {:?}", policy.entry.name, policy.scope);
    assert_eq!(len(keyspace), before - gone);
    assert!(policy.scope == Scope::AllKeys || with_ttl(keyspace) == 0);
    assert_eq!(keyspace.evict(&mut 64), Evicted::Nothing);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn exactly_the_keys_in_scope_are_evicted() {
    for policy in all() {
        let mut keyspace = keyspace();
        keyspace.set_policy(Some(policy));
        (0..KEYS).for_each(|nth| put(&mut keyspace, nth));
        assert_drains(&mut keyspace, policy);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn keys_older_than_the_policy_are_evicted_too() {
    for policy in all() {
        let mut keyspace = keyspace();
        (0..KEYS).for_each(|nth| put(&mut keyspace, nth));
        keyspace.set_policy(Some(policy));
        assert_drains(&mut keyspace, policy);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_replaced_large_policy_is_destroyed_in_the_background() {
    for policy in cases_by_depth(2, all().filter(|policy| policy.scope == Scope::AllKeys)) {
        let mut keyspace = keyspace();
        keyspace.set_policy(Some(policy));
        (0..20 * KEYS).for_each(|nth| put(&mut keyspace, nth));
        while keyspace.register_keys(1000) {}
        let large = usize::from(policy.entry.enters);
        // With linked lists, the policy of the second database is large too.
        let both = large + usize::from(policy.entry.touch == Touch::Call);
        // A flush also gives away the keys.
        for (what, expected) in [("a flush", large + 1), ("another policy", both)] {
            let before = keyspace.policy_memory().sum();
            match what {
                "a flush" => assert!(keyspace.flush(DbIndex(0)) > 0),
                _ => keyspace.set_policy(None),
            }
            assert!(keyspace.policy_memory().sum() <= before / 4, "{what}");
            let mut given = 0;
            keyspace.offload_discarded(0, &mut |_| given += 1);
            assert_eq!(given, expected, "{} after {what}", policy.entry.name);
            (0..20 * KEYS).for_each(|nth| put(&mut keyspace, nth));
            while keyspace.register_keys(1000) {}
        }
    }
}

#[test]
fn the_cache_works_while_the_policy_changes() {
    let mut keyspace = keyspace();
    let capacity = usize::try_from(KEYS / 3).unwrap();
    let mut state = 9_u64;
    for (iteration, policy) in (0..).zip(all()) {
        keyspace.set_policy(Some(policy));
        while keyspace.register_keys(100) {}
        for nth in 0..by_depth(KEYS / 4, 2 * KEYS) {
            tick(&mut keyspace, iteration * 2 * KEYS + nth);
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let nth = (state >> 33) % KEYS;
            if !hit(&mut keyspace, nth) {
                put(&mut keyspace, nth);
            } else if nth.is_multiple_of(7) {
                let name = name(nth);
                let key = keyspace.key(name.as_bytes());
                keyspace
                    .db(DbIndex(u32::from(nth.is_multiple_of(5))))
                    .remove(&key);
            }
            let over = len(&keyspace).saturating_sub(capacity);
            let gone = evict(&mut keyspace, over);
            let is_empty = policy.scope == Scope::Volatile && with_ttl(&keyspace) == 0;
            assert!(gone == over || is_empty, "{} stalls", policy.entry.name);
        }
        keyspace.swap(DbIndex(0), DbIndex(1));
        keyspace.swap(DbIndex(0), DbIndex(1));
    }
    keyspace.set_policy(None);
    assert_eq!(evict(&mut keyspace, usize::MAX), 0);
}

/// A keyspace with the policy of this name. The tests below use only its first database.
fn keyspace_with(name: &str) -> Keyspace {
    let mut keyspace = keyspace();
    let entry = POLICIES.iter().find(|row| row.name == name);
    keyspace.set_policy(entry.map(|entry| policy(entry, Scope::AllKeys)));
    while keyspace.register_keys(100) {}
    keyspace
}

/// The number of the `nth` key of the first database.
fn in_first(nth: u64) -> u64 {
    5 * nth + 1
}

/// Reads a key, and writes it if it is missing. Then evicts the keys beyond `capacity`.
fn access(keyspace: &mut Keyspace, nth: u64, capacity: usize) -> bool {
    let is_hit = hit(keyspace, in_first(nth));
    if !is_hit {
        put(keyspace, in_first(nth));
        keyspace.register_keys(100);
        evict(keyspace, len(keyspace).saturating_sub(capacity));
    }
    is_hit
}

#[test]
fn recently_used_keys_survive_a_change_of_policy() {
    let has_queues = |policy: &Policy| policy.entry.enters && policy.scope == Scope::AllKeys;
    for policy in all().filter(has_queues) {
        let mut keyspace = keyspace_with("lru");
        let hot_keys =
            |keyspace: &mut Keyspace| (0..100).filter(|&nth| hit(keyspace, in_first(nth))).count();
        (0..1000).for_each(|nth| put(&mut keyspace, in_first(nth)));
        tick(&mut keyspace, 5000);
        assert_eq!(hot_keys(&mut keyspace), 100);

        tick(&mut keyspace, 10_000);
        keyspace.set_policy(Some(policy));
        assert_eq!(evict(&mut keyspace, 750), 750);
        let left = hot_keys(&mut keyspace);
        assert!(left >= 95, "{} keeps {left}", policy.entry.name);
        assert_drains(&mut keyspace, policy);
    }
}

#[test]
fn databases_with_equal_candidates_lose_keys_in_proportion_to_their_sizes() {
    for name in ["random", "sieve"] {
        let mut keyspace = keyspace_with(name);
        (0..1800).for_each(|nth| put(&mut keyspace, in_first(nth)));
        (0..200).for_each(|nth| put(&mut keyspace, 5 * nth));

        assert_eq!(evict(&mut keyspace, 500), 500);
        let left = keyspace.db(DbIndex(1)).len();
        assert!((125..175).contains(&left), "{name} keeps {left}");
    }
}

#[test]
fn arc_and_lirs_have_the_hits_of_the_textbook_in_the_keyspace_too() {
    let trace = skewed(5000, 1);
    // Without a `maxmemory`, LIRS learns the size of the cache at the first eviction.
    for (name, expected) in [
        ("arc", arc(60, &trace)),
        ("lirs", lirs(60, usize::MAX, &trace)),
    ] {
        let mut keyspace = keyspace_with(name);
        // These keys have the same size: their names are equally long, and none has a TTL.
        let hits = trace
            .iter()
            .filter(|&&nth| access(&mut keyspace, 3 * nth + 2001, 60));
        assert_eq!(hits.count(), expected, "{name}");
    }
}

#[test]
fn hit_before_a_key_has_entered_is_not_lost() {
    let mut keyspace = keyspace_with("arc");
    (0..3).for_each(|nth| put(&mut keyspace, in_first(nth)));
    assert!(hit(&mut keyspace, in_first(0)));
    assert_eq!(evict(&mut keyspace, 1), 1);
    assert!(hit(&mut keyspace, in_first(0)) && !hit(&mut keyspace, in_first(1)));
}

/// A full cache of ten popular keys under `tinylfu`, which refuses every key that it has not seen.
fn popular_keys() -> Keyspace {
    let mut keyspace = keyspace_with("tinylfu");
    for nth in (20..22).chain((0..10).cycle().take(150)) {
        access(&mut keyspace, nth, 10);
    }
    keyspace
}

#[test]
fn refused_key_is_stored_and_is_the_next_victim_unless_it_is_used() {
    let mut keyspace = popular_keys();
    for nth in [100, 101] {
        put(&mut keyspace, in_first(nth));
    }
    keyspace.register_keys(100);
    assert!(hit(&mut keyspace, in_first(100)));
    assert_eq!((len(&keyspace), evict(&mut keyspace, 1)), (12, 1));
    assert!(!hit(&mut keyspace, in_first(101)));
    assert!(
        (0..10)
            .chain([100])
            .all(|nth| hit(&mut keyspace, in_first(nth)))
    );
}

/// Evicts the oldest key, and admits none.
struct Closed(VecDeque<Locator>);

impl EvictionPolicy for Closed {
    fn admit(&mut self, _: Candidate, _: &mut dyn Candidates) -> bool {
        false
    }

    fn enter(&mut self, new: Candidate) -> u16 {
        self.0.push_back(new.key);
        0
    }

    fn pick(&mut self, _: &mut dyn Candidates, _: &mut u32) -> Pick {
        let oldest = self.0.pop_front();
        oldest.map_or(Pick::Nothing, |key| Pick::Victim(Victim { key, rank: 0 }))
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory::default()
    }
}

static CLOSED: PolicyEntry =
    PolicyEntry::new("closed", |_| Box::new(Closed(VecDeque::new()))).admits();

#[test]
fn refused_keys_enter_if_many_wait_because_their_memory_is_not_needed() {
    let mut keyspace = keyspace();
    keyspace.set_policy(Some(policy(&CLOSED, Scope::AllKeys)));
    for nth in 0..20 {
        access(&mut keyspace, nth, 10);
    }
    assert!((1..11).all(|nth| hit(&mut keyspace, in_first(nth))));
    for nth in 100..100 + KEYS {
        put(&mut keyspace, in_first(nth));
        keyspace.register_keys(100);
    }
    assert_eq!(evict(&mut keyspace, 10), 10);
    assert!((100..100 + KEYS).all(|nth| hit(&mut keyspace, in_first(nth))));
}

/// The numbers of two keys of the first database that have a TTL and share a locator.
fn colliding_keys() -> [u64; 2] {
    let keyspace = keyspace();
    let mut seen = HashMap::new();
    let mut numbers = (0..).map(|nth| 15 * nth + 3);
    let pair = numbers.find_map(|nth| {
        let locator = Store::<()>::locator(keyspace.key(name(nth).as_bytes()).hash);
        Some([seen.insert(locator, nth)?, nth])
    });
    pair.expect("locators are finite")
}

#[test]
fn key_that_shares_its_locator_is_evicted_after_the_other_has_left() {
    let pair = colliding_keys();
    // These may keep an old key for long: they prefer it to new keys that are not more popular.
    let keeps_old = ["lirs", "tinylfu", "wtinylfu", "2q"];
    for policy in all().filter(|it| it.entry.enters && !keeps_old.contains(&it.entry.name)) {
        for way in ["evict", "delete", "persist"] {
            let mut keyspace = keyspace();
            keyspace.set_policy(Some(policy));
            for nth in pair {
                put(&mut keyspace, nth);
                while keyspace.register_keys(100) {}
            }
            let names = pair.map(name);
            let [first, second] = names.each_ref().map(|it| keyspace.key(it.as_bytes()));
            match way {
                "delete" => assert!(keyspace.db(DbIndex(0)).remove(&first)),
                "persist" => assert!(keyspace.db(DbIndex(0)).set_expire_time(&first, None)),
                _ => {}
            }
            // Each key is read again, so that ARC and S3-FIFO evict from both of their lists.
            for nth in 0..200 {
                tick(&mut keyspace, 1 + nth);
                put(&mut keyspace, 15 * nth + 6);
                keyspace.register_keys(100);
                let over = len(&keyspace).saturating_sub(10);
                evict(&mut keyspace, over);
                for _ in 0..3 {
                    hit(&mut keyspace, 15 * nth + 6);
                }
            }
            let db = keyspace.db(DbIndex(0));
            let is_gone =
                db.peek(&second).is_none() && (way == "persist" || db.peek(&first).is_none());
            assert!(is_gone, "{} {:?}, {way}", policy.entry.name, policy.scope);
        }
    }
}

#[test]
fn access_that_gives_a_key_its_first_ttl_is_no_hit() {
    for overwrites in [false, true] {
        let mut keyspace = keyspace();
        let arc = POLICIES.iter().find(|row| row.name == "arc");
        keyspace.set_policy(arc.map(|entry| policy(entry, Scope::Volatile)));
        put(&mut keyspace, 1);
        while keyspace.register_keys(100) {}
        let name = name(1);
        let key = keyspace.key(name.as_bytes());
        let db = keyspace.db(DbIndex(0));
        if overwrites {
            db.put(&key, 0, NewBody::Bytes(b"other"), ExpireTime::At(FAR_MS));
        } else {
            assert!(db.set_expire_time(&key, Some(FAR_MS)));
        }
        for nth in [3, 6, 9] {
            put(&mut keyspace, nth);
        }
        assert_eq!(evict(&mut keyspace, 1), 1);
        assert!(!hit(&mut keyspace, 1), "the oldest key of T1 is evicted");
    }
}

#[test]
fn refused_key_is_evicted_before_a_candidate_that_has_lost_to_another_database() {
    let mut keyspace = keyspace();
    let tinylfu = POLICIES.iter().find(|row| row.name == "tinylfu");
    keyspace.set_policy(tinylfu.map(|entry| policy(entry, Scope::AllKeys)));
    // Key 1 goes first, then key 5 of the second database. Key 2 has lost to it, and stays the candidate.
    for (secs, nth) in (0..).zip([1, 5, 2, 3, 10]) {
        tick(&mut keyspace, 1000 * secs);
        put(&mut keyspace, nth);
        while keyspace.register_keys(100) {}
    }
    assert_eq!(evict(&mut keyspace, 2), 2);
    // The first new key makes the policy allocate its sketch. The second is less popular than key 3.
    put(&mut keyspace, 4);
    keyspace.register_keys(100);
    assert!((0..5).all(|_| hit(&mut keyspace, 3)));
    assert!(hit(&mut keyspace, 4) && hit(&mut keyspace, 4));
    put(&mut keyspace, 6);
    assert_eq!(evict(&mut keyspace, 1), 1);
    assert!(!hit(&mut keyspace, 6));
    assert_eq!(evict(&mut keyspace, 1), 1);
    assert!(!hit(&mut keyspace, 2), "the candidate is next");
}
