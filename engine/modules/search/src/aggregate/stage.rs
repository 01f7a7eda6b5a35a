//! The stages through which rows pass.

use super::fusion::Fusion;
use super::group::Group;
use super::load::Load;
use super::row::{Costs, Next, Row, StageContext};
use super::sort::{Order, Sort};
use crate::expression::{Expression, Failure, Value};
use dovetail_command::CmdError;

/// An expression, with the column of each of its properties.
#[derive(Debug)]
pub(super) struct Formula(pub(super) Expression, pub(super) Vec<usize>);

impl Formula {
    /// The value for `row`; `None` if the expression reads a property that the row lacks.
    fn compute(&self, row: &Row, costs: &Costs) -> Result<Option<Value>, CmdError> {
        let Self(expression, columns) = self;
        costs.spend(5 + 2 * expression.text().len())?;
        let mut property = |position: usize| row.values.get(columns[position])?.clone();
        match expression.compute(&costs.row, &mut property) {
            // Columns can share a value, but later stages count and write each of them.
            Ok(value) => costs.spend(value.bytes() / 16).map(|()| Some(value)),
            Err(Failure::Missing) => Ok(None),
            Err(Failure::Error(text)) => Err(CmdError::text(text)),
        }
    }
}

/// A stage. It passes a row on at once, or holds all rows until the last one has come.
#[derive(Debug)]
pub(super) enum Stage {
    Load(Load),
    /// Replaces a load on a coordinator, because the shard has loaded the values into spare columns. Each pair is a
    /// spare column and the real one.
    Move(Vec<(usize, usize)>),
    /// `APPLY`, with the column for the result.
    Apply(Formula, usize),
    Filter(Formula),
    /// Drops `skip` rows, and then passes `left` rows.
    Limit {
        skip: usize,
        left: usize,
    },
    /// `LIMIT 0 0`: drops all rows, but only after they have been counted.
    Count,
    Order(Order),
    Sort(Sort),
    Group(Group),
    Fuse(Fusion),
}

impl Stage {
    /// Its name in FT.PROFILE.
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Load(_) | Self::Move(_) => "Loader",
            Self::Apply(..) => "Projector",
            Self::Filter(_) => "Filter",
            Self::Limit { .. } => "Pager/Limiter",
            Self::Count => "Counter",
            Self::Order(_) | Self::Sort(_) => "Sorter",
            Self::Group(_) => "Grouper",
            Self::Fuse(_) => "Hybrid Merger",
        }
    }

    /// Whether it holds all rows until the last one has come.
    pub(super) const fn holds_rows(&self) -> bool {
        matches!(
            self,
            Self::Order(_) | Self::Sort(_) | Self::Group(_) | Self::Fuse(_)
        )
    }

    /// Whether it reads the values of keys, which may be on disk.
    pub(super) fn reads_values(&self) -> bool {
        matches!(self, Self::Load(load) if load.reads_values())
    }

    /// Works on a row. Returns true if the row goes on to the next stage, and false if this stage
    /// has dropped it or holds it.
    pub(super) fn push(
        &mut self,
        row: &mut Row,
        context: &mut StageContext<'_>,
    ) -> Result<bool, CmdError> {
        match self {
            Self::Load(load) => return load.run(row, context),
            Self::Move(moves) => {
                for &(from, to) in &*moves {
                    let value = row.values.get_mut(from).and_then(Option::take);
                    row.set(to, value);
                }
                return Ok(true);
            }
            Self::Apply(formula, column) => {
                let value = formula.compute(row, context.costs)?;
                row.set(*column, value);
                return Ok(true);
            }
            Self::Filter(formula) => {
                let value = formula.compute(row, context.costs)?;
                return Ok(value.is_some_and(|value| value.is_true()));
            }
            Self::Limit { skip: 0, left: 0 } | Self::Count => {}
            Self::Limit { skip: 0, left } => {
                *left -= 1;
                return Ok(true);
            }
            Self::Limit { skip, .. } => *skip -= 1,
            Self::Order(order) => order.push(row, context.costs)?,
            Self::Sort(sort) => sort.push(row, context.costs)?,
            Self::Group(group) => group.push(row, context)?,
            Self::Fuse(fusion) => fusion.push(row, context)?,
        }
        Ok(false)
    }

    /// Returns the next row that it holds.
    pub(super) fn pop(
        &mut self,
        row: &mut Row,
        context: &mut StageContext<'_>,
    ) -> Result<Next, CmdError> {
        Ok(match self {
            Self::Order(order) => order.pop(row, context.costs),
            Self::Sort(sort) => sort.pop(row, context.costs),
            Self::Group(group) => group.pop(row, context.costs),
            Self::Fuse(fusion) => fusion.pop(row, context.costs)?,
            _ => Next::End,
        })
    }

    /// The number of its rows, if that is the total of the reply and it has returned none yet.
    pub(super) fn total(&self) -> Option<usize> {
        match self {
            Self::Group(group) => group.len_before_first(),
            Self::Fuse(fusion) => fusion.len_before_first(),
            _ => None,
        }
    }

    /// Frees a little of what it holds. Returns false if it holds nothing.
    pub(super) fn free(&mut self) -> bool {
        match self {
            Self::Order(order) => order.free(),
            Self::Sort(sort) => sort.free(),
            Self::Group(group) => group.free(),
            Self::Fuse(fusion) => fusion.free(),
            _ => false,
        }
    }
}
