//! W-TinyLFU: new keys enter a window. At its end, a key competes with the next victim of the main part: the
//! one that was used less often recently is evicted. The main part has two queues, as in a segmented LRU:
//! keys on probation, and protected keys, which were used while on probation.
//!
//! Counting: the mark counts hits since the policy last checked the key. The queue entry has the count from
//! before, halved from time to time. A sketch has the counts of evicted keys. A hit does not move the queue
//! entry; a key that was used gets another round when its entry comes up.
//!
//! The window's share of the bytes adapts itself. Evicted keys are remembered, separately for the window and
//! the main part. If such a key is created again, it would have been a hit had its part been larger, so that
//! part grows a little. This needs no hit rates and no periods to compare.

use super::ghosts::Ghosts;
use super::queue::{self, QueueEntry};
use super::sized_queue::{self, Serial};
use super::sketch::Sketch;
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyMemory, Victim,
};

const HIT_BITS: u32 = 4;
/// The highest hit count that is stored with a key.
pub(super) const HITS: u16 = (1 << HIT_BITS) - 1;
/// A queue entry's tag has three fields: the key's serial number, its use count, and the sketch's halving round.
const SERIAL_BITS: u32 = u16::BITS - HIT_BITS;
const COUNT_BITS: u32 = 6;
const ROUND_BITS: u32 = sized_queue::TAG_BITS - SERIAL_BITS - COUNT_BITS;

/// The value of `share` that means 100 % of the bytes.
const SHARE_WHOLE: u64 = 1 << 32;
const SHARE_INITIAL: u64 = SHARE_WHOLE / 10;
const SHARE_MIN: u64 = SHARE_WHOLE / 100;
const SHARE_MAX: u64 = SHARE_WHOLE / 10 * 9;
/// When the window's size adapts, a miss on a key evicted from the main part weighs this many times as much as one
/// on a key evicted from the window. The window evicts more keys, and they are requested again sooner.
const MAIN_WEIGHT: u64 = 2;
/// The window and the main part each remember `keys / GHOSTS_DIVISOR` evicted keys, where `keys` are the stored
/// keys.
const GHOSTS_DIVISOR: usize = 5;
/// The window may exceed its limit by the total bytes divided by this. Beyond that, its keys may move to the main
/// part without a comparison of use counts.
const WINDOW_SLACK_DIVISOR: u64 = 100;

type SizedQueue = sized_queue::SizedQueue<HIT_BITS>;

/// The policy `wtinylfu`.
#[derive(Debug)]
pub(super) struct WTinyLfu {
    window: SizedQueue,
    probation: SizedQueue,
    protected: SizedQueue,
    sketch: Sketch,
    /// The keys recently evicted from the window.
    window_ghosts: Ghosts,
    /// The keys recently evicted from the main part.
    main_ghosts: Ghosts,
    serial: Serial<HIT_BITS>,
    /// The window's share of all bytes; [`SHARE_WHOLE`] means 100 %.
    share: u64,
    /// The index of the queue from which stale entries are being removed. The queues take turns.
    turn: usize,
}

impl Default for WTinyLfu {
    fn default() -> Self {
        Self {
            window: SizedQueue::default(),
            probation: SizedQueue::default(),
            protected: SizedQueue::default(),
            sketch: Sketch::default(),
            window_ghosts: Ghosts::default(),
            main_ghosts: Ghosts::default(),
            serial: Serial::default(),
            share: SHARE_INITIAL,
            turn: 0,
        }
    }
}

/// The lowest `bits` bits of a number.
fn low_bits(number: u32, bits: u32) -> u32 {
    number & ((1 << bits) - 1)
}

impl WTinyLfu {
    fn len(&self) -> usize {
        self.window.len() + self.probation.len() + self.protected.len()
    }

    fn bytes(&self) -> u64 {
        self.window.bytes + self.probation.bytes + self.protected.bytes
    }

    /// How many evicted keys the window and the main part each remember.
    fn span(&self) -> usize {
        self.len() / GHOSTS_DIVISOR
    }

    fn entry(&self, key: Locator, serial: u32, count: u32) -> QueueEntry {
        let count = count.min((1 << COUNT_BITS) - 1);
        let round = low_bits(self.sketch.rounds(), ROUND_BITS);
        let tag = round << COUNT_BITS | count;
        QueueEntry::new(key, tag << SERIAL_BITS | low_bits(serial, SERIAL_BITS))
    }

    /// Returns the use count stored in a queue entry, aged: halved as often as the sketch was halved since then.
    fn counted(&self, entry: QueueEntry) -> u32 {
        let tag = entry.tag() >> SERIAL_BITS;
        let rounds = self.sketch.rounds().wrapping_sub(tag >> COUNT_BITS);
        low_bits(tag, COUNT_BITS) >> low_bits(rounds, ROUND_BITS).min(COUNT_BITS)
    }

    /// Builds a new queue entry whose use count includes the key's recent hits. Returns it and the number of hits.
    fn collect_hits(
        &mut self,
        keys: &mut dyn Candidates,
        entry: QueueEntry,
        candidate: &Candidate,
    ) -> (QueueEntry, u32) {
        let hits = u32::from(SizedQueue::hits(candidate));
        if hits > 0 {
            SizedQueue::clear_hits(keys, candidate);
            self.sketch.age(hits, self.len());
        }
        let count = self.counted(entry) + hits;
        (self.entry(candidate.key, entry.tag(), count), hits)
    }

    /// If the new key `key` was evicted recently, grows the part (window or main) that evicted it.
    fn adapt_window(&mut self, key: Locator) {
        let was_window = self.window_ghosts.take(key);
        let was_main = self.main_ghosts.take(key);
        let step = SHARE_WHOLE / (self.len() as u64).max(1);
        if was_window {
            self.share = (self.share + step).min(SHARE_MAX);
        } else if was_main {
            let less = self.share.saturating_sub(step * MAIN_WEIGHT);
            self.share = less.max(SHARE_MIN);
        }
    }

