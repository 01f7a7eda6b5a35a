//! The bytes of a compressed value, and the calls of the libraries for LZ4 and Zstandard.
//!
//! Format: `[codec, 1 B]`, and for each block `[length, 2 B, little-endian] [compressed bytes]`.

use dovetail_config::Compression;
use lz4_flex::block::{self as lz4, CompressTable};

/// A value is compressed in blocks of this many bytes. So a long value needs no contiguous copy, and an incompressible
/// one costs only its first block.
pub(super) const BLOCK_BYTES: usize = 32 << 10;
/// Compression must save this fraction of the bytes: one of eight.
const SAVING_MIN: usize = 8;

/// The first byte of a compressed value.
const LZ4: u8 = 1;
const ZSTD: u8 = 2;

/// The working memory of the libraries, which is used again for each value.
#[derive(Debug, Default)]
pub(super) struct Codecs {
    /// The block that is being compressed.
    block: Vec<u8>,
    lz4: CompressTable,
    zstd: zstandard::Contexts,
}

impl Codecs {
    /// Replaces the contents of `into` by the compressed concatenation of `parts`. Returns false as soon as the blocks so
    /// far have not shrunk enough; `into` has no meaning then.
    pub(super) fn compress(
        &mut self,
        compression: Compression,
        parts: &[&[u8]],
        into: &mut Vec<u8>,
    ) -> bool {
        let codec = match compression {
            Compression::None => return false,
            Compression::Lz4 => LZ4,
            Compression::Zstd => ZSTD,
        };
        into.clear();
        into.push(codec);

        let mut parts = parts.iter();
        let mut rest: &[u8] = &[];
        let mut done = 0;
        loop {
            // Gather the next block, which may span several parts.
            self.block.clear();
            while self.block.len() < BLOCK_BYTES {
                if rest.is_empty() {
                    let Some(part) = parts.next() else { break };
                    rest = part;
                }
                let piece;
                (piece, rest) = rest.split_at(rest.len().min(BLOCK_BYTES - self.block.len()));
                self.block.extend_from_slice(piece);
            }

            if self.block.is_empty() {
                return true;
            }
            done += self.block.len();
            // Give up unless the output so far is at least an eighth smaller than the input.
            if self.append_block(codec, into).is_none() || into.len() > done - done / SAVING_MIN {
                return false;
            }
        }
    }

    /// Appends the compressed block to `into`. `None` if the library fails.
    fn append_block(&mut self, codec: u8, into: &mut Vec<u8>) -> Option<()> {
        let start = into.len() + size_of::<u16>();
        // If Zstandard needs more room than LZ4 ever does, the block has not shrunk anyway.
        into.resize(start + lz4::get_maximum_output_size(self.block.len()), 0);
        let (head, room) = into.split_at_mut(start);
        let len = match codec {
            LZ4 => lz4::compress_into_with_table(&self.block, room, &mut self.lz4).ok()?,
            _ => self.zstd.compress(&self.block, room)?,
        };
        *head.last_chunk_mut()? = u16::try_from(len).ok()?.to_le_bytes();
        into.truncate(start + len);
        Some(())
    }

    /// Replaces the contents of `into` by the value that was compressed to `stored`, and has `len_max` bytes at most.
    ///
    /// # Errors
    /// When `stored` is cut off, names an unknown codec, or has a block that the library refuses. The text goes into the
    /// client's error.
    pub(super) fn decompress(
        &mut self,
        stored: &[u8],
        len_max: usize,
        into: &mut Vec<u8>,
    ) -> Result<(), String> {
        const CUT: &str = "it is cut off";
        let (&codec, mut rest) = stored.split_first().ok_or(CUT)?;
        into.resize(len_max, 0);

        // Each block has its compressed length before it, in two bytes.
        let mut done = 0;
        while !rest.is_empty() {
            let (len, after) = rest.split_first_chunk().ok_or(CUT)?;
            let len = usize::from(u16::from_le_bytes(*len));
            let block;
            (block, rest) = after.split_at_checked(len).ok_or(CUT)?;
            let room = &mut into[done..len_max.min(done + BLOCK_BYTES)];
            done += match codec {
                LZ4 => lz4::decompress_into(block, room).map_err(|why| why.to_string())?,
                ZSTD => self.zstd.decompress(block, room)?,
                _ => return Err(format!("there is no codec {codec}")),
            };
        }
        into.truncate(done);
        Ok(())
    }

    /// The bytes that grow with the length of the values.
    pub(super) fn memory(&self) -> usize {
        self.block.capacity()
    }
}

#[cfg(feature = "zstd")]
mod zstandard {
    use std::fmt;
    use zstd::zstd_safe::{CCtx, DCtx, get_error_name};

    /// Higher levels take longer, and save next to nothing more for values of a few KB.
    const LEVEL: i32 = 1;

    /// Each context is created at its first use.
    #[derive(Default)]
    pub(super) struct Contexts(Option<CCtx<'static>>, Option<DCtx<'static>>);

    impl fmt::Debug for Contexts {
        fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
            out.debug_struct("Contexts").finish_non_exhaustive()
        }
    }

    impl Contexts {
        pub(super) fn compress(&mut self, block: &[u8], into: &mut [u8]) -> Option<usize> {
            let context = self.0.get_or_insert_default();
            context.compress(into, block, LEVEL).ok()
        }

        pub(super) fn decompress(&mut self, block: &[u8], into: &mut [u8]) -> Result<usize, &str> {
            let context = self.1.get_or_insert_default();
            context.decompress(into, block).map_err(get_error_name)
        }
    }
}

/// Without the feature `zstd`, the directive refuses this codec, so only damaged bytes can name it.
#[cfg(not(feature = "zstd"))]
mod zstandard {
    #[derive(Debug, Default)]
    pub(super) struct Contexts {}

    impl Contexts {
        pub(super) fn compress(&mut self, _: &[u8], _: &mut [u8]) -> Option<usize> {
            None
        }

        pub(super) fn decompress(&mut self, _: &[u8], _: &mut [u8]) -> Result<usize, &str> {
            Err(crate::compression::NO_ZSTD)
        }
    }
}
