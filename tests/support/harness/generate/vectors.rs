//! Templates for vector sets.

use rand::RngExt;
use rand::rngs::SmallRng;

use super::rows::Family::{ModuleExtras, Vectors};
use super::rows::{Row, valid};
use super::vocabulary::one;

/// The sets of [`Vectors`] are so small that a search finds the exact result, whatever links a server has chosen. Binary
/// vectors have many equal scores, whose order is not defined, so only Dovetail searches them. Redis miscounts the
/// attributes of a new element if they are empty or come with CAS.
#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    valid(Vectors, 14, "VADD {key.vectors} FP32 {vec.blob} {vec.name} [Q8] [EF 50] [SETATTR {vec.attributes}]"),
    valid(Vectors, 2, "VADD {key.vectors} VALUES 6 {vec.x} {vec.x} {vec.x} {vec.x} {vec.x} {vec.x} {vec.name} [M 16]"),
    valid(Vectors, 3, "VADD {own.floats} FP32 {vec.blob} {vec.name} NOQUANT M 8 [SETATTR {vec.attributes}]"),
    valid(Vectors, 2, "VADD {own.bits} FP32 {vec.blob} {vec.name} BIN"),
    valid(Vectors, 2, "VADD {own.reduced} REDUCE 5 FP32 {vec.blob} {vec.name}"),
    valid(
        Vectors,
        2,
        "VADD {KEY.vectors} FP32 {vec.blob} e0; VADD {KEY.vectors} \
         (FP32 {vec.blob} e0 (BIN|M 8|M 3|EF 0|FOO)|VALUES 2 1 (2|x) e0|REDUCE (0|2) FP32 {vec.blob} e0)",
    ),
    valid(Vectors, 5, "VREM ({key.vectors}|{vec.key}) {vec.name}"),
    valid(Vectors, 3, "VSETATTR {vec.key} {vec.name} ({vec.attributes}|{vec.attributes}|{vec.empty})"),
    valid(Vectors, 3, "(VGETATTR|VISMEMBER) {vec.key} {vec.name}"),
    valid(Vectors, 3, "(VCARD|VDIM|VINFO) {vec.key}"),
    valid(Vectors, 4, "VEMB {vec.key} {vec.name} [RAW]"),
    valid(
        Vectors,
        12,
        "VSIM ({key.vectors}|{key.vectors}|{own.floats}|{own.reduced}) (ELE {vec.name}|FP32 {vec.blob}) [WITHSCORES] \
         [WITHATTRIBS] [COUNT (1|3|50)] [EPSILON (0.2|0.5)] [EF 30] [FILTER {vec.filter} [FILTER-EF 500]] [TRUTH] [NOTHREAD]",
    ),
    valid(Vectors, 1, "VSIM {vec.key} (VALUES 2 1 2|FP32 abc|FP32 {vec.blob} (COUNT 0|EF x|EPSILON 0|FILTER-EF 0|FILTER 1+|FOO))"),
    valid(Vectors, 1, "DEL {key.vectors}"),
    valid(Vectors, 1, "EVAL {relay} 1 {KEY.vectors} (VADD {KEY.vectors} FP32 {vec.blob}|VREM {KEY.vectors}|VSIM {KEY.vectors} ELE) {vec.name}"),
    valid(ModuleExtras, 4, "VADD {own.narrow} VALUES 2 ({float}|{measure}) {measure} {item} M 4 EF (1|8) [CAS] [SETATTR {v}]"),
    valid(ModuleExtras, 2, "VREM {own.narrow} {item}"),
    valid(ModuleExtras, 1, "VSIM ({own.narrow}|{own.bits}) (ELE ({item}|{vec.name})|VALUES 2 {float} 1) [COUNT {int}] [FILTER {v}]"),
    valid(ModuleExtras, 1, "(VLINKS {vec.key} {vec.name} [WITHSCORES]|VRANDMEMBER {vec.key} [{small}]|VRANGE {vec.key} - + [{int}])"),
];

#[rustfmt::skip]
const ATTRIBUTES: &[&str] = &[
    "no JSON", r#"{"year":1950}"#, r#"{"year":1984,"genre":"drama","tags":["a",1]}"#, r#"{"genre":"5","year":"2001"}"#,
    r#"{ "cast": {"year": 1}, "year": 2.01e3, "tags": [], "genre": null, "seen": true }"#, r#"{"seen":false,"genre":"a\"b"}"#,
];

/// No filter has an `or` of different attributes, or compares a text with 0: there Redis omits or invents matches.
#[rustfmt::skip]
const FILTERS: &[&str] = &[
    "1", ".year", ".year > 1960", ".year % 2 == 0 and not .seen", ".year - 2 ** 3 * 2 <= 1968", ".genre == 'drama' || .genre == 5",
    ".genre in ['drama', 5]", "'a' in .genre", "'a' in .tags", ".genre != null", "!(.genre == 5)", ".seen", ".cast", ".tags",
];

/// A word for the slot `vec.name`; `None` if there is no such slot.
pub(super) fn word(name: &str, rng: &mut SmallRng) -> Option<Vec<u8>> {
    let mut component = || rng.random_range(-10.0..10.0_f32);
    Some(match name {
        "x" => component().to_string().into(),
        "blob" => (0..6).flat_map(|_| component().to_le_bytes()).collect(),
        "name" => format!("e{}", rng.random_range(0..10)).into(),
        "key" => {
            let keys = [
                "vectors1", "vectors2", "vectors3", "floats", "bits", "reduced",
            ];
            [super::MODULE_TAG.into(), one(rng, &keys)].concat()
        }
        "attributes" => one(rng, ATTRIBUTES),
        "empty" => Vec::new(),
        "filter" => one(rng, FILTERS),
        _ => return None,
    })
}
