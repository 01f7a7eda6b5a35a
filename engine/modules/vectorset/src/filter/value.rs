//! The values of a filter, and its operators. No operator fails: as in SQL, a result can be unknown.

use super::{Work, json};
use dovetail_base::double::parse_bound;
use std::borrow::Cow;
use std::cmp::Ordering;

/// A constant, an attribute, or a result. True and false are the numbers 1 and 0.
#[derive(Clone, Copy, Debug)]
pub(super) enum Value<'a> {
    /// An attribute that is missing or cannot be read, or a result that depends on one or makes no sense.
    Unknown,
    Null,
    Number(f64),
    Text(&'a [u8]),
    /// A string of JSON with escape sequences, without its quotes.
    Escaped(&'a [u8]),
    /// A text in the expression whose backslashes may or may not begin escape sequences. It equals both readings.
    MaybeEscaped(&'a [u8]),
    /// A list in the expression.
    List(&'a List<'a>),
    /// An array of JSON, without its brackets.
    Array(&'a [u8]),
}

/// A list in the expression, sorted for binary search: each element of a set is looked up in it.
#[derive(Debug, Default)]
pub(super) struct List<'t> {
    numbers: Vec<f64>,
    texts: Vec<Cow<'t, [u8]>>,
    /// The numbers that the texts spell, for the comparison with a value that is no text.
    texts_as_numbers: Vec<f64>,
}

impl<'t> List<'t> {
    /// `items` are numbers and texts.
    pub(super) fn new(items: &[Value<'t>]) -> Self {
        let mut list = Self::default();
        for item in items {
            if let Some(text) = item.text() {
                list.texts.push(text);
                list.texts.extend(item.other_text());
                list.texts_as_numbers.extend(item.number());
            } else {
                list.numbers.extend(item.number());
            }
        }

        list.texts.sort();
        list.numbers.sort_by(f64::total_cmp);
        list.texts_as_numbers.sort_by(f64::total_cmp);
        list
    }

    /// Whether `value` [equals](Value::equals) an item.
    fn contains(&self, value: Value<'_>) -> bool {
        let is_among = |numbers: &[f64]| {
            value.number().is_some_and(|number| {
                numbers.get(numbers.partition_point(|item| *item < number)) == Some(&number)
            })
        };
        match value.text() {
            Some(text)
                if self
                    .texts
                    .binary_search_by(|item| (**item).cmp(&text))
                    .is_ok() =>
            {
                true
            }
            Some(_) => !self.numbers.is_empty() && is_among(&self.numbers),
            None => is_among(&self.numbers) || is_among(&self.texts_as_numbers),
        }
    }
}

impl From<bool> for Value<'_> {
    fn from(truth: bool) -> Self {
        Self::Number(f64::from(truth))
    }
}

impl From<Option<bool>> for Value<'_> {
    fn from(truth: Option<bool>) -> Self {
        truth.map_or(Self::Unknown, Self::from)
    }
}

impl<'a> Value<'a> {
    /// All values are true but null, 0 and the empty text. `None` for [`Self::Unknown`].
    pub(super) fn truth(self) -> Option<bool> {
        match self {
            Self::Unknown => None,
            Self::Null => Some(false),
            Self::Number(number) => Some(number != 0.0),
            Self::Text(text) => Some(!text.is_empty()),
            Self::Escaped(_) | Self::MaybeEscaped(_) | Self::List(_) | Self::Array(_) => Some(true),
        }
    }

    fn text(self) -> Option<Cow<'a, [u8]>> {
        match self {
            Self::Text(text) | Self::MaybeEscaped(text) => Some(text.into()),
            Self::Escaped(text) => Some(json::unescape(text).into()),
            _ => None,
        }
    }

    /// The second reading of a text that has two.
    fn other_text(self) -> Option<Cow<'a, [u8]>> {
        match self {
            Self::MaybeEscaped(text) => Self::Escaped(text).text(),
            _ => None,
        }
    }

    /// Whether `test` holds for any reading of two texts. `None` unless both are texts.
    fn any_reading(self, other: Self, test: impl Fn(&[u8], &[u8]) -> bool) -> Option<bool> {
        let (one, two) = (self.text()?, other.text()?);
        Some(
            test(&one, &two)
                || self.other_text().is_some_and(|one| test(&one, &two))
                || other.other_text().is_some_and(|two| test(&one, &two)),
        )
    }

    /// The bytes that an operator may have to read.
    fn len(self) -> usize {
        match self {
            Self::Text(bytes)
            | Self::Escaped(bytes)
            | Self::MaybeEscaped(bytes)
            | Self::Array(bytes) => bytes.len(),
            _ => 0,
        }
    }

    /// The number, or the one that a text spells.
    fn number(self) -> Option<f64> {
        match self {
            Self::Number(number) => Some(number),
            _ => parse_bound(&self.text().filter(|text| !text.is_empty())?),
        }
    }

    /// Two texts are compared by their bytes, and null equals only null. All others are equal if they are the same number.
    fn equals(self, other: Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            _ => self
                .any_reading(other, |one, other| one == other)
                .unwrap_or_else(|| self.order(other) == Some(Ordering::Equal)),
        }
    }

    /// The order of two numbers, or else that of the bytes of two texts. Other values have none.
    fn order(self, other: Self) -> Option<Ordering> {
        match (self.number(), other.number()) {
            (Some(one), Some(other)) => one.partial_cmp(&other),
            _ => Some(self.text()?.cmp(&other.text()?)),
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
                let contains =
                    |whole: &[u8], part: &[u8]| memchr::memmem::find(whole, part).is_some();
                Some(whole.any_reading(self, contains) == Some(true))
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
        // One operand with the truth `decisive` settles the result, even if the other one is unknown.
        let logic = |decisive: bool| match [left.truth(), right.truth()] {
            truths if truths.contains(&Some(decisive)) => Value::from(decisive),
            [Some(_), Some(_)] => Value::from(!decisive),
            _ => Value::Unknown,
        };
        let compare = |holds: fn(Ordering) -> bool| Value::from(left.order(right).map(holds));
        let compute = |formula: fn(f64, f64) -> f64| match (left.number(), right.number()) {
            (Some(left), Some(right)) => Value::Number(formula(left, right)),
            _ => Value::Unknown,
        };

        Some(match self {
            Self::Or => logic(true),
            Self::And => logic(false),
            _ if matches!((left, right), (Value::Unknown, _) | (_, Value::Unknown)) => {
                Value::Unknown
            }
            Self::Equal => left.equals(right).into(),
            Self::Unequal => (!left.equals(right)).into(),
            Self::Less => compare(Ordering::is_lt),
            Self::AtMost => compare(Ordering::is_le),
            Self::Greater => compare(Ordering::is_gt),
            Self::AtLeast => compare(Ordering::is_ge),
            Self::In => left.is_in(right, work)?.into(),
            Self::Plus => compute(|left, right| left + right),
            Self::Minus => compute(|left, right| left - right),
            Self::Times => compute(|left, right| left * right),
            Self::Divided => compute(|left, right| left / right),
            Self::Remainder => compute(|left, right| left % right),
            Self::Power => compute(f64::powf),
        })
    }
}
