//! Text analysis: the tokenizer, stemming, stop words and synonyms.
//!
//! The text index has three kinds of terms: plain ones, stems behind `+`, and groups of synonyms behind `~`.

mod language;
mod lists;
mod terms;
#[cfg(test)]
mod tests;
mod tokenizer;

pub(crate) use language::Language;
pub(crate) use lists::{StopWords, Synonyms};
pub(crate) use terms::{Analysis, Terms, TextField};
pub(crate) use tokenizer::{is_escapable, is_plain, lower, normalize, spans, tags, unescape};

/// Stands before a stem.
pub(crate) const STEM_MARK: u8 = b'+';
/// Stands before the name of a group of synonyms.
pub(crate) const SYNONYM_MARK: u8 = b'~';

/// Whether a term of the text index is neither a stem nor a group of synonyms.
pub(crate) const fn is_plain_word(word: &[u8]) -> bool {
    !matches!(word, [STEM_MARK | SYNONYM_MARK, ..])
}

/// Bytes from a client as text for an error or an explanation.
pub(crate) fn shown(text: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(text)
}
