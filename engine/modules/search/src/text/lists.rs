//! The lists of words that belong to an index: stop words and synonyms. The copy of a schema shares them.

use super::lower;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The words that are too common to be indexed. The default has 33 English ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StopWords {
    /// Sorted.
    own: Option<Rc<[Vec<u8>]>>,
}

impl StopWords {
    /// These words instead of the default ones.
    pub(crate) fn own(mut words: Vec<Vec<u8>>) -> Self {
        for word in &mut words {
            *word = lower(word).into_owned();
        }
        words.sort();
        words.dedup();
        Self {
            own: Some(words.into()),
        }
    }

    /// The words in lower case and sorted, unless they are the default ones.
    pub(crate) fn own_words(&self) -> Option<&[Vec<u8>]> {
        self.own.as_deref()
    }

    /// Whether a word in lower case is one of them.
    #[rustfmt::skip]
    pub(crate) fn contains(&self, word: &[u8]) -> bool {
        match &self.own {
            Some(own) => own.binary_search_by(|stop_word| stop_word.as_slice().cmp(word)).is_ok(),
            None => matches!(word,
                b"a" | b"an" | b"and" | b"are" | b"as" | b"at" | b"be" | b"but" | b"by" | b"for" | b"if" | b"in"
                | b"into" | b"is" | b"it" | b"no" | b"not" | b"of" | b"on" | b"or" | b"such" | b"that" | b"the"
                | b"their" | b"then" | b"there" | b"these" | b"they" | b"this" | b"to" | b"was" | b"will" | b"with"),
        }
    }
}

/// For each word, the groups of synonyms to which it belongs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Synonyms(Rc<BTreeMap<Vec<u8>, Vec<Vec<u8>>>>);

impl Synonyms {
    /// Adds a word in any case to a group.
    pub(crate) fn add(&mut self, group: &[u8], word: &[u8]) {
        let groups = Rc::make_mut(&mut self.0)
            .entry(lower(word).into_owned())
            .or_default();
        if !groups.iter().any(|other| other == group) {
            groups.push(group.to_vec());
        }
    }

    /// The groups of a word in lower case.
    pub(crate) fn groups_of(&self, word: &[u8]) -> &[Vec<u8>] {
        self.0.get(word).map_or(&[], Vec::as_slice)
    }

    /// The words in the order of their bytes, each with its groups.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &[Vec<u8>])> {
        self.0
            .iter()
            .map(|(word, groups)| (word.as_slice(), groups.as_slice()))
    }

    /// Whether there is no group.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
