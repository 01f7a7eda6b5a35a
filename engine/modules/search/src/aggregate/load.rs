//! The stage that loads values of a document into its row.

use super::row::{Row, StageContext};
use crate::budget::RowBudget;
use crate::catalog::{Access, DIALECT_OF_ARRAYS, DIALECT_OF_FIRST_MATCH, Data, Index, Source};
use crate::expression::Value;
use crate::schema::KeyType;
use dovetail_command::CmdError;
use dovetail_seam::index::DocId;
use std::rc::Rc;

/// The memory of a field in a row, besides its bytes.
const FIELD_BYTES: usize = 64;

/// Where a value comes from.
#[derive(Debug)]
pub(super) enum Origin {
    /// The name of the key.
    Key,
    /// The terms and tags by which the document matches the query.
    Terms,
    /// The value that the index keeps for sorting by this field of the schema.
    Sorted(usize),
    /// The same for a JSONPath. If that gives a list, the index lacks most of it, so it is read from the key.
    SortedOrList(usize, Vec<u8>),
    /// The JSONPath of this numeric field of the schema. If it gives several numbers, the first one counts.
    Numbers(usize, Vec<u8>),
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
    /// Whether it needs the values of the keys.
    pub(super) fn reads_values(&self) -> bool {
        let reads = |(_, origin): &(_, Origin)| {
            !matches!(origin, Origin::Key | Origin::Terms | Origin::Sorted(_))
        };
        self.loads_all || self.columns.iter().any(reads)
    }

    /// The fields that it reads; `None` for all.
    fn paths(&self) -> Option<Vec<Vec<u8>>> {
        let paths = self.columns.iter().filter_map(|(_, origin)| match origin {
            Origin::SortedOrList(_, path)
            | Origin::Numbers(_, path)
            | Origin::Path(path)
            | Origin::Digits(path) => Some(path.clone()),
            Origin::Key | Origin::Terms | Origin::Sorted(_) => None,
        });
        (!self.loads_all).then(|| paths.collect())
    }

    /// Fills the columns of `row`. Returns false if the row is dropped, because its key had
    /// expired.
    pub(super) fn run(
        &self,
        row: &mut Row,
        context: &mut StageContext<'_>,
    ) -> Result<bool, CmdError> {
        let index = context.index;
        let keyspace = context.keyspace;
        let doc = row.doc;

        // First take the values that the index has, and find out whether the key must be read.
        let mut reads_key = self.loads_all;
        for (column, origin) in &self.columns {
            match origin {
                Origin::Key => row.set(
                    *column,
                    index
                        .document(doc)
                        .map(|document| Value::text(document.key)),
                ),
                Origin::Terms => row.set(*column, terms(doc, context)?),
                Origin::SortedOrList(field, _) if index.has_list(*field, doc) => reads_key = true,
                Origin::Sorted(field) | Origin::SortedOrList(field, _) => {
                    row.set(*column, index.sort_value(*field, doc))
                }
                Origin::Numbers(..) | Origin::Path(_) | Origin::Digits(_) => reads_key = true,
            }
            let bytes = row.get(*column).map_or(0, Value::bytes);
            context.costs.row.reserve(bytes).map_err(CmdError::text)?;
        }
        if !reads_key {
            return Ok(true);
        }

        let budget = &context.costs.row;
        let mut steps = 0;
        let read_columns = |source: Source<'_>| self.read(&source, index, row, budget);
        let data = Data {
            view: context.view,
            index,
            keyspace,
        };
        let read = data.read(
            doc,
            Access::NoTouch,
            budget,
            &mut steps,
            || self.paths(),
            read_columns,
        )?;
        context
            .costs
            .spend(usize::try_from(steps).unwrap_or(usize::MAX))?;
        Ok(read.transpose().map_err(CmdError::text)?.is_some())
    }

    /// Fills the columns that come from the key.
    fn read(
        &self,
        source: &Source<'_>,
        index: &Index,
        row: &mut Row,
        budget: &RowBudget,
    ) -> Result<(), String> {
        let key_type = index.schema().key_type;
        // Later stages compute with `plain`, and the reply has `formatted`.
        let formatted_as = |plain: Option<Value>, formatted: Value| match plain {
            Some(plain) => Value::Formatted(Rc::new((plain, formatted))),
            None => formatted,
        };

        for (column, origin) in &self.columns {
            let (path, indexed_number) = match origin {
                Origin::Path(path) | Origin::Digits(path) => (path, None),
                Origin::SortedOrList(field, _) if !index.has_list(*field, row.doc) => continue,
                Origin::SortedOrList(field, path) | Origin::Numbers(field, path) => {
                    (path, index.sort_number(*field, row.doc))
                }
                _ => continue,
            };
            let Some(value) = source.load(path, self.dialect, budget)? else {
                row.set(*column, None);
                continue;
            };
            let value = match origin {
                Origin::Digits(_) => formatted_as(value.number().map(Value::Number), value),
                _ if indexed_number.is_some() && !matches!(value, Value::Number(_)) => {
                    formatted_as(indexed_number.map(Value::Number), value)
                }
                // From dialect 3 on, replies show all values of a path, but only the first one counts.
                _ if key_type == KeyType::Json && self.dialect >= DIALECT_OF_ARRAYS => {
                    formatted_as(source.load(path, DIALECT_OF_FIRST_MATCH, budget)?, value)
                }
                _ => value,
            };
            row.set(*column, Some(value));
        }

        if self.loads_all {
            self.read_all_fields(source, row, budget)?;
        }
        Ok(())
    }

    /// `LOAD *`: copies all fields of the document to `row`.
    fn read_all_fields(
        &self,
        source: &Source<'_>,
        row: &mut Row,
        budget: &RowBudget,
    ) -> Result<(), String> {
        let mut outcome = Ok(());
        source.each(self.dialect, &mut |name, value| {
            if outcome.is_ok() {
                outcome = budget.reserve(FIELD_BYTES + name.len() + value.len());
            }
            if outcome.is_ok() {
                row.fields.push((name.into(), Value::text(value)));
            }
        });
        outcome
    }
}

/// The value of [`Origin::Terms`], if there are any.
fn terms(doc: DocId, context: &mut StageContext<'_>) -> Result<Option<Value>, CmdError> {
    let Some(search) = context.search.as_mut() else {
        return Ok(None);
    };
    let (terms, steps) = search.matched_terms(context.index, doc)?;
    context.costs.steps += steps;
    if terms.is_empty() {
        return Ok(None);
    }
    Ok(Some(Value::List(
        terms.iter().map(|term| Value::text(term)).collect(),
    )))
}
