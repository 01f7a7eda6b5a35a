//! The packed bucket of [`PackedTable`](super::PackedTable): all its elements in one allocation without gaps.
//!
//! An element is a byte of the hash, the field, and in a hash also the value. A field or value is a length of
//! one or two bytes and the text. If it is longer than [`INLINE_MAX`], it is a marker byte and the index of a
//! long string.

use super::Shape;
use crate::long_strings::LongStrings;
use crate::mover::Mover;

/// The largest field or value that is stored in the block, in bytes. In a block, a long one costs a cache miss for
/// each lookup that skips it, and is copied by each insertion. Outside, it needs about 20 bytes more: 5% of this size.
pub(super) const INLINE_MAX: usize = 384;

/// A first byte of this value or more starts a two-byte length, and holds the upper bits of that length.
const TWO_BYTES: u8 = 0xf0;
/// The marker byte that precedes the index of a long string.
const LONG: u8 = 0xff;
/// Lengths below this have one byte.
const ONE_BYTE_END: usize = TWO_BYTES as usize;

/// The position of a field or value in a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    start: usize,
    pub(super) end: usize,
    is_long: bool,
}

impl Part {
    #[inline(always)]
    fn at(block: &[u8], at: usize) -> Self {
        let first = block[at];
        let (start, len) = match first {
            ..TWO_BYTES => (at + 1, usize::from(first)),
            TWO_BYTES..LONG => {
                std::hint::cold_path();
                let high = usize::from(first - TWO_BYTES) << 8;
                (at + 2, high | usize::from(block[at + 1]))
            }
            LONG => {
                std::hint::cold_path();
                (at + 1, LongStrings::INDEX_BYTES)
            }
        };
        Self {
            start,
            end: start + len,
            is_long: first == LONG,
        }
    }

    const fn empty(at: usize) -> Self {
        Self {
            start: at,
            end: at,
            is_long: false,
        }
    }

    /// The index in `LongStrings`, if this field or value is stored outside the block.
    pub(super) fn long_string(self, block: &[u8]) -> Option<u32> {
        if !self.is_long {
            return None;
        }
        let bytes = block[self.start..self.end].try_into();
        Some(u32::from_le_bytes(bytes.expect("an index has four bytes")))
    }

    #[inline]
    pub(super) fn bytes<'a>(self, block: &'a [u8], longs: &'a LongStrings) -> &'a [u8] {
        match self.long_string(block) {
            Some(index) => longs.get(index),
            None => &block[self.start..self.end],
        }
    }
}

/// The position of an element in a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct Element {
    pub(super) start: usize,
    pub(super) field: Part,
    pub(super) value: Part,
}

impl Element {
    #[inline(always)]
    pub(super) fn at(block: &[u8], start: usize, shape: Shape) -> Self {
        let field = Part::at(block, start + 1);
        let value = match shape {
            Shape::Members => Part::empty(field.end),
            Shape::Pairs => Part::at(block, field.end),
        };
        Self {
            start,
            field,
            value,
        }
    }

    pub(super) const fn end(&self) -> usize {
        self.value.end
    }
}

/// A field or value as a block stores it.
#[derive(Clone, Copy, Debug)]
pub(super) enum PackedString<'a> {
    Inline(&'a [u8]),
    Long(u32),
}

impl<'a> PackedString<'a> {
    /// Prepares `bytes` for a block. Adds them to `longs` if they are too long.
    pub(super) fn new(bytes: &'a [u8], longs: &mut LongStrings) -> Self {
        if bytes.len() <= INLINE_MAX {
            Self::Inline(bytes)
        } else {
            Self::Long(longs.add(bytes))
        }
    }

    pub(super) const fn size(self) -> usize {
        match self {
            Self::Inline(bytes) if bytes.len() < ONE_BYTE_END => 1 + bytes.len(),
            Self::Inline(bytes) => 2 + bytes.len(),
            Self::Long(_) => 1 + LongStrings::INDEX_BYTES,
        }
    }

    /// Writes the string to the beginning of `to` and returns the rest of `to`.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "lengths are split into bytes"
    )]
    pub(super) fn write(self, to: &mut [u8]) -> &mut [u8] {
        let (to, rest) = to.split_at_mut(self.size());
        match self {
            Self::Inline(bytes) => {
                let len = bytes.len();
                debug_assert!(len <= INLINE_MAX, "the length fits into two bytes");
                let (head, body) = to.split_at_mut(to.len() - len);
                match head {
                    [high, low] => (*high, *low) = (TWO_BYTES + (len >> 8) as u8, len as u8),
                    _ => head[0] = len as u8,
                }
                body.copy_from_slice(bytes);
            }
            Self::Long(index) => {
                to[0] = LONG;
                to[1..].copy_from_slice(&index.to_le_bytes());
            }
        }
        rest
    }
}

/// A packed bucket.
#[derive(Clone, Debug, Default)]
pub(super) struct Block(Box<[u8]>);

impl Block {
    pub(super) fn new(bytes: Vec<u8>) -> Self {
        Self(bytes.into_boxed_slice())
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }

    #[inline]
    pub(super) fn elements(&self, shape: Shape) -> Elements<'_> {
        Elements {
            block: &self.0,
            at: 0,
            shape,
        }
    }

    /// Replaces the bytes `start..end` by a gap that is `to` bytes long, and returns the gap for the caller to fill.
    pub(super) fn splice(&mut self, start: usize, end: usize, to: usize) -> &mut [u8] {
        // A block is small, so a copy is quicker than the allocator's `realloc`.
        let mut bytes = Vec::with_capacity(self.0.len() - (end - start) + to);
        bytes.extend_from_slice(&self.0[..start]);
        bytes.resize(start + to, 0);
        bytes.extend_from_slice(&self.0[end..]);

        self.0 = bytes.into_boxed_slice();
        &mut self.0[start..start + to]
    }

    /// Moves the elements for which `moves` returns true to a new block.
    pub(super) fn split(&mut self, shape: Shape, moves: impl Fn(&[u8], Element) -> bool) -> Self {
        let mut bytes = std::mem::take(&mut self.0).into_vec();
        let mut moved = Vec::with_capacity(bytes.len());

        let mut at = 0;
        let mut kept = 0;
        while at < bytes.len() {
            let element = Element::at(&bytes, at, shape);
            let end = element.end();
            if moves(&bytes, element) {
                moved.extend_from_slice(&bytes[at..end]);
            } else {
                bytes.copy_within(at..end, kept);
                kept += end - at;
            }
            at = end;
        }

        debug_assert_eq!(
            kept + moved.len(),
            bytes.len(),
            "a split keeps all elements"
        );
        bytes.truncate(kept);
        self.0 = bytes.into_boxed_slice();
        Self::new(moved)
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        mover.slice(&mut self.0);
    }
}

/// The elements of a block, in order.
#[derive(Clone, Debug)]
pub(super) struct Elements<'a> {
    block: &'a [u8],
    at: usize,
    shape: Shape,
}

impl Iterator for Elements<'_> {
    type Item = Element;

    #[inline(always)]
    fn next(&mut self) -> Option<Element> {
        if self.at >= self.block.len() {
            return None;
        }
        let element = Element::at(self.block, self.at, self.shape);
        self.at = element.end();
        debug_assert!(self.at <= self.block.len(), "an element ends in its block");
        Some(element)
    }
}
