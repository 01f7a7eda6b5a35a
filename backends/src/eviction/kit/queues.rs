//! FIFO queues of keys with their sizes, for policies that only count hits.
//!
//! The low `HIT_BITS` bits of a key's mark count its hits. The bits above hold a serial number that the
//! key got when it entered. The queue entry has the same number, and is valid while both agree.
//!
//! An entry also keeps the size that its key had when it was queued. Values grow, shrink and disappear without notice,
//! so subtracting their present size would let the total drift, until a full queue seems empty.

use super::fifo::{self, Fifo, QueueEntry};
use super::{PREFETCH_LATER, PREFETCH_SOON};
use dovetail_seam::eviction::{Candidate, Candidates, PolicyMemory, Touch};

/// Queues with fewer entries than this are never compacted.
const COMPACTION_MIN: usize = 4096;

/// The bits of an entry's tag for the serial number and the policy's data. Those above hold the [`Weight`].
const TAG_BITS: u32 = fifo::TAG_BITS - Weight::BITS;

/// A size in bytes, rounded to three significant bits: the error is at most an eighth.
#[derive(Clone, Copy, Debug)]
struct Weight(u32);

impl Weight {
    const BITS: u32 = 7;
    /// The significant bits behind the leading one. The other bits of a weight are the exponent.
    const FRACTION_BITS: u32 = 2;

    #[inline]
    fn of(bytes: u32) -> Self {
        let shift = bytes.max(1).ilog2().saturating_sub(Self::FRACTION_BITS);
        let half_step = (1 << shift) / 2;
        let significand = bytes.saturating_add(half_step) >> shift;
        // The leading one of the significand is added to the exponent, as is a carry from rounding up.
        Self((shift << Self::FRACTION_BITS) + significand)
    }

    #[inline]
    fn of_entry(entry: QueueEntry) -> Self {
        Self(entry.tag() >> TAG_BITS)
    }

    #[inline]
    fn bytes(self) -> u64 {
        let shift = (self.0 >> Self::FRACTION_BITS).saturating_sub(1);
        let significand = self.0 - (shift << Self::FRACTION_BITS);
        u64::from(significand) << shift
    }
}

/// Whether a queue should be compacted: its entries outnumber the keys by far, so most of them are stale.
#[inline]
pub(in crate::eviction) fn needs_compaction(entries: usize, keys: usize) -> bool {
    entries > 2 * keys + COMPACTION_MIN
}

/// `QUEUES` FIFO queues of keys, numbered from 0, with a hit counter of `HIT_BITS` bits (1 to 8) for each key.
///
/// An entry takes eight bytes, and a hit does not call the policy: the engine counts it in the key's mark. The queues
/// need no notice of deletions either. The entry of a deleted key becomes stale, and [`Self::pop`] and [`Self::tidy`]
/// drop it. Until then it counts towards the length and the bytes of its queue.
///
/// The policy's entry needs `.touch(Queues::TOUCH).enters()`, and `.weighs()` for sizes in bytes.
///
/// ```
/// use dovetail_backends::eviction::kit::Queues;
/// use dovetail_seam::eviction::{Candidate, Locator};
///
/// const SMALL: usize = 0;
/// const MAIN: usize = 1;
///
/// let mut queues = Queues::<2, 2>::default();
/// let new = Candidate { key: Locator::from_bits(7), mark: 0, clock: 0, bytes: 64 };
/// let mark = queues.enter(SMALL, &new);
/// assert_eq!(queues.hits(&Candidate { mark, ..new }), 0);
/// assert_eq!((queues.bytes(SMALL), queues.bytes(MAIN)), (64, 0));
/// ```
#[derive(Debug)]
pub struct Queues<const QUEUES: usize, const HIT_BITS: u32> {
    queues: [Fifo; QUEUES],
    bytes: [u64; QUEUES],
    /// The serial number of the key that has entered last.
    serial: u16,
    /// The queue from which stale entries are being removed. The queues take turns.
    turn: usize,
}

impl<const QUEUES: usize, const HIT_BITS: u32> Default for Queues<QUEUES, HIT_BITS> {
    fn default() -> Self {
        const {
            assert!(
                HIT_BITS >= 1 && HIT_BITS <= 8,
                "HIT_BITS must be from 1 to 8"
            )
        };
        Self {
            queues: std::array::from_fn(|_| Fifo::default()),
            bytes: [0; QUEUES],
            serial: 0,
            turn: 0,
        }
    }
}

impl<const QUEUES: usize, const HIT_BITS: u32> Queues<QUEUES, HIT_BITS> {
    /// The value at which a hit counter stops.
    pub const HITS_MAX: u16 = (1 << HIT_BITS) - 1;
    /// Makes the engine count hits as these queues expect.
    pub const TOUCH: Touch = Touch::Count {
        most: Self::HITS_MAX,
    };
    /// The bits of the policy's own data that an entry can hold: 7 more than `HIT_BITS`.
    pub const DATA_BITS: u32 = TAG_BITS - Self::SERIAL_BITS;
    const SERIAL_BITS: u32 = u16::BITS - HIT_BITS;

    /// The number of entries in a queue.
    #[inline]
    #[must_use]
    pub fn len(&self, queue: usize) -> usize {
        self.queues[queue].len()
    }

    /// The number of entries in all queues.
    #[inline]
    #[must_use]
    pub fn total_len(&self) -> usize {
        self.queues.iter().map(Fifo::len).sum()
    }

    /// The size of the keys in a queue. Each size is rounded, by an eighth at most.
    #[inline]
    #[must_use]
    pub fn bytes(&self, queue: usize) -> u64 {
        self.bytes[queue]
    }

