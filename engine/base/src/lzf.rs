//! LZF compression, as in the snapshots of Redis and the inner nodes of lists.
//!
//! The format is a sequence of runs. A run begins with a control byte. If this is n < 32, n + 1 literal bytes
//! follow. Else the run is a copy of earlier output: the high three bits are its length minus 2 (if they are
//! 7, the next byte is added), and the low five bits with the following byte are its distance minus 1.
//!
//! The compressor works like that of LZ4. It looks only for matches of six bytes or more, and takes longer steps
//! while it finds none. Shorter matches would cost most of the time, and save only one to three bytes each.
//! Cost: one pass in each direction. Compression uses a table of 16 KiB.
//!
//! Source: the format is that of Marc Lehmann's LibLZF.

use std::hint::select_unpredictable;
use std::ops::Range;

const LITERALS_MAX: usize = 32;
/// The most bytes that one run takes in the compressed form.
pub const RUN_BYTES_MAX: usize = 1 + LITERALS_MAX;
const DISTANCE_MAX: usize = 1 << 13;
const MATCH_MAX: usize = 264;
/// The value of the length bits of a copy that says that the next byte adds to the length.
const EXTENDED: usize = 7;

const TABLE_BITS: u32 = 12;
/// The shortest match that the compressor looks for, in bytes.
const MATCH_MIN: usize = 6;
/// The search takes steps of one more byte after this many positions without a match.
const MISSES_PER_STEP: usize = 32;
/// How many bytes are compared at a time.
const WORD: usize = size_of::<u64>();
/// Short runs are copied as a block of this size, and the surplus is overwritten later. That needs neither a call of
/// `memcpy` nor a branch on the length.
const BLOCK: usize = LITERALS_MAX;

/// Compresses `input`. Returns `None` if the result would have `room` bytes or more.
#[must_use]
pub fn compress(input: &[u8], room: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(room.min(input.len()));
    let fits = Compressor::new().append(input, room, &mut out);
    fits.then_some(out)
}

/// A compressor for many inputs, which does not need to clear its table between them.
#[derive(Clone, Debug)]
pub struct Compressor {
    /// For each hash of [`MATCH_MIN`] bytes, the position where they last occurred plus their fingerprint. If the same
    /// bytes occur again, the difference of the two sums is their distance. For other bytes it is a random number, and
    /// almost always too large for a distance. So the search needs only one comparison for each position.
    table: Box<[u32; 1 << TABLE_BITS]>,
    /// The position of the first byte of the input. Earlier inputs are more than [`DISTANCE_MAX`] before it.
    base: u32,
}

/// Compresses a string that comes in parts. Runs refer to earlier bytes by distance, so its blocks stay valid when they are joined.
#[derive(Debug, Default)]
pub struct BlockCompressor {
    compressor: Compressor,
    block: Vec<u8>,
}

impl BlockCompressor {
    const BLOCK_BYTES: usize = 1 << 20;

    /// Passes the compressed blocks of the next `part` to `take`.
    pub fn compress(&mut self, part: &[u8], mut take: impl FnMut(&[u8])) {
        for input in part.chunks(Self::BLOCK_BYTES) {
            self.block.clear();
            if !self.compressor.append(input, input.len(), &mut self.block) {
                push_literals(&mut self.block, input, 0..input.len());
            }
            take(&self.block);
        }
    }
}

/// Bytes of the input that repeat earlier ones.
#[derive(Clone, Copy, Debug)]
struct Match {
    at: usize,
    len: usize,
    distance: usize,
}

impl Default for Compressor {
    fn default() -> Self {
        Self::new()
    }
}

impl Compressor {
    /// The memory that a compressor allocates.
    pub const MEMORY_BYTES: usize = size_of::<u32>() << TABLE_BITS;

    /// A compressor with an empty table.
    #[must_use]
    pub fn new() -> Self {
        Self {
            table: Box::new([0; 1 << TABLE_BITS]),
            base: 0,
        }
    }

    /// Compresses `input` and appends the result to `out`. Returns false and leaves `out` unchanged if the
    /// result would have `limit` bytes or more.
    pub fn append(&mut self, input: &[u8], limit: usize, out: &mut Vec<u8>) -> bool {
        if input.len() <= WORD {
            return false;
        }

        let start = out.len();
        let fits = self.run(input, start + limit, out);
        if !fits {
            out.truncate(start);
        }
        self.base = self.position(input.len() + DISTANCE_MAX);
        fits
    }

