//! Reads numbers, lengths and strings from a source through a buffer, and computes the checksum.
//!
//! Invariant: a false length in the input cannot cause a huge allocation. The buffer of a long string grows only as
//! its bytes arrive, and the decompressed length is limited by the compressed length.

use super::error::{RdbErrorKind, StepResult};
use crate::value::string::INLINE_BYTES_MAX;
use bytes::Bytes;
use dovetail_base::crc64::Crc64;
use dovetail_base::lzf;
use dovetail_base::number::Digits;
use dovetail_memory::listpack::{Form, foreign};
use std::borrow::Cow;
use std::convert::Infallible;
use std::ops::Range;

/// Where a reader gets its bytes.
///
/// ```
/// use dovetail_dataset::rdb::Source;
/// use std::io::{self, Read};
///
/// /// Reads an RDB file from a file, a socket or a decompressor.
/// struct FromReader<R>(R);
///
/// impl<R: Read> Source for FromReader<R> {
///     type Error = io::Error;
///
///     fn fill(&mut self, into: &mut [u8]) -> io::Result<usize> {
///         self.0.read(into)
///     }
/// }
///
/// let mut source = FromReader(b"REDIS0009".as_slice());
/// let mut magic = [0; 5];
/// assert_eq!(source.fill(&mut magic)?, 5);
/// assert_eq!(&magic, b"REDIS");
/// # Ok::<(), io::Error>(())
/// ```
pub trait Source {
    /// The error of the source.
    type Error: std::fmt::Debug;

    /// Writes the next bytes to the beginning of `into`, which is not empty, and returns their number. 0 is
    /// the end of the data.
    ///
    /// # Errors
    /// Any error of the source. The reader does not call it again after an error.
    fn fill(&mut self, into: &mut [u8]) -> Result<usize, Self::Error>;
}

impl Source for &[u8] {
    type Error = Infallible;

    fn fill(&mut self, into: &mut [u8]) -> Result<usize, Self::Error> {
        let len = self.len().min(into.len());
        let (now, later) = self.split_at(len);
        into[..len].copy_from_slice(now);
        *self = later;
        Ok(len)
    }
}

impl Source for Bytes {
    type Error = Infallible;

    fn fill(&mut self, into: &mut [u8]) -> Result<usize, Self::Error> {
        let len = self.len().min(into.len());
        into[..len].copy_from_slice(&self.split_to(len));
        Ok(len)
    }
}

/// Size of the input buffer. Strings up to this length are read in place, without a copy.
const BUFFER_BYTES: usize = 64 << 10;
/// The minimum size of the input buffer, used when the whole input is very short.
const BUFFER_BYTES_MIN: usize = 16;
/// The size of the first allocation for a long string.
const ROOM_BYTES: usize = 1 << 20;
/// A check leaves strings that are longer than this to the checksum, because the old dataset is still in memory.
pub(super) const CHECKED_BYTES_MAX: u64 = 1 << 20;

const _: () = assert!(
    BUFFER_BYTES <= ROOM_BYTES,
    "a string that does not fit into the buffer needs at least as much memory"
);

/// The prefix of a string or number in a snapshot: either a length, or the code of a special encoding.
enum Prefix {
    Length(u64),
    Encoding(u8),
}

/// What the contents of a string mean for the validity of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contents {
    /// They are parsed or compared.
    Needed,
    /// Any bytes are valid.
    Arbitrary,
    /// A module parses them.
    OfModule,
}

/// The field of [`Buffered`] that holds the string which was just read.
#[derive(Clone)]
enum Location {
    Digits,
    Buffer(Range<usize>),
    Scratch,
}

