//! 80-bit floating-point numbers in software: the `long double` with which Redis computes INCRBYFLOAT on
//! x86-64. Its rounding is visible in the replies.
//!
//! A number has a sign, a mantissa of 64 bits and a power of two. The top bit of the mantissa is set, unless
//! the number is zero or has the smallest exponent.
//! Invariant: every result is the exact result, rounded once, half to even.
//! Cost: a few multiplications for numbers of usual size. Texts with thousands of digits need long division.
//! Source: the public behaviour of C's `strtold` and `printf("%.17Lf")` on x86-64.

mod big_integer;

use crate::number::{parse_i64, split_exponent, split_sign};
use big_integer::BigInteger;
use std::cmp::Ordering;

/// The parser refuses texts of this many bytes or more.
const TEXT_BYTES_END: usize = 5120;
/// The exponent of the smallest positive number.
const EXPONENT_MIN: i32 = -16_445;
/// The exponent of the largest numbers, whose mantissa has its top bit set.
const EXPONENT_MAX: i32 = 16_383 - 63;
/// Digits after the decimal point in formatted numbers.
const FRACTION_DIGITS: usize = 17;
/// Numbers above 10 to this power overflow, and numbers below 10 to minus this power are zero.
const MAGNITUDE_END: i64 = 5_000;
/// The parser caps the absolute value of an exponent at this, so that it cannot overflow.
const EXPONENT_CLAMP: i64 = 1_000_000;

/// An 80-bit floating-point number. It can be infinite, but not NaN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LongDouble {
    is_negative: bool,
    mantissa: u64,
    exponent: i32,
}

/// An absolute value before rounding: `bits` times two to the `exponent`, or a little more if `has_rest` is set.
#[derive(Clone, Copy, Debug)]
struct Exact {
    bits: u128,
    exponent: i32,
    /// Set if nonzero low bits were dropped: the true value then lies between `bits` and `bits + 1`.
    has_rest: bool,
}

impl Exact {
    const fn new(bits: u128, exponent: i32, has_rest: bool) -> Self {
        Self {
            bits,
            exponent,
            has_rest,
        }
    }
}

impl LongDouble {
    const INFINITE: i32 = i32::MAX;

    /// Zero.
    pub const ZERO: Self = Self {
        is_negative: false,
        mantissa: 0,
        exponent: 0,
    };

    /// The largest finite number.
    pub const MAX: Self = Self {
        is_negative: false,
        mantissa: u64::MAX,
        exponent: EXPONENT_MAX,
    };

