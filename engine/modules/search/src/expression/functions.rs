//! The functions of expressions.

use super::time::{self, DAY, Date};
use super::value::{Value, truncated};
use crate::budget::RowBudget;
use dovetail_indexes::geo;
use dovetail_seam::index::Point;
use std::ops::RangeInclusive;

/// A value, or the text of an error.
type Outcome = Result<Value, String>;

#[derive(Debug)]
pub(super) struct Function {
    name: &'static str,
    body: Body,
}

/// The implementation of a function.
#[derive(Debug)]
enum Body {
    /// A function of one number. Any other argument gives NaN.
    Math(fn(f64) -> f64),
    /// A function of a Unix time that is not negative. Any other argument gives null.
    Time(fn(Date) -> i64),
    /// A function whose number of arguments is in this range.
    Any(RangeInclusive<usize>, fn(&Call<'_>) -> Outcome),
}

const fn math(name: &'static str, compute: fn(f64) -> f64) -> Function {
    let body = Body::Math(compute);
    Function { name, body }
}

const fn of_time(name: &'static str, compute: fn(Date) -> i64) -> Function {
    let body = Body::Time(compute);
    Function { name, body }
}

const fn any(
    name: &'static str,
    counts: RangeInclusive<usize>,
    compute: fn(&Call<'_>) -> Outcome,
) -> Function {
    let body = Body::Any(counts, compute);
    Function { name, body }
}

/// `matched_terms`, after the parser has put the terms before its argument. As in Redis, a count below 1 is no limit.
pub(super) static FIRST_TERMS: Function = any("matched_terms", 1..=2, |call| {
    let most = call.values.get(1).and_then(Value::number).map(truncated);
    let most = most.and_then(|most| usize::try_from(most).ok());
    Ok(match (&call.values[0], most) {
        (Value::List(terms), Some(most @ 1..)) => {
            Value::List(terms.iter().take(most).cloned().collect())
        }
        (terms, _) => terms.clone(),
    })
});

/// All functions but `exists`, `case` and `matched_terms`, which the parser knows.
static FUNCTIONS: &[Function] = &[
    math("log", f64::ln),
    math("log2", f64::log2),
    math("exp", f64::exp),
    math("sqrt", f64::sqrt),
    math("abs", f64::abs),
    math("ceil", f64::ceil),
    math("floor", f64::floor),
    of_time("minute", |date| date.time - date.time % 60),
    of_time("hour", |date| date.time - date.time % 3600),
    of_time("day", |date| date.time - date.time % DAY),
    of_time("month", |date| time::days(date.year, date.month, 1) * DAY),
    of_time("year", |date| date.year),
    of_time("dayofmonth", |date| date.day),
    of_time("dayofweek", Date::weekday),
    of_time("dayofyear", Date::day_of_year),
    of_time("monthofyear", |date| date.month - 1),
    any("upper", 1..=1, |call| Ok(in_case(call, str::to_uppercase))),
    any("lower", 1..=1, |call| Ok(in_case(call, str::to_lowercase))),
    any("strlen", 1..=1, |call| {
        Ok(Value::Number(call.text(0)?.len() as f64))
    }),
    any("startswith", 2..=2, |call| {
        Ok(Value::truth(call.text(0)?.starts_with(call.text(1)?)))
    }),
    any("contains", 2..=2, contains),
    any("substr", 3..=3, substr),
    any("format", 1..=usize::MAX, format),
    any("split", 1..=3, split),
    any("to_str", 1..=1, |call| {
        Ok(Value::text(&call.values[0].to_text()))
    }),
    any("to_number", 1..=1, to_number),
    any("timefmt", 1..=2, timefmt),
    any("parsetime", 2..=2, parsetime),
    any("geodistance", 2..=4, geodistance),
];

/// The function with this name in lower case.
pub(super) fn named(name: &str) -> Option<&'static Function> {
    FUNCTIONS.iter().find(|function| function.name == name)
}

/// The error for a wrong number of arguments.
pub(super) fn invalid_arguments(name: &str) -> String {
    format!("Invalid arguments for function '{name}'")
}

impl Function {
    /// Refuses a wrong number of arguments.
    pub(super) fn check_count(&self, count: usize) -> Result<(), String> {
        match &self.body {
            Body::Any(counts, _) if counts.contains(&count) => Ok(()),
            Body::Math(_) | Body::Time(_) if count == 1 => Ok(()),
            _ => Err(invalid_arguments(self.name)),
        }
    }

    /// Computes the result. The number of `values` has been checked.
    pub(super) fn call(&self, values: &[Value], budget: &RowBudget) -> Outcome {
        let name = self.name;
        match &self.body {
            Body::Math(compute) => Ok(Value::Number(values[0].number().map_or(f64::NAN, compute))),
            Body::Time(compute) => {
                let seconds = values[0].number().filter(|seconds| *seconds >= 0.0);
                let date = seconds.and_then(Date::at);
                Ok(date.map_or(Value::Null, |date| Value::Number(compute(date) as f64)))
            }
            Body::Any(_, compute) => compute(&Call {
                name,
                values,
                budget,
            }),
        }
    }
}

struct Call<'c> {
    name: &'static str,
    values: &'c [Value],
    budget: &'c RowBudget,
}

impl Call<'_> {
    /// The error for an argument of the wrong type.
    fn invalid_type(&self, at: usize, test: &str) -> String {
        let number = match self.values[at].plain() {
            Value::Number(_) => 1,
            Value::Text(_) => 3,
            Value::List(_) => 6,
            _ => 4,
        };
        format!(
            "Invalid type ({number}) for argument {at} in function '{}'. VALIDATE_ARG__{test} was false.",
            self.name
        )
    }

