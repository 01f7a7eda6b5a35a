//! Comparison and arithmetic of the numbers in paths.

use std::cmp::Ordering;

use super::node::Number;
use super::syntax::{Aggregate, Binary, Unary};

impl Number {
    /// Returns the integer, or the nearest float if the integer needs more than 64 bits.
    pub(super) fn from_integer(integer: i128) -> Self {
        match (i64::try_from(integer), u64::try_from(integer)) {
            (Ok(signed), _) => Self::Signed(signed),
            (_, Ok(unsigned)) => Self::Unsigned(unsigned),
            _ => Self::Float(integer as f64),
        }
    }

    /// Returns the float, if it is finite.
    pub(super) fn from_float(float: f64) -> Option<Self> {
        float.is_finite().then_some(Self::Float(float))
    }

    /// Returns the value if the number has the type integer.
    fn integer(self) -> Option<i128> {
        match self {
            Self::Signed(signed) => Some(signed.into()),
            Self::Unsigned(unsigned) => Some(unsigned.into()),
            Self::Float(_) => None,
        }
    }

    /// Returns the nearest float.
    pub(crate) fn float(self) -> f64 {
        match self {
            Self::Signed(signed) => signed as f64,
            Self::Unsigned(unsigned) => unsigned as f64,
            Self::Float(float) => float,
        }
    }

    /// Returns the number without its fraction. A float beyond the range of `i128` is clamped.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the fraction is to be dropped"
    )]
    pub(super) fn truncated(self) -> i128 {
        self.integer().unwrap_or_else(|| self.float() as i128)
    }

    /// Compares by value, exactly even for integers that no float can hold.
    pub(super) fn compare(self, other: Self) -> Ordering {
        if let (Self::Signed(left), Self::Signed(right)) = (self, other) {
            return left.cmp(&right);
        }
        let rounded = self.float().partial_cmp(&other.float());
        let rounded = rounded.unwrap_or(Ordering::Equal);
        rounded.then_with(|| self.truncated().cmp(&other.truncated()))
    }

    /// Rounds with `round`, and returns an integer if the result fits into one.
    fn rounded(self, round: fn(f64) -> f64) -> Self {
        let Self::Float(float) = self else {
            return self;
        };
        match Self::from_integer(Self::Float(round(float)).truncated()) {
            Self::Float(_) => self,
            integer => integer,
        }
    }
}

impl Unary {
    pub(super) fn apply(self, number: Number) -> Number {
        match (self, number.integer()) {
            (Self::Plus, _) => number,
            (Self::Minus, Some(integer)) => Number::from_integer(-integer),
            (Self::Minus, None) => Number::Float(-number.float()),
            (Self::Abs, Some(integer)) => Number::from_integer(integer.abs()),
            (Self::Abs, None) => Number::Float(number.float().abs()),
            (Self::Ceiling, _) => number.rounded(f64::ceil),
            (Self::Floor, _) => number.rounded(f64::floor),
        }
    }
}

impl Binary {
    /// Applies the operator. Returns `None` after a division by zero or an overflow of a float.
    pub(super) fn apply(self, left: Number, right: Number) -> Option<Number> {
        // Integers stay exact as long as the result fits. Everything else is computed with floats.
        let integers = left.integer().zip(right.integer());
        let exact = integers.and_then(|(left, right)| match self {
            Self::Add => left.checked_add(right),
            Self::Subtract => left.checked_sub(right),
            Self::Multiply => left.checked_mul(right),
            Self::Remainder => left.checked_rem(right),
            Self::Divide => None,
        });
        if let Some(integer) = exact {
            return Some(Number::from_integer(integer));
        }

        let left = left.float();
        let right = right.float();
        Number::from_float(match self {
            Self::Add => left + right,
            Self::Subtract => left - right,
            Self::Multiply => left * right,
            Self::Divide => left / right,
            Self::Remainder => left % right,
        })
    }
}

impl Aggregate {
    /// Applies the function. Returns `None` for an empty list and after an overflow of a float.
    pub(super) fn apply(self, numbers: &[Number]) -> Option<Number> {
        let (&first, others) = numbers.split_first()?;
        let mut others = others.iter().copied();
        let count = numbers.len() as f64;
        match self {
            Self::Sum => others.try_fold(first, |sum, number| Binary::Add.apply(sum, number)),
            Self::Min => Some(others.fold(first, |a, b| if b.compare(a).is_lt() { b } else { a })),
            Self::Max => Some(others.fold(first, |a, b| if b.compare(a).is_gt() { b } else { a })),
            Self::Average => Number::from_float(Self::Sum.apply(numbers)?.float() / count),
            Self::StandardDeviation => {
                let mean = Self::Average.apply(numbers)?.float();
                let distances = numbers.iter().map(|number| number.float() - mean);
                let squares: f64 = distances.map(|distance| distance * distance).sum();
                Number::from_float((squares / count).sqrt())
            }
        }
    }
}
