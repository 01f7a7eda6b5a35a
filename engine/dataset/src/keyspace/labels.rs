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

/// The value of `key` if it is a boxed module value, even if the key has expired.
fn module_value<'s>(store: &'s Store<Value>, key: &Key<'_>) -> Option<&'s dyn ModuleValue> {
    match store.find(key.hash, key.bytes)?.body() {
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
        let Some(value) = module_value(store, key).filter(|it| it.label(0).is_some()) else {
            return;
        };
        let name: Rc<[u8]> = key.bytes.into();
        let labels = (0..u32::MAX).map_while(|at| Some((at, value.label(at as usize)?)));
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
