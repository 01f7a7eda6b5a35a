//! The tests that are left out when all servers compress all their strings (`cargo x test --compressed NAME`).

use std::io::{self, Write};
use std::process::Command;

/// The tests that cannot pass with each string compressed: a part of the test's name, and the reason.
const LEFT_OUT: &[(&str, &str)] = &[
    ("memory_usage_counts_each_node", MEASURES_MEMORY),
    ("memory_usage_of_every_type", MEASURES_MEMORY),
    ("memory_commands_report_plausible_values", MEASURES_MEMORY),
    ("memory_purge_returns_memory_to_the_system", MEASURES_MEMORY),
];

const MEASURES_MEMORY: &str = "it measures the memory of strings";

/// Makes the servers of `command`, which has the arguments `line`, compress all strings with `compressor`. Names the tests
/// that are left out in `log`.
pub(crate) fn apply(
    compressor: &str,
    command: &mut Command,
    line: &str,
    mut log: impl Write,
) -> io::Result<()> {
    let words: Vec<&str> = line.split(' ').collect();
    if words[0] != "test" || words.contains(&"--no-run") || words.contains(&"--package") {
        return Ok(());
    }
    command.env("DOVETAIL_COMPRESSED", compressor);

    if !command.get_args().any(|arg| arg == "--") {
        command.arg("--");
    }
    for (name, reason) in LEFT_OUT {
        command.args(["--skip", name]);
        writeln!(log, "left out: {name}, because {reason}")?;
    }
    Ok(())
}
