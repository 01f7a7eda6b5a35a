//! Reads version 4 of saved documents: CBOR (RFC 8949), with the typed arrays of RFC 8746.

use super::{TOO_DEEP, push_checked_string};
use crate::document::packed::{self, Shape};
use crate::document::{LOADED_DEPTH_MAX, UniqueNames};
use crate::path::Number;
use crate::text::Narrow;
use dovetail_seam::value_type::Damaged;

// The major types: the upper three bits of the first byte of an item.
const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;
const SIMPLE: u8 = 7;

const TRUNCATED: Damaged = Damaged("the CBOR of a JSON document ends too early");
const NOT_JSON: Damaged = Damaged("the CBOR of a JSON document has an item that JSON lacks");

pub(super) fn read(cbor: &[u8]) -> Result<Vec<u8>, Damaged> {
    let mut reader = Reader {
        rest: cbor,
        out: Vec::new(),
        names: UniqueNames::default(),
    };
    reader.value(0)?;
    match reader.rest {
        [] => Ok(reader.out),
        _ => Err(Damaged("there are bytes after the CBOR of a JSON document")),
    }
}

/// The beginning of an item.
struct Head {
    major: u8,
    /// The lower five bits of the first byte.
    minor: u8,
    /// The number that these bits stand for: a value, a length or a tag.
    argument: u64,
}

struct Reader<'c> {
    rest: &'c [u8],
    out: Vec<u8>,
    names: UniqueNames,
}

impl<'c> Reader<'c> {
    fn take(&mut self, len: u64) -> Result<&'c [u8], Damaged> {
        let len = usize::try_from(len).map_err(|_| TRUNCATED)?;
        self.rest.split_off(..len).ok_or(TRUNCATED)
    }

    fn head(&mut self) -> Result<Head, Damaged> {
        let first = self.take(1)?[0];
        let major = first >> 5;
        let minor = first & 31;
        let argument = match minor {
            ..24 => minor.into(),
            24..28 => big_endian(self.take(1 << (minor - 24))?.iter()),
            _ => return Err(NOT_JSON),
        };
        Ok(Head {
            major,
            minor,
            argument,
        })
    }

    /// Reads the bytes of a string that must have the major type `major`.
    fn string(&mut self, major: u8) -> Result<&'c [u8], Damaged> {
        match self.head()? {
            head if head.major == major => self.take(head.argument),
            _ => Err(NOT_JSON),
        }
    }

    /// Reads a value that is inside `depth` containers.
    fn value(&mut self, depth: usize) -> Result<(), Damaged> {
        let head = self.head()?;
        match (head.major, head.minor) {
            (TEXT, _) => {
                let text = self.take(head.argument)?;
                push_checked_string(&mut self.out, text)?;
            }
            (ARRAY | MAP | TAG, _) if depth == LOADED_DEPTH_MAX => return Err(TOO_DEEP),
            (ARRAY, _) => {
                let start = packed::open(&mut self.out);
                for _ in 0..head.argument {
                    self.value(depth + 1)?;
                }
                packed::close(&mut self.out, start, Shape::Array);
            }
            (MAP, _) => {
                let start = packed::open(&mut self.out);
                for _ in 0..head.argument {
                    let name = self.string(TEXT)?;
                    push_checked_string(&mut self.out, name)?;
                    self.value(depth + 1)?;
                }
                self.names.close_object(&mut self.out, start);
            }
            (TAG, _) => self.typed_array(head.argument)?,
            // The simple values 20, 21 and 22 are false, true and null.
            (SIMPLE, 20 | 21) => packed::push_bool(&mut self.out, head.minor == 21),
            (SIMPLE, 22) => packed::push_null(&mut self.out),
            _ => packed::push_number(&mut self.out, number(&head).ok_or(NOT_JSON)?),
        }
        Ok(())
    }

    /// Reads the byte string after the tag of a typed array.
    fn typed_array(&mut self, tag: u64) -> Result<(), Damaged> {
        // The tags of RFC 8746 for little-endian elements. `width` is the size of one in bytes.
        let (width, element) = match tag {
            64 => (1, Element::Unsigned),
            69..=71 => (1 << (tag - 68), Element::Unsigned),
            72 => (1, Element::Signed),
            77..=79 => (1 << (tag - 76), Element::Signed),
            84 => (2, Element::Narrow(Narrow::F16)),
            85 => (4, Element::Narrow(Narrow::F32)),
            86 => (8, Element::Double),
            // This tag is Redis's own.
            65_536 => (2, Element::Narrow(Narrow::BF16)),
            _ => return Err(NOT_JSON),
        };

        let bytes = self.string(BYTES)?;
        if bytes.len() % width != 0 {
            return Err(TRUNCATED);
        }

        let start = packed::open(&mut self.out);
        for bytes in bytes.chunks_exact(width) {
            let bits = big_endian(bytes.iter().rev());
            let spare = 64 - 8 * width;
            let number = match element {
                Element::Unsigned => Some(packed::unsigned(bits)),
                Element::Signed => Some(Number::Signed((bits << spare).cast_signed() >> spare)),
                Element::Double => double(bits),
                Element::Narrow(format) => exact(format, bits)
                    .and_then(|value| format.shorten(value))
                    .map(Number::Float),
            };
            packed::push_number(&mut self.out, number.ok_or(NOT_JSON)?);
        }
        packed::close(&mut self.out, start, Shape::Array);
        Ok(())
    }
}

#[derive(Clone, Copy)]
enum Element {
    Unsigned,
    Signed,
    Double,
    Narrow(Narrow),
}

/// Returns the number that an item is, or `None` if it is no number that JSON has.
fn number(head: &Head) -> Option<Number> {
    let bits = head.argument;
    match (head.major, head.minor) {
        (UNSIGNED, _) => Some(packed::unsigned(bits)),
        (NEGATIVE, _) => Some(Number::Signed(-1 - i64::try_from(bits).ok()?)),
        // A single float is written in a narrow format only if that loses nothing.
        (SIMPLE, 25) => exact(Narrow::F16, bits).map(Number::Float),
        (SIMPLE, 26) => exact(Narrow::F32, bits).map(Number::Float),
        (SIMPLE, 27) => double(bits),
        _ => None,
    }
}

fn exact(format: Narrow, bits: u64) -> Option<f64> {
    format.exact(u32::try_from(bits).ok()?)
}

fn double(bits: u64) -> Option<Number> {
    let float = f64::from_bits(bits);
    float.is_finite().then_some(Number::Float(float))
}

fn big_endian<'b>(bytes: impl Iterator<Item = &'b u8>) -> u64 {
    bytes.fold(0, |number, byte| number << 8 | u64::from(*byte))
}
