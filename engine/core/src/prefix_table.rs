//! A table that finds the members of all prefixes of a name.

use bytes::Bytes;
use dovetail_base::map::hasher;
use dovetail_dataset::keyspace::{Joined, NameTable};
use std::borrow::Borrow;
use std::collections::BTreeMap;

/// A [`NameTable`] whose names are prefixes. A search makes one lookup for each length in use.
#[derive(Debug)]
pub(crate) struct PrefixTable<M, T> {
    table: NameTable<M, T>,
    /// The number of prefixes of each length.
    lengths: BTreeMap<usize, usize>,
}

impl<M: Ord + Clone, T: Copy> PrefixTable<M, T> {
    /// An empty table. `seed` is for hashing.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            table: NameTable::new(hasher(seed)),
            lengths: BTreeMap::new(),
        }
    }

    /// The members of each prefix.
    pub(crate) const fn table(&self) -> &NameTable<M, T> {
        &self.table
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lengths.is_empty()
    }

    pub(crate) fn add(&mut self, prefix: &[u8], member: M, detail: T) {
        let name = Bytes::copy_from_slice(prefix);
        if self.table.add(name, member, detail) == Joined::First {
            *self.lengths.entry(prefix.len()).or_default() += 1;
        }
    }

    /// Removes `member` from `prefix`, if it is there. Returns whether it was the last one.
    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, prefix: &[u8], member: &Q) -> bool
    where
        M: Borrow<Q>,
    {
        let was_last = self.table.remove(prefix, member);
        if was_last && let Some(count) = self.lengths.get_mut(&prefix.len()) {
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&prefix.len());
            }
        }
        was_last
    }

    /// The prefixes of `name` that have members, shortest first.
    pub(crate) fn prefixes_of<'n>(&self, name: &'n [u8]) -> impl Iterator<Item = &'n [u8]> {
        self.candidates(name)
            .filter(|prefix| self.table.member_count(prefix) > 0)
    }

    /// The members of all prefixes of `name`.
    pub(crate) fn members_along<'a>(&'a self, name: &[u8]) -> impl Iterator<Item = (&'a M, T)> {
        self.candidates(name)
            .flat_map(|prefix| self.table.members(prefix))
    }

    /// The prefixes of `name` whose lengths are in use.
    fn candidates<'n>(&self, name: &'n [u8]) -> impl Iterator<Item = &'n [u8]> {
        self.lengths.keys().map_while(move |len| name.get(..*len))
    }

    /// Asserts that each prefix has members, and that a search tries its length.
    pub(crate) fn check(&self) {
        self.table.check();

        let mut lengths = BTreeMap::new();
        for prefix in self.table.names() {
            *lengths.entry(prefix.len()).or_default() += 1;
        }
        assert_eq!(self.lengths, lengths, "the lengths of the prefixes");
    }
}
