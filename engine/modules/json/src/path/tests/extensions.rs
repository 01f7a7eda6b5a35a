//! Tests of the legacy dialect, and of the syntax that Redis accepts beyond RFC 9535.

use super::check;

const SHOP: &str = "{'a': 7, 'f': -2.5, 's': 'ab', 'l': [2, 4, 9], 'e': [], 'o': {'x': 1, 'y': 2},
    'items': [{'n': 1, 'tags': ['a', 'b']}, {'n': 2, 'tags': ['c']}, {'n': 3, 'tags': []}]}";

#[test]
fn a_legacy_path_needs_no_dollar() {
    check(
        "{'a': {'b': [1, 2]}, '$a': 3, 'c~': 4, 'e': []}",
        "
        a.b[1] => [2]
        ['a'].b => [[1, 2]]
        ..b[?@ > 1] => [2]
        $a => [3]
        c~ => [4]
        a.b[-9] => []
        a.b[-9, 1, 9] => [2]
        e[-9] => []",
    );
}

#[test]
fn names_and_filters_may_be_looser_than_in_the_rfc() {
    check(
        "{'1': 1, 'a-b:c/d': 2, 'l': [{'a': 3, 'b': 4}], 'x~': {'~': 5}}",
        "
        $.1 => [1]
        $.a-b:c/d => [2]
        $.x~.~ => [5]
        $. l .[-0].['a'] => [3]
        $.l[?@a == 3].b => [4]
        $.l[?@.* == 4].a => [3]
        $.l[?0].a => [3]
        $.l[?false] => []
        $.l[?@ == {'b': 4, 'a': 0, 'a': 3}].a => [3]",
    );
}

#[test]
fn the_pattern_operator_has_the_syntax_of_rust() {
    check(
        r"['Foo 1', 'M\u00dcLLER', 'a\rb', '\u0663\u00a0', ']']",
        r"
        $[?@ =~ 'o+'] => ['Foo 1']
        $[?@ =~ '(?i)^(?<first>f)(o)'] => ['Foo 1']
        $[?@ =~ '(?i)m\u00fcller'] => ['M\u00dcLLER']
        $[?@ =~ 'a.b'] => ['a\rb']
        $[?@ =~ '^\\w+$'] => ['M\u00dcLLER']
        $[?@ =~ '\\d'] => ['Foo 1', '\u0663\u00a0']
        $[?@ =~ '^\\S\\s$'] => ['\u0663\u00a0']
        $[?@ =~ '[](.[:digit:]]'] => ['Foo 1', ']']",
    );
}

#[test]
fn word_operators_test_membership_and_size() {
    check(
        SHOP,
        "
        $.items[?@.n in [1, 3.0]].n => [1, 3]
        $.items[?@.n in $.o.*].n => [1, 2]
        $.items[?@.n nin $.l].n => [1, 3]
        $.items[?@.n in $.a].n => []
        $.items[?@.tags subsetof ['a', 'c']].n => [2, 3]
        $.items[?anyof(@.tags, ['b', 'c'])].n => [1, 2]
        $.items[?@.tags noneof ['b']].n => [2, 3]
        $.items[?@.n noneof ['b']].n => []
        $.items[?@.tags size 2 || @.tags sizeof 0].n => [1, 3]
        $.items[?@.tags empty false].n => [1, 2]
        $.items[?@.n empty @.none].n => []",
    );
}

#[test]
fn arithmetic_keeps_integers_where_it_can() {
    check(
        SHOP,
        "
        $.a + 2 * 3 => [13]
        ($.a + 2) * 3 => [27]
        $.a - 2 - 1 => [4]
        14 / $.a => [2.0]
        $.a % 4 => [3]
        -$.f => [2.5]
        $.a + $.f => [4.5]
        $.a + 9223372036854775807 => [9223372036854775814]
        $.a * 18446744073709551615 * 2 => [2.5825441703193372e20]
        $.items[?@.n * 2 + 1 == 5].n => [2]",
    );
}

#[test]
fn functions_can_be_called_as_methods() {
    check(
        SHOP,
        "
        length($.l) => [3]
        $.l.length() => [3]
        $.f.abs().floor() => [2]
        ceiling($.f) => [-2]
        $.l.sum() => [15]
        $.items[*].n.sum() => [6]
        $.l.max() - $.l.min() => [7]
        $.l.avg() => [5.0]
        $.o.*.stddev() => [0.5]
        $.l.first() => [2]
        $.items[*].tags.last() => [[]]
        $.l.index(-2) => [4]
        $.l.append($.o, 'x') => [2, 4, 9, {'x': 1, 'y': 2}, 'x']
        concat($.s, '-', $..tags[*]) => ['ab-abc']
        $.o~ => ['x', 'y']
        $.o.keys().length() => [2]
        $.s.match('a.') => [true]",
    );
}

#[test]
fn a_wrong_operand_yields_no_value() {
    check(
        SHOP,
        "
        $.s + 1 => []
        $.none + 1 => []
        $.l[*] + 1 => []
        $.a / 0 => []
        $.a % 0 => []
        $.a * 1e308 => []
        $.a.length() => []
        $.e.sum() => []
        $.*.max() => []
        $.o.first() => []
        $.l.index(3) => []
        $.a.append(1) => []
        concat($.s, $.a) => []
        concat($.s, $.none) => []
        $.l~ => []",
    );
}
