//! W-TinyLFU: new keys enter a window. At its end, a key competes with the next victim of the main part: the
//! one that was used less often recently is evicted. The main part has two queues, as in a segmented LRU:
//! keys on probation, and protected keys, which were used while on probation.
//!
//! Counting: the mark counts hits since the policy last checked the key. The queue entry has the count from
//! before, halved from time to time. A sketch has the counts of evicted keys. A hit does not move the queue
//! entry; a key that was used gets another round when its entry comes up.
//!
//! The window's share of the bytes adapts itself. The keys that it has evicted are remembered. If such a key is
//! created again, it would have been a hit in a larger window, so the window grows a little. A hit on probation would
//! have been a miss in a smaller main part, so the window shrinks. This needs no hit rates and no periods to compare.
//!
//! Source: Einziger, Friedman and Manes, "TinyLFU: A Highly Efficient Cache Admission Policy", 2017.

use super::kit::{self, Ghosts, Queues, Sketch, share_of};
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Pick, PolicyEntry, PolicyMemory, PolicySettings, Victim,
};
use dovetail_seam::parameters::Parameter;

const WINDOW_SHARE: Parameter = Parameter::real(
    "window",
    0.01,
    0.01..=0.9,
    "the window's share of the cache at the start",
);
const ADAPT: Parameter = Parameter::real(
    "adapt",
    1.0,
    0.0..=100.0,
    "how fast the window adapts; 0 keeps its size",
);
const PROTECTED_SHARE: Parameter = Parameter::real(
    "protected",
    0.8,
    0.0..=1.0,
    "the share of the main part for protected keys",
);

pub(super) const ENTRY: PolicyEntry = PolicyEntry::new("wtinylfu", open)
    .touch(PartQueues::TOUCH)
    .enters()
    .weighs()
    .with_parameters(&[WINDOW_SHARE, ADAPT, PROTECTED_SHARE]);

const WINDOW: usize = 0;
const PROBATION: usize = 1;
const PROTECTED: usize = 2;

type PartQueues = Queues<3, 4>;

/// The data of a queue entry has two fields: the key's use count, and the sketch's halving round.
const COUNT_BITS: u32 = 6;
const ROUND_BITS: u32 = PartQueues::DATA_BITS - COUNT_BITS;
/// All counts are halved once in this many accesses per key.
const SKETCH_PERIOD: u32 = 15;

/// Scales every change of the window. A higher speed follows recent keys better, but needs a larger [`GOAL_RESERVE`].
const SPEED: f64 = 1.25;
/// How much a hit on probation shrinks the window, if a key that returns grows it by 1. It is less, because the main
/// part would give up only its least used keys.
const PROBATION_WEIGHT: f64 = 0.4;
/// How far below the smallest share the window's goal can sink. In a loop, the hits and the misses come in long runs,
/// and the window must not grow during each run of misses.
const GOAL_RESERVE: f64 = 0.35;
/// A key that returns with this use count belongs in the main part, so it leaves the window as it is. Otherwise a loop
/// that is a little larger than the cache would grow the window to its maximum, and it would still miss there.
const FREQUENT_COUNT: u32 = 8;
/// The window remembers `keys / GHOSTS_DIVISOR` evicted keys, where `keys` are the stored keys.
const GHOSTS_DIVISOR: usize = 5;
/// The window may exceed its limit by the total bytes divided by this. Beyond that, its keys may move to the main
/// part without an eviction.
const WINDOW_SLACK_DIVISOR: u64 = 100;
/// The most keys that do so between two evictions from the window. All keys are in the window when memory fills up,
/// and moving them at once would cause a pause.
const MOVES_MAX: u32 = 32;
/// The most keys that do so between two new keys. One command can evict thousands of keys, for example to make room for
/// the sketch, and that would move the whole window after all.
const MOVES_PER_NEW_KEY_MAX: u32 = 1024;
/// One in this many keys that were used twice displaces a key that was used once.
const CLOSE_CALLS_PER_ADMISSION: u8 = 4;

struct WTinyLfu {
    queues: PartQueues,
    sketch: Sketch,
    /// The keys recently evicted from the window.
    ghosts: Ghosts,
    /// The keys that have left the window since its last key had to compete.
    moves: u32,
    /// The keys that have left the window without an eviction since the last new key.
    moves_since_new_key: u32,
    /// Counts up to [`CLOSE_CALLS_PER_ADMISSION`].
    close_calls: u8,
    /// The window's share, but it can be below the minimum.
    window_goal: f64,
    adapt: f64,
    protected_share: f64,
}

