//! Templates for idempotent producers of streams: commands and options that Redis 8.6 has and Redis 7 not.

use super::rows::Family::Producers;
use super::rows::{Row, valid};

/// The ids are in the far future, so the clock has no part in them. None is made invalid: without NOMKSTREAM, the time
/// would become an id. XIDMPRECORD is left out: with it, Redis forgets the id that came first, and not that of the
/// oldest entry.
pub(super) const ROWS: &[Row] = &[
    valid(Producers, 6, "XADD {x} 9999999999999-* a (1|2)"),
    valid(
        Producers,
        30,
        "XADD {x} NOMKSTREAM IDMP (p|q|r) (1|2|3|4|5) [MAXLEN {small}] * a (1|2)",
    ),
    valid(
        Producers,
        15,
        "XADD {x} IDMPAUTO (p|q) NOMKSTREAM * (a 1|a 2|a 1 b 2|b 2 a 1|a 1 a 1)",
    ),
    valid(
        Producers,
        3,
        "XADD {x} NOMKSTREAM (IDMP p 1|IDMPAUTO p) (5|5-*|IDMP|MAXLEN 1) * a 1",
    ),
    valid(Producers, 3, "XCFGSET {x} IDMP-MAXSIZE (1|2|3|{small})"),
    valid(
        Producers,
        2,
        "XCFGSET {x} [IDMP-DURATION (1000|2000|0)] [IDMP-MAXSIZE (3|10001)]",
    ),
    valid(Producers, 4, "XDEL {x} (9999999999999-1|9999999999999-3)"),
    valid(Producers, 2, "XTRIM {x} MAXLEN {small}"),
    valid(Producers, 10, "XINFO STREAM {x}"),
    valid(Producers, 3, "XRANGE {x} - +"),
    valid(Producers, 2, "COPY {x} {x} REPLACE"),
    valid(Producers, 2, "DEL {x}"),
    valid(Producers, 1, "SET {x} {v}"),
];
