//! One index: what queries ask of it, how it takes a key, and its work in the background.

mod old_versions;

use super::DB;
use super::documents::{Document, Documents, Norms};
use super::expire_times::{has_expired, next_of_fields, time_of_key};
use super::fields::{Buffers, Failures, FieldState, replace};
use super::read_ahead::ScanAhead;
use super::slots::Served;
use super::source::{COLD_STEPS, Source, Values, number, number_at, text_at};
use super::texts::Texts;
use super::versions::Pins;
use crate::budget::RowBudget;
use crate::expression::Value;
use crate::schema::{FieldKind, KeyType, Members, Schema};
use crate::text::{Analysis, Language};
use dovetail_base::Micros;
use dovetail_command::CmdError;
use dovetail_command::cold::{with_fields, with_value};
use dovetail_dataset::keyspace::cold::{ReadBatch, paged_value};
use dovetail_dataset::keyspace::{Entry, Keyspace};
use dovetail_dataset::value::{Kind, kind_of};
use dovetail_seam::index::{DocId, DocSet, FieldIndex, Progress, Steps};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

/// The steps that a scan counts for a bucket of keys, and for a key that it indexes.
const BUCKET_STEPS: u64 = 30;
const DOCUMENT_STEPS: u64 = 1000;
/// The indexes of fields may delay a scan by at most this many calls of `work`, even if writes keep them busy.
const SCAN_WAITS_MAX: u8 = 32;
/// How many documents FT.DROPINDEX DD deletes in a slice.
const DOOMED_AT_ONCE: u64 = 32;

/// A scan over all keys.
#[derive(Clone, Copy, Debug, Default)]
struct Scan {
    cursor: u64,
    seen: usize,
    /// How often the indexes of fields have worked since the last step of the scan.
    waits: u8,
    /// See `Catalog::mark_rebuild`.
    is_rebuild: bool,
}

/// What happens to the [sequence](Index::sequence_of) of a document that is indexed again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sequence {
    /// It stays, because no client has written the key.
    Keep,
    /// The document gets the next sequence if an indexed value has changed.
    RenewIfChanged,
}

/// How a scan reads values that are on disk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ColdReads {
    /// It reads each value when it needs it, and all clients wait.
    Blocking,
    /// It starts to read a batch of values, and pauses until they have arrived.
    Batched,
}

/// The documents of a schema. Once it [is dropped](Self::is_dropped), nothing else may be asked of it.
#[derive(Debug)]
pub(crate) struct Index {
    schema: Schema,
    /// How often the schema has changed.
    revision: u64,
    /// The last sequence that was given before the schema changed.
    revised_at: u64,
    /// [`Schema::checksum`], once a query in a cluster has needed it.
    pub(super) checksum: Cell<Option<u64>>,
    documents: Documents,
    text: Box<dyn FieldIndex>,
    fields: Vec<FieldState>,
    scan: Option<Scan>,
    ahead: ScanAhead,
    /// Whether a scan was ever begun. Without one (SKIPINITIALSCAN), older keys may be missing from the index.
    was_scanned: bool,
    /// Whether the work that the indexes of fields have deferred during a scan may still go on.
    is_catching_up: bool,
    /// The keys that may be documents, but whose cold values could not be read, or which exceed a limit. Queries fail
    /// while there is one, because their results could lack it.
    unread: BTreeSet<Vec<u8>>,
    /// Changed keys that other indexes have left no time for; see [`Self::defer`].
    deferred: BTreeSet<Vec<u8>>,
    /// The Chinese documents, if this build cannot split their texts into words.
    unsplit: DocSet,
    pub(super) pins: Pins,
    failures: Failures,
    uses: u64,
    /// A bit for each dialect that a query has used.
    dialects: Cell<u8>,
    /// When the index was last used, or got a document.
    active_at: Micros,
    /// How many documents the last slice of FT.DROPINDEX DD has left.
    spared: u64,
    is_dropped: bool,
    /// How many dropped indexes the catalog had queued when this one was created.
    pub(super) drops_before: u64,
    /// Whether `text` is freed, which is the last part to go.
    is_freed: bool,
    /// Whether it is in the catalog's queue of indexes with work.
    pub(super) is_queued: bool,
}

