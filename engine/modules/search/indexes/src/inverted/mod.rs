//! The inverted indexes for text and for tags: the documents of each term, and the terms of each document.

mod dictionary;
mod forward;
mod pattern;
mod postings;

pub use pattern::selector;

use crate::blocks::Blocks;
use crate::search::{pause, resume};
use dictionary::Dictionary;
use dovetail_memory::{heap_bytes, prefetch};
use dovetail_seam::index::{
    Condition, DocId, DocSet, FieldIndex, IndexType, Kind, Occurrences, Pattern, Progress, Resume,
    Sizes, Steps, TermInfo, TextFields, Value,
};
use forward::{Occurrence, Record};
use pattern::{Matcher, Verdict, write_next};
use std::ops::ControlFlow;

/// The backend for text.
pub(crate) static TEXT: IndexType = IndexType::new("text", Kind::Text, |settings| {
    Box::new(InvertedIndex::new(Kind::Text, settings.seed))
});

/// The backend for tags.
pub(crate) static TAGS: IndexType = IndexType::new("tags", Kind::Tag, |settings| {
    Box::new(InvertedIndex::new(Kind::Tag, settings.seed))
});

/// The steps for finding a term in the dictionary.
const SEEK_STEPS: u64 = 20;
/// About how much memory a document takes among those of a term.
const POSTING_BYTES: usize = 4;
/// So many terms of a document are looked up together, so that their cache misses overlap.
const BATCH: usize = 32;
/// So many of the terms that a document had are loaded into the CPU cache before it changes.
const PREFETCHED: usize = 256;

/// The bytes of a value of this kind, and its occurrence without the number of the term.
#[inline]
fn term_of<'v>(value: &Value<'v>, kind: Kind) -> Option<(&'v [u8], Occurrence)> {
    match (*value, kind) {
        (Value::Tag(tag), Kind::Tag) => Some((tag, Occurrence::default())),
        (
            Value::Term {
                term,
                field,
                position,
                weight,
            },
            Kind::Text,
        ) => Some((
            term,
            Occurrence {
                term: 0,
                position,
                weight,
                field,
            },
        )),
        _ => None,
    }
}

#[derive(Debug)]
struct InvertedIndex {
    kind: Kind,
    dictionary: Dictionary,
    records: Blocks<Record>,
    /// The pairs of a document and one of its terms.
    pairs: usize,
    /// The memory that the records own.
    record_bytes: usize,
}

impl InvertedIndex {
    fn new(kind: Kind, seed: u64) -> Self {
        Self {
            kind,
            dictionary: Dictionary::new(seed),
            records: Blocks::default(),
            pairs: 0,
            record_bytes: 0,
        }
    }

