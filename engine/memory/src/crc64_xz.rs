//! CRC-64/XZ by carry-less multiplication, for the checksum lines of the AOF.
//!
//! Most batches have only a few dozen bytes. For those, the libraries take several times as many instructions.
//! Source: Gopal and others, "Fast CRC Computation for Generic Polynomials Using PCLMULQDQ Instruction", 2009.

/// The polynomial, with its highest power in the lowest bit.
pub const POLYNOMIAL: u64 = 0xc96c_5795_d787_0f42;

/// The checksum of `prefix`, as eight little-endian bytes, followed by `bytes`. `None` if these are fewer than 16, or if the CPU
/// lacks the instructions.
#[must_use]
#[inline]
pub fn with_prefix(prefix: u64, bytes: &[u8]) -> Option<u64> {
    #[cfg(target_arch = "x86_64")]
    if let Some(head) = bytes.first_chunk()
        && std::arch::is_x86_feature_detected!("pclmulqdq")
    {
        // SAFETY: the CPU has the instructions.
        return Some(unsafe { x86::checksum(prefix, head, bytes) });
    }
    let _unused = (prefix, bytes);
    None
}

#[cfg(target_arch = "x86_64")]
mod x86 {
    use super::POLYNOMIAL;
    use std::arch::x86_64::{
        __m128i, _mm_clmulepi64_si128, _mm_cvtsi128_si64, _mm_set_epi64x, _mm_srli_si128,
        _mm_xor_si128,
    };

    /// The quotient of x^127 and the polynomial, for Barrett's reduction.
    const QUOTIENT: u64 = 0x9c3e_466c_1729_63d5;

    /// The remainder of x^`exponent`.
    const fn power(mut exponent: u32) -> u64 {
        let mut remainder = 1 << 63;
        while exponent > 0 {
            remainder = (remainder >> 1) ^ ((remainder & 1) * POLYNOMIAL);
            exponent -= 1;
        }
        remainder
    }

    #[target_feature(enable = "pclmulqdq")]
    fn vector(low: u64, high: u64) -> __m128i {
        _mm_set_epi64x(high.cast_signed(), low.cast_signed())
    }

    #[target_feature(enable = "pclmulqdq")]
    fn load(block: &[u8; 16]) -> __m128i {
        let half = |index: usize| u64::from_le_bytes(block.as_chunks().0[index]);
        vector(half(0), half(1))
    }

    /// Adds `block` to `later`, which comes so many `BITS` after it, in a way that leaves the checksum as it is.
    #[target_feature(enable = "pclmulqdq")]
    fn fold<const BITS: u32>(block: __m128i, later: __m128i) -> __m128i {
        let factors = vector(const { power(BITS + 63) }, const { power(BITS - 1) });
        let low = _mm_clmulepi64_si128::<0x00>(block, factors);
        let high = _mm_clmulepi64_si128::<0x11>(block, factors);
        _mm_xor_si128(_mm_xor_si128(low, high), later)
    }

    /// `head` is the beginning of `bytes`.
    #[target_feature(enable = "pclmulqdq")]
    pub(super) fn checksum(prefix: u64, head: &[u8; 16], bytes: &[u8]) -> u64 {
        // Inverting the prefix replaces the CRC's initial value. Zeros in front then change nothing, so they fill up the blocks.
        let (odd, blocks) = bytes.as_rchunks::<16>();
        let mut padded = [0; 48];
        padded[24..32].copy_from_slice(&(!prefix).to_le_bytes());
        padded[32..].copy_from_slice(head);
        let first = padded[odd.len()..][..32].as_chunks().0;
        let mut sum = fold::<128>(load(&first[0]), load(&first[1]));

        // Only one of four multiplications has to wait for the previous round.
        let (rounds, rest) = blocks.as_chunks::<4>();
        for [a, b, c, d] in rounds {
            let round = fold::<384>(load(a), fold::<256>(load(b), fold::<128>(load(c), load(d))));
            sum = fold::<512>(sum, round);
        }
        for block in rest {
            sum = fold::<128>(sum, load(block));
        }
        !remainder(sum)
    }

    /// The state of the CRC after the 16 bytes of `block`.
    #[target_feature(enable = "pclmulqdq")]
    fn remainder(block: __m128i) -> u64 {
        let low = _mm_clmulepi64_si128::<0x00>(block, vector(const { power(127) }, 0));
        let folded = _mm_xor_si128(low, _mm_srli_si128::<8>(block));

        let factors = vector(QUOTIENT, (POLYNOMIAL << 1) | 1);
        let quotient = _mm_clmulepi64_si128::<0x00>(folded, factors);
        let product = _mm_clmulepi64_si128::<0x10>(quotient, factors);
        let high = _mm_srli_si128::<8>(_mm_xor_si128(product, folded));
        _mm_cvtsi128_si64(_mm_xor_si128(high, quotient)).cast_unsigned()
    }
}
