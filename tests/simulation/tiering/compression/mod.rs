//! Compression in memory, alone and with tiering: a random comparison with a server that has neither, and single claims.

mod claims;
mod random;

use dovetail_backends::compression::lz4;
use dovetail_base::rng::Rng;
use dovetail_seam::compression::{Compressor, CompressorEntry, Samples};
use dovetail_seam::error::SeamError;
use std::task::Poll;

/// Two backends whose outputs are incompatible, so that a value which reaches the wrong one is noticed.
pub(super) const COMPRESSORS: &[CompressorEntry] = &[
    CompressorEntry::new("lz4", |dictionary, _| Simulated::open(dictionary, 0)),
    CompressorEntry::new("inverted", |dictionary, _| {
        Simulated::open(dictionary, 0xff)
    }),
    CompressorEntry::new("unbuilt", |_, _| {
        Err(SeamError::unsupported("it was not built"))
    }),
];

/// A training ends when it is polled for this time.
const POLLS_PER_TRAINING: u32 = 4;

/// LZ4 without a thread for the training, so that a run follows from its seed.
#[derive(Debug)]
struct Simulated {
    lz4: Box<dyn Compressor>,
    /// Each compressed byte is combined with this one by XOR.
    mask: u8,
    samples: Samples,
    polls_left: u32,
}

impl Simulated {
    fn open(dictionary: &[u8], mask: u8) -> Result<Box<dyn Compressor>, SeamError> {
        Ok(Box::new(Self {
            lz4: lz4::open(dictionary)?,
            mask,
            samples: Samples::default(),
            polls_left: 0,
        }))
    }
}

impl Compressor for Simulated {
    fn compress(&mut self, value: &[u8], into: &mut Vec<u8>) -> Result<(), SeamError> {
        let start = into.len();
        self.lz4.compress(value, into)?;
        into[start..].iter_mut().for_each(|byte| *byte ^= self.mask);
        Ok(())
    }

    fn decompress(&mut self, compressed: &[u8], into: &mut [u8]) -> Result<(), SeamError> {
        let unmasked = Vec::from_iter(compressed.iter().map(|byte| byte ^ self.mask));
        self.lz4.decompress(&unmasked, into)
    }

    fn start_training(&mut self, samples: Samples) {
        self.samples = samples;
        self.polls_left = POLLS_PER_TRAINING;
    }

    fn poll_training(&mut self) -> Poll<Vec<u8>> {
        self.polls_left -= 1;
        if self.polls_left > 0 {
            return Poll::Pending;
        }
        Poll::Ready(lz4::train(&std::mem::take(&mut self.samples)))
    }

    fn memory(&self) -> usize {
        self.lz4.memory()
    }
}

/// A text of `len` bytes whose words occur in all texts of its `family`, but seldom twice in one. So it shrinks only with a
/// dictionary for that family.
fn text(family: u64, number: u64, len: usize) -> String {
    const WORDS: u64 = 400;
    let mut choices = Rng::new(number);
    let mut text = String::new();
    while text.len() < len {
        let mut word = Rng::new(family * WORDS + choices.below(WORDS));
        text += &format!("{:016x}{:016x},", word.bits(), word.bits());
    }
    text.truncate(len);
    text
}