/// The methods for queries.
impl Index {
    pub(crate) const fn schema(&self) -> &Schema {
        &self.schema
    }

    pub(crate) const fn is_dropped(&self) -> bool {
        self.is_dropped
    }

    /// Whether it has all its documents, and shows nothing that has expired. No query may begin before that.
    pub(crate) fn is_whole(&self, keyspace: &Keyspace) -> bool {
        !self.has_keys_to_take() && self.unread.is_empty() && self.first_due(keyspace).is_none()
    }

    /// A document whose key, or a field of it, has expired since it was indexed.
    fn first_due(&self, keyspace: &Keyspace) -> Option<DocId> {
        self.documents.first_due(keyspace.peek_db(DB).now_ms())
    }

    /// Whether [`Self::scan`] has something to do.
    pub(super) fn has_keys_to_take(&self) -> bool {
        self.scan.is_some() || !self.deferred.is_empty()
    }

    /// The batch of cold values that the scan waits for, unless the index has deferred keys to
    /// take.
    pub(crate) fn awaited_batch(&self) -> Option<&ReadBatch> {
        let batch = self.ahead.running()?;
        self.deferred.is_empty().then_some(batch)
    }

    /// All documents that are not hidden.
    pub(crate) const fn all_docs(&self) -> &DocSet {
        &self.documents.visible
    }

    /// The documents that have expired, or are in slots that this node does not serve. The indexes of fields have them,
    /// but no result may.
    pub(crate) const fn hidden(&self) -> &DocSet {
        &self.documents.hidden
    }

    /// The old versions of documents. The indexes of fields have them for the queries that began before their change.
    pub(super) const fn retired(&self) -> &DocSet {
        &self.documents.retired
    }

    /// All documents that the indexes of fields have.
    pub(super) fn stored_docs(&self) -> DocSet {
        self.all_docs() | self.hidden() | self.retired()
    }

    /// The number of documents that the counts of terms refer to: also the hidden ones.
    pub(crate) const fn counted_docs(&self) -> u64 {
        self.documents.len() as u64
    }

    /// Whether a search for a Chinese word could miss documents, because this build cannot split their texts.
    pub(crate) fn has_unsplit_texts(&self) -> bool {
        !self.unsplit.is_empty()
    }

    /// The documents that lack a field with INDEXMISSING.
    pub(crate) fn missing(&self, field: usize) -> &DocSet {
        &self.fields[field].missing
    }

    /// The index of all text fields.
    pub(crate) fn text(&self) -> &dyn FieldIndex {
        self.text.as_ref()
    }

    /// The index of a field. `None` for text, and after NOINDEX.
    pub(crate) fn field_index(&self, field: usize) -> Option<&dyn FieldIndex> {
        self.fields.get(field)?.member.as_deref()
    }

    /// The mean of [`Document::length`].
    pub(crate) fn mean_length(&self) -> f64 {
        self.documents.total_length as f64 / self.documents.len().max(1) as f64
    }

    /// `None` if no document has this number.
    pub(crate) fn document(&self, doc: DocId) -> Option<Document<'_>> {
        self.documents.get(doc)
    }

    #[inline]
    pub(crate) fn norms(&self, doc: DocId) -> Norms {
        self.documents.norms(doc)
    }

    /// Loads the records of the documents into the CPU cache. The loads overlap.
    pub(crate) fn prefetch_documents(&self, docs: &[DocId]) {
        docs.iter().for_each(|&doc| self.documents.prefetch(doc));
    }

    /// The position in the order of writes: a write that changes an indexed value gives the document a higher one. It
    /// orders results that are otherwise equal.
    #[inline]
    pub(crate) fn sequence_of(&self, doc: DocId) -> u64 {
        self.documents.sequence_of(doc)
    }

    pub(crate) fn doc_of(&self, key: &[u8]) -> Option<DocId> {
        self.documents.doc_of(key)
    }

    /// The first value of any numeric field.
    #[inline]
    pub(crate) fn sort_number(&self, field: usize, doc: DocId) -> Option<f64> {
        self.fields.get(field)?.number(doc)
    }

    /// The first value of a field that is numeric or SORTABLE.
    pub(crate) fn sort_value(&self, field: usize, doc: DocId) -> Option<Value> {
        let state = self.fields.get(field)?;
        let string = || state.string(doc).cloned().map(Value::Text);
        state.number(doc).map(Value::Number).or_else(string)
    }

    /// Whether [`Self::sort_value`] is only the first item of a list.
    pub(crate) fn has_list(&self, field: usize, doc: DocId) -> bool {
        self.fields[field].lists.contains(doc)
    }

    /// The steps for a few passes over all documents, one of which may read them from disk.
    pub(crate) fn passes_steps(&self, keyspace: &Keyspace) -> u64 {
        let reading = keyspace.tier().map_or(0, |_| 2 * COLD_STEPS);
        self.counted_docs() * (DOCUMENT_STEPS + reading)
    }

    /// Notes that a query has this dialect, from 1 to 4.
    pub(crate) fn note_dialect(&self, dialect: u8) {
        self.dialects.update(|bits| bits | (1 << dialect));
    }

    /// Counts a command that uses the index.
    pub(crate) fn count_use(&mut self, now: Micros) {
        self.uses += 1;
        self.keep_alive(now);
    }
}

