//! The format `%g` of C, in which Lua and the expressions of search show numbers.

/// Formats `value` with at most `digits` significant digits, as `%.<digits>g` does in C.
#[must_use]
pub fn format_general(value: f64, digits: u8) -> String {
    debug_assert!(
        digits <= 17,
        "a double has no more than 17 significant digits"
    );
    let digits = isize::from(digits.max(1));
    let scientific = format!("{value:.*e}", digits.abs_diff(1));
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        let sign = if value.is_sign_negative() { "-" } else { "" };
        return format!("{sign}{}", if value.is_nan() { "nan" } else { "inf" });
    };
    let exponent: isize = exponent.parse().unwrap_or(0);
    if (-4..digits).contains(&exponent) {
        let plain = format!("{value:.*}", exponent.abs_diff(digits - 1));
        return without_trailing_zeros(&plain).to_owned();
    }
    format!("{}e{exponent:+03}", without_trailing_zeros(mantissa))
}

fn without_trailing_zeros(text: &str) -> &str {
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::format_general;

    #[test]
    fn numbers_are_written_as_in_c() {
        for (value, text) in [
            (0.0, "0"),
            (100_000.0, "100000"),
            (999_999.7, "1e+06"),
            (-0.000_25, "-0.00025"),
            (0.000_025, "2.5e-05"),
            (f64::NEG_INFINITY, "-inf"),
        ] {
            assert_eq!(format_general(value, 6), text);
        }
    }
}
