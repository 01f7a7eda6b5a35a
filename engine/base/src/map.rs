//! Hash maps and sets whose iteration order depends only on a seed, so that simulations can be repeated.
//!
//! They move all their entries when they grow. If clients can add entries without a limit, use a B-tree or `NameMap`.

use ahash::RandomState;
use std::hash::Hash;

/// A hash map with a seeded hasher.
#[expect(
    clippy::disallowed_types,
    reason = "this alias selects the seeded hasher"
)]
pub type Map<K, V> = std::collections::HashMap<K, V, RandomState>;
/// A hash set with a seeded hasher.
#[expect(
    clippy::disallowed_types,
    reason = "this alias selects the seeded hasher"
)]
pub type Set<K> = std::collections::HashSet<K, RandomState>;

/// The hasher for `seed`.
#[must_use]
pub fn hasher(seed: u64) -> RandomState {
    let spread = |n: u64| {
        (seed ^ n)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(29)
            ^ n
    };
    RandomState::with_seeds(spread(1), spread(2), spread(3), spread(4))
}

/// An empty map with the hasher for `seed`.
#[must_use]
pub fn map<K, V>(seed: u64) -> Map<K, V> {
    Map::with_hasher(hasher(seed))
}

/// An empty set with the hasher for `seed`.
#[must_use]
pub fn set<K>(seed: u64) -> Set<K> {
    Set::with_hasher(hasher(seed))
}

/// A table with room for this many entries is not worth shrinking.
const SMALL_CAPACITY: usize = 256;

/// Whether most of a table is empty. The wide margin keeps a table from shrinking and growing in turn.
const fn is_sparse(len: usize, capacity: usize) -> bool {
    capacity > SMALL_CAPACITY && len < capacity / 8
}

/// Frees the unused part of a map that is mostly empty. Call it after a removal: it is amortized O(1).
pub fn shrink_map<K: Eq + Hash, V>(map: &mut Map<K, V>) {
    if is_sparse(map.len(), map.capacity()) {
        map.shrink_to(2 * map.len());
    }
}
