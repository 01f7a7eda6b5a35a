//! The dot product of quantized vectors, in which a search for nearest neighbours spends most of its time.

/// The dot product of two vectors of signed bytes, which have the same length of at most 65,536. No byte may be -128.
#[must_use]
#[inline]
pub fn of_bytes(left: &[u8], right: &[u8]) -> i32 {
    #[cfg(target_arch = "x86_64")]
    if std::arch::is_x86_feature_detected!("avx2") {
        // SAFETY: the CPU has the instructions.
        return unsafe { with_avx2(left, right) };
    }
    portable(left, right)
}

#[inline]
fn portable(left: &[u8], right: &[u8]) -> i32 {
    let widen = |byte: &u8| i32::from(byte.cast_signed());
    let products = left
        .iter()
        .zip(right)
        .map(|(left, right)| widen(left) * widen(right));
    products.fold(0, i32::wrapping_add)
}

/// The dot product with AVX2, 32 bytes at once. What the compiler makes of [`portable`] takes several
/// times as long.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn with_avx2(mut left: &[u8], mut right: &[u8]) -> i32 {
    use std::arch::x86_64::{
        _mm256_abs_epi8, _mm256_add_epi32, _mm256_extract_epi32, _mm256_hadd_epi32,
        _mm256_loadu_si256, _mm256_madd_epi16, _mm256_maddubs_epi16, _mm256_set1_epi16,
        _mm256_setzero_si256, _mm256_sign_epi8,
    };

    // SAFETY: the reference has the 32 bytes that are read, and the load needs no alignment.
    let load = |block: &[u8; 32]| unsafe { _mm256_loadu_si256(block.as_ptr().cast()) };

    let mut sums = _mm256_setzero_si256();
    while let (Some(one), Some(other)) = (left.split_first_chunk(), right.split_first_chunk()) {
        (left, right) = (one.1, other.1);
        let (one, other) = (load(one.0), load(other.0));
        // One factor must be unsigned, so the other takes its sign. Two products fit into 16 bits.
        let pairs = _mm256_maddubs_epi16(_mm256_abs_epi8(one), _mm256_sign_epi8(other, one));
        sums = _mm256_add_epi32(sums, _mm256_madd_epi16(pairs, _mm256_set1_epi16(1)));
    }

    // Add up the four sums of each 128-bit half, and then the two halves.
    let sums = _mm256_hadd_epi32(sums, sums);
    let sums = _mm256_hadd_epi32(sums, sums);
    let sum = _mm256_extract_epi32::<0>(sums).wrapping_add(_mm256_extract_epi32::<4>(sums));
    if left.is_empty() {
        sum
    } else {
        sum.wrapping_add(portable(left, right))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_length_gives_the_plain_sum() {
        let bytes = |step: u8| -> Vec<u8> {
            let all = (0..100_u8).map(|it| it.wrapping_mul(step) ^ 0x80);
            all.map(|it| it.cast_signed().max(-127).cast_unsigned())
                .collect()
        };
        let (left, right) = (bytes(37), bytes(101));
        assert_eq!(of_bytes(&[0x81; 64], &[0x81; 64]), 64 * 127 * 127);
        let mut sum = 0;
        for len in 0..100 {
            assert_eq!(of_bytes(&left[..len], &right[..len]), sum);
            sum += i32::from(left[len].cast_signed()) * i32::from(right[len].cast_signed());
        }
    }
}
