//! Sets of hash slots. They have the same bytes in memory and in messages.

use std::fmt;

pub use crate::hash_slot::SLOTS;

/// The bytes of a set of slots in a message: slot `s` is bit `s % 8` of byte `s / 8`.
pub type SlotBits = [u8; SLOTS as usize / 8];

static NO_SLOTS: SlotBits = [0; SLOTS as usize / 8];

/// A set of hash slots. It allocates its bitmap only for the first slot, because most nodes of a large cluster are
/// replicas without slots.
#[derive(Clone, Default)]
pub struct SlotSet {
    bits: Option<Box<SlotBits>>,
    len: u16,
}

impl PartialEq for SlotSet {
    fn eq(&self, other: &Self) -> bool {
        self.bits() == other.bits()
    }
}

impl Eq for SlotSet {}

impl SlotSet {
    /// Creates a set from the bitmap of a bus message.
    #[must_use]
    pub fn from_bits(bits: &SlotBits) -> Self {
        let len = count(bits);
        Self {
            bits: (len > 0).then(|| Box::new(*bits)),
            len,
        }
    }

    /// The set as a bitmap for a bus message.
    #[must_use]
    pub fn bits(&self) -> &SlotBits {
        self.bits.as_deref().unwrap_or(&NO_SLOTS)
    }

    /// The number of slots.
    #[must_use]
    pub fn len(&self) -> u16 {
        self.len
    }

    /// Whether there is no slot.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether the slot is in the set.
    #[must_use]
    #[inline]
    pub fn has(&self, slot: u16) -> bool {
        let byte = self.bits().get(usize::from(slot / 8));
        byte.is_some_and(|byte| byte >> (slot % 8) & 1 == 1)
    }

    /// Adds a slot. Returns false if the set has it already, or if there is no such slot.
    pub fn insert(&mut self, slot: u16) -> bool {
        let is_new = slot < SLOTS && !self.has(slot);
        if is_new {
            let bits = self.bits.get_or_insert_with(|| Box::new(NO_SLOTS));
            bits[usize::from(slot / 8)] |= 1 << (slot % 8);
            self.len += 1;
        }
        is_new
    }

    /// Removes a slot. Returns whether the set had it.
    pub fn remove(&mut self, slot: u16) -> bool {
        let is_member = self.has(slot);
        if let Some(bits) = self.bits.as_mut().filter(|_| is_member) {
            bits[usize::from(slot / 8)] &= !(1 << (slot % 8));
            self.len -= 1;
        }
        is_member
    }

    /// The slots of this set that are not in `other`.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let bits = self.bits();
        let others = other.bits();
        Self::from_bits(&std::array::from_fn(|at| bits[at] & !others[at]))
    }

    /// The slots that are in both this set and `other`.
    #[must_use]
    pub fn common(&self, other: &Self) -> Self {
        let bits = self.bits();
        let others = other.bits();
        Self::from_bits(&std::array::from_fn(|at| bits[at] & others[at]))
    }

    /// Removes all slots in `bits`, a set from a message. Returns at once if this set is empty.
    pub fn remove_all(&mut self, bits: &SlotBits) {
        if self.is_empty() {
            return;
        }
        for slot in slots_in(bits) {
            self.remove(slot);
        }
    }

    /// The slots in order.
    pub fn iter(&self) -> impl Iterator<Item = u16> + '_ {
        slots_in(self.bits())
    }

    /// The slots as ranges, each with its first and its last slot.
    #[must_use]
    pub fn ranges(&self) -> Vec<(u16, u16)> {
        let mut ranges = Vec::new();
        let mut rest = self.len;
        let mut end = 0;
        while rest > 0 {
            let first = self.next_from(end, true);
            end = self.next_from(first, false);
            ranges.push((first, end - 1));
            rest -= end - first;
        }
        ranges
    }

    /// The first slot at or after `from` that is in the set (if `is_member`) or not in it (otherwise); `SLOTS` if
    /// there is none.
    fn next_from(&self, from: u16, is_member: bool) -> u16 {
        let words = self.bits().as_chunks::<8>().0.iter();
        let words = words.zip((0..SLOTS).step_by(64));
        for (word, first) in words.skip(usize::from(from / 64)) {
            let word = u64::from_le_bytes(*word);
            let mut wanted = if is_member { word } else { !word };
            if first < from {
                wanted &= u64::MAX << (from - first);
            }
            if wanted != 0 {
                return first + u16::try_from(wanted.trailing_zeros()).unwrap_or(0);
            }
        }
        SLOTS
    }
}

impl fmt::Debug for SlotSet {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.ranges().fmt(out)
    }
}

impl FromIterator<u16> for SlotSet {
    fn from_iter<T: IntoIterator<Item = u16>>(slots: T) -> Self {
        let mut set = Self::default();
        set.extend(slots);
        set
    }
}

impl Extend<u16> for SlotSet {
    fn extend<T: IntoIterator<Item = u16>>(&mut self, slots: T) {
        for slot in slots {
            self.insert(slot);
        }
    }
}

fn count(bits: &SlotBits) -> u16 {
    let ones = bits.iter().map(|byte| byte.count_ones()).sum::<u32>();
    u16::try_from(ones).unwrap_or(SLOTS)
}

/// Iterates over the slots in the bitmap of a bus message, in order.
pub fn slots_in(bits: &SlotBits) -> impl Iterator<Item = u16> + '_ {
    let words = bits.as_chunks::<8>().0.iter().zip((0..SLOTS).step_by(64));
    words.flat_map(|(word, first)| {
        let mut rest = u64::from_le_bytes(*word);
        std::iter::from_fn(move || {
            let bit = u16::try_from(rest.trailing_zeros()).ok()?;
            rest = rest.checked_sub(1)? & rest;
            Some(first + bit)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_the_slots_that_were_added_and_not_removed() {
        let mut set: SlotSet = [0, 7, 8, 63, 64, 65, 16_383].into_iter().collect();
        assert!(!set.insert(8) && !set.insert(SLOTS));
        assert!(set.remove(7) && !set.remove(7) && !set.remove(SLOTS));
        assert_eq!(set.iter().collect::<Vec<_>>(), [0, 8, 63, 64, 65, 16_383]);
        assert_eq!(set.len(), 6);
        assert_eq!(set.ranges(), [(0, 0), (8, 8), (63, 65), (16_383, 16_383)]);
        let all: SlotSet = (0..SLOTS).collect();
        assert_eq!(all.ranges(), [(0, 16_383)]);
        assert_eq!(SlotSet::default().ranges(), []);
        assert_eq!(SlotSet::from_bits(set.bits()), set);
        let others: SlotSet = [0, 9, 64].into_iter().collect();
        assert_eq!(
            set.without(&others).ranges(),
            [(8, 8), (63, 63), (65, 65), (16_383, 16_383)]
        );
        assert_eq!(set.common(&others).ranges(), [(0, 0), (64, 64)]);
        let mut last: SlotSet = [5].into_iter().collect();
        assert!(last.remove(5));
        assert_eq!(last, SlotSet::default());
        assert_eq!((set.bits()[1], set.bits()[2047]), (1, 0x80));
    }
}
