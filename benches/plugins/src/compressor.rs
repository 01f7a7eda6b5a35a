//! A compressor for values in memory. Its dictionary is the prefix that all samples share, and a value leaves that out.

use dovetail_bench::backends::compression::Training;
use dovetail_bench::seam::compression::{Compressor, CompressorEntry, Samples};
use dovetail_bench::seam::error::SeamError;
use std::task::Poll;

/// The name is the value of `value-compression`.
pub(crate) const ENTRY: CompressorEntry =
    CompressorEntry::new("prefix", |dictionary, _parameters| {
        Ok(Box::new(Prefix {
            prefix: dictionary.to_vec(),
            training: Training::default(),
        }))
    });

#[derive(Debug)]
struct Prefix {
    prefix: Vec<u8>,
    /// Runs [`train`] on a thread, so that clients do not wait for it.
    training: Training,
}

/// The number of bytes at the beginning of `one` and `other` that are equal.
fn shared_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}

fn train(samples: &Samples) -> Vec<u8> {
    let shared = samples
        .iter()
        .reduce(|prefix, sample| &prefix[..shared_len(prefix, sample)]);
    shared.unwrap_or_default().to_vec()
}

impl Compressor for Prefix {
    /// Appends the part of `value` that differs from the prefix. The engine remembers the length of the value.
    fn compress(&mut self, value: &[u8], into: &mut Vec<u8>) -> Result<(), SeamError> {
        into.extend_from_slice(&value[shared_len(&self.prefix, value)..]);
        Ok(())
    }

    /// Fills `into`, which has the length of the value. The bytes that `compressed` lacks come from the prefix.
    fn decompress(&mut self, compressed: &[u8], into: &mut [u8]) -> Result<(), SeamError> {
        let missing = into.len().checked_sub(compressed.len());
        let Some(prefix) = missing.and_then(|len| self.prefix.get(..len)) else {
            return Err(SeamError::damaged("it has a wrong length"));
        };
        let (front, rest) = into.split_at_mut(prefix.len());
        front.copy_from_slice(prefix);
        rest.copy_from_slice(compressed);
        Ok(())
    }

    fn start_training(&mut self, samples: Samples) {
        self.training.start(samples, train);
    }

    fn poll_training(&mut self) -> Poll<Vec<u8>> {
        self.training.poll()
    }
}
