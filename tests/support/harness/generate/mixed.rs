//! Templates for commands that accept keys of any type.

use super::rows::Family::Mixed;
use super::rows::{Row, anywhere, separate};

/// Templates for commands that accept keys of any type.
pub(super) const ROWS: &[Row] = &[
    anywhere(Mixed, 3, "RPUSH {l} ^({e})"),
    anywhere(Mixed, 3, "HSET {h} ^({e} {v})"),
    anywhere(Mixed, 3, "SADD {s} ^(({e}|{n}))"),
    anywhere(Mixed, 3, "ZADD {z} ^({score} {e})"),
    anywhere(Mixed, 2, "SET {any} {v}"),
    anywhere(
        Mixed,
        4,
        "(GET|STRLEN|LLEN|HLEN|SCARD|ZCARD|HGETALL|SMEMBERS) {any}",
    ),
    anywhere(
        Mixed,
        3,
        "(INCR|APPEND {any}|LPOP|SMEMBERS|HKEYS|ZPOPMIN|GETDEL|PERSIST) {any}",
    ),
    anywhere(
        Mixed,
        3,
        "(RPUSH {any}|SADD {any}|HSET {any} {e}|ZADD {any} 1|HDEL {any}|SREM {any}|ZREM {any}) {e}",
    ),
    anywhere(Mixed, 5, "COPY {any} {any} [DB {gooddb}] [REPLACE]"),
    anywhere(Mixed, 5, "(RENAME|RENAMENX) {any} {any}"),
    anywhere(Mixed, 2, "MOVE {any} {gooddb}"),
    anywhere(Mixed, 2, "SELECT {gooddb}"),
    anywhere(Mixed, 3, "(DEL|UNLINK|EXISTS|TOUCH) <{any}>"),
    anywhere(Mixed, 3, "TYPE {any}"),
    anywhere(Mixed, 5, "OBJECT ENCODING {any}"),
    anywhere(Mixed, 1, "OBJECT (REFCOUNT|IDLETIME|FREQ|NOSUCH) {any}"),
    anywhere(Mixed, 3, "EXPIRE {any} {secs} [NX|XX|GT|LT]"),
    anywhere(Mixed, 3, "(TTL|PTTL|EXPIRETIME|PERSIST) {any}"),
    anywhere(
        Mixed,
        3,
        "SCAN 0 COUNT 100000 TYPE (list|set|hash|zset|string|stream)",
    ),
    anywhere(Mixed, 2, "(MGET|SUNION|SINTER|SDIFF) <{any}>"),
    anywhere(Mixed, 1, "MSET <{any} {v}>"),
    anywhere(
        Mixed,
        1,
        "(SUNIONSTORE|SINTERSTORE|ZUNIONSTORE {any} 1|RPOPLPUSH) {any} {any}",
    ),
    anywhere(Mixed, 1, "SWAPDB {gooddb} {gooddb}"),
    separate(
        Mixed,
        1,
        "HSET {H} a 1; PEXPIRE {H} 25; DEBUG SLEEP 0.03; (HSET {H} b 2|HGETALL {H}|HDEL {H} a); TTL {H}",
    ),
    separate(
        Mixed,
        1,
        "SADD {S} 1; PEXPIRE {S} 25; DEBUG SLEEP 0.03; (SADD {S} 2|SMOVE {S} {s} 1|SPOP {S} 9999); TTL {S}",
    ),
    separate(
        Mixed,
        1,
        "ZADD {Z} 1 a; PEXPIRE {Z} 25; DEBUG SLEEP 0.03; (ZADD {Z} 2 b|ZINCRBY {Z} 1 a|ZPOPMAX {Z}); TTL {Z}",
    ),
    separate(
        Mixed,
        1,
        "RPUSH {L} a; PEXPIRE {L} 25; DEBUG SLEEP 0.03; (RPUSH {L} b|RPUSHX {L} b|LMOVE {L} {l} LEFT LEFT); TTL {L}",
    ),
];
