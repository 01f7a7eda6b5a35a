//! Cold records and copies, against a model: each handle is in one record, or is dropped exactly once.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::{Counted, hash, key, mixed, new_store};
use crate::{
    Among, Body, Capture, ColdCounts, Dropped, Due, EntryRef, Lookup, NewBody, NewKeys, Store, Stub,
};

/// Bodies of at least this many bytes are movable.
const MIN_BYTES: usize = 4;
const KEYS: usize = 200;

#[derive(Clone, Debug, PartialEq)]
enum Value {
    Int(i64),
    Bytes(Vec<u8>),
    Object(u32),
    Cold(Stub),
}

/// All that a record has besides its key.
#[derive(Clone, Debug, PartialEq)]
struct Item {
    tag: u8,
    value: Value,
    copy: Option<u32>,
    expire_time: Option<u64>,
}

impl Item {
    fn of(entry: EntryRef<'_, Counted>) -> Self {
        assert_eq!(entry.is_cold(), entry.stub().is_some());
        let body = || match entry.body() {
            Body::Int(number) => Value::Int(number),
            Body::Bytes(bytes) => Value::Bytes(bytes.to_vec()),
            Body::Object(object) => Value::Object(object.number),
        };
        Self {
            tag: entry.tag(),
            value: entry.stub().map_or_else(body, Value::Cold),
            copy: entry.copy(),
            expire_time: entry.expire_time(),
        }
    }

    fn is_cold(&self) -> bool {
        matches!(self.value, Value::Cold(_))
    }

    fn is_movable(&self) -> bool {
        match &self.value {
            Value::Int(number) => i16::try_from(*number).is_err(),
            Value::Bytes(bytes) => bytes.len() >= MIN_BYTES,
            Value::Object(_) => true,
            Value::Cold(_) => false,
        }
    }

    fn handle(&self) -> Option<u32> {
        match self.value {
            Value::Cold(stub) => Some(stub.handle),
            _ => self.copy,
        }
    }
}

type Items = BTreeMap<Vec<u8>, Item>;

/// Collects the records that a capture shows.
#[derive(Default)]
struct Shown(RefCell<Items>);

impl Capture<Counted> for Shown {
    fn is_long(&self, entry: EntryRef<'_, Counted>) -> bool {
        entry.tag() == 0
    }

    fn receive(&self, entry: EntryRef<'_, Counted>) {
        let before = self
            .0
            .borrow_mut()
            .insert(entry.key().to_vec(), Item::of(entry));
        assert_eq!(before, None, "a record is shown once");
    }

    fn receive_part(&self, entry: EntryRef<'_, Counted>) -> bool {
        self.receive(entry);
        true
    }
}

/// A store, and what it must contain.
struct Rig {
    store: Store<Counted>,
    model: Items,
    dropped: Dropped,
    /// The handles that must be in `dropped`.
    lost: Vec<u32>,
    alive: Rc<Cell<usize>>,
    random: u64,
    next_handle: u32,
    /// The keys whose records have become cold or hot.
    moved: BTreeSet<Vec<u8>>,
}

