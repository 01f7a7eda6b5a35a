//! The query lexer: splits the text of a query into tokens.

use crate::text::{is_escapable, utf8_lossy};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Word,
    /// Also `inf`.
    Number,
    /// `$name`.
    Parameter,
    /// `@name`.
    Field,
    /// `"..."` or `'...'`, from dialect 2.
    Quoted,
    /// `he*`.
    Prefix,
    /// `*lo`.
    Suffix,
    /// `*or*`.
    Infix,
    /// `w'...'`, from dialect 2.
    Wildcard,
    /// `==`, `!=`, `<`, `<=`, `>` or `>=` between a field and a number, from dialect 2.
    Comparison,
    /// `=>`.
    Arrow,
    /// One of `()[]{}|-~%:;*"`.
    Mark(u8),
    End,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Token<'q> {
    pub(super) kind: Kind,
    /// The offset of the token in the query; for a wildcard, that of the text in its quotes. `End` has the offset of
    /// the last token.
    pub(super) at: usize,
    /// The text without quotes, stars, `$` or `@`, but with its escapes. A `Mark` and `End` keep the text of the token
    /// before, which errors show.
    pub(super) text: &'q [u8],
    /// Whether `text` is the name of a parameter.
    pub(super) is_parameter: bool,
}

impl Token<'_> {
    /// Whether it is this word, in any case.
    pub(super) fn is_word(&self, word: &str) -> bool {
        self.kind == Kind::Word && self.text.eq_ignore_ascii_case(word.as_bytes())
    }

    /// An error about this token.
    pub(super) fn error(&self, what: &str) -> String {
        format!(
            "{what} at offset {} near {}",
            self.at,
            utf8_lossy(self.text)
        )
    }
}

/// The tokens of a query. A copy looks ahead.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lexer<'q> {
    /// The current token.
    pub(super) token: Token<'q>,
    query: &'q [u8],
    /// Where the current token ends.
    end: usize,
    is_dialect_1: bool,
    is_in_brackets: bool,
}

impl<'q> Lexer<'q> {
    /// Begins at the first token.
    pub(super) fn new(query: &'q [u8], is_dialect_1: bool) -> Self {
        let mut lexer = Self {
            token: token(Kind::End, b"", false),
            query,
            end: 0,
            is_dialect_1,
            is_in_brackets: false,
        };
        lexer.advance();
        lexer
    }

