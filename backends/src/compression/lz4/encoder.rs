//! An encoder for LZ4 blocks that indexes its dictionary once, and then compresses any number of values with it.
//!
//! Shape: the value is copied behind the dictionary, so that one position names a byte of either. The search is greedy. It
//! looks up the next six bytes in a hash table of the dictionary and in one of the value, and takes the longer match.
//! Matches of four or five bytes would save only a byte or two, and cost both the encoder and the decoder a sequence.
//! Source: the LZ4 block format, `doc/lz4_Block_format.md` in the reference implementation.

use super::{DISTANCE_MAX, LENGTH_CONTINUES, MATCH_BYTES_MIN, hash, word_at};
use std::fmt;
use std::hint::select_unpredictable;
use std::ops::Range;

/// The format requires that a block ends with this many literals,
const LAST_LITERALS: usize = 5;
/// and that its last match begins at least this many bytes before its end.
const LAST_MATCH_MARGIN: usize = 12;

/// The search moves one byte faster after each run of this many positions without a match.
const MISSES_PER_SPEEDUP: usize = 32;
/// The sizes of the hash tables, as powers of two. The table for the value is cleared each time, so it is small.
const DICTIONARY_BITS: u32 = 15;
const VALUE_BITS: u32 = 11;
/// Candidates are compared, and short literals are copied, in chunks of this size. That needs no branch on their length.
const CHUNK_BYTES: usize = 16;

/// Bytes of the window that repeat earlier ones.
#[derive(Clone, Copy, Debug)]
struct Match {
    at: usize,
    len: usize,
    distance: usize,
}

pub(super) struct Encoder {
    /// The dictionary, followed by the value that is being compressed, and at least one spare chunk.
    window: Vec<u8>,
    dictionary_len: usize,
    tables: Box<Tables>,
}

/// Positions in the window, by the hash of the six bytes there. An unused cell says 0, which is just another position to try.
struct Tables {
    in_dictionary: [u16; 1 << DICTIONARY_BITS],
    /// The part of the value that has been searched.
    in_value: [u32; 1 << VALUE_BITS],
}

impl fmt::Debug for Encoder {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Encoder").finish_non_exhaustive()
    }
}

impl Encoder {
    pub(super) const fn memory(&self) -> usize {
        self.window.capacity() + size_of::<Tables>()
    }

    /// Indexes `dictionary`, which has at most [`DISTANCE_MAX`] bytes.
    pub(super) fn new(dictionary: &[u8]) -> Self {
        let mut tables = Box::new(Tables {
            in_dictionary: [0; _],
            in_value: [0; _],
        });
        for (at, bytes) in (0..=u16::MAX).zip(dictionary.windows(size_of::<u64>())) {
            tables.in_dictionary[hash(word_at(bytes, 0), DICTIONARY_BITS)] = at;
        }
        Self {
            window: dictionary.to_vec(),
            dictionary_len: dictionary.len(),
            tables,
        }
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
        let (window, start) = self.window_with_room(value.len() + CHUNK_BYTES);
        let end = start + value.len();
        window[start..end].copy_from_slice(value);
        // What an earlier value has left behind must not influence the result.
        window[end..][..CHUNK_BYTES].fill(0);
        self.tables.in_value.fill(0);

        let window = &self.window[..end + CHUNK_BYTES];
        let mut written = start;
        while let Some(found) = self.tables.next_match(window, written..end) {
            write_sequence(into, window, written, found);
            written = found.at + found.len;
        }
        write_literals(into, &window[written..end], 0);
    }
}

