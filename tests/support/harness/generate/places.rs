//! Templates for places, and the words for their slots.
//!
//! All places are in one part of the world: at the date line and at the edges of the map, the oracle finds fewer. It
//! prints numbers near 0 with fewer digits, so there are no such longitudes and latitudes.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::rows::Family::Places;
use super::rows::{Row, anywhere, valid};

/// Templates for places. Those that add some are never made invalid: the position could become one near 0.
pub(super) const ROWS: &[Row] = &[
    valid(Places, 9, "GEOADD {g} ^({longitude} {latitude} {e})"),
    valid(
        Places,
        6,
        "GEOADD {g} [NX|XX] [CH] {longitude} {latitude} {e} [{longitude} {latitude} {e}]",
    ),
    valid(
        Places,
        3,
        "GEOADD {g} [NX|XX|CH] [XX] ({longitude}|180.1|-1e9|inf|nan|x) ({latitude}|85.1|-86|x) {e} \
         [{longitude}|{longitude} {latitude}]",
    ),
    anywhere(Places, 3, "ZREM {g} <{e}>"),
    anywhere(Places, 1, "DEL {g}"),
    anywhere(Places, 4, "GEOPOS {g} <{e}>"),
    anywhere(Places, 4, "GEOHASH {g} <{e}>"),
    anywhere(Places, 6, "GEODIST {g} {e} {e} [m|KM|ft|MI|{junk}]"),
    anywhere(Places, 2, "(GEOPOS|GEOHASH) {any} {e}"),
    anywhere(
        Places,
        8,
        "GEOSEARCH {g} (FROMMEMBER {e}|FROMLONLAT {longitude} {latitude}) BYRADIUS {length} {unit} \
         [ASC|DESC] [COUNT {pos}] [WITHDIST] [WITHCOORD] [WITHHASH]",
    ),
    anywhere(
        Places,
        8,
        "GEOSEARCH {g} [WITHDIST] (FROMMEMBER {e}|FROMLONLAT {longitude} {latitude}) \
         BYBOX {length} {length} {unit} [COUNT {pos}] [ASC|DESC] [WITHHASH]",
    ),
    anywhere(
        Places,
        4,
        "GEOSEARCH {g} <(FROMMEMBER {e}|FROMLONLAT {longitude} {latitude}|BYRADIUS {length} {unit}|\
         BYBOX {length} {length} {unit}|ASC|COUNT {pos}|WITHDIST|{junk}|STOREDIST|ANY)>",
    ),
    anywhere(
        Places,
        2,
        "GEOSEARCH {g} FROMLONLAT {longitude} {latitude} BYRADIUS 5000 km COUNT {pos} ANY",
    ),
    anywhere(
        Places,
        4,
        "GEOSEARCHSTORE {g} {g} (FROMMEMBER {e}|FROMLONLAT {longitude} {latitude}) \
         (BYRADIUS {length} {unit}|BYBOX {length} {length} {unit}) [DESC] [COUNT {pos}] [WITHDIST]",
    ),
    // Distances are no places, so no other template reads them.
    valid(
        Places,
        3,
        "GEOSEARCHSTORE near {g} (FROMMEMBER {e}|FROMLONLAT {longitude} {latitude}) \
         BYRADIUS {length} {unit} STOREDIST; ZRANGE near 0 -1 WITHSCORES",
    ),
    anywhere(
        Places,
        4,
        "(GEORADIUS|GEORADIUS_RO) {g} {longitude} {latitude} {length} {unit} [WITHDIST] [WITHCOORD] \
         [COUNT {pos}] [ASC|DESC]",
    ),
    anywhere(
        Places,
        4,
        "(GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO) {g} {e} {length} {unit} [WITHHASH] [WITHDIST] \
         [COUNT {pos}] [ASC|DESC]",
    ),
    valid(
        Places,
        3,
        "(GEORADIUS {g} {longitude} {latitude}|GEORADIUSBYMEMBER {g} {e}) {length} {unit} \
         [COUNT {pos}|WITHDIST] (STORE {g}|STOREDIST near|STOREDIST near STORE {g})",
    ),
];

/// A word for the slot `name`; `None` if that is not a slot for places.
pub(super) fn word(name: &str, rng: &mut SmallRng) -> Option<Vec<u8>> {
    let word = match name {
        "longitude" | "latitude" => position(rng),
        "length" if rng.random_bool(0.05) => one(rng, &["0", "-1", "x", "1e2", "0.5"]),
        "length" => rng.random_range(1..1_000).to_string(),
        "unit" if rng.random_bool(0.05) => one(rng, &["m", "ft", "xx", ""]),
        "unit" => one(rng, &["km", "KM", "mi"]),
        _ => return None,
    };
    Some(word.into_bytes())
}

/// A longitude or a latitude. Most are near each other, so that a search finds several places. Hardly any two places
/// have the same distance from a third one: their order is not defined.
fn position(rng: &mut SmallRng) -> String {
    match rng.random_range(0..10) {
        0..=7 => format!("{:.4}", rng.random_range(42.0..48.0)),
        8 => rng.random_range(30.0..60.0).to_string(),
        _ => rng.random_range(20..70).to_string(),
    }
}

fn one(rng: &mut SmallRng, words: &[&str]) -> String {
    words.choose(rng).copied().unwrap_or_default().to_owned()
}
