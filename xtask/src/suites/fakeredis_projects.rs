//! `cargo x fakeredis-projects`: runs the tests of public projects with fakeredis and with the Python package's stand-in.

use std::{env, fs};

use anyhow::Result;

use crate::install::setup::pip_install;
use crate::suites::python::{PACKAGE, installed};
use crate::workspace::{Workspace, program, run_visibly};

/// Compares the results, with the server of the optimized build.
pub(crate) fn test(workspace: &Workspace) -> Result<()> {
    let suite = workspace.root.join("tests/ecosystem/fakeredis_projects");
    let requirements = fs::read_to_string(suite.join("requirements.txt"))?;
    let lines = requirements.lines();
    let packages: Vec<&str> = lines.filter(|line| !line.starts_with('#')).collect();
    let libraries = installed(workspace, "fakeredis-projects", &packages, pip_install)?;

    let mut python = program("python3", "-B");
    python.arg(suite.join("compare.py"));
    python.arg(workspace.target.join("x/fakeredis-projects"));
    let path = env::join_paths([workspace.root.join(PACKAGE), libraries])?;
    python.env("PYTHONPATH", path);
    python.env("PYTHONPYCACHEPREFIX", workspace.target.join("pycache"));
    run_visibly(python.env("DOVETAIL_BIN_DIR", workspace.target.join("ci")))
}
