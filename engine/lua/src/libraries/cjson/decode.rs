//! Decodes JSON to Lua values.

use super::{ARRAY_MARK, DEPTH_MAX, Settings};
use crate::api::Lua;
use crate::numbers::leading_short_decimal;
use crate::pace::Steps;
use crate::raise::{self, Error, Result};
use crate::sys::{Return, Table, Value};

/// One token.
#[derive(Clone, Copy)]
enum Token {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    /// A string, which has been pushed.
    String,
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    /// Invalid input, with a description for the error message.
    Error(&'static str),
}

impl Token {
    const fn name(self) -> &'static str {
        match self {
            Self::ObjectBegin => "T_OBJ_BEGIN",
            Self::ObjectEnd => "T_OBJ_END",
            Self::ArrayBegin => "T_ARR_BEGIN",
            Self::ArrayEnd => "T_ARR_END",
            Self::String => "T_STRING",
            Self::Number(_) => "T_NUMBER",
            Self::Boolean(_) => "T_BOOLEAN",
            Self::Null => "T_NULL",
            Self::Colon => "T_COLON",
            Self::Comma => "T_COMMA",
            Self::End => "T_END",
            Self::Error(what) => what,
        }
    }
}

struct Reader<'a> {
    lua: &'a Lua<'a>,
    settings: &'a Settings,
    text: &'a [u8],
    at: usize,
    /// Position of the last token, or of the error in it.
    token_at: usize,
    steps: Steps<'a>,
    /// The metatable for arrays, if they get one. Each call makes its own, so no script can change it for another one.
    array_metatable: Option<Table<'a>>,
    /// The bytes of the last string that had escapes.
    unescaped: Vec<u8>,
}

/// `cjson.decode`: parses `text`, which must be exactly one JSON value.
pub(super) fn decode(lua: &Lua<'_>, settings: &Settings, text: &[u8]) -> Result<Return> {
    // In UTF-16 and UTF-32, the first character has a zero in one of its first two bytes.
    if text.len() >= 2 && (text[0] == 0 || text[1] == 0) {
        let complaint = "JSON parser does not support UTF-16 or UTF-32";
        return Err(raise::text(lua, complaint));
    }

    if settings.marks_arrays {
        let mark = [(ARRAY_MARK, Value::Boolean(true))];
        lua.push_table(0, 1, |metatable| lua.define_values(metatable, &mark))?;
        lua.replace_with(|metatable| match metatable {
            Value::Table(metatable) => push_document(lua, settings, text, Some(metatable)),
            _ => unreachable!("a table was pushed"),
        })?;
    } else {
        push_document(lua, settings, text, None)?;
    }
    Ok(Return::Values(1))
}

fn push_document(
    lua: &Lua<'_>,
    settings: &Settings,
    text: &[u8],
    array_metatable: Option<Table<'_>>,
) -> Result<()> {
    let mut reader = Reader {
        lua,
        settings,
        text,
        at: 0,
        token_at: 0,
        steps: Steps::new(lua),
        array_metatable,
        unescaped: Vec::new(),
    };
    let first = reader.token();
    reader.value(first, 0)?;
    match reader.token() {
        Token::End => Ok(()),
        other => Err(reader.unexpected("the end", other)),
    }
}

impl<'a> Reader<'a> {
    #[cold]
    fn unexpected(&self, expected: &str, found: Token) -> Error {
        let found = found.name();
        let at = self.token_at + 1;
        let text = format!("Expected {expected} but found {found} at character {at}");
        raise::text(self.lua, text)
    }

    fn byte(&self, at: usize) -> u8 {
        self.text.get(at).copied().unwrap_or(0)
    }

    /// Reads the next token. A string is pushed right away, which saves copying it.
    #[inline]
    fn token(&mut self) -> Token {
        while matches!(self.byte(self.at), b' ' | b'\t' | b'\n' | b'\r') {
            self.at += 1;
        }
        self.token_at = self.at;
        let single = match self.byte(self.at) {
            b'{' => Token::ObjectBegin,
            b'}' => Token::ObjectEnd,
            b'[' => Token::ArrayBegin,
            b']' => Token::ArrayEnd,
            b':' => Token::Colon,
            b',' => Token::Comma,
            0 => return Token::End,
            b'"' => return self.string(),
            first => return self.word_or_number(first),
        };
        self.at += 1;
        single
    }

    /// Reads `true`, `false`, `null` or a number, which begins with the byte `first`.
    fn word_or_number(&mut self, first: u8) -> Token {
        let rest = &self.text[self.at..];
        // An unusual number is one that C accepts and JSON does not, such as `0x10` or `inf`.
        if first == b'-' || first.is_ascii_digit() {
            if !self.settings.decode_invalid && is_unusual(rest) {
                return Token::Error("invalid number");
            }
            return self.number();
        }

        let words: [(&[u8], Token); 3] = [
            (b"true", Token::Boolean(true)),
            (b"false", Token::Boolean(false)),
            (b"null", Token::Null),
        ];
        for (word, token) in words {
            if rest.starts_with(word) {
                self.at += word.len();
                return token;
            }
        }

        if self.settings.decode_invalid && is_unusual(rest) {
            return self.number();
        }
        Token::Error("invalid token")
    }

