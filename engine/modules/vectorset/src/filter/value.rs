//! The values of a filter, and its operators. As in Redis, any value can be used as a number, so no operator fails.

use super::{Work, json};
use dovetail_base::double::parse_bound;
use std::borrow::Cow;

/// A constant, an attribute, or a result. True and false are the numbers 1 and 0.
#[derive(Clone, Copy, Debug)]
pub(super) enum Value<'a> {
    Null,
    Number(f64),
    Text(&'a [u8]),
    /// A string of JSON with escape sequences, without its quotes.
    Escaped(&'a [u8]),
    /// A list in the expression.
    List(&'a List<'a>),
    /// An array of JSON, without its brackets.
    Array(&'a [u8]),
}

/// A list in the expression, sorted for binary search: each element of a set is looked up in it.
#[derive(Debug, Default)]
pub(super) struct List<'t> {
    numbers: Vec<f64>,
    texts: Vec<&'t [u8]>,
    /// The texts as numbers, for the comparison with a value that is no text.
    texts_as_numbers: Vec<f64>,
}

impl<'t> List<'t> {
    /// `items` are numbers and texts.
    pub(super) fn new(items: &[Value<'t>]) -> Self {
        let mut list = Self::default();
        for item in items {
            if let Value::Text(text) = item {
                list.texts.push(text);
                list.texts_as_numbers.push(item.number());
            } else {
                list.numbers.push(item.number());
            }
        }

        list.texts.sort();
        for numbers in [&mut list.numbers, &mut list.texts_as_numbers] {
            // NaN equals nothing.
            numbers.retain(|number| !number.is_nan());
            numbers.sort_by(f64::total_cmp);
        }
        list
    }

    /// Whether `value` [equals](Value::equals) an item.
    fn contains(&self, value: Value<'_>) -> bool {
        let is_among = |numbers: &[f64]| {
            let number = value.number();
            numbers.get(numbers.partition_point(|item| *item < number)) == Some(&number)
        };
        match value.text() {
            Some(text) if self.texts.binary_search(&&*text).is_ok() => true,
            Some(_) => !self.numbers.is_empty() && is_among(&self.numbers),
            None if matches!(value, Value::Null) => false,
            None => is_among(&self.numbers) || is_among(&self.texts_as_numbers),
        }
    }
}

impl From<bool> for Value<'_> {
    fn from(truth: bool) -> Self {
        Self::Number(f64::from(truth))
    }
}

impl<'a> Value<'a> {
    /// All values are true but null, 0 and the empty text.
    pub(super) fn is_true(self) -> bool {
        match self {
            Self::Null => false,
            Self::Number(number) => number != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::Escaped(_) | Self::List(_) | Self::Array(_) => true,
        }
    }

    fn text(self) -> Option<Cow<'a, [u8]>> {
        match self {
            Self::Text(text) => Some(text.into()),
            Self::Escaped(text) => Some(json::unescape(text).into()),
            _ => None,
        }
    }

    /// The bytes that an operator may have to read.
    fn len(self) -> usize {
        match self {
            Self::Text(bytes) | Self::Escaped(bytes) | Self::Array(bytes) => bytes.len(),
            _ => 0,
        }
    }

    /// The number, or the one that a text spells; otherwise 0.
    fn number(self) -> f64 {
        match self {
            Self::Number(number) => number,
            _ => self
                .text()
                .and_then(|text| parse_bound(&text))
                .unwrap_or(0.0),
        }
    }

    /// Two texts are compared by their bytes, and null equals only null. All others are compared as numbers.
    fn equals(self, other: Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Null, _) | (_, Self::Null) => false,
            _ => match (self.text(), other.text()) {
                (Some(one), Some(other)) => one == other,
                _ => self.number() == other.number(),
            },
        }
    }

    /// Whether it equals an item of the list `whole`, or is a part of the text `whole`. `None` if the work is used up.
    fn is_in(self, whole: Self, work: &mut Work) -> Option<bool> {
        match whole {
            Self::List(list) => Some(list.contains(self)),
            Self::Array(items) => {
                for item in json::items(items) {
                    work.spend(self.len() + item.len())?;
                    if self.equals(item) {
                        return Some(true);
                    }
                }
                Some(false)
            }
            _ => {
                let mut texts = whole.text().zip(self.text()).into_iter();
                Some(texts.any(|(whole, part)| memchr::memmem::find(&whole, &part).is_some()))
            }
        }
    }
}

/// An operator between two values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Or,
    And,
    Equal,
    Unequal,
    Less,
    AtMost,
    Greater,
    AtLeast,
    In,
    Plus,
    Minus,
    Times,
    Divided,
    Remainder,
    Power,
}

impl Operator {
    /// An operator with a higher number binds more tightly.
    pub(super) fn precedence(self) -> u8 {
        match self {
            Self::Or => 0,
            Self::And => 1,
            Self::Equal | Self::Unequal | Self::In => 2,
            Self::Less | Self::AtMost | Self::Greater | Self::AtLeast => 2,
            Self::Plus | Self::Minus => 3,
            Self::Times | Self::Divided | Self::Remainder => 4,
            Self::Power => 5,
        }
    }

    /// The result; `None` if the work is used up.
    pub(super) fn apply<'a>(
        self,
        left: Value<'a>,
        right: Value<'a>,
        work: &mut Work,
    ) -> Option<Value<'a>> {
        work.spend(left.len() + right.len())?;
        Some(match self {
            Self::Or => (left.is_true() || right.is_true()).into(),
            Self::And => (left.is_true() && right.is_true()).into(),
            Self::Equal => left.equals(right).into(),
            Self::Unequal => (!left.equals(right)).into(),
            Self::Less => (left.number() < right.number()).into(),
            Self::AtMost => (left.number() <= right.number()).into(),
            Self::Greater => (left.number() > right.number()).into(),
            Self::AtLeast => (left.number() >= right.number()).into(),
            Self::In => left.is_in(right, work)?.into(),
            Self::Plus => Value::Number(left.number() + right.number()),
            Self::Minus => Value::Number(left.number() - right.number()),
            Self::Times => Value::Number(left.number() * right.number()),
            Self::Divided => Value::Number(left.number() / right.number()),
            Self::Remainder => Value::Number(left.number() % right.number()),
            Self::Power => Value::Number(left.number().powf(right.number())),
        })
    }
}
