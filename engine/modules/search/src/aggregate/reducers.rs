//! The functions of `REDUCE`. They skip missing values; those for numbers also skip what is no number.

use super::collect::{Collect, Collected};
use super::row::{Around, Costs, Row};
use crate::expression::Value;
use dovetail_command::{CmdError, Outcome};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Lists share their items, so each further level could multiply the size of a reply.
pub(super) const NESTED: &str = "Lists are nested too deeply";

/// What a reducer computes.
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

/// What a reducer takes and returns. In a cluster, shards return a *summary*: a list of the three numbers of a
/// [`State`].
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
    pub(super) of: Option<usize>,
    /// `BY` of `FIRST_VALUE`.
    pub(super) by: Option<usize>,
    pub(super) role: Role,
    /// The arguments of `COLLECT`.
    pub(super) collect: Option<Rc<Collect>>,
}

/// What a reducer knows of one group.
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
    /// Each different value, and how often it came.
    counts: BTreeMap<Value, u64>,
    /// Values with the positions of their rows. `FIRST_VALUE` has its choice here, and then the value of `BY`.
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
                || kept.collected.as_mut().is_some_and(|it| it.rows.free())
        })
    }

    fn add_number(&mut self, function: Function, number: f64) {
        self.count += 1;
        self.number = match function {
            _ if self.count == 1 => number,
            Function::Min => self.number.min(number),
            Function::Max => self.number.max(number),
            Function::Deviation => {
                let mean = self.number + (number - self.number) / self.count as f64;
                self.squares += (number - self.number) * (number - mean);
                mean
            }
            _ => self.number + number,
        };
    }

    /// Counts the numbers that a summary stands for.
    fn add_summary(&mut self, function: Function, summary: &Value) -> Option<()> {
        use Value::{List, Number};
        let List(items) = summary else { return None };
        let [Number(count), Number(number), Number(squares)] = items[..] else {
            return None;
        };
        let before = self.count as f64;
        let distance = number - self.number;
        // The shard has put the bits of the `u64` into an `f64`, so that no digit is lost.
        let count = Some(count.to_bits()).filter(|it| *it > 0)?;
        self.count = self.count.saturating_add(count);
        self.squares += squares;
        self.number = match function {
            _ if self.count == count => number,
            Function::Min => self.number.min(number),
            Function::Max => self.number.max(number),
            Function::Deviation => {
                let weight = count as f64 / self.count as f64;
                self.squares += distance * distance * before * weight;
                self.number + distance * weight
            }
            _ => self.number + number,
        };
        Some(())
    }

    /// Counts how often `value` occurs.
    fn add_value(&mut self, function: Function, value: &Value, around: &mut Around<'_>) -> Outcome {
        let counts = &mut self.kept.get_or_insert_default().counts;
        let count = counts.entry(value.clone()).or_default();
        *count += 1;
        let is_new = *count == 1;
        self.count += u64::from(is_new || function != Function::Distinct);
        around.costs.steps += 5 * u64::from(counts.len().ilog2() + 1);
        if is_new {
            around.costs.hold(value.bytes())
        } else {
            Ok(())
        }
    }

    /// Keeps a sample of `size` in which each value is equally likely.
    fn add_to_sample(
        &mut self,
        size: usize,
        item: (u64, Value),
        around: &mut Around<'_>,
    ) -> Outcome {
        self.count += 1;
        let chosen = &mut self.kept.get_or_insert_default().chosen;
        if chosen.len() < size {
            around.costs.hold(item.1.bytes())?;
            chosen.push(item);
        } else if let Ok(at) = usize::try_from(around.rng.below(self.count))
            && at < size
        {
            around.costs.hold(item.1.bytes())?;
            around.costs.release(chosen[at].1.bytes());
            chosen[at] = item;
        }
        Ok(())
    }
}

impl Reducer {
    /// Whether the result can be computed from summaries.
    pub(super) const fn is_summable(&self) -> bool {
        use Function::{Average, Count, Deviation, Max, Min, Sum};
        matches!(self.function, Count | Sum | Average | Min | Max | Deviation)
    }

    /// Adds a row of the group.
    pub(super) fn add(&self, state: &mut State, row: &Row, around: &mut Around<'_>) -> Outcome {
        if let Some(collect) = &self.collect {
            if state.kept.is_none() {
                around.costs.hold(2 * KEPT_BYTES)?;
            }
            let collected = &mut state.kept.get_or_insert_default().collected;
            return collect.add(
                collected.get_or_insert_with(|| collect.begin()),
                row,
                around.costs,
            );
        }
        let Some(column) = self.of else {
            state.count += 1;
            return Ok(());
        };
        let Some(value) = row.get(column) else {
            return Ok(());
        };
        if state.kept.is_none() && !self.is_summable() {
            state.kept = Some(Box::default());
            around.costs.hold(KEPT_BYTES)?;
        }
        match self.function {
            _ if self.role == Role::Merge => _ = state.add_summary(self.function, value),
            Function::List | Function::Sample(_) if value.is_nested() => {
                return Err(CmdError::text(NESTED));
            }
            Function::List | Function::Distinct => state.add_value(self.function, value, around)?,
            Function::Sample(size) => {
                state.add_to_sample(size, (row.position, value.clone()), around)?
            }
            Function::First { is_descending } => {
                let by = self.by.and_then(|by| row.get(by)).unwrap_or(&Value::Null);
                let chosen = &mut state.kept.get_or_insert_default().chosen;
                let is_first = chosen.last().is_none_or(|(position, best)| {
                    let order = if is_descending {
                        best.cmp(by)
                    } else {
                        by.cmp(best)
                    };
                    order.then(row.position.cmp(position)).is_lt()
                });
                if is_first {
                    chosen
                        .drain(..)
                        .for_each(|it| around.costs.release(it.1.bytes()));
                    around.costs.hold(value.bytes())?;
                    around.costs.hold(by.bytes())?;
                    chosen.extend([value, by].map(|it| (row.position, it.clone())));
                }
            }
            function => match (function, value.number()) {
                (_, None) => {}
                (Function::Quantile(_), Some(number)) => {
                    state.add_value(function, &Value::Number(number), around)?
                }
                (_, Some(number)) => state.add_number(function, number),
            },
        }
        Ok(())
    }

    /// Returns the result. With many values it returns `None` after each small step, and must be called again.
    pub(super) fn finish(&self, state: &mut State, costs: &mut Costs) -> Option<Value> {
        let collected = state.kept.as_mut().and_then(|it| it.collected.as_mut());
        if let Some((collect, collected)) = self.collect.as_ref().zip(collected) {
            return collect.finish(collected, costs);
        }
        if self.role == Role::Part {
            let summary = [f64::from_bits(state.count), state.number, state.squares];
            return Some(Value::List(summary.map(Value::Number).into()));
        }
        let count = state.count as f64;
        if let Some(kept) = &mut state.kept
            && let Some((value, times)) = kept.counts.pop_first()
        {
            match self.function {
                Function::List => kept.list.push(value),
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
                return Some(first.map_or(Value::Null, |it| it.1));
            }
            Function::Sample(_) => {
                kept.chosen.sort_by_key(|it| it.0);
                let values = kept.chosen.into_iter().map(|it| it.1);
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
