//! The terms of one document, with their stems and synonyms, as the inverted index gets them.

use super::peaks::Peaks;
use super::{
    JOINED_MARK, Language, PHONETIC_MARK, STEM_MARK, SYNONYM_MARK, StopWords, Synonyms, is_plain,
    joined_words, normalize, phonetic, spans,
};
use dovetail_memory::prefetch;
use dovetail_seam::index::Value;
use std::ops::Range;

/// The cache of stems has so many sets, with room for so many words each: 1 MB.
const STEM_SETS: usize = 1 << 13;
const STEM_WAYS: usize = 4;
/// The stems of so many words are looked up together, so that their cache misses overlap.
const BATCH: usize = 32;
/// The frequencies of up to so many occurrences are added up in a hash table. Clients can choose words that collide
/// there, so more are sorted.
const HASHED_MAX: usize = 256;
/// A buffer is shrunk to this many entries before the next document.
const KEPT_CAPACITY: usize = 1 << 16;

/// How the texts of a document become words.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Analysis<'a> {
    pub(crate) language: Language,
    pub(crate) stop_words: &'a StopWords,
    pub(crate) synonyms: &'a Synonyms,
}

/// The settings of a text field in the schema.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TextField {
    pub(crate) number: u8,
    pub(crate) weight: f64,
    pub(crate) has_stems: bool,
    pub(crate) is_phonetic: bool,
    pub(crate) indexes_empty: bool,
}

/// The words of a document, with their stems and synonyms. One value serves all documents, one after the other.
#[derive(Debug, Default)]
pub(crate) struct Terms {
    bytes: Vec<u8>,
    occurrences: Vec<Occurrence>,
    /// The position of the last word.
    position: u32,
    length: u32,
    /// A cache of stems, indexed by the hash of the word. The stemmer takes several times as long as all other work on
    /// a word.
    stems: Vec<StemSet>,
    batch: Batch,
}

/// Words in `Terms::bytes` with their hashes.
type Batch = Vec<(Range<usize>, u64)>;

/// Words whose hashes have the same [`set_of`], the newest first.
#[derive(Clone, Copy, Debug, Default)]
#[repr(align(128))]
struct StemSet([CachedStem; STEM_WAYS]);

/// A [`Value::Term`].
#[derive(Debug)]
struct Occurrence {
    /// In `Terms::bytes`.
    term: Range<usize>,
    hash: u64,
    field: u8,
    position: u32,
    weight: u32,
}

/// A word with its stem. `bytes` has the word, and then the part of the stem after the first `shared` bytes.
#[derive(Clone, Copy, Debug, Default)]
struct CachedStem {
    language: Language,
    /// A byte of the word's hash, which saves most comparisons.
    tag: u8,
    word_end: u8,
    /// How many bytes at the start of the word are also the start of the stem.
    shared: u8,
    stem_end: u8,
    bytes: [u8; 27],
}

