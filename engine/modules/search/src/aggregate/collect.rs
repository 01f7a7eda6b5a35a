//! The reducer `COLLECT`: some properties of the rows of a group, as a list of maps.

use super::row::{Costs, Next, Row};
use super::sort::{Sort, SortKeys};
use crate::expression::Value;
use dovetail_command::{CmdError, Outcome};
use std::rc::Rc;

/// The options of `COLLECT`: the properties that it takes from each row, and the rows that it
/// keeps.
#[derive(Debug)]
pub(super) struct Collect {
    /// The names and columns of the properties.
    pub(super) fields: Vec<(Value, usize)>,
    /// `FIELDS *`: it also takes what `LOAD *` has found.
    pub(super) takes_all: bool,
    /// The columns by which the rows are sorted, each with whether it is `DESC`.
    pub(super) keys: SortKeys,
    pub(super) offset: usize,
    pub(super) count: usize,
}

/// The rows of one group. Each has its map in column 0, and then the values by which it is sorted.
#[derive(Debug)]
pub(super) struct Collected {
    pub(super) rows: Sort,
    maps: Vec<Value>,
}

impl Collect {
    pub(super) fn begin(&self) -> Collected {
        let keys = (1..).zip(self.keys.iter().map(|key| key.1));
        Collected {
            rows: Sort::new(keys.collect(), self.offset.saturating_add(self.count)),
            maps: Vec::new(),
        }
    }

    /// Adds a row to its group: builds its map, and keeps that if the row sorts among the first.
    pub(super) fn add(&self, collected: &mut Collected, row: &Row, costs: &mut Costs) -> Outcome {
        let mut pairs = Vec::new();
        for (name, column) in &self.fields {
            match row.get(*column) {
                Some(value) if value.is_nested() => {
                    return Err(CmdError::text(super::reducers::NESTED));
                }
                Some(value) => pairs.extend([name.clone(), value.clone()]),
                None => {}
            }
        }
        if self.takes_all {
            add_loaded(&mut pairs, row, costs)?;
        }

        let mut kept = Row::default();
        kept.reset(0, row.position);
        kept.values.push(Some(Value::Map(pairs.into())));
        kept.values
            .extend(self.keys.iter().map(|key| row.get(key.0).cloned()));

        costs.spend(self.fields.len() + kept.bytes() / 16)?;
        collected.rows.push(&kept, costs)
    }

    /// Returns the list of maps. Each call handles one row, and returns `None` until all are done.
    pub(super) fn finish(&self, collected: &mut Collected, costs: &mut Costs) -> Option<Value> {
        let mut row = Row::default();
        if collected.rows.pop(&mut row, costs) == Next::End {
            return Some(Value::List(std::mem::take(&mut collected.maps).into()));
        }
        if row.position > self.offset as u64 {
            collected.maps.extend(row.get(0).cloned());
        }
        None
    }
}

/// Adds the fields that `LOAD *` has found to the `pairs` of the columns. A column hides a field of the same name.
fn add_loaded(pairs: &mut Vec<Value>, row: &Row, costs: &Costs) -> Outcome {
    let named = pairs.len();
    costs.spend(row.fields.len() * (1 + named / 8))?;
    for (name, value) in &row.fields {
        let is_document = **name == *b"$";
        let name = Value::text(name);
        if pairs[..named]
            .iter()
            .step_by(2)
            .any(|column_name| *column_name == name)
        {
            continue;
        }
        // FORMAT EXPAND parses a value as JSON only if it is a `Value::Formatted`.
        let value = if is_document {
            Value::Formatted(Rc::new((value.clone(), value.clone())))
        } else {
            value.clone()
        };
        pairs.extend([name, value]);
    }
    Ok(())
}
