//! Reference policies that servers do not offer: FIFO, exact LFU, and Belady's optimum, which needs
//! to know the future.

use std::collections::{BTreeSet, BinaryHeap, VecDeque};

use super::replay::Outcome;
use crate::trace::Trace;

/// Stands for the position of a key's next request if the trace never requests the key again.
const NOT_REQUESTED_AGAIN: u32 = u32::MAX;

/// A reference policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReferencePolicy {
    /// Evicts the oldest key.
    Fifo,
    /// Evicts the key with the fewest uses since it was added. Among equals, it evicts the least recently used key.
    ExactLfu,
    /// Evicts the key whose next request is furthest in the future, which may be the new key itself. If all objects
    /// have the same size, no policy can have more hits. Otherwise the result is only a good bound, not the optimum.
    Belady,
}

impl ReferencePolicy {
    /// All reference policies.
    pub(crate) const ALL: [Self; 3] = [Self::Fifo, Self::ExactLfu, Self::Belady];

    /// The name of the policy on the command line and in tables.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Fifo => "fifo",
            Self::ExactLfu => "exact-lfu",
            Self::Belady => "belady",
        }
    }

    /// Replays a trace.
    pub(super) fn replay(self, trace: &Trace, capacity: u64, next_uses: &NextUses) -> Outcome {
        match self {
            Self::Fifo => replay(trace, capacity, &mut Fifo::default()),
            Self::ExactLfu => replay(trace, capacity, &mut ExactLfu::of(trace)),
            Self::Belady => replay(trace, capacity, &mut Belady::of(trace, next_uses)),
        }
    }
}

/// For each request, the position of the next request for the same key.
#[derive(Clone, Debug)]
pub(super) struct NextUses {
    next: Vec<u32>,
}

impl NextUses {
    /// Computes the positions. Traces have fewer than 2^32 requests; their readers and generators
    /// ensure this.
    pub(super) fn of(trace: &Trace) -> Self {
        let mut next = vec![NOT_REQUESTED_AGAIN; trace.keys.len()];
        let mut seen = vec![NOT_REQUESTED_AGAIN; trace.distinct()];
        for (at, &key) in trace.keys.iter().enumerate().rev() {
            let own = u32::try_from(at).unwrap_or(NOT_REQUESTED_AGAIN);
            next[at] = std::mem::replace(&mut seen[key as usize], own);
        }
        Self { next }
    }
}

/// The order in which keys are evicted.
trait EvictionOrder {
    /// If true, a new key is added before room is made for it, so the policy may evict that key itself.
    const CAN_EVICT_NEW_KEY: bool = false;
    /// Adds a new key, requested at position `at`.
    fn insert_key(&mut self, key: u32, at: usize);
    /// Records a hit at position `at`.
    fn hit(&mut self, _key: u32, _at: usize) {}
    /// Removes and returns the next key to evict.
    fn pop(&mut self) -> Option<u32>;
}

fn replay<O: EvictionOrder>(trace: &Trace, capacity: u64, order: &mut O) -> Outcome {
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
    outcome.residents = is_there.iter().filter(|&&is| is).count() as u64;
    outcome
}

#[derive(Debug, Default)]
struct Fifo {
    queue: VecDeque<u32>,
}

impl EvictionOrder for Fifo {
    fn insert_key(&mut self, key: u32, _at: usize) {
        self.queue.push_back(key);
    }

    fn pop(&mut self) -> Option<u32> {
        self.queue.pop_front()
    }
}

/// How often a key was requested, and the position of its last request in the trace.
type Uses = (u32, usize);

#[derive(Debug)]
struct ExactLfu {
    order: BTreeSet<(Uses, u32)>,
    uses: Vec<Uses>,
}

impl ExactLfu {
    fn of(trace: &Trace) -> Self {
        Self {
            order: BTreeSet::new(),
            uses: vec![(0, 0); trace.distinct()],
        }
    }
}

impl EvictionOrder for ExactLfu {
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

#[derive(Debug)]
struct Belady<'a> {
    next_uses: &'a NextUses,
    /// The position of the next request for each cached key; `None` for others.
    next: Vec<Option<u32>>,
    /// The cached keys; the one whose next request is furthest away comes first. An item is stale if `next`
    /// disagrees.
    heap: BinaryHeap<(u32, u32)>,
}

impl<'a> Belady<'a> {
    fn of(trace: &Trace, next_uses: &'a NextUses) -> Self {
        Self {
            next_uses,
            next: vec![None; trace.distinct()],
            heap: BinaryHeap::new(),
        }
    }
}

impl EvictionOrder for Belady<'_> {
    const CAN_EVICT_NEW_KEY: bool = true;

    fn insert_key(&mut self, key: u32, at: usize) {
        let next = self.next_uses.next[at];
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
        Trace {
            name: "t".to_owned(),
            keys: keys.to_vec(),
            sizes: vec![1; distinct],
        }
    }

    fn hits(reference: ReferencePolicy, trace: &Trace, capacity: u64) -> u64 {
        reference.replay(trace, capacity, &NextUses::of(trace)).hits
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
                (known.0, known.1) = (known.0 + 1, at);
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
                let found = hits(ReferencePolicy::Belady, &trace(&keys), capacity);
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
                let found = hits(ReferencePolicy::ExactLfu, &trace(&keys), capacity as u64);
                assert_eq!(found, plain_lfu(&keys, capacity), "{seed} in {capacity}");
            }
        }
    }

    #[test]
    fn fifo_ignores_hits() {
        let trace = trace(&[0, 1, 0, 2, 0, 1]);
        assert_eq!(hits(ReferencePolicy::Fifo, &trace, 2), 1);
        assert_eq!(hits(ReferencePolicy::ExactLfu, &trace, 2), 2);
        assert_eq!(hits(ReferencePolicy::Belady, &trace, 2), 3);
    }

    #[test]
    fn cache_is_filled_by_object_sizes() {
        let mut trace = trace(&[0, 1, 2, 0, 1, 2]);
        trace.sizes = vec![4, 4, 9];
        for reference in ReferencePolicy::ALL {
            let outcome = reference.replay(&trace, 8, &NextUses::of(&trace));
            assert_eq!(
                (outcome.hits, outcome.hit_bytes),
                (2, 8),
                "{}",
                reference.name()
            );
            assert_eq!((outcome.residents, outcome.evictions), (2, 0));
        }
    }
}