impl Terms {
    /// Begins the next document.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_CAPACITY);
        self.occurrences.clear();
        self.occurrences.shrink_to(KEPT_CAPACITY);
        self.position = 0;
        self.length = 0;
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
            self.count_term(weight);
            self.push(self.bytes.len(), field.number, weight);
        }

        let mut done = 0;
        for joined in joined_words(text) {
            self.add_words(analysis, field, weight, &text[done..joined.start]);
            done = joined.end;
            self.add_joined(analysis, field, weight, &text[joined]);
        }
        self.add_words(analysis, field, weight, &text[done..]);
    }

    /// Adds words that have only line breaks between them, and around them the pair of their [joined word](JOINED_MARK).
    fn add_joined(&mut self, analysis: &Analysis<'_>, field: TextField, weight: u32, text: &[u8]) {
        let start = self.bytes.len();
        self.bytes.push(JOINED_MARK);
        normalize(text, analysis.language, &mut self.bytes);
        let term = start..self.bytes.len();
        let hash = hash_of(&self.bytes[start..]);
        let before_next_word = |position: u32, weight| Occurrence {
            term: term.clone(),
            hash,
            field: field.number,
            position: position.saturating_add(1),
            weight,
        };

        self.occurrences
            .push(before_next_word(self.position, weight));
        self.add_words(analysis, field, weight, text);
        self.occurrences.push(before_next_word(self.position, 0));
    }

    fn add_words(&mut self, analysis: &Analysis<'_>, field: TextField, weight: u32, text: &[u8]) {
        // Most words need only lower case, which is quicker for the whole text. They stay in this copy.
        let offset = self.bytes.len();
        let is_all_plain = is_plain(text);
        self.bytes.extend_from_slice(text);
        self.bytes[offset..].make_ascii_lowercase();
        if field.has_stems && self.stems.is_empty() {
            self.stems = vec![StemSet::default(); STEM_SETS];
        }

        // Words are added in batches, so that the prefetches of their cached stems overlap.
        let mut batch = std::mem::take(&mut self.batch);
        for span in spans(text, analysis.language) {
            let mut term = offset + span.start..offset + span.end;
            if !is_all_plain && !is_plain(&text[span.clone()]) {
                term.start = self.bytes.len();
                normalize(&text[span], analysis.language, &mut self.bytes);
                term.end = self.bytes.len();
            }
            let bytes = &self.bytes[term.clone()];
            if bytes.is_empty() || analysis.stop_words.contains(bytes) {
                continue;
            }

            let hash = hash_of(bytes);
            if field.has_stems {
                self.stems[set_of(hash)]
                    .0
                    .iter()
                    .step_by(2)
                    .for_each(prefetch);
            }
            batch.push((term, hash));
            if batch.len() == BATCH {
                self.add_batch(analysis, field, weight, &mut batch);
            }
        }
        self.add_batch(analysis, field, weight, &mut batch);
        self.batch = batch;
    }

    /// Adds the words of `batch`, each with its stem, its phonetic code, its parts and its synonyms, and empties it.
    fn add_batch(
        &mut self,
        analysis: &Analysis<'_>,
        field: TextField,
        weight: u32,
        batch: &mut Batch,
    ) {
        for (term, hash) in batch.drain(..) {
            self.count_term(weight);
            self.push_word(term.clone(), hash, field.number, weight);
            let start = self.bytes.len();
            // A stem counts once, whatever the weight of the field.
            if field.has_stems && self.write_stem(analysis.language, term.clone(), hash) {
                self.push(start, field.number, 1);
            }
            if field.is_phonetic
                && let Some(code) = phonetic::indexed_code(&self.bytes[term.clone()])
            {
                let start = self.bytes.len();
                self.bytes.push(PHONETIC_MARK);
                self.bytes.extend_from_slice(code.as_bytes());
                self.push(start, field.number, weight);
            }
            if analysis.language.is_chinese() {
                self.add_parts(analysis, term.clone(), field.number, weight);
            }
            if !analysis.synonyms.is_empty() {
                self.add_synonyms(analysis.synonyms, term, field.number, weight);
            }
        }
    }

    /// Adds the shorter words inside `word` at the current position, with their synonyms.
    fn add_parts(&mut self, analysis: &Analysis<'_>, word: Range<usize>, field: u8, weight: u32) {
        for part in analysis.language.parts(&self.bytes[word.clone()]) {
            let part = word.start + part.start..word.start + part.end;
            let hash = hash_of(&self.bytes[part.clone()]);
            self.push_word(part.clone(), hash, field, weight);
            self.add_synonyms(analysis.synonyms, part, field, weight);
        }
    }

    /// Adds the groups of `word` at the current position.
    fn add_synonyms(&mut self, synonyms: &Synonyms, word: Range<usize>, field: u8, weight: u32) {
        for group in synonyms.groups_of(&self.bytes[word]) {
            let start = self.bytes.len();
            self.bytes.push(SYNONYM_MARK);
            self.bytes.extend_from_slice(group);
            self.push(start, field, weight);
        }
    }

    /// Leaves a gap before the next word, so that no phrase reaches from one value of a field into the next.
    pub(crate) const fn skip_positions(&mut self, count: u32) {
        self.position = self.position.saturating_add(count);
    }

    /// All occurrences, in the order of their positions.
    pub(crate) fn values(&self) -> impl ExactSizeIterator<Item = Value<'_>> {
        self.occurrences.iter().map(|occurrence| Value::Term {
            term: &self.bytes[occurrence.term.clone()],
            field: occurrence.field,
            position: occurrence.position,
            weight: occurrence.weight,
        })
    }

    /// The sum of the weights of all plain words.
    pub(crate) const fn length(&self) -> u32 {
        self.length
    }

    /// The highest frequencies of words, stems and all other terms. Searches rely on no term having a higher one.
    pub(crate) fn peaks(&self) -> Peaks {
        // Two words with the same hash would only change a score a little.
        let weights = self
            .occurrences
            .iter()
            .map(|occurrence| (occurrence.hash, occurrence.weight));
        if weights.len() <= HASHED_MAX {
            peaks_by_hashing(weights)
        } else {
            peaks_by_sorting(weights.collect())
        }
    }

    /// Gives the next plain word its position, and its share of the length.
    const fn count_term(&mut self, weight: u32) {
        self.skip_positions(1);
        self.length = self.length.saturating_add(weight);
    }

    /// Adds the bytes from `start` as a word at the current position.
    fn push(&mut self, start: usize, field: u8, weight: u32) {
        let hash = hash_of(&self.bytes[start..]);
        self.push_word(start..self.bytes.len(), hash, field, weight);
    }

    #[inline]
    fn push_word(&mut self, term: Range<usize>, hash: u64, field: u8, weight: u32) {
        self.occurrences.push(Occurrence {
            term,
            hash,
            field,
            position: self.position,
            weight,
        });
    }

    /// Appends the marked stem of `term`. Returns whether it is indexed with one.
    #[inline]
    fn write_stem(&mut self, language: Language, term: Range<usize>, hash: u64) -> bool {
        let set = &mut self.stems[set_of(hash)].0;
        let term = &self.bytes[term];
        // The hash selects a set of the stem cache. One more byte of it rules out most other words.
        let tag = hash.to_le_bytes()[4];
        let is_hit = |cached: &&CachedStem| {
            cached.tag == tag && cached.language == language && cached.term() == term
        };

        let found;
        let stem = if let Some(cached) = set.iter().find(is_hit) {
            cached.stem()
        } else {
            found = language.indexed_stem(term).unwrap_or_default();
            if let Some(cached) = CachedStem::new(language, tag, term, found.as_bytes()) {
                // The set is a small cache: the new stem goes first, and the oldest drops out.
                set.copy_within(..STEM_WAYS - 1, 1);
                set[0] = cached;
            }
            [found.as_bytes(), b""]
        };

        if stem.iter().all(|piece| piece.is_empty()) {
            return false;
        }
        self.bytes.push(STEM_MARK);
        stem.iter()
            .for_each(|piece| self.bytes.extend_from_slice(piece));
        true
    }
}

