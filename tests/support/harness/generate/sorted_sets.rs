//! Templates for sorted sets.

use super::rows::Family::SortedSets;
use super::rows::{Row, anywhere, separate, valid};

/// Templates for sorted sets. Lexicographic ranges are defined only if all scores are equal. The sets in slot
/// `{zl}` have equal scores, and no other template writes to them.
pub(super) const ROWS: &[Row] = &[
    anywhere(SortedSets, 9, "ZADD {z} ^({score} {e})"),
    anywhere(
        SortedSets,
        6,
        "ZADD {z} [NX|XX] [GT|LT] [CH] {odd} {e} [{score} {e}]",
    ),
    anywhere(SortedSets, 4, "ZADD {z} [NX|XX|GT|LT] [CH] INCR {odd} {e}"),
    anywhere(
        SortedSets,
        2,
        "ZADD {z} <(NX|XX|GT|LT|CH|INCR|{junk})> {score} {e} [{odd}]",
    ),
    anywhere(SortedSets, 4, "ZINCRBY {z} {odd} {e}"),
    anywhere(SortedSets, 4, "ZREM {z} <{e}>"),
    anywhere(SortedSets, 1, "ZREM {z} ^({e})"),
    anywhere(SortedSets, 3, "ZCARD {z}"),
    anywhere(SortedSets, 4, "ZSCORE {z} {e}"),
    anywhere(SortedSets, 3, "ZMSCORE {z} <{e}>"),
    valid(SortedSets, 4, "(ZRANK|ZREVRANK) {z} {e}"),
    anywhere(SortedSets, 3, "ZCOUNT {z} {bound} {bound}"),
    anywhere(SortedSets, 4, "ZRANGE {z} {index} {index} [WITHSCORES]"),
    anywhere(
        SortedSets,
        3,
        "(ZREVRANGE {z} {index} {index}|ZRANGE {z} {index} {index} REV) [WITHSCORES]",
    ),
    anywhere(
        SortedSets,
        4,
        "ZRANGE {z} {bound} {bound} BYSCORE [REV] [LIMIT {offset0} {small}] [WITHSCORES]",
    ),
    anywhere(
        SortedSets,
        5,
        "(ZRANGEBYSCORE|ZREVRANGEBYSCORE) {z} {bound} {bound} [WITHSCORES] [LIMIT {offset0} {small}]",
    ),
    anywhere(
        SortedSets,
        2,
        "ZRANGE {z} {bound} {bound} <(BYSCORE|BYLEX|REV|WITHSCORES|LIMIT {offset0} {int}|{junk})>",
    ),
    anywhere(
        SortedSets,
        1,
        "ZRANGEBYSCORE {z} {bound} {bound} <(WITHSCORES|LIMIT {offset0} {int}|LIMIT|{junk})>",
    ),
    anywhere(SortedSets, 3, "ZREMRANGEBYRANK {z} {index} {index}"),
    anywhere(SortedSets, 2, "ZREMRANGEBYRANK {z} {pos} {negative}"),
    anywhere(SortedSets, 2, "ZREMRANGEBYSCORE {z} {bound} {bound}"),
    anywhere(SortedSets, 3, "(ZPOPMIN|ZPOPMAX) {z}"),
    anywhere(SortedSets, 3, "(ZPOPMIN|ZPOPMAX) {z} {count}"),
    anywhere(
        SortedSets,
        4,
        "ZMPOP (1 {z}|2 {z} {z}|3 {z} {z} {z}) (MIN|MAX) [COUNT {pos}]",
    ),
    anywhere(
        SortedSets,
        1,
        "ZMPOP {int} <{z}> (MIN|MAX|{junk}) [COUNT {int}]",
    ),
    valid(SortedSets, 2, "ZRANDMEMBER {z}"),
    valid(SortedSets, 3, "ZRANDMEMBER {z} {draws} [WITHSCORES]"),
    valid(
        SortedSets,
        1,
        "ZRANDMEMBER {z} {draws} ({junk}|WITHSCORES x)",
    ),
    anywhere(
        SortedSets,
        4,
        "(ZUNIONSTORE|ZINTERSTORE) {z} (1 {zs}|2 {zs} {zs}) [AGGREGATE (SUM|MIN|MAX)]",
    ),
    anywhere(
        SortedSets,
        4,
        "(ZUNION|ZINTER) 2 {zs} {zs} [WEIGHTS {odd} {score}] [AGGREGATE (SUM|MIN|max)] [WITHSCORES]",
    ),
    anywhere(
        SortedSets,
        3,
        "(ZUNIONSTORE|ZINTERSTORE) {z} 2 {zs} {zs} WEIGHTS {whole} {whole} [AGGREGATE (MIN|MAX)]",
    ),
    anywhere(
        SortedSets,
        2,
        "(ZUNION|ZINTER) 3 {zs} {zs} {zs} AGGREGATE (MIN|MAX) [WITHSCORES]",
    ),
    anywhere(
        SortedSets,
        2,
        "(ZUNION|ZINTER|ZUNIONSTORE {z}) {int} <{zs}> <(WEIGHTS {odd}|AGGREGATE {junk}|WITHSCORES)>",
    ),
    anywhere(
        SortedSets,
        3,
        "ZDIFF (1 {zs}|2 {zs} {zs}|3 {zs} {zs} {zs}) [WITHSCORES]",
    ),
    anywhere(SortedSets, 2, "ZDIFFSTORE {z} (1 {zs}|2 {zs} {zs})"),
    anywhere(SortedSets, 3, "ZINTERCARD 2 {zs} {zs} [LIMIT {pos}]"),
    anywhere(
        SortedSets,
        1,
        "ZINTERCARD {int} <{zs}> [LIMIT {int}|{junk}]",
    ),
    anywhere(SortedSets, 3, "ZRANGESTORE {z} {z} {index} {index} [REV]"),
    anywhere(
        SortedSets,
        3,
        "ZRANGESTORE {Z} {z} {bound} {bound} BYSCORE [REV] [LIMIT {offset0} {small}]; OBJECT ENCODING {Z}",
    ),
    anywhere(SortedSets, 1, "ZRANGESTORE {any} {z} 0 -1"),
    valid(SortedSets, 4, "ZADD {zl} ^(0 {e})"),
    anywhere(SortedSets, 3, "ZLEXCOUNT {zl} {lex} {lex}"),
    anywhere(
        SortedSets,
        4,
        "(ZRANGEBYLEX|ZREVRANGEBYLEX) {zl} {lex} {lex} [LIMIT {offset0} {small}]",
    ),
    anywhere(
        SortedSets,
        3,
        "ZRANGE {zl} {lex} {lex} BYLEX [REV] [LIMIT {offset0} {small}]",
    ),
    valid(SortedSets, 2, "ZREMRANGEBYLEX {zl} {lex} {lex}"),
    valid(
        SortedSets,
        2,
        "ZRANGESTORE {z} {zl} {lex} {lex} BYLEX [REV] [LIMIT {offset0} {small}]",
    ),
    anywhere(SortedSets, 3, "ZSCAN {z} 0 [MATCH {pattern}] COUNT 100000"),
    anywhere(
        SortedSets,
        1,
        "ZSCAN {z} (0|x|-1|99999999999999999999) (COUNT {junk}|MATCH|{junk} 1|COUNT (0|-5|x))",
    ),
    anywhere(SortedSets, 1, "ZADD {z} 1 {be}; ZCARD {z}"),
    anywhere(
        SortedSets,
        2,
        "DEL {Z}; ZADD {Z} ^({score} {e}); OBJECT ENCODING {Z}; ZPOPMIN {Z} {pos}; OBJECT ENCODING {Z}",
    ),
    valid(
        SortedSets,
        1,
        "ZADD {Z} {score} {empty}; ZRANK {Z} {empty}; ZSCORE {Z} {empty}; ZREM {Z} {empty}",
    ),
    anywhere(SortedSets, 1, "DEL <{z}>"),
    valid(SortedSets, 1, "DEL {zl}"),
    separate(
        SortedSets,
        1,
        "CONFIG SET (zset-max-listpack-entries|zset-max-ziplist-entries) (0|1|4|16|128)",
    ),
    separate(
        SortedSets,
        1,
        "CONFIG SET (zset-max-listpack-value|zset-max-ziplist-value) (0|1|4|20|64)",
    ),
    separate(SortedSets, 2, "(BZPOPMIN|BZPOPMAX) <{z}> 0.001"),
    separate(
        SortedSets,
        2,
        "BZMPOP 0.001 (1 {z}|2 {z} {z}) (MIN|MAX) [COUNT {pos}]",
    ),
    separate(SortedSets, 1, "BZPOPMIN <{z}> (-1|x|nan|1e400)"),
    separate(
        SortedSets,
        1,
        "BZMPOP (-1|x|0.001) (0|-1|x|2) {z} (MIN|MEAN) [COUNT (0|-1|x)]",
    ),
    separate(
        SortedSets,
        1,
        "MULTI; BZPOPMIN <{z}> 0; BZMPOP 0 1 {z} MAX; EXEC",
    ),
];
