//! The syntax of configuration files: lines, arguments and quoting; and command-line options as such lines.

use super::error::ConfigError;
use super::invisible::BYTE_ORDER_MARK;
use dovetail_resp::split_args;
use std::borrow::Cow;

/// `bytes` in double quotes, with escapes for quotes, backslashes and bytes that are not printable.
#[must_use]
pub fn quote(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len() + 2);
    out.push(b'"');

    for &byte in bytes {
        match byte {
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            0x07 => out.extend_from_slice(b"\\a"),
            0x08 => out.extend_from_slice(b"\\b"),
            b' '..=b'~' => out.push(byte),
            _ => out.extend_from_slice(format!("\\x{byte:02x}").as_bytes()),
        }
    }

    out.push(b'"');
    debug_assert_eq!(
        split(&out),
        Ok(vec![bytes.to_vec()]),
        "quoted text is parsed as the same bytes"
    );
    out
}

/// `arg` for a line of a file, in quotes only if it needs them.
#[must_use]
pub fn quote_if_needed(arg: &[u8]) -> Vec<u8> {
    let plain = |byte: &u8| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\'' | b'\\');
    if !arg.is_empty() && arg.iter().all(plain) {
        arg.to_vec()
    } else {
        quote(arg)
    }
}

/// `text` with escapes for line breaks and other control characters, so that it cannot forge a line of a log or of
/// INFO. Tabs stay.
#[must_use]
pub fn on_one_line(text: &str) -> Cow<'_, str> {
    let needs_escape = |char: char| char.is_control() && char != '\t';
    // Nearly all text is printable ASCII, which a loop without branches recognizes many bytes at a time.
    let is_printable = |byte| matches!(byte, b' '..=b'~');
    let is_plain = text
        .bytes()
        .fold(true, |all, byte| all & is_printable(byte));
    if is_plain || !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }

    let mut line = String::with_capacity(text.len());
    for char in text.chars() {
        if needs_escape(char) {
            line.extend(char.escape_default());
        } else {
            line.push(char);
        }
    }
    Cow::Owned(line)
}

/// The first `count` words of a refused line, for an error message. The rest may be a password, and is replaced by
/// `...`. A word is also cut where it stops looking like a name, as in `requirepass=secret`.
#[must_use]
pub fn first_words(line: &str, count: usize) -> String {
    let mut words = line.split_ascii_whitespace();
    let mut shown = Vec::new();
    for word in words.by_ref().take(count) {
        // Values from the command line are in quotes.
        let is_in_name = |char: char| char.is_ascii_alphanumeric() || "-_.\"".contains(char);
        match word.split_once(|char| !is_in_name(char)) {
            Some((name, _)) => {
                shown.push(name);
                return shown.join(" ") + "...";
            }
            None => shown.push(word),
        }
    }

    shown.extend(words.next().map(|_| "..."));
    shown.join(" ")
}

/// The lines of a file, numbered from 1, each as [`trim`] returns it.
pub fn lines(text: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    (1..).zip(text.split(|byte| *byte == b'\n').map(trim))
}

/// Whether a trimmed line is empty or a comment.
#[must_use]
pub(crate) fn is_blank_or_comment(line: &[u8]) -> bool {
    line.first().is_none_or(|byte| *byte == b'#')
}

/// The arguments of a line, without their quotes.
///
/// # Errors
/// When a closing quote is missing or text follows it directly.
pub fn split(line: &[u8]) -> Result<Vec<Vec<u8>>, ConfigError> {
    split_args::split(line).map_err(|_| ConfigError::UnbalancedQuotes)
}

/// `line` without surrounding white space and without a byte order mark. In files that were joined, any line may begin with one.
#[must_use]
pub fn trim(line: &[u8]) -> &[u8] {
    let mut line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line);
    while let [b' ' | b'\t' | b'\r', rest @ ..] | [rest @ .., b' ' | b'\t' | b'\r'] = line {
        line = rest;
    }
    line
}

/// Turns command-line options (`--name value...`) into lines of a configuration file.
///
/// A name may have its values in the same argument: `"--maxmemory 1gb"`. Otherwise the next argument is a value
/// even if it begins with `--`. The exception is `--save`, which may have no value. Arguments before the first name
/// form a line without a name.
#[must_use]
fn options_to_lines(arguments: &[Vec<u8>]) -> Vec<u8> {
    let mut text = Vec::new();
    let mut rest = arguments.iter().peekable();
    while let Some(argument) = rest.next() {
        let Some(name) = argument.strip_prefix(b"--") else {
            text.extend_from_slice(&quote(argument));
            text.push(b' ');
            continue;
        };

        if !text.is_empty() {
            text.push(b'\n');
        }
        text.extend_from_slice(name);
        text.push(b' ');
        if split(name).is_ok_and(|argv| argv.len() > 1) {
            continue;
        }

        let lone_save = name.eq_ignore_ascii_case(b"save")
            && rest.peek().is_none_or(|next| next.starts_with(b"--"));
        if lone_save {
            text.extend_from_slice(b"\"\"");
        } else if let Some(value) = rest.next() {
            text.extend_from_slice(&quote(value));
            text.push(b' ');
        }
    }
    text
}