fn open(settings: PolicySettings) -> Box<dyn EvictionPolicy> {
    Box::new(WTinyLfu {
        queues: PartQueues::default(),
        sketch: Sketch::new(SKETCH_PERIOD),
        ghosts: Ghosts::default(),
        moves: 0,
        moves_since_new_key: 0,
        close_calls: 0,
        window_goal: settings.parameters.get(WINDOW_SHARE),
        adapt: settings.parameters.get(ADAPT),
        protected_share: settings.parameters.get(PROTECTED_SHARE),
    })
}

/// A key that is or was in a queue, and its use count.
#[derive(Clone, Copy)]
struct Counted {
    key: Candidate,
    count: u32,
}

/// The lowest `bits` bits of a number.
fn low_bits(number: u32, bits: u32) -> u32 {
    number & ((1 << bits) - 1)
}

impl WTinyLfu {
    /// How many evicted keys the window remembers.
    fn span(&self) -> usize {
        self.queues.total_len() / GHOSTS_DIVISOR
    }

    /// The data of a queue entry with this use count.
    fn pack(&self, count: u32) -> u32 {
        let round = low_bits(self.sketch.rounds(), ROUND_BITS);
        round << COUNT_BITS | count.min((1 << COUNT_BITS) - 1)
    }

    /// The use count in the data of a queue entry, halved as often as the sketch was halved since it was stored.
    fn unpack(&self, data: u32) -> u32 {
        let rounds = self.sketch.rounds().wrapping_sub(data >> COUNT_BITS);
        low_bits(data, COUNT_BITS) >> low_bits(rounds, ROUND_BITS).min(COUNT_BITS)
    }

    fn push(&mut self, queue: usize, counted: Counted) {
        self.queues
            .push_with_data(queue, &counted.key, self.pack(counted.count));
    }

    /// Takes the first key of a queue, and moves its recent hits to its use count. Also returns whether it had any.
    fn pop(&mut self, queue: usize, keys: &mut dyn Candidates) -> Option<(Counted, bool)> {
        let (key, data) = self.queues.pop_with_data(queue, keys)?;
        let hits = u32::from(self.queues.hits(&key));
        if hits > 0 {
            self.queues.set_hits(keys, &key, 0);
            self.sketch.age(hits, self.queues.total_len());
        }
        let count = self.unpack(data) + hits;
        Some((Counted { key, count }, hits > 0))
    }

    /// Grows the window by about this many keys, or shrinks it if the number is negative.
    fn adapt_window(&mut self, keys: f64) {
        let step = SPEED * self.adapt * keys / self.queues.total_len().max(1) as f64;
        let lowest = WINDOW_SHARE.min - GOAL_RESERVE;
        self.window_goal = (self.window_goal + step).clamp(lowest, WINDOW_SHARE.max);
    }

    fn window_share(&self) -> f64 {
        self.window_goal.max(WINDOW_SHARE.min)
    }

    /// The size limit of the window (the queue of new keys), in bytes.
    fn window_limit(&self) -> u64 {
        share_of(self.queues.total_bytes(), self.window_share())
    }

    /// Does one step of the search for a key to evict. Returns the key if the step found one.
    fn step(&mut self, keys: &mut dyn Candidates) -> Option<Victim> {
        let protected = self.queues.bytes(PROTECTED);
        let main = self.queues.bytes(PROBATION) + protected;
        let has_probation = self.queues.len(PROBATION) > 0;
        let is_full = protected > share_of(main, self.protected_share) || !has_probation;
        if is_full && self.queues.len(PROTECTED) > 0 {
            let (first, was_used) = self.pop(PROTECTED, keys)?;
            self.push(if was_used { PROTECTED } else { PROBATION }, first);
            return None;
        }

        let main_victim = if has_probation {
            Some(self.main_victim(keys)?)
        } else {
            None
        };
        let is_window_full =
            self.queues.len(WINDOW) > 0 && self.queues.bytes(WINDOW) > self.window_limit();
        match main_victim {
            Some(first) if !is_window_full => Some(self.evict_from_main(keys, first)),
            _ => self.step_window(keys, main_victim),
        }
    }

