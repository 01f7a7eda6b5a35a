//! The parser of JSON text. Its error messages and their positions are those that clients get from Redis.

use crate::document::UniqueNames;
use crate::document::packed::{self, Shape};
use crate::path::Number;
use std::fmt;

const EOF_IN_VALUE: &str = "EOF while parsing a value";
const EOF_IN_STRING: &str = "EOF while parsing a string";
const EOF_IN_OBJECT: &str = "EOF while parsing an object";
const INVALID_NUMBER: &str = "invalid number";
const INVALID_ESCAPE: &str = "invalid escape";
const LONE_SURROGATE: &str = "lone leading surrogate in hex escape";

/// The value of a JSON text.
#[derive(Debug)]
pub(crate) struct Parsed {
    pub(crate) bytes: Vec<u8>,
    /// The number of levels of arrays and objects; 0 for a scalar.
    pub(crate) depth: usize,
}

/// The reason why a text is not JSON, with the line and column of the last byte that was read.
#[derive(Debug)]
pub(crate) struct ParseError {
    problem: &'static str,
    line: usize,
    column: usize,
}

impl fmt::Display for ParseError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let problem = self.problem;
        let line = self.line;
        let column = self.column;
        write!(out, "{problem} at line {line} column {column}")
    }
}

/// Parses `text`, which may have up to `depth_max` levels of arrays and objects.
pub(crate) fn parse(text: &str, depth_max: usize) -> Result<Parsed, ParseError> {
    parse_value(text, depth_max, TrailingText::Refused)
}

/// Like [`parse`], but ignores what follows the first value.
pub(crate) fn parse_first(text: &str, depth_max: usize) -> Result<Parsed, ParseError> {
    parse_value(text, depth_max, TrailingText::Ignored)
}

/// What the parser does with anything but white space after the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TrailingText {
    Refused,
    Ignored,
}

/// Parses the value at the start of `text`.
fn parse_value(text: &str, depth_max: usize, trailing: TrailingText) -> Result<Parsed, ParseError> {
    let mut parser = Parser {
        text,
        at: 0,
        // A packed value is rarely longer than its text, but packing a number needs nine bytes for a moment.
        out: Vec::with_capacity(text.len() + 16),
        names: UniqueNames::default(),
        depth_max,
        deepest: 0,
    };

    let result = parser.value(0).and_then(|()| match parser.token() {
        Some(_) if trailing == TrailingText::Refused => Err("trailing characters"),
        _ => Ok(()),
    });
    let Err(problem) = result else {
        let bytes = parser.out;
        let depth = parser.deepest;
        return Ok(Parsed { bytes, depth });
    };

    let lines = text.as_bytes()[..parser.at].split(|byte| *byte == b'\n');
    let (line, column) = lines.fold((0, 0), |(count, _), line| (count + 1, line.len()));
    Err(ParseError {
        problem,
        line,
        column,
    })
}

/// The result of one step of the parser. The error is the message without its position.
type ParseResult<T = ()> = Result<T, &'static str>;

struct Parser<'t> {
    text: &'t str,
    /// The offset of the next byte of `text`.
    at: usize,
    out: Vec<u8>,
    names: UniqueNames,
    depth_max: usize,
    /// The highest number of levels so far.
    deepest: usize,
}

impl<'t> Parser<'t> {
    fn rest(&self) -> &'t [u8] {
        &self.text.as_bytes()[self.at..]
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn next_byte(&mut self) -> Option<u8> {
        self.peek().inspect(|_| self.at += 1)
    }

    /// Skips white space, and reads the byte after it.
    #[inline]
    fn token(&mut self) -> Option<u8> {
        loop {
            match self.next_byte()? {
                b' ' | b'\n' | b'\t' | b'\r' => {}
                byte => return Some(byte),
            }
        }
    }

    /// Parses a value that is inside `depth` containers.
    fn value(&mut self, depth: usize) -> ParseResult {
        let first = self.token().ok_or(EOF_IN_VALUE)?;
        self.value_from(first, depth)
    }

