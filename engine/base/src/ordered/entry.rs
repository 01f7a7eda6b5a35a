//! The entry API of an ordered map: one search for a lookup and the change that follows it.

use super::OrderedMap;
use super::tree::{NodeId, Place};

/// The result of [`OrderedMap::entry`].
#[derive(Debug)]
pub enum Entry<'a, K, V> {
    /// The key is not in the map.
    Vacant(VacantEntry<'a, K, V>),
    /// The key is in the map.
    Occupied(OccupiedEntry<'a, K, V>),
}

impl<'a, K, V> Entry<'a, K, V> {
    /// The value of the key. If there is none, the result of `create` is inserted first.
    pub fn or_insert_with(self, create: impl FnOnce() -> V) -> &'a mut V {
        match self {
            Self::Vacant(entry) => entry.insert(create()),
            Self::Occupied(entry) => entry.into_mut(),
        }
    }

    /// The value of the key. If there is none, `value` is inserted first.
    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    /// The value of the key. If there is none, the default is inserted first.
    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

/// A key that is not in the map.
#[derive(Debug)]
pub struct VacantEntry<'a, K, V> {
    pub(super) map: &'a mut OrderedMap<K, V>,
    pub(super) key: K,
    pub(super) place: Place,
}

impl<'a, K, V> VacantEntry<'a, K, V> {
    /// Inserts the key with `value`.
    #[inline(never)]
    pub fn insert(self, value: V) -> &'a mut V {
        self.map.tree.insert(self.place);
        &mut self.map.entries.push_mut((self.key, value)).1
    }
}

/// A key that is in the map.
#[derive(Debug)]
pub struct OccupiedEntry<'a, K, V> {
    pub(super) map: &'a mut OrderedMap<K, V>,
    pub(super) node: NodeId,
}

impl<'a, K, V> OccupiedEntry<'a, K, V> {
    /// The value.
    #[must_use]
    pub fn get(&self) -> &V {
        &self.map.entries[self.node.position()].1
    }

    /// The value, for a change in place.
    pub fn get_mut(&mut self) -> &mut V {
        &mut self.map.entries[self.node.position()].1
    }

    /// Like [`Self::get_mut`], for as long as the map is borrowed.
    #[must_use]
    pub fn into_mut(self) -> &'a mut V {
        &mut self.map.entries[self.node.position()].1
    }

    /// Removes the key, and returns its value.
    pub fn remove(self) -> V {
        self.map.remove_node(self.node).1
    }
}
