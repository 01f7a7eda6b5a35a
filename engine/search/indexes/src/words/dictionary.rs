//! The words of an index with their documents, found by their bytes, by their number, or in order.

use super::postings::Postings;
use crate::blocks::Blocks;
use crate::sorted::{Entry, Position, Sorted};
use dovetail_memory::{PackedTable, Shape, heap_bytes};
use dovetail_seam::index::{DocId, DocSet, Progress, Steps, Word};

/// A word. One whose number is free has no bytes and no documents.
#[derive(Debug, Default)]
struct Term {
    text: Box<[u8]>,
    postings: Postings,
}

/// The words that some document has.
#[derive(Debug)]
pub(super) struct Dictionary {
    terms: Blocks<Term>,
    /// The number of each word.
    ids: PackedTable,
    hasher: ahash::RandomState,
    /// The numbers in the order of their words. The keys are their [`head`]s, so few comparisons read a word.
    order: Sorted,
    /// The numbers of removed words. The lowest is used first, because low numbers make records short.
    free: DocSet,
    /// The memory that the texts own.
    text_bytes: usize,
}

/// The first eight bytes, filled up with zeros, as a number that has their order.
fn head(text: &[u8]) -> u64 {
    let mut bytes = [0; 8];
    let len = text.len().min(8);
    bytes[..len].copy_from_slice(&text[..len]);
    u64::from_be_bytes(bytes)
}

impl Dictionary {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            terms: Blocks::default(),
            ids: PackedTable::new(Shape::Pairs),
            hasher: dovetail_base::map::hasher(seed),
            order: Sorted::default(),
            free: DocSet::new(),
            text_bytes: 0,
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.order.len()
    }

    /// The memory without that of the postings.
    pub(super) const fn bytes(&self) -> usize {
        self.terms.bytes() + self.ids.memory() + self.order.bytes() + self.text_bytes
    }

    fn term(&self, id: u32) -> &Term {
        self.terms.get(id).expect("the number was given to a word")
    }

    pub(super) fn postings(&self, id: u32) -> &Postings {
        &self.term(id).postings
    }

    pub(super) fn word(&self, id: u32) -> Word<'_> {
        let Term { text, postings } = self.term(id);
        let documents = postings.len();
        Word {
            text,
            id,
            documents,
        }
    }

    pub(super) fn id(&self, text: &[u8]) -> Option<u32> {
        let id = self.ids.get(self.hasher.hash_one(text), text)?;
        Some(u32::from_le_bytes(*id.first_chunk()?))
    }

    /// The place of `text` in the order.
    fn position(&self, text: &[u8]) -> Position {
        let wanted = head(text);
        self.order.seek(|Entry { key, id }| {
            if key == wanted {
                *self.term(id).text < *text
            } else {
                key < wanted
            }
        })
    }

    /// The numbers and bytes of the words from `first` on, in order.
    pub(super) fn iter_from<'d>(
        &'d self,
        first: &[u8],
    ) -> impl Iterator<Item = (u32, &'d [u8])> + use<'d> {
        let entries = self.order.iter_from(self.position(first));
        entries.map(|entry| (entry.id, &*self.term(entry.id).text))
    }

    /// The number of a word, which is added if it is new. A new word must get a document before anything is removed.
    pub(super) fn intern(&mut self, text: &[u8]) -> u32 {
        if let Some(id) = self.id(text) {
            return id;
        }
        let unused = u32::try_from(self.len()).expect("no memory holds 2^32 words");
        let id = self.free.min().unwrap_or(unused);
        self.free.remove(id);
        let key = head(text);
        self.order.insert(self.position(text), Entry { key, id });
        let hash = |text: &[u8]| self.hasher.hash_one(text);
        self.ids.insert(hash(text), text, &id.to_le_bytes(), &hash);
        self.terms.slot(id).text = text.into();
        self.text_bytes += heap_bytes(text.len());
        id
    }

    /// Adds a document to those of a word.
    pub(super) fn add(&mut self, id: u32, doc: DocId) {
        self.terms.slot(id).postings.add(doc);
    }

    /// Removes a document from those of a word, and the word with its last document.
    pub(super) fn remove(&mut self, id: u32, doc: DocId) {
        let postings = &mut self.terms.slot(id).postings;
        postings.remove(doc);
        if !matches!(postings, Postings::None) {
            return;
        }
        self.order.remove(self.position(&self.term(id).text));
        let text = std::mem::take(&mut self.terms.slot(id).text);
        self.ids.remove(self.hasher.hash_one(&*text), &text);
        self.text_bytes -= heap_bytes(text.len());
        self.free.insert(id);
    }

    /// Frees a part.
    pub(super) fn drain(&mut self, steps: &mut Steps) -> Progress {
        while !self.ids.is_empty() {
            self.ids.drain(&mut 16);
            if !steps.spend(32) {
                return Progress::More;
            }
        }
        if self.order.drain(steps) == Progress::More {
            return Progress::More;
        }
        self.terms.drain(steps, |it| 8 + it.postings.len() / 256)
    }

    /// Asserts that the dictionary is consistent, and that it has `pairs` pairs of a word and a document.
    pub(super) fn check(&self, pairs: u64) {
        self.order.check(|entry| &self.term(entry.id).text);
        assert_eq!(self.ids.len(), self.len());
        for (id, text) in self.iter_from(&[]) {
            assert_eq!(self.id(text), Some(id));
        }
        let mut sum = 0;
        for (id, term) in self.terms.iter() {
            assert_eq!(self.free.contains(id), term.postings.len() == 0);
            sum += term.postings.len();
        }
        assert_eq!(sum, pairs);
    }
}
