//! The tests that are left out when all servers spill all their values (`cargo x test --tiered STORE`).

use std::io::{self, Write};
use std::process::Command;

use crate::workspace::Workspace;

/// The folder into which the suite `build-libraries` builds a server that has the stores in [`LIBRARIES`]. It has a
/// folder of its own, because other suites use the ordinary server meanwhile.
pub(crate) const LIBRARIES_TARGET: &str = "target/libraries";
/// The stores that the ordinary server lacks.
const LIBRARIES: [&str; 2] = ["lmdb", "redb"];

/// The tests that cannot pass with each value in the store: the suite, a part of the test's name, and the reason.
const LEFT_OUT: &[(&str, &str, &str)] = &[
    ("families", "debug_sdslen_shows_spare_room", NO_SPARE_ROOM),
    (
        "families",
        "memory_usage_includes_the_spare_room_of_an_edited_string",
        NO_SPARE_ROOM,
    ),
    ("families", "memory_usage_of_every_type", MEASURES_MEMORY),
    (
        "families",
        "memory_commands_report_plausible_values",
        MEASURES_MEMORY,
    ),
    (
        "families",
        "memory_purge_returns_memory_to_the_system",
        MEASURES_MEMORY,
    ),
    (
        "persistence",
        "snapshots_have_the_usage_of_keys",
        "a snapshot records a cold value as long unused",
    ),
    (
        "simulation",
        "recovery::",
        "their model assumes that a write runs in the turn in which it arrives",
    ),
    (
        "process",
        "evicting::",
        "these tests expect values to fill the memory, and their keys to be evicted",
    ),
];

const NO_SPARE_ROOM: &str = "a string loses its spare room when it is spilled";
const MEASURES_MEMORY: &str = "it measures the memory of values";

/// Makes the servers of `command`, which has these `words`, spill all values to `store`. Names the tests that are
/// left out in `log`.
pub(crate) fn apply(
    workspace: &Workspace,
    store: &str,
    command: &mut Command,
    words: &[&str],
    mut log: impl Write,
) -> io::Result<()> {
    command.env("DOVETAIL_TIERED", store);
    if LIBRARIES.contains(&store) {
        let folder = workspace.root.join(LIBRARIES_TARGET);
        command.env("DOVETAIL_SERVER", folder.join("debug/dovetail-server"));
    }
    let runs = |suite: &str| words.windows(2).any(|pair| pair == ["--test", suite]);
    let mut has_separator = words.contains(&"--");
    for (_, name, reason) in LEFT_OUT.iter().filter(|(suite, ..)| runs(suite)) {
        if !std::mem::replace(&mut has_separator, true) {
            command.arg("--");
        }
        command.args(["--skip", name]);
        writeln!(log, "left out: {name}, because {reason}")?;
    }
    Ok(())
}
