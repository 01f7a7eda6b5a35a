//! The packed encoding of a JSON value: a tag byte, then the content.
//!
//! | tag | value | content |
//! | --- | --- | --- |
//! | `00..=3F` | a string that needs no escapes in JSON text; the tag is its length | UTF-8 |
//! | `40..=BF` | an integer from 0 to 127 | |
//! | `C0`, `C1`, `C2` | null, false, true | |
//! | `C3`, `C4` | a float, an integer above `i64::MAX` | 8 bytes |
//! | `C8..=CF` | any other integer | 1 to 8 bytes |
//! | `D0..=DF` | a longer string, an array or an object: see [`Shape`] | a length of 1, 2 or 8 bytes, then the body |
//!
//! Numbers are little endian. The body of a container is a *run*: its entries, one after the other. The entry of an
//! array is a value; the entry of an object is a name, packed as a string, and a value.
//!
//! Packed bytes never come from outside, so the functions that read them check nothing.

use crate::path::{Node, Number, View};

const SHORT_STRING_MAX: u8 = 0x3f;
const ZERO: u8 = 0x40;
const SMALL_INTEGER_MAX: u8 = 0xbf;
const NULL: u8 = 0xc0;
const FALSE: u8 = 0xc1;
const TRUE: u8 = 0xc2;
const FLOAT: u8 = 0xc3;
const UNSIGNED: u8 = 0xc4;
/// The tag of an integer of one byte. Each further byte adds 1 to the tag.
const SIGNED: u8 = 0xc8;
/// Values with this tag or a higher one have their length after the tag.
const SIZED: u8 = Shape::Plain as u8;
/// The bits of such a tag that tell the width of the length: 0 for one byte, 1 for two, 2 for eight.
const WIDTH_BITS: u8 = 3;

/// The length of the content for each tag that no length follows. With a table, skipping values needs few branches.
const CONTENT_LENGTHS: [u8; SIZED as usize] = {
    let mut lengths = [0; SIZED as usize];
    let mut tag = 0;
    while tag < SIZED {
        lengths[tag as usize] = match tag {
            ..=SHORT_STRING_MAX => tag,
            FLOAT | UNSIGNED => 8,
            SIGNED.. => tag - SIGNED + 1,
            _ => 0,
        };
        tag += 1;
    }
    lengths
};

/// The kinds of values that are stored with the length of their body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Shape {
    /// A string that needs no escapes in JSON text.
    Plain = 0xd0,
    /// A string with a quote, a backslash or a control character. It is stored without escapes, too.
    Special = 0xd4,
    Array = 0xd8,
    Object = 0xdc,
}

impl Shape {
    pub(crate) fn container(is_object: bool) -> Self {
        if is_object { Self::Object } else { Self::Array }
    }
}

/// Returns the length of the tag and length bytes of the value at the start of `bytes`, and the length of its content.
#[inline]
#[expect(clippy::cast_possible_truncation, reason = "the length was a `usize`")]
fn extent(bytes: &[u8]) -> (usize, usize) {
    let tag = bytes[0];
    if tag < SIZED {
        return (1, CONTENT_LENGTHS[usize::from(tag)].into());
    }
    match tag & WIDTH_BITS {
        0 => (2, bytes[1].into()),
        1 => (3, u16::from_le_bytes([bytes[1], bytes[2]]).into()),
        _ => (9, word(&bytes[1..]) as usize),
    }
}

/// Reads the first eight bytes as a number.
#[inline]
fn word(bytes: &[u8]) -> u64 {
    bytes.first_chunk().copied().map_or(0, u64::from_le_bytes)
}

/// Splits `bytes` after their first value.
#[inline]
pub(crate) fn split_value(bytes: &[u8]) -> (&[u8], &[u8]) {
    let (head, content) = extent(bytes);
    bytes.split_at(head + content)
}

/// Returns the UTF-8 of a packed string, or the run of a packed container. `value` must end where the value ends.
#[inline]
pub(crate) fn body(value: &[u8]) -> &[u8] {
    &value[extent(value).0..]
}

/// Returns the shape of a string or container, and `None` for other values.
#[inline]
pub(crate) fn shape(value: &[u8]) -> Option<Shape> {
    match value[0] {
        ..=SHORT_STRING_MAX => Some(Shape::Plain),
        ZERO..SIZED => None,
        tag => Some(match (tag - SIZED) >> 2 {
            0 => Shape::Plain,
            1 => Shape::Special,
            2 => Shape::Array,
            _ => Shape::Object,
        }),
    }
}

