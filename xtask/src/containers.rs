//! `cargo x containers`: tests the image on Docker, and the Helm chart on Kubernetes.

use anyhow::Result;

use crate::python;
use crate::workspace::{Workspace, program, require, run_visibly};

/// The folder of the suite, relative to the root.
pub(crate) const FOLDER: &str = "tests/containers";

/// Installs what the suite's runner needs, and runs it with `options`. Without any, it tests the optimized build.
pub(crate) fn test(workspace: &Workspace, options: &[String]) -> Result<()> {
    require("buildah", "buildah")?;
    require("debootstrap", "debootstrap")?;
    require("pgrep", "procps")?;

    let mut runner = program("python3", "-B");
    runner.arg(workspace.root.join(FOLDER).join("run.py"));
    runner.env("PYTHONPATH", python::libraries(workspace)?);
    if options.is_empty() {
        runner.arg("--programs").arg(workspace.target.join("ci"));
    }
    run_visibly(runner.args(options))
}
