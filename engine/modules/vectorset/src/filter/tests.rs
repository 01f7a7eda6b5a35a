//! Filters accept what they accept in Redis 8.6, except where a test says otherwise.

use super::*;
use dovetail_command::budget::{Budget, Limits};

const ATTRIBUTES: &str = r#"{"n":5,"z":0,"s":"abc","e":"","f":"5","g":"5x","t":true,"u":false,"l":[1,"x",2.5],
    "nil":null,"o":{"n":"}"},"ll":[[1],[]],"el":[],"a-b":7,"q":"a\"\\\n","lb":[true,null],"last":-2}"#;

fn matches(filter: &str, attributes: &str) -> bool {
    let expression = Expression::parse(filter.as_bytes()).expect(filter);
    expression
        .matcher(&Budget::new(Limits::NONE))
        .matches(attributes.as_bytes())
}

/// Asserts that each of the filters, which semicolons separate, has the result `expected`.
fn assert_all(expected: bool, filters: &str) {
    for filter in filters.split(';') {
        assert_eq!(matches(filter, ATTRIBUTES), expected, "{filter}");
    }
}

#[test]
fn operators_bind_as_in_redis() {
    assert_all(
        true,
        "2**3**2==512; -2**2==4; 2**-1==0.5; 1+2*3==7; (1+2)*3==9; 8-2-1==5; 2--1==3; (5)-1==4; -7%4==-3",
    );
    assert_all(
        true,
        "1 or 0 and 0; 0||1; 1&&!0; !1+1; !1**0; 2*!0==2; 2==2<2; 2==2 in [1]; 1+1 in [2]; not(0); 1and 1",
    );
    assert_all(
        true,
        ".n -1==4; 1/0>1; 0/0; 2>=2; 2<=2; 1!=2; (5 and 7)==1; 1e2==100",
    );
    assert_all(false, "3>2>1; !2==1; 0/0==0/0; 1==2 in [2]; (1 or 0) and 0");
}

#[test]
fn any_value_is_a_truth_but_only_numerals_are_numbers() {
    assert_all(
        true,
        ".n; .s; .t; .l; .el; .ll; '0'; []; !.nil; !.e; .a-b==7; .last==-2; .nil==null; .n!=null",
    );
    assert_all(
        true,
        ".f==5; .s!=0; ' 5'==5; '0x10'==16; '10'>'9'; .s=='abc'; .f+1==6",
    );
    assert_all(
        false,
        ".z; .e; .u; .nil; .nil==0; .e==null; .g==5; '5'=='5.0'; '5 '==5; .s=='ABC'",
    );
    assert_all(
        false,
        ".g==0; .s==0; .e==0; .l==0; .l=='y'; .s in [0]; 0 in ['a']",
    );
    assert_all(false, "null<1; .s<1; !(.s<1); .s+1==1; .s+1!=1");
}

#[test]
fn texts_that_are_no_numbers_are_ordered_by_their_bytes() {
    assert_all(
        true,
        "'a'<'b'; '2024-05-01'>'2024-01-31'; .s>='abc'; .s<='abc'; .e<'a'",
    );
    assert_all(false, "'b'<='a'; '2024-05-01'<='2024-01-31'; .s>'abc'");
}

#[test]
fn a_text_with_an_escaped_quote_or_a_character_code_has_the_escape_sequences_of_json() {
    assert_all(
        true,
        r#".q=="a\"\\\n"; .q in ["a\"\\\n"]; 'a\'b'=="a'b"; '\u0061bc'==.s"#,
    );
    assert!(matches(
        r".path=='C:\users\temp'",
        r#"{"path":"C:\\users\\temp"}"#
    ));
}

#[test]
fn a_path_is_found_whether_an_encoder_has_quoted_it_or_not() {
    let attributes = r#"{"path":"C:\\new","note":"a\nb","twice":"C:\\\\new"}"#;
    for filter in [
        r#".path=="C:\\new""#,
        r#".path=="C:\new""#,
        r#".path in ["C:\\new"]"#,
        r#".note=="a\nb""#,
        r#".note in ["a\nb"]"#,
        r#""\n" in .note"#,
        r#".twice!="C:\\new""#,
        r".twice=='C:\\new'",
        r".note!='a\nb'",
    ] {
        assert!(matches(filter, attributes), "{filter}");
    }
}

#[test]
fn in_finds_items_and_parts_of_texts() {
    assert_all(
        true,
        r#"1 in .l; '1' in .l; 2.5 in .l; null in .lb; 'b' in .s; '' in .e; .f in [4, 5,]; '"' in .q; -1 in [-1]"#,
    );
    assert_all(
        false,
        r#"2 in .l; 1 in .ll; 5 in .f; 5 in 5; 1 in []; null in [0]"#,
    );
}

