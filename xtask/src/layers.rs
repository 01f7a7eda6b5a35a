//! The rules about imports that Cargo cannot check: the tables of `cargo x tidy`.
//!
//! Which package may use which is in their `Cargo.toml`. When the architecture changes, change this file and
//! ARCHITECTURE.md in the same commit.

/// Roots of crates that are not part of the workspace, so that no other build needs what they import.
pub(crate) const SEPARATE_CRATES: &[&str] = &["tests/model/lib.rs"];

/// The layers inside a package, the lowest first. A module may import those of lower layers, and itself. `*` stands for all
/// modules that have no place of their own.
pub(crate) const LAYERS: &[(&str, &[&[&str]])] = &[
    ("engine/dataset", &[&["value"], &["rdb"], &["keyspace"]]),
    ("engine/context", &[&["*"], &["persist"], &["command"]]),
    // No family of commands imports another one.
    ("engine/commands", &[&["*"]]),
];

/// Imports that are refused although they lead down: the files whose paths begin like this, and the beginning of the import.
pub(crate) const NEVER: &[(&str, &[&str])] = &[
    ("engine/dataset/src/keyspace", OUTSIDE),
    // A part knows neither the engine nor other parts.
    (
        "engine/executor/src/memory_keeping",
        &["crate::Engine", "crate::CommandRunner"],
    ),
    // A command requests effects; the executor carries them out.
    ("engine/commands/src", OUTSIDE),
    ("engine/commands/src", &["dovetail_context::conn::table"]),
];

/// The seams through which the executor alone reaches the outside.
const OUTSIDE: &[&str] = &[
    "dovetail_seam::disk",
    "dovetail_seam::host",
    "dovetail_seam::machine",
    "dovetail_seam::outbound",
    "dovetail_seam::persistence",
    "dovetail_seam::poller",
    "dovetail_seam::replication",
];

/// In how many files of its package a type may have methods of its own. Such a call needs no import, so no other rule sees
/// that all these files depend on each other.
pub(crate) const FILES_OF_TYPE_MAX: usize = 6;

/// The types that still have more, and how many. A number may only shrink, and no row may be added.
pub(crate) const KNOTS: &[(&str, &str, usize)] = &[
    ("engine/cluster", "ClusterBus", 13),
    // These are seven types of one name.
    ("engine/commands", "Request", 7),
    ("engine/dataset", "Keyspace", 12),
    ("engine/memory", "Store", 10),
    ("server/sentinel", "Sentinel", 24),
];

/// The file that may use the hash tables of the standard library, because it gives them a seed for all others.
pub(crate) const HOME_OF_MAPS: &str = "engine/base/src/map.rs";

/// Parts of the standard library that the engine must not use outside its tests.
pub(crate) const ENGINE_BANS: &[&str] = &[
    "std::collections::HashMap",
    "std::collections::HashSet",
    "std::env",
    "std::fs",
    "std::net::TcpListener",
    "std::net::TcpStream",
    "std::net::ToSocketAddrs",
    "std::net::UdpSocket",
    "std::os",
    "std::process",
    "std::sync::Condvar",
    "std::sync::Mutex",
    "std::sync::RwLock",
    "std::sync::atomic",
    "std::sync::mpsc",
    "std::thread",
    "std::time::Instant",
    "std::time::SystemTime",
];

/// Folders and files that may contain `unsafe`.
pub(crate) const UNSAFE_HOMES: &[&str] = &["engine/memory/", "backends/src/sys/"];

/// Files that may have more lines than allowed, because they contain only tables.
pub(crate) const LONG_TABLES: &[&str] = &[];