/// A source with a buffer and a checksum.
#[derive(Debug)]
pub(super) struct Buffered<S: ?Sized> {
    buffer: Box<[u8]>,
    /// Position of the next byte in the buffer.
    at: usize,
    /// The position in the buffer up to which it is filled.
    end: usize,
    /// The position in the buffer up to which the bytes have been added to the checksum.
    checksummed: usize,
    /// Offset of the buffer's first byte in the source.
    base: u64,
    crc: Option<Crc64>,
    /// The last string that was compressed, or too long for the buffer. Each gets a block of its own size, which a value
    /// can keep.
    scratch: Vec<u8>,
    /// The last string that was encoded as an integer.
    digits: Digits,
    /// Offset of the element that is being read, for errors.
    pub(super) element_offset: u64,
    /// The bytes by which compressed strings may still be longer than their compressed form. Only the payload of a
    /// client has this limit.
    pub(super) expansion_left: Option<u64>,
    /// The form of the listpacks so far, if one of them has shown it.
    pub(super) listpack_form: Option<Form>,
    /// Set if the data are only being validated. Long values, and the elements of a large collection, are then not kept.
    pub(super) is_check: bool,
    /// A check leaves module values that take more bytes of the file than this to the checksum.
    pub(super) module_bytes_max: u64,
    /// The offset after the last string that a check has skipped.
    skipped_until: u64,
    pub(super) source: S,
}

/// A [`Buffered`] source of any type. All code that decodes uses this type, so that it is compiled only once. The
/// source is called only to fill the buffer.
pub(super) type Input<'s> = Buffered<dyn Source<Error = Infallible> + 's>;

impl<S> Buffered<S> {
    /// Reads a whole snapshot. `crc`: `None` computes no checksum.
    pub(super) fn new(source: S, crc: Option<Crc64>) -> Self {
        Self {
            crc,
            ..Self::of_known_len(source, BUFFER_BYTES)
        }
    }

    /// Reads `len` bytes without a checksum. A short input gets a small buffer.
    pub(super) fn of_known_len(source: S, len: usize) -> Self {
        Self {
            buffer: vec![0; len.clamp(BUFFER_BYTES_MIN, BUFFER_BYTES)].into_boxed_slice(),
            at: 0,
            end: 0,
            checksummed: 0,
            base: 0,
            crc: None,
            scratch: Vec::new(),
            digits: Digits::of(0),
            element_offset: 0,
            expansion_left: None,
            listpack_form: None,
            is_check: false,
            module_bytes_max: CHECKED_BYTES_MAX,
            skipped_until: 0,
            source,
        }
    }
}

impl<S: ?Sized> Buffered<S> {
    /// Offset of the next byte.
    #[inline]
    pub(super) fn offset(&self) -> u64 {
        self.base + self.at as u64
    }

    /// The buffered bytes that have not been read.
    pub(super) fn unread(&self) -> &[u8] {
        &self.buffer[self.at..self.end]
    }
}

