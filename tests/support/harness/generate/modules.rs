//! The keys that hold values of modules, and templates for suggestions and for commands that accept such a key of any type.
//!
//! All these keys have the same hash tag, so a node of a cluster accepts commands with several of them.

use rand::RngExt;
use rand::rngs::SmallRng;

use super::rows::Family::{ModuleExtras, ModuleKeys, Suggestions};
use super::rows::{Row, valid};
use super::vocabulary::Bound;
use super::{arrays, documents, series, vectors};

/// The hash tag with which the names of all keys of modules begin.
pub const MODULE_TAG: &str = "{a}";
/// A script that runs its arguments as a command.
pub const RELAY: &str = "return redis.pcall(unpack(ARGV))";

/// The beginnings of the keys' names. A key usually holds the type that it is named after.
const KINDS: [&str; 9] = [
    "json",
    "bloom",
    "cuckoo",
    "cms",
    "topk",
    "tdigest",
    "series",
    "vectors",
    "suggestions",
];

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    // In Redis equal scores have no fixed order, a small MAX can miss the best, and a removed payload can come back.
    valid(Suggestions, 6, "FT.SUGADD {key.suggestions} ({item} {distinct} [INCR]|x {distinct} PAYLOAD {item})"),
    valid(Suggestions, 3, "FT.SUGGET {key.suggestions} (i|I1|a|x) [WITHSCORES] [WITHPAYLOADS] MAX 1000"),
    valid(Suggestions, 2, "(FT.SUGDEL {key.suggestions} {item}|FT.SUGLEN {key.suggestions})"),
    valid(ModuleExtras, 1, "(FT.SUGADD {key.suggestions} {v} {float} [INCR] [PAYLOAD {v}]|FT.SUGGET {key.suggestions} ({v}|{item}) FUZZY)"),
    valid(ModuleKeys, 3, "(TYPE|OBJECT ENCODING|EXISTS|PERSIST|TTL|GET|LLEN) {key.any}"),
    valid(ModuleKeys, 2, "EXPIREAT {key.any} {future}"),
    valid(ModuleKeys, 2, "(DEL|UNLINK) {key.any}"),
    valid(ModuleKeys, 2, "(RENAME|RENAMENX) ({key.json} {key.json}|{key.bloom} {key.bloom}|{key.topk} {key.topk})"),
    valid(ModuleKeys, 1, "RENAMENX {key.series} {key.series}"),
    // Any key may hold a sketch, which only Dovetail can copy.
    valid(ModuleKeys, 1, "JSON.SET {own.original} $ {json.value}; COPY {own.original} {key.json} [REPLACE]"),
    valid(ModuleKeys, 1, "SCAN 0 COUNT 100000 TYPE (ReJSON-RL|MBbloom--|tsdb-type)"),
    valid(ModuleExtras, 4, "COPY {key.any} {key.any} [DB {gooddb}] [REPLACE]"),
    valid(ModuleExtras, 2, "(COPY {key.series} {key.series} REPLACE|RENAME ({key.any} {key.any}|{key.series} {key.series}))"),
    valid(ModuleExtras, 3, "MOVE ({key.any}|{key.series}) {gooddb}"),
    valid(ModuleExtras, 2, "SELECT (0|0|0|1)"),
    valid(ModuleExtras, 1, "(SWAPDB 0 1|SWAPDB 1 2|SWAPDB 0 1|SWAPDB 1 2|FLUSHDB [ASYNC])"),
    valid(ModuleExtras, 3, "PEXPIRE ({key.any}|{key.series}) (0|1|2)"),
    valid(ModuleExtras, 1, "(SET {key.any} text|SUNIONSTORE {key.any} {own.missing})"),
    valid(ModuleExtras, 2, "(MEMORY USAGE|DUMP|DEBUG OBJECT) {key.any}"),
    valid(ModuleExtras, 2, "EVAL {restore} 2 ({key.any} {key.any}|{key.series} {key.series})"),
];

/// A word for the slot `name`; `None` if there is no such slot.
///
/// `{key.json}` is one of four keys, and `{KEY.json}` is the same one in the whole template. `{own.x}` is a key that
/// only the templates which name it use.
pub(super) fn word(name: &str, rng: &mut SmallRng, bound: &Bound) -> Option<Vec<u8>> {
    let word = match name.split_once('.').unwrap_or((name, "")) {
        ("key", kind) => {
            let kind = if kind == "any" || rng.random_bool(0.01) {
KINDS[rng.random_range(0..KINDS.len())]
} else {
kind
};
            format!("{MODULE_TAG}{kind}{}", rng.random_range(1..=4))
        }
        ("KEY", kind) => format!("{MODULE_TAG}{kind}{}", char::from(bound.digit)),
        ("own", name) => format!("{MODULE_TAG}{name}"),
        ("json", name) => documents::word(name, rng)?,
        ("ar", name) => arrays::word(name, rng)?,
        ("ts", name) => return series::word(name, rng, bound),
        ("vec", name) => return vectors::word(name, rng),
        ("item", _) if rng.random_bool(0.7) => format!("i{}", rng.random_range(0..20)),
        ("item", _) => format!("a longer item {}", rng.random_range(0..500)),
        ("measure", _) if rng.random_bool(0.5) => rng.random_range(-5..60).to_string(),
        ("measure", _) => (f64::from(rng.random_range(-100..10_000)) / 100.0).to_string(),
        ("distinct", _) => rng.random_range(2..1_000_000_000).to_string(),
        ("relay", _) => RELAY.to_owned(),
        ("restore", _) => {
            "return redis.pcall('RESTORE', KEYS[2], 0, redis.call('DUMP', KEYS[1]) or '', 'REPLACE')".to_owned()
        }
        _ => return None,
    };
    Some(word.into_bytes())
}
