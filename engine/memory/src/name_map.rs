//! A hash map from names to values that grows and shrinks by one bucket at a time, so that no insertion stalls the server.

use crate::linear_hash::{LinearHash, Siblings};
use std::hash::BuildHasher;

#[derive(Debug)]
struct Entry<K, V> {
    hash: u64,
    name: K,
    value: V,
}

impl<K: AsRef<[u8]>, V> Entry<K, V> {
    fn is(&self, hash: u64, name: &[u8]) -> bool {
        self.hash == hash && self.name.as_ref() == name
    }
}

/// A map from byte strings `K` to `V`, hashed by `S`.
#[derive(Debug)]
pub struct NameMap<K, V, S> {
    /// `None` until the first insertion, because most maps are never used.
    table: Option<LinearHash<Vec<Entry<K, V>>>>,
    hasher: S,
}

impl<K: AsRef<[u8]>, V, S: BuildHasher> NameMap<K, V, S> {
    /// An empty map. It does not allocate.
    pub const fn new(hasher: S) -> Self {
        Self {
            table: None,
            hasher,
        }
    }

    /// The number of names.
    #[inline]
    pub fn len(&self) -> usize {
        self.table.as_ref().map_or(0, LinearHash::len)
    }

    /// Whether there are no names.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The value of `name`.
    pub fn get(&self, name: &[u8]) -> Option<&V> {
        let table = self.table.as_ref()?;
        let hash = self.hasher.hash_one(name);
        let bucket = table.at(table.address(hash));
        let entry = bucket.iter().find(|entry| entry.is(hash, name))?;
        Some(&entry.value)
    }

    /// The value of `name`, to change it.
    pub fn get_mut(&mut self, name: &[u8]) -> Option<&mut V> {
        let table = self.table.as_mut()?;
        let hash = self.hasher.hash_one(name);
        let bucket = table.at_mut(table.address(hash));
        let entry = bucket.iter_mut().find(|entry| entry.is(hash, name))?;
        Some(&mut entry.value)
    }

    /// Adds `name`, which must not be in the map.
    pub fn insert_new(&mut self, name: K, value: V) {
        debug_assert!(
            self.get(name.as_ref()).is_none(),
            "the name would have two values"
        );
        let table = self.table.get_or_insert_with(LinearHash::new);
        let hash = self.hasher.hash_one(name.as_ref());
        let bucket = table.at_mut(table.address(hash));
        bucket.push(Entry { hash, name, value });
        let fill = bucket.len();
        table.added(fill);

        if table.is_full() {
            let split = |Siblings { low, high, bit }: Siblings<'_, Vec<Entry<K, V>>>| {
                high.extend(low.extract_if(.., |entry| entry.hash & bit != 0));
                low.shrink_to_fit();
            };
            table.grow(split, Vec::len);
        }
    }

    /// Removes `name`, and returns its value.
    pub fn remove(&mut self, name: &[u8]) -> Option<V> {
        let table = self.table.as_mut()?;
        let hash = self.hasher.hash_one(name);
        let bucket = table.at_mut(table.address(hash));
        let position = bucket.iter().position(|entry| entry.is(hash, name))?;
        let entry = bucket.swap_remove(position);
        table.removed(Vec::len);

        if table.is_sparse() {
            table.shrink(|buckets| buckets.low.append(buckets.high), Vec::len);
        }
        Some(entry.value)
    }

    /// All names with their values, in an order that depends on the hasher.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        let entries = self.table.iter().flat_map(LinearHash::iter).flatten();
        entries.map(|entry| (&entry.name, &entry.value))
    }
}
