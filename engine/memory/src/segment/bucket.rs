//! One bucket of a segment: seven slots, their fingerprints and two overflow counts, in one cache line.

use std::cell::Cell;

use super::BUCKET_SLOTS;
use crate::hash::{Probe, Slot, index, low_byte};
use crate::slab::EntryId;

const LOW_BITS: u64 = 0x0001_0101_0101_0101;
const HIGH_BITS: u64 = 0x0080_8080_8080_8080;
/// The bit position, in the bucket's eighth word, of the count of items that overflowed to the next bucket.
pub(super) const NEXT_COUNT_SHIFT: u32 = 56;
/// The bit position, in the bucket's eighth word, of the count of items that overflowed to the stash.
pub(super) const STASH_COUNT_SHIFT: u32 = 59;

/// Seven slots, and a word with seven fingerprints and the two overflow counts.
#[repr(C, align(64))]
pub(super) struct Bucket {
    pub(super) words: [Cell<u64>; 8],
}

impl Bucket {
    #[inline]
    pub(super) fn meta(&self) -> u64 {
        self.words[7].get()
    }

    #[inline]
    pub(super) fn slot(&self, slot: usize) -> Slot {
        debug_assert!(slot < BUCKET_SLOTS, "the eighth word is no slot");
        Slot(self.words[slot & 7].get())
    }

    #[inline]
    pub(super) fn tag(&self, slot: usize) -> u8 {
        low_byte(self.meta() >> (8 * (slot & 7)))
    }

    #[inline]
    pub(super) fn put(&self, slot: usize, item: Slot, tag: u8) {
        debug_assert_ne!(
            item.is_empty(),
            self.slot(slot).is_empty(),
            "an item comes into a free slot, and only a used slot is cleared"
        );
        self.words[slot & 7].set(item.0);
        let shift = 8 * (slot & 7);
        let others = self.meta() & !(0xff << shift);
        self.words[7].set(others | (u64::from(tag) << shift));
    }

    /// A mask with the high bit set in the byte of each slot whose fingerprint is `tag`. Bytes above a true match
    /// can be false positives, so the caller must compare the slots as well.
    #[inline]
    pub(super) fn matches(&self, tag: u8) -> u64 {
        let x = self.meta() ^ (u64::from(tag) * LOW_BITS);
        x.wrapping_sub(LOW_BITS) & !x & HIGH_BITS
    }

    #[inline]
    pub(super) fn free_slot(&self) -> Option<usize> {
        (0..BUCKET_SLOTS).find(|&slot| self.words[slot].get() == 0)
    }

    /// Finds the slot that matches the hash `probe` and for which `is_key` returns true.
    #[inline(always)]
    pub(super) fn find(
        &self,
        probe: Probe,
        is_key: &mut impl FnMut(EntryId) -> bool,
    ) -> Option<usize> {
        let check = probe.check();
        let mut hits = self.matches(probe.tag());
        while hits != 0 {
            let slot = index(u64::from(hits.trailing_zeros() / 8));
            let item = self.slot(slot);
            if item.agrees(check) && is_key(item.id()) {
                return Some(slot);
            }
            hits &= hits - 1;
        }
        None
    }

    /// Calls `visit` with each slot whose item has the locator of `probe`.
    #[inline]
    pub(super) fn each_matching(&self, probe: Probe, mut visit: impl FnMut(usize)) {
        let mut hits = self.matches(probe.tag());
        while hits != 0 {
            let slot = index(u64::from(hits.trailing_zeros() / 8));
            if self.slot(slot).agrees(probe.check()) && self.tag(slot) == probe.tag() {
                visit(slot);
            }
            hits &= hits - 1;
        }
    }

    /// Whether items that hash to this bucket have overflowed elsewhere, so that a lookup must search there too.
    #[inline]
    pub(super) fn has_displaced(&self) -> bool {
        self.meta() >> NEXT_COUNT_SHIFT != 0
    }

    /// How many items of this home bucket have overflowed to the next bucket.
    #[inline]
    pub(super) fn next_count(&self) -> u64 {
        (self.meta() >> NEXT_COUNT_SHIFT) & 7
    }

    /// How many items of this home bucket have overflowed to the stash, the segment's shared overflow buckets.
    #[inline]
    pub(super) fn stash_count(&self) -> u64 {
        self.meta() >> STASH_COUNT_SHIFT
    }

    /// A bit set of the used slots whose home bucket is `home`.
    #[inline]
    pub(super) fn slots_of_home(&self, home: usize) -> u8 {
        (0..BUCKET_SLOTS).fold(0, |chosen, slot| {
            let item = self.slot(slot);
            chosen | u8::from(item.home() == home && !item.is_empty()) << slot
        })
    }

    /// A bit set of the used slots whose key has a 1 at position `bit` of its hash prefix.
    #[inline]
    pub(super) fn slots_with_bit(&self, bit: u32) -> u8 {
        let tags = self.meta();
        (0..BUCKET_SLOTS).fold(0, |chosen, slot| {
            let item = self.slot(slot);
            let is_one = item.prefix(low_byte(tags >> (8 * slot))) >> bit & 1 == 1;
            chosen | u8::from(is_one && !item.is_empty()) << slot
        })
    }

    /// Moves the items in `slots`, a bit set, to the same slots of `other`. Does not update the
    /// overflow counts.
    #[inline]
    pub(super) fn move_slots(&self, other: &Self, slots: u8) {
        let mut mask = 0;
        for slot in 0..BUCKET_SLOTS {
            if slots >> slot & 1 == 1 {
                debug_assert!(other.slot(slot).is_empty(), "the item has a free slot");
                other.words[slot].set(self.words[slot].replace(0));
                mask |= 0xff << (8 * slot);
            }
        }
        other.words[7].set(other.meta() | self.meta() & mask);
        self.words[7].set(self.meta() & !mask);
    }
}