    /// An argument that must be a text.
    fn text(&self, at: usize) -> Result<&[u8], String> {
        match self.values[at].plain() {
            Value::Text(text) => Ok(text),
            _ => Err(self.invalid_type(at, "STRING(v, 0)")),
        }
    }

    /// An argument that must be a text if it is given.
    fn text_or(&self, at: usize, default: &'static [u8]) -> Result<&[u8], String> {
        self.values.get(at).map_or(Ok(default), |_| self.text(at))
    }

    /// An argument that must be a number, without its fraction.
    fn integer(&self, at: usize) -> Result<i64, String> {
        match self.values[at].plain() {
            Value::Number(number) => Ok(truncated(*number)),
            _ => Err(self.invalid_type(at, "TYPE(v, RSValue_Number)")),
        }
    }
}

/// `upper` and `lower`. Bytes that are no UTF-8 stay as they are.
fn in_case(call: &Call<'_>, convert: fn(&str) -> String) -> Value {
    let Value::Text(text) = call.values[0].plain() else {
        return Value::Null;
    };
    let mut converted = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        converted.extend_from_slice(convert(chunk.valid()).as_bytes());
        converted.extend_from_slice(chunk.invalid());
    }
    Value::text(&converted)
}

/// Counts the positions at which the second text begins in the first.
fn contains(call: &Call<'_>) -> Outcome {
    let text = call.text(0)?;
    let part = call.text(1)?;
    if part.is_empty() {
        return Ok(Value::Number(text.len() as f64 + 1.0));
    }
    if part.len() > text.len() {
        return Ok(Value::Number(0.0));
    }

    call.budget.reserve(part.len() * size_of::<usize>())?;
    // Knuth, Morris and Pratt: occurrences may overlap, and a new search after each one would take quadratic time.
    let mut borders = vec![0; part.len() + 1];
    let longer = |borders: &[usize], mut len: usize, byte: &u8| {
        while len > 0 && part.get(len) != Some(byte) {
            len = borders[len];
        }
        len + usize::from(part[len] == *byte)
    };
    for (position, byte) in part.iter().enumerate().skip(1) {
        borders[position + 1] = longer(&borders, borders[position], byte);
    }

    let mut len = 0;
    let mut count = 0.0;
    for byte in text {
        len = longer(&borders, len, byte);
        count += f64::from(len == part.len());
    }
    Ok(Value::Number(count))
}

/// `substr(text, start, count)`. A negative `start` counts from the end. A negative `count` is the number of bytes that
/// are left out at the end.
fn substr(call: &Call<'_>) -> Outcome {
    let from = call.integer(1)?;
    let count = call.integer(2)?;
    let text = call.text(0);
    let text = text.map_err(|_| "Invalid type for substr. Expected string")?;
    let cut = |text: &[u8], at: i64| {
        let distance = usize::try_from(at.unsigned_abs()).unwrap_or(usize::MAX);
        if at < 0 {
            text.len().checked_sub(distance)
        } else {
            Some(distance.min(text.len()))
        }
    };
    let rest = &text[cut(text, from).unwrap_or(text.len())..];
    Ok(Value::text(&rest[..cut(rest, count).unwrap_or(0)]))
}

