//! The pending entries list (PEL): the entries that a group has delivered and no consumer has acknowledged, ordered by
//! id.
//!
//! The list is a tree of pages of up to [`PAGE_ENTRIES`] entries. An [`Index`] finds the pages with the entries of one
//! consumer, and those with the longest-idle entries. It refers to pages, so no entry is stored twice.
//!
//! A consumer can release an entry (XNACK). It stays pending, without a consumer, until another consumer claims it.

use super::StreamId;
use super::measured::{Measured, MeasuredMap};
use dovetail_memory::{Mover, heap_bytes};
use std::collections::{BTreeSet, BinaryHeap};
use std::ops::RangeInclusive;

/// The maximum number of entries of a page.
const PAGE_ENTRIES: usize = 64;
/// The key of the page with which a list begins. Each search reads this page, and the [`Index`] leaves it out. So a group
/// whose consumers keep up needs no index.
const FRONT: StreamId = StreamId::MIN;

/// Delivery counts are stored in 32 bits. This stored value stands for [`DELIVERIES_MAX`].
const COUNT_MAX: u32 = u32::MAX;
/// The highest delivery count. XNACK FATAL sets it, to tell consumers that the entry cannot be processed.
pub const DELIVERIES_MAX: u64 = i64::MAX as u64;

/// The last delivery of a pending entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The number of the consumer that has the entry; see [`super::Group::consumer`]. `None`: it was released.
    pub consumer: Option<u32>,
    /// When the entry was delivered, in unix microseconds; 0 if it was released. With milliseconds, another consumer
    /// could claim the entry before the minimum idle time is over.
    pub time_us: u64,
    /// How many times it was delivered. Numbers from 2^32 - 1 on are stored as [`DELIVERIES_MAX`].
    pub count: u64,
}

impl Delivery {
    /// The delivery time for `unix_ms` from a command or a snapshot, limited to what can be stored.
    #[must_use]
    pub fn time_from_ms(unix_ms: u64) -> u64 {
        unix_ms.saturating_mul(1000).min(!IS_DELIVERED)
    }

    /// The delivery time in unix milliseconds, as replies, replicas and snapshots get it.
    #[must_use]
    pub const fn time_ms(self) -> u64 {
        self.time_us / 1000
    }

    /// The whole milliseconds from the delivery to `now_us`.
    #[must_use]
    pub const fn idle_ms(self, now_us: u64) -> u64 {
        now_us.saturating_sub(self.time_us) / 1000
    }
}

/// A pending entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The id of the entry.
    pub id: StreamId,
    /// The last delivery of the entry.
    pub delivery: Delivery,
}

/// The bit of the sort key `Stored::sort_key` that is set while a consumer owns the entry, and cleared by XNACK.
const IS_DELIVERED: u64 = 1 << 63;
/// The consumer number of a pending entry that XNACK has released, so that no consumer owns it.
const NO_CONSUMER: u32 = u32::MAX;

/// The sort key (`Stored::sort_key`) of an entry that was delivered at `time_us`.
const fn sort_key_at(time_us: u64) -> u64 {
    IS_DELIVERED | time_us
}

/// A pending entry as it is stored. Entries sort in the order in which other consumers claim them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Stored {
    /// The sort key for claiming. For an entry that a consumer owns: the delivery time with [`IS_DELIVERED`] set.
    /// For an entry released by XNACK: a serial number, so released entries sort first.
    sort_key: u64,
    id: StreamId,
    consumer: u32,
    count: u32,
}

impl Stored {
    const fn is_released(self) -> bool {
        self.sort_key & IS_DELIVERED == 0
    }

    fn get(self) -> Pending {
        let count = match self.count {
            COUNT_MAX => DELIVERIES_MAX,
            count => count.into(),
        };
        let (consumer, time_us) = if self.is_released() {
            (None, 0)
        } else {
            (Some(self.consumer), self.sort_key & !IS_DELIVERED)
        };
        Pending {
            id: self.id,
            delivery: Delivery {
                consumer,
                time_us,
                count,
            },
        }
    }
}

