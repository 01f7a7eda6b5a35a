//! The values of samples as text: how TS.ADD reads them, and how replies show them.

use crate::chunk::Sample;
use dovetail_base::double::{DoubleText, integral};
use dovetail_base::number::Digits;
use dovetail_resp::Reply;

/// Whole numbers from this size on (2^52) have an exponent in RESP2, unless they need all their digits.
const PLAIN_WHOLE_MAX: u64 = 1 << 52;

/// Parses the value of a sample, `nan` or a finite number in the syntax of JSON, at the beginning of `arg`. Also returns the
/// text that follows it.
pub(crate) fn parse_value(arg: &[u8]) -> Option<(f64, &[u8])> {
    if arg.eq_ignore_ascii_case(b"nan") {
        return Some((f64::NAN, &[]));
    }

    let end_of_digits = |start: usize| {
        let digits = arg
            .get(start..)?
            .iter()
            .take_while(|byte| byte.is_ascii_digit());
        Some(start + digits.count()).filter(|end| *end > start)
    };

    let start = usize::from(arg.first() == Some(&b'-'));
    let mut end = end_of_digits(start)?;
    if arg[start] == b'0' && end > start + 1 {
        return None;
    }
    if arg.get(end) == Some(&b'.') {
        end = end_of_digits(end + 1)?;
    }
    if let Some(b'e' | b'E') = arg.get(end) {
        let has_sign = matches!(arg.get(end + 1), Some(b'+' | b'-'));
        end = end_of_digits(end + 1 + usize::from(has_sign))?;
    }

    let value: f64 = std::str::from_utf8(&arg[..end]).ok()?.parse().ok()?;
    value.is_finite().then_some((value, &arg[end..]))
}

/// A buffer in which the reply for one sample is put together.
struct Row {
    bytes: [u8; 64],
    len: usize,
}

impl Row {
    #[inline]
    fn push(&mut self, text: &[u8]) {
        self.bytes[self.len..self.len + text.len()].copy_from_slice(text);
        self.len += text.len();
    }

    /// Appends the shortest text that reads back as `value`, in the format of the time series module of Redis.
    fn push_resp2(&mut self, value: f64) {
        let mut buffer = zmij::Buffer::new();
        match integral(value) {
            Some(0) if value.is_sign_negative() => self.push(b"-0"),
            Some(whole) if whole.unsigned_abs() < PLAIN_WHOLE_MAX => {
                self.push(Digits::of(whole).as_bytes())
            }
            None if (1.0..1e15).contains(&value.abs()) => {
                self.push(buffer.format_finite(value).as_bytes())
            }
            _ if value.is_nan() => self.push(b"NaN"),
            _ if value == f64::INFINITY => self.push(b"Infinity"),
            _ if value == f64::NEG_INFINITY => self.push(b"-Infinity"),
            _ => {
                self.push_sign(value);
                self.push_scientific(buffer.format_finite(value.abs()));
            }
        }
    }

    /// Appends the positive number `text` as `1.5E-5`; without an exponent if that needs no additional zeros.
    fn push_scientific(&mut self, text: &str) {
        if let Some(decimals) = text.as_bytes().strip_prefix(b"0.") {
            let zeros = decimals.iter().take_while(|digit| **digit == b'0').count();
            self.push_decimal(&decimals[zeros..], 1);
            self.push(b"E-");
            self.push(Digits::of_u64(zeros as u64 + 1).as_bytes());
            return;
        }

        let (mantissa, exponent) = text.split_once('e').unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let exponent = exponent.parse().unwrap_or(0) + whole.len().cast_signed() - 1;
        let mut all = Self::new();
        all.push(whole.as_bytes());
        all.push(fraction.as_bytes());
        let last = all.bytes[..all.len]
            .iter()
            .rposition(|digit| *digit != b'0');
        let digits = &all.bytes[..=last.unwrap_or(0)];

        match usize::try_from(exponent) {
            Ok(exponent) if exponent < digits.len() => self.push_decimal(digits, exponent + 1),
            _ => {
                self.push_decimal(digits, 1);
                self.push(b"E");
                self.push(Digits::of(exponent as i64).as_bytes());
            }
        }
    }

