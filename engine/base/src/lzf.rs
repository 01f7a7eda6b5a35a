//! LZF compression, as in the snapshots of Redis and the inner nodes of lists.
//!
//! The format is a sequence of runs. A run begins with a control byte. If this is n < 32, n + 1 literal bytes
//! follow. Else the run is a copy of earlier output: the high three bits are its length minus 2 (if they are
//! 7, the next byte is added), and the low five bits with the following byte are its distance minus 1.
//! Cost: one pass in each direction. Compression uses a table of 16 KiB.

const LITERALS_MAX: usize = 32;
const DISTANCE_MAX: usize = 1 << 13;
const MATCH_MAX: usize = 264;
const TABLE_BITS: u32 = 12;
/// The shortest input that can be compressed, in bytes.
const INPUT_MIN: usize = 4;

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
    /// For each hash of three bytes, the position where they last occurred. Positions up to `base` are of earlier
    /// inputs.
    table: Box<[u32; 1 << TABLE_BITS]>,
    base: u32,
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
        let Ok(len) = u32::try_from(input.len()) else {
            return false;
        };
        if input.len() < INPUT_MIN {
            return false;
        }

        // Positions in the table continue from the last input, so that it is cleared only when they overflow.
        let base = match self.base.checked_add(len) {
            Some(_) => self.base,
            None => {
                self.table.fill(0);
                0
            }
        };
        self.base = base + len;

        let start = out.len();
        let fits = self.run(input, base, start + limit, out);
        if !fits {
            out.truncate(start);
        }
        fits
    }

    /// Compresses greedily: each match that the hash table finds becomes a copy. Returns false as soon as
    /// `out` would reach the length `limit`. Table entries up to `base` are from earlier inputs.
    fn run(&mut self, input: &[u8], base: u32, limit: usize, out: &mut Vec<u8>) -> bool {
        // The start of the literals that are not written yet, and the present position.
        let mut literals = 0;
        let mut at = 0;

        while let Some(&[a, b, c]) = input.get(at..).and_then(<[u8]>::first_chunk) {
            // Plus one, because 0 in the table means no position. `append` has checked that the length fits.
            let position = base + u32::try_from(at).unwrap_or(0) + 1;
            let slot = &mut self.table[hash_of([a, b, c])];
            let candidate = std::mem::replace(slot, position);
            debug_assert!(candidate < position, "the table has earlier positions only");
            let distance = (position - candidate.min(position)) as usize;
            let is_match = candidate > base
                && distance <= DISTANCE_MAX
                && input[at - distance..].starts_with(&[a, b, c]);

            if is_match {
                let len = match_length(input, at - distance, at);
                push_literals(out, &input[literals..at]);
                push_copy(out, distance, len);
                at += len;
                literals = at;
            } else {
                // Skip more and more bytes while there are no matches: the input is probably not
                // compressible.
                at += 1 + (at - literals) / LITERALS_MAX;
            }
            if out.len() + at - literals >= limit {
                return false;
            }
        }

        push_literals(out, &input[literals..]);
        out.len() < limit
    }
}

#[inline]
fn hash_of([a, b, c]: [u8; 3]) -> usize {
    let value = u32::from_le_bytes([a, b, c, 0]);
    (value.wrapping_mul(0x9e37_79b1) >> (32 - TABLE_BITS)) as usize
}

/// The length of the match between the bytes at `at` and those at the earlier position `from`. The first three are
/// known to be equal.
#[inline]
fn match_length(input: &[u8], from: usize, at: usize) -> usize {
    debug_assert!(from < at, "a copy is of earlier bytes");
    debug_assert_eq!(
        input[from..from + 3],
        input[at..at + 3],
        "the first three bytes are equal"
    );

    let len_max = MATCH_MAX.min(input.len() - at);
    let here = &input[at..at + len_max];
    let there = &input[from..from + len_max];
    // Compare eight bytes at a time. The lowest differing bit shows the first differing byte.
    let mut len = 3;
    while let (Some(left), Some(right)) = (
        here[len..].first_chunk::<8>(),
        there[len..].first_chunk::<8>(),
    ) {
        let differing = u64::from_le_bytes(*left) ^ u64::from_le_bytes(*right);
        if differing != 0 {
            return len + differing.trailing_zeros() as usize / 8;
        }
        len += 8;
    }

    let rest = here[len..].iter().zip(&there[len..]);
    len + rest.take_while(|(left, right)| left == right).count()
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "a chunk has 32 bytes at most"
)]
#[inline]
fn push_literals(out: &mut Vec<u8>, literals: &[u8]) {
    for chunk in literals.chunks(LITERALS_MAX) {
        out.push(chunk.len() as u8 - 1);
        out.extend_from_slice(chunk);
    }
}