/// One page of a group's pending list: a run of pending entries, sorted by id.
#[derive(Clone, Debug)]
struct Page {
    /// A lower bound of the sort key for claiming (`Stored::sort_key`) among the entries of this page.
    earliest: u64,
    entries: Vec<Stored>,
}

impl Measured for Page {
    fn owned_memory(&self) -> usize {
        heap_bytes(self.entries.capacity() * size_of::<Stored>())
    }
}

impl Page {
    fn position(&self, id: StreamId) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&id, |entry| entry.id)
    }

    fn has_consumer(&self, consumer: u32) -> bool {
        self.entries.iter().any(|entry| entry.consumer == consumer)
    }

    /// The entries from the id `from` on.
    fn entries_from(&self, from: StreamId) -> impl Iterator<Item = Stored> {
        let start = self.position(from).unwrap_or_else(|at| at);
        self.entries[start..].iter().copied()
    }
}

fn earliest_of(entries: &[Stored]) -> u64 {
    let sort_keys = entries.iter().map(|entry| entry.sort_key);
    sort_keys.min().unwrap_or(u64::MAX)
}

/// The keys of all pages except [`FRONT`], in two more orders.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Index {
    /// Each consumer, or [`NO_CONSUMER`], with each page in which it has entries.
    by_consumer: BTreeSet<(u32, StreamId)>,
    /// The pages by [`Page::earliest`].
    by_age: BTreeSet<(u64, StreamId)>,
}

impl Index {
    /// The index that must learn of changes to the page at `key`.
    fn of_page(index: &mut Option<Box<Self>>, key: StreamId) -> Option<&mut Self> {
        (key != FRONT).then(|| &mut **index.get_or_insert_default())
    }

    fn add_page(&mut self, key: StreamId, page: &Page) {
        self.by_age.insert((page.earliest, key));
        for entry in &page.entries {
            self.by_consumer.insert((entry.consumer, key));
        }
    }

    fn remove_page(&mut self, key: StreamId, page: &Page) {
        self.by_age.remove(&(page.earliest, key));
        for entry in &page.entries {
            self.by_consumer.remove(&(entry.consumer, key));
        }
    }

    /// Notes that `page` has lost an entry of `consumer`.
    fn note_removal(&mut self, key: StreamId, page: &Page, consumer: u32) {
        if !page.has_consumer(consumer) {
            self.by_consumer.remove(&(consumer, key));
        }
    }

    fn memory(&self) -> usize {
        let items = self.by_consumer.len() + self.by_age.len();
        // Keys mostly arrive in order, which leaves the nodes of a tree half full.
        heap_bytes(size_of::<Self>()) + items * size_of::<(u64, StreamId)>() * 2
    }
}

/// All pending entries of a group.
#[derive(Clone, Debug, Default)]
pub struct PendingList {
    /// The pages. Each holds the ids from its own key up to, but not including, the key of the next page.
    pages: MeasuredMap<StreamId, Page>,
    len: usize,
    /// `None` while it would be empty.
    index: Option<Box<Index>>,
    /// How many times XNACK has released an entry. It gives each release a serial number.
    releases: u64,
    /// The lowest id that was removed since [`super::Groups`] has last taken it.
    pub(super) lowest_removed: Option<StreamId>,
}

impl PendingList {
    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether no entry is pending.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The lowest id.
    #[must_use]
    pub fn first(&self) -> Option<StreamId> {
        let (_, page) = self.pages.first_key_value()?;
        page.entries.first().map(|entry| entry.id)
    }

    /// The highest id.
    #[must_use]
    pub fn last(&self) -> Option<StreamId> {
        let (_, page) = self.pages.last_key_value()?;
        page.entries.last().map(|entry| entry.id)
    }

    /// The last delivery of `id`, if it is pending.
    #[must_use]
    pub fn get(&self, id: StreamId) -> Option<Delivery> {
        let (_, page) = self.pages.range(..=id).next_back()?;
        let at = page.position(id).ok()?;
        Some(page.entries[at].get().delivery)
    }

