//! `cargo x verdicts`: compares the verdicts and the figures of the four comparisons with what real applications do.

use anyhow::Result;

use crate::install::programs;
use crate::install::setup;
use crate::workspace::{Workspace, program, run_visibly};

/// Runs the comparison on the release build. `options` are those of the script.
pub(crate) fn test(workspace: &Workspace, options: &[String]) -> Result<()> {
    programs::install(workspace)?;
    let libraries = setup::folder(workspace).join("programs");
    let built = workspace.target.join("release");

    let mut python = program(libraries.join("python/interpreter/bin/python3"), "-B");
    python.arg(workspace.root.join("tests/ecosystem/verdicts/compare.py"));
    python.arg(built.join("dovetail-bench"));
    python.arg(built.join("dovetail-server")).args(options);
    python.env("PYTHONPATH", libraries.join("python"));
    run_visibly(python.env("NODE_PATH", libraries.join("node/node_modules")))
}
