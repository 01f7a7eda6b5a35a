//! Tests of the syntax and the results that RFC 9535 defines.

use super::check;

#[test]
fn names_and_indexes_select_one_child() {
    check(
        r#"{"a": [1, 2, 3], "b c": 4, "'\"": 5, "\ud83d\ude00": 6, "": 7, "0": 8}"#,
        r#"
        $.a[0] => [1]
        $.a[-1] => [3]
        $.a[3] => []
        $.a[-4] => []
        $.a.a => []
        $[0] => []
        $['b c'] => [4]
        $['\'"'] => [5]
        $["\uD83D\uDE00"] => [6]
        $[''] => [7]
        $ ['a'] [ 1 ] => [2]"#,
    );
    check(r#"{"\u00e9": 1}"#, "$.\u{e9} => [1]");
}

#[test]
fn slices_and_unions_keep_their_order_and_their_duplicates() {
    check(
        "[0, 1, 2, 3, 4]",
        "
        $[1:3] => [1, 2]
        $[-2:] => [3, 4]
        $[-9:9:2] => [0, 2, 4]
        $[::-1] => [4, 3, 2, 1, 0]
        $[3:0:-2] => [3, 1]
        $[9:-9:-4] => [4, 0]
        $[3:1] => []
        $[1:3:-1] => []
        $[3, 'a', 0:2, 3, ?@ > 3] => [3, 0, 1, 3, 4]",
    );
    let hundred = format!("{:?}", Vec::from_iter(0..100));
    check(&hundred, "$[98:, ::-60, 1::98] => [98, 99, 99, 39, 1, 99]");
    check("[[], {'a': 1}, 2]", "$[*][::-1] => []");
}

#[test]
fn descendants_come_after_the_children_of_their_ancestors() {
    check(
        "{'o': {'a': 1, 'l': [{'a': 2}]}, 'a': 3}",
        "
        $..a => [3, 1, 2]
        $.o..* => [1, [{'a': 2}], {'a': 2}, 2]
        $..[0].a => [2]
        $..[?@ > 1] => [3, 2]",
    );
}

#[test]
fn filters_compare_values_of_the_same_type() {
    check(
        "[1, 1.0, 2, '1', 'b', true, null, [1], {'a': 1}]",
        "
        $[?@ == 1] => [1, 1.0]
        $[?@ < 2] => [1, 1.0]
        $[?@ >= 1e0 && @ != 1] => [2]
        $[?@ > 'a'] => ['b']
        $[?@ > false] => []
        $[?@ <= true] => [true]
        $[?@ == null] => [null]
        $[?@ == $[7]] => [[1]]
        $[?@.a || @ == 2 && @ == 1] => [{'a': 1}]
        $[?(@.a || @ == 2) && !@.a] => [2]
        $[?@[?@ == 1]] => [[1], {'a': 1}]
        $[0][?@ == 1] => []",
    );
}

#[test]
fn a_missing_value_equals_only_another_missing_value() {
    check(
        "[{}, {'a': null}]",
        "
        $[?@.a] => [{'a': null}]
        $[?@.a == null] => [{'a': null}]
        $[?@.a != null] => [{}]
        $[?@.a == @.b] => [{}]
        $[?@.a <= @.b] => [{}]
        $[?@.a < @.b] => []",
    );
}

#[test]
fn containers_are_equal_whatever_the_order_of_their_members() {
    check(
        "[{'a': 1, 'b': [2]}, {'b': [2.0], 'a': 1}, {'a': 1}, {'a': 1, 'c': [2]}, {'a': 1, 'b': [3]}]",
        "$[?@ == $[0]].b => [[2], [2.0]]",
    );
}

#[test]
fn large_integers_are_compared_exactly() {
    check(
        "[9007199254740992, 9007199254740993, 18446744073709551615]",
        "
        $[?@ == 9007199254740992.0] => [9007199254740992]
        $[?@ > 9007199254740992.0] => [9007199254740993, 18446744073709551615]
        $[?@ == 18446744073709551614] => []",
    );
}

#[test]
fn length_count_and_value_describe_their_argument() {
    check(
        r"['\u00e9\u20ac', [1, 2], {'a': 3}, 2]",
        r"
        $[?length(@) == 2] => ['\u00e9\u20ac', [1, 2]]
        $[?length(@) == length(@.none)] => [2]
        $[?count(@.*) == 1] => [{'a': 3}]
        $[?count(@.a) == 1] => [{'a': 3}]
        $[?value(@.*) > 0] => [{'a': 3}]",
    );
}

#[test]
fn match_needs_the_whole_string_and_search_a_part() {
    check(
        r"['ab', 'cab', 'a\r', 'a&', 1]",
        r"
        $[?match(@, 'a.')] => ['ab', 'a&']
        $[?match(@, 'a|ab')] => ['ab']
        $[?search(@, 'a.')] => ['ab', 'cab', 'a&']
        $[?search(@, '[&&.]')] => ['a&']
        $[?search(@, $[0])] => ['ab', 'cab']
        $[?search(@, 1)] => []",
    );
}

#[test]
fn patterns_know_the_general_categories_of_unicode() {
    check(
        r"['A', 'a', '\u0416', '\u4e2d', '7', '\u0663']",
        r"
        $[?match(@, '\\p{Lu}')] => ['A', '\u0416']
        $[?match(@, '\\p{Lo}')] => ['\u4e2d']
        $[?match(@, '\\P{L}')] => ['7', '\u0663']
        $[?match(@, '[^\\p{N}\\p{Lu}]')] => ['a', '\u4e2d']",
    );
}
