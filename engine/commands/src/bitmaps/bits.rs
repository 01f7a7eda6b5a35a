//! Counts and finds bits in bytes.

use dovetail_memory::bits::count_ones;
use std::ops::Range;

/// Counts the set bits of `bytes` within the bit range `bits`.
///
/// # Panics
/// When `bits` ends after the last byte.
pub(super) fn count(bytes: &[u8], bits: Range<usize>) -> usize {
    if bits.is_empty() {
        return 0;
    }
    let first = bits.start / 8;
    let last = (bits.end - 1) / 8;
    // Count whole bytes, then subtract the bits of the first and the last byte that are not in the range.
    let before = bytes[first] & !(0xff_u8 >> (bits.start % 8));
    let behind = match bits.end % 8 {
        0 => 0,
        inside => bytes[last] & (0xff_u8 >> inside),
    };
    count_ones(&bytes[first..=last]) - ones(before) - ones(behind)
}

/// The position of the first bit in the range `bits` of `bytes` whose value is `is_set`.
///
/// # Panics
/// When `bits` ends after the last byte.
pub(super) fn find(bytes: &[u8], is_set: bool, bits: Range<usize>) -> Option<usize> {
    if bits.is_empty() {
        return None;
    }
    // The value of a byte in which no bit has the wanted value. Such bytes are skipped.
    let without = if is_set { 0_u8 } else { 0xff };
    let first = bits.start / 8;
    let wanted = (bytes[first] ^ without) & (0xff_u8 >> (bits.start % 8));
    let (at, wanted) = if wanted == 0 {
        let rest = &bytes[first + 1..bits.end.div_ceil(8)];
        let skipped = count_equal(rest, without);
        (first + 1 + skipped, rest.get(skipped)? ^ without)
    } else {
        (first, wanted)
    };
    let found = at * 8 + wanted.leading_zeros() as usize;
    (found < bits.end).then_some(found)
}

/// How many bytes at the beginning of `bytes` are `value`.
fn count_equal(bytes: &[u8], value: u8) -> usize {
    // This loop has no early exit, so the compiler can compare the whole chunk with vector instructions.
    let is_equal = |chunk: &[u8; 64]| chunk.iter().fold(0, |sum, byte| sum | (byte ^ value)) == 0;
    let (chunks, _) = bytes.as_chunks::<64>();
    let equal = chunks.iter().take_while(|chunk| is_equal(chunk)).count() * 64;
    let rest = bytes[equal..].iter();
    equal + rest.take_while(|byte| **byte == value).count()
}

fn ones(byte: u8) -> usize {
    byte.count_ones() as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;

    fn is_set(bytes: &[u8], bit: usize) -> bool {
        bytes[bit / 8] & (0x80 >> (bit % 8)) != 0
    }

    /// Random bytes; with `density` 0 most are 0, and with 2 most are 255.
    fn random_bytes(rng: &mut Rng, len: usize, density: u64) -> Vec<u8> {
        let byte = |rng: &mut Rng| match (rng.below(90), density) {
            (1.., 0) => 0,
            (1.., 2) => 0xff,
            _ => u8::try_from(rng.below(256)).unwrap(),
        };
        (0..len).map(|_| byte(rng)).collect()
    }

    #[test]
    fn bits_are_counted_and_found_as_one_by_one() {
        let mut rng = Rng::new(7);
        for len in (1..20).chain([255, 256, 257, 300, 511, 800]) {
            for round in 0..30 {
                let bytes = random_bytes(&mut rng, len, round % 3);
                let end = usize::try_from(rng.below(len as u64 * 8 + 1)).unwrap();
                let start = usize::try_from(rng.below(end as u64 + 1)).unwrap();
                let mut bits = start..end;
                let expected = bits.clone().filter(|bit| is_set(&bytes, *bit)).count();
                assert_eq!(count(&bytes, bits.clone()), expected, "{bits:?} {bytes:?}");
                for wanted in [false, true] {
                    let found = find(&bytes, wanted, bits.clone());
                    let expected = bits.clone().find(|bit| is_set(&bytes, *bit) == wanted);
                    assert_eq!(found, expected, "{wanted} {bits:?} {bytes:?}");
                }
                bits.start = bits.end;
                assert_eq!(
                    (count(&bytes, bits.clone()), find(&bytes, true, bits)),
                    (0, None)
                );
            }
        }
    }
}
