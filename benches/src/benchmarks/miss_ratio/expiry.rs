//! The keys of a simulated cache that have a TTL: a binary heap by expire time, in which any key can be found.
//!
//! Unlike a tree, it allocates nothing that would count as the policy's memory, and a policy can draw random keys from it.

use super::key_map::KeyMap;

const ABSENT: u32 = 0;

#[derive(Debug)]
pub(super) struct ExpiryHeap {
    /// Pairs of an expire time and a key.
    heap: Vec<(u32, u32)>,
    /// The position of each key in `heap`, from 1, or [`ABSENT`].
    positions: KeyMap<u32>,
}

impl ExpiryHeap {
    /// An empty heap for the keys below `keys`.
    pub(super) fn new(keys: usize) -> Self {
        Self {
            heap: Vec::with_capacity(keys),
            positions: KeyMap::new(keys, 0),
        }
    }

    /// All expire times with their keys. The earliest comes first.
    pub(super) fn all(&self) -> &[(u32, u32)] {
        &self.heap
    }

    fn position_of(&self, key: u32) -> Option<usize> {
        // Most traces have no TTLs, and should not pay a cache miss for them.
        if self.heap.is_empty() {
            return None;
        }
        let position = *self.positions.get(key);
        (position != ABSENT).then(|| position as usize - 1)
    }

    pub(super) fn time_of(&self, key: u32) -> Option<u32> {
        Some(self.heap[self.position_of(key)?].0)
    }

    /// Sets or removes the expire time of a key.
    #[inline]
    pub(super) fn set(&mut self, key: u32, time: Option<u32>) {
        if time.is_some() || !self.heap.is_empty() {
            self.replace(key, time);
        }
    }

    #[inline(never)]
    fn replace(&mut self, key: u32, time: Option<u32>) {
        if let Some(at) = self.position_of(key) {
            self.positions.remove(key);
            self.heap.swap_remove(at);
            if at < self.heap.len() {
                self.settle(at);
            }
        }
        if let Some(time) = time {
            self.heap.push((time, key));
            self.settle(self.heap.len() - 1);
        }
    }

    /// Sifts the item at `index` up or down to its place.
    fn settle(&mut self, mut index: usize) {
        let item = self.heap[index];
        loop {
            let parent = index
                .checked_sub(1)
                .map(|parent| parent / 2)
                .filter(|&parent| self.heap[parent] > item);
            let children = 2 * index + 1..self.heap.len().min(2 * index + 3);
            let child = children
                .min_by_key(|&child| self.heap[child])
                .filter(|&child| self.heap[child] < item);
            let next = parent.or(child).unwrap_or(index);

            self.heap.swap(index, next);
            *self.positions.entry(self.heap[index].1) = u32::try_from(index + 1).unwrap_or(ABSENT);
            if next == index {
                return;
            }
            index = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earliest_key_is_first_after_any_change() {
        let mut heap = ExpiryHeap::new(50);
        let mut times = [None; 50];
        for step in 0..3000_u32 {
            let mixed = step.wrapping_mul(2_654_435_761) >> 8;
            let key = mixed % 50;
            times[key as usize] = (step % 3 > 0).then_some(mixed % 997);
            heap.set(key, times[key as usize]);
            assert_eq!(
                heap.all().first().map(|item| item.0),
                times.into_iter().flatten().min()
            );
            assert!((0..50).all(|key| heap.time_of(key) == times[key as usize]));
        }
    }
}
