//! Finds a member on the first level of a JSON object, without building a document.
//!
//! Attributes are stored without any check. As in Redis, the text is read only up to the wanted member, and the
//! arrays and objects before it only need to have matching brackets.

use super::Work;
use super::value::Value;
use dovetail_base::number::parse_double;

/// The value of the first member `name` of `object`. `None` if there is none, if it is or contains an object, if the
/// text before its end is invalid, or if the work is used up.
pub(super) fn member<'a>(object: &'a [u8], name: &[u8], work: &mut Work) -> Option<Value<'a>> {
    let mut scanner = Scanner(object);
    let found = scanner.member(name);
    work.spend(object.len() - scanner.0.len())?;
    found
}

/// The items of a [`Value::Array`].
pub(super) fn items(array: &[u8]) -> impl Iterator<Item = Value<'_>> {
    let mut scanner = Scanner(array);
    std::iter::from_fn(move || {
        let item = scanner.value()?;
        scanner.take(b',');
        Some(item)
    })
}

/// The bytes that a [`Value::Escaped`] stands for. The backslash of an invalid sequence is dropped.
pub(super) fn unescape(mut rest: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(rest.len());
    while let [first, after @ ..] = rest {
        if let Some((character, after)) = escaped_character(rest) {
            bytes.extend(character.encode_utf8(&mut [0; 4]).bytes());
            rest = after;
        } else if let (b'\\', [letter, after @ ..]) = (first, after) {
            let control = b"bfnrt".iter().position(|byte| byte == letter);
            bytes.push(control.map_or(*letter, |index| b"\x08\x0c\n\r\t"[index]));
            rest = after;
        } else {
            bytes.push(*first);
            rest = after;
        }
    }
    bytes
}

/// The escape sequences of JSON in a text that has no quote and no `\uXXXX`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Escapes {
    /// It has no backslash, or one that no encoder would have written.
    NoneOrInvalid,
    /// It has only sequences such as `\n`, which a path such as `C:\new` has too.
    OnlyLetters,
    /// It has a doubled backslash, and only valid sequences besides.
    WithBackslash,
}

pub(super) fn escapes(text: &[u8]) -> Escapes {
    let mut found = Escapes::NoneOrInvalid;
    let mut bytes = text.iter();
    while bytes.any(|byte| *byte == b'\\') {
        found = found.max(match bytes.next() {
            Some(b'\\') => Escapes::WithBackslash,
            Some(letter) if b"bfnrt/".contains(letter) => Escapes::OnlyLetters,
            _ => return Escapes::NoneOrInvalid,
        });
    }
    found
}

/// The character that one or two sequences `\uXXXX` at the beginning of `text` stand for, and the rest of the text.
pub(super) fn escaped_character(text: &[u8]) -> Option<(char, &[u8])> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    };
    let units = [unit(0)?, unit(6).unwrap_or(0)];
    let character = char::decode_utf16(units).next()?.ok()?;
    Some((character, &text[6 * character.len_utf16()..]))
}

/// The part of a JSON text that has not been read.
struct Scanner<'a>(&'a [u8]);

impl<'a> Scanner<'a> {
    /// Skips white space, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        self.0 = self.0.trim_ascii_start();
        self.0.first().copied()
    }

    /// Reads `byte`, if it comes next.
    fn take(&mut self, byte: u8) -> Option<()> {
        (self.peek()? == byte).then(|| self.0 = &self.0[1..])
    }

    fn member(&mut self, name: &[u8]) -> Option<Value<'a>> {
        self.take(b'{')?;
        loop {
            let is_wanted = match self.string()? {
                Value::Text(text) => text == name,
                Value::Escaped(text) => unescape(text) == name,
                _ => false,
            };
            self.take(b':')?;
            match self.peek()? {
                _ if is_wanted => return self.checked_value(),
                b'{' => self.nested().map(drop)?,
                b'-' | b'0'..=b'9' => self.word().first().map(drop)?,
                _ => self.value().map(drop)?,
            }
            self.take(b',')?;
        }
    }

    /// Like [`Self::value`], but an array must be valid on all its levels.
    fn checked_value(&mut self) -> Option<Value<'a>> {
        let value = self.value()?;
        let Value::Array(array) = value else {
            return Some(value);
        };

        let mut inner = Scanner(array);
        while inner.peek().is_some() {
            let mut has_opened = false;
            while inner.take(b'[').is_some() {
                has_opened = true;
            }
            if !(has_opened && inner.peek() == Some(b']')) {
                inner.value()?;
            }
            while inner.take(b']').is_some() {}
            if inner.peek().is_some() {
                inner.take(b',')?;
                inner.peek()?;
            }
        }
        Some(value)
    }

    /// Reads any value but an object.
    fn value(&mut self) -> Option<Value<'a>> {
        match self.peek()? {
            b'"' => self.string(),
            b'[' => self.nested().map(Value::Array),
            b'-' | b'+' | b'0'..=b'9' => parse_double(self.word()).map(Value::Number),
            _ => match self.word() {
                b"true" => Some(true.into()),
                b"false" => Some(false.into()),
                b"null" => Some(Value::Null),
                _ => None,
            },
        }
    }

    /// Reads the characters of a number or a keyword.
    fn word(&mut self) -> &'a [u8] {
        let is_part = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
        let word;
        (word, self.0) = self.0.split_at(self.0.iter().take_while(is_part).count());
        word
    }

    /// Reads a string in quotes, and returns its content with the escapes still in it.
    fn string(&mut self) -> Option<Value<'a>> {
        self.take(b'"')?;
        let text = self.0;
        let mut is_escaped = false;
        while let [first, rest @ ..] = self.0 {
            self.0 = rest;
            if *first == b'"' {
                let text = &text[..text.len() - rest.len() - 1];
                return Some(if is_escaped {
                    Value::Escaped(text)
                } else {
                    Value::Text(text)
                });
            }
            if *first == b'\\' {
                self.0 = rest.get(1..)?;
                is_escaped = true;
            }
        }
        None
    }

    /// Reads the array or object that comes next, and returns what is between its brackets.
    fn nested(&mut self) -> Option<&'a [u8]> {
        let text = self.0;
        let mut depth = 0_usize;
        loop {
            match self.0.first()? {
                b'"' => {
                    self.string()?;
                    continue;
                }
                b'[' | b'{' => depth += 1,
                b']' | b'}' => depth -= 1,
                _ => {}
            }
            self.0 = &self.0[1..];
            if depth == 0 {
                return match &text[..text.len() - self.0.len()] {
                    [b'[', inner @ .., b']'] | [b'{', inner @ .., b'}'] => Some(inner),
                    _ => None,
                };
            }
        }
    }
}
