//! Templates for bitmaps, and the words for their slots.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::rows::Family::Bitmaps;
use super::rows::{Row, anywhere, valid};

/// Templates for bitmaps. Those that write at an offset are never made invalid: a random number as the offset could
/// create a value of half a gigabyte.
pub(super) const ROWS: &[Row] = &[
    anywhere(Bitmaps, 4, "SET {k} {v}"),
    anywhere(Bitmaps, 1, "SET {k} {int}"),
    anywhere(Bitmaps, 1, "SET {bk} {bv}"),
    anywhere(Bitmaps, 1, "DEL <{k}>"),
    anywhere(Bitmaps, 1, "RPUSH {k} {v}"),
    anywhere(Bitmaps, 3, "GET {k}"),
    anywhere(Bitmaps, 2, "OBJECT ENCODING {k}"),
    valid(Bitmaps, 8, "SETBIT {k} {bit} (0|1|1|{small})"),
    valid(Bitmaps, 2, "SETBIT {bk} {bit} (0|1)"),
    anywhere(Bitmaps, 5, "GETBIT {k} {bit}"),
    anywhere(Bitmaps, 4, "BITCOUNT {k}"),
    anywhere(Bitmaps, 8, "BITCOUNT {k} {index} {index} [BYTE|BIT|{junk}]"),
    anywhere(Bitmaps, 2, "BITCOUNT {bk} {index} 100000 [BYTE|BIT]"),
    anywhere(Bitmaps, 4, "BITPOS {k} (0|1|{small}) [{index}]"),
    anywhere(
        Bitmaps,
        8,
        "BITPOS {k} (0|1) {index} {index} [BYTE|BIT|{junk}]",
    ),
    anywhere(Bitmaps, 2, "BITPOS {bk} (0|1) {index} 100000 [BYTE|BIT]"),
    anywhere(Bitmaps, 8, "BITOP (AND|OR|XOR) {k} <{k}>"),
    anywhere(Bitmaps, 4, "BITOP NOT {k} {k}"),
    anywhere(Bitmaps, 1, "BITOP (AND|OR|XOR|NOT|{junk}) {k} <{k}>"),
    anywhere(
        Bitmaps,
        2,
        "BITOP (AND|OR|XOR) big:1 <({bk}|{k})>; BITCOUNT big:1",
    ),
    anywhere(Bitmaps, 5, "BITFIELD {k} <GET {encoding} {place}>"),
    valid(
        Bitmaps,
        12,
        "BITFIELD {k} <(GET {encoding} {place}|SET {encoding} {place} {int}|\
         INCRBY {encoding} {place} {int}|OVERFLOW (WRAP|SAT|FAIL))>",
    ),
    valid(
        Bitmaps,
        6,
        "BITFIELD {k} OVERFLOW (SAT|FAIL) <((SET|INCRBY) {encoding} {place} ({int}|{small}))>",
    ),
    valid(
        Bitmaps,
        1,
        "BITFIELD {k} <(GET|SET u8 {place}|OVERFLOW {junk}|GET u8 {junk}|{junk}|GET u8 1)>",
    ),
    anywhere(
        Bitmaps,
        4,
        "BITFIELD_RO {k} <(GET {encoding} {place}|GET {encoding} {place}|OVERFLOW SAT)>",
    ),
    anywhere(Bitmaps, 1, "BITFIELD_RO {k} [SET {encoding} {place} {int}]"),
];

/// A word for the slot `name`; `None` if that is not a slot for bitmaps.
pub(super) fn word(name: &str, rng: &mut SmallRng) -> Option<Vec<u8>> {
    let is_odd = rng.random_bool(0.04);
    let odd = |rng: &mut SmallRng, words: &[&str]| words.choose(rng).copied().map(str::to_owned);
    let text = match name {
        "bit" | "place" if is_odd => odd(
            rng,
            &["-1", "x", "", "007", "4294967296", "9223372036854775807"],
        )?,
        "place" if rng.random_bool(0.3) => format!("#{}", rng.random_range(0..20)),
        "bit" | "place" => rng.random_range(0..600).to_string(),
        "encoding" if is_odd => odd(rng, &["u64", "i65", "u0", "i0", "u08", "x8", "U8", "u", ""])?,
        "encoding" if rng.random_bool(0.5) => format!("u{}", rng.random_range(1..=63)),
        "encoding" => format!("i{}", rng.random_range(1..=64)),
        _ => return None,
    };
    Some(text.into_bytes())
}
