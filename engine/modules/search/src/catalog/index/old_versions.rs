//! How an index keeps old versions of documents; see [`crate::catalog::versions`].

use super::{DOCUMENT_STEPS, Index, hash_field};
use crate::budget::RowBudget;
use crate::catalog::fields::Buffers;
use crate::catalog::source::{Source, number_at, text_at};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::keyspace::cold::Tier;
use dovetail_seam::index::{DocId, Progress, Steps};
use std::hash::{Hash, Hasher};

impl Index {
    /// About how much memory it has for one document.
    pub(in super::super) fn document_bytes(&self) -> usize {
        let members: u64 = self.members().map(|member| member.sizes().bytes).sum();
        let bytes = usize::try_from(members + self.table_bytes().total()).unwrap_or(0);
        // The tables of a small index are mostly empty.
        bytes / self.documents.len().max(1024)
    }

    /// Keeps `entry` as it is for the queries that need its document.
    pub(in super::super) fn keep_old_key(&self, entry: Entry<'_>, tier: Option<&Tier>) {
        if !self.pins.is_empty()
            && !self.is_dropped
            && let Some(doc) = self.doc_of(entry.key())
        {
            self.pins.keep(doc, entry, tier);
        }
    }

    /// Whether a query needs `doc` as it is, and indexing `source` could change it.
    pub(super) fn disturbs_query(
        &self,
        doc: DocId,
        source: &Source<'_>,
        buffers: &mut Buffers,
    ) -> bool {
        if !self.pins.need(doc) {
            return false;
        }
        let mut hasher = self.documents.hasher();
        let budget = RowBudget::default();
        for (at, field) in self.schema.fields.iter().enumerate() {
            let read = source.read(field, &mut buffers.values, &budget);
            hash_field(at, &read, &buffers.values, &mut hasher);
        }
        let (sequence, checksum) = self.documents.position_of(doc);
        sequence <= self.revised_at || checksum != self.finish_checksum(source, hasher)
    }

    /// Completes the checksum of a document, whose fields `hasher` has got.
    #[expect(clippy::cast_possible_truncation, reason = "a checksum has 32 bits")]
    pub(super) fn finish_checksum(&self, source: &Source<'_>, mut hasher: impl Hasher) -> u32 {
        let schema = &self.schema;
        let score = schema
            .score_field
            .as_deref()
            .and_then(|path| number_at(source, path, &RowBudget::default()));
        score.map(f64::to_bits).hash(&mut hasher);
        for path in [&schema.payload_field, &schema.language_field] {
            text_at(source, path.as_deref()).hash(&mut hasher);
        }
        hasher.finish() as u32
    }

    /// Takes a document away from its key, and frees it unless a query needs it.
    pub(super) fn retire(&mut self, doc: DocId) {
        self.documents.retire(doc);
        self.free_unless_needed(doc);
        if !self.pins.is_empty() {
            // Writes free more than they leave, so the work in the background cannot fall behind them.
            let _progress = self.free_old(&mut Steps(2 * DOCUMENT_STEPS));
        }
    }

    fn free_unless_needed(&mut self, doc: DocId) {
        if !self.is_dropped && self.retired().contains(doc) && !self.pins.need(doc) {
            self.text.remove(doc);
            self.unsplit.remove(doc);
            self.fields.iter_mut().for_each(|state| state.remove(doc));
            self.documents.free(doc);
        }
    }

    /// Frees the old versions that no query needs any more.
    pub(in super::super) fn free_old(&mut self, steps: &mut Steps) -> Progress {
        while let Some(doc) = self.pins.free_one() {
            self.free_unless_needed(doc);
            if !steps.spend(DOCUMENT_STEPS) {
                return Progress::More;
            }
        }
        Progress::Done
    }
}
