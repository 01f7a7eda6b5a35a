//! The index of [`RankTree`](super::RankTree): finds the leaf of a member by its hash.
//!
//! It uses linear hashing. A bucket is a list of slots without spare capacity. A slot has the low 32 bits of
//! a member's hash and the id of its leaf. The member itself is stored only in the leaf.

use crate::chunked_vec::heap_bytes;
use crate::hash::low_u32;
use crate::linear_hash::{GROW, LinearHash, Siblings};
use crate::mover::Mover;
use crate::partitions::{DuplicateElement, Partitions};
use crate::prefetch;
use std::ops::Range;

/// The largest number of buckets: more would need more bits of the hash than a slot has.
const BUCKETS_MAX: usize = 1 << 31;

#[derive(Clone, Debug, Default)]
struct Slots(Box<[u64]>);

impl Slots {
    fn bytes(&self) -> usize {
        heap_bytes(size_of_val(&*self.0))
    }

    /// Both parts in a new block. For so few bytes, that is much faster than `realloc`, which has no fast path in jemalloc.
    fn join(first: &[u64], second: &[u64]) -> Self {
        let mut slots = Vec::with_capacity(first.len() + second.len());
        slots.extend_from_slice(first);
        slots.extend_from_slice(second);
        Self(slots.into_boxed_slice())
    }
}

/// A hash index that maps the hash of a member to the leaf that stores it.
#[derive(Clone, Debug)]
pub(super) struct Index {
    table: LinearHash<Slots>,
    slot_bytes: usize,
}

const fn slot(hash: u64, leaf: u32) -> u64 {
    (hash << 32) | leaf as u64
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the lower half is the leaf"
)]
const fn leaf(slot: u64) -> u32 {
    slot as u32
}

fn fill(slots: &Slots) -> usize {
    slots.0.len()
}

impl Index {
    pub(super) fn new() -> Self {
        Self {
            table: LinearHash::new(),
            slot_bytes: 0,
        }
    }

    /// The index of `len` members, given as their hashes and leaves. Allocates each bucket once.
    pub(super) fn of(len: usize, members: impl Iterator<Item = (u64, u32)> + Clone) -> Self {
        let mut table = LinearHash::<Slots>::new();
        while table.buckets() < len.div_ceil(GROW).min(BUCKETS_MAX) {
            table.grow(|_| {}, fill);
        }

        // Count the members of each bucket first, then fill the buckets from the back.
        let mut missing = vec![0; table.buckets()];
        for (hash, _) in members.clone() {
            missing[table.address(hash)] += 1;
        }
        for (address, &count) in missing.iter().enumerate() {
            table.set_bucket(
                address,
                Slots(std::iter::repeat_n(0, count).collect()),
                count,
            );
        }

        for (hash, leaf) in members {
            let address = table.address(hash);
            missing[address] -= 1;
            table.at_mut(address).0[missing[address]] = slot(hash, leaf);
        }

        let slot_bytes = table.iter().map(Slots::bytes).sum();
        Self { table, slot_bytes }
    }

    /// One step of filling a new index from `partitions` of hashes with their leaves. For two equal hashes, `is_same` says
    /// whether their leaves have the same member.
    pub(super) fn fill_from(
        &mut self,
        partitions: &mut Partitions<(u32, u32)>,
        is_same: impl Fn(u32, u32, u32) -> bool,
    ) -> Result<(), DuplicateElement> {
        let Some(partition) = partitions.take_next(&mut self.table) else {
            return Ok(());
        };
        partitions.fill_buckets(&mut self.table, partition.into_iter(), is_same, |group| {
            let slots = group.iter().map(|&(hash, leaf)| slot(hash.into(), leaf));
            let slots = Slots(slots.collect());
            self.slot_bytes += slots.bytes();
            slots
        })
    }

    pub(super) const fn len(&self) -> usize {
        self.table.len()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.table.bytes() + self.slot_bytes
    }

    /// A histogram: how many buckets have 0, 1, 2, ... slots.
    pub(super) fn bucket_fill(&self) -> Vec<usize> {
        self.table.bucket_fill(fill)
    }

    /// Prefetches the pointer of the bucket.
    #[inline]
    pub(super) fn prefetch_bucket(&self, hash: u64) {
        prefetch(self.table.at(self.table.address(hash)));
    }

    /// Prefetches the slots of the bucket.
    #[inline]
    pub(super) fn prefetch_slots(&self, hash: u64) {
        let slots = self.table.at(self.table.address(hash)).0.as_ptr_range();
        prefetch::line(slots.start.cast());
        prefetch::line(slots.end.wrapping_sub(1).cast());
    }

    /// The leaves that may have the member with this hash.
    #[inline]
    pub(super) fn leaves(&self, hash: u64) -> impl Iterator<Item = u32> {
        let slots = self.table.at(self.table.address(hash)).0.iter();
        slots
            .filter(move |&slot| (slot ^ (hash << 32)) >> 32 == 0)
            .map(|&slot| leaf(slot))
    }

