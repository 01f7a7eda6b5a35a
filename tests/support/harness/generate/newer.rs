//! Templates for the commands and options that came after Redis 7.2, up to 8.8.

use super::rows::Family::Newer;
use super::rows::{Row, valid};

/// Few different values and fields, so that conditions often hold. Deleted entries never stay pending: XNACK of Dovetail
/// would acknowledge them.
pub(super) const ROWS: &[Row] = &[
    valid(Newer, 6, "SET {k} (x|y|1|7.5|9223372036854775800|inf)"),
    valid(Newer, 1, "RPUSH {k} x"),
    valid(Newer, 4, "GET {k}"),
    valid(Newer, 2, "DEL {k}"),
    valid(Newer, 3, "PERSIST {k}"),
    valid(Newer, 2, "DIGEST {k}"),
    valid(
        Newer,
        6,
        "SET {k} (x|y|1) (IFEQ|IFNE) (x|y|1) [GET] [EX 1000|KEEPTTL]",
    ),
    valid(
        Newer,
        3,
        "SET {k} (x|y) (IFDEQ|IFDNE) (eaf06c6480b2cd11|EAF06C6480B2CD11|zzzzzzzzzzzzzzzz|1)",
    ),
    valid(
        Newer,
        5,
        "DELEX {k} [IFEQ x|IFNE y|IFDEQ eaf06c6480b2cd11|IFDNE 1|IFEQ]",
    ),
    valid(
        Newer,
        4,
        "MSETEX 2 {k} (x|y|1) {k} (x|y|1) [NX|XX] [EX 1000|PXAT 4000000000000|KEEPTTL]",
    ),
    valid(Newer, 1, "MSETEX ({small}|x) {k} x {k} y"),
    valid(
        Newer,
        12,
        "INCREX {k} [BYINT {int}] [LBOUND {int}] [UBOUND {int}] [SATURATE] [EX 1000|EXAT 1|PERSIST] [ENX]",
    ),
    valid(
        Newer,
        12,
        "INCREX {k} BYFLOAT (0.1|-2.5|3|1e18|inf|x) [LBOUND (-inf|-1|0.25|x)] [UBOUND (inf|9|0.3)] [SATURATE] [PX 1000000]",
    ),
    valid(Newer, 8, "HSET {h} <(a|b|c|d) (1|2|x)>"),
    valid(Newer, 3, "HSETNX {h} (a|b|c|d) 1"),
    valid(Newer, 4, "HDEL {h} <(a|b|c|d)>"),
    valid(Newer, 2, "HINCRBY {h} (a|b|c|d) 2"),
    valid(Newer, 2, "HINCRBYFLOAT {h} (a|b|c|d) 0.5"),
    valid(
        Newer,
        6,
        "HSETEX {h} [FNX|FXX] [EXAT 4000000000|PXAT 1|KEEPTTL] FIELDS 2 (a|b) 1 (c|d) 2",
    ),
    valid(
        Newer,
        4,
        "HGETEX {h} [EXAT 4000000001|PXAT 1|PERSIST] FIELDS 2 (a|b|c) (c|d)",
    ),
    valid(Newer, 3, "HGETDEL {h} FIELDS 2 (a|b|c) (c|d)"),
    valid(
        Newer,
        5,
        "HEXPIREAT {h} (1|4000000000|4000000002) [NX|XX|GT|LT] FIELDS 2 (a|b) (c|d)",
    ),
    valid(Newer, 3, "HPERSIST {h} FIELDS 2 (a|b|c) (c|d)"),
    valid(Newer, 4, "HPEXPIRETIME {h} FIELDS 4 a b c d"),
    valid(Newer, 3, "ZADD {z} (1|2|3) (a|b|c|d)"),
    valid(
        Newer,
        2,
        "(ZUNION|ZINTER) 2 {z} {z} [WEIGHTS 2 3] AGGREGATE COUNT WITHSCORES",
    ),
    valid(Newer, 8, "XADD {x} 1-* a 1"),
    valid(Newer, 3, "XGROUP CREATE {x} g 0 MKSTREAM"),
    valid(Newer, 5, "XREADGROUP GROUP g c COUNT 2 STREAMS {x} {new}"),
    valid(
        Newer,
        4,
        "XACKDEL {x} g DELREF IDS 2 (1-0|1-1|1-2) (1-3|1-4|1-5)",
    ),
    valid(Newer, 2, "XDELEX {x} DELREF IDS 1 (1-0|1-2|1-4|1-6)"),
    valid(
        Newer,
        5,
        "XNACK {x} g (SILENT|FAIL) IDS 2 (1-0|1-1|1-2) (1-3|1-4|1-5) [RETRYCOUNT 3] [FORCE]",
    ),
    valid(Newer, 2, "XNACK {x} g FATAL IDS 1 1-6 [FORCE]"),
    valid(Newer, 4, "XPENDING {x} g - + 10"),
    valid(Newer, 1, "DEL {x}"),
];