    /// Makes `id` pending with `delivery`. Returns the previous delivery if `id` was pending already.
    pub(super) fn insert(&mut self, id: StreamId, delivery: Delivery) -> Option<Delivery> {
        let sort_key = match delivery.consumer {
            Some(_) => sort_key_at(delivery.time_us),
            None => {
                self.releases += 1;
                self.releases
            }
        };
        let entry = Stored {
            sort_key,
            id,
            consumer: delivery.consumer.unwrap_or(NO_CONSUMER),
            count: u32::try_from(delivery.count).unwrap_or(COUNT_MAX),
        };
        self.store(entry).map(|former| former.get().delivery)
    }

    /// Adds `entry`. If an entry with the same id exists, replaces and returns that one.
    fn store(&mut self, entry: Stored) -> Option<Stored> {
        let Some((&key, mut page)) = self.pages.range_mut(..=entry.id).next_back() else {
            self.add_page(FRONT, vec![entry]);
            return None;
        };

        let former = match page.position(entry.id) {
            Ok(at) => Some(std::mem::replace(&mut page.entries[at], entry)),
            Err(at) if page.entries.len() < PAGE_ENTRIES => {
                page.entries.insert(at, entry);
                self.len += 1;
                None
            }
            // The entry comes after all entries of a full page, which stays full.
            Err(PAGE_ENTRIES) => {
                drop(page);
                self.add_page(entry.id, vec![entry]);
                return None;
            }
            // The page is full: split it in half, and try again.
            Err(_) => {
                drop(page);
                let mut lower = self.take_page(key);
                let upper = lower.split_off(PAGE_ENTRIES / 2);
                self.add_page(key, lower);
                self.add_page(upper[0].id, upper);
                return self.store(entry);
            }
        };

        if let Some(index) = Index::of_page(&mut self.index, key) {
            index.by_consumer.insert((entry.consumer, key));
            if let Some(former) = former {
                index.note_removal(key, &page, former.consumer);
            }
        }
        if entry.sort_key < page.earliest {
            drop(page);
            self.set_earliest(key, entry.sort_key);
        }
        former
    }

    fn add_page(&mut self, key: StreamId, entries: Vec<Stored>) {
        let earliest = earliest_of(&entries);
        let page = Page { earliest, entries };
        if let Some(index) = Index::of_page(&mut self.index, key) {
            index.add_page(key, &page);
        }
        self.len += page.entries.len();
        self.pages.insert(key, page);
    }

    /// Removes the page at `key`, and returns its entries.
    fn take_page(&mut self, key: StreamId) -> Vec<Stored> {
        let page = self.pages.remove(&key).expect("the page was just found");
        if let Some(index) = Index::of_page(&mut self.index, key) {
            index.remove_page(key, &page);
        }
        self.index.take_if(|index| index.by_age.is_empty());
        self.len -= page.entries.len();
        page.entries
    }

    fn set_earliest(&mut self, key: StreamId, earliest: u64) {
        let mut page = self.pages.get_mut(&key).expect("the page was just found");
        if let Some(index) = Index::of_page(&mut self.index, key) {
            index.by_age.remove(&(page.earliest, key));
            index.by_age.insert((earliest, key));
        }
        page.earliest = earliest;
    }

    /// Removes `id`. Returns its last delivery, if it was pending.
    pub(super) fn remove(&mut self, id: StreamId) -> Option<Delivery> {
        let (&key, mut page) = self.pages.range_mut(..=id).next_back()?;
        let at = page.position(id).ok()?;
        let removed = page.entries.remove(at);
        self.len -= 1;
        self.lowest_removed = Some(self.lowest_removed.map_or(id, |lowest| lowest.min(id)));
        if let Some(index) = Index::of_page(&mut self.index, key) {
            index.note_removal(key, &page, removed.consumer);
        }

        let left = page.entries.len();
        if left == 0 {
            drop(page);
            self.take_page(key);
        } else if left < page.entries.capacity() / 4 {
            // Free unused capacity, because the last few entries of a page may stay pending for a long time.
            page.entries.shrink_to(2 * left);
        }
        Some(removed.get().delivery)
    }

    /// Removes all entries of one consumer. Returns how many there were.
    pub(super) fn remove_consumer(&mut self, consumer: u32) -> usize {
        let entries = self.stored_of(consumer, StreamId::MIN);
        let ids: Vec<StreamId> = entries.map(|entry| entry.id).collect();
        for id in &ids {
            self.remove(*id);
        }
        ids.len()
    }

