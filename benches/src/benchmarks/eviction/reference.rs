//! Reference policies that servers do not offer: FIFO, exact LFU, and Belady's optimum, which needs
//! to know the future.

use std::collections::{BTreeSet, BinaryHeap, VecDeque};

use super::replay::Outcome;
use crate::trace::Trace;

/// Stands for the position of a key's next request if the trace never requests the key again.
const NOT_REQUESTED_AGAIN: u32 = u32::MAX;

/// Replays a trace with a cache of the given size.
type Replay = fn(&Trace, u64) -> Outcome;

/// The reference policies, with their names on the command line and in tables.
pub(crate) const REFERENCES: [(&str, Replay); 3] = [
    ("fifo", replay::<Fifo>),
    ("exact-lfu", replay::<ExactLfu>),
    ("belady", replay::<Belady>),
];

/// The order in which keys are evicted.
trait EvictionOrder {
    /// If true, a new key is added before room is made for it, so the policy may evict that key itself.
    const CAN_EVICT_NEW_KEY: bool = false;
    /// An empty order for the keys of `trace`.
    fn of(trace: &Trace) -> Self;
    /// Adds a new key, requested at position `at`.
    fn insert_key(&mut self, key: u32, at: usize);
    /// Records a hit at position `at`.
    fn hit(&mut self, _key: u32, _at: usize) {}
    /// Removes and returns the next key to evict.
    fn pop(&mut self) -> Option<u32>;
}

fn replay<O: EvictionOrder>(trace: &Trace, capacity: u64) -> Outcome {
    let mut order = O::of(trace);
    let mut is_there = vec![false; trace.distinct()];
    let mut outcome = Outcome::default();
    let mut used = 0;
    for (at, &key) in trace.keys.iter().enumerate() {
        let size = u64::from(trace.size(key));
        if is_there[key as usize] {
            outcome.hits += 1;
            outcome.hit_bytes += size;
            order.hit(key, at);
            continue;
        }
        if size > capacity {
            continue;
        }
        if O::CAN_EVICT_NEW_KEY {
            order.insert_key(key, at);
            is_there[key as usize] = true;
        }
        used += size;
        while used > capacity
            && let Some(gone) = order.pop()
        {
            is_there[gone as usize] = false;
            used -= u64::from(trace.size(gone));
            outcome.evictions += 1;
        }
        if !O::CAN_EVICT_NEW_KEY {
            order.insert_key(key, at);
            is_there[key as usize] = true;
        }
    }
    outcome.cached_keys = is_there.iter().filter(|&&is| is).count() as u64;
    outcome
}

/// Evicts the oldest key.
struct Fifo(VecDeque<u32>);

impl EvictionOrder for Fifo {
    fn of(_: &Trace) -> Self {
        Self(VecDeque::new())
    }

    fn insert_key(&mut self, key: u32, _at: usize) {
        self.0.push_back(key);
    }

    fn pop(&mut self) -> Option<u32> {
        self.0.pop_front()
    }
}

/// How often a key was requested, and the position of its last request in the trace.
type Uses = (u32, usize);

/// Evicts the key with the fewest uses since it was added. Among equals, it evicts the least recently used key.
struct ExactLfu {
    order: BTreeSet<(Uses, u32)>,
    uses: Vec<Uses>,
}

impl EvictionOrder for ExactLfu {
    fn of(trace: &Trace) -> Self {
        Self {
            order: BTreeSet::new(),
            uses: vec![(0, 0); trace.distinct()],
        }
    }

    fn insert_key(&mut self, key: u32, at: usize) {
        self.uses[key as usize] = (1, at);
        self.order.insert(((1, at), key));
    }

    fn hit(&mut self, key: u32, at: usize) {
        let uses = &mut self.uses[key as usize];
        self.order.remove(&(*uses, key));
        *uses = (uses.0 + 1, at);
        self.order.insert((*uses, key));
    }

    fn pop(&mut self) -> Option<u32> {
        self.order.pop_first().map(|(_, key)| key)
    }
}

/// Evicts the key whose next request is furthest in the future, which may be the new key itself. If all objects
/// have the same size, no policy can have more hits. Otherwise the result is only a good bound, not the optimum.
struct Belady {
    /// For each request, the position of the next request for the same key.
    next_uses: Vec<u32>,
    /// The position of the next request for each cached key; `None` for others.
    next: Vec<Option<u32>>,
    /// The cached keys; the one whose next request is furthest away comes first. An item is stale if `next`
    /// disagrees.
    heap: BinaryHeap<(u32, u32)>,
}

impl EvictionOrder for Belady {
    const CAN_EVICT_NEW_KEY: bool = true;

