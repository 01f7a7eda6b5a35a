//! CRC-16 (XMODEM) of short strings, from which the hash slot of a key is computed.
//!
//! The bytes are the coefficients of a polynomial, the highest first. The checksum is this polynomial times x^16, modulo
//! P = x^16 + x^12 + x^5 + 1. All arithmetic is modulo 2. Neither version needs a table.
//!
//! Source: appendix A of the Redis Cluster specification.

/// 1 in each byte of a word.
const LOW_BITS: u64 = 0x0101_0101_0101_0101;
const HIGH_BITS: u64 = LOW_BITS << 7;

/// The CRC-16 of `bytes`, or `None` if they contain the byte `stop`, such as the `{` of a hash tag. `stop` must not
/// be 0.
#[must_use]
#[inline]
pub fn crc16_without(bytes: &[u8], stop: u8) -> Option<u16> {
    #[cfg(target_arch = "x86_64")]
    if std::arch::is_x86_feature_detected!("pclmulqdq") {
        // SAFETY: the CPU has the instruction.
        return unsafe { x86::crc16_without(bytes, stop) };
    }
    crc16_in_words(bytes, stop)
}

/// The portable version of [`crc16_without`]: it needs no special instruction.
#[inline(never)]
fn crc16_in_words(bytes: &[u8], stop: u8) -> Option<u16> {
    checksum(bytes, stop, fold, reduce)
}

/// Computes the checksum with two helper functions. `fold` appends the next eight bytes to a polynomial, and may
/// return any polynomial with the same remainder. `reduce` returns the remainder of a polynomial times x^16.
#[inline(always)]
fn checksum(
    bytes: &[u8],
    stop: u8,
    fold: impl Fn(u64, u64) -> u64,
    reduce: impl Fn(u64) -> u64,
) -> Option<u16> {
    // The first word takes one to eight bytes, so that all later words have exactly eight.
    let len = bytes.len().wrapping_sub(1) % 8 + 1;
    let mut sum = match bytes.first_chunk() {
        Some(word) => u64::from_be_bytes(*word) >> (64 - 8 * len),
        None => short_word(bytes),
    };
    let mut found = find(sum, stop);

    let (words, _) = bytes.get(len..).unwrap_or_default().as_chunks::<8>();
    for word in words {
        let word = u64::from_be_bytes(*word);
        found |= find(word, stop);
        sum = fold(sum, word);
    }
    unless_found(reduce(sum), found != 0)
}

/// The lowest 16 bits of `crc`; `None` if the stop byte was found.
#[inline(always)]
fn unless_found(crc: u64, is_found: bool) -> Option<u16> {
    let [.., high, low] = crc.to_be_bytes();
    (!is_found).then_some(u16::from_be_bytes([high, low]))
}

/// Reads fewer than eight bytes as one number.
#[inline(always)]
fn short_word(bytes: &[u8]) -> u64 {
    let number = |part: &[u8; 4]| u64::from(u32::from_be_bytes(*part));
    match (bytes.first_chunk(), bytes.last_chunk()) {
        // The first four and the last four bytes may overlap. That is harmless: ORing a byte with itself changes
        // nothing.
        (Some(first), Some(last)) => number(first) << (8 * (bytes.len() - 4)) | number(last),
        _ => bytes
            .iter()
            .fold(0, |word, byte| word << 8 | u64::from(*byte)),
    }
}

/// Returns a nonzero value exactly if a byte of `word` equals `stop`.
#[inline(always)]
fn find(word: u64, stop: u8) -> u64 {
    let differences = word ^ (LOW_BITS * u64::from(stop));
    differences.wrapping_sub(LOW_BITS) & !differences & HIGH_BITS
}

/// Computes `sum` times x^64 plus `word`, reduced to 64 bits. This version runs on all CPUs.
///
/// P^2 and P^4 have four terms, like P: x^32 + x^24 + x^10 + 1 and x^64 + x^48 + x^20 + 1. Modulo P they are 0. So a
/// few shifts replace the bits above bit 64, 32 or 16 by equivalent lower bits.
#[inline]
const fn fold(sum: u64, word: u64) -> u64 {
    // x^64 = x^48 + x^20 + 1
    let high = sum ^ (sum >> 32);
    let high = high ^ (high >> 16) ^ (high >> 44);
    word ^ high ^ (high << 20) ^ (high << 48)
}

/// `sum` times x^16, modulo P. The upper bits of the result are undefined.
#[inline]
const fn reduce(sum: u64) -> u64 {
    // x^32 = x^24 + x^10 + 1
    let high = sum >> 32;
    let high = high ^ (high >> 16);
    let high = high ^ (high >> 8) ^ (high >> 22);
    let sum = (sum ^ high ^ (high << 10) ^ (high << 24)) & 0xffff_ffff;
    // The factor x^16 moves more bits above bit 32. Replace these by lower bits too.
    let high = sum >> 16;
    let high = high ^ (high >> 8);
    let sum = (sum << 16 ^ high ^ (high << 10) ^ (high << 24)) & 0xffff_ffff;
    // x^16 = x^12 + x^5 + 1
    let high = sum >> 16;
    let high = high ^ (high >> 8);
    let high = high ^ (high >> 4) ^ (high >> 11);
    sum ^ high ^ (high << 5) ^ (high << 12)
}