    /// The key of the page that would have `id`.
    fn key_of(&self, id: StreamId) -> StreamId {
        let page = self.pages.range(..=id).next_back();
        page.map_or(FRONT, |(key, _)| *key)
    }

    /// The pages that a search for the entries of `consumer` from the id `from` on must read.
    fn pages_of(&self, consumer: u32, from: StreamId) -> impl Iterator<Item = &Page> {
        let keys = (consumer, self.key_of(from))..=(consumer, StreamId::MAX);
        let indexed = self
            .index
            .as_ref()
            .map(|index| index.by_consumer.range(keys));
        let indexed = indexed.unwrap_or_default().map(|(_, key)| &self.pages[key]);
        self.pages.get(&FRONT).into_iter().chain(indexed)
    }

    /// The entries of `consumer` from the id `from` on.
    fn stored_of(&self, consumer: u32, from: StreamId) -> impl Iterator<Item = Stored> {
        self.pages_of(consumer, from)
            .flat_map(move |page| page.entries_from(from))
            .filter(move |entry| entry.consumer == consumer)
    }

    /// The [`Page::earliest`] and the key of each page, lowest first.
    fn pages_by_age(&self) -> impl Iterator<Item = (u64, StreamId)> {
        let mut front = self.pages.get(&FRONT).map(|page| (page.earliest, FRONT));
        let indexed = self.index.iter().flat_map(|index| &index.by_age);
        let mut indexed = indexed.copied().peekable();
        std::iter::from_fn(move || {
            let older = indexed.next_if(|page| front.is_none_or(|front| *page < front));
            older.or_else(|| front.take())
        })
    }

    /// The entries with ids in `range`, in order.
    pub fn range(&self, range: RangeInclusive<StreamId>) -> impl Iterator<Item = Pending> {
        self.select(range, |_| true)
    }

    /// The entries of one consumer with ids in `range`, in order.
    pub(super) fn of_consumer(
        &self,
        consumer: u32,
        range: RangeInclusive<StreamId>,
    ) -> impl Iterator<Item = Pending> {
        let (from, to) = range.into_inner();
        let entries = self.stored_of(consumer, from).map(Stored::get);
        entries.take_while(move |entry| entry.id <= to)
    }

    /// The entries with ids in `range` that were released, or delivered at `time_us` or before, in order.
    pub fn delivered_until(
        &self,
        time_us: u64,
        range: RangeInclusive<StreamId>,
    ) -> impl Iterator<Item = Pending> {
        let entries = self.select(range, move |page| page.earliest <= sort_key_at(time_us));
        entries.filter(move |entry| entry.delivery.time_us <= time_us)
    }

    /// The entries that XNACK has released, in the order of their release.
    #[must_use]
    pub fn released(&self) -> Vec<Pending> {
        let mut released: Vec<Stored> = self.stored_of(NO_CONSUMER, StreamId::MIN).collect();
        released.sort();
        released.into_iter().map(Stored::get).collect()
    }

    /// Up to `most` entries that may be claimed: first those released by XNACK, then those
    /// delivered at or before `time_us`, oldest first. See [`super::Group::first_idle`].
    ///
    /// # Cost
    /// It reads the pages with these entries, and once each page that has lost its oldest entry.
    pub(super) fn first_idle(&mut self, time_us: u64, most: usize) -> Vec<Pending> {
        let mut found: BinaryHeap<Stored> = BinaryHeap::new();
        // Only entries up to this sort key and id can be in the result.
        let mut limit = (sort_key_at(time_us), StreamId::MAX);
        let mut outdated = Vec::new();
        for (bound, key) in self.pages_by_age() {
            if (bound, key) > limit {
                break;
            }

            let entries = &self.pages[&key].entries;
            for entry in entries {
                if (entry.sort_key, entry.id) > limit {
                    continue;
                }
                found.push(*entry);
                if found.len() > most {
                    found.pop();
                }
                if found.len() == most
                    && let Some(last) = found.peek()
                {
                    limit = (last.sort_key, last.id);
                }
            }

            let earliest = earliest_of(entries);
            if earliest != bound {
                outdated.push((key, earliest));
            }
        }

        for (key, earliest) in outdated {
            self.set_earliest(key, earliest);
        }
        let sorted = found.into_sorted_vec();
        sorted.into_iter().map(Stored::get).collect()
    }

