//! Templates for strings that change only if a condition holds: commands and options that Valkey 9 has and Redis 7 not.

use super::rows::Family::Conditions;
use super::rows::{Row, anywhere, valid};

/// Few different values, so that conditions often hold. MSETEX is never made invalid: Valkey accepts repeated options.
/// It gets no expire time either, for which Valkey sends the events in another order.
pub(super) const ROWS: &[Row] = &[
    anywhere(Conditions, 8, "SET {k} (x|y|1|01|)"),
    anywhere(Conditions, 1, "SET {k} {v}"),
    anywhere(Conditions, 1, "RPUSH {k} x"),
    anywhere(Conditions, 5, "GET {k}"),
    anywhere(Conditions, 2, "DEL <{k}>"),
    anywhere(Conditions, 3, "PERSIST {k}"),
    anywhere(Conditions, 12, "SET {k} (x|y|1|{v}) IFEQ (x|y|1) [GET]"),
    anywhere(
        Conditions,
        6,
        "SET {k} (x|y) IFEQ (x|y|1) [GET] (EX 1000|PX 1000000|EXAT 4000000000|KEEPTTL)",
    ),
    // Valkey also refuses a second IFEQ. There we follow Redis, as the transcript `newer/strings.txt` checks.
    anywhere(Conditions, 2, "SET {k} x IFEQ x (NX|XX|{junk})"),
    anywhere(Conditions, 8, "DELIFEQ {k} (x|y|1|01|{v})"),
    valid(Conditions, 6, "MSETEX 1 {k} (x|y|1) [NX|XX]"),
    valid(
        Conditions,
        6,
        "MSETEX 2 {k} (x|y|1) {k} (x|y|1) [NX|XX] [KEEPTTL]",
    ),
];
