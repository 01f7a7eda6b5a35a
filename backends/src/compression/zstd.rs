//! Zstandard with a dictionary, which also holds the entropy tables that each value would otherwise carry.
//!
//! Format: one frame of RFC 8878, without its magic number, content size, dictionary ID and checksum.

use super::Training;
use dovetail_seam::compression::{Compressor, Samples};
use dovetail_seam::error::{ErrorKind, SeamError};
use std::fmt;
use std::task::Poll;
use zstd::zstd_safe::{
    CCtx, CParameter, DCtx, DParameter, ErrorCode, FrameFormat, compress_bound, get_error_name,
    train_from_buffer,
};

/// On JSON values of about 1 KB, level 3 saves 4 % more memory, and takes a third longer to compress.
const LEVEL: i32 = 1;
/// On HTML, a dictionary of the library's usual 110 KB is no better at this level, and sometimes much worse.
const DICTIONARY_BYTES: usize = 60 << 10;

/// Two contexts of the library, each of which has digested the dictionary.
struct Zstd {
    encoder: CCtx<'static>,
    decoder: DCtx<'static>,
    training: Training,
}

impl fmt::Debug for Zstd {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Zstd").finish_non_exhaustive()
    }
}

pub(super) fn open(dictionary: &[u8]) -> Result<Box<dyn Compressor>, SeamError> {
    let mut encoder = CCtx::create();
    for parameter in [
        CParameter::CompressionLevel(LEVEL),
        CParameter::Format(FrameFormat::Magicless),
        CParameter::ContentSizeFlag(false),
        CParameter::DictIdFlag(false),
    ] {
        encoder.set_parameter(parameter).map_err(damaged)?;
    }
    encoder.load_dictionary(dictionary).map_err(damaged)?;

    let mut decoder = DCtx::create();
    let format = DParameter::Format(FrameFormat::Magicless);
    decoder.set_parameter(format).map_err(damaged)?;
    decoder.load_dictionary(dictionary).map_err(damaged)?;

    Ok(Box::new(Zstd {
        encoder,
        decoder,
        training: Training::default(),
    }))
}

fn damaged(code: ErrorCode) -> SeamError {
    SeamError::damaged(get_error_name(code))
}

fn train(samples: &Samples) -> Vec<u8> {
    let mut dictionary = Vec::with_capacity(DICTIONARY_BYTES);
    match train_from_buffer(&mut dictionary, samples.bytes(), samples.lens()) {
        Ok(_) => dictionary,
        Err(_) => Vec::new(),
    }
}

impl Compressor for Zstd {
    fn compress(&mut self, value: &[u8], into: &mut Vec<u8>) -> Result<(), SeamError> {
        let start = into.len();
        into.resize(start + compress_bound(value.len()), 0);
        let compressed = self.encoder.compress2(&mut into[start..], value);
        let len = compressed
            .map_err(|code| SeamError::new(ErrorKind::Exhausted, get_error_name(code)))?;
        into.truncate(start + len);
        Ok(())
    }

    fn decompress(&mut self, compressed: &[u8], into: &mut [u8]) -> Result<(), SeamError> {
        let restored = self.decoder.decompress(into, compressed);
        let restored = restored.map_err(damaged)?;
        if restored != into.len() {
            let why = format!("it has {restored} bytes instead of {}", into.len());
            return Err(SeamError::damaged(why));
        }
        Ok(())
    }

    fn start_training(&mut self, samples: Samples) {
        self.training.start(samples, train);
    }

    fn poll_training(&mut self) -> Poll<Vec<u8>> {
        self.training.poll()
    }

    fn memory(&self) -> usize {
        self.encoder.sizeof() + self.decoder.sizeof()
    }
}
