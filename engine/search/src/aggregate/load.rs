//! The stage that gives a row values of its document.

use super::row::{Around, Row};
use crate::catalog::{Source, load_steps};
use crate::expression::Value;
use crate::schema::KeyType;
use dovetail_context::{CmdError, cold};
use dovetail_seam::index::DocId;
use std::rc::Rc;

/// Where a value comes from.
#[derive(Debug)]
pub(super) enum Origin {
    /// The name of the key.
    Key,
    /// The words and tags by which the document matches the query.
    Terms,
    /// The value that the index keeps for sorting by this field of the schema.
    Sorted(usize),
    /// A field of the hash, or a JSONPath.
    Path(Vec<u8>),
    /// A field of the hash that counts as a number, but is shown as it is stored.
    Digits(Vec<u8>),
}

/// Loads some columns. The key is read at most once.
#[derive(Debug)]
pub(super) struct Load {
    pub(super) columns: Vec<(usize, Origin)>,
    /// `LOAD *`.
    pub(super) loads_all: bool,
    pub(super) dialect: u8,
}

impl Load {
    /// Fills `row`. Returns false if its document is gone, or no longer matches.
    pub(super) fn run(&self, row: &mut Row, around: &mut Around<'_>) -> Result<bool, CmdError> {
        let (index, keyspace) = (around.index, around.keyspace);
        let is_changed = index.sequence_of(row.doc) != row.sequence;
        if is_changed
            && !(row.key_hash == around.key_hash(row.doc) && around.still_matches(row.doc))
        {
            return Ok(false);
        }
        let (doc, mut reads_key) = (row.doc, self.loads_all);
        for (column, origin) in &self.columns {
            match origin {
                Origin::Key => row.set(*column, index.document(doc).map(|it| Value::text(it.key))),
                Origin::Terms => row.set(*column, terms(doc, around)),
                Origin::Sorted(field) => row.set(*column, index.sort_value(*field, doc)),
                Origin::Path(_) | Origin::Digits(_) => reads_key = true,
            }
            around.costs.steps += 5;
        }
        if !reads_key {
            return Ok(true);
        }
        let Some(entry) = index.entry_of(keyspace, doc) else {
            return Ok(false);
        };
        around.costs.steps += load_steps(entry);
        let key_type = index.schema().key_type;
        let read = cold::with_value(keyspace, entry, |entry| {
            Source::of(entry, key_type).map(|source| self.read(&source, key_type, row))
        })?;
        // JSON is printed, which takes longer than a copy.
        let factor = if key_type == KeyType::Json { 8 } else { 2 };
        around.costs.copy(row.bytes() * factor);
        Ok(read.is_some())
    }

    /// Fills the columns that come from the key.
    fn read(&self, source: &Source<'_>, key_type: KeyType, row: &mut Row) {
        let shown_as = |plain: Option<Value>, shown: Value| match plain {
            Some(plain) => Value::Shown(Rc::new((plain, shown))),
            None => shown,
        };
        for (column, origin) in &self.columns {
            let (Origin::Path(path) | Origin::Digits(path)) = origin else {
                continue;
            };
            let value = source.load(path, self.dialect).map(|value| match origin {
                Origin::Digits(_) => shown_as(value.number().map(Value::Number), value),
                // From dialect 3 on, replies show all values of a path, but only the first one counts.
                _ if key_type == KeyType::Json && self.dialect >= 3 => {
                    shown_as(source.load(path, 2), value)
                }
                _ => value,
            });
            row.set(*column, value);
        }
        if self.loads_all {
            source.each(self.dialect, &mut |name, value| {
                row.fields.push((name.into(), Value::text(value)));
            });
        }
    }
}

/// The value of [`Origin::Terms`], if there are any.
fn terms(doc: DocId, around: &mut Around<'_>) -> Option<Value> {
    let (terms, steps) = around.search.as_mut()?.matched_terms(around.index, doc);
    around.costs.steps += steps;
    (!terms.is_empty()).then(|| Value::List(terms.iter().map(|it| Value::text(it)).collect()))
}
