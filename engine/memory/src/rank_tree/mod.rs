//! [`RankTree`]: an order-statistic tree for the members of a large sorted set, ordered by score and then by
//! bytes.
//!
//! It is a B+ tree. A leaf has up to 64 members with their scores in one packed block. An inner node has the
//! number of members below each child, from which ranks are computed. A separate hash table, the index, finds
//! the leaf of a member.
//! Invariants: 1. the linked list of leaves has all members in order. 2. The index has one slot for each
//! member, with the id of its leaf. 3. The counts of an inner node are those of its children. 4. The counted
//! bytes are those in use.
//! Cost: a lookup by member reads a bucket of the index and the leaf. A lookup by score or rank goes down the
//! tree. To find the rank of a member, the tree adds up counts from the leaf to the root. An insertion or
//! removal rewrites one leaf. It moves at most half a leaf to another one, and then updates the index for the
//! moved members.

mod builder;
mod cold;
mod index;
mod inner;
mod iter;
mod leaf;
mod rebalance;
#[cfg(test)]
mod tests;
mod tree;

pub use builder::RankTreeBuilder;
pub use cold::{ColdTreeBuilder, LeafRef};

use std::ops::Range;

use crate::arena::NONE;
use crate::mover::Mover;
use crate::packed_table::Rehash;
use crate::prefetch;
use index::Index;
use tree::{LEAF_MAX, Moved, Spot, Tree};

/// The byte of a hash that a leaf stores for a member. It is a part of the bits that the index stores.
#[inline]
const fn tag(hash: u64) -> u8 {
    ((hash >> 24) & 0xff) as u8
}

/// A sorted collection of members; see the documentation of this module. The argument `hash` is always the
/// hash of the member.
///
/// Scores are never NaN, and the two zeros are equal.
#[derive(Clone, Debug)]
pub struct RankTree {
    tree: Tree,
    index: Index,
}

impl Default for RankTree {
    fn default() -> Self {
        Self::new()
    }
}

impl RankTree {
    /// An empty collection.
    pub fn new() -> Self {
        Self {
            tree: Tree::new(),
            index: Index::new(),
        }
    }

    /// A collection of distinct `members` with their scores, which must be in order. That is several times as fast as
    /// to insert them.
    ///
    /// # Panics
    /// If a score is NaN.
    pub fn from_sorted(members: &[(impl AsRef<[u8]>, f64)], rehash: Rehash<'_>) -> Self {
        assert!(members.iter().all(|(_, score)| !score.is_nan()));
        debug_assert!(
            members.is_sorted_by(
                |a, b| leaf::compare((a.1, a.0.as_ref()), (b.1, b.0.as_ref())).is_lt()
            ),
            "the members are in order"
        );

        let hashes = members.iter().map(|(member, _)| rehash(member.as_ref()));
        let hashes: Vec<u64> = hashes.collect();

        let mut tree = Tree::new();
        let parts = members.chunks(LEAF_MAX).zip(hashes.chunks(LEAF_MAX));
        let leaves: Vec<u32> = parts
            .map(|(members, hashes)| tree.push_leaf(members, hashes.iter().copied().map(tag)))
            .collect();

        let slots = hashes.iter().enumerate();
        let index = Index::of(
            hashes.len(),
            slots.map(|(nth, &hash)| (hash, leaves[nth / LEAF_MAX])),
        );
        Self { tree, index }
    }

    /// Number of members.
    #[inline]
    pub const fn len(&self) -> usize {
        self.tree.len
    }

    /// Whether there is no member.
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Heap bytes of the whole collection, rounded up to the allocator's size classes.
    pub const fn memory(&self) -> usize {
        self.tree.bytes() + self.index.bytes()
    }

    /// A histogram: how many buckets of the index have 0, 1, 2, ... members. Cost: a pass over the index.
    pub fn bucket_fill(&self) -> Vec<usize> {
        self.index.bucket_fill()
    }

    /// How many times to call [`Self::prefetch`] for one lookup, with `step` counting from 0.
    pub const PREFETCH_STEPS: usize = 4;

    /// Prefetches the memory for a lookup of `hash`. Each step needs what the step before has loaded, so do
    /// one step for many members, then the next one.
    #[inline]
    pub fn prefetch(&self, hash: u64, step: usize) {
        match step {
            0 => self.index.prefetch_bucket(hash),
            1 => self.index.prefetch_slots(hash),
            _ => {
                let Some(leaf) = self.index.leaves(hash).next() else {
                    return;
                };
                let leaf = self.tree.leaf(leaf);
                match step {
                    2 => prefetch(leaf),
                    _ => leaf.prefetch(),
                }
            }
        }
    }

