//! The parts of an expression, and what they compute.

use super::functions::Function;
use super::value::Value;
use crate::budget::RowBudget;
use std::cmp::Ordering;

/// About how many bytes a function reads in one step, and an operator.
const CALL_BYTES: usize = 4;
const OPERATOR_BYTES: usize = 16;

/// Why an expression has no value.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The expression reads a property that has no value.
    Missing,
    /// The text of an error reply.
    Error(String),
}

/// A binary operator.
#[derive(Clone, Copy, Debug)]
pub(super) enum Operator {
    And,
    Or,
    /// `==` with true, `!=` with false.
    Equal(bool),
    /// `<` and its like, with the test of the order.
    Order(fn(Ordering) -> bool),
    Arithmetic(fn(f64, f64) -> f64),
}

/// A part of an expression.
#[derive(Clone, Debug)]
pub(super) enum Node {
    Constant(Value),
    /// A position among the properties.
    Property(usize),
    /// A property that is null if it is missing.
    Optional(usize),
    Exists(Box<Self>),
    Not(Box<Self>),
    /// `case`: the condition, and the results for true and for false. Only one of them is computed.
    Case(Box<[Self; 3]>),
    Call(&'static Function, Vec<Self>),
    /// Operators that are applied from left to right. However many there are, they need no recursion.
    Chain(Box<Self>, Vec<(Operator, Self)>),
}

/// The properties and the budget for one evaluation of an expression.
pub(super) struct Scope<'s> {
    /// Gives the value of the property at a position.
    pub(super) property: &'s mut dyn FnMut(usize) -> Option<Value>,
    pub(super) budget: &'s RowBudget,
}

impl Node {
    /// Evaluates the node. `&&`, `||` and `case` evaluate only the operands that they need.
    pub(super) fn compute(&self, scope: &mut Scope<'_>) -> Result<Value, Failure> {
        match self {
            Self::Constant(value) => Ok(value.clone()),
            Self::Property(position) => (scope.property)(*position).ok_or(Failure::Missing),
            Self::Optional(position) => Ok((scope.property)(*position).unwrap_or(Value::Null)),
            Self::Exists(inner) => match **inner {
                Self::Property(position) => Ok(Value::truth((scope.property)(position).is_some())),
                _ => inner.compute(scope).map(|_| Value::truth(true)),
            },
            Self::Not(inner) => Ok(Value::truth(!inner.compute(scope)?.is_true())),
            Self::Case(parts) => {
                let [condition, then, otherwise] = &**parts;
                if condition.compute(scope)?.is_true() {
                    then.compute(scope)
                } else {
                    otherwise.compute(scope)
                }
            }
            Self::Call(function, arguments) => {
                let values = arguments.iter().map(|argument| argument.compute(scope));
                let values = values.collect::<Result<Vec<_>, _>>()?;
                let budget = scope.budget;
                let read = values.iter().map(Value::bytes);
                budget
                    .spend(read.sum::<usize>() / CALL_BYTES)
                    .map_err(Failure::Error)?;

                let result = function.call(&values, budget).map_err(Failure::Error)?;
                // Functions that can make much more than they read have asked the budget themselves.
                budget.reserve(result.bytes()).map_err(Failure::Error)?;
                Ok(result)
            }
            Self::Chain(first, rest) => {
                let mut left = first.compute(scope);
                for (operator, right) in rest {
                    left = match (operator, left) {
                        // A missing operand does not matter if the other one is true.
                        (Operator::Or, Err(Failure::Missing)) => match right.compute(scope) {
                            Ok(right) if right.is_true() => Ok(Value::truth(true)),
                            right => right.and(Err(Failure::Missing)),
                        },
                        (_, Err(failure)) => Err(failure),
                        (Operator::And, Ok(left)) if !left.is_true() => Ok(Value::truth(false)),
                        (Operator::Or, Ok(left)) if left.is_true() => Ok(Value::truth(true)),
                        (_, Ok(left)) => right.compute(scope).and_then(|right| {
                            let result = operator.apply(&left, &right, scope.budget);
                            result.map_err(Failure::Error)
                        }),
                    };
                }
                left
            }
        }
    }
}

impl Operator {
    /// The result, if `left` alone has not decided it.
    fn apply(self, left: &Value, right: &Value, budget: &RowBudget) -> Result<Value, String> {
        budget.spend((left.bytes() + right.bytes()) / OPERATOR_BYTES)?;
        Ok(match self {
            Self::And | Self::Or => Value::truth(right.is_true()),
            Self::Equal(wanted) => {
                Value::truth(order(left, right).is_ok_and(Ordering::is_eq) == wanted)
            }
            Self::Order(test) => Value::truth(test(order(left, right).map_err(|value| {
                format!("Error converting string '{}' to number", value.quoted())
            })?)),
            Self::Arithmetic(compute) => match left.number().zip(right.number()) {
                Some((left, right)) => Value::Number(compute(left, right)),
                None => return Err("Could not convert value to a number".into()),
            },
        })
    }
}

/// Compares two operands: as numbers if one is a number. The error is the one that cannot be converted.
fn order<'v>(left: &'v Value, right: &'v Value) -> Result<Ordering, &'v Value> {
    match (left.plain(), right.plain()) {
        (Value::Null, _) | (_, Value::Null) | (Value::List(_), Value::List(_)) => {
            Ok(left.cmp(right))
        }
        (Value::Number(_), _) | (_, Value::Number(_)) => {
            let left = left.number().ok_or(left)?;
            let right = right.number().ok_or(right)?;
            Ok(left.partial_cmp(&right).unwrap_or(Ordering::Equal))
        }
        _ => Ok(left.to_text().cmp(&right.to_text())),
    }
}
