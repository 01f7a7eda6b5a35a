//! Compares hashes in all their forms with a list of pairs, while they move between keys, databases and payloads.

use super::{HashRef, TABLE_FIELDS_MAX, create, remove, set};
use crate::keyspace::{Contents, ExpireTime, Keyspace};
use crate::rdb::Compression;
use crate::rdb::dump::{FooterCheck, dump, restore};
use crate::value::restore::Limits;
use crate::value::string::{TAG_STRING, body_of};
use crate::value::{Item, elements_of, encoding_of, expiring, item_of};
use crate::value::{object_in_memory, with_text};
use dovetail_base::DbIndex;
use dovetail_base::rng::Rng;
use dovetail_config::Encodings;
use dovetail_memory::listpack::{self, EMPTY, Encoded, Listpack};
use dovetail_memory::{HeapPages, Lookup};
use dovetail_test_depth::by_depth;
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The value of `hash-max-listpack-value`.
const VALUE_BYTES: usize = 30;
const DB: DbIndex = DbIndex(0);

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;
/// A database and the name of a key.
type Place = (DbIndex, [u8; 1]);

/// What a hash should contain.
#[derive(Clone, Debug, Default)]
struct Model {
    /// In insertion order.
    pairs: Pairs,
    is_table: bool,
    /// Whether the hash has never been a real hash table, which has an order of its own.
    is_ordered: bool,
}

#[derive(Clone, Debug)]
enum Step {
    Set(Pairs),
    Remove(Index),
    RemoveMissing,
    Delete,
    OverwriteWithString,
    Move(Place),
    Copy(Place),
    DumpAndRestore,
    ExpireAndPersist(Index),
    Swap,
    Flush,
}

fn text() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        30 => (0u32..60).prop_map(|n| n.to_string().into_bytes()),
        10 => proptest::collection::vec(b'a'..b'd', 0..4),
        4 => (0usize..40).prop_map(|len| vec![b'x'; len]),
        1 => (60usize..2500).prop_map(|len| vec![b'y'; len]),
    ]
}

fn place() -> impl Strategy<Value = Place> {
    prop_oneof![4 => Just((DB, *b"a")), 1 => Just((DB, *b"b")), 1 => Just((DbIndex(1), *b"a"))]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        40 => proptest::collection::vec((text(), text()), 1..6).prop_map(Step::Set),
        20 => any::<Index>().prop_map(Step::Remove),
        2 => Just(Step::RemoveMissing),
        1 => Just(Step::Delete),
        1 => Just(Step::OverwriteWithString),
        2 => place().prop_map(Step::Move),
        2 => place().prop_map(Step::Copy),
        4 => Just(Step::DumpAndRestore),
        4 => any::<Index>().prop_map(Step::ExpireAndPersist),
        1 => Just(Step::Swap),
        1 => Just(Step::Flush),
    ]
}

fn bytes_of(item: Item<'_>) -> Vec<u8> {
    with_text(item, <[u8]>::to_vec)
}

struct Rig {
    keyspace: Keyspace,
    limits: Limits,
    models: BTreeMap<Place, Model>,
}

impl Rig {
    fn new(entries: u64) -> Self {
        let keyspace = Keyspace::new(2, 7, Rc::new(HeapPages));
        let encodings = Encodings {
            hash_max_listpack_entries: entries,
            hash_max_listpack_value: VALUE_BYTES as u64,
            ..Encodings::default()
        };
        Self {
            limits: keyspace.limits(&encodings),
            keyspace,
            models: BTreeMap::new(),
        }
    }

    /// Runs HSET, and returns the number of new fields.
    fn write(&mut self, db: DbIndex, name: &[u8], pairs: &[(Vec<u8>, Vec<u8>)]) -> usize {
        let argv: Vec<&[u8]> = pairs.iter().flat_map(|(f, v)| [&f[..], &v[..]]).collect();
        let key = self.keyspace.key(name);
        match self.keyspace.db(db).entry(&key) {
            Lookup::Occupied(mut entry) => set(&mut entry, argv.into_iter(), &self.limits.hash),
            Lookup::Vacant(vacant) => create(vacant, argv.into_iter(), &self.limits.hash),
        }
    }

    /// Makes the names of `pairs` a template, as many other hashes with these names would.
    fn make_popular(&mut self, db: DbIndex, pairs: &Pairs) {
        let mut names = EMPTY.to_vec();
        for (field, _) in pairs {
            listpack::push(&mut names, &Encoded::new(item_of(field)));
        }
        let key = self.keyspace.key(b"unused");
        if let Lookup::Vacant(mut vacant) = self.keyspace.db(db).entry(&key) {
            (0..50).find_map(|_| vacant.templates_mut().intern(Listpack::new(&names)));
        }
    }

