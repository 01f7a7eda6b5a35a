//! The original vectors of documents, which a lossy index does not keep. They are read from the keys.

use super::source::{Source, Values};
use super::{Index, View};
use crate::budget::RowBudget;
use crate::schema::FieldKind;
use dovetail_command::CmdError;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_indexes::vectors::ExactDistance;
use dovetail_seam::index::DocId;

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
        let is_lossy = index.field_index(field)?.is_lossy();
        let (true, FieldKind::Vector(_, settings)) = (is_lossy, &index.schema().fields[field].kind)
        else {
            return None;
        };
        view.keep_values();
        Some(Self {
            field,
            exact: ExactDistance::new(settings, query)?,
            values: Values::default(),
        })
    }

    /// The distance of a document; `None` if its key or its field had expired. Adds what it has cost to `steps`.
    pub(crate) fn distance(
        &mut self,
        (view, index, keyspace): (&View, &Index, &Keyspace),
        doc: DocId,
        steps: &mut u64,
    ) -> Result<Option<f64>, CmdError> {
        let field = &index.schema().fields[self.field];
        // This is the budget with which the field was indexed.
        let budget = RowBudget::default();
        let measure = |source: Source<'_>| {
            source.read(field, &mut self.values, &budget)?;
            Ok::<_, String>(self.exact.to_nearest(self.values.strings()))
        };
        let path = || Some(vec![field.path.clone()]);
        let distance = view.read(
            (index, keyspace),
            (doc, false),
            (&budget, steps),
            path,
            measure,
        )?;
        *steps += self
            .values
            .strings()
            .map(|it| it.len() as u64 / 16)
            .sum::<u64>();
        Ok(distance.transpose().map_err(CmdError::text)?.flatten())
    }
}