    /// Goes on to the next token, and returns the one that was current. Bytes that begin no token separate tokens.
    pub(super) fn advance(&mut self) -> Token<'q> {
        let left = self.token;
        for at in self.end..self.query.len() {
            let rest = &self.query[at..];
            if let Some((token, length)) = self.value(rest).or_else(|| self.operator(rest)) {
                if let Kind::Mark(mark @ (b'[' | b']')) = token.kind {
                    self.is_in_brackets = mark == b'[';
                }
                self.end = at + length;
                let at = at + if token.kind == Kind::Wildcard { 2 } else { 0 };
                self.token = Token { at, ..token };
                return left;
            }
        }
        (self.token.kind, self.end) = (Kind::End, self.query.len());
        left
    }

    /// The kind of the token after the current one.
    pub(super) fn peek(mut self) -> Kind {
        self.advance();
        self.token.kind
    }

    /// Whether `=>[` is still to come.
    pub(super) fn has_knn(mut self) -> bool {
        loop {
            match (self.advance().kind, self.token.kind) {
                (Kind::Arrow, Kind::Mark(b'[')) => return true,
                (_, Kind::End) => return false,
                _ => {}
            }
        }
    }

    /// A token with a text at the beginning of `rest`, with its length.
    fn value(&self, rest: &'q [u8]) -> Option<(Token<'q>, usize)> {
        // A wildcard pattern: `w'text'` or `w'$parameter'`. The `w` and the quotes are 3 bytes.
        if !self.is_dialect_1
            && rest.starts_with(b"w'")
            && let Some(text @ [_, ..]) = quoted(&rest[1..])
        {
            let name = text
                .strip_prefix(b"$")
                .filter(|after| name(after) == Some(*after));
            let token = token(Kind::Wildcard, name.unwrap_or(text), name.is_some());
            return Some((token, text.len() + 3));
        }

        // Otherwise a value, which stars around it turn into a suffix, prefix or infix pattern.
        let is_after_star = rest.starts_with(b"*");
        let (kind, text, length) = self.bare_value(&rest[usize::from(is_after_star)..])?;
        let end = usize::from(is_after_star) + length;
        let takes_stars = kind != Kind::Field && !(self.is_dialect_1 && kind == Kind::Parameter);
        let (with_stars, end) = match (is_after_star, takes_stars && rest.get(end) == Some(&b'*')) {
            (true, _) if !takes_stars => return None,
            (true, true) => (Kind::Infix, end + 1),
            (true, false) => (Kind::Suffix, end),
            (false, true) => (Kind::Prefix, end + 1),
            (false, false) if kind == Kind::Word && text == b"_" => return None,
            (false, false) => (kind, end),
        };
        Some((token(with_stars, text, kind == Kind::Parameter), end))
    }

    /// The kind, the text and the length of a token without stars.
    fn bare_value(&self, rest: &'q [u8]) -> Option<(Kind, &'q [u8], usize)> {
        match rest {
            [b'$', after @ ..] => name(after).map(|text| (Kind::Parameter, text, text.len() + 1)),
            [b'@', after @ ..] => name(after).map(|text| (Kind::Field, text, text.len() + 1)),
            [b'"' | b'\'', ..] if !self.is_dialect_1 => {
                quoted(rest).map(|text| (Kind::Quoted, text, text.len() + 2))
            }
            _ => {
                let word = name(rest).map_or(0, <[u8]>::len);
                let number = self.number_length(rest);
                let (kind, length) = if number < word {
                    (Kind::Word, word)
                } else {
                    (Kind::Number, number)
                };
                (length > 0).then(|| (kind, &rest[..length], length))
            }
        }
    }

    /// The length of the number at the beginning of `rest`; 0 if there is none.
    fn number_length(&self, rest: &[u8]) -> usize {
        let digits_end = |from: usize| {
            let digits = rest
                .iter()
                .skip(from)
                .take_while(|byte| byte.is_ascii_digit());
            Some(from + digits.count()).filter(|&end| end > from)
        };
        let sign_end = |position: usize| {
            position + usize::from(matches!(rest.get(position), Some(b'+' | b'-')))
        };

        let start = sign_end(0);
        if name(&rest[start..]).is_some_and(|word| word.eq_ignore_ascii_case(b"inf")) {
            return start + 3;
        }
        if self.is_dialect_1 && rest.starts_with(b"+") {
            return 0;
        }

        let mut end = digits_end(start).unwrap_or(start);
        if rest.get(end) == Some(&b'.') && (end > start || self.is_in_brackets) {
            end = digits_end(end + 1).unwrap_or(end);
        }
        match rest.get(end) {
            _ if end == start => 0,
            Some(b'e' | b'E') => digits_end(sign_end(end + 1)).unwrap_or(end),
            _ => end,
        }
    }

    /// Another token at the beginning of `rest`, with its length.
    fn operator(&self, rest: &'q [u8]) -> Option<(Token<'q>, usize)> {
        let length = match rest {
            // Redis shows these two bytes in errors.
            [b'=', b'>', ..] => {
                return Some((token(Kind::Arrow, &rest[1..rest.len().min(3)], false), 2));
            }
            [b'=' | b'!' | b'<' | b'>', b'=', ..] => 2,
            [b'<' | b'>', ..] => 1,
            [mark, ..] if b"()[]{}|-~%:;*\"".contains(mark) => {
                return Some((token(Kind::Mark(*mark), self.token.text, false), 1));
            }
            _ => return None,
        };

        // A comparison is a token only between a field and a number, and not in dialect 1.
        if self.is_dialect_1 || self.token.kind != Kind::Field {
            return None;
        }
        let operand = rest[length..].trim_ascii_start();
        let is_number =
            matches!(operand, [b'$' | b'+' | b'-', ..]) || self.number_length(operand) > 0;
        is_number.then(|| (token(Kind::Comparison, &rest[..length], false), length))
    }
}

/// A token whose offset is still to be set.
const fn token(kind: Kind, text: &[u8], is_parameter: bool) -> Token<'_> {
    Token {
        kind,
        at: 0,
        text,
        is_parameter,
    }
}

/// The word at the beginning of `rest`, with its escapes.
fn name(rest: &[u8]) -> Option<&[u8]> {
    let mut end = 0;
    loop {
        end += match rest[end..] {
            [b'\\', next, ..] if is_escapable(next) => 2,
            [b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b'_' | 0x80.., ..] => 1,
            _ => return (end > 0).then(|| &rest[..end]),
        };
    }
}

/// The text between the quote that begins `rest` and the matching closing quote.
fn quoted(rest: &[u8]) -> Option<&[u8]> {
    let mut end = 1;
    while *rest.get(end)? != rest[0] {
        end += if rest[end] == b'\\' { 2 } else { 1 };
    }
    Some(&rest[1..end])
}
