//! The total of large objects, against a map of their sizes.

use std::collections::BTreeMap;

use super::{hash, key, mixed, new_store};
use crate::{Body, EntryRef, Lookup, NewBody};

const LARGE: usize = 100;

fn weigh(entry: EntryRef<'_, usize>) -> usize {
    match entry.body() {
        Body::Object(&size) if size >= LARGE => size,
        _ => 0,
    }
}

#[test]
fn the_total_follows_every_kind_of_change() {
    let mut store = new_store::<usize>();
    store.weigh_objects_by(weigh);
    let mut sizes = BTreeMap::new();

    for step in 0..3000 {
        let draw = |nth: u64, end: u64| usize::try_from(mixed(3 * step + nth) % end).unwrap();
        let (key, size) = (key(draw(0, 200)), draw(1, 300));
        let object = || NewBody::Object(Box::new(size));
        sizes.insert(key.clone(), size);

        match (store.entry(hash(&key), &key), draw(2, 4)) {
            (Lookup::Vacant(vacant), _) => {
                vacant.insert(0, object(), None);
            }
            (Lookup::Occupied(entry), 0) => {
                entry.remove();
                sizes.remove(&key);
            }
            (Lookup::Occupied(mut entry), 1) => {
                entry.set(0, NewBody::Int(1));
                sizes.remove(&key);
            }
            (Lookup::Occupied(mut entry), choice) => match entry.object_mut() {
                Some(old) if choice == 2 => *old = size,
                _ => entry.set(0, object()),
            },
        }

        if step % 97 == 0 {
            let expected: usize = sizes.values().filter(|size| **size >= LARGE).sum();
            assert_eq!(store.large_object_bytes(), expected, "step {step}");
        }
    }
}
