//! Counts the bits of strings (popcount), and combines them.
//!
//! Source of the count: Harley and Seal's method. Carry-save adders reduce seven words to three, and only those are counted.

use crate::prefetch::line;

const LINE: usize = 64;
/// How many words are added side by side: those of one cache line.
const LANES: usize = LINE / size_of::<u64>();
/// How many bytes are counted in one step.
const BLOCK: usize = 7 * LINE;
/// How many bytes ahead the count prefetches. The CPU's own prefetcher stops at the end of each page.
const AHEAD: usize = 2048;
/// Shorter strings are counted without AVX-512, because some CPUs lower their clock for a while after using it.
#[cfg(target_arch = "x86_64")]
const AVX512_BYTES_MIN: usize = 32 << 10;

/// Adds three words bit by bit. Returns the carries and the sums.
#[inline(always)]
const fn add(a: u64, b: u64, c: u64) -> (u64, u64) {
    ((a & b) | ((a ^ b) & c), a ^ b ^ c)
}

/// How many bits of `bytes` are set.
#[must_use]
pub fn count_ones(bytes: &[u8]) -> usize {
    #[cfg(target_arch = "x86_64")]
    if bytes.len() >= AVX512_BYTES_MIN && std::arch::is_x86_feature_detected!("avx512bw") {
        if std::arch::is_x86_feature_detected!("avx512vpopcntdq") {
            // SAFETY: the CPU has the instructions.
            return unsafe { count_with_vpopcnt(bytes) };
        }
        // SAFETY: the CPU has the instructions.
        return unsafe { count_with_avx512(bytes) };
    }
    count_on_any_cpu(bytes)
}

/// AVX-512 adds three words in two instructions instead of five, and has a whole cache line in a register.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512bw")]
fn count_with_avx512(bytes: &[u8]) -> usize {
    harley_seal(bytes)
}

/// Newer CPUs also count the bits of such a register in one instruction.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512bw,avx512vpopcntdq")]
fn count_with_vpopcnt(bytes: &[u8]) -> usize {
    harley_seal(bytes)
}

vectorized! {
    fn count_on_any_cpu(bytes: &[u8]) -> usize {
        harley_seal(bytes)
    }
}

/// Counts the set bits of `bytes` by the Harley-Seal method: carry-save adders reduce seven words
/// to three, so that fewer popcounts are needed. It is inlined, so that each caller compiles it
/// with its own instructions.
#[inline(always)]
fn harley_seal(bytes: &[u8]) -> usize {
    let count = |word: u64| word.count_ones() as usize;
    let (blocks, rest) = bytes.as_chunks::<BLOCK>();

    let mut lanes = [0; LANES];
    for block in blocks {
        for offset in (0..BLOCK).step_by(LINE) {
            // Prefetch the cache line `AHEAD` bytes further on.
            line(block.as_ptr().wrapping_add(AHEAD + offset));
        }
        let (words, _) = block.as_chunks::<8>();
        for (lane, sum) in lanes.iter_mut().enumerate() {
            let word = |nth: usize| u64::from_ne_bytes(words[LANES * nth + lane]);
            // `add` adds three words bit by bit, and returns (carries, sums).
            let (first, ones) = add(word(0), word(1), word(2));
            let (second, ones) = add(ones, word(3), word(4));
            let (third, ones) = add(ones, word(5), word(6));
            let (fours, twos) = add(first, second, third);
            *sum += count(ones) + 2 * count(twos) + 4 * count(fours);
        }
    }

    let (words, rest) = rest.as_chunks::<8>();
    let words = words.iter().map(|word| count(u64::from_ne_bytes(*word)));
    let rest = rest.iter().map(|byte| count(u64::from(*byte)));
    lanes.iter().sum::<usize>() + words.sum::<usize>() + rest.sum::<usize>()
}

/// How [`merge`] combines two bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// `to & from`
    And,
    /// `to | from`
    Or,
    /// `to ^ from`
    Xor,
    /// `to & !from`
    AndNot,
}

vectorized! {
    /// Combines each byte of `to` with the byte of `from` at the same index, as far as both reach.
    pub fn merge(to: &mut [u8], from: &[u8], how: Merge) {
        let pairs = to.iter_mut().zip(from);
        match how {
            Merge::And => pairs.for_each(|(to, from)| *to &= from),
            Merge::Or => pairs.for_each(|(to, from)| *to |= from),
            Merge::Xor => pairs.for_each(|(to, from)| *to ^= from),
            Merge::AndNot => pairs.for_each(|(to, from)| *to &= !from),
        }
    }
}

vectorized! {
    /// Adds the bits of `from` to a tally: `once` has the bits that were seen once so far, and `repeated` those seen more often.
    pub fn tally(once: &mut [u8], repeated: &mut [u8], from: &[u8]) {
        for ((once, repeated), from) in once.iter_mut().zip(repeated).zip(from) {
            *repeated |= *once & from;
            *once = (*once | from) & !*repeated;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_words_and_bytes_are_all_counted() {
        let mixed = (0..1500_u32).map(|nth| nth.wrapping_mul(2_654_435_761).to_be_bytes()[0]);
        for bytes in [mixed.collect(), vec![0xff; 1500]] {
            for len in 0..=bytes.len() {
                let each = bytes[..len].iter().map(|byte| byte.count_ones() as usize);
                assert_eq!(count_ones(&bytes[..len]), each.sum::<usize>(), "{len}");
            }
        }
    }

    #[test]
    fn long_strings_are_counted_with_the_widest_instructions() {
        let byte = |nth: u32| nth.wrapping_mul(2_654_435_761).to_be_bytes()[0];
        let bytes: Vec<u8> = (0..40_003).map(byte).collect();
        let each = bytes[1..].iter().map(|byte| byte.count_ones() as usize);
        assert_eq!(count_ones(&bytes[1..]), each.sum::<usize>());
    }
}
