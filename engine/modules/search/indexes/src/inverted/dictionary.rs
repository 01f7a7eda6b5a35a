//! The term dictionary of an inverted index: terms with their documents, found by their bytes, by their number, or in
//! order.

use super::postings::Postings;
use crate::blocks::Blocks;
use crate::sorted::{Entry, Position, Sorted};
use dovetail_memory::{heap_bytes, prefetch};
use dovetail_seam::index::{DocId, DocSet, Progress, Steps, TermInfo};
use std::num::NonZeroU32;

/// The longest term that needs no allocation.
const INLINE_MAX: usize = 30;
/// The hash table has this many buckets for each term, so most lookups read one term.
const BUCKETS_PER_TERM: usize = 2;

/// The bytes of a term.
#[derive(Debug)]
enum Text {
    Inline(u8, [u8; INLINE_MAX]),
    Boxed(Box<[u8]>),
}

impl Default for Text {
    fn default() -> Self {
        Self::Inline(0, [0; INLINE_MAX])
    }
}

impl Text {
    fn new(text: &[u8]) -> Self {
        match u8::try_from(text.len()) {
            Ok(len) if text.len() <= INLINE_MAX => {
                let mut bytes = [0; INLINE_MAX];
                bytes[..text.len()].copy_from_slice(text);
                Self::Inline(len, bytes)
            }
            _ => Self::Boxed(text.into()),
        }
    }

    #[inline]
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Inline(len, bytes) => &bytes[..usize::from(*len)],
            Self::Boxed(bytes) => bytes,
        }
    }

    fn heap_bytes(&self) -> usize {
        match self {
            Self::Inline(..) => 0,
            Self::Boxed(bytes) => heap_bytes(bytes.len()),
        }
    }
}

/// The number of a term plus 1, in the chain of a bucket.
type Link = Option<NonZeroU32>;

/// A term, in one cache line. One whose number is free has no bytes and no documents.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Term {
    text: Text,
    postings: Postings,
    hash: u32,
    next: Link,
}