impl Rig {
    fn new(seed: u64) -> Self {
        let mut store = new_store();
        let dropped = Dropped::default();
        store.allow_cold(MIN_BYTES, Rc::clone(&dropped));
        Self {
            store,
            model: Items::new(),
            dropped,
            lost: Vec::new(),
            alive: Rc::default(),
            random: mixed(seed),
            next_handle: u32::MAX,
            moved: BTreeSet::new(),
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random = mixed(self.random);
        usize::try_from(self.random % bound as u64).unwrap()
    }

    /// A key whose length needs one, two or four bytes.
    fn any_key(&mut self) -> Vec<u8> {
        let number = self.below(KEYS);
        let padding = [66_000, 300, 250, 5_000].get(number).unwrap_or(&0);
        [key(number), vec![b'k'; *padding]].concat()
    }

    fn any_value(&mut self) -> Value {
        let fill = u8::try_from(self.below(256)).unwrap();
        match self.below(5) {
            0 => Value::Int(i64::from(fill) << self.below(50)),
            1 => Value::Object(u32::from(fill)),
            2 => Value::Bytes(vec![fill; [255, 256, 4_090, 9_000, 70_000][self.below(5)]]),
            _ => Value::Bytes(vec![fill; self.below(40)]),
        }
    }

    fn any_expire_time(&mut self) -> Option<u64> {
        (self.below(2) == 0).then(|| 1 + self.below(1_000) as u64)
    }

    fn body<'v>(&self, value: &'v Value) -> NewBody<'v, Counted> {
        match value {
            Value::Int(number) => NewBody::Int(*number),
            Value::Bytes(bytes) => NewBody::Bytes(bytes),
            Value::Object(number) => NewBody::Object(Counted::new(*number, &self.alive)),
            Value::Cold(_) => unreachable!("a stub is no body"),
        }
    }

    fn forget(&mut self, name: &[u8]) {
        let old = self.model.remove(name);
        self.lost.extend(old.and_then(|old| old.handle()));
    }

    fn put(&mut self, name: &[u8]) {
        let value = self.any_value();
        let tag = u8::try_from(self.below(4)).unwrap();
        let mut expire_time = self.any_expire_time();
        let body = self.body(&value);
        match self.store.entry(hash(name), name) {
            Lookup::Vacant(vacant) => drop(vacant.insert(tag, body, expire_time)),
            Lookup::Occupied(mut entry) => {
                entry.set(tag, body);
                expire_time = entry.expire_time();
            }
        }
        self.forget(name);
        let item = Item {
            tag,
            value,
            copy: None,
            expire_time,
        };
        self.model.insert(name.to_vec(), item);
    }

    fn make_cold(&mut self, name: &[u8]) {
        let note = u8::try_from(self.below(2) * self.below(256)).unwrap();
        let item = self.model.get_mut(name).filter(|item| item.is_movable());
        self.next_handle -= 1;
        let copy = item.as_ref().and_then(|item| item.copy);
        let handle = copy.unwrap_or(self.next_handle);
        let locator = Store::<Counted>::locator(hash(name));
        let stub = Stub {
            handle,
            note,
            inner: None,
        };
        let object = self.store.make_cold(locator, stub);
        let object = object.map(|object| Value::Object(object.number));
        let old = item.map(|item| {
            item.copy = None;
            self.moved.insert(name.to_vec());
            std::mem::replace(&mut item.value, Value::Cold(stub))
        });
        assert_eq!(object, old.filter(|old| matches!(old, Value::Object(_))));
    }

    /// Also tries records that are not cold, and wrong handles.
    fn make_hot(&mut self, name: &[u8]) {
        let value = self.any_value();
        let is_right = self.below(8) > 0;
        let known = self.model.get(name).and_then(Item::handle);
        let handle = known.filter(|_| is_right).unwrap_or(0);
        let body = self.body(&value);
        let is_hot = self.store.make_hot(hash(name), name, handle, 3, body);
        let item = self
            .model
            .get_mut(name)
            .filter(|item| item.is_cold() && is_right);
        assert_eq!(is_hot, item.is_some());
        if let Some(item) = item {
            self.moved.insert(name.to_vec());
            item.tag = 3;
            item.value = value;
            item.copy = Some(handle);
        }
    }

    /// Changes the expire time or the length. The record loses its copy, but a cold one stays cold.
    fn edit(&mut self, name: &[u8]) {
        let expire_time = self.any_expire_time();
        let len = self.below(600);
        let Some(mut entry) = self.store.find_mut(hash(name), name) else {
            return;
        };
        let item = self.model.get_mut(name).unwrap();
        self.lost.extend(item.copy.take());
        entry.set_expire_time(expire_time);
        item.expire_time = expire_time;
        if let Value::Bytes(bytes) = &mut item.value {
            entry.resize_bytes(len).unwrap();
            bytes.resize(len, 0);
        } else {
            assert_eq!(entry.resize_bytes(len), None);
        }
    }

    fn remove(&mut self, mut name: Vec<u8>) {
        let way = self.below(3);
        let now = self.below(500) as u64;
        let store = &mut self.store;
        let hash = hash(&name);
        if way == 0 {
            drop(store.find_mut(hash, &name).map(crate::EntryMut::remove));
        } else if way == 1 {
            store.evict_at(Store::<Counted>::locator(hash), Among::All, &mut |_| {});
        } else {
            let due = store.remove_due(now, &mut 1_000, &mut |entry| name = entry.key().to_vec());
            if !matches!(due, Due::Removed(_)) {
                return;
            }
        }
        self.forget(&name);
    }

    fn change(&mut self) {
        let name = self.any_key();
        match self.below(16) {
            0..3 => self.put(&name),
            3..8 => self.make_cold(&name),
            8..11 => self.make_hot(&name),
            11..13 => self.edit(&name),
            13..15 => self.remove(name.clone()),
            _ => drop(self.store.compact(&mut 5_000)),
        }
        let found = self.store.find(hash(&name), &name);
        let item = self.model.get(&name);
        assert_eq!(found.map(Item::of).as_ref(), item);
        assert_eq!(self.dropped.take(), std::mem::take(&mut self.lost));
    }

    fn check(&self) {
        self.store.check();
        for (name, item) in &self.model {
            assert_eq!(Item::of(self.store.find(hash(name), name).unwrap()), *item);
        }
        let count = |counts: fn(&Item) -> bool| self.model.values().filter(|it| counts(it)).count();
        let counts = ColdCounts {
            cold: count(Item::is_cold),
            cold_bytes: self.store.cold_counts().cold_bytes,
            copied: count(|item| item.copy.is_some()),
            movable: count(Item::is_movable),
        };
        assert_eq!(self.store.cold_counts(), counts);
        assert_eq!(self.store.len(), self.model.len());
        let objects = count(|item| matches!(item.value, Value::Object(_)));
        assert_eq!(self.alive.get(), objects);
    }

    fn after_changes(seed: u64) -> Self {
        let mut rig = Self::new(seed);
        (0..1_500).for_each(|_| rig.change());
        let counts = rig.store.cold_counts();
        assert!(counts.cold > 0 && counts.copied > 0 && counts.movable > 0);
        rig
    }
}

