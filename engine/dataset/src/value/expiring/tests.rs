//! Compares collections with TTLs in both encodings with a plain map, while time passes.

use super::editor::RECORD_TTLS_MAX;
use super::{Expired, KeptExpireTime, each, earliest, edit, expire_time_of, hidden_len, is_hollow};
use crate::value::hash::{self, HashRef, Limits};
use crate::value::set::{self, SetRef};
use crate::value::{ElementHasher, Value, check, encoding_of, object_in_memory, with_text};
use dovetail_memory::{DueInside, HeapPages, Lookup, Store};
use dovetail_test_depth::by_depth;
use proptest::prelude::*;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

type Name = Vec<u8>;

#[derive(Clone, Debug)]
enum Step {
    Set(Name, Name, bool),
    Remove(Name),
    ExpireTime(Name, Option<u64>),
    Wait(u64),
    TakeDue(usize),
}

fn name() -> impl Strategy<Value = Name> {
    (0_u32..12).prop_map(|number| match number {
        0..6 => number.to_string().into_bytes(),
        _ => format!("name {number}").into_bytes(),
    })
}

/// Mostly short. A few long ones make a packed table, and several of those a real one.
fn value() -> impl Strategy<Value = Name> {
    prop_oneof![8 => name(), 1 => Just(vec![b'v'; 100]), 1 => Just(vec![b'v'; 1500])]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (name(), value(), any::<bool>()).prop_map(|(name, value, keeps)| Step::Set(name, value, keeps)),
        1 => name().prop_map(Step::Remove),
        5 => (name(), prop::option::of(1_u64..60)).prop_map(|(name, after)| Step::ExpireTime(name, after)),
        2 => (1_u64..30).prop_map(Step::Wait),
        1 => (1_usize..4).prop_map(Step::TakeDue),
    ]
}

/// A hash under the key "k", and the clock of its store.
struct Rig {
    store: Store<Value>,
    clock: Rc<Cell<u64>>,
    limits: Limits,
    /// Values and expire times, also of fields that have expired.
    model: BTreeMap<Name, (Name, Option<u64>)>,
}

impl Rig {
    fn new(entries: usize) -> Self {
        let clock = Rc::new(Cell::new(1000));
        let mut store = Store::new(Rc::new(HeapPages));
        store.set_clock(Rc::clone(&clock));
        let limits = Limits {
            entries,
            value_bytes: 30,
            hasher: ElementHasher::new(5),
        };
        let model = BTreeMap::new();
        Self {
            store,
            clock,
            limits,
            model,
        }
    }

    fn is_live(&self, name: &Name) -> bool {
        let now = self.clock.get();
        let found = self.model.get(name);
        found.is_some_and(|(_, expire_time)| expire_time.is_none_or(|at| at > now))
    }

    fn run(&mut self, step: Step) {
        let now = self.clock.get();
        let limits = self.limits.clone();
        match step {
            Step::Wait(millis) => self.clock.set(now + millis),
            Step::Set(name, value, keeps) => self.set(name, value, keeps),
            Step::Remove(name) => {
                let was_live = self.is_live(&name);
                self.model.remove(&name);
                if let Some(mut entry) = self.store.find_mut(1, b"k") {
                    assert_eq!(hash::remove(&mut entry, &name), was_live);
                }
            }
            Step::ExpireTime(name, after) if self.is_live(&name) => {
                let expire_time = after.map(|after| now + after);
                self.model.get_mut(&name).unwrap().1 = expire_time;
                let mut entry = self.store.find_mut(1, b"k").unwrap();
                edit(&mut entry, |hash| {
                    hash.set_expire_time(&name, expire_time, &limits)
                });
            }
            Step::ExpireTime(..) => {}
            Step::TakeDue(most) => self.take_due(most),
        }
        if self.model.is_empty()
            && let Some(entry) = self.store.find_mut(1, b"k")
        {
            drop(entry.remove());
        }
    }

    fn set(&mut self, name: Name, value: Name, keeps: bool) {
        let is_new = !self.is_live(&name);
        let kept = if keeps && !is_new {
            self.model[&name].1
        } else {
            None
        };
        self.model.insert(name.clone(), (value.clone(), kept));
        match self.store.entry(1, b"k") {
            Lookup::Vacant(vacant) => {
                hash::create(vacant, [&name[..], &value[..]].into_iter(), &self.limits);
            }
            Lookup::Occupied(mut entry) => {
                let kept = if keeps {
                    KeptExpireTime::Yes
                } else {
                    KeptExpireTime::No
                };
                let added = edit(&mut entry, |hash| {
                    hash.set(&name, &value, kept, &self.limits)
                });
                assert_eq!(added, is_new);
            }
        }
    }

