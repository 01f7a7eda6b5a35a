//! The values of parameters and directives that are quantities, so that they can be sorted and put on an axis.

use super::number;

#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(crate) struct Amount {
    pub(crate) kind: AmountKind,
    pub(crate) value: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AmountKind {
    Percent,
    /// A number whose unit, if it has one, follows from its parameter.
    Plain,
    Bytes,
}

impl Amount {
    /// Reads a text such as `5k`, `-1`, `10%` or `64mb`.
    pub(crate) fn of(text: &str) -> Option<Self> {
        let amount = |kind, value| Some(Self { kind, value });
        if let Some(digits) = text.strip_suffix('%') {
            return amount(AmountKind::Percent, number(digits)?);
        }
        if let Some(digits) = text.strip_prefix('-') {
            return amount(AmountKind::Plain, -number(digits)?);
        }

        let text = text.to_ascii_lowercase();
        for (unit, power) in [("tb", 4), ("gb", 3), ("mb", 2), ("kb", 1), ("b", 0)] {
            if let Some(digits) = text.strip_suffix(unit) {
                return amount(AmountKind::Bytes, number(digits)? * 1024_f64.powi(power));
            }
        }
        amount(AmountKind::Plain, number(&text)?)
    }
}
