//! Templates for Bloom and cuckoo filters, count-min sketches, top-k sketches and t-digests.

use super::rows::Family::{Counters, Filters, ModuleExtras};
use super::rows::{Row, valid};

/// A top-k sketch of [`Counters`] has the decay 1, with which chance plays no part. Redis compresses a t-digest when
/// it is read, so the digests that are read between writes have a compression at which no values are merged.
/// The other digests get distinct values, because servers sort equal values in different ways.
#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    valid(Filters, 4, "BF.RESERVE {key.bloom} (0.01|0.1|0.0001) (4|10|100|5000) [EXPANSION (1|2|4)|NONSCALING]"),
    valid(Filters, 1, "BF.RESERVE {key.bloom} (x 10|0.1 x|0.1 10 EXPANSION|0.1 10 EXPANSION x|0.1 10 EXPANSION 2 NONSCALING)"),
    valid(Filters, 8, "BF.ADD {key.bloom} ({item}|{item}|{k})"),
    valid(Filters, 4, "BF.MADD {key.bloom} (<{item}>|<{item}>|^({item}))"),
    valid(Filters, 4, "BF.INSERT {key.bloom} [CAPACITY (5|50) [ERROR 0.05] [EXPANSION 3|NONSCALING]|NOCREATE] ITEMS <{item}>"),
    valid(Filters, 1, "BF.INSERT {key.bloom} (CAPACITY x|ERROR x|FOO) ITEMS a"),
    valid(Filters, 6, "(BF.EXISTS {key.bloom} {item}|BF.MEXISTS {key.bloom} ^({item}))"),
    valid(Filters, 3, "(BF.CARD|BF.INFO|BF.DEBUG) {key.bloom}"),
    valid(Filters, 2, "BF.INFO {key.bloom} (CAPACITY|SIZE|FILTERS|items|EXPANSION|FOO)"),
    valid(Filters, 2, "BF.SCANDUMP {key.bloom} (0|1|x)"),
    valid(Filters, 2, "DEL ({key.bloom}|{key.cuckoo})"),
    valid(Filters, 4, "CF.RESERVE {key.cuckoo} (8|20|64|1000) [BUCKETSIZE (1|2|4)] [MAXITERATIONS (1|5|50)] [EXPANSION (0|1|2)]"),
    valid(Filters, 1, "CF.RESERVE {key.cuckoo} (x|100 BUCKETSIZE x|100 MAXITERATIONS x|100 EXPANSION x)"),
    valid(Filters, 10, "(CF.ADD|CF.ADDNX) {key.cuckoo} ({item}|{item}|{k})"),
    valid(Filters, 5, "(CF.INSERT|CF.INSERTNX) {key.cuckoo} [CAPACITY (16|100)|NOCREATE] ITEMS <{item} {item} {item}>"),
    valid(Filters, 8, "CF.DEL {key.cuckoo} {item}"),
    valid(Filters, 5, "((CF.EXISTS|CF.COUNT) {key.cuckoo} {item}|CF.MEXISTS {key.cuckoo} ^({item}))"),
    valid(Filters, 3, "(CF.INFO|CF.DEBUG|CF.COMPACT) {key.cuckoo}"),
    valid(Filters, 2, "CF.SCANDUMP {key.cuckoo} (0|1)"),
    valid(Filters, 1, "EVAL {relay} 1 {KEY.bloom} (BF.ADD|BF.MADD|BF.EXISTS) {KEY.bloom} {item}"),
    valid(Counters, 4, "(CMS.INITBYDIM {key.cms} (20 3|20 3|20 3|7 1|0 1|5 x)|CMS.INITBYPROB {key.cms} (0.1 0.2|0.01 0.01|2 0.1|0.1 1))"),
    valid(Counters, 8, "CMS.INCRBY {key.cms} <({item}|{k}) (0|1|1|5|1000|3000000000)>"),
    valid(Counters, 1, "CMS.INCRBY {key.cms} a (x|-1|1 b)"),
    valid(Counters, 5, "(CMS.QUERY {key.cms} <{item} {item}>|CMS.INFO {key.cms})"),
    valid(Counters, 3, "CMS.MERGE {key.cms} (1 {key.cms} [WEIGHTS (2|0|x)]|2 {key.cms} {key.cms} [WEIGHTS (1 3|2 -1|1)])"),
    valid(Counters, 4, "TOPK.RESERVE {key.topk} (1|3|10) (4|50) (1|3) 1"),
    valid(Counters, 1, "TOPK.RESERVE {key.topk} (0|x|3 0 1 1|3 8 7 0|3 8 7 1.5|3 8)"),
    valid(Counters, 8, "(TOPK.ADD {key.topk} <{item} {item}>|TOPK.INCRBY {key.topk} <{item} (1|2|9|300)>)"),
    valid(Counters, 4, "(TOPK.QUERY|TOPK.COUNT) {key.topk} <{item} {item}>"),
    valid(Counters, 4, "(TOPK.LIST {key.topk} [WITHCOUNT|FOO]|TOPK.INFO {key.topk})"),
    valid(Counters, 4, "TDIGEST.CREATE {key.tdigest} (COMPRESSION (5000|5000|6000|0|x)|FOO 1)"),
    valid(Counters, 8, "TDIGEST.ADD {key.tdigest} {measure} <{measure}> [{measure}|{measure}|x|inf]"),
    valid(Counters, 4, "TDIGEST.QUANTILE {key.tdigest} <(0|0.1|0.25|0.5|0.9|0.999|1)> [2|x]"),
    valid(Counters, 4, "(TDIGEST.CDF|TDIGEST.RANK|TDIGEST.REVRANK) {key.tdigest} <{measure}>"),
    valid(Counters, 3, "(TDIGEST.BYRANK|TDIGEST.BYREVRANK) {key.tdigest} <{small}>"),
    valid(Counters, 2, "TDIGEST.TRIMMED_MEAN {key.tdigest} (0|0.1|0.5) (0.4|0.9|1|2)"),
    valid(Counters, 4, "(TDIGEST.MIN|TDIGEST.MAX|TDIGEST.INFO|TDIGEST.RESET) {key.tdigest}"),
    valid(
        Counters,
        2,
        "TDIGEST.CREATE {own.one} [COMPRESSION (10|30)]; TDIGEST.ADD {own.one} 1 ^({distinct}); \
         TDIGEST.MERGE {own.two} 1 {own.one} [COMPRESSION 20] [OVERRIDE]; \
         TDIGEST.QUANTILE ({own.one}|{own.two}) 0.01 0.3 0.5 0.95; TDIGEST.CDF ({own.one}|{own.two}) <{distinct}>; \
         DEL {own.one} {own.two}",
    ),
    valid(Counters, 2, "DEL ({key.cms}|{key.topk}|{key.tdigest})"),
    valid(ModuleExtras, 2, "BF.RESERVE {key.bloom} ({float}|0.01|1e-300) ({small}|40000|9223372036854775807) [EXPANSION ({small}|32768)]"),
    valid(ModuleExtras, 2, "BF.INSERT {key.bloom} [CAPACITY 3] [TIGHTENING 0.8] [SEED 0123456789abcdef0123456789abcdef] ITEMS <{item}>"),
    valid(ModuleExtras, 2, "(BF.SCANDUMP {key.bloom}|CF.SCANDUMP {key.cuckoo}) {int}"),
    valid(ModuleExtras, 2, "(BF.LOADCHUNK {key.bloom}|CF.LOADCHUNK {key.cuckoo}) ({int}|{small}|9) ({v}|12345678)"),
    valid(ModuleExtras, 1, "CF.RESERVE {key.cuckoo} ({small}|600|9223372036854775807) [BUCKETSIZE (255|{int})] [EXPANSION ({int}|32768)]"),
    valid(ModuleExtras, 1, "(CMS.INITBYDIM {key.cms} {int} {int}|CMS.INITBYPROB {key.cms} {float} {float})"),
    valid(ModuleExtras, 2, "(CMS.INCRBY {key.cms} <{item} {int}>|CMS.MERGE {key.cms} 2 {key.cms} {key.cms} WEIGHTS {int} {int})"),
    valid(ModuleExtras, 4, "DEL {KEY.topk}; TOPK.RESERVE {KEY.topk} (2|5) [(2|8) (1|2) (0.9|0.5|{float})]; TOPK.ADD {KEY.topk} ^({item})"),
    valid(ModuleExtras, 2, "TOPK.INCRBY {key.topk} <({item}|{k}) ({small}|{int})>"),
    valid(ModuleExtras, 3, "DEL {KEY.tdigest}; TDIGEST.CREATE {KEY.tdigest} [COMPRESSION (1|5|20|{int})]; TDIGEST.ADD {KEY.tdigest} ^({measure})"),
    valid(ModuleExtras, 2, "TDIGEST.ADD {key.tdigest} ({float}|1e308 -1e308 1e308|5e-324)"),
    valid(ModuleExtras, 3, "TDIGEST.MERGE {key.tdigest} (1 {key.tdigest}|2 {key.tdigest} {key.tdigest}) [COMPRESSION 10] [OVERRIDE]"),
];
