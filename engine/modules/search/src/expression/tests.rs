//! Tests of expressions. Unless a table says otherwise, Redis gives the same results.

use super::{Expression, Failure, Value, number_text};
use crate::budget::RowBudget;
use dovetail_command::budget::OverBudget;

/// The result as text. `@n` is 10, `@s` is `Alpha one`, `@big` is long, and all other properties are missing.
fn result(text: &str) -> String {
    fn shown(value: &Value) -> String {
        match value {
            Value::List(items) => format!("{:?}", items.iter().map(shown).collect::<Vec<_>>()),
            Value::Null => "nil".into(),
            _ => String::from_utf8_lossy(&value.to_text()).into(),
        }
    }
    let value = Expression::parse(text.as_bytes()).and_then(|expression| {
        let value = expression.compute(&RowBudget::default(), &mut |at| match &expression
            .properties()[at][..]
        {
            b"n" => Some(Value::Number(10.0)),
            b"s" => Some(Value::text(b"Alpha one")),
            b"big" => Some(Value::text(&vec![b'a'; 3 << 20])),
            _ => None,
        });
        value.map_err(|failure| match failure {
            Failure::Missing => "missing".to_owned(),
            Failure::Error(text) => text,
        })
    });
    value.map_or_else(|error| error, |value| shown(&value))
}

/// Checks each line `expression => result`.
fn check(table: &str) {
    for line in table.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (text, expected) = line.split_once(" =>").unwrap();
        assert_eq!(result(text), expected.trim(), "{text}");
    }
}

#[test]
fn operators_bind_and_convert_as_in_redis() {
    check(
        r#"
        1+2*3 => 7
        2^3^2 => 64
        2*3^2 => 18
        100/2^2 => 25
        7%2^2 => 3
        3^2*2 => 18
        (2*3)^2 => 36
        -2^2 => 4
        10 - 2 + 3 => 11
        -7.5%2 => -1
        1||0&&0 => 1
        0&&0||1 => 1
        (1||0)&&0 => 0
        !0+1 => 0
        !1||1 => 1
        2==2<3 => 1
        0&&@none => 0
        1||@none => 1
        @none>1||0||@n>1 => 1
        1&&@none||1 => 1
        @none||0 => missing
        '5'+1 => 6
        '10'==10 => 1
        '10'<'9' => 1
        '10'<9 => 0
        'a'!=1 => 1
        'a'<1 => Error converting string 'a' to number
        'a'+1 => Could not convert value to a number
        NULL<1 && NULL==NULL && NULL!='' => 1
        @none+1 => missing
        exists(@none)+2*EXISTS(@n) => 2
        'a\'b\n' => a'b\n
        (1 => Syntax error at offset 1 near '1'
        @n@n => Syntax error at offset 2 near 'n'
        upper('a',) => Syntax error at offset 10 near ''a''
        abc => Unknown symbol 'abc'
        foo(1) => Unknown function name 'foo'
        upper() => Invalid arguments for function 'upper'
        "#,
    );
}

#[test]
fn forms_that_redis_refuses_or_has_changed_have_their_usual_meaning() {
    check(
        "
        @n-1 => 9
        -@n => -10
        .5+1e+3 => 1000.5
        1/0 => inf
        0/0 => nan
        1%0 => nan
        case(@n>5, 'many', @none) => many
        upper('\u{e9}') => \u{c9}
        ",
    );
}

#[test]
fn functions_compute_what_redis_computes() {
    check(
        r#"
        floor(log2(9))+abs('-3')+sqrt(16) => 10
        log(0) => -inf
        log('a') => nan
        lower(@s) => alpha one
        upper(1) => nil
        strlen(@n) => Invalid type (1) for argument 0 in function 'strlen'. VALIDATE_ARG__STRING(v, 0) was false.
        startswith(@s,'Al') => 1
        contains('aaabaabaa','aabaa') => 2
        contains('aaa','aa') => 2
        contains('abc','') => 4
        substr(@s,6,-1) => on
        substr(@s,-3,99) => one
        substr(@s,-99,99) =>
        format('%s%% %s',1/3,NULL) => 0.333333333333% (null)
        format('%s') => Not enough arguments for format
        format('%d',1) => Unknown format specifier passed
        split('a, b,,c ') => ["a", "b", "c"]
        split('a:b-c',':-','a') => ["b", "c"]
        to_number('x') => to_number: cannot convert string 'x'
        to_str(10)<'9' => 1
        geodistance('1,2',1,3) => 111226.3
        geodistance('a','1,3') => Invalid geo string
        "#,
    );
}

#[test]
fn dates_are_those_of_c_in_utc() {
    check(
        "
        timefmt(-1) => 1969-12-31T23:59:59Z
        timefmt(1e12) => 33658-09-27T01:46:40Z
        timefmt(1e18) => nil
        timefmt(951782400,'%F %j') => 2000-02-29 060
        timefmt(1609459200,'%G-%V %U %W %-d %^a') => 2020-53 00 00 1 FRI
        timefmt(1700000000,'%c|%r|%D|%q') => Tue Nov 14 22:13:20 2023|10:13:20 PM|11/14/23|%q
        parsetime('2023-11-14T22:13:20Z','%FT%TZ') => 1700000000
        parsetime('14 nov 23 3 PM +0100','%d %b %y %I %p %z') => 1699974000
        parsetime('2023','%Y') => 1672444800
        parsetime('2023-13-01','%F') => nil
        hour(1700000001) => 1699999200
        month(1700000001) => 1698796800
        format('%s %s %s',dayofweek(17e8),dayofyear(17e8),monthofyear(17e8)) => 2 317 10
        day(-1) => nil
        ",
    );
}

#[test]
fn numbers_have_twelve_digits_unless_they_are_integers() {
    let numbers = [
        9e18,
        1e19,
        1_234_567_890_123.5,
        1_234_567.891,
        1e-4,
        1e-5,
        -0.0,
    ];
    let texts = "9000000000000000000 1e+19 1.23456789012e+12 1234567.891 0.0001 1e-05 0";
    assert_eq!(numbers.map(number_text).join(" "), texts);
}

#[test]
fn nesting_and_sizes_are_limited() {
    for opening in ["(1+", "!", "-", "abs("] {
        assert_eq!(
            result(&opening.repeat(1000)),
            "The expression is nested too deeply"
        );
    }
    let chain = format!("{}1{}", "(".repeat(1000), "*1+2)".repeat(1000));
    assert_eq!(result(&chain), "2001");
    assert_eq!(result("((1+2)*3-(4))*2"), "10");
    assert_eq!(result(&["1"; 4000].join("+")), "4000");
    assert_eq!(result(&["1"; 5000].join("+")), "The expression is too long");
    assert_eq!(
        result(&format!(
            "format('{}'{})",
            "%s".repeat(9),
            ",@big".repeat(9)
        )),
        OverBudget::Steps.text()
    );
    assert_eq!(
        result(&["strlen(@big)"; 30].join("+")),
        OverBudget::Steps.text()
    );
}