    /// The position of `member`.
    #[inline]
    fn find(&self, hash: u64, member: &[u8]) -> Option<Spot> {
        self.index.leaves(hash).find_map(|leaf| {
            let tree = &self.tree;
            let at = tree.leaf(leaf).find(tag(hash), member, &tree.longs)?;
            Some(Spot { leaf, at })
        })
    }

    /// The score of `member`.
    #[inline]
    pub fn score(&self, hash: u64, member: &[u8]) -> Option<f64> {
        let spot = self.find(hash, member)?;
        Some(self.tree.leaf(spot.leaf).score(spot.at))
    }

    /// Like [`Self::score`], as a function for several members. It first tries the successor of the member that it has
    /// found last. Sets often have their common members in the same order, for example if the scores are timestamps.
    #[inline]
    pub fn scorer(&self) -> impl FnMut(u64, &[u8]) -> Option<f64> {
        let tree = &self.tree;
        let mut successor: Option<Spot> = None;
        move |hash, member| {
            let spot = match successor {
                Some(spot @ Spot { leaf, at })
                    if tree.leaf(leaf).has_at(at, tag(hash), member, &tree.longs) =>
                {
                    spot
                }
                _ => self.find(hash, member)?,
            };
            successor = Some(Spot {
                at: spot.at + 1,
                ..spot
            });
            Some(tree.leaf(spot.leaf).score(spot.at))
        }
    }

    /// The rank of `member`, from 0, and its score.
    pub fn rank(&self, hash: u64, member: &[u8]) -> Option<(usize, f64)> {
        let spot = self.find(hash, member)?;
        let rank = self.tree.before(spot.leaf) + spot.at;
        Some((rank, self.tree.leaf(spot.leaf).score(spot.at)))
    }

    /// Sets the score of `member`; returns the old one, if the member existed.
    ///
    /// # Panics
    /// If the score is NaN.
    pub fn insert(
        &mut self,
        hash: u64,
        member: &[u8],
        score: f64,
        rehash: Rehash<'_>,
    ) -> Option<f64> {
        assert!(!score.is_nan(), "a score is a number");
        debug_assert_eq!(rehash(member), hash, "the hash is that of the member");

        // Start to load the memory for both searches, so that their cache misses overlap.
        self.index.prefetch_slots(hash);
        let leaf = self.tree.leaf_of(score, member);
        self.tree.leaf(leaf).prefetch();

        let Some(old) = self.find(hash, member) else {
            let leaf = self.insert_into_leaf(leaf, hash, member, score, rehash);
            self.index.add(hash, leaf);
            self.check_lens();
            return None;
        };

        let before = self.tree.leaf(old.leaf).score(old.at);
        if before == score {
            return Some(before);
        }
        if old.leaf == leaf {
            self.tree.shift(old, member, score);
        } else {
            self.relocate(old, leaf, hash, member, score, rehash);
        }
        Some(before)
    }

    /// Moves a member to another leaf, where its new score belongs.
    fn relocate(
        &mut self,
        old: Spot,
        to: u32,
        hash: u64,
        member: &[u8],
        score: f64,
        rehash: Rehash<'_>,
    ) {
        if self.tree.can_lose_member(old.leaf) && self.tree.leaf(to).len() < LEAF_MAX {
            self.tree.relocate(old, to, tag(hash), score, member);
            self.index.rename(hash, old.leaf, to);
            return;
        }
        self.tree.remove(old);
        self.rebalance(old.leaf, rehash);
        // The rebalancing may have removed the leaf `to`, so search again.
        let leaf = self.tree.leaf_of(score, member);
        let leaf = self.insert_into_leaf(leaf, hash, member, score, rehash);
        self.index.rename(hash, old.leaf, leaf);
    }

    /// Inserts a new member into `leaf`, or into a new leaf if `leaf` is full. Returns its leaf.
    fn insert_into_leaf(
        &mut self,
        leaf: u32,
        hash: u64,
        member: &[u8],
        score: f64,
        rehash: Rehash<'_>,
    ) -> u32 {
        let mut spot = self.tree.spot(leaf, score, member);
        if self.tree.leaf(leaf).len() == LEAF_MAX {
            let moved;
            (spot, moved) = self.tree.split(spot, score, member);
            self.update_index(moved, rehash);
        }
        self.tree.insert(spot, tag(hash), score, member);
        spot.leaf
    }

    fn rebalance(&mut self, leaf: u32, rehash: Rehash<'_>) {
        let moved = self.tree.rebalance(leaf);
        self.update_index(moved, rehash);
    }

