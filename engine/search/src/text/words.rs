//! The words of one document, as the text index gets them.

use super::{Language, STEM_MARK, SYNONYM_MARK, StopWords, Synonyms, normalize, spans};
use dovetail_seam::index::Value;
use std::ops::Range;

/// The number of stems that are remembered: 1 MB.
const KNOWN_STEMS: usize = 1 << 15;
/// A buffer is shrunk to this many entries before the next document.
const KEPT_CAPACITY: usize = 1 << 16;

/// How the texts of a document become words.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Analysis<'a> {
    pub(crate) language: Language,
    pub(crate) stop_words: &'a StopWords,
    pub(crate) synonyms: &'a Synonyms,
}

/// What the schema says about a text field.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TextField {
    pub(crate) number: u8,
    pub(crate) weight: f64,
    pub(crate) has_stems: bool,
    pub(crate) indexes_empty: bool,
}

/// The words of a document, with their stems and synonyms. One value serves all documents, one after the other.
#[derive(Debug, Default)]
pub(crate) struct Words {
    bytes: Vec<u8>,
    occurrences: Vec<Occurrence>,
    /// The position of the last word.
    position: u32,
    length: u32,
    /// A cache of stems, indexed by the hash of the word. The stemmer takes several times as long as all other work on
    /// a word.
    stems: Vec<KnownStem>,
}

/// A [`Value::Word`].
#[derive(Debug)]
struct Occurrence {
    /// In `Words::bytes`.
    word: Range<usize>,
    hash: u64,
    field: u8,
    position: u32,
    weight: u32,
}

/// A word with its stem. `bytes` has the word, and then the part of the stem after the first `shared` bytes.
#[derive(Clone, Copy, Debug, Default)]
struct KnownStem {
    language: Language,
    word_end: u8,
    /// How many bytes at the start of the word are also the start of the stem.
    shared: u8,
    stem_end: u8,
    bytes: [u8; 28],
}

impl Words {
    /// Begins the next document.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_CAPACITY);
        self.occurrences.clear();
        self.occurrences.shrink_to(KEPT_CAPACITY);
        (self.position, self.length) = (0, 0);
    }

    /// Adds the words of a text. Their positions follow those of the text before.
    pub(crate) fn add(&mut self, analysis: &Analysis<'_>, field: TextField, text: &[u8]) {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "frequencies are whole numbers"
        )]
        let weight = (field.weight as u32).max(1);
        if text.is_empty() && field.indexes_empty {
            self.count_word(weight);
            self.push(self.bytes.len(), field.number, weight);
        }
        for span in spans(text) {
            let start = self.bytes.len();
            normalize(&text[span], &mut self.bytes);
            let word = start..self.bytes.len();
            if word.is_empty() || analysis.stop_words.contains(&self.bytes[start..]) {
                self.bytes.truncate(start);
                continue;
            }
            self.count_word(weight);
            let hash = self.push(start, field.number, weight);
            if field.has_stems && self.write_stem(analysis.language, start, hash) {
                self.push(word.end, field.number, 1);
            }
            for group in analysis.synonyms.groups_of(&self.bytes[word]) {
                let start = self.bytes.len();
                self.bytes.push(SYNONYM_MARK);
                self.bytes.extend_from_slice(group);
                self.push(start, field.number, weight);
            }
        }
    }

    /// Leaves a gap before the next word, so that no phrase reaches from one value of a field into the next.
    pub(crate) const fn skip_positions(&mut self, count: u32) {
        self.position = self.position.saturating_add(count);
    }

    /// All occurrences, in the order of their positions.
    pub(crate) fn values(&self) -> impl ExactSizeIterator<Item = Value<'_>> {
        self.occurrences.iter().map(|it| Value::Word {
            word: &self.bytes[it.word.clone()],
            field: it.field,
            position: it.position,
            weight: it.weight,
        })
    }

    /// The sum of the weights of all plain words.
    pub(crate) const fn length(&self) -> u32 {
        self.length
    }

    /// The highest frequency of a word, a stem or a group of synonyms; 0 if there is none.
    pub(crate) fn max_frequency(&self) -> u32 {
        // Two words with the same hash would only change a score a little.
        let weights = self.occurrences.iter().map(|it| (it.hash, it.weight));
        let mut weights: Vec<_> = weights.collect();
        weights.sort_unstable_by_key(|it| it.0);
        let words = weights.chunk_by(|a, b| a.0 == b.0);
        let sums = words.map(|same| same.iter().fold(0, |sum, it| it.1.saturating_add(sum)));
        sums.max().unwrap_or(0)
    }

    /// Gives the next plain word its position, and its share of the length.
    const fn count_word(&mut self, weight: u32) {
        self.skip_positions(1);
        self.length = self.length.saturating_add(weight);
    }

    /// Adds the bytes from `start` as a word at the current position. Returns their hash (FNV-1a).
    fn push(&mut self, start: usize, field: u8, weight: u32) -> u64 {
        let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        let hash = self.bytes[start..].iter().fold(0xcbf2_9ce4_8422_2325, mix);
        self.occurrences.push(Occurrence {
            word: start..self.bytes.len(),
            hash,
            field,
            position: self.position,
            weight,
        });
        hash
    }

    /// Appends the marked stem of the word at `start`. Returns whether it is indexed with one.
    fn write_stem(&mut self, language: Language, start: usize, hash: u64) -> bool {
        if self.stems.is_empty() {
            self.stems = vec![KnownStem::default(); KNOWN_STEMS];
        }
        let known = &mut self.stems[usize::from(((hash >> 24) & 0xffff) as u16) % KNOWN_STEMS];
        let word = &self.bytes[start..];
        let found;
        let stem = if known.language == language && known.word() == word {
            known.stem()
        } else {
            found = language.indexed_stem(word).unwrap_or_default();
            known.remember(language, word, found.as_bytes());
            [found.as_bytes(), b""]
        };
        if stem.iter().all(|it| it.is_empty()) {
            return false;
        }
        self.bytes.push(STEM_MARK);
        stem.iter().for_each(|it| self.bytes.extend_from_slice(it));
        true
    }
}

impl KnownStem {
    fn word(&self) -> &[u8] {
        &self.bytes[..self.word_end.into()]
    }

    /// The stem in two parts. Both are empty if the word is indexed without a stem.
    fn stem(&self) -> [&[u8]; 2] {
        let end = &self.bytes[self.word_end.into()..self.stem_end.into()];
        [&self.bytes[..self.shared.into()], end]
    }

    /// Takes another word, if it fits.
    fn remember(&mut self, language: Language, word: &[u8], stem: &[u8]) {
        let shared = word.iter().zip(stem).take_while(|(a, b)| a == b).count();
        let ends = [word.len(), shared, word.len() + stem.len() - shared];
        if let Some(room) = self.bytes.get_mut(..ends[2])
            && let [Ok(word_end), Ok(shared), Ok(stem_end)] = ends.map(u8::try_from)
        {
            room[..word.len()].copy_from_slice(word);
            room[word.len()..].copy_from_slice(&stem[shared.into()..]);
            (self.language, self.shared) = (language, shared);
            (self.word_end, self.stem_end) = (word_end, stem_end);
        }
    }
}
