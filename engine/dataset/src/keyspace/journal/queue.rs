//! The queue of changed keys, which can find a key by its name.
//!
//! Shape: the index is a hash chain, as in the sliding window of DEFLATE (RFC 1951, section 4). Each bucket points to its newest
//! key, and each key to the one before it. A walk ends where it leaves the queue, so taking a key never touches the index.

use super::ChangedKey;
use dovetail_base::DbIndex;
use std::collections::VecDeque;

/// The index is rebuilt with more buckets when it has fewer than this many for each key.
const BUCKETS_PER_KEY: usize = 2;
/// The multiplier of Fibonacci hashing.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

#[derive(Debug)]
struct Queued {
    key: ChangedKey,
    /// The time of the first change, in unix milliseconds.
    since_ms: u64,
    /// The position of the name among all bytes that were ever added to `names`.
    name_at: usize,
    name_len: usize,
    /// The number of the previous key in the same bucket.
    previous: Number,
}

/// Keys are numbered in the order of their arrival.
///
/// The numbers wrap around, so an unused or very old link can point to a key of another bucket. That only costs a comparison.
#[derive(Clone, Copy, Debug, Default)]
struct Number(u32);

impl Number {
    #[expect(clippy::cast_possible_truncation, reason = "the numbers wrap around")]
    const fn plus(self, keys: usize) -> Self {
        Self(self.0.wrapping_add(keys as u32))
    }

    const fn minus(self, earlier: Self) -> usize {
        self.0.wrapping_sub(earlier.0) as usize
    }
}

/// Changed keys, in the order of their first changes.
#[derive(Debug, Default)]
pub(super) struct Queue {
    keys: VecDeque<Queued>,
    /// The number of the first key.
    first: Number,
    /// The newest key of each bucket. The length is zero or a power of two.
    buckets: Vec<Number>,
    names: Vec<u8>,
    /// The number of bytes that were removed from the front of `names`.
    names_removed: usize,
}

impl Queue {
    /// The bytes that a key takes at most, not counting its name.
    pub(super) const KEY_BYTES: usize =
        size_of::<Queued>() + 2 * BUCKETS_PER_KEY * size_of::<Number>();

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    /// The time of the oldest change, in unix milliseconds.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        self.keys.front().map(|queued| queued.since_ms)
    }

    pub(super) fn get(&self, position: usize) -> Option<ChangedKey> {
        self.keys.get(position).map(|queued| queued.key)
    }

    /// The position of a key in the queue.
    pub(super) fn find(&self, db: DbIndex, hash: u64, name: &[u8]) -> Option<usize> {
        let mut link = *self.buckets.get(self.bucket_of(db, hash))?;
        let mut end = self.keys.len();
        while link.minus(self.first) < end {
            let position = link.minus(self.first);
            let queued = &self.keys[position];
            if queued.key.hash == hash && queued.key.db == db && self.name_of(queued) == name {
                return Some(position);
            }
            (link, end) = (queued.previous, position);
        }
        None
    }

    /// Records another change of the key at `position`.
    pub(super) fn update(&mut self, position: usize, key: ChangedKey) {
        self.keys[position].key = key;
    }

    /// Adds a key that is not in the queue.
    pub(super) fn push(&mut self, key: ChangedKey, name: &[u8]) {
        self.keys.push_back(Queued {
            key,
            since_ms: key.unix_ms,
            name_at: self.names_removed + self.names.len(),
            name_len: name.len(),
            previous: Number::default(),
        });
        self.names.extend_from_slice(name);

        if self.keys.len() * BUCKETS_PER_KEY > self.buckets.len() {
            self.rebuild_index();
        } else {
            self.link(self.keys.len() - 1);
        }
    }

    /// Takes the first key, and replaces the contents of `name` with its name.
    pub(super) fn pop(&mut self, name: &mut Vec<u8>) -> Option<ChangedKey> {
        let queued = self.keys.pop_front()?;
        self.first = self.first.plus(1);
        name.clear();
        name.extend_from_slice(self.name_of(&queued));

        // Move the remaining names only when at least as many bytes are unused, so that the cost is amortized.
        let unused = queued.name_at + queued.name_len - self.names_removed;
        if unused >= self.names.len() - unused {
            self.names.drain(..unused);
            self.names_removed += unused;
        }
        Some(queued.key)
    }

    /// Frees the memory that the present keys do not need.
    pub(super) fn shrink(&mut self) {
        self.keys.shrink_to_fit();
        self.names.shrink_to_fit();
        self.rebuild_index();
    }

    /// The bytes of allocated memory.
    pub(super) fn memory(&self) -> usize {
        self.keys.capacity() * size_of::<Queued>()
            + self.buckets.capacity() * size_of::<Number>()
            + self.names.capacity()
    }

    fn rebuild_index(&mut self) {
        let buckets = match self.keys.len() {
            0 => 0,
            keys => (keys * BUCKETS_PER_KEY).next_power_of_two(),
        };
        self.buckets = vec![Number::default(); buckets];
        for position in 0..self.keys.len() {
            self.link(position);
        }
    }

    /// Makes the key at `position` the newest of its bucket.
    fn link(&mut self, position: usize) {
        let ChangedKey { db, hash, .. } = self.keys[position].key;
        let bucket = self.bucket_of(db, hash);
        self.keys[position].previous = self.buckets[bucket];
        self.buckets[bucket] = self.first.plus(position);
    }

    fn bucket_of(&self, db: DbIndex, hash: u64) -> usize {
        // In a cluster, some bits of the hash are the slot, which many keys can share. The multiplication mixes in the others.
        let mixed = hash.wrapping_add(db.0.into()).wrapping_mul(GOLDEN_RATIO);
        (mixed >> 32) as usize & self.buckets.len().saturating_sub(1)
    }

    fn name_of(&self, queued: &Queued) -> &[u8] {
        &self.names[queued.name_at - self.names_removed..][..queued.name_len]
    }
}

#[cfg(test)]
mod tests {
    use super::super::Reason;
    use super::*;

    #[test]
    fn keys_are_found_while_they_are_queued_even_if_hashes_collide_and_numbers_wrap() {
        let key_of = |id: u8| ChangedKey {
            db: DbIndex(u32::from(id % 2)),
            hash: u64::from(id % 40),
            reason: Reason::Write,
            unix_ms: 0,
        };
        let mut queue = Queue {
            first: Number(u32::MAX - 500),
            ..Queue::default()
        };
        let mut model = VecDeque::new();
        let mut name = Vec::new();

        for step in 0..20_000_u32 {
            let [.., choice, id] = step.wrapping_pow(3).wrapping_mul(0x9e37_79b9).to_le_bytes();
            let key = key_of(id);
            let position = model.iter().position(|queued| *queued == id);
            assert_eq!(queue.find(key.db, key.hash, &[id]), position);

            // The queue grows and shrinks in turns.
            let pops_below = if step / 1000 % 2 == 0 { 60 } else { 200 };
            if choice == 0 {
                queue.shrink();
            } else if choice < pops_below {
                let taken = queue.pop(&mut name).map(|_| name[0]);
                assert_eq!(taken, model.pop_front());
            } else if position.is_none() {
                queue.push(key, &[id]);
                model.push_back(id);
            }
        }
        assert!(queue.first.0 < 20_000, "the numbers must wrap around");
    }
}