/// The methods for FT.INFO.
impl Index {
    pub(crate) const fn uses(&self) -> u64 {
        self.uses
    }

    pub(crate) const fn has_seen(&self, dialect: u8) -> bool {
        self.dialects.get() & (1 << dialect) != 0
    }

    pub(crate) const fn last_sequence(&self) -> u64 {
        self.documents.last_sequence
    }

    /// The failures in one field, or in all.
    pub(crate) fn failures(&self, field: Option<usize>) -> &Failures {
        field.map_or(&self.failures, |field| &self.fields[field].failures)
    }

    /// The number of keys that the scan has seen, while one runs.
    pub(crate) fn scanned(&self) -> Option<usize> {
        self.scan.map(|scan| scan.seen)
    }

    /// Whether keys are still to be indexed, or the work after a scan runs, such as linking vectors. Queries are slower during
    /// that work.
    pub(crate) fn is_indexing(&self) -> bool {
        self.has_keys_to_take() || (self.is_catching_up && self.has_work())
    }

    /// The memory of the index outside of its field indexes.
    pub(crate) fn table_bytes(&self) -> TableBytes {
        let (documents, keys) = self.documents.bytes();
        let sort_values: usize = self.fields.iter().map(FieldState::sort_bytes).sum();
        TableBytes {
            documents: documents as u64,
            sort_values: sort_values as u64,
            keys: keys as u64,
        }
    }
}

/// The memory of the tables of an index, in bytes.
#[derive(Clone, Copy, Default)]
pub(crate) struct TableBytes {
    pub(crate) documents: u64,
    pub(crate) sort_values: u64,
    pub(crate) keys: u64,
}

impl TableBytes {
    pub(crate) fn total(self) -> u64 {
        self.documents + self.sort_values + self.keys
    }
}

/// The methods for the catalog, which creates the index and gives it keys.
impl Index {
    /// An empty index for `schema`, without a scan.
    pub(super) fn new(schema: Schema, members: &Members, served: Served, now: Micros) -> Self {
        let states = schema
            .fields
            .iter()
            .map(|field| members.open(field, schema.key_type));

        Self {
            fields: states.map(FieldState::new).collect(),
            schema,
            revision: 0,
            revised_at: 0,
            checksum: Cell::new(None),
            documents: Documents::new(members.seed, served),
            text: members.open_text(),
            scan: None,
            ahead: ScanAhead::default(),
            was_scanned: false,
            is_catching_up: false,
            unread: BTreeSet::new(),
            deferred: BTreeSet::new(),
            pins: Pins::default(),
            failures: Failures::default(),
            uses: 0,
            dialects: Cell::new(0),
            active_at: now,
            spared: u64::MAX,
            is_dropped: false,
            drops_before: 0,
            is_freed: false,
            unsplit: DocSet::new(),
            is_queued: false,
        }
    }

    /// Changes the schema. It must keep its prefixes and its fields, and may get more fields after them.
    pub(super) fn revise(&mut self, members: &Members, change: impl FnOnce(&mut Schema)) {
        change(&mut self.schema);
        let added = self.schema.fields[self.fields.len()..].iter();
        self.fields
            .extend(added.map(|field| FieldState::new(members.open(field, self.schema.key_type))));
        self.revision += 1;
        self.revised_at = self.documents.last_sequence;
        self.checksum.set(None);
    }

