//! Parses the replies of other servers, in RESP2 and RESP3.
//!
//! [`ValueReader`] keeps the received bytes and the incomplete arrays. It remembers its position in an
//! incomplete value, so that it reads each byte once, no matter in how many pieces a reply arrives.
//! Invariants: it never allocates memory only because of a stated length. The size and the nesting depth of a
//! reply are limited.
//! Source: the RESP3 specification. Streamed strings and collections are not supported.

use dovetail_base::number::{parse_double, parse_i64};
use memchr::memchr;
use std::fmt;

/// The largest nesting depth of arrays.
const DEPTH_MAX: usize = 32;
/// The longest line, in bytes.
const LINE_BYTES_MAX: usize = 64 * 1024;

/// A reply.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// `+OK`.
    Status(Vec<u8>),
    /// The text of an error, without the `-`.
    Error(Vec<u8>),
    /// `:1`.
    Integer(i64),
    /// A bulk string, or a verbatim string without its format.
    Bulk(Vec<u8>),
    /// Null, in any form of RESP2 or RESP3.
    Null,
    /// `#t` or `#f`.
    Bool(bool),
    /// `,1.5`.
    Double(f64),
    /// The digits of a number of any size.
    BigNumber(Vec<u8>),
    /// An array.
    Array(Vec<Self>),
    /// A set.
    Set(Vec<Self>),
    /// A map: each key, followed by its value.
    Map(Vec<Self>),
    /// A push message, which is not the reply to a request.
    Push(Vec<Self>),
}

/// Why received bytes are not a valid reply. The connection must be closed then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadReply {
    /// A value starts with this unknown byte.
    Kind(u8),
    /// A line or a string has no correct line end.
    Ending,
    /// A number or a length is invalid.
    Number,
    /// Arrays are nested too deeply.
    Depth,
    /// The reply is longer than the limit.
    Size,
}

impl fmt::Display for BadReply {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kind(byte) => write!(
                out,
                "a reply starts with the unknown type '{}'",
                char::from(*byte).escape_default()
            ),
            Self::Ending => out.write_str("a reply has no correct line end"),
            Self::Number => out.write_str("a reply has an invalid number"),
            Self::Depth => out.write_str("a reply is nested too deeply"),
            Self::Size => out.write_str("a reply is too long"),
        }
    }
}

impl std::error::Error for BadReply {}

/// Makes the value of a collection from its elements. `None` for a RESP3 attribute (metadata about the next value),
/// which the reader discards.
type Shape = Option<fn(Vec<Value>) -> Value>;

/// An array, map or other collection whose elements have not all arrived yet.
#[derive(Debug)]
struct Open {
    shape: Shape,
    left: u64,
    items: Vec<Value>,
}

/// The type of a string with a length prefix: bulk string, bulk error or verbatim string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Text {
    Bulk,
    Error,
    Verbatim,
}

/// The result of parsing one line or one string.
enum Element {
    Leaf(Value),
    Open(Shape, u64),
    Text(Text, usize),
}

/// Parses the replies on one connection.
#[derive(Debug)]
pub struct ValueReader {
    bytes: Vec<u8>,
    /// The offset of the first byte in `bytes` that is not parsed yet.
    at: usize,
    /// The number of unread bytes that were already searched for a line end.
    searched: usize,
    /// The type and length of the next string, if its header line was parsed but its body was not.
    awaited: Option<(Text, usize)>,
    /// The incomplete collections, the outermost first.
    open: Vec<Open>,
    /// The number of bytes of the incomplete value that were parsed already.
    taken: usize,
    bytes_max: usize,
}

impl ValueReader {
    /// A reader that accepts values of up to `bytes_max` bytes.
    #[must_use]
    pub const fn new(bytes_max: usize) -> Self {
        Self {
            bytes: Vec::new(),
            at: 0,
            searched: 0,
            awaited: None,
            open: Vec::new(),
            taken: 0,
            bytes_max,
        }
    }