/// The terms that some document has.
#[derive(Debug)]
pub(super) struct Dictionary {
    terms: Blocks<Term>,
    /// Stands for the terms whose block was freed. A paused query may still have their numbers.
    removed: Term,
    /// A hash table with chains. It grows by linear hashing, which splits one bucket at a time.
    buckets: Blocks<Link>,
    bucket_count: u32,
    hasher: ahash::RandomState,
    /// The numbers in the order of their terms. The keys are their [`head`]s, so few comparisons read a term.
    order: Sorted,
    /// The numbers of removed terms. The lowest is used first, because low numbers make records short.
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
            removed: Term::default(),
            buckets: Blocks::default(),
            bucket_count: 1,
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
        self.terms.bytes() + self.buckets.bytes() + self.order.bytes() + self.text_bytes
    }

    #[inline]
    fn term(&self, id: u32) -> &Term {
        self.terms.get(id).unwrap_or(&self.removed)
    }

    pub(super) fn postings(&self, id: u32) -> &Postings {
        &self.term(id).postings
    }

    pub(super) fn info(&self, id: u32) -> TermInfo<'_> {
        let Term { text, postings, .. } = self.term(id);
        let documents = postings.len();
        TermInfo {
            text: text.bytes(),
            id,
            documents,
        }
    }

    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "words have 32 bits")]
    pub(super) fn hash(&self, text: &[u8]) -> u32 {
        self.hasher.hash_one(text) as u32
    }

    #[inline]
    fn bucket_of(&self, hash: u32) -> u32 {
        let mask = u32::MAX >> self.bucket_count.leading_zeros();
        let is_split = hash & mask < self.bucket_count;
        hash & (mask >> u32::from(!is_split))
    }

    /// The numbers and terms of the terms in the bucket of `hash`.
    #[inline]
    fn chain(&self, hash: u32) -> impl Iterator<Item = (u32, &Term)> {
        let mut next = self.buckets.get(self.bucket_of(hash)).copied().flatten();
        std::iter::from_fn(move || {
            let id = next?.get() - 1;
            next = self.term(id).next;
            Some((id, self.term(id)))
        })
    }

    #[inline]
    fn find(&self, hash: u32, text: &[u8]) -> Option<u32> {
        let mut chain = self.chain(hash);
        let (id, _) = chain.find(|(_, term)| term.hash == hash && term.text.bytes() == text)?;
        Some(id)
    }

    pub(super) fn id(&self, text: &[u8]) -> Option<u32> {
        self.find(self.hash(text), text)
    }

    /// Loads what the lookups of these hashes read into the CPU cache. The loads overlap.
    pub(super) fn prefetch(&self, hashes: &[u32]) {
        let buckets = || {
            hashes
                .iter()
                .filter_map(|&hash| self.buckets.get(self.bucket_of(hash)))
        };
        buckets().for_each(prefetch);
        let terms = buckets().filter_map(|link| self.terms.get(link.as_ref()?.get() - 1));
        terms.for_each(prefetch);
    }

    /// Loads a term into the CPU cache.
    #[inline]
    pub(super) fn prefetch_term(&self, id: u32) {
        prefetch(self.term(id));
    }

    /// Puts a term at the start of the chain of its bucket.
    fn link(&mut self, id: u32) {
        let bucket = self.buckets.slot(self.bucket_of(self.term(id).hash));
        self.terms.slot(id).next = std::mem::replace(bucket, NonZeroU32::new(id + 1));
    }

    /// Takes the term `id` out of the chain of its bucket.
    fn unlink(&mut self, id: u32) {
        let Term { hash, next, .. } = *self.term(id);
        let before = self
            .chain(hash)
            .take_while(|(other, _)| *other != id)
            .last();
        match before {
            Some((before, _)) => self.terms.slot(before).next = next,
            None => *self.buckets.slot(self.bucket_of(hash)) = next,
        }
        self.buckets
            .shrink_at(self.bucket_of(hash), Option::is_none);
    }

    /// Adds a bucket, which gets a part of the terms of an older one.
    fn split_bucket(&mut self) {
        let mut next = self
            .buckets
            .take(self.bucket_count - (1 << self.bucket_count.ilog2()));
        self.bucket_count += 1;
        while let Some(link) = next {
            next = self.term(link.get() - 1).next;
            self.link(link.get() - 1);
        }
    }

    /// The position of `text` in the order.
    fn position(&self, text: &[u8]) -> Position {
        let wanted = head(text);
        self.order.seek(|Entry { key, id }| {
            if key == wanted {
                self.term(id).text.bytes() < text
            } else {
                key < wanted
            }
        })
    }

    /// The numbers and bytes of the terms from `first` on, in order.
    pub(super) fn iter_from<'d>(
        &'d self,
        first: &[u8],
    ) -> impl Iterator<Item = (u32, &'d [u8])> + use<'d> {
        let entries = self.order.iter_from(self.position(first));
        entries.map(|entry| (entry.id, self.term(entry.id).text.bytes()))
    }

    /// The number of a term, which is added if it is new. A new term must get a document before anything is removed.
    #[inline]
    pub(super) fn intern(&mut self, hash: u32, text: &[u8]) -> u32 {
        let id = self
            .find(hash, text)
            .unwrap_or_else(|| self.add_term(hash, text));
        self.postings(id).prefetch();
        id
    }

    #[inline(never)]
    fn add_term(&mut self, hash: u32, text: &[u8]) -> u32 {
        let unused = i32::try_from(self.len()).expect("no memory holds 2^31 words");
        let id = self.free.min().unwrap_or(unused.cast_unsigned());
        self.free.remove(id);
        while (self.bucket_count as usize) < BUCKETS_PER_TERM * self.len() {
            self.split_bucket();
        }
        let key = head(text);
        self.order.insert(self.position(text), Entry { key, id });
        let term = self.terms.slot(id);
        term.text = Text::new(text);
        term.hash = hash;
        self.text_bytes += term.text.heap_bytes();
        self.link(id);
        id
    }

    /// Adds a document to those of a term.
    #[inline]
    pub(super) fn add(&mut self, id: u32, doc: DocId) {
        self.terms.slot(id).postings.add(doc);
    }

    /// Removes a document from those of a term, and the term with its last document.
    pub(super) fn remove(&mut self, id: u32, doc: DocId) {
        let postings = &mut self.terms.slot(id).postings;
        postings.remove(doc);
        if !matches!(postings, Postings::None) {
            return;
        }
        self.order.remove(self.position(self.term(id).text.bytes()));
        self.unlink(id);
        self.text_bytes -= self.terms.take(id).text.heap_bytes();
        self.terms
            .shrink_at(id, |term| matches!(term.postings, Postings::None));
        self.free.insert(id);
    }

    /// Frees a part.
    pub(super) fn drain(&mut self, steps: &mut Steps) -> Progress {
        if self.buckets.drain(steps, |_| 1) == Progress::More
            || self.order.drain(steps) == Progress::More
        {
            return Progress::More;
        }
        self.terms
            .drain(steps, |term| 8 + term.postings.len() / 256)
    }

    /// Asserts that the dictionary is consistent, and that it has `pairs` pairs of a term and a document.
    pub(super) fn check(&self, pairs: u64) {
        self.order.check(|entry| self.term(entry.id).text.bytes());
        let chained = (0..self.bucket_count).map(|bucket| self.chain(bucket).count());
        assert_eq!(chained.sum::<usize>(), self.len());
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