    /// Removes expired fields as the keyspace does.
    fn take_due(&mut self, most: usize) {
        let now = self.clock.get();
        let found = self.store.due_inside(now, &mut 1000, earliest);
        let DueInside::Found(mut entry) = found else {
            assert!(
                self.model.keys().all(|name| self.is_live(name)),
                "a field is overdue"
            );
            return;
        };
        let mut taken = Vec::new();
        super::take_due(&mut entry, most, &mut |field| taken.push(field.to_vec()));
        super::note_stored(&mut entry);
        assert!(!taken.is_empty() && taken.len() <= most);
        for name in taken {
            let (_, expire_time) = self.model.remove(&name).unwrap();
            assert!(expire_time.is_some_and(|at| at <= now));
        }
    }

    fn check(&self) {
        self.store.check_inside(earliest);
        let Some(entry) = self.store.find(1, b"k") else {
            assert!(self.model.is_empty());
            return;
        };
        check(entry);
        let live: BTreeMap<&Name, &Name> = self
            .model
            .iter()
            .filter(|(name, _)| self.is_live(name))
            .map(|(name, (value, _))| (name, value))
            .collect();
        assert_eq!(hidden_len(entry), self.model.len() - live.len());
        assert_eq!(is_hollow(entry), live.is_empty());
        let hash = HashRef::of(entry).unwrap();
        assert_eq!(hash.len(), live.len());
        let mut seen = BTreeMap::new();
        hash.for_each(|field, value| {
            let field = with_text(field, <[u8]>::to_vec);
            seen.insert(field, with_text(value, <[u8]>::to_vec));
        });
        assert!(
            seen.iter()
                .eq(live.iter().map(|(name, value)| (*name, *value)))
        );
        for (name, (_, expire_time)) in &self.model {
            let shown = self.is_live(name).then_some(*expire_time);
            assert_eq!(expire_time_of(entry, name), shown);
            assert_eq!(hash.get(name).is_some(), shown.is_some());
        }
        let mut drawn = 0;
        hash.sample_distinct(live.len(), &mut || 77, |_, _| drawn += 1);
        assert_eq!(drawn, live.len());
        let sampled = hash.sample(&mut || 1 << 60);
        assert_eq!(sampled.is_some(), !live.is_empty());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_depth(16, 256)))]

    #[test]
    fn a_hash_with_ttls_behaves_like_a_map(
        steps in proptest::collection::vec(step(), 1..80),
        entries in 1_usize..20,
    ) {
        let mut rig = Rig::new(entries);
        for step in steps {
            rig.run(step);
            rig.check();
        }
    }
}

#[test]
fn a_small_collection_stays_small_and_its_first_expire_time_takes_ten_bytes() {
    let mut rig = Rig::new(10);
    for number in 0..5 {
        rig.run(Step::Set(vec![b'a' + number], b"value".to_vec(), false));
    }
    let bytes = |rig: &Rig| match rig.store.find(1, b"k").unwrap().body() {
        dovetail_memory::Body::Bytes(bytes) => bytes.len(),
        _ => panic!("the hash has left its record"),
    };
    let before = bytes(&rig);
    rig.run(Step::ExpireTime(b"a".to_vec(), Some(50)));
    assert_eq!(bytes(&rig), before + 10);
    assert_eq!(encoding_of(rig.store.find(1, b"k").unwrap()), "listpackex");
    rig.run(Step::ExpireTime(b"a".to_vec(), None));
    assert_eq!(bytes(&rig), before);
    assert_eq!(encoding_of(rig.store.find(1, b"k").unwrap()), "listpack");
}

#[test]
fn a_small_table_stays_in_its_record_with_and_without_ttls() {
    let form = |rig: &Rig| {
        let entry = rig.store.find(1, b"k").unwrap();
        (encoding_of(entry), object_in_memory(entry).is_none())
    };
    let mut rig = Rig::new(10);
    rig.run(Step::Set(b"a".to_vec(), vec![b'v'; 100], false));
    assert_eq!(form(&rig), ("hashtable", true));

    for (last, is_in_record) in [
        (Step::ExpireTime(b"a".to_vec(), None), true),
        (Step::Set(b"b".to_vec(), vec![b'v'; 5000], false), false),
    ] {
        rig.run(Step::ExpireTime(b"a".to_vec(), Some(50)));
        assert_eq!(form(&rig), ("hashtable", true));
        rig.run(last);
        assert_eq!(form(&rig), ("hashtable", is_in_record));
        rig.check();
    }
}

#[test]
fn a_table_with_many_fields_leaves_its_record_with_its_last_ttl() {
    let is_in_record = |rig: &Rig| object_in_memory(rig.store.find(1, b"k").unwrap()).is_none();
    let mut rig = Rig::new(100);
    rig.run(Step::Set(b"a".to_vec(), vec![b'v'; 100], false));
    rig.run(Step::ExpireTime(b"a".to_vec(), Some(50)));
    for number in 0..hash::TABLE_FIELDS_MAX {
        rig.run(Step::Set(number.to_string().into(), Vec::new(), false));
    }
    assert!(is_in_record(&rig));

    rig.run(Step::ExpireTime(b"a".to_vec(), None));
    assert!(!is_in_record(&rig));
    rig.check();
}

