//! Generated traces with known patterns. The same seed gives the same trace.

use anyhow::Result;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::builder::Builder;
use super::{Sample, Trace};
use crate::load::zipf_keys;

/// In the trace `scan`, one in this many requests belongs to a scan.
const SCAN_SHARE: usize = 4;
/// In the trace `scan`, one scan reads 1/20 of the keys that are reserved for scans.
const SCAN_FRACTION: u32 = 20;
/// The trace `shift` has this many phases, and chooses its range of hot keys anew for each.
const HOT_RANGES: usize = 20;
/// In the trace `shift`, one in this many keys is hot at a time.
const HOT_FRACTION: u32 = 50;
/// In the trace `shift`, this share of the requests goes to the hot keys.
const HOT_SHARE: f64 = 0.9;

/// A pattern of generated traces: its name, and the function that draws the keys.
type Shape = (&'static str, fn(&Synthetic) -> Vec<u32>);

pub(crate) const SHAPES: [Shape; 3] = [
    ("zipf", |options| options.zipf(options.requests)),
    ("scan", Synthetic::scan),
    ("shift", Synthetic::shift),
];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Synthetic {
    /// The number of keys to choose from.
    pub(crate) keys: u32,
    pub(crate) requests: usize,
    /// The exponent of the Zipf distribution.
    pub(crate) skew: f64,
    pub(crate) seed: u64,
}

impl Default for Synthetic {
    fn default() -> Self {
        Self {
            keys: 100_000,
            requests: 1_000_000,
            skew: 0.99,
            seed: 1,
        }
    }
}

impl Synthetic {
    #[cfg(test)]
    pub(crate) fn make(&self, shape: Shape) -> Result<Trace> {
        self.make_sample(shape, None)
    }

    /// Generates a trace, or a sample of it. Its objects have no sizes.
    pub(super) fn make_sample(&self, (name, draw): Shape, sample: Option<Sample>) -> Result<Trace> {
        let mut all = Builder::new(None)?.with_sample(sample);
        for key in draw(self) {
            all.add_access(key.into(), 1)?;
        }
        all.finish(name, String::new())
    }

    /// The key of rank r has a probability proportional to 1 / r^skew.
    fn zipf(&self, requests: usize) -> Vec<u32> {
        zipf_keys(self.keys, self.skew, self.seed)
            .take(requests)
            .collect()
    }

    /// Like `zipf`, but some requests belong to scans of a second set of keys, which is as large as the first.
    fn scan(&self) -> Vec<u32> {
        let length = (self.keys / SCAN_FRACTION).max(1);
        // The number of other requests between two scans, so that scans keep their share.
        let between = length as usize * (SCAN_SHARE - 1);
        let popular = self.zipf(self.requests - self.requests / SCAN_SHARE);
        let mut keys = Vec::with_capacity(self.requests);
        let mut next = 0;
        for piece in popular.chunks(between) {
            keys.extend_from_slice(piece);
            for _ in 0..length {
                keys.push(self.keys + next);
                next = (next + 1) % self.keys;
            }
        }
        keys.truncate(self.requests);
        keys
    }

    /// Most requests go to a small range of hot keys, and this range moves from time to time.
    fn shift(&self) -> Vec<u32> {
        let mut rng = SmallRng::seed_from_u64(self.seed);
        let hot = (self.keys / HOT_FRACTION).max(1);
        let stay = self.requests.div_ceil(HOT_RANGES).max(1);
        let mut first_hot = 0;
        let draw = |at: usize| {
            if at.is_multiple_of(stay) {
                first_hot = rng.random_range(0..self.keys);
            }
            if rng.random_bool(HOT_SHARE) {
                (first_hot + rng.random_range(0..hot)) % self.keys
            } else {
                rng.random_range(0..self.keys)
            }
        };
        (0..self.requests).map(draw).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn small(shape: Shape) -> Trace {
        let synthetic = Synthetic {
            keys: 1_000,
            requests: 20_000,
            seed: 7,
            ..Synthetic::default()
        };
        synthetic.make(shape).expect("a temporary file")
    }

    #[test]
    fn same_seed_gives_the_same_trace() {
        for shape in SHAPES {
            let requests = small(shape).requests();
            assert_eq!(requests.len(), 20_000);
            assert_eq!(small(shape).requests(), requests);
        }
    }

    #[test]
    fn skew_sets_the_share_of_the_hottest_keys() {
        for skew in [0.6, 1.0, 1.3] {
            let synthetic = Synthetic {
                keys: 200,
                requests: 20_000,
                skew,
                seed: 7,
            };
            let weight = |ranks: u32| {
                (1..=ranks)
                    .map(|rank| f64::from(rank).powf(-skew))
                    .sum::<f64>()
            };
            let found = synthetic.make(SHAPES[0]).unwrap().stats.hot_requests as f64 / 20_000.0;
            assert!(
                (found - weight(20) / weight(200)).abs() < 0.025,
                "{skew}: {found}"
            );
        }
    }

    #[test]
    fn scans_read_additional_keys() {
        let [plain, scanned, _] = SHAPES.map(small);
        assert!(scanned.distinct() > plain.distinct() + 900);
    }

    #[test]
    fn hot_keys_change_over_time() {
        let trace = small(SHAPES[2]);
        let keys = trace.read_keys().unwrap();
        let counts = |part: &[u32]| {
            let mut counts = vec![0; trace.distinct()];
            part.iter().for_each(|&key| counts[key as usize] += 1);
            counts
        };
        let first = counts(&keys[..1_000]);
        let later = counts(&keys[1_000..2_000]);
        let hot = |counts: &[i32]| counts.iter().filter(|&&count| count > 15).count();
        assert!((15..=20).contains(&hot(&first)) && hot(&later) >= 15);
        let both = first
            .iter()
            .zip(&later)
            .filter(|(a, b)| **a > 15 && **b > 15);
        assert!(both.count() < 15);
    }
}