    fn number(&mut self) -> Token {
        let rest = &self.text[self.at..];
        match leading_short_decimal(rest).or_else(|| leading_number(rest)) {
            Some((value, len)) => {
                self.at += len;
                Token::Number(value)
            }
            None => Token::Error("invalid number"),
        }
    }

    /// Reads a string from its opening quote on, resolves its escapes, and pushes it.
    fn string(&mut self) -> Token {
        debug_assert_eq!(self.byte(self.at), b'"', "no string begins here");
        self.at += 1;
        let mut text = self.plain_run();

        if self.byte(self.at) != b'"' {
            self.unescaped.clear();
            self.unescaped.extend_from_slice(text);
            if let Err(what) = self.unescape_rest() {
                self.token_at = self.at;
                return Token::Error(what);
            }
            text = &self.unescaped;
        }

        self.lua.push(Value::String(text));
        self.at += 1;
        Token::String
    }

    /// Reads the bytes up to the next quote, backslash or NUL.
    #[inline]
    fn plain_run(&mut self) -> &'a [u8] {
        let rest = &self.text[self.at..];
        let len = memchr::memchr3(b'"', b'\\', 0, rest).unwrap_or(rest.len());
        self.at += len;
        &rest[..len]
    }

    /// Appends the rest of a string to `unescaped`, up to its closing quote.
    fn unescape_rest(&mut self) -> std::result::Result<(), &'static str> {
        loop {
            match self.byte(self.at) {
                b'"' => return Ok(()),
                b'\\' => self.escape()?,
                _ => return Err("unexpected end of string"),
            }
            let run = self.plain_run();
            self.unescaped.extend_from_slice(run);
        }
    }

    /// Reads the escape at the current position, and appends the bytes that it stands for to `unescaped`.
    fn escape(&mut self) -> std::result::Result<(), &'static str> {
        debug_assert_eq!(self.byte(self.at), b'\\', "no escape begins here");
        let byte = match self.byte(self.at + 1) {
            plain @ (b'"' | b'\\' | b'/') => plain,
            b'b' => 0x08,
            b'f' => 0x0c,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'u' => {
                let (code, len) = self.unicode().ok_or("invalid unicode escape code")?;
                let mut utf8 = [0; 4];
                self.unescaped
                    .extend_from_slice(code.encode_utf8(&mut utf8).as_bytes());
                self.at += len;
                return Ok(());
            }
            _ => return Err("invalid escape code"),
        };
        self.unescaped.push(byte);
        self.at += 2;
        Ok(())
    }

    /// Decodes a `\u` escape or a surrogate pair. Returns the character and the length of the escape.
    fn unicode(&self) -> Option<(char, usize)> {
        debug_assert_eq!(
            self.byte(self.at + 1),
            b'u',
            "this escape has no code of a character"
        );
        let first = self.hex(self.at + 2)?;
        if !(0xd800..0xe000).contains(&first) {
            return Some((char::from_u32(first)?, 6));
        }

        // A high surrogate must be followed by an escape with a low surrogate.
        if first >= 0xdc00 || self.byte(self.at + 6) != b'\\' || self.byte(self.at + 7) != b'u' {
            return None;
        }
        let second = self.hex(self.at + 8)?;
        if !(0xdc00..0xe000).contains(&second) {
            return None;
        }
        let code = 0x1_0000 + ((first & 0x3ff) << 10) + (second & 0x3ff);
        Some((char::from_u32(code)?, 12))
    }

    fn hex(&self, at: usize) -> Option<u32> {
        let digits = self.text.get(at..at + 4)?;
        digits.iter().try_fold(0, |value, digit| {
            Some(value * 16 + char::from(*digit).to_digit(16)?)
        })
    }

    /// Pushes the value that begins with `token`.
    fn value(&mut self, token: Token, depth: i64) -> Result<()> {
        let lua = self.lua;
        self.steps.reach(self.at)?;
        lua.check_memory()?;
        match token {
            Token::String => {}
            Token::Number(value) => lua.push(Value::Number(value)),
            Token::Boolean(value) => lua.push(Value::Boolean(value)),
            Token::Null => lua.push(Value::Null),
            Token::ArrayBegin => lua.push_table(0, 0, |table| self.array(table, depth + 1))?,
            // An object grows field by field, as in Redis. Its size decides the order in which `pairs` visits them.
            Token::ObjectBegin => lua.push_table(0, 0, |table| self.object(table, depth + 1))?,
            other => return Err(self.unexpected("value", other)),
        }
        Ok(())
    }

    fn check_depth(&self, depth: i64) -> Result<()> {
        if depth <= self.settings.decode_depth_max && depth <= DEPTH_MAX {
            return Ok(());
        }
        let at = self.at;
        let text = format!("Found too many nested data structures ({depth}) at character {at}");
        Err(raise::text(self.lua, text))
    }

    /// Reads the elements of an array whose `[` has been read.
    fn array(&mut self, table: Table<'_>, depth: i64) -> Result<()> {
        self.check_depth(depth)?;
        if let Some(metatable) = self.array_metatable {
            table.set_metatable(metatable);
        }

        let mut token = self.token();
        if matches!(token, Token::ArrayEnd) {
            return Ok(());
        }
        for index in 1.. {
            self.value(token, depth)?;
            table.set_index(index)?;
            token = match self.token() {
                Token::ArrayEnd => break,
                Token::Comma => self.token(),
                other => return Err(self.unexpected("comma or array end", other)),
            };
        }
        Ok(())
    }

    /// Reads the members of an object whose `{` has been read.
    fn object(&mut self, table: Table<'_>, depth: i64) -> Result<()> {
        self.check_depth(depth)?;
        let mut token = self.token();
        if matches!(token, Token::ObjectEnd) {
            return Ok(());
        }

        loop {
            if !matches!(token, Token::String) {
                return Err(self.unexpected("object key string", token));
            }
            let first = match self.token() {
                Token::Colon => self.token(),
                other => return Err(self.unexpected("colon", other)),
            };
            self.value(first, depth)?;
            table.set()?;
            token = match self.token() {
                Token::ObjectEnd => return Ok(()),
                Token::Comma => self.token(),
                other => return Err(self.unexpected("comma or object end", other)),
            };
        }
    }
}