    /// The record for `values`. Adds their terms to the dictionary; each must then get a document.
    fn record(&mut self, values: &[Value<'_>]) -> Record {
        let mut all = Vec::with_capacity(values.len());
        let kind = self.kind;
        for batch in values.chunks(BATCH) {
            let terms = || batch.iter().filter_map(|value| term_of(value, kind));
            let mut hashes = [0; BATCH];
            let mut count = 0;
            for (hash, (text, _)) in hashes.iter_mut().zip(terms()) {
                *hash = self.dictionary.hash(text);
                count += 1;
            }
            self.dictionary.prefetch(&hashes[..count]);
            for (&hash, (text, occurrence)) in hashes.iter().zip(terms()) {
                let term = self.dictionary.intern(hash, text);
                all.push(Occurrence { term, ..occurrence });
            }
        }
        Record::new(&all, self.kind == Kind::Text)
    }

    /// The number of the term that `condition` asks for.
    fn wanted(&self, condition: &Condition) -> Option<u32> {
        match condition {
            Condition::Term(text) => self.dictionary.id(text),
            _ => None,
        }
    }

    /// Visits the terms that `matcher` selects, from `next` on. Returns the bytes at which it has paused.
    fn walk(
        &self,
        matcher: &Matcher<'_>,
        mut next: Vec<u8>,
        steps: &mut Steps,
        visit: &mut dyn FnMut(TermInfo<'_>) -> ControlFlow<()>,
    ) -> Option<Vec<u8>> {
        let prefix = matcher.prefix();
        if next[..] < *prefix {
            next = prefix.to_vec();
        }

        'seek: loop {
            for (id, text) in self.dictionary.iter_from(&next) {
                if !text.starts_with(prefix) {
                    break;
                }
                let may_go_on = steps.spend(matcher.steps(text));
                match matcher.classify(text) {
                    Verdict::Yes => visit(self.dictionary.info(id)).continue_value()?,
                    Verdict::No => {}
                    Verdict::NoneUntil { shared, letter } => {
                        // A whole run of terms cannot match. Seek to the first bytes behind it.
                        write_next(shared, letter, &mut next)?;
                        if steps.spend(SEEK_STEPS) {
                            continue 'seek;
                        }
                        return Some(next);
                    }
                }
                if !may_go_on {
                    // The next possible term is this one with a NUL appended.
                    return Some([text, &[0]].concat());
                }
            }
            return None;
        }
    }
}

impl FieldIndex for InvertedIndex {
    fn insert(&mut self, doc: DocId, values: &[Value<'_>]) {
        self.replace(doc, values);
    }

    fn remove(&mut self, doc: DocId) {
        if self.records.get(doc).is_some() {
            self.replace(doc, &[]);
        }
    }

    /// Changes only the posting lists of the terms that the document gains or loses.
    fn replace(&mut self, doc: DocId, values: &[Value<'_>]) {
        // Prefetch in two stages, with other work in between to hide the cache misses: first the
        // dictionary entries of the old terms, and below their posting lists.
        let old_terms = |record: &Record| record.terms().take(PREFETCHED).collect::<Vec<_>>();
        let old_terms = self.records.get(doc).map(old_terms).unwrap_or_default();
        old_terms
            .iter()
            .for_each(|&term| self.dictionary.prefetch_term(term));

        let new = self.record(values);
        let old = self.records.slot(doc);
        if *old == new {
            return;
        }

        old_terms
            .iter()
            .for_each(|&term| self.dictionary.postings(term).prefetch());
        for term in new.terms_without(old) {
            self.dictionary.add(term, doc);
        }
        for term in old.terms_without(&new) {
            self.dictionary.remove(term, doc);
        }

        self.pairs = self.pairs + new.len() - old.len();
        self.record_bytes = self.record_bytes + heap_bytes(new.bytes()) - heap_bytes(old.bytes());
        *old = new;
        if values.is_empty() {
            self.records.shrink_at(doc, |record| record.len() == 0);
        }
    }

    fn estimate(&self, condition: &Condition) -> u64 {
        let term = self.wanted(condition);
        term.map_or(0, |term| self.dictionary.postings(term).len())
    }

    fn find(
        &self,
        condition: &Condition,
        from: &mut Resume,
        steps: &mut Steps,
        found: &mut DocSet,
    ) -> Progress {
        let next = self.wanted(condition).and_then(|term| {
            let postings = self.dictionary.postings(term);
            postings.add_to(found, resume(from), steps)
        });
        next.map_or(Progress::Done, |next| pause(from, next))
    }

    fn matches(&self, doc: DocId, condition: &Condition) -> bool {
        let term = self.wanted(condition);
        term.is_some_and(|term| self.dictionary.postings(term).contains(doc))
    }

    fn terms(
        &self,
        pattern: &Pattern,
        from: &mut Resume,
        steps: &mut Steps,
        visit: &mut dyn FnMut(TermInfo<'_>) -> ControlFlow<()>,
    ) -> Progress {
        steps.spend(SEEK_STEPS);
        if let Pattern::Exact(text) = pattern {
            if let Some(id) = self.dictionary.id(text) {
                let _is_the_last = visit(self.dictionary.info(id));
            }
            return Progress::Done;
        }
        let next = self.walk(&Matcher::new(pattern), resume(from), steps, visit);
        next.map_or(Progress::Done, |next| pause(from, next))
    }

    fn occurrences(
        &self,
        doc: DocId,
        term: u32,
        positions: Option<&mut Vec<u32>>,
    ) -> Option<Occurrences> {
        let record = self.records.get(doc)?;
        let at = record.find(term)?;
        Some(match self.kind {
            Kind::Text => record.occurrences(at, positions),
            _ => Occurrences {
                frequency: 1,
                fields: TextFields::MAX,
            },
        })
    }

    fn prefetch(&self, docs: &[DocId]) {
        let records = || docs.iter().filter_map(|&doc| self.records.get(doc));
        records().for_each(prefetch);
        records().for_each(Record::prefetch_cells);
    }

    fn sizes(&self) -> Sizes {
        let records = self.records.bytes() + self.record_bytes;
        Sizes {
            terms: self.dictionary.len() as u64,
            records: self.pairs as u64,
            bytes: (self.dictionary.bytes() + self.pairs * POSTING_BYTES + records) as u64,
        }
    }

    fn drain(&mut self, steps: &mut Steps) -> Progress {
        match self.records.drain(steps, |_| 5) {
            Progress::Done => self.dictionary.drain(steps),
            Progress::More => Progress::More,
        }
    }

    fn check(&self) {
        let mut pairs = 0;
        let mut bytes = 0;
        for (doc, record) in self.records.iter() {
            let has_doc = |term| self.dictionary.postings(term).contains(doc);
            assert!(record.terms().all(has_doc));
            pairs += record.len();
            bytes += heap_bytes(record.bytes());
        }
        assert_eq!((pairs, bytes), (self.pairs, self.record_bytes));
        self.dictionary.check(pairs as u64);
    }
}
