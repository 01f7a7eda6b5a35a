//! Formatting of doubles as in the replies and files of Redis, and parsing of scores.

use super::number::{Digits, parse_double, split_exponent, split_sign};
use std::fmt::Write;
use std::ops::Range;

/// A whole number up to this absolute value (2^62) is formatted as an integer.
const INTEGER_MAX: f64 = 4_611_686_018_427_387_904.0;
/// The length of the longest double as text.
const TEXT_MAX: usize = 32;
/// The largest number of digits that is necessary to identify a double.
const DIGITS_MAX: usize = 17;
/// The absolute values that `zmij` writes without an exponent, and whose first digit is at most the third decimal.
const PLAIN: Range<f64> = 1e-3..1e15;
/// 2^25. A number with more than 25 binary places has more than 18 decimal digits.
const TIE_FACTOR: f64 = 33_554_432.0;

/// The mantissa and the binary exponent of the absolute value of a finite double.
pub(crate) fn parts(value: f64) -> (u64, i32) {
    let fraction = value.to_bits() & ((1 << 52) - 1);
    match i32::try_from(value.abs().to_bits() >> 52).unwrap_or(0) {
        0 => (fraction, -1074),
        biased => (fraction | 1 << 52, biased - 1075),
    }
}

/// Whether a finite `value` has no fraction.
fn is_whole(value: f64) -> bool {
    value.abs() > INTEGER_MAX || integral(value).is_some()
}

/// Converts `value` to an integer if it is a whole number small enough that replies print it as one.
#[must_use]
#[inline]
#[expect(
    clippy::cast_possible_truncation,
    reason = "the range is checked before, and the result after"
)]
pub fn integral(value: f64) -> Option<i64> {
    if !(-INTEGER_MAX..=INTEGER_MAX).contains(&value) {
        return None;
    }
    let whole = value as i64;
    #[expect(
        clippy::cast_precision_loss,
        reason = "compared with the original value"
    )]
    (whole as f64 == value).then_some(whole)
}

/// A double as text, in a buffer of fixed size: the shortest text that is parsed as the same double. Integers
/// have no fraction, very large and very small numbers have an exponent, and there are `inf`, `-inf` and
/// `nan`.
#[derive(Clone, Copy, Debug)]
pub struct DoubleText {
    buffer: [u8; TEXT_MAX],
    len: u8,
}

impl DoubleText {
    const EMPTY: Self = Self {
        buffer: [0; TEXT_MAX],
        len: 0,
    };

    /// The text of `value`.
    #[must_use]
    #[inline]
    pub fn of(value: f64) -> Self {
        let mut text = Self::EMPTY;
        match integral(value) {
            Some(0) if value.is_sign_negative() => text.push(b"-0"),
            Some(whole) => text.push(Digits::of(whole).as_bytes()),
            None if value.is_nan() => text.push(b"nan"),
            None if value == f64::INFINITY => text.push(b"inf"),
            None if value == f64::NEG_INFINITY => text.push(b"-inf"),
            None if text.push_plain(value) => {}
            None => text.push_shortest(value),
        }
        text
    }

    /// Like [`Self::of`], with exactly the digits of Redis. For one double in some hundred, the last ones differ. It is much slower.
    #[must_use]
    pub fn by_grisu2(value: f64) -> Self {
        if !value.is_finite() || integral(value).is_some() {
            return Self::of(value);
        }
        let (digits, power) = crate::grisu::digits(value);
        let exponent = power + digits.ilog10().cast_signed();
        let mut text = Self::EMPTY;
        text.push_digits(value, Digits::of_u64(digits).as_bytes(), exponent);
        text
    }

