//! Text analysis: the tokenizer, stemming, phonetic codes, stop words and synonyms.
//!
//! The text index has five kinds of terms: plain ones, stems behind `+`, phonetic codes behind `<`, groups of synonyms behind `~`, and
//! [joined words](JOINED_MARK) behind a line feed.

pub(crate) mod chinese;
mod language;
mod lists;
mod peaks;
pub(crate) mod phonetic;
mod terms;
#[cfg(test)]
mod tests;
mod tokenizer;

pub(crate) use language::Language;
pub(crate) use lists::{StopWords, Synonyms};
pub(crate) use peaks::{Bucket, Peaks};
pub(crate) use terms::{Analysis, Terms, TextField};
pub(crate) use tokenizer::{
    is_escapable, is_plain, joined_words, lower, normalize, spans, tags, unescape,
};

/// Stands before a stem.
pub(crate) const STEM_MARK: u8 = b'+';
/// Stands before a phonetic code.
pub(crate) const PHONETIC_MARK: u8 = b'<';
/// Stands before the name of a group of synonyms.
pub(crate) const SYNONYM_MARK: u8 = b'~';
/// Stands before a joined word: words with only line breaks between them, written as one. Redis indexes them that way, so RedisVL
/// leaves line breaks out of its phrases. Only words in quotes look for such a term. It occurs in pairs: at the position of its first
/// word, and at the position after its last.
pub(crate) const JOINED_MARK: u8 = b'\n';

/// Whether a term of the text index is a word as it was written, in lower case.
pub(crate) const fn is_plain_word(word: &[u8]) -> bool {
    !matches!(
        word,
        [STEM_MARK | PHONETIC_MARK | SYNONYM_MARK | JOINED_MARK, ..]
    )
}

/// The error for `what`, in a build without the cargo feature that it needs.
pub(crate) fn lacks_feature(what: &str, feature: &str) -> String {
    format!("{what} needs a server that is built with `cargo build --release --features {feature}`")
}

/// Bytes from a client as text for an error or an explanation.
pub(crate) fn utf8_lossy(text: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(text)
}
