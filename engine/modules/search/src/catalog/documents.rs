//! The documents of an index: their numbers, their keys, and what scores need to know of them.

use super::expire_times::ExpireTimes;
use super::slots::Served;
use crate::text::Peaks;
use dovetail_base::map::hasher;
use dovetail_indexes::Blocks;
use dovetail_memory::{PackedTable, Shape, heap_bytes, prefetch};
use dovetail_seam::index::{DocId, DocSet, Progress, Steps};
use std::hash::{BuildHasher, Hash, Hasher};
use std::num::NonZeroU64;

/// The steps for freeing an entry that owns memory.
pub(super) const FREE_STEPS: u64 = 3;

/// The metadata that an index keeps for a document.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Document<'d> {
    pub(crate) key: &'d [u8],
    pub(crate) score: f32,
    /// See `Terms::length`.
    pub(crate) length: u32,
    /// See [`Peaks::highest`].
    pub(crate) max_frequency: u32,
    pub(crate) payload: Option<&'d [u8]>,
}

/// The numbers of a [`Document`]. They have an array of their own, because a query may read those of all its hits.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Norms {
    pub(crate) score: f32,
    pub(crate) length: u32,
    pub(crate) peaks: Peaks,
    /// A hash of all values that the index has taken from the key. In a record it would need padding.
    checksum: u32,
}

#[derive(Debug, Default)]
struct Record {
    key: Box<[u8]>,
    /// A hash of the texts and settings from which the terms were made. `None` until the document is complete.
    fingerprint: Option<NonZeroU64>,
}

/// The table of documents.
#[derive(Debug)]
pub(super) struct Documents {
    /// The documents that queries may find, and those that have expired or are in hash slots of other nodes.
    pub(super) visible: DocSet,
    pub(super) hidden: DocSet,
    /// The documents that are hidden because their keys have expired.
    expired: DocSet,
    expire_times: ExpireTimes,
    /// The old versions of documents, which only queries that began before their change may see.
    pub(super) retired: DocSet,
    served: Served,
    pub(super) last_sequence: u64,
    pub(super) total_length: u64,
    seed: u64,
    /// For each key, the four bytes of its number.
    numbers: PackedTable,
    /// The numbers of removed documents.
    free: DocSet,
    records: Blocks<Record>,
    norms: Blocks<Norms>,
    sequences: Blocks<u64>,
    payloads: Blocks<Option<Box<[u8]>>>,
    /// The memory of the keys in `records`.
    key_bytes: usize,
}

impl Documents {
    pub(super) fn new(seed: u64, served: Served) -> Self {
        Self {
            visible: DocSet::new(),
            hidden: DocSet::new(),
            expired: DocSet::new(),
            expire_times: ExpireTimes::default(),
            retired: DocSet::new(),
            served,
            last_sequence: 0,
            total_length: 0,
            seed,
            numbers: PackedTable::new(Shape::Pairs),
            free: DocSet::new(),
            records: Blocks::default(),
            norms: Blocks::default(),
            sequences: Blocks::default(),
            payloads: Blocks::default(),
            key_bytes: 0,
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.numbers.len()
    }

    pub(super) fn doc_of(&self, key: &[u8]) -> Option<DocId> {
        let number = self.numbers.get(hash(self.seed, key), key)?;
        number.try_into().ok().map(DocId::from_le_bytes)
    }

    pub(super) fn get(&self, doc: DocId) -> Option<Document<'_>> {
        let is_complete = |record: &&Record| record.fingerprint.is_some();
        let record = self.records.get(doc).filter(is_complete)?;
        let norms = self.norms(doc);
        Some(Document {
            key: &record.key,
            score: norms.score,
            length: norms.length,
            max_frequency: norms.peaks.highest,
            payload: self.payloads.get(doc).and_then(Option::as_deref),
        })
    }

    #[inline]
    pub(super) fn norms(&self, doc: DocId) -> Norms {
        self.norms.get(doc).copied().unwrap_or_default()
    }

    #[inline]
    pub(super) fn sequence_of(&self, doc: DocId) -> u64 {
        self.sequences.get(doc).copied().unwrap_or(0)
    }

    /// Loads what [`Self::get`] reads into the CPU cache.
    pub(super) fn prefetch(&self, doc: DocId) {
        self.records.get(doc).into_iter().for_each(prefetch);
        self.norms.get(doc).into_iter().for_each(prefetch);
        self.sequences.get(doc).into_iter().for_each(prefetch);
    }

    /// Gives a key that is no document the lowest free number.
    pub(super) fn add(&mut self, key: &[u8]) -> DocId {
        let used = self.len() as u64 + self.retired.len();
        let next = DocId::try_from(used).expect("memory ends before 2^32 documents");
        let doc = self.free.min().unwrap_or(next);
        let seed = self.seed;
        self.free.remove(doc);
        self.follow_slot(doc, key);
        let rehash = |key: &[u8]| hash(seed, key);
        self.numbers
            .insert(rehash(key), key, &doc.to_le_bytes(), &rehash);
        self.key_bytes += heap_bytes(key.len());
        self.records.slot(doc).key = key.into();
        doc
    }