    /// The text of `value` with 17 digits, without zeros at the end, and with at least two digits in the
    /// exponent (`%.17g` in C). Redis uses this format in ZSCAN for large sorted sets.
    #[must_use]
    pub fn long(value: f64) -> Self {
        let mut text = Self::EMPTY;
        if !value.is_finite() || (value.abs() < 1e17 && integral(value).is_some()) {
            return Self::of(value);
        }

        // The buffer first holds the scientific form, from which the digits are taken.
        let _written = write!(text, "{:.16e}", value.abs());
        let (digits, len, exponent) = text.digits_and_exponent();
        let last_nonzero = digits[..len].iter().rposition(|digit| *digit != b'0');
        let digits = &digits[..last_nonzero.map_or(1, |last| last + 1)];

        text.len = 0;
        if value < 0.0 {
            text.push(b"-");
        }
        let count = i32::try_from(digits.len()).unwrap_or(0);

        // As `%.17g` does, use fixed notation for decimal exponents from -4 to 16.
        match exponent {
            -4..17 if exponent + 1 >= count => {
                text.push(digits);
                text.push_zeros(exponent + 1 - count);
            }
            -4..17 => text.push_decimal(digits, exponent + 1),
            _ => {
                text.push_mantissa(digits);
                text.push(if exponent < 0 { b"e-" } else { b"e+" });
                if exponent.abs() < 10 {
                    text.push(b"0");
                }
                text.push(Digits::of(exponent.abs().into()).as_bytes());
            }
        }
        text
    }

    /// The text.
    #[must_use]
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.buffer[..usize::from(self.len)]
    }

    #[inline]
    fn push(&mut self, bytes: &[u8]) {
        let start = usize::from(self.len);
        self.buffer[start..start + bytes.len()].copy_from_slice(bytes);
        self.len = u8::try_from(start + bytes.len()).unwrap_or(0);
    }

    /// The fast path for a `value` with a fraction. Writes what [`Self::push_shortest`] would, or nothing and
    /// returns false.
    fn push_plain(&mut self, value: f64) -> bool {
        if !PLAIN.contains(&value.abs()) {
            return false;
        }

        let mut buffer = zmij::Buffer::new();
        let text = buffer.format_finite(value).as_bytes();
        // A value with few binary places can lie exactly between two shortest texts. `zmij` then takes the even one.
        if text.len() > EXACT_DIGITS + 1 && is_whole(value * TIE_FACTOR) {
            return false;
        }

        let sign = usize::from(value < 0.0);
        let point = text.iter().position(|byte| *byte == b'.');
        let point = point.expect("a number in this range has no exponent");
        let (whole, fraction) = (&text[sign..point], &text[point + 1..]);

        // Redis writes an exponent if there are many digits on both sides of the point.
        if whole.len() <= 4 || fraction.len() < 7 {
            self.push(text);
        } else {
            self.push(&text[..sign]);
            self.push_mantissa(whole);
            self.push(fraction);
            self.push(b"e+");
            self.push(Digits::of_u64(whole.len() as u64 - 1).as_bytes());
        }
        true
    }

    fn push_shortest(&mut self, value: f64) {
        let mut plain = Self::EMPTY;
        // The buffer has room for all digits and an exponent of three digits, so this cannot fail.
        let _written = write!(plain, "{:e}", value.abs());
        let (digits, len, exponent) = plain.digits_and_exponent();
        self.push_digits(value, &digits[..len], exponent);
    }

    /// Writes the sign of `value`, and its `digits`. `exponent` is the power of ten of the first one.
    fn push_digits(&mut self, value: f64, digits: &[u8], exponent: i32) {
        let count = i32::try_from(digits.len()).unwrap_or(0);
        // The value is the digits, as an integer, times ten to this power.
        let power = exponent - count + 1;
        if value < 0.0 {
            self.push(b"-");
        }
        if power >= 0 && exponent.abs() < count + 7 {
            self.push(digits);
            self.push_zeros(power);
        } else if power < 0 && (power > -7 || exponent.abs() < 4) {
            self.push_decimal(digits, count + power);
        } else {
            self.push_mantissa(digits);
            self.push(if exponent < 0 { b"e-" } else { b"e+" });
            self.push(Digits::of(exponent.abs().into()).as_bytes());
        }
    }

    /// Writes digits with the decimal point after the first `before` digits. If `before` is 0 or negative,
    /// adds zeros in front.
    fn push_decimal(&mut self, digits: &[u8], before: i32) {
        match usize::try_from(before) {
            Ok(before @ 1..) => {
                debug_assert!(before < digits.len(), "digits follow after the point");
                self.push(&digits[..before]);
                self.push(b".");
                self.push(&digits[before..]);
            }
            _ => {
                self.push(b"0.");
                self.push_zeros(-before);
                self.push(digits);
            }
        }
    }

    /// Writes digits with the decimal point after the first one.
    fn push_mantissa(&mut self, digits: &[u8]) {
        self.push(&digits[..1]);
        if digits.len() > 1 {
            self.push(b".");
            self.push(&digits[1..]);
        }
    }

    fn push_zeros(&mut self, count: i32) {
        debug_assert!(count >= 0, "the number of zeros is wrong");
        for _ in 0..count {
            self.push(b"0");
        }
    }

    /// Splits `d.ddde-xx` into the digits, their number, and the exponent.
    fn digits_and_exponent(&self) -> ([u8; DIGITS_MAX], usize, i32) {
        let text = self.as_bytes();
        let mark = text.iter().position(|byte| *byte == b'e');
        let (mantissa, exponent) = text.split_at(mark.unwrap_or(text.len()));
        debug_assert!(mantissa.len() <= DIGITS_MAX + ".".len(), "no digit is lost");
        let mut digits = [0; DIGITS_MAX];
        let mut len = 0;
        for (to, digit) in digits
            .iter_mut()
            .zip(mantissa.iter().filter(|byte| **byte != b'.'))
        {
            *to = *digit;
            len += 1;
        }
        let exponent = std::str::from_utf8(exponent.get(1..).unwrap_or_default());
        let exponent = exponent.ok().and_then(|text| text.parse().ok());
        (digits, len, exponent.unwrap_or(0))
    }
}