    fn of(trace: &Trace) -> Self {
        let mut next_uses = vec![NOT_REQUESTED_AGAIN; trace.keys.len()];
        let mut seen = vec![NOT_REQUESTED_AGAIN; trace.distinct()];
        for (at, &key) in trace.keys.iter().enumerate().rev() {
            // The readers and generators of traces ensure that there are fewer than 2^32 requests.
            let own = u32::try_from(at).unwrap_or(NOT_REQUESTED_AGAIN);
            next_uses[at] = std::mem::replace(&mut seen[key as usize], own);
        }
        Self {
            next_uses,
            next: vec![None; trace.distinct()],
            heap: BinaryHeap::new(),
        }
    }

    fn insert_key(&mut self, key: u32, at: usize) {
        let next = self.next_uses[at];
        self.next[key as usize] = Some(next);
        self.heap.push((next, key));
    }

    fn hit(&mut self, key: u32, at: usize) {
        self.insert_key(key, at);
    }

    fn pop(&mut self) -> Option<u32> {
        while let Some((next, key)) = self.heap.pop() {
            if self.next[key as usize] == Some(next) {
                self.next[key as usize] = None;
                return Some(key);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace(keys: &[u32]) -> Trace {
        let distinct = keys.iter().max().map_or(0, |&key| key as usize + 1);
        Trace::of("t", keys, &vec![1; distinct])
    }

    /// The largest possible number of hits, found by trying all decisions.
    fn most_hits(keys: &[u32], cached: &[u32], capacity: usize) -> u64 {
        let Some((&key, rest)) = keys.split_first() else {
            return 0;
        };
        if cached.contains(&key) {
            return 1 + most_hits(rest, cached, capacity);
        }
        let mut best = most_hits(rest, cached, capacity);
        let mut with = cached.to_vec();
        with.push(key);
        if with.len() <= capacity {
            return best.max(most_hits(rest, &with, capacity));
        }
        for gone in 0..cached.len() {
            let mut kept = with.clone();
            kept.swap_remove(gone);
            best = best.max(most_hits(rest, &kept, capacity));
        }
        best
    }

    /// Exact LFU that compares all keys at each eviction.
    fn plain_lfu(keys: &[u32], capacity: usize) -> u64 {
        let mut cached: Vec<(u32, usize, u32)> = Vec::new();
        let mut hits = 0;
        for (at, &key) in keys.iter().enumerate() {
            if let Some(known) = cached.iter_mut().find(|known| known.2 == key) {
                known.0 += 1;
                known.1 = at;
                hits += 1;
                continue;
            }
            if cached.len() == capacity {
                let least = cached.iter().min().copied();
                cached.retain(|known| Some(*known) != least);
            }
            cached.push((1, at, key));
        }
        hits
    }

    fn random(length: usize, keys: u32, seed: u32) -> Vec<u32> {
        let mut state = seed;
        let step = |_| {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (state >> 16) % keys
        };
        (0..length).map(step).collect()
    }

    #[test]
    fn belady_reaches_the_largest_possible_number_of_hits() {
        for seed in 0..60 {
            let keys = random(11, 5, seed);
            for capacity in 1..4 {
                let found = replay::<Belady>(&trace(&keys), capacity).hits;
                let best = most_hits(&keys, &[], usize::try_from(capacity).unwrap());
                assert_eq!(found, best, "{keys:?} in {capacity}");
            }
        }
    }

    #[test]
    fn exact_lfu_evicts_the_least_used_key() {
        for seed in 0..30 {
            let keys = random(400, 40, seed);
            for capacity in [1, 3, 10, 39] {
                let found = replay::<ExactLfu>(&trace(&keys), capacity as u64).hits;
                assert_eq!(found, plain_lfu(&keys, capacity), "{seed} in {capacity}");
            }
        }
    }

    #[test]
    fn fifo_ignores_hits() {
        let trace = trace(&[0, 1, 0, 2, 0, 1]);
        let hits = REFERENCES.map(|(_, replay)| replay(&trace, 2).hits);
        assert_eq!(hits, [1, 2, 3]);
    }

    #[test]
    fn cache_is_filled_by_object_sizes() {
        let mut trace = trace(&[0, 1, 2, 0, 1, 2]);
        trace.sizes = vec![4, 4, 9];
        for (name, replay) in REFERENCES {
            let outcome = replay(&trace, 8);
            assert_eq!((outcome.hits, outcome.hit_bytes), (2, 8), "{name}");
            assert_eq!((outcome.cached_keys, outcome.evictions), (2, 0));
        }
    }
}
