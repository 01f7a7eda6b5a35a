//! The functions of `REDUCE`. They skip missing values; numeric ones also skip non-numbers.

use super::collect::{Collect, Collected};
use super::row::{Costs, Row, StageContext};
use crate::expression::Value;
use dovetail_command::{CmdError, Outcome};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Lists share their items, so each further level could multiply the size of a reply.
pub(super) const NESTED: &str = "Lists are nested too deeply";

/// The aggregate function that a reducer computes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Function {
    Count,
    Sum,
    Average,
    Min,
    Max,
    Deviation,
    Quantile(f64),
    Distinct,
    List,
    First { is_descending: bool },
    Sample(usize),
    Collect,
}

/// The memory of a [`Kept`] with the first node of its tree.
const KEPT_BYTES: usize = 200;

/// The role of a reducer, which decides its input and output. In a cluster, shards return a
/// *summary*: a list of the three numbers of a [`State`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Takes values and returns the result.
    Whole,
    /// On a shard: takes values and returns a summary.
    Part,
    /// On a coordinator: takes summaries and returns the result.
    Merge,
}

/// A reducer with its columns.
#[derive(Clone, Debug)]
pub(super) struct Reducer {
    pub(super) function: Function,
    /// The column of the values; `COUNT` has none.
    pub(super) input: Option<usize>,
    /// `BY` of `FIRST_VALUE`.
    pub(super) by: Option<usize>,
    pub(super) role: Role,
    /// The arguments of `COLLECT`.
    pub(super) collect: Option<Rc<Collect>>,
}

/// The state of one reducer for one group.
#[derive(Debug, Default)]
pub(super) struct State {
    /// The number of values so far, without the skipped ones.
    count: u64,
    /// Their sum, minimum, maximum or mean.
    number: f64,
    /// The sum of their squared distances from the mean.
    squares: f64,
    kept: Option<Box<Kept>>,
}

/// The values that a reducer keeps.
#[derive(Debug, Default)]
struct Kept {
    /// Each distinct value, and how often it occurred.
    counts: BTreeMap<Value, u64>,
    /// Values with the positions of their rows: the sample, or for `FIRST_VALUE` the best value so
    /// far, followed by its value of `BY`.
    chosen: Vec<(u64, Value)>,
    /// For the result: the values that were taken out of `counts`, and the sum of their counts.
    list: Vec<Value>,
    passed: u64,
    collected: Option<Collected>,
}

impl State {
    /// Frees one of the kept values. Returns false if dropping the rest is quick.
    pub(super) fn free(&mut self) -> bool {
        let kept = self.kept.as_mut();
        kept.is_some_and(|kept| {
            kept.counts.pop_first().is_some()
                || kept
                    .collected
                    .as_mut()
                    .is_some_and(|collected| collected.rows.free())
        })
    }

    /// Updates the running sum, minimum, maximum, or mean and squares.
    fn add_number(&mut self, function: Function, number: f64) {
        self.count += 1;
        self.number = match function {
            _ if self.count == 1 => number,
            Function::Min => self.number.min(number),
            Function::Max => self.number.max(number),
            Function::Deviation => {
                // Welford's algorithm.
                let mean = self.number + (number - self.number) / self.count as f64;
                self.squares += (number - self.number) * (number - mean);
                mean
            }
            _ => self.number + number,
        };
    }

    /// Merges the summary of a shard into the state. An empty or malformed summary is ignored.
    fn add_summary(&mut self, function: Function, summary: &Value) {
        use Value::{List, Number};
        let List(items) = summary else { return };
        let [Number(count), Number(number), Number(squares)] = items[..] else {
            return;
        };
        // The shard has put the bits of the `u64` into an `f64`, so that no digit is lost.
        let count = count.to_bits();
        if count == 0 {
            return;
        }

        let before = self.count as f64;
        let distance = number - self.number;
        self.count = self.count.saturating_add(count);
        self.squares += squares;
        self.number = match function {
            _ if self.count == count => number,
            Function::Min => self.number.min(number),
            Function::Max => self.number.max(number),
            Function::Deviation => {
                // The parallel form of Welford's algorithm.
                let weight = count as f64 / self.count as f64;
                self.squares += distance * distance * before * weight;
                self.number + distance * weight
            }
            _ => self.number + number,
        };
    }

    /// Counts how often `value` occurs.
    fn add_value(
        &mut self,
        function: Function,
        value: &Value,
        context: &mut StageContext<'_>,
    ) -> Outcome {
        let counts = &mut self.kept.get_or_insert_default().counts;
        let count = counts.entry(value.clone()).or_default();
        *count += 1;
        let is_new = *count == 1;
        self.count += u64::from(is_new || function != Function::Distinct);
        context.costs.steps += 5 * u64::from(counts.len().ilog2() + 1);
        if is_new {
            context.costs.charge_memory(value.bytes())?;
        }
        Ok(())
    }

    /// Keeps a sample of `size` in which each value is equally likely (reservoir sampling).
    fn add_to_sample(
        &mut self,
        size: usize,
        position: u64,
        value: Value,
        context: &mut StageContext<'_>,
    ) -> Outcome {
        self.count += 1;
        let chosen = &mut self.kept.get_or_insert_default().chosen;
        if chosen.len() < size {
            context.costs.charge_memory(value.bytes())?;
            chosen.push((position, value));
        } else if let Ok(slot) = usize::try_from(context.rng.below(self.count))
            && slot < size
        {
            context.costs.charge_memory(value.bytes())?;
            context.costs.release(chosen[slot].1.bytes());
            chosen[slot] = (position, value);
        }
        Ok(())
    }

