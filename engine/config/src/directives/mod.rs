//! The table of directives, one file per group.
//!
//! The macro `group!` in `directive.rs` makes a struct field and a row of the table from each directive.
//! Parsing, CONFIG GET, SET and REWRITE, and the generated documents use the row.

pub(super) mod cluster;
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
pub(super) mod series;
pub(super) mod sketches;
pub(super) mod startup;
pub(super) mod test_aids;
pub(super) mod tiered;
pub(super) mod tls;

use super::directive::{Directive, Group};
use super::setting::Kind;

/// All groups, in the order of the generated documents.
pub static GROUPS: &[Group] = &[
    Group {
        title: "Network and event loop",
        rows: network::ROWS,
    },
    Group {
        title: "Limits",
        rows: limits::ROWS,
    },
    Group {
        title: "Security",
        rows: security::ROWS,
    },
    Group {
        title: "Process",
        rows: process::ROWS,
    },
    Group {
        title: "Logging",
        rows: logging::ROWS,
    },
    Group {
        title: "Slow log, latency, notifications",
        rows: observe::ROWS,
    },
    Group {
        title: "Memory, expiry, lazy freeing",
        rows: memory::ROWS,
    },
    Group {
        title: "Cold values on disk",
        rows: tiered::ROWS,
    },
    Group {
        title: "Value encodings",
        rows: encodings::ROWS,
    },
    Group {
        title: "Bloom and cuckoo filters",
        rows: sketches::ROWS,
    },
    Group {
        title: "Time series",
        rows: series::ROWS,
    },
    Group {
        title: "Search",
        rows: search::ROWS,
    },
    Group {
        title: "Persistence",
        rows: persistence::ROWS,
    },
    Group {
        title: "Replication",
        rows: replication::ROWS,
    },
    Group {
        title: "TLS",
        rows: tls::ROWS,
    },
    Group {
        title: "Cluster",
        rows: cluster::ROWS,
    },
    Group {
        title: "Configuration files only",
        rows: startup::ROWS,
    },
    Group {
        title: "Tests and debugging",
        rows: test_aids::ROWS,
    },
];

/// All directives, in the order of the generated documents.
pub fn all() -> impl Iterator<Item = &'static Directive> {
    GROUPS.iter().flat_map(|group| group.rows)
}

/// Finds a directive by its name or an alias, ignoring case. Returns that name as the table spells it. A name
/// in the table that ends with `*` stands for all names that begin like it.
#[must_use]
pub fn find(name: &[u8]) -> Option<(&'static str, &'static Directive)> {
    let is_it = |known: &&str| match known.strip_suffix('*') {
        Some(prefix) => (name.get(..prefix.len()))
            .is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes())),
        None => known.as_bytes().eq_ignore_ascii_case(name),
    };
    all().find_map(|row| Some((row.names().find(is_it)?, row)))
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
    assert!(
        low <= i64::MAX.unsigned_abs(),
        "the lowest size is above the highest"
    );
    Kind::Memory {
        low,
        high: i64::MAX.unsigned_abs(),
    }
}
