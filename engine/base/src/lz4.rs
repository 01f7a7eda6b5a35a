//! A decoder for LZ4 blocks whose output follows the dictionary in one buffer.
//!
//! A value of 1 KB consists of a hundred short pieces, most of them from the dictionary. With both in one buffer, each
//! short piece is one copy of a fixed size. It may write past the piece, where the next one overwrites it.

use std::ops::Range;

/// A match can begin at most this many bytes back.
pub const DISTANCE_MAX: usize = u16::MAX as usize;
/// The shortest match that the format can express.
pub const MATCH_BYTES_MIN: usize = 4;
/// The token of a sequence has four bits for each of two lengths. This value says that more bytes of the length follow.
pub const LENGTH_CONTINUES: u8 = 15;
/// A *short* sequence has all its literal length in the token, and a match of at most this many bytes.
const SHORT_MATCH_BYTES: usize = 32;
/// The literals of a short sequence are copied with this size.
const SHORT_LITERALS_BYTES: usize = 16;
/// The bytes of a block that are read for a short sequence: its token, literals, distance, and one more byte of length.
const SHORT_SEQUENCE_BYTES: usize = 1 + SHORT_LITERALS_BYTES + 3;
/// The bytes that the window must have after the output.
pub const SPARE_BYTES: usize = SHORT_LITERALS_BYTES + SHORT_MATCH_BYTES;

/// Decodes `block` into the range `output` of `window`, which has the dictionary before that range. Returns where
/// the decoded bytes end, or `None` if the block is damaged or does not fit into the range.
#[must_use]
pub fn decode(mut block: &[u8], window: &mut [u8], output: Range<usize>) -> Option<usize> {
    let window = &mut window[..output.end + SPARE_BYTES];
    let mut at = output.start;
    loop {
        (block, at) = decode_short_sequences(block, window, at);

        let token = *block.split_off_first()?;
        let len = read_length(token >> 4, &mut block)?;
        let literals = block.split_off(..len)?;
        window.get_mut(at..at + len)?.copy_from_slice(literals);
        at += len;

        // The last sequence has no match.
        let Some((distance, rest)) = block.split_first_chunk() else {
            return (block.is_empty() && at <= output.end).then_some(at);
        };
        block = rest;
        let distance = usize::from(u16::from_le_bytes(*distance));
        let len = read_length(token & LENGTH_CONTINUES, &mut block)? + MATCH_BYTES_MIN;
        if distance == 0 || distance > at || at + len > output.end {
            return None;
        }
        copy_long_match(window, at - distance, at..at + len);
        at += len;
    }
}

/// Decodes sequences to position `at` while they are short and far from the ends of the buffers. Returns the rest of
/// `block`, and the new position.
///
/// Most sequences are short, so the CPU predicts all branches here. Inlined, the loop would run out of registers.
#[inline(never)]
fn decode_short_sequences<'b>(
    mut block: &'b [u8],
    window: &mut [u8],
    mut at: usize,
) -> (&'b [u8], usize) {
    while let Some([token, rest @ ..]) = block.first_chunk::<SHORT_SEQUENCE_BYTES>()
        && let Some(target) = window[at..].first_chunk_mut::<SPARE_BYTES>()
    {
        let literals_len = usize::from(token >> 4);
        let distance = u16::from_le_bytes([rest[literals_len], rest[literals_len + 1]]);
        let distance = usize::from(distance);
        let continues = usize::from(token & LENGTH_CONTINUES == LENGTH_CONTINUES);
        let match_len = MATCH_BYTES_MIN
            + usize::from(token & LENGTH_CONTINUES)
            + continues * usize::from(rest[literals_len + 2]);
        let match_at = at + literals_len;
        if token >> 4 == LENGTH_CONTINUES || match_len > SHORT_MATCH_BYTES {
            break;
        }
        if distance < match_len || distance > match_at {
            break;
        }

        target[..SHORT_LITERALS_BYTES].copy_from_slice(&rest[..SHORT_LITERALS_BYTES]);
        let from = match_at - distance;
        window.copy_within(from..from + SHORT_MATCH_BYTES, match_at);
        at = match_at + match_len;
        block = &block[1 + literals_len + size_of::<u16>() + continues..];
    }
    (block, at)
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