    /// `FIRST_VALUE`: keeps `value` if its `by` sorts before that of all earlier rows. Among equal
    /// ones, the row with the lowest `position` wins.
    fn add_candidate(
        &mut self,
        value: &Value,
        by: &Value,
        position: u64,
        is_descending: bool,
        costs: &mut Costs,
    ) -> Outcome {
        // `chosen` is empty, or has two items: the best value so far, and then its `by`.
        let chosen = &mut self.kept.get_or_insert_default().chosen;
        if let Some((best_position, best)) = chosen.last() {
            let order = if is_descending {
                best.cmp(by)
            } else {
                by.cmp(best)
            };
            if order.then(position.cmp(best_position)).is_ge() {
                return Ok(());
            }
        }

        for (_, replaced) in chosen.drain(..) {
            costs.release(replaced.bytes());
        }
        costs.charge_memory(value.bytes())?;
        costs.charge_memory(by.bytes())?;
        chosen.extend([(position, value.clone()), (position, by.clone())]);
        Ok(())
    }
}

impl Reducer {
    /// Whether the result can be computed from summaries.
    pub(super) const fn is_summable(&self) -> bool {
        use Function::{Average, Count, Deviation, Max, Min, Sum};
        matches!(self.function, Count | Sum | Average | Min | Max | Deviation)
    }

    /// Adds a row to the `state` of its group.
    pub(super) fn add(
        &self,
        state: &mut State,
        row: &Row,
        context: &mut StageContext<'_>,
    ) -> Outcome {
        if let Some(collect) = &self.collect {
            if state.kept.is_none() {
                context.costs.charge_memory(2 * KEPT_BYTES)?;
            }
            let collected = &mut state.kept.get_or_insert_default().collected;
            return collect.add(
                collected.get_or_insert_with(|| collect.begin()),
                row,
                context.costs,
            );
        }

        // A reducer without an input column is COUNT.
        let Some(column) = self.input else {
            state.count += 1;
            return Ok(());
        };
        let Some(value) = row.get(column) else {
            return Ok(());
        };
        // Reducers that keep values, and not only a running sum, need memory for them.
        if state.kept.is_none() && !self.is_summable() {
            state.kept = Some(Box::default());
            context.costs.charge_memory(KEPT_BYTES)?;
        }

        match self.function {
            _ if self.role == Role::Merge => state.add_summary(self.function, value),
            Function::List | Function::Sample(_) if value.is_nested() => {
                return Err(CmdError::text(NESTED));
            }
            Function::List if let Value::List(items) = value => {
                for item in items.iter() {
                    state.add_value(self.function, item, context)?;
                }
            }
            Function::List | Function::Distinct => {
                state.add_value(self.function, value, context)?
            }
            Function::Sample(size) => {
                state.add_to_sample(size, row.position, value.clone(), context)?
            }
            Function::First { is_descending } => {
                let by = self.by.and_then(|by| row.get(by)).unwrap_or(&Value::Null);
                state.add_candidate(value, by, row.position, is_descending, context.costs)?;
            }
            Function::Quantile(_) => {
                if let Some(number) = value.number() {
                    state.add_value(self.function, &Value::Number(number), context)?;
                }
            }
            _ => {
                if let Some(number) = value.number() {
                    state.add_number(self.function, number);
                }
            }
        }
        Ok(())
    }

    /// Returns the result. With many values it returns `None` after each small step, and must be called again.
    pub(super) fn finish(&self, state: &mut State, costs: &mut Costs) -> Option<Value> {
        let collected = state.kept.as_mut().and_then(|kept| kept.collected.as_mut());
        if let Some(collect) = &self.collect
            && let Some(collected) = collected
        {
            return collect.finish(collected, costs);
        }
        if self.role == Role::Part {
            // A shard sends a summary, which the coordinator merges. The count travels as raw bits.
            let summary = [f64::from_bits(state.count), state.number, state.squares];
            return Some(Value::List(summary.map(Value::Number).into()));
        }

        // Each call consumes one of the counted values, in ascending order.
        let count = state.count as f64;
        if let Some(kept) = &mut state.kept
            && let Some((value, times)) = kept.counts.pop_first()
        {
            match self.function {
                Function::List => kept.list.push(value),
                // The quantile is the last value with less than `share` of all values before it.
                Function::Quantile(share)
                    if kept.passed == 0 || (kept.passed as f64) < share * count =>
                {
                    state.number = value.number().unwrap_or(f64::NAN);
                }
                _ => {}
            }
            kept.passed += times;
            return None;
        }

        let mut kept = state.kept.take().map(|kept| *kept).unwrap_or_default();
        Some(Value::Number(match self.function {
            Function::List => return Some(Value::List(kept.list.into())),
            Function::First { .. } => {
                let first = kept.chosen.into_iter().next();
                return Some(first.map_or(Value::Null, |(_, value)| value));
            }
            Function::Sample(_) => {
                kept.chosen.sort_by_key(|(position, _)| *position);
                let values = kept.chosen.into_iter().map(|(_, value)| value);
                return Some(Value::List(values.collect()));
            }
            Function::Count | Function::Distinct => count,
            Function::Deviation => (state.squares / (count - 1.0).max(1.0)).sqrt(),
            Function::Min if state.count == 0 => f64::INFINITY,
            Function::Max if state.count == 0 => f64::NEG_INFINITY,
            _ if state.count == 0 => f64::NAN,
            Function::Average => state.number / count,
            _ => state.number,
        }))
    }
}