    /// Like [`Self::value`], after the byte `first` of the value was read.
    fn value_from(&mut self, first: u8, depth: usize) -> ParseResult {
        match first {
            b'"' => return self.string(),
            b'0'..=b'9' | b'-' => return self.number(first),
            b'[' | b'{' if depth == self.depth_max => return Err("recursion limit exceeded"),
            b'[' => return self.array(depth + 1),
            b'{' => return self.object(depth + 1),
            b'n' => packed::push_null(&mut self.out),
            b't' | b'f' => packed::push_bool(&mut self.out, first == b't'),
            _ => return Err("expected value"),
        }

        // Only the literals get here, and their first letter has been read.
        let rest: &[u8] = match first {
            b'n' => b"ull",
            b't' => b"rue",
            _ => b"alse",
        };
        for expected in rest {
            if self.next_byte().ok_or(EOF_IN_VALUE)? != *expected {
                return Err("expected ident");
            }
        }
        Ok(())
    }

    /// Reads the first byte of the entry after a comma, in a container that ends with the byte `end`.
    fn after_comma(&mut self, end: u8) -> ParseResult<u8> {
        match self.token().ok_or(EOF_IN_VALUE)? {
            byte if byte == end => Err("trailing comma"),
            byte => Ok(byte),
        }
    }

    fn array(&mut self, depth: usize) -> ParseResult {
        const EOF: &str = "EOF while parsing a list";
        self.deepest = self.deepest.max(depth);
        let start = packed::open(&mut self.out);
        let mut first = self.token().ok_or(EOF)?;
        while first != b']' {
            self.value_from(first, depth)?;
            first = match self.token().ok_or(EOF)? {
                b',' => self.after_comma(b']')?,
                b']' => break,
                _ => return Err("expected `,` or `]`"),
            };
        }
        packed::close(&mut self.out, start, Shape::Array);
        Ok(())
    }

    /// Parses an object whose `{` has been read.
    fn object(&mut self, depth: usize) -> ParseResult {
        self.deepest = self.deepest.max(depth);
        let start = packed::open(&mut self.out);

        let mut first = self.token().ok_or(EOF_IN_OBJECT)?;
        while first != b'}' {
            if first != b'"' {
                return Err("key must be a string");
            }
            self.string()?;
            if self.token().ok_or(EOF_IN_OBJECT)? != b':' {
                return Err("expected `:`");
            }
            self.value(depth)?;
            first = match self.token().ok_or(EOF_IN_OBJECT)? {
                b',' => self.after_comma(b'}')?,
                b'}' => break,
                _ => return Err("expected `,` or `}`"),
            };
        }

        self.names.close_object(&mut self.out, start);
        Ok(())
    }

    /// Reads the bytes of a string up to the next quote, backslash or control character, and returns them with that byte.
    #[inline]
    fn plain_bytes(&mut self) -> ParseResult<(&'t [u8], u8)> {
        let rest = self.rest();
        let Some(len) = packed::find_special(rest) else {
            self.at = self.text.len();
            return Err(EOF_IN_STRING);
        };
        self.at += len + 1;
        Ok((&rest[..len], rest[len]))
    }

    /// Parses a string after its opening quote.
    fn string(&mut self) -> ParseResult {
        let (plain, mut special) = self.plain_bytes()?;
        if special == b'"' {
            packed::push_plain(&mut self.out, plain);
            return Ok(());
        }
        let mut text = plain.to_vec();
        while special == b'\\' {
            text.extend_from_slice(self.escape()?.encode_utf8(&mut [0; 4]).as_bytes());
            let plain;
            (plain, special) = self.plain_bytes()?;
            text.extend_from_slice(plain);
        }
        if special != b'"' {
            return Err("control character (\\u0000-\\u001F) found while parsing a string");
        }
        packed::push_string(&mut self.out, &text);
        Ok(())
    }