/// Returns the type of a packed value, with its content if it is a scalar.
#[inline]
pub(crate) fn view(value: &[u8]) -> View<'_> {
    let number = match value[0] {
        ..=SHORT_STRING_MAX => return View::String(&value[1..]),
        tag @ ZERO..=SMALL_INTEGER_MAX => Number::Signed((tag - ZERO).into()),
        NULL => return View::Null,
        tag @ (FALSE | TRUE) => return View::Bool(tag == TRUE),
        FLOAT => Number::Float(f64::from_bits(word(&value[1..]))),
        UNSIGNED => Number::Unsigned(word(&value[1..])),
        SIGNED..SIZED => {
            // The bytes are little-endian, and the last one is sign-extended.
            let sign = i64::from(value[value.len() - 1].cast_signed() >> 7);
            let append = |number: i64, byte: &u8| number << 8 | i64::from(*byte);
            Number::Signed(value[1..].iter().rev().fold(sign, append))
        }
        _ => {
            return match shape(value) {
                Some(Shape::Array) => View::Array,
                Some(Shape::Object) => View::Object,
                _ => View::String(body(value)),
            };
        }
    };
    View::Number(number)
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    /// The packed name of a member; empty in an array.
    pub(crate) name: &'a [u8],
    pub(crate) value: &'a [u8],
}

/// Returns the UTF-8 of a packed name. An element of an array has no packed name, and gets the empty name.
#[inline]
pub(crate) fn name_text(name: &[u8]) -> &[u8] {
    if name.is_empty() { name } else { body(name) }
}

/// The entries of a run that have not been read yet.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Run<'a> {
    pub(crate) bytes: &'a [u8],
    /// True for the members of an object, false for the elements of an array.
    pub(crate) has_names: bool,
}

impl<'a> Run<'a> {
    #[inline]
    pub(crate) fn elements(bytes: &'a [u8]) -> Self {
        let has_names = false;
        Self { bytes, has_names }
    }

    #[inline]
    pub(crate) fn members(bytes: &'a [u8]) -> Self {
        let has_names = true;
        Self { bytes, has_names }
    }

    /// Returns the entries of a packed container. Any other value has none.
    #[inline]
    pub(crate) fn of(value: &'a [u8]) -> Self {
        match shape(value) {
            Some(shape @ (Shape::Array | Shape::Object)) => Self {
                bytes: body(value),
                has_names: shape == Shape::Object,
            },
            _ => Self::default(),
        }
    }

    /// Skips up to `count` entries, and returns their bytes.
    pub(crate) fn advance(&mut self, count: usize) -> &'a [u8] {
        let all = self.bytes;
        if count >= all.len() {
            return std::mem::take(&mut self.bytes);
        }
        self.take(count).for_each(drop);
        &all[..all.len() - self.bytes.len()]
    }

    /// Returns the position in the run and the packed value of the member `name`.
    pub(crate) fn member(self, name: &[u8]) -> Option<(usize, &'a [u8])> {
        let mut entries = self.enumerate();
        let found = entries.find(|(_, entry)| body(entry.name) == name);
        found.map(|(position, entry)| (position, entry.value))
    }
}

impl<'a> Iterator for Run<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        if self.bytes.is_empty() {
            return None;
        }
        let (name, rest) = if self.has_names {
            split_value(self.bytes)
        } else {
            (&[][..], self.bytes)
        };
        let (value, rest) = split_value(rest);
        self.bytes = rest;
        Some(Entry { name, value })
    }
}

/// Returns the offset of the first byte that needs an escape in JSON text: a quote, a backslash or a control character.
#[inline]
pub(crate) fn find_special(text: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::MAX / 0xff;
    // Sets the top bit of the lowest byte of `word` that is below `limit`. The bits of higher bytes may be wrong.
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word;
    let equal = |word: u64, byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
    let (words, tail) = text.as_chunks::<8>();
    for (index, bytes) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*bytes);
        let found = (below(word, b' ') | equal(word, b'"') | equal(word, b'\\')) & (ONES << 7);
        if found != 0 {
            return Some(index * 8 + found.trailing_zeros() as usize / 8);
        }
    }
    let is_special = |byte: &u8| matches!(byte, ..b' ' | b'"' | b'\\');
    Some(words.len() * 8 + tail.iter().position(is_special)?)
}

pub(crate) fn push_null(out: &mut Vec<u8>) {
    out.push(NULL);
}

pub(crate) fn push_bool(out: &mut Vec<u8>, value: bool) {
    out.push(if value { TRUE } else { FALSE });
}

