//! Reads the snapshots that Valkey 9.2 compresses as a whole (`rdbcompression lz4`).
//!
//! Format: [`LZ4_HEADER`], then one LZ4 frame. A frame has a descriptor, blocks that begin with their length, and the
//! length 0. The descriptor says whether a checksum follows each block, and the whole frame.
//! Cost: a few buffers of the size of a block, which is at most 4 MiB.

use super::error::{RdbErrorKind, StepResult};
use super::input::Source;
use bytes::Bytes;
use dovetail_base::lz4;
use std::convert::Infallible;
use std::fmt;
use std::ops::Range;
use xxhash_rust::xxh32::{Xxh32, xxh32};

/// The first bytes of a compressed snapshot, whatever its codec is.
pub const COMPRESSED_MAGIC: &[u8] = b"VCS";
/// The magic, version 1, the codec, a zero, and the kind 1 for a snapshot.
const LZ4_HEADER: &[u8] = b"VCS\x01\x01\x00\x01";
const ZSTD_HEADER: &[u8] = b"VCS\x01\x02\x00\x01";

const FRAME_MAGIC: u32 = 0x184d_2204;
/// The flags of a frame.
const VERSION_1: u8 = 0x40;
const INDEPENDENT_BLOCKS: u8 = 0x20;
const BLOCK_CHECKSUMS: u8 = 0x10;
const CONTENT_SIZE: u8 = 8;
const CONTENT_CHECKSUM: u8 = 4;
const OPTIONS: u8 = INDEPENDENT_BLOCKS | BLOCK_CHECKSUMS | CONTENT_SIZE | CONTENT_CHECKSUM;
/// This bit in the length of a block says that the block is not compressed.
const STORED: u32 = 1 << 31;

const BAD_DESCRIPTOR: RdbErrorKind = RdbErrorKind::Frame("its descriptor is not valid");
const BAD_BLOCK: RdbErrorKind = RdbErrorKind::Frame("a block is not valid");
const BAD_CHECKSUM: RdbErrorKind = RdbErrorKind::Frame("a checksum does not match");

/// The error for a compressed snapshot that begins with `header`, and has reached the decoder unexpanded.
pub(super) fn unsupported(header: &[u8]) -> RdbErrorKind {
    RdbErrorKind::Unsupported(if header.starts_with(ZSTD_HEADER) {
        "snapshots that are compressed with Zstandard; expand the file with `tail -c +8 FILE | zstd -d > plain.rdb`"
    } else {
        "this compressed snapshot; set `rdbcompression yes` and `repl-compression no` on the server that wrote it"
    })
}

/// A source that expands a compressed snapshot, and passes on any other.
#[derive(Debug)]
pub(super) struct Expanding<S> {
    pub(super) file: RawFile<S>,
    state: State,
}

#[derive(Debug)]
enum State {
    AtStart,
    Plain,
    Compressed(Box<Frame>),
    Damaged(RdbErrorKind),
}

impl<S: Source<Error = Infallible>> Expanding<S> {
    pub(super) const fn new(source: S) -> Self {
        let file = RawFile {
            source,
            unread: Bytes::new(),
            offset: 0,
        };
        Self {
            file,
            state: State::AtStart,
        }
    }

    /// The position in the file, if that is compressed.
    pub(super) const fn compressed_offset(&self) -> Option<u64> {
        match self.state {
            State::AtStart | State::Plain => None,
            State::Compressed(_) | State::Damaged(_) => Some(self.file.offset),
        }
    }

    /// Fails if the data has ended early because the frame is damaged.
    pub(super) fn check(&self) -> StepResult<()> {
        match &self.state {
            State::Damaged(why) => Err(why.clone()),
            _ => Ok(()),
        }
    }

    /// Reads the end of the frame, once the snapshot has ended and left `unused` expanded bytes. Returns whether the
    /// frame had checksums.
    pub(super) fn finish(&mut self, unused: usize) -> StepResult<bool> {
        let State::Compressed(frame) = &mut self.state else {
            return Ok(false);
        };
        if unused > 0 || frame.read(&mut self.file, &mut [0])? > 0 {
            return Err(RdbErrorKind::Frame("it goes on after the snapshot"));
        }
        Ok(frame.flags & (BLOCK_CHECKSUMS | CONTENT_CHECKSUM) != 0)
    }

    fn read(&mut self, into: &mut [u8]) -> StepResult<usize> {
        match &mut self.state {
            State::AtStart => self.read_start(into),
            State::Plain => Ok(self.file.read(into)),
            State::Compressed(frame) => frame.read(&mut self.file, into),
            State::Damaged(_) => Ok(0),
        }
    }

    /// The first read, which decides whether the file is compressed.
    fn read_start(&mut self, into: &mut [u8]) -> StepResult<usize> {
        let mut len = 0;
        while len < LZ4_HEADER.len() && LZ4_HEADER.starts_with(&into[..len]) {
            match self.file.read(&mut into[len..]) {
                0 if len > 0 => return Err(RdbErrorKind::NotRdb),
                0 => break,
                got => len += got,
            }
        }
        let Some(rest) = into[..len].strip_prefix(LZ4_HEADER) else {
            self.state = State::Plain;
            return Ok(len);
        };

        self.file.unread = Bytes::copy_from_slice(rest);
        self.file.offset = LZ4_HEADER.len() as u64;
        self.state = State::Compressed(Box::new(Frame::open(&mut self.file)?));
        self.read(into)
    }
}