    /// Parses a decimal or hexadecimal number with optional fraction and exponent, or `inf` or `infinity` in
    /// any case.
    ///
    /// Returns `None` for anything else: spaces, NaN, numbers that are too large for the format, and numbers
    /// that are not zero but would be rounded to zero.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        if let Some(number) = parse_i64(text) {
            return Some(Self::from(number));
        }
        if text.len() >= TEXT_BYTES_END {
            return None;
        }

        let (is_negative, body) = split_sign(text);
        let magnitude = match body {
            [b'0', b'x' | b'X', digits @ ..] => hexadecimal(digits)?,
            [b'i' | b'I', ..] => {
                let names: [&[u8]; 2] = [b"inf", b"infinity"];
                let is_named = names.iter().any(|name| body.eq_ignore_ascii_case(name));
                let infinite = Self {
                    is_negative,
                    mantissa: 0,
                    exponent: Self::INFINITE,
                };
                return is_named.then_some(infinite);
            }
            _ => decimal(body)?,
        };

        // `rounded` also returns zero for a number that is too small. Only a text that is zero may give zero.
        let number = Self::rounded(is_negative, magnitude)?;
        (number.mantissa != 0 || magnitude.bits == 0).then_some(number)
    }

    /// The sum; `None` if it is not finite.
    #[must_use]
    pub fn plus(self, other: Self) -> Option<Self> {
        if self.exponent == Self::INFINITE || other.exponent == Self::INFINITE {
            return None;
        }
        if other.mantissa == 0 {
            return Some(self);
        }
        if self.mantissa == 0 {
            return Some(other);
        }

        let (high, low) = if self.exponent >= other.exponent {
            (self, other)
        } else {
            (other, self)
        };

        // Shift both mantissas up as far as possible, leaving room for a carry. The smaller number may then lose low
        // bits; it matters only whether any of them is set.
        let headroom = 62;
        let mut a = u128::from(high.mantissa) << headroom;
        let mut b = u128::from(low.mantissa) << headroom;
        let distance = high.exponent.abs_diff(low.exponent);
        let kept = b.checked_shr(distance).unwrap_or(0);
        let has_rest = kept.checked_shl(distance).unwrap_or(0) != b;
        b = kept;
        let exponent = high.exponent - headroom;

        if self.is_negative == other.is_negative {
            return Self::rounded(self.is_negative, Exact::new(a + b, exponent, has_rest));
        }

        let mut is_negative = high.is_negative;
        if a < b {
            std::mem::swap(&mut a, &mut b);
            is_negative = !is_negative;
        }
        if a == b && !has_rest {
            return Some(Self::ZERO);
        }

        // With `has_rest`, the exact `b` is a little larger than `b`. Subtract one more unit then, so that the exact
        // difference is a little larger than `bits`, as rounding expects.
        let bits = a - b - u128::from(has_rest);
        Self::rounded(is_negative, Exact::new(bits, exponent, has_rest))
    }

    /// The number that equals `value`; `None` if that is not finite.
    #[must_use]
    pub fn of_double(value: f64) -> Option<Self> {
        let (mantissa, exponent) = crate::double::parts(value);
        let exact = Exact::new(mantissa.into(), exponent, false);
        Self::rounded(value.is_sign_negative(), exact).filter(|_| value.is_finite())
    }

    /// The mantissa and the binary exponent.
    pub(crate) const fn parts(self) -> (u64, i32) {
        (self.mantissa, self.exponent)
    }

    /// The sum by the rules of IEEE 754: it may be infinite. `None` stands for NaN.
    #[must_use]
    pub fn sum(self, other: Self) -> Option<Self> {
        let has_one_sign = self.is_negative == other.is_negative;
        match [self, other].map(|number| number.exponent == Self::INFINITE) {
            [true, true] => has_one_sign.then_some(self),
            [true, false] => Some(self),
            [false, true] => Some(other),
            _ if self.mantissa == 0 && other.mantissa == 0 && !has_one_sign => Some(Self::ZERO),
            _ => self.plus(other).or(Some(Self {
                mantissa: 0,
                exponent: Self::INFINITE,
                ..self
            })),
        }
    }

    /// The number without its fraction; `None` if it lies outside the range of `i64`.
    #[must_use]
    pub fn truncated(self) -> Option<i64> {
        if self.compare(i64::MIN.into()).is_lt() || self.compare(i64::MAX.into()).is_gt() {
            return None;
        }
        // In this range, only zero has an exponent above 0.
        let size = self.mantissa.checked_shr(self.exponent.unsigned_abs());
        let size = i128::from(size.unwrap_or(0));
        i64::try_from(if self.is_negative { -size } else { size }).ok()
    }

    /// The number with at most 17 significant digits, as `%.17Lg` formats it in C.
    #[must_use]
    pub fn general(self) -> String {
        let sign = if self.is_negative { "-" } else { "" };
        if self.mantissa == 0 {
            let is_infinite = self.exponent == Self::INFINITE;
            return format!("{sign}{}", if is_infinite { "inf" } else { "0" });
        }
        let (digits, power) = self.significant_digits();
        let digits = digits.trim_end_matches('0');
        let pointed = |at: usize| match digits.split_at_checked(at) {
            Some((whole, fraction)) if !fraction.is_empty() => format!("{whole}.{fraction}"),
            _ => format!("{digits:0<at$}"),
        };
        let places = power.unsigned_abs();
        match power {
            -4..0 => format!("{sign}0.{}{digits}", "0".repeat(places - 1)),
            0..17 => format!("{sign}{}", pointed(places + 1)),
            _ => format!("{sign}{}e{power:+03}", pointed(1)),
        }
    }

    /// The first 17 digits of a finite number that is not zero, rounded half to even, and the power of ten of the first one.
    fn significant_digits(self) -> (String, isize) {
        /// The highest power of 5 that has 64 bits.
        const FIVES: u32 = 27;

        // Dividing by 2 is multiplying by 5, and moving the point.
        let places = self.exponent.min(0).unsigned_abs();
        let shift = self.exponent.max(0).unsigned_abs();
        let mut exact = BigInteger::from(self.mantissa).shifted_left(shift);
        for _ in 0..places / FIVES {
            exact.multiply_add(5_u64.pow(FIVES), 0);
        }
        exact.multiply_add(5_u64.pow(places % FIVES), 0);

        let all = exact.to_decimal();
        let padded = format!("{all:0<18}");
        let (kept, rest) = padded.split_at(17);
        let number: u64 = kept.parse().expect("17 digits");
        let is_up = match rest.trim_end_matches('0') {
            "5" => number % 2 == 1,
            rest => rest > "5",
        };

        let digits = (number + u64::from(is_up)).to_string();
        // Rounding up may have added a digit (999... to 1000...), which raises the power by one.
        let len = all.len() + digits.len() - 17;
        (
            digits,
            (len - 1).cast_signed() - (places as usize).cast_signed(),
        )
    }

    /// The number with the other sign.
    #[must_use]
    pub const fn negated(self) -> Self {
        Self {
            is_negative: !self.is_negative,
            ..self
        }
    }

    /// Compares the number with `other`. Positive and negative zero are equal.
    #[must_use]
    pub fn compare(self, other: Self) -> Ordering {
        // Compare absolute values by exponent first. That is valid because the top bit of the mantissa is set,
        // except at the smallest exponent.
        let size = |number: Self| match (number.mantissa, number.exponent) {
            (0, exponent) if exponent != Self::INFINITE => (i32::MIN, 0),
            (mantissa, exponent) => (exponent, mantissa),
        };
        let mine = size(self);
        let others = size(other);
        match (self.is_negative, other.is_negative) {
            _ if mine == others && mine.0 == i32::MIN => Ordering::Equal,
            (false, false) => mine.cmp(&others),
            (true, true) => others.cmp(&mine),
            (true, false) => Ordering::Less,
            (false, true) => Ordering::Greater,
        }
    }

    /// The number times 1000 as an integer, rounded up: seconds to milliseconds. Limited to the range of
    /// `i64`.
    #[must_use]
    pub fn thousandths(self) -> i64 {
        let product = Exact::new(u128::from(self.mantissa) * 1000, self.exponent, false);
        let is_finite = self.exponent != Self::INFINITE;
        let product = is_finite.then_some(product);
        let product = product.and_then(|product| Self::rounded(self.is_negative, product));
        let size = product.map_or(u128::MAX, Self::whole);
        let size = i64::try_from(size).unwrap_or(i64::MAX);
        if self.is_negative { -size } else { size }
    }

    /// Rounds the number towards positive infinity, and returns the absolute value; `u128::MAX` if it does not fit.
    fn whole(self) -> u128 {
        let bits = u128::from(self.mantissa);
        if let Ok(places) = u32::try_from(self.exponent) {
            let fits = places <= bits.leading_zeros();
            return if fits { bits << places } else { u128::MAX };
        }
        let places = self.exponent.unsigned_abs();
        let kept = bits.checked_shr(places).unwrap_or(0);
        let is_cut = kept.checked_shl(places).unwrap_or(0) != bits;
        kept + u128::from(is_cut && !self.is_negative)
    }

    /// Appends the number with up to 17 digits after the decimal point, correctly rounded, without zeros at
    /// the end.
    pub fn write(self, out: &mut Vec<u8>) {
        if self.exponent == Self::INFINITE {
            out.extend_from_slice(if self.is_negative { b"-inf" } else { b"inf" });
            return;
        }
        let (whole, fraction) = self.decimal_parts();
        let has_fraction = fraction != 0;
        if self.is_negative && (has_fraction || whole != "0") {
            out.push(b'-');
        }
        out.extend_from_slice(whole.as_bytes());
        if has_fraction {
            let digits = format!("{fraction:0FRACTION_DIGITS$}");
            out.push(b'.');
            out.extend_from_slice(digits.trim_end_matches('0').as_bytes());
        }
    }

    /// The digits before the decimal point, and the fraction in units of 10^-17.
    fn decimal_parts(self) -> (String, u64) {
        const UNIT: u128 = 10_u128.pow(17);
        debug_assert_ne!(self.exponent, Self::INFINITE, "infinity has no digits");
        let mantissa = u128::from(self.mantissa);
        if let Ok(shift) = u32::try_from(self.exponent) {
            let whole = if shift <= 64 {
                (mantissa << shift).to_string()
            } else {
                BigInteger::from(self.mantissa)
                    .shifted_left(shift)
                    .to_decimal()
            };
            return (whole, 0);
        }
        let shift = self.exponent.unsigned_abs();
        let scaled = shift_rounding(mantissa * UNIT, shift, false);
        let fraction = u64::try_from(scaled % UNIT).expect("a remainder is below 10^17");
        ((scaled / UNIT).to_string(), fraction)
    }

    /// Rounds an exact value to the nearest number; `None` if it is too large.
    fn rounded(is_negative: bool, exact: Exact) -> Option<Self> {
        if exact.bits == 0 {
            return Some(Self {
                is_negative,
                ..Self::ZERO
            });
        }

        // Keep the top 64 bits as the mantissa, or fewer if the exponent would be below its
        // minimum.
        let used = i32::try_from(128 - exact.bits.leading_zeros()).expect("at most 128");
        let exponent = (exact.exponent + used - 64).max(EXPONENT_MIN);
        let shift = exponent - exact.exponent;
        let kept = match u32::try_from(shift) {
            Ok(shift) => shift_rounding(exact.bits, shift, exact.has_rest),
            Err(_) => exact.bits << shift.unsigned_abs(),
        };

        // Rounding up may carry into a 65th bit.
        let (mantissa, exponent) = match u64::try_from(kept) {
            Ok(mantissa) => (mantissa, exponent),
            Err(_) => (1 << 63, exponent + 1),
        };

        debug_assert!(
            mantissa >> 63 == 1 || exponent == EXPONENT_MIN,
            "the top bit of the mantissa is set"
        );
        (exponent <= EXPONENT_MAX).then_some(Self {
            is_negative,
            mantissa,
            exponent,
        })
    }
}

