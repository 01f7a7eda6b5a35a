//! Consumer groups: the last delivered id, the consumers and the pending entries of each group.

use super::StreamId;
use super::measured::{Measured, MeasuredMap, ValueMut};
use super::pending::{Delivery, Pending, PendingList};
use dovetail_memory::{Mover, heap_bytes};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The consumer groups of a stream, by name.
#[derive(Clone, Debug, Default)]
pub struct Groups {
    by_name: MeasuredMap<Box<[u8]>, Group>,
    /// The result of [`Self::progress`], until a group may have changed.
    progress: Option<Progress>,
    /// See [`Self::trim_start`]. It is up to date only while `progress` is.
    trim_start: StreamId,
}

/// How far all groups of a stream have come.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// See [`Groups::read_by_all`].
    pub read_by_all: StreamId,
    /// No lower id is pending in any group.
    pub first_pending: StreamId,
    /// No higher id is pending in any group.
    last_pending: StreamId,
}

impl Progress {
    const WITHOUT_GROUPS: Self = Self {
        read_by_all: StreamId::MAX,
        first_pending: StreamId::MAX,
        last_pending: StreamId::MIN,
    };

    fn including(mut self, group: &Group) -> Self {
        self.read_by_all = self.read_by_all.min(group.last_delivered);
        if let (Some(first), Some(last)) = (group.pending.first(), group.pending.last()) {
            self.first_pending = self.first_pending.min(first);
            self.last_pending = self.last_pending.max(last);
        }
        self
    }

    fn may_be_pending(self, id: StreamId) -> bool {
        (self.first_pending..=self.last_pending).contains(&id)
    }
}

impl Groups {
    pub(super) const fn new() -> Self {
        Self {
            by_name: MeasuredMap::new(),
            progress: None,
            trim_start: StreamId::MIN,
        }
    }

    /// The number of groups.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Whether the stream has no consumer groups.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The group `name`.
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&Group> {
        self.by_name.get(name)
    }

    /// The group `name`, to change it.
    pub fn get_mut(&mut self, name: &[u8]) -> Option<ValueMut<'_, Group>> {
        self.progress = None;
        self.by_name.get_mut(name)
    }

    /// All groups, in the order of their names.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &Group)> {
        self.by_name.iter().map(|(name, group)| (&**name, group))
    }

    /// Adds a group. Returns false if a group with this name exists.
    pub fn insert(&mut self, name: &[u8], group: Group) -> bool {
        let is_free = !self.by_name.contains_key(name);
        if is_free {
            self.progress = None;
            self.by_name.insert(name.into(), group);
        }
        is_free
    }

    /// Removes a group. Returns whether there was one.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        self.progress = None;
        self.trim_start = StreamId::MIN;
        self.by_name.remove(name).is_some()
    }

    /// Whether a group still needs the entry `id`: it is pending there, or was not delivered yet.
    #[must_use]
    pub fn need(&self, id: StreamId) -> bool {
        if let Some(progress) = self.progress
            && !progress.may_be_pending(id)
        {
            return progress.read_by_all < id;
        }

        let mut groups = self.by_name.values();
        groups.any(|group| group.last_delivered < id || group.pending.get(id).is_some())
    }

    /// The opposite of [`Self::need`]. A yes takes a visit to each group, so it remembers their progress for the next id.
    pub fn are_done_with(&mut self, id: StreamId) -> bool {
        if self.need(id) {
            return false;
        }
        self.progress();
        true
    }

    /// The id up to which every group has read the stream; `StreamId::MAX` if there are no groups.
    #[must_use]
    pub fn read_by_all(&self) -> StreamId {
        let read = self.by_name.values().map(|group| group.last_delivered);
        read.min().unwrap_or(StreamId::MAX)
    }

    /// How far all groups have come. It is remembered, so that trimming and deleting need not visit each group.
    pub fn progress(&mut self) -> Progress {
        self.progress.unwrap_or_else(|| self.update_each(|_, _| {}))
    }

    /// Calls `change` with each group and its name, and remembers how far all have come afterwards.
    fn update_each<'a>(
        &'a mut self,
        mut change: impl FnMut(&'a [u8], &mut ValueMut<'_, Group>),
    ) -> Progress {
        let mut progress = Progress::WITHOUT_GROUPS;
        for (name, mut group) in self.by_name.range_mut(..) {
            change(name, &mut group);
            progress = progress.including(&group);
            if let Some(removed) = group.pending.lowest_removed {
                self.trim_start = self.trim_start.min(removed);
                group.pending.lowest_removed = None;
            }
        }
        self.progress = Some(progress);
        progress
    }

    /// Where trimming with ACKED begins its search. Each entry with a lower id is pending in some group.
    pub fn trim_start(&mut self) -> StreamId {
        self.progress();
        self.trim_start
    }

    /// Notes that each entry below `id` is pending in some group.
    pub const fn set_trim_start(&mut self, id: StreamId) {
        self.trim_start = id;
    }

    /// How many of these `ids` are pending, up to `most`. An id counts once for each group that has it.
    pub(super) fn count_pending(&self, ids: RangeInclusive<StreamId>, most: usize) -> usize {
        if let Some(known) = self.progress
            && (*ids.end() < known.first_pending || known.last_pending < *ids.start())
        {
            return 0;
        }

        let groups = self.by_name.values();
        let pending = groups.flat_map(|group| group.pending.range(ids.clone()));
        pending.take(most).count()
    }

    /// Acknowledges `id` in all groups. Returns the names of the groups in which it was pending.
    pub fn forget(&mut self, id: StreamId) -> Vec<&[u8]> {
        if self.progress.is_some_and(|known| !known.may_be_pending(id)) {
            return Vec::new();
        }

        let mut names = Vec::new();
        self.update_each(|name, group| {
            // Look first, because a group is measured whenever it may change.
            if group.pending.get(id).is_some() {
                group.acknowledge(id);
                names.push(name);
            }
        });
        names
    }

    pub(super) fn memory(&self) -> usize {
        self.by_name.memory()
    }

    pub(super) fn free_effort(&self) -> usize {
        let groups = self.by_name.values();
        groups
            .map(|group| 1 + group.pending.pages() + group.by_name.len())
            .sum()
    }

    /// Frees up to `budget` allocations and subtracts their number from `budget`.
    pub(super) fn drain(&mut self, budget: &mut u32) {
        while *budget > 0 {
            let Some(mut group) = self.by_name.first_mut() else {
                break;
            };
            *budget -= 1;
            if group.pending.remove_first_page() {
                continue;
            }
            match group.by_name.pop_first() {
                Some((_, number)) => group.consumers[number as usize] = None,
                None => {
                    drop(group);
                    self.by_name.pop_first();
                }
            }
        }
    }

    pub(super) fn check(&self) {
        self.by_name.check();
        self.by_name.values().for_each(Group::check);
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        self.by_name.defragment(mover);

        let count = self.by_name.len();
        let mut groups = self.by_name.range_mut(..).enumerate();
        mover.each(count, |mover, index| {
            if let Some((_, (_, mut group))) = groups.find(|(nth, _)| *nth == index) {
                mover.vec(&mut group.consumers);
                group.by_name.defragment(mover);
                group.pending.defragment(mover);
            }
        });
    }
}

