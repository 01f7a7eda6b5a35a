//! A queue of keys with an estimate of their memory, and helpers that the queue-based policies share.
//!
//! The low `HIT_BITS` bits of a key's mark count its hits. The bits above hold a serial number that the
//! key got when it entered. The queue entry has the same number, and is valid while both agree.

use super::queue::{Queue, QueueEntry};
use dovetail_seam::eviction::{Candidate, Candidates, Pick, Victim};

/// The positions in a queue of the two keys for [`Candidates::prefetch_next`].
const PREFETCHED: [usize; 2] = [2, 5];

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
        self.queue.push(entry);
        self.bytes += u64::from(bytes);
    }

    /// Removes the first entry, and returns it if it is valid.
    pub(super) fn pop(&mut self, keys: &dyn Candidates) -> Option<(QueueEntry, Candidate)> {
        let mean = self.bytes / (self.len() as u64).max(1);
        let entry = self.queue.pop()?;
        if let [Some(soon), Some(later)] = PREFETCHED.map(|index| self.queue.get(index)) {
            keys.prefetch_next(soon.key(), later.key());
        }
        let found = Self::find(keys, entry);
        // The size of a deleted key is unknown: assume the average.
        let bytes = found.map_or(mean, |candidate| u64::from(candidate.bytes));
        self.bytes = self.bytes.saturating_sub(bytes);
        found.map(|candidate| (entry, candidate))
    }

    /// Returns the first entry with its key, without removing it. `None` if the queue is empty or the entry is
    /// stale.
    pub(super) fn front(&self, keys: &dyn Candidates) -> Option<(QueueEntry, Candidate)> {
        let entry = self.queue.get(0)?;
        Some((entry, Self::find(keys, entry)?))
    }

    /// Continues removing invalid entries. Returns whether all entries were checked.
    fn compact(&mut self, keys: &dyn Candidates, steps: &mut u32) -> bool {
        let before = self.len() as u64;
        let is_valid = |entry| Self::find(keys, entry).is_some();
        let is_through = self.queue.compact(steps, is_valid);
        let after = self.len() as u64;
        self.bytes = u128::from(self.bytes)
            .saturating_mul(u128::from(after))
            .checked_div(u128::from(before))
            .and_then(|bytes| u64::try_from(bytes).ok())
            .unwrap_or(0);
        is_through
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
