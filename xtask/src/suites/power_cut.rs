//! `cargo x power-cut`: runs the program in `tests/limits/power_cut`, which is a package of its own so that `cargo x` builds quickly.

use anyhow::{Result, ensure};

use crate::workspace::cargo;

/// `options` are those of the program. It runs in the current folder, so relative paths in them stay valid.
pub(crate) fn run(options: &[String]) -> Result<()> {
    let mut command = cargo();
    command.args(["run", "--quiet", "--package", "dovetail-power-cut", "--"]);
    let status = command.args(options).status()?;
    ensure!(status.success(), "cargo x power-cut: {status}");
    Ok(())
}
