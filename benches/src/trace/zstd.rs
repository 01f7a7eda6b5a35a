//! Reads files that zstd has compressed: any number of frames, each with or without a checksum.

use std::io::{self, BufRead, Read};

use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// Publishers compress with `zstd --long`, whose window can be this large.
const WINDOW_BYTES_MAX: u64 = 1 << 31;

/// A reader that decompresses all zstd frames of its source, one after the other.
pub(super) struct Frames<R> {
    source: R,
    frame: FrameDecoder,
    is_in_frame: bool,
}

impl<R: BufRead> Frames<R> {
    pub(super) fn new(source: R) -> Self {
        let mut frame = FrameDecoder::new();
        frame.set_max_window_size(WINDOW_BYTES_MAX);
        Self {
            source,
            frame,
            is_in_frame: false,
        }
    }

    fn begin_frame(&mut self) -> io::Result<()> {
        match self.frame.reset(&mut self.source) {
            Ok(()) => self.is_in_frame = true,
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length,
                ..
            })) => {
                let mut skipped = self.source.by_ref().take(length.into());
                io::copy(&mut skipped, &mut io::sink())?;
            }
            Err(error) => return Err(damaged(error)),
        }
        Ok(())
    }
}

impl<R: BufRead> Read for Frames<R> {
    /// Decodes until some bytes are ready. Checks the checksum at the end of each frame.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.is_in_frame {
                if self.source.fill_buf()?.is_empty() {
                    return Ok(0);
                }
                self.begin_frame()?;
            } else if self.frame.can_collect() > 0 {
                return self.frame.read(buffer);
            } else if !self.frame.is_finished() {
                let one = BlockDecodingStrategy::UptoBlocks(1);
                let decoded = self.frame.decode_blocks(&mut self.source, one);
                decoded.map_err(damaged)?;
            } else {
                let stored = self.frame.get_checksum_from_data();
                if stored.is_some() && stored != self.frame.get_calculated_checksum() {
                    return Err(damaged("the checksum does not match"));
                }
                self.is_in_frame = false;
            }
        }
    }
}

fn damaged(why: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("is not a zstd file or is damaged: {why}"))
}

#[cfg(test)]
mod tests {
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    use super::*;

    fn unpacked(bytes: &[u8]) -> Option<Vec<u8>> {
        let mut all = Vec::new();
        Frames::new(bytes).read_to_end(&mut all).ok().map(|_| all)
    }

    #[test]
    fn frames_of_all_kinds_are_joined() {
        let checked = compress_to_vec(&b"ab"[..], CompressionLevel::Fastest);
        let skipped = b"\x50\x2a\x4d\x18\x01\0\0\0x";
        let unchecked = b"\x28\xb5\x2f\xfd\x00\x58\x11\0\0cd";
        let all = [&checked[..], skipped, unchecked].concat();
        assert_eq!(unpacked(&all).unwrap(), b"abcd");
    }

    #[test]
    fn damage_anywhere_in_a_frame_is_detected() {
        let text: Vec<u8> = (0..500)
            .flat_map(|at: u32| (at * at % 97).to_le_bytes())
            .collect();
        let good = compress_to_vec(&text[..], CompressionLevel::Fastest);
        for at in 0..good.len() {
            assert_eq!(unpacked(&good[..at.max(1)]), None, "cut at {at}");
            let mut bytes = good.clone();
            for bit in [1, 16, 128] {
                bytes[at] ^= bit;
                // A change in bytes that the decoder ignores may pass, but must give the same contents.
                assert!(unpacked(&bytes).is_none_or(|found| found == text), "{at}");
            }
        }
        assert_eq!(unpacked(&[&good[..], b"more"].concat()), None);
    }
}