impl From<i64> for LongDouble {
    fn from(value: i64) -> Self {
        let exact = Exact::new(value.unsigned_abs().into(), 0, false);
        Self::rounded(value < 0, exact).expect("64 bits fit the mantissa")
    }
}

/// Shifts `bits` to the right and rounds half to even. With `has_rest`, the exact value is a little larger
/// than `bits`.
fn shift_rounding(bits: u128, shift: u32, has_rest: bool) -> u128 {
    if shift == 0 {
        return bits;
    }
    let Some(kept) = bits.checked_shr(shift) else {
        // With a shift of 128, half a unit is 2^127. With a larger shift, all bits are less than half a unit.
        return u128::from(shift == 128 && (bits > 1 << 127 || (bits == 1 << 127 && has_rest)));
    };
    let lost = bits - (kept << shift);
    let half = 1_u128 << (shift - 1);
    let is_up = match lost.cmp(&half) {
        Ordering::Less => false,
        Ordering::Greater => true,
        Ordering::Equal => has_rest || kept % 2 == 1,
    };
    kept + u128::from(is_up)
}

/// A parsed number: its digits, read as one integer, and the power of the base that this is multiplied by.
struct Digits<'a> {
    /// All digits without leading zeros. They can include the decimal point.
    significant: &'a [u8],
    count: usize,
    scale: i64,
}

