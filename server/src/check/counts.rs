//! Counters whose memory does not grow with the size of the file.

use std::borrow::Borrow;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The maximum number of separate counters in a [`Tally`]; all further names share one counter.
const ROWS_MAX: usize = 4096;

/// A number of items, such as keys or commands, and their total size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) number: u64,
    /// The total size of the counted items in the file, in bytes.
    pub(crate) bytes: u64,
}

impl Count {
    /// Counts one more item of this size.
    #[inline]
    pub(crate) fn add(&mut self, bytes: u64) {
        self.number += 1;
        self.bytes += bytes;
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.number += other.number;
        self.bytes += other.bytes;
    }
}

/// A table of counters, one for each name or number, such as a command name or a database.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally<K> {
    rows: BTreeMap<K, Count>,
    rest: Count,
}

impl<K: Ord> Tally<K> {
    #[inline]
    pub(crate) fn add<Q>(&mut self, key: &Q, count: Count)
    where
        K: Borrow<Q>,
        Q: Ord + ToOwned<Owned = K> + ?Sized,
    {
        if let Some(row) = self.rows.get_mut(key) {
            row.merge(count);
        } else if self.rows.len() < ROWS_MAX {
            self.rows.insert(key.to_owned(), count);
        } else {
            self.rest.merge(count);
        }
    }

    /// The counters, sorted by key.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (&K, &Count)> {
        self.rows.iter()
    }

    /// The shared counter for all keys that came after the limit on separate counters was reached.
    pub(crate) fn rest(&self) -> Count {
        self.rest
    }
}

/// Collects the N largest items of a file, such as its largest keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Biggest<T> {
    wanted: usize,
    /// Items by size and offset; of items with equal sizes, the first in the file counts as larger.
    held: BTreeMap<(u64, Reverse<u64>), T>,
}

impl<T> Biggest<T> {
    pub(crate) fn new(wanted: usize) -> Self {
        Self {
            wanted,
            held: BTreeMap::new(),
        }
    }

    /// Whether an item of this size would be among the largest so far, so that it is worth adding.
    #[inline]
    pub(crate) fn wants(&self, bytes: u64) -> bool {
        self.held.len() < self.wanted
            || self
                .held
                .first_key_value()
                .is_some_and(|((least, _), _)| bytes > *least)
    }

    /// Adds the item at offset `at`.
    pub(crate) fn add(&mut self, bytes: u64, at: u64, what: T) {
        self.held.insert((bytes, Reverse(at)), what);
        if self.held.len() > self.wanted {
            self.held.pop_first();
        }
    }

    /// Size, offset and item, largest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, u64, &T)> {
        let rows = self.held.iter().rev();
        rows.map(|((bytes, Reverse(at)), what)| (*bytes, *at, what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_items_are_kept_and_the_first_of_equal_ones() {
        let mut biggest = Biggest::new(2);
        for (at, bytes) in [5, 9, 5, 1, 7, 9].into_iter().enumerate() {
            let at = at as u64;
            if biggest.wants(bytes) {
                biggest.add(bytes, at, at);
            }
        }
        let kept: Vec<_> = biggest.iter().collect();
        assert_eq!(kept, [(9, 1, &1), (9, 5, &5)]);
        assert!(!Biggest::<()>::new(0).wants(1));
    }

    #[test]
    fn keys_beyond_the_limit_share_one_counter() {
        let mut tally = Tally::<u64>::default();
        let one = Count {
            number: 1,
            bytes: 3,
        };
        for key in 0..ROWS_MAX as u64 + 2 {
            tally.add(&key, one);
        }
        tally.add(&0, one);
        assert_eq!(tally.rows().count(), ROWS_MAX);
        assert_eq!(tally.rows().next().map(|(_, row)| row.number), Some(2));
        assert_eq!((tally.rest().number, tally.rest().bytes), (2, 6));
    }
}