#[cfg(target_arch = "x86_64")]
mod x86 {
    use std::arch::x86_64::{
        __m128i, _mm_clmulepi64_si128, _mm_cmpeq_epi8, _mm_cvtsi64_si128, _mm_cvtsi128_si64,
        _mm_movemask_epi8, _mm_set1_epi8, _mm_unpackhi_epi64, _mm_unpacklo_epi64, _mm_xor_si128,
    };

    /// The CRC polynomial P without its highest term, x^16.
    const LOW_TERMS: u64 = 0x1021;
    /// x^64 modulo the CRC polynomial P.
    const REMAINDER: u64 = 0xb861;
    /// x^80 divided by the CRC polynomial P, without the highest term x^64.
    const QUOTIENT: u64 = 0x1130_3471_a041_b343;

    /// The version of [`super::crc16_without`] that uses the instruction for carry-less multiplication.
    #[target_feature(enable = "pclmulqdq")]
    pub(super) fn crc16_without(bytes: &[u8], stop: u8) -> Option<u16> {
        // Most keys have 9 to 16 bytes. For these, the code below needs no loop and no further branch.
        if !(9..=16).contains(&bytes.len()) {
            return in_words(bytes, stop);
        }

        let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) else {
            return None;
        };
        let [first, last] = [u64::from_be_bytes(*first), u64::from_be_bytes(*last)];
        let high = first >> (8 * (16 - bytes.len()));
        let [first, last, high] = [word(first), word(last), word(high)];

        // Modulo P, x^64 equals `REMAINDER`. Two multiplications replace all bits above bit 64 by lower ones.
        let factor = word(REMAINDER);
        let product = _mm_clmulepi64_si128::<0>(high, factor);
        let rest = _mm_clmulepi64_si128::<1>(product, factor);
        let sum = _mm_xor_si128(last, _mm_xor_si128(product, rest));

        let both = _mm_unpacklo_epi64(first, last);
        let stops = _mm_cmpeq_epi8(both, _mm_set1_epi8(stop.cast_signed()));
        super::unless_found(reduce(sum), _mm_movemask_epi8(stops) != 0)
    }

    #[inline(never)]
    #[target_feature(enable = "pclmulqdq")]
    fn in_words(bytes: &[u8], stop: u8) -> Option<u16> {
        let fold = |sum, next| next ^ (reduce(word(sum)) << 48);
        super::checksum(bytes, stop, fold, |sum| reduce(word(sum)))
    }

    #[inline]
    #[target_feature(enable = "sse2")]
    fn word(word: u64) -> __m128i {
        _mm_cvtsi64_si128(word.cast_signed())
    }

    /// The lower half of `sum` times x^16, modulo the CRC polynomial P. The upper bits of the result are undefined.
    ///
    /// This is a Barrett reduction: one multiplication gives the quotient, and a second multiplies it by P. The
    /// lowest 16 bits of that are the remainder, because they are 0 in `sum` times x^16.
    #[inline]
    #[target_feature(enable = "pclmulqdq")]
    fn reduce(sum: __m128i) -> u64 {
        let product = _mm_clmulepi64_si128::<0>(sum, word(QUOTIENT));
        let multiple = _mm_xor_si128(sum, _mm_unpackhi_epi64(product, product));
        let part = _mm_clmulepi64_si128::<0>(multiple, word(LOW_TERMS));
        _mm_cvtsi128_si64(part).cast_unsigned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One bit after the other, as the definition says.
    fn plain(bytes: &[u8]) -> u16 {
        bytes.iter().fold(0, |crc, byte| {
            let crc = crc ^ u16::from(*byte) << 8;
            (0..8).fold(crc, |crc, _| match crc >> 15 {
                1 => crc << 1 ^ 0x1021,
                _ => crc << 1,
            })
        })
    }

    #[test]
    fn texts_of_all_lengths_have_the_plain_checksum() {
        assert_eq!(plain(b"123456789"), 0x31c3);
        let text: Vec<u8> = (0..100)
            .map(|byte: u8| byte.wrapping_mul(89) | 0x80)
            .collect();
        for (from, to) in (0..text.len()).flat_map(|to| [(0, to), (to / 2, to)]) {
            let part = &text[from..to];
            let expected = Some(plain(part));
            assert_eq!(crc16_without(part, b'{'), expected, "{from}..{to}");
            assert_eq!(crc16_in_words(part, b'{'), expected, "{from}..{to}");
        }
    }

    #[test]
    fn a_byte_is_found_in_any_place() {
        for len in 1..100 {
            for pos in 0..len {
                let mut text = vec![b'|'; len];
                text[pos] = b'{';
                assert_eq!(crc16_without(&text, b'{'), None, "{len} {pos}");
                text[pos] = 0;
                assert_ne!(crc16_without(&text, b'{'), None, "{len} {pos}");
            }
        }
    }
}
