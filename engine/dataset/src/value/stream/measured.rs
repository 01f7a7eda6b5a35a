//! A B-tree that keeps a running total of its memory, so that a stream is measured without visiting its parts.
//!
//! A value can only be changed through a [`ValueMut`], which measures it before and after. So no change can miss the total.

use super::StreamId;
use dovetail_memory::{Mover, heap_bytes};
use std::borrow::Borrow;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::ops::{Deref, DerefMut, RangeBounds};
use std::sync::Arc;

/// A key or value of a [`MeasuredMap`].
pub trait Measured: 'static {
    /// The bytes of the heap blocks that it owns. This must cost O(1).
    fn owned_memory(&self) -> usize {
        0
    }
}

impl Measured for u32 {}

impl Measured for StreamId {}

impl Measured for Box<[u8]> {
    fn owned_memory(&self) -> usize {
        heap_bytes(self.len())
    }
}

impl Measured for Arc<[u8]> {
    fn owned_memory(&self) -> usize {
        let reference_counts = 2 * size_of::<usize>();
        heap_bytes(reference_counts + self.len())
    }
}

/// A map that knows its memory. It is read as a [`BTreeMap`].
///
/// The first insertion allocates it, because many streams have a single node and need no map.
pub(super) struct MeasuredMap<K, V>(Option<Box<Tree<K, V>>>);

struct Tree<K, V> {
    map: BTreeMap<K, V>,
    /// The sum of [`Measured::owned_memory`] over all keys and values.
    total: usize,
}

impl<K: Measured + Ord, V: Measured> MeasuredMap<K, V> {
    /// The bytes of an entry in a B-tree that is two thirds full.
    const ENTRY_BYTES: usize = (size_of::<K>() + size_of::<V>()) * 3 / 2;

    pub(super) const fn new() -> Self {
        Self(None)
    }

    #[inline]
    pub(super) fn memory(&self) -> usize {
        match &self.0 {
            Some(tree) if !tree.map.is_empty() => {
                size_of::<Tree<K, V>>() + tree.map.len() * Self::ENTRY_BYTES + tree.total
            }
            _ => 0,
        }
    }

    pub(super) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let tree = self.0.get_or_insert_with(|| Tree::of(BTreeMap::new()));
        let key_bytes = key.owned_memory();
        tree.total += key_bytes + value.owned_memory();

        let former = tree.map.insert(key, value)?;
        tree.total -= key_bytes + former.owned_memory();
        Some(former)
    }

    pub(super) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (_, value) = self.remove_with(|map| map.remove_entry(key))?;
        Some(value)
    }

    pub(super) fn pop_first(&mut self) -> Option<(K, V)> {
        self.remove_with(BTreeMap::pop_first)
    }

    pub(super) fn pop_last(&mut self) -> Option<(K, V)> {
        self.remove_with(BTreeMap::pop_last)
    }

    fn remove_with(
        &mut self,
        remove: impl FnOnce(&mut BTreeMap<K, V>) -> Option<(K, V)>,
    ) -> Option<(K, V)> {
        let tree = self.0.as_mut()?;
        let (key, value) = remove(&mut tree.map)?;
        tree.total -= key.owned_memory() + value.owned_memory();
        Some((key, value))
    }

    pub(super) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<ValueMut<'_, V>>
    where
        K: Borrow<Q>,
    {
        let (map, total) = self.map_and_total()?;
        Some(ValueMut::new(map.get_mut(key)?, total))
    }

    pub(super) fn first_mut(&mut self) -> Option<ValueMut<'_, V>> {
        let (map, total) = self.map_and_total()?;
        Some(ValueMut::new(map.first_entry()?.into_mut(), total))
    }

    #[inline]
    pub(super) fn range_mut(
        &mut self,
        keys: impl RangeBounds<K>,
    ) -> impl DoubleEndedIterator<Item = (&K, ValueMut<'_, V>)> {
        let (map, total) = self.map_and_total().unzip();
        let entries = map.map(|map| map.range_mut(keys)).unwrap_or_default();
        entries.filter_map(move |(key, value)| Some((key, ValueMut::new(value, total?))))
    }

    fn map_and_total(&mut self) -> Option<(&mut BTreeMap<K, V>, &Cell<usize>)> {
        let tree = self.0.as_deref_mut()?;
        Some((&mut tree.map, Cell::from_mut(&mut tree.total)))
    }

    /// Shows the heap blocks of the tree to active defrag, but none that its keys and values own.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        if let Some(tree) = &mut self.0 {
            mover.boxed(tree);
            mover.map(&mut tree.map);
        }
    }

    /// Asserts that the running total is right.
    pub(super) fn check(&self) {
        if let Some(tree) = &self.0 {
            assert_eq!(tree.total, total_of(&tree.map), "the memory of a map");
        }
    }
}

impl<K: Measured, V: Measured> Tree<K, V> {
    fn of(map: BTreeMap<K, V>) -> Box<Self> {
        let total = total_of(&map);
        Box::new(Self { map, total })
    }
}

fn total_of(map: &BTreeMap<impl Measured, impl Measured>) -> usize {
    map.iter()
        .map(|(key, value)| key.owned_memory() + value.owned_memory())
        .sum()
}

impl<K: Measured, V: Measured> Deref for MeasuredMap<K, V> {
    type Target = BTreeMap<K, V>;

    #[inline]
    fn deref(&self) -> &Self::Target {
        match &self.0 {
            Some(tree) => &tree.map,
            None => const { &BTreeMap::new() },
        }
    }
}

impl<K, V> Default for MeasuredMap<K, V> {
    fn default() -> Self {
        Self(None)
    }
}

impl<K: Measured + Clone, V: Measured + Clone> Clone for MeasuredMap<K, V> {
    /// Measures the copy anew, because it has none of the spare capacity.
    fn clone(&self) -> Self {
        Self(self.0.as_ref().map(|tree| Tree::of(tree.map.clone())))
    }
}

impl<K: Measured + Debug, V: Measured + Debug> Debug for MeasuredMap<K, V> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(out)
    }
}

impl<K: Measured + Eq, V: Measured + Eq> PartialEq for MeasuredMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<K: Measured + Eq, V: Measured + Eq> Eq for MeasuredMap<K, V> {}

/// Mutable access to a part of a stream. Dropping it updates the stream's memory total.
#[derive(Debug)]
pub struct ValueMut<'a, V: Measured> {
    value: &'a mut V,
    total: &'a Cell<usize>,
    /// The memory before the first change. A value that a search only reads is never measured.
    before: Option<usize>,
}

impl<'a, V: Measured> ValueMut<'a, V> {
    const fn new(value: &'a mut V, total: &'a Cell<usize>) -> Self {
        Self {
            value,
            total,
            before: None,
        }
    }
}

impl<V: Measured> Deref for ValueMut<'_, V> {
    type Target = V;

    #[inline]
    fn deref(&self) -> &V {
        self.value
    }
}

impl<V: Measured> DerefMut for ValueMut<'_, V> {
    #[inline]
    fn deref_mut(&mut self) -> &mut V {
        self.before.get_or_insert_with(|| self.value.owned_memory());
        self.value
    }
}

impl<V: Measured> Drop for ValueMut<'_, V> {
    #[inline]
    fn drop(&mut self) {
        if let Some(before) = self.before {
            let after = self.value.owned_memory();
            self.total.set(self.total.get() - before + after);
        }
    }
}
