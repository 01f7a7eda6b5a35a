//! Parsing and formatting of numbers as C's library does it for Lua.

use crate::raise;
use mlua::{Lua, MultiValue, Value};

/// The longest output of a library function, in bytes.
const OUTPUT_BYTES_MAX: usize = 1 << 29;

/// Returns an error if `out` is too long. Without this limit, encoding a table that contains itself would never end.
pub(super) fn check_output(lua: &Lua, out: &[u8]) -> mlua::Result<()> {
    if out.len() > OUTPUT_BYTES_MAX {
        return Err(raise::text(lua, "not enough memory"));
    }
    Ok(())
}

/// A Lua number as a double.
#[expect(clippy::cast_precision_loss, reason = "it was a double before")]
pub(crate) fn double(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(value) => Some(*value as f64),
        Value::Number(value) => Some(*value),
        _ => None,
    }
}

/// Argument `index` (from 0) of `function` as a number; a string with a number is accepted.
pub(super) fn argument(
    lua: &Lua,
    args: &MultiValue,
    index: usize,
    function: &str,
) -> mlua::Result<f64> {
    let given = args.get(index);
    let number = match given {
        Some(Value::String(text)) => text.to_str().ok().and_then(|text| parse_number(&text)),
        Some(other) => double(other),
        None => None,
    };
    number.ok_or_else(|| raise::wrong_type(lua, index + 1, function, "number", given))
}

/// Like [`argument`], but the argument may be missing or nil.
pub(super) fn optional(
    lua: &Lua,
    args: &MultiValue,
    index: usize,
    function: &str,
) -> mlua::Result<Option<f64>> {
    match args.get(index) {
        None | Some(Value::Nil) => Ok(None),
        Some(_) => argument(lua, args, index, function).map(Some),
    }
}

/// Parses a number as Lua does: decimal or hexadecimal, with optional spaces around it.
pub(super) fn parse_number(text: &str) -> Option<f64> {
    let text = text.trim_matches([' ', '\t', '\n', '\r', '\u{b}', '\u{c}']);
    let (sign, digits) = match text.as_bytes().first()? {
        b'-' => (-1.0, &text[1..]),
        b'+' => (1.0, &text[1..]),
        _ => (1.0, text),
    };
    if let Some(hex) = digits.strip_prefix("0x").or(digits.strip_prefix("0X")) {
        #[expect(clippy::cast_precision_loss, reason = "Lua has no wider type")]
        let value = u64::from_str_radix(hex, 16).ok()? as f64;
        return Some(sign * value);
    }
    let value: f64 = digits.parse().ok()?;
    (!digits.starts_with(['+', '-'])).then_some(sign * value)
}

/// Formats `value` as C's `%.<digits>g`.
pub(crate) fn format_general(value: f64, digits: usize) -> String {
    if value.is_nan() {
        return if value.is_sign_negative() {
            "-nan"
        } else {
            "nan"
        }
        .to_owned();
    }
    if value.is_infinite() {
        return if value < 0.0 { "-inf" } else { "inf" }.to_owned();
    }
    debug_assert!(
        digits <= 17,
        "a double has no more than 17 significant digits"
    );
    let digits = digits.max(1);
    let scientific = format!("{:.*e}", digits - 1, value);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let fits = usize::try_from(exponent).map_or(exponent >= -4, |exponent| exponent < digits);
    if fits {
        let before = i32::try_from(digits).unwrap_or(i32::MAX) - 1 - exponent;
        let fraction = usize::try_from(before).unwrap_or(0);
        return without_trailing_zeros(&format!("{value:.fraction$}")).to_owned();
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!(
        "{}e{sign}{:02}",
        without_trailing_zeros(mantissa),
        exponent.abs()
    )
}

/// Removes zeros at the end of a fraction.
fn without_trailing_zeros(text: &str) -> &str {
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        text
    }
}

/// Argument `index` (from 0) of `function` as a string; a number is formatted.
pub(super) fn string(
    lua: &Lua,
    args: &MultiValue,
    index: usize,
    function: &str,
) -> mlua::Result<mlua::BorrowedBytes> {
    let given = args.get(index);
    match given {
        Some(Value::String(text)) => Ok(text.as_bytes()),
        Some(number @ (Value::Integer(_) | Value::Number(_))) => {
            let text = format_general(double(number).unwrap_or(0.0), 14);
            Ok(lua.create_string(text)?.as_bytes())
        }
        other => Err(raise::wrong_type(lua, index + 1, function, "string", other)),
    }
}
