//! Large sorted sets (a skiplist in Redis): a tree of members in order, with an index by member, and the hasher of the
//! index.

use super::pages::Pages;
use crate::value::ElementHasher;
use dovetail_memory::{Mover, RankTree, heap_bytes};
use dovetail_seam::value_type::{Pageable, ValueType};
use std::ops::Range;

/// How many lookups of one command are prefetched together.
const LOOKUPS: usize = 16;

/// A sorted set that is too large for the record of its key.
#[derive(Clone, Debug)]
pub struct Zset {
    /// The members in order. Methods of the tree that need the hasher are wrapped below.
    pub(crate) ranked: RankTree,
    pub(super) hasher: ElementHasher,
    /// `None` unless leaves have been in the cold store.
    pub(super) pages: Option<Box<Pages>>,
}

impl Zset {
    /// An empty sorted set.
    #[must_use]
    pub fn new(hasher: ElementHasher) -> Self {
        Self::of(RankTree::new(), hasher)
    }

    /// A sorted set of distinct `members` with their scores, which must be in order.
    #[must_use]
    pub fn from_sorted(members: &[(impl AsRef<[u8]>, f64)], hasher: ElementHasher) -> Self {
        let ranked = RankTree::from_sorted(members, &|member| hasher.hash_one(member));
        Self::of(ranked, hasher)
    }

    /// A sorted set with the members of `ranked`, whose hashes come from `hasher`.
    pub(crate) const fn of(ranked: RankTree, hasher: ElementHasher) -> Self {
        Self {
            ranked,
            hasher,
            pages: None,
        }
    }

    /// The number of members.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        self.ranked.len()
    }

    /// Whether the sorted set has no members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ranked.is_empty()
    }

    /// The score of `member`.
    #[must_use]
    #[inline]
    pub fn score(&self, member: &[u8]) -> Option<f64> {
        self.ranked.score(self.hash(member), member)
    }

    /// Calls `visit` with the score of each of `members`. The cache misses of several lookups overlap.
    pub(super) fn scores<'m>(
        &self,
        mut members: impl Iterator<Item = &'m [u8]>,
        mut visit: impl FnMut(Option<f64>),
    ) {
        let mut batch: [(u64, &[u8]); LOOKUPS] = [(0, &[]); LOOKUPS];
        let mut count = LOOKUPS;
        while count == LOOKUPS {
            count = 0;
            for member in members.by_ref().take(LOOKUPS) {
                batch[count] = (self.hash(member), member);
                count += 1;
            }

            for step in 0..RankTree::PREFETCH_STEPS {
                for &(hash, _) in &batch[..count] {
                    self.ranked.prefetch(hash, step);
                }
            }
            for &(hash, member) in &batch[..count] {
                visit(self.ranked.score(hash, member));
            }
        }
    }

    /// The seed of the hasher.
    pub(in crate::value) const fn seed(&self) -> u64 {
        self.hasher.seed()
    }

    /// The hash of `member` in the index by member.
    #[inline]
    pub(in crate::value) fn hash(&self, member: &[u8]) -> u64 {
        self.hasher.hash_one(member)
    }

    #[inline]
    pub(super) fn rank(&self, member: &[u8]) -> Option<(usize, f64)> {
        self.ranked.rank(self.hash(member), member)
    }

    /// The members from rank `rank` to the last, with their scores.
    pub fn iter_from(&self, rank: usize) -> impl Iterator<Item = (&[u8], f64)> {
        self.ranked.iter_from(rank)
    }

    /// The members from rank `rank` down to the first, with their scores.
    pub fn rev_iter_from(&self, rank: usize) -> impl Iterator<Item = (&[u8], f64)> {
        self.ranked.rev_iter_from(rank)
    }

    /// The hasher, which decides the order of a scan.
    #[must_use]
    pub const fn hasher(&self) -> &ElementHasher {
        &self.hasher
    }

    /// Visits the members of one scan step. Returns the next cursor, 0 at the end. It stands still at a cold leaf.
    pub(super) fn scan(&self, cursor: u64, visit: &mut dyn FnMut(&[u8], f64)) -> u64 {
        if cursor != 0 && self.has_cold_pages() && self.is_cold_at(cursor) {
            return cursor;
        }
        self.ranked.scan(cursor, &|member| self.hash(member), visit)
    }

    /// Sets the score of `member`, which must not be NaN. Returns its previous score, if it had one.
    #[inline]
    pub fn insert(&mut self, member: &[u8], score: f64) -> Option<f64> {
        if self.pages.is_some() {
            return self.insert_paged(member, score);
        }
        self.insert_into_tree(member, score)
    }

    /// Like [`Self::insert`], but ignores the directory.
    #[inline]
    pub(super) fn insert_into_tree(&mut self, member: &[u8], score: f64) -> Option<f64> {
        let hasher = &self.hasher;
        let hash = self.hash(member);
        let rehash = |member: &[u8]| hasher.hash_one(member);
        self.ranked.insert(hash, member, score, &rehash)
    }

    /// Removes `member` and returns its score.
    #[inline]
    pub fn remove(&mut self, member: &[u8]) -> Option<f64> {
        if self.pages.is_some() {
            self.before_member_removal(member);
        }
        let hasher = &self.hasher;
        let hash = self.hash(member);
        let rehash = |member: &[u8]| hasher.hash_one(member);
        self.ranked.remove(hash, member, &rehash)
    }

    pub(super) fn remove_range(&mut self, mut ranks: Range<usize>) {
        debug_assert!(ranks.end <= self.len(), "there are no ranks {ranks:?}");
        let left = self.len() - ranks.len();
        if self.pages.is_some() {
            ranks = self.remove_cold_leaves(ranks);
            self.before_range_removal(ranks.clone());
        }
        let hasher = &self.hasher;
        let rehash = |member: &[u8]| hasher.hash_one(member);
        self.ranked.remove_range(ranks, &rehash, &mut |_, _| {});
        debug_assert_eq!(self.len(), left, "the number of members that are left");
    }
}

impl ValueType for Zset {
    fn memory(&self) -> usize {
        let pages = self.pages.as_deref().map_or(0, Pages::memory);
        self.ranked.memory() + heap_bytes(size_of::<Self>()) + pages
    }

    fn drain(&mut self, budget: &mut u32) {
        if let Some(pages) = &mut self.pages {
            pages.drain(budget);
        }
        self.ranked.drain(budget);
    }

    fn check(&self) {
        self.ranked.check(&|member| self.hash(member));
        self.check_pages();
    }

    fn free_effort(&self) -> usize {
        self.len()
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
        self.ranked.defragment(mover);
    }
}
