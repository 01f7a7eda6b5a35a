//! Splits Rust source into tokens, to find words outside strings and comments.
//!
//! Shape: a flat list. Comments are dropped; a string or a number is one token, and so is `::`.
//! Not here: the meaning of the tokens. `uses.rs` finds paths, `knots.rs` finds methods and calls.

#[derive(Clone, Copy, Debug)]
pub(super) struct Token<'a> {
    /// The text of the token in the source. A string keeps its quotes, so it never equals a word or a symbol.
    pub(super) text: &'a str,
    /// The line it starts on, from 1.
    pub(super) line: usize,
}

impl Token<'_> {
    /// Whether the token is an identifier, a keyword or a raw identifier.
    pub(super) fn is_word(&self) -> bool {
        let starts_word = |first: char| first.is_ascii_alphabetic() || first == '_';
        self.text.starts_with(starts_word) && !self.text.contains(['"', '\''])
    }
}

/// Splits `source` into tokens. Never fails: a string without an end reaches to the end of the file.
pub(super) fn tokens(source: &str) -> Vec<Token<'_>> {
    let (mut rest, mut line, mut found) = (source, 1, Vec::new());
    while let Some(first) = rest.chars().next() {
        let length = length_of_next(rest.as_bytes()).max(first.len_utf8());
        let (text, after) = rest.split_at(length.min(rest.len()));
        if !first.is_ascii_whitespace() && !text.starts_with("//") && !text.starts_with("/*") {
            found.push(Token { text, line });
        }
        line += text.matches('\n').count();
        rest = after;
    }
    found
}

/// The length in bytes of the token or comment at the start of `bytes`; 1 for any other character.
fn length_of_next(bytes: &[u8]) -> usize {
    let is_in_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let word_from = |at: usize| at + bytes[at..].iter().take_while(|it| is_in_word(it)).count();
    if let Some(length) = raw_string(bytes) {
        return length;
    }
    match bytes {
        [b'/', b'/', ..] => bytes.iter().take_while(|&&byte| byte != b'\n').count(),
        [b'/', b'*', ..] => block_comment(bytes),
        // A lifetime or a label. A character would have its closing quote after one letter.
        [b'\'', letter, after @ ..] if is_in_word(letter) && !after.starts_with(b"'") => {
            word_from(1)
        }
        [b'"' | b'\'', ..] => quoted(bytes),
        [b'b' | b'c', b'"', ..] | [b'b', b'\'', ..] => 1 + quoted(&bytes[1..]),
        [b':', b':', ..] => 2,
        [b'r', b'#', ..] => word_from(2),
        _ => word_from(0).max(1),
    }
}

/// The length of a comment that begins with a slash and a star. Such comments can be nested.
fn block_comment(bytes: &[u8]) -> usize {
    let (mut at, mut depth) = (2, 1);
    while depth > 0 && at < bytes.len() {
        (at, depth) = match bytes[at..] {
            [b'/', b'*', ..] => (at + 2, depth + 1),
            [b'*', b'/', ..] => (at + 2, depth - 1),
            _ => (at + 1, depth),
        };
    }
    at
}

/// The length of a string or a character, from its opening to its closing quote.
fn quoted(bytes: &[u8]) -> usize {
    let mut at = 1;
    while at < bytes.len() && bytes[at] != bytes[0] {
        at += if bytes[at] == b'\\' { 2 } else { 1 };
    }
    at + 1
}

/// The length of the raw string at the start of `bytes`; `None` if there is none.
fn raw_string(bytes: &[u8]) -> Option<usize> {
    let ([b'r', rest @ ..] | [b'b' | b'c', b'r', rest @ ..]) = bytes else {
        return None;
    };
    let hashes = rest.iter().take_while(|&&byte| byte == b'#').count();
    let body = rest[hashes..].strip_prefix(b"\"")?;
    let closing = [b"\"", &rest[..hashes]].concat();
    let end = body.windows(closing.len()).position(|it| it == closing);
    let after = end.map_or(0, |end| body.len() - end - closing.len());
    Some(bytes.len() - after)
}

#[cfg(test)]
mod tests {
    use super::{Token, tokens};

    fn words(source: &str) -> Vec<&str> {
        let words = tokens(source).into_iter().filter(Token::is_word);
        words.map(|token| token.text).collect()
    }

    #[test]
    fn words_in_comments_and_strings_are_not_seen() {
        let source =
            "// a\n/* b /* c */ d */ e \"f \\\" g\" r#\"h \" i\"# b'j' 'k' l br\"m\" '\\'' n";
        assert_eq!(words(source), ["e", "l", "n"]);
    }

    #[test]
    fn a_lifetime_is_not_the_start_of_a_character() {
        assert_eq!(
            words("fn f<'a>(x: &'a str) -> char { 'x' }"),
            ["fn", "f", "x", "str", "char"]
        );
    }

    #[test]
    fn lines_are_counted_through_strings_and_comments() {
        let source = "a\n/*\n*/ b\n\"\n\" c";
        let words = tokens(source).into_iter().filter(Token::is_word);
        assert_eq!(words.map(|it| it.line).collect::<Vec<_>>(), [1, 3, 5]);
    }

    #[test]
    fn a_path_separator_is_one_token() {
        let texts: Vec<&str> = tokens("a::b:c").iter().map(|t| t.text).collect();
        assert_eq!(texts, ["a", "::", "b", ":", "c"]);
    }

    #[test]
    fn an_unfinished_string_ends_with_the_file() {
        assert_eq!(tokens("\"abc").len(), 1);
        assert_eq!(tokens("r#\"abc").len(), 1);
        assert_eq!(tokens("/* abc").len(), 0);
    }
}
