//! The original vectors of documents, which a lossy index does not keep. They are read from the keys.

use super::source::{Source, Values};
use super::{DB, Data, View};
use crate::budget::RowBudget;
use crate::schema::FieldKind;
use dovetail_command::CmdError;
use dovetail_dataset::value::Value;
use dovetail_indexes::vectors::ExactDistance;
use dovetail_memory::prefetch;
use dovetail_seam::index::DocId;

/// The bytes of a line of the CPU cache, and how many lines of a vector are prefetched. The CPU continues by itself.
const LINE_BYTES: usize = 64;
const LINES_AHEAD: usize = 24;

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
        let Data {
            index, keyspace, ..
        } = data;
        let path = &index.schema().fields[self.field].path;
        let db = keyspace.peek_db(DB);

        // `false`: only the records of the documents are needed, not their terms.
        index.prefetch(docs, false);
        let documents = docs.iter().filter_map(|doc| index.document(*doc));
        let keys: Vec<_> = documents
            .map(|document| keyspace.key(document.key))
            .collect();
        db.prefetch(&keys);

        let values = keys.iter().filter_map(|key| db.large(key));
        let values: Vec<_> = values.inspect(|value| prefetch(*value)).collect();
        let tables = values.iter().filter_map(|value| match value {
            Value::Hash(table) if !value.has_cold_pages() => {
                Some((table, value, value.element_hash(path)?))
            }
            _ => None,
        });
        let tables: Vec<_> = tables.collect();
        for step in 0..Value::PREFETCH_STEPS {
            for (_, value, hash) in &tables {
                value.prefetch_element(*hash, step);
            }
        }

        let vectors: Vec<_> = tables
            .iter()
            .filter_map(|(table, ..)| table.get(path))
            .collect();
        for vector in vectors {
            vector
                .iter()
                .step_by(LINE_BYTES)
                .take(LINES_AHEAD)
                .for_each(prefetch);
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
        let distance = data.read(doc, false, &budget, steps, path, measure)?;

        let vectors = self.values.strings();
        *steps += vectors.map(|vector| vector.len() as u64 / 16).sum::<u64>();
        Ok(distance.transpose().map_err(CmdError::text)?.flatten())
    }
}
