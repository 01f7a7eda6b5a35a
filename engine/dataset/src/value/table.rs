//! The hash table of large hashes and sets.
//!
//! Not here: the expire times of its elements (`expire_times`), and its pages in the cold store (`pages`).

mod expire_times;
mod pages;

pub(super) use pages::Place;
pub use pages::{Presize, put_presized};
pub(crate) use pages::{SortedRuns, elements_of_page};

use super::sampling::{Random, SelectionSampler};
use super::{ElementHasher, Item, Kind, with_text};
use dovetail_base::map::Set;
use dovetail_memory::listpack::Listpack;
use dovetail_memory::{Inserted, Mover, PackedTable, RankTree, Shape, heap_bytes};
use dovetail_seam::value_type::{Pageable, ValueType};
use pages::Pages;
use std::ops::Range;

/// [`Table::sample_distinct`] makes one pass over all fields if at least 1/`DRAWS_PER_PASS` of them are wanted.
/// Otherwise it picks random fields one by one.
pub(super) const DRAWS_PER_PASS: usize = 4;

const _: () = assert!(
    PackedTable::PREFETCH_STEPS <= super::Value::PREFETCH_STEPS,
    "the last steps would never run"
);

/// A hash table of members, or of fields with their values.
#[derive(Clone, Debug)]
pub struct Table {
    fields: PackedTable,
    hasher: ElementHasher,
    /// The elements with a TTL, ordered by expire time. `None` if there are none.
    expire_times: Option<Box<RankTree>>,
    /// `None` unless elements have been in the cold store.
    pages: Option<Box<Pages>>,
    /// Whether the collection is within the limits of a listpack, and is a table only because it has had many TTLs.
    pub(crate) replaces_listpack: bool,
}

impl Table {
    /// An empty table for a hash or a set, as `kind` says.
    pub(super) fn new(kind: Kind, hasher: &ElementHasher) -> Box<Self> {
        let shape = match kind {
            Kind::Hash => Shape::Pairs,
            _ => Shape::Members,
        };
        Self::of(PackedTable::new(shape), hasher)
    }

    /// A table with `fields`, whose hashes come from `hasher`.
    pub(crate) fn of(fields: PackedTable, hasher: &ElementHasher) -> Box<Self> {
        Box::new(Self {
            fields,
            hasher: hasher.clone(),
            expire_times: None,
            pages: None,
            replaces_listpack: false,
        })
    }

    /// A table with the elements of `pack`, which is a small hash or set, as `kind` says.
    pub(super) fn from_listpack(
        kind: Kind,
        pack: Listpack<'_>,
        hasher: &ElementHasher,
    ) -> Box<Self> {
        let mut table = Self::new(kind, hasher);
        let mut items = pack.iter();
        while let Some(element) = items.next() {
            let value = (kind == Kind::Hash).then(|| items.next()).flatten();
            with_text(value.unwrap_or(Item::Bytes(&[])), |value| {
                with_text(element, |element| table.insert(element, value))
            });
        }
        table
    }

