//! A decoder for LZ4 blocks whose output follows the dictionary in one buffer.
//!
//! A value of 1 KB consists of a hundred short pieces, most of them from the dictionary. With both in one buffer, each
//! piece is one copy of a fixed size. It may write past the piece, where the next one overwrites it.

use super::{LENGTH_CONTINUES, MATCH_BYTES_MIN};
use std::ops::Range;

/// Literals and matches up to these lengths are copied with a fixed size.
const SHORT_LITERALS_BYTES: usize = 16;
const SHORT_MATCH_BYTES: usize = 32;
/// The bytes that the window must have after the output.
pub(super) const SPARE_BYTES: usize = SHORT_MATCH_BYTES;

/// Decodes `block` into the range `output` of `window`, which has the dictionary before that range. Returns `None` if
/// the block is damaged, or does not fill the range exactly.
pub(super) fn decode(mut block: &[u8], window: &mut [u8], output: Range<usize>) -> Option<()> {
    let mut at = output.start;
    loop {
        let token = *block.split_off_first()?;
        let len = read_length(token >> 4, &mut block)?;
        if len > output.end - at {
            return None;
        }
        match block.first_chunk::<SHORT_LITERALS_BYTES>() {
            Some(chunk) if len <= SHORT_LITERALS_BYTES => *window[at..].first_chunk_mut()? = *chunk,
            _ => window[at..at + len].copy_from_slice(block.get(..len)?),
        }
        block = &block[len..];
        at += len;

        // The last sequence has no match.
        let Some((distance, rest)) = block.split_first_chunk() else {
            return (block.is_empty() && at == output.end).then_some(());
        };
        block = rest;
        let distance = usize::from(u16::from_le_bytes(*distance));
        let len = read_length(token & LENGTH_CONTINUES, &mut block)? + MATCH_BYTES_MIN;
        if distance == 0 || distance > at || len > output.end - at {
            return None;
        }

        let from = at - distance;
        if len <= SHORT_MATCH_BYTES && len <= distance {
            let chunk: [u8; SHORT_MATCH_BYTES] = *window[from..].first_chunk()?;
            *window[at..].first_chunk_mut()? = chunk;
        } else {
            copy_long_match(window, from, at..at + len);
        }
        at += len;
    }
}

/// Reads the rest of a length whose first part is in the token.
#[inline]
fn read_length(in_token: u8, block: &mut &[u8]) -> Option<usize> {
    let mut len = usize::from(in_token);
    let mut continues = in_token == LENGTH_CONTINUES;
    while continues {
        let byte = *block.split_off_first()?;
        len += usize::from(byte);
        continues = byte == u8::MAX;
    }
    Some(len)
}

/// Fills `target` from position `from` on. If the two overlap, the bytes between them repeat, and each copy doubles them.
fn copy_long_match(window: &mut [u8], from: usize, mut target: Range<usize>) {
    while !target.is_empty() {
        let len = target.len().min(target.start - from);
        window.copy_within(from..from + len, target.start);
        target.start += len;
    }
}

#[cfg(test)]
mod tests {
    use super::super::open;
    use dovetail_base::rng::Rng;
    use lz4_flex::block::{compress_with_dict, decompress_with_dict};

    const DICTIONARY: &[u8] =
        br#"{"name":"Ann","email":"ann@example.com","roles":["reader","writer"],"visits":0}"#;

    /// Pieces of the dictionary, runs of one byte, and noise.
    fn value(rng: &mut Rng) -> Vec<u8> {
        let mut value = Vec::new();
        for _ in 0..rng.below(12) {
            let [kind, start, len, ..] = rng.bits().to_le_bytes().map(usize::from);
            match kind % 3 {
                0 => value.extend(DICTIONARY.iter().skip(start % 60).take(len % 70)),
                1 => value.extend(DICTIONARY[..1 + start % 5].repeat(len)),
                _ => value.extend((0..len % 40).map(|_| rng.bits().to_le_bytes()[0])),
            }
        }
        value
    }

    #[test]
    fn blocks_cross_between_this_codec_and_lz4_flex() {
        let mut lz4 = open(DICTIONARY).unwrap();
        let mut rng = Rng::new(1);
        for _ in 0..500 {
            let value = value(&mut rng);
            let mut ours = Vec::new();
            lz4.compress(&value, &mut ours).unwrap();
            assert_eq!(
                decompress_with_dict(&ours, value.len(), DICTIONARY).unwrap(),
                value
            );

            for block in [ours, compress_with_dict(&value, DICTIONARY)] {
                let mut restored = vec![0; value.len()];
                lz4.decompress(&block, &mut restored).unwrap();
                assert_eq!(restored, value);
            }
        }
    }

    #[test]
    fn damaged_blocks_decode_as_in_lz4_flex_or_fail() {
        let mut lz4 = open(DICTIONARY).unwrap();
        let mut rng = Rng::new(2);
        for _ in 0..2000 {
            let value = value(&mut rng);
            let mut block = Vec::new();
            lz4.compress(&value, &mut block).unwrap();
            let [at, byte, ..] = rng.bits().to_le_bytes();
            let at = usize::from(at) % block.len();
            block[at] = byte;

            let mut restored = vec![0; value.len()];
            if lz4.decompress(&block, &mut restored).is_ok() {
                assert_eq!(
                    decompress_with_dict(&block, value.len(), DICTIONARY).unwrap(),
                    restored
                );
            }
        }
    }
}
