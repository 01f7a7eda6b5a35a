//! Templates for JSON documents, and the documents and paths that fill their slots.
//!
//! The order of the names of an object differs between servers after a name was removed. So the rows of
//! [`Json`] that remove a name also delete the key afterwards.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::rows::Family::{Json, ModuleExtras};
use super::rows::{Row, valid};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    valid(Json, 14, "JSON.SET {key.json} ($|.) {json.object} [NX|XX]"),
    valid(Json, 2, "JSON.SET {key.json} $ ({json.value}|{json.large})"),
    valid(Json, 10, "JSON.SET {key.json} {json.path} {json.value} [NX|XX]"),
    valid(Json, 1, "JSON.SET {key.json} ($|$.a) ({json.invalid}|1 NX XX|1 FOO)"),
    valid(Json, 2, "JSON.MSET <{key.json} $ {json.object}>"),
    valid(Json, 2, "DEL {KEY.json}; JSON.SET {KEY.json} $ {json.object}; JSON.MSET {KEY.json} ($.a|$.new) {json.value} [{KEY.json} $.s 1]"),
    valid(Json, 12, "JSON.GET {key.json} [{json.path}|{json.deep}]"),
    valid(Json, 2, "JSON.GET {key.json} <{json.path}>"),
    valid(Json, 2, "JSON.GET {key.json} [INDENT __] [NEWLINE /] [SPACE _] [NOESCAPE] {json.path}"),
    valid(Json, 2, "JSON.GET {key.json} FORMAT (EXPAND|EXPAND1|STRING|FOO) {json.path}"),
    valid(Json, 3, "JSON.MGET <{key.json}> ({json.path}|{json.deep})"),
    valid(Json, 10, "(JSON.TYPE|JSON.STRLEN|JSON.ARRLEN|JSON.OBJLEN|JSON.OBJKEYS|JSON.RESP) {key.json} [{json.path}|{json.deep}]"),
    valid(Json, 5, "JSON.NUMINCRBY {key.json} ({json.path}|$.a|.f|$..a) (1|-7|0|0.5|1e2|x)"),
    valid(Json, 2, "JSON.NUMMULTBY {key.json} ({json.path}|$.a|.f) (2|-1|0|0.5)"),
    valid(Json, 1, "JSON.NUMPOWBY {key.json} ($.a|.f) (0|1)"),
    valid(Json, 4, "JSON.STRAPPEND {key.json} [{json.path}|$.s|.s|$..s] ({json.string}|{json.string}|1)"),
    valid(Json, 3, "JSON.TOGGLE {key.json} ({json.path}|$.b|.b|$..b)"),
    valid(Json, 5, "JSON.ARRAPPEND {key.json} ({json.path}|$.l|.l) <{json.value}>"),
    valid(Json, 3, "JSON.ARRINSERT {key.json} ($.l|.l|$.o.l|$.a) (0|1|-1|3|-4|99|x) <{json.value}>"),
    valid(Json, 4, "JSON.ARRINDEX {key.json} ({json.path}|$.l|.l) (1|2|1.0|null|true|{json.value}) [{small} [{small}]]"),
    valid(Json, 4, "JSON.ARRPOP {key.json} [({json.path}|$.l|.l) [{small}]]"),
    valid(Json, 3, "JSON.ARRTRIM {key.json} ({json.path}|$.l|.l) (0|1|2|-2|9) (0|1|3|-1|-3|99)"),
    valid(Json, 3, "JSON.CLEAR {key.json} ({json.path}|{json.deep})"),
    valid(Json, 1, "(JSON.DEL|JSON.FORGET) {key.json} [$|.]"),
    valid(
        Json,
        4,
        "JSON.SET {KEY.json} $ {json.object}; (JSON.DEL|JSON.FORGET) {KEY.json} {json.part}; JSON.GET {KEY.json}; DEL {KEY.json}",
    ),
    valid(
        Json,
        4,
        "JSON.SET {KEY.json} $ {json.object}; JSON.MERGE {KEY.json} ($|$.o|.o|$.new|$.l|$.zz.a) ({json.object}|{json.value}); \
         JSON.GET {KEY.json}; DEL {KEY.json}",
    ),
    valid(
        Json,
        5,
        "JSON.SET {KEY.json} $ {json.object}; JSON.SET {KEY.json} $.l {json.array}; ((JSON.GET|JSON.TYPE|JSON.DEL|JSON.CLEAR) {KEY.json} \
         {json.filter}|(JSON.SET|JSON.NUMINCRBY) {KEY.json} {json.filter} 4); JSON.GET {KEY.json}; DEL {KEY.json}",
    ),
    valid(Json, 1, "EVAL {relay} 1 {KEY.json} (JSON.GET|JSON.TYPE|JSON.RESP|JSON.ARRPOP|JSON.TOGGLE) {KEY.json} {json.path}"),
    valid(ModuleExtras, 6, "JSON.DEL {key.json} ({json.path}|{json.deep}|{json.standard})"),
    valid(ModuleExtras, 5, "JSON.MERGE {key.json} ({json.path}|{json.deep}) ({json.object}|{json.value})"),
    valid(ModuleExtras, 4, "JSON.SET {key.json} ({json.deep}|{json.standard}) ({json.value}|{json.nested})"),
    valid(ModuleExtras, 2, "JSON.SET {key.json} ($|$.o|$.new) ({json.large}|{json.nested}) [FPHA (FP16|BF16|FP32|FP64)]"),
    valid(ModuleExtras, 3, "JSON.MSET <{key.json} ($|{json.path}|{json.deep}) {json.value}>"),
    valid(ModuleExtras, 3, "JSON.GET {key.json} <{json.standard}>"),
    valid(ModuleExtras, 3, "(JSON.NUMINCRBY|JSON.NUMMULTBY|JSON.NUMPOWBY) {key.json} ({json.deep}|{json.standard}) ({int}|{float})"),
    valid(ModuleExtras, 2, "JSON.ARRAPPEND {key.json} ({json.deep}|{json.standard}) <({json.value}|{json.nested})>"),
    valid(ModuleExtras, 2, "JSON.ARRINSERT {key.json} ({json.path}|{json.deep}|{json.standard}) ({small}|0|-1) <{json.value}>"),
    valid(ModuleExtras, 2, "JSON.ARRTRIM {key.json} ({json.deep}|{json.standard}) {small} {small}"),
    valid(ModuleExtras, 2, "JSON.ARRPOP {key.json} ({json.deep}|{json.standard}) [{int}]"),
    valid(ModuleExtras, 2, "(JSON.TOGGLE|JSON.CLEAR) {key.json} {json.standard}"),
    valid(ModuleExtras, 1, "JSON.STRAPPEND {key.json} {json.standard} {json.string}"),
    valid(ModuleExtras, 1, "JSON.DEBUG MEMORY {key.json} [{json.path}]"),
];

