//! The ordered map.

use super::entry::{Entry, OccupiedEntry, VacantEntry};
use super::iter::{Iter, IterMut, Keys, Range};
use super::tree::{NodeId, Place, Side, Tree, Walk, shrink};
use std::borrow::Borrow;
use std::fmt;
use std::ops::{Bound, Index, RangeBounds};

/// A map that iterates in the order of its keys. See the [module](super) for when to use it.
///
/// The methods that iterate mutably or by value take O(n) before the first entry, because they sort the vector.
#[derive(Clone)]
pub struct OrderedMap<K, V> {
    /// The entries, in any order.
    pub(super) entries: Vec<(K, V)>,
    pub(super) tree: Tree,
}

impl<K, V> OrderedMap<K, V> {
    /// An empty map. It does not allocate.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            entries: Vec::new(),
            tree: Tree::EMPTY,
        }
    }

    /// The number of entries.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no entries.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Removes all entries, and frees their memory.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    /// The entry with the smallest key.
    #[must_use]
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.tree.end(Side::Left).map(|node| self.pair(node))
    }

    /// The entry with the largest key.
    #[must_use]
    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        self.tree.end(Side::Right).map(|node| self.pair(node))
    }

    /// Removes the entry with the smallest key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        let node = self.tree.end(Side::Left)?;
        Some(self.remove_node(node))
    }

    /// Removes the entry with the largest key.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let node = self.tree.end(Side::Right)?;
        Some(self.remove_node(node))
    }

    /// Visits the entries in order, and removes those for which `keep` returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        let len = self.len();
        let entries = self.sorted_entries();
        entries.retain_mut(|(key, value)| keep(key, value));
        if self.len() < len {
            self.rebuild_tree();
        }
    }

    /// Visits the entries in order, and removes and returns those for which `is_removed` returns true.
    pub fn remove_where(&mut self, mut is_removed: impl FnMut(&K, &mut V) -> bool) -> Vec<(K, V)> {
        let entries = self.sorted_entries();
        let removed = entries.extract_if(.., |(key, value)| is_removed(key, value));
        let removed: Vec<_> = removed.collect();
        if !removed.is_empty() {
            self.rebuild_tree();
        }
        removed
    }

    /// The entries, in order.
    pub fn iter(&self) -> Iter<'_, K, V> {
        let range = Range {
            entries: &self.entries,
            walk: Walk::all(&self.tree),
        };
        let len = self.len();
        Iter { range, len }
    }

    /// The entries, in order, with mutable values.
    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        let entries = self.sorted_entries().iter_mut();
        entries.map(|(key, value)| (key, value))
    }

    /// The keys, in order.
    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter())
    }

    /// The values, in the order of their keys.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + ExactSizeIterator + Clone {
        self.iter().map(|(_, value)| value)
    }

    /// Like [`Self::values`], for changes in place.
    pub fn values_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut V> {
        self.sorted_entries().iter_mut().map(|(_, value)| value)
    }

    /// Like [`Self::keys`], by value.
    pub fn into_keys(self) -> impl DoubleEndedIterator<Item = K> + ExactSizeIterator {
        self.into_iter().map(|(key, _)| key)
    }

    /// Like [`Self::values`], by value.
    pub fn into_values(self) -> impl DoubleEndedIterator<Item = V> + ExactSizeIterator {
        self.into_iter().map(|(_, value)| value)
    }

    fn pair(&self, node: NodeId) -> (&K, &V) {
        let (key, value) = &self.entries[node.position()];
        (key, value)
    }

    #[inline(never)]
    pub(super) fn remove_node(&mut self, node: NodeId) -> (K, V) {
        self.tree.remove(node);
        let entry = self.entries.swap_remove(node.position());
        shrink(&mut self.entries);
        entry
    }

    /// Call this after removing entries from the result of [`Self::sorted_entries`].
    fn rebuild_tree(&mut self) {
        self.tree.rebuild(self.len());
        shrink(&mut self.entries);
    }

    /// Safe code cannot hand out mutable references in the order of the tree, so the entries are moved into that order.
    fn sorted_entries(&mut self) -> &mut Vec<(K, V)> {
        let Self { entries, tree } = self;
        if entries.len() > 1 {
            tree.sort_entries(&mut |one, other| entries.swap(one, other));
        }
        entries
    }
}

