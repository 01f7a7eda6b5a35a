//! MurmurHash, for HyperLogLog and the sketches. Saved values depend on every bit of it, so it can never change.

/// The multiplier of [`murmur64`].
pub const MULTIPLIER_64: u64 = 0xc6a4_a793_5bd1_e995;
/// The multiplier of [`murmur32`].
pub const MULTIPLIER_32: u32 = 0x5bd1_e995;

/// Computes MurmurHash64A.
#[inline]
#[must_use]
pub fn murmur64(bytes: &[u8], seed: u64) -> u64 {
    let mut hash = seed ^ (bytes.len() as u64).wrapping_mul(MULTIPLIER_64);
    let (words, rest) = bytes.as_chunks();
    for word in words {
        let word = u64::from_le_bytes(*word).wrapping_mul(MULTIPLIER_64);
        let word = (word ^ word >> 47).wrapping_mul(MULTIPLIER_64);
        hash = (hash ^ word).wrapping_mul(MULTIPLIER_64);
    }

    if !rest.is_empty() {
        let word = match bytes.last_chunk() {
            // One load and a shift are faster than a loop over the last bytes.
            Some(last) => u64::from_le_bytes(*last) >> (64 - 8 * rest.len()),
            None => rest
                .iter()
                .rfold(0, |word, byte| word << 8 | u64::from(*byte)),
        };
        hash = (hash ^ word).wrapping_mul(MULTIPLIER_64);
    }

    hash = (hash ^ hash >> 47).wrapping_mul(MULTIPLIER_64);
    hash ^ hash >> 47
}

/// Computes MurmurHash2.
#[inline]
#[must_use]
pub fn murmur32(bytes: &[u8], seed: u32) -> u32 {
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the hash uses the low bits of the length"
    )]
    let mut hash = seed ^ bytes.len() as u32;
    let (words, rest) = bytes.as_chunks();
    for word in words {
        let word = u32::from_le_bytes(*word).wrapping_mul(MULTIPLIER_32);
        let word = (word ^ word >> 24).wrapping_mul(MULTIPLIER_32);
        hash = hash.wrapping_mul(MULTIPLIER_32) ^ word;
    }

    if !rest.is_empty() {
        let word = rest
            .iter()
            .rfold(0, |word, byte| word << 8 | u32::from(*byte));
        hash = (hash ^ word).wrapping_mul(MULTIPLIER_32);
    }

    hash = (hash ^ hash >> 13).wrapping_mul(MULTIPLIER_32);
    hash ^ hash >> 15
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_those_of_redis() {
        assert_eq!(murmur64(b"a", 0), 0x0717_17d2_d36b_6b11);
        assert_eq!(murmur64(b"hello world", 0), 0xd3ba_2368_a832_afce);
        assert_eq!(
            murmur64(b"hello world", MULTIPLIER_64),
            0xbae8_fb35_317a_cde1
        );
        assert_eq!(murmur32(b"a", 0), 0x9268_5f5e);
        assert_eq!(murmur32(b"hello world", 0), 0x44a8_1419);
        assert_eq!(murmur32(b"hello world", 1919), 0xfba0_1f39);
    }
}