    /// Lets the idle time of a temporary index begin no earlier than `at`.
    pub(super) fn keep_alive(&mut self, at: Micros) {
        self.active_at = self.active_at.max(at);
    }

    pub(super) fn expires_at(&self) -> Micros {
        let after = |ms| self.active_at.plus(Micros::from_millis(ms));
        self.schema.temporary_ms.map_or(Micros::NEVER, after)
    }

    pub(super) fn mark_dropped(&mut self) {
        self.pins.close();
        self.ahead = ScanAhead::default();
        self.is_dropped = true;
    }

    /// Takes the new state of a key that has one of the prefixes. `entry` is `None` if the key is gone.
    pub(super) fn follow(
        &mut self,
        keyspace: &Keyspace,
        key: &[u8],
        entry: Option<Entry<'_>>,
        buffers: &mut Buffers,
    ) {
        let is_document = self.index_key(keyspace, key, entry, buffers, Sequence::RenewIfChanged);
        if matches!(is_document, Ok(true)) {
            self.keep_alive(keyspace.now().monotonic);
        }
    }

    /// Like [`Self::follow`], but a key that may be a document is taken later. Queries wait for that, as for a scan.
    pub(super) fn defer(
        &mut self,
        keyspace: &Keyspace,
        key: &[u8],
        entry: Option<Entry<'_>>,
        buffers: &mut Buffers,
    ) {
        if entry.is_none_or(|entry| kind_of(entry) != stored_kind(self.schema.key_type)) {
            self.follow(keyspace, key, entry, buffers);
            return;
        }
        self.deferred.insert(key.to_vec());
        self.keep_alive(keyspace.now().monotonic);
    }

    /// Hides or shows the document of `key`, if it has one.
    pub(super) fn follow_slot_of(&mut self, key: &[u8]) {
        if let Some(doc) = self.doc_of(key) {
            self.documents.follow_slot(doc, key);
        }
    }

    /// How many documents may be left after the next slice of FT.DROPINDEX DD. The number falls each time, so the
    /// command ends even if clients keep adding documents.
    pub(super) fn spare_fewer(&mut self) -> u64 {
        self.spared = self
            .spared
            .min(self.all_docs().len())
            .saturating_sub(DOOMED_AT_ONCE);
        self.spared
    }

    /// Indexes a key, or removes its document. Returns whether the key is a document now. After an
    /// error, the key is in `unread`.
    fn index_key(
        &mut self,
        keyspace: &Keyspace,
        key: &[u8],
        entry: Option<Entry<'_>>,
        buffers: &mut Buffers,
        sequence: Sequence,
    ) -> Result<bool, CmdError> {
        if let Some(entry) = entry {
            // Save the key's value for running queries: a scan can retire (remove) a document
            // whose key has not changed.
            self.keep_old_key(entry, keyspace.tier().map(|tier| &**tier));
        }

        let key_type = self.schema.key_type;
        // Of a hash with cold pages, only the fields of the schema are read.
        let paths = entry.and_then(paged_value).map(|_| self.schema.paths());
        let now_ms = keyspace.peek_db(DB).now_ms();
        let of_key = entry.and_then(|entry| time_of_key(entry, now_ms));
        let put = |entry: Entry<'_>| {
            let budget = RowBudget::default();
            let is_put = match Source::of(entry, key_type) {
                Some(source) if self.passes_filter(key, Some(&source), &|_| None) => {
                    let of_fields = next_of_fields(entry, &self.schema, now_ms);
                    let expire_time = of_key.into_iter().chain(of_fields).min();
                    self.put(key, &source, expire_time, buffers, sequence, &budget)
                }
                _ => Ok(false),
            };
            buffers.spent += DOCUMENT_STEPS + budget.steps();
            is_put.map_err(|problem| too_costly(key, &problem))
        };
        let entry = entry.filter(|entry| kind_of(*entry) == stored_kind(key_type));
        let outcome = match (entry, paths) {
            (None, _) => Ok(false),
            (Some(entry), Some(paths)) => with_fields(keyspace, entry, &paths, put).flatten(),
            (Some(entry), None) => with_value(keyspace, entry, put).flatten(),
        };

