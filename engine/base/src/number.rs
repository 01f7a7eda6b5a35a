//! Parsing and formatting of integers by the rules of Redis, and parsing of plain doubles.

/// The length of the longest 64-bit integer as text.
const I64_TEXT_MAX: usize = 20;

/// Parses an integer in its canonical form: an optional minus, no leading zeros, no spaces, no plus.
///
/// Formatting the result gives exactly `text` again. So a string that this accepts can be stored as an
/// integer.
#[must_use]
#[inline]
pub fn parse_i64(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        _ => (false, text),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] if digits.len() <= 19 => {}
        _ => return None,
    }

    let mut value = 0_u64;
    for byte in digits {
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        // This cannot overflow: nineteen digits are less than 2^64.
        value = value * 10 + u64::from(digit);
    }

    if negative {
        0_i64.checked_sub_unsigned(value)
    } else {
        i64::try_from(value).ok()
    }
}

/// Parses an unsigned integer: digits only.
#[must_use]
pub fn parse_u64(text: &[u8]) -> Option<u64> {
    if text.is_empty() || text.len() > 20 {
        return None;
    }
    text.iter().try_fold(0_u64, |value, byte| {
        let digit = u64::from(byte.wrapping_sub(b'0'));
        (digit <= 9)
            .then(|| value.checked_mul(10)?.checked_add(digit))
            .flatten()
    })
}

const PAIRS: &[u8; 200] = b"0001020304050607080910111213141516171819\
2021222324252627282930313233343536373839\
4041424344454647484950515253545556575859\
6061626364656667686970717273747576777879\
8081828384858687888990919293949596979899";

/// An integer as decimal text, in a buffer of fixed size.
#[derive(Clone, Copy, Debug)]
pub struct Digits {
    buffer: [u8; I64_TEXT_MAX],
    start: u8,
}

impl Digits {
    /// The text of `value`.
    #[must_use]
    #[inline]
    pub fn of(value: i64) -> Self {
        let mut digits = Self::of_u64(value.unsigned_abs());
        if value < 0 {
            digits.start -= 1;
            digits.buffer[usize::from(digits.start)] = b'-';
        }
        digits
    }

    /// The text of `value`.
    #[must_use]
    #[inline]
    pub fn of_u64(mut value: u64) -> Self {
        let mut buffer = [0; I64_TEXT_MAX];
        let mut at = I64_TEXT_MAX;

        // Write two digits at a time, from the end.
        while value >= 100 {
            let pair = usize::try_from(value % 100).unwrap_or(0) * 2;
            value /= 100;
            at -= 2;
            buffer[at] = PAIRS[pair];
            buffer[at + 1] = PAIRS[pair + 1];
        }

        let pair = usize::try_from(value).unwrap_or(0) * 2;
        at -= 1;
        buffer[at] = PAIRS[pair + 1];
        if value >= 10 {
            at -= 1;
            buffer[at] = PAIRS[pair];
        }

        Self {
            buffer,
            start: u8::try_from(at).unwrap_or(0),
        }
    }

    /// The text.
    #[must_use]
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.buffer[usize::from(self.start)..]
    }
}

/// The decimal text of `value` at the beginning of an array, and its length. `None` unless it has one to eight digits and
/// no sign.
///
/// Unlike [`Digits`], this computes all digits at once in one register, without a loop. Each step splits every lane of
/// the register into a quotient and a remainder, and divides by a multiplication and a shift.
#[must_use]
#[inline]
pub fn short_digits(value: i64) -> Option<([u8; 8], usize)> {
    let value @ ..100_000_000 = u64::try_from(value).ok()? else {
        return None;
    };

    let fours = (value / 10_000) | ((value % 10_000) << 32);
    let hundreds = ((fours * 10_486) >> 20) & 0x0000_007f_0000_007f;
    let twos = hundreds | ((fours - 100 * hundreds) << 16);
    let tens = ((twos * 103) >> 10) & 0x000f_000f_000f_000f;
    let digits = tens | ((twos - 10 * tens) << 8);

    // The first digit is in the lowest byte. The number 0 keeps one of its zeros.
    let leading_zeros = (digits.trailing_zeros() as usize / 8).min(7);
    let text = (digits | u64::from_le_bytes([b'0'; 8])) >> (8 * leading_zeros);
    Some((text.to_le_bytes(), 8 - leading_zeros))
}

/// Appends the decimal text of `value`.
#[inline]
pub fn write_i64(out: &mut Vec<u8>, value: i64) {
    out.extend_from_slice(Digits::of(value).as_bytes());
}

/// Parses a double: decimal with an optional exponent, or `inf` or `infinity` in any case. Does not accept
/// hexadecimal numbers, NaN or spaces.
#[must_use]
pub fn parse_double(text: &[u8]) -> Option<f64> {
    let text = std::str::from_utf8(text).ok()?;
    let value: f64 = text.parse().ok()?;
    (!value.is_nan()).then_some(value)
}

/// Splits off a `+` or `-` at the beginning of `text`. Returns whether it is a `-`, and the rest.
#[inline]
pub(crate) fn split_sign(text: &[u8]) -> (bool, &[u8]) {
    match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    }
}

/// Splits a floating-point number at the letter `marker`, in any case. Returns the text before it, and the decimal
/// exponent after it, whose absolute value is capped at `cap`. Without the letter, the exponent is 0.
pub(crate) fn split_exponent(text: &[u8], marker: u8, cap: i64) -> Option<(&[u8], i64)> {
    let Some(end) = text
        .iter()
        .position(|byte| byte.eq_ignore_ascii_case(&marker))
    else {
        return Some((text, 0));
    };

    let (is_negative, digits) = split_sign(&text[end + 1..]);
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let append = |size: i64, digit: &u8| (size * 10 + i64::from(digit - b'0')).min(cap);
    let size = digits.iter().fold(0, append);
    Some((&text[..end], if is_negative { -size } else { size }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_the_canonical_form_is_an_integer() {
        for text in [
            "",
            "-",
            "-0",
            "01",
            "+1",
            " 1",
            "1 ",
            "1.0",
            "9223372036854775808",
            "0x1",
        ] {
            assert_eq!(parse_i64(text.as_bytes()), None, "{text}");
        }
        for value in [0, 1, -1, 10, i64::MAX, i64::MIN, -1_000_000_007] {
            assert_eq!(parse_i64(value.to_string().as_bytes()), Some(value));
        }
        assert_eq!(parse_u64(b"18446744073709551615"), Some(u64::MAX));
        assert_eq!(parse_u64(b"18446744073709551616"), None);
    }

    #[test]
    fn short_digits_are_right_for_every_value_of_each_half() {
        for half in 0..10_000 {
            for value in [half, half * 10_000, half * 10_000 + 9999 - half] {
                let (text, len) = short_digits(value).unwrap();
                assert_eq!(&text[..len], value.to_string().as_bytes());
            }
        }
        assert_eq!([-1, 100_000_000].map(short_digits), [None, None]);
    }

    proptest! {
        #[test]
        fn formatted_integers_are_parsed_as_the_same_value(value: i64) {
            let digits = Digits::of(value);
            prop_assert_eq!(digits.as_bytes().to_vec(), value.to_string().into_bytes());
            prop_assert_eq!(parse_i64(digits.as_bytes()), Some(value));
        }
    }
}