impl Write for DoubleText {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        if usize::from(self.len) + text.len() > TEXT_MAX {
            return Err(std::fmt::Error);
        }
        self.push(text.as_bytes());
        Ok(())
    }
}

/// Parses a score: decimal with an optional exponent, hexadecimal, or infinity by name. Does not accept NaN,
/// spaces, and numbers that are too large or too small for a double.
#[must_use]
#[inline]
pub fn parse_score(text: &[u8]) -> Option<f64> {
    if let Some(value) = parse_simple(text) {
        return Some(value);
    }

    let value = parse_any(text)?;
    if value.is_infinite() || value == 0.0 {
        // Reject overflow and underflow: a result of infinity or zero is valid only if the text spells out that
        // value.
        let (_, digits) = split_sign(text);
        let is_exact = if value == 0.0 {
            let marker = if is_hex(digits) { b'p' } else { b'e' };
            let mut mantissa = digits
                .iter()
                .take_while(|byte| !byte.eq_ignore_ascii_case(&marker));
            mantissa.all(|byte| matches!(byte, b'0' | b'x' | b'X' | b'.'))
        } else {
            digits[0].is_ascii_alphabetic()
        };
        return is_exact.then_some(value);
    }

    Some(value)
}

/// Parses a score that [`DoubleText`] has written. The result for other texts is undefined.
#[must_use]
#[inline]
pub fn parse_written(text: &[u8]) -> f64 {
    let value = parse_number(text);
    debug_assert!(value.is_some(), "the text is a written score");
    value.unwrap_or(0.0)
}

/// Parses the bound of a range of scores. Unlike a score, it may have leading spaces, the empty text is 0,
/// and numbers that are too large or too small become infinity or 0.
#[must_use]
#[inline]
pub fn parse_bound(text: &[u8]) -> Option<f64> {
    if text.is_empty() {
        return Some(0.0);
    }
    parse_number(after_space(text))
}

/// Removes white space (as defined by C) from the beginning of the text.
#[must_use]
pub fn after_space(text: &[u8]) -> &[u8] {
    let is_space = |byte: &u8| matches!(byte, b'\t'..=b'\r' | b' ');
    let at = text.iter().position(|byte| !is_space(byte));
    &text[at.unwrap_or(text.len())..]
}

fn is_hex(digits: &[u8]) -> bool {
    matches!(digits, [b'0', b'x' | b'X', ..])
}

/// Every integer with this many digits is exactly representable as a double.
const EXACT_DIGITS: usize = 15;
/// Powers of ten, all exactly representable as doubles.
const TENS: [f64; EXACT_DIGITS + 1] = [
    1.0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15,
];

/// Parses the most common numbers quickly: up to 15 digits with an optional minus and decimal point. Returns
/// `None` for all others. The digits and the power of ten are exact, so a single division rounds correctly.
#[inline]
fn parse_simple(text: &[u8]) -> Option<f64> {
    let (is_negative, text) = match text {
        [b'-', rest @ ..] => (true, rest),
        _ => (false, text),
    };
    if text.len() > EXACT_DIGITS + 1 {
        return None;
    }

    let mut digits = 0_i64;
    let mut point = None;
    for (at, &byte) in text.iter().enumerate() {
        match byte {
            b'0'..=b'9' => digits = digits * 10 + i64::from(byte - b'0'),
            b'.' if point.is_none() => point = Some(at),
            _ => return None,
        }
    }

    let count = text.len() - usize::from(point.is_some());
    if !(1..=EXACT_DIGITS).contains(&count) {
        return None;
    }
    #[expect(clippy::cast_precision_loss, reason = "fifteen digits are exact")]
    let value = digits as f64;
    let value = match point {
        Some(at) => value / TENS[text.len() - at - 1],
        None => value,
    };
    Some(if is_negative { -value } else { value })
}