    /// Hides or shows a document, by the slot of its key. One that has expired stays hidden.
    pub(super) fn follow_slot(&mut self, doc: DocId, key: &[u8]) {
        let (from, to) = if self.served.hides(key) || self.expired.contains(doc) {
            (&mut self.visible, &mut self.hidden)
        } else {
            (&mut self.hidden, &mut self.visible)
        };
        from.remove(doc);
        to.insert(doc);
    }

    /// Notes when a document next changes by expiry. Shows it again if it had expired.
    pub(super) fn set_expire_time(&mut self, doc: DocId, key: &[u8], time: Option<u64>) {
        self.expire_times.set(doc, time);
        if self.expired.remove(doc) {
            self.follow_slot(doc, key);
        }
    }

    /// A document whose key, or a field of it, has expired since it was indexed.
    pub(super) fn first_due(&self, now_ms: u64) -> Option<DocId> {
        self.expire_times.first_due(now_ms)
    }

    /// Hides a document whose key has expired.
    pub(super) fn hide_expired(&mut self, doc: DocId) {
        self.expire_times.set(doc, None);
        self.expired.insert(doc);
        self.visible.remove(doc);
        self.hidden.insert(doc);
    }

    /// Keeps a hash of `origin`. Returns whether it differs from the one before. Clients cannot make two hashes equal,
    /// because they do not know the seed.
    pub(super) fn replace_fingerprint(&mut self, doc: DocId, origin: impl Hash) -> bool {
        let new = NonZeroU64::MIN | hasher(self.seed).hash_one(origin);
        self.records.slot(doc).fingerprint.replace(new) != Some(new)
    }

    pub(super) fn set_counts(&mut self, doc: DocId, length: u32, peaks: Peaks) {
        let norms = self.norms.slot(doc);
        self.total_length = self.total_length - u64::from(norms.length) + u64::from(length);
        norms.length = length;
        norms.peaks = peaks;
    }

    pub(super) fn describe(&mut self, doc: DocId, score: f32, payload: Option<&[u8]>) {
        self.norms.slot(doc).score = score;
        match payload {
            Some(payload) => *self.payloads.slot(doc) = Some(payload.into()),
            None => drop(self.payloads.take(doc)),
        }
    }

    /// A hasher for [`Self::position_of`].
    pub(super) fn hasher(&self) -> impl Hasher + use<> {
        hasher(self.seed).build_hasher()
    }

    /// The sequence of a document, and the checksum of the values that it had when it got it.
    pub(super) fn position_of(&self, doc: DocId) -> (u64, u32) {
        (self.sequence_of(doc), self.norms(doc).checksum)
    }

    /// Gives `doc` this sequence, or else the next one.
    pub(super) fn set_position(&mut self, doc: DocId, sequence: Option<u64>, checksum: u32) {
        self.last_sequence += u64::from(sequence.is_none());
        *self.sequences.slot(doc) = sequence.unwrap_or(self.last_sequence);
        self.norms.slot(doc).checksum = checksum;
    }

    /// Takes a document away from its key. It keeps its number and its record until [`Self::free`].
    pub(super) fn retire(&mut self, doc: DocId) {
        let key = &self.records.slot(doc).key;
        self.numbers.remove(hash(self.seed, key), key);
        self.total_length -= u64::from(self.norms(doc).length);
        self.visible.remove(doc);
        self.hidden.remove(doc);
        self.expired.remove(doc);
        self.expire_times.set(doc, None);
        self.retired.insert(doc);
    }

    /// Frees the number of a retired document.
    pub(super) fn free(&mut self, doc: DocId) {
        self.key_bytes -= heap_bytes(self.records.take(doc).key.len());
        drop(self.payloads.take(doc));
        self.norms.take(doc);
        self.sequences.take(doc);
        self.retired.remove(doc);
        self.free.insert(doc);

        self.records.shrink_at(doc, |record| {
            record.key.is_empty() && record.fingerprint.is_none()
        });
        self.payloads.shrink_at(doc, Option::is_none);
        self.norms
            .shrink_at(doc, |norms| *norms == Norms::default());
        self.sequences.shrink_at(doc, |sequence| *sequence == 0);
    }

    /// The memory of the table from numbers to documents, and of the table from keys to numbers.
    pub(super) fn bytes(&self) -> (usize, usize) {
        let columns = self.records.bytes()
            + self.norms.bytes()
            + self.sequences.bytes()
            + self.payloads.bytes()
            + self.expire_times.bytes();
        (columns + self.key_bytes, self.numbers.memory())
    }

    /// Frees a part. Returns whether nothing is left.
    pub(super) fn drain(&mut self, steps: &mut Steps) -> bool {
        self.numbers
            .drain(&mut u32::try_from(steps.0).unwrap_or(u32::MAX));
        self.numbers.is_empty()
            && self.records.drain(steps, |_| FREE_STEPS) == Progress::Done
            && self.payloads.drain(steps, |_| FREE_STEPS) == Progress::Done
            && self.norms.drain(steps, |_| 1) == Progress::Done
            && self.sequences.drain(steps, |_| 1) == Progress::Done
            && self.expire_times.drain(steps) == Progress::Done
    }
}

fn hash(seed: u64, key: &[u8]) -> u64 {
    hasher(seed).hash_one(key)
}