    fn run_set(&mut self, place: Place, pairs: &Pairs, popularity: Names) {
        let mut model = self.models.remove(&place).unwrap_or(Model {
            is_ordered: true,
            ..Model::default()
        });
        let before = model.pairs.len();
        for (field, value) in pairs {
            match model.pairs.iter_mut().find(|(own, _)| own == field) {
                Some((_, own)) => own.clone_from(value),
                None => model.pairs.push((field.clone(), value.clone())),
            }
            model.is_table |= field.len().max(value.len()) > VALUE_BYTES;
        }
        model.is_table |= model.pairs.len().max(pairs.len()) > self.limits.hash.entries;

        if popularity == Names::Popular {
            self.make_popular(place.0, &model.pairs);
        }
        let added = self.write(place.0, &place.1, pairs);
        assert_eq!(added, model.pairs.len() - before);
        self.models.insert(place, model);
    }

    fn run(&mut self, place: Place, step: Step, popularity: Names) {
        if let Step::Set(pairs) = &step {
            return self.run_set(place, pairs, popularity);
        }
        let Some(mut model) = self.models.remove(&place) else {
            return;
        };
        let (db, name) = place;
        let key = self.keyspace.key(&name);

        match step {
            Step::Set(_) => unreachable!(),
            Step::Remove(index) => {
                let (field, _) = model.pairs.remove(index.index(model.pairs.len()));
                if popularity == Names::Popular {
                    self.make_popular(db, &model.pairs);
                }
                let db = self.keyspace.db(db);
                assert!(remove(&mut db.edit(&key).unwrap(), &field));
                if model.pairs.is_empty() {
                    return db.remove_emptied(&key);
                }
            }
            Step::RemoveMissing => {
                let mut entry = self.keyspace.db(db).edit(&key).unwrap();
                assert!(!remove(&mut entry, b"never set"));
            }
            Step::Delete => return assert!(self.keyspace.db(db).remove(&key)),
            Step::OverwriteWithString => {
                let db = self.keyspace.db(db);
                db.put(&key, TAG_STRING, body_of(b"text"), ExpireTime::Clear);
                return assert!(db.remove(&key));
            }
            Step::Move(to) => {
                let contents = self.keyspace.db(db).take(&key).unwrap();
                return self.put(to, contents, model);
            }
            Step::Copy(to) => {
                let contents = Contents::copy_of(self.keyspace.peek_db(db).peek(&key).unwrap());
                self.put(to, contents, model.clone());
            }
            Step::DumpAndRestore => {
                let db = self.keyspace.db(db);
                let payload = dump(db.peek(&key).unwrap(), Compression::Off);
                let restored = restore(&payload, self.limits.clone(), FooterCheck::STRICT).unwrap();
                restored.put(|tag, body| db.import(&key, tag, body, ExpireTime::Clear));

                let is_long = |(f, v): &(Vec<u8>, Vec<u8>)| f.len().max(v.len()) > VALUE_BYTES;
                model.is_table =
                    model.pairs.len() > self.limits.hash.entries || model.pairs.iter().any(is_long);
            }
            Step::ExpireAndPersist(index) => {
                let (field, _) = index.get(&model.pairs);
                let mut entry = self.keyspace.db(db).edit(&key).unwrap();
                for at in [Some(1000), None] {
                    expiring::edit(&mut entry, |hash| {
                        hash.set_expire_time(field, at, &self.limits.hash);
                    });
                    assert_eq!(expiring::expire_time_of(entry.as_ref(), field), Some(at));
                }
            }
            Step::Swap => {
                self.keyspace.swap(DB, DbIndex(1));
                self.models.insert(place, model);
                let models = std::mem::take(&mut self.models).into_iter();
                let swapped = models.map(|((db, name), model)| ((DbIndex(1 - db.0), name), model));
                self.models = swapped.collect();
                return;
            }
            Step::Flush => {
                self.keyspace.flush(db);
                while self.keyspace.free_some(1) {}
                return self.models.retain(|(own, _), _| *own != db);
            }
        }
        self.models.insert(place, model);
    }

    fn put(&mut self, to: Place, contents: Contents, model: Model) {
        let key = self.keyspace.key(&to.1);
        self.keyspace.db(to.0).put_contents(&key, contents);
        self.models.insert(to, model);
    }