    /// Compresses greedily: each match becomes a copy. Returns false as soon as `out` would reach the length `limit`.
    fn run(&mut self, input: &[u8], limit: usize, out: &mut Vec<u8>) -> bool {
        let mut written = 0;
        while let Some(found) = self.next_match(input, written) {
            if out.len() + (found.at - written) >= limit {
                return false;
            }
            push_literals(out, input, written..found.at);
            push_copy(out, found);
            written = found.at + found.len;
        }

        let rest = input.len() - written;
        let fits = out.len() + rest + rest.div_ceil(LITERALS_MAX) < limit;
        if fits {
            push_literals(out, input, written..input.len());
        }
        fits
    }

    /// The first match that the search finds at `start` or later.
    #[inline(always)]
    fn next_match(&mut self, input: &[u8], start: usize) -> Option<Match> {
        let mut at = start;
        let mut pace = MISSES_PER_STEP;
        loop {
            let word = word_at(input, at)?;
            let (slot, fingerprint) = hash_of(word);
            let entry = self.position(at).wrapping_add(fingerprint);
            let earlier = std::mem::replace(&mut self.table[slot], entry);
            let distance = entry.wrapping_sub(earlier) as usize;
            if distance <= DISTANCE_MAX
                && let Some(found) = match_around(input, start, at, distance)
            {
                return Some(found);
            }

            at += pace / MISSES_PER_STEP;
            pace += 1;
        }
    }

    #[expect(
        clippy::cast_possible_truncation,
        reason = "positions may wrap around, because each match is verified"
    )]
    #[inline(always)]
    const fn position(&self, at: usize) -> u32 {
        self.base.wrapping_add(at as u32)
    }
}

#[inline(always)]
fn word_at(input: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*input.get(at..)?.first_chunk()?))
}

/// The slot in the table and the fingerprint of the first [`MATCH_MIN`] bytes of `word`.
#[expect(clippy::cast_possible_truncation, reason = "takes some bits of a hash")]
#[inline(always)]
const fn hash_of(word: u64) -> (usize, u32) {
    let hash = (word << (8 * (WORD - MATCH_MIN))).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let slot = hash >> (u64::BITS - TABLE_BITS);
    let fingerprint = hash >> (u64::BITS - TABLE_BITS - u32::BITS);
    (slot as usize, fingerprint as u32)
}

/// Verifies that the bytes at `at` repeat those `distance` bytes before them, and extends the match in both directions.
/// It does not begin before `start`.
#[inline(always)]
fn match_around(input: &[u8], start: usize, at: usize, distance: usize) -> Option<Match> {
    if !(1..=at).contains(&distance) {
        return None;
    }
    let from = at - distance;
    let ahead = equal_ahead(input, from, at);
    if ahead < MATCH_MIN {
        return None;
    }

    // The search may have stepped over the beginning of the match.
    let mut behind = 0;
    if from >= WORD {
        let differing = word_at(input, from - WORD)? ^ word_at(input, at - WORD)?;
        let equal = differing.leading_zeros() as usize / 8;
        behind = equal.min(at - start).min(MATCH_MAX - ahead);
    }

    Some(Match {
        at: at - behind,
        len: behind + ahead,
        distance,
    })
}

/// How many bytes from `at` on equal those from the earlier position `from` on, up to [`MATCH_MAX`].
#[inline(always)]
fn equal_ahead(input: &[u8], from: usize, at: usize) -> usize {
    const _: () = assert!(MATCH_MAX.is_multiple_of(WORD));

    let mut len = 0;
    while let Some(here) = word_at(input, at + len)
        && let Some(there) = word_at(input, from + len)
    {
        if here != there {
            // The lowest differing bit shows the first differing byte.
            return len + (here ^ there).trailing_zeros() as usize / 8;
        }
        len += WORD;
        if len == MATCH_MAX {
            return len;
        }
    }

    while at + len < input.len() && input[at + len] == input[from + len] {
        len += 1;
    }
    len
}