/// A consumer of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// The name.
    pub name: Arc<[u8]>,
    /// When the consumer last asked for entries, in unix milliseconds.
    pub seen_ms: u64,
    /// When the consumer last got entries; `None` if it never did.
    pub active_ms: Option<u64>,
    /// How many entries are pending for this consumer.
    pub pending: usize,
}

/// Whether `name` and the delivery `time` are the special values that mark a pending entry as released by XNACK.
///
/// A server without XNACK gets a released entry as delivered to the empty name at time 0, and passes it on so. It sees an
/// ordinary consumer, whose entries any other consumer may claim.
#[must_use]
pub const fn is_release(name: &[u8], time: u64) -> bool {
    name.is_empty() && time == 0
}

/// A consumer group.
#[derive(Clone, Debug, Default)]
pub struct Group {
    /// The last id that was delivered to a consumer.
    pub last_delivered: StreamId,
    /// How many entries the group has read, counted from the beginning of the stream; `None` if unknown.
    pub entries_read: Option<u64>,
    pending: PendingList,
    /// The consumers. A consumer's number is its index here; `None` marks a removed consumer.
    consumers: Vec<Option<Consumer>>,
    /// The numbers of removed consumers, to be used again. The lowest is used first, so that `consumers` can shrink.
    free: BTreeSet<u32>,
    by_name: MeasuredMap<Arc<[u8]>, u32>,
}

impl Measured for Group {
    fn owned_memory(&self) -> usize {
        self.consumer_memory() + self.pending.memory()
    }
}

impl Group {
    /// A group that has read the stream up to `last_delivered`.
    #[must_use]
    pub fn new(last_delivered: StreamId, entries_read: Option<u64>) -> Self {
        Self {
            last_delivered,
            entries_read,
            ..Self::default()
        }
    }

    /// The bytes that the consumers take, without their pending entries.
    #[must_use]
    pub fn consumer_memory(&self) -> usize {
        let slots = self.consumers.capacity() * size_of::<Option<Consumer>>();
        heap_bytes(slots) + self.by_name.memory()
    }

    /// The entries that no consumer has acknowledged.
    #[must_use]
    pub fn pending(&self) -> &PendingList {
        &self.pending
    }

    /// The consumers with their numbers, in the order of their names.
    pub fn consumers(&self) -> impl ExactSizeIterator<Item = (u32, &Consumer)> {
        let numbers = self.by_name.values();
        numbers.map(|number| (*number, self.consumer(*number)))
    }

