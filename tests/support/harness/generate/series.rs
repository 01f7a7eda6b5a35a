//! Templates for time series, and the words for their slots.

use rand::RngExt;
use rand::rngs::SmallRng;

use super::rows::Family::{ModuleExtras, Series};
use super::rows::{Row, valid};
use super::vocabulary::{Bound, one};

/// In [`Series`], the series that have rules, a retention or no compression get their samples in the order of time.
#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    valid(
        Series,
        5,
        "TS.CREATE {key.series} [CHUNK_SIZE (48|128)] DUPLICATE_POLICY {ts.policy} [IGNORE 20 5] [LABELS room (a|b|c) [kind (x|y)]]",
    ),
    valid(Series, 1, "TS.CREATE {key.series} (RETENTION x|RETENTION -1|CHUNK_SIZE 50|ENCODING x|DUPLICATE_POLICY x|IGNORE -1 0)"),
    valid(Series, 2, "TS.ALTER {key.series} [DUPLICATE_POLICY {ts.policy}] [LABELS [room (a|b)] [kind x]]"),
    valid(Series, 14, "TS.ADD {key.series} {ts.time} {measure} [ON_DUPLICATE {ts.policy}] [LABELS room a]"),
    valid(Series, 1, "TS.ADD {KEY.series} 1 1; TS.ADD {KEY.series} (x 1|-1 1|5 x)"),
    valid(Series, 5, "TS.MADD (<{key.series} {ts.time} {measure}>|^({KEY.series} {ts.next} {measure}))"),
    valid(Series, 3, "(TS.INCRBY|TS.DECRBY) {key.series} (1|2.5) TIMESTAMP ({ts.time}|5000|9000)"),
    valid(
        Series,
        3,
        "DEL {own.cut}; TS.CREATE {own.cut} [CHUNK_SIZE 48]; TS.MADD ^({own.cut} {ts.next} {measure}); \
         TS.DEL {own.cut} {ts.from} {ts.to}; TS.RANGE {own.cut} - +; DEL {own.cut}",
    ),
    valid(Series, 1, "DEL {KEY.series}; TS.ADD {KEY.series} 700 2; TS.ADD {KEY.series} {ts.time} 1; TS.DEL {KEY.series} {ts.from} +"),
    valid(Series, 5, "(TS.GET {key.series} [LATEST]|TS.INFO {key.series})"),
    valid(
        Series,
        7,
        "(TS.RANGE|TS.REVRANGE) {key.series} {ts.from} {ts.to} [FILTER_BY_TS <{ts.time}>|FILTER_BY_VALUE 0 50] [COUNT (1|5|0)]",
    ),
    valid(
        Series,
        10,
        "(TS.RANGE|TS.REVRANGE) {key.series} {ts.from} {ts.to} [COUNT 4] [ALIGN (0|7|start|end)] AGGREGATION {ts.aggregation} (10|64|500) \
         [BUCKETTIMESTAMP (start|mid|end|~)]",
    ),
    valid(Series, 3, "TS.RANGE {key.series} - + AGGREGATION (sum|count|min|avg|last) (64|500) EMPTY"),
    valid(Series, 3, "TS.QUERYINDEX <{ts.filter}>"),
    valid(Series, 3, "TS.MGET [LATEST] [WITHLABELS|SELECTED_LABELS room none] FILTER <{ts.filter}>"),
    valid(
        Series,
        5,
        "(TS.MRANGE|TS.MREVRANGE) {ts.from} {ts.to} [WITHLABELS|SELECTED_LABELS kind] [COUNT 3] [AGGREGATION (max|count) 100] \
         FILTER <{ts.filter}> [GROUPBY (room|kind) REDUCE (min|max|count|range)]",
    ),
    valid(
        Series,
        2,
        "DEL {own.window}; TS.CREATE {own.window} [RETENTION (50|400)] [ENCODING UNCOMPRESSED] [CHUNK_SIZE 48]; \
         TS.MADD ^({own.window} {ts.next} {measure}); TS.RANGE {own.window} - +",
    ),
    valid(
        Series,
        3,
        "DEL {own.source} {own.rollup}; TS.CREATE {own.source}; TS.CREATE {own.rollup}; \
         TS.CREATERULE {own.source} {own.rollup} AGGREGATION {ts.aggregation} (10|50); TS.MADD ^({own.source} {ts.next} {measure}); \
         TS.RANGE {own.rollup} - + [LATEST]; TS.INFO ({own.source}|{own.rollup})",
    ),
    valid(
        Series,
        2,
        "TS.CREATE {own.raw} DUPLICATE_POLICY LAST; TS.CREATE {own.sums}; \
         TS.CREATERULE {own.raw} {own.sums} AGGREGATION (sum|min|count|last) 20; TS.MADD <{own.raw} {ts.next} {measure}>; \
         TS.ADD {own.raw} 300 1; TS.ADD {own.raw} (105|125|145) 7; TS.DEL {own.raw} (100|120) (119|150); TS.RANGE {own.sums} - +; \
         DEL {own.raw} {own.sums}",
    ),
    valid(Series, 2, "TS.CREATE {own.source}; TS.ADD {own.source} 20000 {measure}; TS.GET {own.rollup} [LATEST]"),
    valid(Series, 1, "(TS.DELETERULE {own.source} ({own.rollup}|{own.window})|TS.CREATERULE {own.source} {own.source} AGGREGATION sum 10)"),
    valid(Series, 2, "DEL {key.series}"),
    valid(Series, 1, "EVAL {relay} 1 {KEY.series} (TS.GET {KEY.series}|TS.ADD {KEY.series} {ts.time} 1)"),
    valid(ModuleExtras, 8, "TS.CREATERULE {key.series} {key.series} AGGREGATION {ts.aggregation} (10|100|{int}) [3|{int}]"),
    valid(ModuleExtras, 1, "TS.DELETERULE {key.series} {key.series}"),
    valid(ModuleExtras, 3, "TS.CREATE {key.series} [RETENTION (100|1000|{int})] [ENCODING UNCOMPRESSED] [CHUNK_SIZE 48] [LABELS room b]"),
    valid(ModuleExtras, 2, "TS.ALTER {key.series} [RETENTION (0|100|1000)] [CHUNK_SIZE 64] [IGNORE 100 100]"),
    valid(ModuleExtras, 3, "TS.ADD {key.series} ({ts.time}|{ts.time}|{int}|*) ({float}|1e308) [ON_DUPLICATE SUM]"),
    valid(ModuleExtras, 1, "((TS.INCRBY|TS.DECRBY) {key.series} {measure} [TIMESTAMP *]|TS.MADD <{key.series} * 1>)"),
    valid(
        ModuleExtras,
        4,
        "(TS.RANGE|TS.REVRANGE) {key.series} ({ts.from}|{int}) ({ts.to}|{int}) [LATEST] COUNT 50 [ALIGN {int}] \
         AGGREGATION {ts.aggregation} (30|{int}) [BUCKETTIMESTAMP end] [EMPTY]",
    ),
    valid(ModuleExtras, 2, "TS.MRANGE - + [LATEST] FILTER {ts.filter} GROUPBY room REDUCE {ts.aggregation}"),
    valid(ModuleExtras, 1, "TS.INFO {key.series} DEBUG"),
    valid(ModuleExtras, 1, "(TS.RANGE|TS.REVRANGE) {key.series} {ts.from} {ts.to} COUNT 50 AGGREGATION (min,twa|countNaN,last,avg) 30 [EMPTY]"),
    valid(ModuleExtras, 1, "TS.MRANGE {ts.from} {ts.to} [AGGREGATION sum,max 100] EXCLUDEEMPTY FILTER {ts.filter}"),
    valid(
        ModuleExtras,
        2,
        "(TS.NRANGE|TS.NREVRANGE) 2 {key.series} {key.series} {ts.from} {ts.to} [LATEST] COUNT 50 \
         [AGGREGATION {ts.aggregation} count,twa 30 [EMPTY]]",
    ),
    valid(ModuleExtras, 1, "TS.READ {key.series} ({ts.time}|-|+|$) [MAX_COUNT 5]"),
    valid(ModuleExtras, 1, "TS.QUERYLABELS (LABELS|VALUES room) [FILTER {ts.filter}]"),
];