/// Appends the bytes of `input` in `range` as runs of literals.
#[expect(
    clippy::cast_possible_truncation,
    reason = "a run has 32 bytes at most"
)]
#[inline(always)]
fn push_literals(out: &mut Vec<u8>, input: &[u8], range: Range<usize>) {
    let mut at = range.start;
    loop {
        let len = (range.end - at).min(LITERALS_MAX);
        // An empty run is written too, and then cut off: a branch for it would often be mispredicted.
        let end = out.len() + len + usize::from(len > 0);
        out.push((len as u8).wrapping_sub(1));
        match input[at..].first_chunk::<BLOCK>() {
            Some(block) => out.extend_from_slice(block),
            None => out.extend_from_slice(&input[at..]),
        }
        out.truncate(end);

        at += len;
        if at == range.end {
            return;
        }
    }
}

#[expect(clippy::cast_possible_truncation, reason = "bounded by the two maxima")]
#[inline(always)]
fn push_copy(out: &mut Vec<u8>, found: Match) {
    debug_assert!(
        (1..=DISTANCE_MAX).contains(&found.distance),
        "the distance has 13 bits"
    );
    debug_assert!(
        (MATCH_MIN..=MATCH_MAX).contains(&found.len),
        "the length fits into a run"
    );
    let [low, high] = ((found.distance - 1) as u16).to_le_bytes();
    let len = found.len - 2;

    let is_extended = len >= EXTENDED;
    let control = (len.min(EXTENDED) as u8) << 5 | high;
    let second = select_unpredictable(is_extended, len.wrapping_sub(EXTENDED) as u8, low);
    let end = out.len() + 2 + usize::from(is_extended);
    out.extend_from_slice(&[control, second, low]);
    out.truncate(end);
}

/// Decompresses `input` to `len` bytes. Returns `None` if it is invalid or has another length.
#[must_use]
pub fn decompress(input: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    expand(input, len, &mut out).then_some(out)
}

/// Decompresses `input` to `len` bytes and appends them to `out`. Returns false if it is invalid or has
/// another length; `out` then has undefined bytes at its end.
#[must_use]
pub fn expand(mut input: &[u8], len: usize, out: &mut Vec<u8>) -> bool {
    // Refuse an impossible length before allocating memory for it.
    if len as u64 > longest_expansion(input.len() as u64) {
        return false;
    }
    let start = out.len();
    out.reserve_exact(len);
    out.resize(start + len, 0);
    decompress_runs(&mut input, 0, &mut out[start..], 0) == Some(len)
}

/// The most bytes that `packed_len` bytes decompress to: three bytes give 264 at most.
#[must_use]
pub const fn longest_expansion(packed_len: u64) -> u64 {
    packed_len.saturating_mul(MATCH_MAX as u64 / 3 + 1)
}

/// Decompresses runs from the front of `rest` until at most `kept` bytes of it are left. They go behind the first `at` bytes of
/// `out`. Returns the new number of bytes there. `None` if a run is incomplete, does not fit, or refers to bytes before `out`.
///
/// If more input follows, keep [`RUN_BYTES_MAX`] bytes less one, so that no run is cut.
#[inline]
pub fn decompress_runs(
    rest: &mut &[u8],
    kept: usize,
    out: &mut [u8],
    mut at: usize,
) -> Option<usize> {
    let mut input = *rest;
    while input.len() > kept {
        let control = *input.split_off_first()?;
        // The top three bits of the control byte are 0 for a run of literals.
        if usize::from(control) < LITERALS_MAX {
            let len = usize::from(control) + 1;
            match (out[at..].first_chunk_mut::<BLOCK>(), input.first_chunk()) {
                (Some(to), Some(block)) => *to = *block,
                _ => out
                    .get_mut(at..at + len)?
                    .copy_from_slice(input.get(..len)?),
            }
            input = &input[len..];
            at += len;
            continue;
        }

        let mut len = usize::from(control >> 5);
        if len == EXTENDED {
            len += usize::from(*input.split_off_first()?);
        }
        len += 2;
        let low = *input.split_off_first()?;
        let distance = usize::from(u16::from_le_bytes([low, control & 0x1f])) + 1;
        if distance > at || at + len > out.len() {
            return None;
        }
        repeat(out, Match { at, len, distance });
        at += len;
    }
    *rest = input;
    Some(at)
}

/// Writes the bytes of `copy`. It may also overwrite bytes after them.
#[inline(always)]
fn repeat(out: &mut [u8], copy: Match) {
    let Match { at, len, distance } = copy;
    let from = at - distance;
    if len <= distance.min(BLOCK)
        && let Some(&block) = out[from..].first_chunk::<BLOCK>()
        && let Some(to) = out[at..].first_chunk_mut()
    {
        *to = block;
        return;
    }

    // If the copy overlaps its own output, each round doubles the repeated pattern.
    let mut done = 0;
    while done < len {
        let more = (distance + done).min(len - done);
        out.copy_within(from..from + more, at + done);
        done += more;
    }
}

