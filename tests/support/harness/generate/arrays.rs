//! Templates for arrays, which Redis has since 8.8.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::modules::MODULE_TAG;
use super::rows::Family::{Arrays, ModuleExtras};
use super::rows::{Row, valid};

/// ARINFO is left out: it describes the structure. Redis drops the elements behind a hole when it resizes a ring, which Dovetail
/// refuses. So only a ring without holes is compared in all sizes.
#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    valid(Arrays, 8, "ARSET {ar.key} {ar.index} (<{ar.value}>|^({ar.value}))"),
    valid(Arrays, 6, "ARMSET {ar.key} <{ar.index} {ar.value}>"),
    valid(Arrays, 5, "ARINSERT {ar.key} <{ar.value}>"),
    valid(Arrays, 1, "ARRING {ar.key} (1|0|x) <{ar.value}>"),
    valid(Arrays, 3, "ARRING {own.ring} (1|3|20|20|70|5000) <{ar.value}>; ARLASTITEMS {own.ring} 100"),
    valid(ModuleExtras, 2, "ARRING {ar.key} (3|20|70|5000) <{ar.value}>"),
    valid(Arrays, 2, "ARSEEK {ar.key} ({ar.index}|0|18446744073709551615)"),
    valid(Arrays, 3, "ARDEL {ar.key} <{ar.index}>"),
    valid(Arrays, 1, "ARDELRANGE {ar.key} {ar.index} {ar.index} [{ar.index} {ar.index}|1]"),
    valid(Arrays, 3, "(ARGET {ar.key} {ar.index}|ARMGET {ar.key} <{ar.index}>)"),
    valid(Arrays, 2, "ARGETRANGE {ar.key} (0|5|70|x) (0|30|64|1000070)"),
    valid(Arrays, 4, "ARSCAN {ar.key} {ar.index} {ar.index} [LIMIT {small}]"),
    valid(Arrays, 3, "ARLASTITEMS {ar.key} ({small}|100) [REV]"),
    valid(Arrays, 3, "(ARLEN|ARCOUNT|ARNEXT|TYPE|OBJECT ENCODING) {ar.key}"),
    valid(Arrays, 6, "AROP {ar.key} {ar.index} {ar.index} (SUM|SUM|MIN|MAX|AND|OR|XOR|USED|MATCH {ar.value})"),
    valid(
        Arrays,
        6,
        "ARGREP {ar.key} (-|+|{ar.index}) (-|+|{ar.index}) <(EXACT|MATCH) {ar.value}|MATCH (1|e|W)|GLOB (*|w*|*.?|?)|RE {ar.regex}> \
         [AND|OR] [LIMIT {small}] [WITHVALUES] [NOCASE]",
    ),
    valid(Arrays, 1, "(COPY {ar.key} {ar.key} REPLACE|EXPIREAT {ar.key} {future}|UNLINK {ar.key})"),
    valid(Arrays, 1, "EVAL {relay} 1 {KEY.array} (ARINSERT|ARGET|ARLASTITEMS) {KEY.array} 3"),
];

/// Indexes at the borders of slices and of integers, and some that are invalid.
const INDEXES: &str = "4090 4095 4096 8388607 5000000000 9223372036854775807 18446744073709551610 18446744073709551614 +1 007 -1 x";
/// Texts that Redis keeps in different forms.
const VALUES: &str = "0 -0 -0.0 1.0 100.0 2.5 0.1 -3.14 80.19 144.59158325195313 231431630753667.37 1e2 0x10 007 1e-7 12345678.125 2305843009213693951 2305843009213693952 \
    -9223372036854775808 word Word seven_b eight_by 2026-01-02 :";
/// Without anchors: Redis has faults where they meet optional parts.
const REGEX_PARTS: &str =
    r"w W o r d 1 0 - . .* \. \d \w+ | [a-f] [^0-9] [[:alpha:]] [].] (1|2) (or)? x{2} 0{1,} e*";

fn one_of(words: &'static str, rng: &mut SmallRng) -> &'static str {
    let words: Vec<_> = words.split(' ').collect();
    words.choose(rng).copied().unwrap_or_default()
}

/// A word for the slot `ar.name`; `None` if there is no such slot.
pub(super) fn word(name: &str, rng: &mut SmallRng) -> Option<String> {
    Some(match (name, rng.random_range(0..20)) {
        ("key", _) => format!("{MODULE_TAG}array{}", rng.random_range(1..=20)),
        ("index", ..3) => one_of(INDEXES, rng).to_owned(),
        ("index", ..12) => rng.random_range(0..20).to_string(),
        ("index", _) => rng.random_range(0..200).to_string(),
        ("value", 0) => "x".repeat(rng.random_range(120..140)),
        ("value", 1) => String::new(),
        ("value", ..8) => rng.random_range(-50..5000).to_string(),
        ("value", _) => one_of(VALUES, rng).to_owned(),
        ("regex", ..2) => one_of("^w d$ ^[0-9]+$", rng).to_owned(),
        ("regex", number) => (0..=number % 4).map(|_| one_of(REGEX_PARTS, rng)).collect(),
        _ => return None,
    })
}
