//! The values that expressions yield, and how they are compared and copied.

use super::budget::{Account, Stop, VALUE_BYTES};
use crate::path::node::{Node, Number, Value, View};

/// One value of an expression.
pub(super) enum Item<'p, N> {
    Document(N),
    /// A literal of the path, or a part of one.
    Literal(&'p Value),
    /// A computed number.
    Number(Number),
    /// A computed string.
    String(Vec<u8>),
}

/// All values of an expression.
pub(super) enum Items<'p, N> {
    /// A missing value, or the result of a function with a wrong operand.
    Nothing,
    One(Item<'p, N>),
    /// The values of an expression that can yield several, such as `@.*`, however many they are.
    List(Vec<Item<'p, N>>),
}

impl<'a, 'p, N: Node<'a>> Item<'p, N> {
    pub(super) fn view<'s>(&'s self) -> View<'s>
    where
        'a: 's,
    {
        match self {
            Self::Document(node) => node.view(),
            Self::Literal(value) => value.view(),
            Self::Number(number) => View::Number(*number),
            Self::String(text) => View::String(text),
        }
    }

    pub(super) fn number(&self) -> Option<Number> {
        match self.view() {
            View::Number(number) => Some(number),
            _ => None,
        }
    }

    /// Returns the number of children, and counts the steps for that and for one lookup.
    pub(super) fn child_count(&self, budget: &mut Account<'_, N>) -> Result<usize, Stop> {
        let count = match self {
            Self::Document(node) => node.child_count(),
            Self::Literal(value) => value.child_count(),
            Self::Number(_) | Self::String(_) => 0,
        };
        budget.scan(count).map(|()| count)
    }

    /// Returns the children with their names, as [`Node::children`] does.
    pub(super) fn children<'s>(&self) -> impl Iterator<Item = (&'s [u8], Self)> + use<'s, 'a, 'p, N>
    where
        'a: 's,
        'p: 's,
    {
        // At most one of the two iterators exists. They have different types.
        let (mut of_document, mut of_literal) = match *self {
            Self::Document(node) => (Some(node.children()), None),
            Self::Literal(value) => (None, Some(value.children())),
            Self::Number(_) | Self::String(_) => (None, None),
        };

        std::iter::from_fn(move || match &mut of_document {
            Some(children) => children
                .next()
                .map(|(name, node)| (name as &[u8], Self::Document(node))),
            None => of_literal
                .as_mut()?
                .next()
                .map(|(name, value)| (name as &[u8], Self::Literal(value))),
        })
    }

    pub(super) fn element(&self, position: usize) -> Option<Self> {
        match self {
            Self::Document(node) => node.element(position).map(Self::Document),
            Self::Literal(value) => value.element(position).map(Self::Literal),
            Self::Number(_) | Self::String(_) => None,
        }
    }

    fn member(&self, name: &[u8], budget: &mut Account<'_, N>) -> Result<Option<Self>, Stop> {
        budget.read(name)?;
        Ok(match self {
            Self::Document(node) => {
                let found = node.member(name);
                budget.scan(found.map_or_else(|| node.child_count(), |found| found.0))?;
                found.map(|found| Self::Document(found.1))
            }
            Self::Literal(value) => {
                budget.spend(value.child_count() * (1 + name.len() / 32))?;
                value.member(name).map(|found| Self::Literal(found.1))
            }
            Self::Number(_) | Self::String(_) => None,
        })
    }

    /// Compares deeply. The order of members and the types of numbers do not matter.
    pub(super) fn equals(&self, other: &Self, budget: &mut Account<'_, N>) -> Result<bool, Stop> {
        budget.spend(1)?;
        match (self.view(), other.view()) {
            (View::Null, View::Null) => Ok(true),
            (View::Bool(left), View::Bool(right)) => Ok(left == right),
            (View::Number(left), View::Number(right)) => Ok(left.compare(right).is_eq()),
            (View::String(left), View::String(right)) if left.len() == right.len() => {
                budget.read(left)?;
                Ok(left == right)
            }
            (View::Array, View::Array)
                if self.child_count(budget)? == other.child_count(budget)? =>
            {
                for ((_, left), (_, right)) in self.children().zip(other.children()) {
                    if !left.equals(&right, budget)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            (View::Object, View::Object)
                if self.child_count(budget)? == other.child_count(budget)? =>
            {
                for (name, right) in other.children() {
                    match self.member(name, budget)? {
                        Some(left) if left.equals(&right, budget)? => {}
                        _ => return Ok(false),
                    }
                }
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Returns true if both are numbers or both are strings, and `self` is the smaller one.
    pub(super) fn is_less(&self, other: &Self, budget: &mut Account<'_, N>) -> Result<bool, Stop> {
        budget.spend(1)?;
        match (self.view(), other.view()) {
            (View::Number(left), View::Number(right)) => Ok(left.compare(right).is_lt()),
            // The order of UTF-8 bytes is the order of code points.
            (View::String(left), View::String(right)) => budget
                .read(&left[..left.len().min(right.len())])
                .map(|()| left < right),
            _ => Ok(false),
        }
    }

    /// Returns a deep copy as an owned value, and charges its memory to `budget`.
    pub(super) fn copy(&self, budget: &mut Account<'_, N>) -> Result<Value, Stop> {
        budget.hold(VALUE_BYTES)?;
        Ok(match self.view() {
            View::Null => Value::Null,
            View::Bool(value) => Value::Bool(value),
            View::Number(number) => Value::Number(number),
            View::String(text) => {
                budget.hold(text.len())?;
                Value::String(text.to_vec())
            }
            View::Array => {
                let elements = self.children().map(|(_, child)| child.copy(budget));
                Value::Array(elements.collect::<Result<_, _>>()?)
            }
            View::Object => {
                let mut members = Vec::new();
                for (name, child) in self.children() {
                    budget.hold(name.len())?;
                    members.push((name.to_vec(), child.copy(budget)?));
                }
                Value::Object(members)
            }
        })
    }
}

impl<'a, 'p, N: Node<'a>> Items<'p, N> {
    pub(super) fn as_slice(&self) -> &[Item<'p, N>] {
        match self {
            Self::Nothing => &[],
            Self::One(item) => std::slice::from_ref(item),
            Self::List(items) => items,
        }
    }

    /// Returns the value, if there is exactly one.
    pub(super) fn single(&self) -> Option<&Item<'p, N>> {
        match self.as_slice() {
            [item] => Some(item),
            _ => None,
        }
    }

    /// Returns the number, if there is exactly one value and it is a number.
    pub(super) fn number(&self) -> Option<Number> {
        self.single()?.number()
    }

    /// Returns the values of a list or the elements of an array, and `None` for anything else.
    pub(super) fn into_elements(
        self,
        budget: &mut Account<'_, N>,
    ) -> Result<Option<Vec<Item<'p, N>>>, Stop> {
        match self {
            Self::List(items) => Ok(Some(items)),
            Self::One(item) if matches!(item.view(), View::Array) => {
                let count = item.child_count(budget)?;
                budget.hold(count.saturating_mul(VALUE_BYTES))?;
                Ok(Some(item.children().map(|child| child.1).collect()))
            }
            _ => Ok(None),
        }
    }

    /// Returns the number of characters of a string, of children of a container, or of values of a list.
    pub(super) fn length(&self, budget: &mut Account<'_, N>) -> Result<Option<usize>, Stop> {
        Ok(match self {
            Self::Nothing => None,
            Self::List(items) => Some(items.len()),
            Self::One(item) => match item.view() {
                View::Array | View::Object => Some(item.child_count(budget)?),
                View::String(text) => {
                    budget.spend(text.len() / 8)?;
                    let is_continuation = |byte: u8| byte & 0xC0 == 0x80;
                    Some(text.iter().filter(|&&byte| !is_continuation(byte)).count())
                }
                _ => None,
            },
        })
    }
}
