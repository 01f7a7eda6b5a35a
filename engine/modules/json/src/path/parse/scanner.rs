//! The lexer, which reads the tokens of a path: signs, names, numbers and strings.

use crate::path::PathError;
use crate::path::node::Number;
use crate::path::step::is_name_byte;

/// A position in the text of a path.
pub(super) struct Scanner<'p> {
    text: &'p str,
    pub(super) position: usize,
}

impl<'p> Scanner<'p> {
    pub(super) fn new(text: &'p str) -> Self {
        Self { text, position: 0 }
    }

    pub(super) fn error(&self, problem: &'static str) -> PathError {
        let position = self.position;
        PathError::Syntax { position, problem }
    }

    pub(super) fn rest(&self) -> &'p [u8] {
        &self.text.as_bytes()[self.position..]
    }

    /// Skips white space, and returns the next byte without reading it.
    pub(super) fn peek(&mut self) -> Option<u8> {
        self.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
        self.rest().first().copied()
    }

    /// Skips white space, and reads `sign` if it comes next. Returns true if it did.
    pub(super) fn accept(&mut self, sign: &str) -> bool {
        self.peek();
        self.accept_adjacent(sign)
    }

    /// Reads `sign` if it comes next, without white space before it. Returns true if it did.
    pub(super) fn accept_adjacent(&mut self, sign: &str) -> bool {
        let found = self.rest().starts_with(sign.as_bytes());
        self.position += if found { sign.len() } else { 0 };
        found
    }

    /// Skips white space and reads `sign`, or returns the error `problem`.
    pub(super) fn expect(&mut self, sign: &str, problem: &'static str) -> Result<(), PathError> {
        self.accept(sign).then_some(()).ok_or(self.error(problem))
    }

    fn take_while(&mut self, belongs: impl Fn(u8) -> bool) -> &'p [u8] {
        let rest = self.rest();
        let length = rest.iter().take_while(|&&byte| belongs(byte)).count();
        self.position += length;
        &rest[..length]
    }

    /// Reads the name of a function, an operator or a constant. The result can be empty.
    pub(super) fn word(&mut self) -> &'p [u8] {
        self.peek();
        self.take_while(|byte| byte.is_ascii_alphabetic())
    }

    /// Reads the name of a member without quotes. The result can be empty.
    pub(super) fn name(&mut self) -> &'p [u8] {
        self.take_while(is_name_byte)
    }

    /// Reads an index or a part of a slice, if one comes next.
    pub(super) fn integer(&mut self) -> Result<Option<i64>, PathError> {
        if !matches!(self.peek(), Some(b'-' | b'0'..=b'9')) {
            return Ok(None);
        }
        let start = self.position;
        self.whole_part()?;
        let integer = self.text[start..self.position].parse();
        integer
            .map(Some)
            .map_err(|_| self.error("number out of range"))
    }

    /// Reads a number in the syntax of JSON.
    pub(super) fn number(&mut self) -> Result<Number, PathError> {
        let start = self.position;
        self.whole_part()?;
        if self.accept_adjacent(".") {
            self.digits()?;
        }
        if self.accept_adjacent("e") || self.accept_adjacent("E") {
            self.position += usize::from(matches!(self.rest(), [b'+' | b'-', ..]));
            self.digits()?;
        }
        let text = &self.text[start..self.position];
        let number = match text.parse() {
            Ok(integer) => Some(Number::from_integer(integer)),
            Err(_) => text.parse().ok().and_then(Number::from_float),
        };
        number.ok_or(self.error("number out of range"))
    }

    fn whole_part(&mut self) -> Result<(), PathError> {
        self.accept_adjacent("-");
        if self.accept_adjacent("0") {
            Ok(())
        } else {
            self.digits()
        }
    }

    fn digits(&mut self) -> Result<(), PathError> {
        match self.take_while(|byte| byte.is_ascii_digit()) {
            [] => Err(self.error("expected a digit")),
            _ => Ok(()),
        }
    }

    /// Reads a string in single or double quotes, and returns it without escapes.
    pub(super) fn string(&mut self) -> Result<Vec<u8>, PathError> {
        let Some(quote @ (b'\'' | b'"')) = self.peek() else {
            return Err(self.error("expected a string"));
        };
        self.position += 1;

        let mut string = Vec::new();
        loop {
            string.extend_from_slice(self.take_while(|byte| byte != quote && byte != b'\\'));
            match self.rest().first() {
                None => return Err(self.error("expected a closing quote")),
                Some(b'\\') => {
                    let character = self.escape().ok_or(self.error("invalid escape"))?;
                    string.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                }
                Some(_) => {
                    self.position += 1;
                    return Ok(string);
                }
            }
        }
    }

    /// Reads an escape that starts at the current position with a backslash.
    fn escape(&mut self) -> Option<char> {
        let character = match *self.rest().get(1)? {
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            sign @ (b'/' | b'\\' | b'\'' | b'"') => char::from(sign),
            _ => {
                let first = self.utf16_unit()?;
                let second = match first {
                    // A high surrogate is the first of two units.
                    0xD800..0xDC00 => self.utf16_unit()?,
                    _ => 0,
                };
                return char::decode_utf16([first, second]).next()?.ok();
            }
        };
        self.position += 2;
        Some(character)
    }

    /// Reads `\u` and four hexadecimal digits.
    fn utf16_unit(&mut self) -> Option<u16> {
        let digits = self.rest().strip_prefix(b"\\u")?.get(..4)?;
        let add_digit = |unit: u32, &digit| Some(unit * 16 + char::from(digit).to_digit(16)?);
        let unit = digits.iter().try_fold(0, add_digit)?;
        self.position += 6;
        unit.try_into().ok()
    }
}
