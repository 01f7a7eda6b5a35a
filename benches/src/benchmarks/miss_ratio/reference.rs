//! Reference policies that servers do not offer: exact LFU, and Belady's optimum, which needs to know the
//! future. FIFO has a file of its own.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};

use super::cache::Cache;
use super::key_map::KeyMap;
use super::replay::Chooser;
use crate::trace::{Lookahead, Request};

/// The key with the lowest rank is evicted.
type Rank = (u64, u64);

/// A reference policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reference {
    /// Evicts the oldest key.
    Fifo,
    Ranked(Order),
}

/// The order in which a [`Ranking`] evicts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Evicts the key with the fewest uses since it was added. Among equals, it evicts the least recently used key.
    FewestUses,
    /// Evicts the key whose next read is furthest in the future.
    FurthestRead {
        /// If true, a new key is added before room is made for it, so the policy may evict that key itself.
        may_bypass: bool,
    },
}

const EXACT_LFU: Reference = Reference::Ranked(Order::FewestUses);

/// If all objects have the same size and no TTL, no policy can have more hits. Otherwise it is a good policy, but no bound.
pub(super) const BELADY: Reference = Reference::Ranked(Order::FurthestRead { may_bypass: true });

/// The reference policies, with their names on the command line and in tables.
pub(crate) const REFERENCES: [(&str, Reference); 3] = [
    ("fifo", Reference::Fifo),
    ("exact-lfu", EXACT_LFU),
    ("belady", BELADY),
];

impl Reference {
    /// The same policy, but it must store each new key.
    #[cfg(test)]
    pub(super) fn without_bypass(self) -> Self {
        match self {
            BELADY => Self::Ranked(Order::FurthestRead { may_bypass: false }),
            _ => self,
        }
    }
}

/// The cached keys, sorted by their ranks.
pub(super) struct Ranking {
    order: Order,
    sorted: BTreeSet<(Rank, u32)>,
    /// The rank of each cached key.
    ranks: KeyMap<Rank>,
}

impl Ranking {
    pub(super) fn new(order: Order, keys: usize) -> Self {
        Self {
            order,
            sorted: BTreeSet::new(),
            ranks: KeyMap::new(keys, 0),
        }
    }

    /// Ranks the key of a request. `before` is its rank so far, or zeros if it is new.
    fn rank(&mut self, request: &Request, position: u64, before: Rank) {
        let rank = match self.order {
            Order::FewestUses => (before.0 + 1, position),
            Order::FurthestRead { .. } => (!request.next_read, 0),
        };
        *self.ranks.entry(request.key) = rank;
        self.sorted.insert((rank, request.key));
    }
}

impl Chooser for Ranking {
    fn lookahead(&self) -> Lookahead {
        match self.order {
            Order::FewestUses => Lookahead::Nothing,
            Order::FurthestRead { .. } => Lookahead::NextRead,
        }
    }

    fn picks_ahead(&self) -> bool {
        self.order != Order::FurthestRead { may_bypass: true }
    }

    fn enter(&mut self, _: &mut Cache, request: &Request, position: u64) {
        self.rank(request, position, (0, 0));
    }

    fn hit(&mut self, _: &Cache, request: &Request, position: u64) {
        let before = *self.ranks.get(request.key);
        self.sorted.remove(&(before, request.key));
        self.rank(request, position, before);
    }

    fn leave(&mut self, _: &Cache, key: u32) {
        self.sorted.remove(&(self.ranks.remove(key), key));
    }

    fn pick(&mut self, _: &mut Cache) -> Result<u32> {
        let (_, key) = self.sorted.pop_first().context("the cache is empty")?;
        self.ranks.remove(key);
        Ok(key)
    }
}

#[cfg(test)]
mod tests {
    use super::super::replay::{Outcome, Policy, Settings};
    use super::*;
    use crate::trace::Trace;

    fn trace(keys: &[u32]) -> Trace {
        Trace::of(keys, &[1; 40])
    }

    fn replay(reference: Reference, trace: &Trace, capacity: u64) -> Outcome {
        let outcome = Policy::Reference(reference).replay(trace, capacity, &Settings::DEFAULT, 1);
        outcome.expect("the trace can be read")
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
                let found = replay(BELADY, &trace(&keys), capacity).hits;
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
                let found = replay(EXACT_LFU, &trace(&keys), capacity as u64).hits;
                assert_eq!(found, plain_lfu(&keys, capacity), "{seed} in {capacity}");
            }
        }
    }

    #[test]
    fn fifo_ignores_hits() {
        let trace = trace(&[0, 1, 0, 2, 0, 1]);
        let hits = REFERENCES.map(|(_, reference)| replay(reference, &trace, 2).hits);
        assert_eq!(hits, [1, 2, 3]);
    }

    #[test]
    fn fifo_treats_a_deleted_key_as_new() {
        let requests = "get a,get b,get c,delete a,get a,get d,get a,get c,delete c,delete d,get b,get c,get d,get b";
        let line = |request: &str| {
            let (op, key) = request.split_once(' ').unwrap();
            format!("0,{key},0,1,0,{op},0\n")
        };
        let trace = Trace::of_csv(&requests.split(',').map(line).collect::<String>());
        let outcome = replay(Reference::Fifo, &trace, 3);
        assert_eq!((outcome.hits, outcome.evictions), (3, 2));
    }

    #[test]
    fn cache_is_filled_by_object_sizes() {
        let trace = Trace::of(&[0, 1, 2, 0, 1, 2], &[4, 4, 9]);
        for (name, reference) in REFERENCES {
            let outcome = replay(reference, &trace, 8);
            assert_eq!((outcome.hits, outcome.hit_bytes), (2, 8), "{name}");
            assert_eq!((outcome.cached_keys, outcome.evictions), (2, 0));
        }
    }
}
