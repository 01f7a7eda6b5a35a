//! Chooses the keys of requests, uniformly or by a Zipf distribution, and writes them as digits.
//!
//! Uniform keys are drawn when they are needed. Zipf keys come from a pool that is drawn at the
//! start, because a power function per request would make the generator the bottleneck.

use std::str::FromStr;
use std::sync::Arc;

use anyhow::{Result, bail};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rand_distr::Zipf;

use crate::parameters::rounded_down;

/// Bytes of a key: a four-byte prefix and [`DIGITS`] digits.
pub(crate) const KEY_BYTES: usize = 4 + DIGITS;

/// Decimal digits of a key's number.
pub(crate) const DIGITS: usize = 12;

/// How many Zipf keys are drawn in advance. They take 8 MiB and are read in order, which is cheap for the CPU
/// caches.
const POOL_DRAWS: usize = 1 << 21;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Distribution {
    /// Every key has the same probability.
    Uniform,
    /// The key of rank r has a probability proportional to r^-theta.
    Zipf {
        /// The skew. YCSB uses 0.99.
        theta: f64,
    },
}

impl FromStr for Distribution {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        match text.split_once(':').unwrap_or((text, "")) {
            ("uniform", "") => Ok(Self::Uniform),
            ("zipf", "") => Ok(Self::Zipf { theta: 0.99 }),
            ("zipf", skew) => match skew.parse() {
                Ok(theta @ 0.0..=3.0) => Ok(Self::Zipf { theta }),
                _ => bail!("'{skew}': the skew of zipf must be between 0 and 3"),
            },
            _ => bail!("'{text}' is not uniform, zipf or zipf:THETA"),
        }
    }
}

/// The name of the key with this number, as the requests with `key:__key__` have it.
pub(crate) fn key_name(number: u32) -> String {
    format!("key:{number:012}")
}

/// An endless source of random key numbers, from 0 to `keys - 1`.
#[derive(Clone, Debug)]
pub(crate) struct KeyStream {
    keys: u32,
    last: u32,
    counter: u32,
    source: Source,
}

#[derive(Clone, Debug)]
enum Source {
    Uniform(SmallRng),
    Pool { draws: Arc<[u32]>, at: usize },
}

impl KeyStream {
    /// A stream over `keys` keys (at least one). The same seed gives the same stream.
    pub(crate) fn new(distribution: Distribution, keys: u32, seed: u64) -> Self {
        let keys = keys.max(1);
        let source = match distribution {
            Distribution::Uniform => Source::Uniform(SmallRng::seed_from_u64(seed)),
            Distribution::Zipf { theta } => {
                let draws = zipf_keys(keys, theta, seed).take(POOL_DRAWS).collect();
                Source::Pool { draws, at: 0 }
            }
        };

        Self {
            keys,
            last: 0,
            counter: 0,
            source,
        }
    }

    /// The stream in which the key of this rank is the hottest, and the ranks after it follow. Those before it become the coldest.
    pub(super) fn shifted(mut self, rank: u32) -> Self {
        if let Source::Pool { draws, .. } = &mut self.source
            && rank > 0
        {
            let offset = u64::from(scatter(rank.into(), coprime_stride(self.keys), self.keys));
            for key in Arc::make_mut(draws) {
                *key = scatter(u64::from(*key) + offset, 1, self.keys);
            }
        }
        self
    }

    /// The stream as one of so many `parts` of a load. No two of them count through the same numbers.
    pub(super) fn into_part(mut self, part: usize, parts: usize) -> Self {
        self.counter = rounded_down(f64::from(u32::MAX) * part as f64 / parts as f64);
        self
    }

    #[inline]
    pub(crate) fn draw_key(&mut self) -> u32 {
        self.below(self.keys)
    }

    #[inline]
    pub(crate) fn last_number(&self) -> u32 {
        self.last
    }

    /// Counts up: each call returns the next of 1, 2, 3, ...
    #[inline]
    pub(crate) fn count_up(&mut self) -> u32 {
        self.counter = self.counter.wrapping_add(1);
        self.counter
    }

    /// A random number below `count`: the number of a key, or a field, a member or a score.
    #[inline]
    pub(crate) fn below(&mut self, count: u32) -> u32 {
        self.last = match &mut self.source {
            Source::Uniform(rng) => scale(rng.random(), count),
            Source::Pool { draws, at } => {
                let draw = draws[*at];
                *at = if *at + 1 == draws.len() { 0 } else { *at + 1 };
                // The number of a key is below `count` already, which saves the division.
                if draw < count {
                    draw
                } else {
                    draw % count.max(1)
                }
            }
        };
        self.last
    }
}

/// Maps 32 random bits to a number below `count`.
#[inline]
fn scale(draw: u32, count: u32) -> u32 {
    let scaled = (u64::from(draw) * u64::from(count)) >> 32;
    u32::try_from(scaled).expect("a product of two 32-bit numbers shifted by 32")
}

/// Endless draws among `keys` keys, of which that of rank r has a probability proportional to r^-theta.
pub(crate) fn zipf_keys(keys: u32, theta: f64, seed: u64) -> impl Iterator<Item = u32> {
    let ranks = Zipf::new(f64::from(keys), theta).expect("at least one key, and no negative skew");
    let stride = coprime_stride(keys);
    SmallRng::seed_from_u64(seed)
        .sample_iter(ranks)
        .map(move |rank| scatter(u64::from(rounded_down(rank)) - 1, stride, keys))
}