impl Digits<'_> {
    /// The significant digits, without the point.
    fn bytes(&self) -> impl Iterator<Item = &u8> {
        self.significant.iter().filter(|byte| **byte != b'.')
    }
}

/// Splits `text` into digits with at most one point, and a decimal exponent after `marker`. Returns `None` if
/// it has another format.
fn parse_digits(text: &[u8], is_digit: fn(&u8) -> bool, marker: u8) -> Option<(Digits<'_>, i64)> {
    let (digits, exponent) = split_exponent(text, marker, EXPONENT_CLAMP)?;

    let point = digits.iter().position(|byte| *byte == b'.');
    let mut seen = 0;
    for (at, byte) in digits.iter().enumerate() {
        if is_digit(byte) {
            seen += 1;
        } else if point != Some(at) {
            return None;
        }
    }
    if seen == 0 {
        return None;
    }

    let start = digits.iter().position(|byte| !matches!(byte, b'0' | b'.'));
    let significant = &digits[start.unwrap_or(digits.len())..];
    let count = significant.iter().filter(|byte| **byte != b'.').count();
    let behind = point.map_or(0, |point| digits.len() - point - 1);
    let scale = -i64::try_from(behind).ok()?;
    let digits = Digits {
        significant,
        count,
        scale,
    };
    Some((digits, exponent))
}

