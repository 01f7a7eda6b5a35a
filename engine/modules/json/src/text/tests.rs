//! Tests of the parser and the printer. The expected texts are those of Redis.

use super::{Narrow, Printer, Style, parse, print};
use crate::document::{DEPTH_MAX, ValueRef};

/// Returns `json` as it is printed after parsing, or the error message.
fn reprinted(json: &str) -> String {
    let mut out = Vec::new();
    match parse(json, DEPTH_MAX) {
        Ok(parsed) => print(ValueRef::packed(&parsed.bytes), &mut out),
        Err(error) => return error.to_string(),
    }
    String::from_utf8(out).unwrap()
}

#[test]
fn numbers_keep_their_type_and_get_their_shortest_text() {
    for (json, expected) in [
        ("[0,-0,0.0,1.0,1e2,-12]", "[0,-0.0,0.0,1.0,100.0,-12]"),
        (
            "[1e15,1e16,-1.5E+300]",
            "[1000000000000000.0,1e16,-1.5e300]",
        ),
        (
            "[0.00001,0.000001,5e-324,1e-400]",
            "[0.00001,1e-6,5e-324,0.0]",
        ),
        ("999999999999999999", "999999999999999999"),
        ("-9223372036854775808", "-9223372036854775808"),
        ("-9223372036854775809", "-9.223372036854776e18"),
        ("18446744073709551615", "18446744073709551615"),
        ("18446744073709551616", "1.8446744073709552e19"),
    ] {
        assert_eq!(reprinted(json), expected);
    }
}

#[test]
fn integers_of_all_lengths_are_printed_as_they_were_read() {
    for value in (0..10_000_u64).flat_map(|number| [number, number * 10_001, number * 100_000]) {
        assert_eq!(reprinted(&value.to_string()), value.to_string());
    }
}

#[test]
fn strings_are_printed_with_the_fewest_escapes() {
    let json = r#""\u0041\/\"\\\b\f\n\r\t\u0000\u001F\u007f\u00e9\ud83d\ude00""#;
    let expected = "\"A/\\\"\\\\\\b\\f\\n\\r\\t\\u0000\\u001f\u{7f}\u{e9}\u{1f600}\"";
    assert_eq!(reprinted(json), expected);
}

#[test]
fn a_repeated_name_has_its_first_place_and_its_last_value() {
    let json = r#" { "a" : 1, "b" : {"x":1,"x":[]}, "\u0061" : null } "#;
    assert_eq!(reprinted(json), r#"{"a":null,"b":{"x":[]}}"#);
}

#[test]
fn errors_name_the_problem_and_the_last_byte_that_was_read() {
    for (json, problem, column) in [
        ("", "EOF while parsing a value", 0),
        ("trux", "expected ident", 4),
        ("[1 2]", "expected `,` or `]`", 4),
        ("[1,]", "trailing comma", 4),
        ("[", "EOF while parsing a list", 1),
        ("{1:2}", "key must be a string", 2),
        (r#"{"a" 1}"#, "expected `:`", 6),
        (r#"{"a":1"#, "EOF while parsing an object", 6),
        (r#""\u12""#, "EOF while parsing a string", 6),
        (r#""\x""#, "invalid escape", 3),
        (r#""\ud800""#, "unexpected end of hex escape", 8),
        (r#""\udc00""#, "lone leading surrogate in hex escape", 7),
        ("01", "invalid number", 2),
        ("1.a", "invalid number", 3),
        ("1e309", "number out of range", 5),
        ("1 2", "trailing characters", 3),
        (&"[".repeat(100_000), "recursion limit exceeded", 128),
    ] {
        assert_eq!(
            reprinted(json),
            format!("{problem} at line 1 column {column}")
        );
    }
    assert_eq!(reprinted("[\n1,\n?]"), "expected value at line 3 column 1");
}

#[test]
fn every_prefix_of_a_text_is_refused() {
    let json = "{\"\u{e9}\\ud83d\\ude00\":[true,-1.5e+3,null,\"\\u00e9\"]}";
    assert!(parse(json, DEPTH_MAX).is_ok());
    for (end, _) in json.char_indices() {
        assert!(parse(&json[..end], DEPTH_MAX).is_err());
    }
}

#[test]
fn styled_text_is_indented_and_has_a_limit() {
    let parsed = parse(r#"{"a":[1,{}],"b":[]}"#, DEPTH_MAX).unwrap();
    let styled = |limit| {
        let style = Style {
            indent: b"-",
            newline: b"|",
            space: b"_",
        };
        let mut printer = Printer::new(style, limit);
        printer.value(ValueRef::packed(&parsed.bytes));
        printer.finish()
    };
    assert_eq!(
        styled(99).unwrap(),
        br#"{|-"a":_[|--1,|--{}|-],|-"b":_[]|}"#
    );
    assert_eq!(styled(10), None);
}

#[test]
fn every_half_precision_float_has_a_short_number_that_stands_for_it() {
    let values: Vec<f64> = (0..0x8000)
        .filter_map(|bits| Narrow::F16.exact(bits))
        .collect();
    assert_eq!((values.len(), values.last()), (0x7c00, Some(&65_504.0)));
    let short: Vec<f64> = values
        .iter()
        .filter_map(|value| Narrow::F16.shorten(*value))
        .collect();
    assert!(short.len() == values.len() && short.is_sorted_by(|one, next| one < next));
    assert_eq!(Narrow::F16.shorten(0.123_456), Some(0.1235));
    assert_eq!(Narrow::BF16.shorten(-0.123_456), Some(-0.1235));
    assert_eq!(Narrow::F32.shorten(0.123_456_789), Some(0.123_456_79));
    assert_eq!(Narrow::F16.shorten(65_520.0), None);
    assert_eq!(Narrow::F32.shorten(f64::MAX), None);
}
