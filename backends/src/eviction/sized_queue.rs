//! A queue of keys with an estimate of their memory, and helpers that the queue-based policies share.
//!
//! The low `HIT_BITS` bits of a key's mark count its hits. The bits above hold a serial number that the
//! key got when it entered. The queue entry has the same number, and is valid while both agree.
//!
//! An entry also keeps the size that its key had when it was queued. Values grow, shrink and disappear without notice,
//! so subtracting their present size would let the total drift, until a full queue seems empty.

use super::queue::{self, Queue, QueueEntry};
use dovetail_seam::eviction::{Candidate, Candidates, Pick, Victim};

/// The positions in a queue of the two keys for [`Candidates::prefetch_next`].
const PREFETCHED: [usize; 2] = [2, 5];

/// The bits of an entry's tag that are left to the policy. Those above hold the [`Weight`].
pub(super) const TAG_BITS: u32 = queue::TAG_BITS - Weight::BITS;

/// A size in bytes, rounded to three significant bits: the error is at most an eighth.
#[derive(Clone, Copy, Debug)]
struct Weight(u32);

impl Weight {
    const BITS: u32 = 7;
    /// The significant bits behind the leading one. The other bits of a weight are the exponent.
    const FRACTION_BITS: u32 = 2;

    fn of(bytes: u32) -> Self {
        let shift = bytes.max(1).ilog2().saturating_sub(Self::FRACTION_BITS);
        let half_step = (1 << shift) / 2;
        let significand = bytes.saturating_add(half_step) >> shift;
        // The leading one of the significand is added to the exponent, as is a carry from rounding up.
        Self((shift << Self::FRACTION_BITS) + significand)
    }

    fn of_entry(entry: QueueEntry) -> Self {
        Self(entry.tag() >> TAG_BITS)
    }

    fn bytes(self) -> u64 {
        let shift = (self.0 >> Self::FRACTION_BITS).saturating_sub(1);
        let significand = self.0 - (shift << Self::FRACTION_BITS);
        u64::from(significand) << shift
    }
}

/// A queue and an estimate of the bytes of its keys.
#[derive(Debug, Default)]
pub(super) struct SizedQueue<const HIT_BITS: u32> {
    pub(super) queue: Queue,
    pub(super) bytes: u64,
}

/// A counter that gives each new key a serial number, which ties the key to its queue entry.
#[derive(Debug, Default)]
pub(super) struct Serial<const HIT_BITS: u32>(u16);

impl<const HIT_BITS: u32> Serial<HIT_BITS> {
    /// Returns the next serial number, and a key mark with this number and no hits.
    pub(super) fn next(&mut self) -> (u32, u16) {
        self.0 = (self.0 + 1) & (u16::MAX >> HIT_BITS);
        (u32::from(self.0), self.0 << HIT_BITS)
    }
}

/// Picks a random key to evict. Needed when the queues are empty but keys remain, which happens while new
/// keys wait to be registered.
pub(super) fn any_key(keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
    loop {
        if keys.count() == 0 {
            return Pick::Nothing;
        }
        *steps = steps.saturating_sub(1);
        // Sampling a random key may fail although there are keys.
        if let Some(candidate) = keys.sample() {
            return Pick::Victim(victim(&candidate));
        }
        if *steps == 0 {
            return Pick::OutOfSteps;
        }
    }
}

/// Builds the `Victim` that evicts `candidate`. The lower its clock, the higher its rank.
pub(super) fn victim(candidate: &Candidate) -> Victim {
    Victim {
        key: candidate.key,
        rank: !candidate.clock,
    }
}

impl<const HIT_BITS: u32> SizedQueue<HIT_BITS> {
    /// The hit count in the mark of a key.
    pub(super) fn hits(candidate: &Candidate) -> u16 {
        candidate.mark & ((1 << HIT_BITS) - 1)
    }

    /// Sets the hit count in the mark of a key to 0.
    pub(super) fn clear_hits(keys: &mut dyn Candidates, candidate: &Candidate) {
        keys.set_mark(candidate.key, candidate.mark & (u16::MAX << HIT_BITS));
    }

