//! The tokenizer: splits a text into words, or into tags.

use super::{Language, chinese};
use std::borrow::Cow;
use std::ops::Range;

/// For each byte, whether it ends a word. Nothing outside ASCII does, except in Chinese.
const SEPARATES: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0u8;
    while byte < 128 {
        let is_mark = byte.is_ascii_punctuation() && !matches!(byte, b'_' | b'\\');
        table[byte as usize] = is_mark || is_space(byte) || byte == 0;
        byte += 1;
    }
    table
};

/// Whether a byte is white space in the sense of C.
const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

/// Where the words of a text are. [`normalize`] makes words of them.
pub(crate) fn spans(text: &[u8], language: Language) -> impl Iterator<Item = Range<usize>> {
    let mut separated = separated(text);
    let mut words = None::<chinese::Words<'_>>;
    std::iter::from_fn(move || {
        loop {
            if let Some(word) = words.as_mut().and_then(Iterator::next) {
                return Some(word);
            }
            let span = separated.next()?;
            if !language.is_chinese() || text[span.clone()].is_ascii() {
                return Some(span);
            }
            words = Some(chinese::Words::new(text, span));
        }
    })
}

/// The parts of a text between its separators.
fn separated(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut end = 0;
    std::iter::from_fn(move || {
        let mut rest = text.get(end..)?.iter();
        let start = end + rest.position(|&byte| !SEPARATES[usize::from(byte)])?;
        end = start;
        while let Some(&byte) = text.get(end)
            && !SEPARATES[usize::from(byte)]
        {
            end += if byte == b'\\' { 2 } else { 1 };
        }
        Some(start..end.min(text.len()))
    })
}

/// Whether a byte is white space that Redis drops, so that the words on both sides become one.
const fn is_line_break(byte: u8) -> bool {
    matches!(byte, b'\n'..=b'\r')
}

/// The stretches of a text in which only line breaks stand between two or more words. Each is one word in Redis.
pub(crate) fn joined_words(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    // Without an early exit, the compiler tests many bytes at once.
    let has_line_break = text
        .iter()
        .fold(false, |any, &byte| any | is_line_break(byte));
    let mut words = separated(if has_line_break { text } else { &[] }).peekable();
    let are_joined =
        |end: usize, next: &Range<usize>| text[end..next.start].iter().copied().all(is_line_break);

    std::iter::from_fn(move || {
        loop {
            let first = words.next()?;
            let mut end = first.end;
            while let Some(next) = words.next_if(|next| are_joined(end, next)) {
                end = next.end;
            }
            if end > first.end {
                return Some(first.start..end);
            }
        }
    })
}

/// Whether [`normalize`] does no more to the words of `text` than to turn ASCII letters into lower case.
pub(crate) fn is_plain(text: &[u8]) -> bool {
    // Without an early exit, the compiler tests many bytes at once.
    let is_plain = |byte: u8| (matches!(byte, b' '..=b'~') && byte != b'\\') || is_space(byte);
    text.iter().fold(true, |all, &byte| all & is_plain(byte))
}

/// Appends a word in lower case, without its escapes and control characters. The result may be empty.
pub(crate) fn normalize(raw: &[u8], language: Language, out: &mut Vec<u8>) {
    let start = out.len();
    if raw.iter().all(u8::is_ascii_alphanumeric) {
        out.extend(raw.iter().map(u8::to_ascii_lowercase));
        return;
    }

    let mut is_escaped = false;
    for &byte in raw {
        is_escaped = byte == b'\\' && !is_escaped;
        if !is_escaped && !byte.is_ascii_control() {
            out.push(byte);
        }
    }

    if let Cow::Owned(word) = lower(&out[start..]) {
        out.truncate(start);
        out.extend(word);
    }
    if language.is_chinese() {
        chinese::narrow(out, start);
    }
}

/// Whether a backslash before `byte` is an escape in a query or an expression.
pub(crate) const fn is_escapable(byte: u8) -> bool {
    byte.is_ascii_punctuation() || byte.is_ascii_whitespace()
}

/// A part of a query or an expression without the backslashes of its escapes.
pub(crate) fn unescape(mut text: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(text.len());
    loop {
        let (byte, rest) = match text {
            [b'\\', byte, rest @ ..] if is_escapable(*byte) => (byte, rest),
            [byte, rest @ ..] => (byte, rest),
            [] => return plain,
        };
        plain.push(*byte);
        text = rest;
    }
}

/// The text in lower case. Bytes that are not UTF-8 stay.
pub(crate) fn lower(text: &[u8]) -> Cow<'_, [u8]> {
    if text.is_ascii() {
        return if text.iter().any(u8::is_ascii_uppercase) {
            Cow::Owned(text.to_ascii_lowercase())
        } else {
            Cow::Borrowed(text)
        };
    }
    let mut out = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        // Convert each character by itself: a prefix in lower case must stay a prefix of its word in lower case.
        for character in chunk.valid().chars().flat_map(char::to_lowercase) {
            out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        out.extend_from_slice(chunk.invalid());
    }
    Cow::Owned(out)
}

/// Calls `visit` with each tag of a value; tags may repeat. Without a separator the value is one tag, with its spaces.
pub(crate) fn tags(
    value: &[u8],
    separator: Option<u8>,
    is_case_sensitive: bool,
    keeps_empty: bool,
    visit: &mut dyn FnMut(&[u8]),
) {
    for mut tag in value.split(|&byte| Some(byte) == separator) {
        if separator.is_some() {
            tag = tag.trim_ascii();
        }
        if tag.is_empty() && !keeps_empty {
            continue;
        }
        if is_case_sensitive {
            visit(tag);
        } else {
            visit(&lower(tag));
        }
    }
}
