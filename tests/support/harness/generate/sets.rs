//! Templates for sets.

use super::rows::Family::Sets;
use super::rows::{Row, anywhere, separate, valid};

/// Templates for sets. SPOP leaves different members on the two servers, so the set is deleted at once.
pub(super) const ROWS: &[Row] = &[
    anywhere(Sets, 7, "SADD {s} ^({e})"),
    anywhere(Sets, 7, "SADD {s} ^({n})"),
    anywhere(Sets, 5, "SREM {s} <({e}|{n})>"),
    anywhere(Sets, 2, "SREM {s} ^(({e}|{n}))"),
    anywhere(Sets, 3, "SCARD {s}"),
    anywhere(Sets, 4, "SISMEMBER {s} ({e}|{n})"),
    anywhere(Sets, 3, "SMISMEMBER {s} <({e}|{n})>"),
    anywhere(Sets, 4, "SMEMBERS {s}"),
    anywhere(Sets, 4, "SMOVE {s} {s} ({e}|{n})"),
    anywhere(Sets, 6, "(SINTER|SUNION|SDIFF) <{s}>"),
    anywhere(
        Sets,
        6,
        "(SINTERSTORE|SUNIONSTORE|SDIFFSTORE) {S} <{s}>; OBJECT ENCODING {S}",
    ),
    anywhere(Sets, 2, "(SINTERSTORE|SUNIONSTORE|SDIFFSTORE) {any} <{s}>"),
    anywhere(
        Sets,
        4,
        "SINTERCARD (1 {s}|2 {s} {s}|3 {s} {s} {s}) [LIMIT {pos}]",
    ),
    anywhere(Sets, 1, "SINTERCARD {int} <{s}> [LIMIT {int}|{junk}]"),
    valid(Sets, 3, "SRANDMEMBER {s}"),
    valid(Sets, 4, "SRANDMEMBER {s} {draws}"),
    valid(Sets, 3, "SPOP {s} 1000000"),
    valid(
        Sets,
        3,
        "DEL {S}; SADD {S} ^({n}); SPOP {S} {draw}; SCARD {S}; DEL {S}",
    ),
    valid(
        Sets,
        3,
        "DEL {S}; SADD {S} ^({e}); SPOP {S} {draw}; SCARD {S}; DEL {S}",
    ),
    valid(Sets, 2, "DEL {S}; SADD {S} ^({e}); SPOP {S}; DEL {S}"),
    valid(Sets, 1, "SPOP {s} (-1|0|x|1.5|-9223372036854775808)"),
    anywhere(Sets, 3, "SSCAN {s} 0 [MATCH {pattern}] COUNT 100000"),
    anywhere(
        Sets,
        1,
        "SSCAN {s} (0|x|-1|99999999999999999999) (COUNT {junk}|MATCH|{junk} 1|COUNT (0|-5|x))",
    ),
    anywhere(Sets, 1, "SADD {s} {be}; SISMEMBER {s} {e}"),
    anywhere(
        Sets,
        3,
        "DEL {S}; SADD {S} ^({n}); OBJECT ENCODING {S}; SADD {S} ({e}|{n}); OBJECT ENCODING {S}",
    ),
    valid(
        Sets,
        1,
        "SADD {S} {empty}; SISMEMBER {S} {empty}; SMEMBERS {S}; SREM {S} {empty}",
    ),
    anywhere(Sets, 1, "DEL <{s}>"),
    separate(Sets, 1, "CONFIG SET set-max-intset-entries (0|1|4|16|512)"),
    separate(
        Sets,
        1,
        "CONFIG SET set-max-listpack-entries (0|1|4|16|128)",
    ),
    separate(Sets, 1, "CONFIG SET set-max-listpack-value (0|1|4|20|64)"),
];