    /// Parses an escape after its backslash.
    fn escape(&mut self) -> ParseResult<char> {
        Ok(match self.next_byte().ok_or(EOF_IN_STRING)? {
            byte @ (b'"' | b'\\' | b'/') => byte.into(),
            b'b' => '\x08',
            b'f' => '\x0c',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => {
                let mut code = self.hex_digits()?;
                if (0xd800..0xdc00).contains(&code) {
                    code = 0x1_0000 + ((code - 0xd800) << 10) + self.low_surrogate()?;
                }
                char::from_u32(code).ok_or(LONE_SURROGATE)?
            }
            _ => return Err(INVALID_ESCAPE),
        })
    }

    /// Parses the second escape of a surrogate pair, and returns its ten bits.
    fn low_surrogate(&mut self) -> ParseResult<u32> {
        for expected in *b"\\u" {
            if self.next_byte().ok_or(EOF_IN_STRING)? != expected {
                return Err("unexpected end of hex escape");
            }
        }
        match self.hex_digits()? {
            code @ 0xdc00..0xe000 => Ok(code - 0xdc00),
            _ => Err(LONE_SURROGATE),
        }
    }

    /// Parses the four digits after `\u`.
    fn hex_digits(&mut self) -> ParseResult<u32> {
        if self.rest().len() < 4 {
            self.at = self.text.len();
            return Err(EOF_IN_STRING);
        }
        (0..4).try_fold(0, |code, _| {
            let digit = self
                .next_byte()
                .and_then(|byte| char::from(byte).to_digit(16));
            Ok(code << 4 | digit.ok_or(INVALID_ESCAPE)?)
        })
    }

    /// Parses one or more digits. Returns their value, which wraps around if it does not fit.
    #[inline]
    fn digits(&mut self) -> ParseResult<u64> {
        let mut value = 0_u64;
        let mut len = 0;
        for digit in self.rest().iter().take_while(|byte| byte.is_ascii_digit()) {
            value = value.wrapping_mul(10).wrapping_add((digit - b'0').into());
            len += 1;
        }
        if len == 0 {
            return Err(self.next_byte().map_or(EOF_IN_VALUE, |_| INVALID_NUMBER));
        }
        self.at += len;
        Ok(value)
    }

    /// Parses a number after its byte `first`.
    fn number(&mut self, first: u8) -> ParseResult {
        let start = self.at - 1;
        let is_negative = first == b'-';
        self.at = start + usize::from(is_negative);
        if let [b'0', b'0'..=b'9', ..] = self.rest() {
            self.at += 2;
            return Err(INVALID_NUMBER);
        }
        let magnitude = self.digits()?.cast_signed();
        let is_integer = !matches!(self.peek(), Some(b'.' | b'e' | b'E'));
        // Eighteen digits always fit into an `i64`. `-0` is a float.
        let number = if is_integer && self.at - start <= 18 && !(is_negative && magnitude == 0) {
            Number::Signed(if is_negative { -magnitude } else { magnitude })
        } else {
            self.long_number(start)?
        };
        packed::push_number(&mut self.out, number);
        Ok(())
    }

    /// Parses the fraction and the exponent, if any, of the number that begins at `start`, and returns the number.
    fn long_number(&mut self, start: usize) -> ParseResult<Number> {
        let integer_end = self.at;
        if self.peek() == Some(b'.') {
            self.at += 1;
            self.digits()?;
        }
        if matches!(self.peek(), Some(b'e' | b'E')) {
            self.at += 1;
            self.at += usize::from(matches!(self.peek(), Some(b'+' | b'-')));
            self.digits()?;
        }

        let text = &self.text[start..self.at];
        if self.at == integer_end && text != "-0" {
            let unsigned = |_| text.parse().map(Number::Unsigned);
            if let Ok(integer) = text.parse().map(Number::Signed).or_else(unsigned) {
                return Ok(integer);
            }
        }

        let float = text.parse().ok().filter(|float: &f64| float.is_finite());
        float.map(Number::Float).ok_or("number out of range")
    }
}
