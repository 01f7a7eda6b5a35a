//! Streams: entries with ids that only grow, and consumer groups that share them.
//!
//! A stream is a tree of nodes (`node`), ordered by id, plus a tail node to which entries are added. State that most
//! streams lack, such as groups, is allocated separately, so a stream with one entry is small.
//! Cost: adding an entry and removing the first one is constant, finding an id logarithmic.
//! Not here: the commands (`commands::streams`).

mod compression;
mod entries;
mod frozen;
mod groups;
mod id;
mod info;
mod measured;
mod node;
mod number;
mod packed;
mod pages;
mod pending;
mod producers;
mod rebuild;
mod snapshot;
#[cfg(test)]
mod tests;

pub use frozen::{FrozenEntries, KnownIds, Selection};
pub use groups::{Consumer, Group, Groups, Progress, is_release};
pub use id::{IdText, StreamId};
pub use measured::ValueMut;
pub(crate) use node::listpack::copied_name_bytes;
pub use node::{Entry, Limits};
pub use pending::{DELIVERIES_MAX, Delivery, Pending, PendingList};
pub use producers::{Producers, Remembered, Retention};
pub(super) use rebuild::commands_from;
pub use snapshot::{Counters, LoadedDelivery};

use super::NodeCodec;
use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::{Pageable, ValueType};
use measured::{Measured, MeasuredMap};
use node::Node;
use pages::Pages;

/// The limit for the count of entries ever added: commands and replies use signed 64-bit integers.
const ENTRIES_MAX: u64 = i64::MAX.unsigned_abs();

/// A stream. Unlike other collections it may be empty: the key then stays, with its last id and its groups.
#[derive(Clone, Debug, Default)]
pub struct Stream {
    /// The nodes that get no more entries, by the id of their last entry (even if that entry was deleted).
    full: MeasuredMap<StreamId, Node>,
    /// The node that gets the next entry. It may be empty.
    tail: Node,
    last_id: StreamId,
    len: u64,
    extra: Option<Box<Extra>>,
}

/// The state that many streams never need, such as consumer groups. It is allocated on first use.
#[derive(Clone, Debug, Default)]
struct Extra {
    /// The number of entries that were ever added.
    entries_added: u64,
    /// The highest id that was deleted explicitly, as with XDEL. Trimming does not change it.
    max_deleted_id: StreamId,
    /// The id of the last entry that was added, if XSETID has raised the stream's last id since.
    last_added: Option<StreamId>,
    groups: Groups,
    /// See [`Stream::producers`].
    producers: Option<Box<Producers>>,
    /// `None` unless nodes have been in the cold store.
    pages: Option<Box<Pages>>,
}

/// Which entries trimming keeps: the `MAXLEN` or `MINID` argument of XTRIM and XADD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threshold {
    /// Keep this many of the newest entries.
    MaxLen(u64),
    /// Keep the entries with this id or a higher one.
    MinId(StreamId),
}

/// Whether trimming is exact (`=`) or approximate (`~`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accuracy {
    /// All entries beyond the threshold are removed.
    Exact,
    /// Only whole nodes are removed, which is cheaper. `most` limits the number of removed entries (`LIMIT`).
    Nodes {
        /// The maximum number of entries to remove; 0 means no limit.
        most: u64,
    },
}

impl Stream {
    /// The number of entries.
    #[must_use]
    #[inline]
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The last id: the next entry gets a higher one.
    #[must_use]
    #[inline]
    pub fn last_id(&self) -> StreamId {
        self.last_id
    }

    /// The number of entries that were ever added.
    #[must_use]
    pub fn entries_added(&self) -> u64 {
        self.extra
            .as_ref()
            .map_or(self.len, |extra| extra.entries_added)
    }

    /// The highest id that was deleted explicitly, as with XDEL; [`StreamId::MIN`] if none was.
    #[must_use]
    pub fn max_deleted_id(&self) -> StreamId {
        self.extra
            .as_ref()
            .map_or(StreamId::MIN, |extra| extra.max_deleted_id)
    }

    /// The consumer groups.
    #[must_use]
    pub fn groups(&self) -> &Groups {
        static NONE: Groups = Groups::new();
        self.extra.as_ref().map_or(&NONE, |extra| &extra.groups)
    }

    /// The consumer groups, to change them.
    pub fn groups_mut(&mut self) -> &mut Groups {
        &mut self.extra().groups
    }