impl CachedStem {
    fn term(&self) -> &[u8] {
        &self.bytes[..self.word_end.into()]
    }

    /// The stem in two parts. Both are empty if the word is indexed without a stem.
    fn stem(&self) -> [&[u8]; 2] {
        let end = &self.bytes[self.word_end.into()..self.stem_end.into()];
        [&self.bytes[..self.shared.into()], end]
    }

    /// `None` if they do not fit.
    fn new(language: Language, tag: u8, term: &[u8], stem: &[u8]) -> Option<Self> {
        let shared = term.iter().zip(stem).take_while(|(a, b)| a == b).count();
        let mut bytes = Self::default().bytes;
        let end = term.len() + stem.len() - shared;
        bytes
            .get_mut(term.len()..end)?
            .copy_from_slice(&stem[shared..]);
        bytes[..term.len()].copy_from_slice(term);
        Some(Self {
            language,
            tag,
            word_end: term.len().try_into().ok()?,
            shared: shared.try_into().ok()?,
            stem_end: end.try_into().ok()?,
            bytes,
        })
    }
}

/// FNV-1a, and a product that lets the last byte change the high bits too.
#[inline]
pub(super) fn hash_of(term: &[u8]) -> u64 {
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    term.iter()
        .fold(0xcbf2_9ce4_8422_2325, mix)
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Sums a few `weights` by the hashes of their terms, in a small table with linear probing.
fn peaks_by_hashing(weights: impl ExactSizeIterator<Item = (u64, u32)>) -> Peaks {
    // Each slot has a hash and its sum, which is 0 if the slot is empty.
    let mut sums = vec![(0, 0); (2 * weights.len()).next_power_of_two()];
    let mask = sums.len() - 1;
    let add = |(hash, weight): (u64, u32)| {
        let mut slot = set_of(hash) & mask;
        while sums[slot].1 != 0 && sums[slot].0 != hash {
            slot = (slot + 1) & mask;
        }
        sums[slot] = (hash, weight.saturating_add(sums[slot].1));
        sums[slot]
    };
    // `Peaks` keeps only maximums, so the partial sums do no harm.
    Peaks::of(weights.map(add))
}

/// Sums any number of `weights` by the hashes of their terms.
fn peaks_by_sorting(mut weights: Vec<(u64, u32)>) -> Peaks {
    weights.sort_unstable_by_key(|(hash, _)| *hash);
    let terms = weights.chunk_by(|a, b| a.0 == b.0);
    let sum = |same: &[(u64, u32)]| {
        same.iter()
            .fold(0, |sum, (_, weight)| weight.saturating_add(sum))
    };
    Peaks::of(terms.map(|same| (same[0].0, sum(same))))
}

#[inline]
const fn set_of(hash: u64) -> usize {
    (hash >> 48) as usize % STEM_SETS
}