    /// The size limit of the window (the queue of new keys), in bytes.
    fn window_limit(&self) -> u64 {
        let wide = u128::from(self.bytes()) * u128::from(self.share) / u128::from(SHARE_WHOLE);
        u64::try_from(wide).unwrap_or(u64::MAX)
    }

    /// Does one step of the search for a key to evict. Returns the key if the step found one.
    fn step(&mut self, keys: &mut dyn Candidates) -> Option<Victim> {
        let main = self.probation.bytes + self.protected.bytes;
        let is_full = self.protected.bytes > main / 5 * 4 || self.probation.len() == 0;
        if is_full && self.protected.len() > 0 {
            self.step_protected(keys);
            return None;
        }
        let main_victim = if self.probation.len() > 0 {
            Some(self.main_victim(keys)?)
        } else {
            None
        };
        let is_window_full = self.window.len() > 0 && self.window.bytes > self.window_limit();
        match main_victim {
            Some(first) if !is_window_full => Some(self.evict_from_main(keys, first)),
            _ => self.step_window(keys, main_victim),
        }
    }

    /// Requeues the first key of the protected queue if it was used; otherwise moves it to the probation queue.
    fn step_protected(&mut self, keys: &mut dyn Candidates) {
        let Some((entry, candidate)) = self.protected.pop(keys) else {
            return;
        };
        let (entry, hits) = self.collect_hits(keys, entry, &candidate);
        if hits > 0 {
            self.protected.push(entry, candidate.bytes);
        } else {
            self.probation.push(entry, candidate.bytes);
        }
    }

    /// Returns the first key on probation if it was not used. Otherwise moves it to the protected queue and returns
    /// `None`.
    fn main_victim(&mut self, keys: &mut dyn Candidates) -> Option<(QueueEntry, Candidate)> {
        let next = self.probation.front(keys);
        if next.is_some_and(|(_, candidate)| SizedQueue::hits(&candidate) == 0) {
            return next;
        }
        if let Some((entry, candidate)) = self.probation.pop(keys) {
            let (entry, _) = self.collect_hits(keys, entry, &candidate);
            self.protected.push(entry, candidate.bytes);
        }
        None
    }

    /// Requeues the first key of the window if it was used. Otherwise it competes with `main_victim`, and
    /// the one with the lower count is evicted.
    fn step_window(
        &mut self,
        keys: &mut dyn Candidates,
        main_victim: Option<(QueueEntry, Candidate)>,
    ) -> Option<Victim> {
        let (entry, candidate) = self.window.pop(keys)?;
        let (entry, hits) = self.collect_hits(keys, entry, &candidate);
        if hits > 0 {
            self.window.push(entry, candidate.bytes);
            return None;
        }

        // If the window is well above its limit, or has no rival, a key that was used before moves to the
        // main part without an eviction.
        let count = self.counted(entry);
        let limit =
            self.window_limit() + self.bytes() / WINDOW_SLACK_DIVISOR + u64::from(candidate.bytes);
        let main_has_room = main_victim.is_none() || self.window.bytes > limit;
        if main_has_room && count > 1 {
            self.probation.push(entry, candidate.bytes);
            return None;
        }

        match main_victim {
            Some(loser) if count > self.counted(loser.0) => {
                let victim = self.evict_from_main(keys, loser);
                self.probation.push(entry, candidate.bytes);
                Some(victim)
            }
            _ => {
                // The window's key loses. Remember its use count, and that it was just evicted.
                self.sketch.raise(candidate.key, count);
                self.window_ghosts.insert(candidate.key, self.span());
                Some(sized_queue::victim(&candidate))
            }
        }
    }

    /// Evicts `first`, which is the first entry of the probation queue with its key.
    fn evict_from_main(&mut self, keys: &dyn Candidates, first: (QueueEntry, Candidate)) -> Victim {
        let (entry, candidate) = first;
        self.probation.pop(keys);
        self.sketch.raise(candidate.key, self.counted(entry));
        self.main_ghosts.insert(candidate.key, self.span());
        sized_queue::victim(&candidate)
    }
}

impl EvictionPolicy for WTinyLfu {
    fn enter(&mut self, candidate: Candidate) -> u16 {
        self.sketch.age(1, self.len());
        let count = self.sketch.count(candidate.key) + 1;
        self.sketch.raise(candidate.key, count);
        self.adapt_window(candidate.key);
        let (serial, mark) = self.serial.next();
        let entry = self.entry(candidate.key, serial, count);
        self.window.push(entry, candidate.bytes);
        mark
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        self.sketch.fit(self.len());
        while *steps > 0 {
            *steps -= 1;
            if self.len() == 0 {
                return sized_queue::any_key(keys, steps);
            }
            if let Some(victim) = self.step(keys) {
                return Pick::Victim(victim);
            }
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        if queue::needs_compaction(self.len(), keys.count()) {
            let parts = [&mut self.window, &mut self.probation, &mut self.protected];
            sized_queue::compact_in_turn(parts, &mut self.turn, keys, steps);
        }
        self.sketch.refit(self.len());
        self.window_ghosts.refit(self.span());
        self.main_ghosts.refit(self.span());
    }

    fn memory(&self) -> PolicyMemory {
        let parts = [&self.window, &self.probation, &self.protected];
        PolicyMemory {
            residents: parts.map(|part| part.queue.memory()).iter().sum(),
            ghosts: self.window_ghosts.memory() + self.main_ghosts.memory(),
            sketch: self.sketch.memory(),
        }
    }
}