    pub(super) fn add(&mut self, hash: u64, leaf: u32) {
        let address = self.table.address(hash);
        let slots = self.table.at_mut(address);
        self.slot_bytes -= slots.bytes();
        *slots = Slots::join(&slots.0, &[slot(hash, leaf)]);
        self.slot_bytes += slots.bytes();
        let fill = slots.0.len();
        self.table.added(fill);
        if self.table.is_full() && self.table.buckets() < BUCKETS_MAX {
            self.grow();
        }
    }

    pub(super) fn remove(&mut self, hash: u64, leaf: u32) {
        let address = self.table.address(hash);
        let slots = self.table.at_mut(address);
        self.slot_bytes -= slots.bytes();
        let found = slots.0.iter().position(|&other| other == slot(hash, leaf));
        let at = found.expect("each member has a slot");
        *slots = Slots::join(&slots.0[..at], &slots.0[at + 1..]);
        self.slot_bytes += slots.bytes();
        self.table.removed(fill);
        if self.table.is_sparse() {
            self.shrink();
        }
    }

    /// Removes the slots of all leaves for which `is_kept` returns false.
    pub(super) fn retain(&mut self, is_kept: impl Fn(u32) -> bool) {
        for address in 0..self.table.buckets() {
            let slots = self.table.at_mut(address);
            let (len, bytes) = (slots.0.len(), slots.bytes());
            let mut list = std::mem::take(&mut slots.0).into_vec();
            list.retain(|&slot| is_kept(leaf(slot)));
            slots.0 = list.into_boxed_slice();

            let removed = len - slots.0.len();
            self.slot_bytes = self.slot_bytes - bytes + slots.bytes();
            self.table.removed_several(removed, fill);
        }

        while self.table.is_sparse() {
            self.shrink();
        }
    }

    /// Records that a member with this `hash` has moved from leaf `from` to leaf `to`.
    pub(super) fn rename(&mut self, hash: u64, from: u32, to: u32) {
        let address = self.table.address(hash);
        let slots = &mut self.table.at_mut(address).0;
        let found = slots.iter_mut().find(|other| **other == slot(hash, from));
        *found.expect("each member has a slot") = slot(hash, to);
    }

    /// Adds a bucket, and moves to it the slots of its sibling whose hash has the new bit.
    fn grow(&mut self) {
        let bytes = &mut self.slot_bytes;
        let split = |siblings: Siblings<'_, Slots>| {
            debug_assert!(siblings.bit >> 32 == 0, "a slot has this bit of the hash");
            *bytes -= siblings.low.bytes();
            let mut low = std::mem::take(&mut siblings.low.0).into_vec();
            let mut high = Vec::with_capacity(low.len());
            low.retain(|&slot| {
                let moves = (slot >> 32) & siblings.bit != 0;
                if moves {
                    high.push(slot);
                }
                !moves
            });
            siblings.low.0 = low.into_boxed_slice();
            siblings.high.0 = high.into_boxed_slice();
            *bytes += siblings.low.bytes() + siblings.high.bytes();
        };

        self.table.grow(split, fill);
    }

    fn shrink(&mut self) {
        let bytes = &mut self.slot_bytes;
        let join = |siblings: Siblings<'_, Slots>| {
            *bytes -= siblings.low.bytes() + siblings.high.bytes();
            *siblings.low = Slots::join(&siblings.low.0, &siblings.high.0);
            *bytes += siblings.low.bytes();
        };
        self.table.shrink(join, fill);
    }

    /// Calls `visit` with the 32 hash bits and the leaf of each slot of one bucket. Returns the next cursor.
    pub(super) fn scan(&self, cursor: u64, mut visit: impl FnMut(u64, u32)) -> u64 {
        let (slots, next) = self.table.scan(cursor);
        slots
            .0
            .iter()
            .for_each(|&slot| visit(slot >> 32, leaf(slot)));
        next
    }

    /// Calls `visit` with the 32 hash bits and the leaf of each slot in `buckets`. Returns whether there are later buckets.
    #[inline]
    pub(super) fn each(&self, buckets: Range<usize>, mut visit: impl FnMut(u32, u32)) -> bool {
        for address in buckets.start..buckets.end.min(self.table.buckets()) {
            for &slot in &self.table.at(address).0 {
                visit(low_u32(slot >> 32), leaf(slot));
            }
        }
        buckets.end < self.table.buckets()
    }

    /// Removes the last bucket with its slots.
    pub(super) fn drop_last(&mut self) {
        self.slot_bytes -= self.table.take_last(fill).bytes();
    }

    /// Asserts the invariants. `is_held` returns whether a leaf has a member with these hash bits.
    pub(super) fn check(&self, is_held: impl Fn(u64, u32) -> bool) {
        self.table.check(fill);
        let bytes = self.table.iter().map(Slots::bytes);
        assert_eq!(
            self.slot_bytes,
            bytes.sum::<usize>(),
            "bytes of the buckets"
        );

        for (address, slots) in self.table.iter().enumerate() {
            for &slot in &slots.0 {
                assert_eq!(
                    self.table.address(slot >> 32),
                    address,
                    "the bucket of the hash"
                );
                assert!(
                    is_held(slot >> 32, leaf(slot)),
                    "a slot names its member's leaf"
                );
            }
        }
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        self.table
            .defragment(mover, |mover, slots| mover.slice(&mut slots.0));
    }
}