impl<K: Ord, V> OrderedMap<K, V> {
    /// The value of `key`.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        Some(self.get_key_value(key)?.1)
    }

    /// The stored key that equals `key`, with its value.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        Some(self.pair(self.find(key)?))
    }

    /// The value of `key`, for a change in place.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let node = self.find(key)?;
        Some(&mut self.entries[node.position()].1)
    }

    /// Whether the map has `key`.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(key).is_some()
    }

    /// Sets the value of `key`, and returns the old value. An existing key is not replaced.
    #[inline(never)]
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.entry(key) {
            Entry::Occupied(entry) => Some(std::mem::replace(entry.into_mut(), value)),
            Entry::Vacant(entry) => {
                entry.insert(value);
                None
            }
        }
    }

    /// Removes `key`, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        Some(self.remove_entry(key)?.1)
    }

    /// Removes `key`, and returns the stored key with its value.
    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let node = self.find(key)?;
        Some(self.remove_node(node))
    }

    /// Looks `key` up in order to insert, change or remove it.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        let map = self;
        match map.search(&key) {
            Ok(node) => Entry::Occupied(OccupiedEntry { map, node }),
            Err(place) => Entry::Vacant(VacantEntry { map, key, place }),
        }
    }

    /// The entries whose keys are in `range`, in order. There are none if its start is above its end.
    pub fn range<Q: Ord + ?Sized>(&self, range: impl RangeBounds<Q>) -> Range<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let first = self.end_within(range.start_bound(), Side::Left);
        let last = self.end_within(range.end_bound(), Side::Right);
        // The ends have passed each other if no key is in the range.
        let ends = first.zip(last);
        let ends = ends.filter(|&(first, last)| self.pair(first).0 <= self.pair(last).0);
        Range {
            entries: &self.entries,
            walk: Walk::new(&self.tree, ends),
        }
    }

    /// The first node within a lower bound, or the last node within an upper bound.
    fn end_within<Q: Ord + ?Sized>(&self, bound: Bound<&Q>, side: Side) -> Option<NodeId>
    where
        K: Borrow<Q>,
    {
        let (Bound::Included(key) | Bound::Excluded(key)) = bound else {
            return self.tree.end(side);
        };
        match (self.search(key), bound) {
            (Ok(node), Bound::Included(_)) => Some(node),
            (Ok(node), _) => self.tree.neighbour(node, side.opposite()),
            (Err(place), _) => self.tree.beside(place, side.opposite()),
        }
    }

    /// Many maps are nearly always empty, and a lookup in them should not cost a call.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Option<NodeId>
    where
        K: Borrow<Q>,
    {
        if self.is_empty() {
            return None;
        }
        self.search(key).ok()
    }

    #[inline(never)]
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<NodeId, Place>
    where
        K: Borrow<Q>,
    {
        self.tree
            .search(|position| key.cmp(self.entries[position].0.borrow()))
    }
}

impl<K, V> Default for OrderedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for OrderedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for OrderedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for OrderedMap<K, V> {}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for OrderedMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the key is in the map")
    }
}

impl<K: Ord, V> Extend<(K, V)> for OrderedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for OrderedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for OrderedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}

impl<K, V> IntoIterator for OrderedMap<K, V> {
    type Item = (K, V);
    type IntoIter = std::vec::IntoIter<(K, V)>;

    fn into_iter(mut self) -> Self::IntoIter {
        self.sorted_entries();
        self.entries.into_iter()
    }
}

impl<'a, K, V> IntoIterator for &'a OrderedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut OrderedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}
