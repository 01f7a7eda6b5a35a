//! Tests of paths on owned values. Documents and expected results are written as JSON.

mod extensions;
mod limits;
mod standard;

use super::PathBudget;
use std::ops::ControlFlow;

use super::{Node, ParsedPath, Path, PathError, PathStep, Rules, Value, may_depend_on_rules};

/// Parses JSON, with the parser for the literals of paths.
fn json(text: &str) -> Value {
    let path = format!("$.append({text})");
    let values = Path::parse(&path)
        .unwrap()
        .compute(&Value::Array(Vec::new()), &PathBudget::default());
    values.unwrap().remove(0)
}

/// Returns the values of a path of any kind, and checks that each match is at its location.
fn run(document: &Value, path: &str) -> Result<Vec<Value>, PathError> {
    let path = Path::parse(path)?;
    let mut values = path.compute(document, &PathBudget::default())?;
    if !path.is_computed() {
        path.select_in(document, &PathBudget::default(), &mut |value, location| {
            let mut located = document;
            for &position in location {
                located = located.children().nth(position).unwrap().1;
            }
            assert!(std::ptr::eq(located, value));
            values.push(value.clone());
            ControlFlow::Continue(())
        })?;
    }
    Ok(values)
}

/// Checks each line of `cases`: a path, ` => `, and the array of its values in `document`.
#[track_caller]
fn check(document: &str, cases: &str) {
    let document = json(document);
    for case in cases.trim().lines() {
        let (path, expected) = case.trim_start().split_once(" => ").unwrap();
        assert_eq!(
            run(&document, path).map(Value::Array),
            Ok(json(expected)),
            "{path}"
        );
    }
}

/// Returns the steps of a static path as text, with the positions of indexes in an array of 5.
fn steps(path: &str) -> Option<String> {
    let show = |step| match step {
        PathStep::Name(name) => format!("/{}", String::from_utf8_lossy(name)),
        PathStep::Index(index) => format!("/{:?}", index.position(5)),
    };
    Some(Path::parse(path).unwrap().steps()?.map(show).collect())
}

#[test]
fn common_paths_get_no_syntax_tree() {
    for path in [
        "$",
        ".",
        "a",
        ".a",
        "a.b",
        "$.a.b[3]",
        "$['a b'][\"c\"][-1]",
        "[0].a",
        "$a",
    ] {
        assert!(
            matches!(Path::parse(path).unwrap().parsed, ParsedPath::Plain(_)),
            "{path}"
        );
    }
}

#[test]
fn a_static_path_has_the_same_steps_in_each_spelling() {
    for path in [
        "$.a.b[3]",
        "a.b[-2]",
        ".a['b'][3]",
        r"$['\u0061'] . b.[ 3 ] ",
        "[\"a\"].b[3] ",
    ] {
        assert_eq!(steps(path).unwrap(), "/a/b/Some(3)", "{path}");
    }
    for path in [
        "$.*", "$..a", "$[0,1]", "$[0:1]", "$[?@].a", "$.a + 1", "$.a~",
    ] {
        assert_eq!(steps(path), None, "{path}");
    }
}

#[test]
fn the_start_of_a_path_decides_its_dialect() {
    for path in [
        ".", "a", ".a", "..a", "*", "['$']", "$a", "$ ", " a", "a~", "a[?$.b]",
    ] {
        assert!(Path::parse(path).unwrap().is_legacy(), "{path}");
    }
    for path in [
        "$",
        "$.a",
        "$[0]",
        "$ .a",
        "$..a",
        "length($)",
        "-$.a",
        "2 * $.a",
        ".a.sum()",
    ] {
        assert!(!Path::parse(path).unwrap().is_legacy(), "{path}");
    }
}

#[test]
fn only_a_path_without_segments_is_the_root() {
    let is_root = |path| Path::parse(path).unwrap().is_root();
    assert_eq!(
        ["$", ".", "$.a", "$..*", "$~", "$ "].map(is_root),
        [true, true, false, false, false, false]
    );
}

#[test]
fn the_visitor_can_stop_the_search() {
    let document = json("[[1, 2], [3]]");
    let mut visits = 0;
    let selected =
        Path::parse("$..*")
            .unwrap()
            .select_in(&document, &PathBudget::default(), &mut |_, _| {
                visits += 1;
                ControlFlow::Break(())
            });
    assert_eq!((selected, visits), (Ok(()), 1));
}

#[test]
fn a_computed_path_has_no_locations() {
    let selected = Path::parse("$.a + 1").unwrap().select_in(
        &Value::Null,
        &PathBudget::default(),
        &mut |_, _| ControlFlow::Continue(()),
    );
    assert_eq!(selected, Err(PathError::Computed));
}

