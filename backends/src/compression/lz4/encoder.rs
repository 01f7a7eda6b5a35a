//! An encoder for LZ4 blocks that indexes its dictionary once, and then compresses any number of values with it.
//!
//! Shape: the value is copied behind the dictionary, so that one position names a byte of either. At each position, three
//! hash tables each offer a match, and the longest one wins. A short match is given up if the next position has a longer one.
//! Source: the LZ4 block format, `doc/lz4_Block_format.md` in the reference implementation.

use super::{DISTANCE_MAX, LENGTH_CONTINUES, MATCH_BYTES_MIN, hash, word_at};
use std::fmt;

/// The format requires that a block ends with this many literals,
const LAST_LITERALS: usize = 5;
/// and that its last match begins at least this many bytes before its end.
const LAST_MATCH_MARGIN: usize = 12;

/// A match of this length is taken without a look at the next position.
const GOOD_MATCH_BYTES: usize = 8;
/// The search moves one byte faster after each run of this many bytes without a match.
const BYTES_PER_SPEEDUP: usize = 64;
/// The sizes of the hash tables, as powers of two. The table for the value is cleared each time, so it is small.
const DICTIONARY_BITS: u32 = 15;
const VALUE_BITS: u32 = 11;

/// Bytes that repeat earlier ones.
#[derive(Clone, Copy, Debug, Default)]
struct Match {
    /// 0 if there is no match.
    len: usize,
    distance: usize,
}

pub(super) struct Encoder {
    /// The dictionary, followed by the value that is being compressed.
    window: Vec<u8>,
    dictionary_len: usize,
    /// Positions in the dictionary, by the hash of their first four bytes.
    by_four_bytes: Box<[u16; 1 << DICTIONARY_BITS]>,
    /// The same by eight bytes. It finds the long matches among the many that begin with a common word.
    by_eight_bytes: Box<[u16; 1 << DICTIONARY_BITS]>,
    /// Earlier positions in the value, by the hash of their first four bytes.
    in_value: Box<[u32; 1 << VALUE_BITS]>,
}

impl fmt::Debug for Encoder {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Encoder").finish_non_exhaustive()
    }
}

impl Encoder {
    /// Indexes `dictionary`, which has at most [`DISTANCE_MAX`] bytes.
    pub(super) fn new(dictionary: &[u8]) -> Self {
        let mut encoder = Self {
            window: dictionary.to_vec(),
            dictionary_len: dictionary.len(),
            by_four_bytes: Box::new([0; _]),
            by_eight_bytes: Box::new([0; _]),
            in_value: Box::new([0; _]),
        };
        for (at, bytes) in (0..=u16::MAX).zip(dictionary.windows(size_of::<u64>())) {
            let word = word_at(bytes, 0);
            encoder.by_four_bytes[hash(first_four(word), DICTIONARY_BITS)] = at;
            encoder.by_eight_bytes[hash(word, DICTIONARY_BITS)] = at;
        }
        encoder
    }

    /// Lends the dictionary with at least `bytes` bytes of scratch space after it. Also returns the dictionary's length.
    pub(super) fn window_with_room(&mut self, bytes: usize) -> (&mut [u8], usize) {
        let len = self.dictionary_len + bytes;
        if self.window.len() < len {
            self.window.reserve_exact(len - self.window.len());
            self.window.resize(len, 0);
        }
        (&mut self.window, self.dictionary_len)
    }