/// Paths of both dialects whose matches never contain each other.
#[rustfmt::skip]
const PATHS: &[&str] = &[
    "$", ".", "$.a", ".a", "a", "$.f", ".f", "$.s", ".s", "$.b", "b", "$.n", "$.o", ".o", "$.l", ".l", "$.o.a", ".o.a", "o.l",
    "$.o.l", "$.o.o.s", "$.l[0]", ".l[1]", "$.l[-1]", "$.l[2].a", "$['a']", "[\"s\"]", "$.new", ".new", "$.o.new", "$.zz.a",
    ".zz.a", "$.*", "$.o.*", "$.l[*]", "$.l[0:2]", "$.l[1:]", "$.l[::2]", "$.l[0,2]", "$['a','l']", "$.l[*].a", "$[0]",
];

/// Paths with filters. Redis's module differs from RFC 9535 if `$.l` is no array.
#[rustfmt::skip]
const FILTERS: &[&str] = &[
    "$.l[?(@.a>1)]", "$.l[?(@>1&&@<100)]", "$.l[?(@.b==true||@.s=='foo')].a", "$.l[?(@.s=~'^f')]", "$.l[?(@.f)].id", "$.l[?(@.a<$.id)]",
];

/// Paths whose matches may contain each other.
const DEEP_PATHS: &[&str] = &[
    "$..a", "..a", "$..l", "$..o", "$..s", "$..*", "$..l[0]", "$.o..f",
];

/// Paths that match neither the root nor all of its names.
#[rustfmt::skip]
const PARTS: &[&str] = &[
    "$.a", ".s", "$.o.a", "$.l[0]", "$.l[-1]", "$.l[*]", "$.l[0,2]", "$.l[1:]", "$.o.*", "$..a", "..l", "$.zz",
];

