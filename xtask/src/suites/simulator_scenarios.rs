//! `cargo x simulator-scenarios`: runs Python libraries in the simulator and on Redis 8.8, and compares how they end.

use std::path::PathBuf;
use std::{env, fs};

use anyhow::Result;

use crate::install::setup::{self, pip_install};
use crate::suites::python::{PACKAGE, installed};
use crate::workspace::{Workspace, apt_install, program, run_visibly};

/// Runs `scenarios/compare.py` with the simulator in `programs`.
pub(crate) fn run(workspace: &Workspace, programs: Option<PathBuf>) -> Result<()> {
    let programs = programs.unwrap_or_else(|| workspace.target.join("ci"));
    let package = workspace.root.join(PACKAGE);

    apt_install(&["iproute2", "iptables"])?;
    let requirements = fs::read_to_string(package.join("scenarios/requirements.txt"))?;
    let mut arguments = vec!["--no-deps"];
    arguments.extend(requirements.lines().filter(|line| !line.starts_with('#')));
    let libraries = installed(workspace, "python-scenarios", &arguments, pip_install)?;

    let path = env::join_paths([&package, &package.join("examples"), &libraries])?;
    let mut compare = program("python3", "scenarios/compare.py");
    compare.arg(setup::folder(workspace).join("redis88/bin/redis-server"));
    compare.current_dir(&package).env("PYTHONPATH", path);
    compare.env("PYTHONPYCACHEPREFIX", workspace.target.join("pycache"));
    compare.env_remove("PYTHONDONTWRITEBYTECODE");
    run_visibly(compare.env("DOVETAIL_BIN_DIR", std::path::absolute(programs)?))
}
