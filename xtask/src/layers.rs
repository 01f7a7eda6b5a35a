//! The rules about imports and calls that Cargo and clippy cannot check: the tables of `cargo x tidy`.
//!
//! Which package may use which is in their `Cargo.toml`. When the architecture changes, change this file and
//! ARCHITECTURE.md in the same commit.

/// Roots of crates that are not part of the workspace, so that no other build needs what they import.
pub(crate) const SEPARATE_CRATES: &[&str] = &["tests/model/lib.rs"];

/// The layers inside a package, the lowest first. A module may import itself and the modules of lower layers. `*`
/// stands for all modules that are not listed.
pub(crate) const LAYERS: &[(&str, &[&[&str]])] = &[
    ("engine/dataset", &[&["value"], &["rdb"], &["keyspace"]]),
    (
        "engine/executor",
        &[
            &["outbound", "request_info"],
            &["monitoring"],
            &["messages", "durability"],
            &["memory_keeping", "modules", "waiting"],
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
    ("engine/commands", &[&["common"], &["*"]]),
];

/// The modules that hold the shared state of a package. They name the types of all layers, and all layers may import them.
pub(crate) const SHARED: &[(&str, &str)] = &[("engine/executor", "world")];

/// Imports that are refused although the layers allow them. Each row has a prefix of file paths, and the prefixes of
/// the imports that these files must not use.
pub(crate) const NEVER: &[(&str, &[&str])] = &[
    ("engine/dataset/src/keyspace", OUTSIDE),
    // A command requests effects; the executor carries them out.
    ("engine/commands/src", OUTSIDE),
];

/// The seams to the outside, which only the executor may use.
const OUTSIDE: &[&str] = &[
    "dovetail_seam::disk",
    "dovetail_seam::host",
    "dovetail_seam::machine",
    "dovetail_seam::outbound",
    "dovetail_seam::persistence",
    "dovetail_seam::poller",
    "dovetail_seam::replication",
];

/// The maximum number of files in which one type may have methods. A method call needs no import, so the rules for
/// imports do not see that these files depend on each other.
pub(crate) const FILES_OF_TYPE_MAX: usize = 6;

/// The maximum number of files of a package that may call each other's methods in a cycle.
pub(crate) const FILES_OF_CIRCLE_MAX: usize = 10;
