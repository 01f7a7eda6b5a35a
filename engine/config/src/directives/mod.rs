//! The table of directives, one file per group.
//!
//! The macro `group!` in `directive.rs` makes a struct field and a row of the table from each directive.
//! Parsing, CONFIG GET, SET and REWRITE, and the generated documents use the row.

pub(super) mod cdc;
pub(super) mod cluster;
pub(super) mod compression;
pub(super) mod encodings;
pub(super) mod limits;
pub(super) mod logging;
pub(super) mod memory;
pub(super) mod network;
pub(super) mod observe;
pub(super) mod persistence;
pub(super) mod process;
pub(super) mod replication;
pub(super) mod search;
pub(super) mod security;
pub(super) mod sketches;
pub(super) mod startup;
pub(super) mod test_aids;
pub(super) mod tiered;
pub(super) mod timeseries;
pub(super) mod tls;

use super::directive::Directive;
use super::setting::Kind;

/// The title and the directives of each section of the generated documents, in their order.
pub(super) static GROUPS: &[(&str, &[Directive])] = &[
    ("Network and event loop", network::ROWS),
    ("Limits", limits::ROWS),
    ("Security", security::ROWS),
    ("Process", process::ROWS),
    ("Logging", logging::ROWS),
    ("Slow log, latency, notifications", observe::ROWS),
    ("Memory, expiry, lazy freeing", memory::ROWS),
    ("Compression of values in memory", compression::ROWS),
    ("Cold values on disk", tiered::ROWS),
    ("Value encodings", encodings::ROWS),
    ("Bloom and cuckoo filters", sketches::ROWS),
    ("Time series", timeseries::ROWS),
    ("Search", search::ROWS),
    ("Persistence", persistence::ROWS),
    ("Replication", replication::ROWS),
    ("Change data capture", cdc::ROWS),
    ("TLS", tls::ROWS),
    ("Cluster", cluster::ROWS),
    ("Configuration files only", startup::ROWS),
    ("Tests and debugging", test_aids::ROWS),
];

/// All directives, in the order of the generated documents.
pub fn all() -> impl Iterator<Item = &'static Directive> {
    GROUPS.iter().flat_map(|(_, rows)| *rows)
}

/// Finds a directive by its name or an alias, ignoring case. Returns that name as the table spells it. A name
/// in the table that ends with `*` stands for all names that begin like it.
#[must_use]
pub fn find(name: &[u8]) -> Option<(&'static str, &'static Directive)> {
    // This package is optimized for size, which makes plain loops several times faster than a chain of iterators.
    for (_, rows) in GROUPS {
        for row in *rows {
            if stands_for(row.name, name) {
                return Some((row.name, row));
            }
            for alias in row.aliases {
                if stands_for(alias, name) {
                    return Some((alias, row));
                }
            }
        }
    }
    None
}

/// Whether the name `known` in the table stands for `name`.
#[inline(always)]
fn stands_for(known: &str, name: &[u8]) -> bool {
    match known.as_bytes() {
        [prefix @ .., b'*'] => name
            .get(..prefix.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(prefix)),
        known => known.len() == name.len() && known.eq_ignore_ascii_case(name),
    }
}

/// An integer within these bounds.
const fn int(low: i64, high: i64) -> Kind {
    assert!(low <= high, "the range has no number");
    Kind::Int { low, high }
}

/// A count from 0 to 2^31-1.
const COUNT: Kind = int(0, i32::MAX as i64);
/// A count from 0 to 2^63-1.
const LONG: Kind = int(0, i64::MAX);
/// A TCP port, or 0 for none.
const PORT: Kind = int(0, 65_535);
/// Bytes from 0 to 2^63-1.
const MEMORY: Kind = memory(0);

/// Bytes from `low` to 2^63-1.
const fn memory(low: u64) -> Kind {
    let high = i64::MAX.unsigned_abs();
    assert!(low <= high, "the lowest size is above the highest");
    Kind::Memory { low, high }
}
