//! A map that finds the entries whose keys are prefixes of a name.

use std::collections::BTreeMap;

/// A map from prefixes to `V`. They are grouped by length, so a search makes one lookup for each length in use.
#[derive(Debug, Default)]
pub(crate) struct PrefixMap<V> {
    by_length: BTreeMap<usize, BTreeMap<Box<[u8]>, V>>,
}

impl<V: Default> PrefixMap<V> {
    pub(crate) fn len(&self) -> usize {
        self.by_length.values().map(BTreeMap::len).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_length.is_empty()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.by_length.values().flat_map(BTreeMap::values)
    }

    pub(crate) fn get_mut(&mut self, prefix: &[u8]) -> Option<&mut V> {
        self.by_length.get_mut(&prefix.len())?.get_mut(prefix)
    }

    pub(crate) fn get_or_default(&mut self, prefix: &[u8]) -> &mut V {
        let group = self.by_length.entry(prefix.len()).or_default();
        group.entry(prefix.into()).or_default()
    }

    pub(crate) fn remove(&mut self, prefix: &[u8]) {
        let Some(group) = self.by_length.get_mut(&prefix.len()) else {
            return;
        };
        group.remove(prefix);
        if group.is_empty() {
            self.by_length.remove(&prefix.len());
        }
    }

    /// The prefixes of `name` that are in the map, with their values, shortest first.
    pub(crate) fn prefixes_of<'a>(
        &'a self,
        name: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], &'a V)> {
        let groups = self.by_length.range(..=name.len());
        let found = groups.filter_map(move |(len, group)| group.get_key_value(&name[..*len]));
        found.map(|(prefix, value)| (&**prefix, value))
    }
}
