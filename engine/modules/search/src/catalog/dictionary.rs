//! A dictionary for spell checking.

use crate::text::lower;
use std::collections::BTreeSet;

/// Words as they were added.
#[derive(Debug, Default)]
pub(crate) struct Dictionary {
    words: BTreeSet<Vec<u8>>,
    /// The words that have capitals, each behind its form in lower case.
    capitalized: BTreeSet<(Vec<u8>, Vec<u8>)>,
}

/// The entry of `word` in [`Dictionary::capitalized`].
fn capitalized(word: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let lowered = lower(word);
    (*lowered != *word).then(|| (lowered.into_owned(), word.to_vec()))
}

impl Dictionary {
    /// The words in the order of their bytes.
    pub(crate) const fn words(&self) -> &BTreeSet<Vec<u8>> {
        &self.words
    }

    /// Returns whether the word is new.
    pub(crate) fn insert(&mut self, word: &[u8]) -> bool {
        self.capitalized.extend(capitalized(word));
        self.words.insert(word.to_vec())
    }

    /// Returns whether it had the word.
    pub(crate) fn remove(&mut self, word: &[u8]) -> bool {
        if let Some(entry) = capitalized(word) {
            self.capitalized.remove(&entry);
        }
        self.words.remove(word)
    }

    /// Whether it has `term`, which is in lower case, in any case.
    pub(crate) fn has_in_any_case(&self, term: &[u8]) -> bool {
        let next = self.capitalized.range((term.to_vec(), Vec::new())..).next();
        self.words.contains(term) || next.is_some_and(|(lower_case, _)| lower_case == term)
    }
}

impl Extend<Vec<u8>> for Dictionary {
    fn extend<I: IntoIterator<Item = Vec<u8>>>(&mut self, words: I) {
        for word in words {
            self.insert(&word);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_is_found_in_any_case_until_its_last_form_is_removed() {
        let mut dictionary = Dictionary::default();
        let forms = ["Paris", "paris", "PARIS"].map(str::as_bytes);
        dictionary.extend(forms.map(Vec::from));
        assert!(!dictionary.has_in_any_case(b"par"));
        for form in forms {
            assert!(dictionary.has_in_any_case(b"paris"));
            assert!(dictionary.remove(form));
        }
        assert!(!dictionary.has_in_any_case(b"paris"));
    }
}
