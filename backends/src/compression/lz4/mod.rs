//! LZ4 with a dictionary: it saves less memory than Zstandard, but decompresses about twice as fast and needs no C library.
//!
//! Shape: `lz4_flex` cannot train a dictionary, indexes it again for each value, and calls `memcpy` for each match in it.
//! So `trainer`, `encoder` and `dovetail_base::lz4` do these jobs, and the tests compare them with that library.
//! Format: one LZ4 block, whose matches can reach back into the dictionary.

mod encoder;
#[cfg(test)]
mod tests;
mod trainer;

pub use trainer::train;

use super::Training;
use dovetail_base::lz4::{self, DISTANCE_MAX, LENGTH_CONTINUES, MATCH_BYTES_MIN};
use dovetail_seam::compression::{Compressor, Samples};
use dovetail_seam::error::SeamError;
use encoder::Encoder;
use std::task::Poll;

#[derive(Debug)]
struct Lz4 {
    encoder: Encoder,
    training: Training,
}

/// Opens a compressor. A dictionary is any bytes that values are likely to contain.
///
/// # Errors
/// When `dictionary` is longer than a match can reach.
pub fn open(dictionary: &[u8]) -> Result<Box<dyn Compressor>, SeamError> {
    if dictionary.len() > DISTANCE_MAX {
        let why = format!("a dictionary for lz4 has at most {DISTANCE_MAX} bytes");
        return Err(SeamError::damaged(why));
    }
    Ok(Box::new(Lz4 {
        encoder: Encoder::new(dictionary),
        training: Training::default(),
    }))
}

impl Compressor for Lz4 {
    fn compress(&mut self, value: &[u8], into: &mut Vec<u8>) -> Result<(), SeamError> {
        self.encoder.compress(value, into);
        Ok(())
    }

    fn decompress(&mut self, compressed: &[u8], into: &mut [u8]) -> Result<(), SeamError> {
        // The encoder's copy of the dictionary serves both directions, so the CPU caches only one.
        let (window, start) = self.encoder.window_with_room(into.len() + lz4::SPARE_BYTES);
        let output = start..start + into.len();
        lz4::decode(compressed, window, output.clone())
            .filter(|end| *end == output.end)
            .ok_or_else(|| SeamError::damaged("not an LZ4 block of the expected length"))?;
        into.copy_from_slice(&window[output]);
        Ok(())
    }

    fn start_training(&mut self, samples: Samples) {
        self.training.start(samples, train);
    }

    fn poll_training(&mut self) -> Poll<Vec<u8>> {
        self.training.poll()
    }

    fn memory(&self) -> usize {
        self.encoder.memory()
    }
}

/// The eight bytes at `at`, as a number.
#[inline]
fn word_at(bytes: &[u8], at: usize) -> u64 {
    let word = bytes[at..at + size_of::<u64>()].try_into();
    u64::from_le_bytes(word.expect("the range has eight bytes"))
}

/// Maps the first six bytes of `word` to a number of `bits` bits, by Fibonacci hashing.
#[inline]
#[expect(clippy::cast_possible_truncation, reason = "the result has few bits")]
const fn hash(word: u64, bits: u32) -> usize {
    ((word << 16).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - bits)) as usize
}