    /// Updates the index for members that have moved to another leaf.
    fn update_index(&mut self, moved: Option<Moved>, rehash: Rehash<'_>) {
        let Some(Moved { from, to, range }) = moved else {
            return;
        };
        debug_assert_ne!(from, to, "the members have moved");
        let leaf = self.tree.leaf(to);
        debug_assert!(range.end <= leaf.len(), "the leaf has the members");

        let mut hashes = [0; LEAF_MAX];
        let hashes = &mut hashes[..range.len()];
        let mut offset = leaf.offset(range.start);
        for (hash, at) in hashes.iter_mut().zip(range) {
            *hash = rehash(leaf.member_at(at, offset, &self.tree.longs));
            offset += leaf.stored_len(at);
            self.index.prefetch_bucket(*hash);
        }

        // Three passes over all members, so that their cache misses overlap.
        for &hash in &*hashes {
            self.index.prefetch_slots(hash);
        }
        for &hash in &*hashes {
            self.index.rename(hash, from, to);
        }
    }

    /// Removes `member` and returns its score.
    pub fn remove(&mut self, hash: u64, member: &[u8], rehash: Rehash<'_>) -> Option<f64> {
        let spot = self.find(hash, member)?;
        let score = self.tree.leaf(spot.leaf).score(spot.at);
        self.index.remove(hash, spot.leaf);
        self.tree.remove(spot);
        self.rebalance(spot.leaf, rehash);
        self.check_lens();
        Some(score)
    }

    /// Asserts that the index has as many slots as the tree has members.
    #[inline]
    fn check_lens(&self) {
        debug_assert_eq!(self.index.len(), self.len(), "a slot for each member");
    }

    /// Removes the members with these ranks, in order. Calls `removed` with each before it is removed.
    pub fn remove_range(
        &mut self,
        range: Range<usize>,
        rehash: Rehash<'_>,
        removed: &mut dyn FnMut(&[u8], f64),
    ) {
        let mut left = range.end.min(self.len()).saturating_sub(range.start);
        if left == 0 {
            return;
        }

        while left > 0 {
            let spot = self.tree.ranked(range.start);
            let leaf = self.tree.leaf(spot.leaf);
            let count = left.min(leaf.len() - spot.at);
            debug_assert!(count > 0, "the leaf has a member of this rank");
            let end = spot.at + count;

            // Three passes over the members, so that the cache misses in the index overlap.
            let mut hashes = [0; LEAF_MAX];
            for (hash, at) in hashes.iter_mut().zip(spot.at..end) {
                let (score, member) = leaf.pair(at, &self.tree.longs);
                removed(member, score);
                *hash = rehash(member);
                self.index.prefetch_bucket(*hash);
            }

            let hashes = &hashes[..count];
            for &hash in hashes {
                self.index.prefetch_slots(hash);
            }
            for &hash in hashes {
                self.index.remove(hash, spot.leaf);
            }

            self.tree.cut(spot.leaf, spot.at..end);
            if self.tree.leaf(spot.leaf).len() == 0 {
                self.rebalance(spot.leaf, rehash);
            }
            left -= count;
        }
        self.check_lens();

        // The leaves on both sides of the removed range may have few members left.
        for rank in [range.start, range.start.saturating_sub(1)] {
            let leaf = self.tree.ranked(rank).leaf;
            self.rebalance(leaf, rehash);
        }
    }

    /// The member with this rank, from 0, and its score.
    pub fn at(&self, rank: usize) -> Option<(&[u8], f64)> {
        if rank >= self.len() {
            return None;
        }
        let spot = self.tree.ranked(rank);
        let (score, member) = self.tree.leaf(spot.leaf).pair(spot.at, &self.tree.longs);
        Some((member, score))
    }

    /// The lowest score. Unlike [`Self::at`], this does not search the tree.
    #[inline]
    pub fn first_score(&self) -> Option<f64> {
        let score = (!self.is_empty()).then(|| self.tree.leaf(self.tree.first).score(0));
        debug_assert_eq!(score, self.at(0).map(|(_, score)| score));
        score
    }

    /// Calls `visit` for the members with these ranks and their scores, in order.
    #[inline]
    pub fn visit<'a>(&'a self, ranks: Range<usize>, mut visit: impl FnMut(&'a [u8], f64)) {
        let mut left = ranks.len();
        let mut spot = self.tree.ranked(ranks.start);
        while left > 0 {
            let leaf = self.tree.leaf(spot.leaf);
            let end = leaf.len().min(spot.at + left);
            if end - spot.at < left && leaf.next != NONE {
                prefetch(self.tree.leaf(leaf.next));
            }
            leaf.visit(spot.at..end, &self.tree.longs, &mut visit);
            left -= end - spot.at;
            if leaf.next == NONE {
                break;
            }
            spot = Spot {
                leaf: leaf.next,
                at: 0,
            };
        }
    }