#[test]
fn cold_records_and_copies_agree_with_a_model() {
    for seed in 0..8 {
        let mut rig = Rig::after_changes(seed);
        for _ in 0..20 {
            (0..100).for_each(|_| rig.change());
            rig.check();
        }
    }
}

#[test]
fn a_capture_shows_each_record_once_while_records_become_cold_and_hot() {
    for seed in 0..8 {
        let mut rig = Rig::after_changes(seed);
        let shown = Rc::new(Shown::default());
        let expected = rig.model.clone();
        rig.moved.clear();
        rig.store.begin_capture(Rc::<Shown>::clone(&shown));
        while rig.store.is_capturing() {
            (0..20).for_each(|_| rig.change());
            let mut goes_on = true;
            rig.store.capture_some(&mut || std::mem::take(&mut goes_on));
        }
        let shown = shown.0.take();
        assert!(shown.keys().eq(expected.keys()), "seed {seed}");
        for ((name, found), expected) in shown.iter().zip(expected.values()) {
            assert_eq!(found.expire_time, expected.expire_time);
            // A record may be shown after it has become cold or hot, which is no change.
            assert!(found == expected || rig.moved.contains(name), "seed {seed}");
        }
        rig.check();
    }
}

#[test]
fn draining_or_dropping_a_store_drops_each_handle_once() {
    for budget in [0, 1, 50] {
        let mut rig = Rig::after_changes(u64::from(budget));
        let mut handles: Vec<u32> = rig.model.values().filter_map(Item::handle).collect();
        while budget > 0 && !rig.store.is_empty() {
            rig.store.drain(&mut budget.clone(), &mut drop);
            let dropped = rig.dropped.borrow().len();
            assert_eq!(rig.store.handles() + dropped, handles.len());
        }
        drop(rig.store);
        let mut dropped = rig.dropped.take();
        handles.sort_unstable();
        dropped.sort_unstable();
        assert_eq!((dropped, rig.alive.get()), (handles, 0));
    }
}

#[test]
fn a_record_is_a_new_key_each_time_that_it_becomes_movable() {
    let mut store = Rig::new(0).store;
    store.set_marks(true, NewKeys::Movable);
    let name = key(1);
    let stub = Stub {
        handle: 7,
        note: 0,
        inner: None,
    };
    let hash = hash(&name);
    let long = [1; MIN_BYTES];
    let locator = Store::<Counted>::locator(hash);
    store.insert_new(hash, &name, 0, NewBody::Bytes(b"a"), None);
    assert_eq!(store.take_new_key(), None);
    store
        .find_mut(hash, &name)
        .unwrap()
        .set(0, NewBody::Bytes(&long));
    assert_eq!(store.take_new_key(), Some(locator));
    store.make_cold(locator, stub);
    assert_eq!(store.take_new_key(), None);
    assert!(store.make_hot(hash, &name, stub.handle, 0, NewBody::Bytes(&long)));
    assert_eq!(store.take_new_key(), Some(locator));
    store
        .find_mut(hash, &name)
        .unwrap()
        .set_expire_time(Some(5));
    assert_eq!(store.take_new_key(), None);
}

#[test]
fn samples_of_movable_records_contain_no_others() {
    let rig = Rig::after_changes(1);
    let mut seen = BTreeSet::new();
    for random in (0..100).map(mixed) {
        rig.store.sample_movable(random, &mut |_, entry| {
            assert!(rig.model[entry.key()].is_movable());
            seen.insert(entry.key().to_vec());
            true
        });
    }
    assert_eq!(seen.len(), rig.store.cold_counts().movable);
}

#[test]
fn a_record_departs_each_time_that_it_stops_being_movable() {
    let mut store = Rig::new(0).store;
    store.set_marks(true, NewKeys::Movable);
    store.queue_departures();
    let (name, body) = (key(1), || NewBody::Bytes(b"long enough"));
    let (hash, locator) = (hash(&name), Store::<()>::locator(hash(&name)));
    let stub = Stub {
        handle: 7,
        note: 0,
        inner: None,
    };
    let departures =
        |store: &mut Store<_>| std::iter::from_fn(|| store.take_departure()).collect::<Vec<_>>();

    store.insert_new(hash, &name, 0, body(), None);
    store.make_cold(locator, stub);
    assert_eq!(departures(&mut store), [locator], "it is spilled");

    assert!(store.make_hot(hash, &name, stub.handle, 0, body()));
    assert_eq!(departures(&mut store), []);
    store
        .find_mut(hash, &name)
        .unwrap()
        .set(0, NewBody::Bytes(b"x"));
    assert_eq!(departures(&mut store), [locator], "it shrinks");

    store.find_mut(hash, &name).unwrap().remove();
    assert_eq!(departures(&mut store), [], "it has departed already");
    store.insert_new(hash, &name, 0, body(), None);
    store.find_mut(hash, &name).unwrap().remove();
    assert_eq!(departures(&mut store), [locator], "it is removed");
}