#[cfg(test)]
mod tests {
    use super::{Compressor, compress, decompress, expand};
    use proptest::prelude::*;

    #[test]
    fn repeated_text_is_compressed_and_restored() {
        let text = b"one fine day, one fine day, one fine day, one fine night".repeat(20);
        let packed = compress(&text, text.len()).unwrap();
        assert!(packed.len() < text.len() / 5);
        assert_eq!(decompress(&packed, text.len()).unwrap(), text);
    }

    #[test]
    fn incompressible_input_is_refused() {
        let noise: Vec<u8> = (0..=255).collect();
        assert_eq!(compress(&noise, noise.len()), None);
        assert_eq!(compress(b"abc", 100), None);
    }

    #[test]
    fn known_stream_is_decompressed() {
        // One literal, then a copy of ten bytes from one byte back.
        assert_eq!(
            decompress(&[0, b'a', 0xe0, 1, 0], 11).unwrap(),
            b"a".repeat(11)
        );
    }

    #[test]
    fn matches_of_all_lengths_and_distances_are_restored() {
        let byte = |nth: u32| (nth * nth).wrapping_mul(0x9e37_79b1).to_be_bytes()[0];
        let noise: Vec<u8> = (0..9000).map(byte).collect();
        for period in (1..70).chain([263, 264, 265, 8191, 8192, 8193]) {
            for repeated in (0..45).chain([263, 264, 265, 600]) {
                let pattern = noise[..period].iter().cycle();
                let mut text: Vec<u8> = pattern.take(period + repeated).copied().collect();
                text.extend_from_slice(&noise[8500..][..9 + repeated % 40]);

                let packed = compress(&text, 2 * text.len()).unwrap();
                assert_eq!(decompress(&packed, text.len()), Some(text));
            }
        }
    }

    #[test]
    fn limit_is_exact() {
        let text = b"one fine day, one fine day, and then something else";
        let packed = compress(text, text.len()).unwrap();
        assert_eq!(compress(text, packed.len()), None);
        assert_eq!(compress(text, packed.len() + 1), Some(packed));
    }

    #[test]
    fn text_after_incompressible_bytes_is_compressed() {
        let byte = |nth: u32| nth.wrapping_pow(3).wrapping_mul(0x9e37_79b1).to_be_bytes()[0];
        let mut text: Vec<u8> = (0..200_000).map(byte).collect();
        text.extend(b"one fine day, ".repeat(10_000));
        let packed = compress(&text, text.len()).unwrap();
        assert!(packed.len() < 215_000, "{}", packed.len());
    }

    #[test]
    fn copy_cannot_reach_before_its_own_string() {
        let mut out = b"before".to_vec();
        assert!(!expand(&[0, b'a', 0x20, 1], 4, &mut out));
    }

    proptest! {
        #[test]
        fn any_compressed_bytes_are_restored(bytes in proptest::collection::vec(0u8..3, 0..3000)) {
            if let Some(packed) = compress(&bytes, bytes.len()) {
                prop_assert!(packed.len() < bytes.len());
                prop_assert_eq!(decompress(&packed, bytes.len()), Some(bytes));
            }
        }

        #[test]
        fn compressor_does_not_refer_to_earlier_inputs(
            inputs in proptest::collection::vec(proptest::collection::vec(0u8..2, 0..300), 1..6)
        ) {
            let mut compressor = Compressor::new();
            // As if the compressor had processed almost 4 GiB already.
            compressor.base = u32::MAX - 500;
            let mut packed = b"before".to_vec();
            let mut plain = b"before".to_vec();
            for input in &inputs {
                let start = packed.len();
                if compressor.append(input, input.len(), &mut packed) {
                    prop_assert!(expand(&packed[start..], input.len(), &mut plain));
                } else {
                    plain.extend_from_slice(input);
                }
            }
            prop_assert_eq!(&plain[6..], inputs.concat());
        }

        #[test]
        fn any_bytes_can_be_decompressed_without_a_panic(
            bytes in proptest::collection::vec(any::<u8>(), 0..200),
            len in 0usize..10_000,
        ) {
            let out = decompress(&bytes, len);
            prop_assert!(out.is_none_or(|out| out.len() == len));
        }
    }
}
