//! Templates for SORT and SORT_RO.

use super::rows::Family::Sorting;
use super::rows::{Row, anywhere, valid};

/// Templates for SORT. Different elements that compare as equal may come in any order (`BY pattern ALPHA`, or
/// an unsorted set). The comparison allows that, and no template stores such a result.
/// The oracle reports the overflow of an earlier command as an error of SORT: the command before SORT resets
/// that state.
/// The keys `only:*` never change their type, so that an unsorted order can be compared, too.
pub(super) const ROWS: &[Row] = &[
    valid(Sorting, 4, "RPUSH {l} ^({n})"),
    valid(Sorting, 3, "SADD {s} ^({n})"),
    valid(Sorting, 3, "ZADD {z} ^({score} {n})"),
    valid(Sorting, 1, "(RPUSH {l}|SADD {s}|ZADD {z} {score}) {e}"),
    anywhere(Sorting, 1, "DEL <{any}>"),
    valid(Sorting, 5, "SET {weight} ({whole}|{score}|{e})"),
    anywhere(Sorting, 3, "HSET {weights} f ({whole}|{e}) g {e}"),
    anywhere(Sorting, 1, "DEL <({weight}|{weights})>"),
    anywhere(
        Sorting,
        6,
        "HINCRBYFLOAT errno f 1; (SORT|SORT_RO) {lsz} [LIMIT {small} {small}] [ASC|DESC] [ALPHA]",
    ),
    anywhere(
        Sorting,
        6,
        "HINCRBYFLOAT errno f 1; (SORT|SORT_RO) {lsz} BY ({by}|nosuch_*) [LIMIT {small} {small}] [DESC]",
    ),
    anywhere(
        Sorting,
        5,
        "HINCRBYFLOAT errno f 1; (SORT|SORT_RO) {lsz} [BY {by}] <GET {pick}>",
    ),
    anywhere(
        Sorting,
        3,
        "HINCRBYFLOAT errno f 1; (SORT|SORT_RO) {lsz} BY {by} ALPHA [DESC]",
    ),
    anywhere(
        Sorting,
        2,
        "HINCRBYFLOAT errno f 1; (SORT|SORT_RO) {s} BY nosort [GET #]",
    ),
    anywhere(
        Sorting,
        5,
        "HINCRBYFLOAT errno f 1; SORT {lsz} [BY {by}] [LIMIT {small} {small}] [DESC] [GET #] STORE {any}",
    ),
    anywhere(
        Sorting,
        2,
        "HINCRBYFLOAT errno f 1; SORT {lsz} ALPHA [DESC] STORE {L}; LRANGE {L} 0 -1",
    ),
    anywhere(
        Sorting,
        2,
        "HINCRBYFLOAT errno f 1; SORT {lsz} <(ASC|DESC|ALPHA|LIMIT {int} {int}|LIMIT|BY|GET|{junk})>",
    ),
    anywhere(
        Sorting,
        1,
        "HINCRBYFLOAT errno f 1; SORT_RO {lsz} STORE {any}",
    ),
    valid(
        Sorting,
        2,
        "RPUSH only:l ^({e}); SORT only:l BY (nosort|#|{e}) [LIMIT {small} {small}] [DESC] [GET {pick}]",
    ),
    valid(
        Sorting,
        2,
        "ZADD only:z ^({whole} {e}); SORT only:z BY nosort [LIMIT {small} {small}] [DESC] [GET #]",
    ),
    valid(
        Sorting,
        1,
        "SORT only:z BY nosort [DESC] STORE {L}; LLEN {L}",
    ),
    valid(Sorting, 1, "DEL only:l only:z"),
];