/// Maps a popularity rank to a key number, so that hot keys are not neighbours. No two ranks get the same number.
fn scatter(rank: u64, stride: u32, keys: u32) -> u32 {
    let product = rank * u64::from(stride) % u64::from(keys);
    u32::try_from(product).expect("a remainder of a 32-bit number")
}

/// Returns a number near 0.618 * `keys` that has no common factor with `keys`.
fn coprime_stride(keys: u32) -> u32 {
    let mut stride = rounded_down(f64::from(keys) * 0.618).max(1);
    while gcd(stride as usize, keys as usize) != 1 {
        stride += 1;
    }
    stride
}

pub(crate) fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}

/// Writes `number` to the start of `out`, as [`DIGITS`] decimal digits with leading zeros.
#[inline]
pub(crate) fn write_digits(out: &mut [u8], number: u32) {
    let out = &mut out[..DIGITS];
    let mut rest = number;
    for pair in out.as_chunks_mut::<2>().0.iter_mut().rev() {
        let low = (rest % 100) as usize * 2;
        rest /= 100;
        pair.copy_from_slice(&PAIRS[low..low + 2]);
    }
}

/// The two-digit decimals from 00 to 99, one after the other.
static PAIRS: [u8; 200] = {
    let mut table = [b'0'; 200];
    let mut number: u8 = 0;
    while number < 100 {
        table[number as usize * 2] += number / 10;
        table[number as usize * 2 + 1] += number % 10;
        number += 1;
    }
    table
};

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(distribution: Distribution, keys: u32, draws: usize) -> Vec<usize> {
        let mut stream = KeyStream::new(distribution, keys, 7);
        let mut counts = vec![0; keys as usize];
        for _ in 0..draws {
            counts[stream.draw_key() as usize] += 1;
        }
        counts
    }

    #[test]
    fn digits_have_fixed_width() {
        for (number, text) in [
            (0, "000000000000"),
            (7, "000000000007"),
            (u32::MAX, "004294967295"),
        ] {
            let mut out = [b'x'; 13];
            write_digits(&mut out, number);
            assert_eq!(&out[..12], text.as_bytes());
            assert_eq!(out[12], b'x');
        }
    }

    #[test]
    fn uniform_distribution_draws_all_keys_about_equally() {
        let counts = counts(Distribution::Uniform, 100, 100_000);
        assert!(
            counts.iter().all(|&count| (800..1200).contains(&count)),
            "{counts:?}"
        );
    }

    #[test]
    fn each_of_the_first_ranks_has_its_share_of_a_zipf_distribution() {
        const DRAWS: u32 = 100_000;
        for theta in [0.6, 1.0, 1.5] {
            let mut counts = [0_u32; 1000];
            for key in zipf_keys(1000, theta, 7).take(DRAWS as usize) {
                counts[key as usize] += 1;
            }

            let weight = |rank: u32| f64::from(rank).powf(-theta);
            let total: f64 = (1..=1000).map(weight).sum();
            for rank in 1..=10 {
                let key = scatter(u64::from(rank - 1), coprime_stride(1000), 1000);
                let expected = f64::from(DRAWS) * weight(rank) / total;
                let error = f64::from(counts[key as usize]) - expected;
                assert!(
                    error.abs() < 4.0 * expected.sqrt(),
                    "{theta}, {rank}: {error}"
                );
            }
        }
    }

    #[test]
    fn zipf_over_one_or_two_keys_stays_in_range() {
        for keys in [1, 2, 3] {
            let mut stream = KeyStream::new(Distribution::Zipf { theta: 0.5 }, keys, 1);
            assert!((0..1000).all(|_| stream.draw_key() < keys));
        }
    }

    #[test]
    fn scatter_gives_each_rank_its_own_number() {
        for keys in [1_u32, 2, 10, 97, 1000] {
            let stride = coprime_stride(keys);
            let mut seen = vec![false; keys as usize];
            for rank in 0..keys {
                seen[scatter(rank.into(), stride, keys) as usize] = true;
            }
            assert!(seen.into_iter().all(|hit| hit));
        }
    }

    #[test]
    fn shift_moves_each_rank() {
        let key_of = |rank| scatter(rank, coprime_stride(100), 100);
        let mut stream = KeyStream::new(Distribution::Uniform, 100, 1);
        let draws = [0, 1, 99].map(key_of).into();
        stream.source = Source::Pool { draws, at: 0 };
        let mut stream = stream.shifted(30);
        assert_eq!(
            [(); 3].map(|()| stream.draw_key()),
            [30, 31, 29].map(key_of)
        );
    }

    #[test]
    fn same_seed_gives_the_same_stream() {
        let mut a = KeyStream::new(Distribution::Uniform, 1 << 20, 3);
        let mut b = KeyStream::new(Distribution::Uniform, 1 << 20, 3);
        assert!((0..100).all(|_| a.draw_key() == b.draw_key()));
    }

    #[test]
    fn distribution_names_parse() {
        let parse = |text: &str| text.parse::<Distribution>().unwrap();
        assert_eq!(parse("zipf"), Distribution::Zipf { theta: 0.99 });
        assert_eq!(parse("uniform"), Distribution::Uniform);
        assert!("zipf:-1".parse::<Distribution>().is_err());
        assert!("normal".parse::<Distribution>().is_err());
    }
}
