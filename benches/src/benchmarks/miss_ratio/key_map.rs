//! A map from the keys of a trace to small values, whose memory follows the number of entries.
//!
//! It is a hash table with linear probing. Unlike `HashMap`, it can prefetch. If an array with a slot for every key of
//! the trace is small, or no larger than the table, the number of a key is its slot, and nothing collides.

use dovetail_backends::sys::alloc::Account;
use dovetail_memory::prefetch;

/// With up to this many keys, each key has its own slot.
const FEW_KEYS: usize = 1 << 18;
/// A table of this size fits into the L2 cache. The emptier it is, the fewer branches are mispredicted.
const SLOTS_MIN: usize = 1 << 15;
const FREE: u32 = 0;

#[derive(Debug)]
pub(super) struct KeyMap<T> {
    /// Each has its owner, which is a key plus 1, and a value. A free slot has [`FREE`] and the default value.
    slots: Vec<(u32, T)>,
    /// Whether each key has its own slot. Otherwise, about half of the slots are free, or more.
    is_array: bool,
    /// The number of slots that are not free.
    len: usize,
    /// All keys are below this number.
    keys: usize,
}

impl<T: Clone + Default> KeyMap<T> {
    /// A map for the keys below `keys`, with room for somewhat more than `entries` of them.
    pub(super) fn new(keys: usize, entries: usize) -> Self {
        let slots = (entries.min(keys) * 5 / 2).max(SLOTS_MIN);
        let is_array = keys <= slots.max(FEW_KEYS);
        Self {
            slots: vec![(FREE, T::default()); if is_array { keys } else { slots }],
            is_array,
            len: 0,
            keys,
        }
    }

    /// The first slot to probe.
    #[inline(always)]
    fn home_of(&self, key: u32) -> usize {
        const GOLDEN_RATIO: u32 = 0x9e37_79b9;
        if self.is_array {
            return key as usize;
        }
        let fraction = u64::from(key.wrapping_mul(GOLDEN_RATIO));
        usize::try_from((fraction * self.slots.len() as u64) >> 32).unwrap_or(0)
    }

    #[inline(always)]
    fn after(&self, slot: usize) -> usize {
        if slot + 1 == self.slots.len() {
            0
        } else {
            slot + 1
        }
    }

    /// The slot that a key has, or the free one that it would get.
    #[inline(always)]
    fn slot_of(&self, key: u32) -> usize {
        let mut slot = self.home_of(key);
        loop {
            // One comparison for both cases, so that the branch does not depend on whether the key is there.
            let owner = self.slots[slot].0;
            if owner.min(owner ^ (key + 1)) == 0 {
                return slot;
            }
            slot = self.after(slot);
        }
    }

    /// Whether the trace has a key with this number. The other methods take only such keys.
    #[inline]
    pub(super) fn is_key(&self, key: u32) -> bool {
        (key as usize) < self.keys
    }

    /// A hint that this key is looked up soon.
    #[inline(always)]
    pub(super) fn prefetch(&self, key: u32) {
        let home = self.home_of(key);
        prefetch(&self.slots[home]);
        // Probing and removal often go on into the next cache line.
        if let Some(later) = self.slots.get(home + 2) {
            prefetch(later);
        }
    }

    /// The value of a key; the default if it has none.
    #[inline(always)]
    pub(super) fn get(&self, key: u32) -> &T {
        &self.slots[self.slot_of(key)].1
    }

    /// The value of a key, which is added with the default value if it has none.
    #[inline(always)]
    pub(super) fn entry(&mut self, key: u32) -> &mut T {
        if !self.is_array && self.len > self.slots.len() / 2 {
            self.grow();
        }
        let slot = self.slot_of(key);
        let (owner, value) = &mut self.slots[slot];
        self.len += usize::from(*owner == FREE);
        *owner = key + 1;
        value
    }

    /// Removes the value of a key. Returns it, or the default if there was none.
    #[inline(always)]
    pub(super) fn remove(&mut self, key: u32) -> T {
        let mut hole = self.slot_of(key);
        let (owner, value) = std::mem::take(&mut self.slots[hole]);
        self.len -= usize::from(owner != FREE);
        if self.is_array {
            return value;
        }

        // A search stops at a free slot, so each later key whose search passes the hole moves into it.
        let mut slot = self.after(hole);
        while self.slots[slot].0 != FREE {
            let home = self.home_of(self.slots[slot].0 - 1);
            if slot.wrapping_sub(home) >= slot.wrapping_sub(hole) {
                self.slots.swap(hole, slot);
                hole = slot;
            }
            slot = self.after(slot);
        }
        value
    }

    /// The keys with their values, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        let slots = self.slots.iter();
        slots.filter_map(|(owner, value)| Some((owner.checked_sub(1)?, value)))
    }

    #[cold]
    fn grow(&mut self) {
        // During a replay, allocations are counted as the policy's.
        let _entered = Account::PROCESS.enter();
        let mut larger = Self::new(self.keys, self.len * 3 / 2);
        for (key, value) in self.iter() {
            *larger.entry(key) = value.clone();
        }
        *self = larger;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_survive_removals_and_growth_that_is_not_charged_to_a_policy() {
        let mut map = KeyMap::<u32>::new(1 << 30, 0);
        let policy = Account::open();
        let _entered = policy.enter();
        for key in 0..40_000 {
            *map.entry(key) = key + 7;
            if key % 2 == 1 {
                assert_eq!([map.remove(key / 2), map.remove(key / 2)], [key / 2 + 7, 0]);
            }
        }

        assert_eq!(policy.used(), 0);
        assert!((20_000..40_000).all(|key| *map.get(key) == key + 7));
        assert_eq!(map.iter().count(), 20_000);
        assert!((2 * 20_000..4 * 20_000).contains(&map.slots.len()));
    }

    #[test]
    fn keys_are_found_across_the_end_of_the_table() {
        let mut map = KeyMap::<u32>::new(1 << 30, 0);
        let near_end = (1..).filter(|&key| map.home_of(key) >= SLOTS_MIN - 3);
        let keys = Vec::from_iter(near_end.take(8));
        keys.iter().for_each(|&key| *map.entry(key) = key);
        for (index, &key) in keys.iter().enumerate() {
            assert!(keys[index..].iter().all(|&key| *map.get(key) == key));
            map.remove(key);
        }
        assert_eq!(map.iter().count(), 0);
    }
}