#[expect(clippy::cast_possible_truncation, reason = "bounded by the two maxima")]
#[inline]
fn push_copy(out: &mut Vec<u8>, distance: usize, len: usize) {
    debug_assert!(
        (1..=DISTANCE_MAX).contains(&distance),
        "the distance has 13 bits"
    );
    debug_assert!((3..=MATCH_MAX).contains(&len), "the length fits into a run");
    let distance = distance - 1;
    let len = len - 2;
    let high = (distance >> 8) as u8;
    let low = distance as u8;
    if len < 7 {
        out.extend_from_slice(&[(len as u8) << 5 | high, low]);
    } else {
        out.extend_from_slice(&[7 << 5 | high, (len - 7) as u8, low]);
    }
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
pub fn expand(input: &[u8], len: usize, out: &mut Vec<u8>) -> bool {
    // Refuse an impossible length before allocating memory for it.
    if len as u64 > longest_expansion(input.len() as u64) {
        return false;
    }
    out.reserve_exact(len);
    let start = out.len();
    decompress_runs(input, start, start + len, out).is_some() && out.len() == start + len
}

/// The most bytes that `packed_len` bytes decompress to: three bytes give 264 at most.
#[must_use]
pub const fn longest_expansion(packed_len: u64) -> u64 {
    packed_len.saturating_mul(MATCH_MAX as u64 / 3 + 1)
}

/// Decompresses the runs of `input`. A copy must not refer to output before `start`, and the output must not
/// pass `end`.
fn decompress_runs(input: &[u8], start: usize, end: usize, out: &mut Vec<u8>) -> Option<()> {
    let mut rest = input;
    while let Some((control, after)) = rest.split_first() {
        rest = after;

        // The top three bits of the control byte are 0 for a run of literals.
        if usize::from(*control) < LITERALS_MAX {
            let (literals, after) = rest.split_at_checked(usize::from(*control) + 1)?;
            out.extend_from_slice(literals);
            rest = after;
        } else {
            rest = decompress_copy(*control, rest, start, out)?;
        }

        if out.len() > end {
            return None;
        }
    }

    Some(())
}

/// Appends the copy of earlier output that the byte `control` begins, and returns the input after
/// it. `None` if `input` ends too early, or the copy refers to output before `start`.
#[inline]
fn decompress_copy<'a>(
    control: u8,
    mut input: &'a [u8],
    start: usize,
    out: &mut Vec<u8>,
) -> Option<&'a [u8]> {
    /// The value of the length bits that says that the next byte adds to the length.
    const EXTENDED: usize = 7;

    // The top three bits are the length minus 2.
    let mut len = usize::from(control >> 5);
    if len == EXTENDED {
        let (more, after) = input.split_first()?;
        len += usize::from(*more);
        input = after;
    }
    len += 2;

    // The other five bits and the next byte are the distance minus 1.
    let (low, after) = input.split_first()?;
    let distance = (usize::from(control & 0x1f) << 8 | usize::from(*low)) + 1;
    let from = out
        .len()
        .checked_sub(distance)
        .filter(|from| *from >= start)?;

    if distance >= len {
        out.extend_from_within(from..from + len);
    } else {
        // The copy overlaps its own output, so copy byte by byte.
        for at in from..from + len {
            out.push(out[at]);
        }
    }
    Some(after)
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

    proptest! {
        #[test]
        fn any_compressed_bytes_are_restored(bytes in proptest::collection::vec(0u8..6, 0..3000)) {
            if let Some(packed) = compress(&bytes, bytes.len()) {
                prop_assert!(packed.len() < bytes.len());
                prop_assert_eq!(decompress(&packed, bytes.len()), Some(bytes));
            }
        }

        #[test]
        fn compressor_does_not_refer_to_earlier_inputs(
            inputs in proptest::collection::vec(proptest::collection::vec(0u8..4, 0..300), 1..6)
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
                prop_assert_eq!(compress(input, input.len()).is_some(), packed.len() > start);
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
