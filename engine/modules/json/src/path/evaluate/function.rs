//! Evaluates expressions with their functions and arithmetic. A wrong operand yields no value.

use super::Evaluator;
use super::budget::{Stop, VALUE_BYTES};
use super::item::{Item, Items};
use crate::path::node::{Node, Number, View};
use crate::path::step::Index;
use crate::path::syntax::{Call, Expression, Function, Source};

impl<'a, N: Node<'a>> Evaluator<'_, N> {
    /// Returns the values of `expression`. `current` is the value of `@`.
    pub(super) fn evaluate<'p>(
        &mut self,
        expression: &'p Expression,
        current: N,
    ) -> Result<Items<'p, N>, Stop> {
        self.budget.spend(1)?;
        let mut items = match &expression.source {
            Source::Literal(value) => Items::One(Item::Literal(value)),
            Source::Query(query) => self.matches(query, current)?,
        };
        for call in &expression.calls {
            items = self.call(call, items, current)?;
        }
        Ok(items)
    }

    /// Applies a function to its first argument `input` and to the arguments in `call`.
    fn call<'p>(
        &mut self,
        call: &'p Call,
        input: Items<'p, N>,
        current: N,
    ) -> Result<Items<'p, N>, Stop> {
        self.budget.spend(2)?;
        let from_size = |size: usize| Item::Number(Number::from_integer(size as i128));

        let item = match call.function {
            Function::Keys => return self.keys(&input),
            Function::Append => return self.append(input, &call.arguments, current),
            Function::Concat => self.concat(input, &call.arguments, current)?,
            Function::Length => input.length(&mut self.budget)?.map(from_size),
            Function::Count => Some(from_size(input.as_slice().len())),
            Function::Value => match input {
                Items::List(mut items) if items.len() == 1 => items.pop(),
                Items::One(item) => Some(item),
                _ => None,
            },
            Function::First => self.element(input, 0)?,
            Function::Last => self.element(input, -1)?,
            Function::Index => {
                let index = self.number_argument(call, current)?;
                match index.and_then(|index| index.truncated().try_into().ok()) {
                    Some(index) => self.element(input, index)?,
                    None => None,
                }
            }
            Function::Unary(function) => input
                .number()
                .map(|number| Item::Number(function.apply(number))),
            Function::Binary(operator) => {
                let operands = input.number().zip(self.number_argument(call, current)?);
                operands.and_then(|(left, right)| operator.apply(left, right).map(Item::Number))
            }
            Function::Aggregate(function) => {
                let elements = input.into_elements(&mut self.budget)?.unwrap_or_default();
                let numbers: Option<Vec<Number>> = elements.iter().map(Item::number).collect();
                numbers.and_then(|numbers| function.apply(&numbers).map(Item::Number))
            }
        };

        Ok(item.map_or(Items::Nothing, Items::One))
    }

    /// Evaluates the second argument of a function, and returns it if it is a number.
    fn number_argument(&mut self, call: &Call, current: N) -> Result<Option<Number>, Stop> {
        match call.arguments.first() {
            Some(argument) => Ok(self.evaluate(argument, current)?.number()),
            None => Ok(None),
        }
    }

    /// Returns an element of an array or a value of a list. A negative index counts from the end.
    fn element<'p>(
        &mut self,
        input: Items<'p, N>,
        index: i64,
    ) -> Result<Option<Item<'p, N>>, Stop> {
        let index = Index { value: index };
        Ok(match input {
            Items::Nothing => None,
            Items::One(item) => index
                .position(item.child_count(&mut self.budget)?)
                .and_then(|position| item.element(position)),
            Items::List(mut items) => index
                .position(items.len())
                .map(|position| items.swap_remove(position)),
        })
    }

    /// Returns the names of the members of all objects in `input`.
    fn keys<'p>(&mut self, input: &Items<'p, N>) -> Result<Items<'p, N>, Stop> {
        let mut names = Vec::new();
        let items = input.as_slice().iter();
        for object in items.filter(|item| item.view() == View::Object) {
            for (name, _) in object.children() {
                self.budget.spend(4)?;
                self.budget.hold(VALUE_BYTES + name.len())?;
                names.push(Item::String(name.to_vec()));
            }
        }
        Ok(Items::List(names))
    }

    /// Returns the elements of `input`, followed by the values of `arguments`.
    fn append<'p>(
        &mut self,
        input: Items<'p, N>,
        arguments: &'p [Expression],
        current: N,
    ) -> Result<Items<'p, N>, Stop> {
        let Some(mut items) = input.into_elements(&mut self.budget)? else {
            return Ok(Items::Nothing);
        };
        for argument in arguments {
            self.budget.hold(VALUE_BYTES)?;
            match self.evaluate(argument, current)? {
                Items::Nothing => {}
                Items::One(item) => items.push(item),
                Items::List(more) => items.extend(more),
            }
        }
        Ok(Items::List(items))
    }

    /// Joins the values of `input` and of `arguments`, if all are strings and none is missing.
    fn concat<'p>(
        &mut self,
        input: Items<'p, N>,
        arguments: &'p [Expression],
        current: N,
    ) -> Result<Option<Item<'p, N>>, Stop> {
        let mut joined = Vec::new();
        let mut arguments = arguments.iter();
        let mut items = input;

        while !items.as_slice().is_empty() {
            for item in items.as_slice() {
                let View::String(text) = item.view() else {
                    return Ok(None);
                };
                self.budget.hold(text.len())?;
                joined.extend_from_slice(text);
            }
            match arguments.next() {
                Some(argument) => items = self.evaluate(argument, current)?,
                None => return Ok(Some(Item::String(joined))),
            }
        }
        Ok(None)
    }
}