impl Tables {
    /// The first match that the search finds in the `rest` of the value. It adds the positions that it tries to `in_value`.
    #[inline(always)]
    #[expect(clippy::cast_possible_truncation, reason = "a window is below 1 MiB")]
    fn next_match(&mut self, window: &[u8], rest: Range<usize>) -> Option<Match> {
        let mut at = rest.start;
        let mut pace = MISSES_PER_SPEEDUP;
        while at + LAST_MATCH_MARGIN <= rest.end {
            let word = word_at(window, at);
            let in_dictionary = usize::from(self.in_dictionary[hash(word, DICTIONARY_BITS)]);
            let cell = &mut self.in_value[hash(word, VALUE_BITS)];
            let in_value = std::mem::replace(cell, at as u32) as usize;

            // Most positions fail this test, so it decides the speed of the search.
            let begins_alike = |from| word_at(window, from) as u32 == word as u32;
            if (begins_alike(in_dictionary) || begins_alike(in_value))
                && let Some(found) = longest_match(window, at, [in_dictionary, in_value])
            {
                return Some(fit(window, found, rest));
            }

            at += pace / MISSES_PER_SPEEDUP;
            pace += 1;
        }
        None
    }
}

/// The best match for the bytes at `at` among the `candidates`, judged by their first chunks.
#[inline(always)]
fn longest_match(window: &[u8], at: usize, candidates: [usize; 2]) -> Option<Match> {
    let wanted = chunk_at(window, at);
    let (mut len, mut distance) = (0, 0);
    for from in candidates {
        let equal = ((chunk_at(window, from) ^ wanted).trailing_zeros() / u8::BITS) as usize;
        let is_better = (equal >= len) & (1..=DISTANCE_MAX).contains(&(at - from));
        len = select_unpredictable(is_better, equal, len);
        distance = select_unpredictable(is_better, at - from, distance);
    }

    if len == CHUNK_BYTES {
        len += common_prefix(&window[at + len - distance..], &window[at + len..]);
    }
    (len >= MATCH_BYTES_MIN).then_some(Match { at, len, distance })
}

/// Fits `found` into the `rest` of the value. It ends before the last literals, and begins earlier if the search has missed
/// its true beginning.
#[inline(always)]
fn fit(window: &[u8], mut found: Match, rest: Range<usize>) -> Match {
    found.len = found.len.min(rest.end - LAST_LITERALS - found.at);
    while found.at > rest.start.max(found.distance)
        && window[found.at - 1] == window[found.at - 1 - found.distance]
    {
        found.at -= 1;
        found.len += 1;
    }
    found
}

/// The [`CHUNK_BYTES`] at `at`, as a number.
#[inline]
fn chunk_at(window: &[u8], at: usize) -> u128 {
    let chunk = window[at..at + CHUNK_BYTES].try_into();
    u128::from_le_bytes(chunk.expect("the range has the length of a chunk"))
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

/// Writes a sequence: a token, the literals from position `written` on, and the match that follows them.
#[inline(always)]
fn write_sequence(into: &mut Vec<u8>, window: &[u8], written: usize, found: Match) {
    let literals_len = found.at - written;
    let match_len = found.len - MATCH_BYTES_MIN;
    if literals_len < usize::from(LENGTH_CONTINUES) {
        let end = into.len() + 1 + literals_len;
        into.push(token(literals_len, match_len));
        into.extend_from_slice(&window[written..written + CHUNK_BYTES]);
        into.truncate(end);
    } else {
        write_literals(into, &window[written..found.at], match_len);
    }
    into.extend_from_slice(&found.distance.to_le_bytes()[..size_of::<u16>()]);
    write_rest_of_length(into, match_len);
}

/// Writes the token of a sequence, and its literals.
fn write_literals(into: &mut Vec<u8>, literals: &[u8], match_len: usize) {
    into.push(token(literals.len(), match_len));
    write_rest_of_length(into, literals.len());
    into.extend_from_slice(literals);
}

/// The first byte of a sequence, which has four bits for each of its lengths.
#[inline]
fn token(literals_len: usize, match_len: usize) -> u8 {
    let four_bits = |len| u8::try_from(len).unwrap_or(u8::MAX).min(LENGTH_CONTINUES);
    four_bits(literals_len) << 4 | four_bits(match_len)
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
