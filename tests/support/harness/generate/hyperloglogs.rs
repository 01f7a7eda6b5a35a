//! Templates for HyperLogLogs.

use super::rows::Family::HyperLogLogs;
use super::rows::{Row, anywhere, separate};

/// Templates for HyperLogLogs. GET compares the bytes.
pub(super) const ROWS: &[Row] = &[
    anywhere(HyperLogLogs, 8, "PFADD {p} ^(({e}|{n}))"),
    anywhere(HyperLogLogs, 6, "PFADD {P} <({e}|{n}|{v})>; GET {P}"),
    anywhere(HyperLogLogs, 2, "PFADD {p}"),
    anywhere(HyperLogLogs, 6, "PFCOUNT {P}; GET {P}"),
    anywhere(HyperLogLogs, 4, "PFCOUNT <{p}>"),
    anywhere(HyperLogLogs, 4, "PFMERGE {P} [<{p}>]; GET {P}"),
    anywhere(HyperLogLogs, 1, "PFMERGE {any} <{p}>"),
    anywhere(HyperLogLogs, 1, "(PFADD|PFCOUNT) {any} {p}"),
    anywhere(HyperLogLogs, 1, "RPUSH {l} {e}; PFCOUNT {p} {l}"),
    anywhere(HyperLogLogs, 2, "DEL <{p}>"),
    anywhere(HyperLogLogs, 2, "OBJECT ENCODING {p}"),
    anywhere(HyperLogLogs, 3, "PFDEBUG (ENCODING|DECODE|NOSUCH) {p}"),
    anywhere(HyperLogLogs, 1, "PFDEBUG (TODENSE|GETREG) {P}; GET {P}"),
    separate(
        HyperLogLogs,
        2,
        "APPEND {P} 0; (PFCOUNT|PFADD {P} 1|PFADD|PFMERGE|PFDEBUG DECODE) {P}; DEL {P}",
    ),
    separate(
        HyperLogLogs,
        1,
        "CONFIG SET hll-sparse-max-bytes (0|60|300|3000|3000)",
    ),
];
