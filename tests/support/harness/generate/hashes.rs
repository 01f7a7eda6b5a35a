//! Templates for hashes.

use super::rows::Family::Hashes;
use super::rows::{Row, anywhere, separate, valid};

/// Templates for hashes.
pub(super) const ROWS: &[Row] = &[
    anywhere(Hashes, 10, "HSET {h} ^({e} {v})"),
    anywhere(Hashes, 2, "HMSET {h} <{e} {v}>"),
    anywhere(Hashes, 2, "HSET {h} <{e}>"),
    anywhere(Hashes, 3, "HSETNX {h} {e} {v}"),
    anywhere(Hashes, 5, "HGET {h} {e}"),
    anywhere(Hashes, 3, "HMGET {h} <{e}>"),
    anywhere(Hashes, 5, "HDEL {h} <{e}>"),
    anywhere(Hashes, 2, "HDEL {h} ^({e})"),
    anywhere(Hashes, 3, "HEXISTS {h} {e}"),
    anywhere(Hashes, 3, "HLEN {h}"),
    anywhere(Hashes, 3, "HSTRLEN {h} {e}"),
    anywhere(Hashes, 3, "(HKEYS|HVALS) {h}"),
    anywhere(Hashes, 4, "HGETALL {h}"),
    anywhere(Hashes, 3, "HINCRBY {h} {e} {int}"),
    anywhere(
        Hashes,
        4,
        "HSET {H} n {int}; HINCRBY {H} n {int}; HGET {H} n",
    ),
    anywhere(Hashes, 3, "HINCRBYFLOAT {h} {e} {float}"),
    anywhere(
        Hashes,
        4,
        "HSET {H} x ({int}|{float}); HINCRBYFLOAT {H} x {float}; HGET {H} x",
    ),
    valid(Hashes, 3, "HRANDFIELD {h}"),
    valid(Hashes, 4, "HRANDFIELD {h} {draws} [WITHVALUES]"),
    valid(Hashes, 1, "HRANDFIELD {h} {draws} ({junk}|WITHVALUES x)"),
    anywhere(Hashes, 3, "HSCAN {h} 0 [MATCH {pattern}] COUNT 100000"),
    anywhere(
        Hashes,
        1,
        "HSCAN {h} (0|x|-1|99999999999999999999) (COUNT {junk}|MATCH|{junk} 1|COUNT (0|-5|x))",
    ),
    anywhere(Hashes, 1, "HSET {h} {e} {be}; HSTRLEN {h} {e}"),
    anywhere(
        Hashes,
        2,
        "DEL {H}; HSET {H} ^({e} {v}); OBJECT ENCODING {H}; HDEL {H} ^({e}); OBJECT ENCODING {H}",
    ),
    valid(
        Hashes,
        1,
        "HSET {H} {empty} {v}; HGET {H} {empty}; HSTRLEN {H} {empty}; HGETALL {H}; HDEL {H} {empty}",
    ),
    anywhere(Hashes, 1, "DEL <{h}>"),
    separate(
        Hashes,
        1,
        "CONFIG SET (hash-max-listpack-entries|hash-max-ziplist-entries) (0|1|4|16|128|512)",
    ),
    separate(
        Hashes,
        1,
        "CONFIG SET (hash-max-listpack-value|hash-max-ziplist-value) (0|1|4|20|64|300)",
    ),
];