#[test]
fn a_missing_attribute_is_unknown_and_matters_only_if_the_rest_does_not_decide() {
    assert_all(
        true,
        "1 or .missing; .missing==1 or .n==5; not (.missing and 0); .o or .t",
    );
    assert_all(
        false,
        "0 or .missing; not (0 or .missing); 1 and .missing; not (1 and .missing)",
    );
    assert_all(
        false,
        "not .missing; .missing!=1; not (.missing in [1]); .o; !.o; .n-1==4; .",
    );
}

#[test]
fn attributes_are_read_up_to_the_wanted_one() {
    let valid = r#" { "a" : 1 } ;{"a":1;{"a":1} x;{"a":1,"a":0};{"b":[1,[2,"]"]],"a":1};{"a":+1};{"a":[[1],1]}"#;
    for attributes in valid.split(';') {
        assert!(matches(".a", attributes), "{attributes}");
    }
    let invalid = r#"x;[{"a":1}];{a:1};{"b":foo,"a":1};{"b":1 "a":1};{"b":,"a":1};{"b":[},"a":1};{"a":truex};{"a":1-};
        {"a":"x;{"a":"\;{"a":[1,]};{"a":[1 2]};{"a":[1};{"a":[[1,]]};{"a":[1,{}]};{"a":"#;
    for attributes in invalid.split(';') {
        assert!(!matches(".a or !.a", attributes), "{attributes}");
    }
}

#[test]
fn syntax_errors_name_the_place_that_redis_names() {
    let near = |filter: &'static str| match Expression::parse(filter.as_bytes()) {
        Err(Invalid::Near(text)) => std::str::from_utf8(text).unwrap(),
        other => panic!("{filter}: {other:?}"),
    };
    for filter in ";.y >;.a.b;true;1 2;(1;1);();- 1;+1;1.2.3;'a;1 in [1;1 ! 0;1 +* 2".split(';') {
        assert_eq!(near(filter), filter);
    }
    let filters = [
        "1 = 1",
        "1 @ 2",
        "1 + foo bar",
        "0x10",
        "1 in [1 2]",
        "1 in [[1]]",
        "1,2",
    ];
    assert_eq!(
        filters.map(near),
        [" 1", "@ 2", " bar", "10", "2]", "[1]]", ",2"]
    );
}

#[test]
fn some_filters_work_that_redis_refuses_or_gets_wrong() {
    assert_all(true, "(.nil==null); null==null; !!1; 1e-2==0.01");
    assert!(matches(
        ".a=='\u{e9}\u{1f600}\u{8}ud83d'",
        r#"{"\u0061":"\u00e9\ud83d\ude00\b\ud83d"}"#
    ));
}

#[test]
fn depth_needs_no_stack_and_length_is_limited() {
    let nested = |depth| format!("{}.a{}", "(!".repeat(depth), ")".repeat(depth));
    let array = format!(r#"{{"a":{}{}}}"#, "[".repeat(100_000), "]".repeat(100_000));
    assert!(matches(&nested(30_000), &array));
    for filter in [nested(40_000), format!("[{}]", "1,".repeat(100_000))] {
        assert_eq!(
            Expression::parse(filter.as_bytes()).unwrap_err(),
            Invalid::TooLong
        );
    }
}

#[test]
fn only_a_long_filter_uses_up_its_work() {
    for (filter, is_too_long) in [
        (format!("1 in [{}1]", "2,".repeat(2000)), false),
        (format!("{}1", "0 or ".repeat(10)), false),
        (format!("{}1", "0 or ".repeat(666)), true),
    ] {
        let expression = Expression::parse(filter.as_bytes()).unwrap();
        let mut matcher = expression.matcher(&Budget::new(Limits::NONE));
        matcher.work = Work(100_000);
        let found = (0..1000).filter(|_| matcher.matches(b"{}")).count();
        assert_eq!(
            (found, matcher.is_exhausted()),
            (if is_too_long { 3 } else { 1000 }, is_too_long)
        );
    }
}

#[test]
fn a_list_has_a_value_if_one_of_its_items_equals_it() {
    let items = ["3", "-0", "'7'", "'b'", "-2.5", "'a'", "'3.0'"];
    for value in items
        .into_iter()
        .chain(["0", "7", "'3'", "'c'", "null", "4", "(0/0)", ".a"])
    {
        for len in 1..=items.len() {
            let is_equal = |item| matches(&format!("{value} == {item}"), r#"{"a":"\u0062"}"#);
            let filter = format!("{value} in [{}]", items[..len].join(","));
            let expected = items[..len].iter().any(is_equal);
            assert_eq!(matches(&filter, r#"{"a":"\u0062"}"#), expected, "{filter}");
        }
    }
}