    /// Adds received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.drain(..self.at);
        self.at = 0;
        self.bytes.extend_from_slice(bytes);
    }

    /// Whether the reader holds no unparsed bytes and no incomplete reply.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.at == self.bytes.len() && self.awaited.is_none() && self.open.is_empty()
    }

    /// The next complete value; `None` if more bytes are necessary.
    ///
    /// # Errors
    /// When the bytes are not a valid reply. All later bytes are unusable as well.
    pub fn pull(&mut self) -> Result<Option<Value>, BadReply> {
        loop {
            let element = match self.awaited {
                Some((text, len)) => self.text(text, len)?,
                None => self.line()?,
            };
            let Some(element) = element else {
                // `taken` counts the bytes of the incomplete value that were parsed already.
                if self.taken + (self.bytes.len() - self.at) > self.bytes_max {
                    return Err(BadReply::Size);
                }
                return Ok(None);
            };

            // An element may complete the aggregates around it. Only a complete outermost value is returned.
            let value = match element {
                Element::Leaf(value) => self.position(Some(value)),
                Element::Open(shape, 0) => self.position(shape.map(|close| close(Vec::new()))),
                Element::Open(shape, left) => {
                    self.begin(shape, left)?;
                    None
                }
                Element::Text(text, len) => {
                    self.awaited = Some((text, len));
                    None
                }
            };

            if value.is_some() {
                debug_assert!(
                    self.open.is_empty() && self.awaited.is_none(),
                    "a complete value leaves nothing open"
                );
                self.taken = 0;
                return Ok(value);
            }
            if self.taken > self.bytes_max {
                return Err(BadReply::Size);
            }
        }
    }

    fn begin(&mut self, shape: Shape, left: u64) -> Result<(), BadReply> {
        if self.open.len() == DEPTH_MAX {
            return Err(BadReply::Depth);
        }
        debug_assert!(left > 0, "an empty collection is complete");
        let items = Vec::new();
        self.open.push(Open { shape, left, items });
        Ok(())
    }

    /// Adds a value to the innermost incomplete collection. Returns the outermost value if it is complete
    /// then.
    fn position(&mut self, mut value: Option<Value>) -> Option<Value> {
        while let Some(complete) = value.take() {
            let Some(open) = self.open.last_mut() else {
                return Some(complete);
            };
            open.items.push(complete);
            open.left -= 1;
            if open.left == 0
                && let Some(Open { shape, items, .. }) = self.open.pop()
            {
                value = shape.map(|close| close(items));
            }
        }
        None
    }

    /// Parses the next line, if it is complete.
    fn line(&mut self) -> Result<Option<Element>, BadReply> {
        let unread = &self.bytes[self.at..];
        let Some(end) = memchr(b'\n', &unread[self.searched..]) else {
            self.searched = unread.len();
            if self.searched > LINE_BYTES_MAX {
                return Err(BadReply::Size);
            }
            // Report an unknown type at once: without a line end, the connection would wait forever.
            return match unread.first() {
                Some(&kind) if !b"+-:$*_#,(!=%~>|".contains(&kind) => Err(BadReply::Kind(kind)),
                _ => Ok(None),
            };
        };

        let end = self.searched + end;
        let line = unread[..end].strip_suffix(b"\r").ok_or(BadReply::Ending)?;
        let (&kind, rest) = line.split_first().ok_or(BadReply::Ending)?;
        let element = element(kind, rest)?;

        self.at += end + 1;
        self.taken += end + 1;
        self.searched = 0;
        Ok(Some(element))
    }

    /// Parses the next string, which has `len` bytes, if it is complete.
    fn text(&mut self, text: Text, len: usize) -> Result<Option<Element>, BadReply> {
        debug_assert_eq!(self.searched, 0, "a string is not searched for a line end");
        let unread = &self.bytes[self.at..];
        let whole = len.checked_add(2).ok_or(BadReply::Number)?;
        if whole > self.bytes_max {
            return Err(BadReply::Size);
        }

        let Some(body) = unread.get(..whole) else {
            return Ok(None);
        };
        let body = body.strip_suffix(b"\r\n").ok_or(BadReply::Ending)?;
        let value = match text {
            Text::Bulk => Value::Bulk(body.to_vec()),
            Text::Error => Value::Error(body.to_vec()),
            // Skip the prefix of a verbatim string, such as `txt:`.
            Text::Verbatim => Value::Bulk(body.get(4..).ok_or(BadReply::Ending)?.to_vec()),
        };

        self.at += whole;
        self.taken += whole;
        self.awaited = None;
        Ok(Some(Element::Leaf(value)))
    }
}

/// Parses a line, given as its first byte and the rest.
fn element(kind: u8, rest: &[u8]) -> Result<Element, BadReply> {
    let leaf = |value| Ok(Element::Leaf(value));
    let text = |text| {
        Ok(match length(rest)? {
            Some(len) => Element::Text(text, usize::try_from(len).map_err(|_| BadReply::Number)?),
            None => Element::Leaf(Value::Null),
        })
    };
    let open = |shape: Shape, values_per_entry: u64| {
        Ok(match length(rest)? {
            Some(count) => {
                let values = count
                    .checked_mul(values_per_entry)
                    .ok_or(BadReply::Number)?;
                Element::Open(shape, values)
            }
            None => Element::Leaf(Value::Null),
        })
    };

    match kind {
        b'+' => leaf(Value::Status(rest.to_vec())),
        b'-' => leaf(Value::Error(rest.to_vec())),
        b':' => leaf(Value::Integer(parse_i64(rest).ok_or(BadReply::Number)?)),
        b'$' => text(Text::Bulk),
        b'!' => text(Text::Error),
        b'=' => text(Text::Verbatim),
        b'*' => open(Some(Value::Array), 1),
        b'~' => open(Some(Value::Set), 1),
        b'%' => open(Some(Value::Map), 2),
        b'>' => open(Some(Value::Push), 1),
        // A RESP3 attribute has no shape: it is parsed and discarded.
        b'|' => open(None, 2),
        b'_' if rest.is_empty() => leaf(Value::Null),
        b'#' if matches!(rest, b"t" | b"f") => leaf(Value::Bool(rest == b"t")),
        b',' => leaf(Value::Double(double(rest).ok_or(BadReply::Number)?)),
        b'(' => leaf(Value::BigNumber(rest.to_vec())),
        b'_' | b'#' => Err(BadReply::Ending),
        _ => Err(BadReply::Kind(kind)),
    }
}

/// Parses a length; `None` for -1, which means null.
fn length(arg: &[u8]) -> Result<Option<u64>, BadReply> {
    match parse_i64(arg) {
        Some(-1) => Ok(None),
        Some(len) => u64::try_from(len).map(Some).map_err(|_| BadReply::Number),
        None => Err(BadReply::Number),
    }
}

fn double(arg: &[u8]) -> Option<f64> {
    if matches!(arg, b"nan" | b"-nan") {
        return Some(f64::NAN);
    }
    parse_double(arg)
}

#[cfg(test)]
mod tests;
