//! The original vectors of documents, which a lossy index does not keep. They are read from the keys.

use super::source::{Source, Values};
use super::{Access, DB, Data, View};
use crate::budget::RowBudget;
use crate::schema::FieldKind;
use dovetail_command::CmdError;
use dovetail_dataset::value::Value;
use dovetail_indexes::vectors::ExactDistance;
use dovetail_memory::{Body, prefetch};
use dovetail_seam::index::DocId;

/// The bytes of a line of the CPU cache, and how many lines of a vector are prefetched. The CPU continues by itself.
const LINE_BYTES: usize = 64;
const LINES_AHEAD: usize = 24;
/// How many bytes of a vector are compared in one step.
const BYTES_PER_STEP: u64 = 16;

/// Measures the exact distances between the vector of a query and those in one field.
#[derive(Debug)]
pub(crate) struct Originals {
    field: usize,
    exact: ExactDistance,
    values: Values,
}

impl Originals {
    /// `None` if the index of `field` gives exact distances itself. Otherwise `view` keeps old values from now on.
    pub(crate) fn of(view: &View, field: usize, query: &[u8]) -> Option<Self> {
        let index = view.index.borrow();
        if !index.field_index(field)?.is_lossy() {
            return None;
        }
        let FieldKind::Vector(_, settings) = &index.schema().fields[field].kind else {
            return None;
        };
        view.keep_values();
        Some(Self {
            field,
            exact: ExactDistance::new(settings, query)?,
            values: Values::default(),
        })
    }

    /// Loads the vectors of documents into the CPU cache. Each is at the end of a chain of ten
    /// pointers. This follows one pointer for all documents before the next, so that their cache
    /// misses overlap.
    pub(crate) fn prefetch(&self, data: Data<'_>, docs: &[DocId]) {
        let path = &data.index.schema().fields[self.field].path;
        let values = prefetch_values(data, docs);
        for vector in prefetch_hash_fields(&values, path) {
            prefetch_bytes(vector);
        }
    }

    /// The distance of a document; `None` if its key or its field had expired. Adds what it has cost to `steps`.
    pub(crate) fn distance(
        &mut self,
        data: Data<'_>,
        doc: DocId,
        steps: &mut u64,
    ) -> Result<Option<f64>, CmdError> {
        let field = &data.index.schema().fields[self.field];
        // This is the budget with which the field was indexed.
        let budget = RowBudget::default();
        let measure = |source: Source<'_>| {
            source.read(field, &mut self.values, &budget)?;
            Ok::<_, String>(self.exact.to_nearest(self.values.strings()))
        };
        let path = || Some(vec![field.path.clone()]);
        let distance = data.read(doc, Access::NoTouch, &budget, steps, path, measure)?;

        let vectors = self.values.strings();
        *steps += vectors
            .map(|vector| vector.len() as u64 / BYTES_PER_STEP)
            .sum::<u64>();
        Ok(distance.transpose().map_err(CmdError::text)?.flatten())
    }
}

fn prefetch_bytes(bytes: &[u8]) {
    for first_byte in bytes.iter().step_by(LINE_BYTES).take(LINES_AHEAD) {
        prefetch(first_byte);
    }
}

/// Prefetches the records of `docs`, then their keys, and then the values of these keys. Returns
/// the values, except the small ones that are stored together with their key.
fn prefetch_values<'d>(data: Data<'d>, docs: &[DocId]) -> Vec<&'d Value> {
    let Data {
        index, keyspace, ..
    } = data;
    index.prefetch_documents(docs);

    let db = keyspace.peek_db(DB);
    let documents = docs.iter().filter_map(|doc| index.document(*doc));
    let keys: Vec<_> = documents
        .map(|document| keyspace.key(document.key))
        .collect();
    db.prefetch(&keys);

    let mut values = Vec::new();
    let entries = keys
        .iter()
        .filter_map(|key| db.store().find(key.hash, key.bytes));
    for entry in entries.filter(|entry| !entry.is_cold()) {
        match entry.body() {
            Body::Object(value) => {
                prefetch(value);
                values.push(value);
            }
            // A hash of a few kilobytes has its vector in the record.
            Body::Bytes(bytes) => prefetch_bytes(bytes),
            Body::Int(_) => {}
        }
    }
    values
}

/// Prefetches the hash table entries of `field` in those of `values` that are hashes in memory.
/// Returns the contents of these fields, whose bytes are not prefetched yet.
fn prefetch_hash_fields<'v>(values: &[&'v Value], field: &[u8]) -> Vec<&'v [u8]> {
    let mut lookups = Vec::new();
    for &value in values {
        if let Value::Hash(table) = value
            && !value.has_cold_pages()
            && let Some(field_hash) = value.element_hash(field)
        {
            lookups.push((table, value, field_hash));
        }
    }

    // Each step follows one more pointer of the hash table.
    for step in 0..Value::PREFETCH_STEPS {
        for (_, value, field_hash) in &lookups {
            value.prefetch_element(*field_hash, step);
        }
    }

    let tables = lookups.iter().map(|&(table, ..)| table);
    tables.filter_map(|table| table.get(field)).collect()
}