    /// The consumer group `name`, to change it.
    pub fn group_mut(&mut self, name: &[u8]) -> Option<ValueMut<'_, Group>> {
        self.extra.as_mut()?.groups.get_mut(name)
    }

    fn extra(&mut self) -> &mut Extra {
        let entries_added = self.len;
        self.extra.get_or_insert_with(|| {
            Box::new(Extra {
                entries_added,
                ..Extra::default()
            })
        })
    }

    /// Adds an entry. `id` must be above [`Self::last_id`]; `texts` are the names and values of its fields.
    #[inline]
    pub fn append<'w>(
        &mut self,
        id: StreamId,
        texts: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
        limits: Limits,
    ) {
        debug_assert!(id > self.last_id, "{id:?} after {:?}", self.last_id);
        debug_assert!(texts.len() > 0, "an entry has at least one field");
        if !self.tail.is_empty() && !self.tail.has_room(texts.clone(), limits) {
            self.finish_tail(limits.codec);
        }
        self.tail.append(self.last_added(), id, texts);
        self.last_id = id;
        self.len += 1;
        if let Some(extra) = &mut self.extra {
            extra.entries_added = (extra.entries_added + 1).min(ENTRIES_MAX);
            extra.last_added = None;
        }
    }

    /// The id of the last entry that was added, even if it was deleted since.
    fn last_added(&self) -> StreamId {
        let raised = self.extra.as_ref().and_then(|extra| extra.last_added);
        raised.unwrap_or(self.last_id)
    }

    /// Makes the next entry begin a new node.
    fn finish_tail(&mut self, codec: Option<NodeCodec>) {
        let last = self.last_added();
        let tail = std::mem::take(&mut self.tail);
        if !tail.is_empty() {
            self.push_full(last, tail, codec);
        }
    }

    /// Sets the last id and the counters, as XSETID does. `last_id` must not be below the last entry.
    pub fn set_counters(
        &mut self,
        last_id: StreamId,
        entries_added: Option<u64>,
        max_deleted_id: Option<StreamId>,
    ) {
        if last_id != self.last_id {
            let mut last = self.last_added();
            if last_id < last {
                last = self.forget_deleted_end();
                // New entries may get ids that trimming has passed.
                self.groups_mut().set_trim_start(StreamId::MIN);
            }
            self.extra().last_added = Some(last);
            self.last_id = last_id;
        }

        if let Some(added) = entries_added {
            debug_assert!(added >= self.len, "{added} of {} entries", self.len);
            self.extra().entries_added = added.min(ENTRIES_MAX);
        }
        if let Some(id) = max_deleted_id {
            self.extra().max_deleted_id = id;
        }
    }

    /// Discards the entries marked as deleted at the end of the stream, because new entries may get lower ids than
    /// these. Returns the id of the last existing entry.
    fn forget_deleted_end(&mut self) -> StreamId {
        if self.tail.is_empty()
            && let Some((key, last)) = self.full.pop_last()
        {
            self.forget_page(key, last.is_cold());
            self.tail = last;
        }
        self.tail.forget_deleted_end()
    }

    /// Deletes an entry. Returns whether there was one.
    pub fn delete(&mut self, id: StreamId) -> bool {
        let is_deleted = self.remove(id);
        if is_deleted {
            let extra = self.extra();
            extra.max_deleted_id = extra.max_deleted_id.max(id);
        }
        is_deleted
    }

    /// Removes an entry without a change of [`Self::max_deleted_id`]. Returns whether there was one.
    fn remove(&mut self, id: StreamId) -> bool {
        let is_removed = self.remove_from_node(id);
        if self.tail.is_empty() {
            self.tail = Node::default();
        }
        if is_removed {
            // Allocate the extra state now: it stores the number of added entries, which no longer equals the
            // length.
            self.extra();
            self.len -= 1;
        }
        is_removed
    }

    /// Removes an entry from the node that would have it. Returns whether there was one.
    fn remove_from_node(&mut self, id: StreamId) -> bool {
        // `full` has all nodes but the tail, keyed by the id of their last entry.
        let Some((&last, mut node)) = self.full.range_mut(id..).next() else {
            return self.tail.delete(id);
        };
        let codec = node.codec();
        let is_removed = node.delete(id);
        let is_empty = node.is_empty();
        drop(node);

        if is_empty {
            self.full.remove(&last);
        } else if codec.is_some() {
            self.convert_node(last, codec);
        }
        if is_removed {
            self.drop_outdated_page(last);
        }
        is_removed
    }

    /// Removes the oldest entries until the stream is within `threshold`. Returns how many were removed.
    pub fn trim(&mut self, threshold: Threshold, accuracy: Accuracy) -> u64 {
        if self.is_within(threshold) {
            return 0;
        }

        // Allocate the extra state now: it stores the number of added entries, which is about to
        // differ from the length.
        self.extra();
        let before = self.len;
        while let Some((last, node)) = self.front() {
            let first = node.first;
            let live = node.len();
            let removes_node = match threshold {
                Threshold::MaxLen(max_len) => self.len - live >= max_len,
                Threshold::MinId(lowest) => last < lowest,
            };
            // Approximate trimming removes only whole nodes, and at most `most` entries (0: no
            // limit).
            if let Accuracy::Nodes { most } = accuracy {
                let exceeds_limit = most > 0 && before - self.len + live > most;
                if !removes_node || exceeds_limit {
                    break;
                }
            }

            if removes_node {
                self.remove_first_node();
                continue;
            }

            let surplus = match threshold {
                Threshold::MaxLen(max_len) => self.len.saturating_sub(max_len),
                Threshold::MinId(lowest) if first >= lowest => 0,
                Threshold::MinId(lowest) => {
                    let node = node.readable();
                    let below = node.entries().take_while(|entry| entry.id < lowest);
                    below.count() as u64
                }
            };
            if surplus < live {
                self.remove_from_first_node(surplus)
            } else {
                self.remove_first_node()
            }
            break;
        }
        before - self.len
    }

    /// Whether the stream already meets the `MAXLEN` or `MINID` threshold, so that trimming would remove nothing.
    #[must_use]
    #[inline]
    pub fn is_within(&self, threshold: Threshold) -> bool {
        match threshold {
            Threshold::MaxLen(most) => self.len <= most,
            Threshold::MinId(lowest) => self.len == 0 || self.first_id() >= lowest,
        }
    }

    /// The first node with entries, and the id of its last entry.
    fn front(&self) -> Option<(StreamId, &Node)> {
        let first = self.full.first_key_value();
        let first = first.map(|(last, node)| (*last, node));
        first.or_else(|| (!self.tail.is_empty()).then(|| (self.last_added(), &self.tail)))
    }

    fn remove_first_node(&mut self) {
        let node = match self.full.pop_first() {
            Some((key, node)) => {
                self.forget_page(key, node.is_cold());
                node
            }
            None => std::mem::take(&mut self.tail),
        };
        self.len -= node.len();
    }

    /// Removes the first `count` entries. The first node must have more entries than that.
    fn remove_from_first_node(&mut self, count: u64) {
        if count == 0 {
            return;
        }
        let removed = u16::try_from(count).unwrap_or(u16::MAX);
        match self.full.first_mut() {
            Some(mut first) => first.remove_front(removed),
            None => self.tail.remove_front(removed),
        }
        if let Some((&key, _)) = self.full.first_key_value() {
            self.drop_outdated_page(key);
        }
        self.len -= u64::from(removed);
    }

    /// The number of nodes that have entries.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.full.len() + usize::from(!self.tail.is_empty())
    }
}