#[inline]
fn parse_number(text: &[u8]) -> Option<f64> {
    parse_simple(text).or_else(|| parse_any(text))
}

fn parse_any(text: &[u8]) -> Option<f64> {
    let (is_negative, digits) = split_sign(text);
    if !is_hex(digits) {
        return parse_double(text);
    }
    let value = hexadecimal(&digits[2..])?;
    Some(if is_negative { -value } else { value })
}

/// Parses hexadecimal digits with an optional point, and an optional power of two after `p`.
fn hexadecimal(text: &[u8]) -> Option<f64> {
    // The power is clamped to 2^40, far beyond the range of a double, so that it cannot overflow.
    let (mantissa, power) = split_exponent(text, b'p', 1 << 40)?;

    // Keep as many digits as fit. Of the remaining digits, note only whether any is not zero.
    let mut bits = 0_u64;
    let mut exponent = 0_i64;
    let mut count = 0;
    let mut behind_point = false;
    for &byte in mantissa {
        if byte == b'.' && !behind_point {
            behind_point = true;
            continue;
        }
        let digit = char::from(byte).to_digit(16)?;
        count += 1;
        if bits >> 60 == 0 {
            bits = bits << 4 | u64::from(digit);
            exponent -= if behind_point { 4 } else { 0 };
        } else {
            bits |= u64::from(digit != 0);
            exponent += if behind_point { 0 } else { 4 };
        }
    }

    if count == 0 {
        return None;
    }

    #[expect(clippy::cast_precision_loss, reason = "rounded to what a double holds")]
    let value = bits as f64;
    Some(times_power_of_two(value, exponent.saturating_add(power)))
}

