//! The pending entries list (PEL): the entries that a group has delivered and no consumer has acknowledged, ordered by
//! id.
//!
//! The list is a tree of pages of up to [`PAGE_ENTRIES`] entries. Each page records which consumers have entries in
//! it, and a lower bound of their delivery times. So a search for the entries of one consumer, or for long-idle
//! entries, skips most pages, and no entry is stored twice.
//!
//! A consumer can release an entry (XNACK). It stays pending, without a consumer, until another consumer claims it.

use super::StreamId;
use dovetail_memory::{Mover, heap_bytes};
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::RangeInclusive;

/// The maximum number of entries of a page.
const PAGE_ENTRIES: usize = 64;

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
#[derive(Clone, Debug, Default)]
struct Page {
    /// One bit for each consumer that may have an entry here: see [`bit_of`].
    consumers: u64,
    /// A lower bound of the sort key for claiming (`Stored::sort_key`) among the entries of this page.
    earliest: u64,
    entries: Vec<Stored>,
}

/// The bit of a consumer in a page's bit set. Several consumers share a bit if there are more than 64.
const fn bit_of(consumer: u32) -> u64 {
    1 << (consumer % u64::BITS)
}

impl Page {
    fn position(&self, id: StreamId) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&id, |entry| entry.id)
    }

    fn note(&mut self, entry: Stored) {
        self.earliest = if self.entries.is_empty() {
            entry.sort_key
        } else {
            self.earliest.min(entry.sort_key)
        };
        self.consumers |= bit_of(entry.consumer);
    }

    /// Recomputes the page's `consumers` and `earliest` from its entries.
    fn refresh(&mut self) {
        let entries = self.entries.iter();
        self.consumers = entries.fold(0, |bits, entry| bits | bit_of(entry.consumer));
        let sort_keys = self.entries.iter().map(|entry| entry.sort_key);
        self.earliest = sort_keys.min().unwrap_or(0);
    }
}

/// All pending entries of a group.
#[derive(Clone, Debug, Default)]
pub struct PendingList {
    /// The pages. Each holds the ids from its own key up to, but not including, the key of the next page.
    pages: BTreeMap<StreamId, Page>,
    len: usize,
    /// A lower bound of the sort key for claiming (`Stored::sort_key`) among all entries.
    earliest: u64,
    /// How many times XNACK has released an entry. It gives each release a serial number.
    releases: u64,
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
        self.earliest = self.earliest.min(sort_key);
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
        let Some((_, page)) = self.pages.range_mut(..=entry.id).next_back() else {
            self.start_page(entry);
            return None;
        };

