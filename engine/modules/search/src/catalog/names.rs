//! A table of names that is also in the order of their values: for aliases, and for the deadlines of temporary indexes.

use std::collections::{BTreeMap, BTreeSet};

/// A value for each name.
#[derive(Debug, Default)]
pub(crate) struct Names<V> {
    by_name: BTreeMap<Vec<u8>, V>,
    by_value: BTreeSet<(V, Vec<u8>)>,
}

impl<V: Ord + Clone> Names<V> {
    pub(crate) fn get(&self, name: &[u8]) -> Option<&V> {
        self.by_name.get(name)
    }

    pub(crate) fn contains_key(&self, name: &[u8]) -> bool {
        self.by_name.contains_key(name)
    }

    /// Gives `name` this value, instead of any other.
    pub(crate) fn insert(&mut self, name: Vec<u8>, value: V) {
        self.remove(&name);
        self.by_value.insert((value.clone(), name.clone()));
        self.by_name.insert(name, value);
    }

    pub(crate) fn remove(&mut self, name: &[u8]) {
        if let Some((name, value)) = self.by_name.remove_entry(name) {
            self.by_value.remove(&(value, name));
        }
    }

    /// All names in their order, with their values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Vec<u8>, &V)> {
        self.by_name.iter()
    }

    /// The lowest value, with a name that has it.
    pub(super) fn lowest(&self) -> Option<&(V, Vec<u8>)> {
        self.by_value.first()
    }

    /// The names that have this value, in their order.
    pub(crate) fn with_value(&self, value: &V) -> Vec<Vec<u8>> {
        let from = self.by_value.range((value.clone(), Vec::new())..);
        let same = from.take_while(|(other, _)| other == value);
        same.map(|(_, name)| name.clone()).collect()
    }
}
