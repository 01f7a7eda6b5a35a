//! The iterators of ordered maps and sets.

use super::tree::{Side, Walk};
use std::iter::Map;
use std::slice;

/// The entries of a map in a range of keys, in order.
#[derive(Clone, Debug)]
pub struct Range<'a, K, V> {
    pub(super) entries: &'a [(K, V)],
    pub(super) walk: Walk<'a>,
}

impl<'a, K, V> Range<'a, K, V> {
    fn take_end(&mut self, side: Side) -> Option<(&'a K, &'a V)> {
        let (key, value) = &self.entries[self.walk.take(side)?];
        Some((key, value))
    }
}

impl<'a, K, V> Iterator for Range<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        self.take_end(Side::Left)
    }
}

impl<K, V> DoubleEndedIterator for Range<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.take_end(Side::Right)
    }
}

/// All entries of a map, in order.
#[derive(Debug)]
pub struct Iter<'a, K, V> {
    pub(super) range: Range<'a, K, V>,
    pub(super) len: usize,
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        self.len = self.len.checked_sub(1)?;
        self.range.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }
}

impl<K, V> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.len = self.len.checked_sub(1)?;
        self.range.next_back()
    }
}

impl<K, V> ExactSizeIterator for Iter<'_, K, V> {}

// A derived `Clone` would require it of the keys and values.
impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        let range = Range { ..self.range };
        Self { range, ..*self }
    }
}

/// The keys of a map, or the members of a set, in order.
#[derive(Debug)]
pub struct Keys<'a, K, V>(pub(super) Iter<'a, K, V>);

impl<'a, K, V> Iterator for Keys<'a, K, V> {
    type Item = &'a K;

    fn next(&mut self) -> Option<&'a K> {
        Some(self.0.next()?.0)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<K, V> DoubleEndedIterator for Keys<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        Some(self.0.next_back()?.0)
    }
}

impl<K, V> ExactSizeIterator for Keys<'_, K, V> {}

impl<K, V> Clone for Keys<'_, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// All entries of a map, in order, with mutable values.
pub type IterMut<'a, K, V> = Map<slice::IterMut<'a, (K, V)>, fn(&mut (K, V)) -> (&K, &mut V)>;