impl Input<'_> {
    /// Adds the bytes that were read since the last call to the checksum.
    fn update_checksum(&mut self) {
        debug_assert!(
            self.checksummed <= self.at && self.at <= self.end,
            "the positions in the buffer are in order"
        );
        if let Some(crc) = &mut self.crc {
            crc.update(&self.buffer[self.checksummed..self.at]);
        }
        self.checksummed = self.at;
    }

    /// The checksum of all bytes that have been read.
    pub(super) fn checksum(&mut self) -> Option<u64> {
        self.update_checksum();
        self.crc.as_ref().map(Crc64::value)
    }

    /// Makes sure that the next `len` bytes are in the buffer. `len` is at most the size of the buffer.
    #[inline]
    fn ensure_buffered(&mut self, len: usize) -> StepResult<()> {
        if self.end - self.at >= len {
            return Ok(());
        }
        self.refill(len)
    }

    /// Moves the unread bytes to the front of the buffer, and reads until it has at least `len`.
    #[cold]
    fn refill(&mut self, len: usize) -> StepResult<()> {
        debug_assert!(
            len <= self.buffer.len(),
            "{len} bytes do not fit into the buffer: the data would seem to be truncated"
        );

        self.update_checksum();
        self.buffer.copy_within(self.at..self.end, 0);
        self.base += self.at as u64;
        self.end -= self.at;
        self.at = 0;
        self.checksummed = 0;

        while self.end < len {
            let Ok(got) = self.source.fill(&mut self.buffer[self.end..]);
            if got == 0 {
                return Err(RdbErrorKind::Truncated);
            }
            self.end += got;
            debug_assert!(
                self.end <= self.buffer.len(),
                "the source reports more bytes than it was asked for"
            );
        }
        Ok(())
    }

    /// Returns the next byte without consuming it.
    #[inline]
    pub(super) fn peek(&mut self) -> StepResult<u8> {
        self.element_offset = self.offset();
        self.ensure_buffered(1)?;
        Ok(self.buffer[self.at])
    }

    /// Consumes the byte that [`Self::peek`] returned.
    #[inline]
    pub(super) fn skip_byte(&mut self) {
        debug_assert!(self.at < self.end, "no byte was peeked at");
        self.at += 1;
    }

    #[inline]
    pub(super) fn byte(&mut self) -> StepResult<u8> {
        let byte = self.peek()?;
        self.at += 1;
        Ok(byte)
    }

    #[inline]
    pub(super) fn array<const N: usize>(&mut self) -> StepResult<[u8; N]> {
        const { assert!(N <= BUFFER_BYTES_MIN, "the array fits into any buffer") }
        self.element_offset = self.offset();
        self.ensure_buffered(N)?;
        let array = *self.buffer[self.at..]
            .first_chunk()
            .ok_or(RdbErrorKind::Truncated)?;
        self.at += N;
        Ok(array)
    }

    #[inline]
    fn prefix(&mut self) -> StepResult<Prefix> {
        let first = self.byte()?;
        Ok(Prefix::Length(match first >> 6 {
            0 => first.into(),
            1 => u64::from(first & 0x3f) << 8 | u64::from(self.byte()?),
            2 => self.long_length(first)?,
            _ => return Ok(Prefix::Encoding(first & 0x3f)),
        }))
    }

    fn long_length(&mut self, first: u8) -> StepResult<u64> {
        match first {
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => Ok(u64::from_be_bytes(self.array()?)),
            _ => Err(RdbErrorKind::Length),
        }
    }

    /// Reads a length, a count or another unsigned number.
    #[inline]
    pub(super) fn length(&mut self) -> StepResult<u64> {
        match self.prefix()? {
            Prefix::Length(length) => Ok(length),
            Prefix::Encoding(_) => Err(RdbErrorKind::Length),
        }
    }

    /// Reads a string in any of its encodings.
    #[inline]
    pub(super) fn string(&mut self) -> StepResult<&[u8]> {
        let location = self.locate_string(Contents::Needed)?;
        Ok(self.bytes(location))
    }

    /// Like [`Self::string`], for a value in which any bytes are valid. A check gets an empty string in place of a long one.
    #[inline]
    pub(super) fn value(&mut self) -> StepResult<&[u8]> {
        let location = self.locate_string(Contents::Arbitrary)?;
        Ok(self.bytes(location))
    }

    /// Like [`Self::value`], but gives away the scratch buffer if that holds a long string. The caller can then keep
    /// the string without a copy.
    #[inline]
    pub(super) fn value_to_keep(&mut self) -> StepResult<Cow<'_, [u8]>> {
        self.keep_string(Contents::Arbitrary)
    }

    /// Like [`Self::value_to_keep`], for an item of a module value.
    pub(super) fn item_to_keep(&mut self) -> StepResult<Cow<'_, [u8]>> {
        self.keep_string(Contents::OfModule)
    }

    #[inline]
    fn keep_string(&mut self, contents: Contents) -> StepResult<Cow<'_, [u8]>> {
        Ok(match self.locate_string(contents)? {
            Location::Scratch if self.scratch.len() > INLINE_BYTES_MAX => {
                Cow::Owned(std::mem::take(&mut self.scratch))
            }
            location => Cow::Borrowed(self.bytes(location)),
        })
    }

    /// Reads a string that holds a listpack. Checks and removes its total length and its end mark, and converts it to
    /// the current form.
    pub(super) fn listpack(&mut self) -> StepResult<&[u8]> {
        let location = self.locate_string(Contents::Needed)?;
        let form = Form::of(foreign::strip(self.bytes(location.clone()))?);
        self.listpack_form = form.or(self.listpack_form);
        if form == Some(Form::Old) {
            self.scratch = Form::Current.convert(foreign::strip(self.bytes(location))?);
            return Ok(&self.scratch);
        }
        Ok(foreign::strip(self.bytes(location))?)
    }

    #[inline]
    fn locate_string(&mut self, contents: Contents) -> StepResult<Location> {
        let start = self.offset();
        let location = match self.prefix()? {
            Prefix::Length(len) => match usize::try_from(len) {
                Ok(len) if len <= self.buffer.len() => {
                    self.ensure_buffered(len)?;
                    self.at += len;
                    Location::Buffer(self.at - len..self.at)
                }
                _ if self.may_skip(len, contents) => self.skip(len)?,
                _ => {
                    self.scratch = self.read_long(len)?;
                    Location::Scratch
                }
            },
            Prefix::Encoding(form) => self.encoded_string(form, contents)?,
        };
        self.element_offset = start;
        Ok(location)
    }

    fn encoded_string(&mut self, form: u8, contents: Contents) -> StepResult<Location> {
        let number = match form {
            0 => i64::from(i8::from_le_bytes(self.array()?)),
            1 => i64::from(i16::from_le_bytes(self.array()?)),
            2 => i64::from(i32::from_le_bytes(self.array()?)),
            3 => return self.compressed_string(contents),
            _ => return Err(RdbErrorKind::StringEncoding(form)),
        };
        self.digits = Digits::of(number);
        Ok(Location::Digits)
    }

    /// Reads an LZF-compressed string, and expands it into the scratch buffer.
    fn compressed_string(&mut self, contents: Contents) -> StepResult<Location> {
        let packed_len = self.length()?;
        let len = self.length()?;
        if len > lzf::longest_expansion(packed_len) {
            return Err(RdbErrorKind::Compression);
        }
        if self.may_skip(len, contents) {
            return self.skip(packed_len);
        }

        // Charge the growth to the limit for decompression.
        if let Some(left) = &mut self.expansion_left {
            let expansion = len.saturating_sub(packed_len);
            *left = left
                .checked_sub(expansion)
                .ok_or(RdbErrorKind::ExpandsTooFar)?;
        }

        let len = usize::try_from(len).map_err(|_| RdbErrorKind::Compression)?;
        // Free the last string first, because it may be huge.
        self.scratch = Vec::new();
        let text = match usize::try_from(packed_len) {
            Ok(packed_len) if packed_len <= self.buffer.len() => {
                self.ensure_buffered(packed_len)?;
                self.at += packed_len;
                lzf::decompress(&self.buffer[self.at - packed_len..self.at], len)
            }
            _ => self.decompress_long(packed_len, len)?,
        };

        self.scratch = text.ok_or(RdbErrorKind::Compression)?;
        Ok(Location::Scratch)
    }

    /// Decompresses the next `packed_len` bytes as they arrive, so that the string is not in memory in both forms. `None` if they
    /// are not valid, or do not give `len` bytes.
    #[cold]
    fn decompress_long(&mut self, mut packed_len: u64, len: usize) -> StepResult<Option<Vec<u8>>> {
        let mut out = Vec::new();
        let mut filled = 0;
        while packed_len > 0 {
            let left = usize::try_from(packed_len).unwrap_or(usize::MAX);
            let count = left.min(self.buffer.len());
            self.element_offset = self.offset();
            self.ensure_buffered(count)?;

            // The length is not trusted, so `out` grows in steps.
            let room = usize::try_from(lzf::longest_expansion(count as u64)).unwrap_or(usize::MAX);
            let room = len.min(filled + room);
            if room > out.capacity() {
                out.reserve_exact(len.min(room.max(2 * out.len())) - out.len());
            }
            out.resize(room, 0);

            let mut runs = &self.buffer[self.at..self.at + count];
            let kept = if count < left {
                lzf::RUN_BYTES_MAX - 1
            } else {
                0
            };
            let end = lzf::decompress_runs(&mut runs, kept, &mut out, filled);
            let used = count - runs.len();
            // A buffer that is shorter than a run holds the whole input, so the length is wrong.
            let Some(end) = end.filter(|_| used > 0) else {
                return Ok(None);
            };
            filled = end;
            self.at += used;
            packed_len -= used as u64;
        }
        Ok((filled == len).then_some(out))
    }

    fn may_skip(&self, len: u64, contents: Contents) -> bool {
        match contents {
            Contents::Needed => false,
            Contents::Arbitrary => self.is_check && len > CHECKED_BYTES_MAX,
            Contents::OfModule => self.is_check && len > self.module_bytes_max,
        }
    }

    /// Passes over `len` bytes, and returns the location of an empty string.
    #[cold]
    fn skip(&mut self, mut len: u64) -> StepResult<Location> {
        while len > 0 {
            self.element_offset = self.offset();
            self.ensure_buffered(1)?;
            let buffered = self.end - self.at;
            let skipped = usize::try_from(len).map_or(buffered, |len| len.min(buffered));
            self.at += skipped;
            len -= skipped as u64;
        }
        self.skipped_until = self.offset();
        Ok(Location::Buffer(0..0))
    }

    /// Whether this is a check that leaves the value which began at the offset `start` to the checksum.
    pub(super) fn is_too_large_to_check(&self, start: u64) -> bool {
        self.is_check
            && (self.offset() - start > self.module_bytes_max || self.skipped_until > start)
    }

    /// Reads `len` bytes into a new block. Beyond [`ROOM_BYTES`], that grows only as the bytes arrive.
    #[cold]
    fn read_long(&mut self, len: u64) -> StepResult<Vec<u8>> {
        let announced = usize::try_from(len).unwrap_or(usize::MAX);
        self.scratch = Vec::new();
        let mut out = vec![0; announced.min(ROOM_BYTES)];

        let buffered = announced.min(self.end - self.at);
        out[..buffered].copy_from_slice(&self.buffer[self.at..self.at + buffered]);
        self.at += buffered;
        let mut left = len - buffered as u64;

        // Either the string is complete or the buffer is empty now, so the rest goes directly to `out`.
        debug_assert!(
            left == 0 || self.at == self.end,
            "buffered bytes would be skipped"
        );
        self.update_checksum();

        let mut filled = buffered;
        while left > 0 {
            // The length is not trusted, so `out` grows in steps.
            if filled == out.len() {
                let room = usize::try_from(left).unwrap_or(usize::MAX);
                let room = room.min(filled);
                out.reserve_exact(room);
                out.resize(filled + room, 0);
            }
            let Ok(got) = self.source.fill(&mut out[filled..]);
            if got == 0 {
                self.element_offset = self.offset();
                return Err(RdbErrorKind::Truncated);
            }
            if let Some(crc) = &mut self.crc {
                crc.update(&out[filled..filled + got]);
            }
            filled += got;
            self.base += got as u64;
            left -= got as u64;
        }

        debug_assert_eq!(
            filled,
            out.len(),
            "the string ends with bytes that have not arrived"
        );
        Ok(out)
    }

    #[inline]
    fn bytes(&self, location: Location) -> &[u8] {
        match location {
            Location::Digits => self.digits.as_bytes(),
            Location::Buffer(range) => &self.buffer[range],
            Location::Scratch => &self.scratch,
        }
    }
}