    /// Looks up the key of a queue entry. `None` if the entry is stale: the key is gone, or has another serial number.
    fn find(keys: &dyn Candidates, entry: QueueEntry) -> Option<Candidate> {
        let candidate = keys.find(entry.key())?;
        let serial = entry.tag() & u32::from(u16::MAX >> HIT_BITS);
        (u32::from(candidate.mark >> HIT_BITS) == serial).then_some(candidate)
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn push(&mut self, entry: QueueEntry, bytes: u32) {
        let weight = Weight::of(bytes);
        let own_bits = entry.tag() & ((1 << TAG_BITS) - 1);
        let tag = weight.0 << TAG_BITS | own_bits;

        self.queue.push(QueueEntry::new(entry.key(), tag));
        self.bytes += weight.bytes();
    }

    /// Removes the first entry, and returns it if it is valid.
    pub(super) fn pop(&mut self, keys: &dyn Candidates) -> Option<(QueueEntry, Candidate)> {
        let entry = self.queue.pop()?;
        self.bytes -= Weight::of_entry(entry).bytes();

        if let [Some(soon), Some(later)] = PREFETCHED.map(|index| self.queue.get(index)) {
            keys.prefetch_next(soon.key(), later.key());
        }
        Some((entry, Self::find(keys, entry)?))
    }

    /// Returns the first entry with its key, without removing it. `None` if the queue is empty or the entry is
    /// stale.
    pub(super) fn front(&self, keys: &dyn Candidates) -> Option<(QueueEntry, Candidate)> {
        let entry = self.queue.get(0)?;
        Some((entry, Self::find(keys, entry)?))
    }

    /// Continues removing invalid entries. Returns whether all entries were checked.
    fn compact(&mut self, keys: &dyn Candidates, steps: &mut u32) -> bool {
        self.queue.compact(steps, |entry| {
            let is_valid = Self::find(keys, entry).is_some();
            if !is_valid {
                self.bytes -= Weight::of_entry(entry).bytes();
            }
            is_valid
        })
    }
}

/// Continues removing invalid entries from several queues, one after the other. `turn` is the index of the
/// queue where the last call stopped.
pub(super) fn compact_in_turn<const HIT_BITS: u32, const PARTS: usize>(
    parts: [&mut SizedQueue<HIT_BITS>; PARTS],
    turn: &mut usize,
    keys: &dyn Candidates,
    steps: &mut u32,
) {
    for _ in 0..PARTS {
        if !parts[*turn % PARTS].compact(keys, steps) {
            return;
        }
        *turn = (*turn + 1) % PARTS;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_seam::eviction::Locator;

    /// A database in which every key exists, and has this many bytes.
    struct KeysOfSize(u32);

    impl Candidates for KeysOfSize {
        fn now(&self) -> u64 {
            0
        }

        fn count(&self) -> usize {
            usize::MAX
        }

        fn find(&self, key: Locator) -> Option<Candidate> {
            Some(Candidate {
                key,
                mark: 0,
                clock: 0,
                bytes: self.0,
            })
        }

        fn set_mark(&mut self, _key: Locator, _mark: u16) {}

        fn sample(&mut self) -> Option<Candidate> {
            None
        }

        fn nearest_expire_time(&mut self, _steps: &mut u32) -> Option<Candidate> {
            None
        }
    }

    #[test]
    fn value_that_has_changed_its_size_leaves_with_the_size_that_it_had() {
        for present_size in [1, 1 << 20] {
            let mut queue = SizedQueue::<2>::default();
            for bits in 0..10 {
                queue.push(QueueEntry::new(Locator::from_bits(bits), 0), 64);
            }

            assert!(queue.pop(&KeysOfSize(present_size)).is_some());
            assert_eq!(queue.bytes, 9 * 64);
        }
    }

    #[test]
    fn weight_fits_its_bits_and_is_within_an_eighth_of_the_size() {
        let large = (12..32).flat_map(|bits| [(1 << bits) - 1, 1 << bits, 3 << (bits - 1)]);
        for bytes in (0..5000).chain(large).chain([u32::MAX]) {
            let weight = Weight::of(bytes);
            let error = weight.bytes().abs_diff(bytes.into());

            assert!(weight.0 < 1 << Weight::BITS, "{bytes}");
            assert!(error <= u64::from(bytes).div_ceil(8), "{bytes}: {weight:?}");
        }
        assert_eq!(Weight::of(1).bytes(), 1);
    }
}