#[test]
fn many_ttls_make_a_table_that_has_the_encodings_of_a_listpack() {
    let form = |rig: &Rig| {
        rig.check();
        let entry = rig.store.find(1, b"k").unwrap();
        (encoding_of(entry), object_in_memory(entry).is_none())
    };
    let names = || (0..=RECORD_TTLS_MAX).map(|number| number.to_string().into_bytes());
    for (name, value_bytes, with_ttls, without_ttls) in [
        (b"0", 1, "listpackex", ("listpack", true)),
        (b"0", 100, "hashtable", ("hashtable", false)),
        (b"x", 1, "hashtable", ("hashtable", false)),
    ] {
        let mut rig = Rig::new(names().count());
        for (before, name) in names().enumerate() {
            rig.run(Step::Set(name.clone(), Vec::new(), false));
            rig.run(Step::ExpireTime(name, Some(50)));
            assert_eq!(form(&rig), ("listpackex", before < RECORD_TTLS_MAX));
        }

        rig.run(Step::Set(name.to_vec(), vec![b'v'; value_bytes], true));
        for name in names() {
            assert_eq!(form(&rig), (with_ttls, false));
            rig.run(Step::ExpireTime(name, None));
        }
        assert_eq!(form(&rig), without_ttls);
    }
}

#[test]
fn a_few_random_fields_of_a_large_hash_need_no_pass_over_all() {
    let mut rig = Rig::new(1);
    let name = |number: u32| number.to_string().into_bytes();
    for number in 0..1000 {
        rig.run(Step::Set(name(number), Vec::new(), false));
        // Half of them expire.
        rig.run(Step::ExpireTime(name(number), (number < 500).then_some(5)));
    }
    rig.run(Step::Wait(5));
    let hash = HashRef::of(rig.store.find(1, b"k").unwrap()).unwrap();
    let mut rng = dovetail_base::rng::Rng::new(1);
    let mut draws = 0;
    let mut drawn = BTreeSet::new();
    let mut random = || {
        draws += 1;
        rng.bits()
    };
    hash.sample_distinct(10, &mut random, |field, _| {
        assert!(drawn.insert(with_text(field, <[u8]>::to_vec)));
    });
    assert!(draws < 400, "a pass needs 500");
    assert!(drawn.len() == 10 && drawn.iter().all(|field| rig.is_live(field)));
    // If nearly all have expired, each random number finds a field after the first pass.
    for number in 501..1000 {
        rig.run(Step::ExpireTime(name(number), Some(5)));
    }
    rig.run(Step::Wait(5));
    let hash = HashRef::of(rig.store.find(1, b"k").unwrap()).unwrap();
    let HashRef::Live(view) = hash else {
        panic!("fields have expired");
    };
    let mut draws = 0;
    let mut all = Vec::new();
    let mut random = || {
        draws += 1;
        rng.bits()
    };
    for _ in 0..1000 {
        let (field, _) = view.sample(&mut all, &mut random).unwrap();
        assert_eq!(with_text(field, <[u8]>::to_vec), b"500");
    }
    assert!(draws < 4000, "{draws} random numbers");
}

#[test]
fn an_intset_can_have_expire_times() {
    let clock = Rc::new(Cell::new(10));
    let mut store: Store<Value> = Store::new(Rc::new(HeapPages));
    store.set_clock(Rc::clone(&clock));
    let limits = set::Limits {
        ints: 10,
        entries: 5,
        value_bytes: 10,
        hasher: ElementHasher::new(1),
    };
    let Lookup::Vacant(vacant) = store.entry(1, b"k") else {
        panic!("the store is empty");
    };
    set::create(
        vacant,
        [b"1", b"2", b"3"].into_iter().map(|name| &name[..]),
        &limits,
    );
    let mut entry = store.find_mut(1, b"k").unwrap();
    set::prepare_for_expire_times(&mut entry, &limits);
    let of_pack = limits.of_listpack();
    edit(&mut entry, |set| {
        set.set_expire_time(b"2", Some(20), &of_pack)
    });
    clock.set(20);
    let set = SetRef::of(store.find(1, b"k").unwrap()).unwrap();
    assert_eq!(set.len(), 2);
    assert!(set.contains(b"1") && !set.contains(b"2"));
    let mut all = 0;
    each(
        store.find(1, b"k").unwrap(),
        Expired::Included,
        |_, _, _| all += 1,
    );
    assert_eq!(all, 3);
}