    /// The members from `rank` on, with their scores.
    pub fn iter_from(&self, rank: usize) -> impl Iterator<Item = (&[u8], f64)> {
        iter::Forward::new(&self.tree, self.tree.ranked(rank))
    }

    /// The members whose score is at least `score`, with their scores.
    pub fn iter_from_score(&self, score: f64) -> impl Iterator<Item = (&[u8], f64)> {
        debug_assert!(!score.is_nan(), "a score is a number");
        let leaf = self.tree.leaf_of(score, b"");
        iter::Forward::new(&self.tree, self.tree.spot(leaf, score, b""))
    }

    /// The members from `rank` back to the first, with their scores. Starts with the last member if `rank` is
    /// too large.
    pub fn rev_iter_from(&self, rank: usize) -> impl Iterator<Item = (&[u8], f64)> {
        // Not the position of the next member: its leaf may be cold.
        let mut spot = self.tree.ranked(rank.min(self.len().saturating_sub(1)));
        spot.at += usize::from(!self.is_empty());
        iter::Backward::new(&self.tree, spot)
    }

    /// The number of leading members for which the predicate `holds` is true. Once it is false for a member, it must
    /// be false for all later members.
    ///
    /// `holds` is also called for separators that are not members: a score with a prefix of a member, or with no
    /// bytes.
    pub fn partition_point(&self, holds: &dyn Fn(f64, &[u8]) -> bool) -> usize {
        self.tree.partition(holds)
    }

    /// Calls `visit` for the members of one bucket of the index, with their scores. Returns the cursor for
    /// the next call.
    ///
    /// 0 is both the start and the end. Every member that exists from the first call to the last is visited
    /// at least once, even if its score changes. Any cursor is harmless.
    pub fn scan(&self, cursor: u64, rehash: Rehash<'_>, visit: &mut dyn FnMut(&[u8], f64)) -> u64 {
        self.index.scan(cursor, |bits, leaf| {
            let leaf = self.tree.leaf(leaf);
            for at in leaf.tagged(tag(bits)) {
                let (score, member) = leaf.pair(at, &self.tree.longs);
                if rehash(member) << 32 == bits << 32 {
                    visit(member, score);
                }
            }
        })
    }

    /// Frees a part of the collection: about as much work as freeing `budget` members.
    ///
    /// After the first call and until it is empty, only `len`, `is_empty`, `memory` and `drain` may be called.
    pub fn drain(&mut self, budget: &mut u32) {
        if self.is_empty() {
            return;
        }
        while *budget > 0 && !self.is_empty() {
            let spent = if self.index.len() > 0 {
                self.index.drop_last();
                1
            } else if self.tree.longs.drop_last() {
                1
            } else {
                self.tree.drop_last()
            };
            *budget = budget.saturating_sub(spent);
        }
        if self.is_empty() {
            *self = Self::new();
        }
    }

    /// Asserts the invariants.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn check(&self, rehash: Rehash<'_>) {
        self.tree.check();
        assert_eq!(self.index.len(), self.len(), "a slot for each member");

        let mut slots = 0;
        for (id, leaf) in self.tree.leaves.iter() {
            if leaf.is_cold() {
                slots += leaf.len();
                continue;
            }
            for at in 0..leaf.len() {
                let hash = rehash(leaf.member(at, &self.tree.longs));
                assert_eq!(leaf.tag(at), tag(hash), "the byte of the hash");
                assert!(
                    self.index.leaves(hash).any(|other| other == id),
                    "a slot names the leaf"
                );
                slots += 1;
            }
        }
        assert_eq!(slots, self.len(), "number of members");

        // Each slot has the low 32 bits of the hash of a member in its leaf.
        self.index.check(|bits, id| {
            let leaf = self.tree.leaf(id);
            if leaf.is_cold() {
                return true;
            }
            let mut members = leaf
                .tagged(tag(bits))
                .map(|at| leaf.member(at, &self.tree.longs));
            members.any(|member| rehash(member) << 32 == bits << 32)
        });
    }

    /// Shows the heap blocks to active defrag.
    pub fn defragment(&mut self, mover: &mut Mover) {
        let tree = &mut self.tree;
        tree.leaves
            .defragment(mover, |mover, leaf| leaf.defragment(mover));
        tree.inners
            .defragment(mover, |mover, node| node.defragment(mover));
        tree.longs.defragment(mover);
        self.index.defragment(mover);
    }
}