/// Replaces each `%s` by the next argument.
fn format(call: &Call<'_>) -> Outcome {
    let mut pattern = call.text(0)?.iter();
    let mut values = call.values[1..].iter();
    let mut text = Vec::new();
    while let Some(&byte) = pattern.next() {
        if byte != b'%' {
            text.push(byte);
            continue;
        }
        match *pattern.next().ok_or("Bad format string!")? {
            b'%' => text.push(b'%'),
            letter => match values.next().map(Value::plain) {
                None => return Err("Not enough arguments for format".into()),
                _ if letter != b's' => return Err("Unknown format specifier passed".into()),
                Some(Value::Null) => text.extend_from_slice(b"(null)"),
                Some(value) => {
                    let value = value.to_text();
                    call.budget.reserve(value.len())?;
                    text.extend_from_slice(&value);
                }
            },
        }
    }
    Ok(Value::text(&text))
}

/// Splits a text at any of some bytes, and strips other bytes from the parts. Empty parts are left out.
fn split(call: &Call<'_>) -> Outcome {
    let set_of = |bytes: &[u8]| {
        let mut set = [false; 256];
        bytes.iter().for_each(|byte| set[usize::from(*byte)] = true);
        move |byte: &u8| set[usize::from(*byte)]
    };
    let text = call.text(0)?;
    let separates = set_of(call.text_or(1, b",")?);
    let is_stripped = set_of(call.text_or(2, b" ")?);
    let parts = text.split(separates).filter_map(|part| {
        let first = part.iter().position(|byte| !is_stripped(byte))?;
        let last = part.iter().rposition(|byte| !is_stripped(byte))?;
        Some(&part[first..=last])
    });

    // A short part takes many times its bytes.
    call.budget
        .reserve(parts.clone().count() * size_of::<Value>())?;
    Ok(Value::List(parts.map(Value::text).collect()))
}

/// The number that a text spells.
fn to_number(call: &Call<'_>) -> Outcome {
    let value = &call.values[0];
    let number = value.number().map(Value::Number);
    number.ok_or_else(|| format!("to_number: cannot convert string '{}'", value.quoted()))
}

/// The text of a time.
fn timefmt(call: &Call<'_>) -> Outcome {
    let pattern = call.text_or(1, b"%FT%TZ")?;
    let date = call.values[0].number().and_then(Date::at);
    let text = date.and_then(|date| time::format(date, pattern));
    Ok(text.map_or(Value::Null, |text| Value::text(&text)))
}

/// The time that a text spells.
fn parsetime(call: &Call<'_>) -> Outcome {
    let time = time::parse(call.text(0)?, call.text(1)?);
    Ok(time.map_or(Value::Null, |time| Value::Number(time as f64)))
}

/// The distance in metres between two geo points, each of which is a text or two numbers.
fn geodistance(call: &Call<'_>) -> Outcome {
    let of_numbers = |x: &Value, y: &Value| {
        let x = x.number()?;
        let y = y.number()?;
        Some(Point { x, y })
    };
    let of_text = |value: &Value| {
        let Value::Text(text) = value.plain() else {
            return Ok(None);
        };
        let comma = text.iter().position(|byte| b", ".contains(byte));
        let point = comma.and_then(|comma| {
            of_numbers(
                &Value::text(&text[..comma]),
                &Value::text(&text[comma + 1..]),
            )
        });
        point.map(Some).ok_or("Invalid geo string")
    };

    let (from, to) = match call.values {
        [from, to] => (of_text(from)?, of_text(to)?),
        [from, x, y] if from.number().is_none() => (of_text(from)?, of_numbers(x, y)),
        [x, y, to] => (of_numbers(x, y), of_text(to)?),
        [x, y, to_x, to_y] => (of_numbers(x, y), of_numbers(to_x, to_y)),
        _ => (None, None),
    };

    let ends = from.zip(to);
    let metres = ends.map_or(f64::NAN, |(from, to)| geo::distance(from, to));
    Ok(Value::Number((metres * 100.0).round() / 100.0))
}