    /// Returns the first key on probation if it was not used. Otherwise moves it to the protected queue and returns
    /// `None`.
    fn main_victim(&mut self, keys: &mut dyn Candidates) -> Option<Counted> {
        if let Some((key, data)) = self.queues.front(PROBATION, keys)
            && self.queues.hits(&key) == 0
        {
            let count = self.unpack(data);
            return Some(Counted { key, count });
        }
        let (used, _) = self.pop(PROBATION, keys)?;
        self.push(PROTECTED, used);
        // A small main part has few keys on probation, so each of their hits says more.
        self.adapt_window(-PROBATION_WEIGHT / (1.0 - self.window_share()));
        None
    }

    /// Requeues the first key of the window if it was used. Otherwise it competes with `main_victim`, and
    /// the one with the lower count is evicted.
    fn step_window(
        &mut self,
        keys: &mut dyn Candidates,
        main_victim: Option<Counted>,
    ) -> Option<Victim> {
        let (first, was_used) = self.pop(WINDOW, keys)?;
        if was_used {
            self.push(WINDOW, first);
            return None;
        }

        // If the window is well above its limit, its keys move to the main part without an eviction. But a burst of
        // keys that were never used before must not push out keys that were.
        let slack = self.queues.total_bytes() / WINDOW_SLACK_DIVISOR + u64::from(first.key.bytes);
        let main_has_room = self.queues.bytes(WINDOW) > self.window_limit() + slack;
        let may_move =
            main_victim.is_none_or(|rival| main_has_room && (first.count > 1 || rival.count <= 1));
        if may_move && self.moves < MOVES_MAX && self.moves_since_new_key < MOVES_PER_NEW_KEY_MAX {
            self.moves += 1;
            self.moves_since_new_key += 1;
            self.push(PROBATION, first);
            return None;
        }

        self.moves = 0;
        match main_victim {
            Some(loser) if self.admits(first.count, loser.count) => {
                let victim = self.evict_from_main(keys, loser);
                self.push(PROBATION, first);
                Some(victim)
            }
            _ => {
                // The window's key loses. Remember its use count, and that it was just evicted.
                let span = self.span();
                self.sketch.raise(first.key.key, first.count);
                self.ghosts.insert(first.key.key, 1, span as u64, span);
                Some(kit::victim(&first.key))
            }
        }
    }

    /// Whether a key of the window displaces one of the main part, given their use counts.
    fn admits(&mut self, candidate: u32, victim: u32) -> bool {
        if (candidate, victim) != (2, 1) {
            return Sketch::admits(candidate, victim);
        }

        // The victim may be left over from a scan, or be the next key of a loop. If a few such victims go, the
        // remains of a scan are replaced in time, and a loop still keeps most of its keys.
        self.close_calls = (self.close_calls + 1) % CLOSE_CALLS_PER_ADMISSION;
        self.close_calls == 0
    }

    /// Evicts `first`, which is the first key of the probation queue.
    fn evict_from_main(&mut self, keys: &dyn Candidates, first: Counted) -> Victim {
        self.queues.pop(PROBATION, keys);
        self.sketch.raise(first.key.key, first.count);
        kit::victim(&first.key)
    }
}

impl EvictionPolicy for WTinyLfu {
    fn enter(&mut self, new: Candidate) -> u16 {
        self.moves_since_new_key = 0;
        let count = self.sketch.record(new.key, self.queues.total_len());
        if self.ghosts.take(new.key, 1) && count < FREQUENT_COUNT {
            self.adapt_window(1.0);
        }
        self.queues.enter_with_data(WINDOW, &new, self.pack(count))
    }

    fn restore(&mut self, victim: Candidate, _was_used: bool) -> u16 {
        // The key has never left, so it says nothing about the window's size.
        self.ghosts.take(victim.key, 1);
        let moves = self.moves_since_new_key;
        let mark = self.enter(victim);
        self.moves_since_new_key = moves;
        mark
    }

    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        self.sketch.fit(self.queues.total_len());
        while kit::take_step(steps) {
            if self.queues.total_len() == 0 {
                return kit::any_key(keys, steps);
            }
            if let Some(victim) = self.step(keys) {
                return Pick::Victim(victim);
            }
        }
        Pick::OutOfSteps
    }

    fn tidy(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        self.queues.tidy(keys, steps);
        self.sketch.refit(self.queues.total_len());
        let span = self.span();
        self.ghosts.tidy(span as u64, span);
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory {
            ghosts: self.ghosts.memory(),
            sketch: self.sketch.memory(),
            ..self.queues.memory()
        }
    }
}
