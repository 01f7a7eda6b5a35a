//! The types of parameters: which texts each allows, and what a benchmark gets for them.

use std::time::Duration;

use anyhow::Result;

use super::{Choice, number, rounded_down};

/// The type of a [`super::Parameter`].
pub(crate) trait Value {
    /// What a benchmark reads. It may borrow from the text.
    type Read<'a>;
    /// The texts that are allowed, unless the parameter says otherwise.
    const VALUES: Values;
    /// Whether [`Self::absent`] has a value.
    const IS_OPTIONAL: bool = false;

    fn parse(text: &str) -> Option<Self::Read<'_>>;

    /// What a benchmark reads if the parameter is not given.
    fn absent<'a>() -> Option<Self::Read<'a>> {
        None
    }
}

/// The texts that a parameter allows.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Values {
    /// The value must be a whole number between this minimum and this maximum.
    Integer(f64, f64),
    /// Like `Integer`, but the value can also be a range of such numbers: `100..4k`.
    IntegerOrRange(f64, f64),
    Number(f64, f64),
    /// Like `Number`, but the value can end in `%`.
    Percent(f64, f64),
    /// The value must be a whole number, a percentage below 100 such as `20%`, or a time such as `10min`.
    CountOrPercent,
    /// The value must be one of the names that this function returns.
    OneOf(fn() -> Vec<&'static str>),
    /// This function checks the value, and returns its canonical spelling.
    Checked(fn(&str) -> Result<String>),
    /// Glob patterns, which together count as one value.
    Patterns,
    Text,
}

impl Value for &str {
    type Read<'a> = &'a str;
    const VALUES: Values = Values::Text;

    fn parse(text: &str) -> Option<&str> {
        Some(text)
    }
}

impl<T: Choice> Value for T {
    type Read<'a> = Self;
    const VALUES: Values = Values::OneOf(T::names);

    fn parse(text: &str) -> Option<Self> {
        T::named(text)
    }
}

impl Value for bool {
    type Read<'a> = Self;
    const VALUES: Values = Values::OneOf(|| vec!["yes", "no"]);
    #[expect(clippy::use_self, reason = "it is a `bool` for every type")]
    const IS_OPTIONAL: bool = true;

    fn parse(text: &str) -> Option<Self> {
        Some(text == "yes")
    }

    fn absent<'a>() -> Option<Self::Read<'a>> {
        Some(false)
    }
}

impl<T: Value> Value for Option<T> {
    type Read<'a> = Option<T::Read<'a>>;
    const VALUES: Values = T::VALUES;
    const IS_OPTIONAL: bool = true;

    fn parse(text: &str) -> Option<Self::Read<'_>> {
        T::parse(text).map(Some)
    }

    fn absent<'a>() -> Option<Self::Read<'a>> {
        Some(None)
    }
}

/// A [`Duration`] that is given in milliseconds. A plain `Duration` is given in seconds.
#[derive(Debug)]
pub(crate) enum Millis {}

const COUNT: Values = Values::Integer(1.0, u32::MAX as f64);
const AMOUNT: Values = Values::Number(0.0, u32::MAX as f64);

macro_rules! numbers {
    ($($type:ty => $read:ty, $values:expr, $convert:expr;)*) => {$(
        impl Value for $type {
            type Read<'a> = $read;
            const VALUES: Values = $values;

            fn parse(text: &str) -> Option<$read> {
                number(text).and_then($convert)
            }
        }
    )*};
}

numbers! {
    u32 => u32, COUNT, |value| Some(rounded_down(value));
    usize => usize, COUNT, |value| Some(rounded_down(value) as usize);
    u64 => u64, COUNT, |value| format!("{value:.0}").parse().ok();
    f64 => f64, AMOUNT, Some;
    Duration => Duration, AMOUNT, |seconds| Duration::try_from_secs_f64(seconds).ok();
    Millis => Duration, AMOUNT, |millis| Duration::try_from_secs_f64(millis / 1e3).ok();
}
