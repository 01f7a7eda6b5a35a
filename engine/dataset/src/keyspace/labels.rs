//! The index that finds the keys of a database by the labels of their values; see [`ModuleValue::label`].
//!
//! Invariant: each label of each stored value has an entry. The reverse is not true: nothing tells the index that a
//! key is gone, so removing a key costs nothing extra. Readers check each key that they get, and
//! [`LabelIndex::sweep`] removes stale entries in small steps.

use super::key::{Key, KeyHasher};
use crate::value::Value;
use dovetail_memory::{Body, Store};
use dovetail_seam::value_type::ModuleValue;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::rc::Rc;

/// A valid entry uses this many steps of a sweep, and a stale one uses one. So an idle server does little work, and
/// the sweep speeds up after many keys were removed.
const STEPS_PER_VALID_ENTRY: u32 = 16;
/// Each new entry pays for checking two old ones, so that stale entries cannot pile up faster than they are removed.
const STEPS_PER_NEW_ENTRY: u32 = 2 * STEPS_PER_VALID_ENTRY;

/// Says that the value of `key` has had a label with this hash at this position.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Labelled {
    hash: u32,
    key: Rc<[u8]>,
    position: u32,
}

/// The labels of one database. An empty index allocates nothing.
#[derive(Debug, Default)]
pub(super) struct LabelIndex {
    entries: BTreeSet<Labelled>,
    /// The entry that the sweep has checked last; `None` to begin with the first one.
    swept: Option<Labelled>,
}

/// The value of `key` if it is a boxed module value, even if the key has expired. `None` for a cold value, which has no
/// labels.
fn module_value<'s>(store: &'s Store<Value>, key: &Key<'_>) -> Option<&'s dyn ModuleValue> {
    let entry = store.find(key.hash, key.bytes);
    match entry.filter(|entry| !entry.is_cold())?.body() {
        Body::Object(Value::Module(value)) => Some(&**value),
        _ => None,
    }
}

fn hash_of(label: (&[u8], &[u8]), hasher: &KeyHasher) -> u32 {
    (hasher.state().hash_one(label) >> 32) as u32
}

impl LabelIndex {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds the labels that the value of `key` has now.
    pub(super) fn add(&mut self, key: &Key<'_>, store: &Store<Value>, hasher: &KeyHasher) {
        let Some(value) = module_value(store, key).filter(|value| value.label(0).is_some()) else {
            return;
        };

        let name: Rc<[u8]> = key.bytes.into();
        let labels =
            (0..u32::MAX).map_while(|position| Some((position, value.label(position as usize)?)));
        for (position, label) in labels {
            self.sweep(STEPS_PER_NEW_ENTRY, store, hasher);
            self.entries.insert(Labelled {
                hash: hash_of(label, hasher),
                key: Rc::clone(&name),
                position,
            });
        }
    }

    /// The keys that may have `label`, in the order of their bytes. A key can appear more than once.
    pub(super) fn candidates<'i>(
        &'i self,
        label: (&[u8], &[u8]),
        hasher: &KeyHasher,
    ) -> impl Iterator<Item = &'i [u8]> + use<'i> {
        let hash = hash_of(label, hasher);
        let first = Labelled {
            hash,
            key: Rc::default(),
            position: 0,
        };
        let entries = self.entries.range(first..);
        entries.map_while(move |entry| (entry.hash == hash).then_some(&*entry.key))
    }

    /// The keys that may have any label. A key can appear more than once.
    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let first_labels = self.entries.iter().filter(|entry| entry.position == 0);
        first_labels.map(|entry| &*entry.key)
    }

    /// Checks the next entries against `store` for about `steps` steps, and removes the stale ones.
    pub(super) fn sweep(&mut self, mut steps: u32, store: &Store<Value>, hasher: &KeyHasher) {
        let after = self.swept.take().map_or(Bound::Unbounded, Bound::Excluded);
        let mut stale = Vec::new();
        for entry in self.entries.range((after, Bound::Unbounded)) {
            let value = module_value(store, &Key::new(&entry.key, hasher));
            let label = value.and_then(|value| value.label(entry.position as usize));
            if label.is_some_and(|label| hash_of(label, hasher) == entry.hash) {
                steps = steps.saturating_sub(STEPS_PER_VALID_ENTRY);
            } else {
                steps = steps.saturating_sub(1);
                stale.push(entry.clone());
            }
            if steps == 0 {
                self.swept = Some(entry.clone());
                break;
            }
        }

        for entry in &stale {
            self.entries.remove(entry);
        }
    }

    /// Frees up to `budget` entries, and subtracts their number from `budget`.
    pub(super) fn drain(&mut self, budget: &mut u32) {
        while *budget > 0 && self.entries.pop_first().is_some() {
            *budget -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::keyspace::{ExpireTime, Keyspace};
    use dovetail_base::DbIndex;
    use dovetail_memory::HeapPages;
    use dovetail_seam::value_type::{ItemWriter, ModuleId, ModuleValue, Position, ValueType};
    use std::rc::Rc;

    const DB: DbIndex = DbIndex(0);

    /// A value whose only label is `color` with the value `red`.
    #[derive(Debug)]
    struct Red;

    impl ValueType for Red {
        fn memory(&self) -> usize {
            0
        }
    }

    impl ModuleValue for Red {
        fn id(&self) -> ModuleId {
            ModuleId(0)
        }

        fn save(&self, _from: Position, _out: &mut dyn ItemWriter) -> Option<Position> {
            None
        }

        fn duplicate(&self) -> Box<dyn ModuleValue> {
            Box::new(Self)
        }

        fn label(&self, position: usize) -> Option<(&[u8], &[u8])> {
            (position == 0).then_some((b"color", b"red"))
        }
    }

    /// Stores a value at the key `number`, and removes the key that is `kept` numbers before it.
    fn put(keyspace: &mut Keyspace, number: u32, kept: u32) {
        let new = number.to_be_bytes();
        let old = number.wrapping_sub(kept).to_be_bytes();
        let new = keyspace.key(&new);
        let old = keyspace.key(&old);
        keyspace
            .db(DB)
            .put_module(&new, Box::new(Red), ExpireTime::Clear);
        keyspace.db(DB).remove(&old);
    }

    fn entries(keyspace: &Keyspace) -> usize {
        keyspace
            .peek_db(DB)
            .label_candidates(b"color", b"red")
            .count()
    }

    #[test]
    fn entries_of_removed_keys_do_not_pile_up_and_are_swept() {
        let mut keyspace = Keyspace::new(1, 1, Rc::new(HeapPages));
        for number in 0..5000 {
            put(&mut keyspace, number, 100);
            assert!(entries(&keyspace) <= 300, "after {number} keys");
        }
        assert!(entries(&keyspace) > 100);
        (0..100).for_each(|_| keyspace.sweep_labels(64));
        assert_eq!(entries(&keyspace), 100);
    }

    #[test]
    fn the_index_of_a_flushed_database_is_freed_in_slices() {
        let mut keyspace = Keyspace::new(1, 1, Rc::new(HeapPages));
        (0..1000).for_each(|number| put(&mut keyspace, number, 1000));
        keyspace.flush(DB);
        assert_eq!(entries(&keyspace), 0);
        assert!(
            keyspace.free_some(1500),
            "the keys and half of the index are freed"
        );
        assert!(!keyspace.free_some(1500));
    }
}