impl<S: Source<Error = Infallible>> Source for Expanding<S> {
    type Error = Infallible;

    fn fill(&mut self, into: &mut [u8]) -> Result<usize, Infallible> {
        Ok(self.read(into).unwrap_or_else(|why| {
            self.state = State::Damaged(why);
            0
        }))
    }
}

/// The bytes of the file as they are stored.
#[derive(Debug)]
pub(super) struct RawFile<S> {
    pub(super) source: S,
    /// The first read can return more than the header. Later reads take these bytes first.
    pub(super) unread: Bytes,
    offset: u64,
}

impl<S: Source<Error = Infallible>> RawFile<S> {
    fn read(&mut self, into: &mut [u8]) -> usize {
        let Ok(got) = if self.unread.is_empty() {
            self.source.fill(into)
        } else {
            self.unread.fill(into)
        };
        self.offset += got as u64;
        got
    }

    fn bytes(&mut self, len: usize) -> StepResult<Vec<u8>> {
        let mut bytes = vec![0; len];
        self.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn word(&mut self) -> StepResult<u32> {
        let mut bytes = [0; size_of::<u32>()];
        self.read_exact(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }

    fn read_exact(&mut self, mut into: &mut [u8]) -> StepResult<()> {
        while !into.is_empty() {
            match self.read(into) {
                0 => return Err(RdbErrorKind::Truncated),
                got => into = &mut into[got..],
            }
        }
        Ok(())
    }
}

/// An LZ4 frame that is being read.
struct Frame {
    flags: u8,
    block_bytes_max: usize,
    /// The earlier bytes that a match can reach, and then the current block.
    window: Vec<u8>,
    /// The part of `window` that has not been passed on.
    ready: Range<usize>,
    content: Xxh32,
    has_ended: bool,
}

impl fmt::Debug for Frame {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Frame").finish_non_exhaustive()
    }
}

impl Frame {
    fn open(file: &mut RawFile<impl Source<Error = Infallible>>) -> StepResult<Self> {
        let magic = file.word()?;
        let mut descriptor = file.bytes(2)?;
        let (flags, size_code) = (descriptor[0], descriptor[1]);
        if flags & CONTENT_SIZE != 0 {
            descriptor.extend(file.bytes(size_of::<u64>())?);
        }
        let [_, expected, ..] = xxh32(&descriptor, 0).to_le_bytes();
        if magic != FRAME_MAGIC || flags & !OPTIONS != VERSION_1 || file.bytes(1)? != [expected] {
            return Err(BAD_DESCRIPTOR);
        }

        let block_bytes_max = match size_code {
            0x40 => 64 << 10,
            0x50 => 256 << 10,
            0x60 => 1 << 20,
            0x70 => 4 << 20,
            _ => return Err(BAD_DESCRIPTOR),
        };
        Ok(Self {
            flags,
            block_bytes_max,
            window: vec![0; lz4::DISTANCE_MAX + block_bytes_max + lz4::SPARE_BYTES],
            ready: 0..0,
            content: Xxh32::new(0),
            has_ended: false,
        })
    }

    /// Passes on the next expanded bytes. Returns 0 at the end of the frame.
    fn read(
        &mut self,
        file: &mut RawFile<impl Source<Error = Infallible>>,
        into: &mut [u8],
    ) -> StepResult<usize> {
        while self.ready.is_empty() && !self.has_ended {
            self.next_block(file)?;
        }
        let mut ready = &self.window[self.ready.clone()];
        let Ok(len) = Source::fill(&mut ready, into);
        self.ready.start += len;
        Ok(len)
    }

    fn next_block(
        &mut self,
        file: &mut RawFile<impl Source<Error = Infallible>>,
    ) -> StepResult<()> {
        let prefix = file.word()?;
        if prefix == 0 {
            self.has_ended = true;
            if self.flags & CONTENT_CHECKSUM != 0 && file.word()? != self.content.digest() {
                return Err(BAD_CHECKSUM);
            }
            return Ok(());
        }

        let len = (prefix & !STORED) as usize;
        if len > self.block_bytes_max {
            return Err(BAD_BLOCK);
        }
        let block = file.bytes(len)?;
        if self.flags & BLOCK_CHECKSUMS != 0 && file.word()? != xxh32(&block, 0) {
            return Err(BAD_CHECKSUM);
        }

        let start = self.ready.end.min(lz4::DISTANCE_MAX);
        self.window
            .copy_within(self.ready.end - start..self.ready.end, 0);
        let end = if prefix & STORED == 0 {
            let room = start..start + self.block_bytes_max;
            lz4::decode(&block, &mut self.window, room).ok_or(BAD_BLOCK)?
        } else {
            self.window[start..start + len].copy_from_slice(&block);
            start + len
        };
        self.ready = start..end;
        self.content.update(&self.window[start..end]);
        Ok(())
    }
}
