//! Spatial sampling: keeps all requests for the keys whose hash falls into a given share.

use serde::{Deserialize, Serialize};

use super::numbering::Hash;
use super::timeline::scaled;

/// A share of the keys of a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sample {
    millionths: u32,
    /// Another seed chooses other keys.
    seed: u64,
}

const MILLION: u32 = 1_000_000;

impl Sample {
    /// `None` for a share that has all keys. `millionths` must not be 0.
    pub(crate) fn new(millionths: u32, seed: u64) -> Option<Self> {
        (millionths < MILLION).then_some(Self { millionths, seed })
    }

    #[inline]
    pub(super) fn contains(self, key: u64) -> bool {
        const ONE_MILLIONTH: u64 = u64::MAX / MILLION as u64;
        // Without the constant, a small seed could cancel a small key, whose hash would then be 0 and in every sample.
        let salt = Hash::of(self.seed ^ 0x5851_f42d_4c95_7f2d).bits();
        Hash::of(key ^ salt).bits() < u64::from(self.millionths) * ONE_MILLIONTH
    }

    /// From 0 to 1.
    pub(crate) fn share(self) -> f64 {
        f64::from(self.millionths) / f64::from(MILLION)
    }

    pub(crate) fn percent(self) -> f64 {
        f64::from(self.millionths) / 1e4
    }

    /// What a count in the sample stands for in the full trace.
    pub(crate) fn scaled_up(self, count: u64) -> u64 {
        scaled(count, MILLION.into(), self.millionths.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_has_its_share_of_regular_keys_and_depends_on_the_seed() {
        for stride in [1, 8, 1 << 32] {
            let keys = |seed| {
                let sample = Sample::new(50_000, seed).unwrap();
                Vec::from_iter((0..20_000).filter(|key| sample.contains(key * stride)))
            };
            let (first, second) = (keys(1), keys(2));
            assert!((880..1120).contains(&first.len()), "{}", first.len());
            let common = first.iter().filter(|key| second.binary_search(key).is_ok());
            assert!(common.count() < 100);
        }
        assert_eq!(Sample::new(MILLION, 1), None);
    }
}