/// Appends a number in its shortest form.
#[inline]
pub(crate) fn push_number(out: &mut Vec<u8>, number: Number) {
    let (tag, bits, len) = match number {
        Number::Float(value) => (FLOAT, value.to_bits(), 8),
        Number::Unsigned(value) => (UNSIGNED, value, 8),
        Number::Signed(value @ 0..=127) => return out.push(ZERO + value.to_le_bytes()[0]),
        Number::Signed(value) => {
            let spare_bits = (value ^ (value >> 63)).leading_zeros() - 1;
            let len = 8 - (spare_bits / 8).to_le_bytes()[0];
            (SIGNED + len - 1, value.cast_unsigned(), len)
        }
    };
    // A copy of a fixed size is faster than one of the exact size.
    let end = out.len() + 1 + usize::from(len);
    out.push(tag);
    out.extend_from_slice(&bits.to_le_bytes());
    out.truncate(end);
}

/// Returns `value` as a number: [`Number::Unsigned`] only if it does not fit into an `i64`.
pub(crate) fn unsigned(value: u64) -> Number {
    i64::try_from(value).map_or(Number::Unsigned(value), Number::Signed)
}

/// Appends a string. `text` must be valid UTF-8.
pub(crate) fn push_string(out: &mut Vec<u8>, text: &[u8]) {
    if find_special(text).is_none() {
        return push_plain(out, text);
    }
    let start = open(out);
    out.extend_from_slice(text);
    close(out, start, Shape::Special);
}

/// Appends a string in which [`find_special`] finds nothing.
#[inline]
pub(crate) fn push_plain(out: &mut Vec<u8>, text: &[u8]) {
    if let Ok(len @ ..=SHORT_STRING_MAX) = u8::try_from(text.len()) {
        out.push(len);
        return out.extend_from_slice(text);
    }
    let start = open(out);
    out.extend_from_slice(text);
    close(out, start, Shape::Plain);
}

/// Begins a value whose body the caller appends next. Returns its offset, for [`close`].
#[inline]
pub(crate) fn open(out: &mut Vec<u8>) -> usize {
    out.extend_from_slice(&[0; 2]);
    out.len() - 2
}

/// Returns the body that was appended since [`open`] returned `start`.
pub(crate) fn open_body(out: &[u8], start: usize) -> &[u8] {
    &out[start + 2..]
}

/// Ends the value that [`open`] has begun at `start`: writes its tag and its length.
pub(crate) fn close(out: &mut Vec<u8>, start: usize, shape: Shape) {
    let len = out.len() - start - 2;
    let bytes = (len as u64).to_le_bytes();
    let (width_bits, width) = match len {
        ..=0xff => (0, 1),
        0x100..=0xffff => (1, 2),
        _ => (2, 8),
    };
    out[start] = shape as u8 | width_bits;
    out[start + 1] = bytes[0];
    if width > 1 {
        out.splice(start + 2..start + 2, bytes[1..width].iter().copied());
    }
}

pub(crate) fn push_node<'a>(out: &mut Vec<u8>, node: impl Node<'a>) {
    let shape = match node.view() {
        View::Null => return push_null(out),
        View::Bool(value) => return push_bool(out, value),
        View::Number(number) => return push_number(out, number),
        View::String(text) => return push_string(out, text),
        View::Array => Shape::Array,
        View::Object => Shape::Object,
    };
    let start = open(out);
    for (name, child) in node.children() {
        if shape == Shape::Object {
            push_string(out, name);
        }
        push_node(out, child);
    }
    close(out, start, shape);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_take_the_fewest_bytes_and_read_back() {
        let sizes = [(0, 1), (127, 1), (128, 3), (-1, 2), (-128, 2), (-129, 3)];
        let more = [(32_767, 3), (32_768, 4), (i64::MAX, 9), (i64::MIN, 9)];
        for (value, len) in sizes.into_iter().chain(more) {
            let mut out = Vec::new();
            push_number(&mut out, Number::Signed(value));
            assert_eq!(view(&out), View::Number(Number::Signed(value)));
            assert_eq!((out.len(), split_value(&out).0.len()), (len, len));
        }
    }

    #[test]
    fn strings_of_every_width_of_length_read_back() {
        for (len, head) in [(0, 1), (63, 1), (64, 2), (255, 2), (256, 3), (65_536, 9)] {
            let mut out = Vec::new();
            let text = vec![b'x'; len];
            push_string(&mut out, &text);
            assert_eq!((view(&out), out.len()), (View::String(&text), head + len));
        }
    }

    #[test]
    fn special_bytes_are_found_at_every_offset() {
        for byte in 0..=u8::MAX {
            for offset in 0..19 {
                let mut text = [0xa2; 19];
                text[offset] = byte;
                let is_special = byte < 0x20 || byte == b'"' || byte == b'\\';
                assert_eq!(find_special(&text), is_special.then_some(offset));
            }
        }
    }
}