/// Whether a number has a format that C accepts and JSON does not, such as `0x10` or `inf`.
fn is_unusual(text: &[u8]) -> bool {
    if text.first() == Some(&b'+') {
        return true;
    }
    let text = text.strip_prefix(b"-").unwrap_or(text);
    match text {
        [b'0', second, ..] => second.is_ascii_digit() || matches!(second, b'x' | b'X'),
        [first, ..] if *first <= b'9' => false,
        _ => text.get(..3).is_some_and(|head| {
            head.eq_ignore_ascii_case(b"inf") || head.eq_ignore_ascii_case(b"nan")
        }),
    }
}

/// Parses the number at the start of `text` as C's `strtod` does. Returns it with its length.
fn leading_number(text: &[u8]) -> Option<(f64, usize)> {
    let (sign, sign_len) = match text.first() {
        Some(b'-') => (-1.0, 1),
        Some(b'+') => (1.0, 1),
        _ => (1.0, 0),
    };
    let rest = &text[sign_len..];
    let begins = |word: &str| {
        rest.get(..word.len())
            .is_some_and(|head| head.eq_ignore_ascii_case(word.as_bytes()))
    };

    for (word, value) in [
        ("infinity", sign * f64::INFINITY),
        ("inf", sign * f64::INFINITY),
        ("nan", f64::NAN),
    ] {
        if begins(word) {
            return Some((value, sign_len + word.len()));
        }
    }
    if begins("0x")
        && let Some((value, len)) = hexadecimal(&rest[2..])
    {
        return Some((sign * value, sign_len + 2 + len));
    }

    let mut end = digits_end(rest, 0);
    if rest.get(end) == Some(&b'.') {
        end = digits_end(rest, end + 1);
    }
    // Without a digit, the parsing below fails.
    let end = exponent_end(rest, end, b'e');
    let text = std::str::from_utf8(&rest[..end]).ok()?;
    Some((sign * text.parse::<f64>().ok()?, sign_len + end))
}

/// The end of the decimal digits that begin at offset `from`.
fn digits_end(text: &[u8], from: usize) -> usize {
    let digits = text[from..].iter().take_while(|byte| byte.is_ascii_digit());
    from + digits.count()
}

/// The end of an exponent such as `e-5` that begins with `letter` at offset `at`; `at` itself if there is none.
fn exponent_end(text: &[u8], at: usize, letter: u8) -> usize {
    match text[at..] {
        [first, ..] if first.to_ascii_lowercase() != letter => at,
        [_, b'0'..=b'9', ..] | [_, b'-' | b'+', b'0'..=b'9', ..] => digits_end(text, at + 2),
        _ => at,
    }
}

/// Parses hexadecimal digits with an optional fraction and binary exponent.
fn hexadecimal(text: &[u8]) -> Option<(f64, usize)> {
    let mut value = 0.0;
    let mut scale = 0_i32;
    let mut index = 0;
    let mut has_digit = false;
    let mut seen_point = false;

    while let Some(byte) = text.get(index) {
        if let Some(digit) = char::from(*byte).to_digit(16) {
            value = value * 16.0 + f64::from(digit);
            // `scale` is a binary exponent, and each digit after the point stands for 4 bits.
            if seen_point {
                scale -= 4;
            }
            has_digit = true;
        } else if *byte == b'.' && !seen_point {
            seen_point = true;
        } else {
            break;
        }
        index += 1;
    }
    if !has_digit {
        return None;
    }

    let end = exponent_end(text, index, b'p');
    if end > index {
        let exponent = std::str::from_utf8(&text[index + 1..end]).ok()?;
        scale = scale.saturating_add(exponent.parse().unwrap_or(0));
    }
    Some((value * 2.0_f64.powi(scale), end))
}