/// Appends the command-line options, as lines, to the text of `file`. They come last, so they override the file.
#[must_use]
pub fn with_options(file: &[u8], arguments: &[Vec<u8>]) -> Vec<u8> {
    if arguments.is_empty() {
        return file.to_vec();
    }
    [file, b"\n", &options_to_lines(arguments)].concat()
}

/// Whether two texts are equal, for assertions at compile time.
#[must_use]
pub const fn is_same(one: &str, other: &str) -> bool {
    let one = one.as_bytes();
    let other = other.as_bytes();
    let mut at = 0;
    while at < one.len() && at < other.len() && one[at] == other[at] {
        at += 1;
    }
    at == one.len() && at == other.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(arguments: &[&str]) -> Vec<String> {
        let arguments: Vec<_> = arguments.iter().map(|a| a.as_bytes().to_vec()).collect();
        let text = options_to_lines(&arguments);
        lines(&text)
            .map(|(_, line)| String::from_utf8(line.to_vec()).unwrap())
            .collect()
    }

    #[test]
    fn quoted_text_is_parsed_back_unchanged() {
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(split(&quote(&all)).unwrap(), [all]);
        assert_eq!(quote(b"a\"b\\\n\x01\xff x"), br#""a\"b\\\n\x01\xff x""#);
        assert_eq!(quote_if_needed(b"127.0.0.1"), b"127.0.0.1");
        assert_eq!(quote_if_needed(b"a b"), b"\"a b\"");
        assert_eq!(quote_if_needed(b""), b"\"\"");
    }

    #[test]
    fn lines_are_trimmed_and_numbered() {
        let text = b"\ta 1\r\n\n # c \n";
        let lines: Vec<_> = lines(text).collect();
        assert_eq!(lines, [(1, &b"a 1"[..]), (2, b""), (3, b"# c"), (4, b"")]);
        assert!(
            is_blank_or_comment(b"") && is_blank_or_comment(b"# c") && !is_blank_or_comment(b"a#")
        );
    }

    #[test]
    fn every_option_becomes_a_line() {
        assert_eq!(
            options(&[
                "--port",
                "7000",
                "--save",
                "",
                "--bind",
                "127.0.0.1",
                "-::1"
            ]),
            ["port \"7000\"", "save \"\"", "bind \"127.0.0.1\" \"-::1\""]
        );
    }

    #[test]
    fn the_word_after_an_option_is_its_value_even_with_dashes() {
        assert_eq!(
            options(&["--requirepass", "--port", "abc", "--port", "1"]),
            ["requirepass \"--port\" \"abc\"", "port \"1\""]
        );
        assert_eq!(options(&["--port"]), ["port"]);
    }

    #[test]
    fn an_option_may_have_its_values_in_the_same_word() {
        assert_eq!(
            options(&["--maxmemory 700mb", "--maxmemory-policy volatile-lru"]),
            ["maxmemory 700mb", "maxmemory-policy volatile-lru"]
        );
        assert_eq!(
            options(&[
                "--requirepass \"a b\"",
                "--save 60 1",
                "300",
                "10",
                "--port ",
                "7"
            ]),
            [
                "requirepass \"a b\"",
                "save 60 1 \"300\" \"10\"",
                "port  \"7\""
            ]
        );
    }

    #[test]
    fn the_option_save_may_have_no_value() {
        assert_eq!(
            options(&["--save", "--port", "1"]),
            ["save \"\"", "port \"1\""]
        );
        assert_eq!(options(&["--save"]), ["save \"\""]);
        assert_eq!(options(&["--save", "60", "1"]), ["save \"60\" \"1\""]);
    }

    #[test]
    fn options_follow_the_file() {
        let arguments = [b"--port".to_vec(), b"1".to_vec()];
        assert_eq!(with_options(b"hz 1\n", &arguments), b"hz 1\n\nport \"1\" ");
        assert_eq!(with_options(b"hz 1\n", &[]), b"hz 1\n");
    }
}
