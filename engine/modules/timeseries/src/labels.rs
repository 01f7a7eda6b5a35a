//! The labels of a series: pairs of a name and a value, in the order in which the client gave them.

use dovetail_memory::{Mover, heap_bytes};

/// A name and a value.
pub(crate) type Label<'a> = (&'a [u8], &'a [u8]);

/// A list of labels in two allocations. A name may occur more than once.
#[derive(Clone, Debug, Default)]
pub(crate) struct Labels {
    /// All names and values, one after the other.
    bytes: Box<[u8]>,
    /// For each label, where its name and its value end in `bytes`.
    ends: Box<[(usize, usize)]>,
}

impl Labels {
    pub(crate) fn new(labels: &[Label<'_>]) -> Self {
        let mut bytes = Vec::new();
        let ends = labels.iter().map(|(name, value)| {
            bytes.extend_from_slice(name);
            bytes.extend_from_slice(value);
            (bytes.len() - value.len(), bytes.len())
        });
        Self {
            ends: ends.collect(),
            bytes: bytes.into(),
        }
    }

    pub(crate) const fn len(&self) -> usize {
        self.ends.len()
    }

    pub(crate) fn get(&self, position: usize) -> Option<Label<'_>> {
        let (middle, end) = *self.ends.get(position)?;
        let start = self.ends[..position].last().map_or(0, |before| before.1);
        Some((&self.bytes[start..middle], &self.bytes[middle..end]))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Label<'_>> {
        (0..).map_while(|position| self.get(position))
    }

    pub(crate) fn memory(&self) -> usize {
        heap_bytes(self.bytes.len()) + heap_bytes(size_of_val(&*self.ends))
    }

    /// Shows the heap blocks to active defrag.
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        mover.slice(&mut self.bytes);
        mover.slice(&mut self.ends);
    }
}
