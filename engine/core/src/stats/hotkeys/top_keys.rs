//! Finds the keys with the most weight among any number of keys, in little memory.
//!
//! Shape: the Space-Saving algorithm, which tracks a fixed number of keys. A new key replaces the one with the least
//! weight, and inherits that weight as its possible error. With N tracked keys, any key with more than 1/N of the
//! total weight is found.
//! Source: Metwally, Agrawal, El Abbadi: Efficient Computation of Frequent and Top-k Elements in Data Streams
//! (2005).

use dovetail_base::DbIndex;
use std::cmp::Reverse;

/// Longer names are cut, so that clients cannot fill the memory with them.
const NAME_BYTES_MAX: usize = 1024;

/// The weights of the heaviest keys. Hashes and weights have their own vectors, because each request searches them.
#[derive(Debug)]
pub(crate) struct TopKeys {
    /// The maximum number of keys that are tracked.
    most: usize,
    /// For each tracked key, a hash of its name and database, by which it is looked up.
    ids: Vec<u64>,
    /// An upper bound for the true weight of each key.
    weights: Vec<u64>,
    keys: Vec<KeptKey>,
    /// The total weight of all keys, including those that are not tracked.
    total: u64,
}

#[derive(Debug)]
struct KeptKey {
    db: DbIndex,
    name: Vec<u8>,
    /// By how much the weight may be too high: the weight inherited from the key that this one replaced.
    error: u64,
}

/// One of the keys with the most weight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TopKey<'a> {
    /// The database of the key.
    pub(in crate::stats) db: DbIndex,
    /// The name of the key.
    pub(in crate::stats) name: &'a [u8],
    /// A lower bound for the true weight of the key.
    pub(in crate::stats) weight: u64,
}

impl TopKeys {
    /// Keeps up to `most` keys.
    #[must_use]
    pub(crate) fn new(most: usize) -> Self {
        debug_assert!(most > 0, "no key would ever be found");
        Self {
            most,
            ids: Vec::new(),
            weights: Vec::new(),
            keys: Vec::new(),
            total: 0,
        }
    }

    /// Adds `weight` to a key. `hash` is the hash of its name.
    pub(crate) fn add(&mut self, db: DbIndex, name: &[u8], hash: u64, weight: u64) {
        let id = hash.wrapping_add(db.index() as u64);
        self.total += weight;
        if let Some(index) = self.ids.iter().position(|kept_id| *kept_id == id) {
            self.weights[index] += weight;
            return;
        }

        let name = &name[..name.len().min(NAME_BYTES_MAX)];
        if self.ids.len() < self.most {
            self.ids.push(id);
            self.weights.push(weight);
            let name = name.to_vec();
            let error = 0;
            self.keys.push(KeptKey { db, name, error });
            return;
        }

        // The table is full. The new key replaces the lightest one and inherits its weight, which
        // is the most by which the new key's weight can be overestimated.
        let error = self
            .weights
            .iter()
            .fold(u64::MAX, |least, weight| least.min(*weight));
        let Some(index) = self.weights.iter().position(|weight| *weight == error) else {
            return;
        };

        self.ids[index] = id;
        self.weights[index] = error + weight;
        let key = &mut self.keys[index];
        key.db = db;
        key.error = error;
        // The old allocation is used again.
        key.name.clear();
        key.name.extend_from_slice(name);
    }

    /// Reduces every weight by an eighth, so that recent additions count more than old ones.
    pub(in crate::stats) fn fade(&mut self) {
        let faded = |weight: u64| weight - weight.div_ceil(8);
        self.total = faded(self.total);
        for at in (0..self.ids.len()).rev() {
            self.weights[at] = faded(self.weights[at]);
            self.keys[at].error = faded(self.keys[at].error);
            if self.weights[at] == 0 {
                self.ids.swap_remove(at);
                self.weights.swap_remove(at);
                self.keys.swap_remove(at);
            }
        }
    }

    /// The weight of all keys together.
    #[must_use]
    pub(crate) const fn total(&self) -> u64 {
        self.total
    }

    /// The keys with the highest weights, heaviest first: at most `most` keys, each with a weight of at least
    /// `least`.
    #[must_use]
    pub(in crate::stats) fn top(&self, least: u64, most: usize) -> Vec<TopKey<'_>> {
        let keys = self.weights.iter().zip(&self.keys);
        let mut keys: Vec<_> = keys
            .map(|(weight, key)| TopKey {
                db: key.db,
                name: &key.name,
                weight: weight - key.error,
            })
            .filter(|key| key.weight >= least.max(1))
            .collect();
        keys.sort_by_key(|key| (Reverse(key.weight), key.db, key.name));
        keys.truncate(most);
        keys
    }

    /// Asserts that each key has one weight, which lies between its error and the total.
    pub(super) fn check(&self) {
        assert!(self.ids.len() <= self.most, "more keys than allowed");
        assert_eq!(self.ids.len(), self.keys.len(), "each key has a name");
        assert_eq!(
            self.ids.len(),
            self.weights.len(),
            "each key has one weight"
        );
        for (weight, key) in self.weights.iter().zip(&self.keys) {
            assert!(
                key.error <= *weight && *weight <= self.total,
                "a key has more weight than all of them, or less than none"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DB: DbIndex = DbIndex(0);

    fn names<'k>(keys: &[TopKey<'k>]) -> Vec<(&'k [u8], u64)> {
        keys.iter().map(|key| (key.name, key.weight)).collect()
    }

    #[test]
    fn a_key_with_more_than_its_share_is_found_among_any_number_of_others() {
        let mut top = TopKeys::new(8);
        for number in 0..10_000_u64 {
            top.add(DB, &number.to_be_bytes(), number + 10, 1);
            if number % 4 == 0 {
                top.add(DB, b"hot", 1, 1);
            }
            top.check();
        }
        let found = top.top(1000, 3);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].name, b"hot");
        assert!((2400..=2500).contains(&found[0].weight), "{found:?}");
        assert_eq!(top.total(), 12_500);
    }

    #[test]
    fn few_keys_have_exact_weights_and_fade_away() {
        let mut top = TopKeys::new(8);
        top.add(DB, b"a", 1, 16);
        top.add(DbIndex(1), b"a", 1, 3);
        top.add(DB, b"b", 5, 800);
        assert_eq!(
            names(&top.top(1, 9)),
            [(&b"b"[..], 800), (b"a", 16), (b"a", 3)]
        );
        assert_eq!(names(&top.top(16, 1)), [(&b"b"[..], 800)]);
        top.fade();
        assert_eq!(
            names(&top.top(1, 9)),
            [(&b"b"[..], 700), (b"a", 14), (b"a", 2)]
        );
        for _ in 0..64 {
            top.fade();
            top.check();
        }
        assert_eq!((top.top(1, 9), top.total()), (Vec::new(), 0));
    }

    #[test]
    fn long_names_are_cut() {
        let mut top = TopKeys::new(1);
        top.add(DB, &[b'x'; 5000], 1, 1);
        assert_eq!(top.top(1, 1)[0].name, [b'x'; NAME_BYTES_MAX]);
        top.add(DB, &[b'y'; 5000], 2, 1);
        assert_eq!(top.top(1, 1)[0].name, [b'y'; NAME_BYTES_MAX]);
    }
}