    /// The consumer with this number.
    ///
    /// # Panics
    /// When the consumer was removed. Pending entries never refer to a removed consumer.
    #[must_use]
    pub fn consumer(&self, number: u32) -> &Consumer {
        let consumer = self.consumers[number as usize].as_ref();
        consumer.expect("a consumer is removed together with its pending entries")
    }

    /// The consumer with this number, to change its times.
    ///
    /// # Panics
    /// See [`Self::consumer`].
    pub fn consumer_mut(&mut self, number: u32) -> &mut Consumer {
        let consumer = self.consumers[number as usize].as_mut();
        consumer.expect("a consumer is removed together with its pending entries")
    }

    /// The number of the consumer `name`.
    #[must_use]
    pub fn find_consumer(&self, name: &[u8]) -> Option<u32> {
        self.by_name.get(name).copied()
    }

    /// Adds a consumer that was seen at `now_ms`. Returns its number, and whether it is new.
    pub fn add_consumer(&mut self, name: &[u8], now_ms: u64) -> (u32, bool) {
        if let Some(number) = self.find_consumer(name) {
            return (number, false);
        }
        let name: Arc<[u8]> = name.into();
        let consumer = Some(Consumer {
            name: Arc::clone(&name),
            seen_ms: now_ms,
            active_ms: None,
            pending: 0,
        });
        let number = self.free.pop_first().unwrap_or_else(|| {
            self.consumers.push(None);
            u32::try_from(self.consumers.len() - 1).unwrap_or(u32::MAX)
        });
        self.consumers[number as usize] = consumer;
        self.by_name.insert(name, number);
        (number, true)
    }

    /// Removes a consumer and its pending entries. Returns the number of these entries; `None` if there is no such
    /// consumer.
    pub fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        let number = self.by_name.remove(name)?;
        self.free.insert(number);
        let consumer = self.consumers[number as usize].take();
        let expected = consumer.map_or(0, |consumer| consumer.pending);
        let removed = match expected {
            0 => 0,
            _ => self.pending.remove_consumer(number),
        };
        debug_assert_eq!(removed, expected, "pending entries of a removed consumer");

        while self.consumers.pop_if(|last| last.is_none()).is_some() {
            self.free.pop_last();
        }
        if self.consumers.len() < self.consumers.capacity() / 4 {
            self.consumers.shrink_to(2 * self.consumers.len());
        }
        Some(removed)
    }

    /// The entries of one consumer with ids in `range`, in order.
    pub fn pending_of(
        &self,
        consumer: u32,
        range: RangeInclusive<StreamId>,
    ) -> impl Iterator<Item = Pending> {
        self.pending.of_consumer(consumer, range)
    }

    /// The name of the consumer that got `delivery`; empty if XNACK has released the entry.
    #[must_use]
    pub fn owner(&self, delivery: Delivery) -> &[u8] {
        match delivery.consumer {
            Some(number) => &self.consumer(number).name,
            None => &[],
        }
    }

    /// The number of pending entries that XNACK has released, and that have no consumer.
    #[must_use]
    pub fn released(&self) -> usize {
        let owned = self.consumers().map(|(_, consumer)| consumer.pending);
        self.pending.len() - owned.sum::<usize>()
    }

    /// Up to `most` pending entries that a consumer may claim now: first those released by XNACK, then those
    /// delivered at or before `time_us`, oldest first.
    pub fn first_idle(&mut self, time_us: u64, most: usize) -> Vec<Pending> {
        self.pending.first_idle(time_us, most)
    }

    /// Records `delivery` for the pending entry `id`, and takes the entry away from its previous consumer.
    pub fn deliver(&mut self, id: StreamId, delivery: Delivery) {
        let former = self.pending.insert(id, delivery);
        if let Some(consumer) = delivery.consumer {
            self.consumer_mut(consumer).pending += 1;
        }
        if let Some(consumer) = former.and_then(|former| former.consumer) {
            self.consumer_mut(consumer).pending -= 1;
        }
    }

    /// Removes an entry from the pending list. Returns its last delivery; `None` if it was not pending.
    pub fn acknowledge(&mut self, id: StreamId) -> Option<Delivery> {
        let removed = self.pending.remove(id)?;
        if let Some(consumer) = removed.consumer {
            self.consumer_mut(consumer).pending -= 1;
        }
        Some(removed)
    }

    fn check(&self) {
        self.by_name.check();
        self.pending.check();
        let all = StreamId::MIN..=StreamId::MAX;
        for (number, consumer) in self.consumers() {
            assert_eq!(
                self.pending.of_consumer(number, all.clone()).count(),
                consumer.pending,
                "the pending entries of consumer {}",
                consumer.name.escape_ascii()
            );
        }
        assert_eq!(
            self.released(),
            self.pending.released().len(),
            "an entry without a consumer"
        );
        let numbers = self.by_name.len() + self.free.len();
        assert_eq!(numbers, self.consumers.len(), "a number is lost");
    }
}