    /// A lower bound of all delivery times, in unix microseconds. 0 if an entry was released; `None` if there are no
    /// entries.
    #[must_use]
    pub fn oldest_us(&self) -> Option<u64> {
        let (earliest, _) = self.pages_by_age().next()?;
        Some(earliest.saturating_sub(IS_DELIVERED))
    }

    /// The entries in `range` that are in a page for which `is_wanted` returns true.
    fn select(
        &self,
        range: RangeInclusive<StreamId>,
        is_wanted: impl Fn(&Page) -> bool,
    ) -> impl Iterator<Item = Pending> {
        let (from, to) = range.into_inner();
        let pages = self.pages.range(self.key_of(from)..);
        let pages = pages.take_while(move |(first, _)| **first <= to);
        let pages = pages
            .map(|(_, page)| page)
            .filter(move |page| is_wanted(page));
        let entries = pages.flat_map(move |page| page.entries_from(from).map(Stored::get));
        entries.take_while(move |entry| entry.id <= to)
    }

    pub(super) fn memory(&self) -> usize {
        self.pages.memory() + self.index.as_deref().map_or(0, Index::memory)
    }

    /// The number of pages, each of which is one allocation.
    pub(super) fn pages(&self) -> usize {
        self.pages.len()
    }

    /// Removes the first page. Returns whether there was one.
    pub(super) fn remove_first_page(&mut self) -> bool {
        let first = self.pages.keys().next().copied();
        first.map(|key| self.take_page(key)).is_some()
    }

    /// Asserts that the pages are in order, and that the index matches them.
    pub(super) fn check(&self) {
        let mut ids = Vec::new();
        let mut index = None;
        for (first, page) in self.pages.iter() {
            assert!(!page.entries.is_empty(), "an empty page is left");
            if let Some(index) = Index::of_page(&mut index, *first) {
                index.add_page(*first, page);
            }
            for entry in &page.entries {
                assert!(entry.id >= *first, "an entry is in the wrong page");
                assert!(page.earliest <= entry.sort_key, "an old entry is hidden");
                assert_eq!(
                    entry.consumer == NO_CONSUMER,
                    entry.is_released(),
                    "a released entry has a consumer, or another one has none"
                );
                ids.push(entry.id);
            }
        }

        self.pages.check();
        assert_eq!(self.index, index, "the index of the pages");
        assert!(
            ids.is_sorted_by(|a, b| a < b),
            "the order of pending entries"
        );
        assert_eq!(ids.len(), self.len, "the number of pending entries");
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        super::defragment_map(&mut self.pages, mover, |page, mover| {
            mover.vec(&mut page.entries);
        });
        if let Some(index) = &mut self.index {
            mover.boxed(index);
            mover.set(&mut index.by_consumer);
            mover.set(&mut index.by_age);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_does_not_search_the_pages_of_others() {
        const WORKERS: u32 = 100;
        let id = |seq: u32| StreamId {
            ms: 1,
            seq: seq.into(),
        };
        let delivery = |consumer| Delivery {
            consumer: Some(consumer),
            time_us: 1,
            count: 1,
        };
        let mut list = PendingList::default();
        for seq in 0..10_000 {
            list.insert(id(seq), delivery(seq % WORKERS));
        }
        list.insert(id(10_000), delivery(WORKERS));
        list.check();

        // The front page, and the one with its entry.
        assert_eq!(list.pages_of(WORKERS, StreamId::MIN).count(), 2);
        let own = list.of_consumer(WORKERS, StreamId::MIN..=StreamId::MAX);
        assert!(own.map(|entry| entry.id).eq([id(10_000)]));

        list.insert(id(10_000), delivery(0));
        assert_eq!(list.pages_of(WORKERS, StreamId::MIN).count(), 1);
        for consumer in 0..WORKERS {
            list.remove_consumer(consumer);
        }
        assert_eq!(list.memory(), 0);
    }
}
