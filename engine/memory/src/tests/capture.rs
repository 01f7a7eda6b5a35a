//! A capture shows the records of its instant, whatever happens to the store meanwhile.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::{hash, key, mixed, new_store, put, remove};
use crate::{Among, Body, Capture, EntryRef, Lookup, NewBody, Store};

/// Key, value and expire time of a record.
type Item = (Vec<u8>, (i64, Option<u64>));
/// Those of all records, by key.
type Items = BTreeMap<Vec<u8>, (i64, Option<u64>)>;

/// How many parts a long record has.
const PARTS: usize = 3;

#[derive(Default)]
struct Shown {
    items: RefCell<Items>,
    /// A long record of which some parts were shown, and how many.
    begun: RefCell<Option<(Item, usize)>>,
    /// How many long records were shown in parts.
    long: Cell<usize>,
    /// How many others were shown between two parts.
    between: Cell<usize>,
}

impl Capture<()> for Shown {
    fn is_long(&self, entry: EntryRef<'_, ()>) -> bool {
        entry.key().last().is_some_and(|byte| byte % 5 == 0)
    }

    fn is_large(&self, entry: EntryRef<'_, ()>) -> bool {
        entry.key().last().is_some_and(|byte| byte % 3 == 0)
    }

    fn receive(&self, entry: EntryRef<'_, ()>) {
        let (name, item) = item(entry);
        let before = self.items.borrow_mut().insert(name.clone(), item);
        assert_eq!(before, None, "{} is shown once", name.escape_ascii());
        let is_between = self.begun.borrow().is_some();
        self.between
            .set(self.between.get() + usize::from(is_between));
    }

    fn receive_part(&self, entry: EntryRef<'_, ()>) -> bool {
        let now = item(entry);
        let begun = self.begun.take();
        let (first, parts) = begun.unwrap_or_else(|| (now.clone(), 0));
        assert_eq!(now, first, "a record changes between two parts");
        if parts + 1 < PARTS {
            self.begun.replace(Some((first, parts + 1)));
            return false;
        }
        self.long.set(self.long.get() + 1);
        self.receive(entry);
        true
    }
}

fn item(entry: EntryRef<'_, ()>) -> Item {
    let Body::Int(number) = entry.body() else {
        panic!("all values are numbers");
    };
    (entry.key().to_vec(), (number, entry.expire_time()))
}

fn items(store: &Store<()>) -> Items {
    let mut all = Items::new();
    let done = store.each_in_memory_order(&mut |entry| {
        let (name, item) = item(entry);
        all.insert(name, item);
        Ok::<(), std::convert::Infallible>(())
    });
    let Ok(()) = done;
    all
}

/// Changes the store in every way that there is. Keys have numbers below `keys`.
fn change(store: &mut Store<()>, keys: usize, random: u64) {
    let number = usize::try_from(random >> 8).unwrap() % keys;
    let name = key(number);
    let hash = hash(&name);
    match random % 11 {
        0 | 1 => match store.entry(hash, &name) {
            Lookup::Occupied(mut entry) => entry.set(0, NewBody::Int(-1)),
            Lookup::Vacant(vacant) => drop(vacant.insert(0, NewBody::Int(-2), Some(random >> 40))),
        },
        2 => {
            if let Some(mut entry) = store.find_mut(hash, &name) {
                entry.set_expire_time(Some(random >> 40));
            }
        }
        3..6 => drop(store.find_mut(hash, &name).map(crate::EntryMut::remove)),
        6 => drop(store.remove_due(random >> 42, &mut 100, &mut |_| {})),
        7 => drop(store.draw_due(random, random >> 42, &mut |_| {})),
        8 => {
            let mut victim = None;
            store.sample_run(random, 1, &mut |locator, _| victim = Some(locator));
            if let Some(victim) = victim {
                store.evict_at(victim, Among::All, &mut |_| {});
            }
        }
        9 => drop(store.compact(&mut 5_000)),
        _ => {}
    }
}

/// Captures a store of `keys` keys while it changes. `bias` decides whether it grows or shrinks.
fn check(keys: usize, range: usize, step: u64, seed: u64) {
    let mut store = new_store();
    for number in 0..keys {
        let expire_time = number.is_multiple_of(3).then_some(number as u64 * 1000);
        put(&mut store, number, expire_time);
    }
    for round in 0..3 {
        let expected = items(&store);
        let shown = Rc::new(Shown::default());
        store.begin_capture(Rc::<Shown>::clone(&shown));
        let mut random = mixed(seed + round);
        while store.is_capturing() {
            random = mixed(random);
            change(&mut store, range, random);
            if random.is_multiple_of(step) {
                let mut left = random >> 60;
                store.capture_some(&mut || {
                    left = left.saturating_sub(1);
                    left > 0
                });
            }
        }
        assert!(shown.items.take() == expected, "keys {keys}, seed {seed}");
        assert!(shown.long.get() > 0, "no record was shown in parts");
        assert!(shown.between.get() > 0, "nothing has changed meanwhile");
        store.check();
    }
}

#[test]
fn a_capture_shows_the_records_of_its_instant_while_the_store_changes() {
    for seed in 0..4 {
        check(3_000, 3_000, 3, seed);
    }
}

#[test]
fn a_capture_survives_growth() {
    check(500, 20_000, 2, 5);
}

#[test]
fn a_capture_survives_that_the_store_shrinks() {
    // Most of the changes remove keys, so that segments are merged.
    check(20_000, 20_000, 40, 6);
}

#[test]
fn records_of_an_empty_store_are_not_captured() {
    let mut store = new_store();
    store.begin_capture(Rc::new(Shown::default()));
    assert!(!store.is_capturing());
    put(&mut store, 1, None);
    remove(&mut store, 1);
    let shown = Rc::new(Shown::default());
    store.begin_capture(Rc::<Shown>::clone(&shown));
    put(&mut store, 2, None);
    store.capture_some(&mut || true);
    assert_eq!(shown.items.take(), Items::new());
}

#[test]
fn a_capture_that_was_ended_does_not_disturb_the_next_one() {
    let mut store = new_store();
    (0..2_000).for_each(|number| put(&mut store, number, None));
    store.begin_capture(Rc::new(Shown::default()));
    let mut left = 100;
    store.capture_some(&mut || {
        left -= 1;
        left > 0
    });
    store.end_capture();
    let shown = Rc::new(Shown::default());
    store.begin_capture(Rc::<Shown>::clone(&shown));
    store.capture_some(&mut || true);
    assert!(shown.items.take() == items(&store));
}
