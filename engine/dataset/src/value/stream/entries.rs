//! Visiting the entries of a stream, in both directions.
//!
//! An entry is only lent to the visitor, because it may be part of a temporary copy of a compressed node.

use super::node::Entry;
use super::{Stream, StreamId};

impl Stream {
    /// Visits the entries with ids from `from` to `to`, both included, lowest first, until `visit` returns false.
    #[inline]
    pub fn visit(&self, from: StreamId, to: StreamId, mut visit: impl FnMut(Entry<'_>) -> bool) {
        if from > to {
            return;
        }

        let full = self.full.range(from..).map(|(_, node)| node);
        // A node outside of the range may be cold.
        for node in full.chain([&self.tail]).take_while(|node| node.first <= to) {
            for entry in node.readable().entries() {
                if entry.id > to || (entry.id >= from && !visit(entry)) {
                    return;
                }
            }
        }
    }

    /// Like [`Self::visit`], highest first.
    pub fn visit_back(
        &self,
        from: StreamId,
        to: StreamId,
        mut visit: impl FnMut(Entry<'_>) -> bool,
    ) {
        for (_, node) in self.nodes_between(from, to).rev() {
            let node = node.readable();
            if !node.entries_back(from, to).all(&mut visit) {
                return;
            }
        }
    }

    /// Calls `read` with the entry that has this id, if there is one.
    pub fn with_entry<R>(&self, id: StreamId, read: impl FnOnce(Entry<'_>) -> R) -> Option<R> {
        let full = self.full.range(id..).next();
        let node = full.map_or(&self.tail, |(_, node)| node);
        if node.first > id {
            return None;
        }

        let node = node.readable();
        let next = node.entries().find(|entry| entry.id >= id);
        next.filter(|entry| entry.id == id).map(read)
    }

    /// Whether an entry has this id.
    #[must_use]
    pub fn contains(&self, id: StreamId) -> bool {
        self.with_entry(id, |_| ()).is_some()
    }

    /// The id of the first entry from `from` on.
    #[must_use]
    pub fn next_entry_id(&self, from: StreamId) -> Option<StreamId> {
        let mut found = None;
        self.visit(from, StreamId::MAX, |entry| {
            found = Some(entry.id);
            false
        });
        found
    }

    /// The id of the last entry. Unlike [`Self::last_id`], it ignores deleted entries.
    #[must_use]
    pub fn last_entry_id(&self) -> Option<StreamId> {
        let (_, node) = self
            .nodes_between(StreamId::MIN, StreamId::MAX)
            .next_back()?;
        node.readable().entries().last().map(|entry| entry.id)
    }

    /// The id of the first entry; [`StreamId::MIN`] if there is none.
    #[must_use]
    #[inline]
    pub fn first_id(&self) -> StreamId {
        match self.full.first_key_value() {
            Some((_, node)) => node.first,
            None if self.tail.is_empty() => StreamId::MIN,
            None => self.tail.first,
        }
    }
}
