//! The stage of `GROUPBY`. It returns the groups in the order of their keys.

use super::reducers::{Reducer, Role, State};
use super::row::{Costs, Next, Row, StageContext};
use crate::expression::Value;
use dovetail_base::map::{Map, map};
use dovetail_command::{CmdError, Outcome};
use std::collections::BTreeMap;

/// The most groups in the hash table. A larger table would pause the server when it grows, so further groups go to a
/// tree.
const FEW_MAX: usize = 1792;
/// The most groups that one row may belong to.
const COMBINATIONS_MAX: usize = 65_536;

#[derive(Debug)]
pub(super) struct Group {
    columns: Vec<usize>,
    reducers: Vec<Reducer>,
    /// The first [`FEW_MAX`] groups. After the last row, they move to `many` to be sorted.
    few: Map<Box<[Value]>, Box<[State]>>,
    many: BTreeMap<Box<[Value]>, Box<[State]>>,
    /// While rows come in, the key of the group that is looked up. Afterwards, the results of the reducers for the next
    /// group.
    scratch: Vec<Value>,
    /// The number of groups that [`Self::pop`] has returned.
    given: u64,
    seed: u64,
}

/// About how much memory a group takes, without the values that its reducers keep.
fn bytes_of(key: &[Value], states: &[State]) -> usize {
    size_of_val(states) + key.iter().map(Value::bytes).sum::<usize>()
}

impl Group {
    pub(super) fn new(columns: Vec<usize>, reducers: Vec<Reducer>, seed: u64) -> Self {
        Self {
            columns,
            reducers,
            few: map(seed),
            many: BTreeMap::new(),
            scratch: Vec::new(),
            given: 0,
            seed,
        }
    }

    /// Divides the grouping for a cluster, if all reducers can work with summaries. Returns the stage with which a
    /// shard makes the summaries; `self` then merges them.
    pub(super) fn split_off_part(&mut self) -> Option<Self> {
        if !self.reducers.iter().all(Reducer::is_summable) {
            return None;
        }

        // A summary row has the group's key in its first columns, then one summary per reducer.
        let width = self.columns.len();
        let columns = std::mem::replace(&mut self.columns, (0..width).collect());
        let mut parts = self.reducers.clone();
        for (position, (merge, part)) in self.reducers.iter_mut().zip(&mut parts).enumerate() {
            merge.input = Some(width + position);
            merge.role = Role::Merge;
            part.role = Role::Part;
        }
        Some(Self::new(columns, parts, self.seed))
    }

    /// Adds a row to its group. If it has lists in the columns, it belongs to one group for each combination of their
    /// items.
    pub(super) fn push(&mut self, row: &Row, context: &mut StageContext<'_>) -> Outcome {
        let items = |column: &usize| match row.get(*column) {
            Some(Value::List(items)) if !items.is_empty() => &items[..],
            Some(Value::List(_)) | None => &[Value::Null],
            Some(value) => std::slice::from_ref(value),
        };

        let lens = self.columns.iter().map(|column| items(column).len());
        let combinations = lens.fold(1, usize::saturating_mul);
        if combinations > COMBINATIONS_MAX {
            return Err(CmdError::text("The lists of a row make too many groups"));
        }

        for mut combination in 0..combinations {
            self.scratch.clear();
            // Read `combination` as a number with one digit per column, which selects the item.
            for items in self.columns.iter().map(items) {
                self.scratch.push(items[combination % items.len()].clone());
                combination /= items.len();
            }
            self.add(row, context)?;
        }
        self.scratch.clear();
        Ok(())
    }

    /// Adds a row to the group whose key is in `scratch`, and creates that group if it is new.
    fn add(&mut self, row: &Row, context: &mut StageContext<'_>) -> Outcome {
        let key = &self.scratch[..];
        let reducers = &self.reducers;
        let reduce = |states: &mut [State], context: &mut StageContext<'_>| -> Outcome {
            // Charge the row's budget first: for each reducer, and for the bytes that are read.
            context.costs.spend(5 + 3 * reducers.len())?;
            let columns = reducers
                .iter()
                .flat_map(|reducer| [reducer.input, reducer.by])
                .flatten();
            for value in columns.filter_map(|column| row.get(column)).chain(key) {
                context.costs.spend(value.bytes() / 16)?;
            }
            for (reducer, state) in reducers.iter().zip(states) {
                reducer.add(state, row, context)?;
            }
            Ok(())
        };

        // The first `FEW_MAX` groups are in a hash map, and all later ones in a tree.
        if let Some(states) = self.few.get_mut(key) {
            return reduce(states, context);
        }

        context.costs.steps += 10 * u64::from((self.many.len() + 1).ilog2());
        if let Some(states) = self.many.get_mut(key) {
            return reduce(states, context);
        }

        let mut states: Box<[State]> = reducers.iter().map(|_| State::default()).collect();
        reduce(&mut states, context)?;
        context.costs.steps += 20;
        context.costs.charge_memory(bytes_of(key, &states))?;
        if self.few.len() < FEW_MAX {
            self.few.insert(key.into(), states);
        } else {
            self.many.insert(key.into(), states);
        }
        Ok(())
    }

    /// The number of groups; `None` once [`Self::pop`] has returned one.
    pub(super) fn len_before_first(&self) -> Option<usize> {
        (self.given == 0).then(|| self.few.len() + self.many.len())
    }

    /// Moves one group from `few` to `many`. Returns false if `few` is empty.
    fn move_to_tree(&mut self) -> bool {
        let Some((key, states)) = self.few.extract_if(|_, _| true).next() else {
            return false;
        };
        self.many.insert(key, states);
        true
    }

    /// Returns the next group as a row (its key, then the results of the reducers), or does one
    /// step towards it.
    pub(super) fn pop(&mut self, row: &mut Row, costs: &mut Costs) -> Next {
        costs.steps += 20;
        // The smallest key is only known when all groups are in the tree.
        if self.move_to_tree() {
            return Next::Later;
        }

        let Some(mut first) = self.many.first_entry() else {
            return Next::End;
        };

        // A reducer may need many calls. `scratch` has the results of those that have finished.
        let pairs = self.reducers.iter().zip(first.get_mut());
        for (reducer, state) in pairs.skip(self.scratch.len()) {
            let Some(result) = reducer.finish(state, costs) else {
                return Next::Later;
            };
            costs.copy(result.bytes());
            self.scratch.push(result);
        }

        self.given += 1;
        row.reset(0, self.given);
        let (key, states) = first.remove_entry();
        costs.release(bytes_of(&key, &states));
        row.values
            .extend(key.into_iter().chain(self.scratch.drain(..)).map(Some));
        Next::Row
    }

    /// Frees a group, or a value of one. Returns false if there is none.
    pub(super) fn free(&mut self) -> bool {
        if self.many.is_empty() {
            return self.move_to_tree();
        }
        if let Some(mut first) = self.many.first_entry()
            && !first.get_mut().iter_mut().any(State::free)
        {
            first.remove();
        }
        true
    }
}