/// The absolute value of a decimal number; `None` for an invalid text.
fn decimal(text: &[u8]) -> Option<Exact> {
    let (digits, exponent) = parse_digits(text, u8::is_ascii_digit, b'e')?;
    if digits.count == 0 {
        return Some(Exact::new(0, 0, false));
    }
    let scale = digits.scale + exponent;
    let magnitude = i64::try_from(digits.count).ok()? + scale;
    if magnitude.abs() > MAGNITUDE_END {
        return None;
    }
    let scale = i32::try_from(scale).ok()?;
    Some(small_decimal(&digits, scale).unwrap_or_else(|| long_decimal(&digits, scale)))
}

/// The absolute value of a decimal number whose digits and power of ten fit into 64 bits.
fn small_decimal(digits: &Digits<'_>, scale: i32) -> Option<Exact> {
    const DIGITS_MAX: usize = 19;
    if digits.count > DIGITS_MAX {
        return None;
    }

    let value = digits
        .bytes()
        .fold(0_u64, |value, byte| value * 10 + u64::from(byte - b'0'));
    let power = 10_u64.checked_pow(scale.unsigned_abs())?;
    if scale >= 0 {
        let bits = u128::from(value) * u128::from(power);
        return Some(Exact::new(bits, 0, false));
    }

    // Shift the dividend until its top bit is set. The divisor has at most 64 bits, so the quotient, extended by two
    // bits, has at least 66.
    let up = value.leading_zeros() + 64;
    let dividend = u128::from(value) << up;
    let divisor = u128::from(power);
    let rest = (dividend % divisor) * 4;
    let bits = (dividend / divisor) * 4 + rest / divisor;
    debug_assert!(bits >> 65 != 0, "the quotient has at least 66 bits");
    let exponent = -i32::try_from(up + 2).ok()?;
    Some(Exact::new(bits, exponent, rest % divisor != 0))
}

/// The absolute value of any decimal number.
fn long_decimal(digits: &Digits<'_>, scale: i32) -> Exact {
    let mut value = BigInteger::from(0);
    for byte in digits.bytes() {
        value.multiply_add(10, u64::from(byte - b'0'));
    }
    if scale >= 0 {
        for _ in 0..scale {
            value.multiply_add(10, 0);
        }
        return value.top();
    }
    let mut divisor = BigInteger::from(1);
    for _ in 0..scale.unsigned_abs() {
        divisor.multiply_add(10, 0);
    }
    big_integer::quotient(value, divisor)
}

/// The absolute value of a hexadecimal number without its `0x`. Of digits beyond 128 bits, it notes only
/// whether any is not zero.
fn hexadecimal(text: &[u8]) -> Option<Exact> {
    let (digits, exponent) = parse_digits(text, u8::is_ascii_hexdigit, b'p')?;
    if digits.count == 0 {
        return Some(Exact::new(0, 0, false));
    }

    let mut bits = 0_u128;
    let mut dropped = 0_i64;
    let mut has_rest = false;
    for byte in digits.bytes() {
        let digit = char::from(*byte).to_digit(16).unwrap_or(0);
        if bits >> 124 == 0 {
            bits = bits << 4 | u128::from(digit);
        } else {
            dropped += 1;
            has_rest |= digit != 0;
        }
    }

    let exponent = exponent + (digits.scale + dropped) * 4;
    let exponent = i32::try_from(exponent).ok()?;
    Some(Exact::new(bits, exponent, has_rest))
}

#[cfg(test)]
mod tests;