    /// Appends the block for `value` to `into`.
    pub(super) fn compress(&mut self, value: &[u8], into: &mut Vec<u8>) {
        self.window.truncate(self.dictionary_len);
        self.window.reserve_exact(value.len());
        self.window.extend_from_slice(value);
        self.in_value.fill(0);

        let end = self.window.len();
        let mut literals_from = self.dictionary_len;
        let mut at = literals_from;
        while at + LAST_MATCH_MARGIN <= end {
            let mut found = self.longest_match(at);
            if found.len == 0 {
                at += 1 + (at - literals_from) / BYTES_PER_SPEEDUP;
                continue;
            }

            // One more literal pays off if the match after it is longer by more than that byte.
            if found.len < GOOD_MATCH_BYTES && at + LAST_MATCH_MARGIN < end {
                let next = self.longest_match(at + 1);
                if next.len > found.len + 1 {
                    at += 1;
                    found = next;
                }
            }

            // The tables may have missed the true beginning of the match.
            while at > literals_from.max(found.distance)
                && self.window[at - 1] == self.window[at - 1 - found.distance]
            {
                at -= 1;
                found.len += 1;
            }

            write_sequence(into, &self.window[literals_from..at], found);
            at += found.len;
            literals_from = at;
        }
        write_literals(into, &self.window[literals_from..], 0);
    }

    /// The longest match that the tables know for the bytes at `at`. It also adds this position to the table of the value.
    #[inline(always)]
    #[expect(clippy::cast_possible_truncation, reason = "a window is below 1 MiB")]
    fn longest_match(&mut self, at: usize) -> Match {
        let window = self.window.as_slice();
        let word = word_at(window, at);
        let four = first_four(word);
        let candidates = [
            std::mem::replace(&mut self.in_value[hash(four, VALUE_BITS)], at as u32) as usize,
            usize::from(self.by_four_bytes[hash(four, DICTIONARY_BITS)]),
            usize::from(self.by_eight_bytes[hash(word, DICTIONARY_BITS)]),
        ];

        let matchable = &window[at..window.len() - LAST_LITERALS];
        let mut best = Match::default();
        for from in candidates {
            // An unused cell of a table says 0, which is just another position to try.
            let distance = at - from;
            if (1..=DISTANCE_MAX).contains(&distance) && first_four(word_at(window, from)) == four {
                let len = common_prefix(&window[from..], matchable);
                if len > best.len {
                    best = Match { len, distance };
                }
            }
        }
        best
    }
}

/// The first four bytes of a word from [`word_at`].
#[inline]
const fn first_four(word: u64) -> u64 {
    word & 0xffff_ffff
}

/// The number of bytes at the beginning of `one` and `other` that are equal.
#[inline]
fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let mut len = 0;
    for (left, right) in one.as_chunks().0.iter().zip(other.as_chunks().0) {
        let difference = u64::from_le_bytes(*left) ^ u64::from_le_bytes(*right);
        if difference != 0 {
            return len + (difference.trailing_zeros() / u8::BITS) as usize;
        }
        len += size_of::<u64>();
    }
    let rest = one[len..].iter().zip(&other[len..]);
    len + rest.take_while(|(left, right)| left == right).count()
}

/// Writes a sequence: a token, the literals, and the match that follows them.
#[inline]
fn write_sequence(into: &mut Vec<u8>, literals: &[u8], found: Match) {
    let match_len = found.len - MATCH_BYTES_MIN;
    write_literals(into, literals, match_len);
    into.extend_from_slice(&found.distance.to_le_bytes()[..size_of::<u16>()]);
    write_rest_of_length(into, match_len);
}

/// Writes the token with both lengths of a sequence, and its literals.
#[inline]
fn write_literals(into: &mut Vec<u8>, literals: &[u8], match_len: usize) {
    let four_bits = |len| u8::try_from(len).unwrap_or(u8::MAX).min(LENGTH_CONTINUES);
    into.push(four_bits(literals.len()) << 4 | four_bits(match_len));
    write_rest_of_length(into, literals.len());
    if !literals.is_empty() {
        into.extend_from_slice(literals);
    }
}

/// Writes the part of `len` that does not fit into the token: bytes of 255, and then a lower one.
#[inline]
fn write_rest_of_length(into: &mut Vec<u8>, len: usize) {
    let Some(mut rest) = len.checked_sub(usize::from(LENGTH_CONTINUES)) else {
        return;
    };
    loop {
        let byte = u8::try_from(rest).unwrap_or(u8::MAX);
        into.push(byte);
        if byte < u8::MAX {
            return;
        }
        rest -= usize::from(byte);
    }
}