/// Paths that RFC 9535 allows and older modules refuse or answer differently, and paths that match a value twice.
#[rustfmt::skip]
const STANDARD_PATHS: &[&str] = &[
    "$.l[::-1]", "$.l[-9]", "$.l[0,0,-1]", "$['l','l']", "$['a','a','s','s','b','b']", "$..[0,'a']", "$..[?!@.a]", "$..[*,*]",
    "$..[?length(@)>1]", "$[?count(@.*)>2]", "$..[?match(@,'f.*')]", "$..[?@.a==$.a]", "$..o..*", "$..[-1:]", "$[",
];

#[rustfmt::skip]
const STRINGS: &[&str] = &[
    r#""foo""#, r#""""#, r#""two words""#, "\"caf\u{e9}\"", r#""\u00e9\ud83d\ude00""#, r#""a\"b\\c\/\n\u0001""#, r#""12""#,
    r#""a text that is longer than the texts that fit into a few bytes of a node""#,
];

/// Their sums and products have few digits, so that all servers read and print them alike.
#[rustfmt::skip]
const FLOATS: &[&str] = &["1.5", "-0.25", "1.0", "0.0", "1e2", "2.5E-1", "1024.125", "-0.0"];

const INVALID: &[&str] = &[
    "", "{", "[1,]", "{a:1}", "'a'", "nul", "1e309", "\"\\x\"", "{\"a\":1",
];

/// A word for the slot `json.name`; `None` if there is no such slot.
pub(super) fn word(name: &str, rng: &mut SmallRng) -> Option<String> {
    Some(match name {
        "path" => one(rng, PATHS),
        "deep" => one(rng, DEEP_PATHS),
        "filter" => one(rng, FILTERS),
        "array" => value_of_kind(b'l', rng, 2),
        "part" => one(rng, PARTS),
        "standard" => one(rng, STANDARD_PATHS),
        "string" => one(rng, STRINGS),
        "invalid" => one(rng, INVALID),
        "value" => value(rng, 1),
        "object" => object(rng, 2),
        "large" => {
            let objects: Vec<_> = (0..rng.random_range(20..200))
                .map(|_| object(rng, 1))
                .collect();
            format!(r#"{{"id":0,"a":1,"s":"x","l":[{}]}}"#, objects.join(","))
        }
        "nested" => {
            let levels = rng.random_range(60..=64);
            r#"{"x":["#.repeat(levels) + &"]}".repeat(levels)
        }
        _ => return None,
    })
}

fn one(rng: &mut SmallRng, words: &[&str]) -> String {
    words.choose(rng).copied().unwrap_or_default().to_owned()
}

/// An object whose names usually tell the types of their values. No path of [`PARTS`] removes its name `id`.
fn object(rng: &mut SmallRng, depth: u32) -> String {
    let mut names = *b"afsbnol";
    names.shuffle(rng);
    let mut text = r#"{"id":7"#.to_owned();
    for name in &names[..rng.random_range(2..=names.len())] {
        let value = if rng.random_bool(0.1) {
            value(rng, depth.saturating_sub(1))
        } else {
            value_of_kind(*name, rng, depth)
        };
        text += &format!(r#","{}":{value}"#, char::from(*name));
    }
    text + "}"
}

fn value(rng: &mut SmallRng, depth: u32) -> String {
    let kinds = b"aafsbnool";
    value_of_kind(kinds[rng.random_range(0..kinds.len())], rng, depth)
}

/// A value of the kind that the name `kind` usually has in an object.
fn value_of_kind(kind: u8, rng: &mut SmallRng, depth: u32) -> String {
    match (kind, depth) {
        (b'a', _) => one(
            rng,
            &["0", "1", "2", "3", "-5", "200", "70000", "5000000000"],
        ),
        (b'f', _) => one(rng, FLOATS),
        (b's', _) => one(rng, STRINGS),
        (b'b', _) => rng.random_bool(0.5).to_string(),
        (b'o', 0) => "{}".to_owned(),
        (b'l', 0) => "[]".to_owned(),
        (b'o', _) => object(rng, depth - 1),
        (b'l', _) => {
            let values: Vec<_> = (0..rng.random_range(0..6))
                .map(|_| value(rng, depth - 1))
                .collect();
            format!("[{}]", values.join(", "))
        }
        _ => "null".to_owned(),
    }
}
