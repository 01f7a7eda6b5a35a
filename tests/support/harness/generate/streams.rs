//! Templates for streams, and the words for their slots.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::rows::Family::Streams;
use super::rows::{Row, anywhere, valid};

/// Templates for streams. No id comes from the clock, so the two servers have the same entries.
pub(super) const ROWS: &[Row] = &[
    valid(Streams, 24, "XADD {x} {nextid} <{xf} {e}>"),
    valid(Streams, 3, "XADD {x} {nextid} ^({xf} {e})"),
    anywhere(
        Streams,
        12,
        "XADD {x} [NOMKSTREAM] [MAXLEN [=|~] {small}|MINID [=|~] {xid}] ({nextid}|{xid}) <{xf} {e}>",
    ),
    anywhere(Streams, 5, "XDEL {x} <{xid}>"),
    anywhere(Streams, 4, "XTRIM {x} MAXLEN [=|~] {small} [LIMIT {small}]"),
    anywhere(Streams, 4, "XTRIM {x} MINID [=|~] {xid} [LIMIT {small}]"),
    anywhere(Streams, 2, "XLEN {x}"),
    anywhere(Streams, 8, "XRANGE {x} {xbound} {xbound} [COUNT {small}]"),
    anywhere(
        Streams,
        8,
        "XREVRANGE {x} {xbound} {xbound} [COUNT {small}]",
    ),
    anywhere(Streams, 6, "XREAD [COUNT {small}] STREAMS {x} ({xid}|$)"),
    anywhere(
        Streams,
        3,
        "XREAD [COUNT {small}] STREAMS {x} {x} {xid} {xid}",
    ),
    anywhere(Streams, 6, "XINFO STREAM {x}"),
    anywhere(Streams, 1, "XSETID {x} 99-7"),
    anywhere(Streams, 1, "DEL {x}"),
    anywhere(Streams, 1, "COPY {x} {x} [REPLACE]"),
    anywhere(Streams, 1, "TYPE {x}"),
    valid(Streams, 1, "SET {x} {v}"),
    anywhere(
        Streams,
        5,
        "XGROUP CREATE {x} {g} ({xid}|0|0|$) [MKSTREAM] [ENTRIESREAD {small}]",
    ),
    anywhere(
        Streams,
        2,
        "XGROUP SETID {x} {g} ({xid}|$) [ENTRIESREAD {small}]",
    ),
    anywhere(Streams, 1, "XGROUP DESTROY {x} {g}"),
    anywhere(Streams, 1, "XGROUP DELCONSUMER {x} {g} {c}"),
    anywhere(
        Streams,
        14,
        "XREADGROUP GROUP {g} {c} [COUNT {small}] [NOACK] STREAMS {x} {new}",
    ),
    anywhere(
        Streams,
        6,
        "XREADGROUP GROUP {g} {c} [COUNT {small}] STREAMS {x} ({xid}|0)",
    ),
    anywhere(
        Streams,
        2,
        "XREADGROUP GROUP {g} {c} STREAMS {x} {x} {new} ({xid}|{new})",
    ),
    anywhere(Streams, 6, "XACK {x} {g} <{xid}>"),
    anywhere(Streams, 6, "XPENDING {x} {g}"),
    anywhere(
        Streams,
        6,
        "XPENDING {x} {g} [IDLE 0] {xbound} {xbound} {small} [{c}]",
    ),
    anywhere(
        Streams,
        6,
        "XCLAIM {x} {g} {c} 0 <{xid}> [FORCE] [JUSTID] [RETRYCOUNT {small}] [LASTID {xid}]",
    ),
    anywhere(
        Streams,
        5,
        "XAUTOCLAIM {x} {g} {c} 0 ({xid}|0) [COUNT {small}] [JUSTID]",
    ),
];

const ODD_IDS: &[&str] = &[
    "0",
    "0-0",
    "0-1",
    "01-01",
    "+3-1",
    "5",
    "99",
    "18446744073709551615-18446744073709551615",
    "18446744073709551616-1",
    "-1",
    "1-",
    "-",
    "a",
    "",
    "1-1-1",
];

/// A word for the slot `name`; `None` if that is not a slot for streams.
pub(super) fn word(name: &str, rng: &mut SmallRng) -> Option<Vec<u8>> {
    let id = |rng: &mut SmallRng| match rng.random_range(0..20) {
        0 => ODD_IDS.choose(rng).copied().unwrap_or_default().to_owned(),
        1..=3 => format!("99-{}", rng.random_range(0..60)),
        _ => format!("{}-{}", rng.random_range(0..12), rng.random_range(0..5)),
    };
    let text = match name {
        "x" => format!("x{}", rng.random_range(1..4)),
        "nextid" if rng.random_bool(0.3) => "99-*".to_owned(),
        "nextid" => format!("{}-*", rng.random_range(0..12)),
        "new" => ">".to_owned(),
        "xid" => id(rng),
        "xbound" => match rng.random_range(0..8) {
            0 => "-".to_owned(),
            1 => "+".to_owned(),
            2 => format!("({}", id(rng)),
            3 => rng.random_range(0..12).to_string(),
            _ => id(rng),
        },
        "xf" => ["f", "f", "f", "g", "12", ""][rng.random_range(0..6)].to_owned(),
        "g" => format!("g{}", rng.random_range(1..3)),
        "c" => format!("c{}", rng.random_range(1..4)),
        _ => return None,
    };
    Some(text.into_bytes())
}
