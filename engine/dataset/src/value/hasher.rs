//! The hasher for the fields and members of large collections.

use ahash::RandomState;
use dovetail_base::map::hasher;
use std::hash::Hash;

/// A hasher that knows its seed. A value that is loaded from its directory keeps the hasher of the process that has made it, so a
/// hash is valid only for the value that has computed it.
#[derive(Clone, Debug)]
pub struct ElementHasher {
    state: RandomState,
    seed: u64,
}

impl ElementHasher {
    /// The hasher for `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            state: hasher(seed),
            seed,
        }
    }

    pub(crate) const fn seed(&self) -> u64 {
        self.seed
    }

    /// The hash of `item`.
    #[inline]
    pub fn hash_one(&self, item: impl Hash) -> u64 {
        self.state.hash_one(item)
    }

    /// The hasher, for a map.
    #[must_use]
    pub const fn state(&self) -> &RandomState {
        &self.state
    }

    /// A number that differs if another program or CPU computes other hashes from the same seed.
    fn probe(&self) -> u64 {
        let text: [u8; 256] = std::array::from_fn(|at| (at * 167).to_le_bytes()[0]);
        // Hash functions treat each of these ranges of lengths in another way.
        let lengths = [0, 1, 2, 3, 4, 8, 9, 16, 17, 32, 33, 64, 65, 128, 129, 256];
        let hashes = lengths.map(|len| self.hash_one(&text[..len]));
        hashes
            .iter()
            .fold(0, |probe, hash| probe.rotate_left(1) ^ hash)
    }

    /// The seed and the probe, for a directory.
    pub(crate) fn to_bytes(&self) -> [u8; 16] {
        (u128::from(self.probe()) << 64 | u128::from(self.seed)).to_le_bytes()
    }

    /// The hasher that has made `bytes`. `None` if this program would compute other hashes.
    pub(super) fn from_bytes(bytes: [u8; 16]) -> Option<Self> {
        let hasher = Self::new(u64::from_le_bytes(*bytes.first_chunk()?));
        (hasher.to_bytes() == bytes).then_some(hasher)
    }
}