        // Remember the key for a retry, and count the failure once.
        if let Err(error) = &outcome {
            if self.unread.insert(key.to_vec()) {
                self.failures
                    .note(&String::from_utf8_lossy(&error.line()), key);
            }
        } else {
            self.unread.remove(key);
        }

        // The key is not a document any more. Its old version stays while a query needs it.
        if !matches!(outcome, Ok(true))
            && let Some(doc) = self.documents.doc_of(key)
        {
            self.retire(doc);
        }
        outcome
    }

    /// Whether FILTER is true for the key. It is not if it cannot be evaluated, as when a field is missing. The fields
    /// of a hash that are about to be `written` count instead of those in `source`.
    pub(super) fn passes_filter<'w>(
        &self,
        key: &[u8],
        source: Option<&Source<'_>>,
        written: &dyn Fn(&[u8]) -> Option<&'w [u8]>,
    ) -> bool {
        self.schema.filter.as_ref().is_none_or(|filter| {
            let budget = &RowBudget::default();
            let load = |path: &[u8]| {
                if let Some(text) = written(path) {
                    return Some(Value::text(text));
                }
                let source = source?;
                source
                    .within(budget, || source.load(path, 1, budget))
                    .ok()?
            };
            let result = filter.compute(budget, &mut |position| {
                let name = filter.properties()[position].as_slice();
                match self.schema.field(name) {
                    Some((_, field)) if matches!(field.kind, FieldKind::Numeric) => {
                        let found = match written(&field.path) {
                            Some(text) => number(text).ok(),
                            None => number_at(source?, &field.path, budget),
                        };
                        found.map(Value::Number)
                    }
                    Some((_, field)) => load(&field.path),
                    None if name == b"__key" => Some(Value::Text(key.into())),
                    None => load(name),
                }
            });
            result.is_ok_and(|value| value.is_true())
        })
    }

    /// Indexes all fields. Returns false if the key has an invalid vector, and an error if it exceeds a limit. The caller
    /// must then remove the document.
    fn put(
        &mut self,
        key: &[u8],
        source: &Source<'_>,
        expire_time: Option<u64>,
        buffers: &mut Buffers,
        sequence: Sequence,
        budget: &RowBudget,
    ) -> Result<bool, String> {
        let mut existing = self.documents.doc_of(key);
        let old_position = existing.map(|doc| self.documents.position_of(doc));
        // A running query must keep its version of the document, so the new one gets another id.
        if let Some(doc) = existing.take_if(|doc| self.disturbs_query(*doc, source, buffers)) {
            self.retire(doc);
        }
        let doc = existing.unwrap_or_else(|| self.documents.add(key));

        let mut checksum = self.documents.hasher();
        if !self.put_fields(doc, key, source, buffers, &mut checksum, budget)? {
            return Ok(false);
        }
        let language = buffers.texts.admit(source, &self.schema, budget)?;
        self.put_texts(doc, language, &mut buffers.texts);
        self.put_score_and_payload(doc, source);
        self.documents.set_expire_time(doc, key, expire_time);

        // A write that leaves the indexed values as they are, such as EXPIRE, must not move the
        // document to another page.
        let checksum = self.finish_checksum(source, checksum);
        let kept_sequence = match old_position {
            Some((old_sequence, old_checksum))
                if sequence == Sequence::Keep || old_checksum == checksum =>
            {
                Some(old_sequence)
            }
            _ => None,
        };
        self.documents.set_position(doc, kept_sequence, checksum);
        Ok(true)
    }

    /// Gives the value of each field to its index, and adds it to `checksum`. Texts are only
    /// collected in `buffers.texts`. For the result, see [`Self::put`].
    fn put_fields(
        &mut self,
        doc: DocId,
        key: &[u8],
        source: &Source<'_>,
        buffers: &mut Buffers,
        checksum: &mut impl Hasher,
        budget: &RowBudget,
    ) -> Result<bool, String> {
        buffers.texts.clear();
        let fields = self.schema.fields.iter().zip(&mut self.fields);
        for (field_index, (field, state)) in fields.enumerate() {
            let has_field = source.read(field, &mut buffers.values, budget);
            hash_field(field_index, &has_field, &buffers.values, checksum);
            let has_field = has_field?;
            if field.indexes_missing && !has_field {
                state.missing.insert(doc);
            } else if field.indexes_missing {
                state.missing.remove(doc);
            }

            if let Some(misfit) = state.put(doc, field, buffers) {
                state.failures.note(&misfit, key);
                self.failures.note(&misfit, key);
                // The migrations of RedisVL count on the absence of a document with an invalid vector.
                if matches!(field.kind, FieldKind::Vector(..)) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Stores the values of SCORE_FIELD and PAYLOAD_FIELD in the record of `doc`.
    fn put_score_and_payload(&mut self, doc: DocId, source: &Source<'_>) {
        let schema = &self.schema;
        let score_field = schema.score_field.as_deref();
        let score = score_field.and_then(|path| number_at(source, path, &RowBudget::default()));
        #[expect(clippy::cast_possible_truncation, reason = "scores have 32 bits")]
        let score = score.unwrap_or(schema.score) as f32;
        let payload = text_at(source, schema.payload_field.as_deref());
        self.documents.describe(doc, score, payload.as_deref());
    }

    /// Indexes the texts of a document, unless they would give the terms that it has.
    fn put_texts(&mut self, doc: DocId, language: Language, texts: &mut Texts) {
        if language.check_feature().is_err() {
            self.unsplit.insert(doc);
        } else {
            self.unsplit.remove(doc);
        }

        let schema = &self.schema;
        let analysis = Analysis {
            language,
            stop_words: &schema.stop_words,
            synonyms: &schema.synonyms,
        };
        let origin = (self.revision, analysis.language.number(), &*texts);
        if self.documents.replace_fingerprint(doc, origin) {
            let terms = texts.terms(&analysis);
            replace(self.text.as_mut(), doc, &terms.values().collect::<Vec<_>>());
            self.documents
                .set_counts(doc, terms.length(), terms.peaks());
        }
    }

    /// Starts to take all keys again. The documents stay in the meantime.
    pub(super) fn begin_scan(&mut self) {
        self.scan = Some(Scan {
            is_rebuild: self.is_rebuilding(),
            ..Scan::default()
        });
        self.was_scanned = true;
        self.members_mut()
            .for_each(|member| member.defer_work(true));
        self.is_catching_up = false;
    }

    /// Ends the scan, and lets the field indexes do the work that they have deferred during it.
    fn end_scan(&mut self) {
        self.scan = None;
        self.ahead = ScanAhead::default();
        self.members_mut()
            .for_each(|member| member.defer_work(false));
        self.is_catching_up = self.has_work();
    }

    pub(super) fn load_cache(&mut self, field: usize, part: Rc<[u8]>) {
        if let Some(member) = self
            .fields
            .get_mut(field)
            .and_then(|state| state.member.as_mut())
        {
            member.load_cache(part);
        }
    }

    pub(super) const fn mark_rebuild(&mut self) {
        if let Some(scan) = &mut self.scan {
            scan.is_rebuild = true;
        }
    }

    pub(super) fn is_rebuilding(&self) -> bool {
        self.scan.is_some_and(|scan| scan.is_rebuild)
    }

    /// Does a step towards a whole index: it continues the scan, follows expiry, or tries again to read a value.
    pub(super) fn build(
        &mut self,
        keyspace: &Keyspace,
        buffers: &mut Buffers,
        steps: Steps,
    ) -> Result<(), CmdError> {
        if self.has_keys_to_take() {
            self.work(keyspace, buffers, steps);
        } else if self.first_due(keyspace).is_some() {
            self.follow_expiry(keyspace, buffers, steps);
        } else if let Some(key) = self.unread.first().cloned() {
            let store = keyspace.peek_db(DB).store();
            let entry = store.find(keyspace.key(&key).hash, &key);
            self.index_key(keyspace, &key, entry, buffers, Sequence::Keep)?;
        }
        Ok(())
    }

    /// Hides the documents whose keys have expired, and indexes those again that have lost a field, as far as `steps`
    /// allow.
    pub(super) fn follow_expiry(
        &mut self,
        keyspace: &Keyspace,
        buffers: &mut Buffers,
        mut steps: Steps,
    ) {
        let db = keyspace.peek_db(DB);
        while let Some(doc) = self.first_due(keyspace) {
            let key = self
                .document(doc)
                .map(|document| keyspace.key(document.key));
            let stored = key.and_then(|key| db.store().find(key.hash, key.bytes));

            buffers.spent = 0;
            if let Some(entry) = stored.filter(|entry| !has_expired(*entry, db.now_ms())) {
                let sequence = Sequence::RenewIfChanged;
                // An error is noted in `unread`.
                let _is_document =
                    self.index_key(keyspace, entry.key(), Some(entry), buffers, sequence);
            } else {
                self.documents.hide_expired(doc);
            }
            if !steps.spend(BUCKET_STEPS + buffers.spent) {
                return;
            }
        }
    }

    /// Takes the keys whose writes were [deferred](Self::defer), as far as `steps` allow.
    pub(super) fn take_deferred(
        &mut self,
        keyspace: &Keyspace,
        buffers: &mut Buffers,
        steps: &mut Steps,
    ) -> Progress {
        let store = keyspace.peek_db(DB).store();
        while let Some(key) = self.deferred.pop_first() {
            let entry = store.find(keyspace.key(&key).hash, &key);
            buffers.spent = 0;
            // An error is noted in `unread`.
            let _is_document =
                self.index_key(keyspace, &key, entry, buffers, Sequence::RenewIfChanged);
            if !steps.spend(scan_steps(buffers)) {
                return Progress::More;
            }
        }
        Progress::Done
    }

    /// Continues the scan. All clients wait for the cold values that it meets.
    pub(super) fn scan(&mut self, keyspace: &Keyspace, buffers: &mut Buffers, steps: Steps) {
        self.scan_buckets(keyspace, buffers, steps, ColdReads::Blocking);
    }

    /// Continues the scan, until `steps` are used up or it must wait for a batch of cold values.
    fn scan_buckets(
        &mut self,
        keyspace: &Keyspace,
        buffers: &mut Buffers,
        mut steps: Steps,
        cold_reads: ColdReads,
    ) {
        // First index the changed keys for which their writes had no time left.
        if self.take_deferred(keyspace, buffers, &mut steps) == Progress::More {
            return;
        }

        let store = keyspace.peek_db(DB).store();
        while let Some(mut scan) = self.scan {
            let (schema, kind) = (&self.schema, stored_kind(self.schema.key_type));
            let is_needed = |entry: Entry<'_>| schema.covers(entry.key()) && kind_of(entry) == kind;
            if cold_reads == ColdReads::Batched
                && !self.ahead.admits(keyspace, scan.cursor, &is_needed)
            {
                break;
            }

            scan.cursor = store.scan(scan.cursor, &mut |entry| {
                scan.seen += 1;
                if self.schema.covers(entry.key()) {
                    buffers.spent = 0;
                    // An error is noted in `unread`.
                    let _is_document =
                        self.index_key(keyspace, entry.key(), Some(entry), buffers, Sequence::Keep);
                    steps.spend(scan_steps(buffers));
                }
            });

            if scan.cursor == 0 {
                self.end_scan();
            } else {
                self.scan = Some(Scan { waits: 0, ..scan });
            }
            if !steps.spend(BUCKET_STEPS) {
                break;
            }
        }
    }

    /// The text index and those of all other fields.
    fn members(&self) -> impl Iterator<Item = &dyn FieldIndex> {
        let others = (0..self.fields.len()).filter_map(|field| self.field_index(field));
        others.chain([self.text()])
    }

    /// Like [`Self::members`], for changing them.
    fn members_mut(&mut self) -> impl Iterator<Item = &mut Box<dyn FieldIndex>> {
        let others = self
            .fields
            .iter_mut()
            .filter_map(|state| state.member.as_mut());
        others.chain([&mut self.text])
    }

    pub(super) fn has_work(&self) -> bool {
        if self.is_dropped {
            !self.is_freed
        } else {
            self.has_keys_to_take() || self.members().any(FieldIndex::has_work)
        }
    }

    /// Does a part of the background work: frees a dropped index, lets a field index work, or
    /// continues the scan.
    pub(super) fn work(&mut self, keyspace: &Keyspace, buffers: &mut Buffers, mut steps: Steps) {
        if self.is_dropped {
            self.is_freed = self.free_some(&mut steps) == Progress::Done;
            return;
        }

        // The field indexes come before a scan: if their work piled up, each write of the scan
        // would have to do some of it. But they must not starve the scan, nor delay deferred keys.
        let field_indexes_go_first = match self.scan {
            Some(scan) => scan.waits < SCAN_WAITS_MAX,
            None => self.deferred.is_empty(),
        };
        let busy_field_index = self.members_mut().find(|member| member.has_work());
        if field_indexes_go_first && let Some(field_index) = busy_field_index {
            field_index.work(&mut steps);
            if let Some(scan) = &mut self.scan {
                scan.waits += 1;
            }
        } else {
            self.scan_buckets(keyspace, buffers, steps, ColdReads::Batched);
        }

        if self.is_catching_up && !self.has_work() {
            self.is_catching_up = false;
        }
    }

    /// Frees the parts of a dropped index in order, until `steps` are used up.
    fn free_some(&mut self, steps: &mut Steps) -> Progress {
        for state in &mut self.fields {
            if !state.drain(steps) {
                return Progress::More;
            }
        }
        if !self.documents.drain(steps) {
            return Progress::More;
        }
        self.text.drain(steps)
    }

    /// Asserts that each document is a key. Also asserts that each fitting key is a document, unless a running or
    /// skipped scan, a FILTER or a failure can explain a gap.
    pub(super) fn check(&self, keyspace: &Keyspace) {
        self.members().for_each(FieldIndex::check);
        let is_freed = self.retired().is_empty() || !self.pins.is_empty();
        assert!(is_freed, "an old version outlasts all queries");

        let is_complete = self.was_scanned
            && !self.has_keys_to_take()
            && self.schema.filter.is_none()
            && self.failures.count == 0;

        let store = keyspace.peek_db(DB).store();
        let key_type = self.schema.key_type;
        let mut documents = 0;
        let mut length = 0;
        let mut visit = |entry: Entry<'_>| {
            let is_cold = entry.is_cold() || paged_value(entry).is_some();
            let may_fit = self.schema.covers(entry.key())
                && kind_of(entry) == stored_kind(key_type)
                && (is_cold || Source::of(entry, key_type).is_some());
            match self
                .doc_of(entry.key())
                .and_then(|doc| self.documents.get(doc))
            {
                Some(document) => {
                    assert!(may_fit && document.key == entry.key(), "a wrong document");
                    documents += 1;
                    length += u64::from(document.length);
                }
                None => assert!(!is_complete || !may_fit || is_cold, "a key is left out"),
            }
        };

        let mut cursor = store.scan(0, &mut visit);
        while cursor != 0 {
            cursor = store.scan(cursor, &mut visit);
        }

        let listed = self.all_docs().len() + self.hidden().len();
        assert_eq!(documents, listed, "each document is a key");
        assert_eq!(length, self.documents.total_length, "the sum of lengths");
    }
}

/// The error of all queries while `key` exceeds a limit of indexing.
fn too_costly(key: &[u8], problem: &str) -> CmdError {
    /// The most bytes of the key that the error shows.
    const QUOTED_MAX: usize = 128;
    let key = key[..key.len().min(QUOTED_MAX)].escape_ascii();
    CmdError::text(format!(
        "ERR the key '{key}' cannot be indexed; change or delete it, or change the index: {problem}"
    ))
}

/// The steps that a scan counts for the document that it has just indexed.
fn scan_steps(buffers: &Buffers) -> u64 {
    DOCUMENT_STEPS.max(buffers.spent / 4)
}

/// Adds what was `read` from the field at `position` to the checksum of a document. An absent field adds nothing, so
/// the checksum stays when FT.ALTER adds a field that the document lacks.
fn hash_field(
    position: usize,
    read: &Result<bool, String>,
    values: &Values,
    hasher: &mut impl Hasher,
) {
    if *read != Ok(false) {
        (position, read.is_ok(), values).hash(hasher);
    }
}

/// The kind of value that documents have, which is also known of a cold value.
const fn stored_kind(key_type: KeyType) -> Kind {
    match key_type {
        KeyType::Hash => Kind::Hash,
        KeyType::Json => Kind::Module,
    }
}