#[test]
fn a_syntax_error_names_its_position_and_its_reason() {
    let cases = r#"
        $. => 2: expected a name, '*' or '['
        $...a => 3: expected a name, '*' or '['
        @.a => 0: expected a name, '*' or '['
        $[ => 2: expected a string, an index, a slice, '*' or '?'
        $[(@.length-1)] => 2: expected a string, an index, a slice, '*' or '?'
        $[01] => 3: expected ',' or ']'
        $[-] => 3: expected a digit
        $[0]a => 4: expected '.', '[' or the end of the path
        $.a == 1 => 4: expected '.', '[' or the end of the path
        $['a => 4: expected a closing quote
        $['\a'] => 3: invalid escape
        $['\uD800'] => 9: invalid escape
        $['\uDC00'] => 9: invalid escape
        $[?(@.a] => 7: expected an operator or ')'
        $[?@ =~ /a/] => 8: expected a query, a literal or a function
        $[?@ == 1.] => 10: expected a digit
        $[?length(@)] => 12: expected a comparison
        $[?match(@, 'a') == true] => 19: a condition cannot be used as a value
        $[?match(@)] => 3: wrong number of arguments
        $[?count(1) > 0] => 3: the function needs a query as its argument
        $.a + @.b => 6: '@' is allowed only in a filter
        width($.a) => 0: unknown function"#;
    for case in cases.trim().lines() {
        let (path, expected) = case.trim_start().split_once(" => ").unwrap();
        assert_eq!(
            Path::parse(path).unwrap_err().to_string(),
            format!("Error at position {expected}"),
            "{path}"
        );
    }
}

#[test]
fn no_cut_or_changed_path_panics() {
    let document = json(r#"{"a": [1, "\u00e9", {"b": [2.5, null]}], "b": {"a": "x"}}"#);
    let paths = [
        "$..a[?!(@.b[0] * -2 >= 1e1 || search(@, '[\\\\p{L}\u{e9}]+')) && @ nin [{'a': 1}], 2:0:-1]",
        "concat($['\\uD83D\\uDE00', \"b\"]~.first(), $.\u{e9}.append(1).index(-1))",
    ];
    let mut valid = 0;
    for path in paths {
        for (at, removed) in path.char_indices() {
            let before = &path[..at];
            let after = &path[at + removed.len_utf8()..];
            for inserted in "\u{e9} .()[]{}\\'$@~-0".chars() {
                valid += usize::from(run(&document, &format!("{before}{inserted}{after}")).is_ok());
            }
            valid += usize::from(run(&document, before).is_ok());
        }
    }
    assert!(
        valid > 100,
        "too few of the paths reached the evaluator: {valid}"
    );
}

#[test]
fn patterns_know_unicode_scripts_boundaries_and_flags() {
    check(
        r#"["\u041c\u043e", "\u6771", "pr\u00e8s \u00e9vry", "d\u00e9vry", "oslo", "coco"]"#,
        r"
        $[?@ =~ '\\p{Cyrillic}'] => ['\u041c\u043e']
        $[?search(@, '\\p{Han}')] => ['\u6771']
        $[?@ =~ '\\b\u00e9vry\\b'] => ['pr\u00e8s \u00e9vry']
        $[?@ =~ '^(?i)\u043c\u043e'] => ['\u041c\u043e']
        $[?@ =~ '^[a-z&&[^c]]+$'] => ['oslo']
        $[?@ =~ '(?i)o\u017flo'] => ['oslo']
        $[?match(@, '\\w{5,64}')] => ['d\u00e9vry']",
    );
}

#[test]
fn an_invalid_pattern_is_an_error() {
    for test in [
        "@ =~ '(?=a)'",
        "!(@ =~ '[')",
        "match(@, 'a)(b')",
        r"search(@, '\\P{Xx}')",
    ] {
        let found = run(&json("['a']"), &format!("$[?{test}]"));
        assert_eq!(found, Err(PathError::InvalidPattern), "{test}");
    }
}

/// The matches are those of version 2.8 of the module.
#[test]
fn a_replayed_write_of_redis_selects_what_its_module_has_and_a_difference_is_noticed() {
    let document = json(
        r"{'n': 5, 'b': [true, false], 's': ['a'], 'i': [{'x': 1, 'y': 1}, {'x': 1}, {}],
        'a\\b': 1, 'a\\\\b': 2, '$': {'n': 3}}",
    );
    let select = |path, rules| {
        let path = Path::with_rules(path, rules).unwrap();
        let mut values = Vec::new();
        let selected = path.select_in(&document, &PathBudget::default(), &mut |value, _| {
            values.push(value.clone());
            ControlFlow::Continue(())
        });
        selected.map(|()| (Value::Array(values), path.is_disputed()))
    };

    for (path, matches, is_disputed) in [
        ("$.i[?(@.x==@.y)]", "[{'x': 1, 'y': 1}]", true),
        ("$.i[?(@.x!=@.y)]", "[{'x': 1}, {}]", true),
        ("$.i[?(@.*)]", "[{'x': 1}]", true),
        ("$.i[?(@*)]", "[{'x': 1}]", true),
        (r"$['\u006e']", "[5]", true),
        ("$.i[?(@.*==1)]", "[{'x': 1}]", true),
        ("$.i[?(@>=$.i[1])]", "[]", true),
        ("$.n[?(@>0)]", "[5]", true),
        ("$.b[?(@>false)]", "[true]", true),
        ("$.b[-9,1]", "[true, false]", true),
        ("$[' n']", "[5]", true),
        ("$.s[?(@==' a')]", "['a']", true),
        (r"$['a\\b']", "[2]", true),
        ("$ .n", "[3]", true),
        ("$.i[?(@.x==1)].y", "[1]", false),
        ("$.b[?(@==true)]", "[true]", false),
        ("$.b[-1]", "[false]", false),
    ] {
        let replayed = select(path, Rules::ReplayOfModule);
        assert_eq!(replayed, Ok((json(matches), is_disputed)), "{path}");
        assert!(may_depend_on_rules(path), "{path}");
        let by_rfc = select(path, Rules::Client).unwrap().0;
        assert_eq!(
            select(path, Rules::Replay),
            Ok((by_rfc, is_disputed)),
            "{path}"
        );
    }
    assert_eq!(
        select("$.s[?(@=~'[')]", Rules::Replay),
        Ok((json("[]"), false))
    );
    assert_eq!(select("b[-9]", Rules::Replay), Ok((json("[true]"), true)));
}