    /// The size of the keys in all queues.
    #[inline]
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.bytes.iter().sum()
    }

    /// The hit counter of a key.
    #[inline]
    #[must_use]
    pub fn hits(&self, key: &Candidate) -> u16 {
        key.mark & Self::HITS_MAX
    }

    /// Sets the hit counter of a key, to [`Self::HITS_MAX`] at most.
    #[inline]
    pub fn set_hits(&self, keys: &mut dyn Candidates, key: &Candidate, hits: u16) {
        keys.set_mark(
            key.key,
            key.mark & !Self::HITS_MAX | hits.min(Self::HITS_MAX),
        );
    }

    /// Adds a new key to the back of a queue. Returns the mark that `EvictionPolicy::enter` must return. Any older
    /// entry of the key becomes stale.
    #[inline]
    #[must_use]
    pub fn enter(&mut self, queue: usize, new: &Candidate) -> u16 {
        self.enter_with_data(queue, new, 0)
    }

    /// Like [`Self::enter`], and stores the low [`Self::DATA_BITS`] bits of `data` in the entry.
    #[inline]
    #[must_use]
    pub fn enter_with_data(&mut self, queue: usize, new: &Candidate, data: u32) -> u16 {
        self.serial = (self.serial + 1) & (u16::MAX >> HIT_BITS);
        let mark = self.serial << HIT_BITS;
        self.push_with_data(queue, &Candidate { mark, ..*new }, data);
        mark
    }

    /// Puts a key that [`Self::pop`] has returned at the back of a queue.
    #[inline]
    pub fn push(&mut self, queue: usize, key: &Candidate) {
        self.push_with_data(queue, key, 0);
    }

    /// Like [`Self::push`], and stores the low [`Self::DATA_BITS`] bits of `data` in the entry.
    #[inline]
    pub fn push_with_data(&mut self, queue: usize, key: &Candidate, data: u32) {
        let weight = Weight::of(key.bytes);
        let data = data & ((1 << Self::DATA_BITS) - 1);
        let serial = u32::from(key.mark >> HIT_BITS);
        let tag = weight.0 << TAG_BITS | data << Self::SERIAL_BITS | serial;

        self.queues[queue].push(QueueEntry::new(key.key, tag));
        self.bytes[queue] += weight.bytes();
    }

    /// Removes the oldest entry of a queue, and returns its key. `None` if the queue is empty or the entry was stale.
    #[inline]
    pub fn pop(&mut self, queue: usize, keys: &dyn Candidates) -> Option<Candidate> {
        self.pop_with_data(queue, keys).map(|(key, _)| key)
    }

    /// Like [`Self::pop`], and also returns the entry's data.
    #[inline]
    pub fn pop_with_data(
        &mut self,
        queue: usize,
        keys: &dyn Candidates,
    ) -> Option<(Candidate, u32)> {
        let fifo = &mut self.queues[queue];
        let entry = fifo.pop()?;
        self.bytes[queue] -= Weight::of_entry(entry).bytes();

        if let (Some(soon), Some(later)) = (fifo.get(PREFETCH_SOON), fifo.get(PREFETCH_LATER)) {
            keys.prefetch_next(soon.key(), later.key());
        }
        Self::look_up(keys, entry)
    }

    /// Like [`Self::pop_with_data`], but leaves the entry in the queue, even if it is stale.
    pub fn front(&self, queue: usize, keys: &dyn Candidates) -> Option<(Candidate, u32)> {
        Self::look_up(keys, self.queues[queue].get(0)?)
    }

    /// Exchanges the contents of two queues.
    pub fn swap(&mut self, one: usize, other: usize) {
        self.queues.swap(one, other);
        self.bytes.swap(one, other);
    }

    /// Drops stale entries if there are many. Call it from `EvictionPolicy::tidy`.
    pub fn tidy(&mut self, keys: &dyn Candidates, steps: &mut u32) {
        if !needs_compaction(self.total_len(), keys.count()) {
            return;
        }

        for _ in 0..QUEUES {
            let bytes = &mut self.bytes[self.turn];
            let is_through = self.queues[self.turn].compact(steps, |entry| {
                let is_valid = Self::look_up(keys, entry).is_some();
                if !is_valid {
                    *bytes -= Weight::of_entry(entry).bytes();
                }
                is_valid
            });
            if !is_through {
                return;
            }
            self.turn = (self.turn + 1) % QUEUES;
        }
    }

    /// The memory of the queues.
    #[must_use]
    pub fn memory(&self) -> PolicyMemory {
        PolicyMemory {
            residents: self.queues.iter().map(Fifo::memory).sum(),
            ..PolicyMemory::default()
        }
    }

    /// The key and the data of an entry. `None` if the entry is stale: the key is gone, or has another serial number.
    #[inline]
    fn look_up(keys: &dyn Candidates, entry: QueueEntry) -> Option<(Candidate, u32)> {
        let key = keys.find(entry.key())?;
        let serial = entry.tag() & ((1 << Self::SERIAL_BITS) - 1);
        let data = (entry.tag() & ((1 << TAG_BITS) - 1)) >> Self::SERIAL_BITS;
        (u32::from(key.mark >> HIT_BITS) == serial).then_some((key, data))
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
            let mut queues = Queues::<1, 2>::default();
            for bits in 0..10 {
                queues.push(0, &KeysOfSize(64).find(Locator::from_bits(bits)).unwrap());
            }

            assert!(queues.pop(0, &KeysOfSize(present_size)).is_some());
            assert_eq!(queues.bytes(0), 9 * 64);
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
