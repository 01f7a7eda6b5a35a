//! The tests that are left out when all servers spill all their values (`cargo x test --tiered STORE`).

use std::io::{self, Write};
use std::process::Command;

/// The tests that cannot pass with each value in the store: the suite, a part of the test's name, and the reason.
const LEFT_OUT: &[(&str, &str, &str)] = &[];

/// Makes the servers of `command`, which has these `words`, spill all values to `store`. Names the tests that are
/// left out in `log`.
pub(crate) fn apply(
    store: &str,
    command: &mut Command,
    words: &[&str],
    mut log: impl Write,
) -> io::Result<()> {
    command.env("DOVETAIL_TIERED", store);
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