/// Shows the heap blocks of a map by id to active defrag. `show` shows those of a value.
fn defragment_map<V: Measured>(
    map: &mut MeasuredMap<StreamId, V>,
    mover: &mut Mover,
    show: fn(&mut V, &mut Mover),
) {
    map.defragment(mover);
    mover.walk(|mover, position| {
        let (id, mut value) = map.range_mut(StreamId::from_bits(position)..).next()?;
        show(&mut value, mover);
        id.next().map(StreamId::to_bits)
    });
}

impl ValueType for Stream {
    fn memory(&self) -> usize {
        let entries = heap_bytes(size_of::<Self>()) + self.full.memory() + self.tail.memory();
        let Some(extra) = &self.extra else {
            return entries;
        };

        entries
            + heap_bytes(size_of::<Extra>())
            + extra.groups.memory()
            + self.producers().map_or(0, Producers::memory)
            + self.pages().map_or(0, Pages::memory)
    }

    fn free_effort(&self) -> usize {
        self.nodes() + self.groups().free_effort() + self.producers().map_or(0, Producers::ids)
    }

    fn drain(&mut self, budget: &mut u32) {
        while *budget > 0 && self.nodes() > 0 {
            self.remove_first_node();
            *budget -= 1;
        }
        if let Some(extra) = &mut self.extra {
            extra.groups.drain(budget);
            if let Some(producers) = &mut extra.producers {
                producers.drain(budget);
            }
        }
    }

    /// Asserts that the nodes are in order and the counters right. Only tests call it.
    fn check(&self) {
        let mut before = StreamId::MIN;
        for (last, node) in self.full.iter() {
            node.check(*last);
            assert!(
                before < node.first,
                "a node begins before the one in front of it ends"
            );
            before = *last;
        }
        if !self.tail.is_empty() {
            self.tail.check(self.last_added());
            assert!(before < self.tail.first, "the last node begins too early");
        }

        assert!(
            before <= self.last_id,
            "an entry has a higher id than the last one"
        );
        let nodes = self.full.values().chain([&self.tail]);
        assert_eq!(nodes.map(Node::len).sum::<u64>(), self.len, "the length");
        assert!(
            self.entries_added() >= self.len,
            "more entries than were ever added"
        );

        self.full.check();
        self.groups().check();
        self.check_pages();
        if let Some(producers) = self.producers() {
            producers.check();
        }
    }

    /// A stream with more than 16 allocations (nodes, groups, consumers and so on) is long.
    fn is_long(&self) -> bool {
        self.free_effort() > 16
    }

    fn pageable(&self) -> Option<&dyn Pageable> {
        Some(self)
    }

    fn pageable_mut(&mut self) -> Option<&mut dyn Pageable> {
        Some(self)
    }

    fn defragment(&mut self, mover: &mut Mover) {
        self.tail.defragment(mover);
        defragment_map(&mut self.full, mover, Node::defragment);
        if let Some(extra) = &mut self.extra {
            mover.boxed(extra);
            extra.groups.defragment(mover);
        }
    }
}