        match page.position(entry.id) {
            Ok(at) => {
                // `note` updates the page's summary of consumers and delivery times.
                page.note(entry);
                Some(std::mem::replace(&mut page.entries[at], entry))
            }
            Err(at) if page.entries.len() < PAGE_ENTRIES => {
                page.note(entry);
                page.entries.insert(at, entry);
                self.len += 1;
                None
            }
            // The entry comes after all entries of a full page, which stays full.
            Err(PAGE_ENTRIES) => {
                self.start_page(entry);
                None
            }
            // The page is full: split it in half, and try again.
            Err(_) => {
                let upper = page.entries.split_off(PAGE_ENTRIES / 2);
                page.refresh();
                let mut upper = Page {
                    entries: upper,
                    ..Page::default()
                };
                upper.refresh();
                self.pages.insert(upper.entries[0].id, upper);
                self.store(entry)
            }
        }
    }

    fn start_page(&mut self, entry: Stored) {
        let mut page = Page::default();
        page.note(entry);
        page.entries.push(entry);
        self.pages.insert(entry.id, page);
        self.len += 1;
    }

    /// Removes `id`. Returns its last delivery, if it was pending.
    pub(super) fn remove(&mut self, id: StreamId) -> Option<Delivery> {
        let (first, page) = self.pages.range_mut(..=id).next_back()?;
        let at = page.position(id).ok()?;
        let removed = page.entries.remove(at).get().delivery;
        if page.entries.len() < page.entries.capacity() / 4 {
            // Free unused capacity, because the last few entries of a page may stay pending for a long time.
            page.entries.shrink_to(2 * page.entries.len());
        }
        if page.entries.is_empty() {
            let first = *first;
            self.pages.remove(&first);
        }
        self.len -= 1;
        Some(removed)
    }

    /// Removes all entries of one consumer. Returns how many there were.
    pub(super) fn remove_consumer(&mut self, consumer: u32) -> usize {
        let before = self.len;
        self.pages.retain(|_, page| {
            if page.consumers & bit_of(consumer) != 0 {
                let entries = page.entries.len();
                page.entries.retain(|entry| entry.consumer != consumer);
                self.len -= entries - page.entries.len();
                page.refresh();
            }
            !page.entries.is_empty()
        });
        before - self.len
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
        let entries = self.select(range, move |page| page.consumers & bit_of(consumer) != 0);
        entries.filter(move |entry| entry.delivery.consumer == Some(consumer))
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
        let pages = self.pages.values();
        let pages = pages.filter(|page| page.earliest < IS_DELIVERED);
        let entries = pages.flat_map(|page| &page.entries).copied();
        let mut released: Vec<Stored> = entries.filter(|entry| entry.is_released()).collect();
        released.sort();
        released.into_iter().map(Stored::get).collect()
    }

    /// Up to `most` entries that may be claimed: first those released by XNACK, then those
    /// delivered at or before `time_us`, oldest first. See [`super::Group::first_idle`].
    ///
    /// # Cost
    /// Constant if no entry is idle. Otherwise it checks each page, and the entries of some pages.
    pub(super) fn first_idle(&mut self, time_us: u64, most: usize) -> Vec<Pending> {
        let latest = sort_key_at(time_us);
        if self.earliest > latest {
            return Vec::new();
        }

        let mut found: BinaryHeap<Stored> = BinaryHeap::new();
        // `earliest` is a lower bound of the sort keys. The loop recomputes it from the pages.
        self.earliest = u64::MAX;
        for page in self.pages.values_mut() {
            let latest = match found.peek() {
                // `found` is full. Later pages have higher ids, so only an entry with a lower sort key (`sort_key`) can
                // replace `last`.
                Some(last) if found.len() == most => last.sort_key.saturating_sub(1),
                _ => latest,
            };
            if page.earliest <= latest {
                page.refresh();
                for entry in page.entries.iter().filter(|entry| entry.sort_key <= latest) {
                    found.push(*entry);
                    if found.len() > most {
                        found.pop();
                    }
                }
            }
            self.earliest = self.earliest.min(page.earliest);
        }

        let sorted = found.into_sorted_vec();
        sorted.into_iter().map(Stored::get).collect()
    }

    /// A lower bound of all delivery times, in unix microseconds. 0 if an entry was released; `None` if there are no
    /// entries.
    #[must_use]
    pub fn oldest_us(&self) -> Option<u64> {
        let oldest_us = if self.earliest < IS_DELIVERED {
            0
        } else {
            self.earliest & !IS_DELIVERED
        };
        (!self.is_empty()).then_some(oldest_us)
    }

    /// The entries in `range` that are in a page for which `is_wanted` returns true.
    fn select(
        &self,
        range: RangeInclusive<StreamId>,
        is_wanted: impl Fn(&Page) -> bool,
    ) -> impl Iterator<Item = Pending> {
        let (from, to) = range.into_inner();
        let first = self.pages.range(..=from).next_back();
        let first = first.map_or(from, |(first, _)| *first);
        let pages = self.pages.range(first..);
        let pages = pages.take_while(move |(first, _)| **first <= to);
        let pages = pages
            .map(|(_, page)| page)
            .filter(move |page| is_wanted(page));
        let entries = pages.flat_map(move |page| {
            let start = page.position(from).unwrap_or_else(|at| at);
            page.entries[start..].iter().map(|entry| entry.get())
        });
        entries.take_while(move |entry| entry.id <= to)
    }

    pub(super) fn memory(&self) -> usize {
        let pages = self.pages.values();
        let entries = pages.map(|page| heap_bytes(page.entries.capacity() * size_of::<Stored>()));
        let in_tree = self.pages.len() * (size_of::<StreamId>() + size_of::<Page>()) * 3 / 2;
        entries.sum::<usize>() + in_tree
    }

    /// Like [`Self::memory`] in O(1). It leaves out the free space in the pages.
    pub(super) fn estimated_memory(&self) -> usize {
        self.len * size_of::<Stored>() + self.pages.len() * size_of::<Page>()
    }

    /// The number of pages, each of which is one allocation.
    pub(super) fn pages(&self) -> usize {
        self.pages.len()
    }

    /// Removes the first page. Returns whether there was one.
    pub(super) fn remove_first_page(&mut self) -> bool {
        let removed = self.pages.pop_first();
        self.len -= removed.as_ref().map_or(0, |(_, page)| page.entries.len());
        removed.is_some()
    }

    /// Asserts that the pages are in order, and that the summary of each page covers its entries.
    pub(super) fn check(&self) {
        let mut ids = Vec::new();
        for (first, page) in &self.pages {
            assert!(!page.entries.is_empty(), "an empty page is left");
            assert!(self.earliest <= page.earliest, "an old page is hidden");
            for entry in &page.entries {
                assert!(entry.id >= *first, "an entry is in the wrong page");
                assert_ne!(
                    page.consumers & bit_of(entry.consumer),
                    0,
                    "an entry is hidden"
                );
                assert!(page.earliest <= entry.sort_key, "an old entry is hidden");
                assert_eq!(
                    entry.consumer == NO_CONSUMER,
                    entry.is_released(),
                    "a released entry has a consumer, or another one has none"
                );
                ids.push(entry.id);
            }
        }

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
    }
}