    /// Appends the same text as [`DoubleText`], which is slower for the usual fractions.
    fn push_resp3(&mut self, value: f64) {
        if !(1e-3..1e15).contains(&value.abs()) || integral(value).is_some() {
            return self.push(DoubleText::of(value).as_bytes());
        }
        let mut buffer = zmij::Buffer::new();
        let text = buffer.format_finite(value.abs()).as_bytes();
        self.push_sign(value);
        match text.iter().position(|byte| *byte == b'.') {
            // From 10,000 on, a number with more than six decimals gets an exponent.
            Some(point @ 5..) if text.len() > point + 7 => {
                self.push_decimal(&text[..point], 1);
                self.push(&text[point + 1..]);
                self.push(b"e+");
                self.push(Digits::of_u64(point as u64 - 1).as_bytes());
            }
            _ => self.push(text),
        }
    }

    fn push_sign(&mut self, value: f64) {
        if value < 0.0 {
            self.push(b"-");
        }
    }

    /// Appends `digits` with a decimal point after the first `whole` of them, unless no digit would follow it.
    #[inline]
    fn push_decimal(&mut self, digits: &[u8], whole: usize) {
        self.push(&digits[..whole]);
        if whole < digits.len() {
            self.push(b".");
            self.push(&digits[whole..]);
        }
    }

    const fn new() -> Self {
        Self {
            bytes: [0; 64],
            len: 0,
        }
    }
}

/// Writes the value of a sample. In RESP2 it is a simple string.
pub(crate) fn reply_value(reply: &mut Reply<'_>, value: f64) {
    let mut row = Row::new();
    if reply.is_resp3() {
        row.push(b",");
        row.push_resp3(value);
    } else {
        row.push(b"+");
        row.push_resp2(value);
    }
    row.push(b"\r\n");
    reply.raw(&row.bytes[..row.len]);
}

/// Writes each sample as an array of its time and its value. In RESP2 the value is a simple string.
pub(crate) fn reply_samples(reply: &mut Reply<'_>, samples: &[Sample]) {
    const HEAD: &[u8] = b"*2\r\n:";
    let mut row = Row::new();
    row.push(HEAD);
    for sample in samples {
        row.len = HEAD.len();
        row.push(Digits::of(i64::try_from(sample.time).unwrap_or(i64::MAX)).as_bytes());
        if reply.is_resp3() {
            row.push(b"\r\n,");
            row.push_resp3(sample.value);
        } else {
            row.push(b"\r\n+");
            row.push_resp2(sample.value);
        }
        row.push(b"\r\n");
        reply.raw(&row.bytes[..row.len]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;

    fn text_of(value: f64, push: fn(&mut Row, f64)) -> String {
        let mut row = Row::new();
        push(&mut row, value);
        String::from_utf8(row.bytes[..row.len].to_vec()).unwrap()
    }

    #[test]
    fn resp2_has_the_format_of_the_module() {
        let texts = "100 1000000000000000 -0 12.5 -123456789.12345679 12345678901234568 1000000000000000.5 5E-1 \
                     -1.5E-5 1.05E-2 9.5E15 1E16 1.2345678901234568E18 5E-324 NaN Infinity -Infinity";
        for text in texts.split(' ') {
            assert_eq!(text_of(text.parse().unwrap(), Row::push_resp2), text);
        }
    }

    #[test]
    fn resp3_has_the_format_of_all_other_doubles() {
        let mut rng = Rng::new(1);
        for _ in 0..20_000 {
            let digits = rng.bits() % 10_u64.pow(1 + (rng.bits() % 15) as u32);
            let value = digits as f64 / 10_f64.powi((rng.bits() % 18) as i32);
            let text = text_of(value, Row::push_resp3);
            assert_eq!(text.as_bytes(), DoubleText::of(value).as_bytes(), "{text}");
        }
    }

    #[test]
    fn a_value_begins_with_a_json_number() {
        for (arg, value, rest) in [
            ("-1.5e+2", -150.0, ""),
            ("21,5", 21.0, ",5"),
            ("0x10", 0.0, "x10"),
            ("1e-400", 0.0, ""),
        ] {
            assert_eq!(
                parse_value(arg.as_bytes()),
                Some((value, rest.as_bytes())),
                "{arg}"
            );
        }
        for arg in ["", "-", "+5", ".5", "5.", "01", "1e", "1e+", "inf", "1e309"] {
            assert_eq!(parse_value(arg.as_bytes()), None, "{arg}");
        }
    }
}