/// Multiplies `value` by 2 to the power of `exponent`. It does so in steps, because that power alone
/// may overflow although the product does not.
fn times_power_of_two(mut value: f64, exponent: i64) -> f64 {
    /// Beyond this exponent, every product is zero or infinite.
    const EXPONENT_MAX: i64 = 4000;
    /// A power of two up to this exponent is a normal double.
    const STEP_MAX: i64 = 1000;

    let mut exponent = exponent.clamp(-EXPONENT_MAX, EXPONENT_MAX);
    while exponent != 0 && value != 0.0 && value.is_finite() {
        let step = i32::try_from(exponent.clamp(-STEP_MAX, STEP_MAX)).unwrap_or(0);
        value *= 2_f64.powi(step);
        exponent -= i64::from(step);
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn text(value: f64) -> String {
        String::from_utf8(DoubleText::of(value).as_bytes().to_vec()).unwrap()
    }

    #[test]
    fn doubles_are_written_in_the_shortest_form() {
        for (value, expected) in [
            (3.0, "3"),
            (0.0, "0"),
            (-0.0, "-0"),
            (0.1, "0.1"),
            (-1.5, "-1.5"),
            (2.5, "2.5"),
            (1e17, "100000000000000000"),
            (1e21, "1e+21"),
            (1e-7, "1e-7"),
            (1e-5, "0.00001"),
            (0.000_012_34, "1.234e-5"),
            (5e-324, "5e-324"),
            (f64::MAX, "1.7976931348623157e+308"),
            (-f64::MAX, "-1.7976931348623157e+308"),
            (4_611_686_018_427_387_904.0, "4611686018427387904"),
            (9_223_372_036_854_775_807.0, "9223372036854776000"),
            (123_456_789.123_456_79, "1.2345678912345679e+8"),
            (100_000.5, "100000.5"),
            (f64::INFINITY, "inf"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN, "nan"),
        ] {
            assert_eq!(text(value), expected);
        }
    }

    #[test]
    fn fast_and_general_formatter_agree() {
        let mut bits = 1_u64;
        let mut fast = 0;
        for round in 0..200_000_u32 {
            bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            // Exponents around the range of the fast path. Short mantissas give ties, and decimals give short texts.
            let exponent = u64::from(1010 + round % 67) << 52;
            let mantissa = bits >> 12 >> (round % 53) << (round % 53);
            let decimal = f64::from(round * 7919) / TENS[round as usize % 13];
            for value in [f64::from_bits(exponent | mantissa), decimal, -decimal] {
                let (mut plain, mut general) = (DoubleText::EMPTY, DoubleText::EMPTY);
                if integral(value).is_none() && plain.push_plain(value) {
                    general.push_shortest(value);
                    assert_eq!(plain.as_bytes(), general.as_bytes(), "{value:e}");
                    fast += 1;
                }
            }
        }
        assert!(fast > 300_000, "{fast}");
    }

    #[test]
    fn long_texts_have_up_to_seventeen_digits() {
        for (value, expected) in [
            (1.0, "1"),
            (-1500.0, "-1500"),
            (0.1, "0.10000000000000001"),
            (-0.25, "-0.25"),
            (1e17, "1e+17"),
            (1e16, "10000000000000000"),
            (1e-5, "1.0000000000000001e-05"),
            (0.0001, "0.0001"),
            (55_570_854_514_487_452_000.0, "5.5570854514487452e+19"),
            (5e-324, "4.9406564584124654e-324"),
            (f64::MAX, "1.7976931348623157e+308"),
            (-0.0, "-0"),
            (f64::NEG_INFINITY, "-inf"),
        ] {
            let text = DoubleText::long(value);
            assert_eq!(text.as_bytes(), expected.as_bytes());
        }
    }

    #[test]
    fn scores_are_parsed_in_all_notations() {
        for (spelling, expected) in [
            ("1", 1.0),
            ("+5", 5.0),
            ("-2.5", -2.5),
            ("1.", 1.0),
            (".5", 0.5),
            ("1e3", 1000.0),
            ("0", 0.0),
            ("-0e9", 0.0),
            ("0x10", 16.0),
            ("-0X1p3", -8.0),
            ("0x1.8", 1.5),
            ("0x.8P-1", 0.25),
            ("0x0", 0.0),
            ("0x12345678901234567", 20_988_295_476_557_332_000.0),
            ("inf", f64::INFINITY),
            ("-Infinity", f64::NEG_INFINITY),
            ("+INF", f64::INFINITY),
            ("5e-324", 5e-324),
        ] {
            assert_eq!(
                parse_score(spelling.as_bytes()),
                Some(expected),
                "{spelling}"
            );
        }
        for spelling in [
            "",
            " 1",
            "1 ",
            "nan",
            "in",
            "1e",
            ".",
            "0x",
            "0x.",
            "0x1p",
            "0x1p+",
            "1e400",
            "1e-400",
            "0x1p9999",
            "0x1p-9999",
            "1_0",
            "0xg",
            "--1",
            "+",
        ] {
            assert_eq!(parse_score(spelling.as_bytes()), None, "{spelling}");
        }
        assert_eq!(parse_bound(b""), Some(0.0));
        assert_eq!(parse_bound(b" 1"), Some(1.0));
        assert_eq!(parse_bound(b"1e400"), Some(f64::INFINITY));
        assert_eq!(parse_bound(b"1 "), None);
        assert_eq!(parse_bound(b"nan"), None);
    }

    proptest! {
        #[test]
        fn fast_and_general_parser_agree(text in "-?[0-9]{0,16}\\.?[0-9]{0,16}") {
            if let Some(value) = parse_simple(text.as_bytes()) {
                let expected = parse_any(text.as_bytes());
                prop_assert_eq!(Some(value.to_bits()), expected.map(f64::to_bits));
            }
        }

        #[test]
        fn written_doubles_are_parsed_as_the_same_value(bits: u64) {
            let value = f64::from_bits(bits);
            prop_assume!(!value.is_nan());
            prop_assert_eq!(parse_score(DoubleText::of(value).as_bytes()), Some(value));
        }

        #[test]
        fn simple_numbers_are_written_without_exponent_and_parsed_again(whole in -100_000_i32..100_000, part in 0_u8..100) {
            let value = f64::from(whole) + f64::from(part) / 100.0;
            prop_assert_eq!(parse_score(text(value).as_bytes()), Some(value));
            prop_assert!(!text(value).contains('e'));
        }
    }
}
