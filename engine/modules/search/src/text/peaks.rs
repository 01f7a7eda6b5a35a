//! Upper bounds for the frequencies of the terms in one document, in a few bytes.

use super::terms::hash_of;

/// A bucket has four bits. With all of them set, it says nothing.
const FULL: u32 = 15;

/// The terms are hashed into 16 buckets, and each keeps the highest frequency of its terms. So the most frequent words of a
/// long text spoil the bounds of few others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Peaks {
    buckets: [u8; 8],
    /// The highest frequency of any term; 0 if there is none.
    pub(crate) highest: u32,
}

/// The bucket of a term.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bucket {
    /// The position of its lowest bit.
    shift: u8,
}

impl Bucket {
    pub(crate) fn of(term: &[u8]) -> Self {
        Self::of_hash(hash_of(term))
    }

    const fn of_hash(hash: u64) -> Self {
        let shift = (hash.to_be_bytes()[0] >> 4) * 4;
        Self { shift }
    }
}

impl Peaks {
    /// Takes the hashes and frequencies of all terms. A term may also come with parts of its frequency.
    pub(super) fn of(terms: impl Iterator<Item = (u64, u32)>) -> Self {
        let mut peaks = [0; 16];
        for (hash, frequency) in terms {
            let peak = &mut peaks[usize::from(Bucket::of_hash(hash).shift / 4)];
            *peak = frequency.max(*peak);
        }
        let pack = |bits: u64, peak: &u32| bits << 4 | u64::from(FULL.min(*peak));
        Self {
            buckets: peaks.iter().rev().fold(0, pack).to_le_bytes(),
            highest: peaks.into_iter().fold(0, u32::max),
        }
    }

    /// No term in this bucket has a higher frequency.
    #[inline]
    pub(crate) fn bound(&self, bucket: Bucket) -> u32 {
        let bits = (u64::from_le_bytes(self.buckets) >> bucket.shift).to_le_bytes()[0];
        match u32::from(bits) & FULL {
            FULL => self.highest,
            peak => peak,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frequent_word_raises_only_the_bounds_in_its_bucket() {
        let words: Vec<_> = (0..100).map(|n| format!("w{n}").into_bytes()).collect();
        for frequency in [2, 14, 15, 16, 1000] {
            let rare = words.iter().map(|word| (hash_of(word), 1));
            let peaks = Peaks::of(rare.chain([(hash_of(b"the"), frequency)]));
            assert_eq!(peaks.bound(Bucket::of(b"the")), frequency);
            let bounds: Vec<_> = words
                .iter()
                .map(|word| peaks.bound(Bucket::of(word)))
                .collect();
            assert!(bounds.iter().all(|bound| [1, frequency].contains(bound)));
            assert!(bounds.iter().filter(|bound| **bound == 1).count() > 80);
        }
    }
}
