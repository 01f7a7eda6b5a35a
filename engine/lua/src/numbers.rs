//! Conversions between Lua's numbers and text, with fast paths for integers and short decimals.

use dovetail_base::general::format_general;
use dovetail_base::number::write_i64;

/// The significant digits with which Lua converts a number to a string.
pub(super) const LUA_DIGITS: u8 = 14;
/// A decimal with at most this many digits is exactly an integer divided by a power of ten, both of which are doubles.
const EXACT_DIGITS_MAX: usize = 15;
/// The powers of ten up to 10^15.
const POWERS: [f64; EXACT_DIGITS_MAX + 1] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15,
];
/// `%g` writes a smaller number with an exponent.
const PLAIN_MIN: f64 = 1e-4;
/// The most digits after the point that the fast path of [`write_general`] tries.
const DECIMALS_MAX: usize = 8;

/// Truncates a double to an integer as x86 does: a value out of range becomes the lowest integer.
#[expect(
    clippy::cast_possible_truncation,
    reason = "drops the fraction after a check of the range"
)]
#[inline]
pub(super) fn truncated(value: f64) -> i64 {
    if value > -9.3e18 && value < 9_223_372_036_854_775_808.0 {
        value as i64
    } else {
        i64::MIN
    }
}

/// Truncates a double to 32 bits, as Lua's libraries do with their integer arguments.
#[expect(clippy::cast_possible_truncation, reason = "Lua keeps 32 bits, too")]
#[inline]
pub(super) fn truncated_to_i32(value: f64) -> i32 {
    truncated(value) as i32
}

/// The integer that equals `value`, if there is one.
#[inline]
pub(super) fn exact_integer(value: f64) -> Option<i64> {
    let whole = truncated(value);
    (whole as f64 == value).then_some(whole)
}

/// Appends `value` as `%.<digits>g` formats it in C. `digits` must be at most [`LUA_DIGITS`].
pub(super) fn write_general(out: &mut Vec<u8>, value: f64, digits: u8) {
    let Some((mantissa, decimals)) = short_decimal(value.abs(), digits) else {
        out.extend_from_slice(format_general(value, digits).as_bytes());
        return;
    };
    if value.is_sign_negative() {
        out.push(b'-');
    }
    if decimals == 0 {
        return write_i64(out, mantissa);
    }

    let scale = truncated(POWERS[decimals]);
    write_i64(out, mantissa / scale);
    // Adding the scale keeps the leading zeros of the fraction. Its own digit makes room for the point.
    let point = out.len();
    write_i64(out, mantissa % scale + scale);
    out[point] = b'.';
}

/// Finds the decimal with the fewest digits that rounds to `value`, if it has at most `digits` digits and needs no
/// exponent. Returns its digits, and how many of them follow the point.
#[inline]
fn short_decimal(value: f64, digits: u8) -> Option<(i64, usize)> {
    if value < PLAIN_MIN && value != 0.0 {
        return None;
    }
    let limit = POWERS[usize::from(digits)];
    for (decimals, scale) in POWERS[..=DECIMALS_MAX].iter().enumerate() {
        let scaled = value * scale + 0.5;
        if scaled >= limit {
            return None;
        }
        let mantissa = truncated(scaled);
        if mantissa as f64 / scale == value {
            return Some((mantissa, decimals));
        }
    }
    None
}

/// Parses a decimal such as `-12.5` at the start of `text`, and returns it with its length. `None` if there is none,
/// if it is too long for an exact result, or if a letter follows that could continue it.
#[inline]
pub(super) fn leading_short_decimal(text: &[u8]) -> Option<(f64, usize)> {
    let is_negative = text.first() == Some(&b'-');
    let start = usize::from(is_negative);

    let mut mantissa = 0_i64;
    let mut digits = 0;
    let mut point = None;
    for &byte in &text[start..] {
        match byte {
            b'0'..=b'9' if digits < EXACT_DIGITS_MAX => {
                mantissa = mantissa * 10 + i64::from(byte - b'0');
                digits += 1;
            }
            b'.' if point.is_none() => point = Some(digits),
            _ if byte.is_ascii_alphanumeric() => return None,
            _ => break,
        }
    }
    if digits == 0 {
        return None;
    }

    let value = match point {
        Some(point) => mantissa as f64 / POWERS[digits - point],
        None => mantissa as f64,
    };
    let len = start + digits + usize::from(point.is_some());
    Some((if is_negative { -value } else { value }, len))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_test_depth::by_depth;

    /// Decimals with up to 17 digits and any position of the point, in both signs.
    fn decimals() -> impl Iterator<Item = String> {
        let mut state = 1_u64;
        (0..by_depth(20_000, 500_000)).map(move |round: u32| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let digits = format!("{:020}", state >> (round % 61));
            let digits = &digits[3 + (round % 17) as usize..];
            let (whole, fraction) = digits.split_at((state >> 40) as usize % (digits.len() + 1));
            format!("{}{whole}.{fraction}", ["", "-"][(round % 2) as usize])
        })
    }

    #[test]
    fn fast_formatting_agrees_with_the_general_one() {
        let edges = [
            0.0,
            -0.0,
            1e-4,
            9.9e-5,
            1e14,
            1e14 - 1.0,
            1e14 - 0.5,
            9.5,
            f64::NAN,
        ];
        let random = decimals().map(|text| text.parse().unwrap());
        for (value, round) in edges.into_iter().chain(random).zip(0_u32..) {
            for digits in [LUA_DIGITS, (round % 14).to_le_bytes()[0] + 1] {
                let mut out = Vec::new();
                write_general(&mut out, value, digits);
                assert_eq!(out, format_general(value, digits).as_bytes(), "{value}");
            }
        }
    }

    #[test]
    fn fast_parsing_is_exact_or_declines() {
        for text in decimals() {
            let parsed = leading_short_decimal(format!("{text},").as_bytes());
            let parsed = parsed.map(|(value, len)| (value.to_bits(), len));
            let is_short = text.bytes().filter(u8::is_ascii_digit).count() <= EXACT_DIGITS_MAX;
            let exact = (text.parse::<f64>().unwrap().to_bits(), text.len());
            assert_eq!(parsed, is_short.then_some(exact), "{text}");
        }
        for text in ["", "-", ".", "1e5", "0x10", "+1", "inf"] {
            assert_eq!(leading_short_decimal(text.as_bytes()), None, "{text}");
        }
    }
}
