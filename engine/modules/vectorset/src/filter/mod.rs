//! The expressions of the option FILTER, such as `.year >= 1980 and .genre in ["drama", "comedy"]`.
//!
//! `parse` turns the text into instructions in postfix order, which a [`Matcher`] runs on a stack for each element. `json`
//! finds the attributes, and `value` has the operators. Nothing is recursive, so no depth can overflow the stack.

mod json;
mod parse;
#[cfg(test)]
mod tests;
mod value;

pub(crate) use parse::Invalid;

use dovetail_command::budget::Budget;
use value::{List, Operator, Value};

/// Work is counted in bytes that the filter reads. This many are one step of the budget of the command.
const WORK_PER_BUDGET_STEP: usize = 16;
/// Each element adds the work for this many instructions that read all its attributes. So a usual filter never runs out of
/// work, however large the set is.
const INSTRUCTIONS_PER_ELEMENT: usize = 32;
/// The work of one instruction, or of one item of an array, besides the bytes of its texts.
const INSTRUCTION_WORK: usize = 16;

/// A part of an expression.
#[derive(Debug)]
enum Instruction<'t> {
    /// Pushes a number, a text or null.
    Constant(Value<'t>),
    /// Pushes a list of numbers and texts.
    List(List<'t>),
    /// Pushes the attribute with this name.
    Attribute(&'t [u8]),
    /// Replaces the top value by the opposite of its truth.
    Not,
    /// Replaces the two top values by one.
    Binary(Operator),
}

/// A valid expression, which refers to its text.
#[derive(Debug)]
pub(crate) struct Expression<'t>(Vec<Instruction<'t>>);

impl<'t> Expression<'t> {
    pub(crate) fn parse(text: &'t [u8]) -> Result<Self, Invalid<'t>> {
        parse::instructions(text).map(Self)
    }

    /// A matcher for the elements of one query, which may use the steps that `budget` has left.
    pub(crate) fn matcher(&self, budget: &Budget) -> Matcher<'_> {
        let steps = usize::try_from(budget.steps_left()).unwrap_or(usize::MAX);
        Matcher {
            instructions: &self.0,
            stack: Vec::new(),
            work: Work(steps.saturating_mul(WORK_PER_BUDGET_STEP)),
        }
    }
}

/// The work that a query may still do; 0 once it has asked for too much.
#[derive(Debug)]
struct Work(usize);

impl Work {
    /// Pays for an instruction that reads `bytes`. Returns `None` if the work is used up.
    fn spend(&mut self, bytes: usize) -> Option<()> {
        self.0 = self.0.saturating_sub(INSTRUCTION_WORK + bytes);
        (self.0 > 0).then_some(())
    }
}

/// Tests the attributes of one element after the other.
#[derive(Debug)]
pub(crate) struct Matcher<'a> {
    instructions: &'a [Instruction<'a>],
    stack: Vec<Value<'a>>,
    work: Work,
}

impl<'a> Matcher<'a> {
    /// Whether the expression is true for `attributes`. False if it is unknown, and after the work is used up.
    pub(crate) fn matches(&mut self, attributes: &'a [u8]) -> bool {
        if self.is_exhausted() {
            return false;
        }
        let earned = (INSTRUCTION_WORK + attributes.len()).saturating_mul(INSTRUCTIONS_PER_ELEMENT);
        self.work.0 = self.work.0.saturating_add(earned);
        self.evaluate(attributes).and_then(Value::truth) == Some(true)
    }

    /// Whether the work is used up, so that some answers of [`Self::matches`] were wrong.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.work.0 == 0
    }

    /// Runs the instructions, which are in postfix order. Returns `None` if the work is used up.
    fn evaluate(&mut self, attributes: &'a [u8]) -> Option<Value<'a>> {
        let Self {
            instructions,
            stack,
            work,
        } = self;
        stack.clear();
        for instruction in *instructions {
            work.spend(0)?;
            let value = match instruction {
                Instruction::Constant(value) => *value,
                Instruction::List(items) => Value::List(items),
                Instruction::Attribute(name) => {
                    json::member(attributes, name, work).unwrap_or(Value::Unknown)
                }
                Instruction::Not => Value::from(stack.pop()?.truth().map(|truth| !truth)),
                Instruction::Binary(operator) => {
                    let right = stack.pop()?;
                    let left = stack.pop()?;
                    operator.apply(left, right, work)?
                }
            };
            stack.push(value);
        }
        stack.pop()
    }
}
