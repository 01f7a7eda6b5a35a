//! The rules about imports and calls that Cargo and clippy cannot check: the tables of `cargo x tidy`.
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
    (
        "engine/executor",
        &[
            &["outbound", "request_info"],
            &["monitoring"],
            &["messages", "durability"],
            &["memory_keeping", "waiting"],
            &["admission", "migrate", "check"],
            &["run"],
            &["connections", "load"],
            &["replication", "shutdown", "cron"],
            &["cluster"],
            &["events", "duties", "embed"],
            &["tests"],
        ],
    ),
    // No family of commands imports another one.
    ("engine/commands", &[&["common", "rows"], &["*"]]),
];

/// The modules that hold the shared state of a package. They name the types of all layers, and all layers may import them.
pub(crate) const SHARED: &[(&str, &str)] = &[("engine/executor", "world")];

/// Imports that are refused although they lead down: the files whose paths begin like this, and the beginning of the import.
pub(crate) const NEVER: &[(&str, &[&str])] = &[
    ("engine/dataset/src/keyspace", OUTSIDE),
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

/// In how many files of its package a type may have methods. A call of a method needs no import, so the rules above do not see
/// that these files depend on each other.
pub(crate) const FILES_OF_TYPE_MAX: usize = 6;

/// How many files of a package may call each other's methods in a circle.
pub(crate) const FILES_OF_CIRCLE_MAX: usize = 10;
