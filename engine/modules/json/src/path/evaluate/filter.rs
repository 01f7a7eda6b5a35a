//! Evaluates the conditions of filters.

use super::Evaluator;
use super::budget::Stop;
use super::item::{Item, Items};
use crate::path::Rules;
use crate::path::node::{Node, Number, View};
use crate::path::syntax::{Expression, PatternUse, Relation, Test};
use std::cmp::Ordering;

impl<'a, N: Node<'a>> Evaluator<'_, N> {
    /// Returns true if `test` holds. `current` is the value of `@`.
    pub(super) fn test(&mut self, test: &Test, current: N) -> Result<bool, Stop> {
        self.budget.spend(1)?;
        match test {
            Test::Constant(holds) => Ok(*holds),
            Test::Exists(query) => self.has_match(query, current),
            Test::Not(test) => Ok(!self.test(test, current)?),
            Test::All(tests) => Ok(!self.any_test_is(false, tests, current)?),
            Test::Any(tests) => self.any_test_is(true, tests, current),
            Test::Relation(operands) => {
                let (left, relation, right) = &**operands;
                let bytes_before = self.budget.bytes();
                let holds = self.relation(left, *relation, right, current);
                self.budget.release(self.budget.bytes() - bytes_before);
                holds
            }
        }
    }

    /// Returns true as soon as one of `tests` has the result `wanted`.
    fn any_test_is(&mut self, wanted: bool, tests: &[Test], current: N) -> Result<bool, Stop> {
        for test in tests {
            if self.test(test, current)? == wanted {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Evaluates both operands for the node `current`, and returns true if they are in the relation.
    fn relation(
        &mut self,
        left: &Expression,
        relation: Relation,
        right: &Expression,
        current: N,
    ) -> Result<bool, Stop> {
        let left = self.evaluate(left, current)?;
        let right = self.evaluate(right, current)?;

        match relation {
            Relation::In | Relation::NotIn => {
                let list = right.into_elements(&mut self.budget)?.unwrap_or_default();
                let found = self.any_pair(left.as_slice(), Relation::Equal, &list)?;
                Ok(found == (relation == Relation::In))
            }
            Relation::SubsetOf | Relation::AnyOf | Relation::NoneOf => {
                self.set_relation(left, relation, right)
            }
            Relation::Size => {
                let sizes = left.length(&mut self.budget)?.zip(right.number());
                Ok(sizes.is_some_and(|(size, wanted)| {
                    Number::from_integer(size as i128).compare(wanted).is_eq()
                }))
            }
            Relation::Empty => {
                let length = left.length(&mut self.budget)?;
                let is_empty = length.map(|size| View::Bool(size == 0));
                Ok(is_empty.is_some() && is_empty == right.single().map(Item::view))
            }
            _ => {
                let (left, right) = (left.as_slice(), right.as_slice());
                let holds = match (left, right) {
                    // In RFC 9535 a missing value equals another missing value, and nothing else.
                    ([], []) => matches!(
                        relation,
                        Relation::Equal | Relation::LessOrEqual | Relation::GreaterOrEqual
                    ),
                    ([], _) | (_, []) => relation == Relation::NotEqual,
                    _ => self.any_pair(left, relation, right)?,
                };
                if self.path.rules == Rules::Client {
                    return Ok(holds);
                }
                let by_module = Self::compare_as_module(left, relation, right);
                Ok(self.decide(holds, by_module.unwrap_or(holds)))
            }
        }
    }

    /// Evaluates a comparison as the JSON module of Redis does. Returns `None` where it follows the RFC.
    fn compare_as_module<'p>(
        left: &[Item<'p, N>],
        relation: Relation,
        right: &[Item<'p, N>],
    ) -> Option<bool> {
        let is_order: fn(Ordering) -> bool = match relation {
            // The module lacks these functions.
            Relation::Matches(PatternUse::Match | PatternUse::Search) => return None,
            // It takes several values for none, and a missing value equals nothing.
            _ if left.len() != 1 || right.len() != 1 => {
                return Some(relation == Relation::NotEqual);
            }
            Relation::Less => Ordering::is_lt,
            Relation::LessOrEqual => Ordering::is_le,
            Relation::Greater => Ordering::is_gt,
            Relation::GreaterOrEqual => Ordering::is_ge,
            _ => return None,
        };
        match (left[0].view(), right[0].view()) {
            (View::Bool(left), View::Bool(right)) => Some(is_order(left.cmp(&right))),
            (View::Array | View::Object, _) => Some(false),
            _ => None,
        }
    }

    /// Evaluates `subsetof`, `anyof` or `noneof`. Each is false unless both sides are arrays or lists.
    fn set_relation<'p>(
        &mut self,
        left: Items<'p, N>,
        relation: Relation,
        right: Items<'p, N>,
    ) -> Result<bool, Stop> {
        let left = left.into_elements(&mut self.budget)?;
        let Some((left, right)) = left.zip(right.into_elements(&mut self.budget)?) else {
            return Ok(false);
        };

        if relation != Relation::SubsetOf {
            let found = self.any_pair(&left, Relation::Equal, &right)?;
            return Ok(found == (relation == Relation::AnyOf));
        }

        for item in left.chunks(1) {
            if !self.any_pair(item, Relation::Equal, &right)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns true if `relation` holds between any value of `left` and any value of `right`.
    fn any_pair<'p>(
        &mut self,
        left: &[Item<'p, N>],
        relation: Relation,
        right: &[Item<'p, N>],
    ) -> Result<bool, Stop> {
        for left in left {
            for right in right {
                if self.compare(left, relation, right)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Evaluates a relation between two single values.
    fn compare<'p>(
        &mut self,
        left: &Item<'p, N>,
        relation: Relation,
        right: &Item<'p, N>,
    ) -> Result<bool, Stop> {
        let budget = &mut self.budget;
        Ok(match relation {
            Relation::NotEqual => !left.equals(right, budget)?,
            Relation::Less => left.is_less(right, budget)?,
            Relation::Greater => right.is_less(left, budget)?,
            Relation::LessOrEqual => left.is_less(right, budget)? || left.equals(right, budget)?,
            Relation::GreaterOrEqual => {
                right.is_less(left, budget)? || left.equals(right, budget)?
            }
            Relation::Matches(usage) => match (left.view(), right.view()) {
                (View::String(text), View::String(pattern))
                    if self.path.rules == Rules::ReplayOfEarly =>
                {
                    self.early_patterns.is_match(pattern, usage, text)?
                }
                (View::String(text), View::String(pattern)) => {
                    let spend = &mut |steps| budget.match_pattern(steps);
                    match self.patterns.is_match(pattern, usage, text, spend)? {
                        Some(is_match) => is_match,
                        None if self.path.rules.is_replay() => false,
                        None => return Err(Stop::InvalidPattern),
                    }
                }
                _ => {
                    budget.spend(1)?;
                    false
                }
            },
            _ => left.equals(right, budget)?,
        })
    }
}