    fn check(&mut self, rng: &mut Rng) {
        // This also compares the users of each template with the records.
        self.keyspace.check_data();

        for ((db, name), model) in &mut self.models {
            let key = self.keyspace.key(name);
            let entry = self.keyspace.peek_db(*db).peek(&key).unwrap();
            let encoding = if model.is_table {
                "hashtable"
            } else {
                "listpack"
            };
            assert_eq!(encoding_of(entry), encoding);
            assert_eq!(elements_of(entry), Some(model.pairs.len()));
            model.is_ordered &= object_in_memory(entry).is_none();
            check_reads(HashRef::of(entry).unwrap(), model, rng);
        }
    }

    fn hash(&self, name: &[u8]) -> HashRef<'_> {
        let key = self.keyspace.key(name);
        HashRef::of(self.keyspace.peek_db(DB).peek(&key).unwrap()).unwrap()
    }
}

fn check_reads(hash: HashRef<'_>, model: &Model, rng: &mut Rng) {
    let mut expected = model.pairs.clone();
    let mut seen = Vec::new();
    hash.for_each(|field, value| seen.push((bytes_of(field), bytes_of(value))));
    if !model.is_ordered {
        seen.sort();
        expected.sort();
    }
    assert_eq!(seen, expected);
    assert_eq!(hash.len(), expected.len());

    let mut get = hash.getter();
    for (field, value) in expected.iter().chain(expected.iter().rev().step_by(2)) {
        assert_eq!(hash.get(field).map(bytes_of).as_ref(), Some(value));
        assert_eq!(get(field).map(bytes_of).as_ref(), Some(value));
    }
    assert_eq!((hash.get(b"never set"), get(b"never set")), (None, None));

    let (field, value) = hash.sample(&mut || rng.bits()).unwrap();
    assert!(expected.contains(&(bytes_of(field), bytes_of(value))));
}

/// Whether many other hashes have the names that a hash has after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Names {
    Popular,
    Rare,
}

fn names() -> impl Strategy<Value = Names> {
    prop_oneof![9 => Just(Names::Popular), 1 => Just(Names::Rare)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_depth(24, 400)))]
    #[test]
    fn a_hash_behaves_like_a_list_of_pairs(
        steps in proptest::collection::vec((place(), step(), names()), 1..80),
        entries in 1u64..60,
    ) {
        let mut rig = Rig::new(entries);
        let mut rng = Rng::new(entries);
        for (place, step, names) in steps {
            rig.run(place, step, names);
            rig.check(&mut rng);
        }
    }
}

fn pair(field: impl std::fmt::Display, value_bytes: usize) -> (Vec<u8>, Vec<u8>) {
    (field.to_string().into(), vec![b'v'; value_bytes])
}

#[test]
fn hashes_that_gain_and_lose_fields_one_by_one_share_their_names() {
    let mut rig = Rig::new(128);
    for number in 0..60u8 {
        for (field, bytes) in [("name", 5), ("data", 500), ("lock", 5), ("result", 200)] {
            rig.write(DB, &[number], &[pair(field, bytes)]);
        }
        let name = [number];
        let key = rig.keyspace.key(&name);
        remove(&mut rig.keyspace.db(DB).edit(&key).unwrap(), b"lock");
    }

    rig.keyspace.check_data();
    assert!(matches!(rig.hash(&[0]), HashRef::Small(_)));
    assert!((40..60).all(|number| matches!(rig.hash(&[number]), HashRef::Shared(_))));
    assert_eq!(rig.keyspace.peek_db(DB).store().templates().len(), 5);
}

#[test]
fn hashes_whose_fields_are_ids_get_no_templates() {
    let mut rig = Rig::new(128);
    for id in 0..2000u32 {
        rig.write(DB, &(id / 10).to_le_bytes(), &[pair(id, 5)]);
    }
    assert!(rig.keyspace.peek_db(DB).store().templates().is_empty());
}

#[test]
fn a_hash_with_a_long_value_leaves_its_record_when_it_grows() {
    let mut rig = Rig::new(128);
    for field in 0..TABLE_FIELDS_MAX {
        rig.write(DB, b"wide", &[pair(field, 40)]);
    }
    rig.write(DB, b"long", &[pair(0, 4000)]);

    for (name, bytes) in [(b"wide", 1), (b"long", 100)] {
        assert!(matches!(rig.hash(name), HashRef::Small(_)));
        rig.write(DB, name, &[pair("more", bytes)]);
        assert!(matches!(rig.hash(name), HashRef::Large(_)));
    }
}