#[rustfmt::skip]
const AGGREGATIONS: &[&str] = &[
    "avg", "sum", "min", "max", "range", "count", "first", "last", "std.p", "std.s", "var.p", "var.s", "twa",
];

#[rustfmt::skip]
const FILTERS: &[&str] = &[
    "room=a", "room=a", "room=b", "room=(a,b,c)", "room=(a,b,c)", "kind=x", "kind!=x", "room!=(b,c)", "kind=", "kind!=",
];

/// A word for the slot `ts.name`; `None` if there is no such slot.
pub(super) fn word(name: &str, rng: &mut SmallRng, bound: &Bound) -> Option<Vec<u8>> {
    Some(match name {
        "from" if rng.random_bool(0.5) => b"-".to_vec(),
        "to" if rng.random_bool(0.5) => b"+".to_vec(),
        "from" => rng.random_range(0..1_000).to_string().into(),
        "to" => rng.random_range(500..3_000).to_string().into(),
        "time" => (rng.random_range(1..200) * 10).to_string().into(),
        "next" => {
            bound.time.set(bound.time.get() + rng.random_range(1..25));
            bound.time.get().to_string().into()
        }
        "policy" => one(
            rng,
            &["BLOCK", "FIRST", "LAST", "last", "MIN", "MAX", "SUM"],
        ),
        "aggregation" => one(rng, AGGREGATIONS),
        "filter" => one(rng, FILTERS),
        _ => return None,
    })
}