    /// The number of fields or members.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        self.fields.len() + self.pages.as_ref().map_or(0, |pages| pages.cold_elements)
    }

    /// The seed of the hasher.
    pub(crate) const fn seed(&self) -> u64 {
        self.hasher.seed()
    }

    /// Whether the table is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes of memory for the elements, if all of them are in memory.
    pub(super) fn bytes_if_whole(&self) -> Option<usize> {
        (!self.has_cold_pages()).then(|| self.fields.memory())
    }

    /// A histogram of the hash table: item `n` is the number of buckets with `n` fields.
    #[must_use]
    pub(super) fn bucket_fill(&self) -> Vec<usize> {
        self.fields.bucket_fill()
    }

    /// The value of `field`.
    #[must_use]
    #[inline]
    pub fn get(&self, field: &[u8]) -> Option<&[u8]> {
        let hash = self.hash(field);
        let value = self.fields.get(hash, field);
        if value.is_none() {
            self.expect_hot(hash);
        }
        value
    }

    /// Makes sure that an element which is not in memory does not exist.
    #[inline]
    fn expect_hot(&self, hash: u64) {
        if let Some(pages) = &self.pages {
            pages.expect_hot(hash);
        }
    }

    /// Makes sure that all elements are in memory.
    #[inline]
    pub(super) fn expect_whole(&self) {
        assert!(!self.has_cold_pages(), "the command needs all pages");
    }

    /// The table, for work on all its elements.
    #[inline]
    fn whole(&self) -> &PackedTable {
        self.expect_whole();
        &self.fields
    }

    /// Whether the table has `member`.
    #[must_use]
    #[inline]
    pub fn contains(&self, member: &[u8]) -> bool {
        self.contains_hashed(self.hash(member), member)
    }

    /// Like [`Self::contains`], for a caller that knows the hash of `member`.
    #[inline]
    pub(super) fn contains_hashed(&self, hash: u64, member: &[u8]) -> bool {
        let is_there = self.fields.contains(hash, member);
        if !is_there {
            self.expect_hot(hash);
        }
        is_there
    }

    /// The hash of `field`, for [`Self::prefetch`].
    #[must_use]
    #[inline]
    pub(super) fn hash(&self, field: &[u8]) -> u64 {
        self.hasher.hash_one(field)
    }

    /// Prefetches memory that a lookup of `hash` will read; see [`super::Value::prefetch_element`].
    #[inline]
    pub(super) fn prefetch(&self, hash: u64, step: usize) {
        if step < PackedTable::PREFETCH_STEPS {
            self.fields.prefetch(hash, step);
        }
    }

    /// Sets `field` to `value`, which is empty for the members of a set. Returns whether the field is new.
    #[inline]
    pub(super) fn insert(&mut self, field: &[u8], value: &[u8]) -> bool {
        debug_assert!(
            self.fields.shape() == Shape::Pairs || value.is_empty(),
            "the value of a member would be lost"
        );
        if self.pages.is_some() {
            return self.insert_paged(field, value);
        }
        let hasher = &self.hasher;
        let rehash = |field: &[u8]| hasher.hash_one(field);
        self.fields.insert(rehash(field), field, value, &rehash) == Inserted::New
    }

    /// Removes `field` and its expire time. Returns whether it existed.
    #[inline]
    pub(super) fn remove(&mut self, field: &[u8]) -> bool {
        if self.expire_times.is_some() {
            self.take_expire_time(field);
        }
        if self.pages.is_some() {
            return self.remove_paged(field);
        }
        self.fields.remove(self.hasher.hash_one(field), field)
    }

    /// The hasher, which decides the order of a scan.
    #[must_use]
    pub const fn hasher(&self) -> &ElementHasher {
        &self.hasher
    }

    /// Visits the fields of one scan step with their values. Returns the next cursor, 0 at the end. A field
    /// that exists during the whole scan is visited at least once.
    pub fn scan(&self, cursor: u64, visit: &mut dyn FnMut(&[u8], &[u8])) -> u64 {
        match &self.pages {
            Some(pages) if pages.cold_elements > 0 => self.scan_paged(pages, cursor, visit),
            _ => self.fields.scan(cursor, visit),
        }
    }

    /// A random field with its value; all fields have the same chance. `None` if the table is empty.
    pub fn sample(&self, random: Random<'_>) -> Option<(&[u8], &[u8])> {
        self.whole().sample(random)
    }

    /// Visits `wanted` different random fields with their values. All fields have the same chance.
    ///
    /// # Cost
    /// O(`wanted`), independent of the size of the table.
    pub(super) fn sample_distinct(
        &self,
        wanted: usize,
        random: Random<'_>,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) {
        debug_assert!(
            wanted <= self.len(),
            "there are not {wanted} different fields"
        );

        // For a large share of the fields, one pass is cheaper than repeated draws.
        if wanted.saturating_mul(DRAWS_PER_PASS) >= self.len() {
            let mut sampler = SelectionSampler::new(wanted, self.len());
            for (field, value) in self.iter() {
                if sampler.selects(random) {
                    visit(field, value);
                }
            }
            return;
        }

        let mut seen: Set<&[u8]> = Set::with_hasher(self.hasher.state().clone());
        while seen.len() < wanted
            && let Some((field, value)) = self.sample(random)
        {
            if seen.insert(field) {
                visit(field, value);
            }
        }
        debug_assert_eq!(seen.len(), wanted, "a reply announces this many fields");
    }

    /// All fields with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.whole().iter()
    }

    /// The number of buckets, for [`Self::part`].
    #[must_use]
    pub const fn buckets(&self) -> usize {
        self.fields.buckets()
    }

    /// The fields in these buckets with their values. Fields stay in their buckets while the table does not change.
    pub fn part(&self, buckets: Range<usize>) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.whole().part(buckets)
    }

    /// Like [`Self::part`], without the elements of cold pages.
    pub(crate) fn hot_part(&self, buckets: Range<usize>) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.fields.part(buckets)
    }
}

impl ValueType for Table {
    fn memory(&self) -> usize {
        let tree = self.expire_times.as_ref();
        let expire_times = tree.map_or(0, |tree| tree.memory() + heap_bytes(size_of::<RankTree>()));
        let pages = self.pages.as_deref().map_or(0, Pages::memory);
        heap_bytes(size_of::<Self>()) + self.fields.memory() + expire_times + pages
    }

    fn drain(&mut self, budget: &mut u32) {
        if let Some(expire_times) = &mut self.expire_times {
            expire_times.drain(budget);
            if !expire_times.is_empty() {
                return;
            }
            self.expire_times = None;
        }
        if let Some(pages) = &mut self.pages {
            pages.drain(budget);
        }
        self.fields.drain(budget);
    }

    fn check(&self) {
        self.fields.check(&|field| self.hash(field));
        self.check_expire_times();
        self.check_pages();
    }

    fn free_effort(&self) -> usize {
        // The tree of expire times packs its elements too, so it changes this estimate only by a small factor.
        self.fields.allocations() + self.pages.as_deref().map_or(0, Pages::len)
    }

    fn elements(&self) -> Option<usize> {
        Some(self.len())
    }

    fn pageable(&self) -> Option<&dyn Pageable> {
        Some(self)
    }

    fn pageable_mut(&mut self) -> Option<&mut dyn Pageable> {
        Some(self)
    }

    fn defragment(&mut self, mover: &mut Mover) {
        self.fields.defragment(mover);
        if let Some(expire_times) = &mut self.expire_times {
            mover.boxed(expire_times);
            expire_times.defragment(mover);
        }
    }
}
