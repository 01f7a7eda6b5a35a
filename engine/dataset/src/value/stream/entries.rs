//! Iterating over the entries of a stream, in both directions.

use super::node::{Entry, Node, StoredEntries};
use super::{Stream, StreamId};
use std::collections::btree_map::Range;

/// Iterates over the entries from one id to another.
#[derive(Debug)]
pub struct Entries<'a> {
    nodes: Range<'a, StreamId, Node>,
    tail: Option<&'a Node>,
    current: StoredEntries<'a>,
    from: StreamId,
    to: StreamId,
}

impl<'a> Iterator for Entries<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        loop {
            for stored in self.current.by_ref() {
                let id = stored.entry.id;
                if id > self.to {
                    return None;
                }
                if id >= self.from && !stored.is_deleted {
                    return Some(stored.entry);
                }
            }
            let next = self.nodes.next().map(|(_, node)| node);
            let next = next.or_else(|| self.tail.take());
            // A node outside of the range may be cold.
            self.current = next.filter(|node| node.first <= self.to)?.stored();
        }
    }
}

/// Iterates backwards over the entries from one id to another.
#[derive(Debug)]
pub struct ReverseEntries<'a> {
    nodes: Range<'a, StreamId, Node>,
    tail: Option<&'a Node>,
    /// The entries of the current node that are still to come, in order.
    current: Vec<Entry<'a>>,
    from: StreamId,
    to: StreamId,
}

impl<'a> Iterator for ReverseEntries<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        loop {
            if let Some(entry) = self.current.pop() {
                return Some(entry);
            }
            let next = match self.tail.take() {
                Some(tail) => tail,
                None => self.nodes.next_back()?.1,
            };
            let from = self.from;
            let to = self.to;
            if next.first > to {
                continue;
            }
            let inside = next.entries().take_while(|entry| entry.id <= to);
            self.current.extend(inside.filter(|entry| entry.id >= from));
        }
    }
}

/// Returns `from` and `to` unchanged, unless `from` is the higher id. The result then selects no entry: it ends at the id
/// `MIN`, which no entry has.
fn in_order(from: StreamId, to: StreamId) -> (StreamId, StreamId) {
    if from <= to {
        (from, to)
    } else {
        (StreamId::MAX, StreamId::MIN)
    }
}

impl Stream {
    /// The entries with ids from `from` to `to`, both included, lowest first.
    #[must_use]
    #[inline]
    pub fn range(&self, from: StreamId, to: StreamId) -> Entries<'_> {
        let (from, to) = in_order(from, to);
        Entries {
            nodes: self.full.range(from..),
            tail: Some(&self.tail),
            current: StoredEntries::default(),
            from,
            to,
        }
    }

    /// The entries with ids from `from` to `to`, both included, highest first.
    #[must_use]
    pub fn reverse_range(&self, from: StreamId, to: StreamId) -> ReverseEntries<'_> {
        let (from, to) = in_order(from, to);
        // Start at the node that would contain `to`. Nodes are keyed by their last id, which may be above `to`.
        let end = self.full.range(to..).next();
        let end = end.map_or(StreamId::MAX, |(last, _)| *last);
        ReverseEntries {
            nodes: self.full.range(from..=end.max(from)),
            tail: Some(&self.tail).filter(|tail| tail.first <= to),
            current: Vec::new(),
            from,
            to,
        }
    }

    /// The entry with this id.
    #[must_use]
    pub fn get(&self, id: StreamId) -> Option<Entry<'_>> {
        self.range(id, id).next()
    }

    /// The first entry.
    #[must_use]
    pub fn first(&self) -> Option<Entry<'_>> {
        self.range(StreamId::MIN, StreamId::MAX).next()
    }

    /// The last entry.
    #[must_use]
    pub fn last(&self) -> Option<Entry<'_>> {
        self.reverse_range(StreamId::MIN, StreamId::MAX).next()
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
